//! Handles group requests on a simulated node, in place of the real node's request handlers. Adds the node's
//! metadata and settings to each request, and passes it to the group coordinator.

use super::cell::{SimPartitionCell, coordinate};
use super::process::SimProcess;
use crate::direct::env::{LocalTask, SimEnv};
use crate::direct::message::{ClientRequestId, SimResponse};
use highwater_core::config::{AssignedGroupConfig, ConfigMap};
use highwater_core::coordinator::group::assigned::{
    ConsumerHeartbeatReply, GroupEnvironment, PatternMatches,
};
use highwater_core::coordinator::group::{
    DeletedTopic, GroupCoordinator, GroupReply, GroupRequest, can_serve_offsets,
};
use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;
use highwater_core::ids::{PartitionIndex, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_protocol::messages::ConsumerGroupHeartbeatResponse;
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;

/// The metadata and cached settings that a process supplies to its group coordinators.
#[derive(Debug, Default)]
pub(crate) struct GroupRequestContext {
    /// The metadata image up to which topic deletions have been reported to the group coordinators.
    image: Arc<MetadataImage>,
    /// The cached metadata image and default group settings for requests of consumer groups and of streams
    /// groups, in that order. They are built on first use, and again after the metadata changes.
    environments: Option<[Arc<GroupEnvironment>; 2]>,
}

impl SimProcess {
    /// Forwards a client's request to the group coordinator on the given partition of `__consumer_offsets`.
    /// Rejects an OffsetFetch request with `NotCoordinator` while the broker's lease from the controller is not
    /// valid.
    pub(super) fn group_request(
        &mut self,
        env: &mut SimEnv,
        caller: ClientRequestId,
        partition: PartitionIndex,
        mut request: GroupRequest,
    ) {
        self.add_context(env, caller, &mut request);
        let may_serve = !matches!(request, GroupRequest::OffsetFetch(_))
            || can_serve_offsets(env.current_node.holds_lease);
        let heartbeat_for_retry = match &request {
            GroupRequest::ConsumerHeartbeat(context, heartbeat) => Some((context.clone(), heartbeat.clone())),
            _ => None,
        };
        let on_reply = move |env: &mut SimEnv, reply: GroupReply| match (reply, heartbeat_for_retry) {
            // The coordinator does not evaluate regular expressions. The node finds the matching topics and
            // resubmits the heartbeat.
            (
                GroupReply::ConsumerHeartbeat(ConsumerHeartbeatReply::MatchPattern(pattern)),
                Some((mut context, heartbeat)),
            ) => {
                let Ok(matches) = PatternMatches::find(pattern, &context.environment.image, |_| true) else {
                    let error_code = ErrorCode::InvalidRegularExpression;
                    let rejection = ConsumerGroupHeartbeatResponse { error_code, ..Default::default() };
                    let reply = GroupReply::ConsumerHeartbeat(ConsumerHeartbeatReply::Response(rejection));
                    return env.respond(caller, SimResponse::Group(Box::new(reply)));
                };
                context.matches = Some(matches);
                let request = Box::new(GroupRequest::ConsumerHeartbeat(context, heartbeat));
                env.local_tasks.push_back(LocalTask::PatternMatched {
                    caller,
                    coordinator: partition,
                    request,
                });
            }
            (reply, _) => env.respond(caller, SimResponse::Group(Box::new(reply))),
        };
        let cell = self.group_cell(partition).filter(|_| may_serve);
        coordinate::<GroupCoordinator>(env, cell, request, on_reply);
    }

    fn add_context(&mut self, env: &SimEnv, (client, _): ClientRequestId, request: &mut GroupRequest) {
        let (image, config) = (self.meta.image(), &self.meta.disk.config);
        let cached = &mut self.groups.environments;
        cached.take_if(|[consumers, _]| consumers.image.offset() != image.offset());
        let mut environments = || {
            let resolve = || {
                let layers = image.layers(env.current_node.broker(), &config.settings);
                [AssignedGroupConfig::for_consumer_group, AssignedGroupConfig::for_streams_group].map(
                    |build_config| {
                        Arc::new(GroupEnvironment {
                            image: image.clone(),
                            config: build_config(&layers, &ConfigMap::new()),
                        })
                    },
                )
            };
            cached.get_or_insert_with(resolve).clone()
        };
        match request {
            GroupRequest::JoinGroup(context, _) => context.environment = Some(environments()[0].clone()),
            GroupRequest::ConsumerHeartbeat(context, _) => {
                context.environment = environments()[0].clone();
                context.client_host = format!("/{client}");
            }
            GroupRequest::StreamsHeartbeat(context, _) => {
                context.environment = environments()[1].clone();
                context.client_host = format!("/{client}");
            }
            GroupRequest::ShareHeartbeat(context, heartbeat) => {
                let group = image.share_group_config(
                    env.current_node.broker(),
                    &config.settings,
                    &heartbeat.group_id,
                );
                context.heartbeat_interval_ms = group.heartbeat_interval_ms;
                context.session_timeout = group.session_timeout;
                context.members_max = config.broker.share.members_max.unsigned_abs() as usize;
                context.image = image.clone();
                context.client_host = format!("/{client}");
            }
            GroupRequest::DescribeGroups(_, request_image, _)
            | GroupRequest::ConsumerDescribe(request_image, _)
            | GroupRequest::Heartbeat(request_image, _) => {
                *request_image = image.clone();
            }
            _ => {}
        }
    }

    fn group_cell(&mut self, partition: PartitionIndex) -> Option<&mut SimPartitionCell> {
        let topic_id = self.meta.image().topic(OFFSETS_TOPIC)?.id;
        self.partitions.cells.get_mut(&TopicPartition { topic_id, partition })
    }

    /// Notifies the node's group coordinators of the topics that were deleted between the previous metadata
    /// image and `image` (OF-06).
    pub(super) fn forget_deleted_topics(&mut self, env: &mut SimEnv, image: &Arc<MetadataImage>) {
        let before = std::mem::replace(&mut self.groups.image, image.clone());
        let removed = before.topics().filter(|topic| image.topic_by_id(topic.id).is_none());
        let deleted: Vec<_> = removed
            .map(|topic| DeletedTopic { name: topic.name.to_string(), topic_id: Uuid(topic.id.0) })
            .collect();
        if deleted.is_empty() {
            return;
        }
        for index in 0..image.topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partition_count()) {
            let cell = self.group_cell(PartitionIndex(index));
            coordinate::<GroupCoordinator>(
                env,
                cell,
                GroupRequest::TopicsDeleted(deleted.clone()),
                |_, _| {},
            );
        }
    }
}
