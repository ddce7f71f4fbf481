//! The oracles that check replicas against the object store. Throughout a run, they check that only uploaded
//! records are deleted locally (O71), that the uploaded objects match the log (O72), and that reads from the
//! store stay within their memory (O76). After the faults, they check that uploads, local retention and garbage
//! collection complete (O73).

use super::SimCluster;
use crate::shared::rng::Rng;
use crate::shared::tier::{StoreClock, StoreOutage, check_no_garbage};
use crate::whole::client::{SimClient, TopicInfo};
use crate::whole::client_host::ClientHost;
use crate::whole::history::PartitionKey;
use crate::whole::machine::SimMachine;
use crate::whole::store::committed::CommittedLog;
use crate::whole::store::{RunStore, partition_key};
use crate::whole::workload::reading::read_from;
use crate::whole::workload::tiers::{LATE_READ_TOPICS, LateReader};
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
use std::sync::Arc;
use std::time::Duration;

/// The number of polls, `SETTLE_STEP_MS` apart, within which uploads, local retention and garbage collection
/// must complete. The total allows for two delays. A delayed request to the object store takes effect within 6
/// s. Garbage collection must wait until a backup of the cluster metadata is older than
/// `highwater.tiering.delete.delay.ms`.
const SETTLE_STEPS_MAX: u64 = 200;
const SETTLE_STEP_MS: u64 = 200;

/// The time limit for writing a record and reading it back while the store hangs. That needs five round trips
/// of up to 20 ms and perhaps a flush, whereas a request to the hanging store would take at least a second.
const RECENT_READ_TIME_MAX: Duration = Duration::from_millis(400);

const COLD_READERS: usize = 6;

/// An upper bound on the size of a batch that a producer sends to a tiered topic. The checks of memory and
/// retention limits allow this much excess.
const BATCH_BYTES_MAX: u64 = 1000;

/// The local start offset and log end offset of each replica at the previous poll, keyed by node and partition.
#[derive(Debug, Default)]
pub(super) struct LocalLogRanges(SortedMap<(i32, PartitionKey), (i64, i64)>);

impl SimCluster {
    /// Returns the replicas on all running nodes whose disk still persists writes, each with its node.
    fn live_replicas(&self) -> Vec<(Arc<Node>, Arc<Partition>)> {
        let nodes =
            self.machines.iter().filter(|machine| !machine.disk().is_frozen()).filter_map(|it| it.node());
        nodes
            .flat_map(|node| {
                node.partition_table().all().into_iter().map(|partition| (node.clone(), partition))
            })
            .collect()
    }

    /// Runs the continuous checks of tiered storage, if the run has an object store. Records the newly
    /// committed batches, checks new uploads and object deletions, and checks each replica's start offsets and
    /// each node's memory for reads from the store.
    pub(super) fn poll_store_oracles(&mut self) {
        let world = self.world.clone();
        let Some(store) = world.store() else { return };
        store.model.lock().advance(store.clock.now());
        for (node, partition) in self.live_replicas() {
            store.record_committed(&world, node.id().0, &partition);
            // Ignore the error of a partition that has panicked, because `check_node` reports it.
            let _ =
                partition.inspect(|replica, _| self.check_start_offsets(node.id().0, &partition, replica));
        }
        if let Some(image) = self.oracle_state.newest_image() {
            store.follow_image(&world, image);
        }
        store.check_deletions(&world);
        self.check_cold_read_memory(store);
    }

    /// Checks that all records between the replica's log start offset and the start of its log on disk are
    /// uploaded, according to its manifest pointer (O71). Also counts how often the start on disk has advanced.
    fn check_start_offsets(&mut self, node: i32, partition: &Partition, replica: &Replica) {
        let (start, local_start, pointer) = (replica.log_start(), replica.local_start(), replica.pointer());
        let key = (node, partition_key(partition.id()));
        let before = self.local_logs.0.insert(key, (local_start.0, replica.log_end().0));
        if start == local_start {
            return;
        }
        let mut history = self.world.history();
        let (start_before, end_before) = before.unwrap_or_default();
        if local_start.0 > end_before {
            history.totals.store.restarts_at_tier_end += 1;
        } else if local_start.0 > start_before {
            history.totals.store.deleted_locally += 1;
        }
        if !pointer.is_tiered() || start < pointer.start || pointer.end < local_start {
            let description = format_args!(
                "{} {} starts at {start}, and on the disk of node {node} at {local_start}; its pointer is {pointer:?}",
                partition.topic(),
                partition.id().partition
            );
            history.report_violation("O71", description);
        }
    }

    /// After all writes have stopped, waits until everything is uploaded, local retention has been applied, and
    /// the object store contains no unreferenced objects. Reports O73 on a timeout. Returns `None` if the run
    /// is stopping, as after a violation.
    pub(super) async fn await_store_settled(&mut self) -> Option<()> {
        let world = self.world.clone();
        let Some(store) = world.store() else { return Some(()) };
        let mut verdict = Ok(());
        for _ in 0..SETTLE_STEPS_MAX {
            verdict = self.check_replicas_settled(store).and_then(|()| self.check_garbage_collected(store));
            if verdict.is_ok() || world.is_stopping() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(SETTLE_STEP_MS)).await;
            self.poll_nodes();
        }
        world.history().record_verdict("O73", verdict);
        (!world.is_stopping()).then_some(())
    }

    fn check_garbage_collected(&self, store: &RunStore) -> Result<(), String> {
        let image = self.newest_image().ok_or("no node has metadata")?;
        let model = store.model.lock();
        check_no_garbage(
            model.objects(),
            &image,
            model.fault_phase_objects().ok_or("a request is still on its way")?,
        )
    }

    fn check_replicas_settled(&self, store: &RunStore) -> Result<(), String> {
        // The oracle resolves each node's settings itself, so that it notices if the node's cached ones are stale.
        let mut tiering_by_node = SortedMap::new();
        for (node, partition) in self.live_replicas() {
            let (topic, config) = (partition.topic(), partition.config());
            let tiering = tiering_by_node
                .entry(node.id())
                .or_insert_with(|| node.image().broker_config(node.id(), node.static_config()).tiering);
            let is_uploaded_topic =
                config.tiering.is_enabled || tiering.back_up_all_topics || is_internal(topic);
            let is_restored = node.image().restored_generation() > 0
                || self.world.history().restored.contains(&partition_key(partition.id()));
            let verdict = partition.inspect(|replica, log| {
                if is_uploaded_topic && !config.tiering.is_copy_disabled && config.tiering.copy_lag.is_none()
                {
                    check_uploaded(replica)?;
                    check_local_retention(&config, replica, log)?;
                }
                match &**topic {
                    "retained" => {
                        check_size_retention(store, &config, replica, tiering.chunk_bytes as u64, is_restored)
                    }
                    _ => Ok(()),
                }
            });
            let with_context = |description| {
                format!("{topic} {} on node {}: {description}", partition.id().partition, node.id())
            };
            verdict.unwrap_or(Ok(())).map_err(with_context)?;
        }
        Ok(())
    }

    /// Checks how consumers are served with a healthy object store and with one that never responds. First,
    /// consumers must be able to read all records (O70). Then the store hangs, sometimes for hours. Recent
    /// records must stay quickly readable, and a fetch of older records may fail only with a retriable error or
    /// `OffsetOutOfRange` (O76). Finally, ends the outage and calls `await_store_settled`. Does nothing if the
    /// run has no object store.
    pub(super) async fn audit_store(
        &mut self,
        clients: &ClientHost,
        rng: &mut Rng,
        orders_topic: &TopicInfo,
    ) -> Option<()> {
        let world = self.world.clone();
        let Some(store) = world.store() else { return Some(()) };
        let image = self.newest_image()?;
        let present = LATE_READ_TOPICS.into_iter().filter(|name| image.topic(name).is_some());
        let topics: Vec<_> = present.map(|name| self.current_topic(name)).collect::<Option<_>>()?;
        let (should_skip_hours, mut rng) = (rng.happens(300), rng.fork());
        let mut client = |name| SimClient::new(&world, rng.fork(), name);
        self.await_task(clients.spawn(LateReader::new(client("late")).read_everything(topics.clone())))
            .await?;

        world.record_key_event("the store hangs");
        store.model.lock().set_outage(None, Some(StoreOutage::Hanging));
        let cold = topics.iter().cycle().take(COLD_READERS);
        let cold: Vec<_> = cold
            .map(|topic| clients.spawn(LateReader::new(client("cold")).fetch_first(topic.clone(), 0)))
            .collect();
        self.await_task(clients.spawn(check_recent_read_latency(client("warm"), orders_topic.clone())))
            .await?;
        for reader in cold {
            let code = self.await_task(reader).await?.map_or(ErrorCode::None, |(code, _)| code);
            if code.is_error() && !code.is_retriable() && code != ErrorCode::OffsetOutOfRange {
                world
                    .history()
                    .report_violation("O76", format_args!("the store hangs, and a reader receives {code}"));
            }
        }
        if should_skip_hours {
            world.record_key_event("3 hours pass");
            world.fast_forward.advance(Duration::from_secs(3 * 3600));
            self.run_for(700).await;
            self.compare_logs();
        }
        world.record_key_event("the store has recovered");
        store.model.lock().set_outage(None, None);
        self.await_store_settled().await
    }

    /// Checks that each node's reads from the object store stay within their memory limit (O76). Only a single
    /// block of records that is larger than the limit may exceed it.
    fn check_cold_read_memory(&self, store: &RunStore) {
        let limit = store.read_memory_bytes.max(store.block_bytes + BATCH_BYTES_MAX);
        for node in self.machines.iter().filter_map(SimMachine::node) {
            let used = node.shell().cold.stats().memory_bytes as u64;
            if used > limit {
                let description = format_args!(
                    "the cold reads of node {} use {used} bytes, but the limit is {limit}",
                    node.id()
                );
                self.world.history().report_violation("O76", description);
            }
        }
    }
}

/// Checks that all records below the last stable offset are uploaded, and that a replica with records only in
/// the object store has loaded the snapshot of their producer state.
fn check_uploaded(replica: &Replica) -> Result<(), String> {
    let (pointer, stable) = (replica.pointer(), replica.last_stable_offset());
    if pointer.end.max(replica.log_start()) < stable {
        return Err(format!("the records up to {stable} are not uploaded: {pointer:?}"));
    }
    if replica.log_start() < replica.local_start() && replica.producer_snapshot_end().is_none() {
        return Err("it has cold records, but no producer snapshot".to_owned());
    }
    Ok(())
}

/// Checks that the local segments other than the oldest total at most `local.retention.bytes`, unless the
/// oldest is not uploaded yet.
fn check_local_retention(config: &TopicConfig, replica: &Replica, log: &Log) -> Result<(), String> {
    let limit = config.tiering.local_retention.size_bytes_max.filter(|_| config.is_tiered());
    let oldest = log.segments().find(|segment| segment.end > replica.local_start());
    let (Some(limit), Some(oldest)) = (limit, oldest) else { return Ok(()) };
    let newer_bytes: u64 =
        log.segments().filter(|segment| segment.base > oldest.base).map(|segment| segment.bytes).sum();
    if newer_bytes > limit && oldest.end <= replica.pointer().end {
        return Err(format!(
            "its disk has {newer_bytes} bytes after the uploaded {oldest:?}, but should retain only {limit}"
        ));
    }
    Ok(())
}

/// Checks that `retention.bytes` applies to local and tiered data together, and counts each byte once. The log
/// may exceed the limit by one batch plus one segment or chunk (an uploaded object of `chunk_bytes`). Once
/// retention has deleted records, the log must not be below the limit, unless it was restored from the store
/// (`is_restored`). Passes if the oracles have not seen the entire retained log.
fn check_size_retention(
    store: &RunStore,
    config: &TopicConfig,
    replica: &Replica,
    chunk_bytes: u64,
    is_restored: bool,
) -> Result<(), String> {
    let (logs, start) = (store.committed(), replica.log_start().0);
    // For a restored log, the oracles know only the records that were on a disk.
    let is_known =
        |log: &&CommittedLog| log.contiguous_from <= start && log.end == replica.high_watermark().0;
    let log = logs.get(&partition_key(replica.partition())).filter(is_known);
    let (Some(log), Some(limit)) = (log, config.retention_bytes.and_then(|limit| u64::try_from(limit).ok()))
    else {
        return Ok(());
    };
    let retained: u64 = log.batches_within(start..log.end).iter().map(|batch| batch.bytes.len() as u64).sum();
    // Retention also counted the end of the log, which was not uploaded and is lost in a restore.
    let retained_min = if start == 0 || is_restored { 0 } else { limit };
    let retained_max = limit + chunk_bytes.max(config.segment_bytes as u64) + BATCH_BYTES_MAX;
    if !(retained_min..=retained_max).contains(&retained) {
        return Err(format!(
            "it has {retained} bytes from offset {start} on, but retention.bytes is {limit}"
        ));
    }
    Ok(())
}

/// Writes a few records and reads each back immediately, while the object store hangs. Reports O76 if a record
/// is not returned or takes longer than `RECENT_READ_TIME_MAX`. Returns `None` without a violation if a request
/// fails, as after a leader change.
async fn check_recent_read_latency(mut client: SimClient, topic: TopicInfo) -> Option<()> {
    for number in 0..4 {
        let value = format!("warm {number} {}", "x".repeat(400));
        client.world.history().record_send(&topic, &value);
        let started_at = client.world.now();
        let offset = writing::write(&mut client, &topic, 0, &Bytes::from(value)).await?;
        let read = read_from(&mut client, &topic, 0, offset).await?;
        client.check_success(read.code)?;
        let elapsed = client.world.now().since(started_at);
        if read.records.is_empty() || elapsed > RECENT_READ_TIME_MAX {
            let description =
                format_args!("the store hangs, and offset {offset} takes {elapsed:?} to be read as {read:?}");
            client.world.history().report_violation("O76", description);
        }
    }
    Some(())
}
