//! Avro's binary encoding of numbers and byte strings.

use std::fmt;

/// The reason why bytes are not a valid binary Avro value.
#[derive(Clone, Copy, Debug)]
pub(super) enum WireError {
    Truncated,
    NumberTooLarge,
    NegativeLength,
    NotUtf8,
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            WireError::Truncated => "the record ends too early",
            WireError::NumberTooLarge => "a number is too large for its type",
            WireError::NegativeLength => "a length is negative",
            WireError::NotUtf8 => "the string is not UTF-8",
        })
    }
}

/// A cursor over the unread bytes of a binary Avro record. Copy the reader to look ahead.
#[derive(Clone, Copy)]
pub(super) struct WireReader<'a>(pub &'a [u8]);

impl<'a> WireReader<'a> {
    pub(super) fn read_slice(&mut self, count: usize) -> Result<&'a [u8], WireError> {
        let (head, rest) = self.0.split_at_checked(count).ok_or(WireError::Truncated)?;
        self.0 = rest;
        Ok(head)
    }

    pub(super) fn read_array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        Ok(self.read_slice(N)?.try_into().expect("`read_slice` returns exactly the requested length"))
    }

    /// Reads a zigzag-encoded variable-length integer.
    pub(super) fn read_long(&mut self) -> Result<i64, WireError> {
        let mut zigzag = 0u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.read_array()?;
            if shift == 63 && byte > 1 {
                break;
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        Err(WireError::NumberTooLarge)
    }

    pub(super) fn read_int(&mut self) -> Result<i32, WireError> {
        i32::try_from(self.read_long()?).map_err(|_| WireError::NumberTooLarge)
    }

    pub(super) fn read_bytes(&mut self) -> Result<&'a [u8], WireError> {
        let length = usize::try_from(self.read_long()?).map_err(|_| WireError::NegativeLength)?;
        self.read_slice(length)
    }

    pub(super) fn read_string(&mut self) -> Result<&'a str, WireError> {
        str::from_utf8(self.read_bytes()?).map_err(|_| WireError::NotUtf8)
    }

    /// Reads the item count of the next block of an array or map. A count of zero terminates the array or map.
    pub(super) fn read_block_count(&mut self) -> Result<u64, WireError> {
        let count = self.read_long()?;
        if count < 0 {
            // A negative count is followed by the block's size in bytes, for readers that skip the block.
            self.read_long()?;
        }
        Ok(count.unsigned_abs())
    }
}

pub(super) fn write_long(out: &mut Vec<u8>, value: i64) {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

/// Writes a length, count or index as an Avro long.
pub(super) fn write_count(out: &mut Vec<u8>, count: usize) {
    write_long(out, i64::try_from(count).expect("an in-memory length fits in an i64"));
}

pub(super) fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_count(out, bytes.len());
    out.extend_from_slice(bytes);
}
