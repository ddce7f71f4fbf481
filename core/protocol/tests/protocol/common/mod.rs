//! Shared test support: type-erased codec functions for every declared message, and a generator that builds
//! valid encoded messages from their schemas.
#![allow(dead_code, reason = "each test uses its part of it")]

use bytes::{BufMut, Bytes};
use highwater_protocol::field::Format;
use highwater_protocol::messages::*;
use highwater_protocol::schema::{FieldSchema, Schema, Type, VersionRange};
use highwater_protocol::{ApiKey, DecodeError, ErrorCode, Message, Reader};

/// A string whose compact length needs more than one byte.
const LONG_STRING: &str = match std::str::from_utf8(&[b'x'; 200]) {
    Ok(text) => text,
    Err(_) => panic!("x is UTF-8"),
};

/// The properties and type-erased codec functions of one message type, so that tests can iterate over all
/// messages.
pub(crate) struct MessageCodec {
    pub(crate) name: &'static str,
    /// The API of the message. `None` for stored records, embedded payloads and Highwater's own APIs.
    pub(crate) key: Option<ApiKey>,
    pub(crate) is_request: bool,
    pub(crate) ty: Type,
    pub(crate) versions: VersionRange,
    pub(crate) flexible: VersionRange,
    /// Decodes a message in the given version and encodes it again.
    pub(crate) reencode: fn(&Bytes, i16) -> Result<ReencodedMessage, DecodeError>,
    /// Decodes a message in the given version and discards the value.
    pub(crate) decode: fn(&Bytes, i16) -> Result<(), DecodeError>,
}

/// The result of decoding a message and encoding it again.
pub(crate) struct ReencodedMessage {
    pub(crate) bytes: Bytes,
    /// The number of input bytes that remained after the message was decoded.
    pub(crate) trailing_bytes: usize,
}

impl MessageCodec {
    fn of<M: Message>(key: Option<ApiKey>, is_request: bool) -> Self {
        let Type::Struct(schema) = M::TYPE else { panic!("a message is a struct") };
        Self {
            name: schema.name,
            key,
            is_request,
            ty: M::TYPE,
            versions: M::VERSIONS,
            flexible: M::FLEXIBLE,
            reencode: |bytes, version| {
                let mut r = Reader::new(bytes);
                let message = M::decode(&mut r, version)?;
                let bytes =
                    message.to_bytes(version).expect("a decoded message can be encoded in the same version");
                Ok(ReencodedMessage { bytes, trailing_bytes: r.remaining() })
            },
            decode: |bytes, version| M::from_bytes(bytes, version).map(drop),
        }
    }

    pub(crate) fn format(&self, version: i16) -> Format {
        Format { version, flexible: self.flexible.contains(version) }
    }
}

macro_rules! codecs_of_apis {
    (
        served { $($name:ident($request:ident -> $body:ident, $response:ident),)* }
        declared { $($other:ident($other_request:ident, $other_response:ident),)* }
    ) => {
        fn codecs_of_apis() -> Vec<MessageCodec> {
            vec![
                $(
                    MessageCodec::of::<$request>(Some(ApiKey::$name), true),
                    MessageCodec::of::<$response>(Some(ApiKey::$name), false),
                )*
                $(
                    MessageCodec::of::<$other_request>(Some(ApiKey::$other), true),
                    MessageCodec::of::<$other_response>(Some(ApiKey::$other), false),
                )*
            ]
        }
    };
}

highwater_protocol::for_each_api!(codecs_of_apis);

/// Returns a codec for the request and response of every API, and for the embedded consumer payloads and the
/// stored records of offsets, classic groups and transactions.
pub(crate) fn codecs() -> Vec<MessageCodec> {
    let mut codecs = codecs_of_apis();
    codecs.extend([
        MessageCodec::of::<OffsetCommitKey>(None, false),
        MessageCodec::of::<OffsetCommitValue>(None, false),
        MessageCodec::of::<GroupMetadataKey>(None, false),
        MessageCodec::of::<GroupMetadataValue>(None, false),
        MessageCodec::of::<ConsumerProtocolSubscription>(None, false),
        MessageCodec::of::<ConsumerProtocolAssignment>(None, false),
        MessageCodec::of::<TransactionLogKey>(None, false),
        MessageCodec::of::<TransactionLogValue>(None, false),
        MessageCodec::of::<ClusterControlRequest>(None, false),
        MessageCodec::of::<ClusterControlResponse>(None, false),
        MessageCodec::of::<MirrorRequest>(None, false),
        MessageCodec::of::<MirrorResponse>(None, false),
        MessageCodec::of::<RestoreRequest>(None, false),
        MessageCodec::of::<RestoreResponse>(None, false),
        MessageCodec::of::<SchemaRegistryRequest>(None, false),
        MessageCodec::of::<SchemaRegistryResponse>(None, false),
    ]);
    codecs
}

/// The source of randomness for `MessageGenerator`: yields the given bytes, then zeros. Fewer or smaller bytes
/// produce a smaller message, so proptest can shrink failures.
pub(crate) struct ChoiceBytes<'a>(pub(crate) &'a [u8]);

impl ChoiceBytes<'_> {
    fn next_byte(&mut self) -> u8 {
        match self.0.split_first() {
            Some((first, rest)) => {
                self.0 = rest;
                *first
            }
            None => 0,
        }
    }
}

/// Generates a well-formed encoded message from its schema alone, independently of the code that the derive
/// macro generates.
pub(crate) struct MessageGenerator<'a> {
    pub(crate) out: Vec<u8>,
    pub(crate) format: Format,
    pub(crate) choices: ChoiceBytes<'a>,
    /// Whether to append an unknown tagged field to each flexible struct.
    pub(crate) unknown_tags: bool,
    /// The one array that the generator should make long: the number of arrays still to write before it, and
    /// its length. `None` if no long array is requested, or once it is written.
    long_array: Option<(usize, usize)>,
}

impl<'a> MessageGenerator<'a> {
    pub(crate) fn message(
        codec: &MessageCodec,
        version: i16,
        choices: &'a [u8],
        unknown_tags: bool,
    ) -> Vec<u8> {
        let format = codec.format(version);
        let choices = ChoiceBytes(choices);
        let mut generator = Self { out: Vec::new(), format, choices, unknown_tags, long_array: None };
        generator.write_value(&codec.ty, false, false);
        generator.out
    }

    /// Generates an encoded message without tagged fields whose array number `index`, in encoding order, has
    /// `length` elements. Earlier arrays have one element, and later arrays are empty. Returns `None` if the
    /// message has no such array.
    pub(crate) fn long_array(
        codec: &MessageCodec,
        version: i16,
        index: usize,
        length: usize,
    ) -> Option<Vec<u8>> {
        let mut generator = Self {
            out: Vec::new(),
            format: codec.format(version),
            choices: ChoiceBytes(&[]),
            unknown_tags: false,
            long_array: Some((index, length)),
        };
        generator.write_value(&codec.ty, false, false);
        generator.long_array.is_none().then_some(generator.out)
    }

    /// Writes a value of type `ty`. With `non_default`, the value differs from every default. Tagged fields
    /// need that, because the encoder omits a tagged field that has its default value.
    fn write_value(&mut self, ty: &Type, nullable: bool, non_default: bool) {
        let null = nullable && !non_default && self.choices.next_byte() % 4 == 1;
        match ty {
            Type::Bool => {
                let value = u8::from(non_default) | self.choices.next_byte() & 1;
                self.out.put_u8(value);
            }
            Type::Int8 => self.write_number(1, non_default),
            Type::Int16 | Type::Uint16 => self.write_number(2, non_default),
            Type::Int32 | Type::Uint32 => self.write_number(4, non_default),
            Type::Int64 => self.write_number(8, non_default),
            Type::Uuid => self.write_number(16, non_default),
            Type::Float64 => {
                let value = f64::from(self.choices.next_byte()) + if non_default { 1.5 } else { 0.5 };
                self.out.put_f64(value);
            }
            Type::ErrorCode => {
                // The first two error codes are −1 and 0, which may be defaults.
                let first_index = if non_default { 2 } else { 0 };
                let codes = &ErrorCode::ALL[first_index..];
                let code = codes[usize::from(self.choices.next_byte()) % codes.len()];
                self.out.put_i16(code.code());
            }
            Type::String => self.write_string(null, non_default),
            Type::Bytes => {
                let long_array = self.long_array.take();
                let n = self.write_count(null, non_default);
                self.long_array = long_array;
                for _ in 0..n {
                    let byte = self.choices.next_byte();
                    self.out.put_u8(byte);
                }
            }
            Type::Array(element) => {
                for _ in 0..self.write_count(null, non_default) {
                    self.write_value(element, false, non_default);
                }
            }
            Type::Struct(schema) => {
                if nullable {
                    self.out.put_i8(if null { -1 } else { 1 });
                }
                if !null {
                    self.write_fields(schema, non_default);
                }
            }
        }
    }

    fn write_number(&mut self, bytes: usize, non_default: bool) {
        if non_default {
            self.out.put_bytes(0, bytes - 1);
            let value = 1 + self.choices.next_byte() % 100;
            return self.out.put_u8(value);
        }
        for _ in 0..bytes {
            let byte = self.choices.next_byte();
            self.out.put_u8(byte);
        }
    }

    fn write_string(&mut self, null: bool, non_default: bool) {
        let samples = ["", "a", "group-1", "ümläut", "日本", LONG_STRING];
        let text = samples[usize::from(self.choices.next_byte()) % samples.len()];
        let text = if non_default { "filled" } else { text };
        match (self.format.flexible, null) {
            (true, true) => self.write_uvarint(0),
            (true, false) => self.write_uvarint(text.len() as u32 + 1),
            (false, true) => self.out.put_i16(-1),
            (false, false) => self.out.put_i16(text.len() as i16),
        }
        if !null {
            self.out.put_slice(text.as_bytes());
        }
    }

    fn write_count(&mut self, null: bool, non_default: bool) -> usize {
        let n = usize::from(self.choices.next_byte() % 3).max(usize::from(non_default));
        let n = match self.long_array {
            Some((0, length)) => {
                self.long_array = None;
                length
            }
            Some((index, length)) => {
                self.long_array = Some((index - 1, length));
                1
            }
            None => n,
        };
        match (self.format.flexible, null) {
            (true, true) => self.write_uvarint(0),
            (true, false) => self.write_uvarint(n as u32 + 1),
            (false, true) => self.out.put_i32(-1),
            (false, false) => self.out.put_i32(n as i32),
        }
        if null { 0 } else { n }
    }

    fn write_uvarint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.out.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.out.put_u8(value as u8);
    }

    fn write_fields(&mut self, schema: &Schema, non_default: bool) {
        let version = self.format.version;
        let is_tagged = |f: &FieldSchema| f.tag.is_some_and(|(_, versions)| versions.contains(version));
        let nullable = |f: &FieldSchema| f.nullable.contains(version);
        for field in schema.fields.iter().filter(|f| f.versions.contains(version) && !is_tagged(f)) {
            self.write_value(&field.ty, nullable(field), non_default);
        }
        if !self.format.flexible {
            return;
        }
        let mut tagged: Vec<_> =
            schema.fields.iter().filter(|f| is_tagged(f)).filter_map(|f| Some((f.tag?.0, f))).collect();
        tagged.sort_by_key(|(tag, _)| *tag);
        tagged.retain(|_| self.choices.next_byte() % 2 == 1);
        self.write_uvarint(tagged.len() as u32 + u32::from(self.unknown_tags));
        for (tag, field) in tagged {
            let outer = std::mem::take(&mut self.out);
            self.write_value(&field.ty, nullable(field), true);
            let value = std::mem::replace(&mut self.out, outer);
            self.write_uvarint(tag);
            self.write_uvarint(value.len() as u32);
            self.out.extend(value);
        }
        if self.unknown_tags {
            self.out.extend(b"\xe8\x07\x03abc");
        }
    }
}
