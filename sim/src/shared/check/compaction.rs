//! The oracle for compacted topics (O36): the log must retain the newest write of each key, unless that write
//! is a tombstone.

use bytes::Bytes;
use highwater_core::sorted::{SortedMap, SortedSet};

/// The key and value of a record that a consumer read. A `None` value is a tombstone.
pub type KeyValue = (Bytes, Option<Bytes>);

/// The history of writes to one compacted partition, by key. Each key has a single writer, which numbers its
/// writes in increasing order.
#[derive(Debug, Default)]
pub struct CompactionHistory {
    keys: SortedMap<Bytes, KeyWrites>,
}

/// The history of writes to one key. A write is identified by the number that its writer gave it.
#[derive(Debug, Default)]
struct KeyWrites {
    /// The sequence numbers, assigned by the writing client, of the writes that delete the key, whether
    /// acknowledged or not.
    tombstones: SortedSet<u64>,
    /// The sequence numbers, assigned by the writing client, of the key's acknowledged writes, by offset.
    acked: SortedMap<i64, u64>,
}

impl CompactionHistory {
    /// Records that a client is about to send a tombstone for `key`. `number` is the sequence number that the
    /// client gave this write.
    pub fn record_tombstone_sent(&mut self, key: &Bytes, number: u64) {
        self.keys.entry(key.clone()).or_default().tombstones.insert(number);
    }

    /// Records that a write of `key` was acknowledged with acks=all at `offset`. `number` is the sequence
    /// number that the client gave this write.
    pub fn record_ack(&mut self, key: &Bytes, number: u64, offset: i64) {
        self.keys.entry(key.clone()).or_default().acked.insert(offset, number);
    }

    /// Forgets the acknowledged writes at offsets from `end` on. Called after a power loss in which the
    /// durability settings allow those records to be lost.
    pub fn discard_acks_from(&mut self, end: i64) {
        self.keys.values_mut().for_each(|writes| drop(writes.acked.split_off(&end)));
    }

    /// Checks a compacted partition's complete contents, `records` by offset: each key's values must be in the
    /// order written, and each key's last acknowledged write must be retained, overwritten or deleted. `number`
    /// extracts the write's sequence number from a record value.
    pub fn check(
        &self,
        records: &SortedMap<i64, KeyValue>,
        number: impl Fn(&Bytes) -> Option<u64>,
    ) -> Result<(), String> {
        let mut newest: SortedMap<&Bytes, Option<u64>> = SortedMap::new();
        let mut last: SortedMap<&Bytes, u64> = SortedMap::new();
        for (offset, (key, value)) in records {
            let written = value.as_ref().map(|value| number(value).ok_or("a value that no client wrote"));
            let written = written.transpose().map_err(|reason| format!("offset {offset} has {reason}"))?;
            if let Some(written) = written
                && let Some(previous) = last.insert(key, written)
                && previous >= written
            {
                return Err(format!(
                    "key {key:?}: write {written} at offset {offset} follows write {previous}"
                ));
            }
            newest.insert(key, written);
        }
        self.keys.iter().try_for_each(|(key, writes)| writes.check(key, newest.get(key).copied().flatten()))
    }

    /// Returns the number of acknowledged writes.
    pub fn acked_count(&self) -> usize {
        self.keys.values().map(|writes| writes.acked.len()).sum()
    }
}

impl KeyWrites {
    /// Checks that the key's last acknowledged write is retained, overwritten or deleted. `newest` is the
    /// client-assigned sequence number of the key's current value in the log, or `None` if the key has no
    /// value.
    fn check(&self, key: &Bytes, newest: Option<u64>) -> Result<(), String> {
        let Some(acked) = self.acked.values().max() else { return Ok(()) };
        let is_retained = newest.is_some_and(|newest| newest >= *acked);
        // A later tombstone may have been stored even though the client received no response.
        let is_deleted = newest.is_none() && self.tombstones.range(acked..).next().is_some();
        if is_retained || is_deleted {
            return Ok(());
        }
        let remaining = newest.map_or_else(|| "nothing".to_owned(), |newest| format!("write {newest}"));
        Err(format!("key {key:?}: write {acked} was acknowledged, but the log contains {remaining}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition_records(records: &[(i64, Option<u64>)]) -> SortedMap<i64, KeyValue> {
        let key = Bytes::from_static(b"k");
        let value = |number: u64| Bytes::from(number.to_string());
        records.iter().map(|(offset, number)| (*offset, (key.clone(), number.map(value)))).collect()
    }

    fn check(history: &CompactionHistory, records: &[(i64, Option<u64>)]) -> Result<(), String> {
        let number = |value: &Bytes| std::str::from_utf8(value).ok()?.parse().ok();
        history.check(&partition_records(records), number)
    }

    #[test]
    fn newest_write_of_each_key_must_be_retained() {
        let mut history = CompactionHistory::default();
        let key = Bytes::from_static(b"k");
        history.record_ack(&key, 1, 10);
        history.record_ack(&key, 3, 12);
        assert_eq!(check(&history, &[(10, Some(1)), (12, Some(3))]), Ok(()));
        assert_eq!(
            check(&history, &[(12, Some(3)), (13, Some(4))]),
            Ok(()),
            "a write without a response may be stored"
        );
        assert!(check(&history, &[(10, Some(1))]).unwrap_err().contains("write 3 was acknowledged"));
        assert!(check(&history, &[]).is_err(), "no client deleted the key");
        assert!(check(&history, &[(9, Some(3)), (12, Some(1))]).unwrap_err().contains("follows"));
    }

    #[test]
    fn tombstone_deletes_earlier_writes() {
        let mut history = CompactionHistory::default();
        let key = Bytes::from_static(b"k");
        history.record_ack(&key, 1, 10);
        history.record_tombstone_sent(&key, 2);
        assert_eq!(check(&history, &[]), Ok(()), "the tombstone was stored, compacted and removed");
        history.record_ack(&key, 2, 11);
        assert_eq!(check(&history, &[(11, None)]), Ok(()));
        assert!(check(&history, &[(10, Some(1))]).is_err(), "the deleted value reappeared");
        history.discard_acks_from(11);
        assert_eq!(check(&history, &[(10, Some(1))]), Ok(()), "losing the tombstone was allowed");
    }
}
