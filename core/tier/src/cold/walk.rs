//! The way of a read down a partition's tree, as far as the cache has it.
//!
//! A walk keeps nothing but a [`Cursor`], and goes on at the lowest part that stands for the cursor's offset. So a read needs
//! only one part in memory at a time, and makes progress with any limit.

use super::cache::{Cache, Key};
use super::get::{Content, Source};
use super::{ColdLog, Goal, Unread};
use crate::list::Entry;
use crate::piece::Footer;
use highwater_core::batch::{BatchHeader, TimestampType};
use highwater_core::ids::Offset;
use highwater_core::tier::ObjectId;
use highwater_core::time::{Instant, Timestamp};

/// Every batch has at least this timestamp.
const ANY_TIME: Timestamp = Timestamp(i64::MIN);

/// How far a read has come.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor {
    /// What it looks for does not lie before this offset.
    from: Offset,
    /// The largest timestamp that it has seen.
    largest: Timestamp,
}

impl Cursor {
    pub(super) const fn of(goal: Goal) -> Self {
        Self { from: goal.offset(), largest: Timestamp::NONE }
    }
}

/// What a read has found.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    /// The batch at this position of this block.
    Batch(Key, usize),
    /// A timestamp.
    Time(Timestamp),
    /// The cold part of the log has no such batch before this offset.
    NoneBefore(Offset),
}

/// Where a walk ends.
#[derive(Debug)]
pub(super) enum Walked {
    Done(Result<Outcome, Unread>),
    /// It needs a part that is not loaded.
    Needs(Key, Source),
}

/// What one part says.
enum Step {
    /// Nothing is here, and the walk goes on behind it.
    Pass,
    Descend(Key, Source),
    Done(Result<Outcome, Unread>),
}

/// Walks on from the cursor. A piece of `block_bytes` at most counts as a block.
pub(super) fn walk(
    cache: &mut Cache,
    now: Instant,
    log: &ColdLog,
    goal: Goal,
    cursor: &mut Cursor,
    block_bytes: usize,
) -> Walked {
    let mut child = None;
    loop {
        if child.is_none() && cursor.from >= log.end {
            match goal {
                Goal::Time(..) => return Walked::Done(Ok(Outcome::NoneBefore(cursor.from))),
                Goal::LargestTime(..) => return Walked::Done(Ok(Outcome::Time(cursor.largest))),
                Goal::Offset(_) | Goal::WrittenAt(_) => {}
            }
        }
        let key = match child.take().or_else(|| cache.lowest(log.partition, cursor.from)) {
            Some(key) => key,
            None => match list(log, goal, cursor) {
                Walked::Needs(key, _) if is_loaded(cache, &key) => key,
                walked => return walked,
            },
        };
        let step = match cache.get(&key).and_then(|part| part.content.as_ref()).expect("the part is loaded") {
            Content::Entries(entries) => in_entries(log, entries, goal, cursor, block_bytes),
            Content::Footer(id, footer) => in_footer(key, *id, footer, goal, cursor),
            Content::Block(block) => match goal {
                Goal::LargestTime(..) => {
                    cursor.largest = cursor.largest.max(block.largest_time(cursor.from).unwrap_or(ANY_TIME));
                    Step::Pass
                }
                _ => in_block(key, block.find(cursor.from, least_time(goal)), goal),
            },
        };
        if key.level != Key::BLOCK {
            cache.touch(now, key);
        }
        match step {
            Step::Pass => {
                assert!(cursor.from < key.end, "a walk moves on");
                cursor.from = key.end;
            }
            Step::Descend(key, source) => {
                cursor.from = cursor.from.max(key.start);
                if matches!(goal, Goal::Time(..)) && cursor.from >= log.end {
                    continue; // the disk has these records
                }
                if !is_loaded(cache, &key) {
                    return Walked::Needs(key, source);
                }
                child = Some(key);
            }
            Step::Done(outcome) => return Walked::Done(outcome),
        }
    }
}

fn is_loaded(cache: &Cache, key: &Key) -> bool {
    cache.get(key).is_some_and(|part| part.content.is_some())
}

/// The cache has nothing for the cursor: the walk begins at the pointer.
fn list(log: &ColdLog, goal: Goal, cursor: &Cursor) -> Walked {
    let pointer = log.pointer;
    // The key has no version, so the list of one pointer serves until the disk has lost more records.
    let key = Key {
        partition: log.partition,
        level: Key::LIST,
        start: pointer.start,
        end: log.end.min(pointer.end),
    };
    let Some(id) = pointer.list.filter(|_| (key.start..key.end).contains(&cursor.from)) else {
        // The replica is about to follow its pointer. Whoever asks again learns what became of the offset.
        return Walked::Done(Err(Unread::Unavailable));
    };
    if matches!(goal, Goal::WrittenAt(_)) && cursor.from < pointer.oldest.end {
        return Walked::Done(Ok(Outcome::Time(pointer.oldest.ages_from)));
    }
    Walked::Needs(key, Source::List(id, pointer))
}

const fn least_time(goal: Goal) -> Timestamp {
    match goal {
        Goal::Time(_, time) => time,
        Goal::Offset(_) | Goal::LargestTime(..) | Goal::WrittenAt(_) => ANY_TIME,
    }
}

/// Which child the walk enters, of those that end behind the cursor. Each is given by its start and its largest timestamp.
fn choose(
    mut children: impl Iterator<Item = (Offset, Timestamp)>,
    goal: Goal,
    cursor: &mut Cursor,
) -> Option<usize> {
    if !matches!(goal, Goal::LargestTime(..)) {
        return children.position(|(_, largest)| largest >= least_time(goal));
    }
    let (start, of_first) = children.next()?;
    cursor.largest = children.fold(cursor.largest, |largest, (_, time)| largest.max(time));
    if start < cursor.from && of_first > cursor.largest {
        // That timestamp may belong to a record before the cursor.
        return Some(0);
    }
    cursor.largest = cursor.largest.max(of_first);
    None
}

fn in_entries(log: &ColdLog, entries: &[Entry], goal: Goal, cursor: &mut Cursor, block_bytes: usize) -> Step {
    let entries = &entries[entries.partition_point(|entry| entry.end <= cursor.from)..];
    let Some(chosen) = choose(entries.iter().map(|entry| (entry.start, entry.max_timestamp)), goal, cursor)
    else {
        return Step::Pass;
    };
    let entry = entries[chosen];
    let level = Key::FOOTER + u16::from(entry.height);
    let key = Key { partition: log.partition, level, start: entry.start, end: entry.end };
    match goal {
        _ if !entry.is_piece() => Step::Descend(key, Source::Page(entry)),
        Goal::WrittenAt(_) => Step::Done(Ok(Outcome::Time(entry.ages_from))),
        _ if (1..=block_bytes as u64).contains(&entry.bytes) => {
            Step::Descend(Key { level: Key::BLOCK, ..key }, Source::SmallPiece(entry))
        }
        _ => Step::Descend(key, Source::Footer(entry)),
    }
}

fn in_footer(key: Key, id: ObjectId, footer: &Footer, goal: Goal, cursor: &mut Cursor) -> Step {
    let Some(first) = footer.block_at(cursor.from) else {
        return match goal {
            Goal::Offset(_) => Step::Done(Err(Unread::Lost { next: footer.end })),
            Goal::WrittenAt(_) => Step::Done(Ok(Outcome::Time(Timestamp::NONE))),
            Goal::Time(..) | Goal::LargestTime(..) => Step::Pass,
        };
    };
    // A block also stands for the offsets that compaction has left empty before it.
    let start_of =
        |number: usize| number.checked_sub(1).map_or(footer.start, |before| footer.blocks[before].end);
    let children =
        (first..footer.blocks.len()).map(|number| (start_of(number), footer.blocks[number].max_timestamp));
    let Some(chosen) = choose(children, goal, cursor) else { return Step::Pass };
    let block = footer.blocks[first + chosen];
    if matches!(goal, Goal::WrittenAt(_)) {
        return Step::Done(Ok(Outcome::Time(block.max_timestamp)));
    }
    let key = Key { level: Key::BLOCK, start: start_of(first + chosen), end: block.end, ..key };
    Step::Descend(key, Source::Block(id, block, footer.aborted_within(key.start, key.end)))
}

fn in_block(key: Key, found: Option<(usize, BatchHeader)>, goal: Goal) -> Step {
    let Some((position, batch)) = found else { return Step::Pass };
    Step::Done(Ok(match (goal, batch.attributes.timestamp_type()) {
        (Goal::WrittenAt(_), TimestampType::CreateTime) => Outcome::Time(batch.base_timestamp),
        (Goal::WrittenAt(_), TimestampType::LogAppendTime) => Outcome::Time(batch.max_timestamp),
        _ => Outcome::Batch(key, position),
    }))
}
