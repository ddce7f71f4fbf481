//! A search through any number of records, in the memory of two fetches and one unpacked batch.

mod decoding;
pub mod export;
mod fetch;
mod pace;
mod plan;
mod shortlist;

pub use decoding::{Asking, SchemaSource};
pub use fetch::Source;
pub use plan::{Order, Plan};
pub use shortlist::Shortlist;

use crate::filter::Filter;
use bytes::Bytes;
use decoding::Decoding;
use fetch::{Aborted, Fetched, Fetching};
use highwater_client::ConsumedRecord;
use highwater_cluster_client::CliError;
use highwater_cluster_client::client::Client;
use highwater_core::batch::{self, BatchError, Record};
use pace::Pace;
use plan::Stretch;
use serde::Serialize;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The length of a turn. After each, a search hands over its hits and lets the other searches run.
const TURN_BYTES: usize = 128 << 10;
/// What a record or a header weighs beside its bytes.
const OVERHEAD_BYTES: usize = 64;

/// How far a search has come.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Progress {
    /// Records that were read.
    pub read: u64,
    /// Those of them that pass the filter.
    pub hits: u64,
    /// Offsets that were searched. Not each has a record.
    pub offsets_done: i64,
    /// Offsets that are to be searched in all.
    pub offsets: i64,
}

/// What a search tells, in the order in which it happens.
#[derive(Debug)]
pub enum News {
    /// Some more records were searched. The hits share the memory of their batch.
    Turn(Vec<ConsumedRecord>, Progress),
    /// Some records were not searched: which, and why.
    Gap(String),
    /// Some records were searched without their schemas: how many, and why.
    Undecoded(String),
    /// Nothing follows.
    End(Result<(), CliError>),
}

/// Searches what the plan has. Dropping the future stops it.
pub fn run(
    client: Client,
    plan: Plan,
    filter: Filter,
    schemas: Arc<dyn SchemaSource>,
    news: mpsc::Sender<News>,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let mut search = Search {
        client,
        progress: Progress { offsets: plan.offsets(), ..Progress::default() },
        plan,
        decoding: Decoding::new(schemas, &filter),
        filter,
        hits: Vec::new(),
        turn_bytes: 0,
        pace: Pace::new(),
        ahead: None,
        news,
    };
    Box::pin(async move {
        let outcome = search.all().await;
        search.end_turn().await;
        if let Some(note) = search.decoding.note() {
            search.tell(News::Undecoded(note)).await;
        }
        search.tell(News::End(outcome)).await;
    })
}

struct Search {
    client: Client,
    plan: Plan,
    filter: Filter,
    decoding: Decoding,
    progress: Progress,
    /// Those of this turn.
    hits: Vec<ConsumedRecord>,
    turn_bytes: usize,
    pace: Pace,
    /// The next fetch of the stretch, which the broker answers while this one is searched.
    ahead: Option<Fetching>,
    news: mpsc::Sender<News>,
}

impl Search {
    async fn all(&mut self) -> Result<(), CliError> {
        while let Some(mut stretch) = self.plan.take() {
            while !stretch.offsets.is_empty() {
                self.advance(&mut stretch).await?;
            }
            self.end_turn().await;
        }
        Ok(())
    }

    /// Fetches the beginning of a stretch, and takes off it what was searched or cannot be.
    async fn advance(&mut self, stretch: &mut Stretch) -> Result<(), CliError> {
        let partition = stretch.lane.partition;
        let Range { start: first, end } = stretch.offsets;
        let begin = |offset| Fetching::begin(&self.client, &stretch.lane, offset, self.plan.source);
        let fetching = self.ahead.take().unwrap_or_else(|| begin(first));
        assert_eq!(fetching.offset, first, "a fetch ahead begins where the one before it ends");
        match fetching.answer().await? {
            Fetched::Batches(batches, aborted) => {
                let ends = batch::complete_batches(batches.clone()).map(|(header, _)| header.next_offset().0);
                self.ahead = ends.max().filter(|next| *next < end).map(begin);
                let searched = self.batches(batches, aborted, stretch).await;
                searched.map_err(|error| {
                    CliError::new(format!("partition {partition}, from offset {first} on: {error}"))
                })?;
            }
            Fetched::Missing { next, why } => {
                stretch.offsets.start = next.min(end);
                let last = stretch.offsets.start - 1;
                self.tell(News::Gap(format!(
                    "Offsets {first} to {last} of partition {partition} were not searched: {why}."
                )))
                .await;
            }
            Fetched::Unavailable(why) => {
                stretch.offsets.start = end;
                self.plan.give_up(&stretch.lane);
                self.tell(News::Gap(format!("The rest of partition {partition} was not searched: {why}.")))
                    .await;
            }
        }
        Ok(())
    }

    async fn batches(
        &mut self,
        batches: Bytes,
        mut aborted: Aborted,
        stretch: &mut Stretch,
    ) -> Result<(), BatchError> {
        for (header, batch) in batch::complete_batches(batches) {
            if !batch::is_crc_valid(&batch) {
                return Err(BatchError::Crc { stated: header.crc });
            }
            if !aborted.skips(&header) {
                self.batch(&batch, stretch).await?;
            }
            let next = header.next_offset().0.clamp(stretch.offsets.start, stretch.offsets.end);
            self.progress.offsets_done += next - stretch.offsets.start;
            stretch.offsets.start = next;
            if stretch.offsets.is_empty() {
                break;
            }
        }
        Ok(())
    }

    async fn batch(&mut self, batch: &Bytes, stretch: &Stretch) -> Result<(), BatchError> {
        let needs_decoding = self.filter.needs_decoding();
        for record in batch::records(batch)? {
            let Record { offset, timestamp, key, value, headers, .. } = record?;
            let record =
                ConsumedRecord { lane: stretch.lane.clone(), offset, timestamp, key, value, headers };
            let mut bytes = weight(&record);
            if stretch.offsets.contains(&offset.0) {
                let [key, value] = if needs_decoding && decoding::names_schema(&record) {
                    self.decoding.decode(&record).await
                } else {
                    [None, None]
                };
                bytes += key.iter().chain(&value).map(String::len).sum::<usize>();
                self.progress.read += 1;
                if self.filter.matches(&record, key.as_deref(), value.as_deref()) {
                    self.progress.hits += 1;
                    self.hits.push(record);
                }
            }
            self.pace.count(bytes);
            self.turn_bytes += bytes;
            if self.turn_bytes >= TURN_BYTES {
                self.end_turn().await;
            }
        }
        Ok(())
    }

    async fn end_turn(&mut self) {
        self.turn_bytes = 0;
        let hits = std::mem::take(&mut self.hits);
        self.tell(News::Turn(hits, self.progress)).await;
        tokio::task::yield_now().await;
    }

    async fn tell(&self, news: News) {
        // Whoever no longer listens drops the search, too.
        let _ = self.news.send(news).await;
    }
}

/// About the memory that a record takes.
fn weight(record: &ConsumedRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers =
        record.headers.iter().map(|header| OVERHEAD_BYTES + header.key.len() + length(&header.value));
    OVERHEAD_BYTES + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}
