//! The Avro rules that Confluent enforces only for new schemas: defaults must match their types, and all names
//! must be ASCII identifiers.

use super::model::{Field, Primitive, Shape, Type, TypeId, Types};
use crate::json::{Json, Number, Value};
use crate::limits::{Budget, Exhausted};
use crate::{Invalid, Position};

/// Checks the names and defaults of all types. `reference_ends` contains each referenced schema's name and the
/// exclusive end of its type ids, to attribute an error to that schema.
pub(super) fn strictly(types: &Types, origins: &[(String, TypeId)]) -> Result<(), Invalid> {
    let mut budget = Budget::default();
    for (id, checked) in types.0.iter().enumerate() {
        check_names(checked).and_then(|()| check_defaults(types, checked, &mut budget)).map_err(
            |invalid| match origins.iter().find(|(_, end)| id < *end) {
                Some((name, _)) => invalid.in_reference(name),
                None => invalid,
            },
        )?;
    }
    Ok(())
}

fn check_defaults(types: &Types, checked: &Type, budget: &mut Budget) -> Result<(), Invalid> {
    if let Shape::Record(record) = &checked.shape {
        for field in &record.fields {
            if let Some(default) = invalid_default(types, field, budget)? {
                let (value, expected) = (default.describe(), types.describe(field.type_id));
                let message =
                    format!("the default of `{}` is {value}, which is not of type {expected}", field.name);
                return Err(Invalid::at(default.position, message));
            }
        }
    }
    Ok(())
}

fn check_names(checked: &Type) -> Result<(), Invalid> {
    if let Some(named) = &checked.named {
        for name in named.name.full().split('.') {
            check_name(name, checked.position)?;
        }
    }
    match &checked.shape {
        Shape::Record(record) => {
            record.fields.iter().try_for_each(|field| check_name(&field.name, field.position))
        }
        Shape::Enum(enumeration) => {
            enumeration.symbols.iter().try_for_each(|name| check_name(name, checked.position))
        }
        _ => Ok(()),
    }
}

fn check_name(name: &str, position: Position) -> Result<(), Invalid> {
    let starts_well = name.starts_with(|first: char| !first.is_ascii_digit());
    if starts_well && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Ok(());
    }
    let rule = "it must have only ASCII letters, digits and `_`, and must not begin with a digit";
    Err(Invalid::at(position, format!("`{name}` is not valid in a name or namespace: {rule}")))
}

/// Returns the field's default if it does not match the field's type, and `None` if it is valid or absent.
pub(super) fn invalid_default<'a>(
    types: &Types,
    field: &'a Field,
    budget: &mut Budget,
) -> Result<Option<&'a Json>, Exhausted> {
    match &field.default {
        Some(default) if !fits(types, field.type_id, default, budget)? => Ok(Some(default)),
        _ => Ok(None),
    }
}

/// Whether `value` is a valid default for the type, by the Java library's rules: any branch of a union may
/// match, and any string matches an enum or a fixed type.
fn fits(types: &Types, id: TypeId, value: &Json, budget: &mut Budget) -> Result<bool, Exhausted> {
    budget.enter()?;
    let mut verdict = true;
    match (&types[id].shape, &value.value) {
        (Shape::Primitive(primitive), _) => verdict = fits_primitive(*primitive, value),
        (Shape::Enum(_) | Shape::Fixed(_), Value::String(_)) => {}
        (Shape::Array(item_type), Value::Array(items)) => {
            for item in items {
                verdict = verdict && fits(types, *item_type, item, budget)?;
            }
        }
        (Shape::Map(value_type), Value::Object(members)) => {
            for (_, member) in members.iter() {
                verdict = verdict && fits(types, *value_type, member, budget)?;
            }
        }
        (Shape::Record(record), Value::Object(members)) => {
            for field in &record.fields {
                verdict = match members.get(&field.name).or(field.default.as_ref()) {
                    Some(member) => fits(types, field.type_id, member, budget)?,
                    None => false,
                };
                if !verdict {
                    break;
                }
            }
        }
        (Shape::Union(branches), _) => {
            verdict = false;
            for &branch in branches {
                verdict = verdict || fits(types, branch, value, budget)?;
            }
        }
        _ => verdict = false,
    }
    budget.leave();
    Ok(verdict)
}

fn fits_primitive(primitive: Primitive, value: &Json) -> bool {
    let integer = value.as_number().and_then(Number::as_i64);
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
