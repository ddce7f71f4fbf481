//! The oracles that check replicas against the object store: continuously (O71, O72, O76), and after the faults
//! have ended (O73).

use super::Cluster;
use crate::shared::rng::Rng;
use crate::shared::tier::{Outage, StoreClock, leftovers};
use crate::whole::client::{Client, TopicInfo};
use crate::whole::history::PartitionKey;
use crate::whole::machine::Machine;
use crate::whole::store::committed::CommittedLog;
use crate::whole::store::{RunStore, key_of};
use crate::whole::workload::reading::read_from;
use crate::whole::workload::tiers::{LateReader, READ_LATE};
use crate::whole::workload::writing;
use bytes::Bytes;
use highwater_broker::node::Node;
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::Log;
use highwater_core::config::TopicConfig;
use highwater_core::metadata::is_internal;
use highwater_core::replica::Replica;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use madsim::runtime::NodeHandle;
use std::sync::Arc;
use std::time::Duration;

/// The number of polls, `SETTLE_STEP_MS` apart, for which the store may take to settle. Late requests take
/// effect within 6 s, and garbage collection needs a backup that is older than the deletion delay.
const SETTLE_STEPS_MAX: u64 = 200;
const SETTLE_STEP_MS: u64 = 200;

/// The time limit for writing a record and reading it back while the store hangs. That needs five round trips
/// of up to 20 ms and perhaps a flush, whereas a request to the hanging store would take at least a second.
const WARM_TIME_MAX: Duration = Duration::from_millis(400);

const COLD_READERS: usize = 6;

/// The size of the largest batch that a producer sends to a tiered topic.
const BATCH_BYTES_MAX: u64 = 1000;

/// The local start offset and log end offset of each replica at the previous poll, keyed by node and partition.
#[derive(Debug, Default)]
pub(super) struct LocalLogs(SortedMap<(i32, PartitionKey), (i64, i64)>);

impl Cluster {
    /// Returns the replicas on all running nodes whose disk is not frozen.
    fn sound_replicas(&self) -> Vec<(Arc<Node>, Arc<Partition>)> {
        let nodes =
            self.machines.iter().filter(|machine| !machine.disk().is_frozen()).filter_map(|it| it.node());
        nodes
            .flat_map(|node| {
                node.partition_table().all().into_iter().map(|partition| (node.clone(), partition))
            })
            .collect()
    }

    /// Records the newly committed batches, audits new manifest pointers and object deletions, and checks each
    /// replica's start offsets and each node's cold read memory.
    pub(super) fn look_at_store(&mut self) {
        let world = self.world.clone();
        let Some(store) = world.store() else { return };
        store.model.lock().advance(store.clock.now());
        for (node, partition) in self.sound_replicas() {
            store.learn(&world, node.id().0, &partition);
            // Another check reports a broken cell.
            let _ = partition.inspect(|replica, _| self.look_at_starts(node.id().0, &partition, replica));
        }
        if let Some(image) = self.truth.newest() {
            store.follow_image(&world, image);
        }
        store.judge_deletions(&world);
        self.look_at_read_memory(store);
    }

    /// O71: checks that the replica's manifest pointer covers all records between its log start and its local
    /// start. Also counts local deletions.
    fn look_at_starts(&mut self, node: i32, partition: &Partition, replica: &Replica) {
        let (start, local_start, pointer) = (replica.log_start(), replica.local_start(), replica.pointer());
        let key = (node, key_of(partition.id()));
        let before = self.local_logs.0.insert(key, (local_start.0, replica.log_end().0));
        if start == local_start {
            return;
        }
        let mut history = self.world.history();
        let (start_before, end_before) = before.unwrap_or_default();
        if local_start.0 > end_before {
            history.totals.store.started_over += 1;
        } else if local_start.0 > start_before {
            history.totals.store.deleted_locally += 1;
        }
        if !pointer.is_tiered() || start < pointer.start || pointer.end < local_start {
            let what = format_args!(
                "{} {} starts at {start}, and on the disk of node {node} at {local_start}; its pointer is {pointer:?}",
                partition.topic(),
                partition.id().partition
            );
            history.complain("O71", what);
        }
    }

    /// O73: after all writes have stopped, waits until everything is uploaded, local retention has been
    /// applied, and the store contains no garbage.
    pub(super) async fn await_tidy_store(&mut self) -> Option<()> {
        let world = self.world.clone();
        let Some(store) = world.store() else { return Some(()) };
        let mut verdict = Ok(());
        for _ in 0..SETTLE_STEPS_MAX {
            verdict = self.replicas_have_settled(store).and_then(|()| self.store_is_swept(store));
            if verdict.is_ok() || world.is_stopping() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(SETTLE_STEP_MS)).await;
            self.observe();
        }
        world.history().judge("O73", verdict);
        (!world.is_stopping()).then_some(())
    }

    fn store_is_swept(&self, store: &RunStore) -> Result<(), String> {
        let image = self.newest_image().ok_or("no node has metadata")?;
        let model = store.model.lock();
        leftovers(model.objects(), &image, model.of_faulty_time().ok_or("a request is still on its way")?)
    }

    fn replicas_have_settled(&self, store: &RunStore) -> Result<(), String> {
        for (node, partition) in self.sound_replicas() {
            let (topic, config) = (partition.topic(), partition.config());
            let tiering = node.image().broker_config(node.id(), node.fixed()).tiering;
            let is_saved = config.tiering.is_enabled || tiering.backs_up_all || is_internal(topic);
            let is_restored = node.image().restored_generation() > 0
                || self.world.history().restored.contains(&key_of(partition.id()));
            let verdict = partition.inspect(|replica, log| {
                if is_saved && !config.tiering.is_copy_disabled && config.tiering.copy_lag.is_none() {
                    is_uploaded(replica)?;
                    keeps_little(&config, replica, log)?;
                }
                match &**topic {
                    "retained" => {
                        retains_by_size(store, &config, replica, tiering.piece_bytes as u64, is_restored)
                    }
                    _ => Ok(()),
                }
            });
            let about = |what| format!("{topic} {} on node {}: {what}", partition.id().partition, node.id());
            verdict.unwrap_or(Ok(())).map_err(about)?;
        }
        Ok(())
    }

    /// O70, O76: checks that consumers can read all records. Then makes the store hang, sometimes for hours,
    /// and checks that only cold reads are affected.
    pub(super) async fn audit_store(
        &mut self,
        clients: &NodeHandle,
        rng: &mut Rng,
        orders: &TopicInfo,
    ) -> Option<()> {
        let world = self.world.clone();
        let Some(store) = world.store() else { return Some(()) };
        let image = self.newest_image()?;
        let present = READ_LATE.into_iter().filter(|name| image.topic(name).is_some());
        let topics: Vec<_> = present.map(|name| self.topic_now(name)).collect::<Option<_>>()?;
        let (skips_hours, mut rng) = (rng.happens(300), rng.fork());
        let mut client = |name| Client::new(&world, rng.fork(), name);
        self.watch(clients.spawn(LateReader::new(client("late")).read_everything(topics.clone()))).await?;

        world.note("the store hangs");
        store.model.lock().set_outage(None, Some(Outage::Hangs));
        let cold = topics.iter().cycle().take(COLD_READERS);
        let cold: Vec<_> = cold
            .map(|topic| clients.spawn(LateReader::new(client("cold")).fetch_first(topic.clone(), 0)))
            .collect();
        self.watch(clients.spawn(time_warm_records(client("warm"), orders.clone()))).await?;
        for reader in cold {
            let code = self.watch(reader).await?.map_or(ErrorCode::None, |(code, _)| code);
            if code.is_error() && !code.is_retriable() && code != ErrorCode::OffsetOutOfRange {
                world.history().complain("O76", format_args!("the store hangs, and a reader receives {code}"));
            }
        }
        if skips_hours {
            world.note("3 hours pass");
            world.forward.advance(Duration::from_secs(3 * 3600));
            self.pass(700).await;
            self.compare();
        }
        world.note("the store has recovered");
        store.model.lock().set_outage(None, None);
        self.await_tidy_store().await
    }

    /// O76: checks that each node's cold reads stay within their memory limit. Only a single block that is
    /// larger than the limit may exceed it.
    fn look_at_read_memory(&self, store: &RunStore) {
        let limit = store.read_memory_bytes.max(store.block_bytes + BATCH_BYTES_MAX);
        for node in self.machines.iter().filter_map(Machine::node) {
            let used = node.shell().cold.figures().memory_bytes as u64;
            if used > limit {
                let what = format_args!(
                    "the cold reads of node {} use {used} bytes, but the limit is {limit}",
                    node.id()
                );
                self.world.history().complain("O76", what);
            }
        }
    }
}

/// Checks that all records below the last stable offset are uploaded, and that a replica with cold records has
/// loaded their producer snapshot.
fn is_uploaded(replica: &Replica) -> Result<(), String> {
    let (pointer, stable) = (replica.pointer(), replica.last_stable_offset());
    if pointer.end.max(replica.log_start()) < stable {
        return Err(format!("the records up to {stable} are not uploaded: {pointer:?}"));
    }
    if replica.log_start() < replica.local_start() && replica.border_end().is_none() {
        return Err("it has cold records, but no producer snapshot".to_owned());
    }
    Ok(())
}

/// Checks that the local segments other than the oldest total at most `local.retention.bytes`, unless the
/// oldest is not uploaded yet.
fn keeps_little(config: &TopicConfig, replica: &Replica, log: &Log) -> Result<(), String> {
    let limit = config.tiering.local_retention.size_bytes_max.filter(|_| config.is_tiered());
    let oldest = log.segments().find(|segment| segment.end > replica.local_start());
    let (Some(limit), Some(oldest)) = (limit, oldest) else { return Ok(()) };
    let rest: u64 =
        log.segments().filter(|segment| segment.base > oldest.base).map(|segment| segment.bytes).sum();
    if rest > limit && oldest.end <= replica.pointer().end {
        return Err(format!(
            "its disk has {rest} bytes after the uploaded {oldest:?}, but should retain only {limit}"
        ));
    }
    Ok(())
}

/// Checks that `retention.bytes` applies to local and tiered data together, and counts each byte once. Allows
/// for retention deleting only entire chunks or segments.
fn retains_by_size(
    store: &RunStore,
    config: &TopicConfig,
    replica: &Replica,
    piece_bytes: u64,
    is_restored: bool,
) -> Result<(), String> {
    let (logs, start) = (store.committed(), replica.log_start().0);
    // For a restored log, the oracles know only the records that were on a disk.
    let is_known = |log: &&CommittedLog| log.whole_from <= start && log.end == replica.high_watermark().0;
    let log = logs.get(&key_of(replica.partition())).filter(is_known);
    let (Some(log), Some(limit)) = (log, config.retention_bytes.and_then(|limit| u64::try_from(limit).ok()))
    else {
        return Ok(());
    };
    let kept: u64 = log.within(start..log.end).iter().map(|batch| batch.bytes.len() as u64).sum();
    // Retention also counted the end of the log, which was not uploaded and is lost in a restore.
    let kept_min = if start == 0 || is_restored { 0 } else { limit };
    let kept_max = limit + piece_bytes.max(config.segment_bytes as u64) + BATCH_BYTES_MAX;
    if !(kept_min..=kept_max).contains(&kept) {
        return Err(format!("it has {kept} bytes from offset {start} on, but retention.bytes is {limit}"));
    }
    Ok(())
}

/// O76: writes a few records and reads each back immediately, within `WARM_TIME_MAX`. Stops without a violation
/// if a request fails, as after a leader change.
async fn time_warm_records(mut client: Client, topic: TopicInfo) -> Option<()> {
    for number in 0..4 {
        let value = format!("warm {number} {}", "x".repeat(400));
        client.world.history().sends(&topic, &value);
        let began = client.world.now();
        let offset = writing::write(&mut client, &topic, 0, &Bytes::from(value)).await?;
        let read = read_from(&mut client, &topic, 0, offset).await?;
        client.succeeded(read.code)?;
        let took = client.world.now().since(began);
        if read.records.is_empty() || took > WARM_TIME_MAX {
            let what =
                format_args!("the store hangs, and offset {offset} takes {took:?} to be read as {read:?}");
            client.world.history().complain("O76", what);
        }
    }
    Some(())
}
