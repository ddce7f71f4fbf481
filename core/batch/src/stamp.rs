//! Sets a batch's base offset and leader epoch for an append, without copying its records.

use super::header::TimestampType;
use super::validate::ValidBatch;
use super::{BatchContent, BatchHeader, HEADER_BYTES, PREFIX_BYTES};
use crate::ids::{LeaderEpoch, Offset};
use crate::time::Timestamp;
use bytes::Bytes;

/// A record batch that has its final base offset and leader epoch, and is ready to append to the log. It
/// consists of an owned head with the rewritten header bytes, and the rest, which shares the memory of the
/// request or response that carried the batch.
///
/// One `writev` writes both parts, so the record bytes are never copied.
#[derive(Clone, Debug)]
pub struct StampedBatch {
    /// The batch's header, as the log will store it.
    pub header: BatchHeader,
    /// The kind of content in the batch: data records, a transaction marker or another control record.
    pub content: BatchContent,
    head: [u8; HEADER_BYTES],
    head_len: usize,
    rest: Bytes,
}

impl StampedBatch {
    /// Wraps a batch from a leader's log, which already has its base offset and leader epoch.
    pub(super) fn from_stored(header: BatchHeader, bytes: Bytes) -> Self {
        Self {
            header,
            content: BatchContent::from_batch(&header, &bytes),
            head: [0; HEADER_BYTES],
            head_len: 0,
            rest: bytes,
        }
    }

    /// Wraps a batch from a mirror's source cluster. Keeps the batch's offsets and replaces its leader epoch
    /// with the local `leader_epoch`.
    pub(super) fn with_epoch(header: BatchHeader, bytes: &Bytes, leader_epoch: LeaderEpoch) -> Self {
        let header = BatchHeader { leader_epoch, ..header };
        let (content, rest) = (BatchContent::from_batch(&header, bytes), bytes.slice(PREFIX_BYTES..));
        Self { header, content, head: header.encode(), head_len: PREFIX_BYTES, rest }
    }

    /// Returns the rewritten first bytes of the batch: the 16-byte prefix, or the entire header if the broker
    /// changed a field that the CRC covers. Empty for a batch replicated from a leader.
    pub fn head(&self) -> &[u8] {
        &self.head[..self.head_len]
    }

    /// Returns the unchanged bytes of the batch that follow [`Self::head`].
    pub fn rest(&self) -> &Bytes {
        &self.rest
    }

    /// Returns the total size of the batch.
    pub fn size_bytes(&self) -> usize {
        self.head_len + self.rest.len()
    }
}

/// Prepares a batch for the log by assigning its base offset and leader epoch. If `log_append_time` is set,
/// also sets the timestamp type to `LogAppendTime` and the maximum timestamp to that time.
///
/// The CRC does not cover the offset and the epoch, so normally only the 16-byte prefix changes. The entire
/// header is replaced if `log_append_time` is set or validation corrected the timestamp fields, because the CRC
/// covers those fields. The record bytes are never copied.
pub fn stamp(
    batch: &ValidBatch,
    base_offset: Offset,
    leader_epoch: LeaderEpoch,
    log_append_time: Option<Timestamp>,
) -> StampedBatch {
    let mut header = BatchHeader { base_offset, leader_epoch, ..*batch.header() };
    let bytes = batch.bytes();
    let head_len = match log_append_time {
        Some(now) => {
            header.attributes = header.attributes.with_timestamp_type(TimestampType::LogAppendTime);
            header.max_timestamp = now;
            header.update_crc(&bytes[HEADER_BYTES..]);
            HEADER_BYTES
        }
        None if batch.is_header_unchanged() => PREFIX_BYTES,
        None => HEADER_BYTES,
    };
    let content = BatchContent::from_batch(&header, bytes);
    StampedBatch { header, content, head: header.encode(), head_len, rest: bytes.slice(head_len..) }
}
