//! Errors of schema registry requests.

use highwater_cluster_client::CliError;
use highwater_cluster_client::error::ErrorKind;
use std::fmt;

/// Why a call of a registry has failed. No variant holds a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryError {
    /// The broker has no registry: it is Kafka, or an older Highwater.
    Absent,
    /// No response arrived, so a write may or may not have happened.
    Unreachable {
        /// The registry's display name.
        registry: String,
        /// The connection error.
        reason: String,
    },
    /// The registry returned an error response.
    Refused {
        /// The HTTP status.
        status: u16,
        /// Confluent's `error_code`, or else the status.
        code: i32,
        /// The registry's error message.
        message: String,
    },
    /// The response does not conform to the API.
    MalformedResponse(String),
    /// A schema or one of its references does not parse.
    Invalid(String),
}

impl RegistryError {
    /// Whether the requested resource does not exist.
    pub const fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// Whether calls about other subjects would fail in the same way.
    pub const fn affects_all_requests(&self) -> bool {
        match self {
            Self::Absent | Self::Unreachable { .. } | Self::MalformedResponse(_) => true,
            Self::Refused { status, .. } => matches!(*status, 401 | 429 | 500..),
            Self::Invalid(_) => false,
        }
    }

    /// Converts the error for a command, with a hint for the user. `what` describes the failed operation.
    pub fn of_command(&self, what: impl fmt::Display) -> CliError {
        CliError::from(self.clone()).context(what).with_suffix(self.advice())
    }

    fn advice(&self) -> &'static str {
        match self {
            Self::Absent => "\n  --schema-registry URL names another registry",
            Self::Refused { status: 401, .. } => {
                "\n  the credentials go into basic.auth.user.info or bearer.auth.token of --config FILE, or into the address as \
                 USER:PASSWORD@HOST"
            }
            Self::Refused { code: 40401, .. } => "\n  `highwater schema list` shows what there is",
            Self::Refused { code: 40402, .. } => "\n  `highwater schema show SUBJECT` names the versions",
            Self::Unreachable { reason, .. } if reason.contains("certificate") => {
                "\n  -X schema.registry.ssl.truststore.location=FILE names the authority that has signed it"
            }
            Self::Unreachable { reason, .. }
                if reason.contains("corrupt message") || reason.contains("disconnected") =>
            {
                "\n  is that the port of a schema registry, and does it want http:// or https://?"
            }
            _ => "",
        }
    }
}

impl fmt::Display for RegistryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("the broker has no schema registry"),
            Self::Unreachable { registry, reason } => write!(f, "{registry} cannot be reached: {reason}"),
            Self::Refused { code: ..1000, message, .. } => f.write_str(message),
            Self::Refused { code, message, .. } => {
                write!(f, "{} (error {code})", message.trim_end_matches('.'))
            }
            Self::MalformedResponse(reason) | Self::Invalid(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for RegistryError {}

impl From<RegistryError> for CliError {
    fn from(error: RegistryError) -> Self {
        let kind = match error {
            // The codes for an unknown subject, version and schema.
            RegistryError::Refused { code: 40401..=40403, .. } => ErrorKind::NotFound,
            RegistryError::Refused { status: 403, .. } => ErrorKind::Denied,
            _ => ErrorKind::Failure,
        };
        Self::with_kind(kind, &error).with_source(error)
    }
}
