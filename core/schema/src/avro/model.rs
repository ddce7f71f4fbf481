//! The in-memory model of an Avro schema. Types refer to each other by index, so recursive types need no
//! pointers.

use std::collections::BTreeMap;
use std::ops::Index;

use crate::TextPosition;
use crate::json::{Json, JsonObject};

/// The index of a type in [`AvroTypes`], the table of all types of a schema. All uses of a named type share one
/// id.
pub(super) type TypeId = usize;

/// The table of all types in an Avro schema and its references, indexed by type id.
#[derive(Clone, Debug, Default)]
pub(super) struct AvroTypes(pub Vec<AvroType>);

impl Index<TypeId> for AvroTypes {
    type Output = AvroType;

    fn index(&self, id: TypeId) -> &AvroType {
        &self.0[id]
    }
}

#[derive(Clone, Debug)]
pub(super) struct AvroType {
    pub shape: TypeShape,
    /// The type's name, doc and aliases. `Some` only for records, enums and fixed types.
    pub named: Option<NamedTypeInfo>,
    /// The type's custom attributes, such as `logicalType`: all keys except those that Avro reserves for type
    /// definitions, such as `name`, `items` or an enum's `default`.
    pub attributes: JsonObject,
    pub position: TextPosition,
}

/// The kind of an Avro type, with the data specific to that kind.
#[derive(Clone, Debug)]
pub(super) enum TypeShape {
    Primitive(Primitive),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(RecordType),
    Enum(EnumType),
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
pub(super) struct NamedTypeInfo {
    pub name: FullName,
    pub doc: Option<String>,
    pub aliases: Vec<FullName>,
}

/// The full name of a named Avro type: `namespace.simple`, or only the simple name if there is no namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FullName(String);

#[derive(Clone, Debug, Default)]
pub(super) struct RecordType {
    /// Whether the Avro record type is declared as `error` instead of `record`. Affects only the printed schema
    /// text.
    pub is_error: bool,
    pub fields: Vec<RecordField>,
    /// Maps each field name to its index in `fields`.
    pub field_indexes: BTreeMap<String, usize>,
}

#[derive(Clone, Debug)]
pub(super) struct RecordField {
    pub name: String,
    pub type_id: TypeId,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// The field's sort order, `descending` or `ignore`. `None` means the default, `ascending`.
    pub order: Option<&'static str>,
    pub aliases: Vec<String>,
    pub attributes: JsonObject,
    pub position: TextPosition,
}

#[derive(Clone, Debug, Default)]
pub(super) struct EnumType {
    pub symbols: Vec<String>,
    /// Maps each symbol to its index in `symbols`.
    pub symbol_indexes: BTreeMap<String, usize>,
    /// The enum's default symbol, which a reader substitutes for a written symbol that this enum lacks.
    pub default: Option<String>,
}

impl AvroType {
    pub(super) fn plain(shape: TypeShape, position: TextPosition) -> AvroType {
        AvroType { shape, named: None, attributes: JsonObject::default(), position }
    }

    /// Returns the Avro keyword for this kind of type, such as `int` or `record`.
    pub(super) fn keyword(&self) -> &'static str {
        match &self.shape {
            TypeShape::Primitive(primitive) => primitive.keyword(),
            TypeShape::Array(_) => "array",
            TypeShape::Map(_) => "map",
            TypeShape::Union(_) => "union",
            TypeShape::Record(_) => "record",
            TypeShape::Enum(_) => "enum",
            TypeShape::Fixed(_) => "fixed",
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
        matches!(self.shape, TypeShape::Primitive(actual) if actual == primitive)
    }
}

impl AvroTypes {
    /// Returns the branches of a union. Any other type is returned as a single branch.
    pub(super) fn branches<'a>(&'a self, id: &'a TypeId) -> &'a [TypeId] {
        match &self[*id].shape {
            TypeShape::Union(branches) => branches,
            _ => std::slice::from_ref(id),
        }
    }

    /// Returns a short description of a type for an error message, such as "array of int".
    pub(super) fn describe(&self, id: TypeId) -> String {
        const BRANCHES_MAX: usize = 6;
        match &self[id].shape {
            TypeShape::Primitive(primitive) => primitive.keyword().to_owned(),
            TypeShape::Array(items) => format!("array of {}", self[*items].simple_name()),
            TypeShape::Map(values) => format!("map of {}", self[*values].simple_name()),
            TypeShape::Union(branches) => {
                let mut names: Vec<_> =
                    branches.iter().take(BRANCHES_MAX).map(|&id| self[id].simple_name()).collect();
                if branches.len() > BRANCHES_MAX {
                    names.push("...");
                }
                format!("[{}]", names.join(", "))
            }
            TypeShape::Record(_) | TypeShape::Enum(_) | TypeShape::Fixed(_) => {
                format!("{} {}", self[id].keyword(), self[id].simple_name())
            }
        }
    }
}

impl Primitive {
    pub(super) fn from_keyword(keyword: &str) -> Option<Primitive> {
        use Primitive::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
        [Null, Boolean, Int, Long, Float, Double, Bytes, String]
            .into_iter()
            .find(|primitive| primitive.keyword() == keyword)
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

impl FullName {
    /// Builds a full name. A `name` that contains a dot specifies its own namespace and overrides `namespace`.
    /// An empty namespace means no namespace.
    pub(super) fn new(name: &str, namespace: Option<&str>) -> FullName {
        match name.rsplit_once('.').unwrap_or((namespace.unwrap_or(""), name)) {
            ("", simple) => FullName(simple.to_owned()),
            (namespace, simple) => FullName(format!("{namespace}.{simple}")),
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

impl RecordType {
    pub(super) fn field(&self, name: &str) -> Option<&RecordField> {
        self.field_indexes.get(name).map(|&index| &self.fields[index])
    }
}
