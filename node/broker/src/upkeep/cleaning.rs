//! Drives compaction: one pass over one log at a time, in slices, while appends go on.
//!
//! A round looks at every compacted log, and at those again that have more dirty keys than a pass remembers. Between two
//! slices the housekeeper does what else is due, and a node that stops waits for no more than a slice.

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

/// The round that is under way, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Cleaner {
    /// The logs that it has still to look at.
    waiting: VecDeque<Weak<Partition>>,
    pass: Option<Pass>,
}

/// A pass over one log.
#[derive(Debug)]
struct Pass {
    partition: Weak<Partition>,
    cleaning: Cleaning,
}

impl Cleaner {
    /// Whether a round is under way.
    pub(crate) fn is_busy(&self) -> bool {
        self.pass.is_some() || !self.waiting.is_empty()
    }

    /// Begins a round if none is under way, and does a slice of it. Whether it is to go on at once.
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

    /// Plans a pass over the next log that is worth it.
    fn next_pass(&mut self, house: &House) -> Option<Pass> {
        let keys_max = keys_max(&house.view.broker_config());
        while let Some(waiting) = self.waiting.pop_front() {
            let Some(partition) = waiting.upgrade() else { continue };
            if partition.holds_cleaner_back() {
                continue;
            }
            // A broken cell keeps its log as it is.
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

/// How many keys a pass remembers: as many as Kafka's, which fills nine tenths of `log.cleaner.dedupe.buffer.size`.
fn keys_max(config: &BrokerConfig) -> usize {
    usize::try_from(config.log_cleaner_dedupe_bytes).unwrap_or(0) / KEY_BYTES / 10 * 9
}

impl Pass {
    /// Goes on for a step. Whether the pass is done. The cell's lock is held to swap, not to read and write.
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
            tracing::warn!(%error, "the files of an unfinished compaction stay until the next start");
        }
    }
}

fn tell_failure(partition: &Partition, error: &LogError) {
    // A topic that was deleted meanwhile misses nothing.
    if !partition.with_log(|log| log.is_deleted()).unwrap_or(false) {
        let (topic, number) = (partition.topic(), partition.id().partition.0);
        tracing::error!(%topic, partition = number, %error, "compaction failed; the log is as it was");
    }
}

/// What the node knows when it plans a pass, beside what the replica knows.
#[derive(Clone, Copy, Debug)]
struct Outlook {
    /// The metadata say that all replicas are in sync, and the node still hears the controller.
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

    /// Whether every replica has what is committed here. A leader learns of a smaller ISR before its node's metadata do.
    fn are_all_in_sync(self, replica: &Replica) -> bool {
        match replica.role() {
            Role::Leader(leader) => leader.isr().len() == leader.replicas().len(),
            Role::Follower(_) => self.is_isr_whole,
            Role::Offline(_) => false,
        }
    }
}

impl Partition {
    /// Plans a pass, with the bounds that the replica knows.
    fn plan_cleaning(&self, keys_max: usize, outlook: Outlook) -> Result<Option<Cleaning>, CellBroken> {
        self.with_machines(|replica, log| {
            if !replica.lost().is_empty() {
                // What the lost records replaced may be the newest that is left of a key.
                return None;
            }
            let rules = CleaningRules {
                bound: replica.high_watermark().min(replica.last_stable_offset()),
                producer_batches: replica.producers().batches_to_keep(replica.high_watermark()),
                keys_max,
            };
            // A segment that has waited long enough is finished even if nobody appends any more.
            let cleaning = log.plan_cleaning(rules, outlook.ageing_time)?;
            let aborted =
                replica.producers().aborted().marked_within(replica.log_start(), replica.next_offset());
            // A replica that is away may hold the records that a marker ends or a tombstone deletes. And a clock that has jumped
            // can neither set a delete horizon nor tell that one has passed.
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
