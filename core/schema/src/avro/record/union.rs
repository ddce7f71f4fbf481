//! Selects the union branch for an untagged JSON value, and decides when a decoded value needs a tag that names
//! its branch.

use std::borrow::Cow;

use super::scalar;
use super::wire::Reader;
use crate::avro::logical::Logical;
use crate::avro::model::{Primitive, Record, Shape, Type, TypeId, Types};
use crate::json::{self, Json, Number, Object, Value};
use crate::limits::{Budget, Exhausted};

/// How well a JSON value matches a union branch, judged without inspecting the member values. Variants are
/// ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// The value has exactly the form that the decoder prints for this branch.
    Exact,
    /// The value names the branch explicitly, as `{"Branch": ...}`.
    Tagged,
    /// The branch accepts a broad class of such values: it is a string, a map, or a time given as its
    /// underlying number.
    General,
    /// The value needs a conversion, or omits some of the record's fields.
    Converted,
    /// The value matches only by coercion: a number as a decimal or integer, or a string as raw bytes.
    Loose,
    /// The branch is a float, which would lose some of the number's digits.
    Rounded,
    /// The object has this many keys that are not fields of the record. The branch is tried only to produce its
    /// error message.
    UnknownKeys(usize),
}

/// Returns the indexes of the union branches that may accept the value, best match first, each with the JSON to
/// encode for that branch.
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

/// Returns the JSON tag for a union branch: its full name, prefixed with a dot if `{"Name": value}` could be
/// mistaken for a record in the union.
pub(super) fn tag_of<'a>(types: &'a Types, branches: &[TypeId], branch: TypeId) -> Cow<'a, str> {
    let name = types[branch].full_name();
    let has_only_that_field = |&id: &TypeId| match &types[id].shape {
        Shape::Record(record) => record.fields.len() == 1 && record.field(name).is_some(),
        _ => false,
    };
    if branches.iter().any(has_only_that_field) { format!(".{name}").into() } else { name.into() }
}

/// Whether `tag` identifies `branch`: it equals the [`branch_tag`] or the full name, or it equals the simple
/// name and is no branch's full name.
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

/// Whether the next value in `lookahead`, of type `branch`, needs a tag because its untagged JSON could be
/// mistaken for another branch.
///
/// This matters most in a union of event records that have the same fields and differ only in their names.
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
        // A human reader could not distinguish these branches, even where the encoder can.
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

/// Decodes the next scalar value to JSON without advancing the decoder. Returns `None` if the bytes are
/// malformed.
fn peek_scalar(scalar: &Type, mut ahead: Reader<'_>) -> Option<Json> {
    if let Shape::Enum(enumeration) = &scalar.shape {
        let symbol = enumeration.symbols.get(usize::try_from(ahead.long().ok()?).ok()?)?;
        return Some(symbol.as_str().into());
    }
    let mut text = String::new();
    scalar::decode(scalar, Logical::of(scalar), &mut ahead, &mut text).ok()?;
    json::parse(&text).ok()
}

/// Returns the union branch that the encoder would select for an untagged JSON number or string.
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
