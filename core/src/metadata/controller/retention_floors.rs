//! Reapplies the retention settings that a quorum recovery has discarded.
//!
//! The node from which a quorum is recovered may have missed that a topic's retention was raised, and the old value
//! would then delete records. A node that returns with the discarded metadata sends the values that retain more.

use super::{Controller, Plan};
use crate::config::ConfigMap;
use crate::ids::TopicId;
use crate::metadata::{ConfigResource, MetadataImage, Record};
use serde::{Deserialize, Serialize};

/// The topic-level settings with which a topic retains all records that it retained in discarded metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionFloor {
    pub topic: TopicId,
    pub settings: ConfigMap,
}

impl RetentionFloor {
    /// Returns a floor for each user topic that retains less in `recovered` than in `discarded`.
    pub fn between(discarded: &MetadataImage, recovered: &MetadataImage) -> Vec<Self> {
        let topics =
            recovered.topics().filter(|it| !it.is_internal() && discarded.topic_by_id(it.id).is_some());
        topics
            .map(|topic| Self { topic: topic.id, settings: recovered.safer_retention(discarded, topic.id) })
            .filter(|floor| !floor.settings.is_empty())
            .collect()
    }

    /// Returns the settings that the topic still needs in `image`. A deleted topic needs none.
    pub fn missing_settings(&self, image: &MetadataImage) -> ConfigMap {
        if image.topic_by_id(self.topic).is_none() {
            return ConfigMap::new();
        }
        image.safer_retention(&image.replayed(&self.records(self.settings.clone())), self.topic)
    }

    fn records(&self, settings: ConfigMap) -> Vec<Record> {
        let resource = ConfigResource::Topic(self.topic);
        let record = |(name, value)| Record::Config { resource: resource.clone(), name, value: Some(value) };
        settings.into_iter().map(record).collect()
    }
}

impl Controller {
    /// Plans to raise the topics' retention to `floors`. Never lowers a setting, so a duplicate changes nothing.
    pub fn plan_retention_floors(&self, floors: &[RetentionFloor]) -> Plan<()> {
        let records = floors.iter().flat_map(|floor| floor.records(floor.missing_settings(&self.latest)));
        Plan { records: records.collect(), response: () }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDERS: TopicId = TopicId([1; 16]);

    fn image(settings: &[(&str, &str)]) -> MetadataImage {
        let floor = RetentionFloor { topic: ORDERS, settings: ConfigMap::new() };
        let image = MetadataImage::default().replayed(&[Record::Topic { id: ORDERS, name: "orders".into() }]);
        image.replayed(&floor.records(map(settings)))
    }

    fn map(settings: &[(&str, &str)]) -> ConfigMap {
        settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_floor_only_raises_the_settings_that_retain_less() {
        let discarded = image(&[("retention.ms", "5000"), ("retention.bytes", "10")]);
        let recovered = image(&[("retention.ms", "1000"), ("retention.bytes", "20")]);
        let [floor] = &RetentionFloor::between(&discarded, &recovered)[..] else {
            panic!("one topic differs")
        };
        assert_eq!(floor.missing_settings(&recovered), map(&[("retention.ms", "5000")]));
        assert_eq!(floor.missing_settings(&image(&[("retention.ms", "-1")])), map(&[]));
        assert_eq!(floor.missing_settings(&MetadataImage::default()), map(&[]));
        assert_eq!(RetentionFloor::between(&recovered, &recovered), []);
    }
}
