//! Compares the last value of each key in a compacted partition.
//!
//! Each cluster's cleaner removes old records when it likes, so a record that only one side has is no difference by itself. It is
//! one if it is that side's last of its key, and no tombstone. Only keys with such a record are remembered.

use bytes::Bytes;
use highwater_core::batch::{self, BatchContent, BatchHeader, TransactionMarker};
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::sorted::SortedMap;

/// The most memory for one partition's keys, and what a key needs beside its bytes.
const BYTES_MAX: usize = 256 << 20;
const KEY_BYTES: usize = 96;
/// So much of a key is shown.
const SHOWN_BYTES_MAX: usize = 60;

/// Which clusters have a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Ours,
    Theirs,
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

/// The last committed record of a key: here, and at the source.
type Last = [Option<Version>; 2];

#[derive(Debug, Default)]
pub(super) struct Keys {
    last: SortedMap<Key, Last>,
    /// The records of transactions that have no marker yet.
    open: SortedMap<ProducerId, Vec<(Key, Version)>>,
    /// How many of those only one side has.
    open_one_sided: usize,
    bytes: usize,
}

impl Keys {
    /// Takes a batch that one side has, or both.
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

    /// Takes one record of a batch.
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
        for (known, other_side) in last.iter_mut().zip([Side::Theirs, Side::Ours]) {
            if version.side != other_side && known.is_none_or(|known| known.offset < version.offset) {
                *known = Some(version);
            }
        }
        if !differs(last) && self.open_one_sided == 0 && version.side == Side::Both {
            self.forget(key);
        }
    }

    /// Ends the comparison. With `only_ours`, a value that the copy lacks is no difference: its own producers may have deleted it.
    pub(super) fn keep_differences(&mut self, only_ours: bool) {
        self.last.retain(|_, last| differs(last) && (!only_ours || value_at(last[0]).is_some()));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// The source has a later record of this key, which the copy has yet to get.
    pub(super) fn forget(&mut self, key: &[u8]) {
        if self.last.remove(key).is_some() {
            self.bytes -= KEY_BYTES + key.len();
        }
    }

    /// The keys that differ, in a sentence.
    pub(super) fn difference(&self) -> Option<String> {
        let (key, last) = self.last.first_key_value()?;
        let told = |version| {
            value_at(version).map_or("no value".to_owned(), |offset| format!("the value of offset {offset}"))
        };
        let key = String::from_utf8_lossy(&key[..key.len().min(SHOWN_BYTES_MAX)]);
        let others = match self.last.len() - 1 {
            0 => String::new(),
            more => format!(", and {more} more keys differ"),
        };
        Some(format!(
            "the key {key:?} has {} here and {} at the source{others}",
            told(last[0]),
            told(last[1])
        ))
    }
}

fn value_at(version: Option<Version>) -> Option<Offset> {
    version.filter(|it| !it.is_tombstone).map(|it| it.offset)
}

fn differs([ours, theirs]: &Last) -> bool {
    value_at(*ours) != value_at(*theirs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::{BatchBuilder, Codec, TransactionNumber, stamp};
    use highwater_core::ids::{LeaderEpoch, ProducerEpoch, Sequence};
    use highwater_core::time::Timestamp;

    /// Each word is a batch: its side (`<` ours, `>` theirs, `=` both), and then `v` for a value of the one key, `t` for a
    /// tombstone, `x` for a value in a transaction, or `C` and `A` for that one's markers.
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
            let side = [Side::Ours, Side::Theirs, Side::Both]["<>=".find(side).unwrap()];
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
