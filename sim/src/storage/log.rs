//! The random operations of the storage driver on one log. They stand for those of a partition, the flusher and
//! the maintenance worker.

use super::oracle::{LogOracle, LogVersion, StorageViolation, has_shared_key, random_topic_id};
use crate::shared::disk::SimDisk;
use crate::shared::rng::Rng;
use highwater_broker::storage::disk::Submitted;
use highwater_broker::storage::log::{
    CleaningRules, CleaningStep, DataDir, FlushJob, FlushScope, FlushTicket, JournaledLog, Log, LogConfig,
    LogError,
};
use highwater_core::batch::{BatchBuilder, Codec, stamp};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::time::Timestamp;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

const NOW: Timestamp = Timestamp(1_000_000);

/// The results of syncs that a log has not processed yet, as while a worker waits for the partition's lock.
#[derive(Default)]
struct SyncResults(Mutex<Vec<(FlushTicket, io::Result<()>)>>);

impl JournaledLog for SyncResults {
    fn on_synced(&self, ticket: &FlushTicket, result: io::Result<()>) {
        self.0.lock().push((*ticket, result));
    }
}

/// An open log, and the oracle that follows its operations.
pub(super) struct DrivenLog<'a> {
    dir: &'a DataDir,
    disk: &'a SimDisk,
    oracle: &'a mut LogOracle,
    rng: Rng,
    log: Log,
    epoch: LeaderEpoch,
    results: Arc<SyncResults>,
    /// The sync that the flusher has planned and not run yet.
    flush_job: Option<FlushJob>,
    has_failed: bool,
}

fn open_log(dir: &DataDir, topic: &str, topic_id: TopicId) -> Result<Log, LogError> {
    let config = LogConfig {
        segment_bytes: 20_000,
        index_interval_bytes: 200,
        file_delete_delay_ms: 0,
        is_compact_policy: true,
        dirty_billionths_min: 1,
        journal_append_bytes_max: Some(5000),
        ..LogConfig::default()
    };
    let partition = TopicPartition { topic_id, partition: PartitionIndex(0) };
    Ok(dir.open_log(topic, partition, config, NOW)?.0)
}

impl<'a> DrivenLog<'a> {
    /// Opens the log after a crash, and has the oracle check it.
    pub(super) fn recover(
        dir: &'a DataDir,
        disk: &'a SimDisk,
        oracle: &'a mut LogOracle,
        rng: Rng,
    ) -> Result<Self, StorageViolation> {
        let stored = dir.logs()?.into_iter().find(|log| log.topic == oracle.topic);
        let topic_id = stored.and_then(|log| log.topic_id).unwrap_or(oracle.current.topic_id);
        let log = open_log(dir, oracle.topic, topic_id)?;
        oracle.check(topic_id, &log)?;
        // As after an election, the epoch exceeds that of any batch that the crash has removed.
        let epoch = LeaderEpoch(disk.op_count() as i32);
        Ok(Self {
            dir,
            disk,
            oracle,
            rng,
            log,
            epoch,
            results: Arc::default(),
            flush_job: None,
            has_failed: false,
        })
    }

    /// Performs one random operation. After an error the log stays offline until the next start.
    pub(super) fn step(&mut self) {
        if self.has_failed {
            return;
        }
        let result = match self.rng.below(100) {
            0..=39 => self.append(),
            40..=69 => self.process_results(),
            70..=86 => {
                self.run_flush_job();
                Ok(())
            }
            87..=89 => self.log.roll(NOW),
            90..=91 => self.dir.recovery_points().write(),
            92..=93 => self.truncate(),
            94..=95 => self.compact(),
            96..=97 => self.delete_records(),
            98 => self.reset(),
            _ => self.recreate(),
        };
        self.has_failed = result.is_err();
    }

    /// Closes the log as a clean shutdown does, and returns whether that has succeeded.
    pub(super) fn close(&mut self) -> bool {
        !self.has_failed && self.log.close().is_ok()
    }

    fn append(&mut self) -> Result<(), LogError> {
        let id = self.rng.next_u64();
        let key = if has_shared_key(id) { 0 } else { id };
        let mut value = id.to_be_bytes().to_vec();
        value.resize(*self.rng.pick(&[8, 8, 8, 8, 100, 100, 100, 700, 700, 4500]), b'.');
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(NOW, Some(&key.to_be_bytes()), Some(&value), &[]);
        let batch = stamp(&builder.build(), self.log.end(), self.epoch, None);
        self.oracle.current.records.insert(self.log.end(), id);
        let Submitted::Done(appended) = self.log.append_together(&[batch], NOW).1 else {
            unreachable!("this driver's disk is never slow")
        };
        appended?;
        let owner = Arc::downgrade(&self.results);
        if !self.log.flush_to_journal(owner) && self.flush_job.is_none() {
            self.flush_job = self.log.flush_job(FlushScope::All);
        }
        Ok(())
    }

    fn run_flush_job(&mut self) {
        if let Some(job) = self.flush_job.take() {
            self.results.on_synced(&job.ticket, job.run(self.disk));
        }
    }

    fn process_results(&mut self) -> Result<(), LogError> {
        for (ticket, result) in self.results.0.lock().drain(..) {
            let before = self.log.durable_through();
            let durable = self.log.complete_flush(&ticket, result)?;
            if durable > before {
                self.oracle.current.acknowledged = self.oracle.current.acknowledged.max(durable);
                self.oracle.earlier.clear();
            }
        }
        Ok(())
    }

    fn truncate(&mut self) -> Result<(), LogError> {
        // A replica never truncates the committed records that it has compacted or deleted.
        let lowest = self.log.log_start().max(self.oracle.current.compacted);
        let to = self.log.end().plus(-(self.rng.within(1, 6) as i64)).max(lowest);
        if to >= self.log.end() {
            return Ok(());
        }
        self.oracle.start_removal(to);
        self.log.truncate_to(to, NOW)?;
        self.complete_removal();
        Ok(())
    }

    fn reset(&mut self) -> Result<(), LogError> {
        let to = *self.rng.pick(&[self.log.log_start(), self.log.end().plus(3)]);
        self.oracle.start_removal(Offset::ZERO);
        self.oracle.current = LogVersion::empty(self.oracle.current.topic_id, to);
        self.log.reset_to(to, NOW)?;
        self.complete_removal();
        Ok(())
    }

    /// Deletes the log, and creates that of a new topic with the same name, or of a replica that has moved back.
    fn recreate(&mut self) -> Result<(), LogError> {
        let topic_id =
            if self.rng.happens(500) { self.oracle.current.topic_id } else { random_topic_id(&mut self.rng) };
        self.oracle.start_removal(Offset::ZERO);
        self.oracle.current = LogVersion::empty(topic_id, Offset::ZERO);
        self.dir.delete_log(&mut self.log)?;
        self.dir.take_deleted().iter().try_for_each(|deleted| self.dir.remove_deleted(&deleted.dir))?;
        self.results = Arc::default();
        self.flush_job = None;
        self.log = open_log(self.dir, self.oracle.topic, topic_id)?;
        // The old log can return until the first flush of the new one has synced the directories.
        self.epoch.0 += 1;
        Ok(())
    }

    fn complete_removal(&mut self) {
        self.epoch.0 += 1;
        if !self.disk.is_frozen() {
            self.oracle.earlier.pop();
        }
    }

    fn delete_records(&mut self) -> Result<(), LogError> {
        let to = self.log.durable_through().plus(-(self.rng.below(5) as i64));
        for version in self.oracle.earlier.iter_mut().chain([&mut self.oracle.current]) {
            version.start = version.start.max(to);
        }
        self.log.advance_log_start(to, NOW)?;
        if self.rng.happens(500) {
            self.dir.recovery_points().write()?;
            self.log.delete_due_segments(NOW)?;
        }
        Ok(())
    }

    fn compact(&mut self) -> Result<(), LogError> {
        let bound = self.log.durable_through();
        let rules = CleaningRules { bound, producer_batches: Default::default(), keys_max: 1000 };
        let Some(mut pass) = self.log.plan_cleaning(rules, NOW) else { return Ok(()) };
        for version in self.oracle.earlier.iter_mut().chain([&mut self.oracle.current]) {
            version.compacted = version.compacted.max(bound);
        }
        loop {
            match pass.step(5000)? {
                CleaningStep::More => {}
                CleaningStep::Swap => _ = self.log.swap_cleaned(&mut pass)?,
                CleaningStep::Done => break,
            }
        }
        self.log.finish_cleaning(pass);
        Ok(())
    }
}
