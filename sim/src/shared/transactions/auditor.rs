//! The auditor, a `read_committed` consumer. It reads the payments and receipts topics continuously, and once
//! more from the start after all producers of payments have finished. It finishes when no transaction is open
//! (O31) and each payment has its receipt (O30).

use super::writer::NO_PRODUCER;
use super::{
    NamedPartition, PAYMENTS, RECEIPTS, TransactionAction, TransactionHistory, TransactionOperation,
    TransactionRequest, TransactionResponse,
};
use highwater_core::ids::Offset;
use highwater_protocol::ErrorCode;

const AUDITED_PARTITIONS: [NamedPartition; 4] = [(PAYMENTS, 0), (PAYMENTS, 1), (RECEIPTS, 0), (RECEIPTS, 1)];
const PAYER_COUNT: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct TransactionAuditor {
    positions: [Offset; 4],
    /// For each entry of `AUDITED_PARTITIONS`, whether the last successful fetch read the partition to its end.
    /// The fetch must have passed every acknowledged record and reached the high watermark, which proves that
    /// no transaction was open.
    is_caught_up: [bool; 4],
    current_index: usize,
    is_final_pass: bool,
    should_sleep: bool,
}

impl TransactionAuditor {
    pub(super) fn next_action(&mut self, history: &mut TransactionHistory) -> Option<TransactionAction> {
        if history.finished_payers == PAYER_COUNT + history.slow_payers && !self.is_final_pass {
            *self = Self { is_final_pass: true, ..Self::default() };
        }
        if history.have_faults_ended {
            match self.pending_condition(history) {
                Some(condition) => history.pending_condition = condition,
                None => {
                    history.is_audit_complete = true;
                    return None;
                }
            }
        }
        if std::mem::take(&mut self.should_sleep) {
            return Some(TransactionAction::Sleep(if self.is_final_pass { 20 } else { 80 }));
        }
        self.current_index = (self.current_index + 1) % AUDITED_PARTITIONS.len();
        Some(TransactionAction::Send(TransactionRequest {
            id: "auditor",
            producer: NO_PRODUCER,
            is_legacy: false,
            operation: TransactionOperation::Fetch(
                AUDITED_PARTITIONS[self.current_index],
                self.positions[self.current_index],
            ),
        }))
    }

    /// Describes why this consumer cannot yet finish its final read of the input topic (`payments`) and the
    /// output topic (`receipts`). The reason is an unfinished producer, a partition that is not read to its
    /// end, or an input record without a copy in the output topic. Returns `None` if no reason remains.
    fn pending_condition(&self, history: &TransactionHistory) -> Option<String> {
        if !self.is_final_pass {
            return Some("a payer's transaction does not end".to_owned());
        }
        match self.is_caught_up.iter().position(|is_caught_up| !is_caught_up) {
            Some(index) => Some(format!(
                "readers of committed records do not advance past {} in {:?}",
                self.positions[index], AUDITED_PARTITIONS[index]
            )),
            None => {
                history.payment_without_receipt().map(|payment| format!("payment {payment} has no receipt"))
            }
        }
    }

    pub(super) fn handle_response(
        &mut self,
        history: &mut TransactionHistory,
        response: Result<TransactionResponse, ErrorCode>,
    ) {
        self.should_sleep = true;
        let Ok(TransactionResponse::Fetched(fetch)) = response else { return };
        let (partition, position) =
            (AUDITED_PARTITIONS[self.current_index], &mut self.positions[self.current_index]);
        *position = history.record_fetch(partition, *position, &fetch).1;
        self.is_caught_up[self.current_index] =
            *position >= fetch.high_watermark && !history.has_acknowledged_from(partition, *position);
    }
}
