//! The partition replicas of a simulated node, and their replication. Runs the production replica fetchers
//! (follower side) and fetch sessions (leader side) over the simulated network.

use super::cell::{Cell, Cells};
use super::config::NodeConfig;
use super::here::Alarm;
use crate::direct::env::Env;
use crate::direct::message::{Due, Message};
use highwater_broker::replication::fetcher_config;
use highwater_core::batch::StampedBatch;
use highwater_core::cell::{self, Ask, FetcherTask, FollowChange, Leader, Loaded, Served};
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::{Slot, WatchNumber};
use highwater_core::ids::{BrokerEpoch, BrokerId, Token, TopicPartition};
use highwater_core::machine::Machine;
use highwater_core::replica::{
    Fetcher, FetcherInput, PartitionAnswer, PartitionChange, ReplicaFetch, ReplicaFetchBody,
    ReplicaFetchReply, SessionRefusal,
};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::sync::Arc;

/// The batches of one partition in a leader's reply to a follower's fetch.
type Batches = Vec<StampedBatch>;

/// The partition cells of one incarnation of a node, with a replica fetcher for each leader and a fetch session
/// for each follower.
#[derive(Debug)]
pub(crate) struct Partitions {
    config: Arc<NodeConfig>,
    pub(crate) cells: Cells,
    /// The broker epoch of this node's registration. While it is `None`, the node does not fetch from leaders.
    epoch: Option<BrokerEpoch>,
    fetchers: SortedMap<BrokerId, (cell::FetcherCell<Batches>, Alarm)>,
    sessions: SortedMap<BrokerId, (cell::SessionCell<Watch>, Alarm)>,
    /// Partition changes that the fetchers have not received yet, by leader. They are batched so that many
    /// changes cause only one fetch.
    told: SortedMap<BrokerId, Vec<PartitionChange>>,
}

/// Identifies the watch of a follower's session: the partition, and the watch's token in that partition's cell.
type Watch = (TopicPartition, Token);

impl Partitions {
    pub(crate) fn new(config: &Arc<NodeConfig>) -> Self {
        Self {
            config: config.clone(),
            cells: Cells::new(),
            epoch: None,
            fetchers: SortedMap::new(),
            sessions: SortedMap::new(),
            told: SortedMap::new(),
        }
    }

    /// Handles a registration of this broker. The first registration queues all followers for fetching; a later
    /// one passes the broker epoch to the existing fetchers.
    pub(crate) fn registered(&mut self, env: &mut Env, epoch: BrokerEpoch) {
        if self.epoch.replace(epoch).is_none() {
            let stands = |(id, cell): (&TopicPartition, &Cell)| (*id, cell.replica().fetch_position());
            for (partition, at) in self.cells.iter().map(stands).collect::<Vec<_>>() {
                self.follows(partition, FollowChange { left: None, at });
            }
            return;
        }
        let leaders: Vec<_> = self.fetchers.keys().copied().collect();
        for leader in leaders {
            self.heard(env, leader, FetcherInput::Registered(epoch), &[]);
        }
    }

    /// Queues a change of a local follower's fetch position or leader. [`Self::apply_follow_changes`] passes it
    /// to the fetchers.
    pub(crate) fn follows(&mut self, partition: TopicPartition, change: FollowChange) {
        let Some(epoch) = self.epoch else { return };
        if let Some(left) = change.left {
            self.told.entry(left).or_default().push(PartitionChange::Unfollow { partition });
        }
        if let Some((leader, position)) = change.at {
            let config = fetcher_config(&self.config.broker);
            let new = || (cell::FetcherCell::new(Fetcher::new(config, epoch, 0)), Alarm::default());
            self.fetchers.entry(leader).or_insert_with(new);
            self.told.entry(leader).or_default().push(PartitionChange::Follow { partition, position });
        }
    }

    /// Passes the queued partition changes to the replica fetchers. Returns whether there were any.
    pub(crate) fn hand_in(&mut self, env: &mut Env) -> bool {
        let told = std::mem::take(&mut self.told);
        let is_something = !told.is_empty();
        for (leader, changes) in told {
            self.heard(env, leader, FetcherInput::Changed(changes), &[]);
        }
        is_something
    }

    /// Handles the timer of the replica fetcher for `leader`. The deadline may have moved since the timer was
    /// set.
    pub(crate) fn fetcher_due(&mut self, env: &mut Env, leader: BrokerId) {
        if let Some((fetcher, alarm)) = self.fetchers.get_mut(&leader) {
            *alarm = Alarm::default();
            fetcher.due(env.clock());
            self.do_tasks(env, leader);
        }
    }

    /// Passes an input, such as a fetch reply or a link event, to the replica fetcher for `leader`. For a
    /// reply, `parts` holds the batches of each partition that has any.
    pub(crate) fn heard(&mut self, env: &mut Env, leader: BrokerId, input: FetcherInput, parts: &[Batches]) {
        if let Some((fetcher, _)) = self.fetchers.get_mut(&leader) {
            fetcher.input(env.clock(), input, parts);
            self.do_tasks(env, leader);
        }
    }

    fn do_tasks(&mut self, env: &mut Env, leader: BrokerId) {
        let Some((fetcher, alarm)) = self.fetchers.get_mut(&leader) else { return };
        let mut is_mine = false;
        while let Some(tasks) = fetcher.take_tasks(&mut is_mine) {
            let mut changes = Vec::new();
            for task in tasks {
                match task {
                    FetcherTask::Send(fetch) => env.send_to(leader, Message::ReplicaFetch(fetch)),
                    FetcherTask::Deliver(answer, batches) => {
                        let (partition, batches) = (answer.partition, batches.flatten().unwrap_or_default());
                        changes.push(match self.cells.get_mut(&partition) {
                            Some(cell) => cell.replicate(env, leader, &answer, batches),
                            None => PartitionChange::Unfollow { partition },
                        });
                    }
                }
            }
            if !changes.is_empty() {
                fetcher.input(env.clock(), FetcherInput::Changed(changes), &[]);
            }
        }
        alarm.set(env, fetcher.fetcher().next_timeout(), Due::Fetcher(leader));
    }

    /// Handles a follower's fetch request on the leader.
    pub(crate) fn fetched(&mut self, env: &mut Env, follower: BrokerId, fetch: &ReplicaFetch) {
        let new = || (cell::SessionCell::new(follower, self.config.session), Alarm::default());
        let (session, _) = self.sessions.entry(follower).or_insert_with(new);
        match session.begin(env.clock().mono, fetch) {
            Ok(replaced) => {
                if let Some(sequence) = replaced {
                    let nothing = (ReplicaFetchBody::Answers(Vec::new()), Vec::new());
                    self.reply(env, follower, (fetch.session, sequence), nothing);
                }
                self.serve(env, follower);
            }
            Err(SessionRefusal::Stale) => {}
            Err(SessionRefusal::Unknown | SessionRefusal::TooLarge) => {
                let refused = (ReplicaFetchBody::UnknownSession, Vec::new());
                self.reply(env, follower, (fetch.session, fetch.sequence), refused);
            }
        }
    }

    fn reply(
        &self,
        env: &mut Env,
        follower: BrokerId,
        (session, sequence): (u64, u64),
        (body, parts): (ReplicaFetchBody, Vec<Batches>),
    ) {
        let Some(broker_epoch) = self.epoch else { return };
        let reply = ReplicaFetchReply { broker_epoch, session, sequence, body };
        env.send_to(follower, Message::ReplicaFetchReply { reply, parts });
    }

    /// Serves a follower's fetch session after one of its partition watches has fired.
    pub(crate) fn woken(&mut self, env: &mut Env, follower: BrokerId, (slot, number): (Slot, WatchNumber)) {
        if let Some((session, _)) = self.sessions.get_mut(&follower) {
            session.fired(slot, number);
            self.serve(env, follower);
        }
    }

    /// Handles the timer of a follower's fetch session. The deadline may have moved since the timer was set.
    pub(crate) fn session_due(&mut self, env: &mut Env, follower: BrokerId) {
        if let Some((_, alarm)) = self.sessions.get_mut(&follower) {
            *alarm = Alarm::default();
            self.serve(env, follower);
        }
    }

    /// Reads the updated partitions of a follower's session, and replies if there is enough to send or the
    /// fetch's deadline has passed.
    fn serve(&mut self, env: &mut Env, follower: BrokerId) {
        let Some((session, alarm)) = self.sessions.get_mut(&follower) else { return };
        let reply = session.advance(env.clock().mono, &mut Led { env, cells: &mut self.cells, follower });
        alarm.set(env, session.session().next_timeout(), Due::Session(follower));
        if let Some(reply) = reply {
            let answers = (ReplicaFetchBody::Answers(reply.answers), reply.payload);
            self.reply(env, follower, (reply.session, reply.sequence), answers);
        }
    }
}

/// The host through which a follower's fetch session reads this node's partitions.
struct Led<'a> {
    env: &'a mut Env,
    cells: &'a mut Cells,
    follower: BrokerId,
}

impl Leader for Led<'_> {
    type Watch = Watch;
    type Batches = Batches;
    type Payload = Batches;

    /// Sometimes simulates a preemption before the session's second scan, so that cells can change between the
    /// two scans as on a multi-threaded node. Returns `false` if the scan is postponed.
    fn begin_look(&mut self, is_second: bool) -> bool {
        let pause = if is_second { self.env.preemption() } else { None };
        if let Some(pause) = pause {
            self.env.wake(self.env.clock().mono + pause, Due::Session(self.follower));
        }
        pause.is_none()
    }

    fn held_until(&mut self, _partition: TopicPartition) -> Option<Instant> {
        None
    }

    fn serve(&mut self, ask: &Ask) -> Served<Batches, Watch> {
        let Some(cell) = self.cells.get_mut(&ask.partition) else {
            return Served::refused(ErrorCode::UnknownTopicId);
        };
        let Served { outcome, batches, is_cut, watch } = cell.serve_follower(self.env, ask);
        Served { outcome, batches, is_cut, watch: watch.map(|token| (ask.partition, token)) }
    }

    fn load(&mut self, _slot: Slot, answer: &PartitionAnswer, batches: Batches) -> Loaded<Batches> {
        Loaded::Now(batches, answer.outcome.payload_bytes() as u32)
    }

    fn unwatch(&mut self, (partition, token): Watch) {
        if let Some(cell) = self.cells.get_mut(&partition) {
            cell.forget(self.env, token);
        }
    }
}
