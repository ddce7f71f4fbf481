//! Records the recent rebalances of a group and their causes, for operators. The history is not logged, so it
//! is lost when the coordinator loses leadership.

use std::collections::VecDeque;

use highwater_protocol::messages::DescribedRebalance;

use crate::time::Timestamp;

const REBALANCES_MAX: usize = 10;
/// The maximum number of characters stored for the cause of a rebalance, which can contain text from a client.
const CAUSE_CHARS_MAX: usize = 300;

/// The most recent rebalances of a group, oldest first. A rebalance that is still in progress has a negative
/// `duration_ms`.
#[derive(Clone, Debug, Default)]
pub(super) struct RebalanceHistory(VecDeque<DescribedRebalance>);

impl RebalanceHistory {
    /// Records the start of a rebalance that ends `generation`, and returns the new entry. Drops the oldest
    /// entry if the history is full. `cause` describes the member's action, such as `joined`, or is a complete
    /// sentence if `member_id` is empty.
    pub(super) fn record_start(
        &mut self,
        now: Timestamp,
        generation: i32,
        member_id: &str,
        cause: &str,
    ) -> &mut DescribedRebalance {
        if self.0.len() == REBALANCES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(DescribedRebalance {
            timestamp_ms: now.0,
            generation,
            member_id: member_id.to_owned(),
            cause: cause.chars().take(CAUSE_CHARS_MAX).collect(),
            ..Default::default()
        });
        self.0.back_mut().expect("an entry was just pushed")
    }

    pub(super) fn is_rebalancing(&self) -> bool {
        self.0.back().is_some_and(|rebalance| rebalance.duration_ms < 0)
    }

    /// Sets the duration of all unfinished rebalances. Called when the group becomes stable or empty.
    pub(super) fn record_completion(&mut self, now: Timestamp) {
        for rebalance in self.0.iter_mut().filter(|rebalance| rebalance.duration_ms < 0) {
            rebalance.duration_ms = now.0.saturating_sub(rebalance.timestamp_ms).max(0);
        }
    }

    /// Returns the recorded rebalances, oldest first.
    pub(super) fn describe(&self) -> Vec<DescribedRebalance> {
        self.0.iter().cloned().collect()
    }
}

/// Formats a timeout in milliseconds for the cause of a rebalance, such as `45 s` or `5 minutes`.
pub(super) fn format_timeout(ms: i32) -> String {
    match ms {
        120_000.. if ms % 60_000 == 0 => format!("{} minutes", ms / 60_000),
        _ => format!("{} s", f64::from(ms) / 1000.0),
    }
}
