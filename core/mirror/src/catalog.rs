//! What a source has beside records and offsets.

use crate::finding::Finding;
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicId;
use highwater_core::metadata::QuotaEntity;
use highwater_core::security::{self, Acl, Operation, Permission, ResourceType, WILDCARD};
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The source is left alone for so long for each partition and ACL that it lists, because clouds bill each byte.
const REST_PER_ITEM: Duration = Duration::from_millis(20);
const REST_MAX: Duration = Duration::from_secs(60);

/// Each listing reads the settings of so many known topics again: at least these, and as many as go round in that time.
const REREAD_TOPICS_MIN: usize = 16;
const REREAD_ALL_WITHIN: Duration = Duration::from_secs(300);

/// The topics, settings, ACLs and quotas of a source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Catalog {
    /// The source's id; empty if it has none.
    pub cluster_id: String,
    /// The selected topics, by name.
    pub topics: Vec<SourceTopic>,
    /// `None` if they are not copied, or cannot be read.
    pub acls: Option<SortedSet<Acl>>,
    /// The ACLs that the operator has left out.
    pub excluded_acls: SortedSet<Acl>,
    /// `None` if they are not copied, or cannot be read.
    pub quotas: Option<SortedMap<(QuotaEntity, String), f64>>,
    /// The settings of the selected groups, by group and name. `None` if they cannot be read.
    pub group_settings: Option<SortedMap<(String, String), String>>,
    /// Rights that the mirror's user lacks. A topic without its rights is not among the topics.
    pub missing_rights: Vec<Finding>,
    /// What else does not come along.
    pub findings: Vec<Finding>,
    /// How many partitions and ACLs the source has listed, selected or not.
    pub listed_items: usize,
}

/// A topic of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTopic {
    pub name: String,
    /// Its id; zero if the source has none.
    pub id: TopicId,
    /// How many partitions it has.
    pub partitions: i32,
    /// How many replicas each of them has at least.
    pub replicas: usize,
    /// What is set for the topic itself.
    pub settings: ConfigMap,
    /// What it takes from its brokers.
    pub defaults: ConfigMap,
}

impl Catalog {
    /// The selected topic of this name.
    pub fn topic(&self, name: &str) -> Option<&SourceTopic> {
        let place = self.topics.binary_search_by_key(&name, |topic| &topic.name).ok()?;
        Some(&self.topics[place])
    }

    /// How long to wait before the source is listed again, unless a command asks for it.
    pub fn rest(&self) -> Duration {
        REST_PER_ITEM.saturating_mul(u32::try_from(self.listed_items).unwrap_or(u32::MAX)).min(REST_MAX)
    }

    /// The topics whose settings are read again, so long after the last listing. They take turns: `next` is whose turn it is.
    pub fn topics_to_reread(&self, next: &mut usize, rested: Duration) -> SortedSet<String> {
        let all = self.topics.len();
        let share = all as u128 * rested.as_millis() / REREAD_ALL_WITHIN.as_millis();
        let count = usize::try_from(share).unwrap_or(all).max(REREAD_TOPICS_MIN).min(all);
        let first = std::mem::replace(next, (*next + count) % all.max(1));
        self.topics.iter().cycle().skip(first).take(count).map(|topic| topic.name.clone()).collect()
    }
}

impl SourceTopic {
    /// A setting of the topic, or its brokers' default.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).or_else(|| self.defaults.get(name)).map(|value| value.trim())
    }

    /// Whether a cleaner removes records from it.
    pub fn is_compacted(&self) -> bool {
        self.setting("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }
}

/// The ACL by which `promote --fence` denies writes to a topic at the source.
pub fn fence(topic: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern: security::Pattern::Literal,
        name: topic.to_owned(),
        principal: format!("User:{WILDCARD}"),
        host: WILDCARD.to_owned(),
        operation: Operation::Write,
        permission: Permission::Deny,
    }
}
