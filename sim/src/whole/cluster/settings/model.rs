//! Computes the value of each agreed setting that a node must use. The inputs are the files with which the
//! simulator started the nodes, and not the values that they have announced.

use super::catalog::{ModelledSetting, SETTINGS};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{BrokerId, TopicId};
use highwater_core::metadata::{BrokerRegistration, ConfigResource, MetadataImage};
use highwater_core::sorted::SortedMap;

/// The random part of an incarnation id, which identifies one process of a node.
pub(super) type ProcessId = [u8; 8];

/// A value for each agreed setting, keyed by its name.
type SettingValues = SortedMap<&'static str, i64>;

/// The agreed settings in the file of each process that the oracle has seen.
#[derive(Debug, Default)]
pub(super) struct ProcessFiles(SortedMap<ProcessId, SettingValues>);

impl ProcessFiles {
    pub(super) fn record(&mut self, process: ProcessId, file: &ConfigMap) {
        let values = || SETTINGS.iter().map(|setting| (setting.name, setting.value_in_file(file))).collect();
        self.0.entry(process).or_insert_with(values);
    }

    /// Returns the value of `setting` in the file of the process that has this registration.
    pub(super) fn registered_value(
        &self,
        registration: &BrokerRegistration,
        setting: &ModelledSetting,
    ) -> Option<i64> {
        let process: &ProcessId = registration.incarnation.last_chunk()?;
        Some(self.0.get(process)?[setting.name])
    }

    /// Builds the model of `process`, which runs as `node` and has applied `image`. Returns `None` if a process
    /// has registered that the oracle has not seen.
    pub(super) fn model<'a>(
        &self,
        node: BrokerId,
        process: ProcessId,
        image: &'a MetadataImage,
    ) -> Option<NodeModel<'a>> {
        let mut agreed = SettingValues::new();
        for setting in SETTINGS {
            let local = self.0.get(&process)?[setting.name];
            let mut safest = setting.counts_local_file.then_some(local);
            for (_, registration) in image.brokers() {
                let value = self.registered_value(registration, setting)?;
                safest = Some(setting.safer_of(safest.unwrap_or(value), value));
            }
            agreed.insert(setting.name, safest.unwrap_or(local));
        }
        Some(NodeModel { node, image, agreed })
    }
}

/// The values that one node must use with one metadata image.
#[derive(Debug)]
pub(super) struct NodeModel<'a> {
    node: BrokerId,
    pub(super) image: &'a MetadataImage,
    agreed: SettingValues,
}

impl NodeModel<'_> {
    /// Returns the safest value in the files of the registered brokers, ignoring dynamic settings.
    pub(super) fn agreed_value(&self, setting: &ModelledSetting) -> i64 {
        self.agreed[setting.name]
    }

    /// Returns the value for the node itself, and for topics that do not override it.
    pub(super) fn broker_value(&self, setting: &ModelledSetting) -> i64 {
        [ConfigResource::Broker(self.node), ConfigResource::BrokerDefault]
            .iter()
            .find_map(|resource| setting.value_in(self.image.config(resource)))
            .unwrap_or_else(|| self.agreed_value(setting))
    }

    pub(super) fn topic_value(&self, setting: &ModelledSetting, topic: TopicId) -> i64 {
        let overridden =
            setting.topic_name.and_then(|name| self.image.config(&ConfigResource::Topic(topic)).get(name));
        overridden.map_or_else(|| self.broker_value(setting), |text| setting.parse(text))
    }
}
