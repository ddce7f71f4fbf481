//! The metadata of mirrors: which topics are copies of a source cluster's topics, and how to connect to that
//! cluster.
//!
//! The `highwater-mirror` crate plans the records that change this state.

use super::cow_map::CowMap;
use super::features::{FORMAT_FEATURE, FORMAT_MIRROR_OPTIONS};
use super::image::MetadataImage;
use super::mirror_sources::{SourceHistory, SourceRecord};
use super::mirror_stop::MirrorStop;
use super::records::QuotaEntity;
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::security::{Acl, Permission, Secret};
use crate::sorted::SortedMap;
use crate::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The definition of a mirror, which continuously copies a source cluster into this (target) cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// The source cluster's bootstrap brokers, as a comma-separated list of `host:port`.
    pub bootstrap: String,
    /// The TLS and authentication settings for connecting to the source, encoded with postcard.
    pub client: Secret,
    /// The source's cluster id. The mirror does not copy from a different cluster at the same address.
    pub cluster_id: String,
    /// A regular expression that selects the topics to copy. It must match the entire topic name.
    pub topics: String,
    /// A regular expression that selects the groups to copy. It must match the entire group id.
    pub groups: String,
    /// Whether the mirror copies ACLs and quotas.
    #[serde(rename = "copies_rules")]
    pub should_copy_rules: bool,
    /// Whether the target cluster applies its own retention to the mirrored topics, instead of deleting records
    /// when the source cluster does.
    #[serde(rename = "keeps_longer")]
    pub has_local_retention: bool,
    /// The maximum rate at which each target broker fetches from the source; `None` for no limit.
    pub bytes_per_second_max: Option<u64>,
    /// The interval at which the mirror copies topics, settings and group offsets, in milliseconds.
    pub interval_ms: u32,
    /// Whether all copying by this mirror is paused.
    pub is_paused: bool,
    /// The URL of the source cluster's schema registry, or `None` if the mirror does not copy schemas. The
    /// registry's credentials are stored in the mirror's `client` field, with the other connection settings.
    pub schemas_url: Option<String>,
}

/// The options of a mirror that require [metadata format level 7](MetadataImage::supports_mirror_options).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorOptions {
    /// A regular expression for topics that the mirror does not copy even though [`Mirror::topics`] matches
    /// them. Empty to exclude none.
    pub excluded_topics: String,
    /// A regular expression for groups that the mirror does not copy even though [`Mirror::groups`] matches
    /// them. Empty to exclude none.
    pub excluded_groups: String,
    /// A regular expression for ACLs that the mirror does not copy, matched against their principals and
    /// resource names. Empty to exclude none.
    pub excluded_acls: String,
    /// The names of topic and group settings that the mirror does not copy, so that the target cluster controls
    /// them.
    pub excluded_settings: Vec<String>,
    /// Whether the mirror enables tiered storage for its topics in the target cluster. It skips compacted
    /// topics, and topics that already have their own tiering setting.
    #[serde(rename = "tiers")]
    pub is_tiered: bool,
}

/// The offsets of one partition that the source deleted before the mirror could copy them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedOffsets {
    pub partition: PartitionIndex,
    /// The number of offsets that the source cluster deleted before the mirror copied them, excluding those
    /// whose loss the operator has accepted.
    pub count: i64,
    /// The latest range of offsets that the source cluster deleted before the mirror copied them: inclusive
    /// start and exclusive end.
    pub last: (Offset, Offset),
}

/// The mirroring state of a topic that a mirror created in this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopic {
    /// The name of the mirror that created the topic.
    pub mirror: String,
    /// The topic's id in the source cluster; zero if the source has no topic ids.
    pub source_id: TopicId,
    /// The topic's mirroring phase, which determines whether the mirror or producers write to it.
    pub phase: MirrorPhase,
    /// Whether the copying of this topic's records is paused.
    pub is_paused: bool,
    /// Whether the operator has started a promotion of this topic with `promote --fence`, which creates an ACL
    /// in the source cluster that denies writes to the topic. The flag is set before that ACL exists, and is
    /// never cleared.
    pub is_fenced: bool,
    /// A counter that `highwater mirror resume` increments to make the topic's stopped partitions retry
    /// copying.
    pub attempt: u32,
    /// A time at which all partitions of the mirrored topic were fully caught up with the source cluster, used
    /// to detect that the copy may lack compacted tombstones. It is updated only occasionally. `None` after the
    /// operator has accepted that tombstones may be missing.
    #[serde(rename = "current_at")]
    pub caught_up_at: Option<Timestamp>,
    /// The latest truncation that the operator has requested for each partition of the mirrored topic, with
    /// `highwater mirror resume --truncate`.
    #[serde(rename = "cuts")]
    pub truncations: Vec<MirrorTruncation>,
}

/// The phase of a mirror topic, which determines whether the mirror or producers write to it.
///
/// A topic starts in `Copying`. `promote` moves it through `Promoting` to `Promoted`. `failover` moves it from
/// `Copying` or `Promoting` through `FailingOver` to `FailedOver`. From `Promoting` and `FailingOver` it can
/// still return to `Copying`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorPhase {
    /// Only the mirror writes to the topic.
    Copying,
    /// The mirror still writes to the topic, while `highwater mirror promote` waits for the copy to catch up
    /// with the source cluster. Producers receive a retriable error.
    Promoting,
    /// Nothing writes to the topic, while `highwater mirror failover` determines which of the source cluster's
    /// records are missing. Producers receive a retriable error.
    FailingOver,
    /// Mirroring ended with no source records missing, and producers now write to the topic. Contains each
    /// partition's end offset at the promotion.
    Promoted(Vec<Offset>),
    /// Mirroring ended with a failover, so source records may be missing, and producers now write to the topic.
    /// Contains each partition's end offset at the failover, or `None` if its leader did not report it.
    FailedOver(Vec<Option<Offset>>),
}

/// An operator's request to truncate the copy of a mirrored partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTruncation {
    pub partition: PartitionIndex,
    /// The target partition's leader epoch that started when the operator requested the truncation. A log that
    /// contains batches of this or a later epoch has already been truncated.
    pub leader_epoch: LeaderEpoch,
    /// The log end offset after the truncation.
    #[serde(rename = "to")]
    pub end_offset: Offset,
}

/// An entry that a mirror stores in the metadata to decide what it may later change in the target cluster.
///
/// Most entries name an ACL, quota or setting that the mirror has copied. When the source cluster removes such
/// an item, the mirror removes it from the target only if it has an entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CopiedRule {
    Acl(Acl),
    /// A client quota that a mirror copied, identified by its entity and key. Mirrors write this only below
    /// metadata format level 7. From that level on they write `Value`, which also holds the copied value.
    Quota(QuotaEntity, String),
    /// A client quota or group setting that a mirror copied: the client entity or group, the key, and the
    /// copied value. If the current value differs, it was set in the target cluster. Requires metadata format
    /// level 7.
    Value(ValueOwner, String, String),
    /// Marks that the mirror [may only add](MirrorsImage::is_add_only) ACLs, quotas and schemas, and never
    /// remove them. The restriction is inherited from a deleted mirror of the same source cluster. Written only
    /// at metadata format level 7, like `Promoted`: from level 8 on, [`SourceHistory`] replaces both.
    #[serde(rename = "OnlyAdds")]
    AddOnly,
    /// Marks a topic that a mirror of the same source cluster made writable for producers before that mirror
    /// was deleted. The remaining mirrors exclude the topic from copying. Requires metadata format level 7.
    Promoted(TopicId),
    /// Records that this group consumes this topic in the mirror's target cluster, so ACL changes in the source
    /// cluster must not revoke its permissions. Requires metadata format level 7.
    Consumer(String, TopicId),
    /// The name and last observed value of the target cluster's default for a topic setting that deletes
    /// records, such as `retention.ms`. The mirror uses it to detect a changed default, so that its topics can
    /// keep the old value. Requires metadata format level 7.
    Default(String, String),
    /// The name of a topic that a mirror made writable. The entry outlives the topic, which an operator may recreate,
    /// and ends when a mirror copies it again. The variants from here to `AppliedBlock` occur only in a
    /// [`SourceHistory`], except for `ReleasedAcl`.
    MigratedName(String),
    /// The `--exclude-acls` pattern of a deleted mirror.
    ExcludedAcls(String),
    /// The name of a copy that was deleted while its groups' offsets could not be read, or whose offsets exceeded the history's limit.
    UnsavedOffsets(String),
    /// A grant of the source that may be this cluster's own: `mirror forget` has left it to this cluster, or both
    /// clusters had it without a mirror copying it. No mirror removes it, but it blocks a promotion if the source has
    /// revoked it. Also marks a denial that this source shares with another. Requires metadata format level 8.
    ReleasedAcl(Acl),
    /// The description of a schema conflict that remained when the operator ended the copying of schemas.
    SchemaConflict(String),
    /// A denial that only the source has, or a grant that only the source has revoked. Either may be meant to move a
    /// client.
    WithheldBlock(Acl),
    /// Such a denial or revocation that a mirror has since applied to this cluster. A promotion needs a decision.
    AppliedBlock(Acl),
    /// Marks a mirror whose selection of topics and groups is not the first for its source, so that `--groups` may
    /// have been chosen for other topics. Requires metadata format level 8.
    LaterSelection,
    /// Marks a mirror that has lost a copy, or has copied a promoted topic again, so that changes to this cluster's ACLs may date from
    /// the earlier attempt. Requires metadata format level 8.
    RepeatedCopy,
    /// The name of a topic that last became writable through a failover. Unlike `MigratedName`, the entry stays when
    /// a mirror copies the topic again. This variant and the next occur only in a [`SourceHistory`].
    FailedOverName(String),
    /// The name of a topic that the source deleted while it was being copied. Its failover moves no application.
    RetiredName(String),
    /// Marks a mirror that the operator has declared with `--standby`. In a [`SourceHistory`], it records that a deleted
    /// mirror had the flag, and ends with the next promotion. Requires metadata format level 8.
    Standby,
    /// The name of a topic whose mirror had `--no-acls` when the topic last became writable. This variant and the next
    /// occur only in a [`SourceHistory`].
    MigratedWithoutAcls(String),
    /// A migrated topic, and the `--exclude-groups` pattern that its mirror had when that mirror was deleted.
    ExcludedGroups(TopicId, String),
    /// A grant that an operator has deleted, and that no mirror follows. Copying it again needs a
    /// decision. Occurs only in a [`SourceHistory`].
    RevokedGrant(Acl),
    /// A scope of the schema registry, and the compatibility level that a mirror has given to it. Occurs only in a
    /// [`SourceHistory`].
    CompatibilityLevel(String, String),
    /// The name of a deleted copy, and the name and value of one of its settings that may not have come from the source.
    /// The entry ends when a later copy becomes writable. Occurs only in a [`SourceHistory`].
    SavedSetting(String, String, String),
    /// A schema registry that a mirror has copied, identified by the Kafka cluster that stores its schemas. Occurs only
    /// in a [`SourceHistory`].
    Registry(String),
    /// The name of a copy that was deleted. A mirror that copies the topic again gets the `RepeatedCopy` marker. The entry
    /// ends when a later copy becomes writable. Occurs only in a [`SourceHistory`].
    DeletedCopy(String),
    /// Records that a deleted mirror had `--keep-longer`. The entry ends with the next promotion. Occurs only in a
    /// [`SourceHistory`].
    KeepLonger,
    /// A name in the `--exclude-settings` of a deleted mirror. Occurs only in a [`SourceHistory`].
    ExcludedSetting(String),
    /// The name of a topic that this mirror had when the topic was last deleted. While the mirror selects the name, no
    /// other mirror of its source copies it. Requires metadata format level 8.
    ReservedName(String),
    /// Records that a deleted mirror had `--no-acls`. This entry and the next end with the next promotion, and occur only
    /// in a [`SourceHistory`].
    NoAcls,
    /// The `--exclude-topics` pattern of a deleted mirror.
    ExcludedTopics(String),
}

impl CopiedRule {
    /// Returns the grant that this entry records, if an operator has deleted it.
    pub fn revoked_grant(&self, image: &MetadataImage) -> Option<&Acl> {
        let (Self::Acl(acl) | Self::RevokedGrant(acl)) = self else { return None };
        (acl.permission == Permission::Allow && !image.security().acls.contains(acl)).then_some(acl)
    }
}

/// The entity to which a quota or setting that a mirror copied belongs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ValueOwner {
    /// The copied value is a quota of this client entity.
    Clients(QuotaEntity),
    /// The copied value is a setting of this group.
    Group(String),
}

/// The reason why the offsets that a group has committed in the target cluster may make it skip records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OffsetConflict {
    /// The group has committed offsets in both the mirror's source and target clusters, in an unknown order.
    /// The conflict ends when the group continues only in the target.
    BothSides,
    /// The group consumed in the mirror's target cluster, stopped there, and continued in the source cluster.
    Returned,
    /// `highwater mirror resume --truncate` dropped records that the group had already read.
    Truncated,
    /// The group was last seen running at the source, but has not committed there in this topic. This and all later
    /// variants require metadata format level 8.
    LastSeenAtSource,
    /// No controller has observed the group's move, so the group may have committed at the source afterwards.
    Unobserved,
}

/// The groups whose offsets in a mirror's target cluster may make them skip records, with the reason, keyed by
/// group id and topic name.
pub type OffsetConflicts = SortedMap<(String, String), OffsetConflict>;

/// A metadata record that changes the state of mirrors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorRecord {
    /// Creates, updates or (with `None`) deletes the named mirror. Its topics must be released before it is
    /// deleted.
    Mirror(String, Option<Box<Mirror>>),
    /// Sets a topic's mirroring state, or (with `None`) releases the topic from its mirror.
    Topic(TopicId, Option<Box<MirrorTopic>>),
    /// Adds (`true`) or removes (`false`) one `CopiedRule` entry of the named mirror, such as the entry for an
    /// ACL that the mirror has copied.
    Rule(String, CopiedRule, bool),
    /// Replaces the options of the named mirror. This and all later variants require metadata format level 7.
    Options(String, Box<MirrorOptions>),
    /// Replaces a mirror topic's list of offsets that the source cluster deleted before they were copied. The
    /// list is sorted by partition.
    Missed(TopicId, Vec<MissedOffsets>),
    /// Replaces the named mirror's list of groups whose offsets in the target cluster may make them skip
    /// records.
    #[serde(rename = "Doubts")]
    OffsetConflicts(String, OffsetConflicts),
    /// Replaces the list of a mirror topic's partitions that have stopped copying, with the reasons. The list
    /// is sorted by partition.
    Stopped(TopicId, Vec<(PartitionIndex, MirrorStop)>),
    /// Changes the history of a source cluster. Requires metadata format level 8.
    Source(Box<SourceRecord>),
}

/// Describes the mirror that copies into a topic, for computing the topic's effective settings. A topic has a
/// role only while producers may not write to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorRole {
    /// The name of the mirror that writes to the topic.
    pub name: String,
    /// Whether a promotion or failover is in progress, so that producers will soon be able to write.
    pub is_becoming_writable: bool,
    /// Whether the target cluster applies its own retention to the mirrored topic, instead of deleting records
    /// when the source cluster does.
    pub has_local_retention: bool,
}

/// The part of the metadata image that describes all mirrors and their topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MirrorsImage {
    by_name: CowMap<String, Arc<Mirror>>,
    topics: CowMap<TopicId, Arc<MirrorTopic>>,
    rules: CowMap<(String, CopiedRule), ()>,
    history: SourceHistory,
    // The following four maps store no entry whose value equals the default.
    options: CowMap<String, Arc<MirrorOptions>>,
    missed: CowMap<TopicId, Arc<Vec<MissedOffsets>>>,
    offset_conflicts: CowMap<String, Arc<OffsetConflicts>>,
    stopped: CowMap<TopicId, Arc<Vec<(PartitionIndex, MirrorStop)>>>,
}

impl MetadataImage {
    /// Whether the finalized metadata format level allows [mirror options](MirrorOptions), records of offsets
    /// that a source deleted before they were copied, and the comparison of groups' offsets between source and
    /// target.
    pub fn supports_mirror_options(&self) -> bool {
        self.feature_level(FORMAT_FEATURE) >= FORMAT_MIRROR_OPTIONS
    }
}

/// The policy by which a setting of a mirror topic follows the setting at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingRule {
    /// The mirror topic's setting always has the source cluster's value, and cannot be changed in the target
    /// cluster.
    Follows,
    /// The mirror topic's setting is a retention or compaction limit that either the source or the target
    /// cluster may raise, but neither may lower.
    IncreaseOnly,
    /// The setting is copied from the source when the topic is created. After that, the target cluster controls
    /// it.
    Once,
    /// The operator has excluded the setting from copying.
    Excluded,
    /// The setting refers to one cluster's brokers or object store, so each cluster has its own value.
    Local,
}

impl SettingRule {
    /// The topic settings that determine which records are deleted.
    pub const DELETION_SETTINGS: [&str; 6] = [
        "cleanup.policy",
        "delete.retention.ms",
        "max.compaction.lag.ms",
        "min.compaction.lag.ms",
        "retention.bytes",
        "retention.ms",
    ];

    /// Whether a mirror topic that relies on the target cluster's default for a setting must keep the `old`
    /// value when that default changes to `new`. `true` for any change to a setting copied from the source,
    /// except that an increase-only limit may rise. `false` for settings that are not copied.
    pub fn should_retain_old_default(self, old: &str, new: &str) -> bool {
        match self {
            Self::Follows | Self::Once => old != new,
            Self::IncreaseOnly => is_lower_limit(new, old),
            Self::Excluded | Self::Local => false,
        }
    }

    /// Returns the policy by which a mirror topic's setting `name` follows the source cluster.
    /// `has_local_retention` indicates whether the target cluster applies its own retention to the topic.
    pub fn for_setting(name: &str, has_local_retention: bool, options: &MirrorOptions) -> Self {
        let is_local = name.ends_with(".throttled.replicas")
            || name.starts_with("remote.")
            || name.starts_with("local.retention.");
        match name {
            _ if is_local => Self::Local,
            _ if options.excluded_settings.iter().any(|excluded| excluded == name) => Self::Excluded,
            // Operators lower these settings to empty a topic, which must not affect a copy with its own
            // retention.
            "retention.ms" | "retention.bytes" | "min.compaction.lag.ms" | "max.compaction.lag.ms"
                if has_local_retention =>
            {
                Self::IncreaseOnly
            }
            "cleanup.policy" if has_local_retention => Self::Once,
            _ if name.starts_with("highwater.") => Self::Once,
            _ => Self::Follows,
        }
    }
}

/// Whether `value` is a lower [retention or compaction limit](SettingRule::IncreaseOnly) than `other`. A
/// negative or unparsable value means unlimited.
pub fn is_lower_limit(value: &str, other: &str) -> bool {
    let limit = |text: &str| text.trim().parse::<u64>().unwrap_or(u64::MAX);
    limit(value) < limit(other)
}

impl MirrorPhase {
    /// Whether the topic has been promoted or failed over, so that producers write to it.
    pub const fn is_writable(&self) -> bool {
        matches!(self, Self::Promoted(_) | Self::FailedOver(_))
    }
}

impl MirrorsImage {
    /// Whether the cluster has no mirrors.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Returns what the cluster remembers of deleted mirrors and deleted copies.
    pub const fn history(&self) -> &SourceHistory {
        &self.history
    }

    /// Returns the mirror with this name.
    pub fn get(&self, name: &str) -> Option<&Arc<Mirror>> {
        self.by_name.get(name)
    }

    /// Iterates over all mirrors in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Arc<Mirror>)> {
        self.by_name.iter().map(|(name, mirror)| (name.as_str(), mirror))
    }

    /// Returns the mirroring state of a topic that a mirror created. The state remains after a promotion, until
    /// the mirror is deleted.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<MirrorTopic>> {
        self.topics.get(&id)
    }

    /// Iterates over the topics of the named mirror.
    pub fn topics_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (TopicId, &'a Arc<MirrorTopic>)> {
        self.topics.iter().filter(move |(_, topic)| topic.mirror == name).map(|(id, topic)| (*id, topic))
    }

    /// Iterates over all `CopiedRule` entries of the named mirror, such as those for the ACLs, quotas and
    /// settings that it has copied.
    pub fn rules_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a CopiedRule> {
        self.rules.iter().filter(move |((mirror, _), ())| mirror == name).map(|((_, rule), ())| rule)
    }

    /// Returns the options of the named mirror, or the defaults if none are set.
    pub fn options(&self, name: &str) -> Arc<MirrorOptions> {
        self.options.get(name).cloned().unwrap_or_default()
    }

    /// Returns the offsets that the source deleted before they were copied into a mirror topic, sorted by
    /// partition.
    pub fn missed_offsets(&self, id: TopicId) -> &[MissedOffsets] {
        self.missed.get(&id).map_or(&[], |missed| missed)
    }

    /// Returns the partitions of a mirror topic that have stopped copying, with the reasons, sorted by
    /// partition.
    pub fn stopped_partitions(&self, id: TopicId) -> &[(PartitionIndex, MirrorStop)] {
        self.stopped.get(&id).map_or(&[], |stopped| stopped)
    }

    /// Returns the names of the other mirrors that have the same source cluster as the named mirror.
    pub fn siblings<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let source = self.get(name).map(|mirror| &mirror.cluster_id);
        self.iter()
            .filter(move |(other, sibling)| *other != name && Some(&sibling.cluster_id) == source)
            .map(|(other, _)| other)
    }

    /// Whether the named mirror may only add, and never remove, what belongs to no single topic, such as quotas.
    /// Dismantling the source must not remove what migrated applications need.
    pub fn is_add_only(&self, name: &str) -> bool {
        self.get(name).is_some_and(|mirror| self.has_migrated_from(&mirror.cluster_id))
    }

    /// Whether the named mirror has the option `--standby`.
    pub fn is_standby(&self, name: &str) -> bool {
        self.rules.contains_key(&(name.to_owned(), CopiedRule::Standby))
    }

    /// Whether any mirror of this source cluster is known to have made a topic writable.
    pub fn has_migrated_from(&self, cluster_id: &str) -> bool {
        self.history.migrated_names(cluster_id).next().is_some()
            || self.iter().filter(|(_, mirror)| mirror.cluster_id == cluster_id).any(|(name, _)| {
                self.rules.contains_key(&(name.to_owned(), CopiedRule::AddOnly))
                    || self.topics_of(name).any(|(_, copy)| copy.phase.is_writable())
            })
    }

    /// Returns the groups and topics for which the offsets in the named mirror's target cluster may make the
    /// group skip records, with the reasons.
    pub fn offset_conflicts(&self, name: &str) -> Arc<OffsetConflicts> {
        self.offset_conflicts.get(name).cloned().unwrap_or_default()
    }

    /// Returns the facts about a topic's mirror that affect the topic's effective settings, as long as
    /// producers may not write to the topic. Returns `None` for ordinary, promoted and failed-over topics.
    pub fn role_of(&self, id: TopicId) -> Option<MirrorRole> {
        let topic = self.topic(id).filter(|topic| !topic.phase.is_writable())?;
        Some(MirrorRole {
            name: topic.mirror.clone(),
            is_becoming_writable: topic.phase != MirrorPhase::Copying,
            has_local_retention: self.get(&topic.mirror).is_some_and(|mirror| mirror.has_local_retention),
        })
    }

    /// Whether a position with this leader epoch belongs to an earlier topic of the same name. A copy that awaits its
    /// promotion has no record of a promoted epoch, so the consumer has kept the position across a rollback.
    pub fn is_position_from_deleted_topic(&self, id: TopicId, leader_epoch: LeaderEpoch) -> bool {
        crate::replica::is_promoted(leader_epoch)
            && self.topic(id).is_some_and(|topic| topic.phase == MirrorPhase::Copying)
    }

    pub(super) fn replay(&mut self, record: &MirrorRecord) {
        match record {
            MirrorRecord::Mirror(name, Some(mirror)) => {
                self.by_name.insert(name.clone(), Arc::new((**mirror).clone()));
            }
            MirrorRecord::Mirror(name, None) => {
                self.by_name.remove(name.as_str());
                self.options.remove(name.as_str());
                self.offset_conflicts.remove(name.as_str());
                for rule in Vec::from_iter(self.rules_of(name).cloned()) {
                    self.rules.remove(&(name.clone(), rule));
                }
            }
            MirrorRecord::Topic(id, Some(topic)) => {
                self.topics.insert(*id, Arc::new((**topic).clone()));
            }
            MirrorRecord::Topic(id, None) => self.release_topic(*id),
            MirrorRecord::Source(record) => self.history.replay(record),
            MirrorRecord::Rule(name, rule, true) => {
                self.rules.insert((name.clone(), rule.clone()), ());
            }
            MirrorRecord::Rule(name, rule, false) => {
                self.rules.remove(&(name.clone(), rule.clone()));
            }
            MirrorRecord::Options(name, options) => set_or_remove(&mut self.options, name, &**options),
            MirrorRecord::Missed(id, missed) => set_or_remove(&mut self.missed, id, missed),
            MirrorRecord::OffsetConflicts(name, groups) => {
                set_or_remove(&mut self.offset_conflicts, name, groups);
            }
            MirrorRecord::Stopped(id, stopped) => set_or_remove(&mut self.stopped, id, stopped),
        }
    }

    pub(super) fn remove_topic(&mut self, id: TopicId) {
        self.release_topic(id);
        self.history.replay(&SourceRecord::Topic(id, None));
    }

    fn release_topic(&mut self, id: TopicId) {
        self.topics.remove(&id);
        self.missed.remove(&id);
        self.stopped.remove(&id);
    }

    /// Returns the metadata records that transform the mirrors and mirror topics in `before` into these.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<MirrorRecord> {
        let mut records = Vec::new();
        for (name, mirror) in self.iter() {
            if before.get(name) != Some(mirror) {
                records.push(MirrorRecord::Mirror(name.to_owned(), Some(Box::new((**mirror).clone()))));
            }
            if before.options(name) != self.options(name) {
                records.push(MirrorRecord::Options(name.to_owned(), Box::new((*self.options(name)).clone())));
            }
            if before.offset_conflicts(name) != self.offset_conflicts(name) {
                records.push(MirrorRecord::OffsetConflicts(
                    name.to_owned(),
                    (*self.offset_conflicts(name)).clone(),
                ));
            }
        }
        for (id, topic) in self.topics.iter() {
            if before.topic(*id) != Some(topic) {
                records.push(MirrorRecord::Topic(*id, Some(Box::new((**topic).clone()))));
            }
            if before.missed_offsets(*id) != self.missed_offsets(*id) {
                records.push(MirrorRecord::Missed(*id, self.missed_offsets(*id).to_vec()));
            }
            if before.stopped_partitions(*id) != self.stopped_partitions(*id) {
                records.push(MirrorRecord::Stopped(*id, self.stopped_partitions(*id).to_vec()));
            }
        }
        for (id, _) in before.topics.iter() {
            if self.topic(*id).is_none() {
                records.push(MirrorRecord::Topic(*id, None));
            }
        }
        for (from, to, is_added) in [(before, self, true), (self, before, false)] {
            for (key, ()) in to.rules.iter() {
                if !from.rules.contains_key(key) {
                    records.push(MirrorRecord::Rule(key.0.clone(), key.1.clone(), is_added));
                }
            }
        }
        for (name, _) in before.iter() {
            if self.get(name).is_none() {
                records.push(MirrorRecord::Mirror(name.to_owned(), None));
            }
        }
        let history = self.history.changes_since(&before.history);
        records.extend(history.into_iter().map(|record| MirrorRecord::Source(Box::new(record))));
        records
    }

    pub(super) fn assert_invariants(&self, has_topic: impl Fn(TopicId) -> bool) {
        for (id, topic) in self.topics.iter() {
            assert!(has_topic(*id), "a mirror topic exists");
            assert!(self.get(&topic.mirror).is_some(), "a mirror topic has its mirror");
        }
        let mut names = self
            .options
            .iter()
            .map(|(name, _)| name)
            .chain(self.offset_conflicts.iter().map(|(name, _)| name));
        assert!(
            names.all(|name| self.get(name).is_some()),
            "options and offset conflicts belong to an existing mirror"
        );
        assert!(
            self.missed.iter().all(|(id, _)| self.topic(*id).is_some()),
            "only mirror topics miss offsets"
        );
        assert!(self.stopped.iter().all(|(id, _)| self.topic(*id).is_some()), "only mirror topics stop");
    }
}

/// Stores `value` under `key`, or removes the entry if `value` equals the default.
fn set_or_remove<K: Clone + Ord, V: Clone + Default + PartialEq>(
    map: &mut CowMap<K, Arc<V>>,
    key: &K,
    value: &V,
) {
    if *value == V::default() {
        map.remove(key);
    } else {
        map.insert(key.clone(), Arc::new(value.clone()));
    }
}
