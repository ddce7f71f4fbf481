//! `highwater mirror attach`

use super::controller;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{self, note};
use highwater_core::text::shell_quote;
use highwater_mirror::message::{AttachedOffset, MirrorControlReply, MirrorControlRequest, MirrorScope};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::status::MirrorStatus;
use highwater_operations::CliError;
use serde::Serialize;

/// Flags of `highwater mirror attach`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror attach old billing
      shows the group's offsets on this cluster, and the source's offsets that would replace them
  highwater mirror attach old billing --execute

Once a group consumes a topic on this cluster, the mirror stops copying the group's offsets for that topic. Use this \
command to resume copying, for example after you have tested the consumers here and moved them back to the source. \
Before you run it, stop the group's members on this cluster.")]
pub(in crate::cli) struct AttachArgs {
    /// Name of the mirror
    name: String,
    /// Names of the groups
    #[arg(value_name = "GROUP", required = true)]
    groups: Vec<String>,
    /// Attach the groups only in this topic, and keep their offsets in all others. Can be repeated
    #[arg(long = "topic", value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Replace the groups' committed offsets on this cluster with the offsets that they committed on the source
    /// cluster. Without this flag, the command only shows the offsets
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Attached<'a> {
    mirror: &'a str,
    groups: &'a [String],
    /// Whether this is only a preview.
    dry_run: bool,
    offsets: Vec<AttachedOffset>,
    #[serde(skip)]
    has_named_topics: bool,
}

/// Lets groups follow the source again.
pub(super) fn run(args: &AttachArgs, output: Output) -> Result<(), CliError> {
    let scope = &MirrorScope { mirror: args.name.clone(), topics: args.topics.clone() };
    let groups = args.groups.clone();
    // Prefer `Attach`, which controllers of earlier releases also support.
    let command = &if scope.topics.is_empty() {
        MirrorControlRequest::Attach { mirror: args.name.clone(), groups, execute: args.execute }
    } else {
        MirrorControlRequest::AttachTopics { scope: scope.clone(), groups, execute: args.execute }
    };
    let (offsets, points, mirrors) = args.connect.run(|client| async move {
        // Query the mirrors first, so that a failure leaves the offsets unchanged.
        let mirrors = controller::all(&client).await?;
        let reply = controller::send_scoped(&client, "attach", scope, command).await?;
        let MirrorControlReply::Attached(offsets) = reply else { return Err(controller::unexpected()) };
        let mut topics = Vec::from_iter(offsets.iter().map(|offset| offset.topic.clone()));
        topics.dedup();
        Ok((offsets, controller::promotion_points(&client, topics).await, mirrors))
    })?;
    let attached = Attached {
        mirror: &args.name,
        groups: &args.groups,
        dry_run: args.dry_run.is_set() || !args.execute,
        offsets,
        has_named_topics: !args.topics.is_empty(),
    };
    output.print(&attached, human)?;
    attached.offsets.iter().filter_map(|offset| points.attach_warning(offset)).for_each(note);
    if attached.dry_run && !attached.offsets.is_empty() {
        note(
            "nothing has changed yet; --execute replaces these offsets, and --topic limits that to some topics",
        );
    }
    if !attached.offsets.is_empty() {
        note("a group keeps its own position in any promoted topic that is not listed");
        note("if a group has an offset that was saved from a deleted copy, OFFSET HERE may show that one");
    }
    if args.topics.is_empty() {
        other_mirror_notes(args, &mirrors).into_iter().for_each(note);
    }
    Ok(())
}

/// Names the other mirrors of the same source in whose copies the groups keep their own offsets.
fn other_mirror_notes(args: &AttachArgs, mirrors: &[MirrorStatus]) -> Vec<String> {
    let Some(attached) = mirrors.iter().find(|it| it.name == args.name) else { return Vec::new() };
    let is_sibling =
        |it: &&MirrorStatus| it.name != attached.name && it.mirror.cluster_id == attached.mirror.cluster_id;
    let mut notes = Vec::new();
    for sibling in mirrors.iter().filter(is_sibling).filter(|it| !it.copies().is_empty()) {
        for group in args.groups.iter().filter(|group| sibling.moved_groups.contains(group)) {
            notes.push(format!(
                "the group {group} keeps its own offsets in the topics of the mirror {0}; to end a trial there, too, \
                 run `highwater mirror attach {0} {1} --execute`",
                sibling.name,
                shell_quote(group)
            ));
        }
    }
    notes
}

fn human(attached: &Attached<'_>) -> String {
    let groups = format_name_list(attached.groups);
    if attached.offsets.is_empty() && attached.has_named_topics {
        return format!(
            "nothing to attach: in the named topics, the offsets of {groups} follow the source already"
        );
    }
    if attached.offsets.is_empty() {
        return format!(
            "nothing to attach: each selected topic of {groups} follows the source already, or is writable here and keeps \
             its position. To end a trial in a writable topic, name that topic with --topic"
        );
    }
    let format_offset = |offset: Option<i64>| offset.map_or("none".to_owned(), |offset| offset.to_string());
    let mut table = output::table(["GROUP", "TOPIC", "PARTITION", "OFFSET HERE", "NEW OFFSET"]);
    for AttachedOffset { group, topic, partition, from, to } in &attached.offsets {
        table.add_row([
            group.clone(),
            topic.clone(),
            partition.to_string(),
            format_offset(*from),
            format_offset(*to),
        ]);
    }
    output::align_right(&mut table, &[2, 3, 4]);
    let done =
        if attached.dry_run { String::new() } else { format!("following the source again: {groups}\n") };
    output::text(&table) + &done
}
