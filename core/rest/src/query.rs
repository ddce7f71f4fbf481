//! The parameters behind the `?` of a URL.

use crate::{Code, Problem};
use percent_encoding::percent_decode_str;
use std::fmt;

/// Decoded names and values, in the order given. Values are bytes, because a record's key can be one of them.
#[derive(Clone, Default)]
pub struct Query(Vec<(String, Vec<u8>)>);

/// It shows nothing, because a parameter can be a token.
impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Query")
    }
}

fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(&text.replace('+', " ")).collect()
}

impl Query {
    /// Reads a query as browsers' `URLSearchParams` does.
    pub fn parse(query: &str) -> Self {
        let mut parameters = Vec::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            parameters.push((String::from_utf8_lossy(&decode(name)).into_owned(), decode(value)));
        }
        Self(parameters)
    }

    /// The name of each parameter, with repetitions.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// Each value of a parameter.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.0.iter().filter(move |(given, _)| given == name).map(|(_, value)| value.as_slice())
    }

    /// The first value of a parameter.
    pub fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.all(name).next()
    }

    /// The first value of a parameter, which must be UTF-8.
    pub fn text(&self, name: &str) -> Result<Option<&str>, Problem> {
        let text = self.bytes(name).map(str::from_utf8).transpose();
        text.map_err(|_| Problem::new(Code::BadRequest, format!("The parameter {name} must be UTF-8.")))
    }

    /// The first value of a parameter, which must be a whole number.
    pub fn number(&self, name: &str) -> Result<Option<i64>, Problem> {
        let number = self.text(name)?.map(|text| text.trim().parse()).transpose();
        number.map_err(|_| {
            Problem::new(Code::BadRequest, format!("The parameter {name} must be a whole number."))
        })
    }
}
