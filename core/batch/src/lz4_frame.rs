//! Checks that Kafka's clients can read an LZ4 frame.
//!
//! Kafka's Java client reads only frames that consist of independent blocks and have an end mark. Any other
//! frame would block every Java consumer that reaches it, although other decoders accept it. This check neither
//! decompresses nor verifies checksums; the decoder does both.

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
const VERSION: u8 = 0b0100_0000;

/// The bit masks of the FLG byte, the first byte of an LZ4 frame descriptor.
mod flag {
    pub(super) const VERSION: u8 = 0b1100_0000;
    pub(super) const INDEPENDENT: u8 = 0b0010_0000;
    pub(super) const BLOCK_CHECKSUM: u8 = 0b0001_0000;
    pub(super) const CONTENT_SIZE: u8 = 0b0000_1000;
    pub(super) const CONTENT_CHECKSUM: u8 = 0b0000_0100;
    /// The reserved bit and the dictionary id bit. Kafka's Java client does not support dictionaries.
    pub(super) const UNSUPPORTED: u8 = 0b0000_0011;
}

/// The mask for the length in a block's header. The remaining, highest bit marks an uncompressed block.
const BLOCK_LENGTH_MASK: u32 = 0x7fff_ffff;

/// Returns whether `bytes` start with a complete LZ4 frame that Kafka's Java client can read: one with the
/// standard magic number and version, independent blocks, an end mark and no dictionary. Does not verify
/// checksums.
pub(super) fn is_readable(bytes: &[u8]) -> bool {
    skip_frame(bytes).is_some()
}

/// Returns the bytes after the first LZ4 frame, or `None` if the frame is incomplete or Kafka's Java client
/// cannot read it.
fn skip_frame(bytes: &[u8]) -> Option<&[u8]> {
    let (magic, rest) = bytes.split_first_chunk()?;
    let ([flags, _block_size], mut rest) = rest.split_first_chunk()?;
    let has = |bits| flags & bits != 0;
    let is_supported = *magic == MAGIC && flags & flag::VERSION == VERSION && !has(flag::UNSUPPORTED);
    if !is_supported || !has(flag::INDEPENDENT) {
        return None;
    }
    let header_checksum_bytes = 1;
    rest = rest.get(if has(flag::CONTENT_SIZE) { 8 } else { 0 } + header_checksum_bytes..)?;
    loop {
        let (length, blocks) = rest.split_first_chunk()?;
        let length = usize::try_from(u32::from_le_bytes(*length) & BLOCK_LENGTH_MASK).ok()?;
        if length == 0 {
            return blocks.get(if has(flag::CONTENT_CHECKSUM) { 4 } else { 0 }..);
        }
        rest = blocks.get(length..)?.get(if has(flag::BLOCK_CHECKSUM) { 4 } else { 0 }..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use std::io::Write;

    fn frame(info: FrameInfo) -> Vec<u8> {
        let mut encoder = FrameEncoder::with_frame_info(info.block_size(BlockSize::Max64KB), Vec::new());
        let data: Vec<u8> = (0..200_000_u32).flat_map(|n| (n / 3).to_le_bytes()).collect();
        encoder.write_all(&data).expect("writing to memory succeeds");
        encoder.finish().expect("writing to memory succeeds")
    }

    fn independent() -> FrameInfo {
        FrameInfo::new().block_mode(BlockMode::Independent)
    }

    #[test]
    fn frames_of_independent_blocks_are_read_to_the_end_mark() {
        for info in [
            independent(),
            independent().content_checksum(true),
            independent().block_checksums(true).content_checksum(true),
            independent().content_size(Some(800_000)),
        ] {
            let complete = frame(info);
            assert!(is_readable(&complete));
            for end in 0..complete.len() {
                assert!(!is_readable(&complete[..end]), "truncated at {end} of {}", complete.len());
            }
        }
    }

    #[test]
    fn frames_that_java_cannot_read_are_rejected() {
        assert!(!is_readable(&frame(FrameInfo::new().block_mode(BlockMode::Linked))));
        let mut legacy = frame(independent());
        legacy[..4].copy_from_slice(&0x184C_2102_u32.to_le_bytes());
        assert!(!is_readable(&legacy));
        for bit in [flag::UNSUPPORTED & 1, flag::UNSUPPORTED & 2, flag::VERSION & 0x80] {
            let mut modified = frame(independent());
            modified[4] |= bit;
            assert!(!is_readable(&modified));
        }
    }
}
