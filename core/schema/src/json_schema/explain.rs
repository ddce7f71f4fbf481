//! Walks from the roots of two JSON schemas to the changes that break compatibility, and describes each change
//! with a suggested fix.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use super::compare::SchemaComparison;
use super::model::NodeShape;
use super::path::{self, PathArena, PathId, PathStep};
use super::rules::{BreakingChange, IncompatibilityCause, KeywordValue};
use crate::json::shortened;
use crate::limits::{BudgetExhausted, FINDINGS_MAX};
use crate::{CompatibilityDirection, CompatibilityFinding};

/// Runs the comparison, and returns the reasons, at most `FINDINGS_MAX`, why Confluent's rules consider the
/// reader's schema incompatible with the writer's. An empty list means that the schemas are compatible.
/// Exceeding the work limit also produces a finding.
pub(super) fn findings(
    comparison: SchemaComparison<'_>,
    direction: CompatibilityDirection,
) -> Vec<CompatibilityFinding> {
    let mut findings = Vec::new();
    if let Err(exhausted) = collect(comparison, direction, &mut findings) {
        findings.push(exhausted.into());
    }
    findings
}

fn collect(
    mut comparison: SchemaComparison<'_>,
    direction: CompatibilityDirection,
    findings: &mut Vec<CompatibilityFinding>,
) -> Result<(), BudgetExhausted> {
    let root = comparison.follow_refs(comparison.root());
    let mut paths = PathArena::default();
    // Search breadth-first, so that a definition with many uses is reported once, at its shortest path.
    let mut seen = BTreeSet::from([root]);
    let mut pending = VecDeque::from([(root, PathId::ROOT, None)]);
    let mut is_compatible = true;
    while let Some((pair, path_id, outer_code)) = pending.pop_front() {
        for incompatibility in comparison.incompatibilities(pair)? {
            is_compatible = false;
            let path_id = paths.push(path_id, incompatibility.step);
            let code = outer_code.or(incompatibility.code);
            let change = match incompatibility.cause {
                IncompatibilityCause::Change(change) => change,
                IncompatibilityCause::NestedPair(child) => {
                    let child = comparison.follow_refs(child);
                    if seen.insert(child) {
                        pending.push_back((child, path_id, code));
                    }
                    continue;
                }
            };
            let (writer, reader) = comparison.graphs(pair);
            let path = paths.format(path_id);
            let formatter = FindingFormatter {
                direction,
                subject: path::describe_path(&path),
                is_item: matches!(incompatibility.step, PathStep::Item(_)),
                writer_type: writer.describe(pair.writer),
                reader_type: reader.describe(pair.reader),
                has_combination: [writer.shape(pair.writer), reader.shape(pair.reader)]
                    .iter()
                    .any(|shape| matches!(shape, NodeShape::Combined(_))),
            };
            let (problem, remedy) = formatter.describe(&change);
            findings.push(
                CompatibilityFinding::new(code.expect("every change has a code"), path, problem)
                    .with_remedy(remedy),
            );
            if findings.len() == FINDINGS_MAX {
                return Ok(());
            }
        }
    }
    // The choice of the incompatible part of a combination is heuristic. In a recursive schema, the choices can
    // form a cycle and yield no finding.
    if !is_compatible && findings.is_empty() {
        let problem = "an alternative of a recursive combination has changed and fits no other";
        findings.push(
            CompatibilityFinding::new("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "", problem)
                .with_remedy(KEEP_REMEDY),
        );
    }
    Ok(())
}

const KEEP_REMEDY: &str = "keep it as it was";

/// Builds the problem and remedy texts for an incompatible change at one path in the document.
struct FindingFormatter {
    direction: CompatibilityDirection,
    /// The description of the path, such as "`stops[].city`" or "the document", which is the subject of the
    /// message.
    subject: String,
    is_item: bool,
    /// A description of the values that the writer's schema accepts at the changed path, such as "a string or
    /// null".
    writer_type: String,
    /// A description of the values that the reader's schema accepts at the changed path, such as "a string".
    reader_type: String,
    has_combination: bool,
}

impl FindingFormatter {
    /// Returns two messages for the user: the problem that `change` causes, and a suggested remedy. Both
    /// describe the edit from the earlier schema to the new one, whichever of the two is the reader.
    fn describe(&self, change: &BreakingChange<'_>) -> (String, String) {
        let subject = &self.subject;
        let (problem, remedy) = match change {
            BreakingChange::TypeChanged => return self.describe_type_change(),
            BreakingChange::KeywordTightened { keyword, writer, reader } => {
                return self.describe_keyword_change(keyword, *writer, *reader);
            }
            BreakingChange::AddedToOpenModel
            | BreakingChange::RemovedFromClosedModel
            | BreakingChange::NotCovered { .. } => {
                return self.describe_member_change(change);
            }
            BreakingChange::EnumValuesRemoved { writer, reader } => {
                let values = path::format_values(&mut writer.texts.difference(&reader.texts));
                self.by_direction(
                    (
                        format!("{subject} no longer allows {values}, which old records may hold"),
                        "keep all values",
                    ),
                    (format!("{subject} now allows {values}, which old readers refuse"), "add no values"),
                )
            }
            BreakingChange::PropertyRequired => self.by_direction(
                (
                    format!("{subject} is now required, but old records may lack it"),
                    "leave it optional, or give it a default that is not null and stands beside no `$ref`",
                ),
                (
                    format!("{subject} is no longer required, but old readers need it"),
                    "keep it, and keep it required",
                ),
            ),
            BreakingChange::DependentRequired { writer, reader } => {
                let is_new = |name: &&String| !writer.is_some_and(|names| names.contains(*name));
                let names = path::format_values(&mut reader.iter().filter(is_new));
                self.by_direction(
                    (
                        format!("{subject} now needs {names} beside it, which old records may lack"),
                        "drop the dependency",
                    ),
                    (
                        format!("{subject} no longer needs {names} beside it, but old readers do"),
                        "keep the dependency",
                    ),
                )
            }
            BreakingChange::DependentSchema => self.by_direction(
                (
                    format!("{subject} now has a dependent schema, which old records may not fit"),
                    "drop the dependency",
                ),
                (
                    format!("{subject} has lost a dependent schema on which old readers insist"),
                    "keep the dependency",
                ),
            ),
            BreakingChange::UnsupportedPattern(pattern) => (
                format!(
                    "the registry cannot run the pattern `{}` to see whether it covers {subject}",
                    shortened(pattern)
                ),
                "use a small pattern without back-references, and look ahead only right after a leading `^`",
            ),
            BreakingChange::FewerAlternatives => self.by_direction(
                (
                    format!(
                        "{subject} has lost an alternative that old records may use{}",
                        self.type_change_suffix()
                    ),
                    "keep all alternatives",
                ),
                (
                    format!(
                        "{subject} has a new alternative that old readers refuse{}",
                        self.type_change_suffix()
                    ),
                    "add no alternatives",
                ),
            ),
            BreakingChange::MoreConditions => self.by_direction(
                (
                    format!(
                        "{subject} has a new condition that old records may not meet{}",
                        self.type_change_suffix()
                    ),
                    "add no conditions",
                ),
                (
                    format!(
                        "{subject} has lost a condition on which old readers insist{}",
                        self.type_change_suffix()
                    ),
                    "keep all conditions",
                ),
            ),
            BreakingChange::UnmatchedSubschema => (
                format!(
                    "a part of {subject} has no counterpart in the other version{}",
                    self.type_change_suffix()
                ),
                "keep each part, and put what is new into a new property",
            ),
            BreakingChange::NotSchemaWidened => self.by_direction(
                (
                    format!("the `not` of {subject} now excludes values that old records may hold"),
                    KEEP_REMEDY,
                ),
                (
                    format!("the `not` of {subject} now lets values through that old readers refuse"),
                    KEEP_REMEDY,
                ),
            ),
        };
        (problem, remedy.to_owned())
    }

    fn by_direction<T>(&self, backward: T, forward: T) -> T {
        match self.direction {
            CompatibilityDirection::Backward => backward,
            CompatibilityDirection::Forward => forward,
        }
    }

    fn type_change_suffix(&self) -> String {
        let (earlier, new) =
            self.by_direction((&self.writer_type, &self.reader_type), (&self.reader_type, &self.writer_type));
        if earlier == new { String::new() } else { format!(" (it was {earlier}, and is now {new})") }
    }

    fn describe_type_change(&self) -> (String, String) {
        let (earlier, new) =
            self.by_direction((&self.writer_type, &self.reader_type), (&self.reader_type, &self.writer_type));
        let consequence = match self.direction {
            // `"type": ["a", "b"]` and a `oneOf` of the same types accept the same values, but the
            // compatibility rules still reject the change.
            _ if self.has_combination => "which the rules of compatibility do not allow",
            CompatibilityDirection::Backward => "so old records may not fit",
            CompatibilityDirection::Forward => "which old readers may refuse",
        };
        let problem = format!("{} was {earlier} and is now {new}, {consequence}", self.subject);
        (problem, "keep its type, and put the new one into a new property".to_owned())
    }

    fn describe_keyword_change(
        &self,
        keyword: &str,
        writer: Option<KeywordValue<'_>>,
        reader: KeywordValue<'_>,
    ) -> (String, String) {
        let subject = &self.subject;
        let (problem, remedy) = match writer {
            None => self.by_direction(
                (format!("{subject} now has `{keyword}` ({reader}), which old records may break"), "remove"),
                (format!("{subject} has lost `{keyword}` ({reader}), on which old readers insist"), "keep"),
            ),
            Some(writer) => self.by_direction(
                (format!("`{keyword}` of {subject} went from {writer} to {reader}, which old records may break"), "restore"),
                (format!("`{keyword}` of {subject} went from {reader} to {writer}, which old readers may refuse"), "restore"),
            ),
        };
        let remedy = match (keyword, reader, self.direction) {
            ("additionalProperties", KeywordValue::Flag(false), CompatibilityDirection::Backward) => {
                "leave the object open, or close it in one version at compatibility FORWARD or NONE"
                    .to_owned()
            }
            _ => format!("{remedy} `{keyword}`"),
        };
        (problem, remedy)
    }

    /// Returns two messages for the user, the problem and a suggested remedy, about a property or tuple item
    /// that only one of the two compared schemas lists.
    fn describe_member_change(&self, change: &BreakingChange<'_>) -> (String, String) {
        let subject = &self.subject;
        let (container, keyword) =
            if self.is_item { ("tuple", "additionalItems") } else { ("object", "additionalProperties") };
        let (problem, remedy) = match (change, self.direction) {
            (BreakingChange::AddedToOpenModel, CompatibilityDirection::Backward) => (
                format!(
                    "{subject} is new in an open {container}, so old records may already hold a value of any other type there, \
                     even if it is optional"
                ),
                format!(
                    "close the {container} first (`\"{keyword}\": false`, in one version at compatibility FORWARD or NONE), \
                     or use FORWARD for this subject"
                ),
            ),
            (BreakingChange::AddedToOpenModel, CompatibilityDirection::Forward) => (
                format!(
                    "{subject} is gone from an open {container}, so new records may hold a value there that old readers refuse"
                ),
                format!("keep it, or close the {container} (`\"{keyword}\": false`)"),
            ),
            (BreakingChange::RemovedFromClosedModel, CompatibilityDirection::Backward) => (
                format!(
                    "{subject} is gone and the {container} allows no others, but old records may hold it"
                ),
                format!("keep it, or open the {container}"),
            ),
            (BreakingChange::RemovedFromClosedModel, CompatibilityDirection::Forward) => (
                format!(
                    "{subject} is new, but old readers allow nothing in this {container} that they do not list"
                ),
                "leave it out, or use compatibility BACKWARD and update the readers first".to_owned(),
            ),
            _ => {
                let is_listed_by_reader =
                    matches!(change, BreakingChange::NotCovered { is_listed_by_reader: true });
                let is_new = self.by_direction(is_listed_by_reader, !is_listed_by_reader);
                let (state, side) = if is_new { ("new", "earlier") } else { ("gone", "new") };
                let rule = if self.is_item {
                    "`additionalItems`"
                } else {
                    "`patternProperties` or `additionalProperties`"
                };
                let problem = format!(
                    "{subject} is {state}, and differs from what {rule} of the {side} schema allows there"
                );
                (problem, if is_new { "give it that schema" } else { "keep it" }.to_owned())
            }
        };
        (problem, remedy)
    }
}

impl fmt::Display for KeywordValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeywordValue::Count(count) => count.fmt(f),
            KeywordValue::Number(number) => number.fmt(f),
            KeywordValue::Text(text) => write!(f, "`{}`", shortened(text)),
            KeywordValue::Flag(flag) => flag.fmt(f),
            KeywordValue::Schema => f.write_str("a schema"),
        }
    }
}
