//! Converts an Avro schema to Confluent's normal form: attributes and aliases are sorted, and numeric defaults
//! are formatted according to their type.

use super::logical::Logical;
use super::model::{Primitive, Shape, Type, TypeId, Types};
use crate::json::{Json, Object, Value, java_float, java_order};

pub(super) fn normalized(types: &Types) -> Types {
    let mut normal = types.clone();
    for changed in &mut normal.0 {
        changed.attributes = sorted_attributes(changed);
        if let Some(named) = &mut changed.named {
            named.doc.take_if(|doc| doc.is_empty());
            named.aliases.sort_by(|a, b| java_order(a.full(), b.full()));
        }
        let Shape::Record(record) = &mut changed.shape else { continue };
        record.is_error = false;
        for field in &mut record.fields {
            field.attributes.sort_keys();
            field.aliases.sort_by(|a, b| java_order(a, b));
            if let Some(default) = &mut field.default {
                default.sort_keys();
                respell_numbers(types, field.type_id, default);
            }
        }
    }
    normal
}

/// Returns a type's attributes sorted by key, except that the attributes of a valid logical type come first.
fn sorted_attributes(annotated: &Type) -> Object {
    let leading: &[&str] = match Logical::of(annotated) {
        Some(Logical::Decimal { scale: 0, .. }) => &["logicalType", "precision"],
        Some(Logical::Decimal { .. }) => &["logicalType", "precision", "scale"],
        Some(_) => &["logicalType"],
        None => &[],
    };
    let mut sorted = annotated.attributes.clone();
    sorted.sort_keys();
    let mut attributes = Object::default();
    for key in leading.iter().copied().chain(sorted.iter().map(|(key, _)| key)) {
        attributes.insert(key, sorted.get(key).expect("a valid logical type has all its required attributes").clone());
    }
    attributes
}

/// Rewrites the numbers in a default value as floating-point (`1` becomes `1.0`) wherever the type is float or
/// double.
///
/// Like Confluent, this considers only the first branch of a union. Confluent drops a default that belongs to
/// another branch, which makes the field required; this function preserves such a default.
fn respell_numbers(types: &Types, id: TypeId, default: &mut Json) {
    match (&types[id].shape, &mut default.value) {
        (Shape::Primitive(Primitive::Double), Value::Number(number)) => {
            default.value = number.as_f64().into();
        }
        (Shape::Primitive(Primitive::Float), Value::Number(number)) => {
            let nearest: f64 =
                java_float(number.as_f64() as f32).parse().expect("Rust parses Java's float notation");
            default.value = nearest.into();
        }
        (Shape::Union(branches), _) if !branches.is_empty() => respell_numbers(types, branches[0], default),
        (Shape::Array(item_type), Value::Array(items)) => {
            items.iter_mut().for_each(|item| respell_numbers(types, *item_type, item));
        }
        (Shape::Map(value_type), Value::Object(members)) => {
            members.iter_mut().for_each(|(_, member)| respell_numbers(types, *value_type, member));
        }
        (Shape::Record(record), Value::Object(members)) => {
            for (name, member) in members.iter_mut() {
                if let Some(field) = record.field(name) {
                    respell_numbers(types, field.type_id, member);
                }
            }
        }
        _ => {}
    }
}
