//! `highwater dlq list`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{self, align_right, table, text};
use highwater_operations::CliError;
use highwater_operations::dead_letters::topics::{count, topics_of_groups};
use serde::Serialize;

/// Flags of `highwater dlq list`.
#[derive(Debug, Args)]
pub(in crate::cli) struct ListArgs {
    /// Succeed even if the list omits groups whose settings you may not read
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Listing {
    groups: Vec<Group>,
}

#[derive(Serialize)]
struct Group {
    group: String,
    topic: String,
    /// All dead letters in the topic, including redriven ones and other groups'; `null` if the topic does not exist
    /// yet.
    letters: Option<i64>,
    /// How many of them were not sent back.
    waiting: Option<i64>,
}

/// Lists the groups that have a dead-letter topic.
pub(in crate::cli) fn run(args: &ListArgs, output: Output) -> Result<(), CliError> {
    args.connect.run(|cluster| async move {
        let (mut groups, mut refusals) = (Vec::new(), Vec::new());
        for (group, topics) in topics_of_groups(&cluster).await? {
            for topic in topics.map_err(|refusal| refusals.push(refusal)).unwrap_or_default() {
                let (waiting, letters) = count(&cluster, &topic).await?.unzip();
                groups.push(Group { group: group.clone(), topic, letters, waiting });
            }
        }
        let left_out = output::count(refusals.len() as u64, "group is", "groups are");
        let omission = refusals.pop().map(|refusal| refusal.context(format!("{left_out} left out")));
        output.print(&Listing { groups }, |listing| {
            if listing.groups.is_empty() && omission.is_none() {
                return "no group has a dead-letter topic yet".to_owned();
            }
            let mut table = table(["GROUP", "TOPIC", "RECORDS", "NOT SENT BACK"]);
            align_right(&mut table, &[2, 3]);
            for group in &listing.groups {
                let or_dash = |n: Option<i64>| n.map_or_else(|| "-".to_owned(), |n| n.to_string());
                let (letters, waiting) = (or_dash(group.letters), or_dash(group.waiting));
                table.add_row([&group.group, &group.topic, &letters, &waiting]);
            }
            text(&table)
        })?;
        match omission {
            Some(error) if !args.allow_partial => Err(error.with_suffix("\n  --allow-partial accepts that")),
            _ => Ok(()),
        }
    })
}
