//! The schema registry on a simulated node. Runs the production registry tasks and schema coordinator, in place
//! of the broker's request handler.
//!
//! Only the leader of the schemas topic serves requests. Forwarding and caching are covered by the full-node
//! driver.

use super::cell::coordinate;
use super::meta::Then;
use super::process::Process;
use crate::direct::env::{Env, Local};
use crate::direct::message::{Caller, Due, Response};
use crate::direct::queue::{MILLI, Time};
use crate::direct::run::TOPIC;
use crate::shared::schemas::Answer;
use highwater_core::coordinator::Question;
use highwater_core::coordinator::internal_topics::{SCHEMAS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID, TopicSettings};
use highwater_core::coordinator::schemas::{Read, SchemaCoordinator, SchemaRefusal, Write};
use highwater_core::ids::{PartitionIndex, TopicPartition};
use highwater_core::security::{Operation, Resource};
use highwater_protocol::messages::SchemaRegistryRequest;
use highwater_registry::{self as registry, Code, Outcome, Problem, Proposal, Rights, Task};
use std::sync::Arc;

pub(crate) const PARTITION: TopicPartition =
    TopicPartition { topic_id: SCHEMAS_TOPIC_ID, partition: PartitionIndex(0) };

/// The maximum simulated duration of a registry task. Other changes can overtake the task's proposal during
/// that time.
const TASK_MAX: Time = 30 * MILLI;

/// A request to the schema registry's REST API that a node is processing.
#[derive(Debug)]
pub(crate) struct SchemaWork {
    caller: Caller,
    request: Arc<registry::Request>,
    /// The change that the request proposes. `None` until the request's task has run on the registry's current
    /// state.
    proposal: Option<Proposal>,
}

/// Subject permissions that allow every operation.
struct AllRights;

impl Rights for AllRights {
    fn allows(&self, _: Operation, _: Resource<'_>) -> bool {
        true
    }

    fn denied(&self, _: Operation, _: Resource<'_>) {}
}

fn respond(env: &mut Env, caller: Caller, registry::Response { status, body, .. }: registry::Response) {
    env.respond(caller, Response::Schemas(Answer { status, body }));
}

fn no_leader() -> registry::Response {
    Problem::new(Code::NoLeader, "This node does not lead the registry.").into()
}

impl Process {
    pub(super) fn schema_request(&mut self, env: &mut Env, caller: Caller, call: SchemaRegistryRequest) {
        self.create_schemas_topic(env);
        match registry::Request::parse(&call.method, &call.target, call.body) {
            Ok(request) => {
                self.schema_work(env, SchemaWork { caller, request: Arc::new(request), proposal: None });
            }
            Err(problem) => respond(env, caller, problem.into()),
        }
    }

    /// Creates the schemas topic if it is missing and this node is the active controller. Does nothing until
    /// the workload's topic exists, which shows that enough brokers have registered for all replicas.
    fn create_schemas_topic(&mut self, env: &mut Env) {
        let image = self.meta.image();
        if image.topic(SCHEMAS_TOPIC).is_some() || image.topic(TOPIC).is_none() {
            return;
        }
        let TopicSettings { partitions, replication_factor, configs } =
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
            self.meta.submit(env, plan.records, Then::Nobody);
        }
    }

    /// Runs the registry task of a request. If the task has already produced a proposal, delays that proposal
    /// to simulate the task's duration.
    pub(super) fn schema_work(&mut self, env: &mut Env, work: SchemaWork) {
        if work.proposal.is_some() {
            let (number, at) = (env.fresh(), env.now + env.load_delay().min(TASK_MAX));
            self.schema_proposals.insert(number, work);
            return env.plan(at, Due::SchemaProposal(number));
        }
        let read = Read(env.here.holds_lease).into_request();
        let cell = self.partitions.cells.get_mut(&PARTITION);
        coordinate::<SchemaCoordinator>(env, cell, read, move |env, reply| {
            let snapshot = match Read::answer(reply) {
                Ok(snapshot) if snapshot.is_current || work.request.is_by_id() => snapshot,
                _ => return respond(env, work.caller, no_leader()),
            };
            match Task::new(work.request.clone(), snapshot.catalog, Arc::new(AllRights)).run() {
                Outcome::Response(response) if snapshot.is_current || response.lasting_for.is_some() => {
                    respond(env, work.caller, response);
                }
                Outcome::Response(_) => respond(env, work.caller, no_leader()),
                Outcome::Proposal(proposal) => {
                    env.local
                        .push_back(Local::Schemas(Box::new(SchemaWork { proposal: Some(proposal), ..work })));
                }
            }
        });
    }

    /// Submits a delayed proposal to the schema coordinator. If the proposal is stale, the request's task runs
    /// again.
    pub(super) fn propose_schema_change(&mut self, env: &mut Env, number: u64) {
        let mut work = self.schema_proposals.remove(&number).expect("a proposal's timer fires only once");
        let proposal = work.proposal.take().expect("only requests with a proposal are delayed");
        let write = Write(proposal.change().clone()).into_request();
        let cell = self.partitions.cells.get_mut(&PARTITION);
        coordinate::<SchemaCoordinator>(env, cell, write, move |env, reply| match Write::answer(reply) {
            Err(SchemaRefusal::Stale) => env.local.push_back(Local::Schemas(Box::new(work))),
            answer => respond(env, work.caller, proposal.respond(answer)),
        });
    }
}
