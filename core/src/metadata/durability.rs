//! Makes the topics of transactions and committed offsets durable while any user topic is.
//!
//! A power loss can otherwise erase a coordinator's decision to commit after only some partitions have synced
//! their markers, or erase the offsets that a committed transaction has consumed.
//!
//! These topics serve all user topics, so an offset can outlive the records of a non-durable one. Offsets
//! therefore inherit durability only from metadata level 8, at which leaders have such offsets
//! [lowered](crate::coordinator::group::ResumedLog). The state of queues has no such repair, and never inherits it.

use super::following::MetadataChanges;
use super::image::MetadataImage;
use super::records::ConfigResource;
use crate::config::parse_boolean;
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
        can_inherit
            && !self.config(&ConfigResource::Topic(topic)).contains_key(DURABLE_ACKS)
            && self.has_durable_user_topic()
    }

    fn has_durable_user_topic(&self) -> bool {
        self.configs.iter().any(|(resource, settings)| {
            let ConfigResource::Topic(id) = resource else { return false };
            settings.get(DURABLE_ACKS).and_then(|value| parse_boolean(value)) == Some(true)
                && self.topic_by_id(*id).is_some_and(|topic| !topic.is_internal())
        })
    }
}

impl MetadataChanges {
    /// Adds the internal topics to the reconfigured topics if the step from `previous` to `image` has
    /// added the first durable user topic, removed the last one, or raised the metadata level to 8.
    pub fn add_inherited_durability(&mut self, previous: &MetadataImage, image: &MetadataImage) {
        let has_topic_change = !self.reconfigured_topics.is_empty() || !self.deleted_topics.is_empty();
        let has_level_change = previous.supports_redundancy() != image.supports_redundancy();
        if has_level_change
            || (has_topic_change && previous.has_durable_user_topic() != image.has_durable_user_topic())
        {
            for name in [TRANSACTIONS_TOPIC, OFFSETS_TOPIC] {
                self.reconfigured_topics.extend(image.topic(name).map(|topic| topic.id));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigMap;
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
    }
}
