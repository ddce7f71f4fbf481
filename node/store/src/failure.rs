//! Classifies failed requests to a bucket, and produces error messages that name the setting to change.

use crate::proxy::ProxyFailure;
use crate::{refused, unavailable};
use highwater_tier::store::{StoreError, StoreErrorKind};
use hyper::StatusCode;
use hyper::http::response::Parts;
use std::error::Error;
use std::time::{Duration, SystemTime};
use std::{fmt, io};

/// The clock skew from which a denied request is attributed to a wrong clock. Stores reject a signature whose
/// time is 15 minutes off, and some are stricter.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(5 * 60);
/// The maximum number of characters of a server's error text to quote in a message.
const QUOTED_CHARS_MAX: usize = 500;

/// A failed HTTP request to an object store or to a credential service.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The host and port to which the request was sent.
    server: String,
    cause: Cause,
}

#[derive(Debug)]
enum Cause {
    Answered(Answer),
    Certificate(String),
    NoTls,
    Unreachable(String),
}

/// The relevant parts of an HTTP response with an error status.
#[derive(Debug)]
pub(crate) struct Answer {
    status: StatusCode,
    /// The store's error code, such as `NoSuchKey`. Empty if the server is not an object store.
    code: String,
    message: String,
    /// The bucket's region, if the response names it.
    region: Option<String>,
    /// The absolute difference between the response's `Date` header and the local clock.
    clock_error: Option<Duration>,
}

/// The details of a store's configuration that are needed to write its error messages.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) bucket: String,
    /// The host and port of the store. A request to any other server is a request for credentials.
    pub(crate) server: String,
    /// Describes where the credentials come from, so that an error message can tell the operator what to check.
    pub(crate) keys_from: &'static str,
    /// The secret values to redact from error messages, even if the server echoes them.
    pub(crate) secrets: Secrets,
}

#[derive(Default)]
pub(crate) struct Secrets(pub(crate) Vec<String>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl Answer {
    pub(crate) fn new(head: &Parts, body: &str) -> Self {
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let date = header("date").and_then(|date| httpdate::parse_http_date(date).ok());
        Self {
            status: head.status,
            code: element(body, "Code").or_else(|| header("x-ms-error-code")).unwrap_or_default().to_owned(),
            message: element(body, "Message").unwrap_or_default().to_owned(),
            region: header("x-amz-bucket-region").or_else(|| element(body, "Region")).map(str::to_owned),
            clock_error: date
                .map(|date| SystemTime::now().duration_since(date).unwrap_or_else(|ahead| ahead.duration())),
        }
    }

    /// Whether the same request may succeed later.
    pub(crate) fn may_pass(&self) -> bool {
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

    pub(crate) fn is_name_taken(&self) -> bool {
        matches!(self.status, StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED)
            || self.code == "BlobAlreadyExists"
    }

    pub(crate) fn is_beyond_end(&self) -> bool {
        self.status == StatusCode::RANGE_NOT_SATISFIABLE
    }

    /// Whether the server rejected an upload because it lacks a content digest. A bucket with Object Lock
    /// requires a digest on every PUT.
    pub(crate) fn wants_digest(&self) -> bool {
        let said = format!("{} {}", self.code, self.message).to_ascii_lowercase();
        self.status == StatusCode::BAD_REQUEST
            && ["md5", "checksum", "object lock"].iter().any(|it| said.contains(it))
    }

    pub(crate) fn is_not_implemented(&self) -> bool {
        self.status == StatusCode::NOT_IMPLEMENTED
    }

    fn explain(&self, context: &Context) -> StoreError {
        let Context { bucket, server, keys_from, .. } = context;
        let code = &*self.code;
        let said = format!("{} {}", self.status.as_u16(), context.quote(code));
        let said = said.trim_end();
        let message = context.quote(&self.message);
        if self.may_pass() {
            return unavailable(
                format!("{server} cannot serve the request now ({said}) {message}").trim_end(),
            );
        }
        if matches!(code, "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated") {
            let why = format!(
                "the object lies in an archive class: bring it back, and remove the bucket's rule that archives ({said}) {message}"
            );
            return StoreError::new(StoreErrorKind::Archived, why.trim_end());
        }
        let is_denied = matches!(self.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        let clock_error = self.clock_error.filter(|error| *error >= CLOCK_ERROR_MAX);
        if code == "RequestTimeTooSkewed" || (is_denied && clock_error.is_some()) {
            let by = clock_error
                .map(|error| format!(" by {} minutes", (error.as_secs() + 30) / 60))
                .unwrap_or_default();
            return refused(format!(
                "the clock of this machine differs from that of {server}{by}: set it right ({said})"
            ));
        }
        let is_elsewhere = self.status.is_redirection()
            || matches!(
                code,
                "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" | "InvalidRegion"
            );
        refused(match (code, &self.region) {
            (_, Some(region)) if is_elsewhere => {
                let region = context.quote(region);
                format!("the bucket {bucket} is in the region {region}: set highwater.tiering.region={region} ({said})")
            }
            _ if is_elsewhere => format!(
                "{server} does not serve the bucket {bucket} in this region: check highwater.tiering.region and \
                 highwater.tiering.endpoint ({said}) {message}"
            ),
            ("NoSuchBucket" | "ContainerNotFound" | "InvalidBucketName", _) => {
                format!("{server} has no bucket {bucket}: create it, or correct highwater.tiering.url ({said})")
            }
("NoSuchKey", _) => format!(
                    "{server} takes the bucket's name for that of an object: highwater.tiering.endpoint must not \
                     name the bucket ({said})"
                ),
            ("InvalidAccessKeyId", _) => format!("{server} does not know the access key: check {keys_from} ({said})"),
            ("SignatureDoesNotMatch" | "AuthenticationFailed", _) => {
                format!("{server} says that the secret key is wrong: check {keys_from} ({said})")
            }
            ("ExpiredToken" | "InvalidToken" | "TokenRefreshRequired", _) => {
                format!("{server} says that the keys have expired: renew {keys_from} ({said})")
            }
            _ if code.contains("Quota") || code.contains("StorageFull") => {
                format!("the bucket {bucket} is full: raise its quota ({said}) {message}")
            }
            _ if is_denied => format!(
                "{server} denies access to the bucket {bucket}: check {keys_from}, and that the key may list, read, \
                 write and delete there ({said}) {message}"
            ),
            ("", _) => {
                // A proxy whose store is restarting also responds like this, so the error is transient and does
                // not prevent a node from starting.
                return unavailable(format!(
                    "{server} does not answer as an object store does: check highwater.tiering.endpoint ({said})"
                ));
            }
            _ => format!("{server} refuses the request ({said}) {message}"),
        }.trim_end())
    }
}

/// Returns the text of the first `<name>` element in an XML error body.
fn element<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.trim())
}

/// Iterates over an error and its chain of sources, the outermost first.
pub(crate) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

impl Failure {
    pub(crate) fn answered(server: String, answer: Answer) -> Self {
        Self { server, cause: Cause::Answered(answer) }
    }

    pub(crate) fn without_answer(server: String, error: &(dyn Error + 'static)) -> Self {
        let tls = causes(error)
            .find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref::<rustls::Error>());
        let cause = match tls {
            Some(rustls::Error::InvalidCertificate(why)) => Cause::Certificate(why.to_string()),
            Some(rustls::Error::InvalidMessage(_)) => Cause::NoTls,
            _ if let Some(proxy) = causes(error).find_map(|cause| cause.downcast_ref::<ProxyFailure>()) => {
                Cause::Unreachable(proxy.to_string())
            }
            _ => Cause::Unreachable(causes(error).last().map(ToString::to_string).unwrap_or_default()),
        };
        Self { server, cause }
    }

    /// Finds the `RequestFailure` in the source chain of an `object_store` error.
    pub(crate) fn behind(error: &object_store::Error) -> Option<&Self> {
        causes(error).find_map(|cause| cause.downcast_ref())
    }

    /// Returns the error response if it came from the store itself, and not from a credential service.
    pub(crate) fn answer(&self, context: &Context) -> Option<&Answer> {
        match &self.cause {
            Cause::Answered(answer) if self.server == context.server => Some(answer),
            _ => None,
        }
    }

    pub(crate) fn explain(&self, context: &Context) -> StoreError {
        let server = &self.server;
        if *server != context.server {
            let message = format!("no keys for the store are set, and asking for some failed: {self}");
            let is_final = matches!(&self.cause, Cause::Answered(answer) if !answer.may_pass());
            return if is_final { refused(message) } else { unavailable(message) };
        }
        match &self.cause {
            Cause::Answered(answer) => answer.explain(context),
            Cause::Certificate(why) => refused(format!(
                "the certificate of {server} is not accepted: {}. Check highwater.tiering.endpoint and this \
                 machine's clock, or name the certificate's authority in highwater.tiering.ca.file",
                context.quote(why)
            )),
            Cause::NoTls => refused(format!(
                "{server} does not speak TLS: should highwater.tiering.endpoint begin with http://?"
            )),
            Cause::Unreachable(why) => unavailable(format!("the endpoint {server} cannot be reached: {why}")),
        }
    }
}

impl fmt::Display for Failure {
    /// Omits the server's error text, which may echo secrets, because `object_store` logs this output.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = &self.server;
        match &self.cause {
            Cause::Answered(answer) => write!(f, "{server} answered {}", answer.status),
            Cause::Certificate(_) => write!(f, "the certificate of {server} is not accepted"),
            Cause::NoTls => write!(f, "{server} does not speak TLS"),
            Cause::Unreachable(why) => write!(f, "{server} cannot be reached: {why}"),
        }
    }
}

impl Error for Failure {}

impl Context {
    /// Prepares untrusted text for a single log line: redacts secrets, truncates the text, and replaces control
    /// characters.
    pub(crate) fn quote(&self, text: &str) -> String {
        let hidden =
            self.secrets.0.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "[hidden]"));
        hidden.chars().take(QUOTED_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
    }
}
