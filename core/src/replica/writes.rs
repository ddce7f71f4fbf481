//! The client requests that modify a leader's log: Produce and DeleteRecords.
//!
//! [`Replica`] dispatches both inputs to this module, which validates the request, updates the log's offsets,
//! and enqueues the reply until the request is complete. Followers and mirrors also call
//! [`Replica::update_producer_state`] for batches that they append.

use super::producers::{BatchCheckResult, SequenceError};
use super::{
    Acks, HighWatermarkStatus, ProduceError, ProduceResult, Replica, ReplicaEffect, ReplicaReply, ReplicaRole,
};
use crate::batch::{BatchContent, BatchHeader, StampedBatch, TimestampType, ValidBatch, stamp};
use crate::guard;
use crate::ids::{LeaderEpoch, Offset, Token};
use crate::machine::Outbox;
use crate::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;

/// The acknowledgement level and the expected leader epoch with which a produced batch is appended.
#[derive(Clone, Copy)]
pub(super) struct AppendOptions {
    pub(super) acks: Acks,
    pub(super) leader_epoch: Option<LeaderEpoch>,
}

/// A produced batch that passed the leader's checks: either a new batch with assigned offsets, or a duplicate
/// of an earlier one.
struct AdmittedBatch {
    end: Offset,
    result: ProduceResult,
    stamped: Option<StampedBatch>,
}

impl Replica {
    pub(super) fn produce(
        &mut self,
        now: Now,
        token: Token,
        batch: &ValidBatch,
        request: AppendOptions,
        out: &mut Outbox<ReplicaEffect>,
    ) {
        match self.admit(now, batch, request) {
            Err(error) => out.push(ReplicaEffect::Reply { token, reply: ReplicaReply::Produced(Err(error)) }),
            Ok(AdmittedBatch { end, result, stamped }) => {
                if let Some(stamped) = stamped {
                    out.push(ReplicaEffect::Append(stamped));
                }
                let ReplicaRole::Leader(leader) = &mut self.role else {
                    unreachable!("only a leader admits a batch")
                };
                leader.enqueue_produce(token, end, request.acks, result);
                self.advance_high_watermark(out);
            }
        }
    }

    /// Checks that this replica leads in the expected epoch and is not a mirror, that the ISR is large enough
    /// for `acks=all`, and that the batch fits its producer's state. Unless the batch is a duplicate, assigns
    /// offsets to it and records it in the producer state.
    fn admit(
        &mut self,
        now: Now,
        batch: &ValidBatch,
        request: AppendOptions,
    ) -> Result<AdmittedBatch, ProduceError> {
        let leader = self.leader()?;
        let leader_epoch = leader.leader_epoch;
        let is_expected_epoch = request.leader_epoch.is_none_or(|epoch| epoch == leader_epoch);
        if !guard!(AppendLeaderEpoch, is_expected_epoch) {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        self.check_accepts_writes(batch)?;
        let lacks_replicas =
            request.acks == Acks::All && !guard!(AppendMinIsr, leader.has_min_isr(&self.settings));
        self.check_not_blocked(now, batch).inspect_err(|_| self.record_refusal(batch.header()))?;
        if lacks_replicas {
            self.record_refusal(batch.header());
            return Err(ErrorCode::NotEnoughReplicas.into());
        }
        let check_result = match BatchContent::from_batch(batch.header(), batch.bytes()) {
            BatchContent::Marker(_, coordinator_epoch) => {
                self.producers.check_marker(batch.header(), coordinator_epoch)
            }
            BatchContent::Records | BatchContent::OtherControl => self.producers.check(batch.header()),
        };
        let may_overtake = matches!(check_result, Err(SequenceError::OutOfOrder { .. }))
            || self.producers.get(batch.header().producer_id).is_none();
        if may_overtake && self.refused.should_repeat(batch.header()) {
            let message =
                "an earlier batch of this producer was refused, and must be sent again first".to_owned();
            return Err(ProduceError { code: ErrorCode::NotEnoughReplicas, message });
        }
        let is_transactional = batch.header().attributes.is_transactional();
        if let BatchCheckResult::Duplicate(original) = check_result? {
            let result = ProduceResult {
                base_offset: original.base_offset,
                log_append_time: original.timestamp,
                log_start: self.log.start,
                is_duplicate: true,
                is_transactional,
            };
            return Ok(AdmittedBatch { end: original.last_offset.plus(1), result, stamped: None });
        }
        self.refused.forget(batch.header());
        let log_append_time =
            (self.settings.timestamp_type == TimestampType::LogAppendTime).then_some(now.wall);
        let base_offset = self.log.next;
        let stamped = stamp(batch, base_offset, leader_epoch, log_append_time);
        self.log.next = stamped.header.next_offset();
        self.log.unflushed_since.get_or_insert(now.mono);
        self.update_producer_state(now, &stamped);
        let result = ProduceResult {
            base_offset,
            log_append_time: log_append_time.unwrap_or(Timestamp::NONE),
            log_start: self.log.start,
            is_duplicate: false,
            is_transactional,
        };
        Ok(AdmittedBatch { end: self.log.next, result, stamped: Some(stamped) })
    }

    /// Notes that `batch` was refused with `NotEnoughReplicas`, so that its successors are [too](super::refusals).
    pub(crate) fn record_refusal(&mut self, batch: &BatchHeader) {
        self.refused.record(batch);
    }

    pub(super) fn block_writes(&mut self, until: Instant) {
        self.writes_blocked_until = self.writes_blocked_until.max(until);
    }

    /// Rejects records while writes are blocked. All clients retry the error, and know that nothing was appended.
    fn check_not_blocked(&self, now: Now, batch: &ValidBatch) -> Result<(), ProduceError> {
        if now.mono < self.writes_blocked_until && !batch.header().attributes.is_control() {
            let message = "the topic is being deleted".to_owned();
            return Err(ProduceError { code: ErrorCode::NotEnoughReplicas, message });
        }
        Ok(())
    }

    /// Updates the producer state with a newly appended batch, and schedules the periodic check for expired
    /// producers.
    pub(super) fn update_producer_state(&mut self, now: Now, batch: &StampedBatch) {
        self.track_durable_batch(&batch.header);
        if let Some(ended) = self.producers.observe(&batch.header, batch.content) {
            self.unreplicated_transactions.push(ended);
        }
        if batch.header.has_producer_id() {
            self.producers_expire_at.get_or_insert(now.mono + self.settings.producer_check_interval);
        }
    }

    pub(super) fn delete_records(&mut self, token: Token, before: Offset, out: &mut Outbox<ReplicaEffect>) {
        match self.validate_deletion(before) {
            Err(code) => {
                out.push(ReplicaEffect::Reply { token, reply: ReplicaReply::RecordsDeleted(Err(code)) });
            }
            Ok(before) => {
                self.advance_log_start(before, out);
                let log_start = self.durable_start();
                let ReplicaRole::Leader(leader) = &mut self.role else {
                    unreachable!("only a leader deletes records")
                };
                leader.enqueue_deletion(token, before);
                leader.complete_deletions(log_start, &self.settings, out);
            }
        }
    }

    /// Checks a DeleteRecords request and returns the new log start offset. A `before` of −1 means the high
    /// watermark.
    fn validate_deletion(&self, before: Offset) -> Result<Offset, ErrorCode> {
        let leader = self.leader()?;
        if !self.settings.allow_deletion {
            return Err(ErrorCode::PolicyViolation);
        }
        let HighWatermarkStatus::Known = leader.high_watermark else {
            return Err(ErrorCode::OffsetOutOfRange);
        };
        let before = if before == Offset(-1) { self.high_watermark } else { before };
        let in_range = before >= Offset::ZERO && before <= self.high_watermark;
        if guard!(LogStartBelowHighWatermark, in_range) {
            Ok(before)
        } else {
            Err(ErrorCode::OffsetOutOfRange)
        }
    }
}
