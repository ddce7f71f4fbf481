//! Writes the journal's entries back into the segment files when a data directory is opened.
//!
//! The replay runs before any log is opened, and ends by removing the journal. Log recovery then finds the files
//! as if each acknowledgement had synced them. An interrupted replay is simply repeated.

use super::files::{RING_FILE, STATE_FILE};
use crate::storage::disk::OpenMode;
use crate::storage::log::error::is_data_loss;
use crate::storage::log::identity::{self, METADATA_FILE};
use crate::storage::log::rebuilding::{is_near_match, read_identity, sync_segment_files};
use crate::storage::log::removal::free_leftover_space;
use crate::storage::log::segment::{LOG_EXTENSION, file_name};
use crate::storage::log::{DataDir, LogError};
use highwater_core::guard;
use highwater_core::journal::{JournalScan, JournalState, SegmentName, SegmentWrite};
use std::io;
use std::path::Path;

/// The reason why a journal was not replayed completely.
#[derive(Debug, thiserror::Error)]
enum ReplayError {
    #[error(
        "{0}, so this node may lack acknowledged records. Check the disk. To start without those records, remove \
         the file {STATE_FILE}; partitions with other replicas fetch them again"
    )]
    Damaged(String),
    #[error(
        "{0}. The journal still has all records: free space or repair that file, and start again. To give up \
         one replica instead, move its directory out of the data directory"
    )]
    Interrupted(#[from] LogError),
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
        let unreadable = |name: &str, error: io::Error| {
            if is_data_loss(&error) {
                return ReplayError::Damaged(format!("the file {name} cannot be read: {error}"));
            }
            LogError::io("read", &self.path().join(name))(error).into()
        };
        let state = match files.read(STATE_FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            read => read.map_err(|error| unreadable(STATE_FILE, error))?,
        };
        let state = JournalState::decode(&state)
            .ok_or_else(|| ReplayError::Damaged(format!("the file {STATE_FILE} is damaged")))?;
        let scan =
            JournalScan::new(&state, &files.read(RING_FILE).map_err(|error| unreadable(RING_FILE, error))?);

        let segments = Vec::from_iter(scan.writes);
        let replayed =
            self.context().workers.map(&segments, |(name, writes)| self.replay_segment(name, writes));
        let bytes = replayed.into_iter().sum::<Result<u64, _>>()?;
        tracing::info!(segments = segments.len(), bytes, "replayed the journal");
        match scan.damaged_position {
            Some(position) => {
                Err(ReplayError::Damaged(format!("the file {RING_FILE} is damaged at byte {position}")))
            }
            None => Ok(()),
        }
    }

    /// Applies `writes` to a segment if it still exists, and returns the number of bytes written.
    fn replay_segment(&self, name: &SegmentName, writes: &[SegmentWrite]) -> Result<u64, LogError> {
        if !guard!(JournalEntryOfThisTopic, self.has_log_of(name)?) {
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

    fn write_and_sync(&self, path: &Path, writes: &[SegmentWrite]) -> io::Result<u64> {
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
            written += bytes.len() as u64;
        }
        file.sync_now()?;
        Ok(written)
    }
}
