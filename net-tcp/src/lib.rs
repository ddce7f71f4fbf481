//! The TCP transport: Kafka framing and connections for clients, and frames between nodes ([`peer`]).
//!
//! The server side turns bytes into requests and replies into bytes, and a [`Service`] interprets the requests.
//! The server has no knowledge of nodes, partitions or topics.
//!
//! ```text
//!  Listen ──accept──> Server ──spawn──> connection task ──handle(batch)──> Service
//!                       │                │  ▲                                │
//!                    admission        frames │ replies, in request order     │ reply(slot, ..), now or later
//!                                            └──────── ReplyQueue <──────────┘
//! ```
//!
//! One task owns each connection. It reads from the socket, passes all buffered requests to the service in one
//! call, and sends all completed responses in one write. A stream is any type that implements `AsyncRead` and
//! `AsyncWrite` (see [`Stream`]), so clients can also connect over simulated networks.
//!
//! **This crate is internal.** `docs/stability.md` guarantees only the listeners. The other
//! items are public only for use by Highwater's own crates, and they change without notice. Rustdoc therefore
//! hides them unless `RUSTDOCFLAGS` contains `--cfg internal_docs`.

#![forbid(unsafe_code)]

mod accepting;
mod admission;
mod api_table;
mod close;
mod connection;
mod contained;
mod counters;
mod frame;
mod header;
mod limits;
mod listener;
mod lockstep;
mod memory;
mod order;
mod output;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod peer;
mod pending_connections;
mod reply;
mod server;
mod service;
mod yield_policy;

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use accepting::{ACCEPT_BACKOFF, AcceptFailure, AcceptLogLimiter};
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use api_table::{ApiRange, ApiTable};
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use close::{CloseReason, OtherProtocol};
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use contained::{contain_call, contain_task, current_containment};
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use counters::{CountersSnapshot, ServerCounters};
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use limits::{ListenerLimits, ServerLimits};
pub use listener::{Listen, SocketOptions, Stream, TcpListen};
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use order::RequestBarrier;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use pending_connections::{PendingConnectionPermit, PendingConnections};
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use reply::{FilePart, Reply, ReplyPart, ReplyQueue, ReplySlot};
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use server::Server;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use service::{
    ConnCtx, ConnId, ConnInfo, LoginPhase, RequestBatch, RequestFilter, RequestHeader, Service,
    ServiceRequest,
};
