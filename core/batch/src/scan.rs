//! Scans the records of a batch, compressed or not, and checks every length field before using it.
//!
//! The per-record functions are `#[inline(always)]`, because a function call would cost more than decoding a
//! varint.

use super::compression::Decoder;
use super::varint::{self, VARINT_BYTES_MAX, VARLONG_BYTES_MAX};
use std::io::Read;

/// The reason why scanning a batch's records failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The records are malformed. The text describes the defect.
    Format(&'static str),
    /// The codec could not decompress the records.
    Decompression,
    /// The decompressed records exceed the size limit.
    Bomb,
}

/// A sequential source of uncompressed record bytes for a scan.
pub(super) trait ByteSource {
    /// Reads the next byte.
    fn byte(&mut self) -> Result<u8, Fault>;
    /// Skips `n` bytes.
    fn skip(&mut self, n: u64) -> Result<(), Fault>;
    /// Returns the number of bytes consumed so far.
    fn position(&self) -> u64;
    /// Returns whether all bytes have been consumed.
    fn at_end(&mut self) -> Result<bool, Fault>;
    /// Returns false if the source certainly has fewer than `n` bytes left. Does not read, so true is no
    /// guarantee for a compressed source.
    fn may_hold(&self, n: u64) -> bool;

    /// Reads a 64-bit zig-zag varint.
    #[inline(always)]
    fn varlong(&mut self) -> Result<i64, Fault> {
        self.raw_varint(VARLONG_BYTES_MAX).map(varint::unzigzag)
    }

    /// Reads a 32-bit zig-zag varint.
    #[inline(always)]
    fn varint(&mut self) -> Result<i32, Fault> {
        let value = varint::unzigzag(self.raw_varint(VARINT_BYTES_MAX)?);
        i32::try_from(value).map_err(|_| Fault::Format("a number has more than 32 bits"))
    }

    /// Reads a varint of at most `bytes_max` bytes, without zig-zag decoding.
    #[inline(always)]
    fn raw_varint(&mut self, bytes_max: usize) -> Result<u64, Fault> {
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
        Err(Fault::Format("a number does not end"))
    }
}

/// A [`ByteSource`] over uncompressed bytes in memory.
pub(super) struct Slice<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) at: usize,
}

const ENDS_EARLY: Fault = Fault::Format("the records end early");

impl ByteSource for Slice<'_> {
    #[inline(always)]
    fn byte(&mut self) -> Result<u8, Fault> {
        let byte = *self.bytes.get(self.at).ok_or(ENDS_EARLY)?;
        self.at += 1;
        Ok(byte)
    }

    fn skip(&mut self, n: u64) -> Result<(), Fault> {
        if !self.may_hold(n) {
            return Err(ENDS_EARLY);
        }
        self.at += n as usize;
        Ok(())
    }

    fn position(&self) -> u64 {
        self.at as u64
    }

    fn at_end(&mut self) -> Result<bool, Fault> {
        Ok(self.at == self.bytes.len())
    }

    fn may_hold(&self, n: u64) -> bool {
        n <= (self.bytes.len() - self.at) as u64
    }
}

/// A [`ByteSource`] that decompresses its input incrementally into a small buffer, the window.
pub(super) struct Stream<'a, W> {
    decoder: Decoder<'a>,
    window: W,
    at: usize,
    end: usize,
    /// The number of decompressed bytes that precede the current window.
    passed: u64,
    /// The number of bytes that the decoder may still produce before it exceeds the decompression limit.
    allowed: u64,
}

impl<'a, W: AsMut<[u8]> + AsRef<[u8]>> Stream<'a, W> {
    pub(super) fn new(decoder: Decoder<'a>, window: W, decompressed_bytes_max: u64) -> Self {
        Self { decoder, window, at: 0, end: 0, passed: 0, allowed: decompressed_bytes_max }
    }

    /// Refills the window after it has been consumed. Returns false at the end of the stream.
    #[cold]
    fn fill(&mut self) -> Result<bool, Fault> {
        debug_assert_eq!(self.at, self.end, "the window is refilled only after it has been consumed");
        self.passed += self.end as u64;
        (self.at, self.end) = (0, 0);
        let n = loop {
            match self.decoder.read(self.window.as_mut()) {
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                Err(_) => return Err(Fault::Decompression),
                Ok(n) => break n,
            }
        };
        self.allowed = self.allowed.checked_sub(n as u64).ok_or(Fault::Bomb)?;
        self.end = n;
        Ok(n > 0)
    }

    /// Reads the next `n` bytes into a new buffer. The buffer grows only as data arrives, because `n` is
    /// untrusted.
    pub(super) fn take(&mut self, n: u64) -> Result<Vec<u8>, Fault> {
        let mut out = Vec::with_capacity(n.min(super::compression::WINDOW_BYTES as u64) as usize);
        while (out.len() as u64) < n {
            if self.at == self.end && !self.fill()? {
                return Err(ENDS_EARLY);
            }
            let part = (n - out.len() as u64).min((self.end - self.at) as u64) as usize;
            out.extend_from_slice(&self.window.as_ref()[self.at..self.at + part]);
            self.at += part;
        }
        Ok(out)
    }
}

impl<W: AsMut<[u8]> + AsRef<[u8]>> ByteSource for Stream<'_, W> {
    #[inline(always)]
    fn byte(&mut self) -> Result<u8, Fault> {
        if self.at == self.end && !self.fill()? {
            return Err(ENDS_EARLY);
        }
        let byte = self.window.as_ref()[self.at];
        self.at += 1;
        Ok(byte)
    }

    fn skip(&mut self, mut n: u64) -> Result<(), Fault> {
        loop {
            let part = n.min((self.end - self.at) as u64);
            self.at += part as usize;
            n -= part;
            if n == 0 {
                return Ok(());
            }
            if !self.fill()? {
                return Err(ENDS_EARLY);
            }
        }
    }

    fn position(&self) -> u64 {
        self.passed + self.at as u64
    }

    fn at_end(&mut self) -> Result<bool, Fault> {
        Ok(self.at == self.end && !self.fill()?)
    }

    fn may_hold(&self, n: u64) -> bool {
        n <= (self.end - self.at) as u64 + self.allowed
    }
}

/// The properties of a record that validation needs. A scan obtains them without reading the key, value or
/// headers.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordShape {
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) has_key: bool,
}

/// Skips over one record and returns its summary. Checks that the record fits in the batch and that each field
/// fits in the record.
#[inline(always)]
pub(super) fn pass_record<S: ByteSource>(source: &mut S) -> Result<RecordShape, Fault> {
    let size = source.varint()?;
    let Ok(size) = u64::try_from(size) else {
        return Err(Fault::Format("a record's length is negative"));
    };
    if !source.may_hold(size) {
        return Err(Fault::Format("a record is longer than its batch"));
    }
    let end = source.position() + size;
    source.byte()?; // The record's attributes byte is unused.
    let timestamp_delta = source.varlong()?;
    let offset_delta = source.varint()?;
    let has_key = pass_bytes(source, end)?;
    pass_bytes(source, end)?;
    let headers = source.varint()?;
    if headers < 0 {
        return Err(Fault::Format("a record's header count is negative"));
    }
    for _ in 0..headers {
        if !pass_bytes(source, end)? {
            return Err(Fault::Format("a header has no key"));
        }
        pass_bytes(source, end)?;
    }
    if source.position() != end {
        return Err(Fault::Format("a record's length is not that of its fields"));
    }
    Ok(RecordShape { timestamp_delta, offset_delta, has_key })
}

/// Skips a nullable bytes field of a record that ends at position `end`. Returns false if the field is null.
#[inline(always)]
fn pass_bytes<S: ByteSource>(source: &mut S, end: u64) -> Result<bool, Fault> {
    match source.varint()? {
        -1 => Ok(false),
        n => {
            let n = u64::try_from(n).map_err(|_| Fault::Format("a field's length is below -1"))?;
            if n > end.saturating_sub(source.position()) {
                return Err(Fault::Format("a field is longer than its record"));
            }
            source.skip(n)?;
            Ok(true)
        }
    }
}
