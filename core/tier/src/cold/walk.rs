//! Walks down a partition's tree (manifest, manifest pages, chunk footer, block) towards a read's goal, as far
//! as the cache allows.
//!
//! The only state of a walk is a [`WalkCursor`]. The walk resumes at the lowest cached entry that covers the
//! cursor's offset. A read therefore needs only one entry in memory at a time, and makes progress under any
//! memory limit.

use super::cache::{CacheKey, ColdReadCache};
use super::get::{CachedContent, GetTarget};
use super::{ColdLog, ColdReadError, ColdReadGoal};
use crate::chunk::ChunkFooter;
use crate::manifest::ManifestEntry;
use highwater_core::batch::{BatchHeader, TimestampType};
use highwater_core::ids::Offset;
use highwater_core::tier::ObjectId;
use highwater_core::time::{Instant, Timestamp};

/// The smallest possible timestamp, which every batch matches in a search.
const ANY_TIME: Timestamp = Timestamp(i64::MIN);

/// The progress of a read's walk, which is the cache lookup that descends from a partition's manifest through
/// manifest pages and a chunk footer to a block of records.
#[derive(Clone, Copy, Debug)]
pub(super) struct WalkCursor {
    /// The offset at which the lookup resumes. No earlier record matches.
    from: Offset,
    /// The largest record timestamp that the lookup has seen so far. Only a search for the maximum timestamp
    /// updates it.
    max_timestamp: Timestamp,
}

impl WalkCursor {
    pub(super) const fn new(goal: ColdReadGoal) -> Self {
        Self { from: goal.offset(), max_timestamp: Timestamp::NONE }
    }
}

/// The result of a successful lookup in a partition's stored data: a batch location, a timestamp, or no match.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReadOutcome {
    /// The matching batch is in the block with this key, at this byte position.
    Batch(CacheKey, usize),
    /// The timestamp found for a `MaxTimestamp` or `WrittenAt` goal.
    Time(Timestamp),
    /// No batch in the object store before this offset matches the timestamp search.
    NoMatchBefore(Offset),
}

/// The result of a lookup in the cached manifests, footers and blocks: the read is either finished or blocked
/// by a cache miss.
#[derive(Debug)]
pub(super) enum WalkResult {
    Done(Result<ReadOutcome, ColdReadError>),
    /// The lookup needs the cache entry with this key, which is not loaded. The second value describes the GET
    /// request that loads it.
    CacheMiss(CacheKey, GetTarget),
}

/// The next action of a lookup after it has examined one cached manifest, manifest page, chunk footer or block.
enum WalkStep {
    /// Continue at the cache entry's end offset, because the rest of the entry has no batch for the requested
    /// offset or timestamp. A `MaxTimestamp` lookup also continues this way after it has added the entry's
    /// timestamps to its running maximum.
    Skip,
    Descend(CacheKey, GetTarget),
    Done(Result<ReadOutcome, ColdReadError>),
}

/// Searches the cache for `goal`, descending from the partition's manifest through manifest pages and a chunk
/// footer to a block of records. Resumes at `cursor`, and returns when it has a result or misses the cache. A
/// chunk of at most `block_bytes` is treated as one block.
pub(super) fn walk(
    cache: &mut ColdReadCache,
    now: Instant,
    log: &ColdLog,
    goal: ColdReadGoal,
    cursor: &mut WalkCursor,
    block_bytes: usize,
) -> WalkResult {
    let mut child = None;
    loop {
        if child.is_none() && cursor.from >= log.end {
            match goal {
                ColdReadGoal::Time(..) => {
                    return WalkResult::Done(Ok(ReadOutcome::NoMatchBefore(cursor.from)));
                }
                ColdReadGoal::MaxTimestamp(..) => {
                    return WalkResult::Done(Ok(ReadOutcome::Time(cursor.max_timestamp)));
                }
                ColdReadGoal::Offset(_) | ColdReadGoal::WrittenAt(_) => {}
            }
        }
        let key = match child.take().or_else(|| cache.lowest_covering(log.partition, cursor.from)) {
            Some(key) => key,
            None => match start_at_manifest(log, goal, cursor) {
                WalkResult::CacheMiss(key, _) if is_loaded(cache, &key) => key,
                result => return result,
            },
        };
        let step =
            match cache.get(&key).and_then(|cached| cached.content.as_ref()).expect("the entry is loaded") {
                CachedContent::Entries(entries) => step_in_entries(log, entries, goal, cursor, block_bytes),
                CachedContent::Footer(id, footer) => step_in_footer(key, *id, footer, goal, cursor),
                CachedContent::Block(block) => match goal {
                    ColdReadGoal::MaxTimestamp(..) => {
                        cursor.max_timestamp = cursor
                            .max_timestamp
                            .max(block.max_timestamp_from(cursor.from).unwrap_or(ANY_TIME));
                        WalkStep::Skip
                    }
                    _ => step_in_block(key, block.find(cursor.from, min_timestamp(goal)), goal),
                },
            };
        if key.level != CacheKey::BLOCK {
            cache.touch(now, key);
        }
        match step {
            WalkStep::Skip => {
                assert!(cursor.from < key.end, "a walk always advances");
                cursor.from = key.end;
            }
            WalkStep::Descend(key, target) => {
                cursor.from = cursor.from.max(key.start);
                if matches!(goal, ColdReadGoal::Time(..)) && cursor.from >= log.end {
                    continue; // these records are on the local disk
                }
                if !is_loaded(cache, &key) {
                    return WalkResult::CacheMiss(key, target);
                }
                child = Some(key);
            }
            WalkStep::Done(outcome) => return WalkResult::Done(outcome),
        }
    }
}

fn is_loaded(cache: &ColdReadCache, key: &CacheKey) -> bool {
    cache.get(key).is_some_and(|cached| cached.content.is_some())
}

/// Starts a lookup at the partition's manifest, because no cached entry covers the cursor's offset. Returns a
/// cache miss for the manifest, except in two cases: the manifest pointer does not cover the offset
/// (`Unavailable`), or its summary of the oldest chunk already resolves a `WrittenAt` goal.
fn start_at_manifest(log: &ColdLog, goal: ColdReadGoal, cursor: &WalkCursor) -> WalkResult {
    let pointer = log.pointer;
    // The key has no version, so a cached manifest stays usable until more records are deleted from the local
    // disk.
    let key = CacheKey {
        partition: log.partition,
        level: CacheKey::MANIFEST,
        start: pointer.start,
        end: log.end.min(pointer.end),
    };
    let Some(id) = pointer.manifest.filter(|_| (key.start..key.end).contains(&cursor.from)) else {
        // The replica is about to apply its pointer. A retry will show what happened to the offset.
        return WalkResult::Done(Err(ColdReadError::Unavailable));
    };
    if matches!(goal, ColdReadGoal::WrittenAt(_)) && cursor.from < pointer.oldest.end {
        return WalkResult::Done(Ok(ReadOutcome::Time(pointer.oldest.retention_timestamp)));
    }
    WalkResult::CacheMiss(key, GetTarget::Manifest(id, pointer))
}

const fn min_timestamp(goal: ColdReadGoal) -> Timestamp {
    match goal {
        ColdReadGoal::Time(_, time) => time,
        ColdReadGoal::Offset(_) | ColdReadGoal::MaxTimestamp(..) | ColdReadGoal::WrittenAt(_) => ANY_TIME,
    }
}

/// Returns the index of the child (a manifest entry or a block) that the lookup for `goal` must examine next,
/// or `None` to skip all. `children` yields the start offset and largest timestamp of each child that ends
/// after the cursor. For a `MaxTimestamp` goal, also records the largest timestamp of the skipped children in
/// `cursor`.
fn choose_child(
    mut children: impl Iterator<Item = (Offset, Timestamp)>,
    goal: ColdReadGoal,
    cursor: &mut WalkCursor,
) -> Option<usize> {
    if !matches!(goal, ColdReadGoal::MaxTimestamp(..)) {
        return children.position(|(_, largest)| largest >= min_timestamp(goal));
    }
    let (start, first_max_timestamp) = children.next()?;
    cursor.max_timestamp = children.fold(cursor.max_timestamp, |largest, (_, time)| largest.max(time));
    if start < cursor.from && first_max_timestamp > cursor.max_timestamp {
        // The first child's largest timestamp may belong to a record before the cursor.
        return Some(0);
    }
    cursor.max_timestamp = cursor.max_timestamp.max(first_max_timestamp);
    None
}

fn step_in_entries(
    log: &ColdLog,
    entries: &[ManifestEntry],
    goal: ColdReadGoal,
    cursor: &mut WalkCursor,
    block_bytes: usize,
) -> WalkStep {
    let entries = &entries[entries.partition_point(|entry| entry.end <= cursor.from)..];
    let Some(chosen) =
        choose_child(entries.iter().map(|entry| (entry.start, entry.max_timestamp)), goal, cursor)
    else {
        return WalkStep::Skip;
    };
    let entry = entries[chosen];
    let level = CacheKey::FOOTER + u16::from(entry.height);
    let key = CacheKey { partition: log.partition, level, start: entry.start, end: entry.end };
    match goal {
        _ if !entry.is_chunk() => WalkStep::Descend(key, GetTarget::Page(entry)),
        ColdReadGoal::WrittenAt(_) => {
            let time =
                if entry.max_timestamp.0 < 0 { entry.retention_timestamp } else { entry.max_timestamp };
            WalkStep::Done(Ok(ReadOutcome::Time(time)))
        }
        _ if (1..=block_bytes as u64).contains(&entry.bytes) => {
            WalkStep::Descend(CacheKey { level: CacheKey::BLOCK, ..key }, GetTarget::SmallChunk(entry))
        }
        _ => WalkStep::Descend(key, GetTarget::Footer(entry)),
    }
}

fn step_in_footer(
    key: CacheKey,
    id: ObjectId,
    footer: &ChunkFooter,
    goal: ColdReadGoal,
    cursor: &mut WalkCursor,
) -> WalkStep {
    let Some(first) = footer.block_at(cursor.from) else {
        return match goal {
            ColdReadGoal::Offset(_) => WalkStep::Done(Err(ColdReadError::Lost { next: footer.end })),
            ColdReadGoal::WrittenAt(_) => WalkStep::Done(Ok(ReadOutcome::Time(Timestamp::NONE))),
            ColdReadGoal::Time(..) | ColdReadGoal::MaxTimestamp(..) => WalkStep::Skip,
        };
    };
    // A block also covers the offsets directly before it that compaction has removed.
    let start_of =
        |number: usize| number.checked_sub(1).map_or(footer.start, |previous| footer.blocks[previous].end);
    let children =
        (first..footer.blocks.len()).map(|number| (start_of(number), footer.blocks[number].max_timestamp));
    let Some(chosen) = choose_child(children, goal, cursor) else { return WalkStep::Skip };
    let block = footer.blocks[first + chosen];
    if matches!(goal, ColdReadGoal::WrittenAt(_)) {
        return WalkStep::Done(Ok(ReadOutcome::Time(block.max_timestamp)));
    }
    let key = CacheKey { level: CacheKey::BLOCK, start: start_of(first + chosen), end: block.end, ..key };
    WalkStep::Descend(key, GetTarget::Block(id, block, footer.aborted_within(key.start, key.end)))
}

fn step_in_block(key: CacheKey, matched: Option<(usize, BatchHeader)>, goal: ColdReadGoal) -> WalkStep {
    let Some((position, batch)) = matched else { return WalkStep::Skip };
    WalkStep::Done(Ok(match (goal, batch.attributes.timestamp_type()) {
        (ColdReadGoal::WrittenAt(_), TimestampType::CreateTime) => ReadOutcome::Time(batch.base_timestamp),
        (ColdReadGoal::WrittenAt(_), TimestampType::LogAppendTime) => ReadOutcome::Time(batch.max_timestamp),
        _ => ReadOutcome::Batch(key, position),
    }))
}
