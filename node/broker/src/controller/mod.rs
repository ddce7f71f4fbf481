//! The controller's cell: the metadata quorum's machine, its log, and the controller that plans on it.
//!
//! ```text
//!  submit(plan) ─▶ Controller plans ─▶ Quorum appends ─▶ log ─▶ flush, followers ─▶ Committed ─▶ Host::apply ─▶ answer
//!  frames, deadlines, links ──────────▶ Quorum ─▶ frames, votes, truncations, snapshots
//! ```
//!
//! Every node has one. On the leader it plans; on the others it follows, and what is committed is carried out there in
//! the same way. What follows from committed records (partitions to open or to delete, settings to put in force)
//! happens in order on the jobs worker, and only then do the answers leave: whoever is told that a topic exists finds
//! its leaders serving.
//!
//! What follows from a step is decided in [`highwater_core::cell::quorum`]. Here are its lock (`state`), its log (`files`), the
//! start (`recovery`), `vote_file`, `snapshot`, `pace` (when a snapshot is taken), `disk_worker` (the quorum's own syncs),
//! `bootstrap` (who votes in a new cluster), `repair` (damaged metadata) and `rescue` (a lost quorum).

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

/// A sole voter leaves its old epoch, campaigns, stores its vote: more steps than that would be a loop.
const SOLE_STEPS_MAX: usize = 8;

/// After which silence of all controllers a node no longer vouches for its metadata. Another one is elected sooner, as a rule.
const STALE_MIN: Duration = Duration::from_secs(2);

/// No leader is known.
const NOBODY: i32 = -1;

/// When the answer to a plan without records leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    /// A heartbeat must not wait for a disk.
    AtOnce,
    /// When the jobs worker has carried out all that is committed.
    BehindCommitted,
}

/// The node around a controller.
pub trait Host: Send + Sync {
    /// Carries out what was committed. Called in the order committed, on the jobs worker.
    fn apply(&self, committed: &Committed);

    /// This node has become the active controller. Called after everything before that is carried out.
    fn elected(&self);

    /// Who the active controller is has changed.
    fn controller_changed(&self);

    /// The node cannot go on.
    fn halt(&self, why: String);
}

/// The controller of a node.
pub struct ControllerCell {
    node_id: BrokerId,
    shell: Arc<Shell>,
    data_dir: Arc<DataDir>,
    me: Weak<ControllerCell>,
    host: Weak<dyn Host>,
    disk: Bell,
    cell: CellLock<State>,
    /// Whether this node plans. As is who leads, kept outside the lock for those who only ask.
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

/// What a quorum starts with.
#[derive(Debug)]
pub(crate) struct ControllerSetup<'a> {
    pub(crate) node_id: BrokerId,
    /// Where its files are.
    pub(crate) data_dir: &'a DataDir,
    /// The controllers of the cluster that it founds or joins.
    pub(crate) initial_controllers: &'a [InitialController],
    /// Whether it is told where to ask for controllers whose ids it does not know.
    pub(crate) has_bootstrap_servers: bool,
    /// Where it is reached by other nodes, if it is.
    pub(crate) peer_endpoints: Vec<Endpoint>,
    /// Its time-outs.
    pub(crate) config: QuorumConfig,
    /// When snapshots are taken.
    pub(crate) snapshots: SnapshotConfig,
    /// For jitter.
    pub(crate) seed: u64,
    /// The time.
    pub(crate) now: Now,
}

/// The controller while a node starts: nothing runs beside it, so several plans share one flush.
pub(crate) struct StartingController {
    state: State,
    /// How many damaged files of the quorum this start has found.
    repairs: u64,
}

impl fmt::Debug for StartingController {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StartingController")
    }
}

impl StartingController {
    /// Opens the metadata log, or makes it, and replays it. A sole voter leads at once; what it appends is durable
    /// with [`StartingController::commit`].
    pub(crate) fn open(setup: &ControllerSetup<'_>) -> Result<Self, MetadataError> {
        let now = setup.now;
        let mut repairs = 0;
        let mut state = recovery::open(setup, &mut repairs)?;
        // A sole voter campaigns, stores its vote if it must, and leads.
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

    /// Whether this node alone is the quorum, so that it can plan while it starts.
    pub(crate) const fn is_leading(&self) -> bool {
        self.state.cell.is_leading()
    }

    /// This node's name in the quorum.
    pub(crate) const fn replica(&self) -> ReplicaKey {
        self.state.cell.quorum().me()
    }

    /// Whether this node votes, or would if it were let.
    pub(crate) fn votes(&self) -> bool {
        self.state.cell.quorum().is_voter()
    }

    /// Whether nobody is known who votes.
    pub(crate) fn knows_nobody(&self) -> bool {
        self.state.cell.quorum().voters().is_empty()
    }

    /// Where the metadata say that this node listens for others; nowhere before there are any.
    pub(crate) fn listed(&self) -> Option<PeerAddress> {
        self.image().cluster_id()?;
        let me = self.state.cell.quorum().me().id;
        let registered = self.image().broker(me).and_then(|broker| broker.endpoint(PEER_LISTENER));
        let as_voter = || self.state.cell.quorum().voters().get(me)?.endpoints.first();
        registered.or_else(as_voter).map(bootstrap::address)
    }

    /// Everything that is known to be committed.
    pub(crate) const fn image(&self) -> &Arc<MetadataImage> {
        self.state.cell.controller().image()
    }

    /// Plans, and appends what was planned. The next plan sees it; nobody else does before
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

    /// Commits everything appended, with one flush.
    pub(crate) fn commit(&mut self, data_dir: &DataDir, now: Now) -> Result<(), MetadataError> {
        if let Some(job) = self.state.files.log.flush_job(FlushScope::All) {
            let result = job.run(&*data_dir.context().disk);
            self.state.files.log.flushed(&job.note, result)?;
        }
        self.state.flushed(now);
        self.state.wants_flush = false;
        Ok(())
    }

    /// The controller of a node that runs. It hears nothing before [`ControllerCell::start`].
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
    /// Lets it hear peers and deadlines, and tells the transport where the voters are. Answers its worker, which is to
    /// be started.
    pub(crate) fn start(&self, initial: &[InitialController]) -> Arc<QuorumDisk> {
        for controller in initial {
            self.shell.peers.place(controller.id, controller.address());
        }
        let me: Weak<Self> = self.me.clone();
        self.shell.peers.handle(FrameKind::Quorum, me.clone());
        self.shell.peers.watch_links(me.clone());
        let voters = self.cell.lock().map(|state| state.cell.quorum().voters().clone()).unwrap_or_default();
        self.meet(&voters);
        // Whatever was decided while the node started is delivered, and the first deadline is armed.
        self.with(|_, _| After::default());
        self.disk.ring();
        Arc::new(QuorumDisk::new(me, self.disk.clone()))
    }

    /// Whether this node plans: it leads the quorum and has everything before its epoch committed.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// Whether operators are to hear of these changes from this node: they happen now, and no other controller has told of them.
    pub(crate) fn is_news(&self, committed: &Committed) -> bool {
        self.past.is_news(committed.image.offset())
    }

    /// Who leads the quorum, as far as this node knows.
    pub fn active_controller(&self) -> Option<BrokerId> {
        match self.leader.load(Ordering::Acquire) {
            NOBODY => None,
            id => Some(BrokerId(id)),
        }
    }

    /// Everything that is committed. The node's view is behind it while the jobs worker has not carried all of it out.
    pub(crate) fn committed_image(&self) -> Option<Arc<MetadataImage>> {
        self.cell.lock().ok().map(|state| state.cell.controller().image().clone())
    }

    /// Whose silence made this node the leader of the quorum, if it leads.
    pub fn silent_predecessor(&self) -> Option<BrokerId> {
        self.cell.lock().ok().and_then(|state| state.cell.quorum().silent_predecessor())
    }

    /// Whether this node leads the quorum and was followed so lately that nobody else can lead it.
    pub fn is_followed(&self) -> bool {
        let now = self.shell.control_clock().mono();
        self.cell.lock().is_ok_and(|state| state.cell.quorum().is_followed(now))
    }

    /// For how long this node cannot know of new metadata, see [`Quorum::silence`].
    pub fn silence(&self) -> Duration {
        let now = self.shell.control_clock().mono();
        self.cell.lock().map_or(Duration::MAX, |state| state.cell.quorum().silence(now))
    }

    /// As [`ControllerCell::silence`], if it has lasted so long that what the metadata say of others may be wrong.
    pub fn stale(&self) -> Option<Duration> {
        Some(self.silence()).filter(|silence| *silence >= STALE_MIN)
    }

    /// The quorum as this node sees it.
    pub fn status(&self) -> Option<QuorumStatus> {
        let now = self.shell.control_clock().mono();
        self.cell.lock().ok().map(|state| state.cell.quorum().describe(now))
    }

    /// The voters, committed or not.
    pub fn voters(&self) -> VoterSet {
        self.cell.lock().map(|state| state.cell.quorum().voters().clone()).unwrap_or_default()
    }

    /// The newest epoch heard of.
    pub fn epoch(&self) -> Option<LeaderEpoch> {
        self.cell.lock().ok().map(|state| state.cell.quorum().epoch())
    }

    /// Looks at the quorum and its log together, for oracles that compare them (O39); `None` if the cell is broken.
    pub fn inspect<R>(&self, look: impl FnOnce(&Quorum, &Log) -> R) -> Option<R> {
        let state = self.cell.lock().ok()?;
        Some(look(state.cell.quorum(), &state.files.log))
    }

    /// How many wait for a commit: plans, and changes of voters (O43).
    pub fn waiting(&self) -> usize {
        self.cell.lock().map_or(0, |state| state.cell.waiting())
    }

    /// Plans, and calls `then` with the answer once what was planned, and all that it was planned on, is committed (CQ-11),
    /// and its own records are carried out here; with
    /// [`NotController`] on a node that does not plan, or that ceases to before the commit. If the metadata log fails,
    /// `then` is never called: the node is about to end.
    pub fn submit<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&Controller) -> Plan<R>,
        then: impl FnOnce(Result<R, NotController>) + Send + 'static,
    ) {
        self.submit_with(Order::AtOnce, plan, then);
    }

    /// As [`ControllerCell::submit`], for a client, whose next request must find what this answer speaks of. A plan without
    /// records may rest on some that are committed and not carried out here yet, such as those of a predecessor.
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

    /// Adds a voter (KIP-853), which may take `wait` to catch up. The answer comes once the change is committed.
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

    /// Why a voter at these endpoints would not be found after a restart of all nodes, or would not find another, if so.
    pub(crate) fn voter_fault(&self, id: BrokerId, endpoints: &[Endpoint]) -> Option<String> {
        reach::fault(&self.voters(), id, endpoints)
    }

    /// Removes a voter (KIP-853). The answer comes once the change is committed.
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

    /// A voter listens there: if it leads, this node writes down that it moved, so that all nodes can be restarted at once.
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

    /// Stands down before the node stops, so that another controller is found at once.
    pub(crate) fn resign(&self) {
        self.with(|state, now| state.step(now, Input::Resign));
    }

    /// Flushes and closes the metadata log, at the end.
    pub fn close(&self) -> Result<(), LogError> {
        match self.cell.lock() {
            Ok(mut state) => state.close(),
            Err(broken) => Err(LogError::Poisoned { cause: broken.to_string() }),
        }
    }

    /// One step under the lock, and what follows from it.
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
        // Under the lock, so that what is committed is carried out in the order committed.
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

    /// Hands what was committed, and the answers that waited for it, to the jobs worker.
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
            // Whoever is not reached asks again, or is asked again.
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

    /// Removes what lies before the log's new beginning. The beginning is made durable first.
    fn clean_up(&self) {
        let me = self.me.clone();
        self.shell.jobs.submit(move || {
            let Some(cell) = me.upgrade() else { return };
            if let Err(error) = cell.data_dir.recovery_points().write() {
                return tracing::error!(%error, "the metadata log's beginning was not stored; its old files stay");
            }
            let Ok(mut state) = cell.cell.lock() else { return };
            state.remove_doomed(cell.shell.control_clock().now());
            let (start, place) = (state.cell.quorum().log_start(), state.files.place.clone());
            drop(state);
            if let Err(error) = snapshot::remove_below(&*place.disk, &place.log_dir, start) {
                tracing::warn!(%error, "older snapshots of the metadata stay");
            }
        });
    }

    /// Tells the transport where voters are.
    fn meet(&self, voters: &VoterSet) {
        for (id, voter) in voters.iter().filter(|(id, _)| *id != self.node_id) {
            if let Some(endpoint) = voter.endpoints.first() {
                self.shell.peers.set_address(id, Some(bootstrap::address(endpoint)));
            } else if let Some(at) = self.shell.peers.caller(id) {
                // A mere controller has got its vote back, and no registration has told where it listens.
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
            // Everything is on the device already; the machine waits to hear so.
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
            tracing::error!(%error, "recovery points were not written; the next start reads more");
        }
    }

    fn halt(&self, why: &str) {
        tracing::error!(why, "the metadata log failed; the node ends");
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
                "a message of the metadata quorum cannot be read; it is dropped"
            );
        };
        let payload = joined(frame.payload);
        let from = ReplicaKey { id: from.id, directory_id: DirectoryId(from.directory_id) };
        self.with(|state, now| state.step(now, Input::Received { from, message, payload }));
    }
}

/// The parts of a payload in one piece; without a copy if it is one.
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
