//! Decodes the primitive types of the wire format. Every length is checked against the remaining bytes before
//! anything is allocated.
//!
//! This module is independent of specific messages: [`crate::field`] defines the field types, and the derive
//! macro determines their order.

use bytes::Bytes;

use crate::ErrorCode;

/// The reason why bytes cannot be decoded as the expected message. If the message is a request, no response is
/// possible, so the broker must close the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// A field, length or count extends beyond the end of the input.
    Truncated,
    /// A field is null in a version in which it is not nullable.
    NullNotAllowed,
    /// A length is less than −1.
    NegativeLength,
    /// A varint has more bits than its type.
    VarintTooLong,
    /// A string is not valid UTF-8.
    InvalidUtf8,
    /// The decoded message would use far more memory than its encoded size justifies; see
    /// [`Reader::memory_max`].
    TooLarge,
    /// The message type does not support the requested version.
    UnsupportedVersion,
}

impl std::fmt::Display for DecodeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Truncated => "a length reaches beyond the end of the message",
            Self::NullNotAllowed => "null where this version allows none",
            Self::NegativeLength => "a length below -1",
            Self::VarintTooLong => "a variable-length integer that is too long",
            Self::InvalidUtf8 => "a string that is not UTF-8",
            Self::TooLarge => "a message that takes too much memory",
            Self::UnsupportedVersion => "a version that is not supported",
        })
    }
}

impl std::error::Error for DecodeError {}

/// A cursor that decodes the primitive types of the wire format from a frame. It checks every length against
/// the remaining bytes, and limits the memory of the decoded arrays.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    frame: &'a Bytes,
    position: usize,
    end: usize,
    memory_budget: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `frame`.
    pub fn new(frame: &'a Bytes) -> Self {
        Self { frame, position: 0, end: frame.len(), memory_budget: Self::memory_max(frame.len()) }
    }

    /// Creates a reader at `position` in `frame`.
    pub(crate) fn at_position(frame: &'a Bytes, position: usize) -> Self {
        Self { position, ..Self::new(frame) }
    }

    /// Returns the entire frame, regardless of the reader's position.
    pub(crate) fn frame(&self) -> &'a Bytes {
        self.frame
    }

    /// Returns the limit on the total memory, in bytes, of the arrays decoded from a frame of `len` bytes: 32
    /// times `len` plus 4 KiB, or 4 times `len` plus 16 MiB if that is less.
    ///
    /// The limit keeps a malicious frame from exhausting the broker's memory. An array element with only empty
    /// fields can be 32 times as large in memory as on the wire, so checking counts against the remaining bytes
    /// is not enough. A message with real contents needs less than 4 times its encoded size. Small messages may
    /// use the full factor of 32, because the number of connections limits how many of them exist at once.
    pub const fn memory_max(len: usize) -> usize {
        let (small, large) = (32 * len + 4096, 4 * len + (16 << 20));
        if small < large { small } else { large }
    }

    /// Returns the number of unread bytes in the frame or, while a tagged field is being read, in that field.
    ///
    /// The broker tolerates unread bytes after a request's body: librdkafka 2.16.0 sends one extra byte after
    /// AlterUserScramCredentials, and Kafka accepts it.
    pub fn remaining(&self) -> usize {
        self.end - self.position
    }

    /// Returns the reader's position, in bytes from the start of the frame.
    pub fn position(&self) -> usize {
        self.position
    }

    /// Reads the next `n` bytes as a borrowed slice.
    pub fn take(&mut self, n: usize) -> Result<&'a [u8], DecodeError> {
        if n > self.remaining() {
            return Err(DecodeError::Truncated);
        }
        let bytes = &self.frame[self.position..self.position + n];
        self.position += n;
        Ok(bytes)
    }

    /// Reads the next `n` bytes as a `Bytes` that shares the frame's memory.
    pub fn take_shared(&mut self, n: usize) -> Result<Bytes, DecodeError> {
        let start = self.position;
        self.take(n)?;
        Ok(self.frame.slice(start..start + n))
    }

    /// Reads the next `N` bytes into an array.
    pub fn take_array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    /// Reads a boolean. Any non-zero byte is true.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        Ok(self.i8()? != 0)
    }

    /// Reads an `i8`.
    pub fn i8(&mut self) -> Result<i8, DecodeError> {
        Ok(i8::from_be_bytes(self.take_array()?))
    }

    /// Reads a big-endian `i16`.
    pub fn i16(&mut self) -> Result<i16, DecodeError> {
        Ok(i16::from_be_bytes(self.take_array()?))
    }

    /// Reads a big-endian `i32`.
    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        Ok(i32::from_be_bytes(self.take_array()?))
    }

    /// Reads a big-endian `i64`.
    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        Ok(i64::from_be_bytes(self.take_array()?))
    }

    /// Reads an error code. An unknown code, such as one from a newer Kafka, becomes `UnknownServerError`, as
    /// in Kafka's own clients.
    pub fn error_code(&mut self) -> Result<ErrorCode, DecodeError> {
        Ok(ErrorCode::from_code(self.i16()?).unwrap_or(ErrorCode::UnknownServerError))
    }

    /// Reads an unsigned varint of at most 32 bits (KIP-482).
    pub fn uvarint(&mut self) -> Result<u32, DecodeError> {
        let mut value = 0u32;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.take_array()?;
            if shift == 28 && byte > 0x0f {
                return Err(DecodeError::VarintTooLong);
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::VarintTooLong)
    }

    /// Reads a length or an element count in the encoding `kind`. Returns `None` for null. Fails if the value
    /// is below −1 or exceeds the number of remaining bytes.
    pub fn length(&mut self, kind: Length) -> Result<Option<usize>, DecodeError> {
        let length = match kind {
            Length::Compact => i64::from(self.uvarint()?) - 1,
            Length::Short => i64::from(self.i16()?),
            Length::Int => i64::from(self.i32()?),
        };
        match usize::try_from(length) {
            Ok(n) if n <= self.remaining() => Ok(Some(n)),
            Ok(_) => Err(DecodeError::Truncated),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err(DecodeError::NegativeLength),
        }
    }

    /// Reads `n` bytes as a UTF-8 string that borrows from the frame.
    pub fn text(&mut self, n: usize) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.take(n)?).map_err(|_| DecodeError::InvalidUtf8)
    }

    /// Reads the tagged fields at the end of a struct in a flexible version (KIP-482). Calls `read_field` with
    /// each tag and a reader that is limited to the field's value. Skips any part of the value that
    /// `read_field` leaves unread, so the callback can ignore unknown tags.
    pub fn tagged_fields(
        &mut self,
        mut read_field: impl FnMut(u32, &mut Self) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        for _ in 0..self.uvarint()? {
            let tag = self.uvarint()?;
            let size = self.uvarint()? as usize;
            if size > self.remaining() {
                return Err(DecodeError::Truncated);
            }
            let value_end = self.position + size;
            let outer_end = std::mem::replace(&mut self.end, value_end);
            read_field(tag, self)?;
            self.end = outer_end;
            self.position = value_end;
        }
        Ok(())
    }

    /// Skips all tagged fields, for a struct that declares none.
    pub fn skip_tagged_fields(&mut self) -> Result<(), DecodeError> {
        self.tagged_fields(|_, _| Ok(()))
    }

    /// Deducts `bytes` from the memory budget for this frame's arrays. Call this before allocating an array; it
    /// fails with `TooLarge` if the budget is exhausted.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), DecodeError> {
        self.memory_budget = self.memory_budget.checked_sub(bytes).ok_or(DecodeError::TooLarge)?;
        Ok(())
    }
}

/// The wire encoding of a length prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Length {
    /// An unsigned varint of the length plus one, or 0 for null. Used for strings, bytes fields and arrays in
    /// the bodies of flexible versions.
    Compact,
    /// A 16-bit length, or −1 for null. Used for strings in non-flexible versions, and for the request header's
    /// client id in all versions.
    Short,
    /// A 32-bit length, or −1 for null. Used for bytes fields and arrays in non-flexible versions.
    Int,
}
