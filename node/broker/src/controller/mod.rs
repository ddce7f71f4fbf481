//! Runs a node's member of the metadata quorum. [`ControllerCell`] combines, under one lock, the quorum's Raft
//! state machine, its log, and the controller that plans changes to the metadata.
//!
//! ```text
//!  submit(plan) ─▶ Controller plans ─▶ Quorum appends ─▶ log ─▶ flush, followers ─▶ Committed ─▶ ControllerHost::apply ─▶ reply
//!  frames, deadlines, links ──────────▶ Quorum ─▶ frames, votes, truncations, snapshots
//! ```
//!
//! Every node has a [`ControllerCell`]. On the quorum's leader it plans changes; on the other nodes it follows
//! the log, and applies committed records in the same way. The node's background jobs worker applies the
//! consequences of committed records in order: it opens and deletes partitions and applies settings. Replies
//! are sent only afterwards, so a client that learns of a topic finds its leaders serving.
//!
//! [`highwater_core::cell::quorum`] decides what to do about each event. This module performs the I/O:
//!
//! - `state`: the state under the lock
//! - `inputs`: deadlines, frames and link events
//! - `files`: access to the metadata log
//! - `recovery`: opening the log at startup
//! - `vote_file`: the persisted vote
//! - `continuity`: the persisted commit point, and the installation of fetched snapshots
//! - `snapshot` and `snapshot_schedule`: the snapshot files, and when to write one
//! - `disk_worker`: the quorum's own syncs
//! - `bootstrap`: the voters of a new cluster
//! - `repair`: handling of damaged metadata
//! - `rescue`, `rescue_command` and `metadata_copy`: recovery of a lost quorum

mod bootstrap;
mod continuity;
mod disk_worker;
mod error;
mod event_log;
pub(crate) mod features;
mod files;
mod inputs;
mod metadata_copy;
mod recovery;
mod repair;
pub mod rescue;
pub mod rescue_command;
mod salvage;
mod snapshot;
mod snapshot_check;
mod snapshot_schedule;
mod state;
mod vote_file;
mod votes;

pub use crate::config::{InitialController, InitialControllerError};
pub(crate) use disk_worker::QuorumDiskWorker;
pub use error::MetadataError;
pub use highwater_core::cell::quorum::NotController;
pub(crate) use snapshot_schedule::{SnapshotConfig, snapshot_config};
pub(crate) use vote_file::QUORUM_STATE_FILE;

use crate::partition::PartitionShell;
use crate::runtime::background::WorkerNotifier;
use crate::runtime::cell::{CellLock, assert_held};
use crate::storage::log::{DataDir, FlushScope, Log, LogError};
use disk_worker::QuorumDiskWork;
use event_log::{CommittedBy, HistoryBoundary};
use highwater_core::cell::quorum::SnapshotToWrite;
use highwater_core::ids::{BrokerId, DirectoryId, LeaderEpoch};
use highwater_core::machine::Machine;
use highwater_core::metadata::{
    CommittedMetadata, Controller, Endpoint, MetadataImage, Plan, RetentionFloor,
};
use highwater_core::planted;
use highwater_core::quorum::{
    MESSAGE_VERSION, Quorum, QuorumConfig, QuorumEvent, QuorumInput, QuorumMessage, QuorumStatus, ReplicaKey,
    SnapshotChunk, Voter, VoterChangeError, VoterSet,
};
use highwater_core::time::Now;
use highwater_core::transport::{Frame, FrameKind, PEER_LISTENER, PeerAddress, TrafficClass};
use state::{ControllerState, ControllerStepOutput};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The maximum number of state machine steps in which the only voter of a metadata quorum elects itself at
/// startup. It only has to leave its old epoch, campaign and store its vote, so more steps would indicate a
/// loop.
const SOLE_VOTER_STEPS_MAX: usize = 8;

/// The time without contact to any controller after which a node considers its metadata stale. A new controller
/// is normally elected sooner.
const STALE_AFTER: Duration = Duration::from_secs(2);

/// The value of `ControllerCell::leader` when no leader is known.
const NO_LEADER: i32 = -1;

/// When the controller replies to a request that changes no metadata, and so appends no records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplyTiming {
    /// Reply without waiting for the node to apply earlier committed metadata, because a broker's heartbeat
    /// must not wait for disk I/O.
    Immediate,
    /// Reply after the node has applied all committed metadata, so that the client's next request sees it.
    AfterApply,
}

/// The callbacks through which the metadata quorum member ([`ControllerCell`]) notifies its node of committed
/// metadata, controller changes and fatal errors.
pub trait ControllerHost: Send + Sync {
    /// Applies committed metadata to the node, for example by opening partitions. Called on the background jobs
    /// worker, in commit order.
    fn apply(&self, committed: &CommittedMetadata);

    /// Reports that this node has become the active controller. Called after all earlier records have been
    /// applied.
    fn on_elected(&self);

    /// Reports that the quorum's leader, or whether this node is the active controller, has changed.
    fn on_controller_changed(&self);

    /// Reports that this node and `peer` have committed different histories of the metadata.
    fn on_history_conflict(&self, peer: BrokerId);

    /// Reports that this node has just started a recovered quorum, although `leader` still leads the old one.
    fn on_recovery_contested(&self, leader: BrokerId);

    /// Reports the retention that this node's metadata had, and that those of a recovered quorum lack.
    fn on_retention_discarded(&self, floors: Vec<RetentionFloor>);

    /// Stops the node after a fatal failure of the metadata log.
    fn halt(&self, reason: String);
}

/// A node's member of the metadata quorum, which also acts as the active controller while it leads.
pub struct ControllerCell {
    node_id: BrokerId,
    shell: Arc<PartitionShell>,
    data_dir: Arc<DataDir>,
    weak_self: Weak<ControllerCell>,
    host: Weak<dyn ControllerHost>,
    disk_notifier: WorkerNotifier,
    cell: CellLock<ControllerState>,
    /// Whether this node is the active controller. A copy of the quorum's state, so that readers need not take
    /// the lock.
    is_active: AtomicBool,
    /// The id of the quorum's leader, or `NO_LEADER`. A copy of the quorum's state, so that readers need not
    /// take the lock.
    leader: AtomicI32,
    history_boundary: HistoryBoundary,
    is_checking_snapshot: AtomicBool,
    copy_server: Arc<metadata_copy::MetadataCopyServer>,
}

impl fmt::Debug for ControllerCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ControllerCell")
    }
}

/// The parameters for opening a node's metadata quorum.
#[derive(Debug)]
pub(crate) struct ControllerSetup<'a> {
    pub(crate) node_id: BrokerId,
    /// The data directory that contains the quorum's files.
    pub(crate) data_dir: &'a DataDir,
    /// The controllers of the cluster that this node bootstraps or joins.
    pub(crate) initial_controllers: &'a [InitialController],
    /// Whether bootstrap servers are configured, through which the node can find controllers whose ids it does
    /// not know.
    pub(crate) has_bootstrap_servers: bool,
    /// The endpoints at which other nodes reach this node; may be empty.
    pub(crate) peer_endpoints: Vec<Endpoint>,
    /// The quorum's timeouts and size limits.
    pub(crate) config: QuorumConfig,
    /// The schedule of metadata snapshots.
    pub(crate) snapshots: SnapshotConfig,
    /// The random seed for timer jitter.
    pub(crate) seed: u64,
    /// The current time.
    pub(crate) now: Now,
}

/// A node's metadata quorum member during startup, before it has timers or peers. Nothing runs concurrently
/// with it, so several metadata changes can share one flush.
pub(crate) struct StartingController {
    state: ControllerState,
    /// The number of damaged quorum files found during this startup.
    repairs: u64,
}

impl fmt::Debug for StartingController {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StartingController")
    }
}

impl StartingController {
    /// Opens or creates the metadata log, and replays it. A sole voter becomes the leader immediately; its
    /// appends become durable with [`StartingController::commit`].
    pub(crate) fn open(setup: &ControllerSetup<'_>) -> Result<Self, MetadataError> {
        let now = setup.now;
        let mut repairs = 0;
        let mut state = recovery::open(setup, &mut repairs)?;
        // A sole voter campaigns, stores its vote if necessary, and becomes the leader.
        for _ in 0..SOLE_VOTER_STEPS_MAX {
            if !state.cell.quorum().is_sole_voter() || state.cell.is_leader() {
                break;
            }
            let output = match state.pending_vote.take() {
                Some(vote) => {
                    let paths = &state.files.paths;
                    vote_file::write(&*paths.disk, &paths.data_dir, state.vote_state(vote))
                        .map_err(MetadataError::Vote)?;
                    state.step(now, QuorumInput::VoteStored(vote))
                }
                None => state.on_deadline(now),
            };
            if let Some(reason) = output.halt_reason {
                return Err(MetadataError::Log(LogError::Poisoned { cause: reason }));
            }
        }
        Ok(Self { state, repairs })
    }

    /// Whether this node already leads the quorum, as its sole voter, and so can plan changes during startup.
    pub(crate) const fn is_leading(&self) -> bool {
        self.state.cell.is_leader()
    }

    /// Returns this node's identity in the quorum: its node id and directory id.
    pub(crate) const fn replica_key(&self) -> ReplicaKey {
        self.state.cell.quorum().local_key()
    }

    /// Whether this node is one of the quorum's voters, even if it may not cast a vote at the moment.
    pub(crate) fn is_voter(&self) -> bool {
        self.state.cell.quorum().is_voter()
    }

    /// Whether this node does not know of any voter yet.
    pub(crate) fn has_no_known_voters(&self) -> bool {
        self.state.cell.quorum().voters().is_empty()
    }

    /// Returns this node's peer address as recorded in the metadata, or `None` if there is no such record yet.
    pub(crate) fn recorded_peer_address(&self) -> Option<PeerAddress> {
        self.image().cluster_id()?;
        self.recorded_address_of(self.replica_key().id)
    }

    /// Returns the peer addresses of all voters and brokers, as recorded in the metadata.
    pub(crate) fn recorded_peer_addresses(&self) -> impl Iterator<Item = (BrokerId, PeerAddress)> {
        let voters = self.state.cell.quorum().voters().iter().map(|(id, _)| id);
        let ids = voters.chain(self.image().brokers().map(|(id, _)| id));
        ids.filter_map(|id| Some((id, self.recorded_address_of(id)?)))
    }

    /// Returns the peer addresses in the voter set.
    pub(crate) fn voter_addresses(&self) -> impl Iterator<Item = (BrokerId, PeerAddress)> {
        let voters = self.state.cell.quorum().voters().iter();
        voters.filter_map(|(id, voter)| Some((id, bootstrap::to_peer_address(voter.endpoints.first()?))))
    }

    fn recorded_address_of(&self, id: BrokerId) -> Option<PeerAddress> {
        let registered = self.image().broker(id).and_then(|broker| broker.endpoint(PEER_LISTENER));
        let as_voter = || self.state.cell.quorum().voters().get(id)?.endpoints.first();
        registered.or_else(as_voter).map(bootstrap::to_peer_address)
    }

    /// Returns the image of all metadata known to be committed.
    pub(crate) const fn image(&self) -> &Arc<MetadataImage> {
        self.state.cell.controller().image()
    }

    /// Runs `plan`, which computes a metadata change, appends the resulting records, and returns the plan's
    /// response. Later plans see the records, but nothing else does until [`StartingController::commit`].
    pub(crate) fn append<R>(
        &mut self,
        now: Now,
        plan: impl FnOnce(&Controller) -> Plan<R>,
    ) -> Result<R, MetadataError> {
        let Plan { records, response } = plan(self.state.cell.controller());
        if !records.is_empty() {
            let output = self.state.propose(now, records);
            if let Some(reason) = output.halt_reason {
                return Err(MetadataError::Log(LogError::Poisoned { cause: reason }));
            }
        }
        Ok(response)
    }

    /// Commits all appended records with a single flush.
    pub(crate) fn commit(&mut self, data_dir: &DataDir, now: Now) -> Result<(), MetadataError> {
        if let Some(job) = self.state.files.log.flush_job(FlushScope::All) {
            let result = job.run(&*data_dir.context().disk);
            self.state.files.log.complete_flush(&job.ticket, result)?;
        }
        self.state.on_flushed(now);
        self.state.needs_flush = false;
        Ok(())
    }

    /// Ends the startup phase, and returns the [`ControllerCell`] that runs the metadata quorum member from now
    /// on. It receives no peer messages until [`ControllerCell::start`].
    pub(crate) fn run(
        self,
        shell: Arc<PartitionShell>,
        data_dir: Arc<DataDir>,
        host: Weak<dyn ControllerHost>,
    ) -> Arc<ControllerCell> {
        shell.integrity.damaged_ranges.fetch_add(self.repairs, Ordering::Relaxed);
        Arc::new_cyclic(|weak_self| ControllerCell {
            node_id: self.state.cell.quorum().local_key().id,
            shell,
            data_dir,
            weak_self: weak_self.clone(),
            host,
            disk_notifier: WorkerNotifier::new(),
            is_active: AtomicBool::new(self.state.cell.quorum().is_active()),
            leader: AtomicI32::new(leader_of(&self.state)),
            history_boundary: HistoryBoundary::default(),
            is_checking_snapshot: AtomicBool::new(false),
            copy_server: metadata_copy::MetadataCopyServer::new(weak_self.clone()),
            cell: CellLock::new(self.state),
        })
    }
}

fn leader_of(state: &ControllerState) -> i32 {
    state.cell.quorum().verified_leader().map_or(NO_LEADER, |leader| leader.id.0)
}

impl ControllerCell {
    /// Connects this metadata quorum member to peer messages and timers. Gives the transport the addresses of
    /// the voters and of `initial`, the configured controllers. Returns the worker that persists votes and
    /// flushes the log, which the caller must start.
    pub(crate) fn start(&self, initial: &[InitialController]) -> Arc<QuorumDiskWorker> {
        for controller in initial {
            self.shell.peers.set_configured_address(controller.id, controller.address());
        }
        let weak_self: Weak<Self> = self.weak_self.clone();
        self.shell.peers.register_handler(FrameKind::Quorum, weak_self.clone());
        let copy_server = Arc::downgrade(&self.copy_server);
        self.shell.peers.register_handler(FrameKind::MetadataCopy, copy_server);
        self.shell.peers.watch_links(weak_self.clone());
        let voters = self.cell.lock().map(|state| state.cell.quorum().voters().clone()).unwrap_or_default();
        self.register_voter_addresses(&voters);
        // An empty step delivers the effects from startup and arms the first deadline.
        self.run_step(|_, _| ControllerStepOutput::default());
        self.disk_notifier.notify();
        Arc::new(QuorumDiskWorker::new(weak_self, self.disk_notifier.clone()))
    }

    /// Whether this node is the active controller: it leads the quorum, and all records from before its epoch
    /// are committed.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// Whether this node should report these committed metadata changes in its server log. `false` for changes
    /// that it replays after a restart or receives from another controller, which has reported them already.
    pub(crate) fn should_log(&self, committed: &CommittedMetadata) -> bool {
        self.history_boundary.is_recent(committed.image.offset())
    }

    /// Returns the quorum's leader, as far as this node knows, once it has accepted this node's history.
    pub fn active_controller(&self) -> Option<BrokerId> {
        match self.leader.load(Ordering::Acquire) {
            NO_LEADER => None,
            id => Some(BrokerId(id)),
        }
    }

    /// Returns the image of all committed metadata, or `None` if the lock is poisoned. It can be ahead of the
    /// image from which the node serves requests, which is updated in the background.
    pub(crate) fn committed_image(&self) -> Option<Arc<MetadataImage>> {
        self.cell.lock().ok().map(|state| state.cell.controller().image().clone())
    }

    /// Returns the previous quorum leader if this node was elected because that leader stopped responding.
    /// `None` if this node does not lead, was handed the leadership, or found the previous leader's process
    /// dead.
    pub fn silent_predecessor(&self) -> Option<BrokerId> {
        self.cell.lock().ok().and_then(|state| state.cell.quorum().silent_predecessor())
    }

    /// Whether this node leads the quorum and its followers were in contact so recently that no other node can
    /// be the leader.
    pub fn has_leader_lease(&self) -> bool {
        let now = self.shell.control_clock().mono();
        self.cell.lock().is_ok_and(|state| state.cell.quorum().has_leader_lease(now))
    }

    /// Returns how long this node may have been missing new metadata; up to a second is normal. See
    /// [`Quorum::staleness`]. Returns `Duration::MAX` if the lock is poisoned.
    pub fn metadata_age(&self) -> Duration {
        let now = self.shell.control_clock().mono();
        self.cell.lock().map_or(Duration::MAX, |state| state.cell.quorum().staleness(now))
    }

    /// Returns how long this node may have been missing new metadata, or `None` if that is less than the two
    /// seconds after which its metadata count as stale.
    pub fn staleness(&self) -> Option<Duration> {
        Some(self.metadata_age()).filter(|age| *age >= STALE_AFTER)
    }

    /// Returns the metadata quorum's status as this node knows it, or `None` if the lock is poisoned.
    pub fn status(&self) -> Option<QuorumStatus> {
        let now = self.shell.control_clock().mono();
        self.cell.lock().ok().map(|state| state.cell.quorum().describe(now))
    }

    /// Returns the metadata quorum's latest voter set, whether or not it is committed. The set is empty if the
    /// lock is poisoned.
    pub fn voters(&self) -> VoterSet {
        self.cell.lock().map(|state| state.cell.quorum().voters().clone()).unwrap_or_default()
    }

    /// Returns the highest quorum epoch that this node has seen, or `None` if the lock is poisoned.
    pub fn epoch(&self) -> Option<LeaderEpoch> {
        self.cell.lock().ok().map(|state| state.cell.quorum().epoch())
    }

    /// Calls `inspector` with the quorum's state machine and its log under one lock, so that the simulator can
    /// check Raft's safety properties (O39). Returns `None` if the lock is poisoned.
    pub fn inspect<R>(&self, inspector: impl FnOnce(&Quorum, &Log) -> R) -> Option<R> {
        let state = self.cell.lock().ok()?;
        Some(inspector(state.cell.quorum(), &state.files.log))
    }

    /// Returns the number of metadata changes and voter changes whose callers wait for a commit. The simulator
    /// checks that none is pending when the cluster is idle (O43).
    pub fn waiter_count(&self) -> usize {
        self.cell.lock().map_or(0, |state| state.cell.waiter_count())
    }

    /// Runs `plan`, which computes a metadata change, and appends the resulting records. Calls `on_reply` with
    /// the plan's response once those records, and all records that the plan was based on, are committed
    /// (CQ-11: no reply before the commit), and the plan's own records are applied on this node.
    ///
    /// `on_reply` receives [`NotController`] if this node is not the active controller, or loses that role
    /// before the commit. If the metadata log fails, `on_reply` is never called, because the node is about to
    /// stop.
    pub fn submit<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&Controller) -> Plan<R>,
        on_reply: impl FnOnce(Result<R, NotController>) + Send + 'static,
    ) {
        self.submit_with(ReplyTiming::Immediate, plan, on_reply);
    }

    /// Runs `plan` for a client's request and appends its records, like [`ControllerCell::submit`]. Calls
    /// `on_reply` only after all committed records are applied on this node, even if the plan has no records of
    /// its own: it may depend on unapplied ones, such as a previous controller's. The client's next request
    /// then sees the state that the reply describes.
    pub(crate) fn submit_for_client<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&Controller) -> Plan<R>,
        on_reply: impl FnOnce(Result<R, NotController>) + Send + 'static,
    ) {
        self.submit_with(ReplyTiming::AfterApply, plan, on_reply);
    }

    fn submit_with<R: Send + 'static>(
        &self,
        timing: ReplyTiming,
        plan: impl FnOnce(&Controller) -> Plan<R>,
        on_reply: impl FnOnce(Result<R, NotController>) + Send + 'static,
    ) {
        let mut rejected = None;
        self.run_step(|state, now| {
            if !state.cell.quorum().is_active() {
                rejected = Some(on_reply);
                return ControllerStepOutput::default();
            }
            let Plan { records, response } = plan(state.cell.controller());
            let mut output =
                state.submit(now, records, Box::new(move |outcome| on_reply(outcome.map(|_| response))));
            if timing == ReplyTiming::AfterApply {
                output.replies_after_apply.append(&mut output.immediate_replies);
            }
            output
        });
        if let Some(on_reply) = rejected {
            on_reply(Err(NotController));
        }
    }

    /// Adds a voter (KIP-853), allowing it up to `catch_up_timeout` to catch up. Calls `on_reply` once the change is
    /// committed or has failed.
    pub fn add_voter(
        &self,
        id: BrokerId,
        voter: Voter,
        catch_up_timeout: Duration,
        on_reply: impl FnOnce(Result<(), VoterChangeError>) + Send + 'static,
    ) {
        self.run_step(|state, now| {
            let token = state.cell.add_voter_change_waiter(Box::new(on_reply));
            state.step(now, QuorumInput::AddVoter { token, id, voter, catch_up_timeout })
        });
    }

    /// Removes a voter (KIP-853). Calls `on_reply` once the change is committed or has failed.
    pub fn remove_voter(
        &self,
        id: BrokerId,
        directory_id: DirectoryId,
        on_reply: impl FnOnce(Result<(), VoterChangeError>) + Send + 'static,
    ) {
        self.run_step(|state, now| {
            let token = state.cell.add_voter_change_waiter(Box::new(on_reply));
            let voter = ReplicaKey { id, directory_id };
            state.step(now, QuorumInput::RemoveVoter { token, voter })
        });
    }

    /// Records a voter's new address in the metadata log if this node is the active controller, so that the
    /// voters still find each other after all nodes restart at once.
    pub(crate) fn update_voter_address(&self, id: BrokerId, address: &PeerAddress) {
        let PeerAddress { host, port } = address.clone();
        let endpoints = vec![Endpoint { listener: PEER_LISTENER.to_owned(), host, port }];
        self.run_step(|state, now| {
            let Some(current) = state.cell.quorum().voters().get(id).cloned() else {
                return ControllerStepOutput::default();
            };
            if current.endpoints == endpoints || !state.cell.quorum().is_active() {
                return ControllerStepOutput::default();
            }
            let voter = Voter { endpoints, ..current };
            state.step(now, QuorumInput::UpdateVoter { id, voter })
        });
    }

    /// Resigns the leadership before the node stops, so that another controller is elected without waiting for
    /// a timeout.
    pub(crate) fn resign(&self) {
        self.run_step(|state, now| state.step(now, QuorumInput::Resign));
    }

    /// Flushes and closes the metadata log at shutdown.
    pub fn close(&self) -> Result<(), LogError> {
        match self.cell.lock() {
            Ok(mut state) => state.close(),
            Err(poisoned) => Err(LogError::Poisoned { cause: poisoned.to_string() }),
        }
    }

    /// Runs `step` on the quorum's state under the lock, then carries out what it requests: applies committed
    /// records, wakes the disk worker, arms the timer, and sends messages and replies. Also starts a snapshot
    /// if one is due. Stops the node if the lock is poisoned.
    fn run_step(&self, step: impl FnOnce(&mut ControllerState, Now) -> ControllerStepOutput) {
        let now = self.shell.control_clock().now();
        let mut state = match self.cell.lock() {
            Ok(state) => state,
            Err(poisoned) => return self.halt(&poisoned.to_string()),
        };
        let mut output = step(&mut state, now);
        let pending_snapshot = state.start_snapshot_if_due(now);
        let is_active = state.cell.quorum().is_active();
        let leader = leader_of(&state);
        if let Some(last) = output.committed.last() {
            let by = match (output.is_elected, is_active) {
                (true, _) => CommittedBy::Election,
                (false, true) => CommittedBy::ThisController,
                (false, false) if leader == NO_LEADER => CommittedBy::NoController,
                (false, false) => CommittedBy::OtherController,
            };
            self.history_boundary.record_commit(last.image.offset(), by);
        }
        let has_controller_changed = self.is_active.swap(is_active, Ordering::AcqRel) != is_active;
        let has_controller_changed =
            self.leader.swap(leader, Ordering::AcqRel) != leader || has_controller_changed;
        let wants_disk = state.needs_flush || state.pending_vote.is_some();
        let due = state.cell.quorum().next_timeout().into_iter().chain(state.snapshot_due()).min();
        let arm = state.alarm.arm(due);
        if output.committed_through.is_some() {
            self.queue_committed_point(&state);
        }
        // Queue under the lock, so that committed records are applied in commit order.
        planted!(
            CommitsQueuedUnderLock,
            {
                drop(state);
                self.queue_committed(&mut output);
            },
            {
                self.queue_committed(&mut output);
                drop(state);
            }
        );
        if wants_disk {
            self.disk_notifier.notify();
        }
        if let Some(deadline) = arm {
            let weak_self: Weak<Self> = self.weak_self.clone();
            self.shell.control_timers.arm(deadline, weak_self);
        }
        self.deliver(output);
        if let Some(pending_snapshot) = pending_snapshot {
            self.take_snapshot(pending_snapshot);
        }
        if has_controller_changed && let Some(host) = self.host.upgrade() {
            host.on_controller_changed();
        }
    }

    /// Takes the newly committed metadata from `output`, and queues a background job that applies it to the
    /// node, reports an election, and then sends the waiting replies. Must be called under the quorum's lock,
    /// to preserve the commit order.
    fn queue_committed(&self, output: &mut ControllerStepOutput) {
        let (committed, ready) =
            (std::mem::take(&mut output.committed), std::mem::take(&mut output.replies_after_apply));
        let is_elected = std::mem::take(&mut output.is_elected);
        if committed.is_empty() && ready.is_empty() && !is_elected {
            return;
        }
        assert_held("committed metadata are queued");
        let host = self.host.clone();
        self.shell.jobs.submit(move || {
            if let Some(host) = host.upgrade() {
                for committed in &committed {
                    host.apply(committed);
                }
                if is_elected {
                    host.on_elected();
                }
            }
            for (on_reply, outcome) in ready {
                on_reply(outcome);
            }
        });
    }

    fn deliver(&self, output: ControllerStepOutput) {
        self.report_history_conflict(&output.events);
        for (to, message, payload) in output.messages {
            if let QuorumMessage::SnapshotChunk(SnapshotChunk { id, position: 0, .. }) = message {
                self.check_snapshot(id);
            }
            let frame = Frame::with_payload(FrameKind::Quorum, MESSAGE_VERSION, message.encode(), payload);
            // A failed send can be ignored, because the quorum protocol retries its requests.
            let _ = self.shell.peers.send(to, TrafficClass::Control, frame);
        }
        for (on_reply, outcome) in output.immediate_replies {
            on_reply(outcome);
        }
        for (on_reply, result) in output.voter_change_replies {
            on_reply(result);
        }
        for event in &output.events {
            if let QuorumEvent::Voters(voters) = event {
                self.register_voter_addresses(voters);
            }
        }
        if let Some(id) = output.snapshot_to_install {
            let weak_self = self.weak_self.clone();
            self.shell.jobs.submit(move || {
                let Some(cell) = weak_self.upgrade() else { return };
                cell.install_snapshot(id);
            });
        }
        if output.has_new_log_start {
            self.remove_before_log_start();
        }
        if let Some(reason) = output.halt_reason {
            self.halt(&reason);
        }
    }

    fn paths(&self) -> Option<recovery::QuorumPaths> {
        self.cell.lock().ok().map(|state| state.files.paths.clone())
    }

    fn take_snapshot(&self, pending_snapshot: SnapshotToWrite) {
        let weak_self = self.weak_self.clone();
        self.shell.jobs.submit(move || {
            let Some(cell) = weak_self.upgrade() else { return };
            let Some(paths) = cell.paths() else { return };
            let id = pending_snapshot.id;
            let now = cell.shell.control_clock().now().wall;
            let written = snapshot::write(&*paths.disk, &paths.log_dir, &pending_snapshot, now);
            if written.is_ok() {
                tracing::info!(end = id.end.0, epoch = id.epoch.0, "a snapshot of the metadata was taken");
            }
            cell.run_step(|state, now| state.on_snapshot_written(now, id, written));
        });
    }

    /// Queues a background job that persists the metadata log's new start offset, and then removes the segments
    /// and snapshots before it.
    fn remove_before_log_start(&self) {
        let weak_self = self.weak_self.clone();
        self.shell.jobs.submit(move || {
            let Some(cell) = weak_self.upgrade() else { return };
            if let Err(error) = cell.data_dir.recovery_points().write() {
                return tracing::error!(%error, "the metadata log's start offset was not stored; keeping its old files");
            }
            let Ok(mut state) = cell.cell.lock() else { return };
            state.remove_obsolete_segments(cell.shell.control_clock().now());
            let (start, paths) = (state.cell.quorum().log_start(), state.files.paths.clone());
            drop(state);
            if let Err(error) = snapshot::remove_below(&*paths.disk, &paths.log_dir, start) {
                tracing::warn!(%error, "failed to remove older metadata snapshots");
            }
        });
    }

    /// Gives the peer transport the addresses of the other voters. For a voter without a recorded address, the
    /// active controller writes the address that the voter has announced to the metadata log.
    fn register_voter_addresses(&self, voters: &VoterSet) {
        for (id, voter) in voters.iter().filter(|(id, _)| *id != self.node_id) {
            if let Some(endpoint) = voter.endpoints.first() {
                self.shell.peers.set_voter_address(id, bootstrap::to_peer_address(endpoint));
            } else if let Some(address) = self.shell.peers.announced_address(id) {
                // A controller-only node has regained its vote, and has no broker registration that contains
                // its address.
                self.update_voter_address(id, &address);
            }
        }
    }

    fn take_disk_work(&self) -> Option<QuorumDiskWork> {
        let mut state = self.cell.lock().ok()?;
        let vote = state.pending_vote.take().map(|vote| (vote, state.vote_state(vote)));
        let wants_flush = state.take_flush_request();
        if vote.is_none() && !wants_flush {
            return None;
        }
        let flush = if wants_flush { state.files.log.flush_job(FlushScope::All) } else { None };
        drop(state);
        if wants_flush && flush.is_none() {
            // Everything is already flushed, but the machine still waits for the confirmation.
            self.run_step(|state, now| state.on_flushed(now));
        }
        Some(QuorumDiskWork { vote, flush })
    }

    fn make_durable(&self, work: QuorumDiskWork) {
        let Some(paths) = self.paths() else { return };
        if let Some((vote, state)) = work.vote {
            match vote_file::write(&*paths.disk, &paths.data_dir, state) {
                Ok(()) => self.run_step(|state, now| state.step(now, QuorumInput::VoteStored(vote))),
                Err(error) => return self.halt(&MetadataError::Vote(error).to_string()),
            }
        }
        let Some(job) = work.flush else { return };
        let result = job.run(&*paths.disk);
        self.run_step(|state, now| match state.files.log.complete_flush(&job.ticket, result) {
            Ok(_) => state.on_flushed(now),
            Err(error) => ControllerStepOutput {
                halt_reason: Some(error.to_string()),
                ..ControllerStepOutput::default()
            },
        });
        if job.has_sealed_segments
            && let Err(error) = self.data_dir.recovery_points().write()
        {
            tracing::error!(%error, "failed to write the recovery points; the next startup scans more of the log");
        }
    }

    fn halt(&self, reason: &str) {
        tracing::error!(why = reason, "the metadata log failed; stopping the node");
        if let Some(host) = self.host.upgrade() {
            host.halt(format!("the metadata log failed: {reason}"));
        }
    }
}

#[cfg(test)]
mod tests;
