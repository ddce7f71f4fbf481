//! What the cluster remembers about each source cluster, beyond the lifetime of a mirror or of a copied topic.
//!
//! All records of this module require metadata format level [`FORMAT_REDUNDANCY`](super::FORMAT_REDUNDANCY).

use super::cow_map::CowMap;
use super::mirrors::CopiedRule;
use crate::ids::{Offset, PartitionIndex, TopicId};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The origin of a topic that a deleted mirror made writable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigratedTopic {
    /// The source's cluster id.
    pub cluster_id: String,
    /// The topic's id in the source cluster; zero if unknown.
    pub source_id: TopicId,
    /// Each partition's end offset at the promotion. Empty after a failover, or if unknown.
    pub ends: Vec<Offset>,
    /// Each partition's end offset at the failover, if its leader reported it. Empty after a promotion.
    pub failover_ends: Vec<Option<Offset>>,
}

/// The cluster in which a group committed offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CommitOrigin {
    /// The offsets that a migrated group left at the source. If they change, the group has returned there.
    Source,
    /// The offsets that a migrated group had in a copy when that copy was deleted.
    Target,
    /// The copied offsets of a group that had not run in a promoted topic when that topic was deleted. For any other
    /// deleted copy, the entry has no offsets, and only records that the group reads the topic at the source.
    Copied,
    /// Like `Target`, for offsets that are only reported, because restoring them could make the group skip records.
    Doubtful,
}

/// Identifies the saved offsets of one group in one topic of a source cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SavedOffsetsKey {
    /// The source's cluster id.
    pub cluster_id: String,
    /// The topic's id in the source cluster, so that the offsets never apply to a recreated topic.
    pub source_id: TopicId,
    /// The group's id.
    pub group: String,
    /// The cluster in which the group committed the offsets.
    pub origin: CommitOrigin,
}

/// What has become of saved offsets. Every state but `Pending` is final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SavedOffsetsState {
    /// The offsets wait for a new copy that has their records.
    Pending,
    /// The group has the offsets in the new copy.
    Restored,
    /// Discarded, because the group may have committed at the source since.
    GroupReturned,
    /// Discarded, because the group was already active in the new copy.
    GroupActive,
    /// Discarded, because the new copy became writable first.
    TopicWritable,
    /// Discarded, because the source ends before an offset.
    RecordsMissing,
    /// The group consumed the deleted copy, but had no offsets that were safe to keep.
    Unusable,
    /// The group left these offsets at the source in a promoted topic, and was then deleted in this cluster.
    GroupDeleted,
}

/// The saved offsets of one group in one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedOffsets {
    /// The id of the copy from which the offsets were saved or, in a final state, of the new copy.
    pub copy_id: TopicId,
    /// The topic's name.
    pub topic: String,
    /// Whether the offsets are still to be restored. An entry in a final state keeps them only for reports.
    pub state: SavedOffsetsState,
    /// Whether these are the start offsets of a share group.
    pub is_share: bool,
    /// When the offsets were saved. The oldest are evicted first.
    pub saved_at: Timestamp,
    /// The offset and commit metadata for each partition.
    pub offsets: SortedMap<PartitionIndex, (Offset, String)>,
}

/// A metadata record that changes a [`SourceHistory`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceRecord {
    /// Adds (`true`) or removes (`false`) an entry that a deleted mirror copied from the cluster with this id.
    Rule(String, CopiedRule, bool),
    /// Sets or removes the origin of a topic.
    Topic(TopicId, Option<MigratedTopic>),
    /// Sets or removes saved offsets.
    Offsets(SavedOffsetsKey, Option<SavedOffsets>),
}

/// The part of the metadata image that outlives mirrors, by source cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SourceHistory {
    rules: CowMap<(String, CopiedRule), ()>,
    topics: CowMap<TopicId, Arc<MigratedTopic>>,
    offsets: CowMap<SavedOffsetsKey, Arc<SavedOffsets>>,
}

impl SourceHistory {
    /// Returns the ids of all source clusters that have a history.
    pub fn cluster_ids(&self) -> SortedSet<&str> {
        let ids = self.rules.iter().map(|((id, _), ())| id);
        let ids = ids.chain(self.topics.values().map(|topic| &topic.cluster_id));
        ids.chain(self.offsets.iter().map(|(key, _)| &key.cluster_id)).map(String::as_str).collect()
    }

    /// Iterates over the entries of a cluster, such as the ACLs that its deleted mirrors copied.
    pub fn rules_of<'a>(&'a self, cluster_id: &'a str) -> impl Iterator<Item = &'a CopiedRule> {
        self.rules.iter().filter(move |((id, _), ())| id == cluster_id).map(|((_, rule), ())| rule)
    }

    /// Iterates over a cluster's [`CopiedRule::MigratedName`] entries.
    pub fn migrated_names<'a>(&'a self, cluster_id: &'a str) -> impl Iterator<Item = &'a str> {
        self.rules_of(cluster_id).filter_map(|rule| match rule {
            CopiedRule::MigratedName(name) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Whether `topic` is one of a cluster's [`Self::migrated_names`].
    pub fn has_migrated_name(&self, cluster_id: &str, topic: &str) -> bool {
        self.rules.contains_key(&(cluster_id.to_owned(), CopiedRule::MigratedName(topic.to_owned())))
    }

    /// Whether a cluster has a [`CopiedRule::FailedOverName`] entry for `topic`.
    pub fn has_failed_over_name(&self, cluster_id: &str, topic: &str) -> bool {
        self.rules.contains_key(&(cluster_id.to_owned(), CopiedRule::FailedOverName(topic.to_owned())))
    }

    /// Whether a cluster has a [`CopiedRule::RetiredName`] entry for `topic`.
    pub fn has_retired_name(&self, cluster_id: &str, topic: &str) -> bool {
        self.rules.contains_key(&(cluster_id.to_owned(), CopiedRule::RetiredName(topic.to_owned())))
    }

    /// Iterates over a cluster's [`CopiedRule::ExcludedAcls`] patterns.
    pub fn acl_exclusions<'a>(&'a self, cluster_id: &'a str) -> impl Iterator<Item = &'a str> {
        self.rules_of(cluster_id).filter_map(|rule| match rule {
            CopiedRule::ExcludedAcls(pattern) => Some(pattern.as_str()),
            _ => None,
        })
    }

    /// Returns the pattern of a cluster's [`CopiedRule::ExcludedGroups`] entry for `topic`.
    pub fn group_exclusion(&self, cluster_id: &str, topic: TopicId) -> Option<&str> {
        let first = (cluster_id.to_owned(), CopiedRule::ExcludedGroups(topic, String::new()));
        match self.rules.iter_from(&first).next()?.0 {
            (source, CopiedRule::ExcludedGroups(id, pattern)) if source == cluster_id && *id == topic => {
                Some(pattern)
            }
            _ => None,
        }
    }

    /// Returns the name and value of each of a cluster's [`CopiedRule::SavedSetting`] entries for `topic`.
    pub fn saved_settings(&self, cluster_id: &str, topic: &str) -> Vec<(&str, &str)> {
        let first =
            (cluster_id.to_owned(), CopiedRule::SavedSetting(topic.to_owned(), String::new(), String::new()));
        let settings = self.rules.iter_from(&first).map_while(|(key, ())| match key {
            (source, CopiedRule::SavedSetting(owner, name, value))
                if source == cluster_id && owner == topic =>
            {
                Some((name.as_str(), value.as_str()))
            }
            _ => None,
        });
        settings.collect()
    }

    /// Whether the last deletion of a copy of `topic` failed to save the groups' offsets.
    pub fn has_unsaved_offsets(&self, cluster_id: &str, topic: &str) -> bool {
        self.rules.contains_key(&(cluster_id.to_owned(), CopiedRule::UnsavedOffsets(topic.to_owned())))
    }

    /// Iterates over the offsets that groups had in deleted copies, for all source clusters.
    pub fn target_offsets(&self) -> impl Iterator<Item = (&SavedOffsetsKey, &SavedOffsets)> {
        self.all_offsets().filter(|(key, _)| key.origin == CommitOrigin::Target)
    }

    /// Iterates over the existing topics that deleted mirrors of a cluster made writable.
    pub fn topics_of<'a>(&'a self, cluster_id: &'a str) -> impl Iterator<Item = TopicId> {
        self.topics.iter().filter(move |(_, topic)| topic.cluster_id == cluster_id).map(|(id, _)| *id)
    }

    /// Returns the origin of a topic that a deleted mirror made writable.
    pub fn topic(&self, id: TopicId) -> Option<&MigratedTopic> {
        self.topics.get(&id).map(|topic| &**topic)
    }

    /// Whether a deleted mirror of this cluster made the topic writable.
    pub fn is_migrated_from(&self, id: TopicId, cluster_id: &str) -> bool {
        self.topic(id).is_some_and(|topic| topic.cluster_id == cluster_id)
    }

    /// Returns the offsets that are saved under `key`.
    pub fn offsets(&self, key: &SavedOffsetsKey) -> Option<&SavedOffsets> {
        self.offsets.get(key).map(|saved| &**saved)
    }

    /// Iterates over the saved offsets of all source clusters.
    pub fn all_offsets(&self) -> impl Iterator<Item = (&SavedOffsetsKey, &SavedOffsets)> {
        self.offsets.iter().map(|(key, saved)| (key, &**saved))
    }

    pub(super) fn replay(&mut self, record: &SourceRecord) {
        match record.clone() {
            SourceRecord::Rule(id, rule, is_present) => {
                set(&mut self.rules, (id, rule), is_present.then_some(()));
            }
            SourceRecord::Topic(id, topic) => set(&mut self.topics, id, topic.map(Arc::new)),
            SourceRecord::Offsets(key, saved) => set(&mut self.offsets, key, saved.map(Arc::new)),
        }
    }

    /// Returns the records that transform `before` into this history.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<SourceRecord> {
        let rules = changes(&before.rules, &self.rules)
            .map(|((id, rule), value)| SourceRecord::Rule(id, rule, value.is_some()));
        let topics = changes(&before.topics, &self.topics)
            .map(|(id, topic)| SourceRecord::Topic(id, topic.map(Arc::unwrap_or_clone)));
        let offsets = changes(&before.offsets, &self.offsets)
            .map(|(key, saved)| SourceRecord::Offsets(key, saved.map(Arc::unwrap_or_clone)));
        rules.chain(topics).chain(offsets).collect()
    }
}

fn set<K: Clone + Ord, V: Clone>(map: &mut CowMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// Iterates over the keys whose values differ, each with its value in `after`.
fn changes<'a, K: Clone + Ord, V: Clone + PartialEq>(
    before: &'a CowMap<K, V>,
    after: &'a CowMap<K, V>,
) -> impl Iterator<Item = (K, Option<V>)> {
    let removed = before.iter().filter(move |(key, _)| !after.contains_key(*key));
    let changed = after.iter().filter(move |(key, value)| before.get(*key) != Some(*value));
    removed.chain(changed).map(move |(key, _)| (key.clone(), after.get(key).cloned()))
}
