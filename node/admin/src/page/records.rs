//! Records of a topic: from a time or an offset on, or those that come now. Each answer takes seconds at most.

use super::decoding::{self, Schemas};
use super::live::View;
use super::viewer::Viewer;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use bytes::Bytes;
use highwater_client::{ConsumedRecord, Consumer, ConsumerOptions, Reset, Topic};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::replica::Isolation;
use highwater_core::security::Operation;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Timestamp;
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route};
use highwater_operations::offsets::{self, Place};
use highwater_records::codec::DecodedRecord;
use highwater_records::filter::Filter;
use highwater_records::marks::marks;
use highwater_records::record::RecordJson;
use highwater_records::search::{Order, Source};
use highwater_records::start::{self, From};
use highwater_schema::frame::SchemaId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The most records of one answer.
const RECORDS_MAX: usize = 500;
/// What a list shows of a key or value; the record itself has all of it.
const PREVIEW_BYTES_MAX: usize = 8 << 10;
/// How long records are looked for that a filter lets through. Whoever wants to looks further.
const SEARCH_MAX: Duration = Duration::from_secs(3);
/// The tail shows so many records at a time, and counts the others: nobody reads faster.
const TAIL_RECORDS_MAX: usize = 100;
const TAIL_INTERVAL: Duration = Duration::from_millis(250);
/// So many records of a partition are caught up with after a pause.
const CATCH_UP_MAX: i64 = 1000;

/// Which records somebody wants to see.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Asked {
    pub(super) topic: String,
    partition: Option<i32>,
    /// As `highwater consume --from` takes it.
    from: Option<String>,
    /// As `highwater consume --until` takes it.
    until: Option<String>,
    /// Where an earlier answer ended: `partition:offset`, separated by commas.
    at: Option<String>,
    count: Option<usize>,
    #[serde(flatten)]
    pub(super) filter: Filter,
}

impl Asked {
    /// People type the filter, so they get what is wrong with it without the parser's preamble.
    pub(super) fn of_query(query: Result<Query<Self>, QueryRejection>) -> Result<Self, CliError> {
        let Query(asked) = query.map_err(|rejection| {
            CliError::usage(
                std::error::Error::source(&rejection)
                    .map_or_else(|| rejection.body_text(), ToString::to_string),
            )
        })?;
        if asked.topic.is_empty() {
            return Err(CliError::usage("the query parameter `topic` is required"));
        }
        Ok(asked)
    }

    /// How many records are shown at most.
    pub(super) fn count(&self) -> usize {
        self.count.unwrap_or(50).min(RECORDS_MAX)
    }

    /// The newest `count` records among the last ones of each partition.
    pub(super) fn newest(topic: &str, per_partition: usize, count: usize) -> Self {
        Self {
            topic: topic.to_owned(),
            from: Some(format!("-{per_partition}")),
            count: Some(count),
            ..Self::default()
        }
    }
}

/// A field of a form, unless it was left empty.
fn filled(field: Option<&str>) -> Option<&str> {
    field.map(str::trim).filter(|text| !text.is_empty())
}

/// Looks at the record as the page shows it.
async fn passes(filter: &Filter, record: &ConsumedRecord, schemas: &Schemas) -> bool {
    let decoded =
        if filter.needs_decoding() { schemas.decode(record).await } else { DecodedRecord::default() };
    decoded.passes(filter, record)
}

/// An answer to [`Asked`].
#[derive(Debug, Serialize)]
pub(super) struct Found {
    records: Vec<Value>,
    /// How many records were read for it.
    read: usize,
    /// Where to go on, as [`Asked::at`] takes it; `null` at the end.
    next: Option<String>,
    /// What there is to know about the place asked for.
    notes: Vec<String>,
}

/// What a search has found, the oldest first.
pub(super) struct Search {
    pub(super) records: Vec<ConsumedRecord>,
    pub(super) read: usize,
    pub(super) next: Option<String>,
    pub(super) notes: Vec<String>,
}

/// Looks for records up to the present end.
pub(super) async fn find(viewer: &Viewer, asked: &Asked) -> Result<Found, CliError> {
    let Search { records, read, next, notes } =
        search(viewer, asked, |record| Some(record.timestamp)).await?;
    Ok(Found {
        records: marked_previews(&viewer.client()?, &*viewer.schemas()?, &records).await,
        read,
        next,
        notes,
    })
}

/// The previews of records. One that a reader of committed records does not get says why, under `transaction`.
pub(super) async fn marked_previews(
    client: &Client,
    schemas: &Schemas,
    records: &[ConsumedRecord],
) -> Vec<Value> {
    let mut previews = Vec::with_capacity(records.len());
    for (record, mark) in records.iter().zip(marks(client, records).await) {
        let mut preview = preview(record, &schemas.decode(record).await);
        if let Some(mark) = mark {
            preview["transaction"] = serde_json::json!(mark);
        }
        previews.push(preview);
    }
    previews
}

/// The same for records of which `time_of` tells by which time they are sorted; all others are left out.
pub(super) async fn search(
    viewer: &Viewer,
    asked: &Asked,
    time_of: impl Fn(&ConsumedRecord) -> Option<Timestamp>,
) -> Result<Search, CliError> {
    let client = viewer.client()?;
    let schemas = viewer.schemas()?;
    let (places, gap) = places(viewer, asked).await?;
    let notes = Mutex::new(Vec::from_iter(gap));
    let tell = |note| notes.lock().push(note);
    let (begins, ends, newest) = begins(&client, &places, asked, &tell).await?;
    let count = asked.count();
    let mut consumer = consumer(client.clone(), &begins);
    let deadline = Instant::now() + SEARCH_MAX;
    let (mut found, mut read) = (Vec::new(), 0);
    let is_at_end = |consumer: &Consumer<Route>| {
        consumer.positions().all(|(lane, at)| at >= Some(ends.get(lane).copied().unwrap_or(Offset::ZERO)))
    };
    while (newest || found.len() < count) && !is_at_end(&consumer) {
        let Ok(polled) = timeout(deadline - Instant::now(), consumer.poll()).await else { break };
        for record in polled.map_err(|error| CliError::call("records cannot be read", &error))? {
            if ends.get(&record.lane).is_some_and(|end| record.offset >= *end) {
                continue;
            }
            // Long records take a while each, and others want the processor, too.
            tokio::task::yield_now().await;
            let is_late = read > 0 && Instant::now() >= deadline;
            if !newest && (found.len() == count || is_late) {
                // The first that is not shown is where the next answer begins.
                if consumer.positions().any(|(lane, at)| *lane == record.lane && at > Some(record.offset)) {
                    consumer.seek(&record.lane, record.offset);
                }
                continue;
            }
            read += 1;
            if time_of(&record).is_some() && passes(&asked.filter, &record, &schemas).await {
                found.push(record);
            }
        }
    }
    if let Some((lane, _)) = consumer.unreadable() {
        tell(unreadable(lane));
    }
    let is_filtered = !asked.filter.is_empty() || found.len() < read;
    if newest && is_filtered && has_older(&client, &begins).await? {
        tell(format!("Only the newest {read} records were searched. For older ones, begin at the earliest."));
    }
    found.sort_by_key(|record: &ConsumedRecord| (time_of(record), record.lane.partition, record.offset));
    let next = (!is_at_end(&consumer)).then(|| positions(&consumer));
    if newest {
        found.drain(..found.len().saturating_sub(count));
    }
    Ok(Search { records: found, read, next, notes: notes.into_inner() })
}

/// Whether a partition has records before these offsets.
async fn has_older(client: &Client, begins: &Offsets) -> Result<bool, CliError> {
    let places: Vec<_> = begins.keys().map(|lane| Place::new(&lane.topic, lane.partition.0)).collect();
    let starts = offsets::list(client, &places, offsets::EARLIEST).await?;
    Ok(places.iter().zip(begins.values()).any(|(place, begin)| starts.get(place) < Some(&begin.0)))
}

/// The offsets that a search goes through.
pub(super) struct Span {
    pub(super) source: Source,
    pub(super) ranges: Vec<(Lane, Range<i64>)>,
    /// Whoever names a beginning wants the records next to it.
    pub(super) order: Order,
    /// Names the partitions that are left out.
    pub(super) gap: Option<String>,
    /// How many offsets are left out because an open transaction holds them.
    pub(super) held_offsets: i64,
    pub(super) notes: Vec<String>,
}

/// All of the topic, unless `asked` names a beginning, an end or a partition.
pub(super) async fn span(viewer: &Viewer, asked: &Asked, isolation: Isolation) -> Result<Span, CliError> {
    let (places, gap) = places(viewer, asked).await?;
    let client = viewer.client()?;
    let topic = client.topic(&asked.topic).await.map_err(|error| CliError::of_topic(&asked.topic, &error))?;
    let from = filled(asked.from.as_deref());
    let whole = Asked { from: Some(from.unwrap_or("earliest").to_owned()), at: None, ..asked.clone() };
    let notes = Mutex::new(Vec::new());
    let (begins, mut ends, newest) =
        begins(&client, &places, &whole, &|note| notes.lock().push(note)).await?;
    let mut held_offsets = 0;
    if isolation == Isolation::ReadCommitted {
        for (place, stable) in offsets::list_readable(&client, &places, offsets::LATEST, isolation).await? {
            let lane = lane(&place.topic, place.partition);
            if let (Some(begin), Some(end)) = (begins.get(&lane), ends.get_mut(&lane)) {
                held_offsets += (end.0 - stable.max(begin.0)).max(0);
                end.0 = end.0.min(stable);
            }
        }
    }
    let ranges =
        begins.iter().map(|(lane, begin)| (lane.clone(), begin.0..ends.get(lane).unwrap_or(begin).0));
    let order = if newest || from.is_none() { Order::NewestFirst } else { Order::OldestFirst };
    Ok(Span {
        source: Source { topic_id: topic.id, isolation },
        ranges: ranges.collect(),
        order,
        gap,
        held_offsets,
        notes: notes.into_inner(),
    })
}

/// Where a consumer reads on, as [`Asked::at`] takes it.
fn positions(consumer: &Consumer<Route>) -> String {
    let positions =
        consumer.positions().filter_map(|(lane, at)| Some(format!("{}:{}", lane.partition.0, at?.0)));
    positions.collect::<Vec<_>>().join(",")
}

type Offsets = SortedMap<Lane, Offset>;

/// Fails if the topic called `name`, whose metadata is `topic`, does not have `partition`.
fn require_partition(topic: &Topic, name: &str, partition: i32) -> Result<(), CliError> {
    if topic.partitions.contains_key(&PartitionIndex(partition)) {
        return Ok(());
    }
    let last = topic.partitions.len().saturating_sub(1);
    Err(CliError::not_found(format!(
        "there is no partition {partition} in topic {name}; choose one from 0 to {last}"
    )))
}

/// The partitions that are asked for and have a leader, and a sentence about the others.
async fn places(viewer: &Viewer, asked: &Asked) -> Result<(Vec<Place>, Option<String>), CliError> {
    // The broker would refuse a fetch, but an empty topic needs none, and a search's answer has begun by then.
    let topic = viewer.require_topic(Operation::Read, &asked.topic).await?;
    if let Some(partition) = asked.partition {
        require_partition(&topic, &asked.topic, partition)?;
    }
    let wanted = topic.partitions.keys().filter(|index| asked.partition.is_none_or(|one| one == index.0));
    let places: Vec<Place> = wanted.map(|index| Place::new(&asked.topic, index.0)).collect();
    let (led, offline): (Vec<_>, Vec<_>) =
        places.into_iter().partition(|place| topic.leader(place.partition).is_ok());
    if offline.is_empty() {
        return Ok((led, None));
    }
    let names: Vec<_> = offline.iter().map(Place::to_string).collect();
    let gap = format!(
        "Without a leader, {} cannot be read now. Start the nodes that are down, or choose another partition.",
        start::few(&names)
    );
    if led.is_empty() { Err(CliError::new(gap)) } else { Ok((led, Some(gap))) }
}

/// Where to begin and to end, and whether only the newest of what lies between is wanted.
async fn begins(
    client: &Client,
    places: &[Place],
    asked: &Asked,
    tell: &(dyn Fn(String) + Sync),
) -> Result<(Offsets, Offsets, bool), CliError> {
    let log_ends = offsets::list(client, places, offsets::LATEST).await?;
    let ends = match filled(asked.until.as_deref()) {
        Some(until) => start::ends(until.parse()?, places, &log_ends, client).await?,
        None => log_ends.clone(),
    };
    let lanes = |offsets: &SortedMap<Place, i64>| -> Offsets {
        offsets.iter().map(|(place, offset)| (lane(&place.topic, place.partition), Offset(*offset))).collect()
    };
    if let Some(at) = &asked.at {
        let positions = at.split(',').map(|position| {
            let (partition, offset) = position.split_once(':')?;
            Some((lane(&asked.topic, PartitionIndex(partition.parse().ok()?)), Offset(offset.parse().ok()?)))
        });
        let positions: Option<Offsets> = positions.collect();
        let positions =
            positions.ok_or_else(|| CliError::usage(format!("'{at}' is not partition:offset")))?;
        return Ok((positions, lanes(&ends), false));
    }
    let count = i64::try_from(asked.count()).unwrap_or(i64::MAX);
    let from = filled(asked.from.as_deref())
        .map_or(Ok(From::BeforeEnd(count)), str::parse)
        .map_err(CliError::usage)?;
    let newest = matches!(from, From::BeforeEnd(_));
    let begins = start::begins(from, places, if newest { &ends } else { &log_ends }, client, tell).await?;
    Ok((lanes(&begins), lanes(&ends), newest))
}

fn lane(topic: &str, partition: PartitionIndex) -> Lane {
    Lane { topic: topic.into(), partition }
}

fn consumer(client: Client, begins: &Offsets) -> Consumer<Route> {
    let options = ConsumerOptions { reset: Reset::Earliest, auto_commit: None, ..ConsumerOptions::default() };
    Consumer::assign(client, options, begins.iter().map(|(lane, offset)| (lane.clone(), Some(*offset))))
}

/// A record with the beginnings of its key and value, and how long they are.
pub(super) fn preview(record: &ConsumedRecord, decoded: &DecodedRecord) -> Value {
    #[derive(Serialize)]
    struct Preview<'a> {
        #[serde(flatten)]
        record: RecordJson<'a>,
        key_bytes: usize,
        value_bytes: usize,
    }
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let mut short = RecordJson::new(record);
    short.key = short.key.map(beginning);
    short.value = short.value.map(beginning);
    let preview =
        Preview { record: short, key_bytes: length(&record.key), value_bytes: length(&record.value) };
    let mut preview = serde_json::to_value(preview).unwrap_or_default();
    decoding::add_to(&mut preview, decoded, PREVIEW_BYTES_MAX);
    preview
}

/// Does not end within a character.
fn beginning(bytes: &[u8]) -> &[u8] {
    if bytes.len() <= PREVIEW_BYTES_MAX {
        return bytes;
    }
    let is_boundary = |at: &usize| bytes[*at] & 0xc0 != 0x80;
    let end = (PREVIEW_BYTES_MAX - 3..=PREVIEW_BYTES_MAX).rev().find(is_boundary);
    &bytes[..end.unwrap_or(PREVIEW_BYTES_MAX)]
}

fn unreadable(Lane { topic, partition }: &Lane) -> String {
    format!("{topic}-{partition} cannot be read now: its broker's object store or disk fails")
}

/// One record with all of its bytes.
pub(super) async fn one(
    viewer: &Viewer,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<Value, CliError> {
    let record = read_one(viewer, topic, partition, offset).await?;
    let mut json = serde_json::to_value(RecordJson::new(&record)).unwrap_or_default();
    decoding::add_to(&mut json, &viewer.schemas()?.decode(&record).await, usize::MAX);
    Ok(json)
}

/// The record at exactly this offset.
pub(super) async fn read_one(
    viewer: &Viewer,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<ConsumedRecord, CliError> {
    let metadata = viewer.require_topic(Operation::Read, topic).await?;
    require_partition(&metadata, topic, partition)?;
    let lane = lane(topic, PartitionIndex(partition));
    let mut consumer = consumer(viewer.client()?, &SortedMap::from([(lane, Offset(offset))]));
    let gone = || format!("{topic}-{partition} has no record at offset {offset} any more");
    let read = async {
        loop {
            let records = consumer.poll().await;
            let records = records.map_err(|error| CliError::call("the record cannot be read", &error))?;
            if let Some(first) = records.into_iter().next() {
                return if first.offset.0 == offset { Ok(first) } else { Err(CliError::new(gone())) };
            }
        }
    };
    let read = timeout(SEARCH_MAX, read).await;
    read.unwrap_or_else(|_| match consumer.unreadable() {
        Some((lane, _)) => Err(CliError::new(unreadable(lane))),
        None => Err(CliError::new(format!("{}, or its object store is slow", gone()))),
    })
}

/// Records as they come.
#[derive(Debug)]
pub(super) struct Tail {
    filter: Filter,
    client: Client,
    schemas: Arc<Schemas>,
    consumer: Consumer<Route>,
    /// How many were passed over since the last look.
    skipped: usize,
}

#[derive(Serialize)]
pub(super) struct TailLook {
    /// Where this ends, as [`Asked::at`] takes it. It stands first: whoever reads on after a pause looks for it there.
    at: String,
    records: Vec<Value>,
    /// How many came with them and are not shown.
    skipped: usize,
}

impl Tail {
    pub(super) async fn new(viewer: &Viewer, asked: Asked) -> Result<Self, CliError> {
        let client = viewer.client()?;
        let latest = asked.from.clone().unwrap_or_else(|| "latest".to_owned());
        let asked = Asked { from: Some(latest), until: None, ..asked };
        let (places, gap) = places(viewer, &asked).await?;
        gap.map(CliError::new).map_or(Ok(()), Err)?;
        let (mut begins, ends, _) = begins(&client, &places, &asked, &|_| {}).await?;
        let mut skipped = 0;
        // Whoever comes back after hours gets the latest of what came meanwhile.
        for (lane, offset) in begins.iter_mut().filter(|_| asked.at.is_some()) {
            let first = ends.get(lane).map_or(0, |end| end.0 - CATCH_UP_MAX);
            skipped += usize::try_from(first - offset.0).unwrap_or(0);
            offset.0 = offset.0.max(first);
        }
        let consumer = consumer(client.clone(), &begins);
        Ok(Self { filter: asked.filter, consumer, client, schemas: viewer.schemas()?, skipped })
    }
}

impl View for Tail {
    type Look = TailLook;

    async fn next(&mut self) -> Result<TailLook, CliError> {
        loop {
            let polled = self.consumer.poll().await;
            let polled = polled.map_err(|error| CliError::call("records cannot be read", &error))?;
            let mut records = Vec::new();
            for record in polled {
                if passes(&self.filter, &record, &self.schemas).await {
                    records.push(record);
                }
            }
            if !records.is_empty() {
                sleep(TAIL_INTERVAL).await;
                let skipped = records.len().saturating_sub(TAIL_RECORDS_MAX);
                return Ok(TailLook {
                    at: positions(&self.consumer),
                    records: marked_previews(&self.client, &self.schemas, &records[skipped..]).await,
                    skipped: skipped + std::mem::take(&mut self.skipped),
                });
            }
        }
    }
}

/// A schema as a record names it.
#[derive(Debug, Deserialize)]
pub(super) struct NamedSchema {
    /// Its id or GUID.
    id: String,
    /// The subject that serializers use for that part of the topic's records.
    usual: String,
}

/// The subject and version of a schema: the usual subject's if that has it, and `null` if none can be shown.
pub(super) async fn subject_of(viewer: &Viewer, named: &NamedSchema) -> Result<Option<Value>, CliError> {
    let guid = highwater_schema::parse_guid(&named.id).map(SchemaId::Guid);
    let id = guid.or_else(|| named.id.parse().ok().map(SchemaId::Id));
    let id = id.ok_or_else(|| {
        CliError::usage(format!("'{}' is neither the id nor the GUID of a schema", named.id))
    })?;
    let places = viewer.schemas()?.registry.places(id, &named.usual).await?;
    let shown = places.into_iter().filter(|place| viewer.shows_subject(&place.subject));
    let best = shown.max_by_key(|place| (place.subject == named.usual, place.version));
    Ok(best.map(|place| serde_json::json!({ "subject": place.subject, "version": place.version })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::Header;

    fn record(key: &str, value: &str, header: (&str, &str)) -> ConsumedRecord {
        let bytes = |text: &str| Bytes::from(text.to_owned());
        ConsumedRecord {
            lane: lane("t", PartitionIndex(0)),
            offset: Offset(0),
            timestamp: Timestamp(0),
            key: Some(bytes(key)),
            value: Some(bytes(value)),
            headers: vec![Header { key: bytes(header.0), value: Some(bytes(header.1)) }],
        }
    }

    #[test]
    fn a_filter_looks_where_it_says() {
        let record = record("rider-7", "{\"street\":\"Main\"}", ("trace", "abc"));
        let passes = |key: &str, header: &str, text: &str| {
            let typed = serde_json::json!({ "key": key, "header": header, "text": text });
            serde_json::from_value::<Filter>(typed).unwrap().matches(&record, None, None)
        };
        assert!(passes("", "", "") && passes("RIDER", "", "") && passes("", "TRACE", "main"));
        assert!(passes("", "", "abc") && passes("", "", "rider"), "text is looked for everywhere");
        assert!(!passes("main", "", "") && !passes("", "main", "") && !passes("rider", "", "side street"));
    }

    #[test]
    fn a_preview_ends_between_characters() {
        let text = "a".repeat(PREVIEW_BYTES_MAX - 1) + "\u{20ac}\u{20ac}";
        assert_eq!(beginning(text.as_bytes()), "a".repeat(PREVIEW_BYTES_MAX - 1).as_bytes());
        let shown = preview(&record("k", &text, ("h", "v")), &DecodedRecord::default());
        assert_eq!(shown["value_bytes"], text.len());
        assert_eq!(shown["value"].as_str().map(str::len), Some(PREVIEW_BYTES_MAX - 1));
    }
}
