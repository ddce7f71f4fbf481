//! Tracks the availability of brokers for the metadata sent to clients: whether this broker serves clients yet,
//! and since when other brokers have been inactive.

use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A node's record of when brokers became inactive or active again, and of whether it has been unfenced itself.
#[derive(Debug, Default)]
pub(crate) struct Presence {
    is_let_in: AtomicBool,
    departures: Mutex<Departures>,
    /// A counter in the form of a reference count: each connection on which librdkafka 2.10 or later has
    /// fetched holds a clone.
    librdkafka_readers: Arc<()>,
}

#[derive(Debug, Default)]
struct Departures {
    /// The registered brokers that are inactive, each with the instant at which this process first saw it
    /// inactive.
    away_since: SortedMap<BrokerId, Instant>,
    latest: Option<Instant>,
    latest_return: Option<Instant>,
}

impl Presence {
    /// Records the broker states in `image`, before the image is published. `is_self_active` is `true` if the
    /// image shows this process as an active broker.
    pub(crate) fn note(&self, now: Instant, image: &MetadataImage, is_own_active: bool) {
        let was_let_in = self.is_let_in();
        if !was_let_in && !is_own_active {
            return;
        }
        let brokers = image.brokers().map(|(id, registration)| (id, registration.is_active()));
        self.departures.lock().note(now, brokers.collect(), !was_let_in);
        self.is_let_in.store(true, Ordering::Release);
    }

    /// Whether the controller has ever unfenced this process. Until then its metadata may be as stale as the
    /// copy on its disk. Stays `true` if the broker is fenced later.
    pub(crate) fn is_let_in(&self) -> bool {
        self.is_let_in.load(Ordering::Acquire)
    }

    /// Returns the inactive brokers that became inactive less than `time` ago.
    pub(crate) fn away_for_less_than(&self, time: Duration, now: Instant) -> Vec<BrokerId> {
        self.departures.lock().away_for_less_than(time, now)
    }

    /// Returns when any broker last became inactive, even if it has since returned.
    pub(crate) fn latest_departure(&self) -> Option<Instant> {
        self.departures.lock().latest
    }

    /// Returns when any broker last became active again. The start of this process counts as a return, since
    /// earlier events are unknown.
    pub(crate) fn latest_return(&self) -> Option<Instant> {
        self.departures.lock().latest_return
    }

    /// Counts a librdkafka consumer until the returned handle is dropped.
    pub(crate) fn count_librdkafka_reader(&self) -> Arc<()> {
        self.librdkafka_readers.clone()
    }

    pub(crate) fn has_librdkafka_readers(&self) -> bool {
        Arc::strong_count(&self.librdkafka_readers) > 1
    }
}

impl Departures {
    /// Updates the departures from `brokers`, which maps every registered broker to whether it is active.
    fn note(&mut self, now: Instant, brokers: SortedMap<BrokerId, bool>, is_first: bool) {
        if is_first && brokers.len() > 1 {
            // The other brokers have reported this broker to their clients as offline.
            self.latest = Some(now);
        }
        if is_first || self.away_since.keys().any(|id| brokers.get(id) == Some(&true)) {
            self.latest_return = Some(now);
        }
        self.away_since.retain(|id, _| brokers.get(id) == Some(&false));
        for (id, is_active) in brokers {
            if !is_active && !self.away_since.contains_key(&id) {
                self.away_since.insert(id, now);
                self.latest = Some(now);
            }
        }
    }

    fn away_for_less_than(&self, time: Duration, now: Instant) -> Vec<BrokerId> {
        self.away_since.iter().filter(|(_, since)| now < **since + time).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_counts_from_its_beginning_and_ends_with_the_return() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let two = |is_active| SortedMap::from([(BrokerId(1), true), (BrokerId(2), is_active)]);
        let (mut departures, nine) = (Departures::default(), Duration::from_secs(9));
        departures.note(at(0), SortedMap::from([(BrokerId(1), true)]), true);
        departures.note(at(1), two(true), false);
        assert_eq!(departures.latest, None);
        departures.note(at(10), two(false), false);
        departures.note(at(15), two(false), false);
        assert_eq!(departures.away_for_less_than(nine, at(18)), [BrokerId(2)]);
        assert_eq!(departures.away_for_less_than(nine, at(19)), []);
        departures.note(at(20), two(true), false);
        assert_eq!((departures.latest, departures.latest_return), (Some(at(10)), Some(at(20))));
        departures.note(at(21), two(false), false);
        assert_eq!(departures.away_for_less_than(nine, at(22)), [BrokerId(2)]);
    }
}
