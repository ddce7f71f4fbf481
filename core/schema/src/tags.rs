//! Reads and edits the tags, such as `PII`, that a schema attaches to records and fields. Client-side rules use
//! tags to select fields.

use std::collections::{BTreeMap, BTreeSet};

use crate::json::shortened;
use crate::limits::WorkBudget;
use crate::{Schema, SchemaError, SchemaType};

/// The attribute that contains the tags in Avro and JSON Schema.
pub(crate) const TAGS_KEY: &str = "confluent:tags";

/// The kind of schema element that can have tags, which are labels such as `PII`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityType {
    /// An Avro record or a Protobuf message.
    Record,
    Field,
}

/// The tags that a schema attaches to one record or field. A tag is a label such as `PII`, by which client-side
/// rules select fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntityTags {
    pub entity: EntityType,
    /// The path of the tagged record or field, such as `shop.Order.buyer`. An Avro namespace is optional, and a
    /// Protobuf package is always omitted.
    pub path: String,
    pub tags: Vec<String>,
}

/// A callback that may modify the tags (labels such as `PII`) of one record or field. It receives the kind of
/// element, the paths that name the element, and the tags. The most qualified path comes first:
/// `shop.Order.buyer`, then `Order.buyer`.
pub(crate) type TagVisitor<'a> =
    dyn FnMut(EntityType, &[String], &mut Vec<String>) -> Result<(), SchemaError> + 'a;

/// The tags (labels such as `PII`) to add to and remove from one record or field.
#[derive(Default)]
struct TagEdit<'a> {
    added: Vec<&'a String>,
    removed: BTreeSet<&'a String>,
}

impl EntityTags {
    fn key(&self) -> (EntityType, String) {
        (self.entity, self.path.trim_start_matches('.').to_owned())
    }
}

impl Schema {
    /// Returns the tagged records and fields that this schema defines, excluding those of referenced schemas.
    /// Fails for a JSON schema whose text contains `confluent:tags`, because tag paths are not supported for
    /// JSON schemas.
    pub fn tags(&self) -> Result<Vec<EntityTags>, SchemaError> {
        let mut tagged_entities = Vec::new();
        if self.schema_type() == SchemaType::Json && !self.text().contains(TAGS_KEY) {
            return Ok(tagged_entities);
        }
        let mut budget = WorkBudget::default();
        self.visit_tags(&mut |entity, paths, tags| {
            if !tags.is_empty() {
                budget.spend(paths[0].len())?;
                tagged_entities.push(EntityTags { entity, path: paths[0].clone(), tags: tags.clone() });
            }
            Ok(())
        })?;
        Ok(tagged_entities)
    }

    /// Returns the schema's text with modified tags (labels such as `PII`) on its records and fields. Adds the
    /// tags in `added`, and then removes those in `removed`. Fails if an entry's `path` matches no record or
    /// field. Always fails for a JSON schema.
    pub fn retagged(&self, added: &[EntityTags], removed: &[EntityTags]) -> Result<String, SchemaError> {
        let mut edits: BTreeMap<_, TagEdit<'_>> = BTreeMap::new();
        for tagged in added {
            edits.entry(tagged.key()).or_default().added.extend(&tagged.tags);
        }
        for tagged in removed {
            edits.entry(tagged.key()).or_default().removed.extend(&tagged.tags);
        }
        let text = self.visit_tags(&mut |entity, paths, tags| {
            for edit in paths.iter().filter_map(|path| edits.remove(&(entity, path.clone()))) {
                tags.extend(edit.added.into_iter().cloned());
                let mut seen = BTreeSet::new();
                tags.retain(|tag| !edit.removed.contains(tag) && seen.insert(tag.clone()));
            }
            Ok(())
        })?;
        match edits.keys().next() {
            None => Ok(text),
            Some((_, path)) => Err(SchemaError::new(format!(
                "it has no `{}` to tag: name a record as `Order`, and a field as `Order.buyer`",
                shortened(path)
            ))),
        }
    }
}
