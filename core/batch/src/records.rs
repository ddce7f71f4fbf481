//! Reads the records of a stored batch, for replay, timestamp lookups and compaction.

use super::HEADER_BYTES;
use super::compression::{Codec, CodecDecoder, DECOMPRESSED_BYTES_MAX, WINDOW_BYTES};
use super::error::BatchError;
use super::header::{BatchHeader, TimestampType};
use super::scan::{ByteSource, DecompressingSource, RecordScanError, SliceSource};
use crate::ids::Offset;
use crate::time::Timestamp;
use bytes::Bytes;

/// A record header (KIP-82).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The header's key, UTF-8 by convention. Several headers of a record may have the same key.
    pub key: Bytes,
    /// The header's value, or `None` for a null value.
    pub value: Option<Bytes>,
}

/// One record of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's offset in its partition.
    pub offset: Offset,
    /// The record's create time or log append time, depending on the batch's timestamp type.
    pub timestamp: Timestamp,
    /// The record's key, or `None` for a null key.
    pub key: Option<Bytes>,
    /// The record's value. On a compacted topic, `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The record's headers, in order.
    pub headers: Vec<Header>,
}

/// An iterator over the records of one batch. It ends after the first error.
pub struct RecordIter {
    header: BatchHeader,
    codec: Codec,
    source: RecordBytes,
    index: i32,
}

/// The unread part of a batch's records: uncompressed bytes, or a decompressing stream.
enum RecordBytes {
    Plain(Bytes),
    Stream(Box<DecompressingSource<'static, Vec<u8>>>),
}

impl std::fmt::Debug for RecordIter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordIter")
            .field("header", &self.header)
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}

/// Returns an iterator over the records of a complete stored batch, which starts with its header. Ignores any
/// bytes after the batch.
///
/// Keys and values of an uncompressed batch share the batch's memory. Compressed records are decompressed one
/// at a time, each into its own buffer, up to 512 MiB in total. This function does not check the CRC; see
/// [`super::is_crc_valid`].
pub fn records(batch: &Bytes) -> Result<RecordIter, BatchError> {
    let header = BatchHeader::parse(batch)?;
    if header.size_bytes() > batch.len() {
        return Err(BatchError::Missing);
    }
    let codec = header.attributes.codec().map_err(BatchError::UnknownCodec)?;
    let bytes = batch.slice(HEADER_BYTES..header.size_bytes());
    let source = if codec == Codec::None {
        RecordBytes::Plain(bytes)
    } else {
        let window = vec![0; window_bytes(bytes.len())];
        let decoder =
            CodecDecoder::new(codec, bytes).map_err(|_| BatchError::Decompression { codec: codec.name() })?;
        RecordBytes::Stream(Box::new(DecompressingSource::new(decoder, window, DECOMPRESSED_BYTES_MAX)))
    };
    Ok(RecordIter { header, codec, source, index: 0 })
}

/// Chooses the size of the decompression buffer for `compressed_bytes` of input. Zeroing a full-size buffer
/// takes longer than decompressing a small batch, whereas a buffer that is too small only needs more refills.
fn window_bytes(compressed_bytes: usize) -> usize {
    const TYPICAL_COMPRESSION_RATIO: usize = 8;
    const WINDOW_BYTES_MIN: usize = 512;
    compressed_bytes.saturating_mul(TYPICAL_COMPRESSION_RATIO).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES)
}

impl RecordIter {
    /// Returns the header of the batch that is being read.
    pub const fn batch(&self) -> &BatchHeader {
        &self.header
    }

    fn read(&mut self) -> Result<Record, RecordScanError> {
        let body = match &mut self.source {
            RecordBytes::Plain(bytes) => {
                let mut slice = SliceSource { bytes, position: 0 };
                let size = read_record_size(&mut slice)?;
                let body_start = slice.position;
                slice.skip(size)?;
                let record = bytes.split_to(body_start + size as usize);
                record.slice(body_start..)
            }
            RecordBytes::Stream(stream) => {
                let size = read_record_size(stream.as_mut())?;
                Bytes::from(stream.read_bytes(size)?)
            }
        };
        parse_record(&self.header, &body)
    }
}

impl Iterator for RecordIter {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.index >= self.header.record_count {
            return None;
        }
        let index = self.index;
        self.index += 1;
        Some(self.read().map_err(|fault| {
            self.index = self.header.record_count;
            match fault {
                RecordScanError::Malformed(fault) => BatchError::Records { index, fault },
                RecordScanError::Decompression => BatchError::Decompression { codec: self.codec.name() },
                RecordScanError::DecompressionLimit => {
                    BatchError::Bomb { decompressed_bytes_max: DECOMPRESSED_BYTES_MAX }
                }
            }
        }))
    }
}

fn read_record_size(source: &mut impl ByteSource) -> Result<u64, RecordScanError> {
    let size = source.varint()?;
    let size =
        u64::try_from(size).map_err(|_| RecordScanError::Malformed("a record's length is negative"))?;
    if !source.can_contain(size) {
        return Err(RecordScanError::Malformed("a record is longer than its batch"));
    }
    Ok(size)
}

fn parse_record(batch: &BatchHeader, body: &Bytes) -> Result<Record, RecordScanError> {
    let mut source = SliceSource { bytes: body, position: 0 };
    source.byte()?;
    let timestamp_delta = source.varlong()?;
    let offset_delta = source.varint()?;
    let key = read_nullable_bytes(&mut source, body)?;
    let value = read_nullable_bytes(&mut source, body)?;
    let header_count = source.varint()?;
    // Each header takes at least two bytes, so the record's size bounds the count and the allocation below.
    if header_count < 0 || header_count as usize > body.len() / 2 {
        return Err(RecordScanError::Malformed("a record's header count is impossible"));
    }
    let mut headers = Vec::with_capacity(header_count as usize);
    for _ in 0..header_count {
        let key = read_nullable_bytes(&mut source, body)?
            .ok_or(RecordScanError::Malformed("a header has no key"))?;
        headers.push(Header { key, value: read_nullable_bytes(&mut source, body)? });
    }
    if !source.is_at_end()? {
        return Err(RecordScanError::Malformed("a record's length is not that of its fields"));
    }
    let timestamp = match batch.attributes.timestamp_type() {
        TimestampType::CreateTime => Timestamp(batch.base_timestamp.0.wrapping_add(timestamp_delta)),
        TimestampType::LogAppendTime => batch.max_timestamp,
    };
    let offset = Offset(batch.base_offset.0.wrapping_add(i64::from(offset_delta)));
    Ok(Record { offset, timestamp, key, value, headers })
}

fn read_nullable_bytes(source: &mut SliceSource<'_>, body: &Bytes) -> Result<Option<Bytes>, RecordScanError> {
    match source.varint()? {
        -1 => Ok(None),
        n => {
            let n =
                u64::try_from(n).map_err(|_| RecordScanError::Malformed("a field's length is below -1"))?;
            let start = source.position;
            source.skip(n)?;
            Ok(Some(body.slice(start..source.position)))
        }
    }
}

/// Iterates over the complete batches at the start of `rest`, and yields each batch's header and bytes. Stops
/// at a truncated batch or an invalid header.
pub fn complete_batches(mut rest: Bytes) -> impl Iterator<Item = (BatchHeader, Bytes)> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(&rest).ok().filter(|header| header.size_bytes() <= rest.len())?;
        let batch = rest.split_to(header.size_bytes());
        Some((header, batch))
    })
}
