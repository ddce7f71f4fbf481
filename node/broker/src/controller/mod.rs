//! The controller cell, which combines the metadata quorum's machine, its log, and the controller that plans
//! changes to the metadata.
//!
//! ```text
//!  submit(plan) ─▶ Controller plans ─▶ Quorum appends ─▶ log ─▶ flush, followers ─▶ Committed ─▶ Host::apply ─▶ answer
//!  frames, deadlines, links ──────────▶ Quorum ─▶ frames, votes, truncations, snapshots
//! ```
//!
//! Every node has a [`ControllerCell`]. On the quorum's leader it plans changes; on the other nodes it follows
//! the log, and applies committed records in the same way. The jobs worker applies the consequences of
//! committed records in order: it opens and deletes partitions and applies settings. Replies are sent only
//! afterwards, so a client that learns of a topic finds its leaders serving.
//!
//! [`highwater_core::cell::quorum`] decides the effects of each step. This module is its shell:
//!
//! - `state`: the state under the lock
//! - `files`: access to the metadata log
//! - `recovery`: opening the log at startup
//! - `vote_file`: the persisted vote
//! - `snapshot` and `snapshot_schedule`: the snapshot files, and when to write one
//! - `disk_worker`: the quorum's own syncs
//! - `bootstrap`: the voters of a new cluster
//! - `repair`: handling of damaged metadata
//! - `rescue`: recovery of a lost quorum

mod bootstrap;
mod disk_worker;
mod error;
mod files;
mod pace;
mod reach;
mod recovery;
mod repair;
pub mod rescue;
mod salvage;
mod snapshot;
mod snapshot_check;
mod state;
mod telling;
mod vote_file;
mod votes;

pub use bootstrap::{InitialController, InitialControllerError};
pub(crate) use disk_worker::QuorumDisk;
pub use error::MetadataError;
pub use highwater_core::cell::quorum::NotController;
pub(crate) use pace::SnapshotConfig;
pub(crate) use vote_file::QUORUM_STATE_FILE;

use crate::partition::Shell;
use crate::peers::{FrameHandler, LinkWatcher};
use crate::runtime::background::Bell;
use crate::runtime::cell::{CellLock, assert_held};
use crate::runtime::timers::Timed;
use crate::storage::log::{DataDir, FlushScope, Log, LogError};
use bytes::{Bytes, BytesMut};
use disk_worker::DiskWork;
use highwater_core::cell::quorum::Taking;
use highwater_core::ids::{BrokerId, DirectoryId, LeaderEpoch};
use highwater_core::machine::Machine;
use highwater_core::metadata::{Committed, Controller, Endpoint, MetadataImage, Plan};
use highwater_core::planted;
use highwater_core::quorum::{
    Event, Input, MESSAGE_VERSION, Message, Quorum, QuorumConfig, QuorumStatus, ReplicaKey, SnapshotChunk,
    Voter, VoterChangeError, VoterSet,
};
use highwater_core::time::{Instant, Now};
use highwater_core::transport::{
    Class, Frame, FrameKind, LinkEvent, PEER_LISTENER, PeerAddress, PeerIdentity,
};
use state::{After, State};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use telling::{CommittedBy, Past};

/// The maximum number of steps in which a sole voter elects itself at startup. It only has to leave its old
/// epoch, campaign and store its vote, so more steps would indicate a loop.
const SOLE_STEPS_MAX: usize = 8;

/// The time without contact to any controller after which a node considers its metadata stale. A new controller
/// is normally elected sooner.
const STALE_MIN: Duration = Duration::from_secs(2);

/// The value of `ControllerCell::leader` when no leader is known.
const NOBODY: i32 = -1;

/// When to send the reply to a plan that contains no records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    /// Reply without waiting for the jobs worker, because a heartbeat must not wait for disk I/O.
    AtOnce,
    /// Reply after the jobs worker has applied all committed records.
    BehindCommitted,
}

/// The callbacks through which a [`ControllerCell`] acts on its node.
pub trait Host: Send + Sync {
    /// Applies committed metadata to the node. Called on the jobs worker, in commit order.
    fn apply(&self, committed: &Committed);

    /// Reports that this node has become the active controller. Called after all earlier records have been
    /// applied.
    fn elected(&self);

    /// Reports that the quorum's leader, or whether this node is the active controller, has changed.
    fn controller_changed(&self);

    /// Stops the node after a fatal failure of the metadata log.
    fn halt(&self, why: String);
}

/// A node's member of the metadata quorum, which also acts as the active controller while it leads.
pub struct ControllerCell {
    node_id: BrokerId,
    shell: Arc<Shell>,
    data_dir: Arc<DataDir>,
    me: Weak<ControllerCell>,
    host: Weak<dyn Host>,
    disk: Bell,
    cell: CellLock<State>,
    /// Whether this node is the active controller. Like `leader`, it is mirrored outside the lock so that
    /// readers need not lock.
    is_active: AtomicBool,
    leader: AtomicI32,
    past: Past,
    is_checking_snapshot: AtomicBool,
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

/// The controller during node startup. Nothing runs concurrently with it, so several plans can share one flush.
pub(crate) struct StartingController {
    state: State,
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
        for _ in 0..SOLE_STEPS_MAX {
            if !state.cell.quorum().is_sole_voter() || state.cell.is_leading() {
                break;
            }
            let after = match state.wants_vote.take() {
                Some(vote) => {
                    let place = &state.files.place;
                    vote_file::write(&*place.disk, &place.data_dir, state.vote_state(vote))
                        .map_err(MetadataError::Vote)?;
                    state.step(now, Input::VoteStored(vote))
                }
                None => state.due(now),
            };
            if let Some(why) = after.halt {
                return Err(MetadataError::Log(LogError::Poisoned { cause: why }));
            }
        }
        Ok(Self { state, repairs })
    }

    /// Whether this node already leads the quorum, as its sole voter, and so can plan changes during startup.
    pub(crate) const fn is_leading(&self) -> bool {
        self.state.cell.is_leading()
    }

    /// Returns this node's identity in the quorum: its node id and directory id.
    pub(crate) const fn replica(&self) -> ReplicaKey {
        self.state.cell.quorum().me()
    }

    /// Whether this node is one of the quorum's voters, even if it may not cast a vote at the moment.
    pub(crate) fn votes(&self) -> bool {
        self.state.cell.quorum().is_voter()
    }

    /// Whether this node does not know of any voter yet.
    pub(crate) fn knows_nobody(&self) -> bool {
        self.state.cell.quorum().voters().is_empty()
    }

    /// Returns this node's peer address as recorded in the metadata, or `None` if there is no such record yet.
    pub(crate) fn listed(&self) -> Option<PeerAddress> {
        self.image().cluster_id()?;
        let me = self.state.cell.quorum().me().id;
        let registered = self.image().broker(me).and_then(|broker| broker.endpoint(PEER_LISTENER));
        let as_voter = || self.state.cell.quorum().voters().get(me)?.endpoints.first();
        registered.or_else(as_voter).map(bootstrap::address)
    }

    /// Returns the image of all metadata known to be committed.
    pub(crate) const fn image(&self) -> &Arc<MetadataImage> {
        self.state.cell.controller().image()
    }

    /// Runs `plan` and appends its records. The next plan sees them, but nothing else does until
    /// [`StartingController::commit`].
    pub(crate) fn append<R>(
        &mut self,
        now: Now,
        plan: impl FnOnce(&Controller) -> Plan<R>,
    ) -> Result<R, MetadataError> {
        let Plan { records, response } = plan(self.state.cell.controller());
        if !records.is_empty() {
            let after = self.state.propose(now, records);
            if let Some(why) = after.halt {
                return Err(MetadataError::Log(LogError::Poisoned { cause: why }));
            }
        }
        Ok(response)
    }

    /// Commits all appended records with a single flush.
    pub(crate) fn commit(&mut self, data_dir: &DataDir, now: Now) -> Result<(), MetadataError> {
        if let Some(job) = self.state.files.log.flush_job(FlushScope::All) {
            let result = job.run(&*data_dir.context().disk);
            self.state.files.log.flushed(&job.note, result)?;
        }
        self.state.flushed(now);
        self.state.wants_flush = false;
        Ok(())
    }

    /// Converts the starting controller into the cell of a running node. The cell receives no peer messages
    /// until [`ControllerCell::start`].
    pub(crate) fn run(
        self,
        shell: Arc<Shell>,
        data_dir: Arc<DataDir>,
        host: Weak<dyn Host>,
    ) -> Arc<ControllerCell> {
        shell.integrity.damages.fetch_add(self.repairs, Ordering::Relaxed);
        Arc::new_cyclic(|me| ControllerCell {
            node_id: self.state.cell.quorum().me().id,
            shell,
            data_dir,
            me: me.clone(),
            host,
            disk: Bell::new(),
            is_active: AtomicBool::new(self.state.cell.quorum().is_active()),
            leader: AtomicI32::new(leader_of(&self.state)),
            past: Past::default(),
            is_checking_snapshot: AtomicBool::new(false),
            cell: CellLock::new(self.state),
        })
    }
}

fn leader_of(state: &State) -> i32 {
    state.cell.quorum().leader().map_or(NOBODY, |leader| leader.id.0)
}

impl ControllerCell {
    /// Registers the cell for peer messages and timers, and gives the transport the voters' addresses. Returns
    /// the disk worker, which the caller must start.
    pub(crate) fn start(&self, initial: &[InitialController]) -> Arc<QuorumDisk> {
        for controller in initial {
            self.shell.peers.place(controller.id, controller.address());
        }
        let me: Weak<Self> = self.me.clone();
        self.shell.peers.handle(FrameKind::Quorum, me.clone());
        self.shell.peers.watch_links(me.clone());
        let voters = self.cell.lock().map(|state| state.cell.quorum().voters().clone()).unwrap_or_default();
        self.meet(&voters);
        // An empty step delivers the effects from startup and arms the first deadline.
        self.with(|_, _| After::default());
        self.disk.ring();
        Arc::new(QuorumDisk::new(me, self.disk.clone()))
    }

    /// Whether this node is the active controller: it leads the quorum, and all records from before its epoch
    /// are committed.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// Whether this node should log these committed changes for operators, because they are recent and no other
    /// controller has logged them.
    pub(crate) fn is_news(&self, committed: &Committed) -> bool {
        self.past.is_news(committed.image.offset())
    }

    /// Returns the quorum's leader, as far as this node knows.
    pub fn active_controller(&self) -> Option<BrokerId> {
        match self.leader.load(Ordering::Acquire) {
            NOBODY => None,
            id => Some(BrokerId(id)),
        }
    }

    /// Returns the image of all committed metadata. The node's view lags behind this image until the jobs
    /// worker has applied all of it.
    pub(crate) fn committed_image(&self) -> Option<Arc<MetadataImage>> {
        self.cell.lock().ok().map(|state| state.cell.controller().image().clone())
    }

    /// Returns the previous leader whose silence led to this node's election. `None` if this node does not
    /// lead, was handed the leadership, or found the previous leader's process dead.
    pub fn silent_predecessor(&self) -> Option<BrokerId> {
        self.cell.lock().ok().and_then(|state| state.cell.quorum().silent_predecessor())
    }

    /// Whether this node leads the quorum and its followers were in contact so recently that no other node can
    /// be the leader.
    pub fn is_followed(&self) -> bool {
        let now = self.shell.control_clock().mono();
        self.cell.lock().is_ok_and(|state| state.cell.quorum().is_followed(now))
    }

    /// Returns how long this node has been unable to learn of new metadata; see [`Quorum::silence`].
    pub fn silence(&self) -> Duration {
        let now = self.shell.control_clock().mono();
        self.cell.lock().map_or(Duration::MAX, |state| state.cell.quorum().silence(now))
    }

    /// Returns [`ControllerCell::silence`] if it has lasted so long that the metadata about other nodes may be
    /// outdated, and otherwise `None`.
    pub fn stale(&self) -> Option<Duration> {
        Some(self.silence()).filter(|silence| *silence >= STALE_MIN)
    }

    /// Returns this node's view of the quorum, or `None` if the cell's lock is poisoned.
    pub fn status(&self) -> Option<QuorumStatus> {
        let now = self.shell.control_clock().mono();
        self.cell.lock().ok().map(|state| state.cell.quorum().describe(now))
    }

    /// Returns the latest voter set, whether or not it is committed.
    pub fn voters(&self) -> VoterSet {
        self.cell.lock().map(|state| state.cell.quorum().voters().clone()).unwrap_or_default()
    }

    /// Returns the highest quorum epoch that this node has seen.
    pub fn epoch(&self) -> Option<LeaderEpoch> {
        self.cell.lock().ok().map(|state| state.cell.quorum().epoch())
    }

    /// Calls `inspector` with the quorum and its log under one lock, for oracles that compare them (O39).
    /// Returns `None` if the lock is poisoned.
    pub fn inspect<R>(&self, look: impl FnOnce(&Quorum, &Log) -> R) -> Option<R> {
        let state = self.cell.lock().ok()?;
        Some(look(state.cell.quorum(), &state.files.log))
    }

    /// Returns the number of plans and voter changes that wait for a commit (O43).
    pub fn waiting(&self) -> usize {
        self.cell.lock().map_or(0, |state| state.cell.waiting())
    }

    /// Runs `plan` and appends its records. Calls `on_reply` with the plan's response once those records, and
    /// all records that the plan was based on, are committed (CQ-11), and the plan's own records are applied on
    /// this node.
    ///
    /// `on_reply` receives [`NotController`] if this node is not the active controller, or loses that role
    /// before the commit. If the metadata log fails, `on_reply` is never called, because the node is about to
    /// stop.
    pub fn submit<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&Controller) -> Plan<R>,
        then: impl FnOnce(Result<R, NotController>) + Send + 'static,
    ) {
        self.submit_with(Order::AtOnce, plan, then);
    }

    /// Like [`ControllerCell::submit`], but always waits until all committed records are applied on this node,
    /// so that the client's next request sees the state that the reply describes. A plan without records may
    /// depend on records that are committed but not yet applied, such as a predecessor's.
    pub(crate) fn submit_for_client<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&Controller) -> Plan<R>,
        then: impl FnOnce(Result<R, NotController>) + Send + 'static,
    ) {
        self.submit_with(Order::BehindCommitted, plan, then);
    }

    fn submit_with<R: Send + 'static>(
        &self,
        order: Order,
        plan: impl FnOnce(&Controller) -> Plan<R>,
        then: impl FnOnce(Result<R, NotController>) + Send + 'static,
    ) {
        let mut refused = None;
        self.with(|state, now| {
            if !state.cell.quorum().is_active() {
                refused = Some(then);
                return After::default();
            }
            let Plan { records, response } = plan(state.cell.controller());
            let mut after =
                state.submit(now, records, Box::new(move |outcome| then(outcome.map(|_| response))));
            if order == Order::BehindCommitted {
                after.ready.append(&mut after.answered);
            }
            after
        });
        if let Some(then) = refused {
            then(Err(NotController));
        }
    }

    /// Adds a voter (KIP-853), allowing it up to `wait` to catch up. Calls `on_reply` once the change is
    /// committed or has failed.
    pub fn add_voter(
        &self,
        id: BrokerId,
        voter: Voter,
        wait: Duration,
        then: impl FnOnce(Result<(), VoterChangeError>) + Send + 'static,
    ) {
        self.with(|state, now| {
            let token = state.cell.wait_for_voters(Box::new(then));
            state.step(now, Input::AddVoter { token, id, voter, wait })
        });
    }

    /// Returns an error message if a new voter at `endpoints` and the existing voters could not reach each
    /// other after a restart of all nodes.
    pub(crate) fn voter_fault(&self, id: BrokerId, endpoints: &[Endpoint]) -> Option<String> {
        reach::fault(&self.voters(), id, endpoints)
    }

    /// Removes a voter (KIP-853). Calls `on_reply` once the change is committed or has failed.
    pub fn remove_voter(
        &self,
        id: BrokerId,
        directory_id: DirectoryId,
        then: impl FnOnce(Result<(), VoterChangeError>) + Send + 'static,
    ) {
        self.with(|state, now| {
            let token = state.cell.wait_for_voters(Box::new(then));
            let voter = ReplicaKey { id, directory_id };
            state.step(now, Input::RemoveVoter { token, voter })
        });
    }

    /// Records a voter's new address in the metadata log if this node is the active controller, so that the
    /// voters still find each other after all nodes restart at once.
    pub(crate) fn voter_is_at(&self, id: BrokerId, address: &PeerAddress) {
        let PeerAddress { host, port } = address.clone();
        let endpoints = vec![Endpoint { listener: PEER_LISTENER.to_owned(), host, port }];
        self.with(|state, now| {
            let Some(known) = state.cell.quorum().voters().get(id).cloned() else { return After::default() };
            if known.endpoints == endpoints || !state.cell.quorum().is_active() {
                return After::default();
            }
            let voter = Voter { endpoints, ..known };
            state.step(now, Input::UpdateVoter { id, voter })
        });
    }

    /// Resigns the leadership before the node stops, so that another controller is elected without waiting for
    /// a timeout.
    pub(crate) fn resign(&self) {
        self.with(|state, now| state.step(now, Input::Resign));
    }

    /// Flushes and closes the metadata log at shutdown.
    pub fn close(&self) -> Result<(), LogError> {
        match self.cell.lock() {
            Ok(mut state) => state.close(),
            Err(broken) => Err(LogError::Poisoned { cause: broken.to_string() }),
        }
    }

    /// Runs `step` under the cell's lock, then carries out its effects.
    fn with(&self, step: impl FnOnce(&mut State, Now) -> After) {
        let now = self.shell.control_clock().now();
        let mut state = match self.cell.lock() {
            Ok(state) => state,
            Err(broken) => return self.halt(&broken.to_string()),
        };
        let mut after = step(&mut state, now);
        let taking = state.begin_snapshot(now);
        let is_active = state.cell.quorum().is_active();
        let leader = leader_of(&state);
        if let Some(last) = after.committed.last() {
            let by = match (after.is_elected, is_active) {
                (true, _) => CommittedBy::Election,
                (false, true) => CommittedBy::ThisController,
                (false, false) if leader == NOBODY => CommittedBy::Nobody,
                (false, false) => CommittedBy::OtherController,
            };
            self.past.note(last.image.offset(), by);
        }
        let is_other = self.is_active.swap(is_active, Ordering::AcqRel) != is_active;
        let is_other = self.leader.swap(leader, Ordering::AcqRel) != leader || is_other;
        let wants_disk = state.wants_flush || state.wants_vote.is_some();
        let due = state.cell.quorum().next_timeout().into_iter().chain(state.snapshot_due()).min();
        let arm = state.alarm.arm(due);
        // Queue under the lock, so that committed records are applied in commit order.
        planted!(
            CommitsQueuedUnderLock,
            {
                drop(state);
                self.carry_out(&mut after);
            },
            {
                self.carry_out(&mut after);
                drop(state);
            }
        );
        if wants_disk {
            self.disk.ring();
        }
        if let Some(at) = arm {
            let me: Weak<Self> = self.me.clone();
            self.shell.control_timers.arm(at, me);
        }
        self.deliver(after);
        if let Some(taking) = taking {
            self.take_snapshot(taking);
        }
        if is_other && let Some(host) = self.host.upgrade() {
            host.controller_changed();
        }
    }

    /// Submits the committed records, and the replies that waited for them, to the jobs worker.
    fn carry_out(&self, after: &mut After) {
        let (committed, ready) = (std::mem::take(&mut after.committed), std::mem::take(&mut after.ready));
        let is_elected = std::mem::take(&mut after.is_elected);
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
                    host.elected();
                }
            }
            for (then, outcome) in ready {
                then(outcome);
            }
        });
    }

    fn deliver(&self, after: After) {
        for (to, message, payload) in after.messages {
            if let Message::SnapshotChunk(SnapshotChunk { id, position: 0, .. }) = message {
                self.check_snapshot(id);
            }
            let frame = Frame::with_payload(FrameKind::Quorum, MESSAGE_VERSION, message.encode(), payload);
            // A failed send can be ignored, because the quorum protocol retries its requests.
            let _ = self.shell.peers.send(to, Class::Control, frame);
        }
        for (then, outcome) in after.answered {
            then(outcome);
        }
        for (then, result) in after.voter_answers {
            then(result);
        }
        for event in &after.events {
            if let Event::Voters(voters) = event {
                self.meet(voters);
            }
        }
        if let Some(id) = after.install {
            let me = self.me.clone();
            self.shell.jobs.submit(move || {
                let Some(cell) = me.upgrade() else { return };
                let Some(place) = cell.place() else { return };
                let loaded = snapshot::install(&*place.disk, &place.log_dir, id);
                cell.with(|state, now| state.installed(now, id, loaded));
            });
        }
        if after.has_new_start {
            self.clean_up();
        }
        if let Some(why) = after.halt {
            self.halt(&why);
        }
    }

    fn place(&self) -> Option<recovery::Place> {
        self.cell.lock().ok().map(|state| state.files.place.clone())
    }

    fn take_snapshot(&self, taking: Taking) {
        let me = self.me.clone();
        self.shell.jobs.submit(move || {
            let Some(cell) = me.upgrade() else { return };
            let Some(place) = cell.place() else { return };
            let Taking { id, image, voters } = taking;
            let now = cell.shell.control_clock().now().wall;
            let written = snapshot::write(&*place.disk, &place.log_dir, id, &image, &voters, now);
            if written.is_ok() {
                tracing::info!(end = id.end.0, epoch = id.epoch.0, "a snapshot of the metadata was taken");
            }
            cell.with(|state, now| state.snapshot_taken(now, id, written));
        });
    }

    /// Removes the segments and snapshots before the metadata log's new start offset, after persisting that
    /// offset.
    fn clean_up(&self) {
        let me = self.me.clone();
        self.shell.jobs.submit(move || {
            let Some(cell) = me.upgrade() else { return };
            if let Err(error) = cell.data_dir.recovery_points().write() {
                return tracing::error!(%error, "the metadata log's start offset was not stored; keeping its old files");
            }
            let Ok(mut state) = cell.cell.lock() else { return };
            state.remove_doomed(cell.shell.control_clock().now());
            let (start, place) = (state.cell.quorum().log_start(), state.files.place.clone());
            drop(state);
            if let Err(error) = snapshot::remove_below(&*place.disk, &place.log_dir, start) {
                tracing::warn!(%error, "failed to remove older metadata snapshots");
            }
        });
    }

    /// Gives the transport the addresses of the other voters.
    fn meet(&self, voters: &VoterSet) {
        for (id, voter) in voters.iter().filter(|(id, _)| *id != self.node_id) {
            if let Some(endpoint) = voter.endpoints.first() {
                self.shell.peers.set_address(id, Some(bootstrap::address(endpoint)));
            } else if let Some(at) = self.shell.peers.caller(id) {
                // A controller-only node has regained its vote, and has no broker registration that contains
                // its address.
                self.voter_is_at(id, &at);
            }
        }
    }

    fn disk_work(&self) -> Option<DiskWork> {
        let mut state = self.cell.lock().ok()?;
        let vote = state.wants_vote.take().map(|vote| (vote, state.vote_state(vote)));
        let wants_flush = state.take_wanted_flush();
        if vote.is_none() && !wants_flush {
            return None;
        }
        let flush = if wants_flush { state.files.log.flush_job(FlushScope::All) } else { None };
        drop(state);
        if wants_flush && flush.is_none() {
            // Everything is already flushed, but the machine still waits for the confirmation.
            self.with(|state, now| state.flushed(now));
        }
        Some(DiskWork { vote, flush })
    }

    fn make_durable(&self, work: DiskWork) {
        let Some(place) = self.place() else { return };
        if let Some((vote, state)) = work.vote {
            match vote_file::write(&*place.disk, &place.data_dir, state) {
                Ok(()) => self.with(|state, now| state.step(now, Input::VoteStored(vote))),
                Err(error) => return self.halt(&MetadataError::Vote(error).to_string()),
            }
        }
        let Some(job) = work.flush else { return };
        let result = job.run(&*place.disk);
        self.with(|state, now| match state.files.log.flushed(&job.note, result) {
            Ok(_) => state.flushed(now),
            Err(error) => After { halt: Some(error.to_string()), ..After::default() },
        });
        if job.seals
            && let Err(error) = self.data_dir.recovery_points().write()
        {
            tracing::error!(%error, "failed to write the recovery points; the next startup scans more of the log");
        }
    }

    fn halt(&self, why: &str) {
        tracing::error!(why, "the metadata log failed; stopping the node");
        if let Some(host) = self.host.upgrade() {
            host.halt(format!("the metadata log failed: {why}"));
        }
    }
}

impl Timed for ControllerCell {
    fn due(&self, at: Instant) {
        self.with(|state, now| {
            state.alarm.fired(at);
            state.due(now)
        });
    }
}

impl FrameHandler for ControllerCell {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let message = (frame.version == MESSAGE_VERSION).then(|| Message::decode(&frame.header)).flatten();
        let Some(message) = message else {
            let (from, version) = (from.id.0, frame.version);
            return tracing::warn!(
                from,
                version,
                "dropping a metadata quorum message that cannot be decoded"
            );
        };
        let payload = joined(frame.payload);
        let from = ReplicaKey { id: from.id, directory_id: DirectoryId(from.directory_id) };
        self.with(|state, now| state.step(now, Input::Received { from, message, payload }));
    }
}

/// Concatenates the parts of a payload. A single part is returned without copying.
fn joined(mut payload: Vec<Bytes>) -> Bytes {
    if payload.len() <= 1 {
        return payload.pop().unwrap_or_default();
    }
    let mut all = BytesMut::with_capacity(payload.iter().map(Bytes::len).sum());
    for part in payload {
        all.extend_from_slice(&part);
    }
    all.freeze()
}

impl LinkWatcher for ControllerCell {
    fn link(&self, peer: BrokerId, link: LinkEvent) {
        self.with(|state, now| match link {
            LinkEvent::Up => state.link_up(now, peer),
            LinkEvent::Reset => {
                state.cell.link_reset(peer);
                After::default()
            }
            LinkEvent::Refused => state.link_refused(now, peer),
        });
    }

    fn called(&self, peer: BrokerId, from: &PeerAddress) {
        if self.is_active() {
            self.voter_is_at(peer, from);
        }
    }
}

#[cfg(test)]
mod tests;
