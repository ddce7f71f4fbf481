//! Consumer instances.

mod cluster;
mod groups;
mod late_requests;
mod progress;
mod reading;

use super::client::{Http, JSON, Reply, V2};
use crate::broker::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::retry::Retry;
use serde_json::{Value, json};
use std::ops::Range;

fn serve() -> Serve {
    Serve::ephemeral().args(["--http", "127.0.0.1:0"]).set("offsets.topic.num.partitions=1")
}

/// A node with the topic `t`, which has two partitions.
fn start(serve: &Serve) -> (Broker, Http) {
    let broker = serve.start();
    broker.command("topic create t --partitions 2");
    let http = Http::at(broker.ready_value("http").unwrap());
    (broker, http)
}

#[track_caller]
fn until(description: &str, condition: impl FnMut() -> bool) {
    Retry::within(TEST_TIMEOUT).until(description, condition);
}

/// Repeats a request while the status is 503. After the deadline it returns that reply, so the caller reports it.
fn retry_unavailable(request: impl Fn() -> Reply) -> Reply {
    let result = Retry::within(TEST_TIMEOUT).try_run(|| {
        let reply = request();
        if reply.status == 503 { Err(reply) } else { Ok(reply) }
    });
    result.unwrap_or_else(|unavailable| unavailable)
}

#[track_caller]
fn write(http: &Http, topic: &str, partition: i32, values: Range<i64>) {
    let records = Vec::from_iter(values.map(|value| json!({ "value": value })));
    http.post(
        &format!("/topics/{topic}/partitions/{partition}"),
        JSON,
        json!({ "records": records }).to_string(),
    )
    .ok();
}

fn partitions(indexes: &[i32]) -> Value {
    json!({"partitions": Vec::from_iter(indexes.iter().map(|index| json!({"topic": "t", "partition": index})))})
}

fn offset(partition: i32, offset: i64) -> Value {
    json!({"offsets": [{"topic": "t", "partition": partition, "offset": offset}]})
}

/// An instance of the group `g`, as seen through one node.
struct Instance {
    http: Http,
    path: String,
}

impl Instance {
    /// Creates an instance that reads JSON from the earliest offset, unless `settings` override that.
    #[track_caller]
    fn create(http: &Http, settings: &Value) -> Self {
        let mut all = json!({"format": "json", "auto.offset.reset": "earliest"});
        all.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
        let create = || http.post("/consumers/g", V2, all.to_string());
        let mut reply = create();
        until("the instance", || {
            if reply.status == 503 {
                reply = create();
            }
            reply.status != 503
        });
        let created = reply.ok();
        let uri = created["base_uri"].as_str().unwrap();
        Self { http: http.clone(), path: uri[uri.find("/consumers/").unwrap()..].to_owned() }
    }

    #[track_caller]
    fn subscriber(http: &Http, settings: &Value) -> Self {
        let instance = Self::create(http, settings);
        instance.post_ok("subscription", &json!({"topics": ["t"]}));
        instance
    }

    fn through(&self, http: &Http) -> Self {
        Self { http: http.clone(), path: self.path.clone() }
    }

    fn get(&self, route: &str) -> Reply {
        self.http.get(&format!("{}/{route}", self.path))
    }

    fn post(&self, route: &str, body: &Value) -> Reply {
        self.http.post(&format!("{}/{route}", self.path), V2, body.to_string())
    }

    #[track_caller]
    fn post_ok(&self, route: &str, body: &Value) {
        let reply = self.post(route, body);
        assert_eq!(reply.status, if route == "offsets" { 200 } else { 204 }, "{}", reply.body);
    }

    #[track_caller]
    fn delete(&self) {
        assert_eq!(self.http.delete(&self.path).status, 204);
    }

    /// Polls once and returns the values. A 503 counts as an empty poll.
    #[track_caller]
    fn poll(&self, query: &str) -> Vec<i64> {
        let reply = self.get(&format!("records?{query}"));
        if reply.status == 503 {
            return Vec::new();
        }
        reply.ok().as_array().unwrap().iter().map(|record| record["value"].as_i64().unwrap()).collect()
    }

    /// Polls until at least `count` values have arrived, and returns them sorted.
    #[track_caller]
    fn read(&self, count: usize) -> Vec<i64> {
        let mut values = Vec::new();
        until("records", || {
            values.extend(self.poll(""));
            values.len() >= count
        });
        values.sort_unstable();
        values
    }

    fn assigned(&self) -> usize {
        retry_unavailable(|| self.get("assignments")).ok()["partitions"].as_array().unwrap().len()
    }

    /// Returns the group's committed offset in a partition of `t`.
    fn committed(&self, partition: i32) -> Option<i64> {
        let body = partitions(&[partition]).to_string();
        let path = format!("{}/offsets", self.path);
        let reply = retry_unavailable(|| self.http.request("GET", &path, Some((V2, body.as_bytes()))));
        reply.ok()["offsets"][0]["offset"].as_i64()
    }
}
