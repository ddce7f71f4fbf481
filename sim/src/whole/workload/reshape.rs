//! An operator that reconfigures the running cluster: it reassigns replicas, elects leaders and changes the
//! quorum's voters.
//!
//! It is separate from the [`AdminOperator`](super::admin::AdminOperator), which changes topics and settings,
//! and has its own random generator, so that omitting it does not alter the other random choices of a run.
//! After the faults have ended, it only completes the changes that it started.

use super::admin;
use crate::shared::scenario::ReconfigurationKind;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC;
use highwater_protocol::messages::{
    AddRaftVoterRequest, AlterPartitionReassignmentsRequest, CreatableReplicaAssignment, CreatableTopic,
    CreatableTopicConfig, DescribeQuorumRequest, DescribeQuorumRequestPartitionData,
    DescribeQuorumRequestTopicData, DescribeQuorumResponsePartitionData, DescribeQuorumResponseReplicaState,
    ElectLeadersRequest, ElectLeadersRequestTopicPartitions, PartitionProduceData, ProduceRequest,
    ReassignablePartition, ReassignableTopic, RemoveRaftVoterRequest, TopicProduceData,
};
use highwater_protocol::{ErrorCode, Uuid};

/// The name of the topic for unclean elections, in which a replica that lacks records may become leader.
const EXPENDABLE: &str = "expendable";

/// The name of the internal offsets topic. Reassigning its replicas also moves the group coordinators.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Kafka's `ElectionType` code for a preferred leader election.
const PREFERRED: i8 = 0;
/// Kafka's `ElectionType` code for an unclean leader election.
const UNCLEAN: i8 = 1;

/// A simulated operator that reassigns partitions, triggers leader elections, and adds and removes voters.
#[derive(Debug)]
pub struct ReconfigurationOperator {
    client: SimClient,
    kinds: Vec<ReconfigurationKind>,
    topics: Vec<TopicInfo>,
    node_count: i32,
    expendable: Option<TopicInfo>,
    written_count: u64,
}

impl ReconfigurationOperator {
    /// Creates an operator that makes the cluster changes listed in `kinds`. It reassigns partitions of
    /// `topics`, of the offsets topic and of the schemas topic.
    pub fn new(client: SimClient, kinds: &[ReconfigurationKind], topics: Vec<TopicInfo>) -> Self {
        let node_count = client.world.hosts.len() as i32;
        Self { client, kinds: kinds.to_vec(), topics, node_count, expendable: None, written_count: 0 }
    }

    /// Makes random reassignments, elections and voter changes while faults are injected. Afterwards, until the
    /// run stops, only restores missing voters and requests unclean elections.
    pub async fn run(mut self) {
        while !self.client.world.is_stopping() {
            // A failure needs no handling: the next round sees whether an unanswered request took effect.
            let _ = if self.client.world.have_faults_ended() {
                self.complete_pending_changes().await
            } else {
                self.make_random_change().await
            };
            self.client.sleep_between(50, 600).await;
        }
    }

    async fn make_random_change(&mut self) -> Option<()> {
        match *self.client.rng.pick(&self.kinds) {
            ReconfigurationKind::Replicas => self.reassign().await,
            ReconfigurationKind::Leaders => self.elect(PREFERRED, None).await,
            ReconfigurationKind::Unclean => self.elect_unclean().await,
            ReconfigurationKind::Voters => self.change_voters(true).await,
            ReconfigurationKind::LostVoters => self.change_voters(false).await,
        }
    }

    /// Repairs the cluster after the faults have ended, as far as `kinds` includes these changes. Requests an
    /// unclean election for the `EXPENDABLE` topic, which may have no leader, and takes one step towards making
    /// every node a voter again.
    async fn complete_pending_changes(&mut self) -> Option<()> {
        if self.kinds.contains(&ReconfigurationKind::Unclean) {
            self.elect_unclean().await;
        }
        if self.kinds.contains(&ReconfigurationKind::Voters)
            || self.kinds.contains(&ReconfigurationKind::LostVoters)
        {
            self.change_voters(false).await;
        }
        Some(())
    }

    /// Reassigns a partition to two or three random nodes, or cancels its reassignment (KIP-455).
    async fn reassign(&mut self) -> Option<()> {
        let has_schemas = self.client.world.history().schemas.is_used();
        let (name, partition) = match self.client.rng.below(4) {
            0 if has_schemas && self.client.rng.happens(500) => (SCHEMAS_TOPIC.to_owned(), 0),
            0 => (OFFSETS_TOPIC.to_owned(), 0),
            _ => {
                let topic = self.client.rng.pick(&self.topics).clone();
                (topic.name, self.client.rng.below(topic.partitions as u64) as i32)
            }
        };
        let replicas = (!self.client.rng.happens(150)).then(|| self.random_replicas());
        let reassignment = ReassignablePartition { partition_index: partition, replicas: replicas.clone() };
        let topics = vec![ReassignableTopic { name: name.clone(), partitions: vec![reassignment] }];
        let request = AlterPartitionReassignmentsRequest { timeout_ms: 2000, topics, ..Default::default() };
        let response = self.client.send(RequestTarget::Controller, &request).await?;
        let code = match response.error_code {
            ErrorCode::None => response.responses.first()?.partitions.first()?.error_code,
            code => code,
        };
        self.client.record(format_args!("reassign {name} {partition} to {replicas:?}: {code}"));
        self.client.world.history().totals.reassignments += u64::from(code == ErrorCode::None);
        Some(())
    }

    /// Picks the ids of random nodes for a replica set: usually three, otherwise two, which is
    /// `min.insync.replicas`. Picks all nodes if the cluster has fewer.
    fn random_replicas(&mut self) -> Vec<i32> {
        let mut nodes: Vec<i32> = (1..=self.node_count).collect();
        // By default, a partition with two replicas commits with one, which the fault budget does not allow for.
        let is_min_isr_unset =
            super::acl_clients::is_enabled_on_nodes(&self.client.world, "min.insync.replicas") == Some(false);
        let count = if self.client.rng.happens(700) || is_min_isr_unset { 3 } else { 2 };
        let mut chosen = Vec::new();
        while chosen.len() < count && !nodes.is_empty() {
            chosen.push(nodes.swap_remove(self.client.rng.below(nodes.len() as u64) as usize));
        }
        chosen
    }

    async fn elect(&mut self, election_type: i8, topic: Option<&str>) -> Option<()> {
        let first_partition_of = |topic: &str| {
            vec![ElectLeadersRequestTopicPartitions { topic: topic.to_owned(), partitions: vec![0] }]
        };
        let request = ElectLeadersRequest {
            election_type,
            topic_partitions: topic.map(first_partition_of),
            timeout_ms: 2000,
        };
        let response = self.client.send(RequestTarget::Controller, &request).await?;
        let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        let elected = results.filter(|result| result.error_code == ErrorCode::None).count();
        self.client
            .record(format_args!("elect, type {election_type}: {}, {elected} elected", response.error_code));
        if election_type == UNCLEAN {
            self.client.world.history().totals.unclean_elections += elected as u64;
        }
        Some(())
    }

    /// Writes to the `EXPENDABLE` topic, which needs only one in-sync replica, and requests an unclean election
    /// for it (KIP-460). The topic may lose records, but its replicas must still agree on the remaining ones
    /// (O6).
    async fn elect_unclean(&mut self) -> Option<()> {
        if self.expendable.is_none() {
            self.expendable = self.create_expendable().await;
        }
        let topic = self.expendable.clone()?;
        self.write(&topic).await;
        self.elect(UNCLEAN, Some(EXPENDABLE)).await
    }

    async fn create_expendable(&mut self) -> Option<TopicInfo> {
        let broker_ids: Vec<i32> = self.random_replicas().into_iter().take(2).collect();
        let config = |name: &str, value: &str| CreatableTopicConfig {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let topic = CreatableTopic {
            name: EXPENDABLE.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids }],
            configs: vec![config("min.insync.replicas", "1")],
        };
        let topic = admin::create_with(&mut self.client, topic, 1).await?;
        self.client.world.history().partition(topic.key(0)).is_expendable = true;
        Some(topic)
    }

    async fn write(&mut self, topic: &TopicInfo) -> Option<()> {
        self.written_count += 1;
        let value = format!("expendable-{}", self.written_count);
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(highwater_broker::runtime::clock::Clock::wall(), None, Some(value.as_bytes()), &[]);
        self.client.world.history().record_send(topic, &value);
        let records = Some(builder.build().bytes().clone());
        let data = PartitionProduceData { index: 0, records };
        let topic_data =
            TopicProduceData { name: topic.name.clone(), topic_id: topic.id, partition_data: vec![data] };
        let acks = *self.client.rng.pick(&[-1, 1]);
        let request =
            ProduceRequest { acks, timeout_ms: 1000, topic_data: vec![topic_data], ..Default::default() };
        let response = self.client.send(RequestTarget::Leader(topic.key(0)), &request).await?;
        self.client
            .invalidate_routes_on_error(response.responses.first()?.partition_responses.first()?.error_code);
        Some(())
    }

    /// Makes at most one change to the metadata quorum's voters (KIP-853). If there is an observer, adds it as
    /// a voter, or first removes the stale voter entry of that node's lost disk. Otherwise removes a random
    /// voter, provided that `may_remove` is set, all nodes are voters, and there are at least three.
    async fn change_voters(&mut self, may_remove: bool) -> Option<()> {
        let quorum = self.describe_quorum().await?;
        let voters = &quorum.current_voters;
        if let Some(observer) = quorum.observers.first() {
            return match voters.iter().find(|voter| voter.replica_id == observer.replica_id) {
                Some(lost) => self.remove_voter(lost).await,
                None => self.add_voter(observer).await,
            };
        }
        if may_remove && voters.len() >= 3 && voters.len() as i32 == self.node_count {
            let voter = self.client.rng.pick(voters).clone();
            return self.remove_voter(&voter).await;
        }
        Some(())
    }

    async fn describe_quorum(&mut self) -> Option<DescribeQuorumResponsePartitionData> {
        let partition = DescribeQuorumRequestPartitionData { partition_index: 0 };
        let topic = DescribeQuorumRequestTopicData {
            topic_name: highwater_core::metadata::METADATA_TOPIC.to_owned(),
            partitions: vec![partition],
        };
        let request = DescribeQuorumRequest { topics: vec![topic] };
        let response = self.client.send(RequestTarget::Controller, &request).await?;
        response.topics.into_iter().next()?.partitions.into_iter().next()
    }

    async fn remove_voter(&mut self, voter: &DescribeQuorumResponseReplicaState) -> Option<()> {
        let (voter_id, voter_directory_id) = (voter.replica_id, voter.replica_directory_id);
        let request = RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id };
        let response = self.client.send(RequestTarget::Controller, &request).await?;
        self.record_voter_change("remove", voter_id, voter_directory_id, response.error_code);
        Some(())
    }

    async fn add_voter(&mut self, observer: &DescribeQuorumResponseReplicaState) -> Option<()> {
        let (voter_id, voter_directory_id) = (observer.replica_id, observer.replica_directory_id);
        let request = AddRaftVoterRequest {
            voter_id,
            voter_directory_id,
            timeout_ms: 2000,
            ack_when_committed: true,
            ..Default::default()
        };
        let response = self.client.send(RequestTarget::Controller, &request).await?;
        self.record_voter_change("add", voter_id, voter_directory_id, response.error_code);
        Some(())
    }

    fn record_voter_change(&self, verb: &str, voter: i32, directory: Uuid, code: ErrorCode) {
        self.client.record(format_args!("{verb} voter {voter} of directory {directory:?}: {code}"));
        self.client.world.history().totals.voter_changes += u64::from(code == ErrorCode::None);
    }
}
