//! The steps and refusals of `highwater cluster recover-quorum`, independent of the command line, so that the
//! simulator runs them on a simulated disk and network. [`super::rescue`] plans and writes the new metadata.

use super::rescue::{RescueError, RescuePlan};
use super::running_voters;
pub use super::running_voters::RunningVoter;
use crate::runtime::clock::Clock;
use crate::storage::disk::{Disk, SpareBytes};
use crate::storage::log::{DataDir, DataDirConfig, DataDirError, LogContext, LogError, read_owner};
use highwater_client::Dial;
use highwater_core::ids::{BrokerId, DirectoryId, Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use highwater_core::transport::{LocalPeer, PeerAddress, PeerIdentity};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The limit on open segment files. A recovery opens only the metadata log.
const OPEN_FILES_MAX: usize = 8;

/// How far [`RescueCommand::run`] goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RescueMode {
    /// Reports what a recovery may lose. Fails if another voter may still run.
    DryRun,
    /// Recovers the quorum, unless another voter may still run.
    Execute,
    /// Recovers the quorum without probing the other voters.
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
        "the quorum may not be lost: {}. If most voters can run, start them instead. If not, stop all that still run, and \
         recover from the one that knows most. If other programs have these addresses now, add --execute --force",
        .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    )]
    VotersRunning(Vec<RunningVoter>),
    /// The new metadata cannot be planned or written.
    #[error("no quorum can be recovered from {}: {error}", .path.display())]
    Rescue { path: PathBuf, error: RescueError },
}

/// What a data directory knows of its cluster, and what a recovery from it may lose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RescueReport {
    pub node: BrokerId,
    pub cluster_id: Option<String>,
    /// `false` if the node is already the only voter and its metadata are intact.
    pub is_needed: bool,
    /// Whether this run has made the node the only voter.
    pub is_executed: bool,
    /// See [`RescuePlan::known_end`].
    pub metadata_end: Offset,
    /// See [`RescuePlan::changed_at`].
    pub changed_at: Option<Timestamp>,
    /// See [`RescuePlan::damaged`].
    pub damaged: Option<PathBuf>,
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
    /// Opens the connections that probe the other voters.
    pub dial: D,
    pub clock: Clock,
    /// A random id for a directory from a release without directory ids.
    pub directory_id_if_missing: DirectoryId,
    /// The random incarnation id that the probes present.
    pub incarnation: [u8; 16],
}

/// Returns the id of the node that owns `data_dir`, without changing the directory.
pub fn owner_of(disk: &dyn Disk, data_dir: &Path) -> Result<BrokerId, RescueCommandError> {
    let id = read_owner(disk, data_dir)?.and_then(|owner| owner.node_id);
    id.ok_or_else(|| RescueCommandError::NotFormatted(data_dir.to_owned()))
}

impl<D: Dial + Clone> RescueCommand<D> {
    /// Plans the recovery, and executes it if the mode allows that and it is needed. Holds the directory's lock
    /// throughout, so that the node cannot start. Calls `on_unreachable` for each voter whose host does not
    /// respond; such a voter does not prevent the recovery.
    pub async fn run(
        self,
        on_unreachable: impl FnMut(BrokerId, &PeerAddress),
    ) -> Result<RescueReport, RescueCommandError> {
        let id = owner_of(&*self.disk, &self.data_dir)?;
        let data_dir = self.open_data_dir(id)?;
        let failed = |error| RescueCommandError::Rescue { path: self.data_dir.clone(), error };
        let plan = RescuePlan::plan(&data_dir, id, self.clock.timestamp()).map_err(failed)?;
        if self.mode != RescueMode::Force {
            let identity =
                PeerIdentity { id, incarnation: self.incarnation, directory_id: plan.me.directory_id.0 };
            let local = LocalPeer { identity, cluster_id: data_dir.cluster_id(), address: None };
            let voters =
                plan.other_voters.iter().filter_map(|(id, address)| Some((*id, address.clone()?))).collect();
            let running = running_voters::find(&self.dial, &self.clock, &local, voters, on_unreachable).await;
            if !running.is_empty() {
                return Err(RescueCommandError::VotersRunning(running));
            }
        }
        let should_execute = self.mode != RescueMode::DryRun && !plan.is_unnecessary;
        if should_execute {
            let executed = plan.execute(&data_dir);
            restore_clean_mark(&data_dir)?;
            executed.map_err(failed)?;
        }
        Ok(RescueReport { is_executed: should_execute, ..RescueReport::for_plan(&data_dir, &plan) })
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
            other_voters: plan.other_voters.keys().copied().collect(),
            topic_count: plan.image().topic_count(),
            rebuilt_topics: plan.rescued.rebuilt_topics.clone(),
            waiting_partitions,
        }
    }
}
