//! The decision logic of Highwater's own Kafka client, without I/O. The shell owns the client's connections.

pub mod consumer;
pub mod partitioner;
pub mod position;
pub mod producer;
pub mod share;
