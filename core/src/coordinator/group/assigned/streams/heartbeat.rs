//! Plans StreamsGroupHeartbeat requests (KIP-1071).

use highwater_protocol::messages::{
    CreatableTopic, StreamsEndpoint, StreamsEndpointPartitions, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, StreamsStatus, StreamsTaskOffset, StreamsTopicPartitions, StreamsTopology,
};
use highwater_protocol::{ErrorCode, Message};

use super::super::membership::{JOIN_EPOCH, MemberHeartbeat};
use super::super::records::{AssignedGroupKind, MemberProfile, PartitionOrTask, RecordKey, TaskRole};
use super::super::{ApiError, AssignedGroup, AssignedMember, HeartbeatContext, UnitSet, invalid_request};
use super::{ChangelogProgress, StreamsApplication, topology};
use crate::coordinator::group::{GroupPlanner, GroupReply, GroupTable};
use crate::ids::Token;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// The coordinator's reply to a StreamsGroupHeartbeat request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeatReply {
    /// The response to send to the member.
    pub response: StreamsGroupHeartbeatResponse,
    /// The streams application's missing changelog and repartition topics, which the broker must create with
    /// the member's permissions.
    pub missing_topics: Vec<CreatableTopic>,
}

impl StreamsHeartbeatReply {
    pub(in crate::coordinator::group) fn rejection(
        error_code: ErrorCode,
        error_message: Option<String>,
    ) -> Self {
        Self {
            response: StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() },
            missing_topics: Vec::new(),
        }
    }
}

impl GroupPlanner<'_> {
    /// Applies a StreamsGroupHeartbeat request, with which a member joins, renews its session or leaves.
    /// Replies with the member's epoch, any new tasks, and the internal topics that the broker must create.
    pub(in crate::coordinator::group) fn streams_heartbeat(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        context: &HeartbeatContext,
        request: &StreamsGroupHeartbeatRequest,
    ) {
        let heartbeat = MemberHeartbeat {
            context,
            group_id: &request.group_id,
            member_id: &request.member_id,
            epoch: request.member_epoch,
            instance_id: request.instance_id.as_deref(),
            rack: request.rack_id.as_deref(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
        };
        let reply = self
            .apply_streams_heartbeat(groups, &heartbeat, request)
            .unwrap_or_else(|(code, message)| StreamsHeartbeatReply::rejection(code, Some(message)));
        self.plan.reply_after_commit(token, GroupReply::StreamsHeartbeat(reply));
    }

    fn apply_streams_heartbeat(
        &mut self,
        groups: &mut GroupTable,
        heartbeat: &MemberHeartbeat<'_>,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsHeartbeatReply, ApiError> {
        let topology = validate_request(heartbeat, request)?;
        let group = self.group_for_heartbeat(groups, AssignedGroupKind::Streams, heartbeat)?;
        if let Some(topology) = topology {
            self.set_or_check_topology(group, heartbeat, topology)?;
        }
        let owned = group.application.owned_tasks(request);
        match heartbeat.epoch {
            ..JOIN_EPOCH => self.handle_leave_heartbeat(group, heartbeat)?,
            _ => self.accept_heartbeat(
                group,
                heartbeat,
                with_streams_fields(heartbeat.merged_profile(group), request),
                owned.as_ref(),
            )?,
        }
        if request.shutdown_application {
            group.application.shutdown_requester.get_or_insert_with(|| heartbeat.context.client_id.clone());
        }
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: heartbeat.member_id.to_owned(),
            member_epoch: heartbeat.epoch,
            status: Some(Vec::new()),
            ..Default::default()
        };
        if heartbeat.epoch < JOIN_EPOCH {
            return Ok(StreamsHeartbeatReply { response, missing_topics: Vec::new() });
        }
        group.update_progress(self.now.mono, heartbeat, request);
        if self.reconcile(group, heartbeat.member_id, heartbeat.epoch, owned.as_ref())
            || heartbeat.epoch == JOIN_EPOCH
        {
            let tasks = |role| {
                Some(
                    group
                        .application
                        .task_ids(group.members[heartbeat.member_id].current.assigned.keys(), role),
                )
            };
            [response.active_tasks, response.standby_tasks, response.warmup_tasks] =
                [TaskRole::Active, TaskRole::Standby, TaskRole::Warmup].map(tasks);
        }
        // The change counter restarts after a failover, so the coordinator's epoch forms the upper bits.
        response.endpoint_information_epoch =
            (self.plan.epoch().0 << 20).wrapping_add(group.application.change_count) & i32::MAX;
        if heartbeat.epoch == JOIN_EPOCH
            || response.endpoint_information_epoch != request.endpoint_information_epoch
        {
            response.partitions_by_user_endpoint = Some(group.endpoints());
        }
        let config = &heartbeat.context.environment.config;
        response.member_epoch = group.members[heartbeat.member_id].current.epoch;
        response.heartbeat_interval_ms = group.heartbeat_interval_ms(heartbeat);
        response.acceptable_recovery_lag = config.recovery_lag_max;
        response.task_offset_interval_ms = config.task_offset_interval_ms;
        response.status = Some(self.statuses(&group.application));
        Ok(StreamsHeartbeatReply {
            response,
            missing_topics: group.application.layout.missing_topics.clone(),
        })
    }

    /// Stores and logs the topology of the first member of an empty group. Rejects a later member whose
    /// topology differs.
    fn set_or_check_topology(
        &mut self,
        group: &mut AssignedGroup,
        heartbeat: &MemberHeartbeat<'_>,
        topology: StreamsTopology,
    ) -> Result<(), ApiError> {
        if group.is_empty() {
            let Ok(bytes) = topology.to_versioned_bytes(0) else {
                return invalid_request("A name in the topology is too long.");
            };
            let record = self.check_record_size(RecordKey::Topology.record(&group.id, &bytes.to_vec()))?;
            self.plan.append(record);
            let initial_delay_end =
                self.now.mono + heartbeat.context.environment.config.initial_rebalance_delay;
            group.application =
                StreamsApplication { topology, initial_delay_end, ..StreamsApplication::default() };
            group.target.not_before = initial_delay_end;
        } else if group.application.topology != topology {
            let message =
                "The group's members run another topology. Stop them all before you start this one.";
            return Err((ErrorCode::StreamsInvalidTopologyEpoch, message.to_owned()));
        }
        Ok(())
    }

    fn statuses(&self, application: &StreamsApplication) -> Vec<StreamsStatus> {
        let shutdown = application.shutdown_requester.as_ref().map(|requester| {
            (StreamsStatus::SHUTDOWN_APPLICATION, format!("{requester} has asked all members to stop."))
        });
        let delayed = (self.now.mono < application.initial_delay_end)
            .then(|| (StreamsStatus::ASSIGNMENT_DELAYED, "The new group waits for more members.".to_owned()));
        let group_statuses = shutdown
            .into_iter()
            .chain(delayed)
            .map(|(status_code, status_detail)| StreamsStatus { status_code, status_detail });
        group_statuses.chain(application.not_ready_status().cloned()).collect()
    }
}

impl StreamsApplication {
    /// Returns the active, standby and warm-up tasks that the member reports, or `None` if the request omits
    /// any of the three lists. Skips tasks of unknown subtopologies.
    fn owned_tasks(&self, request: &StreamsGroupHeartbeatRequest) -> Option<UnitSet> {
        let mut owned = UnitSet::new();
        for (role, tasks) in [
            (TaskRole::Active, &request.active_tasks),
            (TaskRole::Standby, &request.standby_tasks),
            (TaskRole::Warmup, &request.warmup_tasks),
        ] {
            for ids in tasks.as_ref()? {
                let Some(source) = self.source_of(&ids.subtopology_id) else { continue };
                owned.extend(ids.partitions.iter().map(|index| PartitionOrTask {
                    source,
                    partition: *index,
                    role,
                }));
            }
        }
        Some(owned)
    }
}

impl AssignedGroup {
    /// Stores the changelog offsets from a heartbeat, and marks the target assignment as out of date if a task
    /// may now move to the member. That is the case when one of the member's standby or warm-up copies has
    /// caught up. It is also the case when a member with such a copy misses the deadline for its first report
    /// of offsets, because the group then stops waiting for it.
    fn update_progress(
        &mut self,
        now: Instant,
        heartbeat: &MemberHeartbeat<'_>,
        request: &StreamsGroupHeartbeatRequest,
    ) {
        let task = |entry: &StreamsTaskOffset| {
            Some((
                PartitionOrTask::active(self.application.source_of(&entry.subtopology_id)?, entry.partition),
                entry.offset,
            ))
        };
        let [offsets, ends] = [&request.task_offsets, &request.task_end_offsets]
            .map(|list| list.as_ref().map(|list| list.iter().filter_map(task).collect()));
        let lag_max = heartbeat.context.environment.config.recovery_lag_max;
        let warm_tasks = |member: &AssignedMember| -> UnitSet {
            let copies = member.target.iter().filter(|unit| unit.role != TaskRole::Active);
            copies
                .map(|unit| unit.with_role(TaskRole::Active))
                .filter(|task| member.progress.is_warm(*task, lag_max))
                .collect()
        };
        let member = self.member_mut(heartbeat.member_id);
        if heartbeat.epoch == JOIN_EPOCH {
            // The offsets that a static member's predecessor reported do not apply to the new process.
            member.progress = ChangelogProgress::default();
        }
        let warm_before = if member.progress.offsets.is_none() && offsets.is_some() {
            UnitSet::new()
        } else {
            warm_tasks(member)
        };
        member.progress.offsets = offsets.or(member.progress.offsets.take());
        if let Some(ends) = ends {
            member.progress.end_offsets = ends;
        }
        let has_no_new_warm_task = warm_tasks(member).is_subset(&warm_before);
        let is_overdue = member.progress.check_overdue(now, &heartbeat.context.environment.config);
        let stops_waiting = is_overdue && !warm_tasks(member).is_empty();
        self.target.is_current &= has_no_new_warm_task && !stops_waiting;
    }

    /// Returns the active and standby partitions of each user endpoint, which clients use to route interactive
    /// queries.
    fn endpoints(&self) -> Vec<StreamsEndpointPartitions> {
        let mut tasks = SortedMap::<_, [UnitSet; 2]>::new();
        for member in self.members.values() {
            let Some(endpoint) = &member.profile.endpoint else { continue };
            let endpoint_tasks = tasks.entry(endpoint).or_default();
            for unit in member.current.assigned.keys() {
                endpoint_tasks[usize::from(unit.role != TaskRole::Active)]
                    .insert(unit.with_role(TaskRole::Active));
            }
        }
        let image = self.last_image();
        let partitions = |tasks: UnitSet| {
            self.to_topic_partitions(&image, &tasks)
                .into_iter()
                .map(|topic| StreamsTopicPartitions { topic: topic.topic_name, partitions: topic.partitions })
                .collect()
        };
        let endpoints =
            tasks.into_iter().map(|((host, port), [active, standby])| StreamsEndpointPartitions {
                user_endpoint: StreamsEndpoint { host: host.clone(), port: *port },
                active_partitions: partitions(active),
                standby_partitions: partitions(standby),
            });
        endpoints.collect()
    }
}

fn with_streams_fields(profile: MemberProfile, request: &StreamsGroupHeartbeatRequest) -> MemberProfile {
    MemberProfile {
        process_id: request
            .process_id
            .clone()
            .or(profile.process_id)
            .or_else(|| Some(request.member_id.clone())),
        endpoint: request
            .user_endpoint
            .as_ref()
            .map(|entry| (entry.host.clone(), entry.port))
            .or(profile.endpoint),
        tags: request.client_tags.as_ref().map_or(profile.tags, |tags| {
            tags.iter().map(|entry| (entry.key.clone(), entry.value.clone())).collect()
        }),
        ..profile
    }
}

/// Validates a streams heartbeat. Returns the normalized topology if the member is joining, and `None`
/// otherwise.
fn validate_request(
    heartbeat: &MemberHeartbeat<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Option<StreamsTopology>, ApiError> {
    heartbeat.validate()?;
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    if heartbeat.epoch == JOIN_EPOCH && !lists.iter().all(|tasks| tasks.as_ref().is_some_and(Vec::is_empty)) {
        return invalid_request("A member that joins needs empty lists of tasks.");
    }
    if request.topology.is_some() != (heartbeat.epoch == JOIN_EPOCH) {
        return invalid_request("A member sends its topology when it joins, and only then.");
    }
    request
        .topology
        .clone()
        .map(topology::normalize)
        .transpose()
        .map_err(|message| (ErrorCode::StreamsInvalidTopology, message))
}
