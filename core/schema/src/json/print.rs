//! Prints JSON in compact or indented form.

use std::fmt;

use super::{Json, JsonValue};

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = String::new();
        self.write(&mut out);
        f.write_str(&out)
    }
}

impl Json {
    /// Appends the value to `out` as compact JSON.
    pub fn write(&self, out: &mut String) {
        self.write_indented(out, None);
    }

    /// Returns the value as indented JSON, with one line per member or item.
    pub fn pretty(&self) -> String {
        let mut out = String::new();
        self.write_indented(&mut out, Some(0));
        out
    }

    fn write_indented(&self, out: &mut String, level: Option<usize>) {
        let inner_level = level.map(|level| level + 1);
        match &self.value {
            JsonValue::Null => out.push_str("null"),
            JsonValue::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            JsonValue::Number(number) => out.push_str(number.as_str()),
            JsonValue::String(text) => write_string(out, text),
            JsonValue::Array(items) if items.is_empty() => out.push_str("[]"),
            JsonValue::Object(object) if object.is_empty() => out.push_str("{}"),
            JsonValue::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    out.push(if index == 0 { '[' } else { ',' });
                    break_line(out, inner_level);
                    item.write_indented(out, inner_level);
                }
                break_line(out, level);
                out.push(']');
            }
            JsonValue::Object(object) => {
                for (index, (key, value)) in object.iter().enumerate() {
                    out.push(if index == 0 { '{' } else { ',' });
                    break_line(out, inner_level);
                    write_string(out, key);
                    out.push_str(if level.is_some() { ": " } else { ":" });
                    value.write_indented(out, inner_level);
                }
                break_line(out, level);
                out.push('}');
            }
        }
    }
}

fn break_line(out: &mut String, level: Option<usize>) {
    // Cap the indentation. Otherwise a long, deeply nested array would grow to hundreds of times its size.
    const INDENTED_LEVELS_MAX: usize = 32;
    if let Some(level) = level {
        out.push('\n');
        out.push_str(&"  ".repeat(level.min(INDENTED_LEVELS_MAX)));
    }
}

/// Appends `text` to `out` as a quoted JSON string. Like Jackson, it escapes only the characters that JSON
/// requires.
pub fn write_string(out: &mut String, text: &str) {
    out.push('"');
    let mut rest = text;
    while let Some(plain_len) = rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..0x20)) {
        out.push_str(&rest[..plain_len]);
        match rest.as_bytes()[plain_len] {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            0x08 => out.push_str("\\b"),
            0x0c => out.push_str("\\f"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            control => out.push_str(&format!("\\u{control:04X}")),
        }
        rest = &rest[plain_len + 1..];
    }
    out.push_str(rest);
    out.push('"');
}
