//! The open transactions and the partitions that they block, as `highwater txn` prints them.

use super::live::View;
use super::shared::{Subscription, next};
use super::viewer::Viewer;
use highwater_core::security::{Operation, Resource, ResourceType};
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use highwater_operations::transactions::open::{self, OpenTransaction};
use highwater_operations::transactions::{Transaction, listing};
use serde::Serialize;
use std::sync::{Arc, Weak};

/// Maximum number of displayed transactions, oldest first.
const DISPLAYED_MAX: usize = 100;
/// Maximum number of transactions whose partitions are queried. It exceeds [`DISPLAYED_MAX`], because ACLs give
/// each user a different subset.
const QUERIED_MAX: usize = 1000;

/// The open transactions at one moment.
#[derive(Clone, Debug, Serialize)]
pub(super) struct TransactionsSnapshot {
    total: usize,
    transactions: Vec<Transaction>,
    holds: Vec<OpenTransaction>,
}

/// Takes the next snapshot. Returns `None` once the node has stopped.
pub(super) async fn take_snapshot(viewer: Weak<Viewer>) -> Option<Result<TransactionsSnapshot, CliError>> {
    let client = viewer.upgrade()?.client();
    let query = async {
        let client = client?;
        let transactions = listing(&client, false).await?;
        let total = transactions.len();
        let holds = open::of(&client, &transactions[..total.min(QUERIED_MAX)]).await?;
        Ok(TransactionsSnapshot { total, transactions, holds })
    };
    Some(query.await)
}

impl TransactionsSnapshot {
    /// Filters the snapshot to the data that ListTransactions, DescribeTransactions and DescribeProducers would return
    /// to this user.
    fn filtered_for(&self, viewer: &Viewer) -> Self {
        let is_visible = |it: &&Transaction| {
            viewer.allows(Operation::Describe, Resource(ResourceType::TransactionalId, &it.transactional_id))
        };
        let visible = Vec::from_iter(self.transactions.iter().filter(is_visible));
        let total = visible.len();
        let mut transactions = Vec::from_iter(visible.into_iter().take(DISPLAYED_MAX).cloned());
        for transaction in &mut transactions {
            transaction.partitions.retain(|partition| viewer.can_describe_topic(&partition.topic));
        }
        let hidden = SortedSet::from_iter(
            self.transactions.iter().filter(|it| !is_visible(it)).map(|it| it.producer_id),
        );
        let holds = self.holds.iter().filter(|open_txn| {
            // A user who may read a topic sees which producer blocks it, even if the transactional id is hidden.
            let is_relevant = hidden.contains(&open_txn.producer_id)
                || transactions.iter().any(|it| it.producer_id == open_txn.producer_id);
            let topic = &open_txn.topic_partition.topic;
            is_relevant
                && viewer.can_describe_topic(topic)
                && viewer.allows(Operation::Read, Resource::topic(topic))
        });
        Self { total, holds: holds.cloned().collect(), transactions }
    }
}

#[derive(Debug)]
pub(super) struct Transactions {
    all: Subscription<Result<TransactionsSnapshot, CliError>>,
    viewer: Arc<Viewer>,
}

impl Transactions {
    pub(super) fn new(viewer: Arc<Viewer>) -> Self {
        Self { all: viewer.transactions.subscribe(), viewer }
    }
}

impl View for Transactions {
    type Update = TransactionsSnapshot;

    async fn next(&mut self) -> Result<TransactionsSnapshot, CliError> {
        let all = next(&mut self.all).await.ok_or_else(super::node_stopping)?;
        match &*all {
            Ok(all) => Ok(all.filtered_for(&self.viewer)),
            Err(error) => Err(CliError::new(self.viewer.redact_error(&error.to_string()))),
        }
    }
}
