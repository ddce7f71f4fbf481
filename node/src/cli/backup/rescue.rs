//! What the object store has of partitions that are about to get a leader which may lack records.

use super::status::status;
use crate::cli::restore::target;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::Place;
use highwater_tier::control::BackupOverview;
use std::time::Duration;

/// An election must not wait long for a store that is away.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// A line for each of these partitions. A cluster without a store gives none.
pub(in crate::cli) async fn what_the_store_has(client: &Client, places: &[Place]) -> Vec<String> {
    if places.is_empty() {
        return Vec::new();
    }
    // Another product, an earlier release, and a user without the right to ask have no survey.
    let survey = tokio::time::timeout(ANSWER_MAX, target::survey(client)).await;
    let has_store = matches!(survey, Ok(Ok(survey)) if survey.store_url.is_some());
    if !has_store {
        return Vec::new();
    }
    let asked = tokio::time::timeout(ANSWER_MAX, status(client, &[])).await;
    match asked.unwrap_or_else(|_| Err(CliError::new("it does not answer"))) {
        // The backups of a store with a fault may be another history's, and are not among the ends.
        Ok(BackupOverview { fault: Some(fault), .. }) => vec![format!(
            "the object store may have more records, which `highwater restore URL --dry-run` shows. It has a fault: {fault}"
        )],
        Ok(status) => places.iter().map(|place| describe(&status, place)).collect(),
        Err(error) => vec![format!(
            "what the object store has is unknown: {error}. A new leader that lacks uploaded records waits for the store"
        )],
    }
}

fn describe(status: &BackupOverview, place: &Place) -> String {
    let topic = status.topics.iter().find(|topic| topic.name == *place.topic);
    let end = topic.and_then(|topic| *topic.backup_ends.get(usize::try_from(place.partition.0).ok()?)?);
    match end {
        Some((end, uploaded_at)) => format!(
            "{place}: the object store has the records before offset {end}, uploaded at {}. The new leader gets them back",
            datetime::format(uploaded_at)
        ),
        None => format!("{place}: the newest backup in the object store has none of its records"),
    }
}
