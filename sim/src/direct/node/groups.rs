//! Handles group requests on a simulated node, in place of the real node's request handlers. Adds the node's
//! metadata and settings to each request, and passes it to the group coordinator.

use super::cell::{Cell, coordinate};
use super::process::Process;
use crate::direct::env::{Env, Local};
use crate::direct::message::{Caller, Response};
use highwater_core::config::{AssignedGroupConfig, ConfigMap};
use highwater_core::coordinator::group::assigned::{ConsumerAnswer, Environment, Matches};
use highwater_core::coordinator::group::{
    DeletedTopic, GroupCoordinator, GroupReply, GroupRequest, may_tell_offsets,
};
use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;
use highwater_core::ids::{PartitionIndex, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_protocol::messages::ConsumerGroupHeartbeatResponse;
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;

/// The metadata and cached settings that a process supplies to its group coordinators.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    /// The metadata image up to which topic deletions have been reported to the group coordinators.
    image: Arc<MetadataImage>,
    /// The cached environments of consumer groups and streams groups, in that order. They are built on first
    /// use, and again after the metadata changes.
    environments: Option<[Arc<Environment>; 2]>,
}

impl Process {
    /// Forwards a client's request to the group coordinator on the given partition of `__consumer_offsets`.
    pub(super) fn group_request(
        &mut self,
        env: &mut Env,
        caller: Caller,
        at: PartitionIndex,
        mut request: GroupRequest,
    ) {
        self.add_context(env, caller, &mut request);
        let may_tell =
            !matches!(request, GroupRequest::OffsetFetch(_)) || may_tell_offsets(env.here.holds_lease);
        let again = match &request {
            GroupRequest::ConsumerHeartbeat(context, beat) => Some((context.clone(), beat.clone())),
            _ => None,
        };
        let then = move |env: &mut Env, reply: GroupReply| match (reply, again) {
            // The coordinator does not evaluate regular expressions. The node finds the matching topics and
            // resubmits the heartbeat.
            (GroupReply::ConsumerHeartbeat(ConsumerAnswer::Match(pattern)), Some((mut context, beat))) => {
                let Ok(matches) = Matches::find(pattern, &context.environment.image, |_| true) else {
                    let error_code = ErrorCode::InvalidRegularExpression;
                    let refusal = ConsumerGroupHeartbeatResponse { error_code, ..Default::default() };
                    let reply = GroupReply::ConsumerHeartbeat(ConsumerAnswer::Response(refusal));
                    return env.respond(caller, Response::Group(Box::new(reply)));
                };
                context.matches = Some(matches);
                let request = Box::new(GroupRequest::ConsumerHeartbeat(context, beat));
                env.local.push_back(Local::Matched { caller, at, request });
            }
            (reply, _) => env.respond(caller, Response::Group(Box::new(reply))),
        };
        let cell = self.group_cell(at).filter(|_| may_tell);
        coordinate::<GroupCoordinator>(env, cell, request, then);
    }

    fn add_context(&mut self, env: &Env, (client, _): Caller, request: &mut GroupRequest) {
        let (image, config) = (self.meta.image(), &self.meta.disk.config);
        let known = &mut self.groups.environments;
        known.take_if(|[consumers, _]| consumers.image.offset() != image.offset());
        let mut environments = || {
            let resolve = || {
                let layers = image.layers(env.here.broker(), &config.settings);
                [AssignedGroupConfig::of_consumers, AssignedGroupConfig::of_streams].map(|of| {
                    Arc::new(Environment { image: image.clone(), config: of(&layers, &ConfigMap::new()) })
                })
            };
            known.get_or_insert_with(resolve).clone()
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
            GroupRequest::ShareHeartbeat(context, beat) => {
                let group = image.share_group_config(env.here.broker(), &config.settings, &beat.group_id);
                context.heartbeat_interval_ms = group.heartbeat_interval_ms;
                context.session_timeout = group.session_timeout;
                context.members_max = config.broker.share.members_max.unsigned_abs() as usize;
                context.image = image.clone();
                context.client_host = format!("/{client}");
            }
            GroupRequest::DescribeGroups(_, asked, _)
            | GroupRequest::ConsumerDescribe(asked, _)
            | GroupRequest::Heartbeat(asked, _) => {
                *asked = image.clone();
            }
            _ => {}
        }
    }

    fn group_cell(&mut self, partition: PartitionIndex) -> Option<&mut Cell> {
        let topic_id = self.meta.image().topic(OFFSETS_TOPIC)?.id;
        self.partitions.cells.get_mut(&TopicPartition { topic_id, partition })
    }

    /// Notifies the node's group coordinators of the topics that were deleted between the previous metadata
    /// image and `image` (OF-06).
    pub(super) fn forget_deleted_topics(&mut self, env: &mut Env, image: &Arc<MetadataImage>) {
        let before = std::mem::replace(&mut self.groups.image, image.clone());
        let gone = before.topics().filter(|topic| image.topic_by_id(topic.id).is_none());
        let deleted: Vec<_> = gone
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
