//! Replication between brokers: this node's fetchers, one per leader, and its sessions, one per follower.
//!
//! ```text
//!  follower                                            leader
//!  fetcher ──── ReplicaFetch: positions that moved ───▶ session ── serve_follower ─▶ partition cells
//!     ▲  │                                                 │  ▲ watches wake it
//!     │  └─ replicate ─▶ partition cells                   │
//!     └────────── ReplicaFetchReply + batches ◀────────────┘
//! ```
//!
//! The state machines in [`highwater_core::replica`] make the decisions. This module wraps them in two kinds of
//! cell, each with one task that handles timeouts and events from other cells. Partitions have no task. A
//! partition's cell reports which leader it follows and, as leader, which ISR it proposes through
//! [`ReplicaWatcher`].

mod buffers;
mod catch_up;
mod cold;
mod follower;
mod isr;
mod leader;
mod report;
mod throttle;

pub use follower::fetcher_config;
pub use leader::session_config;

pub(crate) use isr::IsrChannel;

use crate::partition::{FollowChange, IsrProposal, Partition, ReplicaWatcher};
use crate::peers::{FrameHandler, LinkWatcher, Peers};
use crate::runtime::clock::Clock;
use crate::runtime::jobs::JobQueue;
use crate::storage::disk::WritebackWorker;
use crate::view::NodeView;
use follower::FetcherCell;
use highwater_core::config::BrokerConfig;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::peer::{AlterPartition, AlterPartitionRejection, AlteredPartition};
use highwater_core::replica::FetchPartitionChange;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{Frame, FrameKind, LinkEvent, PeerIdentity};
use leader::FollowerSession;
use parking_lot::Mutex;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use throttle::ReplicationThrottles;
use tokio::runtime::Handle;

/// Cumulative replication counters of a node, for metrics.
#[derive(Debug, Default)]
pub struct ReplicationCounters {
    /// The number of ISR changes that removed replicas, in partitions that this broker leads.
    pub isr_shrinks: AtomicU64,
    /// The number of ISR changes that added replicas, in partitions that this broker leads.
    pub isr_expands: AtomicU64,
    /// The number of ISR proposals that the controller rejected.
    pub isr_failures: AtomicU64,
    /// Bytes of record batches sent to followers.
    pub bytes_out: AtomicU64,
    /// Bytes of record batches received from leaders.
    pub bytes_in: AtomicU64,
}

/// A node's replication service. Owns one fetcher for each leader that the node follows, one session for each
/// of its followers, the replication throttles, and the sender of ISR proposals.
pub struct Replication {
    weak_self: Weak<Replication>,
    clock: Clock,
    peers: Arc<Peers>,
    writeback: Arc<WritebackWorker>,
    runtime: Handle,
    view: Weak<NodeView>,
    fetchers: Mutex<SortedMap<BrokerId, Arc<FetcherCell>>>,
    sessions: Mutex<SortedMap<BrokerId, Arc<FollowerSession>>>,
    tasks: Mutex<Vec<tokio::task::JoinHandle<()>>>,
    isr: isr::IsrProposalSender,
    throttles: ReplicationThrottles,
    /// The queue of blocking disk reads for batches that followers need, and that are not in the page cache or
    /// not verified yet.
    cold_reads: Arc<JobQueue>,
    buffers: buffers::ReplyBufferPool,
    counters: ReplicationCounters,
}

impl fmt::Debug for Replication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Replication")
    }
}

impl Replication {
    /// Creates the replication service, without fetchers or sessions, and subscribes it to replica fetches and
    /// their replies. Must be called inside the tokio runtime on which its tasks are to run.
    pub fn new(
        view: Weak<NodeView>,
        clock: Clock,
        peers: Arc<Peers>,
        writeback: Arc<WritebackWorker>,
    ) -> Arc<Self> {
        let replication = Arc::new_cyclic(|weak_self: &Weak<Self>| {
            let handler: Weak<dyn FrameHandler> = weak_self.clone();
            peers.register_handler(FrameKind::ReplicaFetch, handler.clone());
            peers.register_handler(FrameKind::ReplicaFetchReply, handler);
            peers.watch_links(weak_self.clone());
            Self {
                weak_self: weak_self.clone(),
                clock,
                peers,
                writeback,
                runtime: Handle::current(),
                view,
                fetchers: Mutex::default(),
                sessions: Mutex::default(),
                tasks: Mutex::default(),
                isr: isr::IsrProposalSender::default(),
                throttles: ReplicationThrottles::new(),
                cold_reads: Arc::new(JobQueue::new()),
                buffers: buffers::ReplyBufferPool::default(),
                counters: ReplicationCounters::default(),
            }
        });
        let (event_logger, clock) = (replication.isr.event_logger.clone(), replication.clock.clone());
        replication.spawn(async move { event_logger.run(&clock).await });
        replication
    }

    /// Subjects the healing moves in `image` to their quota. Call it before their new replicas start to fetch.
    pub(crate) fn track_healing_moves(&self, image: &highwater_core::metadata::MetadataImage) {
        self.throttles.track_healing_moves(image);
    }

    /// Applies the replication throttle rates in `settings`. If either has changed, resumes all throttled
    /// partitions.
    pub fn configure(&self, settings: &BrokerConfig) {
        let has_changed = self.throttles.configure(settings);
        if has_changed {
            let fetchers: Vec<_> = self.fetchers.lock().values().cloned().collect();
            let sessions: Vec<_> = self.sessions.lock().values().cloned().collect();
            sessions.iter().for_each(|session| session.resume_throttled());
            fetchers.iter().for_each(|fetcher| fetcher.resume_throttled());
        }
    }

    /// Returns the queue of blocking disk reads for batches that followers need, and that are not in the page
    /// cache or not verified yet. The node must start the worker that runs it.
    pub(crate) const fn cold_reads(&self) -> &Arc<JobQueue> {
        &self.cold_reads
    }

    /// Returns the `NodeView`, which holds the node's metadata image and local partitions, or `None` while the
    /// node shuts down.
    fn view(&self) -> Option<Arc<NodeView>> {
        self.view.upgrade()
    }

    /// Returns the cumulative replication counters.
    pub const fn counters(&self) -> &ReplicationCounters {
        &self.counters
    }

    /// Returns the fetcher for `leader`, starting it on first use. Returns `None` while the node shuts down.
    fn fetcher(&self, leader: BrokerId) -> Option<Arc<FetcherCell>> {
        let view = self.view()?;
        let mut fetchers = self.fetchers.lock();
        if let Some(fetcher) = fetchers.get(&leader) {
            return Some(fetcher.clone());
        }
        let fetcher = FetcherCell::new(self.weak_self.clone(), leader, &view);
        fetchers.insert(leader, fetcher.clone());
        drop(fetchers);
        let task = fetcher.clone();
        self.spawn(async move { task.run().await });
        Some(fetcher)
    }

    /// Returns the fetch session that serves `follower`, starting it on first use. Returns `None` while the
    /// node shuts down.
    fn session(&self, follower: BrokerId) -> Option<Arc<FollowerSession>> {
        let view = self.view()?;
        let mut sessions = self.sessions.lock();
        if let Some(session) = sessions.get(&follower) {
            return Some(session.clone());
        }
        let session = FollowerSession::new(self.weak_self.clone(), follower, &view);
        sessions.insert(follower, session.clone());
        drop(sessions);
        let task = session.clone();
        self.spawn(async move { task.run().await });
        Some(session)
    }

    fn spawn(&self, task: impl std::future::Future<Output = ()> + Send + 'static) {
        let task = self.runtime.spawn(task);
        self.tasks.lock().push(task);
    }

    /// Sets the channel that carries ISR proposals to the controller. Proposals made before this call are
    /// dropped, and their leaders retry them.
    pub(crate) fn set_isr_channel(&self, channel: Weak<dyn IsrChannel>) {
        self.isr.set_channel(channel);
    }

    /// Passes the controller's reply to an ISR proposal on to the partition that made the proposal.
    pub(crate) fn handle_isr_reply(
        &self,
        item: AlterPartition,
        result: Result<AlteredPartition, AlterPartitionRejection>,
    ) {
        if let Some(view) = self.view() {
            self.isr.handle_reply(&view, &self.counters, item, result);
        }
    }

    /// Counts and logs a change to the ISR of a partition that this broker leads.
    pub(crate) fn record_isr_change(
        &self,
        partition: TopicPartition,
        before: &[BrokerId],
        after: &[BrokerId],
    ) {
        if let Some(view) = self.view() {
            self.isr.record_change(&view, &self.counters, partition, before, after);
        }
    }

    /// Makes every fetcher open a new fetch session, which sends all its partitions to the leader again. Called
    /// after this broker has registered again or was unfenced.
    pub fn handle_registration(&self) {
        let fetchers: Vec<_> = self.fetchers.lock().values().cloned().collect();
        fetchers.iter().for_each(|fetcher| fetcher.handle_registration());
    }

    /// Returns the cumulative totals of the leader throttle and the follower throttle (KIP-73), in that order.
    /// Each pair holds the bytes that counted against the limit, and the number of times that replicas were
    /// delayed.
    pub fn throttle_totals(&self) -> [(u64, u64); 2] {
        [self.throttles.leader.totals(), self.throttles.follower.totals()]
    }

    /// Returns the number of partitions that this broker fetches, and the number that followers fetch from it,
    /// summed over all followers.
    pub fn partition_counts(&self) -> (usize, usize) {
        let fetchers: Vec<_> = self.fetchers.lock().values().cloned().collect();
        let sessions: Vec<_> = self.sessions.lock().values().cloned().collect();
        let followed = fetchers.iter().map(|fetcher| fetcher.partition_count()).sum();
        (followed, sessions.iter().map(|session| session.partition_count()).sum())
    }

    /// Aborts the tasks of all fetchers and follower sessions, and the task that logs ISR changes.
    pub fn stop(&self) {
        self.tasks.lock().drain(..).for_each(|task| task.abort());
    }
}

impl ReplicaWatcher for Replication {
    fn following_changed(&self, partition: TopicPartition, change: FollowChange) {
        if let Some(previous_leader) = change.previous_leader
            && let Some(fetcher) = self.fetchers.lock().get(&previous_leader).cloned()
        {
            fetcher.enqueue_change(FetchPartitionChange::Unfollow { partition });
        }
        if let Some((leader, position)) = change.current
            && let Some(fetcher) = self.fetcher(leader)
        {
            fetcher.enqueue_change(FetchPartitionChange::Follow { partition, position });
        }
    }

    fn propose_isr(&self, partition: TopicPartition, proposal: IsrProposal) {
        if let Some(view) = self.view() {
            self.isr.propose(&view, partition, proposal);
        }
    }

    fn log_damaged(&self, partition: &Arc<Partition>, reason: &str) {
        if let Some(view) = self.view() {
            view.partition_table().mark_corrupt(partition, reason);
        }
    }

    fn log_failed(&self, partition: TopicPartition) {
        if let Some(view) = self.view()
            && view.partition_table().get(partition).is_some_and(|failed| failed.has_failed_on_full_disk())
        {
            view.partition_table().mark_disk_full(partition);
        }
        if let Some(channel) = self.isr.channel() {
            channel.log_failed(partition);
        }
    }
}

impl FrameHandler for Replication {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        match frame.kind {
            FrameKind::ReplicaFetch => {
                if let Some(session) = self.session(from.id) {
                    session.handle_fetch(&frame);
                }
            }
            FrameKind::ReplicaFetchReply => {
                let fetcher = self.fetchers.lock().get(&from.id).cloned();
                if let Some(fetcher) = fetcher {
                    fetcher.handle_reply(&frame);
                }
            }
            _ => {}
        }
    }
}

impl LinkWatcher for Replication {
    fn link_changed(&self, peer: BrokerId, link: LinkEvent) {
        let fetcher = self.fetchers.lock().get(&peer).cloned();
        if let Some(fetcher) = fetcher {
            fetcher.handle_link_event(link);
        }
    }
}
