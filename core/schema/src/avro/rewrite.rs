//! Prints variants of an Avro schema's text: with references inlined, in the canonical form that lookups
//! compare, or with modified tags.

use std::collections::BTreeSet;

use super::model::Shape;
use super::{AvroSchema, print};
use crate::json::{Json, Object, Value};
use crate::tags::{TAGS_KEY, Visit};
use crate::{Entity, Invalid};

impl AvroSchema {
    pub(crate) fn resolved(&self) -> Result<String, Invalid> {
        print::text(&self.types, self.root, &BTreeSet::new())
    }

    pub(crate) fn is_equivalent(&self, other: &AvroSchema) -> bool {
        matches!((self.comparable(), other.comparable()), (Ok(one), Ok(other)) if one == other)
    }

    /// Returns the text that equivalence checks compare: references are inlined, and everything that Java
    /// stores in sets and maps is sorted.
    fn comparable(&self) -> Result<String, Invalid> {
        let mut types = self.types.clone();
        for sorted in &mut types.0 {
            sorted.attributes.sort_keys();
            if let Some(named) = &mut sorted.named {
                named.aliases.sort();
            }
            let Shape::Record(record) = &mut sorted.shape else { continue };
            for field in &mut record.fields {
                field.attributes.sort_keys();
                field.aliases.sort();
                field.default.iter_mut().for_each(Json::sort_keys);
            }
        }
        print::text(&types, self.root, &BTreeSet::new())
    }

    pub(crate) fn visit_tags(&self, visit: &mut Visit<'_>) -> Result<String, Invalid> {
        let mut types = self.types.clone();
        let mut seen = self.referenced.clone();
        let mut waiting = vec![self.root];
        while let Some(id) = waiting.pop() {
            if !seen.insert(id) {
                continue;
            }
            let visited = &mut types.0[id];
            let names = [visited.full_name(), visited.simple_name()].map(str::to_owned);
            match &mut visited.shape {
                Shape::Array(inner) | Shape::Map(inner) => waiting.push(*inner),
                Shape::Union(branches) => waiting.extend(branches.iter().rev()),
                Shape::Record(record) => {
                    visit_attributes(&mut visited.attributes, Entity::Record, &names, visit)?;
                    for field in &mut record.fields {
                        let paths = names.each_ref().map(|name| format!("{name}.{}", field.name));
                        visit_attributes(&mut field.attributes, Entity::Field, &paths, visit)?;
                    }
                    waiting.extend(record.fields.iter().rev().map(|field| field.type_id));
                }
                Shape::Primitive(_) | Shape::Enum(_) | Shape::Fixed(_) => {}
            }
        }
        print::text(&types, self.root, &self.referenced)
    }
}

fn visit_attributes(
    attributes: &mut Object,
    entity: Entity,
    paths: &[String],
    visit: &mut Visit<'_>,
) -> Result<(), Invalid> {
    let items = attributes.get(TAGS_KEY).and_then(Json::as_array).unwrap_or_default();
    let before: Vec<String> = items.iter().filter_map(Json::as_str).map(str::to_owned).collect();
    let mut tags = before.clone();
    visit(entity, paths, &mut tags)?;
    if tags == before {
        return Ok(());
    }
    if tags.is_empty() {
        for (key, value) in std::mem::take(attributes).iter().filter(|(key, _)| *key != TAGS_KEY) {
            attributes.insert(key, value.clone());
        }
    } else {
        attributes
            .insert(TAGS_KEY, Value::Array(tags.iter().map(|tag| tag.as_str().into()).collect()).into());
    }
    Ok(())
}
