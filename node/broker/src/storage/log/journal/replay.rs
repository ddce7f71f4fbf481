//! Writes the journal's entries back into the segment files when a data directory is opened.
//!
//! The replay runs before any log is opened, and ends by removing the journal. Log recovery then finds the files
//! as if each acknowledgement had synced them. An interrupted replay is simply repeated.

use super::files::{JournalFiles, RING_FILE, STATE_FILE};
use super::{Journal, JournaledSegment};
use crate::storage::disk::OpenMode;
use crate::storage::log::error::is_data_loss;
use crate::storage::log::identity::{self, METADATA_FILE};
use crate::storage::log::rebuilding::{is_near_match, read_identity, sync_segment_files};
use crate::storage::log::removal::free_leftover_space;
use crate::storage::log::segment::{LOG_EXTENSION, file_name};
use crate::storage::log::{DataDir, LogContext, LogError, RecoveryPoint};
use highwater_core::batch::complete_batches;
use highwater_core::guard;
use highwater_core::journal::{JournalScan, JournalState, LogPosition, SegmentName, SegmentWrite};
use std::io;
use std::path::Path;

/// The reason why a journal was not replayed completely.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(
        "{0}, so this node may lack acknowledged records. Check the disk. To start without those records, remove \
         the file {STATE_FILE}; partitions with other replicas fetch them again. In the remaining partitions, \
         committed transactions may then be incomplete"
    )]
    Damaged(String),
    #[error(
        "{0}. The journal still has all records: free space or repair that file, and start again. To give up \
         one replica instead, move its directory out of the data directory"
    )]
    Interrupted(#[from] LogError),
}

impl JournalFiles {
    /// Reads the journal, or returns `None` if there is none.
    fn scan(&self) -> Result<Option<JournalScan>, ReplayError> {
        let unreadable = |name: &str, error: io::Error| {
            if is_data_loss(&error) {
                return ReplayError::Damaged(format!("the file {name} cannot be read: {error}"));
            }
            LogError::io("read", &self.dir.join(name))(error).into()
        };
        let state = match self.read(STATE_FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| unreadable(STATE_FILE, error))?,
        };
        let state = JournalState::decode(&state)
            .ok_or_else(|| ReplayError::Damaged(format!("the file {STATE_FILE} is damaged")))?;
        let ring = self.read(RING_FILE).map_err(|error| unreadable(RING_FILE, error))?;
        Ok(Some(JournalScan::new(&state, &ring)))
    }
}

fn check_intact(scan: &JournalScan) -> Result<(), ReplayError> {
    match scan.damaged_position {
        Some(position) => {
            Err(ReplayError::Damaged(format!("the file {RING_FILE} is damaged at byte {position}")))
        }
        None => Ok(()),
    }
}

/// Verifies the journal in the data directory `dir` without changing any file. Returns the bytes of records that
/// the next start will replay.
pub fn verify_journal(context: LogContext, dir: &Path) -> Result<u64, ReplayError> {
    let files = JournalFiles { context, dir: dir.to_owned() };
    if files.was_state_removed_by_hand() {
        let cause = format!("the file {STATE_FILE} is missing, so the next start discards the journal");
        return Err(ReplayError::Damaged(cause));
    }
    let Some(scan) = files.scan()? else { return Ok(0) };
    check_intact(&scan)?;
    Ok(scan.writes.values().flatten().map(|write| write.bytes.len() as u64).sum())
}

impl Journal {
    /// Writes the entries of `segment` to its file again, and syncs it. The kernel has dropped those bytes after a
    /// sync that found the disk full, so a mere retry would succeed without writing them (ST-01).
    pub(super) fn rewrite(&self, segment: &JournaledSegment) -> io::Result<()> {
        // The lock makes a log wait before it truncates or replaces these bytes.
        let _revocations = self.stored_state.lock();
        let scan = self.files.scan().map_err(io::Error::other)?.ok_or(io::ErrorKind::NotFound)?;
        check_intact(&scan).map_err(io::Error::other)?;
        let file = segment.file.handle()?;
        let path = segment.file.path();
        for (name, writes) in &scan.writes {
            if name.partition == segment.partition && path.ends_with(file_name(name.base, LOG_EXTENSION)) {
                writes.iter().try_for_each(|write| file.write_now(write.position, &write.bytes))?;
            }
        }
        file.sync_now()
    }
}

impl DataDir {
    /// Replays and removes the journal, if there is one. Leaves it in place after any error.
    pub(in crate::storage::log) fn recover_journal(&self) -> io::Result<()> {
        self.make_journal_redundant().map_err(io::Error::other)?;
        self.journal().files.remove().map_err(io::Error::other)
    }

    /// Ensures that every journaled record is durable in its segment.
    fn make_journal_redundant(&self) -> Result<(), ReplayError> {
        // The recovery points retain the broker epoch only while no unsynced write can have been lost.
        let are_writes_intact = self.last_run().broker_epoch.is_some();
        match self.replay_journal() {
            Err(ReplayError::Damaged(cause)) if are_writes_intact => {
                tracing::warn!(
                    cause,
                    "the journal is damaged, but the logs do not need it after a process crash. Check the disk"
                );
                for log in self.logs()? {
                    sync_segment_files(
                        self.disk(),
                        &self.path().join(identity::dir_name(&log.topic, log.partition)),
                    )?;
                }
                Ok(())
            }
            Err(ReplayError::Interrupted(error)) if error.is_disk_full() => {
                self.take_deleted().iter().try_for_each(|log| self.remove_deleted(&log.dir))?;
                free_leftover_space(self.disk(), self.path());
                self.replay_journal()
            }
            replayed => replayed,
        }
    }

    fn replay_journal(&self) -> Result<(), ReplayError> {
        let files = &self.journal().files;
        let Some(scan) = files.scan()? else {
            if files.was_state_removed_by_hand() && !self.last_run().is_page_cache_intact {
                self.journal().was_discarded.store(true, super::Relaxed);
                tracing::warn!(
                    "discarding a journal without the file {STATE_FILE}. If that file was removed after a power \
                     loss, this node may lack the newest durable records"
                );
            }
            return Ok(());
        };
        let integrity = check_intact(&scan);
        let segments = Vec::from_iter(scan.writes);
        let replayed =
            self.context().workers.map(&segments, |(name, writes)| self.replay_segment(name, writes));
        let replayed = replayed.into_iter().collect::<Result<Vec<_>, _>>()?;
        let mut bytes = 0;
        let mut has_missing_log = false;
        for ((name, writes), count) in segments.iter().zip(replayed) {
            bytes += writes[..count].iter().map(|write| write.bytes.len()).sum::<usize>();
            // Recovery reports the records of a missing log as lost, so that no new record reuses their offsets.
            let is_missing = count == 0 && self.is_flushed_log_missing(name.partition, &name.directory);
            let durable = if is_missing { &writes[..] } else { &writes[..count] };
            // A damaged journal can leave holes, at which recovery must truncate once the operator allows it.
            if let (Ok(()), Some(last)) = (&integrity, durable.last()) {
                self.raise_recovery_point(name, last);
            }
            has_missing_log |= is_missing;
        }
        if bytes > 0 || has_missing_log {
            self.journal().store_recovery_points();
        }
        tracing::info!(segments = segments.len(), bytes, "replayed the journal");
        integrity
    }

    /// Records that a log is synced up to the end of `write`. A log stages an entry only after durable bytes.
    fn raise_recovery_point(&self, name: &SegmentName, write: &SegmentWrite) {
        let Some((last, _)) = complete_batches(write.bytes.clone().into()).last() else { return };
        let point = self.recovery_points().point(name.partition).unwrap_or_default();
        if last.next_offset() > point.flushed {
            let position =
                LogPosition { segment: name.base, position: write.position + write.bytes.len() as u64 };
            self.recovery_points()
                .set(name.partition, RecoveryPoint { flushed: last.next_offset(), position, ..point });
        }
    }

    /// Applies `writes` to a segment if it still exists, and returns how many of them it has applied.
    fn replay_segment(&self, name: &SegmentName, writes: &[SegmentWrite]) -> Result<usize, LogError> {
        if !guard!(JournalEntryOfThisTopic, self.has_log_of(name)?) {
            tracing::warn!(
                log = name.directory,
                "discarding the journaled records of a log that is gone. This is expected if the topic was deleted \
                 or the replica was reassigned; otherwise this node has lost them"
            );
            return Ok(0);
        }
        let path = self.path().join(&name.directory).join(file_name(name.base, LOG_EXTENSION));
        self.write_and_sync(&path, writes).map_err(LogError::io("write", &path))
    }

    /// Whether the directory of `name` still belongs to the topic that wrote the entries.
    fn has_log_of(&self, name: &SegmentName) -> Result<bool, LogError> {
        let path = self.path().join(&name.directory).join(METADATA_FILE);
        let text = read_identity(self.disk(), &path)?;
        // Accept the same damage that `DataDir::repair_identity` repairs later.
        let is_same_id = is_near_match(&text, identity::encode(name.partition.topic_id).as_bytes());
        Ok(is_same_id
            || match identity::decode(&text) {
                Some(stored_id) => stored_id == name.partition.topic_id,
                None => self.recovery_points().point(name.partition).is_some(),
            })
    }

    fn write_and_sync(&self, path: &Path, writes: &[SegmentWrite]) -> io::Result<usize> {
        let file = match self.disk().open(path, OpenMode::Write) {
            // A segment's name is durable before its first entry, so the segment was deleted.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            opened => opened?,
        };
        let mut written = 0;
        for SegmentWrite { position, bytes } in writes {
            if *position > file.len()? {
                tracing::error!(
                    file = %path.display(),
                    position,
                    "a segment lacks records that were durable, so the journal cannot restore the later ones"
                );
                break;
            }
            file.write_now(*position, bytes)?;
            written += 1;
        }
        file.sync_now()?;
        Ok(written)
    }
}
