//! Parses and encodes the 61-byte header that precedes a batch's records, and computes the batch's CRC.

use super::compression::Codec;
use super::{CRC_COVERAGE_START, HEADER_BYTES, LENGTH_OVERHEAD_BYTES, MAGIC};
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;

/// The source of a record's timestamp (KIP-32).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer sets the timestamp.
    #[default]
    CreateTime,
    /// The broker sets the timestamp when it appends the batch.
    LogAppendTime,
}

/// The attribute bits of a batch header: the codec, the timestamp type and the flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchAttributes(pub i16);

impl BatchAttributes {
    const CODEC: i16 = 0x07;
    const LOG_APPEND_TIME: i16 = 0x08;
    const TRANSACTIONAL: i16 = 0x10;
    const CONTROL: i16 = 0x20;
    const DELETE_HORIZON: i16 = 0x40;
    // Release 0.2.0 set the bit 0x4000 in stored batches, so it must not get another meaning.

    /// Returns the compression codec of the records, or `Err` with the codec id if the id is unknown.
    pub const fn codec(self) -> Result<Codec, i16> {
        Codec::from_id(self.0 & Self::CODEC)
    }

    /// Returns the batch's timestamp type: `CreateTime` if the producer set the timestamps, or `LogAppendTime`
    /// if the broker did.
    pub const fn timestamp_type(self) -> TimestampType {
        if self.0 & Self::LOG_APPEND_TIME == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        }
    }

    /// Whether the batch belongs to a transaction (KIP-98).
    pub const fn is_transactional(self) -> bool {
        self.0 & Self::TRANSACTIONAL != 0
    }

    /// Whether the batch is a control batch, such as a transaction marker. Consumers skip control batches.
    pub const fn is_control(self) -> bool {
        self.0 & Self::CONTROL != 0
    }

    /// Whether the batch's base timestamp is the time from which compaction may remove its tombstones
    /// (KIP-534).
    pub const fn has_delete_horizon(self) -> bool {
        self.0 & Self::DELETE_HORIZON != 0
    }

    /// Returns these attributes with the codec replaced.
    #[must_use]
    pub(crate) const fn with_codec(self, codec: Codec) -> Self {
        Self((self.0 & !Self::CODEC) | codec.id())
    }

    /// Returns these attributes with the timestamp type replaced.
    #[must_use]
    pub(crate) const fn with_timestamp_type(self, timestamp_type: TimestampType) -> Self {
        match timestamp_type {
            TimestampType::CreateTime => Self(self.0 & !Self::LOG_APPEND_TIME),
            TimestampType::LogAppendTime => Self(self.0 | Self::LOG_APPEND_TIME),
        }
    }

    /// Returns these attributes with the transactional bit set.
    #[must_use]
    pub const fn transactional(self) -> Self {
        Self(self.0 | Self::TRANSACTIONAL)
    }

    /// Returns these attributes with the control bit set.
    #[must_use]
    pub const fn control(self) -> Self {
        Self(self.0 | Self::CONTROL)
    }

    /// Returns these attributes with the delete-horizon bit set.
    #[must_use]
    pub(crate) const fn with_delete_horizon(self) -> Self {
        Self(self.0 | Self::DELETE_HORIZON)
    }

    /// Returns these attributes with the delete-horizon bit cleared.
    #[must_use]
    pub(crate) const fn without_delete_horizon(self) -> Self {
        Self(self.0 & !Self::DELETE_HORIZON)
    }
}

/// The reason why bytes cannot be parsed as a v2 batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The input is shorter than a header. It may still be the start of a valid header.
    #[error("fewer than {HEADER_BYTES} bytes")]
    Short,
    /// The length field has this value, which is too small to cover the header.
    #[error("batch length {0} is less than a batch header's")]
    Length(i32),
    /// The magic byte has this value, which is not the supported format 2.
    #[error("magic {0} where only {MAGIC} is known")]
    Magic(i8),
}

/// A v2 batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the first record (before compaction).
    pub base_offset: Offset,
    /// The number of bytes in the batch after this field, as on the wire. [`BatchHeader::size_bytes`] returns
    /// the total size.
    pub batch_length: i32,
    /// The epoch of the leader that appended the batch.
    pub leader_epoch: LeaderEpoch,
    /// The CRC-32C of the batch from the attributes to the end.
    pub crc: u32,
    /// The compression codec, the timestamp type and the flags.
    pub attributes: BatchAttributes,
    /// The last offset minus the base offset. Compaction preserves this value when it removes records.
    pub last_offset_delta: i32,
    /// The timestamp to which the records' timestamp deltas are added. If the attributes have the
    /// delete-horizon bit, it is also the time from which compaction may remove tombstones (KIP-534).
    pub base_timestamp: Timestamp,
    /// The largest record timestamp in the batch. With `LogAppendTime`, it is the append time, which applies to
    /// all records.
    pub max_timestamp: Timestamp,
    /// The id of the idempotent producer that wrote the batch, or [`ProducerId::NONE`].
    pub producer_id: ProducerId,
    /// The epoch of the producer that wrote the batch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the first record, normally −1 if the batch has no producer id. A commit or abort
    /// marker that Highwater builds stores the transaction's serial number here instead; see
    /// `TransactionNumber`.
    pub base_sequence: Sequence,
    /// The number of records in the batch.
    pub record_count: i32,
}

impl BatchHeader {
    /// Parses a header from the first 61 bytes. Checks only the length and the magic byte; see [`is_crc_valid`]
    /// and [`super::validate`] for the other checks.
    pub fn parse(bytes: &[u8]) -> Result<Self, HeaderError> {
        let Some(bytes) = bytes.first_chunk::<HEADER_BYTES>() else {
            return Err(HeaderError::Short);
        };
        let batch_length = i32::from_be_bytes(read_array(bytes, 8));
        let magic = i8::from_be_bytes(read_array(bytes, 16));
        if magic != MAGIC {
            return Err(HeaderError::Magic(magic));
        }
        if batch_length < (HEADER_BYTES - LENGTH_OVERHEAD_BYTES) as i32 {
            return Err(HeaderError::Length(batch_length));
        }
        Ok(Self {
            base_offset: Offset(i64::from_be_bytes(read_array(bytes, 0))),
            batch_length,
            leader_epoch: LeaderEpoch(i32::from_be_bytes(read_array(bytes, 12))),
            crc: u32::from_be_bytes(read_array(bytes, 17)),
            attributes: BatchAttributes(i16::from_be_bytes(read_array(bytes, 21))),
            last_offset_delta: i32::from_be_bytes(read_array(bytes, 23)),
            base_timestamp: Timestamp(i64::from_be_bytes(read_array(bytes, 27))),
            max_timestamp: Timestamp(i64::from_be_bytes(read_array(bytes, 35))),
            producer_id: ProducerId(i64::from_be_bytes(read_array(bytes, 43))),
            producer_epoch: ProducerEpoch(i16::from_be_bytes(read_array(bytes, 51))),
            base_sequence: Sequence(i32::from_be_bytes(read_array(bytes, 53))),
            record_count: i32::from_be_bytes(read_array(bytes, 57)),
        })
    }

    /// Encodes the header. Writes [`BatchHeader::crc`] as it is, without recomputing it.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut out = [0; HEADER_BYTES];
        out[0..8].copy_from_slice(&self.base_offset.0.to_be_bytes());
        out[8..12].copy_from_slice(&self.batch_length.to_be_bytes());
        out[12..16].copy_from_slice(&self.leader_epoch.0.to_be_bytes());
        out[16] = MAGIC as u8;
        out[17..21].copy_from_slice(&self.crc.to_be_bytes());
        out[21..23].copy_from_slice(&self.attributes.0.to_be_bytes());
        out[23..27].copy_from_slice(&self.last_offset_delta.to_be_bytes());
        out[27..35].copy_from_slice(&self.base_timestamp.0.to_be_bytes());
        out[35..43].copy_from_slice(&self.max_timestamp.0.to_be_bytes());
        out[43..51].copy_from_slice(&self.producer_id.0.to_be_bytes());
        out[51..53].copy_from_slice(&self.producer_epoch.0.to_be_bytes());
        out[53..57].copy_from_slice(&self.base_sequence.0.to_be_bytes());
        out[57..61].copy_from_slice(&self.record_count.to_be_bytes());
        out
    }

    /// Recomputes the CRC for this header followed by `records`, which are the record bytes as stored
    /// (compressed, if the batch has a codec).
    pub fn update_crc(&mut self, records: &[u8]) {
        let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        digest.update(&self.encode()[CRC_COVERAGE_START..]);
        digest.update(records);
        self.crc = digest.finalize() as u32;
    }

    /// Returns the size of the batch, including the header.
    pub const fn size_bytes(&self) -> usize {
        LENGTH_OVERHEAD_BYTES + self.batch_length as usize
    }

    /// Returns the offset of the last record (before compaction).
    pub const fn last_offset(&self) -> Offset {
        Offset(self.base_offset.0.saturating_add(self.last_offset_delta as i64))
    }

    /// Returns the first offset after the batch.
    pub const fn next_offset(&self) -> Offset {
        Offset(self.base_offset.0.saturating_add(self.last_offset_delta as i64 + 1))
    }

    /// Returns the sequence number of the batch's last record (before compaction). If the batch has no sequence
    /// numbers, returns the base sequence unchanged, which is then negative.
    pub const fn last_sequence(&self) -> Sequence {
        if self.base_sequence.0 < 0 {
            self.base_sequence
        } else {
            self.base_sequence.plus(self.last_offset_delta)
        }
    }

    /// Whether an idempotent producer wrote the batch (KIP-98).
    pub const fn has_producer_id(&self) -> bool {
        self.producer_id.0 >= 0
    }
}

/// Computes CRC-32C (Castagnoli), the checksum of record batches.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// Returns whether the CRC in the header of the complete batch `batch` matches its bytes. Returns false if
/// `batch` is shorter than a header.
pub fn is_crc_valid(batch: &[u8]) -> bool {
    batch.len() >= HEADER_BYTES
        && u32::from_be_bytes(read_array(batch, 17)) == crc32c(&batch[CRC_COVERAGE_START..])
}

/// Returns the `N` bytes at `position`. Panics if they extend beyond `bytes`.
fn read_array<const N: usize>(bytes: &[u8], position: usize) -> [u8; N] {
    bytes[position..position + N].try_into().expect("the slice has N bytes by construction")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> BatchHeader {
        BatchHeader {
            base_offset: Offset(0x0102_0304_0506),
            batch_length: 49,
            leader_epoch: LeaderEpoch(7),
            crc: 0xdead_beef,
            attributes: BatchAttributes(0).with_codec(Codec::Lz4).transactional(),
            last_offset_delta: 4,
            base_timestamp: Timestamp(1000),
            max_timestamp: Timestamp(1004),
            producer_id: ProducerId(9),
            producer_epoch: ProducerEpoch(3),
            base_sequence: Sequence(i32::MAX - 1),
            record_count: 5,
        }
    }

    #[test]
    fn header_round_trips() {
        assert_eq!(BatchHeader::parse(&header().encode()), Ok(header()));
    }

    #[test]
    fn offsets_and_sequences_follow_from_the_last_delta() {
        let h = header();
        assert_eq!(h.last_offset(), Offset(0x0102_0304_050a));
        assert_eq!(h.next_offset(), Offset(0x0102_0304_050b));
        assert_eq!(h.last_sequence(), Sequence(2), "the sequence wraps past i32::MAX to 0");
        assert_eq!(h.size_bytes(), 61);
    }

    #[test]
    fn invalid_headers_are_rejected() {
        let good = header().encode();
        assert_eq!(BatchHeader::parse(&good[..60]), Err(HeaderError::Short));
        let mut old = good;
        old[16] = 1;
        assert_eq!(BatchHeader::parse(&old), Err(HeaderError::Magic(1)));
        let mut short = good;
        short[8..12].copy_from_slice(&48i32.to_be_bytes());
        assert_eq!(BatchHeader::parse(&short), Err(HeaderError::Length(48)));
    }

    #[test]
    fn crc_uses_the_castagnoli_polynomial() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let mut h = header();
        h.update_crc(b"");
        assert!(is_crc_valid(&h.encode()));
        h.max_timestamp = Timestamp(0);
        assert!(!is_crc_valid(&h.encode()));
    }
}
