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
use super::types::{LinkedField, MessageId, TypeTable, ValueType};
use super::well_known::{self, WellKnownType};
use super::wire::{ProtoWireError, ProtoWireReader, WireType, WireValue, unzigzag};
use super::{RECORD_DEPTH_MAX, groups, prepend_path_step};
use crate::RecordDecodeError;
use crate::json::{shortened, write_string};
use crate::limits::RECORD_BYTES_MAX;

/// Selects which fields the decoded JSON contains, and how it names them.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ProtoJsonDialect {
    /// The JSON contains only the fields that are present in the record, under their declared names.
    Sparse,
    /// The JSON contains the fields that are present in the record, and also the absent scalar and enum fields
    /// that writers omit when their value is zero. Fields have their declared names.
    WithZeros,
    /// The JSON contains the fields that are present in the record, the absent fields that writers omit when
    /// their value is zero, and empty lists and maps. Fields have their JSON names, such as `riderId`.
    Standard,
}

pub(super) fn decode(
    types: &TypeTable,
    message: MessageId,
    bytes: &[u8],
    dialect: ProtoJsonDialect,
) -> Result<String, RecordDecodeError> {
    let mut decoder =
        ProtoRecordDecoder { types, out: String::with_capacity(2 * bytes.len()), depth: 0, dialect };
    decoder.write_message(message, &[WireValue::Bytes(bytes)])?;
    Ok(decoder.out)
}

impl From<ProtoWireError> for RecordDecodeError {
    fn from(error: ProtoWireError) -> Self {
        Self::new(error.to_string())
    }
}

fn prefix_error_path(step: &str, mut error: RecordDecodeError) -> RecordDecodeError {
    prepend_path_step(&mut error.path, step);
    error
}

struct ProtoRecordDecoder<'a> {
    types: &'a TypeTable,
    out: String,
    depth: usize,
    dialect: ProtoJsonDialect,
}

/// The wire values of one encoded message, sorted by field number. A field has one entry for each of its
/// occurrences on the wire.
struct MessageContent<'a> {
    known: Vec<(&'a LinkedField, WireValue<'a>)>,
    unknown: Vec<(i32, WireValue<'a>)>,
    /// The absent fields that are printed with their zero value. Empty with [`ProtoJsonDialect::Sparse`].
    defaulted: Vec<&'a LinkedField>,
}

impl<'a> MessageContent<'a> {
    fn values(&self, number: i32) -> Vec<WireValue<'a>> {
        self.known.iter().filter(|(field, _)| field.number == number).map(|(_, value)| *value).collect()
    }

    fn last(&self, number: i32) -> Option<WireValue<'a>> {
        self.known.iter().rfind(|(field, _)| field.number == number).map(|(_, value)| *value)
    }

    /// Applies Protobuf's rule that setting a field of a oneof clears the others. For each oneof, retains only
    /// the field that was set last, and only its values since another field of that oneof was set. The values
    /// must still be in wire order.
    fn retain_last_oneof_fields(&mut self) {
        let mut runs: BTreeMap<usize, (i32, usize)> = BTreeMap::new();
        for (index, (field, _)) in self.known.iter().enumerate() {
            if let Some(oneof) = field.oneof
                && runs.get(&oneof).is_none_or(|(number, _)| *number != field.number)
            {
                runs.insert(oneof, (field.number, index));
            }
        }
        let mut index = 0;
        self.known.retain(|(field, _)| {
            index += 1;
            field.oneof.is_none_or(|oneof| index > runs[&oneof].1)
        });
    }
}

impl<'a> ProtoRecordDecoder<'a> {
    /// Parses the fields of a message of type `id`. A message can occur on the wire in several `fragments`,
    /// which are merged.
    fn parse_content(
        &self,
        id: MessageId,
        fragments: &[WireValue<'a>],
    ) -> Result<MessageContent<'a>, RecordDecodeError> {
        let message = self.types.message(id);
        let mut content = MessageContent { known: Vec::new(), unknown: Vec::new(), defaulted: Vec::new() };
        for fragment in fragments {
            let mut reader = ProtoWireReader(raw_bytes(Some(*fragment)));
            while !reader.is_empty() {
                let (number, value) = reader.read_field()?;
                match message.field(number).or_else(|| self.types.extension(id, number)) {
                    Some(field) if has_matching_wire_type(field, value) => content.known.push((field, value)),
                    _ => content.unknown.push((number, value)),
                }
            }
        }
        if !message.oneofs.is_empty() {
            content.retain_last_oneof_fields();
        }
        content.known.sort_by_key(|(field, _)| field.number);
        if self.dialect != ProtoJsonDialect::Sparse {
            let is_absent =
                |number| content.known.binary_search_by_key(&number, |(field, _)| field.number).is_err();
            let prints_default = |field: &LinkedField| {
                if field.is_repeated() {
                    self.dialect == ProtoJsonDialect::Standard
                } else {
                    field.omits_zero && !matches!(field.value_type, ValueType::Message(_))
                }
            };
            content.defaulted = message
                .fields
                .iter()
                .filter(|candidate| prints_default(candidate) && is_absent(candidate.number))
                .collect();
        }
        content.unknown.sort_by_key(|(number, _)| *number);
        Ok(content)
    }

    fn enter_message(&mut self) -> Result<(), RecordDecodeError> {
        self.depth += 1;
        if self.depth > RECORD_DEPTH_MAX {
            return Err(RecordDecodeError::new(format!(
                "messages are nested more than {RECORD_DEPTH_MAX} deep"
            )));
        }
        Ok(())
    }

    /// Starts an object member or array item by writing a comma if one is needed. Fails if the JSON has
    /// exceeded the record size limit.
    fn write_separator(&mut self) -> Result<(), RecordDecodeError> {
        if self.out.len() > RECORD_BYTES_MAX {
            return Err(RecordDecodeError::new(format!(
                "the record has more than {RECORD_BYTES_MAX} bytes as JSON"
            )));
        }
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
        Ok(())
    }

    fn write_key(&mut self, key: &str) -> Result<(), RecordDecodeError> {
        self.write_separator()?;
        write_string(&mut self.out, key);
        self.out.push(':');
        Ok(())
    }

    fn write_field_key(&mut self, field: &LinkedField) -> Result<(), RecordDecodeError> {
        let is_extension = field.name.starts_with('[');
        let has_json_name = self.dialect == ProtoJsonDialect::Standard && !is_extension;
        self.write_key(if has_json_name { &field.json_name } else { &field.name })
    }

    fn write_display(&mut self, value: impl Display) {
        write!(self.out, "{value}").expect("a string takes all that is written");
    }

    fn write_message(&mut self, id: MessageId, fragments: &[WireValue<'a>]) -> Result<(), RecordDecodeError> {
        self.enter_message()?;
        let content = self.parse_content(id, fragments)?;
        if !self.try_write_well_known(id, &content)? {
            self.out.push('{');
            self.write_members(&content)?;
            self.out.push('}');
        }
        self.depth -= 1;
        Ok(())
    }

    fn write_members(&mut self, content: &MessageContent<'a>) -> Result<(), RecordDecodeError> {
        let mut values = Vec::new();
        for occurrences in content.known.chunk_by(|a, b| a.0.number == b.0.number) {
            let field = occurrences[0].0;
            values.clear();
            values.extend(occurrences.iter().map(|(_, value)| *value));
            self.write_field_key(field)?;
            self.write_field(field, &values).map_err(|error| prefix_error_path(&field.name, error))?;
        }
        for field in &content.defaulted {
            self.write_field_key(field)?;
            self.write_field(field, &[])?;
        }
        for occurrences in content.unknown.chunk_by(|a, b| a.0 == b.0) {
            self.write_key(&format!("#{}", occurrences[0].0))?;
            self.out.push('[');
            for (_, value) in occurrences {
                self.write_separator()?;
                self.write_unknown(*value);
            }
            self.out.push(']');
        }
        Ok(())
    }

    fn write_unknown(&mut self, value: WireValue<'_>) {
        let readable = |bytes| str::from_utf8(bytes).ok().filter(|text| !text.contains(char::is_control));
        let (kind, text) = match value {
            WireValue::Varint(number) => ("varint", number.to_string()),
            WireValue::Fixed64(number) => ("fixed64", number.to_string()),
            WireValue::Fixed32(number) => ("fixed32", number.to_string()),
            WireValue::Group(bytes) => ("group", STANDARD.encode(bytes)),
            WireValue::Bytes(bytes) => match readable(bytes) {
                Some(text) => ("text", text.to_owned()),
                None => ("bytes", STANDARD.encode(bytes)),
            },
        };
        self.write_display(format_args!("{{\"{kind}\":"));
        write_string(&mut self.out, &text);
        self.out.push('}');
    }

    /// Writes the JSON value of `field` from its wire values. If `values` is empty, writes the zero value of
    /// the field's type.
    fn write_field(
        &mut self,
        field: &LinkedField,
        values: &[WireValue<'a>],
    ) -> Result<(), RecordDecodeError> {
        if !field.is_repeated() {
            return self.write_group_or_value(field, values);
        }
        if self.try_write_map(field.value_type, values)? {
            return Ok(());
        }
        let wire_type = field.value_type.wire_type();
        let mut count = 0;
        let mut write_item = |decoder: &mut Self, value: WireValue<'a>| {
            decoder.write_separator()?;
            decoder
                .write_group_or_value(field, &[value])
                .map_err(|error| prefix_error_path(&format!("[{count}]"), error))?;
            count += 1;
            Ok::<(), RecordDecodeError>(())
        };
        self.out.push('[');
        for value in values {
            match *value {
                WireValue::Bytes(packed) if wire_type != WireType::Bytes => {
                    let mut reader = ProtoWireReader(packed);
                    while !reader.is_empty() {
                        write_item(self, reader.read_value(wire_type)?)?;
                    }
                }
                single => write_item(self, single)?,
            }
        }
        self.out.push(']');
        Ok(())
    }

    /// Writes the entries of a map field as a JSON object. Returns `false` and writes nothing if `value_type`
    /// is not a map entry, or if an entry has unknown fields.
    fn try_write_map(
        &mut self,
        value_type: ValueType,
        values: &[WireValue<'a>],
    ) -> Result<bool, RecordDecodeError> {
        let (ValueType::Message(id), Some((key, value))) = (value_type, self.types.map_entry(value_type))
        else {
            return Ok(false);
        };
        let mut entries = Vec::new();
        let mut index_by_key = BTreeMap::new();
        for raw_entry in values {
            let entry = self.parse_content(id, &[*raw_entry])?;
            if !entry.unknown.is_empty() {
                return Ok(false);
            }
            let key = self.map_key(key.value_type, entry.last(1))?;
            // If several entries have the same key, the last one wins.
            let index = *index_by_key.entry(key.clone()).or_insert(entries.len());
            if index == entries.len() {
                entries.push((key, Vec::new()));
            }
            entries[index].1 = entry.values(2);
        }
        self.out.push('{');
        for (key, values) in entries {
            self.write_key(&key)?;
            self.write_value(value.value_type, &values)
                .map_err(|error| prefix_error_path(&shortened(&key), error))?;
        }
        self.out.push('}');
        Ok(true)
    }

    fn map_key(
        &self,
        value_type: ValueType,
        key: Option<WireValue<'_>>,
    ) -> Result<String, RecordDecodeError> {
        match value_type {
            ValueType::Scalar(Scalar::String) => Ok(raw_text(key)?.to_owned()),
            ValueType::Scalar(Scalar::Bool) => Ok((raw_bits(key) != 0).to_string()),
            ValueType::Scalar(scalar) => Ok(integer(scalar, raw_bits(key)).to_string()),
            ValueType::Enum(_) | ValueType::Message(_) => {
                unreachable!("the linker allows only scalars as keys")
            }
        }
    }

    /// Writes one value of `field` as JSON. If the value is a group on the wire but the schema declares a
    /// message, adds the member `"@group":true`, so that encoding the JSON restores the group. Map entries and
    /// well-known types never get that member.
    fn write_group_or_value(
        &mut self,
        field: &LinkedField,
        values: &[WireValue<'a>],
    ) -> Result<(), RecordDecodeError> {
        if let Some(WireValue::Group(_)) = values.last()
            && let Some(id) = groups::markable_message(self.types, field)
        {
            self.enter_message()?;
            self.write_display(format_args!("{{\"{}\":true", groups::GROUP_MARKER));
            self.write_members(&self.parse_content(id, values)?)?;
            self.out.push('}');
            self.depth -= 1;
            return Ok(());
        }
        self.write_value(field.value_type, values)
    }

    /// Writes one JSON value from all wire occurrences of a non-repeated field. For a scalar, the last
    /// occurrence wins; the occurrences of a message are merged.
    fn write_value(
        &mut self,
        value_type: ValueType,
        values: &[WireValue<'a>],
    ) -> Result<(), RecordDecodeError> {
        let last = values.last().copied();
        match value_type {
            ValueType::Message(id) => return self.write_message(id, values),
            ValueType::Scalar(scalar) => return self.write_scalar(scalar, last),
            ValueType::Enum(_) if well_known::accepts_null(self.types, value_type) => {
                self.out.push_str("null");
            }
            ValueType::Enum(id) => match self.types.enumeration(id).name_of(raw_bits(last) as i32) {
                Some(name) => write_string(&mut self.out, name),
                None => self.write_display(raw_bits(last) as i32),
            },
        }
        Ok(())
    }

    fn write_scalar(
        &mut self,
        scalar: Scalar,
        value: Option<WireValue<'_>>,
    ) -> Result<(), RecordDecodeError> {
        let bits = raw_bits(value);
        match scalar {
            Scalar::String => write_string(&mut self.out, raw_text(value)?),
            Scalar::Bytes => self.write_display(format_args!("\"{}\"", STANDARD.encode(raw_bytes(value)))),
            Scalar::Bool => self.write_display(bits != 0),
            Scalar::Double => self.write_float(&format!("{:?}", f64::from_bits(bits))),
            Scalar::Float => self.write_float(&format!("{:?}", f32::from_bits(bits as u32))),
            // 64-bit integers are printed as strings, because many JSON parsers round numbers of more than 53
            // bits.
            Scalar::Int64 | Scalar::Uint64 | Scalar::Sint64 | Scalar::Fixed64 | Scalar::Sfixed64 => {
                self.write_display(format_args!("\"{}\"", integer(scalar, bits)));
            }
            Scalar::Int32 | Scalar::Uint32 | Scalar::Sint32 | Scalar::Fixed32 | Scalar::Sfixed32 => {
                self.write_display(integer(scalar, bits));
            }
        }
        Ok(())
    }

    fn write_float(&mut self, printed: &str) {
        self.out.push_str(match printed {
            "NaN" => "\"NaN\"",
            "inf" => "\"Infinity\"",
            "-inf" => "\"-Infinity\"",
            finite => finite,
        });
    }

    /// Writes a well-known type, such as `Timestamp`, in its special JSON representation. Returns `false` and
    /// writes nothing if the message is not a well-known type or its content has no such representation.
    fn try_write_well_known(
        &mut self,
        id: MessageId,
        content: &MessageContent<'a>,
    ) -> Result<bool, RecordDecodeError> {
        let message = self.types.message(id);
        let Some(well_known) = message.well_known else { return Ok(false) };
        let has_extension = content.known.iter().any(|(field, _)| message.field(field.number).is_none());
        if has_extension || !content.unknown.is_empty() {
            return Ok(false);
        }
        let seconds = raw_bits(content.last(1)) as i64;
        let nanos = raw_bits(content.last(2)) as i32;
        let formatted = match well_known {
            WellKnownType::Timestamp => well_known::format_timestamp(seconds, nanos),
            WellKnownType::Duration => well_known::format_duration(seconds, nanos),
            WellKnownType::FieldMask => {
                let path = |path| well_known::format_mask_path(raw_text(Some(path)).ok()?);
                let paths: Option<Vec<_>> = content.values(1).into_iter().map(path).collect();
                paths.map(|paths| paths.join(","))
            }
            WellKnownType::Any if content.known.is_empty() => None,
            WellKnownType::Any => return self.write_any(content).map(|()| true),
            WellKnownType::Wrapper | WellKnownType::Value => {
                // An empty `google.protobuf.Value` uses its first field, which represents null.
                let field = content.known.last().map_or(&message.fields[0], |(field, _)| field);
                return self.write_field(field, &content.values(field.number)).map(|()| true);
            }
        };
        if let Some(text) = &formatted {
            write_string(&mut self.out, text);
        }
        Ok(formatted.is_some())
    }

    fn write_any(&mut self, any: &MessageContent<'a>) -> Result<(), RecordDecodeError> {
        let url = raw_text(any.last(1))?;
        let packed = [WireValue::Bytes(raw_bytes(any.last(2)))];
        self.out.push_str("{\"@type\":");
        write_string(&mut self.out, url);
        match self.types.message_for_type_url(url) {
            None => {
                self.write_key("@value")?;
                self.write_scalar(Scalar::Bytes, any.last(2))?;
            }
            Some(id) if self.types.message(id).well_known.is_some() => {
                self.write_key("value")?;
                self.write_message(id, &packed)?;
            }
            Some(id) => self.write_members(&self.parse_content(id, &packed)?)?,
        }
        self.out.push('}');
        Ok(())
    }
}

/// Returns whether the wire type of `value` is valid for `field`. Protobuf treats a value with any other wire
/// type as an unknown field.
fn has_matching_wire_type(field: &LinkedField, value: WireValue<'_>) -> bool {
    match value {
        // The text that is printed from a descriptor declares a group as a message field.
        WireValue::Group(_) => matches!(field.value_type, ValueType::Message(_)),
        WireValue::Bytes(_) if field.is_repeated() => true,
        _ => value.wire_type() == field.value_type.wire_type(),
    }
}

fn raw_bits(value: Option<WireValue<'_>>) -> u64 {
    match value {
        Some(WireValue::Varint(bits) | WireValue::Fixed64(bits)) => bits,
        Some(WireValue::Fixed32(bits)) => bits.into(),
        Some(WireValue::Bytes(_) | WireValue::Group(_)) | None => 0,
    }
}

fn raw_bytes(value: Option<WireValue<'_>>) -> &[u8] {
    match value {
        Some(WireValue::Bytes(bytes) | WireValue::Group(bytes)) => bytes,
        Some(WireValue::Varint(_) | WireValue::Fixed64(_) | WireValue::Fixed32(_)) | None => &[],
    }
}

fn raw_text(value: Option<WireValue<'_>>) -> Result<&str, RecordDecodeError> {
    str::from_utf8(raw_bytes(value)).map_err(|_| RecordDecodeError::new("the string is not UTF-8"))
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
