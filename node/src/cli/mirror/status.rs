//! `highwater mirror status`

use super::findings::FindingsReport;
use super::values::{moment, span};
use super::{controller, lines, or_unknown, wait};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{self, count};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::finding::{FindingVerdict, MirrorFinding, drop_past_decisions};
use highwater_mirror::message::MirrorScope;
use highwater_mirror::plan::format_name_list;
use highwater_operations::CliError;
use highwater_operations::mirrors::{Lag, MirrorView, State, TopicView};
use serde::Serialize;

/// Flags of `highwater mirror status`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror status
  highwater mirror status old orders --partitions
  highwater mirror status old --wait

The LAG column shows how many offsets remain to be copied. The BEHIND column shows how long ago the copy was last up \
to date.")]
pub(in crate::cli) struct StatusArgs {
    /// Name of the mirror [default: all]
    name: Option<String>,
    /// Show only these topics of the mirror
    #[arg(value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Show each partition, with its offsets on this cluster and at the source
    #[arg(long)]
    partitions: bool,
    /// Wait until the source's current records have been copied, then show the status
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Statuses {
    mirrors: Vec<MirrorView>,
}

/// Shows one mirror, or all.
pub(super) fn run(args: &StatusArgs, output: Output) -> Result<(), CliError> {
    let mirrors = args.connect.run(|client| async move {
        let scope = |name: &String| MirrorScope { mirror: name.clone(), topics: args.topics.clone() };
        let found = match &args.name {
            Some(name) => vec![controller::status(&client, "status", &scope(name)).await?],
            None => controller::all(&client).await?,
        };
        let mut views = Vec::from_iter(found.iter().map(MirrorView::of));
        if args.wait {
            for view in &mut views {
                *view = wait::until_current(&client, &scope(&view.name)).await?;
            }
        }
        for (view, status) in views.iter_mut().zip(&found) {
            if status.mirror.is_paused && view.state.is_writable() {
                let sentence = format!(
                    "The mirror is paused, so it copies no new topic, and none that you delete here. \
                     `highwater mirror resume {}` ends the pause.",
                    view.name
                );
                view.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
            }
            drop_past_decisions(
                &mut view.findings,
                view.topics.iter().map(|it| (&it.name, it.state.is_writable())),
            );
        }
        Ok(views)
    })?;
    output.print(&Statuses { mirrors }, |Statuses { mirrors }| {
        if mirrors.is_empty() {
            return "there is no mirror; `highwater mirror create NAME --from HOST:PORT` starts one"
                .to_owned();
        }
        Vec::from_iter(mirrors.iter().map(|mirror| human(mirror, args.partitions))).join("\n")
    })
}

fn human(mirror: &MirrorView, shows_partitions: bool) -> String {
    let mut text = format!("mirror {} of {}: {}\n", mirror.name, mirror.source, mirror.state.label());
    if let Some(failure) = &mirror.failure {
        let since = moment(failure.since_ms, mirror.now_ms);
        let is_partial = mirror.findings.iter().any(|finding| finding.to_string() == failure.reason);
        let what = if is_partial { "a part of the source" } else { "the source" };
        text += &format!("{what} cannot be read since {since}: {}\n", failure.reason);
    }
    let table = match (mirror.topics.is_empty(), shows_partitions) {
        (true, _) => format!("it has no topic yet; its pattern is {}\n", mirror.topics_pattern),
        (false, true) => partition_table(mirror),
        (false, false) => topic_table(mirror),
    };
    let mut remarks =
        Vec::from_iter(mirror.topics.iter().flat_map(|topic| topic_remarks(&mirror.name, topic)));
    remarks.extend(waits(mirror));
    // A controller of an earlier release has only notes.
    remarks.extend(mirror.notes.iter().filter(|_| mirror.findings.is_empty()).cloned());
    for part in [table, lines(&remarks), lines(&group_remarks(mirror))] {
        if !part.is_empty() {
            text += &format!("\n{part}");
        }
    }
    let is_reported =
        |finding: &&MirrorFinding| mirror.failure.as_ref().is_some_and(|it| it.reason == finding.to_string());
    text + &FindingsReport::of(&Vec::from_iter(mirror.findings.iter().filter(|it| !is_reported(it)).cloned()))
        .human()
}

/// The lag in records and in time. A promoted topic has none.
fn lag_cells(state: State, lag: Lag) -> [String; 2] {
    if state.is_writable() {
        return ["-".to_owned(), "-".to_owned()];
    }
    [or_unknown(lag.records), lag.ms.map_or_else(|| "unknown".to_owned(), span)]
}

fn topic_table(mirror: &MirrorView) -> String {
    let mut table = output::table(["TOPIC", "STATE", "PARTITIONS", "LAG", "BEHIND"]);
    for topic in &mirror.topics {
        let [records, time] = lag_cells(topic.state, topic.lag);
        let partitions = topic.partitions.len().to_string();
        table.add_row([topic.name.clone(), topic.state.label().to_owned(), partitions, records, time]);
    }
    output::align_right(&mut table, &[2, 3, 4]);
    output::text(&table)
}

fn partition_table(mirror: &MirrorView) -> String {
    let mut table =
        output::table(["TOPIC", "PARTITION", "LEADER", "STATE", "END", "SOURCE END", "LAG", "BEHIND"]);
    for topic in &mirror.topics {
        for partition in &topic.partitions {
            let [records, time] = lag_cells(partition.state, partition.lag);
            let source_end =
                if topic.state.is_writable() { "-".to_owned() } else { or_unknown(partition.source_end) };
            table.add_row([
                topic.name.clone(),
                partition.partition.to_string(),
                partition.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
                partition.stop.as_ref().map_or(partition.state.label(), |stop| stop.reason).to_owned(),
                or_unknown(partition.end),
                source_end,
                records,
                time,
            ]);
        }
    }
    output::align_right(&mut table, &[1, 2, 4, 5, 6, 7]);
    output::text(&table)
}

/// Describes a topic's stopped partitions and missed offsets.
fn topic_remarks(mirror: &str, topic: &TopicView) -> Vec<String> {
    let name = &topic.name;
    let mut remarks = Vec::new();
    let mut stopped: SortedMap<&str, Vec<String>> = SortedMap::new();
    for partition in &topic.partitions {
        if let Some(stop) = &partition.stop {
            stopped.entry(stop.message.as_str()).or_default().push(partition.partition.to_string());
        }
        if let Some([first, last]) = partition.last_missed {
            remarks.push(format!(
                "{name} partition {} has missed {}, lately {first} to {last}: the source deleted them before they \
                 were copied",
                partition.partition,
                count(partition.missed.unsigned_abs(), "offset", "offsets")
            ));
        }
    }
    for (message, partitions) in stopped {
        let message = highwater_mirror::promotion::complete_stop_advice(message, mirror, name);
        let (noun, verb) = if partitions.len() == 1 { ("partition", "has") } else { ("partitions", "have") };
        remarks.push(format!("{name} {noun} {} {verb} stopped: {message}", format_name_list(&partitions)));
    }
    remarks
}

/// Groups the waiting partitions by reason, because an offline source gives thousands of them the same one.
fn waits(mirror: &MirrorView) -> Vec<String> {
    let mut reasons: SortedMap<&str, (i64, Vec<String>)> = SortedMap::new();
    for topic in &mirror.topics {
        for partition in &topic.partitions {
            let Some(failure) = &partition.failure else { continue };
            let (since_ms, partition_names) =
                reasons.entry(failure.reason.as_str()).or_insert_with(|| (i64::MAX, Vec::new()));
            *since_ms = failure.since_ms.min(*since_ms);
            partition_names.push(format!("{}-{}", topic.name, partition.partition));
        }
    }
    let sentence = |(reason, (since_ms, partition_names)): (&str, (i64, Vec<String>))| {
        format!(
            "waiting since {}: {reason} ({})",
            moment(since_ms, mirror.now_ms),
            format_name_list(&partition_names)
        )
    };
    reasons.into_iter().map(sentence).collect()
}

fn group_remarks(mirror: &MirrorView) -> Vec<String> {
    let mut remarks = Vec::new();
    let waiting = SortedSet::from_iter(mirror.findings.iter().filter_map(|it| it.group_awaiting_restore()));
    let following =
        Vec::from_iter(mirror.copied_groups.iter().filter(|group| !waiting.contains(&group.as_str())));
    if !following.is_empty() {
        remarks.push(format!("groups that follow the source: {}", format_name_list(&following)));
    }
    if !waiting.is_empty() {
        remarks.push(format!(
            "groups that must not start here before their saved offsets are back: {}",
            format_name_list(&Vec::from_iter(waiting))
        ));
    }
    if !mirror.moved_groups.is_empty() {
        remarks.push(format!("groups that have moved here: {}", format_name_list(&mirror.moved_groups)));
    }
    if let Some(at_ms) = mirror.synced_at_ms.filter(|_| !mirror.state.is_writable()) {
        let ago = span(mirror.now_ms.saturating_sub(at_ms));
        remarks.push(format!("topics, settings and the offsets of groups were copied {ago} ago"));
    }
    remarks
}
