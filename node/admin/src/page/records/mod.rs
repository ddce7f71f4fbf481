//! Lists the records of a topic page by page, and returns single records.

mod detail;
mod edit;
mod live;
mod parameters;
mod placement;
mod preview;
mod query;

pub(super) use detail::{check_topic_id, describe_record, read_record};
pub(super) use edit::{EditRequest, send_edited};
pub(super) use live::LiveRecords;
pub(super) use parameters::reject_unknown_parameters;
pub(super) use placement::PlacementCheck;
pub(super) use preview::{Previewer, preview};
pub(super) use query::{OpenQuery, RecordQuery, check_partition};

use super::viewer::Viewer;
use highwater_input::position::EndPosition;
use highwater_operations::CliError;
use highwater_records::reader::{
    Gap, GapCause, Order, Page, PageQuery, ReaderOptions, ResolvedRange, offset_count,
};
use query::Cursor;
use serde::Serialize;
use serde_json::Value;
use std::time::Duration;

/// How long a page searches for matches. Its cursor continues the search.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const PAGE_OPTIONS: ReaderOptions = ReaderOptions::PAGE;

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
    /// The cursor for the opposite direction, unless this is the first page.
    pub(super) reverse: Option<String>,
    /// The cursor after the newest record of the list, from which a live view continues without a gap.
    pub(super) end: String,
    /// The number of offsets in all pages together.
    pub(super) offsets: i64,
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
    let previewer = open.previewer();
    let mut listed = Vec::new();
    let mut records = open.reader.load(&mut page);
    while let Some(record) = records.next().await? {
        listed.push(previewer.listed(&record).await);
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
    let ResolvedRange { offsets: all_offsets, mut notes, .. } = resolve_list(open).await?;
    let (order, cursor) = page_start(query, open, &mut notes).await?;
    let mut offsets = all_offsets.clone();
    for (name, range) in &mut offsets {
        match (cursor.0.get(&name.partition), order) {
            (Some(offset), Order::OldestFirst) if *offset < range.start && query.at.is_some() => {
                let gap =
                    Gap { partition: name.clone(), offsets: *offset..range.start, cause: GapCause::Deleted };
                notes.push(gap.to_string());
            }
            (Some(offset), Order::OldestFirst) => range.start = range.start.max(*offset),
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
    notes.extend(open.selector.missing_fields_note());
    // The cursors keep the entries of partitions that are offline now.
    let starts =
        |ranges| cursor.moved_to(ranges, |range| range.start).to_text() + open.cursor_suffix.as_str();
    let ends = |ranges| cursor.moved_to(ranges, |range| range.end).to_text() + open.cursor_suffix.as_str();
    let has_more = offset_count(&page.remaining) > 0;
    let has_skipped = offset_count(&offsets) < offset_count(&all_offsets);
    let mut paging =
        Paging { notes, end: ends(&all_offsets), offsets: offset_count(&all_offsets), ..Paging::default() };
    match order {
        Order::OldestFirst => {
            paging.next = has_more.then(|| starts(&page.remaining));
            paging.reverse = has_skipped.then(|| starts(&offsets));
        }
        Order::NewestFirst => {
            paging.previous = has_more.then(|| ends(&page.remaining));
            paging.reverse = has_skipped.then(|| ends(&offsets));
        }
    }
    Ok((page, paging))
}

/// Returns the direction of the requested page, and the cursor at which it starts.
async fn page_start(
    query: &RecordQuery,
    open: &OpenQuery,
    notes: &mut Vec<String>,
) -> Result<(Order, Cursor), CliError> {
    match (query.at.as_deref(), query.before.as_deref(), open.jump) {
        (None, None, None) => Ok((open.order(), Cursor::default())),
        (at, None, None) => Ok((Order::OldestFirst, Cursor::parse(at)?)),
        (None, before, None) => Ok((Order::NewestFirst, Cursor::parse(before)?)),
        (None, None, Some(position)) => {
            let target = open.reader.resolve(&open.partitions, position, EndPosition::Latest).await?;
            notes.extend(target.notes);
            Ok((
                Order::OldestFirst,
                Cursor::default().moved_to(&target.offsets, |range| range.start.min(range.end)),
            ))
        }
        _ => Err(CliError::usage("give only one of `at`, `before` and `jump`")),
    }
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
