//! Indexes a JSON schema's document and its referenced documents, and resolves each `$ref` within them. Never
//! fetches a URI.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::uri;
use crate::Invalid;
use crate::json::{Json, Value, shortened};
use crate::limits::Budget;

/// The maximum length of a base URI. Each `$id` and `$ref` copies the URI that it is resolved against.
const URI_BYTES_MAX: usize = 2_048;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    Four,
    Six,
    Seven,
    /// Draft 2020-12. Confluent also reads draft 2019-09 as 2020-12.
    Modern,
}

impl Draft {
    fn of_meta_schema(uri: &str) -> Option<Draft> {
        let rest = uri.strip_prefix("http://").or_else(|| uri.strip_prefix("https://"))?;
        match rest.strip_suffix('#').unwrap_or(rest).strip_prefix("json-schema.org/")? {
            "schema" | "draft-04/schema" => Some(Draft::Four),
            "draft-06/schema" => Some(Draft::Six),
            "draft-07/schema" => Some(Draft::Seven),
            "draft/2019-09/schema" | "draft/2020-12/schema" => Some(Draft::Modern),
            _ => None,
        }
    }

    fn declared_by(root: &Json) -> Option<Draft> {
        Draft::of_meta_schema(root.get("$schema")?.as_str()?)
    }

    pub(super) fn id_keyword(self) -> &'static str {
        if self == Draft::Four { "id" } else { "$id" }
    }
}

/// A JSON value in a schema document, with the context needed to interpret it as a schema: its draft, document
/// and base URI.
#[derive(Debug, Clone)]
pub(super) struct Located<'j> {
    pub(super) json: &'j Json,
    pub(super) draft: Draft,
    /// The name of the referenced schema that contains the value. `None` for the main schema.
    reference: Option<&'j str>,
    document: &'j Json,
    /// The nearest enclosing schema that has an `$id`, or else the document's root.
    resource: &'j Json,
    /// The base URI against which the value's `$ref`s are resolved.
    pub(super) base: Rc<str>,
}

impl<'j> Located<'j> {
    fn document(
        json: &'j Json,
        draft: Draft,
        reference: Option<&'j str>,
        base: &str,
    ) -> Result<Self, Invalid> {
        Located { json, draft, reference, document: json, resource: json, base: base.into() }.inner(json)
    }

    /// Returns the location of `json`, a value nested in this one. Updates the base URI if `json` has an `$id`.
    pub(super) fn inner(&self, json: &'j Json) -> Result<Located<'j>, Invalid> {
        let mut inner = Located { json, ..self.clone() };
        let (id, _) = uri::split_fragment(inner.id().unwrap_or(""));
        if !id.is_empty() {
            // A reference's name and its `$id` are often the same relative path, which must not be applied
            // twice.
            let is_own_name = std::ptr::eq(json, self.document) && self.base.ends_with(&format!("/{id}"));
            if !is_own_name {
                inner.base = uri::resolve(&self.base, id).into();
            }
            inner.resource = json;
        }
        if inner.base.len() > URI_BYTES_MAX {
            return Err(self.invalid(json, format!("the schema's URI has more than {URI_BYTES_MAX} bytes")));
        }
        Ok(inner)
    }

    fn id(&self) -> Option<&'j str> {
        self.json.get(self.draft.id_keyword())?.as_str()
    }

    /// Creates an error at the position of `json`, which must be in the same document as this value.
    pub(super) fn invalid(&self, json: &Json, message: String) -> Invalid {
        let invalid = Invalid::at(json.position, message);
        match self.reference {
            Some(name) => invalid.in_reference(name),
            None => invalid,
        }
    }
}

#[derive(Debug)]
pub(super) enum Target<'j> {
    Schema(Located<'j>),
    /// A meta-schema from json-schema.org. Confluent has these built in.
    MetaSchema,
}

/// The main document and the referenced documents of a JSON schema, indexed for resolving `$ref`s.
#[derive(Debug)]
pub(super) struct Documents<'j> {
    pub(super) root: Located<'j>,
    /// The referenced documents by name, and the schemas by `$id`. If two have the same URI, the first wins.
    by_uri: BTreeMap<Rc<str>, Located<'j>>,
    /// The schemas that have an anchor, keyed by the address of their enclosing resource and the anchor's name.
    by_anchor: BTreeMap<(*const Json, &'j str), Located<'j>>,
}

impl<'j> Documents<'j> {
    pub(super) fn new(root: &'j Json, references: &'j [(&'j str, Json)]) -> Result<Documents<'j>, Invalid> {
        let draft = Draft::declared_by(root).unwrap_or(Draft::Seven);
        let root = Located::document(root, draft, None, "")?;
        let mut documents =
            Documents { root: root.clone(), by_uri: BTreeMap::new(), by_anchor: BTreeMap::new() };
        let mut budget = Budget::default();
        documents.index(root.clone(), &mut budget)?;

        let mut named = Vec::new();
        for (name, json) in references {
            // Confluent has one loader for the old drafts and one for the new. The root document selects the
            // loader for all documents.
            let own_draft =
                Draft::declared_by(json).filter(|&own| own != Draft::Modern && draft != Draft::Modern);
            let (bare, _) = uri::split_fragment(name);
            let resolved = uri::resolve(&root.base, bare);
            let document = Located::document(json, own_draft.unwrap_or(draft), Some(name), &resolved)?;
            for uri in [resolved.as_str(), bare] {
                documents.by_uri.entry(uri.into()).or_insert_with(|| document.clone());
            }
            named.push(document);
        }
        for document in named {
            documents.index(document, &mut budget)?;
        }
        Ok(documents)
    }

    /// Adds the `$id`s and anchors of a document to the lookup tables.
    fn index(&mut self, document: Located<'j>, budget: &mut Budget) -> Result<(), Invalid> {
        let mut waiting = vec![document];
        while let Some(here) = waiting.pop() {
            budget.spend(1)?;
            if std::ptr::eq(here.json, here.resource) {
                self.by_uri.entry(Rc::clone(&here.base)).or_insert_with(|| here.clone());
            }
            let anchors = ["$anchor", "$dynamicAnchor"].map(|key| here.json.get(key).and_then(Json::as_str));
            let old_anchor = here.id().map(|id| uri::split_fragment(id).1);
            for anchor in anchors.into_iter().chain([old_anchor]).flatten() {
                self.by_anchor.entry((here.resource, anchor)).or_insert_with(|| here.clone());
            }
            // The `enum` and `examples` arrays contain instance data, in which an `$id` does not identify a
            // schema.
            let is_data =
                |key: &str, value: &Json| matches!(key, "enum" | "examples") && value.as_array().is_some();
            let inside: Vec<&Json> = match &here.json.value {
                Value::Object(object) => {
                    object.iter().filter(|(k, v)| !is_data(k, v)).map(|(_, v)| v).collect()
                }
                Value::Array(items) => items.iter().collect(),
                _ => Vec::new(),
            };
            for json in inside.into_iter().rev() {
                if matches!(json.value, Value::Object(_) | Value::Array(_)) {
                    let inner = here.inner(json)?;
                    if !Rc::ptr_eq(&inner.base, &here.base) {
                        budget.spend(inner.base.len() / 8)?;
                    }
                    waiting.push(inner);
                }
            }
        }
        Ok(())
    }

    /// Resolves a `$ref` in the schema `from`. `reference` is the `$ref`'s text, and `ref_value` is its JSON
    /// value, which provides the position for errors.
    pub(super) fn resolve(
        &self,
        from: &Located<'j>,
        written: &Json,
        reference: &'j str,
        budget: &mut Budget,
    ) -> Result<Target<'j>, Invalid> {
        budget.spend(1 + (from.base.len() + reference.len()) / 16)?;
        let (name, fragment) = uri::split_fragment(reference);
        let starts = if name.is_empty() {
            let at = |json| Located { json, resource: json, ..from.clone() };
            // Before 2019-09, Confluent searches from the document's root first, even inside a schema with an
            // `$id`.
            let mut starts = vec![at(from.resource), self.document_of(from)];
            if from.draft != Draft::Modern {
                starts.reverse();
            }
            starts
        } else if let Some(document) =
            self.by_uri.get(&*uri::resolve(&from.base, name)).or(self.by_uri.get(name))
        {
            vec![document.clone()]
        } else if Draft::of_meta_schema(name).is_some() {
            return Ok(Target::MetaSchema);
        } else {
            let name = shortened_uri(name);
            let message = format!(
                "the `$ref` to `{name}` names no reference of this schema, and the registry fetches nothing: \
                 register that schema, and add a reference with the name `{name}`"
            );
            return Err(from.invalid(written, message));
        };
        for start in starts {
            if let Some(found) = self.find(start, fragment, budget)? {
                return Ok(Target::Schema(found));
            }
        }
        Err(from.invalid(written, format!("the `$ref` to `{}` points at nothing", shortened_uri(reference))))
    }

    fn document_of(&self, inside: &Located<'j>) -> Located<'j> {
        let by_name = inside.reference.and_then(|name| self.by_uri.get(uri::split_fragment(name).0));
        let known =
            by_name.into_iter().chain([&self.root]).find(|known| std::ptr::eq(known.json, inside.document));
        known.cloned().unwrap_or_else(|| Located {
            json: inside.document,
            resource: inside.document,
            ..inside.clone()
        })
    }

    /// Resolves a URI fragment, either an anchor or a JSON pointer, relative to `start`. Returns `None` if the
    /// target does not exist.
    fn find(
        &self,
        start: Located<'j>,
        fragment: &'j str,
        budget: &mut Budget,
    ) -> Result<Option<Located<'j>>, Invalid> {
        if fragment.is_empty() {
            return Ok(Some(start));
        }
        let Some(pointer) = fragment.strip_prefix('/') else {
            return Ok(self.by_anchor.get(&(std::ptr::from_ref(start.resource), fragment)).cloned());
        };
        let mut keys: Vec<String> = pointer.split('/').map(uri::unescape).collect();
        // Confluent also finds `#/$defs/a` under `definitions`, but not the reverse.
        if keys[0] == "$defs"
            && keys.len() > 1
            && start.json.get("$defs").and_then(|d| d.get(&keys[1])).is_none()
        {
            keys[0] = "definitions".to_owned();
        }
        let mut here = start;
        for key in keys {
            let next = match here.json.as_array() {
                Some(items) => key.parse().ok().and_then(|index: usize| items.get(index)),
                None => here.json.get(&key),
            };
            let Some(next) = next else { return Ok(None) };
            here = here.inner(next)?;
            budget.spend(1 + here.id().map_or(0, |id| id.len() + here.base.len()) / 16)?;
        }
        Ok(Some(here))
    }
}

/// Returns a URI for an error message. URIs usually differ at the end, so only an extremely long URI is
/// truncated.
fn shortened_uri(uri: &str) -> String {
    if uri.len() > URI_BYTES_MAX { shortened(uri) } else { uri.to_owned() }
}
