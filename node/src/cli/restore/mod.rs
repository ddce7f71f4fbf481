//! `highwater restore`: a whole cluster, or one topic, from the backups in an object store.
//!
//! `highwater_tier::restore` makes the plan, and the active controller commits it as one batch. Before that the command changes only
//! the store, and only by adding objects. So it can be interrupted anywhere, and run again.

mod cluster;
mod leaders;
mod receipts;
mod report;
mod source;
pub(super) mod target;
mod topic;
mod watch;

use clap::Args;
use highwater_cli_common::Output;
use highwater_cli_common::alter::parse_setting;
use highwater_cli_common::connect::{ConnectArgs, block_on};
use highwater_cli_common::output::{count, note};
use highwater_cli_common::waiting::Rarely;
use highwater_core::metadata::restoration::{RESTORATION_BYTES_MAX, RestoreTargetSummary};
use highwater_core::time::Timestamp;
use highwater_report::random::random;
use highwater_report::{CliError, datetime};
use highwater_tier::restore::{RestoreOptions, RestorePlan, RestoreScope};
pub(super) use report::format_lost_ranges;
use report::{Outcome, Report};
use source::{Source, StoreArgs};
use std::path::PathBuf;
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
  highwater restore s3://records/east --topic orders --as orders-old --at '3h ago'
      puts the records that orders had then into a new topic beside it
  highwater restore s3://records/east --read-only
      fills an empty cluster that has a store of its own, and leaves the running owner alone

The store's keys come from --node-config, or from the variables that a node reads:
HIGHWATER_TIERING_ACCESS_KEY_ID and HIGHWATER_TIERING_SECRET_ACCESS_KEY, or those of the store's own tools.
An interrupted restore can be run again.")]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Take the newest backup at or before this time, such as 2026-12-24T18:00 (UTC) or '2h ago'
    #[arg(long, value_name = "TIME", value_parser = datetime::parse, allow_hyphen_values = true)]
    at: Option<Timestamp>,
    /// Bring back only this topic, into the running cluster
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Give that topic another name; it may then be one that still exists
    #[arg(long = "as", value_name = "NEW", requires = "topic")]
    new_name: Option<String>,
    /// Only read this store, and copy its records into the cluster's own
    #[arg(long, conflicts_with = "dry_run")]
    read_only: bool,
    /// With --read-only: take the cluster's own store and its keys from this settings file of a node
    #[arg(long, value_name = "FILE", requires = "read_only")]
    to_node_config: Option<PathBuf>,
    /// Give every restored topic this setting, such as retention.ms=-1; may be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    /// Go on although this cluster does not enforce the ACLs, or expires offsets sooner
    #[arg(long, conflicts_with = "dry_run")]
    allow_weaker_settings: bool,
    /// Read and check every object, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Copy all records to the brokers' disks, not only those of compacted topics
    #[arg(long)]
    download: bool,
    /// Restore without the records of damaged or missing objects, and download topics that have lost records
    #[arg(long)]
    skip_damaged: bool,
    /// Go on although the old cluster may still write, or nodes of the new one do not run
    #[arg(long, conflicts_with_all = ["dry_run", "topic"])]
    force: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

impl RestoreArgs {
    /// How to plan for the surveyed cluster.
    fn options(&self, generation: u32, survey: &RestoreTargetSummary) -> Result<RestoreOptions, CliError> {
        let policy = self.settings.iter().rfind(|(name, _)| name == "cleanup.policy");
        let tiering = self.settings.iter().rfind(|(name, _)| name == "remote.storage.enable");
        // A compacted topic cannot be tiered.
        let is_untiered = policy.is_some_and(|(_, value)| value.contains("compact"))
            || tiering.is_some_and(|(_, value)| value.eq_ignore_ascii_case("false"));
        Ok(RestoreOptions {
            generation,
            metadata_offset: survey.metadata_offset,
            compact_by_default: survey.is_compacted_by_default,
            download_all: self.download || is_untiered,
            verify_all: self.dry_run,
            now: now(),
            random: u64::from_le_bytes(random()?),
        })
    }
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
            let current = source.backup(None).await?.backup.image.topic(name).map(|topic| topic.id);
            let (chosen, id) = source.backup_with_topic(args.at, name, current).await?;
            (chosen, RestoreScope::Topic(id, args.new_name.as_deref().unwrap_or(name)))
        }
        None => (source.backup(args.at).await?, RestoreScope::Cluster),
    };
    let plan = source
        .plan(args, &chosen.backup, scope, args.options(generation, &RestoreTargetSummary::default())?)
        .await?;
    output.print(&Report::of(source, &chosen, &plan, Outcome::Rehearsed, Vec::new()), Report::text)?;

    let bytes = plan.restoration.encode().len();
    if bytes > RESTORATION_BYTES_MAX {
        return Err(CliError::new(format!(
            "the metadata of a restore can have {RESTORATION_BYTES_MAX} bytes, and these have {bytes}"
        )));
    }
    if args.skip_damaged {
        return Ok(());
    }
    match plan.damage.len() + chosen.unreadable.len() {
        0 => check_downloaded_gaps(&plan),
        objects => Err(CliError::new(format!(
            "{} damaged or missing",
            count(objects as u64, "object is", "objects are")
        ))),
    }
}

/// Refuses a plan that loses records, unless the operator has allowed that.
fn check_damage(args: &RestoreArgs, plan: &RestorePlan) -> Result<(), CliError> {
    if args.skip_damaged {
        return Ok(());
    }
    if plan.damage.is_empty() {
        return check_downloaded_gaps(plan);
    }
    let objects = count(plan.damage.len() as u64, "object is", "objects are");
    let lines: String = plan.damage.iter().map(|damage| format!("\n  {damage}")).collect();
    Err(CliError::new(format!(
        "nothing is restored, because {objects} damaged or missing:{lines}\n  \
         put them back, try an older backup with --at, or go on without their records with --skip-damaged"
    )))
}

/// Refuses to download partitions that have lost records. A log on disk cannot mark offsets as lost, so its
/// consumers would pass the gap without an error.
fn check_downloaded_gaps(plan: &RestorePlan) -> Result<(), CliError> {
    let downloaded =
        plan.partitions.iter().filter(|end| end.restored.is_some_and(|pointer| !pointer.is_tiered()));
    let gaps = Vec::from_iter(downloaded.flat_map(report::lost_ranges_of));
    if gaps.is_empty() {
        return Ok(());
    }
    let lines: String = gaps.iter().map(|gap| format!("\n  {gap}")).collect();
    Err(CliError::new(format!(
        "nothing is restored, because the backup lacks records of partitions that the brokers download, and their \
         consumers would skip the gaps without an error:{lines}\n  --skip-damaged accepts that"
    )))
}

/// Runs `work`, and says what it waits for if that takes long.
pub(super) async fn telling<T>(what: impl Fn() -> String, work: impl Future<Output = T>) -> T {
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

pub(super) fn now() -> Timestamp {
    Timestamp(jiff::Timestamp::now().as_millisecond())
}
