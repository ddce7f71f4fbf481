//! The linked form of a Protobuf schema: messages and enums with all type names resolved. Compatibility checks,
//! decoding and encoding work on this form.
//!
//! The type table has up to three layers: the built-in files, the schema's references, and the schema's own
//! file. A layer can refer to its own types and to those of lower layers, and its names shadow those of lower
//! layers.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ast::{Label, Range, Scalar};
use super::well_known::WellKnown;
use super::wire::WireType;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageId(pub usize);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EnumId(pub usize);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Type {
    Scalar(Scalar),
    Enum(EnumId),
    Message(MessageId),
}

impl Type {
    pub(super) fn wire_type(self) -> WireType {
        match self {
            Self::Message(_) | Self::Scalar(Scalar::String | Scalar::Bytes) => WireType::Bytes,
            Self::Scalar(Scalar::Double | Scalar::Fixed64 | Scalar::Sfixed64) => WireType::Fixed64,
            Self::Scalar(Scalar::Float | Scalar::Fixed32 | Scalar::Sfixed32) => WireType::Fixed32,
            Self::Enum(_) | Self::Scalar(_) => WireType::Varint,
        }
    }
}

/// One layer of linked messages, enums and extensions. Lookups also search the lower layers.
#[derive(Default)]
pub(super) struct Types {
    pub below: Option<Arc<Types>>,
    /// The id of this layer's first message. The message ids and enum ids of a layer continue those of the
    /// layer below.
    pub first_message: usize,
    pub first_enum: usize,
    pub messages: Vec<MessageType>,
    pub enums: Vec<EnumType>,
    pub by_name: BTreeMap<String, Type>,
    pub extensions: BTreeMap<(MessageId, i32), Field>,
    pub extensions_by_name: BTreeMap<String, (MessageId, i32)>,
    /// The top-level messages of each file, keyed by the file's import path.
    pub files: BTreeMap<String, Vec<MessageId>>,
}

pub(super) struct MessageType {
    pub name: Name,
    /// The message's fields, sorted by number.
    pub fields: Vec<Field>,
    pub oneofs: Vec<String>,
    pub reserved: Vec<Range>,
    /// The messages that the source text declares inside this message. The message indexes of a record refer to
    /// positions in this list.
    pub nested: Vec<MessageId>,
    /// Whether this is the entry message of a map. An entry message has exactly two fields, the key and the
    /// value.
    pub is_map_entry: bool,
    pub well_known: Option<WellKnown>,
}

impl MessageType {
    pub(super) fn field(&self, number: i32) -> Option<&Field> {
        let place = self.fields.binary_search_by_key(&number, |field| field.number).ok()?;
        Some(&self.fields[place])
    }

    pub(super) fn oneof_of(&self, field: &Field) -> Option<&str> {
        field.oneof.map(|place| self.oneofs[place].as_str())
    }
}

pub(super) struct EnumType {
    pub name: Name,
    /// The enum's numbers and constant names, sorted by number. If a number has several names, the first is the
    /// canonical name and the others are aliases.
    pub values: Vec<(i32, String)>,
}

impl EnumType {
    pub(super) fn name_of(&self, number: i32) -> Option<&str> {
        let (found, name) = self.values.get(self.values.partition_point(|value| value.0 < number))?;
        (*found == number).then_some(name)
    }

    pub(super) fn number_of(&self, name: &str) -> Option<i32> {
        self.values.iter().find(|value| value.1 == name).map(|value| value.0)
    }
}

pub(super) struct Name {
    pub full: String,
    pub package_length: usize,
    /// The import path of the file that declares the type.
    pub file: Arc<str>,
}

impl Name {
    /// Returns the type's name without the package, such as `Ride.Stop`.
    pub(super) fn local(&self) -> &str {
        self.full[self.package_length..].trim_start_matches('.')
    }

    /// Returns the type's name without the package and the enclosing messages, such as `Stop`.
    pub(super) fn simple(&self) -> &str {
        self.full.rsplit_once('.').map_or(&self.full, |(_, simple)| simple)
    }
}

pub(super) struct Field {
    /// The field's declared name. For an extension, this is the fully qualified name in brackets, as in JSON.
    pub name: String,
    pub json_name: String,
    pub number: i32,
    /// The field's label as written in the source, except that a map field is `Repeated`.
    pub label: Option<Label>,
    pub value_type: Type,
    /// The index of the field's oneof in the message's `oneofs`, or `None` if the field is not in a oneof.
    pub oneof: Option<usize>,
    pub default: Option<String>,
    pub is_group: bool,
    /// Whether the field is encoded like a group, between start and end tags. In an edition, any message field
    /// can use this encoding.
    pub is_delimited: bool,
    pub is_packed: bool,
    /// Whether writers omit the field when its value is zero or empty (implicit presence), as they do for
    /// proto3 fields without a label.
    pub omits_zero: bool,
}

impl Field {
    pub(super) fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated)
    }

    pub(super) fn is_required(&self) -> bool {
        self.label == Some(Label::Required)
    }
}

impl Types {
    pub(super) fn above(below: Arc<Types>) -> Self {
        Self {
            first_message: below.first_message + below.messages.len(),
            first_enum: below.first_enum + below.enums.len(),
            below: Some(below),
            ..Self::default()
        }
    }

    fn layers(&self) -> impl Iterator<Item = &Types> {
        std::iter::successors(Some(self), |layer| layer.below.as_deref())
    }

    pub(super) fn message(&self, id: MessageId) -> &MessageType {
        let layer = self.layers().find(|layer| layer.first_message <= id.0).expect("ids start at zero");
        &layer.messages[id.0 - layer.first_message]
    }

    pub(super) fn enumeration(&self, id: EnumId) -> &EnumType {
        let layer = self.layers().find(|layer| layer.first_enum <= id.0).expect("ids start at zero");
        &layer.enums[id.0 - layer.first_enum]
    }

    pub(super) fn name(&self, of: Type) -> Option<&Name> {
        match of {
            Type::Scalar(_) => None,
            Type::Enum(id) => Some(&self.enumeration(id).name),
            Type::Message(id) => Some(&self.message(id).name),
        }
    }

    pub(super) fn named(&self, full_name: &str) -> Option<Type> {
        self.layers().find_map(|layer| layer.by_name.get(full_name).copied())
    }

    pub(super) fn message_named(&self, full_name: &str) -> Option<MessageId> {
        match self.named(full_name)? {
            Type::Message(id) => Some(id),
            Type::Scalar(_) | Type::Enum(_) => None,
        }
    }

    /// Returns the message type that the type URL of an `Any` names. Only the URL's last segment is used; the
    /// URL is never fetched.
    pub(super) fn message_of_url(&self, url: &str) -> Option<MessageId> {
        self.message_named(url.rsplit_once('/').map_or(url, |(_, name)| name))
    }

    pub(super) fn file(&self, name: &str) -> Option<&[MessageId]> {
        self.layers().find_map(|layer| layer.files.get(name)).map(Vec::as_slice)
    }

    pub(super) fn extension(&self, message: MessageId, number: i32) -> Option<&Field> {
        self.layers().find_map(|layer| layer.extensions.get(&(message, number)))
    }

    /// Looks up an extension by its fully qualified name. Returns the extended message and the extension field.
    pub(super) fn extension_named(&self, full_name: &str) -> Option<(MessageId, &Field)> {
        self.layers().find_map(|layer| {
            let key = layer.extensions_by_name.get(full_name)?;
            Some((key.0, layer.extensions.get(key)?))
        })
    }

    /// Resolves the type name `name` as it is used inside `scope`, which is a package or a message.
    pub(super) fn resolve(&self, scope: &str, name: &str) -> Option<Type> {
        search(scope, name, |full_name| self.named(full_name))
    }

    /// Returns the key field and the value field if `value_type` is the entry message of a map.
    pub(super) fn map_entry(&self, of: Type) -> Option<(&Field, &Field)> {
        let Type::Message(id) = of else { return None };
        let entry = self.message(id);
        entry.is_map_entry.then(|| (&entry.fields[0], &entry.fields[1]))
    }

    /// Formats a type in `.proto` syntax, for use in findings.
    pub(super) fn describe(&self, of: Type) -> String {
        let plain = |of: Type| match of {
            Type::Scalar(scalar) => scalar.name(),
            Type::Enum(id) => self.enumeration(id).name.full.as_str(),
            Type::Message(id) => self.message(id).name.full.as_str(),
        };
        match self.map_entry(of) {
            Some((key, value)) => format!("map<{}, {}>", plain(key.value_type), plain(value.value_type)),
            None => plain(of).to_owned(),
        }
    }
}

/// Returns the worst-case cost of [`search_scopes`] in budget steps. Longer names make each lookup more
/// expensive.
pub(super) fn search_steps(scope: &str, name: &str) -> usize {
    let tries = if name.starts_with('.') { 1 } else { 1 + scope.split('.').count() };
    tries * (1 + (scope.len() + name.len()) / 128)
}

/// Calls `find` with `name` qualified by `scope` and then by each enclosing scope, and returns the first match.
/// A name with a leading dot is already fully qualified.
pub(super) fn search<T>(scope: &str, name: &str, find: impl Fn(&str) -> Option<T>) -> Option<T> {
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
