//! The value of `--skip`: a position in the input, with a checksum that detects a changed input.

use highwater_command_support::output::count;
use highwater_core::batch::crc32c;
use highwater_operations::CliError;
use std::fmt;

/// The 32-bit FNV prime. Multiplying by it makes the checksum depend on the order of the records.
const MULTIPLIER: u32 = 0x0100_0193;

/// The position after the first records of an input. Its text is `N` or `N:CHECKSUM`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) records: u64,
    /// The checksum of those records, or `None` if the user gave only their number.
    checksum: Option<u32>,
}

impl Position {
    pub(super) const START: Self = Self { records: 0, checksum: Some(1) };

    pub(super) fn parse(text: &str) -> Result<Self, CliError> {
        let invalid = |error: std::num::ParseIntError| {
            CliError::usage(format!("{error}; give a number, or the N:CHECKSUM that `produce` printed"))
        };
        let (records, checksum) = match text.split_once(':') {
            Some((records, hex)) => (records, Some(u32::from_str_radix(hex, 16).map_err(invalid)?)),
            None => (text, None),
        };
        Ok(Self { records: records.parse().map_err(invalid)?, checksum })
    }

    /// Returns the position after one more record.
    pub(super) fn after(self, record: &[u8]) -> Self {
        let checksum =
            self.checksum.map(|sum| (sum.rotate_left(5) ^ crc32c(record)).wrapping_mul(MULTIPLIER));
        Self { records: self.records + 1, checksum }
    }

    /// Checks that the `skipped` records are those that this value of `--skip` describes.
    pub(super) fn verify(self, skipped: Self, unit: &str) -> Result<(), CliError> {
        // A plain number may skip the header of a file that turns out to be empty.
        if self.checksum.is_none() {
            return Ok(());
        }
        let units = count(skipped.records, unit, &format!("{unit}s"));
        if skipped.records < self.records {
            return Err(CliError::new(format!(
                "--skip {self}: the input has only {units}, so nothing was sent\n  \
                 give the whole input of the earlier run, or omit --skip to send all of this one"
            )));
        }
        if self != skipped {
            return Err(CliError::new(format!(
                "--skip {self}: the input has changed within its first {units}, so nothing was sent\n  \
                 resume with the original input, or load all of this one into an empty topic without --skip\n  \
                 if you only edited {unit}s, and did not add, remove or move any, omit the colon and the checksum; \
                 do not do that with a new dump, whose order can differ"
            )));
        }
        Ok(())
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.checksum {
            Some(checksum) => write!(formatter, "{}:{checksum:08x}", self.records),
            None => write!(formatter, "{}", self.records),
        }
    }
}
