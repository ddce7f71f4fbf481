//! A simulated operator, which creates and deletes topics, adds partitions, changes settings and moves leaders
//! while the workload runs.

use super::context::{ClientContext, REQUEST_TIMEOUT};
use super::reconfiguration::ReconfigurationPlanner;
use crate::direct::env::SimEnv;
use crate::direct::message::{AdminRequest, SimRequest, SimResponse};
use crate::direct::network::EndpointId;
use crate::direct::queue::{MILLI, SimTime};
use crate::direct::run::MAIN_TOPIC;
use highwater_core::ids::{BrokerId, PartitionIndex};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages as wire;

const TICK: SimTime = 100 * MILLI;

/// The resource type of a topic in IncrementalAlterConfigs (KIP-339).
const TOPIC_RESOURCE: i8 = 2;
/// The SET operation of IncrementalAlterConfigs (KIP-339).
const SET_OPERATION: i8 = 0;

/// A simulated admin client that creates the run's topics and then makes random changes to the cluster.
#[derive(Debug)]
pub(crate) struct ClusterOperator {
    context: ClientContext,
    /// The remaining requests that create the run's topics, in reverse order. They must succeed before the
    /// operator sends anything else.
    setup: Vec<AdminRequest>,
    in_flight: Option<(u64, SimTime)>,
    /// The operator's most recent request, if `reconfiguration_planner` chose it. That planner must be informed
    /// of the response.
    reconfiguration: Option<AdminRequest>,
    reconfiguration_planner: ReconfigurationPlanner,
    /// The node that receives the next request, because the operator believes it to be the active controller.
    controller: EndpointId,
    /// The probability, in permille, that a timer tick creates, deletes, grows or reconfigures a scratch topic.
    churn_permille: u32,
    /// The probability, in permille, that a timer tick starts to move a partition's leadership to another
    /// replica and back.
    leader_moves_permille: u32,
    /// The remaining reassignment and election requests that move a partition's leadership away and back, in
    /// reverse order. Each is sent as soon as the previous one succeeds.
    moves: Vec<AdminRequest>,
    topics_created: u64,
    is_stopping: bool,
}

/// Builds a request that creates one topic.
pub(crate) fn create_topic(
    name: &str,
    partitions: i32,
    replication_factor: i16,
    configs: &[(&str, &str)],
) -> AdminRequest {
    let config = |(name, value): &(&str, &str)| wire::CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    };
    let topic = wire::CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions,
        replication_factor,
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };
    AdminRequest::CreateTopics(wire::CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 1000,
        ..Default::default()
    })
}

/// Builds a request that deletes a topic.
pub(crate) fn delete_topic(topic: &str) -> AdminRequest {
    AdminRequest::DeleteTopics(wire::DeleteTopicsRequest {
        topics: vec![wire::DeleteTopicState { name: Some(topic.to_owned()), ..Default::default() }],
        timeout_ms: 1000,
        ..Default::default()
    })
}

/// Builds a request that sets the given settings of a topic.
pub(crate) fn set_topic_configs(topic: &str, settings: &[(&str, &str)]) -> AdminRequest {
    let config = |&(name, value): &(&str, &str)| wire::IncrementalAlterConfigsRequestAlterableConfig {
        name: name.to_owned(),
        config_operation: SET_OPERATION,
        value: Some(value.to_owned()),
    };
    let resource = wire::IncrementalAlterConfigsRequestResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.to_owned(),
        configs: settings.iter().map(config).collect(),
    };
    AdminRequest::AlterConfigs(wire::IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only: false,
    })
}

/// Builds a request that reassigns a partition to `replicas`, with the preferred leader first. `None` cancels a
/// running reassignment (KIP-455).
pub(crate) fn reassign(topic: &str, index: PartitionIndex, replicas: Option<&[BrokerId]>) -> AdminRequest {
    let partition = wire::ReassignablePartition {
        partition_index: index.0,
        replicas: replicas.map(|replicas| replicas.iter().map(|replica| replica.0).collect()),
    };
    let topic = wire::ReassignableTopic { name: topic.to_owned(), partitions: vec![partition] };
    AdminRequest::Reassign(wire::AlterPartitionReassignmentsRequest {
        topics: vec![topic],
        timeout_ms: 1000,
        ..Default::default()
    })
}

/// Builds a request that elects a partition's preferred replica as its leader (KIP-460).
pub(crate) fn elect_preferred(topic: &str, index: PartitionIndex) -> AdminRequest {
    elect(topic, index, 0)
}

/// Builds a request for an unclean election, which may elect a replica that lacks records if no other is
/// available (KIP-460).
pub(crate) fn elect_unclean(topic: &str, index: PartitionIndex) -> AdminRequest {
    elect(topic, index, 1)
}

fn elect(topic: &str, index: PartitionIndex, election_type: i8) -> AdminRequest {
    let partition =
        wire::ElectLeadersRequestTopicPartitions { topic: topic.to_owned(), partitions: vec![index.0] };
    AdminRequest::ElectLeaders(wire::ElectLeadersRequest {
        election_type,
        topic_partitions: Some(vec![partition]),
        timeout_ms: 1000,
    })
}

impl ClusterOperator {
    /// Creates an operator that first sends the `setup` requests in order.
    pub(crate) fn new(
        context: ClientContext,
        mut setup: Vec<AdminRequest>,
        churn_permille: u32,
        leader_moves_permille: u32,
        reconfiguration_planner: ReconfigurationPlanner,
    ) -> Self {
        setup.reverse();
        Self {
            context,
            setup,
            in_flight: None,
            reconfiguration: None,
            reconfiguration_planner,
            controller: 0,
            churn_permille,
            leader_moves_permille,
            moves: Vec::new(),
            topics_created: 0,
            is_stopping: false,
        }
    }

    pub(crate) const fn context(&mut self) -> &mut ClientContext {
        &mut self.context
    }

    /// Stops the operator from starting new changes to the cluster. It still completes the changes in progress.
    pub(crate) const fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Whether the operator has created the run's topics, has no request in flight, and has added back any
    /// quorum voter that it removed.
    pub(crate) fn is_finished(&self) -> bool {
        self.in_flight.is_none()
            && self.setup.is_empty()
            && self.reconfiguration_planner.has_no_removed_voter()
    }

    /// Reconnects to `node` after the connection broke. The requests that were in flight on it will time out.
    pub(crate) fn on_disconnect(&mut self, node: EndpointId) {
        self.context.reconnect(node);
    }

    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        if self.in_flight.is_some_and(|(_, sent_at)| env.now >= sent_at + REQUEST_TIMEOUT) {
            self.in_flight = None;
            self.moves.clear();
            self.controller = self.context.random_node();
        }
        if self.in_flight.is_none() {
            self.send_next_request(env);
        }
        self.context.set_timer(env, TICK);
    }

    fn send_next_request(&mut self, env: &mut SimEnv) {
        self.reconfiguration = None;
        let request = match self.setup.last() {
            Some(first) => Some(first.clone()),
            None => {
                if self.moves.is_empty() {
                    self.plan_leader_move(env);
                }
                if self.moves.is_empty() {
                    self.reconfiguration = self.plan_reconfiguration(env);
                }
                self.moves
                    .pop()
                    .or_else(|| self.reconfiguration.clone())
                    .or_else(|| self.random_churn_request())
            }
        };
        if let Some(request) = request {
            let id = self.context.send_request(env, self.controller, SimRequest::Admin(Box::new(request)));
            self.in_flight = Some((id, env.now));
            if let Some(AdminRequest::RemoveVoter(voter)) = self.reconfiguration
                && self.context.rng.happens(300)
            {
                // Simulate a second operator who does not wait for the first one's response.
                self.context.send_request(
                    env,
                    self.controller,
                    SimRequest::Admin(Box::new(AdminRequest::AddVoter(voter))),
                );
            }
        }
    }

    /// Returns the next change of replicas, leaders, partitions or voters, if any. Once the operator is
    /// stopping, returns only the request that adds a removed quorum voter back.
    fn plan_reconfiguration(&mut self, env: &mut SimEnv) -> Option<AdminRequest> {
        if self.is_stopping {
            return self.reconfiguration_planner.restore_voter_request();
        }
        if self.reconfiguration_planner.is_disabled() {
            return None;
        }
        self.context.refresh_metadata(env);
        let image = self.context.image().cloned()?;
        self.reconfiguration_planner.plan(&mut self.context.rng, &image)
    }

    /// Sometimes queues the requests that move the leadership of a partition of the main topic to a random
    /// replica and back. That causes up to two elections within a few round trips, without any node failure.
    fn plan_leader_move(&mut self, env: &mut SimEnv) {
        let permille = self.leader_moves_permille;
        if self.is_stopping || permille == 0 || !self.context.rng.happens(permille) {
            return;
        }
        self.context.refresh_metadata(env);
        let Some(image) = self.context.image().cloned() else { return };
        let Some(topic) = image.topic(MAIN_TOPIC).filter(|topic| topic.partition_count() > 0) else { return };
        let index = PartitionIndex(self.context.rng.below(topic.partition_count() as u64) as i32);
        let Some(state) = topic.partitions.get(&index) else { return };
        let replicas = state.replicas.clone();
        let mut rotated = replicas.clone();
        rotated.rotate_left(self.context.rng.below(replicas.len() as u64) as usize);
        let second_move = [elect_preferred(MAIN_TOPIC, index), reassign(MAIN_TOPIC, index, Some(&replicas))];
        let first_move = [elect_preferred(MAIN_TOPIC, index), reassign(MAIN_TOPIC, index, Some(&rotated))];
        self.moves = second_move.into_iter().chain(first_move).collect();
    }

    fn random_churn_request(&mut self) -> Option<AdminRequest> {
        if self.is_stopping || !self.context.rng.happens(self.churn_permille) {
            return None;
        }
        Some(match self.context.rng.below(5) {
            0 => {
                self.topics_created += 1;
                create_topic(&format!("made-{}", self.topics_created), 2, -1, &[])
            }
            1 => delete_topic(&format!("made-{}", self.topics_created)),
            2 => AdminRequest::CreatePartitions(wire::CreatePartitionsRequest {
                topics: vec![wire::CreatePartitionsTopic {
                    name: format!("made-{}", self.topics_created),
                    count: 2 + self.context.rng.below(4) as i32,
                    ..Default::default()
                }],
                timeout_ms: 1000,
                ..Default::default()
            }),
            _ => {
                let min_isr = *self.context.rng.pick(&["1", "2"]);
                set_topic_configs(
                    &format!("made-{}", self.topics_created),
                    &[("min.insync.replicas", min_isr)],
                )
            }
        })
    }

    pub(crate) fn on_response(&mut self, env: &mut SimEnv, id: u64, response: SimResponse) {
        match response {
            SimResponse::Metadata(image) => self.context.update_metadata(image),
            SimResponse::Admin(code) => {
                if self.in_flight.take_if(|(request_id, _)| *request_id == id).is_none() {
                    return;
                }
                if let Some(request) = self.reconfiguration.take() {
                    self.reconfiguration_planner.on_response(&request, code);
                    env.totals.reconfigurations += u64::from(code == ErrorCode::None);
                    if env.trace.is_recording() {
                        env.trace.record_key_event(
                            env.now,
                            "operator",
                            format_args!("{code:?} for {request:?}"),
                        );
                    }
                }
                match code {
                    ErrorCode::NotController | ErrorCode::RequestTimedOut => {
                        self.moves.clear();
                        self.controller = self.context.random_node();
                    }
                    // `TopicAlreadyExists` counts as success, because the response to an earlier attempt may
                    // have been lost.
                    ErrorCode::None | ErrorCode::TopicAlreadyExists => {
                        env.totals.admin_requests += 1;
                        self.setup.pop();
                        if !self.moves.is_empty() {
                            self.send_next_request(env);
                        }
                    }
                    _ if self.setup.is_empty() => {}
                    // Too few brokers have registered yet, so retry.
                    _ => self.controller = self.context.random_node(),
                }
            }
            _ => {}
        }
    }
}
