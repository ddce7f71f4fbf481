//! Converts a `FileDescriptorProto` into a syntax tree. As in Confluent's registry, the tree preserves
//! everything that the descriptor makes explicit: fully qualified type names, map entry messages, and every
//! `json_name`.

use std::collections::{BTreeMap, BTreeSet};

use super::{NAME, enum_value, enumeration, field, file, message, method, options, range, service};
use crate::protobuf::NESTING_MAX;
use crate::protobuf::ast::{
    Enum, EnumValue, Extend, Extensions, Field, FieldType, File, Import, ImportKind, Label, Message, Method,
    Mistake, Oneof, Payload, Range, Reserved, Scalar, Service, Setting, Syntax, TypeName, Value,
    is_dotted_name, is_identifier,
};
use crate::protobuf::parse::order_field_options;
use crate::protobuf::wire::{self, Malformed, Raw, Reader};

impl From<Malformed> for Mistake {
    fn from(malformed: Malformed) -> Self {
        Self::new(format!("the schema is neither a .proto text nor a descriptor in Base64: {malformed}"))
    }
}

/// The parsed wire fields of one message inside a `FileDescriptorProto`, accessed by field number.
pub(super) struct Part<'a>(Vec<(i32, Raw<'a>)>);

impl<'a> Part<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self, Mistake> {
        Ok(Self(wire::fields(bytes)?))
    }

    pub(super) fn all_bytes(&self, number: i32) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().filter_map(move |field| match *field {
            (found, Raw::Bytes(bytes)) if found == number => Some(bytes),
            _ => None,
        })
    }

    /// Returns the concatenated bytes of all occurrences of field `number`. A non-repeated message field may
    /// occur several times, and concatenating the occurrences merges them.
    pub(super) fn merged(&self, number: i32) -> Vec<u8> {
        self.all_bytes(number).flatten().copied().collect()
    }

    pub(super) fn texts(&self, number: i32) -> Result<Vec<String>, Mistake> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec());
        let texts: Result<_, _> = self.all_bytes(number).map(text).collect();
        texts.map_err(|_| Mistake::new("the descriptor has a text that is not UTF-8"))
    }

    pub(super) fn integers(&self, number: i32) -> Result<Vec<i32>, Mistake> {
        let mut integers = Vec::new();
        for (_, value) in self.0.iter().filter(|field| field.0 == number) {
            match *value {
                Raw::Varint(integer) => integers.push(integer as i32),
                Raw::Bytes(packed) => {
                    let mut reader = Reader(packed);
                    while !reader.is_empty() {
                        integers.push(reader.varint()? as i32);
                    }
                }
                Raw::Fixed64(_) | Raw::Fixed32(_) | Raw::Group(_) => {}
            }
        }
        Ok(integers)
    }

    fn text(&self, number: i32) -> Result<Option<String>, Mistake> {
        Ok(self.texts(number)?.pop())
    }

    fn integer(&self, number: i32) -> Result<i32, Mistake> {
        Ok(self.integers(number)?.pop().unwrap_or(0))
    }

    /// Returns the name in field `number`, or an error if `is_valid` rejects it. Names are printed into the
    /// stored text verbatim, so an unchecked name could inject `.proto` syntax.
    fn checked_name(&self, number: i32, is_valid: fn(&str) -> bool) -> Result<String, Mistake> {
        let name = self.text(number)?.unwrap_or_default();
        if !is_valid(&name) {
            let shown: String = name.chars().take(40).collect();
            return Err(Mistake::new(format!("the descriptor has the invalid name {shown:?}")));
        }
        Ok(name)
    }

    fn name(&self) -> Result<String, Mistake> {
        self.checked_name(NAME, is_identifier)
    }

    fn each<T>(
        &self,
        number: i32,
        read: &dyn Fn(&Part<'a>) -> Result<T, Mistake>,
    ) -> Result<Vec<T>, Mistake> {
        let mut items = Vec::new();
        for bytes in self.all_bytes(number) {
            items.push(read(&Part::new(bytes)?)?);
        }
        Ok(items)
    }
}

pub(in crate::protobuf) fn read(bytes: &[u8]) -> Result<File, Mistake> {
    let part = Part::new(bytes)?;
    // Confluent stores an edition file without a `syntax` statement, which makes it proto2. Its `features` are
    // preserved as options.
    let syntax = part.text(file::SYNTAX)?.as_deref().and_then(Syntax::named);
    let is_known = |number: i32| (NAME..=file::SYNTAX).contains(&number);
    if !part.0.iter().any(|(number, value)| is_known(*number) && matches!(value, Raw::Bytes(_))) {
        return Err(Mistake::new("the schema is neither a .proto text nor a descriptor in Base64"));
    }
    Ok(File {
        syntax,
        package: part.checked_name(file::PACKAGE, |name| name.is_empty() || is_dotted_name(name))?,
        imports: read_imports(&part)?,
        options: options::FILE.read(&part)?,
        messages: part.each(file::MESSAGE, &|part| read_message(part, syntax, 1))?,
        enums: part.each(file::ENUM, &read_enum)?,
        extends: read_extends(&part, file::EXTENSION, syntax)?,
        services: part.each(file::SERVICE, &read_service)?,
    })
}

fn read_imports(part: &Part<'_>) -> Result<Vec<Import>, Mistake> {
    let public = BTreeSet::from_iter(part.integers(file::PUBLIC_DEPENDENCY)?);
    let weak = BTreeSet::from_iter(part.integers(file::WEAK_DEPENDENCY)?);
    let mut imports = Vec::new();
    for (place, path) in (0..).zip(part.texts(file::DEPENDENCY)?) {
        let kind = if public.contains(&place) {
            ImportKind::Public
        } else if weak.contains(&place) {
            ImportKind::Weak
        } else {
            ImportKind::Plain
        };
        imports.push(Import { kind, path });
    }
    imports.sort_by_key(|import| import.kind);
    Ok(imports)
}

fn read_message(part: &Part<'_>, syntax: Option<Syntax>, depth: usize) -> Result<Message, Mistake> {
    if depth > NESTING_MAX {
        return Err(Mistake::new(format!("messages are nested more than {NESTING_MAX} deep")));
    }
    let mut oneofs = part.each(message::ONEOF, &|oneof| {
        Ok(Oneof { name: oneof.name()?, options: options::ONEOF.read(oneof)?, fields: Vec::new() })
    })?;
    let mut fields = Vec::new();
    for bytes in part.all_bytes(message::FIELD) {
        let member = Part::new(bytes)?;
        let mut read = read_field(&member, syntax)?;
        // `protoc` puts each proto3 `optional` field into a synthetic oneof, which does not appear in the text.
        let is_synthetic = member.integer(field::PROTO3_OPTIONAL)? != 0;
        match member.integers(field::ONEOF_INDEX)?.pop() {
            Some(place) if !is_synthetic => {
                let Some(oneof) = usize::try_from(place).ok().and_then(|place| oneofs.get_mut(place)) else {
                    return Err(Mistake::new(format!("the descriptor lacks the oneof of `{}`", read.name)));
                };
                read.label = None;
                oneof.fields.push(read);
            }
            _ => fields.push(read),
        }
    }
    oneofs.retain(|oneof| !oneof.fields.is_empty());
    let half_open = |part: &Part<'_>| {
        Ok(Range::new(part.integer(range::START)?, part.integer(range::END)?.saturating_sub(1)))
    };
    Ok(Message {
        name: part.name()?,
        at: 0,
        reserved: reserved(
            part.each(message::RESERVED_RANGE, &half_open)?,
            part.texts(message::RESERVED_NAME)?,
        ),
        options: options::MESSAGE.read(part)?,
        fields,
        oneofs,
        extensions: part.each(message::EXTENSION_RANGE, &|part| {
            Ok(Extensions { ranges: vec![half_open(part)?], options: options::EXTENSIONS.read(part)? })
        })?,
        extends: read_extends(part, message::EXTENSION, syntax)?,
        messages: part.each(message::NESTED, &|part| read_message(part, syntax, depth + 1))?,
        enums: part.each(message::ENUM, &read_enum)?,
    })
}

fn reserved(ranges: Vec<Range>, names: Vec<String>) -> Vec<Vec<Reserved>> {
    let all = ranges.into_iter().map(Reserved::Numbers).chain(names.into_iter().map(Reserved::Name));
    all.map(|reserved| vec![reserved]).collect()
}

fn read_field(part: &Part<'_>, syntax: Option<Syntax>) -> Result<Field, Mistake> {
    let name = part.name()?;
    let is_proto3 = syntax == Some(Syntax::Proto3);
    let label = match part.integer(field::LABEL)? {
        _ if part.integer(field::PROTO3_OPTIONAL)? != 0 => Some(Label::Optional),
        label if label == Label::Repeated as i32 => Some(Label::Repeated),
        _ if is_proto3 => None,
        label if label == Label::Required as i32 => Some(Label::Required),
        _ => Some(Label::Optional),
    };
    let field_type =
        FieldType::Single(if part.text(field::TYPE_NAME)?.is_some_and(|name| !name.is_empty()) {
            TypeName::Named(part.checked_name(field::TYPE_NAME, is_dotted_name)?)
        } else if let Some(scalar) = Scalar::numbered(part.integer(field::TYPE)?) {
            TypeName::Scalar(scalar)
        } else {
            return Err(Mistake::new(format!("the descriptor gives the field `{name}` no type")));
        });
    let mut options = options::FIELD.read(part)?;
    if !is_proto3 && let Some(default) = part.text(field::DEFAULT)? {
        options.push(Setting::standard("default", Value::Text(default)));
    }
    if let Some(json_name) = part.text(field::JSON_NAME)? {
        options.push(Setting::standard("json_name", Value::Text(json_name)));
    }
    let options = order_field_options(options, &field_type);
    Ok(Field { name, at: 0, number: part.integer(field::NUMBER)?, label, field_type, options })
}

/// Reads the extensions in field `number`. A descriptor lists extensions individually; this function groups
/// them into one `extend` block per extended message.
fn read_extends(part: &Part<'_>, number: i32, syntax: Option<Syntax>) -> Result<Vec<Extend>, Mistake> {
    let mut extends: Vec<Extend> = Vec::new();
    let mut places = BTreeMap::new();
    for bytes in part.all_bytes(number) {
        let extension = Part::new(bytes)?;
        let extendee = extension.checked_name(field::EXTENDEE, is_dotted_name)?;
        let place = *places.entry(extendee.clone()).or_insert(extends.len());
        if place == extends.len() {
            extends.push(Extend { extendee, at: 0, fields: Vec::new() });
        }
        extends[place].fields.push(read_field(&extension, syntax)?);
    }
    Ok(extends)
}

fn read_enum(part: &Part<'_>) -> Result<Enum, Mistake> {
    let ranges = part.each(enumeration::RESERVED_RANGE, &|part| {
        Ok(Range::new(part.integer(range::START)?, part.integer(range::END)?))
    })?;
    let values = part.each(enumeration::VALUE, &|value| {
        let options = options::ENUM_VALUE.read(value)?;
        Ok(EnumValue { name: value.name()?, at: 0, number: value.integer(enum_value::NUMBER)?, options })
    })?;
    let reserved = reserved(ranges, part.texts(enumeration::RESERVED_NAME)?);
    Ok(Enum { name: part.name()?, at: 0, reserved, options: options::ENUM.read(part)?, values })
}

fn read_service(part: &Part<'_>) -> Result<Service, Mistake> {
    let methods = part.each(service::METHOD, &|part| {
        let payload = |name: i32, streaming: i32| -> Result<Payload, Mistake> {
            let message = part.checked_name(name, is_dotted_name)?;
            Ok(Payload { message, is_stream: part.integer(streaming)? != 0 })
        };
        Ok(Method {
            name: part.name()?,
            at: 0,
            request: payload(method::INPUT, method::CLIENT_STREAMING)?,
            response: payload(method::OUTPUT, method::SERVER_STREAMING)?,
            options: options::METHOD.read(part)?,
        })
    })?;
    Ok(Service { name: part.name()?, options: options::SERVICE.read(part)?, methods })
}
