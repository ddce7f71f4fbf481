//! Checks authorization (O51): authenticated clients attempt many operations while an administrator continually
//! changes the ACLs.
//!
//! All other clients of a run are super users. A response is checked only if the ACLs on its node were the same
//! before and after the request.

use super::Workload;
use super::reading::{EARLIEST, list_offset};
use crate::shared::rng::Rng;
use crate::whole::client::{CLIENTS_HOST, Client, To, TopicInfo, World, node_host};
use highwater_client::Login;
use highwater_core::metadata::resource_type::{GROUP as OF_GROUP, TOPIC};
use highwater_core::security::Operation::{
    All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use highwater_core::security::scram::Hash;
use highwater_core::security::{
    Acl, AclFilter, Acls, CLUSTER_NAME, Operation, Pattern, Permission, Resource, ResourceType,
};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Request};
use madsim::runtime::NodeHandle;
use std::fmt::Display;
use std::sync::Arc;

/// The name and port of the SASL listener to which the clients that are subject to ACLs connect.
pub const LISTENER: (&str, u16) = ("SASL_PLAINTEXT", 9094);
/// The node settings that enable SASL authentication and ACLs.
pub const CONFIG: [(&str, &str); 5] = [
    ("authorizer.class.name", "StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
    ("sasl.jaas.config", "Module required user_ada=password;"),
    ("connections.max.reauth.ms", "900"),
];
const PASSWORD: &str = "password";
const GROUP: &str = "group-guests";
const RULES_MAX: usize = 12;
/// The maximum number of fetches that a client sends in one fetch session.
const SESSION_FETCHES: i32 = 20;

/// Starts the administrator that changes the ACLs, and two clients that are subject to them.
pub fn begin(world: &Arc<World>, clients: &NodeHandle, rng: &mut Rng, workload: &mut Workload) {
    let Some(topic) = workload.topics.first() else { return };
    workload
        .tasks
        .push(clients.spawn(change_rules(Client::new(world, rng.fork(), "warden"), topic.name.clone())));
    for (name, login) in [
        ("ada", Login::Plain("ada".into(), PASSWORD.into())),
        ("bob", Login::Scram(Hash::Sha256, "bob".into(), PASSWORD.into())),
    ] {
        let client = Client::new(world, rng.fork(), name).logging_in(login);
        workload.tasks.push(clients.spawn(Guest { client, topic: topic.clone() }.run()));
    }
}

/// Starts clients for two edge cases of authorization. One client accesses a group and a transactional id that
/// have the topic's name, while an administrator changes their ACLs. Another keeps a fetch session open while
/// the ACLs change.
pub fn begin_edge_cases(
    world: &Arc<World>,
    clients: &NodeHandle,
    rng: &mut Rng,
    topic: TopicInfo,
    workload: &mut Workload,
) {
    let warden = Client::new(world, rng.fork(), "second-warden");
    workload.tasks.push(clients.spawn(change_rules_of_namesakes(warden, topic.name.clone())));
    let mut guest = || {
        let client =
            Client::new(world, rng.fork(), "ada").logging_in(Login::Plain("ada".into(), PASSWORD.into()));
        Guest { client, topic: topic.clone() }
    };
    workload.tasks.push(clients.spawn(guest().use_namesakes()));
    workload.tasks.push(clients.spawn(guest().fetch_in_sessions()));
}

async fn change_rules_of_namesakes(mut client: Client, name: String) {
    while !client.world.is_stopping() {
        let rule = Acl {
            resource_type: *client.rng.pick(&[ResourceType::Group, ResourceType::TransactionalId]),
            pattern: Pattern::Literal,
            name: name.clone(),
            ..draw_rule(&mut client.rng, &name)
        };
        client.note(format_args!("adds {rule}"));
        client.ask(To::Controller, &CreateAclsRequest { creations: vec![rule.creation()] }).await;
        client.rest(300, 1500).await;
        client.ask(To::Controller, &DeleteAclsRequest { filters: vec![AclFilter::only(&rule)] }).await;
    }
}

async fn change_rules(mut client: Client, topic: String) {
    let salted_password = Hash::Sha256.salted_password(PASSWORD.as_bytes(), b"salt", 4096).into();
    let bob = ScramCredentialUpsertion {
        name: "bob".into(),
        mechanism: 1,
        iterations: 4096,
        salt: "salt".into(),
        salted_password,
    };
    let mut rules = Vec::new();
    while !client.world.is_stopping() {
        if client
            .ask(To::Any, &DescribeUserScramCredentialsRequest { users: None })
            .await
            .is_some_and(|users| users.results.iter().all(|known| known.user != bob.name))
        {
            client
                .ask(
                    To::Controller,
                    &AlterUserScramCredentialsRequest {
                        upsertions: vec![bob.clone()],
                        deletions: Vec::new(),
                    },
                )
                .await;
        }
        let new = [(); 2].map(|()| draw_rule(&mut client.rng, &topic));
        client.note(format_args!("adds {}; {}", new[0], new[1]));
        client
            .ask(To::Controller, &CreateAclsRequest { creations: new.iter().map(Acl::creation).collect() })
            .await;
        rules.extend(new);
        let filters =
            rules.drain(..rules.len().saturating_sub(RULES_MAX)).map(|old| AclFilter::only(&old)).collect();
        client.ask(To::Controller, &DeleteAclsRequest { filters }).await;
        client.rest(50, 400).await;
    }
}

fn draw_rule(rng: &mut Rng, topic: &str) -> Acl {
    let Resource(resource_type, name) = *rng.pick(&[
        Resource::topic(topic),
        Resource::topic(topic),
        Resource::group(GROUP),
        Resource::CLUSTER,
    ]);
    let (pattern, name) = match name {
        CLUSTER_NAME => (Pattern::Literal, name),
        _ => *rng.pick(&[
            (Pattern::Literal, name),
            (Pattern::Literal, "*"),
            (Pattern::Prefixed, &name[..3]),
            (Pattern::Literal, &name[..3]),
        ]),
    };
    Acl {
        resource_type,
        pattern,
        name: name.to_owned(),
        principal: (*rng.pick(&["User:ada", "User:bob", "User:*"])).to_owned(),
        host: (*rng.pick(&["*", "*", CLIENTS_HOST, "10.0.0.1"])).to_owned(),
        operation: *rng.pick(&[All, All, Read, Write, Alter, Describe, AlterConfigs]),
        permission: if rng.happens(200) { Permission::Deny } else { Permission::Allow },
    }
}

/// Whether `acls` allow `user` the operation on the resource. This reference implementation uses neither the
/// broker's index nor its cache.
fn allow(rules: &Acls, user: &str, operation: Operation, Resource(kind, name): Resource<'_>) -> bool {
    let applies = |acl: &&Acl| {
        let has_name = if acl.pattern == Pattern::Prefixed {
            name.starts_with(&acl.name)
        } else {
            [name, "*"].contains(&&*acl.name)
        };
        acl.resource_type == kind
            && has_name
            && [user, "*"].contains(&&acl.principal["User:".len()..])
            && [CLIENTS_HOST, "*"].contains(&&*acl.host)
    };
    let says = |permission, operations: &[Operation]| {
        rules
            .iter()
            .filter(applies)
            .any(|acl| acl.permission == permission && operations.contains(&acl.operation))
    };
    let implying: &[Operation] = match operation {
        Describe => &[Read, Write, Delete, Alter],
        DescribeConfigs => &[AlterConfigs],
        _ => &[],
    };
    !says(Permission::Deny, &[operation, All])
        && (says(Permission::Allow, &[operation, All]) || says(Permission::Allow, implying))
}

/// An authenticated client that is not a super user. It checks each response against the ACLs in the responding
/// node's metadata.
struct Guest {
    client: Client,
    topic: TopicInfo,
}

impl Guest {
    /// Sends requests that need various permissions until the run stops. None of them changes anything, so the
    /// other oracles can ignore this client.
    async fn run(mut self) {
        let TopicInfo { name, id: topic_id, .. } = self.topic.clone();
        let topic = Resource::topic(&name);
        let produce = ProduceRequest {
            acks: 1,
            topic_data: vec![TopicProduceData {
                name: name.clone(),
                topic_id,
                partition_data: vec![Default::default()],
            }],
            ..Default::default()
        };
        let fetch = FetchRequest {
            topics: vec![FetchTopic { topic: name.clone(), topic_id, partitions: vec![Default::default()] }],
            ..Default::default()
        };
        let list = MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
        let configs = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: 2,
                resource_name: name.clone(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let grow = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic { name: name.clone(), count: 9, ..Default::default() }],
            timeout_ms: 500,
            validate_only: true,
        };
        let heartbeat = HeartbeatRequest { group_id: GROUP.to_owned(), ..Default::default() };
        while !self.client.world.is_stopping() {
            self.ask(Write, topic, &produce, |answer| answer.responses[0].partition_responses[0].error_code)
                .await;
            self.ask(Read, topic, &fetch, |answer| answer.responses[0].partitions[0].error_code).await;
            self.ask(Describe, topic, &list, |answer| {
                answer
                    .topics
                    .iter()
                    .find(|of| of.topic_id == topic_id)
                    .map_or(topic.0.refusal(), |of| of.error_code)
            })
            .await;
            self.ask(DescribeConfigs, topic, &configs, |answer| answer.results[0].error_code).await;
            self.ask(Alter, topic, &grow, |answer| answer.results[0].error_code).await;
            self.ask(Read, Resource::group(GROUP), &heartbeat, |answer| answer.error_code).await;
            self.ask(Describe, Resource::CLUSTER, &AclFilter::everything(), |answer| answer.error_code).await;
        }
    }

    /// Repeatedly attempts the same operations on a topic, a group and a transactional id that all have the
    /// same name.
    async fn use_namesakes(mut self) {
        let name = self.topic.name.clone();
        let configs = |resource_type| DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type,
                resource_name: name.clone(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let groups = DescribeGroupsRequest { groups: vec![name.clone()], ..Default::default() };
        let transactions = DescribeTransactionsRequest { transactional_ids: vec![name.clone()] };
        let (topic, group) = (Resource::topic(&name), Resource::group(&name));
        let transactional_id = Resource(ResourceType::TransactionalId, &name);
        while !self.client.world.is_stopping() {
            self.ask(DescribeConfigs, topic, &configs(TOPIC), |answer| answer.results[0].error_code).await;
            self.ask(DescribeConfigs, group, &configs(OF_GROUP), |answer| answer.results[0].error_code).await;
            self.ask(Describe, group, &groups, |answer| answer.groups[0].error_code).await;
            self.ask(Describe, transactional_id, &transactions, |answer| {
                answer.transaction_states[0].error_code
            })
            .await;
        }
    }

    async fn fetch_in_sessions(mut self) {
        while !self.client.world.is_stopping() {
            self.client.rest(50, 300).await;
            self.fetch_in_a_session().await;
        }
    }

    /// Fetches repeatedly in one fetch session. Only the first request lists the partition, but the later ones
    /// must also require the `Read` permission.
    async fn fetch_in_a_session(&mut self) -> Option<()> {
        let TopicInfo { name, id: topic_id, .. } = self.topic.clone();
        let fetch_offset = list_offset(&mut self.client, &self.topic, 0, EARLIEST).await?.offset;
        let (node, _) = self.client.leader(self.topic.key(0)).await?;
        let partition = FetchPartition { fetch_offset, partition_max_bytes: 1, ..Default::default() };
        let topics = vec![FetchTopic { topic: name.clone(), topic_id, partitions: vec![partition] }];
        let mut request = FetchRequest { topics, session_epoch: 0, ..Default::default() };
        let version = self.client.version::<FetchRequest>();
        while request.session_epoch < SESSION_FETCHES && !self.client.world.is_stopping() {
            let before = self.rules(node..=node)?;
            let answer = self.client.ask_host(&node_host(node), &request, version).await?;
            let is_steady = Arc::ptr_eq(&before[0], &self.rules(node..=node)?[0]);
            let code = answer.responses.first().and_then(|topic| Some(topic.partitions.first()?.error_code));
            if is_steady && let Some(code) = code {
                self.judge(
                    &before[0],
                    Read,
                    Resource::topic(&name),
                    code,
                    format_args!("a fetch of a session at node {node}"),
                );
            }
            if answer.error_code.is_error() || answer.session_id == 0 {
                return None;
            }
            request.topics.clear();
            request.session_id = answer.session_id;
            request.session_epoch += 1;
            self.client.rest(30, 120).await;
        }
        Some(())
    }

    /// Reports an O51 violation unless `code` is the resource's authorization error exactly when `acls` forbid
    /// the operation.
    fn judge(
        &self,
        rules: &Acls,
        operation: Operation,
        resource: Resource<'_>,
        code: ErrorCode,
        what: impl Display,
    ) {
        let user = &self.client.name;
        let is_allowed = allow(rules, user, operation, resource);
        let is_undecided = code == ErrorCode::RequestTimedOut
            || (resource.0 == ResourceType::Topic && code == ErrorCode::UnknownTopicId);
        if !is_undecided && is_allowed == (code == resource.0.refusal()) {
            let verdict = if is_allowed { "allow" } else { "forbid" };
            let word = operation.word();
            let complaint = format_args!(
                "{what}: {user} receives {code}, but the node's ACLs {verdict} {word} on {resource}"
            );
            self.client.world.history().complain("O51", complaint);
        }
    }

    /// Returns the current ACLs of each node in `nodes`, or `None` if one of them is not running.
    fn rules(&self, nodes: std::ops::RangeInclusive<i32>) -> Option<Vec<Arc<Acls>>> {
        let history = self.client.world.history();
        nodes.map(|id| Some(history.nodes.get(&id)?.upgrade()?.image().security().acls.clone())).collect()
    }

    async fn ask<R: Request<Response: Send> + Sync>(
        &mut self,
        operation: Operation,
        resource: Resource<'_>,
        request: &R,
        code_of: impl FnOnce(R::Response) -> ErrorCode,
    ) -> Option<()> {
        self.client.rest(5, 60).await;
        let last = self.client.world.hosts.len() as i32;
        let (node, version) = (self.client.rng.within(1, last as u64) as i32, self.client.version::<R>());
        // The controller authorizes changes, and any node may be the controller.
        let deciders = if operation == Alter { 1..=last } else { node..=node };
        let before = self.rules(deciders.clone())?;
        let code = code_of(self.client.ask_host(&node_host(node), request, version).await?);
        let is_steady = before
            .iter()
            .zip(self.rules(deciders)?)
            .all(|(then, now)| Arc::ptr_eq(then, &now) && now == before[0]);
        if is_steady {
            self.judge(&before[0], operation, resource, code, format_args!("{} at node {node}", R::KEY));
        }
        Some(())
    }
}
