//! Stray logs: the logs that a broker sets aside because the metadata do not explain them.
//!
//! A stray log's directory is named `<partition>.<topic id>.<copy>-stray`, and has a file `stray.json` with
//! everything that an adoption needs. Only an operator's order deletes the log, unless it is provisional.
//! Changes to the strays of one partition never overlap, because the node's jobs worker runs them or waits for them.

use super::checkpoint::RecoveryPoint;
use super::file::SegmentFile;
use super::identity::{dir_name, parse_stray_dir_name, stray_dir_name};
use super::rebuilding::derive_recovery_point;
use super::removal::remove_dir;
use super::scan::{BatchScanner, HeaderIter, ScannedBatch};
use super::segment::{LOG_EXTENSION, file_name, parse_file_name};
use super::{DataDir, Log, LogError};
use crate::storage::disk::{OpenMode, read_all, replace_file};
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::journal::LogPosition;
use highwater_core::metadata::PartitionState;
use highwater_core::metadata::strays::{
    LeaderWatch, LogProvenance, StrayId, StrayLog, StrayVerdict, is_adopted_in,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const DESCRIPTION_FILE: &str = "stray.json";
const DESCRIPTION_BYTES_MAX: u64 = 4096;

/// An empty file in the data directory that persists [`DataDir::is_history_interrupted`].
const INTERRUPTION_FILE: &str = "history-interrupted";

/// Returns the recovery point that marks a missing log. It claims a flushed record without any flushed bytes, so
/// opening the log fails.
fn missing_log_point() -> RecoveryPoint {
    RecoveryPoint { flushed: Offset(1), ..RecoveryPoint::default() }
}

/// The contents of `stray.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct StrayDescription {
    topic: Option<String>,
    last_epoch: LeaderEpoch,
    end: Offset,
    bytes: u64,
    recovery_point: Option<RecoveryPoint>,
    /// The first leader epoch of the partition that may take the log back.
    adoption_epoch: Option<LeaderEpoch>,
    /// Whether the log returns only for an election. Under a leader it would be truncated as a follower's.
    #[serde(default)]
    is_for_election: bool,
    /// Whether the log is deleted once its partition's leader is known to be alive.
    #[serde(default)]
    is_provisional: bool,
}

/// A data directory's stray logs, and the state that decides which other logs become strays.
#[derive(Debug, Default)]
pub(super) struct StrayState {
    logs: Mutex<SortedMap<StrayId, StrayDescription>>,
    /// The provisional strays that only await their deletion. They are not reported to operators.
    redundant: Mutex<SortedMap<StrayId, LeaderWatch>>,
    /// The logs that were moved back, and have not been opened since.
    pub(super) adopted: Mutex<SortedSet<TopicPartition>>,
    provenance: Mutex<Option<LogProvenance>>,
    is_history_interrupted: AtomicBool,
}

impl DataDir {
    /// Locks the replicas that this node's metadata have assigned to it. `None` once the logs are open and no
    /// stray is provisional.
    pub(crate) fn log_provenance(&self) -> MutexGuard<'_, Option<LogProvenance>> {
        self.strays.provenance.lock()
    }

    /// Whether the node's metadata may not continue the history in which its logs were written.
    pub(crate) fn is_history_interrupted(&self) -> bool {
        self.strays.is_history_interrupted.load(Ordering::Acquire)
    }

    /// Durably records that the node's metadata are replaced by ones that may lack its history.
    pub(crate) fn mark_history_interrupted(&self) -> Result<(), LogError> {
        self.strays.is_history_interrupted.store(true, Ordering::Release);
        let path = self.path().join(INTERRUPTION_FILE);
        self.disk().open(&path, OpenMode::CreateEmpty).map_err(LogError::io("create", &path))?;
        self.sync_dir()
    }

    /// Records that the current metadata explain all logs that were not set aside.
    pub(crate) fn clear_history_interruption(&self) {
        if self.strays.is_history_interrupted.swap(false, Ordering::AcqRel)
            && let Err(error) = self.disk().remove(&self.path().join(INTERRUPTION_FILE))
        {
            tracing::warn!(%error, "failed to remove {INTERRUPTION_FILE}; the next start deletes no log");
        }
    }

    /// Marks a replica whose log this broker no longer has. The caller must write the recovery points.
    pub(crate) fn mark_log_missing(&self, partition: TopicPartition) {
        self.recovery_points().set(partition, missing_log_point());
    }

    /// Whether the replica is marked as missing, and has not been recreated since.
    pub(crate) fn is_log_missing(&self, partition: TopicPartition) -> bool {
        self.recovery_points().point(partition) == Some(missing_log_point())
    }

    /// Reads the stray logs and the mark of an interrupted history from the disk.
    pub(super) fn load_strays(&self) -> Result<(), LogError> {
        let mut logs = SortedMap::new();
        for entry in self.disk().list(self.path()).map_err(LogError::io("list", self.path()))? {
            if entry.name == INTERRUPTION_FILE {
                self.strays.is_history_interrupted.store(true, Ordering::Release);
            }
            let Some(id) = parse_stray_dir_name(&entry.name) else { continue };
            let dir = self.stray_dir(id);
            let text =
                read_all(self.disk(), &dir.join(DESCRIPTION_FILE), DESCRIPTION_BYTES_MAX).unwrap_or_default();
            match serde_json::from_slice(&text).or_else(|_| self.describe_segments(&dir, None)) {
                Ok(description) => {
                    logs.insert(id, description);
                }
                Err(error) => tracing::error!(%error, "a log that was set aside cannot be read"),
            }
        }
        *self.strays.logs.lock() = logs;
        Ok(())
    }

    /// Returns the number of logs that are set aside as strays. Does not access the disk.
    pub fn stray_count(&self) -> usize {
        let redundant = self.redundant_strays();
        self.strays.logs.lock().keys().filter(|id| !redundant.contains(*id)).count()
    }

    /// Returns the name of a stray log's topic, if the log exists and the name is known.
    pub(crate) fn stray_topic(&self, id: StrayId) -> Option<String> {
        self.strays.logs.lock().get(&id)?.topic.clone()
    }

    /// Lists the stray logs. Reads the disk, because an operator may have moved directories.
    pub(crate) fn list_strays(&self) -> Result<Vec<StrayLog>, LogError> {
        self.load_strays()?;
        let redundant = self.redundant_strays();
        let logs = self.strays.logs.lock();
        let listed =
            logs.iter().filter(|(id, _)| !redundant.contains(*id)).map(|(id, description)| StrayLog {
                id: *id,
                topic: description.topic.clone(),
                last_epoch: description.last_epoch,
                end: description.end,
                start: description.recovery_point.map_or(Offset::ZERO, |point| point.log_start),
                bytes: description.bytes,
                directory: self.stray_dir(*id).display().to_string(),
            });
        Ok(listed.collect())
    }

    /// Sets a log aside, and returns its new path. `open_log` is the log itself if it is open.
    pub(crate) fn set_stray_aside(
        &self,
        topic: &str,
        partition: TopicPartition,
        adoption_epoch: Option<LeaderEpoch>,
        is_provisional: bool,
        open_log: Option<&mut Log>,
    ) -> Result<PathBuf, LogError> {
        let from = self.path().join(dir_name(topic, partition.partition));
        let mut point = self.recovery_points().point(partition);
        let was_killed = !self.last_run().was_clean && self.last_run().is_page_cache_intact;
        // Flush the records that are only in the page cache, so that a power loss cannot take them later.
        if (open_log.is_some() || was_killed)
            && let Some(point) = &mut point
            && let Some(synced) = derive_recovery_point(self.context(), &from)?
            && synced.flushed > point.flushed
        {
            point.flushed = synced.flushed;
            point.position = synced.position;
        }
        let description = StrayDescription {
            topic: Some(topic.to_owned()),
            adoption_epoch,
            is_for_election: adoption_epoch.is_some(),
            is_provisional,
            ..self.describe_segments(&from, point)?
        };
        self.write_description(&from, &description)?;
        let copy = self.stray_copies(partition).last().map_or(1, |(id, _)| id.copy.saturating_add(1));
        let id = StrayId { partition, copy };
        let to = self.stray_dir(id);
        self.move_aside(&from, &to, partition, open_log)?;
        if is_provisional {
            self.strays.redundant.lock().insert(id, LeaderWatch::default());
        }
        self.strays.logs.lock().insert(id, description);
        Ok(to)
    }

    /// Returns the provisional strays whose partitions have a leader.
    pub(crate) fn redundant_strays(&self) -> SortedSet<StrayId> {
        self.strays.redundant.lock().keys().copied().collect()
    }

    /// Returns the strays that are deleted once their partitions' leaders are known to be alive.
    pub(crate) fn provisional_strays(&self) -> Vec<StrayId> {
        let logs = self.strays.logs.lock();
        logs.iter().filter(|(_, description)| description.is_provisional).map(|(id, _)| *id).collect()
    }

    /// Starts, suspends or durably cancels the deletion of a provisional stray.
    pub(crate) fn apply_stray_verdict(&self, id: StrayId, verdict: StrayVerdict) -> Result<(), LogError> {
        if verdict == StrayVerdict::Redundant {
            self.strays.redundant.lock().entry(id).or_default();
            return Ok(());
        }
        self.strays.redundant.lock().remove(&id);
        let known = self.strays.logs.lock().get(&id).cloned();
        if let (StrayVerdict::Permanent, Some(mut description)) = (verdict, known) {
            description.is_provisional = false;
            self.strays.logs.lock().insert(id, description.clone());
            self.write_description(&self.stray_dir(id), &description)?;
        }
        Ok(())
    }

    /// Schedules the removal of the redundant strays for which `is_confirmed` returns `true`. After a failure, the
    /// log is reported like any other stray.
    pub(crate) fn delete_redundant_strays(&self, is_confirmed: impl Fn(&mut LeaderWatch) -> bool) {
        for id in self.redundant_strays() {
            let is_due = self.strays.redundant.lock().get_mut(&id).is_some_and(&is_confirmed);
            if !is_due || self.is_history_interrupted() {
                continue;
            }
            let is_provisional = self.strays.logs.lock().get(&id).is_some_and(|log| log.is_provisional);
            if is_provisional {
                let dir = self.stray_dir(id);
                let renamed = self.rename_deleted(&dir, id.partition, false);
                if let Err(error) = renamed.map(drop).or_else(|_| remove_dir(self.disk(), &dir)) {
                    tracing::error!(%error, "failed to delete the log of a former replica");
                } else {
                    self.strays.logs.lock().remove(&id);
                }
            }
            self.strays.redundant.lock().remove(&id);
        }
    }

    /// Durably marks a stray log, so that [`DataDir::restore_adopted_stray`] moves it back once the controller
    /// has created its partition with the leader epoch `epoch`.
    pub(crate) fn prepare_stray_adoption(&self, id: StrayId, epoch: LeaderEpoch) -> Result<(), LogError> {
        let dir = self.stray_dir(id);
        let known = self.strays.logs.lock().get(&id).cloned();
        let mut description =
            known.ok_or_else(|| LogError::io("find", &dir)(io::ErrorKind::NotFound.into()))?;
        description.adoption_epoch = Some(epoch);
        description.is_for_election = false;
        description.is_provisional = false;
        self.write_description(&dir, &description)?;
        self.strays.logs.lock().insert(id, description);
        Ok(())
    }

    /// Moves the stray log back that was prepared for `partition`, which now has `state`. Returns
    /// `false` if there is none, or if the partition already has a log.
    pub(crate) fn restore_adopted_stray(
        &self,
        topic: &str,
        partition: TopicPartition,
        state: &PartitionState,
    ) -> Result<bool, LogError> {
        let prepared = self.stray_copies(partition).into_iter().rfind(|(_, description)| {
            let can_be_elected = state.leader.is_none() && description.last_epoch <= state.leader_epoch;
            description.adoption_epoch.is_some_and(|first| is_adopted_in(first, state.leader_epoch))
                && (can_be_elected || !description.is_for_election)
        });
        let Some((id, description)) = prepared else { return Ok(false) };
        if self.log_dir_entry(topic, partition.partition).topic_id == Some(partition.topic_id) {
            return Ok(false);
        }
        let from = self.stray_dir(id);
        let to = self.path().join(dir_name(topic, partition.partition));
        let point = match description.recovery_point {
            Some(point) => point,
            None => derive_recovery_point(self.context(), &from)?.unwrap_or_default(),
        };
        self.journal().revoke_all(partition)?;
        self.recovery_points().set(partition, point);
        self.recovery_points().write()?;
        self.disk().rename(&from, &to).map_err(LogError::io("rename", &from))?;
        self.strays.logs.lock().remove(&id);
        self.strays.adopted.lock().insert(partition);
        self.sync_dir()?;
        let description_path = to.join(DESCRIPTION_FILE);
        for path in [description_path.with_extension("new"), description_path] {
            // A log ignores these files if they remain.
            let _ = self.disk().remove(&path);
        }
        Ok(true)
    }

    /// Deletes a stray log. Succeeds if it is already gone, so that a request can be repeated.
    pub(crate) fn discard_stray(&self, id: StrayId) -> Result<(), LogError> {
        if !self.strays.logs.lock().contains_key(&id) {
            return Ok(());
        }
        let dir = self.stray_dir(id);
        remove_dir(self.disk(), &dir)?;
        self.strays.logs.lock().remove(&id);
        tracing::warn!(dir = %dir.display(), "deleted a log that was set aside, as an operator has ordered");
        self.sync_dir()
    }

    fn stray_dir(&self, id: StrayId) -> PathBuf {
        self.path().join(stray_dir_name(id))
    }

    fn stray_copies(&self, partition: TopicPartition) -> Vec<(StrayId, StrayDescription)> {
        let ids = StrayId { partition, copy: 0 }..=StrayId { partition, copy: u32::MAX };
        self.strays.logs.lock().range(ids).map(|(id, description)| (*id, description.clone())).collect()
    }

    fn write_description(&self, dir: &Path, description: &StrayDescription) -> Result<(), LogError> {
        let path = dir.join(DESCRIPTION_FILE);
        let text = serde_json::to_vec(description).expect("a description has only strings and numbers");
        replace_file(self.disk(), &path, &text).map_err(LogError::io("write", &path))
    }

    /// Determines the size of the log in `dir`, and the end that it will have after its recovery. Changes no file.
    fn describe_segments(
        &self,
        dir: &Path,
        recovery_point: Option<RecoveryPoint>,
    ) -> Result<StrayDescription, LogError> {
        let entries = self.disk().list(dir).map_err(LogError::io("list", dir))?;
        let mut segments: SortedMap<Offset, u64> = entries
            .iter()
            .filter_map(|entry| Some((parse_file_name(&entry.name, LOG_EXTENSION)?, entry.len)))
            .collect();
        let bytes = segments.values().sum();
        if let Some(point) = recovery_point
            && let Some(torn) =
                self.find_torn_tail(dir, &segments, point.position).map_err(LogError::io("read", dir))?
        {
            segments.retain(|base, _| *base < torn.segment);
            segments.insert(torn.segment, torn.position);
        }
        let mut end = segments.last_key_value().map_or(Offset::ZERO, |(base, _)| *base);
        let mut last_epoch = LeaderEpoch::NONE;
        for (base, len) in segments.iter().rev() {
            let file = self.segment_file(dir, *base);
            let batches = HeaderIter::new(&file, 0, *len).map_err(LogError::io("read", dir))?;
            if let Some(last) = batches.map_while(Result::ok).last() {
                last_epoch = last.header.leader_epoch;
                end = end.max(last.header.next_offset());
                break;
            }
        }
        Ok(StrayDescription {
            topic: None,
            last_epoch,
            end,
            bytes,
            recovery_point,
            adoption_epoch: None,
            is_for_election: false,
            is_provisional: false,
        })
    }

    /// Returns the position of the first invalid batch or gap after `flushed`. A power loss can leave valid
    /// headers after it, which would make the log look longer than another, complete copy.
    fn find_torn_tail(
        &self,
        dir: &Path,
        segments: &SortedMap<Offset, u64>,
        flushed: LogPosition,
    ) -> io::Result<Option<LogPosition>> {
        let mut valid_end = flushed;
        let mut next_offset = None;
        for (&base, &len) in segments.range(flushed.segment..) {
            if next_offset.is_some_and(|expected| expected != base) {
                return Ok(Some(valid_end));
            }
            let position = if base == flushed.segment { flushed.position.min(len) } else { 0 };
            valid_end = LogPosition { segment: base, position };
            let file = self.segment_file(dir, base);
            let mut batches = BatchScanner::new(&file, position, len, base, LeaderEpoch::NONE)?;
            while let ScannedBatch::Batch(batch, _) = batches.next()? {
                valid_end.position = batch.end();
                next_offset = Some(batch.header.next_offset());
            }
            if valid_end.position < len {
                return Ok(Some(valid_end));
            }
        }
        Ok(None)
    }

    fn segment_file(&self, dir: &Path, base: Offset) -> Arc<SegmentFile> {
        let path = dir.join(file_name(base, LOG_EXTENSION));
        SegmentFile::existing(self.context().disk.clone(), self.context().files.clone(), path)
    }
}
