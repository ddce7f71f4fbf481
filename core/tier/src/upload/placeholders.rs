//! Tracks the placeholders that the store has for offsets of the local log.
//!
//! An upload writes a placeholder for records that are damaged on the only replica. If an operator later repairs the
//! files, the disks hold the only copy of records that the manifest pointer counts as uploaded. Each replica therefore
//! reads the manifest before it deletes local segments, and retains such records until the leader has
//! [uploaded them](super::rewrite).

use super::damage::first_lost_range;
use super::proposal::{decode_manifest, decode_page, manifest_read_task, page_read_task};
use super::{JobResult, JobStep, UploaderContext, UploaderError, UploaderJob};
use crate::manifest::ManifestEntry;
use bytes::Bytes;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::Replica;
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Now;
use std::ops::Range;

/// The placeholders that one manifest has between the local log start offset and `end`.
#[derive(Debug)]
pub(super) struct PlaceholderScan {
    /// The version of the pointer whose manifest was read.
    pub(super) version: u64,
    /// The offset from which nothing is known about placeholders.
    pub(super) end: Offset,
    /// The offsets of each placeholder, in ascending order.
    placeholders: Vec<Range<Offset>>,
}

impl PlaceholderScan {
    /// The state before the first scan.
    pub(super) const NONE: Self = Self { version: 0, end: Offset::ZERO, placeholders: Vec::new() };

    /// Returns the first range of readable local records for which the store has only a placeholder. The range lies
    /// within one placeholder.
    pub(super) fn first_repaired_range(&self, context: &UploaderContext<'_>) -> Option<Range<Offset>> {
        let UploaderContext { replica, log, .. } = *context;
        self.placeholders.iter().find_map(|placeholder| {
            let mut from = placeholder.start.max(replica.local_start());
            while from < placeholder.end {
                let lost = first_lost_range(replica, from);
                let until = lost.map_or(placeholder.end, |lost| lost.first.min(placeholder.end));
                if from < until && log.bytes_from(from) > log.bytes_from(until) {
                    return Some(from..until);
                }
                from = lost?.next;
            }
            None
        })
    }

    /// Returns the offset before which the store is known to have every readable record of the local log.
    pub(super) fn deletable_end(&self, context: &UploaderContext<'_>) -> Offset {
        self.first_repaired_range(context).map_or(self.end, |repaired| repaired.start)
    }
}

/// Returns the end of the local records that the manifest pointer covers.
pub(super) fn covered_end(replica: &Replica) -> Offset {
    replica.pointer().end.min(replica.high_watermark())
}

/// A job that reads the manifest, and those of its pages that overlap the local log, to find the placeholders.
#[derive(Debug)]
pub(super) struct PlaceholderScanJob {
    partition: TopicPartition,
    pointer: ManifestPointer,
    offsets: Range<Offset>,
    has_read_root: bool,
    /// The pages that remain to be read. The job reads the last one next.
    unread_pages: Vec<ManifestEntry>,
    placeholders: Vec<Range<Offset>>,
}

impl PlaceholderScanJob {
    pub(super) fn new(replica: &Replica) -> Self {
        Self {
            partition: replica.partition(),
            pointer: *replica.pointer(),
            offsets: replica.local_start()..covered_end(replica),
            has_read_root: false,
            unread_pages: Vec::new(),
            placeholders: Vec::new(),
        }
    }
}

impl UploaderJob for PlaceholderScanJob {
    fn next_step(&mut self, _: Now, context: &UploaderContext<'_>) -> JobStep {
        if !context.replica.pointer().is_tiered() {
            return JobStep::Done;
        }
        if !self.has_read_root {
            return JobStep::Execute(manifest_read_task(self.partition, &self.pointer));
        }
        if let Some(page) = self.unread_pages.last() {
            return JobStep::Execute(page_read_task(self.partition, page));
        }
        let mut placeholders = std::mem::take(&mut self.placeholders);
        placeholders.sort_by_key(|offsets| offsets.start);
        debug_assert!(placeholders.is_sorted_by(|a, b| a.end <= b.start), "placeholders are disjoint");
        JobStep::Finished(JobResult::Scanned(PlaceholderScan {
            version: self.pointer.version,
            end: self.offsets.end,
            placeholders,
        }))
    }

    fn complete_task(&mut self, bytes: Bytes) -> Result<(), UploaderError> {
        let mut entries = match self.unread_pages.pop() {
            Some(page) => decode_page(self.partition, &page, &bytes)?.entries,
            None => decode_manifest(self.partition, &self.pointer, &bytes)?.entries,
        };
        self.has_read_root = true;
        entries.retain(|entry| entry.start < self.offsets.end && self.offsets.start < entry.end);
        self.placeholders.extend(entries.iter().filter_map(|entry| entry.lost_offsets(self.offsets.start)));
        self.unread_pages.extend(entries.into_iter().filter(|entry| !entry.is_chunk()));
        Ok(())
    }
}
