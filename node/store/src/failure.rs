//! Classifies failed requests to a bucket, and produces error messages that name the setting to change.

use crate::proxy::ProxyFailure;
use crate::{permanent_error, transient_error};
use highwater_tier::store::{StoreError, StoreErrorKind};
use hyper::StatusCode;
use hyper::http::response::Parts;
use std::error::Error;
use std::time::{Duration, SystemTime};
use std::{fmt, io};

/// The smallest difference between the local clock and the server's at which a denied request is attributed to
/// a wrong clock. Stores reject a signature whose time is 15 minutes off, and some are stricter.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5 * 60);
/// The maximum number of characters of a server's error text to quote in a message.
const QUOTED_CHARS_MAX: usize = 500;

/// A failed HTTP request to an object store or to a credential service.
#[derive(Debug)]
pub(crate) struct RequestFailure {
    /// The host and port to which the request was sent.
    server: String,
    cause: RequestFailureCause,
}

#[derive(Debug)]
enum RequestFailureCause {
    ErrorResponse(ErrorResponse),
    Certificate(String),
    TlsUnsupported,
    Unreachable(String),
}

/// The relevant parts of an HTTP response with an error status.
#[derive(Debug)]
pub(crate) struct ErrorResponse {
    status: StatusCode,
    /// The store's error code, such as `NoSuchKey`. Empty if the response has none, as when it comes from a
    /// proxy.
    code: String,
    message: String,
    /// The bucket's region, if the response names it.
    region: Option<String>,
    /// The absolute difference between the response's `Date` header and the local clock.
    clock_skew: Option<Duration>,
}

/// The details of a store's configuration that are needed to write its error messages.
#[derive(Debug)]
pub(crate) struct ErrorContext {
    pub(crate) bucket: String,
    /// The host and port of the store. A request to any other server is a request for credentials.
    pub(crate) server: String,
    /// The settings, variables or machine identity from which the store's credentials come, in words. Error
    /// messages name this source as the thing to check.
    pub(crate) credentials_source: &'static str,
    /// The secret values to redact from error messages, even if the server echoes them.
    pub(crate) secrets: RedactedSecrets,
}

#[derive(Default)]
pub(crate) struct RedactedSecrets(pub(crate) Vec<String>);

impl fmt::Debug for RedactedSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl ErrorResponse {
    pub(crate) fn new(head: &Parts, body: &str) -> Self {
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let date = header("date").and_then(|date| httpdate::parse_http_date(date).ok());
        Self {
            status: head.status,
            code: xml_element_text(body, "Code")
                .or_else(|| header("x-ms-error-code"))
                .unwrap_or_default()
                .to_owned(),
            message: xml_element_text(body, "Message").unwrap_or_default().to_owned(),
            region: header("x-amz-bucket-region")
                .or_else(|| xml_element_text(body, "Region"))
                .map(str::to_owned),
            clock_skew: date
                .map(|date| SystemTime::now().duration_since(date).unwrap_or_else(|ahead| ahead.duration())),
        }
    }

    /// Whether a request that received this error response may succeed later: after a server error other than
    /// 501, throttling, a timeout or a conflict with a concurrent request.
    pub(crate) fn is_transient(&self) -> bool {
        let is_overloaded = self.status.is_server_error() && self.status != StatusCode::NOT_IMPLEMENTED;
        is_overloaded
            || matches!(self.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
            || matches!(&*self.code, "RequestTimeout" | "ConditionalRequestConflict" | "OperationAborted")
    }

    /// Whether the store reports that the object does not exist. A bare 404 does not count, because a proxy
    /// also returns 404 while the store is down.
    pub(crate) fn is_missing_object(&self) -> bool {
        self.status == StatusCode::NOT_FOUND && matches!(&*self.code, "NoSuchKey" | "BlobNotFound")
    }

    pub(crate) fn is_already_exists(&self) -> bool {
        matches!(self.status, StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED)
            || self.code == "BlobAlreadyExists"
    }

    pub(crate) fn is_range_beyond_end(&self) -> bool {
        self.status == StatusCode::RANGE_NOT_SATISFIABLE
    }

    /// Whether the server seems to have rejected an upload because it lacks a content digest: the status is
    /// 400, and the error text mentions MD5, a checksum or Object Lock. A bucket with Object Lock requires a
    /// digest on every PUT.
    pub(crate) fn is_digest_required(&self) -> bool {
        let text = format!("{} {}", self.code, self.message).to_ascii_lowercase();
        self.status == StatusCode::BAD_REQUEST
            && ["md5", "checksum", "object lock"].iter().any(|it| text.contains(it))
    }

    pub(crate) fn is_not_implemented(&self) -> bool {
        self.status == StatusCode::NOT_IMPLEMENTED
    }

    fn to_store_error(&self, context: &ErrorContext) -> StoreError {
        let ErrorContext { bucket, server, credentials_source, .. } = context;
        let code = &*self.code;
        let status_text = format!("{} {}", self.status.as_u16(), context.sanitize(code));
        let status_text = status_text.trim_end();
        let message = context.sanitize(&self.message);
        if self.is_transient() {
            return transient_error(
                format!("{server} cannot serve the request now ({status_text}) {message}").trim_end(),
            );
        }
        if matches!(code, "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated") {
            let reason = format!(
                "the object lies in an archive class: bring it back, and remove the bucket's rule that archives ({status_text}) {message}"
            );
            return StoreError::new(StoreErrorKind::Archived, reason.trim_end());
        }
        let is_denied = matches!(self.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        let clock_skew = self.clock_skew.filter(|error| *error >= CLOCK_SKEW_MAX);
        if code == "RequestTimeTooSkewed" || (is_denied && clock_skew.is_some()) {
            let skew_text = clock_skew
                .map(|error| format!(" by {} minutes", (error.as_secs() + 30) / 60))
                .unwrap_or_default();
            return permanent_error(format!(
                "the clock of this machine differs from that of {server}{skew_text}: set it right ({status_text})"
            ));
        }
        let is_wrong_region = self.status.is_redirection()
            || matches!(
                code,
                "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" | "InvalidRegion"
            );
        permanent_error(match (code, &self.region) {
            (_, Some(region)) if is_wrong_region => {
                let region = context.sanitize(region);
                format!("the bucket {bucket} is in the region {region}: set highwater.tiering.region={region} ({status_text})")
            }
            _ if is_wrong_region => format!(
                "{server} does not serve the bucket {bucket} in this region: check highwater.tiering.region and \
                 highwater.tiering.endpoint ({status_text}) {message}"
            ),
            ("NoSuchBucket" | "ContainerNotFound" | "InvalidBucketName", _) => {
                format!("{server} has no bucket {bucket}: create it, or correct highwater.tiering.url ({status_text})")
            }
("NoSuchKey", _) => format!(
                    "{server} takes the bucket's name for that of an object: highwater.tiering.endpoint must not \
                     name the bucket ({status_text})"
                ),
            ("InvalidAccessKeyId", _) => format!("{server} does not know the access key: check {credentials_source} ({status_text})"),
            ("SignatureDoesNotMatch" | "AuthenticationFailed", _) => {
                format!("{server} says that the secret key is wrong: check {credentials_source} ({status_text})")
            }
            ("ExpiredToken" | "InvalidToken" | "TokenRefreshRequired", _) => {
                format!("{server} says that the keys have expired: renew {credentials_source} ({status_text})")
            }
            _ if code.contains("Quota") || code.contains("StorageFull") => {
                format!("the bucket {bucket} is full: raise its quota ({status_text}) {message}")
            }
            _ if is_denied => format!(
                "{server} denies access to the bucket {bucket}: check {credentials_source}, and that the key may list, read, \
                 write and delete there ({status_text}) {message}"
            ),
            ("", _) => {
                // A proxy whose store is restarting also responds like this, so the error is transient and does
                // not prevent a node from starting.
                return transient_error(format!(
                    "{server} does not answer as an object store does: check highwater.tiering.endpoint ({status_text})"
                ));
            }
            _ => format!("{server} refuses the request ({status_text}) {message}"),
        }.trim_end())
    }
}

/// Returns the text of the first `<name>` element in an XML error body.
fn xml_element_text<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.trim())
}

/// Iterates over an error and its chain of sources, the outermost first.
pub(crate) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

impl RequestFailure {
    pub(crate) fn from_response(server: String, response: ErrorResponse) -> Self {
        Self { server, cause: RequestFailureCause::ErrorResponse(response) }
    }

    pub(crate) fn from_transport_error(server: String, error: &(dyn Error + 'static)) -> Self {
        let tls = causes(error)
            .find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref::<rustls::Error>());
        let cause = match tls {
            Some(rustls::Error::InvalidCertificate(reason)) => {
                RequestFailureCause::Certificate(reason.to_string())
            }
            Some(rustls::Error::InvalidMessage(_)) => RequestFailureCause::TlsUnsupported,
            _ if let Some(proxy) = causes(error).find_map(|cause| cause.downcast_ref::<ProxyFailure>()) => {
                RequestFailureCause::Unreachable(proxy.to_string())
            }
            _ => RequestFailureCause::Unreachable(
                causes(error).last().map(ToString::to_string).unwrap_or_default(),
            ),
        };
        Self { server, cause }
    }

    /// Finds the `RequestFailure` in the source chain of an `object_store` error.
    pub(crate) fn find_in(error: &object_store::Error) -> Option<&Self> {
        causes(error).find_map(|cause| cause.downcast_ref())
    }

    /// Returns the error response if it came from the store itself, and not from a credential service.
    pub(crate) fn store_response(&self, context: &ErrorContext) -> Option<&ErrorResponse> {
        match &self.cause {
            RequestFailureCause::ErrorResponse(response) if self.server == context.server => Some(response),
            _ => None,
        }
    }

    pub(crate) fn to_store_error(&self, context: &ErrorContext) -> StoreError {
        let server = &self.server;
        if *server != context.server {
            let message = format!("no keys for the store are set, and asking for some failed: {self}");
            let is_permanent = matches!(&self.cause, RequestFailureCause::ErrorResponse(response) if !response.is_transient());
            return if is_permanent { permanent_error(message) } else { transient_error(message) };
        }
        match &self.cause {
            RequestFailureCause::ErrorResponse(response) => response.to_store_error(context),
            RequestFailureCause::Certificate(reason) => permanent_error(format!(
                "the certificate of {server} is not accepted: {}. Check highwater.tiering.endpoint and this \
                 machine's clock, or name the certificate's authority in highwater.tiering.ca.file",
                context.sanitize(reason)
            )),
            RequestFailureCause::TlsUnsupported => permanent_error(format!(
                "{server} does not speak TLS: should highwater.tiering.endpoint begin with http://?"
            )),
            RequestFailureCause::Unreachable(reason) => {
                transient_error(format!("the endpoint {server} cannot be reached: {reason}"))
            }
        }
    }
}

impl fmt::Display for RequestFailure {
    /// Omits the server's error text, which may echo secrets, because `object_store` logs this output.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = &self.server;
        match &self.cause {
            RequestFailureCause::ErrorResponse(response) => {
                write!(f, "{server} answered {}", response.status)
            }
            RequestFailureCause::Certificate(_) => write!(f, "the certificate of {server} is not accepted"),
            RequestFailureCause::TlsUnsupported => write!(f, "{server} does not speak TLS"),
            RequestFailureCause::Unreachable(reason) => write!(f, "{server} cannot be reached: {reason}"),
        }
    }
}

impl Error for RequestFailure {}

impl ErrorContext {
    /// Prepares untrusted text for a single log line: redacts secrets, truncates the text, and replaces control
    /// characters.
    pub(crate) fn sanitize(&self, text: &str) -> String {
        let redacted =
            self.secrets.0.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "[hidden]"));
        redacted.chars().take(QUOTED_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
    }
}
