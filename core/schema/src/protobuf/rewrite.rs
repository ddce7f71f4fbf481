//! Produces modified texts of a Protobuf schema: one without extensions and custom options, and one with edited
//! Confluent tags.

use super::ast::{EnumDecl, FieldDecl, MessageDecl, OptionDecl, OptionValue, ProtoFile, qualify};
use super::{ProtobufSchema, print};
use crate::tags::TagVisitor;
use crate::{EntityType, SchemaError};

/// The field of Confluent's `message_meta` and `field_meta` options that contains the tags.
const TAGS: &str = "tags";

impl ProtobufSchema {
    pub(crate) fn without_extensions(&self) -> Result<String, SchemaError> {
        let mut file = self.parse_stored_text();
        file.extends.clear();
        strip_options(&mut file.options);
        strip_types(&mut file.messages, &mut file.enums);
        for service in &mut file.services {
            strip_options(&mut service.options);
            for method in &mut service.methods {
                strip_options(&mut method.options);
            }
        }
        print_file(&file)
    }

    pub(crate) fn visit_tags(&self, visit: &mut TagVisitor<'_>) -> Result<String, SchemaError> {
        let mut file = self.parse_stored_text();
        visit_messages(&mut file.messages, "", visit)?;
        print_file(&file)
    }
}

fn print_file(file: &ProtoFile) -> Result<String, SchemaError> {
    print::print(file).map_err(|error| SchemaError::new(error.message))
}

fn all_fields_mut(message: &mut MessageDecl) -> impl Iterator<Item = &mut FieldDecl> {
    message.oneofs.iter_mut().flat_map(|oneof| &mut oneof.fields).chain(&mut message.fields)
}

fn strip_types(messages: &mut [MessageDecl], enums: &mut [EnumDecl]) {
    for message in messages {
        message.extends.clear();
        message.extensions.clear();
        strip_options(&mut message.options);
        for oneof in &mut message.oneofs {
            strip_options(&mut oneof.options);
        }
        all_fields_mut(message).for_each(|field| strip_options(&mut field.options));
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
fn strip_options(options: &mut Vec<OptionDecl>) {
    options.retain(|option| !option.is_custom || option.name.starts_with("confluent."));
}

fn visit_messages(
    messages: &mut [MessageDecl],
    scope: &str,
    visit: &mut TagVisitor<'_>,
) -> Result<(), SchemaError> {
    for message in messages {
        let path = qualify(scope, &message.name);
        visit_options(&mut message.options, EntityType::Record, path.clone(), visit)?;
        for field in all_fields_mut(message) {
            visit_options(&mut field.options, EntityType::Field, qualify(&path, &field.name), visit)?;
        }
        visit_messages(&mut message.messages, &path, visit)?;
    }
    Ok(())
}

/// Lets `visit` read and edit the Confluent tags of the message or field at `path`. The tags are in the
/// `confluent.message_meta` or `confluent.field_meta` option, which may have several assignments in `options`.
/// If `visit` changes the tags, this function merges those assignments into one, or removes them if nothing
/// remains.
fn visit_options(
    options: &mut Vec<OptionDecl>,
    entity: EntityType,
    path: String,
    visit: &mut TagVisitor<'_>,
) -> Result<(), SchemaError> {
    let name = match entity {
        EntityType::Record => "confluent.message_meta",
        EntityType::Field => "confluent.field_meta",
    };
    let is_meta = |option: &OptionDecl| option.is_custom && option.name.trim_start_matches('.') == name;
    let mut members = Vec::new();
    for option in options.iter().filter(|option| is_meta(option)) {
        if let OptionValue::Map(entries) = option.expanded_value() {
            members.extend(entries);
        }
    }
    let items = members.extract_if(.., |(key, _)| key == TAGS).flat_map(|(_, value)| value.into_items());
    let original_tags: Vec<String> =
        items.filter_map(|item| if let OptionValue::Text(tag) = item { Some(tag) } else { None }).collect();
    let mut tags = original_tags.clone();
    visit(entity, &[path], &mut tags)?;
    if tags == original_tags {
        return Ok(());
    }
    if !tags.is_empty() {
        members.push((TAGS.to_owned(), OptionValue::List(tags.into_iter().map(OptionValue::Text).collect())));
    }
    options.retain(|option| !is_meta(option));
    if !members.is_empty() {
        options.push(OptionDecl { is_custom: true, ..OptionDecl::standard(name, OptionValue::Map(members)) });
    }
    Ok(())
}
