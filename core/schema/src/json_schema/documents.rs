//! Indexes a JSON schema's document and its referenced documents, and resolves each `$ref` within them. Never
//! fetches a URI.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::uri;
use crate::SchemaError;
use crate::json::{Json, JsonValue, shortened};
use crate::limits::WorkBudget;

/// The maximum length of a base URI. Each `$id` and `$ref` copies the URI that it is resolved against.
const URI_BYTES_MAX: usize = 2_048;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    Four,
    Six,
    Seven,
    /// JSON Schema draft 2020-12, or draft 2019-09, which Confluent reads as 2020-12.
    Modern,
}

impl Draft {
    fn from_meta_schema(uri: &str) -> Option<Draft> {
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
        Draft::from_meta_schema(root.get("$schema")?.as_str()?)
    }

    pub(super) fn id_keyword(self) -> &'static str {
        if self == Draft::Four { "id" } else { "$id" }
    }
}

/// A JSON value in a schema document, with the context needed to interpret it as a schema: its draft, document
/// and base URI.
#[derive(Debug, Clone)]
pub(super) struct LocatedJson<'j> {
    pub(super) json: &'j Json,
    pub(super) draft: Draft,
    /// The name of the referenced schema that contains `json`. `None` if `json` is in the main schema.
    reference: Option<&'j str>,
    document: &'j Json,
    /// The schema resource of `json`: the nearest schema that has an `$id` and is or encloses `json`, or else
    /// the document's root. Anchors are scoped to this resource.
    resource: &'j Json,
    /// The base URI against which the `$ref`s in `json` are resolved.
    pub(super) base: Rc<str>,
}

impl<'j> LocatedJson<'j> {
    fn from_document(
        json: &'j Json,
        draft: Draft,
        reference: Option<&'j str>,
        base: &str,
    ) -> Result<Self, SchemaError> {
        LocatedJson { json, draft, reference, document: json, resource: json, base: base.into() }
            .descend(json)
    }

    /// Returns `json`, a value nested in this one, together with its document, draft and base URI. An `$id` in
    /// `json` updates the base URI. Fails if that URI exceeds `URI_BYTES_MAX`.
    pub(super) fn descend(&self, json: &'j Json) -> Result<LocatedJson<'j>, SchemaError> {
        let mut inner = LocatedJson { json, ..self.clone() };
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
            return Err(self.error_at(json, format!("the schema's URI has more than {URI_BYTES_MAX} bytes")));
        }
        Ok(inner)
    }

    fn id(&self) -> Option<&'j str> {
        self.json.get(self.draft.id_keyword())?.as_str()
    }

    /// Creates an error at the text position of `json`, which must be in the same document as `self`. If that
    /// document is a referenced schema, the error names the reference.
    pub(super) fn error_at(&self, json: &Json, message: String) -> SchemaError {
        let error = SchemaError::at(json.position, message);
        match self.reference {
            Some(name) => error.in_reference(name),
            None => error,
        }
    }
}

#[derive(Debug)]
pub(super) enum RefTarget<'j> {
    Schema(LocatedJson<'j>),
    /// The `$ref` points to a meta-schema from json-schema.org, which needs no registered reference because
    /// Confluent has the meta-schemas built in.
    MetaSchema,
}

/// The main document and the referenced documents of a JSON schema, indexed for resolving `$ref`s.
#[derive(Debug)]
pub(super) struct SchemaDocuments<'j> {
    pub(super) root: LocatedJson<'j>,
    /// The referenced documents by name, and the schemas by `$id`. If two have the same URI, the first wins.
    by_uri: BTreeMap<Rc<str>, LocatedJson<'j>>,
    /// The schemas that have an anchor, keyed by the address of their enclosing resource and the anchor's name.
    by_anchor: BTreeMap<(*const Json, &'j str), LocatedJson<'j>>,
}

impl<'j> SchemaDocuments<'j> {
    pub(super) fn new(
        root: &'j Json,
        references: &'j [(&'j str, Json)],
    ) -> Result<SchemaDocuments<'j>, SchemaError> {
        let draft = Draft::declared_by(root).unwrap_or(Draft::Seven);
        let root = LocatedJson::from_document(root, draft, None, "")?;
        let mut documents =
            SchemaDocuments { root: root.clone(), by_uri: BTreeMap::new(), by_anchor: BTreeMap::new() };
        let mut budget = WorkBudget::default();
        documents.index(root.clone(), &mut budget)?;

        let mut referenced_documents = Vec::new();
        for (name, json) in references {
            // Confluent has one loader for the old drafts and one for the new. The root document selects the
            // loader for all documents.
            let declared_draft = Draft::declared_by(json)
                .filter(|&declared| declared != Draft::Modern && draft != Draft::Modern);
            let (name_without_fragment, _) = uri::split_fragment(name);
            let resolved = uri::resolve(&root.base, name_without_fragment);
            let document =
                LocatedJson::from_document(json, declared_draft.unwrap_or(draft), Some(name), &resolved)?;
            for uri in [resolved.as_str(), name_without_fragment] {
                documents.by_uri.entry(uri.into()).or_insert_with(|| document.clone());
            }
            referenced_documents.push(document);
        }
        for document in referenced_documents {
            documents.index(document, &mut budget)?;
        }
        Ok(documents)
    }

    /// Adds the `$id`s and anchors of a document to the lookup tables.
    fn index(&mut self, document: LocatedJson<'j>, budget: &mut WorkBudget) -> Result<(), SchemaError> {
        let mut pending = vec![document];
        while let Some(current) = pending.pop() {
            budget.spend(1)?;
            if std::ptr::eq(current.json, current.resource) {
                self.by_uri.entry(Rc::clone(&current.base)).or_insert_with(|| current.clone());
            }
            let anchors =
                ["$anchor", "$dynamicAnchor"].map(|key| current.json.get(key).and_then(Json::as_str));
            let legacy_anchor = current.id().map(|id| uri::split_fragment(id).1);
            for anchor in anchors.into_iter().chain([legacy_anchor]).flatten() {
                self.by_anchor.entry((current.resource, anchor)).or_insert_with(|| current.clone());
            }
            // The `enum` and `examples` arrays contain instance data, in which an `$id` does not identify a
            // schema.
            let is_data =
                |key: &str, value: &Json| matches!(key, "enum" | "examples") && value.as_array().is_some();
            let children: Vec<&Json> = match &current.json.value {
                JsonValue::Object(object) => {
                    object.iter().filter(|(k, v)| !is_data(k, v)).map(|(_, v)| v).collect()
                }
                JsonValue::Array(items) => items.iter().collect(),
                _ => Vec::new(),
            };
            for json in children.into_iter().rev() {
                if matches!(json.value, JsonValue::Object(_) | JsonValue::Array(_)) {
                    let inner = current.descend(json)?;
                    if !Rc::ptr_eq(&inner.base, &current.base) {
                        budget.spend(inner.base.len() / 8)?;
                    }
                    pending.push(inner);
                }
            }
        }
        Ok(())
    }

    /// Resolves a `$ref` in the schema `from`. `reference` is the `$ref`'s text, and `ref_value` is its JSON
    /// value, which provides the position for errors. Fails if the target is neither in the indexed documents
    /// nor a standard meta-schema.
    pub(super) fn resolve(
        &self,
        from: &LocatedJson<'j>,
        ref_value: &Json,
        reference: &'j str,
        budget: &mut WorkBudget,
    ) -> Result<RefTarget<'j>, SchemaError> {
        budget.spend(1 + (from.base.len() + reference.len()) / 16)?;
        let (name, fragment) = uri::split_fragment(reference);
        let starts = if name.is_empty() {
            let locate = |json| LocatedJson { json, resource: json, ..from.clone() };
            // Before 2019-09, Confluent searches from the document's root first, even inside a schema with an
            // `$id`.
            let mut starts = vec![locate(from.resource), self.document_of(from)];
            if from.draft != Draft::Modern {
                starts.reverse();
            }
            starts
        } else if let Some(document) =
            self.by_uri.get(&*uri::resolve(&from.base, name)).or(self.by_uri.get(name))
        {
            vec![document.clone()]
        } else if Draft::from_meta_schema(name).is_some() {
            return Ok(RefTarget::MetaSchema);
        } else {
            let name = shortened_uri(name);
            let message = format!(
                "the `$ref` to `{name}` names no reference of this schema, and the registry fetches nothing: \
                 register that schema, and add a reference with the name `{name}`"
            );
            return Err(from.error_at(ref_value, message));
        };
        for start in starts {
            if let Some(target) = self.find(start, fragment, budget)? {
                return Ok(RefTarget::Schema(target));
            }
        }
        Err(from
            .error_at(ref_value, format!("the `$ref` to `{}` points at nothing", shortened_uri(reference))))
    }

    fn document_of(&self, location: &LocatedJson<'j>) -> LocatedJson<'j> {
        let by_name = location.reference.and_then(|name| self.by_uri.get(uri::split_fragment(name).0));
        let candidate = by_name
            .into_iter()
            .chain([&self.root])
            .find(|candidate| std::ptr::eq(candidate.json, location.document));
        candidate.cloned().unwrap_or_else(|| LocatedJson {
            json: location.document,
            resource: location.document,
            ..location.clone()
        })
    }

    /// Resolves a URI fragment, either an anchor or a JSON pointer, relative to `start`. Returns `None` if the
    /// target does not exist.
    fn find(
        &self,
        start: LocatedJson<'j>,
        fragment: &'j str,
        budget: &mut WorkBudget,
    ) -> Result<Option<LocatedJson<'j>>, SchemaError> {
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
        let mut current = start;
        for key in keys {
            let next = match current.json.as_array() {
                Some(items) => key.parse().ok().and_then(|index: usize| items.get(index)),
                None => current.json.get(&key),
            };
            let Some(next) = next else { return Ok(None) };
            current = current.descend(next)?;
            budget.spend(1 + current.id().map_or(0, |id| id.len() + current.base.len()) / 16)?;
        }
        Ok(Some(current))
    }
}

/// Returns a URI for an error message. URIs usually differ at the end, so only an extremely long URI is
/// truncated.
fn shortened_uri(uri: &str) -> String {
    if uri.len() > URI_BYTES_MAX { shortened(uri) } else { uri.to_owned() }
}
