//! The consumer groups of a mirror run, which move from the source to the target before, at and after the
//! cutover. `GroupOracle` checks each offset that they fetch from the target.

use super::group_oracle::{CommitKey, FetchedOffset, NO_OFFSET};
use super::history::{ClusterSide, MigrationStage, MirrorPartition};
use super::readers::MirrorReader;
use super::{ClusterPair, ORDERS, RECREATED};
use crate::whole::client::{RequestTarget, TopicInfo};
use crate::whole::workload::{admin, group};
use highwater_protocol::ApiKey;

/// The id of the consumer group that moves from the source to the target during the fault stage, long before
/// the producers do.
const EARLY: &str = "early";
/// The id of the consumer group that stops at the source together with the producers, and resumes at the target
/// after the promotion or failover.
pub(super) const LATE: &str = "late";
/// The id of the consumer group that lags, and so keeps committing at the source during and after a promotion.
/// It moves once the target has its last offsets.
pub(super) const SLOW: &str = "slow";

/// Whether a round of a group only fetches the committed offsets, or also reads records and commits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoundKind {
    Observe,
    Consume,
}

/// The client of one consumer group in one cluster. It assigns all partitions to itself.
struct GroupClient {
    reader: MirrorReader,
    group: &'static str,
    topics: &'static [&'static str],
}

impl ClusterPair {
    pub(super) fn start_groups(&mut self) {
        let [mut source, target] = self.group_clients(EARLY, &[ORDERS, RECREATED]);
        let rounds_at_source = self.rng.within(3, 30);
        self.spawn(MigrationStage::Finished, async move {
            for _ in 0..rounds_at_source {
                source.run_round(RoundKind::Consume).await;
            }
            target.run(MigrationStage::Faults, MigrationStage::Finished).await;
        });

        let [source, target] = self.group_clients(LATE, &[ORDERS, RECREATED]);
        self.spawn(
            MigrationStage::CuttingOver,
            source.run(MigrationStage::Faults, MigrationStage::CuttingOver),
        );
        self.spawn(MigrationStage::Finished, target.run(MigrationStage::CutOver, MigrationStage::Finished));

        let [source, target] = self.group_clients(SLOW, &[ORDERS]);
        let rounds_after_promotion = self.rng.within(1, 5);
        self.spawn(MigrationStage::Finished, run_slow_group(source, target, rounds_after_promotion));
    }

    /// Returns the clients of `group` for the source and for the target.
    fn group_clients(&mut self, group: &'static str, topics: &'static [&'static str]) -> [GroupClient; 2] {
        [ClusterSide::Source, ClusterSide::Target].map(|side| {
            let mut reader = self.reader(side, group);
            if side == ClusterSide::Source {
                // Older versions name the topic, so a commit for a deleted topic could apply to its successor.
                reader.client.set_version_range(ApiKey::OffsetCommit, 10, i16::MAX);
            }
            GroupClient { reader, group, topics }
        })
    }
}

/// Consumes at the source until the cutover has ended, and after a promotion for `extra_rounds` more. Then
/// waits, as the manual says, until both clusters show the same offsets, and continues at the target.
async fn run_slow_group(mut source: GroupClient, mut target: GroupClient, extra_rounds: u64) {
    let migration = source.reader.migration.clone();
    while migration.is_before(MigrationStage::CutOver) {
        source.run_round(RoundKind::Consume).await;
    }
    let is_failover = migration.history().is_failover;
    if !is_failover {
        for _ in 0..extra_rounds {
            target.run_round(RoundKind::Observe).await;
            source.run_round(RoundKind::Consume).await;
        }
        while migration.is_before(MigrationStage::Finished) {
            let copied = target.fetch_offsets(ORDERS).await.map(|(_, offsets)| offsets);
            if copied.is_some() && copied == source.fetch_offsets(ORDERS).await.map(|(_, offsets)| offsets) {
                break;
            }
            target.reader.client.sleep_between(50, 300).await;
        }
    }
    target.run(MigrationStage::CutOver, MigrationStage::Finished).await;
}

impl GroupClient {
    /// Reads records and commits offsets from the migration stage `from` until the stage `until`. Before
    /// `from`, only fetches the group's offsets.
    async fn run(mut self, from: MigrationStage, until: MigrationStage) {
        while self.reader.migration.is_before(until) {
            let is_waiting = self.reader.migration.is_before(from);
            self.run_round(if is_waiting { RoundKind::Observe } else { RoundKind::Consume }).await;
        }
    }

    async fn run_round(&mut self, kind: RoundKind) {
        self.reader.client.sleep_between(50, 300).await;
        for &name in self.topics {
            // After an error, the next round starts again from the group's committed offsets.
            let Some((topic, offsets)) = self.fetch_offsets(name).await else { return };
            if kind == RoundKind::Observe {
                continue;
            }
            for (index, offset) in offsets {
                if self.consume(&topic, (name, index), offset).await.is_none() {
                    return;
                }
            }
        }
    }

    /// Returns a topic and the group's committed offset in each of its partitions, or `None` after an error. At
    /// the target, also checks the offsets.
    async fn fetch_offsets(&mut self, name: &'static str) -> Option<(TopicInfo, Vec<(i32, i64)>)> {
        let MirrorReader { client, migration, side } = &mut self.reader;
        let topic = admin::find_topic(client, name).await?;
        let partitions = Vec::from_iter(0..topic.partitions);
        let is_after_cutover = self.group != EARLY && !migration.is_before(MigrationStage::CutOver);
        let offsets =
            group::fetch_committed_offsets(client, self.group, std::slice::from_ref(&topic), &partitions)
                .await?;
        if *side == ClusterSide::Target {
            let mut copy_oracle = migration.copy_oracle();
            copy_oracle.poll(migration);
            for &(index, offset) in &offsets {
                let fetched = FetchedOffset {
                    key: CommitKey { side: *side, group: self.group, partition: topic.key(index) },
                    offset,
                    copy_end: copy_oracle.target_end((name, index)),
                    source_ids: copy_oracle.source_ids(name),
                    is_after_cutover,
                };
                if let Err(violation) = migration.group_oracle().check(&fetched) {
                    let description = format_args!(
                        "the group {} has offset {offset} in {name} {index}, but {}",
                        self.group, violation.reason
                    );
                    migration.report_violation(violation.oracle, description);
                }
            }
        }
        Some((topic, offsets))
    }

    /// Reads once from the `committed` offset, and commits the new position. Returns `None` after an error.
    async fn consume(&mut self, topic: &TopicInfo, partition: MirrorPartition, committed: i64) -> Option<()> {
        let mut next =
            self.reader.read(topic, partition, (committed != NO_OFFSET).then_some(committed)).await?;
        if next < committed {
            // The offset was beyond the log end, and `next` is the log start.
            next = self.reader.read(topic, partition, Some(next)).await?;
        }
        if self.group == SLOW {
            next = next.min(committed + 1);
        }
        // Any commit in `RECREATED` must show that the group has read records, for `readers_of_deleted_topic`.
        if partition.0 == RECREATED && next == 0 {
            return Some(());
        }
        self.commit(topic, partition, next).await
    }

    async fn commit(&mut self, topic: &TopicInfo, partition: MirrorPartition, offset: i64) -> Option<()> {
        let MirrorReader { client, migration, side } = &mut self.reader;
        let key = CommitKey { side: *side, group: self.group, partition: topic.key(partition.1) };
        let pending = migration.group_oracle().record_commit(key, offset);
        let request = group::commit_request(self.group, topic, &[(partition.1, offset)], -1, "");
        let mut response = client.send(RequestTarget::Coordinator(self.group), &request).await?;
        let code = response.topics.pop()?.partitions.pop()?.error_code;
        client.record(format_args!("commits {offset} in {partition:?}: {code}"));
        client.check_success(code)?;
        migration.world(ClusterSide::Target).history().totals.commits += 1;
        migration.group_oracle().record_ack(pending);
        if *side == ClusterSide::Target {
            migration.history().moved_groups.insert((self.group, partition));
        }
        Some(())
    }
}
