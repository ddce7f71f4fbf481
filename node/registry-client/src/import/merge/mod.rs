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
use placement::Placement;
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
        let placement = Placement::of(source, &present)?;
        let preview = Pass::new(&target, &placement.merged, &present, Effect::Preview)
            .execute(placement.plan(&present), &mut Gaps::default(), &|_, _| {})
            .await?;
        if !preview.failed.is_empty() {
            return Err(refusal(&preview.failed));
        }
        let differences = notes::differences(source, &placement);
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

fn refusal(failed: &BTreeMap<String, String>) -> RegistryError {
    let mut lines = Vec::from_iter(failed.iter().map(|(name, reason)| format!("{name}: {reason}")));
    lines.push("to merge the rest, remove these subjects from an export of the source".to_owned());
    RegistryError::Invalid(lines.join("\n  "))
}
