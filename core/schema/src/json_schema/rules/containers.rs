//! The compatibility rules for objects and arrays.
//!
//! An object is *open* if unlisted properties may have any value, *closed* if unlisted properties are
//! forbidden, and *partially open* if `patternProperties` or `additionalProperties` gives a schema for them.
//! The same terms apply to the items of a tuple.

use super::{Change, Judge, Limits, Value, limit};
use crate::Policy;
use crate::json_schema::model::{ArrayRules, NodeId, ObjectRules, Others, Shape};
use crate::json_schema::place::Step;
use crate::limits::Exhausted;

const PROPERTIES: Limits = [
    limit("minProperties", "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
    limit("maxProperties", "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
];
const ITEMS: Limits = [
    limit("minItems", "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
    limit("maxItems", "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
];

/// Confluent's codes for incompatible changes to the properties of an object or the items of a tuple, with the
/// keyword and path step for unlisted ones.
struct Members {
    others_keyword: &'static str,
    others_step: Step<'static>,
    others_refused: &'static str,
    others_narrowed: &'static str,
    added_to_open: &'static str,
    added_not_covered: &'static str,
    removed_from_closed: &'static str,
    removed_not_covered: &'static str,
}

const OF_OBJECT: Members = Members {
    others_keyword: "additionalProperties",
    others_step: Step::OtherProperties,
    others_refused: "ADDITIONAL_PROPERTIES_REMOVED",
    others_narrowed: "ADDITIONAL_PROPERTIES_NARROWED",
    added_to_open: "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    added_not_covered: "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    removed_from_closed: "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    removed_not_covered: "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
};
const OF_TUPLE: Members = Members {
    others_keyword: "additionalItems",
    others_step: Step::EveryItem,
    others_refused: "ADDITIONAL_ITEMS_REMOVED",
    others_narrowed: "ADDITIONAL_ITEMS_NARROWED",
    added_to_open: "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
    added_not_covered: "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    removed_from_closed: "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    removed_not_covered: "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
};

impl<'a> Judge<'_, 'a> {
    pub(super) fn objects(
        &mut self,
        writer: &'a ObjectRules,
        reader: &'a ObjectRules,
    ) -> Result<(), Exhausted> {
        let is_lenient = self.comparison.policy == Policy::Lenient;
        for (name, &demanded) in &reader.properties {
            self.spend_on(name)?;
            let step = Step::Property(name);
            let is_demanded = reader.required.contains(name) && !self.reader.nodes[demanded].has_default;
            if let Some(&promised) = writer.properties.get(name) {
                if is_demanded && !writer.required.contains(name) {
                    self.refuse(step, "REQUIRED_ATTRIBUTE_ADDED", Change::Required);
                }
                self.descend(step, promised, demanded)?;
                continue;
            }
            if is_lenient && !is_demanded {
                continue;
            }
            if let Some(others) = self.unlisted(writer, name, OF_OBJECT.added_not_covered)? {
                self.listed_by_reader(step, others, demanded, &OF_OBJECT)?;
            }
            if is_demanded && !writer.is_open() {
                self.refuse(step, "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", Change::Required);
            }
        }
        for (name, &promised) in &writer.properties {
            self.spend_on(name)?;
            if !is_lenient
                && !reader.properties.contains_key(name)
                && let Some(others) = self.unlisted(reader, name, OF_OBJECT.removed_not_covered)?
            {
                self.listed_by_writer(Step::Property(name), promised, others, &OF_OBJECT)?;
            }
        }
        self.dependencies(writer, reader)?;
        if !is_lenient || matches!((writer.others, reader.others), (Others::Fit(_), Others::Fit(_))) {
            self.others(writer.others, reader.others, &OF_OBJECT)?;
        }
        self.counts(&PROPERTIES, writer.count, reader.count);
        Ok(())
    }

    pub(super) fn arrays(&mut self, writer: &'a ArrayRules, reader: &'a ArrayRules) -> Result<(), Exhausted> {
        match (writer.every_item, reader.every_item) {
            (Some(promised), Some(demanded)) => self.descend(Step::EveryItem, promised, demanded)?,
            (None, Some(_)) => self.refuse_keyword("SCHEMA_ADDED", "items", None, Value::Schema),
            (_, None) => {}
        }
        for index in 0..writer.tuple.len().max(reader.tuple.len()) {
            self.comparison.budget.spend(1)?;
            let step = Step::Item(index);
            match (writer.tuple.get(index), reader.tuple.get(index)) {
                (Some(&promised), Some(&demanded)) => self.descend(step, promised, demanded)?,
                (Some(&promised), None) => self.listed_by_writer(step, promised, reader.others, &OF_TUPLE)?,
                (None, Some(&demanded)) => self.listed_by_reader(step, writer.others, demanded, &OF_TUPLE)?,
                (None, None) => unreachable!("the index is within the longer tuple"),
            }
        }
        self.others(writer.others, reader.others, &OF_TUPLE)?;
        self.counts(&ITEMS, writer.count, reader.count);
        if reader.is_unique && !writer.is_unique {
            self.refuse_keyword("UNIQUE_ITEMS_ADDED", "uniqueItems", None, Value::Flag(true));
        }
        Ok(())
    }

    /// Returns the rule that `object` applies to the unlisted property `name`. If a `patternProperties` pattern
    /// cannot be evaluated, records an incompatibility with `code` and returns `None`.
    fn unlisted(
        &mut self,
        object: &'a ObjectRules,
        name: &'a str,
        code: &'static str,
    ) -> Result<Option<Others>, Exhausted> {
        for (pattern, schema) in &object.patterns {
            match self.comparison.is_found(pattern, name)? {
                Some(true) => return Ok(Some(Others::Fit(*schema))),
                Some(false) => {}
                None => {
                    self.refuse(Step::Property(name), code, Change::UnknownPattern(&pattern.written));
                    return Ok(None);
                }
            }
        }
        // Confluent treats an object with patterns as closed to all names that match no pattern, even if the
        // object allows them.
        let counts_as_closed = object.others.is_open() && !object.is_open();
        Ok(Some(if counts_as_closed { Others::Refused } else { object.others }))
    }

    fn listed_by_reader(
        &mut self,
        step: Step<'a>,
        writer: Others,
        demanded: NodeId,
        codes: &Members,
    ) -> Result<(), Exhausted> {
        if let Others::Fit(promised) = writer {
            if !self.fits(promised, demanded)? {
                self.refuse(step, codes.added_not_covered, Change::NotCovered { is_listed_by_reader: true });
            }
        } else if writer.is_open() && !matches!(self.reader.shape(demanded), Shape::Anything) {
            self.refuse(step, codes.added_to_open, Change::ListedInOpen);
        }
        Ok(())
    }

    fn listed_by_writer(
        &mut self,
        step: Step<'a>,
        promised: NodeId,
        reader: Others,
        codes: &Members,
    ) -> Result<(), Exhausted> {
        if let Others::Fit(demanded) = reader {
            if !self.fits(promised, demanded)? {
                self.refuse(
                    step,
                    codes.removed_not_covered,
                    Change::NotCovered { is_listed_by_reader: false },
                );
            }
        } else if reader == Others::Refused && !matches!(self.writer.shape(promised), Shape::Nothing) {
            self.refuse(step, codes.removed_from_closed, Change::MissingInClosed);
        }
        Ok(())
    }

    fn others(&mut self, writer: Others, reader: Others, codes: &Members) -> Result<(), Exhausted> {
        let keyword = codes.others_keyword;
        match (writer, reader) {
            (Others::Refused, _) | (_, Others::Unmentioned | Others::Allowed) => {}
            (_, Others::Refused) => {
                let promised = writer.schema().map(|_| Value::Schema);
                self.refuse_keyword(codes.others_refused, keyword, promised, Value::Flag(false));
            }
            (Others::Fit(promised), Others::Fit(demanded)) => {
                self.descend(codes.others_step, promised, demanded)?;
            }
            (_, Others::Fit(_)) => self.refuse_keyword(codes.others_narrowed, keyword, None, Value::Schema),
        }
        Ok(())
    }

    fn dependencies(&mut self, writer: &'a ObjectRules, reader: &'a ObjectRules) -> Result<(), Exhausted> {
        for (name, demanded) in &reader.dependent_required {
            self.spend_on(name)?;
            let promised = writer.dependent_required.get(name);
            for other in demanded.iter().chain(promised.into_iter().flatten()) {
                self.spend_on(other)?;
            }
            let code = match promised {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(promised) if demanded.is_subset(promised) => continue,
                Some(promised) if promised.is_subset(demanded) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            self.refuse(
                Step::Property(name),
                code,
                Change::NeedsProperties { writer: promised, reader: demanded },
            );
        }
        for (name, &demanded) in &reader.dependent_schemas {
            self.spend_on(name)?;
            match writer.dependent_schemas.get(name) {
                Some(&promised) => self.descend(Step::Stay, promised, demanded)?,
                None => self.refuse(Step::Property(name), "DEPENDENCY_SCHEMA_ADDED", Change::NeedsSchema),
            }
        }
        Ok(())
    }
}
