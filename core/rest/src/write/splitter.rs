//! Splits the body of a version 3 produce request into records. The body is a sequence of JSON objects, and
//! arrives in fragments of any size.
//!
//! The splitter only matches braces, so a record with invalid contents does not affect the other records.

use super::reader::{is_space, malformed};
use crate::{RestApiError, RestErrorCode};
use bytes::{Buf, Bytes};

/// The description of the token that must start each record, for error messages.
pub(super) const EXPECTED_RECORD_START: &str =
    "`{` (records follow each other without commas or an array around them)";

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The splitter's lexical state. A quote switches between `Structure` and `String`. A backslash in a string
/// enters `Escape`, and the next byte returns to `String`.
#[derive(Clone, Copy, Debug)]
enum ScanState {
    Structure,
    String,
    Escape,
}

/// Incrementally splits a streamed request body into JSON objects, one per record.
#[derive(Debug)]
pub struct RecordSplitter {
    record_bytes_max: usize,
    /// The bytes received so far of the current, incomplete record.
    partial: Vec<u8>,
    depth: usize,
    state: ScanState,
    records: u64,
}

impl RecordSplitter {
    /// Creates a splitter that limits the JSON of each record to `record_bytes_max`.
    pub const fn new(record_bytes_max: usize) -> Self {
        Self { record_bytes_max, partial: Vec::new(), depth: 0, state: ScanState::Structure, records: 0 }
    }

    /// Consumes bytes from `fragment` until a record's JSON object is complete, and returns that JSON. Returns
    /// `None` if `fragment` ran out first. Fails if the record is too large, does not start with `{`, or has a
    /// line break inside a string. An error is fatal, because the start of the next record is then unknown.
    pub fn split(&mut self, fragment: &mut Bytes) -> Result<Option<Vec<u8>>, RestApiError> {
        if self.depth == 0 {
            let is_separator = |byte: &&u8| is_space(**byte) || BYTE_ORDER_MARK.contains(byte);
            fragment.advance(fragment.iter().take_while(is_separator).count());
            if let Some(found) = fragment.first().filter(|first| **first != b'{') {
                return Err(self.fatal_error(&format!(
                    "expected {EXPECTED_RECORD_START}, but found `{}`",
                    found.escape_ascii()
                )));
            }
        }
        let end = self.find_end(fragment)?;
        let consumed = fragment.split_to(end.unwrap_or(fragment.len()));
        if self.partial.len() + consumed.len() > self.record_bytes_max {
            let reason = format!(
                "it has more than {} bytes (highwater.http.max.request.bytes)",
                self.record_bytes_max
            );
            return Err(RestApiError::new(RestErrorCode::TooLarge, self.fatal_error(&reason).message));
        }
        self.partial.extend_from_slice(&consumed);
        if end.is_none() {
            return Ok(None);
        }
        self.records += 1;
        Ok(Some(std::mem::take(&mut self.partial)))
    }

    fn find_end(&mut self, fragment: &[u8]) -> Result<Option<usize>, RestApiError> {
        for (index, byte) in fragment.iter().enumerate() {
            match (self.state, byte) {
                (ScanState::Structure, b'{') => self.depth += 1,
                (ScanState::Structure, b'}') => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(Some(index + 1));
                    }
                }
                (ScanState::Structure, b'"') | (ScanState::Escape, _) => self.state = ScanState::String,
                (ScanState::String, b'"') => self.state = ScanState::Structure,
                (ScanState::String, b'\\') => self.state = ScanState::Escape,
                (ScanState::String, b'\n') => {
                    return Err(self.fatal_error("a string has no closing quote on its line"));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    /// Returns the number of buffered bytes of the current, incomplete record.
    pub const fn partial_bytes(&self) -> usize {
        self.partial.len()
    }

    /// Checks the end of the body. Fails if a record is incomplete, or if the body contained no record.
    pub fn finish(&self) -> Result<(), RestApiError> {
        if self.depth > 0 {
            return Err(self.fatal_error("the body ends before its closing brace"));
        }
        if self.records == 0 {
            let message = format!("The body is empty. Send a record such as {}.", super::v3::EXAMPLE);
            return Err(RestApiError::with_code(422, 42206, message));
        }
        Ok(())
    }

    /// Returns the error that ends the stream at the current record.
    pub fn fatal_error(&self, reason: &str) -> RestApiError {
        malformed(&format!("record {}: {reason}; nothing is stored from this record on", self.records + 1))
    }
}
