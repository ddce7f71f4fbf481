//! Compares one partition batch by batch. Only leader epochs and the effects of compaction may differ.

use super::Clusters;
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

/// A partition of both clusters, and the offset range in which they should match.
pub(super) struct PartitionPair {
    pub(super) topic_partition: Lane,
    pub(super) from: Offset,
    pub(super) to: Offset,
    pub(super) target_end: Offset,
    pub(super) source_end: Offset,
    pub(super) is_compacted: bool,
    /// Whether batches produced to the target may precede `to`. The copy then ends at the first of them.
    pub(super) ends_at_promotion: bool,
    /// Whether the target partition accepts writes from producers.
    pub(super) is_writable_locally: bool,
}

/// Statistics of the matching data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    pub(super) batches: u64,
    /// The number of records, excluding transaction markers.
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
    fn from(reason: Unreadable) -> Self {
        Self::NotCompared(match reason {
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
    topic_partition: &'a Lane,
    /// Which cluster it is, for messages.
    side: &'static str,
    next: Offset,
    end: Offset,
    fetched: VecDeque<Batch>,
}

impl PartitionPair {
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
    /// Returns the next batch with an offset at or above `floor`. Raises `floor` if retention has deleted that offset.
    async fn peek(&mut self, floor: &mut Offset) -> Result<Option<Batch>, Mismatch> {
        loop {
            self.fetched.retain(|batch| batch.header.next_offset() > *floor);
            self.next = self.next.max(*floor);
            if !self.fetched.is_empty() || self.next >= self.end {
                return Ok(self.fetched.front().filter(|batch| batch.header.base_offset < self.end).cloned());
            }
            let filled = self.fill(floor).await;
            filled.map_err(|reason| {
                Mismatch::NotCompared(format!(
                    "from offset {} on it cannot be read {}: {reason}",
                    self.next, self.side
                ))
            })?;
        }
    }

    /// Fetches more batches. On success, either `self.next` or `floor` advances.
    async fn fill(&mut self, floor: &mut Offset) -> Result<(), Box<dyn Error>> {
        let Some(bytes) = reading::fetch(self.cluster, self.topic_partition, self.next, FETCH_BYTES).await?
        else {
            let logs = reading::logs(self.cluster, std::slice::from_ref(self.topic_partition)).await?;
            let start =
                logs.get(self.topic_partition).map(|log| log.start).filter(|start| *start > self.next);
            *floor = start.ok_or("the log has lost that offset meanwhile")?;
            return Ok(());
        };
        self.fetched.extend(batch::complete_batches(bytes).map(|(header, bytes)| Batch { header, bytes }));
        let next = self.fetched.back().map(|last| last.header.next_offset()).filter(|next| *next > self.next);
        self.next = next.ok_or("the batch is damaged, or has an old record format")?;
        Ok(())
    }
}

pub(super) async fn compare(clusters: &Clusters, pair: &PartitionPair, bar: &ProgressBar) -> Outcome {
    let mut outcome = Outcome { counts: Counts::default(), end: pair.to, mismatch: None };
    outcome.mismatch = walk(clusters, pair, bar, &mut outcome).await.err();
    outcome
}

async fn walk(
    clusters: &Clusters,
    pair: &PartitionPair,
    bar: &ProgressBar,
    outcome: &mut Outcome,
) -> Result<(), Mismatch> {
    let reader = |cluster, side, end: Offset| Reader {
        cluster,
        topic_partition: &pair.topic_partition,
        side,
        next: pair.from,
        end: end.min(pair.to),
        fetched: VecDeque::new(),
    };
    let mut local = reader(&clusters.local, "here", pair.target_end);
    let mut remote = reader(&clusters.remote, "at the source", pair.source_end);
    // Everything before this offset is compared, or deleted.
    let mut floor = pair.from;
    let mut keys = pair.is_compacted.then(Keys::default);
    loop {
        let before = floor;
        let next_local = local.peek(&mut floor).await?;
        let next_remote = remote.peek(&mut floor).await?;
        if floor > before {
            // Retention has deleted records with unknown keys on one side, so restart the key comparison.
            keys = keys.map(|_| Keys::default());
            continue;
        }
        if let Some(own) =
            next_local.as_ref().filter(|next_local| pair.ends_at_promotion && is_own(next_local))
        {
            outcome.end = own.header.base_offset;
            break;
        }
        let Some((next, counts)) = step(next_local.as_ref(), next_remote.as_ref(), keys.as_mut())? else {
            break;
        };
        outcome.counts.add(counts);
        bar.inc(next.0.abs_diff(floor.0));
        floor = next;
    }
    if pair.source_end < outcome.end {
        let reason =
            format!("the copy ends at offset {}, and the source at {}", outcome.end, pair.source_end);
        return Err(Mismatch::Differs(reason));
    }
    let Some(mut keys) = keys else { return Ok(()) };
    keys.keep_differences(pair.is_writable_locally);
    forget_later_keys(clusters, pair, outcome.end, &mut keys).await?;
    let remedy = if pair.is_writable_locally {
        ""
    } else {
        "; after `highwater topic delete` the mirror copies the topic again"
    };
    keys.difference().map_or(Ok(()), |reason| Err(Mismatch::Differs(reason + remedy)))
}

/// Drops the keys that the source has written again beyond the end of the copy, because its cleaner may have removed
/// their earlier values.
async fn forget_later_keys(
    clusters: &Clusters,
    pair: &PartitionPair,
    mut floor: Offset,
    keys: &mut Keys,
) -> Result<(), Mismatch> {
    if keys.is_empty() {
        return Ok(());
    }
    let logs = reading::logs(&clusters.remote, std::slice::from_ref(&pair.topic_partition)).await.ok();
    let log = logs.and_then(|mut logs| logs.remove(&pair.topic_partition));
    let end = log.ok_or_else(|| Mismatch::NotCompared("no leader at the source answers".to_owned()))?.end;
    let mut later = Reader {
        cluster: &clusters.remote,
        topic_partition: &pair.topic_partition,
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
/// For a compacted partition, `keys` tracks all records.
fn step(
    local: Option<&Batch>,
    remote: Option<&Batch>,
    keys: Option<&mut Keys>,
) -> Result<Option<(Offset, Counts)>, Mismatch> {
    let (alone, side) = match (local, remote) {
        (None, None) => return Ok(None),
        (Some(local), None) => (local, Side::Target),
        (None, Some(remote)) => (remote, Side::Source),
        (Some(local), Some(remote)) if local.header.last_offset() < remote.header.base_offset => {
            (local, Side::Target)
        }
        (Some(local), Some(remote)) if remote.header.last_offset() < local.header.base_offset => {
            (remote, Side::Source)
        }
        (Some(local), Some(remote)) => {
            let at = local.header.base_offset.min(remote.header.base_offset);
            let differ = || Mismatch::Differs(format!("the batches at offset {at} differ"));
            return Ok(Some((
                local.header.next_offset(),
                compare_batches(local, remote, keys)?.ok_or_else(differ)?,
            )));
        }
    };
    let Some(keys) = keys else {
        let lacking = if side == Side::Target { "source" } else { "copy" };
        return Err(Mismatch::Differs(format!(
            "the {lacking} lacks the batch at offset {}",
            alone.header.base_offset
        )));
    };
    keys.take_batch(&alone.header, &alone.bytes, side)?;
    Ok(Some((alone.header.next_offset(), Counts { compacted_away: alone.records(), ..Counts::default() })))
}

/// Compares two overlapping batches. Returns `None` if they differ.
fn compare_batches(
    local: &Batch,
    remote: &Batch,
    keys: Option<&mut Keys>,
) -> Result<Option<Counts>, Unreadable> {
    let header = |batch: &Batch| BatchHeader { leader_epoch: LeaderEpoch::NONE, ..batch.header };
    if header(local) == header(remote) && local.bytes.get(HEADER_BYTES..) == remote.bytes.get(HEADER_BYTES..)
    {
        keys.map(|keys| keys.take_batch(&local.header, &local.bytes, Side::Both)).transpose()?;
        return Ok(Some(Counts { batches: 1, records: local.records(), compacted_away: 0 }));
    }
    // Compaction preserves these header fields.
    let identity = |Batch { header, .. }: &Batch| {
        let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
        (header.base_offset, header.last_offset_delta, producer, header.attributes.is_control())
    };
    let Some(keys) = keys.filter(|_| identity(local) == identity(remote)) else { return Ok(None) };
    if !local.header.attributes.is_control() {
        return shared_records(local, remote, |record, side| keys.take(&local.header, record, side));
    }
    // A cleaner may have emptied the marker on one side.
    for marker in [local, remote] {
        keys.take_batch(&marker.header, &marker.bytes, Side::Both)?;
    }
    Ok(shared_records(local, remote, |_, _| Ok(()))?.map(|_| Counts { batches: 1, ..Counts::default() }))
}

/// Compares the records that both batches retain, and returns `None` if any differ. Passes each record to `take`.
fn shared_records(
    local: &Batch,
    remote: &Batch,
    mut take: impl FnMut(&batch::Record, Side) -> Result<(), Unreadable>,
) -> Result<Option<Counts>, Unreadable> {
    let open = |it: &Batch| batch::records(&it.bytes).map_err(|_| Unreadable::Damaged);
    let next = |records: &mut batch::RecordIter| records.next().transpose().map_err(|_| Unreadable::Damaged);
    let (mut local, mut remote) = (open(local)?, open(remote)?);
    let (mut next_local, mut next_remote) = (next(&mut local)?, next(&mut remote)?);
    let mut counts = Counts { batches: 1, ..Counts::default() };
    loop {
        let (record, side) = match (&next_local, &next_remote) {
            (None, None) => return Ok(Some(counts)),
            (Some(next_local), Some(next_remote)) if next_local == next_remote => (next_local, Side::Both),
            (Some(next_local), Some(next_remote)) if next_local.offset == next_remote.offset => {
                return Ok(None);
            }
            (Some(next_local), Some(next_remote)) if next_remote.offset < next_local.offset => {
                (next_remote, Side::Source)
            }
            (Some(next_local), _) => (next_local, Side::Target),
            (None, Some(next_remote)) => (next_remote, Side::Source),
        };
        take(record, side)?;
        if side == Side::Both {
            counts.records += 1;
        } else {
            counts.compacted_away += 1;
        }
        if side != Side::Source {
            next_local = next(&mut local)?;
        }
        if side != Side::Target {
            next_remote = next(&mut remote)?;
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
        let local = stored(4, 0, &["a", "b"]);
        let against = |remote: &Batch| {
            step(Some(&local), Some(remote), None).map_err(|reason| match reason {
                Mismatch::Differs(reason) => reason,
                Mismatch::NotCompared(reason) => panic!("{reason}"),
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
        let local = stored(4, 0, &["a", "b"]);
        let against = |remote: &Batch| step(Some(&local), Some(remote), Some(&mut Keys::default()));
        assert_eq!(against(&stored(4, 0, &["a"])), Ok(Some((Offset(6), counts(1, 1, 1)))));
        assert_eq!(against(&stored(6, 0, &["c", "d"])), Ok(Some((Offset(6), counts(0, 0, 2)))));
        assert!(against(&stored(4, 0, &["x"])).is_err());
    }
}
