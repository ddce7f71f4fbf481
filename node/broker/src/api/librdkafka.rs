//! Workarounds for two bugs that librdkafka has since 2.10, when it began to drop the brokers that Metadata no longer lists.
//!
//! **A transactional producer keeps a dropped broker as its group's coordinator** (librdkafka#5511). `send_offsets_to_transaction`
//! then waits between AddOffsetsToTxn and TxnOffsetCommit, beyond its time-out (librdkafka#5456). It looks for another coordinator
//! only when one of its connections opens or fails at least a second later.
//!
//! - Metadata lists a fenced broker to such a producer for a while. If it is busy, it fails to connect and finds the next coordinator.
//! - An idle producer misses that time. If it seems stuck behind its AddOffsetsToTxn, the broker closes that connection, which wakes it.
//!
//! **A consumer can deadlock when it loses its last connection** (librdkafka#5476). A stopping broker [waits](crate::lingering) for it.
//!
//! Other clients, older versions and admin clients get none of this: to them a stopped broker in Metadata is one that does not answer.
//! No release has mended either bug yet, so there is no upper bound on the version.

use crate::partition::Shell;
use crate::requests::awaited_offsets::AwaitedCommit;
use crate::requests::presence::Presence;
use crate::runtime::timers::{Timed, Timers};
use highwater_core::coordinator::internal_topics::key_type;
use highwater_core::time::Instant;
use highwater_net_tcp::ReplyQueue;
use highwater_protocol::RequestBody;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The first version that drops brokers, as major and minor number.
const DROPS_BROKERS_SINCE: (u32, u32) = (2, 10);

/// How long Metadata still lists a fenced broker: as long as Kafka, with its default `broker.session.timeout.ms`, lists a dead one.
pub(super) const STILL_LISTED: Duration = Duration::from_secs(9);

/// How long after AddOffsetsToTxn a producer counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// How long librdkafka keeps a coordinator that it does not use (`metadata.max.age.ms`). Later, no producer can be stuck on it.
const COORDINATOR_KEPT: Duration = Duration::from_secs(15 * 60);

const WHY_CLOSED: &str = "a producer of librdkafka has not ended its transaction after AddOffsetsToTxn, and a broker was away lately; \
     a new connection makes it look for its group's coordinator again (librdkafka#5511)";

/// Whether a client that tells this name and version (KIP-511) is librdkafka, or one of its bindings.
pub(super) fn is_librdkafka(name: &str, version: &str) -> bool {
    name.contains("rdkafka") || name.starts_with("confluent-kafka") || version.contains("rdkafka")
}

/// The major and minor number of librdkafka itself. Bindings put it last, as in `1.4.0-librdkafka-2.10.1`, or send it alone.
fn library_version(version: &str) -> Option<(u32, u32)> {
    let of_library = version.rsplit_once("rdkafka-").map_or(version, |(_, rest)| rest);
    let mut numbers = of_library.trim_start_matches('v').split(['.', '-']);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// A version that cannot be read counts as a new one: the bugs cost more than their workarounds.
fn drops_brokers(name: &str, version: &str) -> bool {
    is_librdkafka(name, version)
        && library_version(version).is_none_or(|number| number >= DROPS_BROKERS_SINCE)
}

/// The workarounds that one connection needs.
#[derive(Debug, Default)]
pub(super) struct Workarounds {
    /// Closes the connection. A forwarded request has none.
    replies: Option<ReplyQueue>,
    drops_brokers: bool,
    /// The connection has carried a request that only a transactional producer sends.
    is_transactional: bool,
    /// The timers hold it weakly, so that it ends when it is dropped here.
    alarm: Option<Arc<Alarm>>,
    /// Set once the client has fetched here. A stopping broker waits for such connections.
    reader: Option<Arc<()>>,
}

impl Workarounds {
    /// For the connection with this queue, whose client has not told its name yet.
    pub(super) fn new(replies: &ReplyQueue) -> Self {
        Self { replies: Some(replies.clone()), ..Self::default() }
    }

    /// Whether Metadata is to list the brokers that were fenced within [`STILL_LISTED`].
    pub(super) const fn needs_fenced_brokers(&self) -> bool {
        self.is_transactional
    }

    /// Takes note of a request of the connection.
    pub(super) fn note(&mut self, presence: &Arc<Presence>, shell: &Shell, request: &RequestBody) {
        if let RequestBody::ApiVersions(hello) = request {
            self.drops_brokers = drops_brokers(&hello.client_software_name, &hello.client_software_version);
        }
        if !self.drops_brokers {
            return;
        }
        self.is_transactional |= is_of_transactional_producer(request);
        match request {
            RequestBody::Fetch(_) if self.reader.is_none() => {
                self.reader = Some(presence.count_librdkafka_reader());
            }
            // Only the application's own calls show that it goes on. The library sends other requests, such as AddPartitionsToTxn,
            // while the application is stuck.
            RequestBody::EndTxn(_) | RequestBody::InitProducerId(_) => self.alarm = None,
            RequestBody::AddOffsetsToTxn(request) => {
                self.alarm = self
                    .replies
                    .clone()
                    .map(|replies| Alarm::set(presence, shell, &request.transactional_id, replies));
            }
            _ => {}
        }
    }
}

fn is_of_transactional_producer(request: &RequestBody) -> bool {
    match request {
        RequestBody::Produce(request) => request.transactional_id.is_some(),
        RequestBody::InitProducerId(request) => request.transactional_id.is_some(),
        RequestBody::FindCoordinator(request) => request.key_type == key_type::TRANSACTION,
        RequestBody::AddPartitionsToTxn(_)
        | RequestBody::AddOffsetsToTxn(_)
        | RequestBody::TxnOffsetCommit(_) => true,
        _ => false,
    }
}

/// Watches a producer from its AddOffsetsToTxn to the end of its transaction.
#[derive(Debug)]
struct Alarm {
    me: Weak<Self>,
    presence: Arc<Presence>,
    timers: Arc<Timers>,
    replies: ReplyQueue,
    set_at: Instant,
    commit: AwaitedCommit,
}

impl Alarm {
    fn set(
        presence: &Arc<Presence>,
        shell: &Shell,
        transactional_id: &str,
        replies: ReplyQueue,
    ) -> Arc<Self> {
        let alarm = Arc::new_cyclic(|me| Self {
            me: me.clone(),
            presence: presence.clone(),
            timers: shell.timers.clone(),
            replies,
            set_at: shell.clock.mono(),
            commit: shell.transactions.awaited_offsets.expect(transactional_id),
        });
        shell.timers.arm(alarm.set_at + STUCK_AFTER, alarm.me.clone());
        alarm
    }

    /// Whether the broker that left at this time may be the coordinator that the producer waits for.
    fn may_wait_for(&self, departure: Instant) -> bool {
        if self.commit.has_arrived() {
            // The producer has found a live coordinator, which may have left before it answered.
            return departure >= self.set_at;
        }
        self.set_at < departure + COORDINATOR_KEPT
    }
}

impl Timed for Alarm {
    fn due(&self, _at: Instant) {
        if self.presence.latest_departure().is_some_and(|departure| self.may_wait_for(departure)) {
            self.replies.close(WHY_CLOSED);
        } else {
            // A coordinator that has died may not be fenced yet.
            self.timers.arm(self.timers.clock().mono() + STUCK_AFTER, self.me.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_the_library_decides_and_not_that_of_its_binding() {
        for (name, version, has_bugs) in [
            ("librdkafka", "2.10.0", true),
            ("librdkafka", "v2.8.0-12-g0a1b2c", false),
            ("librdkafka", "3.0.0", true),
            ("librdkafka", "unknown", true),
            ("confluent-kafka-go", "1.9.2", false),
            ("confluent-kafka-python", "2.16.0-rdkafka-2.8.0", false),
            ("confluent-kafka-javascript", "1.4.0-librdkafka-2.10.1", true),
            ("karafka", "v2.4.0-rdkafka-ruby-v0.19.0-librdkafka-v2.11.0", true),
            ("apache-kafka-java", "4.1.0", false),
        ] {
            assert_eq!(drops_brokers(name, version), has_bugs, "{name} {version}");
        }
    }
}
