//! Exact decimal numbers for JSON Schema's numeric keywords. With floats, 0.3 would not be a multiple of 0.1,
//! and the bounds of a 64-bit integer would be rounded.

use std::cmp::Ordering;
use std::fmt;

/// An exact JSON number with the value `digits` times ten to the power of `exponent`.
#[derive(Debug, Clone)]
pub(super) struct ExactDecimal {
    text: String,
    is_negative: bool,
    /// The significant digits, without leading or trailing zeros. Empty for zero.
    digits: String,
    exponent: i64,
}

impl ExactDecimal {
    /// Parses `text`, which must be a valid JSON number.
    pub(super) fn new(text: &str) -> ExactDecimal {
        let (padded, last_digit_exponent) = split_digits(text);
        let zeros = padded.len() - padded.trim_end_matches('0').len();
        let digits = padded.trim_matches('0').to_owned();
        let exponent = if digits.is_empty() { 0 } else { last_digit_exponent + zeros as i64 };
        let is_negative = text.starts_with('-') && !digits.is_empty();
        ExactDecimal { text: text.to_owned(), is_negative, digits, exponent }
    }

    /// Formats a JSON number as Java's `BigDecimal` prints it, such as `1.50`, `1E+3` or `1E-7`.
    pub(super) fn format_like_java(text: &str) -> String {
        let (digits, exponent) = split_digits(text);
        let significant = digits.trim_start_matches('0');
        let sign = if text.starts_with('-') && !significant.is_empty() { "-" } else { "" };
        let digits = if significant.is_empty() { "0" } else { significant };
        let first_digit_exponent = digits.len() as i64 - 1 + exponent;
        if exponent > 0 || first_digit_exponent < -6 {
            let point = if digits.len() > 1 { "." } else { "" };
            return format!("{sign}{}{point}{}E{first_digit_exponent:+}", &digits[..1], &digits[1..]);
        }
        let decimals = exponent.unsigned_abs() as usize;
        let padded = format!("{digits:0>width$}", width = decimals + 1);
        let (integer_part, fraction) = padded.split_at(padded.len() - decimals);
        format!("{sign}{integer_part}{}{fraction}", if decimals > 0 { "." } else { "" })
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Returns a canonical text that is identical for all numerically equal values.
    pub(super) fn canonical(&self) -> String {
        format!("{}0{}e{}", if self.is_negative { "-" } else { "" }, self.digits, self.exponent)
    }

    pub(super) fn to_f64(&self) -> f64 {
        self.text.parse().unwrap_or(f64::NAN)
    }

    pub(super) fn is_zero(&self) -> bool {
        self.digits.is_empty()
    }

    pub(super) fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    pub(super) fn compare(&self, other: &ExactDecimal) -> Ordering {
        match (self.is_negative, other.is_negative) {
            (false, false) => self.magnitude().cmp(&other.magnitude()),
            (true, true) => other.magnitude().cmp(&self.magnitude()),
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
        }
    }

    /// Returns a key that sorts by absolute value: the decimal position of the first digit, then the digits.
    fn magnitude(&self) -> (i64, &str) {
        if self.is_zero() { (i64::MIN, "") } else { (self.digits.len() as i64 + self.exponent, &self.digits) }
    }

    /// Whether this number is an integer multiple of `divisor`. Zero is a multiple of every divisor, and the
    /// only multiple of zero. If the divisor has more than 37 significant digits, only zero and the divisor
    /// times a power of ten count as multiples.
    pub(super) fn is_multiple_of(&self, divisor: &ExactDecimal) -> bool {
        /// The maximum number of trailing zeros that `is_multiple_of` appends to a number's digits before it
        /// divides them by the divisor's digits. The divisor fits in 128 bits, so it has fewer factors of 2 or
        /// 5 than this, and more zeros cannot change the result.
        const ZEROS_MAX: i64 = 128;
        const DIGITS_MAX: usize = 37;
        if self.is_zero() {
            return true;
        }
        let zeros = self.exponent - divisor.exponent;
        // The last digit is nonzero, so a divisor with a larger exponent always leaves a remainder.
        if divisor.is_zero() || zeros < 0 {
            return false;
        }
        if divisor.digits.len() > DIGITS_MAX {
            return self.digits == divisor.digits;
        }
        let modulus = divisor.digits.bytes().fold(0, |sum, digit| sum * 10 + u128::from(digit - b'0'));
        let digits = self.digits.bytes().chain((0..zeros.min(ZEROS_MAX)).map(|_| b'0'));
        digits.fold(0, |remainder, digit| (remainder * 10 + u128::from(digit - b'0')) % modulus) == 0
    }
}

/// Splits a JSON number into all its mantissa digits, and the power of ten of the last digit.
fn split_digits(text: &str) -> (String, i64) {
    let unsigned = text.trim_start_matches('-');
    let (mantissa, power) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (integer_part, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let saturated = if power.starts_with('-') { i32::MIN } else { i32::MAX };
    let power = i64::from(power.parse().unwrap_or(saturated));
    (format!("{integer_part}{fraction}"), power - fraction.len() as i64)
}

impl fmt::Display for ExactDecimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::json::shortened(&self.text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_by_value() {
        let ascending =
            ["-1e30", "-10", "-9.5", "-0.01", "0", "1e-40", "0.1", "0.11", "2", "10", "1e99999999999"];
        for (i, a) in ascending.iter().enumerate() {
            for (j, b) in ascending.iter().enumerate() {
                assert_eq!(ExactDecimal::new(a).compare(&ExactDecimal::new(b)), i.cmp(&j), "{a} and {b}");
            }
        }
        for (a, b) in [("1", "1.0"), ("-0", "0.00"), ("1500", "1.5E+3"), ("0.05", "5e-2")] {
            assert_eq!(ExactDecimal::new(a).canonical(), ExactDecimal::new(b).canonical());
        }
    }

    #[test]
    fn multiples_agree_with_integer_arithmetic() {
        for a in -120_i32..=120 {
            for b in 1..=50 {
                let is_multiple = ExactDecimal::new(&format!("{a}e-1"))
                    .is_multiple_of(&ExactDecimal::new(&format!("{b}e-2")));
                assert_eq!(is_multiple, a * 10 % b == 0, "{a} tenths by {b} hundredths");
            }
        }
        assert!(ExactDecimal::new("1e1000000").is_multiple_of(&ExactDecimal::new("1024")));
        assert!(!ExactDecimal::new("1e1000000").is_multiple_of(&ExactDecimal::new("3")));
    }
}
