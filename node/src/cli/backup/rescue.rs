//! Reports which records the object store has for partitions that are about to have an unclean election.

use super::status::status;
use crate::cli::restore::target;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;
use highwater_tier::control::BackupOverview;
use std::time::Duration;

/// Limits each query, because an election must not wait long for an unavailable store.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a line on the backup of each partition, or nothing if the cluster has no store.
pub(in crate::cli) async fn describe_saved_records(
    client: &Client,
    partitions: &[PartitionName],
) -> Vec<String> {
    if partitions.is_empty() {
        return Vec::new();
    }
    // This query fails on other products, on earlier releases, and for a user without the permission.
    let summary = tokio::time::timeout(QUERY_TIMEOUT, target::fetch_summary(client)).await;
    let has_store = matches!(summary, Ok(Ok(summary)) if summary.store_url.is_some());
    if !has_store {
        return Vec::new();
    }
    let response = tokio::time::timeout(QUERY_TIMEOUT, status(client, &[])).await;
    match response.unwrap_or_else(|_| Err(CliError::new("it does not answer"))) {
        // The backups in a faulty store may belong to another history, so `backup_ends` omits them.
        Ok(BackupOverview { fault: Some(fault), .. }) => vec![format!(
            "the object store may have more records, which `highwater restore URL --dry-run` shows. It has a fault: {fault}"
        )],
        Ok(status) => partitions.iter().map(|name| describe(&status, name)).collect(),
        Err(error) => vec![format!(
            "what the object store has is unknown: {error}. A new leader that lacks uploaded records waits for the store"
        )],
    }
}

fn describe(status: &BackupOverview, name: &PartitionName) -> String {
    let topic = status.topics.iter().find(|topic| topic.name == *name.topic);
    let end = topic.and_then(|topic| *topic.backup_ends.get(usize::try_from(name.partition.0).ok()?)?);
    match end {
        Some((end, uploaded_at)) => format!(
            "{name}: the object store has the records before offset {end}, uploaded at {}. The new leader gets them back",
            datetime::format(uploaded_at)
        ),
        None => format!("{name}: the newest backup in the object store has none of its records"),
    }
}
