//! Converts the JSON of a schema into a [`SchemaGraph`], and rejects the same schemas as Confluent.
//!
//! The loader divides a schema's keywords into parts, one per shape, and combines multiple parts in an implied
//! `allOf`. A nested schema is assigned its node immediately and loaded later from a queue, so the loader does
//! not recurse.

mod keywords;
mod types;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::documents::{Documents, Draft, Located, Target};
use super::fingerprint::{self, Fingerprints};
use super::model::{Combined, Model, Node, NodeId, Note, Rule, Shape, Values};
use super::warnings::NOTED_KEYWORDS;
use crate::Invalid;
use crate::json::{Json, Value};
use crate::limits::Budget;

/// The work steps charged for each node. Bounds the memory of a loaded schema.
const STEPS_PER_NODE: usize = 8;

pub(super) fn load(documents: &Documents<'_>) -> Result<Model, Invalid> {
    let mut loader = Loader {
        documents,
        nodes: Vec::new(),
        by_address: BTreeMap::new(),
        unread: VecDeque::new(),
        to_flatten: BTreeSet::new(),
        fingerprints: Fingerprints::default(),
        budget: Budget::default(),
    };
    let root = loader.node(documents.root.clone())?;
    while let Some((id, schema)) = loader.unread.pop_front() {
        loader.nodes[id] = loader.read(id, &schema)?;
    }
    for id in 0..loader.nodes.len() {
        loader.choose_compared_parts(id)?;
    }
    Ok(Model { nodes: loader.nodes, root })
}

struct Loader<'d, 'j> {
    documents: &'d Documents<'j>,
    nodes: Vec<Node>,
    /// Maps the address of each schema's JSON to its node, so that all `$ref`s to one schema share a node.
    by_address: BTreeMap<*const Json, NodeId>,
    unread: VecDeque<(NodeId, Located<'j>)>,
    /// The nodes of schemas in draft 2019-09 or later, whose implied `allOf`s are flattened by
    /// `choose_compared_parts`.
    to_flatten: BTreeSet<NodeId>,
    fingerprints: Fingerprints,
    budget: Budget,
}

impl<'j> Loader<'_, 'j> {
    /// Returns the node id for `schema`. On first use, allocates a placeholder node and queues the schema for
    /// loading.
    fn node(&mut self, schema: Located<'j>) -> Result<NodeId, Invalid> {
        if let Some(&id) = self.by_address.get(&std::ptr::from_ref(schema.json)) {
            return Ok(id);
        }
        self.budget.spend(schema.base.len() / 32)?;
        let id = self.push(Node::new(Shape::Anything))?;
        self.by_address.insert(schema.json, id);
        self.unread.push_back((id, schema));
        Ok(id)
    }

    fn push(&mut self, node: Node) -> Result<NodeId, Invalid> {
        self.budget.spend(STEPS_PER_NODE)?;
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    fn child(&mut self, parent: &Located<'j>, json: &'j Json) -> Result<NodeId, Invalid> {
        self.node(parent.inner(json)?)
    }

    fn optional_child(&mut self, schema: &Located<'j>, keyword: &str) -> Result<Option<NodeId>, Invalid> {
        schema.json.get(keyword).map(|json| self.child(schema, json)).transpose()
    }

    fn children(&mut self, schema: &Located<'j>, keyword: &str) -> Result<Vec<NodeId>, Invalid> {
        schema.array(keyword)?.unwrap_or_default().iter().map(|json| self.child(schema, json)).collect()
    }

    fn read(&mut self, id: NodeId, schema: &Located<'j>) -> Result<Node, Invalid> {
        let mut node = match &schema.json.value {
            Value::Bool(true) => Node::new(Shape::Anything),
            Value::Bool(false) => Node::new(Shape::Nothing),
            Value::Object(_) => {
                let mut parts = self.parts(schema)?;
                match parts.len() {
                    0 => Node::new(Shape::Anything),
                    1 => parts.remove(0),
                    _ => self.imply(Rule::All, parts)?,
                }
            }
            _ => {
                let message =
                    format!("a schema is an object or a boolean, and not {}", schema.json.describe());
                return Err(schema.invalid(schema.json, message));
            }
        };
        node.fingerprint = self.fingerprints.of(schema.json);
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

    fn parts(&mut self, schema: &Located<'j>) -> Result<Vec<Node>, Invalid> {
        let is_modern = schema.draft == Draft::Modern;
        let mut shapes = Vec::new();
        for keyword in if is_modern { &["$ref", "$dynamicRef"][..] } else { &["$ref"] } {
            if let Some(reference) = schema.text(keyword)? {
                shapes.push((*keyword, self.reference(schema, keyword, reference)?));
            }
        }
        // Before 2019-09, the sibling keywords of a `$ref` are ignored.
        let is_only_reference = !is_modern && !shapes.is_empty();
        let mut parts = Vec::new();
        if !is_only_reference {
            parts = self.typed_parts(schema)?;
            self.untyped_shapes(schema, &mut shapes)?;
        }
        for (keyword, shape) in shapes {
            let keywords = if keyword == "if" { &["if", "then", "else"][..] } else { &[keyword] };
            parts.push(Node {
                fingerprint: self.fingerprints.of_keywords(schema.json, keywords),
                ..Node::new(shape)
            });
        }
        Ok(parts)
    }

    fn reference(
        &mut self,
        schema: &Located<'j>,
        keyword: &str,
        reference: &'j str,
    ) -> Result<Shape, Invalid> {
        let written = schema.json.get(keyword).expect("the reference was read from this keyword");
        let target = match self.documents.resolve(schema, written, reference, &mut self.budget)? {
            Target::Schema(target) => self.node(target)?,
            Target::MetaSchema => self.push(Node::new(Shape::Anything))?,
        };
        Ok(Shape::Reference(target))
    }

    /// Appends a shape for each keyword that applies to values of any type: `enum`, `const`, the combinators,
    /// `not` and `if`.
    fn untyped_shapes(
        &mut self,
        schema: &Located<'j>,
        shapes: &mut Vec<(&str, Shape)>,
    ) -> Result<(), Invalid> {
        if let Some(values) = schema.array("enum")? {
            shapes.push(("enum", Shape::Enum(self.values(values)?)));
        }
        if let Some(value) = schema.json.get("const")
            && schema.draft >= Draft::Six
        {
            shapes.push(("const", Shape::Const(self.values(std::slice::from_ref(value))?)));
        }
        for (keyword, rule) in [("allOf", Rule::All), ("anyOf", Rule::Any), ("oneOf", Rule::One)] {
            if schema.json.get(keyword).is_some() {
                shapes.push((keyword, combined(rule, self.children(schema, keyword)?)));
            }
        }
        if let Some(refused) = self.optional_child(schema, "not")? {
            shapes.push(("not", Shape::Not(refused)));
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
            shapes.push(("if", Shape::Conditional { condition, then, otherwise }));
        }
        Ok(())
    }

    fn values(&mut self, values: &[Json]) -> Result<Values, Invalid> {
        let mut set = Values { written: BTreeSet::new(), meant: BTreeSet::new() };
        for value in values {
            let written = fingerprint::as_written(value);
            self.budget.spend(2 + written.len() / 8)?;
            set.written.insert(written);
            set.meant.insert(fingerprint::as_meant(value));
        }
        Ok(set)
    }

    /// Creates a combination of `parts` that is implied by the schema's keywords instead of written explicitly.
    fn imply(&mut self, rule: Rule, parts: Vec<Node>) -> Result<Node, Invalid> {
        let fingerprint = parts.iter().fold(1, |sum: u64, part| sum.wrapping_add(part.fingerprint));
        let parts = parts.into_iter().map(|part| self.push(part)).collect::<Result<_, _>>()?;
        let combined = Combined { rule, is_implied: true, parts, compared: Vec::new(), is_single: false };
        Ok(Node { fingerprint, ..Node::new(Shape::Combined(combined)) })
    }

    /// Validates the annotation keywords of `schema`, and records its default, its Kafka Connect type and its
    /// unchecked keywords in `node`.
    fn annotate(&mut self, node: &mut Node, schema: &Located<'j>) -> Result<(), Invalid> {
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
        let is_reference = matches!(node.shape, Shape::Reference(_));
        let counts = |default: &Json| schema.draft != Draft::Modern || !default.is_null();
        node.has_default = schema.json.get("default").is_some_and(counts) && !is_reference;
        node.is_connect_bytes = schema.json.get("connect.type").and_then(Json::as_str) == Some("bytes");
        for &(keyword, _) in NOTED_KEYWORDS {
            let is_judged = match keyword {
                "exclusiveMinimum" | "exclusiveMaximum" => schema.draft != Draft::Four,
                // Pydantic writes these keywords without a `$schema`, so Confluent reads the schema as draft 7,
                // which does not define them.
                "prefixItems" | "dependentRequired" | "dependentSchemas" => schema.draft == Draft::Modern,
                _ => false,
            };
            if let Some(value) = schema.json.get(keyword)
                && !is_judged
            {
                self.budget.spend(STEPS_PER_NODE)?;
                let is_scalar = value.as_array().is_none() && value.as_object().is_none();
                let shown = is_scalar.then(|| value.describe());
                node.notes.push(Note { keyword, shown, fingerprint: self.fingerprints.of(value) });
            }
        }
        Ok(())
    }

    /// Computes the subschemas of a combination that compatibility checks compare. In the modern drafts,
    /// Confluent flattens an implied `allOf` into the enclosing combination, even into a `oneOf`. That changes
    /// the schema's meaning, so document validation does not use the flattened list.
    fn choose_compared_parts(&mut self, id: NodeId) -> Result<(), Invalid> {
        let Shape::Combined(combined) = &self.nodes[id].shape else { return Ok(()) };
        let mut compared = Vec::new();
        for &part in &combined.parts {
            match &self.nodes[part].shape {
                Shape::Combined(all)
                    if all.is_implied && all.rule == Rule::All && self.to_flatten.contains(&part) =>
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
        if let Shape::Combined(combined) = &mut self.nodes[id].shape {
            combined.compared = compared;
            combined.is_single = is_single;
        }
        Ok(())
    }
}

fn combined(rule: Rule, parts: Vec<NodeId>) -> Shape {
    Shape::Combined(Combined { rule, is_implied: false, parts, compared: Vec::new(), is_single: false })
}
