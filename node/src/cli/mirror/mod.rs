//! `highwater mirror`: a live copy of another cluster, with the same offsets.

mod attach;
mod check;
mod controller;
mod create;
mod decisions;
mod delete;
mod deletion_queries;
mod dry_run;
mod failover;
mod findings;
mod forget;
mod pause;
mod promote;
mod reading;
mod selection;
mod source;
mod status;
pub(super) mod topic_deletion;
pub(super) mod values;
mod verify;
mod wait;
mod waiting_consumers;
mod writable_partitions;

use clap::{Args, Subcommand};
use highwater_command_support::Output;
use highwater_mirror::message::MirrorScope;
use highwater_operations::CliError;

/// What to do with mirrors.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  highwater mirror check --from kafka:9092
  highwater mirror create old --from kafka:9092 --wait
  highwater mirror status
  highwater mirror promote old")]
pub(super) enum MirrorCommand {
    /// Show what a mirror would copy, and what it cannot copy
    Check(check::CheckArgs),
    /// Create a mirror that copies another cluster into this one, or change a mirror's options
    Create(create::CreateArgs),
    /// Show the state and the lag of mirrors
    #[command(aliases = ["list", "ls", "describe"])]
    Status(status::StatusArgs),
    /// Pause copying
    Pause(pause::PauseArgs),
    /// Resume copying after a pause, or after an error
    Resume(pause::ResumeArgs),
    /// Resume copying a group's offsets from the source, after a trial run of the group on this cluster
    Attach(attach::AttachArgs),
    /// Compare this cluster with a mirror's source: topics, records, offsets, settings, ACLs and schemas
    Verify(verify::VerifyArgs),
    /// Wait until a mirror has caught up, then make its topics writable on this cluster
    Promote(promote::PromoteArgs),
    /// Make a mirror's topics writable on this cluster immediately, and report what was not copied
    Failover(failover::FailoverArgs),
    /// Delete a mirror, but keep the topics that you promoted (made writable)
    #[command(alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Clear the history of what earlier mirrors copied from a source cluster
    Forget(forget::ForgetArgs),
}

/// Runs a `highwater mirror` subcommand.
pub(super) fn run(command: &MirrorCommand, output: Output) -> Result<(), CliError> {
    match command {
        MirrorCommand::Check(args) => check::run(args, output),
        MirrorCommand::Create(args) => create::run(args, output),
        MirrorCommand::Status(args) => status::run(args, output),
        MirrorCommand::Pause(args) => pause::pause(args, output),
        MirrorCommand::Resume(args) => pause::resume(args, output),
        MirrorCommand::Attach(args) => attach::run(args, output),
        MirrorCommand::Verify(args) => verify::run(args, output),
        MirrorCommand::Promote(args) => promote::run(args, output),
        MirrorCommand::Failover(args) => failover::run(args, output),
        MirrorCommand::Delete(args) => delete::run(args, output),
        MirrorCommand::Forget(args) => forget::run(args, output),
    }
}

/// The topics of one mirror that a command is about.
#[derive(Debug, Args)]
struct ScopeArgs {
    /// Name of the mirror
    name: String,
    /// Apply the command only to these topics of the mirror [default: all]
    #[arg(value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
}

impl ScopeArgs {
    fn scope(&self) -> MirrorScope {
        MirrorScope { mirror: self.name.clone(), topics: self.topics.clone() }
    }
}

/// Each sentence on a line of its own.
fn lines(sentences: &[String]) -> String {
    sentences.iter().map(|sentence| format!("{sentence}\n")).collect()
}

/// Formats a number, or `unknown` for `None`.
fn or_unknown(number: Option<i64>) -> String {
    number.map_or_else(|| "unknown".to_owned(), |number| number.to_string())
}
