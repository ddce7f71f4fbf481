//! The table of internal topics: their names, their FindCoordinator key types, their settings, and the
//! coordinators that they host.
//!
//! To add an internal topic, add a row to [`INTERNAL_TOPICS`]. No other code lists the topics' names.

use std::time::Duration;

use super::group::{GroupConfig, GroupCoordinator};
use super::schemas::SchemaCoordinator;
use super::share_state::ShareStateCoordinator;
use super::transaction::{TransactionConfig, TransactionCoordinator};
use super::{Coordinators, ShardConfig, partition_for};
use crate::config::BrokerConfig;
use crate::ids::{BrokerId, TopicId, TopicPartition};
use crate::metadata::{MetadataImage, REDRIVES_TOPIC};

/// The name of the internal topic that stores group membership and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The name of the internal topic that stores the delivery state of share groups.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The name of the internal topic that stores transactional ids and the state of their transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The name of the internal topic of the built-in schema registry. The name `_schemas` is left free for users
/// who run Confluent's registry or Karapace on Highwater.
pub const SCHEMAS_TOPIC: &str = "__schemas";

/// The fixed id of the schema registry's topic in every cluster. Older releases allowed users to create a topic
/// of the same name, and this id distinguishes the two. The id is never reused, because the topic cannot be
/// deleted.
pub const SCHEMAS_TOPIC_ID: TopicId = TopicId(*b"highwaterschemas");

/// The settings of the schema registry's topic that cannot be changed. They prevent the loss of schemas: a lost
/// schema makes all records that use it unreadable, and a leader that lacks a schema would assign its id to
/// another schema.
pub(crate) const SCHEMAS_FIXED_SETTINGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "producer"),
    ("highwater.acks.durable", "true"),
    ("max.message.bytes", "8388608"),
    ("unclean.leader.election.enable", "false"),
];

/// The values of the `key_type` field in FindCoordinator requests.
pub mod key_type {
    /// The FindCoordinator key is a group id.
    pub const GROUP: i8 = 0;
    /// The FindCoordinator key is a transactional id.
    pub const TRANSACTION: i8 = 1;
    /// The FindCoordinator key identifies a share partition, whose state the share coordinator stores.
    pub const SHARE: i8 = 2;
    /// Highwater's own key type for the schema registry, far above Kafka's values. FindCoordinator does not
    /// accept it, because every node can serve registry requests.
    pub const SCHEMAS: i8 = i8::MAX;
}

/// The table of all internal topics, which store the cluster's own state.
pub(crate) const INTERNAL_TOPICS: &[InternalTopic] = &[
    InternalTopic::Coordinated(&OFFSETS),
    InternalTopic::Coordinated(&SHARE_STATE),
    InternalTopic::Coordinated(&TRANSACTIONS),
    InternalTopic::Coordinated(&SCHEMAS),
    InternalTopic::ClientWritten(REDRIVES_TOPIC),
];

/// The definition of `__consumer_offsets`, which hosts the group coordinator.
pub const OFFSETS: CoordinatorTopic = CoordinatorTopic {
    name: OFFSETS_TOPIC,
    id: None,
    key_type: key_type::GROUP,
    replication_factor_setting: "offsets.topic.replication.factor",
    settings: |BrokerConfig { offsets, .. }| {
        InternalTopicSettings::compacted(
            offsets.topic_partitions,
            offsets.topic_replication_factor,
            offsets.topic_segment_bytes,
        )
    },
    coordinator_types: &[CoordinatorType::Group],
};

/// The definition of `__share_group_state`, which hosts the share coordinator.
pub const SHARE_STATE: CoordinatorTopic = CoordinatorTopic {
    name: SHARE_STATE_TOPIC,
    id: None,
    key_type: key_type::SHARE,
    replication_factor_setting: "share.coordinator.state.topic.replication.factor",
    settings: |BrokerConfig { share, .. }| {
        let mut settings = InternalTopicSettings::compacted(
            share.topic_partitions,
            share.topic_replication_factor,
            share.topic_segment_bytes,
        );
        // The effective minimum is capped at the number of replicas.
        settings.configs.push(("min.insync.replicas", share.topic_insync_replicas_min.to_string()));
        settings
    },
    coordinator_types: &[CoordinatorType::ShareState],
};

/// The definition of `__transaction_state`, which hosts the transaction coordinator.
pub const TRANSACTIONS: CoordinatorTopic = CoordinatorTopic {
    name: TRANSACTIONS_TOPIC,
    id: None,
    key_type: key_type::TRANSACTION,
    replication_factor_setting: "transaction.state.log.replication.factor",
    settings: |BrokerConfig { transactions, .. }| {
        let mut settings = InternalTopicSettings::compacted(
            transactions.topic_partitions,
            transactions.topic_replication_factor,
            transactions.topic_segment_bytes,
        );
        settings.configs.push(("min.insync.replicas", transactions.topic_insync_replicas_min.to_string()));
        // A coordinator that lacks a commit or abort decision could decide differently.
        settings.configs.push(("unclean.leader.election.enable", "false".to_owned()));
        settings
    },
    coordinator_types: &[CoordinatorType::Transaction],
};

/// The definition of `__schemas`, which hosts the schema registry's coordinator.
pub const SCHEMAS: CoordinatorTopic = CoordinatorTopic {
    name: SCHEMAS_TOPIC,
    id: Some(SCHEMAS_TOPIC_ID),
    key_type: key_type::SCHEMAS,
    replication_factor_setting: "offsets.topic.replication.factor",
    settings: |BrokerConfig { offsets, .. }| {
        let mut configs = Vec::from(SCHEMAS_FIXED_SETTINGS.map(|(name, value)| (name, value.to_owned())));
        configs.push(("segment.bytes", offsets.topic_segment_bytes.to_string()));
        // The effective minimum is capped at the number of replicas.
        configs.push(("min.insync.replicas", "2".to_owned()));
        InternalTopicSettings { partitions: 1, replication_factor: offsets.topic_replication_factor, configs }
    },
    coordinator_types: &[CoordinatorType::Schemas],
};

/// One of the internal topics listed in [`INTERNAL_TOPICS`]. The variant determines who writes to the topic:
/// its coordinators or client tools.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InternalTopic {
    /// A topic that only coordinators write. The cluster creates it when one of its coordinators is first
    /// needed.
    Coordinated(&'static CoordinatorTopic),
    /// An internal topic with the given name that has no coordinator. Highwater's own client tools create it
    /// and produce to it.
    ClientWritten(&'static str),
}

impl InternalTopic {
    /// Returns the internal topic with the given name, if there is one.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        INTERNAL_TOPICS.iter().copied().find(|topic| topic.name() == name)
    }

    /// Returns the internal topic that matches an existing topic's name and id, or `None` for a user's topic.
    /// The id is compared only for internal topics with a fixed id: a user's topic may have a name that a later
    /// release made internal.
    pub(crate) fn identify(name: &str, id: TopicId) -> Option<Self> {
        Self::from_name(name).filter(|topic| match topic {
            Self::Coordinated(topic) => topic.id.is_none_or(|fixed_id| fixed_id == id),
            Self::ClientWritten(_) => true,
        })
    }

    /// Returns the topic's name.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Coordinated(topic) => topic.name,
            Self::ClientWritten(name) => name,
        }
    }

    /// Returns whether clients may only read the topic, and not write to it.
    pub(crate) const fn is_read_only_for_clients(self) -> bool {
        !matches!(self, Self::ClientWritten(_))
    }
}

/// The definition of an internal topic whose partitions host coordinators.
#[derive(Debug)]
pub struct CoordinatorTopic {
    /// The topic's name.
    pub name: &'static str,
    /// The topic's id, if it is the same in every cluster. A topic with this name and a different id is a
    /// user's topic.
    pub id: Option<TopicId>,
    /// The [`key_type`] with which FindCoordinator requests select this topic's coordinators. The schema
    /// registry's topic has a key type that FindCoordinator does not accept.
    pub key_type: i8,
    /// The name of the broker setting that specifies this topic's replication factor.
    pub replication_factor_setting: &'static str,
    settings: fn(&BrokerConfig) -> InternalTopicSettings,
    coordinator_types: &'static [CoordinatorType],
}

impl CoordinatorTopic {
    /// Returns all internal topics that host coordinators.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        INTERNAL_TOPICS.iter().filter_map(|topic| match topic {
            InternalTopic::Coordinated(topic) => Some(*topic),
            InternalTopic::ClientWritten(_) => None,
        })
    }

    /// Returns the internal topics whose coordinators clients can locate with FindCoordinator: all topics that
    /// host coordinators, except the schema registry's. No release has allowed users to create topics with
    /// these names.
    pub fn discoverable() -> impl Iterator<Item = &'static Self> {
        Self::all().filter(|topic| topic.key_type != key_type::SCHEMAS)
    }

    /// Returns the topic that coordinates keys of the given FindCoordinator key type, or `None` for an
    /// unsupported type.
    pub fn for_key_type(key_type: i8) -> Option<&'static Self> {
        Self::discoverable().find(|topic| topic.key_type == key_type)
    }

    /// Returns the settings with which the cluster creates this topic.
    pub fn settings(&self, broker: &BrokerConfig) -> InternalTopicSettings {
        (self.settings)(broker)
    }

    /// Returns the partition of this topic that coordinates `key`, or `None` if the topic does not exist yet.
    pub fn partition_for_key(&self, image: &MetadataImage, key: &str) -> Option<TopicPartition> {
        let topic = image.topic(self.name)?;
        Some(TopicPartition { topic_id: topic.id, partition: partition_for(key, topic.partition_count()) })
    }

    /// Returns the partition of this topic that coordinates `key`, together with its leader. Returns `None` if
    /// the topic does not exist or the partition has no leader.
    pub fn leader_for_key(&self, image: &MetadataImage, key: &str) -> Option<(TopicPartition, BrokerId)> {
        let partition = self.partition_for_key(image, key)?;
        Some((partition, image.partition(partition)?.leader?))
    }
}

/// The partition count, replication factor and overrides with which an internal topic is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalTopicSettings {
    /// The number of partitions.
    pub partitions: i32,
    /// The desired number of replicas per partition. Topic creation caps it at the number of brokers.
    pub replication_factor: i16,
    /// The topic's configuration overrides, as pairs of setting name and value.
    pub configs: Vec<(&'static str, String)>,
}

impl InternalTopicSettings {
    fn compacted(partitions: i32, replication_factor: i16, segment_bytes: i32) -> Self {
        let configs = vec![
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", segment_bytes.to_string()),
        ];
        Self { partitions, replication_factor, configs }
    }
}

/// The types of coordinator that an internal topic can host.
#[derive(Clone, Copy, Debug)]
enum CoordinatorType {
    Group,
    ShareState,
    Transaction,
    Schemas,
}

/// The configuration of the coordinators that an internal topic hosts.
#[derive(Clone, Debug, Default)]
pub struct CoordinatorConfig {
    /// The size limit of a batch that a coordinator appends: the internal topic's `max.message.bytes`.
    pub append_bytes_max: usize,
    /// `offsets.commit.timeout.ms`: how long a reply of the group coordinator may wait for its records to be
    /// committed.
    pub offsets_commit_timeout: Duration,
    /// The configuration of the group coordinator.
    pub group: GroupConfig,
    /// The configuration of the transaction coordinator.
    pub transaction: TransactionConfig,
}

/// Creates the coordinators for one partition of `topic`. The result is empty unless `topic` is an internal
/// topic that hosts coordinators.
pub fn create_coordinators<H: 'static>(
    topic: &str,
    config: impl FnOnce() -> CoordinatorConfig,
) -> Coordinators<H> {
    let Some(InternalTopic::Coordinated(topic)) = InternalTopic::from_name(topic) else {
        return Coordinators::default();
    };
    let CoordinatorConfig { append_bytes_max, offsets_commit_timeout, group, transaction } = config();
    let shard = ShardConfig { append_bytes_max, ..ShardConfig::default() };
    topic.coordinator_types.iter().fold(Coordinators::default(), |hosted, coordinator_type| {
        match coordinator_type {
            CoordinatorType::Group => {
                let shard = ShardConfig { commit_timeout: offsets_commit_timeout, ..shard };
                hosted.with(GroupCoordinator::new(group.clone()), shard)
            }
            CoordinatorType::ShareState => hosted.with(ShareStateCoordinator, shard.clone()),
            CoordinatorType::Transaction => {
                hosted.with(TransactionCoordinator::new(transaction, append_bytes_max), shard.clone())
            }
            CoordinatorType::Schemas => hosted.with(SchemaCoordinator::new(append_bytes_max), shard.clone()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BROKER;
    use crate::metadata::{is_internal, is_read_only};

    #[test]
    fn the_table_defines_write_access_and_hosted_coordinators() {
        for (name, internal_and_read_only, groups_and_states) in [
            ("__consumer_offsets", (true, true), (true, false)),
            ("__share_group_state", (true, true), (false, true)),
            ("__transaction_state", (true, true), (false, false)),
            ("__schemas", (true, true), (false, false)),
            ("__dlq_redrives", (true, false), (false, false)),
            ("__orders", (false, false), (false, false)),
        ] {
            assert_eq!(
                (is_internal(name), is_read_only(name, SCHEMAS_TOPIC_ID)),
                internal_and_read_only,
                "{name}"
            );
            let hosted = create_coordinators::<()>(name, CoordinatorConfig::default);
            let (groups, states) = (hosted.get::<GroupCoordinator>(), hosted.get::<ShareStateCoordinator>());
            assert_eq!((groups.is_some(), states.is_some()), groups_and_states, "{name}");
        }
    }

    #[test]
    fn each_topic_has_a_unique_key_type_and_a_defined_replication_setting() {
        for topic in CoordinatorTopic::discoverable() {
            assert_eq!(
                CoordinatorTopic::for_key_type(topic.key_type).map(|topic_for_key| topic_for_key.name),
                Some(topic.name)
            );
            assert!(BROKER.definition(topic.replication_factor_setting).is_some(), "{}", topic.name);
        }
    }
}
