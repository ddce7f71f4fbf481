//! What a partition has left for whoever has read a part of it. Every lag that this node tells comes from here: those of its
//! metrics, those that the command line and the page ask for with ListOffsets, and those of DescribeShareGroupOffsets.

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

/// In compacted topics, and among transactions, one question reads the headers of batches so often, however many partitions it
/// names: others wait meanwhile. What lies behind is estimated.
pub(crate) const BATCHES_ASKED_MAX: usize = 20_000;
/// A partition gets one in so many of the reads that are left.
const READS_SHARE: usize = 4;
/// And so many at least, for an estimate.
const READS_MIN: usize = 3;
/// One question names so many partitions.
const ASKED_AT_ONCE_MAX: usize = 10_000;
/// How long leaders are waited for: somebody looks at a screen.
const LEADERS_MAX: Duration = Duration::from_secs(2);

/// What a partition has left of what somebody is not done with. Records that were deleted are left to nobody. May take as long as
/// a disk takes. `batches` is what is left of [`BATCHES_ASKED_MAX`].
///
/// The time of a cold record comes from the list of pieces. While that is being loaded, the time is unknown, and the goal of that
/// read comes with the answer.
///
/// # Errors
/// The partition cannot be read here.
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

/// What is left from `first` on. Nobody reads the `cold_offsets` before it: they are taken to be like those on the disk.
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

/// Looks at what is left in partitions that this broker leads.
pub(crate) struct LeftHere<F> {
    view: Arc<View>,
    asked: Vec<(TopicPartition, Undone)>,
    /// Of the first ones that were asked for; `None` where another broker leads.
    found: Vec<Option<Left>>,
    batches: usize,
    then: F,
}

impl<F: FnOnce(Vec<Option<Left>>) + Send + 'static> LeftHere<F> {
    /// Begins to look. `then` gets the answers in order.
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
        assert_eq!(outcome, Ok(()), "reads have no bounds");
        (self.then)(self.found);
    }
}

/// Asks the leaders of partitions, which may be this broker, what is left there. `then` gets the answers in the same order; `None`
/// where there is no leader, or nothing is heard of it.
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

/// What a leader has answered. One of the first release of share groups tells only how far partitions can be read.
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

/// Whether some offsets may stand for no record that a reader gets. A partition forgets producers that have been silent for long,
/// so the first batch has a say, too.
fn has_gaps(partition: &Partition, first: Option<&BatchHeader>) -> bool {
    partition.config().cleanup_policy.compact
        || first.is_some_and(|batch| batch.attributes.is_transactional())
        || partition.inspect(|replica, _| replica.producers().has_ended_transactions()).unwrap_or(false)
}

/// The first batch from an offset on. The partition is not locked while it is looked for.
pub(crate) fn batch_from(partition: &Partition, mut from: Offset) -> Option<BatchHeader> {
    loop {
        match partition.with_log(|log| log.search(from)).ok()??.run().ok()? {
            Searched::Behind(next) => from = next,
            Searched::Found(header) => return Some(header),
        }
    }
}

/// When the first record of a batch was written.
fn written_at(batch: BatchHeader) -> Timestamp {
    match batch.attributes.timestamp_type() {
        TimestampType::LogAppendTime => batch.max_timestamp,
        TimestampType::CreateTime => batch.base_timestamp,
    }
}
