//! `highwater txn describe`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, note, table, text};
use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::lag::duration;
use highwater_operations::groups::list::{TopicLag, listing};
use highwater_operations::transactions::open::{self, OpenTransaction};
use highwater_operations::transactions::{Transaction, describe};
use serde::Serialize;

/// Flags of `highwater txn describe`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater txn describe billing-1
  highwater txn describe billing-1 --json | jq '.transactions[0].holds'")]
pub(in crate::cli) struct DescribeArgs {
    /// Transactional ids
    #[arg(required = true, value_name = "ID")]
    ids: Vec<String>,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Description {
    transactions: Vec<Described>,
}

#[derive(Serialize)]
struct Described {
    #[serde(flatten)]
    transaction: Transaction,
    holds: Vec<OpenTransaction>,
    /// Groups that are behind in the topics that it holds.
    groups_behind: Vec<String>,
}

/// Describes ids in the order named.
pub(super) fn run(args: &DescribeArgs, output: Output) -> Result<(), CliError> {
    let transactions = args.connect.run(|cluster| async move {
        let mut transactions = Vec::new();
        for id in &args.ids {
            transactions.push(describe_with_holds(&cluster, id).await?);
        }
        Ok(transactions)
    })?;
    output.print(&Description { transactions }, |all| {
        Vec::from_iter(all.transactions.iter().map(human)).join("\n")
    })
}

async fn describe_with_holds(cluster: &Client, id: &str) -> Result<Described, CliError> {
    let transaction = describe(cluster, id).await?;
    let holds = open::of(cluster, std::slice::from_ref(&transaction)).await?;
    let groups = if holds.is_empty() { Vec::new() } else { listing(cluster, None, note).await? };
    let is_held = |of: &TopicLag| {
        of.lag.records != Some(0) && holds.iter().any(|open_txn| open_txn.topic_partition.topic == of.topic)
    };
    let groups_behind = groups
        .into_iter()
        .filter(|group| group.topics.iter().any(is_held))
        .map(|group| group.group)
        .collect();
    Ok(Described { transaction, holds, groups_behind })
}

fn human(Described { transaction, holds, groups_behind }: &Described) -> String {
    let Transaction { transactional_id: id, state, producer_id, producer_epoch, coordinator, .. } =
        transaction;
    let client = transaction.client.as_deref().unwrap_or("unknown");
    let mut out = format!("transaction {id} is {state} (coordinator: broker {coordinator})\n");
    out.push_str(&format!("client {client}, producer id {producer_id}, epoch {producer_epoch}\n"));
    let Some(started) = transaction.started.map(|at| datetime::format(Timestamp(at))) else { return out };
    if transaction.open_seconds.is_none() {
        return out + &format!("it began at {started}\n");
    }
    let (open, timeout) =
        (duration(transaction.open_seconds), duration(Some(f64::from(transaction.timeout_ms) / 1000.0)));
    let next = if state == "Ongoing" {
        format!("its time-out is {timeout}")
    } else {
        "these partitions lack its marker".to_owned()
    };
    out.push_str(&format!("open for {open}, since {started}; {next}\n"));
    let mut table = table(["TOPIC", "PARTITION", "FIRST OFFSET", "OFFSETS HELD UP"]);
    align_right(&mut table, &[1, 2, 3]);
    for topic_partition in &transaction.partitions {
        let open_txn = holds.iter().find(|open_txn| open_txn.topic_partition == *topic_partition);
        let cell = |of: fn(&OpenTransaction) -> i64| {
            open_txn.map_or_else(|| "-".to_owned(), |open_txn| of(open_txn).to_string())
        };
        table.add_row([
            topic_partition.topic.clone(),
            topic_partition.partition.to_string(),
            cell(|open_txn| open_txn.first_offset),
            cell(|open_txn| open_txn.held_offsets),
        ]);
    }
    out.push_str(&text(&table));
    if !groups_behind.is_empty() {
        out.push_str(&format!("groups with consumer lag in these topics: {}\n", groups_behind.join(", ")));
    }
    if holds.iter().any(|open_txn| open_txn.topic_partition.topic == OFFSETS_TOPIC) {
        out.push_str("it holds offsets of a group: a member that takes over those partitions waits for it\n");
    }
    out
}
