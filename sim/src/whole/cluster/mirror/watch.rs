//! Checks O77 throughout a mirror run. Every batch that a target replica counts as committed was committed at
//! the source, the copy has no gap, and the copy is truncated only on request.

use super::ledger::{Migration, Place, Side};
use super::{LOOSE, PLACES, TOPICS};
use crate::shared::check::dump::{LogDump, LogReader};
use crate::shared::disk::SimDisk;
use crate::whole::cluster::Cluster;
use crate::whole::history::PartitionKey;
use highwater_broker::node::Node;
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::Log;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::replica::{CopyPosition, Replica, is_promoted};
use highwater_core::sorted::SortedMap;
use highwater_protocol::Uuid;
use std::sync::Arc;

/// The oracle for O77. It polls the logs of both clusters, and compares the target's committed batches with
/// those seen at the source.
#[derive(Debug, Default)]
pub(super) struct Watch {
    running: SortedMap<Side, Vec<(Arc<Node>, SimDisk)>>,
    /// The read cursor of each replica, by cluster, node and partition: the replica's latest leader epoch at
    /// the last poll, and the next offset to read.
    cursors: SortedMap<(Side, i32, PartitionKey), (LeaderEpoch, Offset)>,
    /// The headers of all batches that the source has committed, by partition and base offset. Lost records and
    /// compaction can put several batches at one offset.
    committed: SortedMap<(Place, Offset), Vec<BatchHeader>>,
    source_starts: SortedMap<Place, Offset>,
    our_ends: SortedMap<Place, Offset>,
    copies: SortedMap<Place, Replicated>,
}

/// The fully replicated part of a target partition, which the partition must retain unless a truncation was
/// requested.
#[derive(Debug)]
struct Replicated {
    /// The latest leader epoch in which a leader of the target partition was observed.
    epoch: LeaderEpoch,
    /// The offset up to which all in-sync replicas had the copy.
    end: Offset,
    /// The latest leader epoch of a batch that all in-sync replicas had. Truncations requested up to that epoch
    /// are complete.
    batch_epoch: LeaderEpoch,
    /// The offsets of the requested truncations, by the leader epoch that each request started.
    cuts: SortedMap<LeaderEpoch, Offset>,
}

impl Replicated {
    fn nothing() -> Self {
        Self {
            epoch: LeaderEpoch::NONE,
            end: Offset::ZERO,
            batch_epoch: LeaderEpoch::NONE,
            cuts: SortedMap::new(),
        }
    }

    /// Checks that a leader's copy position has not fallen below the replicated prefix, and advances the
    /// prefix. A truncation request allows one truncation: to its offset, from its epoch on, and only until
    /// copying has resumed.
    fn take(&mut self, position: CopyPosition, batch_epoch: Option<LeaderEpoch>) -> Result<(), String> {
        let is_open =
            |ordered_in: LeaderEpoch| self.batch_epoch < ordered_in && ordered_in <= position.leader_epoch;
        let open_cuts = self.cuts.iter().filter(|(ordered_in, _)| is_open(**ordered_in));
        let least = open_cuts.map(|(_, to)| *to).fold(self.end, Offset::min);
        if position.end < least {
            return Err(format!(
                "the copy was {self:?}, no request truncates it below {least}, but it is at {position:?}"
            ));
        }
        self.epoch = position.leader_epoch;
        self.end = position.committed.unwrap_or(Offset::ZERO).max(least);
        self.batch_epoch = batch_epoch.unwrap_or(LeaderEpoch::NONE).max(self.batch_epoch);
        Ok(())
    }
}

/// The batches that a replica has committed since the oracle's last poll, and the replica's current offsets.
struct News {
    from: Offset,
    batches: Vec<BatchHeader>,
    start: Offset,
    high_watermark: Offset,
    position: Option<CopyPosition>,
    /// The leader epoch of the last batch that all in-sync replicas have. `None` if this replica is not a
    /// leader that knows that batch.
    replicated_epoch: Option<LeaderEpoch>,
}

impl Watch {
    /// Returns the largest log start offset seen at the source. The source may have deleted the records before
    /// that offset.
    pub(super) fn source_start(&self, place: Place) -> i64 {
        self.source_starts.get(&place).map_or(0, |start| start.0)
    }

    /// Returns the largest high watermark seen on any target replica of the partition.
    pub(super) fn our_end(&self, place: Place) -> i64 {
        self.our_ends.get(&place).map_or(0, |end| end.0)
    }

    /// Reads and checks the newly committed batches of all running nodes. Reads the source first, because the
    /// source commits each batch before the target does.
    pub(super) fn look(&mut self, migration: &Migration) {
        for side in [Side::Source, Side::Ours] {
            for (node, disk) in self.running.get(&side).cloned().unwrap_or_default() {
                for partition in node.partition_table().all() {
                    self.look_at_replica(migration, (side, &node, &disk), &partition);
                }
            }
        }
    }

    fn look_at_replica(
        &mut self,
        migration: &Migration,
        (side, node, disk): (Side, &Node, &SimDisk),
        partition: &Partition,
    ) {
        let Some(topic) = TOPICS.into_iter().find(|name| *name == &**partition.topic()) else { return };
        let id = partition.id();
        let (place, key) = ((topic, id.partition.0), (Uuid(id.topic_id.0), id.partition.0));
        if side == Side::Ours || topic == LOOSE {
            migration.world(side).history().mirrored.insert(key);
        }
        let cursor =
            self.cursors.entry((side, node.id().0, key)).or_insert((LeaderEpoch::NONE, Offset::ZERO));
        // Another oracle reports a broken cell.
        let Ok(news) = partition.inspect(|replica, log| read_on(replica, log, cursor)) else { return };
        if side == Side::Source {
            return self.note_source(place, &news);
        }
        let end = self.our_ends.entry(place).or_insert(Offset::ZERO);
        *end = news.high_watermark.max(*end);
        if disk.is_frozen() {
            return;
        }
        let mut verdict = self.check_batches(place, &news, migration.keeps_longer);
        if let Some(position) = news.position.filter(|_| verdict.is_ok()) {
            verdict = self.check_not_cut(node, (place, id), position, news.replicated_epoch);
        }
        migration.judge("O77", verdict.map_err(|why| format!("{place:?} on node {}: {why}", node.id())));
    }

    fn note_source(&mut self, place: Place, news: &News) {
        let start = self.source_starts.entry(place).or_insert(Offset::ZERO);
        *start = news.start.max(*start);
        for batch in &news.batches {
            let known = self.committed.entry((place, batch.base_offset)).or_default();
            if known.iter().all(|other| other.crc != batch.crc) {
                known.push(*batch);
            }
        }
    }

    fn check_batches(&self, place: Place, news: &News, keeps_longer: bool) -> Result<(), String> {
        let is_compacted = place.0 == PLACES;
        let mut next = news.from;
        for batch in news.batches.iter().filter(|batch| !is_promoted(batch.leader_epoch)) {
            let theirs = self.committed.get(&(place, batch.base_offset)).map_or(&[][..], Vec::as_slice);
            let is_copy = |it: &BatchHeader| it.crc == batch.crc || (is_compacted && is_remainder(batch, it));
            // With `--keep-longer`, an empty batch may fill the last offset that the source has deleted.
            let ends_gap =
                keeps_longer && batch.record_count == 0 && batch.next_offset().0 <= self.source_start(place);
            if !ends_gap && !theirs.iter().any(is_copy) {
                return Err(format!("the copy has {batch:?}, and the source has committed {theirs:?}"));
            }
            let was_deleted = keeps_longer && batch.base_offset.0 <= self.source_start(place);
            if batch.base_offset > next && !is_compacted && !was_deleted {
                return Err(format!("the copy lacks the offsets from {next} to {}", batch.base_offset));
            }
            next = batch.next_offset();
        }
        Ok(())
    }

    fn check_not_cut(
        &mut self,
        node: &Node,
        (place, id): (Place, TopicPartition),
        position: CopyPosition,
        replicated_epoch: Option<LeaderEpoch>,
    ) -> Result<(), String> {
        let image = node.image();
        let Some(copy) = image.mirrors().topic(id.topic_id) else { return Ok(()) };
        let replicated = self.copies.entry(place).or_insert_with(Replicated::nothing);
        let ordered = copy.cuts.iter().filter(|cut| cut.partition == id.partition);
        replicated.cuts.extend(ordered.map(|cut| (cut.leader_epoch, cut.to)));
        // The `LOSSY` topic requires only one in-sync replica at the target too, so a power loss can destroy
        // its committed records.
        if place.0 == LOOSE || position.leader_epoch < replicated.epoch {
            return Ok(());
        }
        replicated.take(position, replicated_epoch)
    }
}

fn read_on(replica: &Replica, log: &Log, (epoch, next): &mut (LeaderEpoch, Offset)) -> News {
    let (start, end) = (log.log_start(), replica.high_watermark().min(log.settled_end()));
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
    News { from, batches, start, high_watermark: replica.high_watermark(), position, replicated_epoch }
}

/// Whether the batch `cleaned` can be the result of compacting the batch `original`.
fn is_remainder(cleaned: &BatchHeader, whole: &BatchHeader) -> bool {
    let identity =
        |it: &BatchHeader| (it.last_offset_delta, it.producer_id, it.producer_epoch, it.base_sequence);
    identity(cleaned) == identity(whole) && cleaned.record_count <= whole.record_count
}

/// The complete log of one replica, with the id of its node.
pub(super) struct ReplicaLog {
    pub(super) node: i32,
    pub(super) log: LogDump,
}

impl Cluster {
    /// Passes this cluster's running nodes to the mirror's copy oracle, and polls the oracle. Does nothing in a
    /// run without a mirror.
    pub(in crate::whole::cluster) fn look_at_mirror(&self) {
        let Some((side, migration)) = &self.migration else { return };
        let running = self.machines.iter().filter_map(|it| Some((it.node()?.clone(), it.disk().clone())));
        let mut watch = migration.watch();
        watch.running.insert(*side, running.collect());
        watch.look(migration);
        migration.share_complaints();
    }

    /// Returns all partitions of the mirrored topics that exist in this cluster.
    pub(super) fn places(&self) -> Vec<Place> {
        let image = self.newest_image().unwrap_or_default();
        let count = |name| image.topic(name).map_or(0, |topic| topic.partition_count());
        TOPICS.into_iter().flat_map(|name| (0..count(name)).map(move |index| (name, index))).collect()
    }

    /// Returns the machine index and the replica of the partition's leader according to the newest metadata.
    /// `None` if there is no running leader.
    pub(super) fn leader_of(&self, (topic, index): Place) -> Option<(usize, Arc<Partition>)> {
        let image = self.newest_image()?;
        let id = TopicPartition { topic_id: image.topic(topic)?.id, partition: PartitionIndex(index) };
        let at = image.partition(id)?.leader?.0 as usize - 1;
        Some((at, self.machines[at].node()?.partition_table().get(id)?))
    }

    /// Dumps the log of a partition's leader.
    pub(super) fn leaders_log(&self, place: Place) -> Result<LogDump, String> {
        let (at, partition) = self.leader_of(place).ok_or_else(|| format!("{place:?} has no leader"))?;
        LogReader::default().dump(&partition, self.machines[at].disk())
    }

    /// Dumps the logs of all replicas of a partition. Returns an error unless every node hosts a replica.
    pub(super) fn replicas_of(&self, place: Place) -> Result<Vec<ReplicaLog>, String> {
        let (_, led) = self.leader_of(place).ok_or_else(|| format!("{place:?} has no leader"))?;
        let mut replicas = Vec::new();
        for machine in &self.machines {
            let partition = machine.node().and_then(|node| node.partition_table().get(led.id()));
            let partition = partition.ok_or_else(|| format!("node {} lacks {place:?}", machine.id()))?;
            let log = LogReader::default().dump(&partition, machine.disk())?;
            replicas.push(ReplicaLog { node: machine.id(), log });
        }
        Ok(replicas)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the position of a leader in `epoch` whose log is fully replicated up to `end`, and whose last
    /// batch has `batch_epoch`.
    fn lead(copy: &mut Replicated, epoch: i32, end: i64, batch_epoch: i32) -> Result<(), String> {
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
        };
        copy.take(position, Some(LeaderEpoch(batch_epoch)))
    }

    #[test]
    fn an_order_allows_one_cut_to_its_offset_from_its_epoch_on() {
        let mut copy = Replicated::nothing();
        assert_eq!(lead(&mut copy, 1, 30, 1), Ok(()));
        copy.cuts.insert(LeaderEpoch(2), Offset(10));
        assert!(lead(&mut copy, 1, 10, 1).is_err(), "truncated before the requested epoch");
        assert_eq!(lead(&mut copy, 2, 30, 1), Ok(()));
        assert!(lead(&mut copy, 2, 9, 1).is_err(), "truncated too far");
        assert_eq!(lead(&mut copy, 2, 10, 1), Ok(()));
        assert_eq!(lead(&mut copy, 2, 20, 2), Ok(()));
        assert!(lead(&mut copy, 3, 10, 1).is_err(), "truncated a second time");
    }
}
