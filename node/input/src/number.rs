//! Parses integers, with or without the separators that the web UI displays.

use crate::InputError;
use highwater_core::client::position;

/// Parses a signed integer such as `-5` or `1,234`.
pub fn parse_integer(text: &str) -> Result<i64, InputError> {
    position::parse_integer(text).ok_or_else(|| InputError::Integer(text.to_owned()))
}

/// Parses an offset, which must not be negative.
pub fn parse_offset(text: &str) -> Result<i64, InputError> {
    match parse_integer(text)? {
        ..0 => Err(InputError::NegativeOffset),
        offset => Ok(offset),
    }
}
