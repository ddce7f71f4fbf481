//! The errors that commands report.

use crate::client::Client;
use highwater_client::{ClientError, SendError};
use highwater_core::client::producer::FailureCause;
use highwater_core::config::suggest::nearest;
use highwater_protocol::ErrorCode;
use std::error::Error;
use std::fmt;
use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for listing topics in order to suggest a similar name.
const NAMES_WAIT_MAX: Duration = Duration::from_secs(2);

/// The error of a command or of a request to the web UI. Its kind determines the exit code and the HTTP status.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct CliError {
    /// The complete text for the user, including the cause and any advice.
    message: String,
    kind: ErrorKind,
    source: Option<Arc<dyn Error + Send + Sync>>,
    is_reported: bool,
    /// The topic that was not found, if that is the failure.
    missing_topic: Option<String>,
}

/// The category of a [`CliError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// An operation failed for a reason that has no kind of its own.
    Failure,
    /// Flags or settings are invalid, so nothing was attempted.
    Usage,
    /// A topic, partition, group, subject or schema does not exist.
    NotFound,
    /// The user lacks a permission.
    Denied,
    /// The reader of standard output has exited, as after `| head`.
    OutputClosed,
}

impl ErrorKind {
    const fn from_code(code: ErrorCode) -> Self {
        match code {
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed => Self::Denied,
            _ => Self::Failure,
        }
    }
}

impl CliError {
    pub fn with_kind(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self { message: message.to_string(), kind, source: None, is_reported: false, missing_topic: None }
    }

    /// Creates an error of the kind [`ErrorKind::Failure`].
    pub fn new(message: impl fmt::Display) -> Self {
        Self::with_kind(ErrorKind::Failure, message)
    }

    pub fn usage(message: impl fmt::Display) -> Self {
        Self::with_kind(ErrorKind::Usage, message)
    }

    /// Wraps the error of a parser as an error of the kind [`ErrorKind::Usage`], with the same message.
    pub fn invalid_input(source: impl Error + Send + Sync + 'static) -> Self {
        Self::usage(&source).with_source(source)
    }

    pub fn not_found(message: impl fmt::Display) -> Self {
        Self::with_kind(ErrorKind::NotFound, message)
    }

    pub fn denied(message: impl fmt::Display) -> Self {
        Self::with_kind(ErrorKind::Denied, message)
    }

    /// Fails with the messages of all `errors` and the kind of the first, unless there are none.
    pub fn combine(errors: Vec<Self>) -> Result<(), Self> {
        let combined = errors.into_iter().reduce(|first, next| first.with_suffix(format!("\n{next}")));
        combined.map_or(Ok(()), Err)
    }

    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Records the cause of this error, which the message already describes.
    #[must_use]
    pub fn with_source(self, source: impl Error + Send + Sync + 'static) -> Self {
        Self { source: Some(Arc::new(source)), ..self }
    }

    /// Replaces the message, and keeps the kind and the source.
    #[must_use]
    pub fn with_message(self, message: String) -> Self {
        Self { message, ..self }
    }

    /// Appends text, such as advice, to the message.
    #[must_use]
    pub fn with_suffix(self, suffix: impl fmt::Display) -> Self {
        Self { message: format!("{}{suffix}", self.message), ..self }
    }

    /// Wraps an error of the client. `context` describes the operation that failed.
    pub fn call(context: impl fmt::Display, error: &ClientError) -> Self {
        let kind = match error {
            ClientError::Kafka(code, _) => ErrorKind::from_code(*code),
            _ => ErrorKind::Failure,
        };
        Self::with_kind(kind, format!("{context}: {}{}", error_text(error), advice(error)))
            .with_source(error.clone())
    }

    /// Wraps an error of the producer.
    pub fn send(context: impl fmt::Display, error: &SendError) -> Self {
        let kind = match error {
            SendError::Client(error) => return Self::call(context, error),
            SendError::Delivery(delivery) => match delivery.cause {
                FailureCause::Refused(code) => ErrorKind::from_code(code),
                FailureCause::TimedOut | FailureCause::Abandoned => ErrorKind::Failure,
            },
        };
        Self::with_kind(kind, format!("{context}: {}", send_error_text(error))).with_source(error.clone())
    }

    /// A broker refused something with a code and perhaps a message.
    pub fn refused(context: impl fmt::Display, code: ErrorCode, message: Option<String>) -> Self {
        Self::call(context, &ClientError::Kafka(code, message))
    }

    /// As [`CliError::refused`], if the code is an error.
    pub fn unless_ok(context: &str, code: ErrorCode, message: Option<String>) -> Result<(), Self> {
        if code.is_error() { Err(Self::refused(context, code, message)) } else { Ok(()) }
    }

    /// The cluster has no topic of this name.
    pub fn no_topic(name: &str) -> Self {
        let code = ErrorCode::UnknownTopicOrPartition;
        let advice = advice(&ClientError::kafka(code));
        Self::new(format!("there is no topic {name} ({}){advice}", code.name())).missing_topic(name)
    }

    /// A call about one topic failed.
    pub fn of_topic(name: &str, error: &ClientError) -> Self {
        match error {
            ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _) => Self::no_topic(name),
            error => Self::call(format!("topic {name}"), error),
        }
    }

    /// Marks this error as caused by a missing topic, without changing its message.
    #[must_use]
    pub fn missing_topic(self, name: &str) -> Self {
        Self { kind: ErrorKind::NotFound, missing_topic: Some(name.to_owned()), ..self }
    }

    /// If a topic is missing, suggests the nearest of those that this client may see.
    pub async fn with_nearest_topic(mut self, cluster: &Client) -> Self {
        let Some(name) = self.missing_topic.take() else { return self };
        let Ok(Ok(all)) = tokio::time::timeout(NAMES_WAIT_MAX, cluster.refresh(None)).await else {
            return self;
        };
        self.suggesting(&name, all.topics.iter().filter_map(|topic| topic.name.as_deref()))
    }

    /// Suggests in the second line the known name that is nearest to a misspelt one, if any is near.
    #[must_use]
    pub fn suggesting<'a>(mut self, name: &str, known: impl Iterator<Item = &'a str>) -> Self {
        if let Some(suggestion) = nearest(name, known.filter(|known| *known != name)) {
            let at = self.message.find('\n').unwrap_or(self.message.len());
            self.message.insert_str(at, &format!("\n  did you mean {suggestion}?"));
        }
        self
    }

    /// Prefixes the message with the operation that failed.
    #[must_use]
    pub fn context(mut self, context: impl fmt::Display) -> Self {
        self.message = format!("{context}: {}", self.message);
        self
    }

    /// Marks this error as already reported to the user.
    #[must_use]
    pub fn mark_reported(self) -> Self {
        Self { is_reported: true, ..self }
    }

    /// Whether the reader of standard output has closed it.
    pub fn is_output_closed(&self) -> bool {
        self.kind == ErrorKind::OutputClosed
    }

    /// Whether the command should exit without printing this error.
    pub fn is_quiet(&self) -> bool {
        self.is_reported || self.is_output_closed()
    }

    /// The exit code of the process.
    pub fn exit_code(&self) -> ExitCode {
        match self.kind {
            ErrorKind::Failure | ErrorKind::NotFound | ErrorKind::Denied => ExitCode::FAILURE,
            ErrorKind::Usage => ExitCode::from(2),
            ErrorKind::OutputClosed => ExitCode::SUCCESS,
        }
    }
}

impl From<io::Error> for CliError {
    /// Only for errors of standard output. Errors of files must include the file name.
    fn from(error: io::Error) -> Self {
        let kind = if error.kind() == io::ErrorKind::BrokenPipe {
            ErrorKind::OutputClosed
        } else {
            ErrorKind::Failure
        };
        Self::with_kind(kind, format!("standard output: {error}")).with_source(error)
    }
}

/// Formats a client error. A broker's message is followed by the name of its error code.
pub fn error_text(error: &ClientError) -> String {
    match error {
        ClientError::Kafka(code, Some(message)) if !message.is_empty() => {
            format!("{message} ({})", code.name())
        }
        ClientError::Kafka(code, _) => code.name().to_owned(),
        // A name that cannot be resolved has no kind of its own in the standard library.
        ClientError::Io(kind) if kind.to_string() == "uncategorized error" => {
            "no connection; the host name may be unknown".to_owned()
        }
        ClientError::WrongAddress { told, by, why } => {
            format!(
                "the broker at {by} tells clients to connect to {told}, and that fails: {}",
                error_text(why)
            )
        }
        other => other.to_string(),
    }
}

/// Returns a remedy for the user, or an empty string if the error needs none.
pub fn advice(error: &ClientError) -> &'static str {
    match error {
        ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _) => "\n  `highwater topic list` lists them",
        ClientError::Kafka(ErrorCode::TopicAlreadyExists, _) => "\n  --if-not-exists ignores this error",
        ClientError::Kafka(ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId, _) => {
            "\n  stop the group's consumers first; `highwater group describe GROUP` shows them"
        }
        // Kafka has one code for a missing group and for a group of another type.
        ClientError::Kafka(ErrorCode::GroupIdNotFound, Some(why)) if why.contains("is not a share group") => {
            "\n  a group keeps its type, so give the share group a new name; docs/queues.md shows how to copy the offsets"
        }
        ClientError::Kafka(ErrorCode::GroupIdNotFound, _) => "\n  `highwater group list` lists them",
        ClientError::Kafka(ErrorCode::TransactionalIdNotFound, _) => {
            "\n  `highwater txn list --all` lists them"
        }
        ClientError::WrongAddress { .. } => {
            "\n  start the broker with --advertise HOST:PORT (advertised.listeners), an address that clients reach"
        }
        ClientError::Kafka(code, _) if ErrorKind::from_code(*code) == ErrorKind::Denied => {
            "\n  an administrator authorizes users with `highwater acl allow`; the broker's log names the missing permission"
        }
        ClientError::UnsupportedApi(_) => "\n  the broker is too old or too new for this command",
        ClientError::TimedOut => {
            "\n  the broker was reached but did not answer: is it stopped or overloaded?"
        }
        _ => "",
    }
}

/// Why a record was not delivered.
pub fn send_error_text(error: &SendError) -> String {
    match error {
        SendError::Client(error) => format!("{}{}", error_text(error), advice(error)),
        SendError::Delivery(error) => {
            let message = error.message.as_deref();
            let why = match error.cause {
                FailureCause::Refused(code) => {
                    error_text(&ClientError::Kafka(code, message.map(str::to_owned)))
                }
                FailureCause::TimedOut => match message {
                    Some(message) => format!("no broker took it in time: {message}"),
                    None => "no broker took it in time".to_owned(),
                },
                FailureCause::Abandoned => "a record before it was lost".to_owned(),
            };
            // Warn the user, because a retry could duplicate the record.
            if error.may_be_appended { format!("{why}; it may still have been stored") } else { why }
        }
    }
}
