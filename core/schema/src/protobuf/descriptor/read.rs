//! Converts a `FileDescriptorProto` into a syntax tree. As in Confluent's registry, the tree preserves
//! everything that the descriptor makes explicit: fully qualified type names, map entry messages, and every
//! `json_name`.

use std::collections::{BTreeMap, BTreeSet};

use super::{NAME, enum_value, enumeration, field, file, message, method, options, range, service};
use crate::protobuf::NESTING_MAX;
use crate::protobuf::ast::{
    EnumDecl, EnumValueDecl, ExtendBlock, ExtensionsStatement, FieldDecl, FieldType, Import, ImportKind,
    Label, MessageDecl, MethodDecl, MethodPayload, NumberRange, OneofDecl, OptionDecl, OptionValue,
    ProtoError, ProtoFile, ReservedItem, Scalar, ServiceDecl, Syntax, TypeName, is_dotted_name,
    is_identifier,
};
use crate::protobuf::parse::order_field_options;
use crate::protobuf::wire::{self, ProtoWireError, ProtoWireReader, WireValue};

impl From<ProtoWireError> for ProtoError {
    fn from(error: ProtoWireError) -> Self {
        Self::new(format!("the schema is neither a .proto text nor a descriptor in Base64: {error}"))
    }
}

/// The parsed wire fields of one message inside a `FileDescriptorProto`, accessed by field number.
pub(super) struct DescriptorMessage<'a>(Vec<(i32, WireValue<'a>)>);

impl<'a> DescriptorMessage<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self, ProtoError> {
        Ok(Self(wire::read_fields(bytes)?))
    }

    pub(super) fn all_bytes(&self, number: i32) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().filter_map(move |field| match *field {
            (field_number, WireValue::Bytes(bytes)) if field_number == number => Some(bytes),
            _ => None,
        })
    }

    /// Returns the concatenated bytes of all occurrences of field `number`. A non-repeated message field may
    /// occur several times, and concatenating the occurrences merges them.
    pub(super) fn merged(&self, number: i32) -> Vec<u8> {
        self.all_bytes(number).flatten().copied().collect()
    }

    pub(super) fn texts(&self, number: i32) -> Result<Vec<String>, ProtoError> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec());
        let texts: Result<_, _> = self.all_bytes(number).map(text).collect();
        texts.map_err(|_| ProtoError::new("the descriptor has a text that is not UTF-8"))
    }

    pub(super) fn integers(&self, number: i32) -> Result<Vec<i32>, ProtoError> {
        let mut integers = Vec::new();
        for (_, value) in self.0.iter().filter(|field| field.0 == number) {
            match *value {
                WireValue::Varint(integer) => integers.push(integer as i32),
                WireValue::Bytes(packed) => {
                    let mut reader = ProtoWireReader(packed);
                    while !reader.is_empty() {
                        integers.push(reader.read_varint()? as i32);
                    }
                }
                WireValue::Fixed64(_) | WireValue::Fixed32(_) | WireValue::Group(_) => {}
            }
        }
        Ok(integers)
    }

    fn text(&self, number: i32) -> Result<Option<String>, ProtoError> {
        Ok(self.texts(number)?.pop())
    }

    fn integer(&self, number: i32) -> Result<i32, ProtoError> {
        Ok(self.integers(number)?.pop().unwrap_or(0))
    }

    /// Returns the name in field `number`, or an error if `is_valid` rejects it. Names are printed into the
    /// stored text verbatim, so an unchecked name could inject `.proto` syntax.
    fn checked_name(&self, number: i32, is_valid: fn(&str) -> bool) -> Result<String, ProtoError> {
        let name = self.text(number)?.unwrap_or_default();
        if !is_valid(&name) {
            let truncated: String = name.chars().take(40).collect();
            return Err(ProtoError::new(format!("the descriptor has the invalid name {truncated:?}")));
        }
        Ok(name)
    }

    fn name(&self) -> Result<String, ProtoError> {
        self.checked_name(NAME, is_identifier)
    }

    fn read_each<T>(
        &self,
        number: i32,
        read: &dyn Fn(&DescriptorMessage<'a>) -> Result<T, ProtoError>,
    ) -> Result<Vec<T>, ProtoError> {
        let mut items = Vec::new();
        for bytes in self.all_bytes(number) {
            items.push(read(&DescriptorMessage::new(bytes)?)?);
        }
        Ok(items)
    }
}

pub(in crate::protobuf) fn read(bytes: &[u8]) -> Result<ProtoFile, ProtoError> {
    let descriptor = DescriptorMessage::new(bytes)?;
    // Confluent stores an edition file without a `syntax` statement, which makes it proto2. Its `features` are
    // preserved as options.
    let syntax = descriptor.text(file::SYNTAX)?.as_deref().and_then(Syntax::from_name);
    let is_known = |number: i32| (NAME..=file::SYNTAX).contains(&number);
    if !descriptor.0.iter().any(|(number, value)| is_known(*number) && matches!(value, WireValue::Bytes(_))) {
        return Err(ProtoError::new("the schema is neither a .proto text nor a descriptor in Base64"));
    }
    Ok(ProtoFile {
        syntax,
        package: descriptor.checked_name(file::PACKAGE, |name| name.is_empty() || is_dotted_name(name))?,
        imports: read_imports(&descriptor)?,
        options: options::FILE.read(&descriptor)?,
        messages: descriptor.read_each(file::MESSAGE, &|descriptor| read_message(descriptor, syntax, 1))?,
        enums: descriptor.read_each(file::ENUM, &read_enum)?,
        extends: read_extends(&descriptor, file::EXTENSION, syntax)?,
        services: descriptor.read_each(file::SERVICE, &read_service)?,
    })
}

fn read_imports(descriptor: &DescriptorMessage<'_>) -> Result<Vec<Import>, ProtoError> {
    let public = BTreeSet::from_iter(descriptor.integers(file::PUBLIC_DEPENDENCY)?);
    let weak = BTreeSet::from_iter(descriptor.integers(file::WEAK_DEPENDENCY)?);
    let mut imports = Vec::new();
    for (index, path) in (0..).zip(descriptor.texts(file::DEPENDENCY)?) {
        let kind = if public.contains(&index) {
            ImportKind::Public
        } else if weak.contains(&index) {
            ImportKind::Weak
        } else {
            ImportKind::Plain
        };
        imports.push(Import { kind, path });
    }
    imports.sort_by_key(|import| import.kind);
    Ok(imports)
}

fn read_message(
    descriptor: &DescriptorMessage<'_>,
    syntax: Option<Syntax>,
    depth: usize,
) -> Result<MessageDecl, ProtoError> {
    if depth > NESTING_MAX {
        return Err(ProtoError::new(format!("messages are nested more than {NESTING_MAX} deep")));
    }
    let mut oneofs = descriptor.read_each(message::ONEOF, &|oneof| {
        Ok(OneofDecl { name: oneof.name()?, options: options::ONEOF.read(oneof)?, fields: Vec::new() })
    })?;
    let mut fields = Vec::new();
    for bytes in descriptor.all_bytes(message::FIELD) {
        let member = DescriptorMessage::new(bytes)?;
        let mut parsed_field = read_field(&member, syntax)?;
        // `protoc` puts each proto3 `optional` field into a synthetic oneof, which does not appear in the text.
        let is_synthetic = member.integer(field::PROTO3_OPTIONAL)? != 0;
        match member.integers(field::ONEOF_INDEX)?.pop() {
            Some(index) if !is_synthetic => {
                let Some(oneof) = usize::try_from(index).ok().and_then(|index| oneofs.get_mut(index)) else {
                    return Err(ProtoError::new(format!(
                        "the descriptor lacks the oneof of `{}`",
                        parsed_field.name
                    )));
                };
                parsed_field.label = None;
                oneof.fields.push(parsed_field);
            }
            _ => fields.push(parsed_field),
        }
    }
    oneofs.retain(|oneof| !oneof.fields.is_empty());
    let half_open = |descriptor: &DescriptorMessage<'_>| {
        Ok(NumberRange::new(
            descriptor.integer(range::START)?,
            descriptor.integer(range::END)?.saturating_sub(1),
        ))
    };
    Ok(MessageDecl {
        name: descriptor.name()?,
        offset: 0,
        reserved: reserved_statements(
            descriptor.read_each(message::RESERVED_RANGE, &half_open)?,
            descriptor.texts(message::RESERVED_NAME)?,
        ),
        options: options::MESSAGE.read(descriptor)?,
        fields,
        oneofs,
        extensions: descriptor.read_each(message::EXTENSION_RANGE, &|descriptor| {
            Ok(ExtensionsStatement {
                ranges: vec![half_open(descriptor)?],
                options: options::EXTENSIONS.read(descriptor)?,
            })
        })?,
        extends: read_extends(descriptor, message::EXTENSION, syntax)?,
        messages: descriptor
            .read_each(message::NESTED, &|descriptor| read_message(descriptor, syntax, depth + 1))?,
        enums: descriptor.read_each(message::ENUM, &read_enum)?,
    })
}

fn reserved_statements(ranges: Vec<NumberRange>, names: Vec<String>) -> Vec<Vec<ReservedItem>> {
    let all = ranges.into_iter().map(ReservedItem::Numbers).chain(names.into_iter().map(ReservedItem::Name));
    all.map(|reserved| vec![reserved]).collect()
}

fn read_field(descriptor: &DescriptorMessage<'_>, syntax: Option<Syntax>) -> Result<FieldDecl, ProtoError> {
    let name = descriptor.name()?;
    let is_proto3 = syntax == Some(Syntax::Proto3);
    let label = match descriptor.integer(field::LABEL)? {
        _ if descriptor.integer(field::PROTO3_OPTIONAL)? != 0 => Some(Label::Optional),
        label if label == Label::Repeated as i32 => Some(Label::Repeated),
        _ if is_proto3 => None,
        label if label == Label::Required as i32 => Some(Label::Required),
        _ => Some(Label::Optional),
    };
    let field_type =
        FieldType::Single(if descriptor.text(field::TYPE_NAME)?.is_some_and(|name| !name.is_empty()) {
            TypeName::Named(descriptor.checked_name(field::TYPE_NAME, is_dotted_name)?)
        } else if let Some(scalar) = Scalar::from_type_number(descriptor.integer(field::TYPE)?) {
            TypeName::Scalar(scalar)
        } else {
            return Err(ProtoError::new(format!("the descriptor gives the field `{name}` no type")));
        });
    let mut options = options::FIELD.read(descriptor)?;
    if !is_proto3 && let Some(default) = descriptor.text(field::DEFAULT)? {
        options.push(OptionDecl::standard("default", OptionValue::Text(default)));
    }
    if let Some(json_name) = descriptor.text(field::JSON_NAME)? {
        options.push(OptionDecl::standard("json_name", OptionValue::Text(json_name)));
    }
    let options = order_field_options(options, &field_type);
    Ok(FieldDecl { name, offset: 0, number: descriptor.integer(field::NUMBER)?, label, field_type, options })
}

/// Reads the extensions in field `number`. A descriptor lists extensions individually; this function groups
/// them into one `extend` block per extended message.
fn read_extends(
    descriptor: &DescriptorMessage<'_>,
    number: i32,
    syntax: Option<Syntax>,
) -> Result<Vec<ExtendBlock>, ProtoError> {
    let mut extends: Vec<ExtendBlock> = Vec::new();
    let mut index_by_extendee = BTreeMap::new();
    for bytes in descriptor.all_bytes(number) {
        let extension = DescriptorMessage::new(bytes)?;
        let extendee = extension.checked_name(field::EXTENDEE, is_dotted_name)?;
        let index = *index_by_extendee.entry(extendee.clone()).or_insert(extends.len());
        if index == extends.len() {
            extends.push(ExtendBlock { extendee, offset: 0, fields: Vec::new() });
        }
        extends[index].fields.push(read_field(&extension, syntax)?);
    }
    Ok(extends)
}

fn read_enum(descriptor: &DescriptorMessage<'_>) -> Result<EnumDecl, ProtoError> {
    let ranges = descriptor.read_each(enumeration::RESERVED_RANGE, &|descriptor| {
        Ok(NumberRange::new(descriptor.integer(range::START)?, descriptor.integer(range::END)?))
    })?;
    let values = descriptor.read_each(enumeration::VALUE, &|value| {
        let options = options::ENUM_VALUE.read(value)?;
        Ok(EnumValueDecl {
            name: value.name()?,
            offset: 0,
            number: value.integer(enum_value::NUMBER)?,
            options,
        })
    })?;
    let reserved = reserved_statements(ranges, descriptor.texts(enumeration::RESERVED_NAME)?);
    Ok(EnumDecl {
        name: descriptor.name()?,
        offset: 0,
        reserved,
        options: options::ENUM.read(descriptor)?,
        values,
    })
}

fn read_service(descriptor: &DescriptorMessage<'_>) -> Result<ServiceDecl, ProtoError> {
    let methods = descriptor.read_each(service::METHOD, &|descriptor| {
        let payload = |name: i32, streaming: i32| -> Result<MethodPayload, ProtoError> {
            let message = descriptor.checked_name(name, is_dotted_name)?;
            Ok(MethodPayload { message, is_stream: descriptor.integer(streaming)? != 0 })
        };
        Ok(MethodDecl {
            name: descriptor.name()?,
            offset: 0,
            request: payload(method::INPUT, method::CLIENT_STREAMING)?,
            response: payload(method::OUTPUT, method::SERVER_STREAMING)?,
            options: options::METHOD.read(descriptor)?,
        })
    })?;
    Ok(ServiceDecl { name: descriptor.name()?, options: options::SERVICE.read(descriptor)?, methods })
}
