//! The wire encoding of peer frames, and the versions of that format.
//!
//! In format 1, all numbers are big-endian. As in Kafka's protocol, a four-byte length precedes each frame:
//!
//! ```text
//!  kind u8 │ version u8 │ parts u16 │ header length u32 │ part length u32 × parts │ header │ parts, one by one
//! ```
//!
//! The header is the message, encoded with postcard in the given `version` of its kind. Parts are opaque data
//! such as record batches, and are never re-encoded. The header and parts of a received frame are slices of one
//! buffer. The lengths must add up to exactly the frame's size. Peers negotiate the frame format in the
//! handshake; each sender is responsible for the kinds and versions of its messages.

use super::{PayloadPart, TrafficClass};
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The size of the length prefix before each frame. The length excludes the prefix itself.
pub const FRAME_LENGTH_BYTES: usize = 4;

/// The maximum size of a frame header, large enough for a replica fetch of 50,000 partitions.
pub const FRAME_HEADER_BYTES_MAX: usize = 4 << 20;

/// The maximum number of payload parts in a frame.
pub const FRAME_PARTS_MAX: usize = 16 << 10;

/// The size of a frame's fixed fields, which precede the part lengths.
const FIXED_BYTES: usize = 8;

/// The frame format versions that this build supports.
pub const FORMATS: FormatRange = FormatRange { min: 1, max: FrameFormat::NEWEST.version() };

/// The type of message in a frame, which selects its handler. New variants must be appended, because the codes
/// are on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum FrameKind {
    /// A message between the transports themselves ([`super::LinkMessage`]), which is never passed to a
    /// handler.
    Link = 0,
    /// A message of the metadata quorum.
    Quorum = 1,
    /// A follower's request to fetch records from a leader.
    ReplicaFetch = 2,
    /// The leader's reply to a replica fetch.
    ReplicaFetchReply = 3,
    /// A broker's request to the active controller.
    BrokerRequest = 4,
    /// The controller's reply to a broker request.
    BrokerReply = 5,
    /// A client request that is forwarded because only another node can handle it.
    Forward = 6,
    /// The reply to a forwarded client request.
    ForwardReply = 7,
    /// A partition leader's request to read or write a share group's state for that partition.
    ShareState = 8,
    /// The reply to a share state request.
    ShareStateReply = 9,
    /// A message between a transaction coordinator and the leader of one of the transaction's partitions.
    Transaction = 10,
    /// A schema registry request that is forwarded to the node that can handle it.
    Schemas = 11,
    /// The reply to a forwarded schema registry request.
    SchemasReply = 12,
    /// A request about mirroring (copying topics from another cluster) from the active controller to a broker,
    /// or the broker's reply.
    Mirror = 13,
    /// A request for an immediate upload or backup to the object store, or its reply.
    Backup = 14,
    /// A request between the HTTP servers of two nodes, or its reply.
    Call = 15,
    /// A request of `recover-quorum` for a running node's copy of the metadata, or its reply.
    MetadataCopy = 16,
    /// A leader's request to lower committed offsets after a power loss, or the group coordinator's reply.
    OffsetRewind = 17,
}

impl FrameKind {
    /// All frame kinds that reach a handler: every kind except `Link`.
    pub const ALL: [Self; 17] = [
        Self::Quorum,
        Self::ReplicaFetch,
        Self::ReplicaFetchReply,
        Self::BrokerRequest,
        Self::BrokerReply,
        Self::Forward,
        Self::ForwardReply,
        Self::ShareState,
        Self::ShareStateReply,
        Self::Transaction,
        Self::Schemas,
        Self::SchemasReply,
        Self::Mirror,
        Self::Backup,
        Self::Call,
        Self::MetadataCopy,
        Self::OffsetRewind,
    ];

    /// Converts a wire code to a frame kind. Returns `None` if this build does not know the code.
    pub const fn from_code(code: u8) -> Option<Self> {
        Some(match code {
            0 => Self::Link,
            1 => Self::Quorum,
            2 => Self::ReplicaFetch,
            3 => Self::ReplicaFetchReply,
            4 => Self::BrokerRequest,
            5 => Self::BrokerReply,
            6 => Self::Forward,
            7 => Self::ForwardReply,
            8 => Self::ShareState,
            9 => Self::ShareStateReply,
            10 => Self::Transaction,
            11 => Self::Schemas,
            12 => Self::SchemasReply,
            13 => Self::Mirror,
            14 => Self::Backup,
            15 => Self::Call,
            16 => Self::MetadataCopy,
            17 => Self::OffsetRewind,
            _ => return None,
        })
    }

    /// Returns the wire code of this frame kind.
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// Returns the name of this frame kind for logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Link => "link",
            Self::Quorum => "quorum",
            Self::ReplicaFetch => "replica_fetch",
            Self::ReplicaFetchReply => "replica_fetch_reply",
            Self::BrokerRequest => "broker_request",
            Self::BrokerReply => "broker_reply",
            Self::Forward => "forward",
            Self::ForwardReply => "forward_reply",
            Self::ShareState => "share_state",
            Self::ShareStateReply => "share_state_reply",
            Self::Transaction => "transaction",
            Self::Schemas => "schemas",
            Self::SchemasReply => "schemas_reply",
            Self::Mirror => "mirror",
            Self::Backup => "backup",
            Self::Call => "call",
            Self::MetadataCopy => "metadata_copy",
            Self::OffsetRewind => "offset_rewind",
        }
    }
}

/// One message to a peer.
#[derive(Clone, PartialEq, Eq)]
pub struct Frame {
    /// The type of message, which selects the handler.
    pub kind: FrameKind,
    /// The encoding version of the header and payload, specific to the frame's kind.
    pub version: u8,
    /// The message, encoded with postcard. It is empty for kinds that send their message in the payload
    /// instead, such as `Mirror` and `Backup`.
    pub header: Bytes,
    /// Opaque data that the header refers to, such as record batches in their stored form. The receiver sees
    /// the same division into parts.
    pub payload: Vec<Bytes>,
}

impl fmt::Debug for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let payload: usize = self.payload.iter().map(Bytes::len).sum();
        let (kind, version, header, parts) =
            (self.kind.name(), self.version, self.header.len(), self.payload.len());
        write!(f, "Frame({kind} v{version}, header {header} B, payload {payload} B in {parts})")
    }
}

/// An error in encoding or decoding a peer frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame ends within its fixed fields or its part lengths.
    #[error("the frame is truncated within its length fields")]
    Truncated,
    /// The frame kind is unknown to this build.
    #[error("frame kind {0} is unknown")]
    UnknownKind(u8),
    /// The header is larger than [`FRAME_HEADER_BYTES_MAX`].
    #[error("a frame header of {0} bytes exceeds the limit of {FRAME_HEADER_BYTES_MAX}")]
    HeaderTooLarge(usize),
    /// The payload has more than [`FRAME_PARTS_MAX`] parts.
    #[error("a frame with {0} payload parts exceeds the limit of {FRAME_PARTS_MAX}")]
    TooManyParts(usize),
    /// The frame is larger than [`TrafficClass::frame_bytes_max`].
    #[error("a frame of {0} bytes exceeds the limit of its class")]
    TooLarge(u64),
    /// The declared lengths of the header and parts do not add up to the bytes in the frame.
    #[error("the length fields declare {declared} bytes, but the frame contains {present}")]
    LengthMismatch {
        /// The sum of the declared header and part lengths, in bytes.
        declared: u64,
        /// The number of bytes that the frame actually contains for its header and parts.
        present: usize,
    },
    /// A link message between the transports cannot be parsed.
    #[error("a link message is malformed")]
    MalformedLinkMessage,
}

impl Frame {
    /// Creates a frame without a payload. `header` is the encoded message, and `version` is the version of that
    /// encoding for `kind`.
    pub fn new(kind: FrameKind, version: u8, header: impl Into<Bytes>) -> Self {
        Self::with_payload(kind, version, header, Vec::new())
    }

    /// Creates a frame from `header`, the encoded message, and `payload`, opaque parts such as record batches.
    /// `version` is the version of their encoding for `kind`.
    pub fn with_payload(kind: FrameKind, version: u8, header: impl Into<Bytes>, payload: Vec<Bytes>) -> Self {
        Self { kind, version, header: header.into(), payload }
    }

    /// Returns the frame's size on the wire in format 1, including the length prefix. Send queues count this
    /// size against their limit.
    pub fn wire_bytes(&self) -> u64 {
        self.wire_bytes_with(&[])
    }

    /// Like [`Frame::wire_bytes`], with `extra_parts` appended to the payload.
    pub fn wire_bytes_with(&self, extra_parts: &[PayloadPart]) -> u64 {
        let fixed = FRAME_LENGTH_BYTES + FIXED_BYTES + self.header.len();
        self.part_lengths(extra_parts).fold(fixed as u64, |sum, length| sum + 4 + length)
    }

    fn part_lengths(&self, extra_parts: &[PayloadPart]) -> impl Iterator<Item = u64> {
        self.payload.iter().map(|part| part.len() as u64).chain(extra_parts.iter().map(PayloadPart::size))
    }

    /// Checks that the header size, the part count and the total size are within the limits for `class`.
    pub fn check(&self, class: TrafficClass) -> Result<(), FrameError> {
        self.check_with(&[], class)
    }

    /// Like [`Frame::check`], with `extra_parts` appended to the payload.
    pub fn check_with(&self, extra_parts: &[PayloadPart], class: TrafficClass) -> Result<(), FrameError> {
        if self.header.len() > FRAME_HEADER_BYTES_MAX {
            return Err(FrameError::HeaderTooLarge(self.header.len()));
        }
        let parts = self.payload.len() + extra_parts.len();
        if parts > FRAME_PARTS_MAX {
            return Err(FrameError::TooManyParts(parts));
        }
        let length = self.wire_bytes_with(extra_parts) - FRAME_LENGTH_BYTES as u64;
        if length > class.frame_bytes_max() as u64 { Err(FrameError::TooLarge(length)) } else { Ok(()) }
    }
}

/// A version of the frame format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FrameFormat {
    /// The first frame format: kind, version and lengths, followed by the header and the payload parts.
    V1,
    /// A hypothetical future format, with which tests verify that two builds negotiate a common format.
    #[cfg(test)]
    Next,
}

impl FrameFormat {
    /// The newest frame format that this build supports.
    pub(crate) const NEWEST: Self = Self::V1;

    /// Returns the format with this version number, or `None` if this build does not support it.
    pub const fn from_version(version: u8) -> Option<Self> {
        match version {
            1 => Some(Self::V1),
            #[cfg(test)]
            2 => Some(Self::Next),
            _ => None,
        }
    }

    /// Returns the version number that identifies this format in the handshake.
    pub const fn version(self) -> u8 {
        match self {
            Self::V1 => 1,
            #[cfg(test)]
            Self::Next => 2,
        }
    }

    /// Encodes the part of a frame that precedes the payload, without the length prefix. The caller sends the
    /// payload parts unchanged after it. The frame must have passed [`Frame::check`].
    pub fn encode_head(self, frame: &Frame) -> Bytes {
        self.encode_head_with(frame, &[])
    }

    /// Like [`Self::encode_head`], with `extra_parts` appended to the frame's payload.
    pub fn encode_head_with(self, frame: &Frame, extra_parts: &[PayloadPart]) -> Bytes {
        let parts = frame.payload.len() + extra_parts.len();
        let mut head = BytesMut::with_capacity(FIXED_BYTES + 4 * parts + frame.header.len() + 1);
        head.put_u8(frame.kind.code());
        head.put_u8(frame.version);
        #[cfg(test)]
        if self == Self::Next {
            // An extra field that V1 lacks.
            head.put_u8(0xee);
        }
        head.put_u16(u16::try_from(parts).expect("a checked frame has few parts"));
        head.put_u32(u32::try_from(frame.header.len()).expect("a checked frame has a short header"));
        for length in frame.part_lengths(extra_parts) {
            head.put_u32(u32::try_from(length).expect("a checked frame has short parts"));
        }
        head.put_slice(&frame.header);
        head.freeze()
    }

    /// Encodes a complete frame, including the length prefix, into one buffer. This copies the payload, so it
    /// is meant for tests and for frames without a payload.
    pub fn encode(self, frame: &Frame) -> Bytes {
        let head = self.encode_head(frame);
        let length = frame.payload.iter().fold(head.len(), |sum, part| sum + part.len());
        let mut bytes = BytesMut::with_capacity(FRAME_LENGTH_BYTES + length);
        bytes.put_u32(u32::try_from(length).expect("a checked frame is short"));
        bytes.put_slice(&head);
        for part in &frame.payload {
            bytes.put_slice(part);
        }
        bytes.freeze()
    }

    /// Decodes a frame from `bytes`, which exclude the length prefix, without copying. It validates the lengths
    /// against the available bytes before it allocates one handle per part.
    pub fn decode(self, bytes: Bytes) -> Result<Frame, FrameError> {
        let mut rest = bytes;
        let fixed = self.split_fixed_fields(&mut rest)?;
        let kind = FrameKind::from_code(fixed.kind).ok_or(FrameError::UnknownKind(fixed.kind))?;
        if fixed.parts > FRAME_PARTS_MAX {
            return Err(FrameError::TooManyParts(fixed.parts));
        }
        if fixed.header_bytes > FRAME_HEADER_BYTES_MAX {
            return Err(FrameError::HeaderTooLarge(fixed.header_bytes));
        }
        if rest.len() < 4 * fixed.parts {
            return Err(FrameError::Truncated);
        }
        let lengths = rest.split_to(4 * fixed.parts);
        let lengths = || lengths.as_chunks().0.iter().map(|length| u32::from_be_bytes(*length) as usize);
        let declared = lengths().fold(fixed.header_bytes as u64, |sum, length| sum + length as u64);
        if declared != rest.len() as u64 {
            return Err(FrameError::LengthMismatch { declared, present: rest.len() });
        }
        let header = rest.split_to(fixed.header_bytes);
        let payload = lengths().map(|length| rest.split_to(length)).collect();
        Ok(Frame { kind, version: fixed.version, header, payload })
    }

    fn split_fixed_fields(self, rest: &mut Bytes) -> Result<FixedFields, FrameError> {
        #[cfg(test)]
        if self == Self::Next {
            if rest.get(2) != Some(&0xee) {
                return Err(FrameError::Truncated);
            }
            let mut stripped = BytesMut::from(&rest[..2]);
            stripped.put_slice(&rest[3..]);
            *rest = stripped.freeze();
        }
        if rest.len() < FIXED_BYTES {
            return Err(FrameError::Truncated);
        }
        let fixed = rest.split_to(FIXED_BYTES);
        Ok(FixedFields {
            kind: fixed[0],
            version: fixed[1],
            parts: usize::from(u16::from_be_bytes([fixed[2], fixed[3]])),
            header_bytes: read_u32(&fixed[4..]) as usize,
        })
    }
}

/// The fixed-size fields at the start of an encoded frame.
struct FixedFields {
    kind: u8,
    version: u8,
    parts: usize,
    header_bytes: usize,
}

fn read_u32(bytes: &[u8]) -> u32 {
    u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
}

/// An inclusive range of frame format versions that a build supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormatRange {
    /// The oldest supported format version.
    pub min: u8,
    /// The newest supported format version.
    pub max: u8,
}

impl FormatRange {
    /// Returns the newest format version in both ranges, or `None` if they do not overlap.
    pub(crate) fn newest_common(self, other: Self) -> Option<u8> {
        let newest = self.max.min(other.max);
        (newest >= self.min.max(other.min)).then_some(newest)
    }
}

impl fmt::Display for FormatRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "{}", self.min)
        } else {
            write!(f, "{} to {}", self.min, self.max)
        }
    }
}
