//! Builds the record batches that the broker writes itself: for coordinators, the metadata log, the built-in
//! client and compaction.

use super::compression::{self, Codec, Compression};
use super::header::{BatchAttributes, BatchHeader};
use super::records::{Header, Record};
use super::validate::ValidBatch;
use super::{HEADER_BYTES, LENGTH_OVERHEAD_BYTES, varint};
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use crate::time::Timestamp;

/// Collects records and encodes them as one record batch.
///
/// Create the builder with [`BatchBuilder::new`], optionally call [`BatchBuilder::idempotent`] or
/// [`BatchBuilder::control`], add records with [`BatchBuilder::push`], and finish with [`BatchBuilder::build`].
/// The log cleaner uses [`BatchBuilder::retaining`] and [`BatchBuilder::retain`] instead of `new` and `push`.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    header: BatchHeader,
    compression: Compression,
    records: Vec<u8>,
    /// The header of the batch that compaction is rewriting, whose offsets and timestamps are preserved. `None`
    /// for a new batch.
    original: Option<BatchHeader>,
}

impl BatchBuilder {
    /// Creates a builder for an empty batch without a producer id.
    pub fn new(compression: impl Into<Compression>) -> Self {
        let compression = compression.into();
        Self {
            header: BatchHeader {
                base_offset: Offset::ZERO,
                batch_length: 0,
                leader_epoch: LeaderEpoch::NONE,
                crc: 0,
                attributes: BatchAttributes::default().with_codec(compression.codec),
                last_offset_delta: -1,
                base_timestamp: Timestamp::NONE,
                max_timestamp: Timestamp::NONE,
                producer_id: ProducerId::NONE,
                producer_epoch: ProducerEpoch(-1),
                base_sequence: Sequence(-1),
                record_count: 0,
            },
            compression,
            records: Vec::new(),
            original: None,
        }
    }

    /// Creates a builder with which compaction rewrites the batch `original` with a subset of its records. The
    /// records keep their offsets. The record count, maximum timestamp, length and CRC are recomputed. If any
    /// record remains, the other header fields are preserved.
    ///
    /// The last offset delta is always preserved, so that compaction never loses the log end offset or a
    /// producer's sequence number (ST-10). A batch that retains no records exists only for its offsets and its
    /// producer's sequence numbers. Such a batch has no codec, because readers would try to decompress empty
    /// data. It also has no base timestamp or delete horizon. It keeps the original's maximum timestamp, which
    /// determines when its producer was last active.
    pub fn retaining(original: &BatchHeader) -> Self {
        let codec = original.attributes.codec().unwrap_or_default();
        let header = BatchHeader { record_count: 0, max_timestamp: Timestamp::NONE, ..*original };
        Self { header, compression: codec.into(), records: Vec::new(), original: Some(*original) }
    }

    /// Returns a batch that occupies one offset but has no records, like a single-record batch whose record
    /// compaction has removed. Appending it moves the end of a log past a gap.
    pub fn empty_batch(max_timestamp: Timestamp) -> ValidBatch {
        let original = BatchHeader { last_offset_delta: 0, max_timestamp, ..Self::new(Codec::None).header };
        Self::retaining(&original).build()
    }

    /// Sets the producer id, epoch and base sequence of an idempotent producer's batch.
    #[must_use]
    pub const fn idempotent(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: Sequence) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Marks the batch as a control batch, which consumers skip.
    #[must_use]
    pub const fn control(mut self) -> Self {
        self.header.attributes = self.header.attributes.control();
        self
    }

    /// Marks the batch as part of a transaction.
    #[must_use]
    pub const fn transactional(mut self) -> Self {
        self.header.attributes = self.header.attributes.transactional();
        self
    }

    /// Appends a record to the batch at the next offset. Panics if the builder was created by
    /// [`BatchBuilder::retaining`].
    pub fn push(
        &mut self,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header],
    ) {
        assert!(self.original.is_none(), "a retaining builder needs `retain`, not `push`");
        let index = self.header.record_count;
        if index == 0 {
            self.header.base_timestamp = timestamp;
        }
        self.header.last_offset_delta = index;
        self.encode_record(timestamp, index, key, value, headers);
    }

    /// Keeps `record` in the batch that compaction is rewriting, at the record's original offset. Records must
    /// be added in their original order. Panics if the builder was not created by [`BatchBuilder::retaining`],
    /// or if the offset is outside the original batch.
    pub fn retain(&mut self, record: &Record) {
        assert!(self.original.is_some(), "`retain` needs a retaining builder; use `push`");
        let delta = i32::try_from(record.offset.0 - self.header.base_offset.0).ok();
        let delta = delta.filter(|d| (0..=self.header.last_offset_delta).contains(d));
        let delta = delta.expect("a retained record's offset is within its original batch");
        self.encode_record(
            record.timestamp,
            delta,
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        );
    }

    /// Sets the time from which compaction may remove the batch's tombstones (KIP-534). Panics unless the
    /// builder was created by [`BatchBuilder::retaining`] and has no records yet.
    #[must_use]
    pub fn delete_horizon(mut self, horizon: Timestamp) -> Self {
        assert!(
            self.original.is_some() && self.header.record_count == 0,
            "the delete horizon must be set before the first record is retained"
        );
        self.header.attributes = self.header.attributes.with_delete_horizon();
        self.header.base_timestamp = horizon;
        self
    }

    /// Returns the number of records added so far.
    pub const fn len(&self) -> usize {
        self.header.record_count as usize
    }

    /// Returns whether no record has been added.
    pub const fn is_empty(&self) -> bool {
        self.header.record_count == 0
    }

    /// Returns the current uncompressed size of the batch, including its header.
    pub const fn size_bytes(&self) -> usize {
        HEADER_BYTES + self.records.len()
    }

    /// Compresses the records and computes the batch's length and CRC. Panics if the batch has no records,
    /// unless the builder was created by [`BatchBuilder::retaining`].
    pub fn build(mut self) -> ValidBatch {
        assert!(self.original.is_some() || !self.is_empty(), "a batch has at least one record");
        if let Some(original) = self.original.filter(|_| self.is_empty()) {
            self.compression = Codec::None.into();
            self.header.attributes = original.attributes.with_codec(Codec::None).without_delete_horizon();
            self.header.base_timestamp = Timestamp::NONE;
            self.header.max_timestamp = original.max_timestamp;
        }
        let mut bytes = if self.compression.codec == Codec::None {
            let mut bytes = vec![0; HEADER_BYTES];
            bytes.extend_from_slice(&self.records);
            bytes
        } else {
            compression::compress(
                self.compression,
                &[0; HEADER_BYTES],
                &mut &self.records[..],
                i32::MAX as usize,
            )
            .expect("compressing from memory to memory cannot fail")
        };
        self.header.batch_length = i32::try_from(bytes.len() - LENGTH_OVERHEAD_BYTES)
            .expect("a batch built by the broker is far smaller than 2 GiB");
        self.header.update_crc(&bytes[HEADER_BYTES..]);
        bytes[..HEADER_BYTES].copy_from_slice(&self.header.encode());
        ValidBatch::from_built(self.header, bytes.into())
    }

    fn encode_record(
        &mut self,
        timestamp: Timestamp,
        offset_delta: i32,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header],
    ) {
        self.header.max_timestamp = self.header.max_timestamp.max(timestamp);
        self.header.record_count += 1;
        let timestamp_delta = timestamp.0.wrapping_sub(self.header.base_timestamp.0);
        let size = 1
            + varint::size(timestamp_delta)
            + varint::size(i64::from(offset_delta))
            + nullable_size(key)
            + nullable_size(value)
            + varint::size(headers.len() as i64)
            + headers
                .iter()
                .map(|h| nullable_size(Some(&h.key)) + nullable_size(h.value.as_deref()))
                .sum::<usize>();
        let out = &mut self.records;
        out.reserve(size + varint::VARINT_BYTES_MAX);
        varint::put(out, size as i64);
        let body_start = out.len();
        out.push(0);
        varint::put(out, timestamp_delta);
        varint::put(out, i64::from(offset_delta));
        put_nullable(out, key);
        put_nullable(out, value);
        varint::put(out, headers.len() as i64);
        for header in headers {
            put_nullable(out, Some(&header.key));
            put_nullable(out, header.value.as_deref());
        }
        debug_assert_eq!(out.len() - body_start, size, "the encoded record has the computed size");
    }
}

fn nullable_size(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| varint::size(bytes.len() as i64) + bytes.len())
}

fn put_nullable(out: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        None => varint::put(out, -1),
        Some(bytes) => {
            varint::put(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
    }
}
