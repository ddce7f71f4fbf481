//! Finds the open transactions in partitions. A `read_committed` consumer stops at the first record of each.

use super::{Transaction, listing, refused, seconds_since};
use crate::CliError;
use crate::client::Client;
use crate::groups::describe::Partition;
use crate::offsets::{self, LATEST, PartitionName};
use highwater_client::ClientError;
use highwater_core::ids::BrokerId;
use highwater_core::replica::Isolation;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeProducersRequest, DescribeProducersRequestTopicRequest, ProducerState,
};
use serde::Serialize;
use std::time::Duration;

/// The minimum age at which a transaction is reported as blocking a group. Younger ones are normal.
const BLOCKING_AGE_SECONDS_MIN: f64 = 2.0;
/// How long a transaction has to stay unknown to all coordinators to count as hanging. A coordinator may be failing over.
const HANGING_AFTER: Duration = Duration::from_secs(1);

/// An open transaction in one partition.
#[derive(Clone, Debug, Serialize)]
pub struct OpenTransaction {
    /// The partition.
    #[serde(flatten)]
    pub topic_partition: PartitionName,
    /// The offset of the transaction's first record.
    pub first_offset: i64,
    /// The offsets from there to the high watermark.
    pub held_offsets: i64,
    /// The producer whose transaction is open.
    pub producer_id: i64,
    /// That producer's epoch.
    pub producer_epoch: i32,
    /// The epoch of the coordinator that wrote the producer's last marker.
    pub coordinator_epoch: i32,
    /// The age of its last record, by that record's timestamp.
    pub idle_seconds: Option<f64>,
}

/// A transaction that blocks a `read_committed` group in a partition.
#[derive(Clone, Debug, Serialize)]
pub struct BlockingTransaction {
    /// The open transaction, as its partition knows it.
    #[serde(flatten)]
    pub open_txn: OpenTransaction,
    /// `null` if no coordinator reported the transaction.
    pub transactional_id: Option<String>,
    /// How long it has been open, if that is known.
    pub open_seconds: Option<f64>,
}

impl OpenTransaction {
    /// Whether it belongs to this transaction of a coordinator.
    pub(crate) fn belongs_to(&self, transaction: &Transaction) -> bool {
        self.producer_id == transaction.producer_id
            && transaction.partitions.binary_search(&self.topic_partition).is_ok()
    }

    fn is_among(&self, open_transactions: &[Self]) -> bool {
        open_transactions.iter().any(|other| {
            other.first_offset == self.first_offset && other.topic_partition == self.topic_partition
        })
    }
}

/// What to do about a topic that the user may not read, which DescribeProducers requires.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unreadable {
    Fail,
    Skip,
}

/// The open transactions in those of the partitions that have a leader.
pub async fn in_partitions(
    cluster: &Client,
    topic_partitions: &[PartitionName],
) -> Result<Vec<OpenTransaction>, CliError> {
    find(cluster, topic_partitions, Unreadable::Fail).await
}

async fn find(
    cluster: &Client,
    topic_partitions: &[PartitionName],
    unreadable: Unreadable,
) -> Result<Vec<OpenTransaction>, CliError> {
    let ends = offsets::ends(cluster, &topic_partitions.iter().collect()).await?;
    let mut ends: SortedMap<PartitionName, i64> =
        ends.into_iter().filter_map(|(topic_partition, end)| Some((topic_partition, end?))).collect();
    // A partition may track thousands of producers, so describe them only where a transaction is open.
    let stable = offsets::list_readable(
        cluster,
        &Vec::from_iter(ends.keys().cloned()),
        LATEST,
        Isolation::ReadCommitted,
    )
    .await?;
    ends.retain(|topic_partition, end| stable.get(topic_partition).is_some_and(|stable| stable < end));
    let producers = cluster.retry(|| async {
        producers(cluster, &ends, unreadable)
            .await
            .inspect_err(|_| ends.keys().for_each(|topic_partition| cluster.forget(&topic_partition.topic)))
    });
    let producers = producers.await.map_err(|error| CliError::call("producers cannot be listed", &error))?;
    let open_txn = |(topic_partition, producer): (PartitionName, ProducerState)| {
        let first_offset = Some(producer.current_txn_start_offset).filter(|first| *first >= 0)?;
        Some(OpenTransaction {
            held_offsets: (ends.get(&topic_partition)? - first_offset).max(0),
            topic_partition,
            first_offset,
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            coordinator_epoch: producer.coordinator_epoch,
            idle_seconds: Some(producer.last_timestamp).filter(|at| *at >= 0).map(seconds_since),
        })
    };
    let mut open_transactions: Vec<_> = producers.into_iter().filter_map(open_txn).collect();
    open_transactions
        .sort_by(|a, b| (&a.topic_partition, a.first_offset).cmp(&(&b.topic_partition, b.first_offset)));
    Ok(open_transactions)
}

async fn producers(
    cluster: &Client,
    topic_partitions: &SortedMap<PartitionName, i64>,
    unreadable: Unreadable,
) -> Result<Vec<(PartitionName, ProducerState)>, ClientError> {
    let mut by_leader: SortedMap<BrokerId, SortedMap<String, Vec<i32>>> = SortedMap::new();
    for topic_partition in topic_partitions.keys() {
        let (leader, _) = cluster.leader(&topic_partition.topic, topic_partition.partition).await?;
        by_leader
            .entry(leader)
            .or_default()
            .entry(topic_partition.topic.clone())
            .or_default()
            .push(topic_partition.partition.0);
    }
    let mut found = Vec::new();
    for (leader, topics) in by_leader {
        let topics = topics
            .into_iter()
            .map(|(name, partition_indexes)| DescribeProducersRequestTopicRequest { name, partition_indexes })
            .collect();
        for topic in cluster.send_to(leader, &DescribeProducersRequest { topics }).await?.topics {
            for partition in topic.partitions {
                if unreadable == Unreadable::Skip
                    && partition.error_code == ErrorCode::TopicAuthorizationFailed
                {
                    continue;
                }
                refused(partition.error_code)?;
                let topic_partition = PartitionName::new(&topic.name, partition.partition_index);
                found.extend(
                    partition
                        .active_producers
                        .into_iter()
                        .map(|producer| (topic_partition.clone(), producer)),
                );
            }
        }
    }
    Ok(found)
}

/// Returns the state of these transactions in each partition that they block.
pub async fn of(cluster: &Client, transactions: &[Transaction]) -> Result<Vec<OpenTransaction>, CliError> {
    let topic_partitions: SortedSet<_> =
        transactions.iter().flat_map(|transaction| transaction.partitions.clone()).collect();
    let mut open_transactions = in_partitions(cluster, &Vec::from_iter(topic_partitions)).await?;
    open_transactions
        .retain(|open_txn| transactions.iter().any(|transaction| open_txn.belongs_to(transaction)));
    Ok(open_transactions)
}

/// Open transactions that no coordinator knows, so that nothing will ever end them.
pub async fn hanging(
    cluster: &Client,
    topic_partitions: &[PartitionName],
) -> Result<Vec<OpenTransaction>, CliError> {
    let mut suspects = in_partitions(cluster, topic_partitions).await?;
    for pause in [Duration::ZERO, HANGING_AFTER] {
        if suspects.is_empty() {
            break;
        }
        tokio::time::sleep(pause).await;
        let known = listing(cluster, false).await?;
        suspects.retain(|open_txn| !known.iter().any(|transaction| open_txn.belongs_to(transaction)));
        let still_open = in_partitions(
            cluster,
            &Vec::from_iter(suspects.iter().map(|open_txn| open_txn.topic_partition.clone())),
        )
        .await?;
        suspects.retain(|open_txn| open_txn.is_among(&still_open));
    }
    Ok(suspects)
}

/// Returns the first open transaction of each partition, if it is ahead of the group and has been open for a while.
pub(crate) async fn ahead_of(
    cluster: &Client,
    partitions: &[Partition],
) -> Result<Vec<BlockingTransaction>, CliError> {
    let lagging = partitions.iter().filter(|partition| partition.lag != Some(0));
    let lagging: SortedMap<_, _> =
        lagging.map(|of| (PartitionName::new(&of.topic, of.partition), of.committed_offset)).collect();
    // A caller that may only describe a group's topics still sees its lag.
    let mut ahead = find(cluster, &Vec::from_iter(lagging.keys().cloned()), Unreadable::Skip).await?;
    ahead.dedup_by(|later, first| later.topic_partition == first.topic_partition);
    ahead.retain(|open_txn| {
        lagging
            .get(&open_txn.topic_partition)
            .is_some_and(|committed| *committed <= Some(open_txn.first_offset))
    });
    if ahead.is_empty() {
        return Ok(Vec::new());
    }
    // Report the transaction even if this fails: an offline coordinator is the likeliest reason why it is still open.
    let known = tokio::time::timeout(HANGING_AFTER, listing(cluster, false))
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or_default();
    let still_open = in_partitions(
        cluster,
        &Vec::from_iter(ahead.iter().map(|open_txn| open_txn.topic_partition.clone())),
    )
    .await?;
    let named = ahead.into_iter().filter(|open_txn| open_txn.is_among(&still_open)).map(|open_txn| {
        let of = known.iter().find(|transaction| open_txn.belongs_to(transaction));
        BlockingTransaction {
            transactional_id: of.map(|of| of.transactional_id.clone()),
            open_seconds: of.and_then(|of| of.open_seconds),
            open_txn,
        }
    });
    Ok(named
        .filter(|held| held.open_seconds.is_none_or(|seconds| seconds >= BLOCKING_AGE_SECONDS_MIN))
        .collect())
}
