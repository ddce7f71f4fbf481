//! Validates the acknowledgements of share group members and applies them to a [`SharePartition`].

use std::sync::Arc;

use highwater_protocol::ErrorCode;

use super::partition::{Effect, SharePartition, count};
use super::reason::{FailureReason, Why};
use super::runs::{Death, Fate, Holder, Run};
use crate::ids::{Offset, Token};
use crate::machine::Outbox;
use crate::time::Now;
use crate::{guard, planted};

/// The outcome that a member reports for a record that it acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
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

impl Kind {
    /// Converts the acknowledge type of a request. Returns `None` for an unknown code.
    pub const fn of(number: i8) -> Option<Self> {
        match number {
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
    pub kinds: Vec<Kind>,
    /// The reason why processing of the records failed, if the member reported one.
    pub reason: Option<Arc<FailureReason>>,
}

/// The reason why an acknowledgement was rejected or could not be confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgementError {
    /// The offset ranges are negative, out of order or overlapping, or do not match the number of kinds.
    Malformed(&'static str),
    /// The member never acquired these records, or no longer holds their locks.
    NotHeld,
    /// The member tried to renew a lock, but the group disables renewal (`share.renew.acknowledge.enable`).
    NoRenewal,
    /// The acknowledgement was not persisted before the timeout.
    NotStored(ErrorCode),
}

impl AcknowledgementError {
    /// Returns the error code for the response to the member.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Malformed(_) => ErrorCode::InvalidRequest,
            Self::NotHeld | Self::NoRenewal => ErrorCode::InvalidRecordState,
            Self::NotStored(code) => code,
        }
    }
}

/// A range of consecutive offsets with the same acknowledgement kind and failure reason.
struct AcknowledgedRange {
    first: Offset,
    last: Offset,
    kind: Kind,
    reason: Option<Arc<FailureReason>>,
}

impl SharePartition {
    /// Applies a member's acknowledgements atomically: if any is invalid, none is applied.
    pub(super) fn acknowledge(
        &mut self,
        now: Now,
        token: Token,
        by: Holder,
        acknowledgements: &[Acknowledgement],
        out: &mut Outbox<Effect>,
    ) {
        let parts = match parts(acknowledgements).and_then(|parts| self.check(by, parts)) {
            Ok(parts) => parts,
            Err(error) => return out.push(Effect::Acknowledged { token, result: Err(error) }),
        };
        let mut is_stored = true;
        for AcknowledgedRange { first, last, kind, reason } in parts {
            for (first, run) in self.runs.within(first, last).collect::<Vec<_>>() {
                is_stored &= kind == Kind::Renew;
                self.acknowledge_run(now, (first, run), kind, reason.as_ref());
            }
        }
        // SH-02: reply only after the new state is persisted, or the next leader could undo a confirmed
        // acknowledgement.
        if guard!(ShareAcknowledgedStored, is_stored) {
            return out.push(Effect::Acknowledged { token, result: Ok(()) });
        }
        self.waiting.push_back((self.untold(), now.mono + self.settings.store_timeout, token));
    }

    fn acknowledge_run(
        &mut self,
        now: Now,
        (first, run): (Offset, Run),
        kind: Kind,
        reason: Option<&Arc<FailureReason>>,
    ) {
        let fate = match kind {
            Kind::Gap | Kind::Accept => Fate::Done,
            Kind::Release => self.back(now, &run),
            Kind::Return => {
                let uncounted = |run: &Run| Run { deliveries: run.deliveries.saturating_sub(1), ..*run };
                self.runs.change(first, run.last, uncounted);
                Fate::Available { from: now.mono }
            }
            Kind::Reject => self.dead(Death::Rejected),
            Kind::Renew => {
                let lock_duration = self.settings.lock_duration;
                let renewed = |run: &Run| match run.fate {
                    Fate::Acquired { by, since, .. } => {
                        let until = planted!(ShareRenewalFromNow, since, now.mono) + lock_duration;
                        Run { fate: Fate::Acquired { by, since, until }, ..*run }
                    }
                    _ => *run,
                };
                return self.runs.change(first, run.last, renewed);
            }
        };
        self.decide(first, run.last, |_| fate);
        if let (Fate::Dying { .. }, Some(reason)) = (fate, reason) {
            self.reasons.insert(first, run.last, Why::Told(reason.clone()));
        }
    }

    /// Checks that `holder` has acquired every record in `ranges` and that any renewal is allowed. Returns the
    /// ranges without the offsets below the share partition's start, which the log may have deleted meanwhile.
    fn check(
        &self,
        by: Holder,
        mut parts: Vec<AcknowledgedRange>,
    ) -> Result<Vec<AcknowledgedRange>, AcknowledgementError> {
        if !self.settings.may_renew && parts.iter().any(|part| part.kind == Kind::Renew) {
            return Err(AcknowledgementError::NoRenewal);
        }
        parts.retain(|part| part.last >= self.runs.start());
        for part in &mut parts {
            part.first = part.first.max(self.runs.start());
            let is_held = |run: Run| matches!(run.fate, Fate::Acquired { by: has, .. } if has == by);
            let is_seen = part.last < self.runs.end();
            let is_held = is_seen && self.runs.within(part.first, part.last).all(|(_, run)| is_held(run));
            if !is_seen || !guard!(ShareRecordsHeld, is_held) {
                return Err(AcknowledgementError::NotHeld);
            }
        }
        Ok(parts)
    }
}

/// Converts acknowledgements into the fewest possible ranges with one kind each. Merging matters because some
/// clients acknowledge each record separately.
fn parts(acknowledgements: &[Acknowledgement]) -> Result<Vec<AcknowledgedRange>, AcknowledgementError> {
    let mut parts: Vec<AcknowledgedRange> = Vec::new();
    for Acknowledgement { first, last, kinds, reason } in acknowledgements {
        let add = |parts: &mut Vec<AcknowledgedRange>, first: Offset, last: Offset, kind: Kind| match parts
            .last_mut()
        {
            Some(part) if part.last.plus(1) == first && part.kind == kind && part.reason == *reason => {
                part.last = last;
            }
            _ => parts.push(AcknowledgedRange { first, last, kind, reason: reason.clone() }),
        };
        if *first < Offset::ZERO || last < first || parts.last().is_some_and(|before| before.last >= *first) {
            return Err(AcknowledgementError::Malformed("offsets are to rise"));
        }
        if let [kind] = kinds.as_slice() {
            add(&mut parts, *first, *last, *kind);
            continue;
        }
        if kinds.len() != count(*first, *last) {
            return Err(AcknowledgementError::Malformed("one answer for all records, or one for each"));
        }
        (first.0..).map(Offset).zip(kinds).for_each(|(at, kind)| add(&mut parts, at, at, *kind));
    }
    Ok(parts)
}
