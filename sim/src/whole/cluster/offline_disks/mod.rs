//! Faults that change a node's disk while the node is down: a log is removed or shortened, the disk is remounted
//! or rolled back, or the metadata are damaged.
//!
//! A scenario's faults are injected as scheduled. Random faults stay within the [fault budget](super::budget), so
//! no oracle is weakened. They avoid these rollbacks, which a node does not survive yet; each has a scenario with
//! a `known_failure`:
//!
//! - a rollback that keeps the identity of the page cache;
//! - a rollback of a voter to before a vote, or to before metadata that another node lacks.

mod files;

use super::operator_faults::ScheduledStart;
use super::{SimCluster, oracle_state};
use crate::shared::check::quorum::QuorumReplicaSnapshot;
use crate::shared::rng::Rng;
use crate::shared::scenario::{OfflineDiskFault, OfflineDiskFaultKind};
use crate::whole::history::PartitionKey;
use crate::whole::machine::{CrashKind, MachineSnapshot, SimMachine};
use files::LogFiles;
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use std::io;

/// The probability, in thousandths, that a run has random offline disk faults if its plan allows them.
const RUN_PERMILLE: u32 = 330;

/// The probability, in thousandths, that all other nodes are killed together with the node whose disk changes.
/// That node can then return first, and must not lead with the records that it has left.
const KILL_ALL_PERMILLE: u32 = 300;

/// The delay, in milliseconds, before the next attempt if the fault budget does not allow a random fault.
const RETRY_MS: u64 = 50;

/// The kinds of fault that a run can draw.
const RANDOM_KINDS: [OfflineDiskFaultKind; 6] = [
    OfflineDiskFaultKind::RemoveLog,
    OfflineDiskFaultKind::ShortenLog,
    OfflineDiskFaultKind::Remount,
    OfflineDiskFaultKind::RollBackDisk,
    OfflineDiskFaultKind::DamageMetadataLog,
    OfflineDiskFaultKind::DamageMetadataSnapshot,
];

/// A replica whose files were removed or shortened.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostLog {
    pub(super) node: i32,
    pub(super) key: PartitionKey,
    /// Whether the node has since opened the replica again, or no longer hosts it.
    pub(super) is_replaced: bool,
}

/// A snapshot of a node's storage, with the state of its metadata replica at that time. `quorum` is `None` if the
/// node was down.
#[derive(Debug)]
struct RollbackPoint {
    storage: MachineSnapshot,
    quorum: Option<QuorumReplicaSnapshot>,
}

/// Injects one run's offline disk faults. It has its own random generator, so it does not shift other faults.
#[derive(Debug)]
pub(super) struct OfflineDiskInjector {
    rng: Rng,
    /// The kinds of random fault that are enabled in this run.
    kinds: Vec<OfflineDiskFaultKind>,
    next_at_ms: u64,
    /// The scenario's faults that have not been injected yet.
    planned: Vec<OfflineDiskFault>,
    /// The newest snapshot of each machine, keyed by its index.
    rollback_points: SortedMap<usize, RollbackPoint>,
}

impl OfflineDiskInjector {
    /// Creates an injector for exactly the faults that a scenario lists.
    pub(super) fn scripted(rng: Rng, faults: &[OfflineDiskFault]) -> Self {
        let planned = faults.to_vec();
        Self { rng, kinds: Vec::new(), next_at_ms: 0, planned, rollback_points: SortedMap::new() }
    }

    /// Creates an injector for up to two kinds of random fault. Returns `None` for the seeds that have none.
    pub(super) fn random(mut rng: Rng) -> Option<Self> {
        rng.happens(RUN_PERMILLE).then(|| Self {
            kinds: vec![*rng.pick(&RANDOM_KINDS), *rng.pick(&RANDOM_KINDS)],
            next_at_ms: rng.within(200, 2000),
            ..Self::scripted(rng, &[])
        })
    }

    /// Removes the faults that cost a node its vote from the random selection.
    pub(super) fn exclude_metadata_damage(&mut self) {
        use OfflineDiskFaultKind::{DamageMetadataLog, DamageMetadataSnapshot};
        self.kinds.retain(|kind| !matches!(kind, DamageMetadataLog | DamageMetadataSnapshot));
    }

    /// Injects the scenario's faults that are due. Panics if a fault finds nothing to change, because the
    /// scenario would then test nothing.
    pub(super) fn inject_planned(&mut self, cluster: &mut SimCluster, now_ms: u64) {
        let due: Vec<_> = self.planned.extract_if(.., |fault| fault.at_ms <= now_ms).collect();
        for fault in due {
            if let Err(error) = self.inject(cluster, fault.node - 1, fault.kind) {
                panic!("the scenario's {fault:?} cannot be injected: {error}");
            }
        }
    }

    /// Injects a random fault if one is due and the fault budget allows it. Returns the starts of the nodes
    /// that it has killed, which the caller must perform.
    pub(super) fn inject_random(&mut self, cluster: &mut SimCluster, now_ms: u64) -> Vec<ScheduledStart> {
        let mut victims = cluster.active_machines();
        if now_ms < self.next_at_ms || self.kinds.is_empty() || victims.is_empty() {
            return Vec::new();
        }
        self.next_at_ms = now_ms + RETRY_MS;
        let kind = *self.rng.pick(&self.kinds);
        let index = *self.rng.pick(&victims);
        if kind == OfflineDiskFaultKind::RollBackDisk && !self.has_snapshot_with_current_vote(cluster, index)
        {
            if cluster.can_lose_records(index) {
                victims.into_iter().for_each(|index| self.take_snapshot(cluster, index));
                self.next_at_ms = now_ms + self.rng.within(100, 1500);
            }
            return Vec::new();
        }
        if !cluster.can_change_disk(index, kind) {
            return Vec::new();
        }
        self.next_at_ms = now_ms + self.rng.within(500, 3000);
        if !self.rng.happens(KILL_ALL_PERMILLE) || victims.iter().any(|index| !cluster.can_crash(*index)) {
            victims = vec![index];
        }
        for victim in &victims {
            cluster.crash(*victim, CrashKind::Kill);
        }
        if let Err(error) = self.inject(cluster, index, kind) {
            assert_eq!(error.kind(), io::ErrorKind::NotFound, "only a missing file prevents {kind:?}");
        }
        let start = |index| ScheduledStart { at_ms: now_ms + self.rng.within(0, 2500), index };
        victims.into_iter().map(start).collect()
    }

    /// Injects a fault into the machine at `index`, and records it in the fault budget. Fails with `NotFound`
    /// if the log, batch or snapshot that the fault needs does not exist; the node is then only killed.
    fn inject(
        &mut self,
        cluster: &mut SimCluster,
        index: usize,
        kind: OfflineDiskFaultKind,
    ) -> io::Result<()> {
        if kind != OfflineDiskFaultKind::SnapshotDisk {
            cluster.crash_if_running(index, CrashKind::Kill);
        }
        let rng = &mut self.rng;
        match kind {
            OfflineDiskFaultKind::RemoveLog => cluster.lose_log(index, rng, |files, _| files.remove())?,
            OfflineDiskFaultKind::ShortenLog => {
                cluster.lose_log(index, rng, |files, rng| files.shorten(rng))?
            }
            OfflineDiskFaultKind::Remount => cluster.remount(index),
            OfflineDiskFaultKind::SnapshotDisk => self.take_snapshot(cluster, index),
            OfflineDiskFaultKind::RollBackFiles => self.roll_back(cluster, index)?,
            OfflineDiskFaultKind::RollBackDisk => {
                self.roll_back(cluster, index)?;
                cluster.machine(index).remount();
            }
            OfflineDiskFaultKind::DamageMetadataLog => {
                cluster.damage_metadata(index, |files| files.damage_replayed_batch(rng))?;
            }
            OfflineDiskFaultKind::DamageMetadataSnapshot => {
                cluster.damage_metadata(index, |files| files.damage_snapshot(rng))?;
            }
        }
        Ok(())
    }

    fn take_snapshot(&mut self, cluster: &SimCluster, index: usize) {
        let machine = &cluster.machines[index];
        let point = RollbackPoint { storage: machine.snapshot_storage(), quorum: quorum_state(machine) };
        self.rollback_points.insert(index, point);
    }

    fn roll_back(&mut self, cluster: &mut SimCluster, index: usize) -> io::Result<()> {
        let point = self.rollback_points.remove(&index).ok_or(io::ErrorKind::NotFound)?;
        cluster.machine(index).roll_back(&point.storage);
        cluster.budget.record_disk_failure(cluster.machines[index].id());
        Ok(())
    }

    /// Whether the node at `index` has a snapshot, and has neither changed its identity in the quorum nor its
    /// epoch or vote since.
    fn has_snapshot_with_current_vote(&self, cluster: &SimCluster, index: usize) -> bool {
        let earlier = self.rollback_points.get(&index).and_then(|point| point.quorum.as_ref());
        earlier
            .zip(quorum_state(&cluster.machines[index]))
            .is_some_and(|(earlier, current)| earlier.key == current.key && earlier.vote == current.vote)
    }
}

fn quorum_state(machine: &SimMachine) -> Option<QuorumReplicaSnapshot> {
    QuorumReplicaSnapshot::capture(machine.node()?)
}

impl SimCluster {
    /// Whether the fault budget allows a fault of `kind` on the running node at `index`.
    fn can_change_disk(&self, index: usize, kind: OfflineDiskFaultKind) -> bool {
        if self.len() < 3 || !self.can_crash(index) || self.machines[index].disk().is_failing() {
            return false;
        }
        match kind {
            OfflineDiskFaultKind::RemoveLog | OfflineDiskFaultKind::ShortenLog => {
                self.can_lose_records(index)
            }
            OfflineDiskFaultKind::Remount => {
                self.limit_crash_kind(index, CrashKind::PowerLoss) == CrashKind::PowerLoss
            }
            OfflineDiskFaultKind::RollBackDisk => {
                self.can_lose_records(index) && self.is_metadata_on_all_other_nodes(index)
            }
            OfflineDiskFaultKind::DamageMetadataLog | OfflineDiskFaultKind::DamageMetadataSnapshot => {
                // After a power loss, the node would truncate a damaged batch as a torn write.
                self.budget.can_lose_disk() && self.can_lose_a_node()
            }
            OfflineDiskFaultKind::SnapshotDisk | OfflineDiskFaultKind::RollBackFiles => false,
        }
    }

    /// Whether the node at `index` can lose flushed records: no node is recovering from a loss, and each of the
    /// node's partitions has another active in-sync replica.
    fn can_lose_records(&self, index: usize) -> bool {
        let node = self.machines[index].id();
        !self.budget.is_used()
            && self
                .newest_image()
                .is_some_and(|image| oracle_state::has_other_in_sync_replicas(&self.machines, &image, node))
    }

    /// Whether the entire metadata log of the node at `index` is committed, and every other node has synced it.
    /// The quorum then relies on nothing that only this node has acknowledged.
    fn is_metadata_on_all_other_nodes(&self, index: usize) -> bool {
        let Some(local) = quorum_state(&self.machines[index]) else { return false };
        let has_all = |other: QuorumReplicaSnapshot| other.high_watermark.min(other.durable_end) >= local.end;
        local.high_watermark == local.end
            && self.machines.iter().all(|machine| quorum_state(machine).is_some_and(has_all))
    }

    /// Applies `edit` to a random log of the stopped node at `index`. Skips logs that were damaged or lost
    /// before, because a node sets only one copy of a log aside.
    fn lose_log(
        &mut self,
        index: usize,
        rng: &mut Rng,
        edit: impl FnOnce(&LogFiles<'_>, &mut Rng) -> io::Result<String>,
    ) -> io::Result<()> {
        let machine = &self.machines[index];
        let node = machine.id();
        let logs: Vec<_> =
            machine.logs_with_records().filter(|(key, _)| !self.was_damaged(node, *key)).collect();
        let (key, topic) = *files::pick(rng, &logs)?;
        let change = edit(&LogFiles::of_partition(machine.disk(), topic, key.1), rng)?;
        self.world.record_key_event(format_args!("node {node}: {change}"));
        self.machines[index].forget_log(key);
        self.lost_logs.push(LostLog { node, key, is_replaced: false });
        self.budget.record_disk_failure(node);
        Ok(())
    }

    fn remount(&mut self, index: usize) {
        self.budget.record_crash(self.machines[index].id(), CrashKind::PowerLoss);
        self.machines[index].remount();
    }

    fn damage_metadata(
        &mut self,
        index: usize,
        edit: impl FnOnce(&LogFiles<'_>) -> io::Result<String>,
    ) -> io::Result<()> {
        let machine = &self.machines[index];
        let change = edit(&LogFiles::of_metadata(machine.disk()))?;
        self.world.record_key_event(format_args!("node {}: {change}", machine.id()));
        self.budget.record_metadata_damage();
        Ok(())
    }

    /// Marks each lost log as replaced once its node has opened the replica again, or no longer hosts it. From
    /// then on, all oracles check the replica like any other.
    pub(super) fn update_lost_logs(&mut self) {
        for log in self.lost_logs.iter_mut().filter(|log| !log.is_replaced) {
            let machine = &self.machines[log.node as usize - 1];
            let Some(node) = machine.node() else { continue };
            let image = node.image();
            let is_assigned = oracle_state::partition_state(&image, log.key)
                .is_some_and(|state| state.replicas.contains(&BrokerId(log.node)));
            let is_open = node.partition_table().get(oracle_state::topic_partition_of(log.key)).is_some();
            log.is_replaced = is_open || (!is_assigned && oracle_state::is_active(machine, &image));
        }
    }
}
