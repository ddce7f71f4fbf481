//! The auditor client. It reads the payments and receipts topics continuously, and once more from the start
//! after the payers have finished (O30, O31).

use super::writer::NOBODY;
use super::{Ask, Ledger, NamedPartition, PAYMENTS, RECEIPTS, Step, Told, What};
use highwater_core::ids::Offset;
use highwater_protocol::ErrorCode;

const LANES: [NamedPartition; 4] = [(PAYMENTS, 0), (PAYMENTS, 1), (RECEIPTS, 0), (RECEIPTS, 1)];
const PAYERS: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct Auditor {
    positions: [Offset; 4],
    /// For each audited partition, whether the last fetch reached the end and found no open transaction.
    are_read: [bool; 4],
    turn: usize,
    is_last_reading: bool,
    is_tired: bool,
}

impl Auditor {
    pub(super) fn next(&mut self, ledger: &mut Ledger) -> Option<Step> {
        if ledger.payers_ended == PAYERS + ledger.dawdlers && !self.is_last_reading {
            *self = Self { is_last_reading: true, ..Self::default() };
        }
        if ledger.is_calm {
            match self.awaits(ledger) {
                Some(awaited) => ledger.awaited = awaited,
                None => {
                    ledger.is_closed = true;
                    return None;
                }
            }
        }
        if std::mem::take(&mut self.is_tired) {
            return Some(Step::Rest(if self.is_last_reading { 20 } else { 80 }));
        }
        self.turn = (self.turn + 1) % LANES.len();
        Some(Step::Ask(Ask {
            id: "auditor",
            producer: NOBODY,
            is_old: false,
            what: What::Read(LANES[self.turn], self.positions[self.turn]),
        }))
    }

    /// Describes the condition that the auditor is still waiting for, or returns `None` if the audit is
    /// complete.
    fn awaits(&self, ledger: &Ledger) -> Option<String> {
        if !self.is_last_reading {
            return Some("a payer's transaction does not end".to_owned());
        }
        match self.are_read.iter().position(|is_read| !is_read) {
            Some(at) => Some(format!(
                "readers of committed records do not advance past {} in {:?}",
                self.positions[at], LANES[at]
            )),
            None => ledger.uncopied().map(|payment| format!("payment {payment} has no receipt")),
        }
    }

    pub(super) fn told(&mut self, ledger: &mut Ledger, answer: Result<Told, ErrorCode>) {
        self.is_tired = true;
        let Ok(Told::Read(read)) = answer else { return };
        let (lane, position) = (LANES[self.turn], &mut self.positions[self.turn]);
        *position = ledger.fetched(lane, *position, &read).1;
        self.are_read[self.turn] = *position >= read.high_watermark && !ledger.has_more(lane, *position);
    }
}
