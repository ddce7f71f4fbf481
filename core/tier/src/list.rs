//! The list of a partition's pieces: a tree of objects that never change.
//!
//! ```text
//!  pointer ──▶ list { piece, piece, page, page, piece, piece, border }
//!                                    └──▶ page { piece, piece, ... }
//! ```
//!
//! New pieces join at the end of the root, and a full run of entries of one height moves into a page. Retention takes entries
//! from the front, and brings a page's entries back into the root when it gets there. So the root grows with the logarithm of
//! the number of pieces, and no page is written twice. The root's first entry is always a piece.

use crate::names::{ObjectKind, ObjectName};
use crate::sealed::{self, FormatError, Tag};
use bytes::Bytes;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::tier::{Border, ObjectId, OldestPiece, Pointer, PointerKind};
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::ops::Range;

const LIST_TAG: Tag = *b"HWls";
const PAGE_TAG: Tag = *b"HWpg";

/// A piece, or a page with the sums of its pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its object.
    pub id: ObjectId,
    /// 0 for a piece. A page is higher than all its entries.
    pub height: u8,
    /// Its first offset, which is the end of the entry before it.
    pub start: Offset,
    /// The offset behind its last.
    pub end: Offset,
    /// The size of its batches.
    pub bytes: u64,
    /// The size of a piece's footer.
    pub footer_bytes: u64,
    /// How many pieces it stands for.
    pub pieces: u64,
    /// The largest timestamp of its records.
    pub max_timestamp: Timestamp,
    /// The time from which retention counts: the same, or that of the upload for records without a timestamp.
    pub ages_from: Timestamp,
}

impl Entry {
    /// Whether it names a piece, and not a page.
    pub const fn is_piece(&self) -> bool {
        self.height == 0
    }

    /// The name of its object.
    pub const fn name(&self, partition: TopicPartition) -> ObjectName {
        let kind = if self.is_piece() { ObjectKind::Piece } else { ObjectKind::Page };
        ObjectName { partition, id: self.id, kind }
    }

    /// Where a piece has its footer.
    pub const fn footer_range(&self) -> Range<u64> {
        self.bytes..self.bytes.saturating_add(self.footer_bytes)
    }

    /// The entry of a page with these entries, of which there is at least one.
    fn of_page(id: ObjectId, entries: &[Self]) -> Self {
        let first = Self { id, height: entries[0].height.saturating_add(1), footer_bytes: 0, ..entries[0] };
        entries[1..].iter().fold(first, |sum, entry| Self {
            end: entry.end,
            bytes: sum.bytes.saturating_add(entry.bytes),
            pieces: sum.pieces.saturating_add(entry.pieces),
            max_timestamp: sum.max_timestamp.max(entry.max_timestamp),
            ages_from: sum.ages_from.max(entry.ages_from),
            ..sum
        })
    }
}

/// The first of these entries that ends behind `offset`.
pub fn entry_at(entries: &[Entry], offset: Offset) -> Option<&Entry> {
    entries.get(entries.partition_point(|entry| entry.end <= offset))
}

fn check_order(entries: &[Entry]) -> Result<(), FormatError> {
    let have_offsets = entries.iter().all(|entry| Offset::ZERO <= entry.start && entry.start < entry.end);
    if entries.is_empty() || !have_offsets || !entries.is_sorted_by(|a, b| a.end == b.start) {
        return Err(FormatError::Malformed("its entries do not follow each other"));
    }
    Ok(())
}

/// Entries that have left the root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// In the order of their offsets.
    pub entries: Vec<Entry>,
}

impl Page {
    /// Reads the page that an entry names. Its entries are lower than that one, so every walk through a list ends.
    pub fn decode(bytes: &[u8], entry: &Entry) -> Result<Self, FormatError> {
        let page: Self = sealed::open(PAGE_TAG, bytes)?;
        check_order(&page.entries)?;
        let are_lower = page.entries.iter().all(|child| child.height < entry.height);
        if !are_lower || Entry::of_page(entry.id, &page.entries) != *entry {
            return Err(FormatError::Malformed("it is not the page that the manifest names"));
        }
        Ok(page)
    }
}

/// The root of a partition's list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// In the order of their offsets, without gaps.
    pub entries: Vec<Entry>,
    /// The epochs and producers as of the last entry's end.
    pub border: Border,
}

impl List {
    /// A list without pieces, whose first will begin at `start`. Only a list with pieces is ever written.
    pub fn empty(start: Offset) -> Self {
        Self { entries: Vec::new(), border: Border::empty(start) }
    }

    /// The bytes of its object.
    pub fn encode(&self) -> Bytes {
        sealed::seal(LIST_TAG, self)
    }

    /// Reads the list that a pointer names.
    pub fn decode(bytes: &[u8], pointer: &Pointer) -> Result<Self, FormatError> {
        let list: Self = sealed::open(LIST_TAG, bytes)?;
        check_order(&list.entries)?;
        let (first, last) = (list.entries[0], list.entries[list.entries.len() - 1]);
        let covers_pointer = first.start <= pointer.start && last.end == pointer.end;
        if !first.is_piece() || !covers_pointer || list.border.end != last.end {
            return Err(FormatError::Malformed("it is not the list that the pointer names"));
        }
        Ok(list)
    }

    /// The size of all batches.
    pub fn bytes(&self) -> u64 {
        self.entries.iter().fold(0, |sum, entry| sum.saturating_add(entry.bytes))
    }

    /// Adds a piece, whose batches the border has seen. Returns the pages that this has filled, each with the bytes of its
    /// object. They have to be in the store before the list.
    #[must_use]
    pub fn push(
        &mut self,
        piece: Entry,
        page_entries: usize,
        mut new_id: impl FnMut() -> ObjectId,
    ) -> Vec<(Entry, Bytes)> {
        assert!(page_entries >= 2, "a page makes the root shorter");
        assert!(self.entries.last().is_none_or(|last| last.end == piece.start), "pieces follow each other");
        assert_eq!(self.border.end, piece.end, "the border lies at the end of the list");
        self.entries.push(piece);
        let mut pages = Vec::new();
        loop {
            let height = self.entries[self.entries.len() - 1].height;
            let run = self.entries[1..].iter().rev().take_while(|entry| entry.height == height).count();
            if run < page_entries {
                return pages;
            }
            let page = Page { entries: self.entries.split_off(self.entries.len() - run) };
            let entry = Entry::of_page(new_id(), &page.entries);
            self.entries.push(entry);
            pages.push((entry, sealed::seal(PAGE_TAG, &page)));
        }
    }

    /// Puts the entries of a page in the place of the first entry, which names that page.
    pub fn unfold_first(&mut self, page: Page) {
        assert!(!self.entries[0].is_piece(), "only a page has entries");
        self.entries.splice(..1, page.entries);
    }

    /// The pointer to this list, once it is the object `id`. The list has a piece that ends behind `start`.
    pub fn pointer(&self, id: ObjectId, kind: PointerKind, start: Offset, uploaded_at: Timestamp) -> Pointer {
        let (first, sum) = (self.entries[0], Entry::of_page(id, &self.entries));
        assert!(
            first.is_piece() && start < sum.end,
            "a list begins with a piece, and has records that count"
        );
        Pointer {
            version: id.version,
            kind,
            start: start.max(first.start),
            end: sum.end,
            last_epoch: self.border.last_epoch(),
            bytes: sum.bytes,
            pieces: sum.pieces,
            max_timestamp: sum.max_timestamp,
            oldest: OldestPiece { end: first.end, bytes: first.bytes, ages_from: first.ages_from },
            uploaded_at,
            list: Some(id),
        }
    }
}
