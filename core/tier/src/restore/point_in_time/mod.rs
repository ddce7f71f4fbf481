//! Advances a backup to a later point in time.
//!
//! ```text
//!  | the backup's chunks | later chunks ...... x ...... |
//!  '------------ the restored log ------------'
//! ```
//!
//! `x` is the first later record that is stamped after that time. The result is a [`RestoreState`], from which a restore is
//! planned as from a backup.

pub(super) mod cut;
pub(super) mod later_schemas;
mod log;
pub(super) mod settings;

use super::access::{revoked_credentials, users_with_revoked_credentials};
use super::reader::PartitionObjectReader;
use super::{
    AclChanges, DamagedObject, LEADER_EPOCH_LEAP, RepairObjects, RestoreOptions, RestoreProgress,
    RestoreScope,
};
use crate::backup::MetadataBackup;
use crate::history::{RestoreReceipt, UploadFilter, partitions_of};
use crate::parallel;
use crate::store::{Store, StoreError};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::ids::{LeaderEpoch, Offset, ProducerId, TopicId, TopicPartition};
use highwater_core::metadata::{ConfigResource, MetadataImage, Record, Topic};
use highwater_core::security::{Acl, PatternType, Resource, SecurityRecord};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Timestamp;
use log::{ExtendedLog, LogExtension};
use settings::SettingChange;
use std::ops::Range;

/// A time after a backup, and the sources of the records in between.
#[derive(Clone, Debug)]
pub struct PointInTime {
    pub at: Timestamp,
    /// Selects the later uploads of the backup's cluster.
    pub uploads: UploadFilter,
    /// The metadata of that cluster's next backup, which define the topics and partitions that were created in between.
    pub next: Option<MetadataImage>,
    /// Whether the operator has requested the latest state, so that `at` is only the time of the last uploaded record.
    pub is_latest: bool,
}

/// The reason why an extended log ends where it does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CutReason {
    /// The next record is stamped after the point in time.
    LaterRecord,
    /// The store has no further record.
    #[default]
    EndOfStore,
    /// The next upload does not continue the log, because the log was truncated.
    Discontinuity,
    /// The next object is unreadable, and may have the first record that is stamped after the point in time.
    DamagedObject,
}

/// Describes how a restore to a point in time has determined a partition's end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionCut {
    /// The partition's end offset in the backup.
    pub backup_end: Offset,
    pub reason: CutReason,
    /// Whether the cut depends on timestamps that producers have set.
    pub uses_producer_clocks: bool,
    /// Whether compaction had removed some records after `backup_end` before they were uploaded.
    pub was_compacted: bool,
    /// Whether batches that are stamped before the point in time are known to follow the cut.
    pub omits_earlier_records: bool,
    /// The producers whose transactions are incomplete at the cut, and are aborted.
    pub aborted: Vec<ProducerId>,
    /// The offsets whose records were deleted before their upload, in ascending order.
    pub deleted_offsets: Vec<Range<Offset>>,
    /// The offset before which the next backup lacks the restored records, if it lacks any. Their deletion may have
    /// preceded the point in time.
    pub later_start: Option<Offset>,
}

/// The state of a cluster that a restore brings back: a backup, which may be advanced to a point in time.
#[derive(Debug, Default)]
pub struct RestoreState {
    /// The generation of the backup.
    pub(super) generation: u32,
    pub(super) image: MetadataImage,
    /// The objects that the pointers in `image` need, and that are not in the store yet.
    pub(super) objects: RepairObjects,
    pub(super) cuts: SortedMap<TopicPartition, PartitionCut>,
    pub(super) damage: Vec<DamagedObject>,
    pub(super) acl_changes: AclChanges,
    pub(super) setting_changes: Vec<SettingChange>,
    /// The topics that only one of the two backups compacts. They are downloaded, because a tiered topic cannot be
    /// compacted later.
    pub(super) possibly_compacted: SortedSet<TopicId>,
    /// The subjects that were created after the point in time, and have only the schemas that restored records use.
    pub(super) later_subjects: Vec<String>,
}

impl RestoreState {
    /// Returns the state that `backup` has recorded.
    pub fn from_backup(backup: &MetadataBackup) -> Self {
        Self { generation: backup.name.generation, image: backup.image.clone(), ..Self::default() }
    }

    /// Extends the logs that `scope` needs up to `point`. Writes nothing.
    pub async fn advance(
        &mut self,
        store: &dyn Store,
        point: &PointInTime,
        scope: RestoreScope<'_>,
        options: RestoreOptions,
        progress: &RestoreProgress,
    ) -> Result<(), StoreError> {
        let backup = self.image.clone();
        let next = point.next.as_ref().unwrap_or(&backup);
        self.add_later_protection(next, scope);
        self.reconcile_settings(&backup, next, scope);
        if matches!(scope, RestoreScope::Cluster) {
            self.revoke_credentials(next);
        }
        self.add_restored_topics(store, next, point.at, scope).await?;
        let saved = self.image.clone();
        let topics = Self::select_topics(&saved, next, scope);
        let no_objects = RepairObjects::new();
        let mut reads = Vec::new();
        for topic in &topics {
            for partition in partitions_of(topic) {
                let reader = PartitionObjectReader::new(store, &no_objects, progress, &topic.name, partition);
                let pointer = saved.pointer(partition).copied().unwrap_or(ManifestPointer::NONE);
                let epoch = backup.partition(partition).map_or(LeaderEpoch(0), |state| state.leader_epoch);
                reads.push(Box::pin(LogExtension::read(reader, point, pointer, epoch)));
            }
        }
        let logs = parallel::try_join_all(parallel::LARGE_OBJECTS, reads).await?;
        let commits = SortedSet::from_iter(logs.iter().flat_map(|log| &log.commits).copied());
        let finishing = Vec::from_iter(logs.into_iter().map(|log| Box::pin(log.finish(&commits, options))));
        let logs = parallel::try_join_all(parallel::LARGE_OBJECTS, finishing).await?;

        // A record after the time shows that its topic still had the name, whatever a namesake's timestamps claim.
        let continued = logs.iter().filter(|log| log.cut.reason == CutReason::LaterRecord);
        let continued = SortedSet::from_iter(continued.map(|log| log.partition.topic_id));
        let grown =
            logs.iter().filter(|log| log.pointer.is_some() && saved.partition(log.partition).is_none());
        let grown = SortedSet::from_iter(grown.map(|log| log.partition.topic_id));
        for topic in topics.into_iter().filter(|topic| grown.contains(&topic.id)) {
            if saved.topic(&topic.name).is_none_or(|old| old.id == topic.id || !continued.contains(&old.id)) {
                self.add_new_partitions(next, topic);
            }
        }
        for log in logs {
            let is_replaced =
                saved.partition(log.partition).is_some() && self.image.partition(log.partition).is_none();
            if !is_replaced {
                self.apply(log);
            }
        }
        Ok(())
    }

    /// Adds the denials and protective grants of the `next` backup, which may already have applied to the later records.
    fn add_later_protection(&mut self, next: &MetadataImage, scope: RestoreScope<'_>) {
        let topic = match scope {
            RestoreScope::Cluster => None,
            RestoreScope::Topic(id, _) => self.image.topic_by_id(id).or(next.topic_by_id(id)),
        };
        self.acl_changes = AclChanges::between(&self.image, next, topic.map(|topic| &*topic.name));
        for acl in self.acl_changes.later_denials.iter().chain(&self.acl_changes.protective_grants) {
            self.image.replay(&Record::Security(SecurityRecord::Acl(acl.clone(), true)));
        }
    }

    /// Removes or replaces the passwords that the `next` backup no longer accepts.
    fn revoke_credentials(&mut self, next: &MetadataImage) {
        self.acl_changes.revoked_users = users_with_revoked_credentials(&self.image, next);
        for key in revoked_credentials(&self.image, next) {
            let replacement = next.security().credentials.get(&key).cloned();
            let (hash, user) = key;
            self.image.replay(&Record::Security(SecurityRecord::Credential(user, hash, replacement)));
        }
    }

    /// Adds the topics that restores created between the backup and `at`, each with the records that it started with.
    async fn add_restored_topics(
        &mut self,
        store: &dyn Store,
        next: &MetadataImage,
        at: Timestamp,
        scope: RestoreScope<'_>,
    ) -> Result<(), StoreError> {
        let mut topics = Vec::from_iter(next.topics());
        topics.retain(|topic| is_restored(topic) && self.image.topic_by_id(topic.id).is_none());
        if let RestoreScope::Topic(selected, _) = scope {
            topics.retain(|topic| topic.id == selected);
        }
        for topic in topics {
            let Some((receipt, created_at)) = RestoreReceipt::read_for_topic(store, topic.id).await? else {
                continue;
            };
            if created_at > at || receipt.details.partitions.is_empty() {
                continue;
            }
            self.add_new_partitions(next, topic);
            for (partition, copied) in partitions_of(topic).zip(receipt.details.partitions) {
                if let Some(pointer) = copied.pointer {
                    self.image.replay(&Record::Pointer { partition, pointer });
                }
            }
        }
        Ok(())
    }

    /// Returns the topics that `scope` needs, each with all partitions that it has in either backup.
    fn select_topics<'a>(
        saved: &'a MetadataImage,
        next: &'a MetadataImage,
        scope: RestoreScope<'_>,
    ) -> Vec<&'a Topic> {
        let mut topics: SortedMap<_, &Topic> =
            saved.topics().chain(next.topics()).map(|topic| (topic.id, &**topic)).collect();
        if let RestoreScope::Topic(selected, _) = scope {
            topics.retain(|id, _| [selected, SCHEMAS_TOPIC_ID].contains(id));
        }
        topics
            .values()
            .copied()
            .filter(|topic| saved.topic_by_id(topic.id).is_some() || !is_restored(topic))
            .collect()
    }

    /// Adds the partitions of `topic` that only the `next` backup has, and the topic itself if it is new.
    /// A new topic replaces its deleted namesake.
    fn add_new_partitions(&mut self, next: &MetadataImage, topic: &Topic) {
        if self.image.topic_by_id(topic.id).is_none() {
            if let Some(id) = self.image.topic(&topic.name).map(|namesake| namesake.id) {
                self.image.replay(&Record::RemoveTopic { id });
            }
            self.add_topic(next, topic);
        }
        for (partition, (_, state)) in partitions_of(topic).zip(topic.partitions.iter()) {
            if self.image.partition(partition).is_none() {
                self.image.replay(&Record::Partition {
                    partition,
                    state: highwater_core::metadata::PartitionState::clone(state),
                });
            }
        }
    }

    /// Adds `topic` with the settings and ACLs that it has in the `next` backup.
    fn add_topic(&mut self, next: &MetadataImage, topic: &Topic) {
        self.image.replay(&Record::Topic { id: topic.id, name: topic.name.to_string() });
        let resource = ConfigResource::Topic(topic.id);
        for (name, value) in next.config(&resource) {
            self.image.replay(&Record::Config {
                resource: resource.clone(),
                name: name.clone(),
                value: Some(value.clone()),
            });
        }
        for acl in next.security().acls.for_resource(Resource::topic(&topic.name)) {
            if !self.image.security().acls.contains(acl) {
                let literal =
                    Acl { pattern: PatternType::Literal, name: topic.name.to_string(), ..acl.clone() };
                self.image.replay(&Record::Security(SecurityRecord::Acl(literal, true)));
            }
        }
    }

    fn apply(&mut self, ExtendedLog { partition, pointer, objects, cut, damage }: ExtendedLog) {
        self.damage.extend(damage);
        if self.image.partition(partition).is_none() {
            return;
        }
        if let Some(pointer) = pointer {
            self.image.replay(&Record::Pointer { partition, pointer });
        }
        self.objects.extend(objects);
        self.cuts.insert(partition, cut);
    }
}

/// Whether a restore has created `topic`. Its records are then older than the topic, and only the restore's receipt shows
/// when it was created.
fn is_restored(topic: &Topic) -> bool {
    topic.partitions.values().any(|state| state.leader_epoch.0 >= LEADER_EPOCH_LEAP)
}
