//! The state that results from applying the entries of all redrives in log order. This module performs no I/O.

use super::offset_set::OffsetSet;
use bytes::Bytes;
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::Uuid;
use serde::{Deserialize, Serialize};

/// A claim expires after this time unless its redrive renews it.
pub(super) const CLAIM_TIMEOUT_MS: i64 = 10_000;

type ByPartition = SortedMap<PartitionIndex, OffsetSet>;

/// The progress of one redrive. Each write replaces the previous one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) topic: String,
    /// Distinguishes a recreated topic, whose offsets refer to different records.
    topic_id: String,
    /// The redriven offsets by partition, such as `0-16,19`.
    #[serde(with = "ranges")]
    sent: ByPartition,
    /// The offsets that are about to be redriven, in the same format.
    #[serde(with = "ranges", default)]
    claimed: ByPartition,
}

impl Entry {
    pub(super) fn new(topic: &str, topic_id: Uuid) -> Self {
        let (sent, claimed) = (ByPartition::new(), ByPartition::new());
        Self { topic: topic.to_owned(), topic_id: topic_id.to_string(), sent, claimed }
    }

    /// Replaces the claimed offsets.
    pub(super) fn claim(&mut self, offsets: impl Iterator<Item = (PartitionIndex, i64)>) {
        self.claimed.clear();
        offsets.for_each(|(partition, offset)| self.claimed.entry(partition).or_default().add(offset));
    }

    /// Withdraws the claims that were not granted, and returns whether there were any.
    pub(super) fn withdraw(&mut self, conflicts: &ClaimConflicts) -> bool {
        let claimed = std::mem::take(&mut self.claimed);
        let each = |(partition, offsets): (&PartitionIndex, &OffsetSet)| {
            let partition = *partition;
            offsets.iter().map(move |at| (partition, at)).collect::<Vec<_>>()
        };
        let all: Vec<_> = claimed.iter().flat_map(each).collect();
        let granted =
            all.iter().filter(|(partition, at)| conflicts.of(*partition, *at) == ClaimOutcome::Granted);
        let granted: Vec<_> = granted.copied().collect();
        self.claim(granted.iter().copied());
        granted.len() < all.len()
    }

    pub(super) fn add(&mut self, partition: PartitionIndex, first: i64, last: i64) {
        if first <= last {
            self.sent.entry(partition).or_default().add_range(first, last);
        }
    }

    pub(super) fn add_all(&mut self, partition: PartitionIndex, offsets: &OffsetSet) {
        self.sent.entry(partition).or_default().add_all(offsets);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Empties the entry, so that the writer can reuse it under a new key.
    pub(super) fn clear(&mut self) {
        self.sent.clear();
        self.claimed.clear();
    }
}

/// Ranges by partition as JSON.
mod ranges {
    use super::{ByPartition, OffsetSet, PartitionIndex};
    use highwater_core::sorted::SortedMap;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(offsets: &ByPartition, to: S) -> Result<S::Ok, S::Error> {
        let texts: SortedMap<i32, String> =
            offsets.iter().map(|(partition, offsets)| (partition.0, offsets.text())).collect();
        texts.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ByPartition, D::Error> {
        let texts = SortedMap::<i32, String>::deserialize(from)?;
        let read = |(partition, text): (i32, String)| {
            let mut offsets = OffsetSet::default();
            offsets.read(&text);
            (PartitionIndex(partition), offsets)
        };
        Ok(texts.into_iter().map(read).collect())
    }
}

/// The outcome of claiming a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ClaimOutcome {
    Granted,
    /// Another redrive claimed the record first, and may be sending it.
    Contended,
    /// The record has already been redriven.
    AlreadySent,
}

/// The offsets that an entry cannot claim, because they are already redriven or claimed.
#[derive(Clone, Debug, Default)]
pub(super) struct ClaimConflicts {
    sent: ByPartition,
    taken: ByPartition,
}

impl ClaimConflicts {
    pub(super) fn of(&self, partition: PartitionIndex, offset: i64) -> ClaimOutcome {
        let is_in =
            |offsets: &ByPartition| offsets.get(&partition).is_some_and(|offsets| offsets.contains(offset));
        match (is_in(&self.sent), is_in(&self.taken)) {
            (true, _) => ClaimOutcome::AlreadySent,
            (false, true) => ClaimOutcome::Contended,
            (false, false) => ClaimOutcome::Granted,
        }
    }
}

/// The redrive state of one dead-letter topic.
#[derive(Debug)]
pub(super) struct Ledger {
    topic: String,
    topic_id: String,
    sent: ByPartition,
    /// Claims by their entry, with the time of the last write.
    claims: SortedMap<Bytes, (ByPartition, Timestamp)>,
    /// The highest redriven offset of each partition, by entry. Empty for entries about an earlier topic of this name.
    entries: SortedMap<Bytes, SortedMap<PartitionIndex, i64>>,
}

impl Ledger {
    pub(super) fn new(topic: &str, topic_id: Uuid) -> Self {
        Self {
            topic: topic.to_owned(),
            topic_id: topic_id.to_string(),
            sent: ByPartition::new(),
            claims: SortedMap::new(),
            entries: SortedMap::new(),
        }
    }

    /// The redriven offsets.
    pub(super) const fn sent(&self) -> &ByPartition {
        &self.sent
    }

    /// Applies an entry, or removes it if `value` is a tombstone. Ignores values that do not parse.
    pub(super) fn apply(&mut self, key: Bytes, value: Option<&[u8]>, at: Timestamp) {
        self.claims.remove(&key);
        self.entries.remove(&key);
        let entry = value.and_then(|value| serde_json::from_slice::<Entry>(value).ok());
        let Some(entry) = entry.filter(|entry| entry.topic == self.topic) else { return };
        if entry.topic_id != self.topic_id {
            self.entries.insert(key, SortedMap::new());
            return;
        }
        let last = |(partition, offsets): (&PartitionIndex, &OffsetSet)| Some((*partition, offsets.last()?));
        self.entries.insert(key.clone(), entry.sent.iter().filter_map(last).collect());
        for (partition, offsets) in &entry.sent {
            self.sent.entry(*partition).or_default().add_all(offsets);
        }
        if !entry.claimed.is_empty() {
            self.claims.insert(key, (entry.claimed, at));
        }
    }

    /// Returns the conflicts for an entry written at `at`. Unexpired claims that are earlier in the log take
    /// precedence.
    pub(super) fn conflicts(&self, key: &Bytes, at: Timestamp) -> ClaimConflicts {
        let mut conflicts = ClaimConflicts { sent: self.sent.clone(), taken: ByPartition::new() };
        for (_, (claimed, _)) in self
            .claims
            .iter()
            .filter(|(other, (_, since))| *other != key && at.0 - since.0 < CLAIM_TIMEOUT_MS)
        {
            for (partition, offsets) in claimed {
                conflicts.taken.entry(*partition).or_default().add_all(offsets);
            }
        }
        conflicts
    }

    /// Returns the keys of the entries whose dead letters are all below the log start offsets in `starts`.
    pub(super) fn obsolete(&self, starts: &SortedMap<PartitionIndex, i64>) -> Vec<Bytes> {
        let is_gone = |(partition, last): (&PartitionIndex, &i64)| {
            starts.get(partition).is_some_and(|start| last < start)
        };
        let entries = self
            .entries
            .iter()
            .filter(|(key, last)| last.iter().all(is_gone) && !self.claims.contains_key(*key));
        entries.map(|(key, _)| key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionIndex = PartitionIndex(0);
    const TOPIC: Uuid = Uuid([7; 16]);

    /// Applies entries at intervals of half a second.
    struct Log {
        ledger: Ledger,
        at: i64,
    }

    impl Log {
        fn new() -> Self {
            Self { ledger: Ledger::new("dlq", TOPIC), at: 0 }
        }

        fn write(&mut self, key: &'static str, entry: &Entry) -> ClaimConflicts {
            self.at += 500;
            let (key, at) = (Bytes::from_static(key.as_bytes()), Timestamp(self.at));
            let conflicts = self.ledger.conflicts(&key, at);
            self.ledger.apply(key, Some(&serde_json::to_vec(entry).expect("JSON")), at);
            conflicts
        }
    }

    fn claiming(offsets: std::ops::Range<i64>) -> Entry {
        let mut entry = Entry::new("dlq", TOPIC);
        entry.claim(offsets.map(|at| (P, at)));
        entry
    }

    #[test]
    fn first_claim_wins_until_released_or_expired() {
        let mut log = Log::new();
        let (mut one, mut two) = (claiming(0..10), claiming(5..15));
        assert!(!one.clone().withdraw(&log.write("one", &one)), "there is no earlier claim");
        let conflicts = log.write("two", &two);
        assert_eq!(
            [4, 5, 10].map(|at| conflicts.of(P, at)),
            [ClaimOutcome::Contended, ClaimOutcome::Contended, ClaimOutcome::Granted]
        );
        assert!(two.withdraw(&conflicts));
        assert_eq!(two.claimed[&P].text(), "10-14");
        log.write("two", &two);
        assert!(!one.clone().withdraw(&log.write("one", &one)), "a renewal retains all claims");
        one.add(P, 0, 7);
        one.claim(std::iter::empty());
        log.write("one", &one);
        let conflicts = log.write("three", &claiming(0..20));
        assert_eq!(
            [7, 8, 10, 15].map(|at| conflicts.of(P, at)),
            [
                ClaimOutcome::AlreadySent,
                ClaimOutcome::Granted,
                ClaimOutcome::Contended,
                ClaimOutcome::Granted
            ]
        );
        log.at += CLAIM_TIMEOUT_MS;
        assert_eq!(
            log.write("four", &claiming(10..11)).of(P, 10),
            ClaimOutcome::Granted,
            "the other claims have expired"
        );
    }

    #[test]
    fn entries_become_obsolete_only_after_their_records_are_deleted() {
        let mut log = Log::new();
        let mut entry = Entry::new("dlq", TOPIC);
        entry.add(P, 3, 9);
        entry.add(PartitionIndex(1), 0, 0);
        log.write("a", &entry);
        let mut earlier = Entry::new("dlq", Uuid([1; 16]));
        earlier.add(P, 0, 100);
        log.write("b", &earlier);
        log.write("c", &Entry { topic: "others".to_owned(), ..earlier });
        assert_eq!(
            log.ledger.sent()[&P].text(),
            "3-9",
            "entries of a deleted topic of this name are ignored"
        );
        let obsolete = |log: &Log, starts: [i64; 2]| {
            log.ledger.obsolete(&[(P, starts[0]), (PartitionIndex(1), starts[1])].into())
        };
        assert_eq!(obsolete(&log, [10, 0]), ["b"]);
        assert_eq!(obsolete(&log, [10, 1]), ["a", "b"]);
        log.ledger.apply("b".into(), None, Timestamp(0));
        log.ledger.apply("x".into(), Some(b"{\"topic\":\"dlq\"}"), Timestamp(0));
        assert_eq!(obsolete(&log, [10, 1]), ["a"], "unrecognized entries are retained");
    }
}
