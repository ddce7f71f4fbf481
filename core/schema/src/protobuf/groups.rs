//! Support for proto2 groups that the stored text declares as message fields. Confluent's registry prints the
//! groups of a descriptor that way, and the schema's GUID depends on that text.
//!
//! Groups and messages have different wire encodings. Because the stored schema no longer distinguishes them, a
//! record's JSON marks each group with the member `"@group":true`.

use std::collections::BTreeSet;

use super::ast::{FieldType, ProtoFile, Syntax, TypeName, qualify};
use super::types::{LinkedField, MessageId, TypeTable, ValueType};

/// The name of the JSON member that marks, with the value `true`, an object that is a group on the wire
/// although the schema declares a message.
pub(super) const GROUP_MARKER: &str = "@group";

/// Returns the message type of `field` if the field's JSON values may have the member `"@group":true`, which
/// marks a value that is a group on the wire. Returns `None` for non-message fields, fields that are always
/// encoded as groups, maps and well-known types.
pub(super) fn markable_message(types: &TypeTable, field: &LinkedField) -> Option<MessageId> {
    let ValueType::Message(id) = field.value_type else { return None };
    let message = types.message(id);
    (!field.is_delimited && !message.is_map_entry && message.well_known.is_none()).then_some(id)
}

/// Returns the full names of the fields that `file` declares as messages, but that may be proto2 groups on the
/// wire. A text that is printed from a descriptor declares each group as a message field, so the two look
/// alike.
///
/// A field qualifies if its type is the fully qualified name of a message nested in the same parent, and its
/// name is that message's name in lower case. Returns an empty list for proto3, which has no groups.
pub(super) fn possible_group_fields(file: &ProtoFile) -> Vec<String> {
    let mut paths = Vec::new();
    if file.syntax == Some(Syntax::Proto3) {
        return paths;
    }
    let mut pending = vec![(file.package.clone(), &file.messages)];
    while let Some((scope, messages)) = pending.pop() {
        for message in messages {
            let scope = qualify(&scope, &message.name);
            let nested = BTreeSet::from_iter(message.messages.iter().map(|nested_message| {
                (nested_message.name.to_ascii_lowercase(), format!(".{scope}.{}", nested_message.name))
            }));
            for field in message.fields.iter().chain(message.oneofs.iter().flat_map(|oneof| &oneof.fields)) {
                if let FieldType::Single(TypeName::Named(name)) = &field.field_type
                    && nested.contains(&(field.name.clone(), name.clone()))
                {
                    paths.push(qualify(&scope, &field.name));
                }
            }
            pending.push((scope, &message.messages));
        }
    }
    paths
}
