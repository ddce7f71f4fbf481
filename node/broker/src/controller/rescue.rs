//! Recovers a lost quorum from the data directory of one stopped node. [`highwater_core::metadata::rescue`]
//! decides the new metadata; this module reads and writes the files.
//!
//! The recovery consists of one file: a snapshot far beyond the end of the log, with this node as the only
//! voter. The next startup resets the log to that snapshot, as it does for a fetched snapshot. An interruption
//! therefore leaves either the old quorum or the new one.

use super::features::FINALIZED;
use super::salvage::{self, SalvagedMetadata};
use super::vote_file::{self, VoteState};
use super::{InitialController, MetadataError, continuity, recovery, repair, snapshot};
use crate::storage::disk::{Disk, OpenMode};
use crate::storage::log::{DataDir, LogError, METADATA_FILE, dir_name};
use highwater_core::cell::quorum::SnapshotToWrite;
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::metadata::rescue::{LocalPartitionLog, RescuedMetadata, SurvivingNode};
use highwater_core::metadata::{Controller, METADATA_TOPIC, MetadataImage};
use highwater_core::quorum::recovery_source::MetadataSummary;
use highwater_core::quorum::{
    Lineage, ObservedFork, ReplicaKey, SnapshotId, Voter, VoterSet, recovery_epoch,
};
use highwater_core::time::Timestamp;
use highwater_core::transport::PEER_LISTENER;
use std::path::{Path, PathBuf};

/// The reason why a quorum cannot be recovered from a data directory.
#[derive(Debug, thiserror::Error)]
pub enum RescueError {
    /// The directory's metadata files cannot be read or written.
    #[error("{0}")]
    Metadata(MetadataError),
    /// The directory contains no cluster metadata, and lacks either a cluster id or partitions from which to
    /// rebuild them.
    #[error("it has no metadata and no partitions: use the directory of a node that has survived")]
    Empty,
    /// The quorum has been recovered so often that no epoch is left.
    #[error("the quorum's epochs are used up: restore a backup into a new cluster")]
    NoEpochLeft,
}

impl From<MetadataError> for RescueError {
    fn from(error: MetadataError) -> Self {
        Self::Metadata(error)
    }
}

impl From<LogError> for RescueError {
    fn from(error: LogError) -> Self {
        Self::Metadata(error.into())
    }
}

/// A plan to recover a lost quorum from one node's data directory. [`RescuePlan::execute`] applies it.
#[derive(Debug)]
pub struct RescuePlan {
    /// The surviving node's identity in the quorum.
    pub me: ReplicaKey,
    /// The other voters of the lost quorum.
    pub other_voters: Vec<BrokerId>,
    /// The end offset of the metadata in this directory. Recovering from the survivor with the highest offset
    /// loses the least.
    pub known_end: Offset,
    /// The time of the last metadata change in this directory. `None` if the log has no batch after the
    /// snapshot.
    pub changed_at: Option<Timestamp>,
    /// The file or log directory in which the metadata are damaged or missing. `None` if the current metadata
    /// log is intact and is the copy that the recovery uses.
    pub damaged: Option<PathBuf>,
    /// The metadata for the new quorum.
    pub rescued: RescuedMetadata,
    /// Whether no recovery is needed, because the node is already the only voter and its metadata are intact and the newest.
    pub is_unnecessary: bool,
    /// See [`SurvivingNode::has_new_directory`].
    pub has_new_directory: bool,
    snapshot: SnapshotId,
    lineage: Lineage,
    voters: VoterSet,
    vote: VoteState,
    now: Timestamp,
}

/// The metadata and the vote in a stopped node's data directory.
#[derive(Debug)]
pub(super) struct LocalMetadata {
    me: ReplicaKey,
    vote: VoteState,
    copy: SalvagedMetadata,
    /// A node that has shown committed metadata which this copy lacks, and has not joined this history since.
    pub(super) forked_node: Option<BrokerId>,
}

impl LocalMetadata {
    /// Changes the directory no more than a normal startup would, which truncates a torn batch.
    pub(super) fn read(data_dir: &DataDir, id: BrokerId, now: Timestamp) -> Result<Self, RescueError> {
        let paths = recovery::QuorumPaths {
            disk: data_dir.context().disk.clone(),
            data_dir: data_dir.path().to_owned(),
            log_dir: repair::log_dir(data_dir.path()),
        };
        let vote = match vote_file::read(&*paths.disk, &paths.data_dir) {
            Err(error) if !vote_file::is_damage(&error) => return Err(MetadataError::Vote(error).into()),
            read => read.ok().flatten().unwrap_or_default(),
        };
        let me = ReplicaKey { id, directory_id: vote.replica.unwrap_or(data_dir.directory_id()) };
        let mut copy = salvage::longest_copy(data_dir)?;
        let end = copy.image.offset();
        let stored_end = continuity::read_committed_point(&paths).map_or(Offset::ZERO, |point| point.end);
        let is_sole_voter = copy.voters.keys().eq([me]);
        copy.committed =
            if is_sole_voter { end } else { copy.committed.max(vote.committed).max(stored_end).min(end) };
        let is_unresolved = |fork: &ObservedFork| {
            let broker_epoch = copy.image.broker(fork.replica.id).map(|broker| broker.epoch);
            fork.is_unresolved(copy.last_epoch, &copy.voters, broker_epoch)
        };
        let forked_node =
            continuity::read_observed_fork(&paths).filter(is_unresolved).map(|fork| fork.replica.id);
        // Files that are individually readable may still be incomplete or contradict each other.
        if copy.damaged.is_none()
            && (recovery::is_damaged(data_dir, now)? || copy.image.cluster_id().is_none())
        {
            copy.damaged = Some(paths.log_dir);
        }
        Ok(Self { me, vote, copy, forked_node })
    }

    pub(super) fn summary(&self, data_dir: &DataDir) -> MetadataSummary {
        summarize(data_dir, &self.copy, self.me.id)
    }
}

impl RescuePlan {
    /// Plans how to make a stopped node the only voter of a new quorum. The quorum starts from `newer`, the metadata
    /// of another node, if there are any.
    pub(super) fn plan(
        data_dir: &DataDir,
        local: LocalMetadata,
        newer: Option<SalvagedMetadata>,
        now: Timestamp,
    ) -> Result<Self, RescueError> {
        let LocalMetadata { me, vote, copy, .. } = local;
        let id = me.id;
        let known_end = copy.image.offset();
        let changed_at = copy.changed_at;
        let damaged = copy.damaged.clone();
        let is_local_usable = damaged.is_none() && newer.is_none();
        let mut salvaged = newer.unwrap_or(copy);
        let has_no_metadata = salvaged.image.cluster_id().is_none();
        // A local log must not override another node's metadata, in which its topic may have been deleted or recreated.
        let logs = if salvaged.damaged.is_some() { local_partitions(data_dir)? } else { Vec::new() };
        if has_no_metadata {
            let cluster_id = data_dir.cluster_id().ok_or(RescueError::Empty)?;
            if logs.is_empty() && salvaged.damaged == Some(repair::log_dir(data_dir.path())) {
                return Err(RescueError::Empty);
            }
            let bootstrap_plan = Controller::new(salvaged.image.clone()).plan_cluster(&cluster_id, FINALIZED);
            salvaged.image = salvaged.image.replayed(&bootstrap_plan.records);
        }
        let mut other_voters = summarize(data_dir, &salvaged, id).voters;
        other_voters.retain(|voter| *voter != id);
        let history_lost_at = has_no_metadata.then_some(now);
        let has_new_directory =
            salvaged.image.broker(id).is_some_and(|it| it.directory_id != data_dir.directory_id().0);
        let survivor =
            SurvivingNode { id, lost_voters: &other_voters, logs: &logs, history_lost_at, has_new_directory };
        let epoch = recovery_epoch(salvaged.last_epoch.max(vote.vote.epoch), id);
        let epoch = epoch.ok_or(RescueError::NoEpochLeft)?;
        let rescued = survivor.rescue(&salvaged.image);
        let snapshot = SnapshotId { end: rescued.image.offset(), epoch };
        // The stored commit point may belong to another copy than the one that was salvaged.
        let committed = if salvaged.damaged.is_some() { Offset::ZERO } else { salvaged.committed };
        // A log from a release without cluster support records no voters.
        let is_sole = other_voters.is_empty() && (salvaged.voters.is_empty() || salvaged.voters.contains(me));
        Ok(Self {
            me,
            other_voters,
            known_end,
            changed_at,
            is_unnecessary: is_sole && is_local_usable,
            has_new_directory,
            snapshot,
            lineage: salvaged.lineage.recovered(committed, snapshot),
            voters: VoterSet::new([(id, as_voter(&salvaged, me))]),
            damaged,
            rescued,
            vote,
            now,
        })
    }

    /// Applies the recovery: writes a metadata snapshot in which this node is the only voter, after setting a
    /// damaged log aside. The change is durable when this function returns.
    pub fn execute(&self, data_dir: &DataDir) -> Result<(), RescueError> {
        let (disk, path) = (&*data_dir.context().disk, data_dir.path());
        let log_dir = repair::log_dir(path);
        // Rewrite the vote file: if it were damaged, the node would give up its vote at startup.
        vote_file::write(disk, path, self.vote).map_err(MetadataError::Vote)?;
        if self.damaged.is_some() {
            repair::set_aside(data_dir)?;
            // Opening the log creates its directory, including the file that identifies its topic.
            let (mut log, _) = recovery::open_log(data_dir, self.now)?;
            log.close()?;
            data_dir.sync_dir()?;
        }
        sync_topic_id(disk, &log_dir)?;
        let contents = SnapshotToWrite {
            id: self.snapshot,
            image: self.rescued.image.clone().into(),
            voters: self.voters.clone(),
            lineage: self.lineage.clone(),
        };
        snapshot::write(disk, &log_dir, &contents, self.now).map_err(MetadataError::Snapshot)?;
        Ok(())
    }

    /// Returns the metadata image for the new quorum.
    pub const fn image(&self) -> &MetadataImage {
        &self.rescued.image
    }
}

/// Makes the file that identifies the topic of `log_dir` durable. A log syncs that file only with its first
/// records, and opening a log deletes all files of a directory that lacks it, including a snapshot.
fn sync_topic_id(disk: &dyn Disk, log_dir: &Path) -> Result<(), LogError> {
    let path = log_dir.join(METADATA_FILE);
    let synced = disk.open(&path, OpenMode::Write).and_then(|file| file.sync_now());
    synced.and_then(|()| disk.sync_dir(log_dir).now()).map_err(|source| LogError::Io {
        what: "sync",
        path,
        source,
    })
}

fn local_partitions(data_dir: &DataDir) -> Result<Vec<LocalPartitionLog>, LogError> {
    let mut partitions = Vec::new();
    for log_dir in data_dir.logs()?.into_iter().filter(|log_dir| log_dir.topic != METADATA_TOPIC) {
        // A broker ignores a partition directory that has no topic id.
        let Some(topic_id) = log_dir.topic_id else { continue };
        let dir = data_dir.path().join(dir_name(&log_dir.topic, log_dir.partition));
        let last_epoch = salvage::last_epoch(&*data_dir.context().disk, &dir)?;
        let id = TopicPartition { topic_id, partition: log_dir.partition };
        partitions.push(LocalPartitionLog { topic: log_dir.topic, id, last_epoch });
    }
    Ok(partitions)
}

/// Describes `copy`. If it names no voters, uses the controllers with which the directory was formatted.
fn summarize(data_dir: &DataDir, copy: &SalvagedMetadata, me: BrokerId) -> MetadataSummary {
    let mut summary = copy.summary(me);
    if summary.voters.is_empty() {
        let configured = InitialController::split(data_dir.initial_controllers().unwrap_or_default());
        for controller in configured.unwrap_or_default() {
            summary.voters.push(controller.id);
            summary.nodes.push((controller.id, Some(controller.address())));
        }
        summary.voters.sort_unstable();
    }
    summary
}

fn as_voter(salvaged: &SalvagedMetadata, me: ReplicaKey) -> Voter {
    let endpoints = match salvaged.voters.get(me.id) {
        Some(voter) => voter.endpoints.clone(),
        None => {
            let registered = salvaged.image.broker(me.id).and_then(|broker| broker.endpoint(PEER_LISTENER));
            registered.cloned().into_iter().collect()
        }
    };
    Voter { directory_id: me.directory_id, endpoints }
}
