//! The grammar in which users write positions in a log, for the commands, the web UI and the HTTP port.

use crate::time::Timestamp;

/// The separators that the web UI, spreadsheets and programming languages put between groups of digits.
const GROUP_SEPARATORS: [char; 4] = [',', '_', '\u{a0}', '\u{202f}'];

/// A position that applies to each partition of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogPosition {
    /// The log start offset.
    Earliest,
    /// The end of the log, so that only new records follow.
    Latest,
    Offset(i64),
    /// `+N`: this distance after the log start offset.
    AfterStart(i64),
    /// `-N`: this distance before the end of the log.
    BeforeEnd(i64),
    /// The first record that is stamped at or after this time.
    Time(Timestamp),
}

impl LogPosition {
    /// Parses a keyword, an offset, a signed distance or a time. The caller supplies `parse_time`, because a
    /// relative time needs a clock.
    pub fn parse<E>(text: &str, parse_time: impl FnOnce(&str) -> Result<Timestamp, E>) -> Result<Self, E> {
        let text = text.trim();
        Ok(match (text, parse_integer(text)) {
            ("earliest" | "beginning" | "start" | "oldest", _) => Self::Earliest,
            ("latest" | "end" | "newest", _) => Self::Latest,
            (_, Some(distance)) if text.starts_with('+') => Self::AfterStart(distance),
            (_, Some(distance)) if text.starts_with('-') => Self::BeforeEnd(distance.saturating_neg()),
            (_, Some(offset)) => Self::Offset(offset),
            // Negative timestamps have other meanings in ListOffsets.
            (_, None) => Self::Time(parse_time(text)?.max(Timestamp(0))),
        })
    }
}

/// Parses an integer whose digits may be grouped in threes, as in `1,234`. Rejects other groups, because `1,5`
/// may be a fraction or a list.
pub fn parse_integer(text: &str) -> Option<i64> {
    let text = text.trim();
    let Some((first, rest)) = text.split_once(GROUP_SEPARATORS) else { return text.parse().ok() };
    let first = first.trim_start_matches(['+', '-']);
    let is_grouped = (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && rest.split(GROUP_SEPARATORS).all(|group| group.len() == 3);
    if is_grouped { text.replace(GROUP_SEPARATORS, "").parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_may_have_groups_of_three_digits() {
        for (text, number) in [("1234", 1234), (" 1,234 ", 1234), ("-12_345_678", -12_345_678)] {
            assert_eq!(parse_integer(text), Some(number), "{text}");
        }
        for text in ["", "1,5", "0,123", "1234,567", ",123", "1,234,", "1.234", "1,-23"] {
            assert_eq!(parse_integer(text), None, "{text}");
        }
    }
}
