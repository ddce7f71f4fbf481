//! Renders any Kafka protocol message as JSON for the audit log, guided by the message's schema, and omits
//! possible secrets.
//!
//! Byte fields are always hidden, because they hold records, salts, passwords and token HMACs. A setting's
//! value appears only if the setting is known and not sensitive.

use super::TEXT_BYTES_MAX;
use bytes::Bytes;
use highwater_core::config::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use highwater_core::ids::TopicId;
use highwater_core::metadata::MetadataImage;
use highwater_core::security::{Operation, PatternType, Permission, ResourceType};
use highwater_protocol::schema::{FieldSchema, Schema, Type};
use highwater_protocol::{Api, DecodeError, ErrorCode, Length, Reader, Uuid};
use std::fmt::{Display, Write};

/// The fields omitted from audit lines: free text, which may quote a secret, and fields that are irrelevant to
/// the change.
const OMITTED_FIELDS: [&str; 8] = [
    "error_message",
    "record_errors",
    "committed_metadata",
    "committed_leader_epoch",
    "log_append_time_ms",
    "log_start_offset",
    "throttle_time_ms",
    "timeout_ms",
];
/// The length in bytes at which a string is truncated. No valid name of a topic, setting or ACL is longer.
const STRING_BYTES_MAX: usize = 1000;
const HIDDEN: &str = "[hidden]";

/// A request or response rendered as JSON, with the facts that determine its audit outcome.
#[derive(Debug, Default)]
pub(super) struct MessageTranscript {
    /// The audited request or response as JSON, truncated shortly after [`TEXT_BYTES_MAX`] bytes. The rest of a
    /// longer message is still decoded for its error codes.
    pub(super) json: String,
    /// The distinct error codes in the message.
    pub(super) errors: Vec<ErrorCode>,
    /// Whether at least one part of the response has no error.
    pub(super) has_success: bool,
    pub(super) is_dry_run: bool,
}

impl MessageTranscript {
    /// Decodes the body of a Kafka request and renders it as JSON for the audit log, without secrets. `image`,
    /// if given, resolves topic ids to names.
    pub(super) fn from_request(
        api: &Api,
        version: i16,
        body: &Bytes,
        image: Option<&MetadataImage>,
    ) -> Result<Self, DecodeError> {
        let mut transcriber = MessageTranscriber { image, ..MessageTranscriber::new(api, version, body) };
        transcriber.transcribe_value(&api.request)?;
        Ok(transcriber.transcript)
    }

    /// Decodes a Kafka response, renders it as JSON for the audit log without secrets, and collects its error
    /// codes. `frame` starts with the response header.
    pub(super) fn from_response(api: &Api, version: i16, frame: &Bytes) -> Result<Self, DecodeError> {
        let mut transcriber = MessageTranscriber::new(api, version, frame);
        let _correlation_id = transcriber.reader.i32()?;
        transcriber.skip_tagged_fields()?;
        transcriber.transcribe_value(&api.response)?;
        Ok(transcriber.transcript)
    }
}

/// Decodes a message field by field according to its schema, and builds its [`MessageTranscript`].
struct MessageTranscriber<'a> {
    reader: Reader<'a>,
    version: i16,
    is_flexible: bool,
    image: Option<&'a MetadataImage>,
    is_in_omitted_field: bool,
    /// The value of the latest field called `name`. A setting's name precedes its value, and decides whether
    /// the value is hidden.
    last_name: &'a str,
    error_codes_read: usize,
    transcript: MessageTranscript,
}

impl<'a> MessageTranscriber<'a> {
    fn new(api: &Api, version: i16, bytes: &'a Bytes) -> Self {
        Self {
            reader: Reader::new(bytes),
            version,
            is_flexible: api.flexible.contains(version),
            image: None,
            is_in_omitted_field: false,
            last_name: "",
            error_codes_read: 0,
            transcript: MessageTranscript::default(),
        }
    }

    fn transcribe_value(&mut self, ty: &Type) -> Result<(), DecodeError> {
        let reader = &mut self.reader;
        match ty {
            Type::Bool => reader.bool().map(|value| self.put(&value)),
            Type::Int8 => reader.i8().map(|value| self.put(&value)),
            Type::Int16 | Type::ErrorCode => reader.i16().map(|value| self.put(&value)),
            Type::Uint16 => reader.i16().map(|value| self.put(&value.cast_unsigned())),
            Type::Int32 => reader.i32().map(|value| self.put(&value)),
            Type::Uint32 => reader.i32().map(|value| self.put(&value.cast_unsigned())),
            Type::Int64 => reader.i64().map(|value| self.put(&value)),
            Type::Float64 => {
                reader.take_array().map(|bytes| self.put(&serde_json::Value::from(f64::from_be_bytes(bytes))))
            }
            Type::Uuid => reader.take_array().map(|id| self.put(&format_args!("\"{}\"", Uuid(id)))),
            Type::String => self.read_string().map(|text| self.put_text(text)),
            Type::Bytes => {
                let length = self.read_length(Length::Int)?.unwrap_or(0);
                self.reader.take(length).map(|_| self.put_text(Some(HIDDEN)))
            }
            Type::Array(element) => self.transcribe_array(element),
            Type::Struct(schema) => self.transcribe_struct(schema),
        }
    }

    fn transcribe_array(&mut self, element: &Type) -> Result<(), DecodeError> {
        let Some(count) = self.read_length(Length::Int)? else {
            self.put(&"null");
            return Ok(());
        };
        self.put(&'[');
        for _ in 0..count {
            self.put_comma();
            self.transcribe_value(element)?;
        }
        self.put(&']');
        Ok(())
    }

    fn transcribe_struct(&mut self, schema: &Schema) -> Result<(), DecodeError> {
        let codes_before = self.error_codes_read;
        let was_omitted = self.is_in_omitted_field;
        let mut own_code = None;
        self.put(&'{');
        for field in schema.fields {
            let is_tagged = field.tag.is_some_and(|(_, tagged)| tagged.contains(self.version));
            if is_tagged || !field.versions.contains(self.version) {
                continue;
            }
            let lists_defaults = (schema.name, field.name) == ("CreatableTopicResult", "configs");
            self.is_in_omitted_field = was_omitted || lists_defaults || OMITTED_FIELDS.contains(&field.name);
            self.put_comma();
            self.put(&format_args!("\"{}\":", field.name));
            match field.ty {
                Type::ErrorCode => own_code = Some(self.transcribe_error_code()?),
                _ => self.transcribe_field(schema, field)?,
            }
        }
        self.is_in_omitted_field = was_omitted;
        self.put(&'}');
        // A successful outer error code does not imply success for nested parts that have their own error
        // codes.
        let is_innermost = self.error_codes_read == codes_before + 1;
        self.transcript.has_success |= is_innermost && own_code == Some(ErrorCode::None);
        self.skip_tagged_fields()
    }

    fn transcribe_field(&mut self, schema: &Schema, field: &FieldSchema) -> Result<(), DecodeError> {
        match (field.name, &field.ty) {
            ("validate_only", Type::Bool) => {
                let is_dry_run = self.reader.bool()?;
                self.transcript.is_dry_run = is_dry_run;
                self.put(&is_dry_run);
            }
            ("name", Type::String) => {
                let name = self.read_string()?;
                self.last_name = name.unwrap_or_default();
                self.put_text(name);
            }
            ("value", Type::String) => {
                let value = self.read_string()?;
                if self.is_writing() {
                    self.put_text(
                        value.map(|value| if is_public(self.last_name, value) { value } else { HIDDEN }),
                    );
                }
            }
            ("topic_id", Type::Uuid) => {
                let id = self.reader.take_array()?;
                self.put(&format_args!("\"{}\"", Uuid(id)));
                if let Some(topic) = self.image.and_then(|image| image.topic_by_id(TopicId(id))) {
                    self.put(&",\"topic\":");
                    self.put_text(Some(&topic.name));
                }
            }
            (name, Type::Int8) => {
                let code = self.reader.i8()?;
                match enum_label(schema.name, name, code) {
                    None => self.put(&code),
                    label => self.put_text(label),
                }
            }
            (_, ty) => {
                let has_marker = matches!(ty, Type::Struct(_)) && field.nullable.contains(self.version);
                if has_marker && self.reader.i8()? < 0 {
                    self.put(&"null");
                } else {
                    self.transcribe_value(ty)?;
                }
            }
        }
        Ok(())
    }

    fn transcribe_error_code(&mut self) -> Result<ErrorCode, DecodeError> {
        let code = self.reader.error_code()?;
        self.error_codes_read += 1;
        if code.is_error() && !self.transcript.errors.contains(&code) {
            self.transcript.errors.push(code);
        }
        self.put_text(Some(code.name()));
        Ok(code)
    }

    fn read_length(&mut self, non_flexible: Length) -> Result<Option<usize>, DecodeError> {
        self.reader.length(if self.is_flexible { Length::Compact } else { non_flexible })
    }

    fn read_string(&mut self) -> Result<Option<&'a str>, DecodeError> {
        self.read_length(Length::Short)?.map(|length| self.reader.text(length)).transpose()
    }

    fn skip_tagged_fields(&mut self) -> Result<(), DecodeError> {
        if self.is_flexible { self.reader.skip_tagged_fields() } else { Ok(()) }
    }

    fn is_writing(&self) -> bool {
        !self.is_in_omitted_field && self.transcript.json.len() <= TEXT_BYTES_MAX
    }

    fn put(&mut self, json: &dyn Display) {
        if self.is_writing() {
            write!(self.transcript.json, "{json}").expect("writing to a String cannot fail");
        }
    }

    fn put_comma(&mut self) {
        if !self.transcript.json.ends_with(['{', '[']) {
            self.put(&',');
        }
    }

    fn put_text(&mut self, text: Option<&str>) {
        if self.is_writing() {
            let shortened =
                text.map(|text| match text.split_at(text.floor_char_boundary(STRING_BYTES_MAX)) {
                    (complete, "") => complete.to_owned(),
                    (start, _) => format!("{start}...(cut)"),
                });
            self.put(&serde_json::Value::from(shortened));
        }
    }
}

/// Whether a setting's value may appear in the audit log: the setting is known and not sensitive, and the value
/// is not a URL that may contain credentials. An unknown name may be a misspelt password setting.
fn is_public(name: &str, value: &str) -> bool {
    let is_url_with_credentials = value.contains("://") && value.contains(['@', '?']);
    if is_url_with_credentials || name.len() > STRING_BYTES_MAX {
        return false;
    }
    let definition =
        [&TOPIC, &BROKER, &GROUP, &CLIENT_METRICS].iter().find_map(|schema| schema.definition(name));
    definition.is_some_and(|definition| !definition.is_sensitive())
}

/// Returns the name of the enum value `code` in the field `field` of the struct `owner`, or `None` if the field
/// or value is unknown.
fn enum_label(owner: &str, field: &str, code: i8) -> Option<&'static str> {
    let lookup = |labels: &[(i8, &'static str)]| {
        labels.iter().find(|(known, _)| *known == code).map(|(_, label)| *label)
    };
    let is_acl = owner.contains("Acl");
    match field.trim_end_matches("_filter") {
        _ if is_acl && code == 1 => Some("any"),
        "resource_type" if is_acl => ResourceType::from_code(code).ok().map(ResourceType::name),
        "resource_type" => lookup(&[
            (2, "topic"),
            (4, "broker"),
            (8, "broker-logger"),
            (16, "client-metrics"),
            (32, "group"),
        ]),
        "resource_pattern_type" | "pattern_type" => PatternType::from_code(code).ok().map(PatternType::name),
        "operation" => Operation::from_code(code).ok().map(Operation::name),
        "permission_type" => Permission::from_code(code).ok().map(Permission::name),
        "config_operation" => lookup(&[(0, "set"), (1, "delete"), (2, "append"), (3, "subtract")]),
        "mechanism" => lookup(&[(1, "SCRAM-SHA-256"), (2, "SCRAM-SHA-512")]),
        "election_type" => lookup(&[(0, "preferred"), (1, "unclean")]),
        _ => None,
    }
}
