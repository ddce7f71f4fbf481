//! Compares the value of a field with the operand of a condition, as a number, a time, a duration or a text.

use highwater_core::client::position::parse_integer;
use highwater_input::InputError;
use highwater_input::datetime::{self, parse_date_time_nanos, parse_time_of_day_nanos};
use std::cmp::Ordering;

const NANOS_PER_MILLI: i128 = 1_000_000;

/// The value of a field.
#[derive(Clone, Copy)]
pub(super) enum FieldValue<'a> {
    /// The content of a JSON string.
    String(&'a str),
    /// A decimal, date or time of a schema.
    Numeric { text: &'a str, number: &'a str },
    /// Any other JSON, as it is written.
    Literal(&'a str),
}

impl<'a> FieldValue<'a> {
    pub(super) const fn text(self) -> &'a str {
        let (Self::String(text) | Self::Numeric { text, .. } | Self::Literal(text)) = self;
        text
    }
}

/// The right side of a condition, with each type as which it can be read.
#[derive(Clone, Debug)]
pub(super) struct Operand {
    text: String,
    /// A quoted operand equals only the same text.
    is_quoted: bool,
    /// The number without group separators.
    number: Option<String>,
    /// Nanoseconds since 1970.
    instant: Option<i128>,
    /// Nanoseconds since midnight.
    time_of_day: Option<i128>,
    /// A signed duration in nanoseconds. A number without a unit counts seconds.
    duration: Option<i128>,
}

impl Operand {
    pub(super) fn unquoted(text: &str) -> Self {
        let number = parse_integer(text).map(|integer| integer.to_string());
        let number = number.or_else(|| parse_finite(text).map(|_| text.to_owned()));
        let instant = instant(text).or_else(|| command_line_instant(text));
        Self {
            text: text.to_owned(),
            is_quoted: false,
            number,
            instant,
            time_of_day: time_of_day(text),
            duration: duration(text),
        }
    }

    pub(super) fn quoted(text: &str) -> Self {
        Self { is_quoted: true, ..Self::unquoted(text) }
    }

    /// Whether every equal value contains the operand's text.
    pub(super) const fn has_one_spelling(&self) -> bool {
        self.is_quoted
            || (self.number.is_none()
                && self.instant.is_none()
                && self.time_of_day.is_none()
                && self.duration.is_none())
    }

    pub(super) fn equals(&self, value: FieldValue<'_>) -> bool {
        let is_same_text = value.text() == self.text;
        match value {
            _ if self.is_quoted => is_same_text && !matches!(value, FieldValue::Literal(_)),
            // The strings "007" and "7" differ, as do "7s" and "7", and the string "null" is not null.
            FieldValue::String(text) => {
                (is_same_text && text != "null")
                    || self.compare_time(text) == Some(Ordering::Equal)
                    || (self.number.is_none() && self.compare_duration(text) == Some(Ordering::Equal))
            }
            FieldValue::Numeric { .. } | FieldValue::Literal(_) => {
                is_same_text || self.compare(value) == Some(Ordering::Equal)
            }
        }
    }

    /// Returns the order of `value` relative to the operand, or `None` if they are not comparable.
    pub(super) fn compare(&self, value: FieldValue<'_>) -> Option<Ordering> {
        let typed = match value {
            FieldValue::Literal(text) => return self.compare_number(text),
            // Protobuf's JSON has 64-bit integers, timestamps and durations as strings.
            FieldValue::String(text) => self
                .compare_number(text)
                .or_else(|| self.compare_time(text))
                .or_else(|| self.compare_duration(text)),
            FieldValue::Numeric { text, number } => {
                // A Unix timestamp with another number of digits has another unit than the field.
                let has_field_unit =
                    self.number.as_ref().is_some_and(|operand| operand.len() == number.len());
                let as_time = if has_field_unit { None } else { self.compare_time(text) };
                as_time.or_else(|| self.compare_number(number))
            }
        };
        typed.or_else(|| self.compare_text(value.text()))
    }

    /// Compares by characters. An unquoted number has no such order, except as the year of a date: `day>2026`.
    fn compare_text(&self, text: &str) -> Option<Ordering> {
        let is_date = || text.split_once(['-', '/', '.']).is_some_and(|(first, _)| is_year(first));
        let is_comparable = self.is_quoted || self.number.is_none() || (is_year(&self.text) && is_date());
        is_comparable.then(|| text.cmp(&self.text))
    }

    fn compare_time(&self, text: &str) -> Option<Ordering> {
        match self.instant {
            Some(operand) => Some(instant(text)?.cmp(&operand)),
            None => self.time_of_day.and_then(|operand| Some(time_of_day(text)?.cmp(&operand))),
        }
    }

    fn compare_duration(&self, text: &str) -> Option<Ordering> {
        let operand = self.duration?;
        // Only Protobuf's form, such as `1.500s`, is a duration in a record: `5m` could be a length.
        parse_finite(text.strip_suffix('s')?)?;
        Some(duration(text)?.cmp(&operand))
    }

    fn compare_number(&self, text: &str) -> Option<Ordering> {
        let operand = self.number.as_deref()?;
        let value = parse_finite(text)?;
        let rounded = value.partial_cmp(&parse_finite(operand)?)?;
        // Ids and decimals can differ in more digits than a float holds.
        Some(rounded.then_with(|| match magnitude(text).zip(magnitude(operand)) {
            Some((left, right)) if value < 0.0 => right.cmp(&left),
            Some((left, right)) => left.cmp(&right),
            None => Ordering::Equal,
        }))
    }
}

fn is_year(text: &str) -> bool {
    text.len() == 4 && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Parses a time in any form that commands accept, to nanoseconds since 1970.
fn command_line_instant(text: &str) -> Option<i128> {
    let timestamp = match datetime::parse(text) {
        // A condition cannot refuse such a number, because the field may be an id.
        Err(InputError::AmbiguousTime { digits, .. }) => datetime::parse(&format!("@{digits}")),
        parsed => parsed,
    };
    Some(i128::from(timestamp.ok()?.0) * NANOS_PER_MILLI)
}

fn parse_finite(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// The absolute value of a decimal, with fields in the order in which they decide a comparison.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Magnitude<'a> {
    integer_digits: usize,
    integer: &'a str,
    fraction: &'a str,
}

/// Returns `None` for a number with an exponent.
fn magnitude(number: &str) -> Option<Magnitude<'_>> {
    let digits = number.trim_start_matches(['+', '-', '0']);
    let (integer, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let magnitude =
        Magnitude { integer_digits: integer.len(), integer, fraction: fraction.trim_end_matches('0') };
    (!number.contains(['e', 'E'])).then_some(magnitude)
}

/// Requires the hyphen after the year, because ISO 8601's basic format would make a date of the id `20240531`.
fn instant(text: &str) -> Option<i128> {
    if text.as_bytes().get(4) == Some(&b'-') { parse_date_time_nanos(text) } else { None }
}

/// Parses a duration, which may be zero or negative, to nanoseconds.
fn duration(text: &str) -> Option<i128> {
    let (sign, unsigned) = text.strip_prefix('-').map_or((1, text), |unsigned| (-1, unsigned));
    match datetime::parse_positive_duration(unsigned) {
        Ok(duration) => Some(sign * i128::try_from(duration.as_nanos()).ok()?),
        Err(InputError::ZeroDuration) => Some(0),
        Err(_) => None,
    }
}

fn time_of_day(text: &str) -> Option<i128> {
    if text.as_bytes().get(2) == Some(&b':') { parse_time_of_day_nanos(text) } else { None }
}
