//! `highwater cluster recover-quorum`: the only `cluster` command that works on a data directory, because the cluster
//! is unavailable.

use super::partitions::ids;
use crate::cli::settings::{self, SettingsArgs};
use clap::Args;
use highwater_broker::controller::rescue_command::{
    OtherNode, RescueCommand, RescueMode, RescueReport, owner_of,
};
use highwater_broker::runtime::clock::Clock;
use highwater_broker::storage::disk::RealDisk;
use highwater_command_support::Output;
use highwater_command_support::connect::block_on;
use highwater_command_support::dry_run::ExecuteArgs;
use highwater_command_support::output::note;
use highwater_command_support::waiting::format_name_list;
use highwater_core::ids::DirectoryId;
use highwater_core::quorum::recovery_source::{CopyStatus, RecoveryObstacle, UnknownCause};
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::random::random;
use highwater_platform::{NodeCredentials, PeerDial};
use serde::Serialize;
use std::fmt::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Flags of `highwater cluster recover-quorum`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster recover-quorum --data-dir /data/highwater
      shows how recent the node's metadata is, and what may be lost.
      Stop the surviving voters, and run this command on each of them
  highwater cluster recover-quorum --data-dir /data/highwater --execute
      makes this node the only voter; run this on the voter with the most recent metadata.
      Afterwards, start this node before the other nodes

Use this command only if a majority of the voters is permanently lost, or if the only copy of the metadata is \
damaged. Keep the non-voting brokers running: if one of them has newer metadata than this node, the command fetches \
that metadata. After the recovery, you can start each former voter with its old disk or an empty disk. It becomes a \
voter again once it has caught up.")]
#[command(mut_arg("execute", |arg| arg.help("Make this node the only voter, which may lose metadata")))]
pub(in crate::cli) struct RecoverQuorumArgs {
    /// The data directory of the node to rebuild the quorum from. The node must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The node's settings file. The command uses this file's TLS and authentication settings to connect to the other
    /// nodes
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override one of the node's settings; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    execute: ExecuteArgs,
    /// Override the safety checks. Without --force, the command refuses to rebuild the quorum if any process responds
    /// at another voter's address. It also refuses if a node that is still running has metadata that the command cannot
    /// read or would discard, or if a stopped node is known to have such metadata. Requires --execute
    #[arg(long, requires = "execute", conflicts_with = "dry_run")]
    force: bool,
}

#[derive(Serialize)]
struct Recovery {
    data_dir: String,
    node: i32,
    cluster_id: Option<String>,
    /// False if the node is already the only voter, and its metadata are intact.
    needed: bool,
    executed: bool,
    /// The end offset of the node's metadata log.
    metadata_end_offset: i64,
    /// The time of the last metadata change that the node has; `null` if unknown.
    last_change: Option<String>,
    /// The damaged metadata file; `null` if the metadata are intact.
    damaged: Option<String>,
    /// Whether this directory has replaced the one that had the node's replicas.
    new_directory: bool,
    /// The metadata of a running node from which the recovery starts; `null` if no node has sent newer ones.
    newer_metadata: Option<NewerMetadataView>,
    other_nodes: Vec<OtherNodeView>,
    other_voters: Vec<i32>,
    topics: usize,
    /// The topics that the damaged metadata lack, and that are rebuilt from their logs.
    rebuilt_topics: Vec<String>,
    /// Partitions that this node cannot lead, as `TOPIC:PARTITION`.
    partitions_waiting: Vec<String>,
}

#[derive(Serialize)]
struct NewerMetadataView {
    node: i32,
    metadata_end_offset: i64,
    last_change: Option<String>,
}

#[derive(Serialize)]
struct OtherNodeView {
    node: i32,
    /// `covered`, `diverged` or `unknown`.
    metadata: &'static str,
    metadata_end_offset: Option<i64>,
    description: String,
}

impl OtherNodeView {
    fn new(node: &OtherNode) -> Self {
        let (metadata, end, consequence) = match node.status {
            CopyStatus::Covered { end } => ("covered", Some(end.0), ""),
            CopyStatus::Diverged { end } => (
                "diverged",
                Some(end.0),
                ": they belong to another history, as after a wipe or a rollback, and the recovery discards them",
            ),
            CopyStatus::Unknown(_) if node.obstacle == Some(RecoveryObstacle::Unreadable) => (
                "unknown",
                None,
                ": it cannot be queried, so its metadata are unknown and may be newer. If it requires TLS or authentication, add --config FILE. Otherwise stop it and run this command there",
            ),
            CopyStatus::Unknown(_) => ("unknown", None, ": its metadata are unknown, and may be newer"),
        };
        Self {
            node: node.id.0,
            metadata,
            metadata_end_offset: end,
            description: format!("{node}{consequence}"),
        }
    }
}

/// Shows what a recovery from this directory may lose, and performs it with `--execute`.
pub(super) fn run(args: &RecoverQuorumArgs, output: Output) -> Result<(), CliError> {
    owner_of(&RealDisk, &args.data_dir).map_err(CliError::new)?;
    check_user(&args.data_dir)?;
    let mode = if args.force {
        RescueMode::Force
    } else if args.execute.is_set() {
        RescueMode::Execute
    } else {
        RescueMode::DryRun
    };
    let report = block_on(async {
        let command = RescueCommand {
            disk: Arc::new(RealDisk),
            data_dir: args.data_dir.clone(),
            mode,
            dial: PeerDial::default(),
            secure_dial: secure_dial(args)?,
            clock: Clock::start(),
            directory_id_if_missing: DirectoryId(random()?),
        };
        command.run().await.map_err(CliError::new)
    })?;
    for node in &report.other_nodes {
        if node.status == CopyStatus::Unknown(UnknownCause::Unreachable)
            && report.other_voters.contains(&node.id)
        {
            note(format!("{node}: make sure that it does not run"));
        }
    }
    output.print_change(args.execute.mode(), &Recovery::from_report(&args.data_dir, report), human)
}

/// Returns a dialer with the node's credentials, if the flags or the environment secure the traffic between nodes.
fn secure_dial(args: &RecoverQuorumArgs) -> Result<Option<PeerDial>, CliError> {
    let sources = SettingsArgs {
        config: args.config.clone(),
        data_dir: Some(args.data_dir.clone()),
        set: args.set.clone(),
        ..SettingsArgs::default()
    };
    let loaded = settings::load(&sources)
        .and_then(|config| NodeCredentials::load(&config, &[]).map_err(CliError::usage));
    match loaded {
        Ok(credentials) => Ok(credentials.secures_peers().then(|| PeerDial(Arc::new(credentials)))),
        // The variables alone may be incomplete, which must not prevent a recovery.
        Err(error) if args.config.is_none() && args.set.is_empty() => {
            note(format!("the environment's settings are ignored: {error}"));
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Fails unless the current user owns the data. Files of another user, such as root, would keep the node from starting.
fn check_user(path: &Path) -> Result<(), CliError> {
    let unusable = |error| CliError::new(format!("cannot write to {}: {error}", path.display()));
    let owner = path.join("meta.properties").metadata().map_err(unusable)?.uid();
    let user = tempfile::tempfile_in(path).and_then(|file| file.metadata()).map_err(unusable)?.uid();
    if owner != user {
        return Err(CliError::new(format!(
            "the files in {} belong to user {owner}: run this command as that user, for example with sudo -u '#{owner}'",
            path.display()
        )));
    }
    Ok(())
}

impl Recovery {
    fn from_report(data_dir: &Path, report: RescueReport) -> Self {
        let waiting = report.waiting_partitions.iter().map(|(topic, index)| format!("{topic}:{index}"));
        Self {
            data_dir: data_dir.display().to_string(),
            node: report.node.0,
            cluster_id: report.cluster_id,
            needed: report.is_needed,
            executed: report.is_executed,
            metadata_end_offset: report.metadata_end.0,
            last_change: report.changed_at.map(datetime::format),
            new_directory: report.has_new_directory,
            damaged: report.damaged.map(|path| path.display().to_string()),
            newer_metadata: report.newer.map(|newer| NewerMetadataView {
                node: newer.node.0,
                metadata_end_offset: newer.end.0,
                last_change: newer.changed_at.map(datetime::format),
            }),
            other_nodes: report.other_nodes.iter().map(OtherNodeView::new).collect(),
            other_voters: report.other_voters.iter().map(|id| id.0).collect(),
            topics: report.topic_count,
            rebuilt_topics: report.rebuilt_topics,
            partitions_waiting: waiting.collect(),
        }
    }

    /// Returns a description of each possible loss.
    fn losses(&self) -> Vec<String> {
        let node = self.node;
        let newer = self.newer_metadata.as_ref();
        let end = newer.map_or(self.metadata_end_offset, |newer| newer.metadata_end_offset);
        let later = match newer.map_or(&self.last_change, |newer| &newer.last_change) {
            Some(time) => format!("after {time}"),
            None => format!("after offset {end}"),
        };
        let mut losses = vec![match end {
            0 => "All settings, users, ACLs, quotas and mirrors, and what tiered topics have only in the object store.".to_owned(),
            _ => format!("Changes of the metadata {later}: topics, settings, users, ACLs, moves, and uploads to an object store."),
        }];
        if end > 0 {
            losses.push("Records that only a later, longer retention has kept: the earlier one deletes them at the start.".to_owned());
        }
        if !self.other_voters.is_empty() {
            losses.push(format!(
                "Records and offsets that node {node} lacks: those acknowledged while it was away, and the last ones if its \
                 machine lost power. Nodes that return after it has begun to lead truncate them, and keep at most \
                 1 GiB of each partition in a *.truncated file."
            ));
        }
        if !self.rebuilt_topics.is_empty() {
            losses.push(format!(
                "The settings of these topics, which are rebuilt from their logs: {}. They keep the records on this disk until you set \
                 their retention or compaction again.",
                format_name_list(&self.rebuilt_topics)
            ));
        }
        if !self.partitions_waiting.is_empty() {
            losses.push(format!(
                "The records of these partitions, if no node comes back that was in sync: {}. They stay offline until then; \
                 `highwater cluster elect --all --unclean` shows what would be lost without them.",
                format_name_list(&self.partitions_waiting)
            ));
        }
        losses
    }
}

/// Explains how long the survivor waits for replicas with newer records, and how to extend that time.
fn election_wait_advice(node: i32) -> String {
    format!(
        "Other nodes keep their newer records only if they join within highwater.election.wait.ms (10 seconds by \
         default) of the start of node {node}. If any will return with its disk, start node {node} and every other node with `--set \
         highwater.election.wait.ms=3600000`: partitions then stay offline until all their replicas are back, for \
         at most an hour. `highwater cluster elect --all --unclean --execute` ends the wait. Below metadata level 8 \
         there is no wait: copy the other nodes' data directories before you start them.\n\n"
    )
}

fn human(recovery: &Recovery) -> String {
    let Recovery { node, data_dir, topics, metadata_end_offset: end, .. } = recovery;
    if !recovery.needed {
        return format!(
            "node {node} is the only voter, and its metadata are intact: there is nothing to recover. Start it. If its disk was \
             wiped or rolled back, run this command on a stopped broker instead.\n"
        );
    }
    let cluster = recovery.cluster_id.as_deref().unwrap_or("unknown");
    let mut out = format!("node {node} of cluster {cluster} has the metadata up to offset {end}");
    if let Some(NewerMetadataView { node, metadata_end_offset: end, .. }) = &recovery.newer_metadata {
        let _ =
            write!(out, "\nthe recovery starts from the newer metadata of node {node}, up to offset {end}");
    }
    let _ = writeln!(out, "; topics: {topics}");
    if let Some(damaged) = &recovery.damaged {
        let _ = writeln!(out, "its metadata are damaged: {damaged}");
    }
    if recovery.new_directory {
        out.push_str("this data directory is new, and lacks the node's records: at the same offset, prefer a node with its old disk\n");
    }
    if !recovery.other_nodes.is_empty() {
        out.push_str("\nOther nodes:\n");
    }
    for other in &recovery.other_nodes {
        let _ = writeln!(out, "  - {}", other.description);
    }
    out.push_str("\nWhat may be lost:\n");
    for loss in recovery.losses() {
        let _ = writeln!(out, "  - {loss}");
    }
    out.push_str("A backup in an object store may be newer than this node: `highwater restore URL --dry-run` shows what it has.\n\n");
    if !recovery.other_voters.is_empty() {
        out.push_str(&election_wait_advice(*node));
    }
    if !recovery.executed {
        let _ = writeln!(
            out,
            "Nothing was changed. If a node with unknown metadata has survived, run this command there too, and choose the \
             node with the largest offset. After a wipe or a rollback, offsets are not comparable: choose only among the nodes \
             that have logged \"lacks metadata that this node has seen committed\", if any have. To accept the loss, run \
             `highwater cluster recover-quorum --data-dir {data_dir} --execute`, with any --config or --set of this run."
        );
        return out;
    }
    let _ = writeln!(
        out,
        "Node {node} is the only voter now. Start it with the role controller, and add it to its controller.quorum.voters if that is set and lacks it."
    );
    if !recovery.other_voters.is_empty() {
        let _ = writeln!(
            out,
            "Only then start or restart the former voters ({}), with empty or with their old disks, and with \
             --initial-controllers naming node {node}. Old ones that cannot reach node {node} would continue as a \
             second cluster. A node that has followed wiped or rolled-back controllers exits, and needs an empty \
             directory; keep its old one. Each gets its vote back when it has caught up. Until then, or until healing replaces \
             it, no other node gets that vote. For one that is gone for good, run \
             `highwater cluster remove-voter NODE`.",
            ids(&recovery.other_voters)
        );
    }
    out
}
