//! Converts an Avro schema to Confluent's normal form: attributes and aliases are sorted, and numeric defaults
//! are formatted according to their type.

use super::logical::LogicalType;
use super::model::{AvroType, AvroTypes, Primitive, TypeId, TypeShape};
use crate::json::{Json, JsonObject, JsonValue, java_float, java_order};

pub(super) fn normalized(types: &AvroTypes) -> AvroTypes {
    let mut normalized_types = types.clone();
    for avro_type in &mut normalized_types.0 {
        avro_type.attributes = sorted_attributes(avro_type);
        if let Some(named) = &mut avro_type.named {
            named.doc.take_if(|doc| doc.is_empty());
            named.aliases.sort_by(|a, b| java_order(a.full(), b.full()));
        }
        let TypeShape::Record(record) = &mut avro_type.shape else { continue };
        record.is_error = false;
        for field in &mut record.fields {
            field.attributes.sort_keys();
            field.aliases.sort_by(|a, b| java_order(a, b));
            if let Some(default) = &mut field.default {
                default.sort_keys();
                normalize_numbers(types, field.type_id, default);
            }
        }
    }
    normalized_types
}

/// Returns a type's attributes sorted by key, except that the attributes of a valid logical type come first:
/// `logicalType`, and then a decimal's `precision` and its `scale` unless that is zero.
fn sorted_attributes(annotated: &AvroType) -> JsonObject {
    let logical_type_keys: &[&str] = match LogicalType::from_type(annotated) {
        Some(LogicalType::Decimal { scale: 0, .. }) => &["logicalType", "precision"],
        Some(LogicalType::Decimal { .. }) => &["logicalType", "precision", "scale"],
        Some(_) => &["logicalType"],
        None => &[],
    };
    let mut sorted = annotated.attributes.clone();
    sorted.sort_keys();
    let mut attributes = JsonObject::default();
    for key in logical_type_keys.iter().copied().chain(sorted.iter().map(|(key, _)| key)) {
        attributes.insert(
            key,
            sorted.get(key).expect("a valid logical type has all its required attributes").clone(),
        );
    }
    attributes
}

/// Rewrites the numbers in a default value as floating-point (`1` becomes `1.0`) wherever the type is float or
/// double.
///
/// Like Confluent, this considers only the first branch of a union. Confluent drops a default that belongs to
/// another branch, which makes the field required; this function preserves such a default.
fn normalize_numbers(types: &AvroTypes, id: TypeId, default: &mut Json) {
    match (&types[id].shape, &mut default.value) {
        (TypeShape::Primitive(Primitive::Double), JsonValue::Number(number)) => {
            default.value = number.as_f64().into();
        }
        (TypeShape::Primitive(Primitive::Float), JsonValue::Number(number)) => {
            let nearest: f64 =
                java_float(number.as_f64() as f32).parse().expect("Rust parses Java's float notation");
            default.value = nearest.into();
        }
        (TypeShape::Union(branches), _) if !branches.is_empty() => {
            normalize_numbers(types, branches[0], default);
        }
        (TypeShape::Array(item_type), JsonValue::Array(items)) => {
            items.iter_mut().for_each(|item| normalize_numbers(types, *item_type, item));
        }
        (TypeShape::Map(value_type), JsonValue::Object(members)) => {
            members.iter_mut().for_each(|(_, member)| normalize_numbers(types, *value_type, member));
        }
        (TypeShape::Record(record), JsonValue::Object(members)) => {
            for (name, member) in members.iter_mut() {
                if let Some(field) = record.field(name) {
                    normalize_numbers(types, field.type_id, member);
                }
            }
        }
        _ => {}
    }
}
