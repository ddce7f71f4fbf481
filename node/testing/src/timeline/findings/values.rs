//! How two records differ that a service may have made from the same input.

use crate::timeline::Excerpt;

/// A longer number is rather a time or an id than a sum.
const SUM_CHARS_MAX: usize = 9;
/// The digits of a Unix time in seconds. Finer units begin with them.
const SECONDS_DIGITS: usize = 10;
/// Between a time in a value and the timestamp of its record.
const SKEW_SECONDS_MAX: u64 = 60;

/// Whether the values differ only in numbers that can be counts or sums. Times and random ids differ anyway.
pub(super) fn differ_in_sums(one: &Excerpt, two: &Excerpt) -> bool {
    // In `"total":7` the colon is not part of the number.
    differ_only_in(one, two, |word| {
        let number = word.trim_start_matches(char::is_alphabetic).trim_start_matches(':');
        let has_label = word.len() == number.len() || word.contains(':');
        has_label && number.len() <= SUM_CHARS_MAX && number.parse::<f64>().is_ok()
    })
}

/// Whether the values differ only in the times at which they were made.
pub(super) fn differ_in_times(one: &Excerpt, two: &Excerpt) -> bool {
    differ_only_in(one, two, |word| {
        let time = word.trim_start_matches(|char: char| !char.is_ascii_digit());
        let seconds = time.get(..SECONDS_DIGITS).and_then(|digits| digits.parse::<i64>().ok());
        let is_unix_time = seconds
            .zip(one.made_ms)
            .is_some_and(|(seconds, ms)| seconds.abs_diff(ms / 1000) <= SKEW_SECONDS_MAX);
        let is_time_of_day =
            time.as_bytes().windows(4).any(|it| matches!(it, [b':', b'0'..=b'5', b'0'..=b'9', b':']));
        is_unix_time || is_time_of_day
    })
}

fn differ_only_in(one: &Excerpt, two: &Excerpt, may_differ: impl Fn(&str) -> bool) -> bool {
    let (Some(one), Some(two)) = (one.value.as_deref(), two.value.as_deref()) else { return false };
    let words = |text| str::split(text, |char: char| !char.is_alphanumeric() && !".:-".contains(char));
    let mut different = words(one).zip(words(two)).filter(|(a, b)| a != b);
    one != two
        && words(one).count() == words(two).count()
        && different.all(|(a, b)| may_differ(a) && may_differ(b))
}
