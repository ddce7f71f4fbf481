//! The object store of a run that has one, and all that is drawn for it.
//!
//! These draws have a stream of their own, so a seed without a store runs as if there were no such thing.

use super::faults::{Fault, PlannedFault, Profile};
use super::queue::{MILLI, Time};
use crate::shared::rng::Rng;
use crate::shared::scenario::{Reshape, Scenario};
use crate::shared::tier::{Outage, SharedStore, SimStore, StoreClient, StoreClock, StoreFaults};
use highwater_core::sorted::SortedSet;
use highwater_core::sync::Mutex;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

const DRAWS: u64 = 0x4255_434b_4554_0000;
const LOW_DISK_DRAWS: u64 = 0x4c4f_5744_4953_4b00;

/// A tiered topic that has retention, and that is deleted and made again under its name.
pub(crate) const ARCHIVE: &str = "archive";

/// Each setting of the nodes, with the values of which a run draws one. A few batches fill a block, and a few pieces a page.
const SETTINGS: [(&str, &[&str]); 16] = [
    ("highwater.tiering.url", &["file:///simulated"]),
    ("highwater.tiering.backup", &["false", "false", "true"]),
    ("highwater.tiering.interval.ms", &["400", "1500"]),
    ("highwater.tiering.piece.bytes", &["700", "3000", "10000"]),
    ("highwater.tiering.block.bytes", &["300", "1500"]),
    ("highwater.tiering.page.entries", &["2", "3", "8"]),
    ("highwater.tiering.delete.delay.ms", &["500", "2500"]),
    ("highwater.tiering.metadata.interval.ms", &["200", "900"]),
    ("highwater.tiering.read.memory.bytes", &["5000", "30000", "1000000"]),
    ("highwater.segment.bytes.min", &["1024"]),
    ("log.segment.bytes", &["1500", "5000"]),
    ("remote.fetch.max.wait.ms", &["50", "500"]),
    ("remote.log.reader.threads", &["2", "10"]),
    ("remote.log.manager.task.interval.ms", &["500", "3000"]),
    ("remote.log.manager.task.retry.backoff.ms", &["20", "200"]),
    ("remote.log.manager.task.retry.backoff.max.ms", &["1000"]),
];

/// What is drawn for a run with a store.
#[derive(Debug)]
pub(crate) struct StorePlan {
    pub(crate) rng: Rng,
    pub(crate) faults: StoreFaults,
}

impl StorePlan {
    /// `None` if the run has no store.
    pub(crate) fn of(scenario: &Scenario) -> Option<Self> {
        let mut rng = Rng::new(scenario.seed ^ DRAWS);
        let is_drawn = rng.happens(500) && scenario.has_store;
        let mut drawn = StoreFaults::draw(&mut rng);
        if scenario.profile == Profile::None {
            drawn = StoreFaults::default();
        }
        let faults = scenario.store.or(is_drawn.then_some(drawn))?;
        Some(Self { rng, faults })
    }

    /// The settings that the nodes get.
    pub(crate) fn settings(&mut self) -> Vec<(&'static str, &'static str)> {
        SETTINGS.iter().map(|(name, values)| (*name, *self.rng.pick(values))).collect()
    }

    /// What the operator does to the cluster's shape. Moves and unclean elections make replicas start over.
    pub(crate) fn reshape(&mut self, scenario: &Scenario) -> Vec<Reshape> {
        let mut kinds = scenario.reshape.clone();
        for kind in [Reshape::Replicas, Reshape::Unclean] {
            let fits = scenario.nodes >= 3 && scenario.replication_factor >= 3 && !kinds.contains(&kind);
            if self.rng.happens(400) && fits {
                kinds.push(kind);
            }
        }
        kinds
    }

    /// Outages, missing objects, and pauses after which the members of the share group have to read from the store.
    pub(crate) fn episodes(&mut self, scenario: &Scenario, sharers: Range<usize>) -> Vec<PlannedFault> {
        let mut rng = self.rng.fork();
        let mut faults = Vec::new();
        let mut at_ms = 1500 + rng.within(0, 6000);
        while at_ms < scenario.seconds * 1000 && scenario.profile != Profile::None {
            let longest_ms = *rng.pick(&[500, 3000, 8000]);
            let until_ms = at_ms + rng.within(100, longest_ms);
            let mut plan = |begin, end| {
                faults.extend([
                    PlannedFault { at_ms, fault: begin },
                    PlannedFault { at_ms: until_ms, fault: end },
                ]);
            };
            match rng.below(4) {
                0 => plan(Fault::TakeObject { object: rng.below(1000) as usize }, Fault::PutBackObjects),
                1 => {
                    for client in sharers.clone() {
                        plan(Fault::PauseClient { client }, Fault::ResumeClient { client });
                    }
                }
                _ => {
                    let node = rng.happens(500).then(|| 1 + rng.below(scenario.nodes as u64) as usize);
                    let outage = Some(*rng.pick(&Outage::ALL));
                    plan(Fault::StoreOutage { node, outage }, Fault::StoreOutage { node, outage: None });
                }
            }
            at_ms += rng.within(500, 8000);
        }
        if scenario.has_low_disks {
            faults.extend(low_disks(scenario));
        }
        faults
    }

    /// The empty store.
    pub(crate) fn into_bucket(mut self, profile: Profile) -> Bucket {
        let store = Arc::new(Mutex::new(SimStore::new(self.rng.fork(), self.faults)));
        let stall_permille = *self.rng.pick(&[0, 0, 30, 200]);
        let stall_permille = if profile == Profile::None { 0 } else { stall_permille };
        Bucket {
            store,
            clock: Arc::default(),
            faults: self.faults,
            stall_permille,
            low_disks: SortedSet::new(),
            rng: self.rng,
        }
    }
}

/// A third of the disks become short of room. Half of those stay so, and O73 then expects them to keep one segment.
fn low_disks(scenario: &Scenario) -> Vec<PlannedFault> {
    let mut rng = Rng::new(scenario.seed ^ LOW_DISK_DRAWS);
    let faults_end_ms = scenario.seconds * 1000;
    let mut faults = Vec::new();
    for node in 1..=scenario.nodes {
        if !rng.happens(330) {
            continue;
        }
        let at_ms = rng.within(0, faults_end_ms);
        faults.push(PlannedFault { at_ms, fault: Fault::LowDisk { node, is_low: true } });
        if rng.happens(500) {
            let at_ms = rng.within(at_ms, faults_end_ms);
            faults.push(PlannedFault { at_ms, fault: Fault::LowDisk { node, is_low: false } });
        }
    }
    faults
}

/// The store of a run.
#[derive(Debug)]
pub(crate) struct Bucket {
    pub(crate) store: SharedStore,
    pub(crate) clock: Arc<TaskClock>,
    /// How its requests fail until the faults end.
    pub(crate) faults: StoreFaults,
    /// Of a thousand proposals and inputs of uploaders, so many are held up on their way.
    stall_permille: u32,
    /// The nodes whose disks are short of room, counted from 0.
    pub(crate) low_disks: SortedSet<usize>,
    /// For all that nodes draw because of the store.
    pub(crate) rng: Rng,
}

impl Bucket {
    /// A node's way to the store.
    pub(crate) fn client(&self, node: usize) -> StoreClient {
        StoreClient { store: self.store.clone(), node, clock: self.clock.clone() }
    }

    /// How long an uploader stands still between deciding and doing, while its replica goes on.
    pub(crate) fn stall(&mut self) -> Option<Time> {
        if !self.rng.happens(self.stall_permille) {
            return None;
        }
        let longest = *self.rng.pick(&[10 * MILLI, 200 * MILLI, 3000 * MILLI]);
        Some(self.rng.within(1, longest))
    }

    pub(crate) fn set_disk_low(&mut self, node: usize, is_low: bool) {
        if is_low {
            self.low_disks.insert(node);
        } else {
            self.low_disks.remove(&node);
        }
    }

    /// Ends all faults of the store.
    pub(crate) fn calm(&mut self) {
        self.stall_permille = 0;
        self.store.lock().calm();
    }
}

/// The time for futures that the driver polls by hand. It notes when they want to be polled again.
#[derive(Debug, Default)]
pub(crate) struct TaskClock {
    now: Arc<AtomicU64>,
    wakes: Mutex<Vec<Time>>,
}

impl TaskClock {
    pub(crate) fn set(&self, now: Time) {
        self.now.store(now, Relaxed);
    }

    /// The ends of the sleeps that have begun since the last call.
    pub(crate) fn take_wakes(&self) -> Vec<Time> {
        std::mem::take(&mut self.wakes.lock())
    }
}

impl StoreClock for TaskClock {
    fn now(&self) -> Duration {
        Duration::from_nanos(self.now.load(Relaxed))
    }

    fn sleep_until(&self, at: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let at = at.as_nanos() as Time;
        let now = self.now.clone();
        self.wakes.lock().push(at);
        Box::pin(std::future::poll_fn(
            move |_| if now.load(Relaxed) >= at { Poll::Ready(()) } else { Poll::Pending },
        ))
    }
}

/// What the store was used for.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct TierTotals {
    /// Pieces that were uploaded.
    pub pieces: u64,
    /// Times that uploaded segments left a disk.
    pub local_deletions: u64,
    /// Those of them on a disk that was short of room.
    pub low_disk_deletions: u64,
    /// Reads that got records from the store.
    pub cold_reads: u64,
    /// Those of them that were for the share group.
    pub shared_cold_reads: u64,
    /// Searches by time that ended in the store.
    pub cold_searches: u64,
    /// Times that a replica started over at the store's end.
    pub start_overs: u64,
    /// Deletions of records that were answered.
    pub record_deletions: u64,
    /// Backups of the metadata.
    pub backups: u64,
    /// Objects that sweeps deleted.
    pub swept: u64,
    /// Restores that the oracles planned.
    pub restores: u64,
}

impl std::ops::AddAssign for TierTotals {
    fn add_assign(&mut self, other: Self) {
        self.pieces += other.pieces;
        self.local_deletions += other.local_deletions;
        self.low_disk_deletions += other.low_disk_deletions;
        self.cold_reads += other.cold_reads;
        self.shared_cold_reads += other.shared_cold_reads;
        self.cold_searches += other.cold_searches;
        self.start_overs += other.start_overs;
        self.record_deletions += other.record_deletions;
        self.backups += other.backups;
        self.swept += other.swept;
        self.restores += other.restores;
    }
}
