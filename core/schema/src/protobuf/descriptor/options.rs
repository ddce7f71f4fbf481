//! Converts options between the syntax tree and a descriptor. As in Confluent's registry, only a fixed set is
//! converted: selected standard options, and Confluent's `meta` options. All other options exist only in
//! `.proto` texts.

use super::read::DescriptorMessage;
use crate::protobuf::ast::{OptionDecl, OptionValue, ProtoError, Scalar};
use crate::protobuf::builtin;
use crate::protobuf::types::{LinkedField, MessageId, ValueType};
use crate::protobuf::wire::{ProtoWireWriter, WireValue};

/// The options that are converted to and from a descriptor for one kind of declaration, such as a file, message
/// or field.
pub(super) struct SupportedOptions {
    /// The number of the `options` field in the declaration's descriptor.
    number: i32,
    /// The fully qualified name of the options message, such as `google.protobuf.FileOptions`.
    message: &'static str,
    /// The space-separated names of the supported options, in the order in which the text printed from a
    /// descriptor lists them.
    names: &'static str,
}

pub(super) const FILE: SupportedOptions = SupportedOptions {
    number: 8,
    message: "google.protobuf.FileOptions",
    names: "java_package java_outer_classname java_multiple_files java_generate_equals_and_hash \
            java_string_check_utf8 optimize_for go_package cc_generic_services java_generic_services \
            py_generic_services deprecated cc_enable_arenas objc_class_prefix csharp_namespace swift_prefix \
            php_class_prefix php_namespace php_metadata_namespace ruby_package features confluent.file_meta",
};
pub(super) const MESSAGE: SupportedOptions = SupportedOptions {
    number: 7,
    message: "google.protobuf.MessageOptions",
    names: "no_standard_descriptor_accessor deprecated map_entry features confluent.message_meta",
};
pub(super) const FIELD: SupportedOptions = SupportedOptions {
    number: 8,
    message: "google.protobuf.FieldOptions",
    names: "ctype packed jstype deprecated debug_redact retention targets edition_defaults features \
            feature_support confluent.field_meta",
};
pub(super) const ONEOF: SupportedOptions =
    SupportedOptions { number: 2, message: "google.protobuf.OneofOptions", names: "features" };
pub(super) const EXTENSIONS: SupportedOptions = SupportedOptions {
    number: 3,
    message: "google.protobuf.ExtensionRangeOptions",
    names: "declaration features verification",
};
pub(super) const ENUM: SupportedOptions = SupportedOptions {
    number: 3,
    message: "google.protobuf.EnumOptions",
    names: "allow_alias deprecated features confluent.enum_meta",
};
pub(super) const ENUM_VALUE: SupportedOptions = SupportedOptions {
    number: 3,
    message: "google.protobuf.EnumValueOptions",
    names: "deprecated debug_redact features feature_support confluent.enum_value_meta",
};
pub(super) const SERVICE: SupportedOptions =
    SupportedOptions { number: 3, message: "google.protobuf.ServiceOptions", names: "deprecated features" };
pub(super) const METHOD: SupportedOptions = SupportedOptions {
    number: 4,
    message: "google.protobuf.MethodOptions",
    names: "deprecated idempotency_level features",
};

/// The highest field number of `FeatureSet` that is read from a descriptor. Confluent's text contains only the
/// features of edition 2023, and later features do not affect the encoding of records.
const FEATURE_NUMBER_MAX: i32 = 6;

fn is_custom(name: &str) -> bool {
    name.contains('.')
}

impl SupportedOptions {
    fn field(&self, name: &str) -> &'static LinkedField {
        let types = builtin::types();
        let field = if is_custom(name) {
            types.extension_named(name).map(|(_, field)| field)
        } else {
            types.message_named(self.message).and_then(|message| field_named(message, name))
        };
        field.expect("the built-in files declare these options")
    }

    pub(super) fn read(&self, declaration: &DescriptorMessage<'_>) -> Result<Vec<OptionDecl>, ProtoError> {
        let bytes = declaration.merged(self.number);
        let mut declared_options = Vec::new();
        if bytes.is_empty() {
            return Ok(declared_options);
        }
        let options = DescriptorMessage::new(&bytes)?;
        for name in self.names.split(' ') {
            for value in read_values(&options, self.field(name))? {
                let is_empty_meta = is_custom(name) && value == OptionValue::Map(Vec::new());
                if !is_empty_meta {
                    declared_options
                        .push(OptionDecl { is_custom: is_custom(name), ..OptionDecl::standard(name, value) });
                }
            }
        }
        Ok(declared_options)
    }

    pub(super) fn write(&self, declaration: &mut ProtoWireWriter, declared_options: &[OptionDecl]) {
        let mut options = ProtoWireWriter::default();
        for option in declared_options {
            let name = option.name.trim_start_matches('.');
            if option.is_custom == is_custom(name) && self.names.split(' ').any(|known| known == name) {
                write_value(&mut options, self.field(name), &option.expanded_value());
            }
        }
        if !options.0.is_empty() {
            declaration.write_message(self.number, &options);
        }
    }
}

fn field_named(message: MessageId, name: &str) -> Option<&'static LinkedField> {
    builtin::types().message(message).fields.iter().find(|field| field.name == name)
}

/// Reads the values of `field` from an options message: at most one value, unless the field is repeated. The
/// recursion terminates because the types of the supported options are not recursive.
fn read_values(
    descriptor: &DescriptorMessage<'_>,
    field: &LinkedField,
) -> Result<Vec<OptionValue>, ProtoError> {
    let mut values = Vec::new();
    match field.value_type {
        ValueType::Message(id) if field.is_repeated() => {
            for item in descriptor.all_bytes(field.number) {
                values.push(read_message(item, id)?);
            }
        }
        ValueType::Message(id) => {
            if descriptor.all_bytes(field.number).next().is_some() {
                values.push(read_message(&descriptor.merged(field.number), id)?);
            }
        }
        ValueType::Scalar(Scalar::String) => {
            values.extend(descriptor.texts(field.number)?.into_iter().map(OptionValue::Text));
        }
        ValueType::Scalar(Scalar::Bool) => {
            values.extend(
                descriptor
                    .integers(field.number)?
                    .iter()
                    .map(|flag| OptionValue::Literal((*flag != 0).to_string())),
            );
        }
        ValueType::Scalar(_) => {
            values.extend(
                descriptor
                    .integers(field.number)?
                    .iter()
                    .map(|number| OptionValue::Literal(number.to_string())),
            );
        }
        ValueType::Enum(id) => {
            let enumeration = builtin::types().enumeration(id);
            let names = descriptor
                .integers(field.number)?
                .into_iter()
                .filter_map(|number| enumeration.name_of(number));
            values.extend(names.map(|name| OptionValue::Literal(name.to_owned())));
        }
    }
    if !field.is_repeated() {
        values.drain(..values.len().saturating_sub(1));
    }
    Ok(values)
}

fn read_message(bytes: &[u8], id: MessageId) -> Result<OptionValue, ProtoError> {
    let descriptor = DescriptorMessage::new(bytes)?;
    let message = builtin::types().message(id);
    let mut entries = Vec::new();
    for field in &message.fields {
        if message.name.full == "google.protobuf.FeatureSet" && field.number > FEATURE_NUMBER_MAX {
            continue;
        }
        let mut values = read_values(&descriptor, field)?;
        if field.is_repeated() && !values.is_empty() {
            entries.push((field.name.clone(), OptionValue::List(values)));
        } else if let Some(value) = values.pop() {
            entries.push((field.name.clone(), value));
        } else if message.is_map_entry {
            entries.push((field.name.clone(), OptionValue::Text(String::new())));
        }
    }
    // For the `precision` and `scale` parameters of a decimal, Confluent prints the value before the key.
    if message.is_map_entry
        && matches!(&entries[0].1, OptionValue::Text(key) if key == "precision" || key == "scale")
    {
        entries.reverse();
    }
    Ok(OptionValue::Map(entries))
}

/// Writes an option's value as `field` of an options message. Skips a value that cannot be converted to the
/// field's type; only the schema's text preserves such a value. For a boolean field, any string or literal
/// other than `true` is written as `false`.
fn write_value(writer: &mut ProtoWireWriter, field: &LinkedField, value: &OptionValue) {
    match (field.value_type, value) {
        (_, OptionValue::List(items)) => items.iter().for_each(|item| write_value(writer, field, item)),
        (ValueType::Message(id), OptionValue::Map(entries)) => {
            let mut message = ProtoWireWriter::default();
            for (name, value) in entries {
                if let Some(field) = field_named(id, name) {
                    write_value(&mut message, field, value);
                }
            }
            writer.write_message(field.number, &message);
        }
        (ValueType::Scalar(Scalar::String), OptionValue::Text(text) | OptionValue::Literal(text)) => {
            writer.write_text(field.number, text);
        }
        (ValueType::Scalar(Scalar::Bool), OptionValue::Text(literal) | OptionValue::Literal(literal)) => {
            writer.write_field(field.number, WireValue::Varint((literal == "true").into()));
        }
        (ValueType::Scalar(_), OptionValue::Literal(literal)) => {
            if let Ok(number) = literal.parse() {
                writer.write_integer(field.number, number);
            }
        }
        (ValueType::Enum(id), OptionValue::Literal(name)) => {
            if let Some(number) = builtin::types().enumeration(id).number_of(name) {
                writer.write_integer(field.number, number);
            }
        }
        _ => {}
    }
}
