//! What a test asks of a running node, past the protocol.

use super::host::{Spawner, run_on};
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

/// A description waits until it is committed. Clients must not wait long for the timeline's sake.
const DESCRIPTION_MAX: Duration = Duration::from_millis(200);
/// Longer than a worker's way to its next turn.
const WORKERS_TURN: Duration = Duration::from_millis(30);

#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) node: Arc<Node>,
    pub(crate) host: Spawner,
}

impl Running {
    /// Whether this node's metadata have that life of the other one as a broker that serves, with all its replicas in sync.
    pub(crate) fn counts_on(&self, other: &Self) -> bool {
        let (image, id) = (self.node.image(), other.node.id());
        let is_active =
            image.broker(id).is_some_and(|it| it.is_active() && it.epoch == other.node.view().broker_epoch());
        let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
        is_active
            && partitions.all(|it| it.isr.contains(&id) || !it.replicas.contains(&id) || it.leader.is_none())
    }

    /// The leader of a partition. The outer `None` means that there is no such partition.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Option<Option<BrokerId>> {
        Some(self.node.image().topic(topic)?.partitions.get(&PartitionIndex(partition))?.leader)
    }

    /// All in one step of the node's only thread: no heartbeat sets a deadline between the warning and the skip.
    pub(super) async fn skip(self, time: FastForward, by: Duration) -> Option<()> {
        run_on(&self.host, async move {
            let partitions = self.node.partition_table().all();
            for coordinator in partitions.iter().filter(|it| &**it.topic() == OFFSETS_TOPIC) {
                coordinator.request_coordinator(Skip(by), drop);
            }
            time.advance(by);
            for partition in partitions {
                // A broken partition deletes nothing.
                let _ = partition.apply_retention(self.node.clock().timestamp());
            }
        })
        .await
    }

    /// Gives timers and workers their turn.
    pub(crate) async fn catch_up(&self) {
        run_on(&self.host, async {
            // Twice: a thread that was held up sees the first wait end before the workers have begun theirs.
            tokio::time::sleep(Duration::from_millis(1)).await;
            tokio::time::sleep(WORKERS_TURN).await;
        })
        .await;
    }

    /// Whether the member was one, and this node its coordinator.
    pub(crate) async fn expire(&self, group: &str, member: &str) -> bool {
        self.ask(group, Expire(group.to_owned(), member.to_owned())).await == Some(true)
    }

    pub(crate) async fn rebalances(&self, group: &str) -> Vec<DescribedRebalance> {
        let request = DescribeGroupsRequest {
            groups: vec![group.to_owned()],
            include_rebalances: true,
            ..Default::default()
        };
        let question = DescribeGroups(6, self.node.image(), request);
        let answer = tokio::time::timeout(DESCRIPTION_MAX, self.ask(group, question)).await;
        answer
            .into_iter()
            .flatten()
            .flat_map(|answer| answer.groups)
            .flat_map(|group| group.rebalances)
            .collect()
    }

    /// The schema registry's state, if this node leads it.
    pub(crate) async fn schemas(&self) -> Option<Catalog> {
        // What an id means is true without a lease, too.
        let asked = self.ask_in(SCHEMAS_TOPIC, "", Read(false));
        Some(tokio::time::timeout(DESCRIPTION_MAX, asked).await.ok()??.ok()?.catalog)
    }

    async fn ask<Q: CoordinatorRequest<Reply: Send> + Send + 'static>(
        &self,
        group: &str,
        question: Q,
    ) -> Option<Q::Reply> {
        self.ask_in(OFFSETS_TOPIC, group, question).await
    }

    /// Asks the coordinator of `key` in an internal topic, if it is on this node.
    async fn ask_in<Q: CoordinatorRequest<Reply: Send> + Send + 'static>(
        &self,
        topic: &str,
        key: &str,
        question: Q,
    ) -> Option<Q::Reply> {
        let topic = self.node.image().topic(topic)?.clone();
        let partition = partition_for(key, topic.partition_count());
        let coordinator =
            self.node.partition_table().get(TopicPartition { topic_id: topic.id, partition })?;
        run_on(&self.host, async move {
            let (tell, answer) = oneshot::channel();
            coordinator.request_coordinator(question, |answer| drop(tell.send(answer)));
            answer.await.ok()
        })
        .await?
    }
}
