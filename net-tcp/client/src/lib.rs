//! Highwater's Kafka client. The command line and the simulator use it, too.
//!
//! It speaks to any Kafka-compatible broker. What it decides (partitioning, batching, assignment) is in
//! `core::client`; here are the connections and the waiting.
//!
//! - [`Connection`]: one broker, pipelined requests by type;
//! - [`Cluster`]: bootstrap, metadata, connections by broker, retries;
//! - [`Producer`], [`TransactionalProducer`], [`Consumer`] and [`ShareConsumer`] on top of it.
//!
//! The crate `highwater-security` has a [`Dial`] with TLS, made from Kafka's `client.properties`.
//!
//! Programs that compile with one release compile with the next: `docs/stability.md` has the promise and its limits.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod cluster;
mod connection;
mod consumer;
mod error;
mod frames;
mod login;
mod membership;
pub mod offsets;
mod producer;
mod share;
mod stream;
mod transaction;
mod waits;

pub use cluster::{BrokerAddress, Cluster, ClusterOptions, Partition, Topic};
pub use connection::{ClientOptions, Connection, Pending};
pub use consumer::{ConsumedRecord, Consumer, ConsumerOptions, Reset};
pub use error::{ClientError, LostRecords};
pub use login::{Login, TokenSource, random_text};
pub use membership::MembershipOptions;
pub use producer::{Acks, InFlight, Producer, ProducerOptions, RecordMetadata, SendError};
pub use share::{
    AcknowledgeType, FailureReason, LostAcknowledgement, ShareConsumer, ShareOptions, SharedRecord,
};
pub use stream::{FilePart, Stream};
pub use transaction::{GroupOffsets, Transaction, TransactionOptions, TransactionalProducer};
pub use waits::{Awaited, Wait};

// Every type in the signatures above, so that a program needs no other crate of ours.
pub use bytes::Bytes;
pub use highwater_core::batch::{Codec, Compression, Header};
pub use highwater_core::client::consumer::Position;
pub use highwater_core::client::producer::{
    DeliveryError, FailureCause, Lane, NewRecord, Settings as ProducerSettings,
};
pub use highwater_core::client::share::Delivery;
pub use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
pub use highwater_core::replica::Isolation;
pub use highwater_core::security::Secret;
pub use highwater_core::security::scram::Hash as ScramHash;
pub use highwater_core::time::Timestamp;
pub use highwater_protocol::{ApiKey, DecodeError, EncodeError, ErrorCode, Message, Request, Uuid, messages};

use std::future::Future;
use std::io;
use std::pin::Pin;
use tokio::net::TcpStream;

/// The compiler builds the future of an `async fn` again in each crate that awaits it. A boxed one is built only here.
type Call<'a, T> = Pin<Box<dyn Future<Output = Result<T, ClientError>> + Send + 'a>>;

/// How a client reaches a broker.
pub trait Dial: Send + Sync + 'static {
    /// What a connection lives on.
    type Stream: Stream;

    /// Connects to an address as a broker advertises it.
    fn dial(&self, host: &str, port: u16) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// How each new connection logs in, if it does.
    fn login(&self) -> Option<&Login> {
        None
    }
}

/// Connects by TCP.
#[derive(Clone, Copy, Debug)]
pub struct TcpDial {
    /// Sends small requests at once (TCP_NODELAY), as Kafka's clients do.
    pub nodelay: bool,
}

impl Default for TcpDial {
    fn default() -> Self {
        Self { nodelay: true }
    }
}

impl Dial for TcpDial {
    type Stream = TcpStream;

    async fn dial(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(self.nodelay)?;
        Ok(stream)
    }
}
