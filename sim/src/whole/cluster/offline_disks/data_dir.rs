//! Reads and edits the files that belong to a node's data directory as a whole.

use super::edit;
use crate::shared::disk::SimDisk;
use crate::shared::rng::Rng;
use crate::whole::cluster::oracle_state;
use crate::whole::history::PartitionKey;
use crate::whole::machine::DATA_DIR;
use highwater_broker::storage::disk::Disk;
use highwater_broker::storage::log::{
    METADATA_FILE, RecoveryPoint, RecoveryPoints, decode_partition_metadata, parse_dir_name,
};
use highwater_core::ids::{PartitionIndex, TopicId};
use std::io;
use std::path::{Path, PathBuf};

pub(super) const OWNER_FILE: &str = "meta.properties";
pub(super) const OWNER_COPY_FILE: &str = "meta.properties.copy";
pub(super) const RECOVERY_POINTS_FILE: &str = "recovery-points";
const JOURNAL_FILE: &str = "journal";
const LOG_ENDS_FILE: &str = "log-ends";
const VOTE_FILE: &str = "quorum-state";

/// The name suffix of a log that its node has set aside.
pub(super) const QUARANTINE_SUFFIX: &str = "-damaged";

/// The data directory on a node's disk.
pub(super) struct DataDirFiles<'a>(pub(super) &'a SimDisk);

/// A directory in the data directory that has the name of a partition's log.
pub(super) struct LogDir {
    pub(super) topic: String,
    pub(super) partition: PartitionIndex,
    /// The id in the directory's `partition.metadata`, or `None` if that file is missing or unreadable.
    pub(super) topic_id: Option<TopicId>,
}

/// Returns the path of the entry `name` in the data directory.
pub(super) fn path_of(name: &str) -> PathBuf {
    Path::new(DATA_DIR).join(name)
}

/// Returns the name that the log of `key` has after its node has set it aside.
pub(super) fn quarantine_name(key: PartitionKey) -> String {
    format!("{}.{}{QUARANTINE_SUFFIX}", key.1, TopicId(key.0.0))
}

impl DataDirFiles<'_> {
    /// Returns the names of the directory's entries.
    pub(super) fn names(&self) -> Vec<String> {
        self.0.list(Path::new(DATA_DIR)).unwrap_or_default().into_iter().map(|entry| entry.name).collect()
    }

    pub(super) fn log_dirs(&self) -> Vec<LogDir> {
        let log_dir = |name: String| {
            let (topic, partition) = parse_dir_name(&name)?;
            let topic_id =
                decode_partition_metadata(&edit::read(self.0, &path_of(&name).join(METADATA_FILE)));
            Some(LogDir { topic: topic.to_owned(), partition, topic_id })
        };
        self.names().into_iter().filter_map(log_dir).collect()
    }

    /// Returns the number of metadata logs that the node has set aside.
    pub(super) fn quarantined_metadata_count(&self) -> usize {
        self.names().iter().filter(|name| name.starts_with("metadata.")).count()
    }

    /// Returns the stored recovery point of the log of `key`, or one at offset 0 if there is none.
    pub(super) fn recovery_point(&self, key: PartitionKey) -> RecoveryPoint {
        let (points, _) = RecoveryPoints::read(self.0, Path::new(DATA_DIR)).unwrap_or_default();
        points.get(&oracle_state::topic_partition_of(key)).copied().unwrap_or_default()
    }

    /// Returns the contents of the journal, which are empty if the node has none.
    pub(super) fn journal(&self) -> Vec<u8> {
        edit::read(self.0, &path_of(JOURNAL_FILE))
    }

    /// Whether every log has a readable topic id. A node needs those to rebuild `recovery-points`.
    pub(super) fn has_all_topic_ids(&self) -> bool {
        self.log_dirs().iter().all(|log| log.topic_id.is_some())
    }

    pub(super) fn damage_recovery_points(&self, rng: &mut Rng) -> io::Result<()> {
        edit::damage(self.0, &path_of(RECOVERY_POINTS_FILE), rng)
    }

    /// Damages either `meta.properties` or its copy. Does nothing unless the copy is up to date, which a full
    /// disk can prevent.
    pub(super) fn damage_owner(&self, rng: &mut Rng) -> io::Result<()> {
        if !self.has_current_owner_copy() {
            return Ok(());
        }
        let name = if rng.happens(300) { OWNER_COPY_FILE } else { OWNER_FILE };
        edit::damage(self.0, &path_of(name), rng)
    }

    /// Whether `meta.properties.copy` consists of the checksum and the text of `meta.properties`.
    pub(super) fn has_current_owner_copy(&self) -> bool {
        let text = edit::read(self.0, &path_of(OWNER_FILE));
        let checksum = highwater_core::batch::crc32c(&text).to_be_bytes();
        edit::read(self.0, &path_of(OWNER_COPY_FILE)) == [&checksum[..], &text].concat()
    }

    /// Truncates `log-ends` or overwrites one of its bytes.
    pub(super) fn damage_log_ends(&self, rng: &mut Rng) -> io::Result<()> {
        let file = self.0.open_volatile(&path_of(LOG_ENDS_FILE))?;
        let position = rng.within(0, file.len()?);
        if rng.happens(500) { file.truncate(position) } else { file.write_now(position, &[0x7f]) }
    }

    pub(super) fn clear_log_ends(&self) -> io::Result<()> {
        self.0.open_volatile(&path_of(LOG_ENDS_FILE))?.truncate(0)
    }

    pub(super) fn damage_vote(&self, rng: &mut Rng) -> io::Result<()> {
        let path = path_of(VOTE_FILE);
        edit::flip_bit(self.0, &path, 0..edit::read(self.0, &path).len() as u64, rng)
    }
}
