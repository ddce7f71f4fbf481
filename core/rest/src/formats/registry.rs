//! Builds the requests that the records API sends to the schema registry, and parses the responses.

use super::{RecordPart, UsedSchema, unusable_schema};
use crate::{RestApiError, RestErrorCode};
use bytes::Bytes;
use highwater_core::coordinator::schemas::Subject;
use highwater_core::sorted::SortedSet;
use highwater_registry::RegistryResponse;
use highwater_schema::frame::SchemaId;
use highwater_schema::json::{self, Json, write_string};
use highwater_schema::limits::{REFERENCES_BYTES_MAX, REFERENCES_MAX};
use highwater_schema::rules::{WriteRule, write_rules};
use highwater_schema::{ResolvedReference, Schema, SchemaType};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use std::collections::VecDeque;

/// A request to the schema registry's REST API whose response describes one version of a subject.
#[derive(Clone, Debug)]
pub struct VersionRequest {
    pub method: &'static str,
    /// The request path, including the query string.
    pub target: String,
    pub body: Bytes,
    /// The requested subject, saved because the response to a registration omits it.
    subject: String,
    /// The requested schema id, saved because the response to a lookup by id omits it. 0 for other requests.
    id: i32,
}

/// One version of a subject, as the schema registry returned it.
#[derive(Clone, Debug)]
pub struct SchemaVersion {
    pub subject: Subject,
    pub number: i32,
    /// The schema id, or 0 if the schema was requested by GUID.
    pub id: i32,
    pub kind: SchemaType,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
    /// The name of an enabled rule that requires producers to encrypt data, if the version has one.
    pub(super) encryption_rule: Option<String>,
    guid: String,
    text: String,
    references: VecDeque<SchemaReference>,
}

#[derive(Clone, Debug)]
struct SchemaReference {
    name: String,
    subject: Subject,
    version: i32,
}

/// The reason why a schema could not be obtained from the registry. Each variant holds a message for the
/// client.
#[derive(Clone, Debug)]
pub enum RegistryFailure {
    /// The subject, version or schema does not exist.
    NotFound(String),
    Forbidden(String),
    /// The text is not a valid schema.
    Invalid(String),
    /// The registry is temporarily unavailable.
    Unavailable(String),
    /// Any other failure that a retry would not fix.
    Other(String),
}

impl VersionRequest {
    fn get(target: String) -> Self {
        Self { method: "GET", target, body: Bytes::new(), subject: String::new(), id: 0 }
    }

    /// Creates a request for a schema by its id or GUID. For an id, `subject` is a hint: the registry prefers
    /// that subject's context, and a version of that subject.
    pub fn by_id(id: SchemaId, subject: &str) -> Self {
        match id {
            SchemaId::Id(id) => {
                Self { id, ..Self::get(format!("/schemas/ids/{id}?subject={}", escaped(subject))) }
            }
            SchemaId::Guid(_) => Self::get(format!("/schemas/guids/{id}")),
        }
    }

    /// Creates a request for the version `number` of `subject`, or for the latest version if `number` is
    /// `None`.
    pub fn by_version(subject: &str, number: Option<i32>) -> Self {
        let version_segment = number.map_or_else(|| "latest".to_owned(), |number| number.to_string());
        Self::get(format!("/subjects/{}/versions/{version_segment}", escaped(subject)))
    }

    /// Creates a request for the version of `subject` that has the given schema text.
    pub fn by_text(subject: &str, kind: SchemaType, text: &str) -> Self {
        Self::lookup(subject, kind, text, &VecDeque::new())
    }

    /// Creates a request for the version of `subject` that has the same schema as `example`.
    pub fn by_example(subject: &str, example: &SchemaVersion) -> Self {
        Self::lookup(subject, example.kind, &example.text, &example.references)
    }

    fn lookup(subject: &str, kind: SchemaType, text: &str, references: &VecDeque<SchemaReference>) -> Self {
        let references = references.iter().map(|reference| {
            let name = Json::from(reference.name.as_str());
            let subject = Json::from(reference.subject.to_string().as_str());
            format!(r#"{{"name":{name},"subject":{subject},"version":{}}}"#, reference.version)
        });
        let mut body = format!(
            r#"{{"schemaType":"{kind}","references":[{}],"schema":"#,
            Vec::from_iter(references).join(",")
        );
        write_string(&mut body, text);
        body.push('}');
        let target = format!("/subjects/{}", escaped(subject));
        Self { method: "POST", target, body: body.into(), subject: subject.to_owned(), id: 0 }
    }

    /// Converts a lookup by schema text into a request that registers the schema. Used after the lookup found
    /// nothing. Panics for a request that contains no schema.
    pub fn into_registration(self) -> Self {
        assert_eq!(self.method, "POST", "only a lookup by text contains a schema");
        Self { target: self.target + "/versions", ..self }
    }

    /// Parses the registry's response to this request.
    pub fn parse_response(&self, response: &RegistryResponse) -> Result<SchemaVersion, RegistryFailure> {
        let unreadable = || RegistryFailure::Other("The schema registry's answer cannot be read.".to_owned());
        let body = str::from_utf8(&response.body)
            .ok()
            .and_then(|text| json::parse(text).ok())
            .ok_or_else(unreadable)?;
        if response.status == 200 {
            return self.parse_version(&body).ok_or_else(unreadable);
        }
        let message = text(&body, "message").ok_or_else(unreadable)?.to_owned();
        let has_code =
            |code: highwater_registry::RegistryErrorCode| number(&body, "error_code") == Some(code as i32);
        Err(match response.status {
            404 => RegistryFailure::NotFound(message),
            403 => RegistryFailure::Forbidden(message),
            _ if has_code(highwater_registry::RegistryErrorCode::InvalidSchema) => {
                RegistryFailure::Invalid(message)
            }
            // Not retriable: a schema that was lost to disk corruption must not block its consumers forever.
            _ if has_code(highwater_registry::RegistryErrorCode::Internal) => RegistryFailure::Other(message),
            429 | 500.. => RegistryFailure::Unavailable(message),
            _ => RegistryFailure::Other(message),
        })
    }

    fn parse_version(&self, body: &Json) -> Option<SchemaVersion> {
        let subject = Subject::parse(text(body, "subject").unwrap_or(&self.subject));
        let mut references = VecDeque::new();
        for reference in list(body, "references") {
            references.push_back(SchemaReference {
                name: text(reference, "name")?.to_owned(),
                subject: Subject::parse_in(&subject.context, text(reference, "subject")?),
                version: number(reference, "version")?,
            });
        }
        Some(SchemaVersion {
            subject,
            number: number(body, "version")?,
            id: number(body, "id").unwrap_or(self.id),
            kind: text(body, "schemaType")?.parse().ok()?,
            is_deleted: is_set(body, "deleted"),
            encryption_rule: body.get("ruleSet").and_then(encryption_rule),
            guid: text(body, "guid")?.to_owned(),
            text: text(body, "schema")?.to_owned(),
            references,
        })
    }
}

impl SchemaVersion {
    /// Returns a cache key for the schema, made of its GUID, id and context. Versions that agree in all three
    /// share the key. The key changes if the id is reassigned to another schema.
    pub fn fingerprint(&self) -> String {
        format!("{} {} {}", self.guid, self.id, self.subject.context)
    }

    /// Returns the details of this version that a produce response reports.
    pub fn to_used_schema(&self) -> UsedSchema {
        UsedSchema {
            id: self.id,
            version: self.number,
            subject: self.subject.to_string().into(),
            kind: self.kind,
        }
    }
}

impl RegistryFailure {
    /// Returns the message that describes the failure.
    pub fn into_message(self) -> String {
        let (Self::NotFound(message)
        | Self::Forbidden(message)
        | Self::Invalid(message)
        | Self::Unavailable(message)
        | Self::Other(message)) = self;
        message
    }

    /// Converts the registry failure into the error response for a produce request. `part` specifies whether
    /// the key's or the value's schema failed.
    pub fn into_api_error(self, part: RecordPart) -> RestApiError {
        match self {
            Self::NotFound(reason) => {
                unusable_schema(part, &format!("{reason} Register it first, or send its text."))
            }
            Self::Forbidden(reason) => RestApiError::new(RestErrorCode::Forbidden, reason),
            Self::Invalid(reason) => RestApiError::new(
                RestErrorCode::InvalidSchema,
                format!("The {}'s schema is refused. {reason}", part.name()),
            ),
            Self::Unavailable(reason) => RestApiError::new(RestErrorCode::Unavailable, reason),
            Self::Other(reason) => unusable_schema(part, &reason),
        }
    }
}

/// Collects the texts of all schemas that a schema references, directly or transitively, in the order in which
/// the registry parses them.
#[derive(Debug)]
pub struct ReferenceResolver {
    root: SchemaVersion,
    /// The stack of versions whose references are being resolved, each with the name by which it is referenced.
    path: Vec<(String, SchemaVersion)>,
    /// The name of the reference that is currently being requested.
    pending_name: String,
    names: SortedSet<String>,
    /// The names and texts of the resolved references, each after the references that it depends on.
    resolved: Vec<(String, String)>,
    bytes: usize,
}

impl ReferenceResolver {
    /// Creates a resolver for the references of `root`.
    pub fn new(root: SchemaVersion) -> Self {
        Self {
            root,
            path: Vec::new(),
            pending_name: String::new(),
            names: SortedSet::new(),
            resolved: Vec::new(),
            bytes: 0,
        }
    }

    /// Returns the registry request for the next unresolved schema reference, or `None` if all are resolved.
    /// Pass the version in the response to [`ReferenceResolver::add`].
    pub fn next_request(&mut self) -> Option<VersionRequest> {
        loop {
            let referrer = self.path.last_mut().map_or(&mut self.root, |(_, version)| version);
            let Some(SchemaReference { name, subject, version }) = referrer.references.pop_front() else {
                let (name, complete) = self.path.pop()?;
                self.resolved.push((name, complete.text));
                continue;
            };
            // Only the first reference with a given name is followed, which also breaks cycles.
            if self.names.insert(name.clone()) {
                self.pending_name = name;
                let request = VersionRequest::by_version(&subject.to_string(), Some(version));
                return Some(VersionRequest::get(request.target + "?deleted=true"));
            }
        }
    }

    /// Adds the referenced schema version that the registry returned for the last request from `next_request`.
    /// Its own references are resolved next. Fails if the references exceed the count or size limit.
    pub fn add(&mut self, version: SchemaVersion) -> Result<(), RegistryFailure> {
        self.bytes += version.text.len();
        if self.names.len() > REFERENCES_MAX || self.bytes > REFERENCES_BYTES_MAX {
            return Err(RegistryFailure::Other("It refers to too many other schemas.".to_owned()));
        }
        self.path.push((std::mem::take(&mut self.pending_name), version));
        Ok(())
    }

    /// Returns the total text size of the schema that this resolver was created for, and of the referenced
    /// schemas added so far.
    pub fn text_bytes(&self) -> usize {
        self.root.text.len() + self.bytes
    }

    /// Parses the schema that this resolver was created for, together with its resolved references. Parsing can
    /// be slow.
    pub fn parse(&self) -> Result<Schema, RegistryFailure> {
        let sources =
            Vec::from_iter(self.resolved.iter().map(|(name, text)| ResolvedReference { name, text }));
        Schema::parse(self.root.kind, &self.root.text, &sources)
            .map_err(|reason| RegistryFailure::Invalid(format!("Invalid schema: {reason}")))
    }
}

fn encryption_rule(rule_set: &Json) -> Option<String> {
    write_rules(rule_set).find(WriteRule::is_encryption).map(|rule| rule.name.to_owned())
}

fn escaped(subject: &str) -> PercentEncode<'_> {
    // Leave the characters of topic names unescaped, because operators search the paths in the audit log for
    // them.
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(subject, ESCAPED)
}

fn text<'a>(object: &'a Json, key: &str) -> Option<&'a str> {
    object.get(key)?.as_str()
}

fn number(object: &Json, key: &str) -> Option<i32> {
    object.get(key)?.as_number()?.as_i64()?.try_into().ok()
}

fn is_set(object: &Json, key: &str) -> bool {
    object.get(key).and_then(Json::as_bool) == Some(true)
}

fn list<'a>(object: &'a Json, key: &str) -> &'a [Json] {
    object.get(key).and_then(Json::as_array).unwrap_or_default()
}
