//! Validates a produced batch. All checks run before any lock is taken.
//!
//! The order and results of the checks match Kafka's `ProduceRequest.validateRecords`, `UnifiedLog` and
//! `LogValidator`. This module also checks data that Kafka trusts, such as record lengths and the output of a
//! codec.

use super::compression::{
    self, Codec, CodecDecoder, Compression, DECOMPRESSED_BYTES_MAX, DecompressionScratch,
};
use super::error::{BatchError, RECORD_ERRORS_MAX, RecordError};
use super::header::{BatchHeader, TimestampType, is_crc_valid};
use super::scan::{
    ByteSource, DecompressingSource, RecordScanError, RecordSummary, SliceSource, scan_record,
};
use super::{HEADER_BYTES, LENGTH_OVERHEAD_BYTES, lz4_frame};
use crate::ids::{Offset, ProducerId, Sequence};
use crate::time::Timestamp;
use bytes::Bytes;
use std::io::{ErrorKind, Read};

/// A topic's policy for the codec of produced batches: keep the producer's codec, or recompress
/// (`compression.type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Recompression {
    /// Stores batches with the producer's codec (`compression.type=producer`).
    #[default]
    Keep,
    /// Recompresses every produced batch whose codec differs from the given codec, using the given codec and
    /// level.
    To(Compression),
}

/// The limits and settings against which a produced batch is validated. They derive from the topic's
/// configuration and the request.
#[derive(Clone, Copy, Debug)]
pub struct ValidationRules {
    /// The current wall-clock time, against which record timestamps are checked.
    pub now: Timestamp,
    /// The maximum size of a batch (`max.message.bytes`).
    pub batch_bytes_max: usize,
    /// The segment size (`segment.bytes`). It limits the batch size, because a batch never spans segments.
    pub segment_bytes_max: usize,
    /// The maximum decompressed size of a batch's records. Values above 512 MiB count as 512 MiB.
    pub decompressed_bytes_max: u64,
    /// The maximum decompressed size of one record in a compressed batch (`max.decompressed.message.bytes`).
    pub decompressed_record_bytes_max: u64,
    /// Whether `cleanup.policy` includes `compact`, in which case every record needs a key.
    pub is_compacted: bool,
    /// The topic's timestamp type (`message.timestamp.type`).
    pub timestamp_type: TimestampType,
    /// The maximum time by which a record's timestamp may precede `now` (`message.timestamp.before.max.ms`,
    /// KIP-937). Applies only to topics that use `CreateTime`.
    pub timestamp_before_ms_max: i64,
    /// The maximum time by which a record's timestamp may exceed `now` (`message.timestamp.after.max.ms`,
    /// KIP-937). Applies only to topics that use `CreateTime`.
    pub timestamp_after_ms_max: i64,
    /// The topic's policy for the codec of produced batches: keep the producer's codec, or recompress with a
    /// given codec and level (`compression.type`).
    pub recompression: Recompression,
    /// Whether the request's version supports zstd: Produce version 7 and later (KIP-110).
    pub allow_zstd: bool,
    /// Whether transactional batches are accepted. If false, they fail with [`BatchError::Transactional`].
    pub allow_transactional: bool,
}

impl Default for ValidationRules {
    /// Returns the rules for a topic with Kafka's default settings. They reject transactional batches, and
    /// `now` is 0, so callers must set the current time.
    fn default() -> Self {
        Self {
            now: Timestamp(0),
            batch_bytes_max: 1_048_588,
            segment_bytes_max: 1 << 30,
            decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
            decompressed_record_bytes_max: u64::MAX,
            is_compacted: false,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_ms_max: i64::MAX,
            timestamp_after_ms_max: 3_600_000,
            recompression: Recompression::Keep,
            allow_zstd: true,
            allow_transactional: false,
        }
    }
}

/// A batch that may be appended to a log: its counts, lengths and CRC have been validated, or the broker built
/// it.
#[derive(Clone, Debug)]
pub struct ValidBatch {
    header: BatchHeader,
    bytes: Bytes,
    is_header_unchanged: bool,
}

impl ValidBatch {
    /// Wraps a batch that the broker built or recompressed itself, without validating it.
    pub(super) fn from_built(header: BatchHeader, bytes: Bytes) -> Self {
        debug_assert_eq!(header.size_bytes(), bytes.len());
        Self { header, bytes, is_header_unchanged: true }
    }

    /// Returns the header as the log will store it, except for the fields that [`super::stamp`] sets, such as
    /// the base offset and leader epoch.
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the bytes of the entire batch. A produced batch shares them with its request, unless it was
    /// recompressed. They lack any corrections that validation made to the timestamp fields;
    /// [`ValidBatch::header`] has those.
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the size that the batch will have in the log.
    pub const fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the CRC-covered header fields in [`ValidBatch::bytes`] can be stored as they are. False if
    /// validation corrected the timestamp type or the maximum timestamp only in [`ValidBatch::header`].
    pub(super) const fn is_header_unchanged(&self) -> bool {
        self.is_header_unchanged
    }
}

/// Validates the records that a Produce request contains for one partition, which must be exactly one batch
/// that satisfies `rules`. Has no side effects, and copies the bytes only to recompress them.
pub fn validate(bytes: Bytes, rules: &ValidationRules) -> Result<ValidBatch, BatchError> {
    validate_with(&mut DecompressionScratch::new(), bytes, rules)
}

/// Like [`validate`], but reuses the decompression buffers in `scratch`. For callers that validate many
/// compressed batches.
pub fn validate_with(
    scratch: &mut DecompressionScratch,
    bytes: Bytes,
    rules: &ValidationRules,
) -> Result<ValidBatch, BatchError> {
    validate_borrowing(move || scratch, bytes, rules)
}

/// Like [`validate_with`], but calls `borrow` for the decompression buffers only if the batch is compressed.
/// For callers that share these buffers.
pub fn validate_borrowing<'a>(
    borrow: impl FnOnce() -> &'a mut DecompressionScratch,
    bytes: Bytes,
    rules: &ValidationRules,
) -> Result<ValidBatch, BatchError> {
    let header = check_header(&bytes, rules)?;
    let codec = header.attributes.codec().map_err(BatchError::UnknownCodec)?;
    let records = bytes.slice(HEADER_BYTES..);
    let mut scratch = (codec != Codec::None).then(borrow);
    let result = check_records(scratch.as_deref_mut(), codec, &records, &header, rules);
    if let Some(scratch) = scratch {
        scratch.trim();
    }
    let max_timestamp = result?;
    let batch = match rules.recompression {
        Recompression::To(target) if target.codec != codec => {
            recompress(header, codec, records, target, max_timestamp, rules)?
        }
        _ => normalize_header(header, bytes, max_timestamp),
    };
    if batch.size_bytes() > rules.segment_bytes_max {
        return Err(BatchError::LargerThanSegment {
            size_bytes: batch.size_bytes(),
            size_bytes_max: rules.segment_bytes_max,
        });
    }
    Ok(batch)
}

/// Parses the batch header, and runs all checks that need only the header and the CRC.
fn check_header(bytes: &Bytes, rules: &ValidationRules) -> Result<BatchHeader, BatchError> {
    let header = BatchHeader::parse(bytes)?;
    match header.size_bytes() {
        // The connection may have discarded everything after the header of an oversized batch while receiving
        // it.
        size if size > rules.batch_bytes_max && bytes.len() == HEADER_BYTES => {
            return Err(too_large(size, rules));
        }
        size if size > bytes.len() => return Err(BatchError::Missing),
        size if size < bytes.len() => return Err(BatchError::Several),
        _ => {}
    }
    if header.attributes.codec() == Ok(Codec::Zstd) && !rules.allow_zstd {
        return Err(BatchError::ZstdTooOld);
    }
    if header.base_offset != Offset::ZERO {
        return Err(BatchError::BaseOffset(header.base_offset.0));
    }
    if header.size_bytes() > rules.batch_bytes_max {
        return Err(too_large(header.size_bytes(), rules));
    }
    if !is_crc_valid(bytes) {
        return Err(BatchError::Crc { stated: header.crc });
    }
    let (count, last_offset_delta) = (header.record_count, header.last_offset_delta);
    if count <= 0 || last_offset_delta != count - 1 {
        return Err(BatchError::Count { count, last_offset_delta });
    }
    check_flags(&header, rules)?;
    Ok(header)
}

/// Checks that the batch's attributes and producer fields have values that a client may set.
fn check_flags(header: &BatchHeader, rules: &ValidationRules) -> Result<(), BatchError> {
    let attributes = header.attributes;
    if attributes.is_control() {
        return Err(BatchError::Control);
    }
    if attributes.has_delete_horizon() {
        return Err(BatchError::DeleteHorizon);
    }
    // On a `CreateTime` topic, a batch's `LogAppendTime` flag is cleared instead of rejected, as in Kafka.
    let uses_log_append_time = rules.timestamp_type == TimestampType::LogAppendTime;
    if uses_log_append_time && attributes.timestamp_type() == TimestampType::LogAppendTime {
        return Err(BatchError::TimestampType);
    }
    if attributes.is_transactional() && !rules.allow_transactional {
        return Err(BatchError::Transactional);
    }
    let has_producer_id = header.has_producer_id();
    let is_consistent = if has_producer_id {
        header.base_sequence >= Sequence(0) && header.producer_epoch.0 >= 0
    } else {
        header.producer_id == ProducerId::NONE && !attributes.is_transactional()
    };
    if !is_consistent {
        return Err(BatchError::Sequence {
            producer_id: header.producer_id.0,
            producer_epoch: header.producer_epoch.0,
            base_sequence: header.base_sequence.0,
        });
    }
    Ok(())
}

/// Validates every record and returns the largest timestamp. `scratch` is `Some` exactly if the records are
/// compressed, and provides the decompression buffers.
fn check_records(
    scratch: Option<&mut DecompressionScratch>,
    codec: Codec,
    records: &Bytes,
    header: &BatchHeader,
    rules: &ValidationRules,
) -> Result<Timestamp, BatchError> {
    let record_bytes_max = if scratch.is_some() { rules.decompressed_record_bytes_max } else { u64::MAX };
    let mut validator = RecordValidator {
        header,
        rules,
        record_bytes_max,
        max_timestamp: Timestamp::NONE,
        errors: RecordErrors::default(),
    };
    let limit = rules.decompressed_bytes_max.min(DECOMPRESSED_BYTES_MAX);
    let result = match scratch {
        None => validator.check_all(&mut SliceSource { bytes: records, position: 0 }),
        Some(_) if codec == Codec::Lz4 && !lz4_frame::is_readable(records) => {
            Err((0, RecordScanError::Decompression))
        }
        Some(scratch) => match scratch.decoder(codec, records.clone()) {
            Err(_) => Err((0, RecordScanError::Decompression)),
            Ok((decoder, window)) => {
                validator.check_all(&mut DecompressingSource::new(decoder, window, limit))
            }
        },
    };
    result.map_err(|(index, fault)| match fault {
        RecordScanError::Malformed(fault) => BatchError::Records { index, fault },
        RecordScanError::Decompression => BatchError::Decompression { codec: codec.name() },
        RecordScanError::DecompressionLimit => {
            BatchError::Bomb { decompressed_bytes_max: rules.decompressed_bytes_max }
        }
    })?;
    validator.errors.into_result()?;
    Ok(validator.max_timestamp)
}

/// The state of one validation pass over a batch's records.
struct RecordValidator<'a> {
    header: &'a BatchHeader,
    rules: &'a ValidationRules,
    record_bytes_max: u64,
    max_timestamp: Timestamp,
    errors: RecordErrors,
}

impl RecordValidator<'_> {
    fn check_all<S: ByteSource>(&mut self, source: &mut S) -> Result<(), (i32, RecordScanError)> {
        let count = self.header.record_count;
        for index in 0..count {
            let summary = scan_record(source).map_err(|fault| (index, fault))?;
            if summary.offset_delta != index {
                return Err((index, RecordScanError::Malformed("offset deltas do not count up from 0")));
            }
            self.check_record(index, &summary);
        }
        match source.is_at_end() {
            Ok(true) => Ok(()),
            Ok(false) => Err((count, RecordScanError::Malformed("bytes are left after the last record"))),
            Err(fault) => Err((count, fault)),
        }
    }

    #[inline(always)]
    fn check_record(&mut self, index: i32, summary: &RecordSummary) {
        if summary.size_bytes > self.record_bytes_max {
            let size_bytes = summary.size_bytes;
            return self.errors.push(index, false, move || {
                format!("it has {size_bytes} bytes after decompression; raise max.decompressed.message.bytes")
            });
        }
        if self.rules.is_compacted && !summary.has_key {
            return self.errors.push(index, false, || "a record of a compacted topic needs a key".into());
        }
        let timestamp = Timestamp(self.header.base_timestamp.0.wrapping_add(summary.timestamp_delta));
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let ValidationRules { now, timestamp_before_ms_max: before, timestamp_after_ms_max: after, .. } =
            *self.rules;
        let should_check =
            self.rules.timestamp_type == TimestampType::CreateTime && timestamp != Timestamp::NONE;
        if should_check && (now.ms_since(timestamp) > before || timestamp.ms_since(now) > after) {
            let (from, to) = (now.0.saturating_sub(before), now.0.saturating_add(after));
            self.errors.push(index, true, || {
                format!("its timestamp {} is not between {from} and {to}", timestamp.0)
            });
        }
    }
}

/// Collects the errors of individual records, at most one per record and `RECORD_ERRORS_MAX` in total. If any
/// record has an invalid timestamp, the batch fails with `INVALID_TIMESTAMP`, as in Kafka's
/// `processRecordErrors`.
#[derive(Default)]
struct RecordErrors {
    errors: Vec<RecordError>,
    has_timestamp_error: bool,
}

impl RecordErrors {
    #[cold]
    fn push(&mut self, index: i32, is_timestamp: bool, message: impl FnOnce() -> String) {
        self.has_timestamp_error |= is_timestamp;
        let is_listed = self.errors.last().is_some_and(|last| last.index == index);
        if !is_listed && self.errors.len() < RECORD_ERRORS_MAX {
            self.errors.push(RecordError { index, message: message() });
        }
    }

    fn into_result(self) -> Result<(), BatchError> {
        match self.errors {
            errors if errors.is_empty() => Ok(()),
            errors if self.has_timestamp_error => Err(BatchError::InvalidTimestamps(errors)),
            errors => Err(BatchError::InvalidRecords(errors)),
        }
    }
}

/// Wraps a validated batch without recompressing it. In the parsed header, sets the timestamp type to
/// `CreateTime` and the maximum timestamp to `max_timestamp`, the largest among the records, and updates the
/// CRC if either changed.
///
/// For a `LogAppendTime` topic, [`super::stamp`] later overwrites both fields.
fn normalize_header(header: BatchHeader, bytes: Bytes, max_timestamp: Timestamp) -> ValidBatch {
    let attributes = header.attributes.with_timestamp_type(TimestampType::CreateTime);
    let mut normalized = BatchHeader { attributes, max_timestamp, ..header };
    let is_header_unchanged = normalized == header;
    if !is_header_unchanged {
        normalized.update_crc(&bytes[HEADER_BYTES..]);
    }
    ValidBatch { header: normalized, bytes, is_header_unchanged }
}

/// Recompresses a validated batch's records from `codec` to the topic's codec `target`, and builds a new header
/// with `max_timestamp`, the largest record timestamp. Fails with `TooLarge` if the result exceeds
/// `max.message.bytes`.
fn recompress(
    header: BatchHeader,
    codec: Codec,
    records: Bytes,
    target: Compression,
    max_timestamp: Timestamp,
    rules: &ValidationRules,
) -> Result<ValidBatch, BatchError> {
    let plain =
        CodecDecoder::new(codec, records).map_err(|_| BatchError::Decompression { codec: codec.name() })?;
    let mut plain = plain.take(rules.decompressed_bytes_max.min(DECOMPRESSED_BYTES_MAX));
    let mut bytes = compression::compress(target, &[0; HEADER_BYTES], &mut plain, rules.batch_bytes_max)
        .map_err(|error| match error.kind() {
            ErrorKind::FileTooLarge => too_large(rules.batch_bytes_max + 1, rules),
            _ => BatchError::Decompression { codec: codec.name() },
        })?;
    let attributes =
        header.attributes.with_codec(target.codec).with_timestamp_type(TimestampType::CreateTime);
    let batch_length =
        i32::try_from(bytes.len() - LENGTH_OVERHEAD_BYTES).map_err(|_| too_large(bytes.len(), rules))?;
    let mut header = BatchHeader { attributes, batch_length, max_timestamp, ..header };
    header.update_crc(&bytes[HEADER_BYTES..]);
    bytes[..HEADER_BYTES].copy_from_slice(&header.encode());
    Ok(ValidBatch::from_built(header, bytes.into()))
}

fn too_large(size_bytes: usize, rules: &ValidationRules) -> BatchError {
    BatchError::TooLarge { size_bytes, size_bytes_max: rules.batch_bytes_max }
}
