//! What must be left of a compacted topic (O36): of each key its newest write, unless that was a tombstone.

use bytes::Bytes;
use highwater_core::sorted::{SortedMap, SortedSet};

/// A record as a reader found it: key and value.
pub type Found = (Bytes, Option<Bytes>);

/// What was written to one partition, by key. Each key has one writer, which numbers all its writes.
#[derive(Debug, Default)]
pub struct KeptRecords {
    keys: SortedMap<Bytes, Writes>,
}

#[derive(Debug, Default)]
struct Writes {
    /// Writes that delete the key, acknowledged or not.
    tombstones: SortedSet<u64>,
    /// Acknowledged writes, by offset.
    acked: SortedMap<i64, u64>,
}

impl KeptRecords {
    /// A tombstone is about to be sent.
    pub fn sends_tombstone(&mut self, key: &Bytes, number: u64) {
        self.keys.entry(key.clone()).or_default().tombstones.insert(number);
    }

    /// A write was acknowledged by all replicas.
    pub fn acknowledged(&mut self, key: &Bytes, number: u64, offset: i64) {
        self.keys.entry(key.clone()).or_default().acked.insert(offset, number);
    }

    /// A power cut took everything from `end` on, as the policy allows.
    pub fn lose_from(&mut self, end: i64) {
        self.keys.values_mut().for_each(|writes| drop(writes.acked.split_off(&end)));
    }

    /// Compares the whole partition, by offset, with what was written. `number` tells which write a value is of.
    pub fn judge(
        &self,
        found: &SortedMap<i64, Found>,
        number: impl Fn(&Bytes) -> Option<u64>,
    ) -> Result<(), String> {
        let mut newest: SortedMap<&Bytes, Option<u64>> = SortedMap::new();
        let mut last: SortedMap<&Bytes, u64> = SortedMap::new();
        for (offset, (key, value)) in found {
            let written = value.as_ref().map(|value| number(value).ok_or("a value that nobody wrote"));
            let written = written.transpose().map_err(|why| format!("offset {offset} has {why}"))?;
            if let Some(written) = written
                && let Some(before) = last.insert(key, written)
                && before >= written
            {
                return Err(format!(
                    "key {key:?}: write {written} at offset {offset} follows write {before}"
                ));
            }
            newest.insert(key, written);
        }
        self.keys.iter().try_for_each(|(key, writes)| writes.judge(key, newest.get(key).copied().flatten()))
    }

    /// How many writes were acknowledged.
    pub fn acked(&self) -> usize {
        self.keys.values().map(|writes| writes.acked.len()).sum()
    }
}

impl Writes {
    /// `newest` is the write whose value the key has, if it has one.
    fn judge(&self, key: &Bytes, newest: Option<u64>) -> Result<(), String> {
        let Some(acked) = self.acked.values().max() else { return Ok(()) };
        let is_kept = newest.is_some_and(|newest| newest >= *acked);
        // A tombstone that was sent later may have been stored without an answer.
        let is_deleted = newest.is_none() && self.tombstones.range(acked..).next().is_some();
        if is_kept || is_deleted {
            return Ok(());
        }
        let there = newest.map_or_else(|| "nothing".to_owned(), |newest| format!("write {newest}"));
        Err(format!("key {key:?}: write {acked} was acknowledged, and {there} is left"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(records: &[(i64, Option<u64>)]) -> SortedMap<i64, Found> {
        let key = Bytes::from_static(b"k");
        let value = |number: u64| Bytes::from(number.to_string());
        records.iter().map(|(offset, number)| (*offset, (key.clone(), number.map(value)))).collect()
    }

    fn judge(kept: &KeptRecords, records: &[(i64, Option<u64>)]) -> Result<(), String> {
        let number = |value: &Bytes| std::str::from_utf8(value).ok()?.parse().ok();
        kept.judge(&found(records), number)
    }

    #[test]
    fn the_newest_write_of_a_key_stays() {
        let mut kept = KeptRecords::default();
        let key = Bytes::from_static(b"k");
        kept.acknowledged(&key, 1, 10);
        kept.acknowledged(&key, 3, 12);
        assert_eq!(judge(&kept, &[(10, Some(1)), (12, Some(3))]), Ok(()));
        assert_eq!(judge(&kept, &[(12, Some(3)), (13, Some(4))]), Ok(()), "one without an answer is there");
        assert!(judge(&kept, &[(10, Some(1))]).unwrap_err().contains("write 3 was acknowledged"));
        assert!(judge(&kept, &[]).is_err(), "nobody has deleted the key");
        assert!(judge(&kept, &[(9, Some(3)), (12, Some(1))]).unwrap_err().contains("follows"));
    }

    #[test]
    fn a_tombstone_deletes_what_is_before_it() {
        let mut kept = KeptRecords::default();
        let key = Bytes::from_static(b"k");
        kept.acknowledged(&key, 1, 10);
        kept.sends_tombstone(&key, 2);
        assert_eq!(judge(&kept, &[]), Ok(()), "it was stored, cleaned and removed");
        kept.acknowledged(&key, 2, 11);
        assert_eq!(judge(&kept, &[(11, None)]), Ok(()));
        assert!(judge(&kept, &[(10, Some(1))]).is_err(), "the value is back");
        kept.lose_from(11);
        assert_eq!(judge(&kept, &[(10, Some(1))]), Ok(()), "the tombstone was lost as it may be");
    }
}
