//! A single-pass JSON parser for produce request bodies. It builds no tree of values, which would need up to 50
//! times the memory of the body.

use crate::{RestApiError, RestErrorCode};
use bytes::{Bytes, BytesMut};
use highwater_schema::limits::DEPTH_MAX;
use std::borrow::Cow;
use std::fmt::Write;

/// A cursor over a JSON text, with an output buffer that all values copied from the text share.
pub(super) struct JsonReader<'a> {
    text: &'a str,
    position: usize,
    /// The error code for JSON that is well-formed, but does not have the structure that the route expects.
    structure_error_code: RestErrorCode,
    out: BytesMut,
    /// The position in `text` up to which the `json` method has copied the current value to the output buffer
    /// `out`. Meaningless outside a call of `json`.
    copied_until: usize,
    /// The path of the field or item that failed, such as `.records[3].value`. Each enclosing level prepends
    /// its segment as the error propagates.
    path: String,
    /// The number of record headers parsed so far.
    pub(super) header_count: usize,
}

type ParseResult<T = ()> = Result<T, RestApiError>;

impl<'a> JsonReader<'a> {
    pub(super) fn new(body: &'a [u8], structure_error_code: RestErrorCode) -> ParseResult<Self> {
        let text = std::str::from_utf8(body).map_err(|error| {
            let message = format!("Byte {} is not UTF-8. Send JSON in UTF-8.", error.valid_up_to() + 1);
            RestApiError::new(RestErrorCode::BadRequest, message)
        })?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let out = BytesMut::with_capacity(text.len());
        Ok(Self {
            text,
            position: 0,
            structure_error_code,
            out,
            copied_until: 0,
            path: String::new(),
            header_count: 0,
        })
    }

    /// Parses the entire text as one object, and calls `field` for each member. An error message contains the
    /// field path, line and column.
    pub(super) fn document(mut self, field: &mut dyn FnMut(&mut Self, &str) -> ParseResult) -> ParseResult {
        let result = self.object(field).and_then(|()| match self.peek() {
            Some(_) => Err(self.expected("the end of the body")),
            None => Ok(()),
        });
        result.map_err(|error| self.add_location(error))
    }

    /// Checks that the entire text is a sequence of at most `RECORDS_MAX` JSON objects, and returns their
    /// number.
    pub(super) fn count_objects(mut self) -> ParseResult<usize> {
        let mut count = 0;
        while let Some(first) = self.peek() {
            let result = match first {
                b'{' if count == super::RECORDS_MAX => Err(super::too_many_records()),
                b'{' => self.json(),
                _ => Err(self.expected(super::splitter::EXPECTED_RECORD_START)),
            };
            result.map_err(|error| self.add_location(error))?;
            count += 1;
        }
        Ok(count)
    }

    fn add_location(&self, error: RestApiError) -> RestApiError {
        let before = &self.text[..self.text.floor_char_boundary(self.position)];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
        let message = match self.path.strip_prefix('.') {
            Some(path) => format!("{path} (line {line}, column {column}): {}", error.message),
            None => format!("line {line}, column {column}: {}", error.message),
        };
        RestApiError { message, ..error }
    }

    /// Parses an object, and calls `field` with each member's name. The callback must read the value, and must
    /// reject unknown names. Fails if a name is repeated.
    pub(super) fn object(&mut self, field: &mut dyn FnMut(&mut Self, &str) -> ParseResult) -> ParseResult {
        let mut names = Vec::new();
        let mut is_closed = self.open(b'{', b'}', "an object")?;
        while !is_closed {
            if self.peek() != Some(b'"') {
                return Err(self.expected("a name in double quotes"));
            }
            let name = self.string()?;
            if !self.consume_token(b':') {
                return Err(self.expected("`:`"));
            }
            let is_repeated = names.contains(&name);
            let result =
                if is_repeated { Err(self.invalid("the field is there twice")) } else { field(self, &name) };
            result.inspect_err(|_| {
                self.path.insert_str(0, &format!(".{}", highwater_schema::json::shortened(&name)));
            })?;
            names.push(name);
            is_closed = self.comma_or_close(b'}')?;
        }
        Ok(())
    }

    /// Parses an array, and calls `item` to read each element.
    pub(super) fn array(&mut self, item: &mut dyn FnMut(&mut Self) -> ParseResult) -> ParseResult {
        let mut is_closed = self.open(b'[', b']', "an array")?;
        let mut index = 0;
        while !is_closed {
            item(self).inspect_err(|_| self.path.insert_str(0, &format!("[{index}]")))?;
            is_closed = self.comma_or_close(b']')?;
            index += 1;
        }
        Ok(())
    }

    /// Consumes the opening bracket `open`. If the closing bracket `close` follows immediately, consumes it too
    /// and returns `true`. `expectation`, such as "an object", describes the expected value in the error
    /// message.
    fn open(&mut self, open: u8, close: u8, expectation: &str) -> ParseResult<bool> {
        if self.consume_token(open) {
            Ok(self.consume_token(close))
        } else {
            Err(self.type_mismatch(expectation))
        }
    }

    /// Consumes a comma or the closing bracket `close`. Returns `true` for the closing bracket.
    fn comma_or_close(&mut self, close: u8) -> ParseResult<bool> {
        if self.consume_token(b',') {
            return Ok(false);
        }
        if self.consume_token(close) {
            Ok(true)
        } else {
            Err(self.expected(&format!("`,` or `{}`", char::from(close))))
        }
    }

    /// Consumes `null` if it is the next token, and returns whether it was.
    pub(super) fn null(&mut self) -> bool {
        self.peek() == Some(b'n') && self.consume_literal("null")
    }

    /// Parses a JSON string, and returns its unescaped text.
    pub(super) fn string(&mut self) -> ParseResult<Cow<'a, str>> {
        if !self.consume_token(b'"') {
            return Err(self.type_mismatch("a string"));
        }
        let mut text = Cow::Borrowed(self.consume_unescaped(u8::MAX));
        while !self.consume_closing_quote()? {
            let character = match self.escape()? {
                high @ 0xD800..0xDC00 if self.byte() == Some(b'\\') => {
                    char::decode_utf16([high, self.escape()?]).next().and_then(Result::ok)
                }
                unit => char::from_u32(unit.into()),
            };
            let character = character.ok_or_else(|| malformed("the escape is half of a surrogate pair"))?;
            text.to_mut().push(character);
            text.to_mut().push_str(self.consume_unescaped(u8::MAX));
        }
        Ok(text)
    }

    /// Parses a number or a string, and returns the number's literal text or the string's contents. Fails for
    /// any other value; `expectation` describes the expected value in the error message.
    pub(super) fn number_or_string(&mut self, expectation: &str) -> ParseResult<Cow<'a, str>> {
        match self.peek() {
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9') => self.number().map(Cow::Borrowed),
            _ => Err(self.type_mismatch(expectation)),
        }
    }

    /// Parses any JSON value, and returns it in the form that Confluent's REST Proxy stores: without
    /// whitespace, and with Jackson's escapes. Equal keys therefore have equal bytes, whichever library wrote
    /// them. Numbers keep all their digits.
    pub(super) fn json(&mut self) -> ParseResult<Bytes> {
        self.copied_until = self.position;
        self.copy_value(0)?;
        self.flush();
        Ok(self.out.split().freeze())
    }

    fn copy_value(&mut self, depth: usize) -> ParseResult {
        match self.strip_whitespace() {
            Some(b'"') => self.copy_string(),
            Some(b'-' | b'0'..=b'9') => self.number().map(drop),
            Some(b'[' | b'{') if depth == DEPTH_MAX => {
                Err(malformed(&format!("the JSON nests more than {DEPTH_MAX} levels deep")))
            }
            Some(b'[') => self.copy_members(b']', depth + 1),
            Some(b'{') => self.copy_members(b'}', depth + 1),
            _ if self.consume_literal("null")
                || self.consume_literal("true")
                || self.consume_literal("false") =>
            {
                Ok(())
            }
            _ => Err(self.expected("a JSON value")),
        }
    }

    fn copy_members(&mut self, close: u8, depth: usize) -> ParseResult {
        self.position += 1;
        self.strip_whitespace();
        let mut is_closed = self.consume_token(close);
        while !is_closed {
            if close == b'}' {
                self.copy_name()?;
            }
            self.copy_value(depth)?;
            self.strip_whitespace();
            is_closed = self.comma_or_close(close)?;
        }
        Ok(())
    }

    fn copy_name(&mut self) -> ParseResult {
        if self.strip_whitespace() != Some(b'"') {
            return Err(self.expected("a name in double quotes"));
        }
        self.copy_string()?;
        self.strip_whitespace();
        if self.consume_token(b':') { Ok(()) } else { Err(self.expected("`:`")) }
    }

    fn copy_string(&mut self) -> ParseResult {
        /// The lowest UTF-8 lead byte of the characters above U+FFFF, which Jackson writes as two escapes.
        const SUPPLEMENTARY: u8 = 0xF0;
        self.position += 1;
        loop {
            self.consume_unescaped(SUPPLEMENTARY);
            if self.consume_closing_quote()? {
                return Ok(());
            }
            self.flush();
            if self.byte() == Some(b'\\') {
                let unit = self.escape()?;
                self.write_code_unit(unit);
            } else {
                let text = self.text;
                text[self.position..self.position + 4]
                    .encode_utf16()
                    .for_each(|unit| self.write_code_unit(unit));
                self.position += 4;
            }
            self.copied_until = self.position;
        }
    }

    /// Appends one UTF-16 code unit of a string to the output, escaped as Jackson does.
    fn write_code_unit(&mut self, unit: u16) {
        // Writing to memory cannot fail.
        let _ = match char::from_u32(unit.into()) {
            Some(quoted @ ('"' | '\\')) => write!(self.out, "\\{quoted}"),
            Some('\u{8}') => self.out.write_str("\\b"),
            Some('\u{c}') => self.out.write_str("\\f"),
            Some('\n') => self.out.write_str("\\n"),
            Some('\r') => self.out.write_str("\\r"),
            Some('\t') => self.out.write_str("\\t"),
            Some(plain @ ' '..) => self.out.write_char(plain),
            _ => write!(self.out, "\\u{unit:04X}"),
        };
    }

    fn flush(&mut self) {
        self.out.extend_from_slice(&self.text.as_bytes()[self.copied_until..self.position]);
    }

    /// Skips whitespace and returns the next byte, like [`Self::peek`]. Also leaves that whitespace out of the
    /// compact copy that the `json` method is writing to the output buffer.
    fn strip_whitespace(&mut self) -> Option<u8> {
        if self.byte().is_some_and(is_space) {
            self.flush();
            self.peek();
            self.copied_until = self.position;
        }
        self.byte()
    }

    /// Consumes and returns string contents up to the next quote, backslash, control character, or byte with a
    /// value of at least `byte_limit`.
    fn consume_unescaped(&mut self, byte_limit: u8) -> &'a str {
        let rest = &self.text[self.position..];
        let special =
            rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..0x20) || byte >= byte_limit);
        let length = special.unwrap_or(rest.len());
        self.position += length;
        &rest[..length]
    }

    /// Consumes a string's closing quote if it is next, and returns whether it was. Fails at an unescaped
    /// control character or at the end of the text.
    fn consume_closing_quote(&mut self) -> ParseResult<bool> {
        match self.byte() {
            Some(b'"') => {
                self.position += 1;
                Ok(true)
            }
            Some(..0x20) => {
                Err(malformed("write a line break, tab or control character as an escape, such as \\n"))
            }
            Some(_) => Ok(false),
            None => Err(self.expected("the closing quote")),
        }
    }

    /// Parses an escape sequence, and returns the UTF-16 code unit that it represents.
    fn escape(&mut self) -> ParseResult<u16> {
        self.position += 1;
        let unit = match self.byte() {
            Some(byte @ (b'"' | b'\\' | b'/')) => byte.into(),
            Some(b'b') => 0x08,
            Some(b't') => 0x09,
            Some(b'n') => 0x0a,
            Some(b'f') => 0x0c,
            Some(b'r') => 0x0d,
            Some(b'u') => {
                let digits = self
                    .text
                    .get(self.position + 1..self.position + 5)
                    .filter(|digits| !digits.starts_with('+'));
                let unit = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
                let unit = unit.ok_or_else(|| malformed("\\u needs four hexadecimal digits"))?;
                self.position += 4;
                unit
            }
            _ => return Err(self.expected("an escape, such as \\n or \\\\")),
        };
        self.position += 1;
        Ok(unit)
    }

    fn number(&mut self) -> ParseResult<&'a str> {
        let start = self.position;
        self.consume_byte(b'-');
        if !self.consume_byte(b'0') {
            self.digits()?;
        }
        if self.consume_byte(b'.') {
            self.digits()?;
        }
        if self.consume_byte(b'e') || self.consume_byte(b'E') {
            if !self.consume_byte(b'+') {
                self.consume_byte(b'-');
            }
            self.digits()?;
        }
        Ok(&self.text[start..self.position])
    }

    fn digits(&mut self) -> ParseResult {
        let start = self.position;
        while matches!(self.byte(), Some(b'0'..=b'9')) {
            self.position += 1;
        }
        if self.position == start { Err(self.expected("a digit")) } else { Ok(()) }
    }

    fn consume_literal(&mut self, literal: &str) -> bool {
        let is_next = self.text[self.position..].starts_with(literal);
        if is_next {
            self.position += literal.len();
        }
        is_next
    }

    /// Skips whitespace, then consumes `byte` if it is next. Returns whether it was.
    fn consume_token(&mut self, byte: u8) -> bool {
        self.peek();
        self.consume_byte(byte)
    }

    fn consume_byte(&mut self, byte: u8) -> bool {
        let is_next = self.byte() == Some(byte);
        self.position += usize::from(is_next);
        is_next
    }

    /// Skips whitespace, and returns the next byte without consuming it.
    pub(super) fn peek(&mut self) -> Option<u8> {
        while self.byte().is_some_and(is_space) {
            self.position += 1;
        }
        self.byte()
    }

    fn byte(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }

    /// Returns the error for well-formed JSON that does not have the structure that the route expects.
    pub(super) fn invalid(&self, message: impl Into<String>) -> RestApiError {
        RestApiError::new(self.structure_error_code, message)
    }

    /// Returns the error for an unknown field. `known` lists the valid field names for the error message.
    /// Unknown fields are rejected because a misspelled `value` would otherwise store a tombstone.
    pub(super) fn unknown_field(&self, known: &str) -> RestApiError {
        self.invalid(format!("unknown field; expected {known}"))
    }

    fn type_mismatch(&self, expectation: &str) -> RestApiError {
        let found = match self.text.as_bytes()[self.position..] {
            [b'{', ..] => "an object",
            [b'[', ..] => "an array",
            [b'"', ..] => "a string",
            [b'-' | b'0'..=b'9', ..] => "a number",
            [b't', b'r', b'u', b'e', ..] | [b'f', b'a', b'l', b's', b'e', ..] => "a boolean",
            [b'n', b'u', b'l', b'l', ..] => "null",
            _ => return self.expected(expectation),
        };
        self.invalid(format!("expected {expectation}, but found {found}"))
    }

    fn expected(&self, expectation: &str) -> RestApiError {
        match self.text[self.position..].chars().next() {
            Some(found) => malformed(&format!("expected {expectation}, but found {found:?}")),
            None => malformed(&format!("expected {expectation}, but the body ends")),
        }
    }
}

pub(super) fn malformed(message: &str) -> RestApiError {
    RestApiError::new(RestErrorCode::BadRequest, message)
}

pub(super) const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}
