//! Lists the records of a topic page by page, and returns single records.

mod live;
mod preview;
mod query;

pub(super) use live::LiveRecords;
pub(super) use preview::{preview, previews};
pub(super) use query::{OpenQuery, RecordQuery, check_partition};

use super::viewer::Viewer;
use highwater_client::ConsumedRecord;
use highwater_core::replica::Isolation;
use highwater_operations::CliError;
use highwater_records::codec::CodecOptions;
use highwater_records::reader::{
    Gap, GapCause, Order, Page, PageQuery, ReaderOptions, ResolvedRange, ScanEvent, offset_count,
};
use highwater_records::record::RecordJson;
use preview::ListedRecord;
use query::Cursor;
use serde::Serialize;
use serde_json::Value;
use std::time::Duration;

/// How long a page searches for matches. Its cursor continues the search.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);

/// A page needs few records from each of possibly many partitions.
pub(super) const PAGE_OPTIONS: ReaderOptions = ReaderOptions {
    isolation: Isolation::ReadUncommitted,
    fetch_bytes_max: 4 << 20,
    partition_bytes_max: 256 << 10,
    stall_timeout: Some(Duration::from_secs(5)),
    skip_damaged: true,
};

/// The response of `GET /api/records`.
#[derive(Debug, Serialize)]
pub(super) struct RecordList {
    /// The previews, oldest first.
    records: Vec<Value>,
    /// The number of records that were examined.
    read: u64,
    #[serde(flatten)]
    paging: Paging,
}

/// The cursors of a page, and its warnings.
#[derive(Debug, Default, Serialize)]
pub(super) struct Paging {
    /// The parameter `at` for the newer records, if the list runs forwards and has not ended.
    pub(super) next: Option<String>,
    /// The parameter `before` for the older records, if the list runs backwards and has not ended.
    pub(super) previous: Option<String>,
    pub(super) notes: Vec<String>,
}

impl Paging {
    /// Adds notes on the offsets that could not be read. Call it after loading the page's records.
    #[must_use]
    pub(super) fn with_gaps(mut self, page: &Page) -> Self {
        self.notes.extend(page.gaps.iter().map(ToString::to_string));
        self
    }
}

pub(super) async fn list(viewer: &Viewer, query: &RecordQuery) -> Result<RecordList, CliError> {
    let mut open = query.open(viewer, PAGE_OPTIONS).await?;
    let (mut page, paging) = select_page(query, &mut open).await?;
    let mut listed = Vec::new();
    let mut records = open.reader.load(&mut page);
    while let Some(record) = records.next().await? {
        listed.push(ListedRecord::new(&record, &open.decoder).await);
    }
    listed.sort_by_key(|record| (record.timestamp, record.position.clone()));
    Ok(RecordList {
        records: preview::with_transaction_states(&open.reader, listed).await,
        read: open.selector.examined(),
        paging: paging.with_gaps(&page),
    })
}

/// Selects the page that `query` names.
pub(super) async fn select_page(
    query: &RecordQuery,
    open: &mut OpenQuery,
) -> Result<(Page, Paging), CliError> {
    let (order, cursor) = match (query.at.as_deref(), query.before.as_deref()) {
        (Some(_), Some(_)) => return Err(CliError::usage("give either `at` or `before`")),
        (None, None) => (open.order(), None),
        (at, None) => (Order::OldestFirst, at),
        (None, before) => (Order::NewestFirst, before),
    };
    // The cursor keeps the entries of partitions that are offline now.
    let mut cursor = Cursor::parse(cursor)?;
    let ResolvedRange { mut offsets, mut notes, .. } = resolve_list(open).await?;
    for (name, range) in &mut offsets {
        match (cursor.0.get(&name.partition), order) {
            (Some(offset), Order::OldestFirst) if *offset < range.start => {
                let gap =
                    Gap { partition: name.clone(), offsets: *offset..range.start, cause: GapCause::Deleted };
                notes.push(gap.to_string());
            }
            (Some(offset), Order::OldestFirst) => range.start = *offset,
            (Some(offset), Order::NewestFirst) => range.end = range.end.min(*offset),
            (None, _) => {}
        }
    }
    let page_query = PageQuery { order, limit: query.limit(), timeout: PAGE_TIMEOUT };
    let page = open.reader.page(&offsets, page_query, &mut open.selector).await?;
    if page.is_timed_out {
        notes.push(format!(
            "Only {} records were searched in time; the next page continues.",
            open.selector.examined()
        ));
    }
    notes.extend(open.selector.undecoded_note());
    for (name, range) in &page.remaining {
        cursor.0.insert(name.partition, if order == Order::OldestFirst { range.start } else { range.end });
    }
    let cursor = (offset_count(&page.remaining) > 0).then(|| cursor.to_text());
    let paging = match order {
        Order::OldestFirst => Paging { next: cursor, previous: None, notes },
        Order::NewestFirst => Paging { next: None, previous: cursor, notes },
    };
    Ok((page, paging))
}

/// Resolves the offsets of a list. It must respond within seconds, so it reads only a limited distance past its end.
async fn resolve_list(open: &OpenQuery) -> Result<ResolvedRange, CliError> {
    let mut range = open.resolve(open.end).await?;
    range.notes.extend(open.offline.clone());
    if open.can_match_beyond_end() {
        let lookahead = range.lookahead();
        range.extend(&lookahead);
        if lookahead != range.beyond_end {
            range.notes.push(format!(
                "Only {} offsets after Until were checked for earlier timestamps; a search or an export checks all.",
                offset_count(&lookahead)
            ));
        }
    }
    Ok(range)
}

/// Returns the JSON of one record with its entire key and value.
pub(super) async fn one(
    viewer: &Viewer,
    topic: &str,
    partition: i32,
    offset: i64,
    codec: CodecOptions,
) -> Result<Value, CliError> {
    let record = read_one(viewer, topic, partition, offset).await?;
    let mut json = serde_json::to_value(RecordJson::new(&record)).unwrap_or_default();
    preview::add_decoded(&mut json, &viewer.schemas()?.decoder(codec).decode(&record).await, usize::MAX);
    Ok(json)
}

/// Reads the record at exactly this offset.
pub(super) async fn read_one(
    viewer: &Viewer,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<ConsumedRecord, CliError> {
    let open = RecordQuery::in_partition(topic, partition).open(viewer, PAGE_OPTIONS).await?;
    let mut ranges = open.reader.log_ranges(&open.partitions).await?;
    ranges.retain(|_, log| log.contains(&offset));
    ranges.values_mut().for_each(|range| *range = offset..offset + 1);
    let record = match open.reader.scan(&ranges).next().await? {
        Some(ScanEvent::Records(mut chunk)) => chunk.records.pop(),
        Some(ScanEvent::Gap(gap)) => return Err(CliError::new(gap)),
        None => None,
    };
    record.ok_or_else(|| CliError::new(format!("{topic}-{partition} has no record at offset {offset}")))
}
