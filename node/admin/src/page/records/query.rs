//! The query that the list, the search, the live view and the export share.

use super::Previewer;
use crate::page::viewer::Viewer;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use highwater_client::{Lane, Topic};
use highwater_core::ids::PartitionIndex;
use highwater_core::replica::Isolation;
use highwater_core::security::Operation;
use highwater_core::sorted::SortedMap;
use highwater_core::text::format_name_list;
use highwater_input::datetime;
use highwater_input::position::{self, EndPosition, LogPosition};
use highwater_operations::CliError;
use highwater_operations::offsets::PartitionName;
use highwater_records::codec::{CodecOptions, Decoder};
use highwater_records::filter::{Filter, Selector, TimeRange};
use highwater_records::reader::{
    OffsetRanges, Order, ReaderOptions, RecordReader, ResolvedRange, offset_count, partitions_of,
};
use serde::Deserialize;
use std::ops::Range;

const RECORDS_DEFAULT: usize = 50;
const RECORDS_MAX: usize = 500;
const COLUMNS_MAX: usize = 16;

/// The query parameters that select records. `parameters.rs` lists their names for each route.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::page) struct RecordQuery {
    pub(in crate::page) topic: String,
    pub(super) partition: Option<i32>,
    /// A position, as for `highwater consume --from`.
    from: String,
    /// A position, as for `highwater consume --until`.
    until: String,
    /// The cursor from which to continue forwards.
    pub(super) at: Option<String>,
    /// The cursor from which to continue backwards.
    pub(super) before: Option<String>,
    /// The position of a list's first page. Unlike `from`, it does not exclude the earlier records from the list.
    jump: String,
    /// The end of the range to start at, if there is no cursor.
    order: Option<Order>,
    /// Whether to read as a `read_committed` consumer does.
    committed: bool,
    /// The comma-separated paths of the value's fields to add to each preview.
    columns: String,
    count: Option<usize>,
    #[serde(flatten)]
    filter: Filter,
    #[serde(flatten)]
    pub(super) codec: CodecOptions,
}

/// A [`RecordQuery`] that is authorized and parsed.
#[derive(Debug)]
pub(in crate::page) struct OpenQuery {
    pub(in crate::page) reader: RecordReader,
    pub(in crate::page) decoder: Decoder,
    pub(in crate::page) selector: Selector,
    pub(in crate::page) topic_id: String,
    /// The selected partitions that have no leader, or whose leader does not respond.
    pub(super) omitted: Vec<Lane>,
    /// The selected partitions whose leader responds.
    pub(super) partitions: Vec<Lane>,
    /// A message that names the omitted partitions, if there are any.
    pub(in crate::page) offline: Option<String>,
    pub(super) start: Option<LogPosition>,
    /// `@MILLISECONDS` if the start is a relative time, and otherwise empty. A list appends it to its cursors.
    pub(super) cursor_suffix: String,
    pub(super) end: EndPosition,
    pub(super) jump: Option<LogPosition>,
    order: Option<Order>,
    columns: Vec<String>,
}

impl RecordQuery {
    /// Users type the filter, so an error omits the preamble of axum's parser.
    pub(in crate::page) fn extract(query: Result<Query<Self>, QueryRejection>) -> Result<Self, CliError> {
        let Query(query) = query.map_err(|rejection| {
            CliError::usage(
                std::error::Error::source(&rejection)
                    .map_or_else(|| rejection.body_text(), ToString::to_string),
            )
        })?;
        if query.topic.is_empty() {
            return Err(CliError::usage("the query parameter `topic` is required"));
        }
        Ok(query)
    }

    /// Selects the newest `count` records of a topic.
    pub(in crate::page) fn newest(topic: &str, count: usize) -> Self {
        Self { topic: topic.to_owned(), count: Some(count), ..Self::default() }
    }

    pub(super) fn in_partition(topic: &str, partition: i32) -> Self {
        Self { topic: topic.to_owned(), partition: Some(partition), ..Self::default() }
    }

    /// Returns the maximum number of records to display.
    pub(in crate::page) fn limit(&self) -> usize {
        self.count.unwrap_or(RECORDS_DEFAULT).min(RECORDS_MAX)
    }

    /// Checks the user's permission and the query, and creates the reader.
    pub(in crate::page) async fn open(
        &self,
        viewer: &Viewer,
        mut options: ReaderOptions,
    ) -> Result<OpenQuery, CliError> {
        // The broker would reject a fetch, but an empty topic needs none, and a search has sent its status by then.
        let topic = viewer.require_topic(Operation::Read, &self.topic).await?;
        check_partition(&topic, self.partition)?;
        let (mut partitions, leaderless): (Vec<_>, Vec<_>) = partitions_of(&topic)
            .filter(|name| self.partition.is_none_or(|index| index == name.partition.0))
            .partition(|name| topic.leader(name.partition).is_ok());
        if partitions.is_empty() {
            return Err(CliError::new(describe_leaderless(&leaderless)));
        }
        let start = self.start()?;
        let end = non_blank(&self.until)
            .map(position::parse_end)
            .transpose()
            .map_err(CliError::usage)?
            .unwrap_or_default();
        let times = TimeRange::between(start.unwrap_or(LogPosition::Earliest), end);
        let decoder = viewer.schemas()?.decoder(self.codec);
        if self.committed {
            options.isolation = Isolation::ReadCommitted;
        }
        let topic_id = topic.id.to_string();
        let reader = RecordReader::new(viewer.client()?, &[topic], options);
        let unreachable = reader.unreachable_partitions(&partitions).await;
        partitions.retain(|name| !unreachable.contains(name));
        Ok(OpenQuery {
            reader,
            selector: Selector::new(self.filter.clone(), times, Some(decoder.clone())),
            decoder,
            topic_id,
            omitted: leaderless.iter().chain(unreachable.iter()).cloned().collect(),
            partitions,
            offline: describe_omitted(&leaderless, &Vec::from_iter(unreachable)),
            start: if self.at.is_some() { Some(LogPosition::Earliest) } else { start },
            cursor_suffix: match start {
                Some(LogPosition::Time(time)) if datetime::is_relative(&self.from) => format!("@{}", time.0),
                _ => String::new(),
            },
            end,
            jump: non_blank(&self.jump).map(position::parse_start).transpose().map_err(CliError::usage)?,
            order: self.order,
            columns: self.column_paths()?,
        })
    }

    /// Parses `from`. A relative time advances between two pages, so later pages take the first page's time from
    /// their cursor.
    fn start(&self) -> Result<Option<LogPosition>, CliError> {
        let mut from = self.from.as_str();
        if datetime::is_relative(from)
            && let Some(cursor) = self.at.as_ref().or(self.before.as_ref())
        {
            match cursor.find('@') {
                Some(index) => from = &cursor[index..],
                // The time has advanced, and would exclude the records after the cursor.
                None if self.at.is_some() => return Ok(None),
                None => {}
            }
        }
        non_blank(from).map(position::parse_start).transpose().map_err(CliError::usage)
    }

    fn column_paths(&self) -> Result<Vec<String>, CliError> {
        let paths = Vec::from_iter(self.columns.split(',').filter_map(non_blank).map(str::to_owned));
        if paths.len() > COLUMNS_MAX {
            return Err(CliError::usage(format!("at most {COLUMNS_MAX} fields can be columns; remove some")));
        }
        Ok(paths)
    }
}

impl OpenQuery {
    /// Returns the requested order. The default is oldest first if the query has a start that is not relative to the end.
    pub(in crate::page) const fn order(&self) -> Order {
        match (self.order, self.start) {
            (Some(order), _) => order,
            (None, None | Some(LogPosition::BeforeEnd(_))) => Order::NewestFirst,
            (None, Some(_)) => Order::OldestFirst,
        }
    }

    pub(in crate::page) fn previewer(&self) -> Previewer {
        Previewer { decoder: self.decoder.clone(), columns: self.columns.clone() }
    }

    /// Whether records after the end position can match, because timestamps need not increase within a partition.
    pub(super) const fn can_match_beyond_end(&self) -> bool {
        matches!(self.end, EndPosition::Time(_)) && !matches!(self.start, Some(LogPosition::BeforeEnd(_)))
    }

    fn is_inverted(&self) -> bool {
        match (self.start, self.end) {
            (Some(LogPosition::Offset(start)), EndPosition::Offset(end)) => start >= end,
            (Some(LogPosition::Time(start)), EndPosition::Time(end)) => start >= end,
            _ => false,
        }
    }

    /// Resolves all offsets at which a record can match.
    pub(in crate::page) async fn resolve_all(&self) -> Result<ResolvedRange, CliError> {
        self.resolve(if self.can_match_beyond_end() { EndPosition::Latest } else { self.end }).await
    }

    pub(super) async fn resolve(&self, end: EndPosition) -> Result<ResolvedRange, CliError> {
        let mut range =
            self.reader.resolve(&self.partitions, self.start.unwrap_or(LogPosition::Earliest), end).await?;
        if self.is_inverted() {
            range.notes.push(
                "The range is empty, because `from` is not before `until`, which is exclusive.".to_owned(),
            );
        }
        let unstable = offset_count(&range.unstable);
        if unstable > 0 {
            range
                .notes
                .push(format!("The last {unstable} offsets are left out until an open transaction ends."));
        }
        Ok(range)
    }
}

/// A form also sends its empty fields.
fn non_blank(field: &str) -> Option<&str> {
    (!field.trim().is_empty()).then_some(field)
}

/// Fails if the request names a partition that `topic` lacks.
pub(in crate::page) fn check_partition(topic: &Topic, partition: Option<i32>) -> Result<(), CliError> {
    let Some(missing) = partition.filter(|index| !topic.partitions.contains_key(&PartitionIndex(*index)))
    else {
        return Ok(());
    };
    let last = topic.partitions.len().saturating_sub(1);
    Err(CliError::not_found(format!(
        "there is no partition {missing} in topic {}; choose one from 0 to {last}",
        topic.name
    )))
}

fn describe_omitted(leaderless: &[Lane], unreachable: &[Lane]) -> Option<String> {
    let mut messages = Vec::new();
    if !leaderless.is_empty() {
        messages.push(describe_leaderless(leaderless));
    }
    if !unreachable.is_empty() {
        messages.push(format!(
            "{} cannot be read now: the leader does not respond. Try again, or choose another partition.",
            partition_list(unreachable)
        ));
    }
    (!messages.is_empty()).then(|| messages.join(" "))
}

fn partition_list(partitions: &[Lane]) -> String {
    format_name_list(&Vec::from_iter(
        partitions.iter().map(|partition| PartitionName::from(partition).to_string()),
    ))
}

fn describe_leaderless(partitions: &[Lane]) -> String {
    format!(
        "Without a leader, {} cannot be read now. Start the nodes that are down, or choose another partition.",
        partition_list(partitions)
    )
}

/// An offset for each partition. Its text is a comma-separated list of `partition:offset`.
#[derive(Debug, Default)]
pub(super) struct Cursor(pub(super) SortedMap<PartitionIndex, i64>);

impl Cursor {
    /// Returns an empty cursor for `None`.
    pub(super) fn parse(text: Option<&str>) -> Result<Self, CliError> {
        let Some(text) = text else { return Ok(Self::default()) };
        let offsets = text.split_once('@').map_or(text, |(offsets, _start_time)| offsets);
        let positions = offsets.split(',').map(|position| {
            let (partition, offset) = position.split_once(':')?;
            Some((PartitionIndex(partition.parse().ok()?), offset.parse::<i64>().ok()?.max(0)))
        });
        let positions = positions.collect::<Option<_>>();
        positions.map(Self).ok_or_else(|| CliError::usage(format!("'{text}' is not partition:offset")))
    }

    /// Returns a copy that points to `bound` of each range, and keeps the entries of all other partitions.
    pub(super) fn moved_to(&self, ranges: &OffsetRanges, bound: fn(&Range<i64>) -> i64) -> Self {
        let mut offsets = self.0.clone();
        offsets.extend(ranges.iter().map(|(name, range)| (name.partition, bound(range))));
        Self(offsets)
    }

    pub(super) fn to_text(&self) -> String {
        Vec::from_iter(self.0.iter().map(|(partition, offset)| format!("{partition}:{offset}"))).join(",")
    }
}
