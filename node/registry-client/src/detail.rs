//! One version of a subject and its differences from another, as `highwater schema show` and the page show them.

pub use crate::differences::Line;

use crate::review::{Earlier, Remark, Review};
use crate::{Deleted, Reference, Registry, RegistryError, differences};
use highwater_schema::{CompatibilityLevel, Schema};
use serde::Serialize;
use std::sync::Arc;

/// Which versions somebody wants to see.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// `None` for the latest.
    pub version: Option<i32>,
    /// Whether to compare it with another one.
    pub compares: bool,
    /// That one; `None` for the one before.
    pub earlier: Option<i32>,
}

/// A version.
#[derive(Debug, Serialize)]
pub struct Detail {
    /// The subject's name.
    pub subject: String,
    /// The level that holds for the subject.
    pub level: String,
    /// The subject's versions.
    pub versions: Vec<i32>,
    /// Those that are deleted, though not for good.
    pub deleted_versions: Vec<i32>,
    /// This version's number.
    pub version: i32,
    pub id: i32,
    /// Its GUID, if the registry gives any.
    pub guid: Option<String>,
    /// Its type.
    #[serde(rename = "type")]
    pub kind: String,
    /// What it uses.
    pub references: Vec<Reference>,
    /// Its text as the registry stores it.
    pub schema: String,
    /// Its text for people.
    pub pretty: String,
    /// Why we cannot parse it, if we cannot. Another registry may have taken it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unparsed: Option<String>,
    /// `None` if none is wanted, or there is no earlier version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
}

/// What has changed since another version.
#[derive(Debug, Serialize)]
pub struct Comparison {
    /// That version's number.
    pub earlier: i32,
    /// Both texts.
    pub lines: Vec<Line>,
    /// Why the new schema cannot read old records.
    pub backward: Vec<Remark>,
    /// Why the old schema cannot read new records.
    pub forward: Vec<Remark>,
    /// Changes that the rules allow, and that spoil data.
    pub warnings: Vec<Remark>,
}

impl Detail {
    /// Fetches what is wanted.
    pub async fn of(registry: &Registry, subject: &str, wanted: Wanted) -> Result<Self, RegistryError> {
        let all = registry.versions(subject, Deleted::Included).await?;
        let versions = registry.versions(subject, Deleted::Hidden).await?;
        let number = wanted.version.or(versions.last().or(all.last()).copied());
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
            Err(RegistryError::Invalid(why)) => return Ok(Self { unparsed: Some(why), ..detail }),
            parsed => parsed?,
        };
        detail.pretty = schema.pretty();
        let before = |numbers: &[i32]| numbers.iter().rev().copied().find(|number| *number < version.version);
        let earlier = wanted.earlier.or_else(|| before(&detail.versions)).or_else(|| before(&all));
        if wanted.compares
            && let Some(earlier) = earlier
        {
            let old = registry.version(subject, Some(earlier), Deleted::Included).await?;
            match registry.parse(subject, &old.definition).await {
                Ok(old) => {
                    detail.comparison =
                        Some(registry.on_thread(move || compare(earlier, old, &schema)).await?);
                }
                Err(RegistryError::Invalid(why)) => {
                    detail.unparsed = Some(format!("version {earlier}: {why}"));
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
