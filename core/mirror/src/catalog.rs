//! What a source has beside records, and what of it comes along.

use highwater_core::config::{ConfigMap, Layers, TOPIC, validate_topic};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{Mirror, QuotaEntity, is_internal};
use highwater_core::pattern::{Pattern, PatternLimits};
use highwater_core::security::{self, Acl, Operation, Permission, ResourceType, WILDCARD};
use highwater_core::sorted::{SortedMap, SortedSet};

/// Where the source's default for one of these is not ours, it becomes the topic's own setting. Otherwise a move would change in
/// silence how long records stay, or which are taken.
const CARRIED_DEFAULTS: [&str; 8] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// A topic of Kafka's tiering, which Kafka does not call internal.
const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";

/// The topics, ACLs and quotas of a source.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    /// The source's id; empty if it has none.
    pub cluster_id: String,
    /// The selected topics, by name.
    pub topics: Vec<SourceTopic>,
    /// `None` if they are not copied, or cannot be read.
    pub acls: Option<SortedSet<Acl>>,
    /// Likewise.
    pub quotas: Option<SortedMap<(QuotaEntity, String), f64>>,
    /// Rights that the mirror's user lacks, in sentences. A topic without its rights is not among the topics.
    pub missing_rights: Vec<String>,
    /// What else cannot come along, in sentences.
    pub notes: Vec<String>,
}

/// A topic of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceTopic {
    /// Its name.
    pub name: String,
    /// Its id; zero if the source has none.
    pub id: TopicId,
    /// How many partitions it has.
    pub partitions: i32,
    /// What is set for the topic itself.
    pub settings: ConfigMap,
    /// What it takes from its brokers, as far as [`is_carried_default`] asks for it.
    pub defaults: ConfigMap,
}

/// Which topics and groups a mirror copies.
#[derive(Clone, Debug)]
pub struct Selection {
    topics: Pattern,
    groups: Pattern,
    /// The topics that the pattern names in plain words. A source shows others only to those who may describe them.
    pub named_topics: Vec<String>,
}

impl Selection {
    /// Compiles a mirror's patterns. An error is a sentence for the operator.
    pub fn of(mirror: &Mirror) -> Result<Self, String> {
        let compile = |what: &str, text: &str| {
            let pattern = Pattern::compile(text, PatternLimits::FILTER);
            pattern.map_err(|error| format!("The pattern for {what} is no regular expression: {error}"))
        };
        let names = mirror.topics.split('|').map(|word| word.replace("\\.", "."));
        let is_name = |name: &String| highwater_core::metadata::validate_topic_name(name).is_ok();
        let topics = compile("topics", &mirror.topics)?;
        let named_topics = names.filter(|name| is_name(name) && topics.matches(name)).collect();
        Ok(Self { topics, groups: compile("groups", &mirror.groups)?, named_topics })
    }

    /// Whether a topic is copied. Internal topics never are.
    pub fn has_topic(&self, name: &str) -> bool {
        !is_internal(name) && name != REMOTE_LOG_METADATA && self.topics.matches(name)
    }

    /// Whether a group's offsets are copied.
    pub fn has_group(&self, id: &str) -> bool {
        self.groups.matches(id)
    }
}

/// Whether [`SourceTopic::defaults`] has this setting.
pub fn is_carried_default(name: &str) -> bool {
    CARRIED_DEFAULTS.contains(&name)
}

/// Whether a setting speaks of one cluster's brokers or object store, so that each cluster keeps its own.
pub fn stays_behind(name: &str) -> bool {
    name.ends_with(".throttled.replicas")
        || name.starts_with("remote.")
        || name.starts_with("local.retention.")
}

/// The settings of a mirror topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Translated {
    /// All that is set for it.
    pub settings: ConfigMap,
    /// Where it differs from the source, in sentences.
    pub notes: Vec<String>,
}

impl SourceTopic {
    /// The settings that its copy gets, which has `present` so far and so many replicas.
    pub fn translate(&self, layers: &Layers<'_>, present: &ConfigMap, replicas: usize) -> Translated {
        let is_ours = |name: &str| stays_behind(name) || name.starts_with("highwater.");
        let mut translated = Translated { settings: present.clone(), notes: Vec::new() };
        translated.settings.retain(|name, _| is_ours(name));

        let nothing = ConfigMap::new();
        let differs = |name: &str, value: &str| {
            let ours = TOPIC.definition(name).and_then(|it| layers.topic(&nothing, it).text);
            ours.is_none_or(|ours| ours.trim() != value.trim())
        };
        let defaults = self.defaults.iter().filter(|(name, value)| differs(name, value));
        let mut wanted = ConfigMap::new();
        for (name, value) in defaults.chain(&self.settings).filter(|(name, _)| !stays_behind(name)) {
            wanted.insert(name.clone(), value.clone());
        }
        if let Some(value) = wanted.get_mut(MIN_INSYNC_REPLICAS)
            && value.trim().parse().is_ok_and(|least: usize| least > replicas)
        {
            let topic = &self.name;
            translated
                .notes
                .push(format!("{topic}: {MIN_INSYNC_REPLICAS} is {replicas} instead of {value}."));
            *value = replicas.to_string();
        }

        if validate_topic(layers, &wanted).is_err() {
            wanted.retain(|name, value| {
                let Err(error) =
                    validate_topic(layers, &ConfigMap::from_iter([(name.clone(), value.clone())]))
                else {
                    return true;
                };
                translated.notes.push(format!("{}: the setting {name} stays behind: {error}", self.name));
                false
            });
        }
        translated.settings.extend(wanted);
        translated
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
