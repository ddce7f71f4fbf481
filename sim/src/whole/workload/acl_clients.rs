//! Checks authorization (O51): authenticated clients attempt many operations while an administrator continually
//! changes the ACLs.
//!
//! All other clients of a run are super users. A response is checked only if the ACLs on its node were the same
//! before and after the request.

use super::RunningWorkload;
use super::reading::{EARLIEST, list_offset};
use crate::shared::rng::Rng;
use crate::whole::client::{CLIENTS_HOST, RequestTarget, SimClient, SimWorld, TopicInfo, node_host};
use crate::whole::client_host::ClientHost;
use highwater_client::Login;
use highwater_core::metadata::resource_type::{GROUP as OF_GROUP, TOPIC};
use highwater_core::security::Operation::{
    All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write,
};
use highwater_core::security::scram::Hash;
use highwater_core::security::{
    Acl, AclFilter, Acls, CLUSTER_NAME, Operation, PatternType, Permission, Resource, ResourceType,
};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Request};
use std::fmt::Display;
use std::sync::{Arc, Weak};

/// The name and port of the SASL listener to which the clients that are subject to ACLs connect.
pub const LISTENER: (&str, u16) = ("SASL_PLAINTEXT", 9094);
/// The node settings that enable SASL authentication and ACLs, and make unauthenticated clients super users.
pub const CONFIG: [(&str, &str); 5] = [
    (AUTHORIZER, "StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
    ("sasl.jaas.config", "Module required user_ada=password;"),
    ("connections.max.reauth.ms", "900"),
];
/// The name of the setting that enables ACLs.
pub const AUTHORIZER: &str = "authorizer.class.name";
/// The name of the setting that lets everyone use a resource that has no ACLs.
pub const ALLOW_UNPROTECTED: &str = "allow.everyone.if.no.acl.found";
/// The user that [`CONFIG`] declares.
pub const PLAIN_USER: &str = "ada";
const PASSWORD: &str = "password";
const GROUP: &str = "group-guests";
const ACLS_MAX: usize = 12;
/// The maximum number of fetches that a client sends in one fetch session.
const SESSION_FETCHES: i32 = 20;

pub fn plain_login() -> Login {
    Login::Plain(PLAIN_USER.into(), PASSWORD.into())
}

/// Returns whether the nodes' files have the setting `name` with another value than `false`, or `None` if no node
/// is running. All nodes must have the same value.
pub fn is_enabled_on_nodes(world: &SimWorld, name: &str) -> Option<bool> {
    let node = world.history().nodes.values().find_map(Weak::upgrade)?;
    Some(node.static_config().get(name).is_some_and(|value| value != "false"))
}

/// Starts the administrator that changes the ACLs, and two clients that are subject to them.
pub fn start(world: &Arc<SimWorld>, clients: &ClientHost, rng: &mut Rng, workload: &mut RunningWorkload) {
    let Some(topic) = workload.topics.first() else { return };
    workload
        .tasks
        .push(clients.spawn(change_acls(SimClient::new(world, rng.fork(), "warden"), topic.name.clone())));
    for (name, login) in
        [(PLAIN_USER, plain_login()), ("bob", Login::Scram(Hash::Sha256, "bob".into(), PASSWORD.into()))]
    {
        let client = SimClient::new(world, rng.fork(), name).with_login(login);
        workload.tasks.push(clients.spawn(RestrictedClient { client, topic: topic.clone() }.run()));
    }
}

/// Starts clients for two edge cases of authorization. One client accesses a group and a transactional id that
/// have the topic's name, while an administrator changes their ACLs. Another keeps a fetch session open while
/// the ACLs change.
pub fn start_edge_cases(
    world: &Arc<SimWorld>,
    clients: &ClientHost,
    rng: &mut Rng,
    topic: TopicInfo,
    workload: &mut RunningWorkload,
) {
    let acl_admin = SimClient::new(world, rng.fork(), "second-warden");
    workload.tasks.push(clients.spawn(change_same_name_acls(acl_admin, topic.name.clone())));
    let mut restricted_client = || {
        let client = SimClient::new(world, rng.fork(), "ada").with_login(plain_login());
        RestrictedClient { client, topic: topic.clone() }
    };
    workload.tasks.push(clients.spawn(restricted_client().access_same_name_resources()));
    workload.tasks.push(clients.spawn(restricted_client().fetch_in_sessions()));
}

async fn change_same_name_acls(mut client: SimClient, name: String) {
    while !client.world.is_stopping() {
        let acl = Acl {
            resource_type: *client.rng.pick(&[ResourceType::Group, ResourceType::TransactionalId]),
            pattern: PatternType::Literal,
            name: name.clone(),
            ..random_acl(&mut client.rng, &name)
        };
        client.record(format_args!("adds {acl}"));
        client
            .send(RequestTarget::Controller, &CreateAclsRequest { creations: vec![acl.to_creation()] })
            .await;
        client.sleep_between(300, 1500).await;
        client
            .send(
                RequestTarget::Controller,
                &DeleteAclsRequest { filters: vec![AclFilter::delete_exactly(&acl)] },
            )
            .await;
    }
}

async fn change_acls(mut client: SimClient, topic: String) {
    let salted_password = Hash::Sha256.salted_password(PASSWORD.as_bytes(), b"salt", 4096).into();
    let bob = ScramCredentialUpsertion {
        name: "bob".into(),
        mechanism: 1,
        iterations: 4096,
        salt: "salt".into(),
        salted_password,
    };
    let mut acls = Vec::new();
    while !client.world.is_stopping() {
        if client
            .send(RequestTarget::Any, &DescribeUserScramCredentialsRequest { users: None })
            .await
            .is_some_and(|users| users.results.iter().all(|credential| credential.user != bob.name))
        {
            client
                .send(
                    RequestTarget::Controller,
                    &AlterUserScramCredentialsRequest {
                        upsertions: vec![bob.clone()],
                        deletions: Vec::new(),
                    },
                )
                .await;
        }
        let new_acls = [(); 2].map(|()| random_acl(&mut client.rng, &topic));
        client.record(format_args!("adds {}; {}", new_acls[0], new_acls[1]));
        client
            .send(
                RequestTarget::Controller,
                &CreateAclsRequest { creations: new_acls.iter().map(Acl::to_creation).collect() },
            )
            .await;
        acls.extend(new_acls);
        let filters = acls
            .drain(..acls.len().saturating_sub(ACLS_MAX))
            .map(|old| AclFilter::delete_exactly(&old))
            .collect();
        client.send(RequestTarget::Controller, &DeleteAclsRequest { filters }).await;
        client.sleep_between(50, 400).await;
    }
}

fn random_acl(rng: &mut Rng, topic: &str) -> Acl {
    let Resource(resource_type, name) = *rng.pick(&[
        Resource::topic(topic),
        Resource::topic(topic),
        Resource::group(GROUP),
        Resource::CLUSTER,
    ]);
    let (pattern, name) = match name {
        CLUSTER_NAME => (PatternType::Literal, name),
        _ => *rng.pick(&[
            (PatternType::Literal, name),
            (PatternType::Literal, "*"),
            (PatternType::Prefixed, &name[..3]),
            (PatternType::Literal, &name[..3]),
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

/// The reference implementation of the authorizer for one user. It uses neither the broker's index nor its cache.
struct UserPermissions<'a> {
    acls: &'a Acls,
    user: &'a str,
    /// Whether everyone may use a resource that has no ACLs.
    allows_unprotected: bool,
}

impl UserPermissions<'_> {
    /// Whether the user may send a request that needs `operation` on `resource`. The permission to write to any
    /// topic replaces `IdempotentWrite` (KIP-679).
    fn can_request(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.is_allowed(operation, resource) || (operation == IdempotentWrite && self.can_write_some_topic())
    }

    /// Tries a name for each combination of ACLs that a topic can have: the name in each ACL, a longer one, and an
    /// unrelated one.
    fn can_write_some_topic(&self) -> bool {
        let names = self.acls.iter().flat_map(|acl| [acl.name.clone(), format!("{}~", acl.name)]);
        names.chain(["~".to_owned()]).any(|name| self.is_allowed(Write, Resource::topic(&name)))
    }

    fn is_allowed(&self, operation: Operation, Resource(kind, name): Resource<'_>) -> bool {
        let names_resource = |acl: &&Acl| {
            let has_name = if acl.pattern == PatternType::Prefixed {
                name.starts_with(&acl.name)
            } else {
                [name, "*"].contains(&&*acl.name)
            };
            acl.resource_type == kind && has_name
        };
        let acls: Vec<&Acl> = self.acls.iter().filter(names_resource).collect();
        if acls.is_empty() {
            return self.allows_unprotected;
        }
        let has_acl = |permission, operations: &[Operation]| {
            acls.iter().any(|acl| {
                [self.user, "*"].contains(&&acl.principal["User:".len()..])
                    && [CLIENTS_HOST, "*"].contains(&&*acl.host)
                    && acl.permission == permission
                    && operations.contains(&acl.operation)
            })
        };
        let implying: &[Operation] = match operation {
            Describe => &[Read, Write, Delete, Alter],
            DescribeConfigs => &[AlterConfigs],
            _ => &[],
        };
        !has_acl(Permission::Deny, &[operation, All])
            && (has_acl(Permission::Allow, &[operation, All]) || has_acl(Permission::Allow, implying))
    }
}

/// An authenticated client that is not a super user. It checks each response against the ACLs in the responding
/// node's metadata.
struct RestrictedClient {
    client: SimClient,
    topic: TopicInfo,
}

impl RestrictedClient {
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
        let create_partitions = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic { name: name.clone(), count: 9, ..Default::default() }],
            timeout_ms: 500,
            validate_only: true,
        };
        let heartbeat = HeartbeatRequest { group_id: GROUP.to_owned(), ..Default::default() };
        let producer_id = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        while !self.client.world.is_stopping() {
            self.send_and_check(IdempotentWrite, Resource::CLUSTER, &producer_id, |response| {
                response.error_code
            })
            .await;
            self.send_and_check(Write, topic, &produce, |response| {
                response.responses[0].partition_responses[0].error_code
            })
            .await;
            self.send_and_check(Read, topic, &fetch, |response| {
                response.responses[0].partitions[0].error_code
            })
            .await;
            self.send_and_check(Describe, topic, &list, |response| {
                response
                    .topics
                    .iter()
                    .find(|topic_metadata| topic_metadata.topic_id == topic_id)
                    .map_or(topic.0.authorization_error(), |topic_metadata| topic_metadata.error_code)
            })
            .await;
            self.send_and_check(DescribeConfigs, topic, &configs, |response| response.results[0].error_code)
                .await;
            self.send_and_check(Alter, topic, &create_partitions, |response| response.results[0].error_code)
                .await;
            self.send_and_check(Read, Resource::group(GROUP), &heartbeat, |response| response.error_code)
                .await;
            self.send_and_check(Describe, Resource::CLUSTER, &AclFilter::describe_all(), |response| {
                response.error_code
            })
            .await;
        }
    }

    /// Repeatedly attempts the same operations on a topic, a group and a transactional id that all have the
    /// same name.
    async fn access_same_name_resources(mut self) {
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
            self.send_and_check(DescribeConfigs, topic, &configs(TOPIC), |response| {
                response.results[0].error_code
            })
            .await;
            self.send_and_check(DescribeConfigs, group, &configs(OF_GROUP), |response| {
                response.results[0].error_code
            })
            .await;
            self.send_and_check(Describe, group, &groups, |response| response.groups[0].error_code).await;
            self.send_and_check(Describe, transactional_id, &transactions, |response| {
                response.transaction_states[0].error_code
            })
            .await;
        }
    }

    async fn fetch_in_sessions(mut self) {
        while !self.client.world.is_stopping() {
            self.client.sleep_between(50, 300).await;
            self.run_fetch_session().await;
        }
    }

    /// Fetches repeatedly in one fetch session, and checks each response against the ACLs. Only the first
    /// request lists the partition, but the broker must also require the `Read` permission for the later ones.
    /// Returns `None` if the session ends early.
    async fn run_fetch_session(&mut self) -> Option<()> {
        let TopicInfo { name, id: topic_id, .. } = self.topic.clone();
        let fetch_offset = list_offset(&mut self.client, &self.topic, 0, EARLIEST).await?.offset;
        let (node, _) = self.client.leader(self.topic.key(0)).await?;
        let partition = FetchPartition { fetch_offset, partition_max_bytes: 1, ..Default::default() };
        let topics = vec![FetchTopic { topic: name.clone(), topic_id, partitions: vec![partition] }];
        let mut request = FetchRequest { topics, session_epoch: 0, ..Default::default() };
        let version = self.client.pick_version::<FetchRequest>();
        while request.session_epoch < SESSION_FETCHES && !self.client.world.is_stopping() {
            let before = self.node_acls(node..=node)?;
            let response = self.client.send_to_host(&node_host(node), &request, version).await?;
            let are_acls_unchanged = Arc::ptr_eq(&before[0], &self.node_acls(node..=node)?[0]);
            let code =
                response.responses.first().and_then(|topic| Some(topic.partitions.first()?.error_code));
            if are_acls_unchanged && let Some(code) = code {
                self.check_authorization(
                    &before[0],
                    Read,
                    Resource::topic(&name),
                    code,
                    format_args!("a fetch of a session at node {node}"),
                );
            }
            if response.error_code.is_error() || response.session_id == 0 {
                return None;
            }
            request.topics.clear();
            request.session_id = response.session_id;
            request.session_epoch += 1;
            self.client.sleep_between(30, 120).await;
        }
        Some(())
    }

    /// Checks that `code` is the resource's authorization error exactly when `acls` forbid the operation, and
    /// reports a violation of O51 otherwise. Ignores a timeout and an unknown topic id, which do not reveal the
    /// node's decision.
    fn check_authorization(
        &self,
        acls: &Acls,
        operation: Operation,
        resource: Resource<'_>,
        code: ErrorCode,
        request_description: impl Display,
    ) {
        let user = &self.client.name;
        let Some(allows_unprotected) = is_enabled_on_nodes(&self.client.world, ALLOW_UNPROTECTED) else {
            return;
        };
        let is_allowed = UserPermissions { acls, user, allows_unprotected }.can_request(operation, resource);
        let is_undecided = code == ErrorCode::RequestTimedOut
            || (resource.0 == ResourceType::Topic && code == ErrorCode::UnknownTopicId);
        if !is_undecided && is_allowed == (code == resource.0.authorization_error()) {
            let verdict = if is_allowed { "allow" } else { "forbid" };
            let operation_name = operation.name();
            let violation = format_args!(
                "{request_description}: {user} receives {code}, but the node's ACLs {verdict} {operation_name} on {resource}"
            );
            self.client.world.history().report_violation("O51", violation);
        }
    }

    /// Returns the current ACLs of each node in `nodes`, or `None` if one of them is not running.
    fn node_acls(&self, nodes: std::ops::RangeInclusive<i32>) -> Option<Vec<Arc<Acls>>> {
        let history = self.client.world.history();
        nodes.map(|id| Some(history.nodes.get(&id)?.upgrade()?.image().security().acls.clone())).collect()
    }

    async fn send_and_check<R: Request<Response: Send> + Sync>(
        &mut self,
        operation: Operation,
        resource: Resource<'_>,
        request: &R,
        error_code_of: impl FnOnce(R::Response) -> ErrorCode,
    ) -> Option<()> {
        self.client.sleep_between(5, 60).await;
        let last = self.client.world.hosts.len() as i32;
        let (node, version) =
            (self.client.rng.within(1, last as u64) as i32, self.client.pick_version::<R>());
        // The controller authorizes changes, and any node may be the controller.
        let deciding_nodes = if operation == Alter { 1..=last } else { node..=node };
        let before = self.node_acls(deciding_nodes.clone())?;
        let code = error_code_of(self.client.send_to_host(&node_host(node), request, version).await?);
        let are_acls_unchanged = before
            .iter()
            .zip(self.node_acls(deciding_nodes)?)
            .all(|(earlier, current)| Arc::ptr_eq(earlier, &current) && current == before[0]);
        if are_acls_unchanged {
            self.check_authorization(
                &before[0],
                operation,
                resource,
                code,
                format_args!("{} at node {node}", R::KEY),
            );
        }
        Some(())
    }
}
