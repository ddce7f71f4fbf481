//! The catalog of a source cluster: its topics, settings, ACLs and quotas, but no records or offsets. The
//! active controller refreshes the catalog periodically and passes it to `plan::follow`.

use crate::finding::MirrorFinding;
use crate::source_damage::SourceDamage;
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicId;
use highwater_core::metadata::QuotaEntity;
use highwater_core::security::{self, Acl, Operation, Permission, ResourceType, WILDCARD};
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time that each partition, ACL or group of the source cluster adds to the delay between two reads of the
/// source's topics, ACLs and settings. Large sources are read less often because cloud providers bill for
/// traffic.
const REFRESH_DELAY_PER_ITEM: Duration = Duration::from_millis(20);
const REFRESH_DELAY_MAX: Duration = Duration::from_secs(60);

/// The minimum number of known topics whose settings the mirror rereads each time it refreshes its description
/// of the source cluster. A refresh rereads more if that is necessary to cover all topics within
/// `REREAD_ALL_WITHIN`.
const REREAD_TOPICS_MIN: usize = 16;
const REREAD_ALL_WITHIN: Duration = Duration::from_secs(300);

/// The topics, settings, ACLs and quotas of a mirror's source cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SourceCatalog {
    /// The source's cluster id, or an empty string if the source reports none.
    pub cluster_id: String,
    /// The source cluster's topics that the mirror selects for copying or already copies, sorted by name. Omits
    /// a topic that the source is still creating, that the mirror's user may not read, or whose settings cannot
    /// be read.
    pub topics: Vec<SourceTopic>,
    /// The source's ACLs that the mirror selects for copying. `None` if the mirror does not copy ACLs, the
    /// source has no authorizer, or the mirror's user may not describe ACLs.
    pub acls: Option<SortedSet<Acl>>,
    /// The source's ACLs that the operator has excluded with `--exclude-acls`.
    pub excluded_acls: SortedSet<Acl>,
    /// The source's quota values, by entity and quota key. `None` if the mirror does not copy quotas or cannot
    /// read them.
    pub quotas: Option<SortedMap<(QuotaEntity, String), f64>>,
    /// The settings that are set explicitly on the source's groups that the mirror copies, by group id and
    /// setting name. `None` if the source is too old to list group settings, or if the mirror cannot read all
    /// of them.
    pub group_settings: Option<SortedMap<(String, String), String>>,
    /// A finding (a problem to report to the operator) for each permission that the mirror's user lacks to read
    /// the source's topics, ACLs or quotas. `topics` omits the affected topics. Missing permissions for groups
    /// are reported in `findings` instead.
    pub missing_permissions: Vec<MirrorFinding>,
    /// The problems and notes for the operator that arose from reading the source, other than those in
    /// `missing_permissions`. An example is a topic that the mirror does not copy.
    pub findings: Vec<MirrorFinding>,
    /// The size of the source cluster, which determines how long the mirror waits before it reads the catalog
    /// again. Counts the listed ACLs and partitions of non-internal topics, even if the mirror does not copy
    /// them. Also counts the groups that the mirror copies and that have their own settings.
    pub listed_items: usize,
    /// Whether a leader epoch shows that one of `topics` was a mirror's copy before. Not serialized, because earlier
    /// releases must decode a catalog.
    #[serde(skip)]
    pub has_promoted_topic: bool,
    /// Whether the target allows everything on a resource without ACLs, and the source is not known to do so. Not
    /// serialized, like `has_promoted_topic`.
    #[serde(skip)]
    pub may_source_be_closed: bool,
    /// What the source has lost. Checked only before the target is changed, and not serialized.
    #[serde(skip)]
    pub damage: SourceDamage,
}

/// The description of one topic in the source cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTopic {
    pub name: String,
    /// The topic's id at the source, or zero if the source has no topic ids.
    pub id: TopicId,
    /// The number of partitions that the topic has at the source.
    pub partitions: i32,
    /// The smallest replica count among the source topic's partitions.
    pub replicas: usize,
    /// The settings that are set explicitly on the source topic.
    pub settings: ConfigMap,
    /// The settings that the topic inherits from the source's brokers.
    pub defaults: ConfigMap,
}

impl SourceCatalog {
    /// Returns the source topic with the given name, or `None` if the catalog does not list it.
    pub fn topic(&self, name: &str) -> Option<&SourceTopic> {
        let index = self.topics.binary_search_by_key(&name, |topic| &topic.name).ok()?;
        Some(&self.topics[index])
    }

    /// Returns how long to wait before reading the source's topics, ACLs and settings again. The delay grows
    /// with the size of the source, up to `REFRESH_DELAY_MAX`. An operator's command can trigger an earlier
    /// refresh.
    pub fn refresh_delay(&self) -> Duration {
        REFRESH_DELAY_PER_ITEM
            .saturating_mul(u32::try_from(self.listed_items).unwrap_or(u32::MAX))
            .min(REFRESH_DELAY_MAX)
    }

    /// Returns the source topics whose settings the next refresh of this catalog rereads. `elapsed` is the time
    /// since the last refresh; the longer it is, the more topics are due. Topics are chosen round-robin:
    /// `cursor` is the index of the first topic, and this call advances it.
    pub fn topics_to_reread(&self, cursor: &mut usize, elapsed: Duration) -> SortedSet<String> {
        let topic_count = self.topics.len();
        let proportional_count = topic_count as u128 * elapsed.as_millis() / REREAD_ALL_WITHIN.as_millis();
        let count = usize::try_from(proportional_count)
            .unwrap_or(topic_count)
            .max(REREAD_TOPICS_MIN)
            .min(topic_count);
        let first = std::mem::replace(cursor, (*cursor + count) % topic_count.max(1));
        self.topics.iter().cycle().skip(first).take(count).map(|topic| topic.name.clone()).collect()
    }
}

impl SourceTopic {
    /// Returns the effective value of a source topic's setting: the topic's own value, or else the default of
    /// the source's brokers. Returns `None` if the source reports neither.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).or_else(|| self.defaults.get(name)).map(|value| value.trim())
    }

    /// Whether the topic's `cleanup.policy` includes `compact`.
    pub fn is_compacted(&self) -> bool {
        self.setting("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }

    /// Whether the topic's `cleanup.policy` lets its retention limits delete records.
    pub(crate) fn applies_retention(&self) -> bool {
        self.setting("cleanup.policy").is_none_or(|policy| policy.contains("delete"))
    }
}

/// Returns the ACL that `promote --fence` creates at the source to deny all writes to `topic`.
pub fn fence_acl(topic: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern: security::PatternType::Literal,
        name: topic.to_owned(),
        principal: format!("User:{WILDCARD}"),
        host: WILDCARD.to_owned(),
        operation: Operation::Write,
        permission: Permission::Deny,
    }
}
