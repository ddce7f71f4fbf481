//! Faults that an operator or another process causes on a node's disk, most of them while the node is down: files
//! are removed or damaged, or the disk is remounted, rolled back, replaced, copied or filled.
//!
//! A scenario's faults are injected as scheduled. Random faults stay within the [fault budget](super::budget), so
//! no oracle is weakened. The [audits] apply such faults to an idle cluster, where the exact outcome is known.

mod audits;
mod capacity;
mod data_dir;
mod directories;
pub(super) mod edit;
mod files;
mod limits;
mod lost_logs;
mod metadata;
mod opening;
mod refusals;

pub(super) use lost_logs::LostLog;

use super::SimCluster;
use super::operator_faults::ScheduledStart;
use crate::shared::check::quorum::QuorumReplicaSnapshot;
use crate::shared::disk::DiskFaults;
use crate::shared::rng::Rng;
use crate::shared::scenario::{OfflineDiskFault, OfflineDiskFaultKind as FaultKind};
use crate::whole::machine::{CrashKind, DATA_DIR, MachineSnapshot};
use capacity::DiskFill;
use data_dir::DataDirFiles;
use highwater_broker::storage::disk::Disk;
use highwater_core::quorum::ReplicaKey;
use highwater_core::sorted::SortedMap;
use lost_logs::LogEdit;
use metadata::{ExpectedRepair, MetadataEdit, quorum_state};
use std::io;
use std::path::Path;

/// The probability, in thousandths, that a run has random offline disk faults if its plan allows them.
const RUN_PERMILLE: u32 = 500;

/// The number of draws from `RANDOM_KINDS` that select the kinds of fault of one run.
const KINDS_PER_RUN: usize = 4;

/// The probability, in thousandths, that all other nodes are killed together with the node whose disk changes.
/// That node can then return first, and must not lead with the records that it has left.
const KILL_ALL_PERMILLE: u32 = 300;

/// The probability, in thousandths, that a node which loses a log cannot rename its directories.
const PINNED_PERMILLE: u32 = 250;

/// The delay, in milliseconds, before the next attempt if the fault budget does not allow a random fault.
const RETRY_MS: u64 = 50;

/// The kinds of fault that a run can draw.
const RANDOM_KINDS: [FaultKind; 19] = [
    FaultKind::RemoveLog,
    FaultKind::ShortenLog,
    FaultKind::RemoveSegment,
    FaultKind::DamageTopicId,
    FaultKind::DamageDerivedFiles,
    FaultKind::DamageRecoveryPoints,
    FaultKind::Remount,
    FaultKind::RollBackDisk,
    FaultKind::RollBackFiles,
    FaultKind::DamageMetadataLog,
    FaultKind::DamageMetadataSnapshot,
    FaultKind::RemoveMetadataLog,
    FaultKind::DamageVote,
    FaultKind::ReplaceDisk,
    FaultKind::CopyDisk,
    FaultKind::ForeignDirectory,
    FaultKind::PinDirectories,
    FaultKind::FillDisk,
    FaultKind::ExhaustDisk,
];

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
    kinds: Vec<FaultKind>,
    next_at_ms: u64,
    /// The faults that have not been injected yet: those of a scenario, and those that end a random fault.
    planned: Vec<OfflineDiskFault>,
    /// The newest snapshot of each machine, keyed by its index.
    rollback_points: SortedMap<usize, RollbackPoint>,
    /// The repairs of metadata that stopped nodes must make at their next start.
    expected_repairs: Vec<ExpectedRepair>,
}

impl OfflineDiskInjector {
    /// Creates an injector for exactly the faults that a scenario lists.
    pub(super) fn scripted(rng: Rng, faults: &[OfflineDiskFault]) -> Self {
        Self {
            rng,
            kinds: Vec::new(),
            next_at_ms: 0,
            planned: faults.to_vec(),
            rollback_points: SortedMap::new(),
            expected_repairs: Vec::new(),
        }
    }

    /// Creates an injector for a random selection of faults. Returns `None` for the seeds that have none.
    pub(super) fn random(mut rng: Rng) -> Option<Self> {
        rng.happens(RUN_PERMILLE).then(|| Self {
            kinds: (0..KINDS_PER_RUN).map(|_| *rng.pick(&RANDOM_KINDS)).collect(),
            next_at_ms: rng.within(200, 2000),
            ..Self::scripted(rng, &[])
        })
    }

    /// Removes the faults that cost a node its vote from the random selection.
    pub(super) fn exclude_metadata_damage(&mut self) {
        self.kinds.retain(|kind| !limits::costs_vote(*kind));
    }

    /// Runs the oracles for earlier faults, and injects the planned faults that are due. Panics if such a fault
    /// finds nothing to change, because its scenario would then test nothing.
    pub(super) async fn inject_planned(&mut self, cluster: &mut SimCluster, now_ms: u64) {
        self.expected_repairs.retain(|repair| !repair.check_if_started(cluster));
        cluster.check_leaders_have_healthy_disks();
        cluster.release_voter_budget();
        let due: Vec<_> = self.planned.extract_if(.., |fault| fault.at_ms <= now_ms).collect();
        for fault in due {
            if let Err(error) = self.inject(cluster, fault.node - 1, fault.kind).await {
                panic!(
                    "the scenario's {fault:?} cannot be injected: {error}; schedule it after its file, \
                     sealed segment or `snapshot-disk` exists"
                );
            }
        }
    }

    /// Injects a random fault if one is due and the fault budget allows it. Returns the starts of the nodes
    /// that it has killed, which the caller must perform.
    pub(super) async fn inject_random(
        &mut self,
        cluster: &mut SimCluster,
        now_ms: u64,
    ) -> Vec<ScheduledStart> {
        let mut victims = cluster.active_machines();
        if now_ms < self.next_at_ms || self.kinds.is_empty() || victims.is_empty() {
            return Vec::new();
        }
        self.next_at_ms = now_ms + RETRY_MS;
        let kind = *self.rng.pick(&self.kinds);
        let index = *self.rng.pick(&victims);
        let needs_snapshot = matches!(kind, FaultKind::RollBackDisk | FaultKind::RollBackFiles);
        if needs_snapshot && !self.has_snapshot_with_current_vote(cluster, index) {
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
        let should_kill_all = limits::kills_node(kind)
            && kind != FaultKind::ReplaceDisk
            && self.rng.happens(KILL_ALL_PERMILLE)
            && victims.iter().all(|victim| cluster.can_crash(*victim));
        victims.retain(|victim| should_kill_all || (*victim == index && limits::kills_node(kind)));
        for other in victims.iter().filter(|victim| **victim != index) {
            cluster.crash(*other, CrashKind::Kill);
        }
        match self.inject(cluster, index, kind).await {
            Ok(()) => self.follow_up(cluster, OfflineDiskFault { at_ms: now_ms, kind, node: index + 1 }),
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::NotFound, "{kind:?} fails: {error}"),
        }
        let start = |index| ScheduledStart { at_ms: now_ms + self.rng.within(0, 2500), index };
        victims.into_iter().map(start).collect()
    }

    /// Injects or plans what accompanies the random fault `fault`.
    fn follow_up(&mut self, cluster: &SimCluster, fault: OfflineDiskFault) {
        match fault.kind {
            FaultKind::FillDisk | FaultKind::ExhaustDisk => {
                let at_ms = fault.at_ms + self.rng.within(100, 3000);
                self.planned.push(OfflineDiskFault { at_ms, kind: FaultKind::FreeDisk, ..fault });
            }
            FaultKind::ShortenLog | FaultKind::RemoveSegment if self.rng.happens(PINNED_PERMILLE) => {
                cluster.pin_directories(fault.node - 1);
            }
            _ => {}
        }
    }

    /// Injects a fault into the machine at `index`, and records it in the fault budget. Fails with `NotFound`
    /// if the log, batch or snapshot that the fault needs does not exist; the node is then only killed.
    async fn inject(&mut self, cluster: &mut SimCluster, index: usize, kind: FaultKind) -> io::Result<()> {
        let key = quorum_state(&cluster.machines[index]).map(|quorum| quorum.key);
        if limits::kills_node(kind) {
            cluster.crash_if_running(index, CrashKind::Kill);
        }
        cluster.world.record_key_event(format_args!("node {}: {kind:?}", index + 1));
        let rng = &mut self.rng;
        match kind {
            FaultKind::RemoveLog => cluster.lose_log(index, LogEdit::Remove, rng)?,
            FaultKind::ShortenLog => cluster.lose_log(index, LogEdit::Shorten, rng)?,
            FaultKind::RemoveSegment => cluster.lose_log(index, LogEdit::RemoveSegment, rng)?,
            FaultKind::DamageTopicId => cluster.lose_log(index, LogEdit::DamageTopicId, rng)?,
            FaultKind::DamageDerivedFiles => cluster.damage_derived_files(index, rng)?,
            FaultKind::DamageRecoveryPoints => cluster.damage_recovery_points(index, rng)?,
            FaultKind::Remount => cluster.remount(index),
            FaultKind::SnapshotDisk => self.take_snapshot(cluster, index),
            FaultKind::RollBackFiles => self.roll_back(cluster, index)?,
            FaultKind::RollBackDisk => {
                self.roll_back(cluster, index).map(|()| cluster.machine(index).remount())?;
            }
            FaultKind::DamageMetadataLog => {
                self.damage_metadata(cluster, index, MetadataEdit::DamageBatch, key)?;
            }
            FaultKind::DamageMetadataSnapshot => {
                self.damage_metadata(cluster, index, MetadataEdit::DamageSnapshot, key)?;
            }
            FaultKind::RemoveMetadataLog => {
                self.damage_metadata(cluster, index, MetadataEdit::RemoveLog, key)?;
            }
            FaultKind::DamageVote => self.damage_metadata(cluster, index, MetadataEdit::DamageVote, key)?,
            FaultKind::ReplaceDisk => cluster.replace_disk(index)?,
            FaultKind::CopyDisk => cluster.start_on_copied_disk(index, rng).await?,
            FaultKind::ForeignDirectory => cluster.start_on_foreign_directories(index, rng).await?,
            FaultKind::PinDirectories => cluster.pin_directories(index),
            FaultKind::FillDisk => cluster.fill_disk(index, DiskFill::Once),
            FaultKind::ExhaustDisk => cluster.fill_disk(index, DiskFill::Greedy),
            FaultKind::FreeDisk => cluster.free_disk(index),
        }
        Ok(())
    }

    fn damage_metadata(
        &mut self,
        cluster: &mut SimCluster,
        index: usize,
        edit: MetadataEdit,
        former_key: Option<ReplicaKey>,
    ) -> io::Result<()> {
        self.expected_repairs.extend(cluster.damage_metadata(index, edit, former_key, &mut self.rng)?);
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

impl SimCluster {
    fn remount(&mut self, index: usize) {
        self.budget.record_crash(self.machines[index].id(), CrashKind::PowerLoss);
        self.machines[index].remount();
    }

    /// Damages `recovery-points` on the stopped node at `index`. The node loses no record, but its replicas
    /// count as incomplete, and may have forgotten the latest deletions.
    fn damage_recovery_points(&mut self, index: usize, rng: &mut Rng) -> io::Result<()> {
        let machine = &self.machines[index];
        let files = DataDirFiles(machine.disk());
        if !files.has_all_topic_ids() {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.budget.record_log_loss(machine.id());
        files.damage_recovery_points(rng)
    }

    fn replace_disk(&mut self, index: usize) -> io::Result<()> {
        self.machines[index].wipe();
        self.record_disk_loss(index);
        let disk = self.machines[index].disk();
        disk.create_dir(Path::new(DATA_DIR))?;
        disk.create_dir(&data_dir::path_of("lost+found"))
    }

    fn pin_directories(&self, index: usize) {
        let machine = &self.machines[index];
        machine.inject_disk_faults(DiskFaults { has_unrenamable_dirs: true, ..machine.disk().faults() });
    }
}
