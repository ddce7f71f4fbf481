//! Log retention: a pure function that chooses the segments to delete from the summaries of a log's segments.
//!
//! Segments are deleted oldest first, and only in their entirety. A log start offset inside a segment hides the
//! earlier records until the entire segment is below the log start. Records at or beyond the high watermark are
//! never deleted (ST-11, O13). Compaction is implemented elsewhere.

use crate::ids::Offset;
use crate::time::Timestamp;

/// The properties of a log segment that retention decisions depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    /// The segment's first offset.
    pub base_offset: Offset,
    /// The offset after the segment's last record: the base offset of the next segment, or the log end offset.
    pub next_offset: Offset,
    pub size_bytes: u64,
    /// The largest record timestamp in the segment, or the segment's creation time if no record has a
    /// timestamp.
    pub max_timestamp: Timestamp,
}

/// A topic's retention limits (`retention.ms`, `retention.bytes`). `None` means unlimited, like −1 in Kafka.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionLimits {
    /// The maximum age of a segment (`retention.ms`). `None` if unlimited, or if the topic is only compacted.
    pub age_ms_max: Option<i64>,
    /// The size limit of the log (`retention.bytes`). `None` if unlimited, or if the topic is only compacted.
    pub size_bytes_max: Option<u64>,
    /// The offset from which no record expires by age, because a share group may still need it.
    pub held_from: Option<Offset>,
}

impl RetentionLimits {
    /// Creates a topic's limits, where `None` means unlimited. If `has_delete_policy` is false
    /// (`cleanup.policy=compact`), the limits are ignored, and only segments below the log start offset are
    /// deleted.
    pub fn new(has_delete_policy: bool, age_ms_max: Option<i64>, size_bytes_max: Option<u64>) -> Self {
        if has_delete_policy { Self { age_ms_max, size_bytes_max, held_from: None } } else { Self::default() }
    }

    /// Whether the age limit deletes a segment or chunk that ends before offset `end`, and whose age counts from
    /// `since`.
    pub fn is_too_old(&self, end: Offset, since: Timestamp, now: Timestamp) -> bool {
        self.age_ms_max.is_some_and(|ms| now.ms_since(since) > ms)
            && self.held_from.is_none_or(|held| end <= held)
    }

    /// Whether `timestamp` is so far ahead of `now` that it suspends the age limit. A producer's clock may be
    /// slightly fast, so that takes the limit itself, but at least a minute and at most an hour.
    pub fn is_blocked_by(&self, timestamp: Timestamp, now: Timestamp) -> bool {
        self.age_ms_max.is_some_and(|ms| timestamp.ms_since(now) > ms.clamp(60_000, 3_600_000))
    }
}

/// The reason why retention deletes segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionReason {
    /// The segments are entirely below the log start offset.
    LogStart,
    /// The segments are older than `retention.ms`.
    Age,
    /// The log is larger than `retention.bytes`.
    Size,
}

/// The result of a retention check: the segments to delete, and the new log start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionPlan {
    /// The number of segments to delete, starting with the oldest.
    pub segments: usize,
    /// The log start offset after the deletion.
    pub log_start: Offset,
    /// The reason why the newest of the segments to delete qualifies. Older segments may qualify for another
    /// reason.
    pub reason: RetentionReason,
    /// Whether the active segment is deleted too, so that the caller must first roll a new segment at the log
    /// end.
    pub should_roll_active: bool,
}

/// Chooses the segments to delete. `segments` lists all segments in offset order, with the active segment last.
/// Returns `None` if there is nothing to delete.
///
/// Like Kafka's `deleteOldSegments`, it selects the segments entirely below the log start offset, then segments
/// by age, then by size. It never selects a segment that extends beyond `high_watermark`. The active segment
/// can be selected by age or size, so that an idle topic becomes empty, but not because of the log start
/// offset.
pub fn plan_retention(
    segments: &[SegmentSummary],
    log_start: Offset,
    high_watermark: Offset,
    now: Timestamp,
    limits: RetentionLimits,
) -> Option<RetentionPlan> {
    let is_committed = |segment: &SegmentSummary| segment.next_offset <= high_watermark;
    let inactive_count = segments.len().saturating_sub(1);

    let is_before_start = |s: &SegmentSummary| is_committed(s) && s.next_offset <= log_start;
    let by_start = segments[..inactive_count].iter().take_while(|s| is_before_start(s)).count();

    let is_expired = |s: &SegmentSummary| {
        is_committed(s)
            && s.next_offset > s.base_offset
            && limits.is_too_old(s.next_offset, s.max_timestamp, now)
    };
    let by_age = by_start + segments[by_start..].iter().take_while(|s| is_expired(s)).count();

    let by_size = by_age + count_excess_segments(&segments[by_age..], &limits, is_committed);

    let (count, reason) = match (by_start, by_age, by_size) {
        (_, age, size) if size > age => (size, RetentionReason::Size),
        (start, age, _) if age > start => (age, RetentionReason::Age),
        (start, ..) => (start, RetentionReason::LogStart),
    };
    let last = segments[..count].last()?;
    assert!(last.next_offset <= high_watermark, "retention never passes the high watermark");
    let log_start = log_start.max(last.next_offset);
    Some(RetentionPlan { segments: count, log_start, reason, should_roll_active: count == segments.len() })
}

/// Returns how many of the oldest segments can be deleted without shrinking the log below its size limit, or 0
/// if there is no limit. Like Kafka, this retains at least `retention.bytes`. Counting stops at the first
/// segment that is not committed.
fn count_excess_segments(
    segments: &[SegmentSummary],
    limits: &RetentionLimits,
    is_committed: impl Fn(&SegmentSummary) -> bool,
) -> usize {
    let Some(size_bytes_max) = limits.size_bytes_max else { return 0 };
    let total_bytes: u64 = segments.iter().map(|segment| segment.size_bytes).sum();
    let mut excess_bytes = total_bytes.saturating_sub(size_bytes_max);
    segments
        .iter()
        .take_while(|segment| {
            let should_delete =
                is_committed(segment) && excess_bytes > 0 && excess_bytes >= segment.size_bytes;
            if should_delete {
                excess_bytes -= segment.size_bytes;
            }
            should_delete
        })
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds one segment of ten records and 100 bytes for each timestamp. The last segment is the active one.
    fn log(max_timestamps: &[i64]) -> Vec<SegmentSummary> {
        let segment = |(i, t): (usize, &i64)| SegmentSummary {
            base_offset: Offset(10 * i as i64),
            next_offset: Offset(10 * (i as i64 + 1)),
            size_bytes: 100,
            max_timestamp: Timestamp(*t),
        };
        max_timestamps.iter().enumerate().map(segment).collect()
    }

    fn limits(age: i64, size: i64) -> RetentionLimits {
        RetentionLimits::new(true, (age >= 0).then_some(age), u64::try_from(size).ok())
    }

    /// Plans retention at time 1000 for a log with start offset `start` and high watermark `hw`. Returns the
    /// number of deleted segments, the new log start offset and the reason.
    fn plan_summary(
        times: &[i64],
        start: i64,
        hw: i64,
        limits: RetentionLimits,
    ) -> Option<(usize, i64, RetentionReason)> {
        let plan = plan_retention(&log(times), Offset(start), Offset(hw), Timestamp(1000), limits)?;
        assert_eq!(plan.should_roll_active, plan.segments == times.len());
        Some((plan.segments, plan.log_start.0, plan.reason))
    }

    #[test]
    fn age_limit_deletes_a_prefix_of_expired_segments() {
        use RetentionReason::Age;
        assert_eq!(plan_summary(&[100, 200, 900], 0, 30, limits(500, -1)), Some((2, 20, Age)));
        assert_eq!(
            plan_summary(&[100, 900, 200], 0, 30, limits(500, -1)),
            Some((1, 10, Age)),
            "an unexpired segment protects later segments"
        );
        assert_eq!(
            plan_summary(&[500, 900], 0, 20, limits(500, -1)),
            None,
            "a segment exactly at the age limit is retained"
        );
        assert_eq!(
            plan_summary(&[100, 200], 0, 20, limits(500, -1)),
            Some((2, 20, Age)),
            "an idle topic becomes empty"
        );
        assert_eq!(plan_summary(&[999, 999], 0, 20, limits(0, -1)), Some((2, 20, Age)));
        assert_eq!(plan_summary(&[100, 200], 0, 20, limits(-1, -1)), None, "-1 retains forever");
    }

    #[test]
    fn held_records_expire_by_size_but_not_by_age() {
        use RetentionReason::{Age, Size};
        let held = |from, size| RetentionLimits { held_from: Some(Offset(from)), ..limits(1, size) };
        assert_eq!(plan_summary(&[100; 3], 0, 30, held(9, -1)), None);
        assert_eq!(plan_summary(&[100; 3], 0, 30, held(10, -1)), Some((1, 10, Age)));
        assert_eq!(plan_summary(&[100; 3], 0, 30, held(30, -1)), Some((3, 30, Age)));
        assert_eq!(plan_summary(&[100; 3], 0, 30, held(0, 100)), Some((2, 20, Size)));
    }

    #[test]
    fn only_a_timestamp_far_in_the_future_blocks_retention() {
        let is_blocked = |age, ahead| limits(age, -1).is_blocked_by(Timestamp(ahead), Timestamp(0));
        assert!(!is_blocked(1, 60_000) && is_blocked(1, 60_001));
        assert!(!is_blocked(86_400_000, 3_600_000) && is_blocked(86_400_000, 3_600_001));
        assert!(!is_blocked(-1, i64::MAX));
    }

    #[test]
    fn empty_active_segment_does_not_expire() {
        let mut segments = log(&[100, 100]);
        segments[1].next_offset = segments[1].base_offset;
        segments[1].size_bytes = 0;
        let plan = plan_retention(&segments, Offset(0), Offset(10), Timestamp(1000), limits(1, -1)).unwrap();
        assert_eq!((plan.segments, plan.should_roll_active), (1, false));
        assert_eq!(
            plan_retention(&segments[1..], Offset(10), Offset(10), Timestamp(1000), limits(1, -1)),
            None
        );
    }

    #[test]
    fn size_limit_retains_at_least_the_configured_bytes() {
        use RetentionReason::Size;
        assert_eq!(plan_summary(&[900; 5], 0, 50, limits(-1, 300)), Some((2, 20, Size)));
        assert_eq!(
            plan_summary(&[900; 5], 0, 50, limits(-1, 301)),
            Some((1, 10, Size)),
            "never below the limit"
        );
        assert_eq!(
            plan_summary(&[900; 5], 0, 50, limits(-1, 0)),
            Some((5, 50, Size)),
            "the active segment is deleted too"
        );
        assert_eq!(plan_summary(&[900; 5], 0, 50, limits(-1, 500)), None);
    }

    #[test]
    fn never_deletes_beyond_the_high_watermark() {
        use RetentionReason::{Age, Size};
        assert_eq!(plan_summary(&[100; 5], 0, 29, limits(1, -1)), Some((2, 20, Age)));
        assert_eq!(plan_summary(&[900; 5], 0, 49, limits(-1, 0)), Some((4, 40, Size)));
        assert_eq!(plan_summary(&[900; 5], 0, 15, limits(-1, 0)), Some((1, 10, Size)));
        assert_eq!(plan_summary(&[100; 5], 0, 9, limits(1, 0)), None);
    }

    #[test]
    fn deletes_segments_before_the_log_start_under_any_policy() {
        use RetentionReason::{Age, LogStart, Size};
        let compacted = RetentionLimits::new(false, Some(1), Some(1));
        assert_eq!(
            plan_summary(&[100; 5], 25, 50, compacted),
            Some((2, 25, LogStart)),
            "the log start remains 25"
        );
        assert_eq!(plan_summary(&[100; 5], 9, 50, compacted), None);
        assert_eq!(
            plan_summary(&[900; 5], 50, 50, compacted),
            Some((4, 50, LogStart)),
            "the active segment stays"
        );
        assert_eq!(
            plan_summary(&[900; 5], 10, 50, limits(-1, 200)),
            Some((3, 30, Size)),
            "both reasons add up"
        );
        assert_eq!(plan_summary(&[900, 100, 900], 10, 30, limits(500, -1)), Some((2, 20, Age)));
    }

    #[test]
    fn empty_log_has_nothing_to_delete() {
        assert_eq!(plan_retention(&[], Offset(0), Offset(0), Timestamp(0), limits(0, 0)), None);
    }
}
