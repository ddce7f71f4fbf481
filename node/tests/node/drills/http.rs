//! What a drill has posted and streamed over HTTP, and the two oracles that compare it with the log of `orders`.

use super::drill::{Drill, highwater};
use super::failure::{Checked, Failure, Oracle};
use super::ledger::{Key, Value};
use super::shell::Ran;
use super::views::text;
use serde_json::json;

/// The key that one of the two streams follows.
pub(super) const FOLLOWED_KEY: &str = "rider-7";

/// A record of `orders`. Key and text lack the quotes of JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Placed {
    partition: i64,
    pub(super) offset: i64,
    key: String,
    text: String,
}

#[derive(Debug, Default)]
pub(super) struct Http {
    /// The records that got 200, as their answers placed them.
    pub(super) posted: Vec<(Key, Placed)>,
    /// That of the whole topic, and that of [`FOLLOWED_KEY`].
    pub(super) streams: [Stream; 2],
}

/// A stream over all of its connections.
#[derive(Debug, Default)]
pub(super) struct Stream {
    last_id: String,
    pub(super) shown: Vec<Placed>,
}

impl Stream {
    /// Takes what one connection has received. As in a browser, an event that was cut off does not count.
    pub(super) fn take(&mut self, received: &str) {
        for event in received.split_inclusive("\n\n").filter(|event| event.ends_with("\n\n")) {
            let field = |name| event.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
            if let Some(id) = field("id:") {
                id.clone_into(&mut self.last_id);
            }
            if let (None, Some(data)) = (field("event:"), field("data:")) {
                let record: serde_json::Value = serde_json::from_str(data).expect("a record is JSON");
                let value = text(&record["value"]);
                let without_padding = value.split(' ').next().unwrap_or_default();
                self.shown.push(Placed {
                    partition: record["partition"].as_i64().expect("it has a partition"),
                    offset: record["offset"].as_i64().expect("it has an offset"),
                    key: record["key"].as_str().unwrap_or_default().to_owned(),
                    text: without_padding.to_owned(),
                });
            }
        }
    }
}

/// The line that resumes a stream on a node.
pub(super) fn follow_line(drill: &Drill, stream: usize, node: i64, seconds: u32) -> String {
    let key = if stream == 0 { String::new() } else { format!("&key={FOLLOWED_KEY}") };
    format!("follow {node} {seconds} 'from=earliest{key}' '{}'", drill.http.streams[stream].last_id)
}

pub(super) fn follow(drill: &mut Drill, stream: usize, node: i64) {
    let ran = drill.act(&follow_line(drill, stream, node, 1));
    drill.http.streams[stream].take(&ran.stdout);
}

/// The status that the shell's `http` has printed; 0 if no whole answer came.
pub(super) fn status(ran: &Ran) -> u16 {
    if ran.is_ok() { ran.stderr.trim().parse().expect("curl prints the status") } else { 0 }
}

/// Posts a record for each partition in one request, and enters the answer in the ledger.
pub(super) fn post(drill: &mut Drill, user: &str, node: i64, key: &str) -> Ran {
    let texts = [0, 1].map(|partition| (partition, format!("record-{}", drill.fresh_number())));
    let records =
        texts.iter().map(|(partition, text)| json!({ "partition": partition, "key": key, "value": text }));
    let body = json!({ "records": Vec::from_iter(records) });
    let ran = drill.act(&format!("user={user} post {node} '{body}'"));
    for (partition, text) in texts {
        let entry = Key::Record { topic: "orders".to_owned(), partition, text: format!("\"{text}\"") };
        match status(&ran) {
            200 => {
                let offset = ran.json()["offsets"][partition as usize]["offset"].as_i64().unwrap_or(-1);
                drill.ledger.acknowledge(entry.clone(), Value::of(1));
                drill.http.posted.push((entry, Placed { partition, offset, key: key.to_owned(), text }));
            }
            // The audit fails on a record that the ledger lacks.
            400..500 => {}
            _ => drill.ledger.doubt(entry, Value::of(1)),
        }
    }
    ran
}

/// Whether a bit has flipped in a replica of `orders`. Readers may then stop at it.
pub(super) fn is_damaged(drill: &Drill) -> bool {
    drill.damaged.iter().any(|(_, partition)| partition.starts_with("orders"))
}

/// Runs both oracles on a healthy cluster.
pub(super) fn audit(drill: &mut Drill) -> Checked {
    let log = read_log(drill)?;
    for (entry, posted) in &drill.http.posted {
        let found = log.iter().find(|record| record.text == posted.text);
        let is_excused = found.is_none() && drill.ledger.admits(entry, None);
        if found != Some(posted) && !is_excused {
            let detail = format!("answered {posted:?}, found {found:?}");
            return Err(Failure::new(Oracle::SuccessIsTrue, "a record is not where its 200 said", detail));
        }
    }
    if is_damaged(drill) {
        return Ok(());
    }
    if drill.ledger.has_forgiven(|key| key.is_record_of("orders")) {
        // The streams may have shown records that are lost now.
        drill.http.streams = Default::default();
    }
    (0..drill.http.streams.len()).try_for_each(|stream| {
        drill.retry(drill.patience, |drill| {
            follow(drill, stream, drill.shape.unlucky);
            let mut expected = read_log(drill)?;
            expected.retain(|record| stream == 0 || record.key == FOLLOWED_KEY);
            let mut shown = drill.http.streams[stream].shown.clone();
            shown.sort_by_key(|record| record.partition);
            if shown == expected {
                return Ok(());
            }
            let detail = format!("the log has {expected:?}\nthe stream has shown {shown:?}");
            Err(Failure::new(Oracle::NothingIsLost, "a stream differs from the log", detail))
        })
    })
}

/// Partition after partition, through Kafka's protocol.
fn read_log(drill: &mut Drill) -> Checked<Vec<Placed>> {
    let skip = if is_damaged(drill) { " --skip-lost" } else { "" };
    let words = format!("consume orders --from earliest --format '%p %o %k %v\\n'{skip} | cut -d' ' -f1-4");
    let printed = drill.insist_on_answer(&highwater(&words))?.stdout.replace('"', "");
    let mut log = Vec::from_iter(printed.lines().map(|line| {
        let words = Vec::from_iter(line.split(' '));
        let number = |at: usize| words[at].parse().expect("the format begins with two numbers");
        Placed {
            partition: number(0),
            offset: number(1),
            key: words[2].to_owned(),
            text: words[3].to_owned(),
        }
    }));
    log.sort_by_key(|record| record.partition);
    Ok(log)
}
