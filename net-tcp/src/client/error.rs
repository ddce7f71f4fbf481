//! The errors of release 7e67183, and what today's errors are in their terms.

use super::BrokerAddress;
use highwater_client::{self as current, ApiKey, DecodeError, EncodeError, ErrorCode, FailureCause};
use std::{fmt, io};

/// Why a call failed, and by [`ClientError::is_retriable`] whether another attempt may help.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// The broker cannot be reached, or the connection broke.
    Io(io::ErrorKind),
    /// No answer within the request time-out. Whether the request took effect is unknown.
    TimedOut,
    /// The connection is closed.
    Closed,
    /// The broker does not offer the API in a version that the client speaks.
    UnsupportedApi(ApiKey),
    /// An answer that does not parse.
    Decode(DecodeError),
    /// A request that no frame can hold.
    Encode(EncodeError),
    /// An answer to something that was not asked.
    Correlation,
    /// A frame longer than any answer may be.
    FrameLength(i32),
    /// The broker refused, with its code and message. Records that its disk has damaged are `CORRUPT_MESSAGE`, and a failed
    /// login or TLS handshake is `SASL_AUTHENTICATION_FAILED`.
    Kafka(ErrorCode, Option<String>),
    /// An address that is not `host:port`.
    Address(String),
    /// A broker answers, but tells clients to connect to addresses that they cannot reach.
    WrongAddress {
        /// One that it told (`advertised.listeners`).
        told: BrokerAddress,
        /// Where it answered.
        by: BrokerAddress,
        /// What came of connecting to the first.
        why: Box<ClientError>,
    },
}

impl ClientError {
    /// A broker's refusal without a message.
    pub fn kafka(code: ErrorCode) -> Self {
        Self::Kafka(code, None)
    }

    /// Whether the same call may succeed later, perhaps on another broker.
    pub fn is_retriable(&self) -> bool {
        self.clone().into_current().is_retriable()
    }

    /// Whether the request may have taken effect although no answer came.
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
            Current::WrongAddress { told, by, why } => Self::WrongAddress {
                told: BrokerAddress::of(told),
                by: BrokerAddress::of(by),
                why: Box::new(Self::from(*why)),
            },
            // This is the code with which the broker said so.
            Current::Lost(lost) => Self::Kafka(ErrorCode::CorruptMessage, Some(lost.to_string())),
            // Not `Io`, which is retriable and has no room for the reason.
            Current::Security(why) => Self::Kafka(ErrorCode::SaslAuthenticationFailed, Some(why)),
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

/// Why a record was given up, and whether it may be in the log nevertheless.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryError {
    /// Why.
    pub cause: FailureCause,
    /// Some attempt was never answered: the record may have been appended. If false, it was not.
    pub may_be_appended: bool,
}

/// Why a record was not sent or not delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendError {
    /// It was not taken: no such topic or partition, or the cluster cannot be reached.
    Client(ClientError),
    /// It was taken and given up.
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
    fn errors_of_later_releases_keep_their_reason() {
        let refused = ClientError::from(current::ClientError::Security("the password is wrong".to_owned()));
        assert!(refused.to_string().ends_with("the password is wrong"), "{refused}");
        assert!(!refused.is_retriable() && !refused.is_indeterminate());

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
    fn an_old_error_passes_through_todays_client_unchanged() {
        let address = |port| BrokerAddress { host: "a".to_owned(), port };
        let why = Box::new(ClientError::Io(io::ErrorKind::ConnectionRefused));
        let error = ClientError::WrongAddress { told: address(1), by: address(2), why };
        assert_eq!(ClientError::from(error.clone().into_current()), error);
    }
}
