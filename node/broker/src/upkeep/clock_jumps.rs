//! Monitors the wall clock for the maintenance worker, and logs when the clock jumps
//! ([`highwater_core::ageing`]).

use super::housekeeping::House;
use crate::partition::Partition;
use highwater_core::ageing::{ClockNews, Jump};
use highwater_core::time::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// A node that restarts within this time of its last stop trusts its wall clock.
const STOP_MAX: Duration = Duration::from_secs(600);

/// The maintenance worker's state for detecting and logging jumps of the wall clock.
#[derive(Debug, Default)]
pub(super) struct ClockJumps {
    has_recalled: bool,
    /// Whether the warning that the current clock jump delays retention has been logged.
    is_hold_told: bool,
}

impl ClockJumps {
    /// Checks the wall clock for a jump, and logs any change. The first call also compares the clock with the
    /// time that the previous process stored, which it did once per `store_interval`.
    pub(super) fn look(&mut self, house: &House, note_interval: Duration) {
        let clock = &house.shell.clock;
        let wait = house.view.broker_config().upkeep.clock_jump_wait;
        let wait_s = wait.as_secs();
        if !std::mem::replace(&mut self.has_recalled, true) {
            let last = house.checkpoints.time();
            if let Some(jump) = last.and_then(|last| clock.recall(last, note_interval + STOP_MAX)) {
                tracing::info!(
                    ahead_s = seconds(jump),
                    wait_s,
                    "the node was stopped for a long time, or its clock has jumped: that time counts for retention only after a wait"
                );
            }
            note_time(house);
        }
        let Some(news) = clock.look_for_jump(wait) else { return };
        self.is_hold_told = false;
        match news {
            ClockNews::Jumped(jump) => tracing::warn!(
                ahead_s = seconds(jump),
                wait_s,
                "the wall clock has jumped: this node waits before it deletes records, producers or offsets by the new time. \
                 Correct the clock, or lower highwater.clock.jump.wait.ms if it is right"
            ),
            ClockNews::Returned => {
                tracing::info!("the wall clock has returned to the time that this node expects");
            }
            ClockNews::Believed(jump) => {
                tracing::info!(
                    ahead_s = seconds(jump),
                    "the wall clock has stayed at its new time, which retention now uses"
                );
            }
        }
    }

    /// Warns, once per clock jump, if records that retention has just retained would have expired according to
    /// the wall clock.
    pub(super) fn tell_of_hold(&mut self, house: &House, partitions: &[Arc<Partition>]) {
        let clock = &house.shell.clock;
        if self.is_hold_told || clock.is_believed() {
            return;
        }
        let wall = clock.timestamp();
        let held = partitions.iter().filter(|partition| would_delete(partition, wall)).count();
        if held > 0 {
            self.is_hold_told = true;
            tracing::warn!(
                partitions = held,
                wait_s = house.view.broker_config().upkeep.clock_jump_wait.as_secs(),
                "records have expired only by a jump of the wall clock or a long stop, and retention waits before it deletes \
                 them. Check the clock; if it is right, highwater.clock.jump.wait.ms=0 ends the wait"
            );
        }
    }
}

/// Stores the current time for the node's next start. It reaches the device with the next flush of the
/// checkpoints.
pub(super) fn note_time(house: &House) {
    house.checkpoints.put_time(house.shell.clock.time_to_recall());
}

fn would_delete(partition: &Partition, wall: Timestamp) -> bool {
    let has_expired = partition.with_machines(|replica, log| {
        replica.leader_epoch().is_some() && log.retention_cut(replica.high_watermark(), wall).is_some()
    });
    // A failed cell deletes nothing.
    has_expired.unwrap_or(false)
}

const fn seconds(jump: Jump) -> i64 {
    jump.ahead_ms / 1000
}
