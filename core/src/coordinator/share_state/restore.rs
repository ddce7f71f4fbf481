//! Adjusts the share partition state from a backup to the log end offsets of the restored cluster.

use super::{Kept, ShareKey, records};
use crate::coordinator::Record;
use crate::ids::Offset;
use crate::share::Store;

impl Kept {
    /// Returns the records that discard the state of all offsets from the partition's `end` onwards. The result
    /// is empty if the state covers no such offsets.
    ///
    /// New records will reuse those offsets, and must not count as delivered or finished.
    pub fn cut_at(&self, key: &ShareKey, end: Offset) -> Vec<Record> {
        let Some((revision, start)) = self.at else { return Vec::new() };
        let mut store = Store {
            revision: revision.next(),
            start: start.min(end),
            windows: Vec::new(),
            removed: Vec::new(),
        };
        for window in &self.windows {
            let cut = window.before(end);
            if cut.runs.is_empty() {
                store.removed.push(window.index);
            } else if cut != *window {
                store.windows.push(cut);
            }
        }
        let is_unchanged = store.start == start && store.windows.is_empty() && store.removed.is_empty();
        if is_unchanged { Vec::new() } else { records::write(key, self, &store) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{PartitionIndex, TopicId, TopicPartition};
    use crate::share::{Revision, StoredFate, StoredRun, Window};
    use crate::sorted::SortedMap;

    fn window(index: i64, skipped: u16, runs: &[u16]) -> Window {
        let run = |records: &u16| StoredRun { records: *records, fate: StoredFate::Done, deliveries: 1 };
        Window { index, skipped, runs: runs.iter().map(run).collect() }
    }

    #[test]
    fn a_state_says_nothing_of_offsets_beyond_the_end() {
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let key = ShareKey { group_id: "g".to_owned(), partition };
        let windows = vec![window(0, 100, &[56, 100]), window(1, 0, &[10])];
        let kept = Kept { at: Some((Revision(3), Offset(100))), windows: windows.clone(), ..Kept::default() };
        for (end, start, left) in [
            (266, 100, windows),
            (256, 100, vec![window(0, 100, &[56, 100])]),
            (160, 100, vec![window(0, 100, &[56, 4])]),
            (100, 100, Vec::new()),
            (40, 40, Vec::new()),
        ] {
            let mut durable = SortedMap::from([(key.clone(), kept.clone())]);
            for record in kept.cut_at(&key, Offset(end)) {
                records::replay(&mut durable, &record).expect("the truncation records are valid");
            }
            let state = durable[&key].state().expect("truncation retains the state");
            assert_eq!((state.start, state.windows), (Offset(start), left), "end {end}");
        }
    }
}
