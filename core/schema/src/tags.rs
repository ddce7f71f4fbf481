//! Tags such as `PII`, which a schema's text puts on records and fields. Clients' rules choose their fields by them.

use std::collections::{BTreeMap, BTreeSet};

use crate::json::shortened;
use crate::limits::Budget;
use crate::{Invalid, Kind, Schema};

/// The attribute that holds them in Avro and JSON Schema.
pub(crate) const TAGS_KEY: &str = "confluent:tags";

/// What can have tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entity {
    /// A record or a message.
    Record,
    Field,
}

/// The tags of one record or field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tagged {
    pub entity: Entity,
    /// Such as `shop.Order.buyer`. Avro's namespace may be left out, and Protobuf's package always is.
    pub path: String,
    pub tags: Vec<String>,
}

/// Gets an entity with the paths that name it, the fullest first, and may change its tags.
pub(crate) type Visit<'a> = dyn FnMut(Entity, &[String], &mut Vec<String>) -> Result<(), Invalid> + 'a;

/// What is asked for one path.
#[derive(Default)]
struct Edit<'a> {
    added: Vec<&'a String>,
    removed: BTreeSet<&'a String>,
}

impl Tagged {
    fn key(&self) -> (Entity, String) {
        (self.entity, self.path.trim_start_matches('.').to_owned())
    }
}

impl Schema {
    /// The records and fields of its own text that have tags.
    pub fn tags(&self) -> Result<Vec<Tagged>, Invalid> {
        let mut found = Vec::new();
        if self.kind() == Kind::Json && !self.text().contains(TAGS_KEY) {
            return Ok(found);
        }
        let mut budget = Budget::default();
        self.visit_tags(&mut |entity, paths, tags| {
            if !tags.is_empty() {
                budget.spend(paths[0].len())?;
                found.push(Tagged { entity, path: paths[0].clone(), tags: tags.clone() });
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// The text with some tags added, and then some removed. Each path must name something.
    pub fn retagged(&self, added: &[Tagged], removed: &[Tagged]) -> Result<String, Invalid> {
        let mut edits: BTreeMap<_, Edit<'_>> = BTreeMap::new();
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
            Some((_, path)) => Err(Invalid::new(format!(
                "it has no `{}` to tag: name a record as `Order`, and a field as `Order.buyer`",
                shortened(path)
            ))),
        }
    }
}
