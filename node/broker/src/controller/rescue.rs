//! Recovers a lost quorum from the data directory of one stopped node. [`highwater_core::metadata::rescue`]
//! decides the new metadata; this module reads and writes the files.
//!
//! The recovery consists of one file: a snapshot far beyond the end of the log, with this node as the only
//! voter. The next startup resets the log to that snapshot, as it does for a fetched snapshot. An interruption
//! therefore leaves either the old quorum or the new one.

use super::bootstrap::to_peer_address;
use super::salvage::{self, SalvagedMetadata};
use super::vote_file::{self, VoteState};
use super::{InitialController, MetadataError, recovery, repair, snapshot};
use crate::registration::peer_address;
use crate::start::features::FINALIZED;
use crate::storage::disk::{Disk, OpenMode};
use crate::storage::log::{DataDir, LogError, METADATA_FILE, dir_name};
use highwater_core::cell::quorum::SnapshotToWrite;
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::metadata::rescue::{LocalPartitionLog, RescuedMetadata, SurvivingNode};
use highwater_core::metadata::{Controller, METADATA_TOPIC, MetadataImage};
use highwater_core::quorum::{Lineage, ReplicaKey, SnapshotId, Voter, VoterSet, recovery_epoch};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_core::transport::{PEER_LISTENER, PeerAddress};
use std::io;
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
    /// The other voters of the lost quorum, with their peer addresses if known.
    pub other_voters: SortedMap<BrokerId, Option<PeerAddress>>,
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
    /// Whether no recovery is needed, because the node is already the only voter and its metadata are intact.
    pub is_unnecessary: bool,
    snapshot: SnapshotId,
    voters: VoterSet,
    vote: VoteState,
    now: Timestamp,
}

impl RescuePlan {
    /// Reads a stopped node's data directory and plans how to make the node the only voter of a new quorum.
    /// Changes the directory no more than a normal startup would, which truncates a torn batch.
    pub fn plan(data_dir: &DataDir, id: BrokerId, now: Timestamp) -> Result<Self, RescueError> {
        let vote = match vote_file::read(&*data_dir.context().disk, data_dir.path()) {
            Err(error) if !vote_file::is_damage(&error) => return Err(MetadataError::Vote(error).into()),
            read => read.ok().flatten().unwrap_or_default(),
        };
        let me = ReplicaKey { id, directory_id: vote.replica.unwrap_or(data_dir.directory_id()) };
        let mut salvaged = longest_copy(data_dir, now)?;
        let known_end = salvaged.image.offset();
        let has_no_metadata = salvaged.image.cluster_id().is_none();
        if has_no_metadata {
            salvaged.damaged.get_or_insert_with(|| repair::log_dir(data_dir.path()));
        }
        let logs = if salvaged.damaged.is_some() { local_partitions(data_dir)? } else { Vec::new() };
        if has_no_metadata {
            let cluster_id = data_dir.cluster_id().ok_or(RescueError::Empty)?;
            if logs.is_empty() && salvaged.damaged == Some(repair::log_dir(data_dir.path())) {
                return Err(RescueError::Empty);
            }
            let bootstrap_plan = Controller::new(salvaged.image.clone()).plan_cluster(&cluster_id, FINALIZED);
            salvaged.image = salvaged.image.replayed(&bootstrap_plan.records);
        }
        let other_voters = other_voters(data_dir, &salvaged, id);
        let lost_voters: Vec<BrokerId> = other_voters.keys().copied().collect();
        let history_lost_at = has_no_metadata.then_some(now);
        let survivor = SurvivingNode { id, lost_voters: &lost_voters, logs: &logs, history_lost_at };
        let epoch = recovery_epoch(salvaged.last_epoch.max(vote.vote.epoch), id);
        let epoch = epoch.ok_or(RescueError::NoEpochLeft)?;
        let rescued = survivor.rescue(&salvaged.image);
        // A log from a release without cluster support records no voters.
        let is_sole = other_voters.is_empty() && (salvaged.voters.is_empty() || salvaged.voters.contains(me));
        Ok(Self {
            me,
            other_voters,
            known_end,
            changed_at: salvaged.changed_at,
            is_unnecessary: is_sole && salvaged.damaged.is_none(),
            snapshot: SnapshotId { end: rescued.image.offset(), epoch },
            voters: VoterSet::new([(id, as_voter(&salvaged, me))]),
            damaged: salvaged.damaged,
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
            lineage: Lineage::unknown_before(self.snapshot),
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

/// Returns the copy of the metadata in `data_dir` whose intact part reaches the highest offset. The candidates
/// are the current metadata log and the damaged logs that earlier startups renamed to `metadata.N-damaged`. A
/// renamed log can be the longest if the node never finished fetching its replacement.
fn longest_copy(data_dir: &DataDir, now: Timestamp) -> Result<SalvagedMetadata, MetadataError> {
    let (disk, path) = (&*data_dir.context().disk, data_dir.path());
    let mut longest = salvage::read_metadata(disk, &repair::log_dir(path))?;
    // Files that are individually readable may still be incomplete or contradict each other.
    if longest.damaged.is_none() && recovery::is_damaged(data_dir, now)? {
        longest.damaged = Some(repair::log_dir(path));
    }
    let list_error = |source: io::Error| LogError::Io { what: "list", path: path.to_owned(), source };
    for dir in repair::damaged_logs(disk, path).map_err(list_error)? {
        let mut copy = salvage::read_metadata(disk, &dir)?;
        if copy.image.offset() > longest.image.offset() {
            copy.damaged.get_or_insert(dir);
            longest = copy;
        }
    }
    Ok(longest)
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

/// Returns the lost quorum's voters other than `me`, with their addresses if known. If the salvaged metadata
/// name no voters, uses the controllers with which the directory was formatted.
fn other_voters(
    data_dir: &DataDir,
    salvaged: &SalvagedMetadata,
    me: BrokerId,
) -> SortedMap<BrokerId, Option<PeerAddress>> {
    let mut voters = SortedMap::new();
    for (id, voter) in salvaged.voters.iter() {
        let registered = || salvaged.image.broker(id).and_then(|broker| peer_address(broker));
        voters.insert(id, voter.endpoints.first().map(to_peer_address).or_else(registered));
    }
    if voters.is_empty() {
        let configured = InitialController::split(data_dir.initial_controllers().unwrap_or_default());
        for controller in configured.unwrap_or_default() {
            voters.insert(controller.id, Some(controller.address()));
        }
    }
    voters.remove(&me);
    voters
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
