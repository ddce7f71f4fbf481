//! A recursive-descent JSON parser that records the position of each value.

use super::{Json, Number, Object, Value, number};
use crate::limits::DEPTH_MAX;
use crate::{Invalid, Position};

/// The maximum length of a number's text, the same as in Jackson. Also bounds the cost of arithmetic on the
/// digits.
const NUMBER_BYTES_MAX: usize = 1_000;

/// The extensions to standard JSON that the parser accepts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Syntax {
    /// Whether to allow `// ...` and `/* ... */` comments.
    pub comments: bool,
    /// Whether to ignore any text after the first value.
    pub trailing_text: bool,
}

/// Parses one standard JSON value. Skips a leading byte order mark.
pub fn parse(text: &str) -> Result<Json, Invalid> {
    parse_with(text, Syntax::default())
}

/// Parses one JSON value, allowing the extensions in `syntax`.
pub fn parse_with(text: &str, syntax: Syntax) -> Result<Json, Invalid> {
    let rest = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut parser = Parser { rest, position: Position::START, syntax };
    let json = parser.value(0)?;
    if !syntax.trailing_text {
        parser.skip_space()?;
        if !parser.rest.is_empty() {
            return Err(parser.expected("the end of the text"));
        }
    }
    Ok(json)
}

struct Parser<'a> {
    rest: &'a str,
    /// The position of the first unparsed character.
    position: Position,
    syntax: Syntax,
}

impl<'a> Parser<'a> {
    fn value(&mut self, depth: usize) -> Result<Json, Invalid> {
        self.skip_space()?;
        let position = self.position;
        let value = match self.peek() {
            Some(b'[' | b'{') if depth == DEPTH_MAX => Err(self.too_deep()),
            Some(b'[') => self.array(depth + 1),
            Some(b'{') => self.object(depth + 1),
            _ => self.scalar(),
        };
        value.map(|value| Json { value, position })
    }

    fn array(&mut self, depth: usize) -> Result<Value, Invalid> {
        let mut items = Vec::new();
        let mut closed = self.open(b']')?;
        while !closed {
            items.push(self.value(depth)?);
            closed = self.comma_or(b']')?;
        }
        Ok(Value::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Value, Invalid> {
        let mut object = Object::default();
        let mut closed = self.open(b'}')?;
        while !closed {
            let key = self.key()?;
            object.insert(key, self.value(depth)?);
            closed = self.comma_or(b'}')?;
        }
        Ok(Value::Object(object))
    }

    /// Consumes the opening bracket of an array or object. Returns `true` if the closing bracket follows
    /// immediately, and consumes that too.
    fn open(&mut self, close: u8) -> Result<bool, Invalid> {
        self.advance(1);
        self.take(close)
    }

    /// Consumes the comma or closing bracket after an item or member. Returns `true` for the closing bracket.
    fn comma_or(&mut self, close: u8) -> Result<bool, Invalid> {
        if self.take(close)? {
            return Ok(true);
        }
        let comma = self.position;
        if !self.take(b',')? {
            return Err(self.expected(&format!("`,` or `{}`", char::from(close))));
        }
        if self.take(close)? {
            return Err(Invalid::at(comma, format!("JSON allows no comma before `{}`", char::from(close))));
        }
        Ok(false)
    }

    fn key(&mut self) -> Result<String, Invalid> {
        if self.peek() != Some(b'"') {
            return Err(self.expected("a key in double quotes"));
        }
        let key = self.string()?;
        if !self.take(b':')? {
            return Err(self.expected("`:`"));
        }
        Ok(key)
    }

    fn scalar(&mut self) -> Result<Value, Invalid> {
        match self.peek() {
            Some(b'"') => return self.string().map(Value::String),
            Some(b'-' | b'0'..=b'9') => return self.number(),
            _ => {}
        }
        for (word, value) in
            [("null", Value::Null), ("true", Value::Bool(true)), ("false", Value::Bool(false))]
        {
            if self.rest.starts_with(word) {
                self.advance(word.len());
                return Ok(value);
            }
        }
        Err(self.expected("a JSON value"))
    }

    fn number(&mut self) -> Result<Value, Invalid> {
        match number::length(self.rest.as_bytes()) {
            Some(length) if length <= NUMBER_BYTES_MAX => {
                Ok(Value::Number(Number(self.advance(length).to_owned())))
            }
            Some(_) => {
                Err(Invalid::at(self.position, format!("the number has more than {NUMBER_BYTES_MAX} digits")))
            }
            None => Err(Invalid::at(self.position, "the number has a leading zero or lacks a digit")),
        }
    }

    fn string(&mut self) -> Result<String, Invalid> {
        let start = self.position;
        self.advance(1);
        let mut text = String::new();
        loop {
            let Some(plain) = self.rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..0x20)) else {
                return Err(Invalid::at(start, "the string has no closing quote"));
            };
            text.push_str(self.advance(plain));
            match self.peek() {
                Some(b'"') => {
                    self.advance(1);
                    return Ok(text);
                }
                Some(b'\\') => text.push(self.escape()?),
                _ => {
                    let message = "a string must write a line break, tab or control character as an escape, such as \\n";
                    return Err(Invalid::at(self.position, message));
                }
            }
        }
    }

    fn escape(&mut self) -> Result<char, Invalid> {
        let character = match self.rest.as_bytes().get(1) {
            Some(b'u') => return self.unicode_escape(),
            Some(&byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            _ => {
                return Err(Invalid::at(self.position, "JSON has no such escape: write a backslash as \\\\"));
            }
        };
        self.advance(2);
        Ok(character)
    }

    fn unicode_escape(&mut self) -> Result<char, Invalid> {
        let start = self.position;
        let first =
            self.code_unit().ok_or_else(|| Invalid::at(start, "\\u needs four hexadecimal digits"))?;
        if let Some(character) = char::from_u32(first.into()) {
            return Ok(character);
        }
        let pair = self.code_unit().and_then(|second| char::decode_utf16([first, second]).next()?.ok());
        pair.ok_or_else(|| Invalid::at(start, "the escape is half of a surrogate pair"))
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.rest.strip_prefix("\\u")?.get(..4)?;
        if !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        self.advance(6);
        u16::from_str_radix(digits, 16).ok()
    }

    fn skip_space(&mut self) -> Result<(), Invalid> {
        loop {
            let length = match self.rest.as_bytes() {
                [b' ' | b'\t' | b'\n' | b'\r', ..] => 1,
                [b'/', b'/', ..] if self.syntax.comments => {
                    self.rest.find(['\n', '\r']).unwrap_or(self.rest.len())
                }
                [b'/', b'*', ..] if self.syntax.comments => match self.rest[2..].find("*/") {
                    Some(inside) => inside + 4,
                    None => return Err(Invalid::at(self.position, "the comment has no end")),
                },
                _ => return Ok(()),
            };
            self.advance(length);
        }
    }

    /// Skips whitespace, then consumes `byte` if it is next. Returns whether `byte` was consumed.
    fn take(&mut self, byte: u8) -> Result<bool, Invalid> {
        self.skip_space()?;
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
        let (passed, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        for character in passed.chars() {
            if character == '\n' {
                self.position = Position { line: self.position.line.saturating_add(1), column: 1 };
            } else {
                self.position.column = self.position.column.saturating_add(1);
            }
        }
        passed
    }

    fn expected(&self, what: &str) -> Invalid {
        let message = match self.rest.chars().next() {
            Some(found) => format!("expected {what}, but found {found:?}"),
            None => format!("expected {what}, but the text ends"),
        };
        Invalid::at(self.position, message)
    }

    fn too_deep(&self) -> Invalid {
        Invalid::at(self.position, format!("the JSON nests more than {DEPTH_MAX} levels deep"))
    }
}
