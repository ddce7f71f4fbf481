//! Compares one partition batch by batch. Only the leader epoch may differ, and what a cleaner has removed on one side.

use super::Both;
use super::keys::{Keys, Side, Unreadable};
use crate::cli::mirror::reading;
use bytes::Bytes;
use highwater_core::batch::{self, BatchHeader, HEADER_BYTES};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::replica::PROMOTED_EPOCH_MIN;
use highwater_mirror_link::source::SourceClient;
use indicatif::ProgressBar;
use serde::Serialize;
use std::collections::VecDeque;
use std::error::Error;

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
    /// Whether our own producers write to it.
    pub(super) takes_writes: bool,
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
    pub(super) mismatch: Option<Mismatch>,
}

/// Why a partition is not known to be equal.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    Differs(String),
    NotCompared(String),
}

impl From<Unreadable> for Mismatch {
    fn from(why: Unreadable) -> Self {
        Self::NotCompared(match why {
            Unreadable::Damaged => "the records of a batch cannot be read".to_owned(),
            Unreadable::TooMany => {
                "too many keys are compacted on one side only; try again after the cleaners have run"
                    .to_owned()
            }
        })
    }
}

#[derive(Clone)]
struct Batch {
    header: BatchHeader,
    bytes: Bytes,
}

/// The batches of one cluster, in order.
struct Reader<'a> {
    cluster: &'a SourceClient,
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
    async fn peek(&mut self, floor: &mut Offset) -> Result<Option<Batch>, Mismatch> {
        loop {
            self.fetched.retain(|batch| batch.header.next_offset() > *floor);
            self.next = self.next.max(*floor);
            if !self.fetched.is_empty() || self.next >= self.end {
                return Ok(self.fetched.front().filter(|batch| batch.header.base_offset < self.end).cloned());
            }
            let filled = self.fill(floor).await;
            filled.map_err(|why| {
                Mismatch::NotCompared(format!(
                    "from offset {} on it cannot be read {}: {why}",
                    self.next, self.side
                ))
            })?;
        }
    }

    /// Each success moves `self.next` or `floor` on.
    async fn fill(&mut self, floor: &mut Offset) -> Result<(), Box<dyn Error>> {
        let Some(bytes) = reading::fetch(self.cluster, self.lane, self.next, FETCH_BYTES).await? else {
            let logs = reading::logs(self.cluster, std::slice::from_ref(self.lane)).await?;
            let start = logs.get(self.lane).map(|log| log.start).filter(|start| *start > self.next);
            *floor = start.ok_or("the log has lost that offset meanwhile")?;
            return Ok(());
        };
        self.fetched.extend(batch::complete_batches(bytes).map(|(header, bytes)| Batch { header, bytes }));
        let next = self.fetched.back().map(|last| last.header.next_offset()).filter(|next| *next > self.next);
        self.next = next.ok_or("the batch is damaged, or has an old record format")?;
        Ok(())
    }
}

pub(super) async fn compare(both: &Both, pair: &Pair, bar: &ProgressBar) -> Outcome {
    let mut outcome = Outcome { counts: Counts::default(), end: pair.to, mismatch: None };
    outcome.mismatch = walk(both, pair, bar, &mut outcome).await.err();
    outcome
}

async fn walk(both: &Both, pair: &Pair, bar: &ProgressBar, outcome: &mut Outcome) -> Result<(), Mismatch> {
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
    let mut keys = pair.is_compacted.then(Keys::default);
    loop {
        let before = floor;
        let our = ours.peek(&mut floor).await?;
        let their = theirs.peek(&mut floor).await?;
        if floor > before {
            // Retention has taken records on one side, which says nothing of their keys.
            keys = keys.map(|_| Keys::default());
            continue;
        }
        if let Some(own) = our.as_ref().filter(|our| pair.ends_at_promotion && is_own(our)) {
            outcome.end = own.header.base_offset;
            break;
        }
        let Some((next, counts)) = step(our.as_ref(), their.as_ref(), keys.as_mut())? else { break };
        outcome.counts.add(counts);
        bar.inc(next.0.abs_diff(floor.0));
        floor = next;
    }
    if pair.source_end < outcome.end {
        let why = format!("the copy ends at offset {}, and the source at {}", outcome.end, pair.source_end);
        return Err(Mismatch::Differs(why));
    }
    let Some(mut keys) = keys else { return Ok(()) };
    keys.keep_differences(pair.takes_writes);
    forget_later_keys(both, pair, outcome.end, &mut keys).await?;
    let way_out = if pair.takes_writes {
        ""
    } else {
        "; after `highwater topic delete` the mirror copies the topic anew"
    };
    keys.difference().map_or(Ok(()), |why| Err(Mismatch::Differs(why + way_out)))
}

/// The source's cleaner removes a value for one that lies behind the end of the copy, too.
async fn forget_later_keys(
    both: &Both,
    pair: &Pair,
    mut floor: Offset,
    keys: &mut Keys,
) -> Result<(), Mismatch> {
    if keys.is_empty() {
        return Ok(());
    }
    let logs = reading::logs(&both.theirs, std::slice::from_ref(&pair.lane)).await.ok();
    let log = logs.and_then(|mut logs| logs.remove(&pair.lane));
    let end = log.ok_or_else(|| Mismatch::NotCompared("no leader at the source answers".to_owned()))?.end;
    let mut later = Reader {
        cluster: &both.theirs,
        lane: &pair.lane,
        side: "at the source",
        next: floor,
        end,
        fetched: VecDeque::new(),
    };
    while let Some(batch) = later.peek(&mut floor).await?.filter(|_| !keys.is_empty()) {
        for record in batch::records(&batch.bytes).map_err(|_| Unreadable::Damaged)? {
            keys.forget(&record.map_err(|_| Unreadable::Damaged)?.key.unwrap_or_default());
        }
        floor = batch.header.next_offset();
    }
    Ok(())
}

fn is_own(batch: &Batch) -> bool {
    batch.header.leader_epoch.0 >= PROMOTED_EPOCH_MIN
}

/// Compares the next batch of each side. Returns the offset up to which the logs agree then; `None` at the end of both.
///
/// A compacted partition has `keys`, which take all its records.
fn step(
    ours: Option<&Batch>,
    theirs: Option<&Batch>,
    keys: Option<&mut Keys>,
) -> Result<Option<(Offset, Counts)>, Mismatch> {
    let (alone, side) = match (ours, theirs) {
        (None, None) => return Ok(None),
        (Some(ours), None) => (ours, Side::Ours),
        (None, Some(theirs)) => (theirs, Side::Theirs),
        (Some(ours), Some(theirs)) if ours.header.last_offset() < theirs.header.base_offset => {
            (ours, Side::Ours)
        }
        (Some(ours), Some(theirs)) if theirs.header.last_offset() < ours.header.base_offset => {
            (theirs, Side::Theirs)
        }
        (Some(ours), Some(theirs)) => {
            let at = ours.header.base_offset.min(theirs.header.base_offset);
            let differ = || Mismatch::Differs(format!("the batches at offset {at} differ"));
            return Ok(Some((ours.header.next_offset(), alike(ours, theirs, keys)?.ok_or_else(differ)?)));
        }
    };
    let Some(keys) = keys else {
        let lacking = if side == Side::Ours { "source" } else { "copy" };
        return Err(Mismatch::Differs(format!(
            "the {lacking} lacks the batch at offset {}",
            alone.header.base_offset
        )));
    };
    keys.take_batch(&alone.header, &alone.bytes, side)?;
    Ok(Some((alone.header.next_offset(), Counts { compacted_away: alone.records(), ..Counts::default() })))
}

/// `None` if the two differ.
fn alike(ours: &Batch, theirs: &Batch, keys: Option<&mut Keys>) -> Result<Option<Counts>, Unreadable> {
    let header = |batch: &Batch| BatchHeader { leader_epoch: LeaderEpoch::NONE, ..batch.header };
    if header(ours) == header(theirs) && ours.bytes.get(HEADER_BYTES..) == theirs.bytes.get(HEADER_BYTES..) {
        keys.map(|keys| keys.take_batch(&ours.header, &ours.bytes, Side::Both)).transpose()?;
        return Ok(Some(Counts { batches: 1, records: ours.records(), compacted_away: 0 }));
    }
    // A cleaner keeps these, whichever records it removes.
    let identity = |Batch { header, .. }: &Batch| {
        let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
        (header.base_offset, header.last_offset_delta, producer, header.attributes.is_control())
    };
    let Some(keys) = keys.filter(|_| identity(ours) == identity(theirs)) else { return Ok(None) };
    if !ours.header.attributes.is_control() {
        return shared_records(ours, theirs, |record, side| keys.take(&ours.header, record, side));
    }
    // A cleaner may have emptied the marker on one side.
    for marker in [ours, theirs] {
        keys.take_batch(&marker.header, &marker.bytes, Side::Both)?;
    }
    Ok(shared_records(ours, theirs, |_, _| Ok(()))?.map(|_| Counts { batches: 1, ..Counts::default() }))
}

/// `None` unless the records are equal that both batches still have. Each record goes to `take`.
fn shared_records(
    ours: &Batch,
    theirs: &Batch,
    mut take: impl FnMut(&batch::Record, Side) -> Result<(), Unreadable>,
) -> Result<Option<Counts>, Unreadable> {
    let open = |it: &Batch| batch::records(&it.bytes).map_err(|_| Unreadable::Damaged);
    let next = |records: &mut batch::RecordIter| records.next().transpose().map_err(|_| Unreadable::Damaged);
    let (mut ours, mut theirs) = (open(ours)?, open(theirs)?);
    let (mut our, mut their) = (next(&mut ours)?, next(&mut theirs)?);
    let mut counts = Counts { batches: 1, ..Counts::default() };
    loop {
        let (record, side) = match (&our, &their) {
            (None, None) => return Ok(Some(counts)),
            (Some(our), Some(their)) if our == their => (our, Side::Both),
            (Some(our), Some(their)) if our.offset == their.offset => return Ok(None),
            (Some(our), Some(their)) if their.offset < our.offset => (their, Side::Theirs),
            (Some(our), _) => (our, Side::Ours),
            (None, Some(their)) => (their, Side::Theirs),
        };
        take(record, side)?;
        if side == Side::Both {
            counts.records += 1;
        } else {
            counts.compacted_away += 1;
        }
        if side != Side::Theirs {
            our = next(&mut ours)?;
        }
        if side != Side::Ours {
            their = next(&mut theirs)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::{BatchBuilder, Codec, stamp};
    use highwater_core::time::Timestamp;

    /// A batch of two offsets. With one value, a cleaner has removed its second record.
    fn stored(base: i64, epoch: i32, values: &[&str]) -> Batch {
        let mut builder = BatchBuilder::new(Codec::None);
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
        let against = |theirs: &Batch| {
            step(Some(&ours), Some(theirs), None).map_err(|why| match why {
                Mismatch::Differs(why) => why,
                Mismatch::NotCompared(why) => panic!("{why}"),
            })
        };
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
        let against = |theirs: &Batch| step(Some(&ours), Some(theirs), Some(&mut Keys::default()));
        assert_eq!(against(&stored(4, 0, &["a"])), Ok(Some((Offset(6), counts(1, 1, 1)))));
        assert_eq!(against(&stored(6, 0, &["c", "d"])), Ok(Some((Offset(6), counts(0, 0, 2)))));
        assert!(against(&stored(4, 0, &["x"])).is_err());
    }
}
