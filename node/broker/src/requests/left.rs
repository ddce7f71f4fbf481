//! Computes a group's backlog in a partition: the number of unfinished records and the timestamp of the oldest.
//!
//! Every lag that this node reports comes from here: in metrics, in the ListOffsets queries of the command line
//! and the web UI, and in DescribeShareGroupOffsets.

use crate::partition::{Partition, Shell};
use crate::requests::counting::Count;
use crate::requests::gathering::{Collected, Gathering};
use crate::runtime::turns::{Steps, Unfinished};
use crate::share::ShareStates;
use crate::storage::log::Searched;
use crate::view::View;
use highwater_core::batch::{BatchHeader, TimestampType};
use highwater_core::coordinator::share_state::peer::{ShareAnswer, ShareQuestion};
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::share::{Left, Undone};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_tier::cold::{Goal, Unread};
use std::sync::Arc;
use std::time::Duration;

/// The budget of batch header reads for one backlog query, over all its partitions. Only compacted and
/// transactional partitions need such reads. The budget limits how long other queries wait; records beyond it
/// are estimated.
pub(crate) const BATCHES_ASKED_MAX: usize = 20_000;
/// One partition may use the query's remaining header reads divided by this number.
const READS_SHARE: usize = 4;
/// The minimum number of header reads for each partition, so that there is always a sample for an estimate.
const READS_MIN: usize = 3;
/// The maximum number of partitions in one backlog query to a leader.
const ASKED_AT_ONCE_MAX: usize = 10_000;
/// How long a backlog query waits for the partition leaders. It is short because a user is typically waiting
/// for the result.
const LEADERS_MAX: Duration = Duration::from_secs(2);

/// Computes the backlog of the `unfinished` offsets in a partition. Deleted records do not count. May block on
/// the disk. `read_budget` is the remainder of [`HEADER_READS_MAX`].
///
/// The timestamp of a record in tiered storage comes from the manifest. While the manifest is not loaded, the
/// timestamp is `None`, and the result includes the cold read goal that the caller can wait for.
///
/// # Errors
/// The partition cannot be read on this broker.
pub(crate) fn left(
    partition: &Partition,
    undone: &Undone,
    batches: &mut usize,
) -> Result<(Left, Option<Goal>), ErrorCode> {
    let (end, log_start) = partition.watermarks()?;
    let Some((first, _)) = undone.within(log_start, end).next() else {
        return Ok((Left { end, records: 0, written: None }, None));
    };
    let Some(cold) = partition.cold_log()?.filter(|cold| first < cold.end) else {
        return Ok((left_on_disk(partition, undone, (first, end), 0, batches), None));
    };
    let cold_offsets = undone.offsets(log_start, cold.end);
    let left = left_on_disk(partition, undone, (cold.end, end), cold_offsets, batches);
    Ok(match partition.cold_written_at(&cold, first) {
        Ok(written) => (Left { written, ..left }, None),
        Err(Unread::Later(goal)) => (Left { written: None, ..left }, Some(goal)),
        Err(_) => (Left { written: None, ..left }, None),
    })
}

/// Computes the backlog from `first` on in the local log. The `cold_offsets` earlier offsets in tiered storage
/// are not read; they are assumed to have the same density of records as the local ones.
fn left_on_disk(
    partition: &Partition,
    undone: &Undone,
    (first, end): (Offset, Offset),
    cold_offsets: i64,
    batches: &mut usize,
) -> Left {
    let first_batch = batch_from(partition, first);
    if !has_gaps(partition, first_batch.as_ref()) {
        let records = cold_offsets + undone.offsets(first, end);
        return Left { end, records, written: first_batch.map(written_at) };
    }
    let share = (*batches / READS_SHARE).max(READS_MIN);
    let (mut count, mut reads) = (Count::with_unread(cold_offsets), share);
    for stretch in undone.within(first, end) {
        count.add(partition, stretch, end, &mut reads);
    }
    *batches = batches.saturating_sub(share - reads);
    let records = count.records();
    let oldest = count.first.or(first_batch).filter(|_| records > 0);
    Left { end, records, written: oldest.map(written_at) }
}

/// A time-sliced task that computes the backlogs of partitions that this broker leads, one partition per step.
pub(crate) struct LeftHere<F> {
    view: Arc<View>,
    asked: Vec<(TopicPartition, Undone)>,
    /// The backlogs computed so far, in the order of `requested`. `None` if this broker does not lead the
    /// partition or cannot read it.
    found: Vec<Option<Left>>,
    batches: usize,
    then: F,
}

impl<F: FnOnce(Vec<Option<Left>>) + Send + 'static> LeftHere<F> {
    /// Submits the scan to the node's read pool. `on_complete` receives the backlogs in the order of
    /// `requested`.
    pub(crate) fn look(shell: Arc<Shell>, view: Arc<View>, asked: Vec<(TopicPartition, Undone)>, then: F) {
        let found = Vec::with_capacity(asked.len());
        shell.reads.submit(Self { view, asked, found, batches: BATCHES_ASKED_MAX, then });
    }

    fn left_at(&mut self, place: usize) -> Option<Left> {
        let (at, undone) = &self.asked[place];
        let leader = self.view.image().partition(*at)?.leader;
        let partition = self.view.partition_table().get(*at).filter(|_| leader == Some(self.view.id()))?;
        left(&partition, undone, &mut self.batches).ok().map(|(left, _)| left)
    }
}

impl<F: FnOnce(Vec<Option<Left>>) + Send + 'static> Steps for LeftHere<F> {
    fn step(&mut self) -> bool {
        let has_more = self.found.len() < self.asked.len();
        if has_more {
            let found = self.left_at(self.found.len());
            self.found.push(found);
        }
        has_more
    }

    fn is_awaited(&self) -> bool {
        true
    }

    fn finish(self, outcome: Result<(), Unfinished>) {
        assert_eq!(outcome, Ok(()), "the read pool has no limits");
        (self.then)(self.found);
    }
}

/// Queries the leaders of the `requested` partitions, possibly including this broker, for their backlogs.
/// `on_complete` receives them in the same order, with `None` where there is no leader or the leader did not
/// reply in time.
pub fn ask_left(
    states: &ShareStates,
    (view, shell): (&View, &Shell),
    asked: Vec<(TopicPartition, Undone)>,
    then: impl FnOnce(Vec<Option<Left>>) + Send + 'static,
) {
    let image = view.image();
    let mut by_leader: SortedMap<BrokerId, Vec<usize>> = SortedMap::new();
    for (place, (at, _)) in asked.iter().enumerate() {
        if let Some(leader) = image.partition(*at).and_then(|state| state.leader) {
            by_leader.entry(leader).or_default().push(place);
        }
    }
    let gathering = Gathering::new();
    for (leader, places) in &by_leader {
        for places in places.chunks(ASKED_AT_ONCE_MAX).map(<[usize]>::to_vec) {
            gathering.expect_one();
            let of_leader: Vec<_> = places.iter().map(|place| asked[*place].clone()).collect();
            let part = gathering.clone();
            let question = ShareQuestion::Left(of_leader.clone());
            states.ask_broker(*leader, question, move |answer| {
                part.complete(places.into_iter().zip(heard(&of_leader, answer)).collect());
            });
        }
    }
    let count = asked.len();
    let answer = Collected::new(move |answers: Vec<(usize, Option<Left>)>| {
        let mut all = vec![None; count];
        answers.into_iter().for_each(|(place, left)| all[place] = left);
        then(all);
    });
    gathering.start_until(answer, shell.clock.mono() + LEADERS_MAX, &shell.timers);
}

/// Extracts the backlogs from a leader's reply; the list is empty after an error. A leader that runs the first
/// release with share groups reports only end offsets, from which the backlogs are estimated.
fn heard(asked: &[(TopicPartition, Undone)], answer: Result<ShareAnswer, ErrorCode>) -> Vec<Option<Left>> {
    match answer {
        Ok(ShareAnswer::Left(left)) => left,
        Ok(ShareAnswer::Ends(ends)) => {
            let ends: SortedMap<TopicPartition, Offset> = ends.into_iter().collect();
            let left = |(at, undone): &(TopicPartition, Undone)| {
                let end = *ends.get(at)?;
                Some(Left { end, records: undone.offsets(Offset::ZERO, end), written: None })
            };
            asked.iter().map(left).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether some offsets may have no consumable record, because of compaction or transactions. A partition
/// expires idle producers, so the function also checks whether the `first` batch is transactional.
fn has_gaps(partition: &Partition, first: Option<&BatchHeader>) -> bool {
    partition.config().cleanup_policy.compact
        || first.is_some_and(|batch| batch.attributes.is_transactional())
        || partition.inspect(|replica, _| replica.producers().has_ended_transactions()).unwrap_or(false)
}

/// Returns the header of the first batch at or after offset `from`. The partition is not locked during the
/// search.
pub(crate) fn batch_from(partition: &Partition, mut from: Offset) -> Option<BatchHeader> {
    loop {
        match partition.with_log(|log| log.search(from)).ok()??.run().ok()? {
            Searched::Behind(next) => from = next,
            Searched::Found(header) => return Some(header),
        }
    }
}

/// Returns the timestamp of the first record of a batch.
fn written_at(batch: BatchHeader) -> Timestamp {
    match batch.attributes.timestamp_type() {
        TimestampType::LogAppendTime => batch.max_timestamp,
        TimestampType::CreateTime => batch.base_timestamp,
    }
}
