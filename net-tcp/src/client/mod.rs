//! The client API of release 7e67183, kept for compatibility. This module is frozen: do not add items, fields
//! or variants.
//!
//! New programs should use the crate `highwater-client`, to which this module delegates. That crate's errors
//! and options have grown since that release, so every type that exposes them has a thin wrapper here with the
//! old definition.

mod cluster;
mod connection;
mod consumer;
mod error;
pub mod offsets;
mod producer;

pub use cluster::{BrokerAddress, Cluster, Topic};
pub use connection::{Connection, Pending};
pub use consumer::{Consumer, ConsumerOptions, ShareConsumer};
pub use error::{ClientError, DeliveryError, SendError};
pub use producer::{InFlight, Producer};

// These types are unchanged since release 7e67183.
pub use highwater_client::{
    AcknowledgeType, Acks, ClientOptions, ClusterOptions, ConsumedRecord, Dial, LostAcknowledgement,
    MembershipOptions, Partition, ProducerOptions, RecordMetadata, Reset, ShareOptions, SharedRecord,
    TcpDial,
};

// In release 547a25a this module was an alias of `highwater-client`, so these paths must still resolve.
#[doc(hidden)]
pub use highwater_client::{
    Awaited, FailureReason, FilePart, GroupOffsets, Login, LostRecords, Stream, TokenSource, Transaction,
    TransactionOptions, TransactionalProducer, Wait, random_text,
};
