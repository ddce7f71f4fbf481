//! Produces modified texts of a Protobuf schema: one without extensions and custom options, and one with edited
//! Confluent tags.

use super::ast::{Enum, Field, File, Message, Setting, Value, join};
use super::{ProtobufSchema, print};
use crate::tags::Visit;
use crate::{Entity, Invalid};

/// The field of Confluent's `message_meta` and `field_meta` options that contains the tags.
const TAGS: &str = "tags";

impl ProtobufSchema {
    pub(crate) fn without_extensions(&self) -> Result<String, Invalid> {
        let mut file = self.file();
        file.extends.clear();
        strip_options(&mut file.options);
        strip_types(&mut file.messages, &mut file.enums);
        for service in &mut file.services {
            strip_options(&mut service.options);
            for method in &mut service.methods {
                strip_options(&mut method.options);
            }
        }
        printed(&file)
    }

    pub(crate) fn visit_tags(&self, visit: &mut Visit<'_>) -> Result<String, Invalid> {
        let mut file = self.file();
        visit_messages(&mut file.messages, "", visit)?;
        printed(&file)
    }
}

fn printed(file: &File) -> Result<String, Invalid> {
    print::print(file).map_err(|mistake| Invalid::new(mistake.message))
}

fn fields_of(message: &mut Message) -> impl Iterator<Item = &mut Field> {
    message.oneofs.iter_mut().flat_map(|oneof| &mut oneof.fields).chain(&mut message.fields)
}

fn strip_types(messages: &mut [Message], enums: &mut [Enum]) {
    for message in messages {
        message.extends.clear();
        message.extensions.clear();
        strip_options(&mut message.options);
        for oneof in &mut message.oneofs {
            strip_options(&mut oneof.options);
        }
        fields_of(message).for_each(|field| strip_options(&mut field.options));
        strip_types(&mut message.messages, &mut message.enums);
    }
    for enumeration in enums {
        strip_options(&mut enumeration.options);
        for value in &mut enumeration.values {
            strip_options(&mut value.options);
        }
    }
}

/// Removes custom options, except for Confluent's own, which are built into Confluent's clients.
fn strip_options(options: &mut Vec<Setting>) {
    options.retain(|option| !option.is_custom || option.name.starts_with("confluent."));
}

fn visit_messages(messages: &mut [Message], scope: &str, visit: &mut Visit<'_>) -> Result<(), Invalid> {
    for message in messages {
        let path = join(scope, &message.name);
        visit_options(&mut message.options, Entity::Record, path.clone(), visit)?;
        for field in fields_of(message) {
            visit_options(&mut field.options, Entity::Field, join(&path, &field.name), visit)?;
        }
        visit_messages(&mut message.messages, &path, visit)?;
    }
    Ok(())
}

/// Calls `visit` with the tags in the Confluent meta option of a message or field. The option can be spread
/// over several assignments; if `visit` changes the tags, those are merged into one.
fn visit_options(
    options: &mut Vec<Setting>,
    entity: Entity,
    path: String,
    visit: &mut Visit<'_>,
) -> Result<(), Invalid> {
    let name = match entity {
        Entity::Record => "confluent.message_meta",
        Entity::Field => "confluent.field_meta",
    };
    let is_meta = |option: &Setting| option.is_custom && option.name.trim_start_matches('.') == name;
    let mut members = Vec::new();
    for option in options.iter().filter(|option| is_meta(option)) {
        if let Value::Map(more) = option.whole_value() {
            members.extend(more);
        }
    }
    let items = members.extract_if(.., |(key, _)| key == TAGS).flat_map(|(_, value)| value.into_items());
    let before: Vec<String> =
        items.filter_map(|item| if let Value::Text(tag) = item { Some(tag) } else { None }).collect();
    let mut tags = before.clone();
    visit(entity, &[path], &mut tags)?;
    if tags == before {
        return Ok(());
    }
    if !tags.is_empty() {
        members.push((TAGS.to_owned(), Value::List(tags.into_iter().map(Value::Text).collect())));
    }
    options.retain(|option| !is_meta(option));
    if !members.is_empty() {
        options.push(Setting { is_custom: true, ..Setting::standard(name, Value::Map(members)) });
    }
    Ok(())
}
