//! The cluster that takes a restore: the requests to its active controller.

use super::source::Source;
use super::{RestoreArgs, telling};
use bytes::Bytes;
use highwater_core::metadata::restoration::{RestorePayload, RestoreTargetSummary};
use highwater_protocol::messages::{RestoreRequest, RestoreResponse};
use highwater_report::CliError;
use highwater_report::client::Client;
use highwater_tier::ownership::{OwnershipMarker, StoreOwner};
use std::time::{Duration, Instant};

/// How long the active controller may take to read the newest claim.
const CLAIM_SEEN_MAX: Duration = Duration::from_secs(20);

/// How long the command tries to get an answer. A node with thousands of new partitions answers once it has opened them.
const ANSWER_MAX: Duration = Duration::from_secs(300);

/// How often a condition is looked at.
pub(in crate::cli) const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// What the cluster is like.
pub(in crate::cli) async fn survey(client: &Client) -> Result<RestoreTargetSummary, CliError> {
    let request = RestoreRequest { restoration: Bytes::new(), validate_only: true };
    let answer = ask(client, &request, "the cluster cannot take a restore").await?;
    RestoreTargetSummary::decode(&answer.survey).ok_or_else(|| {
        CliError::new("the cluster's answer cannot be read: run the command of the same release as the nodes")
    })
}

/// With `--read-only`, the cluster's own store. It has to be the cluster's, and another one than the source.
pub(super) async fn own_store(
    args: &RestoreArgs,
    source: &Source,
    client: &Client,
) -> Result<Option<Source>, CliError> {
    if !args.read_only {
        return Ok(None);
    }
    let home = Source::of_cluster(args, &survey(client).await?)?;
    let claim = home.claim().await?;
    let (_, owner) = survey_with_claim(client, &home, &claim).await?;
    if claim.owner != owner || source.claim().await?.owner == owner {
        return Err(CliError::new(format!(
            "nothing is restored, because --read-only copies into a second store that belongs to this cluster, and it has {}\n  \
             start the nodes with empty data directories and a highwater.tiering.url that no other cluster has used",
            home.url
        )));
    }
    Ok(Some(home))
}

/// The survey and the cluster's name in claims, once the cluster has read this claim in its own store.
///
/// That shows that both have the same store, which URLs cannot: a directory may be mounted elsewhere, and an endpoint has many names.
pub(super) async fn survey_with_claim(
    client: &Client,
    source: &Source,
    claim: &OwnershipMarker,
) -> Result<(RestoreTargetSummary, StoreOwner), CliError> {
    let begun = Instant::now();
    let looking = async {
        loop {
            let survey = survey(client).await?;
            let Some(url) = &survey.store_url else {
                return Err(CliError::new(format!(
                    "this cluster has no object store\n  start every node with highwater.tiering.url={}",
                    source.url
                )));
            };
            let owner =
                survey.store_mark.map(|mark| StoreOwner { cluster_id: survey.cluster_id.clone(), mark });
            match (owner, survey.ownership_marker) {
                (Some(owner), Some(seen)) if seen == (claim.generation, claim.owner.mark) => {
                    return Ok((survey, owner));
                }
                _ if begun.elapsed() < CLAIM_SEEN_MAX && !is_another_store(&survey, claim) => {
                    tokio::time::sleep(LOOK_INTERVAL).await;
                }
                (_, None) => {
                    return Err(CliError::new(format!(
                        "this cluster cannot read an ownership marker in its store {url}\n  the log of its active controller says why"
                    )));
                }
                (_, Some(_)) => {
                    return Err(CliError::new(format!(
                        "this cluster's store {url} has a different ownership marker than {0}\n  \
                         the nodes need the old cluster's store: start them with empty data directories and \
                         highwater.tiering.url={0}; or copy from it with --read-only",
                        source.url
                    )));
                }
            }
        }
    };
    telling(|| "the cluster has not read the newest ownership marker in its store yet".to_owned(), looking)
        .await
}

/// Whether waiting is of no use: a claim never changes, so the same generation with another owner lies in another store.
fn is_another_store(survey: &RestoreTargetSummary, claim: &OwnershipMarker) -> bool {
    survey
        .ownership_marker
        .is_some_and(|(generation, mark)| generation == claim.generation && mark != claim.owner.mark)
}

/// Asks whether the controller would take this restoration.
pub(super) async fn check(client: &Client, restoration: &RestorePayload) -> Result<(), CliError> {
    let request = RestoreRequest { restoration: restoration.encode(), validate_only: true };
    ask(client, &request, "nothing is restored").await.map(drop)
}

/// Has the controller commit it. Gives the controller's notes.
pub(super) async fn commit(client: &Client, restoration: &RestorePayload) -> Result<Vec<String>, CliError> {
    let request = RestoreRequest { restoration: restoration.encode(), validate_only: false };
    Ok(ask(client, &request, "the restore is not complete, and can be run again").await?.notes)
}

/// Sends the request until it is answered. The controller does nothing twice.
pub(in crate::cli) async fn ask(
    client: &Client,
    request: &RestoreRequest,
    failure: &str,
) -> Result<RestoreResponse, CliError> {
    let begun = Instant::now();
    let asking = async {
        loop {
            match client.retry(|| async { client.any().await?.restore(request).await }).await {
                Err(error) if error.is_retriable() && begun.elapsed() < ANSWER_MAX => {}
                outcome => return outcome,
            }
        }
    };
    let answer = telling(|| "the active controller has not answered yet".to_owned(), asking).await;
    let answer = answer.map_err(|error| CliError::call(failure, &error))?;
    if answer.error_code.is_error() {
        // The controller's messages have their own advice.
        let why = answer.error_message.unwrap_or_default();
        return Err(CliError::new(format!("{failure}: {why} ({})", answer.error_code.name())));
    }
    Ok(answer)
}
