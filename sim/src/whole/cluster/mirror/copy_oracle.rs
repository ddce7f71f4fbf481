//! Checks O77 throughout a mirror run. Every batch that a target replica counts as committed was committed at
//! the source, the copy has no gap, and the copy is truncated only on request.

use super::history::{ClusterSide, MigrationContext, MirrorPartition};
use super::{COMPACTED, LOSSY, TOPICS};
use crate::shared::check::dump::{LogDump, LogReader};
use crate::shared::disk::SimDisk;
use crate::whole::cluster::SimCluster;
use crate::whole::history::PartitionKey;
use highwater_broker::node::Node;
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::Log;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::metadata::{MetadataImage, is_internal};
use highwater_core::replica::{CopyPosition, Replica, is_promoted};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::Uuid;
use std::sync::Arc;

/// Checks that a mirror copies the source's batches exactly, without gaps or unrequested truncations (O77). It
/// polls the logs of both clusters, and compares the target's committed batches with those that it has seen at
/// the source or that the source has acknowledged.
#[derive(Debug, Default)]
pub(super) struct CopyOracle {
    running_nodes: SortedMap<ClusterSide, Vec<(Arc<Node>, SimDisk)>>,
    /// The read cursor of each replica, by cluster, node and partition: the replica's latest leader epoch at
    /// the last poll, and the next offset to read.
    cursors: SortedMap<(ClusterSide, i32, PartitionKey), (LeaderEpoch, Offset)>,
    /// The headers of all batches that the source has committed, by partition and base offset. Lost records and
    /// compaction can put several batches at one offset.
    source_batches: SortedMap<(MirrorPartition, Offset), Vec<BatchHeader>>,
    source_starts: SortedMap<MirrorPartition, Offset>,
    target_ends: SortedMap<MirrorPartition, Offset>,
    replicated_prefixes: SortedMap<MirrorPartition, ReplicatedPrefix>,
    source_ids: SortedMap<&'static str, SortedSet<Uuid>>,
}

/// The fully replicated part of a target partition, which the partition must retain unless a truncation was
/// requested.
#[derive(Debug)]
struct ReplicatedPrefix {
    /// The latest leader epoch in which a leader of the target partition was observed.
    epoch: LeaderEpoch,
    /// The offset up to which all in-sync replicas of the target partition had the copied records.
    end: Offset,
    /// The highest leader epoch of any batch that all in-sync replicas of the target partition had. Such a
    /// batch shows that copying has resumed, so the entries of `truncations` up to this epoch no longer allow a
    /// truncation.
    batch_epoch: LeaderEpoch,
    /// The offsets to which `resume --truncate` commands truncate the partition, by the target leader epoch
    /// that each command started.
    truncations: SortedMap<LeaderEpoch, Offset>,
}

impl ReplicatedPrefix {
    fn empty() -> Self {
        Self {
            epoch: LeaderEpoch::NONE,
            end: Offset::ZERO,
            batch_epoch: LeaderEpoch::NONE,
            truncations: SortedMap::new(),
        }
    }

    /// Checks that the log end of a target partition's leader, `position.end`, has not fallen below the prefix
    /// that all in-sync replicas had, and advances that prefix. `batch_epoch` is the leader epoch of the last
    /// fully replicated batch, if known.
    ///
    /// A truncation request allows one truncation: to its offset, from its leader epoch on, and only until
    /// copying has resumed.
    fn check_and_advance(
        &mut self,
        position: CopyPosition,
        batch_epoch: Option<LeaderEpoch>,
    ) -> Result<(), String> {
        let is_pending = |truncation_epoch: LeaderEpoch| {
            self.batch_epoch < truncation_epoch && truncation_epoch <= position.leader_epoch
        };
        let pending_truncations =
            self.truncations.iter().filter(|(truncation_epoch, _)| is_pending(**truncation_epoch));
        let min_end = pending_truncations.map(|(_, to)| *to).fold(self.end, Offset::min);
        if position.end < min_end {
            return Err(format!(
                "the copy was {self:?}, no request truncates it below {min_end}, but it is at {position:?}"
            ));
        }
        self.epoch = position.leader_epoch;
        self.end = position.committed.unwrap_or(Offset::ZERO).max(min_end);
        self.batch_epoch = batch_epoch.unwrap_or(LeaderEpoch::NONE).max(self.batch_epoch);
        Ok(())
    }
}

/// The batches that a replica has committed since the oracle's last poll, and the replica's current offsets.
struct ReplicaUpdate {
    from: Offset,
    batches: Vec<BatchHeader>,
    start: Offset,
    high_watermark: Offset,
    position: Option<CopyPosition>,
    /// The leader epoch of the last batch that all in-sync replicas have. `None` if this replica is not a
    /// leader that knows that batch.
    replicated_epoch: Option<LeaderEpoch>,
}

impl CopyOracle {
    /// Returns the largest log start offset seen on any source replica of the partition, or 0 if none was seen.
    /// The source may have deleted the records before that offset.
    pub(super) fn source_start(&self, topic_partition: MirrorPartition) -> i64 {
        self.source_starts.get(&topic_partition).map_or(0, |start| start.0)
    }

    /// Returns the largest high watermark seen on any target replica of the partition.
    pub(super) fn target_end(&self, topic_partition: MirrorPartition) -> i64 {
        self.target_ends.get(&topic_partition).map_or(0, |end| end.0)
    }

    /// Returns the ids of all source topics that the target's `topic` has been a copy of. There are several
    /// after `resume --truncate` has replaced the copy of a recreated topic.
    pub(super) fn source_ids(&self, topic: &'static str) -> SortedSet<Uuid> {
        self.source_ids.get(&topic).cloned().unwrap_or_default()
    }

    /// Reads and checks the newly committed batches of all running nodes. Reads the source first, because the
    /// source commits each batch before the target does.
    pub(super) fn poll(&mut self, migration: &MigrationContext) {
        for side in [ClusterSide::Source, ClusterSide::Target] {
            for (node, disk) in self.running_nodes.get(&side).cloned().unwrap_or_default() {
                for partition in node.partition_table().all() {
                    self.poll_replica(migration, (side, &node, &disk), &partition);
                }
                for (topic, id) in copied_topics(&node.image()) {
                    self.source_ids.entry(topic).or_default().insert(id);
                }
            }
        }
    }

    fn poll_replica(
        &mut self,
        migration: &MigrationContext,
        (side, node, disk): (ClusterSide, &Node, &SimDisk),
        partition: &Partition,
    ) {
        let id = partition.id();
        let key = (Uuid(id.topic_id.0), id.partition.0);
        let name = &**partition.topic();
        if (side == ClusterSide::Target && !is_internal(name)) || name == LOSSY {
            migration.world(side).history().mirrored.insert(key);
        }
        let Some(topic) = TOPICS.into_iter().find(|topic| *topic == name) else { return };
        let topic_partition = (topic, id.partition.0);
        let cursor =
            self.cursors.entry((side, node.id().0, key)).or_insert((LeaderEpoch::NONE, Offset::ZERO));
        // `inspect` fails if the partition is broken, which another oracle reports.
        let Ok(update) = partition.inspect(|replica, log| read_new_batches(replica, log, cursor)) else {
            return;
        };
        if side == ClusterSide::Source {
            return self.record_source_update(topic_partition, &update);
        }
        let end = self.target_ends.entry(topic_partition).or_insert(Offset::ZERO);
        *end = update.high_watermark.max(*end);
        if disk.is_frozen() {
            return;
        }
        let may_leave_gap = migration.features.may_leave_gap(topic_partition.0);
        let mut verdict = self.check_batches(topic_partition, &update, may_leave_gap);
        if let Some(position) = update.position.filter(|_| verdict.is_ok()) {
            verdict = self.check_no_unrequested_truncation(
                node,
                (topic_partition, id),
                position,
                update.replicated_epoch,
            );
        }
        migration.record_verdict(
            "O77",
            verdict.map_err(|reason| format!("{topic_partition:?} on node {}: {reason}", node.id())),
        );
    }

    fn record_source_update(&mut self, topic_partition: MirrorPartition, update: &ReplicaUpdate) {
        let start = self.source_starts.entry(topic_partition).or_insert(Offset::ZERO);
        *start = update.start.max(*start);
        for batch in &update.batches {
            self.record_source_batch(topic_partition, batch);
        }
    }

    /// Records a batch that the source has committed: one that a poll found below a high watermark, or one that
    /// the source acknowledged with `acks=all`, at the base offset in its response. Polling alone can miss a
    /// batch, because the source may compact it after the mirror has fetched it and before the next poll.
    pub(super) fn record_source_batch(&mut self, topic_partition: MirrorPartition, batch: &BatchHeader) {
        let known = self.source_batches.entry((topic_partition, batch.base_offset)).or_default();
        if known.iter().all(|other| other.crc != batch.crc) {
            known.push(*batch);
        }
    }

    fn check_batches(
        &self,
        topic_partition: MirrorPartition,
        update: &ReplicaUpdate,
        may_leave_gap: bool,
    ) -> Result<(), String> {
        let is_compacted = topic_partition.0 == COMPACTED;
        let mut next = update.from;
        for batch in update.batches.iter().filter(|batch| !is_promoted(batch.leader_epoch)) {
            let source_batches =
                self.source_batches.get(&(topic_partition, batch.base_offset)).map_or(&[][..], Vec::as_slice);
            let is_copy =
                |it: &BatchHeader| it.crc == batch.crc || (is_compacted && is_compacted_from(batch, it));
            // At the end of a gap, an empty batch may fill the last offset that the source has deleted.
            let ends_gap = may_leave_gap
                && batch.record_count == 0
                && batch.next_offset().0 <= self.source_start(topic_partition);
            if !ends_gap && !source_batches.iter().any(is_copy) {
                return Err(format!(
                    "the copy has {batch:?}, and the source has committed {source_batches:?}"
                ));
            }
            let was_deleted = may_leave_gap && batch.base_offset.0 <= self.source_start(topic_partition);
            if batch.base_offset > next && !is_compacted && !was_deleted {
                return Err(format!("the copy lacks the offsets from {next} to {}", batch.base_offset));
            }
            next = batch.next_offset();
        }
        Ok(())
    }

    fn check_no_unrequested_truncation(
        &mut self,
        node: &Node,
        (topic_partition, id): (MirrorPartition, TopicPartition),
        position: CopyPosition,
        replicated_epoch: Option<LeaderEpoch>,
    ) -> Result<(), String> {
        let image = node.image();
        let Some(copy) = image.mirrors().topic(id.topic_id) else { return Ok(()) };
        let replicated =
            self.replicated_prefixes.entry(topic_partition).or_insert_with(ReplicatedPrefix::empty);
        let requested = copy.truncations.iter().filter(|truncation| truncation.partition == id.partition);
        replicated
            .truncations
            .extend(requested.map(|truncation| (truncation.leader_epoch, truncation.end_offset)));
        // The `LOSSY` topic requires only one in-sync replica at the target too, so a power loss can destroy
        // its committed records.
        if topic_partition.0 == LOSSY || position.leader_epoch < replicated.epoch {
            return Ok(());
        }
        replicated.check_and_advance(position, replicated_epoch)
    }
}

/// Returns the name of each mirror topic in `image`, with the id of the source's topic that it is a copy of.
pub(super) fn copied_topics(image: &MetadataImage) -> impl Iterator<Item = (&'static str, Uuid)> {
    TOPICS.into_iter().filter_map(|name| {
        let copy = image.mirrors().topic(image.topic(name)?.id)?;
        Some((name, Uuid(copy.source_id.0)))
    })
}

fn read_new_batches(
    replica: &Replica,
    log: &Log,
    (epoch, next): &mut (LeaderEpoch, Offset),
) -> ReplicaUpdate {
    let (start, end) = (log.log_start(), replica.high_watermark().min(log.confirmed_end()));
    // After an election or a truncation, the log may have different batches at offsets that were already read.
    if *epoch != replica.epochs().latest() || *next > end || *next < start {
        (*epoch, *next) = (replica.epochs().latest(), start);
    }
    let from = *next;
    let mut batches = Vec::new();
    if from < end {
        // Another oracle reports an unreadable log.
        let headers = log.batches_from(from).map_while(Result::ok).map(|located| located.header);
        batches.extend(headers.take_while(|batch| batch.next_offset() <= end));
        *next = batches.last().map_or(from, BatchHeader::next_offset);
    }
    let position = replica.copy_position();
    let replicated_end = position.and_then(|it| it.committed.filter(|end| *end > it.start));
    let replicated_epoch = replicated_end.and_then(|end| replica.epochs().epoch_of(end.plus(-1)));
    ReplicaUpdate {
        from,
        batches,
        start,
        high_watermark: replica.high_watermark(),
        position,
        replicated_epoch,
    }
}

/// Whether the batch `cleaned` can be the result of compacting the batch `original`.
fn is_compacted_from(cleaned: &BatchHeader, original: &BatchHeader) -> bool {
    let identity =
        |it: &BatchHeader| (it.last_offset_delta, it.producer_id, it.producer_epoch, it.base_sequence);
    identity(cleaned) == identity(original) && cleaned.record_count <= original.record_count
}

/// The local log of one replica, with the id of its node.
pub(super) struct ReplicaLog {
    pub(super) node: i32,
    pub(super) log: LogDump,
}

impl SimCluster {
    /// Passes this cluster's running nodes to the oracle that compares the mirror's target with its source, and
    /// makes that oracle check the newly committed batches. Does nothing in a run without a mirror.
    pub(in crate::whole::cluster) fn poll_mirror_oracle(&self) {
        let Some((side, migration)) = &self.migration else { return };
        let running = self.machines.iter().filter_map(|it| Some((it.node()?.clone(), it.disk().clone())));
        let mut oracle = migration.copy_oracle();
        oracle.running_nodes.insert(*side, running.collect());
        oracle.poll(migration);
        migration.propagate_violations();
    }

    /// Returns all partitions of the mirrored topics that exist in this cluster.
    pub(super) fn mirror_partitions(&self) -> Vec<MirrorPartition> {
        let image = self.newest_image().unwrap_or_default();
        let count = |name| image.topic(name).map_or(0, |topic| topic.partition_count());
        TOPICS.into_iter().flat_map(|name| (0..count(name)).map(move |index| (name, index))).collect()
    }

    /// Returns the index into `machines` and the replica of the partition's leader, according to the newest
    /// metadata. Returns `None` if there is no running leader.
    pub(super) fn leader_of(&self, (topic, index): MirrorPartition) -> Option<(usize, Arc<Partition>)> {
        let image = self.newest_image()?;
        let id = TopicPartition { topic_id: image.topic(topic)?.id, partition: PartitionIndex(index) };
        let machine_index = image.partition(id)?.leader?.0 as usize - 1;
        Some((machine_index, self.machines[machine_index].node()?.partition_table().get(id)?))
    }

    /// Dumps the log of a partition's leader.
    pub(super) fn leader_log(&self, topic_partition: MirrorPartition) -> Result<LogDump, String> {
        let (machine_index, partition) =
            self.leader_of(topic_partition).ok_or_else(|| format!("{topic_partition:?} has no leader"))?;
        LogReader::default().dump(&partition, self.machines[machine_index].disk())
    }

    /// Dumps the logs of all replicas of a partition. Returns an error unless the partition has a leader, and
    /// every node is running and hosts a readable replica.
    pub(super) fn replicas_of(&self, topic_partition: MirrorPartition) -> Result<Vec<ReplicaLog>, String> {
        let (_, leader_partition) =
            self.leader_of(topic_partition).ok_or_else(|| format!("{topic_partition:?} has no leader"))?;
        let mut replicas = Vec::new();
        for machine in &self.machines {
            let partition = machine.node().and_then(|node| node.partition_table().get(leader_partition.id()));
            let partition =
                partition.ok_or_else(|| format!("node {} lacks {topic_partition:?}", machine.id()))?;
            let log = LogReader::default().dump(&partition, machine.disk())?;
            replicas.push(ReplicaLog { node: machine.id(), log });
        }
        Ok(replicas)
    }
}

#[cfg(test)]
mod tests {
    use super::super::ORDERS;
    use super::*;
    use highwater_core::batch::{BatchBuilder, Codec};
    use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
    use highwater_core::time::Timestamp;

    /// Returns the header of a batch at `offset` in which `producer` wrote one record for each of `values`.
    fn batch_at(offset: i64, producer: i64, values: &[&str]) -> BatchHeader {
        let mut builder =
            BatchBuilder::new(Codec::None).idempotent(ProducerId(producer), ProducerEpoch(0), Sequence(0));
        for value in values {
            builder.push(Timestamp(1), Some(b"key"), Some(value.as_bytes()), &[]);
        }
        BatchHeader { base_offset: Offset(offset), leader_epoch: LeaderEpoch(0), ..*builder.build().header() }
    }

    /// Returns the result of a poll that finds `batch` as the only committed batch of a replica.
    fn poll_finding(batch: BatchHeader) -> ReplicaUpdate {
        ReplicaUpdate {
            from: batch.base_offset,
            batches: vec![batch],
            start: Offset::ZERO,
            high_watermark: batch.next_offset(),
            position: None,
            replicated_epoch: None,
        }
    }

    fn accepts(oracle: &CopyOracle, topic_partition: MirrorPartition, batch: BatchHeader) -> bool {
        oracle.check_batches(topic_partition, &poll_finding(batch), false).is_ok()
    }

    #[test]
    fn copy_may_have_an_acknowledged_batch_that_the_source_compacted_before_a_poll() {
        let partition = (COMPACTED, 0);
        let acked = batch_at(5, 7, &["a", "b"]);
        let emptied = BatchHeader { record_count: 0, crc: !acked.crc, ..acked };
        // Compaction removes a batch entirely, or retains an empty one for the state of its producer.
        for remainder in [None, Some(emptied)] {
            let mut oracle = CopyOracle::default();
            if let Some(remainder) = remainder {
                oracle.record_source_update(partition, &poll_finding(remainder));
            }
            assert!(!accepts(&oracle, partition, acked), "nothing shows that the source had these records");
            oracle.record_source_batch(partition, &acked);
            assert!(accepts(&oracle, partition, acked));
        }
    }

    #[test]
    fn acknowledged_batch_excuses_no_foreign_batch() {
        let acked = batch_at(5, 7, &["a", "b"]);
        let mut oracle = CopyOracle::default();
        for partition in [(ORDERS, 0), (COMPACTED, 0)] {
            oracle.record_source_batch(partition, &acked);
            assert!(accepts(&oracle, partition, acked));
            assert!(!accepts(&oracle, (partition.0, 1), acked), "another partition");
            assert!(!accepts(&oracle, partition, batch_at(6, 7, &["a", "b"])), "another offset");
            assert!(!accepts(&oracle, partition, batch_at(5, 8, &["a", "b"])), "another producer");
            assert!(!accepts(&oracle, partition, batch_at(5, 7, &["a", "b", "c"])), "more records");
        }
        assert!(!accepts(&oracle, (ORDERS, 0), batch_at(5, 7, &["a", "c"])), "other records");
    }

    /// Checks that `copy` allows the target's leader in `epoch` to have a log that ends at `end`, and updates
    /// `copy`. The log counts as fully replicated, and its last batch has the leader epoch `batch_epoch`.
    fn observe_leader(
        copy: &mut ReplicatedPrefix,
        epoch: i32,
        end: i64,
        batch_epoch: i32,
    ) -> Result<(), String> {
        let position = CopyPosition {
            local_start: Offset::ZERO,
            tiered_end: Offset::ZERO,
            leader_epoch: LeaderEpoch(epoch),
            start: Offset::ZERO,
            end: Offset(end),
            committed: Some(Offset(end)),
            high_watermark: Offset(end),
            last_epoch: LeaderEpoch(batch_epoch),
            is_settled: true,
            has_open_transaction: false,
            first_lost: None,
        };
        copy.check_and_advance(position, Some(LeaderEpoch(batch_epoch)))
    }

    #[test]
    fn truncation_request_allows_one_truncation_to_its_offset_from_its_epoch() {
        let mut copy = ReplicatedPrefix::empty();
        assert_eq!(observe_leader(&mut copy, 1, 30, 1), Ok(()));
        copy.truncations.insert(LeaderEpoch(2), Offset(10));
        assert!(observe_leader(&mut copy, 1, 10, 1).is_err(), "truncated before the requested epoch");
        assert_eq!(observe_leader(&mut copy, 2, 30, 1), Ok(()));
        assert!(observe_leader(&mut copy, 2, 9, 1).is_err(), "truncated too far");
        assert_eq!(observe_leader(&mut copy, 2, 10, 1), Ok(()));
        assert_eq!(observe_leader(&mut copy, 2, 20, 2), Ok(()));
        assert!(observe_leader(&mut copy, 3, 10, 1).is_err(), "truncated a second time");
    }
}
