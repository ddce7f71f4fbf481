//! `highwater txn`: list, describe and abort transactions.

mod abort;
mod describe;
mod list;

use clap::Subcommand;
use highwater_command_support::Output;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;

/// What to do with transactions.
#[derive(Debug, Subcommand)]
pub(super) enum TxnCommand {
    /// List open transactions, the oldest first
    #[command(alias = "ls")]
    List(list::ListArgs),
    /// Show a transaction's producer, its age, and the partitions that it blocks
    Describe(describe::DescribeArgs),
    /// Abort a transaction, so that consumers can continue
    Abort(abort::AbortArgs),
}

/// Runs a subcommand.
pub(super) fn run(command: &TxnCommand, output: Output) -> Result<(), CliError> {
    match command {
        TxnCommand::List(args) => list::run(args, output),
        TxnCommand::Describe(args) => describe::run(args, output),
        TxnCommand::Abort(args) => abort::run(args, output),
    }
}

/// The partitions of some topics, or of all.
async fn list_partitions(cluster: &Client, topics: Option<&[&str]>) -> Result<Vec<PartitionName>, CliError> {
    let metadata = cluster.refresh(topics).await.map_err(|error| match topics {
        Some([name]) => CliError::of_topic(name, &error),
        _ => CliError::call("partitions cannot be listed", &error),
    })?;
    let named = metadata.topics.iter().filter_map(|topic| Some((topic.name.as_deref()?, &topic.partitions)));
    Ok(named
        .flat_map(|(name, partitions)| {
            partitions.iter().map(|at| PartitionName::new(name, at.partition_index))
        })
        .collect())
}
