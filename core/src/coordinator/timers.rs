//! The timers of a coordinator shard, with one deadline per timer key. Each armed timer has one queue entry,
//! identified by a unique token.
//!
//! Moving a deadline later, as each heartbeat does, leaves the queue unchanged. When the old entry comes due,
//! it is requeued at the new deadline.

use std::time::Duration;

use crate::sorted::SortedMap;
use crate::time::Instant;

/// The deadline of an armed timer, and the key `(queued_at, token)` of its queue entry. `queued_at` may be
/// earlier than `deadline`.
#[derive(Clone, Copy, Debug)]
struct Armed {
    at: Instant,
    token: u64,
    queued_at: Instant,
}

/// The armed timers of one coordinator shard, ordered by deadline. `T` is the key that identifies a timer.
#[derive(Debug)]
pub(super) struct Timers<T> {
    armed: SortedMap<T, Armed>,
    queue: SortedMap<(Instant, u64), T>,
    token_next: u64,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { armed: SortedMap::new(), queue: SortedMap::new(), token_next: 0 }
    }
}

impl<T: Clone + Ord> Timers<T> {
    /// Sets the deadline of `timer`, replacing its previous deadline.
    pub(super) fn arm(&mut self, timer: T, at: Instant) {
        if let Some(armed) = self.armed.get_mut(&timer)
            && armed.queued_at <= at
        {
            armed.at = at;
            return;
        }
        self.cancel(&timer);
        let token = self.token_next;
        self.token_next += 1;
        self.armed.insert(timer.clone(), Armed { at, token, queued_at: at });
        self.queue.insert((at, token), timer);
    }

    pub(super) fn postpone(&mut self, by: Duration) {
        self.armed.values_mut().for_each(|armed| armed.at = armed.at + by);
    }

    /// Cancels `timer`, if it is armed.
    pub(super) fn cancel(&mut self, timer: &T) {
        if let Some(armed) = self.armed.remove(timer) {
            self.queue.remove(&(armed.queued_at, armed.token));
        }
    }

    /// Removes and returns the next timer in the queue whose deadline has passed, or `None` if no timer is due.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<T> {
        loop {
            let (&(queued_at, token), _) = self.queue.first_key_value()?;
            if queued_at > now {
                return None;
            }
            let (_, timer) = self.queue.pop_first()?;
            let armed = self.armed.get_mut(&timer).expect("every queued timer is armed: cancel removes both entries");
            assert_eq!(armed.token, token, "one queue entry per timer");
            if armed.at > now {
                armed.queued_at = armed.at;
                self.queue.insert((armed.at, token), timer);
                continue;
            }
            self.armed.remove(&timer);
            return Some(timer);
        }
    }

    /// Returns the instant at which to call `pop_due` next. It may be earlier than any actual deadline, because
    /// a postponed timer is requeued lazily.
    pub(super) fn next(&self) -> Option<Instant> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }

    pub(super) fn is_armed(&self, timer: &T) -> bool {
        self.armed.contains_key(timer)
    }

    pub(super) fn len(&self) -> usize {
        self.armed.len()
    }

    pub(super) fn assert_invariants(&self) {
        assert_eq!(self.armed.len(), self.queue.len(), "each timer is queued exactly once");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(n: u64) -> Instant {
        Instant::from_nanos(n)
    }

    #[test]
    fn fires_in_order_and_once() {
        let mut timers = Timers::default();
        timers.arm("b", at(20));
        timers.arm("a", at(10));
        assert_eq!(timers.next(), Some(at(10)));
        assert_eq!(timers.pop_due(at(9)), None);
        assert_eq!(timers.pop_due(at(20)), Some("a"));
        assert_eq!(timers.pop_due(at(20)), Some("b"));
        assert_eq!(timers.pop_due(at(20)), None);
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn a_later_deadline_is_found_when_the_old_one_fires() {
        let mut timers = Timers::default();
        timers.arm("a", at(10));
        timers.arm("a", at(30));
        assert_eq!(timers.next(), Some(at(10)), "an early wake-up is harmless");
        assert_eq!(timers.pop_due(at(10)), None);
        assert_eq!(timers.next(), Some(at(30)));
        assert_eq!(timers.pop_due(at(30)), Some("a"));
    }

    #[test]
    fn an_earlier_deadline_counts_at_once() {
        let mut timers = Timers::default();
        timers.arm("a", at(30));
        timers.arm("a", at(10));
        assert_eq!(timers.next(), Some(at(10)));
        assert_eq!(timers.pop_due(at(10)), Some("a"));
        assert_eq!(timers.pop_due(at(30)), None);
    }

    #[test]
    fn a_cancelled_deadline_never_fires() {
        let mut timers = Timers::default();
        timers.arm("a", at(10));
        timers.arm("a", at(30));
        timers.cancel(&"a");
        timers.arm("a", at(50));
        assert_eq!(timers.pop_due(at(49)), None);
        assert_eq!(timers.pop_due(at(50)), Some("a"));
        timers.assert_invariants();
    }
}
