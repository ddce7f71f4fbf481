//! The live view of a topic's new records.

use super::query::Cursor;
use super::{OpenQuery, PAGE_OPTIONS, RecordQuery};
use crate::page::live::View;
use crate::page::viewer::Viewer;
use highwater_input::position::{EndPosition, LogPosition};
use highwater_operations::CliError;
use highwater_records::reader::{Order, PartitionRecords, ReaderOptions, RecordStream, Shortlist};
use serde::Serialize;
use serde_json::Value;
use std::time::Duration;
use tokio::time::sleep;

/// An update has at most this number of records and only counts the others, because a user cannot read faster.
const UPDATE_RECORDS_MAX: usize = 100;
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// The number of offsets per partition that the view reads of those that it has missed during a pause.
const CATCH_UP_MAX: i64 = 1000;
const LIVE_OPTIONS: ReaderOptions =
    ReaderOptions { fetch_bytes_max: 2 << 20, partition_bytes_max: 1 << 20, ..PAGE_OPTIONS };

#[derive(Debug)]
pub(in crate::page) struct LiveRecords {
    query: OpenQuery,
    stream: RecordStream,
    /// The number of records that have arrived since the last update.
    arrived: usize,
}

#[derive(Serialize)]
pub(in crate::page) struct LiveUpdate {
    /// The cursor after these records. It must be the first field, where the browser finds it without parsing.
    at: String,
    records: Vec<Value>,
    /// The number of records that have arrived too, but are not included.
    skipped: usize,
    notes: Vec<String>,
}

impl LiveRecords {
    pub(in crate::page) async fn new(viewer: &Viewer, query: RecordQuery) -> Result<Self, CliError> {
        let mut open = query.open(viewer, LIVE_OPTIONS).await?;
        if let Some(message) = &open.offline {
            return Err(CliError::new(message));
        }
        open.start.get_or_insert(LogPosition::Latest);
        let mut ranges = open.resolve(EndPosition::Latest).await?.offsets;
        let mut arrived = 0;
        if query.at.is_some() {
            let cursor = Cursor::parse(query.at.as_deref())?;
            for (name, range) in &mut ranges {
                // A partition without an entry is new, and one that ends before its entry was created again.
                let resumed =
                    cursor.0.get(&name.partition).copied().filter(|offset| *offset <= range.end).unwrap_or(0);
                range.start = resumed.max(range.end - CATCH_UP_MAX);
                arrived += usize::try_from(range.start - resumed).unwrap_or(0);
            }
        }
        let stream = open.reader.follow(&ranges);
        let stream = if query.partition.is_none() { stream.with_new_partitions() } else { stream };
        Ok(Self { query: open, stream, arrived })
    }

    /// Counts the matches among the fetched records, and returns the newest of them.
    async fn select(&mut self, partitions: Vec<PartitionRecords>) -> Result<Shortlist, CliError> {
        let mut newest = Shortlist::new(Order::NewestFirst, UPDATE_RECORDS_MAX);
        for mut partition in partitions {
            while let Some(chunk) = partition.next_chunk()? {
                let mut matches = Vec::new();
                for record in chunk.records {
                    if self.query.selector.matches(&record).await {
                        matches.push(record);
                    }
                }
                self.arrived += matches.len();
                newest.offer(matches);
                tokio::task::yield_now().await;
            }
        }
        Ok(newest)
    }
}

impl View for LiveRecords {
    type Update = LiveUpdate;

    async fn next(&mut self) -> Result<LiveUpdate, CliError> {
        loop {
            let fetch = self.stream.poll().await?;
            let mut notes = Vec::from_iter(fetch.gaps.iter().map(ToString::to_string));
            notes.extend(
                fetch.recreated.iter().map(|topic| format!("Topic {topic} was deleted and created again.")),
            );
            let reported = self.query.selector.undecoded_note();
            let newest = self.select(fetch.partitions).await?;
            notes.extend(self.query.selector.undecoded_note().filter(|note| reported.as_ref() != Some(note)));
            let mut records = newest.records();
            if records.is_empty() && notes.is_empty() {
                continue;
            }
            records.reverse();
            let positions =
                self.stream.positions().into_iter().map(|(name, offset)| (name.partition, offset));
            let at = Cursor(positions.collect()).to_text();
            let skipped = std::mem::take(&mut self.arrived) - records.len();
            let records = self.query.previewer().previews(&self.query.reader, records).await;
            drop(newest);
            sleep(UPDATE_INTERVAL).await;
            return Ok(LiveUpdate { at, records, skipped, notes });
        }
    }
}
