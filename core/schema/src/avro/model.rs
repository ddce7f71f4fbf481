//! The types of a schema. They refer to each other by index, so a recursive type needs no pointers.

use std::collections::BTreeMap;
use std::ops::Index;

use crate::Position;
use crate::json::{Json, Object};

/// An index into [`Types`]. A named type has one, however often it is used.
pub(super) type TypeId = usize;

/// The types of a schema and of its references.
#[derive(Clone, Debug, Default)]
pub(super) struct Types(pub Vec<Type>);

impl Index<TypeId> for Types {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.0[id]
    }
}

#[derive(Clone, Debug)]
pub(super) struct Type {
    pub shape: Shape,
    /// Records, enums and fixed types have it.
    pub named: Option<Named>,
    /// The attributes that Avro does not define for the shape, `logicalType` among them.
    pub attributes: Object,
    pub position: Position,
}

#[derive(Clone, Debug)]
pub(super) enum Shape {
    Primitive(Primitive),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Record),
    Enum(Enum),
    Fixed(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

#[derive(Clone, Debug)]
pub(super) struct Named {
    pub name: Name,
    pub doc: Option<String>,
    pub aliases: Vec<Name>,
}

/// A full name: the namespace, if there is one, a dot and the simple name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(String);

#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// Whether its type is `error`, which differs from `record` only in the text.
    pub is_error: bool,
    pub fields: Vec<Field>,
    /// The index of each field by its name.
    pub places: BTreeMap<String, usize>,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub name: String,
    pub type_id: TypeId,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// `descending` or `ignore`. The usual `ascending` is not kept.
    pub order: Option<&'static str>,
    pub aliases: Vec<String>,
    pub attributes: Object,
    pub position: Position,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Enum {
    pub symbols: Vec<String>,
    /// The index of each symbol.
    pub places: BTreeMap<String, usize>,
    /// What a reader takes for a symbol that it lacks.
    pub default: Option<String>,
}

impl Type {
    pub(super) fn plain(shape: Shape, position: Position) -> Type {
        Type { shape, named: None, attributes: Object::default(), position }
    }

    /// The word in its `type` attribute.
    pub(super) fn keyword(&self) -> &'static str {
        match &self.shape {
            Shape::Primitive(primitive) => primitive.keyword(),
            Shape::Array(_) => "array",
            Shape::Map(_) => "map",
            Shape::Union(_) => "union",
            Shape::Record(_) => "record",
            Shape::Enum(_) => "enum",
            Shape::Fixed(_) => "fixed",
        }
    }

    /// What tells it from the other branches of a union.
    pub(super) fn full_name(&self) -> &str {
        self.named.as_ref().map_or(self.keyword(), |named| named.name.full())
    }

    pub(super) fn simple_name(&self) -> &str {
        self.named.as_ref().map_or(self.keyword(), |named| named.name.simple())
    }

    pub(super) fn is(&self, primitive: Primitive) -> bool {
        matches!(self.shape, Shape::Primitive(own) if own == primitive)
    }
}

impl Types {
    /// The branches of a union, or any other type as its own only branch.
    pub(super) fn branches<'a>(&'a self, id: &'a TypeId) -> &'a [TypeId] {
        match &self[*id].shape {
            Shape::Union(branches) => branches,
            _ => std::slice::from_ref(id),
        }
    }

    /// A type in a few words, for a message.
    pub(super) fn describe(&self, id: TypeId) -> String {
        const BRANCHES_MAX: usize = 6;
        match &self[id].shape {
            Shape::Primitive(primitive) => primitive.keyword().to_owned(),
            Shape::Array(items) => format!("array of {}", self[*items].simple_name()),
            Shape::Map(values) => format!("map of {}", self[*values].simple_name()),
            Shape::Union(branches) => {
                let mut names: Vec<_> =
                    branches.iter().take(BRANCHES_MAX).map(|&id| self[id].simple_name()).collect();
                if branches.len() > BRANCHES_MAX {
                    names.push("...");
                }
                format!("[{}]", names.join(", "))
            }
            Shape::Record(_) | Shape::Enum(_) | Shape::Fixed(_) => {
                format!("{} {}", self[id].keyword(), self[id].simple_name())
            }
        }
    }
}

impl Primitive {
    pub(super) fn from_keyword(word: &str) -> Option<Primitive> {
        use Primitive::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
        [Null, Boolean, Int, Long, Float, Double, Bytes, String]
            .into_iter()
            .find(|primitive| primitive.keyword() == word)
    }

    pub(super) fn keyword(self) -> &'static str {
        match self {
            Primitive::Null => "null",
            Primitive::Boolean => "boolean",
            Primitive::Int => "int",
            Primitive::Long => "long",
            Primitive::Float => "float",
            Primitive::Double => "double",
            Primitive::Bytes => "bytes",
            Primitive::String => "string",
        }
    }
}

impl Name {
    /// A name with a dot brings its own namespace. An empty namespace is none.
    pub(super) fn new(name: &str, namespace: Option<&str>) -> Name {
        match name.rsplit_once('.').unwrap_or((namespace.unwrap_or(""), name)) {
            ("", simple) => Name(simple.to_owned()),
            (namespace, simple) => Name(format!("{namespace}.{simple}")),
        }
    }

    pub(super) fn full(&self) -> &str {
        &self.0
    }

    pub(super) fn simple(&self) -> &str {
        self.0.rsplit_once('.').map_or(&self.0, |(_, simple)| simple)
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        self.0.rsplit_once('.').map(|(namespace, _)| namespace)
    }
}

impl Record {
    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        self.places.get(name).map(|&place| &self.fields[place])
    }
}
