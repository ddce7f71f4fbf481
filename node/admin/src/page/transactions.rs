//! The open transactions and what they hold up, as `highwater txn` prints them.

use super::live::View;
use super::shared::{Seen, next};
use super::viewer::Viewer;
use highwater_report::transactions::holds::{self, Hold};
use highwater_report::transactions::{Transaction, listing};
use serde::Serialize;
use std::sync::Weak;

/// So many of the oldest are shown.
const SHOWN_MAX: usize = 100;

/// The open transactions at one moment.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Look {
    total: usize,
    transactions: Vec<Transaction>,
    holds: Vec<Hold>,
}

/// Takes the next look, while the node runs.
pub(super) async fn look(viewer: Weak<Viewer>) -> Option<Result<Look, String>> {
    let client = viewer.upgrade()?.client();
    let looked = async {
        let client = client?;
        let mut transactions = listing(&client, false).await.map_err(|error| error.to_string())?;
        let total = transactions.len();
        transactions.truncate(SHOWN_MAX);
        let holds = holds::of(&client, &transactions).await.map_err(|error| error.to_string())?;
        Ok(Look { total, transactions, holds })
    };
    Some(looked.await)
}

#[derive(Debug)]
pub(super) struct Transactions(pub(super) Seen<Result<Look, String>>);

impl View for Transactions {
    type Look = Look;

    async fn next(&mut self) -> Result<Look, String> {
        next(&mut self.0).await.ok_or("the node stops")?.as_ref().clone()
    }
}
