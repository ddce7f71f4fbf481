//! The records that a drill has posted and streamed over HTTP, and two oracles that compare them with the log of
//! `orders`.

use super::drill::{Drill, highwater};
use super::failure::{DrillResult, Failure, Oracle};
use super::ledger::{Key, Value};
use super::shell::CommandOutput;
use super::views::text;
use serde_json::json;

/// The key that one of the two streams follows.
pub(super) const FOLLOWED_KEY: &str = "rider-7";

/// A record of `orders`. `key` and `text` have no JSON quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredRecord {
    partition: i64,
    pub(super) offset: i64,
    key: String,
    text: String,
}

#[derive(Debug, Default)]
pub(super) struct HttpState {
    /// The acknowledged records, at the offsets in their responses.
    pub(super) posted: Vec<(Key, StoredRecord)>,
    /// One stream of the whole topic, and one that is filtered by [`FOLLOWED_KEY`].
    pub(super) streams: [Stream; 2],
}

/// The state of an event stream across reconnections.
#[derive(Debug, Default)]
pub(super) struct Stream {
    last_id: String,
    pub(super) delivered: Vec<StoredRecord>,
}

impl Stream {
    /// Parses the output of one connection. Ignores a truncated event, as a browser does.
    pub(super) fn ingest(&mut self, received: &str) {
        for event in received.split_inclusive("\n\n").filter(|event| event.ends_with("\n\n")) {
            let field = |name| event.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
            if let Some(id) = field("id:") {
                id.clone_into(&mut self.last_id);
            }
            if let (None, Some(data)) = (field("event:"), field("data:")) {
                let record: serde_json::Value = serde_json::from_str(data).expect("a record is JSON");
                let value = text(&record["value"]);
                let without_padding = value.split(' ').next().unwrap_or_default();
                self.delivered.push(StoredRecord {
                    partition: record["partition"].as_i64().expect("it has a partition"),
                    offset: record["offset"].as_i64().expect("it has an offset"),
                    key: record["key"].as_str().unwrap_or_default().to_owned(),
                    text: without_padding.to_owned(),
                });
            }
        }
    }
}

/// Returns the shell line that resumes a stream on `node`.
pub(super) fn follow_line(drill: &Drill, stream: usize, node: i64, seconds: u32) -> String {
    let key = if stream == 0 { String::new() } else { format!("&key={FOLLOWED_KEY}") };
    format!("follow {node} {seconds} 'from=earliest{key}' '{}'", drill.http.streams[stream].last_id)
}

pub(super) fn follow(drill: &mut Drill, stream: usize, node: i64) {
    let output = drill.run(&follow_line(drill, stream, node, 1));
    drill.http.streams[stream].ingest(&output.stdout);
}

/// Returns the status that the shell function `http` printed, or 0 if no complete response arrived.
pub(super) fn status(output: &CommandOutput) -> u16 {
    if output.is_ok() { output.stderr.trim().parse().expect("curl prints the status") } else { 0 }
}

/// Posts one record per partition in a single request, and records the outcome in the ledger.
pub(super) fn post(drill: &mut Drill, user: &str, node: i64, key: &str) -> CommandOutput {
    let texts = [0, 1].map(|partition| (partition, format!("record-{}", drill.unique_number())));
    let records =
        texts.iter().map(|(partition, text)| json!({ "partition": partition, "key": key, "value": text }));
    let body = json!({ "records": Vec::from_iter(records) });
    let output = drill.run(&format!("user={user} post {node} '{body}'"));
    for (partition, text) in texts {
        let entry = Key::Record { topic: "orders".to_owned(), partition, text: format!("\"{text}\"") };
        match status(&output) {
            200 => {
                let offset = output.json()["offsets"][partition as usize]["offset"].as_i64().unwrap_or(-1);
                drill.ledger.acknowledge(entry.clone(), Value::of(1));
                drill
                    .http
                    .posted
                    .push((entry, StoredRecord { partition, offset, key: key.to_owned(), text }));
            }
            // Record nothing, so that the audit fails if a rejected record was stored.
            400..500 => {}
            _ => drill.ledger.record_indeterminate(entry, Value::of(1)),
        }
    }
    output
}

/// Whether a bit has flipped in a replica of `orders`. Readers may then stop at it.
pub(super) fn is_damaged(drill: &Drill) -> bool {
    drill.damaged.iter().any(|(_, partition)| partition.starts_with("orders"))
}

/// Runs both oracles on a healthy cluster.
pub(super) fn audit(drill: &mut Drill) -> DrillResult {
    let log = read_log(drill)?;
    for (entry, posted) in &drill.http.posted {
        let found = log.iter().find(|record| record.text == posted.text);
        let is_allowed = found.is_none() && drill.ledger.allows(entry, None);
        if found != Some(posted) && !is_allowed {
            let detail = format!("acknowledged {posted:?}, found {found:?}");
            return Err(Failure::new(
                Oracle::NoFalseSuccess,
                "a record is not at its acknowledged offset",
                detail,
            ));
        }
    }
    if is_damaged(drill) {
        return Ok(());
    }
    if drill.ledger.has_accepted_loss(|key| key.is_record_of("orders")) {
        // The streams may have delivered records that have since been lost.
        drill.http.streams = Default::default();
    }
    (0..drill.http.streams.len()).try_for_each(|stream| {
        drill.retry(drill.timeout, |drill| {
            follow(drill, stream, drill.config.focus_node);
            let mut expected = read_log(drill)?;
            expected.retain(|record| stream == 0 || record.key == FOLLOWED_KEY);
            let mut delivered = drill.http.streams[stream].delivered.clone();
            delivered.sort_by_key(|record| record.partition);
            if delivered == expected {
                return Ok(());
            }
            let detail = format!("the log has {expected:?}\nthe stream delivered {delivered:?}");
            Err(Failure::new(Oracle::NoDataLoss, "a stream differs from the log", detail))
        })
    })
}

/// Reads `orders` over the Kafka protocol, sorted by partition.
fn read_log(drill: &mut Drill) -> DrillResult<Vec<StoredRecord>> {
    let skip = if is_damaged(drill) { " --skip-lost" } else { "" };
    let args = format!("consume orders --from earliest --format '%p %o %k %v\\n'{skip} | cut -d' ' -f1-4");
    let printed = drill.require_output(&highwater(&args))?.stdout.replace('"', "");
    let mut log = Vec::from_iter(printed.lines().map(|line| {
        let fields = Vec::from_iter(line.split(' '));
        let number = |index: usize| fields[index].parse().expect("the format begins with two numbers");
        StoredRecord {
            partition: number(0),
            offset: number(1),
            key: fields[2].to_owned(),
            text: fields[3].to_owned(),
        }
    }));
    log.sort_by_key(|record| record.partition);
    Ok(log)
}
