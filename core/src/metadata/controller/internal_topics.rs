//! Checks that protect the internal topics from deletion, added partitions and unsafe settings. They do not
//! apply to an older user topic that has the name of the schema registry's topic, but a different id.

use super::ApiError;
use crate::config::{BrokerConfig, ConfigMap};
use crate::coordinator::internal_topics::{
    InternalTopic, SCHEMAS_FIXED_SETTINGS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID,
};
use crate::ids::TopicId;
use crate::metadata::{MetadataImage, Topic};
use highwater_protocol::ErrorCode;

/// Rejects a client's attempt to create a topic with the schema registry's topic name, once the metadata level
/// supports the registry. If such a topic already exists, this check passes and the caller reports the
/// duplicate.
pub(super) fn check_name_not_reserved(image: &MetadataImage, name: &str) -> Result<(), ApiError> {
    if name != SCHEMAS_TOPIC || !image.supports_schemas() || image.topic(name).is_some() {
        return Ok(());
    }
    let message = format!(
        "The name {SCHEMAS_TOPIC} is reserved: the schema registry creates this topic for its first schema."
    );
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

pub(super) fn check_deletion(topic: &Topic, config: &BrokerConfig) -> Result<(), ApiError> {
    let message = if topic.id == SCHEMAS_TOPIC_ID {
        format!(
            "{SCHEMAS_TOPIC} cannot be deleted: records need its schemas, and their ids would be given again. If its \
             replicas are lost, `highwater cluster elect {SCHEMAS_TOPIC} --unclean` shows how to recover."
        )
    } else if topic.is_internal() && !config.delete_internal_topic {
        format!(
            "{} is an internal topic, and deleting it loses the state of all clients that use it. To allow that, run \
             `highwater config set highwater.delete.internal.topic.enable=true`.",
            topic.name
        )
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

pub(super) fn check_add_partitions(topic: &Topic) -> Result<(), ApiError> {
    let message = if topic.id == SCHEMAS_TOPIC_ID {
        format!("{SCHEMAS_TOPIC} has one partition, so that one leader gives all ids.")
    } else if topic.is_internal() {
        format!(
            "{} is an internal topic, and with more partitions the brokers would no longer find the state that it \
             stores. To spread its load, move its partitions with `highwater cluster reassign`.",
            topic.name
        )
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::InvalidPartitions, message))
}

pub(super) fn check_settings(topic: &Topic, before: &ConfigMap, after: &ConfigMap) -> Result<(), ApiError> {
    if topic.id == SCHEMAS_TOPIC_ID {
        return check_schemas_settings(before, after);
    }
    if topic.is_internal() && is_only_compacted(before) && !is_only_compacted(after) {
        return Err(compaction_error(&topic.name));
    }
    Ok(())
}

/// Makes a coordinator's topic compacted even if a client creates it, and rejects any other cleanup policy.
pub(super) fn require_compaction(name: &str, id: TopicId, settings: &mut ConfigMap) -> Result<(), ApiError> {
    if !matches!(InternalTopic::identify(name, id), Some(InternalTopic::Coordinated(_))) {
        return Ok(());
    }
    settings.entry("cleanup.policy".to_owned()).or_insert_with(|| "compact".to_owned());
    if is_only_compacted(settings) { Ok(()) } else { Err(compaction_error(name)) }
}

fn is_only_compacted(settings: &ConfigMap) -> bool {
    settings.get("cleanup.policy").is_some_and(|policy| policy.trim() == "compact")
}

fn compaction_error(name: &str) -> ApiError {
    let message = format!(
        "{name} needs cleanup.policy=compact, because retention would delete state that is still in use. To free \
         space, lower its segment.bytes."
    );
    ApiError::new(ErrorCode::InvalidConfig, message)
}

fn check_schemas_settings(before: &ConfigMap, after: &ConfigMap) -> Result<(), ApiError> {
    match SCHEMAS_FIXED_SETTINGS.iter().find(|(name, _)| before.get(*name) != after.get(*name)) {
        Some((name, value)) => {
            let message = format!("{SCHEMAS_TOPIC} keeps {name}={value}: the schema registry relies on it.");
            Err(ApiError::new(ErrorCode::InvalidConfig, message))
        }
        None => Ok(()),
    }
}
