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
use crate::topics::{IDS_SINCE, TopicRef};

/// An incremental parser for the body of a partially received Produce request. It finds oversized records
/// fields.
#[derive(Clone, Debug)]
pub struct IncomingProduce {
    format: Format,
    /// The position in the body at which parsing resumes. It can be beyond the received bytes while records or
    /// tagged fields are skipped.
    at: usize,
    next: Next,
    topics_left: u32,
    /// The byte range of the current topic's name or id in the body.
    topic: Range<usize>,
    partitions_left: u32,
}

/// The element of a Produce request that the parser expects next.
///
/// The parser starts at `Preamble`, then reads each `Topic` followed by its `Partition`s. In flexible versions,
/// `TagCount` and a `Tag` for each tagged field follow every partition and every topic. The last topic or
/// malformed input leads to `Done`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// The fields before the first topic: the transactional id, acks, the timeout and the topic count.
    Head,
    Topic,
    Partition,
    /// The number of tagged fields at the end of a partition or, if `is_topic_level`, of a topic.
    Tags {
        of_topic: bool,
    },
    Tag {
        of_topic: bool,
        left: u32,
    },
    /// Parsing has ended, after the last topic or at malformed input.
    Rest,
}

/// A range of a Produce request's body that the receiver discards, because it belongs to an oversized records
/// field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The position at which the discarded bytes start, in the body without previously discarded ranges. Never
    /// beyond the bytes received so far.
    pub at: usize,
    /// The number of bytes to discard, including bytes that have not arrived yet.
    pub bytes: usize,
}

/// The reason why a parsing step failed: more bytes must arrive, or the bytes are not a valid Produce request.
enum Stop {
    Short,
    Malformed,
}

impl IncomingProduce {
    /// Creates a parser at the start of the body of a Produce request of `version`.
    pub fn new(version: i16) -> Self {
        let format = ProduceRequest::format(version);
        Self { format, at: 0, next: Next::Head, topics_left: 0, topic: 0..0, partitions_left: 0 }
    }

    /// Continues parsing up to the next records field that exceeds `records_bytes_max` for its partition, and
    /// returns the range to discard. The field's first `retained_bytes` bytes stay, and its length prefix in
    /// `body` is rewritten to match. Returns `None` if the received bytes contain no further such field.
    ///
    /// `body` holds the bytes received so far, without the ranges discarded earlier.
    pub fn next_cut(
        &mut self,
        body: &mut [u8],
        kept: usize,
        records_bytes_max: impl Fn(TopicRef<'_>, i32) -> usize,
    ) -> Option<Cut> {
        while self.next != Next::Rest && self.at <= body.len() {
            match self.step(body, kept, &records_bytes_max) {
                Ok(None) => {}
                Ok(cut) => return cut,
                Err(Stop::Short) => return None,
                Err(Stop::Malformed) => self.next = Next::Rest,
            }
        }
        None
    }

    fn step(
        &mut self,
        body: &mut [u8],
        kept: usize,
        records_bytes_max: &impl Fn(TopicRef<'_>, i32) -> usize,
    ) -> Result<Option<Cut>, Stop> {
        let mut r = Peek { bytes: body, at: self.at, is_flexible: self.format.flexible };
        match self.next {
            Next::Head => {
                let id = r.string_length()?.unwrap_or(0);
                r.pass(id + 2 + 4)?;
                self.topics_left = r.count()?;
                self.next = self.after_topic();
            }
            Next::Topic => {
                let length = if self.format.version >= IDS_SINCE {
                    size_of::<Uuid>()
                } else {
                    r.string_length()?.ok_or(Stop::Malformed)?
                };
                let topic = r.at..r.at + length;
                r.pass(length)?;
                self.partitions_left = r.count()?;
                self.topic = topic;
                self.topics_left -= 1;
                self.next = self.after_partition();
            }
            Next::Partition => {
                let partition = r.i32()?;
                let length_at = r.at;
                let length = r.bytes_length()?.unwrap_or(0);
                let records_at = r.at;
                let topic = topic_ref(&body[self.topic.clone()], self.format).ok_or(Stop::Malformed)?;
                let is_too_long = length > kept && length > records_bytes_max(topic, partition);
                if is_too_long && body.len() < records_at + kept {
                    return Err(Stop::Short);
                }
                self.partitions_left -= 1;
                self.next = if self.format.flexible {
                    Next::Tags { of_topic: false }
                } else {
                    self.after_partition()
                };
                if is_too_long {
                    write_length(&mut body[length_at..records_at], self.format, kept);
                    self.at = records_at + kept;
                    return Ok(Some(Cut { at: self.at, bytes: length - kept }));
                }
                self.at = records_at + length;
                return Ok(None);
            }
            Next::Tags { of_topic } => {
                let left = r.uvarint()?;
                self.next = self.after_tag(of_topic, left);
            }
            Next::Tag { of_topic, left } => {
                r.uvarint()?;
                let size = r.uvarint()? as usize;
                r.at += size;
                self.next = self.after_tag(of_topic, left - 1);
            }
            Next::Rest => {}
        }
        self.at = r.at;
        Ok(None)
    }

    fn after_tag(&self, of_topic: bool, left: u32) -> Next {
        match (left, of_topic) {
            (0, true) => self.after_topic(),
            (0, false) => self.after_partition(),
            _ => Next::Tag { of_topic, left },
        }
    }

    fn after_partition(&self) -> Next {
        match self.partitions_left {
            0 if self.format.flexible => Next::Tags { of_topic: true },
            0 => self.after_topic(),
            _ => Next::Partition,
        }
    }

    fn after_topic(&self) -> Next {
        if self.topics_left == 0 { Next::Rest } else { Next::Topic }
    }
}

fn topic_ref(bytes: &[u8], format: Format) -> Option<TopicRef<'_>> {
    if format.version >= IDS_SINCE {
        return Some(TopicRef::Id(Uuid(bytes.try_into().ok()?)));
    }
    std::str::from_utf8(bytes).ok().map(TopicRef::Name)
}

/// Overwrites the length prefix `field` with the smaller `length`, without changing the prefix's size. A
/// compact length is padded with varint bytes of value zero.
fn write_length(place: &mut [u8], format: Format, length: usize) {
    if !format.flexible {
        let length = u32::try_from(length).expect("the new length is smaller than the original");
        return place.copy_from_slice(&length.to_be_bytes());
    }
    let mut value = length + 1;
    let last = place.len() - 1;
    for (i, byte) in place.iter_mut().enumerate() {
        *byte = (value & 0x7f) as u8 | if i < last { 0x80 } else { 0 };
        value >>= 7;
    }
    assert_eq!(value, 0, "the new length is smaller than the original");
}

/// A temporary cursor over the received bytes. The parser adopts the cursor's position only after a step has
/// completed, so that it can retry an incomplete step.
struct Peek<'a> {
    bytes: &'a [u8],
    at: usize,
    is_flexible: bool,
}

impl Peek<'_> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Stop> {
        let array = self.bytes.get(self.at..).and_then(|rest| rest.first_chunk()).ok_or(Stop::Short)?;
        self.at += N;
        Ok(*array)
    }

    fn pass(&mut self, n: usize) -> Result<(), Stop> {
        self.at += n;
        if self.at <= self.bytes.len() { Ok(()) } else { Err(Stop::Short) }
    }

    fn i32(&mut self) -> Result<i32, Stop> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    fn uvarint(&mut self) -> Result<u32, Stop> {
        let mut value = 0;
        for shift in (0..35).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| Stop::Malformed);
            }
        }
        Err(Stop::Malformed)
    }

    /// Reads the length prefix of a string. Returns `None` for null.
    fn string_length(&mut self) -> Result<Option<usize>, Stop> {
        match self.is_flexible {
            true => self.compact_length(),
            false => length(i64::from(i16::from_be_bytes(self.array()?))),
        }
    }

    /// Reads the length prefix of a bytes field or an array. Returns `None` for null.
    fn bytes_length(&mut self) -> Result<Option<usize>, Stop> {
        match self.is_flexible {
            true => self.compact_length(),
            false => length(i64::from(self.i32()?)),
        }
    }

    fn compact_length(&mut self) -> Result<Option<usize>, Stop> {
        length(i64::from(self.uvarint()?) - 1)
    }

    fn count(&mut self) -> Result<u32, Stop> {
        let count = self.bytes_length()?.ok_or(Stop::Malformed)?;
        u32::try_from(count).map_err(|_| Stop::Malformed)
    }
}

fn length(value: i64) -> Result<Option<usize>, Stop> {
    match usize::try_from(value) {
        Ok(length) => Ok(Some(length)),
        Err(_) if value == -1 => Ok(None),
        Err(_) => Err(Stop::Malformed),
    }
}
