//! Drives log compaction: one pass over one log at a time, in time slices, while appends continue.
//!
//! A round visits every compacted log, and revisits those that have more dirty keys than one pass can track.
//! Between two slices the maintenance worker does its other work, and a stopping node waits for at most one
//! slice.

use crate::maintenance::worker::MaintenanceContext;
use crate::partition::Partition;
use crate::runtime::cell::CellPoisoned;
use crate::storage::log::{
    CleanerTransactionState, CleaningPass, CleaningRules, CleaningStep, KEY_BYTES, LogError,
};
use crate::storage::paced_writeback::PacedWriteback;
use highwater_core::config::BrokerConfig;
use highwater_core::guard;
use highwater_core::replica::{Replica, ReplicaRole};
use highwater_core::time::Timestamp;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

/// The log cleaner's progress through the current round over all compacted logs. It is empty between rounds.
#[derive(Debug, Default)]
pub(crate) struct LogCleaner {
    /// The partitions that the current round of compaction, which visits every compacted log, has yet to visit.
    pending: VecDeque<Weak<Partition>>,
    pass: Option<CompactionPass>,
    /// The output that the device has yet to accept. Compaction pauses until then, because its dirty pages would
    /// otherwise make the kernel block producers.
    writeback: PacedWriteback,
}

/// A compaction pass in progress over one partition's log.
#[derive(Debug)]
struct CompactionPass {
    partition: Weak<Partition>,
    cleaning: CleaningPass,
}

impl LogCleaner {
    /// Whether a round of compaction over all compacted logs is in progress.
    pub(crate) fn is_busy(&self) -> bool {
        self.pass.is_some() || !self.pending.is_empty()
    }

    /// Runs one time slice of compaction. If no round over all compacted logs is in progress, starts one first.
    /// Returns whether that round has more work.
    pub(crate) fn clean(&mut self, context: &MaintenanceContext) -> bool {
        let view = &context.view;
        if !self.is_busy() {
            let partitions = view.partition_table().all().into_iter();
            let compacted = partitions.filter(|partition| partition.config().cleanup_policy.compact);
            self.pending = compacted.map(|partition| Arc::downgrade(&partition)).collect();
        }
        let settings = view.broker_config().maintenance;
        for _ in 0..settings.cleaner_steps_per_turn {
            self.writeback.submit(&context.data_dir.context().writeback, context.shell.clock.mono());
            if !self.writeback.is_complete() {
                break;
            }
            let Some(mut pass) = self.pass.take().or_else(|| self.next_pass(context)) else { return false };
            let Some(partition) = pass.partition.upgrade() else {
                pass.abandon();
                continue;
            };
            match pass.step(&partition, settings.cleaner_step_bytes.into()) {
                Ok(false) => {
                    self.writeback.extend(pass.cleaning.take_dirty_region());
                    self.pass = Some(pass);
                }
                Ok(true) => self.finish(pass, &partition),
                Err(error) => {
                    match &error {
                        LogError::Corrupt(suspect) => partition.verify_corruption(suspect),
                        error => log_failure(&partition, error),
                    }
                    pass.abandon();
                }
            }
        }
        self.is_busy()
    }

    /// Plans a compaction pass over the next pending log that needs one. Returns `None` when no pending log
    /// remains.
    fn next_pass(&mut self, context: &MaintenanceContext) -> Option<CompactionPass> {
        let keys_max = keys_max(&context.view.broker_config());
        while let Some(weak) = self.pending.pop_front() {
            let Some(partition) = weak.upgrade() else { continue };
            if partition.is_compaction_blocked() {
                continue;
            }
            // If the partition has panicked, its log is left unchanged.
            if let Ok(Some(cleaning)) =
                partition.plan_cleaning(keys_max, CompactionConditions::new(context, &partition))
            {
                return Some(CompactionPass { partition: weak, cleaning });
            }
        }
        None
    }

    fn finish(&mut self, pass: CompactionPass, partition: &Partition) {
        if pass.cleaning.is_partial() {
            self.pending.push_back(pass.partition);
        }
        if let Ok(stats) = partition.with_log(|log| log.finish_cleaning(pass.cleaning)) {
            tracing::debug!(topic = %partition.topic(), partition = partition.id().partition.0, ?stats, "compacted");
        }
    }
}

/// Returns the number of keys that one compaction pass can track. As in Kafka, they fill 90 % of
/// `log.cleaner.dedupe.buffer.size`.
fn keys_max(config: &BrokerConfig) -> usize {
    usize::try_from(config.log_cleaner_dedupe_bytes).unwrap_or(0) / KEY_BYTES / 10 * 9
}

impl CompactionPass {
    /// Compacts about `step_bytes` of the log, and returns whether the compaction pass is complete. Holds the
    /// partition's lock only to swap segments, not while reading and writing.
    fn step(&mut self, partition: &Partition, step_bytes: u64) -> Result<bool, LogError> {
        let poisoned = |poisoned: CellPoisoned| LogError::Poisoned { cause: poisoned.to_string() };
        match self.cleaning.step(step_bytes)? {
            CleaningStep::More => Ok(false),
            CleaningStep::Done => Ok(true),
            CleaningStep::Swap => {
                partition.forget_aborted(self.cleaning.take_removable_markers()).map_err(poisoned)?;
                // The kernel frees a deleted file at its last close, which must not happen under the lock.
                let _replaced = self.cleaning.replaced_files();
                partition.with_log(|log| log.swap_cleaned(&mut self.cleaning)).map_err(poisoned)??;
                Ok(false)
            }
        }
    }

    fn abandon(self) {
        if let Err(error) = self.cleaning.abandon() {
            tracing::warn!(%error, "the files of an unfinished compaction remain until the next start");
        }
    }
}

fn log_failure(partition: &Partition, error: &LogError) {
    // A failure is irrelevant if the topic was deleted in the meantime.
    if !partition.with_log(|log| log.is_deleted()).unwrap_or(false) {
        let (topic, number) = (partition.topic(), partition.id().partition.0);
        tracing::error!(%topic, partition = number, %error, "compaction failed; the log is unchanged");
    }
}

/// The node-level facts that the planning of a compaction pass needs in addition to the replica's state.
#[derive(Clone, Copy, Debug)]
struct CompactionConditions {
    /// Whether the metadata show all replicas in the ISR, and this node holds its lease from the controller,
    /// without which the metadata may be stale.
    is_isr_full: bool,
    is_clock_trusted: bool,
    ageing_time: Timestamp,
}

impl CompactionConditions {
    fn new(context: &MaintenanceContext, partition: &Partition) -> Self {
        let image = context.view.image();
        let is_isr_full =
            image.partition(partition.id()).is_some_and(|state| state.isr.len() == state.replicas.len());
        Self {
            is_isr_full: is_isr_full && context.membership.has_lease(),
            is_clock_trusted: context.shell.clock.is_wall_clock_trusted(),
            ageing_time: context.shell.clock.ageing_time(),
        }
    }

    /// Whether all replicas are in the ISR, and thus have all records that are committed locally. A leader uses
    /// its own ISR, because it learns of a shrink before the node's metadata do. Always `false` for an offline
    /// replica.
    fn are_all_in_sync(self, replica: &Replica) -> bool {
        match replica.role() {
            ReplicaRole::Leader(leader) => leader.isr().len() == leader.replicas().len(),
            ReplicaRole::Follower(_) => self.is_isr_full,
            ReplicaRole::Offline(_) => false,
        }
    }
}

impl Partition {
    /// Plans a compaction pass within the replica's high watermark and last stable offset. Returns `None` if
    /// the log should not be compacted now.
    fn plan_cleaning(
        &self,
        keys_max: usize,
        conditions: CompactionConditions,
    ) -> Result<Option<CleaningPass>, CellPoisoned> {
        self.with_replica_and_log(|replica, log| {
            if !replica.lost_offsets().is_empty() {
                // A record that the lost records had superseded may now be the newest remaining one for its
                // key.
                return None;
            }
            let rules = CleaningRules {
                bound: replica.high_watermark().min(replica.last_stable_offset()),
                producer_batches: replica.producers().batches_to_keep(replica.high_watermark()),
                keys_max,
            };
            // A segment that is old enough is rolled even if nothing is appended any more.
            let cleaning = log.plan_cleaning(rules, conditions.ageing_time)?;
            let aborted =
                replica.producers().aborted().with_marker_in(replica.log_start(), replica.next_offset());
            // An offline replica may still have the records that a transaction marker ends or a tombstone
            // deletes. A clock that has jumped can neither set a delete horizon nor show that one has passed.
            let are_all_in_sync = conditions.are_all_in_sync(replica);
            let can_remove_markers = conditions.is_clock_trusted && are_all_in_sync;
            let can_remove_tombstones =
                conditions.is_clock_trusted && guard!(TombstoneWaitsForAll, are_all_in_sync);
            let transactions = CleanerTransactionState::new(aborted, can_remove_markers);
            Some(cleaning.with_transactions(transactions).with_tombstone_removal(can_remove_tombstones))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_limit_matches_kafka() {
        let config = BrokerConfig::default();
        assert_eq!(keys_max(&config), 5_033_160);
        assert_eq!(keys_max(&BrokerConfig { log_cleaner_dedupe_bytes: -1, ..config }), 0);
    }
}
