//! A subject in one line, as `highwater schema list` and the page show it.

use crate::{Deleted, Registry, RegistryError, in_parallel};
use serde::Serialize;

/// A subject and its latest version.
#[derive(Debug, Serialize)]
pub struct Summary {
    /// Its name.
    pub subject: String,
    /// The type of its latest version.
    #[serde(rename = "type")]
    pub kind: String,
    /// How many versions it has.
    pub versions: usize,
    /// The number of the latest one.
    pub latest_version: i32,
    /// That version's id.
    pub id: i32,
    /// The level that holds for it.
    pub level: String,
    /// Whether all of its versions are deleted. The other fields then tell of those.
    pub is_deleted: bool,
}

/// The summaries of these subjects, without those that are gone meanwhile.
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
