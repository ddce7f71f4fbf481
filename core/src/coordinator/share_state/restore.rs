//! Adjusts the share partition state from a backup to the log end offsets of the restored cluster.

use super::{PersistedShareState, ShareKey, records};
use crate::coordinator::CoordinatorRecord;
use crate::ids::Offset;
use crate::share::ShareStateWrite;

impl PersistedShareState {
    /// Returns the `__share_group_state` records that discard a share partition's state at and after `end`, the
    /// log end offset after a restore from backup, and that lower its start offset to at most `end`. The result
    /// is empty if nothing changes.
    ///
    /// New records will reuse those offsets, and must not count as delivered or finished.
    pub fn truncation_records(&self, key: &ShareKey, end: Offset) -> Vec<CoordinatorRecord> {
        let Some((revision, start)) = self.revision_and_start else { return Vec::new() };
        let mut update = ShareStateWrite {
            revision: revision.next(),
            start: start.min(end),
            windows: Vec::new(),
            removed: Vec::new(),
        };
        for window in &self.windows {
            let truncated = window.truncated_to(end);
            if truncated.runs.is_empty() {
                update.removed.push(window.index);
            } else if truncated != *window {
                update.windows.push(truncated);
            }
        }
        let is_unchanged = update.start == start && update.windows.is_empty() && update.removed.is_empty();
        if is_unchanged { Vec::new() } else { records::write(key, self, &update) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{PartitionIndex, TopicId, TopicPartition};
    use crate::share::{StateRevision, StateWindow, StoredRecordState, StoredRun};
    use crate::sorted::SortedMap;

    fn window(index: i64, skipped: u16, runs: &[u16]) -> StateWindow {
        let run =
            |records: &u16| StoredRun { records: *records, state: StoredRecordState::Done, deliveries: 1 };
        StateWindow { index, skipped, runs: runs.iter().map(run).collect() }
    }

    #[test]
    fn truncation_discards_state_beyond_the_log_end() {
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let key = ShareKey { group_id: "g".to_owned(), partition };
        let windows = vec![window(0, 100, &[56, 100]), window(1, 0, &[10])];
        let persisted = PersistedShareState {
            revision_and_start: Some((StateRevision(3), Offset(100))),
            windows: windows.clone(),
            ..PersistedShareState::default()
        };
        for (end, start, expected_windows) in [
            (266, 100, windows),
            (256, 100, vec![window(0, 100, &[56, 100])]),
            (160, 100, vec![window(0, 100, &[56, 4])]),
            (100, 100, Vec::new()),
            (40, 40, Vec::new()),
        ] {
            let mut durable = SortedMap::from([(key.clone(), persisted.clone())]);
            for record in persisted.truncation_records(&key, Offset(end)) {
                records::replay(&mut durable, &record).expect("the truncation records are valid");
            }
            let state = durable[&key].state().expect("truncation retains the state");
            assert_eq!((state.start, state.windows), (Offset(start), expected_windows), "end {end}");
        }
    }
}
