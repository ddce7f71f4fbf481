//! The lexer for `.proto` files. The parser calls it to read words, names, numbers, strings and options.

use std::collections::BTreeMap;

use super::ast::{OptionDecl, OptionValue, ProtoError, is_dotted_name, is_identifier};
use super::{NAME_BYTES_MAX, NESTING_MAX};

pub(super) struct ProtoScanner<'a> {
    text: &'a str,
    /// The byte offset of the next token. The scanner has already skipped the whitespace and comments before
    /// that token.
    offset: usize,
}

/// Returns whether `byte` can be part of a word: a keyword, a dotted name or a number.
pub(super) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'+' | b'.')
}

impl<'a> ProtoScanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let mut scanner = Self { text, offset: 0 };
        scanner.advance(if text.starts_with('\u{feff}') { '\u{feff}'.len_utf8() } else { 0 });
        scanner
    }

    pub(super) fn offset(&self) -> usize {
        self.offset
    }

    fn rest(&self) -> &'a str {
        &self.text[self.offset..]
    }

    /// Skips a token of `length` bytes and the whitespace and comments after it. Stops before an unterminated
    /// comment, which `expected` then reports.
    fn advance(&mut self, length: usize) {
        self.offset += length;
        loop {
            self.offset = self.text.len() - self.rest().trim_ascii_start().len();
            let rest = self.rest();
            if rest.starts_with("//") {
                self.offset += rest.find(['\n', '\r']).unwrap_or(rest.len());
            } else if let Some(end) = rest.strip_prefix("/*").and_then(|comment| comment.find("*/")) {
                self.offset += end + "/**/".len();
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
    pub(super) fn peek_after_word(&self) -> Option<char> {
        let mut ahead = Self { text: self.text, offset: self.offset };
        ahead.advance(self.peek_word().len());
        ahead.peek()
    }

    pub(super) fn is_at_string(&self) -> bool {
        matches!(self.peek(), Some('"' | '\''))
    }

    pub(super) fn expected(&self, expectation: &str) -> ProtoError {
        let word = self.peek_word();
        let found = match self.peek() {
            None => "the end of the text".to_owned(),
            Some(_) if self.rest().starts_with("/*") => "a comment that never ends".to_owned(),
            Some(symbol) if word.is_empty() => format!("`{}`", symbol.escape_debug()),
            Some(_) => format!("`{word:.40}`"),
        };
        ProtoError::at(self.offset, format!("expected {expectation}, but found {found}"))
    }

    pub(super) fn consume(&mut self, symbol: char) -> bool {
        let is_next = self.peek() == Some(symbol);
        if is_next {
            self.advance(symbol.len_utf8());
        }
        is_next
    }

    pub(super) fn require(&mut self, symbol: char) -> Result<(), ProtoError> {
        if self.consume(symbol) { Ok(()) } else { Err(self.expected(&format!("`{symbol}`"))) }
    }

    pub(super) fn consume_word(&mut self, word: &str) -> bool {
        let is_next = self.peek_word() == word;
        if is_next {
            self.advance(word.len());
        }
        is_next
    }

    pub(super) fn read_identifier(&mut self, expectation: &str) -> Result<String, ProtoError> {
        let word = self.peek_word();
        if !is_identifier(word) {
            return Err(self.expected(expectation));
        }
        check_length(word, self.offset)?;
        self.advance(word.len());
        Ok(word.to_owned())
    }

    /// Reads a dotted name such as `.google.type.Date`. Allows whitespace around the dots, because formatters
    /// wrap long names there. `expectation` describes the name in the error message if none follows.
    pub(super) fn read_dotted_name(&mut self, expectation: &str) -> Result<String, ProtoError> {
        let start = self.offset;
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
            self.offset = start;
            return Err(self.expected(expectation));
        }
        check_length(name.trim_start_matches('.'), start)?;
        Ok(name)
    }

    /// Reads a decimal or hexadecimal integer. As in Confluent's registry, a leading zero does not make the
    /// number octal. `expectation` describes the number in the error message if none follows.
    pub(super) fn read_integer(&mut self, expectation: &str) -> Result<i32, ProtoError> {
        let word = self.peek_word();
        let number = match word.split_once(['x', 'X']) {
            Some(("0", digits)) => i32::from_str_radix(digits, 16).ok(),
            Some(("-0", digits)) => i32::from_str_radix(&format!("-{digits}"), 16).ok(),
            _ => word.parse().ok(),
        };
        let number = number.ok_or_else(|| self.expected(expectation))?;
        self.advance(word.len());
        Ok(number)
    }

    /// Reads a string literal, and concatenates it with the string literals that directly follow.
    pub(super) fn read_string(&mut self) -> Result<String, ProtoError> {
        if !self.is_at_string() {
            return Err(self.expected("a string in quotes"));
        }
        let mut string = String::new();
        while self.is_at_string() {
            let mut chars = self.rest().chars();
            let quote = chars.next();
            loop {
                match chars.next() {
                    None => return Err(ProtoError::at(self.offset, "this string never ends")),
                    Some('\\') => string.extend(unescape(&mut chars)),
                    character if character == quote => break,
                    Some(character) => string.push(character),
                }
            }
            self.advance(self.rest().len() - chars.as_str().len());
        }
        Ok(string)
    }

    /// Reads the options in brackets after a field, enum value or extension range. Returns an empty list if no
    /// bracket follows.
    pub(super) fn read_bracketed_options(&mut self) -> Result<Vec<OptionDecl>, ProtoError> {
        let mut options = Vec::new();
        if self.consume('[') {
            options.push(self.read_option()?);
            while self.consume(',') {
                options.push(self.read_option()?);
            }
            self.require(']')?;
        }
        Ok(options)
    }

    /// Reads an option assignment, `name = value`. Like Confluent's registry, does not check whether the option
    /// is declared.
    pub(super) fn read_option(&mut self) -> Result<OptionDecl, ProtoError> {
        const EXPECTATION: &str = "the name of an option";
        let is_custom = self.consume('(');
        let name = self.read_dotted_name(EXPECTATION)?;
        if is_custom {
            self.require(')')?;
        }
        let mut path = Vec::new();
        while self.consume('.') {
            if self.consume('(') {
                path.push(format!("({})", self.read_dotted_name(EXPECTATION)?));
                self.require(')')?;
                continue;
            }
            let word = self.peek_word();
            let names = word.strip_suffix('.').unwrap_or(word);
            if !names.split('.').all(is_identifier) {
                return Err(self.expected(EXPECTATION));
            }
            path.extend(names.split('.').map(str::to_owned));
            self.advance(names.len());
        }
        self.require('=')?;
        let value = self.read_value(path.len())?;
        Ok(OptionDecl { name, is_custom, path, value })
    }

    fn read_value(&mut self, depth: usize) -> Result<OptionValue, ProtoError> {
        if depth > NESTING_MAX {
            return Err(ProtoError::at(
                self.offset,
                format!("an option is nested more than {NESTING_MAX} deep"),
            ));
        }
        if self.is_at_string() {
            return Ok(OptionValue::Text(self.read_string()?));
        }
        if self.consume('{') {
            return self.read_map('}', depth);
        }
        if self.consume('<') {
            return self.read_map('>', depth);
        }
        if self.consume('[') {
            let mut items = Vec::new();
            while !self.consume(']') {
                items.push(self.read_value(depth + 1)?);
                if !self.consume(',') && self.peek() != Some(']') {
                    return Err(self.expected("`,` or `]`"));
                }
            }
            return Ok(OptionValue::List(items));
        }
        let word = self.peek_word();
        if word.is_empty() {
            return Err(self.expected("a value"));
        }
        self.advance(word.len());
        Ok(OptionValue::Literal(word.to_owned()))
    }

    /// Reads an option value that is a message in Protobuf's text format, up to the `closing` delimiter. The
    /// values of a repeated key are merged into one list. `depth` is the message's nesting level within the
    /// option, which `NESTING_MAX` limits.
    fn read_map(&mut self, closing: char, depth: usize) -> Result<OptionValue, ProtoError> {
        let mut entries: Vec<(String, OptionValue)> = Vec::new();
        let mut index_by_key = BTreeMap::new();
        while !self.consume(closing) {
            let key = self.read_key()?;
            if !matches!(self.peek(), Some('{' | '[' | '<')) {
                self.require(':')?;
            }
            let value = self.read_value(depth + 1)?;
            let index = *index_by_key.entry(key.clone()).or_insert(entries.len());
            if let Some((_, earlier)) = entries.get_mut(index) {
                let mut items = std::mem::replace(earlier, OptionValue::List(Vec::new())).into_items();
                items.extend(value.into_items());
                *earlier = OptionValue::List(items);
            } else {
                entries.push((key, value));
            }
            if !self.consume(',') {
                self.consume(';');
            }
        }
        Ok(OptionValue::Map(entries))
    }

    fn read_key(&mut self) -> Result<String, ProtoError> {
        if !self.consume('[') {
            return self.read_dotted_name("the name of a field");
        }
        let mut name = self.read_dotted_name("the name of an extension")?;
        if self.consume('/') {
            name = format!("{name}/{}", self.read_dotted_name("the name of a message")?);
        }
        self.require(']')?;
        Ok(format!("[{name}]"))
    }
}

pub(super) fn check_length(name: &str, offset: usize) -> Result<(), ProtoError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(ProtoError::at(
            offset,
            format!("the name `{name:.40}...` is longer than {NAME_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

/// Reads the escape sequence after a backslash. As in Confluent's registry, a numeric escape denotes a
/// character instead of a byte, and an unknown escape denotes the escaped character itself. Returns `None` if
/// the text ends after the backslash.
fn unescape(chars: &mut std::str::Chars<'_>) -> Option<char> {
    let rest = chars.as_str();
    let (digits, radix, digits_max) = match rest.strip_prefix(['x', 'X']) {
        Some(digits) => (digits, 16, 2),
        None => (rest, 8, 3),
    };
    let length = digits.chars().take(digits_max).take_while(|digit| digit.is_digit(radix)).count();
    if let Ok(code) = u32::from_str_radix(&digits[..length], radix) {
        *chars = digits[length..].chars();
        return char::from_u32(code);
    }
    Some(match chars.next()? {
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
