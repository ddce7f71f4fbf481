//! The tiering oracles' model of a partition's log, as it would be without a store, retention or compaction.
//! Each batch is copied from a replica's disk once it is committed.

use crate::shared::check::dump::DumpedBatch;
use crate::shared::check::records::{self, ProducerOrder};
use crate::shared::tier::{ChunkHistory, CommittedBatch};
use crate::whole::history::{PartitionKey, RunHistory};
use crate::whole::workload::tiers::ARCHIVE;
use highwater_broker::storage::log::Log;
use highwater_core::batch::{self, BatchContent, Record, TransactionMarker};
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::replica::Replica;
use highwater_core::sorted::SortedMap;
use std::ops::Range;
use std::sync::Arc;

/// The topics whose producers number their records, so that their logs can be checked for duplicates (O3),
/// reordering (O4) and records that no producer sent (O17). The other topics have their own oracles.
const NUMBERED_TOPICS: [&str; 3] = ["orders", "retained", ARCHIVE];

/// All committed batches of one partition, as copied from the replicas' disks.
///
/// The log has a gap where records were deleted or compacted within milliseconds of their commit, before they
/// could be copied.
#[derive(Debug, Default)]
pub(crate) struct CommittedLog {
    batches: Vec<Arc<DumpedBatch>>,
    /// The header and content type of each batch in `batches`, with which `BucketAudit` compares the uploaded
    /// chunks.
    headers: Vec<CommittedBatch>,
    /// The offset after the last copied batch.
    pub(crate) end: i64,
    /// The first offset after the last gap in the copied batches, or 0 if there is no gap.
    pub(crate) contiguous_from: i64,
    /// The largest log start offset seen on any replica.
    pub(crate) log_start_max: i64,
    /// The offsets after the newest backup whose records were deleted before their upload.
    pub(crate) upload_gaps: Vec<Range<i64>>,
    /// The base offsets of the batches of each open transaction, by producer.
    open_transactions: SortedMap<ProducerId, Vec<i64>>,
    /// The marker that ended the transaction of each transactional batch, by the batch's base offset.
    outcomes: SortedMap<i64, TransactionMarker>,
    checked_count: usize,
    order: ProducerOrder,
}

impl CommittedLog {
    pub(super) fn copy_new_batches(&mut self, replica: &Replica, log: &Log) {
        self.log_start_max = self.log_start_max.max(replica.log_start().0);
        let committed = replica.high_watermark().min(log.confirmed_end());
        if committed.0 <= self.end {
            return;
        }
        // If a disk read fails, the next poll retries it.
        for located in log.batches_from(Offset(self.end).max(log.log_start())).map_while(Result::ok) {
            if located.header.next_offset() > committed {
                return;
            }
            let Ok(batch) = DumpedBatch::read(log, located.header) else { return };
            self.push(batch);
        }
    }

    fn push(&mut self, batch: DumpedBatch) {
        let (header, first) = (batch.header, batch.header.base_offset.0);
        if first > self.end {
            // The gap may contain the markers of the open transactions.
            self.open_transactions.clear();
            self.contiguous_from = first;
        }
        let content = BatchContent::from_batch(&header, &batch.bytes);
        match content {
            BatchContent::Records if header.attributes.is_transactional() => {
                self.open_transactions.entry(header.producer_id).or_default().push(first);
            }
            BatchContent::Records => {}
            BatchContent::Marker(marker, _) => {
                let ended = self.open_transactions.remove(&header.producer_id).unwrap_or_default();
                self.outcomes.extend(ended.into_iter().map(|first| (first, marker)));
            }
            BatchContent::OtherControl => drop(self.open_transactions.remove(&header.producer_id)),
        }
        self.end = header.next_offset().0;
        self.headers.push(CommittedBatch { header, content });
        self.batches.push(Arc::new(batch));
    }

    /// Checks the batches added since the last call for duplicates (O3), reordering (O4) and records that no
    /// producer sent (O17), if `topic` is one of `NUMBERED_TOPICS`. These checks need the complete log: no disk
    /// reveals a duplicate batch whose first copy is only in the object store.
    pub(super) fn check_new_batches(&mut self, topic: &str, key: PartitionKey, history: &mut RunHistory) {
        let new_batches = &self.batches[std::mem::replace(&mut self.checked_count, self.batches.len())..];
        if new_batches.is_empty() || !NUMBERED_TOPICS.contains(&topic) {
            return;
        }
        let Some(partition_history) = history.partitions.get(&key) else { return };
        history.record_verdict("O17", records::check_only_sent_records(partition_history, new_batches));
        history.record_verdict("O3", self.order.check_no_duplicates(topic, new_batches));
        history.record_verdict("O4", self.order.check_send_order(topic, new_batches));
    }

    /// Returns the batches that the stored chunks must match, for a log that is not compacted.
    pub(super) fn chunk_history(&self) -> ChunkHistory<'_> {
        ChunkHistory { batches: &self.headers, is_compacted: false }
    }

    /// Returns the batches that overlap the range `offsets`.
    pub(crate) fn batches_within(&self, offsets: Range<i64>) -> &[Arc<DumpedBatch>] {
        let first = self.batches.partition_point(|batch| batch.header.next_offset().0 <= offsets.start);
        let later = &self.batches[first..];
        let count = later.partition_point(|batch| batch.header.base_offset.0 < offsets.end);
        if offsets.is_empty() { &[] } else { &later[..count] }
    }

    /// Returns the batch that contains `offset`.
    pub(crate) fn batch_at(&self, offset: i64) -> Option<&Arc<DumpedBatch>> {
        self.batches_within(offset..offset + 1).first()
    }

    /// Returns the records in the range `offsets`, including transaction markers.
    pub(crate) fn records(&self, offsets: Range<i64>) -> impl Iterator<Item = Record> {
        let records = self.batches_within(offsets.clone()).iter().flat_map(|batch| records_of(batch));
        records.filter(move |record| offsets.contains(&record.offset.0))
    }

    /// Whether `read_committed` consumers receive the records of `batch`. `None` if the batch is transactional
    /// and its marker has not been seen.
    pub(crate) fn is_visible(&self, batch: &DumpedBatch) -> Option<bool> {
        let attributes = batch.header.attributes;
        if attributes.is_control() || !attributes.is_transactional() {
            return Some(!attributes.is_control());
        }
        self.outcomes.get(&batch.header.base_offset.0).map(|marker| *marker == TransactionMarker::Commit)
    }

    /// Returns the last offset before `end` whose record compaction had already removed from its batch when the
    /// batch was copied. Ignores control batches and aborted batches, which delete no key.
    fn last_missed_offset(&self, end: i64) -> Option<i64> {
        let batches = self.batches_within(0..end).iter().rev();
        batches.filter(|batch| self.is_visible(batch) != Some(false)).find_map(|batch| {
            (batch.header.base_offset.0..batch.header.next_offset().0.min(end))
                .rfind(|offset| batch.records.iter().all(|(copied, _)| copied != offset))
        })
    }

    /// Checks that a backup of this compacted log that ends at offset `end` has, for each key, the newest
    /// record committed before `end` or a later one (O75). A key may be missing if that record is a tombstone,
    /// or precedes a gap in this log, between batches or within one. Records in the ranges `lost` were damaged
    /// before their upload.
    ///
    /// `copy` maps each key to the offset of its newest committed record in the backup, including tombstones.
    pub(crate) fn check_values_at(
        &self,
        end: i64,
        copy: &SortedMap<bytes::Bytes, i64>,
        lost: &[Range<Offset>],
    ) -> Result<(), String> {
        let mut newest = SortedMap::new();
        for batch in self.batches_within(0..end).iter().filter(|batch| self.is_visible(batch) == Some(true)) {
            newest
                .extend(batch.keys.iter().map(|(key, offset, is_tombstone)| (key, (*offset, *is_tombstone))));
        }
        let complete_from =
            self.last_missed_offset(end).map_or(0, |missed| missed + 1).max(self.contiguous_from);
        for (key, (offset, is_tombstone)) in newest {
            let copy_offset = copy.get(key);
            // A gap may contain a newer record, or the tombstone of a key that the copy lacks.
            let may_be_absent = copy_offset.is_none() && (is_tombstone || offset < complete_from);
            let is_marked_lost = lost.iter().any(|range| range.contains(&Offset(offset)));
            if !may_be_absent
                && !is_marked_lost
                && copy_offset.is_none_or(|copy_offset| *copy_offset < offset)
            {
                return Err(format!(
                    "it ends at {end}, where the newest record of key {key:?} is at offset {offset}, and it has {copy_offset:?}"
                ));
            }
        }
        Ok(())
    }
}

/// Returns the records of a batch. Ignores decoding errors, because the batch was already decoded when it was
/// dumped.
pub(crate) fn records_of(batch: &DumpedBatch) -> impl Iterator<Item = Record> + use<> {
    batch::records(&batch.bytes).into_iter().flatten().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::{BatchBuilder, Codec};
    use highwater_core::time::Timestamp;

    /// Checks an empty backup against a batch of two records, which was copied without the offset `missed`.
    fn check_empty_backup(missed: Option<i64>) -> Result<(), String> {
        let mut builder = BatchBuilder::new(Codec::None);
        for _ in 0..2 {
            builder.push(Timestamp(0), Some(b"key"), Some(b"value"), &[]);
        }
        let built = builder.build();
        let mut batch = DumpedBatch::decode(*built.header(), built.bytes().clone()).unwrap();
        batch.records.retain(|(offset, _)| Some(*offset) != missed);
        batch.keys.retain(|(_, offset, _)| Some(*offset) != missed);
        let mut log = CommittedLog::default();
        log.push(batch);
        log.check_values_at(2, &SortedMap::new(), &[])
    }

    #[test]
    fn key_may_be_absent_only_if_a_later_record_was_missed() {
        assert_eq!(check_empty_backup(Some(1)), Ok(()));
        assert!(check_empty_backup(Some(0)).is_err());
        assert!(check_empty_backup(None).is_err());
    }
}
