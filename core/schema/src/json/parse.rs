//! A recursive-descent JSON parser that records the position of each value.

use super::{Json, JsonNumber, JsonObject, JsonValue, number};
use crate::limits::DEPTH_MAX;
use crate::{SchemaError, TextPosition};

/// The maximum length of a number's text in bytes, the same as in Java's Jackson library. Also bounds the cost
/// of arithmetic on the digits.
const NUMBER_BYTES_MAX: usize = 1_000;

/// The extensions to standard JSON that the parser accepts.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyntaxExtensions {
    /// Whether to allow `// ...` and `/* ... */` comments.
    pub comments: bool,
    /// Whether to ignore any text after the first value.
    pub trailing_text: bool,
}

/// Parses one standard JSON value. Skips a leading byte order mark.
pub fn parse(text: &str) -> Result<Json, SchemaError> {
    parse_with(text, SyntaxExtensions::default())
}

/// Parses one JSON value, allowing the extensions in `syntax`.
pub fn parse_with(text: &str, syntax: SyntaxExtensions) -> Result<Json, SchemaError> {
    let rest = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut parser = JsonParser { rest, position: TextPosition::START, syntax };
    let json = parser.parse_value(0)?;
    if !syntax.trailing_text {
        parser.skip_whitespace()?;
        if !parser.rest.is_empty() {
            return Err(parser.expected_error("the end of the text"));
        }
    }
    Ok(json)
}

struct JsonParser<'a> {
    rest: &'a str,
    /// The position of the first unparsed character.
    position: TextPosition,
    syntax: SyntaxExtensions,
}

impl<'a> JsonParser<'a> {
    fn parse_value(&mut self, depth: usize) -> Result<Json, SchemaError> {
        self.skip_whitespace()?;
        let position = self.position;
        let value = match self.peek() {
            Some(b'[' | b'{') if depth == DEPTH_MAX => Err(self.too_deep_error()),
            Some(b'[') => self.parse_array(depth + 1),
            Some(b'{') => self.parse_object(depth + 1),
            _ => self.parse_scalar(),
        };
        value.map(|value| Json { value, position })
    }

    fn parse_array(&mut self, depth: usize) -> Result<JsonValue, SchemaError> {
        let mut items = Vec::new();
        let mut closed = self.open_container(b']')?;
        while !closed {
            items.push(self.parse_value(depth)?);
            closed = self.consume_comma_or_close(b']')?;
        }
        Ok(JsonValue::Array(items))
    }

    fn parse_object(&mut self, depth: usize) -> Result<JsonValue, SchemaError> {
        let mut object = JsonObject::default();
        let mut closed = self.open_container(b'}')?;
        while !closed {
            let key = self.parse_key()?;
            object.insert(key, self.parse_value(depth)?);
            closed = self.consume_comma_or_close(b'}')?;
        }
        Ok(JsonValue::Object(object))
    }

    /// Consumes the opening bracket of an array or object. Returns `true` if the closing bracket follows
    /// immediately, and consumes that too.
    fn open_container(&mut self, close: u8) -> Result<bool, SchemaError> {
        self.advance(1);
        self.consume_if(close)
    }

    /// Consumes the comma or closing bracket after an item or member. Returns `true` for the closing bracket.
    fn consume_comma_or_close(&mut self, close: u8) -> Result<bool, SchemaError> {
        if self.consume_if(close)? {
            return Ok(true);
        }
        let comma = self.position;
        if !self.consume_if(b',')? {
            return Err(self.expected_error(&format!("`,` or `{}`", char::from(close))));
        }
        if self.consume_if(close)? {
            return Err(SchemaError::at(
                comma,
                format!("JSON allows no comma before `{}`", char::from(close)),
            ));
        }
        Ok(false)
    }

    fn parse_key(&mut self) -> Result<String, SchemaError> {
        if self.peek() != Some(b'"') {
            return Err(self.expected_error("a key in double quotes"));
        }
        let key = self.parse_string()?;
        if !self.consume_if(b':')? {
            return Err(self.expected_error("`:`"));
        }
        Ok(key)
    }

    fn parse_scalar(&mut self) -> Result<JsonValue, SchemaError> {
        match self.peek() {
            Some(b'"') => return self.parse_string().map(JsonValue::String),
            Some(b'-' | b'0'..=b'9') => return self.parse_number(),
            _ => {}
        }
        for (literal, value) in
            [("null", JsonValue::Null), ("true", JsonValue::Bool(true)), ("false", JsonValue::Bool(false))]
        {
            if self.rest.starts_with(literal) {
                self.advance(literal.len());
                return Ok(value);
            }
        }
        Err(self.expected_error("a JSON value"))
    }

    fn parse_number(&mut self) -> Result<JsonValue, SchemaError> {
        match number::number_length(self.rest.as_bytes()) {
            Some(length) if length <= NUMBER_BYTES_MAX => {
                Ok(JsonValue::Number(JsonNumber(self.advance(length).to_owned())))
            }
            Some(_) => Err(SchemaError::at(
                self.position,
                format!("the number has more than {NUMBER_BYTES_MAX} digits"),
            )),
            None => Err(SchemaError::at(self.position, "the number has a leading zero or lacks a digit")),
        }
    }

    fn parse_string(&mut self) -> Result<String, SchemaError> {
        let start = self.position;
        self.advance(1);
        let mut text = String::new();
        loop {
            let Some(plain_len) = self.rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..0x20))
            else {
                return Err(SchemaError::at(start, "the string has no closing quote"));
            };
            text.push_str(self.advance(plain_len));
            match self.peek() {
                Some(b'"') => {
                    self.advance(1);
                    return Ok(text);
                }
                Some(b'\\') => text.push(self.parse_escape()?),
                _ => {
                    let message = "a string must write a line break, tab or control character as an escape, such as \\n";
                    return Err(SchemaError::at(self.position, message));
                }
            }
        }
    }

    fn parse_escape(&mut self) -> Result<char, SchemaError> {
        let character = match self.rest.as_bytes().get(1) {
            Some(b'u') => return self.parse_unicode_escape(),
            Some(&byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            _ => {
                return Err(SchemaError::at(
                    self.position,
                    "JSON has no such escape: write a backslash as \\\\",
                ));
            }
        };
        self.advance(2);
        Ok(character)
    }

    fn parse_unicode_escape(&mut self) -> Result<char, SchemaError> {
        let start = self.position;
        let first = self
            .parse_code_unit()
            .ok_or_else(|| SchemaError::at(start, "\\u needs four hexadecimal digits"))?;
        if let Some(character) = char::from_u32(first.into()) {
            return Ok(character);
        }
        let pair = self.parse_code_unit().and_then(|second| char::decode_utf16([first, second]).next()?.ok());
        pair.ok_or_else(|| SchemaError::at(start, "the escape is half of a surrogate pair"))
    }

    fn parse_code_unit(&mut self) -> Option<u16> {
        let digits = self.rest.strip_prefix("\\u")?.get(..4)?;
        if !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        self.advance(6);
        u16::from_str_radix(digits, 16).ok()
    }

    fn skip_whitespace(&mut self) -> Result<(), SchemaError> {
        loop {
            let length = match self.rest.as_bytes() {
                [b' ' | b'\t' | b'\n' | b'\r', ..] => 1,
                [b'/', b'/', ..] if self.syntax.comments => {
                    self.rest.find(['\n', '\r']).unwrap_or(self.rest.len())
                }
                [b'/', b'*', ..] if self.syntax.comments => match self.rest[2..].find("*/") {
                    Some(body_len) => body_len + 4,
                    None => return Err(SchemaError::at(self.position, "the comment has no end")),
                },
                _ => return Ok(()),
            };
            self.advance(length);
        }
    }

    /// Skips whitespace, then consumes `byte` if it is next. Returns whether `byte` was consumed.
    fn consume_if(&mut self, byte: u8) -> Result<bool, SchemaError> {
        self.skip_whitespace()?;
        let found = self.peek() == Some(byte);
        if found {
            self.advance(1);
        }
        Ok(found)
    }

    fn peek(&self) -> Option<u8> {
        self.rest.as_bytes().first().copied()
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let (consumed, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        for character in consumed.chars() {
            if character == '\n' {
                self.position = TextPosition { line: self.position.line.saturating_add(1), column: 1 };
            } else {
                self.position.column = self.position.column.saturating_add(1);
            }
        }
        consumed
    }

    fn expected_error(&self, expected: &str) -> SchemaError {
        let message = match self.rest.chars().next() {
            Some(found) => format!("expected {expected}, but found {found:?}"),
            None => format!("expected {expected}, but the text ends"),
        };
        SchemaError::at(self.position, message)
    }

    fn too_deep_error(&self) -> SchemaError {
        SchemaError::at(self.position, format!("the JSON nests more than {DEPTH_MAX} levels deep"))
    }
}
