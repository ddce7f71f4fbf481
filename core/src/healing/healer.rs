//! The volatile state of healing, and the schedule of its rounds.
//!
//! Every node has a [`Healer`], so that it already knows the downtimes when it becomes the active controller.
//! No method here scans the partitions. The host plans from a [`ClusterSnapshot`] without holding any lock.

use super::{Downtimes, HealingPolicy, StorageReport};
use crate::config::{BrokerConfig, ConfigMap};
use crate::ids::{BrokerId, Offset, TopicPartition};
use crate::metadata::{DiskFault, HealingMark, MetadataImage, PlanContext, Record};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::{Instant, from_millis};
use std::sync::Arc;
use std::time::Duration;

/// How long the controller leaves a partition alone after an operator has cancelled its move.
const CANCELLATION_PAUSE: Duration = Duration::from_secs(3600);

/// The interval between polls while moves run. Few moves run at a time, so the next must start promptly.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The intervals of healing. They follow `broker.session.timeout.ms`, on which all nodes agree.
#[derive(Clone, Copy, Debug)]
pub struct HealingIntervals {
    session_timeout: Duration,
}

impl HealingIntervals {
    pub fn new(config: &BrokerConfig) -> Self {
        Self { session_timeout: from_millis(config.broker_session_timeout_ms).max(BUSY_POLL_INTERVAL) }
    }

    /// The time between two reports of a broker, and between two plans while nothing moves.
    pub(super) fn round(self) -> Duration {
        self.session_timeout * 2
    }

    fn report_age_max(self) -> Duration {
        self.round() * 3
    }
}

#[derive(Debug)]
struct ReceivedReport {
    at: Instant,
    incarnation: [u8; 16],
    report: Arc<StorageReport>,
}

/// The schedule of the active controller.
#[derive(Clone, Copy, Debug)]
struct ActiveTerm {
    since: Instant,
    planned_at: Instant,
    planned_offset: Offset,
    /// Whether a marked move has existed at any time since the last plan.
    is_busy: bool,
}

/// Collects what the planner needs besides the metadata. See the [module](self).
#[derive(Debug, Default)]
pub struct Healer {
    downtimes: Downtimes,
    reports: SortedMap<BrokerId, ReceivedReport>,
    cancelled_at: SortedMap<TopicPartition, Instant>,
    failed_at: SortedMap<(TopicPartition, BrokerId), Instant>,
    stalled_at: SortedMap<BrokerId, Instant>,
    term: Option<ActiveTerm>,
}

/// The complete input of one plan.
#[derive(Clone, Debug)]
pub struct ClusterSnapshot {
    pub(super) now: Instant,
    pub(super) image: Arc<MetadataImage>,
    pub(super) policy: HealingPolicy,
    pub(super) config: BrokerConfig,
    /// The controller's node and its static settings, from which the topics' defaults follow.
    pub(super) node: BrokerId,
    pub(super) static_config: ConfigMap,
    pub(super) downtimes: Downtimes,
    /// How long this node has been the active controller.
    pub(super) active_for: Duration,
    /// The recent reports of the brokers' current processes.
    pub(super) reports: SortedMap<BrokerId, Arc<StorageReport>>,
    pub(super) expired_cancellations: SortedSet<TopicPartition>,
    /// The replicas whose logs have been failed for the healing delay.
    pub(super) lost_logs: SortedSet<(TopicPartition, BrokerId)>,
    /// The running brokers whose disks have been stalled or removed for the healing delay.
    pub(super) lost_disks: SortedSet<BrokerId>,
}

fn stalled_brokers(image: &MetadataImage) -> impl Iterator<Item = BrokerId> {
    image
        .brokers()
        .map(|(broker, _)| broker)
        .filter(|broker| image.disk_fault(*broker) == Some(DiskFault::Stalled))
}

impl Healer {
    /// Records committed metadata. The host calls it at startup, and with the `records` of every commit.
    pub fn observe(&mut self, now: Instant, image: &MetadataImage, records: &[Record]) {
        self.downtimes.observe(now, image, records);
        self.reports.retain(|broker, _| image.broker(*broker).is_some());
        self.cancelled_at
            .retain(|partition, _| image.healing().mark(*partition) == Some(HealingMark::Cancelled));
        for (partition, _) in image.healing().marks().filter(|(_, mark)| *mark == HealingMark::Cancelled) {
            self.cancelled_at.entry(partition).or_insert(now);
        }
        self.failed_at.retain(|(partition, broker), _| image.is_replica_failed(*partition, *broker));
        for replica in image.failed_replicas() {
            self.failed_at.entry(replica).or_insert(now);
        }
        let since = |broker| self.stalled_at.get(&broker).copied().unwrap_or(now);
        self.stalled_at = stalled_brokers(image).map(|broker| (broker, since(broker))).collect();
    }

    /// Stores the report that the process `incarnation` of `broker` has sent.
    pub fn record_report(
        &mut self,
        now: Instant,
        broker: BrokerId,
        incarnation: [u8; 16],
        report: StorageReport,
    ) {
        self.reports.insert(broker, ReceivedReport { at: now, incarnation, report: Arc::new(report) });
    }

    /// Ends the rounds, because this node is not the active controller.
    pub fn deactivate(&mut self) {
        self.term = None;
    }

    /// Returns whether the active controller must plan now, and if so counts the round as started.
    ///
    /// A new controller waits one round. No broker could be unfenced while there was no controller, and the
    /// brokers' reports have yet to arrive.
    pub fn take_due_round(
        &mut self,
        now: Instant,
        image: &MetadataImage,
        intervals: HealingIntervals,
    ) -> bool {
        let is_busy = image.healing().marks().any(|(_, mark)| mark != HealingMark::Cancelled);
        let current =
            ActiveTerm { since: now, planned_at: now, planned_offset: image.offset(), is_busy: false };
        let term = self.term.get_or_insert(current);
        let may_have_progressed = term.is_busy && term.planned_offset != image.offset();
        let is_due = may_have_progressed || now.since(term.planned_at) >= intervals.round();
        if is_due {
            *term = ActiveTerm { since: term.since, is_busy, ..current };
        }
        is_due
    }

    /// Records that the host has submitted a round's actions, so that the next round follows their commit.
    pub fn record_submission(&mut self) {
        if let Some(term) = &mut self.term {
            term.is_busy = true;
        }
    }

    /// Returns how long the host may sleep before it checks again for a due round or report.
    pub fn poll_interval(&self, intervals: HealingIntervals) -> Duration {
        if self.term.is_some_and(|term| term.is_busy) {
            BUSY_POLL_INTERVAL
        } else {
            intervals.session_timeout / 2
        }
    }

    /// Captures the input of a plan for the committed `image`.
    pub fn snapshot(
        &self,
        now: Instant,
        image: Arc<MetadataImage>,
        context: PlanContext<'_>,
    ) -> ClusterSnapshot {
        let config = image.broker_config(context.node, context.static_config);
        let age_max = HealingIntervals::new(&config).report_age_max();
        let fresh_reports = image.brokers().filter_map(|(broker, registration)| {
            let received = self.reports.get(&broker)?;
            let is_fresh =
                received.incarnation == registration.incarnation && now.since(received.at) <= age_max;
            is_fresh.then(|| (broker, received.report.clone()))
        });
        let reports = fresh_reports.collect();
        let expired = self.cancelled_at.iter().filter(|(_, at)| now.since(**at) >= CANCELLATION_PAUSE);
        // The image may be newer than the last one that the host has applied.
        let mut downtimes = self.downtimes.clone();
        downtimes.observe(now, &image, &[]);
        let policy = image.healing_policy(context.node, context.static_config);
        let has_lasted = |since: Option<&Instant>| since.is_some_and(|at| now.since(*at) >= policy.delay);
        ClusterSnapshot {
            now,
            lost_logs: image
                .failed_replicas()
                .filter(|replica| has_lasted(self.failed_at.get(replica)))
                .collect(),
            lost_disks: stalled_brokers(&image)
                .filter(|broker| has_lasted(self.stalled_at.get(broker)))
                .collect(),
            policy,
            config,
            node: context.node,
            static_config: context.static_config.clone(),
            downtimes,
            active_for: self.term.map_or(Duration::ZERO, |term| now.since(term.since)),
            reports,
            expired_cancellations: expired.map(|(partition, _)| *partition).collect(),
            image,
        }
    }
}
