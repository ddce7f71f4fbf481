//! Formats events as `text/event-stream`. Only records are sent as unnamed events, so a browser's `onmessage`
//! handler receives nothing else.

use crate::{RestApiError, RestErrorCode};
use highwater_core::ids::{Offset, PartitionIndex};
use std::time::Duration;

/// A named server-sent event that reports the state of the stream instead of carrying a record.
#[derive(Debug)]
pub enum ControlEvent<'a> {
    /// Carries only an event id. This event keeps the connection open and the id of an idle stream up to date.
    Position,
    Gap(OffsetGap),
    /// The topic was deleted and recreated, or restored with fewer partitions, since the client's last event.
    Reset,
    Waiting(&'a str),
    /// The stream has resumed after a `Waiting` event.
    Resumed,
    /// The stream ends because of this error.
    Rejected(&'a RestApiError),
}

/// A discontinuity in the offsets that a stream reads from a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetGap {
    pub partition: PartitionIndex,
    /// The offset that the stream would have read next.
    pub from: Offset,
    /// The offset at which the stream continues instead.
    pub to: Offset,
    pub cause: GapCause,
}

/// The reason why a stream skips offsets or moves back in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapCause {
    /// Retention or DeleteRecords has removed the records.
    Deleted,
    /// The records are corrupt, and no replica can read them.
    Damaged,
    /// A new leader or a restored log lacks records that the stream has already read, so the stream moves back.
    Truncated,
}

impl ControlEvent<'_> {
    /// Encodes the complete event, with the given event id, if any.
    pub fn encode(&self, id: Option<&str>) -> Vec<u8> {
        let message = |text: &str| format!(r#"{{"message":{}}}"#, serde_json::Value::from(text));
        let (name, data) = match self {
            Self::Position => ("position", "{}".to_owned()),
            Self::Gap(gap) => ("gap", gap.json()),
            Self::Reset => {
                ("reset", message("The topic was created again or restored, and is read from its start."))
            }
            Self::Waiting(text) => ("waiting", message(text)),
            Self::Resumed => ("resumed", "{}".to_owned()),
            Self::Rejected(error) => ("refused", error.json()),
        };
        let mut out = format!("event: {name}\ndata: {data}").into_bytes();
        end_event(id, &mut out);
        out
    }
}

impl OffsetGap {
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

/// Starts a record event. The caller then appends one line of JSON and calls [`end_event`].
pub fn start_record(out: &mut Vec<u8>) {
    out.extend_from_slice(b"data: ");
}

/// Appends the event id, if any, and the blank line that ends an event. The id comes last because some clients
/// store it as soon as they read it; if the connection broke between the id and the data, they would skip the
/// record.
pub fn end_event(id: Option<&str>, out: &mut Vec<u8>) {
    if let Some(id) = id {
        out.extend_from_slice(b"\nid: ");
        out.extend_from_slice(id.as_bytes());
    }
    out.extend_from_slice(b"\n\n");
}

/// Returns the `retry:` line, which sets how long a browser waits before it reconnects.
pub fn retry_after(delay: Duration) -> String {
    format!("retry: {}\n", delay.as_millis())
}

/// Returns a complete stream body that only makes a browser reconnect later, with `error` as a comment. It
/// replaces an error response, because `EventSource` never reconnects after a status other than 200.
///
/// The body contains no blank line, because an event without an id makes some clients discard their last event
/// id.
pub fn retry_later(error: &RestApiError) -> String {
    let default_delay =
        Duration::from_secs(if error.has_code(RestErrorCode::TooManyRequests) { 5 } else { 1 });
    format!("{}: {}\n", retry_after(error.retry_after.unwrap_or(default_delay)), error.json())
}
