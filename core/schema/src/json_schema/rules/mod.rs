//! Confluent's JSON Schema compatibility rules, applied to one pair of a writer's node and a reader's node.
//! `SchemaComparison` calls `PairChecker::run` for each pair. The rules list only the changes that Confluent rejects;
//! every other change is compatible.
//!
//! The rules are stricter than JSON Schema in some cases and more lenient in others. The `warnings` module
//! reports the harmful changes that they miss.

mod combinations;
mod containers;

use std::collections::BTreeSet;

use super::compare::{NodePair, SchemaComparison};
use super::decimal::ExactDecimal;
use super::model::{AllowedValues, CountBounds, NodeId, NodeShape, NumberRules, SchemaGraph, StringRules};
use super::path::PathStep;
use crate::limits::BudgetExhausted;

/// One reason why a node of the reader's schema is incompatible with the corresponding node of the writer's
/// schema.
#[derive(Debug)]
pub(super) struct Incompatibility<'a> {
    /// The path step from the two compared schema nodes to the property or item that is incompatible.
    /// `SameValue` if the incompatibility concerns the value as a whole.
    pub(super) step: PathStep<'a>,
    /// Confluent's code for the incompatible change, such as `TYPE_CHANGED`.
    ///
    /// If `cause` is a `NestedPair`, `None` means that the incompatibilities of those subschemas supply the
    /// codes. `Some` overrides their codes, because Confluent reports the change for the enclosing schema.
    pub(super) code: Option<&'static str>,
    pub(super) cause: IncompatibilityCause<'a>,
}

/// Where an incompatibility between a writer's and a reader's schema node originates: in the two nodes
/// themselves, or in a pair of their subschemas.
#[derive(Debug)]
pub(super) enum IncompatibilityCause<'a> {
    /// The two compared schema nodes are incompatible because the given pair of their subschemas is.
    NestedPair(NodePair),
    /// The two compared schema nodes themselves, not their subschemas, differ in a way that the compatibility
    /// rules reject.
    Change(BreakingChange<'a>),
}

/// A constraint that the reader's schema imposes and the writer's schema does not.
#[derive(Debug)]
pub(super) enum BreakingChange<'a> {
    /// The writer's and the reader's schema nodes have different types, or use incompatible combination
    /// keywords (`allOf`, `anyOf`, `oneOf`).
    TypeChanged,
    /// The reader has a keyword that the writer lacks, or gives the keyword a stricter or different value.
    KeywordTightened { keyword: &'static str, writer: Option<KeywordValue<'a>>, reader: KeywordValue<'a> },
    /// The reader's `enum` or `const` lacks values that the writer's allows.
    EnumValuesRemoved { writer: &'a AllowedValues, reader: &'a AllowedValues },
    /// The reader's schema requires a property that the writer's schema does not require, and gives it no
    /// default.
    PropertyRequired,
    /// Only the reader lists the property or tuple item, and the writer allows any value for it.
    AddedToOpenModel,
    /// Only the writer lists the property or tuple item, and the reader allows no unlisted ones.
    RemovedFromClosedModel,
    /// Only one schema lists the property or tuple item, and its subschema is incompatible with the other
    /// schema's subschema for unlisted properties or items.
    NotCovered { is_listed_by_reader: bool },
    /// When a certain property is present, the reader's schema requires the properties in `reader`, which
    /// include some that the writer's schema does not require. `writer` is `None` if the writer's schema has no
    /// such dependency.
    DependentRequired { writer: Option<&'a BTreeSet<String>>, reader: &'a BTreeSet<String> },
    /// When a certain property is present, the reader's schema applies a dependent schema to the object, and
    /// the writer's schema does not.
    DependentSchema,
    /// The given `patternProperties` pattern cannot be compiled, so it is unknown whether the pattern covers a
    /// property that only the other schema lists.
    UnsupportedPattern(&'a str),
    /// The reader's `allOf`, `anyOf` or `oneOf` has fewer subschemas than the writer's `anyOf` or `oneOf` has
    /// alternatives.
    FewerAlternatives,
    /// The reader's `allOf` has more subschemas than the writer's `allOf`, `anyOf` or `oneOf`.
    MoreConditions,
    /// A subschema of the writer's `allOf`, `anyOf` or `oneOf` has no compatible counterpart in the reader's.
    UnmatchedSubschema,
    /// The reader's `not` excludes values that the writer's `not` does not exclude.
    NotSchemaWidened,
}

/// The value of a schema keyword, for display in the message about an incompatibility.
#[derive(Debug, Clone, Copy)]
pub(super) enum KeywordValue<'a> {
    Count(i64),
    Number(&'a ExactDecimal),
    Text(&'a str),
    Flag(bool),
    Schema,
}

/// A keyword that limits a number or a count, such as `maxLength`, with Confluent's codes for adding and for
/// tightening the limit.
struct LimitKeyword {
    keyword: &'static str,
    added_code: &'static str,
    tightened_code: &'static str,
}

/// The keywords for the lower and the upper limit of one quantity, such as `minLength` and `maxLength`.
type LimitKeywordPair = [LimitKeyword; 2];

const fn limit_keyword(
    keyword: &'static str,
    added_code: &'static str,
    tightened_code: &'static str,
) -> LimitKeyword {
    LimitKeyword { keyword, added_code, tightened_code }
}

const LENGTH_LIMITS: LimitKeywordPair = [
    limit_keyword("minLength", "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
    limit_keyword("maxLength", "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
];
const INCLUSIVE_LIMITS: LimitKeywordPair = [
    limit_keyword("minimum", "MINIMUM_ADDED", "MINIMUM_INCREASED"),
    limit_keyword("maximum", "MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
];
const EXCLUSIVE_LIMITS: LimitKeywordPair = [
    limit_keyword("exclusiveMinimum", "EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"),
    limit_keyword("exclusiveMaximum", "EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"),
];

/// Applies the compatibility rules to one pair of writer and reader nodes, and collects the incompatibilities.
pub(super) struct PairChecker<'c, 'a> {
    comparison: &'c mut SchemaComparison<'a>,
    pair: NodePair,
    writer: &'a SchemaGraph,
    reader: &'a SchemaGraph,
    incompatibilities: Vec<Incompatibility<'a>>,
}

impl<'c, 'a> PairChecker<'c, 'a> {
    /// Returns the reasons why the reader's node of `pair` is incompatible with its writer's node. An empty
    /// list means that the pair is compatible, assuming that the pairs of subschemas which `comparison` has not
    /// decided yet are compatible too.
    pub(super) fn run(
        comparison: &'c mut SchemaComparison<'a>,
        pair: NodePair,
    ) -> Result<Vec<Incompatibility<'a>>, BudgetExhausted> {
        let (writer, reader) = comparison.graphs(pair);
        let mut checker = PairChecker { comparison, pair, writer, reader, incompatibilities: Vec::new() };
        checker.check_shapes()?;
        Ok(checker.incompatibilities)
    }

    fn check_shapes(&mut self) -> Result<(), BudgetExhausted> {
        match (self.writer.shape(self.pair.writer), self.reader.shape(self.pair.reader)) {
            (NodeShape::Nothing, _) | (_, NodeShape::Anything) => Ok(()),
            (NodeShape::String(writer), NodeShape::String(reader)) => self.check_strings(writer, reader),
            (NodeShape::Number(writer), NodeShape::Number(reader)) => self.check_numbers(writer, reader),
            (NodeShape::Enum(writer), NodeShape::Enum(reader))
            | (NodeShape::Const(writer), NodeShape::Const(reader)) => self.check_enum_values(writer, reader),
            (NodeShape::Array(writer), NodeShape::Array(reader)) => self.check_arrays(writer, reader),
            (NodeShape::Object(writer), NodeShape::Object(reader)) => self.check_objects(writer, reader),
            (NodeShape::Combined(writer), NodeShape::Combined(reader)) => {
                self.check_combinations(writer, reader)
            }
            (NodeShape::Not(writer), NodeShape::Not(reader)) => {
                let swapped =
                    NodePair { writer: *reader, reader: *writer, is_swapped: !self.pair.is_swapped };
                if !self.comparison.is_compatible(swapped)? {
                    self.reject(PathStep::SameValue, "NOT_TYPE_EXTENDED", BreakingChange::NotSchemaWidened);
                }
                Ok(())
            }
            // Null and boolean types have no further rules, and Confluent does not inspect `if` or follow a
            // second `$ref`.
            (writer, reader) if writer.is_same_kind(reader) => Ok(()),
            (writer, reader) => self.check_different_shapes(writer, reader),
        }
    }

    fn check_strings(
        &mut self,
        writer: &'a StringRules,
        reader: &'a StringRules,
    ) -> Result<(), BudgetExhausted> {
        self.check_count_limits(&LENGTH_LIMITS, writer.length, reader.length);
        let Some(reader_pattern) = &reader.pattern else { return Ok(()) };
        self.charge_for_text(&reader_pattern.source)?;
        let writer_pattern = writer.pattern.as_ref().map(|pattern| pattern.source.as_str());
        if writer_pattern != Some(&reader_pattern.source) {
            let code = if writer_pattern.is_some() { "PATTERN_CHANGED" } else { "PATTERN_ADDED" };
            self.reject_keyword(
                code,
                "pattern",
                writer_pattern.map(KeywordValue::Text),
                KeywordValue::Text(&reader_pattern.source),
            );
        }
        Ok(())
    }

    fn check_numbers(
        &mut self,
        writer: &'a NumberRules,
        reader: &'a NumberRules,
    ) -> Result<(), BudgetExhausted> {
        let inclusive = |rules: &'a NumberRules| [&rules.minimum, &rules.maximum];
        let exclusive = |rules: &'a NumberRules| [&rules.exclusive_minimum, &rules.exclusive_maximum];
        self.check_numeric_limits(&INCLUSIVE_LIMITS, inclusive(writer), inclusive(reader))?;
        self.check_numeric_limits(&EXCLUSIVE_LIMITS, exclusive(writer), exclusive(reader))?;

        if let Some(reader_divisor) = &reader.multiple_of {
            self.charge_for_text(reader_divisor.text())?;
            self.charge_for_text(writer.multiple_of.as_ref().map_or("", ExactDecimal::text))?;
            let code = match &writer.multiple_of {
                None => Some("MULTIPLE_OF_ADDED"),
                Some(writer_divisor) if writer_divisor.text() == reader_divisor.text() => None,
                // Confluent also reports this code for a change from 2 to 2.0.
                Some(writer_divisor) if reader_divisor.is_multiple_of(writer_divisor) => {
                    Some("MULTIPLE_OF_EXPANDED")
                }
                Some(writer_divisor) if writer_divisor.is_multiple_of(reader_divisor) => None,
                Some(_) => Some("MULTIPLE_OF_CHANGED"),
            };
            if let Some(code) = code {
                let writer_divisor = writer.multiple_of.as_ref().map(KeywordValue::Number);
                self.reject_keyword(code, "multipleOf", writer_divisor, KeywordValue::Number(reader_divisor));
            }
        }
        if reader.is_integer && !writer.is_integer {
            self.reject_type("TYPE_NARROWED");
        }
        Ok(())
    }

    fn check_enum_values(
        &mut self,
        writer: &'a AllowedValues,
        reader: &'a AllowedValues,
    ) -> Result<(), BudgetExhausted> {
        for value in writer.texts.iter().chain(&reader.texts) {
            self.charge_for_text(value)?;
        }
        if !writer.texts.is_subset(&reader.texts) {
            let is_narrowed = reader.texts.is_subset(&writer.texts);
            let code = if is_narrowed { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
            self.reject(PathStep::SameValue, code, BreakingChange::EnumValuesRemoved { writer, reader });
        }
        Ok(())
    }

    /// Records an incompatibility for each numeric limit that the reader's schema adds or tightens. `writer`
    /// and `reader` each hold the lower and then the upper limit. Like Confluent, compares the limits as
    /// floating-point numbers.
    fn check_numeric_limits(
        &mut self,
        limits: &LimitKeywordPair,
        writer: [&'a Option<ExactDecimal>; 2],
        reader: [&'a Option<ExactDecimal>; 2],
    ) -> Result<(), BudgetExhausted> {
        for (side, limit) in limits.iter().enumerate() {
            let Some(reader_limit) = reader[side] else { continue };
            self.charge_for_text(reader_limit.text())?;
            let Some(writer_limit) = writer[side] else {
                self.reject_keyword(
                    limit.added_code,
                    limit.keyword,
                    None,
                    KeywordValue::Number(reader_limit),
                );
                continue;
            };
            self.charge_for_text(writer_limit.text())?;
            let (lower, upper) =
                if side == 0 { (writer_limit, reader_limit) } else { (reader_limit, writer_limit) };
            if lower.to_f64() < upper.to_f64() {
                let writer_limit = Some(KeywordValue::Number(writer_limit));
                self.reject_keyword(
                    limit.tightened_code,
                    limit.keyword,
                    writer_limit,
                    KeywordValue::Number(reader_limit),
                );
            }
        }
        Ok(())
    }

    fn check_count_limits(
        &mut self,
        [min, max]: &LimitKeywordPair,
        writer: CountBounds,
        reader: CountBounds,
    ) {
        let sides = [
            (min, writer.min, reader.min, reader.min > writer.min),
            (max, writer.max, reader.max, reader.max < writer.max),
        ];
        for (limit, writer_limit, reader_limit, is_tighter) in sides {
            let Some(reader_limit) = reader_limit.map(KeywordValue::Count) else { continue };
            if writer_limit.is_none() {
                self.reject_keyword(limit.added_code, limit.keyword, None, reader_limit);
            } else if is_tighter {
                self.reject_keyword(
                    limit.tightened_code,
                    limit.keyword,
                    writer_limit.map(KeywordValue::Count),
                    reader_limit,
                );
            }
        }
    }

    fn nested_pair(&self, writer: NodeId, reader: NodeId) -> NodePair {
        NodePair { writer, reader, ..self.pair }
    }

    fn is_compatible(&mut self, writer: NodeId, reader: NodeId) -> Result<bool, BudgetExhausted> {
        self.comparison.is_compatible(self.nested_pair(writer, reader))
    }

    /// Records an incompatibility if the subschemas `writer` and `reader` are incompatible. `step` identifies
    /// the part of the value that they describe, such as a property or an array item.
    fn check_nested(
        &mut self,
        step: PathStep<'a>,
        writer: NodeId,
        reader: NodeId,
    ) -> Result<(), BudgetExhausted> {
        if !self.is_compatible(writer, reader)? {
            self.incompatibilities.push(Incompatibility {
                step,
                code: None,
                cause: IncompatibilityCause::NestedPair(self.nested_pair(writer, reader)),
            });
        }
        Ok(())
    }

    /// Charges the cost of comparing or looking up `text` to the work budget that bounds the time of the schema
    /// comparison. Fails if the budget is exhausted.
    fn charge_for_text(&mut self, text: &str) -> Result<(), BudgetExhausted> {
        self.comparison.budget.spend(1 + text.len() / 64)
    }

    fn reject(&mut self, step: PathStep<'a>, code: &'static str, change: BreakingChange<'a>) {
        self.incompatibilities.push(Incompatibility {
            step,
            code: Some(code),
            cause: IncompatibilityCause::Change(change),
        });
    }

    fn reject_keyword(
        &mut self,
        code: &'static str,
        keyword: &'static str,
        writer: Option<KeywordValue<'a>>,
        reader: KeywordValue<'a>,
    ) {
        self.reject(PathStep::SameValue, code, BreakingChange::KeywordTightened { keyword, writer, reader });
    }

    fn reject_type(&mut self, code: &'static str) {
        self.reject(PathStep::SameValue, code, BreakingChange::TypeChanged);
    }
}
