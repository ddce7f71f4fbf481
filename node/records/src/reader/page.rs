//! Pages of records that merge the partitions by timestamp.
//!
//! The merge always takes the partition whose next match has the first timestamp in the page's order. Each partition
//! keeps its order even if its timestamps do not, so one offset per partition is an exact cursor. The merge holds only
//! offsets and timestamps; a second scan loads the chosen records, so their size does not affect the memory.

use super::window::Windows;
use super::{Gap, OffsetRanges, Order, RecordReader, Scan, ScanEvent};
use crate::filter::Selector;
use highwater_client::{ConsumedRecord, Lane};
use highwater_cluster_client::CliError;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// The limit for the windows of all partitions together, and so for the number of queued matches.
const WINDOW_OFFSETS_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug)]
pub struct PageQuery {
    pub order: Order,
    /// The maximum number of records.
    pub limit: usize,
    /// The time after which the reader starts no further window.
    pub timeout: Duration,
}

/// The positions of one page's records. [`RecordReader::load`] reads them.
#[derive(Debug, Default)]
pub struct Page {
    offsets: SortedMap<Lane, SortedSet<i64>>,
    /// The cursor: the ranges from which the next page continues.
    pub remaining: OffsetRanges,
    pub gaps: Vec<Gap>,
    /// Whether the timeout has expired. A later page can then have records that precede some of this page.
    pub is_timed_out: bool,
}

/// The matches in a partition's current window that the page has not taken yet, in the page's order.
struct MatchQueue {
    window: Range<i64>,
    matches: VecDeque<Match>,
}

struct Match {
    offset: i64,
    timestamp: Timestamp,
}

/// The state of one page's merge.
struct Merge {
    order: Order,
    windows: Windows,
    /// The queues that are not empty.
    queues: SortedMap<Lane, MatchQueue>,
    page: Page,
}

impl RecordReader {
    /// Selects the first page of the matching records in `ranges`.
    pub async fn page(
        &self,
        ranges: &OffsetRanges,
        query: PageQuery,
        selector: &mut Selector,
    ) -> Result<Page, CliError> {
        let deadline = Instant::now() + query.timeout;
        let mut merge = Merge::new(ranges, query);
        for _ in 0..query.limit {
            while !merge.page.is_timed_out
                && let Some(windows) = merge.windows.take(|partition| !merge.queues.contains_key(partition))
            {
                merge.page.is_timed_out = Instant::now() >= deadline;
                if !merge.page.is_timed_out {
                    merge.refill(self.scan(&windows), windows, selector).await?;
                }
            }
            if !merge.take_next() {
                break;
            }
        }
        Ok(merge.page)
    }

    /// Starts to read the records of `page`. They arrive in no particular order of partitions.
    pub fn load<'a>(&self, page: &'a mut Page) -> PageRecords<'a> {
        let ranges = page.offsets.iter().filter_map(|(partition, offsets)| {
            Some((partition.clone(), *offsets.first()?..*offsets.last()? + 1))
        });
        PageRecords { scan: self.scan(&ranges.collect()), page, records: Vec::new().into_iter() }
    }
}

impl Merge {
    fn new(ranges: &OffsetRanges, query: PageQuery) -> Self {
        let partitions = ranges.len().max(1);
        // Twice a partition's share usually fills the page in one round.
        let first_length = (2 * query.limit / partitions).min(query.limit).max(1);
        let length_max = (WINDOW_OFFSETS_MAX / partitions).max(first_length);
        Self {
            order: query.order,
            windows: Windows::new(ranges, query.order, first_length as i64, length_max as i64),
            queues: SortedMap::new(),
            page: Page { remaining: ranges.clone(), ..Page::default() },
        }
    }

    /// Queues the matches that `scan` finds in `windows`.
    async fn refill(
        &mut self,
        mut scan: Scan,
        windows: OffsetRanges,
        selector: &mut Selector,
    ) -> Result<(), CliError> {
        self.queues.extend(
            windows
                .into_iter()
                .map(|(partition, window)| (partition, MatchQueue { window, matches: VecDeque::new() })),
        );
        while let Some(event) = scan.next().await? {
            match event {
                ScanEvent::Records(chunk) => {
                    for record in &chunk.records {
                        if selector.matches(record).await {
                            self.enqueue(record);
                        }
                    }
                }
                ScanEvent::Gap(gap) => {
                    if gap.cause.is_transient() {
                        // The cursor stays before this window, so the next page tries it again.
                        self.queues.remove(&gap.partition);
                        self.windows.remove(&gap.partition);
                    }
                    self.page.gaps.push(gap);
                }
            }
        }
        self.remove_empty_queues();
        Ok(())
    }

    fn enqueue(&mut self, record: &ConsumedRecord) {
        let queue = self.queues.get_mut(&record.lane).expect("each scanned partition has a queue");
        let found = Match { offset: record.offset.0, timestamp: record.timestamp };
        match self.order {
            Order::NewestFirst => queue.matches.push_front(found),
            Order::OldestFirst => queue.matches.push_back(found),
        }
    }

    /// Moves the next match into the page. Returns `false` if no match is queued.
    fn take_next(&mut self) -> bool {
        let queues = self.queues.iter_mut();
        let next = match self.order {
            Order::NewestFirst => queues.max_by_key(|(_, queue)| queue.matches[0].timestamp),
            Order::OldestFirst => queues.min_by_key(|(_, queue)| queue.matches[0].timestamp),
        };
        let Some((partition, queue)) = next else { return false };
        let offset = queue.matches.pop_front().expect("empty queues are removed").offset;
        self.page.offsets.entry(partition.clone()).or_default().insert(offset);
        self.page.advance(partition, self.order, &(offset..offset + 1));
        self.remove_empty_queues();
        true
    }

    /// Moves the cursor past each window that has no further match.
    fn remove_empty_queues(&mut self) {
        self.queues.retain(|partition, queue| {
            if queue.matches.is_empty() {
                self.page.advance(partition, self.order, &queue.window);
            }
            !queue.matches.is_empty()
        });
    }
}

impl Page {
    pub fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    fn advance(&mut self, partition: &Lane, order: Order, covered: &Range<i64>) {
        order.advance(self.remaining.get_mut(partition).expect("a window lies in a range"), covered);
    }
}

/// The records of a [`Page`]. Records that have become unreadable since their selection are added to its gaps.
#[derive(Debug)]
pub struct PageRecords<'a> {
    page: &'a mut Page,
    scan: Scan,
    records: std::vec::IntoIter<ConsumedRecord>,
}

impl PageRecords<'_> {
    pub async fn next(&mut self) -> Result<Option<ConsumedRecord>, CliError> {
        loop {
            let offsets = &self.page.offsets;
            if let Some(record) = self.records.find(|record| offsets[&record.lane].contains(&record.offset.0))
            {
                return Ok(Some(record));
            }
            match self.scan.next().await? {
                Some(ScanEvent::Records(chunk)) => self.records = chunk.records.into_iter(),
                // The cursor has passed these records, so only a repeated request can return them.
                Some(ScanEvent::Gap(gap)) if gap.cause.is_transient() => {
                    return Err(CliError::new(gap).with_suffix("; repeat the request"));
                }
                Some(ScanEvent::Gap(gap)) => {
                    if offsets[&gap.partition].iter().any(|offset| gap.offsets.contains(offset)) {
                        self.page.gaps.push(gap);
                    }
                }
                None => return Ok(None),
            }
        }
    }
}
