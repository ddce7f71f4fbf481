//! `highwater txn list`

use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, count, table, text};
use highwater_operations::CliError;
use highwater_operations::groups::lag::duration;
use highwater_operations::transactions::open::{self, OpenTransaction};
use highwater_operations::transactions::{Transaction, listing};
use serde::Serialize;

/// Flags of `highwater txn list`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater txn list
  highwater txn list --all --json | jq -r '.transactions[].transactional_id'")]
pub(in crate::cli) struct ListArgs {
    /// Show only transactional ids that contain this text
    #[arg(value_name = "TEXT")]
    filter: Option<String>,
    /// Also show transactional ids that have no open transaction
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Listing {
    transactions: Vec<Transaction>,
    hanging: Vec<OpenTransaction>,
}

/// Lists the transactions of every coordinator, and those that only partitions know.
pub(super) fn run(args: &ListArgs, output: Output) -> Result<(), CliError> {
    let mut found = args.connect.run(|cluster| async move {
        let transactions = listing(&cluster, args.all).await?;
        let hanging = open::hanging(&cluster, &super::list_partitions(&cluster, None).await?).await?;
        Ok(Listing { transactions, hanging })
    })?;
    found.transactions.retain(|transaction| {
        args.filter.as_ref().is_none_or(|filter| transaction.transactional_id.contains(filter.as_str()))
    });
    output.print(&found, |found| human(found, args.all))
}

fn human(Listing { transactions, hanging }: &Listing, all: bool) -> String {
    let mut table =
        table(["TRANSACTIONAL ID", "STATE", "OPEN FOR", "TIME-OUT", "PARTITIONS", "CLIENT", "COORDINATOR"]);
    align_right(&mut table, &[2, 3, 4]);
    for transaction in transactions {
        table.add_row([
            &transaction.transactional_id,
            &transaction.state,
            &duration(transaction.open_seconds),
            &duration(Some(f64::from(transaction.timeout_ms) / 1000.0)),
            &transaction.partitions.len().to_string(),
            transaction.client.as_deref().unwrap_or("-"),
            &transaction.coordinator.to_string(),
        ]);
    }
    let mut out = match (transactions.is_empty(), hanging.is_empty()) {
        (false, _) => text(&table),
        (true, false) => String::new(),
        (true, true) if all => "no transactional ids\n".to_owned(),
        (true, true) => "no open transactions; --all shows every transactional id\n".to_owned(),
    };
    for OpenTransaction { topic_partition, first_offset, held_offsets, producer_id, .. } in hanging {
        let (held, topic, partition) = (
            count(held_offsets.unsigned_abs(), "offset", "offsets"),
            &topic_partition.topic,
            topic_partition.partition,
        );
        out.push_str(&format!(
            "a transaction of producer {producer_id} hangs at offset {first_offset} of {topic_partition} \
             and holds up {held}\n  \
             no coordinator knows it: `highwater txn abort --hanging {topic}:{partition}` ends it\n"
        ));
    }
    out
}
