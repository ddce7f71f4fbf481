//! Connects the simulated members of all group types to full nodes, by sending their requests over the Kafka
//! protocol. The direct driver, which has no network protocol, uses the same members.

use super::RunningWorkload;
use crate::shared::group_members::{GroupActor, MemberContext, MemberRequest, WorkloadTopics};
use crate::shared::rng::Rng;
use crate::whole::client::{RequestTarget, SimClient, SimWorld};
use crate::whole::client_host::ClientHost;
use highwater_core::coordinator::group::assigned::{ConsumerHeartbeatReply, StreamsHeartbeatReply};
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_protocol::{ApiKey, messages as wire};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The longest that the groups may take to become stable in a healthy cluster.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(25);
/// The age at which a client refreshes its cached metadata, like Kafka's `metadata.max.age.ms`.
const METADATA_AGE_MAX: Duration = Duration::from_millis(1500);

/// Starts a client for each simulated group member and for the groups' operator.
pub fn start(world: &Arc<SimWorld>, clients: &ClientHost, rng: &mut Rng, workload: &mut RunningWorkload) {
    let Some(main_topic) = workload.topics.first().map(|topic| topic.name.clone()) else { return };
    let actors = GroupActor::create_all(rng, &mut world.history().memberships);
    let has_settled = Arc::new(AtomicBool::new(false));
    for (number, actor) in actors.into_iter().enumerate() {
        let mut client = SimClient::new(world, rng.fork(), format!("migrant-{number}"));
        // Older versions have no instance id, no member epoch, or no tagged fields.
        for (key, oldest) in [
            (ApiKey::JoinGroup, 5),
            (ApiKey::LeaveGroup, 3),
            (ApiKey::OffsetFetch, 9),
            (ApiKey::DescribeGroups, 5),
            (ApiKey::ListGroups, 5),
            // Version 0 does not support subscription patterns.
            (ApiKey::ConsumerGroupHeartbeat, 1),
        ] {
            client.set_version_range(key, oldest, i16::MAX);
        }
        let metadata_client = SimClient::new(world, rng.fork(), format!("migrant-{number}"));
        let actor_client = GroupActorClient {
            client,
            metadata_client,
            main_topic: main_topic.clone(),
            cached_metadata: None,
            has_settled: has_settled.clone(),
        };
        workload.tasks.push(clients.spawn(actor_client.run(actor)));
    }
}

/// Sends the requests of one simulated group member or operator to the cluster, and passes the responses back.
struct GroupActorClient {
    client: SimClient,
    /// A separate client for Metadata requests. A failed request reroutes a client to another node, which must
    /// not happen to the member's connection without the member's knowledge.
    metadata_client: SimClient,
    /// The name of the workload's first topic, which most of the run's producers and consumers use.
    main_topic: String,
    /// The cached topic metadata, and the time at which it was fetched.
    cached_metadata: Option<(WorkloadTopics, Instant)>,
    /// Set once the groups are stable. All clients then exit, so that a late response cannot destabilize the
    /// groups again.
    has_settled: Arc<AtomicBool>,
}

impl GroupActorClient {
    async fn run(mut self, mut actor: GroupActor) {
        let world = self.client.world.clone();
        let mut deadline = None;
        while world.history().violation.is_none() && !self.has_settled.load(Ordering::Relaxed) {
            let Some(topics) = Box::pin(self.topics()).await else {
                self.client.back_off().await;
                continue;
            };
            if world.is_stopping() {
                let deadline = *deadline.get_or_insert(Instant::now() + SETTLE_TIMEOUT);
                self.check_settled(&topics, deadline);
            }
            let (now, have_faults_ended) = (world.now(), world.have_faults_ended());
            let request = {
                let history = &mut world.history().memberships;
                history.have_faults_ended = have_faults_ended;
                actor.next_request(&mut MemberContext { history, topics: &topics, now })
            };
            let Some(request) = request else { return self.client.record("dies permanently") };
            let reply = Box::pin(self.send(request)).await;
            self.client.record(format_args!("{reply:?}"));
            let now = world.now();
            let code = actor.handle_reply(
                &mut MemberContext { history: &mut world.history().memberships, topics: &topics, now },
                reply,
            );
            self.client.invalidate_routes_on_error(code);
            let violation = world.history().memberships.violation.take();
            if let Some((oracle, description)) = violation {
                world.history().report_violation(oracle, description);
            }
            let (min_ms, max_ms) = actor.delay_range_ms();
            self.client.sleep_between(min_ms, max_ms).await;
        }
    }

    fn check_settled(&self, topics: &WorkloadTopics, deadline: Instant) {
        let mut history = self.client.world.history();
        match history.memberships.check_converged(topics) {
            Ok(()) => self.has_settled.store(true, Ordering::Relaxed),
            Err((oracle, description)) if Instant::now() > deadline => {
                history.report_violation(oracle, description);
            }
            Err(_) => {}
        }
    }

    /// Returns the topic metadata, after refreshing it if none is cached or it is older than
    /// `METADATA_AGE_MAX`. Returns `None` if the refresh fails.
    async fn topics(&mut self) -> Option<WorkloadTopics> {
        if self.cached_metadata.as_ref().is_none_or(|(_, fetched_at)| fetched_at.elapsed() > METADATA_AGE_MAX)
        {
            let request = wire::MetadataRequest {
                topics: None,
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            let response = self.metadata_client.send(RequestTarget::Any, &request).await?;
            let all_topics = response.topics.iter().filter_map(|topic| {
                Some((topic.name.as_deref()?, topic.topic_id, i32::try_from(topic.partitions.len()).ok()?))
            });
            self.cached_metadata = Some((WorkloadTopics::new(&self.main_topic, all_topics)?, Instant::now()));
        }
        self.cached_metadata.as_ref().map(|(topics, _)| topics.clone())
    }

    async fn send(&mut self, member_request: MemberRequest) -> Option<GroupReply> {
        match member_request {
            MemberRequest::Group(group_id, request) => {
                let (client, topic_name) = (&mut self.client, self.main_topic.clone());
                match *request {
                    GroupRequest::ShareCreate(_) => {
                        set_share_start_offset(client, group_id, topic_name).await;
                    }
                    GroupRequest::ShareMembers(_) => delete_share_offsets(client, group_id, topic_name).await,
                    request => return send_to_coordinator(client, group_id, request).await,
                }
            }
            MemberRequest::CreateTopics(request) => {
                drop(self.client.send(RequestTarget::Controller, &request).await);
            }
            MemberRequest::CreatePartitions(request) => {
                drop(self.client.send(RequestTarget::Controller, &request).await);
            }
            MemberRequest::DeleteTopics(request) => {
                drop(self.client.send(RequestTarget::Controller, &request).await);
            }
        }
        self.cached_metadata = None;
        None
    }
}

async fn send_to_coordinator(
    client: &mut SimClient,
    group_id: &str,
    request: GroupRequest,
) -> Option<GroupReply> {
    let to = RequestTarget::Coordinator(group_id);
    Some(match request {
        GroupRequest::ConsumerHeartbeat(_, heartbeat) => GroupReply::ConsumerHeartbeat(
            ConsumerHeartbeatReply::Response(client.send(to, &heartbeat).await?),
        ),
        GroupRequest::StreamsHeartbeat(_, heartbeat) => GroupReply::StreamsHeartbeat(StreamsHeartbeatReply {
            response: client.send(to, &*heartbeat).await?,
            missing_topics: Vec::new(),
        }),
        GroupRequest::ShareHeartbeat(_, heartbeat) => {
            GroupReply::ShareHeartbeat(client.send(to, &heartbeat).await?)
        }
        GroupRequest::JoinGroup(_, join) => GroupReply::JoinGroup(client.send(to, &join).await?),
        GroupRequest::SyncGroup(_, sync) => GroupReply::SyncGroup(client.send(to, &sync).await?),
        GroupRequest::Heartbeat(_, heartbeat) => GroupReply::Heartbeat(client.send(to, &heartbeat).await?),
        GroupRequest::LeaveGroup(_, leave) => GroupReply::LeaveGroup(client.send(to, &leave).await?),
        GroupRequest::OffsetCommit(_, commit) => GroupReply::OffsetCommit(client.send(to, &commit).await?),
        GroupRequest::OffsetDelete(request) => GroupReply::OffsetDelete(client.send(to, &request).await?),
        GroupRequest::OffsetFetch(group) => {
            let request = wire::OffsetFetchRequest { groups: vec![group], ..Default::default() };
            GroupReply::OffsetFetch(client.send(to, &request).await?.groups.pop()?)
        }
        GroupRequest::ListGroups(request) => GroupReply::ListGroups(client.send(to, &request).await?),
        GroupRequest::DescribeGroups(.., request) => {
            GroupReply::DescribeGroups(client.send(to, &request).await?)
        }
        GroupRequest::ShareGroupDescribe(request) => {
            GroupReply::ShareGroupDescribe(client.send(to, &request).await?)
        }
        GroupRequest::DeleteGroups(groups_names) => {
            GroupReply::DeleteGroups(client.send(to, &wire::DeleteGroupsRequest { groups_names }).await?)
        }
        GroupRequest::ConsumerDescribe(_, group_ids) => {
            let request =
                wire::ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: true };
            let group = client.send(to, &request).await?.groups.pop()?;
            GroupReply::ConsumerDescribe(vec![(group_id.to_owned(), Ok(group))])
        }
        GroupRequest::StreamsDescribe(group_ids) => {
            let request = wire::StreamsGroupDescribeRequest {
                group_ids,
                include_authorized_operations: true,
                include_topology_description: true,
            };
            let group = client.send(to, &request).await?.groups.pop()?;
            GroupReply::StreamsDescribe(vec![(group_id.to_owned(), Ok(group))])
        }
        _ => unreachable!("these clients send no other request"),
    })
}

/// Sets a share group's start offset in partition 0, and then describes the group's offsets. The first request
/// makes the coordinator create the group.
async fn set_share_start_offset(client: &mut SimClient, group_id: &str, topic_name: String) {
    let to = RequestTarget::Coordinator(group_id);
    let partitions =
        vec![wire::AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 0 }];
    let topics =
        vec![wire::AlterShareGroupOffsetsRequestTopic { topic_name: topic_name.clone(), partitions }];
    client.send(to, &wire::AlterShareGroupOffsetsRequest { group_id: group_id.to_owned(), topics }).await;
    let group = wire::DescribeShareGroupOffsetsRequestGroup {
        group_id: group_id.to_owned(),
        topics: Some(vec![wire::DescribeShareGroupOffsetsRequestTopic { topic_name, partitions: vec![0] }]),
        include_figures: true,
    };
    client.send(to, &wire::DescribeShareGroupOffsetsRequest { groups: vec![group] }).await;
}

async fn delete_share_offsets(client: &mut SimClient, group_id: &str, topic_name: String) {
    let topics = vec![wire::DeleteShareGroupOffsetsRequestTopic { topic_name }];
    let request = wire::DeleteShareGroupOffsetsRequest { group_id: group_id.to_owned(), topics };
    client.send(RequestTarget::Coordinator(group_id), &request).await;
}
