//! The client's error types.

use super::BrokerAddress;
use highwater_core::client::producer::Lane;
use highwater_core::ids::Offset;
use highwater_protocol::{ApiKey, DecodeError, EncodeError, ErrorCode};
use std::fmt;
use std::io;

/// The reason why a client call failed. [`ClientError::is_retriable`] reports whether another attempt may
/// succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// The broker cannot be reached, or the connection broke.
    Io(io::ErrorKind),
    /// A connection attempt, a request or a call with retries exceeded its timeout. The request may or may not
    /// have taken effect.
    TimedOut,
    /// The connection is closed.
    Closed,
    /// The broker does not offer this API in any version that the client supports.
    UnsupportedApi(ApiKey),
    /// The response cannot be decoded.
    Decode(DecodeError),
    /// The request cannot be encoded into a frame.
    Encode(EncodeError),
    /// The response's correlation id does not match the oldest in-flight request, or the response omits a
    /// requested partition.
    Correlation,
    /// The response frame declares this length, which is negative or exceeds the size limit.
    FrameLength(i32),
    /// A Kafka error code with an optional message. It usually comes from a broker's response, but the client
    /// also uses it for failures that it detects itself, such as an unknown partition.
    Kafka(ErrorCode, Option<String>),
    /// The broker reports that the requested records are lost, because they are damaged on its disk or in its
    /// object store.
    Lost(LostRecords),
    /// This address is not of the form `host:port`.
    Address(String),
    /// A broker responds, but advertises addresses that the client cannot reach.
    WrongAddress {
        /// One of the unreachable advertised addresses (`advertised.listeners`).
        told: BrokerAddress,
        /// The address at which the broker did respond.
        by: BrokerAddress,
        /// The error from connecting to the advertised address.
        why: Box<ClientError>,
    },
    /// The TLS handshake or SASL authentication failed, for the given reason.
    Security(String),
}

/// A range of a partition's offsets whose records can no longer be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostRecords {
    /// The partition that contained the lost records.
    pub lane: Lane,
    /// The first lost offset.
    pub first: Offset,
    /// The first readable offset after the lost range.
    pub next: Offset,
}

impl fmt::Display for LostRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lane, first, next } = self;
        let (topic, partition, last) = (&lane.topic, lane.partition, next.plus(-1));
        write!(
            f,
            "offsets {first} to {last} of partition {partition} of topic {topic} are lost: they or their transaction's marker are damaged on the broker's disk or in its object store"
        )
    }
}

impl ClientError {
    /// Creates an error from a broker's error code, without a message.
    pub fn kafka(code: ErrorCode) -> Self {
        Self::Kafka(code, None)
    }

    /// Whether the same call may succeed later, perhaps on another broker.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Io(_) | Self::TimedOut | Self::Closed | Self::Correlation | Self::FrameLength(_) => true,
            Self::Kafka(code, _) => code.is_retriable(),
            Self::UnsupportedApi(_) | Self::Decode(_) | Self::Encode(_) | Self::Address(_) => false,
            // These errors persist until an operator fixes the cause.
            Self::Lost(_) | Self::Security(_) | Self::WrongAddress { .. } => false,
        }
    }

    /// Whether the request may have taken effect even though no response arrived.
    pub const fn is_indeterminate(&self) -> bool {
        matches!(self, Self::Io(_) | Self::TimedOut | Self::Closed | Self::Correlation | Self::FrameLength(_))
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(kind) => write!(f, "connection failed: {kind}"),
            Self::TimedOut => f.write_str("no answer in time"),
            Self::Closed => f.write_str("the connection is closed"),
            Self::UnsupportedApi(key) => write!(f, "the broker offers no usable version of {key}"),
            Self::Decode(error) => write!(f, "the answer does not parse: {error}"),
            Self::Encode(error) => write!(f, "the request cannot be written: {error}"),
            Self::Correlation => f.write_str("an answer to another request"),
            Self::FrameLength(length) => write!(f, "an answer of {length} bytes"),
            Self::Kafka(code, Some(message)) => write!(f, "{code}: {message}"),
            Self::Kafka(code, None) => write!(f, "{code}"),
            Self::Security(reason) => f.write_str(reason),
            Self::Lost(lost) => lost.fmt(f),
            Self::Address(address) => write!(f, "{address:?} is not host:port"),
            Self::WrongAddress { told, by, why: reason } => {
                write!(f, "the broker at {by} tells clients to connect to {told}, and that fails: {reason}")
            }
        }
    }
}

impl std::error::Error for ClientError {}

impl From<io::Error> for ClientError {
    fn from(error: io::Error) -> Self {
        // A TLS stream wraps a `ClientError`, which is more specific than the I/O error kind.
        error.downcast().unwrap_or_else(|error| Self::Io(error.kind()))
    }
}

impl From<DecodeError> for ClientError {
    fn from(error: DecodeError) -> Self {
        Self::Decode(error)
    }
}

impl From<EncodeError> for ClientError {
    fn from(error: EncodeError) -> Self {
        Self::Encode(error)
    }
}
