//! The in-memory model of a JSON schema: a graph of nodes, each of which has exactly one shape, such as string,
//! object or `oneOf`.
//!
//! Confluent's compatibility verdicts depend on how its loader divides a schema's keywords among such nodes, so
//! this model divides them in the same way: `{"type": "string", "enum": ["a"]}` is an `allOf` of an enum and a
//! string.

use std::collections::{BTreeMap, BTreeSet};

use super::decimal::ExactDecimal;
use super::pattern::RegexPattern;

/// The index of a node in its [`SchemaGraph`].
pub(super) type NodeId = usize;

/// The nodes of a JSON schema, including the parts of referenced schemas that it uses.
#[derive(Debug)]
pub(super) struct SchemaGraph {
    pub(super) nodes: Vec<SchemaNode>,
    pub(super) root: NodeId,
}

impl SchemaGraph {
    pub(super) fn shape(&self, id: NodeId) -> &NodeShape {
        &self.nodes[id].shape
    }

    /// Returns the target of a `$ref` node, which may be another `$ref`. Returns any other node unchanged.
    pub(super) fn follow_once(&self, id: NodeId) -> NodeId {
        match self.shape(id) {
            NodeShape::Reference(target) => *target,
            _ => id,
        }
    }

    /// Returns the final target of a chain of `$ref`s. For a cyclic or overlong chain, the result is still a
    /// `$ref`.
    pub(super) fn follow(&self, id: NodeId) -> NodeId {
        const CHAIN_MAX: usize = 32;
        (0..CHAIN_MAX).fold(id, |id, _| self.follow_once(id))
    }

    /// Describes the values that a node accepts for an error message, such as "a string or null".
    pub(super) fn describe(&self, id: NodeId) -> String {
        const PARTS_MAX: usize = 7;
        let shape = self.shape(id);
        let NodeShape::Combined(combined) = shape else { return shape.noun().to_owned() };
        let nouns = combined.parts.iter().take(PARTS_MAX).map(|&part| match self.shape(self.follow(part)) {
            NodeShape::String(rules) if !rules.is_type_required => "keywords for strings (`format` is one)",
            shape => shape.noun(),
        });
        let nouns: Vec<&str> = nouns.collect();
        match (combined.is_implied, combined.combinator) {
            _ if nouns.is_empty() || combined.parts.len() > PARTS_MAX => shape.noun().to_owned(),
            (true, Combinator::All) => nouns.join(" with "),
            (true, _) => nouns.join(" or "),
            (false, _) => format!("{} ({})", shape.noun(), nouns.join(", ")),
        }
    }
}

#[derive(Debug)]
pub(super) struct SchemaNode {
    pub(super) shape: NodeShape,
    /// A hash of the node's JSON, which is equal for schemas that differ only in the order of their keys.
    pub(super) fingerprint: u64,
    /// Whether the schema node has a `default`, which lets a reader require a property that old records may
    /// lack. As in Confluent, a default does not count on a `$ref` node. From draft 2019-09 on, a `null`
    /// default does not count either.
    pub(super) has_default: bool,
    /// Whether the schema node has `"connect.type": "bytes"`. Kafka Connect's converter once changed the JSON
    /// type of bytes, so the compatibility rules allow a type change between two such nodes.
    pub(super) is_connect_bytes: bool,
    /// The schema node's keywords that Confluent's compatibility rules ignore, such as `format`. The `warnings`
    /// module compares them between versions instead.
    pub(super) unchecked_keywords: Vec<UncheckedKeyword>,
    /// The schema of `unevaluatedProperties`. `None` if the keyword is absent, or if the draft is older than
    /// 2019-09.
    pub(super) unevaluated_properties: Option<NodeId>,
    /// The schema of `unevaluatedItems`. `None` if the keyword is absent, or if the draft is older than
    /// 2019-09.
    pub(super) unevaluated_items: Option<NodeId>,
}

impl SchemaNode {
    pub(super) fn new(shape: NodeShape) -> SchemaNode {
        SchemaNode {
            shape,
            fingerprint: 0,
            has_default: false,
            is_connect_bytes: false,
            unchecked_keywords: Vec::new(),
            unevaluated_properties: None,
            unevaluated_items: None,
        }
    }
}

/// A keyword that the compatibility rules ignore, with its value, so that a change can produce a warning.
#[derive(Debug)]
pub(super) struct UncheckedKeyword {
    pub(super) keyword: &'static str,
    /// The keyword's value, formatted for a warning message. `None` if the value is an object or array.
    pub(super) display_value: Option<String>,
    pub(super) fingerprint: u64,
}

/// The kind of constraint that a node expresses, with the keywords of that kind.
#[derive(Debug)]
pub(super) enum NodeShape {
    /// The schema `true`, or a schema without constraints, which accepts every value.
    Anything,
    /// The schema `false`, which rejects every value.
    Nothing,
    Null,
    Boolean,
    String(Box<StringRules>),
    Number(Box<NumberRules>),
    Array(Box<ArrayRules>),
    Object(Box<ObjectRules>),
    Enum(AllowedValues),
    Const(AllowedValues),
    Combined(SubschemaCombination),
    Not(NodeId),
    Conditional {
        condition: Option<NodeId>,
        then: Option<NodeId>,
        otherwise: Option<NodeId>,
    },
    Reference(NodeId),
}

impl NodeShape {
    pub(super) fn is_same_kind(&self, other: &NodeShape) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }

    /// Whether the node comes from a `type` keyword, and therefore rejects values of other JSON types. `false`
    /// for type-specific keywords without `type`, such as a lone `maxLength`, and for shapes such as `enum`
    /// that have no single type.
    pub(super) fn is_type_required(&self) -> bool {
        match self {
            NodeShape::Null | NodeShape::Boolean => true,
            NodeShape::String(rules) => rules.is_type_required,
            NodeShape::Number(rules) => rules.is_type_required,
            NodeShape::Array(rules) => rules.is_type_required,
            NodeShape::Object(rules) => rules.is_type_required,
            _ => false,
        }
    }

    /// Returns a noun phrase for this kind of node, such as "a string", for error messages.
    pub(super) fn noun(&self) -> &'static str {
        match self {
            NodeShape::Anything => "any value",
            NodeShape::Nothing => "no value",
            NodeShape::Null => "null",
            NodeShape::Boolean => "a boolean",
            NodeShape::String(_) => "a string",
            NodeShape::Number(rules) if rules.is_integer => "an integer",
            NodeShape::Number(_) => "a number",
            NodeShape::Array(_) => "an array",
            NodeShape::Object(_) => "an object",
            NodeShape::Enum(_) => "an enum",
            NodeShape::Const(_) => "a constant",
            NodeShape::Combined(combined) => match combined.combinator {
                Combinator::All => "an `allOf`",
                Combinator::Any => "an `anyOf`",
                Combinator::One => "a `oneOf`",
            },
            NodeShape::Not(_) => "a `not`",
            NodeShape::Conditional { .. } => "an `if`",
            NodeShape::Reference(_) => "a `$ref` to another `$ref`",
        }
    }
}

/// The inclusive bounds on the number of characters, items or properties.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CountBounds {
    pub(super) min: Option<i64>,
    pub(super) max: Option<i64>,
}

#[derive(Debug)]
pub(super) struct StringRules {
    pub(super) is_type_required: bool,
    pub(super) length: CountBounds,
    pub(super) pattern: Option<RegexPattern>,
}

#[derive(Debug)]
pub(super) struct NumberRules {
    pub(super) is_type_required: bool,
    pub(super) is_integer: bool,
    pub(super) minimum: Option<ExactDecimal>,
    pub(super) maximum: Option<ExactDecimal>,
    pub(super) exclusive_minimum: Option<ExactDecimal>,
    pub(super) exclusive_maximum: Option<ExactDecimal>,
    /// Whether `minimum` is exclusive, because `exclusiveMinimum` is `true`. Only draft 4 has this flag; in
    /// later drafts, that keyword holds a separate limit.
    pub(super) is_minimum_exclusive: bool,
    pub(super) is_maximum_exclusive: bool,
    pub(super) multiple_of: Option<ExactDecimal>,
}

/// How a schema treats the properties of an object, or the items of an array, that it does not list (such as
/// `additionalProperties`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdditionalMembers {
    /// The schema has no keyword for unlisted properties or items, such as `additionalProperties`. They are
    /// allowed, but remain subject to `unevaluatedProperties` or `unevaluatedItems`.
    Unspecified,
    Allowed,
    Forbidden,
    Schema(NodeId),
}

impl AdditionalMembers {
    pub(super) fn is_open(self) -> bool {
        matches!(self, AdditionalMembers::Unspecified | AdditionalMembers::Allowed)
    }

    pub(super) fn schema(self) -> Option<NodeId> {
        match self {
            AdditionalMembers::Schema(schema) => Some(schema),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct ArrayRules {
    pub(super) is_type_required: bool,
    pub(super) count: CountBounds,
    pub(super) is_unique: bool,
    /// The schema that applies to every item of the array. If set, `tuple` is empty.
    pub(super) every_item: Option<NodeId>,
    pub(super) tuple: Vec<NodeId>,
    pub(super) additional: AdditionalMembers,
    /// Whether document validation enforces `additional`, the rule for array items beyond the tuple. Before
    /// draft 2019-09, `additionalItems` has no effect without a tuple, but it still affects compatibility
    /// verdicts.
    pub(super) is_additional_enforced: bool,
    pub(super) contains: Option<(NodeId, CountBounds)>,
}

#[derive(Debug)]
pub(super) struct ObjectRules {
    pub(super) is_type_required: bool,
    pub(super) count: CountBounds,
    pub(super) properties: BTreeMap<String, NodeId>,
    pub(super) required: BTreeSet<String>,
    pub(super) patterns: Vec<(RegexPattern, NodeId)>,
    pub(super) additional: AdditionalMembers,
    pub(super) property_names: Option<NodeId>,
    /// Maps a property name to the other properties that are required when that property is present.
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
    /// Maps a property name to the schema that the object must satisfy when that property is present.
    pub(super) dependent_schemas: BTreeMap<String, NodeId>,
}

impl ObjectRules {
    /// Whether the object schema is an open content model: it has no `patternProperties`, and its
    /// `additionalProperties` is absent or `true`.
    pub(super) fn is_open(&self) -> bool {
        self.patterns.is_empty() && self.additional.is_open()
    }
}

/// The values of an `enum`, or the single value of a `const`.
#[derive(Debug)]
pub(super) struct AllowedValues {
    /// The values of an `enum` or `const`, as JSON with sorted keys and unchanged numbers. Used for
    /// compatibility verdicts, in which Confluent distinguishes `1` from `1.0`.
    pub(super) texts: BTreeSet<String>,
    /// The values of an `enum` or `const`, as JSON with sorted keys and numbers in canonical form. Used to
    /// validate documents, where `1` and `1.0` are equal.
    pub(super) canonical_texts: BTreeSet<String>,
}

/// The keyword of a combination: `allOf`, `anyOf` or `oneOf`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Combinator {
    All,
    Any,
    One,
}

/// An `allOf`, `anyOf` or `oneOf` with its subschemas.
#[derive(Debug)]
pub(super) struct SubschemaCombination {
    pub(super) combinator: Combinator,
    /// Whether the loader synthesized this combination of subschemas: an `anyOf` for a list of types, or an
    /// `allOf` for sibling keywords of different kinds, such as `type` and `enum`. `false` if the schema
    /// contains the keyword explicitly.
    pub(super) is_implied: bool,
    /// The subschemas of the `allOf`, `anyOf` or `oneOf`, against which a document is validated.
    pub(super) parts: Vec<NodeId>,
    /// The subschemas of the `allOf`, `anyOf` or `oneOf` that compatibility checks count and match. Identical
    /// subschemas appear only once. From draft 2019-09 on, a subschema with keywords of different kinds, such
    /// as `type` and `enum`, is split into one entry per kind, as in Confluent. Document validation uses the
    /// unchanged list, `parts`.
    pub(super) compared_parts: Vec<NodeId>,
    /// Whether the compatibility rules treat the `allOf`, `anyOf` or `oneOf` as having exactly one subschema,
    /// which lets it change to another of these keywords. Duplicate subschemas count separately. From draft
    /// 2019-09 on, a subschema with keywords of different kinds, such as `type` and `enum`, counts as several.
    pub(super) is_single: bool,
}
