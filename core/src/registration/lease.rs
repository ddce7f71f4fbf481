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
const TRACKED_HEARTBEATS_MAX: usize = 16;

/// Tracks the period in which a broker can be sure that it has not been fenced. Each heartbeat reply of "not
/// fenced" extends the period to a fixed duration after that heartbeat was sent. See the [module](self).
#[derive(Debug)]
pub(super) struct BrokerLease {
    duration: Duration,
    /// The correlation id and send time of each unanswered heartbeat, oldest first.
    sent_heartbeats: VecDeque<(u64, Instant)>,
    expiry: LeaseExpiry,
}

/// The end of a broker's lease. The lease is the period in which the broker can be sure that it has not been
/// fenced.
///
/// `SoleBroker` becomes `At` when the first heartbeat is sent. A heartbeat reply of "not fenced" leads to `At`,
/// and fencing or revocation to `Expired`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseExpiry {
    /// The lease has no end yet, because the cluster has no other broker that could take over.
    SoleBroker,
    Expired,
    At(Instant),
}

impl BrokerLease {
    /// Creates a lease that is not valid until a heartbeat reply reports the broker as unfenced. Each such
    /// reply makes the lease valid for `duration` from the sending of its heartbeat.
    pub(super) const fn expired(duration: Duration) -> Self {
        Self { duration, sent_heartbeats: VecDeque::new(), expiry: LeaseExpiry::Expired }
    }

    /// Creates the lease of a cluster's only broker. It has no expiry until the broker sends its first
    /// heartbeat, which happens once another node has joined. From then on, the lease lasts `duration` unless
    /// heartbeat replies renew it.
    pub(super) const fn for_sole_broker(duration: Duration) -> Self {
        Self { duration, sent_heartbeats: VecDeque::new(), expiry: LeaseExpiry::SoleBroker }
    }

    /// Records that the heartbeat with this correlation id is being sent now.
    pub(super) fn record_heartbeat_sent(&mut self, now: Instant, correlation: u64) {
        if self.expiry == LeaseExpiry::SoleBroker {
            self.expiry = LeaseExpiry::At(now + self.duration);
        }
        if self.sent_heartbeats.len() == TRACKED_HEARTBEATS_MAX {
            self.sent_heartbeats.pop_front();
        }
        self.sent_heartbeats.push_back((correlation, now));
    }

    /// Ends the lease if the heartbeat reply reports `is_fenced`. Otherwise extends the lease to one lease
    /// duration after that heartbeat was sent, if its send time is still tracked.
    pub(super) fn record_heartbeat_reply(&mut self, correlation: u64, is_fenced: bool) {
        let sent = self.sent_heartbeats.iter().find(|(sent, _)| *sent == correlation).map(|(_, at)| *at);
        self.sent_heartbeats.retain(|(sent, _)| *sent > correlation);
        if is_fenced {
            self.expiry = LeaseExpiry::Expired;
        } else if let Some(sent) = sent {
            let until = sent + self.duration;
            self.expiry = match self.expiry {
                LeaseExpiry::At(previous_expiry) => LeaseExpiry::At(
                    planted!(LeaseNotAddedUp, previous_expiry + self.duration, previous_expiry).max(until),
                ),
                _ => LeaseExpiry::At(until),
            };
        }
    }

    /// Ends the lease because the controller no longer recognises this broker's registration.
    pub(super) fn revoke(&mut self) {
        self.sent_heartbeats.clear();
        self.expiry = LeaseExpiry::Expired;
    }

    /// Returns whether the lease is valid at `now`.
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        match self.expiry {
            LeaseExpiry::SoleBroker => true,
            LeaseExpiry::Expired => false,
            LeaseExpiry::At(until) => now < until,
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
    fn a_lease_starts_when_the_heartbeat_is_sent() {
        let mut lease = BrokerLease::expired(Duration::from_millis(600));
        assert!(!lease.is_valid(at(0)));
        lease.record_heartbeat_sent(at(1000), 1);
        assert!(!lease.is_valid(at(1000)), "nothing is granted yet");
        lease.record_heartbeat_sent(at(1300), 2);
        lease.record_heartbeat_reply(1, false);
        assert!(lease.is_valid(at(1599)) && !lease.is_valid(at(1600)));
        // The reply was delayed while the process was paused.
        lease.record_heartbeat_reply(2, false);
        assert!(lease.is_valid(at(1899)) && !lease.is_valid(at(5000)));
        lease.record_heartbeat_reply(2, false);
        assert!(!lease.is_valid(at(1900)), "a duplicate reply must not extend the lease");
        lease.record_heartbeat_sent(at(5000), 3);
        lease.record_heartbeat_reply(3, true);
        assert!(!lease.is_valid(at(5001)), "fenced");
    }

    #[test]
    fn a_sole_broker_has_an_unlimited_lease_until_its_first_heartbeat() {
        let mut lease = BrokerLease::for_sole_broker(Duration::from_millis(600));
        assert!(lease.is_valid(at(1_000_000)));
        lease.record_heartbeat_sent(at(2000), 1);
        assert!(lease.is_valid(at(2599)) && !lease.is_valid(at(2600)));
    }
}
