//! `highwater group reset-offsets`

use super::targets::TargetArgs;
use clap::{ArgGroup, Args};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::ExecuteArgs;
use highwater_command_support::output::{align_right, note, table, text};
use highwater_operations::CliError;
use highwater_operations::groups::reset::{Kind, Reset, ResetPartition, ResetRequest, reset};
use highwater_operations::offsets::Scope;

/// Flags of `highwater group reset-offsets`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").required(true)), group(ArgGroup::new("scope").required(true)))]
#[command(after_help = "Examples:
  highwater group reset-offsets billing --topic orders --to-earliest
      shows what would change, and changes nothing
  highwater group reset-offsets billing --topic orders --to-earliest --execute
  highwater group reset-offsets billing --topic orders:0,2 --shift-by -100 --execute
  highwater group reset-offsets billing --all-topics --to-datetime 2026-11-22T19:30:00Z --execute
  highwater group reset-offsets billing --all-topics --by-duration 1h --execute
  highwater group reset-offsets billing --all-topics --to-current --export > offsets.csv
      saves the current offsets to a file
  highwater group reset-offsets billing --from-file offsets.csv --execute
  highwater group reset-offsets mailers --share --topic orders --to-earliest --execute
      creates a share group that starts at the first record

The group must have no members. If you request an offset outside the log, the command uses the nearest offset in the \
log. After a reset, a share group receives every record from the new offset onward, including records that it has \
already processed.")]
#[command(mut_arg("execute", |arg| arg.help("Move the offsets, instead of only showing the new ones")))]
pub(in crate::cli) struct ResetArgs {
    /// Name of the group
    group: String,
    /// Move the group's offsets for this topic. To select partitions, list them after a colon, as in `orders:0,2`. May
    /// be repeated
    #[arg(long = "topic", value_name = "TOPIC[:N,N]", group = "scope", value_parser = Scope::parse)]
    topics: Vec<Scope>,
    /// Move the group's offsets in every topic for which it has offsets
    #[arg(long, group = "scope")]
    all_topics: bool,
    #[command(flatten)]
    target: TargetArgs,
    /// If the group does not exist yet, create it as a share group (Kafka's group type for queues) instead of a
    /// consumer group
    #[arg(long)]
    share: bool,
    /// Print only the new offsets, in the format that --from-file reads
    #[arg(long, conflicts_with = "execute")]
    export: bool,
    #[command(flatten)]
    execute: ExecuteArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Shows the new offsets, and moves the group with `--execute`.
pub(super) fn run(args: &ResetArgs, output: Output) -> Result<(), CliError> {
    let request = &ResetRequest {
        group: args.group.clone(),
        topics: if args.all_topics { None } else { Some(args.topics.clone()) },
        to: args.target.destination(&args.group)?,
        share: args.share,
        execute: args.execute.is_set(),
    };
    let reset = args.connect.run(|cluster| async move {
        let reset = reset(request, &cluster).await?;
        if !reset.executed && !args.export {
            reset.check_permissions(&cluster).await?;
        }
        Ok(reset)
    })?;
    output.print_change(args.execute.mode(), &reset, if args.export { lines } else { human })?;
    if output.is_json() {
        return Ok(());
    }
    for warning in &reset.notes {
        note(warning);
    }
    if !reset.executed && !args.export {
        note("no offset has moved yet; --execute moves them");
    }
    Ok(())
}

/// As `--from-file` reads them, and Kafka's own tool writes them.
fn lines(reset: &Reset) -> String {
    let line = |p: &ResetPartition| format!("{},{},{}\n", p.topic, p.partition, p.new_offset);
    reset.partitions.iter().map(line).collect()
}

fn human(reset: &Reset) -> String {
    let before = match reset.kind {
        Kind::Consumer => "COMMITTED",
        Kind::Share => "START OFFSET",
    };
    let mut table = table(["TOPIC", "PARTITION", before, "NEW", "BY"]);
    align_right(&mut table, &[1, 2, 3, 4]);
    for p in &reset.partitions {
        let committed = p.committed_offset.map_or_else(|| "-".to_owned(), |n| n.to_string());
        let by = p.committed_offset.map_or_else(|| "-".to_owned(), |n| format!("{:+}", p.new_offset - n));
        table.add_row([p.topic.clone(), p.partition.to_string(), committed, p.new_offset.to_string(), by]);
    }
    text(&table)
}
