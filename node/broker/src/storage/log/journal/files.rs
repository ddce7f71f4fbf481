//! Creates, reads and removes the journal's files.
//!
//! The journal exists exactly while its state file does. For at least that time the data directory has format 2,
//! so that a release without a journal refuses it instead of losing the acknowledged records.

use crate::storage::disk::{Disk, DiskFile, OpenMode, read_all, replace_file};
use crate::storage::log::owner::{DataDirFormat, set_format};
use crate::storage::log::{LogContext, LogError};
use highwater_core::journal::{BLOCK_BYTES, JournalState, unused_block};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

pub(super) const RING_FILE: &str = "journal";
/// The name of the file that exists exactly while a data directory has a journal.
pub const STATE_FILE: &str = "journal-state";
/// The file in which [`replace_file`] keeps the previous state.
const PREVIOUS_STATE_FILE: &str = "journal-state.new";

/// The largest value of `highwater.journal.bytes`. A replay reads no larger file.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The size of the writes that fill a new ring. Larger ones would create large pages in the page cache, which
/// make each later write of a block more expensive.
const FILL_WRITE_BYTES: u64 = 16 << 10;
/// The bytes after which a new ring is synced, so that other syncs never queue behind more.
const FILL_SYNC_BYTES: u64 = 2 << 20;

#[derive(Debug)]
pub(super) struct JournalFiles {
    pub(super) context: LogContext,
    pub(super) dir: PathBuf,
}

impl JournalFiles {
    fn disk(&self) -> &dyn Disk {
        &*self.context.disk
    }

    /// Creates an empty journal with `state`, and returns the ring's file.
    pub(super) fn create(&self, state: &JournalState) -> Result<Arc<dyn DiskFile>, LogError> {
        // A failed attempt may have left a state file, which must never describe an incomplete ring.
        self.remove()?;
        let path = self.dir.join(RING_FILE);
        self.fill_ring(state.ring_bytes()).map_err(LogError::io("create", &path))?;
        self.sync_dir()?;
        set_format(self.disk(), &self.dir, DataDirFormat::WithJournal)?;
        // The second write allocates the alternate file, so that later writes succeed on a full disk.
        self.write_state(state)?;
        self.write_state(state)?;
        self.disk().open(&path, OpenMode::Write).map_err(LogError::io("open", &path))
    }

    /// Writes every block of the ring. A sync of blocks that are merely preallocated would also have to commit
    /// the file system's metadata, which takes three times as long.
    fn fill_ring(&self, len: u64) -> io::Result<()> {
        let disk = self.disk().without_spare_room().unwrap_or_else(|| self.context.disk.clone());
        let file = disk.open(&self.dir.join(RING_FILE), OpenMode::CreateNew)?;
        let blocks = unused_block().repeat(FILL_WRITE_BYTES as usize / BLOCK_BYTES);
        for position in (0..len).step_by(blocks.len()) {
            let end = len.min(position + FILL_WRITE_BYTES);
            file.write_now(position, &blocks[..(end - position) as usize])?;
            if end == len || end.is_multiple_of(FILL_SYNC_BYTES) {
                file.sync_now()?;
            }
        }
        Ok(())
    }

    pub(super) fn write_state(&self, state: &JournalState) -> Result<(), LogError> {
        let path = self.dir.join(STATE_FILE);
        replace_file(self.disk(), &path, &state.encode()).map_err(LogError::io("write", &path))
    }

    pub(super) fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        read_all(self.disk(), &self.dir.join(name), FILE_BYTES_MAX)
    }

    /// Removes the journal, or what an interrupted creation or removal has left of it.
    pub(super) fn remove(&self) -> Result<(), LogError> {
        // The previous state goes first; see `was_state_removed_by_hand`.
        self.remove_file(PREVIOUS_STATE_FILE)?;
        let had_state = self.remove_file(STATE_FILE)?;
        if had_state || self.exists(RING_FILE) {
            // The logs stop revoking entries now, so a power loss must not bring the state file back.
            self.sync_dir()?;
        }
        self.remove_file(RING_FILE)?;
        set_format(self.disk(), &self.dir, DataDirFormat::WithoutJournal)
    }

    /// Whether the state file is missing beside its predecessor. An interrupted removal never leaves that.
    pub(super) fn was_state_removed_by_hand(&self) -> bool {
        self.exists(PREVIOUS_STATE_FILE) && !self.exists(STATE_FILE)
    }

    fn exists(&self, name: &str) -> bool {
        let opened = self.disk().open(&self.dir.join(name), OpenMode::Read);
        !opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Removes a file, and returns whether it existed.
    fn remove_file(&self, name: &str) -> Result<bool, LogError> {
        if !self.exists(name) {
            return Ok(false);
        }
        let path = self.dir.join(name);
        self.disk().remove(&path).map_err(LogError::io("remove", &path))?;
        Ok(true)
    }

    fn sync_dir(&self) -> Result<(), LogError> {
        self.disk().sync_dir(&self.dir).now().map_err(LogError::io("sync", &self.dir))
    }
}
