//! Groups that the stored text shows as messages. Confluent's registry prints a descriptor so, and the GUID depends on that text.
//!
//! A group has other bytes than a message. Since the schema no longer tells, the JSON of a record does.

use std::collections::BTreeSet;

use super::ast::{FieldType, File, Syntax, TypeName, join};
use super::types::{Field, MessageId, Type, Types};

/// The member that is `true` in the JSON of such a group.
pub(super) const MARK: &str = "@group";

/// The field's type, if its values can have the mark.
pub(super) fn markable(types: &Types, field: &Field) -> Option<MessageId> {
    let Type::Message(id) = field.value_type else { return None };
    let message = types.message(id);
    (!field.is_delimited && !message.is_map_entry && message.well_known.is_none()).then_some(id)
}

/// The fields that look as a descriptor's groups do: each has the full name of a message beside it, and is named after that.
pub(super) fn possible(file: &File) -> Vec<String> {
    let mut found = Vec::new();
    if file.syntax == Some(Syntax::Proto3) {
        return found;
    }
    let mut waiting = vec![(file.package.clone(), &file.messages)];
    while let Some((scope, messages)) = waiting.pop() {
        for message in messages {
            let scope = join(&scope, &message.name);
            let nested = BTreeSet::from_iter(
                message
                    .messages
                    .iter()
                    .map(|it| (it.name.to_ascii_lowercase(), format!(".{scope}.{}", it.name))),
            );
            for field in message.fields.iter().chain(message.oneofs.iter().flat_map(|oneof| &oneof.fields)) {
                if let FieldType::Single(TypeName::Named(name)) = &field.field_type
                    && nested.contains(&(field.name.clone(), name.clone()))
                {
                    found.push(join(&scope, &field.name));
                }
            }
            waiting.push((scope, &message.messages));
        }
    }
    found
}
