//! Keeps the cluster's own records durable beside durable topics, if some topics or the brokers have opted out.
//!
//! While any user topic is durable by its own settings, so are the internal topics and the dead-letter topics, unless
//! they opt out themselves. They hold the offsets, queue states, failed jobs and transactions of that topic. Offsets
//! can then outlive the records of a non-durable topic, and are [lowered](crate::coordinator::group::ResumedLog).
//!
//! While the transaction coordinator's log is durable, non-durable topics flush their transactional batches. A power
//! loss could otherwise remove a part of a committed transaction, or a marker that the coordinator never repeats.

use super::following::MetadataChanges;
use super::image::MetadataImage;
use super::records::ConfigResource;
use crate::config::{ConfigLayers, ConfigMap, TopicConfig, parse_boolean, parse_long};
use crate::coordinator::internal_topics::TRANSACTIONS_TOPIC;
use crate::ids::{BrokerId, TopicId};
use crate::sorted::SortedSet;

const DURABLE_ACKS: &str = "highwater.acks.durable";

impl MetadataImage {
    /// Whether `topic`, whose settings are `config`, is durable because it stores records on behalf of durable topics.
    pub(super) fn has_inherited_durability(&self, topic: TopicId, config: &TopicConfig) -> bool {
        (config.is_dead_letter_queue || self.topic_by_id(topic).is_some_and(|topic| topic.is_internal()))
            && self.own_durability(topic).is_none()
            && self.has_durable_user_topic()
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
        let settings = self.config(&ConfigResource::Topic(topic));
        if settings.get("flush.messages").is_some_and(|text| parse_long(text) == Some(1)) {
            return Some(true);
        }
        parse_boolean(settings.get(DURABLE_ACKS)?)
    }

    /// Whether any topic other than an internal one is durable by its own settings.
    fn has_durable_user_topic(&self) -> bool {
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
        let inherited =
            |image: &MetadataImage| (image.transaction_durability(), image.has_durable_user_topic());
        if inherited(previous) != inherited(image) {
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

    fn opt_out() -> ConfigMap {
        ConfigMap::from_iter([(DURABLE_ACKS.to_owned(), "false".to_owned())])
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
                |image: &MetadataImage| image.topic_config(BrokerId(1), &opt_out(), id).acks_durable;
            assert_eq!(is_durable(image), expected.contains(&id));
            assert!(is_durable(image) == is_durable(&previous) || changes.reconfigured_topics.contains(&id));
        }
        let has_durable_transactions = |image: &MetadataImage| {
            image.topic_config(BrokerId(1), &opt_out(), RIDES).has_durable_transactions
        };
        assert_eq!(has_durable_transactions(image), expected.contains(&TRANSACTIONS));
        let is_unchanged = has_durable_transactions(image) == has_durable_transactions(&previous);
        assert!(is_unchanged || changes.reconfigured_topics.contains(&RIDES));
    }

    #[test]
    fn internal_topics_are_durable_while_a_user_topic_is() {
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
        assert_durable_after(image, upgrade(), &[]);
        assert_durable_after(image, set_durable(PAYMENTS, "TRUE"), &[OFFSETS, TRANSACTIONS]);
        assert_durable_after(&mut image.clone(), set_durable(TRANSACTIONS, "false"), &[OFFSETS]);
        let dead_letters = Record::Config {
            resource: ConfigResource::Topic(RIDES),
            name: "errors.deadletterqueue.group.enable".to_owned(),
            value: Some("true".to_owned()),
        };
        assert!(
            image.clone().replayed(&[dead_letters]).topic_config(BrokerId(1), &opt_out(), RIDES).acks_durable
        );
        assert_durable_after(image, Record::RemoveTopic { id: PAYMENTS }, &[]);
        assert_durable_after(image, set_durable(TRANSACTIONS, "true"), &[TRANSACTIONS]);
    }

    #[test]
    fn a_topic_that_overrides_the_durable_default_still_flushes_its_transactions() {
        let records =
            [Record::Topic { id: RIDES, name: "rides".to_owned() }, set_durable(RIDES, "false"), upgrade()];
        let image = MetadataImage::default().replayed(&records);
        assert!(image.topic_config(BrokerId(1), &ConfigMap::new(), RIDES).has_durable_transactions);
        assert!(!image.topic_config(BrokerId(1), &opt_out(), RIDES).has_durable_transactions);
    }
}
