//! Parses the start and the end of a range of records.

use crate::{InputError, datetime};
pub use highwater_core::client::position::LogPosition;
use highwater_core::time::Timestamp;

/// The first record that a range excludes in each partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EndPosition {
    /// The current end of the log.
    #[default]
    Latest,
    Offset(i64),
    /// The first record that is stamped at or after this time.
    Time(Timestamp),
}

/// Parses the value of `--from`.
pub fn parse_start(text: &str) -> Result<LogPosition, InputError> {
    if text.trim() == "stored" {
        return Err(InputError::CommittedOffsets);
    }
    parse(text, "s@").map_err(|error| InputError::Start(error.into()))
}

/// Parses the value of `--until`.
pub fn parse_end(text: &str) -> Result<EndPosition, InputError> {
    match parse(text, "e@").map_err(|error| InputError::End(error.into()))? {
        LogPosition::Latest => Ok(EndPosition::Latest),
        LogPosition::Offset(offset) => Ok(EndPosition::Offset(offset)),
        LogPosition::Time(time) => Ok(EndPosition::Time(time)),
        LogPosition::Earliest | LogPosition::AfterStart(_) | LogPosition::BeforeEnd(_) => {
            Err(InputError::RelativeEnd)
        }
    }
}

/// Parses a position whose timestamp may start with `kcat_prefix` instead of `@`.
fn parse(text: &str, kcat_prefix: &str) -> Result<LogPosition, InputError> {
    LogPosition::parse(text, |time| datetime::parse(&time.replacen(kcat_prefix, "@", 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_start_positions() {
        for (text, position) in [
            ("earliest", LogPosition::Earliest),
            ("start", LogPosition::Earliest),
            ("latest", LogPosition::Latest),
            ("17", LogPosition::Offset(17)),
            ("1,234", LogPosition::Offset(1234)),
            ("-5", LogPosition::BeforeEnd(5)),
            ("+5", LogPosition::AfterStart(5)),
            ("@17", LogPosition::Time(Timestamp(17))),
            ("s@1763840000123", LogPosition::Time(Timestamp(1_763_840_000_123))),
            ("1970-01-02", LogPosition::Time(Timestamp(86_400_000))),
            ("1969-01-01", LogPosition::Time(Timestamp(0))),
        ] {
            assert_eq!(parse_start(text), Ok(position), "{text}");
        }
        for text in ["first", "", "stored", "e@5", "09:00:00"] {
            assert!(parse_start(text).is_err(), "{text}");
        }
    }
}
