//! Prints variants of an Avro schema's text: with references inlined, in the canonical form that lookups
//! compare, or with modified tags.

use std::collections::BTreeSet;

use super::model::TypeShape;
use super::{AvroSchema, print};
use crate::json::{Json, JsonObject, JsonValue};
use crate::tags::{TAGS_KEY, TagVisitor};
use crate::{EntityType, SchemaError};

impl AvroSchema {
    pub(crate) fn resolved(&self) -> Result<String, SchemaError> {
        print::print_schema(&self.types, self.root, &BTreeSet::new())
    }

    pub(crate) fn is_equivalent(&self, other: &AvroSchema) -> bool {
        matches!((self.canonical_text(), other.canonical_text()), (Ok(this), Ok(other)) if this == other)
    }

    /// Returns the text that `is_equivalent` compares. Referenced types are inlined, and attributes, aliases
    /// and the keys of defaults are sorted, because Avro's Java library ignores their order.
    fn canonical_text(&self) -> Result<String, SchemaError> {
        let mut types = self.types.clone();
        for avro_type in &mut types.0 {
            avro_type.attributes.sort_keys();
            if let Some(named) = &mut avro_type.named {
                named.aliases.sort();
            }
            let TypeShape::Record(record) = &mut avro_type.shape else { continue };
            for field in &mut record.fields {
                field.attributes.sort_keys();
                field.aliases.sort();
                field.default.iter_mut().for_each(Json::sort_keys);
            }
        }
        print::print_schema(&types, self.root, &BTreeSet::new())
    }

    pub(crate) fn visit_tags(&self, visitor: &mut TagVisitor<'_>) -> Result<String, SchemaError> {
        let mut types = self.types.clone();
        let mut seen = self.referenced_types.clone();
        let mut pending = vec![self.root];
        while let Some(id) = pending.pop() {
            if !seen.insert(id) {
                continue;
            }
            let avro_type = &mut types.0[id];
            let names = [avro_type.full_name(), avro_type.simple_name()].map(str::to_owned);
            match &mut avro_type.shape {
                TypeShape::Array(inner) | TypeShape::Map(inner) => pending.push(*inner),
                TypeShape::Union(branches) => pending.extend(branches.iter().rev()),
                TypeShape::Record(record) => {
                    visit_attributes(&mut avro_type.attributes, EntityType::Record, &names, visitor)?;
                    for field in &mut record.fields {
                        let paths = names.each_ref().map(|name| format!("{name}.{}", field.name));
                        visit_attributes(&mut field.attributes, EntityType::Field, &paths, visitor)?;
                    }
                    pending.extend(record.fields.iter().rev().map(|field| field.type_id));
                }
                TypeShape::Primitive(_) | TypeShape::Enum(_) | TypeShape::Fixed(_) => {}
            }
        }
        print::print_schema(&types, self.root, &self.referenced_types)
    }
}

fn visit_attributes(
    attributes: &mut JsonObject,
    entity: EntityType,
    paths: &[String],
    visitor: &mut TagVisitor<'_>,
) -> Result<(), SchemaError> {
    let items = attributes.get(TAGS_KEY).and_then(Json::as_array).unwrap_or_default();
    let original_tags: Vec<String> = items.iter().filter_map(Json::as_str).map(str::to_owned).collect();
    let mut tags = original_tags.clone();
    visitor(entity, paths, &mut tags)?;
    if tags == original_tags {
        return Ok(());
    }
    if tags.is_empty() {
        for (key, value) in std::mem::take(attributes).iter().filter(|(key, _)| *key != TAGS_KEY) {
            attributes.insert(key, value.clone());
        }
    } else {
        attributes
            .insert(TAGS_KEY, JsonValue::Array(tags.iter().map(|tag| tag.as_str().into()).collect()).into());
    }
    Ok(())
}
