//! `highwater mirror check`: what a mirror would copy, and what cannot come along. It only reads.

mod measure;

use super::selection::SelectionArgs;
use super::source::{SourceArgs, default_mirror};
use super::values::span;
use super::{controller, or_unknown, reading};
use clap::Args;
use highwater_cli_common::Output;
use highwater_cli_common::connect::ConnectArgs;
use highwater_cli_common::output::{self, bytes, count};
use highwater_core::config::{ConfigMap, Layers};
use highwater_core::sorted::SortedSet;
use highwater_mirror::catalog::{Catalog, SourceTopic, stays_behind};
use highwater_mirror::plan::listed;
use highwater_mirror_link::source::Source;
use highwater_protocol::messages::DescribeUserScramCredentialsRequest;
use highwater_report::CliError;
use measure::TopicSize;
use serde::Serialize;

/// A topic gets so many replicas if the cluster has as many brokers, and its settings do not say otherwise.
const USUAL_REPLICAS: usize = 3;
/// The nodes may be slower than the measurement, and have to write, too.
const TIME_MARGIN: i64 = 4;

/// Flags of `highwater mirror check`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror check --from kafka:9092
  highwater mirror check --source-config kafka.properties --topics 'orders*,payments'

It changes nothing, and needs no running Highwater. It fetches for two seconds to measure the speed.
The exit code is 1 if it finds a problem.")]
pub(in crate::cli) struct CheckArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// `None` is unknown.
#[derive(Serialize)]
struct Checked {
    source: String,
    source_cluster_id: String,
    topics: Vec<TopicSize>,
    groups: Vec<String>,
    acls: Option<usize>,
    quotas: Option<usize>,
    users_to_create: Option<Vec<String>>,
    /// As measured from this machine.
    bytes_per_second: Option<u64>,
    copy_ms: Option<i64>,
    /// What keeps a topic or a group from being copied.
    problems: Vec<String>,
    notes: Vec<String>,
}

/// What the cluster has that would get the copy.
struct Ours {
    brokers: usize,
    /// The topics that no mirror of this source has created.
    other_topics: SortedSet<String>,
    users: Vec<String>,
}

/// Checks a source.
pub(super) fn run(args: &CheckArgs, output: Output) -> Result<(), CliError> {
    let checked = highwater_cli_common::connect::block_on(check(args))?;
    output.print(&checked, human)?;
    match checked.problems.len() {
        0 => Ok(()),
        problems => Err(CliError::new(format!("{} found", count(problems as u64, "problem", "problems")))),
    }
}

async fn check(args: &CheckArgs) -> Result<Checked, CliError> {
    let access = args.source.load()?;
    let mut mirror = default_mirror();
    let selection = args.selection.apply(&mut mirror)?;
    let bootstrap = access.bootstrap("")?;
    let source = reading::reader(access.dial(), &bootstrap)?;
    let unreadable = |why| CliError::new(format!("the source cannot be read: {why}"));
    let catalog = source.catalog(&selection, mirror.copies_rules).await.map_err(unreadable)?;
    let (groups, unread_groups) = source.groups(&selection, false).await.map_err(unreadable)?;
    let (measured, ours) = tokio::join!(biased; measure::measure(&source, &catalog.topics), ours(&args.connect, &catalog.cluster_id));
    let measured = measured.map_err(unreadable)?;

    let copied = SortedSet::from_iter(catalog.topics.iter().map(|topic| &topic.name));
    let groups = groups.into_iter().filter(|group| group.offsets.iter().any(|it| copied.contains(&it.topic)));
    let mut checked = Checked {
        source: bootstrap,
        source_cluster_id: catalog.cluster_id.clone(),
        groups: groups.map(|group| group.id).collect(),
        acls: catalog.acls.as_ref().map(|acls| acls.len()),
        quotas: catalog.quotas.as_ref().map(|quotas| quotas.len()),
        users_to_create: scram_users(&source).await,
        bytes_per_second: measured.bytes_per_second,
        copy_ms: measured.copy_ms(),
        topics: measured.topics,
        problems: [catalog.missing_rights.clone(), unread_groups, measured.problems].concat(),
        notes: catalog.notes.clone(),
    };
    checked.hold_against(&catalog, ours);
    if catalog.topics.is_empty() && catalog.missing_rights.is_empty() {
        checked.problems.push(format!(
            "No topic matches {}, or the mirror's user lacks the right describe on those that do.",
            mirror.topics
        ));
    }
    Ok(checked)
}

/// An error says why our cluster is left out.
async fn ours(connect: &ConnectArgs, source_id: &str) -> Result<Ours, String> {
    let first_line = |error: CliError| error.to_string().lines().next().unwrap_or_default().to_owned();
    let client = connect.connect().await.map_err(first_line)?;
    let bootstrap = Vec::from_iter(client.bootstrap().iter().map(ToString::to_string)).join(",");
    if client.cluster_id().as_deref() == Some(source_id) {
        return Err(format!("{bootstrap} is the source itself"));
    }
    let mirrors = controller::all(&client).await.map_err(first_line)?;
    let reader = connect.dial().and_then(|dial| reading::reader(dial, &bootstrap)).map_err(first_line)?;
    let metadata = reader.metadata(None, false).await?;
    let mut other_topics = SortedSet::from_iter(metadata.topics.into_iter().filter_map(|topic| topic.name));
    for mirror in mirrors.iter().filter(|status| status.mirror.cluster_id == source_id) {
        for topic in &mirror.topics {
            other_topics.remove(&topic.name);
        }
    }
    let users = scram_users(&reader).await.unwrap_or_default();
    Ok(Ours { brokers: metadata.brokers.len(), other_topics, users })
}

/// `None` if the cluster does not tell.
async fn scram_users(cluster: &Source) -> Option<Vec<String>> {
    let answer = cluster.cluster().send(&DescribeUserScramCredentialsRequest { users: None }).await.ok()?;
    if answer.error_code.is_error() {
        return None;
    }
    let mut users = Vec::from_iter(answer.results.into_iter().map(|result| result.user));
    users.sort();
    Some(users)
}

impl Checked {
    /// Adds what follows from the source's settings, and from what our cluster has already.
    fn hold_against(&mut self, catalog: &Catalog, ours: Result<Ours, String>) {
        let replicas = ours.as_ref().map_or(USUAL_REPLICAS, |ours| ours.brokers.min(USUAL_REPLICAS));
        for topic in &catalog.topics {
            self.note_settings(topic, replicas);
        }
        let ours = match ours {
            Ok(ours) => ours,
            Err(why) => {
                return self.notes.push(format!(
                    "It is unknown which of these topics exist here already ({why}); -b HOST:PORT names your Highwater."
                ));
            }
        };
        for topic in catalog.topics.iter().filter(|topic| ours.other_topics.contains(&topic.name)) {
            self.problems.push(format!(
                "{} exists here already, and is not overwritten. Delete it here, or leave it out by --topics.",
                topic.name
            ));
        }
        if let Some(users) = &mut self.users_to_create {
            users.retain(|user| !ours.users.contains(user));
        }
    }

    fn note_settings(&mut self, topic: &SourceTopic, replicas: usize) {
        let nothing = &ConfigMap::new();
        let layers = Layers { dynamic: nothing, dynamic_default: nothing, fixed: nothing };
        self.notes.extend(topic.translate(&layers, nothing, replicas).notes);
        let left = Vec::from_iter(topic.settings.keys().filter(|name| stays_behind(name)));
        if !left.is_empty() {
            self.notes.push(format!("{}: these settings stay behind: {}.", topic.name, listed(&left)));
        }
        let tombstone_ms =
            reading::setting(topic, "delete.retention.ms").and_then(|ms| ms.parse::<i64>().ok());
        if let (Some(tombstone_ms), Some(copy_ms)) = (tombstone_ms, self.copy_ms)
            && reading::is_compacted(topic)
            && tombstone_ms < copy_ms.saturating_mul(TIME_MARGIN)
        {
            self.notes.push(format!(
                "{}: delete.retention.ms is {tombstone_ms}, which looks too short for a copy of {}. Raise it at the \
                 source, or the copy may stop because it could miss tombstones.",
                topic.name,
                span(copy_ms)
            ));
        }
    }
}

fn size(amount: Option<u64>, is_estimated: bool) -> String {
    match amount {
        Some(amount) if is_estimated => format!("{} (estimated)", bytes(amount)),
        Some(amount) => bytes(amount),
        None => "unknown".to_owned(),
    }
}

fn human(checked: &Checked) -> String {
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
    for (title, sentences) in [("notes", &checked.notes), ("problems", &checked.problems)] {
        if !sentences.is_empty() {
            text += &format!("\n{title}:\n");
            text.extend(sentences.iter().map(|sentence| format!("  {sentence}\n")));
        }
    }
    if checked.problems.is_empty() {
        text += "\nno problem found; `highwater mirror create NAME` with the same flags starts the copy\n";
    }
    text
}

fn summary(checked: &Checked) -> Vec<String> {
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
            "SCRAM users to create: unknown without the right describe on the source cluster".to_owned(),
        ),
    }
    lines
}
