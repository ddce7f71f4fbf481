//! Prepares the oracles for the loss of all disks or of a topic, and checks that each restored log is a prefix of
//! the committed log (O75).

use super::budget::FaultBudget;
use super::{SimCluster, oracle_state};
use crate::shared::rng::Rng;
use crate::shared::transactions::{PAYMENTS, RECEIPTS};
use crate::whole::client::{SimClient, TopicInfo};
use crate::whole::client_host::ClientHost;
use crate::whole::history::{PartitionHistory, PartitionKey, RunHistory};
use crate::whole::machine::{COMPACTED_TOPICS, CrashKind};
use crate::whole::store::committed::CommittedLog;
use crate::whole::store::partition_key;
use crate::whole::workload::tiers::{ARCHIVE, RestoredReader};
use crate::whole::workload::{COMPACTED_TOPIC, mixed_topic::MIXED_TOPIC, writing};
use bytes::Bytes;
use highwater_core::coordinator::internal_topics::TRANSACTIONS_TOPIC;
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::{ConfigResource, MetadataImage, Record, Topic};
use highwater_core::security::SecurityRecord;
use highwater_core::sorted::SortedMap;

/// The topics that are read and checked after a restore, if the run has them.
pub(super) const CHECKED_TOPICS: [&str; 7] =
    ["orders", "retained", ARCHIVE, PAYMENTS, RECEIPTS, COMPACTED_TOPIC, MIXED_TOPIC];

/// A number of elections, uploads or producer ids that exceeds what a run has between a backup and the loss of the
/// cluster. A restore must skip at least this many, so that it reuses none.
const SKIPPED_MIN: u16 = 10_000;

/// The committed log of each partition just before the test wiped all disks or deleted the topic. The restored
/// logs are checked against these logs.
type LostLogs = SortedMap<PartitionKey, CommittedLog>;

/// The part of a backup that was restored.
#[derive(Clone, Copy, Debug)]
pub(super) enum RestoredTopics<'a> {
    All,
    /// The backup's topic `id`, under the given name.
    One {
        id: TopicId,
        name: &'a str,
    },
}

impl SimCluster {
    /// Notifies the oracles that `topic` will be deleted and restored. Returns its committed logs.
    pub(super) fn expect_topic_restore(&self, topic: &TopicInfo) -> Option<LostLogs> {
        let mut lost = LostLogs::new();
        for key in (0..topic.partitions).map(|index| topic.key(index)) {
            lost.extend(self.world.store()?.committed().remove_entry(&key));
            let mut history = self.world.history();
            let before = history.partitions.remove(&key);
            history.partitions.extend(before.map(|before| (key, retain_sent_values(before))));
            history.restored.insert(key);
        }
        Some(lost)
    }

    /// Lets the oracles expect the values and settings that were sent to `original` in the restored topic `name`.
    pub(super) fn inherit_sent_values(&self, original: &TopicInfo, name: &str) -> Option<()> {
        let restored = self.current_topic(name)?;
        let mut history = self.world.history();
        for ((id, name), setting) in std::mem::take(&mut history.settings) {
            history.settings.insert((if id == original.id { restored.id } else { id }, name), setting);
        }
        let partitions = &mut history.partitions;
        for index in 0..original.partitions {
            let sent = partitions.remove(&original.key(index)).map(retain_sent_values);
            partitions.extend(sent.map(|sent| (restored.key(index), sent)));
        }
        Some(())
    }

    /// Gives every machine an empty disk, and resets the oracles' state for the lost cluster.
    pub(super) fn lose_all_disks(&mut self) {
        for index in 0..self.len() {
            self.crash_if_running(index, CrashKind::Kill);
            self.machines[index].wipe();
            self.machines[index].reset_peer_port();
        }
        self.oracle_state = oracle_state::OracleState::default();
        self.budget = FaultBudget::new(self.len(), self.world.is_durable);
        self.damaged.clear();
        self.follower_log_starts = super::replicas::FollowerLogStarts::default();
        self.local_logs = super::tiers::LocalLogRanges::default();
        self.address_change_rng = None;
        let mut history = self.world.history();
        let RunHistory { partitions, are_oracles_disabled, violation, totals, .. } =
            std::mem::take(&mut *history);
        let partitions =
            partitions.into_iter().map(|(key, before)| (key, retain_sent_values(before))).collect();
        *history =
            RunHistory { partitions, are_oracles_disabled, violation, totals, ..RunHistory::default() };
    }

    /// Checks that the `restored` topics have the metadata of `backup`, and exactly those records of the `lost`
    /// logs that `backup` covers.
    pub(super) async fn check_restored(
        &mut self,
        clients: &ClientHost,
        rng: &mut Rng,
        backup: &MetadataImage,
        restored: RestoredTopics<'_>,
        lost: &LostLogs,
    ) -> Option<()> {
        self.await_health().await;
        self.await_convergence().await;
        self.compare_logs();
        if let RestoredTopics::One { id, name } = restored {
            let topic = backup.topic_by_id(id)?;
            self.check_restored_topic_metadata(backup, topic, restored)?;
            return self.check_restored_records(clients, rng, backup, (topic, name), lost).await;
        }
        self.check_restored_metadata(backup)?;
        for topic in backup.topics().filter(|topic| CHECKED_TOPICS.contains(&&*topic.name)) {
            self.check_restored_records(clients, rng, backup, (topic, &topic.name), lost).await?;
        }
        Some(())
    }

    /// Checks that a restored cluster has the topics, users, ACLs and quotas of `backup`, and allocates none of its
    /// producer ids again.
    pub(super) fn check_restored_metadata(&self, backup: &MetadataImage) -> Option<()> {
        for topic in backup.topics().filter(|topic| &*topic.name != TRANSACTIONS_TOPIC) {
            self.check_restored_topic_metadata(backup, topic, RestoredTopics::All)?;
        }
        let image = self.newest_image()?;
        let records = image.snapshot();
        let has_user = |user: &String| {
            records.iter().any(
                |it| matches!(it, Record::Security(SecurityRecord::Credential(name, ..)) if name == user),
            )
        };
        let missing = backup.snapshot().into_iter().find(|record| match record {
            // A user that the nodes' configuration files create keeps the credential of the new cluster.
            Record::Security(SecurityRecord::Credential(user, ..)) => !has_user(user),
            Record::ClientQuota { .. } | Record::Security(SecurityRecord::Acl(..)) => {
                !records.contains(record)
            }
            _ => false,
        });
        if let Some(record) = missing {
            return self.report_wrong_restore(format_args!("the restored cluster lacks {record:?}"));
        }
        if image.next_producer_id().0 < backup.next_producer_id().0 + i64::from(SKIPPED_MIN) {
            return self.report_wrong_restore("the restored cluster may reuse producer ids");
        }
        Some(())
    }

    /// Checks that the topic `name` has the id, partitions and settings of `saved` in `backup`, and has skipped the
    /// leader epochs and pointer versions that the lost cluster may have used.
    fn check_restored_topic_metadata(
        &self,
        backup: &MetadataImage,
        saved: &Topic,
        restored: RestoredTopics<'_>,
    ) -> Option<()> {
        let (name, keeps_id) = match restored {
            RestoredTopics::All => (&*saved.name, true),
            RestoredTopics::One { name, .. } => (name, false),
        };
        let image = self.newest_image()?;
        let is_same = |topic: &Topic| {
            (topic.id == saved.id) == keeps_id && topic.partition_count() == saved.partition_count()
        };
        if !image.topic(name).is_some_and(|topic| is_same(topic)) {
            return self
                .report_wrong_restore(format_args!("{saved:?} is restored as {:?}", image.topic(name)));
        }
        // A restore adapts these settings to the new cluster.
        let is_adapted = |setting: &str| {
            ["min.insync.replicas", "remote.storage.enable"].contains(&setting)
                || setting.contains("throttled")
        };
        let topic_id = image.topic(name)?.id;
        for (setting, value) in backup.config(&ConfigResource::Topic(saved.id)) {
            if !is_adapted(setting)
                && image.config(&ConfigResource::Topic(topic_id)).get(setting) != Some(value)
            {
                return self
                    .report_wrong_restore(format_args!("the restored {name} lacks {setting}={value}"));
            }
        }
        for (index, state) in saved.partitions.iter() {
            let partition = TopicPartition { topic_id: saved.id, partition: *index };
            let restored = TopicPartition { topic_id, ..partition };
            let epoch = image.partition(restored)?.leader_epoch;
            let version = image.pointer(restored).map_or(0, |pointer| pointer.version);
            let version_min = backup.pointer(partition).map_or(0, |old| old.version + u64::from(SKIPPED_MIN));
            if epoch.0 < state.leader_epoch.0 + i32::from(SKIPPED_MIN) || version < version_min {
                let description = format_args!("{name} {index} may reuse epoch {epoch} or version {version}");
                return self.report_wrong_restore(description);
            }
        }
        Some(())
    }

    fn report_wrong_restore(&self, description: impl std::fmt::Display) -> Option<()> {
        self.world.history().report_violation("O75", description);
        None
    }

    /// Reads the topic `name`, which was `saved` in `backup`, and compares it with the `lost` logs.
    async fn check_restored_records(
        &mut self,
        clients: &ClientHost,
        rng: &mut Rng,
        backup: &MetadataImage,
        (saved, name): (&Topic, &str),
        lost: &LostLogs,
    ) -> Option<()> {
        let world = self.world.clone();
        let mut reader = || RestoredReader::new(SimClient::new(&world, rng.fork(), "restorer"));
        for (index, _) in saved.partitions.iter() {
            let partition = TopicPartition { topic_id: saved.id, partition: *index };
            let Some(lost) = lost.get(&partition_key(partition)) else { continue };
            let topic = self.current_topic(name)?;
            let found = self.await_task(clients.spawn(reader().read(topic.clone(), index.0))).await??;
            let (start, end) = backup.pointer(partition).map_or((0, 0), |saved| (saved.start.0, saved.end.0));
            let mut verdict = found.check_is_prefix_of(lost, end, COMPACTED_TOPICS.contains(&name));
            let has_retention = name.starts_with("retained") || name.starts_with(ARCHIVE);
            if found.offsets.start != start && !has_retention {
                verdict = Err(format!("its backup starts at {start}, but it reads as {:?}", found.offsets));
            }
            world.history().record_verdict(
                "O75",
                verdict.map_err(|reason| format!("restored {name} {index}: {reason}")),
            );
            if name == "orders" || name == PAYMENTS {
                self.await_task(clients.spawn(reader().check_groups(topic, index.0, found.offsets.end)))
                    .await??;
            }
        }
        Some(())
    }

    /// Checks that the restored topic `name` accepts new records, and that its replicas converge on them. Does
    /// nothing unless the topic exists and its name starts with `orders` or `ARCHIVE`. The test records have no
    /// key, so the workload's other topics cannot take them.
    pub(super) async fn check_accepts_writes(
        &mut self,
        clients: &ClientHost,
        rng: &mut Rng,
        name: &str,
    ) -> Option<()> {
        // The other topics cannot take these records, which have no key.
        if !name.starts_with("orders") && !name.starts_with(ARCHIVE)
            || self.newest_image()?.topic(name).is_none()
        {
            return Some(());
        }
        let (topic, mut client) =
            (self.current_topic(name)?, SimClient::new(&self.world, rng.fork(), "restored"));
        let written = clients.spawn(async move {
            let mut acknowledged = 0;
            for number in 0..20 {
                let value = format!("restored {number} {}", "x".repeat(200));
                client.world.history().record_send(&topic, &value);
                let value = Bytes::from(value);
                if let Some(offset) = writing::write(&mut client, &topic, 0, &value).await {
                    client.world.history().partition(topic.key(0)).acked.insert(offset, value);
                    acknowledged += 1;
                }
            }
            acknowledged
        });
        if self.await_task(written).await? == 0 {
            self.world
                .history()
                .report_violation("O75", format_args!("the restored {name} accepts no records"));
        }
        self.await_convergence().await;
        self.compare_logs();
        Some(())
    }
}

/// Reduces a partition's history to the one guarantee that survives a restore: the log contains only values
/// that a producer sent.
fn retain_sent_values(before: PartitionHistory) -> PartitionHistory {
    PartitionHistory {
        topic: before.topic,
        sent: before.sent,
        has_retention: true,
        ..PartitionHistory::default()
    }
}
