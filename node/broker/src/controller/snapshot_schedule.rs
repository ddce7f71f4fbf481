//! Decides when a metadata snapshot is due: by the bytes appended since the last snapshot, or by its age
//! (KIP-630, KIP-876).
//!
//! The `snapshot` module reads and writes the files.

use highwater_core::config::{BROKER, ConfigMap};
use highwater_core::time::Instant;
use std::time::Duration;

/// The delay before a failed metadata snapshot is retried. A disk that failed one write would probably fail an
/// immediate retry too.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The thresholds that trigger a metadata snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotConfig {
    /// The number of appended bytes that triggers a snapshot, from
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub(crate) bytes_max: u64,
    /// The snapshot age that triggers a new snapshot, from `metadata.log.max.snapshot.interval.ms`. `None`
    /// disables this trigger.
    pub(crate) interval: Option<Duration>,
}

/// Builds the thresholds that trigger metadata snapshots. Only the static configuration (file, environment and
/// command line) can set them.
pub(crate) fn snapshot_config(static_config: &ConfigMap) -> SnapshotConfig {
    let value = |name: &str| {
        let default = BROKER.definition(name).and_then(|definition| definition.default);
        let text = static_config.get(name).map(String::as_str).or(default);
        text.and_then(|text| text.trim().parse::<u64>().ok())
    };
    let interval_ms = value("metadata.log.max.snapshot.interval.ms").filter(|ms| *ms > 0);
    SnapshotConfig {
        bytes_max: value("metadata.log.max.record.bytes.between.snapshots").unwrap_or(u64::MAX),
        interval: interval_ms.map(Duration::from_millis),
    }
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        snapshot_config(&ConfigMap::new())
    }
}

/// Tracks the bytes appended and the time elapsed since the last metadata snapshot, to decide when the next is
/// due.
#[derive(Debug)]
pub(super) struct SnapshotSchedule {
    config: SnapshotConfig,
    /// The bytes appended after the end of the last snapshot.
    bytes: u64,
    /// The number of bytes appended between the previous snapshot and the start of the one being written; they
    /// stop counting towards the next snapshot if it succeeds. `None` if no snapshot is being written.
    in_progress_bytes: Option<u64>,
    /// The time of the last snapshot; initially the time at which the node started.
    last_snapshot_at: Instant,
    /// The earliest time for the next attempt, after a snapshot failed.
    retry_at: Option<Instant>,
}

impl SnapshotSchedule {
    /// Creates the schedule for a log that has `bytes` bytes after its newest snapshot.
    pub(super) const fn new(config: SnapshotConfig, bytes: u64, now: Instant) -> Self {
        Self { config, bytes, in_progress_bytes: None, last_snapshot_at: now, retry_at: None }
    }

    /// Records that `bytes` bytes were appended to the log.
    pub(super) fn record_append(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Whether a snapshot should be written now, assuming that there are new committed records.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        let is_blocked = self.in_progress_bytes.is_some() || self.retry_at.is_some_and(|at| now < at);
        let is_old = self.config.interval.is_some_and(|interval| self.last_snapshot_at + interval <= now);
        !is_blocked && (is_old || self.bytes >= self.config.bytes_max)
    }

    /// Returns the time at which a snapshot becomes due by age or as a retry. `None` if time alone will not
    /// trigger one, or one is being written.
    pub(super) fn due_at(&self) -> Option<Instant> {
        if self.in_progress_bytes.is_some() {
            return None;
        }
        let expires_at = self.config.interval.map(|interval| self.last_snapshot_at + interval);
        match self.retry_at {
            Some(retry_time) if self.bytes >= self.config.bytes_max => Some(retry_time),
            Some(retry_time) => expires_at.map(|at| at.max(retry_time)),
            None => expires_at,
        }
    }

    /// Records that writing a snapshot has started.
    pub(super) fn record_start(&mut self) {
        self.in_progress_bytes = Some(self.bytes);
    }

    /// Records that the snapshot being written is now durable.
    pub(super) fn record_success(&mut self, now: Instant) {
        let covered = self.in_progress_bytes.take().unwrap_or(0);
        self.bytes = self.bytes.saturating_sub(covered);
        self.last_snapshot_at = now;
        self.retry_at = None;
    }

    /// Records that the snapshot could not be written. Returns the delay until the next attempt.
    pub(super) fn record_failure(&mut self, now: Instant) -> Duration {
        self.in_progress_bytes = None;
        self.retry_at = Some(now + RETRY_AFTER);
        RETRY_AFTER
    }

    /// Records that the log was reset to a snapshot fetched from the leader.
    pub(super) fn record_install(&mut self, now: Instant) {
        self.bytes = 0;
        self.in_progress_bytes = self.in_progress_bytes.map(|_| 0);
        self.last_snapshot_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: u32) -> Instant {
        Instant::from_nanos(1) + SECOND * seconds
    }

    fn new_schedule(bytes_max: u64, interval: Option<Duration>) -> SnapshotSchedule {
        SnapshotSchedule::new(SnapshotConfig { bytes_max, interval }, 0, at(0))
    }

    #[test]
    fn bytes_count_from_where_the_last_snapshot_ends() {
        let mut schedule = new_schedule(100, None);
        schedule.record_append(99);
        assert!(!schedule.is_due(at(1)));
        schedule.record_append(1);
        assert!(schedule.is_due(at(1)));
        schedule.record_start();
        schedule.record_append(60);
        assert!(!schedule.is_due(at(1)), "one at a time");
        schedule.record_success(at(2));
        assert!(!schedule.is_due(at(2)), "only 60 bytes follow the snapshot");
        schedule.record_append(40);
        assert!(schedule.is_due(at(2)));
        assert_eq!(schedule.due_at(), None, "time alone changes nothing");
    }

    #[test]
    fn age_counts_from_the_last_snapshot() {
        let mut schedule = new_schedule(u64::MAX, Some(SECOND * 10));
        assert_eq!(schedule.due_at(), Some(at(10)));
        assert!(!schedule.is_due(at(9)) && schedule.is_due(at(10)));
        schedule.record_start();
        assert_eq!(schedule.due_at(), None);
        schedule.record_success(at(11));
        assert_eq!(schedule.due_at(), Some(at(21)));
        schedule.record_install(at(15));
        assert_eq!(schedule.due_at(), Some(at(25)));
    }

    #[test]
    fn failed_snapshot_is_retried_after_a_delay() {
        let mut schedule = new_schedule(100, None);
        schedule.record_append(100);
        schedule.record_start();
        let pause = schedule.record_failure(at(1));
        assert!(!schedule.is_due(at(2)));
        assert_eq!(schedule.due_at(), Some(at(1) + pause));
        assert!(schedule.is_due(at(1) + pause));
    }

    #[test]
    fn snapshot_config_uses_kafka_settings_and_defaults() {
        let set = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            snapshot_config(&pairs.collect())
        };
        let defaults = SnapshotConfig { bytes_max: 20 << 20, interval: Some(Duration::from_secs(3600)) };
        assert_eq!(set(&[]), defaults);
        let own = set(&[
            ("metadata.log.max.record.bytes.between.snapshots", "4096"),
            ("metadata.log.max.snapshot.interval.ms", "0"),
        ]);
        assert_eq!(own, SnapshotConfig { bytes_max: 4096, interval: None });
    }
}
