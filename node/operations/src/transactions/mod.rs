//! Transactions as their coordinators know them. [`open`] has the view of the partitions.

pub mod open;

use crate::CliError;
use crate::client::Client;
use crate::offsets::PartitionName;
use highwater_client::ClientError;
use highwater_core::coordinator::internal_topics::TRANSACTIONS_TOPIC;
use highwater_core::coordinator::transaction::TransactionState;
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedSet;
use highwater_os::wall_time;
use highwater_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponseTransactionState, ListTransactionsRequest,
};
use highwater_protocol::{ErrorCode, Request};
use serde::Serialize;

/// A transactional id with its newest transaction.
#[derive(Clone, Debug, Serialize)]
pub struct Transaction {
    /// The producer's `transactional.id`.
    pub transactional_id: String,
    /// Kafka's name of its state, such as `Ongoing`.
    pub state: String,
    /// `client.id` and address; `null` if the broker does not report them.
    pub client: Option<String>,
    /// The producer id that the transactional id has now.
    pub producer_id: i64,
    /// That producer's epoch.
    pub producer_epoch: i16,
    /// The broker that coordinates it.
    pub coordinator: i32,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// `null` if none has begun.
    pub started: Option<i64>,
    /// `null` unless it is open.
    pub open_seconds: Option<f64>,
    /// The partitions that still need the transaction's marker.
    pub partitions: Vec<PartitionName>,
}

impl Transaction {
    fn new(description: DescribeTransactionsResponseTransactionState, coordinator: BrokerId) -> Self {
        let started = Some(description.transaction_start_time_ms).filter(|at| *at >= 0);
        let open_since =
            started.filter(|_| open_states().any(|state| state == description.transaction_state));
        let topic_partitions = description
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| PartitionName::new(&topic.topic, *index)));
        Self {
            partitions: SortedSet::from_iter(topic_partitions).into_iter().collect(),
            transactional_id: description.transactional_id,
            state: description.transaction_state,
            client: Some(description.client).filter(|client| !client.is_empty()),
            producer_id: description.producer_id,
            producer_epoch: description.producer_epoch,
            coordinator: coordinator.0,
            timeout_ms: description.transaction_timeout_ms,
            started,
            open_seconds: open_since.map(seconds_since),
        }
    }
}

fn seconds_since(timestamp: i64) -> f64 {
    wall_time().0.saturating_sub(timestamp).max(0) as f64 / 1000.0
}

fn open_states() -> impl Iterator<Item = &'static str> {
    TransactionState::ALL.into_iter().filter(|status| status.is_open()).map(TransactionState::name)
}

/// Turns the error code of a response into a result.
pub fn refused(code: ErrorCode) -> Result<(), ClientError> {
    if code.is_error() { Err(ClientError::kafka(code)) } else { Ok(()) }
}

/// The open transactions, oldest first; with `all` the other ids follow. Fails unless every coordinator responds.
pub async fn listing(cluster: &Client, all: bool) -> Result<Vec<Transaction>, CliError> {
    let listed = cluster.retry(|| list_once(cluster, all)).await;
    let mut listed = listed.map_err(|error| CliError::call("transactions cannot be listed", &error))?;
    listed.retain(|transaction| all || transaction.open_seconds.is_some());
    listed.sort_by_cached_key(|of| {
        (of.open_seconds.and(of.started).unwrap_or(i64::MAX), of.transactional_id.clone())
    });
    Ok(listed)
}

/// The brokers that coordinate transactions. Fails if a partition of the transaction state topic has no leader.
async fn coordinators(cluster: &Client) -> Result<SortedSet<BrokerId>, ClientError> {
    match cluster.refresh(Some(&[TRANSACTIONS_TOPIC])).await {
        Err(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)) => return Ok(SortedSet::new()),
        // ListTransactions needs no permission on that topic.
        Err(ClientError::Kafka(ErrorCode::TopicAuthorizationFailed, _)) => {
            let brokers = cluster.refresh(Some(&[])).await?.brokers;
            return Ok(brokers.iter().map(|broker| BrokerId(broker.node_id)).collect());
        }
        known => known?,
    };
    let topic = cluster.topic(TRANSACTIONS_TOPIC).await?;
    topic.partitions.keys().map(|index| topic.leader(*index).map(|(leader, _)| leader)).collect()
}

async fn list_once(cluster: &Client, all: bool) -> Result<Vec<Transaction>, ClientError> {
    let request = ListTransactionsRequest {
        state_filters: open_states().filter(|_| !all).map(str::to_owned).collect(),
        ..Default::default()
    };
    let mut transactions = Vec::new();
    for broker in coordinators(cluster).await? {
        let listed = cluster.send_to(broker, &request).await?;
        refused(listed.error_code)?;
        let transactional_ids =
            listed.transaction_states.into_iter().map(|listed| listed.transactional_id).collect();
        let described = cluster.send_to(broker, &DescribeTransactionsRequest { transactional_ids }).await?;
        // An id may have expired between the two requests.
        for description in described
            .transaction_states
            .into_iter()
            .filter(|description| description.error_code != ErrorCode::TransactionalIdNotFound)
        {
            refused(description.error_code)?;
            transactions.push(Transaction::new(description, broker));
        }
    }
    Ok(transactions)
}

/// Sends a request to the coordinator of a transactional id, with retries. `read` converts the response.
pub async fn send_to_coordinator<R: Request + Sync, T>(
    cluster: &Client,
    id: &str,
    request: &R,
    read: fn(R::Response, BrokerId) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    cluster
        .retry(|| async {
            let coordinator = cluster.transaction_coordinator(id).await?;
            read(cluster.send_to(coordinator, request).await?, coordinator)
        })
        .await
}

/// Describes one transactional id.
pub async fn describe(cluster: &Client, id: &str) -> Result<Transaction, CliError> {
    let request = DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()] };
    let described = send_to_coordinator(cluster, id, &request, |mut response, coordinator| {
        let description = response.transaction_states.pop().ok_or(ClientError::Correlation)?;
        refused(description.error_code).map(|()| Transaction::new(description, coordinator))
    });
    described.await.map_err(|error| CliError::call(format!("transaction {id}"), &error))
}
