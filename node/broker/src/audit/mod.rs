//! The audit log: one line for each request that asks for a change.
//!
//! The node that the client is connected to writes the line, when the answer leaves. Handlers know nothing of it: a [`Pending`]
//! line travels with the request's `Responder`, and reads request and answer as they are on the wire.

mod commands;
mod registry;
mod requests;
mod transcript;

pub(crate) use requests::{History, Pending};

use highwater_net_tcp::{ConnInfo, RequestHeader};
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;

/// The name of these lines in `HIGHWATER_LOG`.
pub const TARGET: &str = "audit";

/// The longest request or response in a line.
const TEXT_BYTES_MAX: usize = 256 << 10;
/// The same for a request that has changed nothing, so that a client without permissions cannot write long lines.
const REFUSED_BYTES_MAX: usize = 2 << 10;
const CLIENT_ID_BYTES_MAX: usize = 250;

/// Who asks for a change.
#[derive(Clone, Debug)]
pub(crate) struct Actor {
    pub(crate) user: Arc<str>,
    pub(crate) from: IpAddr,
    /// A listener's name, the web UI, or the registry's port.
    pub(crate) via: Arc<str>,
    pub(crate) client_id: Option<Arc<str>>,
}

impl Actor {
    pub(crate) fn of_client(user: Arc<str>, conn: &ConnInfo, header: &RequestHeader) -> Self {
        Self { user, from: conn.peer.ip(), via: conn.listener.clone(), client_id: header.client_id.clone() }
    }
}

/// What has become of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    /// It is allowed, and goes on in the background.
    Begun,
    /// Some of its parts are done.
    Partly,
    Denied,
    Failed,
    /// It may or may not have been carried out.
    Unknown,
}

impl Outcome {
    const fn word(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Begun => "begun",
            Self::Partly => "partly",
            Self::Denied => "denied",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// A line that is written when it is dropped, so that a request which never gets an answer has one, too.
#[derive(Debug)]
pub(crate) struct Line {
    actor: Actor,
    action: &'static str,
    /// JSON without secrets, like the response.
    request: String,
    response: Option<String>,
    /// `None` if the request needs no line after all.
    outcome: Option<Outcome>,
    errors: Option<String>,
    note: Option<&'static str>,
}

impl Line {
    const fn new(actor: Actor, action: &'static str, request: String) -> Self {
        Self {
            actor,
            action,
            request,
            response: None,
            outcome: Some(Outcome::Unknown),
            errors: None,
            note: None,
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let Some(outcome) = self.outcome else { return };
        let is_refused = matches!(outcome, Outcome::Denied | Outcome::Failed);
        let bytes_max = if is_refused { REFUSED_BYTES_MAX } else { TEXT_BYTES_MAX };
        tracing::info!(
            target: TARGET,
            action = %self.action,
            outcome = %outcome.word(),
            user = &*self.actor.user,
            from = %self.actor.from.to_canonical(),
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

/// Writes the line of a change that the web UI refuses by itself, so that no broker hears of it.
pub fn denied_in_web_ui(person: &crate::security::Person, what: &serde_json::Value) {
    let mut line = Line::new(person.actor(), "WebUI", what.to_string());
    line.outcome = Some(Outcome::Denied);
}

fn is_on() -> bool {
    tracing::enabled!(target: TARGET, tracing::Level::INFO)
}

/// JSON in which no character breaks the line, steers a terminal or turns the text around.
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
                write!(text, "\\u{unit:04x}").expect("a string takes all text");
            }
        }
    }
    text
}
