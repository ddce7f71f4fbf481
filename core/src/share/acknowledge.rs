//! What members say became of their records.

use std::sync::Arc;

use highwater_protocol::ErrorCode;

use super::partition::{Effect, SharePartition, count};
use super::reason::{FailureReason, Why};
use super::runs::{Death, Fate, Holder, Run};
use crate::ids::{Offset, Token};
use crate::machine::Outbox;
use crate::time::Now;
use crate::{guard, planted};

/// What became of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// There is none at this offset.
    Gap,
    /// It is done.
    Accept,
    /// Somebody else may try.
    Release,
    /// The same for a record that the member did not work on: this delivery does not count.
    Return,
    /// Nobody is to try again.
    Reject,
    /// The member needs more time (KIP-1222).
    Renew,
}

impl Kind {
    /// The kind of a number in a request.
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

/// What became of neighbouring records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub first: Offset,
    pub last: Offset,
    /// One for all of them, or one for each.
    pub kinds: Vec<Kind>,
    /// Why they are not done, if the member says so.
    pub reason: Option<Arc<FailureReason>>,
}

/// Why an acknowledgement does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgementError {
    /// Its ranges make no sense.
    Malformed(&'static str),
    /// The member does not have these records, or not any more.
    NotHeld,
    /// It asks for more time, and the group gives none (`share.renew.acknowledge.enable`).
    NoRenewal,
    /// It was not stored in time.
    NotStored(ErrorCode),
}

impl AcknowledgementError {
    /// What the member is told.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Malformed(_) => ErrorCode::InvalidRequest,
            Self::NotHeld | Self::NoRenewal => ErrorCode::InvalidRecordState,
            Self::NotStored(code) => code,
        }
    }
}

/// Neighbouring records with the same answer.
struct AcknowledgedRange {
    first: Offset,
    last: Offset,
    kind: Kind,
    reason: Option<Arc<FailureReason>>,
}

impl SharePartition {
    /// Takes all of a member's acknowledgements, or none.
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
        // SH-02: an answer before the state is stored would be taken back by the next leader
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

    /// Whether the member has everything that it speaks of. What the log has lost meanwhile is left out.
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

/// Cuts acknowledgements into parts with one answer each, as few as there can be: some clients name each record by itself.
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
