//! Parsers for the field types that version 2 and version 3 produce requests share. `null` is equivalent to an
//! absent field.

use super::HEADERS_MAX;
use super::reader::{JsonReader, malformed};
use crate::{RestApiError, RestErrorCode};
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use highwater_codec::DataFormat;
use highwater_core::batch::Header;
use highwater_core::time::Timestamp;
use highwater_schema::json::shortened;

/// A Base64 decoder that is as lenient as Confluent's: padding is optional, and trailing bits are ignored.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

impl JsonReader<'_> {
    /// Reads an optional 32-bit integer. Also accepts `"3"` and `3.0`, as Confluent's REST Proxy does.
    pub(super) fn integer(&mut self) -> Result<Option<i32>, RestApiError> {
        const EXPECTED: &str = "a whole number of 32 bits";
        if self.null() {
            return Ok(None);
        }
        let text = self.number_or_string(EXPECTED)?;
        let number = text.strip_suffix(".0").unwrap_or(&text).trim().parse();
        number
            .map(Some)
            .map_err(|_| self.invalid(format!("expected {EXPECTED}, but found `{}`", shortened(&text))))
    }

    pub(super) fn text(&mut self) -> Result<Option<String>, RestApiError> {
        if self.null() { Ok(None) } else { Ok(Some(self.string()?.into_owned())) }
    }

    /// Reads an optional schema text, given either as a string or as inline JSON.
    pub(super) fn schema(&mut self) -> Result<Option<String>, RestApiError> {
        match self.peek() {
            Some(b'{' | b'[') => Ok(Some(String::from_utf8_lossy(&self.json()?).into_owned())),
            _ => self.text(),
        }
    }

    pub(super) fn data(&mut self) -> Result<Option<Bytes>, RestApiError> {
        if self.null() { Ok(None) } else { self.json().map(Some) }
    }

    /// Reads an optional string that contains JSON, and returns that JSON unchanged.
    pub(super) fn exact_text(&mut self) -> Result<Option<Bytes>, RestApiError> {
        let json = self.text()?.map(|text| DataFormat::Json.encode(text.into()));
        json.transpose().map_err(|_| self.invalid("expected a string that contains JSON"))
    }

    /// Returns the data of the field `name` or of its exact text. Rejects both together, because a client may have
    /// edited only one of them.
    pub(super) fn data_or_text(
        &self,
        name: &str,
        data: Option<Bytes>,
        text: Option<Bytes>,
    ) -> Result<Option<Bytes>, RestApiError> {
        if data.is_some() && text.is_some() {
            return Err(self.invalid(format!("send either {name} or {name}_text, not both")));
        }
        Ok(data.or(text))
    }

    pub(super) fn base64(&mut self) -> Result<Option<Bytes>, RestApiError> {
        if self.null() {
            return Ok(None);
        }
        if self.peek() != Some(b'"') {
            return Err(malformed("expected binary data as a string in Base64"));
        }
        let text = self.string()?;
        // The `base64` command and Android's encoder insert line breaks.
        let decoded = BASE64.decode(&*text).or_else(|_| BASE64.decode(text.replace(['\r', '\n'], "")));
        let decoded =
            decoded.map_err(|_| malformed("the string is not Base64, in the alphabet with + and /"))?;
        Ok(Some(decoded.into()))
    }

    /// Reads an optional timestamp, given in RFC 3339 format or as seconds or milliseconds since the Unix
    /// epoch.
    pub(super) fn timestamp(&mut self) -> Result<Option<Timestamp>, RestApiError> {
        const EXPECTED: &str = "a time with its zone, such as \"2026-11-22T19:30:05.250Z\", or seconds or milliseconds since 1970";
        if self.null() {
            return Ok(None);
        }
        let text = self.number_or_string(EXPECTED)?;
        let rfc3339_ms = text.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_millisecond);
        match rfc3339_ms.or_else(|| parse_epoch_ms(&text)) {
            Some(ms @ 0..) if jiff::Timestamp::from_millisecond(ms).is_ok() => Ok(Some(Timestamp(ms))),
            _ => Err(self.invalid(format!("expected {EXPECTED}, but found `{}`", shortened(&text)))),
        }
    }

    pub(super) fn headers(&mut self) -> Result<Vec<Header>, RestApiError> {
        let mut headers = Vec::new();
        if self.null() {
            return Ok(headers);
        }
        if self.peek() == Some(b'{') {
            return Err(self.invalid(r#"expected an array such as [{"name": "trace", "value": "BASE64"}]"#));
        }
        self.array(&mut |reader| reader.header().map(|header| headers.push(header)))?;
        Ok(headers)
    }

    fn header(&mut self) -> Result<Header, RestApiError> {
        if self.header_count == HEADERS_MAX {
            let message = format!("a request may have {HEADERS_MAX} headers; send fewer at once");
            return Err(RestApiError::new(RestErrorCode::TooLarge, message));
        }
        self.header_count += 1;
        let mut name = None;
        let mut value = None;
        self.object(&mut |reader, field| {
            match field {
                // Strimzi's Kafka Bridge uses `key` for the header name.
                "name" | "key" if name.is_none() => name = reader.text()?,
                "value" => value = reader.base64()?,
                _ => return Err(reader.unknown_field("name or value")),
            }
            Ok(())
        })?;
        let name = name.ok_or_else(|| self.invalid("a header needs a name"))?;
        Ok(Header { key: name.into(), value })
    }
}

/// Parses a numeric timestamp into milliseconds since the Unix epoch. Confluent's REST Proxy interprets the
/// number as seconds, and Strimzi as milliseconds. Twelve or more digits are read as milliseconds, because as
/// seconds they would be after the year 5000.
fn parse_epoch_ms(text: &str) -> Option<i64> {
    const SECONDS_DIGITS_MAX: usize = 11;
    let (integer_part, fraction) = text.split_once('.').unwrap_or((text, ""));
    if integer_part.is_empty()
        || !integer_part.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit())
    {
        return None;
    }
    if integer_part.len() > SECONDS_DIGITS_MAX {
        return integer_part.parse().ok();
    }
    format!("{integer_part}{fraction:0<3.3}").parse().ok()
}
