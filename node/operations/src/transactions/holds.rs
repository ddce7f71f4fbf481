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
const NOTICED_AFTER_SECONDS: f64 = 2.0;
/// How long a transaction has to stay unknown to all coordinators to count as hanging. A coordinator may be failing over.
const HANGING_AFTER: Duration = Duration::from_secs(1);

/// An open transaction in one partition.
#[derive(Clone, Debug, Serialize)]
pub struct Hold {
    /// The partition.
    #[serde(flatten)]
    pub place: PartitionName,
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
    pub hold: Hold,
    /// `null` if no coordinator reported the transaction.
    pub transactional_id: Option<String>,
    /// How long it has been open, if that is known.
    pub open_seconds: Option<f64>,
}

impl Hold {
    /// Whether it belongs to this transaction of a coordinator.
    pub(crate) fn is_of(&self, transaction: &Transaction) -> bool {
        self.producer_id == transaction.producer_id
            && transaction.partitions.binary_search(&self.place).is_ok()
    }

    fn is_among(&self, holds: &[Self]) -> bool {
        holds.iter().any(|other| other.first_offset == self.first_offset && other.place == self.place)
    }
}

/// What to do about a topic that the user may not read, which DescribeProducers requires.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unreadable {
    Fail,
    Skip,
}

/// The open transactions in those of the partitions that have a leader.
pub async fn holds(cluster: &Client, places: &[PartitionName]) -> Result<Vec<Hold>, CliError> {
    find(cluster, places, Unreadable::Fail).await
}

async fn find(
    cluster: &Client,
    places: &[PartitionName],
    unreadable: Unreadable,
) -> Result<Vec<Hold>, CliError> {
    let ends = offsets::ends(cluster, &places.iter().collect()).await?;
    let mut ends: SortedMap<PartitionName, i64> =
        ends.into_iter().filter_map(|(place, end)| Some((place, end?))).collect();
    // A partition may track thousands of producers, so describe them only where a transaction is open.
    let stable = offsets::list_readable(
        cluster,
        &Vec::from_iter(ends.keys().cloned()),
        LATEST,
        Isolation::ReadCommitted,
    )
    .await?;
    ends.retain(|place, end| stable.get(place).is_some_and(|stable| stable < end));
    let producers = cluster.retry(|| async {
        producers(cluster, &ends, unreadable)
            .await
            .inspect_err(|_| ends.keys().for_each(|place| cluster.forget(&place.topic)))
    });
    let producers = producers.await.map_err(|error| CliError::call("producers cannot be listed", &error))?;
    let hold = |(place, producer): (PartitionName, ProducerState)| {
        let first_offset = Some(producer.current_txn_start_offset).filter(|first| *first >= 0)?;
        Some(Hold {
            held_offsets: (ends.get(&place)? - first_offset).max(0),
            place,
            first_offset,
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            coordinator_epoch: producer.coordinator_epoch,
            idle_seconds: Some(producer.last_timestamp).filter(|at| *at >= 0).map(seconds_since),
        })
    };
    let mut holds: Vec<_> = producers.into_iter().filter_map(hold).collect();
    holds.sort_by(|a, b| (&a.place, a.first_offset).cmp(&(&b.place, b.first_offset)));
    Ok(holds)
}

async fn producers(
    cluster: &Client,
    places: &SortedMap<PartitionName, i64>,
    unreadable: Unreadable,
) -> Result<Vec<(PartitionName, ProducerState)>, ClientError> {
    let mut by_leader: SortedMap<BrokerId, SortedMap<String, Vec<i32>>> = SortedMap::new();
    for place in places.keys() {
        let (leader, _) = cluster.leader(&place.topic, place.partition).await?;
        by_leader.entry(leader).or_default().entry(place.topic.clone()).or_default().push(place.partition.0);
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
                let place = PartitionName::new(&topic.name, partition.partition_index);
                found
                    .extend(partition.active_producers.into_iter().map(|producer| (place.clone(), producer)));
            }
        }
    }
    Ok(found)
}

/// Returns the state of these transactions in each partition that they block.
pub async fn of(cluster: &Client, transactions: &[Transaction]) -> Result<Vec<Hold>, CliError> {
    let places: SortedSet<_> =
        transactions.iter().flat_map(|transaction| transaction.partitions.clone()).collect();
    let mut holds = holds(cluster, &Vec::from_iter(places)).await?;
    holds.retain(|hold| transactions.iter().any(|transaction| hold.is_of(transaction)));
    Ok(holds)
}

/// Open transactions that no coordinator knows, so that nothing will ever end them.
pub async fn hanging(cluster: &Client, places: &[PartitionName]) -> Result<Vec<Hold>, CliError> {
    let mut suspects = holds(cluster, places).await?;
    for pause in [Duration::ZERO, HANGING_AFTER] {
        if suspects.is_empty() {
            break;
        }
        tokio::time::sleep(pause).await;
        let known = listing(cluster, false).await?;
        suspects.retain(|hold| !known.iter().any(|transaction| hold.is_of(transaction)));
        let still = holds(cluster, &Vec::from_iter(suspects.iter().map(|hold| hold.place.clone()))).await?;
        suspects.retain(|hold| hold.is_among(&still));
    }
    Ok(suspects)
}

/// Returns the first open transaction of each partition, if it is ahead of the group and has been open for a while.
pub(crate) async fn ahead_of(
    cluster: &Client,
    partitions: &[Partition],
) -> Result<Vec<BlockingTransaction>, CliError> {
    let late = partitions.iter().filter(|partition| partition.lag != Some(0));
    let late: SortedMap<_, _> =
        late.map(|of| (PartitionName::new(&of.topic, of.partition), of.committed_offset)).collect();
    // A caller that may only describe a group's topics still sees its lag.
    let mut ahead = find(cluster, &Vec::from_iter(late.keys().cloned()), Unreadable::Skip).await?;
    ahead.dedup_by(|later, first| later.place == first.place);
    ahead.retain(|hold| late.get(&hold.place).is_some_and(|committed| *committed <= Some(hold.first_offset)));
    if ahead.is_empty() {
        return Ok(Vec::new());
    }
    // Report the transaction even if this fails: an offline coordinator is the likeliest reason why it is still open.
    let known = tokio::time::timeout(HANGING_AFTER, listing(cluster, false))
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or_default();
    let still = holds(cluster, &Vec::from_iter(ahead.iter().map(|hold| hold.place.clone()))).await?;
    let named = ahead.into_iter().filter(|hold| hold.is_among(&still)).map(|hold| {
        let of = known.iter().find(|transaction| hold.is_of(transaction));
        BlockingTransaction {
            transactional_id: of.map(|of| of.transactional_id.clone()),
            open_seconds: of.and_then(|of| of.open_seconds),
            hold,
        }
    });
    Ok(named
        .filter(|held| held.open_seconds.is_none_or(|seconds| seconds >= NOTICED_AFTER_SECONDS))
        .collect())
}
