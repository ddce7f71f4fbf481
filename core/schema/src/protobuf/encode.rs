//! Encodes JSON as Protobuf records. Accepts Protobuf's JSON mapping, with either the declared name or the JSON
//! name of a field, and everything that `decode` prints. The output matches that of Protobuf's own libraries
//! byte for byte, because equal record keys must have equal bytes.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::ast::{FIELD_NUMBER_MAX, Scalar};
use super::types::{EnumType, LinkedField, MessageId, MessageType, TypeTable, ValueType};
use super::well_known::{self, WellKnownType};
use super::wire::{self, ProtoWireWriter, WireType, WireValue, zigzag};
use super::{RECORD_DEPTH_MAX, groups, prepend_path_step};
use crate::RecordEncodeError;
use crate::json::{self, Json, JsonValue, shortened};
use crate::limits::{RECORD_BYTES_MAX, WorkBudget};

/// The maximum number of name comparisons for encoding one record. Each lookup of a field or enum constant is a
/// linear search, and is charged one comparison per candidate.
const COMPARISONS_MAX: u64 = 500_000_000;

pub(super) fn encode(
    types: &TypeTable,
    message: MessageId,
    text: &str,
) -> Result<Vec<u8>, RecordEncodeError> {
    if text.len() > RECORD_BYTES_MAX {
        return Err(RecordEncodeError::new(format!("the value has more than {RECORD_BYTES_MAX} bytes")));
    }
    ProtoRecordEncoder { types, depth: 0, budget: WorkBudget::new(COMPARISONS_MAX) }
        .encode_message(message, &json::parse(text)?)
}

fn prefix_error_path(step: &str, mut error: RecordEncodeError) -> RecordEncodeError {
    prepend_path_step(&mut error.path, &shortened(step));
    error
}

fn expected(expectation: &str, found: &Json) -> RecordEncodeError {
    RecordEncodeError::new(format!("expected {expectation}, but found {}", found.describe()))
}

/// The owned wire value of a field, before it is written with its tag.
enum EncodedValue {
    Number(WireValue<'static>),
    Bytes(Vec<u8>),
    Group(Vec<u8>),
}

impl EncodedValue {
    fn raw(&self) -> WireValue<'_> {
        match self {
            Self::Number(raw) => *raw,
            Self::Group(bytes) => WireValue::Group(bytes),
            Self::Bytes(bytes) => WireValue::Bytes(bytes),
        }
    }
}

struct ProtoRecordEncoder<'a> {
    types: &'a TypeTable,
    depth: usize,
    budget: WorkBudget,
}

impl<'a> ProtoRecordEncoder<'a> {
    fn spend(&mut self, comparisons: usize) -> Result<(), RecordEncodeError> {
        self.budget
            .spend(comparisons)
            .map_err(|_| RecordEncodeError::new("the value is too large for its schema"))
    }

    fn enter_message(&mut self) -> Result<(), RecordEncodeError> {
        self.depth += 1;
        if self.depth > RECORD_DEPTH_MAX {
            return Err(RecordEncodeError::new(format!(
                "messages are nested more than {RECORD_DEPTH_MAX} deep"
            )));
        }
        Ok(())
    }

    fn encode_message(&mut self, id: MessageId, json: &Json) -> Result<Vec<u8>, RecordEncodeError> {
        self.enter_message()?;
        let message = self.types.message(id);
        let mut out = ProtoWireWriter::default();
        if !self.try_write_well_known(&mut out, message, json)? {
            let expectation = || format!("an object with the fields of {}", message.name.full);
            let object = json.as_object().ok_or_else(|| expected(&expectation(), json))?;
            self.write_members(&mut out, id, &mut object.iter())?;
        }
        self.depth -= 1;
        Ok(out.0)
    }

    fn write_members(
        &mut self,
        out: &mut ProtoWireWriter,
        id: MessageId,
        members: &mut dyn Iterator<Item = (&str, &Json)>,
    ) -> Result<(), RecordEncodeError> {
        let message = self.types.message(id);
        let mut present_fields = BTreeMap::new();
        let mut oneofs = BTreeMap::new();
        let mut unknown = ProtoWireWriter::default();
        for (key, json) in members {
            if let Some(Ok(number @ 1..=FIELD_NUMBER_MAX)) = key.strip_prefix('#').map(str::parse) {
                write_unknown(&mut unknown, number, json).map_err(|error| prefix_error_path(key, error))?;
                continue;
            }
            let field = self.find_field(id, key)?;
            if json.is_null()
                && (field.is_repeated() || !well_known::accepts_null(self.types, field.value_type))
            {
                continue;
            }
            if present_fields.insert(field.number, (field, json)).is_some() {
                return Err(RecordEncodeError::at(&field.name, "it is given under both of its names"));
            }
            if let Some(oneof) = message.oneof_of(field)
                && let Some(other) = oneofs.insert(oneof, &field.name)
            {
                let problem = format!("`{other}` is set too, and the oneof `{oneof}` takes only one of them");
                return Err(RecordEncodeError::at(&field.name, problem));
            }
        }
        self.spend(message.fields.len())?;
        if let Some(missing) = message
            .fields
            .iter()
            .find(|field| field.is_required() && !present_fields.contains_key(&field.number))
        {
            return Err(RecordEncodeError::at(&missing.name, "it is required, but has no value"));
        }
        for (field, json) in present_fields.into_values() {
            self.write_field(out, field, json).map_err(|error| prefix_error_path(&field.name, error))?;
        }
        out.0.append(&mut unknown.0);
        Ok(())
    }

    fn find_field(&mut self, id: MessageId, key: &str) -> Result<&'a LinkedField, RecordEncodeError> {
        let types = self.types;
        let message = types.message(id);
        self.spend(message.fields.len())?;
        let extension = || {
            let (extendee, field) = types.extension_named(key.strip_prefix('[')?.strip_suffix(']')?)?;
            (extendee == id).then_some(field)
        };
        let by_name = message.fields.iter().find(|field| field.name == key);
        let found = by_name.or_else(|| message.fields.iter().find(|field| field.json_name == key));
        found.or_else(extension).ok_or_else(|| {
            let names = format_name_list(&mut message.fields.iter().map(|field| field.name.as_str()));
            RecordEncodeError::at(
                shortened(key),
                format!("{} has no such field; it has {names}", message.name.full),
            )
        })
    }

    fn write_field(
        &mut self,
        out: &mut ProtoWireWriter,
        field: &LinkedField,
        json: &Json,
    ) -> Result<(), RecordEncodeError> {
        if !field.is_repeated() {
            write_value(out, field, &self.encode_group_or_value(field, json)?);
            return Ok(());
        }
        let entry = self.types.map_entry(field.value_type);
        if let (Some((key_field, value_field)), Some(object)) = (entry, json.as_object()) {
            for (key, json) in object.iter() {
                let mut entry = ProtoWireWriter::default();
                let encoded = self
                    .encode_value(key_field.value_type, &key.into())
                    .map_err(|error| prefix_error_path(key, error))?;
                entry.write_field(1, encoded.raw());
                let encoded = self
                    .encode_value(value_field.value_type, json)
                    .map_err(|error| prefix_error_path(key, error))?;
                entry.write_field(2, encoded.raw());
                out.write_message(field.number, &entry);
            }
            return Ok(());
        }
        let expectation = if entry.is_some() { "an object" } else { "an array" };
        let mut packed = ProtoWireWriter::default();
        for (index, item) in json.as_array().ok_or_else(|| expected(expectation, json))?.iter().enumerate() {
            let encoded = self
                .encode_group_or_value(field, item)
                .map_err(|error| prefix_error_path(&format!("[{index}]"), error))?;
            if field.is_packed {
                packed.write_value(encoded.raw());
            } else if entry.is_some() {
                // Map entries are never encoded as groups.
                out.write_field(field.number, encoded.raw());
            } else {
                write_value(out, field, &encoded);
            }
        }
        if !packed.0.is_empty() {
            out.write_message(field.number, &packed);
        }
        Ok(())
    }

    /// Encodes one value of `field`. If the field's type is a message, an object with the member
    /// `"@group":true` is encoded as a group instead. That member is not recognised for map entries, well-known
    /// types, and fields that are always encoded as groups.
    fn encode_group_or_value(
        &mut self,
        field: &LinkedField,
        json: &Json,
    ) -> Result<EncodedValue, RecordEncodeError> {
        if let Some(id) = groups::markable_message(self.types, field)
            && let Some(object) = json.as_object()
            && json.get(groups::GROUP_MARKER).and_then(Json::as_bool) == Some(true)
        {
            self.enter_message()?;
            let mut group = ProtoWireWriter::default();
            self.write_members(
                &mut group,
                id,
                &mut object.iter().filter(|(key, _)| *key != groups::GROUP_MARKER),
            )?;
            self.depth -= 1;
            return Ok(EncodedValue::Group(group.0));
        }
        self.encode_value(field.value_type, json)
    }

    fn encode_value(
        &mut self,
        value_type: ValueType,
        json: &Json,
    ) -> Result<EncodedValue, RecordEncodeError> {
        match value_type {
            ValueType::Message(id) => Ok(EncodedValue::Bytes(self.encode_message(id, json)?)),
            ValueType::Scalar(scalar) => encode_scalar(scalar, json),
            ValueType::Enum(_) if json.is_null() && well_known::accepts_null(self.types, value_type) => {
                Ok(EncodedValue::Number(WireValue::Varint(0)))
            }
            ValueType::Enum(id) => {
                let enumeration = self.types.enumeration(id);
                self.spend(enumeration.values.len())?;
                encode_enum(enumeration, json)
            }
        }
    }

    /// Encodes a well-known type, such as `Timestamp`, from its special JSON representation. Returns `false`
    /// and writes nothing if the caller must encode `json` as an ordinary message.
    fn try_write_well_known(
        &mut self,
        out: &mut ProtoWireWriter,
        message: &MessageType,
        json: &Json,
    ) -> Result<bool, RecordEncodeError> {
        let Some(well_known) = message.well_known else { return Ok(false) };
        let first = &message.fields[0];
        match (well_known, &json.value) {
            (WellKnownType::Value, value) => {
                let field_index = match value {
                    JsonValue::Null => 0,
                    JsonValue::Number(_) => 1,
                    JsonValue::String(_) => 2,
                    JsonValue::Bool(_) => 3,
                    JsonValue::Object(_) => 4,
                    JsonValue::Array(_) => 5,
                };
                self.write_field(out, &message.fields[field_index], json)?;
            }
            (WellKnownType::Any, JsonValue::Object(_)) => match json.get("@type") {
                Some(url) => self.write_any(out, message, url, json)?,
                None => return Ok(false),
            },
            (WellKnownType::Wrapper, JsonValue::Object(_))
                if self.types.map_entry(first.value_type).is_some() =>
            {
                self.write_field(out, first, json)?;
            }
            (_, JsonValue::Object(_)) => return Ok(false),
            (WellKnownType::Wrapper, _) => self.write_field(out, first, json)?,
            (WellKnownType::Any, _) => return Err(expected("an object with \"@type\"", json)),
            (WellKnownType::Timestamp, _) => {
                let time = json.as_str().and_then(well_known::parse_timestamp);
                write_time(
                    out,
                    time.ok_or_else(|| expected("a time such as \"2024-05-17T09:30:00Z\"", json))?,
                );
            }
            (WellKnownType::Duration, _) => {
                let time = json.as_str().and_then(well_known::parse_duration);
                write_time(out, time.ok_or_else(|| expected("seconds such as \"1.5s\"", json))?);
            }
            (WellKnownType::FieldMask, _) => {
                let paths =
                    json.as_str().ok_or_else(|| expected("paths such as \"user.name,photo\"", json))?;
                for path in paths.split(',').filter(|path| !path.is_empty()) {
                    out.write_text(first.number, &well_known::parse_mask_path(path));
                }
            }
        }
        Ok(true)
    }

    fn write_any(
        &mut self,
        out: &mut ProtoWireWriter,
        any: &MessageType,
        url: &Json,
        json: &Json,
    ) -> Result<(), RecordEncodeError> {
        self.write_field(out, &any.fields[0], url).map_err(|error| prefix_error_path("@type", error))?;
        let members = json.as_object().into_iter().flat_map(|object| object.iter());
        let members: Vec<_> = members.filter(|(key, _)| *key != "@type").collect();
        let mut packed = ProtoWireWriter::default();
        match (url.as_str().and_then(|url| self.types.message_for_type_url(url)), &members[..]) {
            (_, [("@value", bytes)]) => {
                packed.0 = decode_base64(bytes).map_err(|error| prefix_error_path("@value", error))?;
            }
            (None, _) => {
                let problem = format!("the schema has no message for {}", url.describe());
                return Err(RecordEncodeError::at("@type", problem));
            }
            (Some(id), _) if self.types.message(id).well_known.is_none() => {
                self.write_members(&mut packed, id, &mut members.iter().copied())?;
            }
            (Some(id), [("value", value)]) => {
                packed.0 =
                    self.encode_message(id, value).map_err(|error| prefix_error_path("value", error))?;
            }
            (Some(_), _) => {
                return Err(RecordEncodeError::new("expected only \"@type\" and \"value\" for this type"));
            }
        }
        write_value(out, &any.fields[1], &EncodedValue::Bytes(packed.0));
        Ok(())
    }
}

fn write_value(out: &mut ProtoWireWriter, field: &LinkedField, value: &EncodedValue) {
    match value.raw() {
        WireValue::Bytes(bytes) if field.is_delimited => {
            out.write_field(field.number, WireValue::Group(bytes));
        }
        zero if field.omits_zero && zero.is_zero() => {}
        raw => out.write_field(field.number, raw),
    }
}

fn write_time(out: &mut ProtoWireWriter, (seconds, nanos): (i64, i32)) {
    if seconds != 0 {
        out.write_field(1, WireValue::Varint(seconds as u64));
    }
    if nanos != 0 {
        out.write_integer(2, nanos);
    }
}

fn write_unknown(out: &mut ProtoWireWriter, number: i32, json: &Json) -> Result<(), RecordEncodeError> {
    let malformed = || expected("an array such as [{\"varint\":\"5\"}]", json);
    for item in json.as_array().ok_or_else(malformed)? {
        let only_member =
            item.as_object().filter(|object| object.len() == 1).and_then(|object| object.iter().next());
        let (kind, value) = only_member.ok_or_else(malformed)?;
        let scalar = match kind {
            "varint" => Scalar::Uint64,
            "fixed64" => Scalar::Fixed64,
            "fixed32" => Scalar::Fixed32,
            "text" => Scalar::String,
            "bytes" | "group" => Scalar::Bytes,
            _ => return Err(malformed()),
        };
        match encode_scalar(scalar, value)?.raw() {
            WireValue::Bytes(bytes) if kind == "group" => {
                wire::read_fields(bytes)
                    .map_err(|malformed| RecordEncodeError::new(malformed.to_string()))?;
                out.write_field(number, WireValue::Group(bytes));
            }
            raw => out.write_field(number, raw),
        }
    }
    Ok(())
}

fn encode_enum(enumeration: &EnumType, json: &Json) -> Result<EncodedValue, RecordEncodeError> {
    if let Some(number) = json.as_str().and_then(|name| enumeration.number_of(name)) {
        return Ok(EncodedValue::Number(WireValue::Varint(i64::from(number) as u64)));
    }
    encode_scalar(Scalar::Int32, json).map_err(|_| {
        let names = format_name_list(&mut enumeration.values.iter().map(|value| value.1.as_str()));
        expected(&format!("a value of {} ({names})", enumeration.name.full), json)
    })
}

fn encode_scalar(scalar: Scalar, json: &Json) -> Result<EncodedValue, RecordEncodeError> {
    let bits = match scalar {
        Scalar::String => {
            let text = json.as_str().ok_or_else(|| expected("a string", json))?;
            return Ok(EncodedValue::Bytes(text.into()));
        }
        Scalar::Bytes => return Ok(EncodedValue::Bytes(decode_base64(json)?)),
        // Accept a string too, because JSON has only strings as map keys.
        Scalar::Bool => {
            let flag = json.as_bool().or_else(|| json.as_str()?.parse().ok());
            flag.ok_or_else(|| expected("true or false", json))?.into()
        }
        Scalar::Double => {
            parse_float(json).ok_or_else(|| expected("a number that fits a double", json))?.to_bits()
        }
        Scalar::Float => {
            let number =
                parse_float(json).filter(|number| (*number as f32).is_finite() == number.is_finite());
            (number.ok_or_else(|| expected("a number that fits a float", json))? as f32).to_bits().into()
        }
        _ => {
            let (min, max) = scalar.bounds().expect("the other scalars are integers");
            let number = parse_integer(json).filter(|number| (min..=max).contains(number));
            let number = number.ok_or_else(|| expected(&format!("an integer from {min} to {max}"), json))?;
            if matches!(scalar, Scalar::Sint32 | Scalar::Sint64) {
                zigzag(number as i64)
            } else {
                number as u64
            }
        }
    };
    Ok(EncodedValue::Number(match ValueType::Scalar(scalar).wire_type() {
        WireType::Fixed64 => WireValue::Fixed64(bits),
        WireType::Fixed32 => WireValue::Fixed32(bits as u32),
        _ => WireValue::Varint(bits),
    }))
}

/// Returns the text of a JSON number or string. Protobuf's JSON mapping allows numbers in quotes.
fn number_text(json: &Json) -> Option<&str> {
    json.as_number().map(|number| number.as_str()).or(json.as_str())
}

fn parse_float(json: &Json) -> Option<f64> {
    match number_text(json)? {
        "NaN" => Some(f64::NAN),
        "Infinity" => Some(f64::INFINITY),
        "-Infinity" => Some(f64::NEG_INFINITY),
        digits => digits.parse().ok().filter(|number: &f64| number.is_finite()),
    }
}

/// Parses a JSON number or string as an integer. Also accepts forms such as `1.0` and `1e3`, if they parse as a
/// double that is a whole number with a magnitude below 2^53. Returns `None` for any other value.
fn parse_integer(json: &Json) -> Option<i128> {
    const EXACT_INTEGER_LIMIT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    let from_float =
        || parse_float(json).filter(|number| number.fract() == 0.0 && number.abs() < EXACT_INTEGER_LIMIT);
    number_text(json)?.parse().ok().or_else(|| Some(from_float()? as i128))
}

/// Decodes a JSON string in standard or URL-safe Base64, with or without padding.
fn decode_base64(json: &Json) -> Result<Vec<u8>, RecordEncodeError> {
    let standard = json.as_str().map(|text| text.trim_end_matches('=').replace('-', "+").replace('_', "/"));
    standard
        .and_then(|text| STANDARD_NO_PAD.decode(text).ok())
        .ok_or_else(|| expected("bytes in Base64", json))
}

fn format_name_list(names: &mut dyn Iterator<Item = &str>) -> String {
    const LISTED_MAX: usize = 20;
    let mut listed: Vec<_> = names.take(LISTED_MAX).collect();
    if names.next().is_some() {
        listed.push("...");
    }
    if listed.is_empty() { "none".to_owned() } else { listed.join(", ") }
}
