//! Converts Avro decimals between text and their binary form, the big-endian two's complement of the unscaled
//! value.

use std::fmt;

/// The maximum number of digits in a decimal. A limit is needed because converting between digits and bytes
/// takes quadratic time. This one covers PostgreSQL, which declares columns of up to 1,000 digits.
const DIGITS_MAX: usize = 1_024;
/// The maximum size of an encoded decimal: the number of bytes that `DIGITS_MAX` digits need.
pub(super) const BYTES_MAX: usize = 426;

/// A decimal number with the value `digits` times ten to the power of `-scale`.
pub(super) struct AvroDecimal {
    negative: bool,
    /// The decimal digits of the unscaled value, without leading zeros. Empty for zero.
    digits: String,
    pub scale: i64,
}

impl AvroDecimal {
    /// Decodes a big-endian two's complement unscaled value. Returns `None` if it is longer than [`BYTES_MAX`]
    /// bytes.
    pub(super) fn from_bytes(bytes: &[u8], scale: i64) -> Option<AvroDecimal> {
        if bytes.len() > BYTES_MAX {
            return None;
        }
        let negative = bytes.first().is_some_and(|&byte| byte >= 0x80);
        let mut magnitude = bytes.to_vec();
        if negative {
            negate(&mut magnitude);
        }
        // Each group contains nine decimal digits, least significant group first.
        let mut groups: Vec<u64> = Vec::new();
        for byte in magnitude {
            let mut carry = u64::from(byte);
            for group in &mut groups {
                let sum = *group * 256 + carry;
                *group = sum % 1_000_000_000;
                carry = sum / 1_000_000_000;
            }
            if carry > 0 {
                groups.push(carry);
            }
        }
        let digits: String = groups.iter().rev().map(|group| format!("{group:09}")).collect();
        Some(AvroDecimal { negative, digits: digits.trim_start_matches('0').to_owned(), scale })
    }

    /// Parses a decimal such as `-12.30` or `1.5e3`. Returns `None` if the text is malformed or has more than
    /// `DIGITS_MAX` digits.
    pub(super) fn parse(text: &str) -> Option<AvroDecimal> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
        let (integer_part, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digits = format!("{integer_part}{fraction}");
        if !(1..=DIGITS_MAX).contains(&digits.len()) || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = digits.trim_start_matches('0').to_owned();
        let negative = mantissa.starts_with('-') && !digits.is_empty();
        Some(AvroDecimal { negative, digits, scale: fraction.len() as i64 - exponent })
    }

    /// Returns the same number with another scale. Returns `None` if that requires rounding, or more digits
    /// than `precision` or `DIGITS_MAX` allows.
    pub(super) fn rescaled(mut self, precision: u32, scale: u32) -> Option<AvroDecimal> {
        let scale = i64::from(scale);
        if !self.digits.is_empty() {
            let length = usize::try_from(self.digits.len() as i64 + scale - self.scale).ok()?;
            let significant = self.digits.trim_end_matches('0').len();
            if length < significant || length > DIGITS_MAX.min(precision as usize) {
                return None;
            }
            self.digits = format!("{:0<length$}", &self.digits[..significant]);
        }
        Some(AvroDecimal { scale, ..self })
    }

    /// Encodes the unscaled value as big-endian two's complement in as few bytes as possible, sign-extended to
    /// at least `size` bytes.
    pub(super) fn to_bytes(&self, size: usize) -> Vec<u8> {
        let mut bytes = vec![0u8; size.max(self.digits.len() / 2 + 2)];
        for digit in self.digits.bytes() {
            let mut carry = u32::from(digit - b'0');
            for byte in bytes.iter_mut().rev() {
                carry += u32::from(*byte) * 10;
                *byte = carry as u8;
                carry >>= 8;
            }
            assert_eq!(carry, 0, "the buffer has at least one byte per two digits");
        }
        if self.negative {
            negate(&mut bytes);
        }
        let is_sign_extension = |pair: &&[u8]| matches!(pair, [0x00, 0x00..=0x7f] | [0xff, 0x80..=0xff]);
        let redundant = bytes.windows(2).take_while(is_sign_extension).count();
        bytes.split_off(redundant.min(bytes.len() - size))
    }
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
}

impl fmt::Display for AvroDecimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PLAIN_SCALE_MAX: usize = 100;
        let sign = if self.negative { "-" } else { "" };
        match usize::try_from(self.scale) {
            Ok(0) => write!(f, "{sign}{:0>1}", self.digits),
            Ok(scale @ ..=PLAIN_SCALE_MAX) => {
                let padded = format!("{:0>width$}", self.digits, width = scale + 1);
                let (integer_part, fraction) = padded.split_at(padded.len() - scale);
                write!(f, "{sign}{integer_part}.{fraction}")
            }
            _ => write!(f, "{sign}{:0>1}E{}", self.digits, -self.scale),
        }
    }
}
