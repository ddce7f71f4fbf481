//! Kafka's compression codecs as byte streams, for validating, reading and building batches. Callers decompress
//! into a small buffer (the window) one part at a time, and compression writes into a buffer with a size limit.

use super::snappy;
use bytes::Buf;
use bytes::Bytes;
use std::io::{self, Read, Write};
use zstd::zstd_safe::{DCtx, ResetDirective};

/// The compression codec of a batch's records. The discriminants are Kafka's codec ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Codec {
    /// No compression.
    #[default]
    None,
    /// gzip (RFC 1952).
    Gzip,
    /// Snappy, either in xerial's framing as the Java client writes it, or as one raw block as librdkafka
    /// writes it.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard (KIP-110).
    Zstd,
}

impl Codec {
    /// Returns the codec with this id, or `Err(id)` if the id is unknown.
    pub const fn from_id(id: i16) -> Result<Self, i16> {
        match id {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            other => Err(other),
        }
    }

    /// Returns the codec's id, as stored in a batch's attributes.
    pub const fn id(self) -> i16 {
        self as i16
    }

    /// Returns the codec's name, as used in `compression.type`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

/// A codec and its compression level, for data that the broker compresses itself.
///
/// `level` is `compression.gzip.level` or `compression.zstd.level`, in Kafka's ranges; `None` selects the
/// codec's default. This LZ4 implementation has only one level, so `compression.lz4.level` has no effect.
/// Snappy has no levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compression {
    /// The compression codec.
    pub codec: Codec,
    /// The compression level for gzip or zstd. `None` selects the codec's default.
    pub level: Option<i32>,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        Self { codec, level: None }
    }
}

/// The size of the buffer (the window) into which compressed records are decompressed, one part at a time.
pub(super) const WINDOW_BYTES: usize = 32 << 10;

/// The hard limit on the decompressed size of one batch, even if a caller allows more. Real batches have a few
/// MiB.
pub(super) const DECOMPRESSED_BYTES_MAX: u64 = 512 << 20;

/// The size above which a [`DecompressionScratch`], the reusable buffers for decompression, frees its Snappy
/// buffer or zstd context after use. One large batch then does not hold memory permanently.
const SCRATCH_BYTES_MAX: usize = 8 << 20;

/// Reusable buffers and codec state for validating compressed batches.
///
/// One instance per worker is enough. No data of one batch is visible to the next.
#[derive(Default)]
pub struct DecompressionScratch {
    pub(super) window: Vec<u8>,
    block: Vec<u8>,
    zstd: Option<DCtx<'static>>,
}

impl std::fmt::Debug for DecompressionScratch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DecompressionScratch")
            .field("window", &self.window.len())
            .field("block", &self.block.len())
            .finish()
    }
}

impl DecompressionScratch {
    /// Creates an empty set of reusable decompression buffers, which allocates on first use.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a decoder for `compressed`, and a buffer of `WINDOW_BYTES` for the decoder's output. That
    /// buffer, the zstd context and the Snappy block buffer are reused across batches.
    pub(super) fn decoder(
        &mut self,
        codec: Codec,
        compressed: Bytes,
    ) -> io::Result<(CodecDecoder<'_>, &mut [u8])> {
        self.window.resize(WINDOW_BYTES, 0);
        let decoder = match codec {
            Codec::Zstd => {
                let context = self.zstd.get_or_insert_with(DCtx::create);
                context
                    .reset(ResetDirective::SessionOnly)
                    .map_err(|_| io::Error::other("a zstd context does not reset"))?;
                CodecDecoder::Zstd(zstd::stream::read::Decoder::with_context(compressed.reader(), context))
            }
            Codec::Snappy => {
                CodecDecoder::SnappyBorrowed(snappy::SnappyReader::new(compressed, &mut self.block))
            }
            other => CodecDecoder::new(other, compressed)?,
        };
        Ok((decoder, &mut self.window))
    }

    /// Frees the reusable Snappy buffer and zstd context if an unusually large batch has grown them beyond
    /// `SCRATCH_BYTES_MAX`.
    pub(super) fn trim(&mut self) {
        if self.block.capacity() > SCRATCH_BYTES_MAX {
            self.block = Vec::new();
        }
        if self.zstd.as_ref().is_some_and(|context| context.sizeof() > SCRATCH_BYTES_MAX) {
            self.zstd = None;
        }
    }
}

/// A reader that decompresses a batch's records with one of Kafka's codecs.
pub(super) enum CodecDecoder<'a> {
    Plain(bytes::buf::Reader<Bytes>),
    Gzip(Box<flate2::bufread::MultiGzDecoder<bytes::buf::Reader<Bytes>>>),
    Snappy(snappy::SnappyReader<Vec<u8>>),
    SnappyBorrowed(snappy::SnappyReader<&'a mut Vec<u8>>),
    Lz4(Box<lz4_flex::frame::FrameDecoder<bytes::buf::Reader<Bytes>>>),
    Zstd(zstd::stream::read::Decoder<'a, bytes::buf::Reader<Bytes>>),
}

impl CodecDecoder<'static> {
    /// Creates a decoder that owns its buffers instead of borrowing a [`DecompressionScratch`].
    pub(super) fn new(codec: Codec, compressed: Bytes) -> io::Result<Self> {
        Ok(match codec {
            Codec::None => Self::Plain(compressed.reader()),
            Codec::Gzip => Self::Gzip(Box::new(flate2::bufread::MultiGzDecoder::new(compressed.reader()))),
            Codec::Snappy => Self::Snappy(snappy::SnappyReader::new(compressed, Vec::new())),
            Codec::Lz4 => Self::Lz4(Box::new(lz4_flex::frame::FrameDecoder::new(compressed.reader()))),
            Codec::Zstd => Self::Zstd(zstd::stream::read::Decoder::with_buffer(compressed.reader())?),
        })
    }
}

impl Read for CodecDecoder<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(r) => r.read(out),
            Self::Gzip(r) => r.read(out),
            Self::Snappy(r) => r.read(out),
            Self::SnappyBorrowed(r) => r.read(out),
            Self::Lz4(r) => r.read(out),
            Self::Zstd(r) => r.read(out),
        }
    }
}

/// An output buffer whose writes fail with `FileTooLarge` if it would grow beyond `len_max` bytes.
struct BoundedBuffer {
    bytes: Vec<u8>,
    len_max: usize,
}

impl Write for BoundedBuffer {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if data.len() > self.len_max - self.bytes.len() {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns `prefix` followed by the compressed contents of `plain`. Fails with `FileTooLarge` if the total
/// exceeds `len_max` bytes.
pub(super) fn compress(
    compression: Compression,
    prefix: &[u8],
    plain: &mut impl Read,
    len_max: usize,
) -> io::Result<Vec<u8>> {
    let mut out = BoundedBuffer { bytes: Vec::with_capacity(4096), len_max };
    out.write_all(prefix)?;
    let out = match compression.codec {
        Codec::None => {
            io::copy(plain, &mut out)?;
            out
        }
        Codec::Gzip => {
            let level =
                compression.level.and_then(|level| u32::try_from(level).ok()).filter(|level| *level <= 9);
            let level = level.map_or_else(flate2::Compression::default, flate2::Compression::new);
            let mut encoder = flate2::write::GzEncoder::new(out, level);
            io::copy(plain, &mut encoder)?;
            encoder.finish()?
        }
        Codec::Snappy => {
            snappy::compress(plain, &mut out)?;
            out
        }
        Codec::Lz4 => {
            // Kafka's Java client can read only independent blocks.
            let info = lz4_flex::frame::FrameInfo::new()
                .block_size(lz4_flex::frame::BlockSize::Max64KB)
                .block_mode(lz4_flex::frame::BlockMode::Independent);
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, out);
            io::copy(plain, &mut encoder)?;
            encoder.finish().map_err(io::Error::from)?
        }
        Codec::Zstd => {
            let level = compression.level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
            let mut encoder = zstd::stream::write::Encoder::new(out, level)?;
            io::copy(plain, &mut encoder)?;
            encoder.finish()?
        }
    };
    Ok(out.bytes)
}
