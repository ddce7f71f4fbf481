//! O70: a reader that reads records long after they were written. It looks them up by offset, timestamp and
//! leader epoch, under both isolation levels, and checks each response against a model of a log without an
//! object store.

use super::READ_LATE;
use super::model::{Bounds, Model};
use crate::whole::client::{Client, To, TopicInfo};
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
const SPECIAL: [(i64, i16); 5] =
    [(EARLIEST, 4), (MAX_TIMESTAMP, 7), (EARLIEST_LOCAL, 8), (LATEST_TIERED, 9), (EARLIEST_PENDING, 11)];

/// The number of consecutive fetches without records after which reading from a healthy cluster counts as a
/// violation.
const EMPTY_FETCHES_MAX: usize = 100;

/// The partition, broker and isolation level of a read.
#[derive(Clone, Debug)]
struct Target {
    topic: TopicInfo,
    partition: i32,
    broker: i32,
    reads_committed: bool,
}

/// A client that reads old, possibly tiered records and checks the responses (O70).
#[derive(Debug)]
pub(crate) struct LateReader {
    client: Client,
}

impl LateReader {
    pub(crate) const fn new(client: Client) -> Self {
        Self { client }
    }

    /// Reads short ranges at random offsets of random partitions, until the run stops.
    pub(super) async fn run(mut self) {
        while !self.client.world.is_stopping() {
            self.visit().await;
            self.client.rest(20, 200).await;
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
    /// contained records.
    pub(crate) async fn fetch_first(mut self, topic: TopicInfo, partition: i32) -> Option<(ErrorCode, bool)> {
        let target = self.leader(topic, partition).await?;
        let start = self.bounds(&target)?.1.start;
        let (code, next) = self.fetch(&target, start, 1 << 20).await?;
        Some((code, next > start))
    }

    fn store(&self) -> &RunStore {
        self.client.world.store().expect("only a run with a store has late readers")
    }

    async fn leader(&mut self, topic: TopicInfo, partition: i32) -> Option<Target> {
        let (broker, _) = self.client.leader(topic.key(partition)).await?;
        Some(Target { topic, partition, broker, reads_committed: self.client.rng.happens(500) })
    }

    async fn visit(&mut self) -> Option<()> {
        let name = *self.client.rng.pick(&READ_LATE);
        let topic = admin::look_up(&mut self.client, name).await?;
        let partition = self.client.rng.below(topic.partitions as u64) as i32;
        let mut target = self.leader(topic, partition).await?;
        let mut offset = self.draw_offset(&target)?;
        self.search(&target, offset).await;
        if self.client.rng.happens(250) {
            // Followers also serve cold records (KIP-392).
            target.broker = self.client.rng.within(1, self.client.world.hosts.len() as u64) as i32;
        }
        for _ in 0..self.client.rng.within(1, 6) {
            let bytes_max = *self.client.rng.pick(&[1, 700, 1 << 20]);
            let code;
            (code, offset) = self.fetch(&target, offset, bytes_max).await?;
            self.client.succeeded(code)?;
        }
        Some(())
    }

    async fn read_partition(&mut self, topic: &TopicInfo, partition: i32) {
        let (mut position, mut empty_fetches, mut last) = (0, 0, None);
        let reads_committed = self.client.rng.happens(500);
        while !self.client.world.is_stopping() {
            empty_fetches += 1;
            if empty_fetches == EMPTY_FETCHES_MAX {
                let what = format_args!("{} {partition} cannot be read at {position}: {last:?}", topic.name);
                return self.client.world.history().complain("O70", what);
            }
            let Some(target) = self.leader(topic.clone(), partition).await else { continue };
            let target = Target { reads_committed, ..target };
            let Some((_, bounds)) = self.bounds(&target) else {
                self.client.reroute();
                continue;
            };
            position = position.max(bounds.start);
            if position >= bounds.end {
                for offset in [0; 3].map(|_| self.draw_offset(&target)).into_iter().flatten() {
                    self.search(&target, offset).await;
                }
                return;
            }
            last = self.fetch(&target, position, 1 << 20).await;
            match last {
                Some((_, next)) if next > position => (position, empty_fetches) = (next, 0),
                _ => self.client.pause().await,
            }
        }
    }

    /// Picks at random the log start offset, the last offset that is only in the object store, or an arbitrary
    /// offset of the log.
    fn draw_offset(&mut self, target: &Target) -> Option<i64> {
        let (_, Bounds { start, local_start, end, .. }) = self.bounds(target)?;
        let any = self.client.rng.within(start as u64, end.max(start) as u64) as i64;
        Some(*self.client.rng.pick(&[start, (local_start - 1).max(start), any, any]))
    }

    /// Runs and checks three lookups: a random special timestamp, the timestamp of the batch at `offset`, and
    /// the end of that batch's leader epoch.
    async fn search(&mut self, target: &Target, offset: i64) -> Option<()> {
        let (special, version) = *self.client.rng.pick(&SPECIAL);
        self.list_offset(target, special, version).await?;
        let header = self.store().committed().get(&target.topic.key(target.partition))?.at(offset)?.header;
        let time = header.max_timestamp.0 + self.client.rng.below(2) as i64;
        self.list_offset(target, time, 4).await?;

        let leader_epoch = header.leader_epoch.0;
        let asked = wire::OffsetForLeaderPartition {
            partition: target.partition,
            current_leader_epoch: -1,
            leader_epoch,
        };
        let topics =
            vec![wire::OffsetForLeaderTopic { topic: target.topic.name.clone(), partitions: vec![asked] }];
        let request = wire::OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let (mut answer, bounds) = self.ask(target, &request).await?;
        let told = answer.topics.pop()?.partitions.pop()?;
        self.client.succeeded(told.error_code)?;
        self.judge(target, bounds, |model| model.epoch_end(offset, leader_epoch, &told))
    }

    async fn list_offset(&mut self, target: &Target, timestamp: i64, version: i16) -> Option<()> {
        self.client.speak(ApiKey::ListOffsets, version, i16::MAX);
        let asked = wire::ListOffsetsPartition {
            partition_index: target.partition,
            current_leader_epoch: -1,
            timestamp,
            ..Default::default()
        };
        let request = wire::ListOffsetsRequest {
            replica_id: -1,
            isolation_level: target.reads_committed.into(),
            topics: vec![wire::ListOffsetsTopic { name: target.topic.name.clone(), partitions: vec![asked] }],
            timeout_ms: 1000,
            ..Default::default()
        };
        let (mut answer, bounds) = self.ask(target, &request).await?;
        let told = answer.topics.pop()?.partitions.pop()?;
        self.client.succeeded(told.error_code)?;
        let is_cold = timestamp >= 0 && (0..bounds.0.local_start).contains(&told.offset);
        self.client.world.history().totals.store.cold_searches += u64::from(is_cold);
        self.judge(target, bounds, |model| model.list_offset(timestamp, &told))
    }

    /// Fetches at `offset` and checks the response. Returns the error code and the next fetch offset.
    async fn fetch(
        &mut self,
        target: &Target,
        offset: i64,
        partition_max_bytes: i32,
    ) -> Option<(ErrorCode, i64)> {
        let Target { topic, partition, .. } = target;
        let asked = wire::FetchPartition {
            partition: *partition,
            fetch_offset: offset,
            partition_max_bytes,
            ..Default::default()
        };
        let request = wire::FetchRequest {
            max_wait_ms: *self.client.rng.pick(&[0, 200]),
            min_bytes: 1,
            isolation_level: target.reads_committed.into(),
            topics: vec![wire::FetchTopic {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partitions: vec![asked],
            }],
            ..Default::default()
        };
        let (mut answer, bounds) = self.ask(target, &request).await?;
        let data = answer.responses.pop()?.partitions.pop()?;
        let last = batch::whole_batches(data.records.clone().unwrap_or_default()).last();
        let next = last.map_or(offset, |(header, _)| header.next_offset().0);
        self.client
            .note(format_args!("{} {partition} from {offset} to {next}: {}", topic.name, data.error_code));
        self.client.heed(data.error_code);
        let is_cold = offset < bounds.0.local_start && next > offset;
        self.client.world.history().totals.store.cold_reads += u64::from(is_cold);
        self.judge(target, bounds, |model| model.fetch(offset, &data));
        Some((data.error_code, next))
    }

    /// Returns the replica that `target` addresses and its current bounds, read directly from the simulated
    /// node.
    fn bounds(&self, target: &Target) -> Option<(Arc<Partition>, Bounds)> {
        let node = self.client.world.history().nodes.get(&target.broker)?.upgrade()?;
        let partition = node.partition_table().find(TopicRef::Id(target.topic.id), target.partition).ok()?;
        let bounds = partition.inspect(|replica, _| Bounds::of(replica, target.reads_committed)).ok()?;
        Some((partition, bounds))
    }

    /// Sends a request to the target's broker. Returns the response with the replica's bounds before and after
    /// the request. Returns `None` if no response arrives, or if the replica is missing or was replaced in the
    /// meantime.
    async fn ask<R: Request<Response: Send> + Sync>(
        &mut self,
        target: &Target,
        request: &R,
    ) -> Option<(R::Response, (Bounds, Bounds))> {
        let (asked, before) =
            self.bounds(target).map(|(partition, bounds)| (Arc::downgrade(&partition), bounds))?;
        let answer = self.client.ask(To::Broker(target.broker), request).await?;
        let (answered, after) = self.bounds(target)?;
        std::ptr::eq(asked.as_ptr(), Arc::as_ptr(&answered)).then_some((answer, (before, after)))
    }

    fn judge(
        &self,
        target: &Target,
        (before, after): (Bounds, Bounds),
        check: impl FnOnce(Model<'_>) -> Result<(), String>,
    ) -> Option<()> {
        let Target { topic, partition, broker, reads_committed } = target;
        let verdict = {
            let mut logs = self.store().committed();
            let log = logs.get_mut(&topic.key(*partition))?;
            log.start_max = log.start_max.max(before.start).max(after.start);
            check(Model { log, before, after, reads_committed: *reads_committed })
        };
        let about = |what| {
            format!("{} {partition} on node {broker}: {what}; before {before:?}, after {after:?}", topic.name)
        };
        self.client.world.history().judge("O70", verdict.map_err(about));
        Some(())
    }
}
