//! What follows the head of a frame or an answer: bytes in memory, or bytes that a host reads from a file when they are sent.

use bytes::Bytes;
use std::any::Any;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

/// A stretch of a file that belongs to an answer, read only when the socket can take it.
///
/// `Any` is a supertrait so that a stream which sends files by itself can look for its own type.
pub trait FilePart: Any + Send + Sync {
    /// How many bytes the stretch has. All of them are promised to the peer: a file that turns out shorter
    /// costs the connection.
    fn len(&self) -> u64;

    /// Whether there is nothing to send.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads at `pos`, counted from the beginning of the stretch, into `buf`. May read less, but not nothing.
    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize>;

    /// As [`FilePart::read_at`], for files whose bytes may have to be brought in first: `Pending` parks the
    /// connection until the waker is woken.
    fn poll_read_at(&self, _cx: &mut Context<'_>, pos: u64, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.read_at(pos, buf))
    }
}

/// A piece of a frame or an answer behind its head.
#[derive(Clone)]
pub enum Part {
    /// Bytes in memory, never copied if they are many.
    Bytes(Bytes),
    /// Bytes in a file.
    File(Arc<dyn FilePart>),
}

impl Part {
    /// How many bytes it has.
    pub fn size(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::File(file) => file.len(),
        }
    }

    /// Its bytes, read now.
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

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "Bytes({})", bytes.len()),
            Self::File(file) => write!(f, "File({})", file.len()),
        }
    }
}
