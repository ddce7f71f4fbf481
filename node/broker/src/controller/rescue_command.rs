//! The steps and refusals of `highwater cluster recover-quorum`, independent of the command line, so that the
//! simulator runs them on a simulated disk and network. [`super::rescue`] plans and writes the new metadata.

use super::metadata_copy::{MetadataCopyClient, ProbedNodes};
use super::rescue::{LocalMetadata, RescueError, RescuePlan};
use super::salvage::SalvagedMetadata;
use crate::runtime::clock::Clock;
use crate::storage::disk::{Disk, SpareBytes};
use crate::storage::log::{DataDir, DataDirConfig, DataDirError, LogContext, LogError, read_owner};
use highwater_client::Dial;
use highwater_core::ids::{BrokerId, DirectoryId, Offset, PartitionIndex};
use highwater_core::quorum::recovery_source::{
    CopyStatus, MetadataSummary, RecoveryObstacle, RecoverySource, UnknownCause,
};
use highwater_core::time::Timestamp;
use highwater_core::transport::PeerAddress;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The limit on open segment files. A recovery opens only the metadata log.
const OPEN_FILES_MAX: usize = 8;

/// How far [`RescueCommand::run`] goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RescueMode {
    /// Reports what a recovery may lose. Fails if another voter may still run, or a node has another history.
    DryRun,
    /// Recovers the quorum, unless another node is a [`RecoveryObstacle`].
    Execute,
    /// Recovers the quorum despite any obstacle, but still from the newest metadata that it can read.
    Force,
}

/// The reason why [`RescueCommand::run`] refuses or fails.
#[derive(Debug, thiserror::Error)]
pub enum RescueCommandError {
    /// The directory belongs to no node.
    #[error("{} is no node's data directory: it has no meta.properties", .0.display())]
    NotFormatted(PathBuf),
    /// Another process, presumably the node, holds the directory's lock.
    #[error("{error}: stop node {id} first")]
    InUse { id: BrokerId, error: DataDirError },
    /// The directory cannot be opened.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The mark of a clean shutdown cannot be written again.
    #[error(transparent)]
    CleanMark(LogError),
    /// Other voters may still run. A recovered quorum would supersede theirs, and the cluster would return to
    /// this node's metadata.
    #[error(
        "the quorum may not be lost: {}. If this node has reported that the controllers lack its metadata, stop them all, \
         and repeat this command here, whatever their offsets. Otherwise, if most voters can run, start them instead. If not, stop all that still run, and \
         recover from the one that knows most. If other programs have these addresses now, add --execute --force",
        describe(.0)
    )]
    VotersRunning(Vec<OtherNode>),
    /// Running nodes have committed metadata that the recovery would discard.
    #[error(
        "other nodes have another history of the metadata: {}. The controllers were wiped, rolled back or recovered twice. \
         To keep that history, stop such a node and run this command there. To discard it, add --execute --force",
        describe(.0)
    )]
    HistoriesDiverged(Vec<OtherNode>),
    /// A node that cannot be queried now had committed metadata that the recovery would discard.
    #[error(
        "node {0} had committed metadata that this node lacks when both last ran, so one of them has followed wiped or \
         rolled-back controllers, and their offsets are not comparable. If node {0} has logged \"lacks metadata that this \
         node has seen committed\", run this command there. To discard its metadata, add --execute --force"
    )]
    ForkObserved(BrokerId),
    /// Running nodes may have newer metadata, but do not send them.
    #[error(
        "other nodes may have newer metadata, but cannot be queried for them: {}. If they require TLS or \
         authentication, pass this node's settings with --config FILE. Otherwise they run an \
         older release, or hang. Stop them, run this command without --execute on each, and recover from the node with the \
         largest offset, unless it was wiped or rolled back, or has followed such a controller. \
         To accept the loss of their metadata, add --force",
        describe(.0)
    )]
    NodesUnreadable(Vec<OtherNode>),
    /// The download of the newest metadata has failed.
    #[error(
        "node {0} has newer metadata, but they cannot be fetched or are still changing: try again, or stop node {0} and run this \
         command there"
    )]
    FetchFailed(BrokerId),
    /// The new metadata cannot be planned or written.
    #[error("no quorum can be recovered from {}: {error}", .path.display())]
    Rescue { path: PathBuf, error: RescueError },
}

/// What the command has found out about another node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherNode {
    pub id: BrokerId,
    pub address: Option<PeerAddress>,
    pub status: CopyStatus,
    pub obstacle: Option<RecoveryObstacle>,
}

impl fmt::Display for OtherNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id;
        let Some(address) = &self.address else { return write!(f, "node {id} has no known address") };
        match self.status {
            CopyStatus::Covered { end } | CopyStatus::Diverged { end } => {
                write!(f, "node {id} of this cluster runs at {address}, with metadata up to offset {end}")
            }
            CopyStatus::Unknown(UnknownCause::Stopped) => {
                write!(f, "node {id} does not run at {address}, or has no metadata of this cluster")
            }
            CopyStatus::Unknown(UnknownCause::Unreachable) => {
                write!(f, "node {id} cannot be reached at {address}")
            }
            CopyStatus::Unknown(UnknownCause::Unidentified) => {
                write!(f, "a program listens at {address}, the address of node {id}")
            }
            CopyStatus::Unknown(UnknownCause::NotServed) => {
                write!(f, "node {id} of this cluster runs at {address}")
            }
        }
    }
}

fn describe(nodes: &[OtherNode]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// Identifies the metadata of a running node, from which a recovery starts instead of the local ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewerMetadata {
    pub node: BrokerId,
    pub end: Offset,
    pub changed_at: Option<Timestamp>,
}

/// What a data directory knows of its cluster, and what a recovery from it may lose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RescueReport {
    pub node: BrokerId,
    pub cluster_id: Option<String>,
    /// `false` if the node is already the only voter and its metadata are intact and the newest.
    pub is_needed: bool,
    /// Whether this run has made the node the only voter.
    pub is_executed: bool,
    /// See [`RescuePlan::known_end`].
    pub metadata_end: Offset,
    /// See [`RescuePlan::changed_at`].
    pub changed_at: Option<Timestamp>,
    /// See [`RescuePlan::damaged`].
    pub damaged: Option<PathBuf>,
    /// See [`RescuePlan::has_new_directory`].
    pub has_new_directory: bool,
    pub newer: Option<NewerMetadata>,
    pub other_nodes: Vec<OtherNode>,
    pub other_voters: Vec<BrokerId>,
    pub topic_count: usize,
    /// The topics that the damaged metadata lack, and that the recovery recreates from their logs.
    pub rebuilt_topics: Vec<String>,
    /// The partitions that this node is not eligible to lead, by topic name and index.
    pub waiting_partitions: Vec<(String, PartitionIndex)>,
}

/// One run of `recover-quorum` on the data directory of a stopped node.
#[derive(Debug)]
pub struct RescueCommand<D> {
    pub disk: Arc<dyn Disk>,
    pub data_dir: PathBuf,
    pub mode: RescueMode,
    /// Opens plain connections to the other nodes.
    pub dial: D,
    /// Opens connections with the node's TLS and authentication, if it has any.
    pub secure_dial: Option<D>,
    pub clock: Clock,
    /// A random id for a directory from a release without directory ids.
    pub directory_id_if_missing: DirectoryId,
}

/// The result of querying the other nodes.
#[derive(Default)]
struct ClusterFindings {
    other_nodes: Vec<OtherNode>,
    newer: Option<(NewerMetadata, SalvagedMetadata)>,
}

/// Returns the id of the node that owns `data_dir`, without changing the directory.
pub fn owner_of(disk: &dyn Disk, data_dir: &Path) -> Result<BrokerId, RescueCommandError> {
    let id = read_owner(disk, data_dir)?.and_then(|owner| owner.node_id);
    id.ok_or_else(|| RescueCommandError::NotFormatted(data_dir.to_owned()))
}

impl<D: Dial + Clone> RescueCommand<D> {
    /// Plans the recovery, and executes it if the mode allows that and it is needed. Holds the directory's lock
    /// throughout, so that the node cannot start.
    pub async fn run(self) -> Result<RescueReport, RescueCommandError> {
        let id = owner_of(&*self.disk, &self.data_dir)?;
        let data_dir = self.open_data_dir(id)?;
        let failed = |error| RescueCommandError::Rescue { path: self.data_dir.clone(), error };
        let local = LocalMetadata::read(&data_dir, id, self.clock.timestamp()).map_err(failed)?;
        let ClusterFindings { other_nodes, newer } = match data_dir.cluster_id() {
            Some(cluster_id) => self.query_cluster(id, cluster_id, &local.summary(&data_dir)).await?,
            None => ClusterFindings::default(),
        };
        // The metadata of a node that responds have been compared already.
        let has_responded = |id| {
            other_nodes.iter().any(|node| node.id == id && !matches!(node.status, CopyStatus::Unknown(_)))
        };
        if let Some(node) = local.forked_node.filter(|node| !has_responded(*node))
            && self.mode != RescueMode::Force
        {
            return Err(RescueCommandError::ForkObserved(node));
        }
        let (newer, newer_copy) = newer.unzip();
        let plan = RescuePlan::plan(&data_dir, local, newer_copy, self.clock.timestamp()).map_err(failed)?;
        let should_execute = self.mode != RescueMode::DryRun && !plan.is_unnecessary;
        if should_execute {
            // A dry run does not fail here, because the operator needs its offset to compare the nodes by hand.
            self.check(&other_nodes, RecoveryObstacle::Unreadable)
                .map_err(RescueCommandError::NodesUnreadable)?;
            let executed = plan.execute(&data_dir);
            restore_clean_mark(&data_dir)?;
            executed.map_err(failed)?;
        }
        Ok(RescueReport {
            is_executed: should_execute,
            newer,
            other_nodes,
            ..RescueReport::for_plan(&data_dir, &plan)
        })
    }

    /// Queries the other nodes, and downloads the newest metadata if they are newer than `local`, those of node `id`.
    async fn query_cluster(
        &self,
        id: BrokerId,
        cluster_id: String,
        local: &MetadataSummary,
    ) -> Result<ClusterFindings, RescueCommandError> {
        let client = MetadataCopyClient {
            dial: self.dial.clone(),
            secure_dial: self.secure_dial.clone(),
            clock: self.clock.clone(),
            node: id,
            cluster_id,
        };
        let ProbedNodes { probes, addresses } = client.probe_all(local).await;
        let source = RecoverySource { node: id, summary: local }.or_newer(&probes);
        let other_nodes = Vec::from_iter(probes.iter().map(|(id, probe)| OtherNode {
            id: *id,
            address: addresses.get(id).cloned(),
            status: source.status_of(probe),
            obstacle: source.obstacle(*id, probe),
        }));
        self.check(&other_nodes, RecoveryObstacle::RunningVoter)
            .map_err(RescueCommandError::VotersRunning)?;
        self.check(&other_nodes, RecoveryObstacle::Diverged)
            .map_err(RescueCommandError::HistoriesDiverged)?;
        let node = source.node;
        if node == id {
            return Ok(ClusterFindings { other_nodes, newer: None });
        }
        let address = addresses.get(&node).expect("a node that has replied has an address");
        let copy =
            client.fetch(node, address, source.summary).await.ok_or(RescueCommandError::FetchFailed(node))?;
        let newer = NewerMetadata { node, end: copy.image.offset(), changed_at: copy.changed_at };
        Ok(ClusterFindings { other_nodes, newer: Some((newer, copy)) })
    }

    /// Fails with those of `nodes` that are such an `obstacle`, unless the operator forces the recovery.
    fn check(&self, nodes: &[OtherNode], obstacle: RecoveryObstacle) -> Result<(), Vec<OtherNode>> {
        let found = Vec::from_iter(nodes.iter().filter(|node| node.obstacle == Some(obstacle)).cloned());
        if found.is_empty() || self.mode == RescueMode::Force { Ok(()) } else { Err(found) }
    }

    fn open_data_dir(&self, id: BrokerId) -> Result<DataDir, RescueCommandError> {
        let config = DataDirConfig {
            path: self.data_dir.clone(),
            node_id: id,
            cluster_id: None,
            cluster_id_if_new: None,
            directory_id_if_new: self.directory_id_if_missing,
            initial_controllers_if_new: None,
            available_bytes_min: 0,
            spare_bytes: SpareBytes::default(),
        };
        let data_dir = match DataDir::open(LogContext::new(self.disk.clone(), OPEN_FILES_MAX), &config) {
            Err(error @ DataDirError::InUse(_)) => return Err(RescueCommandError::InUse { id, error }),
            opened => opened?,
        };
        restore_clean_mark(&data_dir)?;
        Ok(data_dir)
    }
}

/// Marks the directory as cleanly shut down again if it was. Opening it has removed the mark, although no
/// partition was touched, and the controller does not trust a crashed broker to have all its records.
fn restore_clean_mark(data_dir: &DataDir) -> Result<(), RescueCommandError> {
    if data_dir.last_run().was_clean {
        data_dir.mark_clean().map_err(RescueCommandError::CleanMark)
    } else {
        Ok(())
    }
}

impl RescueReport {
    fn for_plan(data_dir: &DataDir, plan: &RescuePlan) -> Self {
        let mut waiting_partitions = Vec::new();
        for topic in plan.image().topics() {
            let waiting = topic.partitions.iter().filter(|(_, state)| !state.elr.contains(&plan.me.id));
            waiting_partitions.extend(waiting.map(|(index, _)| (topic.name.to_string(), *index)));
        }
        Self {
            node: plan.me.id,
            cluster_id: data_dir.cluster_id(),
            is_needed: !plan.is_unnecessary,
            is_executed: false,
            metadata_end: plan.known_end,
            changed_at: plan.changed_at,
            damaged: plan.damaged.clone(),
            has_new_directory: plan.has_new_directory,
            newer: None,
            other_nodes: Vec::new(),
            other_voters: plan.other_voters.clone(),
            topic_count: plan.image().topic_count(),
            rebuilt_topics: plan.rescued.rebuilt_topics.clone(),
            waiting_partitions,
        }
    }
}
