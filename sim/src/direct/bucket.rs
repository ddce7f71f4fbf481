//! The simulated object store of a run with tiered storage, and all random choices that concern it.
//!
//! These choices use a separate random stream, so they do not affect the seeds that have no store.

use super::faults::{Fault, FaultProfile, PlannedFault};
use super::queue::{MILLI, SimTime};
use crate::shared::rng::Rng;
use crate::shared::scenario::{ReconfigurationKind, Scenario};
use crate::shared::tier::{SharedStore, SimStore, StoreClient, StoreClock, StoreFaults, StoreOutage};
use highwater_core::sorted::SortedSet;
use parking_lot::Mutex;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

const STORE_RNG_STREAM: u64 = 0x4255_434b_4554_0000;
const LOW_DISK_RNG_STREAM: u64 = 0x4c4f_5744_4953_4b00;

/// The name of a tiered topic that has retention limits, and that is deleted and recreated during a run.
pub(crate) const ARCHIVE_TOPIC: &str = "archive";

/// The tiering settings of the nodes, each with the values from which a run picks one. The sizes are so small
/// that a few batches fill a block (the unit of a read from the store), and a few chunks (uploaded objects of
/// batches) fill a page of a partition's chunk index.
const SETTING_CHOICES: [(&str, &[&str]); 16] = [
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

/// The random stream and request fault rates from which a run with an object store is set up.
#[derive(Debug)]
pub(crate) struct StorePlan {
    pub(crate) rng: Rng,
    pub(crate) faults: StoreFaults,
}

impl StorePlan {
    /// Decides whether a run of `scenario` has an object store, and with which request fault rates. Returns
    /// `None` if it has no store.
    ///
    /// A scenario that sets `store` always has one, with those rates. Otherwise, with `has_store`, about half
    /// of the seeds have one.
    pub(crate) fn for_scenario(scenario: &Scenario) -> Option<Self> {
        let mut rng = Rng::new(scenario.seed ^ STORE_RNG_STREAM);
        let is_drawn = rng.happens(500) && scenario.has_store;
        let mut drawn = StoreFaults::random(&mut rng);
        if scenario.profile == FaultProfile::None {
            drawn = StoreFaults::default();
        }
        let faults = scenario.store.or(is_drawn.then_some(drawn))?;
        Some(Self { rng, faults })
    }

    /// Picks a random value for each broker setting in `SETTING_CHOICES`, which configure tiered storage.
    /// Returns the (name, value) pairs.
    pub(crate) fn draw_settings(&mut self) -> Vec<(&'static str, &'static str)> {
        SETTING_CHOICES.iter().map(|(name, values)| (*name, *self.rng.pick(values))).collect()
    }

    /// Returns the kinds of cluster changes that the simulated operator makes: the scenario's, randomly
    /// extended with replica moves and unclean elections if the cluster has at least three nodes and replicas.
    /// Both of these force replicas to restart their logs from the object store.
    pub(crate) fn draw_reconfigurations(&mut self, scenario: &Scenario) -> Vec<ReconfigurationKind> {
        let mut kinds = scenario.reconfigurations.clone();
        for kind in [ReconfigurationKind::Replicas, ReconfigurationKind::Unclean] {
            let is_possible =
                scenario.nodes >= 3 && scenario.replication_factor >= 3 && !kinds.contains(&kind);
            if self.rng.happens(400) && is_possible {
                kinds.push(kind);
            }
        }
        kinds
    }

    /// Generates the faults of a run that concern tiered storage: store outages, missing objects, low disk
    /// space, and client pauses that make the share group fall behind and read from the store. `share_members`
    /// holds the client indices of that group's members.
    pub(crate) fn draw_faults(
        &mut self,
        scenario: &Scenario,
        share_members: Range<usize>,
    ) -> Vec<PlannedFault> {
        let mut rng = self.rng.fork();
        let mut faults = Vec::new();
        let mut at_ms = 1500 + rng.within(0, 6000);
        while at_ms < scenario.seconds * 1000 && scenario.profile != FaultProfile::None {
            let longest_ms = *rng.pick(&[500, 3000, 8000]);
            let until_ms = at_ms + rng.within(100, longest_ms);
            let mut plan = |start, end| {
                faults.extend([
                    PlannedFault { at_ms, fault: start },
                    PlannedFault { at_ms: until_ms, fault: end },
                ]);
            };
            match rng.below(4) {
                0 => plan(Fault::TakeObject { object: rng.below(1000) as usize }, Fault::PutBackObjects),
                1 => {
                    for client in share_members.clone() {
                        plan(Fault::PauseClient { client }, Fault::ResumeClient { client });
                    }
                }
                _ => {
                    let node = rng.happens(500).then(|| 1 + rng.below(scenario.nodes as u64) as usize);
                    let outage = Some(*rng.pick(&StoreOutage::ALL));
                    plan(Fault::StoreOutage { node, outage }, Fault::StoreOutage { node, outage: None });
                }
            }
            at_ms += rng.within(500, 8000);
        }
        if scenario.has_low_disks {
            faults.extend(draw_low_disk_faults(scenario));
        }
        faults
    }

    /// Creates the run's object store, initially empty, and picks how often the partitions' uploaders stall.
    /// They never stall if `profile`, the scenario's choice of faults, is `FaultProfile::None`.
    pub(crate) fn into_bucket(mut self, profile: FaultProfile) -> SimBucket {
        let store = Arc::new(Mutex::new(SimStore::new(self.rng.fork(), self.faults)));
        let stall_permille = *self.rng.pick(&[0, 0, 30, 200]);
        let stall_permille = if profile == FaultProfile::None { 0 } else { stall_permille };
        SimBucket {
            store,
            clock: Arc::default(),
            faults: self.faults,
            stall_permille,
            low_disks: SortedSet::new(),
            rng: self.rng,
        }
    }
}

/// Generates faults that make about a third of the disks run low on space. Half of those disks stay low, and
/// oracle O73 then checks that they retain only one segment of a tiered log.
fn draw_low_disk_faults(scenario: &Scenario) -> Vec<PlannedFault> {
    let mut rng = Rng::new(scenario.seed ^ LOW_DISK_RNG_STREAM);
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

/// The simulated object store of a run, with the fault state that concerns tiered storage.
#[derive(Debug)]
pub(crate) struct SimBucket {
    pub(crate) store: SharedStore,
    pub(crate) clock: Arc<TaskClock>,
    /// The fault rates of requests to the store, which apply until the run's faults end.
    pub(crate) faults: StoreFaults,
    /// The probability, in permille, that a partition's uploader stalls before it proposes a metadata change or
    /// passes an input to its replica.
    stall_permille: u32,
    /// The zero-based indices of the nodes whose disks are low on space.
    pub(crate) low_disks: SortedSet<usize>,
    /// The random stream for all choices that nodes make because the run has a store.
    pub(crate) rng: Rng,
}

impl SimBucket {
    /// Returns a client through which the node with the zero-based index `node` accesses the object store.
    pub(crate) fn client(&self, node: usize) -> StoreClient {
        StoreClient { store: self.store.clone(), node, clock: self.clock.clone() }
    }

    /// Randomly decides whether a partition's uploader stalls between a decision and its execution, while its
    /// replica keeps running. Returns the length of the stall, or `None` for no stall.
    pub(crate) fn draw_stall(&mut self) -> Option<SimTime> {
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

    /// Ends all faults of the object store, and stops stalling the uploaders. Disks that are low on space stay
    /// low.
    pub(crate) fn end_faults(&mut self) {
        self.stall_permille = 0;
        self.store.lock().end_faults();
    }
}

/// A simulated clock for futures that the driver polls manually. It records the times at which they must be
/// polled again.
#[derive(Debug, Default)]
pub(crate) struct TaskClock {
    now: Arc<AtomicU64>,
    wakeups: Mutex<Vec<SimTime>>,
}

impl TaskClock {
    pub(crate) fn set(&self, now: SimTime) {
        self.now.store(now, Relaxed);
    }

    /// Returns the deadlines of all sleeps that have started since the last call.
    pub(crate) fn take_wakeups(&self) -> Vec<SimTime> {
        std::mem::take(&mut self.wakeups.lock())
    }
}

impl StoreClock for TaskClock {
    fn now(&self) -> Duration {
        Duration::from_nanos(self.now.load(Relaxed))
    }

    fn sleep_until(&self, at: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let at = at.as_nanos() as SimTime;
        let now = self.now.clone();
        self.wakeups.lock().push(at);
        Box::pin(std::future::poll_fn(
            move |_| if now.load(Relaxed) >= at { Poll::Ready(()) } else { Poll::Pending },
        ))
    }
}

/// Counters of the tiered storage activity in a run.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct TierTotals {
    /// The number of started uploads of chunks, the objects that hold record batches. Failed uploads count too.
    #[serde(rename = "pieces")]
    pub chunks_uploaded: u64,
    /// The number of times that a node deleted uploaded segments from its local disk.
    pub local_deletions: u64,
    /// The subset of `local_deletions` that happened on a disk that was low on space.
    pub low_disk_deletions: u64,
    /// The number of reads that returned records from the object store.
    pub cold_reads: u64,
    /// The number of reads from the object store that served the share group.
    pub shared_cold_reads: u64,
    /// The number of offset lookups by timestamp that the oracles made in the object store and that found a
    /// record.
    pub cold_searches: u64,
    /// The number of times that a replica discarded its log and restarted it at the end offset of the object
    /// store.
    #[serde(rename = "start_overs")]
    pub restarts_from_store: u64,
    /// The number of DeleteRecords requests that succeeded.
    pub record_deletions: u64,
    /// The number of metadata backups written to the object store.
    pub backups: u64,
    /// The number of objects that garbage collection deleted.
    #[serde(rename = "swept")]
    pub objects_collected: u64,
    /// The number of times that the oracles checked a restore from a backup (O75: a restored cluster has a
    /// prefix of each committed log).
    pub restores: u64,
}

impl std::ops::AddAssign for TierTotals {
    fn add_assign(&mut self, other: Self) {
        self.chunks_uploaded += other.chunks_uploaded;
        self.local_deletions += other.local_deletions;
        self.low_disk_deletions += other.low_disk_deletions;
        self.cold_reads += other.cold_reads;
        self.shared_cold_reads += other.shared_cold_reads;
        self.cold_searches += other.cold_searches;
        self.restarts_from_store += other.restarts_from_store;
        self.record_deletions += other.record_deletions;
        self.backups += other.backups;
        self.objects_collected += other.objects_collected;
        self.restores += other.restores;
    }
}
