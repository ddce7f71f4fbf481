//! Keys and values with schemas, stored records as JSON, and the port of test clusters.

mod clusters;
mod dialects;
mod metrics;
mod round_trips;
mod schemas;
mod stored;

use super::client::Events;
use serde_json::Value;

fn next_record(events: &mut Events) -> Value {
    let deadline = std::time::Instant::now() + crate::broker::harness::PATIENCE;
    loop {
        let event = events.next_event().expect("the stream goes on");
        if event.name == "message" {
            return event.json();
        }
        assert!(std::time::Instant::now() < deadline, "no record comes, only {}", event.data);
    }
}
