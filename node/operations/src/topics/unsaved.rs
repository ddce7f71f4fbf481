//! Finds the records that the backup before a topic's deletion cannot include.
//!
//! Uploads stop at the last stable offset, so an open transaction also holds back the later records of other producers.

use crate::client::Client;
use crate::offsets::{self, LATEST, PartitionName};
use crate::tiers;
use highwater_core::replica::Isolation;
use highwater_core::text::format_name_list;
use serde::Serialize;
use std::time::Duration;
use tokio::time::timeout;

/// The longest that the search delays a deletion.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// How to save the records while their topic still exists.
pub const REMEDY: &str = "to save them, run `highwater backup now TOPIC` before the deletion; it waits for open \
    transactions, which `highwater txn list` shows and `highwater txn abort ID` ends";

/// The offsets of a backed-up partition from the start of its oldest open transaction to its high watermark.
#[derive(Debug, Serialize)]
pub struct UnsavedRange {
    #[serde(flatten)]
    pub partition: PartitionName,
    pub first_offset: i64,
    pub last_offset: i64,
}

/// Returns the ranges that open transactions keep out of the backup of `topics`. Omits partitions whose leader does not
/// respond in time, because such a topic must remain deletable.
pub async fn find(cluster: &Client, topics: &[String]) -> Vec<UnsavedRange> {
    timeout(SEARCH_TIMEOUT, query(cluster, topics)).await.ok().flatten().unwrap_or_default()
}

async fn query(cluster: &Client, topics: &[String]) -> Option<Vec<UnsavedRange>> {
    let backed_up = Vec::from_iter(tiers::of_topics(cluster, topics).await.into_keys());
    // In the opposite order, a record appended between the queries would look like an open transaction.
    let ends = offsets::list(cluster, &backed_up, LATEST).await.ok()?;
    let stable_ends =
        offsets::list_readable(cluster, &backed_up, LATEST, Isolation::ReadCommitted).await.ok()?;
    let ranges = stable_ends.into_iter().filter_map(|(partition, first_offset)| {
        let last_offset = *ends.get(&partition)? - 1;
        (first_offset <= last_offset).then_some(UnsavedRange { partition, first_offset, last_offset })
    });
    Some(ranges.collect())
}

/// Describes the loss of `ranges`, if there are any.
pub fn describe(ranges: &[UnsavedRange]) -> Option<String> {
    let name = |range: &UnsavedRange| {
        format!("{} (offsets {} to {})", range.partition, range.first_offset, range.last_offset)
    };
    let names = Vec::from_iter(ranges.iter().map(name));
    (!names.is_empty()).then(|| {
        format!(
            "no restore will bring back {}: the backup ends at a transaction that is open during the deletion, so it \
             also lacks any later records of other producers",
            format_name_list(&names)
        )
    })
}
