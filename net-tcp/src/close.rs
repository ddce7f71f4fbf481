//! Why a connection ended.

use highwater_protocol::ApiKey;
use std::borrow::Cow;
use std::fmt;
use std::io;

/// The cause of a connection's end, as logged and counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The peer closed its side.
    PeerClosed,
    /// The socket failed.
    Io(io::ErrorKind),
    /// A length prefix below zero or above `socket.request.max.bytes`.
    FrameLength(i32),
    /// The first bytes are those of another protocol.
    OtherProtocol(OtherProtocol),
    /// A frame whose header does not parse.
    Header,
    /// A request of an API that is not offered, or in a version that is not.
    UnsupportedApi {
        /// The API key asked for.
        api_key: i16,
        /// The version asked for.
        api_version: i16,
    },
    /// Nothing was asked for too long.
    Idle,
    /// A frame was begun and not finished in time.
    FrameStalled,
    /// The peer did not read its answers.
    WriteStalled,
    /// The service refused to go on, with its reason (a malformed body, a failed produce without acks).
    Service(Cow<'static, str>),
    /// A part of an answer could not be read from its file.
    FilePart(io::ErrorKind),
    /// An answer of 2 GiB or more, which no frame can carry.
    ReplyTooLarge,
    /// The server shuts down.
    Shutdown,
    /// The connection's task panicked.
    Panic,
}

/// What a client speaks that has come to the wrong listener. Its first bytes, taken as a length, are longer than any request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherProtocol {
    /// TLS, by its ClientHello.
    Tls,
    /// HTTP, by its method.
    Http,
}

impl OtherProtocol {
    /// What bytes begin with, if it is one of these.
    pub(crate) fn of(bytes: &[u8]) -> Option<Self> {
        // Each method that has more letters is told by its first four.
        const METHODS: [&[u8; 4]; 9] =
            [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"CONN", b"OPTI", b"PATC", b"PRI "];
        match bytes {
            // A handshake record of TLS 1.x, or of SSL 3.
            [0x16, 3, 0..=4, ..] => Some(Self::Tls),
            _ if METHODS.iter().any(|method| bytes.starts_with(*method)) => Some(Self::Http),
            _ => None,
        }
    }
}

impl fmt::Display for OtherProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tls => {
                "the client speaks TLS, and this listener does not: set security.protocol=PLAINTEXT or SASL_PLAINTEXT there"
            }
            Self::Http => "the client speaks HTTP, and this listener is for Kafka clients",
        })
    }
}

impl CloseReason {
    /// How many kinds of reason there are.
    pub const KINDS: usize = 14;

    /// The reason's place in a table of counters.
    pub const fn kind(&self) -> usize {
        match self {
            Self::PeerClosed => 0,
            Self::Io(_) => 1,
            Self::FrameLength(_) => 2,
            Self::Header => 3,
            Self::UnsupportedApi { .. } => 4,
            Self::Idle => 5,
            Self::FrameStalled => 6,
            Self::WriteStalled => 7,
            Self::Service(_) => 8,
            Self::FilePart(_) => 9,
            Self::ReplyTooLarge => 10,
            Self::Shutdown => 11,
            Self::Panic => 12,
            Self::OtherProtocol(_) => 13,
        }
    }

    /// The name of a kind, as a metric's label.
    pub const fn kind_name(kind: usize) -> &'static str {
        const NAMES: [&str; CloseReason::KINDS] = [
            "peer_closed",
            "io",
            "frame_length",
            "header",
            "unsupported_api",
            "idle",
            "frame_stalled",
            "write_stalled",
            "service",
            "file_part",
            "reply_too_large",
            "shutdown",
            "panic",
            "other_protocol",
        ];
        NAMES[kind]
    }

    /// Whether an operator should hear of it: the peer broke the rules, or we did.
    pub(crate) const fn is_noteworthy(&self) -> bool {
        !matches!(self, Self::PeerClosed | Self::Io(_) | Self::Idle | Self::Shutdown)
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PeerClosed => f.write_str("the peer closed"),
            Self::Io(kind) => write!(f, "socket error: {kind}"),
            Self::FrameLength(length) => {
                write!(f, "request of {length} bytes is outside of 0 to socket.request.max.bytes")
            }
            Self::OtherProtocol(protocol) => protocol.fmt(f),
            Self::Header => f.write_str("the request header does not parse"),
            Self::UnsupportedApi { api_key, api_version } => {
                let name = ApiKey::from_code(*api_key).map_or("unknown", ApiKey::name);
                write!(
                    f,
                    "request for api key {api_key} ({name}) in version {api_version}, which is not offered"
                )
            }
            Self::Idle => f.write_str("idle for longer than connections.max.idle.ms"),
            Self::FrameStalled => f.write_str("a request was begun and not finished"),
            Self::WriteStalled => f.write_str("the peer does not read its answers"),
            Self::Service(why) => f.write_str(why),
            Self::FilePart(kind) => write!(f, "reading a part of the answer failed: {kind}"),
            Self::ReplyTooLarge => f.write_str("the answer does not fit a frame"),
            Self::Shutdown => f.write_str("the server shuts down"),
            Self::Panic => f.write_str("the connection's task panicked"),
        }
    }
}
