//! Compares the last value of each key in a compacted partition.
//!
//! The clusters compact independently, so a record that only one side has counts as a difference only if it is that
//! side's latest for its key and is not a tombstone. Only keys with one-sided records are tracked.

use bytes::Bytes;
use highwater_core::batch::{self, BatchContent, BatchHeader, TransactionMarker};
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::sorted::SortedMap;

/// The memory limit for one partition's keys. `KEY_BYTES` is the overhead per key.
const BYTES_MAX: usize = 256 << 20;
const KEY_BYTES: usize = 96;
/// The longest key prefix that messages display.
const SHOWN_BYTES_MAX: usize = 60;

/// Which clusters have a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Target,
    Source,
    Both,
}

/// Why keys cannot be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    Damaged,
    TooMany,
}

#[derive(Clone, Copy, Debug)]
struct Version {
    offset: Offset,
    side: Side,
    is_tombstone: bool,
}

type Key = Box<[u8]>;

/// The last committed record of a key in the target and in the source, in that order.
type Last = [Option<Version>; 2];

#[derive(Debug, Default)]
pub(super) struct Keys {
    last: SortedMap<Key, Last>,
    /// The records of transactions that have no marker yet.
    open: SortedMap<ProducerId, Vec<(Key, Version)>>,
    /// The number of records in `open` that only one side has.
    open_one_sided: usize,
    bytes: usize,
}

impl Keys {
    /// Tracks the records of a batch that `side` has.
    pub(super) fn take_batch(
        &mut self,
        header: &BatchHeader,
        bytes: &Bytes,
        side: Side,
    ) -> Result<(), Unreadable> {
        if header.attributes.is_control() {
            self.take_marker(header, bytes);
            return Ok(());
        }
        if side == Side::Both
            && self.last.is_empty()
            && self.open_one_sided == 0
            && !header.attributes.is_transactional()
        {
            return Ok(());
        }
        for record in batch::records(bytes).map_err(|_| Unreadable::Damaged)? {
            self.take(header, &record.map_err(|_| Unreadable::Damaged)?, side)?;
        }
        Ok(())
    }

    /// Tracks one record of a batch.
    pub(super) fn take(
        &mut self,
        header: &BatchHeader,
        record: &batch::Record,
        side: Side,
    ) -> Result<(), Unreadable> {
        let Some(key) = record.key.as_deref() else { return Ok(()) };
        let version = Version { offset: record.offset, side, is_tombstone: record.value.is_none() };
        if header.attributes.is_transactional() {
            self.bytes += KEY_BYTES + key.len();
            self.open_one_sided += usize::from(side != Side::Both);
            self.open.entry(header.producer_id).or_default().push((key.into(), version));
        } else {
            self.commit(key, version);
        }
        if self.bytes > BYTES_MAX { Err(Unreadable::TooMany) } else { Ok(()) }
    }

    fn take_marker(&mut self, header: &BatchHeader, bytes: &Bytes) {
        let BatchContent::Marker(marker, _) = BatchContent::from_batch(header, bytes) else { return };
        for (key, version) in self.open.remove(&header.producer_id).unwrap_or_default() {
            self.bytes -= KEY_BYTES + key.len();
            if marker == TransactionMarker::Commit {
                self.commit(&key, version);
            }
            self.open_one_sided -= usize::from(version.side != Side::Both);
        }
    }

    fn commit(&mut self, key: &[u8], version: Version) {
        // An open transaction may still commit an older record of this key.
        let may_matter = version.side != Side::Both || self.open_one_sided > 0;
        if may_matter && !self.last.contains_key(key) {
            self.bytes += KEY_BYTES + key.len();
            self.last.insert(key.into(), Last::default());
        }
        let Some(last) = self.last.get_mut(key) else { return };
        for (known, other_side) in last.iter_mut().zip([Side::Source, Side::Target]) {
            if version.side != other_side && known.is_none_or(|known| known.offset < version.offset) {
                *known = Some(version);
            }
        }
        if !differs(last) && self.open_one_sided == 0 && version.side == Side::Both {
            self.forget(key);
        }
    }

    /// Retains only the keys that differ. With `only_target`, ignores values that the target lacks, because its
    /// producers may have deleted them.
    pub(super) fn keep_differences(&mut self, only_target: bool) {
        self.last.retain(|_, last| differs(last) && (!only_target || value_at(last[0]).is_some()));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Stops tracking a key, for example because the source has a later record that is not copied yet.
    pub(super) fn forget(&mut self, key: &[u8]) {
        if self.last.remove(key).is_some() {
            self.bytes -= KEY_BYTES + key.len();
        }
    }

    /// The keys that differ, in a sentence.
    pub(super) fn difference(&self) -> Option<String> {
        let (key, last) = self.last.first_key_value()?;
        let describe = |version| {
            value_at(version).map_or("no value".to_owned(), |offset| format!("the value of offset {offset}"))
        };
        let key = String::from_utf8_lossy(&key[..key.len().min(SHOWN_BYTES_MAX)]);
        let others = match self.last.len() - 1 {
            0 => String::new(),
            more => format!(", and {more} more keys differ"),
        };
        Some(format!(
            "the key {key:?} has {} here and {} at the source{others}",
            describe(last[0]),
            describe(last[1])
        ))
    }
}

fn value_at(version: Option<Version>) -> Option<Offset> {
    version.filter(|it| !it.is_tombstone).map(|it| it.offset)
}

fn differs([local, remote]: &Last) -> bool {
    value_at(*local) != value_at(*remote)
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::{BatchBuilder, Codec, TransactionNumber, stamp};
    use highwater_core::ids::{LeaderEpoch, ProducerEpoch, Sequence};
    use highwater_core::time::Timestamp;

    /// Each word is a batch: its side (`<` target, `>` source, `=` both), then `v` for a value of the only key, `t` for
    /// a tombstone, `x` for a transactional value, or `C` and `A` for commit and abort markers.
    fn difference(log: &str) -> Option<String> {
        let (mut keys, producer) = (Keys::default(), (ProducerId(1), ProducerEpoch(0)));
        for (offset, word) in (0..).zip(log.split(' ')) {
            let (side, kind) = word.split_at(1);
            let number = TransactionNumber {
                coordinator_epoch: LeaderEpoch(0),
                number: TransactionNumber::UNNUMBERED,
            };
            let mut builder = BatchBuilder::new(Codec::None);
            if kind == "x" {
                builder = builder.idempotent(producer.0, producer.1, Sequence(0)).transactional();
            }
            builder.push(Timestamp(1), Some(b"ada"), (kind != "t").then_some(b"London"), &[]);
            let valid = match kind {
                "C" => TransactionMarker::Commit.batch(producer, number, Timestamp(1)),
                "A" => TransactionMarker::Abort.batch(producer, number, Timestamp(1)),
                _ => builder.build(),
            };
            let stamped = stamp(&valid, Offset(offset), LeaderEpoch(0), None);
            let side = [Side::Target, Side::Source, Side::Both]["<>=".find(side).unwrap()];
            keys.take_batch(&stamped.header, &[stamped.head(), stamped.rest()].concat().into(), side)
                .unwrap();
        }
        keys.keep_differences(false);
        keys.difference()
    }

    #[test]
    fn only_the_last_committed_value_of_a_key_counts() {
        for equal in ["=v", "<v =v", ">v =t", "<v <t", "=v <x =A", "<x =v =C", "<v =x =C", "=v <x"] {
            assert_eq!(difference(equal), None, "{equal}");
        }
        for different in ["<v", ">v", "<v >t", "<v =x =A", "<x <C", "=x <v =C"] {
            assert!(difference(different).is_some(), "{different}");
        }
        assert_eq!(
            difference("<v").unwrap(),
            "the key \"ada\" has the value of offset 0 here and no value at the source"
        );
    }
}
