//! JSON numbers that preserve their source text, and functions that format floating-point numbers like Java.

use super::JsonValue;

/// A JSON number, stored as its source text. Equality compares the text, so `1.0` and `1` differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonNumber(pub(super) String);

impl JsonNumber {
    /// Creates a number from `text`. Returns `None` if the text is not a valid JSON number.
    pub fn new(text: &str) -> Option<JsonNumber> {
        if number_length(text.as_bytes()) == Some(text.len()) {
            Some(JsonNumber(text.to_owned()))
        } else {
            None
        }
    }

    /// Returns the number's source text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the number is written without a fraction or exponent.
    pub fn is_integer(&self) -> bool {
        !self.0.contains(['.', 'e', 'E'])
    }

    /// Returns the value if the number is written as an integer and fits in an `i64`, and `None` otherwise.
    pub fn as_i64(&self) -> Option<i64> {
        self.0.parse().ok()
    }

    /// Returns the nearest `f64`, which may be infinite.
    pub fn as_f64(&self) -> f64 {
        self.0.parse().expect("every JSON number parses as an f64")
    }

    /// Returns the value that Java's Jackson library would print after parsing this number with its default
    /// settings: an arbitrary-size integer or a double. A double that overflows becomes the string `"Infinity"`
    /// or `"-Infinity"`.
    pub fn to_jackson_value(&self) -> JsonValue {
        if self.0 == "-0" {
            JsonValue::Number(0.into())
        } else if self.is_integer() {
            JsonValue::Number(self.clone())
        } else {
            JsonValue::from(self.as_f64())
        }
    }
}

impl From<i64> for JsonNumber {
    fn from(value: i64) -> JsonNumber {
        JsonNumber(value.to_string())
    }
}

/// Converts a double as Jackson writes it: a non-finite value becomes a string.
impl From<f64> for JsonValue {
    fn from(value: f64) -> JsonValue {
        let text = java_double(value);
        if value.is_finite() { JsonValue::Number(JsonNumber(text)) } else { JsonValue::String(text) }
    }
}

/// Returns the length of the JSON number at the start of `bytes`, or `None` if there is no valid number.
pub(super) fn number_length(bytes: &[u8]) -> Option<usize> {
    let after_digits = |start: usize| {
        let count = bytes[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        if count == 0 { None } else { Some(start + count) }
    };
    let start = usize::from(bytes.first() == Some(&b'-'));
    let mut end = after_digits(start)?;
    let has_leading_zero = bytes[start] == b'0' && end > start + 1;
    if has_leading_zero {
        return None;
    }
    if bytes.get(end) == Some(&b'.') {
        end = after_digits(end + 1)?;
    }
    if matches!(bytes.get(end), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-')));
        end = after_digits(end + 1 + sign)?;
    }
    Some(end)
}

/// Formats a double like `Double.toString` in Java 19 and later: `1.0`, `0.001`, `1.0E7`, `NaN`, `-Infinity`.
pub fn java_double(value: f64) -> String {
    java_notation(&format!("{value:e}"), &format!("{value:.1e}"))
}

/// Formats a float like Java's `Float.toString`.
pub fn java_float(value: f32) -> String {
    java_notation(&format!("{value:e}"), &format!("{value:.1e}"))
}

/// Converts a float from Rust's scientific notation to Java's notation. Java prints the fewest digits that
/// identify the number, but at least two, so the caller formats the number both in its `shortest` form and
/// rounded to `two_digits`.
fn java_notation(shortest: &str, two_digits: &str) -> String {
    let scientific = if shortest.contains('.') { shortest } else { two_digits };
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.replace("inf", "Infinity");
    };
    let exponent: i32 = exponent.parse().expect("Rust prints a decimal exponent");
    if !(-3..7).contains(&exponent) {
        return format!("{mantissa}E{exponent}");
    }
    let sign = if mantissa.starts_with('-') { "-" } else { "" };
    let digits = mantissa.replace(['-', '.'], "");
    if exponent < 0 {
        let zeros = "0".repeat(exponent.unsigned_abs() as usize - 1);
        return format!("{sign}0.{zeros}{}", digits.trim_end_matches('0'));
    }
    let integer_digits = exponent as usize + 1;
    let padded = format!("{digits:0<width$}", width = integer_digits + 1);
    format!("{sign}{}.{}", &padded[..integer_digits], &padded[integer_digits..])
}
