//! `highwater schema check`

use super::TargetArgs;
use super::file::FileArgs;
use super::level::parse_level;
use clap::Args;
use highwater_cli_common::Output;
use highwater_cli_common::output::count;
use highwater_registry_client::review::{Earlier, Remark, Review};
use highwater_registry_client::{Definition, Registry, RegistryError};
use highwater_report::CliError;
use highwater_schema::{Level, Schema};
use serde::Serialize;
use std::path::{Path, PathBuf};

/// Flags of `highwater schema check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema check orders-value order.avsc
  highwater schema check <(git show main:order.avsc) order.avsc --level FULL --strict
      compares two files, and needs no broker

It ends with 1 if the schema may not follow, and names each field with the cure. It also warns of changes that the rules allow and \
that spoil data. Between two files, --reference takes NAME=FILE.")]
pub(in crate::cli) struct CheckArgs {
    /// The subject, or the file with the old schema
    #[arg(value_name = "SUBJECT|OLD_FILE")]
    old: String,
    /// The file with the new schema, or - for standard input
    file: PathBuf,
    /// Check at this level [default: the subject's, or BACKWARD]
    #[arg(long, value_parser = parse_level)]
    level: Option<Level>,
    /// End with 1 after warnings, too
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    schema: FileArgs,
    #[command(flatten)]
    target: TargetArgs,
}

/// Whether a schema may follow others.
#[derive(Serialize)]
pub(super) struct Verdict {
    pub(super) is_compatible: bool,
    level: String,
    /// The versions or the file that it was compared with.
    against: Vec<String>,
    /// The subject's version that has this schema already.
    pub(super) registered_as: Option<i32>,
    #[serde(flatten)]
    pub(super) review: Review,
    /// The registry's own words, where it refuses what we would allow.
    objections: Vec<String>,
}

impl Verdict {
    fn of(level: Level, new: &Schema, earlier: &[Earlier]) -> Self {
        let review = Review::of(level, new, earlier);
        Self {
            is_compatible: review.problems.is_empty(),
            level: level.to_string(),
            against: earlier.iter().map(|it| it.name.clone()).collect(),
            registered_as: None,
            review,
            objections: Vec::new(),
        }
    }

    /// As the registry would answer a producer that registers this schema.
    pub(super) async fn of_subject(
        registry: &Registry,
        subject: &str,
        definition: &Definition,
        schema: &Schema,
    ) -> Result<Self, RegistryError> {
        let level = registry.level(subject).await?;
        if let Some(known) = registry.look_up(subject, definition, false).await? {
            return Ok(Self { registered_as: Some(known.version), ..Self::of(level, schema, &[]) });
        }
        let mut verdict = Self::of(level, schema, &registry.earlier(subject, level).await?);
        if verdict.against.is_empty() {
            return Ok(verdict);
        }
        // The registry has the last word: it may have other rules, or compare only within a compatibility group.
        match registry.objections(subject, definition).await? {
            None => verdict.review.warnings.append(&mut verdict.review.problems),
            Some(objections) if verdict.is_compatible => {
                verdict.is_compatible = false;
                verdict.objections = objections;
                return Ok(verdict);
            }
            Some(_) => {}
        }
        verdict.is_compatible = verdict.review.problems.is_empty();
        Ok(verdict)
    }

    /// A line for each problem and each warning.
    pub(super) fn details(&self) -> String {
        let line = |label: &str, remark: &Remark| match self.against.len() {
            1 => format!("  {label}: {}\n", remark.text),
            _ => format!("  {label} against {}: {}\n", remark.against, remark.text),
        };
        let problems = self.review.problems.iter().map(|remark| line("error", remark));
        let objections = self.objections.iter().map(|text| format!("  the registry says: {text}\n"));
        problems.chain(objections).chain(self.review.warnings.iter().map(|it| line("warning", it))).collect()
    }

    /// The verdict on `file` in a sentence. `subject` is `None` between two files.
    pub(super) fn headline(&self, file: &str, subject: Option<&str>) -> String {
        let earlier = match (subject, &self.against[..], self.registered_as) {
            (Some(subject), _, Some(version)) => return format!("{file} is version {version} of {subject}"),
            (Some(subject), [], None) => {
                return format!("{file} is valid, and {subject} has no versions yet");
            }
            (Some(subject), [one], None) => format!("{one} of {subject}"),
            (Some(subject), all, None) => format!("the {} versions of {subject}", all.len()),
            (None, files, _) => files.join(", "),
        };
        let may = if self.is_compatible { "may" } else { "may not" };
        format!("{file} {may} follow {earlier} at level {}", self.level)
    }
}

/// Prints the verdict. Ends with 1 if it is no.
pub(super) fn run(args: &CheckArgs, output: Output) -> Result<(), CliError> {
    let file = args.schema.read(&args.file)?;
    // Protobuf's serializers name a subject after the file that it holds.
    let old = Path::new(&args.old);
    let is_old_a_file = old != args.file && (old == Path::new("-") || (old.exists() && !old.is_dir()));
    let verdict = if is_old_a_file {
        let old = args.schema.read(old)?;
        let [schema, new] = args.schema.parse_alone([&old, &file])?;
        Verdict::of(args.level.unwrap_or(Level::Backward), &new, &[Earlier { name: old.name, schema }])
    } else {
        let file = &file;
        args.target.run(|registry| async move {
            let (definition, schema) = args.schema.resolve(file, &args.old, &registry).await?;
            let verdict = match args.level {
                Some(level) => {
                    registry.earlier(&args.old, level).await.map(|it| Verdict::of(level, &schema, &it))
                }
                None => Verdict::of_subject(&registry, &args.old, &definition, &schema).await,
            };
            verdict.map_err(|error| error.of_command(format!("subject {}", args.old)))
        })?
    };
    // A mistyped file must not pass for a subject without versions.
    let has_extension = old.extension().is_some_and(|it| it == args.file.extension().unwrap_or_default());
    let is_new_subject = verdict.against.is_empty() && verdict.registered_as.is_none();
    if is_new_subject && has_extension && old != args.file {
        return Err(CliError::usage(format!("{} is neither a file nor a subject", args.old)));
    }
    let subject = if is_old_a_file { None } else { Some(args.old.as_str()) };
    output.print(&verdict, |verdict| {
        format!("{}\n{}", verdict.headline(&file.name, subject), verdict.details())
    })?;
    match verdict.review.warnings.len() {
        _ if !verdict.is_compatible => Err(CliError::new("the schema is not compatible").told()),
        warnings @ 1.. if args.strict => Err(CliError::new(format!(
            "{}, and --strict allows none",
            count(warnings as u64, "warning", "warnings")
        ))),
        _ => Ok(()),
    }
}
