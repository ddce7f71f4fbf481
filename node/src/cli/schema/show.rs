//! `highwater schema show`

use super::{TargetArgs, numbers};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_registry_client::detail::{Comparison, Detail, Wanted};
use highwater_registry_client::{Registry, RegistryError};
use highwater_schema::frame::SchemaId;

/// The number of unchanged lines shown before and after a change.
const CONTEXT_LINES: usize = 3;

/// Flags of `highwater schema show`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema show orders-value > order.avsc
  highwater schema show orders-value 3 --diff 1
  highwater schema show --id 7

The schema goes to standard output, and its version, id and compatibility level go to standard error.")]
pub(in crate::cli) struct ShowArgs {
    /// Name of the subject
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// The version number; deleted versions can be shown too [default: latest]
    #[arg(value_name = "VERSION", value_parser = parse_version)]
    number: Option<VersionArg>,
    /// Look up the schema by its id or GUID, which is stored in each record that uses the schema
    #[arg(long, conflicts_with = "subject", value_parser = parse_id)]
    id: Option<SchemaId>,
    /// Show what has changed since the version given to --diff, and whether the changes are compatible. Without a
    /// number, --diff compares with the previous version
    #[arg(long, value_name = "VERSION", num_args = 0..=1)]
    diff: Option<Option<i32>>,
    #[command(flatten)]
    target: TargetArgs,
}

/// A number, or `None` for the latest.
#[derive(Clone, Copy, Debug)]
struct VersionArg(Option<i32>);

fn parse_version(text: &str) -> Result<VersionArg, CliError> {
    match text.parse() {
        Ok(number @ 1..) => Ok(VersionArg(Some(number))),
        _ if text.eq_ignore_ascii_case("latest") => Ok(VersionArg(None)),
        _ => Err(CliError::usage("a version is a number from 1 on, or latest")),
    }
}

fn parse_id(text: &str) -> Result<SchemaId, CliError> {
    let guid = || highwater_schema::parse_guid(text).map(SchemaId::Guid);
    text.parse()
        .ok()
        .map(SchemaId::Id)
        .or_else(guid)
        .ok_or_else(|| CliError::usage("it is neither a number nor a GUID"))
}

/// Prints one version.
pub(super) fn run(args: &ShowArgs, output: Output) -> Result<(), CliError> {
    let mut detail = args.target.run(|registry| async move {
        let (subject, version) = resolve_version(args, &registry).await?;
        let query = Wanted { version, compares: args.diff.is_some(), earlier: args.diff.flatten() };
        let detail = Detail::of(&registry, &subject, query).await;
        detail.map_err(|error| error.of_command(format!("subject {subject}")))
    })?;
    if args.diff.is_some() && detail.comparison.is_none() {
        let first = || format!("{} has no version before {}", detail.subject, detail.version);
        return Err(CliError::new(detail.unparsed.clone().unwrap_or_else(first)));
    }
    if !output.is_json() {
        note(summary(&detail));
        detail.unparsed.take().into_iter().for_each(note);
    }
    output.print(&detail, |detail| {
        detail.comparison.as_ref().map_or_else(|| detail.pretty.clone(), differences)
    })
}

async fn resolve_version(args: &ShowArgs, registry: &Registry) -> Result<(String, Option<i32>), CliError> {
    let Some(id) = args.id else {
        return Ok((args.subject.clone().unwrap_or_default(), args.number.and_then(|number| number.0)));
    };
    let failed = |error: RegistryError| error.of_command(format!("schema {id}"));
    let mut registrations = registry.places(id, "").await.map_err(failed)?.into_iter();
    let first = registrations.next().ok_or_else(|| CliError::new(format!("no subject has schema {id}")))?;
    for other in registrations {
        note(format!("it is also version {} of {}", other.version, other.subject));
    }
    Ok((first.subject, Some(first.version)))
}

fn summary(detail: &Detail) -> String {
    let Detail { subject, version, id, kind, level, .. } = detail;
    let mut text = format!("version {version} of {subject}: {kind}, id {id}, level {level}");
    if !detail.versions.is_empty() {
        text += &format!("; versions {}", numbers(&detail.versions));
    }
    if !detail.deleted_versions.is_empty() {
        text += &format!("; deleted: {}", numbers(&detail.deleted_versions));
    }
    for it in &detail.references {
        text += &format!("\n  {} is version {} of {}", it.name, it.version, it.subject);
    }
    text
}

fn differences(comparison: &Comparison) -> String {
    let Comparison { earlier, lines, backward, forward, warnings } = comparison;
    let mut text = String::new();
    let mut is_in_gap = false;
    for (index, line) in lines.iter().enumerate() {
        let mut around =
            lines.iter().take(index + CONTEXT_LINES + 1).skip(index.saturating_sub(CONTEXT_LINES));
        let is_shown = around.any(|line| line.sign != ' ');
        if is_shown {
            text += &format!("{} {}\n", line.sign, line.text);
        } else if !is_in_gap {
            text += "  ...\n";
        }
        is_in_gap = !is_shown;
    }
    for (level, problems) in [("BACKWARD", backward), ("FORWARD", forward)] {
        let may = if problems.is_empty() { "may" } else { "may not" };
        text += &format!("it {may} follow version {earlier} at level {level}\n");
        text.extend(problems.iter().map(|remark| format!("  {}\n", remark.text)));
    }
    text.extend(warnings.iter().map(|remark| format!("warning: {}\n", remark.text)));
    text
}
