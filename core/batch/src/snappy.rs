//! Snappy in the two forms that producers send: xerial's framing (Java, sarama) and a single raw block
//! (librdkafka).

use bytes::{Buf, Bytes};
use std::borrow::BorrowMut;
use std::io::{self, Read, Write};

/// The magic bytes that start the output of Java's `SnappyOutputStream`.
const XERIAL_MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
/// The complete xerial header: the magic bytes, the version and the oldest compatible version.
const XERIAL_HEADER: &[u8; 16] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";

/// The uncompressed size of each chunk that [`compress`] writes. Equal to the Java library's default.
const CHUNK_BYTES: usize = 32 << 10;

/// An upper bound on the ratio of a Snappy block's decompressed size to its compressed size: a three-byte copy
/// element produces at most 64 bytes.
const EXPANSION_MAX: usize = 22;

/// Decompresses Snappy data block by block into one reused buffer, which is either owned or borrowed.
pub(super) struct SnappyReader<B> {
    rest: Bytes,
    is_framed: bool,
    block: B,
    position: usize,
}

impl<B: BorrowMut<Vec<u8>>> SnappyReader<B> {
    /// Creates a reader for `compressed`. `block` is the buffer to decompress into; its contents are discarded.
    pub(super) fn new(mut compressed: Bytes, mut block: B) -> Self {
        let is_framed = compressed.len() >= XERIAL_HEADER.len() && compressed.starts_with(XERIAL_MAGIC);
        if is_framed {
            compressed.advance(XERIAL_HEADER.len());
        }
        block.borrow_mut().clear();
        Self { rest: compressed, is_framed, block, position: 0 }
    }

    /// Decompresses the next block into the buffer. Returns false at the end of the input.
    fn fill(&mut self) -> io::Result<bool> {
        if self.rest.is_empty() {
            return Ok(false);
        }
        let chunk = if self.is_framed { self.split_chunk()? } else { std::mem::take(&mut self.rest) };
        let size = snap::raw::decompress_len(&chunk).map_err(io::Error::other)?;
        if size > chunk.len().saturating_mul(EXPANSION_MAX) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let block = self.block.borrow_mut();
        block.resize(size, 0);
        snap::raw::Decoder::new().decompress(&chunk, block).map_err(io::Error::other)?;
        self.position = 0;
        Ok(true)
    }

    fn split_chunk(&mut self) -> io::Result<Bytes> {
        if self.rest.starts_with(XERIAL_MAGIC) && self.rest.len() >= XERIAL_HEADER.len() {
            self.rest.advance(XERIAL_HEADER.len()); // Streams may be concatenated.
        }
        let size = self.rest.try_get_i32().map_err(|_| io::ErrorKind::UnexpectedEof)?;
        let size = usize::try_from(size).map_err(|_| io::ErrorKind::InvalidData)?;
        if size == 0 || size > self.rest.len() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(self.rest.split_to(size))
    }
}

impl<B: BorrowMut<Vec<u8>>> Read for SnappyReader<B> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.position == self.block.borrow().len() {
            if !self.fill()? {
                return Ok(0);
            }
        }
        let block = &self.block.borrow()[self.position..];
        let n = out.len().min(block.len());
        out[..n].copy_from_slice(&block[..n]);
        self.position += n;
        Ok(n)
    }
}

/// Compresses `plain` into `out` with xerial's framing.
pub(super) fn compress(plain: &mut impl Read, out: &mut impl Write) -> io::Result<()> {
    out.write_all(XERIAL_HEADER)?;
    let mut encoder = snap::raw::Encoder::new();
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    loop {
        chunk.clear();
        plain.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            return Ok(());
        }
        let compressed = encoder.compress_vec(&chunk).map_err(io::Error::other)?;
        let size = i32::try_from(compressed.len()).expect("32 KiB compress to less than 2 GiB");
        out.write_all(&size.to_be_bytes())?;
        out.write_all(&compressed)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(compressed: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        SnappyReader::new(Bytes::copy_from_slice(compressed), Vec::new()).read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn framed_and_raw_input_both_decompress() {
        let plain: Vec<u8> = (0..100_000u32).flat_map(|i| (i / 7).to_le_bytes()).collect();
        let mut framed = Vec::new();
        compress(&mut &plain[..], &mut framed).unwrap();
        assert_eq!(read(&framed).unwrap(), plain);
        assert_eq!(read(&snap::raw::Encoder::new().compress_vec(&plain).unwrap()).unwrap(), plain);
        assert_eq!(read(&[&framed[..], &framed].concat()).unwrap(), [&plain[..], &plain].concat());
    }

    #[test]
    fn a_false_size_is_rejected_before_allocation() {
        assert!(read(b"\xff\xff\xff\xff\x0f\x00").is_err(), "4 GiB out of six bytes");
        assert!(read(b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01\x7f\xff\xff\xff\0").is_err(), "a chunk of 2 GiB");
        assert!(read(b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01\0\0\0\x05\0").is_err(), "a truncated chunk");
    }
}
