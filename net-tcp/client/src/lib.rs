//! Highwater's Kafka client. The command line and the simulator use it, too.
//!
//! It works with any Kafka-compatible broker. The decision logic (partitioning, batching, assignment) is in
//! `core::client`; this crate adds the connections, tasks and timers.
//!
//! - [`Connection`]: typed, pipelined requests to one broker;
//! - [`Cluster`]: bootstrap, metadata, a connection for each broker, and retries;
//! - [`Producer`], [`TransactionalProducer`], [`Consumer`] and [`ShareConsumer`], built on [`Cluster`].
//!
//! The crate `highwater-security` provides a [`Dial`] with TLS, configured from Kafka's `client.properties`.
//!
//! `docs/stability.md` describes which programs keep compiling with later releases.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod cluster;
mod connection;
mod consumer;
mod error;
mod fetched;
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
#[doc(hidden)]
pub use fetched::PartitionBatches;
pub use login::{Login, TokenSource, random_text};
pub use membership::MembershipOptions;
pub use producer::{Acks, InFlight, Producer, ProducerOptions, RecordMetadata, SendError};
pub use share::{
    AcknowledgeType, FailureReason, LostAcknowledgement, ShareConsumer, ShareOptions, SharedRecord,
};
pub use stream::{FilePart, Stream};
pub use transaction::{GroupOffsets, Transaction, TransactionOptions, TransactionalProducer};
pub use waits::{Awaited, Wait};

// Re-export every type that appears in the public signatures, so that programs need no other Highwater crate.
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

/// A boxed future that yields `T` or a client error. The compiler regenerates the future of an `async fn` in
/// each crate that awaits it, whereas a boxed future is compiled only in this crate.
type ClientFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, ClientError>> + Send + 'a>>;

/// Opens a client's connections to brokers, for example over TCP or TLS.
pub trait Dial: Send + Sync + 'static {
    /// The byte stream type of the connections that this dialer opens.
    type Stream: Stream;

    /// Opens a byte stream to the broker at `host` and `port`, which is a bootstrap address or an advertised
    /// address.
    fn dial(&self, host: &str, port: u16) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// Returns the SASL credentials for each new connection, or `None` if connections do not use SASL.
    fn login(&self) -> Option<&Login> {
        None
    }
}

/// A [`Dial`] that connects over plain TCP.
#[derive(Clone, Copy, Debug)]
pub struct TcpDial {
    /// Whether to set `TCP_NODELAY`, which sends small requests immediately, as Kafka's clients do.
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
