//! The broker lease: the period during which a broker can be sure that no other broker has taken over its
//! partitions.
//!
//! Apart from deliberate leader changes, the controller elects other leaders only after it has missed a
//! broker's heartbeats for some time. A heartbeat reply of "not fenced" therefore grants a lease. The lease
//! starts when the heartbeat was *sent*, and is shorter than the controller's timeout. A process that was
//! paused can thus see from its own clock that the lease has expired, before it receives any message.

use crate::planted;
use crate::time::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// The maximum number of unanswered heartbeats whose send times are tracked. A reply to an older heartbeat
/// would only grant a lease that has already expired.
const REMEMBERED_MAX: usize = 16;

/// Tracks how long a broker can be sure that it has not been fenced. See the [module](self).
#[derive(Debug)]
pub(super) struct Lease {
    length: Duration,
    /// The correlation id and send time of each unanswered heartbeat, oldest first.
    sent: VecDeque<(u64, Instant)>,
    until: Until,
}

/// When a broker's lease ends. `SoleBroker` becomes `At` with the first heartbeat. An accepted heartbeat leads
/// to `At`, and fencing or revocation to `Expired`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Until {
    /// The lease has no end yet, because the cluster has no other broker that could take over.
    BeforeAnotherCame,
    Over,
    At(Instant),
}

impl Lease {
    /// Creates a lease that is not valid until a heartbeat is accepted.
    pub(super) const fn none(length: Duration) -> Self {
        Self { length, sent: VecDeque::new(), until: Until::Over }
    }

    /// Creates the lease of a cluster's only broker. It has no expiry until the broker sends its first
    /// heartbeat, which happens once another node has joined.
    pub(super) const fn of_the_only_broker(length: Duration) -> Self {
        Self { length, sent: VecDeque::new(), until: Until::BeforeAnotherCame }
    }

    /// Records that the heartbeat with this correlation id is being sent now.
    pub(super) fn asked(&mut self, now: Instant, correlation: u64) {
        if self.until == Until::BeforeAnotherCame {
            self.until = Until::At(now + self.length);
        }
        if self.sent.len() == REMEMBERED_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back((correlation, now));
    }

    /// Handles a heartbeat reply. Ends the lease if `is_fenced`, and otherwise extends it to one lease duration
    /// after that heartbeat was sent.
    pub(super) fn answered(&mut self, correlation: u64, is_fenced: bool) {
        let sent = self.sent.iter().find(|(sent, _)| *sent == correlation).map(|(_, at)| *at);
        self.sent.retain(|(sent, _)| *sent > correlation);
        if is_fenced {
            self.until = Until::Over;
        } else if let Some(sent) = sent {
            let until = sent + self.length;
            self.until = match self.until {
                Until::At(before) => {
                    Until::At(planted!(LeaseNotAddedUp, before + self.length, before).max(until))
                }
                _ => Until::At(until),
            };
        }
    }

    /// Ends the lease because the controller no longer recognises this broker's registration.
    pub(super) fn end(&mut self) {
        self.sent.clear();
        self.until = Until::Over;
    }

    /// Returns whether the lease is valid at `now`.
    pub(super) fn holds(&self, now: Instant) -> bool {
        match self.until {
            Until::BeforeAnotherCame => true,
            Until::Over => false,
            Until::At(until) => now < until,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn a_lease_counts_from_when_the_heartbeat_left() {
        let mut lease = Lease::none(Duration::from_millis(600));
        assert!(!lease.holds(at(0)));
        lease.asked(at(1000), 1);
        assert!(!lease.holds(at(1000)), "nothing is granted yet");
        lease.asked(at(1300), 2);
        lease.answered(1, false);
        assert!(lease.holds(at(1599)) && !lease.holds(at(1600)));
        // The reply was delayed while the process was paused.
        lease.answered(2, false);
        assert!(lease.holds(at(1899)) && !lease.holds(at(5000)));
        lease.answered(2, false);
        assert!(!lease.holds(at(1900)), "an answer counts once");
        lease.asked(at(5000), 3);
        lease.answered(3, true);
        assert!(!lease.holds(at(5001)), "fenced");
    }

    #[test]
    fn the_only_broker_has_a_lease_until_it_begins_to_speak() {
        let mut lease = Lease::of_the_only_broker(Duration::from_millis(600));
        assert!(lease.holds(at(1_000_000)));
        lease.asked(at(2000), 1);
        assert!(lease.holds(at(2599)) && !lease.holds(at(2600)));
    }
}
