//! Messages and enums with all names resolved: what comparing and records work with.
//!
//! Types lie in three layers: the built-in files, a schema's references, and the schema. A layer refers to
//! itself and to those below it, and its names hide theirs.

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

#[derive(Default)]
pub(super) struct Types {
    pub below: Option<Arc<Types>>,
    /// The ids of a layer continue those of the layer below.
    pub first_message: usize,
    pub first_enum: usize,
    pub messages: Vec<MessageType>,
    pub enums: Vec<EnumType>,
    pub by_name: BTreeMap<String, Type>,
    pub extensions: BTreeMap<(MessageId, i32), Field>,
    pub extensions_by_name: BTreeMap<String, (MessageId, i32)>,
    /// The top-level messages of each file, by the name under which others import it.
    pub files: BTreeMap<String, Vec<MessageId>>,
}

pub(super) struct MessageType {
    pub name: Name,
    /// Ordered by number.
    pub fields: Vec<Field>,
    pub oneofs: Vec<String>,
    pub reserved: Vec<Range>,
    /// The messages that the text declares in this one. Records name them by their place in this list.
    pub nested: Vec<MessageId>,
    /// An entry has exactly two fields, the key and the value.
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
    /// Ordered by number. Of several names for a number, the first one is the enum's own.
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
    /// The name of the file that declares the type.
    pub file: Arc<str>,
}

impl Name {
    /// The name without the package.
    pub(super) fn local(&self) -> &str {
        self.full[self.package_length..].trim_start_matches('.')
    }

    /// The name without the package and the enclosing messages.
    pub(super) fn simple(&self) -> &str {
        self.full.rsplit_once('.').map_or(&self.full, |(_, simple)| simple)
    }
}

pub(super) struct Field {
    /// An extension has its full name in brackets, as in JSON.
    pub name: String,
    pub json_name: String,
    pub number: i32,
    /// As written, but a map is repeated.
    pub label: Option<Label>,
    pub value_type: Type,
    /// The place in the message's `oneofs`.
    pub oneof: Option<usize>,
    pub default: Option<String>,
    pub is_group: bool,
    /// Whether it is written as a group is. In an edition, any message can be.
    pub is_delimited: bool,
    pub is_packed: bool,
    /// Whether writers leave out a zero or an empty text, as they do for proto3's plain fields.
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
        let layer = self.layers().find(|layer| layer.first_message <= id.0).expect("ids begin with zero");
        &layer.messages[id.0 - layer.first_message]
    }

    pub(super) fn enumeration(&self, id: EnumId) -> &EnumType {
        let layer = self.layers().find(|layer| layer.first_enum <= id.0).expect("ids begin with zero");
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

    /// The message that the URL of an `Any` names. Nothing is fetched.
    pub(super) fn message_of_url(&self, url: &str) -> Option<MessageId> {
        self.message_named(url.rsplit_once('/').map_or(url, |(_, name)| name))
    }

    pub(super) fn file(&self, name: &str) -> Option<&[MessageId]> {
        self.layers().find_map(|layer| layer.files.get(name)).map(Vec::as_slice)
    }

    pub(super) fn extension(&self, message: MessageId, number: i32) -> Option<&Field> {
        self.layers().find_map(|layer| layer.extensions.get(&(message, number)))
    }

    /// The extension with this full name, and the message that it extends.
    pub(super) fn extension_named(&self, full_name: &str) -> Option<(MessageId, &Field)> {
        self.layers().find_map(|layer| {
            let key = layer.extensions_by_name.get(full_name)?;
            Some((key.0, layer.extensions.get(key)?))
        })
    }

    /// The type that `name` means inside of the package or message `scope`.
    pub(super) fn resolve(&self, scope: &str, name: &str) -> Option<Type> {
        search(scope, name, |full_name| self.named(full_name))
    }

    /// The key and the value, if this is the type of a map's entries.
    pub(super) fn map_entry(&self, of: Type) -> Option<(&Field, &Field)> {
        let Type::Message(id) = of else { return None };
        let entry = self.message(id);
        entry.is_map_entry.then(|| (&entry.fields[0], &entry.fields[1]))
    }

    /// The type as a `.proto` file would name it.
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

/// What [`search`] costs at worst. Long names make each try dearer.
pub(super) fn search_steps(scope: &str, name: &str) -> usize {
    let tries = if name.starts_with('.') { 1 } else { 1 + scope.split('.').count() };
    tries * (1 + (scope.len() + name.len()) / 128)
}

/// Tries `name` in `scope` and then in each scope around it. A leading dot means that the name is a full one.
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
