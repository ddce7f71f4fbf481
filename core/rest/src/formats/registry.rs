//! Builds the requests that the records API sends to the schema registry, and parses the responses.

use super::{RecordPart, UsedSchema, unusable_schema};
use crate::{RestApiError, RestErrorCode};
use bytes::Bytes;
use highwater_codec::{Definition, DefinitionError, Reference, subject};
use highwater_core::coordinator::schemas::Subject;
use highwater_registry::{RegistryErrorCode, RegistryResponse};
use highwater_schema::SchemaType;
use highwater_schema::frame::SchemaId;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::Deserialize;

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
    pub definition: Definition,
    guid: String,
}

/// The body of a successful response. Which of the optional fields it has depends on the route.
#[derive(Deserialize)]
struct VersionBody {
    subject: Option<String>,
    version: i32,
    id: Option<i32>,
    guid: String,
    #[serde(default)]
    deleted: bool,
    #[serde(flatten)]
    definition: Definition,
}

#[derive(Deserialize)]
struct ErrorBody {
    error_code: i32,
    message: String,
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

    /// Creates a request for a referenced version, which may be soft-deleted.
    pub fn by_reference(reference: &Reference) -> Self {
        Self::get(Self::by_version(&reference.subject, Some(reference.version)).target + "?deleted=true")
    }

    /// Creates a request for the version of `subject` that has the given schema text.
    pub fn by_text(subject: &str, kind: SchemaType, text: &str) -> Self {
        Self::lookup(subject, kind, text, Vec::new())
    }

    /// Creates a request for the version of `subject` that has the same schema as `example`.
    pub fn by_example(subject: &str, example: &SchemaVersion) -> Self {
        let mut references = example.definition.references.clone();
        for reference in &mut references {
            reference.subject = subject::referenced(&example.subject.to_string(), &reference.subject);
        }
        Self::lookup(subject, example.kind, &example.definition.schema, references)
    }

    fn lookup(subject: &str, kind: SchemaType, text: &str, references: Vec<Reference>) -> Self {
        let schema_type = Some(kind.to_string());
        let definition =
            Definition { schema_type, schema: text.to_owned(), references, ..Definition::default() };
        let body = serde_json::to_vec(&definition).expect("a definition has only string keys");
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
        let unreadable = || RegistryFailure::Other("The schema registry's response is malformed.".to_owned());
        if response.status == 200 {
            return self.parse_version(&response.body).ok_or_else(unreadable);
        }
        let ErrorBody { error_code, message } =
            serde_json::from_slice(&response.body).map_err(|_| unreadable())?;
        let has_code = |code: RegistryErrorCode| error_code == code as i32;
        Err(match response.status {
            404 => RegistryFailure::NotFound(message),
            403 => RegistryFailure::Forbidden(message),
            _ if has_code(RegistryErrorCode::InvalidSchema) => RegistryFailure::Invalid(message),
            // Not retriable: a schema that was lost to disk corruption must not block its consumers forever.
            _ if has_code(RegistryErrorCode::Internal) => RegistryFailure::Other(message),
            429 | 500.. => RegistryFailure::Unavailable(message),
            _ => RegistryFailure::Other(message),
        })
    }

    fn parse_version(&self, body: &[u8]) -> Option<SchemaVersion> {
        let body: VersionBody = serde_json::from_slice(body).ok()?;
        Some(SchemaVersion {
            subject: Subject::parse(body.subject.as_deref().unwrap_or(&self.subject)),
            number: body.version,
            id: body.id.unwrap_or(self.id),
            kind: body.definition.type_name().parse().ok()?,
            is_deleted: body.deleted,
            definition: body.definition,
            guid: body.guid,
        })
    }
}

impl SchemaVersion {
    /// Returns a cache key for the schema, made of its GUID, id and context. Versions that agree in all three
    /// share the key. The key changes if the id is reassigned to another schema.
    pub fn fingerprint(&self) -> String {
        format!("{} {} {}", self.guid, self.id, self.subject.context)
    }

    /// Returns the registry's path that lists all subjects with this schema.
    pub fn subjects_target(&self) -> String {
        format!(
            "/schemas/ids/{}/subjects?deleted=true&subject={}",
            self.id,
            escaped(&self.subject.to_string())
        )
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

impl From<DefinitionError> for RegistryFailure {
    fn from(error: DefinitionError) -> Self {
        match error {
            DefinitionError::Invalid(reason) => Self::Invalid(format!("Invalid schema: {reason}")),
            error => Self::Other(format!("The schema cannot be resolved: {error}.")),
        }
    }
}

fn escaped(subject: &str) -> PercentEncode<'_> {
    // Leave the characters of topic names unescaped, because operators search the paths in the audit log for
    // them.
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(subject, ESCAPED)
}
