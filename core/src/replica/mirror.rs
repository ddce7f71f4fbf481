//! The part of a leader that takes its batches from another cluster, and its promotion to one that takes them from producers.
//!
//! ```text
//!  epochs below PROMOTED_EPOCH_MIN      the first promoted epoch
//!  ─────────────────────────────────┬──────────────────────────────────────────────
//!  the source's batches, as they are│ aborts of what is still open │ our producers
//! ```
//!
//! Both clusters give out the same producer ids, so the copied producers have to be forgotten where ours begin. A promotion
//! raises the leader epoch by a leap. The log itself then shows that place to followers, to recovery and to the object store.

use super::exchange::CutReason;
use super::{Effect, Replica, Role};
use crate::batch::{Content, Marker, StampedBatch, TransactionNumber, ValidBatch, stamp};
use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, Offset};
use crate::machine::Outbox;
use crate::replica::ProduceError;
use crate::time::Now;
use crate::{guard, planted};

/// A promotion adds this to a partition's epochs. Elections and restores never get so far.
pub const PROMOTED_EPOCH_MIN: i32 = 500_000_000;

/// The coordinator's epoch in the markers that a promoted leader writes for copied transactions. No coordinator has it.
pub const FAILOVER_COORDINATOR: LeaderEpoch = LeaderEpoch(-2);

/// Whether this is an epoch of a mirror topic after its promotion.
pub const fn is_promoted(epoch: LeaderEpoch) -> bool {
    epoch.0 >= PROMOTED_EPOCH_MIN
}

/// What a mirror wants of a leader.
#[derive(Clone, Debug)]
pub struct Copied {
    /// The leadership that it was decided for.
    pub leader_epoch: LeaderEpoch,
    /// The end that the log had then.
    pub end: Offset,
    pub change: CopyChange,
}

/// A change of a mirror partition's log.
#[derive(Clone, Debug)]
pub enum CopyChange {
    /// Append batches of the source at their own offsets. They carry this leader's epoch.
    Append(Vec<StampedBatch>),
    /// The source's log starts here. A log that ends before it is emptied.
    StartAt(Offset),
    /// Cut the log, as the operator has ordered. Only the first change of an epoch can do that.
    Cut(Offset),
}

/// Where the leader of a mirror partition stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyPosition {
    /// Its leadership.
    pub leader_epoch: LeaderEpoch,
    /// The log's start.
    pub start: Offset,
    /// The first offset on its disk. The object store has those before it.
    pub local_start: Offset,
    /// No cut can go below this offset: other replicas may have the records before it only in the object store.
    pub tiered_end: Offset,
    /// The offset behind the last batch that it has taken.
    pub end: Offset,
    /// Every replica in sync has the log up to here. `None` while a new leader does not know that.
    pub committed: Option<Offset>,
    /// Its high watermark. A log that starts over takes it along, before any follower has.
    pub high_watermark: Offset,
    /// The leader epoch of its last batch; [`LeaderEpoch::NONE`] in an empty log.
    pub last_epoch: LeaderEpoch,
    /// Whether the disk has done all that was asked of it.
    pub is_settled: bool,
    /// Whether a transaction has records here, and no marker yet.
    pub has_open_transaction: bool,
}

impl Replica {
    /// Whether it leads, and takes its batches from another cluster.
    pub fn is_copying(&self) -> bool {
        self.settings.is_mirror && self.leader_epoch().is_some_and(|epoch| !is_promoted(epoch))
    }

    /// Where it stands, if it [is copying](Replica::is_copying).
    pub fn copy_position(&self) -> Option<CopyPosition> {
        let Role::Leader(leader) = &self.role else { return None };
        let (start, end) = (self.log.start, self.log.next);
        let last_epoch = if start < end { self.epochs.epoch_of(end.plus(-1)) } else { None };
        self.is_copying().then(|| CopyPosition {
            leader_epoch: leader.leader_epoch,
            start,
            local_start: self.log.local_start,
            tiered_end: if self.pointer().is_tiered() { self.pointer().end } else { Offset::ZERO },
            end,
            high_watermark: self.high_watermark,
            committed: leader.least_end(self.high_watermark),
            last_epoch: last_epoch.unwrap_or(LeaderEpoch::NONE),
            is_settled: self.is_settled(),
            has_open_transaction: self.producers.first_unstable_offset().is_some(),
        })
    }

    /// Refuses what anybody but the mirror wants to append to a mirror partition: it would take an offset of the source.
    pub(super) fn check_takes_writes(&self, batch: &ValidBatch) -> Result<(), ProduceError> {
        if guard!(MirrorTakesNoWrites, !self.is_copying()) {
            return Ok(());
        }
        // A transaction can name the partition without having written there. This code ends its coordinator's attempts.
        let is_marker = Content::of(batch.header(), batch.bytes()) != Content::Records;
        let code = if is_marker { ErrorCode::InvalidProducerEpoch } else { ErrorCode::PolicyViolation };
        Err(ProduceError { code, message: "the topic is a mirror of another cluster".to_owned() })
    }

    /// Makes a change for the mirror, unless it was decided for another leadership or another end.
    pub(super) fn take_copied(&mut self, now: Now, copied: Copied, out: &mut Outbox<Effect>) {
        let Some(position) = self.copy_position() else { return };
        let is_current = copied.leader_epoch == position.leader_epoch && copied.end == position.end;
        if !guard!(CopyPosition, is_current) {
            return;
        }
        match copied.change {
            CopyChange::Append(batches) => {
                if self.continues_with(&batches, position.leader_epoch) {
                    self.append_replicated(now, batches, out);
                }
            }
            CopyChange::StartAt(start) if start <= position.end => {
                self.advance_log_start(start.min(self.high_watermark), out);
            }
            CopyChange::StartAt(start) if position.is_settled => {
                self.start_over(start, CutReason::SourceStartsLater, out);
                self.restart_epoch();
            }
            CopyChange::Cut(to)
                if position.is_settled && (position.tiered_end..position.end).contains(&to) =>
            {
                self.cut_copy(to, position, out);
            }
            CopyChange::StartAt(_) | CopyChange::Cut(_) => {}
        }
    }

    fn continues_with(&self, batches: &[StampedBatch], leader_epoch: LeaderEpoch) -> bool {
        let mut next = self.log.next;
        // The source's log can start inside of a batch (KIP-107).
        let mut may_begin_earlier = self.is_settled() && self.log.local_start == self.log.next;
        for StampedBatch { header, .. } in batches {
            let fits = header.next_offset() > next && (header.base_offset >= next || may_begin_earlier);
            if !fits || header.leader_epoch != leader_epoch {
                return false;
            }
            (next, may_begin_earlier) = (header.next_offset(), false);
        }
        true
    }

    fn cut_copy(&mut self, to: Offset, position: CopyPosition, out: &mut Outbox<Effect>) {
        // Followers take two logs with the same epoch at an offset for equal, so an epoch writes each offset once.
        if !guard!(CopyCutInNewEpoch, position.last_epoch < position.leader_epoch) {
            return;
        }
        if to <= self.log.local_start {
            self.start_over(to, CutReason::Ordered, out);
        } else {
            self.cut(to, CutReason::Ordered, out);
            self.wake_all(out);
        }
        self.restart_epoch();
    }

    /// A leader's log was cut or emptied: its epoch begins at the new end.
    pub(super) fn restart_epoch(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        self.epochs.truncate_end(self.log.next);
        let assigned = self.epochs.assign(leader.leader_epoch, self.log.next);
        assert!(assigned, "a leader's epoch is above every other epoch of its log");
        leader.restart_at(self.log.next, self.high_watermark);
    }

    /// Begins a promoted leadership over copied batches. Their open transactions have no coordinator here, so they are aborted.
    /// If this leader dies meanwhile, the next one finds the rest still open.
    pub(super) fn end_copied_producers(&mut self, now: Now, epoch: LeaderEpoch, out: &mut Outbox<Effect>) {
        if !is_promoted(epoch) || self.producers.are_own() {
            return;
        }
        let open = self.producers.iter().filter(|(_, producer)| producer.open_transaction.is_some());
        let open = Vec::from_iter(open.map(|(id, producer)| (id, producer.epoch)));
        let number = TransactionNumber {
            coordinator_epoch: FAILOVER_COORDINATOR,
            number: TransactionNumber::UNNUMBERED,
        };
        for producer in planted!(FailoverAborts, Vec::new(), open) {
            let marker = stamp(&Marker::Abort.batch(producer, number, now.wall), self.log.next, epoch, None);
            self.log.next = marker.header.next_offset();
            self.log.unflushed_since.get_or_insert(now.mono);
            self.note_producer(now, &marker);
            out.push(Effect::Append(marker));
        }
        self.producers.forget_copied();
    }
}
