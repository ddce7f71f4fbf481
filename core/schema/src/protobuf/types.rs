//! The linked form of a Protobuf schema: messages and enums with all type names resolved. Compatibility checks,
//! decoding and encoding work on this form.
//!
//! The type table has up to three layers: the built-in files, the schema's references, and the schema's own
//! file. A layer can refer to its own types and to those of lower layers, and its names shadow those of lower
//! layers.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ast::{Label, NumberRange, Scalar};
use super::well_known::WellKnownType;
use super::wire::WireType;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageId(pub usize);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EnumId(pub usize);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum ValueType {
    Scalar(Scalar),
    Enum(EnumId),
    Message(MessageId),
}

impl ValueType {
    pub(super) fn wire_type(self) -> WireType {
        match self {
            Self::Message(_) | Self::Scalar(Scalar::String | Scalar::Bytes) => WireType::Bytes,
            Self::Scalar(Scalar::Double | Scalar::Fixed64 | Scalar::Sfixed64) => WireType::Fixed64,
            Self::Scalar(Scalar::Float | Scalar::Fixed32 | Scalar::Sfixed32) => WireType::Fixed32,
            Self::Enum(_) | Self::Scalar(_) => WireType::Varint,
        }
    }
}

/// The messages, enums and extensions of a set of `.proto` files, with all type names resolved. Tables are
/// layered: a schema's own types are stacked on those of its references and of the built-in files, and a lookup
/// searches the layers from the top down.
#[derive(Default)]
pub(super) struct TypeTable {
    pub lower_layer: Option<Arc<TypeTable>>,
    /// The `MessageId` of the first element of `messages`. Message ids and enum ids continue those of the table
    /// in `lower_layer`, so that they are unique among all types that a schema can use.
    pub first_message_id: usize,
    pub first_enum_id: usize,
    pub messages: Vec<MessageType>,
    pub enums: Vec<EnumType>,
    pub by_name: BTreeMap<String, ValueType>,
    pub extensions: BTreeMap<(MessageId, i32), LinkedField>,
    pub extensions_by_name: BTreeMap<String, (MessageId, i32)>,
    /// The top-level messages of each file, keyed by the file's import path.
    pub files: BTreeMap<String, Vec<MessageId>>,
}

pub(super) struct MessageType {
    pub name: QualifiedName,
    /// The message's fields, sorted by number.
    pub fields: Vec<LinkedField>,
    pub oneofs: Vec<String>,
    pub reserved: Vec<NumberRange>,
    /// The messages that the source text declares inside this message. The message indexes of a record refer to
    /// positions in this list.
    pub nested: Vec<MessageId>,
    /// Whether this is the entry message of a map. An entry message has exactly two fields, the key and the
    /// value.
    pub is_map_entry: bool,
    pub well_known: Option<WellKnownType>,
}

impl MessageType {
    pub(super) fn field(&self, number: i32) -> Option<&LinkedField> {
        let index = self.fields.binary_search_by_key(&number, |field| field.number).ok()?;
        Some(&self.fields[index])
    }

    pub(super) fn oneof_of(&self, field: &LinkedField) -> Option<&str> {
        field.oneof.map(|index| self.oneofs[index].as_str())
    }
}

pub(super) struct EnumType {
    pub name: QualifiedName,
    /// The enum's numbers and constant names, sorted by number. If a number has several names, the first is the
    /// canonical name and the others are aliases.
    pub values: Vec<(i32, String)>,
}

impl EnumType {
    pub(super) fn name_of(&self, number: i32) -> Option<&str> {
        let (found_number, name) = self.values.get(self.values.partition_point(|value| value.0 < number))?;
        (*found_number == number).then_some(name)
    }

    pub(super) fn number_of(&self, name: &str) -> Option<i32> {
        self.values.iter().find(|value| value.1 == name).map(|value| value.0)
    }
}

pub(super) struct QualifiedName {
    pub full: String,
    pub package_length: usize,
    /// The import path of the file that declares the type, or an empty string for the schema's own file.
    pub file: Arc<str>,
}

impl QualifiedName {
    /// Returns the type's name without the package, such as `Ride.Stop`.
    pub(super) fn local(&self) -> &str {
        self.full[self.package_length..].trim_start_matches('.')
    }

    /// Returns the type's name without the package and the enclosing messages, such as `Stop`.
    pub(super) fn simple(&self) -> &str {
        self.full.rsplit_once('.').map_or(&self.full, |(_, simple)| simple)
    }
}

pub(super) struct LinkedField {
    /// The field's declared name, in lower case for a group. For an extension, this is the fully qualified name
    /// in brackets, as in JSON.
    pub name: String,
    pub json_name: String,
    pub number: i32,
    /// The field's label as written in the source, except that a map field is `Repeated`.
    pub label: Option<Label>,
    pub value_type: ValueType,
    /// The index of the field's oneof in the message's `oneofs`, or `None` if the field is not in a oneof.
    pub oneof: Option<usize>,
    pub default: Option<String>,
    pub is_group: bool,
    /// Whether the field is encoded like a group, between start and end tags. In an edition, any message field
    /// can use this encoding.
    pub is_delimited: bool,
    pub is_packed: bool,
    /// Whether writers omit the field when its value is zero or empty (implicit presence), as they do for
    /// proto3 scalar and enum fields without a label. Always `false` for messages, repeated fields, members of
    /// a oneof and extensions.
    pub omits_zero: bool,
}

impl LinkedField {
    pub(super) fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated)
    }

    pub(super) fn is_required(&self) -> bool {
        self.label == Some(Label::Required)
    }
}

impl TypeTable {
    pub(super) fn with_lower_layer(lower_layer: Arc<TypeTable>) -> Self {
        Self {
            first_message_id: lower_layer.first_message_id + lower_layer.messages.len(),
            first_enum_id: lower_layer.first_enum_id + lower_layer.enums.len(),
            lower_layer: Some(lower_layer),
            ..Self::default()
        }
    }

    fn layers(&self) -> impl Iterator<Item = &TypeTable> {
        std::iter::successors(Some(self), |layer| layer.lower_layer.as_deref())
    }

    pub(super) fn message(&self, id: MessageId) -> &MessageType {
        let layer = self.layers().find(|layer| layer.first_message_id <= id.0).expect("ids start at zero");
        &layer.messages[id.0 - layer.first_message_id]
    }

    pub(super) fn enumeration(&self, id: EnumId) -> &EnumType {
        let layer = self.layers().find(|layer| layer.first_enum_id <= id.0).expect("ids start at zero");
        &layer.enums[id.0 - layer.first_enum_id]
    }

    pub(super) fn name(&self, value_type: ValueType) -> Option<&QualifiedName> {
        match value_type {
            ValueType::Scalar(_) => None,
            ValueType::Enum(id) => Some(&self.enumeration(id).name),
            ValueType::Message(id) => Some(&self.message(id).name),
        }
    }

    pub(super) fn type_named(&self, full_name: &str) -> Option<ValueType> {
        self.layers().find_map(|layer| layer.by_name.get(full_name).copied())
    }

    pub(super) fn message_named(&self, full_name: &str) -> Option<MessageId> {
        match self.type_named(full_name)? {
            ValueType::Message(id) => Some(id),
            ValueType::Scalar(_) | ValueType::Enum(_) => None,
        }
    }

    /// Returns the message type that the type URL of an `Any` names. Only the URL's last segment is used; the
    /// URL is never fetched.
    pub(super) fn message_for_type_url(&self, url: &str) -> Option<MessageId> {
        self.message_named(url.rsplit_once('/').map_or(url, |(_, name)| name))
    }

    pub(super) fn file(&self, name: &str) -> Option<&[MessageId]> {
        self.layers().find_map(|layer| layer.files.get(name)).map(Vec::as_slice)
    }

    pub(super) fn extension(&self, message: MessageId, number: i32) -> Option<&LinkedField> {
        self.layers().find_map(|layer| layer.extensions.get(&(message, number)))
    }

    /// Looks up an extension by its fully qualified name. Returns the extended message and the extension field.
    pub(super) fn extension_named(&self, full_name: &str) -> Option<(MessageId, &LinkedField)> {
        self.layers().find_map(|layer| {
            let key = layer.extensions_by_name.get(full_name)?;
            Some((key.0, layer.extensions.get(key)?))
        })
    }

    /// Resolves the type name `name` as it is used inside `scope`, which is a package or a message.
    pub(super) fn resolve(&self, scope: &str, name: &str) -> Option<ValueType> {
        search_scopes(scope, name, |full_name| self.type_named(full_name))
    }

    /// Returns the key field and the value field if `value_type` is the entry message of a map.
    pub(super) fn map_entry(&self, value_type: ValueType) -> Option<(&LinkedField, &LinkedField)> {
        let ValueType::Message(id) = value_type else { return None };
        let entry = self.message(id);
        entry.is_map_entry.then(|| (&entry.fields[0], &entry.fields[1]))
    }

    /// Formats a type in `.proto` syntax, such as `map<string, int32>`. Compatibility errors and warnings show
    /// types in this form.
    pub(super) fn describe(&self, value_type: ValueType) -> String {
        let plain = |value_type: ValueType| match value_type {
            ValueType::Scalar(scalar) => scalar.name(),
            ValueType::Enum(id) => self.enumeration(id).name.full.as_str(),
            ValueType::Message(id) => self.message(id).name.full.as_str(),
        };
        match self.map_entry(value_type) {
            Some((key, value)) => format!("map<{}, {}>", plain(key.value_type), plain(value.value_type)),
            None => plain(value_type).to_owned(),
        }
    }
}

/// Returns the worst-case cost of resolving `name` in `scope` with [`search_scopes`], in the steps by which a
/// `WorkBudget` limits the work for one schema. Longer names make each lookup more expensive.
pub(super) fn search_steps(scope: &str, name: &str) -> usize {
    let lookups = if name.starts_with('.') { 1 } else { 1 + scope.split('.').count() };
    lookups * (1 + (scope.len() + name.len()) / 128)
}

/// Calls `find` with `name` qualified by `scope` and then by each enclosing scope, and returns the first match.
/// A name with a leading dot is already fully qualified.
pub(super) fn search_scopes<T>(scope: &str, name: &str, find: impl Fn(&str) -> Option<T>) -> Option<T> {
    if let Some(full_name) = name.strip_prefix('.') {
        return find(full_name);
    }
    let mut candidate = String::from(scope);
    let mut scope = scope;
    while !scope.is_empty() {
        candidate.truncate(scope.len());
        candidate.push('.');
        candidate.push_str(name);
        if let Some(found) = find(&candidate) {
            return Some(found);
        }
        scope = scope.rsplit_once('.').map_or("", |(outer, _)| outer);
    }
    find(name)
}
