//! Validates a JSON document against a schema by the rules of JSON Schema, and stops at the first error.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::decimal::Decimal;
use super::fingerprint::as_meant;
use super::model::{
    ArrayRules, Combined, Counts, Model, NodeId, NumberRules, ObjectRules, Others, Rule, Shape, StringRules,
    Values,
};
use super::pattern::Pattern;
use super::place::{self, Step};
use crate::Unencodable;
use crate::json::{Json, Object, Value, shortened};
use crate::limits::{Budget, Exhausted, STEPS_MAX};

/// The work steps that each byte of the document adds to the validation budget.
const STEPS_PER_BYTE: u64 = 16;

pub(super) fn validate(model: &Model, document: &Json, bytes: usize) -> Result<(), Unencodable> {
    let budget = Budget::new(STEPS_MAX + STEPS_PER_BYTE * bytes as u64);
    let mut validator = Validator { model, budget, paid_patterns: BTreeSet::new() };
    match validator.check(model.root, document) {
        Ok(_) => Ok(()),
        Err(mut fault) => {
            fault.steps.reverse();
            Err(Unencodable::at(place::path(&fault.steps), fault.message))
        }
    }
}

#[derive(Debug)]
struct Fault<'a> {
    /// The path to the invalid value, innermost step first.
    steps: Vec<Step<'a>>,
    message: String,
    kind: FaultKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FaultKind {
    Type,
    /// The value is not allowed by an `enum` or `const`. In a property, this often means that the document was
    /// meant for another alternative.
    Value,
    Other,
    /// The validator cannot decide whether the value is valid, because the budget is exhausted or a pattern is
    /// unsupported. An enclosing `not` or `anyOf` must not turn this error into success.
    Unknown,
}

/// The result of a validation step. The error is boxed, because a debug build has many of these results in each
/// frame of the recursion.
type Checked<'a, T = ()> = Result<T, Box<Fault<'a>>>;

/// The indexes of the object members or array items that some keyword has evaluated. The `unevaluated*`
/// keywords apply to the rest.
type Evaluated = Vec<usize>;

fn fault<'a>(kind: FaultKind, message: String) -> Box<Fault<'a>> {
    Box::new(Fault { steps: Vec::new(), message, kind })
}

fn refuse<'a, T>(message: String) -> Checked<'a, T> {
    Err(fault(FaultKind::Other, message))
}

fn within<'a>(step: Step<'a>, mut fault: Box<Fault<'a>>) -> Box<Fault<'a>> {
    fault.steps.push(step);
    fault
}

impl From<Exhausted> for Box<Fault<'_>> {
    fn from(exhausted: Exhausted) -> Self {
        fault(FaultKind::Unknown, format!("the check against the schema was given up, because {exhausted}"))
    }
}

struct Validator<'a> {
    model: &'a Model,
    budget: Budget,
    /// The patterns whose compilation has been charged to this document's budget. Each document pays even for a
    /// cached pattern, so that the result does not depend on earlier documents.
    paid_patterns: BTreeSet<*const Pattern>,
}

impl<'a> Validator<'a> {
    fn check(&mut self, id: NodeId, json: &'a Json) -> Checked<'a, Evaluated> {
        self.budget.enter()?;
        let checked = self.shape(id, json).and_then(|evaluated| self.unevaluated(id, json, evaluated));
        self.budget.leave();
        checked
    }

    /// Validates `json` against a subschema that is allowed to fail. The outer error aborts the entire
    /// validation; the inner error means only that the value does not match this subschema.
    fn attempt(&mut self, id: NodeId, json: &'a Json) -> Checked<'a, Checked<'a, Evaluated>> {
        /// The work steps charged for a failed subschema, because formatting an error costs as much as several
        /// checks.
        const STEPS_PER_FAULT: usize = 4;
        match self.check(id, json) {
            Err(fault) if fault.kind == FaultKind::Unknown => Err(fault),
            Err(fault) => {
                self.budget.spend(STEPS_PER_FAULT + fault.message.len() / 16)?;
                Ok(Err(fault))
            }
            fitting => Ok(fitting),
        }
    }

    fn shape(&mut self, id: NodeId, json: &'a Json) -> Checked<'a, Evaluated> {
        match (self.model.shape(id), &json.value) {
            (Shape::Reference(target), _) => self.check(*target, json),
            (Shape::Combined(combined), _) => self.combined(id, combined, json),
            (Shape::Object(rules), Value::Object(object)) => self.object(rules, object, json),
            (Shape::Array(rules), Value::Array(items)) => self.array(rules, items),
            (Shape::Not(refused), _) => match self.attempt(*refused, json)? {
                Ok(_) => refuse("the schema's `not` excludes this value".to_owned()),
                Err(_) => Ok(Vec::new()),
            },
            (Shape::Conditional { condition: Some(condition), then, otherwise }, _) => {
                self.conditional(*condition, [*then, *otherwise], json)
            }
            (shape, _) => self.scalar(shape, json).map(|()| Vec::new()),
        }
    }

    fn scalar(&mut self, shape: &'a Shape, json: &Json) -> Checked<'a> {
        let wrong_type = || {
            Err(fault(FaultKind::Type, format!("expected {}, but found {}", shape.noun(), json.describe())))
        };
        match (shape, &json.value) {
            (Shape::Null, Value::Null) | (Shape::Boolean, Value::Bool(_)) => Ok(()),
            (Shape::Nothing, _) => refuse("the schema allows no value here".to_owned()),
            (Shape::Enum(values) | Shape::Const(values), _) => self.value(values, json),
            (Shape::String(rules), Value::String(text)) => self.string(rules, text),
            (Shape::Number(rules), Value::Number(written)) => {
                self.budget.spend(4 + written.as_str().len() / 8)?;
                let value = Decimal::new(written.as_str());
                if rules.is_integer && !value.is_integer() { wrong_type() } else { number(rules, &value) }
            }
            _ if shape.demands_type() => wrong_type(),
            _ => Ok(()),
        }
    }

    fn meaning(&mut self, json: &Json) -> Checked<'a, String> {
        let meant = as_meant(json);
        self.budget.spend(1 + meant.len() / 8)?;
        Ok(meant)
    }

    fn value(&mut self, values: &Values, json: &Json) -> Checked<'a> {
        if values.meant.contains(&self.meaning(json)?) {
            return Ok(());
        }
        let one_of = if values.written.len() == 1 { "" } else { "one of " };
        let expected = place::list(&mut values.written.iter());
        Err(fault(FaultKind::Value, format!("expected {one_of}{expected}, but found {}", json.describe())))
    }

    fn string(&mut self, rules: &'a StringRules, text: &str) -> Checked<'a> {
        self.budget.spend(text.len() / 256)?;
        count(rules.length, text.chars().count(), "characters")?;
        match &rules.pattern {
            Some(pattern) if !self.is_found(pattern, text)? => refuse(format!(
                "{:?} does not match the pattern `{}`",
                shortened(text),
                shortened(&pattern.written)
            )),
            _ => Ok(()),
        }
    }

    fn is_found(&mut self, pattern: &'a Pattern, text: &str) -> Checked<'a, bool> {
        let Some(matcher) = pattern.matcher() else {
            let message = format!(
                "the pattern `{}` cannot be checked here: it is too large, or looks around or refers back",
                shortened(&pattern.written)
            );
            return Err(fault(FaultKind::Unknown, message));
        };
        if self.paid_patterns.insert(pattern) {
            self.budget.spend(pattern.steps_to_compile(Some(matcher)) / 4)?;
        }
        // Charge only a fraction of the worst case: few matches reach it, and long strings must pass. Only the
        // record's producer waits for this validation.
        self.budget.spend(1 + matcher.steps(text) / 16)?;
        Ok(matcher.is_found_in(text))
    }

    fn conditional(
        &mut self,
        condition: NodeId,
        branches: [Option<NodeId>; 2],
        json: &'a Json,
    ) -> Checked<'a, Evaluated> {
        let (mut evaluated, branch) = match self.attempt(condition, json)? {
            Ok(evaluated) => (evaluated, branches[0]),
            Err(_) => (Vec::new(), branches[1]),
        };
        if let Some(branch) = branch {
            self.also(branch, json, &mut evaluated)?;
        }
        Ok(evaluated)
    }

    /// Validates the same value against one more schema, and adds the members that the schema evaluated to
    /// `evaluated`.
    fn also(&mut self, id: NodeId, json: &'a Json, evaluated: &mut Evaluated) -> Checked<'a> {
        let more = self.check(id, json)?;
        self.budget.spend(more.len() / 8)?;
        evaluated.extend(more);
        Ok(())
    }

    fn combined(&mut self, id: NodeId, combined: &'a Combined, json: &'a Json) -> Checked<'a, Evaluated> {
        let mut evaluated = Vec::new();
        let mut fitting = 0;
        let mut misses = Vec::new();
        for &part in &combined.parts {
            match self.attempt(part, json)? {
                Ok(more) => {
                    fitting += 1;
                    self.budget.spend(more.len() / 8)?;
                    evaluated.extend(more);
                }
                Err(fault) if combined.rule == Rule::All => return Err(fault),
                Err(fault) => misses.push(*fault),
            }
        }
        match (combined.rule, fitting) {
            (Rule::All, _) | (Rule::Any, 1..) | (Rule::One, 1) => Ok(evaluated),
            (_, 0) => Err(self.closest(id, json, misses)),
            _ => refuse(format!(
                "the value fits {fitting} alternatives of a `oneOf`, and must fit exactly one"
            )),
        }
    }

    /// Selects the error to report when no alternative matches. The alternative that failed deepest in the
    /// value is probably the intended one.
    fn closest(&self, id: NodeId, json: &Json, mut misses: Vec<Fault<'a>>) -> Box<Fault<'a>> {
        const AMONG_OTHERS: &str = " (in the closest of several alternatives)";
        misses.retain(|miss| miss.kind != FaultKind::Type || !miss.steps.is_empty());
        let has_rivals = misses.len() > 1;
        let rank = |miss: &Fault| {
            let has_other_tag = miss.kind == FaultKind::Value && miss.steps.len() == 1;
            (!has_other_tag, miss.steps.len(), miss.kind)
        };
        let Some(mut closest) = misses.into_iter().rev().max_by_key(rank) else {
            let expected = self.model.describe(id);
            return fault(FaultKind::Type, format!("expected {expected}, but found {}", json.describe()));
        };
        if has_rivals && !closest.message.ends_with(AMONG_OTHERS) {
            closest.message.push_str(AMONG_OTHERS);
        }
        Box::new(closest)
    }

    fn array(&mut self, rules: &'a ArrayRules, items: &'a [Json]) -> Checked<'a, Evaluated> {
        self.budget.spend(items.len())?;
        self.array_as_a_whole(rules, items)?;
        let others = if rules.others_apply { rules.others } else { Others::Unmentioned };
        let mut evaluated = Vec::new();
        let mut contained = 0;
        for (index, item) in items.iter().enumerate() {
            let listed = rules.every_item.or(rules.tuple.get(index).copied());
            let mut is_evaluated =
                self.member(listed.map_or(others, Others::Fit), Step::Item(index), item)?;
            if let Some((wanted, _)) = rules.contains
                && self.attempt(wanted, item)?.is_ok()
            {
                contained += 1;
                is_evaluated = true;
            }
            if is_evaluated {
                evaluated.push(index);
            }
        }
        if let Some((_, counts)) = rules.contains {
            count(counts, contained, "items that fit `contains`")?;
        }
        Ok(evaluated)
    }

    fn array_as_a_whole(&mut self, rules: &ArrayRules, items: &[Json]) -> Checked<'a> {
        count(rules.count, items.len(), "items")?;
        if rules.is_unique {
            let mut seen = BTreeSet::new();
            for (index, item) in items.iter().enumerate() {
                if !seen.insert(self.meaning(item)?) {
                    let message = "the items must be unique, and this one repeats an earlier one";
                    return Err(within(Step::Item(index), fault(FaultKind::Other, message.to_owned())));
                }
            }
        }
        Ok(())
    }

    /// Validates a property or item against `rule`. Returns whether the schema evaluated the member, which is
    /// `false` only if the rule is unspecified.
    fn member(&mut self, rule: Others, step: Step<'a>, json: &'a Json) -> Checked<'a, bool> {
        let checked = match rule {
            Others::Unmentioned => return Ok(false),
            Others::Allowed => return Ok(true),
            Others::Refused => refuse("the schema does not list it, and allows no others".to_owned()),
            Others::Fit(id) => self.check(id, json),
        };
        checked.map(|_| true).map_err(|fault| within(step, fault))
    }

    fn object(
        &mut self,
        rules: &'a ObjectRules,
        object: &'a Object,
        json: &'a Json,
    ) -> Checked<'a, Evaluated> {
        let mut evaluated = Vec::new();
        for (index, (name, value)) in object.iter().enumerate() {
            self.budget.spend(1 + name.len() / 64)?;
            let step = Step::Property(name);
            let listed = rules.properties.get(name).map_or(Others::Unmentioned, |&id| Others::Fit(id));
            let mut is_evaluated = self.member(listed, step, value)?;
            for (pattern, id) in &rules.patterns {
                if self.is_found(pattern, name)? {
                    is_evaluated = self.member(Others::Fit(*id), step, value)?;
                }
            }
            if is_evaluated || self.member(rules.others, step, value)? {
                evaluated.push(index);
            }
            if let Some(&dependent) = rules.dependent_schemas.get(name) {
                self.also(dependent, json, &mut evaluated)?;
            }
        }
        self.object_as_a_whole(rules, object)?;
        Ok(evaluated)
    }

    fn object_as_a_whole(&mut self, rules: &'a ObjectRules, object: &'a Object) -> Checked<'a> {
        self.present(&rules.required, object, "it is required, but missing")?;
        for (name, _) in object.iter() {
            if let Some(names) = rules.dependent_required.get(name) {
                self.present(
                    names,
                    object,
                    &format!("it is required beside `{}`, but missing", shortened(name)),
                )?;
            }
            if let Some(id) = rules.names {
                self.property_name(id, name)?;
            }
        }
        count(rules.count, object.len(), "properties")
    }

    fn present(&mut self, names: &'a BTreeSet<String>, object: &Object, message: &str) -> Checked<'a> {
        for name in names {
            self.budget.spend(1 + name.len() / 64)?;
            if object.get(name).is_none() {
                return Err(within(Step::Property(name), fault(FaultKind::Other, message.to_owned())));
            }
        }
        Ok(())
    }

    /// Validates a property's name against the `propertyNames` schema. The name is a temporary JSON value
    /// outside the document, so it needs a validator with a shorter lifetime.
    fn property_name(&mut self, id: NodeId, name: &'a str) -> Checked<'a> {
        let json = Json::from(name);
        let mut validator = Validator {
            model: self.model,
            budget: std::mem::take(&mut self.budget),
            paid_patterns: std::mem::take(&mut self.paid_patterns),
        };
        let checked = validator.check(id, &json);
        self.budget = validator.budget;
        self.paid_patterns = validator.paid_patterns;
        checked.map(drop).map_err(|inner| {
            let message = format!("`propertyNames` does not allow this name: {}", inner.message);
            within(Step::Property(name), fault(inner.kind.max(FaultKind::Other), message))
        })
    }

    fn unevaluated(&mut self, id: NodeId, json: &'a Json, evaluated: Evaluated) -> Checked<'a, Evaluated> {
        let node = &self.model.nodes[id];
        let (rest, members): (NodeId, Vec<(Step, &Json)>) =
            match (&json.value, node.unevaluated_properties, node.unevaluated_items) {
                (Value::Object(object), Some(rest), _) => {
                    (rest, object.iter().map(|(name, value)| (Step::Property(name), value)).collect())
                }
                (Value::Array(items), _, Some(rest)) => (rest, (0..).map(Step::Item).zip(items).collect()),
                _ => return Ok(evaluated),
            };
        self.budget.spend(members.len())?;
        let rule = if matches!(self.model.shape(rest), Shape::Nothing) {
            Others::Refused
        } else {
            Others::Fit(rest)
        };
        let evaluated: BTreeSet<usize> = evaluated.into_iter().collect();
        for (index, &(step, value)) in members.iter().enumerate() {
            if !evaluated.contains(&index) {
                self.member(rule, step, value)?;
            }
        }
        Ok((0..members.len()).collect())
    }
}

fn count<'a>(counts: Counts, found: usize, what: &str) -> Checked<'a> {
    let found = found as i64;
    match (counts.min, counts.max) {
        (Some(min), _) if found < min => {
            refuse(format!("the number of {what} is {found}, and must be at least {min}"))
        }
        (_, Some(max)) if found > max => {
            refuse(format!("the number of {what} is {found}, and must be at most {max}"))
        }
        _ => Ok(()),
    }
}

fn number<'a>(rules: &NumberRules, value: &Decimal) -> Checked<'a> {
    let limits = [
        (&rules.minimum, Ordering::Greater, rules.excludes_minimum),
        (&rules.maximum, Ordering::Less, rules.excludes_maximum),
        (&rules.exclusive_minimum, Ordering::Greater, true),
        (&rules.exclusive_maximum, Ordering::Less, true),
    ];
    for (limit, side, is_exclusive) in limits {
        let Some(limit) = limit else { continue };
        let order = value.compare(limit);
        if order != side && (is_exclusive || order != Ordering::Equal) {
            let relation = match (side, is_exclusive) {
                (Ordering::Greater, true) => "more than",
                (Ordering::Greater, false) => "at least",
                (_, true) => "less than",
                (_, false) => "at most",
            };
            return refuse(format!("expected {relation} {limit}, but found {value}"));
        }
    }
    match &rules.multiple_of {
        Some(divisor) if !value.is_multiple_of(divisor) => {
            refuse(format!("expected a multiple of {divisor}, but found {value}"))
        }
        _ => Ok(()),
    }
}
