//! Decodes fetched batches in small chunks, because a compressed batch can expand to hundreds of megabytes.

use bytes::Bytes;
use highwater_client::{ConsumedRecord, Lane};
use highwater_cluster_client::CliError;
use highwater_cluster_client::offsets::PartitionName;
use highwater_core::batch::{self, BatchError, Record, RecordIter};
use highwater_core::client::consumer::FetchedBatch;
use std::ops::Range;
use std::{fmt, vec};

/// A chunk ends with the record that reaches this size.
const CHUNK_BYTES: usize = 128 << 10;
/// The estimated memory of a record or a header in addition to its bytes.
const OVERHEAD_BYTES: usize = 64;

/// The records that one fetch has returned for a partition.
pub struct PartitionRecords {
    pub partition: Lane,
    /// The offsets that [`Self::next_chunk`] has not covered yet.
    pub offsets: Range<i64>,
    /// The number of records of aborted transactions that were skipped so far.
    pub aborted: u64,
    has_transactions: bool,
    batches: vec::IntoIter<FetchedBatch>,
    current: Option<RecordIter>,
}

/// Consecutive records of one partition.
#[derive(Debug)]
pub struct Chunk {
    /// The records, which share the memory of their fetch response.
    pub records: Vec<ConsumedRecord>,
    /// The offsets that the chunk covers, including those of markers and of compacted records.
    pub offsets: Range<i64>,
    /// Whether any of the records may belong to a transaction.
    pub has_transactions: bool,
}

impl PartitionRecords {
    pub(super) fn new(partition: Lane, offsets: Range<i64>, batches: Vec<FetchedBatch>) -> Self {
        let has_transactions = batches.iter().any(|batch| batch.header.attributes.is_transactional());
        Self { partition, offsets, aborted: 0, has_transactions, batches: batches.into_iter(), current: None }
    }

    /// Decodes the next records. Returns `None` once all offsets are covered.
    pub fn next_chunk(&mut self) -> Result<Option<Chunk>, CliError> {
        if self.offsets.is_empty() {
            return Ok(None);
        }
        let start = self.offsets.start;
        let mut records = Vec::new();
        self.offsets.start = self.fill(&mut records).map_err(|error| {
            CliError::new(format!(
                "{} has a corrupt batch at or after offset {start}: {error}; read from a later offset",
                PartitionName::from(&self.partition)
            ))
        })?;
        Ok(Some(Chunk {
            records,
            offsets: start..self.offsets.start,
            has_transactions: self.has_transactions,
        }))
    }

    /// Appends one chunk's records, and returns the offset at which the chunk ends.
    fn fill(&mut self, records: &mut Vec<ConsumedRecord>) -> Result<i64, BatchError> {
        let mut bytes = 0;
        loop {
            for record in self.current.iter_mut().flatten() {
                let Record { offset, timestamp, key, value, headers } = record?;
                if offset.0 >= self.offsets.end {
                    return Ok(self.offsets.end);
                }
                if offset.0 < self.offsets.start {
                    continue;
                }
                let record =
                    ConsumedRecord { lane: self.partition.clone(), offset, timestamp, key, value, headers };
                bytes += memory_size(&record);
                records.push(record);
                if bytes >= CHUNK_BYTES {
                    return Ok(offset.0 + 1);
                }
            }
            let next = self.batches.next().filter(|batch| batch.header.base_offset.0 < self.offsets.end);
            let Some(batch) = next else { return Ok(self.offsets.end) };
            if batch.is_aborted {
                self.aborted += u64::from(batch.header.record_count.unsigned_abs());
            }
            self.current = batch.has_visible_records().then(|| batch::records(&batch.bytes)).transpose()?;
        }
    }
}

impl fmt::Debug for PartitionRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PartitionRecords").field(&self.partition).field(&self.offsets).finish()
    }
}

/// Estimates the memory that a record occupies, in bytes.
pub(super) fn memory_size(record: &ConsumedRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers =
        record.headers.iter().map(|header| OVERHEAD_BYTES + header.key.len() + length(&header.value));
    OVERHEAD_BYTES + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}
