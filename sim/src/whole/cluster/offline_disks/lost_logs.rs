//! Faults that change the logs of a stopped node within the fault budget, and the check that the node notices
//! the loss of records (O92).

use super::data_dir::{DataDirFiles, quarantine_name};
use super::edit::{self, pick};
use super::files::LogFiles;
use crate::shared::rng::Rng;
use crate::whole::cluster::{SimCluster, oracle_state};
use crate::whole::history::PartitionKey;
use crate::whole::machine::{COMPACTED_TOPICS, StoppedLog};
use highwater_broker::storage::disk::Disk;
use highwater_core::ids::{BrokerId, TopicId};
use highwater_core::metadata::ConfigResource;
use std::io;

/// A replica whose files were removed or changed while its node was down.
#[derive(Clone, Debug)]
pub(in crate::whole::cluster) struct LostLog {
    pub(in crate::whole::cluster) node: i32,
    pub(in crate::whole::cluster) key: PartitionKey,
    state: LostLogState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum LostLogState {
    /// The log lacks records. If the node opens it while its page cache still has this id, no power loss
    /// explains that, so the node must set the log aside.
    Incomplete { page_cache_id: String },
    /// The log may or may not be usable.
    Suspect,
    /// The log is the only copy, so the node continues to use it with its gaps.
    LastCopy,
    /// The node has opened the replica again, or no longer hosts it. All oracles check it like any other.
    Replaced,
}

/// A way in which a stopped node's log is changed.
#[derive(Clone, Copy, Debug)]
pub(super) enum LogEdit {
    Remove,
    Shorten,
    RemoveSegment,
    DamageTopicId,
}

impl LostLog {
    /// Whether the node may still use the changed files.
    pub(in crate::whole::cluster) fn is_in_use(&self) -> bool {
        self.state != LostLogState::Replaced
    }
}

impl SimCluster {
    /// Applies `edit` to a random log of the stopped node at `index`.
    pub(super) fn lose_log(&mut self, index: usize, edit: LogEdit, rng: &mut Rng) -> io::Result<()> {
        let machine = &self.machines[index];
        let logs: Vec<_> =
            machine.logs_with_records().filter(|log| self.can_lose_log(machine.id(), log, edit)).collect();
        let first = rng.within(0, logs.len() as u64) as usize;
        for log in logs[first..].iter().chain(&logs[..first]) {
            match self.edit_log(index, log, edit, rng) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => return result,
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }

    /// Whether `node` can lose records of `log` without a loss for the cluster. A node sets only one copy of a
    /// log aside. With `min.insync.replicas=1`, the last node to return from a kill is the only complete one.
    /// Gaps between segments are normal in a compacted log, and invisible without an intact index.
    fn can_lose_log(&self, node: i32, log: &StoppedLog, edit: LogEdit) -> bool {
        let has_low_min_isr = self.oracle_state.newest_image().is_none_or(|image| {
            let config = image.config(&ConfigResource::Topic(TopicId(log.key.0.0)));
            config.get("min.insync.replicas").is_some_and(|value| value == "1")
        });
        let hides_gaps =
            COMPACTED_TOPICS.contains(&log.topic.as_str()) || self.budget.was_index_damaged(node, log.key);
        let is_invisible = matches!(edit, LogEdit::RemoveSegment) && hides_gaps;
        !(self.was_damaged(node, log.key) || has_low_min_isr || is_invisible)
    }

    /// Applies `edit` to `log` on the stopped node at `index`, and records that in the fault budget.
    pub(super) fn edit_log(
        &mut self,
        index: usize,
        log: &StoppedLog,
        edit: LogEdit,
        rng: &mut Rng,
    ) -> io::Result<()> {
        let disk = self.machines[index].disk();
        let files = LogFiles::of_partition(disk, &log.topic, log.key.1);
        // The node replays its journal when it starts, which can undo the shortening of a log.
        let replayable = match edit {
            LogEdit::Shorten => files.journaled_offsets(&DataDirFiles(disk).journal())?,
            _ => Vec::new(),
        };
        let first_lost = match edit {
            LogEdit::Remove => files.remove().map(|()| 0)?,
            LogEdit::Shorten => files.shorten(rng)?,
            LogEdit::RemoveSegment => {
                files.remove_flushed_segment(DataDirFiles(disk).recovery_point(log.key), rng)?
            }
            LogEdit::DamageTopicId => edit::damage(disk, &files.topic_id_file(), rng).map(|()| log.end)?,
        };
        let node = self.machines[index].id();
        self.world.record_key_event(format_args!("node {node}: {edit:?} of {log:?} at offset {first_lost}"));
        let state = match first_lost < log.end && !replayable.contains(&first_lost) {
            true => LostLogState::Incomplete { page_cache_id: disk.page_cache_id()? },
            false => LostLogState::Suspect,
        };
        self.record_lost_log(index, log.key, state);
        self.budget.record_log_loss(node);
        Ok(())
    }

    fn record_lost_log(&mut self, index: usize, key: PartitionKey, state: LostLogState) {
        self.machines[index].forget_log(key);
        self.lost_logs.push(LostLog { node: self.machines[index].id(), key, state });
    }

    /// Exempts the only replica of `key`, on the node at `index`, from the oracles that read whole logs.
    pub(super) fn record_damaged_last_copy(&mut self, index: usize, key: PartitionKey) {
        self.record_lost_log(index, key, LostLogState::LastCopy);
    }

    /// Ends the exemption of [`SimCluster::record_damaged_last_copy`], because the log has no gap or is deleted.
    pub(super) fn record_usable_last_copy(&mut self, key: PartitionKey) {
        for log in self.lost_logs.iter_mut().filter(|log| log.key == key) {
            log.state = LostLogState::Replaced;
        }
        self.update_damaged_logs();
    }

    /// Damages files that the stopped node at `index` can rebuild without any loss: those of about a third of
    /// its logs, at least one, and some of those that belong to the whole data directory.
    pub(super) fn damage_derived_files(&mut self, index: usize, rng: &mut Rng) -> io::Result<()> {
        let machine = &self.machines[index];
        let logs: Vec<_> = machine.logs_with_records().collect();
        let certain = pick(rng, &logs)?.key;
        for log in &logs {
            if log.key == certain || rng.happens(330) {
                LogFiles::of_partition(machine.disk(), &log.topic, log.key.1).damage_derived_files(rng)?;
                self.budget.record_index_damage(machine.id(), log.key);
            }
        }
        let files = DataDirFiles(machine.disk());
        files.damage_owner(rng)?;
        if rng.happens(500) {
            files.damage_log_ends(rng)?;
        }
        if rng.happens(500) {
            machine.remove_checkpoints();
        }
        Ok(())
    }

    /// Marks each lost log as replaced once its node has opened the replica again, or no longer hosts it.
    /// Reports O92 if the node has opened a log that lacks records without setting it aside.
    pub(in crate::whole::cluster) fn update_lost_logs(&mut self) {
        for log in self.lost_logs.iter_mut().filter(|log| log.is_in_use()) {
            let machine = &self.machines[log.node as usize - 1];
            let Some(node) = machine.node() else { continue };
            if log.state == LostLogState::LastCopy || machine.disk().is_frozen() {
                continue;
            }
            let image = node.image();
            let is_assigned = oracle_state::partition_state(&image, log.key)
                .is_some_and(|state| state.replicas.contains(&BrokerId(log.node)));
            let is_open = node.partition_table().get(oracle_state::topic_partition_of(log.key)).is_some();
            if let LostLogState::Incomplete { page_cache_id } = &log.state
                && is_open
                && machine.disk().page_cache_id().is_ok_and(|id| id == *page_cache_id)
                && !DataDirFiles(machine.disk()).names().contains(&quarantine_name(log.key))
            {
                let description = format_args!("a log lacks records, but its node uses it: {log:?}");
                self.world.history().report_violation("O92", description);
            }
            if is_open || (!is_assigned && oracle_state::is_active(machine, &image)) {
                log.state = LostLogState::Replaced;
            }
        }
    }
}
