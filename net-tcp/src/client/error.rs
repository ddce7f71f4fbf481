//! The error types of release 7e67183, and conversions from and to the current client's errors.

use super::BrokerAddress;
use highwater_client::{self as current, ApiKey, DecodeError, EncodeError, ErrorCode, FailureCause};
use std::{fmt, io};

/// The error of a failed client call. [`ClientError::is_retriable`] reports whether a retry may succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// The broker is unreachable, or the connection failed.
    Io(io::ErrorKind),
    /// The call timed out while it was connecting, waiting to send, or waiting for a response. The request may
    /// or may not have taken effect.
    TimedOut,
    /// The connection is closed.
    Closed,
    /// The broker supports no version of this API that the client also supports.
    UnsupportedApi(ApiKey),
    /// The broker's response could not be decoded.
    Decode(DecodeError),
    /// The request could not be encoded into a frame.
    Encode(EncodeError),
    /// The correlation id of a response does not match the pending request.
    Correlation,
    /// A response frame announced this length, which is outside the allowed range.
    FrameLength(i32),
    /// A Kafka error code and message, which the broker returned or the client derived itself, for example for
    /// a partition without a leader. Records that are damaged on the broker's disk are reported as
    /// `CORRUPT_MESSAGE`, and a failed authentication or TLS handshake as `SASL_AUTHENTICATION_FAILED`.
    Kafka(ErrorCode, Option<String>),
    /// The given address is not of the form `host:port`.
    Address(String),
    /// A broker is reachable, but advertises addresses that the client cannot reach.
    WrongAddress {
        /// An advertised address that is unreachable (`advertised.listeners`).
        told: BrokerAddress,
        /// The address at which the client reached the advertising broker.
        by: BrokerAddress,
        /// The error that occurred when the client connected to the advertised address.
        why: Box<ClientError>,
    },
}

impl ClientError {
    /// Creates an error from a Kafka error code, without a message.
    pub fn kafka(code: ErrorCode) -> Self {
        Self::Kafka(code, None)
    }

    /// Whether a retry of the call may succeed, possibly on another broker.
    pub fn is_retriable(&self) -> bool {
        self.clone().into_current().is_retriable()
    }

    /// Whether the request may have taken effect although no response arrived.
    pub const fn is_indeterminate(&self) -> bool {
        matches!(self, Self::Io(_) | Self::TimedOut | Self::Closed | Self::Correlation | Self::FrameLength(_))
    }

    pub(super) fn into_current(self) -> current::ClientError {
        use current::ClientError as Current;
        match self {
            Self::Io(kind) => Current::Io(kind),
            Self::TimedOut => Current::TimedOut,
            Self::Closed => Current::Closed,
            Self::UnsupportedApi(key) => Current::UnsupportedApi(key),
            Self::Decode(error) => Current::Decode(error),
            Self::Encode(error) => Current::Encode(error),
            Self::Correlation => Current::Correlation,
            Self::FrameLength(length) => Current::FrameLength(length),
            Self::Kafka(code, message) => Current::Kafka(code, message),
            Self::Address(address) => Current::Address(address),
            Self::WrongAddress { told, by, why } => Current::WrongAddress {
                told: told.into_current(),
                by: by.into_current(),
                why: Box::new(why.into_current()),
            },
        }
    }
}

impl From<current::ClientError> for ClientError {
    fn from(error: current::ClientError) -> Self {
        use current::ClientError as Current;
        match error {
            Current::Io(kind) => Self::Io(kind),
            Current::TimedOut => Self::TimedOut,
            Current::Closed => Self::Closed,
            Current::UnsupportedApi(key) => Self::UnsupportedApi(key),
            Current::Decode(error) => Self::Decode(error),
            Current::Encode(error) => Self::Encode(error),
            Current::Correlation => Self::Correlation,
            Current::FrameLength(length) => Self::FrameLength(length),
            Current::Kafka(code, message) => Self::Kafka(code, message),
            Current::Address(address) => Self::Address(address),
            Current::WrongAddress { told, by, why: reason } => Self::WrongAddress {
                told: BrokerAddress::from_current(told),
                by: BrokerAddress::from_current(by),
                why: Box::new(Self::from(*reason)),
            },
            // The broker reported the lost records with this error code.
            Current::Lost(lost) => Self::Kafka(ErrorCode::CorruptMessage, Some(lost.to_string())),
            // `Io` is unsuitable: it is retriable and cannot carry the reason.
            Current::Security(reason) => Self::Kafka(ErrorCode::SaslAuthenticationFailed, Some(reason)),
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.clone().into_current().fmt(f)
    }
}

impl std::error::Error for ClientError {}

impl From<io::Error> for ClientError {
    fn from(error: io::Error) -> Self {
        Self::Io(error.kind())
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

/// The reason why the producer gave up on a record, and whether the record may be in the log anyway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryError {
    /// The cause of the delivery failure.
    pub cause: FailureCause,
    /// Whether the record may be in the log: a produce attempt received no response, or an error that can
    /// follow the append, such as `REQUEST_TIMED_OUT`. If false, the record was not appended.
    pub may_be_appended: bool,
}

/// The reason why a record could not be sent or delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The producer did not accept the record, for example because the topic or partition does not exist, or
    /// the cluster is unreachable. Also returned if the producer's task stops before it reports a result.
    Client(ClientError),
    /// The producer accepted the record, but failed to deliver it.
    Delivery(DeliveryError),
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(error) => error.fmt(f),
            Self::Delivery(error) => write!(f, "not delivered: {:?}", error.cause),
        }
    }
}

impl std::error::Error for SendError {}

impl From<ClientError> for SendError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<current::SendError> for SendError {
    fn from(error: current::SendError) -> Self {
        match error {
            current::SendError::Client(error) => Self::Client(error.into()),
            current::SendError::Delivery(error) => {
                Self::Delivery(DeliveryError { cause: error.cause, may_be_appended: error.may_be_appended })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_client::{Lane, LostRecords, Offset, PartitionIndex};

    #[test]
    fn newer_errors_keep_their_reason_when_converted() {
        let rejected = ClientError::from(current::ClientError::Security("the password is wrong".to_owned()));
        assert!(rejected.to_string().ends_with("the password is wrong"), "{rejected}");
        assert!(!rejected.is_retriable() && !rejected.is_indeterminate());

        let lane = Lane { topic: "orders".into(), partition: PartitionIndex(3) };
        let lost = ClientError::from(current::ClientError::Lost(LostRecords {
            lane,
            first: Offset(5),
            next: Offset(8),
        }));
        assert!(matches!(lost, ClientError::Kafka(ErrorCode::CorruptMessage, _)));
        assert!(lost.to_string().contains("offsets 5 to 7 of partition 3"), "{lost}");
    }

    #[test]
    fn old_error_round_trips_through_the_current_error_type() {
        let address = |port| BrokerAddress { host: "a".to_owned(), port };
        let why = Box::new(ClientError::Io(io::ErrorKind::ConnectionRefused));
        let error = ClientError::WrongAddress { told: address(1), by: address(2), why };
        assert_eq!(ClientError::from(error.clone().into_current()), error);
    }
}
