//! `highwater topic trim`

use clap::{ArgGroup, Args};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::ExecuteArgs;
use highwater_command_support::output::{align_right, note, table, text};
use highwater_core::security::Operation;
use highwater_core::time::Timestamp;
use highwater_input::{datetime, number};
use highwater_operations::CliError;
use highwater_operations::offsets::Scope;
use highwater_operations::permissions;
use highwater_operations::topics::trim::{Before, Trim, trim};

/// Flags of `highwater topic trim`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("before").required(true)))]
#[command(after_help = "Examples:
  highwater topic trim orders --before-time '7d ago'
      shows what would be lost, and deletes nothing
  highwater topic trim orders:0 --before-offset 1200 --execute
  highwater topic trim orders --all --execute

The topic keeps its settings, and the remaining records keep their offsets. The command calculates the number of \
deleted records from offsets. That number therefore includes transaction markers and any records that compaction has \
already removed.")]
#[command(mut_arg("execute", |arg| arg.help("Delete the records, instead of only showing what would be deleted")))]
pub(in crate::cli) struct TrimArgs {
    /// The topic to trim. To trim only some partitions, add their numbers, as in `orders:0,2`
    #[arg(value_name = "TOPIC[:N,N]", value_parser = Scope::parse)]
    topic: Scope,
    /// Delete all records
    #[arg(long, group = "before")]
    all: bool,
    /// Delete the records below this offset
    #[arg(long, value_name = "OFFSET", group = "before", value_parser = number::parse_offset)]
    before_offset: Option<i64>,
    /// Delete the records from before this time, such as 2026-11-22T19:30:00Z or '1h ago'. In each partition,
    /// deletion stops at the first record with this timestamp or a later one
    #[arg(long, value_name = "TIME", group = "before", allow_hyphen_values = true, value_parser = datetime::parse)]
    before_time: Option<Timestamp>,
    /// Delete the records even if the topic's backup lacks them
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    execute: ExecuteArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Shows what would be lost, and deletes it with `--execute`.
pub(super) fn run(args: &TrimArgs, output: Output) -> Result<(), CliError> {
    let before = match (args.before_offset, args.before_time) {
        (Some(offset), _) => Before::Offset(offset),
        (None, Some(time)) => Before::Time(time),
        (None, None) => {
            assert!(args.all, "clap requires one of the three");
            Before::End
        }
    };
    let trimmed = args.connect.run(|cluster| async move {
        let trimmed = trim(&cluster, &args.topic, before, args.execute.is_set(), args.force).await?;
        if !trimmed.executed {
            permissions::check_topics(&cluster, std::slice::from_ref(&trimmed.topic), Operation::Delete)
                .await?;
        }
        Ok(trimmed)
    })?;
    output.print_change(args.execute.mode(), &trimmed, human)?;
    trimmed.unsaved.describe().into_iter().for_each(note);
    if !trimmed.executed && !output.is_json() {
        note("nothing is deleted yet; --execute deletes the records permanently");
    }
    Ok(())
}

fn human(trim: &Trim) -> String {
    let mut table = table(["PARTITION", "LOG START", "NEW START", "HIGH WATERMARK", "LOST"]);
    align_right(&mut table, &[0, 1, 2, 3, 4]);
    for p in &trim.partitions {
        table.add_row([
            p.partition.to_string(),
            p.log_start_offset.to_string(),
            p.new_log_start_offset.to_string(),
            p.high_watermark.to_string(),
            p.records.to_string(),
        ]);
    }
    let verb = if trim.executed { "deleted" } else { "would delete" };
    format!("{}{verb} {}\n", text(&table), trim.loss())
}
