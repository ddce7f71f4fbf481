//! Makes all transactions durable while any user topic is, from metadata level 8.
//!
//! A power loss can otherwise erase a coordinator's decision to commit after only some partitions have synced
//! their markers. The other partitions of that transaction would then hang, and could only be aborted.
//!
//! All transactions share the coordinator's topic, so they all become durable: non-durable topics flush their
//! transactional batches, including the offsets in `__consumer_offsets`. Those offsets can outlive the records of a
//! non-durable input topic, and are then [lowered](crate::coordinator::group::ResumedLog).
//!
//! The topics of offsets and queues must not inherit durability as a whole. A service that only uses non-durable
//! topics would then keep its position in a power loss that removes its output.

use super::following::MetadataChanges;
use super::image::MetadataImage;
use super::records::ConfigResource;
use crate::config::{ConfigLayers, ConfigMap, TopicConfig, parse_boolean};
use crate::coordinator::internal_topics::TRANSACTIONS_TOPIC;
use crate::ids::{BrokerId, TopicId};
use crate::sorted::SortedSet;

const DURABLE_ACKS: &str = "highwater.acks.durable";

impl MetadataImage {
    /// Whether `topic` is durable because it stores the transactions of a durable topic. A setting on `topic` itself
    /// takes precedence.
    pub(super) fn has_inherited_durability(&self, topic: TopicId) -> bool {
        self.topic_by_id(topic).is_some_and(|topic| &*topic.name == TRANSACTIONS_TOPIC)
            && self.transaction_durability() == Some(true)
    }

    /// Whether the non-durable `topic` must flush its transactional batches, because the coordinator's log is durable.
    pub(super) fn has_durable_transactions(&self, topic: TopicId, layers: &ConfigLayers<'_>) -> bool {
        // A topic without its own setting is non-durable only if the brokers' default is.
        let is_default_durable = || {
            self.own_durability(topic).is_some()
                && TopicConfig::resolve(layers, &ConfigMap::new()).acks_durable
        };
        self.transaction_durability().unwrap_or_else(is_default_durable)
    }

    /// Whether the topics' own settings make transactions durable, or `None` if the brokers' default decides.
    fn transaction_durability(&self) -> Option<bool> {
        if !self.supports_redundancy() {
            return Some(false);
        }
        let own = self.topic(TRANSACTIONS_TOPIC).and_then(|topic| self.own_durability(topic.id));
        own.or_else(|| self.has_durable_user_topic().then_some(true))
    }

    /// Returns the topics that are not durable on `broker` with the settings that the brokers have announced. Before
    /// a restarted broker registers, those are the settings of its previous process.
    pub fn non_durable_topics(&self, broker: BrokerId) -> SortedSet<TopicId> {
        if self.broker(broker).is_none() {
            return SortedSet::new();
        }
        let topics = self.topics().map(|topic| topic.id);
        topics.filter(|topic| !self.topic_config(broker, &ConfigMap::new(), *topic).acks_durable).collect()
    }

    /// Updates `durable_topics` after a change to the settings of `resource`.
    pub(super) fn index_durable_topic(&mut self, resource: &ConfigResource) {
        let ConfigResource::Topic(id) = *resource else { return };
        if self.own_durability(id) == Some(true) {
            self.durable_topics.insert(id, ());
        } else {
            self.durable_topics.remove(&id);
        }
    }

    fn own_durability(&self, topic: TopicId) -> Option<bool> {
        parse_boolean(self.config(&ConfigResource::Topic(topic)).get(DURABLE_ACKS)?)
    }

    /// Whether `topic` is durable by its own setting, regardless of the brokers' default.
    pub fn is_marked_durable(&self, topic: TopicId) -> bool {
        self.durable_topics.get(&topic).is_some()
    }

    /// Whether any topic other than an internal one is durable by its own setting.
    pub fn has_durable_user_topic(&self) -> bool {
        self.durable_topics
            .iter()
            .any(|(id, ())| self.topic_by_id(*id).is_some_and(|topic| !topic.is_internal()))
    }
}

impl MetadataChanges {
    /// Adds all topics to the reconfigured topics if the step from `previous` to `image` can have changed the
    /// durability that they inherit.
    pub fn add_inherited_durability(&mut self, previous: &MetadataImage, image: &MetadataImage) {
        // The upgrade of a cluster without durable topics also passes this test, and changes no replica's settings.
        if previous.transaction_durability() != image.transaction_durability() {
            self.reconfigured_topics.extend(image.topics().map(|topic| topic.id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
    use crate::ids::BrokerId;
    use crate::metadata::Record;
    use crate::metadata::features::{FORMAT_FEATURE, FORMAT_REDUNDANCY};

    const OFFSETS: TopicId = TopicId([1; 16]);
    const TRANSACTIONS: TopicId = TopicId([2; 16]);
    const PAYMENTS: TopicId = TopicId([3; 16]);
    const RIDES: TopicId = TopicId([4; 16]);

    fn set_durable(id: TopicId, value: &str) -> Record {
        Record::Config {
            resource: ConfigResource::Topic(id),
            name: DURABLE_ACKS.to_owned(),
            value: Some(value.to_owned()),
        }
    }

    fn upgrade() -> Record {
        Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_REDUNDANCY }
    }

    /// Applies `record`, and asserts which topics are then durable, and that the replicas learn of each change.
    #[track_caller]
    fn assert_durable_after(image: &mut MetadataImage, record: Record, expected: &[TopicId]) {
        let previous = image.clone();
        image.replay(&record);
        let mut changes = MetadataChanges::from_records(&[record], BrokerId(1));
        changes.add_inherited_durability(&previous, image);
        for id in [OFFSETS, TRANSACTIONS, RIDES] {
            let is_durable =
                |image: &MetadataImage| image.topic_config(BrokerId(1), &ConfigMap::new(), id).acks_durable;
            assert_eq!(is_durable(image), expected.contains(&id));
            assert!(is_durable(image) == is_durable(&previous) || changes.reconfigured_topics.contains(&id));
        }
        let has_durable_transactions = |image: &MetadataImage| {
            image.topic_config(BrokerId(1), &ConfigMap::new(), RIDES).has_durable_transactions
        };
        assert_eq!(has_durable_transactions(image), expected.contains(&TRANSACTIONS));
        let is_unchanged = has_durable_transactions(image) == has_durable_transactions(&previous);
        assert!(is_unchanged || changes.reconfigured_topics.contains(&RIDES));
    }

    #[test]
    fn from_level_8_transactions_but_not_offsets_are_durable_while_a_user_topic_is() {
        let topics = [
            (OFFSETS, OFFSETS_TOPIC),
            (TRANSACTIONS, TRANSACTIONS_TOPIC),
            (SCHEMAS_TOPIC_ID, SCHEMAS_TOPIC),
            (PAYMENTS, "payments"),
            (RIDES, "rides"),
        ];
        let records = topics.map(|(id, name)| Record::Topic { id, name: name.to_owned() });
        let image = &mut MetadataImage::default().replayed(&records);
        assert_durable_after(image, set_durable(SCHEMAS_TOPIC_ID, "true"), &[]);
        assert_durable_after(image, set_durable(PAYMENTS, "TRUE"), &[]);
        assert_durable_after(image, upgrade(), &[TRANSACTIONS]);
        assert_durable_after(&mut image.clone(), set_durable(TRANSACTIONS, "false"), &[]);
        assert_durable_after(image, Record::RemoveTopic { id: PAYMENTS }, &[]);
        assert_durable_after(image, set_durable(TRANSACTIONS, "true"), &[TRANSACTIONS]);
    }

    #[test]
    fn a_topic_that_overrides_the_durable_default_still_flushes_its_transactions() {
        let records =
            [Record::Topic { id: RIDES, name: "rides".to_owned() }, set_durable(RIDES, "false"), upgrade()];
        let image = MetadataImage::default().replayed(&records);
        let durable_default = ConfigMap::from_iter([(DURABLE_ACKS.to_owned(), "true".to_owned())]);
        assert!(image.topic_config(BrokerId(1), &durable_default, RIDES).has_durable_transactions);
        assert!(!image.topic_config(BrokerId(1), &ConfigMap::new(), RIDES).has_durable_transactions);
    }
}
