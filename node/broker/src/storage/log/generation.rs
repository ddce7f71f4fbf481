//! The file `generation`, by which the controller recognises an older copy of the data directory.
//!
//! ```text
//!  the generation, big-endian u64 │ its bitwise complement
//! ```

use super::DataDir;
use crate::storage::disk::{read_all, replace_file};
use std::io;

const GENERATION_FILE: &str = "generation";

fn encode(generation: u64) -> Vec<u8> {
    [generation.to_be_bytes(), (!generation).to_be_bytes()].concat()
}

impl DataDir {
    /// Returns the stored generation, which is 0 before the first write, or `None` if the file is unreadable.
    pub(crate) fn read_generation(&self) -> Option<u64> {
        match read_all(self.disk(), &self.path().join(GENERATION_FILE), 16) {
            Ok(bytes) => {
                let generation = u64::from_be_bytes(*bytes.first_chunk()?);
                (bytes == encode(generation)).then_some(generation)
            }
            Err(error) => (error.kind() == io::ErrorKind::NotFound).then_some(0),
        }
    }

    /// Durably replaces the stored generation.
    pub(crate) fn write_generation(&self, generation: u64) -> io::Result<()> {
        replace_file(self.disk(), &self.path().join(GENERATION_FILE), &encode(generation))
    }
}
