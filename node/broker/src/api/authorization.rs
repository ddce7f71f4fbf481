//! The authorization layer between the request handlers and the node. A handler states an operation and a
//! resource to [`BrokerAccess`], which checks the ACLs and returns access to that resource only.
//!
//! The reference to the node is private to this module, so a handler has no other way to reach a partition, a
//! group or the cluster. A handler that reads the metadata must itself check each topic that it names.
//! `HIGHWATER_LOG=highwater_broker::api::authorization=trace` logs each check.

use super::log_dir;
use super::{RequestCall, Responder};
use crate::audit;
use crate::controller::ControllerCell;
use crate::forward::Requester;
use crate::node::Node;
use crate::partition::Partition;
use crate::requests::fetches::FetchSessionRegistry;
use crate::requests::presence::BrokerPresence;
use crate::requests::readers::ReaderRegistry;
use crate::requests::scratch_pool::ScratchPool;
use crate::runtime::clock::Clock;
use crate::runtime::counters::NodeCounters;
use crate::runtime::jobs::JobQueue;
use crate::runtime::time_slicing::TimeSlicedPool;
use crate::runtime::timers::Timers;
use crate::security::{ConnectionPermissions, UiUser};
use crate::share::ShareService;
use crate::share::query_backlogs;
use crate::start::features::TRANSACTION_VERSION;
use crate::storage::log::DataDir;
use crate::tiering::Bucket;
use highwater_core::config::{AssignedGroupConfig, ConfigLayers, ConfigMap};
use highwater_core::config::{BrokerConfig, ShareGroupConfig};
use highwater_core::coordinator::group::assigned::GroupEnvironment;
use highwater_core::coordinator::internal_topics::{CoordinatorTopic, InternalTopicSettings, key_type};
use highwater_core::fetch::{RecheckCause, SentBatches};
use highwater_core::ids::{BrokerId, ProducerId, TopicId, TopicPartition};
use highwater_core::metadata::ConfigResource;
use highwater_core::metadata::{Controller, DescribeContext, Endpoint, MetadataImage, Plan, PlanContext};
use highwater_core::security::{NODE, Resource, ResourceType, TokenSettings};
use highwater_core::share::{BacklogOffsets, PartitionBacklog};
use highwater_mirror::message::MirrorBrokerRequest;
use highwater_protocol::messages::CreatableTopic;
use highwater_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResult};
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{BrokerFeatures, ErrorCode, Message};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use highwater_core::security::Operation;

/// A request handler's access to the broker, restricted by the client's permissions. A request that completes
/// asynchronously keeps a clone.
#[derive(Clone, Debug)]
pub(crate) struct BrokerAccess {
    node: Arc<Node>,
    /// The name of the request's API, for log messages.
    api_name: &'static str,
    permissions: Option<Arc<ConnectionPermissions>>,
}

impl BrokerAccess {
    pub(super) const fn new(
        node: Arc<Node>,
        api_name: &'static str,
        permissions: Option<Arc<ConnectionPermissions>>,
    ) -> Self {
        Self { node, api_name, permissions }
    }

    /// Whether the client is subject to ACLs. `false` for a super user, or if the node has no authorizer; every
    /// check then succeeds.
    pub(super) const fn is_restricted(&self) -> bool {
        self.permissions.is_some()
    }

    /// Whether the client may perform `operation` on `resource`. A denial is neither logged nor counted, so use
    /// this to filter resources that the client did not name, such as the list of all topics.
    pub(super) fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.permissions.as_ref().is_none_or(|permissions| {
            tracing::trace!("{} needs {}:{}", self.api_name, resource.0.name(), operation.name());
            permissions.is_allowed(operation, resource)
        })
    }

    /// Authorizes `operation` on a resource that the client named. A denial is logged and counted.
    pub(super) fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        let Some(permissions) = self.permissions.as_ref().filter(|_| !self.is_allowed(operation, resource))
        else {
            return Ok(());
        };
        permissions.report_denial(self.api_name, operation, resource);
        Err(resource.0.authorization_error())
    }

    /// Authorizes `operation` on a topic given by name or id. A denial is logged and counted. If ACLs restrict
    /// the client, an id that is not in the metadata yet fails with `UnknownTopicId`, even if the topic appears
    /// a moment later.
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
    pub(super) fn is_topic_denied(&self, operation: Operation, topic: &str) -> bool {
        self.check(operation, Resource::topic(topic)).is_err()
    }

    /// Whether the client may describe `topic`, and so may see it in a listing. A denial is not logged.
    pub(super) fn can_describe_topic(&self, topic: &str) -> bool {
        self.is_allowed(Operation::Describe, Resource::topic(topic))
    }

    /// Clears the bits of an `authorizedOperations` field for the operations that the client may not perform on
    /// `resource` (KIP-430). Clears all operations if the client may not describe the resource.
    pub(super) fn restrict_authorized_operations(&self, operations: &mut i32, resource: Resource<'_>) {
        let is_hidden = *operations > 0 && !self.is_allowed(Operation::Describe, resource);
        for operation in Operation::ALL {
            let bit = 1 << *operation as i8;
            if *operations & bit != 0 && (is_hidden || !self.is_allowed(*operation, resource)) {
                *operations &= !bit;
            }
        }
    }

    /// Returns unrestricted access if the client may perform `operation` on the cluster, and otherwise a copy
    /// of this access. Used for requests in which a cluster permission replaces the permissions on the
    /// individual resources.
    pub(super) fn with_cluster_override(&self, operation: Operation) -> Self {
        let permissions = self.permissions.clone().filter(|_| !self.is_allowed(operation, Resource::CLUSTER));
        Self::new(self.node.clone(), self.api_name, permissions)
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

    /// Has a local partition verify batches that the client was sent earlier. Does nothing if the partition has
    /// been deleted or moved since. Checks no ACL, because the fetch was authorized and the client learns nothing.
    pub(super) fn recheck_batches(
        &self,
        topic: TopicRef<'_>,
        index: i32,
        batches: SentBatches,
        cause: RecheckCause,
    ) {
        if let Ok(partition) = self.node.partition_table().find(topic, index) {
            partition.recheck(batches, cause);
        }
    }

    /// Returns access to the cluster metadata without checking any ACL. The handler must authorize each topic
    /// that it returns or changes.
    pub(super) fn metadata(&self) -> MetadataAccess<'_> {
        MetadataAccess(&self.node)
    }

    /// Authorizes `operation` on the group or transactional id `key`, and returns a handle to its coordinator,
    /// which may run on another broker.
    pub(super) fn coordinator<'a>(
        &'a self,
        operation: Operation,
        kind: &'a CoordinatorTopic,
        key: &'a str,
    ) -> Result<CoordinatorAccess<'a>, ErrorCode> {
        let resource_type = if kind.key_type == key_type::TRANSACTION {
            ResourceType::TransactionalId
        } else {
            ResourceType::Group
        };
        self.check(operation, Resource(resource_type, key)).map(|()| CoordinatorAccess {
            node: &self.node,
            kind,
            key,
        })
    }

    /// Returns the partitions of the coordinator topic `kind` that this broker leads. The handler must
    /// authorize each group or transactional id that it lists.
    pub(super) fn coordinator_partitions(&self, kind: &CoordinatorTopic) -> Vec<Arc<Partition>> {
        let image = self.node.image();
        let Some(topic) = image.topic(kind.name) else { return Vec::new() };
        let leader = |partition: &Partition| topic.partitions.get(&partition.id().partition)?.leader;
        let mut partitions = self.node.partition_table().topic_partitions(topic.id);
        partitions.retain(|partition| leader(partition) == Some(self.id()));
        partitions
    }

    /// Authorizes `operation` on the cluster and returns access to cluster-wide resources: brokers, voters,
    /// quotas, users and disks.
    pub(super) fn cluster(&self, operation: Operation) -> Result<ClusterAccess<'_>, ErrorCode> {
        self.check(operation, Resource::CLUSTER).map(|()| ClusterAccess(&self.node))
    }

    /// Allocates an id for an idempotent producer. The client needs `Write` on at least one topic, or
    /// `IdempotentWrite` on the cluster. Fails with `CoordinatorLoadInProgress` while this broker waits for its
    /// next block of ids.
    pub(super) fn allocate_producer_id(&self) -> Result<ProducerId, ErrorCode> {
        if self.permissions.as_ref().is_some_and(|permissions| !permissions.can_write_any_topic()) {
            self.cluster(Operation::IdempotentWrite)?;
        }
        ClusterAccess(&self.node).allocate_producer_id().ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// Returns the service that holds the share sessions and share partitions, and reaches their persisted
    /// state. Checks no ACL: the handler must already have authorized the group and its topics.
    pub(super) fn shares(&self) -> &Arc<ShareService> {
        self.node.shares()
    }
}

/// Builds the error message for a denied `operation` on `resource`, for responses that have a message field.
pub(super) fn missing_permission_message(operation: Operation, resource: &str) -> String {
    format!("The user lacks the {} permission on {resource}.", operation.name())
}

/// Node services that every request may use without authorization.
impl BrokerAccess {
    pub(super) fn id(&self) -> BrokerId {
        self.node.id()
    }

    pub(super) fn clock(&self) -> &Clock {
        self.node.clock()
    }

    pub(super) fn timers(&self) -> &Timers {
        self.node.timers()
    }

    pub(super) fn jobs(&self) -> &JobQueue {
        self.node.jobs()
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.node.spawn(task);
    }

    /// Saves the groups' offsets in mirrored topics whose deletion the caller has authorized.
    pub(super) async fn save_mirrored_offsets(&self, topics: &[TopicId], time_limit: Option<Duration>) {
        self.node.mirrors().save_offsets_before_deletion(topics, time_limit).await;
    }

    /// Discards the saved offsets of groups whose deletion the caller has authorized. Returns whether it succeeded.
    pub(super) async fn discard_mirrored_offsets(&self, groups: Vec<String>) -> bool {
        self.node.mirrors().notify_controller(MirrorBrokerRequest::DiscardSavedOffsets(groups)).await
    }

    /// Lets a group follow the source again in `topics`, after a deletion of its offsets that the caller has authorized.
    /// Returns whether it succeeded.
    pub(super) async fn release_mirrored_offsets(&self, group: String, topics: Vec<TopicId>) -> bool {
        self.node.mirrors().notify_controller(MirrorBrokerRequest::ReleaseOffsets(group, topics)).await
    }

    pub(super) fn pattern_workers(&self) -> &TimeSlicedPool {
        &self.node.shell().pattern_pool
    }

    pub(super) fn cold_reader(&self) -> &crate::partition::ColdReader {
        &self.node.shell().cold
    }

    pub(super) fn read_workers(&self) -> &TimeSlicedPool {
        &self.node.shell().read_pool
    }

    pub(super) fn counters(&self) -> &NodeCounters {
        self.node.counters()
    }

    pub(super) fn broker_config(&self) -> Arc<BrokerConfig> {
        self.node.broker_config()
    }

    pub(super) fn fetch_bytes_max(&self) -> usize {
        self.node.fetch_bytes_max()
    }

    pub(super) fn fetch_sessions(&self) -> &Arc<FetchSessionRegistry> {
        self.node.fetch_sessions()
    }

    pub(super) fn readers(&self) -> &ReaderRegistry {
        self.node.view().readers()
    }

    pub(super) fn presence(&self) -> &BrokerPresence {
        self.node.presence()
    }

    pub(super) fn scratch_pool(&self) -> &ScratchPool {
        self.node.scratch_pool()
    }

    pub(super) fn features(&self) -> BrokerFeatures {
        self.node.features()
    }

    pub(super) fn can_serve_share_groups(&self) -> bool {
        self.node.can_serve_share_groups()
    }

    pub(super) fn can_serve_transactions(&self) -> bool {
        self.node.is_feature_possibly_enabled(TRANSACTION_VERSION)
    }

    pub(super) fn can_serve_feature(&self, feature: &str) -> bool {
        self.node.is_feature_possibly_enabled(feature)
    }

    pub(super) fn has_acls(&self) -> bool {
        self.node.security().has_authorizer()
    }

    pub(super) fn uuid(&self) -> [u8; 16] {
        self.node.uuid()
    }

    /// Whether this node has had no contact with an active controller for longer than an election takes (three
    /// broker session timeouts).
    pub(super) fn is_isolated(&self) -> bool {
        let session_ms = self.broker_config().broker_session_timeout_ms.unsigned_abs();
        self.node.controller().metadata_age().as_millis() > 3 * u128::from(session_ms)
    }

    /// Whether this broker holds its lease, which guarantees that the controller has not moved the broker's
    /// partition leaderships to other brokers.
    pub(super) fn has_lease(&self) -> bool {
        self.node.membership().has_lease()
    }

    /// Whether a group coordinator has yet to lower the offsets of records that this node has lost in a requested
    /// topic.
    pub(super) fn is_offset_rewind_pending(
        &self,
        coordinator: TopicPartition,
        is_requested: impl Fn(TopicId) -> bool,
    ) -> bool {
        self.node.replicas().offset_rewinder().is_pending(coordinator, is_requested)
    }

    pub(super) fn data_dir(&self) -> &DataDir {
        self.node.data_dir()
    }

    /// Rate-limits log messages about `subject`. Returns the number of suppressed messages if a message may be
    /// logged now, and otherwise `None`.
    pub(super) fn check_log_rate_limit(&self, subject: String) -> Option<u64> {
        self.node.shell().should_log(subject)
    }

    /// Whether the coordinator's internal topic `topic`, such as `__consumer_offsets`, exists in the metadata.
    pub(super) fn has_coordinator_topic(&self, topic: &CoordinatorTopic) -> bool {
        self.node.image().topic(topic.name).is_some()
    }

    /// Whether another broker leads `partition`, or an in-sync replica on a healthy disk could take over once
    /// the controller learns that this broker's disk is full.
    pub(super) fn has_alternative_leader(&self, partition: &Partition) -> bool {
        self.node.image().has_alternative_leader(partition.id(), self.node.id())
    }

    /// Returns the address that `broker` advertises to clients of `listener`.
    pub(super) fn endpoint(&self, broker: BrokerId, listener: &str) -> Option<Endpoint> {
        self.node.image().broker(broker)?.endpoint(listener).cloned()
    }
}

impl<'a> RequestCall<'a> {
    pub(super) fn partition(
        &self,
        operation: Operation,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Arc<Partition>, ErrorCode> {
        self.broker.partition(operation, topic, index)
    }

    pub(super) fn metadata(&self) -> MetadataAccess<'a> {
        self.broker.metadata()
    }

    pub(super) fn coordinator(
        &self,
        operation: Operation,
        kind: &'a CoordinatorTopic,
        key: &'a str,
    ) -> Result<CoordinatorAccess<'a>, ErrorCode> {
        self.broker.coordinator(operation, kind, key)
    }

    /// Authorizes `operation` on the cluster, and returns this request together with access to the cluster. On
    /// denial, sends an error response for the entire request and returns `None`.
    pub(super) fn authorize_cluster(self, operation: Operation) -> Option<(Self, ClusterAccess<'a>)> {
        match self.broker.cluster(operation) {
            Ok(cluster) => return Some((self, cluster)),
            Err(code) => self.reject(code, missing_permission_message(operation, "the cluster")),
        }
        None
    }

    /// Returns this request together with the metadata and the delegation token settings. If delegation tokens
    /// are disabled on this node, sends an error response for the entire request and returns `None`.
    pub(super) fn require_delegation_tokens(self) -> Option<(Self, MetadataAccess<'a>, TokenSettings)> {
        let (metadata, node) = (self.metadata(), &self.broker.node);
        match TokenSettings::from_settings(node.security().settings(&node.image(), self.listener())) {
            Some(settings) => return Some((self, metadata, settings)),
            None => {
                self.reject(ErrorCode::DelegationTokenAuthDisabled, "delegation.token.secret.key is not set");
            }
        }
        None
    }

    /// Permanently switches the connection to the permissions and address of `ui_user`. Returns `false` and
    /// changes nothing unless the connection belongs to a node's internal client that does not act for a user
    /// yet.
    pub(super) fn impersonate(&mut self, ui_user: UiUser) -> bool {
        let conn = &mut *self.conn;
        let is_node = &*conn.state.principal == NODE && conn.state.ui_user.is_none();
        if is_node {
            conn.info.peer.set_ip(ui_user.host);
            conn.state.set_principal(&self.broker.node, &conn.info, ui_user.principal());
            if ui_user.is_in_web_ui() {
                conn.state.audit = audit::ConnectionAuditState::for_web_ui();
            }
            conn.state.ui_user = Some(ui_user);
        }
        is_node
    }

    /// Returns this request for local handling if this node is the active controller. Otherwise returns `None`
    /// after forwarding a client's request to the active controller, or after replying "not controller" to an
    /// already forwarded request.
    pub(super) fn forward_unless_active_controller(self) -> Option<Self> {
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

    /// Auto-creates the missing topics `names`, and calls `respond` once the creation has succeeded, failed or
    /// timed out. Does not wait if no active controller is known.
    ///
    /// The controller authorizes the creation with the client's principal. A coordinator's internal topic is
    /// created with the node's principal instead.
    pub(super) fn create_topics_then(
        self,
        names: Vec<String>,
        respond: impl FnOnce(Responder) + Send + 'static,
    ) {
        let client: Requester<'_> =
            (&self.conn.info, self.caller.principal(), self.caller.client_id().cloned());
        let responder = self.responder;
        self.broker.node.auto_topic_creator().create_then(&client, names, move || respond(responder));
    }

    /// Returns a closure that creates the missing internal topics of a streams group in the background, on the
    /// client's behalf. The controller checks the client's permissions.
    pub(super) fn topic_creator(&self) -> impl FnOnce(Vec<CreatableTopic>) + Send + use<> {
        let (node, conn) = (self.broker.node.clone(), self.conn.info.clone());
        let (principal, client_id) = (self.caller.principal().to_owned(), self.caller.client_id().cloned());
        move |topics| {
            if !topics.is_empty() {
                let auto_topic_creator = node.auto_topic_creator().clone();
                node.jobs().submit(move || {
                    auto_topic_creator.create_streams_topics(&(&conn, &principal, client_id), topics);
                });
            }
        }
    }
}

/// A handler's access to the committed metadata, and to the controller that changes the metadata.
#[derive(Clone, Copy)]
pub(super) struct MetadataAccess<'a>(&'a Node);

impl<'a> MetadataAccess<'a> {
    pub(super) fn image(self) -> Arc<MetadataImage> {
        self.0.image()
    }

    /// Whether this node has opened the replicas of `image`, which it publishes before it does so.
    pub(super) fn is_applied(self, image: &MetadataImage) -> bool {
        self.0.applied_offset() >= image.offset()
    }

    pub(super) async fn wait_until_applied(self, image: &MetadataImage) {
        self.0.wait_until_applied(image.offset()).await;
    }

    /// Waits until this node has applied metadata that are newer than `image`.
    pub(super) async fn wait_for_change(self, image: &MetadataImage) {
        self.0.wait_until_applied(image.offset().plus(1)).await;
    }

    pub(super) fn describe_context(self, listener: &'a str) -> DescribeContext<'a> {
        self.0.describe_context(listener)
    }

    pub(super) fn plan_context(self) -> PlanContext<'a> {
        self.0.plan_context()
    }

    /// Returns the object store, for validating tiering settings against it.
    pub(super) fn bucket(self) -> &'a Bucket {
        self.0.bucket()
    }

    pub(super) fn backups(self) -> &'a Arc<crate::tiering::BackupRequests> {
        self.0.backups()
    }

    /// Returns how stale the metadata image may be: the time since this node was last in contact with a working
    /// metadata quorum.
    pub(super) fn age(self) -> Duration {
        self.0.controller().metadata_age()
    }

    /// Queries the partitions' leaders for each backlog, that is, the records that a group has not finished in
    /// a partition. `callback` receives one result per partition, which is `None` if the backlog is unknown.
    pub(super) fn query_backlogs(
        self,
        backlogs: Vec<(TopicPartition, BacklogOffsets)>,
        callback: impl FnOnce(Vec<Option<PartitionBacklog>>) + Send + 'static,
    ) {
        query_backlogs(self.0.shares().state_client(), (self.0.view(), self.0.shell()), backlogs, callback);
    }

    /// Has the controller run `plan`, which computes a request's metadata records and response. Sends the
    /// response once the records are committed and applied, or reports that this node is not the active
    /// controller.
    ///
    /// If the request's deadline passes before a busy controller runs `plan`, the request times out without a
    /// change, so that it does not delay requests whose clients are still waiting.
    pub(super) fn plan<R>(
        self,
        responder: Responder,
        plan: impl FnOnce(&Controller, PlanContext<'_>) -> Plan<R>,
    ) where
        R: Message + Clone + Send + 'static,
    {
        let (node, deadline) = (self.0, responder.deadline());
        node.controller().submit_for_client(
            |controller| {
                if deadline.is_some_and(|deadline| deadline <= node.clock().mono()) {
                    return Plan { records: Vec::new(), response: None };
                }
                plan(controller, node.plan_context()).map(Some)
            },
            move |planned| match planned {
                Ok(Some(response)) => responder.send(&response),
                Ok(None) => responder.time_out(),
                Err(_) => responder.not_controller(),
            },
        );
    }
}

/// An authorized handle to the coordinator of one group or transactional id.
#[derive(Clone, Copy)]
pub(super) struct CoordinatorAccess<'a> {
    node: &'a Node,
    kind: &'a CoordinatorTopic,
    pub(super) key: &'a str,
}

impl CoordinatorAccess<'_> {
    /// Returns the broker that coordinates this group or transactional id, or `None` if the coordinator's
    /// internal topic does not exist or its partition has no leader.
    pub(super) fn broker(self) -> Option<BrokerId> {
        self.kind.leader_for_key(&self.node.image(), self.key).map(|(_, leader)| leader)
    }

    /// Returns the partition of the internal topic that stores this group or transactional id, whichever broker
    /// leads it. Returns `None` if the topic does not exist.
    pub(super) fn partition(self) -> Option<TopicPartition> {
        self.kind.partition_for_key(&self.node.image(), self.key)
    }

    /// Allocates a producer id for a transactional id that has none yet or has exhausted its epochs. Returns
    /// `None` while this broker waits for its next block of ids.
    pub(super) fn allocate_producer_id(self) -> Option<ProducerId> {
        ClusterAccess(self.node).allocate_producer_id()
    }

    /// Returns this broker's replica of the partition that hosts the coordinator. Fails with
    /// `CoordinatorNotAvailable` if the internal topic does not exist, and with `NotCoordinator` if no local
    /// replica is online.
    pub(super) fn local_partition(self) -> Result<Arc<Partition>, ErrorCode> {
        let id = self.partition().ok_or(ErrorCode::CoordinatorNotAvailable)?;
        // A broker without a replica cannot be the partition's leader.
        self.node.partition_table().get(id).ok_or(ErrorCode::NotCoordinator)
    }

    pub(super) fn share_group_config(self) -> ShareGroupConfig {
        self.node.view().share_group_config(self.key)
    }

    /// Returns the metadata image and the effective settings that the coordinator needs for this consumer or
    /// streams group. `config` computes the settings from the broker's and the group's configuration.
    pub(super) fn environment(
        self,
        config: fn(&ConfigLayers<'_>, &ConfigMap) -> AssignedGroupConfig,
    ) -> Arc<GroupEnvironment> {
        let (view, image) = (self.node.view(), self.node.image());
        let config = config(
            &image.layers(view.id(), view.static_config()),
            image.config(&ConfigResource::Group(self.key.to_owned())),
        );
        Arc::new(GroupEnvironment { image, config })
    }
}

/// A handler's access to cluster-wide resources, granted after a permission on the cluster has been checked.
#[derive(Clone, Copy)]
pub(super) struct ClusterAccess<'a>(&'a Node);

impl<'a> ClusterAccess<'a> {
    pub(super) fn healing(self) -> &'a crate::registration::healing::HealingService {
        self.0.healing()
    }

    pub(super) const fn metadata(self) -> MetadataAccess<'a> {
        MetadataAccess(self.0)
    }

    pub(super) fn controller(self) -> &'a ControllerCell {
        self.0.controller()
    }

    pub(super) fn plan_context(self) -> PlanContext<'a> {
        self.0.plan_context()
    }

    pub(super) fn bucket(self) -> &'a Bucket {
        self.0.bucket()
    }

    pub(super) fn mirrors(self) -> &'a Arc<crate::mirrors::MirrorService> {
        self.0.mirrors()
    }

    /// Allocates a producer id. Returns `None` while this broker waits for the next block of ids from the
    /// controller.
    pub(super) fn allocate_producer_id(self) -> Option<ProducerId> {
        let id = self.0.membership().producer_ids().allocate();
        self.0.membership().refill_producer_ids();
        id
    }

    pub(super) fn health_findings(self) -> Vec<highwater_core::health::NodeFinding> {
        self.0.health_findings()
    }

    pub(super) fn health_gauges(self) -> highwater_core::health::NodeGauges {
        self.0.health_gauges()
    }

    pub(super) fn log_dir(self, request: DescribeLogDirsRequest) -> DescribeLogDirsResult {
        log_dir(self.0, request.topics, request.include_activity)
    }

    /// Creates a coordinator's internal topic and then calls `respond`, even if the creation failed, which is
    /// logged. Runs on the active controller, when any node needs the topic for a client. If this node is no
    /// longer the active controller, reports that instead of calling `respond`.
    pub(super) fn create_internal_topic(
        self,
        responder: Responder,
        topic: &'static CoordinatorTopic,
        respond: impl FnOnce(Responder) + Send + 'static,
    ) {
        let node = self.0;
        let InternalTopicSettings { partitions, replication_factor, configs } =
            topic.settings(&node.broker_config());
        let auto_topic_creator = node.auto_topic_creator().clone();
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
                        auto_topic_creator.log_creation_failure(topic.name, code.name());
                    }
                    respond(responder);
                }
                Err(_) => responder.not_controller(),
            },
        );
    }
}
