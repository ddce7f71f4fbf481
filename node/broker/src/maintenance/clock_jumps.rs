//! Monitors the wall clock for the maintenance worker, and logs when the clock jumps
//! ([`highwater_core::ageing`]).

use super::worker::{MaintenanceContext, checkpoint_interval};
use crate::partition::Partition;
use highwater_core::ageing::{ClockAgreement, ClockEvent, ClockJump};
use highwater_core::time::{Instant, Timestamp};
use std::sync::Arc;
use std::time::Duration;

/// The longest downtime after which a restarted node still trusts its wall clock; a longer one counts as a
/// clock jump. The node measures its downtime from a timestamp that it stores periodically while running, so
/// the check allows that period in addition.
const TRUSTED_DOWNTIME_MAX: Duration = Duration::from_secs(600);

/// The maintenance worker's state for detecting and logging jumps of the wall clock.
#[derive(Debug, Default)]
pub(super) struct ClockJumpMonitor {
    /// Whether the warning that the current clock jump delays retention has been logged.
    is_delay_logged: bool,
}

impl ClockJumpMonitor {
    /// Checks the wall clock for a jump, and logs when a jump is detected, reverted or accepted.
    pub(super) fn poll(&mut self, context: &MaintenanceContext) {
        let clock = &context.shell.clock;
        let wait = context.view.broker_config().maintenance.clock_jump_wait;
        let wait_s = wait.as_secs();
        if clock.mono().since(Instant::ZERO) >= wait {
            // The other nodes may never return, and the disk would fill up.
            clock.peer_clocks().establish();
        }
        let Some(event) = clock.check_for_jump(wait) else { return };
        self.is_delay_logged = false;
        match event {
            ClockEvent::Jumped(jump) => tracing::warn!(
                ahead_s = seconds(jump),
                wait_s,
                "the wall clock has jumped: this node waits before it deletes records, producers or offsets by the new time. \
                 Correct the clock, or lower highwater.clock.jump.wait.ms if it is right"
            ),
            ClockEvent::Reverted => {
                tracing::info!("the wall clock has returned to the time that this node expects");
            }
            ClockEvent::Accepted(jump) => {
                tracing::info!(
                    ahead_s = seconds(jump),
                    "the wall clock has stayed at its new time, which retention now uses"
                );
            }
        }
    }

    /// Logs a warning, once per clock jump, if the jump delays retention. That is the case if a leader among
    /// `partitions` has records that have expired by the wall clock, while the node does not trust that clock
    /// yet. An unconfirmed downtime then also becomes a health finding.
    pub(super) fn warn_if_retention_delayed(
        &mut self,
        context: &MaintenanceContext,
        partitions: &[Arc<Partition>],
    ) {
        let clock = &context.shell.clock;
        // A clock that the other nodes contradict has a warning of its own.
        let agreement = clock.agreement();
        let is_contradicted =
            matches!(agreement, ClockAgreement::Skewed { .. }) || clock.unconfirmed_lead_ms() > 0;
        if is_contradicted || clock.is_wall_clock_trusted() {
            return;
        }
        let wall = clock.timestamp();
        let delayed = partitions.iter().filter(|partition| has_expired_records_at(partition, wall)).count();
        if delayed > 0 && agreement == ClockAgreement::Agreed {
            clock.doubt_unconfirmed_downtime();
        }
        if delayed > 0 && !self.is_delay_logged {
            self.is_delay_logged = true;
            if agreement == ClockAgreement::Unknown {
                return tracing::warn!(
                    partitions = delayed,
                    "retention waits until another node confirms this node's clock. If the clock is right, \
                     highwater.clock.jump.wait.ms=0 ends the wait"
                );
            }
            tracing::warn!(
                partitions = delayed,
                wait_s = context.view.broker_config().maintenance.clock_jump_wait.as_secs(),
                "records have expired only by a jump of the wall clock or a long stop, and retention waits before it deletes \
                 them. Check the clock; if it is right, highwater.clock.jump.wait.ms=0 ends the wait"
            );
        }
    }
}

/// Checks for a jump of the wall clock across the restart, using the timestamp that the previous process stored last.
///
/// The node must call this before it opens any partition, because coordinators and uploads expire data independently of
/// the maintenance worker.
pub(crate) fn check_downtime(context: &MaintenanceContext) {
    let config = context.view.broker_config();
    let gap_max = checkpoint_interval(&config) + TRUSTED_DOWNTIME_MAX;
    let last_run_time = context.checkpoints.last_run_time();
    if let Some(jump) = last_run_time.and_then(|time| context.shell.clock.restore(time, gap_max)) {
        let ahead_s = seconds(jump);
        if jump.ahead_ms < 0 {
            tracing::warn!(ahead_s, "the wall clock shows an earlier time than before the restart");
        } else {
            tracing::info!(
                ahead_s,
                wait_s = config.maintenance.clock_jump_wait.as_secs(),
                "the node was stopped for a long time, or its clock has jumped: that time counts for retention only after a wait"
            );
        }
    }
    store_time(context);
}

/// Stores the current time in the node's key-value store, so that the node's next start can detect a clock
/// jump. The time reaches the disk with the store's next flush.
pub(super) fn store_time(context: &MaintenanceContext) {
    context.checkpoints.put_last_run_time(context.shell.clock.time_to_persist());
}

/// Whether this broker leads the partition, and its local log has records beyond the retention limits at `wall`.
pub(super) fn has_expired_records_at(partition: &Partition, wall: Timestamp) -> bool {
    let has_expired = partition.with_replica_and_log(|replica, log| {
        replica.leader_epoch().is_some() && log.retention_log_start(replica.high_watermark(), wall).is_some()
    });
    // A partition that has panicked deletes nothing.
    has_expired.unwrap_or(false)
}

const fn seconds(jump: ClockJump) -> i64 {
    jump.ahead_ms / 1000
}
