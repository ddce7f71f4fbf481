//! The lexer for `.proto` files. The parser calls it to read words, names, numbers, strings and options.

use std::collections::BTreeMap;

use super::ast::{Mistake, Setting, Value, is_dotted_name, is_identifier};
use super::{NAME_BYTES_MAX, NESTING_MAX};

pub(super) struct Scanner<'a> {
    text: &'a str,
    /// The byte offset of the next token. The scanner has already skipped the whitespace and comments before
    /// that token.
    at: usize,
}

/// Returns whether `byte` can be part of a word: a keyword, a dotted name or a number.
pub(super) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'+' | b'.')
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let mut scanner = Self { text, at: 0 };
        scanner.advance(if text.starts_with('\u{feff}') { '\u{feff}'.len_utf8() } else { 0 });
        scanner
    }

    pub(super) fn offset(&self) -> usize {
        self.at
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Skips a token of `length` bytes and the whitespace and comments after it. Stops before an unterminated
    /// comment, which `expected` then reports.
    fn advance(&mut self, length: usize) {
        self.at += length;
        loop {
            self.at = self.text.len() - self.rest().trim_ascii_start().len();
            let rest = self.rest();
            if rest.starts_with("//") {
                self.at += rest.find(['\n', '\r']).unwrap_or(rest.len());
            } else if let Some(end) = rest.strip_prefix("/*").and_then(|comment| comment.find("*/")) {
                self.at += end + "/**/".len();
            } else {
                return;
            }
        }
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    /// Returns the next word (a keyword, name or number) without consuming it. The result is empty if the next
    /// token is not a word.
    pub(super) fn peek_word(&self) -> &'a str {
        let rest = self.rest();
        &rest[..rest.bytes().take_while(|&byte| is_word_byte(byte)).count()]
    }

    /// Returns the first character of the token after the next word. The parser uses it to distinguish a
    /// keyword from a name with the same spelling.
    pub(super) fn peek_behind_word(&self) -> Option<char> {
        let mut ahead = Self { text: self.text, at: self.at };
        ahead.advance(self.peek_word().len());
        ahead.peek()
    }

    pub(super) fn is_at_string(&self) -> bool {
        matches!(self.peek(), Some('"' | '\''))
    }

    pub(super) fn expected(&self, what: &str) -> Mistake {
        let word = self.peek_word();
        let found = match self.peek() {
            None => "the end of the text".to_owned(),
            Some(_) if self.rest().starts_with("/*") => "a comment that never ends".to_owned(),
            Some(sign) if word.is_empty() => format!("`{}`", sign.escape_debug()),
            Some(_) => format!("`{word:.40}`"),
        };
        Mistake::at(self.at, format!("expected {what}, but found {found}"))
    }

    pub(super) fn take(&mut self, sign: char) -> bool {
        let is_next = self.peek() == Some(sign);
        if is_next {
            self.advance(sign.len_utf8());
        }
        is_next
    }

    pub(super) fn require(&mut self, sign: char) -> Result<(), Mistake> {
        if self.take(sign) { Ok(()) } else { Err(self.expected(&format!("`{sign}`"))) }
    }

    pub(super) fn take_word(&mut self, word: &str) -> bool {
        let is_next = self.peek_word() == word;
        if is_next {
            self.advance(word.len());
        }
        is_next
    }

    pub(super) fn identifier(&mut self, what: &str) -> Result<String, Mistake> {
        let word = self.peek_word();
        if !is_identifier(word) {
            return Err(self.expected(what));
        }
        check_length(word, self.at)?;
        self.advance(word.len());
        Ok(word.to_owned())
    }

    /// Reads a dotted name such as `.google.type.Date`. Allows whitespace around the dots, because formatters
    /// wrap long names there.
    pub(super) fn dotted_name(&mut self, what: &str) -> Result<String, Mistake> {
        let start = self.at;
        let mut name = String::new();
        loop {
            let word = self.peek_word();
            let continues = name.is_empty() || name.ends_with('.') || word.starts_with('.');
            if word.is_empty() || !continues {
                break;
            }
            name.push_str(word);
            self.advance(word.len());
        }
        if !is_dotted_name(&name) {
            self.at = start;
            return Err(self.expected(what));
        }
        check_length(name.trim_start_matches('.'), start)?;
        Ok(name)
    }

    /// Reads a decimal or hexadecimal integer. As in Confluent's registry, a leading zero does not make the
    /// number octal.
    pub(super) fn integer(&mut self, what: &str) -> Result<i32, Mistake> {
        let word = self.peek_word();
        let number = match word.split_once(['x', 'X']) {
            Some(("0", digits)) => i32::from_str_radix(digits, 16).ok(),
            Some(("-0", digits)) => i32::from_str_radix(&format!("-{digits}"), 16).ok(),
            _ => word.parse().ok(),
        };
        let number = number.ok_or_else(|| self.expected(what))?;
        self.advance(word.len());
        Ok(number)
    }

    /// Reads a string literal, and concatenates it with the string literals that directly follow.
    pub(super) fn string(&mut self) -> Result<String, Mistake> {
        if !self.is_at_string() {
            return Err(self.expected("a string in quotes"));
        }
        let mut string = String::new();
        while self.is_at_string() {
            let mut letters = self.rest().chars();
            let quote = letters.next();
            loop {
                match letters.next() {
                    None => return Err(Mistake::at(self.at, "this string never ends")),
                    Some('\\') => string.extend(unescape(&mut letters)),
                    letter if letter == quote => break,
                    Some(letter) => string.push(letter),
                }
            }
            self.advance(self.rest().len() - letters.as_str().len());
        }
        Ok(string)
    }

    /// Reads the options in brackets after a field, enum value or extension range. Returns an empty list if no
    /// bracket follows.
    pub(super) fn bracketed_options(&mut self) -> Result<Vec<Setting>, Mistake> {
        let mut options = Vec::new();
        if self.take('[') {
            options.push(self.option()?);
            while self.take(',') {
                options.push(self.option()?);
            }
            self.require(']')?;
        }
        Ok(options)
    }

    /// Reads an option assignment, `name = value`. Like Confluent's registry, does not check whether the option
    /// is declared.
    pub(super) fn option(&mut self) -> Result<Setting, Mistake> {
        const WHAT: &str = "the name of an option";
        let is_custom = self.take('(');
        let name = self.dotted_name(WHAT)?;
        if is_custom {
            self.require(')')?;
        }
        let mut path = Vec::new();
        while self.take('.') {
            if self.take('(') {
                path.push(format!("({})", self.dotted_name(WHAT)?));
                self.require(')')?;
                continue;
            }
            let word = self.peek_word();
            let names = word.strip_suffix('.').unwrap_or(word);
            if !names.split('.').all(is_identifier) {
                return Err(self.expected(WHAT));
            }
            path.extend(names.split('.').map(str::to_owned));
            self.advance(names.len());
        }
        self.require('=')?;
        let value = self.value(path.len())?;
        Ok(Setting { name, is_custom, path, value })
    }

    fn value(&mut self, depth: usize) -> Result<Value, Mistake> {
        if depth > NESTING_MAX {
            return Err(Mistake::at(self.at, format!("an option is nested more than {NESTING_MAX} deep")));
        }
        if self.is_at_string() {
            return Ok(Value::Text(self.string()?));
        }
        if self.take('{') {
            return self.map('}', depth);
        }
        if self.take('<') {
            return self.map('>', depth);
        }
        if self.take('[') {
            let mut items = Vec::new();
            while !self.take(']') {
                items.push(self.value(depth + 1)?);
                if !self.take(',') && self.peek() != Some(']') {
                    return Err(self.expected("`,` or `]`"));
                }
            }
            return Ok(Value::List(items));
        }
        let word = self.peek_word();
        if word.is_empty() {
            return Err(self.expected("a value"));
        }
        self.advance(word.len());
        Ok(Value::Word(word.to_owned()))
    }

    /// Reads a message in Protobuf's text format, up to the `closing` delimiter. The values of a repeated key
    /// are merged into one list.
    fn map(&mut self, closing: char, depth: usize) -> Result<Value, Mistake> {
        let mut entries: Vec<(String, Value)> = Vec::new();
        let mut places = BTreeMap::new();
        while !self.take(closing) {
            let key = self.key()?;
            if !matches!(self.peek(), Some('{' | '[' | '<')) {
                self.require(':')?;
            }
            let value = self.value(depth + 1)?;
            let place = *places.entry(key.clone()).or_insert(entries.len());
            if let Some((_, earlier)) = entries.get_mut(place) {
                let mut items = std::mem::replace(earlier, Value::List(Vec::new())).into_items();
                items.extend(value.into_items());
                *earlier = Value::List(items);
            } else {
                entries.push((key, value));
            }
            if !self.take(',') {
                self.take(';');
            }
        }
        Ok(Value::Map(entries))
    }

    fn key(&mut self) -> Result<String, Mistake> {
        if !self.take('[') {
            return self.dotted_name("the name of a field");
        }
        let mut name = self.dotted_name("the name of an extension")?;
        if self.take('/') {
            name = format!("{name}/{}", self.dotted_name("the name of a message")?);
        }
        self.require(']')?;
        Ok(format!("[{name}]"))
    }
}

pub(super) fn check_length(name: &str, at: usize) -> Result<(), Mistake> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Mistake::at(
            at,
            format!("the name `{name:.40}...` is longer than {NAME_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

/// Reads the escape sequence after a backslash. As in Confluent's registry, a numeric escape denotes a
/// character instead of a byte, and an unknown escape denotes the escaped character itself.
fn unescape(letters: &mut std::str::Chars<'_>) -> Option<char> {
    let rest = letters.as_str();
    let (digits, radix, digits_max) = match rest.strip_prefix(['x', 'X']) {
        Some(digits) => (digits, 16, 2),
        None => (rest, 8, 3),
    };
    let length = digits.chars().take(digits_max).take_while(|digit| digit.is_digit(radix)).count();
    if let Ok(code) = u32::from_str_radix(&digits[..length], radix) {
        *letters = digits[length..].chars();
        return char::from_u32(code);
    }
    Some(match letters.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        other => other,
    })
}
