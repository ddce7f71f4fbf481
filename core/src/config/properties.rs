//! A parser for Java's `.properties` format, which Kafka's configuration files use: one setting per line, with
//! escapes and continuation lines.

/// The error for an entry of a `.properties` file that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The 1-based number of the line on which the invalid entry starts.
    pub line: usize,
    /// The description of the syntax error.
    pub message: &'static str,
}

/// Parses all entries of a Java `.properties` file, in file order, as `(line number, name, value)`. Duplicates
/// are included; the caller should let the last entry of a name take precedence. Fails on an invalid `\u`
/// escape.
pub fn parse(text: &str) -> Result<Vec<(usize, String, String)>, SyntaxError> {
    let mut entries = Vec::new();
    // The current entry, joined across continuation lines, and the line on which it started.
    let (mut entry, mut start_line) = (String::new(), 0);
    let mut finish_entry = |entry: &mut String, line: usize| -> Result<(), SyntaxError> {
        let (name, value) = split_entry(entry);
        let unescape = |text| unescape(text).map_err(|message| SyntaxError { line, message });
        entries.push((line, unescape(name)?, unescape(value)?));
        entry.clear();
        Ok(())
    };
    for (line, number) in lines(text).zip(1..) {
        let line = line.trim_start_matches(WHITESPACE);
        if entry.is_empty() {
            // A line can be a comment only at the start of an entry, not after a continuation.
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            start_line = number;
        }
        entry.push_str(line);
        if has_continuation(line) {
            entry.pop();
        } else {
            finish_entry(&mut entry, start_line)?;
        }
    }
    if !entry.is_empty() {
        finish_entry(&mut entry, start_line)?;
    }
    Ok(entries)
}

/// Splits `text` into lines, which end with a line feed, a carriage return, or both.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let Some(end) = text.find(['\n', '\r']) else { return rest.take() };
        let (line, tail) = text.split_at(end);
        rest = Some(tail.strip_prefix("\r\n").unwrap_or(&tail[1..]));
        Some(line)
    })
}

const WHITESPACE: [char; 3] = [' ', '\t', '\x0c'];

/// Returns whether the entry continues on the next line, that is, whether `line` ends with an odd number of
/// backslashes.
fn has_continuation(line: &str) -> bool {
    line.bytes().rev().take_while(|b| *b == b'\\').count() % 2 == 1
}

/// Splits an entry into name and value at the first unescaped `=`, `:` or whitespace. Whitespace around the
/// separator is dropped.
fn split_entry(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let is_separator = !escaped && (c == '=' || c == ':' || WHITESPACE.contains(&c));
        escaped = c == '\\' && !escaped;
        is_separator
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(WHITESPACE);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, rest.trim_start_matches(WHITESPACE))
}

fn unescape(text: &str) -> Result<String, &'static str> {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    // Pending UTF-16 code units: Java escapes a character outside the Basic Multilingual Plane as a surrogate
    // pair.
    let mut units: Vec<u16> = Vec::new();
    while let Some(c) = chars.next() {
        let escape = if c == '\\' { chars.next() } else { None };
        if escape == Some('u') {
            let digits: String = chars.by_ref().take(4).collect();
            let unit = u16::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 4);
            units.push(unit.ok_or("\\u wants four hexadecimal digits")?);
            continue;
        }
        flush_code_units(&mut units, &mut plain)?;
        match (c, escape) {
            ('\\', Some('t')) => plain.push('\t'),
            ('\\', Some('n')) => plain.push('\n'),
            ('\\', Some('r')) => plain.push('\r'),
            ('\\', Some('f')) => plain.push('\x0c'),
            ('\\', Some(other)) => plain.push(other),
            ('\\', None) => {}
            (c, _) => plain.push(c),
        }
    }
    flush_code_units(&mut units, &mut plain)?;
    Ok(plain)
}

fn flush_code_units(units: &mut Vec<u16>, plain: &mut String) -> Result<(), &'static str> {
    for c in char::decode_utf16(units.drain(..)) {
        plain.push(c.map_err(|_| "\\u names half a character")?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        parse(text).expect("legal").into_iter().map(|(_, name, value)| (name, value)).collect()
    }

    #[test]
    fn parsing_follows_java_rules() {
        let cases = [
            ("a=b", ("a", "b")),
            ("  a = b ", ("a", "b ")),
            ("a:b", ("a", "b")),
            ("a b=c", ("a", "b=c")),
            ("a", ("a", "")),
            ("a=", ("a", "")),
            ("a\\ b\\==c", ("a b=", "c")),
            ("a=b\\\n   c", ("a", "bc")),
            ("a=b\\\\", ("a", "b\\")),
            ("a=b\\", ("a", "b")),
            ("a=\\t\\u00e9\\q", ("a", "\téq")),
            ("a=\\ud83d\\ude00!", ("a", "😀!")),
            ("listeners=PLAINTEXT://:9092", ("listeners", "PLAINTEXT://:9092")),
            ("a=b#c", ("a", "b#c")),
            ("a=b\r\n", ("a", "b")),
            ("a=b\\\r\n  c", ("a", "bc")),
            ("a=b\\\r  c\r", ("a", "bc")),
            ("\\\n# no entry\na=b", ("a", "b")),
            ("a: =b", ("a", "=b")),
        ];
        for (text, (name, value)) in cases {
            assert_eq!(pairs(text), [(name.to_owned(), value.to_owned())], "{text:?}");
        }
        assert_eq!(pairs("# a=b\n! c=d\n\n   \n"), []);
        let two = [("a", "b"), ("c", "d")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        for text in ["a=b\rc=d", "a=b\r\nc=d\n", "a=b\\\n\nc=d"] {
            assert_eq!(pairs(text), two, "{text:?}");
        }
        assert_eq!(pairs("# a\\\nb=c"), [("b".to_owned(), "c".to_owned())], "comments do not continue");
    }

    #[test]
    fn errors_report_their_line_number() {
        for bad in ["a=b\n\nc=\\u12", "a=b\n\nc=\\uzzzz", "a=b\n\nc=\\ud83d"] {
            assert_eq!(parse(bad).map_err(|error| error.line), Err(3), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in "[ \\\\=:#!a-c\\nu0-9\\t]{0,60}") {
            let _ = parse(&text);
        }

        #[test]
        fn escaped_text_round_trips(name in "[a-z=: .#]{1,10}", value in "\\PC{0,20}") {
            let escape = |text: &str| -> String {
                let escaped = |c: char| !c.is_ascii_alphanumeric() && c.is_ascii();
                text.chars().flat_map(|c| escaped(c).then_some('\\').into_iter().chain([c])).collect()
            };
            let text = format!("{}={}", escape(&name), escape(&value));
            prop_assert_eq!(pairs(&text), [(name, value)]);
        }
    }
}
