//! Silent log corruption: flips a bit of a sealed segment on a machine's disk without notifying the node.
//!
//! The running process still reads the intact pages from the page cache. Its next incarnation sees the
//! corruption, either when a reader reaches it or through background scrubbing. Until the damaged file is out
//! of use, the oracles do not treat that log as the replica's state, and no other node may lose data.

use super::{SimCluster, oracle_state};
use crate::shared::check::dump::segment_path;
use crate::shared::disk::BitCorruption;
use crate::shared::rng::Rng;
use crate::whole::history::PartitionKey;
use crate::whole::machine::COMPACTED_TOPICS;
use highwater_broker::storage::log::Log;
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::Replica;
use highwater_protocol::Uuid;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A corruption injected into one node's log: the partition, the segment file and the byte position.
#[derive(Clone, Debug)]
pub(super) struct DamagedLog {
    node: i32,
    key: PartitionKey,
    damage: BitCorruption,
    path: PathBuf,
    byte: u64,
}

/// A sealed segment whose records are all committed and flushed, which makes it a candidate for corruption.
struct SealedSegment {
    key: PartitionKey,
    path: PathBuf,
    bytes: u64,
}

impl SimCluster {
    /// Flips a random bit in a sealed segment of the node at `index`, provided that other nodes have an intact
    /// copy of all its records and the limits on fault injection allow it. Returns whether it did.
    pub(super) fn damage_log(&mut self, index: usize, rng: &mut Rng) -> bool {
        let machine = &self.machines[index];
        let id = machine.id();
        let has_other_replicas =
            |image: Arc<MetadataImage>| oracle_state::has_other_in_sync_replicas(&self.machines, &image, id);
        let is_within_budget =
            self.min_isr() > 1 && self.budget.can_fail_disk(id) && self.budget.can_crash(id);
        if !is_within_budget
            || machine.disk().is_failing()
            || !self.newest_image().is_some_and(has_other_replicas)
        {
            return false;
        }
        let segments = self.sealed_segments(index);
        if segments.is_empty() {
            return false;
        }
        let SealedSegment { key, path, bytes } = rng.pick(&segments);
        let (byte, bit) = (rng.below(*bytes), rng.below(8) as u32);
        self.flip_bit(index, *key, path, (byte, bit)).is_some()
    }

    /// Flips one bit of a segment file on the disk of the node at `index`, and records that as a disk failure,
    /// which restricts further faults. Returns `None` if the disk cannot corrupt that byte.
    pub(super) fn flip_bit(
        &mut self,
        index: usize,
        key: PartitionKey,
        path: &Path,
        (byte, bit): (u64, u32),
    ) -> Option<()> {
        let id = self.machines[index].id();
        let damage = self.machines[index].disk().corrupt_on_device(path, byte, bit).ok()?;
        self.world.record_key_event(format_args!("node {id}: byte {byte} of {} is damaged", path.display()));
        self.damaged.push(DamagedLog { node: id, key, damage, path: path.to_owned(), byte });
        self.budget.record_disk_failure(id);
        Some(())
    }

    /// Returns the sealed segments of the node at `index` whose records are all committed and flushed, as
    /// candidates for corruption. Skips compacted topics. Also skips logs that were corrupted before, because a
    /// node retains the first damaged log for the operator and does not set a second one aside, and logs
    /// whose indexes were damaged.
    fn sealed_segments(&self, index: usize) -> Vec<SealedSegment> {
        let machine = &self.machines[index];
        let Some(node) = machine.node() else { return Vec::new() };
        let mut candidates = Vec::new();
        for partition in node.partition_table().all() {
            let key = (Uuid(partition.id().topic_id.0), partition.id().partition.0);
            let was_damaged =
                self.was_damaged(machine.id(), key) || self.budget.was_index_damaged(machine.id(), key);
            if was_damaged || COMPACTED_TOPICS.contains(&&**partition.topic()) {
                continue;
            }
            let sealed = partition.inspect(|replica: &Replica, log: &Log| {
                let safe = log.flushed_through().min(replica.high_watermark());
                let segments = log.segments().filter(|s| !s.is_active && s.bytes > 0 && s.end <= safe);
                segments
                    .map(|s| SealedSegment { key, path: segment_path(log, s.base), bytes: s.bytes })
                    .collect::<Vec<_>>()
            });
            candidates.extend(sealed.unwrap_or_default());
        }
        candidates
    }

    /// Whether [`SimCluster::ever_damaged_replicas`] lists the log of `key` on `node`.
    pub(super) fn was_damaged(&self, node: i32, key: PartitionKey) -> bool {
        self.ever_damaged_replicas().any(|replica| replica == (node, key))
    }

    /// Returns the node and partition of each log that was corrupted, removed or shortened in this run.
    pub(super) fn ever_damaged_replicas(&self) -> impl Iterator<Item = (i32, PartitionKey)> {
        let corrupted = self.damaged.iter().map(|log| (log.node, log.key));
        let lost = self.lost_logs.iter().map(|log| (log.node, log.key));
        corrupted.chain(lost)
    }

    /// Returns the node and partition of each replica that still uses a corrupted file, or that has not been
    /// opened since its files were removed or shortened.
    pub(super) fn damaged_replicas(&self) -> impl Iterator<Item = (i32, PartitionKey)> {
        let lost = self.lost_logs.iter().filter(|log| log.is_in_use()).map(|log| (log.node, log.key));
        self.damaged_logs().map(|log| (log.node, log.key)).chain(lost)
    }

    /// Returns the corrupted logs whose damaged file is still in use.
    fn damaged_logs(&self) -> impl Iterator<Item = &DamagedLog> {
        self.damaged.iter().filter(|log| {
            self.machines
                .iter()
                .any(|machine| machine.id() == log.node && machine.disk().has_corruption(&log.damage))
        })
    }

    /// Stores in the shared `RunHistory` which logs are damaged, so that the oracles do not check their
    /// contents.
    pub(super) fn update_damaged_logs(&mut self) {
        self.update_lost_logs();
        if !self.damaged.is_empty() || !self.lost_logs.is_empty() {
            let damaged = self.damaged_replicas().collect();
            self.world.history().damaged_logs = damaged;
        }
    }

    /// Describes an injected corruption whose file is still in use, or returns `None` if there is none. Ignores
    /// corruption of records before the log start offset, which needs no repair.
    pub(super) fn unrepaired_damage(&self) -> Option<String> {
        let unrepaired = self.damaged_logs().find(|log| self.is_before_log_start(log) != Some(true))?;
        Some(format!("a damaged log is still in use: {unrepaired:?}"))
    }

    /// Whether the corrupted byte is in the log's first segment, before the first batch that has not been
    /// deleted. The segment then remains for its later records and needs no repair. Returns `None` if the log
    /// or its first batch cannot be read.
    fn is_before_log_start(&self, damaged: &DamagedLog) -> Option<bool> {
        let node = self.machines.iter().find(|machine| machine.id() == damaged.node)?.node()?;
        let is_before = |_: &Replica, log: &Log| {
            let first = log.batches_from(log.log_start()).next()?.ok()?;
            let segment = log.segments().rfind(|segment| segment.base <= first.header.base_offset)?;
            Some(segment_path(log, segment.base) == damaged.path && damaged.byte < first.position)
        };
        node.partition_table().get(oracle_state::topic_partition_of(damaged.key))?.inspect(is_before).ok()?
    }
}
