//! Splits the body of a version 3 produce request into records. The body is a sequence of JSON objects, and
//! arrives in fragments of any size.
//!
//! The splitter only matches braces, so a record with invalid contents does not affect the other records.

use super::reader::{is_space, malformed};
use crate::{Code, Problem};
use bytes::{Buf, Bytes};

/// The description of the token that must start each record, for error messages.
pub(super) const RECORD: &str = "`{` (records follow each other without commas or an array around them)";

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The splitter's lexical state. A quote switches between `Structure` and `String`. A backslash in a string
/// enters `Escape`, and the next byte returns to `String`.
#[derive(Clone, Copy, Debug)]
enum Within {
    Structure,
    String,
    Escape,
}

/// Incrementally splits a streamed request body into JSON objects, one per record.
#[derive(Debug)]
pub struct Splitter {
    record_bytes_max: usize,
    /// The bytes received so far of the current, incomplete record.
    partial: Vec<u8>,
    depth: usize,
    within: Within,
    records: u64,
}

impl Splitter {
    /// Creates a splitter that limits the JSON of each record to `record_bytes_max`.
    pub const fn new(record_bytes_max: usize) -> Self {
        Self { record_bytes_max, partial: Vec::new(), depth: 0, within: Within::Structure, records: 0 }
    }

    /// Consumes bytes from `fragment` until a record is complete, and returns that record. Returns `None` if
    /// `fragment` ran out first. An error is fatal, because the start of the next record is then unknown.
    pub fn split(&mut self, piece: &mut Bytes) -> Result<Option<Vec<u8>>, Problem> {
        if self.depth == 0 {
            let is_between = |byte: &&u8| is_space(**byte) || BYTE_ORDER_MARK.contains(byte);
            piece.advance(piece.iter().take_while(is_between).count());
            if let Some(found) = piece.first().filter(|first| **first != b'{') {
                return Err(self.broken(&format!("expected {RECORD}, but found `{}`", found.escape_ascii())));
            }
        }
        let end = self.find_end(piece)?;
        let taken = piece.split_to(end.unwrap_or(piece.len()));
        if self.partial.len() + taken.len() > self.record_bytes_max {
            let why = format!(
                "it has more than {} bytes (highwater.http.max.request.bytes)",
                self.record_bytes_max
            );
            return Err(Problem::new(Code::TooLarge, self.broken(&why).message));
        }
        self.partial.extend_from_slice(&taken);
        if end.is_none() {
            return Ok(None);
        }
        self.records += 1;
        Ok(Some(std::mem::take(&mut self.partial)))
    }

    fn find_end(&mut self, piece: &[u8]) -> Result<Option<usize>, Problem> {
        for (index, byte) in piece.iter().enumerate() {
            match (self.within, byte) {
                (Within::Structure, b'{') => self.depth += 1,
                (Within::Structure, b'}') => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(Some(index + 1));
                    }
                }
                (Within::Structure, b'"') | (Within::Escape, _) => self.within = Within::String,
                (Within::String, b'"') => self.within = Within::Structure,
                (Within::String, b'\\') => self.within = Within::Escape,
                (Within::String, b'\n') => {
                    return Err(self.broken("a string has no closing quote on its line"));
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
    pub fn finish(&self) -> Result<(), Problem> {
        if self.depth > 0 {
            return Err(self.broken("the body ends before its closing brace"));
        }
        if self.records == 0 {
            let message = format!("The body is empty. Send a record such as {}.", super::v3::EXAMPLE);
            return Err(Problem::with_code(422, 42206, message));
        }
        Ok(())
    }

    /// Returns the error that ends the stream at the current record.
    pub fn broken(&self, why: &str) -> Problem {
        malformed(&format!("record {}: {why}; nothing is stored from this record on", self.records + 1))
    }
}
