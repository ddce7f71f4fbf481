//! A controller with a healer and a clock.

use super::super::cluster::{ClusterHarness, PreviousShutdown, TOPIC_ID};
use super::super::{Plan, Record, assigned};
use highwater_core::healing::{
    ClusterSnapshot, DiskSpace, Healer, HealingAction, HealingStatus, Obstacle, StorageReport,
};
use highwater_core::ids::{BrokerId, PartitionIndex, TopicPartition};
use highwater_core::metadata::{PartitionState, resource_type};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use std::time::Duration;

pub(super) const DELAY_SECONDS: u64 = 900;

/// The size of every disk, so that a byte is a percent.
const DISK_BYTES: u64 = 100;

pub(super) struct HealingHarness {
    pub(super) cluster: ClusterHarness,
    healer: Healer,
    now: Instant,
    /// The disk usage that each broker reports. A broker without an entry sends no report.
    pub(super) used_bytes: SortedMap<i32, u64>,
    /// The size of every in-sync replica.
    pub(super) replica_bytes: u64,
}

impl HealingHarness {
    /// Creates a broker for each character of `racks`, where `-` is no rack, and the topic `t` with `partitions`.
    pub(super) fn new(racks: &str, partitions: &[&[i32]]) -> Self {
        let mut cluster = ClusterHarness::new(0, &[("min.insync.replicas", "2")]);
        let mut used_bytes = SortedMap::new();
        for (id, rack) in (1..).zip(racks.chars()) {
            let mut registration = cluster.registration(id, 1, PreviousShutdown::Clean);
            registration.request.rack = (rack != '-').then(|| rack.to_string());
            let plan = cluster.harness.controller.plan_register_broker(
                cluster.harness.context(),
                &registration,
                false,
            );
            cluster.harness.commit(plan).expect("the broker id is free");
            cluster.send_heartbeat(id).expect("the broker is registered");
            used_bytes.insert(id, 0);
        }
        assert_eq!(
            cluster.harness.create_one(assigned("t", &[(0, partitions[0])])).error_code,
            ErrorCode::None
        );
        // CreateTopics would reject partitions with different replication factors.
        let records = (1..).zip(&partitions[1..]).map(|(index, replicas)| {
            let replicas: Vec<_> = replicas.iter().copied().map(BrokerId).collect();
            let partition = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(index) };
            Record::Partition { partition, state: PartitionState::new(replicas.clone(), replicas) }
        });
        cluster.harness.commit(Plan { records: records.collect(), response: () });
        Self { cluster, healer: Healer::default(), now: Instant::from_nanos(0), used_bytes, replica_bytes: 1 }
    }

    pub(super) fn commit(&mut self, records: Vec<Record>) {
        self.cluster.harness.commit(Plan { records, response: () });
    }

    pub(super) fn advance(&mut self, seconds: u64) {
        self.healer.observe(self.now, self.cluster.harness.image(), &[]);
        self.now = self.now + Duration::from_secs(seconds);
    }

    /// Fences the brokers, and lets the delay pass.
    pub(super) fn lose(&mut self, brokers: &[i32]) {
        self.cluster.fence(brokers);
        self.advance(DELAY_SECONDS);
    }

    /// Changes a setting of one broker, or of all if `broker` is empty.
    pub(super) fn set(&mut self, broker: &str, name: &str, value: &str) -> ErrorCode {
        self.cluster.harness.alter(resource_type::BROKER, broker, &[(name, 0, Some(value))]).0
    }

    pub(super) fn set_isr(&mut self, isr: &[i32]) {
        let leader = self.cluster.state().leader.expect("the partition has a leader");
        self.cluster.alter_isr(leader.0, self.cluster.isr_proposal(isr)).expect("the ISR is valid");
    }

    pub(super) fn snapshot(&mut self) -> ClusterSnapshot {
        let image = self.cluster.harness.controller.image();
        for (id, registration) in image.brokers().filter(|(_, registration)| registration.is_active()) {
            let Some(used) = self.used_bytes.get(&id.0) else { continue };
            let in_sync = image.partitions().filter(|(_, _, state)| state.isr.contains(&id));
            let sizes = in_sync.map(|(_, partition, _)| (partition, self.replica_bytes)).collect();
            let space = DiskSpace { total_bytes: DISK_BYTES, available_bytes: DISK_BYTES - used };
            self.healer.record_report(
                self.now,
                id,
                registration.incarnation,
                StorageReport::new(space, sizes),
            );
        }
        self.healer.snapshot(self.now, image.clone(), self.cluster.harness.context())
    }

    pub(super) fn apply(&mut self, actions: &[HealingAction]) {
        let harness = &mut self.cluster.harness;
        harness.commit(harness.controller.plan_healing(harness.context(), actions));
    }

    /// Plans and commits one round, and returns the status that it started from.
    pub(super) fn round(&mut self) -> HealingStatus {
        let plan = self.snapshot().plan();
        self.apply(&plan.actions);
        plan.status
    }

    /// Runs a round, and returns its obstacles.
    pub(super) fn obstacles(&mut self) -> Vec<Obstacle> {
        self.round().obstacles.iter().map(|blocked| blocked.obstacle).collect()
    }

    /// Runs a round, and formats the replicas of all partitions. `123>124` is a move from broker 3 to broker 4.
    pub(super) fn replicas_after_round(&mut self) -> String {
        self.round();
        let digits = |ids: Vec<BrokerId>| ids.iter().map(ToString::to_string).collect::<String>();
        let partitions = self.cluster.harness.image().partitions().map(|(_, _, state)| {
            let original = digits(state.original_replicas());
            if state.is_reassigning() {
                format!("{original}>{}", digits(state.target_replicas()))
            } else {
                original
            }
        });
        partitions.collect::<Vec<_>>().join(" ")
    }
}
