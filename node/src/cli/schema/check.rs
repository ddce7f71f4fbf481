//! `highwater schema check`

use super::TargetArgs;
use super::draft::drafts;
use super::file::{FileArgs, Pair, SchemaFile};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_registry_client::level::parse_level;
use highwater_registry_client::review::Earlier;
use highwater_registry_client::verdict::Verdict;
use highwater_schema::CompatibilityLevel;
use std::path::{Path, PathBuf};

/// Flags of `highwater schema check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema check orders-value order.avsc
  highwater schema check <(git show main:order.avsc) order.avsc --level FULL
      compares two files, and needs no broker

The command exits with 1 if the schema is incompatible, and suggests a fix for each affected field. It also exits \
with 1 for changes that are formally compatible but can corrupt data. It does not register anything.

When you compare two files, write each --reference as NAME=FILE.

With -I, the command also checks imported files. Each imported file has its own subject in the registry. If the file \
has changed, the command checks it against that subject.")]
pub(in crate::cli) struct CheckArgs {
    /// What to check against: a subject, or a file that contains the old schema
    #[arg(value_name = "SUBJECT|OLD_FILE")]
    old: String,
    /// The file with the new schema, or - for standard input
    file: PathBuf,
    /// The compatibility level to check [default: the subject's level, or BACKWARD]
    #[arg(long, value_parser = parse_level)]
    level: Option<CompatibilityLevel>,
    /// Accept a compatible schema even if its changes can corrupt data
    #[arg(long)]
    force: bool,
    /// Has no effect. Scripts for release 0.2.0 pass it to get what is now the default
    #[arg(long, hide = true, conflicts_with = "force")]
    strict: bool,
    #[command(flatten)]
    schema: FileArgs,
    #[command(flatten)]
    target: TargetArgs,
}

/// Prints the verdict. Exits with 1 if the schema is incompatible or can corrupt data.
pub(super) fn run(args: &CheckArgs, output: Output) -> Result<(), CliError> {
    let file = args.schema.read(&args.file)?;
    // Protobuf's serializers name a subject after the file that it holds.
    let old = Path::new(&args.old);
    let is_old_a_file = old != args.file && (old == Path::new("-") || (old.exists() && !old.is_dir()));
    let verdict = if is_old_a_file {
        between_files(args, args.schema.read(old)?, &file)?
    } else {
        let file = &file;
        args.target.run(|registry| async move {
            let drafts = drafts(&args.schema, file, &args.old, false, &registry).await?;
            let verdict = Verdict::of_all(&registry, &drafts, args.level).await;
            verdict.map_err(|error| error.of_command(format!("subject {}", args.old)))
        })?
    };
    // Do not mistake a mistyped file name for a subject without versions.
    let has_extension = old.extension().is_some_and(|it| it == args.file.extension().unwrap_or_default());
    let is_new_subject = verdict.against.is_empty() && verdict.registered_as.is_none();
    if is_new_subject && has_extension && old != args.file {
        return Err(CliError::usage(format!("{} is neither a file nor a subject", args.old)));
    }
    let subject = if is_old_a_file { None } else { Some(args.old.as_str()) };
    output.print(&verdict, |verdict| verdict.text(&file.name, subject))?;
    if !verdict.is_compatible {
        return Err(CliError::new("the schema is not compatible").mark_reported());
    }
    verdict.check_warnings(args.force)
}

/// The verdict on two files, and on the imports in which they differ.
fn between_files(args: &CheckArgs, old: SchemaFile, file: &SchemaFile) -> Result<Verdict, CliError> {
    let level = args.level.unwrap_or(CompatibilityLevel::Backward);
    let Pair { schemas: [schema, new], changed, shared } = args.schema.parse_alone([&old, file])?;
    let mut verdict = Verdict::validated(level, &new, &[Earlier { name: old.name, schema }]);
    for (name, [schema, new]) in changed {
        let mut review = Verdict::validated(level, &new, &[Earlier { name, schema }]).review;
        for remark in review.problems.iter_mut().chain(&mut review.warnings) {
            remark.text = format!("against {}, {}", remark.against, remark.text);
        }
        verdict.is_compatible &= review.problems.is_empty();
        verdict.review.problems.append(&mut review.problems);
        verdict.review.warnings.append(&mut review.warnings);
    }
    if !shared.is_empty() {
        note(format!(
            "not compared, because both files import the same copy: {}\n  give -I for the old checkout and for the new one",
            shared.join(", ")
        ));
    }
    Ok(verdict)
}
