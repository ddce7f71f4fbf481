//! Helpers that format messages for users.

use std::io::{self, Write};

/// Escapes control characters, so that untrusted names and messages are safe to print on a terminal.
pub fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\t' => plain.push(c),
            c if c.is_control() => plain.extend(c.escape_default()),
            c => plain.push(c),
        }
    }
    plain
}

/// Prints a diagnostic message to standard error.
pub fn note(text: impl std::fmt::Display) {
    // A closed standard error must not stop the command.
    let _ = writeln!(io::stderr(), "highwater: {}", plain(&text.to_string()));
}

/// `1 record`, `2 records`.
pub fn count(n: u64, one: &str, many: &str) -> String {
    format!("{n} {}", if n == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(plain("gr\u{fc}n\t\x1b[31mred\x07\n"), "gr\u{fc}n\t\\u{1b}[31mred\\u{7}\n");
    }

    #[test]
    fn counts_are_pluralized() {
        assert_eq!(count(1, "record", "records"), "1 record");
        assert_eq!(count(0, "record", "records"), "0 records");
    }
}
