//! Confluent's rules for one pair of nodes. Only the changes that it refuses are named: all others leave no fault.
//!
//! The rules are stricter than JSON Schema in some places and laxer in others. `warnings` reports what they miss.

mod combinations;
mod containers;

use std::collections::BTreeSet;

use super::compare::{Comparison, Pair};
use super::decimal::Decimal;
use super::model::{Counts, Model, NodeId, NumberRules, Shape, StringRules, Values};
use super::place::Step;
use crate::limits::Exhausted;

/// A reason why a pair does not fit.
#[derive(Debug)]
pub(super) struct Fault<'a> {
    pub(super) step: Step<'a>,
    /// Confluent's name for the change. A fault further down has its own, unless Confluent reports the change up here.
    pub(super) code: Option<&'static str>,
    pub(super) cause: Cause<'a>,
}

#[derive(Debug)]
pub(super) enum Cause<'a> {
    /// This pair of parts does not fit.
    Below(Pair),
    Change(Change<'a>),
}

/// What the reader demands and the writer does not.
#[derive(Debug)]
pub(super) enum Change<'a> {
    /// The two nodes have other shapes, or are other combinations.
    Type,
    /// The reader has a keyword that the writer lacks, or has it with a stricter or another value.
    Keyword {
        keyword: &'static str,
        writer: Option<Value<'a>>,
        reader: Value<'a>,
    },
    /// The reader lacks values of the writer's enum.
    Values {
        writer: &'a Values,
        reader: &'a Values,
    },
    Required,
    /// Only the reader lists the property or item, and the writer allows any value there.
    ListedInOpen,
    /// Only the writer lists the property or item, and the reader allows no others.
    MissingInClosed,
    /// One side lists the property or item, and it does not fit what the other side says of those that it does not list.
    NotCovered {
        is_listed_by_reader: bool,
    },
    /// With this property, the reader demands those others.
    NeedsProperties {
        writer: Option<&'a BTreeSet<String>>,
        reader: &'a BTreeSet<String>,
    },
    /// With this property, the reader demands a further schema.
    NeedsSchema,
    /// Nobody can tell whether this pattern covers the property.
    UnknownPattern(&'a str),
    FewerAlternatives,
    MoreConditions,
    /// A part of the writer's combination has no partner.
    Unmatched,
    WiderNot,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Value<'a> {
    Count(i64),
    Number(&'a Decimal),
    Text(&'a str),
    Flag(bool),
    Schema,
}

/// A keyword that limits a number or a count, with Confluent's names for adding and for tightening it.
struct Limit {
    keyword: &'static str,
    added: &'static str,
    tightened: &'static str,
}

/// The lower and the upper limit of one thing.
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

/// Collects the faults of one pair.
pub(super) struct Judge<'c, 'a> {
    comparison: &'c mut Comparison<'a>,
    pair: Pair,
    writer: &'a Model,
    reader: &'a Model,
    faults: Vec<Fault<'a>>,
}

impl<'c, 'a> Judge<'c, 'a> {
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
            // Null and booleans have no rules, and Confluent does not look into `if` or a second `$ref`.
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
                // Confluent says this of 2 and 2.0, too.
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

    /// Confluent compares limits as floats.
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

    /// The pair fits only if these two of its parts do.
    fn descend(&mut self, step: Step<'a>, writer: NodeId, reader: NodeId) -> Result<(), Exhausted> {
        if !self.fits(writer, reader)? {
            self.faults.push(Fault { step, code: None, cause: Cause::Below(self.parts(writer, reader)) });
        }
        Ok(())
    }

    /// Counts the work of comparing a text or looking it up.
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
