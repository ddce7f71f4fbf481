//! Retains the newest or the oldest matches of a search for display.

use super::Order;
use super::batches::memory_size;
use bytes::Bytes;
use highwater_client::ConsumedRecord;

/// The memory limit. The list holds fewer records if they are large, but at least one.
const BYTES_MAX: usize = 8 << 20;

/// A record's timestamp, partition and offset.
pub type SortKey = [i64; 3];

/// A [`SortKey`], negated if the newest records come first. The list prefers lower ranks.
type Rank = [i64; 3];

/// The first hits in an [`Order`], by their timestamps.
#[derive(Debug)]
pub struct Shortlist {
    order: Order,
    count_max: usize,
    entries: Vec<Entry>,
    /// The best rank that was dropped. The list admits only better ranks, so that it has no holes.
    cutoff: Option<Rank>,
    /// The last rank of the previous page.
    page_start: Option<Rank>,
    preceding: u64,
}

#[derive(Debug)]
struct Entry {
    rank: Rank,
    record: ConsumedRecord,
    shares_batch: bool,
}

impl Shortlist {
    /// An empty list.
    pub const fn new(order: Order, count_max: usize) -> Self {
        Self { order, count_max, entries: Vec::new(), cutoff: None, page_start: None, preceding: 0 }
    }

    /// Retains only the hits that follow `key` in the list's order, and counts the others.
    #[must_use]
    pub fn starting_after(self, key: Option<SortKey>) -> Self {
        Self { page_start: key.map(|key| self.rank(key)), ..self }
    }

    pub const fn order(&self) -> Order {
        self.order
    }

    /// Returns the number of hits that belong to earlier pages.
    pub const fn preceding(&self) -> u64 {
        self.preceding
    }

    fn rank(&self, key: SortKey) -> Rank {
        if self.order == Order::NewestFirst { key.map(i64::saturating_neg) } else { key }
    }

    /// Returns the records, best rank first.
    pub fn records(&self) -> Vec<&ConsumedRecord> {
        self.entries.iter().map(|entry| &entry.record).collect()
    }

    /// Keeps those of the hits that belong in the list.
    pub fn offer(&mut self, hits: Vec<ConsumedRecord>) {
        let before = self.entries.len();
        for record in hits {
            let rank = self.rank([record.timestamp.0, record.lane.partition.0.into(), record.offset.0]);
            if self.page_start.is_some_and(|start| rank <= start) {
                self.preceding += 1;
            } else if self.cutoff.is_none_or(|cutoff| rank < cutoff) {
                self.entries.push(Entry { rank, record, shares_batch: true });
            }
        }
        if self.entries.len() == before {
            return;
        }
        self.entries.sort_by_key(|entry| entry.rank);
        let mut bytes = 0;
        let fitting = self.entries.iter().take(self.count_max).take_while(|entry| {
            let has_capacity = bytes < BYTES_MAX;
            bytes += memory_size(&entry.record);
            has_capacity
        });
        let retained = fitting.count();
        self.cutoff = self.entries.get(retained).map(|entry| entry.rank).or(self.cutoff);
        self.entries.truncate(retained);
        self.entries.iter_mut().filter(|entry| entry.shares_batch).for_each(Entry::detach);
    }
}

impl Entry {
    /// Copies the record's bytes, which would keep all of their batch in memory.
    fn detach(&mut self) {
        let ConsumedRecord { key, value, headers, .. } = &mut self.record;
        let of_headers =
            headers.iter_mut().flat_map(|header| header.value.iter_mut().chain([&mut header.key]));
        for bytes in key.iter_mut().chain(value).chain(of_headers) {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        self.shares_batch = false;
    }
}
