//! `highwater restore`: a whole cluster, or one deleted topic, from the backups in an object store.
//!
//! `highwater_tier::restore` makes the plan, and the active controller commits it as one batch. Before that the command changes only
//! the store, and only by adding objects. So it can be interrupted anywhere, and run again.

mod cluster;
mod leaders;
mod report;
mod source;
mod target;
mod topic;

use clap::Args;
use highwater_cli_common::Output;
use highwater_cli_common::connect::{ConnectArgs, block_on};
use highwater_cli_common::output::{count, note};
use highwater_cli_common::waiting::Rarely;
use highwater_core::metadata::restoration::{RESTORATION_BYTES_MAX, Survey};
use highwater_core::time::Timestamp;
use highwater_report::{CliError, datetime};
use highwater_tier::restore::{Plan, Scope};
use report::{Outcome, Report};
use source::{Source, StoreArgs};
use std::time::{Duration, Instant};

/// How often a wait looks whether it is time to speak of it.
const TELL_INTERVAL: Duration = Duration::from_millis(200);

/// Flags of `highwater restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater restore file:///mnt/highwater --dry-run
      reads and checks the newest backup, and shows what a restore would bring; it needs no cluster
  highwater restore file:///mnt/highwater
      fills an empty cluster that has the same store, and takes the store over
  highwater restore --node-config server.properties --at '2h ago'
      the same from an older backup, with the store and the keys of a node's settings
  highwater restore s3://records/east --topic orders
      brings the deleted topic orders back into the running cluster

The store's keys come from --node-config, or from the variables that a node reads:
HIGHWATER_TIERING_ACCESS_KEY_ID and HIGHWATER_TIERING_SECRET_ACCESS_KEY, or those of the store's own tools.
An interrupted restore can be run again.")]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Take the newest backup at or before this time, such as 2026-12-24T18:00 (UTC) or '2h ago'
    #[arg(long, value_name = "TIME", value_parser = datetime::parse, allow_hyphen_values = true)]
    at: Option<Timestamp>,
    /// Bring back only this deleted topic, into the cluster that has deleted it
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Give that topic another name
    #[arg(long = "as", value_name = "NEW", requires = "topic")]
    new_name: Option<String>,
    /// Read and check every object, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Copy all records to the brokers' disks, not only those of compacted topics
    #[arg(long)]
    download: bool,
    /// Restore without the records of damaged or missing objects
    #[arg(long, conflicts_with = "dry_run")]
    skip_damaged: bool,
    /// Go on although the old cluster may still write, or nodes of the new one do not run
    #[arg(long, conflicts_with_all = ["dry_run", "topic"])]
    force: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs the command.
pub(super) fn run(args: &RestoreArgs, output: Output) -> Result<(), CliError> {
    if let Some(name) = &args.topic {
        topic::check_names(name, args.new_name.as_deref())?;
    }
    let source = Source::open(&args.store)?;
    if args.dry_run {
        return block_on(rehearse(args, &source, output));
    }
    args.connect.run(|client| async move {
        match &args.topic {
            Some(name) => topic::restore(args, name, &source, &client, output).await,
            None => cluster::restore(args, &source, &client, output).await,
        }
    })
}

/// `--dry-run`.
async fn rehearse(args: &RestoreArgs, source: &Source, output: Output) -> Result<(), CliError> {
    let generation = source.claim().await?.generation.saturating_add(1);
    let (chosen, scope) = match &args.topic {
        Some(name) => {
            let (chosen, id) = source.backup_with_topic(args.at, name, &|_| true).await?;
            (chosen, Scope::Topic(id, args.new_name.as_deref().unwrap_or(name)))
        }
        None => (source.backup(args.at).await?, Scope::Cluster),
    };
    let plan = source.plan(args, &chosen.backup, scope, generation, &Survey::default()).await?;
    output.print(&Report::of(source, &chosen, &plan, Outcome::Rehearsed, Vec::new()), Report::text)?;

    let bytes = plan.restoration.encode().len();
    if bytes > RESTORATION_BYTES_MAX {
        return Err(CliError::new(format!(
            "the metadata of a restore can have {RESTORATION_BYTES_MAX} bytes, and these have {bytes}"
        )));
    }
    match plan.damage.len() + chosen.unreadable.len() {
        0 => Ok(()),
        objects => Err(CliError::new(format!(
            "{} damaged or missing",
            count(objects as u64, "object is", "objects are")
        ))),
    }
}

/// Refuses a plan that loses records, unless the operator has allowed that.
fn check_damage(args: &RestoreArgs, plan: &Plan) -> Result<(), CliError> {
    if plan.damage.is_empty() || args.skip_damaged {
        return Ok(());
    }
    let objects = count(plan.damage.len() as u64, "object is", "objects are");
    let lines: String = plan.damage.iter().map(|damage| format!("\n  {damage}")).collect();
    Err(CliError::new(format!(
        "nothing is restored, because {objects} damaged or missing:{lines}\n  \
         put them back, try an older backup with --at, or go on without their records with --skip-damaged"
    )))
}

/// Runs `work`, and says what it waits for if that takes long.
async fn telling<T>(what: impl Fn() -> String, work: impl Future<Output = T>) -> T {
    let begun = Instant::now();
    let mut rarely = Rarely::new();
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            done = &mut work => return done,
            () = tokio::time::sleep(TELL_INTERVAL) => {}
        }
        if rarely.is_due(begun.elapsed()) {
            note(format!("waiting: {}", what()));
        }
    }
}

fn now() -> Timestamp {
    Timestamp(jiff::Timestamp::now().as_millisecond())
}
