//! Encodes JSON as Protobuf records. Accepts Protobuf's JSON mapping, with either the declared name or the JSON
//! name of a field, and everything that `decode` prints. The output matches that of Protobuf's own libraries
//! byte for byte, because equal record keys must have equal bytes.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::ast::{NUMBER_MAX, Scalar};
use super::types::{EnumType, Field, MessageId, MessageType, Type, Types};
use super::well_known::{self, WellKnown};
use super::wire::{self, Raw, WireType, Writer, zigzag};
use super::{RECORD_DEPTH_MAX, groups, prepend};
use crate::Unencodable;
use crate::json::{self, Json, Value, shortened};
use crate::limits::{Budget, RECORD_BYTES_MAX};

/// The maximum number of name comparisons for encoding one record. Each lookup of a field or enum constant is a
/// linear search, and is charged one comparison per candidate.
const COMPARISONS_MAX: u64 = 500_000_000;

pub(super) fn encode(types: &Types, message: MessageId, text: &str) -> Result<Vec<u8>, Unencodable> {
    if text.len() > RECORD_BYTES_MAX {
        return Err(Unencodable::new(format!("the value has more than {RECORD_BYTES_MAX} bytes")));
    }
    Encoder { types, depth: 0, budget: Budget::new(COMPARISONS_MAX) }.message(message, &json::parse(text)?)
}

fn within(step: &str, mut error: Unencodable) -> Unencodable {
    prepend(&mut error.path, &shortened(step));
    error
}

fn expected(what: &str, found: &Json) -> Unencodable {
    Unencodable::new(format!("expected {what}, but found {}", found.describe()))
}

/// The owned wire value of a field, before it is written with its tag.
enum Encoded {
    Number(Raw<'static>),
    Bytes(Vec<u8>),
    Group(Vec<u8>),
}

impl Encoded {
    fn raw(&self) -> Raw<'_> {
        match self {
            Self::Number(raw) => *raw,
            Self::Group(bytes) => Raw::Group(bytes),
            Self::Bytes(bytes) => Raw::Bytes(bytes),
        }
    }
}

struct Encoder<'a> {
    types: &'a Types,
    depth: usize,
    budget: Budget,
}

impl<'a> Encoder<'a> {
    fn spend(&mut self, comparisons: usize) -> Result<(), Unencodable> {
        self.budget.spend(comparisons).map_err(|_| Unencodable::new("the value is too large for its schema"))
    }

    fn enter(&mut self) -> Result<(), Unencodable> {
        self.depth += 1;
        if self.depth > RECORD_DEPTH_MAX {
            return Err(Unencodable::new(format!("messages are nested more than {RECORD_DEPTH_MAX} deep")));
        }
        Ok(())
    }

    fn message(&mut self, id: MessageId, json: &Json) -> Result<Vec<u8>, Unencodable> {
        self.enter()?;
        let message = self.types.message(id);
        let mut out = Writer::default();
        if !self.own_form(&mut out, message, json)? {
            let what = || format!("an object with the fields of {}", message.name.full);
            let object = json.as_object().ok_or_else(|| expected(&what(), json))?;
            self.members(&mut out, id, &mut object.iter())?;
        }
        self.depth -= 1;
        Ok(out.0)
    }

    fn members(
        &mut self,
        out: &mut Writer,
        id: MessageId,
        members: &mut dyn Iterator<Item = (&str, &Json)>,
    ) -> Result<(), Unencodable> {
        let message = self.types.message(id);
        let mut set = BTreeMap::new();
        let mut oneofs = BTreeMap::new();
        let mut unknown = Writer::default();
        for (key, json) in members {
            if let Some(Ok(number @ 1..=NUMBER_MAX)) = key.strip_prefix('#').map(str::parse) {
                write_unknown(&mut unknown, number, json).map_err(|error| within(key, error))?;
                continue;
            }
            let field = self.find_field(id, key)?;
            if json.is_null()
                && (field.is_repeated() || !well_known::holds_null(self.types, field.value_type))
            {
                continue;
            }
            if set.insert(field.number, (field, json)).is_some() {
                return Err(Unencodable::at(&field.name, "it is given under both of its names"));
            }
            if let Some(oneof) = message.oneof_of(field)
                && let Some(other) = oneofs.insert(oneof, &field.name)
            {
                let problem = format!("`{other}` is set too, and the oneof `{oneof}` takes only one of them");
                return Err(Unencodable::at(&field.name, problem));
            }
        }
        self.spend(message.fields.len())?;
        if let Some(missing) =
            message.fields.iter().find(|field| field.is_required() && !set.contains_key(&field.number))
        {
            return Err(Unencodable::at(&missing.name, "it is required, but has no value"));
        }
        for (field, json) in set.into_values() {
            self.field(out, field, json).map_err(|error| within(&field.name, error))?;
        }
        out.0.append(&mut unknown.0);
        Ok(())
    }

    fn find_field(&mut self, id: MessageId, key: &str) -> Result<&'a Field, Unencodable> {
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
            let names = listed(&mut message.fields.iter().map(|field| field.name.as_str()));
            Unencodable::at(
                shortened(key),
                format!("{} has no such field; it has {names}", message.name.full),
            )
        })
    }

    fn field(&mut self, out: &mut Writer, field: &Field, json: &Json) -> Result<(), Unencodable> {
        if !field.is_repeated() {
            write(out, field, &self.marked_value(field, json)?);
            return Ok(());
        }
        let entry = self.types.map_entry(field.value_type);
        if let (Some((key_field, value_field)), Some(object)) = (entry, json.as_object()) {
            for (key, json) in object.iter() {
                let mut entry = Writer::default();
                let encoded =
                    self.value(key_field.value_type, &key.into()).map_err(|error| within(key, error))?;
                entry.field(1, encoded.raw());
                let encoded = self.value(value_field.value_type, json).map_err(|error| within(key, error))?;
                entry.field(2, encoded.raw());
                out.message(field.number, &entry);
            }
            return Ok(());
        }
        let what = if entry.is_some() { "an object" } else { "an array" };
        let mut packed = Writer::default();
        for (index, item) in json.as_array().ok_or_else(|| expected(what, json))?.iter().enumerate() {
            let encoded =
                self.marked_value(field, item).map_err(|error| within(&format!("[{index}]"), error))?;
            if field.is_packed {
                packed.value(encoded.raw());
            } else if entry.is_some() {
                // Map entries are never encoded as groups.
                out.field(field.number, encoded.raw());
            } else {
                write(out, field, &encoded);
            }
        }
        if !packed.0.is_empty() {
            out.message(field.number, &packed);
        }
        Ok(())
    }

    /// Encodes one value of `field`. An object with the member `"@group":true` is encoded as a group instead of
    /// a message.
    fn marked_value(&mut self, field: &Field, json: &Json) -> Result<Encoded, Unencodable> {
        if let Some(id) = groups::markable(self.types, field)
            && let Some(object) = json.as_object()
            && json.get(groups::MARK).and_then(Json::as_bool) == Some(true)
        {
            self.enter()?;
            let mut group = Writer::default();
            self.members(&mut group, id, &mut object.iter().filter(|(key, _)| *key != groups::MARK))?;
            self.depth -= 1;
            return Ok(Encoded::Group(group.0));
        }
        self.value(field.value_type, json)
    }

    fn value(&mut self, of: Type, json: &Json) -> Result<Encoded, Unencodable> {
        match of {
            Type::Message(id) => Ok(Encoded::Bytes(self.message(id, json)?)),
            Type::Scalar(scalar) => encode_scalar(scalar, json),
            Type::Enum(_) if json.is_null() && well_known::holds_null(self.types, of) => {
                Ok(Encoded::Number(Raw::Varint(0)))
            }
            Type::Enum(id) => {
                let enumeration = self.types.enumeration(id);
                self.spend(enumeration.values.len())?;
                encode_enum(enumeration, json)
            }
        }
    }

    /// Encodes a well-known type, such as `Timestamp`, from its special JSON representation. Returns `false`
    /// and writes nothing if the caller must encode `json` as an ordinary message.
    fn own_form(
        &mut self,
        out: &mut Writer,
        message: &MessageType,
        json: &Json,
    ) -> Result<bool, Unencodable> {
        let Some(well_known) = message.well_known else { return Ok(false) };
        let first = &message.fields[0];
        match (well_known, &json.value) {
            (WellKnown::Value, value) => {
                let place = match value {
                    Value::Null => 0,
                    Value::Number(_) => 1,
                    Value::String(_) => 2,
                    Value::Bool(_) => 3,
                    Value::Object(_) => 4,
                    Value::Array(_) => 5,
                };
                self.field(out, &message.fields[place], json)?;
            }
            (WellKnown::Any, Value::Object(_)) => match json.get("@type") {
                Some(url) => self.any(out, message, url, json)?,
                None => return Ok(false),
            },
            (WellKnown::Wrapper, Value::Object(_)) if self.types.map_entry(first.value_type).is_some() => {
                self.field(out, first, json)?;
            }
            (_, Value::Object(_)) => return Ok(false),
            (WellKnown::Wrapper, _) => self.field(out, first, json)?,
            (WellKnown::Any, _) => return Err(expected("an object with \"@type\"", json)),
            (WellKnown::Timestamp, _) => {
                let time = json.as_str().and_then(well_known::parse_timestamp);
                write_time(
                    out,
                    time.ok_or_else(|| expected("a time such as \"2024-05-17T09:30:00Z\"", json))?,
                );
            }
            (WellKnown::Duration, _) => {
                let time = json.as_str().and_then(well_known::parse_duration);
                write_time(out, time.ok_or_else(|| expected("seconds such as \"1.5s\"", json))?);
            }
            (WellKnown::FieldMask, _) => {
                let paths =
                    json.as_str().ok_or_else(|| expected("paths such as \"user.name,photo\"", json))?;
                for path in paths.split(',').filter(|path| !path.is_empty()) {
                    out.text(first.number, &well_known::parse_mask_path(path));
                }
            }
        }
        Ok(true)
    }

    fn any(
        &mut self,
        out: &mut Writer,
        any: &MessageType,
        url: &Json,
        json: &Json,
    ) -> Result<(), Unencodable> {
        self.field(out, &any.fields[0], url).map_err(|error| within("@type", error))?;
        let members = json.as_object().into_iter().flat_map(|object| object.iter());
        let members: Vec<_> = members.filter(|(key, _)| *key != "@type").collect();
        let mut packed = Writer::default();
        match (url.as_str().and_then(|url| self.types.message_of_url(url)), &members[..]) {
            (_, [("@value", bytes)]) => packed.0 = base64(bytes).map_err(|error| within("@value", error))?,
            (None, _) => {
                let problem = format!("the schema has no message for {}", url.describe());
                return Err(Unencodable::at("@type", problem));
            }
            (Some(id), _) if self.types.message(id).well_known.is_none() => {
                self.members(&mut packed, id, &mut members.iter().copied())?;
            }
            (Some(id), [("value", value)]) => {
                packed.0 = self.message(id, value).map_err(|error| within("value", error))?;
            }
            (Some(_), _) => {
                return Err(Unencodable::new("expected only \"@type\" and \"value\" for this type"));
            }
        }
        write(out, &any.fields[1], &Encoded::Bytes(packed.0));
        Ok(())
    }
}

fn write(out: &mut Writer, field: &Field, value: &Encoded) {
    match value.raw() {
        Raw::Bytes(bytes) if field.is_delimited => out.field(field.number, Raw::Group(bytes)),
        zero if field.omits_zero && zero.is_zero() => {}
        raw => out.field(field.number, raw),
    }
}

fn write_time(out: &mut Writer, (seconds, nanos): (i64, i32)) {
    if seconds != 0 {
        out.field(1, Raw::Varint(seconds as u64));
    }
    if nanos != 0 {
        out.integer(2, nanos);
    }
}

fn write_unknown(out: &mut Writer, number: i32, json: &Json) -> Result<(), Unencodable> {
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
            Raw::Bytes(bytes) if kind == "group" => {
                wire::fields(bytes).map_err(|malformed| Unencodable::new(malformed.to_string()))?;
                out.field(number, Raw::Group(bytes));
            }
            raw => out.field(number, raw),
        }
    }
    Ok(())
}

fn encode_enum(enumeration: &EnumType, json: &Json) -> Result<Encoded, Unencodable> {
    if let Some(number) = json.as_str().and_then(|name| enumeration.number_of(name)) {
        return Ok(Encoded::Number(Raw::Varint(i64::from(number) as u64)));
    }
    encode_scalar(Scalar::Int32, json).map_err(|_| {
        let names = listed(&mut enumeration.values.iter().map(|value| value.1.as_str()));
        expected(&format!("a value of {} ({names})", enumeration.name.full), json)
    })
}

fn encode_scalar(scalar: Scalar, json: &Json) -> Result<Encoded, Unencodable> {
    let bits = match scalar {
        Scalar::String => {
            let text = json.as_str().ok_or_else(|| expected("a string", json))?;
            return Ok(Encoded::Bytes(text.into()));
        }
        Scalar::Bytes => return Ok(Encoded::Bytes(base64(json)?)),
        // Accept a string too, because JSON has only strings as map keys.
        Scalar::Bool => {
            let flag = json.as_bool().or_else(|| json.as_str()?.parse().ok());
            flag.ok_or_else(|| expected("true or false", json))?.into()
        }
        Scalar::Double => float(json).ok_or_else(|| expected("a number that fits a double", json))?.to_bits(),
        Scalar::Float => {
            let number = float(json).filter(|number| (*number as f32).is_finite() == number.is_finite());
            (number.ok_or_else(|| expected("a number that fits a float", json))? as f32).to_bits().into()
        }
        _ => {
            let (least, greatest) = scalar.bounds().expect("the other scalars are integers");
            let number = integer(json).filter(|number| (least..=greatest).contains(number));
            let number =
                number.ok_or_else(|| expected(&format!("an integer from {least} to {greatest}"), json))?;
            if matches!(scalar, Scalar::Sint32 | Scalar::Sint64) {
                zigzag(number as i64)
            } else {
                number as u64
            }
        }
    };
    Ok(Encoded::Number(match Type::Scalar(scalar).wire_type() {
        WireType::Fixed64 => Raw::Fixed64(bits),
        WireType::Fixed32 => Raw::Fixed32(bits as u32),
        _ => Raw::Varint(bits),
    }))
}

/// Returns the text of a JSON number or string. Protobuf's JSON mapping allows numbers in quotes.
fn digits(json: &Json) -> Option<&str> {
    json.as_number().map(|number| number.as_str()).or(json.as_str())
}

fn float(json: &Json) -> Option<f64> {
    match digits(json)? {
        "NaN" => Some(f64::NAN),
        "Infinity" => Some(f64::INFINITY),
        "-Infinity" => Some(f64::NEG_INFINITY),
        digits => digits.parse().ok().filter(|number: &f64| number.is_finite()),
    }
}

/// Parses a JSON number or string as an integer. Also accepts forms such as `1.0` and `1e3`, if a double
/// represents the value exactly.
fn integer(json: &Json) -> Option<i128> {
    const EXACT_END: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    let whole = || float(json).filter(|number| number.fract() == 0.0 && number.abs() < EXACT_END);
    digits(json)?.parse().ok().or_else(|| Some(whole()? as i128))
}

/// Decodes a JSON string in standard or URL-safe Base64, with or without padding.
fn base64(json: &Json) -> Result<Vec<u8>, Unencodable> {
    let standard = json.as_str().map(|text| text.trim_end_matches('=').replace('-', "+").replace('_', "/"));
    standard
        .and_then(|text| STANDARD_NO_PAD.decode(text).ok())
        .ok_or_else(|| expected("bytes in Base64", json))
}

fn listed(names: &mut dyn Iterator<Item = &str>) -> String {
    const LISTED_MAX: usize = 20;
    let mut listed: Vec<_> = names.take(LISTED_MAX).collect();
    if names.next().is_some() {
        listed.push("...");
    }
    if listed.is_empty() { "none".to_owned() } else { listed.join(", ") }
}
