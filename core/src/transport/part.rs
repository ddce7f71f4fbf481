//! The payload of a peer frame or a response: bytes in memory, or a file range that the network layer reads
//! only when it sends it.

use bytes::Bytes;
use std::any::Any;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

/// A byte range of a file that is part of a response, and is read only when the socket is ready for it.
///
/// `Any` is a supertrait so that a stream with zero-copy file support can downcast to its own implementation.
pub trait FilePart: Any + Send + Sync {
    /// Returns the length of the range in bytes. The peer receives this length in advance, so the connection is
    /// closed if the file turns out to be shorter.
    fn len(&self) -> u64;

    /// Whether the range is empty.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads into `buf` from `pos`, relative to the start of the range. It may read fewer bytes than requested,
    /// but must read at least one.
    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize>;

    /// Like [`FilePart::read_at`], for files whose data may have to be loaded first. `Pending` suspends the
    /// connection until the waker is woken.
    fn poll_read_at(&self, _cx: &mut Context<'_>, pos: u64, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.read_at(pos, buf))
    }
}

/// One part of the payload of a peer frame or a client response: bytes in memory, or a byte range of a file.
#[derive(Clone)]
pub enum PayloadPart {
    /// Bytes in memory. Large buffers are sent without copying.
    Bytes(Bytes),
    /// A byte range of a file.
    File(Arc<dyn FilePart>),
}

impl PayloadPart {
    /// Returns the size of the part in bytes.
    pub fn size(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::File(file) => file.len(),
        }
    }

    /// Returns the contents of the part. A file range is read immediately.
    pub fn into_bytes(self) -> io::Result<Bytes> {
        let file = match self {
            Self::Bytes(bytes) => return Ok(bytes),
            Self::File(file) => file,
        };
        let mut bytes = vec![0; usize::try_from(file.len()).map_err(io::Error::other)?];
        let mut filled = 0;
        while filled < bytes.len() {
            match file.read_at(filled as u64, &mut bytes[filled..])? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => filled += read,
            }
        }
        Ok(bytes.into())
    }
}

impl fmt::Debug for PayloadPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "Bytes({})", bytes.len()),
            Self::File(file) => write!(f, "File({})", file.len()),
        }
    }
}
