//! A GET request of a cold read, and the validation and decoding of its response, which the host runs without
//! holding a lock.

use super::block::{CheckedBlock, Lease};
use super::cache::Key;
use crate::list::{Entry, List, Page};
use crate::names::{ObjectKind, ObjectName};
use crate::piece::{Block, Footer};
use crate::sealed::FormatError;
use crate::store::{StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::replica::Aborted;
use highwater_core::tier::{ObjectId, Pointer};
use std::ops::Range;

/// The memory to reserve for a manifest or manifest page, whose size is unknown until it is read. Most are
/// smaller.
const LIST_BYTES_GUESS: usize = 16 << 10;

/// The object or byte range that a GET request reads, with the data needed to validate the response.
#[derive(Clone, Debug)]
pub(super) enum Source {
    List(ObjectId, Pointer),
    Page(Entry),
    Footer(Entry),
    /// A chunk that is read entirely with one request and cached as a single block.
    SmallPiece(Entry),
    /// A block of the chunk with this id, and the aborted transactions that overlap the block.
    Block(ObjectId, Block, Vec<Aborted>),
}

impl Source {
    pub(super) const fn id(&self) -> ObjectId {
        match self {
            Self::List(id, _) | Self::Block(id, ..) => *id,
            Self::Page(entry) | Self::Footer(entry) | Self::SmallPiece(entry) => entry.id,
        }
    }

    /// Returns the number of bytes to reserve for the response. `memory_bytes` is the memory limit, which caps
    /// the reservations for manifests, pages and footers.
    pub(super) fn bytes(&self, memory_bytes: usize) -> usize {
        match self {
            Self::List(..) | Self::Page(_) => LIST_BYTES_GUESS.min(memory_bytes / 8),
            Self::Footer(entry) => {
                usize::try_from(entry.footer_bytes).unwrap_or(usize::MAX).min(memory_bytes)
            }
            Self::SmallPiece(entry) => usize::try_from(entry.footer_range().end).unwrap_or(usize::MAX),
            Self::Block(_, block, aborted) => block.bytes as usize + size_of_val(&aborted[..]),
        }
    }
}

/// The decoded form of a store response, as the cache stores it.
#[derive(Debug)]
pub(super) enum Content {
    /// The entries of a manifest or manifest page.
    Entries(Vec<Entry>),
    /// The footer of the chunk with this id.
    Footer(ObjectId, Footer),
    Block(CheckedBlock),
}

impl Content {
    /// Returns the size of the decoded content, or `None` for a block, whose reservation is already exact.
    pub(super) fn bytes(&self) -> Option<usize> {
        match self {
            Self::Entries(entries) => Some(size_of_val(&entries[..])),
            Self::Footer(_, footer) => {
                Some(size_of::<Footer>() + size_of_val(&footer.blocks[..]) + size_of_val(&footer.aborted[..]))
            }
            Self::Block(_) => None,
        }
    }
}

/// The reason why a GET request produced no usable data.
#[derive(Debug)]
pub(super) enum Failure {
    Unavailable,
    Missing,
    Damaged(FormatError),
}

/// A GET request that the host sends to the object store for a cold read.
#[derive(Debug)]
pub struct Get {
    pub(super) key: Key,
    pub(super) source: Source,
    pub(super) lease: Lease,
}

/// The validated and decoded result of a GET request, which the host passes to
/// [`ColdReads::handle_response`](super::ColdReads::handle_response).
#[derive(Debug)]
pub struct Loaded {
    pub(super) key: Key,
    pub(super) object: ObjectName,
    pub(super) lease: Lease,
    pub(super) read_bytes: usize,
    pub(super) content: Result<Content, Failure>,
}

impl Get {
    /// Returns the name of the object to read.
    pub const fn object(&self) -> ObjectName {
        let kind = match self.source {
            Source::List(..) => ObjectKind::List,
            Source::Page(_) => ObjectKind::Page,
            Source::Footer(_) | Source::SmallPiece(_) | Source::Block(..) => ObjectKind::Piece,
        };
        ObjectName { partition: self.key.partition, id: self.source.id(), kind }
    }

    /// Returns the byte range to read, or `None` for the entire object.
    pub const fn range(&self) -> Option<Range<u64>> {
        match &self.source {
            Source::List(..) | Source::Page(_) => None,
            Source::Footer(entry) => Some(entry.footer_range()),
            Source::SmallPiece(entry) => Some(0..entry.footer_range().end),
            Source::Block(_, block, _) => Some(block.range()),
        }
    }

    /// Validates and decodes the store's response. The cost is linear in its size, so call this without holding
    /// a lock.
    pub fn check(self, answer: Result<Bytes, StoreError>) -> Loaded {
        let object = self.object();
        let read_bytes = answer.as_ref().map_or(0, Bytes::len);
        let content = match answer {
            Ok(bytes) => decode(self.source, bytes).map_err(Failure::Damaged),
            Err(error) if error.kind == StoreErrorKind::NotFound => Err(Failure::Missing),
            Err(_) => Err(Failure::Unavailable),
        };
        Loaded { key: self.key, object, lease: self.lease, read_bytes, content }
    }
}

fn decode(source: Source, bytes: Bytes) -> Result<Content, FormatError> {
    Ok(match source {
        Source::List(_, pointer) => Content::Entries(List::decode(&bytes, &pointer)?.entries),
        Source::Page(entry) => Content::Entries(Page::decode(&bytes, &entry)?.entries),
        Source::Footer(entry) => Content::Footer(entry.id, Footer::decode(&bytes, &entry)?),
        Source::SmallPiece(entry) => Content::Block(small_piece(&entry, &bytes)?),
        Source::Block(_, block, aborted) => Content::Block(CheckedBlock::new(bytes, &block, aborted)?),
    })
}

fn small_piece(entry: &Entry, object: &Bytes) -> Result<CheckedBlock, FormatError> {
    let batch_bytes = usize::try_from(entry.bytes).unwrap_or(usize::MAX);
    let (batches, footer) = object.split_at_checked(batch_bytes).ok_or(FormatError::Checksum)?;
    // Decoding the footer verifies that its blocks add up to the entry's size, which is not 0.
    let footer = Footer::decode(footer, entry)?;
    for block in &footer.blocks {
        block.check(&batches[block.position as usize..][..block.bytes as usize])?;
    }
    let aborted = footer.aborted_within(entry.start, entry.end);
    CheckedBlock::of_intact(object.slice(..batch_bytes), footer.blocks[0].first..entry.end, aborted)
}
