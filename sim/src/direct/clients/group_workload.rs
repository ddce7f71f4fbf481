//! Connects the group-member workload that both drivers share to the direct driver's network. The workload
//! covers all group types.

use super::context::{ClientContext, REQUEST_TIMEOUT};
use crate::direct::env::SimEnv;
use crate::direct::message::{AdminRequest, SimRequest, SimResponse};
use crate::direct::network::EndpointId;
use crate::direct::queue::{MILLI, SimTime};
use crate::direct::run::MAIN_TOPIC;
use crate::shared::group_members::{GroupActor, MemberContext, MemberRequest, WorkloadTopics};
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::coordinator::internal_topics::OFFSETS;
use highwater_core::ids::PartitionIndex;
use highwater_core::metadata::MetadataImage;
use highwater_protocol::{Uuid, messages as wire};

/// The client's `metadata.max.age.ms`.
const METADATA_AGE_MAX: SimTime = 1000 * MILLI;
/// The time by which the timeout of a JoinGroup request exceeds that of other requests, because a join waits
/// for the other members.
const JOIN_EXTRA_TIMEOUT: SimTime = 3000 * MILLI;

/// Extracts the topics that the group-member workload uses from a metadata image. Returns `None` if the main
/// topic does not exist yet.
pub(crate) fn topics_of(image: &MetadataImage) -> Option<WorkloadTopics> {
    WorkloadTopics::new(
        MAIN_TOPIC,
        image.topics().map(|topic| (&*topic.name, Uuid(topic.id.0), topic.partition_count())),
    )
}

/// A simulated client that sends the group and topic requests that one `GroupActor` of the group-member
/// workload generates, and passes the replies back to it.
#[derive(Debug)]
pub(crate) struct GroupWorkloadClient {
    pub(super) context: ClientContext,
    actor: GroupActor,
    topics: Option<WorkloadTopics>,
    refresh_at: SimTime,
    /// The cached group coordinator: its node and its partition of the offsets topic. Cleared when a request
    /// fails.
    coordinator: Option<(EndpointId, PartitionIndex)>,
    in_flight: Option<u64>,
    /// The time of the client's next action: the end of its pause, or the deadline of its in-flight request.
    wake_at: SimTime,
}

impl GroupWorkloadClient {
    pub(crate) const fn new(context: ClientContext, actor: GroupActor) -> Self {
        Self { context, actor, topics: None, refresh_at: 0, coordinator: None, in_flight: None, wake_at: 0 }
    }

    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        if env.now < self.wake_at {
            return;
        }
        if self.in_flight.take().is_some() {
            return self.complete_request(env, None);
        }
        if env.now >= self.refresh_at || self.topics.is_none() {
            self.refresh_at = env.now + METADATA_AGE_MAX;
            self.context.refresh_metadata(env);
        }
        let Some(topics) = &self.topics else { return self.wait(env, 100 * MILLI) };
        let now = env.true_clock().mono;
        let admin_request = match self.actor.next_request(&mut MemberContext {
            history: &mut env.oracle_state.memberships,
            topics,
            now,
        }) {
            None => {
                env.trace.record_key_event(
                    env.now,
                    format_args!("client {}", self.context.endpoint),
                    "dies permanently",
                );
                return self.wake_at = SimTime::MAX;
            }
            Some(MemberRequest::Group(group_id, request)) => return self.send(env, group_id, request),
            Some(MemberRequest::CreateTopics(request)) => AdminRequest::CreateTopics(request),
            Some(MemberRequest::CreatePartitions(request)) => AdminRequest::CreatePartitions(request),
            Some(MemberRequest::DeleteTopics(request)) => AdminRequest::DeleteTopics(request),
        };
        self.send_to_controller(env, &admin_request);
        self.complete_request(env, None);
    }

    fn wait(&mut self, env: &mut SimEnv, time: SimTime) {
        self.wake_at = env.now + time;
        self.context.set_timer(env, time);
    }

    /// Sends an administrative request to all nodes, so that it reaches the active controller. The nodes of
    /// this simulator do not forward requests to the controller.
    fn send_to_controller(&mut self, env: &mut SimEnv, request: &AdminRequest) {
        for node in 0..env.disks.len() {
            self.context.send_request(env, node as EndpointId, SimRequest::Admin(Box::new(request.clone())));
        }
    }

    fn send(&mut self, env: &mut SimEnv, group_id: &str, request: Box<GroupRequest>) {
        self.coordinator = self.coordinator.or_else(|| {
            let partition = OFFSETS.partition_for_key(self.context.image()?, group_id)?;
            Some((self.context.leader(partition)?.0, partition.partition))
        });
        let Some((node, coordinator)) = self.coordinator else { return self.complete_request(env, None) };
        env.trace.record_key_event(
            env.now,
            format_args!("client {}", self.context.endpoint),
            format_args!("{request:?}"),
        );
        let is_join = matches!(*request, GroupRequest::JoinGroup(..));
        self.in_flight =
            Some(self.context.send_request(env, node, SimRequest::Group { coordinator, request }));
        self.wait(env, REQUEST_TIMEOUT + if is_join { JOIN_EXTRA_TIMEOUT } else { 0 });
    }

    fn complete_request(&mut self, env: &mut SimEnv, reply: Option<GroupReply>) {
        env.trace.record_key_event(
            env.now,
            format_args!("client {}", self.context.endpoint),
            format_args!("{reply:?}"),
        );
        // A full node would create the missing internal topics of a streams topology itself, so the client does
        // it here.
        if let Some(GroupReply::StreamsHeartbeat(response)) = &reply
            && !response.missing_topics.is_empty()
        {
            let request =
                wire::CreateTopicsRequest { topics: response.missing_topics.clone(), ..Default::default() };
            self.send_to_controller(env, &AdminRequest::CreateTopics(request));
        }
        let (topics, now) = (
            self.topics.as_ref().expect("the topics were known when the request was sent"),
            env.true_clock().mono,
        );
        let code = self.actor.handle_reply(
            &mut MemberContext { history: &mut env.oracle_state.memberships, topics, now },
            reply,
        );
        if code.is_error() {
            self.coordinator = None;
            self.context.refresh_metadata(env);
        }
        if let Some((oracle, message)) = env.oracle_state.memberships.violation.take() {
            env.oracle_state.report_violation(oracle, message);
        }
        let (from, to) = self.actor.delay_range_ms();
        let pause = self.context.rng.within(from, to) * MILLI;
        self.wait(env, pause);
    }

    pub(crate) fn on_response(&mut self, env: &mut SimEnv, id: u64, response: SimResponse) {
        match response {
            SimResponse::Metadata(image)
                if self.context.image().is_none_or(|current| current.offset() < image.offset()) =>
            {
                self.topics = topics_of(&image);
                self.context.update_metadata(image);
            }
            SimResponse::Group(reply) if self.in_flight == Some(id) => {
                self.in_flight = None;
                self.complete_request(env, Some(*reply));
            }
            _ => {}
        }
    }
}
