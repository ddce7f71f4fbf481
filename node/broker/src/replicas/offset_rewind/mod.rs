//! Reports to the group and share coordinators where logs resume after an unclean election, a quorum recovery or an adoption,
//! and non-durable logs after a power loss, so that the coordinators lower the offsets which refer to lost records ([`ResumedLog`]).

mod file;

use crate::partition::{Partition, PartitionShell};
use crate::peers::FrameHandler;
use crate::runtime::timers::DeadlineHandler;
use crate::storage::log::{DataDir, LastRun};
use crate::view::NodeView;
use file::{RewindFile, UnreportedLogs};
use highwater_core::coordinator::group::ResumedLog;
use highwater_core::coordinator::group::requests::RewindOffsets;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE, SHARE_STATE_TOPIC};
use highwater_core::coordinator::share_state::ShareKey;
use highwater_core::coordinator::share_state::requests::RewindShareState;
use highwater_core::ids::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use highwater_core::metadata::rescue::{is_leader_epoch_jump, is_log_recovered};
use highwater_core::metadata::{MetadataImage, PartitionState, Topic};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use highwater_core::transport::{Frame, FrameKind, PeerIdentity, TrafficClass};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Weak};
use std::time::Duration;

const VERSION: u8 = 0;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const LOGS_PER_REQUEST_MAX: usize = 1000;

/// `coordinator` is a partition of `__consumer_offsets` or `__share_group_state`.
#[derive(Debug, Serialize, Deserialize)]
enum RewindMessage {
    Request {
        coordinator: TopicPartition,
        logs: Vec<ResumedLog>,
    },
    /// The coordinator has committed the request that ended with `last`. The time in `last` keeps a later process
    /// from accepting the reply.
    Reply {
        coordinator: TopicPartition,
        last: ResumedLog,
    },
}

#[derive(Debug, Default)]
struct RewindState {
    /// The replicas that may have lost records, and have not been in sync since.
    unresumed: SortedSet<TopicPartition>,
    /// The logs that this node has started to lead, in that order.
    resumed: Vec<ResumedLog>,
    /// The number of entries of `resumed` that each coordinator has confirmed.
    confirmed: SortedMap<TopicPartition, usize>,
    /// Whether the file describes an earlier state.
    is_file_stale: bool,
    is_timer_armed: bool,
}

impl RewindState {
    fn pending_requests(&self) -> Vec<(TopicPartition, Vec<ResumedLog>)> {
        let unconfirmed =
            |count: usize| self.resumed[count..].iter().take(LOGS_PER_REQUEST_MAX).copied().collect();
        let lagging = self.confirmed.iter().filter(|(_, count)| **count < self.resumed.len());
        lagging.map(|(coordinator, count)| (*coordinator, unconfirmed(*count))).collect()
    }

    /// Adds a log that each of `coordinators` must learn of.
    fn report(&mut self, log: ResumedLog, coordinators: impl Iterator<Item = TopicPartition>) {
        for coordinator in coordinators {
            self.confirmed.entry(coordinator).or_insert(self.resumed.len());
        }
        self.resumed.push(log);
    }

    fn confirm(&mut self, coordinator: TopicPartition, last: ResumedLog) {
        if let Some(count) = self.confirmed.get_mut(&coordinator)
            && let Some(index) = self.resumed[*count..].iter().position(|log| *log == last)
        {
            *count += index + 1;
            self.is_file_stale = true;
        }
    }

    fn unreported_logs(&self) -> UnreportedLogs {
        let confirmed_by_all = self.confirmed.values().copied().min().unwrap_or(self.resumed.len());
        UnreportedLogs {
            unresumed: self.unresumed.iter().copied().collect(),
            resumed: self.resumed[confirmed_by_all..].to_vec(),
        }
    }
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct OffsetRewinder {
    me: Weak<Self>,
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    file: RewindFile,
    previously_non_durable: SortedSet<TopicId>,
    state: Mutex<RewindState>,
}

impl OffsetRewinder {
    pub(crate) fn new(
        shell: Arc<PartitionShell>,
        view: Arc<NodeView>,
        data_dir: &DataDir,
        previously_non_durable: SortedSet<TopicId>,
    ) -> Arc<Self> {
        let file = RewindFile::new(data_dir.context().disk.clone(), data_dir.path());
        let rewinder = Arc::new_cyclic(|me| Self {
            me: me.clone(),
            shell,
            view,
            file,
            previously_non_durable,
            state: Mutex::default(),
        });
        rewinder.shell.peers.register_handler(FrameKind::OffsetRewind, rewinder.me.clone());
        rewinder
    }

    /// Whether the previous process did not sync `topic`. An operator may enable durability because of a power loss.
    pub(super) fn was_non_durable(&self, topic: TopicId) -> bool {
        self.previously_non_durable.contains(&topic)
    }

    /// Resumes the reports of an earlier process. If the node may have lost writes since, also starts to track its
    /// `exposed` replicas, which can lack acknowledged records. That is needless unless committed offsets can be durable.
    pub(super) fn start(
        &self,
        image: &MetadataImage,
        last_run: &LastRun,
        exposed: impl Iterator<Item = TopicPartition>,
    ) {
        if !image.supports_redundancy() {
            return;
        }
        let stored = self.file.read().inspect_err(|error| {
            tracing::warn!(%error, "cannot read the unreported losses of records; checking the offsets of all logs");
        });
        let may_have_lost_writes = last_run.broker_epoch.is_none() || stored.is_err();
        let must_track_exposed = may_have_lost_writes && self.has_durable_coordinators(image);
        let logs = stored.unwrap_or_default();
        if !must_track_exposed && logs == UnreportedLogs::default() {
            return;
        }
        let is_assigned = |id: &TopicPartition| {
            image.partition(*id).is_some_and(|state| state.replicas.contains(&self.view.id()))
        };
        let mut unresumed: SortedSet<_> = logs.unresumed.into_iter().filter(is_assigned).collect();
        if must_track_exposed {
            unresumed.extend(exposed);
        }
        let confirmed = coordinators(image).map(|coordinator| (coordinator, 0)).collect();
        let state = RewindState { unresumed, resumed: logs.resumed, confirmed, ..RewindState::default() };
        self.store(&state.unreported_logs());
        *self.state.lock() = state;
        self.arm_timer();
    }

    /// Whether one of the coordinators' topics may be synced.
    fn has_durable_coordinators(&self, image: &MetadataImage) -> bool {
        coordinator_topics(image).any(|topic| {
            let config = self.view.topic_config(image, topic.id);
            config.acks_durable || config.has_durable_transactions
        })
    }

    /// Must run before `partition` assumes the role that `assigned` gives it, so that a new leader has appended
    /// nothing yet.
    pub(super) fn prepare_role(
        &self,
        partition: &Partition,
        assigned: &PartitionState,
        image: &MetadataImage,
    ) {
        let id = partition.id();
        let is_leader = assigned.leader == Some(self.view.id());
        // The power loss has removed this replica from the ISR. It returns only as the leader, or after it has
        // caught up with a leader, which then has reported its own log.
        let returns_after_power_loss =
            assigned.isr.contains(&self.view.id()) && self.state.lock().unresumed.contains(&id);
        // A mirror copies the lost records again, at their original offsets.
        let can_reuse_offsets = is_leader && image.mirrors().role_of(id.topic_id).is_none();
        let unclean_epoch = if can_reuse_offsets { image.unclean_epoch(id) } else { None };
        let may_be_recovered = can_reuse_offsets
            && image.supports_redundancy()
            && is_leader_epoch_jump(LeaderEpoch::NONE, assigned.leader_epoch);
        if !returns_after_power_loss && unclean_epoch.is_none() && !may_be_recovered {
            return;
        }
        let inspected =
            partition.inspect(|replica, _| (replica.end_after_catch_up(), replica.epochs().latest()));
        let Ok((end, last_epoch)) = inspected else { return };
        // The elected node may have missed the election's own epoch, or failed before it led.
        let follows_unclean_election = unclean_epoch.is_some_and(|epoch| last_epoch < epoch);
        let follows_recovery = may_be_recovered && is_log_recovered(last_epoch, assigned.leader_epoch);
        if !returns_after_power_loss && !follows_unclean_election && !follows_recovery {
            return;
        }
        let resumed_at = self.shell.clock.now().wall;
        let mut state = self.state.lock();
        state.unresumed.remove(&id);
        if is_leader {
            let log = ResumedLog { partition: id, end, resumed_at, leader_epoch: assigned.leader_epoch };
            state.report(log, coordinators(image));
        }
        state.is_file_stale = true;
        drop(state);
        self.arm_timer();
    }

    fn arm_timer(&self) {
        if !std::mem::replace(&mut self.state.lock().is_timer_armed, true) {
            self.shell.timers.arm(self.shell.clock.mono(), self.me.clone());
        }
    }

    fn store(&self, logs: &UnreportedLogs) {
        if let Err(error) = self.file.write(logs) {
            tracing::warn!(%error, "failed to store the unreported losses of records; a restart would forget them");
        }
    }

    /// Whether `coordinator` may still have offsets beyond the end of a log that this node leads or is opening, in a
    /// topic that `is_requested` accepts.
    pub(crate) fn is_pending(
        &self,
        coordinator: TopicPartition,
        is_requested: impl Fn(TopicId) -> bool,
    ) -> bool {
        let is_opening = self.view.partition_table().opening().is_active();
        let state = self.state.lock();
        let Some(&confirmed) = state.confirmed.get(&coordinator) else { return false };
        (is_opening && state.unresumed.iter().any(|partition| is_requested(partition.topic_id)))
            || state.resumed[confirmed..].iter().any(|log| is_requested(log.partition.topic_id))
    }

    /// Whether the stored state of `key` may still refer to lost records, so that this node must not claim it yet.
    pub(crate) fn is_share_state_pending(&self, key: &ShareKey) -> bool {
        let coordinator = SHARE_STATE.leader_for_key(&self.view.image(), &key.group_id);
        coordinator.is_some_and(|(coordinator, _)| {
            self.is_pending(coordinator, |topic| topic == key.partition.topic_id)
        })
    }

    fn send(&self, to: BrokerId, message: RewindMessage) {
        if to == self.view.id() {
            return self.handle(to, message);
        }
        let header = postcard::to_vec(&message).expect("numbers and ids always encode");
        // The leader repeats its request until a reply arrives.
        let _ = self.shell.peers.send(
            to,
            TrafficClass::Bulk,
            Frame::new(FrameKind::OffsetRewind, VERSION, header),
        );
    }

    fn handle(&self, from: BrokerId, message: RewindMessage) {
        match message {
            RewindMessage::Reply { coordinator, last } => self.state.lock().confirm(coordinator, last),
            RewindMessage::Request { coordinator, logs } => {
                let Some(partition) = self.view.partition_table().get(coordinator) else { return };
                let Some(last) = logs.last().copied() else { return };
                let me = self.me.clone();
                let on_reply = move |result| {
                    if let (Ok(()), Some(me)) = (result, me.upgrade()) {
                        me.send(from, RewindMessage::Reply { coordinator, last });
                    }
                };
                if &**partition.topic() == SHARE_STATE_TOPIC {
                    partition.request_coordinator(RewindShareState(logs), on_reply);
                } else {
                    partition.request_coordinator(RewindOffsets(logs), on_reply);
                }
            }
        }
    }
}

fn coordinator_topics(image: &MetadataImage) -> impl Iterator<Item = &Topic> {
    [OFFSETS_TOPIC, SHARE_STATE_TOPIC].into_iter().filter_map(|name| Some(&**image.topic(name)?))
}

/// Iterates over the partitions of all group and share coordinators.
fn coordinators(image: &MetadataImage) -> impl Iterator<Item = TopicPartition> {
    coordinator_topics(image).flat_map(|topic| {
        topic.partitions.iter().map(|(index, _)| TopicPartition { topic_id: topic.id, partition: *index })
    })
}

impl DeadlineHandler for OffsetRewinder {
    fn on_deadline(&self, _at: Instant) {
        let image = self.view.image();
        let mut state = self.state.lock();
        // An operator can delete the topic of the offsets.
        state.confirmed.retain(|coordinator, _| image.partition(*coordinator).is_some());
        let requests = state.pending_requests();
        let changed_logs = std::mem::take(&mut state.is_file_stale).then(|| state.unreported_logs());
        // One more round after each change combines the writes of the file while many logs resume.
        state.is_timer_armed = !requests.is_empty() || changed_logs.is_some();
        if state.is_timer_armed {
            self.shell.timers.arm(self.shell.clock.mono() + RETRY_INTERVAL, self.me.clone());
        }
        drop(state);
        for (coordinator, logs) in requests {
            if let Some(leader) = image.partition(coordinator).and_then(|state| state.leader) {
                self.send(leader, RewindMessage::Request { coordinator, logs });
            }
        }
        if let Some(logs) = changed_logs {
            self.store(&logs);
        }
    }
}

impl FrameHandler for OffsetRewinder {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        match postcard::from_bytes(&frame.header) {
            Ok(message) if frame.version == VERSION => self.handle(from.id, message),
            _ => tracing::warn!(
                from = from.id.0,
                "dropping a message about committed offsets that cannot be decoded"
            ),
        }
    }
}
