//! `highwater group describe`

use super::describe_share;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, count, note, table, text};
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_input::datetime::parse_positive_seconds;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::describe::{Group, describe, has_commits};
use highwater_operations::groups::lag;
use highwater_operations::transactions::open::BlockingTransaction;
use serde::Serialize;
use std::io::{self, IsTerminal};
use std::time::Duration;

/// Flags of `highwater group describe`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater group describe billing
  highwater group describe billing --watch
      shows the group every two seconds
  highwater group describe billing --json | jq '.groups[0].lag'")]
pub(in crate::cli) struct DescribeArgs {
    /// Names of the groups
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Refresh the output at this interval, in seconds. If you omit the number, the interval is 2 seconds
    #[arg(short, long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "2",
        value_parser = parse_positive_seconds)]
    watch: Option<u64>,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Description {
    groups: Vec<Group>,
}

/// Describes groups in the order named, once or until Ctrl-C.
pub(super) fn run(args: &DescribeArgs, output: Output) -> Result<(), CliError> {
    args.connect.run(|cluster| async move {
        let Some(seconds) = args.watch else { return show(args, &cluster, output).await };
        let watch = async {
            loop {
                if io::stdout().is_terminal() && !output.is_json() {
                    // Move the cursor home, and clear the screen.
                    print!("\x1b[H\x1b[2J");
                }
                match show(args, &cluster, output).await {
                    // Keep watching, because the coordinator may only be restarting.
                    Err(error) if !error.is_quiet() => note(error),
                    shown => shown?,
                }
                tokio::time::sleep(Duration::from_secs(seconds)).await;
            }
        };
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Ok(()),
            ended = watch => ended,
        }
    })
}

async fn show(args: &DescribeArgs, cluster: &Client, output: Output) -> Result<(), CliError> {
    let mut groups = Vec::new();
    for group in &args.groups {
        groups.push(describe(cluster, group).await?);
    }
    output.print_or_end(&Description { groups }, |description| {
        let texts: Vec<_> = description.groups.iter().map(human).collect();
        texts.join("\n")
    })
}

fn held_by(BlockingTransaction { open_txn, transactional_id, open_seconds }: &BlockingTransaction) -> String {
    let cause = match transactional_id {
        Some(id) => format!("transaction {id} has been open for {}", lag::duration(*open_seconds)),
        None => {
            format!("producer {} has an open transaction; see `highwater txn list`", open_txn.producer_id)
        }
    };
    format!(
        "with read_committed it stops at offset {} of {}: {cause}\n",
        open_txn.first_offset, open_txn.topic_partition
    )
}

/// Formats the current value, followed by the target if it differs.
fn towards<T: std::fmt::Display + PartialEq>(present: &T, target: Option<T>) -> String {
    target
        .filter(|target| target != present)
        .map_or_else(|| present.to_string(), |target| format!("{present} -> {target}"))
}

fn human(group: &Group) -> String {
    let members = count(group.members.len() as u64, "member", "members");
    let behind = match group.lag {
        Some(lag) => format!("{} behind", count(lag.unsigned_abs(), "record", "records")),
        None if !has_commits(&group.partitions) => "and has committed nothing yet".to_owned(),
        None => "its lag is unknown while partitions have no leader".to_owned(),
    };
    let mut out = format!(
        "group {} is {} with {members}, {behind} (coordinator: broker {})\n",
        group.group, group.state, group.coordinator
    );
    if group.deleted_unread > 0 {
        let records = count(group.deleted_unread.unsigned_abs(), "unread record was", "unread records were");
        out.push_str(&format!("up to {records} deleted by retention or a trim\n"));
    }
    out.extend(group.held_by.iter().map(held_by));
    out.extend(group.waits_for.iter().map(|text| super::explain::line(text)));
    if let Some(sharing) = &group.share {
        out.push_str(&describe_share::human(group, sharing));
    } else if !group.partitions.is_empty() {
        let mut table =
            table(["TOPIC", "PARTITION", "COMMITTED", "HIGH WATERMARK", "LAG", "MEMBER", "TIME BEHIND"]);
        align_right(&mut table, &[1, 2, 3, 4, 6]);
        let names = group.member_names();
        let name = |id| names.get(id).copied().unwrap_or(id);
        for p in &group.partitions {
            let or_dash = |n: Option<i64>| n.map_or_else(|| "-".to_owned(), |n| n.to_string());
            table.add_row([
                p.topic.clone(),
                p.partition.to_string(),
                or_dash(p.committed_offset),
                or_dash(p.high_watermark),
                or_dash(p.lag),
                towards(&p.member.as_deref().map_or("-", name), p.target_member.as_deref().map(name)),
                lag::duration(p.lag_seconds),
            ]);
        }
        out.push_str(&text(&table));
    }
    if !group.members.is_empty() {
        let mut table = table(["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"]);
        align_right(&mut table, &[4]);
        for m in &group.members {
            let instance = m.instance.as_deref().unwrap_or("-");
            table.add_row([
                &m.member,
                instance,
                &m.client,
                &m.host,
                &towards(&m.partitions, m.target_partitions),
            ]);
        }
        out.push_str(&text(&table));
    }
    if !group.rebalances.is_empty() {
        let mut table = table(["REBALANCE", "GENERATION", "MEMBER", "CAUSE"]);
        align_right(&mut table, &[1]);
        for r in &group.rebalances {
            let time = datetime::format(Timestamp(r.timestamp));
            table.add_row([&time, &r.generation.to_string(), &r.member, &r.cause]);
        }
        out.push_str(&text(&table));
    }
    out
}
