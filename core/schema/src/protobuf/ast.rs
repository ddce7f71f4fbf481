//! The syntax tree of a `.proto` file as its author wrote it, without comments. The tree preserves details that
//! the stored text depends on and that a descriptor loses: the spelling of numbers, the order of options, and
//! which ranges share a statement.

use crate::SchemaError;
use crate::limits::BudgetExhausted;

/// The highest valid field number. In a `reserved` or `extensions` range, the keyword `max` stands for this
/// number.
pub(super) const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

/// An error that makes a `.proto` file or descriptor an invalid schema.
#[derive(Debug)]
pub(super) struct ProtoError {
    pub message: String,
    /// The byte offset of the error in the source text, if the error has a position.
    pub offset: Option<usize>,
}

impl ProtoError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), offset: None }
    }

    pub(super) fn at(offset: usize, message: impl Into<String>) -> Self {
        Self { message: message.into(), offset: Some(offset) }
    }
}

impl From<BudgetExhausted> for ProtoError {
    fn from(exhausted: BudgetExhausted) -> Self {
        Self::new(SchemaError::from(exhausted).message)
    }
}

/// The syntax tree of one `.proto` file.
#[derive(Default)]
pub(super) struct ProtoFile {
    /// The file's `syntax` statement. A file without one is proto2.
    pub syntax: Option<Syntax>,
    /// The package name, or an empty string if the file declares no package.
    pub package: String,
    pub imports: Vec<Import>,
    pub options: Vec<OptionDecl>,
    pub messages: Vec<MessageDecl>,
    pub enums: Vec<EnumDecl>,
    pub extends: Vec<ExtendBlock>,
    pub services: Vec<ServiceDecl>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
}

impl Syntax {
    pub(super) fn from_name(name: &str) -> Option<Self> {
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
pub(super) struct MessageDecl {
    pub name: String,
    pub offset: usize,
    /// The reserved numbers and names, with one inner list for each `reserved` statement.
    pub reserved: Vec<Vec<ReservedItem>>,
    pub options: Vec<OptionDecl>,
    /// The message's fields and groups that do not belong to a oneof.
    pub fields: Vec<FieldDecl>,
    pub oneofs: Vec<OneofDecl>,
    pub extensions: Vec<ExtensionsStatement>,
    pub extends: Vec<ExtendBlock>,
    pub messages: Vec<MessageDecl>,
    pub enums: Vec<EnumDecl>,
}

impl MessageDecl {
    /// Returns whether this is the entry message that `protoc` generates for a map field. Descriptors represent
    /// maps in this form.
    pub(super) fn is_map_entry(&self) -> bool {
        standard_option(&self.options, "map_entry") == Some("true")
    }
}

pub(super) struct OneofDecl {
    pub name: String,
    pub options: Vec<OptionDecl>,
    pub fields: Vec<FieldDecl>,
}

pub(super) struct FieldDecl {
    pub name: String,
    pub offset: usize,
    pub number: i32,
    pub label: Option<Label>,
    pub field_type: FieldType,
    /// The field's options, including the pseudo-options `default` and `json_name`.
    pub options: Vec<OptionDecl>,
}

impl FieldDecl {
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
    Group(Vec<FieldDecl>),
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
    pub(super) fn from_name(name: &str) -> Option<Self> {
        SCALARS.iter().find(|entry| entry.1 == name).map(|entry| entry.0)
    }

    pub(super) fn from_type_number(number: i32) -> Option<Self> {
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

pub(super) enum ReservedItem {
    Numbers(NumberRange),
    Name(String),
}

#[derive(Clone, Copy)]
pub(super) struct NumberRange {
    pub first: i32,
    /// The inclusive end of the range, written after `to`. `None` if the range is written as a single number.
    pub to: Option<i32>,
}

impl NumberRange {
    pub(super) fn new(first: i32, last: i32) -> Self {
        Self { first, to: (last != first).then_some(last) }
    }

    pub(super) fn last(self) -> i32 {
        self.to.unwrap_or(self.first)
    }
}

/// An `extensions` statement, which declares the field numbers that are available to extensions of a message.
pub(super) struct ExtensionsStatement {
    pub ranges: Vec<NumberRange>,
    pub options: Vec<OptionDecl>,
}

pub(super) struct ExtendBlock {
    pub extendee: String,
    pub offset: usize,
    pub fields: Vec<FieldDecl>,
}

#[derive(Default)]
pub(super) struct EnumDecl {
    pub name: String,
    pub offset: usize,
    pub reserved: Vec<Vec<ReservedItem>>,
    pub options: Vec<OptionDecl>,
    pub values: Vec<EnumValueDecl>,
}

pub(super) struct EnumValueDecl {
    pub name: String,
    pub offset: usize,
    pub number: i32,
    pub options: Vec<OptionDecl>,
}

pub(super) struct ServiceDecl {
    pub name: String,
    pub options: Vec<OptionDecl>,
    pub methods: Vec<MethodDecl>,
}

pub(super) struct MethodDecl {
    pub name: String,
    pub offset: usize,
    pub request: MethodPayload,
    pub response: MethodPayload,
    pub options: Vec<OptionDecl>,
}

/// The request type or response type of an RPC method.
pub(super) struct MethodPayload {
    pub message: String,
    pub is_stream: bool,
}

/// An option assignment, such as `packed = true` or `(validate.rules).string.min_len = 1`.
#[derive(Clone)]
pub(super) struct OptionDecl {
    pub name: String,
    /// Whether this is a custom option, whose name is written in parentheses.
    pub is_custom: bool,
    /// The field names that follow the option's name: `string` and `min_len` in
    /// `(validate.rules).string.min_len`.
    pub path: Vec<String>,
    pub value: OptionValue,
}

impl OptionDecl {
    pub(super) fn standard(name: &str, value: OptionValue) -> Self {
        Self { name: name.to_owned(), is_custom: false, path: Vec::new(), value }
    }

    /// Returns the option's value wrapped in one map for each name of `path`. For `(a).b = 1`, the result is
    /// `{ b: 1 }`.
    pub(super) fn expanded_value(&self) -> OptionValue {
        self.path
            .iter()
            .rev()
            .fold(self.value.clone(), |value, name| OptionValue::Map(vec![(name.clone(), value)]))
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OptionValue {
    Text(String),
    /// An unquoted value as written in the source: a number, a boolean or an enum constant.
    Literal(String),
    List(Vec<OptionValue>),
    Map(Vec<(String, OptionValue)>),
}

impl OptionValue {
    /// Returns the items of a list. Any other value becomes a single item.
    pub(super) fn into_items(self) -> Vec<OptionValue> {
        match self {
            Self::List(items) => items,
            other => vec![other],
        }
    }
}

/// Returns the value of the standard (non-custom) option `name`, or `None` if the option is absent or its value
/// is a list or map. If the option is set more than once, the last assignment applies.
pub(super) fn standard_option<'a>(options: &'a [OptionDecl], name: &str) -> Option<&'a str> {
    match &options.iter().rfind(|option| !option.is_custom && option.name == name)?.value {
        OptionValue::Text(text) | OptionValue::Literal(text) => Some(text),
        OptionValue::List(_) | OptionValue::Map(_) => None,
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
pub(super) fn qualify(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

/// Returns the JSON name that `protoc` derives from a field name: `pick_up` becomes `pickUp`.
pub(super) fn camel_case(name: &str) -> String {
    let mut camel = String::new();
    let mut follows_underscore = false;
    for character in name.chars() {
        if character != '_' {
            camel.push(if follows_underscore { character.to_ascii_uppercase() } else { character });
        }
        follows_underscore = character == '_';
    }
    camel
}

/// Returns the name of the entry message that `protoc` generates for a map field: `by_id` becomes `ByIdEntry`.
pub(super) fn map_entry_name(field: &str) -> String {
    camel_case(&format!("_{field}_entry"))
}
