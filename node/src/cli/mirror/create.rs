//! `highwater mirror create`

use super::selection::{EarlierExclusions, SelectionArgs, end_exclusions};
use super::source::{SourceArgs, default_mirror};
use super::{controller, dry_run, findings, lines, wait, waiting_consumers};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{count, note};
use highwater_core::metadata::{Mirror, MirrorOptions};
use highwater_input::datetime::parse_positive_duration;
use highwater_mirror::decision::Decision;
use highwater_mirror::finding::{
    FindingVerdict, MirrorFinding, NOTHING_TO_COPY, RESTORE_PENDING, empty_mirror_reason,
    escalate_for_standby, format_findings,
};
use highwater_mirror::message::{
    DryRunRequest, MirrorControlReply, MirrorControlRequest, MirrorScope, encode_client_settings,
};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::selection::MirrorSelection;
use highwater_mirror::status::MirrorStatus;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::mirrors::MirrorView;
use highwater_registry_client::Remote;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// The maximum number of notes in one list.
const NOTES_MAX: usize = 15;

/// Flags of `highwater mirror create`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror create old --from kafka:9092 --wait
  highwater mirror create old --source-config kafka.properties --topics 'orders*,payments' --rate 50MB

This cluster's nodes do the copying, so they must be able to reach the source's brokers.
If the mirror already exists, the command changes only the options that you specify.
A topic that is already being copied stays in the mirror, even if a new --topics does not match it.")]
pub(in crate::cli) struct CreateArgs {
    /// Name for the mirror
    name: String,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    selection: SelectionArgs,
    /// End one of the mirror's earlier exclusions of topics, groups, ACLs or settings, and keep the others. Give the
    /// pattern as you excluded it
    #[arg(long, value_name = "PATTERN")]
    end_exclusion: Vec<String>,
    /// Keep a standby cluster: copy the source's revocations and denials even if they block clients that move here
    #[arg(long)]
    standby: bool,
    /// When the source deletes records, keep the copies until they expire under this cluster's retention settings.
    /// You cannot turn this off for an existing mirror
    #[arg(long)]
    keep_longer: bool,
    /// Let each node fetch at most this many bytes per second, such as 50MB; 0 is no limit
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    rate: Option<u64>,
    /// How often to copy new topics, settings and group offsets [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    interval: Option<Duration>,
    /// Also copy the schemas from the registry at this URL, preserving their ids. Pass `none` to stop copying schemas
    #[arg(long, value_name = "URL")]
    schemas: Option<String>,
    /// Wait until the source's current records have been copied
    #[arg(long)]
    wait: bool,
    /// Add topics even if a group that runs on this cluster has offsets in them at the source. Use this only if its
    /// consumers do not subscribe to those topics yet
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Created {
    mirror: String,
    source: String,
    topics: Vec<String>,
    notes: Vec<String>,
}

/// The value of `--rate` is malformed.
#[derive(Debug, PartialEq, Eq)]
struct InvalidRate;

impl fmt::Display for InvalidRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("write bytes a second, such as 500kB, 50MB or 1GiB")
    }
}

impl std::error::Error for InvalidRate {}

/// Reads `1000000`, `50MB`, `8MiB/s`.
fn parse_rate(text: &str) -> Result<u64, InvalidRate> {
    let text = text.trim().to_ascii_lowercase();
    let text = text.trim_end_matches("/s").trim_end_matches('b');
    let (number, unit) = text.split_at(text.find(|it: char| it.is_ascii_alphabetic()).unwrap_or(text.len()));
    let units = [
        ("", 1.0),
        ("k", 1e3),
        ("m", 1e6),
        ("g", 1e9),
        ("ki", 1024.0),
        ("mi", 1_048_576.0),
        ("gi", 1_073_741_824.0),
    ];
    let unit = units.iter().find(|(name, _)| *name == unit).map(|(_, bytes)| *bytes);
    let number = number.trim().parse::<f64>().ok().filter(|number| *number >= 0.0);
    let bytes =
        number.zip(unit).and_then(|(number, unit)| format!("{:.0}", (number * unit).ceil()).parse().ok());
    bytes.ok_or(InvalidRate)
}

impl CreateArgs {
    /// Returns what the flags make of the `known` mirror, or of a new one.
    fn definition(&self, known: Option<MirrorStatus>) -> Result<(Mirror, MirrorOptions), CliError> {
        let mut retained = known.as_ref().map(|known| known.details.options.clone()).unwrap_or_default();
        self.end_exclusion.iter().try_for_each(|typed| end_exclusions(&mut retained, typed))?;
        let has_writable_topic = known.iter().flat_map(|it| &it.topics).any(|it| it.phase.is_writable());
        let mut mirror = known.map_or_else(default_mirror, |known| known.mirror);
        let mut options = retained.clone();
        self.apply(&mut mirror, &mut options)?;
        let earlier = EarlierExclusions { options: &retained, has_writable_topic };
        self.selection.check_earlier_exclusions(&mirror, &options, &earlier)?;
        Ok((mirror, options))
    }

    /// Applies the given flags to `mirror` and `options`.
    fn apply(&self, mirror: &mut Mirror, options: &mut MirrorOptions) -> Result<(), CliError> {
        self.selection.apply(mirror, options)?;
        mirror.has_local_retention |= self.keep_longer;
        if let Some(rate) = self.rate {
            mirror.bytes_per_second_max = (rate > 0).then_some(rate);
        }
        if let Some(interval) = self.interval {
            mirror.interval_ms = u32::try_from(interval.as_millis()).unwrap_or(u32::MAX);
        }
        if let Some(text) = &self.schemas {
            mirror.schemas_url = parse_schemas_url(text)?;
        }
        Ok(())
    }
}

/// Parses the value of `--schemas`, which is a URL or `none`.
pub(super) fn parse_schemas_url(text: &str) -> Result<Option<String>, CliError> {
    match text.trim() {
        "none" => Ok(None),
        url if url.contains('@') => Err(CliError::usage(
            "--schemas: `mirror status` shows this address, so it takes no credentials\n  write \
             basic.auth.user.info=USER:PASSWORD into the file of --source-config",
        )),
        url => Ok(Some(url.to_owned())),
    }
}

/// Creates a mirror, or changes it.
pub(super) fn run(args: &CreateArgs, output: Output) -> Result<(), CliError> {
    let access = args.source.load()?;
    // Validate the flags before contacting any cluster.
    args.apply(&mut default_mirror(), &mut MirrorOptions::default())?;
    args.connect.run(|client| async move {
        let known = controller::all(&client).await?.into_iter().find(|known| known.name == args.name);
        let is_new = known.is_none();
        let known_options = known.as_ref().map(|known| known.details.options.clone()).unwrap_or_default();
        let previous =
            known.as_ref().and_then(|known| MirrorSelection::compile(&known.mirror, &known_options).ok());
        let was_copying_acls = known.as_ref().is_some_and(|known| known.mirror.should_copy_rules);
        let (mut mirror, options) = args.definition(known)?;
        if was_copying_acls && !mirror.should_copy_rules {
            report_revoked_access(&client, &args.name).await?;
        }
        mirror.bootstrap = access.bootstrap(&mirror.bootstrap)?;
        let settings = access.for_nodes(mirror.schemas_url.is_some())?;
        if let Some(url) = &mirror.schemas_url {
            Remote::new(url, &settings).map_err(|reason| CliError::usage(format!("--schemas: {reason}")))?;
        }
        mirror.client = encode_client_settings(&settings);
        let selection = MirrorSelection::compile(&mirror, &options).map_err(CliError::new)?;
        let running = waiting_consumers::check_none_wait(&client, &selection, previous.as_ref()).await?;

        let (name, mirror) = (args.name.clone(), Box::new(mirror));
        if !running.is_empty() && !args.force {
            let query = DryRunRequest::MovedConsumers(
                name.clone(),
                mirror.clone(),
                Box::new(options.clone()),
                running,
            );
            waiting_consumers::check_none_may_wait(&client, query).await?;
        }
        if is_new {
            check_no_restriction_dropped(&client, args, &mirror, &options).await?;
        }
        let define = if args.standby { DryRunRequest::DefineStandby } else { DryRunRequest::Define };
        let preview_request =
            MirrorControlRequest::DryRun(define(name.clone(), mirror.clone(), Box::new(options.clone())));
        let exclusions_query = args.selection.ended_exclusions(&args.end_exclusion).map(|ended| {
            DryRunRequest::RemainingExclusions(name.clone(), mirror.clone(), Box::new(options.clone()), ended)
        });
        if args.dry_run.is_set() {
            preview(&client, args, &preview_request, output).await?;
            return check_exclusions_ended(&client, exclusions_query).await;
        }
        // Even a mirror without topics changes ACLs, offsets and schemas, so a command that must fail creates none.
        if args.wait
            && is_new
            && let Some(reply) = controller::send_if_supported(&client, &preview_request).await?
        {
            check_has_something_to_copy(&controller::notes(reply)?)?;
        }
        // Prefer `Create`, which controllers of earlier releases also support.
        let command = if args.standby {
            MirrorControlRequest::DefineStandby(name, mirror, Box::new(options))
        } else if options == known_options {
            MirrorControlRequest::Create { name, mirror }
        } else {
            MirrorControlRequest::Define { name, mirror, options: Box::new(options) }
        };
        let mut notes = controller::notes(controller::send(&client, &command).await?)?;
        if args.wait {
            // These notes precede the comparison of the groups. The wait ends with the outcome for each group.
            notes.retain(|note| !note.contains(RESTORE_PENDING) && !Decision::Offsets.is_required_by(note));
        }
        let scope = MirrorScope { mirror: args.name.clone(), topics: Vec::new() };
        let view = MirrorView::of(&controller::status(&client, "status", &scope).await?);
        let topics = view.topics.into_iter().map(|topic| topic.name).collect();
        let created = Created { mirror: view.name, source: view.source, topics, notes };
        output.print(&created, human)?;
        check_exclusions_ended(&client, exclusions_query).await?;
        if args.wait {
            let reported = &created.notes[..created.notes.len().min(NOTES_MAX)];
            wait_for_copy(&client, &scope, &selection, reported).await?;
        }
        Ok(())
    })
}

/// Names the access that the source has ended and the target still gives, because `--no-acls` ends that comparison.
async fn report_revoked_access(client: &Client, name: &str) -> Result<(), CliError> {
    for cause in controller::dry_run_notes(client, DryRunRequest::RevokedAccess(name.to_owned())).await? {
        note(format!("with --no-acls, this mirror no longer reports this difference: {cause}"));
    }
    Ok(())
}

/// Sends the dry run `command`, and prints its notes. Fails if `--wait` would find nothing to copy.
async fn preview(
    client: &Client,
    args: &CreateArgs,
    command: &MirrorControlRequest,
    output: Output,
) -> Result<(), CliError> {
    let notes = controller::notes(controller::send(client, command).await?)?;
    if args.wait {
        check_has_something_to_copy(&notes)?;
    }
    dry_run::print(&args.name, MirrorControlReply::Done(notes), output)
}

/// Refuses a new mirror that repeats an earlier attempt, and neither repeats nor lifts that attempt's restrictions.
async fn check_no_restriction_dropped(
    client: &Client,
    args: &CreateArgs,
    mirror: &Mirror,
    options: &MirrorOptions,
) -> Result<(), CliError> {
    let query = DryRunRequest::DroppedRestrictions(
        args.name.clone(),
        Box::new(mirror.clone()),
        Box::new(options.clone()),
        args.selection.lifted_restrictions(),
    );
    let dropped = controller::dry_run_notes(client, query).await?;
    if dropped.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "no mirror is created, because it would copy more than an earlier mirror of the same topics\n  {}",
        dropped.join("\n  ")
    )))
}

/// Fails if the flags end an exclusion, but another mirror's exclusion still withholds the same grants. The command has
/// already ended this mirror's, because two mirrors with the same exclusion could otherwise never end it.
async fn check_exclusions_ended(client: &Client, query: Option<DryRunRequest>) -> Result<(), CliError> {
    let Some(query) = query else { return Ok(()) };
    let remaining = controller::dry_run_notes(client, query).await?;
    if remaining.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "--end-exclusion and --no-exclusions end only this mirror's own exclusions\n  {}",
        remaining.join("\n  ")
    )))
}

/// Fails if the `notes` of a dry run say that no topic is selected, or that other mirrors have taken them all.
fn check_has_something_to_copy(notes: &[String]) -> Result<(), CliError> {
    let reason = notes.iter().find(|note| note.starts_with(NOTHING_TO_COPY));
    reason.map_or(Ok(()), |reason| Err(CliError::new(reason)))
}

/// Waits until the mirror has caught up, and prints the final findings that are not `reported` yet.
async fn wait_for_copy(
    client: &Client,
    scope: &MirrorScope,
    selection: &MirrorSelection,
    reported: &[String],
) -> Result<(), CliError> {
    // Copying can take hours, so check before the wait, too.
    let status = controller::compared(client, "status", scope).await?;
    check_selected_topics(selection, &status)?;
    check_schemas(client, &scope.mirror).await?;
    let status = wait::until_caught_up_with(client, scope, &status).await?;
    check_selected_topics(selection, &status)?;
    check_schemas(client, &scope.mirror).await?;
    let mut found = status.findings();
    if status.topics.is_empty()
        && let Some(reason) = empty_mirror_reason(&found)
    {
        return Err(CliError::new(format!(
            "{reason}\n  the empty mirror exists until you run `highwater mirror delete {}`",
            scope.mirror
        )));
    }
    findings::check_stage_has_topics(&status, "nothing is copied")?;
    found.splice(..0, findings::already_writable_notes(&status));
    let is_standby = escalate_for_standby(&mut found, &status.copies());
    let mut differences = format_findings(&found, |verdict| verdict == FindingVerdict::Differs);
    if is_standby && !differences.is_empty() {
        return Err(CliError::new(format!(
            "the mirror has caught up, but this standby differs from the source{}",
            findings::section("differences", &differences).trim_end()
        )));
    }
    differences.retain(|difference| !reported.contains(difference));
    let differences = findings::section("differences", &differences);
    found.sort_by_key(|finding| finding.decision().is_none());
    let mut notes =
        format_findings(&found, |it| !matches!(it, FindingVerdict::Excluded | FindingVerdict::Differs));
    notes.splice(..0, named_topics_of_other_mirrors(selection, &found));
    notes.retain(|note| !reported.contains(note));
    let notes = findings::section("notes", &truncate_notes(&scope.mirror, notes));
    note(format!(
        "the copied topics have caught up with the source{}{}",
        differences.trim_end(),
        notes.trim_end()
    ));
    Ok(())
}

/// Returns a note for each topic that `--topics` names in full, but that another mirror copies.
fn named_topics_of_other_mirrors(selection: &MirrorSelection, found: &[MirrorFinding]) -> Vec<String> {
    let is_named = |it: &&MirrorFinding| it.topics.iter().any(|name| selection.named_topics.contains(name));
    let taken = found.iter().filter(|it| it.is_in_other_mirror()).filter(is_named);
    taken.map(|finding| format!("{finding} This command has not waited for that mirror.")).collect()
}

fn truncate_notes(mirror: &str, mut notes: Vec<String>) -> Vec<String> {
    if notes.len() > NOTES_MAX {
        // The controller may have omitted notes too, so their number is unknown.
        notes.truncate(NOTES_MAX);
        notes.push(format!("and more, which `highwater mirror status {mirror} --json` shows"));
    }
    notes
}

/// Fails if the mirror cannot copy schemas that its records may need.
async fn check_schemas(client: &Client, mirror: &str) -> Result<(), CliError> {
    let command = MirrorControlRequest::SchemaConflicts(mirror.to_owned());
    // A controller of an earlier release rejects this request. Its conflicts appear among the differences.
    let Some(reply) = controller::send_if_supported(client, &command).await? else { return Ok(()) };
    let conflicts = controller::notes(reply)?;
    if conflicts.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "the mirror exists and copies records, but cannot copy every schema{}",
        findings::section("conflicts", &conflicts).trim_end()
    )))
}

/// Fails if the mirror cannot copy a selected topic, or if a selected, writable topic lacks records.
fn check_selected_topics(selection: &MirrorSelection, status: &MirrorStatus) -> Result<(), CliError> {
    let reasons = Vec::from_iter(selection.uncopied_topics(status).iter().map(ToString::to_string));
    if reasons.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "the mirror exists, but does not copy every topic that --topics selects\n  {}",
        reasons.join("\n  ")
    )))
}

fn human(created: &Created) -> String {
    let Created { mirror, source, topics, notes } = created;
    let names = if topics.is_empty() { String::new() } else { format!(": {}", format_name_list(topics)) };
    let topics = count(topics.len() as u64, "topic", "topics");
    format!(
        "mirror {mirror} has {topics} of {source}{names}\n{}",
        lines(&truncate_notes(mirror, notes.clone()))
    )
}

#[cfg(test)]
mod tests {
    use super::parse_rate;

    #[test]
    fn rates_have_units() {
        for (text, bytes) in [("0", 0), ("2048", 2048), ("50MB", 50_000_000), ("1.5 KiB/s", 1536)] {
            assert_eq!(parse_rate(text), Ok(bytes), "{text}");
        }
        for text in ["", "fast", "-1", "1e99", "100Mbit"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
    }
}
