//! `highwater backup list`: shows the branches of the backups in a store.

use crate::cli::restore::source::{StoreArgs, warn_of_move};
use crate::cli::restore::with_progress;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::{ConnectArgs, block_on};
use highwater_command_support::output::{align_right, note, table, text};
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_tier::history::{self, BackupSummary};
use highwater_tier::relocation::StoreMove;
use highwater_tier::restore::command::RestoreStore;
use highwater_tier::store::{Store, StoreError};
use serde::Serialize;

/// Flags of `highwater backup list`.
#[derive(Debug, Args)]
#[command(
    after_help = "Without a URL or --node-config, the command asks the cluster for the URL of its store."
)]
pub(in crate::cli) struct ListArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Also download and check every backup, and print its time
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Listing {
    url: String,
    branches: Vec<BranchRow>,
}

#[derive(Serialize)]
struct BranchRow {
    branch: u32,
    /// Whether the branch has the backups of the highest generation.
    is_current: bool,
    /// The cluster that wrote the newest readable backup.
    cluster_id: Option<String>,
    /// Null if the parent backup has expired or is unknown.
    parent_branch: Option<u32>,
    parent_timestamp: Option<i64>,
    /// The time of each backup, oldest first.
    backup_timestamps: Vec<i64>,
    /// The times of the backups that cannot be read. Without `--all`, only those after the newest readable one.
    unreadable_timestamps: Vec<i64>,
    /// The user topics and their records in the newest readable backup. Null if none is readable.
    topics: Option<usize>,
    records: Option<u64>,
}

pub(super) fn run(args: &ListArgs, output: Output) -> Result<(), CliError> {
    if let Some(store) = args.store.open_if_named()? {
        return block_on(print_branches(args, store, output));
    }
    args.connect.run(|client| async move {
        let url = super::status(&client, &[]).await?.url;
        print_branches(args, args.store.with_url(Some(url)).open()?, output).await
    })
}

async fn print_branches(
    args: &ListArgs,
    RestoreStore { url, store, .. }: RestoreStore,
    output: Output,
) -> Result<(), CliError> {
    let branches =
        with_progress(|| format!("listing the backups in {url}"), read_branches(args, &*store)).await;
    let branches =
        branches.map_err(|error| CliError::new(format!("the backups in {url} cannot be listed: {error}")))?;
    if branches.is_empty() {
        return Err(CliError::new(format!(
            "{url} has no backups\n  the URL must be the cluster's highwater.tiering.url, with its prefix"
        )));
    }
    output.print(&Listing { url, branches }, |listing| {
        if args.all {
            format!("{}\n{}", listing.branch_table(), listing.backup_table())
        } else {
            listing.branch_table()
        }
    })
}

async fn read_branches(args: &ListArgs, store: &dyn Store) -> Result<Vec<BranchRow>, StoreError> {
    let history = history::load(store).await?;
    match StoreMove::find(store, &history).await {
        Ok(Some(moved)) => warn_of_move(&moved.notice),
        Ok(None) => {}
        Err(error) => note(format!("warning: checking for a move has failed: {error}")),
    }
    let mut rows = Vec::new();
    for branch in &history.branches {
        let newest = history::newest_backup(store, &branch.backups).await?;
        let summary = newest.as_ref().map(|newest| BackupSummary::of_cluster(&newest.backup));
        let selected = newest.as_ref().map(|newest| newest.backup.name);
        let older = &branch.backups[..branch.backups.partition_point(|name| Some(*name) < selected)];
        let mut unreadable =
            if args.all { history::find_unreadable_backups(store, older).await? } else { Vec::new() };
        unreadable.extend(branch.backups.iter().filter(|name| Some(**name) > selected));
        rows.push(BranchRow {
            branch: branch.id,
            is_current: history.current_branch() == Some(branch.id),
            cluster_id: newest.and_then(|newest| newest.backup.image.cluster_id().map(str::to_owned)),
            parent_branch: branch.parent.and_then(|parent| Some(history.branch_of(parent)?.id)),
            parent_timestamp: branch.parent.map(|parent| parent.time.0),
            backup_timestamps: branch.backups.iter().map(|name| name.time.0).collect(),
            unreadable_timestamps: unreadable.iter().map(|name| name.time.0).collect(),
            topics: summary.map(|summary| summary.topics),
            records: summary.map(|summary| summary.records),
        });
    }
    Ok(rows)
}

fn format_time(ms: i64) -> String {
    datetime::format(Timestamp(ms))
}

impl BranchRow {
    /// Formats the time of one of the branch's backups, and marks an unreadable one.
    fn format_backup(&self, time: i64) -> String {
        let mark = if self.unreadable_timestamps.contains(&time) { " (unreadable)" } else { "" };
        format!("{}{mark}", format_time(time))
    }
}

impl Listing {
    fn branch_table(&self) -> String {
        let mut rows =
            table(["BRANCH", "BACKUPS", "OLDEST", "NEWEST", "TOPICS", "RECORDS", "LAST CLUSTER", "PARENT"]);
        for row in &self.branches {
            let times = &row.backup_timestamps;
            rows.add_row([
                format!("{}{}", row.branch, if row.is_current { " (current)" } else { "" }),
                times.len().to_string(),
                row.format_backup(times[0]),
                row.format_backup(times[times.len() - 1]),
                row.topics.map_or("unknown".to_owned(), |topics| topics.to_string()),
                row.records.map_or("unknown".to_owned(), |records| records.to_string()),
                row.cluster_id.as_deref().unwrap_or("unknown").to_owned(),
                match (row.parent_branch, row.parent_timestamp) {
                    (Some(branch), Some(time)) => format!("branch {branch}, {}", format_time(time)),
                    (None, Some(time)) => format_time(time),
                    (_, None) if row.branch == 0 => "-".to_owned(),
                    (_, None) => "unknown".to_owned(),
                },
            ]);
        }
        align_right(&mut rows, &[1, 4, 5]);
        text(&rows)
    }

    fn backup_table(&self) -> String {
        let mut rows = table(["BRANCH", "BACKUP"]);
        for row in &self.branches {
            for time in &row.backup_timestamps {
                rows.add_row([row.branch.to_string(), row.format_backup(*time)]);
            }
        }
        text(&rows)
    }
}
