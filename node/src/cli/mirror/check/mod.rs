//! `highwater mirror check`: reports what a mirror would and could not copy. It changes nothing.

mod measure;
mod schemas;
mod target;

use super::create::parse_schemas_url;
use super::findings::section;
use super::or_unknown;
use super::selection::SelectionArgs;
use super::source::{SourceArgs, default_mirror};
use super::values::span;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{self, bytes, count};
use highwater_command_support::waiting::ReportBackoff;
use highwater_core::metadata::MirrorOptions;
use highwater_core::sorted::SortedSet;
use highwater_mirror::catalog::SourceCatalog;
use highwater_mirror::finding::{
    FindingVerdict, MirrorFinding, PREVIEW_NAME, format_findings, merge_findings, nothing_to_copy,
};
use highwater_mirror::offsets::SourceGroup;
use highwater_mirror_link::source::{DefaultAccess, SourceClient};
use highwater_operations::CliError;
use highwater_protocol::messages::DescribeUserScramCredentialsRequest;
use measure::TopicSize;
use schemas::TargetRegistry;
use serde::Serialize;
use std::time::Duration;
use target::Target;

/// Safety factor for the estimated copy time. The nodes may fetch more slowly than measured, and must also write.
const TIME_MARGIN: i64 = 4;

/// Flags of `highwater mirror check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror check --from kafka:9092
  highwater mirror check --source-config kafka.properties --topics 'orders*,payments'

The command changes nothing, and does not need a running Highwater cluster. It fetches records from the source for \
two seconds to measure the speed. The exit code is 1 if the command finds a problem.")]
pub(in crate::cli) struct CheckArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Also check that the schema registry at this URL can be read, and that its schemas do not conflict with this
    /// cluster's
    #[arg(long, value_name = "URL")]
    schemas: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The result of the check. `None` means unknown.
#[derive(Serialize)]
struct CheckReport {
    source: String,
    source_cluster_id: String,
    topics: Vec<TopicSize>,
    groups: Vec<String>,
    acls: Option<usize>,
    quotas: Option<usize>,
    users_to_create: Option<Vec<String>>,
    /// The rate at which this machine has fetched a sample from the source.
    bytes_per_second: Option<u64>,
    copy_ms: Option<i64>,
    /// Problems that prevent copying a topic or a group.
    problems: Vec<String>,
    notes: Vec<String>,
    /// Items that the flags exclude.
    excluded: Vec<String>,
}

/// Checks a source.
pub(super) fn run(args: &CheckArgs, output: Output) -> Result<(), CliError> {
    let checked = highwater_command_support::connect::block_on(async {
        tokio::select! {
            biased;
            checked = check(args) => checked,
            () = report_waiting() => unreachable!("the reporting loop never returns"),
        }
    })?;
    output.print(&checked, human)?;
    match checked.problems.len() {
        0 => Ok(()),
        problems => Err(CliError::new(format!("{} found", count(problems as u64, "problem", "problems")))),
    }
}

async fn report_waiting() {
    let (started, mut rarely) = (tokio::time::Instant::now(), ReportBackoff::new());
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        if rarely.is_due(started.elapsed()) {
            output::note("reading the source");
        }
    }
}

async fn check(args: &CheckArgs) -> Result<CheckReport, CliError> {
    let access = args.source.load()?;
    let (mut mirror, mut options) = (default_mirror(), MirrorOptions::default());
    mirror.schemas_url = args.schemas.as_deref().map_or(Ok(None), parse_schemas_url)?;
    let selection = args.selection.apply(&mut mirror, &mut options)?;
    let bootstrap = access.bootstrap("")?;
    let source = access.reader(&bootstrap)?;
    let unreadable = |reason| CliError::new(format!("the source cannot be read: {reason}"));
    let catalog = source.catalog(&selection, &SortedSet::new()).await.map_err(unreadable)?;
    let mut groups = source.groups(&selection, &[], false).await.map_err(unreadable)?;
    groups.groups.retain(|group| group.offsets.iter().any(|it| catalog.topic(&it.topic).is_some()));
    let source_access = source.default_access().await.map_err(unreadable)?;
    let (measured, target) = tokio::join!(biased; measure::measure(&source, &catalog.topics), Target::reach(&args.connect, &catalog.cluster_id));
    let mut measured = measured.map_err(unreadable)?;

    let mut findings =
        [catalog.missing_permissions.clone(), catalog.findings.clone(), groups.findings].concat();
    findings.extend(source.hidden_topics(&selection, |_| false).await.map_err(unreadable)?);
    findings.extend(groups.groups.iter().flat_map(SourceGroup::redelivery_findings));
    findings
        .extend(measured.problems.iter().map(|problem| MirrorFinding::new(FindingVerdict::Differs, problem)));
    findings
        .extend(measured.copy_ms().into_iter().flat_map(|copy_ms| short_lived_tombstones(&catalog, copy_ms)));
    if catalog.topics.is_empty() && catalog.missing_permissions.is_empty() {
        let sentence = format!(
            "No topic matches {}, or the mirror's user lacks the describe permission on those that do.",
            mirror.topics
        );
        findings.push(MirrorFinding::new(FindingVerdict::Differs, sentence));
    }
    let (mut users_to_create, mut target_access) = (scram_users(&source).await, DefaultAccess::Unknown);
    let mut target_registry = None;
    match &target {
        Ok(target) => {
            let is_tiered = |name: &str| {
                options.is_tiered && catalog.topic(name).is_some_and(|topic| !topic.is_compacted())
            };
            findings.extend(target.preview(&mirror, &options, &catalog).await);
            let points = target.promotion_points(&catalog).await;
            findings.extend(source.late_write_findings(PREVIEW_NAME, &points).await.map_err(unreadable)?);
            let taken = of_other_mirrors(&target.reader, &findings).await;
            measured.topics.retain(|topic| !taken.contains(&topic.name));
            if measured.topics.is_empty()
                && let Some(reason) = nothing_to_copy(&findings)
            {
                findings.push(MirrorFinding::new(FindingVerdict::Differs, reason));
            }
            let is_copied = |topic: &String| catalog.topic(topic).is_some() && !taken.contains(topic);
            groups.groups.retain(|group| group.offsets.iter().any(|it| is_copied(&it.topic)));
            findings.extend(target.check_disk_space(&measured.topics, is_tiered).await);
            findings.extend(target.other_settings(&source).await);
            target_access = target.reader.default_access().await.unwrap_or(DefaultAccess::Unknown);
            let local = scram_users(&target.reader).await.unwrap_or_default();
            users_to_create.iter_mut().for_each(|users| users.retain(|user| !local.contains(user)));
            target_registry =
                Some(TargetRegistry { registry: target.registry(), topics_of_other_mirrors: taken });
        }
        Err(reason) => {
            findings.extend(target::without_target(&target::first_line(reason), &catalog, &options));
        }
    }
    findings.extend(target::access_findings(source_access, target_access));
    if let Some(url) = &mirror.schemas_url {
        findings
            .extend(schemas::check_registry(url, &access.for_nodes(true)?, &catalog, target_registry).await?);
    }
    let findings = merge_findings(findings);
    Ok(CheckReport {
        source: bootstrap,
        source_cluster_id: catalog.cluster_id.clone(),
        groups: groups.groups.into_iter().map(|group| group.id).collect(),
        acls: catalog.acls.as_ref().map(|acls| acls.len()),
        quotas: catalog.quotas.as_ref().map(|quotas| quotas.len()),
        users_to_create,
        bytes_per_second: measured.bytes_per_second,
        copy_ms: measured.copy_ms(),
        topics: measured.topics,
        problems: format_findings(&findings, |verdict| verdict >= FindingVerdict::Unknown),
        notes: format_findings(&findings, |verdict| {
            matches!(verdict, FindingVerdict::Note | FindingVerdict::Pending)
        }),
        excluded: format_findings(&findings, |verdict| verdict == FindingVerdict::Excluded),
    })
}

/// Returns the topics that exist in the target and have a finding that does not block a promotion. For other topics,
/// such a finding may concern only a setting.
async fn of_other_mirrors(local: &SourceClient, findings: &[MirrorFinding]) -> SortedSet<String> {
    let notes = findings.iter().filter(|finding| !finding.verdict.blocks_promotion());
    let noted = SortedSet::from_iter(notes.flat_map(|finding| finding.topics.iter().cloned()));
    let local_topics = local.metadata(None, false).await.map(|metadata| metadata.topics).unwrap_or_default();
    local_topics.into_iter().filter_map(|topic| topic.name).filter(|name| noted.contains(name)).collect()
}

/// Returns the cluster's SCRAM users, or `None` if the request fails.
async fn scram_users(cluster: &SourceClient) -> Option<Vec<String>> {
    let response = cluster.send(&DescribeUserScramCredentialsRequest { users: None }).await.ok()?;
    if response.error_code.is_error() {
        return None;
    }
    let mut users = Vec::from_iter(response.results.into_iter().map(|result| result.user));
    users.sort();
    Some(users)
}

/// Warns of compacted topics whose tombstones may be written and expire during the initial copy.
fn short_lived_tombstones(catalog: &SourceCatalog, copy_ms: i64) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    for topic in catalog.topics.iter().filter(|topic| topic.is_compacted()) {
        let tombstone_ms = topic.setting("delete.retention.ms").and_then(|ms| ms.parse::<i64>().ok());
        if let Some(tombstone_ms) = tombstone_ms.filter(|ms| *ms < copy_ms.saturating_mul(TIME_MARGIN)) {
            let text = format!(
                "delete.retention.ms is {tombstone_ms}, which looks too short for a copy of {}. Raise it at the source, or \
                 the copy may stop because it could miss tombstones.",
                span(copy_ms)
            );
            findings.push(MirrorFinding::for_topic(FindingVerdict::Note, &topic.name, text));
        }
    }
    findings
}

fn size(amount: Option<u64>, is_estimated: bool) -> String {
    match amount {
        Some(amount) if is_estimated => format!("{} (estimated)", bytes(amount)),
        Some(amount) => bytes(amount),
        None => "unknown".to_owned(),
    }
}

fn human(checked: &CheckReport) -> String {
    let mut text = format!("source {} (cluster {})\n\n", checked.source, checked.source_cluster_id);
    if !checked.topics.is_empty() {
        let mut table = output::table(["TOPIC", "PARTITIONS", "RECORDS", "SIZE"]);
        for topic in &checked.topics {
            let size = size(topic.bytes, topic.is_estimated);
            table.add_row([
                topic.name.clone(),
                topic.partitions.to_string(),
                or_unknown(topic.records),
                size,
            ]);
        }
        output::align_right(&mut table, &[1, 2, 3]);
        text += &format!("{}\n", output::text(&table));
    }
    text += &super::lines(&summary(checked));
    for (title, sentences) in
        [("left out", &checked.excluded), ("notes", &checked.notes), ("problems", &checked.problems)]
    {
        text += &section(title, sentences);
    }
    if checked.problems.is_empty() {
        text += "\nno problem found; `highwater mirror create NAME` with the same flags starts the copy\n";
    }
    text
}

fn summary(checked: &CheckReport) -> Vec<String> {
    let all_bytes = measure::sum(&checked.topics);
    let mut parts = vec![
        count(checked.topics.len() as u64, "topic", "topics"),
        format!("the offsets of {}", count(checked.groups.len() as u64, "group", "groups")),
    ];
    parts.extend(checked.acls.map(|acls| count(acls as u64, "ACL", "ACLs")));
    parts.extend(checked.quotas.map(|quotas| count(quotas as u64, "quota", "quotas")));
    let mut lines = vec![
        format!("to copy: {}", parts.join(", ")),
        format!("size of one replica: {}", size(all_bytes, checked.topics.iter().any(|it| it.is_estimated))),
    ];
    lines.push(match (checked.copy_ms, checked.bytes_per_second) {
        (Some(..1000), _) => "first copy: about a second".to_owned(),
        (Some(ms), Some(rate)) => {
            format!("first copy: about {}, at the {}/s that this machine gets", span(ms), bytes(rate))
        }
        _ => "first copy: its time is unknown".to_owned(),
    });
    match checked.users_to_create.as_deref() {
        Some([]) => {}
        Some(users) => lines.push(format!(
            "SCRAM users to create with `highwater user add`, as passwords cannot be copied: {}",
            users.join(", ")
        )),
        None => lines.push(
            "SCRAM users to create: unknown without the describe permission on the source cluster".to_owned(),
        ),
    }
    lines
}
