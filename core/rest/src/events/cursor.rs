//! A stream's position in each partition, and the encoding of these positions as an event id. The id holds all
//! the state needed to resume a stream.
//!
//! An id is the URL-safe Base64 encoding of a version, a checksum of the topic id, two varints for each
//! partition, optionally a [`RecordFingerprint`] for each partition, and a checksum over all of these and the
//! [`IdScope`]. An id grants no access, so it needs no signature. Clients store ids, so later releases must be able
//! to decode them. Earlier releases ignore the fingerprints.

use super::{PartitionSelection, PrecedingRecord, RecordFingerprint};
use crate::{RestApiError, RestErrorCode};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use highwater_core::batch::crc32c;
use highwater_core::guard;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use highwater_core::time::Timestamp;
use std::num::NonZeroU16;

const VERSION: u8 = 1;

/// An id omits the fingerprints that would take it beyond this size. As Base64, it then fits into the 8 KiB that
/// proxies allow for a header.
const ID_BYTES_MAX: usize = 5990;

/// The special ListOffsets timestamp that requests the earliest offset.
const LOG_START: Timestamp = Timestamp(-2);

/// Marks a partition's entry in an encoded event id as a timestamp to look up, instead of an offset. The marker
/// takes the place of the entry's leader epoch. `LOOKUP - n` means `n` offsets before the offset of that
/// timestamp.
const LOOKUP: i32 = -2;

/// The contents of an event id: the format version, the checksum of the topic id, and a pair for each
/// partition. A pair's first number is the offset or timestamp, as a delta from the previous partition's. Its
/// second is the leader epoch for an offset, or a marker of at most `LOOKUP` for a timestamp.
type EncodedCursor = (u8, [u8; 4], Vec<(i64, i32)>);

/// An event stream's read position in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamPosition {
    /// The next offset to read, and the epoch of the leader that served the preceding records, or
    /// `LeaderEpoch::NONE`. After a leader change, the stream uses the epoch to check whether the new leader's
    /// log contains those records (KIP-320).
    ///
    /// The preceding record reveals a log that has changed although its epochs are the same.
    At(Offset, LeaderEpoch, PrecedingRecord),
    /// An unresolved position: the stream starts at the offset that ListOffsets will return for this timestamp.
    Lookup(Timestamp),
    /// An unresolved position: the stream starts the given number of offsets before the offset that ListOffsets
    /// will return for the timestamp, but not before the log start offset.
    Before(Timestamp, i32),
}

impl StreamPosition {
    /// The position of the oldest retained record.
    pub const EARLIEST: Self = Self::Lookup(LOG_START);

    /// Offset 0, where a stream starts in a new partition. Unlike with [`Self::EARLIEST`], deleted records are
    /// reported as a gap.
    pub const ZERO: Self = Self::at(Offset::ZERO, LeaderEpoch::NONE);

    /// Returns a position whose preceding record is not known yet.
    pub const fn at(offset: Offset, epoch: LeaderEpoch) -> Self {
        Self::At(offset, epoch, PrecedingRecord::Unknown)
    }

    const fn fingerprint(self) -> Option<RecordFingerprint> {
        match self {
            Self::At(.., preceding) => preceding.fingerprint(),
            Self::Lookup(_) | Self::Before(..) => None,
        }
    }
}

/// An event stream's positions in all its partitions, ordered by partition index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamCursor(pub Vec<(PartitionIndex, StreamPosition)>);

impl StreamCursor {
    /// Returns the position in `partition`, or `None` if the cursor does not contain the partition.
    pub fn position(&self, partition: PartitionIndex) -> Option<StreamPosition> {
        self.0.iter().find(|(index, _)| *index == partition).map(|(_, position)| *position)
    }

    /// Moves the position in `partition` past the record that has this offset and fingerprint. A position that
    /// still needs an offset lookup is left unchanged.
    pub fn advance(&mut self, partition: PartitionIndex, offset: Offset, fingerprint: RecordFingerprint) {
        let entry = self.0.iter_mut().find(|(index, _)| *index == partition);
        if let Some((_, StreamPosition::At(next, _, preceding))) = entry {
            *next = offset.plus(1);
            *preceding = PrecedingRecord::Verified(fingerprint);
        }
    }
}

/// The scope in which an event id is valid: one cluster, one topic and one selection of partitions.
#[derive(Clone, Copy, Debug)]
pub struct IdScope {
    checksum: u32,
    incarnation: [u8; 4],
}

impl IdScope {
    pub fn new(cluster_id: &str, topic: &str, topic_id: TopicId, selection: &PartitionSelection) -> Self {
        let mut scope = format!("{cluster_id}/{topic}/").into_bytes();
        scope.extend(selection.explicit.iter().flat_map(|partition| partition.0.to_be_bytes()));
        Self { checksum: crc32c(&scope), incarnation: crc32c(&topic_id.0).to_be_bytes() }
    }

    /// Encodes `cursor` as an event id from which a client can resume the stream.
    pub fn encode_id(self, cursor: &StreamCursor) -> String {
        let mut previous = 0_i64;
        let positions = cursor.0.iter().map(|(_, position)| {
            let (number, epoch) = match position {
                StreamPosition::At(offset, epoch, _) => (offset.0, epoch.0),
                StreamPosition::Lookup(time) => (time.0, LOOKUP),
                StreamPosition::Before(time, count) => (time.0, LOOKUP.saturating_sub(*count)),
            };
            (number.wrapping_sub(std::mem::replace(&mut previous, number)), epoch)
        });
        let encoded: EncodedCursor = (VERSION, self.incarnation, positions.collect());
        let buffer = Vec::with_capacity(16 + 8 * cursor.0.len());
        let mut bytes = postcard::serialize_with_flavor(&encoded, buffer)
            .expect("serializing numbers to memory cannot fail");
        append_fingerprints(cursor, &mut bytes);
        bytes.extend(self.checksum_of(&bytes));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Decodes an event id into a position for each of `partitions`, the stream's selected partitions in
    /// ascending order. The result omits partitions that were added after the id was issued. Returns `None` if
    /// the id belongs to an earlier topic with the same name.
    ///
    /// Fails with 400 if the id is corrupt or belongs to another cluster, topic or partition selection, and
    /// with 503 if it has more partitions than this node knows.
    pub fn decode_id(
        self,
        id: &str,
        partitions: &[PartitionIndex],
    ) -> Result<Option<StreamCursor>, RestApiError> {
        let bytes = URL_SAFE_NO_PAD.decode(id).map_err(|_| invalid_id_error())?;
        let Some(((VERSION, incarnation, numbers), trailer)) = self.verify_and_decode(&bytes) else {
            return Err(invalid_id_error());
        };
        if !guard!(HttpOffsetTopicId, incarnation == self.incarnation) {
            return Ok(None);
        }
        if numbers.len() > partitions.len() {
            let message = "The event id has partitions that this node does not know yet. Try again.";
            return Err(RestApiError::new(RestErrorCode::Unavailable, message));
        }
        let mut cursor = StreamCursor::default();
        let mut number = 0_i64;
        let mut fingerprints = decode_fingerprints(trailer);
        for (partition, (difference, epoch)) in partitions.iter().zip(numbers) {
            number = number.wrapping_add(difference);
            let preceding = fingerprints.next().unwrap_or(PrecedingRecord::Unknown);
            let position = match epoch {
                LOOKUP => StreamPosition::Lookup(Timestamp(number)),
                ..LOOKUP => StreamPosition::Before(Timestamp(number), LOOKUP - epoch),
                _ => StreamPosition::At(Offset(number), LeaderEpoch(epoch), preceding),
            };
            let is_valid = position == StreamPosition::EARLIEST || number >= 0;
            if !is_valid {
                return Err(invalid_id_error());
            }
            cursor.0.push((*partition, position));
        }
        Ok(Some(cursor))
    }

    fn checksum_of(self, bytes: &[u8]) -> [u8; 4] {
        (crc32c(bytes) ^ self.checksum).to_be_bytes()
    }

    fn verify_and_decode(self, bytes: &[u8]) -> Option<(EncodedCursor, &[u8])> {
        let (body, checksum) = bytes.split_last_chunk::<4>()?;
        if *checksum == self.checksum_of(body) { postcard::take_from_bytes(body).ok() } else { None }
    }
}

/// Appends two bytes for each partition up to the last one that has a fingerprint. Zero means no fingerprint.
fn append_fingerprints(cursor: &StreamCursor, bytes: &mut Vec<u8>) {
    let fingerprints = cursor.0.iter().map(|(_, position)| position.fingerprint());
    let count = fingerprints.clone().rposition(|it| it.is_some()).map_or(0, |last| last + 1);
    let count_max = ID_BYTES_MAX.saturating_sub(bytes.len()) / size_of::<RecordFingerprint>();
    for fingerprint in fingerprints.take(count.min(count_max)) {
        bytes.extend(fingerprint.map_or(0, |it| it.0.get()).to_be_bytes());
    }
}

fn decode_fingerprints(trailer: &[u8]) -> impl Iterator<Item = PrecedingRecord> {
    trailer.as_chunks().0.iter().map(|bytes| match NonZeroU16::new(u16::from_be_bytes(*bytes)) {
        Some(hash) => PrecedingRecord::Expected(RecordFingerprint(hash)),
        None => PrecedingRecord::Unknown,
    })
}

fn invalid_id_error() -> RestApiError {
    RestApiError::new(
        RestErrorCode::BadRequest,
        "The last event id is damaged, or belongs to another cluster, topic or list of partitions. Leave it out, and \
         choose the start with the parameter from.",
    )
}
