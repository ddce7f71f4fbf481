//! Writes JSON directly to a buffer, without building a tree of values.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_schema::limits::DEPTH_MAX;
use serde_json::value::RawValue;

/// Appends `bytes` without insignificant whitespace if they are valid JSON. Otherwise appends nothing and
/// returns `false`.
///
/// JSON that is nested too deeply is treated as invalid, because the client's parser would fail on the entire
/// response.
pub(super) fn write_json(out: &mut Vec<u8>, bytes: &[u8]) -> bool {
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

/// Estimates the number of values in a JSON text.
pub(super) fn count_values(json: &[u8]) -> usize {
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

pub(super) fn write_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("writing to a Vec cannot fail");
}

pub(super) fn write_number(out: &mut Vec<u8>, number: i64) {
    serde_json::to_writer(out, &number).expect("writing to a Vec cannot fail");
}

/// Appends `bytes` as a JSON string in Base64.
pub(super) fn write_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    STANDARD
        .encode_slice(bytes, &mut out[start..])
        .expect("the buffer has four digits for every three bytes");
    out.push(b'"');
}
