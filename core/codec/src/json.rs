//! Writes JSON directly to a buffer, without building a tree of values.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_schema::limits::{DEPTH_MAX, SAFE_INTEGER_MAX};
use serde_json::value::RawValue;

/// Appends `bytes` without insignificant whitespace if they are valid JSON. Otherwise appends nothing and
/// returns `false`.
///
/// JSON that is nested too deeply is treated as invalid, because the client's parser would fail on the entire
/// response.
pub fn write_json(out: &mut Vec<u8>, bytes: &[u8]) -> bool {
    if serde_json::from_slice::<&RawValue>(bytes).is_err() {
        return false;
    }
    let start = out.len();
    let mut depth = 0;
    let mut copied = 0;
    for (index, byte) in outside_of_strings(bytes) {
        match byte {
            b'[' | b'{' if depth == DEPTH_MAX => {
                out.truncate(start);
                return false;
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            b' ' | b'\t' | b'\r' | b'\n' => {
                out.extend_from_slice(&bytes[copied..index]);
                copied = index + 1;
            }
            _ => {}
        }
    }
    out.extend_from_slice(&bytes[copied..]);
    true
}

/// Whether JavaScript's `JSON.parse` and `JSON.stringify` certainly reproduce each number in the valid `json`.
///
/// The spelling counts as well as the value, because `1.0` and `1` have different types for many readers.
pub fn numbers_survive_javascript(json: &[u8]) -> bool {
    let is_in_number = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
    let mut number_end = 0;
    outside_of_strings(json).all(|(index, byte)| {
        if index < number_end || !matches!(byte, b'-' | b'0'..=b'9') {
            return true;
        }
        number_end = index + json[index..].iter().take_while(is_in_number).count();
        str::from_utf8(&json[index..number_end]).is_ok_and(round_trips_as_double)
    })
}

fn round_trips_as_double(number: &str) -> bool {
    /// JavaScript prints smaller numbers with an exponent.
    const PLAIN_MIN: f64 = 1e-6;
    if let Ok(integer) = number.parse::<i64>() {
        return integer.unsigned_abs() <= SAFE_INTEGER_MAX && number != "-0";
    }
    number.parse::<f64>().is_ok_and(|double| {
        (PLAIN_MIN..SAFE_INTEGER_MAX as f64).contains(&double.abs()) && double.to_string() == number
    })
}

/// Estimates the number of values in a JSON text.
pub fn count_values(json: &[u8]) -> usize {
    outside_of_strings(json).filter(|(_, byte)| matches!(byte, b',' | b'[' | b'{')).count()
}

/// Returns the bytes of a JSON text that are outside of strings, each with its index.
fn outside_of_strings(json: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let mut index = 0;
    std::iter::from_fn(move || {
        while *json.get(index)? == b'"' {
            index += 1;
            while *json.get(index)? != b'"' {
                index += if json[index] == b'\\' { 2 } else { 1 };
            }
            index += 1;
        }
        index += 1;
        Some((index - 1, json[index - 1]))
    })
}

/// Appends `text` as a JSON string.
pub fn write_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("writing to a Vec cannot fail");
}

/// Appends an integer.
pub fn write_number(out: &mut Vec<u8>, number: i64) {
    serde_json::to_writer(out, &number).expect("writing to a Vec cannot fail");
}

/// Appends `bytes` as a JSON string in Base64.
pub fn write_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    STANDARD
        .encode_slice(bytes, &mut out[start..])
        .expect("the buffer has four digits for every three bytes");
    out.push(b'"');
}
