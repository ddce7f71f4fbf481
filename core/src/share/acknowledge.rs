//! Validates the acknowledgements of share group members and applies them to a [`SharePartition`].

use std::sync::Arc;

use highwater_protocol::ErrorCode;

use super::partition::{SharePartition, SharePartitionEffect, offset_count};
use super::reason::{FailureReason, ReasonStatus};
use super::runs::{DeadLetterCause, HolderId, RecordRun, RecordState};
use crate::ids::{Offset, Token};
use crate::machine::Outbox;
use crate::time::Now;
use crate::{guard, planted};

/// The outcome that a member reports for a record that it acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgementKind {
    /// The log contains no record at this offset.
    Gap,
    /// The member processed the record successfully.
    Accept,
    /// The member releases the record for another delivery attempt.
    Release,
    /// The member releases a record that it never processed, so this delivery does not count as an attempt.
    Return,
    /// The member rejects the record, which must not be delivered again.
    Reject,
    /// The member extends its lock on the record (KIP-1222).
    Renew,
}

impl AcknowledgementKind {
    /// Converts the acknowledge type of a request. Returns `None` for an unknown code.
    pub const fn from_code(code: i8) -> Option<Self> {
        match code {
            0 => Some(Self::Gap),
            1 => Some(Self::Accept),
            2 => Some(Self::Release),
            3 => Some(Self::Reject),
            4 => Some(Self::Renew),
            _ => None,
        }
    }
}

/// A member's acknowledgement of a range of consecutive offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub first: Offset,
    pub last: Offset,
    /// Either one kind for the entire range, or one kind for each offset.
    pub kinds: Vec<AcknowledgementKind>,
    /// The reason why processing of the records failed, if the member reported one.
    pub reason: Option<Arc<FailureReason>>,
}

/// The reason why a share partition rejected a member's acknowledgement, or could not confirm it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgementError {
    /// An acknowledgement's offset range is negative, reversed, out of order or overlapping, or does not match
    /// its number of acknowledgement kinds. Contains the error text.
    Malformed(&'static str),
    /// The acknowledging member never acquired some of the records, or no longer holds their locks.
    NotAcquired,
    /// The member tried to renew a lock, but the group disables renewal (`share.renew.acknowledge.enable`).
    RenewalDisabled,
    /// The broker cannot confirm that the acknowledgement is persisted: the write timed out, or the share
    /// partition has been closed or has failed on this broker. The acknowledgement may still take effect.
    /// Contains the error code for the member.
    NotStored(ErrorCode),
}

impl AcknowledgementError {
    /// Returns the error code for the response to the member.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Malformed(_) => ErrorCode::InvalidRequest,
            Self::NotAcquired | Self::RenewalDisabled => ErrorCode::InvalidRecordState,
            Self::NotStored(code) => code,
        }
    }
}

/// A range of consecutive offsets with the same acknowledgement kind and failure reason.
struct AcknowledgedRange {
    first: Offset,
    last: Offset,
    kind: AcknowledgementKind,
    reason: Option<Arc<FailureReason>>,
}

impl SharePartition {
    /// Applies the acknowledgements of member `holder` atomically: if any is invalid, none is applied. An
    /// error, or a request that changes nothing but lock deadlines, gets its reply at once. Other replies wait
    /// until the new state is persisted.
    pub(super) fn acknowledge(
        &mut self,
        now: Now,
        token: Token,
        holder: HolderId,
        acknowledgements: &[Acknowledgement],
        out: &mut Outbox<SharePartitionEffect>,
    ) {
        let ranges = match merge_into_ranges(acknowledgements)
            .and_then(|ranges| self.validate_ranges(holder, ranges))
        {
            Ok(ranges) => ranges,
            Err(error) => return out.push(SharePartitionEffect::Acknowledged { token, result: Err(error) }),
        };
        let needs_stored_start = acknowledgements.iter().any(|ack| self.has_unstored_deletion(ack));
        self.is_start_dirty |= needs_stored_start;
        let mut can_reply_now = !needs_stored_start;
        for AcknowledgedRange { first, last, kind, reason } in ranges {
            for (first, run) in self.runs.within(first, last).collect::<Vec<_>>() {
                can_reply_now &= kind == AcknowledgementKind::Renew;
                self.acknowledge_run(now, (first, run), kind, reason.as_ref());
            }
        }
        // SH-02: reply only after the new state is persisted, or the next leader could undo a confirmed
        // acknowledgement.
        if guard!(ShareAcknowledgedStored, can_reply_now) {
            return out.push(SharePartitionEffect::Acknowledged { token, result: Ok(()) });
        }
        self.pending_acks.push_back((self.next_revision(), now.mono + self.settings.store_timeout, token));
    }

    /// Whether `acknowledgement` includes a record that retention has deleted, but that the persisted start offset
    /// has not passed. The next leader may still have that record, and would deliver it again.
    fn has_unstored_deletion(&self, acknowledgement: &Acknowledgement) -> bool {
        let first_unstored = acknowledgement.first.max(self.stored_start);
        first_unstored <= acknowledgement.last && first_unstored < self.runs.start()
    }

    fn acknowledge_run(
        &mut self,
        now: Now,
        (first, run): (Offset, RecordRun),
        kind: AcknowledgementKind,
        reason: Option<&Arc<FailureReason>>,
    ) {
        let state = match kind {
            AcknowledgementKind::Gap | AcknowledgementKind::Accept => RecordState::Done,
            AcknowledgementKind::Release => {
                let delay_min = reason.map(|_| self.settings.failure_delay_min);
                self.state_after_release(now, &run, delay_min.unwrap_or_default())
            }
            AcknowledgementKind::Return => {
                let uncounted =
                    |run: &RecordRun| RecordRun { deliveries: run.deliveries.saturating_sub(1), ..*run };
                self.runs.update(first, run.last, uncounted);
                RecordState::Available { from: now.mono }
            }
            AcknowledgementKind::Reject => self.state_after_giving_up(DeadLetterCause::Rejected),
            AcknowledgementKind::Renew => {
                let lock_duration = self.settings.lock_duration;
                let renewed = |run: &RecordRun| match run.state {
                    RecordState::Acquired { holder, since, .. } => {
                        let until = planted!(ShareRenewalFromNow, since, now.mono) + lock_duration;
                        RecordRun { state: RecordState::Acquired { holder, since, until }, ..*run }
                    }
                    _ => *run,
                };
                return self.runs.update(first, run.last, renewed);
            }
        };
        self.transition(first, run.last, |_| state);
        if let (RecordState::DeadLettering { .. }, Some(reason)) = (state, reason) {
            self.reasons.insert(first, run.last, ReasonStatus::Reported(reason.clone()));
        }
    }

    /// Checks that member `holder` has acquired every record in `ranges` and that any renewal is allowed.
    /// Returns the ranges without the offsets below the share partition's start offset, because retention may
    /// have deleted such records after the member acquired them.
    fn validate_ranges(
        &self,
        holder: HolderId,
        mut ranges: Vec<AcknowledgedRange>,
    ) -> Result<Vec<AcknowledgedRange>, AcknowledgementError> {
        if !self.settings.can_renew && ranges.iter().any(|range| range.kind == AcknowledgementKind::Renew) {
            return Err(AcknowledgementError::RenewalDisabled);
        }
        ranges.retain(|range| range.last >= self.runs.start());
        for range in &mut ranges {
            range.first = range.first.max(self.runs.start());
            let is_acquired = |run: RecordRun| matches!(run.state, RecordState::Acquired { holder: owner, .. } if owner == holder);
            let is_tracked = range.last < self.runs.end();
            let is_acquired =
                is_tracked && self.runs.within(range.first, range.last).all(|(_, run)| is_acquired(run));
            if !is_tracked || !guard!(ShareRecordsHeld, is_acquired) {
                return Err(AcknowledgementError::NotAcquired);
            }
        }
        Ok(ranges)
    }
}

/// Converts acknowledgements into the fewest possible ranges with one kind and failure reason each. Merging
/// matters because some clients acknowledge each record separately. Fails if the offsets are negative or not
/// ascending, or if the number of kinds does not match a range.
fn merge_into_ranges(
    acknowledgements: &[Acknowledgement],
) -> Result<Vec<AcknowledgedRange>, AcknowledgementError> {
    let mut ranges: Vec<AcknowledgedRange> = Vec::new();
    for Acknowledgement { first, last, kinds, reason } in acknowledgements {
        let add = |ranges: &mut Vec<AcknowledgedRange>,
                   first: Offset,
                   last: Offset,
                   kind: AcknowledgementKind| match ranges.last_mut() {
            Some(range) if range.last.plus(1) == first && range.kind == kind && range.reason == *reason => {
                range.last = last;
            }
            _ => ranges.push(AcknowledgedRange { first, last, kind, reason: reason.clone() }),
        };
        if *first < Offset::ZERO
            || last < first
            || ranges.last().is_some_and(|previous| previous.last >= *first)
        {
            return Err(AcknowledgementError::Malformed("offsets are to rise"));
        }
        if let [kind] = kinds.as_slice() {
            add(&mut ranges, *first, *last, *kind);
            continue;
        }
        if kinds.len() != offset_count(*first, *last) {
            return Err(AcknowledgementError::Malformed("one answer for all records, or one for each"));
        }
        (first.0..).map(Offset).zip(kinds).for_each(|(offset, kind)| add(&mut ranges, offset, offset, *kind));
    }
    Ok(ranges)
}
