//! The reasons for which a client connection closes, as they appear in logs and metrics.

use highwater_protocol::ApiKey;
use std::borrow::Cow;
use std::fmt;
use std::io;

/// The reason why a client connection closed. Used for logs and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The client closed its side of the connection.
    PeerClosed,
    /// A socket operation failed with this kind of error.
    Io(io::ErrorKind),
    /// A request's length prefix was negative or exceeded `socket.request.max.bytes`.
    FrameLength(i32),
    /// The client sent TLS or HTTP instead of Kafka's protocol.
    OtherProtocol(OtherProtocol),
    /// A request header could not be parsed.
    Header,
    /// The client sent a request with an unsupported API key or version.
    UnsupportedApi {
        /// The API key of the unsupported request.
        api_key: i16,
        /// The API version of the unsupported request.
        api_version: i16,
    },
    /// The connection was idle for longer than `connections.max.idle.ms`.
    Idle,
    /// The client started to send a request frame and did not finish it in time.
    FrameStalled,
    /// The client stopped reading its responses for too long.
    WriteStalled,
    /// The request handler (`Service`) or the server closed the connection for the given reason, such as a
    /// malformed request body, a failed produce with `acks=0`, a failed TLS handshake or an authentication
    /// timeout.
    Service(Cow<'static, str>),
    /// A file-backed part of a response could not be read.
    FilePart(io::ErrorKind),
    /// A response was 2 GiB or larger, which exceeds the maximum frame length.
    ReplyTooLarge,
    /// The server is shutting down.
    Shutdown,
    /// The connection's task panicked.
    Panic,
}

/// A non-Kafka protocol used by a client that connected to the wrong listener. Read as a length prefix, the
/// first bytes of such a protocol exceed any request size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherProtocol {
    /// TLS, detected by its ClientHello record.
    Tls,
    /// HTTP, detected by its request method.
    Http,
}

impl OtherProtocol {
    /// Detects TLS or HTTP from the first bytes of a connection. Returns `None` for anything else.
    pub(crate) fn detect(bytes: &[u8]) -> Option<Self> {
        // Longer method names are matched by their first four letters.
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
    /// The number of `CloseReason` variants, and so the length of a table of counters indexed by
    /// `CloseReason::kind`.
    pub const KINDS: usize = 14;

    /// Returns this variant's index in a table of per-reason counters.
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

    /// Returns the metric label for the close reason whose `CloseReason::kind` is `kind`. Panics unless `kind`
    /// is less than `CloseReason::KINDS`.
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

    /// Whether the close should be logged as a warning, because it indicates misbehaviour by the client or a
    /// failure of the server.
    pub(crate) const fn should_warn(&self) -> bool {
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
            Self::Service(reason) => f.write_str(reason),
            Self::FilePart(kind) => write!(f, "reading a part of the answer failed: {kind}"),
            Self::ReplyTooLarge => f.write_str("the answer does not fit a frame"),
            Self::Shutdown => f.write_str("the server shuts down"),
            Self::Panic => f.write_str("the connection's task panicked"),
        }
    }
}
