//! The `read_committed` consumers of a mirror run, which check the records that the target returns (O78). The
//! `groups` module adds offset commits.

use super::history::{ClusterSide, MigrationContext, MigrationStage, MirrorPartition};
use super::{ClusterPair, TOPICS};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::workload::admin;
use crate::whole::workload::mixed_topic::committed_records;
use crate::whole::workload::reading::{EARLIEST, list_offset};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, messages as wire};
use std::sync::Arc;

/// A `read_committed` consumer of one cluster. It either reads all topics without a group, or reads and commits
/// offsets for a group.
pub(super) struct MirrorReader {
    pub(super) client: SimClient,
    pub(super) migration: Arc<MigrationContext>,
    pub(super) side: ClusterSide,
}

impl ClusterPair {
    pub(super) fn reader(&mut self, side: ClusterSide, name: &str) -> MirrorReader {
        MirrorReader { client: self.client(side, name), migration: self.migration.clone(), side }
    }

    pub(super) fn start_consumer(&mut self) {
        let consumer = self.reader(ClusterSide::Target, "consumer");
        self.spawn(MigrationStage::Finished, consumer.consume());
    }
}

impl MirrorReader {
    /// Fetches from random partitions until the run finishes, and occasionally rereads a partition from its
    /// start.
    async fn consume(mut self) {
        let mut positions = SortedMap::new();
        while self.migration.is_before(MigrationStage::Finished) {
            self.client.sleep_between(20, 120).await;
            let name = *self.client.rng.pick(&TOPICS);
            let Some(topic) = admin::find_topic(&mut self.client, name).await else { continue };
            let partition = (name, self.client.rng.below(topic.partitions as u64) as i32);
            let position = positions.remove(&partition).filter(|_| self.client.rng.happens(900));
            if let Some(next) = self.read(&topic, partition, position).await {
                positions.insert(partition, next);
            }
        }
    }

    /// Fetches once with `read_committed` from `position`, or from the log start if that is `None`. At the
    /// target, checks that the response has no uncommitted record and skips no record that consumers must
    /// receive (O78). Returns the next position, which is the log start if `position` was out of range, or
    /// `None` after an error.
    pub(super) async fn read(
        &mut self,
        topic: &TopicInfo,
        partition: MirrorPartition,
        position: Option<i64>,
    ) -> Option<i64> {
        let fetch_offset = match position {
            Some(position) => position,
            None => list_offset(&mut self.client, topic, partition.1, EARLIEST).await?.offset,
        };
        let partition_max_bytes = *self.client.rng.pick(&[2000, 1 << 20]);
        let partitions = vec![wire::FetchPartition {
            partition: partition.1,
            fetch_offset,
            partition_max_bytes,
            ..Default::default()
        }];
        let topics = vec![wire::FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions }];
        let request =
            wire::FetchRequest { isolation_level: 1, session_epoch: -1, topics, ..Default::default() };
        let mut response = self.client.send(RequestTarget::Leader(topic.key(partition.1)), &request).await?;
        let data = response.responses.pop()?.partitions.pop()?;
        if data.error_code == ErrorCode::OffsetOutOfRange {
            let start = list_offset(&mut self.client, topic, partition.1, EARLIEST).await?.offset;
            return Some(start);
        }
        self.client.check_success(data.error_code)?;
        let (seen, next) = committed_records(&data, fetch_offset);
        if self.side == ClusterSide::Target {
            self.migration.world(ClusterSide::Target).history().totals.seen += seen.len() as u64;
            let verdict = self.check_read(partition, (fetch_offset, next), &seen);
            self.migration.record_verdict(
                "O78",
                verdict.map_err(|reason| format!("a reader of {partition:?} {reason}")),
            );
        }
        Some(next)
    }

    fn check_read(
        &self,
        partition: MirrorPartition,
        (from, to): (i64, i64),
        seen: &SortedMap<i64, Bytes>,
    ) -> Result<(), String> {
        let deleted_before = if self.migration.features.may_leave_gap(partition.0) {
            self.migration.copy_oracle().source_start(partition)
        } else {
            0
        };
        let history = self.migration.history();
        if let Some((offset, value)) =
            seen.range(from..).find(|(_, value)| history.uncommitted.contains(*value))
        {
            return Err(format!("receives {value:?} at offset {offset}, which was never committed"));
        }
        for (side, from) in
            [(ClusterSide::Source, from.max(deleted_before).min(to)), (ClusterSide::Target, from)]
        {
            // A failover aborts transactions that the source may still commit, and reuses the source's last
            // offsets for other records.
            if side == ClusterSide::Source && history.is_failover {
                continue;
            }
            let Some(acked) = history.acked.get(&(side, partition)) else { continue };
            if let Some((offset, value)) =
                acked.range(from..to).find(|(acked_offset, value)| seen.get(*acked_offset) != Some(*value))
            {
                return Err(format!(
                    "misses {value:?} of {side:?} at offset {offset}, and receives {:?}",
                    seen.get(offset)
                ));
            }
        }
        Ok(())
    }
}
