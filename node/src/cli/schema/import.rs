//! `highwater schema import`

use super::at;
use super::export::{read, size};
use clap::Args;
use highwater_broker::config::text;
use highwater_command_support::Output;
use highwater_command_support::connect::{ConnectArgs, block_on};
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{count, note, progress};
use highwater_command_support::registry;
use highwater_command_support::waiting::format_name_list;
use highwater_operations::CliError;
use highwater_registry_client::import::{Changes, Contents, Import, Merge};
use highwater_registry_client::{Registry, RegistryError, subject};
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, Instant};

const FILE_BYTES_MAX: usize = 1 << 30;
/// The minimum pause between polls with `--follow`. After a slower round, the pause equals that round's duration.
const FOLLOW_PAUSE: Duration = Duration::from_secs(2);

/// Flags of `highwater schema import`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema import --from http://old-registry:8081 --dry-run
  highwater schema import --from https://registry.example --config client.properties --follow
  highwater schema import --from schemas.json --context old
  highwater schema import --from first-try-schemas.json --merge

The import preserves ids, GUIDs, versions, deleted versions, compatibility levels, modes and contexts. If the \
command is interrupted, run it again.

A subject can fail to import, for example because the target registry already uses one of its ids for a different \
schema. In that case, the command copies all other subjects and exits with 1. With --merge, it checks all subjects \
first, and writes nothing if one fails that check.")]
pub(in crate::cli) struct ImportArgs {
    /// Where to read the schemas: the URL of a registry, a file written by `highwater schema export`, or - for standard
    /// input
    #[arg(long, value_name = "URL|FILE")]
    from: String,
    /// Keep copying changes from the --from registry until you press Ctrl-C
    #[arg(short, long, conflicts_with = "dry_run")]
    follow: bool,
    /// Keep the target's versions and settings, and add the schema ids that its subjects lack. A version whose number is
    /// taken gets a new number, and is soft-deleted if possible
    #[arg(long, conflicts_with = "follow")]
    merge: bool,
    /// Import all subjects into this context. A context is a namespace in the registry with its own schema ids
    #[arg(long, value_name = "NAME", value_parser = parse_context)]
    context: Option<String>,
    #[command(flatten)]
    dry_run: DryRunArgs,
    // Settings and variables that name a registry mostly name the source, so only this flag chooses another target.
    /// Import into the registry at this address [default: the cluster's own]
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Outcome<'a> {
    /// The number of subjects in the source.
    subjects: usize,
    /// The number of versions in the source.
    versions: usize,
    #[serde(flatten)]
    changes: &'a Changes,
    /// How the target differs from the source after a merge.
    #[serde(skip_serializing_if = "Option::is_none")]
    differences: Option<&'a [String]>,
    is_dry_run: bool,
}

fn parse_context(text: &str) -> Result<String, CliError> {
    let prefix = subject::prefix_of_context(text);
    let is_context = !prefix.is_empty() && subject::split(&prefix).1.is_empty();
    if is_context {
        Ok(prefix)
    } else {
        Err(CliError::usage("a context has a name without colons, such as old"))
    }
}

/// Imports once, or until the process is ended.
pub(super) fn run(args: &ImportArgs, output: Output) -> Result<(), CliError> {
    let path = Path::new(&args.from);
    let is_file = args.from == "-" || path.exists() || !args.from.contains([':', '@']);
    if is_file && args.follow {
        return Err(CliError::usage(
            "--follow needs the address of a registry in --from, such as http://HOST:8081",
        ));
    }
    block_on(async {
        if is_file {
            let contents = text::read_file(path, FILE_BYTES_MAX)
                .map_err(CliError::invalid_input)
                .and_then(|it| Contents::from_json(&it))
                .map_err(|error| error.context(format!("--from {}", args.from)))?;
            return once(args, contents, target(args).await?, output).await;
        }
        let source = registry::remote("--from", &args.from, &args.connect)?;
        let target = target(args).await?;
        let contents = read(&source, &Contents::default()).await;
        let contents = contents.map_err(|error| error.of_command("the source cannot be read"))?;
        if args.follow {
            follow(args, &source, contents, target, output).await
        } else {
            once(args, contents, target, output).await
        }
    })
}

async fn target(args: &ImportArgs) -> Result<Registry, CliError> {
    match &args.schema_registry {
        Some(url) => registry::remote("--schema-registry", url, &args.connect),
        None => Ok(registry::own(args.connect.connect().await?)),
    }
}

fn apply_context(args: &ImportArgs, contents: Contents) -> Result<Contents, CliError> {
    match &args.context {
        Some(prefix) => contents.into_context(prefix).map_err(|error| error.context("--context")),
        None => Ok(contents),
    }
}

async fn copy(import: &mut Import, contents: &Contents) -> Result<Changes, RegistryError> {
    let bar = progress(None, "{msg}");
    bar.set_message("reading the target");
    let show = |done: usize, all: usize| bar.set_message(format!("importing, step {done} of {all}"));
    let changes = import.run(contents.clone(), &show).await;
    bar.finish_and_clear();
    changes
}

async fn once(
    args: &ImportArgs,
    contents: Contents,
    target: Registry,
    output: Output,
) -> Result<(), CliError> {
    let contents = apply_context(args, contents)?;
    if args.merge {
        return merge(args, &contents, &target, output).await;
    }
    let mut import = Import::new(target.clone());
    let changes = if args.dry_run.is_set() {
        import.preview(&contents).await
    } else {
        copy(&mut import, &contents).await
    };
    let changes =
        changes.map_err(|error| error.of_command("the import is not complete; run it again to continue"))?;
    report(args, &contents, &changes, None, &target, output)?;
    if let Some(mode) = contents.mode().filter(|mode| *mode != "READWRITE" && !args.dry_run.is_set()) {
        let command = registry::command_for("highwater schema mode --set READWRITE", &target, &args.connect)?;
        note(format!(
            "the registry has mode {mode}, as the source has\n  \
             to make it writable, run `{command}` with the same credentials"
        ));
    }
    if changes.failed.is_empty() { Ok(()) } else { Err(CliError::new(failures(&changes))) }
}

async fn merge(
    args: &ImportArgs,
    contents: &Contents,
    target: &Registry,
    output: Output,
) -> Result<(), CliError> {
    let merge = Merge::prepare(target.clone(), contents).await;
    let merge = merge.map_err(|error| error.of_command("nothing was merged"))?;
    let changes = if args.dry_run.is_set() { Ok(merge.preview.clone()) } else { merge.run().await };
    let changes =
        changes.map_err(|error| error.of_command("the merge is not complete; run it again to continue"))?;
    let is_complete = changes.failed.is_empty();
    if is_complete && !merge.new_subjects.is_empty() {
        note(format!("only the source had these subjects: {}", format_name_list(&merge.new_subjects)));
    }
    report(args, contents, &changes, is_complete.then_some(merge.differences.as_slice()), target, output)?;
    if is_complete { Ok(()) } else { Err(CliError::new(failures(&changes))) }
}

/// Imports continuously. After the first import, retries when either registry fails, and reports each failure once.
async fn follow(
    args: &ImportArgs,
    source: &Registry,
    mut known: Contents,
    target: Registry,
    output: Output,
) -> Result<(), CliError> {
    let mut import = Import::new(target.clone());
    let contents = apply_context(args, known.clone())?;
    let changes =
        copy(&mut import, &contents).await.map_err(|error| error.of_command("the import is not complete"))?;
    report(args, &contents, &changes, None, &target, output)?;
    note(format!("following {source}; Ctrl-C ends it"));
    let mut failure = failures(&changes);
    let mut reported = String::new();
    let mut reported_settings = changes.settings;
    let mut pause = FOLLOW_PAUSE;
    loop {
        if failure != reported {
            note(if failure.is_empty() { "the import is complete again" } else { &failure });
            reported = failure;
        }
        tokio::time::sleep(pause).await;
        let started = Instant::now();
        failure = match Contents::read(source, &known, &|_, _| {}).await {
            Ok(contents) => {
                known = contents;
                catch_up(
                    args,
                    &mut import,
                    &mut reported_settings,
                    &apply_context(args, known.clone())?,
                    &target,
                    output,
                )
                .await?
            }
            Err(error) => format!("waiting: {error}"),
        };
        pause = FOLLOW_PAUSE.max(started.elapsed());
    }
}

/// Runs one round of `--follow`. Returns why the import is incomplete, or an empty string.
async fn catch_up(
    args: &ImportArgs,
    import: &mut Import,
    reported_settings: &mut Vec<String>,
    contents: &Contents,
    target: &Registry,
    output: Output,
) -> Result<String, CliError> {
    match copy(import, contents).await {
        Ok(changes) => {
            if changes.registered + changes.deleted + changes.configured > 0
                || !changes.new_ids_above.is_empty()
            {
                report(args, contents, &changes, None, target, output)?;
            } else if changes.settings != *reported_settings {
                report_settings(&changes);
            }
            reported_settings.clone_from(&changes.settings);
            Ok(failures(&changes))
        }
        Err(error) => Ok(format!("waiting: {error}")),
    }
}

fn report_settings(changes: &Changes) {
    for line in &changes.settings {
        note(line);
    }
}

fn report(
    args: &ImportArgs,
    contents: &Contents,
    changes: &Changes,
    differences: Option<&[String]>,
    target: &Registry,
    output: Output,
) -> Result<(), CliError> {
    report_settings(changes);
    differences.into_iter().flatten().for_each(note);
    for (context, floor) in &changes.new_ids_above {
        let in_context = if context.is_empty() { String::new() } else { format!(" in {context}") };
        let get = if args.dry_run.is_set() { "would get" } else { "get" };
        note(format!(
            "new schemas{in_context} {get} ids above {floor}, because the source has assigned ids that are not copied"
        ));
    }
    let outcome = Outcome {
        subjects: contents.subject_count(),
        versions: contents.version_count(),
        changes,
        differences,
        is_dry_run: args.dry_run.is_set(),
    };
    output.print_change(args.dry_run.mode(), &outcome, |_| {
        let Changes { registered, deleted, configured, .. } = *changes;
        format!(
            "the source has {}; {}{}: {} added, {deleted} marked as deleted, {} set",
            size(contents),
            if args.dry_run.is_set() { "would be done" } else { "done" },
            at(target),
            count(registered, "version", "versions"),
            count(configured, "level", "levels"),
        )
    })
}

/// Describes the failed subjects. Returns an empty string if there are none.
fn failures(changes: &Changes) -> String {
    const NAMED_MAX: usize = 20;
    if changes.failed.is_empty() {
        return String::new();
    }
    let mut text =
        format!("{} not copied whole", count(changes.failed.len() as u64, "subject is", "subjects are"));
    for (subject, reason) in changes.failed.iter().take(NAMED_MAX) {
        text += &format!("\n  {}: {reason}", if subject.is_empty() { "the whole registry" } else { subject });
    }
    if changes.failed.len() > NAMED_MAX {
        text += "\n  --json names the others";
    }
    text + "\n  where ids or subjects are taken, --context NAME imports into a context of their own"
}
