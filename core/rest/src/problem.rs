//! Refusals, with the numbers by which clients of Confluent's REST Proxy tell them apart.

use highwater_schema::json::write_string;
use std::fmt;
use std::time::Duration;

/// The `error_code` of a refusal. Its first three digits are the HTTP status, except for [`Code::Unavailable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    BadRequest = 400,
    Unauthenticated = 40101,
    Forbidden = 40301,
    NotFound = 404,
    TopicNotFound = 40401,
    PartitionNotFound = 40402,
    InstanceNotFound = 40403,
    WrongMethod = 405,
    FormatMismatch = 40601,
    SlowBody = 408,
    InstanceExists = 40902,
    IllegalState = 40903,
    TooLarge = 413,
    WrongMediaType = 415,
    Invalid = 422,
    KeySchemaMissing = 42201,
    ValueSchemaMissing = 42202,
    Conversion = 42203,
    InvalidConsumerConfig = 42204,
    InvalidSchema = 42205,
    TooMany = 429,
    Internal = 500,
    Kafka = 50002,
    /// Confluent's retriable error. It has the status 503, because most clients and load balancers read nothing else.
    Unavailable = 50003,
}

/// The first three digits of an error code.
const fn status_of(error_code: u16) -> u16 {
    if error_code < 1000 { error_code } else { error_code / 100 }
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// For programs.
    pub error_code: i32,
    /// For people.
    pub message: String,
    /// When another attempt can succeed, if that is known.
    pub retry_after: Option<Duration>,
}

impl Problem {
    /// A refusal with this code and message.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        let status = if code == Code::Unavailable { 503 } else { status_of(code as u16) };
        Self::with_code(status, code as i32, message)
    }

    /// A refusal whose numbers are no [`Code`], such as one that another node has made.
    pub fn with_code(status: u16, error_code: i32, message: impl Into<String>) -> Self {
        Self { status, error_code, message: message.into(), retry_after: None }
    }

    /// Tells the client how long to wait.
    #[must_use]
    pub const fn retry_after(mut self, pause: Duration) -> Self {
        self.retry_after = Some(pause);
        self
    }

    /// Whether it has this code.
    pub const fn is(&self, code: Code) -> bool {
        self.error_code == code as i32
    }

    /// Whether the same request can succeed later.
    pub const fn is_retriable(&self) -> bool {
        matches!(self.status, 429 | 503)
    }

    /// The body of the response.
    pub fn json(&self) -> String {
        let mut json = format!("{{\"error_code\":{},\"message\":", self.error_code);
        write_string(&mut json, &self.message);
        json.push('}');
        json
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Problem {}

/// The registry's longer codes mean other things here: its 40401 is a subject, and ours a topic.
impl From<highwater_registry::Problem> for Problem {
    fn from(problem: highwater_registry::Problem) -> Self {
        match status_of(problem.code as u16) {
            401 => Self::new(Code::Unauthenticated, problem.message),
            403 => Self::new(Code::Forbidden, problem.message),
            429 | 500.. => Self::new(Code::Unavailable, problem.message),
            status => Self::with_code(status, status.into(), problem.message),
        }
    }
}
