//! `highwater dlq list`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{self, align_right, note, table, text};
use highwater_operations::CliError;
use highwater_operations::dead_letters::topics::{DEAD_LETTER_TOPIC_SETTING, count, topics_of_groups};
use serde::Serialize;

/// Flags of `highwater dlq list`.
#[derive(Debug, Args)]
pub(in crate::cli) struct ListArgs {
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
        for (group, topic) in topics_of_groups(&cluster).await? {
            let topic = match topic {
                Ok(Some(topic)) => topic,
                Ok(None) => continue,
                Err(refusal) => {
                    refusals.push(refusal);
                    continue;
                }
            };
            let (waiting, letters) = count(&cluster, &topic).await?.unzip();
            groups.push(Group { group, topic, letters, waiting });
        }
        if !refusals.is_empty() {
            let left_out = output::count(refusals.len() as u64, "group is", "groups are");
            let error = refusals.swap_remove(0).context(format!("{left_out} left out"));
            if groups.is_empty() {
                return Err(error);
            }
            note(error);
        }
        output.print(&Listing { groups }, |listing| {
            if listing.groups.is_empty() {
                return format!(
                    "no group has a dead-letter queue: {DEAD_LETTER_TOPIC_SETTING} of a group turns it on"
                );
            }
            let mut table = table(["GROUP", "TOPIC", "RECORDS", "NOT SENT BACK"]);
            align_right(&mut table, &[2, 3]);
            for group in &listing.groups {
                let or_dash = |n: Option<i64>| n.map_or_else(|| "-".to_owned(), |n| n.to_string());
                let (letters, waiting) = (or_dash(group.letters), or_dash(group.waiting));
                table.add_row([&group.group, &group.topic, &letters, &waiting]);
            }
            text(&table)
        })
    })
}
