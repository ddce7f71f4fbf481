//! The text of `text/event-stream`. Records are unnamed events, so `onmessage` sees nothing else.

use crate::{Code, Problem};
use highwater_core::ids::{Offset, PartitionIndex};
use std::time::Duration;

/// An event that is no record.
#[derive(Debug)]
pub enum Notice<'a> {
    /// Only carries an id. It keeps the connection open, and the id of an idle stream recent.
    Position,
    Gap(Gap),
    /// The topic was deleted and created again since the client's last event.
    Reset,
    Waiting(&'a str),
    /// The wait is over.
    Resumed,
    /// Why the stream ends.
    Refused(&'a Problem),
}

/// A jump in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub partition: PartitionIndex,
    /// The offset that the stream would have read next.
    pub from: Offset,
    /// Where it goes on instead.
    pub to: Offset,
    pub cause: GapCause,
}

/// Why a stream jumps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapCause {
    /// Retention or DeleteRecords has removed the records.
    Deleted,
    /// No replica can read them.
    Damaged,
    /// A new leader lacks records that the stream has passed, so it jumps back.
    Truncated,
}

impl Notice<'_> {
    /// The whole event.
    pub fn event(&self, id: Option<&str>) -> Vec<u8> {
        let message = |text: &str| format!(r#"{{"message":{}}}"#, serde_json::Value::from(text));
        let (name, data) = match self {
            Self::Position => ("position", "{}".to_owned()),
            Self::Gap(gap) => ("gap", gap.json()),
            Self::Reset => ("reset", message("The topic was created again, and is read from its start.")),
            Self::Waiting(text) => ("waiting", message(text)),
            Self::Resumed => ("resumed", "{}".to_owned()),
            Self::Refused(problem) => ("refused", problem.json()),
        };
        let mut out = format!("event: {name}\ndata: {data}").into_bytes();
        end_event(id, &mut out);
        out
    }
}

impl Gap {
    fn json(self) -> String {
        let Self { partition, from, to, cause } = self;
        let reason = match cause {
            GapCause::Deleted => "deleted",
            GapCause::Damaged => "damaged",
            GapCause::Truncated => "truncated",
        };
        format!(r#"{{"partition":{partition},"from":{from},"to":{to},"reason":"{reason}"}}"#)
    }
}

/// One line of JSON follows, and then [`end_event`].
pub fn begin_record(out: &mut Vec<u8>) {
    out.extend_from_slice(b"data: ");
}

/// The id comes last. Some clients note it as soon as they read it, and would skip a record that was cut off behind it.
pub fn end_event(id: Option<&str>, out: &mut Vec<u8>) {
    if let Some(id) = id {
        out.extend_from_slice(b"\nid: ");
        out.extend_from_slice(id.as_bytes());
    }
    out.extend_from_slice(b"\n\n");
}

/// The line that tells a browser how long to wait before it reconnects.
pub fn retry_after(pause: Duration) -> String {
    format!("retry: {}\n", pause.as_millis())
}

/// A whole stream that only makes a browser try again. `EventSource` gives up for good at any status but 200.
///
/// It has no empty line, since an event without an id makes some clients forget the one that they have.
pub fn retry_later(problem: &Problem) -> String {
    let usual = Duration::from_secs(if problem.is(Code::TooMany) { 5 } else { 1 });
    format!("{}: {}\n", retry_after(problem.retry_after.unwrap_or(usual)), problem.json())
}
