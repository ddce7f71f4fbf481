//! The schema registry on a simulated node. Runs the production registry tasks and schema coordinator, in place
//! of the broker's request handler.
//!
//! Only the leader of the schemas topic serves requests. The full-node simulator covers forwarding and caching.

use super::cell::coordinate;
use super::meta::CommitWaiter;
use super::process::SimProcess;
use crate::direct::env::{LocalTask, SimEnv};
use crate::direct::message::{ClientRequestId, NodeTimer, SimResponse};
use crate::direct::queue::{MILLI, SimTime};
use crate::direct::run::MAIN_TOPIC;
use crate::shared::schemas::RegistryResponse;
use highwater_core::coordinator::CoordinatorRequest;
use highwater_core::coordinator::internal_topics::{
    InternalTopicSettings, SCHEMAS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID,
};
use highwater_core::coordinator::schemas::{Read, SchemaCoordinator, SchemaRejection, Write};
use highwater_core::ids::{PartitionIndex, TopicPartition};
use highwater_core::security::{Operation, Resource};
use highwater_protocol::messages::SchemaRegistryRequest;
use highwater_registry::{
    self as registry, ChangeProposal, RegistryApiError, RegistryErrorCode, RegistryTask, RegistryTaskOutcome,
    SubjectPermissions,
};
use std::sync::Arc;

pub(crate) const PARTITION: TopicPartition =
    TopicPartition { topic_id: SCHEMAS_TOPIC_ID, partition: PartitionIndex(0) };

/// The maximum simulated time that the schema registry takes to compute a proposed change. Other changes can
/// overtake the proposal during that time.
const TASK_DURATION_MAX: SimTime = 30 * MILLI;

/// A request to the schema registry's REST API that a node is processing.
#[derive(Debug)]
pub(crate) struct PendingSchemaRequest {
    caller: ClientRequestId,
    request: Arc<registry::RegistryRequest>,
    /// The change to the schema registry that the request proposes. `None` until the request has been evaluated
    /// against the registry's current state.
    proposal: Option<ChangeProposal>,
}

/// Subject permissions that allow every operation.
struct AllowAll;

impl SubjectPermissions for AllowAll {
    fn allows(&self, _: Operation, _: Resource<'_>) -> bool {
        true
    }

    fn report_denial(&self, _: Operation, _: Resource<'_>) {}
}

fn respond(
    env: &mut SimEnv,
    caller: ClientRequestId,
    registry::RegistryResponse { status, body, .. }: registry::RegistryResponse,
) {
    env.respond(caller, SimResponse::Schemas(RegistryResponse { status, body }));
}

fn no_leader() -> registry::RegistryResponse {
    RegistryApiError::new(RegistryErrorCode::NoLeader, "This node does not lead the registry.").into()
}

impl SimProcess {
    pub(super) fn schema_request(
        &mut self,
        env: &mut SimEnv,
        caller: ClientRequestId,
        call: SchemaRegistryRequest,
    ) {
        self.create_schemas_topic(env);
        match registry::RegistryRequest::parse(&call.method, &call.target, call.body) {
            Ok(request) => {
                self.advance_schema_request(
                    env,
                    PendingSchemaRequest { caller, request: Arc::new(request), proposal: None },
                );
            }
            Err(error) => respond(env, caller, error.into()),
        }
    }

    /// Creates the schemas topic if it is missing and this node is the active controller. Does nothing until
    /// the workload's topic exists, which shows that enough brokers have registered for all replicas.
    fn create_schemas_topic(&mut self, env: &mut SimEnv) {
        let image = self.meta.image();
        if image.topic(SCHEMAS_TOPIC).is_some() || image.topic(MAIN_TOPIC).is_none() {
            return;
        }
        let InternalTopicSettings { partitions, replication_factor, configs } =
            SCHEMAS.settings(&self.meta.disk.config.broker);
        let configs = Vec::from_iter(configs.iter().map(|(name, value)| (*name, value.as_str())));
        let plan = self.meta.plan(|controller, context| {
            controller.plan_internal_topic(
                context,
                SCHEMAS_TOPIC,
                partitions,
                replication_factor,
                &configs,
                SCHEMAS_TOPIC_ID,
            )
        });
        if let Some(plan) = plan.filter(|plan| !plan.records.is_empty()) {
            self.meta.submit(env, plan.records, CommitWaiter::NoReply);
        }
    }

    /// Runs the next stage of a schema registry request.
    ///
    /// The first stage evaluates the request against the schema coordinator's current state. It responds at
    /// once unless the request proposes a change, in which case it queues the request again with that proposal.
    /// The second stage schedules the proposal's submission, after a delay that simulates the evaluation time.
    pub(super) fn advance_schema_request(&mut self, env: &mut SimEnv, pending: PendingSchemaRequest) {
        if pending.proposal.is_some() {
            let (number, at) = (env.next_id(), env.now + env.load_delay().min(TASK_DURATION_MAX));
            self.schema_proposals.insert(number, pending);
            return env.schedule(at, NodeTimer::SchemaProposal(number));
        }
        let read = Read(env.current_node.holds_lease).into_request();
        let cell = self.partitions.cells.get_mut(&PARTITION);
        coordinate::<SchemaCoordinator>(env, cell, read, move |env, reply| {
            let snapshot = match Read::from_reply(reply) {
                Ok(snapshot) if snapshot.is_current || pending.request.is_lookup_by_id() => snapshot,
                _ => return respond(env, pending.caller, no_leader()),
            };
            match RegistryTask::new(pending.request.clone(), snapshot.catalog, Arc::new(AllowAll)).run() {
                RegistryTaskOutcome::Response(response)
                    if snapshot.is_current || response.cacheable_for_topic.is_some() =>
                {
                    respond(env, pending.caller, response);
                }
                RegistryTaskOutcome::Response(_) => respond(env, pending.caller, no_leader()),
                RegistryTaskOutcome::Proposal(proposal) => {
                    env.local_tasks.push_back(LocalTask::Schemas(Box::new(PendingSchemaRequest {
                        proposal: Some(proposal),
                        ..pending
                    })));
                }
            }
        });
    }

    /// Submits the delayed proposal with this `number` to the schema coordinator, and responds to the client.
    /// If another change has made the proposal stale, the request is evaluated again instead.
    pub(super) fn propose_schema_change(&mut self, env: &mut SimEnv, number: u64) {
        let mut pending = self.schema_proposals.remove(&number).expect("a proposal's timer fires only once");
        let proposal = pending.proposal.take().expect("only requests with a proposal are delayed");
        let write = Write(proposal.change().clone()).into_request();
        let cell = self.partitions.cells.get_mut(&PARTITION);
        coordinate::<SchemaCoordinator>(env, cell, write, move |env, reply| match Write::from_reply(reply) {
            Err(SchemaRejection::Stale) => env.local_tasks.push_back(LocalTask::Schemas(Box::new(pending))),
            result => respond(env, pending.caller, proposal.respond(result)),
        });
    }
}
