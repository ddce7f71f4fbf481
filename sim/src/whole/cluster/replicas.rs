//! Oracles for the records that an individual replica deletes or retains. Clients would notice such an error
//! only if that replica became the leader.

use super::SimCluster;
use crate::shared::check::compaction::KeyValue;
use crate::shared::check::coordinator;
use crate::whole::client::SimWorld;
use crate::whole::history::PartitionKey;
use crate::whole::machine::SimMachine;
use crate::whole::workload::producer;
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::Log;
use highwater_core::batch;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::replica::{Replica, ReplicaRole};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::ManifestPointer;
use highwater_protocol::Uuid;

fn partition_key(partition: &Partition) -> PartitionKey {
    (Uuid(partition.id().topic_id.0), partition.id().partition.0)
}

/// The start offsets of each follower's log at the previous poll, keyed by partition, leader epoch and node.
#[derive(Debug, Default)]
pub(super) struct FollowerLogStarts(SortedMap<(PartitionKey, LeaderEpoch, i32), ReplicaStartOffsets>);

/// A follower's log start offset, the start offset of its log on disk, and its manifest pointer (the metadata
/// entry that describes the uploaded records) at one moment.
#[derive(Clone, Copy, Debug)]
struct ReplicaStartOffsets {
    log_start: Offset,
    local_start: Offset,
    pointer: ManifestPointer,
}

impl ReplicaStartOffsets {
    const fn from_replica(replica: &Replica) -> Self {
        Self {
            log_start: replica.log_start(),
            local_start: replica.local_start(),
            pointer: *replica.pointer(),
        }
    }

    /// Whether the follower has deleted records on its own initiative since `before`.
    ///
    /// Deletions that a new manifest pointer causes do not count, because a follower may receive the pointer
    /// before its leader does. The pointer is the metadata entry that describes the uploaded records. It
    /// deletes records when its start offset advances, or when it ends tiering and so drops the records that
    /// were only in the object store.
    fn has_deleted_since(&self, before: &Self) -> bool {
        // Between two polls, a follower can both restart its log at the end of the tiered data and learn that
        // tiering has ended.
        let was_tiered = before.log_start < before.local_start || before.pointer.is_tiered();
        let has_ended_tiering = was_tiered && !self.pointer.is_tiered();
        before.log_start < self.log_start && self.pointer.start < self.log_start && !has_ended_tiering
    }
}

impl FollowerLogStarts {
    /// O13: checks that no follower deletes records that its leader still has. Deletions from before the
    /// current leader epoch do not count.
    pub(super) fn poll(&mut self, world: &SimWorld, machines: &[SimMachine]) {
        let (mut leaders, mut followers) = (SortedMap::new(), SortedMap::new());
        for machine in machines {
            for partition in machine.node().into_iter().flat_map(|node| node.partition_table().all()) {
                // Ignore the error of a partition that has panicked, because `check_node` reports it.
                let _ = partition.inspect(|replica, _| match replica.role() {
                    ReplicaRole::Leader(it) => {
                        leaders.insert((partition_key(&partition), it.leader_epoch), replica.log_start())
                    }
                    ReplicaRole::Follower(it) => followers
                        .insert(
                            (partition_key(&partition), it.leader_epoch, machine.id()),
                            ReplicaStartOffsets::from_replica(replica),
                        )
                        .map(|starts| starts.log_start),
                    ReplicaRole::Offline(_) => None,
                });
            }
        }
        for (&(key, epoch, node), starts) in &followers {
            let start = &starts.log_start;
            let has_deleted =
                self.0.get(&(key, epoch, node)).is_some_and(|before| starts.has_deleted_since(before));
            if let Some(leader_start) = leaders.get(&(key, epoch)).filter(|it| has_deleted && *it < start) {
                let description = format_args!(
                    "{key:?}: node {node} has deleted up to {start}, but its leader only up to {leader_start}"
                );
                world.history().report_violation("O13", description);
            }
        }
        self.0 = followers;
    }
}

impl SimCluster {
    /// Checks that every replica of each compacted workload topic has the newest value of each key, and that no
    /// deleted key has reappeared (O36). Must be called after all replicas have caught up.
    pub(super) fn check_compacted_replicas(&self) {
        for machine in &self.machines {
            for partition in machine.node().into_iter().flat_map(|node| node.partition_table().all()) {
                if !self.world.history().compacted.contains_key(&partition_key(&partition)) {
                    continue;
                }
                let Ok(records) = partition.inspect(|_, log| read_all_records(log)) else { continue };
                let mut history = self.world.history();
                let verdict =
                    records.map_err(|error| format!("the log cannot be read: {error}")).and_then(|records| {
                        history.compacted[&partition_key(&partition)].check(&records, producer::record_number)
                    });
                history.record_verdict(
                    "O36",
                    verdict.map_err(|reason| format!("on node {}: {reason}", machine.id())),
                );
            }
        }
    }

    /// Checks that the schema registry's state equals the state that a new leader would load from the compacted
    /// log (O24). Also counts the records that compaction has removed.
    pub(super) fn check_compacted_schemas(&self) {
        let partitions =
            self.machines.iter().filter_map(SimMachine::node).flat_map(|node| node.partition_table().all());
        for partition in partitions.filter(|partition| &**partition.topic() == SCHEMAS_TOPIC) {
            let gaps = partition.inspect(|replica, log| {
                read_all_records(log)
                    .map_or(0, |records| (replica.log_end().0 as u64).saturating_sub(records.len() as u64))
            });
            let mut history = self.world.history();
            history.totals.schemas_compacted += gaps.unwrap_or(0);
            history.record_verdict("O24", coordinator::check_state_matches_replay(&partition));
        }
    }
}

fn read_all_records(log: &Log) -> Result<SortedMap<i64, KeyValue>, Box<dyn std::error::Error>> {
    let mut records = SortedMap::new();
    for located in log.batches_from(log.log_start()) {
        let bytes = log.read_batch(located?.header.base_offset)?.ok_or("a listed batch is missing")?;
        for record in batch::records(&bytes.into())? {
            let record = record?;
            records.insert(record.offset.0, (record.key.unwrap_or_default(), record.value));
        }
    }
    Ok(records)
}
