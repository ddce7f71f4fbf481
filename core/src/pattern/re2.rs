//! Rewrites a pattern of RE2 for the crate `regex`, which gives a meaning to some characters that are plain in RE2.
//!
//! | in RE2 | in `regex` |
//! | --- | --- |
//! | `[`, `&&`, `--` and `~~` in a class are characters | nested classes, and operations on sets |
//! | a `{` that begins no repetition is a character | an error |
//! | `\<` and `\>` are characters | boundaries of words |
//! | `\101` is octal | an error |
//! | `\w`, `\d` and `\s` are ASCII | Unicode |
//!
//! What is wrong in both is passed on, so that `regex` says what is wrong.

/// The same pattern in the syntax of `regex`.
pub(super) fn translate(pattern: &str) -> String {
    let (mut rest, mut translated) = (Rest(pattern), String::new());
    while let Some(character) = rest.take() {
        match character {
            '\\' if rest.skip("Q") => {
                let quoted;
                (quoted, rest.0) = rest.0.split_once("\\E").unwrap_or((rest.0, ""));
                translated.push_str(&regex::escape(quoted));
            }
            '\\' => translated.push_str(&rest.escape().text()),
            '[' => translated.push_str(&rest.class()),
            '{' if !rest.is_repetition() => translated.push_str("\\{"),
            // Nobody asks for groups by name, and RE2 takes names that `regex` does not.
            '(' if rest.skip_group_name() => translated.push_str("(?:"),
            other => translated.push(other),
        }
    }
    translated
}

/// A character or an escape.
enum Item {
    Character(char),
    /// Many characters, in the syntax of `regex`. A hyphen behind them begins no range.
    Class(String),
    /// An escape that means the same to `regex`.
    Other(String),
}

impl Item {
    /// As it is written for `regex`, inside or outside of a class.
    fn text(self) -> String {
        match self {
            Self::Character(character) => format!("\\x{{{:x}}}", u32::from(character)),
            Self::Class(text) | Self::Other(text) => text,
        }
    }
}

/// What is not translated yet.
struct Rest<'a>(&'a str);

impl<'a> Rest<'a> {
    fn take(&mut self) -> Option<char> {
        let character = self.0.chars().next()?;
        self.0 = &self.0[character.len_utf8()..];
        Some(character)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.0.strip_prefix(prefix).inspect(|rest| self.0 = rest).is_some()
    }

    /// Takes `open`, a word and `close`, if all three come next. Returns the word.
    fn enclosed(&mut self, open: &str, close: &str) -> Option<&'a str> {
        let inner = self.0.strip_prefix(open)?;
        let is_of_word = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '^';
        let after = inner.trim_start_matches(is_of_word);
        self.0 = after.strip_prefix(close)?;
        Some(&inner[..inner.len() - after.len()])
    }

    fn skip_group_name(&mut self) -> bool {
        self.enclosed("?P<", ">").or_else(|| self.enclosed("?<", ">")).is_some()
    }

    /// Whether `n}`, `n,}` or `n,m}` comes next.
    fn is_repetition(&self) -> bool {
        let is_digit = |c: char| c.is_ascii_digit();
        let after_min = self.0.trim_start_matches(is_digit);
        let after_max = after_min.strip_prefix(',').map_or(after_min, |max| max.trim_start_matches(is_digit));
        self.0.starts_with(is_digit) && after_max.starts_with('}')
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Item {
        let class = |text: &str| Item::Class(text.to_owned());
        let Some(letter) = self.take() else { return Item::Other("\\".to_owned()) };
        match letter {
            'w' => class("[0-9A-Za-z_]"),
            'W' => class("[^0-9A-Za-z_]"),
            'd' => class("[0-9]"),
            'D' => class("[^0-9]"),
            's' => class(r"[\t\n\f\r\x20]"),
            'S' => class(r"[^\t\n\f\r\x20]"),
            'p' | 'P' => self.unicode_class(letter == 'P'),
            'x' => match self.enclosed("{", "}") {
                Some(digits) => Item::Other(format!("\\x{{{digits}}}")),
                None => Item::Other(format!(
                    "\\x{}",
                    String::from_iter([self.take(), self.take()].into_iter().flatten())
                )),
            },
            // A single digit other than 0 is a back-reference.
            '0'..='7' if letter == '0' || self.0.starts_with(|c: char| c.is_digit(8)) => self.octal(letter),
            _ if letter.is_ascii_alphanumeric() => Item::Other(format!("\\{letter}")),
            _ => Item::Character(letter),
        }
    }

    /// Reads up to two more digits.
    fn octal(&mut self, first: char) -> Item {
        let more = self.0.chars().take(2).take_while(|c| c.is_digit(8)).count();
        let digits;
        (digits, self.0) = self.0.split_at(more);
        let code = u32::from_str_radix(&format!("{first}{digits}"), 8).expect("they are octal digits");
        Item::Character(char::from_u32(code).expect("three octal digits are below the surrogates"))
    }

    /// Reads `L`, `{Greek}` or `{^Greek}`.
    fn unicode_class(&mut self, is_negated: bool) -> Item {
        let (name, is_negated) = match self.enclosed("{", "}") {
            Some(name) => (name.trim_start_matches('^').to_owned(), is_negated != name.starts_with('^')),
            None => (String::from_iter(self.take()), is_negated),
        };
        Item::Class(format!("\\{}{{{name}}}", if is_negated { 'P' } else { 'p' }))
    }

    /// Reads what follows a `[`, up to its `]`.
    fn class(&mut self) -> String {
        let mut class = String::from(if self.skip("^") { "[^" } else { "[" });
        // A `]` in the first place is a character.
        let mut is_first = true;
        loop {
            if !is_first && self.skip("]") {
                return class + "]";
            }
            is_first = false;
            if let Some(name) = self.enclosed("[:", ":]") {
                class.push_str(&format!("[:{name}:]"));
                continue;
            }
            let Some(low) = self.class_item() else { return class };
            let is_range = !matches!(low, Item::Class(_)) && !self.0.starts_with("-]") && self.skip("-");
            class.push_str(&low.text());
            if is_range {
                class.push('-');
                class.extend(self.class_item().map(Item::text));
            }
        }
    }

    fn class_item(&mut self) -> Option<Item> {
        Some(match self.take()? {
            '\\' => self.escape(),
            other => Item::Character(other),
        })
    }
}
