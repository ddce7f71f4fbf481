//! O70: a reader that reads records long after they were written. It looks them up by offset, timestamp and
//! leader epoch, under both isolation levels, and checks each response against a model of a log without an
//! object store.

use super::LATE_READ_TOPICS;
use super::model::{LogModel, ReplicaBounds};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::store::RunStore;
use crate::whole::workload::admin;
use crate::whole::workload::reading::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING, LATEST_TIERED, MAX_TIMESTAMP,
};
use highwater_broker::partition::Partition;
use highwater_core::batch;
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{ApiKey, ErrorCode, Request, messages as wire};
use std::sync::Arc;

/// The special timestamps of ListOffsets, each with the oldest version in which the reader sends it.
const SPECIAL_TIMESTAMPS: [(i64, i16); 5] =
    [(EARLIEST, 4), (MAX_TIMESTAMP, 7), (EARLIEST_LOCAL, 8), (LATEST_TIERED, 9), (EARLIEST_PENDING, 11)];

/// The number of consecutive attempts without progress after which reading a partition of a healthy cluster
/// counts as a violation. An attempt makes no progress if it finds no leader, fails, or returns no records.
const EMPTY_FETCHES_MAX: usize = 100;

/// The partition, broker and isolation level of a read.
#[derive(Clone, Debug)]
struct ReadTarget {
    topic: TopicInfo,
    partition: i32,
    broker: i32,
    is_read_committed: bool,
}

/// A client that reads old, possibly tiered records, and checks that the responses are the same as without an
/// object store (O70).
#[derive(Debug)]
pub(crate) struct LateReader {
    client: SimClient,
}

impl LateReader {
    pub(crate) const fn new(client: SimClient) -> Self {
        Self { client }
    }

    /// Reads short ranges at random offsets of random partitions, until the run stops.
    pub(super) async fn run(mut self) {
        while !self.client.world.is_stopping() {
            self.read_sample().await;
            self.client.sleep_between(20, 200).await;
        }
    }

    /// Reads every partition of `topics` from start to end, and runs offset lookups in each. The cluster must
    /// be healthy.
    pub(crate) async fn read_everything(mut self, topics: Vec<TopicInfo>) {
        for topic in topics {
            for partition in 0..topic.partitions {
                self.read_partition(&topic, partition).await;
            }
        }
    }

    /// Fetches once from a partition's log start offset. Returns the error code and whether the response
    /// contained records, or `None` if the leader is unavailable or does not respond.
    pub(crate) async fn fetch_first(mut self, topic: TopicInfo, partition: i32) -> Option<(ErrorCode, bool)> {
        let target = self.leader_target(topic, partition).await?;
        let start = self.bounds(&target)?.1.start;
        let (code, next_offset) = self.fetch(&target, start, 1 << 20).await?;
        Some((code, next_offset > start))
    }

    fn store(&self) -> &RunStore {
        self.client.world.store().expect("only a run with a store has late readers")
    }

    async fn leader_target(&mut self, topic: TopicInfo, partition: i32) -> Option<ReadTarget> {
        let (broker, _) = self.client.leader(topic.key(partition)).await?;
        Some(ReadTarget { topic, partition, broker, is_read_committed: self.client.rng.happens(500) })
    }

    async fn read_sample(&mut self) -> Option<()> {
        let name = *self.client.rng.pick(&LATE_READ_TOPICS);
        let topic = admin::find_topic(&mut self.client, name).await?;
        let partition = self.client.rng.below(topic.partitions as u64) as i32;
        let mut target = self.leader_target(topic, partition).await?;
        let mut offset = self.random_offset(&target)?;
        self.check_offset_lookups(&target, offset).await;
        if self.client.rng.happens(250) {
            // Followers also serve records from the object store (KIP-392).
            target.broker = self.client.rng.within(1, self.client.world.hosts.len() as u64) as i32;
        }
        for _ in 0..self.client.rng.within(1, 6) {
            let bytes_max = *self.client.rng.pick(&[1, 700, 1 << 20]);
            let code;
            (code, offset) = self.fetch(&target, offset, bytes_max).await?;
            self.client.check_success(code)?;
        }
        Some(())
    }

    async fn read_partition(&mut self, topic: &TopicInfo, partition: i32) {
        let (mut position, mut empty_fetches, mut last_result) = (0, 0, None);
        let is_read_committed = self.client.rng.happens(500);
        while !self.client.world.is_stopping() {
            empty_fetches += 1;
            if empty_fetches == EMPTY_FETCHES_MAX {
                let message =
                    format_args!("{} {partition} cannot be read at {position}: {last_result:?}", topic.name);
                return self.client.world.history().report_violation("O70", message);
            }
            let Some(target) = self.leader_target(topic.clone(), partition).await else { continue };
            let target = ReadTarget { is_read_committed, ..target };
            let Some((_, bounds)) = self.bounds(&target) else {
                self.client.invalidate_routes();
                continue;
            };
            position = position.max(bounds.start);
            if position >= bounds.end {
                for offset in [0; 3].map(|_| self.random_offset(&target)).into_iter().flatten() {
                    self.check_offset_lookups(&target, offset).await;
                }
                return;
            }
            last_result = self.fetch(&target, position, 1 << 20).await;
            match last_result {
                Some((_, next_offset)) if next_offset > position => {
                    (position, empty_fetches) = (next_offset, 0);
                }
                _ => self.client.back_off().await,
            }
        }
    }

    /// Picks at random the log start offset, the last offset that is only in the object store, or an arbitrary
    /// offset up to the readable end of the log. Returns `None` if the replica is unavailable.
    fn random_offset(&mut self, target: &ReadTarget) -> Option<i64> {
        let (_, ReplicaBounds { start, local_start, end, .. }) = self.bounds(target)?;
        let random = self.client.rng.within(start as u64, end.max(start) as u64) as i64;
        Some(*self.client.rng.pick(&[start, (local_start - 1).max(start), random, random]))
    }

    /// Sends three lookups and checks them against the committed log: ListOffsets for a random special
    /// timestamp, ListOffsets for the maximum timestamp of the batch at `offset` (or 1 ms later), and
    /// OffsetForLeaderEpoch for that batch's leader epoch.
    async fn check_offset_lookups(&mut self, target: &ReadTarget, offset: i64) -> Option<()> {
        let (special_timestamp, version) = *self.client.rng.pick(&SPECIAL_TIMESTAMPS);
        self.list_offset(target, special_timestamp, version).await?;
        let header =
            self.store().committed().get(&target.topic.key(target.partition))?.batch_at(offset)?.header;
        let time = header.max_timestamp.0 + self.client.rng.below(2) as i64;
        self.list_offset(target, time, 4).await?;

        let leader_epoch = header.leader_epoch.0;
        let request_partition = wire::OffsetForLeaderPartition {
            partition: target.partition,
            current_leader_epoch: -1,
            leader_epoch,
        };
        let topics = vec![wire::OffsetForLeaderTopic {
            topic: target.topic.name.clone(),
            partitions: vec![request_partition],
        }];
        let request = wire::OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let (mut response, bounds) = self.send_request(target, &request).await?;
        let result = response.topics.pop()?.partitions.pop()?;
        self.client.check_success(result.error_code)?;
        self.check_against_model(target, bounds, |model| model.check_epoch_end(offset, leader_epoch, &result))
    }

    async fn list_offset(&mut self, target: &ReadTarget, timestamp: i64, version: i16) -> Option<()> {
        self.client.set_version_range(ApiKey::ListOffsets, version, i16::MAX);
        let request_partition = wire::ListOffsetsPartition {
            partition_index: target.partition,
            current_leader_epoch: -1,
            timestamp,
            ..Default::default()
        };
        let request = wire::ListOffsetsRequest {
            replica_id: -1,
            isolation_level: target.is_read_committed.into(),
            topics: vec![wire::ListOffsetsTopic {
                name: target.topic.name.clone(),
                partitions: vec![request_partition],
            }],
            timeout_ms: 1000,
            ..Default::default()
        };
        let (mut response, bounds) = self.send_request(target, &request).await?;
        let result = response.topics.pop()?.partitions.pop()?;
        self.client.check_success(result.error_code)?;
        let is_cold = timestamp >= 0 && (0..bounds.0.local_start).contains(&result.offset);
        self.client.world.history().totals.store.cold_searches += u64::from(is_cold);
        self.check_against_model(target, bounds, |model| model.check_list_offset(timestamp, &result))
    }

    /// Fetches at `offset` and checks the response against the committed log. Returns the error code and the
    /// next fetch offset, or `None` if no response can be checked.
    async fn fetch(
        &mut self,
        target: &ReadTarget,
        offset: i64,
        partition_max_bytes: i32,
    ) -> Option<(ErrorCode, i64)> {
        let ReadTarget { topic, partition, .. } = target;
        let request_partition = wire::FetchPartition {
            partition: *partition,
            fetch_offset: offset,
            partition_max_bytes,
            ..Default::default()
        };
        let request = wire::FetchRequest {
            max_wait_ms: *self.client.rng.pick(&[0, 200]),
            min_bytes: 1,
            isolation_level: target.is_read_committed.into(),
            topics: vec![wire::FetchTopic {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partitions: vec![request_partition],
            }],
            ..Default::default()
        };
        let (mut response, bounds) = self.send_request(target, &request).await?;
        let data = response.responses.pop()?.partitions.pop()?;
        let last_batch = batch::complete_batches(data.records.clone().unwrap_or_default()).last();
        let next_offset = last_batch.map_or(offset, |(header, _)| header.next_offset().0);
        self.client.record(format_args!(
            "{} {partition} from {offset} to {next_offset}: {}",
            topic.name, data.error_code
        ));
        self.client.invalidate_routes_on_error(data.error_code);
        let is_cold = offset < bounds.0.local_start && next_offset > offset;
        self.client.world.history().totals.store.cold_reads += u64::from(is_cold);
        self.check_against_model(target, bounds, |model| model.check_fetch(offset, &data));
        Some((data.error_code, next_offset))
    }

    /// Returns the replica that `target` addresses and its current start and end offsets, read directly from
    /// the simulated node. Returns `None` if the node is down or the replica is unavailable.
    fn bounds(&self, target: &ReadTarget) -> Option<(Arc<Partition>, ReplicaBounds)> {
        let node = self.client.world.history().nodes.get(&target.broker)?.upgrade()?;
        let partition = node.partition_table().find(TopicRef::Id(target.topic.id), target.partition).ok()?;
        let bounds = partition
            .inspect(|replica, _| ReplicaBounds::from_replica(replica, target.is_read_committed))
            .ok()?;
        Some((partition, bounds))
    }

    /// Sends a request to the broker that holds the replica to read, `target`. Returns the response, and that
    /// replica's start and end offsets from before and after the request. Returns `None` if no response
    /// arrives, or if the replica is missing or was replaced during the request.
    async fn send_request<R: Request<Response: Send> + Sync>(
        &mut self,
        target: &ReadTarget,
        request: &R,
    ) -> Option<(R::Response, (ReplicaBounds, ReplicaBounds))> {
        let (replica_before, before) =
            self.bounds(target).map(|(partition, bounds)| (Arc::downgrade(&partition), bounds))?;
        let response = self.client.send(RequestTarget::Broker(target.broker), request).await?;
        let (replica_after, after) = self.bounds(target)?;
        std::ptr::eq(replica_before.as_ptr(), Arc::as_ptr(&replica_after))
            .then_some((response, (before, after)))
    }

    fn check_against_model(
        &self,
        target: &ReadTarget,
        (before, after): (ReplicaBounds, ReplicaBounds),
        check: impl FnOnce(LogModel<'_>) -> Result<(), String>,
    ) -> Option<()> {
        let ReadTarget { topic, partition, broker, is_read_committed } = target;
        let result = {
            let mut logs = self.store().committed();
            let log = logs.get_mut(&topic.key(*partition))?;
            log.log_start_max = log.log_start_max.max(before.start).max(after.start);
            check(LogModel { log, before, after, is_read_committed: *is_read_committed })
        };
        let add_context = |message| {
            format!(
                "{} {partition} on node {broker}: {message}; before {before:?}, after {after:?}",
                topic.name
            )
        };
        self.client.world.history().record_verdict("O70", result.map_err(add_context));
        Some(())
    }
}
