//! Detects that somebody has removed the data directory or a replica's files while the node runs. Writes to open files
//! would not reveal that, so such a replica stays in sync although it ends with the process.

use crate::partition::Partition;
use crate::storage::disk::OpenMode;
use crate::storage::log::DataDir;
use crate::view::NodeView;
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedSet;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::io;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The number of replicas that one check visits, which bounds its cost on a node with many partitions.
const REPLICAS_PER_CHECK: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct RemovedFilesCheck(Mutex<CheckState>);

#[derive(Debug, Default)]
struct CheckState {
    due_at: Option<Instant>,
    /// The position in the list of local replicas at which the next check starts.
    cursor: usize,
    removed: SortedSet<TopicPartition>,
}

impl RemovedFilesCheck {
    /// Returns the number of replicas whose oldest or newest segments were missing at their last check.
    pub(super) fn removed_count(&self) -> usize {
        self.0.lock().removed.len()
    }

    /// Checks the directory and the next replicas, if a check is due. Waits for the disk.
    pub(super) fn run_if_due(&self, now: Instant, view: &NodeView, data_dir: &DataDir) {
        let (cursor, removed) = {
            let mut state = self.0.lock();
            if now < *state.due_at.get_or_insert(now + CHECK_INTERVAL) {
                return;
            }
            (state.cursor, state.removed.clone())
        };
        data_dir.check_presence();
        let replicas = view.partition_table().all();
        let next = cursor..cursor + REPLICAS_PER_CHECK;
        let selected = replicas
            .iter()
            .enumerate()
            .filter(|(index, it)| next.contains(index) || removed.contains(&it.id()));
        // The second attempt excludes a segment that was deleted or moved after its path was read.
        let missing = selected.filter(|(_, it)| (0..2).all(|_| is_segment_missing(it, data_dir)));
        let removed = missing.map(|(_, it)| it.id()).collect();
        let cursor = if next.end < replicas.len() { next.end } else { 0 };
        *self.0.lock() = CheckState { due_at: Some(now + CHECK_INTERVAL), cursor, removed };
    }
}

fn is_segment_missing(replica: &Partition, data_dir: &DataDir) -> bool {
    let paths = replica.inspect(|_, log| log.outer_segment_paths()).unwrap_or_default();
    paths.iter().any(|path| {
        let opened = data_dir.context().disk.open(path, OpenMode::Read);
        opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    })
}
