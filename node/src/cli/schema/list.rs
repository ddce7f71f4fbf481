//! `highwater schema list`

use super::{TargetArgs, at};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::output::{align_right, table, text};
use highwater_operations::CliError;
use highwater_registry_client::summary::{Summary, summaries};
use highwater_registry_client::{Deleted, RegistryError};
use serde::Serialize;

/// Flags of `highwater schema list`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema list
  highwater schema list orders --json | jq -r '.subjects[].subject'")]
pub(in crate::cli) struct ListArgs {
    /// Show only subjects with this text in their name
    #[arg(value_name = "TEXT")]
    filter: Option<String>,
    /// Show deleted subjects, too
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Serialize)]
struct Listing {
    subjects: Vec<Summary>,
}

/// Lists subjects by name.
pub(super) fn run(args: &ListArgs, output: Output) -> Result<(), CliError> {
    args.target.run(|registry| async move {
        let failed = |error: RegistryError| error.of_command("subjects cannot be listed");
        let deleted = if args.deleted { Deleted::Included } else { Deleted::Hidden };
        let mut names = registry.subjects(deleted).await.map_err(failed)?;
        names.retain(|name| args.filter.as_ref().is_none_or(|filter| name.contains(filter.as_str())));
        let listing = Listing { subjects: summaries(&registry, &names).await.map_err(failed)? };
        output.print(&listing, |listing| match &args.filter {
            _ if !listing.subjects.is_empty() => human(listing),
            Some(filter) => format!("no subject{} has '{filter}' in its name", at(&registry)),
            None => {
                format!("no subjects{}; `highwater schema register SUBJECT FILE` makes one", at(&registry))
            }
        })
    })
}

fn human(listing: &Listing) -> String {
    let mut table = table(["SUBJECT", "TYPE", "VERSIONS", "LATEST", "ID", "LEVEL"]);
    align_right(&mut table, &[2, 3, 4]);
    for it in &listing.subjects {
        let name = if it.is_deleted { format!("{} (deleted)", it.subject) } else { it.subject.clone() };
        let (versions, latest, id) =
            (it.versions.to_string(), it.latest_version.to_string(), it.id.to_string());
        table.add_row([&name, &it.kind, &versions, &latest, &id, &it.level]);
    }
    text(&table)
}
