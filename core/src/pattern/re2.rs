//! Translates an RE2 pattern for the `regex` crate, which gives a special meaning to some characters that are
//! literal in RE2.
//!
//! | in RE2 | in `regex` |
//! | --- | --- |
//! | `[`, `&&`, `--` and `~~` in a class are literals | nested classes and set operations |
//! | a `{` that starts no repetition is a literal | an error |
//! | `\<` and `\>` are literals | word boundaries |
//! | `\101` is octal | an error |
//! | `\w`, `\d` and `\s` are ASCII | Unicode |
//!
//! Constructs that are invalid in both syntaxes pass through, so that `regex` reports the error.

/// Translates an RE2 pattern into the syntax of the `regex` crate.
pub(super) fn translate(pattern: &str) -> String {
    let (mut rest, mut translated) = (PatternCursor(pattern), String::new());
    while let Some(character) = rest.next_char() {
        match character {
            '\\' if rest.skip("Q") => {
                let quoted;
                (quoted, rest.0) = rest.0.split_once("\\E").unwrap_or((rest.0, ""));
                translated.push_str(&regex::escape(quoted));
            }
            '\\' => translated.push_str(&rest.read_escape().into_regex_syntax()),
            '[' => translated.push_str(&rest.read_class()),
            '{' if !rest.is_repetition() => translated.push_str("\\{"),
            // Drop the group name: no caller looks groups up by name, and RE2 accepts names that `regex`
            // rejects.
            '(' if rest.skip_group_name() => translated.push_str("(?:"),
            other => translated.push(other),
        }
    }
    translated
}

/// One literal character or escape sequence of an RE2 pattern.
enum PatternToken {
    Character(char),
    /// A character class such as `\d`, already in `regex` syntax. A hyphen after a class does not start a
    /// range.
    Class(String),
    /// An escape sequence that is passed to the `regex` crate unchanged, because it has the same meaning there
    /// as in RE2 or is invalid.
    Other(String),
}

impl PatternToken {
    /// Renders the token in `regex` syntax, in the same form inside and outside a character class. A literal
    /// becomes a hexadecimal escape, so that it is never a metacharacter. `Other` is returned unchanged, and may
    /// be invalid.
    fn into_regex_syntax(self) -> String {
        match self {
            Self::Character(character) => format!("\\x{{{:x}}}", u32::from(character)),
            Self::Class(text) | Self::Other(text) => text,
        }
    }
}

/// A cursor over the part of the RE2 pattern that has not been translated yet.
struct PatternCursor<'a>(&'a str);

impl<'a> PatternCursor<'a> {
    fn next_char(&mut self) -> Option<char> {
        let character = self.0.chars().next()?;
        self.0 = &self.0[character.len_utf8()..];
        Some(character)
    }

    /// Consumes `prefix` if the remaining input starts with it, and returns whether it did.
    fn skip(&mut self, prefix: &str) -> bool {
        self.0.strip_prefix(prefix).inspect(|rest| self.0 = rest).is_some()
    }

    /// Consumes `open`, a name and `close` from the input, and returns the name. The name consists of zero or
    /// more ASCII letters, digits, `_` and `^`. Returns `None` and consumes nothing if the input does not start
    /// with that sequence.
    fn read_delimited_name(&mut self, open: &str, close: &str) -> Option<&'a str> {
        let inner = self.0.strip_prefix(open)?;
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '^';
        let after = inner.trim_start_matches(is_name_char);
        self.0 = after.strip_prefix(close)?;
        Some(&inner[..inner.len() - after.len()])
    }

    fn skip_group_name(&mut self) -> bool {
        self.read_delimited_name("?P<", ">").or_else(|| self.read_delimited_name("?<", ">")).is_some()
    }

    /// Returns whether the input after a `{` completes a repetition: `n}`, `n,}` or `n,m}`.
    fn is_repetition(&self) -> bool {
        let is_digit = |c: char| c.is_ascii_digit();
        let after_min = self.0.trim_start_matches(is_digit);
        let after_max = after_min.strip_prefix(',').map_or(after_min, |max| max.trim_start_matches(is_digit));
        self.0.starts_with(is_digit) && after_max.starts_with('}')
    }

    /// Parses the escape sequence that follows a backslash.
    fn read_escape(&mut self) -> PatternToken {
        let class = |text: &str| PatternToken::Class(text.to_owned());
        let Some(escaped_char) = self.next_char() else { return PatternToken::Other("\\".to_owned()) };
        match escaped_char {
            'w' => class("[0-9A-Za-z_]"),
            'W' => class("[^0-9A-Za-z_]"),
            'd' => class("[0-9]"),
            'D' => class("[^0-9]"),
            's' => class(r"[\t\n\f\r\x20]"),
            'S' => class(r"[^\t\n\f\r\x20]"),
            'p' | 'P' => self.read_unicode_class(escaped_char == 'P'),
            'x' => match self.read_delimited_name("{", "}") {
                Some(digits) => PatternToken::Other(format!("\\x{{{digits}}}")),
                None => PatternToken::Other(format!(
                    "\\x{}",
                    String::from_iter([self.next_char(), self.next_char()].into_iter().flatten())
                )),
            },
            // A single digit other than 0 would be a back-reference, so it is not parsed as octal.
            '0'..='7' if escaped_char == '0' || self.0.starts_with(|c: char| c.is_digit(8)) => {
                self.read_octal(escaped_char)
            }
            _ if escaped_char.is_ascii_alphanumeric() => PatternToken::Other(format!("\\{escaped_char}")),
            _ => PatternToken::Character(escaped_char),
        }
    }

    /// Parses an octal escape that starts with the digit `first`, consuming up to two more digits.
    fn read_octal(&mut self, first: char) -> PatternToken {
        let extra_digits = self.0.chars().take(2).take_while(|c| c.is_digit(8)).count();
        let digits;
        (digits, self.0) = self.0.split_at(extra_digits);
        let code = u32::from_str_radix(&format!("{first}{digits}"), 8).expect("the digits are octal");
        PatternToken::Character(char::from_u32(code).expect("three octal digits are below the surrogates"))
    }

    /// Parses the name of a Unicode class after `\p` or `\P`: `L`, `{Greek}` or `{^Greek}`.
    fn read_unicode_class(&mut self, is_negated: bool) -> PatternToken {
        let (name, is_negated) = match self.read_delimited_name("{", "}") {
            Some(name) => (name.trim_start_matches('^').to_owned(), is_negated != name.starts_with('^')),
            None => (String::from_iter(self.next_char()), is_negated),
        };
        PatternToken::Class(format!("\\{}{{{name}}}", if is_negated { 'P' } else { 'p' }))
    }

    /// Translates a bracketed character class, from after its `[` through its closing `]`.
    fn read_class(&mut self) -> String {
        let mut class = String::from(if self.skip("^") { "[^" } else { "[" });
        // A `]` in the first position is a literal.
        let mut is_first = true;
        loop {
            if !is_first && self.skip("]") {
                return class + "]";
            }
            is_first = false;
            if let Some(name) = self.read_delimited_name("[:", ":]") {
                class.push_str(&format!("[:{name}:]"));
                continue;
            }
            let Some(low) = self.read_class_token() else { return class };
            let is_range =
                !matches!(low, PatternToken::Class(_)) && !self.0.starts_with("-]") && self.skip("-");
            class.push_str(&low.into_regex_syntax());
            if is_range {
                class.push('-');
                class.extend(self.read_class_token().map(PatternToken::into_regex_syntax));
            }
        }
    }

    fn read_class_token(&mut self) -> Option<PatternToken> {
        Some(match self.next_char()? {
            '\\' => self.read_escape(),
            other => PatternToken::Character(other),
        })
    }
}
