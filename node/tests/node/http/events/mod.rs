//! Server-sent events. `hub` and `ids` need no process; `../failover` kills nodes while streams are open.

mod hub;
mod ids;
mod limits;
mod outages;
mod reading;

use super::client::{Event, Events, Http, JSON};
use crate::broker::client::Client;
use crate::broker::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::retry::Retry;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const PATH: &str = "/topics/t/events";

/// A node with the topic `t`.
struct Node {
    broker: Broker,
    kafka: Client,
    http: Http,
}

impl Node {
    async fn start(partitions: i32, settings: &[&str]) -> Self {
        let node = Self::of(settings.iter().copied().fold(Serve::ephemeral(), Serve::set)).await;
        node.kafka.create_topic("t", partitions, &[]).await;
        node
    }

    async fn of(serve: Serve) -> Self {
        let broker = serve.args(["--http", "127.0.0.1:0", "--admin", "127.0.0.1:0"]).start();
        let kafka = Client::connect(broker.address()).await;
        Self { http: Http::at(broker.ready_value("http").unwrap()), kafka, broker }
    }

    fn write(&self, partition: i32, key: &str, value: impl Into<Value>) {
        self.write_all(&[json!({ "partition": partition, "key": key, "value": value.into() })]);
    }

    fn write_all(&self, records: &[Value]) {
        self.http.post("/topics/t", JSON, json!({ "records": records }).to_string()).ok();
    }

    /// Opens a stream, and waits for its first event id.
    fn follow(&self, query: &str) -> Events {
        let mut events = self.http.events(&format!("{PATH}?{query}"));
        assert_eq!(events.next_event().unwrap().name, "position");
        events
    }

    fn resume(&self, query: &str, events: &Events) -> Events {
        self.http
            .with_header("Last-Event-ID", events.last_id.as_ref().unwrap())
            .events(&format!("{PATH}?{query}"))
    }

    fn metric(&self, name: &str) -> u64 {
        let (_, page) = self.broker.admin_get("/metrics");
        let prefix = format!("highwater_http_{name} ");
        page.lines().find_map(|line| line.strip_prefix(&prefix)).expect(name).parse::<f64>().unwrap() as u64
    }
}

#[track_caller]
fn until(description: &str, condition: impl FnMut() -> bool) {
    Retry::within(TEST_TIMEOUT).interval_ms(20).until(description, condition);
}

/// Returns the next event called `name`. Only timing-dependent status events may precede it.
#[track_caller]
fn next(events: &mut Events, name: &str) -> Event {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let event = events.next_event().expect("the stream is still open");
        if event.name == name {
            return event;
        }
        assert!(matches!(&*event.name, "position" | "waiting" | "resumed"), "{event:?} instead of {name}");
        assert!(Instant::now() < deadline, "timed out waiting for a {name} event");
    }
}

#[track_caller]
fn value(events: &mut Events) -> Value {
    next(events, "message").json()["value"].take()
}
