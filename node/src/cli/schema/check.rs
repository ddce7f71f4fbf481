//! `highwater schema check`

use super::TargetArgs;
use super::draft::{Draft, Drafts};
use super::file::FileArgs;
use super::level::parse_level;
use clap::Args;
use highwater_cli_common::Output;
use highwater_cli_common::output::count;
use highwater_registry_client::review::{Earlier, Remark, Review};
use highwater_registry_client::{Registry, RegistryError};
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
that spoil data. Between two files, --reference takes NAME=FILE. With -I, changed imports are checked against their own \
subjects, too. Nothing is registered.")]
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
    /// The imports that would get a new version. If one of them may not, neither may this schema.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    imports: Vec<ImportVerdict>,
}

#[derive(Serialize)]
struct ImportVerdict {
    file: String,
    subject: String,
    #[serde(flatten)]
    verdict: Verdict,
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
            imports: Vec::new(),
        }
    }

    /// The same with the rules for new schemas. If the last one breaks them too, its registry does not apply them.
    fn validated(level: Level, new: &Schema, earlier: &[Earlier]) -> Self {
        let mut verdict = Self::of(level, new, earlier);
        let is_validated = earlier.last().is_none_or(|last| last.schema.validate().is_ok());
        if is_validated && let Err(invalid) = new.validate() {
            verdict.is_compatible = false;
            verdict.review.problems.push(Remark {
                against: "the rules for new schemas".to_owned(),
                code: "INVALID_SCHEMA",
                path: String::new(),
                text: invalid.to_string(),
                problem: invalid.message,
                cure: None,
            });
        }
        verdict
    }

    /// The verdict on a file with its imports, at `level` or else at that of each subject.
    pub(super) async fn of_all(
        registry: &Registry,
        drafts: &Drafts,
        level: Option<Level>,
    ) -> Result<Self, RegistryError> {
        let judge = async |draft: &Draft| match level {
            Some(level) => Self::at_level(registry, draft, level).await,
            None => Self::of_subject(registry, draft).await,
        };
        let mut whole = judge(&drafts.main).await?;
        for draft in &drafts.imports {
            let verdict = judge(draft).await?;
            whole.is_compatible &= verdict.is_compatible;
            whole.imports.push(ImportVerdict {
                file: draft.name.clone(),
                subject: draft.subject.clone(),
                verdict,
            });
        }
        Ok(whole)
    }

    async fn at_level(registry: &Registry, draft: &Draft, level: Level) -> Result<Self, RegistryError> {
        Ok(Self::validated(level, &draft.schema, &registry.earlier(&draft.subject, level).await?))
    }

    /// As the registry would answer a producer that registers this schema.
    pub(super) async fn of_subject(registry: &Registry, draft: &Draft) -> Result<Self, RegistryError> {
        let Draft { subject, definition, schema, .. } = draft;
        let level = registry.level(subject).await?;
        if draft.awaits_imports() {
            return Self::at_level(registry, draft, level).await;
        }
        if let Some(known) = registry.look_up(subject, definition, false).await? {
            return Ok(Self { registered_as: Some(known.version), ..Self::of(level, schema, &[]) });
        }
        let mut verdict = Self::of(level, schema, &registry.earlier(subject, level).await?);
        // The registry has the last word: it may have other rules, or compare only within a compatibility group.
        let objections = match registry.objections(subject, definition).await {
            // Some registries check nothing for a subject without versions.
            Err(error) if verdict.against.is_empty() && error.is_not_found() => None,
            answer => answer?,
        };
        match objections {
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

    /// The verdict in words, after those on the imports. `subject` is `None` between two files.
    pub(super) fn text(&self, file: &str, subject: Option<&str>) -> String {
        let imports: String =
            self.imports.iter().map(|it| it.verdict.text(&it.file, Some(&it.subject))).collect();
        format!("{imports}{}\n{}", self.headline(file, subject), self.details())
    }

    fn warning_count(&self) -> usize {
        self.review.warnings.len() + self.imports.iter().map(|it| it.verdict.warning_count()).sum::<usize>()
    }

    /// A line for each problem and each warning.
    fn details(&self) -> String {
        let line = |label: &str, remark: &Remark| match self.against.len() {
            1 => format!("  {label}: {}\n", remark.text),
            _ => format!("  {label} against {}: {}\n", remark.against, remark.text),
        };
        let problems = self.review.problems.iter().map(|remark| line("error", remark));
        let objections = self.objections.iter().map(|text| format!("  the registry says: {text}\n"));
        problems.chain(objections).chain(self.review.warnings.iter().map(|it| line("warning", it))).collect()
    }

    /// The verdict on `file` in a sentence.
    fn headline(&self, file: &str, subject: Option<&str>) -> String {
        if let Some(refused) = self.imports.iter().find(|it| !it.verdict.is_compatible) {
            return format!("{file} may not be registered, because it imports {}", refused.file);
        }
        let earlier = match (subject, &self.against[..], self.registered_as) {
            (Some(subject), _, Some(version)) => return format!("{file} is version {version} of {subject}"),
            (Some(subject), [], None) if !self.is_compatible => {
                return format!("{file} may not be the first version of {subject}");
            }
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
        Verdict::validated(args.level.unwrap_or(Level::Backward), &new, &[Earlier { name: old.name, schema }])
    } else {
        let file = &file;
        args.target.run(|registry| async move {
            let drafts = Drafts::of(&args.schema, file, &args.old, false, &registry).await?;
            let verdict = Verdict::of_all(&registry, &drafts, args.level).await;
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
    output.print(&verdict, |verdict| verdict.text(&file.name, subject))?;
    match verdict.warning_count() {
        _ if !verdict.is_compatible => Err(CliError::new("the schema is not compatible").told()),
        warnings @ 1.. if args.strict => Err(CliError::new(format!(
            "{}, and --strict allows none",
            count(warnings as u64, "warning", "warnings")
        ))),
        _ => Ok(()),
    }
}
