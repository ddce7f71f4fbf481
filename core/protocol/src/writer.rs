//! Encodes the primitive types of the wire format.

use bytes::{BufMut, Bytes, BytesMut};

use crate::reader::Length;

/// The error for a message that cannot be encoded, because a value is too long for its length prefix in the
/// chosen version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a field is too long to be written")]
pub struct EncodeError;

/// A growable buffer for encoding a frame. A length overflow is recorded and reported by [`Writer::finish`], so
/// that individual writes need no error handling.
#[derive(Debug, Default)]
pub struct Writer {
    buffer: BytesMut,
    overflowed: bool,
}

impl Writer {
    /// Creates an empty writer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty writer with a capacity of `n` bytes.
    pub fn with_capacity(n: usize) -> Self {
        Self { buffer: BytesMut::with_capacity(n), overflowed: false }
    }

    /// Returns the encoded bytes, or an error if any length overflowed its prefix.
    pub fn finish(self) -> Result<Bytes, EncodeError> {
        if self.overflowed { Err(EncodeError) } else { Ok(self.buffer.freeze()) }
    }

    /// Returns the number of bytes written.
    pub fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Whether nothing has been written.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Appends raw bytes, without a length prefix.
    pub fn put(&mut self, bytes: &[u8]) {
        self.buffer.put_slice(bytes);
    }

    /// Appends an `i8`.
    pub fn put_i8(&mut self, value: i8) {
        self.buffer.put_i8(value);
    }

    /// Appends a big-endian `i16`.
    pub fn put_i16(&mut self, value: i16) {
        self.buffer.put_i16(value);
    }

    /// Appends a big-endian `i32`.
    pub fn put_i32(&mut self, value: i32) {
        self.buffer.put_i32(value);
    }

    /// Appends a big-endian `i64`.
    pub fn put_i64(&mut self, value: i64) {
        self.buffer.put_i64(value);
    }

    /// Appends an unsigned varint (KIP-482).
    pub fn put_uvarint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.buffer.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.buffer.put_u8(value as u8);
    }

    /// Appends a length or an element count in the encoding `kind`. `None` encodes null.
    pub fn put_length(&mut self, kind: Length, length: Option<usize>) {
        match (kind, length) {
            (Length::Compact, None) => self.put_uvarint(0),
            (Length::Compact, Some(n)) => {
                let plus_one = n.checked_add(1).and_then(|n| u32::try_from(n).ok());
                let plus_one = self.or_overflow(plus_one);
                self.put_uvarint(plus_one);
            }
            (Length::Short, None) => self.put_i16(-1),
            (Length::Short, Some(n)) => {
                let n = self.or_overflow(i16::try_from(n).ok());
                self.put_i16(n);
            }
            (Length::Int, None) => self.put_i32(-1),
            (Length::Int, Some(n)) => {
                let n = self.or_overflow(i32::try_from(n).ok());
                self.put_i32(n);
            }
        }
    }

    /// Appends a tagged field: the tag, the value's size, and the value that the closure `value` writes.
    pub fn put_tagged(&mut self, tag: u32, value: impl FnOnce(&mut Self)) {
        self.put_uvarint(tag);
        let start = self.buffer.len();
        value(self);
        let end = self.buffer.len();
        let size = self.or_overflow(u32::try_from(end - start).ok());
        // The size is known only now, and takes one to five bytes. Append it and rotate it in front of the
        // value, so that earlier bytes do not move.
        self.put_uvarint(size);
        let size_bytes = self.buffer.len() - end;
        self.buffer[start..].rotate_right(size_bytes);
    }

    /// Overwrites the four bytes at `position` with `value`.
    pub(crate) fn patch_i32(&mut self, position: usize, value: i32) {
        self.buffer[position..position + 4].copy_from_slice(&value.to_be_bytes());
    }

    /// Fills in the frame's length prefix, for which the buffer's first four bytes must be reserved. The length
    /// covers the rest of the buffer plus `external_bytes`, the size of the records that are sent from outside
    /// the buffer.
    pub(crate) fn patch_frame_length(&mut self, external_bytes: usize) {
        let length = self.buffer.len().checked_sub(4).and_then(|n| n.checked_add(external_bytes));
        let length = self.or_overflow(length.and_then(|n| i32::try_from(n).ok()));
        self.patch_i32(0, length);
    }

    /// Unwraps `value`, the result of converting a length to the integer type of its prefix. `None` means that
    /// the length does not fit: the method then returns zero, and [`Writer::finish`] will fail.
    fn or_overflow<T: Default>(&mut self, value: Option<T>) -> T {
        self.overflowed |= value.is_none();
        value.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writing_a_tagged_field_does_not_move_earlier_bytes() {
        let mut writer = Writer::with_capacity(1000);
        writer.put(b"head");
        let address = writer.buffer.as_ptr();
        writer.put_tagged(7, |outer| outer.put_tagged(300, |inner| inner.put(&[9; 200])));
        assert_eq!(
            writer.buffer.as_ptr(),
            address,
            "copying the buffer for each field would take quadratic time"
        );
        let expected = [b"head".as_slice(), &[7, 204, 1, 172, 2, 200, 1], &[9; 200]].concat();
        assert_eq!(writer.finish().expect("no length overflows"), expected);
    }
}
