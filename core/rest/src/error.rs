//! Error responses of the REST API, with the error codes that clients of Confluent's REST Proxy use to
//! distinguish them.

use highwater_schema::json::write_string;
use std::fmt;
use std::time::Duration;

/// The `error_code` of an error response. Its first three digits are the HTTP status, except for
/// [`RestErrorCode::Unavailable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestErrorCode {
    BadRequest = 400,
    Unauthenticated = 40101,
    Forbidden = 40301,
    NotFound = 404,
    TopicNotFound = 40401,
    PartitionNotFound = 40402,
    InstanceNotFound = 40403,
    MethodNotAllowed = 405,
    FormatMismatch = 40601,
    RequestTimeout = 408,
    InstanceExists = 40902,
    IllegalState = 40903,
    TooLarge = 413,
    UnsupportedMediaType = 415,
    Invalid = 422,
    KeySchemaMissing = 42201,
    ValueSchemaMissing = 42202,
    Conversion = 42203,
    InvalidConsumerConfig = 42204,
    InvalidSchema = 42205,
    TooManyRequests = 429,
    Internal = 500,
    Kafka = 50002,
    /// Confluent's code for a retriable error. It is sent with the HTTP status 503, because most clients and
    /// load balancers check only the status.
    Unavailable = 50003,
}

/// Returns the HTTP status that forms the first three digits of an error code.
const fn status_of(error_code: u16) -> u16 {
    if error_code < 1000 { error_code } else { error_code / 100 }
}

/// An error response of the REST API: the HTTP status, and the error code and message for the JSON body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestApiError {
    /// The HTTP status.
    pub status: u16,
    /// The machine-readable error code, usually a [`RestErrorCode`].
    pub error_code: i32,
    /// The human-readable description of the error.
    pub message: String,
    /// How long the client should wait before it retries, if known.
    pub retry_after: Option<Duration>,
}

impl RestApiError {
    /// Creates an error whose HTTP status is derived from `code`.
    pub fn new(code: RestErrorCode, message: impl Into<String>) -> Self {
        let status = if code == RestErrorCode::Unavailable { 503 } else { status_of(code as u16) };
        Self::with_code(status, code as i32, message)
    }

    /// Creates an error from a raw status and error code that need not match a [`RestErrorCode`], such as an
    /// error that another node returned.
    pub fn with_code(status: u16, error_code: i32, message: impl Into<String>) -> Self {
        Self { status, error_code, message: message.into(), retry_after: None }
    }

    /// Sets how long the client should wait before it retries.
    #[must_use]
    pub const fn retry_after(mut self, delay: Duration) -> Self {
        self.retry_after = Some(delay);
        self
    }

    /// Returns whether this error has the given code.
    pub const fn has_code(&self, code: RestErrorCode) -> bool {
        self.error_code == code as i32
    }

    /// Returns whether a retry of the same request can succeed, which is the case for the HTTP statuses 429 and 503.
    pub const fn is_retriable(&self) -> bool {
        matches!(self.status, 429 | 503)
    }

    /// Returns the JSON body of the error response.
    pub fn json(&self) -> String {
        let mut json = format!("{{\"error_code\":{},\"message\":", self.error_code);
        write_string(&mut json, &self.message);
        json.push('}');
        json
    }
}

impl fmt::Display for RestApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for RestApiError {}

/// Converts a schema registry error. Five-digit codes are not copied, because they mean different things in the
/// two APIs: 40401 is an unknown subject in the registry, but an unknown topic in this API. The statuses 429
/// and 5xx become a retriable 503.
impl From<highwater_registry::RegistryApiError> for RestApiError {
    fn from(error: highwater_registry::RegistryApiError) -> Self {
        match status_of(error.code as u16) {
            401 => Self::new(RestErrorCode::Unauthenticated, error.message),
            403 => Self::new(RestErrorCode::Forbidden, error.message),
            429 | 500.. => Self::new(RestErrorCode::Unavailable, error.message),
            status => Self::with_code(status, status.into(), error.message),
        }
    }
}
