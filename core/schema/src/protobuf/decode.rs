//! Decodes Protobuf records to JSON. The output follows Protobuf's JSON mapping, by default with the field
//! names of the schema.
//!
//! The standard mapping drops or rejects some content that a record can contain. This module prints that
//! content in a form that `encode` accepts:
//! - An unknown field uses its number as the key: `"#7":[{"varint":"5"}]`.
//! - An `Any` whose type is not in the schema has its bytes under `"@value"`.
//! - A well-known type whose content has no special JSON representation is printed like any other message.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::ast::Scalar;
use super::types::{Field, MessageId, Type, Types};
use super::well_known::{self, WellKnown};
use super::wire::{Malformed, Raw, Reader, WireType, unzigzag};
use super::{RECORD_DEPTH_MAX, groups, prepend};
use crate::Undecodable;
use crate::json::{shortened, write_string};
use crate::limits::RECORD_BYTES_MAX;

/// Selects which fields the decoded JSON contains, and how it names them.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Dialect {
    /// Prints only the fields that are present in the record.
    Sparse,
    /// Prints the fields that are present, and the scalar fields that writers omit when their value is zero.
    WithZeros,
    /// Like `WithZeros`, but also prints empty lists and maps, and uses the JSON names of fields, such as
    /// `riderId`.
    Standard,
}

pub(super) fn decode(
    types: &Types,
    message: MessageId,
    bytes: &[u8],
    dialect: Dialect,
) -> Result<String, Undecodable> {
    let mut decoder = Decoder { types, out: String::with_capacity(2 * bytes.len()), depth: 0, dialect };
    decoder.message(message, &[Raw::Bytes(bytes)])?;
    Ok(decoder.out)
}

impl From<Malformed> for Undecodable {
    fn from(malformed: Malformed) -> Self {
        Self::new(malformed.to_string())
    }
}

fn within(step: &str, mut error: Undecodable) -> Undecodable {
    prepend(&mut error.path, step);
    error
}

struct Decoder<'a> {
    types: &'a Types,
    out: String,
    depth: usize,
    dialect: Dialect,
}

/// The wire values of one encoded message, sorted by field number. A field has one entry for each of its
/// occurrences on the wire.
struct Content<'a> {
    known: Vec<(&'a Field, Raw<'a>)>,
    unknown: Vec<(i32, Raw<'a>)>,
    /// The absent fields that are printed with their zero value. Empty with [`ProtoJsonDialect::Sparse`].
    zero: Vec<&'a Field>,
}

impl<'a> Content<'a> {
    fn values(&self, number: i32) -> Vec<Raw<'a>> {
        self.known.iter().filter(|(field, _)| field.number == number).map(|(_, value)| *value).collect()
    }

    fn last(&self, number: i32) -> Option<Raw<'a>> {
        self.known.iter().rfind(|(field, _)| field.number == number).map(|(_, value)| *value)
    }

    /// Applies Protobuf's rule that setting a field of a oneof clears the others: retains only the final run of
    /// values of each oneof.
    fn keep_last_of_oneofs(&mut self) {
        let mut runs: BTreeMap<usize, (i32, usize)> = BTreeMap::new();
        for (place, (field, _)) in self.known.iter().enumerate() {
            if let Some(oneof) = field.oneof
                && runs.get(&oneof).is_none_or(|(number, _)| *number != field.number)
            {
                runs.insert(oneof, (field.number, place));
            }
        }
        let mut place = 0;
        self.known.retain(|(field, _)| {
            place += 1;
            field.oneof.is_none_or(|oneof| place > runs[&oneof].1)
        });
    }
}

impl<'a> Decoder<'a> {
    /// Parses the fields of a message of type `id`. A message can occur on the wire in several `fragments`,
    /// which are merged.
    fn content(&self, id: MessageId, pieces: &[Raw<'a>]) -> Result<Content<'a>, Undecodable> {
        let message = self.types.message(id);
        let mut content = Content { known: Vec::new(), unknown: Vec::new(), zero: Vec::new() };
        for piece in pieces {
            let mut reader = Reader(bytes(Some(*piece)));
            while !reader.is_empty() {
                let (number, value) = reader.field()?;
                match message.field(number).or_else(|| self.types.extension(id, number)) {
                    Some(field) if fits(field, value) => content.known.push((field, value)),
                    _ => content.unknown.push((number, value)),
                }
            }
        }
        if !message.oneofs.is_empty() {
            content.keep_last_of_oneofs();
        }
        content.known.sort_by_key(|(field, _)| field.number);
        if self.dialect != Dialect::Sparse {
            let is_absent =
                |number| content.known.binary_search_by_key(&number, |(field, _)| field.number).is_err();
            let shows_zero = |field: &Field| {
                if field.is_repeated() {
                    self.dialect == Dialect::Standard
                } else {
                    field.omits_zero && !matches!(field.value_type, Type::Message(_))
                }
            };
            content.zero =
                message.fields.iter().filter(|it| shows_zero(it) && is_absent(it.number)).collect();
        }
        content.unknown.sort_by_key(|(number, _)| *number);
        Ok(content)
    }

    fn enter(&mut self) -> Result<(), Undecodable> {
        self.depth += 1;
        if self.depth > RECORD_DEPTH_MAX {
            return Err(Undecodable::new(format!("messages are nested more than {RECORD_DEPTH_MAX} deep")));
        }
        Ok(())
    }

    /// Starts an object member or array item by writing a comma if one is needed. Fails if the JSON has
    /// exceeded the record size limit.
    fn separate(&mut self) -> Result<(), Undecodable> {
        if self.out.len() > RECORD_BYTES_MAX {
            return Err(Undecodable::new(format!(
                "the record has more than {RECORD_BYTES_MAX} bytes as JSON"
            )));
        }
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
        Ok(())
    }

    fn key(&mut self, key: &str) -> Result<(), Undecodable> {
        self.separate()?;
        write_string(&mut self.out, key);
        self.out.push(':');
        Ok(())
    }

    fn key_of(&mut self, field: &Field) -> Result<(), Undecodable> {
        let is_extension = field.name.starts_with('[');
        let has_json_name = self.dialect == Dialect::Standard && !is_extension;
        self.key(if has_json_name { &field.json_name } else { &field.name })
    }

    fn put(&mut self, value: impl Display) {
        write!(self.out, "{value}").expect("a string takes all that is written");
    }

    fn message(&mut self, id: MessageId, pieces: &[Raw<'a>]) -> Result<(), Undecodable> {
        self.enter()?;
        let content = self.content(id, pieces)?;
        if !self.own_form(id, &content)? {
            self.out.push('{');
            self.members(&content)?;
            self.out.push('}');
        }
        self.depth -= 1;
        Ok(())
    }

    fn members(&mut self, content: &Content<'a>) -> Result<(), Undecodable> {
        let mut values = Vec::new();
        for written in content.known.chunk_by(|a, b| a.0.number == b.0.number) {
            let field = written[0].0;
            values.clear();
            values.extend(written.iter().map(|(_, value)| *value));
            self.key_of(field)?;
            self.field(field, &values).map_err(|error| within(&field.name, error))?;
        }
        for field in &content.zero {
            self.key_of(field)?;
            self.field(field, &[])?;
        }
        for written in content.unknown.chunk_by(|a, b| a.0 == b.0) {
            self.key(&format!("#{}", written[0].0))?;
            self.out.push('[');
            for (_, value) in written {
                self.separate()?;
                self.unknown(*value);
            }
            self.out.push(']');
        }
        Ok(())
    }

    fn unknown(&mut self, value: Raw<'_>) {
        let readable = |bytes| str::from_utf8(bytes).ok().filter(|text| !text.contains(char::is_control));
        let (kind, text) = match value {
            Raw::Varint(number) => ("varint", number.to_string()),
            Raw::Fixed64(number) => ("fixed64", number.to_string()),
            Raw::Fixed32(number) => ("fixed32", number.to_string()),
            Raw::Group(bytes) => ("group", STANDARD.encode(bytes)),
            Raw::Bytes(bytes) => match readable(bytes) {
                Some(text) => ("text", text.to_owned()),
                None => ("bytes", STANDARD.encode(bytes)),
            },
        };
        self.put(format_args!("{{\"{kind}\":"));
        write_string(&mut self.out, &text);
        self.out.push('}');
    }

    /// Writes the JSON value of `field` from its wire values. If `values` is empty, writes the zero value of
    /// the field's type.
    fn field(&mut self, field: &Field, values: &[Raw<'a>]) -> Result<(), Undecodable> {
        if !field.is_repeated() {
            return self.marked_value(field, values);
        }
        if self.map(field.value_type, values)? {
            return Ok(());
        }
        let wire_type = field.value_type.wire_type();
        let mut count = 0;
        let mut item = |decoder: &mut Self, value: Raw<'a>| {
            decoder.separate()?;
            decoder.marked_value(field, &[value]).map_err(|error| within(&format!("[{count}]"), error))?;
            count += 1;
            Ok::<(), Undecodable>(())
        };
        self.out.push('[');
        for value in values {
            match *value {
                Raw::Bytes(packed) if wire_type != WireType::Bytes => {
                    let mut reader = Reader(packed);
                    while !reader.is_empty() {
                        item(self, reader.value(wire_type)?)?;
                    }
                }
                single => item(self, single)?,
            }
        }
        self.out.push(']');
        Ok(())
    }

    /// Writes the entries of a map field as a JSON object. Returns `false` and writes nothing if `value_type`
    /// is not a map entry, or if an entry has unknown fields.
    fn map(&mut self, of: Type, values: &[Raw<'a>]) -> Result<bool, Undecodable> {
        let (Type::Message(id), Some((key, value))) = (of, self.types.map_entry(of)) else {
            return Ok(false);
        };
        let mut entries = Vec::new();
        let mut places = BTreeMap::new();
        for written in values {
            let entry = self.content(id, &[*written])?;
            if !entry.unknown.is_empty() {
                return Ok(false);
            }
            let key = self.map_key(key.value_type, entry.last(1))?;
            // If several entries have the same key, the last one wins.
            let place = *places.entry(key.clone()).or_insert(entries.len());
            if place == entries.len() {
                entries.push((key, Vec::new()));
            }
            entries[place].1 = entry.values(2);
        }
        self.out.push('{');
        for (key, values) in entries {
            self.key(&key)?;
            self.value(value.value_type, &values).map_err(|error| within(&shortened(&key), error))?;
        }
        self.out.push('}');
        Ok(true)
    }

    fn map_key(&self, of: Type, key: Option<Raw<'_>>) -> Result<String, Undecodable> {
        match of {
            Type::Scalar(Scalar::String) => Ok(text(key)?.to_owned()),
            Type::Scalar(Scalar::Bool) => Ok((bits(key) != 0).to_string()),
            Type::Scalar(scalar) => Ok(integer(scalar, bits(key)).to_string()),
            Type::Enum(_) | Type::Message(_) => unreachable!("the linker allows only scalars as keys"),
        }
    }

    /// Writes one value of `field`. If the value is a group on the wire but the schema declares a message, adds
    /// the member `"@group":true`.
    fn marked_value(&mut self, field: &Field, values: &[Raw<'a>]) -> Result<(), Undecodable> {
        if let Some(Raw::Group(_)) = values.last()
            && let Some(id) = groups::markable(self.types, field)
        {
            self.enter()?;
            self.put(format_args!("{{\"{}\":true", groups::MARK));
            self.members(&self.content(id, values)?)?;
            self.out.push('}');
            self.depth -= 1;
            return Ok(());
        }
        self.value(field.value_type, values)
    }

    /// Writes one JSON value from all wire occurrences of a non-repeated field. For a scalar, the last
    /// occurrence wins; the occurrences of a message are merged.
    fn value(&mut self, of: Type, values: &[Raw<'a>]) -> Result<(), Undecodable> {
        let last = values.last().copied();
        match of {
            Type::Message(id) => return self.message(id, values),
            Type::Scalar(scalar) => return self.scalar(scalar, last),
            Type::Enum(_) if well_known::holds_null(self.types, of) => self.out.push_str("null"),
            Type::Enum(id) => match self.types.enumeration(id).name_of(bits(last) as i32) {
                Some(name) => write_string(&mut self.out, name),
                None => self.put(bits(last) as i32),
            },
        }
        Ok(())
    }

    fn scalar(&mut self, scalar: Scalar, value: Option<Raw<'_>>) -> Result<(), Undecodable> {
        let bits = bits(value);
        match scalar {
            Scalar::String => write_string(&mut self.out, text(value)?),
            Scalar::Bytes => self.put(format_args!("\"{}\"", STANDARD.encode(bytes(value)))),
            Scalar::Bool => self.put(bits != 0),
            Scalar::Double => self.float(&format!("{:?}", f64::from_bits(bits))),
            Scalar::Float => self.float(&format!("{:?}", f32::from_bits(bits as u32))),
            // 64-bit integers are printed as strings, because many JSON parsers round numbers of more than 53
            // bits.
            Scalar::Int64 | Scalar::Uint64 | Scalar::Sint64 | Scalar::Fixed64 | Scalar::Sfixed64 => {
                self.put(format_args!("\"{}\"", integer(scalar, bits)));
            }
            Scalar::Int32 | Scalar::Uint32 | Scalar::Sint32 | Scalar::Fixed32 | Scalar::Sfixed32 => {
                self.put(integer(scalar, bits));
            }
        }
        Ok(())
    }

    fn float(&mut self, printed: &str) {
        self.out.push_str(match printed {
            "NaN" => "\"NaN\"",
            "inf" => "\"Infinity\"",
            "-inf" => "\"-Infinity\"",
            finite => finite,
        });
    }

    /// Writes a well-known type, such as `Timestamp`, in its special JSON representation. Returns `false` and
    /// writes nothing if the message is not a well-known type or its content has no such representation.
    fn own_form(&mut self, id: MessageId, content: &Content<'a>) -> Result<bool, Undecodable> {
        let message = self.types.message(id);
        let Some(well_known) = message.well_known else { return Ok(false) };
        let has_extension = content.known.iter().any(|(field, _)| message.field(field.number).is_none());
        if has_extension || !content.unknown.is_empty() {
            return Ok(false);
        }
        let seconds = bits(content.last(1)) as i64;
        let nanos = bits(content.last(2)) as i32;
        let formatted = match well_known {
            WellKnown::Timestamp => well_known::format_timestamp(seconds, nanos),
            WellKnown::Duration => well_known::format_duration(seconds, nanos),
            WellKnown::FieldMask => {
                let path = |path| well_known::format_mask_path(text(Some(path)).ok()?);
                let paths: Option<Vec<_>> = content.values(1).into_iter().map(path).collect();
                paths.map(|paths| paths.join(","))
            }
            WellKnown::Any if content.known.is_empty() => None,
            WellKnown::Any => return self.any(content).map(|()| true),
            WellKnown::Wrapper | WellKnown::Value => {
                // An empty `google.protobuf.Value` uses its first field, which represents null.
                let field = content.known.last().map_or(&message.fields[0], |(field, _)| field);
                return self.field(field, &content.values(field.number)).map(|()| true);
            }
        };
        if let Some(text) = &formatted {
            write_string(&mut self.out, text);
        }
        Ok(formatted.is_some())
    }

    fn any(&mut self, any: &Content<'a>) -> Result<(), Undecodable> {
        let url = text(any.last(1))?;
        let packed = [Raw::Bytes(bytes(any.last(2)))];
        self.out.push_str("{\"@type\":");
        write_string(&mut self.out, url);
        match self.types.message_of_url(url) {
            None => {
                self.key("@value")?;
                self.scalar(Scalar::Bytes, any.last(2))?;
            }
            Some(id) if self.types.message(id).well_known.is_some() => {
                self.key("value")?;
                self.message(id, &packed)?;
            }
            Some(id) => self.members(&self.content(id, &packed)?)?,
        }
        self.out.push('}');
        Ok(())
    }
}

/// Returns whether the wire type of `value` is valid for `field`. Protobuf treats a value with any other wire
/// type as an unknown field.
fn fits(field: &Field, value: Raw<'_>) -> bool {
    match value {
        // The text that is printed from a descriptor declares a group as a message field.
        Raw::Group(_) => matches!(field.value_type, Type::Message(_)),
        Raw::Bytes(_) if field.is_repeated() => true,
        _ => value.wire_type() == field.value_type.wire_type(),
    }
}

fn bits(value: Option<Raw<'_>>) -> u64 {
    match value {
        Some(Raw::Varint(bits) | Raw::Fixed64(bits)) => bits,
        Some(Raw::Fixed32(bits)) => bits.into(),
        Some(Raw::Bytes(_) | Raw::Group(_)) | None => 0,
    }
}

fn bytes(value: Option<Raw<'_>>) -> &[u8] {
    match value {
        Some(Raw::Bytes(bytes) | Raw::Group(bytes)) => bytes,
        Some(Raw::Varint(_) | Raw::Fixed64(_) | Raw::Fixed32(_)) | None => &[],
    }
}

fn text(value: Option<Raw<'_>>) -> Result<&str, Undecodable> {
    str::from_utf8(bytes(value)).map_err(|_| Undecodable::new("the string is not UTF-8"))
}

fn integer(scalar: Scalar, bits: u64) -> i128 {
    match scalar {
        Scalar::Int32 | Scalar::Sfixed32 => (bits as i32).into(),
        Scalar::Int64 | Scalar::Sfixed64 => (bits as i64).into(),
        Scalar::Uint32 | Scalar::Fixed32 => (bits as u32).into(),
        Scalar::Sint32 => unzigzag((bits as u32).into()).into(),
        Scalar::Sint64 => unzigzag(bits).into(),
        _ => bits.into(),
    }
}
