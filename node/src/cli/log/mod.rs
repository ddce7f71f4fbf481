//! `highwater log`: read-only inspection of data on disk, without a broker.

mod dump;
mod paths;
mod verify;
mod walk;

use clap::Subcommand;
use highwater_command_support::Output;
use highwater_operations::CliError;

/// What to do with data on the disk.
#[derive(Debug, Subcommand)]
pub(super) enum LogCommand {
    /// Print the record batches in a segment file, a partition's directory or a data directory
    Dump(dump::DumpArgs),
    /// Check for damaged or missing record batches, and exit with code 1 if the data is corrupt
    Verify(verify::VerifyArgs),
}

/// Runs the subcommand.
pub(super) fn run(command: &LogCommand, output: Output) -> Result<(), CliError> {
    match command {
        LogCommand::Dump(args) => dump::run(args, output),
        LogCommand::Verify(args) => verify::run(args, output),
    }
}
