//! Serves a schema registry call on this node: as the leader of `__schemas`, or as the active controller while
//! that topic does not exist.

use super::{AttemptFailure, SCHEMAS_PARTITION, SchemaCall, SchemaRegistryService, work};
use crate::partition::Partition;
use highwater_core::coordinator::CoordinatorRequest;
use highwater_core::coordinator::internal_topics::{
    InternalTopicSettings, SCHEMAS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID,
};
use highwater_core::coordinator::schemas::{Catalog, Read, SchemaRejection, Write};
use highwater_core::metadata::{Controller, Plan};
use highwater_core::time::Instant;
use highwater_registry::{
    RegistryApiError, RegistryErrorCode, RegistryRequest, RegistryResponse, RegistryTask, RegistryTaskOutcome,
};
use std::sync::Arc;
use tokio::sync::oneshot;

impl SchemaRegistryService {
    /// Makes one attempt to serve a call on this node. Never forwards the call.
    pub(super) async fn serve_locally(
        &self,
        call: &SchemaCall,
        request: &Arc<RegistryRequest>,
        deadline: Instant,
    ) -> Result<RegistryResponse, AttemptFailure> {
        if !self.has_current_metadata() {
            return Err(AttemptFailure::NotApplied);
        }
        let attempt = async {
            match self.view.partition_table().get(SCHEMAS_PARTITION) {
                Some(partition) => self.serve_as_leader(&partition, call, request).await,
                None => self.serve_as_controller(call, request).await,
            }
        };
        self.clock.before(Some(deadline), attempt).await.unwrap_or(Err(AttemptFailure::Unconfirmed))
    }

    async fn serve_as_leader(
        &self,
        partition: &Partition,
        call: &SchemaCall,
        request: &Arc<RegistryRequest>,
    ) -> Result<RegistryResponse, AttemptFailure> {
        if let Err(refusal) = self.require_authorizer(call) {
            return Ok(refusal.into());
        }
        // The loop retries only when a proposal is stale. That means that another change succeeded, so the
        // registry always makes progress.
        loop {
            let read = query_coordinator(partition, Read(self.membership.has_lease())).await;
            let snapshot = read.and_then(Result::ok).ok_or(AttemptFailure::NotApplied)?;
            if !snapshot.is_current && !request.is_lookup_by_id() {
                return Err(AttemptFailure::NotApplied);
            }
            let proposal = match self.run_task(call, request, snapshot.catalog).await? {
                RegistryTaskOutcome::Response(response)
                    if snapshot.is_current || response.cacheable_for_topic.is_some() =>
                {
                    return Ok(response);
                }
                RegistryTaskOutcome::Response(_) => return Err(AttemptFailure::NotApplied),
                RegistryTaskOutcome::Proposal(proposal) => proposal,
            };
            match query_coordinator(partition, Write(proposal.change().clone())).await {
                Some(Err(SchemaRejection::Stale)) => {}
                Some(Err(SchemaRejection::Unavailable(_))) => return Err(AttemptFailure::NotApplied),
                Some(Err(SchemaRejection::Unconfirmed(_))) | None => return Err(AttemptFailure::Unconfirmed),
                Some(reply) => return Ok(proposal.respond(reply)),
            }
        }
    }

    /// Serves a request on the active controller while `__schemas` does not exist, treating the registry as
    /// empty. A request that would change the registry creates the topic and then fails with `NotApplied`, so
    /// that it is retried at the topic's leader.
    async fn serve_as_controller(
        &self,
        call: &SchemaCall,
        request: &Arc<RegistryRequest>,
    ) -> Result<RegistryResponse, AttemptFailure> {
        // An isolated controller cannot know whether its successor has created the topic.
        if !self.controller.has_leader_lease() {
            return Err(AttemptFailure::NotApplied);
        }
        let is_empty = |controller: &Controller| {
            let image = controller.latest();
            Plan {
                records: Vec::new(),
                response: image.supports_schemas() && image.topic(SCHEMAS_TOPIC).is_none(),
            }
        };
        if !self.submit(is_empty).await? {
            return Err(AttemptFailure::NotApplied);
        }
        let proposal = match self.run_task(call, request, Catalog::default()).await? {
            RegistryTaskOutcome::Response(response) => return Ok(response),
            RegistryTaskOutcome::Proposal(proposal) => proposal,
        };
        if let Some(reply) = proposal.change().result_on_empty_registry() {
            return Ok(proposal.respond(reply));
        }
        let InternalTopicSettings { partitions, replication_factor, configs } =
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
            Ok(()) => Err(AttemptFailure::NotApplied),
            Err(code) => {
                let message =
                    format!("The registry's topic {SCHEMAS_TOPIC} cannot be created: {}.", code.name());
                Ok(RegistryApiError::new(RegistryErrorCode::Internal, message).into())
            }
        }
    }

    /// Runs `plan` on this node's controller, waits until its metadata records are committed, and returns its
    /// result. Fails with `NotApplied` if this node is not, or stops being, the active controller.
    async fn submit<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&Controller) -> Plan<R>,
    ) -> Result<R, AttemptFailure> {
        let (sender, planned) = oneshot::channel();
        self.controller.submit(plan, |planned| drop(sender.send(planned)));
        planned.await.ok().and_then(Result::ok).ok_or(AttemptFailure::NotApplied)
    }

    async fn run_task(
        &self,
        call: &SchemaCall,
        request: &Arc<RegistryRequest>,
        catalog: Catalog,
    ) -> Result<RegistryTaskOutcome, AttemptFailure> {
        let task = RegistryTask::new(request.clone(), catalog, Arc::new(self.permissions(call)));
        if task.is_quick() { Ok(task.run()) } else { work::run(&self.shell.pattern_pool, task).await }
    }
}

/// Sends a request to the coordinator that keeps its state in `partition`, and awaits the reply. Returns `None`
/// if the partition panics before it replies.
async fn query_coordinator<Q: CoordinatorRequest<Reply: Send>>(
    partition: &Partition,
    request: Q,
) -> Option<Q::Reply> {
    let (sender, reply) = oneshot::channel();
    partition.request_coordinator(request, |reply| drop(sender.send(reply)));
    reply.await.ok()
}
