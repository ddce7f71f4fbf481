//! One-line summaries of subjects, for `highwater schema list` and the web UI.

use crate::{Deleted, Registry, RegistryError, in_parallel};
use serde::Serialize;

/// A subject and its latest version.
#[derive(Debug, Serialize)]
pub struct Summary {
    /// The subject's name.
    pub subject: String,
    /// The schema type of the latest version.
    #[serde(rename = "type")]
    pub kind: String,
    /// The number of versions.
    pub versions: usize,
    /// The latest version number.
    pub latest_version: i32,
    /// The schema id of the latest version.
    pub id: i32,
    /// The effective compatibility level.
    pub level: String,
    /// Whether all versions are soft-deleted. The other fields then describe the deleted versions.
    pub is_deleted: bool,
}

/// Fetches the summaries of `subjects`, skipping any that no longer exist.
pub async fn summaries(registry: &Registry, subjects: &[String]) -> Result<Vec<Summary>, RegistryError> {
    let mut calls = Vec::new();
    for subject in subjects {
        calls.push(summary(registry, subject));
    }
    Ok(in_parallel(calls).await?.into_iter().flatten().collect())
}

async fn summary(registry: &Registry, subject: &str) -> Result<Option<Summary>, RegistryError> {
    let mut numbers = registry.versions(subject, Deleted::Hidden).await?;
    let is_deleted = numbers.is_empty();
    if is_deleted {
        numbers = registry.versions(subject, Deleted::Included).await?;
    }
    let Some(latest_version) = numbers.last().copied() else { return Ok(None) };
    let latest = match registry.version(subject, Some(latest_version), Deleted::Included).await {
        Err(error) if error.is_not_found() => return Ok(None),
        latest => latest?,
    };
    Ok(Some(Summary {
        subject: subject.to_owned(),
        kind: latest.definition.type_name().to_owned(),
        versions: numbers.len(),
        latest_version,
        id: latest.id,
        level: registry.level(subject).await?.to_string(),
        is_deleted,
    }))
}
