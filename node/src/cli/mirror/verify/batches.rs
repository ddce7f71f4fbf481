//! Compares one partition batch by batch. Only the leader epoch may differ, and what a cleaner has removed on one side.

use super::Both;
use crate::cli::mirror::reading;
use bytes::Bytes;
use highwater_core::batch::{self, BatchHeader, HEADER_BYTES};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::replica::PROMOTED_EPOCH_MIN;
use highwater_mirror_link::source::Source;
use indicatif::ProgressBar;
use serde::Serialize;
use std::cmp::Ordering;
use std::collections::VecDeque;

const FETCH_BYTES: i32 = 2 << 20;

/// A partition of both clusters, and the offsets that they should have alike.
pub(super) struct Pair {
    pub(super) lane: Lane,
    pub(super) from: Offset,
    pub(super) to: Offset,
    pub(super) our_end: Offset,
    pub(super) source_end: Offset,
    pub(super) is_compacted: bool,
    /// Whether batches of our own producers may lie before `to`. The copy then ends at the first of them.
    pub(super) ends_at_promotion: bool,
    /// Whether the offsets of groups follow the source here.
    pub(super) has_group_offsets: bool,
}

/// What was found alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    pub(super) batches: u64,
    /// Without the markers of transactions.
    pub(super) records: u64,
    /// The records of a compacted topic that only one cluster still has.
    pub(super) compacted_away: u64,
}

pub(super) struct Outcome {
    pub(super) counts: Counts,
    /// Where the copy ends.
    pub(super) end: Offset,
    /// The first difference.
    pub(super) difference: Option<String>,
}

#[derive(Clone)]
struct Batch {
    header: BatchHeader,
    bytes: Bytes,
}

/// The batches of one cluster, in order.
struct Reader<'a> {
    cluster: &'a Source,
    lane: &'a Lane,
    /// Which cluster it is, for messages.
    side: &'static str,
    next: Offset,
    end: Offset,
    fetched: VecDeque<Batch>,
}

impl Pair {
    pub(super) fn offsets(&self) -> u64 {
        self.to.max(self.from).0.abs_diff(self.from.0)
    }
}

impl Counts {
    pub(super) fn add(&mut self, other: Self) {
        self.batches += other.batches;
        self.records += other.records;
        self.compacted_away += other.compacted_away;
    }
}

impl Batch {
    fn records(&self) -> u64 {
        if self.header.attributes.is_control() { 0 } else { self.header.record_count.unsigned_abs().into() }
    }
}

impl Reader<'_> {
    /// The next batch that has an offset from `floor` on. Raises `floor` if retention has deleted it meanwhile.
    async fn peek(&mut self, floor: &mut Offset) -> Result<Option<Batch>, String> {
        loop {
            self.fetched.retain(|batch| batch.header.next_offset() > *floor);
            self.next = self.next.max(*floor);
            if !self.fetched.is_empty() || self.next >= self.end {
                return Ok(self.fetched.front().filter(|batch| batch.header.base_offset < self.end).cloned());
            }
            let filled = self.fill(floor).await;
            filled.map_err(|why| {
                format!("it cannot be compared from offset {} on: {}, {why}", self.next, self.side)
            })?;
        }
    }

    /// Each success moves `self.next` or `floor` on.
    async fn fill(&mut self, floor: &mut Offset) -> Result<(), String> {
        let Some(bytes) = reading::fetch(self.cluster, self.lane, self.next, FETCH_BYTES).await? else {
            let logs = reading::logs(self.cluster, std::slice::from_ref(self.lane)).await?;
            let start = logs.get(self.lane).map(|log| log.start).filter(|start| *start > self.next);
            *floor = start.ok_or("the log has lost that offset meanwhile")?;
            return Ok(());
        };
        self.fetched.extend(batch::whole_batches(bytes).map(|(header, bytes)| Batch { header, bytes }));
        let next = self.fetched.back().map(|last| last.header.next_offset()).filter(|next| *next > self.next);
        self.next = next.ok_or("the batch is damaged, or has an old record format")?;
        Ok(())
    }
}

pub(super) async fn compare(both: &Both, pair: &Pair, bar: &ProgressBar) -> Outcome {
    let mut outcome = Outcome { counts: Counts::default(), end: pair.to, difference: None };
    outcome.difference = walk(both, pair, bar, &mut outcome).await.err();
    outcome
}

async fn walk(both: &Both, pair: &Pair, bar: &ProgressBar, outcome: &mut Outcome) -> Result<(), String> {
    let reader = |cluster, side, end: Offset| Reader {
        cluster,
        lane: &pair.lane,
        side,
        next: pair.from,
        end: end.min(pair.to),
        fetched: VecDeque::new(),
    };
    let mut ours = reader(&both.ours, "here", pair.our_end);
    let mut theirs = reader(&both.theirs, "at the source", pair.source_end);
    // Everything before this offset is compared, or deleted.
    let mut floor = pair.from;
    loop {
        let before = floor;
        let our = ours.peek(&mut floor).await?;
        let their = theirs.peek(&mut floor).await?;
        if floor > before {
            continue;
        }
        if let Some(own) = our.as_ref().filter(|our| pair.ends_at_promotion && is_own(our)) {
            outcome.end = own.header.base_offset;
            return Ok(());
        }
        let Some((next, counts)) = step(our.as_ref(), their.as_ref(), pair.is_compacted)? else { break };
        outcome.counts.add(counts);
        bar.inc(next.0.abs_diff(floor.0));
        floor = next;
    }
    if pair.source_end < pair.to {
        return Err(format!("the copy ends at offset {}, and the source at {}", pair.to, pair.source_end));
    }
    Ok(())
}

fn is_own(batch: &Batch) -> bool {
    batch.header.leader_epoch.0 >= PROMOTED_EPOCH_MIN
}

/// Compares the next batch of each side. Returns the offset up to which the logs agree then; `None` at the end of both.
fn step(
    ours: Option<&Batch>,
    theirs: Option<&Batch>,
    is_compacted: bool,
) -> Result<Option<(Offset, Counts)>, String> {
    let (alone, side) = match (ours, theirs) {
        (None, None) => return Ok(None),
        (Some(ours), None) => (ours, "the source lacks"),
        (None, Some(theirs)) => (theirs, "the copy lacks"),
        (Some(ours), Some(theirs)) if ours.header.last_offset() < theirs.header.base_offset => {
            (ours, "the source lacks")
        }
        (Some(ours), Some(theirs)) if theirs.header.last_offset() < ours.header.base_offset => {
            (theirs, "the copy lacks")
        }
        (Some(ours), Some(theirs)) => {
            let at = ours.header.base_offset.min(theirs.header.base_offset);
            let counts = alike(ours, theirs, is_compacted)
                .ok_or_else(|| format!("the batches at offset {at} differ"))?;
            return Ok(Some((ours.header.next_offset(), counts)));
        }
    };
    if !is_compacted {
        return Err(format!("{side} the batch at offset {}", alone.header.base_offset));
    }
    Ok(Some((alone.header.next_offset(), Counts { compacted_away: alone.records(), ..Counts::default() })))
}

/// `None` if the two differ.
fn alike(ours: &Batch, theirs: &Batch, is_compacted: bool) -> Option<Counts> {
    let header = |batch: &Batch| BatchHeader { leader_epoch: LeaderEpoch::NONE, ..batch.header };
    if header(ours) == header(theirs) && ours.bytes.get(HEADER_BYTES..) == theirs.bytes.get(HEADER_BYTES..) {
        return Some(Counts { batches: 1, records: ours.records(), compacted_away: 0 });
    }
    // A cleaner keeps these, whichever records it removes.
    let identity = |Batch { header, .. }: &Batch| {
        let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
        (header.base_offset, header.last_offset_delta, producer, header.attributes.is_control())
    };
    if !is_compacted || identity(ours) != identity(theirs) {
        return None;
    }
    let counts = shared_records(ours, theirs)?;
    Some(if ours.header.attributes.is_control() {
        Counts { batches: 1, ..Counts::default() }
    } else {
        counts
    })
}

/// `None` unless the records are equal that both batches still have.
fn shared_records(ours: &Batch, theirs: &Batch) -> Option<Counts> {
    let mut ours = batch::records(&ours.bytes).ok()?;
    let mut theirs = batch::records(&theirs.bytes).ok()?;
    let mut our = ours.next().transpose().ok()?;
    let mut their = theirs.next().transpose().ok()?;
    let mut counts = Counts { batches: 1, ..Counts::default() };
    loop {
        let order = match (&our, &their) {
            (None, None) => return Some(counts),
            (Some(our), Some(their)) => our.offset.cmp(&their.offset),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
        };
        match order {
            Ordering::Equal if our != their => return None,
            Ordering::Equal => counts.records += 1,
            Ordering::Less | Ordering::Greater => counts.compacted_away += 1,
        }
        if order.is_le() {
            our = ours.next().transpose().ok()?;
        }
        if order.is_ge() {
            their = theirs.next().transpose().ok()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::{Builder, Codec, stamp};
    use highwater_core::time::Timestamp;

    /// A batch of two offsets. With one value, a cleaner has removed its second record.
    fn stored(base: i64, epoch: i32, values: &[&str]) -> Batch {
        let mut builder = Builder::new(Codec::None);
        for value in values {
            builder.push(Timestamp(1), None, Some(value.as_bytes()), &[]);
        }
        let stamped = stamp(&builder.build(), Offset(base), LeaderEpoch(epoch), None);
        let bytes = Bytes::from([stamped.head(), stamped.rest()].concat());
        Batch { header: BatchHeader { last_offset_delta: 1, ..stamped.header }, bytes }
    }

    fn counts(batches: u64, records: u64, compacted_away: u64) -> Counts {
        Counts { batches, records, compacted_away }
    }

    #[test]
    fn only_the_leader_epoch_may_differ() {
        let ours = stored(4, 0, &["a", "b"]);
        let against = |theirs: &Batch| step(Some(&ours), Some(theirs), false);
        assert_eq!(against(&stored(4, 7, &["a", "b"])), Ok(Some((Offset(6), counts(1, 2, 0)))));
        assert_eq!(against(&stored(4, 0, &["a", "c"])).unwrap_err(), "the batches at offset 4 differ");
        assert_eq!(against(&stored(4, 0, &["a"])).unwrap_err(), "the batches at offset 4 differ");
        assert_eq!(against(&stored(5, 0, &["a", "b"])).unwrap_err(), "the batches at offset 4 differ");
        assert_eq!(
            against(&stored(6, 0, &["a", "b"])).unwrap_err(),
            "the source lacks the batch at offset 4"
        );
        assert_eq!(against(&stored(2, 0, &["a", "b"])).unwrap_err(), "the copy lacks the batch at offset 2");
    }

    #[test]
    fn a_cleaner_may_remove_records_but_not_change_them() {
        let ours = stored(4, 0, &["a", "b"]);
        let against = |theirs: &Batch| step(Some(&ours), Some(theirs), true);
        assert_eq!(against(&stored(4, 0, &["a"])), Ok(Some((Offset(6), counts(1, 1, 1)))));
        assert_eq!(against(&stored(6, 0, &["c", "d"])), Ok(Some((Offset(6), counts(0, 0, 2)))));
        assert!(against(&stored(4, 0, &["x"])).is_err());
    }
}
