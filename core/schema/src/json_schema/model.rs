//! A JSON schema as a graph of nodes, each of which has one shape.
//!
//! Confluent's verdicts depend on how its loader divides a schema's keywords among such nodes, so the division here is the
//! same: `{"type": "string", "enum": ["a"]}` is an `allOf` of an enum and a string.

use std::collections::{BTreeMap, BTreeSet};

use super::decimal::Decimal;
use super::pattern::Pattern;

/// The index of a node in its [`Model`].
pub(super) type NodeId = usize;

/// The nodes of a schema and of the parts of its references that it uses.
#[derive(Debug)]
pub(super) struct Model {
    pub(super) nodes: Vec<Node>,
    pub(super) root: NodeId,
}

impl Model {
    pub(super) fn shape(&self, id: NodeId) -> &Shape {
        &self.nodes[id].shape
    }

    /// What a `$ref` points at, which may be another `$ref`. Any other node is returned as it is.
    pub(super) fn follow_once(&self, id: NodeId) -> NodeId {
        match self.shape(id) {
            Shape::Reference(target) => *target,
            _ => id,
        }
    }

    /// The end of a chain of `$ref`s. For a chain without an end, this is still a `$ref`.
    pub(super) fn follow(&self, id: NodeId) -> NodeId {
        const CHAIN_MAX: usize = 32;
        (0..CHAIN_MAX).fold(id, |id, _| self.follow_once(id))
    }

    /// What a node takes, for a message: "a string or null".
    pub(super) fn describe(&self, id: NodeId) -> String {
        const PARTS_MAX: usize = 7;
        let shape = self.shape(id);
        let Shape::Combined(combined) = shape else { return shape.noun().to_owned() };
        let nouns = combined.parts.iter().take(PARTS_MAX).map(|&part| match self.shape(self.follow(part)) {
            Shape::String(rules) if !rules.demands_type => "keywords for strings (`format` is one)",
            shape => shape.noun(),
        });
        let nouns: Vec<&str> = nouns.collect();
        match (combined.is_implied, combined.rule) {
            _ if nouns.is_empty() || combined.parts.len() > PARTS_MAX => shape.noun().to_owned(),
            (true, Rule::All) => nouns.join(" with "),
            (true, _) => nouns.join(" or "),
            (false, _) => format!("{} ({})", shape.noun(), nouns.join(", ")),
        }
    }
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) shape: Shape,
    /// Equal for schemas that are written alike, whatever the order of their keys.
    pub(super) fingerprint: u64,
    /// Whether it has a default that counts for verdicts.
    pub(super) has_default: bool,
    /// Kafka Connect marks it as bytes. Its converter once changed the JSON type of those, so such a change is allowed.
    pub(super) is_connect_bytes: bool,
    /// The keywords that verdicts pass over and warnings compare.
    pub(super) notes: Vec<Note>,
    /// The schema of `unevaluatedProperties`.
    pub(super) unevaluated_properties: Option<NodeId>,
    /// The schema of `unevaluatedItems`.
    pub(super) unevaluated_items: Option<NodeId>,
}

impl Node {
    pub(super) fn new(shape: Shape) -> Node {
        Node {
            shape,
            fingerprint: 0,
            has_default: false,
            is_connect_bytes: false,
            notes: Vec::new(),
            unevaluated_properties: None,
            unevaluated_items: None,
        }
    }
}

/// A keyword with its value.
#[derive(Debug)]
pub(super) struct Note {
    pub(super) keyword: &'static str,
    /// The value for a message, unless it is an object or an array.
    pub(super) shown: Option<String>,
    pub(super) fingerprint: u64,
}

#[derive(Debug)]
pub(super) enum Shape {
    /// `true`, or a schema without rules.
    Anything,
    /// `false`
    Nothing,
    Null,
    Boolean,
    String(Box<StringRules>),
    Number(Box<NumberRules>),
    Array(Box<ArrayRules>),
    Object(Box<ObjectRules>),
    Enum(Values),
    Const(Values),
    Combined(Combined),
    Not(NodeId),
    Conditional {
        condition: Option<NodeId>,
        then: Option<NodeId>,
        otherwise: Option<NodeId>,
    },
    Reference(NodeId),
}

impl Shape {
    pub(super) fn is_same_kind(&self, other: &Shape) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }

    /// Whether it refuses values of other types. Keywords without `type`, such as a lone `maxLength`, do not.
    pub(super) fn demands_type(&self) -> bool {
        match self {
            Shape::Null | Shape::Boolean => true,
            Shape::String(rules) => rules.demands_type,
            Shape::Number(rules) => rules.demands_type,
            Shape::Array(rules) => rules.demands_type,
            Shape::Object(rules) => rules.demands_type,
            _ => false,
        }
    }

    /// Its kind in a sentence.
    pub(super) fn noun(&self) -> &'static str {
        match self {
            Shape::Anything => "any value",
            Shape::Nothing => "no value",
            Shape::Null => "null",
            Shape::Boolean => "a boolean",
            Shape::String(_) => "a string",
            Shape::Number(rules) if rules.is_integer => "an integer",
            Shape::Number(_) => "a number",
            Shape::Array(_) => "an array",
            Shape::Object(_) => "an object",
            Shape::Enum(_) => "an enum",
            Shape::Const(_) => "a constant",
            Shape::Combined(combined) => match combined.rule {
                Rule::All => "an `allOf`",
                Rule::Any => "an `anyOf`",
                Rule::One => "a `oneOf`",
            },
            Shape::Not(_) => "a `not`",
            Shape::Conditional { .. } => "an `if`",
            Shape::Reference(_) => "a `$ref` to another `$ref`",
        }
    }
}

/// The least and the most characters, items or properties.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) min: Option<i64>,
    pub(super) max: Option<i64>,
}

#[derive(Debug)]
pub(super) struct StringRules {
    pub(super) demands_type: bool,
    pub(super) length: Counts,
    pub(super) pattern: Option<Pattern>,
}

#[derive(Debug)]
pub(super) struct NumberRules {
    pub(super) demands_type: bool,
    pub(super) is_integer: bool,
    pub(super) minimum: Option<Decimal>,
    pub(super) maximum: Option<Decimal>,
    pub(super) exclusive_minimum: Option<Decimal>,
    pub(super) exclusive_maximum: Option<Decimal>,
    /// Draft 4 has flags in the place of the exclusive limits.
    pub(super) excludes_minimum: bool,
    pub(super) excludes_maximum: bool,
    pub(super) multiple_of: Option<Decimal>,
}

/// What an object says of the properties, or an array of the items, that it does not list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Others {
    /// The keyword is missing.
    Unmentioned,
    Allowed,
    Refused,
    Fit(NodeId),
}

impl Others {
    pub(super) fn is_open(self) -> bool {
        matches!(self, Others::Unmentioned | Others::Allowed)
    }

    pub(super) fn schema(self) -> Option<NodeId> {
        match self {
            Others::Fit(schema) => Some(schema),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct ArrayRules {
    pub(super) demands_type: bool,
    pub(super) count: Counts,
    pub(super) is_unique: bool,
    /// The schema of all items. There is no tuple then.
    pub(super) every_item: Option<NodeId>,
    pub(super) tuple: Vec<NodeId>,
    pub(super) others: Others,
    /// Before 2019-09, `additionalItems` refuses nothing without a tuple. It still counts for verdicts.
    pub(super) others_apply: bool,
    pub(super) contains: Option<(NodeId, Counts)>,
}

#[derive(Debug)]
pub(super) struct ObjectRules {
    pub(super) demands_type: bool,
    pub(super) count: Counts,
    pub(super) properties: BTreeMap<String, NodeId>,
    pub(super) required: BTreeSet<String>,
    pub(super) patterns: Vec<(Pattern, NodeId)>,
    pub(super) others: Others,
    pub(super) names: Option<NodeId>,
    /// The properties that must be there if the key is.
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
    /// The schema that the object must fit if the key is there.
    pub(super) dependent_schemas: BTreeMap<String, NodeId>,
}

impl ObjectRules {
    /// Whether a property that it does not list may hold any value.
    pub(super) fn is_open(&self) -> bool {
        self.patterns.is_empty() && self.others.is_open()
    }
}

/// The values of an `enum`, or the one of a `const`.
#[derive(Debug)]
pub(super) struct Values {
    /// As JSON with sorted keys. For Confluent's verdicts, `1` and `1.0` differ.
    pub(super) written: BTreeSet<String>,
    /// With one spelling for each number. For a document, `1` and `1.0` are the same.
    pub(super) meant: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    All,
    Any,
    One,
}

#[derive(Debug)]
pub(super) struct Combined {
    pub(super) rule: Rule,
    /// Nobody wrote the combination: it stands for a list of types, or for keywords of several shapes side by side.
    pub(super) is_implied: bool,
    /// What a document is checked against.
    pub(super) parts: Vec<NodeId>,
    /// What verdicts count and match. Parts that are written alike are here once.
    pub(super) compared: Vec<NodeId>,
    /// Whether `compared` had one part before equal ones were dropped.
    pub(super) is_single: bool,
}
