//! Tests of the health assessment: what stops, and what is lost, if a node or a rack fails.

use highwater_core::cluster_control::{decode, encode};
use highwater_core::health::Cause::{self, *};
use highwater_core::health::Consequence::{self, *};
use highwater_core::health::{Assessment, QuorumHealth, assess};
use highwater_core::ids::{
    BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId, TopicPartition,
};
use highwater_core::metadata::rescue::SurvivingNode;
use highwater_core::metadata::{
    BrokerRegistration, BrokerState, ConfigResource, DiskFault, Endpoint, MetadataImage, PartitionState,
    Record,
};
use highwater_core::voters::{ControllerRegistration, Membership};
use highwater_protocol::messages::{DescribeQuorumResponsePartitionData, DescribeQuorumResponseReplicaState};

const EPOCH: BrokerEpoch = BrokerEpoch(1);

fn ids(nodes: &[i32]) -> Vec<BrokerId> {
    nodes.iter().copied().map(BrokerId).collect()
}

fn partition(replicas: &[i32], isr: &[i32]) -> PartitionState {
    PartitionState {
        replicas: ids(replicas),
        isr: ids(isr),
        elr: Vec::new(),
        leader: isr.first().copied().map(BrokerId),
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
        adding: Vec::new(),
        removing: Vec::new(),
        last_leader: None,
    }
}

struct Cluster {
    image: MetadataImage,
    quorum: QuorumHealth,
}

impl Cluster {
    /// Registers brokers 1, 2 and so on, one for each character of `racks`. `-` means no rack.
    fn new(racks: &str, voters: &[i32]) -> Self {
        let mut image = MetadataImage::default();
        for (id, rack) in (1..).zip(racks.chars()) {
            let registration = BrokerRegistration {
                incarnation: [1; 16],
                epoch: EPOCH,
                endpoints: Vec::new(),
                rack: (rack != '-').then(|| rack.to_string()),
                state: BrokerState::Active,
                directory_id: [1; 16],
                features: Vec::new(),
            };
            image.replay(&Record::RegisterBroker { id: BrokerId(id), registration });
        }
        Self { image, quorum: QuorumHealth { voters: ids(voters), ..QuorumHealth::default() } }
    }

    fn add_topic(&mut self, name: &str, min_isr: i32, partitions: &[PartitionState]) {
        let id = TopicId((self.image.topic_count() as u128 + 1000).to_be_bytes());
        self.image.replay(&Record::Topic { id, name: name.to_owned() });
        self.image.replay(&Record::Config {
            resource: ConfigResource::Topic(id),
            name: "min.insync.replicas".to_owned(),
            value: Some(min_isr.to_string()),
        });
        for (index, state) in (0..).zip(partitions) {
            let partition = TopicPartition { topic_id: id, partition: PartitionIndex(index) };
            self.image.replay(&Record::Partition { partition, state: state.clone() });
        }
    }

    fn fence(&mut self, id: i32) {
        self.image.replay(&Record::BrokerChange {
            id: BrokerId(id),
            epoch: EPOCH,
            state: BrokerState::Fenced,
        });
    }

    fn assess(&self) -> Assessment {
        assess(&self.image, &self.quorum)
    }

    #[track_caller]
    fn expect(&self, expected: &[(&str, Consequence, Cause)]) {
        let actual = self.assess().risks.into_iter().map(|risk| {
            let failure = risk.failure.map_or_else(|| "now".to_owned(), |domain| domain.to_string());
            (failure, risk.consequence, risk.causes)
        });
        let expected = expected
            .iter()
            .map(|(failure, consequence, cause)| ((*failure).to_owned(), *consequence, vec![cause.clone()]));
        assert_eq!(Vec::from_iter(actual), Vec::from_iter(expected));
    }
}

#[test]
fn three_voters_and_three_replicas_survive_any_failure() {
    let mut cluster = Cluster::new("abca", &[1, 2, 3]);
    cluster.add_topic("orders", 2, &[partition(&[2, 3, 4], &[2, 3, 4])]);
    cluster.expect(&[]);
}

#[test]
fn a_small_quorum_needs_each_voter() {
    Cluster::new("---", &[1]).expect(&[("node 1", QuorumLost, TooFewVoters)]);
    Cluster::new("---", &[8, 9])
        .expect(&[("node 8", QuorumLost, TooFewVoters), ("node 9", QuorumLost, TooFewVoters)]);
}

#[test]
fn missing_voters_use_up_the_margin_of_the_quorum() {
    let mut cluster = Cluster::new("-----", &[1, 2, 3, 4, 5]);
    cluster.quorum.missing_voters = ids(&[5]);
    cluster.expect(&[]);
    cluster.quorum.missing_voters = ids(&[4, 5]);
    cluster
        .expect(&["node 1", "node 2", "node 3"].map(|node| (node, QuorumLost, VotersMissing(ids(&[4, 5])))));
    cluster.quorum.missing_voters = ids(&[3, 4, 5]);
    cluster.expect(&[("now", QuorumLost, VotersMissing(ids(&[3, 4, 5])))]);
}

#[test]
fn a_fenced_voter_counts_only_if_it_may_be_a_dedicated_controller() {
    let mut cluster = Cluster::new("---", &[1, 2, 3]);
    cluster.fence(3);
    cluster.expect(&[]);
    cluster.add_topic("orders", 1, &[partition(&[1, 2, 3], &[1, 2])]);
    cluster.expect(&["node 1", "node 2"].map(|node| (node, QuorumLost, VotersMissing(ids(&[3])))));
}

#[test]
fn a_rack_with_two_voters_or_two_replicas_is_a_risk() {
    let mut cluster = Cluster::new("aabbc", &[1, 2, 3]);
    cluster.add_topic("orders", 2, &[partition(&[1, 3, 4], &[1, 3, 4])]);
    cluster.expect(&[("rack a", QuorumLost, VotersShareRack), ("rack b", WritesStop, ReplicasShareRack)]);

    let mut membership = Membership::default();
    membership.decommissioning.insert(BrokerId(5));
    cluster.image.replay(&Record::Membership(Box::new(membership)));
    cluster.expect(&[("rack a", QuorumLost, TooFewRacks), ("rack b", WritesStop, TooFewRacks)]);
}

#[test]
fn a_recovered_quorum_names_the_former_voters_that_it_waits_for() {
    let mut cluster = Cluster::new("-----", &[3]);
    let lost_voters = ids(&[1, 2]);
    let survivor = SurvivingNode {
        id: BrokerId(3),
        lost_voters: &lost_voters,
        logs: &[],
        history_lost_at: None,
        has_new_directory: false,
    };
    cluster.image = survivor.rescue(&cluster.image).image;
    cluster.expect(&[("node 3", QuorumLost, VotesReserved(lost_voters))]);
}

#[test]
fn dedicated_controllers_count_in_their_racks() {
    let mut cluster = Cluster::new("abc", &[7, 8, 9]);
    let mut membership = Membership::default();
    for (id, rack) in [(7, "a"), (8, "d"), (9, "d")] {
        let endpoint = Endpoint { listener: "PEER".to_owned(), host: "localhost".to_owned(), port: 1 };
        membership
            .controllers
            .insert(BrokerId(id), ControllerRegistration { endpoint, rack: Some(rack.to_owned()) });
    }
    cluster.image.replay(&Record::Membership(Box::new(membership)));
    cluster.expect(&[("rack d", QuorumLost, VotersShareRack)]);
    assert_eq!(cluster.assess().nodes_without_rack, []);
}

#[test]
fn unknown_racks_are_reported_only_if_the_cluster_uses_racks() {
    assert_eq!(Cluster::new("ab-", &[1, 2, 9]).assess().nodes_without_rack, ids(&[3, 9]));
    assert_eq!(Cluster::new("---", &[1, 2, 9]).assess().nodes_without_rack, []);
}

#[test]
fn a_topic_needs_more_replicas_than_its_minimum() {
    let mut cluster = Cluster::new("---", &[1, 2, 3]);
    cluster.add_topic("orders", 2, &[partition(&[2, 3], &[2, 3])]);
    // The leader caps the minimum at the replica count, so this topic accepts writes at present.
    cluster.add_topic("__consumer_offsets", 2, &[partition(&[1], &[1])]);
    cluster.expect(&[
        ("node 1", LastCopyLost, TooFewInternalReplicas),
        ("node 2", WritesStop, TooFewReplicas),
        ("node 3", WritesStop, TooFewReplicas),
    ]);
}

#[test]
fn an_isr_member_that_is_silent_or_has_a_full_disk_is_no_spare() {
    let mut cluster = Cluster::new("---", &[7, 8, 9]);
    cluster.add_topic("orders", 2, &[partition(&[1, 2, 3], &[1, 2, 3])]);
    let risks = ["node 1", "node 2"].map(|node| (node, WritesStop, ReplicasUnavailable));
    cluster.quorum.silent_nodes = ids(&[3]);
    cluster.expect(&risks);
    cluster.quorum.silent_nodes.clear();
    cluster.image.replay(&Record::DiskHealth {
        broker: BrokerId(3),
        epoch: EPOCH,
        fault: Some(DiskFault::Full),
    });
    cluster.expect(&risks);
}

#[test]
fn an_eligible_replica_is_a_complete_copy() {
    let with_isr = |isr: &[i32]| {
        let mut cluster = Cluster::new("---", &[7, 8, 9]);
        cluster.fence(2);
        cluster.add_topic("orders", 2, &[PartitionState { elr: ids(&[2]), ..partition(&[1, 2, 3], isr) }]);
        cluster
    };
    with_isr(&[1])
        .expect(&[("now", WritesStop, ReplicasUnavailable), ("node 1", Offline, ReplicasUnavailable)]);
    with_isr(&[])
        .expect(&[("now", Offline, ReplicasUnavailable), ("node 2", LastCopyLost, ReplicasUnavailable)]);
}

#[test]
fn the_result_stays_small_with_100_000_partitions() {
    let mut cluster = Cluster::new("---", &[1, 2, 3]);
    let partitions = vec![partition(&[1], &[1]); 100];
    for number in 0..1000 {
        cluster.add_topic(&format!("t{number:03}"), 1, &partitions);
    }
    let mut assessment = cluster.assess();
    let bytes = encode(&assessment);
    assert!(bytes.len() < 100, "{assessment:?}");
    assert_eq!(decode::<Assessment>(&bytes).as_ref(), Some(&assessment));
    assessment.retain_topic_names(|name| name == "t001");
    assert!(assessment.risks[0].problem().contains("100000 partitions of t001 and 999 other topics"));
    assessment.retain_topic_names(|_| false);
    assert!(assessment.risks[0].problem().contains("100000 partitions of 1000 topics"));
}

#[test]
fn a_voter_is_missing_if_it_is_silent_lags_or_has_a_new_disk() {
    let replica =
        |replica_id, last_fetch_timestamp, last_caught_up_timestamp| DescribeQuorumResponseReplicaState {
            replica_id,
            last_fetch_timestamp,
            last_caught_up_timestamp,
            ..Default::default()
        };
    let mut response = DescribeQuorumResponsePartitionData {
        leader_id: 1,
        current_voters: vec![
            replica(1, 9000, 9000),
            replica(2, 8500, 8500),
            replica(3, -1, -1),
            replica(4, 8900, 1000),
            replica(5, 8000, 8000),
        ],
        observers: vec![replica(5, 8900, 8900), replica(6, 1000, 1000), replica(2, 1000, 1000)],
        ..Default::default()
    };
    let health = QuorumHealth::from_response(&response).unwrap();
    assert_eq!(health.missing_voters, ids(&[3, 4, 5]));
    assert_eq!(health.silent_nodes, ids(&[3, 6]));
    response.leader_id = -1;
    assert_eq!(QuorumHealth::from_response(&response), None);
}
