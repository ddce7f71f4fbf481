//! The lines of the nodes' audit logs, and the checks that apply to every line (O98).

use highwater_core::sorted::SortedMap;
use std::fmt::Debug;
use tracing::Event;
use tracing::field::{Field, Visit};

/// The prefix of the ids of the clients whose lines a run retains.
pub(crate) const AUDITED_CLIENT_PREFIX: &str = "audited-";

/// The end of a request or response that was too long for a line.
const TRUNCATION_MARK: &str = "...(cut)";

/// The fields of requests and responses whose free text may quote a secret.
const FREE_TEXT_FIELDS: [&str; 2] = ["\"error_message\":", "\"committed_metadata\":"];

/// A defect in the request or response of an audit line, with that text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuditLineDefect {
    #[error("an audit line contains invalid JSON: {0}")]
    InvalidJson(String),
    #[error("an audit line contains a field with free text: {0}")]
    FreeText(String),
}

/// The audit lines of all nodes of a run. A node writes a line when it drops a request, which can happen while the
/// simulator holds the lock of the history, so the history cannot store them.
#[derive(Debug, Default)]
pub(crate) struct AuditLog {
    lines: Vec<AuditLogLine>,
    /// The first defect in any line, until the oracles report it.
    defect: Option<AuditLineDefect>,
}

impl AuditLog {
    pub(super) fn record(&mut self, event: &Event<'_>) {
        let mut line = AuditLogLine::default();
        event.record(&mut line);
        self.defect = self.defect.take().or_else(|| line.check().err());
        if line.field("client_id").is_some_and(|id| id.starts_with(AUDITED_CLIENT_PREFIX)) {
            self.lines.push(line);
        }
    }

    /// Removes and returns the lines about the client `client_id`.
    pub(crate) fn take_lines(&mut self, client_id: &str) -> Vec<AuditLogLine> {
        self.lines.extract_if(.., |line| line.field("client_id") == Some(client_id)).collect()
    }

    /// Returns the first defect in the lines since the previous call.
    pub(crate) fn take_defect(&mut self) -> Option<AuditLineDefect> {
        self.defect.take()
    }
}

/// One line of a node's audit log.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuditLogLine(SortedMap<&'static str, String>);

impl AuditLogLine {
    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Checks that the line's request and response are JSON, unless they are truncated, and contain no free text.
    fn check(&self) -> Result<(), AuditLineDefect> {
        for text in ["request", "response"].into_iter().filter_map(|name| self.field(name)) {
            if !text.ends_with(TRUNCATION_MARK) && serde_json::from_str::<serde_json::Value>(text).is_err() {
                return Err(AuditLineDefect::InvalidJson(text.to_owned()));
            }
            if FREE_TEXT_FIELDS.iter().any(|field| text.contains(field)) {
                return Err(AuditLineDefect::FreeText(text.to_owned()));
            }
        }
        Ok(())
    }
}

impl Visit for AuditLogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }
}
