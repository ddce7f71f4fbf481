//! `highwater group list`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, note, table, text};
use highwater_operations::CliError;
use highwater_operations::groups::lag;
use highwater_operations::groups::list::{ListedGroup, listing};
use serde::Serialize;

/// Flags of `highwater group list`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater group list
  highwater group list --state Empty --json | jq -r '.groups[].group'")]
pub(in crate::cli) struct ListArgs {
    /// Show only groups with this text in their name
    #[arg(value_name = "TEXT")]
    filter: Option<String>,
    /// Show only groups in this state: Empty, PreparingRebalance, CompletingRebalance or Stable
    #[arg(long)]
    state: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Listing {
    groups: Vec<ListedGroup>,
}

/// Lists the groups of every broker.
pub(super) fn run(args: &ListArgs, output: Output) -> Result<(), CliError> {
    let mut groups =
        args.connect.run(|cluster| async move { listing(&cluster, args.state.as_deref(), note).await })?;
    groups.retain(|group| args.filter.as_ref().is_none_or(|filter| group.group.contains(filter.as_str())));
    output.print(&Listing { groups }, human)
}

fn human(listing: &Listing) -> String {
    if listing.groups.is_empty() {
        return "no groups\n".to_owned();
    }
    let mut table = table(["GROUP", "STATE", "TYPE", "LAG", "COORDINATOR", "TIME BEHIND"]);
    align_right(&mut table, &[3, 5]);
    for group in &listing.groups {
        let lag = group.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string());
        let behind = lag::duration(group.lag_seconds);
        let coordinator = group.coordinator.to_string();
        table.add_row([&group.group, &group.state, &group.group_type, &lag, &coordinator, &behind]);
    }
    text(&table)
}
