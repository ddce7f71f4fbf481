//! The partition replicas of a simulated node, and their replication. Runs the production replica fetchers
//! (follower side) and fetch sessions (leader side) over the simulated network.

use super::cell::{PartitionCells, SimPartitionCell};
use super::config::NodeConfig;
use super::step_context::WakeupTimer;
use crate::direct::env::SimEnv;
use crate::direct::message::{NodeTimer, SimMessage};
use highwater_broker::replication::fetcher_config;
use highwater_core::batch::StampedBatch;
use highwater_core::cell::{
    self, BatchLoadResult, FetcherTask, FollowChange, FollowerRead, ReplicaSessionHost,
    SessionPartitionRequest,
};
use highwater_core::fetch::{FetchSlot, WatchNumber};
use highwater_core::healing::HealingQuota;
use highwater_core::ids::{BrokerEpoch, BrokerId, Token, TopicPartition};
use highwater_core::machine::Machine;
use highwater_core::replica::{
    FetchPartitionChange, FetcherInput, PartitionFetchReply, ReplicaFetch, ReplicaFetchBody,
    ReplicaFetchReply, ReplicaFetcher, SessionRejection,
};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use std::sync::Arc;

/// The batches of one partition in a leader's reply to a follower's fetch.
type ReplicatedBatches = Vec<StampedBatch>;

/// The open partition replicas of a simulated process, with a replica fetcher for each remote leader and a
/// fetch session for each remote follower.
#[derive(Debug)]
pub(crate) struct NodePartitions {
    config: Arc<NodeConfig>,
    pub(crate) cells: PartitionCells,
    /// Limits what this node sends as a leader. Only the full-node driver also limits the target's side.
    pub(super) healing_quota: HealingQuota,
    /// The broker epoch of this node's registration. While it is `None`, the node does not fetch from leaders.
    epoch: Option<BrokerEpoch>,
    fetchers: SortedMap<BrokerId, (cell::FetcherCell<ReplicatedBatches>, WakeupTimer)>,
    sessions: SortedMap<BrokerId, (cell::ReplicaSessionCell<ReplicaWatchHandle>, WakeupTimer)>,
    /// Changes to the set of followed partitions that the replica fetchers have not received yet, by leader.
    /// They are batched so that many changes cause only one fetch.
    pending_changes: SortedMap<BrokerId, Vec<FetchPartitionChange>>,
}

/// Identifies a follower session's registration for updates of a partition, so that it can be cancelled: the
/// partition, and the token that the leader's replica issued.
type ReplicaWatchHandle = (TopicPartition, Token);

impl NodePartitions {
    pub(crate) fn new(config: &Arc<NodeConfig>) -> Self {
        Self {
            config: config.clone(),
            cells: PartitionCells::new(),
            healing_quota: HealingQuota::new(&config.broker),
            epoch: None,
            fetchers: SortedMap::new(),
            sessions: SortedMap::new(),
            pending_changes: SortedMap::new(),
        }
    }

    /// Records this broker's epoch after it has registered. The first call queues all local follower replicas
    /// for fetching; a later call passes the epoch to the existing replica fetchers.
    pub(crate) fn handle_registered(&mut self, env: &mut SimEnv, epoch: BrokerEpoch) {
        if self.epoch.replace(epoch).is_none() {
            let position_of =
                |(id, cell): (&TopicPartition, &SimPartitionCell)| (*id, cell.replica().fetch_position());
            for (partition, current) in self.cells.iter().map(position_of).collect::<Vec<_>>() {
                self.queue_follow_change(partition, FollowChange { previous_leader: None, current });
            }
            return;
        }
        let leaders: Vec<_> = self.fetchers.keys().copied().collect();
        for leader in leaders {
            self.fetcher_input(env, leader, FetcherInput::Registered(epoch), &[]);
        }
    }

    /// Queues a change of a local follower's fetch position or leader. [`Self::apply_follow_changes`] passes it
    /// to the fetchers. Does nothing before the broker has registered, because the first registration queues
    /// all followers.
    pub(crate) fn queue_follow_change(&mut self, partition: TopicPartition, change: FollowChange) {
        let Some(epoch) = self.epoch else { return };
        if let Some(previous_leader) = change.previous_leader {
            self.pending_changes
                .entry(previous_leader)
                .or_default()
                .push(FetchPartitionChange::Unfollow { partition });
        }
        if let Some((leader, position)) = change.current {
            let config = fetcher_config(&self.config.broker);
            let new =
                || (cell::FetcherCell::new(ReplicaFetcher::new(config, epoch, 0)), WakeupTimer::default());
            self.fetchers.entry(leader).or_insert_with(new);
            self.pending_changes
                .entry(leader)
                .or_default()
                .push(FetchPartitionChange::Follow { partition, position });
        }
    }

    /// Passes the queued partition changes to the replica fetchers. Returns whether there were any.
    pub(crate) fn apply_follow_changes(&mut self, env: &mut SimEnv) -> bool {
        let pending_changes = std::mem::take(&mut self.pending_changes);
        let has_changes = !pending_changes.is_empty();
        for (leader, changes) in pending_changes {
            self.fetcher_input(env, leader, FetcherInput::Changed(changes), &[]);
        }
        has_changes
    }

    /// Lets the replica fetcher for `leader` act on its expired deadlines, and sends the resulting fetches. The
    /// timer may fire when nothing is due.
    pub(crate) fn handle_fetcher_timeout(&mut self, env: &mut SimEnv, leader: BrokerId) {
        if let Some((fetcher, wakeup_timer)) = self.fetchers.get_mut(&leader) {
            *wakeup_timer = WakeupTimer::default();
            fetcher.handle_timeout(env.clock());
            self.run_fetcher_tasks(env, leader);
        }
    }

    /// Passes an input, such as a fetch reply or a link event, to the replica fetcher for `leader`. For a
    /// reply, `parts` holds the batches of each partition that has any.
    pub(crate) fn fetcher_input(
        &mut self,
        env: &mut SimEnv,
        leader: BrokerId,
        input: FetcherInput,
        parts: &[ReplicatedBatches],
    ) {
        if let Some((fetcher, _)) = self.fetchers.get_mut(&leader) {
            fetcher.handle_input(env.clock(), input, parts);
            self.run_fetcher_tasks(env, leader);
        }
    }

    fn run_fetcher_tasks(&mut self, env: &mut SimEnv, leader: BrokerId) {
        let Some((fetcher, wakeup_timer)) = self.fetchers.get_mut(&leader) else { return };
        let mut is_task_runner = false;
        while let Some(tasks) = fetcher.take_tasks(&mut is_task_runner) {
            let mut changes = Vec::new();
            for task in tasks {
                match task {
                    FetcherTask::Send(fetch) => env.send_to(leader, SimMessage::ReplicaFetch(fetch)),
                    FetcherTask::Deliver(reply, batches) => {
                        let (partition, batches) = (reply.partition, batches.flatten().unwrap_or_default());
                        changes.push(match self.cells.get_mut(&partition) {
                            Some(cell) => cell.replicate(env, leader, &reply, batches),
                            None => FetchPartitionChange::Unfollow { partition },
                        });
                    }
                }
            }
            if !changes.is_empty() {
                fetcher.handle_input(env.clock(), FetcherInput::Changed(changes), &[]);
            }
        }
        wakeup_timer.set(env, fetcher.fetcher().next_timeout(), NodeTimer::Fetcher(leader));
    }

    /// Starts a follower's fetch in its session on this leader, and replies once there is enough to send. A
    /// replaced earlier fetch gets an empty reply. A stale fetch is ignored, and one with an unknown or
    /// oversized session gets `UnknownSession`.
    pub(crate) fn handle_follower_fetch(
        &mut self,
        env: &mut SimEnv,
        follower: BrokerId,
        fetch: &ReplicaFetch,
    ) {
        let new = || (cell::ReplicaSessionCell::new(follower, self.config.session), WakeupTimer::default());
        let (session, _) = self.sessions.entry(follower).or_insert_with(new);
        match session.start_fetch(env.clock().mono, fetch) {
            Ok(replaced) => {
                if let Some(sequence) = replaced {
                    let empty = (ReplicaFetchBody::Partitions(Vec::new()), Vec::new());
                    self.reply(env, follower, (fetch.session, sequence), empty);
                }
                self.serve(env, follower);
            }
            Err(SessionRejection::Stale) => {}
            Err(SessionRejection::Unknown | SessionRejection::TooLarge) => {
                let rejection = (ReplicaFetchBody::UnknownSession, Vec::new());
                self.reply(env, follower, (fetch.session, fetch.sequence), rejection);
            }
        }
    }

    fn reply(
        &self,
        env: &mut SimEnv,
        follower: BrokerId,
        (session, sequence): (u64, u64),
        (body, parts): (ReplicaFetchBody, Vec<ReplicatedBatches>),
    ) {
        let Some(broker_epoch) = self.epoch else { return };
        let reply = ReplicaFetchReply { broker_epoch, session, sequence, body };
        env.send_to(follower, SimMessage::ReplicaFetchReply { reply, parts });
    }

    /// Serves a follower's fetch session again after one of its partitions has signalled an update. `slot` is
    /// the partition's index in the session, and `number` distinguishes this notification from earlier ones for
    /// that index.
    pub(crate) fn handle_watch_fired(
        &mut self,
        env: &mut SimEnv,
        follower: BrokerId,
        (slot, number): (FetchSlot, WatchNumber),
    ) {
        if let Some((session, _)) = self.sessions.get_mut(&follower) {
            session.handle_watch_fired(slot, number);
            self.serve(env, follower);
        }
    }

    /// Serves a follower's fetch session when its timer fires, which sends the reply if the fetch's deadline
    /// has passed. The timer may fire when nothing is due.
    pub(crate) fn handle_session_timeout(&mut self, env: &mut SimEnv, follower: BrokerId) {
        if let Some((_, wakeup_timer)) = self.sessions.get_mut(&follower) {
            *wakeup_timer = WakeupTimer::default();
            self.serve(env, follower);
        }
    }

    /// Reads the updated partitions of a follower's session, and replies if there is enough to send or the
    /// fetch's deadline has passed.
    fn serve(&mut self, env: &mut SimEnv, follower: BrokerId) {
        let Some((session, wakeup_timer)) = self.sessions.get_mut(&follower) else { return };
        let now = env.clock().mono;
        let quota = &mut self.healing_quota;
        let reply =
            session.advance(now, &mut SimSessionHost { env, cells: &mut self.cells, quota, follower });
        wakeup_timer.set(env, session.session().next_timeout(), NodeTimer::Session(follower));
        if let Some(reply) = reply {
            reply.results.iter().for_each(|result| self.healing_quota.record(now, follower, result));
            let body = (ReplicaFetchBody::Partitions(reply.results), reply.payload);
            self.reply(env, follower, (reply.session, reply.sequence), body);
        }
    }
}

/// Gives the production code of a follower's fetch session access to this node's partition replicas.
struct SimSessionHost<'a> {
    env: &'a mut SimEnv,
    cells: &'a mut PartitionCells,
    quota: &'a mut HealingQuota,
    follower: BrokerId,
}

impl ReplicaSessionHost for SimSessionHost<'_> {
    type Watch = ReplicaWatchHandle;
    type Batches = ReplicatedBatches;
    type Payload = ReplicatedBatches;

    /// Called before each scan of a follower session's partitions. Sometimes postpones a repeated scan
    /// (`is_second`) to simulate a preempted thread, so that partitions can change between the scans as on a
    /// real node. Returns `false` if the scan is postponed.
    fn start_scan(&mut self, is_second: bool) -> bool {
        let pause = if is_second { self.env.draw_preemption() } else { None };
        if let Some(pause) = pause {
            self.env.schedule_wakeup(self.env.clock().mono + pause, NodeTimer::Session(self.follower));
        }
        pause.is_none()
    }

    fn throttled_until(&mut self, partition: TopicPartition) -> Option<Instant> {
        self.quota.throttled_until(self.env.clock().mono, partition, self.follower)
    }

    fn serve(
        &mut self,
        request: &SessionPartitionRequest,
    ) -> FollowerRead<ReplicatedBatches, ReplicaWatchHandle> {
        let Some(cell) = self.cells.get_mut(&request.partition) else {
            return FollowerRead::rejected(ErrorCode::UnknownTopicId);
        };
        let FollowerRead { outcome, batches, is_size_limited, watch } =
            cell.serve_follower(self.env, request);
        FollowerRead {
            outcome,
            batches,
            is_size_limited,
            watch: watch.map(|token| (request.partition, token)),
        }
    }

    fn load(
        &mut self,
        _slot: FetchSlot,
        reply: &PartitionFetchReply,
        batches: ReplicatedBatches,
    ) -> BatchLoadResult<ReplicatedBatches> {
        BatchLoadResult::Ready(batches, reply.outcome.payload_bytes() as u32)
    }

    fn unwatch(&mut self, (partition, token): ReplicaWatchHandle) {
        if let Some(cell) = self.cells.get_mut(&partition) {
            cell.cancel_waiter(self.env, token);
        }
    }
}
