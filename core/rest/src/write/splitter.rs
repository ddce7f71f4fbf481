//! Finds the records in a stream of version 3: JSON objects, one after the other, which arrive in pieces of any size.
//!
//! It only counts braces. So a record that is invalid between its braces spoils no other.

use super::reader::{is_space, malformed};
use crate::{Code, Problem};
use bytes::{Buf, Bytes};

/// What must come between records, for messages.
pub(super) const RECORD: &str = "`{` (records follow each other without commas or an array around them)";

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

#[derive(Clone, Copy, Debug)]
enum Within {
    Structure,
    String,
    Escape,
}

/// See the [module](self).
#[derive(Debug)]
pub struct Splitter {
    record_bytes_max: usize,
    /// The bytes so far of a record that is not complete.
    partial: Vec<u8>,
    depth: usize,
    within: Within,
    records: u64,
}

impl Splitter {
    /// Takes the size limit for the JSON of one record.
    pub const fn new(record_bytes_max: usize) -> Self {
        Self { record_bytes_max, partial: Vec::new(), depth: 0, within: Within::Structure, records: 0 }
    }

    /// Takes bytes from `piece` until a record is complete, or else all of them. After an error nobody can tell where the
    /// next record begins.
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

    /// The bytes so far of a record that is not complete.
    pub const fn partial_bytes(&self) -> usize {
        self.partial.len()
    }

    /// Checks that the body may end here.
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

    /// The stream ends at the present record.
    pub fn broken(&self, why: &str) -> Problem {
        malformed(&format!("record {}: {why}; nothing is stored from this record on", self.records + 1))
    }
}
