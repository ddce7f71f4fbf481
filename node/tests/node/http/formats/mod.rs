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
    let deadline = std::time::Instant::now() + crate::broker::harness::TEST_TIMEOUT;
    loop {
        let event = events.next_event().expect("the stream is still open");
        if event.name == "message" {
            return event.json();
        }
        assert!(
            std::time::Instant::now() < deadline,
            "timed out waiting for a record; last event: {}",
            event.data
        );
    }
}
