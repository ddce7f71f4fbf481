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
//! - A producer that was stuck when this broker restarted does not repeat AddOffsetsToTxn. It looks for its
//!   transaction coordinator on one new connection, and opens another one that stays silent. If its transaction
//!   stays open, the broker closes the silent connection. The producer needs the first one for its next lookup.
//!
//! **A consumer can deadlock when it loses its last connection** (librdkafka#5476). A stopping broker
//! [waits](crate::lingering) for such consumers.
//!
//! The workarounds do not apply to other clients, older versions or admin clients, which would see a stopped
//! broker in Metadata as an unresponsive one. No release has fixed either bug yet, so there is no upper bound
//! on the version.

use super::authorization::{BrokerAccess, Operation};
use super::transactions::send_to_coordinator;
use crate::partition::PartitionShell;
use crate::partition::awaited_offsets::AwaitedCommit;
use crate::requests::presence::{BrokerPresence, SilentConnection};
use crate::runtime::timers::{DeadlineHandler, Timers};
use highwater_core::coordinator::internal_topics::{OFFSETS, key_type};
use highwater_core::coordinator::transaction::TransactionState;
use highwater_core::coordinator::transaction::requests::Describe;
use highwater_core::time::{Instant, Timestamp};
use highwater_net_tcp::ReplyQueue;
use highwater_protocol::{ErrorCode, RequestBody};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The first librdkafka version, as (major, minor), that drops brokers which Metadata no longer lists.
const FIRST_AFFECTED_VERSION: (u32, u32) = (2, 10);

/// How long Metadata responses keep listing a fenced broker to transactional producers of librdkafka 2.10 or
/// later, which can hang if their group coordinator disappears from the list. Kafka lists a dead broker for the
/// same time with its default `broker.session.timeout.ms`.
pub(super) const FENCED_BROKER_LISTING_TIME: Duration = Duration::from_secs(9);

/// How long after AddOffsetsToTxn a librdkafka producer may leave its transaction open before the broker checks
/// whether it is stuck on a departed group coordinator. Also the interval between these checks.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// How long librdkafka caches an unused coordinator (`metadata.max.age.ms`). A producer cannot be waiting for a
/// coordinator that left the cluster longer ago than this.
const COORDINATOR_CACHE_TIME: Duration = Duration::from_secs(15 * 60);

const CLOSE_REASON: &str = "a producer of librdkafka has not ended its transaction after AddOffsetsToTxn, and a broker was away lately; \
     a new connection makes it look for its group's coordinator again (librdkafka#5511)";

/// Whether the client software `name` and `version` (KIP-511) identify librdkafka or one of its bindings.
pub(super) fn is_librdkafka(name: &str, version: &str) -> bool {
    name.contains("rdkafka") || name.starts_with("confluent-kafka") || version.contains("rdkafka")
}

/// Parses the major and minor version of librdkafka itself from a client's version string. Bindings put it
/// last, as in `1.4.0-librdkafka-2.10.1`, or send only that version.
fn library_version(version: &str) -> Option<(u32, u32)> {
    let library_part = version.rsplit_once("rdkafka-").map_or(version, |(_, rest)| rest);
    let mut numbers = library_part.trim_start_matches('v').split(['.', '-']);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Whether the client is librdkafka 2.10 or later, which can hang after it drops a broker that Metadata no
/// longer lists (librdkafka#5511, librdkafka#5476). An unparsable librdkafka version counts as affected,
/// because the bugs cost more than the workarounds.
fn is_affected_version(name: &str, version: &str) -> bool {
    is_librdkafka(name, version)
        && library_version(version).is_none_or(|number| number >= FIRST_AFFECTED_VERSION)
}

/// One connection's state for working around two bugs of librdkafka 2.10 and later. A transactional producer
/// can hang when its group coordinator leaves the cluster, and a consumer can deadlock when it loses its last
/// connection.
#[derive(Debug, Default)]
pub(super) struct LibrdkafkaWorkarounds {
    /// The connection's reply queue, used to close the connection. `None` for a forwarded request.
    replies: Option<ReplyQueue>,
    is_affected: bool,
    /// Whether the client is librdkafka 2.10 or later, and has sent a request on this connection that only a
    /// transactional producer sends.
    is_transactional: bool,
    /// The timer that closes the connection if a transactional producer appears to wait for a group coordinator
    /// that has left the cluster. The timer queue holds only a weak reference, so clearing this field cancels
    /// the timer.
    watchdog: Option<Arc<StuckProducerWatchdog>>,
    /// A handle that counts this connection as a consumer of librdkafka 2.10 or later, from its first fetch
    /// until it closes. Such a consumer can deadlock when it loses its last connection, so a stopping broker
    /// gives it time to connect to another broker.
    consumer_token: Option<Arc<()>>,
    /// A handle that lists this connection as silent, until it sends more than its handshake and Metadata.
    silence: Option<Arc<SilentConnection>>,
    /// Whether the client has looked for a transaction coordinator on this connection.
    has_sought_coordinator: bool,
}

impl LibrdkafkaWorkarounds {
    /// Creates the state for a new connection with the reply queue `replies`. The client's software is not
    /// known yet.
    pub(super) fn new(replies: &ReplyQueue) -> Self {
        Self { replies: Some(replies.clone()), ..Self::default() }
    }

    /// Whether Metadata responses on this connection should list the brokers that were fenced within
    /// [`FENCED_BROKER_LISTING_TIME`]. True for a transactional producer of librdkafka 2.10 or later.
    pub(super) const fn should_list_fenced_brokers(&self) -> bool {
        self.is_transactional
    }

    /// Updates the connection's librdkafka workarounds for a request that has arrived. ApiVersions shows
    /// whether the client is librdkafka 2.10 or later, and other clients are ignored.
    ///
    /// Later requests show whether the client is a consumer or a transactional producer. AddOffsetsToTxn starts
    /// a timer that detects a producer waiting for a group coordinator that has left the cluster. EndTxn and
    /// InitProducerId cancel that timer.
    ///
    /// `client` returns a name that all connections of the client share.
    pub(super) fn observe_request(
        &mut self,
        broker: &BrokerAccess,
        client: impl FnOnce() -> String,
        presence: &Arc<BrokerPresence>,
        shell: &PartitionShell,
        request: &RequestBody,
    ) {
        if let RequestBody::ApiVersions(api_versions) = request {
            self.is_affected = is_affected_version(
                &api_versions.client_software_name,
                &api_versions.client_software_version,
            );
        }
        if !self.is_affected {
            return;
        }
        self.is_transactional |= is_from_transactional_producer(request);
        if !matches!(
            request,
            RequestBody::SaslHandshake(_) | RequestBody::SaslAuthenticate(_) | RequestBody::Metadata(_)
        ) {
            self.silence = None;
        }
        match request {
            RequestBody::ApiVersions(_) => {
                self.silence = self.replies.clone().map(|replies| presence.list_as_silent(client(), replies));
            }
            RequestBody::FindCoordinator(request)
                if request.key_type == key_type::TRANSACTION && !self.has_sought_coordinator =>
            {
                self.has_sought_coordinator = true;
                wake_if_still_open(broker.clone(), request.key.clone(), client(), shell.clock.now().wall);
            }
            RequestBody::Fetch(_) if self.consumer_token.is_none() => {
                self.consumer_token = Some(presence.count_librdkafka_reader());
            }
            // Only requests that result from the application's own calls prove that it is making progress. The
            // library sends other requests, such as AddPartitionsToTxn, even while the application is stuck.
            RequestBody::EndTxn(_) | RequestBody::InitProducerId(_) => self.watchdog = None,
            RequestBody::AddOffsetsToTxn(request) => {
                self.watchdog = self.replies.clone().map(|replies| {
                    StuckProducerWatchdog::start(presence, shell, &request.transactional_id, replies)
                });
            }
            _ => {}
        }
    }
}

/// Waits for [`STUCK_AFTER`], and then closes the silent connections of `client` if the transactional `id` still has
/// a transaction with offsets that began before `since`. Does nothing if another broker is the coordinator: the
/// producer then has a second broker to ask, and recovers by itself.
fn wake_if_still_open(broker: BrokerAccess, id: String, client: String, since: Timestamp) {
    broker.clone().spawn(async move {
        broker.clock().sleep(STUCK_AFTER).await;
        let access = broker.clone();
        let key = id.clone();
        send_to_coordinator(
            &access,
            Operation::Write,
            &key,
            Describe(key.clone()),
            move |reply| match reply {
                Err(ErrorCode::CoordinatorLoadInProgress) => wake_if_still_open(broker, id, client, since),
                Ok(transaction)
                    if transaction.transaction_state == TransactionState::Ongoing.name()
                        && transaction.transaction_start_time_ms <= since.0
                        && transaction.topics.iter().any(|topic| topic.topic == OFFSETS.name) =>
                {
                    broker.presence().close_silent(&client, CLOSE_REASON);
                }
                _ => {}
            },
        );
    });
}

fn is_from_transactional_producer(request: &RequestBody) -> bool {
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
struct StuckProducerWatchdog {
    weak_self: Weak<Self>,
    presence: Arc<BrokerPresence>,
    timers: Arc<Timers>,
    replies: ReplyQueue,
    started_at: Instant,
    commit: AwaitedCommit,
}

impl StuckProducerWatchdog {
    fn start(
        presence: &Arc<BrokerPresence>,
        shell: &PartitionShell,
        transactional_id: &str,
        replies: ReplyQueue,
    ) -> Arc<Self> {
        let watchdog = Arc::new_cyclic(|weak_self| Self {
            weak_self: weak_self.clone(),
            presence: presence.clone(),
            timers: shell.timers.clone(),
            replies,
            started_at: shell.clock.mono(),
            commit: shell.transactions.awaited_offsets.expect(transactional_id),
        });
        shell.timers.arm(watchdog.started_at + STUCK_AFTER, watchdog.weak_self.clone());
        watchdog
    }

    /// Whether a transactional producer could still be waiting for its group coordinator, if that was the
    /// broker that became inactive at `departure`.
    ///
    /// Once the producer's TxnOffsetCommit has reached a coordinator, only a departure since its
    /// AddOffsetsToTxn counts. Before that, a departure up to [`COORDINATOR_CACHE_TIME`] earlier counts too,
    /// because the producer may have cached that broker.
    fn can_be_stuck_on(&self, departure: Instant) -> bool {
        if self.commit.has_arrived() {
            // The producer has reached a live coordinator, which may have left before it responded.
            return departure >= self.started_at;
        }
        self.started_at < departure + COORDINATOR_CACHE_TIME
    }
}

impl DeadlineHandler for StuckProducerWatchdog {
    fn on_deadline(&self, _at: Instant) {
        if self.presence.latest_departure().is_some_and(|departure| self.can_be_stuck_on(departure)) {
            self.replies.close(CLOSE_REASON);
        } else {
            // A dead coordinator may not be fenced yet, so check again later.
            self.timers.arm(self.timers.clock().mono() + STUCK_AFTER, self.weak_self.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn affected_clients_are_detected_by_library_version_not_binding_version() {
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
            assert_eq!(is_affected_version(name, version), has_bugs, "{name} {version}");
        }
    }
}
