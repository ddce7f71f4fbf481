//! Bytes that are hard to type, as kcat and C write them: `\n`, `\t`, `\x1f`.

use highwater_operations::CliError;
use std::str::Chars;

/// Parses the escape sequence that follows a backslash.
pub fn escape(chars: &mut Chars<'_>) -> Result<u8, CliError> {
    Ok(match chars.next() {
        Some('n') => b'\n',
        Some('t') => b'\t',
        Some('r') => b'\r',
        Some('0') => 0,
        Some('\\') => b'\\',
        Some('x') => {
            let digits: String = chars.by_ref().take(2).collect();
            let byte = u8::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 2);
            byte.ok_or_else(|| CliError::usage(format!("\\x{digits}: two hexadecimal digits belong there")))?
        }
        other => {
            let other = other.map(String::from).unwrap_or_default();
            return Err(CliError::usage(format!(
                "\\{other} is nothing; there are \\n \\t \\r \\0 \\\\ \\xNN"
            )));
        }
    })
}

/// Parses a separator of at least one byte. A backslash that starts no escape sequence is literal.
pub fn separator(text: &str) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let mut ahead = chars.clone();
        match escape(&mut ahead) {
            Ok(byte) if c == '\\' => {
                bytes.push(byte);
                chars = ahead;
            }
            _ => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    if bytes.is_empty() { Err(CliError::usage("a separator has at least one character")) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_are_read() {
        for (text, bytes) in [
            (":", &b":"[..]),
            ("\\t", b"\t"),
            ("=>", b"=>"),
            ("\\x1f", b"\x1f"),
            ("é", "é".as_bytes()),
            ("\\", b"\\"),
            ("\\|", b"\\|"),
        ] {
            assert_eq!(separator(text).unwrap(), bytes, "{text}");
        }
        assert!(separator("").is_err());
    }
}
