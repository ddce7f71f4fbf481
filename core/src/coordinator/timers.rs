//! The timers of one coordinator, with one deadline per timer key. Each armed timer has one queue entry,
//! identified by a unique token.
//!
//! Moving a deadline later, as each heartbeat does, leaves the queue unchanged. When the old entry comes due,
//! it is requeued at the new deadline.

use std::time::Duration;

use crate::sorted::SortedMap;
use crate::time::Instant;

/// The deadline of an armed timer, and the key `(queued_at, token)` of its entry in the queue of timers.
/// `token` is a unique number that distinguishes entries with the same instant. `queued_at` may be earlier than
/// `deadline`, because postponing a timer does not move its entry.
#[derive(Clone, Copy, Debug)]
struct ArmedTimer {
    deadline: Instant,
    token: u64,
    queued_at: Instant,
}

/// The armed timers of one coordinator, ordered by deadline. `T` is the key that identifies a timer.
#[derive(Debug)]
pub(super) struct TimerQueue<T> {
    armed: SortedMap<T, ArmedTimer>,
    queue: SortedMap<(Instant, u64), T>,
    next_token: u64,
}

impl<T> Default for TimerQueue<T> {
    fn default() -> Self {
        Self { armed: SortedMap::new(), queue: SortedMap::new(), next_token: 0 }
    }
}

impl<T: Clone + Ord> TimerQueue<T> {
    /// Sets the deadline of `timer`, replacing its previous deadline.
    pub(super) fn arm(&mut self, timer: T, deadline: Instant) {
        if let Some(armed) = self.armed.get_mut(&timer)
            && armed.queued_at <= deadline
        {
            armed.deadline = deadline;
            return;
        }
        self.cancel(&timer);
        let token = self.next_token;
        self.next_token += 1;
        self.armed.insert(timer.clone(), ArmedTimer { deadline, token, queued_at: deadline });
        self.queue.insert((deadline, token), timer);
    }

    pub(super) fn postpone(&mut self, delay: Duration) {
        self.armed.values_mut().for_each(|armed| armed.deadline = armed.deadline + delay);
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
            let armed =
                self.armed.get_mut(&timer).expect("every queued timer is armed: cancel removes both entries");
            assert_eq!(armed.token, token, "one queue entry per timer");
            if armed.deadline > now {
                armed.queued_at = armed.deadline;
                self.queue.insert((armed.deadline, token), timer);
                continue;
            }
            self.armed.remove(&timer);
            return Some(timer);
        }
    }

    /// Returns the instant at which to call `pop_due` next, or `None` if no timer is armed. It may be earlier
    /// than any actual deadline, because a postponed timer is requeued lazily.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.queue.first_key_value().map(|((deadline, _), _)| *deadline)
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

    fn instant(n: u64) -> Instant {
        Instant::from_nanos(n)
    }

    #[test]
    fn fires_in_order_and_once() {
        let mut timers = TimerQueue::default();
        timers.arm("b", instant(20));
        timers.arm("a", instant(10));
        assert_eq!(timers.next_deadline(), Some(instant(10)));
        assert_eq!(timers.pop_due(instant(9)), None);
        assert_eq!(timers.pop_due(instant(20)), Some("a"));
        assert_eq!(timers.pop_due(instant(20)), Some("b"));
        assert_eq!(timers.pop_due(instant(20)), None);
        assert_eq!(timers.next_deadline(), None);
    }

    #[test]
    fn a_postponed_timer_is_requeued_at_its_old_deadline() {
        let mut timers = TimerQueue::default();
        timers.arm("a", instant(10));
        timers.arm("a", instant(30));
        assert_eq!(timers.next_deadline(), Some(instant(10)), "an early wake-up is harmless");
        assert_eq!(timers.pop_due(instant(10)), None);
        assert_eq!(timers.next_deadline(), Some(instant(30)));
        assert_eq!(timers.pop_due(instant(30)), Some("a"));
    }

    #[test]
    fn an_earlier_deadline_takes_effect_immediately() {
        let mut timers = TimerQueue::default();
        timers.arm("a", instant(30));
        timers.arm("a", instant(10));
        assert_eq!(timers.next_deadline(), Some(instant(10)));
        assert_eq!(timers.pop_due(instant(10)), Some("a"));
        assert_eq!(timers.pop_due(instant(30)), None);
    }

    #[test]
    fn a_cancelled_deadline_never_fires() {
        let mut timers = TimerQueue::default();
        timers.arm("a", instant(10));
        timers.arm("a", instant(30));
        timers.cancel(&"a");
        timers.arm("a", instant(50));
        assert_eq!(timers.pop_due(instant(49)), None);
        assert_eq!(timers.pop_due(instant(50)), Some("a"));
        timers.assert_invariants();
    }
}
