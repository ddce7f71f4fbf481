//! Passes the times that peers report to the node's clock, and logs when that clock disagrees with them.

use crate::runtime::clock::Clock;
use highwater_core::ageing::ClockReport;
use highwater_core::ids::BrokerId;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::time::Duration;

/// How long a disagreement lasts before it is logged. A correct clock has no majority either, for as long as the
/// only connected peer is the one with the wrong clock.
const WARNING_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum SkewLogState {
    Agreed,
    SkewedSince(Instant),
    Warned,
}

#[derive(Debug)]
pub(super) struct ClockSkewMonitor {
    pub(super) clock: Clock,
    state: Mutex<SkewLogState>,
}

impl ClockSkewMonitor {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, state: Mutex::new(SkewLogState::Agreed) }
    }

    pub(super) fn record(&self, peer: BrokerId, report: Option<ClockReport>) {
        self.clock.record_peer_time(peer, report);
        let now = self.clock.mono();
        let skew_ms = self.clock.skew_ms();
        let mut state = self.state.lock();
        *state = match (*state, skew_ms) {
            (SkewLogState::Warned, None) => {
                tracing::info!("this node's clock agrees with the other nodes' clocks again");
                SkewLogState::Agreed
            }
            (_, None) => SkewLogState::Agreed,
            (SkewLogState::Agreed, Some(_)) => SkewLogState::SkewedSince(now),
            (SkewLogState::SkewedSince(since), Some(ahead_ms)) if now.since(since) >= WARNING_DELAY => {
                tracing::warn!(
                    ahead_s = ahead_ms / 1000,
                    "this node's clock is far from the other nodes' clocks: data expire only by a time that most nodes \
                     have reached. Synchronise the clocks"
                );
                SkewLogState::Warned
            }
            (unchanged, Some(_)) => unchanged,
        };
    }
}
