//! The errors of the REST API, with the numeric codes by which Confluent's clients distinguish them.

use crate::RegistryResponse;
use crate::output::JsonObjectWriter;
use highwater_core::coordinator::schemas::{SchemaRejection, Subject};
use highwater_schema::SchemaError;
use highwater_schema::json::shortened;

/// The `error_code` of an error response. Its first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegistryErrorCode {
    BadRequest = 400,
    Unauthenticated = 40101,
    Forbidden = 40301,
    NoSuchRoute = 404,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectDeleted = 40404,
    SubjectNotDeleted = 40405,
    VersionDeleted = 40406,
    VersionNotDeleted = 40407,
    NoSettings = 40408,
    NoMode = 40409,
    WrongMethod = 405,
    SlowBody = 408,
    Incompatible = 40901,
    BodyTooLarge = 413,
    WrongMediaType = 415,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
    Busy = 42901,
    Internal = 50001,
    Unconfirmed = 50002,
    NoLeader = 50004,
}

/// An error of the registry's REST API, which converts into an HTTP error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryApiError {
    /// The machine-readable error code, which also determines the HTTP status.
    pub code: RegistryErrorCode,
    /// The human-readable error message that is sent to the client.
    pub message: String,
}

impl RegistryApiError {
    /// Creates an error with the given code and message.
    pub fn new(code: RegistryErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(crate) fn invalid_schema(reason: impl std::fmt::Display) -> Self {
        Self::new(RegistryErrorCode::InvalidSchema, format!("Invalid schema: {reason}"))
    }

    pub(crate) fn subject_not_found(subject: &Subject) -> Self {
        Self::new(RegistryErrorCode::SubjectNotFound, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn version_not_found(subject: &Subject, version: i32) -> Self {
        Self::new(
            RegistryErrorCode::VersionNotFound,
            format!("Version {version} not found in subject '{subject}'."),
        )
    }

    /// Creates the error for a version whose schema `id` is missing from the catalog. Only disk corruption can
    /// cause this.
    pub(crate) fn schema_lost(id: i32) -> Self {
        Self::new(
            RegistryErrorCode::Internal,
            format!("Schema {id} is lost: its record in __schemas is damaged."),
        )
    }

    /// Converts the reason why a change to the registry was rejected, such as a registration in read-only mode,
    /// into the error for the REST client. `scope` is the subject or context that the change targeted.
    pub(crate) fn from_rejection(rejection: SchemaRejection, scope: &Subject) -> Self {
        use SchemaRejection as R;
        let scope_label = if scope.is_context() {
            format!("Context '{}'", scope.context)
        } else {
            format!("Subject '{scope}'")
        };
        let (code, message) = match rejection {
            R::Unavailable(_) | R::Stale => {
                (RegistryErrorCode::NoLeader, "The registry's leader has changed: try again.".to_owned())
            }
            R::Unconfirmed(_) => return Self::unconfirmed(),
            R::InvalidSubject(reason) => {
                let name = shortened(&scope.to_string());
                (RegistryErrorCode::InvalidSubject, format!("The subject {name:?} is invalid: {reason}."))
            }
            R::SubjectNotFound => return Self::subject_not_found(scope),
            R::VersionNotFound => {
                (RegistryErrorCode::VersionNotFound, format!("{scope_label} has no such version."))
            }
            R::SubjectDeleted => (
                RegistryErrorCode::SubjectDeleted,
                format!("{scope_label} was soft deleted. Add permanent=true to delete it for good."),
            ),
            R::SubjectNotDeleted => (
                RegistryErrorCode::SubjectNotDeleted,
                format!("{scope_label} is not soft deleted: first delete it without permanent=true."),
            ),
            R::VersionDeleted(version) => (
                RegistryErrorCode::VersionDeleted,
                format!(
                    "{scope_label} version {version} was soft deleted. Add permanent=true to delete it for good."
                ),
            ),
            R::VersionNotDeleted(version) => (
                RegistryErrorCode::VersionNotDeleted,
                format!(
                    "{scope_label} version {version} is not soft deleted: first delete it without permanent=true."
                ),
            ),
            R::Referenced(version) => (
                RegistryErrorCode::Referenced,
                format!(
                    "{scope_label} version {version} is referenced by other schemas: delete those first, in the same way."
                ),
            ),
            R::ReadOnly => (RegistryErrorCode::NotPermitted, format!("{scope_label} is in read-only mode.")),
            R::NotImporting => (
                RegistryErrorCode::NotPermitted,
                format!("{scope_label} is not in import mode, so the registry chooses the id."),
            ),
            R::Importing => (
                RegistryErrorCode::NotPermitted,
                format!("{scope_label} is in import mode: send an id, or set the mode back to READWRITE."),
            ),
            R::HasVersions => (
                RegistryErrorCode::NotPermitted,
                format!("{scope_label} has versions already. Add force=true to import into it."),
            ),
            R::IdTaken(id) => (
                RegistryErrorCode::NotPermitted,
                format!(
                    "The id {id} means another schema, or has meant one. A new context has ids of its own."
                ),
            ),
            R::VersionTaken(version) => (
                RegistryErrorCode::NotPermitted,
                format!("{scope_label} has another schema as version {version}."),
            ),
            R::NotNextVersion(next) => {
                (RegistryErrorCode::InvalidSchema, format!("{scope_label} takes only version {next} next."))
            }
            R::NumbersExhausted => {
                (RegistryErrorCode::NotPermitted, "An import has taken the highest id or version.".to_owned())
            }
            R::TooLarge(limit) => (
                RegistryErrorCode::TooLarge,
                format!("The registry stores at most {limit} bytes in one record."),
            ),
        };
        Self::new(code, message)
    }

    /// Creates the error for a request that the node rejects because it has no memory for another one.
    pub fn busy() -> Self {
        Self::new(RegistryErrorCode::Busy, "The schema registry has too many requests under way: try again.")
    }

    /// Creates the error for a change whose outcome is unknown: the leader may or may not have applied it.
    pub fn unconfirmed() -> Self {
        let message = "The registry's leader has not confirmed the change. Check whether it was made before you send it again.";
        Self::new(RegistryErrorCode::Unconfirmed, message)
    }
}

impl From<SchemaError> for RegistryApiError {
    fn from(invalid: SchemaError) -> Self {
        Self::invalid_schema(invalid)
    }
}

impl From<RegistryApiError> for RegistryResponse {
    fn from(error: RegistryApiError) -> Self {
        let code = error.code as i32;
        let status = if code < 1000 { code } else { code / 100 };
        let body = JsonObjectWriter::new().value("error_code", code).text("message", &error.message).finish();
        Self { status: u16::try_from(status).expect("three digits"), ..Self::ok(body) }
    }
}
