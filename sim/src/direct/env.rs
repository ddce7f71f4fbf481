//! What every step of a run shares: time, the queue, the network, the disks' moods, the trace and the truth.

use super::bucket::{Bucket, TierTotals};
use super::message::{Caller, Event, Message};
use super::network::{Network, Place};
use super::node::fetching::Watcher;
use super::node::here::Here;
use super::node::schemas::SchemaWork;
use super::oracles::truth::Truth;
use super::queue::{MICRO, MILLI, Queue, Time};
use super::trace::Trace;
use crate::shared::rng::Rng;
use highwater_core::ageing::ClockWatch;
use highwater_core::cell::{FollowChange, IsrProposal};
use highwater_core::coordinator::group::GroupRequest;
use highwater_core::coordinator::share_state::ShareStateReply;
use highwater_core::coordinator::transaction::TxnMessage;
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::{Slot, WatchNumber};
use highwater_core::ids::{BrokerId, Offset, PartitionIndex, Sequence, TopicPartition};
use highwater_core::time::{Instant, Now, Timestamp};
use std::collections::VecDeque;
use std::time::Duration;

/// The wall clock at the beginning of every run: any day will do.
pub(crate) const WALL_MS_BEGIN: i64 = 1_700_000_000_000;

/// Of a thousand runs, in so many threads stand still now and then, and for how long at most.
const PREEMPTED_RUNS_PERMILLE: u32 = 250;
const PREEMPTION_MAX: Time = 10 * MILLI;

/// How a node's disk behaves.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskMood {
    /// Of a thousand appends, so many answer later.
    pub(crate) slow_append_permille: u32,
    /// The longest that a slow operation takes.
    pub(crate) slow_max: Time,
    /// The next flush fails.
    pub(crate) flush_fails: bool,
    /// The next write or sync of a partition's log fails, and the node goes on without it.
    pub(crate) log_fails: bool,
    /// After so many more operations nothing is done any more: the process has died between two of them.
    pub(crate) fuse: Option<u32>,
}

/// A step has shown something that oracles look at once it is over, with all nodes at hand.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Hook {
    /// A replica became leader.
    Led { node: usize, partition: TopicPartition },
    /// A leader's high watermark moved.
    Committed { node: usize, partition: TopicPartition },
    /// acks=all was answered for everything before `end`.
    Acked { partition: TopicPartition, end: Offset },
    /// A batch of a producer to the mirror's topic was acknowledged.
    MirrorAcked { writer: usize, sequence: Sequence, offset: Offset },
    /// A follower has cut its log.
    Truncated { node: usize, partition: TopicPartition },
    /// A disk has given up what lies before `to`.
    LeftDisk { node: usize, partition: TopicPartition, to: Offset },
    /// A deletion of the records before `before` was answered.
    Deleted { partition: TopicPartition, before: Offset },
    /// A coordinator has read its log.
    Loaded { node: usize, partition: TopicPartition },
    /// A replica of the metadata log has learned what is committed, or as its leader made it so.
    MetadataCommitted { node: usize, through: Offset, is_first: bool },
    /// A node became the active controller, or ceased to be.
    ControllerChanged { node: usize },
    /// The process has stopped in good order.
    Stopped { node: usize },
    /// The process dies here.
    Died { node: usize },
}

/// What a step of a cell leaves for its node to do.
#[derive(Debug)]
pub(crate) enum Local {
    /// A leader wants another ISR.
    Propose { partition: TopicPartition, proposal: IsrProposal },
    /// A replica's log has failed.
    LogFailed { partition: TopicPartition },
    /// There is something to tell a follower.
    Woken { broker: BrokerId, place: (Slot, WatchNumber) },
    /// A partition has news for a client's fetch, or its session.
    FetchNews { watcher: Watcher, place: (Slot, WatchNumber) },
    /// A partition has news for the share group.
    ShareNews { partition: TopicPartition, watch: u64 },
    /// The object store has answered a read of the share group.
    ShareStoreNews { partition: TopicPartition },
    /// The keeper of the share group's state has answered, or cannot be reached.
    ShareAnswered { correlation: u64, answer: Result<ShareStateReply, ErrorCode> },
    /// A message about a transaction is for another cell.
    Transaction(Box<TxnMessage>),
    /// A heartbeat goes to its coordinator again, with the topics of its pattern.
    Matched { caller: Caller, at: PartitionIndex, request: Box<GroupRequest> },
    /// A call of the schema registry takes its next step.
    Schemas(Box<SchemaWork>),
    /// A follower stands elsewhere, or follows another leader than before.
    Moved { partition: TopicPartition, change: FollowChange },
}

/// How much happened.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Totals {
    /// Messages that arrived.
    pub delivered: u64,
    /// Events of every kind.
    pub events: u64,
    /// Records acknowledged to producers.
    pub acked: u64,
    /// Records that consumers read.
    pub read: u64,
    /// Offset commits acknowledged.
    pub commits: u64,
    /// Generations that a member synced.
    pub generations: u64,
    /// Records that members of the share group have finished with.
    pub shared: u64,
    /// Transactions that were committed.
    pub transactions: u64,
    /// Registrations of schemas that were acknowledged.
    pub schemas: u64,
    /// Administrative requests that succeeded.
    pub admin: u64,
    /// Those of them that changed the cluster's shape.
    pub reshaped: u64,
    /// Elections of partition leaders that were seen.
    pub elections: u64,
    /// Crashes and power cuts.
    pub crashes: u64,
    /// Faults of every kind.
    pub faults: u64,
    /// What became of consumers' fetches.
    pub fetches: FetchTotals,
    /// What the object store was used for.
    pub tier: TierTotals,
}

/// What became of consumers' fetches.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct FetchTotals {
    /// Fetches without a session.
    pub sessionless: u64,
    /// Fetches that named only what had changed in their session.
    pub incremental: u64,
    /// Partitions that were taken out of a session.
    pub forgotten: u64,
    /// Times that a consumer was told that its session is gone, or at another epoch.
    pub sessions_lost: u64,
    /// Fetches that waited, and got records before their time was over.
    pub filled: u64,
    /// Fetches that waited for all of `max.wait`.
    pub expired: u64,
    /// Those of them that had records, but less than `min.bytes`.
    pub short: u64,
}

impl std::ops::AddAssign for FetchTotals {
    fn add_assign(&mut self, other: Self) {
        self.sessionless += other.sessionless;
        self.incremental += other.incremental;
        self.forgotten += other.forgotten;
        self.sessions_lost += other.sessions_lost;
        self.filled += other.filled;
        self.expired += other.expired;
        self.short += other.short;
    }
}

#[derive(Debug)]
pub(crate) struct Env {
    pub(crate) now: Time,
    /// The node whose step this is. While a client takes its step, this means nothing.
    pub(crate) here: Here,
    pub(crate) queue: Queue<Event>,
    pub(crate) network: Network,
    pub(crate) trace: Trace,
    pub(crate) truth: Truth,
    pub(crate) disks: Vec<DiskMood>,
    /// How far the wall clock of each node is ahead.
    pub(crate) clock_errors_ms: Vec<i64>,
    pub(crate) hooks: Vec<Hook>,
    pub(crate) local: VecDeque<Local>,
    pub(crate) totals: Totals,
    /// The object store, if the run has one.
    pub(crate) bucket: Option<Bucket>,
    disk_rng: Rng,
    /// For the pauses of threads; none in a run without them.
    preemption_rng: Option<Rng>,
    tokens: u64,
}

impl Env {
    pub(crate) fn new(
        network: Network,
        trace: Trace,
        truth: Truth,
        nodes: usize,
        disk_rng: Rng,
        mut preemption_rng: Rng,
    ) -> Self {
        let preempts = preemption_rng.happens(PREEMPTED_RUNS_PERMILLE);
        Self {
            now: 0,
            here: Here::default(),
            queue: Queue::new(),
            network,
            trace,
            truth,
            disks: vec![DiskMood::default(); nodes],
            clock_errors_ms: vec![0; nodes],
            hooks: Vec::new(),
            local: VecDeque::new(),
            totals: Totals::default(),
            bucket: None,
            disk_rng,
            preemption_rng: preempts.then_some(preemption_rng),
            tokens: 0,
        }
    }

    /// Both clocks of the node whose step this is.
    pub(crate) fn clock(&self) -> Now {
        let right = self.right_clock();
        Now { wall: Timestamp(right.wall.0 + self.clock_errors_ms[self.here.node]), ..right }
    }

    /// The time by which that node judges ages. It began with a right clock, and no run lasts until it believes another.
    pub(crate) fn ageing_time(&self) -> Timestamp {
        ClockWatch::new(self.right_clock()).ageing_time(self.clock())
    }

    /// Both clocks as they should be, and as clients have them.
    pub(crate) fn right_clock(&self) -> Now {
        Now {
            mono: Instant::from_nanos(self.now),
            wall: Timestamp(WALL_MS_BEGIN + (self.now / MILLI) as i64),
        }
    }

    /// The object store, for a step that only a run with one takes.
    pub(crate) const fn bucket(&mut self) -> &mut Bucket {
        self.bucket.as_mut().expect("the run has a store")
    }

    /// A number that nothing else in this run has.
    pub(crate) const fn fresh(&mut self) -> u64 {
        self.tokens += 1;
        self.tokens
    }

    /// Puts a client's or a node's message on the network.
    pub(crate) fn send(&mut self, from: Place, to: Place, message: Message) {
        if self.is_dead(from) {
            return;
        }
        let fate = self.network.fate(self.now, from, to);
        if let Some(again) = fate.again
            && let Some(message) = message.duplicate()
        {
            self.queue.push(again, Event::Deliver { from, to, message });
        }
        if let Some(at) = fate.at {
            self.queue.push(at, Event::Deliver { from, to, message });
        } else if matches!(message, Message::Response { .. }) {
            // an answer is lost with its connection, and the client notices
            let reset = Message::Link { is_up: false };
            self.queue.push(self.now + 5 * MILLI, Event::Deliver { from, to, message: reset });
        }
    }

    /// Whether the node's process has died within the present step: what its machines say from then on counts for
    /// nothing.
    pub(crate) fn is_dead(&self, place: Place) -> bool {
        self.disks.get(place as usize).is_some_and(|disk| disk.fuse == Some(0))
    }

    /// Asks this node's disk for one operation: false if the process died before it.
    pub(crate) fn disk_operation(&mut self) -> bool {
        let node = self.here.node;
        match &mut self.disks[node].fuse {
            None => true,
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                if *left == 0 {
                    self.hooks.push(Hook::Died { node });
                    return false;
                }
                true
            }
        }
    }

    /// How long an append takes: nothing for most.
    pub(crate) fn append_delay(&mut self) -> Option<Time> {
        let mood = self.disks[self.here.node];
        let is_slow = mood.slow_append_permille > 0 && self.disk_rng.happens(mood.slow_append_permille);
        is_slow.then(|| 1 + self.disk_rng.below(mood.slow_max.max(1)))
    }

    /// How long a flush takes.
    pub(crate) fn flush_delay(&mut self) -> Time {
        let slow = self.disks[self.here.node].slow_max;
        let usual = 200 * MICRO + self.disk_rng.below(2 * MILLI);
        if slow > 0 && self.disk_rng.happens(200) { usual + self.disk_rng.below(slow) } else { usual }
    }

    /// How long reading a log takes.
    pub(crate) fn load_delay(&mut self) -> Time {
        let scale = *self.disk_rng.pick(&[MILLI, MILLI, 20 * MILLI, 500 * MILLI]);
        100 * MICRO + self.disk_rng.below(scale)
    }

    /// How long a thread stands still between two steps that take no lock in common: a node's others go on meanwhile.
    pub(crate) fn preemption(&mut self) -> Option<Duration> {
        let rng = self.preemption_rng.as_mut()?;
        rng.happens(500).then(|| Duration::from_nanos(1 + rng.below(PREEMPTION_MAX)))
    }

    pub(crate) const fn disk_rng(&mut self) -> &mut Rng {
        &mut self.disk_rng
    }
}
