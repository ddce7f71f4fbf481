//! Converts the JSON of a schema into a [`SchemaGraph`], and rejects the same schemas as Confluent.
//!
//! The loader divides a schema's keywords into parts, one per shape, and combines multiple parts in an implied
//! `allOf`. A nested schema is assigned its node immediately and loaded later from a queue, so the loader does
//! not recurse.

mod keywords;
mod types;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::documents::{Draft, LocatedJson, RefTarget, SchemaDocuments};
use super::fingerprint::{self, FingerprintCache};
use super::model::{
    AllowedValues, Combinator, NodeId, NodeShape, SchemaGraph, SchemaNode, SubschemaCombination,
    UncheckedKeyword,
};
use super::warnings::UNCHECKED_KEYWORDS;
use crate::SchemaError;
use crate::json::{Json, JsonValue};
use crate::limits::WorkBudget;

/// The steps charged to the loader's work budget for each node of the schema graph, and for each keyword
/// recorded for warnings. The charge bounds the memory of a loaded schema.
const STEPS_PER_NODE: usize = 8;

pub(super) fn load(documents: &SchemaDocuments<'_>) -> Result<SchemaGraph, SchemaError> {
    let mut loader = SchemaLoader {
        documents,
        nodes: Vec::new(),
        by_address: BTreeMap::new(),
        pending: VecDeque::new(),
        to_flatten: BTreeSet::new(),
        fingerprints: FingerprintCache::default(),
        budget: WorkBudget::default(),
    };
    let root = loader.intern_node(documents.root.clone())?;
    while let Some((id, schema)) = loader.pending.pop_front() {
        loader.nodes[id] = loader.load_node(id, &schema)?;
    }
    for id in 0..loader.nodes.len() {
        loader.choose_compared_parts(id)?;
    }
    Ok(SchemaGraph { nodes: loader.nodes, root })
}

struct SchemaLoader<'d, 'j> {
    documents: &'d SchemaDocuments<'j>,
    nodes: Vec<SchemaNode>,
    /// Maps the address of each schema's JSON to its node, so that all `$ref`s to one schema share a node.
    by_address: BTreeMap<*const Json, NodeId>,
    pending: VecDeque<(NodeId, LocatedJson<'j>)>,
    /// The nodes of schemas in draft 2019-09 or later. The loader represents a schema with sibling keywords of
    /// different kinds as an implied `allOf`. For these nodes, `choose_compared_parts` flattens that `allOf`
    /// into an enclosing `allOf`, `anyOf` or `oneOf`, as Confluent does.
    to_flatten: BTreeSet<NodeId>,
    fingerprints: FingerprintCache,
    budget: WorkBudget,
}

impl<'j> SchemaLoader<'_, 'j> {
    /// Returns the node id for `schema`. On first use, allocates a placeholder node and queues the schema for
    /// loading.
    fn intern_node(&mut self, schema: LocatedJson<'j>) -> Result<NodeId, SchemaError> {
        if let Some(&id) = self.by_address.get(&std::ptr::from_ref(schema.json)) {
            return Ok(id);
        }
        self.budget.spend(schema.base.len() / 32)?;
        let id = self.push(SchemaNode::new(NodeShape::Anything))?;
        self.by_address.insert(schema.json, id);
        self.pending.push_back((id, schema));
        Ok(id)
    }

    fn push(&mut self, node: SchemaNode) -> Result<NodeId, SchemaError> {
        self.budget.spend(STEPS_PER_NODE)?;
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    fn child(&mut self, parent: &LocatedJson<'j>, json: &'j Json) -> Result<NodeId, SchemaError> {
        self.intern_node(parent.descend(json)?)
    }

    fn optional_child(
        &mut self,
        schema: &LocatedJson<'j>,
        keyword: &str,
    ) -> Result<Option<NodeId>, SchemaError> {
        schema.json.get(keyword).map(|json| self.child(schema, json)).transpose()
    }

    fn children(&mut self, schema: &LocatedJson<'j>, keyword: &str) -> Result<Vec<NodeId>, SchemaError> {
        schema.array(keyword)?.unwrap_or_default().iter().map(|json| self.child(schema, json)).collect()
    }

    fn load_node(&mut self, id: NodeId, schema: &LocatedJson<'j>) -> Result<SchemaNode, SchemaError> {
        let mut node = match &schema.json.value {
            JsonValue::Bool(true) => SchemaNode::new(NodeShape::Anything),
            JsonValue::Bool(false) => SchemaNode::new(NodeShape::Nothing),
            JsonValue::Object(_) => {
                let mut parts = self.load_parts(schema)?;
                match parts.len() {
                    0 => SchemaNode::new(NodeShape::Anything),
                    1 => parts.remove(0),
                    _ => self.implied_combination(Combinator::All, parts)?,
                }
            }
            _ => {
                let message =
                    format!("a schema is an object or a boolean, and not {}", schema.json.describe());
                return Err(schema.error_at(schema.json, message));
            }
        };
        node.fingerprint = self.fingerprints.hash_value(schema.json);
        self.annotate(&mut node, schema)?;
        if schema.draft == Draft::Modern {
            self.to_flatten.insert(id);
            node.unevaluated_properties = self.optional_child(schema, "unevaluatedProperties")?;
            node.unevaluated_items = self.optional_child(schema, "unevaluatedItems")?;
            // Only the modern drafts load every definition. The old drafts skip a definition until a `$ref`
            // points to it.
            for (_, definition) in schema.members("$defs")? {
                self.child(schema, definition)?;
            }
        }
        Ok(node)
    }

    fn load_parts(&mut self, schema: &LocatedJson<'j>) -> Result<Vec<SchemaNode>, SchemaError> {
        let is_modern = schema.draft == Draft::Modern;
        let mut shapes = Vec::new();
        for keyword in if is_modern { &["$ref", "$dynamicRef"][..] } else { &["$ref"] } {
            if let Some(reference) = schema.text(keyword)? {
                shapes.push((*keyword, self.load_reference(schema, keyword, reference)?));
            }
        }
        // Before 2019-09, the sibling keywords of a `$ref` are ignored.
        let is_only_reference = !is_modern && !shapes.is_empty();
        let mut parts = Vec::new();
        if !is_only_reference {
            parts = self.typed_parts(schema)?;
            self.load_untyped_shapes(schema, &mut shapes)?;
        }
        for (keyword, shape) in shapes {
            let keywords = if keyword == "if" { &["if", "then", "else"][..] } else { &[keyword] };
            parts.push(SchemaNode {
                fingerprint: self.fingerprints.hash_keywords(schema.json, keywords),
                ..SchemaNode::new(shape)
            });
        }
        Ok(parts)
    }

    fn load_reference(
        &mut self,
        schema: &LocatedJson<'j>,
        keyword: &str,
        reference: &'j str,
    ) -> Result<NodeShape, SchemaError> {
        let ref_value = schema.json.get(keyword).expect("the reference was read from this keyword");
        let target = match self.documents.resolve(schema, ref_value, reference, &mut self.budget)? {
            RefTarget::Schema(target) => self.intern_node(target)?,
            RefTarget::MetaSchema => self.push(SchemaNode::new(NodeShape::Anything))?,
        };
        Ok(NodeShape::Reference(target))
    }

    /// Loads the keywords of `schema` that apply to values of any type: `enum`, `const`, `allOf`, `anyOf`,
    /// `oneOf`, `not` and `if`. Appends each keyword to `shapes`, together with the constraint that it imposes.
    fn load_untyped_shapes(
        &mut self,
        schema: &LocatedJson<'j>,
        shapes: &mut Vec<(&str, NodeShape)>,
    ) -> Result<(), SchemaError> {
        if let Some(values) = schema.array("enum")? {
            shapes.push(("enum", NodeShape::Enum(self.load_values(values)?)));
        }
        if let Some(value) = schema.json.get("const")
            && schema.draft >= Draft::Six
        {
            shapes.push(("const", NodeShape::Const(self.load_values(std::slice::from_ref(value))?)));
        }
        for (keyword, combinator) in
            [("allOf", Combinator::All), ("anyOf", Combinator::Any), ("oneOf", Combinator::One)]
        {
            if schema.json.get(keyword).is_some() {
                shapes.push((keyword, explicit_combination(combinator, self.children(schema, keyword)?)));
            }
        }
        if let Some(negated) = self.optional_child(schema, "not")? {
            shapes.push(("not", NodeShape::Not(negated)));
        }
        let is_conditional = match schema.draft {
            Draft::Four | Draft::Six => false,
            Draft::Seven => schema.has_any(&["if", "then", "else"]),
            Draft::Modern => schema.has_any(&["if"]),
        };
        if is_conditional {
            let condition = self.optional_child(schema, "if")?;
            let then = self.optional_child(schema, "then")?;
            let otherwise = self.optional_child(schema, "else")?;
            shapes.push(("if", NodeShape::Conditional { condition, then, otherwise }));
        }
        Ok(())
    }

    fn load_values(&mut self, values: &[Json]) -> Result<AllowedValues, SchemaError> {
        let mut set = AllowedValues { texts: BTreeSet::new(), canonical_texts: BTreeSet::new() };
        for value in values {
            let text = fingerprint::sorted_text(value);
            self.budget.spend(2 + text.len() / 8)?;
            set.texts.insert(text);
            set.canonical_texts.insert(fingerprint::canonical_text(value));
        }
        Ok(set)
    }

    /// Adds `parts` to the graph, and returns a node that combines them although the schema has no such
    /// keyword: an `anyOf` for a list of types, or an `allOf` for sibling keywords of different kinds.
    fn implied_combination(
        &mut self,
        combinator: Combinator,
        parts: Vec<SchemaNode>,
    ) -> Result<SchemaNode, SchemaError> {
        let fingerprint = parts.iter().fold(1, |sum: u64, part| sum.wrapping_add(part.fingerprint));
        let parts = parts.into_iter().map(|part| self.push(part)).collect::<Result<_, _>>()?;
        let combined = SubschemaCombination {
            combinator,
            is_implied: true,
            parts,
            compared_parts: Vec::new(),
            is_single: false,
        };
        Ok(SchemaNode { fingerprint, ..SchemaNode::new(NodeShape::Combined(combined)) })
    }

    /// Validates the annotation keywords of `schema`, such as `title`. Records in `node` whether the schema has
    /// a default, whether it represents Kafka Connect bytes, and the keywords that the compatibility rules
    /// ignore but that can cause warnings.
    fn annotate(&mut self, node: &mut SchemaNode, schema: &LocatedJson<'j>) -> Result<(), SchemaError> {
        for keyword in ["title", "description"] {
            schema.text(keyword)?;
        }
        if schema.draft != Draft::Modern {
            schema.text(schema.draft.id_keyword())?;
        }
        if schema.draft >= Draft::Seven {
            schema.flag("readOnly")?;
            schema.flag("writeOnly")?;
        }
        // Confluent drops a default that is a sibling of a `$ref`. In the modern drafts, it also treats a null
        // default as absent.
        let is_reference = matches!(node.shape, NodeShape::Reference(_));
        let is_effective = |default: &Json| schema.draft != Draft::Modern || !default.is_null();
        node.has_default = schema.json.get("default").is_some_and(is_effective) && !is_reference;
        node.is_connect_bytes = schema.json.get("connect.type").and_then(Json::as_str) == Some("bytes");
        for &(keyword, _) in UNCHECKED_KEYWORDS {
            let is_checked_by_rules = match keyword {
                "exclusiveMinimum" | "exclusiveMaximum" => schema.draft != Draft::Four,
                // Pydantic writes these keywords without a `$schema`, so Confluent reads the schema as draft 7,
                // which does not define them.
                "prefixItems" | "dependentRequired" | "dependentSchemas" => schema.draft == Draft::Modern,
                _ => false,
            };
            if let Some(value) = schema.json.get(keyword)
                && !is_checked_by_rules
            {
                self.budget.spend(STEPS_PER_NODE)?;
                let is_scalar = value.as_array().is_none() && value.as_object().is_none();
                let display_value = is_scalar.then(|| value.describe());
                node.unchecked_keywords.push(UncheckedKeyword {
                    keyword,
                    display_value,
                    fingerprint: self.fingerprints.hash_value(value),
                });
            }
        }
        Ok(())
    }

    /// If node `id` is an `allOf`, `anyOf` or `oneOf`, sets `compared_parts`, the deduplicated subschemas that
    /// compatibility checks compare.
    ///
    /// The loader represents a subschema with sibling keywords of different kinds as an implied `allOf`. From
    /// draft 2019-09 on, Confluent flattens that `allOf` into the enclosing combination, even into a `oneOf`.
    /// That changes the schema's meaning, so document validation does not use the flattened list.
    fn choose_compared_parts(&mut self, id: NodeId) -> Result<(), SchemaError> {
        let NodeShape::Combined(combined) = &self.nodes[id].shape else { return Ok(()) };
        let mut compared = Vec::new();
        for &part in &combined.parts {
            match &self.nodes[part].shape {
                NodeShape::Combined(all)
                    if all.is_implied
                        && all.combinator == Combinator::All
                        && self.to_flatten.contains(&part) =>
                {
                    compared.extend(&all.parts);
                }
                _ => compared.push(part),
            }
        }
        self.budget.spend(compared.len())?;
        let is_single = compared.len() == 1;
        let mut seen = BTreeSet::new();
        compared.retain(|&part| seen.insert(self.nodes[part].fingerprint));
        if let NodeShape::Combined(combined) = &mut self.nodes[id].shape {
            combined.compared_parts = compared;
            combined.is_single = is_single;
        }
        Ok(())
    }
}

fn explicit_combination(combinator: Combinator, parts: Vec<NodeId>) -> NodeShape {
    NodeShape::Combined(SubschemaCombination {
        combinator,
        is_implied: false,
        parts,
        compared_parts: Vec::new(),
        is_single: false,
    })
}
