//! Mirrors in the metadata: which topics are copies of another cluster's, and how that cluster is reached.
//!
//! The crate `highwater-mirror` decides what is written here.

use super::cow_map::CowMap;
use super::features::{FORMAT_FEATURE, FORMAT_MIRROR_OPTIONS};
use super::image::MetadataImage;
use super::mirror_stop::MirrorStop;
use super::records::QuotaEntity;
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::security::{Acl, Secret};
use crate::sorted::SortedMap;
use crate::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A live copy of another cluster, its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// Brokers of the source, as `host:port`, separated by commas.
    pub bootstrap: String,
    /// The client's settings for TLS and login, in postcard.
    pub client: Secret,
    /// The source's id. Another cluster at the same address is not copied.
    pub cluster_id: String,
    /// A regular expression for the whole names of the topics to copy.
    pub topics: String,
    /// The same for groups.
    pub groups: String,
    /// Whether ACLs and quotas are copied.
    pub copies_rules: bool,
    /// Whether our own retention deletes records, instead of the source's.
    pub keeps_longer: bool,
    /// The most that one broker of ours fetches.
    pub bytes_per_second_max: Option<u64>,
    /// How often topics, settings and the offsets of groups are copied.
    pub interval_ms: u32,
    /// Whether nothing at all is copied for now.
    pub is_paused: bool,
    /// The schema registry of the source, if it is copied. Its login is among the client's settings.
    pub schemas_url: Option<String>,
}

/// The options of a mirror that need [level 7](MetadataImage::takes_mirror_options).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorOptions {
    /// A regular expression for the topics that stay behind although [`Mirror::topics`] matches them. It may be empty.
    pub excluded_topics: String,
    /// The same for groups.
    pub excluded_groups: String,
    /// The same for ACLs, by their principals or by the names of their resources.
    pub excluded_acls: String,
    /// The settings of topics and groups that this cluster decides by itself.
    pub excluded_settings: Vec<String>,
    /// Whether its topics are tiered here.
    pub tiers: bool,
}

/// The offsets of one partition that the source deleted before they were copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedOffsets {
    pub partition: PartitionIndex,
    /// How many, without those that the operator has accepted.
    pub count: i64,
    /// The last such offsets: the first, and the one behind the last.
    pub last: (Offset, Offset),
}

/// A topic that a mirror has created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopic {
    /// The mirror's name.
    pub mirror: String,
    /// The topic's id at the source; zero if the source has no ids.
    pub source_id: TopicId,
    /// Who writes to it.
    pub phase: MirrorPhase,
    /// Whether its records are not copied for now.
    pub is_paused: bool,
    /// Whether the mirror has denied writes at the source by an ACL. That rule must not be copied.
    pub is_fenced: bool,
    /// Rises with each `resume`, so that stopped partitions try again.
    pub attempt: u32,
    /// When all partitions had everything, at least. It is renewed only now and then. `None` after the operator has accepted
    /// that tombstones may be missing.
    pub current_at: Option<Timestamp>,
    /// The last cut that the operator has ordered in each partition.
    pub cuts: Vec<MirrorCut>,
}

/// Who writes to a mirror topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorPhase {
    /// The mirror alone.
    Copying,
    /// The mirror, while `promote` waits. Producers are told to try again.
    Promoting,
    /// Nobody, while `failover` asks what is missing. Producers are told to try again.
    FailingOver,
    /// Producers. Nothing was missing, and the partitions had these ends.
    Promoted(Vec<Offset>),
    /// Producers. Records of the source may be missing. The partitions had these ends, as far as their leaders told.
    FailedOver(Vec<Option<Offset>>),
}

/// An order to cut a partition's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorCut {
    pub partition: PartitionIndex,
    /// The leader epoch that began with the order. A log that has batches of it, or of a later one, was cut already.
    pub leader_epoch: LeaderEpoch,
    /// The new end.
    pub to: Offset,
}

/// A rule that a mirror has brought. Only those are removed when the source removes them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CopiedRule {
    Acl(Acl),
    /// One quota of some clients, by its key.
    Quota(QuotaEntity, String),
    /// A quota or a group's setting, by its key, with the value that was copied. Another value was set here. From level 7 on.
    Value(ValueOwner, String, String),
    /// The rule that it [only adds](Mirrors::only_adds), left to it by a deleted mirror of the same source. From level 7 on.
    OnlyAdds,
    /// A deleted mirror of the same source has let producers into this topic. From level 7 on.
    Promoted(TopicId),
    /// This group consumes this topic here, so the source cannot take its permissions away. From level 7 on.
    Consumer(String, TopicId),
    /// Its topics rely on this cluster's default for this setting, which had this value. From level 7 on.
    Default(String, String),
}

/// Whose value a mirror has copied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ValueOwner {
    /// It is a quota of these clients.
    Clients(QuotaEntity),
    /// It is a setting of this group.
    Group(String),
}

/// Why the offsets that a group has committed here may make it skip records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Doubt {
    /// It has committed in both clusters, in an unknown order. That ends when it goes on only here.
    BothSides,
    /// It has stopped here, and gone on at the source.
    Returned,
    /// `resume --truncate` has dropped records that it had read.
    Truncated,
}

/// The doubts by group and topic.
pub type Doubts = SortedMap<(String, String), Doubt>;

/// A change of the mirrors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorRecord {
    /// The mirror of this name was created, changed or deleted. Its topics are released before.
    Mirror(String, Option<Box<Mirror>>),
    /// A topic belongs to a mirror, or no longer.
    Topic(TopicId, Option<Box<MirrorTopic>>),
    /// The mirror of this name has brought a rule, or no longer answers for it.
    Rule(String, CopiedRule, bool),
    /// The mirror of this name has other options. This kind and the following ones need level 7.
    Options(String, Box<MirrorOptions>),
    /// All that a mirror topic has missed, in the order of its partitions.
    Missed(TopicId, Vec<MissedOffsets>),
    /// All doubts about the groups of the mirror of this name.
    Doubts(String, Doubts),
    /// All partitions of a mirror topic that have stopped, in order.
    Stopped(TopicId, Vec<(PartitionIndex, MirrorStop)>),
}

/// What a mirror topic's settings have to say of its mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorRole {
    /// The mirror's name.
    pub name: String,
    /// Whether producers will soon be let in.
    pub is_opening: bool,
    /// Whether our own retention deletes records.
    pub keeps_longer: bool,
}

/// All mirrors of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Mirrors {
    by_name: CowMap<String, Arc<Mirror>>,
    topics: CowMap<TopicId, Arc<MirrorTopic>>,
    rules: CowMap<(String, CopiedRule), ()>,
    // These four have no entry that is equal to the default.
    options: CowMap<String, Arc<MirrorOptions>>,
    missed: CowMap<TopicId, Arc<Vec<MissedOffsets>>>,
    doubts: CowMap<String, Arc<Doubts>>,
    stopped: CowMap<TopicId, Arc<Vec<(PartitionIndex, MirrorStop)>>>,
}

impl MetadataImage {
    /// Whether mirrors can have [options](MirrorOptions), remember what they have missed, and compare the offsets of groups.
    pub fn takes_mirror_options(&self) -> bool {
        self.level(FORMAT_FEATURE) >= FORMAT_MIRROR_OPTIONS
    }
}

/// How a setting of a mirror topic follows its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingRule {
    /// It has the source's value, and cannot be changed here.
    Follows,
    /// It is a limit of retention or compaction that only rises, by the source or here.
    OnlyRises,
    /// It gets the source's value when the topic is created, and is this cluster's from then on.
    Once,
    /// The operator has excluded it.
    Excluded,
    /// It speaks of one cluster's brokers or object store, so each cluster keeps its own.
    Local,
}

impl SettingRule {
    /// The settings that decide which records are deleted.
    pub const DELETING: [&str; 6] = [
        "cleanup.policy",
        "delete.retention.ms",
        "max.compaction.lag.ms",
        "min.compaction.lag.ms",
        "retention.bytes",
        "retention.ms",
    ];

    /// Whether a mirror topic keeps the `old` value when this cluster gets a `new` default.
    pub fn resists_default(self, old: &str, new: &str) -> bool {
        match self {
            Self::Follows | Self::Once => old != new,
            Self::OnlyRises => keeps_less(new, old),
            Self::Excluded | Self::Local => false,
        }
    }

    /// The rule for the setting of this name.
    pub fn of(name: &str, keeps_longer: bool, options: &MirrorOptions) -> Self {
        let is_local = name.ends_with(".throttled.replicas")
            || name.starts_with("remote.")
            || name.starts_with("local.retention.");
        match name {
            _ if is_local => Self::Local,
            _ if options.excluded_settings.iter().any(|excluded| excluded == name) => Self::Excluded,
            // People empty a topic by these, and that must not reach a copy that keeps records longer.
            "retention.ms" | "retention.bytes" | "min.compaction.lag.ms" | "max.compaction.lag.ms"
                if keeps_longer =>
            {
                Self::OnlyRises
            }
            "cleanup.policy" if keeps_longer => Self::Once,
            _ if name.starts_with("highwater.") => Self::Once,
            _ => Self::Follows,
        }
    }
}

/// Whether a value of a [limit](SettingRule::OnlyRises) keeps less than another one. A negative one is no limit.
pub fn keeps_less(value: &str, other: &str) -> bool {
    let limit = |text: &str| text.trim().parse::<u64>().unwrap_or(u64::MAX);
    limit(value) < limit(other)
}

impl MirrorPhase {
    /// Whether producers write to the topic.
    pub const fn is_own(&self) -> bool {
        matches!(self, Self::Promoted(_) | Self::FailedOver(_))
    }
}

impl Mirrors {
    /// Whether there is no mirror.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The mirror of this name.
    pub fn get(&self, name: &str) -> Option<&Arc<Mirror>> {
        self.by_name.get(name)
    }

    /// All mirrors, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Arc<Mirror>)> {
        self.by_name.iter().map(|(name, mirror)| (name.as_str(), mirror))
    }

    /// What is known of a topic that a mirror has created. It stays after a promotion, until the mirror is deleted.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<MirrorTopic>> {
        self.topics.get(&id)
    }

    /// The topics of one mirror.
    pub fn topics_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (TopicId, &'a Arc<MirrorTopic>)> {
        self.topics.iter().filter(move |(_, topic)| topic.mirror == name).map(|(id, topic)| (*id, topic))
    }

    /// The rules that one mirror has brought.
    pub fn rules_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a CopiedRule> {
        self.rules.iter().filter(move |((mirror, _), ())| mirror == name).map(|((_, rule), ())| rule)
    }

    /// The options of one mirror.
    pub fn options(&self, name: &str) -> Arc<MirrorOptions> {
        self.options.get(name).cloned().unwrap_or_default()
    }

    /// What a mirror topic has missed, in the order of its partitions.
    pub fn missed(&self, id: TopicId) -> &[MissedOffsets] {
        self.missed.get(&id).map_or(&[], |missed| missed)
    }

    /// The partitions of a mirror topic that have stopped, in order.
    pub fn stopped(&self, id: TopicId) -> &[(PartitionIndex, MirrorStop)] {
        self.stopped.get(&id).map_or(&[], |stopped| stopped)
    }

    /// The other mirrors that have the same source as this one.
    pub fn siblings<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let source = self.get(name).map(|mirror| &mirror.cluster_id);
        self.iter()
            .filter(move |(other, it)| *other != name && Some(&it.cluster_id) == source)
            .map(|(other, _)| other)
    }

    /// Whether applications have moved here from this mirror's source, by any mirror. Taking the old cluster apart must not take
    /// their ACLs, quotas and schemas away then.
    pub fn only_adds(&self, name: &str) -> bool {
        self.siblings(name).chain([name]).any(|mirror| {
            self.rules.contains_key(&(mirror.to_owned(), CopiedRule::OnlyAdds))
                || self.topics_of(mirror).any(|(_, copy)| copy.phase.is_own())
        })
    }

    /// The doubts about the groups of one mirror.
    pub fn doubts(&self, name: &str) -> Arc<Doubts> {
        self.doubts.get(name).cloned().unwrap_or_default()
    }

    /// The mirror that alone writes to a topic, if one does.
    pub fn role_of(&self, id: TopicId) -> Option<MirrorRole> {
        let topic = self.topic(id).filter(|topic| !topic.phase.is_own())?;
        Some(MirrorRole {
            name: topic.mirror.clone(),
            is_opening: topic.phase != MirrorPhase::Copying,
            keeps_longer: self.get(&topic.mirror).is_some_and(|mirror| mirror.keeps_longer),
        })
    }

    pub(super) fn replay(&mut self, record: &MirrorRecord) {
        match record {
            MirrorRecord::Mirror(name, Some(mirror)) => {
                self.by_name.insert(name.clone(), Arc::new((**mirror).clone()));
            }
            MirrorRecord::Mirror(name, None) => {
                self.by_name.remove(name.as_str());
                self.options.remove(name.as_str());
                self.doubts.remove(name.as_str());
                for rule in Vec::from_iter(self.rules_of(name).cloned()) {
                    self.rules.remove(&(name.clone(), rule));
                }
            }
            MirrorRecord::Topic(id, Some(topic)) => {
                self.topics.insert(*id, Arc::new((**topic).clone()));
            }
            MirrorRecord::Topic(id, None) => self.topic_is_gone(*id),
            MirrorRecord::Rule(name, rule, true) => {
                self.rules.insert((name.clone(), rule.clone()), ());
            }
            MirrorRecord::Rule(name, rule, false) => {
                self.rules.remove(&(name.clone(), rule.clone()));
            }
            MirrorRecord::Options(name, options) => set(&mut self.options, name, &**options),
            MirrorRecord::Missed(id, missed) => set(&mut self.missed, id, missed),
            MirrorRecord::Doubts(name, groups) => set(&mut self.doubts, name, groups),
            MirrorRecord::Stopped(id, stopped) => set(&mut self.stopped, id, stopped),
        }
    }

    pub(super) fn topic_is_gone(&mut self, id: TopicId) {
        self.topics.remove(&id);
        self.missed.remove(&id);
        self.stopped.remove(&id);
    }

    /// Records that lead from `before` to this state.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<MirrorRecord> {
        let mut records = Vec::new();
        for (name, mirror) in self.iter() {
            if before.get(name) != Some(mirror) {
                records.push(MirrorRecord::Mirror(name.to_owned(), Some(Box::new((**mirror).clone()))));
            }
            if before.options(name) != self.options(name) {
                records.push(MirrorRecord::Options(name.to_owned(), Box::new((*self.options(name)).clone())));
            }
            if before.doubts(name) != self.doubts(name) {
                records.push(MirrorRecord::Doubts(name.to_owned(), (*self.doubts(name)).clone()));
            }
        }
        for (id, topic) in self.topics.iter() {
            if before.topic(*id) != Some(topic) {
                records.push(MirrorRecord::Topic(*id, Some(Box::new((**topic).clone()))));
            }
            if before.missed(*id) != self.missed(*id) {
                records.push(MirrorRecord::Missed(*id, self.missed(*id).to_vec()));
            }
            if before.stopped(*id) != self.stopped(*id) {
                records.push(MirrorRecord::Stopped(*id, self.stopped(*id).to_vec()));
            }
        }
        for (id, _) in before.topics.iter() {
            if self.topic(*id).is_none() {
                records.push(MirrorRecord::Topic(*id, None));
            }
        }
        for (from, to, is_there) in [(before, self, true), (self, before, false)] {
            for (key, ()) in to.rules.iter() {
                if !from.rules.contains_key(key) {
                    records.push(MirrorRecord::Rule(key.0.clone(), key.1.clone(), is_there));
                }
            }
        }
        for (name, _) in before.iter() {
            if self.get(name).is_none() {
                records.push(MirrorRecord::Mirror(name.to_owned(), None));
            }
        }
        records
    }

    pub(super) fn assert_invariants(&self, has_topic: impl Fn(TopicId) -> bool) {
        for (id, topic) in self.topics.iter() {
            assert!(has_topic(*id), "a mirror topic exists");
            assert!(self.get(&topic.mirror).is_some(), "a mirror topic has its mirror");
        }
        let mut names =
            self.options.iter().map(|(name, _)| name).chain(self.doubts.iter().map(|(name, _)| name));
        assert!(names.all(|name| self.get(name).is_some()), "options and groups have their mirror");
        assert!(
            self.missed.iter().all(|(id, _)| self.topic(*id).is_some()),
            "only mirror topics miss offsets"
        );
        assert!(self.stopped.iter().all(|(id, _)| self.topic(*id).is_some()), "only mirror topics stop");
    }
}

fn set<K: Clone + Ord, V: Clone + Default + PartialEq>(map: &mut CowMap<K, Arc<V>>, key: &K, value: &V) {
    if *value == V::default() {
        map.remove(key);
    } else {
        map.insert(key.clone(), Arc::new(value.clone()));
    }
}
