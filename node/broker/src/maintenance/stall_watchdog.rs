//! Decides when a node with a stalled disk disconnects its clients.
//!
//! A stalled device eventually blocks appends to the page cache, and with them the threads of both runtimes. The
//! controller moves the leaders, but clients would wait for their responses until a timeout of up to a minute.
//! A closed connection makes them request new metadata at once.

use crate::registration::is_only_broker;
use crate::storage::disk::InFlightDiskOps;
use crate::view::NodeView;
use std::time::Duration;

/// The time that the controller gets to move the leaders before the clients look for them.
const ELECTION_TIME: Duration = Duration::from_secs(2);

/// See the [module](self). The caller must poll it on a thread that performs no disk I/O.
#[derive(Debug, Default)]
pub struct StallWatchdog {
    progress_marker: Option<u32>,
    /// The sum of the poll intervals, which unlike a clock excludes a pause of the process.
    stalled_for: Duration,
}

impl StallWatchdog {
    pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

    /// Returns whether the caller must disconnect the clients now, which happens once in each stall.
    pub(crate) fn poll(&mut self, view: &NodeView, operations: &InFlightDiskOps) -> bool {
        let marker = operations.progress_marker();
        let limit = view.broker_config().maintenance.disk_stall_timeout + ELECTION_TIME;
        self.observe(marker, limit) && !is_only_broker(&view.image(), view.id())
    }

    fn observe(&mut self, progress_marker: Option<u32>, limit: Duration) -> bool {
        if progress_marker.is_none() || progress_marker != self.progress_marker {
            *self = Self { progress_marker, stalled_for: Duration::ZERO };
            return false;
        }
        let was_below_limit = self.stalled_for < limit;
        self.stalled_for += Self::POLL_INTERVAL;
        was_below_limit && self.stalled_for >= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_disconnected_once_in_each_stall_and_never_by_an_idle_or_busy_disk() {
        let mut watchdog = StallWatchdog::default();
        let mut observe = |marker| watchdog.observe(marker, 2 * StallWatchdog::POLL_INTERVAL);
        assert_eq!([None; 4].map(&mut observe), [false; 4]);
        assert_eq!([1, 2, 3, 4].map(Some).map(&mut observe), [false; 4]);
        for marker in [5, 6] {
            assert_eq!([Some(marker); 5].map(&mut observe), [false, false, true, false, false]);
        }
    }
}
