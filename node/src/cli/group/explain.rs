//! `highwater group explain`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::count;
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::groups::describe::{Group, Rebalance, describe};
use serde::Serialize;

/// Flags of `highwater group explain`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater group explain billing")]
pub(in crate::cli) struct ExplainArgs {
    /// Name of the group
    group: String,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Explanation {
    group: String,
    sentences: Vec<String>,
}

pub(super) fn run(args: &ExplainArgs, output: Output) -> Result<(), CliError> {
    let group = args.connect.run(|cluster| async move { describe(&cluster, &args.group).await })?;
    let members = count(group.members.len() as u64, "member", "members");
    let mut sentences = vec![format!(
        "{} is a {} group with {members}, and is {}.",
        group.group, group.group_type, group.state
    )];
    sentences.extend(group.waits_for.iter().cloned());
    sentences.extend(group.rebalances.iter().map(|change| sentence(&group, change)));
    if group.rebalances.is_empty() {
        sentences.push(format!("Its coordinator, broker {}, remembers no change.", group.coordinator));
    }
    output.print(&Explanation { group: group.group, sentences }, |it| {
        it.sentences.iter().map(|text| line(text)).collect()
    })
}

/// Replaces control characters, because names and reasons come from untrusted clients.
pub(super) fn line(text: &str) -> String {
    text.replace(char::is_control, " ") + "\n"
}

fn sentence(group: &Group, change: &Rebalance) -> String {
    let action = match (group.group_type.as_str(), change.seconds) {
        ("share", _) => "changed without a pause".to_owned(),
        (_, None) => "began to rebalance".to_owned(),
        (_, Some(seconds)) if change.is_pause => format!("paused for {seconds:.1} s"),
        (_, Some(seconds)) => format!("rebalanced for {seconds:.1} s"),
    };
    let who = if change.member.is_empty() { String::new() } else { format!("member {} ", change.member) };
    format!(
        "At {} it {action}, because {who}{}.",
        datetime::format(Timestamp(change.timestamp)),
        change.cause.trim_end_matches('.')
    )
}
