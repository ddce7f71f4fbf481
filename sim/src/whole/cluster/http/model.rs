//! What the HTTP clients have sent and received, and the oracles that compare it with the log.
//!
//! - O115: an acknowledged record is stored at its offset. No record is stored twice, or after a refusal.
//! - O116: a group with manual commits has received every record below its committed offsets.
//! - O117: a stream has every record once and in order, or reports the gap. It reports no gap without a cause.
//! - O118: a bound token reads and writes only its key.
//! - O119: a user neither reads nor writes records that are sent after all nodes have applied a denial.

use super::client::Identity;
use super::{GUEST, PARTITIONS};
use crate::whole::history::OracleViolation;
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::Deserialize;
use std::fmt::Display;

/// The number of a record in the order of sending. It is also the record's value.
pub(super) type RecordId = usize;

/// The records of each partition, indexed by offset.
pub(super) type TopicLog = [Vec<RecordId>; PARTITIONS];

pub(super) type Verdict = Result<(), OracleViolation>;

pub(super) fn violation(oracle: &'static str, description: impl Display) -> Verdict {
    Err(OracleViolation { oracle, description: description.to_string() })
}

/// What a response has reported about one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Unknown,
    Refused,
    Stored { partition: usize, offset: usize },
}

/// A record as polls and streams return it.
#[derive(Debug, Deserialize)]
pub(super) struct ReceivedRecord {
    pub(super) partition: usize,
    pub(super) offset: usize,
    key: String,
    value: RecordId,
}

/// The data of a `gap` event.
#[derive(Debug, Deserialize)]
pub(super) struct Gap {
    partition: usize,
    from: usize,
    to: usize,
}

#[derive(Debug)]
struct SentRecord {
    sender: Identity,
    key: &'static str,
    outcome: WriteOutcome,
}

/// The copy of the topic that a client has built from the events of its stream, over all its connections.
pub(super) struct StreamView {
    reader: Identity,
    key: Option<&'static str>,
    /// The offset and id of each record, by partition.
    records: [Vec<(usize, RecordId)>; PARTITIONS],
    /// For each partition, the offset at which the last gap has continued the stream. A restored log can reuse a
    /// leader epoch, so the records before that offset may differ too.
    checked_from: [usize; PARTITIONS],
    /// Whether the driver keeps the client from reconnecting.
    pub(super) is_offline: bool,
}

#[derive(Default)]
pub(super) struct HttpModel {
    /// Indexed by [`RecordId`].
    sent: Vec<SentRecord>,
    /// The records that any member of a group has received, by group.
    polled: SortedMap<&'static str, Vec<ReceivedRecord>>,
    pub(super) streams: Vec<StreamView>,
    /// The first record that [`GUEST`] may neither write nor read.
    guest_banned_from: Option<RecordId>,
    is_rolled_back: bool,
}

impl HttpModel {
    pub(super) fn register_write(&mut self, sender: Identity, key: &'static str) -> RecordId {
        self.sent.push(SentRecord { sender, key, outcome: WriteOutcome::Unknown });
        self.sent.len() - 1
    }

    pub(super) fn record_outcome(&mut self, id: RecordId, outcome: WriteOutcome) {
        self.sent[id].outcome = outcome;
    }

    pub(super) fn record_polled(&mut self, group: &'static str, record: ReceivedRecord) {
        self.polled.entry(group).or_default().push(record);
    }

    pub(super) const fn ban_guest(&mut self) {
        self.guest_banned_from = Some(self.sent.len());
    }

    /// Returns the id that the next record will get.
    pub(super) const fn next_id(&self) -> RecordId {
        self.sent.len()
    }

    /// Allows the loss of the records sent so far from `first_lost` on, and allows streams to report gaps.
    pub(super) fn roll_back(&mut self, first_lost: RecordId) {
        self.sent[first_lost..].iter_mut().for_each(|record| record.outcome = WriteOutcome::Unknown);
        self.is_rolled_back = true;
    }

    /// Returns the index of the new stream.
    pub(super) fn register_stream(&mut self, reader: Identity, key: Option<&'static str>) -> usize {
        let key = key.or(reader.bound_key);
        self.streams.push(StreamView {
            reader,
            key,
            records: Default::default(),
            checked_from: [0; PARTITIONS],
            is_offline: false,
        });
        self.streams.len() - 1
    }

    pub(super) fn record_streamed(&mut self, stream: usize, record: &ReceivedRecord) -> Verdict {
        if self.sent.get(record.value).is_none_or(|sent| sent.key != record.key) {
            return violation("O117", format_args!("nobody has sent {record:?}"));
        }
        self.check_access(self.streams[stream].reader, record.value)?;
        let records = &mut self.streams[stream].records[record.partition];
        if let Some((previous, _)) = records.last().filter(|(previous, _)| *previous >= record.offset) {
            return violation("O117", format_args!("{record:?} follows offset {previous} without a gap"));
        }
        records.push((record.offset, record.value));
        Ok(())
    }

    /// Restarts the stream's view of a partition at the offset at which the stream continues.
    pub(super) fn record_gap(&mut self, stream: usize, gap: &Gap) -> Verdict {
        if !self.is_rolled_back {
            return violation("O117", format_args!("{gap:?}, although the log has lost nothing"));
        }
        if gap.to > gap.from {
            return violation("O117", format_args!("{gap:?} skips records, although none were deleted"));
        }
        self.streams[stream].records[gap.partition].clear();
        self.streams[stream].checked_from[gap.partition] = gap.to;
        Ok(())
    }

    pub(super) fn record_reset(&mut self, stream: usize) -> Verdict {
        (0..PARTITIONS).try_for_each(|partition| self.record_gap(stream, &Gap { partition, from: 0, to: 0 }))
    }

    /// O118, O119: checks that `identity` was allowed to read or write the record `id`.
    fn check_access(&self, identity: Identity, id: RecordId) -> Verdict {
        let key = self.sent[id].key;
        if identity.bound_key.is_some_and(|bound_key| bound_key != key) {
            return violation("O118", format_args!("{identity:?} has accessed record {id} of the key {key}"));
        }
        if identity == GUEST && self.guest_banned_from.is_some_and(|first| id >= first) {
            return violation("O119", format_args!("the guest has accessed record {id} after its ban"));
        }
        Ok(())
    }

    /// O115: compares the producers' responses with `log`, which must have been read after the last response.
    pub(super) fn check_writes(&self, log: &TopicLog) -> Verdict {
        let mut stored = SortedSet::new();
        for &id in log.iter().flatten() {
            let Some(sent) = self.sent.get(id).filter(|sent| sent.outcome != WriteOutcome::Refused) else {
                return violation(
                    "O115",
                    format_args!("record {id} is stored, but was refused or never sent"),
                );
            };
            if !stored.insert(id) {
                return violation("O115", format_args!("record {id} is stored twice: {sent:?}"));
            }
            self.check_access(sent.sender, id)?;
        }
        for (id, sent) in self.sent.iter().enumerate() {
            if let WriteOutcome::Stored { partition, offset } = sent.outcome
                && log[partition].get(offset) != Some(&id)
            {
                return violation("O115", format_args!("record {id} is not at its offset: {sent:?}"));
            }
        }
        Ok(())
    }

    /// O116: checks one committed offset of `group`.
    pub(super) fn check_commit(&self, group: &str, partition: usize, committed: usize) -> Verdict {
        let polled = self.polled.get(group).into_iter().flatten();
        let received =
            SortedSet::from_iter(polled.filter(|it| it.partition == partition).map(|it| it.offset));
        let Some(missing) = (0..committed).find(|offset| !received.contains(offset)) else { return Ok(()) };
        violation(
            "O116",
            format_args!(
                "group {group} has committed {committed} in partition {partition} without offset {missing}"
            ),
        )
    }

    /// O116: checks that the polls have returned the records that `log` has at their offsets.
    pub(super) fn check_polled(&self, log: &TopicLog) -> Verdict {
        match self.polled.values().flatten().find(|it| log[it.partition].get(it.offset) != Some(&it.value)) {
            Some(record) => {
                violation("O116", format_args!("a poll has returned {record:?}, which is not stored"))
            }
            None => Ok(()),
        }
    }

    /// O117: checks that each stream has exactly its records of `log`. Also fails while a stream is catching up.
    pub(super) fn check_streams(&self, log: &TopicLog) -> Verdict {
        for (index, stream) in self.streams.iter().enumerate().filter(|(_, stream)| stream.reader != GUEST) {
            for (partition, received) in stream.records.iter().enumerate() {
                let mut stored = Vec::from_iter(
                    log[partition].iter().copied().enumerate().skip(stream.checked_from[partition]),
                );
                stored.retain(|(_, id)| stream.key.is_none_or(|key| key == self.sent[*id].key));
                if *received != stored {
                    let common =
                        received.iter().zip(&stored).take_while(|(left, right)| left == right).count();
                    let description = format!(
                        "stream-{index} has (offset, record) {:?} where partition {partition} has {:?}",
                        received.get(common),
                        stored.get(common)
                    );
                    return violation("O117", description);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
