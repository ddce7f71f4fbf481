//! Walks down a partition's tree (manifest, manifest pages, chunk footer, block) towards a read's goal, as far
//! as the cache allows.
//!
//! The only state of a walk is a [`WalkCursor`]. The walk resumes at the lowest cached entry that covers the
//! cursor's offset. A read therefore needs only one entry in memory at a time, and makes progress under any
//! memory limit.

use super::cache::{Cache, Key};
use super::get::{Content, Source};
use super::{ColdLog, Goal, Unread};
use crate::list::Entry;
use crate::piece::Footer;
use highwater_core::batch::{BatchHeader, TimestampType};
use highwater_core::ids::Offset;
use highwater_core::tier::ObjectId;
use highwater_core::time::{Instant, Timestamp};

/// The smallest possible timestamp, which every batch matches in a search.
const ANY_TIME: Timestamp = Timestamp(i64::MIN);

/// The progress of a read's walk through the partition's tree.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor {
    /// The offset at which the walk resumes. The goal is not before this offset.
    from: Offset,
    /// The largest timestamp that the walk has seen so far.
    largest: Timestamp,
}

impl Cursor {
    pub(super) const fn of(goal: Goal) -> Self {
        Self { from: goal.offset(), largest: Timestamp::NONE }
    }
}

/// The result of a successful walk: a batch location, a timestamp, or no match.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    /// The matching batch is in the block with this key, at this byte position.
    Batch(Key, usize),
    /// The timestamp found for a `MaxTimestamp` or `WrittenAt` goal.
    Time(Timestamp),
    /// The cold range of the log has no matching batch before this offset.
    NoneBefore(Offset),
}

/// The result of walking the cached entries: the read is either finished or blocked by a cache miss.
#[derive(Debug)]
pub(super) enum Walked {
    Done(Result<Outcome, Unread>),
    /// The walk needs the entry with this key, which is not loaded.
    Needs(Key, Source),
}

/// The next action of a walk after it has examined one cache entry.
enum Step {
    /// The entry contains no match, so the walk continues at the entry's end offset.
    Pass,
    Descend(Key, Source),
    Done(Result<Outcome, Unread>),
}

/// Continues the walk from `cursor` until it finishes or misses the cache. A chunk of at most `block_bytes` is
/// treated as one block.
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
        let step = match cache.get(&key).and_then(|part| part.content.as_ref()).expect("the entry is loaded") {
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
                assert!(cursor.from < key.end, "a walk always advances");
                cursor.from = key.end;
            }
            Step::Descend(key, source) => {
                cursor.from = cursor.from.max(key.start);
                if matches!(goal, Goal::Time(..)) && cursor.from >= log.end {
                    continue; // these records are on the local disk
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

/// Starts the walk at the manifest pointer, because no cached entry covers the cursor.
fn list(log: &ColdLog, goal: Goal, cursor: &Cursor) -> Walked {
    let pointer = log.pointer;
    // The key has no version, so a cached manifest stays usable until more records are deleted from the local
    // disk.
    let key = Key {
        partition: log.partition,
        level: Key::LIST,
        start: pointer.start,
        end: log.end.min(pointer.end),
    };
    let Some(id) = pointer.list.filter(|_| (key.start..key.end).contains(&cursor.from)) else {
        // The replica is about to apply its pointer. A retry will show what happened to the offset.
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

/// Returns the index of the child to descend into, or `None` to skip all. `children` yields the start offset
/// and largest timestamp of each child that ends after the cursor.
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
        // The first child's largest timestamp may belong to a record before the cursor.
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
    // A block also covers the offsets directly before it that compaction has removed.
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
