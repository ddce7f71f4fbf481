//! Reads a segment file batch by batch, and tolerates arbitrary damage.

use bytes::Bytes;
use highwater_core::batch::{BatchHeader, HEADER_BYTES, is_crc_valid};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

/// A batch and its byte position in the file.
#[derive(Debug)]
pub(super) struct StoredBatch {
    pub(super) position: u64,
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
}

impl StoredBatch {
    pub(super) fn has_valid_crc(&self) -> bool {
        is_crc_valid(&self.bytes)
    }
}

/// What comes next in a file.
#[derive(Debug)]
pub(super) enum Next {
    Batch(StoredBatch),
    /// No batch, for this reason. There is no way to tell where the next one begins.
    Fault(String),
    End,
}

/// Reads batches up to the length that the file had when it was opened, because a broker may be appending.
#[derive(Debug)]
pub(super) struct SegmentReader {
    reader: BufReader<File>,
    pub(super) position: u64,
    pub(super) len: u64,
}

impl SegmentReader {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        Ok(Self { reader: BufReader::with_capacity(1 << 20, file), position: 0, len })
    }

    pub(super) fn next(&mut self) -> io::Result<Next> {
        let left = self.len - self.position;
        if left == 0 {
            return Ok(Next::End);
        }
        if left < HEADER_BYTES as u64 {
            return Ok(Next::Fault(format!(
                "the file ends inside a batch, {left} bytes after its beginning"
            )));
        }
        let mut bytes = vec![0; HEADER_BYTES];
        self.reader.read_exact(&mut bytes)?;
        let header = match BatchHeader::parse(&bytes) {
            Ok(header) => header,
            Err(error) => return Ok(Next::Fault(format!("no batch header: {error}"))),
        };
        let size = header.size_bytes();
        if size as u64 > left {
            return Ok(Next::Fault(format!(
                "the file ends inside a batch: {size} bytes of which {left} are there"
            )));
        }
        bytes.resize(size, 0);
        self.reader.read_exact(&mut bytes[HEADER_BYTES..])?;
        let position = self.position;
        self.position += size as u64;
        Ok(Next::Batch(StoredBatch { position, header, bytes: bytes.into() }))
    }
}
