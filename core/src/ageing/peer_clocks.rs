//! Compares a node's wall clock with those of the other nodes, which report their time on every connection.
//!
//! A clock that has been wrong since boot shows no jump, so only other nodes can reveal it. A node trusts its
//! clock while a majority of the known clocks, its own included, agree with it. Otherwise data age by the latest
//! time that a majority has reached, which for two nodes is the earlier clock. A delayed report makes its
//! sender's clock look slow, which can only postpone a deletion.
//!
//! If all clocks jump, they still agree. A node with a new data directory has not seen that jump, so the nodes also report
//! how much of their time they do not trust yet.
//!
//! New machines often share the error of their image, and can outvote the nodes that have run all along. A node that has just
//! started therefore also waits for the slowest connected clock.

use super::is_within_tolerance;
use crate::guard;
use crate::ids::BrokerId;
use crate::sorted::SortedMap;
use crate::time::{Instant, Now, Timestamp, millis};
use std::time::Duration;

/// The age at which a report is stale, because its sender is no longer connected.
const REPORT_AGE_MAX: Duration = Duration::from_secs(30);

/// The number of peers that can outvote a node. With fewer fresh reports, stale reports count too, so that a
/// wrong clock does not become trusted when the other nodes stop.
const DECIDING_PEERS_MIN: usize = 2;

const PEERS_MAX: usize = 4096;

/// What a node tells its peers about its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReport {
    pub wall: Timestamp,
    /// How far `wall` is ahead of the time that the node trusts, while it waits after a jump.
    pub untrusted_ms: i64,
}

impl ClockReport {
    /// Returns the report of a node that trusts its clock.
    pub const fn trusted(wall: Timestamp) -> Self {
        Self { wall, untrusted_ms: 0 }
    }
}

/// A peer's report, and the local monotonic time at which it arrived.
#[derive(Clone, Copy, Debug)]
struct ReceivedReport {
    report: ClockReport,
    received_at: Instant,
}

impl ReceivedReport {
    fn is_fresh(&self, now: Now) -> bool {
        now.mono.since(self.received_at) <= REPORT_AGE_MAX
    }

    /// Returns how far the local clock is ahead of the peer's.
    fn lead_ms(&self, now: Now) -> i64 {
        now.wall.ms_since(self.report.wall).saturating_sub(millis(now.mono.since(self.received_at)))
    }
}

/// The result of comparing a node's wall clock with the clocks of the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockAgreement {
    /// A majority agrees with the clock within a minute, or there is no other clock.
    Agreed,
    /// The cluster has other nodes, but none has connected since this node started.
    Unknown,
    /// No majority agrees with the clock.
    Skewed {
        /// How far the clock is ahead of the median of the clocks that disagree. Negative if it is behind.
        ahead_ms: i64,
        /// How far the clock is ahead of the latest time that a majority has reached. Negative if it is behind.
        excess_ms: i64,
    },
}

impl ClockAgreement {
    /// Whether the node may delete data by its own wall clock.
    pub fn is_trusted(self) -> bool {
        guard!(ClockAgreesWithPeers, self == Self::Agreed)
    }

    /// Returns the latest time by which data may age while the node's wall clock shows `wall`.
    pub fn ageing_time(self, wall: Timestamp) -> Timestamp {
        if self.is_trusted() {
            return wall;
        }
        match self {
            Self::Skewed { excess_ms, .. } => wall.minus_ms(excess_ms.max(0)),
            // Nothing has expired at the start of the epoch.
            _ => Timestamp(0),
        }
    }

    /// Returns the time that a majority has reached, if the node's wall clock, which shows `wall`, is behind it.
    /// The node must stamp nothing with an earlier time, because the other nodes would expire that too soon.
    pub fn timestamp_floor(self, wall: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Skewed { excess_ms, .. } if excess_ms < 0 => Some(wall.minus_ms(excess_ms)),
            _ => None,
        }
    }
}

/// The latest time that each other node has reported; see the [module](self).
#[derive(Clone, Debug, Default)]
pub struct PeerClocks {
    reports: SortedMap<BrokerId, ReceivedReport>,
    is_awaiting_peers: bool,
    /// Whether the node has run long enough to outvote a slower clock.
    is_established: bool,
}

impl PeerClocks {
    /// Distrusts the local clock until a peer has connected. A node with other nodes calls this at startup.
    pub const fn await_peers(&mut self) {
        self.is_awaiting_peers = true;
    }

    /// Ends the wait of [`PeerClocks::await_peers`] without a report.
    pub const fn stop_waiting(&mut self) {
        self.is_awaiting_peers = false;
    }

    /// Ends all precautions of a node that has just started, because it has run for as long as it waits after a jump.
    pub const fn establish(&mut self) {
        self.stop_waiting();
        self.is_established = true;
    }

    /// Returns how far the local clock is ahead of the slowest connected clock, or 0 if that is within the tolerance or
    /// the node is [established](Self::establish).
    pub fn unconfirmed_lead_ms(&self, now: Now) -> i64 {
        if self.is_established {
            return 0;
        }
        let leads_ms = self.reports.values().filter(|it| it.is_fresh(now)).map(|it| it.lead_ms(now));
        let lead_ms = leads_ms.fold(0, i64::max);
        if guard!(ClockAgreesWithPeers, is_within_tolerance(lead_ms)) { 0 } else { lead_ms }
    }

    /// Records the latest `report` of `peer`.
    pub fn record(&mut self, now: Now, peer: BrokerId, report: ClockReport) {
        self.stop_waiting();
        if self.reports.len() < PEERS_MAX || self.reports.contains_key(&peer) {
            self.reports.insert(peer, ReceivedReport { report, received_at: now.mono });
        }
    }

    /// Discards the report of `peer`.
    pub fn remove(&mut self, peer: BrokerId) {
        self.reports.remove(&peer);
    }

    /// Compares the local clock, which shows `now`, with the reported clocks.
    pub fn agreement(&self, now: Now) -> ClockAgreement {
        if self.is_awaiting_peers {
            return ClockAgreement::Unknown;
        }
        let local_lead_ms = 0;
        let leads_ms = self.leads_ms(now).chain([local_lead_ms]);
        let majority = leads_ms.clone().count() / 2 + 1;
        if leads_ms.clone().filter(|ms| is_within_tolerance(*ms)).count() >= majority {
            return ClockAgreement::Agreed;
        }
        let mut leads_ms = Vec::from_iter(leads_ms);
        leads_ms.sort_unstable();
        let excess_ms = leads_ms[majority - 1];
        leads_ms.retain(|ms| !is_within_tolerance(*ms));
        ClockAgreement::Skewed { ahead_ms: leads_ms[leads_ms.len() / 2], excess_ms }
    }

    /// Returns how far the local clock is ahead of the latest time that a majority of the connected nodes trusts, or 0
    /// if none of the peers waits after a jump. The local node distrusts `untrusted_ms` of its own time.
    pub fn untrusted_by_majority_ms(&self, now: Now, untrusted_ms: i64) -> i64 {
        let fresh = self.reports.values().filter(|it| it.is_fresh(now));
        if fresh.clone().all(|it| it.report.untrusted_ms <= 0) {
            return 0;
        }
        let leads_ms = fresh.map(|it| it.lead_ms(now).saturating_add(it.report.untrusted_ms));
        let mut leads_ms = Vec::from_iter(leads_ms.chain([untrusted_ms]));
        leads_ms.sort_unstable();
        let excess_ms = leads_ms[leads_ms.len() / 2];
        if is_within_tolerance(excess_ms) { 0 } else { excess_ms.max(0) }
    }

    /// Whether a connected peer trusts the time that the local clock shows. A gap across a restart was then downtime.
    pub fn is_confirmed_by_peer(&self, now: Now) -> bool {
        let confirms =
            |it: &ReceivedReport| it.report.untrusted_ms <= 0 && is_within_tolerance(it.lead_ms(now));
        self.reports.values().any(|it| it.is_fresh(now) && confirms(it))
    }

    /// Returns how far the local clock is ahead of each peer's clock that counts.
    fn leads_ms(&self, now: Now) -> impl Iterator<Item = i64> + Clone {
        let needs_stale_reports =
            self.reports.values().filter(|it| it.is_fresh(now)).count() < DECIDING_PEERS_MIN;
        self.reports
            .values()
            .filter(move |it| needs_stale_reports || it.is_fresh(now))
            .map(move |it| it.lead_ms(now))
    }
}
