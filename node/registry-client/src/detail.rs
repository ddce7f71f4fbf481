//! One version of a subject and its diff against another, for `highwater schema show` and the web UI.

pub use crate::differences::Line;

use crate::review::{Earlier, Review, ReviewFinding};
use crate::{Deleted, Reference, Registry, RegistryError, differences};
use highwater_schema::{CompatibilityLevel, Schema};
use serde::Serialize;
use std::sync::Arc;

/// Selects the versions to show.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// `None` for the latest.
    pub version: Option<i32>,
    /// Whether to compare the version with another one.
    pub compares: bool,
    /// The version to compare with; `None` for the previous one.
    pub earlier: Option<i32>,
}

/// The details of one version.
#[derive(Debug, Serialize)]
pub struct Detail {
    /// The subject's name.
    pub subject: String,
    /// The subject's effective compatibility level.
    pub level: String,
    /// The subject's versions.
    pub versions: Vec<i32>,
    /// The soft-deleted versions.
    pub deleted_versions: Vec<i32>,
    /// This version's number.
    pub version: i32,
    pub id: i32,
    /// The schema's GUID, if the registry assigns GUIDs.
    pub guid: Option<String>,
    /// The schema type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The schema's direct references.
    pub references: Vec<Reference>,
    /// The schema text as the registry stores it.
    pub schema: String,
    /// The pretty-printed schema text.
    pub pretty: String,
    /// The parse error, if any. An external registry may accept schemas that we cannot parse.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unparsed: Option<String>,
    /// `None` if no comparison was requested, or there is no earlier version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
}

/// What has changed since another version.
#[derive(Debug, Serialize)]
pub struct Comparison {
    /// The number of the version compared with.
    pub earlier: i32,
    /// The line diff of both texts.
    pub lines: Vec<Line>,
    /// Why the new schema cannot read old records.
    pub backward: Vec<ReviewFinding>,
    /// Why the old schema cannot read new records.
    pub forward: Vec<ReviewFinding>,
    /// Changes that pass the compatibility rules but corrupt data.
    pub warnings: Vec<ReviewFinding>,
}

impl Detail {
    /// Fetches the selected version, and compares it if requested.
    pub async fn of(registry: &Registry, subject: &str, query: Wanted) -> Result<Self, RegistryError> {
        let all = registry.versions(subject, Deleted::Included).await?;
        let versions = registry.versions(subject, Deleted::Hidden).await?;
        let number = query.version.or(versions.last().or(all.last()).copied());
        let version = registry.version(subject, number, Deleted::Included).await?;
        let mut detail = Self {
            subject: subject.to_owned(),
            level: registry.level_of_versions(subject).await?.to_string(),
            deleted_versions: all.iter().copied().filter(|it| versions.binary_search(it).is_err()).collect(),
            versions,
            version: version.version,
            id: version.id,
            guid: version.guid,
            kind: version.definition.type_name().to_owned(),
            references: version.definition.references.clone(),
            schema: version.definition.schema.clone(),
            pretty: version.definition.schema.clone(),
            unparsed: None,
            comparison: None,
        };
        let schema = match registry.parse(subject, &version.definition).await {
            Err(RegistryError::Invalid(reason)) => return Ok(Self { unparsed: Some(reason), ..detail }),
            parsed => parsed?,
        };
        detail.pretty = schema.pretty();
        let before = |numbers: &[i32]| numbers.iter().rev().copied().find(|number| *number < version.version);
        let earlier = query.earlier.or_else(|| before(&detail.versions)).or_else(|| before(&all));
        if query.compares
            && let Some(earlier) = earlier
        {
            let old = registry.version(subject, Some(earlier), Deleted::Included).await?;
            match registry.parse(subject, &old.definition).await {
                Ok(old) => {
                    detail.comparison =
                        Some(registry.on_thread(move || compare(earlier, old, &schema)).await?);
                }
                Err(RegistryError::Invalid(reason)) => {
                    detail.unparsed = Some(format!("version {earlier}: {reason}"));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(detail)
    }
}

fn compare(earlier: i32, old: Arc<Schema>, new: &Schema) -> Comparison {
    let lines = differences::lines(&old.pretty(), &new.pretty());
    let old = [Earlier { name: format!("version {earlier}"), schema: old }];
    let Review { problems: backward, warnings } = Review::of(CompatibilityLevel::Backward, new, &old);
    Comparison {
        earlier,
        lines,
        backward,
        forward: Review::of(CompatibilityLevel::Forward, new, &old).problems,
        warnings,
    }
}
