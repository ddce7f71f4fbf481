//! The compatibility rules for objects and arrays.
//!
//! An object is *open* if unlisted properties may have any value, *closed* if unlisted properties are
//! forbidden, and *partially open* if `patternProperties` or `additionalProperties` gives a schema for them.
//! The same terms apply to the items of a tuple.

use super::{BreakingChange, KeywordValue, LimitKeywordPair, PairChecker, limit_keyword};
use crate::CompatibilityPolicy;
use crate::json_schema::model::{AdditionalMembers, ArrayRules, NodeId, NodeShape, ObjectRules};
use crate::json_schema::path::PathStep;
use crate::limits::BudgetExhausted;

const PROPERTY_COUNT_LIMITS: LimitKeywordPair = [
    limit_keyword("minProperties", "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
    limit_keyword("maxProperties", "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
];
const ITEM_COUNT_LIMITS: LimitKeywordPair = [
    limit_keyword("minItems", "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
    limit_keyword("maxItems", "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
];

/// The names under which the rules report incompatible changes to an object's properties or a tuple's items. It
/// holds Confluent's error codes. For the properties or items that a schema does not list, it also holds the
/// keyword that governs them, such as `additionalProperties`, and their step in the reported path.
struct ContentModelCodes {
    additional_keyword: &'static str,
    additional_step: PathStep<'static>,
    additional_removed: &'static str,
    additional_narrowed: &'static str,
    added_to_open: &'static str,
    added_not_covered: &'static str,
    removed_from_closed: &'static str,
    removed_not_covered: &'static str,
}

const OBJECT_CODES: ContentModelCodes = ContentModelCodes {
    additional_keyword: "additionalProperties",
    additional_step: PathStep::OtherProperties,
    additional_removed: "ADDITIONAL_PROPERTIES_REMOVED",
    additional_narrowed: "ADDITIONAL_PROPERTIES_NARROWED",
    added_to_open: "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    added_not_covered: "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    removed_from_closed: "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    removed_not_covered: "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
};
const TUPLE_CODES: ContentModelCodes = ContentModelCodes {
    additional_keyword: "additionalItems",
    additional_step: PathStep::EveryItem,
    additional_removed: "ADDITIONAL_ITEMS_REMOVED",
    additional_narrowed: "ADDITIONAL_ITEMS_NARROWED",
    added_to_open: "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
    added_not_covered: "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    removed_from_closed: "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    removed_not_covered: "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
};

impl<'a> PairChecker<'_, 'a> {
    pub(super) fn check_objects(
        &mut self,
        writer: &'a ObjectRules,
        reader: &'a ObjectRules,
    ) -> Result<(), BudgetExhausted> {
        let is_lenient = self.comparison.policy == CompatibilityPolicy::Lenient;
        for (name, &reader_node) in &reader.properties {
            self.charge_for_text(name)?;
            let step = PathStep::Property(name);
            let is_required = reader.required.contains(name) && !self.reader.nodes[reader_node].has_default;
            if let Some(&writer_node) = writer.properties.get(name) {
                if is_required && !writer.required.contains(name) {
                    self.reject(step, "REQUIRED_ATTRIBUTE_ADDED", BreakingChange::PropertyRequired);
                }
                self.check_nested(step, writer_node, reader_node)?;
                continue;
            }
            if is_lenient && !is_required {
                continue;
            }
            if let Some(unlisted_rule) =
                self.rule_for_unlisted(writer, name, OBJECT_CODES.added_not_covered)?
            {
                self.check_listed_only_by_reader(step, unlisted_rule, reader_node, &OBJECT_CODES)?;
            }
            if is_required && !writer.is_open() {
                self.reject(
                    step,
                    "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
                    BreakingChange::PropertyRequired,
                );
            }
        }
        for (name, &writer_node) in &writer.properties {
            self.charge_for_text(name)?;
            if !is_lenient
                && !reader.properties.contains_key(name)
                && let Some(unlisted_rule) =
                    self.rule_for_unlisted(reader, name, OBJECT_CODES.removed_not_covered)?
            {
                self.check_listed_only_by_writer(
                    PathStep::Property(name),
                    writer_node,
                    unlisted_rule,
                    &OBJECT_CODES,
                )?;
            }
        }
        self.check_dependencies(writer, reader)?;
        if !is_lenient
            || matches!(
                (writer.additional, reader.additional),
                (AdditionalMembers::Schema(_), AdditionalMembers::Schema(_))
            )
        {
            self.check_additional(writer.additional, reader.additional, &OBJECT_CODES)?;
        }
        self.check_count_limits(&PROPERTY_COUNT_LIMITS, writer.count, reader.count);
        Ok(())
    }

    pub(super) fn check_arrays(
        &mut self,
        writer: &'a ArrayRules,
        reader: &'a ArrayRules,
    ) -> Result<(), BudgetExhausted> {
        match (writer.every_item, reader.every_item) {
            (Some(writer_node), Some(reader_node)) => {
                self.check_nested(PathStep::EveryItem, writer_node, reader_node)?;
            }
            (None, Some(_)) => self.reject_keyword("SCHEMA_ADDED", "items", None, KeywordValue::Schema),
            (_, None) => {}
        }
        for index in 0..writer.tuple.len().max(reader.tuple.len()) {
            self.comparison.budget.spend(1)?;
            let step = PathStep::Item(index);
            match (writer.tuple.get(index), reader.tuple.get(index)) {
                (Some(&writer_node), Some(&reader_node)) => {
                    self.check_nested(step, writer_node, reader_node)?;
                }
                (Some(&writer_node), None) => {
                    self.check_listed_only_by_writer(step, writer_node, reader.additional, &TUPLE_CODES)?;
                }
                (None, Some(&reader_node)) => {
                    self.check_listed_only_by_reader(step, writer.additional, reader_node, &TUPLE_CODES)?;
                }
                (None, None) => unreachable!("the index is within the longer tuple"),
            }
        }
        self.check_additional(writer.additional, reader.additional, &TUPLE_CODES)?;
        self.check_count_limits(&ITEM_COUNT_LIMITS, writer.count, reader.count);
        if reader.is_unique && !writer.is_unique {
            self.reject_keyword("UNIQUE_ITEMS_ADDED", "uniqueItems", None, KeywordValue::Flag(true));
        }
        Ok(())
    }

    /// Returns how the schema `object` treats the property `name`, which it does not list: by the first
    /// matching `patternProperties` pattern, or else by `additionalProperties`. Like Confluent, forbids a name
    /// that matches none of the object's patterns, if it has any, unless `additionalProperties` is a schema.
    ///
    /// If a pattern cannot be compiled, records an incompatibility with `code` and returns `None`.
    fn rule_for_unlisted(
        &mut self,
        object: &'a ObjectRules,
        name: &'a str,
        code: &'static str,
    ) -> Result<Option<AdditionalMembers>, BudgetExhausted> {
        for (pattern, schema) in &object.patterns {
            match self.comparison.is_match(pattern, name)? {
                Some(true) => return Ok(Some(AdditionalMembers::Schema(*schema))),
                Some(false) => {}
                None => {
                    self.reject(
                        PathStep::Property(name),
                        code,
                        BreakingChange::UnsupportedPattern(&pattern.source),
                    );
                    return Ok(None);
                }
            }
        }
        // Confluent treats an object with patterns as closed to all names that match no pattern, even if the
        // object allows them.
        let counts_as_closed = object.additional.is_open() && !object.is_open();
        Ok(Some(if counts_as_closed { AdditionalMembers::Forbidden } else { object.additional }))
    }

    fn check_listed_only_by_reader(
        &mut self,
        step: PathStep<'a>,
        writer: AdditionalMembers,
        reader_node: NodeId,
        codes: &ContentModelCodes,
    ) -> Result<(), BudgetExhausted> {
        if let AdditionalMembers::Schema(writer_node) = writer {
            if !self.is_compatible(writer_node, reader_node)? {
                self.reject(
                    step,
                    codes.added_not_covered,
                    BreakingChange::NotCovered { is_listed_by_reader: true },
                );
            }
        } else if writer.is_open() && !matches!(self.reader.shape(reader_node), NodeShape::Anything) {
            self.reject(step, codes.added_to_open, BreakingChange::AddedToOpenModel);
        }
        Ok(())
    }

    fn check_listed_only_by_writer(
        &mut self,
        step: PathStep<'a>,
        writer_node: NodeId,
        reader: AdditionalMembers,
        codes: &ContentModelCodes,
    ) -> Result<(), BudgetExhausted> {
        if let AdditionalMembers::Schema(reader_node) = reader {
            if !self.is_compatible(writer_node, reader_node)? {
                self.reject(
                    step,
                    codes.removed_not_covered,
                    BreakingChange::NotCovered { is_listed_by_reader: false },
                );
            }
        } else if reader == AdditionalMembers::Forbidden
            && !matches!(self.writer.shape(writer_node), NodeShape::Nothing)
        {
            self.reject(step, codes.removed_from_closed, BreakingChange::RemovedFromClosedModel);
        }
        Ok(())
    }

    fn check_additional(
        &mut self,
        writer: AdditionalMembers,
        reader: AdditionalMembers,
        codes: &ContentModelCodes,
    ) -> Result<(), BudgetExhausted> {
        let keyword = codes.additional_keyword;
        match (writer, reader) {
            (AdditionalMembers::Forbidden, _)
            | (_, AdditionalMembers::Unspecified | AdditionalMembers::Allowed) => {}
            (_, AdditionalMembers::Forbidden) => {
                let writer_node = writer.schema().map(|_| KeywordValue::Schema);
                self.reject_keyword(
                    codes.additional_removed,
                    keyword,
                    writer_node,
                    KeywordValue::Flag(false),
                );
            }
            (AdditionalMembers::Schema(writer_node), AdditionalMembers::Schema(reader_node)) => {
                self.check_nested(codes.additional_step, writer_node, reader_node)?;
            }
            (_, AdditionalMembers::Schema(_)) => {
                self.reject_keyword(codes.additional_narrowed, keyword, None, KeywordValue::Schema);
            }
        }
        Ok(())
    }

    fn check_dependencies(
        &mut self,
        writer: &'a ObjectRules,
        reader: &'a ObjectRules,
    ) -> Result<(), BudgetExhausted> {
        for (name, reader_dependency) in &reader.dependent_required {
            self.charge_for_text(name)?;
            let writer_dependency = writer.dependent_required.get(name);
            for other in reader_dependency.iter().chain(writer_dependency.into_iter().flatten()) {
                self.charge_for_text(other)?;
            }
            let code = match writer_dependency {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(writer_dependency) if reader_dependency.is_subset(writer_dependency) => continue,
                Some(writer_dependency) if writer_dependency.is_subset(reader_dependency) => {
                    "DEPENDENCY_ARRAY_EXTENDED"
                }
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            self.reject(
                PathStep::Property(name),
                code,
                BreakingChange::DependentRequired { writer: writer_dependency, reader: reader_dependency },
            );
        }
        for (name, &reader_dependency) in &reader.dependent_schemas {
            self.charge_for_text(name)?;
            match writer.dependent_schemas.get(name) {
                Some(&writer_dependency) => {
                    self.check_nested(PathStep::SameValue, writer_dependency, reader_dependency)?;
                }
                None => self.reject(
                    PathStep::Property(name),
                    "DEPENDENCY_SCHEMA_ADDED",
                    BreakingChange::DependentSchema,
                ),
            }
        }
        Ok(())
    }
}
