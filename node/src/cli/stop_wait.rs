//! Decides from a node's probes, one pair per second, when `highwater health --before-stop` ends.

use std::time::Duration;

/// One slow response does not show that the node is out of service.
const FAILED_PROBES_MAX: u32 = 5;

/// A node that has just died counts as in sync until its session expires, so one success proves little.
const SYNCED_PROBES_MIN: u32 = 10;

/// A voter counts as missing after two seconds. This many initial successes therefore show that all voters were running when
/// the wait began.
const HEALTHY_START_PROBES: u32 = 4;

/// How long to wait for a node that has stopped only after the wait began. Either it is restarting, or the whole cluster is
/// being deleted and it will never return. Had it stopped a few seconds later, this node would not have waited at all.
const CONCURRENT_STOP_WAIT: Duration = Duration::from_secs(300);

/// The results of `/syncz` and `/readyz`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probes {
    pub(super) is_synced: bool,
    pub(super) is_serving: bool,
}

/// The reason why the wait has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopOutcome {
    Synced,
    NotServing,
    TimedOut,
}

/// The state of one wait.
#[derive(Debug)]
pub(super) struct StopWait {
    limit: Duration,
    probe_count: u32,
    /// The numbers of consecutive probes, up to the last one, that were in sync and that were not serving.
    synced_count: u32,
    failed_count: u32,
}

impl StopWait {
    pub(super) const fn new(limit: Duration) -> Self {
        Self { limit, probe_count: 0, synced_count: 0, failed_count: 0 }
    }

    /// Records the `probes` that have ended `elapsed` after the start. Returns `None` if the wait continues.
    pub(super) fn observe(&mut self, elapsed: Duration, probes: Probes) -> Option<StopOutcome> {
        self.probe_count += 1;
        self.synced_count = if probes.is_synced { self.synced_count + 1 } else { 0 };
        self.failed_count = if probes.is_serving { 0 } else { self.failed_count + 1 };
        if self.probe_count == HEALTHY_START_PROBES && self.synced_count == HEALTHY_START_PROBES {
            self.limit = self.limit.min(elapsed + CONCURRENT_STOP_WAIT);
        }
        if self.synced_count > SYNCED_PROBES_MIN {
            Some(StopOutcome::Synced)
        } else if self.failed_count >= FAILED_PROBES_MAX {
            Some(StopOutcome::NotServing)
        } else {
            (!probes.is_synced && elapsed >= self.limit).then_some(StopOutcome::TimedOut)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns when and how a wait of an hour ends, if the node is in sync for the first `synced_seconds`.
    fn end_of_wait(synced_seconds: u64) -> Option<(u64, StopOutcome)> {
        let mut wait = StopWait::new(Duration::from_secs(3600));
        (0..).find_map(|second| {
            let probes = Probes { is_synced: second < synced_seconds, is_serving: true };
            Some((second, wait.observe(Duration::from_secs(second), probes)?))
        })
    }

    #[test]
    fn only_a_node_that_was_down_before_the_wait_delays_it_to_the_limit() {
        assert_eq!(end_of_wait(2), Some((3600, StopOutcome::TimedOut)));
        assert_eq!(end_of_wait(9), Some((303, StopOutcome::TimedOut)));
        assert_eq!(end_of_wait(60), Some((10, StopOutcome::Synced)));
    }
}
