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
//! Machines decide ([`highwater_core::replica`]); here are the two cells around them, each with one task for what time
//! and other cells bring. Partitions have none. What a partition follows, and the ISR that it wants as a leader, comes
//! from its cell as a delivery ([`ReplicaWatcher`]).

mod buffers;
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
use crate::runtime::jobs::Jobs;
use crate::view::View;
use follower::FetcherCell;
use highwater_core::config::BrokerConfig;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::peer::{AlterPartition, AlterPartitionRefusal, AlteredPartition};
use highwater_core::replica::PartitionChange;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::transport::{Frame, FrameKind, LinkEvent, PeerIdentity};
use leader::SessionCell;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use throttle::ReplicationThrottles;
use tokio::runtime::Handle;

/// Running totals of replication.
#[derive(Debug, Default)]
pub struct ReplicationCounters {
    /// Changes that took replicas out of the ISR of a partition led here.
    pub isr_shrinks: AtomicU64,
    /// Changes that took replicas into the ISR of a partition led here.
    pub isr_expands: AtomicU64,
    /// Proposals that the controller refused.
    pub isr_failures: AtomicU64,
    /// Bytes of batches sent to followers.
    pub bytes_out: AtomicU64,
    /// Bytes of batches taken from leaders.
    pub bytes_in: AtomicU64,
}

/// All replication of a node.
pub struct Replication {
    me: Weak<Replication>,
    clock: Clock,
    peers: Arc<Peers>,
    runtime: Handle,
    view: Weak<View>,
    fetchers: Mutex<SortedMap<BrokerId, Arc<FetcherCell>>>,
    sessions: Mutex<SortedMap<BrokerId, Arc<SessionCell>>>,
    tasks: Mutex<Vec<tokio::task::JoinHandle<()>>>,
    isr: isr::Proposals,
    throttles: ReplicationThrottles,
    /// Reads of batches that are not in memory, for followers.
    cold: Arc<Jobs>,
    buffers: buffers::Buffers,
    counters: ReplicationCounters,
}

impl fmt::Debug for Replication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Replication")
    }
}

impl Replication {
    /// Nothing is replicated yet. Must be made inside of the runtime that its tasks are to run on.
    pub fn new(view: Weak<View>, clock: Clock, peers: Arc<Peers>) -> Arc<Self> {
        let replication = Arc::new_cyclic(|me: &Weak<Self>| {
            let handler: Weak<dyn FrameHandler> = me.clone();
            peers.handle(FrameKind::ReplicaFetch, handler.clone());
            peers.handle(FrameKind::ReplicaFetchReply, handler);
            peers.watch_links(me.clone());
            Self {
                me: me.clone(),
                clock,
                peers,
                runtime: Handle::current(),
                view,
                fetchers: Mutex::default(),
                sessions: Mutex::default(),
                tasks: Mutex::default(),
                isr: isr::Proposals::default(),
                throttles: ReplicationThrottles::new(),
                cold: Arc::new(Jobs::new()),
                buffers: buffers::Buffers::default(),
                counters: ReplicationCounters::default(),
            }
        });
        let (reports, clock) = (replication.isr.reports.clone(), replication.clock.clone());
        replication.spawn(async move { reports.run(&clock).await });
        replication
    }

    /// The broker's settings may be others.
    pub fn configure(&self, settings: &BrokerConfig) {
        let is_other = self.throttles.configure(settings);
        if is_other {
            let fetchers: Vec<_> = self.fetchers.lock().values().cloned().collect();
            let sessions: Vec<_> = self.sessions.lock().values().cloned().collect();
            sessions.iter().for_each(|session| session.unhold());
            fetchers.iter().for_each(|fetcher| fetcher.resume());
        }
    }

    /// The reads that wait for a device; the worker that does them is the node's to start.
    pub(crate) const fn cold_reads(&self) -> &Arc<Jobs> {
        &self.cold
    }

    /// What the node knows; nothing while it ends.
    fn view(&self) -> Option<Arc<View>> {
        self.view.upgrade()
    }

    /// Running totals.
    pub const fn counters(&self) -> &ReplicationCounters {
        &self.counters
    }

    /// The fetcher for a leader; none while the node ends.
    fn fetcher(&self, leader: BrokerId) -> Option<Arc<FetcherCell>> {
        let view = self.view()?;
        let mut fetchers = self.fetchers.lock();
        if let Some(fetcher) = fetchers.get(&leader) {
            return Some(fetcher.clone());
        }
        let fetcher = FetcherCell::new(self.me.clone(), leader, &view);
        fetchers.insert(leader, fetcher.clone());
        drop(fetchers);
        let task = fetcher.clone();
        self.spawn(async move { task.run().await });
        Some(fetcher)
    }

    /// A follower's session; none while the node ends.
    fn session(&self, follower: BrokerId) -> Option<Arc<SessionCell>> {
        let view = self.view()?;
        let mut sessions = self.sessions.lock();
        if let Some(session) = sessions.get(&follower) {
            return Some(session.clone());
        }
        let session = SessionCell::new(self.me.clone(), follower, &view);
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

    /// Through whom proposals reach the controller. Those made before are made again in time.
    pub(crate) fn set_isr_channel(&self, channel: Weak<dyn IsrChannel>) {
        self.isr.set_channel(channel);
    }

    /// What became of a proposal.
    pub(crate) fn isr_answered(
        &self,
        item: AlterPartition,
        result: Result<AlteredPartition, AlterPartitionRefusal>,
    ) {
        if let Some(view) = self.view() {
            self.isr.answered(&view, &self.counters, item, result);
        }
    }

    /// The ISR of a partition that this broker leads is another.
    pub(crate) fn isr_changed(&self, partition: TopicPartition, before: &[BrokerId], after: &[BrokerId]) {
        if let Some(view) = self.view() {
            self.isr.changed(&view, &self.counters, partition, before, after);
        }
    }

    /// This broker has a new registration, or was let in again: its leaders are to hear of every replica it holds.
    pub fn registered(&self) {
        let fetchers: Vec<_> = self.fetchers.lock().values().cloned().collect();
        fetchers.iter().for_each(|fetcher| fetcher.registered());
    }

    /// Running totals of the throttles (KIP-73), of the leader's side and the follower's: bytes that counted against the
    /// limit, and how often replicas were held back for it.
    pub fn throttled(&self) -> [(u64, u64); 2] {
        [self.throttles.leading.totals(), self.throttles.following.totals()]
    }

    /// How many partitions are followed here, and how many are followed by others from here.
    pub fn partitions(&self) -> (usize, usize) {
        let fetchers: Vec<_> = self.fetchers.lock().values().cloned().collect();
        let sessions: Vec<_> = self.sessions.lock().values().cloned().collect();
        let followed = fetchers.iter().map(|fetcher| fetcher.partitions()).sum();
        (followed, sessions.iter().map(|session| session.partitions()).sum())
    }

    /// Ends all tasks. Nothing is fetched or served any more.
    pub fn stop(&self) {
        self.tasks.lock().drain(..).for_each(|task| task.abort());
    }
}

impl ReplicaWatcher for Replication {
    fn follows(&self, partition: TopicPartition, change: FollowChange) {
        if let Some(left) = change.left
            && let Some(fetcher) = self.fetchers.lock().get(&left).cloned()
        {
            fetcher.tell(PartitionChange::Unfollow { partition });
        }
        if let Some((leader, position)) = change.at
            && let Some(fetcher) = self.fetcher(leader)
        {
            fetcher.tell(PartitionChange::Follow { partition, position });
        }
    }

    fn propose(&self, partition: TopicPartition, proposal: IsrProposal) {
        if let Some(view) = self.view() {
            self.isr.propose(&view, partition, proposal);
        }
    }

    fn log_damaged(&self, partition: &Arc<Partition>, why: &str) {
        if let Some(view) = self.view() {
            view.partition_table().damaged(partition, why);
        }
    }

    fn log_failed(&self, partition: TopicPartition) {
        if let Some(view) = self.view()
            && view.partition_table().get(partition).is_some_and(|failed| failed.lacked_room())
        {
            view.partition_table().starve(partition);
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
                    session.received(&frame);
                }
            }
            FrameKind::ReplicaFetchReply => {
                let fetcher = self.fetchers.lock().get(&from.id).cloned();
                if let Some(fetcher) = fetcher {
                    fetcher.received(&frame);
                }
            }
            _ => {}
        }
    }
}

impl LinkWatcher for Replication {
    fn link(&self, peer: BrokerId, link: LinkEvent) {
        let fetcher = self.fetchers.lock().get(&peer).cloned();
        if let Some(fetcher) = fetcher {
            fetcher.link(link);
        }
    }
}
