//! Serves the share group on the partitions that a simulated node leads. Runs the production share cells, and
//! routes their requests to the share coordinator.
//!
//! The group has no dead-letter topic; the full-node driver covers dead letters.

use super::cell::{Cell, Cells, Waiter, coordinate};
use super::config::NodeConfig;
use super::here::broker_of;
use super::store::StoredBatch;
use crate::direct::env::{Env, Local};
use crate::direct::message::{Caller, Due, Giver, Message, Response, ShareRequest};
use crate::direct::queue::{MILLI, Time};
use crate::direct::run::TOPIC;
use highwater_core::cell::{
    self, Claimed, Origin, ShareFetchCell, ShareLeader, ShareTask, ShareView, ShareWanted, share_begins_at,
};
use highwater_core::config::{ShareBegin, ShareGroupConfig};
use highwater_core::coordinator::partition_for;
use highwater_core::coordinator::share_state::{
    Kept, ShareKey, ShareStateCoordinator, ShareStateReply, ShareStateRequest,
};
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::random::first_number;
use highwater_core::replica::{FetchFrom, Isolation};
use highwater_core::share::{
    AcknowledgementError, AcquireLimits, Acquired, Holder, Input, Revision, SharePartition, ShareSessions,
};
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Instant, Now};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The internal topic in which the share coordinator persists the state of share groups.
pub(crate) use highwater_core::coordinator::internal_topics::SHARE_STATE_TOPIC;

/// The id of the only share group in a run.
const GROUP: &str = "sharers";

/// The special `ListOffsets` timestamp that requests the latest offset of a partition.
const LATEST: i64 = -1;

/// How long a member holds the lock on acquired records. Matches `group.share.record.lock.duration.ms` in the
/// settings of every run.
pub(crate) const LOCK_DURATION: Duration = Duration::from_secs(1);

/// The maximum number of times that share fetches are advanced in one step. Exceeding it indicates a livelock.
const LOOKS_MAX: usize = 1_000;

/// How long a node waits for the share coordinator's reply before the request times out.
const ANSWER_TIME_MAX: Time = 2_000 * MILLI;

/// Submits a request to the share coordinator in the local partition `cell`, and calls `on_reply` with the
/// reply.
pub(crate) fn ask_keeper(
    env: &mut Env,
    cell: Option<&mut Cell>,
    image: &Arc<MetadataImage>,
    request: ShareStateRequest,
    then: impl FnOnce(&mut Env, ShareStateReply) + Send + 'static,
) {
    match request.known(image) {
        Ok(request) => coordinate::<ShareStateCoordinator>(env, cell, request, then),
        Err(refused) => then(env, refused),
    }
}

/// The ground truth about the offset at which the run's share group starts in each partition.
#[derive(Debug)]
pub(crate) struct Begins {
    /// The share group's offset reset policy.
    pub(crate) with: ShareBegin,
    /// The number of partitions that the topic had when the share group first loaded its state for one of them.
    /// `None` before that.
    partitions: Option<usize>,
    /// The start offset that the reset policy gave in each partition, with the epoch of the leader that chose
    /// it. The choice of the newest leader wins.
    at: SortedMap<TopicPartition, (Option<LeaderEpoch>, Offset)>,
}

impl Default for Begins {
    fn default() -> Self {
        Self { with: ShareBegin::Earliest, partitions: None, at: SortedMap::new() }
    }
}

impl Begins {
    /// Returns the first offset that the share group must consume in a partition. That is 0 if the partition
    /// was added after the group started, or if no start offset is recorded.
    pub(crate) fn first_of(&self, id: TopicPartition) -> Offset {
        let is_later = self.partitions.is_some_and(|count| id.partition.0 as usize >= count);
        self.at.get(&id).map(|(_, at)| *at).filter(|_| !is_later).unwrap_or_default()
    }
}

/// The parts of a node that share group code can access during one step.
pub(crate) struct Around<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) cells: &'a mut Cells,
    pub(crate) image: &'a Arc<MetadataImage>,
}

impl Around<'_> {
    fn leads(&self, partition: TopicPartition) -> Option<LeaderEpoch> {
        let state = self.image.partition(partition)?;
        (state.leader == Some(self.env.here.broker())).then_some(state.leader_epoch)
    }
}

/// Identifies who waits for the result of an acknowledgement: the id of the share fetch that carried it, and
/// the partition.
type Asker = (u64, TopicPartition);

/// A partition's share cell, with an id that distinguishes it from earlier share cells of that partition.
#[derive(Debug)]
struct Beside {
    number: u64,
    cell: cell::ShareCell<Asker, u64>,
}

/// A share fetch request that has not been answered yet.
#[derive(Debug)]
struct Fetch {
    wanted: Rc<ShareWanted>,
    cell: ShareFetchCell<Caller>,
}

/// A request to the share coordinator whose reply has not arrived yet.
#[derive(Debug)]
struct Asked {
    partition: TopicPartition,
    number: u64,
    /// The revision of the state that the request writes, or `None` if the request claims ownership of the
    /// share partition.
    revision: Option<Revision>,
}

/// The share sessions, share cells and pending share requests of one incarnation of a node.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    sessions: ShareSessions,
    cells: SortedMap<TopicPartition, Beside>,
    fetches: SortedMap<u64, Fetch>,
    asked: SortedMap<u64, Asked>,
    /// The ids of the pending share fetches that may be able to make progress.
    ready: VecDeque<u64>,
    /// The last id that was assigned to a fetch, a share cell or a coordinator request.
    last: u64,
    /// The share group's settings, derived from the broker's settings.
    config: ShareGroupConfig,
}

/// The result of reading one partition for a share fetch, before the fetch acquires any records.
struct Look {
    partition: TopicPartition,
    giver: Giver,
    at: Option<Offset>,
    end: Offset,
    batches: Vec<(Offset, Offset)>,
    bytes: usize,
    /// Whether the read is still waiting for the object store.
    is_later: bool,
}

impl Shares {
    /// Creates the share state of a process that has just started. Ids start at a number derived from `seed`,
    /// so that a reply to the previous incarnation matches no request of this one.
    pub(crate) fn new(node: &NodeConfig, seed: u64) -> Self {
        let config = MetadataImage::default().share_group_config(broker_of(0), &node.settings, GROUP);
        Self { last: first_number(seed), config, ..Self::default() }
    }

    /// Returns the offset before which the share group has finished all records of `partition`, or `None` if
    /// this node does not serve that share partition.
    pub(crate) fn finished(&self, partition: TopicPartition) -> Option<Offset> {
        Some(self.cells.get(&partition)?.cell.machine()?.runs().start())
    }

    /// Handles a member's share fetch, which acknowledges earlier records and acquires new ones.
    pub(crate) fn request(&mut self, around: &mut Around<'_>, caller: Caller, request: ShareRequest) {
        let client = caller.0;
        let key = (GROUP.to_owned(), format!("member-{client}"));
        let ShareRequest { epoch, partitions, acknowledgements, records_max, appetite } = request;
        let turn = self.sessions.fetch((key, u64::from(client)), epoch, &partitions, &[], usize::MAX);
        let turn = match turn {
            Ok(turn) => turn,
            Err(code) => return around.env.respond(caller, Response::Share(Err(code))),
        };
        self.last += 1;
        let fetch = self.last;
        let deadline = around.env.clock().mono + appetite.wait_max;
        let wanted = ShareWanted {
            holder: turn.holder,
            partitions: turn.partitions,
            limits: AcquireLimits { records_max, is_strict: records_max.is_multiple_of(2) },
            bytes_min: appetite.bytes_min as usize,
            bytes_max: appetite.bytes_max as usize,
            deadline,
        };
        let mut cell = ShareFetchCell::default();
        acknowledgements.iter().for_each(|_| cell.expect_acknowledgement());
        cell.start(caller);
        self.fetches.insert(fetch, Fetch { wanted: Rc::new(wanted), cell });
        for (partition, said) in acknowledgements {
            let refused = match self.cells.get_mut(&partition) {
                Some(Beside { cell, .. }) => {
                    let taken = cell.acknowledge(around.env.clock(), turn.holder, said, (fetch, partition));
                    taken.err().map(|(_, why)| why)
                }
                None => Some(AcknowledgementError::NotHeld),
            };
            if let Some(why) = refused {
                self.acknowledged((fetch, partition), Err(why));
            }
            self.do_tasks(around, partition);
        }
        around.env.wake(deadline, Due::ShareFetch(fetch));
        self.ready.push_back(fetch);
        self.run(around);
    }

    fn acknowledged(&mut self, (fetch, partition): Asker, result: Result<(), AcknowledgementError>) {
        if let Some(waits) = self.fetches.get_mut(&fetch)
            && waits.cell.acknowledged(partition, result.map_err(AcknowledgementError::code))
        {
            self.ready.push_back(fetch);
        }
    }

    /// Handles the expiry of a share fetch's deadline.
    pub(crate) fn fetch_due(&mut self, around: &mut Around<'_>, fetch: u64) {
        self.ready.push_back(fetch);
        self.run(around);
    }

    /// Handles the timer of a partition's share cell. The deadline may have moved since the timer was set.
    pub(crate) fn due(&mut self, around: &mut Around<'_>, partition: TopicPartition) {
        let now = around.env.clock();
        if let Some(Beside { cell, .. }) = self.cells.get_mut(&partition)
            && cell.due(now, now.mono)
        {
            self.claim(around, partition);
        }
        if let Some(machine) = self.cells.get(&partition).and_then(|beside| beside.cell.machine()) {
            around.env.truth.judge("O33", figures_add_up(machine, now));
        }
        self.do_tasks(around, partition);
        self.run(around);
    }

    /// Advances the share fetches that wait on `partition`, after its watch has fired.
    pub(crate) fn woken(&mut self, around: &mut Around<'_>, partition: TopicPartition, watch: u64) {
        if let Some(Beside { cell, .. }) = self.cells.get_mut(&partition) {
            cell.watch_fired(watch);
            self.ready.extend(std::iter::from_fn(|| cell.take_waiting()));
            self.run(around);
        }
    }

    /// Advances the share fetches that wait on `partition`, after a read from the object store has completed.
    pub(crate) fn store_answered(&mut self, around: &mut Around<'_>, partition: TopicPartition) {
        if let Some(Beside { cell, .. }) = self.cells.get_mut(&partition) {
            cell.store_watch_fired();
            self.ready.extend(std::iter::from_fn(|| cell.take_waiting()));
            self.run(around);
        }
    }

    /// Advances the share fetches in the `ready` queue until the queue is empty.
    fn run(&mut self, around: &mut Around<'_>) {
        for looked in 0.. {
            let Some(fetch) = self.ready.pop_front() else { return };
            assert!(looked < LOOKS_MAX, "livelock: share fetches keep waking each other");
            self.advance(around, fetch);
        }
    }

    fn advance(&mut self, around: &mut Around<'_>, number: u64) {
        let Some(wanted) = self.fetches.get(&number).map(|fetch| fetch.wanted.clone()) else { return };
        if let Some((caller, answers)) = wanted.advance(&mut Reading { shares: self, around, number }) {
            self.fetches.remove(&number);
            around.env.respond(caller, Response::Share(Ok(answers)));
        }
    }

    /// Reads the batches that a share fetch could acquire from `partition`. The first read in a leader epoch
    /// opens a share cell, which requests ownership of the group's state.
    fn look(
        &mut self,
        around: &mut Around<'_>,
        partition: TopicPartition,
        limit: ReadLimit,
    ) -> Result<Look, ErrorCode> {
        let leader_epoch = around.leads(partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let known = self.cells.get(&partition);
        if known.is_none_or(|known| known.cell.is_spent(leader_epoch)) {
            self.begin(around, partition, leader_epoch);
        }
        let beside = self.cells.get_mut(&partition).expect("the share cell exists or was just opened");
        let number = u64::from(around.env.here.life) << 32 | beside.number;
        let giver = Giver { leader_epoch, number };
        let nothing = Look {
            partition,
            giver,
            at: None,
            end: Offset::ZERO,
            batches: Vec::new(),
            bytes: 0,
            is_later: false,
        };
        let at = match beside.cell.view(around.env.clock()) {
            ShareView::Serving(Some(at), _) => at,
            ShareView::Serving(None, _) | ShareView::Claiming => return Ok(nothing),
            ShareView::Over(code) => return Err(code),
        };
        let from = FetchFrom {
            offset: at,
            current_leader_epoch: Some(leader_epoch),
            last_fetched_epoch: None,
            isolation: Isolation::ReadUncommitted,
            from_follower: false,
        };
        let read = around.cells.get_mut(&partition).map(|led| led.fetch(around.env, from, limit));
        match read.unwrap_or(Err(ErrorCode::NotLeaderOrFollower)) {
            Ok(fetched) => {
                let ends = |stored: &StoredBatch| {
                    let header = stored.header();
                    (header.base_offset, header.next_offset().plus(-1))
                };
                let batches = fetched.records.iter().map(ends).collect();
                around.env.totals.tier.shared_cold_reads += u64::from(fetched.origin == Origin::Store);
                Ok(Look {
                    at: Some(at),
                    end: fetched.bounds.news_beyond(from.isolation),
                    batches,
                    bytes: fetched.bytes_there,
                    is_later: fetched.origin == Origin::Later,
                    ..nothing
                })
            }
            // An object in the store is damaged or missing. The group waits until an operator restores it.
            Err(ErrorCode::CorruptMessage)
                if around.cells[&partition].replica().cold_pointer(at).is_some() =>
            {
                Ok(Look { at: Some(at), end: around.cells[&partition].replica().high_watermark(), ..nothing })
            }
            Err(ErrorCode::OffsetOutOfRange) if at < around.cells[&partition].replica().log_start() => {
                let log_start = around.cells[&partition].replica().log_start();
                beside.cell.input(around.env.clock(), Input::LogStart(log_start));
                self.do_tasks(around, partition);
                self.look(around, partition, limit)
            }
            // A new leader does not know the high watermark yet.
            Err(ErrorCode::OffsetOutOfRange | ErrorCode::OffsetNotAvailable) => {
                Ok(Look { at: Some(at), ..nothing })
            }
            Err(code) => {
                self.end(around, partition, code);
                Err(code)
            }
        }
    }

    fn begin(&mut self, around: &mut Around<'_>, partition: TopicPartition, leader_epoch: LeaderEpoch) {
        self.end(around, partition, ErrorCode::NotLeaderOrFollower);
        self.last += 1;
        let config = ShareGroupConfig {
            begins_at: around.env.truth.begins.with,
            // No delivery limit: responses can be lost, and then no member sees the records in them.
            deliveries_max: u16::MAX,
            ..self.config.clone()
        };
        let key = ShareKey { group_id: GROUP.to_owned(), partition };
        let cell = cell::ShareCell::new(key, leader_epoch, Arc::new(config));
        self.cells.insert(partition, Beside { number: self.last, cell });
        self.claim(around, partition);
    }

    fn end(&mut self, around: &mut Around<'_>, partition: TopicPartition, code: ErrorCode) {
        let Some(Beside { cell, .. }) = self.cells.get_mut(&partition) else { return };
        cell.end(code);
        if let Some(token) = cell.unwatch()
            && let Some(led) = around.cells.get_mut(&partition)
        {
            led.forget(around.env, token);
        }
        self.do_tasks(around, partition);
    }

    fn claim(&mut self, around: &mut Around<'_>, partition: TopicPartition) {
        if let Some(Beside { cell, .. }) = self.cells.get(&partition) {
            let request = cell.claim();
            self.ask(around, partition, None, request);
        }
    }

    /// Re-arms the timer of a partition's share cell, and runs the cell's pending tasks.
    fn do_tasks(&mut self, around: &mut Around<'_>, partition: TopicPartition) {
        let Some(Beside { cell, .. }) = self.cells.get_mut(&partition) else { return };
        if let Some(next) = cell.deadline_to_arm() {
            around.env.wake(next, Due::Share(partition));
        }
        if !cell.begin_turn() {
            return;
        }
        while let Some(task) = self.cells.get_mut(&partition).and_then(|beside| beside.cell.next_task()) {
            match task {
                ShareTask::Acknowledged(asker, result) => self.acknowledged(asker, result),
                ShareTask::Store(revision, request) => self.ask(around, partition, Some(revision), request),
                ShareTask::Wake => {
                    let Some(Beside { cell, .. }) = self.cells.get_mut(&partition) else { break };
                    self.ready.extend(std::iter::from_fn(|| cell.take_waiting()));
                }
                ShareTask::Bury(_) => unreachable!("the group has no dead-letter topic"),
                ShareTask::Paused => {}
            }
        }
    }

    /// Sends a request to the group's share coordinator. [`NodeShareState::handle_coordinator_reply`] receives
    /// the reply or the timeout.
    fn ask(
        &mut self,
        around: &mut Around<'_>,
        partition: TopicPartition,
        revision: Option<Revision>,
        request: ShareStateRequest,
    ) {
        let Some(Beside { number, .. }) = self.cells.get(&partition) else { return };
        let asked = Asked { partition, number: *number, revision };
        self.last += 1;
        let correlation = self.last;
        self.asked.insert(correlation, asked);
        around.env.plan(around.env.now + ANSWER_TIME_MAX, Due::ShareAnswer(correlation));
        let keeper = around.image.topic(SHARE_STATE_TOPIC).and_then(|topic| {
            let index = partition_for(GROUP, topic.partition_count());
            let leader = topic.partitions.get(&index)?.leader?;
            Some((TopicPartition { topic_id: topic.id, partition: index }, leader))
        });
        let Some((at, leader)) = keeper else {
            let unknown = Err(ErrorCode::CoordinatorNotAvailable);
            return around.env.local.push_back(Local::ShareAnswered { correlation, answer: unknown });
        };
        if leader == around.env.here.broker() {
            let then = move |env: &mut Env, reply| {
                env.local.push_back(Local::ShareAnswered { correlation, answer: Ok(reply) });
            };
            let cell = around.cells.get_mut(&at);
            return ask_keeper(around.env, cell, around.image, request, then);
        }
        let message = Message::ShareState { correlation, at, request };
        around.env.send_to(leader, message);
    }

    /// Handles the share coordinator's reply to a request. `reply` is an error if the coordinator was
    /// unavailable or the request timed out.
    pub(crate) fn answered(
        &mut self,
        around: &mut Around<'_>,
        correlation: u64,
        answer: Result<ShareStateReply, ErrorCode>,
    ) {
        let Some(Asked { partition, number, revision }) = self.asked.remove(&correlation) else { return };
        let now = around.env.clock();
        let known = self.cells.get_mut(&partition).filter(|beside| beside.number == number);
        let Some(Beside { cell, .. }) = known else { return };
        let over = match revision {
            Some(revision) => cell.stored(now, revision, answer).err(),
            None => match Claimed::of(answer) {
                Claimed::Kept(kept) => {
                    let partitions = around.env.truth.partitions_of(TOPIC).count();
                    around.env.truth.begins.partitions.get_or_insert(partitions);
                    match begin(around, cell, &kept, partition) {
                        Ok((begins_at, log_start)) => cell.serve(now, &kept, begins_at, log_start),
                        Err(_) => cell.claim_again(now),
                    }
                    None
                }
                Claimed::Deposed => {
                    cell.depose();
                    None
                }
                Claimed::Again => {
                    cell.claim_again(now);
                    None
                }
            },
        };
        if let Some(code) = over {
            self.end(around, partition, code);
        }
        self.do_tasks(around, partition);
        self.run(around);
    }
}

/// The host through which one share fetch reads partitions and acquires records.
struct Reading<'a, 'b> {
    shares: &'a mut Shares,
    around: &'a mut Around<'b>,
    number: u64,
}

impl ShareLeader for Reading<'_, '_> {
    type Asker = Caller;
    type Look = Look;
    type Records = Option<Giver>;

    fn with_fetch<T>(&mut self, step: impl FnOnce(&mut ShareFetchCell<Caller>) -> T) -> T {
        step(&mut self.shares.fetches.get_mut(&self.number).expect("a share fetch stays pending until its response is sent").cell)
    }

    fn now(&self) -> Instant {
        self.around.env.clock().mono
    }

    fn look(&mut self, at: TopicPartition, _: usize, limit: ReadLimit) -> Result<(Look, usize), ErrorCode> {
        let look = self.shares.look(self.around, at, limit)?;
        let bytes = look.bytes;
        Ok((look, bytes))
    }

    fn acquire(&mut self, look: &Look, by: Holder, limits: AcquireLimits) -> (Vec<Acquired>, Option<Giver>) {
        let beside = self.shares.cells.get_mut(&look.partition).filter(|_| !look.batches.is_empty());
        let Some(Beside { cell, .. }) = beside else { return (Vec::new(), None) };
        let acquired = cell.acquire(self.around.env.clock(), by, look.batches.clone(), limits);
        self.shares.do_tasks(self.around, look.partition);
        (acquired, Some(look.giver))
    }

    fn wait(&mut self, look: &Look) -> bool {
        let Self { shares, around, number } = self;
        let Some(Beside { cell, .. }) = shares.cells.get_mut(&look.partition) else { return false };
        let is_other = |fetch: &u64| fetch != number && shares.fetches.contains_key(fetch);
        if !cell.wait(around.env.clock(), *number, (look.at, look.end), is_other) {
            return false;
        }
        if let Some((watch, beyond, _)) = cell.watch(around.env.clock())
            && let Some(led) = around.cells.get_mut(&look.partition)
        {
            let token = led.watch(around.env, Waiter::Group { watch }, beyond);
            if !cell.watched(watch, token) {
                led.forget(around.env, token);
            }
        }
        if let Some((at, led)) = look.at.zip(around.cells.get_mut(&look.partition))
            && look.is_later
            && cell.watch_store()
        {
            led.watch_store(around.env, Waiter::GroupAtStore, at);
        }
        true
    }

    fn give_back(&mut self, at: TopicPartition, by: Holder, acquired: Vec<Acquired>) {
        if let Some(Beside { cell, .. }) = self.shares.cells.get_mut(&at) {
            cell.input(self.around.env.clock(), Input::Return { by, acquired });
            self.shares.do_tasks(self.around, at);
        }
    }
}

/// Checks O33: the stats that operators see cover every record that is acquired or waiting for a retry, with
/// its delivery count and its time.
fn figures_add_up(machine: &SharePartition, now: Now) -> Result<(), String> {
    let figures = machine.figures(now);
    let delivered: usize = figures.deliveries.values().sum();
    let is_sound = figures.held == machine.held()
        && figures.held + figures.pausing <= delivered
        && figures.held_longest.is_some() == (figures.held > 0)
        && figures.next_retry.is_some() == (figures.pausing > 0);
    if is_sound {
        return Ok(());
    }
    Err(format!("members hold {} records, but the stats report {figures:?}", machine.held()))
}

/// Returns the share group's start offset and the partition's log start offset. The start offset comes from the
/// reset policy; it is 0, and irrelevant, if `persisted` already has one.
fn begin(
    around: &mut Around<'_>,
    cell: &cell::ShareCell<Asker, u64>,
    kept: &Kept,
    partition: TopicPartition,
) -> Result<(Offset, Offset), ErrorCode> {
    let led = around.cells.get(&partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
    let log_start = led.replica().log_start();
    if kept.at.is_some() {
        return Ok((Offset::ZERO, log_start));
    }
    let list =
        |timestamp| if timestamp == LATEST { led.latest(None).map(|(end, _)| end) } else { Ok(log_start) };
    let begins_at = share_begins_at(cell.config(), around.env.clock().wall, list)?;
    let chosen = (around.leads(partition), begins_at);
    let known = around.env.truth.begins.at.entry(partition).or_insert(chosen);
    *known = chosen.max(*known);
    Ok((begins_at, log_start))
}
