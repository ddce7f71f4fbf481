//! Compares the settings of the two backups around a point in time.
//!
//! No object records when a setting changed, so either value may have applied. The restore reports each difference, and
//! deletes no record that either value retains.

use super::RestoreState;
use crate::restore::{RestoreScope, THROTTLED_REPLICAS};
use highwater_core::config::{BROKER, ConfigMap, REMOTE_STORAGE, split_list};
use highwater_core::ids::TopicId;
use highwater_core::metadata::restoration::is_restorable;
use highwater_core::metadata::{ConfigResource, MetadataImage, Record};
use highwater_core::sorted::SortedSet;

/// A setting that differs between the restored backup and the next one. A value of `None` means the default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingChange {
    /// The restored name of the topic, or `None` for a cluster-wide setting.
    pub topic: Option<String>,
    pub name: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl RestoreState {
    /// Records the settings in `scope` that differ between `backup` and `next`, and applies the safer retention.
    pub(super) fn reconcile_settings(
        &mut self,
        backup: &MetadataImage,
        next: &MetadataImage,
        scope: RestoreScope<'_>,
    ) {
        if matches!(scope, RestoreScope::Cluster) {
            self.record_changes(None, &cluster_settings(backup), &cluster_settings(next));
        }
        for topic in
            backup.topics().filter(|topic| !topic.is_internal() && next.topic_by_id(topic.id).is_some())
        {
            let name: &str = match scope {
                RestoreScope::Cluster => &topic.name,
                RestoreScope::Topic(id, name) if id == topic.id => name,
                RestoreScope::Topic(..) => continue,
            };
            let [before, after] = [backup, next].map(|image| topic_settings(image, topic.id));
            self.record_changes(Some(name), &before, &after);
            let mut overrides = backup.safer_retention(next, topic.id);
            if is_compacted(&before) != is_compacted(&after) {
                self.possibly_compacted.insert(topic.id);
                if before.contains_key(REMOTE_STORAGE) {
                    overrides.insert(REMOTE_STORAGE.to_owned(), "false".to_owned());
                }
            }
            for (name, value) in overrides {
                self.image.replay(&Record::Config {
                    resource: ConfigResource::Topic(topic.id),
                    name,
                    value: Some(value),
                });
            }
        }
    }

    fn record_changes(&mut self, topic: Option<&str>, before: &ConfigMap, after: &ConfigMap) {
        for name in SortedSet::from_iter(before.keys().chain(after.keys())) {
            let [before, after] = [before, after].map(|settings| settings.get(name).cloned());
            if before != after {
                self.setting_changes.push(SettingChange {
                    topic: topic.map(str::to_owned),
                    name: name.clone(),
                    before,
                    after,
                });
            }
        }
    }
}

/// Returns the cluster-wide settings that a restore brings back, and whose values a report may show.
fn cluster_settings(image: &MetadataImage) -> ConfigMap {
    let mut settings = image.config(&ConfigResource::BrokerDefault).clone();
    settings.retain(|name, value| {
        let record = Record::Config {
            resource: ConfigResource::BrokerDefault,
            name: name.clone(),
            value: Some(value.clone()),
        };
        is_restorable(&record) && BROKER.definition(name).is_some_and(|definition| !definition.is_sensitive())
    });
    settings
}

/// Returns the restorable overrides of `topic`, and the retention that it inherits from its cluster.
fn topic_settings(image: &MetadataImage, topic: TopicId) -> ConfigMap {
    let mut settings = image.config(&ConfigResource::Topic(topic)).clone();
    settings.retain(|name, _| !THROTTLED_REPLICAS.contains(&name.as_str()));
    settings.extend(image.retention_settings(topic));
    settings
}

fn is_compacted(settings: &ConfigMap) -> bool {
    settings.get("cleanup.policy").is_some_and(|policy| split_list(policy).any(|item| item == "compact"))
}
