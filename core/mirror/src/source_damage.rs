//! Recognizes a source that has lost its data, for example because it restarted with an empty or an old disk.
//!
//! Such a source has the same cluster id, so its missing ACLs, quotas, subjects and offsets look like an operator's deletions.
//! Following them would destroy the standby when it is needed. Only the copied logs show the difference.

use crate::finding::{DAMAGE_SUSPECTED, FindingVerdict, MirrorFinding};
use crate::message::GroupOffsets;
use crate::plan::{format_name_list, mirrored_topics};
use crate::promotion::SourceEnds;
use crate::status::{MirrorStop, PartitionReports};
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{Offset, TopicId, TopicPartition};
use highwater_core::metadata::{CopiedRule, MetadataImage, MirrorRecord, Record, SourceRecord, Topic};
use highwater_core::security::SecurityRecord;
use highwater_core::sorted::{SortedMap, SortedSet};

/// The end offsets of the source's topics by name, with `None` for a topic that does not exist there. A topic that could
/// not be read has no entry.
pub type OriginalTopics = SortedMap<String, Option<SourceEnds>>;

/// What the source has lost of the topics that are being copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceDamage {
    /// The copies whose originals the source has deleted or recreated.
    lost_topics: SortedSet<String>,
    /// Whether `lost_topics` includes every copy of the mirror.
    has_lost_all_topics: bool,
    /// The copies whose originals lack the last copied records, or have other records at their offsets.
    rewound_topics: SortedSet<String>,
}

impl SourceDamage {
    /// Compares the copies of `mirror` with their `originals`, which must be newer than `reports`.
    pub fn find(
        image: &MetadataImage,
        mirror: &str,
        reports: &PartitionReports,
        originals: &OriginalTopics,
    ) -> Self {
        let mut damage = Self { rewound_topics: diverged_topics(image, mirror), ..Self::default() };
        let mut copies = mirrored_topics(image, mirror);
        copies.retain(|(_, copy)| !copy.phase.is_writable());
        for (topic, copy) in &copies {
            let Some(original) = originals.get(&*topic.name) else { continue };
            let is_same_topic = |it: &&SourceEnds| it.id == copy.source_id || copy.source_id == TopicId::ZERO;
            match original.as_ref().filter(is_same_topic) {
                None => damage.lost_topics.extend([topic.name.to_string()]),
                Some(ends) if ends_before_copy(ends, topic, reports) => {
                    damage.rewound_topics.extend([topic.name.to_string()]);
                }
                Some(_) => {}
            }
        }
        damage.has_lost_all_topics = !copies.is_empty() && damage.lost_topics.len() == copies.len();
        damage
    }

    /// Whether the damage casts doubt on the entire source. The deletion of some topics does not.
    pub(crate) fn affects_entire_source(&self) -> bool {
        self.has_lost_all_topics || !self.rewound_topics.is_empty()
    }

    /// Whether the source may have lost the schema subjects of `topic`. `None` stands for the subjects of no topic.
    pub fn affects_subjects_of(&self, topic: Option<&str>) -> bool {
        self.affects_entire_source() || topic.is_some_and(|topic| self.lost_topics.contains(topic))
    }

    /// Whether `record` may pass the damage on to the target. An empty source can only take ACLs and quotas away,
    /// whereas an old disk also brings revoked grants back.
    pub(crate) fn may_have_caused(&self, record: &Record) -> bool {
        let is_removal = match record {
            Record::Security(SecurityRecord::Acl(_, is_present)) => !is_present,
            Record::Mirror(MirrorRecord::Rule(_, rule, is_present)) if is_value(rule) => !is_present,
            // The entry of a value that a deleted mirror has copied is in the source's history.
            Record::Mirror(MirrorRecord::Source(entry)) => match &**entry {
                SourceRecord::Rule(_, rule, is_present) if is_value(rule) => !is_present,
                _ => return false,
            },
            _ => return false,
        };
        !self.rewound_topics.is_empty() || (self.has_lost_all_topics && is_removal)
    }

    /// Removes from `changes` the offsets that would rewind or delete those of the target's `groups`, if the source may
    /// have an old disk. Its offsets are then outdated even in the topics that have lost no record.
    pub fn withhold_rewinds(
        &self,
        mirror: &str,
        changes: &mut Vec<GroupOffsets>,
        groups: &SortedMap<String, MirroredGroupStatus>,
    ) -> Option<MirrorFinding> {
        if self.rewound_topics.is_empty() {
            return None;
        }
        let mut affected = Vec::new();
        for change in changes.iter_mut().filter(|change| has_rewind(change, groups)) {
            let group = groups.get(&change.group);
            change.offsets.retain(|(partition, offset, _)| !is_rewind(group, *partition, *offset));
            affected.push(change.group.clone());
        }
        changes.retain(|change| !change.offsets.is_empty());
        (!affected.is_empty()).then(|| {
            let sentence = format!(
                "These groups keep their offsets here, although the source has lower ones or none: {}. {}",
                format_name_list(&affected),
                self.explanation(mirror)
            );
            MirrorFinding::new(FindingVerdict::Differs, sentence)
        })
    }

    /// Returns the sentences that explain why a mirror does not follow the source, and how to end that.
    pub(crate) fn explanation(&self, mirror: &str) -> String {
        let (evidence, topics) = if self.rewound_topics.is_empty() {
            ("has none of the copied topics", &self.lost_topics)
        } else {
            ("has lost copied records", &self.rewound_topics)
        };
        format!(
            "The source {evidence} ({}), {DAMAGE_SUSPECTED} `highwater mirror failover {mirror}` \
             keeps this cluster as it is. If the source is right, truncate or delete those copies, and ACLs, quotas, \
             settings and new topics follow again.",
            format_name_list(&Vec::from_iter(topics))
        )
    }
}

/// Whether `change` would rewind or delete an offset of one of the target's `groups`.
pub fn has_rewind(change: &GroupOffsets, groups: &SortedMap<String, MirroredGroupStatus>) -> bool {
    let group = groups.get(&change.group);
    change.offsets.iter().any(|(partition, offset, _)| is_rewind(group, *partition, *offset))
}

/// Whether `offset` is below the one that `group` has in `partition`. That includes the offset that stands for a removal.
fn is_rewind(group: Option<&MirroredGroupStatus>, partition: TopicPartition, offset: Offset) -> bool {
    let topic = group.and_then(|group| group.topics.get(&partition.topic_id));
    topic.and_then(|topic| topic.offsets.get(&partition.partition)).is_some_and(|current| offset < current.0)
}

/// Whether `rule` records a copied quota or group setting.
const fn is_value(rule: &CopiedRule) -> bool {
    matches!(rule, CopiedRule::Value(..) | CopiedRule::Quota(..))
}

/// Returns the copies that have diverged in any mirror of the same source.
fn diverged_topics(image: &MetadataImage, mirror: &str) -> SortedSet<String> {
    let mirrors = image.mirrors();
    let has_diverged =
        |id| mirrors.stopped_partitions(id).iter().any(|(_, stop)| matches!(stop, MirrorStop::Diverged(_)));
    let topics = mirrors.siblings(mirror).chain([mirror]).flat_map(|name| mirrored_topics(image, name));
    topics
        .filter(|(topic, copy)| !copy.phase.is_writable() && has_diverged(topic.id))
        .map(|(topic, _)| topic.name.to_string())
        .collect()
}

/// Whether a partition of the original ends before its copy. The leader of the copy may not have noticed that yet.
fn ends_before_copy(original: &SourceEnds, copy: &Topic, reports: &PartitionReports) -> bool {
    copy.partitions.iter().zip(&original.partitions).any(|((&partition, _), end)| {
        let report = reports.get(&TopicPartition { topic_id: copy.id, partition });
        report.is_some_and(|report| end.high_watermark < report.end)
    })
}
