//! Records of a topic: from a time or an offset on, or those that come now; and sending one, where that is allowed.

use super::decoding::{self, Schemas};
use super::live::View;
use super::viewer::Viewer;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_client::{ConsumedRecord, Consumer, ConsumerOptions, Producer, ProducerOptions, Reset};
use highwater_core::batch::Header;
use highwater_core::client::producer::{Lane, NewRecord};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Timestamp;
use highwater_registry_client::{DecodedRecord, Part};
use highwater_report::CliError;
use highwater_report::client::{Client, Route};
use highwater_report::offsets::{self, Place};
use highwater_report::record::RecordJson;
use highwater_report::sought::Sought;
use highwater_report::start::{self, From};
use highwater_report::transactions::marks::marks;
use serde::{Deserialize, Serialize};
use serde_json::Value;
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
    /// Where an earlier answer ended: `partition:offset`, separated by commas.
    at: Option<String>,
    count: Option<usize>,
    #[serde(flatten)]
    filter: Filter,
}

impl Asked {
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

/// What a record must contain.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Filter {
    key: Sought,
    header: Sought,
    text: Sought,
}

impl Filter {
    /// Looks at the record as the page shows it, and decodes it only if its bytes do not settle the question.
    async fn finds(&self, record: &ConsumedRecord, schemas: &Schemas) -> bool {
        if self.lets_through(record, &DecodedRecord::default()) {
            return true;
        }
        if self.key.is_empty() && self.text.is_empty() {
            return false;
        }
        let decoded = schemas.decode(record).await;
        decoded.parts().next().is_some() && self.lets_through(record, &decoded)
    }

    fn lets_through(&self, record: &ConsumedRecord, decoded: &DecodedRecord) -> bool {
        let has = |bytes: Option<&Bytes>, sought: &Sought| bytes.is_some_and(|bytes| sought.is_in(bytes));
        let in_headers = |sought: &Sought| {
            let mut headers = record.headers.iter();
            headers.any(|header| sought.is_in(&header.key) || has(header.value.as_ref(), sought))
        };
        let in_json = |part: Part, sought: &Sought| {
            decoded.json(part).is_some_and(|json| sought.is_in(json.as_bytes()))
        };
        let in_key = |sought: &Sought| has(record.key.as_ref(), sought) || in_json(Part::Key, sought);
        (self.key.is_empty() || in_key(&self.key))
            && (self.header.is_empty() || in_headers(&self.header))
            && (self.text.is_empty()
                || has(record.value.as_ref(), &self.text)
                || in_json(Part::Value, &self.text)
                || in_key(&self.text)
                || in_headers(&self.text))
    }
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
pub(super) async fn find(viewer: &Viewer, asked: &Asked) -> Result<Found, String> {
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
async fn marked_previews(client: &Client, schemas: &Schemas, records: &[ConsumedRecord]) -> Vec<Value> {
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
) -> Result<Search, String> {
    let client = viewer.client()?;
    let schemas = viewer.schemas()?;
    let notes = Mutex::new(Vec::new());
    let tell = |note| notes.lock().push(note);
    let (begins, ends, newest) = begins(&client, asked, &tell).await?;
    let count = asked.count.unwrap_or(50).min(RECORDS_MAX);
    let mut consumer = consumer(client, &begins);
    let deadline = Instant::now() + SEARCH_MAX;
    let (mut found, mut read) = (Vec::new(), 0);
    let is_at_end = |consumer: &Consumer<Route>| {
        consumer.positions().all(|(lane, at)| at >= Some(ends.get(lane).copied().unwrap_or(Offset::ZERO)))
    };
    while (newest || found.len() < count) && !is_at_end(&consumer) {
        let Ok(polled) = timeout(deadline - Instant::now(), consumer.poll()).await else { break };
        for record in polled.map_err(|error| CliError::call("records cannot be read", &error).to_string())? {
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
            if time_of(&record).is_some() && asked.filter.finds(&record, &schemas).await {
                found.push(record);
            }
        }
    }
    if let Some((lane, _)) = consumer.unreadable() {
        tell(unreadable(lane));
    }
    found.sort_by_key(|record: &ConsumedRecord| (time_of(record), record.lane.partition, record.offset));
    let next = (!is_at_end(&consumer)).then(|| positions(&consumer));
    if newest {
        found.drain(..found.len().saturating_sub(count));
    }
    Ok(Search { records: found, read, next, notes: notes.into_inner() })
}

/// Where a consumer reads on, as [`Asked::at`] takes it.
fn positions(consumer: &Consumer<Route>) -> String {
    let positions =
        consumer.positions().filter_map(|(lane, at)| Some(format!("{}:{}", lane.partition.0, at?.0)));
    positions.collect::<Vec<_>>().join(",")
}

type Offsets = SortedMap<Lane, Offset>;

/// Where to begin and to end, and whether only the newest of what lies between is wanted.
async fn begins(
    client: &Client,
    asked: &Asked,
    tell: &(dyn Fn(String) + Sync),
) -> Result<(Offsets, Offsets, bool), String> {
    let text = |error: CliError| error.to_string();
    let topic = client.topic(&asked.topic).await;
    let topic = topic.map_err(|error| text(CliError::call(format!("topic {}", asked.topic), &error)))?;
    let wanted = topic.partitions.keys().filter(|index| asked.partition.is_none_or(|one| one == index.0));
    let places: Vec<Place> = wanted.map(|index| Place::new(&asked.topic, index.0)).collect();
    if places.is_empty() {
        return Err(format!("topic {} has no such partition", asked.topic));
    }
    let ends = offsets::list(client, &places, offsets::LATEST).await.map_err(text)?;
    let lanes = |offsets: &SortedMap<Place, i64>| -> Offsets {
        offsets.iter().map(|(place, offset)| (lane(&place.topic, place.partition), Offset(*offset))).collect()
    };
    if let Some(at) = &asked.at {
        let positions = at.split(',').map(|position| {
            let (partition, offset) = position.split_once(':')?;
            Some((lane(&asked.topic, PartitionIndex(partition.parse().ok()?)), Offset(offset.parse().ok()?)))
        });
        let positions: Option<Offsets> = positions.collect();
        let positions = positions.ok_or_else(|| format!("'{at}' is not partition:offset"))?;
        return Ok((positions, lanes(&ends), false));
    }
    let count = i64::try_from(asked.count.unwrap_or(50).min(RECORDS_MAX)).unwrap_or(i64::MAX);
    let from: From = match asked.from.as_deref().map(str::trim) {
        None | Some("") => From::BeforeEnd(count),
        Some(from) => from.parse()?,
    };
    let newest = matches!(from, From::BeforeEnd(_));
    let begins = start::begins(from, &places, &ends, client, tell).await.map_err(text)?;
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
pub(super) async fn one(viewer: &Viewer, topic: &str, partition: i32, offset: i64) -> Result<Value, String> {
    let lane = lane(topic, PartitionIndex(partition));
    let mut consumer = consumer(viewer.client()?, &SortedMap::from([(lane, Offset(offset))]));
    let gone = || format!("{topic}-{partition} has no record at offset {offset} any more");
    let read = async {
        loop {
            let records = consumer.poll().await;
            let records =
                records.map_err(|error| CliError::call("the record cannot be read", &error).to_string())?;
            if let Some(first) = records.into_iter().next() {
                return if first.offset.0 == offset { Ok(first) } else { Err(gone()) };
            }
        }
    };
    let read = timeout(SEARCH_MAX, read).await;
    let record = read.unwrap_or_else(|_| match consumer.unreadable() {
        Some((lane, _)) => Err(unreadable(lane)),
        None => Err(format!("{}, or its object store is slow", gone())),
    })?;
    let mut json = serde_json::to_value(RecordJson::new(&record)).unwrap_or_default();
    decoding::add_to(&mut json, &viewer.schemas()?.decode(&record).await, usize::MAX);
    Ok(json)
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
    pub(super) async fn new(viewer: &Viewer, asked: Asked) -> Result<Self, String> {
        let client = viewer.client()?;
        let latest = asked.from.clone().unwrap_or_else(|| "latest".to_owned());
        let asked = Asked { from: Some(latest), ..asked };
        let (mut begins, ends, _) = begins(&client, &asked, &|_| {}).await?;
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

    async fn next(&mut self) -> Result<TailLook, String> {
        loop {
            let polled = self.consumer.poll().await;
            let polled =
                polled.map_err(|error| CliError::call("records cannot be read", &error).to_string())?;
            let mut records = Vec::new();
            for record in polled {
                if self.filter.finds(&record, &self.schemas).await {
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

/// A record to send.
#[derive(Debug, Deserialize)]
pub(super) struct Sent {
    topic: String,
    #[serde(default)]
    partition: Option<i32>,
    #[serde(default)]
    key: Option<String>,
    value: Option<String>,
    #[serde(default)]
    headers: SortedMap<String, String>,
}

/// Sends one record, and tells where it is.
pub(super) async fn send(viewer: &Viewer, sent: Sent) -> Result<Value, String> {
    let client = viewer.client()?;
    let producer = Producer::new(client, ProducerOptions::default()).await;
    let producer = producer.map_err(|error| CliError::call("the record was not sent", &error).to_string())?;
    let header = |(key, value): (String, String)| Header { key: key.into(), value: Some(value.into()) };
    let record = NewRecord {
        timestamp: Clock::wall(),
        key: sent.key.map(Bytes::from),
        value: sent.value.map(Bytes::from),
        headers: sent.headers.into_iter().map(header).collect(),
    };
    let sending = async {
        producer.send(&sent.topic, sent.partition.map(PartitionIndex), record).await?.delivered().await
    };
    let at = sending.await.map_err(|error| format!("the record was not sent: {error}"))?;
    Ok(serde_json::json!({ "partition": at.partition.0, "offset": at.offset.0 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &str, value: &str, header: (&str, &str)) -> ConsumedRecord {
        let bytes = |text: &str| Bytes::from(text.to_owned());
        ConsumedRecord {
            lane: lane("t", PartitionIndex(0)),
            offset: Offset(0),
            timestamp: Clock::wall(),
            key: Some(bytes(key)),
            value: Some(bytes(value)),
            headers: vec![Header { key: bytes(header.0), value: Some(bytes(header.1)) }],
        }
    }

    #[test]
    fn a_filter_looks_where_it_says() {
        let record = record("rider-7", "{\"street\":\"Main\"}", ("trace", "abc"));
        let passes = |key: &str, header: &str, text: &str| {
            let [key, header, text] = [key, header, text].map(Sought::new);
            Filter { key, header, text }.lets_through(&record, &DecodedRecord::default())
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
