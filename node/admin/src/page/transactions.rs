//! The open transactions and what they hold up, as `highwater txn` prints them.

use super::live::View;
use super::shared::{Seen, next};
use super::viewer::Viewer;
use highwater_core::security::{Operation, Resource, ResourceType};
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use highwater_operations::transactions::holds::{self, Hold};
use highwater_operations::transactions::{Transaction, listing};
use serde::Serialize;
use std::sync::{Arc, Weak};

/// So many of the oldest are shown.
const SHOWN_MAX: usize = 100;
/// The most transactions whose partitions are asked. It is above [`SHOWN_MAX`], since people with ACLs see different ones.
const ASKED_MAX: usize = 1000;

/// The open transactions at one moment.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Look {
    total: usize,
    transactions: Vec<Transaction>,
    holds: Vec<Hold>,
}

/// Takes the next look, while the node runs.
pub(super) async fn look(viewer: Weak<Viewer>) -> Option<Result<Look, CliError>> {
    let client = viewer.upgrade()?.client();
    let looked = async {
        let client = client?;
        let transactions = listing(&client, false).await?;
        let total = transactions.len();
        let holds = holds::of(&client, &transactions[..total.min(ASKED_MAX)]).await?;
        Ok(Look { total, transactions, holds })
    };
    Some(looked.await)
}

impl Look {
    /// What ListTransactions, DescribeTransactions and DescribeProducers would tell this person.
    fn seen_by(&self, viewer: &Viewer) -> Self {
        let is_shown = |it: &&Transaction| {
            viewer.allows(Operation::Describe, Resource(ResourceType::TransactionalId, &it.transactional_id))
        };
        let shown = Vec::from_iter(self.transactions.iter().filter(is_shown));
        let total = shown.len();
        let mut transactions = Vec::from_iter(shown.into_iter().take(SHOWN_MAX).cloned());
        for transaction in &mut transactions {
            transaction.partitions.retain(|place| viewer.shows_topic(&place.topic));
        }
        let hidden = SortedSet::from_iter(
            self.transactions.iter().filter(|it| !is_shown(it)).map(|it| it.producer_id),
        );
        let holds = self.holds.iter().filter(|hold| {
            // A reader of a topic learns what holds it up, also without the transaction's name.
            let is_wanted = hidden.contains(&hold.producer_id)
                || transactions.iter().any(|it| it.producer_id == hold.producer_id);
            let topic = &hold.place.topic;
            is_wanted && viewer.shows_topic(topic) && viewer.allows(Operation::Read, Resource::topic(topic))
        });
        Self { total, holds: holds.cloned().collect(), transactions }
    }
}

#[derive(Debug)]
pub(super) struct Transactions {
    all: Seen<Result<Look, CliError>>,
    viewer: Arc<Viewer>,
}

impl Transactions {
    pub(super) fn new(viewer: Arc<Viewer>) -> Self {
        Self { all: viewer.transactions.look(), viewer }
    }
}

impl View for Transactions {
    type Look = Look;

    async fn next(&mut self) -> Result<Look, CliError> {
        let all = next(&mut self.all).await.ok_or_else(super::node_stopping)?;
        match &*all {
            Ok(all) => Ok(all.seen_by(&self.viewer)),
            Err(why) => Err(CliError::new(self.viewer.shown_trouble(&why.to_string()))),
        }
    }
}
