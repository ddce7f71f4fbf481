//! Selects the union branch for an untagged JSON value, and decides when a decoded value needs a tag that names
//! its branch.

use std::borrow::Cow;

use super::scalar;
use super::wire::WireReader;
use crate::avro::logical::LogicalType;
use crate::avro::model::{AvroType, AvroTypes, Primitive, RecordType, TypeId, TypeShape};
use crate::json::{self, Json, JsonNumber, JsonObject, JsonValue};
use crate::limits::{BudgetExhausted, WorkBudget};

/// How well a JSON value matches a union branch, judged without inspecting the member values. Variants are
/// ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum BranchMatch {
    /// The JSON value is of the union branch's own kind: null, a boolean or an array for that type, an integer
    /// for a plain int or long, a string for an enum, or an object with exactly the record's field names.
    Exact,
    /// The JSON value names the union branch explicitly, as `{"Branch": ...}`.
    Tagged,
    /// The union branch accepts the JSON value only as one of a broad class: any string for a string branch,
    /// any object for a map, or any integer for a date, time or timestamp.
    General,
    /// The JSON value fits the union branch after a conversion (a number or string to a float or double, or a
    /// string to a logical type), or is an object that omits some of the branch's record fields.
    Converted,
    /// The JSON value fits the union branch only by coercion: a number as a decimal, a number with a fraction
    /// or exponent as an integer, or a string as raw bytes.
    Loose,
    /// The union branch is a float, which would lose some digits of the JSON number.
    Rounded,
    /// The union branch is a long, and the JSON value is an integer in quotes.
    Quoted,
    /// The JSON object has this many keys that are not fields of the union branch's record. The encoder tries
    /// such a branch only to produce its error message.
    UnknownKeys(usize),
}

/// Returns the indexes of the union branches that may accept the value, best match first, each with the JSON to
/// encode for that branch.
pub(super) fn candidates<'a>(
    types: &AvroTypes,
    branches: &[TypeId],
    json: &'a Json,
    budget: &mut WorkBudget,
) -> Result<Vec<(usize, &'a Json)>, BudgetExhausted> {
    let members = json.as_object();
    budget.spend(branches.len() * (1 + members.map_or(0, JsonObject::len)))?;
    let only_member = members.filter(|members| members.len() == 1).and_then(|members| members.iter().next());
    let mut ranked = Vec::new();
    for (index, &branch) in branches.iter().enumerate() {
        if let Some(rank) = match_branch(&types[branch], json) {
            ranked.push((rank, index, json));
        }
        if let Some((tag, inner)) = only_member
            && matches_tag(types, branches, branch, tag)
        {
            ranked.push((BranchMatch::Tagged, index, inner));
        }
    }
    ranked.sort_by_key(|&(rank, index, _)| (rank, index));
    Ok(ranked.into_iter().map(|(_, index, json)| (index, json)).collect())
}

/// Returns the key that identifies a union branch in tagged JSON, `{"Name": value}`. The key is the branch's
/// full name, prefixed with a dot if the union has a record whose only field has that name.
pub(super) fn branch_tag<'a>(types: &'a AvroTypes, branches: &[TypeId], branch: TypeId) -> Cow<'a, str> {
    let name = types[branch].full_name();
    let has_only_that_field = |&id: &TypeId| match &types[id].shape {
        TypeShape::Record(record) => record.fields.len() == 1 && record.field(name).is_some(),
        _ => false,
    };
    if branches.iter().any(has_only_that_field) { format!(".{name}").into() } else { name.into() }
}

/// Whether `tag`, the key in `{"Name": value}`, identifies the union's `branch`. That is the case if it equals
/// the [`branch_tag`] or the branch's full name, or if it equals the branch's simple name and no branch has it
/// as its full name.
pub(super) fn matches_tag(types: &AvroTypes, branches: &[TypeId], branch: TypeId, tag: &str) -> bool {
    if tag.strip_prefix('.') == Some(types[branch].full_name()) {
        return tag == branch_tag(types, branches, branch);
    }
    let has_full_name = |&id: &TypeId| types[id].full_name() == tag;
    has_full_name(&branch) || (types[branch].simple_name() == tag && !branches.iter().any(has_full_name))
}

fn match_branch(branch: &AvroType, json: &Json) -> Option<BranchMatch> {
    use Primitive::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
    use TypeShape::Primitive as Plain;
    let is_logical = LogicalType::from_type(branch).is_some();
    Some(match (&json.value, &branch.shape) {
        (JsonValue::Null, Plain(Null))
        | (JsonValue::Bool(_), Plain(Boolean))
        | (JsonValue::Array(_), TypeShape::Array(_)) => BranchMatch::Exact,
        (JsonValue::Number(number), Plain(Int | Long)) if !number.is_integer() => BranchMatch::Loose,
        (JsonValue::Number(_), Plain(Int | Long)) if is_logical => BranchMatch::General,
        (JsonValue::Number(_), Plain(Int | Long)) => BranchMatch::Exact,
        (JsonValue::Number(number), Plain(Float)) if !round_trips_as_float(number) => BranchMatch::Rounded,
        (JsonValue::Number(_), Plain(Float | Double)) => BranchMatch::Converted,
        (JsonValue::String(_), TypeShape::Enum(_)) => BranchMatch::Exact,
        (JsonValue::String(_), Plain(String)) => BranchMatch::General,
        (JsonValue::String(_), _) if is_logical => BranchMatch::Converted,
        (JsonValue::Number(_), _) if is_logical => BranchMatch::Loose,
        (JsonValue::String(_), Plain(Float | Double)) => BranchMatch::Converted,
        (JsonValue::String(_), Plain(Bytes) | TypeShape::Fixed(_)) => BranchMatch::Loose,
        (JsonValue::String(text), Plain(Long)) if text.parse::<i64>().is_ok() => BranchMatch::Quoted,
        (JsonValue::Object(_), TypeShape::Map(_)) => BranchMatch::General,
        (JsonValue::Object(members), TypeShape::Record(record)) => {
            match members.iter().filter(|(key, _)| record.field(key).is_none()).count() {
                0 if members.len() == record.fields.len() => BranchMatch::Exact,
                0 => BranchMatch::Converted,
                unknown => BranchMatch::UnknownKeys(unknown),
            }
        }
        _ => return None,
    })
}

fn round_trips_as_float(number: &JsonNumber) -> bool {
    let double = number.as_f64();
    (double as f32).to_string().parse() == Ok(double)
}

/// Whether the decoder must print the next value in `lookahead`, of type `branch`, with a tag
/// (`{"Branch": value}`), because its plain JSON could be mistaken for another of the union's `branches`.
///
/// This matters most in a union of event records that have the same fields and differ only in their names.
pub(super) fn needs_tag(
    types: &AvroTypes,
    branches: &[TypeId],
    branch: TypeId,
    mut lookahead: WireReader<'_>,
    budget: &mut WorkBudget,
) -> Result<bool, BudgetExhausted> {
    let chosen = &types[branch];
    let mut others = branches.iter().filter(|&&other| other != branch).map(|&other| &types[other]);
    budget.spend(branches.len())?;
    Ok(match (&chosen.shape, LogicalType::from_type(chosen)) {
        (TypeShape::Record(record), _) => {
            for other in others {
                if let TypeShape::Record(other) = &other.shape
                    && have_same_fields(record, other, budget)?
                {
                    return Ok(true);
                }
            }
            false
        }
        (TypeShape::Map(_), _) => {
            let first_key = if matches!(lookahead.read_block_count(), Ok(1..)) {
                lookahead.read_string().ok()
            } else {
                None
            };
            let is_tag = |key| {
                branches.iter().any(|&id| types[id].full_name() == key || types[id].simple_name() == key)
            };
            first_key.is_some_and(is_tag) || others.any(|other| matches!(other.shape, TypeShape::Record(_)))
        }
        (
            TypeShape::Array(_)
            | TypeShape::Union(_)
            | TypeShape::Primitive(Primitive::Null | Primitive::Boolean),
            _,
        ) => false,
        // Most unions only make a value optional.
        _ if others.clone().all(|other| other.is(Primitive::Null)) => false,
        // A human reader could not distinguish these branches, even where the encoder can.
        (TypeShape::Primitive(Primitive::Bytes) | TypeShape::Fixed(_), None)
            if others.clone().any(prints_as_string) =>
        {
            true
        }
        (_, Some(_)) if others.any(|other| LogicalType::from_type(other).is_some()) => true,
        _ => match peek_scalar(chosen, lookahead) {
            Some(json) => branch_of_scalar(types, branches, &json, budget)? != Some(branch),
            None => true,
        },
    })
}

/// Decodes the next scalar value to JSON without advancing the decoder. Returns `None` if the bytes are
/// malformed.
fn peek_scalar(scalar: &AvroType, mut lookahead: WireReader<'_>) -> Option<Json> {
    if let TypeShape::Enum(enumeration) = &scalar.shape {
        let symbol = enumeration.symbols.get(usize::try_from(lookahead.read_long().ok()?).ok()?)?;
        return Some(symbol.as_str().into());
    }
    let mut text = String::new();
    scalar::decode(scalar, LogicalType::from_type(scalar), &mut lookahead, &mut text).ok()?;
    json::parse(&text).ok()
}

/// Returns the union branch that the encoder would select for an untagged JSON number or string, or `None` if
/// no branch accepts it. The decoder uses this to check whether a value survives a round trip without naming
/// its branch.
fn branch_of_scalar(
    types: &AvroTypes,
    branches: &[TypeId],
    json: &Json,
    budget: &mut WorkBudget,
) -> Result<Option<TypeId>, BudgetExhausted> {
    for (index, _) in candidates(types, branches, json, budget)? {
        budget.spend(json.as_str().map_or(0, str::len) / 8)?;
        let branch = &types[branches[index]];
        if scalar::encode(branch, LogicalType::from_type(branch), json, &mut Vec::new()).is_some() {
            return Ok(Some(branches[index]));
        }
    }
    Ok(None)
}

fn prints_as_string(branch: &AvroType) -> bool {
    let is_text_or_bytes = branch.is(Primitive::String) || branch.is(Primitive::Bytes);
    is_text_or_bytes
        || matches!(branch.shape, TypeShape::Enum(_) | TypeShape::Fixed(_))
        || LogicalType::from_type(branch).is_some()
}

fn have_same_fields(
    a: &RecordType,
    b: &RecordType,
    budget: &mut WorkBudget,
) -> Result<bool, BudgetExhausted> {
    if a.fields.len() != b.fields.len() {
        return Ok(false);
    }
    budget.spend(a.fields.len())?;
    Ok(a.field_indexes.keys().eq(b.field_indexes.keys()))
}
