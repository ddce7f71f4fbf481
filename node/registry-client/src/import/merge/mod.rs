//! Merges a registry into one that has diverged from it, such as another restore of the same backup.

mod notes;
mod placement;
#[cfg(test)]
mod tests;

pub(super) use placement::resolves_alike;

use super::gap::Gaps;
use super::pass::{Effect, Pass};
use super::{Changes, Contents};
use crate::{Registry, RegistryError};
use placement::{Placement, VersionKey};
use std::collections::BTreeMap;

/// A checked plan that adds every schema id of a source to its subject, and preserves what the target has.
#[derive(Debug)]
pub struct Merge {
    target: Registry,
    present: Contents,
    placement: Placement,
    /// What [`Merge::run`] would change.
    pub preview: Changes,
    /// A line for each way in which the merged registry differs from the source.
    pub differences: Vec<String>,
    /// The subjects that the target lacks, perhaps because it has deleted them permanently.
    pub new_subjects: Vec<String>,
}

impl Merge {
    /// Plans a merge without writing. Fails if any version cannot be merged.
    pub async fn prepare(target: Registry, source: &Contents) -> Result<Self, RegistryError> {
        let mut present = Contents::read(&target, &Contents::default(), &|_, _| {}).await?;
        if present.has_hidden_subjects() {
            return Err(RegistryError::Invalid(
                "the registry has subjects that you may not describe\n  merge as a user who may describe all topics"
                    .to_owned(),
            ));
        }
        let with_aliases = Contents::read_target(&target, source, &present).await?;
        present.subjects.extend(with_aliases.subjects);
        let (source, purged) = &with_purged_versions_deleted(&target, source, &present).await?;
        let placement = Placement::of(source, &present)?;
        let preview = Pass::new(&target, &placement.merged, &present, Effect::Preview)
            .execute(placement.plan(&present), &mut Gaps::default(), &|_, _| {})
            .await?;
        if !preview.failed.is_empty() {
            return Err(refusal(&preview.failed));
        }
        let mut differences = notes::differences(source, &placement);
        differences.extend(purged.iter().map(|(name, number)| {
            format!("version {number} of {name} was permanently deleted here, so it returns only as a soft-deleted version")
        }));
        let is_new = |name: &&String| present.subjects.get(*name).is_none_or(|it| it.versions.is_empty());
        let new_subjects = source.subjects.keys().filter(is_new).cloned().collect();
        Ok(Self { target, present, placement, preview, differences, new_subjects })
    }

    /// Changes the target. After an error or cancellation, a new merge resumes the work.
    pub async fn run(&self) -> Result<Changes, RegistryError> {
        Pass::new(&self.target, &self.placement.merged, &self.present, Effect::Write)
            .execute(self.placement.plan(&self.present), &mut Gaps::default(), &|_, _| {})
            .await
    }
}

/// Returns `source` with the versions soft-deleted that `target` has permanently deleted from its remaining subjects, and
/// those versions. Their ids must resolve, but none may become the latest version again.
async fn with_purged_versions_deleted(
    target: &Registry,
    source: &Contents,
    present: &Contents,
) -> Result<(Contents, Vec<VersionKey>), RegistryError> {
    let mut source = source.clone();
    let mut purged = Vec::new();
    for (name, subject) in &mut source.subjects {
        let Some(local) = present.subjects.get(name).filter(|it| !it.versions.is_empty()) else { continue };
        for version in
            subject.versions.iter_mut().filter(|it| !it.deleted && local.version(it.version).is_none())
        {
            let usage = target.usage(name, version.id).await?;
            // A permanent deletion retires the id, unless another version still uses it.
            let had_retired_id = usage.is_id_retired && version.version <= usage.max_version;
            if had_retired_id || usage.purged_versions.contains(&version.version) {
                version.deleted = true;
                purged.push((name.clone(), version.version));
            }
        }
    }
    Ok((source, purged))
}

fn refusal(failed: &BTreeMap<String, String>) -> RegistryError {
    let mut lines = Vec::from_iter(failed.iter().map(|(name, reason)| format!("{name}: {reason}")));
    lines.push("to merge the rest, remove these subjects from an export of the source".to_owned());
    RegistryError::Invalid(lines.join("\n  "))
}
