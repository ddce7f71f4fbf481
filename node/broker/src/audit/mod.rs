//! The audit log, which has one line for each request that attempts a change.
//!
//! The node that the client is connected to writes the line when it sends the response. Request handlers are
//! not involved: a [`PendingAuditLine`] travels with the request's `Responder`, and decodes the request and the
//! response from their wire bytes.

mod commands;
mod registry;
mod requests;
mod transcript;

pub(crate) use requests::{ConnectionAuditState, PendingAuditLine};

use crate::security::{UiIdentity, UiUser};
use highwater_net_tcp::{ConnInfo, RequestHeader};
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;

/// The `tracing` target of audit lines, which selects them in `HIGHWATER_LOG`.
pub const TARGET: &str = "audit";

/// The length in bytes at which a request or response is truncated in an audit line.
const TEXT_BYTES_MAX: usize = 256 << 10;
/// The length in bytes at which a denied or failed request is truncated in an audit line. It is low so that a
/// client without permissions cannot write long lines.
const REJECTED_BYTES_MAX: usize = 2 << 10;
const CLIENT_ID_BYTES_MAX: usize = 250;

/// The user and connection that an audited request comes from.
#[derive(Clone, Debug)]
pub(crate) struct AuditActor {
    pub(crate) user: Arc<str>,
    pub(crate) address: IpAddr,
    /// The entry point of the request: a listener's name, the web UI, or the schema registry's port.
    pub(crate) via: Arc<str>,
    pub(crate) client_id: Option<Arc<str>>,
}

impl AuditActor {
    pub(crate) fn for_ui_user(ui_user: &UiUser) -> Self {
        let user = match &ui_user.identity {
            UiIdentity::User(principal) | UiIdentity::OverHttp(principal) => principal,
            UiIdentity::Admin => "WebUI:admin",
            UiIdentity::Local => "WebUI:local",
        };
        let via = if ui_user.is_in_web_ui() { "web UI" } else { "HTTP" };
        Self { user: user.into(), address: ui_user.host, via: via.into(), client_id: None }
    }

    pub(crate) fn for_client(user: Arc<str>, conn: &ConnInfo, header: &RequestHeader) -> Self {
        Self {
            user,
            address: conn.peer.ip(),
            via: conn.listener.clone(),
            client_id: header.client_id.clone(),
        }
    }
}

/// The outcome of a request, as recorded in its audit line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AuditOutcome {
    Done,
    /// The request was accepted, and continues in the background.
    Started,
    /// Some parts of the request succeeded and others failed.
    PartlyDone,
    Denied,
    Failed,
    /// The request may or may not have taken effect.
    Unknown,
}

impl AuditOutcome {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Started => "begun",
            Self::PartlyDone => "partly",
            Self::Denied => "denied",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// An audit log line. It is written on drop, so that a request that never receives a response is also logged.
#[derive(Debug)]
pub(crate) struct AuditLine {
    actor: AuditActor,
    action: &'static str,
    /// The request as JSON, with secrets removed.
    request: String,
    /// The response as JSON, with secrets removed. `None` if the audit line omits the response.
    response: Option<String>,
    /// The outcome to log. `None` suppresses the line.
    outcome: Option<AuditOutcome>,
    errors: Option<String>,
    note: Option<&'static str>,
}

impl AuditLine {
    const fn new(actor: AuditActor, action: &'static str, request: String) -> Self {
        Self {
            actor,
            action,
            request,
            response: None,
            outcome: Some(AuditOutcome::Unknown),
            errors: None,
            note: None,
        }
    }
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        let Some(outcome) = self.outcome else { return };
        let is_rejected = matches!(outcome, AuditOutcome::Denied | AuditOutcome::Failed);
        let bytes_max = if is_rejected { REJECTED_BYTES_MAX } else { TEXT_BYTES_MAX };
        tracing::info!(
            target: TARGET,
            action = %self.action,
            outcome = %outcome.as_str(),
            user = &*self.actor.user,
            from = %self.actor.address.to_canonical(),
            via = &*self.actor.via,
            client_id = self.actor.client_id.as_deref().map(|id| &id[..id.floor_char_boundary(CLIENT_ID_BYTES_MAX)]),
            errors = self.errors.as_deref().map(display),
            note = self.note,
            request = %printable(&self.request, bytes_max),
            response = self.response.as_deref().map(|json| display(printable(json, bytes_max))),
            "audit:"
        );
    }
}

/// Writes the audit line for a change request that the web UI itself denies, and that therefore reaches no
/// broker.
pub fn log_web_ui_denial(user: &UiUser, request: &serde_json::Value) {
    let mut line = AuditLine::new(AuditActor::for_ui_user(user), "WebUI", request.to_string());
    line.outcome = Some(AuditOutcome::Denied);
}

fn is_enabled() -> bool {
    tracing::enabled!(target: TARGET, tracing::Level::INFO)
}

/// Escapes every character in `json` that could break the line, control a terminal or reverse the text
/// direction, and truncates the result at about `bytes_max` bytes.
fn printable(json: &str, bytes_max: usize) -> String {
    let mut text = String::new();
    for character in json.chars() {
        if text.len() >= bytes_max {
            return text + "...(cut)";
        }
        if character.is_ascii_graphic() || character == ' ' || character.is_alphanumeric() {
            text.push(character);
        } else {
            for unit in character.encode_utf16(&mut [0; 2]) {
                write!(text, "\\u{unit:04x}").expect("writing to a String cannot fail");
            }
        }
    }
    text
}
