//! Kafka's error codes, which the state machines return in their replies.

pub use highwater_protocol::ErrorCode;
