//! Formats times for the output of commands.

use highwater_core::time::Timestamp;
use highwater_input::datetime;

/// Formats a duration in a suitable unit.
pub(in crate::cli) fn span(ms: i64) -> String {
    match ms / 1000 {
        ..=0 if ms <= 0 => "0 s".to_owned(),
        ..10 => format!("{:.1} s", ms as f64 / 1000.0),
        seconds @ 10..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Formats a timestamp and its age at `now_ms`.
pub(super) fn moment(at_ms: i64, now_ms: i64) -> String {
    format!("{} ({} ago)", datetime::format(Timestamp(at_ms)), span(now_ms.saturating_sub(at_ms)))
}
