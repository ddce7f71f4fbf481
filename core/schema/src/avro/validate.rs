//! The Avro rules that Confluent enforces only for new schemas: defaults must match their types, and type
//! names, namespaces, field names and enum symbols must be ASCII identifiers. Aliases are not checked.

use super::model::{AvroType, AvroTypes, Primitive, RecordField, TypeId, TypeShape};
use crate::json::{Json, JsonNumber, JsonValue};
use crate::limits::{BudgetExhausted, WorkBudget};
use crate::{SchemaError, TextPosition};

/// Checks the names and defaults of all types. `reference_ends` contains each referenced schema's name and the
/// exclusive end of its type ids, to attribute an error to that schema.
pub(super) fn validate_strictly(
    types: &AvroTypes,
    reference_ends: &[(String, TypeId)],
) -> Result<(), SchemaError> {
    let mut budget = WorkBudget::default();
    for (id, avro_type) in types.0.iter().enumerate() {
        check_names(avro_type).and_then(|()| check_defaults(types, avro_type, &mut budget)).map_err(
            |error| match reference_ends.iter().find(|(_, end)| id < *end) {
                Some((name, _)) => error.in_reference(name),
                None => error,
            },
        )?;
    }
    Ok(())
}

fn check_defaults(
    types: &AvroTypes,
    avro_type: &AvroType,
    budget: &mut WorkBudget,
) -> Result<(), SchemaError> {
    if let TypeShape::Record(record) = &avro_type.shape {
        for field in &record.fields {
            if let Some(default) = invalid_default(types, field, budget)? {
                let (value, expected) = (default.describe(), types.describe(field.type_id));
                let message =
                    format!("the default of `{}` is {value}, which is not of type {expected}", field.name);
                return Err(SchemaError::at(default.position, message));
            }
        }
    }
    Ok(())
}

fn check_names(avro_type: &AvroType) -> Result<(), SchemaError> {
    if let Some(named) = &avro_type.named {
        for name in named.name.full().split('.') {
            check_name(name, avro_type.position)?;
        }
    }
    match &avro_type.shape {
        TypeShape::Record(record) => {
            record.fields.iter().try_for_each(|field| check_name(&field.name, field.position))
        }
        TypeShape::Enum(enumeration) => {
            enumeration.symbols.iter().try_for_each(|name| check_name(name, avro_type.position))
        }
        _ => Ok(()),
    }
}

fn check_name(name: &str, position: TextPosition) -> Result<(), SchemaError> {
    let has_valid_start = name.starts_with(|first: char| !first.is_ascii_digit());
    if has_valid_start && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Ok(());
    }
    let rule = "it must have only ASCII letters, digits and `_`, and must not begin with a digit";
    Err(SchemaError::at(position, format!("`{name}` is not valid in a name or namespace: {rule}")))
}

/// Returns the field's default if it does not match the field's type, and `None` if it is valid or absent.
pub(super) fn invalid_default<'a>(
    types: &AvroTypes,
    field: &'a RecordField,
    budget: &mut WorkBudget,
) -> Result<Option<&'a Json>, BudgetExhausted> {
    match &field.default {
        Some(default) if !matches_type(types, field.type_id, default, budget)? => Ok(Some(default)),
        _ => Ok(None),
    }
}

/// Whether `value` is a valid default for the type, by the Java library's rules: any branch of a union may
/// match, and any string matches an enum or a fixed type.
fn matches_type(
    types: &AvroTypes,
    id: TypeId,
    value: &Json,
    budget: &mut WorkBudget,
) -> Result<bool, BudgetExhausted> {
    budget.enter()?;
    let mut is_valid = true;
    match (&types[id].shape, &value.value) {
        (TypeShape::Primitive(primitive), _) => is_valid = matches_primitive(*primitive, value),
        (TypeShape::Enum(_) | TypeShape::Fixed(_), JsonValue::String(_)) => {}
        (TypeShape::Array(item_type), JsonValue::Array(items)) => {
            for item in items {
                is_valid = is_valid && matches_type(types, *item_type, item, budget)?;
            }
        }
        (TypeShape::Map(value_type), JsonValue::Object(members)) => {
            for (_, member) in members.iter() {
                is_valid = is_valid && matches_type(types, *value_type, member, budget)?;
            }
        }
        (TypeShape::Record(record), JsonValue::Object(members)) => {
            for field in &record.fields {
                is_valid = match members.get(&field.name).or(field.default.as_ref()) {
                    Some(member) => matches_type(types, field.type_id, member, budget)?,
                    None => false,
                };
                if !is_valid {
                    break;
                }
            }
        }
        (TypeShape::Union(branches), _) => {
            is_valid = false;
            for &branch in branches {
                is_valid = is_valid || matches_type(types, branch, value, budget)?;
            }
        }
        _ => is_valid = false,
    }
    budget.leave();
    Ok(is_valid)
}

fn matches_primitive(primitive: Primitive, value: &Json) -> bool {
    let integer = value.as_number().and_then(JsonNumber::as_i64);
    match primitive {
        Primitive::Null => value.is_null(),
        Primitive::Boolean => value.as_bool().is_some(),
        Primitive::Int => integer.is_some_and(|integer| i32::try_from(integer).is_ok()),
        Primitive::Long => integer.is_some(),
        Primitive::Float | Primitive::Double => {
            value.as_number().is_some() || matches!(value.as_str(), Some("NaN" | "Infinity" | "-Infinity"))
        }
        Primitive::Bytes | Primitive::String => value.as_str().is_some(),
    }
}
