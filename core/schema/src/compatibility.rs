//! Compatibility levels: which earlier versions a new schema is compared with, and in which direction.

use std::fmt;
use std::str::FromStr;

use crate::{Schema, UnknownNameError};

/// A schema change that breaks compatibility or deserves a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompatibilityFinding {
    /// The code for the kind of change. Uses Confluent's name where one exists.
    pub code: &'static str,
    /// The path of the field or type that changed. Empty if the change affects the entire schema.
    pub path: String,
    /// A description of the problem, as a clause without a final period.
    pub problem: String,
    /// The suggested fix, phrased as an imperative.
    pub remedy: Option<String>,
}

impl CompatibilityFinding {
    /// Creates a finding without a suggested fix.
    pub fn new(
        code: &'static str,
        path: impl Into<String>,
        problem: impl Into<String>,
    ) -> CompatibilityFinding {
        CompatibilityFinding { code, path: path.into(), problem: problem.into(), remedy: None }
    }

    /// Attaches a suggested fix to the finding.
    pub fn with_remedy(self, remedy: impl Into<String>) -> CompatibilityFinding {
        CompatibilityFinding { remedy: Some(remedy.into()), ..self }
    }
}

/// Formats the finding as one sentence, which starts with the path unless the problem text already quotes the
/// path in backticks.
impl fmt::Display for CompatibilityFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = format!("`{}`", self.path);
        if !self.path.is_empty() && !self.problem.contains(&quoted) {
            write!(f, "at {quoted}, ")?;
        }
        f.write_str(&self.problem)?;
        match &self.remedy {
            Some(remedy) => write!(f, ": {remedy}"),
            None => Ok(()),
        }
    }
}

/// Whether the new schema is the reader or the writer in a compatibility check. Once the reader and the writer
/// are fixed, the direction affects only the wording of a finding, never the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompatibilityDirection {
    /// The new schema reads records written with the earlier schema.
    Backward,
    /// The earlier schema reads records written with the new schema.
    Forward,
}

/// Selects how strictly a compatibility check treats added or removed optional properties in a JSON Schema. It
/// is the value of the registry's `compatibilityPolicy` setting, and has no effect on Avro and Protobuf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompatibilityPolicy {
    /// The reader's schema must accept every document that the writer's schema allows.
    Strict,
    /// Optional properties may be added or removed, regardless of how an object's schema treats unlisted
    /// properties.
    Lenient,
}

/// The compatibility that a subject requires between a new schema version and its earlier versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CompatibilityLevel {
    /// No compatibility check.
    None,
    /// The new schema can read records written with the latest version.
    #[default]
    Backward,
    /// The new schema can read the records of every earlier version.
    BackwardTransitive,
    /// The latest version can read records written with the new schema.
    Forward,
    /// Every earlier version can read records written with the new schema.
    ForwardTransitive,
    /// The new schema and the latest version can read each other's records: both `Backward` and `Forward`.
    Full,
    /// The new schema and every earlier version can read each other's records: both `BackwardTransitive` and
    /// `ForwardTransitive`.
    FullTransitive,
}

impl CompatibilityLevel {
    /// All compatibility levels.
    pub const ALL: [CompatibilityLevel; 7] = [
        CompatibilityLevel::None,
        CompatibilityLevel::Backward,
        CompatibilityLevel::BackwardTransitive,
        CompatibilityLevel::Forward,
        CompatibilityLevel::ForwardTransitive,
        CompatibilityLevel::Full,
        CompatibilityLevel::FullTransitive,
    ];

    /// Returns the level's name in the registry's REST API.
    pub fn name(self) -> &'static str {
        match self {
            CompatibilityLevel::None => "NONE",
            CompatibilityLevel::Backward => "BACKWARD",
            CompatibilityLevel::BackwardTransitive => "BACKWARD_TRANSITIVE",
            CompatibilityLevel::Forward => "FORWARD",
            CompatibilityLevel::ForwardTransitive => "FORWARD_TRANSITIVE",
            CompatibilityLevel::Full => "FULL",
            CompatibilityLevel::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// Whether the level checks against all earlier versions instead of only the latest.
    pub fn is_transitive(self) -> bool {
        matches!(
            self,
            CompatibilityLevel::BackwardTransitive
                | CompatibilityLevel::ForwardTransitive
                | CompatibilityLevel::FullTransitive
        )
    }

    /// Returns the directions in which this level compares schemas.
    pub fn directions(self) -> &'static [CompatibilityDirection] {
        match self {
            CompatibilityLevel::None => &[],
            CompatibilityLevel::Backward | CompatibilityLevel::BackwardTransitive => {
                &[CompatibilityDirection::Backward]
            }
            CompatibilityLevel::Forward | CompatibilityLevel::ForwardTransitive => {
                &[CompatibilityDirection::Forward]
            }
            CompatibilityLevel::Full | CompatibilityLevel::FullTransitive => {
                &[CompatibilityDirection::Backward, CompatibilityDirection::Forward]
            }
        }
    }
}

impl fmt::Display for CompatibilityLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for CompatibilityLevel {
    type Err = UnknownNameError;

    /// Parses a level's name case-insensitively, as Confluent does.
    fn from_str(name: &str) -> Result<CompatibilityLevel, UnknownNameError> {
        let level_match =
            CompatibilityLevel::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name));
        level_match.ok_or_else(|| {
            UnknownNameError::new(
                "compatibility level",
                name,
                &CompatibilityLevel::ALL.map(CompatibilityLevel::name),
            )
        })
    }
}

/// Checks `new` against the `earlier` versions (oldest first) at `level`. Returns the incompatibilities, or an
/// empty list if `new` is compatible.
///
/// Each finding is paired with the index of its version in `earlier`. Like Confluent, the check runs from the
/// newest version to the oldest and stops at the first incompatible version, because older versions would
/// mostly repeat the same findings.
pub fn check(
    level: CompatibilityLevel,
    new: &Schema,
    earlier: &[&Schema],
) -> Vec<(usize, CompatibilityFinding)> {
    let versions_to_check = if level.is_transitive() { earlier.len() } else { 1 };
    for (index, old) in earlier.iter().enumerate().rev().take(versions_to_check) {
        let mut findings = Vec::new();
        for direction in level.directions() {
            let direction_findings = match direction {
                CompatibilityDirection::Backward => new.check_backward(old),
                CompatibilityDirection::Forward => new.check_forward(old),
            };
            for finding in direction_findings {
                if !findings.contains(&finding) {
                    findings.push(finding);
                }
            }
        }
        if !findings.is_empty() {
            return findings.into_iter().map(|finding| (index, finding)).collect();
        }
    }
    Vec::new()
}
