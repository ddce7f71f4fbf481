//! Finds a new schema's incompatibilities, and the changes that pass the rules but corrupt data.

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

/// The problems and warnings found in a new schema.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Review {
    /// Changes that the compatibility level forbids.
    pub problems: Vec<ReviewFinding>,
    /// Changes that the level allows but that corrupt data.
    pub warnings: Vec<ReviewFinding>,
}

/// One [`CompatibilityFinding`] about one earlier schema.
#[derive(Clone, Debug, Serialize)]
pub struct ReviewFinding {
    /// The name of the earlier schema.
    pub against: String,
    /// Confluent's name for this kind of change.
    pub code: &'static str,
    /// The path of the affected field.
    pub path: String,
    /// A description of the problem.
    pub problem: String,
    /// The suggested remedy.
    pub cure: Option<String>,
    /// The whole finding in one sentence.
    pub text: String,
}

impl ReviewFinding {
    fn new(earlier: &Earlier, finding: CompatibilityFinding) -> Self {
        let text = finding.to_string();
        let CompatibilityFinding { code, path, problem, remedy } = finding;
        Self { against: earlier.name.clone(), code, path, problem, cure: remedy, text }
    }
}

impl Review {
    /// Checks `new` at `level`. `earlier` is ordered from oldest to newest.
    pub fn of(level: CompatibilityLevel, new: &Schema, earlier: &[Earlier]) -> Self {
        let schemas: Vec<&Schema> = earlier.iter().map(|it| &*it.schema).collect();
        let problems = highwater_schema::check(level, new, &schemas).into_iter();
        let problems =
            problems.map(|(index, finding)| ReviewFinding::new(&earlier[index], finding)).collect();

        let compared_count = if level.is_transitive() { earlier.len() } else { 1 };
        let mut warnings: Vec<ReviewFinding> = Vec::new();
        for old in earlier.iter().rev().take(compared_count) {
            for finding in new.warnings(&old.schema) {
                let remark = ReviewFinding::new(old, finding);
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
