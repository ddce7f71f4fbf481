//! The syntax tree of a `.proto` file as its author wrote it, without comments. The tree preserves details that
//! the stored text depends on and that a descriptor loses: the spelling of numbers, the order of options, and
//! which ranges share a statement.

use crate::Invalid;
use crate::limits::Exhausted;

/// The highest valid field number. A range writes this number as `max`.
pub(super) const NUMBER_MAX: i32 = (1 << 29) - 1;

/// An error that makes a `.proto` file or descriptor an invalid schema.
#[derive(Debug)]
pub(super) struct Mistake {
    pub message: String,
    /// The byte offset of the error in the source text, if the error has a position.
    pub at: Option<usize>,
}

impl Mistake {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), at: None }
    }

    pub(super) fn at(offset: usize, message: impl Into<String>) -> Self {
        Self { message: message.into(), at: Some(offset) }
    }
}

impl From<Exhausted> for Mistake {
    fn from(exhausted: Exhausted) -> Self {
        Self::new(Invalid::from(exhausted).message)
    }
}

/// The syntax tree of one `.proto` file.
#[derive(Default)]
pub(super) struct File {
    /// The file's `syntax` statement. A file without one is proto2.
    pub syntax: Option<Syntax>,
    /// The package name, or an empty string if the file declares no package.
    pub package: String,
    pub imports: Vec<Import>,
    pub options: Vec<Setting>,
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub extends: Vec<Extend>,
    pub services: Vec<Service>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
}

impl Syntax {
    pub(super) fn named(name: &str) -> Option<Self> {
        [Self::Proto2, Self::Proto3].into_iter().find(|syntax| syntax.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Import {
    pub kind: ImportKind,
    pub path: String,
}

/// The modifier of an `import` statement. The stored text lists imports in the order of these variants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Plain,
    Public,
    Weak,
}

#[derive(Default)]
pub(super) struct Message {
    pub name: String,
    pub at: usize,
    /// The reserved numbers and names, with one inner list for each `reserved` statement.
    pub reserved: Vec<Vec<Reserved>>,
    pub options: Vec<Setting>,
    /// The message's fields and groups that do not belong to a oneof.
    pub fields: Vec<Field>,
    pub oneofs: Vec<Oneof>,
    pub extensions: Vec<Extensions>,
    pub extends: Vec<Extend>,
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
}

impl Message {
    /// Returns whether this is the entry message that `protoc` generates for a map field. Descriptors represent
    /// maps in this form.
    pub(super) fn is_map_entry(&self) -> bool {
        standard_option(&self.options, "map_entry") == Some("true")
    }
}

pub(super) struct Oneof {
    pub name: String,
    pub options: Vec<Setting>,
    pub fields: Vec<Field>,
}

pub(super) struct Field {
    pub name: String,
    pub at: usize,
    pub number: i32,
    pub label: Option<Label>,
    pub field_type: FieldType,
    /// The field's options, including the pseudo-options `default` and `json_name`.
    pub options: Vec<Setting>,
}

impl Field {
    pub(super) fn is_group(&self) -> bool {
        matches!(self.field_type, FieldType::Group(_))
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Label {
    Optional = 1,
    Required = 2,
    Repeated = 3,
}

impl Label {
    pub(super) const ALL: [Self; 3] = [Self::Optional, Self::Required, Self::Repeated];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Required => "required",
            Self::Repeated => "repeated",
        }
    }
}

pub(super) enum FieldType {
    Single(TypeName),
    Map(Scalar, TypeName),
    Group(Vec<Field>),
}

#[derive(Clone)]
pub(super) enum TypeName {
    Scalar(Scalar),
    /// A message or enum type, with its name as written in the source (not resolved).
    Named(String),
}

impl TypeName {
    pub(super) fn text(&self) -> &str {
        match self {
            Self::Scalar(scalar) => scalar.name(),
            Self::Named(name) => name,
        }
    }
}

/// A Protobuf scalar type. The discriminants are the values of `FieldDescriptorProto.Type`.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scalar {
    Double = 1,
    Float = 2,
    Int64 = 3,
    Uint64 = 4,
    Int32 = 5,
    Fixed64 = 6,
    Fixed32 = 7,
    Bool = 8,
    String = 9,
    Bytes = 12,
    Uint32 = 13,
    Sfixed32 = 15,
    Sfixed64 = 16,
    Sint32 = 17,
    Sint64 = 18,
}

const SCALARS: [(Scalar, &str); 15] = [
    (Scalar::Double, "double"),
    (Scalar::Float, "float"),
    (Scalar::Int64, "int64"),
    (Scalar::Uint64, "uint64"),
    (Scalar::Int32, "int32"),
    (Scalar::Fixed64, "fixed64"),
    (Scalar::Fixed32, "fixed32"),
    (Scalar::Bool, "bool"),
    (Scalar::String, "string"),
    (Scalar::Bytes, "bytes"),
    (Scalar::Uint32, "uint32"),
    (Scalar::Sfixed32, "sfixed32"),
    (Scalar::Sfixed64, "sfixed64"),
    (Scalar::Sint32, "sint32"),
    (Scalar::Sint64, "sint64"),
];

impl Scalar {
    pub(super) fn named(name: &str) -> Option<Self> {
        SCALARS.iter().find(|entry| entry.1 == name).map(|entry| entry.0)
    }

    pub(super) fn numbered(number: i32) -> Option<Self> {
        SCALARS.iter().find(|entry| entry.0 as i32 == number).map(|entry| entry.0)
    }

    pub(super) fn name(self) -> &'static str {
        SCALARS.iter().find(|entry| entry.0 == self).expect("the table has every scalar").1
    }

    pub(super) fn is_map_key(self) -> bool {
        !matches!(self, Self::Double | Self::Float | Self::Bytes)
    }

    /// Returns the minimum and maximum value of an integer type, or `None` for other types.
    pub(super) fn bounds(self) -> Option<(i128, i128)> {
        match self {
            Self::Int32 | Self::Sint32 | Self::Sfixed32 => Some((i32::MIN.into(), i32::MAX.into())),
            Self::Int64 | Self::Sint64 | Self::Sfixed64 => Some((i64::MIN.into(), i64::MAX.into())),
            Self::Uint32 | Self::Fixed32 => Some((0, u32::MAX.into())),
            Self::Uint64 | Self::Fixed64 => Some((0, u64::MAX.into())),
            Self::Double | Self::Float | Self::Bool | Self::String | Self::Bytes => None,
        }
    }
}

pub(super) enum Reserved {
    Numbers(Range),
    Name(String),
}

#[derive(Clone, Copy)]
pub(super) struct Range {
    pub first: i32,
    /// The inclusive end of the range, written after `to`. `None` if the range is written as a single number.
    pub to: Option<i32>,
}

impl Range {
    pub(super) fn new(first: i32, last: i32) -> Self {
        Self { first, to: (last != first).then_some(last) }
    }

    pub(super) fn last(self) -> i32 {
        self.to.unwrap_or(self.first)
    }
}

/// An `extensions` statement, which declares the field numbers that are available to extensions of a message.
pub(super) struct Extensions {
    pub ranges: Vec<Range>,
    pub options: Vec<Setting>,
}

pub(super) struct Extend {
    pub extendee: String,
    pub at: usize,
    pub fields: Vec<Field>,
}

#[derive(Default)]
pub(super) struct Enum {
    pub name: String,
    pub at: usize,
    pub reserved: Vec<Vec<Reserved>>,
    pub options: Vec<Setting>,
    pub values: Vec<EnumValue>,
}

pub(super) struct EnumValue {
    pub name: String,
    pub at: usize,
    pub number: i32,
    pub options: Vec<Setting>,
}

pub(super) struct Service {
    pub name: String,
    pub options: Vec<Setting>,
    pub methods: Vec<Method>,
}

pub(super) struct Method {
    pub name: String,
    pub at: usize,
    pub request: Payload,
    pub response: Payload,
    pub options: Vec<Setting>,
}

/// The request type or response type of an RPC method.
pub(super) struct Payload {
    pub message: String,
    pub is_stream: bool,
}

/// An option assignment, such as `packed = true` or `(validate.rules).string.min_len = 1`.
#[derive(Clone)]
pub(super) struct Setting {
    pub name: String,
    /// Whether this is a custom option, whose name is written in parentheses.
    pub is_custom: bool,
    /// The field names that follow the option's name: `string` and `min_len` in
    /// `(validate.rules).string.min_len`.
    pub path: Vec<String>,
    pub value: Value,
}

impl Setting {
    pub(super) fn standard(name: &str, value: Value) -> Self {
        Self { name: name.to_owned(), is_custom: false, path: Vec::new(), value }
    }

    /// Returns the option's value wrapped in one map for each name of `path`. For `(a).b = 1`, the result is
    /// `{ b: 1 }`.
    pub(super) fn whole_value(&self) -> Value {
        self.path.iter().rev().fold(self.value.clone(), |value, name| Value::Map(vec![(name.clone(), value)]))
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    Text(String),
    /// An unquoted value as written in the source: a number, a boolean or an enum constant.
    Word(String),
    List(Vec<Value>),
    Map(Vec<(String, Value)>),
}

impl Value {
    /// Returns the items of a list. Any other value becomes a single item.
    pub(super) fn into_items(self) -> Vec<Value> {
        match self {
            Self::List(items) => items,
            other => vec![other],
        }
    }
}

/// Returns the value of the standard (non-custom) option `name`, or `None` if the option is absent or its value
/// is a list or map. If the option is set more than once, the last assignment applies.
pub(super) fn standard_option<'a>(options: &'a [Setting], name: &str) -> Option<&'a str> {
    match &options.iter().rfind(|option| !option.is_custom && option.name == name)?.value {
        Value::Text(text) | Value::Word(text) => Some(text),
        Value::List(_) | Value::Map(_) => None,
    }
}

pub(super) fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Returns whether `name` consists of identifiers separated by dots, with an optional leading dot.
pub(super) fn is_dotted_name(name: &str) -> bool {
    name.strip_prefix('.').unwrap_or(name).split('.').all(is_identifier)
}

/// Returns the fully qualified name of `name` declared in `scope`, which is a package or a message.
pub(super) fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

/// Returns the JSON name that `protoc` derives from a field name: `pick_up` becomes `pickUp`.
pub(super) fn camel_case(name: &str) -> String {
    let mut camel = String::new();
    let mut follows_underscore = false;
    for letter in name.chars() {
        if letter != '_' {
            camel.push(if follows_underscore { letter.to_ascii_uppercase() } else { letter });
        }
        follows_underscore = letter == '_';
    }
    camel
}

/// Returns the name of the entry message that `protoc` generates for a map field: `by_id` becomes `ByIdEntry`.
pub(super) fn map_entry_name(field: &str) -> String {
    camel_case(&format!("_{field}_entry"))
}
