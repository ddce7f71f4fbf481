//! Incrementally parses a Produce request while it is being received, to find oversized records fields. The
//! connection can then discard their bytes instead of buffering them.
//!
//! The parser visits each byte once, however many reads deliver the request, and does not allocate. It stops at
//! malformed input, which [`crate::produce::ProduceView`] rejects once the request is complete.

use std::ops::Range;

use crate::Uuid;
use crate::field::Format;
use crate::message::Message;
use crate::messages::ProduceRequest;
use crate::topics::{TOPIC_ID_VERSION_MIN, TopicRef};

/// An incremental parser for the body of a partially received Produce request. It finds records fields that
/// exceed their partition's size limit, so that the connection can discard the excess bytes instead of
/// buffering them.
#[derive(Clone, Debug)]
pub struct IncomingProduce {
    format: Format,
    /// The byte position in the Produce request's body at which parsing resumes. It can be beyond the received
    /// bytes while records or tagged fields are skipped.
    position: usize,
    state: ParseState,
    topics_remaining: u32,
    /// The byte range of the current topic's name or id in the body.
    topic: Range<usize>,
    partitions_remaining: u32,
}

/// The element of a Produce request that the parser expects next.
///
/// The parser starts at `Preamble`, then reads each `Topic` followed by its `Partition`s. In flexible versions,
/// `TagCount` and a `Tag` for each tagged field follow every partition and every topic. The last topic or
/// malformed input leads to `Done`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParseState {
    /// The parser expects the fields before the first topic: the transactional id, acks, the timeout and the
    /// topic count.
    Preamble,
    Topic,
    Partition,
    /// The parser expects the number of tagged fields at the end of a partition or, if `is_topic_level`, of a
    /// topic.
    TagCount {
        is_topic_level: bool,
    },
    Tag {
        is_topic_level: bool,
        remaining: u32,
    },
    /// Parsing has ended, after the last topic or at malformed input.
    Done,
}

/// A range of a Produce request's body that the receiver discards, because it belongs to an oversized records
/// field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiscardRange {
    /// The position in the Produce request's body at which the bytes to discard start. Ranges that were
    /// discarded earlier do not count. Never beyond the bytes received so far.
    pub position: usize,
    /// The number of bytes to discard, including bytes that have not arrived yet.
    pub bytes: usize,
}

/// The reason why a parsing step failed: more bytes must arrive, or the bytes are not a valid Produce request.
enum ParseError {
    Incomplete,
    Malformed,
}

impl IncomingProduce {
    /// Creates a parser at the start of the body of a Produce request of `version`.
    pub fn new(version: i16) -> Self {
        let format = ProduceRequest::format(version);
        Self {
            format,
            position: 0,
            state: ParseState::Preamble,
            topics_remaining: 0,
            topic: 0..0,
            partitions_remaining: 0,
        }
    }

    /// Continues parsing a partially received Produce request up to the next oversized records field, and
    /// returns the range that the connection can discard instead of buffering it. A field is oversized if it
    /// exceeds both `retained_bytes` and `records_bytes_max` for its topic and partition.
    ///
    /// The field's first `retained_bytes` bytes stay, so that the broker can still read the batch header and
    /// reject the batch as too large. The field's length prefix in `body` is rewritten to match. Returns `None`
    /// if the received bytes contain no further such field, if the bytes to retain have not all arrived, or if
    /// the request is malformed.
    ///
    /// `body` holds the bytes received so far, without the ranges discarded earlier.
    pub fn next_discard_range(
        &mut self,
        body: &mut [u8],
        retained_bytes: usize,
        records_bytes_max: impl Fn(TopicRef<'_>, i32) -> usize,
    ) -> Option<DiscardRange> {
        while self.state != ParseState::Done && self.position <= body.len() {
            match self.step(body, retained_bytes, &records_bytes_max) {
                Ok(None) => {}
                Ok(range) => return range,
                Err(ParseError::Incomplete) => return None,
                Err(ParseError::Malformed) => self.state = ParseState::Done,
            }
        }
        None
    }

    fn step(
        &mut self,
        body: &mut [u8],
        retained_bytes: usize,
        records_bytes_max: &impl Fn(TopicRef<'_>, i32) -> usize,
    ) -> Result<Option<DiscardRange>, ParseError> {
        let mut r = PeekReader { bytes: body, position: self.position, is_flexible: self.format.flexible };
        match self.state {
            ParseState::Preamble => {
                let transactional_id_len = r.string_length()?.unwrap_or(0);
                r.skip(transactional_id_len + 2 + 4)?;
                self.topics_remaining = r.count()?;
                self.state = self.after_topic();
            }
            ParseState::Topic => {
                let length = if self.format.version >= TOPIC_ID_VERSION_MIN {
                    size_of::<Uuid>()
                } else {
                    r.string_length()?.ok_or(ParseError::Malformed)?
                };
                let topic = r.position..r.position + length;
                r.skip(length)?;
                self.partitions_remaining = r.count()?;
                self.topic = topic;
                self.topics_remaining -= 1;
                self.state = self.after_partition();
            }
            ParseState::Partition => {
                let partition = r.i32()?;
                let length_start = r.position;
                let length = r.bytes_length()?.unwrap_or(0);
                let records_start = r.position;
                let topic = topic_ref(&body[self.topic.clone()], self.format).ok_or(ParseError::Malformed)?;
                let is_too_long = length > retained_bytes && length > records_bytes_max(topic, partition);
                if is_too_long && body.len() < records_start + retained_bytes {
                    return Err(ParseError::Incomplete);
                }
                self.partitions_remaining -= 1;
                self.state = if self.format.flexible {
                    ParseState::TagCount { is_topic_level: false }
                } else {
                    self.after_partition()
                };
                if is_too_long {
                    write_length(&mut body[length_start..records_start], self.format, retained_bytes);
                    self.position = records_start + retained_bytes;
                    return Ok(Some(DiscardRange {
                        position: self.position,
                        bytes: length - retained_bytes,
                    }));
                }
                self.position = records_start + length;
                return Ok(None);
            }
            ParseState::TagCount { is_topic_level } => {
                let remaining = r.uvarint()?;
                self.state = self.after_tag(is_topic_level, remaining);
            }
            ParseState::Tag { is_topic_level, remaining } => {
                r.uvarint()?;
                let size = r.uvarint()? as usize;
                r.position += size;
                self.state = self.after_tag(is_topic_level, remaining - 1);
            }
            ParseState::Done => {}
        }
        self.position = r.position;
        Ok(None)
    }

    fn after_tag(&self, is_topic_level: bool, remaining: u32) -> ParseState {
        match (remaining, is_topic_level) {
            (0, true) => self.after_topic(),
            (0, false) => self.after_partition(),
            _ => ParseState::Tag { is_topic_level, remaining },
        }
    }

    fn after_partition(&self) -> ParseState {
        match self.partitions_remaining {
            0 if self.format.flexible => ParseState::TagCount { is_topic_level: true },
            0 => self.after_topic(),
            _ => ParseState::Partition,
        }
    }

    fn after_topic(&self) -> ParseState {
        if self.topics_remaining == 0 { ParseState::Done } else { ParseState::Topic }
    }
}

fn topic_ref(bytes: &[u8], format: Format) -> Option<TopicRef<'_>> {
    if format.version >= TOPIC_ID_VERSION_MIN {
        return Some(TopicRef::Id(Uuid(bytes.try_into().ok()?)));
    }
    std::str::from_utf8(bytes).ok().map(TopicRef::Name)
}

/// Overwrites the length prefix `field` with the smaller `length`, without changing the prefix's size, so that
/// the following bytes stay in place. A compact length is padded to that size as a non-minimal varint.
fn write_length(field: &mut [u8], format: Format, length: usize) {
    if !format.flexible {
        let length = u32::try_from(length).expect("the new length is smaller than the original");
        return field.copy_from_slice(&length.to_be_bytes());
    }
    let mut value = length + 1;
    let last = field.len() - 1;
    for (i, byte) in field.iter_mut().enumerate() {
        *byte = (value & 0x7f) as u8 | if i < last { 0x80 } else { 0 };
        value >>= 7;
    }
    assert_eq!(value, 0, "the new length is smaller than the original");
}

/// A temporary cursor over the received bytes. The parser adopts the cursor's position only after a step has
/// completed, so that it can retry an incomplete step.
struct PeekReader<'a> {
    bytes: &'a [u8],
    position: usize,
    is_flexible: bool,
}

impl PeekReader<'_> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], ParseError> {
        let array = self
            .bytes
            .get(self.position..)
            .and_then(|rest| rest.first_chunk())
            .ok_or(ParseError::Incomplete)?;
        self.position += N;
        Ok(*array)
    }

    fn skip(&mut self, n: usize) -> Result<(), ParseError> {
        self.position += n;
        if self.position <= self.bytes.len() { Ok(()) } else { Err(ParseError::Incomplete) }
    }

    fn i32(&mut self) -> Result<i32, ParseError> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    fn uvarint(&mut self) -> Result<u32, ParseError> {
        let mut value = 0;
        for shift in (0..35).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| ParseError::Malformed);
            }
        }
        Err(ParseError::Malformed)
    }

    /// Reads the length prefix of a string. Returns `None` for null.
    fn string_length(&mut self) -> Result<Option<usize>, ParseError> {
        match self.is_flexible {
            true => self.compact_length(),
            false => length(i64::from(i16::from_be_bytes(self.array()?))),
        }
    }

    /// Reads the length prefix of a bytes field or an array. Returns `None` for null.
    fn bytes_length(&mut self) -> Result<Option<usize>, ParseError> {
        match self.is_flexible {
            true => self.compact_length(),
            false => length(i64::from(self.i32()?)),
        }
    }

    fn compact_length(&mut self) -> Result<Option<usize>, ParseError> {
        length(i64::from(self.uvarint()?) - 1)
    }

    fn count(&mut self) -> Result<u32, ParseError> {
        let count = self.bytes_length()?.ok_or(ParseError::Malformed)?;
        u32::try_from(count).map_err(|_| ParseError::Malformed)
    }
}

fn length(value: i64) -> Result<Option<usize>, ParseError> {
    match usize::try_from(value) {
        Ok(length) => Ok(Some(length)),
        Err(_) if value == -1 => Ok(None),
        Err(_) => Err(ParseError::Malformed),
    }
}
