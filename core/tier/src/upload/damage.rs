//! Decides how uploads treat records that are damaged on the leader's disk before their upload.
//!
//! The leader uploads the records before the damage, marks the damaged offsets as lost in the store, and
//! continues after them. It waits at the damage for as long as another replica may have an intact copy.
//!
//! The store holds only transactions whose outcome is known, so an upload treats undecided batches as damaged.

use super::first_offset_to_upload;
use highwater_core::ids::Offset;
use highwater_core::replica::{Isolation, LostRange, Replica};
use std::ops::Range;

/// Returns the first range at or after `offset` whose records cannot be uploaded.
pub(super) fn first_lost_range(replica: &Replica, offset: Offset) -> Option<LostRange> {
    replica.first_unreadable_range(offset, Isolation::ReadCommitted)
}

/// Returns whether any record in `offsets` cannot be uploaded.
pub(super) fn has_lost_records_in(replica: &Replica, offsets: &Range<Offset>) -> bool {
    first_lost_range(replica, offsets.start).is_some_and(|lost| lost.first < offsets.end)
}

/// Returns whether the next record to upload is damaged, and the upload must wait for another replica's copy.
pub(super) fn is_upload_blocked_by_damage(replica: &Replica) -> bool {
    let from = first_offset_to_upload(replica);
    replica.unreadable_range_at(from, Isolation::ReadCommitted).is_some() && replica.may_have_other_copy(from)
}

/// Returns whether `offset` is within a damaged range or directly after one. An upload that ended there was cut
/// short by the damage, so the remaining records have already waited for the upload interval.
pub(super) fn is_at_damage(replica: &Replica, offset: Offset) -> bool {
    first_lost_range(replica, offset.plus(-1)).is_some_and(|lost| lost.first <= offset)
}
