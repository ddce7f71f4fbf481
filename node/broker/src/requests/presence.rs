//! Tracks the availability of brokers for the metadata sent to clients: whether this broker serves clients yet,
//! and since when other brokers have been inactive.

use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_net_tcp::ReplyQueue;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A node's record of when brokers became inactive or active again, and of whether it has been unfenced itself.
#[derive(Debug, Default)]
pub(crate) struct BrokerPresence {
    has_been_unfenced: AtomicBool,
    departures: Mutex<BrokerDepartures>,
    /// Counts the connections on which librdkafka 2.10 or later has fetched: each holds a clone of this `Arc`.
    /// A stopping broker waits for these consumers (librdkafka#5476).
    librdkafka_readers: Arc<()>,
    silent_connections: Mutex<Vec<Weak<SilentConnection>>>,
}

/// A connection of librdkafka that has not been used since its handshake. Closing it wakes a stuck transactional
/// producer (librdkafka#5511).
#[derive(Debug)]
pub(crate) struct SilentConnection {
    client: String,
    replies: ReplyQueue,
}

#[derive(Debug, Default)]
struct BrokerDepartures {
    /// The registered brokers that are inactive, each with the instant at which this process first saw it
    /// inactive.
    inactive_since: SortedMap<BrokerId, Instant>,
    latest_departure: Option<Instant>,
    latest_return: Option<Instant>,
}

impl BrokerPresence {
    /// Records which brokers have become inactive or active again in `image`, before the image is published.
    /// `is_self_active` is `true` if the image shows this process as an active broker. Images before the first
    /// such one may be stale, and are ignored.
    pub(crate) fn observe(&self, now: Instant, image: &MetadataImage, is_self_active: bool) {
        let was_unfenced = self.has_been_unfenced();
        if !was_unfenced && !is_self_active {
            return;
        }
        let brokers = image.brokers().map(|(id, registration)| (id, registration.is_active()));
        self.departures.lock().observe(now, brokers.collect(), !was_unfenced);
        self.has_been_unfenced.store(true, Ordering::Release);
    }

    /// Whether the controller has ever unfenced this process. Until then its metadata may be as stale as the
    /// copy on its disk. Stays `true` if the broker is fenced later.
    pub(crate) fn has_been_unfenced(&self) -> bool {
        self.has_been_unfenced.load(Ordering::Acquire)
    }

    /// Returns the inactive brokers that became inactive less than `time` ago.
    pub(crate) fn inactive_for_less_than(&self, time: Duration, now: Instant) -> Vec<BrokerId> {
        self.departures.lock().inactive_for_less_than(time, now)
    }

    /// Returns when any broker last became inactive, even if it has since returned, or `None` if none has. The
    /// moment at which this process first becomes active also counts, because this broker was away until then.
    pub(crate) fn latest_departure(&self) -> Option<Instant> {
        self.departures.lock().latest_departure
    }

    /// Returns when any broker last became active again. The first unfencing of this process counts as a
    /// return, since earlier events are unknown; before it, the result is `None`.
    pub(crate) fn latest_return(&self) -> Option<Instant> {
        self.departures.lock().latest_return
    }

    /// Counts a librdkafka consumer as connected until the returned handle is dropped, so that a stopping
    /// broker can wait for it.
    pub(crate) fn count_librdkafka_reader(&self) -> Arc<()> {
        self.librdkafka_readers.clone()
    }

    /// Lists a connection of `client` as silent until the returned handle is dropped.
    pub(crate) fn list_as_silent(&self, client: String, replies: ReplyQueue) -> Arc<SilentConnection> {
        let connection = Arc::new(SilentConnection { client, replies });
        let mut listed = self.silent_connections.lock();
        // Pruning only before the vector would grow keeps a burst of connections from taking quadratic time.
        if listed.len() == listed.capacity() {
            listed.retain(|other| other.strong_count() > 0);
        }
        listed.push(Arc::downgrade(&connection));
        connection
    }

    /// Closes all silent connections of `client`.
    pub(crate) fn close_silent(&self, client: &str, reason: &'static str) {
        for connection in self.silent_connections.lock().iter().filter_map(Weak::upgrade) {
            if connection.client == client {
                connection.replies.close(reason);
            }
        }
    }

    pub(crate) fn has_librdkafka_readers(&self) -> bool {
        Arc::strong_count(&self.librdkafka_readers) > 1
    }
}

impl BrokerDepartures {
    /// Records which brokers have become inactive or active again. `brokers` maps every registered broker to
    /// whether it is active. `is_first` marks this process's first observation, which counts as its own return.
    fn observe(&mut self, now: Instant, brokers: SortedMap<BrokerId, bool>, is_first: bool) {
        if is_first {
            // Clients may have dropped this broker while it was down, even if it is the only one.
            self.latest_departure = Some(now);
        }
        if is_first || self.inactive_since.keys().any(|id| brokers.get(id) == Some(&true)) {
            self.latest_return = Some(now);
        }
        self.inactive_since.retain(|id, _| brokers.get(id) == Some(&false));
        for (id, is_active) in brokers {
            if !is_active && !self.inactive_since.contains_key(&id) {
                self.inactive_since.insert(id, now);
                self.latest_departure = Some(now);
            }
        }
    }

    fn inactive_for_less_than(&self, time: Duration, now: Instant) -> Vec<BrokerId> {
        self.inactive_since.iter().filter(|(_, since)| now < **since + time).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inactivity_counts_from_first_observation_until_return() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let two_brokers = |is_active| SortedMap::from([(BrokerId(1), true), (BrokerId(2), is_active)]);
        let (mut departures, nine_seconds) = (BrokerDepartures::default(), Duration::from_secs(9));
        departures.observe(at(0), SortedMap::from([(BrokerId(1), true)]), true);
        departures.observe(at(1), two_brokers(true), false);
        assert_eq!(departures.latest_departure, Some(at(0)), "the start of a single broker counts");
        departures.observe(at(10), two_brokers(false), false);
        departures.observe(at(15), two_brokers(false), false);
        assert_eq!(departures.inactive_for_less_than(nine_seconds, at(18)), [BrokerId(2)]);
        assert_eq!(departures.inactive_for_less_than(nine_seconds, at(19)), []);
        departures.observe(at(20), two_brokers(true), false);
        assert_eq!((departures.latest_departure, departures.latest_return), (Some(at(10)), Some(at(20))));
        departures.observe(at(21), two_brokers(false), false);
        assert_eq!(departures.inactive_for_less_than(nine_seconds, at(22)), [BrokerId(2)]);
    }
}
