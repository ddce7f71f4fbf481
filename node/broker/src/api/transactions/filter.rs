//! Filters the transactional ids of a ListTransactions response by the request's pattern (KIP-1152). The
//! matching runs on background workers in time slices, so that a costly pattern does not block other patterns.

use crate::api::Responder;
use crate::api::authorization::BrokerAccess;
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedTask};
use highwater_core::coordinator::transaction::id_pattern;
use highwater_core::pattern::Pattern;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{ListTransactionsResponse, ListTransactionsResponseTransactionState};

/// Filters the transactions in `response` on a background worker, keeping the ids that match the regular
/// expression `text`, and then sends it. Sends an error instead if the pattern is invalid or too slow, or the
/// workers are busy.
pub(super) fn send_matching(
    broker: BrokerAccess,
    text: String,
    mut response: ListTransactionsResponse,
    responder: Responder,
) {
    let unchecked = std::mem::take(&mut response.transaction_states).into_iter();
    broker.clone().pattern_workers().submit(TransactionalIdFilterTask {
        broker,
        text,
        pattern: None,
        unchecked,
        response,
        responder,
    });
}

/// A time-sliced task that matches one transactional id per step, and finally sends the ListTransactions
/// response.
struct TransactionalIdFilterTask {
    broker: BrokerAccess,
    text: String,
    /// The compiled regular expression that transactional ids must match. `None` until the first call of `step`
    /// compiles it from `text`.
    pattern: Option<Pattern>,
    unchecked: std::vec::IntoIter<ListTransactionsResponseTransactionState>,
    response: ListTransactionsResponse,
    responder: Responder,
}

impl TimeSlicedTask for TransactionalIdFilterTask {
    fn step(&mut self) -> bool {
        let Some(pattern) = &self.pattern else {
            let longest = self.unchecked.as_slice().iter().map(|listed| listed.transactional_id.len()).max();
            match id_pattern(&self.text, longest.unwrap_or(0)) {
                Ok(pattern) => self.pattern = Some(pattern),
                Err(code) => self.response.error_code = code,
            }
            return self.pattern.is_some();
        };
        let Some(listed) = self.unchecked.next() else { return false };
        if pattern.matches(&listed.transactional_id) {
            self.response.transaction_states.push(listed);
        }
        true
    }

    fn is_awaited(&self) -> bool {
        !self.responder.is_closed()
    }

    fn finish(self, outcome: Result<(), TaskAborted>) {
        let error_code = match outcome {
            Ok(()) => return self.responder.send(&self.response),
            Err(TaskAborted::Busy) => ErrorCode::CoordinatorLoadInProgress,
            Err(TaskAborted::TimeLimitExceeded(time)) => {
                // The response has no field for an error message, so log the reason.
                if let Some(suppressed) =
                    self.broker.check_log_rate_limit("pattern of transactional ids".to_owned())
                {
                    tracing::warn!(
                        suppressed,
                        "rejected a pattern: matching the transactional ids takes more than {time:?}"
                    );
                }
                ErrorCode::InvalidRegularExpression
            }
        };
        self.responder.send(&ListTransactionsResponse { error_code, ..Default::default() });
    }
}
