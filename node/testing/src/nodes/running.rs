//! Direct access to a running node, bypassing the Kafka protocol.

use super::host::{Spawner, run_on};
use highwater_broker::maintenance::retention::run_retention;
use highwater_broker::node::Node;
use highwater_broker::runtime::clock::FastForward;
use highwater_core::coordinator::group::requests::{DescribeGroups, Expire, Skip};
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC};
use highwater_core::coordinator::schemas::{Catalog, Read};
use highwater_core::coordinator::{CoordinatorRequest, partition_for};
use highwater_core::ids::{BrokerId, PartitionIndex, TopicPartition};
use highwater_protocol::messages::{DescribeGroupsRequest, DescribedRebalance};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// A coordinator responds only once its state is committed. This limits how long the timeline's queries delay a
/// client.
const DESCRIBE_TIMEOUT: Duration = Duration::from_millis(200);
/// Long enough for each background worker to run once.
const WORKER_WAKEUP_TIME: Duration = Duration::from_millis(30);
/// How long a skip waits for retention.
const RETENTION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct RunningNode {
    pub(crate) node: Arc<Node>,
    pub(crate) host: Spawner,
}

impl RunningNode {
    /// Whether this node's metadata lists the current incarnation of `other` as active, with all its replicas in
    /// sync.
    pub(crate) fn sees_in_sync(&self, other: &Self) -> bool {
        let image = self.node.image();
        let id = other.node.id();
        let is_active =
            image.broker(id).is_some_and(|it| it.is_active() && it.epoch == other.node.view().broker_epoch());
        let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
        is_active
            && partitions.all(|it| it.isr.contains(&id) || !it.replicas.contains(&id) || it.leader.is_none())
    }

    /// Whether every partition has a leader in this node's metadata.
    pub(crate) fn has_all_leaders(&self) -> bool {
        self.node
            .image()
            .topics()
            .flat_map(|topic| topic.partitions.values())
            .all(|state| state.leader.is_some())
    }

    /// The leader of a partition. The outer `None` means that there is no such partition.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Option<Option<BrokerId>> {
        Some(self.node.image().topic(topic)?.partitions.get(&PartitionIndex(partition))?.leader)
    }

    /// Advances the clock in one step of the node's only thread, so that no heartbeat sets a deadline between the
    /// coordinators' notification and the jump.
    pub(super) async fn skip(self, time: FastForward, by: Duration) -> Option<()> {
        run_on(&self.host, async move {
            let partitions = self.node.partition_table().all();
            for coordinator in partitions.iter().filter(|it| &**it.topic() == OFFSETS_TOPIC) {
                coordinator.request_coordinator(Skip(by), drop);
            }
            time.advance(by);
        })
        .await
    }

    /// Deletes the expired records, and starts the check for expired offsets.
    pub(crate) async fn apply_retention(&self) {
        let node = self.node.clone();
        // A node that has halted runs no retention.
        run_on(&self.host, async move {
            tokio::time::timeout(RETENTION_TIMEOUT, run_retention(node.shell())).await
        })
        .await;
    }

    /// Waits until due timers and background workers have run.
    pub(crate) async fn catch_up(&self) {
        run_on(&self.host, async {
            // Sleep twice: on a delayed thread, the first sleep can end before the workers have started theirs.
            tokio::time::sleep(Duration::from_millis(1)).await;
            tokio::time::sleep(WORKER_WAKEUP_TIME).await;
        })
        .await;
    }

    /// Expires a member's session. Returns false if the member is unknown, or this node is not its coordinator.
    pub(crate) async fn expire(&self, group: &str, member: &str) -> bool {
        self.query_group_coordinator(group, Expire(group.to_owned(), member.to_owned())).await == Some(true)
    }

    pub(crate) async fn rebalances(&self, group: &str) -> Vec<DescribedRebalance> {
        let request = DescribeGroupsRequest {
            groups: vec![group.to_owned()],
            include_rebalances: true,
            ..Default::default()
        };
        let request = DescribeGroups(6, self.node.image(), request);
        let response =
            tokio::time::timeout(DESCRIBE_TIMEOUT, self.query_group_coordinator(group, request)).await;
        response
            .into_iter()
            .flatten()
            .flat_map(|response| response.groups)
            .flat_map(|group| group.rebalances)
            .collect()
    }

    /// The schema registry's state, if this node leads it.
    pub(crate) async fn schemas(&self) -> Option<Catalog> {
        // A schema id never changes its meaning, so this read needs no lease.
        let query = self.query_coordinator(SCHEMAS_TOPIC, "", Read(false));
        Some(tokio::time::timeout(DESCRIBE_TIMEOUT, query).await.ok()??.ok()?.catalog)
    }

    async fn query_group_coordinator<Q: CoordinatorRequest<Reply: Send> + Send + 'static>(
        &self,
        group: &str,
        request: Q,
    ) -> Option<Q::Reply> {
        self.query_coordinator(OFFSETS_TOPIC, group, request).await
    }

    /// Sends `request` to the coordinator of `key` in an internal topic, if it is on this node.
    async fn query_coordinator<Q: CoordinatorRequest<Reply: Send> + Send + 'static>(
        &self,
        topic: &str,
        key: &str,
        request: Q,
    ) -> Option<Q::Reply> {
        let topic = self.node.image().topic(topic)?.clone();
        let partition = partition_for(key, topic.partition_count());
        let coordinator =
            self.node.partition_table().get(TopicPartition { topic_id: topic.id, partition })?;
        run_on(&self.host, async move {
            let (sender, response) = oneshot::channel();
            coordinator.request_coordinator(request, |response| drop(sender.send(response)));
            response.await.ok()
        })
        .await?
    }
}
