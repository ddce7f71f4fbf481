//! The environment that all steps of a run share: the time, the event queue, the network, the disks' fault
//! state, the trace and the oracles' model of the cluster.

use super::bucket::{SimBucket, TierTotals};
use super::message::{ClientRequestId, SimEvent, SimMessage};
use super::network::{EndpointId, SimNetwork};
use super::node::fetching::FetchWatcher;
use super::node::schemas::PendingSchemaRequest;
use super::node::step_context::CurrentNode;
use super::oracles::oracle_state::OracleState;
use super::queue::{EventQueue, MICRO, MILLI, SimTime};
use super::trace::RunTrace;
use crate::shared::rng::Rng;
use highwater_core::ageing::{ClockJumpDetector, ClockReport, PeerClocks};
use highwater_core::cell::{FollowChange, IsrProposal};
use highwater_core::coordinator::group::GroupRequest;
use highwater_core::coordinator::share_state::ShareStateReply;
use highwater_core::coordinator::transaction::TxnMessage;
use highwater_core::fetch::{FetchSlot, WatchNumber};
use highwater_core::ids::{BrokerId, Offset, PartitionIndex, Sequence, TopicPartition};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;
use std::time::Duration;

/// The wall-clock time at the start of every run, in milliseconds since the Unix epoch. The date is arbitrary.
pub(crate) const START_WALL_MS: i64 = 1_700_000_000_000;

/// The share of runs, in permille, in which threads are occasionally preempted.
const PREEMPTED_RUNS_PERMILLE: u32 = 250;
/// The longest time for which a simulated thread is preempted.
const PREEMPTION_MAX: SimTime = 10 * MILLI;

/// The faults that are currently active or armed on one node's simulated disk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskFaultState {
    /// The probability, in permille, that an append completes late.
    pub(crate) slow_append_permille: u32,
    /// The maximum extra delay of a slow append or flush.
    pub(crate) slow_max: SimTime,
    /// Whether the next flush of a partition's log fails, which crashes the node.
    pub(crate) fail_next_flush: bool,
    /// Whether the next write or sync of a partition's log fails. The node then continues without that replica.
    pub(crate) fail_next_log_write: bool,
    /// A countdown of disk operations, at whose end the process crashes. At `Some(0)` the process has crashed
    /// and no operation executes. `None` means that no crash is armed.
    pub(crate) operations_until_crash: Option<u32>,
}

/// An event that a node records for the oracles while it handles an input. The oracles check it after that step
/// has ended, when they can inspect all nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OracleHook {
    /// The replica of `partition` on `node` became the leader.
    BecameLeader { node: usize, partition: TopicPartition },
    /// The high watermark of `partition` advanced on its leader, `node`.
    Committed { node: usize, partition: TopicPartition },
    /// An acks=all produce request was acknowledged for all offsets before `end`.
    Acked { partition: TopicPartition, end: Offset },
    /// The leader acknowledged a batch that a producer in the target cluster wrote to the mirrored topic.
    /// `writer` is the producer's index, and `offset` is the batch's base offset.
    MirrorAcked { writer: usize, sequence: Sequence, offset: Offset },
    /// The replica of `partition` on `node` truncated its log.
    Truncated { node: usize, partition: TopicPartition },
    /// A node deleted the records before offset `to` from its local disk, by advancing the log start or by
    /// resetting the log.
    LocalRecordsDeleted { node: usize, partition: TopicPartition, to: Offset },
    /// A request to delete the records before offset `before` succeeded.
    RecordsDeleted { partition: TopicPartition, before: Offset },
    /// A coordinator finished loading its state from the log of `partition`.
    CoordinatorLoaded { node: usize, partition: TopicPartition },
    /// A replica of the metadata log advanced its commit offset to `through`. `is_first` is true if the replica
    /// is the leader that committed the records, and false if it learned of the commit.
    MetadataCommitted { node: usize, through: Offset, is_first: bool },
    /// A node became the active controller, or stopped being the active controller.
    ControllerChanged { node: usize },
    /// The node's process completed a clean shutdown.
    Stopped { node: usize },
    /// The node's process crashed during this step.
    Crashed { node: usize },
}

/// Follow-up work that a node queues for itself while it handles an input, and carries out after that step has
/// ended.
#[derive(Debug)]
pub(crate) enum LocalTask {
    /// The leader of `partition` proposes a new ISR, which the node forwards to the controller.
    ProposeIsr { partition: TopicPartition, proposal: IsrProposal },
    /// The log of the local replica of `partition` has failed.
    LogFailed { partition: TopicPartition },
    /// A partition has an update for the replication session of the follower `broker`. `watch` identifies the
    /// partition in that session, and the registration for updates that fired.
    FollowerUpdate { broker: BrokerId, watch: (FetchSlot, WatchNumber) },
    /// A partition has an update for `watcher`, a client's waiting fetch or fetch session. `watch` identifies
    /// the partition in that fetch or session, and the registration for updates that fired.
    FetchUpdate { watcher: FetchWatcher, watch: (FetchSlot, WatchNumber) },
    /// `partition` has more records to read for the share group, which had registered for updates under the
    /// number `watch`.
    ShareUpdate { partition: TopicPartition, watch: u64 },
    /// A read from the object store on behalf of the share group has completed.
    ShareStoreReadDone { partition: TopicPartition },
    /// The share coordinator has replied to the request with this `correlation` id. An error means that the
    /// coordinator could not be reached.
    ShareStateReplied { correlation: u64, reply: Result<ShareStateReply, ErrorCode> },
    /// A message between a transaction coordinator and a partition leader must be routed to its destination, on
    /// this node or another.
    Transaction(Box<TxnMessage>),
    /// A consumer heartbeat must be resubmitted to its group coordinator, now with the topics that match its
    /// subscription pattern.
    PatternMatched { caller: ClientRequestId, coordinator: PartitionIndex, request: Box<GroupRequest> },
    /// A pending schema registry request can continue, so the node must resume processing it.
    Schemas(Box<PendingSchemaRequest>),
    /// The local follower of `partition` has a new fetch position or leader, or has stopped fetching.
    FollowChanged { partition: TopicPartition, change: FollowChange },
}

/// Counters of the activity in a run, or the sums over several runs.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct RunTotals {
    /// The number of network messages that were delivered.
    #[serde(rename = "delivered")]
    pub messages_delivered: u64,
    /// The number of events of any kind that the event loop processed.
    pub events: u64,
    /// The number of records that were acknowledged to producers. Of the ordinary producers, only those with
    /// `acks=all` count. A producer that writes to a mirror topic counts once per batch.
    #[serde(rename = "acked")]
    pub records_acked: u64,
    /// The number of records that consumers read.
    #[serde(rename = "read")]
    pub records_read: u64,
    /// The number of offset commits that were acknowledged.
    pub commits: u64,
    /// The number of successful SyncGroup responses, one per group member and generation.
    pub generations: u64,
    /// The number of records that members of the share group accepted or rejected, with the broker's
    /// confirmation.
    #[serde(rename = "shared")]
    pub share_records_finished: u64,
    /// The number of transactions that were committed.
    pub transactions: u64,
    /// The number of schema registrations that were acknowledged.
    pub schemas: u64,
    /// The number of the cluster operator's requests that succeeded, plus the number of mirror commands that
    /// were submitted to the metadata log.
    #[serde(rename = "admin")]
    pub admin_requests: u64,
    /// The number of successful administrative requests that the operator's `ReconfigurationPlanner` chose:
    /// changes of replica assignments, leaders, partition counts or voters.
    #[serde(rename = "reshaped")]
    pub reconfigurations: u64,
    /// The number of times that a replica became the leader of a partition.
    pub elections: u64,
    /// The number of times that a node's process ended, by a crash, a power loss or a shutdown.
    pub crashes: u64,
    /// The number of planned faults of any kind that came due before the run's faults ended. Includes those
    /// that the simulator skipped because acknowledged records would not have to survive them.
    pub faults: u64,
    /// The counters of consumers' fetch requests.
    pub fetches: FetchTotals,
    /// The counters of tiered storage activity.
    pub tier: TierTotals,
}

impl std::ops::AddAssign for RunTotals {
    fn add_assign(&mut self, other: Self) {
        // The pattern names every field, so the compiler reports a counter that the sum omits.
        let Self {
            messages_delivered,
            events,
            records_acked,
            records_read,
            commits,
            generations,
            share_records_finished,
            transactions,
            schemas,
            admin_requests,
            reconfigurations,
            elections,
            crashes,
            faults,
            fetches,
            tier,
        } = other;
        self.messages_delivered += messages_delivered;
        self.events += events;
        self.records_acked += records_acked;
        self.records_read += records_read;
        self.commits += commits;
        self.generations += generations;
        self.share_records_finished += share_records_finished;
        self.transactions += transactions;
        self.schemas += schemas;
        self.admin_requests += admin_requests;
        self.reconfigurations += reconfigurations;
        self.elections += elections;
        self.crashes += crashes;
        self.faults += faults;
        self.fetches += fetches;
        self.tier += tier;
    }
}

/// Counters of consumers' fetch requests, by session use and by outcome.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct FetchTotals {
    /// The number of fetches that used no fetch session.
    pub sessionless: u64,
    /// The number of incremental fetches, which list only the partitions that changed in their session.
    pub incremental: u64,
    /// The number of partitions that were removed from a fetch session.
    pub forgotten: u64,
    /// The number of times that a consumer's fetch failed because its session was unknown or had a different
    /// epoch.
    pub sessions_lost: u64,
    /// The number of fetches that waited, and received records before their wait expired.
    #[serde(rename = "filled")]
    pub waits_satisfied: u64,
    /// The number of fetches that waited until their maximum wait time expired.
    #[serde(rename = "expired")]
    pub waits_expired: u64,
    /// The number of fetches whose maximum wait time expired and that returned some records, but fewer bytes
    /// than their minimum.
    #[serde(rename = "short")]
    pub waits_below_min_bytes: u64,
}

impl std::ops::AddAssign for FetchTotals {
    fn add_assign(&mut self, other: Self) {
        self.sessionless += other.sessionless;
        self.incremental += other.incremental;
        self.forgotten += other.forgotten;
        self.sessions_lost += other.sessions_lost;
        self.waits_satisfied += other.waits_satisfied;
        self.waits_expired += other.waits_expired;
        self.waits_below_min_bytes += other.waits_below_min_bytes;
    }
}

/// The simulated environment that a node or client receives with every event: the time, the event queue, the
/// network, the disks' faults, the trace and the oracles' state.
#[derive(Debug)]
pub(crate) struct SimEnv {
    pub(crate) now: SimTime,
    /// The node that is handling the current event. Meaningless while a client handles an event.
    pub(crate) current_node: CurrentNode,
    pub(crate) queue: EventQueue<SimEvent>,
    pub(crate) network: SimNetwork,
    pub(crate) trace: RunTrace,
    pub(crate) oracle_state: OracleState,
    pub(crate) disks: Vec<DiskFaultState>,
    /// For each node, how far its wall clock is ahead of the true time, in milliseconds. Negative if it is
    /// behind.
    pub(crate) clock_skews_ms: Vec<i64>,
    pub(crate) hooks: Vec<OracleHook>,
    pub(crate) local_tasks: VecDeque<LocalTask>,
    pub(crate) totals: RunTotals,
    /// The object store, or `None` if the run has no tiered storage.
    pub(crate) bucket: Option<SimBucket>,
    disk_rng: Rng,
    /// The random stream for thread preemptions, or `None` in a run without preemptions.
    preemption_rng: Option<Rng>,
    last_id: u64,
}

impl SimEnv {
    pub(crate) fn new(
        network: SimNetwork,
        trace: RunTrace,
        oracle_state: OracleState,
        nodes: usize,
        disk_rng: Rng,
        mut preemption_rng: Rng,
    ) -> Self {
        let has_preemption = preemption_rng.happens(PREEMPTED_RUNS_PERMILLE);
        Self {
            now: 0,
            current_node: CurrentNode::default(),
            queue: EventQueue::new(),
            network,
            trace,
            oracle_state,
            disks: vec![DiskFaultState::default(); nodes],
            clock_skews_ms: vec![0; nodes],
            hooks: Vec::new(),
            local_tasks: VecDeque::new(),
            totals: RunTotals::default(),
            bucket: None,
            disk_rng,
            preemption_rng: has_preemption.then_some(preemption_rng),
            last_id: 0,
        }
    }

    /// Returns the monotonic and wall-clock time as the current node sees it, including the node's clock skew.
    pub(crate) fn clock(&self) -> Now {
        let true_time = self.true_clock();
        Now { wall: Timestamp(true_time.wall.0 + self.clock_skews_ms[self.current_node.node]), ..true_time }
    }

    /// Returns the time from which the current node computes the age of data for expiry. This is normally its
    /// wall clock, but the true time if that clock has jumped far ahead. The node is assumed to have started
    /// with a correct clock, and no run lasts long enough for it to trust the clock again after a jump.
    ///
    /// A cluster's only wrong clock counts as wrong since boot if it is years ahead. Only the comparison with the
    /// other nodes' clocks reveals that.
    pub(crate) fn ageing_time(&self) -> Timestamp {
        const YEAR_MS: i64 = 365 * 24 * 3_600_000;
        let skews_ms = &self.clock_skews_ms;
        let is_wrong_since_boot = skews_ms[self.current_node.node] > YEAR_MS
            && skews_ms.len() > 1
            && skews_ms.iter().filter(|ms| **ms != 0).count() == 1;
        if is_wrong_since_boot {
            let now = self.clock();
            let mut peer_clocks = PeerClocks::default();
            for (id, _) in (1..).zip(skews_ms).filter(|(_, ms)| **ms == 0) {
                peer_clocks.record(
                    now,
                    highwater_core::ids::BrokerId(id),
                    ClockReport::trusted(self.true_clock().wall),
                );
            }
            return peer_clocks.agreement(now).ageing_time(now.wall);
        }
        ClockJumpDetector::new(self.true_clock()).ageing_time(self.clock())
    }

    /// Returns the monotonic and wall-clock time without any skew. Clients use this time.
    pub(crate) fn true_clock(&self) -> Now {
        Now {
            mono: Instant::from_nanos(self.now),
            wall: Timestamp(START_WALL_MS + (self.now / MILLI) as i64),
        }
    }

    /// Returns the run's object store. Panics if the run has none.
    pub(crate) const fn bucket(&mut self) -> &mut SimBucket {
        self.bucket.as_mut().expect("the run has a store")
    }

    /// Returns a number that is unique within this run.
    pub(crate) const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Sends a message over the simulated network, which may delay, duplicate or drop it. A dropped response
    /// reaches the client as a connection reset. A node that has crashed while handling the current event sends
    /// nothing.
    pub(crate) fn send(&mut self, from: EndpointId, to: EndpointId, message: SimMessage) {
        if self.has_crashed(from) {
            return;
        }
        let outcome = self.network.draw_outcome(self.now, from, to);
        if let Some(duplicate_at) = outcome.duplicate_at
            && let Some(message) = message.duplicate()
        {
            self.queue.push(duplicate_at, SimEvent::Deliver { from, to, message });
        }
        if let Some(at) = outcome.arrives_at {
            self.queue.push(at, SimEvent::Deliver { from, to, message });
        } else if matches!(message, SimMessage::SimResponse { .. }) {
            // A response is lost only together with its connection, so the client sees a connection reset.
            let reset = SimMessage::Link { is_up: false };
            self.queue.push(self.now + 5 * MILLI, SimEvent::Deliver { from, to, message: reset });
        }
    }

    /// Whether `endpoint` is a node whose process has crashed while handling the current event. All later
    /// output of its state machines is discarded.
    pub(crate) fn has_crashed(&self, endpoint: EndpointId) -> bool {
        self.disks.get(endpoint as usize).is_some_and(|disk| disk.operations_until_crash == Some(0))
    }

    /// Returns whether the current node may execute its next disk operation, or `false` if its process has
    /// crashed. If a fault has scheduled a crash after a number of disk operations (`operations_until_crash`),
    /// counts this operation, and crashes the process instead of executing the last one.
    pub(crate) fn try_disk_operation(&mut self) -> bool {
        let node = self.current_node.node;
        match &mut self.disks[node].operations_until_crash {
            None => true,
            Some(0) => false,
            Some(remaining) => {
                *remaining -= 1;
                if *remaining == 0 {
                    self.hooks.push(OracleHook::Crashed { node });
                    return false;
                }
                true
            }
        }
    }

    /// Returns a random delay for an append on the current node's disk, or `None` if the append completes at
    /// once, as most do.
    pub(crate) fn append_delay(&mut self) -> Option<SimTime> {
        let disk = self.disks[self.current_node.node];
        let is_slow = disk.slow_append_permille > 0 && self.disk_rng.happens(disk.slow_append_permille);
        is_slow.then(|| 1 + self.disk_rng.below(disk.slow_max.max(1)))
    }

    /// Returns a random duration for a flush on the current node's disk.
    pub(crate) fn flush_delay(&mut self) -> SimTime {
        let slow = self.disks[self.current_node.node].slow_max;
        let usual = 200 * MICRO + self.disk_rng.below(2 * MILLI);
        if slow > 0 && self.disk_rng.happens(200) { usual + self.disk_rng.below(slow) } else { usual }
    }

    /// Returns a random duration for reading a log from disk.
    pub(crate) fn load_delay(&mut self) -> SimTime {
        let scale = *self.disk_rng.pick(&[MILLI, MILLI, 20 * MILLI, 500 * MILLI]);
        100 * MICRO + self.disk_rng.below(scale)
    }

    /// Randomly decides whether a simulated thread is preempted between two steps that share no lock. Returns
    /// the length of the preemption, during which the node's other threads keep running, or `None` for no
    /// preemption.
    pub(crate) fn draw_preemption(&mut self) -> Option<Duration> {
        let rng = self.preemption_rng.as_mut()?;
        rng.happens(500).then(|| Duration::from_nanos(1 + rng.below(PREEMPTION_MAX)))
    }

    pub(crate) const fn disk_rng(&mut self) -> &mut Rng {
        &mut self.disk_rng
    }
}
