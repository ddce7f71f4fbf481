//! Prevents a change of this cluster's broker defaults from deleting records of mirror topics.
//!
//! A mirror topic is a copy of a topic in another cluster. The mirror would set the source's value on those
//! topics when it next synchronizes their settings, but retention or compaction might run first.

use super::{Controller, PlanContext};
use crate::config::TOPIC;
use crate::metadata::records::{ConfigResource, Record};
use crate::metadata::{MetadataImage, SettingRule};
use crate::sorted::SortedSet;

impl Controller {
    /// Returns records that shield topics mirrored from another cluster against `changes` to the broker
    /// defaults for retention and compaction. Each record stores an old default as the topic's own setting, so
    /// that the new default cannot delete mirrored records. Skips settings that the mirror does not copy, and
    /// increases of limits that it allows to increase.
    pub(super) fn pin_mirror_defaults(&self, context: PlanContext<'_>, changes: &[Record]) -> Vec<Record> {
        let brokers = SortedSet::from_iter(changes.iter().filter_map(|record| match record {
            Record::Config { resource: ConfigResource::Broker(id), .. } => Some(*id),
            Record::Config { resource: ConfigResource::BrokerDefault, .. } => Some(context.node),
            _ => None,
        }));
        let mirrors = self.latest.mirrors();
        let mut records = Vec::new();
        if brokers.is_empty() || mirrors.is_empty() {
            return records;
        }
        let after = self.latest.replayed(changes);
        for topic in self.latest.topics() {
            let Some(role) = mirrors.role_of(topic.id) else { continue };
            let resource = ConfigResource::Topic(topic.id);
            let overrides = self.latest.config(&resource);
            for name in SettingRule::DELETION_SETTINGS {
                let definition = TOPIC.definition(name).expect("the name is a topic setting");
                let value = |image: &MetadataImage, broker| {
                    image
                        .layers(broker, context.static_config)
                        .topic(overrides, definition)
                        .text
                        .unwrap_or_default()
                        .into_owned()
                };
                let rule =
                    SettingRule::for_setting(name, role.has_local_retention, &mirrors.options(&role.name));
                let mut values =
                    brokers.iter().map(|broker| (value(&self.latest, *broker), value(&after, *broker)));
                let replaced = values.find(|(old, new)| rule.should_retain_old_default(old, new));
                records.extend(replaced.map(|(old, _)| Record::Config {
                    resource: resource.clone(),
                    name: name.to_owned(),
                    value: Some(old),
                }));
            }
        }
        records
    }
}
