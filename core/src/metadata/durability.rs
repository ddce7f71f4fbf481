//! Makes the topics of transactions and committed offsets durable while any user topic is.
//!
//! A power loss can otherwise erase a coordinator's decision to commit after only some partitions have synced
//! their markers, or erase the offsets that a committed transaction has consumed.
//!
//! These topics serve all user topics, so an offset can outlive the records of a non-durable one. Offsets
//! therefore inherit durability only from metadata level 8, at which leaders have such offsets
//! [lowered](crate::coordinator::group::ResumedLog). The state of queues has no such repair, and never inherits it.
//! Likewise, the end of a transaction could outlive its markers, so non-durable topics then flush those.

use super::following::MetadataChanges;
use super::image::MetadataImage;
use super::records::ConfigResource;
use crate::config::{ConfigLayers, ConfigMap, TopicConfig, parse_boolean};
use crate::coordinator::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use crate::ids::TopicId;

const DURABLE_ACKS: &str = "highwater.acks.durable";

impl MetadataImage {
    /// Whether `topic` is durable because it stores the transactions or offsets of a durable topic. A setting on
    /// `topic` itself takes precedence.
    pub(super) fn has_inherited_durability(&self, topic: TopicId) -> bool {
        let can_inherit = self.topic_by_id(topic).is_some_and(|topic| {
            &*topic.name == TRANSACTIONS_TOPIC
                || (&*topic.name == OFFSETS_TOPIC && self.supports_redundancy())
        });
        can_inherit && self.own_durability(topic).is_none() && self.has_durable_user_topic()
    }

    /// Whether the non-durable `topic` must flush its transaction markers, because the coordinator's record that
    /// they were written is durable.
    pub(super) fn needs_durable_markers(&self, topic: TopicId, layers: &ConfigLayers<'_>) -> bool {
        // A topic without its own setting is non-durable only if the brokers' default is.
        let is_default_durable = || {
            self.own_durability(topic).is_some()
                && TopicConfig::resolve(layers, &ConfigMap::new()).acks_durable
        };
        self.own_durability_of_transactions()
            .unwrap_or_else(|| self.has_durable_user_topic() || is_default_durable())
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

    fn own_durability_of_transactions(&self) -> Option<bool> {
        self.own_durability(self.topic(TRANSACTIONS_TOPIC)?.id)
    }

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
        let has_durable_topic = image.has_durable_user_topic();
        let has_changed = previous.has_durable_user_topic() != has_durable_topic
            || (has_durable_topic && previous.supports_redundancy() != image.supports_redundancy())
            || previous.own_durability_of_transactions() != image.own_durability_of_transactions();
        if has_changed {
            self.reconfigured_topics.extend(image.topics().map(|topic| topic.id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::internal_topics::{SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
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
        let has_durable_markers = |image: &MetadataImage| {
            image.topic_config(BrokerId(1), &ConfigMap::new(), RIDES).has_durable_markers
        };
        assert_eq!(has_durable_markers(image), expected.contains(&TRANSACTIONS));
        let is_unchanged = has_durable_markers(image) == has_durable_markers(&previous);
        assert!(is_unchanged || changes.reconfigured_topics.contains(&RIDES));
    }

    #[test]
    fn transactions_and_from_level_8_offsets_are_durable_while_a_user_topic_is() {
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
        assert_durable_after(image, set_durable(PAYMENTS, "TRUE"), &[TRANSACTIONS]);
        assert_durable_after(&mut image.clone(), set_durable(TRANSACTIONS, "false"), &[]);
        let upgrade = Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_REDUNDANCY };
        assert_durable_after(image, upgrade, &[TRANSACTIONS, OFFSETS]);
        assert_durable_after(image, Record::RemoveTopic { id: PAYMENTS }, &[]);
        assert_durable_after(image, set_durable(TRANSACTIONS, "true"), &[TRANSACTIONS]);
    }

    #[test]
    fn a_topic_that_overrides_the_durable_default_still_flushes_its_markers() {
        let records = [Record::Topic { id: RIDES, name: "rides".to_owned() }, set_durable(RIDES, "false")];
        let image = MetadataImage::default().replayed(&records);
        let durable_default = ConfigMap::from_iter([(DURABLE_ACKS.to_owned(), "true".to_owned())]);
        assert!(image.topic_config(BrokerId(1), &durable_default, RIDES).has_durable_markers);
        assert!(!image.topic_config(BrokerId(1), &ConfigMap::new(), RIDES).has_durable_markers);
    }
}
