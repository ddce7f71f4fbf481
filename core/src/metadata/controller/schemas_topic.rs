//! Checks that protect the schema registry's topic from deletion, added partitions and unsafe settings. They do
//! not apply to an older user topic with the same name, which has a different id.

use super::ApiError;
use crate::config::ConfigMap;
use crate::coordinator::internal_topics::{SCHEMAS_FIXED_SETTINGS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use crate::ids::TopicId;
use crate::metadata::MetadataImage;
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

pub(super) fn check_deletion(topic: TopicId) -> Result<(), ApiError> {
    if topic != SCHEMAS_TOPIC_ID {
        return Ok(());
    }
    let message = format!(
        "{SCHEMAS_TOPIC} cannot be deleted: records need its schemas, and their ids would be given again. If its replicas are \
         lost, `highwater cluster elect {SCHEMAS_TOPIC} --unclean` shows how to recover."
    );
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

pub(super) fn check_add_partitions(topic: TopicId) -> Result<(), ApiError> {
    if topic != SCHEMAS_TOPIC_ID {
        return Ok(());
    }
    let message = format!("{SCHEMAS_TOPIC} has one partition, so that one leader gives all ids.");
    Err(ApiError::new(ErrorCode::InvalidPartitions, message))
}

pub(super) fn check_settings(topic: TopicId, before: &ConfigMap, after: &ConfigMap) -> Result<(), ApiError> {
    if topic != SCHEMAS_TOPIC_ID {
        return Ok(());
    }
    match SCHEMAS_FIXED_SETTINGS.iter().find(|(name, _)| before.get(*name) != after.get(*name)) {
        Some((name, value)) => {
            let message = format!("{SCHEMAS_TOPIC} keeps {name}={value}: the schema registry relies on it.");
            Err(ApiError::new(ErrorCode::InvalidConfig, message))
        }
        None => Ok(()),
    }
}
