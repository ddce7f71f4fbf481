//! A GET request of a cold read, and the validation and decoding of its response, which the host runs without
//! holding a lock.

use super::block::{CheckedBlock, MemoryLease};
use super::cache::CacheKey;
use crate::chunk::{ChunkBlock, ChunkFooter};
use crate::manifest::{Manifest, ManifestEntry, ManifestPage};
use crate::names::{ObjectKind, ObjectName};
use crate::sealed::FormatError;
use crate::store::{StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::replica::AbortedTxn;
use highwater_core::tier::{ManifestPointer, ObjectId};
use std::ops::Range;

/// The memory to reserve for a manifest or manifest page, whose size is unknown until it is read. Most are
/// smaller.
const MANIFEST_BYTES_ESTIMATE: usize = 16 << 10;

/// The object or byte range that a GET request reads, with the data needed to validate the response.
#[derive(Clone, Debug)]
pub(super) enum GetTarget {
    Manifest(ObjectId, ManifestPointer),
    Page(ManifestEntry),
    Footer(ManifestEntry),
    /// A chunk that is read entirely with one request and cached as a single block.
    SmallChunk(ManifestEntry),
    /// A block of the chunk with this id, and the aborted transactions that overlap the block.
    Block(ObjectId, ChunkBlock, Vec<AbortedTxn>),
}

impl GetTarget {
    pub(super) const fn id(&self) -> ObjectId {
        match self {
            Self::Manifest(id, _) | Self::Block(id, ..) => *id,
            Self::Page(entry) | Self::Footer(entry) | Self::SmallChunk(entry) => entry.id,
        }
    }

    /// Returns the number of bytes to reserve for the response. `memory_bytes` is the memory limit, which caps
    /// the reservations for manifests, pages and footers.
    pub(super) fn reservation_bytes(&self, memory_bytes: usize) -> usize {
        match self {
            Self::Manifest(..) | Self::Page(_) => MANIFEST_BYTES_ESTIMATE.min(memory_bytes / 8),
            Self::Footer(entry) => {
                usize::try_from(entry.footer_bytes).unwrap_or(usize::MAX).min(memory_bytes)
            }
            Self::SmallChunk(entry) => usize::try_from(entry.footer_range().end).unwrap_or(usize::MAX),
            Self::Block(_, block, aborted) => block.bytes as usize + size_of_val(&aborted[..]),
        }
    }
}

/// The decoded form of a store response, as the cache stores it.
#[derive(Debug)]
pub(super) enum CachedContent {
    /// The entries of a manifest or manifest page.
    Entries(Vec<ManifestEntry>),
    /// The footer of the chunk with this id.
    Footer(ObjectId, ChunkFooter),
    Block(CheckedBlock),
}

impl CachedContent {
    /// Returns the memory size of the decoded content, or `None` for a block of records, whose size was already
    /// known when its memory was reserved.
    pub(super) fn bytes(&self) -> Option<usize> {
        match self {
            Self::Entries(entries) => Some(size_of_val(&entries[..])),
            Self::Footer(_, footer) => Some(
                size_of::<ChunkFooter>() + size_of_val(&footer.blocks[..]) + size_of_val(&footer.aborted[..]),
            ),
            Self::Block(_) => None,
        }
    }
}

/// The reason why a GET request produced no usable data.
#[derive(Debug)]
pub(super) enum GetFailure {
    Unavailable,
    Missing,
    Damaged(FormatError),
}

/// A GET request to the object store for a manifest, manifest page, chunk footer or block of records that a
/// reader needs.
#[derive(Debug)]
pub struct ColdGetRequest {
    pub(super) key: CacheKey,
    pub(super) target: GetTarget,
    pub(super) lease: MemoryLease,
}

/// The validated and decoded result of a GET request to the object store. Pass it to
/// [`ColdReads::handle_response`](super::ColdReads::handle_response).
#[derive(Debug)]
pub struct ColdGetResponse {
    pub(super) key: CacheKey,
    pub(super) object: ObjectName,
    pub(super) lease: MemoryLease,
    pub(super) read_bytes: usize,
    pub(super) content: Result<CachedContent, GetFailure>,
}

impl ColdGetRequest {
    /// Returns the name of the object to read.
    pub const fn object(&self) -> ObjectName {
        let kind = match self.target {
            GetTarget::Manifest(..) => ObjectKind::Manifest,
            GetTarget::Page(_) => ObjectKind::ManifestPage,
            GetTarget::Footer(_) | GetTarget::SmallChunk(_) | GetTarget::Block(..) => ObjectKind::Chunk,
        };
        ObjectName { partition: self.key.partition, id: self.target.id(), kind }
    }

    /// Returns the byte range to read, or `None` for the entire object.
    pub const fn range(&self) -> Option<Range<u64>> {
        match &self.target {
            GetTarget::Manifest(..) | GetTarget::Page(_) => None,
            GetTarget::Footer(entry) => Some(entry.footer_range()),
            GetTarget::SmallChunk(entry) => Some(0..entry.footer_range().end),
            GetTarget::Block(_, block, _) => Some(block.range()),
        }
    }

    /// Validates and decodes the store's response. The cost is linear in its size, so call this without holding
    /// a lock.
    pub fn decode_response(self, response: Result<Bytes, StoreError>) -> ColdGetResponse {
        let object = self.object();
        let read_bytes = response.as_ref().map_or(0, Bytes::len);
        let content = match response {
            Ok(bytes) => decode(self.target, bytes).map_err(GetFailure::Damaged),
            Err(error) if error.kind == StoreErrorKind::NotFound => Err(GetFailure::Missing),
            Err(_) => Err(GetFailure::Unavailable),
        };
        ColdGetResponse { key: self.key, object, lease: self.lease, read_bytes, content }
    }
}

fn decode(target: GetTarget, bytes: Bytes) -> Result<CachedContent, FormatError> {
    Ok(match target {
        GetTarget::Manifest(_, pointer) => {
            CachedContent::Entries(Manifest::decode(&bytes, &pointer)?.entries)
        }
        GetTarget::Page(entry) => CachedContent::Entries(ManifestPage::decode(&bytes, &entry)?.entries),
        GetTarget::Footer(entry) => CachedContent::Footer(entry.id, ChunkFooter::decode(&bytes, &entry)?),
        GetTarget::SmallChunk(entry) => CachedContent::Block(decode_small_chunk(&entry, &bytes)?),
        GetTarget::Block(_, block, aborted) => {
            CachedContent::Block(CheckedBlock::new(bytes, &block, aborted)?)
        }
    })
}

fn decode_small_chunk(entry: &ManifestEntry, object: &Bytes) -> Result<CheckedBlock, FormatError> {
    let batch_bytes = usize::try_from(entry.bytes).unwrap_or(usize::MAX);
    let (batches, footer) = object.split_at_checked(batch_bytes).ok_or(FormatError::Checksum)?;
    // Decoding the footer verifies that its blocks add up to the entry's size, which is not 0.
    let footer = ChunkFooter::decode(footer, entry)?;
    for block in &footer.blocks {
        block.check(&batches[block.position as usize..][..block.bytes as usize])?;
    }
    let aborted = footer.aborted_within(entry.start, entry.end);
    CheckedBlock::from_verified(object.slice(..batch_bytes), footer.blocks[0].base_offset..entry.end, aborted)
}
