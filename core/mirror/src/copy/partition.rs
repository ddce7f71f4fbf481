//! The state machine that copies one partition. `CopyStage` lists its states:
//!
//! ```text
//!  Locate ──Metadata──▶ Measure ──ListOffsets──▶ Compare ──Fetch──▶ Copy ──Fetch──▶ Copy ...
//!    ▲                                              └──▶ Stopped ◀───┘
//!    └──────── any error, and any new leader here or at the source
//! ```

use super::compare::{self, Probe, Verdict};
use super::{BATCH_BYTES_MAX, Logs, Wanted};
use crate::error::SourceError;
use crate::status::{CopyState, Failure, PartitionReport, SourceLog, Stop};
use highwater_core::batch::{self, Builder, Codec, Foreign, StampedBatch};
use highwater_core::guard;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, TopicId};
use highwater_core::replica::{Copied, CopyChange, CopyPosition};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{FetchPartition, MetadataResponseTopic, PartitionData};
use std::collections::VecDeque;
use std::time::Duration;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(3);
const REFUSED_BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The initial interval at which a partition polls whether its local replica is ready. The interval doubles up
/// to `POLL_INTERVAL_MAX` while the replica is not ready.
const LOOK_MIN: Duration = Duration::from_millis(2);
const LOOK_MAX: Duration = Duration::from_millis(250);

const PARTITION_BYTES_MAX: i32 = 4 << 20;
/// The leader stops fetching from the source while more than this many copied bytes are above the high
/// watermark. Otherwise its followers would drop out of the ISR.
const UNCONFIRMED_BYTES_MAX: usize = 8 << 20;

/// The state of a `PartitionCopier`. The module comment shows the transitions.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// The partition needs a Metadata response to find its leader at the source.
    Locate,
    /// The partition needs its start and end offsets at the source.
    Measure,
    /// The partition fetches one batch from the source to compare it with the copied log.
    Compare(Probe),
    /// The partition fetches batches from the source and appends them to the local log.
    Copy,
    /// Copying has stopped. The partition still polls the source's metadata, and compares the logs again if the
    /// source's leader epoch changes or the topic reappears.
    Stopped(Stop),
}

/// The next action that the copier must take for one partition.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Need {
    Nothing,
    /// Send no request for the partition, and poll it again at this time.
    Wait(Instant),
    Metadata,
    Ends(BrokerId),
    /// Fetch the partition from this source broker. If a time is given, also poll the partition again then,
    /// because the local log start has yet to advance to the source's.
    Fetch(BrokerId, FetchPartition, Option<Instant>),
}

/// The state of copying one partition from the source into the local leader's log.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) wanted: Wanted,
    /// The source broker whose link currently requests this partition, if any.
    pub(super) link: Option<BrokerId>,
    step: Step,
    /// The partition's leader at the source in `source_epoch`, the newest leader epoch seen so far.
    leader: Option<BrokerId>,
    pub(super) source_epoch: LeaderEpoch,
    /// The source's leader epoch of the last copied batch, or `NONE` if this leader has not fetched that batch.
    /// Sent as the last fetched epoch, so that the source can detect divergence.
    last_epoch: LeaderEpoch,
    source: Option<SourceLog>,
    trouble: Option<Failure>,
    failures: u32,
    retry_at: Instant,
    looks: u32,
    has_cut: bool,
    /// With `--keep-longer`, the offset at which copying continues after the source deleted records that were
    /// not copied yet. The local log has a gap before this offset.
    skips_to: Offset,
    /// The end offset and size in bytes of each append that is still above the high watermark.
    unconfirmed: VecDeque<(Offset, usize)>,
    /// A source end offset that the copy has not reached yet, and the time at which the source had that end
    /// offset.
    goal: Option<(Offset, Timestamp)>,
    current_at: Option<Timestamp>,
    /// When this leader appended the first batch to an empty log.
    begun_at: Option<Timestamp>,
    missed: i64,
    last_missed: Option<(Offset, Offset)>,
    bytes: u64,
}

fn doubled(least: Duration, times: u32, most: Duration) -> Duration {
    least.saturating_mul(1 << times.min(16)).min(most)
}

/// Converts an error code from the source into an error with a message for the operator.
pub(super) fn explain(code: ErrorCode) -> SourceError {
    match code {
        ErrorCode::TopicAuthorizationFailed => {
            SourceError::Denied("the mirror's user may not read the topic at the source".to_owned())
        }
        ErrorCode::LeaderNotAvailable => unavailable("the partition has no leader at the source"),
        code => SourceError::Unavailable(format!("the source answers {code}")),
    }
}

fn unavailable(why: &str) -> SourceError {
    SourceError::Unavailable(why.to_owned())
}

impl Part {
    pub(super) fn new(wanted: Wanted) -> Self {
        Self {
            wanted,
            link: None,
            step: Step::Locate,
            leader: None,
            source_epoch: LeaderEpoch::NONE,
            last_epoch: LeaderEpoch::NONE,
            source: None,
            trouble: None,
            failures: 0,
            retry_at: Instant::ZERO,
            looks: 0,
            has_cut: false,
            skips_to: Offset::ZERO,
            unconfirmed: VecDeque::new(),
            goal: None,
            current_at: None,
            begun_at: None,
            missed: 0,
            last_missed: None,
            bytes: 0,
        }
    }

    /// Applies the desired state from newer target metadata. A new leader epoch or source topic id resets the
    /// partition's state.
    pub(super) fn want(&mut self, wanted: Wanted) {
        if wanted.leader_epoch != self.wanted.leader_epoch || wanted.source_id != self.wanted.source_id {
            *self = Self { link: self.link, ..Self::new(wanted) };
            return;
        }
        let is_resumed = wanted.attempt != self.wanted.attempt;
        let has_rested = wanted.is_active != self.wanted.is_active && !matches!(self.step, Step::Stopped(_));
        if is_resumed || has_rested {
            (self.step, self.failures, self.retry_at) = (Step::Locate, 0, Instant::ZERO);
        }
        self.wanted = wanted;
    }

    pub(super) fn stop(&self) -> Option<&Stop> {
        if let Step::Stopped(stop) = &self.step { Some(stop) } else { None }
    }

    pub(super) fn is_copying(&self) -> bool {
        self.step == Step::Copy
    }

    /// Handles a failed request: after a backoff, the partition restarts by locating the source's leader. A
    /// stopped partition stays stopped.
    pub(super) fn fail(&mut self, now: Now, why: &SourceError) {
        self.back_off(now);
        if !why.is_transient() {
            // The source logs each rejection, and nothing will change until an operator acts.
            self.retry_at = self.retry_at.max(now.mono + REFUSED_BACKOFF_MIN);
        }
        if self.stop().is_none() {
            Failure::note(&mut self.trouble, now.wall, why.to_string());
            self.step = Step::Locate;
        }
    }

    fn back_off(&mut self, now: Now) {
        self.retry_at = now.mono + doubled(BACKOFF_MIN, self.failures, BACKOFF_MAX);
        self.failures = self.failures.saturating_add(1);
    }

    fn halt(&mut self, now: Now, stop: Stop) {
        self.back_off(now);
        (self.step, self.trouble) = (Step::Stopped(stop), None);
    }

    fn look_again_at(&mut self, now: Now) -> Instant {
        self.looks = self.looks.saturating_add(1);
        now.mono + doubled(LOOK_MIN, self.looks - 1, LOOK_MAX)
    }

    fn position(&self, logs: &dyn Logs) -> Option<CopyPosition> {
        logs.position(self.wanted.id).filter(|position| position.leader_epoch == self.wanted.leader_epoch)
    }

    /// Applies `change` to the local log, which the caller last saw at `position`. Returns the log's new
    /// position, or `None` if the local replica no longer leads in this epoch.
    fn change(&self, logs: &dyn Logs, at: CopyPosition, change: CopyChange) -> Option<CopyPosition> {
        logs.copy(self.wanted.id, Copied { leader_epoch: at.leader_epoch, end: at.end, change });
        self.position(logs)
    }

    /// Performs the work that needs only the local log, and returns the partition's next action.
    pub(super) fn need(&mut self, now: Now, logs: &dyn Logs) -> Need {
        let Some(position) =
            self.position(logs).and_then(|position| self.cut_as_ordered(now, logs, position))
        else {
            return Need::Wait(self.look_again_at(now));
        };
        if !self.wanted.is_active {
            return Need::Nothing;
        }
        match (&self.step, self.leader) {
            (Step::Locate | Step::Stopped(_), _) if now.mono < self.retry_at => Need::Wait(self.retry_at),
            (Step::Locate | Step::Stopped(_), _) | (_, None) => Need::Metadata,
            (Step::Measure, _) if !position.is_settled => Need::Wait(self.look_again_at(now)),
            (Step::Measure, Some(leader)) => Need::Ends(leader),
            (Step::Compare(Probe { ours, agreed, .. }), Some(leader)) => {
                let bytes = i32::try_from(ours.size_bytes()).unwrap_or(i32::MAX);
                Need::Fetch(leader, self.fetch(ours.base_offset.max(*agreed), LeaderEpoch::NONE, bytes), None)
            }
            (Step::Copy, Some(leader)) => self.need_batches(now, logs, leader, position),
        }
    }

    /// Applies the truncation that `resume --truncate` requested, if one is pending, and returns the resulting
    /// log position. Returns `None` while the truncation cannot complete.
    fn cut_as_ordered(&mut self, now: Now, logs: &dyn Logs, position: CopyPosition) -> Option<CopyPosition> {
        let Some(cut) = self.wanted.cut.filter(|_| !self.has_cut) else { return Some(position) };
        let mut position = position;
        if position.last_epoch < cut.leader_epoch && position.end > cut.to {
            if cut.to < position.tiered_end {
                // The topic was tiered right after the truncation was requested. Copying must not continue
                // after records that should have been dropped.
                self.halt(now, Stop::Diverged(cut.to));
                return None;
            }
            position =
                self.change(logs, position, CopyChange::Cut(cut.to)).filter(|now| now.end <= cut.to)?;
        }
        self.has_cut = true;
        Some(position)
    }

    fn fetch(&self, offset: Offset, last_epoch: LeaderEpoch, bytes_max: i32) -> FetchPartition {
        FetchPartition {
            partition: self.wanted.id.partition.0,
            current_leader_epoch: self.source_epoch.0,
            fetch_offset: offset.0,
            last_fetched_epoch: last_epoch.0,
            partition_max_bytes: bytes_max,
            ..FetchPartition::default()
        }
    }

    fn need_batches(&mut self, now: Now, logs: &dyn Logs, leader: BrokerId, position: CopyPosition) -> Need {
        let start = self.source.map_or(Offset::ZERO, |source| source.start);
        let followed = self.follow_start(now, logs, position, start);
        let Some(position) = followed.and_then(|position| self.end_behind_gap(logs, position)) else {
            return Need::Wait(self.look_again_at(now));
        };
        while self.unconfirmed.pop_front_if(|(end, _)| *end <= position.high_watermark).is_some() {}
        let is_ahead = self.unconfirmed.iter().map(|(_, bytes)| bytes).sum::<usize>() > UNCONFIRMED_BYTES_MAX;
        if is_ahead {
            return Need::Wait(self.look_again_at(now));
        }
        if !logs.has_room(self.wanted.id) {
            self.fail(now, &unavailable("this broker's disk is full"));
            return Need::Wait(self.retry_at);
        }
        let start_lags = position.start < start && !self.wanted.keeps_longer;
        let look_at = start_lags.then(|| self.look_again_at(now));
        let offset = position.end.max(self.skips_to);
        Need::Fetch(leader, self.fetch(offset, self.last_epoch, PARTITION_BYTES_MAX), look_at)
    }

    /// Advances the local log start to the source's `start`, or with `--keep-longer` leaves a gap. Counts any
    /// offsets that were missed. Returns `None` if the partition cannot fetch yet.
    fn follow_start(
        &mut self,
        now: Now,
        logs: &dyn Logs,
        position: CopyPosition,
        start: Offset,
    ) -> Option<CopyPosition> {
        let next = position.end.max(self.skips_to);
        if start <= next {
            let follows = start > position.start && !self.wanted.keeps_longer;
            return if follows {
                self.change(logs, position, CopyChange::StartAt(start))
            } else {
                Some(position)
            };
        }
        let mut position = position;
        if !self.wanted.keeps_longer || position.start == position.end {
            position =
                self.change(logs, position, CopyChange::StartAt(start)).filter(|now| now.end == start)?;
        } else if position.has_open_transaction {
            self.halt(now, Stop::Overtaken(position.end));
            return None;
        }
        // Offsets that the source deleted before copying started do not count as missed.
        if next > Offset::ZERO {
            self.missed = self.missed.saturating_add(start.0 - next.0);
            self.last_missed = Some((next, start));
        }
        (self.skips_to, self.last_epoch) = (start, LeaderEpoch::NONE);
        Some(position)
    }

    /// With `--keep-longer`, the local log ends before a gap until a batch follows the gap. If the source has
    /// no such batch, this appends an empty batch that moves the log end to the source's end. Otherwise the
    /// copy would never catch up and could not be promoted.
    fn end_behind_gap(&self, logs: &dyn Logs, position: CopyPosition) -> Option<CopyPosition> {
        let is_source_empty = self.source.is_some_and(|source| source.end == self.skips_to);
        if position.end >= self.skips_to || !is_source_empty {
            return Some(position);
        }
        // The batch looks like a single-record batch whose record was removed by compaction.
        let mut whole = Builder::new(Codec::None);
        whole.push(Timestamp::NONE, None, None, &[]);
        let empty = Builder::retaining(whole.build().header()).build();
        let last = batch::stamp(&empty, self.skips_to.plus(-1), position.leader_epoch, None);
        self.change(logs, position, CopyChange::Append(vec![last]))
    }

    /// Handles the source's metadata for the topic. `leader_and_epoch` is `None` if the metadata do not list
    /// this partition.
    pub(super) fn locate(
        &mut self,
        now: Now,
        topic: &MetadataResponseTopic,
        at: Option<(BrokerId, LeaderEpoch)>,
    ) {
        if !matches!(self.step, Step::Locate | Step::Stopped(_)) {
            return;
        }
        let id = TopicId(topic.topic_id.0);
        let is_same_topic = id == self.wanted.source_id || self.wanted.source_id == TopicId::ZERO;
        match topic.error_code {
            ErrorCode::None => {}
            ErrorCode::UnknownTopicOrPartition => return self.halt(now, Stop::Deleted),
            code => return self.fail(now, &explain(code)),
        }
        if !guard!(CopySourceTopicId, is_same_topic) {
            return self.halt(now, Stop::Recreated);
        }
        let Some((leader, epoch)) = at else { return self.halt(now, Stop::Deleted) };
        let is_back = matches!(self.stop(), Some(Stop::Deleted | Stop::Recreated));
        // Without topic ids, only the epochs and batches reveal that a topic was recreated.
        let may_start_anew = is_back && self.wanted.source_id == TopicId::ZERO;
        if !guard!(CopySourceEpoch, epoch >= self.source_epoch) && !may_start_anew {
            return self.fail(now, &unavailable("the source names an earlier leader than it did before"));
        }
        if leader.0 < 0 {
            return self.fail(now, &explain(ErrorCode::LeaderNotAvailable));
        }
        // A stopped partition tries again only under a new source leader: the old leader may have been
        // partitioned from its cluster, or had a damaged disk.
        if self.stop().is_some() && !is_back && epoch == self.source_epoch {
            return self.back_off(now);
        }
        (self.leader, self.source_epoch, self.step) = (Some(leader), epoch, Step::Measure);
    }

    /// Handles the source's start and end offsets, and starts to compare the logs.
    pub(super) fn measured(&mut self, now: Now, logs: &dyn Logs, source: SourceLog) {
        let position = self.position(logs).filter(|position| position.is_settled);
        let Some(position) = position.filter(|_| self.step == Step::Measure) else { return };
        if source.leader_epoch != self.source_epoch {
            return;
        }
        self.source = Some(source);
        let agreed = position.start.max(source.start);
        let batch_from = |offset: Offset| logs.batch_from(self.wanted.id, offset.max(position.local_start));
        let verdict = if source.end < position.end {
            compare::bisect(agreed, source.end, source.end, &batch_from)
        } else if agreed >= position.end {
            Verdict::Agrees
        } else if position.local_start == position.end {
            let Some(ours) = logs.cold_batch_from(self.wanted.id, position.end.plus(-1)) else {
                let why = "the copy's last batch is being read from the object store. If this lasts, check the store; if that \
                           has lost the batch, the mirror copies the topic anew after `highwater topic delete`";
                return self.fail(now, &unavailable(why));
            };
            Verdict::Ask(Probe { ours, agreed, differs: None })
        } else {
            let last = batch_from(position.end.plus(-1));
            last.map_or(Verdict::Agrees, |ours| Verdict::Ask(Probe { ours, agreed, differs: None }))
        };
        self.take_verdict(now, verdict);
    }

    fn take_verdict(&mut self, now: Now, verdict: Verdict) {
        match verdict {
            Verdict::Agrees => self.step = Step::Copy,
            Verdict::Ask(probe) => self.step = Step::Compare(probe),
            Verdict::Diverged(at) => self.halt(now, Stop::Diverged(at)),
        }
    }

    /// Handles the response to a fetch from `offset` that was sent at `sent_at`. Returns the number of bytes
    /// appended to the local log.
    pub(super) fn fetched(
        &mut self,
        now: Now,
        logs: &dyn Logs,
        (offset, asked_at): (Offset, Timestamp),
        data: &PartitionData,
    ) -> usize {
        let (Some(position), Some(known)) = (self.position(logs), self.source) else { return 0 };
        if data.error_code.is_error() {
            self.fail(now, &explain(data.error_code));
            return 0;
        }
        let id = self.wanted.id;
        // A divergence among the tiered records is attributed to their first offset. Tiered records cannot be
        // truncated anyway.
        let batch_from = |offset: Offset| logs.batch_from(id, offset.max(position.local_start));
        if data.diverging_epoch.end_offset >= 0 {
            let differs = Offset(data.diverging_epoch.end_offset).min(position.end.plus(-1));
            self.take_verdict(
                now,
                compare::bisect(position.start.max(known.start), differs, known.end, &batch_from),
            );
            return 0;
        }
        // A new leader's high watermark can lag for a moment.
        let (start, end) =
            (Offset(data.log_start_offset).max(known.start), Offset(data.high_watermark).max(known.end));
        self.source = Some(SourceLog { start: start.min(end), end, at: asked_at, ..known });
        let bytes = data.records.clone().unwrap_or_default();
        let mut foreign = batch::foreign(&bytes, position.leader_epoch, BATCH_BYTES_MAX);
        foreign.batches.retain(|batch| batch.header.next_offset() > offset);
        match self.step {
            Step::Compare(probe) => {
                if let Some(theirs) = foreign.batches.first() {
                    let is_same = compare::is_same(&probe.ours, &theirs.header, self.wanted.is_compacted);
                    self.take_verdict(
                        now,
                        probe.answered(guard!(CopyComparesLastBatch, is_same), end, &batch_from),
                    );
                } else if let Some(fault) = foreign.fault {
                    self.halt(now, Stop::Unreadable(offset, fault.to_string()));
                }
                0
            }
            Step::Copy if offset == position.end.max(self.skips_to) => {
                self.append(now, logs, position, foreign)
            }
            _ => 0,
        }
    }

    fn append(&mut self, now: Now, logs: &dyn Logs, position: CopyPosition, foreign: Foreign) -> usize {
        let Foreign { batches, last_epoch, fault } = foreign;
        (self.trouble, self.failures) = (None, 0);
        let bytes = batches.iter().map(StampedBatch::size_bytes).sum();
        let mut end = position.end.max(self.skips_to);
        if let Some(next) = batches.last().map(|last| last.header.next_offset()) {
            if position.start == position.end {
                self.begun_at = Some(now.wall);
            }
            if !guard!(CopyMissesNoTombstone, !self.may_miss_tombstones(now, end, &batches)) {
                self.halt(now, Stop::Outdated(end));
                return 0;
            }
            // The source's log can start inside a batch. If the local log has different batches at those
            // offsets, no comparison has covered them.
            let first = batches[0].header.base_offset;
            if first < position.end && position.start < position.end {
                self.halt(now, Stop::Diverged(first));
                return 0;
            }
            match self.change(logs, position, CopyChange::Append(batches)) {
                Some(after) if after.end == next => {}
                Some(after) if after.is_settled => {
                    self.halt(now, Stop::Unreadable(end, "its offsets overlap those before it".to_owned()));
                    return 0;
                }
                _ => return 0,
            }
            assert!(next > end, "an append advances the log end");
            self.unconfirmed.push_back((next, bytes));
            (end, self.last_epoch, self.looks) = (next, last_epoch, 0);
            self.bytes += bytes as u64;
        }
        self.note_progress(end);
        if let Some(fault) = fault {
            self.halt(now, Stop::Unreadable(end, fault.to_string()));
        }
        bytes
    }

    /// Whether the source may have removed tombstones or transaction markers that were never copied: `batches`
    /// show gaps from compaction, and the copy has lagged for longer than the source retains tombstones.
    fn may_miss_tombstones(&self, now: Now, from: Offset, batches: &[StampedBatch]) -> bool {
        let (Some(limit_ms), Some(noted)) = (self.wanted.tombstone_ms, self.wanted.current_at) else {
            return false;
        };
        // A leader that has caught up with the source knows the exact time, so it needs no allowance for the
        // controller's sync interval.
        let limit_ms = if self.current_at.is_some() { self.wanted.delete_retention_ms } else { limit_ms };
        let since = [self.current_at, self.begun_at].into_iter().flatten().fold(noted, Timestamp::max);
        let mut next = from;
        let has_gap = |batch: &StampedBatch| {
            let expected = std::mem::replace(&mut next, batch.header.next_offset());
            batch.header.base_offset > expected || compare::lacks_records(&batch.header)
        };
        now.wall.ms_since(since) > limit_ms && batches.iter().any(has_gap)
    }

    /// Updates the time at which the copy was last caught up. Under steady load the copy never reaches the
    /// source's current end, so it counts as caught up as of the last source end offset that it has reached.
    fn note_progress(&mut self, end: Offset) {
        let Some(source) = self.source else { return };
        if let Some((_, at)) = self.goal.take_if(|(goal, _)| end >= *goal) {
            self.current_at = Some(at);
        }
        if end >= source.end {
            self.current_at = Some(source.at);
        } else if self.goal.is_none() {
            self.goal = Some((source.end, source.at));
        }
    }

    /// Records that a fetch from offset `end`, sent at `sent_at`, returned nothing for this partition. A fetch
    /// session omits unchanged partitions, so the copy was still caught up at that time.
    pub(super) fn heard_nothing(&mut self, at: Timestamp, end: Offset) {
        if self.step == Step::Copy
            && let Some(source) = self.source.as_mut().filter(|source| source.end <= end && source.at < at)
        {
            (source.at, self.current_at) = (at, Some(at));
            (self.trouble, self.failures) = (None, 0);
        }
    }

    pub(super) fn report(&self, logs: &dyn Logs) -> Option<PartitionReport> {
        let position = self.position(logs)?;
        let state = match (&self.step, &self.trouble) {
            (Step::Stopped(stop), _) => CopyState::Stopped(stop.clone()),
            _ if !self.wanted.is_active => CopyState::Paused,
            (_, Some(trouble)) => CopyState::Waiting(trouble.clone()),
            (Step::Copy, None) => CopyState::Copying,
            (Step::Locate | Step::Measure | Step::Compare(_), None) => CopyState::Starting,
        };
        let is_open = position.has_open_transaction;
        Some(PartitionReport {
            partition: self.wanted.id,
            leader_epoch: position.leader_epoch,
            state,
            start: position.start,
            end: position.end,
            committed: position.committed,
            source: self.source,
            current_at: self.current_at,
            missed: self.missed,
            last_missed: self.last_missed,
            bytes: self.bytes,
            open_transactions: if is_open { logs.open_transactions(self.wanted.id) } else { Vec::new() },
        })
    }
}
