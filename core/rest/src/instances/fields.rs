//! Extracts the fields of a consumer request's JSON body. Each error message contains the path of the invalid
//! field.
//!
//! As in Confluent's REST Proxy, numbers and booleans may be quoted, and `null` is equivalent to an absent
//! field.

use crate::{RestApiError, RestErrorCode};
use serde_json::{Map, Value};
use std::ops::RangeInclusive;

/// The maximum size of a consumer request's body. It suffices for the offsets of 10,000 partitions.
const BODY_BYTES_MAX: usize = 1 << 20;
const QUOTED_CHARS_MAX: usize = 64;

/// Rejects a body that is so large that its parsed JSON tree would use too much memory.
pub fn check_body_size(body: &[u8]) -> Result<(), RestApiError> {
    if body.len() > BODY_BYTES_MAX {
        let message =
            format!("A consumer's request may have {BODY_BYTES_MAX} bytes. Send it in several parts.");
        return Err(RestApiError::new(RestErrorCode::TooLarge, message));
    }
    Ok(())
}

/// The fields of a JSON object that have not been extracted yet.
pub(super) struct JsonFields {
    /// The path that precedes a field's name in error messages, such as `offsets[2].`.
    path_prefix: String,
    remaining: Map<String, Value>,
    /// The error code to return for an invalid or missing value.
    code: RestErrorCode,
}

impl JsonFields {
    /// Parses a body as a JSON object. An empty body or `null` counts as an object without fields. `code` is
    /// the error code for fields that later turn out to be invalid or missing.
    pub(super) fn parse(body: &[u8], code: RestErrorCode) -> Result<Self, RestApiError> {
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let parsed =
            if body.trim_ascii().is_empty() { Ok(Value::Null) } else { serde_json::from_slice(body) };
        let remaining = match parsed {
            Ok(Value::Object(fields)) => fields,
            Ok(Value::Null) => Map::new(),
            Ok(_) => {
                return Err(RestApiError::new(RestErrorCode::Invalid, "The body must be a JSON object."));
            }
            Err(error) => {
                return Err(RestApiError::new(
                    RestErrorCode::BadRequest,
                    format!("The body is not JSON: {error}."),
                ));
            }
        };
        Ok(Self { path_prefix: String::new(), remaining, code })
    }

    /// Fails if the object has a non-null field that is not in `known`, because ignoring a misspelled field
    /// would change the request's effect.
    pub(super) fn deny_unknown(self, known: &[&str]) -> Result<Self, RestApiError> {
        let is_unknown =
            |(name, value): &(&String, &Value)| !value.is_null() && !known.contains(&name.as_str());
        let Some((name, _)) = self.remaining.iter().find(is_unknown) else { return Ok(self) };
        let message = format!(
            "The field \"{name:.QUOTED_CHARS_MAX$}\" is unknown. This request takes: {}.",
            known.join(", ")
        );
        Err(RestApiError::new(RestErrorCode::Invalid, message))
    }

    /// Accepts `alias` as another name for the field `name`. Fails if the two have different values.
    pub(super) fn alias(mut self, alias: &str, name: &str) -> Result<Self, RestApiError> {
        let Some(aliased) = self.text(alias)? else { return Ok(self) };
        if self.text(name)?.is_some_and(|value| value != aliased) {
            let message = format!("{alias} is an alias of {name}, but their values differ. Send only one.");
            return Err(RestApiError::new(self.code, message));
        }
        self.remaining.insert(name.to_owned(), aliased.into());
        Ok(self)
    }

    pub(super) fn invalid(&self, name: &str, expected: &str) -> RestApiError {
        RestApiError::new(self.code, format!("{}{name} must be {expected}.", self.path_prefix))
    }

    pub(super) fn missing(&self, name: &str) -> RestApiError {
        RestApiError::new(self.code, format!("{}{name} is missing.", self.path_prefix))
    }

    fn take(&mut self, name: &str) -> Option<Value> {
        self.remaining.remove(name).filter(|value| !value.is_null())
    }

    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, RestApiError> {
        match self.take(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(Value::Array(_) | Value::Object(_)) => Err(self.invalid(name, "a single value")),
            Some(scalar) => Ok(Some(scalar.to_string())),
        }
    }

    /// Extracts a field as trimmed, lower-case text, for comparison with keywords.
    pub(super) fn keyword(&mut self, name: &str) -> Result<Option<String>, RestApiError> {
        Ok(self.text(name)?.map(|text| text.trim().to_ascii_lowercase()))
    }

    pub(super) fn number(
        &mut self,
        name: &str,
        range: RangeInclusive<i64>,
    ) -> Result<Option<i64>, RestApiError> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        // Some languages serialize every number with a fraction.
        match text.strip_suffix(".0").unwrap_or(&text).trim().parse() {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => {
                Err(self.invalid(name, &format!("a whole number from {} to {}", range.start(), range.end())))
            }
        }
    }

    pub(super) fn list(&mut self, name: &str) -> Result<Option<Vec<Value>>, RestApiError> {
        match self.take(name) {
            None => Ok(None),
            Some(Value::Array(items)) => Ok(Some(items)),
            Some(_) => Err(self.invalid(name, "a list")),
        }
    }

    pub(super) fn objects(&mut self, name: &str) -> Result<Option<Vec<Self>>, RestApiError> {
        let Some(items) = self.list(name)? else { return Ok(None) };
        let mut objects = Vec::new();
        for (index, item) in items.into_iter().enumerate() {
            let Value::Object(remaining) = item else {
                return Err(self.invalid(&format!("{name}[{index}]"), "an object"));
            };
            objects.push(Self { path_prefix: format!("{name}[{index}]."), remaining, code: self.code });
        }
        Ok(Some(objects))
    }
}
