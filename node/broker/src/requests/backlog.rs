//! Computes a group's backlog in a partition: the number of unfinished records and the timestamp of the oldest.
//!
//! Every lag that this node reports comes from here: in metrics, in the ListOffsets queries of the command line
//! and the web UI, and in DescribeShareGroupOffsets.

use crate::partition::{Partition, PartitionShell};
use crate::requests::counting::RecordCounter;
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedTask};
use crate::storage::log::BatchSearchResult;
use crate::view::NodeView;
use highwater_core::batch::{BatchHeader, TimestampType};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::share::{BacklogOffsets, PartitionBacklog};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{ColdReadError, ColdReadGoal};
use std::sync::Arc;

/// The budget of batch header reads for one query of a group's lag, over all its partitions. Only compacted and
/// transactional partitions need such reads. The budget limits how long other queries wait; records beyond it
/// are estimated.
pub(crate) const HEADER_READS_MAX: usize = 20_000;
/// Limits one partition's share of a lag query's batch header reads: it may use the remaining budget divided by
/// this number, but at least `PARTITION_READS_MIN`.
const READ_BUDGET_DIVISOR: usize = 4;
/// The minimum number of batch header reads that each partition may use in a lag query, so that there is always
/// a sample for an estimate.
const PARTITION_READS_MIN: usize = 3;

/// Computes a group's backlog in a partition: the number of records at the `unfinished` offsets, and the
/// timestamp of the oldest. Deleted records do not count. May block on the disk. `read_budget` is the remainder
/// of [`HEADER_READS_MAX`].
///
/// The timestamp of a record in tiered storage comes from the manifest, which lists the partition's objects.
/// While the manifest is not loaded, the timestamp is `None`, and the result includes a `ColdReadGoal` with
/// which the caller can wait for the load.
///
/// # Errors
/// The partition cannot be read on this broker.
pub(crate) fn partition_backlog(
    partition: &Partition,
    unfinished: &BacklogOffsets,
    read_budget: &mut usize,
) -> Result<(PartitionBacklog, Option<ColdReadGoal>), ErrorCode> {
    let (end, log_start) = partition.watermarks()?;
    let Some((first, _)) = unfinished.within(log_start, end).next() else {
        return Ok((PartitionBacklog { end, records: 0, oldest_timestamp: None }, None));
    };
    let Some(cold) = partition.cold_log()?.filter(|cold| first < cold.end) else {
        return Ok((local_backlog(partition, unfinished, (first, end), 0, read_budget), None));
    };
    let cold_offsets = unfinished.count_within(log_start, cold.end);
    let backlog = local_backlog(partition, unfinished, (cold.end, end), cold_offsets, read_budget);
    Ok(match partition.cold_write_time(&cold, first) {
        Ok(oldest_timestamp) => (PartitionBacklog { oldest_timestamp, ..backlog }, None),
        Err(ColdReadError::Pending(goal)) => {
            (PartitionBacklog { oldest_timestamp: None, ..backlog }, Some(goal))
        }
        Err(_) => (PartitionBacklog { oldest_timestamp: None, ..backlog }, None),
    })
}

/// Counts a group's `unfinished` records from `first` to `end` in the local log, and finds the timestamp of the
/// oldest. The count includes the `cold_offsets` earlier offsets in tiered storage. Those are not read; they
/// are assumed to have the same proportion of consumable records as the local ones.
fn local_backlog(
    partition: &Partition,
    unfinished: &BacklogOffsets,
    (first, end): (Offset, Offset),
    cold_offsets: i64,
    read_budget: &mut usize,
) -> PartitionBacklog {
    let first_batch = first_batch_from(partition, first);
    if !has_gaps(partition, first_batch.as_ref()) {
        let records = cold_offsets + unfinished.count_within(first, end);
        return PartitionBacklog { end, records, oldest_timestamp: first_batch.map(first_record_timestamp) };
    }
    let partition_budget = (*read_budget / READ_BUDGET_DIVISOR).max(PARTITION_READS_MIN);
    let (mut count, mut reads) = (RecordCounter::with_unscanned(cold_offsets), partition_budget);
    for range in unfinished.within(first, end) {
        count.add_range(partition, range, end, &mut reads);
    }
    *read_budget = read_budget.saturating_sub(partition_budget - reads);
    let records = count.records();
    let oldest = count.first_batch.or(first_batch).filter(|_| records > 0);
    PartitionBacklog { end, records, oldest_timestamp: oldest.map(first_record_timestamp) }
}

/// A background task that computes a group's backlog (its unfinished records) in partitions that this broker
/// leads. It handles one partition per step, so that it can yield to other tasks.
pub(crate) struct LocalBacklogScan<F> {
    view: Arc<NodeView>,
    requested: Vec<(TopicPartition, BacklogOffsets)>,
    /// The backlogs computed so far, in the order of `requested`. `None` if this broker does not lead the
    /// partition or cannot read it.
    backlogs: Vec<Option<PartitionBacklog>>,
    read_budget: usize,
    on_complete: F,
}

impl<F: FnOnce(Vec<Option<PartitionBacklog>>) + Send + 'static> LocalBacklogScan<F> {
    /// Starts to compute the backlog (the unfinished records) of each `requested` partition on the node's pool
    /// for disk reads. `on_complete` receives the backlogs in the order of `requested`.
    pub(crate) fn submit(
        shell: Arc<PartitionShell>,
        view: Arc<NodeView>,
        requested: Vec<(TopicPartition, BacklogOffsets)>,
        on_complete: F,
    ) {
        let backlogs = Vec::with_capacity(requested.len());
        shell.read_pool.submit(Self {
            view,
            requested,
            backlogs,
            read_budget: HEADER_READS_MAX,
            on_complete,
        });
    }

    fn backlog_at(&mut self, index: usize) -> Option<PartitionBacklog> {
        let (topic_partition, unfinished) = &self.requested[index];
        let leader = self.view.image().partition(*topic_partition)?.leader;
        let partition =
            self.view.partition_table().get(*topic_partition).filter(|_| leader == Some(self.view.id()))?;
        partition_backlog(&partition, unfinished, &mut self.read_budget).ok().map(|(backlog, _)| backlog)
    }
}

impl<F: FnOnce(Vec<Option<PartitionBacklog>>) + Send + 'static> TimeSlicedTask for LocalBacklogScan<F> {
    fn step(&mut self) -> bool {
        let has_more = self.backlogs.len() < self.requested.len();
        if has_more {
            let backlog = self.backlog_at(self.backlogs.len());
            self.backlogs.push(backlog);
        }
        has_more
    }

    fn is_awaited(&self) -> bool {
        true
    }

    fn finish(self, outcome: Result<(), TaskAborted>) {
        assert_eq!(outcome, Ok(()), "the read pool has no limits");
        (self.on_complete)(self.backlogs);
    }
}

/// Whether some offsets may have no consumable record, because of compaction or transactions. A partition
/// forgets the transactions of expired producers, so the function also checks whether `first`, the first batch
/// to be counted, is transactional.
fn has_gaps(partition: &Partition, first: Option<&BatchHeader>) -> bool {
    partition.config().cleanup_policy.compact
        || first.is_some_and(|batch| batch.attributes.is_transactional())
        || partition.inspect(|replica, _| replica.producers().has_ended_transactions()).unwrap_or(false)
}

/// Returns the header of the first batch at or after offset `from`, or `None` if there is none or the log
/// cannot be read. The partition is not locked during the search.
pub(crate) fn first_batch_from(partition: &Partition, mut from: Offset) -> Option<BatchHeader> {
    loop {
        match partition.with_log(|log| log.search(from)).ok()??.run().ok()? {
            BatchSearchResult::ContinueAt(next) => from = next,
            BatchSearchResult::Found(header) => return Some(header),
        }
    }
}

/// Returns the timestamp of the first record of a batch.
fn first_record_timestamp(batch: BatchHeader) -> Timestamp {
    match batch.attributes.timestamp_type() {
        TimestampType::LogAppendTime => batch.max_timestamp,
        TimestampType::CreateTime => batch.base_timestamp,
    }
}
