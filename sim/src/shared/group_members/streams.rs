//! A simulated thread of a Kafka Streams application (KIP-1071). It runs tasks, restores their state from the
//! changelog, and reports its restore progress.

use std::time::Duration;

use highwater_core::coordinator::group::assigned::HeartbeatContext;
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_protocol::{ErrorCode, messages as wire};

use super::heartbeats::LastSent;
use super::member::{MembershipUpdate, MembershipView};
use super::tasks::{
    MemberTask, MemberTasks, TRANSIENT_TOPIC, TaskRole, TaskSource, WorkloadTopics, by_source,
};
use super::{MemberContext, NO_REPLY, REBALANCE_TIMEOUT_MS};
use crate::shared::rng::Rng;

const REPARTITION_TOPIC: &str = "copier-repartition";
const CHANGELOG_TOPIC: &str = "copier-changelog";
/// The internal topics that the broker creates for a topology.
pub(super) const INTERNAL_TOPICS: [&str; 2] = [REPARTITION_TOPIC, CHANGELOG_TOPIC];

/// The partition count of the repartition and changelog topics of the Streams topology
/// [`AppTopology::Counting`].
const COUNTING_PARTITIONS: i32 = 3;
/// The simulated end offset of every changelog partition. It far exceeds `acceptable.recovery.lag`.
const CHANGELOG_END: i64 = 1000;
const ROLES: [TaskRole; 3] = [TaskRole::Active, TaskRole::Standby, TaskRole::Warmup];

/// The topology of a simulated Kafka Streams application. Subtopology 0 reads the topic that producers write to
/// (the main topic) and is stateless. Subtopology 1, if present, is stateful.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum AppTopology {
    /// A Streams topology with a stateless subtopology, and a stateful one that reads a repartition topic with
    /// a fixed partition count.
    #[default]
    Counting,
    /// A Streams topology whose internal topics get the partition count of its input topic. No task can run
    /// once the input topic has gained partitions.
    Joining,
    /// A Streams topology with a single, stateless subtopology.
    Filtering,
    /// A Streams topology with a single subtopology, which joins the producers' topic with a topic that may be
    /// missing or have a different partition count.
    Merging,
}

impl AppTopology {
    pub(super) fn to_wire(self, topics: &WorkloadTopics) -> wire::StreamsTopology {
        let mut first = wire::StreamsSubtopology {
            subtopology_id: "0".to_owned(),
            source_topics: vec![topics.main.clone()],
            ..Default::default()
        };
        if self == Self::Merging {
            first.source_topics.push(TRANSIENT_TOPIC.to_owned());
            first.copartition_groups =
                vec![wire::StreamsCopartitionGroup { source_topics: vec![0, 1], ..Default::default() }];
        }
        if matches!(self, Self::Filtering | Self::Merging) {
            return wire::StreamsTopology { epoch: 0, subtopologies: vec![first] };
        }
        first.repartition_sink_topics = vec![REPARTITION_TOPIC.to_owned()];
        let internal = |name: &str, partitions, policy: &str| wire::StreamsTopicInfo {
            name: name.to_owned(),
            partitions,
            topic_configs: vec![wire::StreamsKeyValue { key: "cleanup.policy".into(), value: policy.into() }],
            ..Default::default()
        };
        let fixed_partitions = if self == Self::Counting { COUNTING_PARTITIONS } else { 0 };
        let joined =
            wire::StreamsCopartitionGroup { repartition_source_topics: vec![0], ..Default::default() };
        let second = wire::StreamsSubtopology {
            subtopology_id: "1".to_owned(),
            repartition_source_topics: vec![internal(REPARTITION_TOPIC, fixed_partitions, "delete")],
            state_changelog_topics: vec![internal(CHANGELOG_TOPIC, 0, "compact")],
            copartition_groups: Vec::from_iter((self == Self::Joining).then_some(joined)),
            ..Default::default()
        };
        wire::StreamsTopology { epoch: 1, subtopologies: vec![second, first] }
    }

    /// Returns the tasks that must be running at the end of the run, and whether each is stateful. Returns no
    /// tasks if an internal topic has the wrong partition count. Valid only for topologies with two
    /// subtopologies.
    pub(super) fn tasks(self, topics: &WorkloadTopics) -> Vec<(MemberTask, bool)> {
        let main = topics.partitions(&topics.main);
        let stateful = if self == Self::Counting { COUNTING_PARTITIONS } else { main };
        // No task can run if an internal topic has the wrong partition count. A missing internal topic is fine,
        // because the broker creates it.
        if INTERNAL_TOPICS.iter().any(|name| ![0, stateful].contains(&topics.partitions(name))) {
            return Vec::new();
        }
        let first =
            (0..main).map(|partition| (MemberTask::active(TaskSource::Subtopology(0), partition), false));
        let second =
            (0..stateful).map(|partition| (MemberTask::active(TaskSource::Subtopology(1), partition), true));
        first.chain(second).collect()
    }
}

/// The values last sent in the optional fields of a streams group heartbeat.
#[derive(Debug, Default)]
struct SentStreamsFields {
    /// Tracks whether the fields that never change, such as the topology and process id, were sent.
    settings: LastSent<()>,
    owned: LastSent<MemberTasks>,
    offsets: LastSent<Vec<(i32, i64)>>,
}

/// The protocol state of a simulated member of a streams group.
#[derive(Debug)]
pub(super) struct StreamsClient {
    topology: AppTopology,
    pub(super) process_id: String,
    pub(super) endpoint: Option<wire::StreamsEndpoint>,
    pub(super) tags: Vec<wire::StreamsKeyValue>,
    /// Whether the member reports its restore progress. Older clients do not, and therefore receive no warm-up
    /// tasks.
    should_report_offsets: bool,
    /// Whether the member may request a shutdown of the entire application when it leaves.
    may_request_shutdown: bool,
    /// The time at which the member finishes restoring each stateful task, by partition.
    restored_at: SortedMap<i32, Instant>,
    endpoints_epoch: i32,
    sent: SentStreamsFields,
}

impl StreamsClient {
    pub(super) fn new(topology: AppTopology, may_request_shutdown: bool, rng: &mut Rng) -> Self {
        // There are fewer processes than members, so some members share a process.
        let process = rng.below(3);
        let zone = wire::StreamsKeyValue { key: "zone".into(), value: process.to_string() };
        Self {
            topology,
            process_id: format!("process-{process}"),
            endpoint: rng
                .happens(700)
                .then(|| wire::StreamsEndpoint { host: format!("host-{process}"), port: 80 }),
            tags: Vec::from_iter(rng.happens(500).then_some(zone)),
            should_report_offsets: rng.happens(800),
            may_request_shutdown,
            restored_at: SortedMap::new(),
            endpoints_epoch: 0,
            sent: SentStreamsFields::default(),
        }
    }

    pub(super) fn request(
        &mut self,
        membership: &MembershipView,
        context: &MemberContext<'_>,
        rng: &mut Rng,
    ) -> GroupRequest {
        let mut request = self.base_request(membership, membership.epoch);
        // The Java client sends these fields only when it joins.
        if self.sent.settings.if_changed(&()).is_some() && membership.epoch == 0 {
            request.topology = Some(self.topology.to_wire(context.topics));
            request.rack_id.clone_from(&membership.rack);
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            request.process_id = Some(self.process_id.clone());
            request.user_endpoint.clone_from(&self.endpoint);
            request.client_tags = Some(self.tags.clone());
        }
        if let Some(owned) = self.sent.owned.if_changed(&membership.owned) {
            [request.active_tasks, request.standby_tasks, request.warmup_tasks] =
                ROLES.map(|role| Some(by_source(&owned, role).into_iter().map(task_ids).collect()));
        }
        let offsets = self.restore_progress(&membership.owned, context.now, rng);
        if self.should_report_offsets
            && let Some(offsets) = self.sent.offsets.if_changed(&offsets)
        {
            let task_offset =
                |partition, offset| wire::StreamsTaskOffset { subtopology_id: "1".into(), partition, offset };
            request.task_end_offsets =
                Some(offsets.iter().map(|(task, _)| task_offset(*task, CHANGELOG_END)).collect());
            request.task_offsets =
                Some(offsets.into_iter().map(|(task, offset)| task_offset(task, offset)).collect());
        }
        GroupRequest::StreamsHeartbeat(HeartbeatContext::default(), Box::new(request))
    }

    /// Advances the simulated state restoration, and returns the partition and changelog offset of each
    /// stateful task.
    fn restore_progress(&mut self, owned: &MemberTasks, now: Instant, rng: &mut Rng) -> Vec<(i32, i64)> {
        let stateful = || owned.iter().filter(|task| task.source == TaskSource::Subtopology(1));
        self.restored_at.retain(|partition, _| stateful().any(|task| task.partition == *partition));
        for task in stateful() {
            self.restored_at
                .entry(task.partition)
                .or_insert_with(|| now + Duration::from_millis(rng.below(1500)));
        }
        self.restored_at
            .iter()
            .map(|(task, restored_at)| (*task, if now < *restored_at { 5 } else { CHANGELOG_END - 10 }))
            .collect()
    }

    pub(super) fn leave_request(
        &self,
        membership: &MembershipView,
        epoch: i32,
        rng: &mut Rng,
    ) -> GroupRequest {
        let mut request = self.base_request(membership, epoch);
        request.shutdown_application = self.may_request_shutdown && rng.happens(500);
        GroupRequest::StreamsHeartbeat(HeartbeatContext::default(), Box::new(request))
    }

    fn base_request(
        &self,
        membership: &MembershipView,
        member_epoch: i32,
    ) -> wire::StreamsGroupHeartbeatRequest {
        wire::StreamsGroupHeartbeatRequest {
            group_id: membership.group_id.clone(),
            member_id: membership.member_id.clone(),
            member_epoch,
            instance_id: membership.instance_id.clone(),
            endpoint_information_epoch: self.endpoints_epoch,
            ..Default::default()
        }
    }

    pub(super) fn handle_reply(
        &mut self,
        membership: &mut MembershipView,
        reply: Option<GroupReply>,
    ) -> MembershipUpdate {
        let response = match reply {
            Some(GroupReply::StreamsHeartbeat(response)) => response.response,
            _ => wire::StreamsGroupHeartbeatResponse { error_code: NO_REPLY, ..Default::default() },
        };
        if response.error_code.is_error() {
            self.sent = SentStreamsFields::default();
            return MembershipUpdate { code: response.error_code, ..MembershipUpdate::default() };
        }
        membership.epoch = response.member_epoch;
        self.endpoints_epoch = response.endpoint_information_epoch;
        let assigned = match (response.active_tasks, response.standby_tasks, response.warmup_tasks) {
            (Some(active), Some(standby), Some(warmup)) => Some(tasks_of([active, standby, warmup])),
            (None, None, None) => None,
            lists => panic!("the Java client requires all three task lists or none: {lists:?}"),
        };
        let may_owe_revocation =
            self.sent.owned.has_reported_tasks_outside(assigned.as_ref().unwrap_or(&membership.assigned));
        MembershipUpdate { code: ErrorCode::None, assigned, is_heartbeat: true, may_owe_revocation }
    }
}

fn task_ids((source, partitions): (TaskSource, Vec<i32>)) -> wire::StreamsTaskIds {
    let TaskSource::Subtopology(number) = source else { unreachable!("a streams group has only tasks") };
    wire::StreamsTaskIds { subtopology_id: number.to_string(), partitions }
}

fn tasks_of(lists: [Vec<wire::StreamsTaskIds>; 3]) -> MemberTasks {
    let mut tasks = MemberTasks::new();
    for (role, list) in ROLES.into_iter().zip(lists) {
        for ids in list {
            let source =
                TaskSource::Subtopology(ids.subtopology_id.parse().expect("subtopology ids are numeric"));
            tasks.extend(ids.partitions.into_iter().map(|partition| MemberTask { source, partition, role }));
        }
    }
    tasks
}
