//! Validates a JSON document against a schema by the rules of JSON Schema, and stops at the first error.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::decimal::ExactDecimal;
use super::fingerprint::canonical_text;
use super::model::{
    AdditionalMembers, AllowedValues, ArrayRules, Combinator, CountBounds, NodeId, NodeShape, NumberRules,
    ObjectRules, SchemaGraph, StringRules, SubschemaCombination,
};
use super::path::{self, PathStep};
use super::pattern::RegexPattern;
use crate::RecordEncodeError;
use crate::json::{Json, JsonObject, JsonValue, shortened};
use crate::limits::{BudgetExhausted, STEPS_MAX, WorkBudget};

/// The steps that each byte of a document adds to the work budget that bounds the time of its validation, so
/// that large documents can pass.
const STEPS_PER_BYTE: u64 = 16;

pub(super) fn validate(model: &SchemaGraph, document: &Json, bytes: usize) -> Result<(), RecordEncodeError> {
    let budget = WorkBudget::new(STEPS_MAX + STEPS_PER_BYTE * bytes as u64);
    let mut validator = DocumentValidator { model, budget, charged_patterns: BTreeSet::new() };
    match validator.check(model.root, document) {
        Ok(_) => Ok(()),
        Err(mut error) => {
            error.steps.reverse();
            Err(RecordEncodeError::at(path::format_path(&error.steps), error.message))
        }
    }
}

#[derive(Debug)]
struct ValidationError<'a> {
    /// The path to the invalid value, innermost step first.
    steps: Vec<PathStep<'a>>,
    message: String,
    kind: ValidationErrorKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ValidationErrorKind {
    Type,
    /// The value is not allowed by an `enum` or `const`. In a property, this often means that the document was
    /// meant for another alternative of an `anyOf` or `oneOf`.
    Value,
    Other,
    /// The validator cannot decide whether the value is valid, because it exceeded its limit on work or nesting
    /// depth, or cannot compile a regular expression. An enclosing `not` or `anyOf` must not turn this error
    /// into success.
    Undecidable,
}

/// The result of a validation step. The error is boxed, because a debug build has many of these results in each
/// frame of the recursion.
type ValidationResult<'a, T = ()> = Result<T, Box<ValidationError<'a>>>;

/// The indexes of the object members or array items that some keyword has evaluated. The `unevaluated*`
/// keywords apply to the rest.
type EvaluatedIndexes = Vec<usize>;

fn validation_error<'a>(kind: ValidationErrorKind, message: String) -> Box<ValidationError<'a>> {
    Box::new(ValidationError { steps: Vec::new(), message, kind })
}

fn reject<'a, T>(message: String) -> ValidationResult<'a, T> {
    Err(validation_error(ValidationErrorKind::Other, message))
}

fn prepend_step<'a>(step: PathStep<'a>, mut error: Box<ValidationError<'a>>) -> Box<ValidationError<'a>> {
    error.steps.push(step);
    error
}

impl From<BudgetExhausted> for Box<ValidationError<'_>> {
    fn from(exhausted: BudgetExhausted) -> Self {
        validation_error(
            ValidationErrorKind::Undecidable,
            format!("the check against the schema was given up, because {exhausted}"),
        )
    }
}

struct DocumentValidator<'a> {
    model: &'a SchemaGraph,
    budget: WorkBudget,
    /// The addresses of the regular expressions whose compilation has already been charged to this document's
    /// work budget. Each document is charged once even for a cached pattern, so that the result does not depend
    /// on earlier documents.
    charged_patterns: BTreeSet<*const RegexPattern>,
}

impl<'a> DocumentValidator<'a> {
    fn check(&mut self, id: NodeId, json: &'a Json) -> ValidationResult<'a, EvaluatedIndexes> {
        self.budget.enter()?;
        let result =
            self.check_shape(id, json).and_then(|evaluated| self.check_unevaluated(id, json, evaluated));
        self.budget.leave();
        result
    }

    /// Validates `json` against the subschema `id`, which is allowed to fail, as in an `anyOf` or `not`. An
    /// outer error means that validity cannot be decided, and aborts the entire validation; an inner error
    /// means only that the value does not match this subschema.
    fn try_check(
        &mut self,
        id: NodeId,
        json: &'a Json,
    ) -> ValidationResult<'a, ValidationResult<'a, EvaluatedIndexes>> {
        /// The base number of steps charged to the validation's work budget for each subschema that fails to
        /// match, because formatting an error costs as much as several checks.
        const STEPS_PER_ERROR: usize = 4;
        match self.check(id, json) {
            Err(error) if error.kind == ValidationErrorKind::Undecidable => Err(error),
            Err(error) => {
                self.budget.spend(STEPS_PER_ERROR + error.message.len() / 16)?;
                Ok(Err(error))
            }
            success => Ok(success),
        }
    }

    fn check_shape(&mut self, id: NodeId, json: &'a Json) -> ValidationResult<'a, EvaluatedIndexes> {
        match (self.model.shape(id), &json.value) {
            (NodeShape::Reference(target), _) => self.check(*target, json),
            (NodeShape::Combined(combined), _) => self.check_combination(id, combined, json),
            (NodeShape::Object(rules), JsonValue::Object(object)) => self.check_object(rules, object, json),
            (NodeShape::Array(rules), JsonValue::Array(items)) => self.check_array(rules, items),
            (NodeShape::Not(negated), _) => match self.try_check(*negated, json)? {
                Ok(_) => reject("the schema's `not` excludes this value".to_owned()),
                Err(_) => Ok(Vec::new()),
            },
            (NodeShape::Conditional { condition: Some(condition), then, otherwise }, _) => {
                self.check_conditional(*condition, [*then, *otherwise], json)
            }
            (shape, _) => self.check_scalar(shape, json).map(|()| Vec::new()),
        }
    }

    fn check_scalar(&mut self, shape: &'a NodeShape, json: &Json) -> ValidationResult<'a> {
        let wrong_type = || {
            Err(validation_error(
                ValidationErrorKind::Type,
                format!("expected {}, but found {}", shape.noun(), json.describe()),
            ))
        };
        match (shape, &json.value) {
            (NodeShape::Null, JsonValue::Null) | (NodeShape::Boolean, JsonValue::Bool(_)) => Ok(()),
            (NodeShape::Nothing, _) => reject("the schema allows no value here".to_owned()),
            (NodeShape::Enum(values) | NodeShape::Const(values), _) => self.check_enum(values, json),
            (NodeShape::String(rules), JsonValue::String(text)) => self.check_string(rules, text),
            (NodeShape::Number(rules), JsonValue::Number(json_number)) => {
                self.budget.spend(4 + json_number.as_str().len() / 8)?;
                let value = ExactDecimal::new(json_number.as_str());
                if rules.is_integer && !value.is_integer() {
                    wrong_type()
                } else {
                    check_number(rules, &value)
                }
            }
            _ if shape.is_type_required() => wrong_type(),
            _ => Ok(()),
        }
    }

    fn canonicalize(&mut self, json: &Json) -> ValidationResult<'a, String> {
        let canonical = canonical_text(json);
        self.budget.spend(1 + canonical.len() / 8)?;
        Ok(canonical)
    }

    fn check_enum(&mut self, values: &AllowedValues, json: &Json) -> ValidationResult<'a> {
        if values.canonical_texts.contains(&self.canonicalize(json)?) {
            return Ok(());
        }
        let one_of = if values.texts.len() == 1 { "" } else { "one of " };
        let expected = path::format_values(&mut values.texts.iter());
        Err(validation_error(
            ValidationErrorKind::Value,
            format!("expected {one_of}{expected}, but found {}", json.describe()),
        ))
    }

    fn check_string(&mut self, rules: &'a StringRules, text: &str) -> ValidationResult<'a> {
        self.budget.spend(text.len() / 256)?;
        check_count(rules.length, text.chars().count(), "characters")?;
        match &rules.pattern {
            Some(pattern) if !self.is_match(pattern, text)? => reject(format!(
                "{:?} does not match the pattern `{}`",
                shortened(text),
                shortened(&pattern.source)
            )),
            _ => Ok(()),
        }
    }

    fn is_match(&mut self, pattern: &'a RegexPattern, text: &str) -> ValidationResult<'a, bool> {
        let Some(matcher) = pattern.matcher() else {
            let message = format!(
                "the pattern `{}` cannot be checked here: it is too large, or looks around or refers back",
                shortened(&pattern.source)
            );
            return Err(validation_error(ValidationErrorKind::Undecidable, message));
        };
        if self.charged_patterns.insert(pattern) {
            self.budget.spend(pattern.steps_to_compile(Some(matcher)) / 4)?;
        }
        // Charge only a fraction of the worst case: few matches reach it, and long strings must pass. Only the
        // record's producer waits for this validation.
        self.budget.spend(1 + matcher.steps_to_match(text) / 16)?;
        Ok(matcher.is_match(text))
    }

    fn check_conditional(
        &mut self,
        condition: NodeId,
        branches: [Option<NodeId>; 2],
        json: &'a Json,
    ) -> ValidationResult<'a, EvaluatedIndexes> {
        let (mut evaluated, branch) = match self.try_check(condition, json)? {
            Ok(evaluated) => (evaluated, branches[0]),
            Err(_) => (Vec::new(), branches[1]),
        };
        if let Some(branch) = branch {
            self.check_and_merge(branch, json, &mut evaluated)?;
        }
        Ok(evaluated)
    }

    /// Validates `json` against the subschema `id`, and appends the indexes of the properties or items that the
    /// subschema evaluated to `evaluated`. The `unevaluatedProperties` and `unevaluatedItems` keywords later
    /// skip those.
    fn check_and_merge(
        &mut self,
        id: NodeId,
        json: &'a Json,
        evaluated: &mut EvaluatedIndexes,
    ) -> ValidationResult<'a> {
        let newly_evaluated = self.check(id, json)?;
        self.budget.spend(newly_evaluated.len() / 8)?;
        evaluated.extend(newly_evaluated);
        Ok(())
    }

    fn check_combination(
        &mut self,
        id: NodeId,
        combined: &'a SubschemaCombination,
        json: &'a Json,
    ) -> ValidationResult<'a, EvaluatedIndexes> {
        let mut evaluated = Vec::new();
        let mut match_count = 0;
        let mut failures = Vec::new();
        for &part in &combined.parts {
            match self.try_check(part, json)? {
                Ok(newly_evaluated) => {
                    match_count += 1;
                    self.budget.spend(newly_evaluated.len() / 8)?;
                    evaluated.extend(newly_evaluated);
                }
                Err(error) if combined.combinator == Combinator::All => return Err(error),
                Err(error) => failures.push(*error),
            }
        }
        match (combined.combinator, match_count) {
            (Combinator::All, _) | (Combinator::Any, 1..) | (Combinator::One, 1) => Ok(evaluated),
            (_, 0) => Err(self.closest_failure(id, json, failures)),
            _ => reject(format!(
                "the value fits {match_count} alternatives of a `oneOf`, and must fit exactly one"
            )),
        }
    }

    /// Selects the error to report when no alternative of an `anyOf` or `oneOf` matches `json`. The alternative
    /// that failed deepest in the value is probably the intended one, unless it failed on an `enum` or `const`
    /// in a direct member, which usually discriminates between the alternatives. If every alternative expects
    /// another JSON type, returns one error that describes the expected types.
    fn closest_failure(
        &self,
        id: NodeId,
        json: &Json,
        mut failures: Vec<ValidationError<'a>>,
    ) -> Box<ValidationError<'a>> {
        const CLOSEST_SUFFIX: &str = " (in the closest of several alternatives)";
        failures.retain(|failure| failure.kind != ValidationErrorKind::Type || !failure.steps.is_empty());
        let has_multiple = failures.len() > 1;
        let rank = |failure: &ValidationError| {
            let is_discriminator_mismatch =
                failure.kind == ValidationErrorKind::Value && failure.steps.len() == 1;
            (!is_discriminator_mismatch, failure.steps.len(), failure.kind)
        };
        let Some(mut closest) = failures.into_iter().rev().max_by_key(rank) else {
            let expected = self.model.describe(id);
            return validation_error(
                ValidationErrorKind::Type,
                format!("expected {expected}, but found {}", json.describe()),
            );
        };
        if has_multiple && !closest.message.ends_with(CLOSEST_SUFFIX) {
            closest.message.push_str(CLOSEST_SUFFIX);
        }
        Box::new(closest)
    }

    fn check_array(
        &mut self,
        rules: &'a ArrayRules,
        items: &'a [Json],
    ) -> ValidationResult<'a, EvaluatedIndexes> {
        self.budget.spend(items.len())?;
        self.check_count_and_uniqueness(rules, items)?;
        let additional =
            if rules.is_additional_enforced { rules.additional } else { AdditionalMembers::Unspecified };
        let mut evaluated = Vec::new();
        let mut contained = 0;
        for (index, item) in items.iter().enumerate() {
            let listed = rules.every_item.or(rules.tuple.get(index).copied());
            let mut is_evaluated = self.check_member(
                listed.map_or(additional, AdditionalMembers::Schema),
                PathStep::Item(index),
                item,
            )?;
            if let Some((contains_schema, _)) = rules.contains
                && self.try_check(contains_schema, item)?.is_ok()
            {
                contained += 1;
                is_evaluated = true;
            }
            if is_evaluated {
                evaluated.push(index);
            }
        }
        if let Some((_, bounds)) = rules.contains {
            check_count(bounds, contained, "items that fit `contains`")?;
        }
        Ok(evaluated)
    }

    fn check_count_and_uniqueness(&mut self, rules: &ArrayRules, items: &[Json]) -> ValidationResult<'a> {
        check_count(rules.count, items.len(), "items")?;
        if rules.is_unique {
            let mut seen = BTreeSet::new();
            for (index, item) in items.iter().enumerate() {
                if !seen.insert(self.canonicalize(item)?) {
                    let message = "the items must be unique, and this one repeats an earlier one";
                    return Err(prepend_step(
                        PathStep::Item(index),
                        validation_error(ValidationErrorKind::Other, message.to_owned()),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Validates the property or item `json` against `rule`, and adds `step` to the path of any error. Returns
    /// whether the member counts as evaluated for `unevaluatedProperties` or `unevaluatedItems`, which is
    /// `false` only if `rule` is `Unspecified`.
    fn check_member(
        &mut self,
        rule: AdditionalMembers,
        step: PathStep<'a>,
        json: &'a Json,
    ) -> ValidationResult<'a, bool> {
        let result = match rule {
            AdditionalMembers::Unspecified => return Ok(false),
            AdditionalMembers::Allowed => return Ok(true),
            AdditionalMembers::Forbidden => {
                reject("the schema does not list it, and allows no others".to_owned())
            }
            AdditionalMembers::Schema(id) => self.check(id, json),
        };
        result.map(|_| true).map_err(|error| prepend_step(step, error))
    }

    fn check_object(
        &mut self,
        rules: &'a ObjectRules,
        object: &'a JsonObject,
        json: &'a Json,
    ) -> ValidationResult<'a, EvaluatedIndexes> {
        let mut evaluated = Vec::new();
        for (index, (name, value)) in object.iter().enumerate() {
            self.budget.spend(1 + name.len() / 64)?;
            let step = PathStep::Property(name);
            let listed = rules
                .properties
                .get(name)
                .map_or(AdditionalMembers::Unspecified, |&id| AdditionalMembers::Schema(id));
            let mut is_evaluated = self.check_member(listed, step, value)?;
            for (pattern, id) in &rules.patterns {
                if self.is_match(pattern, name)? {
                    is_evaluated = self.check_member(AdditionalMembers::Schema(*id), step, value)?;
                }
            }
            if is_evaluated || self.check_member(rules.additional, step, value)? {
                evaluated.push(index);
            }
            if let Some(&dependent) = rules.dependent_schemas.get(name) {
                self.check_and_merge(dependent, json, &mut evaluated)?;
            }
        }
        self.check_property_set(rules, object)?;
        Ok(evaluated)
    }

    fn check_property_set(&mut self, rules: &'a ObjectRules, object: &'a JsonObject) -> ValidationResult<'a> {
        self.check_present(&rules.required, object, "it is required, but missing")?;
        for (name, _) in object.iter() {
            if let Some(names) = rules.dependent_required.get(name) {
                self.check_present(
                    names,
                    object,
                    &format!("it is required beside `{}`, but missing", shortened(name)),
                )?;
            }
            if let Some(id) = rules.property_names {
                self.check_property_name(id, name)?;
            }
        }
        check_count(rules.count, object.len(), "properties")
    }

    fn check_present(
        &mut self,
        names: &'a BTreeSet<String>,
        object: &JsonObject,
        message: &str,
    ) -> ValidationResult<'a> {
        for name in names {
            self.budget.spend(1 + name.len() / 64)?;
            if object.get(name).is_none() {
                return Err(prepend_step(
                    PathStep::Property(name),
                    validation_error(ValidationErrorKind::Other, message.to_owned()),
                ));
            }
        }
        Ok(())
    }

    /// Validates a property's name against the `propertyNames` schema. The name is a temporary JSON value
    /// outside the document, so it needs a validator with a shorter lifetime.
    fn check_property_name(&mut self, id: NodeId, name: &'a str) -> ValidationResult<'a> {
        let json = Json::from(name);
        let mut validator = DocumentValidator {
            model: self.model,
            budget: std::mem::take(&mut self.budget),
            charged_patterns: std::mem::take(&mut self.charged_patterns),
        };
        let result = validator.check(id, &json);
        self.budget = validator.budget;
        self.charged_patterns = validator.charged_patterns;
        result.map(drop).map_err(|inner| {
            let message = format!("`propertyNames` does not allow this name: {}", inner.message);
            prepend_step(
                PathStep::Property(name),
                validation_error(inner.kind.max(ValidationErrorKind::Other), message),
            )
        })
    }

    fn check_unevaluated(
        &mut self,
        id: NodeId,
        json: &'a Json,
        evaluated: EvaluatedIndexes,
    ) -> ValidationResult<'a, EvaluatedIndexes> {
        let node = &self.model.nodes[id];
        let (unevaluated_schema, members): (NodeId, Vec<(PathStep, &Json)>) =
            match (&json.value, node.unevaluated_properties, node.unevaluated_items) {
                (JsonValue::Object(object), Some(unevaluated_schema), _) => (
                    unevaluated_schema,
                    object.iter().map(|(name, value)| (PathStep::Property(name), value)).collect(),
                ),
                (JsonValue::Array(items), _, Some(unevaluated_schema)) => {
                    (unevaluated_schema, (0..).map(PathStep::Item).zip(items).collect())
                }
                _ => return Ok(evaluated),
            };
        self.budget.spend(members.len())?;
        let rule = if matches!(self.model.shape(unevaluated_schema), NodeShape::Nothing) {
            AdditionalMembers::Forbidden
        } else {
            AdditionalMembers::Schema(unevaluated_schema)
        };
        let evaluated: BTreeSet<usize> = evaluated.into_iter().collect();
        for (index, &(step, value)) in members.iter().enumerate() {
            if !evaluated.contains(&index) {
                self.check_member(rule, step, value)?;
            }
        }
        Ok((0..members.len()).collect())
    }
}

fn check_count<'a>(bounds: CountBounds, actual: usize, unit: &str) -> ValidationResult<'a> {
    let actual = actual as i64;
    match (bounds.min, bounds.max) {
        (Some(min), _) if actual < min => {
            reject(format!("the number of {unit} is {actual}, and must be at least {min}"))
        }
        (_, Some(max)) if actual > max => {
            reject(format!("the number of {unit} is {actual}, and must be at most {max}"))
        }
        _ => Ok(()),
    }
}

fn check_number<'a>(rules: &NumberRules, value: &ExactDecimal) -> ValidationResult<'a> {
    let limits = [
        (&rules.minimum, Ordering::Greater, rules.is_minimum_exclusive),
        (&rules.maximum, Ordering::Less, rules.is_maximum_exclusive),
        (&rules.exclusive_minimum, Ordering::Greater, true),
        (&rules.exclusive_maximum, Ordering::Less, true),
    ];
    for (limit, required_order, is_exclusive) in limits {
        let Some(limit) = limit else { continue };
        let order = value.compare(limit);
        if order != required_order && (is_exclusive || order != Ordering::Equal) {
            let relation = match (required_order, is_exclusive) {
                (Ordering::Greater, true) => "more than",
                (Ordering::Greater, false) => "at least",
                (_, true) => "less than",
                (_, false) => "at most",
            };
            return reject(format!("expected {relation} {limit}, but found {value}"));
        }
    }
    match &rules.multiple_of {
        Some(divisor) if !value.is_multiple_of(divisor) => {
            reject(format!("expected a multiple of {divisor}, but found {value}"))
        }
        _ => Ok(()),
    }
}
