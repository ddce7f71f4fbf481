//! Numbers as they were written, and as Java prints them.

use super::Value;

/// A number in JSON's syntax, as it was written. `1.0` and `1` are not equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Number(pub(super) String);

impl Number {
    /// The number that `text` spells, if it is one in JSON's syntax.
    pub fn new(text: &str) -> Option<Number> {
        if length(text.as_bytes()) == Some(text.len()) { Some(Number(text.to_owned())) } else { None }
    }

    /// The spelling.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it is written without a fraction and without an exponent.
    pub fn is_integer(&self) -> bool {
        !self.0.contains(['.', 'e', 'E'])
    }

    /// Its value, if it is written as an integer and fits.
    pub fn as_i64(&self) -> Option<i64> {
        self.0.parse().ok()
    }

    /// The nearest double, which may be infinite.
    pub fn as_f64(&self) -> f64 {
        self.0.parse().expect("Rust reads every number of JSON")
    }

    /// What Jackson prints after it has read the number with its default settings: an integer of any size, or a double.
    pub fn as_jackson_prints(&self) -> Value {
        if self.0 == "-0" {
            Value::Number(0.into())
        } else if self.is_integer() {
            Value::Number(self.clone())
        } else {
            Value::from(self.as_f64())
        }
    }
}

impl From<i64> for Number {
    fn from(value: i64) -> Number {
        Number(value.to_string())
    }
}

/// As Jackson writes a double: one that is not finite becomes a string.
impl From<f64> for Value {
    fn from(value: f64) -> Value {
        let text = java_double(value);
        if value.is_finite() { Value::Number(Number(text)) } else { Value::String(text) }
    }
}

/// The length of the number that `bytes` begins with.
pub(super) fn length(bytes: &[u8]) -> Option<usize> {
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

/// Java's `Double.toString`, as of Java 19: `1.0`, `0.001`, `1.0E7`, `NaN`, `-Infinity`.
pub fn java_double(value: f64) -> String {
    java_notation(&format!("{value:e}"), &format!("{value:.1e}"))
}

/// Java's `Float.toString`.
pub fn java_float(value: f32) -> String {
    java_notation(&format!("{value:e}"), &format!("{value:.1e}"))
}

/// Java prints the shortest digits that identify the number, but at least two.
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
    let whole_digits = exponent as usize + 1;
    let padded = format!("{digits:0<width$}", width = whole_digits + 1);
    format!("{sign}{}.{}", &padded[..whole_digits], &padded[whole_digits..])
}
