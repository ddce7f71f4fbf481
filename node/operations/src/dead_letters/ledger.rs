//! What the entries of all redrives say together, in the order in which they were written. No input or output.

use super::sent::Sent;
use bytes::Bytes;
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::Uuid;
use serde::{Deserialize, Serialize};

/// How long a claim holds that is not renewed.
pub(super) const CLAIM_MS: i64 = 10_000;

type ByPartition = SortedMap<PartitionIndex, Sent>;

/// What one redrive says of its letters. Each write replaces the one before.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) topic: String,
    /// A topic that was made anew has other letters.
    topic_id: String,
    /// Offsets by partition, such as `0-16,19`.
    #[serde(with = "ranges")]
    sent: ByPartition,
    /// The same of those that are about to be sent.
    #[serde(with = "ranges", default)]
    claimed: ByPartition,
}

impl Entry {
    pub(super) fn new(topic: &str, topic_id: Uuid) -> Self {
        let (sent, claimed) = (ByPartition::new(), ByPartition::new());
        Self { topic: topic.to_owned(), topic_id: topic_id.to_string(), sent, claimed }
    }

    /// Claims these letters, and no others any more.
    pub(super) fn claim(&mut self, letters: impl Iterator<Item = (PartitionIndex, i64)>) {
        self.claimed.clear();
        letters.for_each(|(partition, offset)| self.claimed.entry(partition).or_default().add(offset));
    }

    /// Gives up the claims that do not hold. Whether there were any.
    pub(super) fn withdraw(&mut self, standing: &Standing) -> bool {
        let claimed = std::mem::take(&mut self.claimed);
        let each = |(partition, letters): (&PartitionIndex, &Sent)| {
            let partition = *partition;
            letters.iter().map(move |at| (partition, at)).collect::<Vec<_>>()
        };
        let all: Vec<_> = claimed.iter().flat_map(each).collect();
        let holds = all.iter().filter(|(partition, at)| standing.of(*partition, *at) == Claim::Holds);
        let holds: Vec<_> = holds.copied().collect();
        self.claim(holds.iter().copied());
        holds.len() < all.len()
    }

    pub(super) fn add(&mut self, partition: PartitionIndex, first: i64, last: i64) {
        if first <= last {
            self.sent.entry(partition).or_default().add_range(first, last);
        }
    }

    pub(super) fn add_all(&mut self, partition: PartitionIndex, letters: &Sent) {
        self.sent.entry(partition).or_default().add_all(letters);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Begins anew, under another key.
    pub(super) fn clear(&mut self) {
        self.sent.clear();
        self.claimed.clear();
    }
}

/// Ranges by partition as JSON.
mod ranges {
    use super::{ByPartition, PartitionIndex, Sent};
    use highwater_core::sorted::SortedMap;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(letters: &ByPartition, to: S) -> Result<S::Ok, S::Error> {
        let texts: SortedMap<i32, String> =
            letters.iter().map(|(partition, letters)| (partition.0, letters.text())).collect();
        texts.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ByPartition, D::Error> {
        let texts = SortedMap::<i32, String>::deserialize(from)?;
        let read = |(partition, text): (i32, String)| {
            let mut letters = Sent::default();
            letters.read(&text);
            (PartitionIndex(partition), letters)
        };
        Ok(texts.into_iter().map(read).collect())
    }
}

/// How the claim of a letter stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    Holds,
    /// Another redrive was first, and may be at it.
    IsTaken,
    /// It was sent back before.
    IsSent,
}

/// How the claims of an entry stand.
#[derive(Clone, Debug, Default)]
pub(super) struct Standing {
    sent: ByPartition,
    taken: ByPartition,
}

impl Standing {
    pub(super) fn of(&self, partition: PartitionIndex, offset: i64) -> Claim {
        let is_in =
            |letters: &ByPartition| letters.get(&partition).is_some_and(|letters| letters.has(offset));
        match (is_in(&self.sent), is_in(&self.taken)) {
            (true, _) => Claim::IsSent,
            (false, true) => Claim::IsTaken,
            (false, false) => Claim::Holds,
        }
    }
}

/// What is known of the letters of one topic.
#[derive(Debug)]
pub(super) struct Ledger {
    topic: String,
    topic_id: String,
    sent: ByPartition,
    /// Claims by their entry, with the time of the last write.
    claims: SortedMap<Bytes, (ByPartition, Timestamp)>,
    /// The last letter of each partition that an entry names. Entries about an earlier topic of this name have none.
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

    /// Which letters were sent back.
    pub(super) const fn sent(&self) -> &ByPartition {
        &self.sent
    }

    /// Takes note of an entry; without a value it is removed. What cannot be read is not ours.
    pub(super) fn apply(&mut self, key: Bytes, value: Option<&[u8]>, at: Timestamp) {
        self.claims.remove(&key);
        self.entries.remove(&key);
        let entry = value.and_then(|value| serde_json::from_slice::<Entry>(value).ok());
        let Some(entry) = entry.filter(|entry| entry.topic == self.topic) else { return };
        if entry.topic_id != self.topic_id {
            self.entries.insert(key, SortedMap::new());
            return;
        }
        let last = |(partition, letters): (&PartitionIndex, &Sent)| Some((*partition, letters.last()?));
        self.entries.insert(key.clone(), entry.sent.iter().filter_map(last).collect());
        for (partition, letters) in &entry.sent {
            self.sent.entry(*partition).or_default().add_all(letters);
        }
        if !entry.claimed.is_empty() {
            self.claims.insert(key, (entry.claimed, at));
        }
    }

    /// How claims stand that are written at this moment: before those that follow, and behind all that is known here.
    pub(super) fn standing(&self, key: &Bytes, at: Timestamp) -> Standing {
        let mut standing = Standing { sent: self.sent.clone(), taken: ByPartition::new() };
        for (_, (claimed, _)) in
            self.claims.iter().filter(|(other, (_, since))| *other != key && at.0 - since.0 < CLAIM_MS)
        {
            for (partition, letters) in claimed {
                standing.taken.entry(*partition).or_default().add_all(letters);
            }
        }
        standing
    }

    /// Entries whose letters are all gone, given the first offsets that are still there.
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

    /// Entries as they come, each half a second after the one before.
    struct Log {
        ledger: Ledger,
        at: i64,
    }

    impl Log {
        fn new() -> Self {
            Self { ledger: Ledger::new("dlq", TOPIC), at: 0 }
        }

        fn write(&mut self, key: &'static str, entry: &Entry) -> Standing {
            self.at += 500;
            let (key, at) = (Bytes::from_static(key.as_bytes()), Timestamp(self.at));
            let standing = self.ledger.standing(&key, at);
            self.ledger.apply(key, Some(&serde_json::to_vec(entry).expect("JSON")), at);
            standing
        }
    }

    fn claiming(letters: std::ops::Range<i64>) -> Entry {
        let mut entry = Entry::new("dlq", TOPIC);
        entry.claim(letters.map(|at| (P, at)));
        entry
    }

    #[test]
    fn the_first_claim_holds_until_it_is_settled_or_runs_out() {
        let mut log = Log::new();
        let (mut one, mut two) = (claiming(0..10), claiming(5..15));
        assert!(!one.clone().withdraw(&log.write("one", &one)), "nobody was before it");
        let standing = log.write("two", &two);
        assert_eq!([4, 5, 10].map(|at| standing.of(P, at)), [Claim::IsTaken, Claim::IsTaken, Claim::Holds]);
        assert!(two.withdraw(&standing));
        assert_eq!(two.claimed[&P].text(), "10-14");
        log.write("two", &two);
        assert!(!one.clone().withdraw(&log.write("one", &one)), "a renewal takes nothing from it");
        one.add(P, 0, 7);
        one.claim(std::iter::empty());
        log.write("one", &one);
        let standing = log.write("three", &claiming(0..20));
        assert_eq!(
            [7, 8, 10, 15].map(|at| standing.of(P, at)),
            [Claim::IsSent, Claim::Holds, Claim::IsTaken, Claim::Holds]
        );
        log.at += CLAIM_MS;
        assert_eq!(log.write("four", &claiming(10..11)).of(P, 10), Claim::Holds, "the others are silent");
    }

    #[test]
    fn entries_are_removed_with_their_letters_and_not_before() {
        let mut log = Log::new();
        let mut entry = Entry::new("dlq", TOPIC);
        entry.add(P, 3, 9);
        entry.add(PartitionIndex(1), 0, 0);
        log.write("a", &entry);
        let mut earlier = Entry::new("dlq", Uuid([1; 16]));
        earlier.add(P, 0, 100);
        log.write("b", &earlier);
        log.write("c", &Entry { topic: "others".to_owned(), ..earlier });
        assert_eq!(log.ledger.sent()[&P].text(), "3-9", "an earlier topic of this name had other letters");
        let obsolete = |log: &Log, starts: [i64; 2]| {
            log.ledger.obsolete(&[(P, starts[0]), (PartitionIndex(1), starts[1])].into())
        };
        assert_eq!(obsolete(&log, [10, 0]), ["b"]);
        assert_eq!(obsolete(&log, [10, 1]), ["a", "b"]);
        log.ledger.apply("b".into(), None, Timestamp(0));
        log.ledger.apply("x".into(), Some(b"{\"topic\":\"dlq\"}"), Timestamp(0));
        assert_eq!(obsolete(&log, [10, 1]), ["a"], "what is not ours stays");
    }
}
