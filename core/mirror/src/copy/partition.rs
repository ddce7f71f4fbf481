//! The state machine that copies one partition from the source. `CopyStage` holds its state:
//!
//! | state | waits for | next state |
//! | --- | --- | --- |
//! | `FindLeader` | a Metadata response | `QueryOffsets`, or `Stopped` if the source topic was deleted or recreated |
//! | `QueryOffsets` | the ListOffsets responses | `Compare`; `Copy` if there is nothing to compare; `Stopped` if the logs have diverged |
//! | `Compare` | a Fetch response with one batch | `Compare` for the next batch, `Copy` if the logs match, or `Stopped` |
//! | `Copy` | a Fetch response | `Copy`; `Compare` or `Stopped` after a divergence; `Stopped` if the records cannot be copied safely |
//! | `Stopped` | a Metadata response | `QueryOffsets` if the source's leader epoch changes or the topic reappears |
//!
//! An error, which includes a change of the source's leader, returns every state except `Stopped` to
//! `FindLeader`. A new leader epoch in the target and `mirror resume` return every state to `FindLeader`.

use super::compare::{self, BatchFingerprint, BatchProbe, LogComparison};
use super::{BATCH_BYTES_MAX, DesiredCopy, TargetLogs};
use crate::error::SourceError;
use crate::status::{CopyState, MirrorStop, OngoingFailure, PartitionReport, SourceLogStatus};
use highwater_core::batch::{self, BatchBuilder, ForeignBatches, StampedBatch};
use highwater_core::guard;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, TopicId};
use highwater_core::replica::{CopyChange, CopyPosition, CopyRequest};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{FetchPartition, MetadataResponseTopic, PartitionData};
use std::collections::VecDeque;
use std::time::Duration;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(3);
const PERMANENT_ERROR_BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The initial interval at which the copying of a partition rechecks whether the local replica is ready, for
/// example whether it leads or its followers have caught up. The interval doubles up to `POLL_INTERVAL_MAX`
/// while the replica is not ready.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(2);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

const PARTITION_BYTES_MAX: i32 = 4 << 20;
/// The target partition's leader stops fetching from the source while more than this many copied bytes are
/// above its high watermark. Otherwise its followers would drop out of the ISR.
const UNREPLICATED_BYTES_MAX: usize = 8 << 20;

/// The state of copying one partition from the source. Copying finds the source's leader, queries its offsets,
/// compares the two logs, and then fetches and appends, until an error restarts or stops it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum CopyStage {
    /// The partition needs a Metadata response to find its leader at the source.
    FindLeader,
    /// The partition needs ListOffsets responses with its start and end offsets at the source, before the logs
    /// can be compared.
    QueryOffsets,
    /// The partition fetches one batch from the source to compare it with the copied log.
    Compare(BatchProbe),
    /// The partition fetches batches from the source and appends them to the local log.
    Copy,
    /// Copying has stopped. The partition still polls the source's metadata, and compares the logs again if the
    /// source's leader epoch changes or the topic reappears.
    Stopped(MirrorStop),
}

/// What `MirrorCopier` must do next for one partition: nothing, wait, or include the partition in a request to
/// the source.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum CopyAction {
    Idle,
    /// Send no request for the partition, and poll it again at this time.
    Wait(Instant),
    Metadata,
    ListOffsets(BrokerId),
    /// Fetch the partition from this source broker. If a time is given, also poll the partition again then,
    /// because the local log start has yet to advance to the source's.
    Fetch(BrokerId, FetchPartition, Option<Instant>),
}

/// The state of copying one partition from the source into the local leader's log.
#[derive(Debug)]
pub(super) struct PartitionCopier {
    pub(super) desired: DesiredCopy,
    /// The source broker to which this partition's Fetch or ListOffsets requests currently go, if any.
    pub(super) link: Option<BrokerId>,
    stage: CopyStage,
    /// The partition's leader at the source, in the newest source leader epoch seen so far. `None` until a
    /// Metadata response has named it.
    source_leader: Option<BrokerId>,
    pub(super) source_epoch: LeaderEpoch,
    /// The source's leader epoch of the last copied batch. Sent as the last fetched epoch, so that the source
    /// can detect divergence. `NONE` if this leader has not fetched that batch, or the source has since deleted
    /// the records that followed it before they were copied.
    last_epoch: LeaderEpoch,
    source: Option<SourceLogStatus>,
    failure: Option<OngoingFailure>,
    /// The time at which this leader first reported that the copy has unreadable records.
    damaged_since: Option<Timestamp>,
    failure_count: u32,
    retry_at: Instant,
    poll_count: u32,
    is_truncation_done: bool,
    /// The offset at which copying continues after the source deleted records that were not copied yet, or 0 if
    /// that has not happened. If the mirror retains records longer than the source (`--keep-longer`), or for moved groups, the local
    /// log has a gap before this offset.
    gap_end: Offset,
    /// The source's log start as of the last fetch. Unlike `source`, it never stems from a log that has yet to be
    /// compared with the copy.
    deleted_before: Offset,
    /// The end offset and size in bytes of each copied append that is still above the target partition's high
    /// watermark. Fetching pauses while their total exceeds `UNREPLICATED_BYTES_MAX`.
    unreplicated: VecDeque<(Offset, usize)>,
    /// A source end offset that the copy has not reached yet, and the time at which the source had that end
    /// offset. Once the copy reaches the offset, it counts as caught up as of that time.
    catch_up_goal: Option<(Offset, Timestamp)>,
    caught_up_at: Option<Timestamp>,
    /// When the target leader appended a batch to the then empty log, or `None` if it has not. Tombstones that
    /// the source removed before then cannot affect the copy.
    first_append_at: Option<Timestamp>,
    missed: i64,
    last_missed: Option<(Offset, Offset)>,
    bytes: u64,
}

fn exponential_delay(initial: Duration, doublings: u32, max: Duration) -> Duration {
    initial.saturating_mul(1 << doublings.min(16)).min(max)
}

/// Converts an error code from the source into an error with a message for the operator.
pub(super) fn to_source_error(code: ErrorCode) -> SourceError {
    match code {
        ErrorCode::TopicAuthorizationFailed => {
            SourceError::Denied("the mirror's user may not read the topic at the source".to_owned())
        }
        ErrorCode::LeaderNotAvailable => unavailable("the partition has no leader at the source"),
        code => SourceError::Unavailable(format!("the source answers {code}")),
    }
}

fn unavailable(reason: &str) -> SourceError {
    SourceError::Unavailable(reason.to_owned())
}

impl PartitionCopier {
    pub(super) fn new(desired: DesiredCopy) -> Self {
        Self {
            desired,
            link: None,
            stage: CopyStage::FindLeader,
            source_leader: None,
            source_epoch: LeaderEpoch::NONE,
            last_epoch: LeaderEpoch::NONE,
            source: None,
            failure: None,
            damaged_since: None,
            failure_count: 0,
            retry_at: Instant::ZERO,
            poll_count: 0,
            is_truncation_done: false,
            gap_end: Offset::ZERO,
            deleted_before: Offset::ZERO,
            unreplicated: VecDeque::new(),
            catch_up_goal: None,
            caught_up_at: None,
            first_append_at: None,
            missed: 0,
            last_missed: None,
            bytes: 0,
        }
    }

    /// Applies the partition's desired state from newer target metadata. A new target leader epoch or source
    /// topic id resets all copying state. A `resume`, or the start or end of a pause, restarts copying by
    /// finding the source's leader, but only a `resume` restarts a stopped partition.
    pub(super) fn set_desired(&mut self, desired: DesiredCopy) {
        assert_eq!(desired.id, self.desired.id, "a copier belongs to one partition");
        if desired.leader_epoch != self.desired.leader_epoch || desired.source_id != self.desired.source_id {
            *self = Self { link: self.link, ..Self::new(desired) };
            return;
        }
        let is_resumed = desired.attempt != self.desired.attempt;
        let is_pause_toggled =
            desired.is_active != self.desired.is_active && !matches!(self.stage, CopyStage::Stopped(_));
        if is_resumed || is_pause_toggled {
            (self.stage, self.failure_count, self.retry_at) = (CopyStage::FindLeader, 0, Instant::ZERO);
        }
        self.desired = desired;
    }

    /// Panics if the copier's fields are inconsistent with its stage.
    pub(super) fn assert_invariants(&self) {
        match self.stage {
            CopyStage::FindLeader => {}
            CopyStage::QueryOffsets => {
                assert!(self.source_leader.is_some(), "offsets are queried from a known leader");
            }
            CopyStage::Compare(_) | CopyStage::Copy => {
                assert!(self.source_leader.is_some(), "batches are fetched from a known leader");
                assert!(self.source.is_some(), "the source's offsets are queried before any fetch");
            }
            CopyStage::Stopped(_) => assert!(self.failure.is_none(), "a stop supersedes any failure"),
        }
        assert!(
            self.source.is_none_or(|source| source.start <= source.end),
            "the source's offsets are clamped to a valid range"
        );
    }

    pub(super) fn stop_reason(&self) -> Option<&MirrorStop> {
        if let CopyStage::Stopped(stop) = &self.stage { Some(stop) } else { None }
    }

    pub(super) fn is_copying(&self) -> bool {
        self.stage == CopyStage::Copy
    }

    /// Records an error that prevents copying. After a backoff, the partition restarts by finding the source's
    /// leader. A stopped partition only backs off, and stays stopped.
    pub(super) fn fail(&mut self, now: Now, error: &SourceError) {
        self.back_off(now);
        if !error.is_transient() {
            // The source logs each rejection, and nothing will change until an operator acts.
            self.retry_at = self.retry_at.max(now.mono + PERMANENT_ERROR_BACKOFF_MIN);
        }
        if self.stop_reason().is_none() {
            OngoingFailure::record(&mut self.failure, now.wall, error.to_string());
            self.stage = CopyStage::FindLeader;
        }
    }

    fn back_off(&mut self, now: Now) {
        self.retry_at = now.mono + exponential_delay(BACKOFF_MIN, self.failure_count, BACKOFF_MAX);
        self.failure_count = self.failure_count.saturating_add(1);
    }

    fn stop_copying(&mut self, now: Now, stop: MirrorStop) {
        self.back_off(now);
        (self.stage, self.failure) = (CopyStage::Stopped(stop), None);
    }

    fn next_poll_time(&mut self, now: Now) -> Instant {
        self.poll_count = self.poll_count.saturating_add(1);
        now.mono + exponential_delay(POLL_INTERVAL_MIN, self.poll_count - 1, POLL_INTERVAL_MAX)
    }

    fn position(&self, logs: &dyn TargetLogs) -> Option<CopyPosition> {
        logs.position(self.desired.id).filter(|position| position.leader_epoch == self.desired.leader_epoch)
    }

    /// Applies `change` to the local log, which the caller last saw at `position`. Returns the log's new
    /// position, or `None` if the local replica no longer leads in the assigned leader epoch.
    fn apply_change(
        &self,
        logs: &dyn TargetLogs,
        position: CopyPosition,
        change: CopyChange,
    ) -> Option<CopyPosition> {
        logs.apply(
            self.desired.id,
            CopyRequest { leader_epoch: position.leader_epoch, end: position.end, change },
        );
        self.position(logs)
    }

    /// Applies any pending truncation or log start change to the local log, and returns the partition's next
    /// action: a request to the source, a wait, or nothing.
    pub(super) fn next_action(&mut self, now: Now, logs: &dyn TargetLogs) -> CopyAction {
        let Some(position) =
            self.position(logs).and_then(|position| self.apply_requested_truncation(now, logs, position))
        else {
            return CopyAction::Wait(self.next_poll_time(now));
        };
        if !self.desired.is_active {
            return CopyAction::Idle;
        }
        match (&self.stage, self.source_leader) {
            (CopyStage::FindLeader | CopyStage::Stopped(_), _) if now.mono < self.retry_at => {
                CopyAction::Wait(self.retry_at)
            }
            (CopyStage::FindLeader | CopyStage::Stopped(_), _) | (_, None) => CopyAction::Metadata,
            (CopyStage::QueryOffsets, _) if !position.is_settled => {
                CopyAction::Wait(self.next_poll_time(now))
            }
            (CopyStage::QueryOffsets, Some(leader)) => CopyAction::ListOffsets(leader),
            (CopyStage::Compare(BatchProbe { target_batch, matches_before, .. }), Some(leader)) => {
                let bytes = i32::try_from(target_batch.size_bytes()).unwrap_or(i32::MAX);
                CopyAction::Fetch(
                    leader,
                    self.fetch_partition(
                        target_batch.base_offset.max(*matches_before),
                        LeaderEpoch::NONE,
                        bytes,
                    ),
                    None,
                )
            }
            (CopyStage::Copy, Some(leader)) => self.next_fetch_action(now, logs, leader, position),
        }
    }

    /// Applies the truncation that `resume --truncate` requested, if one is pending, and returns the resulting
    /// log position. Returns `None` while the truncation cannot complete.
    fn apply_requested_truncation(
        &mut self,
        now: Now,
        logs: &dyn TargetLogs,
        position: CopyPosition,
    ) -> Option<CopyPosition> {
        let Some(truncation) = self.desired.truncation.filter(|_| !self.is_truncation_done) else {
            return Some(position);
        };
        let mut position = position;
        if position.last_epoch < truncation.leader_epoch && position.end > truncation.end_offset {
            if truncation.end_offset < position.tiered_end {
                // The topic was tiered right after the truncation was requested. Copying must not continue
                // after records that should have been dropped.
                self.stop_copying(now, MirrorStop::Diverged(truncation.end_offset));
                return None;
            }
            position = self
                .apply_change(logs, position, CopyChange::Truncate(truncation.end_offset))
                .filter(|now| now.end <= truncation.end_offset)?;
        }
        self.is_truncation_done = true;
        Some(position)
    }

    fn fetch_partition(&self, offset: Offset, last_epoch: LeaderEpoch, bytes_max: i32) -> FetchPartition {
        FetchPartition {
            partition: self.desired.id.partition.0,
            current_leader_epoch: self.source_epoch.0,
            fetch_offset: offset.0,
            last_fetched_epoch: last_epoch.0,
            partition_max_bytes: bytes_max,
            ..FetchPartition::default()
        }
    }

    fn next_fetch_action(
        &mut self,
        now: Now,
        logs: &dyn TargetLogs,
        leader: BrokerId,
        position: CopyPosition,
    ) -> CopyAction {
        let start = self.source.map_or(Offset::ZERO, |source| source.start);
        self.deleted_before = start;
        let followed = self.follow_start(now, logs, position, start);
        let Some(position) = followed.and_then(|position| self.close_trailing_gap(logs, position)) else {
            return CopyAction::Wait(self.next_poll_time(now));
        };
        while self.unreplicated.pop_front_if(|(end, _)| *end <= position.high_watermark).is_some() {}
        let is_ahead =
            self.unreplicated.iter().map(|(_, bytes)| bytes).sum::<usize>() > UNREPLICATED_BYTES_MAX;
        if is_ahead {
            return CopyAction::Wait(self.next_poll_time(now));
        }
        if !logs.has_free_space(self.desired.id) {
            self.fail(now, &unavailable("this broker's disk is full"));
            return CopyAction::Wait(self.retry_at);
        }
        let start_lags = position.start < start && self.desired.follows_start_at_once();
        let poll_at = start_lags.then(|| self.next_poll_time(now));
        let offset = position.end.max(self.gap_end);
        CopyAction::Fetch(leader, self.fetch_partition(offset, self.last_epoch, PARTITION_BYTES_MAX), poll_at)
    }

    /// Advances the local log start to the source's log start offset `start`, and counts the offsets that the
    /// source deleted before they were copied. Returns the log's new position, or `None` if the partition
    /// cannot fetch yet. A copy that keeps unread records advances here only if the source has overtaken it.
    ///
    /// A mirror that retains records longer than its source (`--keep-longer`) keeps its records, and leaves a
    /// gap instead. If a transaction is open before that gap, the partition stops. A copy with moved groups also
    /// leaves a gap, unless a transaction is open.
    fn follow_start(
        &mut self,
        now: Now,
        logs: &dyn TargetLogs,
        position: CopyPosition,
        start: Offset,
    ) -> Option<CopyPosition> {
        let next = position.end.max(self.gap_end);
        if start <= next {
            let should_advance = start > position.start && self.desired.follows_start_at_once();
            return if should_advance {
                self.apply_change(logs, position, CopyChange::StartAt(start))
            } else {
                Some(position)
            };
        }
        let mut position = position;
        let may_leave_gap = self.desired.has_local_retention
            || (self.desired.has_moved_groups && !position.has_open_transaction);
        if !may_leave_gap || position.start == position.end {
            position = self
                .apply_change(logs, position, CopyChange::StartAt(start))
                .filter(|now| now.end == start)?;
        } else if position.has_open_transaction {
            self.stop_copying(now, MirrorStop::Overtaken(position.end));
            return None;
        }
        // Offsets that the source deleted before copying started do not count as missed.
        if next > Offset::ZERO {
            self.missed = self.missed.saturating_add(start.0 - next.0);
            self.last_missed = Some((next, start));
        }
        (self.gap_end, self.last_epoch) = (start, LeaderEpoch::NONE);
        Some(position)
    }

    /// See [`super::MirrorCopier::release_records`].
    pub(super) fn release_records(&self, logs: &dyn TargetLogs, released: Offset) {
        let is_running = self.desired.is_active && self.stop_reason().is_none();
        if !is_running || !self.desired.keeps_unread_records {
            return;
        }
        let Some(position) = self.position(logs) else { return };
        let expired = logs.retention_log_start(self.desired.id, self.desired.retention);
        let start = released.max(expired.unwrap_or_default()).min(self.deleted_before).min(position.end);
        if start > position.start {
            self.apply_change(logs, position, CopyChange::StartAt(start));
        }
    }

    /// Closes a gap at the end of the local log, which arises when the mirror retains records longer than the
    /// source (`--keep-longer`) and the source deletes records before they are copied. If the source has no
    /// batch after the gap, appends an empty batch that moves the log end to the source's end. Without that
    /// batch, the copy would never catch up and could not be promoted.
    ///
    /// Returns the log's new position, or `None` if the local replica no longer leads.
    fn close_trailing_gap(&self, logs: &dyn TargetLogs, position: CopyPosition) -> Option<CopyPosition> {
        let is_source_empty = self.source.is_some_and(|source| source.end == self.gap_end);
        if position.end >= self.gap_end || !is_source_empty {
            return Some(position);
        }
        let empty = BatchBuilder::empty_batch(Timestamp::NONE);
        let last = batch::stamp(&empty, self.gap_end.plus(-1), position.leader_epoch, None);
        self.apply_change(logs, position, CopyChange::Append(vec![last]))
    }

    /// Takes the partition's source leader and epoch from the source's metadata for the topic, so that the
    /// source's offsets can be queried next. `leader_and_epoch` is `None` if the metadata do not list this
    /// partition.
    ///
    /// Stops copying if the topic or partition was deleted or recreated, and backs off after an error or a
    /// stale epoch. Does nothing unless the partition is waiting for metadata or has stopped.
    pub(super) fn handle_metadata(
        &mut self,
        now: Now,
        topic: &MetadataResponseTopic,
        leader_and_epoch: Option<(BrokerId, LeaderEpoch)>,
    ) {
        if !matches!(self.stage, CopyStage::FindLeader | CopyStage::Stopped(_)) {
            return;
        }
        let id = TopicId(topic.topic_id.0);
        let is_same_topic = id == self.desired.source_id || self.desired.source_id == TopicId::ZERO;
        match topic.error_code {
            ErrorCode::None => {}
            ErrorCode::UnknownTopicOrPartition => return self.stop_copying(now, MirrorStop::Deleted),
            code => return self.fail(now, &to_source_error(code)),
        }
        if !guard!(CopySourceTopicId, is_same_topic) {
            return self.stop_copying(now, MirrorStop::Recreated);
        }
        let Some((leader, epoch)) = leader_and_epoch else {
            return self.stop_copying(now, MirrorStop::Deleted);
        };
        let has_reappeared = matches!(self.stop_reason(), Some(MirrorStop::Deleted | MirrorStop::Recreated));
        // Without topic ids, only the epochs and batches reveal that a topic was recreated.
        let may_be_recreated = has_reappeared && self.desired.source_id == TopicId::ZERO;
        if !guard!(CopySourceEpoch, epoch >= self.source_epoch) && !may_be_recreated {
            return self.fail(now, &unavailable("the source names an earlier leader than it did before"));
        }
        if leader.0 < 0 {
            return self.fail(now, &to_source_error(ErrorCode::LeaderNotAvailable));
        }
        // A stopped partition tries again only under a new source leader: the old leader may have been
        // partitioned from its cluster, or had a damaged disk.
        if self.stop_reason().is_some() && !has_reappeared && epoch == self.source_epoch {
            return self.back_off(now);
        }
        (self.source_leader, self.source_epoch, self.stage) = (Some(leader), epoch, CopyStage::QueryOffsets);
    }

    /// Stores the source partition's start and end offsets, and starts to compare the local log with the
    /// source's log. Ignores the offsets if the partition is not waiting for them, they come from another
    /// source leader epoch, or the local log has a write in flight.
    pub(super) fn handle_source_offsets(&mut self, now: Now, logs: &dyn TargetLogs, source: SourceLogStatus) {
        let position = self.position(logs).filter(|position| position.is_settled);
        let Some(position) = position.filter(|_| self.stage == CopyStage::QueryOffsets) else { return };
        if source.leader_epoch != self.source_epoch {
            return;
        }
        self.source = Some(source);
        let matches_before = position.start.max(source.start);
        let batch_from = |offset: Offset| logs.batch_from(self.desired.id, offset.max(position.local_start));
        let comparison = if source.end < position.end {
            compare::bisect(matches_before, source.end, source.end, &batch_from)
        } else if matches_before >= position.end {
            LogComparison::Matches
        } else if position.local_start == position.end {
            let Some(target_batch) = logs.cold_batch_from(self.desired.id, position.end.plus(-1)) else {
                let reason = "the copy's last batch is being read from the object store. If this lasts, check the store; if that \
                           has lost the batch, the mirror copies the topic anew after `highwater topic delete --force`";
                return self.fail(now, &unavailable(reason));
            };
            LogComparison::NeedsBatch(BatchProbe { target_batch, matches_before, differs_from: None })
        } else {
            let last = batch_from(position.end.plus(-1));
            last.map_or(LogComparison::Matches, |target_batch| {
                LogComparison::NeedsBatch(BatchProbe { target_batch, matches_before, differs_from: None })
            })
        };
        self.apply_comparison(now, comparison);
    }

    fn apply_comparison(&mut self, now: Now, comparison: LogComparison) {
        match comparison {
            LogComparison::Matches => self.stage = CopyStage::Copy,
            LogComparison::NeedsBatch(probe) => self.stage = CopyStage::Compare(probe),
            LogComparison::Diverged(at) => self.stop_copying(now, MirrorStop::Diverged(at)),
        }
    }

    /// Processes one partition's data in the response to a fetch from `offset` that was sent at `sent_at`:
    /// appends the batches to the local log, or uses the first batch to continue comparing the logs. An error
    /// code causes a backoff, and a diverging epoch starts a search for the first differing offset. Returns the
    /// number of bytes appended.
    pub(super) fn handle_fetch(
        &mut self,
        now: Now,
        logs: &dyn TargetLogs,
        (offset, sent_at): (Offset, Timestamp),
        data: &PartitionData,
    ) -> usize {
        let (Some(position), Some(previous)) = (self.position(logs), self.source) else { return 0 };
        if data.error_code == ErrorCode::CorruptMessage {
            self.stop_copying(
                now,
                MirrorStop::Unreadable(offset, "the source reports it as damaged".to_owned()),
            );
            return 0;
        }
        if data.error_code.is_error() {
            self.fail(now, &to_source_error(data.error_code));
            return 0;
        }
        let id = self.desired.id;
        // A divergence among the tiered records is attributed to their first offset. Tiered records cannot be
        // truncated anyway.
        let batch_from = |offset: Offset| logs.batch_from(id, offset.max(position.local_start));
        if data.diverging_epoch.end_offset >= 0 {
            let differs_from = Offset(data.diverging_epoch.end_offset).min(position.end.plus(-1));
            self.apply_comparison(
                now,
                compare::bisect(position.start.max(previous.start), differs_from, previous.end, &batch_from),
            );
            return 0;
        }
        // A new leader's high watermark can lag for a moment.
        let (start, end) = (
            Offset(data.log_start_offset).max(previous.start),
            Offset(data.high_watermark).max(previous.end),
        );
        self.source = Some(SourceLogStatus { start: start.min(end), end, requested_at: sent_at, ..previous });
        let bytes = data.records.clone().unwrap_or_default();
        let mut foreign = batch::parse_foreign_batches(&bytes, position.leader_epoch, BATCH_BYTES_MAX);
        foreign.batches.retain(|batch| batch.header.next_offset() > offset);
        match self.stage {
            CopyStage::Compare(probe) => {
                if let Some(source_batch) = foreign.batches.first() {
                    let is_same = BatchFingerprint::of(&probe.target_batch)
                        .matches(&source_batch.header, self.desired.is_compacted);
                    self.apply_comparison(
                        now,
                        probe.advance(guard!(CopyComparesLastBatch, is_same), end, &batch_from),
                    );
                } else if let Some(fault) = foreign.error {
                    self.stop_copying(now, MirrorStop::Unreadable(offset, fault.to_string()));
                }
                0
            }
            CopyStage::Copy if offset == position.end.max(self.gap_end) => {
                self.append(now, logs, position, foreign)
            }
            _ => 0,
        }
    }

    fn append(
        &mut self,
        now: Now,
        logs: &dyn TargetLogs,
        position: CopyPosition,
        foreign: ForeignBatches,
    ) -> usize {
        let ForeignBatches { batches, last_epoch, error } = foreign;
        (self.failure, self.failure_count) = (None, 0);
        let bytes = batches.iter().map(StampedBatch::size_bytes).sum();
        let mut end = position.end.max(self.gap_end);
        if let Some(next) = batches.last().map(|last| last.header.next_offset()) {
            if position.start == position.end {
                self.first_append_at = Some(now.wall);
            }
            if !guard!(CopyMissesNoTombstone, !self.may_miss_tombstones(now, end, &batches)) {
                self.stop_copying(now, MirrorStop::Outdated(end));
                return 0;
            }
            // The source's log can start inside a batch. If the local log has different batches at those
            // offsets, no comparison has covered them.
            let first = batches[0].header.base_offset;
            if first < position.end && position.start < position.end {
                self.stop_copying(now, MirrorStop::Diverged(first));
                return 0;
            }
            match self.apply_change(logs, position, CopyChange::Append(batches)) {
                Some(after) if after.end == next => {}
                Some(after) if after.is_settled => {
                    self.stop_copying(
                        now,
                        MirrorStop::Unreadable(end, "its offsets overlap those before it".to_owned()),
                    );
                    return 0;
                }
                _ => return 0,
            }
            assert!(next > end, "an append advances the log end");
            self.unreplicated.push_back((next, bytes));
            (end, self.last_epoch, self.poll_count) = (next, last_epoch, 0);
            self.bytes += bytes as u64;
        }
        self.record_progress(end);
        if let Some(error) = error {
            self.stop_copying(now, MirrorStop::Unreadable(end, error.to_string()));
        }
        bytes
    }

    /// Whether the source may have removed tombstones or transaction markers that were never copied: `batches`,
    /// fetched from offset `from`, show gaps from compaction, and the copy has lagged for longer than the
    /// source retains tombstones. Always `false` if the topic is not compacted, or the operator has accepted
    /// the risk.
    fn may_miss_tombstones(&self, now: Now, from: Offset, batches: &[StampedBatch]) -> bool {
        let (Some(limit_ms), Some(persisted_at)) =
            (self.desired.compacted_lag_limit_ms, self.desired.caught_up_at)
        else {
            return false;
        };
        // A leader that has caught up with the source knows the exact time, so it needs no allowance for the
        // controller's sync interval.
        let limit_ms = if self.caught_up_at.is_some() { self.desired.delete_retention_ms } else { limit_ms };
        let since = [self.caught_up_at, self.first_append_at]
            .into_iter()
            .flatten()
            .fold(persisted_at, Timestamp::max);
        let mut next = from;
        let has_gap = |batch: &StampedBatch| {
            let expected = std::mem::replace(&mut next, batch.header.next_offset());
            batch.header.base_offset > expected || compare::has_removed_records(&batch.header)
        };
        now.wall.ms_since(since) > limit_ms && batches.iter().any(has_gap)
    }

    /// Updates the time at which the copy, which now ends at offset `end`, was last caught up. Under steady
    /// load the copy never reaches the source's current end, so it counts as caught up as of the time of an
    /// earlier source end offset that it has reached.
    fn record_progress(&mut self, end: Offset) {
        let Some(source) = self.source else { return };
        if let Some((_, at)) = self.catch_up_goal.take_if(|(goal, _)| end >= *goal) {
            self.caught_up_at = Some(at);
        }
        if end >= source.end {
            self.caught_up_at = Some(source.requested_at);
        } else if self.catch_up_goal.is_none() {
            self.catch_up_goal = Some((source.end, source.requested_at));
        }
    }

    /// Records that a fetch from offset `end`, sent at `sent_at`, returned nothing for this partition. A fetch
    /// session omits unchanged partitions, so a partition that is copying and has reached the source's end was
    /// still caught up at that time.
    pub(super) fn handle_idle_fetch(&mut self, sent_at: Timestamp, end: Offset) {
        if self.stage == CopyStage::Copy
            && let Some(source) =
                self.source.as_mut().filter(|source| source.end <= end && source.requested_at < sent_at)
        {
            (source.requested_at, self.caught_up_at) = (sent_at, Some(sent_at));
            (self.failure, self.failure_count) = (None, 0);
        }
    }

    pub(super) fn report(&mut self, now: Now, logs: &dyn TargetLogs) -> Option<PartitionReport> {
        let position = self.position(logs)?;
        self.damaged_since = position.first_lost.and(self.damaged_since.or(Some(now.wall)));
        let damage = position
            .first_lost
            .zip(self.damaged_since)
            .map(|(lost, since)| OngoingFailure::lost_records(lost, since));
        let state = match (&self.stage, damage.as_ref().or(self.failure.as_ref())) {
            (CopyStage::Stopped(stop), _) => CopyState::Stopped(stop.clone()),
            _ if !self.desired.is_active => CopyState::Paused,
            (_, Some(failure)) => CopyState::Waiting(failure.clone()),
            (CopyStage::Copy, None) => CopyState::Copying,
            (CopyStage::FindLeader | CopyStage::QueryOffsets | CopyStage::Compare(_), None) => {
                CopyState::Starting
            }
        };
        let is_open = position.has_open_transaction;
        Some(PartitionReport {
            partition: self.desired.id,
            leader_epoch: position.leader_epoch,
            state,
            start: position.start,
            end: position.end,
            committed: position.committed,
            source: self.source,
            caught_up_at: self.caught_up_at,
            missed: self.missed,
            last_missed: self.last_missed,
            bytes: self.bytes,
            open_transactions: if is_open { logs.open_transactions(self.desired.id) } else { Vec::new() },
        })
    }
}
