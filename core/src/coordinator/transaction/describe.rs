//! Handles DescribeTransactions and ListTransactions (KIP-664).

use std::sync::Arc;

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeTransactionsResponseTopicData, DescribeTransactionsResponseTransactionState,
    ListTransactionsRequest, ListTransactionsResponseTransactionState,
};

use super::{Transaction, TransactionDurable, TransactionState, TransactionVolatile};
use crate::ids::TopicPartition;
use crate::pattern::{Pattern, PatternLimits};
use crate::sorted::SortedSet;
use crate::time::Timestamp;

/// Transaction states that exist in Kafka but not in Highwater. A ListTransactions filter may name them without
/// an error.
const KAFKA_ONLY_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Builds the DescribeTransactions entry for one transactional id, or fails with `TransactionalIdNotFound`. For
/// a transaction that is committing or aborting, lists only the partitions that still lack their marker.
pub(super) fn describe(
    id: &str,
    durable: &TransactionDurable,
    volatile: &TransactionVolatile,
) -> Result<DescribeTransactionsResponseTransactionState, ErrorCode> {
    let transaction = durable.transactions.get(id).ok_or(ErrorCode::TransactionalIdNotFound)?;
    let lacks_marker = |topic_partition| {
        volatile.ending.get(id).is_none_or(|ending| ending.unmarked.contains(&topic_partition))
    };
    let topics = transaction.topics.iter().map(|(&topic_id, (name, indexes))| {
        let unmarked =
            indexes.iter().filter(|&&partition| lacks_marker(TopicPartition { topic_id, partition }));
        DescribeTransactionsResponseTopicData {
            topic: name.clone(),
            partitions: unmarked.map(|index| index.0).collect(),
        }
    });
    Ok(DescribeTransactionsResponseTransactionState {
        error_code: ErrorCode::None,
        transactional_id: id.to_owned(),
        transaction_state: transaction.status.name().to_owned(),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: if transaction.status == TransactionState::Empty {
            -1
        } else {
            transaction.started_at.0
        },
        producer_id: transaction.producer.id.0,
        producer_epoch: transaction.producer.epoch.0,
        topics: topics.filter(|topic| !topic.partitions.is_empty()).collect(),
        client: transaction.client.clone(),
    })
}

/// The filter of a ListTransactions request: states, producer ids and minimum duration.
#[derive(Clone, Debug)]
pub struct TransactionListFilter {
    states: Vec<TransactionState>,
    /// The producer ids to list; empty to list all.
    producer_ids: Arc<SortedSet<i64>>,
    older_than_ms: i64,
}

impl TransactionListFilter {
    /// Builds the filter for a ListTransactions request. Also returns the requested state names that are
    /// unknown.
    pub fn from_request(request: &ListTransactionsRequest) -> (Self, Vec<String>) {
        let names = &request.state_filters;
        let is_requested =
            |status: &TransactionState| names.is_empty() || names.iter().any(|name| name == status.name());
        let is_known = |name: &str| {
            TransactionState::ALL.map(TransactionState::name).contains(&name)
                || KAFKA_ONLY_STATES.contains(&name)
        };
        let filter = Self {
            states: TransactionState::ALL.into_iter().filter(is_requested).collect(),
            producer_ids: Arc::new(request.producer_id_filters.iter().copied().collect()),
            older_than_ms: request.duration_filter,
        };
        (filter, names.iter().filter(|name| !is_known(name)).cloned().collect())
    }

    pub(super) fn list(
        &self,
        now: Timestamp,
        durable: &TransactionDurable,
    ) -> Vec<ListTransactionsResponseTransactionState> {
        let list_entry = |(id, transaction): (&String, &Transaction)| {
            let is_match = self.states.contains(&transaction.status)
                && (self.producer_ids.is_empty() || self.producer_ids.contains(&transaction.producer.id.0))
                && (self.older_than_ms < 0 || now.ms_since(transaction.started_at) > self.older_than_ms);
            is_match.then(|| ListTransactionsResponseTransactionState {
                transactional_id: id.clone(),
                producer_id: transaction.producer.id.0,
                transaction_state: transaction.status.name().to_owned(),
            })
        };
        match self.states.iter().all(|status| status.is_open()) {
            true => durable.open_transactions().filter_map(list_entry).collect(),
            false => durable.transactions.iter().filter_map(list_entry).collect(),
        }
    }
}

/// Compiles the regular expression by which ListTransactions filters transactional ids (KIP-1152). An id must
/// match in full. Both compiling and matching may be slow.
///
/// `longest_id_bytes` is the length of the longest id to be matched. Longer ids lower the size limit of the
/// compiled pattern, which bounds the cost of a match. Fails with `InvalidRegularExpression` if the pattern is
/// invalid or too large.
pub fn id_pattern(text: &str, longest_id_bytes: usize) -> Result<Pattern, ErrorCode> {
    Pattern::compile(text, PatternLimits::for_transactional_ids(longest_id_bytes))
        .map_err(|_| ErrorCode::InvalidRegularExpression)
}
