//! Keeps a transactional producer of librdkafka going when the coordinator of its consumer group has been away.
//!
//! Since 2.10 librdkafka ends the thread of a broker that Metadata no longer lists, but keeps it as the group's coordinator
//! (librdkafka#5511). `send_offsets_to_transaction` then waits between AddOffsetsToTxn and TxnOffsetCommit, beyond its time-out
//! (librdkafka#5456). It looks for another coordinator only when one of its connections opens or fails at least a second later.
//!
//! - Metadata lists a broker for a while after it was fenced. A busy producer fails to connect to it, and finds the next coordinator.
//! - An idle producer misses that time. If no EndTxn follows its AddOffsetsToTxn, the broker closes that connection, which wakes it.
//!
//! Other clients need neither, and get neither.

use crate::requests::presence::Presence;
use crate::runtime::timers::{Timed, Timers};
use highwater_core::time::Instant;
use highwater_net_tcp::ReplyQueue;
use highwater_protocol::ApiKey;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long Metadata still lists a fenced broker: as long as Kafka, with its default `broker.session.timeout.ms`, lists a dead one.
pub(super) const STILL_LISTED: Duration = Duration::from_secs(9);

/// How long after AddOffsetsToTxn a producer counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// How long librdkafka keeps a coordinator that it does not use (`metadata.max.age.ms`). Later, no producer can be stuck on it.
const COORDINATOR_KEPT: Duration = Duration::from_secs(15 * 60);

const WHY_CLOSED: &str = "a producer of librdkafka has not ended its transaction after AddOffsetsToTxn, and a broker was away lately; \
     a new connection makes it look for its group's coordinator again (librdkafka#5511)";

/// Whether a client that tells this name and version (KIP-511) is librdkafka, or one of its bindings.
pub(super) fn is_librdkafka(software: Option<&(String, String)>) -> bool {
    software.is_some_and(|(name, version)| {
        name.contains("rdkafka") || name.starts_with("confluent-kafka") || version.contains("rdkafka")
    })
}

/// Watches one connection for a producer that is stuck behind its AddOffsetsToTxn.
#[derive(Debug, Default)]
pub(super) struct OffsetsWatch {
    /// The timers hold it weakly, so that it ends when it is dropped here.
    alarm: Option<Arc<Alarm>>,
}

#[derive(Debug)]
struct Alarm(ReplyQueue);

impl OffsetsWatch {
    /// Takes note of a request of the connection. Only those of the application's own calls show that it goes on: the library sends
    /// others, such as AddPartitionsToTxn, while the application is stuck.
    pub(super) fn note(
        &mut self,
        (presence, timers): (&Presence, &Timers),
        key: ApiKey,
        software: Option<&(String, String)>,
        replies: &ReplyQueue,
    ) {
        match key {
            ApiKey::EndTxn | ApiKey::InitProducerId => self.alarm = None,
            ApiKey::AddOffsetsToTxn if is_librdkafka(software) => {
                let now = timers.clock().mono();
                self.alarm = None;
                if presence.latest_departure().is_some_and(|at| now < at + COORDINATOR_KEPT) {
                    let alarm = self.alarm.insert(Arc::new(Alarm(replies.clone())));
                    timers.arm(now + STUCK_AFTER, Arc::downgrade(alarm) as Weak<dyn Timed>);
                }
            }
            _ => {}
        }
    }
}

impl Timed for Alarm {
    fn due(&self, _at: Instant) {
        self.0.close(WHY_CLOSED);
    }
}
