//! The live view of a topic's new records.

use super::query::Cursor;
use super::{OpenQuery, PAGE_OPTIONS, RecordQuery};
use crate::page::live::View;
use crate::page::viewer::Viewer;
use highwater_core::security::{Operation, Resource};
use highwater_core::text::format_name_list;
use highwater_input::position::{EndPosition, LogPosition};
use highwater_operations::CliError;
use highwater_operations::offsets::PartitionName;
use highwater_records::reader::{
    Fetch, OffsetRanges, Order, PartitionRecords, ReaderOptions, RecordStream, Shortlist,
};
use serde::Serialize;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// An update has at most this number of records and only counts the others, because a user cannot read faster.
const UPDATE_RECORDS_MAX: usize = 100;
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// The number of offsets per partition that the view reads of those that it has missed during a pause.
const CATCH_UP_MAX: i64 = 1000;
/// How often the view checks which leaders respond, and how long a poll may take. One silent leader stalls a poll.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const LIVE_OPTIONS: ReaderOptions =
    ReaderOptions { fetch_bytes_max: 2 << 20, partition_bytes_max: 1 << 20, ..PAGE_OPTIONS };

#[derive(Debug)]
pub(in crate::page) struct LiveRecords {
    viewer: Arc<Viewer>,
    request: RecordQuery,
    query: OpenQuery,
    /// `None` after a failed or cancelled poll, which may have skipped records.
    stream: Option<RecordStream>,
    /// The positions after the last complete poll. It keeps the entries of unavailable partitions.
    cursor: Cursor,
    next_check: Instant,
    /// The notes for the next update.
    notes: Vec<String>,
    /// The number of records that have arrived since the last update.
    arrived: usize,
    /// Whether the topic was deleted and created again since the last update.
    is_recreated: bool,
}

#[derive(Serialize)]
pub(in crate::page) struct LiveUpdate {
    /// The cursor after these records. It must be the first field, where the browser finds it without parsing.
    at: String,
    /// Whether the earlier updates belong to a deleted topic of the same name.
    is_recreated: bool,
    records: Vec<Value>,
    /// The number of records that have arrived too, but are not included.
    skipped: usize,
    notes: Vec<String>,
}

impl LiveRecords {
    pub(in crate::page) async fn new(viewer: &Arc<Viewer>, request: RecordQuery) -> Result<Self, CliError> {
        let mut query = request.open(viewer, LIVE_OPTIONS).await?;
        query.start.get_or_insert(LogPosition::Latest);
        let mut ranges = query.resolve(EndPosition::Latest).await?.offsets;
        let mut live = Self {
            viewer: viewer.clone(),
            cursor: Cursor::parse(request.at.as_deref())?,
            notes: Vec::from_iter(query.offline.clone()),
            request,
            query,
            stream: None,
            next_check: Instant::now() + CHECK_INTERVAL,
            arrived: 0,
            is_recreated: false,
        };
        if live.request.at.is_some() {
            live.resume(&mut ranges);
        }
        live.follow(&ranges)?;
        Ok(live)
    }

    /// Moves the starts of `ranges` to the cursor.
    fn resume(&mut self, ranges: &mut OffsetRanges) {
        for (name, range) in ranges {
            // A partition without an entry is new, and one that ends before its entry was created again.
            let resumed = self
                .cursor
                .0
                .get(&name.partition)
                .copied()
                .filter(|offset| *offset <= range.end)
                .unwrap_or(0);
            range.start = resumed.max(range.end - CATCH_UP_MAX);
            self.arrived += usize::try_from(range.start - resumed).unwrap_or(0);
        }
    }

    fn follow(&mut self, ranges: &OffsetRanges) -> Result<(), CliError> {
        self.cursor = self.cursor.moved_to(ranges, |range| range.start.min(range.end));
        // A broker responds in order, so a waiting fetch would delay every other request on a shared connection.
        let stream = self.query.reader.clone().with_client(self.viewer.new_client()?).follow(ranges);
        self.stream =
            Some(if self.request.partition.is_none() { stream.with_new_partitions() } else { stream });
        Ok(())
    }

    /// Replaces the stream if it has failed, or if other partitions are available now.
    async fn check_partitions(&mut self) -> Result<(), CliError> {
        let query = self.request.open(&self.viewer, LIVE_OPTIONS).await?;
        if self.stream.is_some() && query.omitted == self.query.omitted {
            return Ok(());
        }
        let mut ranges = query.reader.log_ranges(&query.partitions).await?;
        if query.topic_id == self.query.topic_id {
            self.include_recovered(&ranges);
        } else {
            self.cursor = Cursor::default();
            self.is_recreated = true;
            self.notes.push(format!("Topic {} was deleted and created again.", self.request.topic));
        }
        self.notes.extend(query.offline.clone());
        self.query = query;
        self.resume(&mut ranges);
        self.follow(&ranges)
    }

    /// Reports the omitted partitions that are among `ranges` again. Those without a position start at their end.
    fn include_recovered(&mut self, ranges: &OffsetRanges) {
        let mut recovered = Vec::new();
        for (name, range) in ranges.iter().filter(|(name, _)| self.query.omitted.contains(*name)) {
            let offset = self.cursor.0.entry(name.partition).or_insert(range.end);
            recovered.push(format!("{} from offset {offset}", PartitionName::from(name)));
        }
        if !recovered.is_empty() {
            self.notes.push(format!("Available again: {}.", format_name_list(&recovered)));
        }
    }

    async fn poll(&mut self) -> Result<Fetch, CliError> {
        if self.stream.is_none() || Instant::now() >= self.next_check {
            self.check_partitions().await?;
            self.next_check = Instant::now() + CHECK_INTERVAL;
        }
        let mut stream = self.stream.take().expect("a successful check leaves a stream");
        let Ok(polled) = timeout(CHECK_INTERVAL, stream.poll()).await else { return Ok(Fetch::default()) };
        // Unlike the broker's error code, this error names a revoked permission.
        self.viewer.require(Operation::Read, Resource::topic(&self.request.topic))?;
        let fetch = polled?;
        if !fetch.recreated.is_empty() {
            // The next check opens the new topic, whose partitions may differ.
            return Ok(Fetch::default());
        }
        self.cursor.0.extend(stream.positions().into_iter().map(|(name, offset)| (name.partition, offset)));
        self.stream = Some(stream);
        Ok(fetch)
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
            let fetch = self.poll().await?;
            let mut notes = std::mem::take(&mut self.notes);
            notes.extend(fetch.gaps.iter().map(ToString::to_string));
            let reported = self.query.selector.undecoded_note();
            let newest = self.select(fetch.partitions).await?;
            notes.extend(self.query.selector.undecoded_note().filter(|note| reported.as_ref() != Some(note)));
            let mut records = newest.records();
            if records.is_empty() && notes.is_empty() {
                continue;
            }
            records.reverse();
            let at = self.cursor.to_text();
            let skipped = std::mem::take(&mut self.arrived) - records.len();
            let records = self.query.previewer().previews(&self.query.reader, records).await;
            drop(newest);
            sleep(UPDATE_INTERVAL).await;
            let is_recreated = std::mem::take(&mut self.is_recreated);
            return Ok(LiveUpdate { at, is_recreated, records, skipped, notes });
        }
    }
}
