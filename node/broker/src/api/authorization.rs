//! The authorization layer between the request handlers and the node. A handler states an operation and a
//! resource to [`BrokerAccess`], which checks the ACLs and returns access to that resource only.
//!
//! The reference to the node is private to this module, so a handler has no other way to reach a partition, a
//! group or the cluster. A handler that reads the metadata must itself check each topic that it names.
//! `HIGHWATER_LOG=highwater_broker::api::authorization=trace` logs each check.

use super::log_dir;
use super::{Call, Responder};
use crate::audit;
use crate::controller::ControllerCell;
use crate::node::Node;
use crate::partition::Partition;
use crate::requests::creation::OnBehalf;
use crate::requests::fetches::FetchHub;
use crate::requests::left::ask_left;
use crate::requests::presence::Presence;
use crate::requests::scratches::Scratches;
use crate::runtime::clock::Clock;
use crate::runtime::counters::Counters;
use crate::runtime::jobs::Jobs;
use crate::runtime::timers::Timers;
use crate::runtime::turns::Turns;
use crate::security::{Person, Rights};
use crate::share::Shares;
use crate::start::features::TRANSACTION_VERSION;
use crate::storage::log::DataDir;
use crate::tiering::Bucket;
use highwater_core::config::{AssignedGroupConfig, ConfigMap, Layers};
use highwater_core::config::{BrokerConfig, ShareGroupConfig};
use highwater_core::coordinator::group::assigned::Environment;
use highwater_core::coordinator::internal_topics::{CoordinatorTopic, TopicSettings, key_type};
use highwater_core::ids::{BrokerId, ProducerId, TopicId, TopicPartition};
use highwater_core::metadata::ConfigResource;
use highwater_core::metadata::{Asker, Controller, Endpoint, MetadataImage, Plan, PlanContext};
use highwater_core::security::{NODE, Resource, ResourceType, TokenSettings};
use highwater_core::share::{Left, Undone};
use highwater_protocol::messages::CreatableTopic;
use highwater_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResult};
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{ErrorCode, Features, Message};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use highwater_core::security::Operation;

/// One request's access to the broker, restricted by the client's permissions. A request that has to wait keeps
/// a clone.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    node: Arc<Node>,
    /// The name of the request's API, for log messages.
    request: &'static str,
    rights: Option<Arc<Rights>>,
}

impl Access {
    pub(super) const fn new(node: Arc<Node>, request: &'static str, rights: Option<Arc<Rights>>) -> Self {
        Self { node, request, rights }
    }

    /// Whether ACLs restrict the client. If not, every check succeeds.
    pub(super) const fn is_restricted(&self) -> bool {
        self.rights.is_some()
    }

    /// Whether the client may perform `operation` on `resource`. A denial is neither logged nor counted, so use
    /// this to filter resources that the client did not name, such as the list of all topics.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.rights.as_ref().is_none_or(|rights| {
            tracing::trace!("{} needs {}:{}", self.request, resource.0.word(), operation.word());
            rights.allow(operation, resource)
        })
    }

    /// Authorizes `operation` on a resource that the client named. A denial is logged and counted.
    pub(super) fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        let Some(rights) = self.rights.as_ref().filter(|_| !self.allows(operation, resource)) else {
            return Ok(());
        };
        rights.report(self.request, operation, resource);
        Err(resource.0.refusal())
    }

    /// Like [`BrokerAccess::check`], for a topic given by name or id. For a restricted client, an id that is
    /// not in the metadata yet fails with `UnknownTopicId`, even if the topic appears a moment later.
    pub(super) fn check_topic(&self, operation: Operation, topic: TopicRef<'_>) -> Result<(), ErrorCode> {
        match topic {
            _ if !self.is_restricted() => Ok(()),
            TopicRef::Name(name) => self.check(operation, Resource::topic(name)),
            TopicRef::Id(id) => {
                let image = self.node.image();
                self.check(
                    operation,
                    Resource::topic(&image.topic_by_id(TopicId(id.0)).ok_or(ErrorCode::UnknownTopicId)?.name),
                )
            }
        }
    }

    /// Whether the client lacks the permission for `operation` on a topic that it named. A denial is logged and
    /// counted.
    pub(super) fn denies(&self, operation: Operation, topic: &str) -> bool {
        self.check(operation, Resource::topic(topic)).is_err()
    }

    /// Whether the client may describe `topic`, and so may see it in a listing. A denial is not logged.
    pub(super) fn shows(&self, topic: &str) -> bool {
        self.allows(Operation::Describe, Resource::topic(topic))
    }

    /// Clears the bits of an `authorizedOperations` field for the operations that the client may not perform on
    /// `resource` (KIP-430).
    pub(super) fn narrow(&self, operations: &mut i32, resource: Resource<'_>) {
        let is_hidden = *operations > 0 && !self.allows(Operation::Describe, resource);
        for operation in Operation::ALL {
            let bit = 1 << *operation as i8;
            if *operations & bit != 0 && (is_hidden || !self.allows(*operation, resource)) {
                *operations &= !bit;
            }
        }
    }

    /// Returns unrestricted access if the client may perform `operation` on the cluster, and otherwise a copy
    /// of this access. Used for requests in which a cluster permission replaces the permissions on the
    /// individual resources.
    pub(super) fn widened(&self, operation: Operation) -> Self {
        let rights = self.rights.clone().filter(|_| !self.allows(operation, Resource::CLUSTER));
        Self::new(self.node.clone(), self.request, rights)
    }

    /// Authorizes `operation` on the topic and returns its local partition, or the error code that Kafka would
    /// send.
    pub(super) fn partition(
        &self,
        operation: Operation,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Arc<Partition>, ErrorCode> {
        self.check_topic(operation, topic)?;
        self.node.partition_table().find(topic, index)
    }

    /// Returns access to the metadata without any check. The handler must authorize each topic that it shows or
    /// changes.
    pub(super) fn metadata(&self) -> Metadata<'_> {
        Metadata(&self.node)
    }

    /// Authorizes `operation` on the group or transactional id `key`, and returns a handle to its coordinator,
    /// which may run on another broker.
    pub(super) fn coordinator<'a>(
        &'a self,
        operation: Operation,
        kind: &'a CoordinatorTopic,
        key: &'a str,
    ) -> Result<Coordinator<'a>, ErrorCode> {
        let protected = if kind.key_type == key_type::TRANSACTION {
            ResourceType::TransactionalId
        } else {
            ResourceType::Group
        };
        self.check(operation, Resource(protected, key)).map(|()| Coordinator { node: &self.node, kind, key })
    }

    /// Returns the partitions of the coordinator topic `kind` that this broker leads. The handler must
    /// authorize each group or transactional id that it lists.
    pub(super) fn coordinators(&self, kind: &CoordinatorTopic) -> Vec<Arc<Partition>> {
        let image = self.node.image();
        let Some(topic) = image.topic(kind.name) else { return Vec::new() };
        let leader = |partition: &Partition| topic.partitions.get(&partition.id().partition)?.leader;
        let mut partitions = self.node.partition_table().of_topic(topic.id);
        partitions.retain(|partition| leader(partition) == Some(self.id()));
        partitions
    }

    /// Authorizes `operation` on the cluster and returns access to cluster-wide resources: brokers, voters,
    /// quotas, users and disks.
    pub(super) fn cluster(&self, operation: Operation) -> Result<Cluster<'_>, ErrorCode> {
        self.check(operation, Resource::CLUSTER).map(|()| Cluster(&self.node))
    }

    /// Allocates an id for an idempotent producer. The client needs `Write` on at least one topic, or
    /// `IdempotentWrite` on the cluster.
    pub(super) fn unused_producer_id(&self) -> Result<ProducerId, ErrorCode> {
        if self.rights.as_ref().is_some_and(|rights| !rights.allow_writing_somewhere()) {
            self.cluster(Operation::IdempotentWrite)?;
        }
        Cluster(&self.node).unused_producer_id().ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// Returns the sessions, cells and persisted state of share groups. The handler must already have
    /// authorized the group and its topics.
    pub(super) fn shares(&self) -> &Arc<Shares> {
        self.node.shares()
    }
}

/// Builds the error message for a denied `operation` on `resource`, for responses that have a message field.
pub(super) fn lacks(operation: Operation, on: &str) -> String {
    format!("The user lacks the {} permission on {on}.", operation.word())
}

/// Node services that every request may use without authorization.
impl Access {
    pub(super) fn id(&self) -> BrokerId {
        self.node.id()
    }

    pub(super) fn clock(&self) -> &Clock {
        self.node.clock()
    }

    pub(super) fn timers(&self) -> &Timers {
        self.node.timers()
    }

    pub(super) fn jobs(&self) -> &Jobs {
        self.node.jobs()
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.node.spawn(task);
    }

    pub(super) fn patterns(&self) -> &Turns {
        &self.node.shell().patterns
    }

    pub(super) fn cold(&self) -> &crate::tiering::ColdReader {
        &self.node.shell().cold
    }

    pub(super) fn reads(&self) -> &Turns {
        &self.node.shell().reads
    }

    pub(super) fn counters(&self) -> &Counters {
        self.node.counters()
    }

    pub(super) fn broker_config(&self) -> Arc<BrokerConfig> {
        self.node.broker_config()
    }

    pub(super) fn fetch_bytes_max(&self) -> usize {
        self.node.fetch_bytes_max()
    }

    pub(super) fn fetches(&self) -> &Arc<FetchHub> {
        self.node.fetches()
    }

    pub(super) fn presence(&self) -> &Presence {
        self.node.presence()
    }

    pub(super) fn scratches(&self) -> &Scratches {
        self.node.scratches()
    }

    pub(super) fn features(&self) -> Features {
        self.node.features()
    }

    pub(super) fn serves_share_groups(&self) -> bool {
        self.node.serves_share_groups()
    }

    pub(super) fn serves_transactions(&self) -> bool {
        self.node.may_have(TRANSACTION_VERSION)
    }

    pub(super) fn serves(&self, feature: &str) -> bool {
        self.node.may_have(feature)
    }

    pub(super) fn has_acls(&self) -> bool {
        self.node.security().has_acls()
    }

    pub(super) fn uuid(&self) -> [u8; 16] {
        self.node.uuid()
    }

    /// Whether this node has had no contact with an active controller for longer than an election takes (three
    /// broker session timeouts).
    pub(super) fn is_cut_off(&self) -> bool {
        let session_ms = self.broker_config().broker_session_timeout_ms.unsigned_abs();
        self.node.controller().silence().as_millis() > 3 * u128::from(session_ms)
    }

    /// Whether this broker's lease is valid, so that no other broker can have been elected leader in its place.
    pub(super) fn holds_lease(&self) -> bool {
        self.node.membership().holds_lease()
    }

    pub(super) fn data_dir(&self) -> &DataDir {
        self.node.data_dir()
    }

    /// Rate-limits log messages about `subject`. Returns the number of suppressed messages if a message may be
    /// logged now, and otherwise `None`.
    pub(super) fn notice_is_due(&self, subject: String) -> Option<u64> {
        self.node.shell().notice_is_due(subject)
    }

    /// Whether the internal topic of this kind of coordinator has been created.
    pub(super) fn has(&self, topic: &CoordinatorTopic) -> bool {
        self.node.image().topic(topic.name).is_some()
    }

    /// Whether another broker leads `partition`, or will lead it as soon as the controller learns that this
    /// broker's disk is full.
    pub(super) fn hands_over(&self, partition: &Partition) -> bool {
        self.node.image().is_led_elsewhere_when_sick(partition.id(), self.node.id())
    }

    /// Returns the address that `broker` advertises to clients of `listener`.
    pub(super) fn endpoint(&self, broker: BrokerId, listener: &str) -> Option<Endpoint> {
        self.node.image().broker(broker)?.endpoint(listener).cloned()
    }
}

impl<'a> Call<'a> {
    pub(super) fn partition(
        &self,
        operation: Operation,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Arc<Partition>, ErrorCode> {
        self.broker.partition(operation, topic, index)
    }

    pub(super) fn metadata(&self) -> Metadata<'a> {
        self.broker.metadata()
    }

    pub(super) fn coordinator(
        &self,
        operation: Operation,
        kind: &'a CoordinatorTopic,
        key: &'a str,
    ) -> Result<Coordinator<'a>, ErrorCode> {
        self.broker.coordinator(operation, kind, key)
    }

    /// Authorizes `operation` on the cluster. On denial, rejects the entire request and returns `None`.
    pub(super) fn cluster(self, operation: Operation) -> Option<(Self, Cluster<'a>)> {
        match self.broker.cluster(operation) {
            Ok(cluster) => return Some((self, cluster)),
            Err(code) => self.refuse(code, lacks(operation, "the cluster")),
        }
        None
    }

    /// Returns the call together with the metadata and the delegation token settings. If delegation tokens are
    /// disabled on this node, rejects the entire request and returns `None`.
    pub(super) fn tokens(self) -> Option<(Self, Metadata<'a>, TokenSettings)> {
        let (metadata, node) = (self.metadata(), &self.broker.node);
        match TokenSettings::of(node.security().settings(&node.image(), self.listener())) {
            Some(settings) => return Some((self, metadata, settings)),
            None => {
                self.refuse(ErrorCode::DelegationTokenAuthDisabled, "delegation.token.secret.key is not set");
            }
        }
        None
    }

    /// Permanently switches the connection to the permissions and address of `ui_user`. Returns `false` and
    /// changes nothing unless the connection belongs to a node's internal client that does not act for a user
    /// yet.
    pub(super) fn speak_for(&mut self, person: Person) -> bool {
        let conn = &mut *self.conn;
        let is_node = &*conn.state.principal == NODE && conn.state.person.is_none();
        if is_node {
            conn.info.peer.set_ip(person.host);
            conn.state.identify(&self.broker.node, &conn.info, person.principal());
            if person.is_in_web_ui() {
                conn.state.audit = audit::History::of_web_ui();
            }
            conn.state.person = Some(person);
        }
        is_node
    }

    /// Returns the call if this node is the active controller. Otherwise forwards a client's request to the
    /// active controller, or answers an already forwarded request with "not controller", and returns `None`.
    pub(super) fn unless_active(self) -> Option<Self> {
        if self.broker.node.controller().is_active() {
            return Some(self);
        }
        match self.responder.is_client() {
            true => {
                let principal = self.caller.principal();
                self.broker.node.forwarder().forward(&self.conn.info, principal, self.raw, self.responder);
            }
            false => self.responder.not_controller(),
        }
        None
    }

    /// Auto-creates the missing topics `names`, and calls `respond` once they exist or the wait times out. The
    /// controller authorizes the creation with the client's principal.
    pub(super) fn create_then(self, names: Vec<String>, answer: impl FnOnce(Responder) + Send + 'static) {
        let client: OnBehalf<'_> =
            (&self.conn.info, self.caller.principal(), self.caller.client_id().cloned());
        let responder = self.responder;
        self.broker.node.creations().create_then(&client, names, move || answer(responder));
    }

    /// Returns a closure that creates topics in the background on the client's behalf. The controller checks
    /// the client's permissions.
    pub(super) fn creator(&self) -> impl FnOnce(Vec<CreatableTopic>) + Send + use<> {
        let (node, conn) = (self.broker.node.clone(), self.conn.info.clone());
        let (principal, client_id) = (self.caller.principal().to_owned(), self.caller.client_id().cloned());
        move |topics| {
            if !topics.is_empty() {
                let creations = node.creations().clone();
                node.jobs().submit(move || creations.create_for(&(&conn, &principal, client_id), topics));
            }
        }
    }
}

/// A handler's access to the committed metadata, and to the controller that changes the metadata.
#[derive(Clone, Copy)]
pub(super) struct Metadata<'a>(&'a Node);

impl<'a> Metadata<'a> {
    pub(super) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    pub(super) fn asker(self, listener: &'a str) -> Asker<'a> {
        self.0.asker(listener)
    }

    pub(super) fn plan_context(self) -> PlanContext<'a> {
        self.0.plan_context()
    }

    /// Returns the object store, for validating tiering settings against it.
    pub(super) fn bucket(self) -> &'a Bucket {
        &self.0.shell().bucket
    }

    pub(super) fn backups(self) -> &'a Arc<crate::tiering::Orders> {
        self.0.backups()
    }

    /// Returns how stale the metadata image may be: the time since this node was last in contact with a working
    /// metadata quorum.
    pub(super) fn age(self) -> Duration {
        self.0.controller().silence()
    }

    /// Queries the partitions' leaders for the number of records that remain in each backlog. `callback`
    /// receives one result per partition, with `None` if the backlog is unknown.
    pub(super) fn ask_left(
        self,
        asked: Vec<(TopicPartition, Undone)>,
        then: impl FnOnce(Vec<Option<Left>>) + Send + 'static,
    ) {
        ask_left(self.0.shares().states(), (self.0.view(), self.0.shell()), asked, then);
    }

    /// Submits a request's `plan` to the controller, and sends the response once the planned records are
    /// committed and applied.
    ///
    /// If the request's deadline has passed before a busy controller gets to it, the plan is skipped. The
    /// client no longer waits for it, and other requests do.
    pub(super) fn plan<R>(
        self,
        responder: Responder,
        plan: impl FnOnce(&Controller, PlanContext<'_>) -> Plan<R>,
    ) where
        R: Message + Clone + Send + 'static,
    {
        let (node, due) = (self.0, responder.due());
        node.controller().submit_for_client(
            |controller| {
                if due.is_some_and(|due| due <= node.clock().mono()) {
                    return Plan { records: Vec::new(), response: None };
                }
                plan(controller, node.plan_context()).map(Some)
            },
            move |planned| match planned {
                Ok(Some(response)) => responder.send(&response),
                Ok(None) => responder.give_up(),
                Err(_) => responder.not_controller(),
            },
        );
    }
}

/// An authorized handle to the coordinator of one group or transactional id.
#[derive(Clone, Copy)]
pub(super) struct Coordinator<'a> {
    node: &'a Node,
    kind: &'a CoordinatorTopic,
    pub(super) key: &'a str,
}

impl Coordinator<'_> {
    /// Returns the broker that runs the coordinator, if its partition has a leader.
    pub(super) fn broker(self) -> Option<BrokerId> {
        self.kind.leader_of(&self.node.image(), self.key).map(|(_, leader)| leader)
    }

    /// Returns the partition of the internal topic that hosts the coordinator, on whichever broker.
    pub(super) fn partition(self) -> Option<TopicPartition> {
        self.kind.partition_of(&self.node.image(), self.key)
    }

    /// Allocates a producer id for a transactional id that has none yet or has exhausted its epochs. Returns
    /// `None` while this broker waits for its next block of ids.
    pub(super) fn unused_producer_id(self) -> Option<ProducerId> {
        Cluster(self.node).unused_producer_id()
    }

    /// Returns this broker's replica of the partition that hosts the coordinator. Fails with
    /// `CoordinatorNotAvailable` if the internal topic does not exist, and with `NotCoordinator` if no local
    /// replica is online.
    pub(super) fn here(self) -> Result<Arc<Partition>, ErrorCode> {
        let id = self.partition().ok_or(ErrorCode::CoordinatorNotAvailable)?;
        // A broker without a replica cannot be the partition's leader.
        self.node.partition_table().get(id).ok_or(ErrorCode::NotCoordinator)
    }

    pub(super) fn share_group_config(self) -> ShareGroupConfig {
        self.node.view().share_group_config(self.key)
    }

    /// Returns the metadata image together with this group's settings, which the function `config` extracts.
    pub(super) fn environment(
        self,
        config: fn(&Layers<'_>, &ConfigMap) -> AssignedGroupConfig,
    ) -> Arc<Environment> {
        let (view, image) = (self.node.view(), self.node.image());
        let config = config(
            &image.layers(view.id(), view.fixed()),
            image.config(&ConfigResource::Group(self.key.to_owned())),
        );
        Arc::new(Environment { image, config })
    }
}

/// A handler's access to cluster-wide resources, granted after a permission on the cluster has been checked.
#[derive(Clone, Copy)]
pub(super) struct Cluster<'a>(&'a Node);

impl<'a> Cluster<'a> {
    pub(super) const fn metadata(self) -> Metadata<'a> {
        Metadata(self.0)
    }

    pub(super) fn controller(self) -> &'a ControllerCell {
        self.0.controller()
    }

    pub(super) fn plan_context(self) -> PlanContext<'a> {
        self.0.plan_context()
    }

    pub(super) fn bucket(self) -> &'a Bucket {
        &self.0.shell().bucket
    }

    pub(super) fn mirrors(self) -> &'a Arc<crate::mirrors::Mirrors> {
        self.0.mirrors()
    }

    /// Allocates a producer id. Returns `None` while this broker waits for the next block of ids from the
    /// controller.
    pub(super) fn unused_producer_id(self) -> Option<ProducerId> {
        let id = self.0.membership().producer_ids().take();
        self.0.membership().refill_producer_ids();
        id
    }

    pub(super) fn log_dir(self, request: DescribeLogDirsRequest) -> DescribeLogDirsResult {
        log_dir(self.0, request.topics, request.include_activity)
    }

    /// Creates a coordinator's internal topic and then calls `respond`. Runs on the active controller, when
    /// another node or this node needs the topic for a client.
    pub(super) fn create_internal_topic(
        self,
        responder: Responder,
        topic: &'static CoordinatorTopic,
        answer: impl FnOnce(Responder) + Send + 'static,
    ) {
        let node = self.0;
        let TopicSettings { partitions, replication_factor, configs } = topic.settings(&node.broker_config());
        let creations = node.creations().clone();
        node.controller().submit(
            |controller| {
                let configs: Vec<_> = configs.iter().map(|(name, value)| (*name, value.as_str())).collect();
                controller.plan_internal_topic(
                    node.plan_context(),
                    topic.name,
                    partitions,
                    replication_factor,
                    &configs,
                    TopicId(node.uuid()),
                )
            },
            move |planned: Result<Result<(), ErrorCode>, _>| match planned {
                Ok(created) => {
                    if let Err(code) = created {
                        creations.tell(topic.name, code.name());
                    }
                    answer(responder);
                }
                Err(_) => responder.not_controller(),
            },
        );
    }
}
