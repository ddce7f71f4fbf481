//! The doors between a handler and the node. A handler names what it does to what, and gets that much.
//!
//! The ACLs are checked here. The node is private to this module, so no handler reaches a partition, a group or the cluster in
//! another way. A handler that takes the metadata checks each topic that it names. `HIGHWATER_LOG=highwater_broker::api::authorization=trace`
//! logs each check.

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

/// One request's access to the broker. A request that waits keeps a clone.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    node: Arc<Node>,
    /// The request's name, for the log.
    request: &'static str,
    rights: Option<Arc<Rights>>,
}

impl Access {
    pub(super) const fn new(node: Arc<Node>, request: &'static str, rights: Option<Arc<Rights>>) -> Self {
        Self { node, request, rights }
    }

    /// Whether any ACL applies to the client.
    pub(super) const fn is_restricted(&self) -> bool {
        self.rights.is_some()
    }

    /// Whether the client has a right. A denial is neither logged nor counted, so use this to filter resources that the client
    /// did not name, such as the list of all topics.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.rights.as_ref().is_none_or(|rights| {
            tracing::trace!("{} needs {}:{}", self.request, resource.0.word(), operation.word());
            rights.allow(operation, resource)
        })
    }

    /// Checks a right on a resource that the client named. A denial is logged and counted.
    pub(super) fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        let Some(rights) = self.rights.as_ref().filter(|_| !self.allows(operation, resource)) else {
            return Ok(());
        };
        rights.report(self.request, operation, resource);
        Err(resource.0.refusal())
    }

    /// As [`Access::check`]. An id that the metadata do not have yet is unknown, whatever comes a moment later.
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

    /// Whether the client lacks a right on a topic that it has named.
    pub(super) fn denies(&self, operation: Operation, topic: &str) -> bool {
        self.check(operation, Resource::topic(topic)).is_err()
    }

    /// Whether a list may show a topic to the client.
    pub(super) fn shows(&self, topic: &str) -> bool {
        self.allows(Operation::Describe, Resource::topic(topic))
    }

    /// Takes from the bits of `authorizedOperations` what the client may not do (KIP-430).
    pub(super) fn narrow(&self, operations: &mut i32, resource: Resource<'_>) {
        let is_hidden = *operations > 0 && !self.allows(Operation::Describe, resource);
        for operation in Operation::ALL {
            let bit = 1 << *operation as i8;
            if *operations & bit != 0 && (is_hidden || !self.allows(*operation, resource)) {
                *operations &= !bit;
            }
        }
    }

    /// For requests in which a right on the cluster stands in for the rights on all that they name.
    pub(super) fn widened(&self, operation: Operation) -> Self {
        let rights = self.rights.clone().filter(|_| !self.allows(operation, Resource::CLUSTER));
        Self::new(self.node.clone(), self.request, rights)
    }

    /// A partition of this broker, or the error that Kafka answers.
    pub(super) fn partition(
        &self,
        operation: Operation,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Arc<Partition>, ErrorCode> {
        self.check_topic(operation, topic)?;
        self.node.partition_table().find(topic, index)
    }

    /// The metadata. The caller checks each topic that it shows or changes.
    pub(super) fn metadata(&self) -> Metadata<'_> {
        Metadata(&self.node)
    }

    /// The coordinator of a group or a transactional id, wherever it is.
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

    /// The partitions of a topic of coordinators that this broker leads. The caller checks each key that it lists.
    pub(super) fn coordinators(&self, kind: &CoordinatorTopic) -> Vec<Arc<Partition>> {
        let image = self.node.image();
        let Some(topic) = image.topic(kind.name) else { return Vec::new() };
        let leader = |partition: &Partition| topic.partitions.get(&partition.id().partition)?.leader;
        let mut partitions = self.node.partition_table().of_topic(topic.id);
        partitions.retain(|partition| leader(partition) == Some(self.id()));
        partitions
    }

    /// Brokers, voters, quotas, users and disks.
    pub(super) fn cluster(&self, operation: Operation) -> Result<Cluster<'_>, ErrorCode> {
        self.check(operation, Resource::CLUSTER).map(|()| Cluster(&self.node))
    }

    /// An id for an idempotent producer. The right to write to some topic is enough.
    pub(super) fn unused_producer_id(&self) -> Result<ProducerId, ErrorCode> {
        if self.rights.as_ref().is_some_and(|rights| !rights.allow_writing_somewhere()) {
            self.cluster(Operation::IdempotentWrite)?;
        }
        Cluster(&self.node).unused_producer_id().ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// The sessions, cells and stored states of share groups, for a request whose group and topics are checked.
    pub(super) fn shares(&self) -> &Arc<Shares> {
        self.node.shares()
    }
}

/// Why something is refused, for an answer that has room for it.
pub(super) fn lacks(operation: Operation, on: &str) -> String {
    format!("The user lacks the {} permission on {on}.", operation.word())
}

/// What every request may use.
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

    /// Whether it has been without a controller for longer than an election takes.
    pub(super) fn is_cut_off(&self) -> bool {
        let session_ms = self.broker_config().broker_session_timeout_ms.unsigned_abs();
        self.node.controller().silence().as_millis() > 3 * u128::from(session_ms)
    }

    pub(super) fn holds_lease(&self) -> bool {
        self.node.membership().holds_lease()
    }

    pub(super) fn data_dir(&self) -> &DataDir {
        self.node.data_dir()
    }

    pub(super) fn notice_is_due(&self, subject: String) -> Option<u64> {
        self.node.shell().notice_is_due(subject)
    }

    /// Whether the topic of these coordinators is created yet.
    pub(super) fn has(&self, topic: &CoordinatorTopic) -> bool {
        self.node.image().topic(topic.name).is_some()
    }

    /// Whether another broker leads a partition, or will as soon as the controller knows that this one's disk is full.
    pub(super) fn hands_over(&self, partition: &Partition) -> bool {
        self.node.image().is_led_elsewhere_when_sick(partition.id(), self.node.id())
    }

    /// Where clients of a listener reach a broker.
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

    /// Refuses the whole request unless the client has this right on the cluster.
    pub(super) fn cluster(self, operation: Operation) -> Option<(Self, Cluster<'a>)> {
        match self.broker.cluster(operation) {
            Ok(cluster) => return Some((self, cluster)),
            Err(code) => self.refuse(code, lacks(operation, "the cluster")),
        }
        None
    }

    /// Refuses the whole request unless the node has delegation tokens.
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

    /// Gives the connection a person's permissions and address for good. Returns false unless a node's own client asks.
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

    /// Lets the active controller answer, if this node is not it. Gives the call back if it is.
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

    /// Has topics created that do not exist, and calls `answer` when they do, or when the client has waited long enough. The
    /// request for that passes the controller's doors in the client's name.
    pub(super) fn create_then(self, names: Vec<String>, answer: impl FnOnce(Responder) + Send + 'static) {
        let client: OnBehalf<'_> =
            (&self.conn.info, self.caller.principal(), self.caller.client_id().cloned());
        let responder = self.responder;
        self.broker.node.creations().create_then(&client, names, move || answer(responder));
    }

    /// Has topics created later on the client's behalf. The controller checks its rights.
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

/// The committed metadata, and the controller that changes them.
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

    /// The object store, to try settings on.
    pub(super) fn bucket(self) -> &'a Bucket {
        &self.0.shell().bucket
    }

    pub(super) fn backups(self) -> &'a Arc<crate::tiering::Orders> {
        self.0.backups()
    }

    /// How old the image may be.
    pub(super) fn age(self) -> Duration {
        self.0.controller().silence()
    }

    /// Asks the leaders of partitions how many records are left in them.
    pub(super) fn ask_left(
        self,
        asked: Vec<(TopicPartition, Undone)>,
        then: impl FnOnce(Vec<Option<Left>>) + Send + 'static,
    ) {
        ask_left(self.0.shares().states(), (self.0.view(), self.0.shell()), asked, then);
    }

    /// Has the controller plan what a request asks for, and answers when that is carried out. What is overdue by then, because the
    /// controller was busy, is not begun: nobody waits for it, and others do.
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

/// The coordinator of one key.
#[derive(Clone, Copy)]
pub(super) struct Coordinator<'a> {
    node: &'a Node,
    kind: &'a CoordinatorTopic,
    pub(super) key: &'a str,
}

impl Coordinator<'_> {
    /// The broker on which it runs.
    pub(super) fn broker(self) -> Option<BrokerId> {
        self.kind.leader_of(&self.node.image(), self.key).map(|(_, leader)| leader)
    }

    /// The partition in whose cell it runs, wherever that is.
    pub(super) fn partition(self) -> Option<TopicPartition> {
        self.kind.partition_of(&self.node.image(), self.key)
    }

    /// A producer id for a transactional id that has none, or has used up its epochs.
    pub(super) fn unused_producer_id(self) -> Option<ProducerId> {
        Cluster(self.node).unused_producer_id()
    }

    /// The partition of this broker in whose cell it runs.
    pub(super) fn here(self) -> Result<Arc<Partition>, ErrorCode> {
        let id = self.partition().ok_or(ErrorCode::CoordinatorNotAvailable)?;
        // Whoever leads the partition has a replica.
        self.node.partition_table().get(id).ok_or(ErrorCode::NotCoordinator)
    }

    pub(super) fn share_group_config(self) -> ShareGroupConfig {
        self.node.view().share_group_config(self.key)
    }

    /// The topics, and this group's settings as `config` reads them.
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

/// The cluster as a whole.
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

    /// `None` while the next block of ids is on its way from the controller.
    pub(super) fn unused_producer_id(self) -> Option<ProducerId> {
        let id = self.0.membership().producer_ids().take();
        self.0.membership().refill_producer_ids();
        id
    }

    pub(super) fn log_dir(self, request: DescribeLogDirsRequest) -> DescribeLogDirsResult {
        log_dir(self.0, request.topics, request.include_activity)
    }

    /// Creates a topic of coordinators: another node asks, or this one for its client, and this is the active controller.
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
