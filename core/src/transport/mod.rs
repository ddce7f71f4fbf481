//! The interface between a node and its peer network: frames, peer identities, and the traits [`PeerTransport`]
//! and [`PeerHandler`].
//!
//! This module contains no sockets or futures. A node owns one [`PeerTransport`] and implements its
//! [`PeerHandler`]. The transport is TCP, the same TCP code on a simulated network, or the simulator's
//! in-memory network.
//!
//! ```text
//!  machine ──effect──> shell ──try_send(to, class, frame)──> PeerTransport ~~~~~> the other node's PeerTransport
//!                        ▲                                                                 │
//!                        └──── on_frame(from, class, frame), on_link_event(peer, event) ◀──┘
//! ```
//!
//! # Contract
//!
//! - Messages are one-way.
//! - Frames of one class to one peer arrive in the order in which they were sent.
//! - Only one process with a given node id is connected at a time ([`IdChallenges`]).
//! - Any frame may be lost at any time, without notification. State machines retry after their timeouts.
//! - No call blocks, and every queue is bounded.
//! - A frame that arrives is complete and unmodified, and comes from the process that its [`PeerIdentity`]
//!   names.
//! - A frame's *content* may still be stale; receivers detect that by the epochs in its header.

mod deadline;
mod duplicates;
mod founding;
mod frame;
mod hello;
mod link_message;
mod part;
mod pending_requests;
mod status;

pub use deadline::{ClockReading, RemoteDeadline};
pub use duplicates::{AddressCheck, IdChallenges, must_displace, must_yield};
pub use founding::{ClusterCall, FoundedCluster};
pub use frame::{
    FORMATS, FRAME_HEADER_BYTES_MAX, FRAME_LENGTH_BYTES, FRAME_PARTS_MAX, FormatRange, Frame, FrameError,
    FrameFormat, FrameKind,
};
pub use hello::{
    AcceptedHandshake, CLUSTER_ID_BYTES_MAX, DecodedHelloReply, HELLO_BYTES_MAX, HandshakeRejection, Hello,
    HelloError, HelloReply, LocalPeer, hello_bytes,
};
pub use link_message::LinkMessage;
pub use part::{FilePart, PayloadPart};
pub use pending_requests::PendingRequests;
pub use status::{DialFailure, PeerStatus};

use crate::ageing::ClockReport;
use crate::ids::BrokerId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The listener name under which a broker registration lists its [`PeerAddress`]. The name is reserved, and
/// clients never see it.
pub const PEER_LISTENER: &str = "PEER";

/// The placeholder for the destination node id in a handshake request ([`Hello`]) that only discovers which
/// node listens at an address. No node has this id, so the receiver rejects the request with its own id.
pub const ANY_PEER: BrokerId = BrokerId(-1);

/// Selects which of the two connections to a peer carries a frame, so that heartbeats never queue after record
/// data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TrafficClass {
    /// The class for small, urgent frames: quorum messages, heartbeats and registration. A separate runtime
    /// handles them, so that record data cannot delay them.
    Control,
    /// The class for potentially large frames: replication and forwarded requests.
    Bulk,
}

impl TrafficClass {
    /// Both traffic classes.
    pub const ALL: [Self; 2] = [Self::Control, Self::Bulk];

    /// Returns the maximum frame size for this class, excluding the length prefix. A larger frame is not sent,
    /// and a peer that announces one is rejected. Bulk frames carry entire client requests and batches, whose
    /// own limit (`socket.request.max.bytes`) is 100 MiB.
    pub const fn frame_bytes_max(self) -> usize {
        match self {
            Self::Control => 16 << 20,
            Self::Bulk => 128 << 20,
        }
    }

    /// Returns the name of the class for logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Bulk => "bulk",
        }
    }
}

impl fmt::Display for TrafficClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The identity of the process at one end of a peer connection: its node id, incarnation and data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PeerIdentity {
    /// The node's id.
    pub id: BrokerId,
    /// An id that distinguishes this process from earlier processes of the same node (KIP-380). A broker builds
    /// it at startup from random bytes and its last known broker epoch.
    pub incarnation: [u8; 16],
    /// A random id generated when the data directory was formatted (KIP-853). A node with a new disk is a
    /// different replica.
    pub directory_id: [u8; 16],
}

/// The address at which a node listens for connections from its peers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PeerAddress {
    /// A host name or IP address, without the brackets of IPv6 notation.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// The reason why the transport rejected a frame. A rejected frame is dropped, not sent later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The peer has no known address and has not connected to this node.
    UnknownPeer,
    /// There is currently no connection to the peer; the transport is trying to establish one.
    NotConnected,
    /// The send queue for this peer has no capacity for the frame.
    QueueFull,
    /// The frame exceeds a limit of its traffic class or of the frame format.
    TooLarge,
    /// The transport is stopping.
    Stopped,
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownPeer => "no address of this node is known",
            Self::NotConnected => "there is no connection to this node",
            Self::QueueFull => "too much waits for this node already",
            Self::TooLarge => "the frame is too large",
            Self::Stopped => "the transport is stopping",
        })
    }
}

impl std::error::Error for SendError {}

/// A change in the state of the connection to a peer. Events are only hints: a link can be up while the peer is
/// dead, and vice versa.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// A connection is established, and frames can be sent. Reported once per connection, so a peer can produce
    /// several of these events.
    Up,
    /// The peer or the network closed an established connection.
    Reset,
    /// The peer's host refused the connection because nothing listens on the port. After [`LinkEvent::Reset`],
    /// this strongly suggests that the process died.
    Refused,
}

/// Sends frames from one node to its peers. It is shared between threads, and no method blocks.
pub trait PeerTransport: Send + Sync {
    /// Queues a frame for sending, or returns the reason why it cannot. A frame addressed to the local node
    /// reaches its own handler later, from another task, so a state machine can treat local and remote peers
    /// alike.
    fn try_send(&self, to: BrokerId, class: TrafficClass, frame: Frame) -> Result<(), SendError>;

    /// Like [`PeerTransport::try_send`], but appends `parts` to the frame's payload. A transport that can send
    /// from files reads them only when it sends the frame. The default implementation reads them immediately,
    /// and silently drops the frame if that fails.
    fn try_send_parts(
        &self,
        to: BrokerId,
        class: TrafficClass,
        mut frame: Frame,
        parts: Vec<PayloadPart>,
    ) -> Result<(), SendError> {
        for part in parts {
            let Ok(bytes) = part.into_bytes() else { return Ok(()) };
            frame.payload.push(bytes);
        }
        self.try_send(to, class, frame)
    }

    /// Sets the address of a peer, or removes it with `None`. The transport connects and reconnects to a peer
    /// that has an address, even if there is nothing to send. It tries the newest address first and falls back
    /// to earlier ones. Setting an already known address has no effect while an outgoing connection to the peer
    /// exists.
    fn set_address(&self, peer: BrokerId, address: Option<PeerAddress>);

    /// Discovers the node at `address`, whose id is unknown. The transport retries until it learns the id, and
    /// then uses `address` for that node unless another address was set in the meantime.
    fn find(&self, address: PeerAddress) {
        // Test networks already know all their nodes.
        let _ = address;
    }

    /// Checks in the background whether another process of this node still runs at `address`, where the cluster
    /// last knew the node. If so, the transport calls [`PeerHandler::on_rejected_as_duplicate`].
    fn probe_former_address(&self, _address: PeerAddress) {}

    /// Returns the state of the connections to each known node. Empty if the transport has no connections.
    fn statuses(&self) -> Vec<PeerStatus> {
        Vec::new()
    }

    /// Sets the cluster id, once a node that started without one has learned it.
    fn set_cluster_id(&self, cluster_id: &str);

    /// Notifies all peers that this node is stopping, and closes the connections in the background. Returns
    /// immediately. No frames are sent or received afterwards.
    fn stop(&self);
}

/// Receives frames and link events from a [`PeerTransport`]. The transport calls it from its own tasks without
/// holding a lock. Control frames arrive on a runtime that is reserved for control traffic, and bulk frames on
/// the node's main runtime. Methods must not block.
pub trait PeerHandler: Send + Sync {
    /// Receives a frame that the peer `from` sent. Frames of one class from one connection are delivered
    /// sequentially.
    fn on_frame(&self, from: &PeerIdentity, class: TrafficClass, frame: Frame);

    /// Notifies the handler that a connection to `peer` was established, reset or refused.
    fn on_link_event(&self, peer: BrokerId, link: LinkEvent);

    /// Notifies the handler that `peer` has opened a connection and announced `from` as its listening
    /// address. The default implementation ignores it.
    fn on_peer_address(&self, peer: BrokerId, from: &PeerAddress) {
        // Not every handler tracks addresses.
        let _ = (peer, from);
    }

    /// Notifies the handler that this node has dialed `address` and has admitted the process `peer`, before any frame of
    /// that connection arrives.
    fn on_peer_dialed(&self, _peer: &PeerIdentity, _address: &PeerAddress) {}

    /// Notifies the handler that the node at the address of `peer` belongs to another cluster, `cluster_id`.
    /// The default implementation ignores it.
    fn on_foreign_cluster(&self, peer: BrokerId, cluster_id: &str) {
        // Not every handler reports this to operators.
        let _ = (peer, cluster_id);
    }

    /// Notifies the handler that a node of another cluster has called this node as one of its members.
    fn on_foreign_call(&self, _call: &ClusterCall) {}

    /// Notifies the handler that this process must stop, because node `witness` knows an older running process
    /// with the same node id and directory id.
    fn on_rejected_as_duplicate(&self, _witness: BrokerId) {}

    /// Returns the addresses of `peer` in the configuration and the metadata; see [`AddressCheck`].
    fn known_addresses(&self, _peer: BrokerId) -> Vec<PeerAddress> {
        Vec::new()
    }

    /// Returns the value of [`Hello::has_other_voters`] for a hello to `peer`.
    fn has_voters_besides(&self, _peer: BrokerId) -> bool {
        false
    }

    /// Returns the wall time to report to peers, or `None` to report none.
    fn time_to_report(&self) -> Option<ClockReport> {
        None
    }

    /// Receives the wall time of `peer`: before the first frame of each control connection, and then about once
    /// a second. `None` means that the peer reports no time, as older releases do.
    fn on_peer_time(&self, _peer: BrokerId, _report: Option<ClockReport>) {}
}
