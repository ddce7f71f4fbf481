//! Walks from the roots of two JSON schemas to the changes that break compatibility, and describes each change
//! with a suggested fix.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use super::compare::Comparison;
use super::model::Shape;
use super::place::{self, Place, Places, Step};
use super::rules::{Cause, Change, Value};
use crate::json::shortened;
use crate::limits::{Exhausted, FINDINGS_MAX};
use crate::{Direction, Finding};

/// Runs the comparison, and returns the reasons why the reader's schema does not accept every document that the
/// writer's schema allows.
pub(super) fn findings(comparison: Comparison<'_>, direction: Direction) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Err(exhausted) = collect(comparison, direction, &mut findings) {
        findings.push(exhausted.into());
    }
    findings
}

fn collect(
    mut comparison: Comparison<'_>,
    direction: Direction,
    findings: &mut Vec<Finding>,
) -> Result<(), Exhausted> {
    let root = comparison.follow(comparison.root());
    let mut places = Places::default();
    // Search breadth-first, so that a definition with many uses is reported once, at its shortest path.
    let mut seen = BTreeSet::from([root]);
    let mut waiting = VecDeque::from([(root, Place::ROOT, None)]);
    let mut fits = true;
    while let Some((pair, place, outer_code)) = waiting.pop_front() {
        for fault in comparison.faults(pair)? {
            fits = false;
            let place = places.step(place, fault.step);
            let code = outer_code.or(fault.code);
            let change = match fault.cause {
                Cause::Change(change) => change,
                Cause::Below(below) => {
                    let below = comparison.follow(below);
                    if seen.insert(below) {
                        waiting.push_back((below, place, code));
                    }
                    continue;
                }
            };
            let (writer, reader) = comparison.models(pair);
            let path = places.path(place);
            let words = Words {
                direction,
                subject: place::name(&path),
                is_item: matches!(fault.step, Step::Item(_)),
                written: writer.describe(pair.writer),
                read: reader.describe(pair.reader),
                has_combination: [writer.shape(pair.writer), reader.shape(pair.reader)]
                    .iter()
                    .any(|shape| matches!(shape, Shape::Combined(_))),
            };
            let (problem, cure) = words.of(&change);
            findings
                .push(Finding::new(code.expect("every change has a code"), path, problem).with_cure(cure));
            if findings.len() == FINDINGS_MAX {
                return Ok(());
            }
        }
    }
    // The choice of the incompatible part of a combination is heuristic. In a recursive schema, the choices can
    // form a cycle and yield no finding.
    if !fits && findings.is_empty() {
        let problem = "an alternative of a recursive combination has changed and fits no other";
        findings.push(Finding::new("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "", problem).with_cure(KEEP));
    }
    Ok(())
}

const KEEP: &str = "keep it as it was";

/// Builds the problem and remedy texts for an incompatible change at one path in the document.
struct Words {
    direction: Direction,
    /// The description of the path, such as "`stops[].city`" or "the document", which is the subject of the
    /// message.
    subject: String,
    is_item: bool,
    /// A description of the values that the writer's node accepts, such as "a string or null".
    written: String,
    /// A description of the values that the reader's node accepts.
    read: String,
    has_combination: bool,
}

impl Words {
    /// Returns the problem and the remedy for `change`. Both are phrased as the user's change from the earlier
    /// schema to the new one.
    fn of(&self, change: &Change<'_>) -> (String, String) {
        let subject = &self.subject;
        let (problem, cure) = match change {
            Change::Type => return self.of_type(),
            Change::Keyword { keyword, writer, reader } => return self.of_keyword(keyword, *writer, *reader),
            Change::ListedInOpen | Change::MissingInClosed | Change::NotCovered { .. } => {
                return self.of_member(change);
            }
            Change::Values { writer, reader } => {
                let values = place::list(&mut writer.written.difference(&reader.written));
                self.either(
                    (
                        format!("{subject} no longer allows {values}, which old records may hold"),
                        "keep all values",
                    ),
                    (format!("{subject} now allows {values}, which old readers refuse"), "add no values"),
                )
            }
            Change::Required => self.either(
                (
                    format!("{subject} is now required, but old records may lack it"),
                    "leave it optional, or give it a default that is not null and stands beside no `$ref`",
                ),
                (
                    format!("{subject} is no longer required, but old readers need it"),
                    "keep it, and keep it required",
                ),
            ),
            Change::NeedsProperties { writer, reader } => {
                let is_new = |name: &&String| !writer.is_some_and(|names| names.contains(*name));
                let names = place::list(&mut reader.iter().filter(is_new));
                self.either(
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
            Change::NeedsSchema => self.either(
                (
                    format!("{subject} now has a dependent schema, which old records may not fit"),
                    "drop the dependency",
                ),
                (
                    format!("{subject} has lost a dependent schema on which old readers insist"),
                    "keep the dependency",
                ),
            ),
            Change::UnknownPattern(pattern) => (
                format!(
                    "the registry cannot run the pattern `{}` to see whether it covers {subject}",
                    shortened(pattern)
                ),
                "use a small pattern without back-references, and look ahead only right after a leading `^`",
            ),
            Change::FewerAlternatives => self.either(
                (
                    format!(
                        "{subject} has lost an alternative that old records may use{}",
                        self.both_types()
                    ),
                    "keep all alternatives",
                ),
                (
                    format!("{subject} has a new alternative that old readers refuse{}", self.both_types()),
                    "add no alternatives",
                ),
            ),
            Change::MoreConditions => self.either(
                (
                    format!(
                        "{subject} has a new condition that old records may not meet{}",
                        self.both_types()
                    ),
                    "add no conditions",
                ),
                (
                    format!(
                        "{subject} has lost a condition on which old readers insist{}",
                        self.both_types()
                    ),
                    "keep all conditions",
                ),
            ),
            Change::Unmatched => (
                format!("a part of {subject} has no counterpart in the other version{}", self.both_types()),
                "keep each part, and put what is new into a new property",
            ),
            Change::WiderNot => self.either(
                (format!("the `not` of {subject} now excludes values that old records may hold"), KEEP),
                (format!("the `not` of {subject} now lets values through that old readers refuse"), KEEP),
            ),
        };
        (problem, cure.to_owned())
    }

    fn either<T>(&self, backward: T, forward: T) -> T {
        match self.direction {
            Direction::Backward => backward,
            Direction::Forward => forward,
        }
    }

    fn both_types(&self) -> String {
        let (earlier, new) = self.either((&self.written, &self.read), (&self.read, &self.written));
        if earlier == new { String::new() } else { format!(" (it was {earlier}, and is now {new})") }
    }

    fn of_type(&self) -> (String, String) {
        let (earlier, new) = self.either((&self.written, &self.read), (&self.read, &self.written));
        let effect = match self.direction {
            // `"type": ["a", "b"]` and a `oneOf` of the same types accept the same values, but the
            // compatibility rules still reject the change.
            _ if self.has_combination => "which the rules of compatibility do not allow",
            Direction::Backward => "so old records may not fit",
            Direction::Forward => "which old readers may refuse",
        };
        let problem = format!("{} was {earlier} and is now {new}, {effect}", self.subject);
        (problem, "keep its type, and put the new one into a new property".to_owned())
    }

    fn of_keyword(&self, keyword: &str, writer: Option<Value<'_>>, reader: Value<'_>) -> (String, String) {
        let subject = &self.subject;
        let (problem, cure) = match writer {
            None => self.either(
                (format!("{subject} now has `{keyword}` ({reader}), which old records may break"), "remove"),
                (format!("{subject} has lost `{keyword}` ({reader}), on which old readers insist"), "keep"),
            ),
            Some(writer) => self.either(
                (format!("`{keyword}` of {subject} went from {writer} to {reader}, which old records may break"), "restore"),
                (format!("`{keyword}` of {subject} went from {reader} to {writer}, which old readers may refuse"), "restore"),
            ),
        };
        let cure = match (keyword, reader, self.direction) {
            ("additionalProperties", Value::Flag(false), Direction::Backward) => {
                "leave the object open, or close it in one version at compatibility FORWARD or NONE"
                    .to_owned()
            }
            _ => format!("{cure} `{keyword}`"),
        };
        (problem, cure)
    }

    /// Returns the problem and the remedy for a property or tuple item that only one of the two schemas lists.
    fn of_member(&self, change: &Change<'_>) -> (String, String) {
        let subject = &self.subject;
        let (whole, keyword) =
            if self.is_item { ("tuple", "additionalItems") } else { ("object", "additionalProperties") };
        let (problem, cure) = match (change, self.direction) {
            (Change::ListedInOpen, Direction::Backward) => (
                format!(
                    "{subject} is new in an open {whole}, so old records may already hold a value of any other type there, \
                     even if it is optional"
                ),
                format!(
                    "close the {whole} first (`\"{keyword}\": false`, in one version at compatibility FORWARD or NONE), \
                     or use FORWARD for this subject"
                ),
            ),
            (Change::ListedInOpen, Direction::Forward) => (
                format!(
                    "{subject} is gone from an open {whole}, so new records may hold a value there that old readers refuse"
                ),
                format!("keep it, or close the {whole} (`\"{keyword}\": false`)"),
            ),
            (Change::MissingInClosed, Direction::Backward) => (
                format!("{subject} is gone and the {whole} allows no others, but old records may hold it"),
                format!("keep it, or open the {whole}"),
            ),
            (Change::MissingInClosed, Direction::Forward) => (
                format!(
                    "{subject} is new, but old readers allow nothing in this {whole} that they do not list"
                ),
                "leave it out, or use compatibility BACKWARD and update the readers first".to_owned(),
            ),
            _ => {
                let is_listed_by_reader = matches!(change, Change::NotCovered { is_listed_by_reader: true });
                let is_new = self.either(is_listed_by_reader, !is_listed_by_reader);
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
        (problem, cure)
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Count(count) => count.fmt(f),
            Value::Number(number) => number.fmt(f),
            Value::Text(text) => write!(f, "`{}`", shortened(text)),
            Value::Flag(flag) => flag.fmt(f),
            Value::Schema => f.write_str("a schema"),
        }
    }
}
