//! The client as release 7e67183 offered it. This module is frozen: it gets no new item, field or variant.
//!
//! New programs use the crate `highwater-client`, which does the work here, too. Its errors and options have grown since, so
//! each type that mentions one has a thin twin here, with the old shape.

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

// These have the shapes that they had.
pub use highwater_client::{
    AcknowledgeType, Acks, ClientOptions, ClusterOptions, ConsumedRecord, Dial, LostAcknowledgement,
    MembershipOptions, Partition, ProducerOptions, RecordMetadata, Reset, ShareOptions, SharedRecord,
    TcpDial,
};

// In release 547a25a this module was another name of `highwater-client`, so these paths resolved, too.
#[doc(hidden)]
pub use highwater_client::{
    Awaited, FailureReason, FilePart, GroupOffsets, Login, LostRecords, Stream, TokenSource, Transaction,
    TransactionOptions, TransactionalProducer, Wait, random_text,
};
