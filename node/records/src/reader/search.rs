//! Filters any number of records, and reports the matches and the progress chunk by chunk.

use super::batches::memory_size;
use super::pace::{self, Pace};
use super::window::Windows;
use super::{Chunk, OffsetRanges, Order, RecordReader, Scan, ScanEvent, offset_count};
use crate::filter::Selector;
use highwater_cluster_client::CliError;
use serde::Serialize;

/// The length of a partition's first window. The partitions take turns, so the first matches come from all of them.
const FIRST_WINDOW_OFFSETS: i64 = 4096;

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Progress {
    /// The number of records in the time range that were examined.
    pub read: u64,
    /// The number of matches.
    pub hits: u64,
    /// The number of offsets that were searched, including those without a record.
    pub offsets_done: i64,
    /// The total number of offsets to search.
    pub offsets: i64,
}

/// A search through fixed ranges. Dropping it stops the fetching.
#[derive(Debug)]
pub struct Search {
    reader: RecordReader,
    windows: Windows,
    scan: Option<Scan>,
    pace: Pace,
    pub selector: Selector,
    pub progress: Progress,
}

impl Search {
    /// Creates a search. It may use smaller fetches than `reader` allows, so that it delays other requests less.
    pub fn new(mut reader: RecordReader, ranges: &OffsetRanges, order: Order, selector: Selector) -> Self {
        let options = &mut reader.options;
        options.fetch_bytes_max = options.fetch_bytes_max.min(pace::fetch_bytes(ranges.len()));
        options.partition_bytes_max = options.partition_bytes_max.min(options.fetch_bytes_max);
        Self {
            reader,
            windows: Windows::new(ranges, order, FIRST_WINDOW_OFFSETS, i64::MAX),
            scan: None,
            pace: Pace::new(),
            selector,
            progress: Progress { offsets: offset_count(ranges), ..Progress::default() },
        }
    }

    /// Returns the matches of the next chunk, which may be none, or a gap. Returns `None` at the end of the search.
    pub async fn next(&mut self) -> Result<Option<ScanEvent>, CliError> {
        loop {
            let Some(scan) = &mut self.scan else {
                let Some(windows) = self.windows.take(|_| true) else { return Ok(None) };
                self.scan = Some(self.reader.scan(&windows));
                continue;
            };
            match scan.next().await? {
                Some(ScanEvent::Records(chunk)) => {
                    return Ok(Some(ScanEvent::Records(self.filter(chunk).await)));
                }
                Some(ScanEvent::Gap(gap)) => {
                    if gap.cause.is_transient() {
                        self.windows.remove(&gap.partition);
                    }
                    return Ok(Some(ScanEvent::Gap(gap)));
                }
                None => self.scan = None,
            }
        }
    }

    async fn filter(&mut self, chunk: Chunk) -> Chunk {
        let mut records = Vec::new();
        for record in chunk.records {
            self.pace.count(memory_size(&record));
            if self.selector.matches(&record).await {
                records.push(record);
            }
        }
        self.progress.read = self.selector.examined();
        self.progress.hits += records.len() as u64;
        self.progress.offsets_done += chunk.offsets.end - chunk.offsets.start;
        Chunk { records, ..chunk }
    }
}
