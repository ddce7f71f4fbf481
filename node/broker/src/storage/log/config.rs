//! The settings of a log, named after Kafka's. The node derives them from the topic and broker configuration.

/// The topic and broker settings that a partition's log needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment rolls before it exceeds this size.
    pub segment_bytes: u32,
    /// `segment.ms` minus the jitter: the age at which a segment rolls. At most `max.compaction.lag.ms` for a
    /// compacted topic.
    pub segment_ms: i64,
    /// `index.interval.bytes`: the minimum number of log bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `segment.index.bytes`: a segment rolls when its index reaches this size, counted at 8 bytes per entry as
    /// in Kafka.
    pub segment_index_bytes_max: u32,
    /// `file.delete.delay.ms`: the delay before the files of a removed segment are deleted.
    pub file_delete_delay_ms: i64,
    /// Whether `cleanup.policy` includes `delete`.
    pub is_delete_policy: bool,
    /// Whether `cleanup.policy` includes `compact`.
    pub is_compact_policy: bool,
    /// `retention.ms`, or `None` for no time limit.
    pub retention_ms: Option<i64>,
    /// Whether nobody has set `retention.ms`, so that it counts from a segment's last write at the earliest.
    pub is_retention_default: bool,
    /// `retention.bytes`, or `None` for no size limit.
    pub retention_bytes: Option<u64>,
    /// `min.cleanable.dirty.ratio`, multiplied by 1,000,000,000.
    pub dirty_billionths_min: u32,
    /// `min.compaction.lag.ms`: the minimum age of a record before compaction may remove it.
    pub compaction_lag_ms_min: i64,
    /// `max.compaction.lag.ms`: the age of an uncompacted record at which compaction runs regardless of the
    /// dirty ratio.
    pub compaction_lag_ms_max: i64,
    /// `delete.retention.ms`: how long a tombstone is retained after compaction first processes it.
    pub delete_retention_ms: i64,
    /// `preallocate`: the maximum bytes to preallocate after a segment's end. The amount never exceeds the
    /// segment's current size. A log under heavy writing may preallocate a few MiB even if this is lower or 0.
    /// A log with `spare_bytes` ignores this setting.
    pub preallocate_bytes: u32,
    /// The bytes to preallocate after the log's end, so that the log can grow on a full disk. An append renews
    /// the reservation once less than half of it remains. The reservation persists across a shutdown.
    pub spare_bytes: u32,
    /// `highwater.log.step.bytes`: the number of bytes that the broker's internal work on the log reads or
    /// writes at a time.
    pub step_bytes: usize,
    /// `highwater.journal.append.bytes.max`, or `None` if the log does not use the journal.
    pub journal_append_bytes_max: Option<usize>,
    /// Whether only transactional batches wait for a flush. The log then copies no other batches for the journal.
    pub is_journal_for_durable_batches_only: bool,
}

impl Default for LogConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            index_interval_bytes: 4096,
            segment_index_bytes_max: 10 << 20,
            file_delete_delay_ms: 60_000,
            is_delete_policy: true,
            is_compact_policy: false,
            retention_ms: Some(7 * 24 * 3_600_000),
            is_retention_default: false,
            retention_bytes: None,
            dirty_billionths_min: 500_000_000,
            compaction_lag_ms_min: 0,
            compaction_lag_ms_max: i64::MAX,
            delete_retention_ms: 24 * 3_600_000,
            preallocate_bytes: 0,
            spare_bytes: 0,
            step_bytes: 1 << 20,
            journal_append_bytes_max: None,
            is_journal_for_durable_batches_only: false,
        }
    }
}

impl LogConfig {
    /// Returns the smallest fetch size limit for which a read is trimmed to a batch boundary. For smaller
    /// limits, finding a boundary costs more than it saves.
    pub(super) const fn batch_alignment_bytes_min(&self) -> usize {
        self.step_bytes / 16
    }

    /// Returns the size of the writes into which recovery combines small batches when it rewrites the unflushed
    /// tail.
    pub(super) const fn rewrite_buffer_bytes(&self) -> usize {
        self.step_bytes / 4
    }

    /// Returns the maximum number of offsets that the broker scans in one step when it counts the records in an
    /// offset range. This limits the number of aborted transactions that it copies under the partition's lock.
    pub(crate) const fn step_offsets(&self) -> i64 {
        (self.step_bytes / 32) as i64
    }

    /// Returns the maximum number of index entries in a segment.
    pub(super) const fn index_entries_max(&self) -> usize {
        let entries = self.segment_index_bytes_max as usize / 8;
        if entries == 0 { 1 } else { entries }
    }
}
