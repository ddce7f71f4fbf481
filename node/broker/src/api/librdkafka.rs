//! Workarounds for two bugs that librdkafka has had since 2.10, when it started to drop brokers that Metadata
//! no longer lists.
//!
//! **A transactional producer keeps a dropped broker as its group coordinator** (librdkafka#5511).
//! `send_offsets_to_transaction` then hangs between AddOffsetsToTxn and TxnOffsetCommit, even beyond its
//! timeout (librdkafka#5456). The producer looks for another coordinator only when one of its connections opens
//! or fails at least a second later.
//!
//! - Metadata responses to such a producer keep listing a fenced broker for a while. A busy producer fails to
//!   connect to that broker and finds the new coordinator.
//! - An idle producer misses that period. If it appears to be stuck after AddOffsetsToTxn, the broker closes
//!   the connection, which wakes the producer.
//!
//! **A consumer can deadlock when it loses its last connection** (librdkafka#5476). A stopping broker
//! [waits](crate::lingering) for such consumers.
//!
//! The workarounds do not apply to other clients, older versions or admin clients, which would see a stopped
//! broker in Metadata as an unresponsive one. No release has fixed either bug yet, so there is no upper bound
//! on the version.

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

/// The first librdkafka version, as (major, minor), that drops brokers which Metadata no longer lists.
const DROPS_BROKERS_SINCE: (u32, u32) = (2, 10);

/// How long Metadata responses keep listing a fenced broker to affected producers. Kafka lists a dead broker
/// for the same time with its default `broker.session.timeout.ms`.
pub(super) const STILL_LISTED: Duration = Duration::from_secs(9);

/// A producer counts as stuck if it has not ended its transaction this long after AddOffsetsToTxn.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// How long librdkafka caches an unused coordinator (`metadata.max.age.ms`). After this time, no producer can
/// be stuck on that coordinator.
const COORDINATOR_KEPT: Duration = Duration::from_secs(15 * 60);

const WHY_CLOSED: &str = "a producer of librdkafka has not ended its transaction after AddOffsetsToTxn, and a broker was away lately; \
     a new connection makes it look for its group's coordinator again (librdkafka#5511)";

/// Whether the client software `name` and `version` (KIP-511) identify librdkafka or one of its bindings.
pub(super) fn is_librdkafka(name: &str, version: &str) -> bool {
    name.contains("rdkafka") || name.starts_with("confluent-kafka") || version.contains("rdkafka")
}

/// Parses the major and minor version of librdkafka itself from a client's version string. Bindings put it
/// last, as in `1.4.0-librdkafka-2.10.1`, or send only that version.
fn library_version(version: &str) -> Option<(u32, u32)> {
    let of_library = version.rsplit_once("rdkafka-").map_or(version, |(_, rest)| rest);
    let mut numbers = of_library.trim_start_matches('v').split(['.', '-']);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Whether the client is librdkafka 2.10 or later, and so has the bugs. An unparsable version counts as
/// affected, because the bugs cost more than the workarounds.
fn drops_brokers(name: &str, version: &str) -> bool {
    is_librdkafka(name, version)
        && library_version(version).is_none_or(|number| number >= DROPS_BROKERS_SINCE)
}

/// The per-connection state of the librdkafka workarounds.
#[derive(Debug, Default)]
pub(super) struct Workarounds {
    /// The connection's reply queue, used to close the connection. `None` for a forwarded request.
    replies: Option<ReplyQueue>,
    drops_brokers: bool,
    /// Whether the connection has carried a request that only a transactional producer sends.
    is_transactional: bool,
    /// The timer that detects a stuck producer. The timer queue holds only a weak reference, so clearing this
    /// field cancels the timer.
    alarm: Option<Arc<Alarm>>,
    /// A token that counts this connection as a librdkafka consumer, set by its first fetch. A stopping broker
    /// waits for such connections.
    reader: Option<Arc<()>>,
}

impl Workarounds {
    /// Creates the state for a new connection with the reply queue `replies`. The client's software is not
    /// known yet.
    pub(super) fn new(replies: &ReplyQueue) -> Self {
        Self { replies: Some(replies.clone()), ..Self::default() }
    }

    /// Whether Metadata responses should list the brokers that were fenced within
    /// [`FENCED_BROKER_LISTING_TIME`].
    pub(super) const fn needs_fenced_brokers(&self) -> bool {
        self.is_transactional
    }

    /// Updates the workaround state from a request that arrived on the connection.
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
            // Only requests that result from the application's own calls prove that it is making progress. The
            // library sends other requests, such as AddPartitionsToTxn, even while the application is stuck.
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

/// A timer that monitors a producer from its AddOffsetsToTxn to the end of its transaction, and closes the
/// connection if the producer appears to be stuck on a departed coordinator.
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

    /// Whether a broker that became inactive at `departure` could be the coordinator on which the producer is
    /// stuck.
    fn may_wait_for(&self, departure: Instant) -> bool {
        if self.commit.has_arrived() {
            // The producer has reached a live coordinator, which may have left before it responded.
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
            // A dead coordinator may not be fenced yet, so check again later.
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
