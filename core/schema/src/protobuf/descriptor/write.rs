//! Converts a syntax tree into a `FileDescriptorProto`. As in Confluent's registry, type names stay as the
//! author wrote them, so that a client that sends the descriptor back is matched to the same schema.

use std::collections::BTreeSet;

use super::{NAME, enum_value, enumeration, field, file, message, method, options, range, service};
use crate::protobuf::ast::{
    Enum, Extend, Field, FieldType, File, ImportKind, Label, Message, NUMBER_MAX, Range, Reserved, Service,
    Setting, Syntax, TypeName, Value, join, map_entry_name, standard_option,
};
use crate::protobuf::builtin;
use crate::protobuf::types::{Type, Types};
use crate::protobuf::wire::Writer;

/// The file name that Confluent writes into every descriptor. Clients replace it.
const FILE_NAME: &str = "default";

/// Encodes `source` as a `FileDescriptorProto`. `types` must be the result of linking `source`.
pub(in crate::protobuf) fn write(source: &File, types: &Types) -> Vec<u8> {
    let is_proto3 = source.syntax == Some(Syntax::Proto3);
    let mut describer = Describer { types, is_proto3, built_in_files: BTreeSet::new() };
    let scope = source.package.as_str();
    let mut body = Writer::default();
    for declared in &source.messages {
        body.message(file::MESSAGE, &describer.message(scope, declared));
    }
    for declared in &source.enums {
        body.message(file::ENUM, &describer.enumeration(declared));
    }
    for declared in &source.services {
        body.message(file::SERVICE, &describer.service(scope, declared));
    }
    describer.extensions(&mut body, file::EXTENSION, scope, &source.extends);
    options::FILE.write(&mut body, &source.options);

    let mut out = named(FILE_NAME);
    if !scope.is_empty() {
        out.text(file::PACKAGE, scope);
    }
    // A client can load the descriptor only if the descriptor imports every file that it needs, no file twice,
    // and no file that does not exist.
    let mut imported = BTreeSet::new();
    for import in source.imports.iter().filter(|import| types.file(&import.path).is_some()) {
        let place = imported.len() as i32;
        if imported.insert(import.path.as_str()) {
            out.text(file::DEPENDENCY, &import.path);
            match import.kind {
                ImportKind::Plain => {}
                ImportKind::Public => body.integer(file::PUBLIC_DEPENDENCY, place),
                ImportKind::Weak => body.integer(file::WEAK_DEPENDENCY, place),
            }
        }
    }
    for forgotten in describer.built_in_files.difference(&imported) {
        out.text(file::DEPENDENCY, forgotten);
    }
    out.0.append(&mut body.0);
    if let Some(syntax) = source.syntax {
        out.text(file::SYNTAX, syntax.name());
    }
    out.0
}

struct Describer<'a> {
    types: &'a Types,
    is_proto3: bool,
    /// The import paths of the built-in files whose types the schema uses.
    built_in_files: BTreeSet<&'a str>,
}

/// The encoded parts that a message's fields and oneofs contribute to the message's descriptor.
#[derive(Default)]
struct Members {
    fields: Writer,
    /// The nested messages that are generated for map fields and groups.
    nested: Writer,
    oneofs: Vec<Writer>,
    /// The names of the message's fields and oneofs, which the name of a synthetic oneof must avoid.
    names: BTreeSet<String>,
}

impl Describer<'_> {
    fn resolve(&mut self, scope: &str, name: &str) -> Type {
        let resolved =
            self.types.resolve(scope, name).expect("the linker has resolved every name of this file");
        let name = self.types.name(resolved).expect("a declared type has a name");
        if builtin::types().named(&name.full) == Some(resolved) {
            self.built_in_files.insert(&name.file);
        }
        resolved
    }

    fn message(&mut self, scope: &str, source: &Message) -> Writer {
        let scope = join(scope, &source.name);
        let mut members = self.members(&scope, source);
        let mut out = named(&source.name);
        out.0.append(&mut members.fields.0);
        for nested in &source.messages {
            out.message(message::NESTED, &self.message(&scope, nested));
        }
        // The generated messages come last, so that the declared messages keep the indexes by which records
        // refer to them.
        out.0.append(&mut members.nested.0);
        for nested in &source.enums {
            out.message(message::ENUM, &self.enumeration(nested));
        }
        for statement in &source.extensions {
            for (place, numbers) in statement.ranges.iter().enumerate() {
                let mut described = half_open(*numbers);
                if place == 0 {
                    options::EXTENSIONS.write(&mut described, &statement.options);
                }
                out.message(message::EXTENSION_RANGE, &described);
            }
        }
        self.extensions(&mut out, message::EXTENSION, &scope, &source.extends);
        options::MESSAGE.write(&mut out, &source.options);
        for oneof in &members.oneofs {
            out.message(message::ONEOF, oneof);
        }
        for reserved in source.reserved.iter().flatten() {
            match reserved {
                Reserved::Numbers(numbers) => out.message(message::RESERVED_RANGE, &half_open(*numbers)),
                Reserved::Name(name) => out.text(message::RESERVED_NAME, name),
            }
        }
        out
    }

    fn members(&mut self, scope: &str, source: &Message) -> Members {
        let mut members = Members::default();
        let oneofs: Vec<_> = source.oneofs.iter().filter(|oneof| !oneof.fields.is_empty()).collect();
        for oneof in &oneofs {
            let mut described = named(&oneof.name);
            options::ONEOF.write(&mut described, &oneof.options);
            members.oneofs.push(described);
            members.names.insert(oneof.name.clone());
            members.names.extend(oneof.fields.iter().map(|member| member.name.clone()));
        }
        members.names.extend(source.fields.iter().map(|member| member.name.clone()));
        for member in &source.fields {
            self.member(&mut members, scope, member, None);
        }
        for (place, oneof) in (0..).zip(oneofs) {
            for member in &oneof.fields {
                self.member(&mut members, scope, member, Some(place));
            }
        }
        members
    }

    fn member(&mut self, members: &mut Members, scope: &str, source: &Field, mut oneof: Option<i32>) {
        if self.is_proto3 && source.label == Some(Label::Optional) {
            // A proto3 `optional` field is the only member of a synthetic oneof. Choose an unused name for the
            // oneof as `protoc` does.
            let mut name = format!("_{}", source.name.strip_prefix('_').unwrap_or(&source.name));
            while !members.names.insert(name.clone()) {
                name.insert(0, 'X');
            }
            oneof = Some(members.oneofs.len() as i32);
            members.oneofs.push(named(&name));
        }
        match &source.field_type {
            FieldType::Single(_) => {}
            FieldType::Map(key, value) => {
                let mut entry = named(&map_entry_name(&source.name));
                for (name, number, of) in [("key", 1, &TypeName::Scalar(*key)), ("value", 2, value)] {
                    let mut described = named(name);
                    described.integer(field::NUMBER, number);
                    described.integer(field::LABEL, Label::Optional as i32);
                    self.field_type(&mut described, scope, of);
                    entry.message(message::FIELD, &described);
                }
                options::MESSAGE
                    .write(&mut entry, &[Setting::standard("map_entry", Value::Word("true".into()))]);
                members.nested.message(message::NESTED, &entry);
            }
            FieldType::Group(fields) => {
                let mut inner = Members::default();
                for member in fields {
                    self.member(&mut inner, scope, member, None);
                }
                let mut group = named(&source.name);
                group.0.append(&mut inner.fields.0);
                group.0.append(&mut inner.nested.0);
                inner.oneofs.iter().for_each(|oneof| group.message(message::ONEOF, oneof));
                members.nested.message(message::NESTED, &group);
            }
        }
        let mut described = self.field(scope, source);
        if let Some(place) = oneof {
            described.integer(field::ONEOF_INDEX, place);
        }
        members.fields.message(message::FIELD, &described);
    }

    fn extensions(&mut self, out: &mut Writer, number: i32, scope: &str, extends: &[Extend]) {
        for extend in extends {
            self.resolve(scope, &extend.extendee);
            for extension in &extend.fields {
                let mut described = self.field(scope, extension);
                described.text(field::EXTENDEE, &extend.extendee);
                out.message(number, &described);
            }
        }
    }

    fn field(&mut self, scope: &str, source: &Field) -> Writer {
        let mut out =
            named(&if source.is_group() { source.name.to_ascii_lowercase() } else { source.name.clone() });
        out.integer(field::NUMBER, source.number);
        let is_map = matches!(source.field_type, FieldType::Map(..));
        let label = if is_map { Label::Repeated } else { source.label.unwrap_or(Label::Optional) };
        out.integer(field::LABEL, label as i32);
        match &source.field_type {
            FieldType::Single(of) => self.field_type(&mut out, scope, of),
            FieldType::Map(..) => {
                out.integer(field::TYPE, field::TYPE_MESSAGE);
                out.text(field::TYPE_NAME, &map_entry_name(&source.name));
            }
            FieldType::Group(_) => {
                out.integer(field::TYPE, field::TYPE_GROUP);
                out.text(field::TYPE_NAME, &source.name);
            }
        }
        if !self.is_proto3
            && let Some(default) = standard_option(&source.options, "default")
        {
            out.text(field::DEFAULT, default);
        }
        options::FIELD.write(&mut out, &source.options);
        if let Some(json_name) = standard_option(&source.options, "json_name") {
            out.text(field::JSON_NAME, json_name);
        }
        if self.is_proto3 && source.label == Some(Label::Optional) {
            out.integer(field::PROTO3_OPTIONAL, 1);
        }
        out
    }

    fn field_type(&mut self, out: &mut Writer, scope: &str, of: &TypeName) {
        match of {
            TypeName::Scalar(scalar) => out.integer(field::TYPE, *scalar as i32),
            TypeName::Named(name) => {
                let is_enum = matches!(self.resolve(scope, name), Type::Enum(_));
                out.integer(field::TYPE, if is_enum { field::TYPE_ENUM } else { field::TYPE_MESSAGE });
                out.text(field::TYPE_NAME, name);
            }
        }
    }

    fn service(&mut self, scope: &str, source: &Service) -> Writer {
        let mut out = named(&source.name);
        for declared in &source.methods {
            let mut described = named(&declared.name);
            for (name, streaming, payload) in [
                (method::INPUT, method::CLIENT_STREAMING, &declared.request),
                (method::OUTPUT, method::SERVER_STREAMING, &declared.response),
            ] {
                self.resolve(scope, &payload.message);
                described.text(name, &payload.message);
                if payload.is_stream {
                    described.integer(streaming, 1);
                }
            }
            options::METHOD.write(&mut described, &declared.options);
            out.message(service::METHOD, &described);
        }
        options::SERVICE.write(&mut out, &source.options);
        out
    }

    fn enumeration(&self, source: &Enum) -> Writer {
        let mut out = named(&source.name);
        // Normalising sorts negative values before zero, but proto3 requires the first value to be zero.
        let zero = source.values.iter().position(|value| value.number == 0);
        let start = if self.is_proto3 { zero.unwrap_or(0) } else { 0 };
        for value in source.values[start..].iter().chain(&source.values[..start]) {
            let mut described = named(&value.name);
            described.integer(enum_value::NUMBER, value.number);
            options::ENUM_VALUE.write(&mut described, &value.options);
            out.message(enumeration::VALUE, &described);
        }
        options::ENUM.write(&mut out, &source.options);
        for reserved in source.reserved.iter().flatten() {
            match reserved {
                Reserved::Numbers(numbers) => {
                    let last = if numbers.to == Some(NUMBER_MAX) { i32::MAX } else { numbers.last() };
                    out.message(enumeration::RESERVED_RANGE, &start_and_end(numbers.first, last));
                }
                Reserved::Name(name) => out.text(enumeration::RESERVED_NAME, name),
            }
        }
        out
    }
}

fn named(name: &str) -> Writer {
    let mut out = Writer::default();
    out.text(NAME, name);
    out
}

fn half_open(numbers: Range) -> Writer {
    start_and_end(numbers.first, numbers.last().saturating_add(1))
}

fn start_and_end(start: i32, end: i32) -> Writer {
    let mut out = Writer::default();
    out.integer(range::START, start);
    out.integer(range::END, end);
    out
}
