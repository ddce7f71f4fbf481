//! The ending in which a node or a whole rack fails, in a cluster with random racks and replicas (O112).
//!
//! The operator first queries the risks with the requests that the commands send. The failure must then stop exactly
//! the predicted number of partitions, so a needless warning is a violation too.

use super::clients::Ledger;
use super::{ELECTION_MS, RecoveryRun};
use crate::whole::client::RequestTarget;
use crate::whole::cluster::SimCluster;
use crate::whole::workload::{acl_clients, admin};
use highwater_core::healing::assignment::BrokerRacks;
use highwater_core::healing::{DescribeHealing, MoveState};
use highwater_core::health::{
    AssessRisks, Assessment, Consequence, CountHiddenReplicas, FailureDomain, QuorumHealth,
};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::security::{CLUSTER_NAME, Operation, ResourceType};
use highwater_protocol::messages as wire;

const RACKS: [&str; 3] = ["east", "north", "west"];

const LEDGERS: usize = 5;

/// Returns the number of partitions that `failure` stops according to `assessment`, or `None` if it stops the quorum.
fn predict_stopped_partitions(assessment: &Assessment, failure: Option<&FailureDomain>) -> Option<usize> {
    let risks = assessment.risks.iter().filter(|risk| risk.failure.as_ref() == failure);
    risks.map(|risk| (risk.consequence != Consequence::QuorumLost).then_some(risk.partition_count)).sum()
}

impl RecoveryRun<'_> {
    /// Replaces the run's cluster with a new one in which all nodes vote and have random racks. Healing only advises.
    pub(super) async fn start_cluster_in_racks(&mut self) -> Option<BrokerRacks> {
        self.discard_cluster();
        let mut racks = BrokerRacks::new();
        for index in self.all_nodes() {
            let rack = (*self.rng.pick(&RACKS)).to_owned();
            racks.insert(self.id(index), Some(rack.clone()));
            self.cluster.machines[index].edit_config_file(|file| {
                file.insert("broker.rack".to_owned(), rack);
                file.insert("highwater.healing".to_owned(), "advise".to_owned());
            });
        }
        self.start_voters().await?;
        Some(racks)
    }

    pub(super) async fn lose_failure_domain(&mut self) -> Option<()> {
        let racks = self.start_cluster_in_racks().await?;
        let ledgers = self.create_uneven_ledgers().await?;
        let before = self.query_risks().await?;
        self.check_restricted_view(&before, &ledgers[0].topic.name).await?;
        let (failure, victims) = self.pick_failure(&racks);
        self.check_healing_forecast(victims[0], &ledgers).await?;

        let predicted = predict_stopped_partitions(&before, Some(&failure));
        self.cluster.world.record_key_event(format_args!("{failure} fails, which should stop {predicted:?}"));
        victims.iter().for_each(|victim| self.kill(victim.0 as usize - 1));
        let expectation = format!("without {failure}, {predicted:?} partitions stop");
        let is_as_predicted = |cluster: &SimCluster| cluster.count_stopped_partitions(&victims) == predicted;
        // The count passes through other values while the controller fences the victims.
        self.await_until("O112", "the controller fences the failed nodes", |cluster| {
            let image = cluster.newest_image().unwrap_or_default();
            let is_fenced =
                |victim: &BrokerId| image.broker(*victim).is_some_and(|broker| !broker.is_active());
            predicted.is_none() || victims.iter().all(is_fenced)
        })
        .await?;
        self.await_until("O112", &expectation, is_as_predicted).await?;
        self.expect_throughout("O112", &expectation, ELECTION_MS / 2, is_as_predicted).await?;
        if predicted.is_some() {
            let after = self.query_risks().await?;
            let is_reported = predict_stopped_partitions(&after, None) == predicted;
            self.check("O112", is_reported, format_args!("{expectation}, but the report is {after:?}"))?;
        }

        self.start_voters().await?;
        for ledger in &ledgers {
            self.expect_records(ledger).await?;
        }
        Some(())
    }

    /// Creates topics with one to three replicas that need one or two in sync, and the internal topic of offsets.
    async fn create_uneven_ledgers(&mut self) -> Option<Vec<Ledger>> {
        let mut ledgers = Vec::new();
        for number in 0..LEDGERS {
            let first = self.pick_node();
            let replicas = 0..self.rng.within(1, 3) as usize;
            let broker_ids = replicas.map(|step| self.id((first + step) % self.cluster.len()).0).collect();
            let mut topic = admin::single_partition_topic(&format!("uneven-{number}"), broker_ids, &[]);
            let min_isr = topic.configs.iter_mut().find(|config| config.name == "min.insync.replicas");
            min_isr.expect("the topic sets it").value = Some(self.rng.within(1, 2).to_string());
            ledgers.push(self.create_ledger_from(topic).await?);
        }
        self.commit("group-at-risk", &ledgers[0].topic, 1).await?;
        self.await_until("L2", "all replicas are in sync", SimCluster::is_in_sync).await?;
        Some(ledgers)
    }

    /// Picks a node, or its rack if that has further nodes. Returns the choice and the nodes that it contains.
    fn pick_failure(&mut self, racks: &BrokerRacks) -> (FailureDomain, Vec<BrokerId>) {
        let index = self.pick_node();
        let node = self.id(index);
        let members = Vec::from_iter(racks.keys().copied().filter(|other| racks[other] == racks[&node]));
        match &racks[&node] {
            Some(rack) if members.len() > 1 && self.rng.happens(700) => {
                (FailureDomain::Rack(rack.clone()), members)
            }
            _ => (FailureDomain::Node(node), vec![node]),
        }
    }

    async fn query_quorum(&mut self) -> Option<QuorumHealth> {
        let partitions = vec![Default::default()];
        let topics =
            vec![wire::DescribeQuorumRequestTopicData { topic_name: METADATA_TOPIC.to_owned(), partitions }];
        let request = wire::DescribeQuorumRequest { topics };
        self.request("describe its quorum", RequestTarget::Controller, request, |mut response| {
            QuorumHealth::from_response(&response.topics.pop()?.partitions.pop()?)
        })
        .await
    }

    async fn query_risks(&mut self) -> Option<Assessment> {
        let quorum = self.query_quorum().await?;
        let assessment = self.send_control(RequestTarget::Any, AssessRisks { quorum }).await?;
        self.cluster.expect_risks_explained(&assessment)?;
        Some(assessment)
    }

    /// Checks that a user who may describe only the topic `visible` learns the counts of `full`, but no other name.
    async fn check_restricted_view(&mut self, full: &Assessment, visible: &str) -> Option<()> {
        for (resource_type, name) in [(ResourceType::Cluster, CLUSTER_NAME), (ResourceType::Topic, visible)] {
            self.allow(acl_clients::PLAIN_USER, Operation::Describe, resource_type, name).await?;
        }
        self.await_until("L7", "all nodes have the ACLs", SimCluster::has_equal_metadata).await?;
        let quorum = self.query_quorum().await?;
        let host = self.cluster.world.host(self.id(0).0).to_owned();
        let view = self.retry("serve a restricted user", async move |client| {
            let connection = client.try_login(&host, &acl_clients::plain_login()).await?.ok()?;
            let assessment = connection.control(&AssessRisks { quorum: quorum.clone() }).await.ok()?;
            Some((assessment, connection.control(&CountHiddenReplicas).await.ok()?))
        });
        let (restricted, hidden) = view.await?;

        let mut expected = full.clone();
        expected.risks.iter_mut().for_each(|risk| risk.topics.retain(|name| name == visible));
        self.cluster.expect_risks_explained(&restricted)?;
        self.check(
            "O112",
            restricted == expected,
            format_args!("a restricted user sees {restricted:?} of {full:?}"),
        )?;
        let image = self.image();
        let hidden_topics = image.topics().filter(|topic| *topic.name != *visible);
        let states = Vec::from_iter(hidden_topics.flat_map(|topic| topic.partitions.values()));
        let is_counted = image.brokers().all(|(id, _)| {
            let counted = hidden.get(&id).copied().unwrap_or_default();
            counted.total == states.iter().filter(|state| state.replicas.contains(&id)).count()
                && counted.leaders == states.iter().filter(|state| state.leader == Some(id)).count()
                && counted.out_of_sync == 0
        });
        self.check("O112", is_counted, format_args!("the hidden replicas {states:?} count as {hidden:?}"))
    }

    /// Checks that the forecast for the loss of `node` replaces each of its replicas, or names an obstacle (O107).
    async fn check_healing_forecast(&mut self, node: BrokerId, ledgers: &[Ledger]) -> Option<()> {
        let forecast =
            self.send_control(RequestTarget::Controller, DescribeHealing { without: Some(node) }).await?;
        let image = self.image();
        for topic in ledgers.iter().filter_map(|ledger| image.topic(&ledger.topic.name)) {
            let replicas = &topic.partitions.values().next()?.replicas;
            let mut moves = forecast.moves.iter().filter(|listed| listed.topic == *topic.name);
            let is_covered = moves.any(|listed| match listed.state {
                MoveState::Blocked => listed.obstacle.is_some(),
                _ => listed.to.len() == replicas.len() && !listed.to.contains(&node),
            });
            let description = format_args!("{} has a replica on node {node}, but {forecast:?}", topic.name);
            self.check("O107", is_covered || !replicas.contains(&node), description)?;
        }
        let is_counted = forecast.totals.moves() >= forecast.moves.len() as u64;
        self.check("O107", is_counted, format_args!("the totals omit moves: {forecast:?}"))
    }
}
