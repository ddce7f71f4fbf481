//! The table of internal topics: their names, the keys that lead to them, their settings, and who coordinates there.
//!
//! A new internal topic is a row of [`INTERNAL_TOPICS`]. Nothing else keeps a list of their names.

use std::time::Duration;

use super::group::{GroupConfig, GroupCoordinator};
use super::schemas::SchemaCoordinator;
use super::share_state::ShareStateCoordinator;
use super::transaction::{TransactionConfig, TransactionCoordinator};
use super::{Coordinators, ShardConfig, partition_for};
use crate::config::BrokerConfig;
use crate::ids::{BrokerId, TopicId, TopicPartition};
use crate::metadata::{MetadataImage, REDRIVES_TOPIC};

/// The topic of the groups: their members and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic of what share groups have read.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The topic of transactional ids and their transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The topic of the schema registry. `_schemas` belongs to those who run Confluent's registry or Karapace on Highwater.
pub const SCHEMAS_TOPIC: &str = "__schemas";

/// The id of the registry's topic in every cluster. Older releases let users create a topic of the same name, and this id tells the
/// two apart. It is never needed twice, because the topic cannot be deleted.
pub const SCHEMAS_TOPIC_ID: TopicId = TopicId(*b"highwaterschemas");

/// The settings of the registry's topic that nobody can change. A lost schema makes all its records unreadable, and a leader that
/// lacks one would give its id to another.
pub(crate) const SCHEMAS_FIXED_SETTINGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "producer"),
    ("highwater.acks.durable", "true"),
    ("max.message.bytes", "8388608"),
    ("unclean.leader.election.enable", "false"),
];

/// The key types of FindCoordinator.
pub mod key_type {
    /// The key is a group's id.
    pub const GROUP: i8 = 0;
    /// The key is a transactional id.
    pub const TRANSACTION: i8 = 1;
    /// The key names the state of a share group.
    pub const SHARE: i8 = 2;
    /// Our own, far above Kafka's. No client finds the schema registry by it: every node answers for the registry.
    pub const SCHEMAS: i8 = i8::MAX;
}

/// All topics that are there for the cluster itself.
pub(crate) const INTERNAL_TOPICS: &[InternalTopic] = &[
    InternalTopic::Coordinated(&OFFSETS),
    InternalTopic::Coordinated(&SHARE_STATE),
    InternalTopic::Coordinated(&TRANSACTIONS),
    InternalTopic::Coordinated(&SCHEMAS),
    InternalTopic::Open(REDRIVES_TOPIC),
];

/// Where groups are coordinated.
pub const OFFSETS: CoordinatorTopic = CoordinatorTopic {
    name: OFFSETS_TOPIC,
    id: None,
    key_type: key_type::GROUP,
    replication_factor_setting: "offsets.topic.replication.factor",
    settings: |BrokerConfig { offsets, .. }| {
        TopicSettings::compacted(
            offsets.topic_partitions,
            offsets.topic_replication_factor,
            offsets.topic_segment_bytes,
        )
    },
    kinds: &[Kind::Group],
};

/// Where the states of share groups are kept.
pub const SHARE_STATE: CoordinatorTopic = CoordinatorTopic {
    name: SHARE_STATE_TOPIC,
    id: None,
    key_type: key_type::SHARE,
    replication_factor_setting: "share.coordinator.state.topic.replication.factor",
    settings: |BrokerConfig { share, .. }| {
        let mut settings = TopicSettings::compacted(
            share.topic_partitions,
            share.topic_replication_factor,
            share.topic_segment_bytes,
        );
        // Where there are fewer replicas, all of them are enough.
        settings.configs.push(("min.insync.replicas", share.topic_insync_replicas_min.to_string()));
        settings
    },
    kinds: &[Kind::ShareState],
};

/// Where transactions are coordinated.
pub const TRANSACTIONS: CoordinatorTopic = CoordinatorTopic {
    name: TRANSACTIONS_TOPIC,
    id: None,
    key_type: key_type::TRANSACTION,
    replication_factor_setting: "transaction.state.log.replication.factor",
    settings: |BrokerConfig { transactions, .. }| {
        let mut settings = TopicSettings::compacted(
            transactions.topic_partitions,
            transactions.topic_replication_factor,
            transactions.topic_segment_bytes,
        );
        settings.configs.push(("min.insync.replicas", transactions.topic_insync_replicas_min.to_string()));
        // A coordinator that lacks a decision would make another one.
        settings.configs.push(("unclean.leader.election.enable", "false".to_owned()));
        settings
    },
    kinds: &[Kind::Transaction],
};

/// Where the schema registry keeps its state.
pub const SCHEMAS: CoordinatorTopic = CoordinatorTopic {
    name: SCHEMAS_TOPIC,
    id: Some(SCHEMAS_TOPIC_ID),
    key_type: key_type::SCHEMAS,
    replication_factor_setting: "offsets.topic.replication.factor",
    settings: |BrokerConfig { offsets, .. }| {
        let mut configs = Vec::from(SCHEMAS_FIXED_SETTINGS.map(|(name, value)| (name, value.to_owned())));
        configs.push(("segment.bytes", offsets.topic_segment_bytes.to_string()));
        // Where there are fewer replicas, all of them are enough.
        configs.push(("min.insync.replicas", "2".to_owned()));
        TopicSettings { partitions: 1, replication_factor: offsets.topic_replication_factor, configs }
    },
    kinds: &[Kind::Schemas],
};

/// A row of [`INTERNAL_TOPICS`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum InternalTopic {
    /// Coordinators write it, and the cluster creates it when the first of them is needed.
    Coordinated(&'static CoordinatorTopic),
    /// Our own clients create and write it.
    Open(&'static str),
}

impl InternalTopic {
    /// The internal topic of this name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        INTERNAL_TOPICS.iter().copied().find(|topic| topic.name() == name)
    }

    /// The internal topic that an existing topic is. A user's topic may have the name of one that a later release has added.
    pub(crate) fn of(name: &str, id: TopicId) -> Option<Self> {
        Self::named(name).filter(|topic| match topic {
            Self::Coordinated(topic) => topic.id.is_none_or(|own| own == id),
            Self::Open(_) => true,
        })
    }

    /// The topic's name.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Coordinated(topic) => topic.name,
            Self::Open(name) => name,
        }
    }

    /// Whether clients only read it.
    pub(crate) const fn is_closed(self) -> bool {
        !matches!(self, Self::Open(_))
    }
}

/// An internal topic on whose partitions coordinators live.
#[derive(Debug)]
pub struct CoordinatorTopic {
    /// The topic's name.
    pub name: &'static str,
    /// Its id, if that is the same in every cluster. A topic of this name with another id is a user's.
    pub id: Option<TopicId>,
    /// The [`key_type`] by which FindCoordinator asks for its coordinators.
    pub key_type: i8,
    /// The broker's setting that says how many replicas it is to have.
    pub replication_factor_setting: &'static str,
    settings: fn(&BrokerConfig) -> TopicSettings,
    kinds: &'static [Kind],
}

impl CoordinatorTopic {
    /// All of them.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        INTERNAL_TOPICS.iter().filter_map(|topic| match topic {
            InternalTopic::Coordinated(topic) => Some(*topic),
            InternalTopic::Open(_) => None,
        })
    }

    /// Those whose coordinators FindCoordinator finds. Their names were never open to users.
    pub fn findable() -> impl Iterator<Item = &'static Self> {
        Self::all().filter(|topic| topic.key_type != key_type::SCHEMAS)
    }

    /// The topic that coordinates keys of this type.
    pub fn of_key_type(key_type: i8) -> Option<&'static Self> {
        Self::findable().find(|topic| topic.key_type == key_type)
    }

    /// The settings with which it is created.
    pub fn settings(&self, broker: &BrokerConfig) -> TopicSettings {
        (self.settings)(broker)
    }

    /// The partition that coordinates a key; `None` until the topic is created.
    pub fn partition_of(&self, image: &MetadataImage, key: &str) -> Option<TopicPartition> {
        let topic = image.topic(self.name)?;
        Some(TopicPartition { topic_id: topic.id, partition: partition_for(key, topic.partition_count()) })
    }

    /// The same partition with its leader; `None` while it has none.
    pub fn leader_of(&self, image: &MetadataImage, key: &str) -> Option<(TopicPartition, BrokerId)> {
        let partition = self.partition_of(image, key)?;
        Some((partition, image.partition(partition)?.leader?))
    }
}

/// How an internal topic is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSettings {
    /// How many partitions it has.
    pub partitions: i32,
    /// How many replicas each has, as far as there are brokers.
    pub replication_factor: i16,
    /// Its own settings, by name.
    pub configs: Vec<(&'static str, String)>,
}

impl TopicSettings {
    fn compacted(partitions: i32, replication_factor: i16, segment_bytes: i32) -> Self {
        let configs = vec![
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", segment_bytes.to_string()),
        ];
        Self { partitions, replication_factor, configs }
    }
}

/// The kinds of coordinators.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Group,
    ShareState,
    Transaction,
    Schemas,
}

/// What the coordinators of a topic are set to.
#[derive(Clone, Debug, Default)]
pub struct CoordinatorConfig {
    /// The most bytes of one append: `max.message.bytes` of the topic.
    pub append_bytes_max: usize,
    /// `offsets.commit.timeout.ms`
    pub offsets_commit_timeout: Duration,
    /// The limits of consumer groups.
    pub group: GroupConfig,
    /// The limits of transactions.
    pub transaction: TransactionConfig,
}

/// The coordinators for a partition of this topic: none, unless the topic is internal.
pub fn coordinators_of<H: 'static>(
    topic: &str,
    config: impl FnOnce() -> CoordinatorConfig,
) -> Coordinators<H> {
    let Some(InternalTopic::Coordinated(topic)) = InternalTopic::named(topic) else {
        return Coordinators::default();
    };
    let CoordinatorConfig { append_bytes_max, offsets_commit_timeout, group, transaction } = config();
    let shard = ShardConfig { append_bytes_max, ..ShardConfig::default() };
    topic.kinds.iter().fold(Coordinators::default(), |hosted, kind| match kind {
        Kind::Group => {
            let shard = ShardConfig { commit_timeout: offsets_commit_timeout, ..shard };
            hosted.with(GroupCoordinator::new(group.clone()), shard)
        }
        Kind::ShareState => hosted.with(ShareStateCoordinator, shard.clone()),
        Kind::Transaction => {
            hosted.with(TransactionCoordinator::new(transaction, append_bytes_max), shard.clone())
        }
        Kind::Schemas => hosted.with(SchemaCoordinator::new(append_bytes_max), shard.clone()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BROKER;
    use crate::metadata::{is_closed, is_internal};

    #[test]
    fn the_table_says_who_writes_a_topic_and_who_lives_there() {
        for (name, internal_and_closed, groups_and_states) in [
            ("__consumer_offsets", (true, true), (true, false)),
            ("__share_group_state", (true, true), (false, true)),
            ("__transaction_state", (true, true), (false, false)),
            ("__schemas", (true, true), (false, false)),
            ("__dlq_redrives", (true, false), (false, false)),
            ("__orders", (false, false), (false, false)),
        ] {
            assert_eq!((is_internal(name), is_closed(name, SCHEMAS_TOPIC_ID)), internal_and_closed, "{name}");
            let hosted = coordinators_of::<()>(name, CoordinatorConfig::default);
            let (groups, states) = (hosted.get::<GroupCoordinator>(), hosted.get::<ShareStateCoordinator>());
            assert_eq!((groups.is_some(), states.is_some()), groups_and_states, "{name}");
        }
    }

    #[test]
    fn each_topic_has_a_key_type_of_its_own_and_names_a_real_setting() {
        for topic in CoordinatorTopic::findable() {
            assert_eq!(
                CoordinatorTopic::of_key_type(topic.key_type).map(|found| found.name),
                Some(topic.name)
            );
            assert!(BROKER.definition(topic.replication_factor_setting).is_some(), "{}", topic.name);
        }
    }
}
