//! Oracles for the records that an individual replica deletes or retains. Clients would notice such an error
//! only if that replica became the leader.

use super::Cluster;
use crate::shared::check::compaction::Found;
use crate::shared::check::coordinator;
use crate::whole::client::World;
use crate::whole::history::PartitionKey;
use crate::whole::machine::Machine;
use crate::whole::workload::producer;
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::Log;
use highwater_core::batch;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::replica::{Replica, Role};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::Pointer;
use highwater_protocol::Uuid;

fn key(partition: &Partition) -> PartitionKey {
    (Uuid(partition.id().topic_id.0), partition.id().partition.0)
}

/// The start offsets of each follower's log at the previous poll, keyed by partition, leader epoch and node.
#[derive(Debug, Default)]
pub(super) struct LogStarts(SortedMap<(PartitionKey, LeaderEpoch, i32), Starts>);

/// A follower's log start offset, local start offset and manifest pointer at one moment.
#[derive(Clone, Copy, Debug)]
struct Starts {
    log: Offset,
    local: Offset,
    pointer: Pointer,
}

impl Starts {
    const fn of(replica: &Replica) -> Self {
        Self { log: replica.log_start(), local: replica.local_start(), pointer: *replica.pointer() }
    }

    /// Whether the follower has deleted records on its own initiative since `before`. Deletions caused by a new
    /// manifest pointer do not count, because a follower may receive the pointer before its leader does. Such a
    /// pointer starts later, or ends tiering and so drops the cold records.
    fn has_deleted_since(&self, before: &Self) -> bool {
        // Between two polls, a follower can both restart its log at the end of the tiered data and learn that
        // tiering has ended.
        let was_tiered = before.log < before.local || before.pointer.is_tiered();
        let has_ended_tiering = was_tiered && !self.pointer.is_tiered();
        before.log < self.log && self.pointer.start < self.log && !has_ended_tiering
    }
}

impl LogStarts {
    /// O13: checks that no follower deletes records that its leader still has. Deletions from before the
    /// current leader epoch do not count.
    pub(super) fn look(&mut self, world: &World, machines: &[Machine]) {
        let (mut leaders, mut followers) = (SortedMap::new(), SortedMap::new());
        for machine in machines {
            for partition in machine.node().into_iter().flat_map(|node| node.partition_table().all()) {
                // Another check reports a broken cell.
                let _ = partition.inspect(|replica, _| match replica.role() {
                    Role::Leader(it) => {
                        leaders.insert((key(&partition), it.leader_epoch), replica.log_start())
                    }
                    Role::Follower(it) => followers
                        .insert((key(&partition), it.leader_epoch, machine.id()), Starts::of(replica))
                        .map(|starts| starts.log),
                    Role::Offline(_) => None,
                });
            }
        }
        for (&(key, epoch, node), starts) in &followers {
            let start = &starts.log;
            let has_deleted =
                self.0.get(&(key, epoch, node)).is_some_and(|before| starts.has_deleted_since(before));
            if let Some(leaders_start) = leaders.get(&(key, epoch)).filter(|it| has_deleted && *it < start) {
                let what = format_args!(
                    "{key:?}: node {node} has deleted up to {start}, but its leader only up to {leaders_start}"
                );
                world.history().complain("O13", what);
            }
        }
        self.0 = followers;
    }
}

impl Cluster {
    /// O36: checks every replica of a compacted topic, after all have caught up. No deleted key may have
    /// reappeared.
    pub(super) fn judge_compacted_replicas(&self) {
        for machine in &self.machines {
            for partition in machine.node().into_iter().flat_map(|node| node.partition_table().all()) {
                if !self.world.history().kept.contains_key(&key(&partition)) {
                    continue;
                }
                let Ok(found) = partition.inspect(|_, log| records_of(log)) else { continue };
                let mut history = self.world.history();
                let verdict = found
                    .map_err(|error| format!("the log cannot be read: {error}"))
                    .and_then(|found| history.kept[&key(&partition)].judge(&found, producer::number_of));
                history.judge("O36", verdict.map_err(|why| format!("on node {}: {why}", machine.id())));
            }
        }
    }

    /// O24 for the schema registry: checks that its state equals the state that a successor would load from the
    /// compacted log.
    pub(super) fn judge_compacted_schemas(&self) {
        let partitions =
            self.machines.iter().filter_map(Machine::node).flat_map(|node| node.partition_table().all());
        for partition in partitions.filter(|partition| &**partition.topic() == SCHEMAS_TOPIC) {
            let gaps = partition.inspect(|replica, log| {
                records_of(log)
                    .map_or(0, |found| (replica.log_end().0 as u64).saturating_sub(found.len() as u64))
            });
            let mut history = self.world.history();
            history.totals.schemas_compacted += gaps.unwrap_or(0);
            history.judge("O24", coordinator::state_is_the_logs_replay(&partition));
        }
    }
}

fn records_of(log: &Log) -> Result<SortedMap<i64, Found>, Box<dyn std::error::Error>> {
    let mut found = SortedMap::new();
    for located in log.batches_from(log.log_start()) {
        let bytes = log.read_batch(located?.header.base_offset)?.ok_or("a listed batch is missing")?;
        for record in batch::records(&bytes.into())? {
            let record = record?;
            found.insert(record.offset.0, (record.key.unwrap_or_default(), record.value));
        }
    }
    Ok(found)
}
