//! Connects the simulated members of all group types, which both drivers share, to full nodes by sending their
//! requests over the Kafka protocol.

use super::Workload;
use crate::shared::migrants::{Actor, Ask, Topics, View};
use crate::shared::rng::Rng;
use crate::whole::client::{Client, To, World};
use highwater_core::coordinator::group::assigned::{ConsumerAnswer, StreamsAnswer};
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_protocol::{ApiKey, messages as wire};
use madsim::runtime::NodeHandle;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The longest that the groups may take to become stable in a healthy cluster.
const SETTLE_MAX: Duration = Duration::from_secs(25);
/// The age at which a client refreshes its cached metadata, like Kafka's `metadata.max.age.ms`.
const METADATA_AGE_MAX: Duration = Duration::from_millis(1500);

/// Starts a client for each simulated group member and for the groups' operator.
pub fn begin(world: &Arc<World>, clients: &NodeHandle, rng: &mut Rng, workload: &mut Workload) {
    let Some(main) = workload.topics.first().map(|topic| topic.name.clone()) else { return };
    let actors = Actor::all(rng, &mut world.history().migrants);
    let has_settled = Arc::new(AtomicBool::new(false));
    for (number, actor) in actors.into_iter().enumerate() {
        let mut client = Client::new(world, rng.fork(), format!("migrant-{number}"));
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
            client.speak(key, oldest, i16::MAX);
        }
        let metadata_client = Client::new(world, rng.fork(), format!("migrant-{number}"));
        let carrier = Carrier {
            client,
            metadata_client,
            main: main.clone(),
            known: None,
            has_settled: has_settled.clone(),
        };
        workload.tasks.push(clients.spawn(carrier.run(actor)));
    }
}

/// Sends the requests of one simulated group member or operator to the cluster, and passes the responses back.
struct Carrier {
    client: Client,
    /// A separate client for Metadata requests. A failed request reroutes a client to another node, which must
    /// not happen to the member's connection without the member's knowledge.
    metadata_client: Client,
    /// The name of the topic that the run's producers write to.
    main: String,
    /// The cached topic metadata, and the time at which it was fetched.
    known: Option<(Topics, Instant)>,
    /// Set once the groups are stable. All clients then exit, so that a late response cannot destabilize the
    /// groups again.
    has_settled: Arc<AtomicBool>,
}

impl Carrier {
    async fn run(mut self, mut actor: Actor) {
        let world = self.client.world.clone();
        let mut deadline = None;
        while world.history().complaint.is_none() && !self.has_settled.load(Ordering::Relaxed) {
            let Some(topics) = Box::pin(self.topics()).await else {
                self.client.pause().await;
                continue;
            };
            if world.is_stopping() {
                let deadline = *deadline.get_or_insert(Instant::now() + SETTLE_MAX);
                self.judge(&topics, deadline);
            }
            let (now, is_calm) = (world.now(), world.is_calm());
            let ask = {
                let ledger = &mut world.history().migrants;
                ledger.is_calm = is_calm;
                actor.next(&mut View { ledger, topics: &topics, now })
            };
            let Some(ask) = ask else { return self.client.note("dies permanently") };
            let reply = Box::pin(self.carry(ask)).await;
            self.client.note(format_args!("{reply:?}"));
            let now = world.now();
            let code =
                actor.told(&mut View { ledger: &mut world.history().migrants, topics: &topics, now }, reply);
            self.client.heed(code);
            let complaint = world.history().migrants.complaint.take();
            if let Some((oracle, what)) = complaint {
                world.history().complain(oracle, what);
            }
            let (from, to) = actor.rest_ms();
            self.client.rest(from, to).await;
        }
    }

    fn judge(&self, topics: &Topics, deadline: Instant) {
        let mut history = self.client.world.history();
        match history.migrants.is_settled(topics) {
            Ok(()) => self.has_settled.store(true, Ordering::Relaxed),
            Err((oracle, what)) if Instant::now() > deadline => history.complain(oracle, what),
            Err(_) => {}
        }
    }

    /// Returns the topic metadata, after refreshing it if it is older than `METADATA_AGE_MAX`.
    async fn topics(&mut self) -> Option<Topics> {
        if self.known.as_ref().is_none_or(|(_, at)| at.elapsed() > METADATA_AGE_MAX) {
            let request = wire::MetadataRequest {
                topics: None,
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            let answer = self.metadata_client.ask(To::Any, &request).await?;
            let all = answer.topics.iter().filter_map(|topic| {
                Some((topic.name.as_deref()?, topic.topic_id, i32::try_from(topic.partitions.len()).ok()?))
            });
            self.known = Some((Topics::new(&self.main, all)?, Instant::now()));
        }
        self.known.as_ref().map(|(topics, _)| topics.clone())
    }

    async fn carry(&mut self, ask: Ask) -> Option<GroupReply> {
        match ask {
            Ask::Group(group_id, request) => {
                let (client, topic_name) = (&mut self.client, self.main.clone());
                match *request {
                    GroupRequest::ShareCreate(_) => set_share_start(client, group_id, topic_name).await,
                    GroupRequest::ShareMembers(_) => delete_share_start(client, group_id, topic_name).await,
                    request => return ask_coordinator(client, group_id, request).await,
                }
            }
            Ask::Create(request) => drop(self.client.ask(To::Controller, &request).await),
            Ask::Grow(request) => drop(self.client.ask(To::Controller, &request).await),
            Ask::Delete(request) => drop(self.client.ask(To::Controller, &request).await),
        }
        self.known = None;
        None
    }
}

async fn ask_coordinator(client: &mut Client, group_id: &str, request: GroupRequest) -> Option<GroupReply> {
    let to = To::Coordinator(group_id);
    Some(match request {
        GroupRequest::ConsumerHeartbeat(_, beat) => {
            GroupReply::ConsumerHeartbeat(ConsumerAnswer::Response(client.ask(to, &beat).await?))
        }
        GroupRequest::StreamsHeartbeat(_, beat) => GroupReply::StreamsHeartbeat(StreamsAnswer {
            response: client.ask(to, &*beat).await?,
            missing: Vec::new(),
        }),
        GroupRequest::ShareHeartbeat(_, beat) => GroupReply::ShareHeartbeat(client.ask(to, &beat).await?),
        GroupRequest::JoinGroup(_, join) => GroupReply::JoinGroup(client.ask(to, &join).await?),
        GroupRequest::SyncGroup(_, sync) => GroupReply::SyncGroup(client.ask(to, &sync).await?),
        GroupRequest::Heartbeat(_, beat) => GroupReply::Heartbeat(client.ask(to, &beat).await?),
        GroupRequest::LeaveGroup(_, leave) => GroupReply::LeaveGroup(client.ask(to, &leave).await?),
        GroupRequest::OffsetCommit(_, commit) => GroupReply::OffsetCommit(client.ask(to, &commit).await?),
        GroupRequest::OffsetDelete(request) => GroupReply::OffsetDelete(client.ask(to, &request).await?),
        GroupRequest::OffsetFetch(group) => {
            let request = wire::OffsetFetchRequest { groups: vec![group], ..Default::default() };
            GroupReply::OffsetFetch(client.ask(to, &request).await?.groups.pop()?)
        }
        GroupRequest::ListGroups(request) => GroupReply::ListGroups(client.ask(to, &request).await?),
        GroupRequest::DescribeGroups(.., request) => {
            GroupReply::DescribeGroups(client.ask(to, &request).await?)
        }
        GroupRequest::ShareGroupDescribe(request) => {
            GroupReply::ShareGroupDescribe(client.ask(to, &request).await?)
        }
        GroupRequest::DeleteGroups(groups_names) => {
            GroupReply::DeleteGroups(client.ask(to, &wire::DeleteGroupsRequest { groups_names }).await?)
        }
        GroupRequest::ConsumerDescribe(_, group_ids) => {
            let request =
                wire::ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: true };
            let group = client.ask(to, &request).await?.groups.pop()?;
            GroupReply::ConsumerDescribe(vec![(group_id.to_owned(), Ok(group))])
        }
        GroupRequest::StreamsDescribe(group_ids) => {
            let request = wire::StreamsGroupDescribeRequest {
                group_ids,
                include_authorized_operations: true,
                include_topology_description: true,
            };
            let group = client.ask(to, &request).await?.groups.pop()?;
            GroupReply::StreamsDescribe(vec![(group_id.to_owned(), Ok(group))])
        }
        _ => unreachable!("these clients send no other request"),
    })
}

/// Sets a share group's start offset in partition 0, and then describes the group's offsets. The first request
/// makes the coordinator create the group.
async fn set_share_start(client: &mut Client, group_id: &str, topic_name: String) {
    let to = To::Coordinator(group_id);
    let partitions =
        vec![wire::AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 0 }];
    let topics =
        vec![wire::AlterShareGroupOffsetsRequestTopic { topic_name: topic_name.clone(), partitions }];
    client.ask(to, &wire::AlterShareGroupOffsetsRequest { group_id: group_id.to_owned(), topics }).await;
    let group = wire::DescribeShareGroupOffsetsRequestGroup {
        group_id: group_id.to_owned(),
        topics: Some(vec![wire::DescribeShareGroupOffsetsRequestTopic { topic_name, partitions: vec![0] }]),
        include_figures: true,
    };
    client.ask(to, &wire::DescribeShareGroupOffsetsRequest { groups: vec![group] }).await;
}

async fn delete_share_start(client: &mut Client, group_id: &str, topic_name: String) {
    let topics = vec![wire::DeleteShareGroupOffsetsRequestTopic { topic_name }];
    let request = wire::DeleteShareGroupOffsetsRequest { group_id: group_id.to_owned(), topics };
    client.ask(To::Coordinator(group_id), &request).await;
}
