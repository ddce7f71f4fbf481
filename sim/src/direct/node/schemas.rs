//! The schema registry at a simulated node: the product's tasks and coordinator, in the place of the broker's handler.
//!
//! Only the leader answers. Whole nodes also pass calls on, and have a cache.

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

/// How long a task takes at most. Other changes overtake its proposal meanwhile.
const TASK_MAX: Time = 30 * MILLI;

/// A call of the REST API at a node.
#[derive(Debug)]
pub(crate) struct SchemaWork {
    caller: Caller,
    request: Arc<registry::Request>,
    /// `None` until its task has run on the present state.
    proposal: Option<Proposal>,
}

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

    /// The active controller waits for the producers' topic: then enough brokers have registered for all replicas.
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

    /// Runs the task of a call, or lets its proposal wait for as long as that task has taken.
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

    /// Hands a proposal to the coordinator. The task of a stale one runs again.
    pub(super) fn propose_schema_change(&mut self, env: &mut Env, number: u64) {
        let mut work = self.schema_proposals.remove(&number).expect("a proposal is due once");
        let proposal = work.proposal.take().expect("only proposals wait");
        let write = Write(proposal.change().clone()).into_request();
        let cell = self.partitions.cells.get_mut(&PARTITION);
        coordinate::<SchemaCoordinator>(env, cell, write, move |env, reply| match Write::answer(reply) {
            Err(SchemaRefusal::Stale) => env.local.push_back(Local::Schemas(Box::new(work))),
            answer => respond(env, work.caller, proposal.respond(answer)),
        });
    }
}
