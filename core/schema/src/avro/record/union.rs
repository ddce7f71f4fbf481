//! Which branch of a union a plain JSON value belongs to, and when a value has to name its branch.

use std::borrow::Cow;

use super::scalar;
use super::wire::Reader;
use crate::avro::logical::Logical;
use crate::avro::model::{Primitive, Record, Shape, Type, TypeId, Types};
use crate::json::{self, Json, Number, Object, Value};
use crate::limits::{Budget, Exhausted};

/// How well a value suits a branch, judged without looking into its members. The best comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// The decoder prints this branch in just this way.
    Exact,
    /// The value is `{"Branch": ...}`.
    Tagged,
    /// The branch takes many such values: a string, a map, or a time that is given as its number.
    General,
    /// The value must be converted or completed.
    Converted,
    /// A number is taken for a decimal or an integer, or characters are taken for bytes.
    Loose,
    /// A float keeps only some of the digits.
    Rounded,
    /// The record lacks so many of the keys. It is tried only for its error message.
    UnknownKeys(usize),
}

/// The indexes of the branches that may take the value, best first, each with the JSON to encode.
pub(super) fn candidates<'a>(
    types: &Types,
    branches: &[TypeId],
    json: &'a Json,
    budget: &mut Budget,
) -> Result<Vec<(usize, &'a Json)>, Exhausted> {
    let members = json.as_object();
    budget.spend(branches.len() * (1 + members.map_or(0, Object::len)))?;
    let only_member = members.filter(|members| members.len() == 1).and_then(|members| members.iter().next());
    let mut found = Vec::new();
    for (index, &branch) in branches.iter().enumerate() {
        if let Some(fit) = fit(&types[branch], json) {
            found.push((fit, index, json));
        }
        if let Some((tag, inner)) = only_member
            && is_named(types, branches, branch, tag)
        {
            found.push((Fit::Tagged, index, inner));
        }
    }
    found.sort_by_key(|&(fit, index, _)| (fit, index));
    Ok(found.into_iter().map(|(_, index, json)| (index, json)).collect())
}

/// The branch's full name. A dot comes first if `{"Name": value}` would pass for a record of the union.
pub(super) fn tag_of<'a>(types: &'a Types, branches: &[TypeId], branch: TypeId) -> Cow<'a, str> {
    let name = types[branch].full_name();
    let has_only_that_field = |&id: &TypeId| match &types[id].shape {
        Shape::Record(record) => record.fields.len() == 1 && record.field(name).is_some(),
        _ => false,
    };
    if branches.iter().any(has_only_that_field) { format!(".{name}").into() } else { name.into() }
}

/// Whether `tag` is the branch's [`tag_of`] or full name, or its simple name while no branch has that as its full name.
pub(super) fn is_named(types: &Types, branches: &[TypeId], branch: TypeId, tag: &str) -> bool {
    if tag.strip_prefix('.') == Some(types[branch].full_name()) {
        return tag == tag_of(types, branches, branch);
    }
    let has_full_name = |&id: &TypeId| types[id].full_name() == tag;
    has_full_name(&branch) || (types[branch].simple_name() == tag && !branches.iter().any(has_full_name))
}

fn fit(branch: &Type, json: &Json) -> Option<Fit> {
    use Primitive::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
    use Shape::Primitive as Plain;
    let is_logical = Logical::of(branch).is_some();
    Some(match (&json.value, &branch.shape) {
        (Value::Null, Plain(Null))
        | (Value::Bool(_), Plain(Boolean))
        | (Value::Array(_), Shape::Array(_)) => Fit::Exact,
        (Value::Number(number), Plain(Int | Long)) if !number.is_integer() => Fit::Loose,
        (Value::Number(_), Plain(Int | Long)) if is_logical => Fit::General,
        (Value::Number(_), Plain(Int | Long)) => Fit::Exact,
        (Value::Number(number), Plain(Float)) if !survives_as_float(number) => Fit::Rounded,
        (Value::Number(_), Plain(Float | Double)) => Fit::Converted,
        (Value::String(_), Shape::Enum(_)) => Fit::Exact,
        (Value::String(_), Plain(String)) => Fit::General,
        (Value::String(_), _) if is_logical => Fit::Converted,
        (Value::Number(_), _) if is_logical => Fit::Loose,
        (Value::String(_), Plain(Float | Double)) => Fit::Converted,
        (Value::String(_), Plain(Bytes) | Shape::Fixed(_)) => Fit::Loose,
        (Value::Object(_), Shape::Map(_)) => Fit::General,
        (Value::Object(members), Shape::Record(record)) => {
            match members.iter().filter(|(key, _)| record.field(key).is_none()).count() {
                0 if members.len() == record.fields.len() => Fit::Exact,
                0 => Fit::Converted,
                unknown => Fit::UnknownKeys(unknown),
            }
        }
        _ => return None,
    })
}

fn survives_as_float(number: &Number) -> bool {
    let double = number.as_f64();
    (double as f32).to_string().parse() == Ok(double)
}

/// Whether the plain value of `branch`, which `ahead` begins with, would pass for that of another branch.
///
/// This matters most in a union of events that have the same fields and differ only in their names.
pub(super) fn needs_tag(
    types: &Types,
    branches: &[TypeId],
    branch: TypeId,
    mut ahead: Reader<'_>,
    budget: &mut Budget,
) -> Result<bool, Exhausted> {
    let chosen = &types[branch];
    let mut others = branches.iter().filter(|&&other| other != branch).map(|&other| &types[other]);
    budget.spend(branches.len())?;
    Ok(match (&chosen.shape, Logical::of(chosen)) {
        (Shape::Record(record), _) => {
            for other in others {
                if let Shape::Record(other) = &other.shape
                    && have_same_fields(record, other, budget)?
                {
                    return Ok(true);
                }
            }
            false
        }
        (Shape::Map(_), _) => {
            let first_key = if matches!(ahead.block(), Ok(1..)) { ahead.string().ok() } else { None };
            let is_tag = |key| {
                branches.iter().any(|&id| types[id].full_name() == key || types[id].simple_name() == key)
            };
            first_key.is_some_and(is_tag) || others.any(|other| matches!(other.shape, Shape::Record(_)))
        }
        (Shape::Array(_) | Shape::Union(_) | Shape::Primitive(Primitive::Null | Primitive::Boolean), _) => {
            false
        }
        // Most unions only make a value optional.
        _ if others.clone().all(|other| other.is(Primitive::Null)) => false,
        // People could not tell these apart, even where the encoder can.
        (Shape::Primitive(Primitive::Bytes) | Shape::Fixed(_), None)
            if others.clone().any(prints_as_string) =>
        {
            true
        }
        (_, Some(_)) if others.any(|other| Logical::of(other).is_some()) => true,
        _ => match peek_scalar(chosen, ahead) {
            Some(json) => branch_of_scalar(types, branches, &json, budget)? != Some(branch),
            None => true,
        },
    })
}

/// The JSON that the decoder is about to print. `None` if the bytes are malformed.
fn peek_scalar(scalar: &Type, mut ahead: Reader<'_>) -> Option<Json> {
    if let Shape::Enum(enumeration) = &scalar.shape {
        let symbol = enumeration.symbols.get(usize::try_from(ahead.long().ok()?).ok()?)?;
        return Some(symbol.as_str().into());
    }
    let mut text = String::new();
    scalar::decode(scalar, Logical::of(scalar), &mut ahead, &mut text).ok()?;
    json::parse(&text).ok()
}

/// The branch in which the encoder writes a number or a string.
fn branch_of_scalar(
    types: &Types,
    branches: &[TypeId],
    json: &Json,
    budget: &mut Budget,
) -> Result<Option<TypeId>, Exhausted> {
    for (index, _) in candidates(types, branches, json, budget)? {
        budget.spend(json.as_str().map_or(0, str::len) / 8)?;
        let branch = &types[branches[index]];
        if scalar::encode(branch, Logical::of(branch), json, &mut Vec::new()).is_some() {
            return Ok(Some(branches[index]));
        }
    }
    Ok(None)
}

fn prints_as_string(branch: &Type) -> bool {
    let is_text_or_bytes = branch.is(Primitive::String) || branch.is(Primitive::Bytes);
    is_text_or_bytes
        || matches!(branch.shape, Shape::Enum(_) | Shape::Fixed(_))
        || Logical::of(branch).is_some()
}

fn have_same_fields(a: &Record, b: &Record, budget: &mut Budget) -> Result<bool, Exhausted> {
    if a.fields.len() != b.fields.len() {
        return Ok(false);
    }
    budget.spend(a.fields.len())?;
    Ok(a.places.keys().eq(b.places.keys()))
}
