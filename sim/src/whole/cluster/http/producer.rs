//! A producer that posts records with versions 2 and 3 of the API. It never repeats a record, so a duplicate in the
//! log is the port's fault.

use super::client::HttpClient;
use super::connection::parse_json;
use super::model::{RecordId, WriteOutcome};
use super::{KEYS, TOPIC};
use serde::Deserialize;
use serde_json::json;
use std::sync::Weak;

/// The result for one record: an element of `offsets` in version 2, or a line of the response in version 3.
#[derive(Deserialize)]
struct RecordResult {
    #[serde(alias = "partition_id")]
    partition: Option<usize>,
    offset: Option<usize>,
}

#[derive(Deserialize)]
struct V2Response {
    #[serde(default)]
    offsets: Vec<RecordResult>,
}

/// Posts records until its task is aborted.
pub(super) async fn run(mut client: HttpClient) {
    loop {
        let count = client.rng.within(1, 3);
        let records = Vec::from_iter((0..count).map(|_| new_record(&mut client)));
        let outcomes = if client.rng.happens(700) {
            post_v2(&mut client, &records).await
        } else {
            post_v3(&mut client, &records).await
        };
        for ((_, id), outcome) in records.into_iter().zip(outcomes.unwrap_or_default()) {
            client.world.history().totals.acked += u64::from(matches!(outcome, WriteOutcome::Stored { .. }));
            client.model.lock().record_outcome(id, outcome);
        }
        client.sleep_between(20, 250).await;
    }
}

/// Returns the key and the value of a new record. A bound token sometimes tries another key than its own.
fn new_record(client: &mut HttpClient) -> (&'static str, RecordId) {
    let key = match client.identity.bound_key {
        Some(key) if client.rng.happens(850) => key,
        _ => *client.rng.pick(&KEYS),
    };
    (key, client.model.lock().register_write(client.identity, key))
}

async fn post_v2(client: &mut HttpClient, records: &[(&str, RecordId)]) -> Option<Vec<WriteOutcome>> {
    let encoded = Vec::from_iter(records.iter().map(|(key, id)| json!({ "key": key, "value": id })));
    let body = json!({ "records": encoded }).to_string();
    let response = client.send("POST", &format!("/topics/{TOPIC}"), &body).await?;
    if (400..500).contains(&response.status) {
        return Some(vec![WriteOutcome::Refused; records.len()]);
    }
    let V2Response { offsets } = parse_json(&response.body);
    let outcomes = Vec::from_iter(offsets.iter().map(RecordResult::outcome));
    let is_complete = outcomes.len() == records.len() && !outcomes.contains(&WriteOutcome::Unknown);
    assert!(response.status != 200 || is_complete, "status 200 without all offsets: {}", response.body);
    Some(outcomes)
}

async fn post_v3(client: &mut HttpClient, records: &[(&str, RecordId)]) -> Option<Vec<WriteOutcome>> {
    let image = client.world.history().nodes.values().find_map(Weak::upgrade)?.image();
    let cluster_id = image.cluster_id()?;
    let body = String::from_iter(records.iter().map(|(key, id)| {
        json!({ "key": { "type": "JSON", "data": key }, "value": { "type": "JSON", "data": id } }).to_string()
    }));
    let target = format!("/v3/clusters/{cluster_id}/topics/{TOPIC}/records");
    let response = client.send("POST", &target, &body).await?;
    Some(response.body.lines().map(|line| parse_json::<RecordResult>(line).outcome()).collect())
}

impl RecordResult {
    const fn outcome(&self) -> WriteOutcome {
        match (self.partition, self.offset) {
            (Some(partition), Some(offset)) => WriteOutcome::Stored { partition, offset },
            _ => WriteOutcome::Unknown,
        }
    }
}
