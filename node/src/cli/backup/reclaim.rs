//! `highwater backup reclaim`: gives a store back to a cluster that has stopped writing there.

use super::{send_command, status, unreadable};
use crate::cli::restore::target::POLL_INTERVAL;
use crate::cli::restore::with_progress;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::waiting::format_name_list;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_tier::control::{BackupControlReply, BackupControlRequest, OwnershipReport, UNKNOWN_OWNER};
use highwater_tier::ownership::marker_name;
use highwater_tier::placement::DELETIONS_WITHHELD_MESSAGE;
use std::time::{Duration, Instant};

/// The nodes notice a new ownership marker within this time.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(60);

/// Flags of `highwater backup reclaim`.
#[derive(Debug, Args)]
pub(in crate::cli) struct ReclaimArgs {
    /// Only show which cluster owns the store; this is the default
    #[arg(long, conflicts_with_all = ["execute", "force"])]
    dry_run: bool,
    /// Take ownership of the store; without this flag the command only shows the owner
    #[arg(long)]
    execute: bool,
    /// Take ownership even if another cluster is still renewing its lease (its claim to own the object store). Also
    /// proceed if the newest backup has records that might be missing from this cluster
    #[arg(long, requires = "execute")]
    force: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &ReclaimArgs, output: Output) -> Result<(), CliError> {
    args.connect.run(|client| async move {
        let mut found = ownership(&client, None, false).await?;
        if found.is_unrelated {
            return Err(CliError::new(
                "nothing is changed, because the store has the backups of another cluster, and this one has never had it\n  \
                 `highwater restore URL` brings them into this cluster; another highwater.tiering.url gives it a store of its own",
            ));
        }
        let should_reclaim = args.execute && (!found.is_owned || found.are_deletions_withheld);
        if should_reclaim {
            if !args.force {
                check_harmless(&found)?;
            }
            found = take_ownership(&client, found).await?;
            let abandoned = describe_abandoned(&found);
            wait_until_writable(&client).await.map_err(|error| error.with_suffix(abandoned))?;
        }
        let document = serde_json::json!({
            "generation": found.marker.as_ref().map(|(generation, _)| generation),
            "cluster_id": found.marker.as_ref().map(|(_, cluster_id)| cluster_id),
            "is_ours": found.is_owned,
            "held_by_node": found.foreign_lease_holder.map(|node| node.0),
            "topics_ahead": found.topics_ahead,
            "foreign_backup_timestamp": found.newest_backup_at.map(|time| time.0),
            "deletions_withheld": found.are_deletions_withheld,
            "was_reclaimed": should_reclaim,
        });
        output.print(&document, |_| describe(&found, should_reclaim))
    })
}

/// Fails with every objection that `--force` would override.
fn check_harmless(found: &OwnershipReport) -> Result<(), CliError> {
    let Some(node) = found.foreign_lease_holder else {
        return loss(found).map_or(Ok(()), |loss| Err(CliError::new(format!("nothing is changed. {loss}"))));
    };
    let records = describe_records_ahead(found)
        .map(|records| format!("\n  {records} --force also gives those records up"));
    Err(CliError::new(format!(
        "nothing is changed, because node {node} of another cluster still renews the lease on the store\n  \
         stop that cluster first; --force takes the store away from it{}",
        records.unwrap_or_default()
    )))
}

/// Takes the store from the owner in `before`. Returns the new ownership, with the backup that was abandoned.
async fn take_ownership(client: &Client, before: OwnershipReport) -> Result<OwnershipReport, CliError> {
    let after = ownership(client, before.marker.map(|(generation, _)| generation), true).await?;
    if !after.is_owned || after.are_deletions_withheld {
        return Err(CliError::new(
            "nothing is changed, because the store has just got another owner: run the command again",
        ));
    }
    Ok(OwnershipReport {
        topics_ahead: before.topics_ahead,
        newest_backup_at: before.newest_backup_at,
        ..after
    })
}

/// Names the other cluster that owns the store. Returns `None` if there is none, or the user may not query the owner.
pub(super) async fn describe_takeover(client: &Client) -> Option<String> {
    let found = ownership(client, None, false).await.ok()?;
    let (_, id) = found.marker.filter(|_| found.is_unrelated || found.newest_backup_at.is_some())?;
    Some(format!(
        "it belongs to another cluster with the id {id}, so this cluster writes no backups there. \
         `highwater backup reclaim` shows how to take it back"
    ))
}

/// Waits until the cluster can write to the store, because the next command of a script relies on that.
async fn wait_until_writable(client: &Client) -> Result<(), CliError> {
    let started_at = Instant::now();
    let waiting = async {
        loop {
            let status = status(client, &[]).await?;
            if status.may_write && status.fault.is_none() {
                return Ok(());
            }
            if started_at.elapsed() > RECLAIM_TIMEOUT {
                let reason = status.fault.unwrap_or("the controller does not hold the lease yet".to_owned());
                return Err(CliError::new(format!(
                    "the store is reclaimed, but the cluster cannot use it: {reason}"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    with_progress(|| "the cluster has not taken the lease on the store yet".to_owned(), waiting).await
}

async fn ownership(
    client: &Client,
    expected_generation: Option<u32>,
    execute: bool,
) -> Result<OwnershipReport, CliError> {
    match send_command(
        client,
        &BackupControlRequest::Reclaim { expected_generation, execute },
        "the store is not reclaimed",
    )
    .await?
    {
        BackupControlReply::Owner(found) => Ok(found),
        _ => Err(unreadable()),
    }
}

/// Describes the records that may exist only in the store, if there are any.
fn describe_records_ahead(found: &OwnershipReport) -> Option<String> {
    let written_at = found.newest_backup_at.filter(|_| !found.topics_ahead.is_empty())?;
    Some(format!(
        "The store's backup of {} has records that this cluster may lack, of {}.",
        datetime::format(written_at),
        format_name_list(&found.topics_ahead)
    ))
}

/// Describes the records that a reclaim would abandon, and the alternatives.
fn loss(found: &OwnershipReport) -> Option<String> {
    Some(format!(
        "{}\n  \
         `highwater restore URL` brings that backup into nodes with empty data directories, and --read-only into a second \
         cluster; `highwater backup reclaim --execute --force` gives those records up",
        describe_records_ahead(found)?
    ))
}

/// Describes the records that only the store's previous owner backed up, and how to restore them. Empty if there are none.
fn describe_abandoned(found: &OwnershipReport) -> String {
    let Some((records, written_at)) = describe_records_ahead(found).zip(found.newest_backup_at) else {
        return String::new();
    };
    format!(
        "\n{records}\n  \
         it stays on the old branch, which `highwater backup list` shows, until highwater.tiering.delete.delay.ms has passed\n  \
         `highwater restore URL --topic TOPIC --as NEW --at {}` copies a topic from it",
        datetime::format(written_at)
    )
}

fn describe(found: &OwnershipReport, was_reclaimed: bool) -> String {
    if was_reclaimed {
        return format!(
            "This cluster has its store again. `highwater backup now` checks it, and uploads what it lacks.{}",
            describe_abandoned(found)
        );
    }
    if found.are_deletions_withheld {
        return format!("This cluster has its store, but {DELETIONS_WITHHELD_MESSAGE}. Nothing is changed.");
    }
    if found.is_owned {
        return "This cluster has its store. Nothing is changed.".to_owned();
    }
    let owner = match (&found.marker, found.foreign_lease_holder) {
        (None, _) => "The store has no ownership marker. If it is a directory, make sure that it is mounted."
            .to_owned(),
        (Some((_, id)), Some(node)) => {
            format!("Node {node} of another running cluster, with the id {id}, holds the lease on the store.")
        }
        (Some((generation, id)), None) if id == UNKNOWN_OWNER => {
            format!("The store's ownership marker {} cannot be read.", marker_name(*generation))
        }
        (Some((_, id)), None) => {
            format!(
                "A second cluster has used the store, or these disks have gone back in time. Its newest ownership marker has the id {id}."
            )
        }
    };
    if let Some(loss) = loss(found) {
        return format!("{owner}\n{loss}\nNothing is changed.");
    }
    format!(
        "{owner}\nWith --execute this cluster takes the store, and deletes what only another one has written once \
         highwater.tiering.delete.delay.ms has passed. Nothing is changed."
    )
}
