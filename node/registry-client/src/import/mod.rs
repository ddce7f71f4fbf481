//! Copies one registry into another, with ids, versions, deleted versions, levels, modes and contexts.
//!
//! Read the source with [`Contents::read`], and give it to [`Import::run`]. To follow a source, do both again and again with the
//! same [`Import`]. The target keeps the subjects that only it has, and loses nothing for good.

mod contents;
mod gap;
mod mirror;
mod plan;

pub use contents::Contents;
pub use mirror::open_registry;

use crate::{Registry, RegistryError, Version};
use plan::{IMPORT, Plan, Step};
use serde::Serialize;
use std::collections::BTreeMap;

/// Makes one target hold what its source holds.
#[derive(Debug)]
pub struct Import {
    target: Registry,
    /// What the target had of the source when it was last read.
    present: Contents,
    /// The source of the last run.
    wanted: Contents,
    /// Whether the last run has left nothing to do.
    is_complete: bool,
    /// Whether the target keeps its settings, and what it has or has deleted.
    only_adds: bool,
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
    /// Subjects that were not copied whole, each with the reason.
    pub failed: BTreeMap<String, String>,
}

impl Import {
    /// Nothing happens yet.
    pub fn new(target: Registry) -> Self {
        Self {
            target,
            present: Contents::default(),
            wanted: Contents::default(),
            is_complete: false,
            only_adds: false,
        }
    }

    /// What [`Import::run`] would change. Only the run itself finds ids that other subjects of the target have.
    pub async fn preview(&self, source: &Contents) -> Result<Changes, RegistryError> {
        let present = Contents::read_target(&self.target, source, &self.present).await?;
        let plan = Plan::of(source, &present);
        let mut changes = Changes::of_conflicts(&plan);
        for step in &plan.steps {
            changes.count(step);
        }
        Ok(changes)
    }

    /// Changes the target. After an error, or if it is dropped halfway, the next run goes on.
    ///
    /// `progress` hears how many steps of how many are done.
    pub async fn run(
        &mut self,
        mut source: Contents,
        progress: &(dyn Fn(usize, usize) + Sync),
    ) -> Result<Changes, RegistryError> {
        source.keep_vanished(&self.wanted);
        if self.is_complete && source == self.wanted {
            return Ok(Changes::default());
        }
        self.is_complete = false;
        self.wanted = source;
        self.present = Contents::read_target(&self.target, &self.wanted, &self.present).await?;
        let additions = self.only_adds.then(|| self.wanted.clone().yielding_to(&self.present));
        let plan = Plan::of(additions.as_ref().unwrap_or(&self.wanted), &self.present);
        let mut changes = Changes::of_conflicts(&plan);
        for (done, step) in (1..).zip(&plan.steps) {
            self.attempt(step, &mut changes).await?;
            progress(done, plan.steps.len());
        }
        self.is_complete = changes.failed.is_empty();
        Ok(changes)
    }

    /// Takes a step. A refusal concerns one subject, and the others go on.
    async fn attempt(&self, step: &Step<'_>, changes: &mut Changes) -> Result<(), RegistryError> {
        if let Step::Register(name, version) = step
            && changes.holds_back(name, version)
        {
            return Ok(());
        }
        match self.take(step).await {
            Ok(()) => changes.count(step),
            Err(error) if error.concerns_all_calls() => return Err(error),
            Err(error) => {
                let (scope, what) = match step {
                    Step::Register(name, it) => (name, format!("version {} (id {})", it.version, it.id)),
                    Step::Delete(name, number) => (name, format!("deleting version {number}")),
                    Step::Config(scope, _) => (scope, "its level".to_owned()),
                    Step::Open(scope) | Step::Mode(scope, _) => (scope, "its mode".to_owned()),
                };
                changes.failed.entry((*scope).to_owned()).or_insert_with(|| format!("{what}: {error}"));
            }
        }
        Ok(())
    }

    async fn take(&self, step: &Step<'_>) -> Result<(), RegistryError> {
        match *step {
            Step::Open(scope) => self.target.set_mode(scope, Some(IMPORT)).await,
            Step::Register(name, version) => match self.target.import_version(name, version).await? {
                id if id == version.id => Ok(()),
                id => Err(RegistryError::Invalid(format!("the target knows this schema by id {id}"))),
            },
            Step::Delete(name, number) => self.target.delete(name, Some(number)).await.map(drop),
            Step::Config(scope, config) => self.target.set_config(scope, config).await,
            Step::Mode(scope, mode) => self.target.set_mode(scope, mode).await,
        }
    }
}

impl Changes {
    fn of_conflicts(plan: &Plan<'_>) -> Self {
        let failed = plan.conflicts.iter().map(|(name, why)| ((*name).to_owned(), why.clone()));
        Self { failed: failed.collect(), ..Self::default() }
    }

    fn count(&mut self, step: &Step<'_>) {
        match step {
            Step::Register(..) => self.registered += 1,
            Step::Delete(..) => self.deleted += 1,
            Step::Config(..) => self.configured += 1,
            Step::Open(_) | Step::Mode(..) => {}
        }
    }

    /// Whether a version must stay out, because an earlier one or one that it uses has failed. In the target, its reference could
    /// lead to another schema.
    fn holds_back(&mut self, name: &str, version: &Version) -> bool {
        let uses = version.definition.uses(name);
        if let Some((used, _)) = uses.iter().find(|(used, _)| self.failed.contains_key(used)) {
            let why = format!("version {} uses {used}, which was not imported", version.version);
            self.failed.entry(name.to_owned()).or_insert(why);
        }
        self.failed.contains_key(name)
    }
}
