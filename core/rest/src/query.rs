//! Parses the query string of a URL.

use crate::{RestApiError, RestErrorCode};
use percent_encoding::percent_decode_str;
use std::fmt;

/// The decoded names and values of a URL's query string, in their original order. Values are bytes, because a
/// value can be a record key.
#[derive(Clone, Default)]
pub struct QueryParameters(Vec<(String, Vec<u8>)>);

/// Omits all parameters, because a parameter can contain an access token.
impl fmt::Debug for QueryParameters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("QueryParameters")
    }
}

fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(&text.replace('+', " ")).collect()
}

impl QueryParameters {
    /// Parses a query string in the same way as `URLSearchParams` in browsers.
    pub fn parse(query: &str) -> Self {
        let mut parameters = Vec::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            parameters.push((String::from_utf8_lossy(&decode(name)).into_owned(), decode(value)));
        }
        Self(parameters)
    }

    /// Returns the name of each parameter, including repeated names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// Returns all values of the parameter `name`.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.0.iter().filter(move |(given, _)| given == name).map(|(_, value)| value.as_slice())
    }

    /// Returns the first value of the parameter `name`.
    pub fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.all(name).next()
    }

    /// Returns the first value of the parameter `name` as text. Fails if the value is not UTF-8.
    pub fn text(&self, name: &str) -> Result<Option<&str>, RestApiError> {
        let text = self.bytes(name).map(str::from_utf8).transpose();
        text.map_err(|_| {
            RestApiError::new(RestErrorCode::BadRequest, format!("The parameter {name} must be UTF-8."))
        })
    }

    /// Returns the first value of the parameter `name` as an integer. Fails if the value is not an integer.
    pub fn number(&self, name: &str) -> Result<Option<i64>, RestApiError> {
        let number = self.text(name)?.map(|text| text.trim().parse()).transpose();
        number.map_err(|_| {
            RestApiError::new(
                RestErrorCode::BadRequest,
                format!("The parameter {name} must be a whole number."),
            )
        })
    }
}
