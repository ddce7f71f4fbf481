//! Converts a syntax tree into a `FileDescriptorProto`. As in Confluent's registry, type names stay as the
//! author wrote them, so that a client that sends the descriptor back is matched to the same schema.

use std::collections::BTreeSet;

use super::{NAME, enum_value, enumeration, field, file, message, method, options, range, service};
use crate::protobuf::ast::{
    EnumDecl, ExtendBlock, FIELD_NUMBER_MAX, FieldDecl, FieldType, ImportKind, Label, MessageDecl,
    NumberRange, OptionDecl, OptionValue, ProtoFile, ReservedItem, ServiceDecl, Syntax, TypeName,
    map_entry_name, qualify, standard_option,
};
use crate::protobuf::builtin;
use crate::protobuf::types::{TypeTable, ValueType};
use crate::protobuf::wire::ProtoWireWriter;

/// The file name that Confluent writes into every descriptor. Clients replace it.
const FILE_NAME: &str = "default";

/// Encodes `source` as a `FileDescriptorProto`. `types` must be the result of linking `source`.
pub(in crate::protobuf) fn write(source: &ProtoFile, types: &TypeTable) -> Vec<u8> {
    let is_proto3 = source.syntax == Some(Syntax::Proto3);
    let mut builder = DescriptorBuilder { types, is_proto3, built_in_files: BTreeSet::new() };
    let scope = source.package.as_str();
    let mut body = ProtoWireWriter::default();
    for declared in &source.messages {
        body.write_message(file::MESSAGE, &builder.encode_message(scope, declared));
    }
    for declared in &source.enums {
        body.write_message(file::ENUM, &builder.encode_enum(declared));
    }
    for declared in &source.services {
        body.write_message(file::SERVICE, &builder.encode_service(scope, declared));
    }
    builder.write_extensions(&mut body, file::EXTENSION, scope, &source.extends);
    options::FILE.write(&mut body, &source.options);

    let mut out = named_descriptor(FILE_NAME);
    if !scope.is_empty() {
        out.write_text(file::PACKAGE, scope);
    }
    // A client can load the descriptor only if the descriptor imports every file that it needs, no file twice,
    // and no file that does not exist.
    let mut imported = BTreeSet::new();
    for import in source.imports.iter().filter(|import| types.file(&import.path).is_some()) {
        let index = imported.len() as i32;
        if imported.insert(import.path.as_str()) {
            out.write_text(file::DEPENDENCY, &import.path);
            match import.kind {
                ImportKind::Plain => {}
                ImportKind::Public => body.write_integer(file::PUBLIC_DEPENDENCY, index),
                ImportKind::Weak => body.write_integer(file::WEAK_DEPENDENCY, index),
            }
        }
    }
    for missing_import in builder.built_in_files.difference(&imported) {
        out.write_text(file::DEPENDENCY, missing_import);
    }
    out.0.append(&mut body.0);
    if let Some(syntax) = source.syntax {
        out.write_text(file::SYNTAX, syntax.name());
    }
    out.0
}

struct DescriptorBuilder<'a> {
    types: &'a TypeTable,
    is_proto3: bool,
    /// The import paths of the built-in files whose types the schema uses. The descriptor lists them as
    /// dependencies even if the schema does not import them, because clients could not load it otherwise.
    built_in_files: BTreeSet<&'a str>,
}

/// The encoded parts that a message's fields and oneofs contribute to the message's descriptor.
#[derive(Default)]
struct EncodedMembers {
    fields: ProtoWireWriter,
    /// The nested messages that are generated for map fields and groups.
    nested: ProtoWireWriter,
    oneofs: Vec<ProtoWireWriter>,
    /// The names of the message's fields and oneofs, which the name of a synthetic oneof must avoid.
    names: BTreeSet<String>,
}

impl DescriptorBuilder<'_> {
    fn resolve(&mut self, scope: &str, name: &str) -> ValueType {
        let resolved =
            self.types.resolve(scope, name).expect("the linker has resolved every name of this file");
        let name = self.types.name(resolved).expect("a declared type has a name");
        if builtin::types().type_named(&name.full) == Some(resolved) {
            self.built_in_files.insert(&name.file);
        }
        resolved
    }

    fn encode_message(&mut self, scope: &str, source: &MessageDecl) -> ProtoWireWriter {
        let scope = qualify(scope, &source.name);
        let mut members = self.encode_members(&scope, source);
        let mut out = named_descriptor(&source.name);
        out.0.append(&mut members.fields.0);
        for nested in &source.messages {
            out.write_message(message::NESTED, &self.encode_message(&scope, nested));
        }
        // The generated messages come last, so that the declared messages keep the indexes by which records
        // refer to them.
        out.0.append(&mut members.nested.0);
        for nested in &source.enums {
            out.write_message(message::ENUM, &self.encode_enum(nested));
        }
        for statement in &source.extensions {
            for (index, numbers) in statement.ranges.iter().enumerate() {
                let mut descriptor = encode_half_open_range(*numbers);
                if index == 0 {
                    options::EXTENSIONS.write(&mut descriptor, &statement.options);
                }
                out.write_message(message::EXTENSION_RANGE, &descriptor);
            }
        }
        self.write_extensions(&mut out, message::EXTENSION, &scope, &source.extends);
        options::MESSAGE.write(&mut out, &source.options);
        for oneof in &members.oneofs {
            out.write_message(message::ONEOF, oneof);
        }
        for reserved in source.reserved.iter().flatten() {
            match reserved {
                ReservedItem::Numbers(numbers) => {
                    out.write_message(message::RESERVED_RANGE, &encode_half_open_range(*numbers));
                }
                ReservedItem::Name(name) => out.write_text(message::RESERVED_NAME, name),
            }
        }
        out
    }

    fn encode_members(&mut self, scope: &str, source: &MessageDecl) -> EncodedMembers {
        let mut members = EncodedMembers::default();
        let oneofs: Vec<_> = source.oneofs.iter().filter(|oneof| !oneof.fields.is_empty()).collect();
        for oneof in &oneofs {
            let mut descriptor = named_descriptor(&oneof.name);
            options::ONEOF.write(&mut descriptor, &oneof.options);
            members.oneofs.push(descriptor);
            members.names.insert(oneof.name.clone());
            members.names.extend(oneof.fields.iter().map(|member| member.name.clone()));
        }
        members.names.extend(source.fields.iter().map(|member| member.name.clone()));
        for member in &source.fields {
            self.add_member(&mut members, scope, member, None);
        }
        for (index, oneof) in (0..).zip(oneofs) {
            for member in &oneof.fields {
                self.add_member(&mut members, scope, member, Some(index));
            }
        }
        members
    }

    fn add_member(
        &mut self,
        members: &mut EncodedMembers,
        scope: &str,
        source: &FieldDecl,
        mut oneof: Option<i32>,
    ) {
        if self.is_proto3 && source.label == Some(Label::Optional) {
            // A proto3 `optional` field is the only member of a synthetic oneof. Choose an unused name for the
            // oneof as `protoc` does.
            let mut name = format!("_{}", source.name.strip_prefix('_').unwrap_or(&source.name));
            while !members.names.insert(name.clone()) {
                name.insert(0, 'X');
            }
            oneof = Some(members.oneofs.len() as i32);
            members.oneofs.push(named_descriptor(&name));
        }
        match &source.field_type {
            FieldType::Single(_) => {}
            FieldType::Map(key, value) => {
                let mut entry = named_descriptor(&map_entry_name(&source.name));
                for (name, number, type_name) in [("key", 1, &TypeName::Scalar(*key)), ("value", 2, value)] {
                    let mut descriptor = named_descriptor(name);
                    descriptor.write_integer(field::NUMBER, number);
                    descriptor.write_integer(field::LABEL, Label::Optional as i32);
                    self.write_field_type(&mut descriptor, scope, type_name);
                    entry.write_message(message::FIELD, &descriptor);
                }
                options::MESSAGE.write(
                    &mut entry,
                    &[OptionDecl::standard("map_entry", OptionValue::Literal("true".into()))],
                );
                members.nested.write_message(message::NESTED, &entry);
            }
            FieldType::Group(fields) => {
                let mut inner = EncodedMembers::default();
                for member in fields {
                    self.add_member(&mut inner, scope, member, None);
                }
                let mut group = named_descriptor(&source.name);
                group.0.append(&mut inner.fields.0);
                group.0.append(&mut inner.nested.0);
                inner.oneofs.iter().for_each(|oneof| group.write_message(message::ONEOF, oneof));
                members.nested.write_message(message::NESTED, &group);
            }
        }
        let mut descriptor = self.encode_field(scope, source);
        if let Some(index) = oneof {
            descriptor.write_integer(field::ONEOF_INDEX, index);
        }
        members.fields.write_message(message::FIELD, &descriptor);
    }

    fn write_extensions(
        &mut self,
        out: &mut ProtoWireWriter,
        number: i32,
        scope: &str,
        extends: &[ExtendBlock],
    ) {
        for extend in extends {
            self.resolve(scope, &extend.extendee);
            for extension in &extend.fields {
                let mut descriptor = self.encode_field(scope, extension);
                descriptor.write_text(field::EXTENDEE, &extend.extendee);
                out.write_message(number, &descriptor);
            }
        }
    }

    fn encode_field(&mut self, scope: &str, source: &FieldDecl) -> ProtoWireWriter {
        let mut out = named_descriptor(&if source.is_group() {
            source.name.to_ascii_lowercase()
        } else {
            source.name.clone()
        });
        out.write_integer(field::NUMBER, source.number);
        let is_map = matches!(source.field_type, FieldType::Map(..));
        let label = if is_map { Label::Repeated } else { source.label.unwrap_or(Label::Optional) };
        out.write_integer(field::LABEL, label as i32);
        match &source.field_type {
            FieldType::Single(type_name) => self.write_field_type(&mut out, scope, type_name),
            FieldType::Map(..) => {
                out.write_integer(field::TYPE, field::TYPE_MESSAGE);
                out.write_text(field::TYPE_NAME, &map_entry_name(&source.name));
            }
            FieldType::Group(_) => {
                out.write_integer(field::TYPE, field::TYPE_GROUP);
                out.write_text(field::TYPE_NAME, &source.name);
            }
        }
        if !self.is_proto3
            && let Some(default) = standard_option(&source.options, "default")
        {
            out.write_text(field::DEFAULT, default);
        }
        options::FIELD.write(&mut out, &source.options);
        if let Some(json_name) = standard_option(&source.options, "json_name") {
            out.write_text(field::JSON_NAME, json_name);
        }
        if self.is_proto3 && source.label == Some(Label::Optional) {
            out.write_integer(field::PROTO3_OPTIONAL, 1);
        }
        out
    }

    fn write_field_type(&mut self, out: &mut ProtoWireWriter, scope: &str, type_name: &TypeName) {
        match type_name {
            TypeName::Scalar(scalar) => out.write_integer(field::TYPE, *scalar as i32),
            TypeName::Named(name) => {
                let is_enum = matches!(self.resolve(scope, name), ValueType::Enum(_));
                out.write_integer(field::TYPE, if is_enum { field::TYPE_ENUM } else { field::TYPE_MESSAGE });
                out.write_text(field::TYPE_NAME, name);
            }
        }
    }

    fn encode_service(&mut self, scope: &str, source: &ServiceDecl) -> ProtoWireWriter {
        let mut out = named_descriptor(&source.name);
        for declared in &source.methods {
            let mut descriptor = named_descriptor(&declared.name);
            for (name, streaming, payload) in [
                (method::INPUT, method::CLIENT_STREAMING, &declared.request),
                (method::OUTPUT, method::SERVER_STREAMING, &declared.response),
            ] {
                self.resolve(scope, &payload.message);
                descriptor.write_text(name, &payload.message);
                if payload.is_stream {
                    descriptor.write_integer(streaming, 1);
                }
            }
            options::METHOD.write(&mut descriptor, &declared.options);
            out.write_message(service::METHOD, &descriptor);
        }
        options::SERVICE.write(&mut out, &source.options);
        out
    }

    fn encode_enum(&self, source: &EnumDecl) -> ProtoWireWriter {
        let mut out = named_descriptor(&source.name);
        // Normalising sorts negative values before zero, but proto3 requires the first value to be zero.
        let zero = source.values.iter().position(|value| value.number == 0);
        let start = if self.is_proto3 { zero.unwrap_or(0) } else { 0 };
        for value in source.values[start..].iter().chain(&source.values[..start]) {
            let mut descriptor = named_descriptor(&value.name);
            descriptor.write_integer(enum_value::NUMBER, value.number);
            options::ENUM_VALUE.write(&mut descriptor, &value.options);
            out.write_message(enumeration::VALUE, &descriptor);
        }
        options::ENUM.write(&mut out, &source.options);
        for reserved in source.reserved.iter().flatten() {
            match reserved {
                ReservedItem::Numbers(numbers) => {
                    let last = if numbers.to == Some(FIELD_NUMBER_MAX) { i32::MAX } else { numbers.last() };
                    out.write_message(enumeration::RESERVED_RANGE, &encode_range(numbers.first, last));
                }
                ReservedItem::Name(name) => out.write_text(enumeration::RESERVED_NAME, name),
            }
        }
        out
    }
}

fn named_descriptor(name: &str) -> ProtoWireWriter {
    let mut out = ProtoWireWriter::default();
    out.write_text(NAME, name);
    out
}

fn encode_half_open_range(numbers: NumberRange) -> ProtoWireWriter {
    encode_range(numbers.first, numbers.last().saturating_add(1))
}

fn encode_range(start: i32, end: i32) -> ProtoWireWriter {
    let mut out = ProtoWireWriter::default();
    out.write_integer(range::START, start);
    out.write_integer(range::END, end);
    out
}
