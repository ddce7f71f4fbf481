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
    /// Show a transaction's age and producer, and the partitions in which it blocks `read_committed` consumers
    Describe(describe::DescribeArgs),
    /// Abort an open transaction, so that `read_committed` consumers can read past it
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
