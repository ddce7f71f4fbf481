//! Tracks a requested repair of a partition's stored objects.
//!
//! A request names offsets, not a manifest, because ordinary uploads replace the manifest at any time and carry a lost
//! chunk over into the next one.

use super::UploaderContext;
use super::request::has_all_uploaded_records;
use super::rewrite::RewriteGoal;
use highwater_core::ids::Offset;
use highwater_core::replica::Replica;
use highwater_core::tier::{ManifestPointer, ObjectId};
use std::ops::Range;

/// The stored objects that a leader must write again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairRequest {
    /// The chunks that contain these offsets.
    Offsets(Vec<Range<Offset>>),
    /// Every object. If the disk lacks some records, the leader replaces only the chunks that it has.
    Everything,
    /// This lost manifest, even if the records that are not on the disk are lost with it.
    AbandonManifest(ObjectId),
    /// Like `AbandonManifest`, but keeps the records of an earlier manifest if the local log continues them.
    RebuildManifest { lost: ObjectId, predecessor: Box<ManifestPointer> },
}

/// The progress of the repairs that were requested from an uploader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RepairState {
    /// The objects are replaced, or no repair was requested.
    #[default]
    Complete,
    InProgress,
    /// The repair has ended, but some objects remain because the local log lacks their records.
    DiskLacksRecords,
}

/// The remaining work of an uploader's repairs.
#[derive(Debug, Default)]
pub(super) struct PendingRepair {
    /// The offsets whose chunks remain to be replaced, ordered by their start.
    offsets: Vec<Range<Offset>>,
    /// The pointer version at the time of the request. Chunks of later versions need no replacement.
    version: u64,
    /// Whether the leader uploads the entire log instead of single chunks.
    is_full_upload: bool,
    /// The manifest that the operator has given up.
    abandoned: Option<ObjectId>,
    /// The intact manifest that precedes `abandoned`.
    predecessor: Option<Box<ManifestPointer>>,
    /// The last manifest that a full upload has written. The repair is complete when the pointer names it.
    pub(super) replacement: Option<ObjectId>,
    outcome: RepairState,
}

impl PendingRepair {
    pub(super) fn add(&mut self, request: RepairRequest, pointer: &ManifestPointer) {
        self.version = pointer.version;
        self.outcome = RepairState::Complete;
        // A full upload that was committed before this request does not satisfy it.
        self.replacement = None;
        match &request {
            RepairRequest::AbandonManifest(lost) => {
                self.abandoned = Some(*lost);
                self.predecessor = None;
            }
            RepairRequest::RebuildManifest { lost, predecessor } => {
                self.abandoned = Some(*lost);
                self.predecessor = Some(predecessor.clone());
            }
            RepairRequest::Offsets(_) | RepairRequest::Everything => {}
        }
        if let RepairRequest::Offsets(offsets) = request {
            self.offsets.extend(offsets);
        } else {
            self.offsets.push(pointer.start..pointer.end);
            self.is_full_upload = true;
        }
        self.offsets.sort_by_key(|offsets| offsets.start);
    }

    /// Drops the work that is done or has become impossible, and selects the method for the rest.
    pub(super) fn update(&mut self, context: &UploaderContext<'_>, is_manifest_broken: bool) {
        if self.offsets.is_empty() {
            assert!(!self.is_full_upload, "a finished repair requests no upload");
            return;
        }
        let replica = context.replica;
        let pointer = replica.pointer();
        let is_replaced = !pointer.has_records() || pointer.manifest == self.replacement;
        if is_replaced || replica.leader_epoch().is_none() || !context.settings.is_upload_enabled {
            *self = Self::default();
            return;
        }
        let can_replace_chunks = !is_manifest_broken
            && replica.matches_pointer()
            && (pointer.is_tiered() || !context.log.was_cleaned());
        let can_upload_all = has_all_uploaded_records(replica) || self.is_abandoned(pointer);
        self.is_full_upload = can_upload_all && (self.is_full_upload || !can_replace_chunks);
        self.offsets.retain(|offsets| offsets.start < pointer.end);
        self.advance(pointer.start, RepairState::Complete);
        if !self.is_full_upload {
            let first_replaceable = if can_replace_chunks { replica.local_start() } else { pointer.end };
            self.advance(first_replaceable, RepairState::DiskLacksRecords);
        }
    }

    /// Records that the repair of all offsets before `until` has ended with `outcome`.
    pub(super) fn advance(&mut self, until: Offset, outcome: RepairState) {
        debug_assert!(self.offsets.is_sorted_by_key(|offsets| offsets.start), "repairs run in offset order");
        if outcome != RepairState::Complete
            && self.offsets.first().is_some_and(|offsets| offsets.start < until)
        {
            self.outcome = outcome;
        }
        self.offsets.retain_mut(|offsets| {
            offsets.start = offsets.start.max(until);
            offsets.start < offsets.end
        });
        self.is_full_upload &= !self.offsets.is_empty();
    }

    pub(super) const fn needs_full_upload(&self) -> bool {
        self.is_full_upload
    }

    /// Whether a full upload may replace the manifest of `pointer` although the disk lacks some of its records.
    pub(super) fn is_abandoned(&self, pointer: &ManifestPointer) -> bool {
        self.abandoned.is_some() && self.abandoned == pointer.manifest
    }

    /// Returns the predecessor of the abandoned manifest, if the local log lacks records and continues its history.
    pub(super) fn usable_predecessor(&self, replica: &Replica) -> Option<ManifestPointer> {
        let predecessor = *self.predecessor.as_deref()?;
        let pointer = replica.pointer();
        let is_needed =
            self.is_abandoned(pointer) && pointer.is_tiered() && !has_all_uploaded_records(replica);
        let is_continued = replica.local_start() <= predecessor.end
            && replica.epochs().epoch_of(predecessor.end.plus(-1)) == Some(predecessor.last_epoch);
        (is_needed && is_continued).then_some(predecessor)
    }

    /// Returns the goal of the job that replaces the next chunk of `pointer`.
    pub(super) fn next_goal(&self, pointer: &ManifestPointer) -> Option<RewriteGoal> {
        let offset = self.offsets.first()?.start;
        (!self.is_full_upload && offset < pointer.end)
            .then_some(RewriteGoal::Repair { offset, version: self.version })
    }

    pub(super) const fn state(&self) -> RepairState {
        if self.offsets.is_empty() { self.outcome } else { RepairState::InProgress }
    }
}
