//! The last changes of a group with their causes, for operators. They end with the coordinator's leadership.

use std::collections::VecDeque;

use highwater_protocol::messages::DescribedRebalance;

use crate::time::Timestamp;

const CHANGES_MAX: usize = 10;
/// How much is remembered of what a client said of its reasons.
const CAUSE_CHARS_MAX: usize = 300;

#[derive(Clone, Debug, Default)]
pub(super) struct History(VecDeque<DescribedRebalance>);

impl History {
    /// A change ends `generation`. The cause is a sentence whose subject is the member, or a whole one if there is no member.
    pub(super) fn begin(
        &mut self,
        now: Timestamp,
        generation: i32,
        member_id: &str,
        cause: &str,
    ) -> &mut DescribedRebalance {
        if self.0.len() == CHANGES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(DescribedRebalance {
            timestamp_ms: now.0,
            generation,
            member_id: member_id.to_owned(),
            cause: cause.chars().take(CAUSE_CHARS_MAX).collect(),
            ..Default::default()
        });
        self.0.back_mut().expect("it was just added")
    }

    pub(super) fn is_open(&self) -> bool {
        self.0.back().is_some_and(|change| change.duration_ms < 0)
    }

    /// Every member has its assignment.
    pub(super) fn settle(&mut self, now: Timestamp) {
        for change in self.0.iter_mut().filter(|change| change.duration_ms < 0) {
            change.duration_ms = now.0.saturating_sub(change.timestamp_ms).max(0);
        }
    }

    /// The oldest first.
    pub(super) fn described(&self) -> Vec<DescribedRebalance> {
        self.0.iter().cloned().collect()
    }
}

/// A time-out as a cause names it.
pub(super) fn in_words(ms: i32) -> String {
    match ms {
        120_000.. if ms % 60_000 == 0 => format!("{} minutes", ms / 60_000),
        _ => format!("{} s", f64::from(ms) / 1000.0),
    }
}
