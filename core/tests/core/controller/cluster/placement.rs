//! Tests of the replicas that new partitions get while brokers are drained, down or being decommissioned.

use super::*;
use highwater_core::quorum::VoterSet;
use highwater_core::voters::{AlterMembership, MembershipAction};

impl ClusterHarness {
    fn drain_broker(&mut self, id: i32) {
        self.harness.alter(BROKER, &id.to_string(), &[("highwater.broker.drained", 0, Some("true"))]);
    }

    /// Returns the distinct replica sets of a topic's partitions.
    fn replica_sets(&self, name: &str) -> Vec<Vec<i32>> {
        let sorted_ids = |state: &PartitionState| {
            let mut ids: Vec<i32> = state.replicas.iter().map(|id| id.0).collect();
            ids.sort_unstable();
            ids
        };
        let mut sets: Vec<_> =
            self.harness.image().topic(name).unwrap().partitions.values().map(sorted_ids).collect();
        sets.sort();
        sets.dedup();
        sets
    }

    fn grow_topic(&mut self, name: &str, count: i32) {
        let topics = vec![CreatePartitionsTopic { name: name.to_owned(), count, assignments: None }];
        let plan = self
            .harness
            .controller
            .plan_create_partitions(&CreatePartitionsRequest { topics, ..Default::default() });
        assert_eq!(self.harness.commit(plan).results[0].error_code, ErrorCode::None);
    }
}

#[test]
fn a_drained_broker_gets_needed_replicas_but_leads_none() {
    let mut cluster = ClusterHarness::new(3, &[]);
    cluster.drain_broker(2);
    cluster.harness.create_one(topic("default", 6, -1));
    cluster.harness.create_one(topic("explicit", 1, 3));
    cluster.grow_topic("explicit", 6);
    let harness = &mut cluster.harness;
    let plan = harness.controller.plan_internal_topic(
        harness.context(),
        "__consumer_offsets",
        6,
        3,
        &[],
        TopicId([9; 16]),
    );
    harness.commit(plan).unwrap();
    for name in ["default", "explicit", "__consumer_offsets"] {
        assert_eq!(cluster.replica_sets(name), [[1, 2, 3]], "{name}");
        let partitions = &cluster.harness.image().topic(name).unwrap().partitions;
        assert!(partitions.values().all(|state| state.leader != Some(BrokerId(2)) && state.isr.len() == 3));
    }
}

#[test]
fn a_drained_broker_also_counts_during_an_upgrade() {
    let mut cluster = ClusterHarness::new(3, &[]);
    let records = vec![Record::Feature { name: FORMAT_FEATURE.to_owned(), level: 7 }];
    cluster.harness.commit(Plan { records, response: () });
    cluster.drain_broker(2);
    cluster.harness.create_one(topic("default", 1, -1));
    assert_eq!(cluster.replica_sets("default"), [[1, 2, 3]]);
}

#[test]
fn a_rack_in_maintenance_gets_its_replica() {
    let mut cluster = ClusterHarness::new(0, &[]);
    for (id, rack) in (1..).zip(["a", "a", "a", "b", "c"]) {
        let mut attempt = cluster.registration(id, 1, PreviousShutdown::Clean);
        attempt.request.rack = Some(rack.to_owned());
        let plan =
            cluster.harness.controller.plan_register_broker(cluster.harness.context(), &attempt, false);
        cluster.harness.commit(plan).unwrap();
        cluster.send_heartbeat(id).unwrap();
    }
    cluster.drain_broker(4);
    cluster.fence(&[5]);
    cluster.harness.create_one(topic("three", 6, 3));
    assert_eq!(cluster.replica_sets("three"), [[1, 4, 5], [2, 4, 5], [3, 4, 5]]);
    cluster.harness.create_one(topic("two", 6, 2));
    assert_eq!(cluster.replica_sets("two"), [[1, 4], [2, 4], [3, 4]], "a running broker comes first");

    cluster.fence(&[4]);
    cluster.harness.alter(BROKER, "", &[("min.insync.replicas", 0, Some("2"))]);
    cluster.harness.create_one(topic("writable", 1, 3));
    cluster.harness.alter(TOPIC, "writable", &[("min.insync.replicas", 0, Some("3"))]);
    cluster.grow_topic("writable", 2);
    let partitions = &cluster.harness.image().topic("writable").unwrap().partitions;
    let isr_sizes = Vec::from_iter(partitions.values().map(|state| state.isr.len()));
    assert_eq!(isr_sizes, [2, 3], "absent racks get only the replicas that writes do not need");
}

#[test]
fn a_broker_that_is_being_decommissioned_gets_no_replica() {
    let mut cluster = ClusterHarness::new(3, &[]);
    let operation = AlterMembership { node: BrokerId(3), action: MembershipAction::Decommission };
    let plan = operation.plan(cluster.harness.image(), &VoterSet::default());
    assert!(cluster.harness.commit(plan));
    cluster.harness.create_one(topic("default", 6, -1));
    assert_eq!(cluster.replica_sets("default"), [[1, 2]]);
    assert_eq!(
        cluster.harness.create_one(topic("three", 1, 3)).error_code,
        ErrorCode::InvalidReplicationFactor
    );

    let plan = cluster.harness.controller.plan_unregister_broker(cluster.harness.context(), BrokerId(3));
    cluster.harness.commit(plan).unwrap();
    assert!(!cluster.harness.image().is_decommissioning(BrokerId(3)), "a new node may reuse the id");
}

#[test]
fn the_throttle_of_a_move_spares_a_lagging_original_replica() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.fence(&[3]);
    assert!(
        cluster.state().can_throttle(BrokerId(3)),
        "without a move, the throttle is meant for this replica"
    );
    assert_eq!(cluster.reassign(Some(&[1, 3, 4])), ErrorCode::None);
    assert_eq!([2, 3, 4].map(|id| cluster.state().can_throttle(BrokerId(id))), [false, false, true]);
}

#[test]
fn partitions_added_during_a_move_get_the_target_replication_factor() {
    let mut cluster = ClusterHarness::with_topic();
    assert_eq!(cluster.reassign(Some(&[1, 2, 4])), ErrorCode::None);
    cluster.grow_topic("t", 2);
    let partitions = &cluster.harness.image().topic("t").unwrap().partitions;
    assert_eq!(Vec::from_iter(partitions.values().map(|state| state.replicas.len())), [4, 3]);
}
