//! The verdict on a new schema, with the changes that the rules allow and that spoil data.

use crate::{Deleted, Registry, RegistryError};
use highwater_schema::{CompatibilityFinding, CompatibilityLevel, Schema};
use serde::Serialize;
use std::sync::Arc;

/// A schema that a new one is compared with.
#[derive(Clone, Debug)]
pub struct Earlier {
    /// Such as `version 3`, or a file's name.
    pub name: String,
    pub schema: Arc<Schema>,
}

/// What speaks against a new schema.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Review {
    /// What the level forbids.
    pub problems: Vec<Remark>,
    /// What it allows, and what spoils data all the same.
    pub warnings: Vec<Remark>,
}

/// One [`CompatibilityFinding`] about one earlier schema.
#[derive(Clone, Debug, Serialize)]
pub struct Remark {
    /// The name of the earlier schema.
    pub against: String,
    /// Confluent's name for this kind of change.
    pub code: &'static str,
    /// The field.
    pub path: String,
    /// What is wrong with it.
    pub problem: String,
    /// What to do about it.
    pub cure: Option<String>,
    /// All of that in one sentence.
    pub text: String,
}

impl Remark {
    fn new(earlier: &Earlier, finding: CompatibilityFinding) -> Self {
        let text = finding.to_string();
        let CompatibilityFinding { code, path, problem, remedy } = finding;
        Self { against: earlier.name.clone(), code, path, problem, cure: remedy, text }
    }
}

impl Review {
    /// Judges `new` at a level. `earlier` begins with the oldest.
    pub fn of(level: CompatibilityLevel, new: &Schema, earlier: &[Earlier]) -> Self {
        let schemas: Vec<&Schema> = earlier.iter().map(|it| &*it.schema).collect();
        let problems = highwater_schema::check(level, new, &schemas).into_iter();
        let problems = problems.map(|(index, finding)| Remark::new(&earlier[index], finding)).collect();

        let asked = if level.is_transitive() { earlier.len() } else { 1 };
        let mut warnings: Vec<Remark> = Vec::new();
        for old in earlier.iter().rev().take(asked) {
            for finding in new.warnings(&old.schema) {
                let remark = Remark::new(old, finding);
                if !warnings.iter().any(|known| known.text == remark.text) {
                    warnings.push(remark);
                }
            }
        }
        Self { problems, warnings }
    }
}

impl Registry {
    /// The versions of a subject that a level compares a new one with, the oldest first.
    pub async fn earlier(
        &self,
        subject: &str,
        level: CompatibilityLevel,
    ) -> Result<Vec<Earlier>, RegistryError> {
        let numbers = self.versions(subject, Deleted::Hidden).await?;
        let first = if level.is_transitive() { 0 } else { numbers.len().saturating_sub(1) };
        let mut earlier = Vec::new();
        for number in &numbers[first..] {
            let version = self.version(subject, Some(*number), Deleted::Included).await?;
            let schema = self.parse(subject, &version.definition).await?;
            earlier.push(Earlier { name: format!("version {number}"), schema });
        }
        Ok(earlier)
    }
}
