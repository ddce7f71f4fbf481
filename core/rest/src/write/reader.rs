//! A single-pass JSON parser for produce request bodies. It builds no tree of values, which would need up to 50
//! times the memory of the body.

use crate::{Code, Problem};
use bytes::{Bytes, BytesMut};
use highwater_schema::limits::DEPTH_MAX;
use std::borrow::Cow;
use std::fmt::Write;

/// A cursor over a JSON text, with an output buffer that all values copied from the text share.
pub(super) struct Reader<'a> {
    text: &'a str,
    at: usize,
    /// The error code for JSON that is well-formed, but does not have the structure that the route expects.
    wrong_form: Code,
    out: BytesMut,
    /// While a value is being copied: the position of the first byte of `text` that is not yet in `out`.
    copied: usize,
    /// The path of the field or item that failed, such as `.records[3].value`. Each enclosing level prepends
    /// its segment as the error propagates.
    path: String,
    /// The number of record headers parsed so far.
    pub(super) headers: usize,
}

type Read<T = ()> = Result<T, Problem>;

impl<'a> Reader<'a> {
    pub(super) fn new(body: &'a [u8], wrong_form: Code) -> Read<Self> {
        let text = std::str::from_utf8(body).map_err(|error| {
            let message = format!("Byte {} is not UTF-8. Send JSON in UTF-8.", error.valid_up_to() + 1);
            Problem::new(Code::BadRequest, message)
        })?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let out = BytesMut::with_capacity(text.len());
        Ok(Self { text, at: 0, wrong_form, out, copied: 0, path: String::new(), headers: 0 })
    }

    /// Parses the entire text as one object, and calls `field` for each member. An error message contains the
    /// field path, line and column.
    pub(super) fn document(mut self, field: &mut dyn FnMut(&mut Self, &str) -> Read) -> Read {
        let read = self.object(field).and_then(|()| match self.peek() {
            Some(_) => Err(self.expected("the end of the body")),
            None => Ok(()),
        });
        read.map_err(|problem| self.locate(problem))
    }

    /// Checks that the entire text is a sequence of JSON objects, and returns their number.
    pub(super) fn sequence(mut self) -> Read<usize> {
        let mut count = 0;
        while let Some(first) = self.peek() {
            let read = match first {
                b'{' if count == super::RECORDS_MAX => Err(super::too_many_records()),
                b'{' => self.json(),
                _ => Err(self.expected(super::splitter::RECORD)),
            };
            read.map_err(|problem| self.locate(problem))?;
            count += 1;
        }
        Ok(count)
    }

    fn locate(&self, problem: Problem) -> Problem {
        let before = &self.text[..self.text.floor_char_boundary(self.at)];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
        let message = match self.path.strip_prefix('.') {
            Some(path) => format!("{path} (line {line}, column {column}): {}", problem.message),
            None => format!("line {line}, column {column}: {}", problem.message),
        };
        Problem { message, ..problem }
    }

    /// Parses an object, and calls `field` with each member's name. The callback must read the value, and must
    /// reject unknown names.
    pub(super) fn object(&mut self, field: &mut dyn FnMut(&mut Self, &str) -> Read) -> Read {
        let mut names = Vec::new();
        let mut is_closed = self.open(b'{', b'}', "an object")?;
        while !is_closed {
            if self.peek() != Some(b'"') {
                return Err(self.expected("a name in double quotes"));
            }
            let name = self.string()?;
            if !self.take(b':') {
                return Err(self.expected("`:`"));
            }
            let is_repeated = names.contains(&name);
            let read =
                if is_repeated { Err(self.invalid("the field is there twice")) } else { field(self, &name) };
            read.inspect_err(|_| {
                self.path.insert_str(0, &format!(".{}", highwater_schema::json::shortened(&name)));
            })?;
            names.push(name);
            is_closed = self.comma_or(b'}')?;
        }
        Ok(())
    }

    /// Parses an array, and calls `item` to read each element.
    pub(super) fn array(&mut self, item: &mut dyn FnMut(&mut Self) -> Read) -> Read {
        let mut is_closed = self.open(b'[', b']', "an array")?;
        let mut index = 0;
        while !is_closed {
            item(self).inspect_err(|_| self.path.insert_str(0, &format!("[{index}]")))?;
            is_closed = self.comma_or(b']')?;
            index += 1;
        }
        Ok(())
    }

    /// Consumes the opening bracket. Returns `true` if the closing bracket follows immediately, and then
    /// consumes it too.
    fn open(&mut self, open: u8, close: u8, what: &str) -> Read<bool> {
        if self.take(open) { Ok(self.take(close)) } else { Err(self.other_value(what)) }
    }

    /// Consumes a comma or the closing bracket `close`. Returns `true` for the closing bracket.
    fn comma_or(&mut self, close: u8) -> Read<bool> {
        if self.take(b',') {
            return Ok(false);
        }
        if self.take(close) {
            Ok(true)
        } else {
            Err(self.expected(&format!("`,` or `{}`", char::from(close))))
        }
    }

    /// Consumes `null` if it is the next token, and returns whether it was.
    pub(super) fn null(&mut self) -> bool {
        self.peek() == Some(b'n') && self.word("null")
    }

    /// Parses a JSON string, and returns its unescaped text.
    pub(super) fn string(&mut self) -> Read<Cow<'a, str>> {
        if !self.take(b'"') {
            return Err(self.other_value("a string"));
        }
        let mut text = Cow::Borrowed(self.plain(u8::MAX));
        while !self.ends_string()? {
            let character = match self.escape()? {
                high @ 0xD800..0xDC00 if self.byte() == Some(b'\\') => {
                    char::decode_utf16([high, self.escape()?]).next().and_then(Result::ok)
                }
                unit => char::from_u32(unit.into()),
            };
            let character = character.ok_or_else(|| malformed("the escape is half of a surrogate pair"))?;
            text.to_mut().push(character);
            text.to_mut().push_str(self.plain(u8::MAX));
        }
        Ok(text)
    }

    /// Parses a number or a string, and returns the number's literal text or the string's contents.
    pub(super) fn number_or_string(&mut self, what: &str) -> Read<Cow<'a, str>> {
        match self.peek() {
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9') => self.number().map(Cow::Borrowed),
            _ => Err(self.other_value(what)),
        }
    }

    /// Parses any JSON value, and returns it in the form that Confluent's REST Proxy stores: without
    /// whitespace, and with Jackson's escapes. Equal keys therefore have equal bytes, whichever library wrote
    /// them. Numbers keep all their digits.
    pub(super) fn json(&mut self) -> Read<Bytes> {
        self.copied = self.at;
        self.copy_value(0)?;
        self.flush();
        Ok(self.out.split().freeze())
    }

    fn copy_value(&mut self, depth: usize) -> Read {
        match self.drop_space() {
            Some(b'"') => self.copy_string(),
            Some(b'-' | b'0'..=b'9') => self.number().map(drop),
            Some(b'[' | b'{') if depth == DEPTH_MAX => {
                Err(malformed(&format!("the JSON nests more than {DEPTH_MAX} levels deep")))
            }
            Some(b'[') => self.copy_members(b']', depth + 1),
            Some(b'{') => self.copy_members(b'}', depth + 1),
            _ if self.word("null") || self.word("true") || self.word("false") => Ok(()),
            _ => Err(self.expected("a JSON value")),
        }
    }

    fn copy_members(&mut self, close: u8, depth: usize) -> Read {
        self.at += 1;
        self.drop_space();
        let mut is_closed = self.take(close);
        while !is_closed {
            if close == b'}' {
                self.copy_name()?;
            }
            self.copy_value(depth)?;
            self.drop_space();
            is_closed = self.comma_or(close)?;
        }
        Ok(())
    }

    fn copy_name(&mut self) -> Read {
        if self.drop_space() != Some(b'"') {
            return Err(self.expected("a name in double quotes"));
        }
        self.copy_string()?;
        self.drop_space();
        if self.take(b':') { Ok(()) } else { Err(self.expected("`:`")) }
    }

    fn copy_string(&mut self) -> Read {
        /// The lowest UTF-8 lead byte of the characters above U+FFFF, which Jackson writes as two escapes.
        const SUPPLEMENTARY: u8 = 0xF0;
        self.at += 1;
        loop {
            self.plain(SUPPLEMENTARY);
            if self.ends_string()? {
                return Ok(());
            }
            self.flush();
            if self.byte() == Some(b'\\') {
                let unit = self.escape()?;
                self.put(unit);
            } else {
                let text = self.text;
                text[self.at..self.at + 4].encode_utf16().for_each(|unit| self.put(unit));
                self.at += 4;
            }
            self.copied = self.at;
        }
    }

    /// Appends one UTF-16 code unit of a string to the output, escaped as Jackson does.
    fn put(&mut self, unit: u16) {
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
        self.out.extend_from_slice(&self.text.as_bytes()[self.copied..self.at]);
    }

    /// Skips whitespace and returns the next byte, like [`Self::peek`], but also omits the whitespace from the
    /// value being copied.
    fn drop_space(&mut self) -> Option<u8> {
        if self.byte().is_some_and(is_space) {
            self.flush();
            self.peek();
            self.copied = self.at;
        }
        self.byte()
    }

    /// Consumes and returns string contents up to the next quote, backslash, control character, or byte with a
    /// value of at least `byte_limit`.
    fn plain(&mut self, end: u8) -> &'a str {
        let rest = &self.text[self.at..];
        let special = rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..0x20) || byte >= end);
        let length = special.unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    /// Consumes a string's closing quote if it is next, and returns whether it was. Fails at an unescaped
    /// control character or at the end of the text.
    fn ends_string(&mut self) -> Read<bool> {
        match self.byte() {
            Some(b'"') => {
                self.at += 1;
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
    fn escape(&mut self) -> Read<u16> {
        self.at += 1;
        let unit = match self.byte() {
            Some(byte @ (b'"' | b'\\' | b'/')) => byte.into(),
            Some(b'b') => 0x08,
            Some(b't') => 0x09,
            Some(b'n') => 0x0a,
            Some(b'f') => 0x0c,
            Some(b'r') => 0x0d,
            Some(b'u') => {
                let digits =
                    self.text.get(self.at + 1..self.at + 5).filter(|digits| !digits.starts_with('+'));
                let unit = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
                let unit = unit.ok_or_else(|| malformed("\\u needs four hexadecimal digits"))?;
                self.at += 4;
                unit
            }
            _ => return Err(self.expected("an escape, such as \\n or \\\\")),
        };
        self.at += 1;
        Ok(unit)
    }

    fn number(&mut self) -> Read<&'a str> {
        let start = self.at;
        self.pass(b'-');
        if !self.pass(b'0') {
            self.digits()?;
        }
        if self.pass(b'.') {
            self.digits()?;
        }
        if self.pass(b'e') || self.pass(b'E') {
            if !self.pass(b'+') {
                self.pass(b'-');
            }
            self.digits()?;
        }
        Ok(&self.text[start..self.at])
    }

    fn digits(&mut self) -> Read {
        let start = self.at;
        while matches!(self.byte(), Some(b'0'..=b'9')) {
            self.at += 1;
        }
        if self.at == start { Err(self.expected("a digit")) } else { Ok(()) }
    }

    fn word(&mut self, word: &str) -> bool {
        let is_next = self.text[self.at..].starts_with(word);
        if is_next {
            self.at += word.len();
        }
        is_next
    }

    /// Skips whitespace, then consumes `byte` if it is next. Returns whether it was.
    fn take(&mut self, byte: u8) -> bool {
        self.peek();
        self.pass(byte)
    }

    fn pass(&mut self, byte: u8) -> bool {
        let is_next = self.byte() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Skips whitespace, and returns the next byte without consuming it.
    pub(super) fn peek(&mut self) -> Option<u8> {
        while self.byte().is_some_and(is_space) {
            self.at += 1;
        }
        self.byte()
    }

    fn byte(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    /// Returns the error for well-formed JSON that does not have the structure that the route expects.
    pub(super) fn invalid(&self, message: impl Into<String>) -> Problem {
        Problem::new(self.wrong_form, message)
    }

    /// Returns the error for an unknown field. Such fields are rejected because a misspelled `value` would
    /// otherwise store a tombstone.
    pub(super) fn unknown_field(&self, known: &str) -> Problem {
        self.invalid(format!("unknown field; expected {known}"))
    }

    fn other_value(&self, what: &str) -> Problem {
        let found = match self.text.as_bytes()[self.at..] {
            [b'{', ..] => "an object",
            [b'[', ..] => "an array",
            [b'"', ..] => "a string",
            [b'-' | b'0'..=b'9', ..] => "a number",
            [b't', b'r', b'u', b'e', ..] | [b'f', b'a', b'l', b's', b'e', ..] => "a boolean",
            [b'n', b'u', b'l', b'l', ..] => "null",
            _ => return self.expected(what),
        };
        self.invalid(format!("expected {what}, but found {found}"))
    }

    fn expected(&self, what: &str) -> Problem {
        match self.text[self.at..].chars().next() {
            Some(found) => malformed(&format!("expected {what}, but found {found:?}")),
            None => malformed(&format!("expected {what}, but the body ends")),
        }
    }
}

pub(super) fn malformed(message: &str) -> Problem {
    Problem::new(Code::BadRequest, message)
}

pub(super) const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}
