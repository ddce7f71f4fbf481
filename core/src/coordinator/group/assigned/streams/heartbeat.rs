//! Plans StreamsGroupHeartbeat requests (KIP-1071).

use highwater_protocol::messages::{
    CreatableTopic, StreamsEndpoint, StreamsEndpointPartitions, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, StreamsStatus, StreamsTaskOffset, StreamsTopicPartitions, StreamsTopology,
};
use highwater_protocol::{ErrorCode, Message};

use super::super::membership::{Beat, JOINS};
use super::super::records::{Kind, PartitionOrTask, Profile, RecordKey, Role};
use super::super::{ApiError, AssignedGroup, HeartbeatContext, Member, Partitions, invalid};
use super::{Application, Progress, topology};
use crate::coordinator::group::{GroupPlanner, GroupReply, Groups};
use crate::ids::Token;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// The coordinator's reply to a StreamsGroupHeartbeat request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsAnswer {
    /// The response to send to the member.
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics that the broker must create, using the member's permissions.
    pub missing: Vec<CreatableTopic>,
}

impl StreamsAnswer {
    pub(in crate::coordinator::group) fn refusal(
        error_code: ErrorCode,
        error_message: Option<String>,
    ) -> Self {
        Self {
            response: StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() },
            missing: Vec::new(),
        }
    }
}

impl GroupPlanner<'_> {
    /// Plans a StreamsGroupHeartbeat request.
    pub(in crate::coordinator::group) fn streams_heartbeat(
        &mut self,
        groups: &mut Groups,
        token: Token,
        context: &HeartbeatContext,
        request: &StreamsGroupHeartbeatRequest,
    ) {
        let beat = Beat {
            context,
            group_id: &request.group_id,
            member_id: &request.member_id,
            epoch: request.member_epoch,
            instance_id: request.instance_id.as_deref(),
            rack: request.rack_id.as_deref(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
        };
        let answer = self
            .streams_beat(groups, &beat, request)
            .unwrap_or_else(|(code, why)| StreamsAnswer::refusal(code, Some(why)));
        self.plan.reply_committed(token, GroupReply::StreamsHeartbeat(answer));
    }

    fn streams_beat(
        &mut self,
        groups: &mut Groups,
        beat: &Beat<'_>,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsAnswer, ApiError> {
        let topology = check(beat, request)?;
        let group = self.group_for(groups, Kind::Streams, beat)?;
        if let Some(topology) = topology {
            self.take_topology(group, beat, topology)?;
        }
        let owned = group.application.owned(request);
        match beat.epoch {
            ..JOINS => self.depart(group, beat)?,
            _ => self.receive(group, beat, described(beat.profile(group), request), owned.as_ref())?,
        }
        if request.shutdown_application {
            group.application.stopped_by.get_or_insert_with(|| beat.context.client_id.clone());
        }
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: beat.member_id.to_owned(),
            member_epoch: beat.epoch,
            status: Some(Vec::new()),
            ..Default::default()
        };
        if beat.epoch < JOINS {
            return Ok(StreamsAnswer { response, missing: Vec::new() });
        }
        group.take_progress(self.now.mono, beat, request);
        if self.reconcile(group, beat.member_id, beat.epoch, owned.as_ref()) || beat.epoch == JOINS {
            let tasks = |role| {
                Some(group.application.task_ids(group.members[beat.member_id].current.assigned.keys(), role))
            };
            [response.active_tasks, response.standby_tasks, response.warmup_tasks] =
                [Role::Active, Role::Standby, Role::Warmup].map(tasks);
        }
        // The change counter restarts after a failover, so the coordinator's epoch forms the upper bits.
        response.endpoint_information_epoch =
            (self.plan.epoch().0 << 20).wrapping_add(group.application.changes) & i32::MAX;
        if beat.epoch == JOINS || response.endpoint_information_epoch != request.endpoint_information_epoch {
            response.partitions_by_user_endpoint = Some(group.endpoints());
        }
        let config = &beat.context.environment.config;
        response.member_epoch = group.members[beat.member_id].current.epoch;
        response.heartbeat_interval_ms = group.heartbeat_interval_ms(beat);
        response.acceptable_recovery_lag = config.recovery_lag_max;
        response.task_offset_interval_ms = config.task_offset_interval_ms;
        response.status = Some(self.statuses(&group.application));
        Ok(StreamsAnswer { response, missing: group.application.layout.missing.clone() })
    }

    /// Stores and logs the topology of the first member of an empty group. Rejects a later member whose
    /// topology differs.
    fn take_topology(
        &mut self,
        group: &mut AssignedGroup,
        beat: &Beat<'_>,
        topology: StreamsTopology,
    ) -> Result<(), ApiError> {
        if group.is_empty() {
            let Ok(bytes) = topology.to_versioned_bytes(0) else {
                return invalid("A name in the topology is too long.");
            };
            let record = self.fitting(RecordKey::Topology.record(&group.id, &bytes.to_vec()))?;
            self.plan.append(record);
            let gathers_until = self.now.mono + beat.context.environment.config.initial_delay;
            group.application = Application { topology, gathers_until, ..Application::default() };
            group.target.not_before = gathers_until;
        } else if group.application.topology != topology {
            let why = "The group's members run another topology. Stop them all before you start this one.";
            return Err((ErrorCode::StreamsInvalidTopologyEpoch, why.to_owned()));
        }
        Ok(())
    }

    fn statuses(&self, application: &Application) -> Vec<StreamsStatus> {
        let stop = application.stopped_by.as_ref().map(|who| {
            (StreamsStatus::SHUTDOWN_APPLICATION, format!("{who} has asked all members to stop."))
        });
        let gathers = (self.now.mono < application.gathers_until)
            .then(|| (StreamsStatus::ASSIGNMENT_DELAYED, "The new group waits for more members.".to_owned()));
        let own = stop
            .into_iter()
            .chain(gathers)
            .map(|(status_code, status_detail)| StreamsStatus { status_code, status_detail });
        own.chain(application.obstacle().cloned()).collect()
    }
}

impl Application {
    /// Returns the tasks that the member reports in all three roles, or `None` if the request omits any of the
    /// lists.
    fn owned(&self, request: &StreamsGroupHeartbeatRequest) -> Option<Partitions> {
        let mut owned = Partitions::new();
        for (role, tasks) in [
            (Role::Active, &request.active_tasks),
            (Role::Standby, &request.standby_tasks),
            (Role::Warmup, &request.warmup_tasks),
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
    /// Stores the changelog offsets from a heartbeat. Invalidates the target assignment if one of the member's
    /// copies has caught up, or if the group stops waiting for the member's first report.
    fn take_progress(&mut self, now: Instant, beat: &Beat<'_>, request: &StreamsGroupHeartbeatRequest) {
        let task = |it: &StreamsTaskOffset| {
            Some((
                PartitionOrTask::active(self.application.source_of(&it.subtopology_id)?, it.partition),
                it.offset,
            ))
        };
        let [offsets, ends] = [&request.task_offsets, &request.task_end_offsets]
            .map(|list| list.as_ref().map(|list| list.iter().filter_map(task).collect()));
        let lag_max = beat.context.environment.config.recovery_lag_max;
        let warm = |member: &Member| -> Partitions {
            let copies = member.target.iter().filter(|unit| unit.role != Role::Active);
            copies
                .map(|unit| unit.with(Role::Active))
                .filter(|task| member.progress.is_warm(*task, lag_max))
                .collect()
        };
        let member = self.member_mut(beat.member_id);
        if beat.epoch == JOINS {
            // The offsets that a static member's predecessor reported do not apply to the new process.
            member.progress = Progress::default();
        }
        let before = if member.progress.offsets.is_none() && offsets.is_some() {
            Partitions::new()
        } else {
            warm(member)
        };
        member.progress.offsets = offsets.or(member.progress.offsets.take());
        if let Some(ends) = ends {
            member.progress.ends = ends;
        }
        let is_no_warmer = warm(member).is_subset(&before);
        let is_overdue = member.progress.becomes_overdue(now, &beat.context.environment.config);
        let ends_a_wait = is_overdue && !warm(member).is_empty();
        self.target.is_current &= is_no_warmer && !ends_a_wait;
    }

    /// Returns the active and standby partitions of each user endpoint, which clients use to route interactive
    /// queries.
    fn endpoints(&self) -> Vec<StreamsEndpointPartitions> {
        let mut tasks = SortedMap::<_, [Partitions; 2]>::new();
        for member in self.members.values() {
            let Some(endpoint) = &member.profile.endpoint else { continue };
            let of_endpoint = tasks.entry(endpoint).or_default();
            for unit in member.current.assigned.keys() {
                of_endpoint[usize::from(unit.role != Role::Active)].insert(unit.with(Role::Active));
            }
        }
        let image = self.last_image();
        let partitions = |tasks: Partitions| {
            self.named(&image, &tasks)
                .into_iter()
                .map(|it| StreamsTopicPartitions { topic: it.topic_name, partitions: it.partitions })
                .collect()
        };
        let each = tasks.into_iter().map(|((host, port), [active, standby])| StreamsEndpointPartitions {
            user_endpoint: StreamsEndpoint { host: host.clone(), port: *port },
            active_partitions: partitions(active),
            standby_partitions: partitions(standby),
        });
        each.collect()
    }
}

fn described(known: Profile, request: &StreamsGroupHeartbeatRequest) -> Profile {
    Profile {
        process_id: request
            .process_id
            .clone()
            .or(known.process_id)
            .or_else(|| Some(request.member_id.clone())),
        endpoint: request.user_endpoint.as_ref().map(|it| (it.host.clone(), it.port)).or(known.endpoint),
        tags: request
            .client_tags
            .as_ref()
            .map_or(known.tags, |tags| tags.iter().map(|it| (it.key.clone(), it.value.clone())).collect()),
        ..known
    }
}

/// Validates a streams heartbeat. Returns the normalized topology if the member is joining, and `None`
/// otherwise.
fn check(
    beat: &Beat<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Option<StreamsTopology>, ApiError> {
    beat.check()?;
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    if beat.epoch == JOINS && !lists.iter().all(|tasks| tasks.as_ref().is_some_and(Vec::is_empty)) {
        return invalid("A member that joins needs empty lists of tasks.");
    }
    if request.topology.is_some() != (beat.epoch == JOINS) {
        return invalid("A member sends its topology when it joins, and only then.");
    }
    request
        .topology
        .clone()
        .map(topology::normalized)
        .transpose()
        .map_err(|why| (ErrorCode::StreamsInvalidTopology, why))
}
