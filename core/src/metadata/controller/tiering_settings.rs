//! Validates tiered storage settings against the metadata. `config::validate_topic_tiering` does the checks
//! that need no metadata.

use super::{ApiError, Controller};
use crate::config::{
    BROKER, BrokerConfig, ConfigLayers, ConfigMap, REMOTE_STORAGE, TopicConfig, parse_boolean,
    validate_topic_tiering,
};
use crate::ids::{TopicId, TopicPartition};
use crate::metadata::features::{FORMAT_FEATURE, FORMAT_TIERING};
use crate::metadata::image::Topic;
use crate::metadata::records::ConfigResource;
use crate::tier::{ManifestPointer, PointerKind};
use highwater_protocol::ErrorCode;

const TIERING_URL: &str = "highwater.tiering.url";

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, message)
}

/// Whether releases that predate tiered storage would reject this topic or broker setting.
fn requires_tiering_level(name: &str, value: &str) -> bool {
    let name = BROKER.definition(name).map_or(name, |definition| definition.name);
    match name {
        REMOTE_STORAGE | "remote.log.copy.disable" | "remote.log.delete.on.disable" => {
            parse_boolean(value.trim()) == Some(true)
        }
        _ => ["highwater.tiering.", "remote.copy.lag.", "log.remote.copy.lag."]
            .iter()
            .any(|prefix| name.starts_with(prefix)),
    }
}

impl Controller {
    pub(super) fn check_tiering_of_new_topic(
        &self,
        layers: &ConfigLayers<'_>,
        settings: &ConfigMap,
    ) -> Result<(), ApiError> {
        validate_topic_tiering(layers, &ConfigMap::new(), settings)
            .map_err(|error| invalid(error.to_string()))?;
        self.check_tiering_level(settings)
    }

    pub(super) fn check_tiering_of_topic(
        &self,
        layers: &ConfigLayers<'_>,
        id: TopicId,
        after: &ConfigMap,
    ) -> Result<(), ApiError> {
        let topic = self.latest.topic_by_id(id).expect("the request's topic was looked up");
        if topic.is_internal() {
            check_internal(&topic.name, after)?;
        }
        // A leader of an earlier release could not compare the mirrored log with its source once the last batch
        // is no longer on local disk.
        let is_mirror = self.latest.mirrors().role_of(id).is_some();
        if is_mirror && is_remote_storage_enabled(after) && !self.latest.supports_mirror_options() {
            return Err(invalid(format!(
                "The mirror topic {} can be tiered once it is promoted, or from level 7 of {FORMAT_FEATURE} on. \
                 `highwater cluster features upgrade` raises that.",
                topic.name
            )));
        }
        let before = self.latest.config(&ConfigResource::Topic(id));
        validate_topic_tiering(layers, before, after).map_err(|error| invalid(error.to_string()))?;
        self.check_tiering_level(after)?;
        if self.has_tiered_data(topic) && !is_compacted(layers, before) && is_compacted(layers, after) {
            return Err(invalid(format!(
                "The topic {0} cannot be compacted while it is tiered: compaction needs all records on the disk. Copy \
                 it with `highwater restore URL --topic {0} --as NEW --download --set {REMOTE_STORAGE}=false`, and \
                 compact the copy. Or set {REMOTE_STORAGE}=false and remote.log.delete.on.disable=true first, which \
                 deletes the records that only the object store has: after a restore, all restored records.",
                topic.name
            )));
        }
        Ok(())
    }

    /// Rejects a change of broker settings that conflicts with tiered storage: it needs a higher metadata
    /// level, sets the store URL for a single broker, removes a store that a topic needs, or would compact a
    /// tiered topic. `settings` are the resource's own dynamic settings after the change.
    pub(super) fn check_tiering_of_brokers(
        &self,
        resource: &ConfigResource,
        settings: &ConfigMap,
        before: &ConfigLayers<'_>,
        after: &ConfigLayers<'_>,
    ) -> Result<(), ApiError> {
        let reject = |message: String| Err(ApiError::new(ErrorCode::InvalidRequest, message));
        self.check_tiering_level(settings)?;
        if matches!(resource, ConfigResource::Broker(_)) && settings.contains_key(TIERING_URL) {
            return reject(format!(
                "All nodes have one object store: set {TIERING_URL} for all brokers at once."
            ));
        }
        let has_store = |layers| BrokerConfig::resolve(layers).tiering.store.is_some();
        let removes_store = has_store(before) && !has_store(after);
        if removes_store
            && let Some(topic) = self.latest.topics().find(|topic| self.needs_store(before, topic))
        {
            return reject(format!(
                "The topic {} needs the object store. Delete it, or turn its {REMOTE_STORAGE} off, before you remove {TIERING_URL}.",
                topic.name
            ));
        }
        let no_overrides = ConfigMap::new();
        if is_compacted(before, &no_overrides) || !is_compacted(after, &no_overrides) {
            return Ok(());
        }
        let inherits = |topic: &Topic| {
            !self.latest.config(&ConfigResource::Topic(topic.id)).contains_key("cleanup.policy")
        };
        match self.latest.topics().find(|topic| inherits(topic) && self.has_tiered_data(topic)) {
            Some(topic) => reject(format!(
                "This log.cleanup.policy would compact the tiered topic {}. Give it cleanup.policy=delete first.",
                topic.name
            )),
            None => Ok(()),
        }
    }

    /// Rejects tiering settings while the metadata level does not support tiering. An older node would reject
    /// every later change to a resource that has such a setting.
    fn check_tiering_level(&self, settings: &ConfigMap) -> Result<(), ApiError> {
        if self.latest.supports_pointers() {
            return Ok(());
        }
        let Some((name, _)) = settings.iter().find(|(name, value)| requires_tiering_level(name, value))
        else {
            return Ok(());
        };
        Err(invalid(format!(
            "{name} needs level {FORMAT_TIERING} of {FORMAT_FEATURE}, and this cluster has level {}. Once all nodes \
             run this release, raise it with `highwater cluster features upgrade`.",
            self.latest.feature_level(FORMAT_FEATURE)
        )))
    }

    /// Whether any partition of `topic` is tiered, so that some of its records may exist only in the object
    /// store.
    fn has_tiered_data(&self, topic: &Topic) -> bool {
        self.pointers_of(topic).any(ManifestPointer::is_tiered)
    }

    fn needs_store(&self, layers: &ConfigLayers<'_>, topic: &Topic) -> bool {
        let settings = self.latest.config(&ConfigResource::Topic(topic.id));
        let is_enabled = settings.contains_key(REMOTE_STORAGE)
            && TopicConfig::resolve(layers, settings).tiering.is_enabled;
        is_enabled || self.pointers_of(topic).any(|pointer| pointer.kind != PointerKind::Saved)
    }

    fn pointers_of<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = &'a ManifestPointer> {
        topic.partitions.iter().filter_map(|(index, _)| {
            self.latest.pointer(TopicPartition { topic_id: topic.id, partition: *index })
        })
    }
}

fn is_compacted(layers: &ConfigLayers<'_>, settings: &ConfigMap) -> bool {
    TopicConfig::resolve(layers, settings).cleanup_policy.compact
}

fn is_remote_storage_enabled(settings: &ConfigMap) -> bool {
    settings.get(REMOTE_STORAGE).is_some_and(|value| parse_boolean(value.trim()) == Some(true))
}

/// Rejects settings that enable tiered storage for the internal topic `name`.
pub(super) fn check_internal(name: &str, settings: &ConfigMap) -> Result<(), ApiError> {
    if is_remote_storage_enabled(settings) {
        return Err(invalid(format!(
            "The internal topic {name} cannot be tiered. It stays whole on the disks, and is saved in the object \
             store without {REMOTE_STORAGE}."
        )));
    }
    Ok(())
}
