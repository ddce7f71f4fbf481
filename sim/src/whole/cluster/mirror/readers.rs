//! The consumers of a mirror run: a `read_committed` consumer (O78), and two groups that move from the source
//! to the target (O79, O82).

use super::history::{ClusterSide, MigrationContext, MigrationStage, MirrorPartition};
use super::{ClusterPair, ORDERS, TOPICS};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::history::OffsetRegister;
use crate::whole::workload::mixed_topic::committed_records;
use crate::whole::workload::reading::{EARLIEST, list_offset};
use crate::whole::workload::{admin, group};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, messages as wire};
use std::sync::Arc;

/// The id of the consumer group that moves from the source to the target during the fault stage, long before
/// the producers do.
const EARLY: &str = "early";
/// The id of the consumer group that stops at the source together with the producers, and resumes at the target
/// after the promotion or failover.
pub(super) const LATE: &str = "late";

/// The offset that OffsetFetch returns for a partition in which the group has no committed offset.
const NO_OFFSET: i64 = -1;

/// A `read_committed` consumer of one cluster. It either reads all topics without a group, or reads and commits
/// offsets for a group.
struct MirrorReader {
    client: SimClient,
    migration: Arc<MigrationContext>,
    side: ClusterSide,
}

impl ClusterPair {
    pub(super) fn start_readers(&mut self) {
        let mut reader = |side, name| MirrorReader {
            client: self.client(side, name),
            migration: self.migration.clone(),
            side,
        };
        let consumer = reader(ClusterSide::Target, "consumer");
        let (mut early_at_source, early_at_target) =
            (reader(ClusterSide::Source, EARLY), reader(ClusterSide::Target, EARLY));
        let (late_at_source, late_at_target) =
            (reader(ClusterSide::Source, LATE), reader(ClusterSide::Target, LATE));
        let rounds_at_source = self.rng.within(3, 30);
        self.spawn(MigrationStage::Finished, consumer.consume());
        self.spawn(
            MigrationStage::CuttingOver,
            late_at_source.run_group(LATE, MigrationStage::Faults, MigrationStage::CuttingOver),
        );
        self.spawn(
            MigrationStage::Finished,
            late_at_target.run_group(LATE, MigrationStage::CutOver, MigrationStage::Finished),
        );
        self.spawn(MigrationStage::Finished, async move {
            for _ in 0..rounds_at_source {
                early_at_source.run_round(EARLY, true).await;
            }
            early_at_target.run_group(EARLY, MigrationStage::Faults, MigrationStage::Finished).await;
        });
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
    async fn read(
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
        let deleted_before = if self.migration.is_keep_longer {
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

    /// Reads records and commits offsets for `group` from the migration stage `from` until the stage `until`.
    /// Before `from`, only fetches the group's offsets and, at the target, checks them.
    async fn run_group(mut self, group: &'static str, from: MigrationStage, until: MigrationStage) {
        while self.migration.is_before(until) {
            let is_active = !self.migration.is_before(from);
            self.run_round(group, is_active).await;
        }
    }

    async fn run_round(&mut self, group: &'static str, is_active: bool) {
        self.client.sleep_between(50, 300).await;
        // After an error, the next round starts again from the group's committed offsets.
        let _ = self.read_and_commit(group, is_active).await;
    }

    async fn read_and_commit(&mut self, group: &'static str, is_active: bool) -> Option<()> {
        let topic = admin::find_topic(&mut self.client, ORDERS).await?;
        let partitions = Vec::from_iter(0..topic.partitions);
        let offsets = group::fetch_committed_offsets(
            &mut self.client,
            group,
            std::slice::from_ref(&topic),
            &partitions,
        )
        .await?;
        for (partition, offset) in offsets {
            if self.side == ClusterSide::Target {
                self.check_fetched_offset(group, partition, offset, is_active);
            }
            if is_active {
                let next =
                    self.read(&topic, (ORDERS, partition), (offset != NO_OFFSET).then_some(offset)).await?;
                self.commit(group, &topic, partition, next).await?;
            }
        }
        Some(())
    }

    async fn commit(
        &mut self,
        group: &'static str,
        topic: &TopicInfo,
        partition: i32,
        offset: i64,
    ) -> Option<()> {
        let key = (self.side, group, partition);
        let was_unknown = !self.migration.history().commits.entry(key).or_default().unknown.insert(offset);
        let request = group::commit_request(group, topic, &[(partition, offset)], -1, "");
        let mut response = self.client.send(RequestTarget::Coordinator(group), &request).await?;
        let code = response.topics.pop()?.partitions.pop()?.error_code;
        self.client.record(format_args!("commits {offset} in partition {partition}: {code}"));
        self.client.check_success(code)?;
        self.migration.world(ClusterSide::Target).history().totals.commits += 1;
        let mut history = self.migration.history();
        let register = history.commits.entry(key).or_default();
        register.acked = Some(offset);
        if !was_unknown {
            register.unknown.remove(&offset);
        }
        Some(())
    }

    /// Checks a committed offset that the target's coordinator returned. Once the target has acknowledged a
    /// commit of the group, the offset must be the last such commit, or one whose outcome is unknown. An offset
    /// copied from the source must not exceed the target's high watermark (O82). The group that resumes after
    /// `promote` must find the offset at which it stopped at the source (O79).
    ///
    /// `is_active` is whether the group already consumes at the target.
    fn check_fetched_offset(&self, group: &'static str, partition: i32, offset: i64, is_active: bool) {
        let end = {
            let mut copy_oracle = self.migration.copy_oracle();
            copy_oracle.poll(&self.migration);
            copy_oracle.target_end((ORDERS, partition))
        };
        let (history, no_commits) = (self.migration.history(), OffsetRegister::default());
        let [source_commits, target_commits] = [ClusterSide::Source, ClusterSide::Target]
            .map(|side| history.commits.get(&(side, group, partition)).unwrap_or(&no_commits));
        let is_allowed_by =
            |it: &OffsetRegister| offset == it.acked.unwrap_or(NO_OFFSET) || it.unknown.contains(&offset);
        let starts_after_promotion = group == LATE && is_active && !history.is_failover;
        let (oracle, reason) = if is_allowed_by(target_commits) && offset != NO_OFFSET {
            return;
        } else if target_commits.acked.is_some() {
            ("O82", format!("it has committed {target_commits:?} at the target"))
        } else if offset > end {
            ("O82", format!("the copy ends at {end}"))
        } else if starts_after_promotion && !is_allowed_by(source_commits) {
            ("O79", format!("it stopped with {source_commits:?} at the source"))
        } else {
            return;
        };
        let description =
            format_args!("the group {group} has offset {offset} in partition {partition}, but {reason}");
        self.migration.report_violation(oracle, description);
    }
}
