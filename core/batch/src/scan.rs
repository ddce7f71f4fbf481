//! Scans the records of a batch, compressed or not, and checks every length field before using it.
//!
//! The per-record functions are `#[inline(always)]`, because a function call would cost more than decoding a
//! varint.

use super::compression::CodecDecoder;
use super::varint::{self, VARINT_BYTES_MAX, VARLONG_BYTES_MAX};
use std::io::Read;

/// The reason why scanning a batch's records failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordScanError {
    /// The records are malformed. The text describes the defect.
    Malformed(&'static str),
    /// The codec could not decompress the records.
    Decompression,
    /// The decompressed records exceed the limit on the decompressed size of one batch.
    DecompressionLimit,
}

/// A sequential reader of a batch's record bytes after decompression. It lets the same parsing code read
/// compressed and uncompressed batches.
pub(super) trait ByteSource {
    /// Reads the next byte.
    fn byte(&mut self) -> Result<u8, RecordScanError>;
    /// Skips `n` bytes.
    fn skip(&mut self, n: u64) -> Result<(), RecordScanError>;
    /// Returns the number of bytes consumed so far.
    fn position(&self) -> u64;
    /// Returns whether all bytes have been consumed.
    fn is_at_end(&mut self) -> Result<bool, RecordScanError>;
    /// Returns false if the source certainly has fewer than `n` bytes left. Does not read, so true is no
    /// guarantee for a compressed source.
    fn can_contain(&self, n: u64) -> bool;

    /// Reads a 64-bit zig-zag varint.
    #[inline(always)]
    fn varlong(&mut self) -> Result<i64, RecordScanError> {
        self.raw_varint(VARLONG_BYTES_MAX).map(varint::unzigzag)
    }

    /// Reads a 32-bit zig-zag varint.
    #[inline(always)]
    fn varint(&mut self) -> Result<i32, RecordScanError> {
        let value = varint::unzigzag(self.raw_varint(VARINT_BYTES_MAX)?);
        i32::try_from(value).map_err(|_| RecordScanError::Malformed("a number has more than 32 bits"))
    }

    /// Reads a varint of at most `bytes_max` bytes, without zig-zag decoding.
    #[inline(always)]
    fn raw_varint(&mut self, bytes_max: usize) -> Result<u64, RecordScanError> {
        let first = self.byte()?;
        if first < 0x80 {
            return Ok(first.into());
        }
        let mut raw = u64::from(first & 0x7f);
        for i in 1..bytes_max {
            let byte = self.byte()?;
            raw |= u64::from(byte & 0x7f) << (7 * i);
            if byte < 0x80 {
                return Ok(raw);
            }
        }
        Err(RecordScanError::Malformed("a number does not end"))
    }
}

/// A [`ByteSource`] over uncompressed bytes in memory.
pub(super) struct SliceSource<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) position: usize,
}

const UNEXPECTED_END: RecordScanError = RecordScanError::Malformed("the records end early");

impl ByteSource for SliceSource<'_> {
    #[inline(always)]
    fn byte(&mut self) -> Result<u8, RecordScanError> {
        let byte = *self.bytes.get(self.position).ok_or(UNEXPECTED_END)?;
        self.position += 1;
        Ok(byte)
    }

    fn skip(&mut self, n: u64) -> Result<(), RecordScanError> {
        if !self.can_contain(n) {
            return Err(UNEXPECTED_END);
        }
        self.position += n as usize;
        Ok(())
    }

    fn position(&self) -> u64 {
        self.position as u64
    }

    fn is_at_end(&mut self) -> Result<bool, RecordScanError> {
        Ok(self.position == self.bytes.len())
    }

    fn can_contain(&self, n: u64) -> bool {
        n <= (self.bytes.len() - self.position) as u64
    }
}

/// A [`ByteSource`] that decompresses a batch's records incrementally into a small buffer, the window, so that
/// the entire decompressed batch is never in memory.
pub(super) struct DecompressingSource<'a, W> {
    decoder: CodecDecoder<'a>,
    window: W,
    position: usize,
    end: usize,
    /// The number of decompressed bytes that precede the current contents of `window`, the decompression
    /// buffer.
    window_start: u64,
    /// The number of bytes that the decoder may still produce before it exceeds the decompression limit.
    budget_bytes: u64,
}

impl<'a, W: AsMut<[u8]> + AsRef<[u8]>> DecompressingSource<'a, W> {
    pub(super) fn new(decoder: CodecDecoder<'a>, window: W, decompressed_bytes_max: u64) -> Self {
        Self { decoder, window, position: 0, end: 0, window_start: 0, budget_bytes: decompressed_bytes_max }
    }

    /// Decompresses the next bytes into `window`, whose previous contents must have been consumed. Returns
    /// false at the end of the stream. Fails if the data is corrupt or exceeds the limit on the decompressed
    /// size.
    #[cold]
    fn fill(&mut self) -> Result<bool, RecordScanError> {
        debug_assert_eq!(self.position, self.end, "the window is refilled only after it has been consumed");
        self.window_start += self.end as u64;
        (self.position, self.end) = (0, 0);
        let n = loop {
            match self.decoder.read(self.window.as_mut()) {
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                Err(_) => return Err(RecordScanError::Decompression),
                Ok(n) => break n,
            }
        };
        self.budget_bytes =
            self.budget_bytes.checked_sub(n as u64).ok_or(RecordScanError::DecompressionLimit)?;
        self.end = n;
        Ok(n > 0)
    }

    /// Reads the next `n` bytes into a new buffer. The buffer grows only as data arrives, because `n` is
    /// untrusted.
    pub(super) fn read_bytes(&mut self, n: u64) -> Result<Vec<u8>, RecordScanError> {
        let mut out = Vec::with_capacity(n.min(super::compression::WINDOW_BYTES as u64) as usize);
        while (out.len() as u64) < n {
            if self.position == self.end && !self.fill()? {
                return Err(UNEXPECTED_END);
            }
            let part_len = (n - out.len() as u64).min((self.end - self.position) as u64) as usize;
            out.extend_from_slice(&self.window.as_ref()[self.position..self.position + part_len]);
            self.position += part_len;
        }
        Ok(out)
    }
}

impl<W: AsMut<[u8]> + AsRef<[u8]>> ByteSource for DecompressingSource<'_, W> {
    #[inline(always)]
    fn byte(&mut self) -> Result<u8, RecordScanError> {
        if self.position == self.end && !self.fill()? {
            return Err(UNEXPECTED_END);
        }
        let byte = self.window.as_ref()[self.position];
        self.position += 1;
        Ok(byte)
    }

    fn skip(&mut self, mut n: u64) -> Result<(), RecordScanError> {
        loop {
            let part_len = n.min((self.end - self.position) as u64);
            self.position += part_len as usize;
            n -= part_len;
            if n == 0 {
                return Ok(());
            }
            if !self.fill()? {
                return Err(UNEXPECTED_END);
            }
        }
    }

    fn position(&self) -> u64 {
        self.window_start + self.position as u64
    }

    fn is_at_end(&mut self) -> Result<bool, RecordScanError> {
        Ok(self.position == self.end && !self.fill()?)
    }

    fn can_contain(&self, n: u64) -> bool {
        n <= (self.end - self.position) as u64 + self.budget_bytes
    }
}

/// The properties of a record that validation needs. `scan_record` obtains them while it skips over the key,
/// value and headers.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordSummary {
    /// The uncompressed size of the record, without its length prefix.
    pub(super) size_bytes: u64,
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) has_key: bool,
}

/// Skips over one record and returns its summary. Checks that the record fits in the batch and that each field
/// fits in the record.
#[inline(always)]
pub(super) fn scan_record<S: ByteSource>(source: &mut S) -> Result<RecordSummary, RecordScanError> {
    let size = source.varint()?;
    let Ok(size) = u64::try_from(size) else {
        return Err(RecordScanError::Malformed("a record's length is negative"));
    };
    if !source.can_contain(size) {
        return Err(RecordScanError::Malformed("a record is longer than its batch"));
    }
    let end = source.position() + size;
    source.byte()?; // The record's attributes byte is unused.
    let timestamp_delta = source.varlong()?;
    let offset_delta = source.varint()?;
    let has_key = skip_nullable_bytes(source, end)?;
    skip_nullable_bytes(source, end)?;
    let headers = source.varint()?;
    if headers < 0 {
        return Err(RecordScanError::Malformed("a record's header count is negative"));
    }
    for _ in 0..headers {
        if !skip_nullable_bytes(source, end)? {
            return Err(RecordScanError::Malformed("a header has no key"));
        }
        skip_nullable_bytes(source, end)?;
    }
    if source.position() != end {
        return Err(RecordScanError::Malformed("a record's length is not that of its fields"));
    }
    Ok(RecordSummary { size_bytes: size, timestamp_delta, offset_delta, has_key })
}

/// Skips a nullable bytes field of a record that ends at position `end`. Returns false if the field is null.
#[inline(always)]
fn skip_nullable_bytes<S: ByteSource>(source: &mut S, end: u64) -> Result<bool, RecordScanError> {
    match source.varint()? {
        -1 => Ok(false),
        n => {
            let n =
                u64::try_from(n).map_err(|_| RecordScanError::Malformed("a field's length is below -1"))?;
            if n > end.saturating_sub(source.position()) {
                return Err(RecordScanError::Malformed("a field is longer than its record"));
            }
            source.skip(n)?;
            Ok(true)
        }
    }
}
