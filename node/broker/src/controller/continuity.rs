//! The I/O with which a node verifies that the quorum continues its own history of the metadata.
//!
//! The file `committed-point` in the metadata log's directory identifies the records that the node has seen
//! committed:
//!
//! ```text
//!  CRC-32C of the point, big-endian │ postcard of a HistoryPoint │ perhaps the rest of a longer, earlier point
//! ```
//!
//! The node overwrites the file before it acts on a commit, so the point survives a kill. It does not sync the
//! file, which would double the cost of each commit. After a power loss, the node may therefore know only an
//! older point: the last one that the kernel wrote back, or that of the vote file or the snapshot.
//!
//! Three synced files beside it have the same framing. `observed-fork` contains the latest [`ObservedFork`],
//! `refused-point` the committed point at which the node last refused a controller, and `refused-recovery` an epoch of
//! the recovered quorum that the node has refused.

use super::recovery::QuorumPaths;
use super::snapshot::LoadedSnapshot;
use super::state::ControllerState;
use super::{ControllerCell, salvage, snapshot};
use crate::storage::disk::{DiskFile, OpenMode, read_exact_at, replace_file};
use highwater_core::batch::crc32c;
use highwater_core::ids::LeaderEpoch;
use highwater_core::metadata::{METADATA_TOPIC, RetentionFloor};
use highwater_core::quorum::{
    Containment, HistoryConflict, HistoryPoint, Lineage, ObservedFork, QuorumEvent, SnapshotId,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;

const COMMITTED_POINT_FILE: &str = "committed-point";
const OBSERVED_FORK_FILE: &str = "observed-fork";
const REFUSED_POINT_FILE: &str = "refused-point";
const REFUSED_RECOVERY_FILE: &str = "refused-recovery";
const FILE_BYTES_MAX: u64 = 512;

const FORKED_HISTORY: &str = "this node followed wiped or rolled-back controllers, or the quorum was recovered from a \
    node that did. Its logs may have other records than the other replicas at the same offsets, so it does not join. \
    Move its data directory away, keep that copy, and start the node with an empty directory. See \"A node from a \
    forked history\" in docs/lost-metadata.md";

/// Returns the stored point, or `None` if the file is missing or torn.
pub(super) fn read_committed_point(paths: &QuorumPaths) -> Option<HistoryPoint> {
    read_checksummed(&*paths.disk.open_volatile(&paths.log_dir.join(COMMITTED_POINT_FILE)).ok()?)
}

/// Returns the stored evidence of another history, or `None` if the file is missing or damaged.
pub(super) fn read_observed_fork(paths: &QuorumPaths) -> Option<ObservedFork> {
    read_fork_evidence(paths, OBSERVED_FORK_FILE)
}

/// Returns the point at which the node last refused a controller, or `None` if the file is missing or damaged.
pub(super) fn read_refused_point(paths: &QuorumPaths) -> Option<HistoryPoint> {
    read_fork_evidence(paths, REFUSED_POINT_FILE)
}

/// Returns an epoch of the recovered quorum that the node has refused, or `None` if the file is missing or damaged.
pub(super) fn read_refused_recovery(paths: &QuorumPaths) -> Option<LeaderEpoch> {
    read_fork_evidence(paths, REFUSED_RECOVERY_FILE)
}

fn read_fork_evidence<T: DeserializeOwned>(paths: &QuorumPaths, file_name: &str) -> Option<T> {
    read_checksummed(&*paths.disk.open(&paths.log_dir.join(file_name), OpenMode::Read).ok()?)
}

fn read_checksummed<T: DeserializeOwned>(file: &dyn DiskFile) -> Option<T> {
    let mut bytes = vec![0; usize::try_from(file.len().ok()?.min(FILE_BYTES_MAX)).ok()?];
    read_exact_at(file, &mut bytes, 0).ok()?;
    let (crc, body) = bytes.split_first_chunk::<4>()?;
    let (value, rest) = postcard::take_from_bytes(body).ok()?;
    (crc32c(&body[..body.len() - rest.len()]) == u32::from_be_bytes(*crc)).then_some(value)
}

fn encode_checksummed(value: &impl Serialize) -> Vec<u8> {
    let body = postcard::to_vec(value).expect("postcard can encode every point and fork");
    [&crc32c(&body).to_be_bytes()[..], &body].concat()
}

fn write_committed_point(paths: &QuorumPaths, point: HistoryPoint) -> io::Result<()> {
    let file = paths.disk.open_volatile(&paths.log_dir.join(COMMITTED_POINT_FILE))?;
    file.write_now(0, &encode_checksummed(&point))
}

impl ControllerCell {
    /// Returns the reason why this node follows no controller, if the controllers lack its metadata.
    pub fn history_conflict(&self) -> Option<HistoryConflict> {
        self.cell.lock().ok()?.cell.quorum().history_conflict()
    }

    /// Notifies the host if `events` show a conflict, whichever side leads, and stores the evidence of a fork. Must run
    /// without the quorum's lock.
    pub(super) fn report_history_conflict(&self, events: &[QuorumEvent]) {
        for event in events {
            match event {
                QuorumEvent::ForkObserved(fork) => self.queue_fork_evidence(OBSERVED_FORK_FILE, fork),
                QuorumEvent::HistoryRefused(_) => {
                    if let Some(Some(point)) = self.inspect(|quorum, _| quorum.refused_point()) {
                        self.queue_fork_evidence(REFUSED_POINT_FILE, &point);
                    }
                }
                QuorumEvent::RecoveryRefused(epoch) => self.queue_fork_evidence(REFUSED_RECOVERY_FILE, epoch),
                QuorumEvent::RecoveryContested(leader) => {
                    if let Some(host) = self.host.upgrade() {
                        host.on_recovery_contested(*leader);
                    }
                }
                _ => {}
            }
        }
        let peer = events.iter().find_map(|event| match event {
            QuorumEvent::HistoryRefused(conflict) => Some(conflict.leader),
            QuorumEvent::HistoryMissing(peer) => Some(*peer),
            _ => None,
        });
        if let Some(peer) = peer
            && let Some(host) = self.host.upgrade()
        {
            host.on_history_conflict(peer);
        }
    }

    fn queue_fork_evidence(&self, file_name: &'static str, evidence: &impl Serialize) {
        let Some(paths) = self.paths() else { return };
        let bytes = encode_checksummed(evidence);
        self.shell.jobs.submit(move || {
            if let Err(error) = replace_file(&*paths.disk, &paths.log_dir.join(file_name), &bytes) {
                tracing::warn!(%error, "failed to store that another node has different metadata");
            }
        });
    }

    /// Queues the write of the current commit point. Must precede the job that applies the committed records.
    pub(super) fn queue_committed_point(&self, state: &ControllerState) {
        let quorum = state.cell.quorum();
        // A sole voter follows no other node.
        if quorum.is_sole_voter() {
            return;
        }
        let point = quorum.committed_point();
        let paths = state.files.paths.clone();
        self.shell.jobs.submit(move || {
            if let Err(error) = write_committed_point(&paths, point) {
                tracing::warn!(%error, "failed to store the committed metadata offset; the next commit retries");
            }
        });
    }

    /// Installs a fetched snapshot. Unless it provably continues this node's history, the broker then sets aside
    /// the logs that the snapshot lacks, instead of deleting them.
    ///
    /// A node with records from a forked history halts before it replaces its metadata, and so at every start.
    pub(super) fn install_snapshot(&self, id: SnapshotId) {
        let Some(paths) = self.paths() else { return };
        let Some(committed) = self.inspect(|quorum, _| quorum.lineage_at(quorum.committed_point().end))
        else {
            return;
        };
        let fetched = snapshot::read_fetched(&*paths.disk, &paths.log_dir, id);
        let is_fork = fetched.as_ref().is_ok_and(|loaded| committed.is_fork_of_recovered(&loaded.lineage));
        if is_fork && self.may_have_partition_records() {
            return self.halt(FORKED_HISTORY);
        }
        let floors = fetched
            .as_ref()
            .map_or_else(|_| Vec::new(), |loaded| self.discarded_retention(loaded, &committed));
        let loaded = fetched.and_then(|loaded| {
            snapshot::install(&*paths.disk, &paths.log_dir, id)?;
            if loaded.lineage.find(committed.tip()) != Containment::Contained {
                self.data_dir.mark_history_interrupted().map_err(io::Error::other)?;
            }
            Ok(loaded)
        });
        self.run_step(|state, now| state.on_snapshot_installed(now, id, loaded));
        if let Some(host) = self.host.upgrade() {
            host.on_retention_discarded(floors);
        }
    }

    /// Returns the retention that the metadata on disk have, and that `fetched` lacks because a quorum recovery has
    /// discarded some of the `committed` history. After a crash, the image in memory is older than those metadata.
    fn discarded_retention(&self, fetched: &LoadedSnapshot, committed: &Lineage) -> Vec<RetentionFloor> {
        if fetched.lineage.find(committed.tip()) == Containment::Contained {
            return Vec::new();
        }
        match salvage::longest_copy(&self.data_dir) {
            Ok(local) if fetched.image.is_recovered_since(&local.image) => {
                RetentionFloor::between(&local.image, &fetched.image)
            }
            Ok(_) => Vec::new(),
            Err(error) => {
                tracing::warn!(%error, "cannot compare this node's retention settings with the fetched metadata");
                Vec::new()
            }
        }
    }

    fn may_have_partition_records(&self) -> bool {
        let Ok(logs) = self.data_dir.logs() else { return true };
        logs.iter()
            .filter(|log| log.topic != METADATA_TOPIC)
            .any(|log| self.data_dir.has_records(&log.topic, log.partition).unwrap_or(true))
    }
}
