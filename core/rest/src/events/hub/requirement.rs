//! Validates an event stream's position against the leader's log, and decides how the stream advances from there.

use super::feed::FeedPartition;
use super::jobs::LeaderQuery;
use super::pages::{PageCache, RecordPage};
use super::stalls::StallCause;
use crate::events::{GapCause, OffsetGap, PrecedingRecord, StreamPosition};
use highwater_core::guard;
use highwater_core::ids::{LeaderEpoch, Offset};

/// The next step that an event stream needs in order to catch up in one partition, such as a query to the
/// leader or a read from the cache.
pub(super) enum ReadRequirement<'a> {
    /// The stream has caught up: its position is the offset from which the node fetches the partition's new
    /// records.
    Nothing(PrecedingRecord),
    /// The stream must wait until the partition's head, the offset from which the node fetches new records, is
    /// known or advances. The cause is set if the stream's position is beyond the head.
    Head(Option<StallCause>),
    Query(LeaderQuery),
    /// The position's leader epoch is newer than the local metadata. Wait for the metadata; after a timeout,
    /// send this query to the leader.
    MetadataUpdate(LeaderQuery),
    /// The check of the preceding record has passed. The stream adopts this position, which has the same offset.
    Confirm(StreamPosition),
    Jump(OffsetGap),
    Read(&'a RecordPage, Offset, PrecedingRecord),
}

/// Determines how an event stream at `position` can advance in `partition`: by reading cached records, by
/// jumping over a gap, by querying the leader, or by waiting.
pub(super) fn next_requirement<'a>(
    position: StreamPosition,
    partition: &FeedPartition,
    pages: &'a PageCache,
) -> ReadRequirement<'a> {
    let Some(head) = partition.head else { return ReadRequirement::Head(None) };
    let (offset, epoch, preceding) = match position {
        StreamPosition::At(offset, epoch, preceding) => (offset, epoch, preceding),
        StreamPosition::Lookup(time) => {
            return ReadRequirement::Query(LeaderQuery::Offset { time, head, back: 0 });
        }
        StreamPosition::Before(time, back) => {
            return ReadRequirement::Query(LeaderQuery::Offset { time, head, back });
        }
    };
    if let Some(requirement) = check_epoch(offset, epoch, head, partition) {
        return requirement;
    }
    if offset < partition.log_start {
        return jump(partition, offset, partition.log_start, GapCause::Deleted);
    }
    if offset > head {
        return ReadRequirement::Head(Some(StallCause::Ahead(offset)));
    }
    if matches!(preceding, PrecedingRecord::Unknown | PrecedingRecord::Expected(_)) {
        return check_preceding_record(offset, preceding, partition, pages);
    }
    if offset == head {
        return ReadRequirement::Nothing(preceding);
    }
    match pages.find(partition.id, offset) {
        Some(page) if page.is_damaged => jump(partition, offset, page.end, GapCause::Damaged),
        Some(page) => ReadRequirement::Read(page, offset, preceding),
        None => ReadRequirement::Query(LeaderQuery::Records(offset)),
    }
}

/// Returns `None` if the leader's log contains `offset` in `epoch` (KIP-320), and otherwise the next step.
fn check_epoch(
    offset: Offset,
    epoch: LeaderEpoch,
    head: Offset,
    partition: &FeedPartition,
) -> Option<ReadRequirement<'static>> {
    if epoch == LeaderEpoch::NONE {
        return None;
    }
    let verify = LeaderQuery::Verify(offset, epoch);
    if !guard!(StreamPositionEpoch, epoch <= partition.leadership.epoch) {
        return Some(ReadRequirement::MetadataUpdate(verify));
    }
    if epoch >= partition.leadership.epoch {
        let is_in_log = guard!(StreamPositionEpoch, offset <= head.max(partition.verified_end));
        return (!is_in_log).then_some(ReadRequirement::Query(verify));
    }
    match partition.epoch_ends.get(&epoch) {
        None => Some(ReadRequirement::Query(LeaderQuery::EpochEnd(epoch))),
        Some(end) if guard!(StreamPositionEpoch, offset <= *end) => None,
        Some(end) => Some(jump(partition, offset, *end, GapCause::Truncated)),
    }
}

/// Looks up the record before `offset`, and compares it with the `expected` one.
fn check_preceding_record(
    offset: Offset,
    expected: PrecedingRecord,
    partition: &FeedPartition,
    pages: &PageCache,
) -> ReadRequirement<'static> {
    let previous = offset.plus(-1);
    // Without a fingerprint to compare, the lookup only serves later event ids, and must not hold up records.
    let should_skip_fetch = || {
        expected == PrecedingRecord::Unknown
            && (partition.failed_fetch_offset == Some(previous) || pages.find(partition.id, offset).is_some())
    };
    let actual = if partition.head == Some(offset) && partition.before_head.fingerprint().is_some() {
        partition.before_head
    } else if let Some(page) = pages.find(partition.id, previous) {
        page.record_before(offset)
    } else if previous < partition.log_start || should_skip_fetch() {
        PrecedingRecord::Unavailable
    } else {
        return ReadRequirement::Query(LeaderQuery::Records(previous));
    };
    if expected.is_consistent_with(actual) {
        ReadRequirement::Confirm(StreamPosition::At(offset, partition.leadership.epoch, actual))
    } else {
        // The two logs may have diverged at any earlier offset, so only the log start is sure to skip nothing.
        jump(partition, offset, partition.log_start, GapCause::Truncated)
    }
}

const fn jump(
    partition: &FeedPartition,
    from: Offset,
    to: Offset,
    cause: GapCause,
) -> ReadRequirement<'static> {
    ReadRequirement::Jump(OffsetGap { partition: partition.id.partition, from, to, cause })
}
