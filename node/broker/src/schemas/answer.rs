//! Serves a schema registry call on this node: as the leader of `__schemas`, or as the active controller while
//! that topic does not exist.

use super::{Miss, PARTITION, SchemaCall, Schemas, work};
use crate::partition::Partition;
use highwater_core::coordinator::Question;
use highwater_core::coordinator::internal_topics::{SCHEMAS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID, TopicSettings};
use highwater_core::coordinator::schemas::{Catalog, Read, SchemaRefusal, Write};
use highwater_core::metadata::{Controller, Plan};
use highwater_core::time::Instant;
use highwater_registry::{Code, Outcome, Problem, Request, Response, Task};
use std::sync::Arc;
use tokio::sync::oneshot;

impl Schemas {
    /// Makes one attempt to serve a call on this node. Never forwards the call.
    pub(super) async fn answer(
        &self,
        call: &SchemaCall,
        request: &Arc<Request>,
        deadline: Instant,
    ) -> Result<Response, Miss> {
        if !self.is_informed() {
            return Err(Miss::Untried);
        }
        let answer = async {
            match self.view.partition_table().get(PARTITION) {
                Some(partition) => self.answer_as_leader(&partition, call, request).await,
                None => self.answer_as_controller(call, request).await,
            }
        };
        self.clock.before(Some(deadline), answer).await.unwrap_or(Err(Miss::Unconfirmed))
    }

    async fn answer_as_leader(
        &self,
        partition: &Partition,
        call: &SchemaCall,
        request: &Arc<Request>,
    ) -> Result<Response, Miss> {
        // The loop retries only when a proposal is stale. That means that another change succeeded, so the
        // registry always makes progress.
        loop {
            let read = ask(partition, Read(self.membership.holds_lease())).await;
            let snapshot = read.and_then(Result::ok).ok_or(Miss::Untried)?;
            if !snapshot.is_current && !request.is_by_id() {
                return Err(Miss::Untried);
            }
            let proposal = match self.run(call, request, snapshot.catalog).await? {
                Outcome::Response(response) if snapshot.is_current || response.lasting_for.is_some() => {
                    return Ok(response);
                }
                Outcome::Response(_) => return Err(Miss::Untried),
                Outcome::Proposal(proposal) => proposal,
            };
            match ask(partition, Write(proposal.change().clone())).await {
                Some(Err(SchemaRefusal::Stale)) => {}
                Some(Err(SchemaRefusal::Unavailable(_))) => return Err(Miss::Untried),
                Some(Err(SchemaRefusal::Unconfirmed(_))) | None => return Err(Miss::Unconfirmed),
                Some(answer) => return Ok(proposal.respond(answer)),
            }
        }
    }

    /// Serves a call against the empty registry. The first effective change creates the topic and then fails
    /// with `NotApplied`, so that it is retried at the topic's leader.
    async fn answer_as_controller(
        &self,
        call: &SchemaCall,
        request: &Arc<Request>,
    ) -> Result<Response, Miss> {
        // An isolated controller cannot know whether its successor has created the topic.
        if !self.controller.is_followed() {
            return Err(Miss::Untried);
        }
        let is_empty = |controller: &Controller| {
            let image = controller.latest();
            Plan {
                records: Vec::new(),
                response: image.takes_schemas() && image.topic(SCHEMAS_TOPIC).is_none(),
            }
        };
        if !self.submit(is_empty).await? {
            return Err(Miss::Untried);
        }
        let proposal = match self.run(call, request, Catalog::default()).await? {
            Outcome::Response(response) => return Ok(response),
            Outcome::Proposal(proposal) => proposal,
        };
        if let Some(answer) = proposal.change().without_effect_on_empty() {
            return Ok(proposal.respond(answer));
        }
        let TopicSettings { partitions, replication_factor, configs } =
            SCHEMAS.settings(&self.view.broker_config());
        let create = |controller: &Controller| {
            let configs: Vec<_> = configs.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let context = self.view.plan_context();
            controller.plan_internal_topic(
                context,
                SCHEMAS_TOPIC,
                partitions,
                replication_factor,
                &configs,
                SCHEMAS_TOPIC_ID,
            )
        };
        match self.submit(create).await? {
            Ok(()) => Err(Miss::Untried),
            Err(code) => {
                let message =
                    format!("The registry's topic {SCHEMAS_TOPIC} cannot be created: {}.", code.name());
                Ok(Problem::new(Code::Internal, message).into())
            }
        }
    }

    /// Submits `plan` to this node's controller and waits until it is committed.
    async fn submit<R: Send + 'static>(&self, plan: impl FnOnce(&Controller) -> Plan<R>) -> Result<R, Miss> {
        let (tell, planned) = oneshot::channel();
        self.controller.submit(plan, |planned| drop(tell.send(planned)));
        planned.await.ok().and_then(Result::ok).ok_or(Miss::Untried)
    }

    async fn run(
        &self,
        call: &SchemaCall,
        request: &Arc<Request>,
        catalog: Catalog,
    ) -> Result<Outcome, Miss> {
        let task = Task::new(request.clone(), catalog, Arc::new(self.rights(call)));
        if task.is_quick() { Ok(task.run()) } else { work::run(&self.shell.patterns, task).await }
    }
}

/// Sends a request to the partition's coordinator and awaits the reply. Returns `None` if the partition's cell
/// panics in the meantime.
async fn ask<Q: Question<Answer: Send>>(partition: &Partition, question: Q) -> Option<Q::Answer> {
    let (tell, answer) = oneshot::channel();
    partition.ask(question, |answer| drop(tell.send(answer)));
    answer.await.ok()
}
