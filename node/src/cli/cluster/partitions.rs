//! `highwater cluster under-replicated`

use super::internal::{self, REMEDY, ReplicaShortfall};
use super::state::{self, MetadataSnapshot, Partition, until_none_left};
use super::{disks, hidden, moving, quorum, reassign, throttle};
use clap::Args;
use highwater_client::ClientError;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, count, note, table, text};
use highwater_command_support::waiting::format_name_list;
use highwater_core::metadata::METADATA_TOPIC;
use highwater_input::datetime::parse_seconds;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::error::error_text;
use highwater_protocol::ErrorCode;
use serde::Serialize;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The time limit of the queries that only explain a result.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);

/// Flags of `highwater cluster under-replicated`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster under-replicated
  highwater cluster under-replicated --wait 120 && echo whole
      waits until all replicas are in sync; use this between the steps of a rolling restart")]
pub(in crate::cli) struct UnderReplicatedArgs {
    /// Wait up to this many seconds for every replica to be in sync, and fail if the time runs out
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    wait: Option<u64>,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct UnderReplicated {
    partitions: Vec<PartitionRow>,
    /// The internal topics that need more replicas because the cluster has grown, even if they are in sync.
    below_target: Vec<ReplicaShortfall>,
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    /// `null` if the partition has no leader, and so can be neither written nor read.
    leader: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

/// The under-replicated partitions, if they can be determined.
enum Verdict {
    Known(Vec<Partition>),
    /// The replicas' state is unknown, for this reason.
    Unknown(String),
}

/// Shows the under-replicated partitions. With `--wait`, first waits for them to recover.
pub(super) fn run(args: &UnderReplicatedArgs, output: Output) -> Result<(), CliError> {
    let started_at = Instant::now();
    let time_limit = Duration::from_secs(args.wait.unwrap_or(0));
    let found = args.connect.run_within(time_limit, |client| async move {
        if args.wait.is_some() {
            quorum::await_liveness(&client).await;
        }
        // One poll that finds all replicas in sync is final. Another might find a replica that has just left the ISR.
        let is_fully_replicated =
            args.wait.is_some() && wait_until_replicated(&client, time_limit.saturating_sub(started_at.elapsed())).await;
        let under_replicated = if is_fully_replicated { Vec::new() } else { under_replicated(&client).await? };
        if let Err(ClientError::Kafka(ErrorCode::ClusterAuthorizationFailed, _)) = quorum::query_with_timeout(&client).await {
            note("this covers only the topics that you may describe: the others and the voters need `describe` on the cluster");
        }
        note_moves_and_throttles(&client, &under_replicated).await;
        let below_target = match below_target(&client).await {
            Err(error) if is_fully_replicated => {
                note(error.context("whether internal topics have enough replicas is unknown"));
                Vec::new()
            }
            short => short?,
        };
        Ok(UnderReplicated { partitions: under_replicated.into_iter().map(PartitionRow::of).collect(), below_target })
    })?;
    output.print(&found, human)?;
    match found.partitions.len() {
        0 => Ok(()),
        many if args.wait.is_some() => {
            let many = count(many as u64, "partition is", "partitions are");
            Err(CliError::new(format!("{many} still not whole")))
        }
        _ => Ok(()),
    }
}

/// Explains why replicas of `partitions` may lag although their nodes are healthy. These notes are only hints, so
/// a failed query omits them.
pub(super) async fn note_moves_and_throttles(client: &Client, partitions: &[Partition]) {
    let topic_partitions = partitions.iter().filter(|partition| partition.topic != METADATA_TOPIC);
    let ids = Vec::from_iter(topic_partitions.map(Partition::name));
    if ids.is_empty() {
        return;
    }
    let (moves, throttled) = tokio::join!(
        timeout(HINT_TIMEOUT, moving::list_ongoing(client)),
        timeout(HINT_TIMEOUT, throttle::listed(client, ids))
    );
    if matches!(moves, Ok(Ok(moves)) if !moves.is_empty()) {
        note(
            "the targets of moves count as out of sync: `highwater cluster reassign --list` shows the moves",
        );
    }
    if let Ok(Ok(throttled)) = throttled
        && !throttled.is_empty()
    {
        let names = format_name_list(&Vec::from_iter(throttled.iter().map(ToString::to_string)));
        note(format!("a throttle is set for {names}: `highwater cluster reassign --unthrottle` removes it"));
    }
}

async fn wait_until_replicated(client: &Client, time_limit: Duration) -> bool {
    let left = || async {
        Ok(match verdict(client, state::snapshot(client).await?).await? {
            Verdict::Known(under_replicated) => {
                under_replicated.iter().map(Partition::describe_problem).collect()
            }
            Verdict::Unknown(reason) => vec![reason],
        })
    };
    until_none_left(client, "partitions whole", time_limit, left).await
}

async fn under_replicated(client: &Client) -> Result<Vec<Partition>, CliError> {
    match verdict(client, state::fresh_snapshot(client).await?).await? {
        Verdict::Known(under_replicated) => Ok(under_replicated),
        Verdict::Unknown(reason) => Err(state::unknown(client, "which replicas are in sync", &reason).await),
    }
}

async fn below_target(client: &Client) -> Result<Vec<ReplicaShortfall>, CliError> {
    let (all, broker_racks) = (state::partitions(client).await?, reassign::usable(client).await?);
    Ok(internal::short(client, &all, &broker_racks).await)
}

/// Returns the under-replicated partitions, including the metadata log.
///
/// A broker's metadata may be stale, and the controller takes some seconds to fence a dead broker. A healthy result
/// therefore needs current metadata, a response from the controller, and a recent fetch by every node.
async fn verdict(client: &Client, seen: MetadataSnapshot) -> Result<Verdict, CliError> {
    if let Some(age) = seen.stale {
        return Ok(Verdict::Unknown(state::describe_staleness(age)));
    }
    let quorum = match quorum::query_with_timeout(client).await {
        Ok(quorum) => Some(quorum),
        // Such a user would see no missing replica however many nodes are down.
        Err(ClientError::Kafka(ErrorCode::ClusterAuthorizationFailed, _)) if seen.partitions.is_empty() => {
            return Ok(Verdict::Unknown(
                "you may describe neither the cluster nor any topic; use an account with `describe` on the cluster"
                    .to_owned(),
            ));
        }
        // The cluster has no metadata quorum, or this user may not describe it.
        Err(
            ClientError::UnsupportedApi(_) | ClientError::Kafka(ErrorCode::ClusterAuthorizationFailed, _),
        ) => None,
        Err(error) => {
            return Ok(Verdict::Unknown(format!(
                "no controller describes the quorum ({})",
                error_text(&error)
            )));
        }
    };
    let mut partitions = seen.partitions;
    note_failed_logs(client, &mut partitions).await;
    if let Some(quorum) = &quorum {
        for partition in &mut partitions {
            partition.isr.retain(|id| !quorum.is_silent(*id));
            partition.leader = partition.leader.filter(|id| !quorum.is_silent(*id));
        }
        partitions.push(quorum.as_partition());
    }
    partitions.retain(|partition| !partition.is_fully_replicated());
    if partitions.is_empty() {
        for (node, replicas) in hidden::by_node(client).await? {
            if replicas.out_of_sync > 0 || quorum.as_ref().is_some_and(|quorum| quorum.is_silent(node.0)) {
                return Ok(Verdict::Unknown(format!(
                    "node {node} is not in sync in topics that you may not describe"
                )));
            }
        }
    }
    Ok(Verdict::Known(partitions))
}

/// Marks failed logs as offline. A cluster's only broker remains their leader, so this queries its disks directly.
async fn note_failed_logs(client: &Client, partitions: &mut [Partition]) {
    let Some(only) = partitions.first().and_then(|partition| partition.replicas.first().copied()) else {
        return;
    };
    if partitions.iter().any(|partition| partition.replicas != [only]) {
        return;
    }
    let Some(open) = disks::open_logs(client, only).await else { return };
    for failed in partitions.iter_mut().filter(|partition| !open.contains(&partition.name())) {
        failed.leader = None;
        failed.isr.clear();
    }
}

impl PartitionRow {
    fn of(partition: Partition) -> Self {
        let Partition { topic, index, leader, replicas, isr } = partition;
        Self { topic, partition: index, leader, replicas, isr }
    }
}

const LEADERLESS_REMEDY: &str = "where a partition has no leader, start a node that had all records; if none is left, \
    `highwater cluster elect --all --unclean` shows what can be done\n";

fn human(found: &UnderReplicated) -> String {
    let short: String = found.below_target.iter().map(|short| format!("{}\n", short.describe())).collect();
    let short = if short.is_empty() { short } else { format!("{short}{REMEDY}\n") };
    if found.partitions.is_empty() {
        return format!("every partition is led, and every replica in sync\n{short}");
    }
    let mut table = table(["TOPIC", "PARTITION", "LEADER", "REPLICAS", "IN SYNC"]);
    align_right(&mut table, &[1, 2]);
    for row in &found.partitions {
        table.add_row([
            row.topic.clone(),
            row.partition.to_string(),
            row.leader.map_or_else(|| "none".to_owned(), |id| id.to_string()),
            ids(&row.replicas),
            ids(&row.isr),
        ]);
    }
    let is_any_leaderless = found.partitions.iter().any(|row| row.leader.is_none());
    let leaderless = if is_any_leaderless { LEADERLESS_REMEDY } else { "" };
    text(&table) + leaderless + &short
}

/// Formats node ids as `1,2,3`.
pub(super) fn ids(ids: &[i32]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
