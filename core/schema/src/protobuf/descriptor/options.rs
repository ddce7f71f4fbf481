//! Converts options between the syntax tree and a descriptor. As in Confluent's registry, only a fixed set is
//! converted: selected standard options, and Confluent's `meta` options. All other options exist only in
//! `.proto` texts.

use super::read::Part;
use crate::protobuf::ast::{Mistake, Scalar, Setting, Value};
use crate::protobuf::builtin;
use crate::protobuf::types::{Field, MessageId, Type};
use crate::protobuf::wire::{Raw, Writer};

/// The options that are converted to and from a descriptor for one kind of declaration, such as a file, message
/// or field.
pub(super) struct Options {
    /// The number of the `options` field in the declaration's descriptor.
    number: i32,
    /// The fully qualified name of the options message, such as `google.protobuf.FileOptions`.
    message: &'static str,
    /// The space-separated names of the supported options, in the order in which the text printed from a
    /// descriptor lists them.
    names: &'static str,
}

pub(super) const FILE: Options = Options {
    number: 8,
    message: "google.protobuf.FileOptions",
    names: "java_package java_outer_classname java_multiple_files java_generate_equals_and_hash \
            java_string_check_utf8 optimize_for go_package cc_generic_services java_generic_services \
            py_generic_services deprecated cc_enable_arenas objc_class_prefix csharp_namespace swift_prefix \
            php_class_prefix php_namespace php_metadata_namespace ruby_package features confluent.file_meta",
};
pub(super) const MESSAGE: Options = Options {
    number: 7,
    message: "google.protobuf.MessageOptions",
    names: "no_standard_descriptor_accessor deprecated map_entry features confluent.message_meta",
};
pub(super) const FIELD: Options = Options {
    number: 8,
    message: "google.protobuf.FieldOptions",
    names: "ctype packed jstype deprecated debug_redact retention targets edition_defaults features \
            feature_support confluent.field_meta",
};
pub(super) const ONEOF: Options =
    Options { number: 2, message: "google.protobuf.OneofOptions", names: "features" };
pub(super) const EXTENSIONS: Options = Options {
    number: 3,
    message: "google.protobuf.ExtensionRangeOptions",
    names: "declaration features verification",
};
pub(super) const ENUM: Options = Options {
    number: 3,
    message: "google.protobuf.EnumOptions",
    names: "allow_alias deprecated features confluent.enum_meta",
};
pub(super) const ENUM_VALUE: Options = Options {
    number: 3,
    message: "google.protobuf.EnumValueOptions",
    names: "deprecated debug_redact features feature_support confluent.enum_value_meta",
};
pub(super) const SERVICE: Options =
    Options { number: 3, message: "google.protobuf.ServiceOptions", names: "deprecated features" };
pub(super) const METHOD: Options = Options {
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

impl Options {
    fn field(&self, name: &str) -> &'static Field {
        let types = builtin::types();
        let field = if is_custom(name) {
            types.extension_named(name).map(|(_, field)| field)
        } else {
            types.message_named(self.message).and_then(|message| field_named(message, name))
        };
        field.expect("the built-in files declare these options")
    }

    pub(super) fn read(&self, declaration: &Part<'_>) -> Result<Vec<Setting>, Mistake> {
        let bytes = declaration.merged(self.number);
        let mut settings = Vec::new();
        if bytes.is_empty() {
            return Ok(settings);
        }
        let options = Part::new(&bytes)?;
        for name in self.names.split(' ') {
            for value in read_values(&options, self.field(name))? {
                let is_empty_meta = is_custom(name) && value == Value::Map(Vec::new());
                if !is_empty_meta {
                    settings.push(Setting { is_custom: is_custom(name), ..Setting::standard(name, value) });
                }
            }
        }
        Ok(settings)
    }

    pub(super) fn write(&self, declaration: &mut Writer, settings: &[Setting]) {
        let mut options = Writer::default();
        for setting in settings {
            let name = setting.name.trim_start_matches('.');
            if setting.is_custom == is_custom(name) && self.names.split(' ').any(|known| known == name) {
                write_value(&mut options, self.field(name), &setting.whole_value());
            }
        }
        if !options.0.is_empty() {
            declaration.message(self.number, &options);
        }
    }
}

fn field_named(message: MessageId, name: &str) -> Option<&'static Field> {
    builtin::types().message(message).fields.iter().find(|field| field.name == name)
}

/// Reads the values of `field` from an options message: at most one value, unless the field is repeated. The
/// recursion terminates because the types of the supported options are not recursive.
fn read_values(part: &Part<'_>, field: &Field) -> Result<Vec<Value>, Mistake> {
    let mut values = Vec::new();
    match field.value_type {
        Type::Message(id) if field.is_repeated() => {
            for item in part.all_bytes(field.number) {
                values.push(read_message(item, id)?);
            }
        }
        Type::Message(id) => {
            if part.all_bytes(field.number).next().is_some() {
                values.push(read_message(&part.merged(field.number), id)?);
            }
        }
        Type::Scalar(Scalar::String) => values.extend(part.texts(field.number)?.into_iter().map(Value::Text)),
        Type::Scalar(Scalar::Bool) => {
            values.extend(
                part.integers(field.number)?.iter().map(|flag| Value::Word((*flag != 0).to_string())),
            );
        }
        Type::Scalar(_) => {
            values.extend(part.integers(field.number)?.iter().map(|number| Value::Word(number.to_string())));
        }
        Type::Enum(id) => {
            let enumeration = builtin::types().enumeration(id);
            let names =
                part.integers(field.number)?.into_iter().filter_map(|number| enumeration.name_of(number));
            values.extend(names.map(|name| Value::Word(name.to_owned())));
        }
    }
    if !field.is_repeated() {
        values.drain(..values.len().saturating_sub(1));
    }
    Ok(values)
}

fn read_message(bytes: &[u8], id: MessageId) -> Result<Value, Mistake> {
    let part = Part::new(bytes)?;
    let message = builtin::types().message(id);
    let mut entries = Vec::new();
    for field in &message.fields {
        if message.name.full == "google.protobuf.FeatureSet" && field.number > FEATURE_NUMBER_MAX {
            continue;
        }
        let mut values = read_values(&part, field)?;
        if field.is_repeated() && !values.is_empty() {
            entries.push((field.name.clone(), Value::List(values)));
        } else if let Some(value) = values.pop() {
            entries.push((field.name.clone(), value));
        } else if message.is_map_entry {
            entries.push((field.name.clone(), Value::Text(String::new())));
        }
    }
    // For the `precision` and `scale` parameters of a decimal, Confluent prints the value before the key.
    if message.is_map_entry
        && matches!(&entries[0].1, Value::Text(key) if key == "precision" || key == "scale")
    {
        entries.reverse();
    }
    Ok(Value::Map(entries))
}

/// Writes an option's value as `field` of an options message. Skips a value of the wrong type, which a
/// descriptor cannot represent; only the text preserves such a value.
fn write_value(writer: &mut Writer, field: &Field, value: &Value) {
    match (field.value_type, value) {
        (_, Value::List(items)) => items.iter().for_each(|item| write_value(writer, field, item)),
        (Type::Message(id), Value::Map(entries)) => {
            let mut message = Writer::default();
            for (name, value) in entries {
                if let Some(field) = field_named(id, name) {
                    write_value(&mut message, field, value);
                }
            }
            writer.message(field.number, &message);
        }
        (Type::Scalar(Scalar::String), Value::Text(text) | Value::Word(text)) => {
            writer.text(field.number, text);
        }
        (Type::Scalar(Scalar::Bool), Value::Text(word) | Value::Word(word)) => {
            writer.field(field.number, Raw::Varint((word == "true").into()));
        }
        (Type::Scalar(_), Value::Word(word)) => {
            if let Ok(number) = word.parse() {
                writer.integer(field.number, number);
            }
        }
        (Type::Enum(id), Value::Word(name)) => {
            if let Some(number) = builtin::types().enumeration(id).number_of(name) {
                writer.integer(field.number, number);
            }
        }
        _ => {}
    }
}
