//! The in-memory model of an Avro schema. Types refer to each other by index, so recursive types need no
//! pointers.

use std::collections::BTreeMap;
use std::ops::Index;

use crate::Position;
use crate::json::{Json, Object};

/// An index into [`AvroTypes`]. All uses of a named type share one id.
pub(super) type TypeId = usize;

/// The table of all types in an Avro schema and its references, indexed by type id.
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
    /// The name, doc and aliases. `Some` only for records, enums and fixed types.
    pub named: Option<Named>,
    /// The attributes that Avro does not reserve for this kind of type, including `logicalType`.
    pub attributes: Object,
    pub position: Position,
}

/// The kind of an Avro type, with the data specific to that kind.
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

/// The full name of a named Avro type: `namespace.simple`, or only the simple name if there is no namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(String);

#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// Whether the record is declared as `error` instead of `record`. Affects only the printed text.
    pub is_error: bool,
    pub fields: Vec<Field>,
    /// Maps each field name to its index in `fields`.
    pub places: BTreeMap<String, usize>,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub name: String,
    pub type_id: TypeId,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// The field's sort order, `descending` or `ignore`. `None` means the default, `ascending`.
    pub order: Option<&'static str>,
    pub aliases: Vec<String>,
    pub attributes: Object,
    pub position: Position,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Enum {
    pub symbols: Vec<String>,
    /// Maps each symbol to its index in `symbols`.
    pub places: BTreeMap<String, usize>,
    /// The symbol that a reader substitutes for a written symbol that this enum lacks.
    pub default: Option<String>,
}

impl Type {
    pub(super) fn plain(shape: Shape, position: Position) -> Type {
        Type { shape, named: None, attributes: Object::default(), position }
    }

    /// Returns the Avro keyword for this kind of type, such as `int` or `record`.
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

    /// Returns the full name of a named type, or the keyword of any other type. This name identifies a branch
    /// within a union.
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
    /// Returns the branches of a union. Any other type is returned as a single branch.
    pub(super) fn branches<'a>(&'a self, id: &'a TypeId) -> &'a [TypeId] {
        match &self[*id].shape {
            Shape::Union(branches) => branches,
            _ => std::slice::from_ref(id),
        }
    }

    /// Returns a short description of a type for an error message, such as "array of int".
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
    /// Builds a full name. A `name` that contains a dot specifies its own namespace and overrides `namespace`.
    /// An empty namespace means no namespace.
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
