//! The markers with which [`Schema::decode_typed`](crate::Schema::decode_typed) keeps type information in JSON.
//!
//! A filter reads this JSON, and users never see it. The markers are Unicode noncharacters, which are reserved for
//! a program's internal use.

/// The prefix of an object's only key if the object wraps a union value. The rest of the key names the branch.
pub const BRANCH_PREFIX: char = '\u{fdd0}';

/// The start of a decimal, date or time. Its displayed text, a comma, its numeric value and [`NUMERIC_END`] follow.
pub const NUMERIC_START: &str = "{\"\u{fdd1}\":[";

/// The end of a value that starts with [`NUMERIC_START`].
pub const NUMERIC_END: &str = "]}";

/// Splits a decimal, date or time into its displayed text and its numeric value. Returns `None` for other JSON.
pub fn split_numeric(json: &str) -> Option<(&str, &str)> {
    let (text, number) = json.strip_prefix(NUMERIC_START)?.strip_suffix(NUMERIC_END)?.rsplit_once(',')?;
    Some((text.trim_matches('"'), number))
}
