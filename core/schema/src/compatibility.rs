//! Compatibility levels: which earlier versions a new schema is compared with, and in which direction.

use std::fmt;
use std::str::FromStr;

use crate::{Schema, UnknownName};

/// One change that breaks compatibility, or that deserves a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The kind of change, by Confluent's name if it has one.
    pub code: &'static str,
    /// The field or type that changed. Empty for the schema as a whole.
    pub path: String,
    /// What is wrong, as a clause without a full stop.
    pub problem: String,
    /// What to do about it, in the imperative.
    pub cure: Option<String>,
}

impl Finding {
    /// A finding without a cure.
    pub fn new(code: &'static str, path: impl Into<String>, problem: impl Into<String>) -> Finding {
        Finding { code, path: path.into(), problem: problem.into(), cure: None }
    }

    /// Adds the cure.
    pub fn with_cure(self, cure: impl Into<String>) -> Finding {
        Finding { cure: Some(cure.into()), ..self }
    }
}

/// One sentence. It begins with the path unless the problem quotes the path in backticks.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = format!("`{}`", self.path);
        if !self.path.is_empty() && !self.problem.contains(&quoted) {
            write!(f, "at {quoted}, ")?;
        }
        f.write_str(&self.problem)?;
        match &self.cure {
            Some(cure) => write!(f, ": {cure}"),
            None => Ok(()),
        }
    }
}

/// Which of a reader and a writer is the new schema. This changes the words of a finding, never the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The new schema reads what the earlier one wrote.
    Backward,
    /// The earlier schema reads what the new one writes.
    Forward,
}

/// The setting `compatibilityPolicy`. Only JSON Schema tells the two apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The reader takes all that the writer's schema allows.
    Strict,
    /// Optional properties may come and go, whatever an object says of those that it does not list.
    Lenient,
}

/// What a subject demands of a new version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// Nothing.
    None,
    /// It reads the records of the last version.
    #[default]
    Backward,
    /// It reads the records of all versions.
    BackwardTransitive,
    /// The last version reads its records.
    Forward,
    /// All versions read its records.
    ForwardTransitive,
    /// Both `Backward` and `Forward`.
    Full,
    /// Both `BackwardTransitive` and `ForwardTransitive`.
    FullTransitive,
}

impl Level {
    /// All levels.
    pub const ALL: [Level; 7] = [
        Level::None,
        Level::Backward,
        Level::BackwardTransitive,
        Level::Forward,
        Level::ForwardTransitive,
        Level::Full,
        Level::FullTransitive,
    ];

    /// The name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Level::None => "NONE",
            Level::Backward => "BACKWARD",
            Level::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Level::Forward => "FORWARD",
            Level::ForwardTransitive => "FORWARD_TRANSITIVE",
            Level::Full => "FULL",
            Level::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// Whether all earlier versions count, and not only the last.
    pub fn is_transitive(self) -> bool {
        matches!(self, Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive)
    }

    /// The directions in which the level compares.
    pub fn directions(self) -> &'static [Direction] {
        match self {
            Level::None => &[],
            Level::Backward | Level::BackwardTransitive => &[Direction::Backward],
            Level::Forward | Level::ForwardTransitive => &[Direction::Forward],
            Level::Full | Level::FullTransitive => &[Direction::Backward, Direction::Forward],
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Level {
    type Err = UnknownName;

    /// Ignores case, as Confluent does.
    fn from_str(name: &str) -> Result<Level, UnknownName> {
        let found = Level::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| UnknownName::new("compatibility level", name, &Level::ALL.map(Level::name)))
    }
}

/// Why `new` may not follow the `earlier` versions, which come oldest first. Empty if it may.
///
/// Each finding comes with its version's index in `earlier`. Like Confluent, the check goes from the newest version to the
/// oldest and stops at the first that does not fit: older ones would mostly repeat its findings.
pub fn check(level: Level, new: &Schema, earlier: &[&Schema]) -> Vec<(usize, Finding)> {
    let asked = if level.is_transitive() { earlier.len() } else { 1 };
    for (index, old) in earlier.iter().enumerate().rev().take(asked) {
        let mut findings = Vec::new();
        for direction in level.directions() {
            let found = match direction {
                Direction::Backward => new.reads(old),
                Direction::Forward => new.is_read_by(old),
            };
            for finding in found {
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
