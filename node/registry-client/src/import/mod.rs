//! Copies one registry into another, with ids, versions, deleted versions, levels, modes and contexts.
//!
//! Read the source with [`Contents::read`], and pass it to [`Import::run`]. To follow a source, repeat both with the
//! same [`Import`]. The target keeps its additional subjects, and an import deletes none of its schemas permanently.

mod contents;
mod gap;
mod ids;
mod levels;
mod merge;
mod mirror;
mod pass;
mod plan;
mod purged;
mod restored;
mod settings;

pub use contents::Contents;
pub use merge::Merge;
pub use mirror::{open_registry, preview_conflicts};
pub use restored::has_schemas;

use crate::{Registry, RegistryError, subject};
use gap::Gaps;
use highwater_mirror_link::schemas::TargetTopics;
use ids::adopt_identical_versions;
use pass::{Effect, Pass};
use serde::Serialize;
use std::collections::BTreeMap;

/// Synchronizes one target registry with its source.
#[derive(Debug)]
pub struct Import {
    target: Registry,
    /// The latest snapshot of the part of the target that the import affects.
    present: Contents,
    /// The source of the last run.
    desired: Contents,
    /// Whether the last run has left nothing to do.
    is_complete: bool,
    /// For a mirror, the topics that decide where the target keeps its settings and deletions.
    topics: TargetTopics,
    gaps: Gaps,
}

/// What a run has changed, or would change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Changes {
    /// Versions that were added.
    pub registered: u64,
    /// Versions that were marked as deleted.
    pub deleted: u64,
    /// Subjects and contexts whose level or other settings were changed. The whole registry counts as one.
    pub configured: u64,
    /// A line for each setting or mode in which the target differed from the source, with both values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
    /// Subjects that were not copied completely, each with the reason.
    pub failed: BTreeMap<String, String>,
    /// The id above which new schemas get their ids, by prefix, for each context in which source ids were not copied.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub new_ids_above: BTreeMap<String, i32>,
}

impl Import {
    /// Creates an import without contacting the target.
    pub fn new(target: Registry) -> Self {
        Self {
            target,
            present: Contents::default(),
            desired: Contents::default(),
            is_complete: false,
            topics: TargetTopics::default(),
            gaps: Gaps::default(),
        }
    }

    /// What [`Import::run`] would change. Only the run itself finds ids whose schemas the target has deleted
    /// permanently.
    pub async fn preview(&self, source: &Contents) -> Result<Changes, RegistryError> {
        let present = Contents::read_target(&self.target, source, &self.present).await?;
        let mut desired = source.clone();
        adopt_identical_versions(&self.target, &mut desired, &present, Effect::Preview).await?;
        Pass::new(&self.target, &desired, &present, Effect::Preview)
            .run(&mut Gaps::default(), &|_, _| {})
            .await
    }

    /// Applies `source` to the target. After an error or cancellation, the next run resumes the work.
    ///
    /// `progress` receives the number of completed steps and the total.
    pub async fn run(
        &mut self,
        mut source: Contents,
        progress: &(dyn Fn(usize, usize) + Sync),
    ) -> Result<Changes, RegistryError> {
        source.retain_purged(&self.desired);
        if self.is_complete && source == self.desired {
            return Ok(Changes::default());
        }
        let permitted = self.prepare(source).await?;
        let changes = Pass::new(&self.target, &permitted, &self.present, Effect::Write)
            .run(&mut self.gaps, progress)
            .await?;
        self.is_complete = changes.failed.is_empty();
        Ok(changes)
    }

    /// Reads the target, adopts its identical versions, and returns the part of `source` that the import may apply.
    async fn prepare(&mut self, source: Contents) -> Result<Contents, RegistryError> {
        self.is_complete = false;
        self.desired = source;
        self.present = Contents::read_target(&self.target, &self.desired, &self.present).await?;
        let mut permitted = self.permitted_contents();
        adopt_identical_versions(&self.target, &mut permitted, &self.present, Effect::Write).await?;
        Ok(permitted)
    }

    fn is_following(&self, name: &str) -> bool {
        self.topics.is_subject_following(subject::split(name).1)
    }

    fn is_of_earlier_stage(&self, name: &str) -> bool {
        self.topics.is_subject_of_earlier_stage(subject::split(name).1)
    }

    /// Returns the source's contents, with the target's settings and deletions wherever the target controls them.
    fn permitted_contents(&self) -> Contents {
        let mut retained = self.present.clone();
        retained.subjects.retain(|name, _| !self.is_following(name));
        let mut permitted = self.desired.clone().with_overrides_from(&retained);
        if self.topics.is_registry_following() {
            permitted.global.clone_from(&self.desired.global);
            permitted.contexts.clone_from(&self.desired.contexts);
        }
        permitted
    }
}
