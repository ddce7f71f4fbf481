//! Drives log compaction: one pass over one log at a time, in time slices, while appends continue.
//!
//! A round visits every compacted log, and revisits those that have more dirty keys than one pass can track.
//! Between two slices the maintenance worker does its other work, and a stopping node waits for at most one
//! slice.

use crate::partition::Partition;
use crate::runtime::cell::CellBroken;
use crate::storage::log::{CleanedTransactions, Cleaning, CleaningRules, CleaningStep, KEY_BYTES, LogError};
use crate::upkeep::housekeeping::House;
use highwater_core::config::BrokerConfig;
use highwater_core::guard;
use highwater_core::replica::{Replica, Role};
use highwater_core::time::Timestamp;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

/// The log cleaner's progress through the current round over all compacted logs. It is empty between rounds.
#[derive(Debug, Default)]
pub(crate) struct Cleaner {
    /// The partitions that the current round has yet to visit.
    waiting: VecDeque<Weak<Partition>>,
    pass: Option<Pass>,
}

/// A compaction pass in progress over one partition's log.
#[derive(Debug)]
struct Pass {
    partition: Weak<Partition>,
    cleaning: Cleaning,
}

impl Cleaner {
    /// Whether a compaction round is in progress.
    pub(crate) fn is_busy(&self) -> bool {
        self.pass.is_some() || !self.waiting.is_empty()
    }

    /// Runs one time slice of compaction, and starts a new round if none is in progress. Returns whether the
    /// round has more work.
    pub(crate) fn clean(&mut self, house: &House) -> bool {
        let view = &house.view;
        if !self.is_busy() {
            let partitions = view.partition_table().all().into_iter();
            let compacted = partitions.filter(|partition| partition.config().cleanup_policy.compact);
            self.waiting = compacted.map(|partition| Arc::downgrade(&partition)).collect();
        }
        let upkeep = view.broker_config().upkeep;
        for _ in 0..upkeep.cleaner_steps_per_turn {
            let Some(mut pass) = self.pass.take().or_else(|| self.next_pass(house)) else { return false };
            let Some(partition) = pass.partition.upgrade() else {
                pass.abandon();
                continue;
            };
            match pass.step(&partition, upkeep.cleaner_step_bytes.into()) {
                Ok(false) => self.pass = Some(pass),
                Ok(true) => self.finish(pass, &partition),
                Err(error) => {
                    match &error {
                        LogError::Corrupt(suspect) => partition.examine(suspect),
                        error => tell_failure(&partition, error),
                    }
                    pass.abandon();
                }
            }
        }
        self.is_busy()
    }

    /// Plans a compaction pass over the next pending log that needs one. Returns `None` at the end of the
    /// round.
    fn next_pass(&mut self, house: &House) -> Option<Pass> {
        let keys_max = keys_max(&house.view.broker_config());
        while let Some(waiting) = self.waiting.pop_front() {
            let Some(partition) = waiting.upgrade() else { continue };
            if partition.holds_cleaner_back() {
                continue;
            }
            // The log of a failed cell is left unchanged.
            if let Ok(Some(cleaning)) = partition.plan_cleaning(keys_max, Outlook::of(house, &partition)) {
                return Some(Pass { partition: waiting, cleaning });
            }
        }
        None
    }

    fn finish(&mut self, pass: Pass, partition: &Partition) {
        if pass.cleaning.is_partial() {
            self.waiting.push_back(pass.partition);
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

impl Pass {
    /// Runs one step of the pass, and returns whether the pass is complete. Holds the cell's lock only to swap
    /// segments, not while reading and writing.
    fn step(&mut self, partition: &Partition, step_bytes: u64) -> Result<bool, LogError> {
        let broken = |broken: CellBroken| LogError::Poisoned { cause: broken.to_string() };
        match self.cleaning.step(step_bytes)? {
            CleaningStep::More => Ok(false),
            CleaningStep::Done => Ok(true),
            CleaningStep::Swap => {
                partition.forget_aborted(self.cleaning.take_emptied()).map_err(broken)?;
                partition.with_log(|log| log.swap_cleaned(&mut self.cleaning)).map_err(broken)??;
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

fn tell_failure(partition: &Partition, error: &LogError) {
    // A failure is irrelevant if the topic was deleted in the meantime.
    if !partition.with_log(|log| log.is_deleted()).unwrap_or(false) {
        let (topic, number) = (partition.topic(), partition.id().partition.0);
        tracing::error!(%topic, partition = number, %error, "compaction failed; the log is unchanged");
    }
}

/// The node-level facts that the planning of a compaction pass needs in addition to the replica's state.
#[derive(Clone, Copy, Debug)]
struct Outlook {
    /// Whether the metadata shows all replicas in the ISR, and this node is still in contact with the
    /// controller.
    is_isr_whole: bool,
    is_clock_believed: bool,
    ageing_time: Timestamp,
}

impl Outlook {
    fn of(house: &House, partition: &Partition) -> Self {
        let image = house.view.image();
        let is_isr_whole =
            image.partition(partition.id()).is_some_and(|state| state.isr.len() == state.replicas.len());
        Self {
            is_isr_whole: is_isr_whole && house.membership.holds_lease(),
            is_clock_believed: house.shell.clock.is_believed(),
            ageing_time: house.shell.clock.ageing_time(),
        }
    }

    /// Whether every replica has all records that are committed locally. A leader uses its own ISR, because it
    /// learns of a shrink before the node's metadata does.
    fn are_all_in_sync(self, replica: &Replica) -> bool {
        match replica.role() {
            Role::Leader(leader) => leader.isr().len() == leader.replicas().len(),
            Role::Follower(_) => self.is_isr_whole,
            Role::Offline(_) => false,
        }
    }
}

impl Partition {
    /// Plans a compaction pass within the replica's high watermark and last stable offset. Returns `None` if
    /// the log should not be compacted now.
    fn plan_cleaning(&self, keys_max: usize, outlook: Outlook) -> Result<Option<Cleaning>, CellBroken> {
        self.with_machines(|replica, log| {
            if !replica.lost().is_empty() {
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
            let cleaning = log.plan_cleaning(rules, outlook.ageing_time)?;
            let aborted =
                replica.producers().aborted().marked_within(replica.log_start(), replica.next_offset());
            // An offline replica may still have the records that a transaction marker ends or a tombstone
            // deletes. A clock that has jumped can neither set a delete horizon nor show that one has passed.
            let are_all_in_sync = outlook.are_all_in_sync(replica);
            let drops_markers = outlook.is_clock_believed && are_all_in_sync;
            let drops_tombstones = outlook.is_clock_believed && guard!(TombstoneWaitsForAll, are_all_in_sync);
            let transactions = CleanedTransactions::new(aborted, drops_markers);
            Some(cleaning.with_transactions(transactions).dropping_tombstones(drops_tombstones))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_keys_are_remembered_as_by_kafka() {
        let config = BrokerConfig::default();
        assert_eq!(keys_max(&config), 5_033_160);
        assert_eq!(keys_max(&BrokerConfig { log_cleaner_dedupe_bytes: -1, ..config }), 0);
    }
}
