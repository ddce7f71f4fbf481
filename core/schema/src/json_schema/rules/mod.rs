//! Confluent's JSON Schema compatibility rules, applied to one pair of a writer's node and a reader's node.
//! `Comparison` calls `PairChecker::run` for each pair. The rules list only the changes that Confluent rejects;
//! every other change is compatible.
//!
//! The rules are stricter than JSON Schema in some cases and more lenient in others. The `warnings` module
//! reports the harmful changes that they miss.

mod combinations;
mod containers;

use std::collections::BTreeSet;

use super::compare::{Comparison, Pair};
use super::decimal::Decimal;
use super::model::{Counts, Model, NodeId, NumberRules, Shape, StringRules, Values};
use super::place::Step;
use crate::limits::Exhausted;

/// One reason why the reader's node of a pair is incompatible with the writer's node.
#[derive(Debug)]
pub(super) struct Fault<'a> {
    /// The path step from the pair's nodes to the property or item that is incompatible.
    pub(super) step: Step<'a>,
    /// Confluent's code for the change, such as `TYPE_CHANGED`. `None` if the cause is a nested pair whose own
    /// incompatibilities supply the code. For some nested pairs, Confluent reports the change at this level,
    /// and the code is set.
    pub(super) code: Option<&'static str>,
    pub(super) cause: Cause<'a>,
}

/// The origin of an incompatibility: either the pair's own nodes, or a pair of their subschemas.
#[derive(Debug)]
pub(super) enum Cause<'a> {
    /// The given pair of subschemas is incompatible.
    Below(Pair),
    /// The pair's own nodes differ in a way that the rules reject.
    Change(Change<'a>),
}

/// A constraint that the reader's schema imposes and the writer's schema does not.
#[derive(Debug)]
pub(super) enum Change<'a> {
    /// The two nodes have different types, or use incompatible combination keywords (`allOf`, `anyOf`,
    /// `oneOf`).
    Type,
    /// The reader has a keyword that the writer lacks, or gives the keyword a stricter or different value.
    Keyword {
        keyword: &'static str,
        writer: Option<Value<'a>>,
        reader: Value<'a>,
    },
    /// The reader's `enum` or `const` lacks values that the writer's allows.
    Values {
        writer: &'a Values,
        reader: &'a Values,
    },
    /// The reader requires a property that the writer does not require.
    Required,
    /// Only the reader lists the property or tuple item, and the writer allows any value for it.
    ListedInOpen,
    /// Only the writer lists the property or tuple item, and the reader allows no unlisted ones.
    MissingInClosed,
    /// Only one schema lists the property or tuple item, and its subschema is incompatible with the other
    /// schema's subschema for unlisted properties or items.
    NotCovered {
        is_listed_by_reader: bool,
    },
    /// When the property is present, the reader requires further properties that the writer does not require.
    NeedsProperties {
        writer: Option<&'a BTreeSet<String>>,
        reader: &'a BTreeSet<String>,
    },
    /// When the property is present, the reader applies a dependent schema that the writer lacks.
    NeedsSchema,
    /// The given `patternProperties` pattern cannot be evaluated, so it is unknown whether the pattern matches
    /// the property.
    UnknownPattern(&'a str),
    /// The reader's combination has fewer subschemas than the writer's `anyOf` or `oneOf` has alternatives.
    FewerAlternatives,
    /// The reader's `allOf` has more subschemas than the writer's combination.
    MoreConditions,
    /// A subschema of the writer's `allOf`, `anyOf` or `oneOf` has no compatible counterpart in the reader's.
    Unmatched,
    /// The reader's `not` excludes values that the writer's `not` does not exclude.
    WiderNot,
}

/// The value of a schema keyword, for display in a finding.
#[derive(Debug, Clone, Copy)]
pub(super) enum Value<'a> {
    Count(i64),
    Number(&'a Decimal),
    Text(&'a str),
    Flag(bool),
    Schema,
}

/// A keyword that limits a number or a count, such as `maxLength`, with Confluent's codes for adding and for
/// tightening the limit.
struct Limit {
    keyword: &'static str,
    added: &'static str,
    tightened: &'static str,
}

/// The keywords for the lower and the upper limit of one quantity, such as `minLength` and `maxLength`.
type Limits = [Limit; 2];

const fn limit(keyword: &'static str, added: &'static str, tightened: &'static str) -> Limit {
    Limit { keyword, added, tightened }
}

const LENGTH: Limits = [
    limit("minLength", "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
    limit("maxLength", "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
];
const INCLUSIVE: Limits = [
    limit("minimum", "MINIMUM_ADDED", "MINIMUM_INCREASED"),
    limit("maximum", "MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
];
const EXCLUSIVE: Limits = [
    limit("exclusiveMinimum", "EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"),
    limit("exclusiveMaximum", "EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"),
];

/// Applies the compatibility rules to one pair of writer and reader nodes, and collects the incompatibilities.
pub(super) struct Judge<'c, 'a> {
    comparison: &'c mut Comparison<'a>,
    pair: Pair,
    writer: &'a Model,
    reader: &'a Model,
    faults: Vec<Fault<'a>>,
}

impl<'c, 'a> Judge<'c, 'a> {
    /// Returns the incompatibilities of `pair`. An empty list means that the pair is compatible, assuming that
    /// the nested pairs which `comparison` has not decided yet are compatible too.
    pub(super) fn run(comparison: &'c mut Comparison<'a>, pair: Pair) -> Result<Vec<Fault<'a>>, Exhausted> {
        let (writer, reader) = comparison.models(pair);
        let mut judge = Judge { comparison, pair, writer, reader, faults: Vec::new() };
        judge.shapes()?;
        Ok(judge.faults)
    }

    fn shapes(&mut self) -> Result<(), Exhausted> {
        match (self.writer.shape(self.pair.writer), self.reader.shape(self.pair.reader)) {
            (Shape::Nothing, _) | (_, Shape::Anything) => Ok(()),
            (Shape::String(writer), Shape::String(reader)) => self.strings(writer, reader),
            (Shape::Number(writer), Shape::Number(reader)) => self.numbers(writer, reader),
            (Shape::Enum(writer), Shape::Enum(reader)) | (Shape::Const(writer), Shape::Const(reader)) => {
                self.values(writer, reader)
            }
            (Shape::Array(writer), Shape::Array(reader)) => self.arrays(writer, reader),
            (Shape::Object(writer), Shape::Object(reader)) => self.objects(writer, reader),
            (Shape::Combined(writer), Shape::Combined(reader)) => self.combinations(writer, reader),
            (Shape::Not(writer), Shape::Not(reader)) => {
                let swapped = Pair { writer: *reader, reader: *writer, is_swapped: !self.pair.is_swapped };
                if !self.comparison.fits(swapped)? {
                    self.refuse(Step::Stay, "NOT_TYPE_EXTENDED", Change::WiderNot);
                }
                Ok(())
            }
            // Null and boolean types have no further rules, and Confluent does not inspect `if` or follow a
            // second `$ref`.
            (writer, reader) if writer.is_same_kind(reader) => Ok(()),
            (writer, reader) => self.different_shapes(writer, reader),
        }
    }

    fn strings(&mut self, writer: &'a StringRules, reader: &'a StringRules) -> Result<(), Exhausted> {
        self.counts(&LENGTH, writer.length, reader.length);
        let Some(demanded) = &reader.pattern else { return Ok(()) };
        self.spend_on(&demanded.written)?;
        let promised = writer.pattern.as_ref().map(|pattern| pattern.written.as_str());
        if promised != Some(&demanded.written) {
            let code = if promised.is_some() { "PATTERN_CHANGED" } else { "PATTERN_ADDED" };
            self.refuse_keyword(code, "pattern", promised.map(Value::Text), Value::Text(&demanded.written));
        }
        Ok(())
    }

    fn numbers(&mut self, writer: &'a NumberRules, reader: &'a NumberRules) -> Result<(), Exhausted> {
        let inclusive = |rules: &'a NumberRules| [&rules.minimum, &rules.maximum];
        let exclusive = |rules: &'a NumberRules| [&rules.exclusive_minimum, &rules.exclusive_maximum];
        self.bounds(&INCLUSIVE, inclusive(writer), inclusive(reader))?;
        self.bounds(&EXCLUSIVE, exclusive(writer), exclusive(reader))?;

        if let Some(demanded) = &reader.multiple_of {
            self.spend_on(demanded.written())?;
            self.spend_on(writer.multiple_of.as_ref().map_or("", Decimal::written))?;
            let code = match &writer.multiple_of {
                None => Some("MULTIPLE_OF_ADDED"),
                Some(promised) if promised.written() == demanded.written() => None,
                // Confluent also reports this code for a change from 2 to 2.0.
                Some(promised) if demanded.is_multiple_of(promised) => Some("MULTIPLE_OF_EXPANDED"),
                Some(promised) if promised.is_multiple_of(demanded) => None,
                Some(_) => Some("MULTIPLE_OF_CHANGED"),
            };
            if let Some(code) = code {
                let promised = writer.multiple_of.as_ref().map(Value::Number);
                self.refuse_keyword(code, "multipleOf", promised, Value::Number(demanded));
            }
        }
        if reader.is_integer && !writer.is_integer {
            self.refuse_type("TYPE_NARROWED");
        }
        Ok(())
    }

    fn values(&mut self, writer: &'a Values, reader: &'a Values) -> Result<(), Exhausted> {
        for value in writer.written.iter().chain(&reader.written) {
            self.spend_on(value)?;
        }
        if !writer.written.is_subset(&reader.written) {
            let is_narrowed = reader.written.is_subset(&writer.written);
            let code = if is_narrowed { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
            self.refuse(Step::Stay, code, Change::Values { writer, reader });
        }
        Ok(())
    }

    /// Rejects each lower or upper numeric limit that the reader adds or tightens. Like Confluent, compares the
    /// limits as floating-point numbers.
    fn bounds(
        &mut self,
        limits: &Limits,
        writer: [&'a Option<Decimal>; 2],
        reader: [&'a Option<Decimal>; 2],
    ) -> Result<(), Exhausted> {
        for (side, limit) in limits.iter().enumerate() {
            let Some(demanded) = reader[side] else { continue };
            self.spend_on(demanded.written())?;
            let Some(promised) = writer[side] else {
                self.refuse_keyword(limit.added, limit.keyword, None, Value::Number(demanded));
                continue;
            };
            self.spend_on(promised.written())?;
            let (lower, upper) = if side == 0 { (promised, demanded) } else { (demanded, promised) };
            if lower.to_f64() < upper.to_f64() {
                let promised = Some(Value::Number(promised));
                self.refuse_keyword(limit.tightened, limit.keyword, promised, Value::Number(demanded));
            }
        }
        Ok(())
    }

    fn counts(&mut self, [min, max]: &Limits, writer: Counts, reader: Counts) {
        let sides = [
            (min, writer.min, reader.min, reader.min > writer.min),
            (max, writer.max, reader.max, reader.max < writer.max),
        ];
        for (limit, promised, demanded, is_tighter) in sides {
            let Some(demanded) = demanded.map(Value::Count) else { continue };
            if promised.is_none() {
                self.refuse_keyword(limit.added, limit.keyword, None, demanded);
            } else if is_tighter {
                self.refuse_keyword(limit.tightened, limit.keyword, promised.map(Value::Count), demanded);
            }
        }
    }

    fn parts(&self, writer: NodeId, reader: NodeId) -> Pair {
        Pair { writer, reader, ..self.pair }
    }

    fn fits(&mut self, writer: NodeId, reader: NodeId) -> Result<bool, Exhausted> {
        self.comparison.fits(self.parts(writer, reader))
    }

    /// Records an incompatibility at `step` if the subschemas `writer` and `reader` are incompatible.
    fn descend(&mut self, step: Step<'a>, writer: NodeId, reader: NodeId) -> Result<(), Exhausted> {
        if !self.fits(writer, reader)? {
            self.faults.push(Fault { step, code: None, cause: Cause::Below(self.parts(writer, reader)) });
        }
        Ok(())
    }

    /// Charges the comparison's work budget for comparing or looking up `text`.
    fn spend_on(&mut self, text: &str) -> Result<(), Exhausted> {
        self.comparison.budget.spend(1 + text.len() / 64)
    }

    fn refuse(&mut self, step: Step<'a>, code: &'static str, change: Change<'a>) {
        self.faults.push(Fault { step, code: Some(code), cause: Cause::Change(change) });
    }

    fn refuse_keyword(
        &mut self,
        code: &'static str,
        keyword: &'static str,
        writer: Option<Value<'a>>,
        reader: Value<'a>,
    ) {
        self.refuse(Step::Stay, code, Change::Keyword { keyword, writer, reader });
    }

    fn refuse_type(&mut self, code: &'static str) {
        self.refuse(Step::Stay, code, Change::Type);
    }
}
