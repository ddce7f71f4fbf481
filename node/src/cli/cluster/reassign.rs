//! `highwater cluster reassign`: moves replicas to other brokers (KIP-455).

use super::moving::{self, OngoingMove, Placement};
use super::partitions::ids;
use super::spread::{BrokerRacks, Move, spread};
use super::state::{self, Partition};
use super::throttle::{self, Rates};
use super::{internal, leaders, plan};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{align_right, count, note, table, text};
use highwater_core::healing::assignment::{AssignmentGoal, TooFewBrokers};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;
use highwater_operations::permissions;
use serde::Serialize;
use std::path::{Path, PathBuf};

/// Flags of `highwater cluster reassign`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster reassign orders --to 2,3,4
      spreads replicas and leaders evenly over brokers 2, 3 and 4, and moves as few replicas as possible
  highwater cluster reassign orders --replication-factor 3
      gives each partition three replicas and spreads the leaders evenly; use this after growing a one-node cluster
  highwater cluster reassign --internal
      adds replicas to the internal topics, which store the offsets and state of groups
  highwater cluster reassign --file plan.json --dry-run
      previews the assignment in plan.json, which uses the format of Kafka's tool:
      {\"version\":1,\"partitions\":[{\"topic\":\"orders\",\"partition\":0,\"replicas\":[2,3]}]}
  highwater cluster reassign orders --to 2,3,4 --throttle 20000000
      limits copying to 20 MB per second on each broker, and removes the throttle afterwards
  highwater cluster reassign --list
  highwater cluster reassign orders --cancel")]
pub(in crate::cli) struct ReassignArgs {
    /// The topics whose replicas you want to move
    #[arg(value_name = "TOPIC", required_unless_present_any = ["file", "internal", "list", "cancel", "unthrottle"])]
    topics: Vec<String>,
    /// Add replicas to the internal topics until they reach their configured replication factor. Use this after
    /// adding nodes to a cluster
    #[arg(long, conflicts_with_all = ["topics", "partition", "to", "replication_factor", "file", "list", "cancel", "unthrottle"])]
    internal: bool,
    /// Reassign only this partition; may be repeated
    #[arg(long, value_name = "N")]
    partition: Vec<i32>,
    /// Place the replicas on these brokers. The default is all active brokers, except those drained with
    /// `highwater cluster drain`
    #[arg(long, value_name = "NODES", value_delimiter = ',', conflicts_with = "file")]
    to: Vec<i32>,
    /// The number of replicas per partition [default: unchanged]
    #[arg(long, value_name = "N", conflicts_with = "file")]
    replication_factor: Option<usize>,
    /// Read the exact assignment from this file, in the JSON format of kafka-reassign-partitions
    #[arg(long, value_name = "FILE", conflicts_with = "topics")]
    file: Option<PathBuf>,
    /// Show the reassignments in progress
    #[arg(long, conflicts_with_all = ["topics", "file", "to", "replication_factor", "cancel"])]
    list: bool,
    /// Cancel the reassignments of the given topics, and remove the rate limit set by --throttle. If you name no topic,
    /// the command cancels all reassignments
    #[arg(long, conflicts_with_all = ["file", "to", "replication_factor"])]
    cancel: bool,
    /// Limit the traffic for moving replicas: each broker sends and receives at most this many bytes per second
    #[arg(long, value_name = "BYTES", conflicts_with_all = ["list", "cancel"])]
    throttle: Option<u64>,
    /// Remove the rate limit set by --throttle, so that the given topics' reassignments continue at full speed. If you
    /// name no topic, the command removes the limit from all topics
    #[arg(long, conflicts_with_all = ["file", "to", "replication_factor", "list", "cancel", "throttle"])]
    unthrottle: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    /// Start moving the replicas, and exit without waiting for the moves to finish
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Moves {
    moves: Vec<MoveRow>,
    dry_run: bool,
    /// Whether all moves have completed.
    done: bool,
}

#[derive(Serialize)]
struct Unthrottled {
    throttled: bool,
}

#[derive(Serialize)]
pub(super) struct MoveRow {
    topic: String,
    partition: i32,
    pub(super) from: Vec<i32>,
    pub(super) to: Vec<i32>,
}

impl MoveRow {
    pub(super) fn of(planned: &Move, placement: &Placement) -> Self {
        let from = placement.origin(planned);
        Self { topic: planned.topic.clone(), partition: planned.index, from, to: planned.replicas.clone() }
    }
}

/// The options for executing moves.
#[derive(Clone, Copy, Debug)]
pub(super) struct MoveOptions {
    /// The rate limit of each broker, in bytes per second.
    pub(super) throttle: Option<u64>,
    pub(super) no_wait: bool,
}

#[derive(Serialize)]
struct OngoingMoves {
    moves: Vec<OngoingMove>,
}

/// Starts, lists, cancels or unthrottles reassignments.
pub(super) fn run(args: &ReassignArgs, output: Output) -> Result<(), CliError> {
    if args.list {
        let found = args.connect.run(|client| async move {
            state::check_fresh(&client, "which replicas move").await?;
            Ok(OngoingMoves { moves: moving::list_ongoing(&client).await? })
        })?;
        return output.print(&found, format_ongoing);
    }
    if args.cancel {
        let cancelled = args.connect.run(|client| async move { cancel(&client, args).await })?;
        let verb = if args.dry_run.is_set() { "would be cancelled" } else { "cancelled" };
        return output.print_change(args.dry_run.mode(), &OngoingMoves { moves: cancelled }, |cancelled| {
            format!("{} {verb}\n", count(cancelled.moves.len() as u64, "move", "moves"))
        });
    }
    if args.unthrottle {
        return unthrottle(args, output);
    }
    let moves = args.connect.run(|client| async move { reassign(&client, args).await })?;
    output.print(&moves, human)
}

impl ReassignArgs {
    /// Whether the arguments select this partition. An empty list of topics or partitions selects all.
    fn selects(&self, topic: &str, index: i32) -> bool {
        (self.topics.is_empty() || self.topics.iter().any(|name| name == topic))
            && (self.partition.is_empty() || self.partition.contains(&index))
    }

    /// Fails if a named topic or partition selects nothing, so that a typing error does not count as a success.
    fn check_selection(&self, all: &[Partition]) -> Result<(), CliError> {
        if let Some(name) = self.topics.iter().find(|name| all.iter().all(|p| p.topic != **name)) {
            return Err(CliError::no_topic(name));
        }
        let exists = |index| all.iter().any(|p| p.index == index && self.selects(&p.topic, index));
        match self.partition.iter().find(|index| !exists(**index)) {
            Some(index) => Err(CliError::usage(format!(
                "no selected topic has a partition {index}; `highwater topic describe TOPIC` lists the partitions"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the partitions that the arguments select.
    async fn named(&self, client: &Client) -> Result<Vec<PartitionName>, CliError> {
        let all = state::partitions(client).await?;
        self.check_selection(&all)?;
        Ok(all.iter().filter(|p| self.selects(&p.topic, p.index)).map(Partition::name).collect())
    }
}

async fn reassign(client: &Client, args: &ReassignArgs) -> Result<Moves, CliError> {
    let mut placement = Placement::read(client).await?;
    let (moves, named) = match &args.file {
        Some(path) => {
            let moves = plan::read(path)?;
            check(client, path, &moves, &placement).await?;
            let named = moves.iter().map(Move::name).collect();
            (moves, named)
        }
        None if args.internal => internal::plan(client, &placement).await?,
        None => plan_moves(client, args, &mut placement).await?,
    };
    let rows = moves.iter().map(|planned| MoveRow::of(planned, &placement)).collect();
    let options = MoveOptions { throttle: args.throttle, no_wait: args.no_wait };
    if args.dry_run.is_set() {
        moving::check_no_empty_leader(client, &placement, &moves).await?;
        if !moves.is_empty() {
            permissions::check_alter_cluster(client).await?;
        }
    }
    let done = !args.dry_run.is_set() && execute(client, options, &placement, &moves, &named).await?;
    Ok(Moves { moves: rows, dry_run: args.dry_run.is_set(), done })
}

/// Executes `moves`, and returns whether there were any and all have completed. `named` holds all selected partitions,
/// because an earlier run may have left a throttle on those that no longer need to move.
pub(super) async fn execute(
    client: &Client,
    options: MoveOptions,
    placement: &Placement,
    moves: &[Move],
    named: &[PartitionName],
) -> Result<bool, CliError> {
    moving::check_no_empty_leader(client, placement, moves).await?;
    let rates = match options.throttle {
        Some(bytes_per_second) if !moves.is_empty() => {
            permissions::check_alter_cluster(client).await?;
            let moves: Vec<_> = moves.iter().map(|planned| (placement.origin(planned), planned)).collect();
            throttle::limit(client, &moves, bytes_per_second).await?
        }
        _ => Rates::default(),
    };
    let submission = moving::execute(client, moves).await;
    let has_started = submission.is_ok() && !moves.is_empty();
    if has_started {
        warn_about_leaderless(placement, moves);
    }
    if has_started && (options.no_wait || !moving::wait(client, moves).await) {
        if options.throttle.is_some() {
            note("the throttle stays in force; `highwater cluster reassign --unthrottle` lifts it");
        }
        return Ok(false);
    }
    // Without --throttle, this command owns a throttle only if it has taken over an ongoing reassignment.
    let has_taken_over = named.iter().any(|topic_partition| placement.is_moving(topic_partition));
    if options.throttle.is_some() {
        throttle::lift(client, named, &rates).await?;
    } else if has_taken_over {
        lift_if_any(client, named).await;
    }
    submission?;
    if has_started {
        moving::check_arrived(client, moves).await?;
        // The controller would elect the preferred leaders by itself, but later.
        leaders::elect(client, Some(moves)).await?;
    }
    Ok(has_started)
}

/// Warns about moves of leaderless partitions, which have no source to copy from and so make no progress.
fn warn_about_leaderless(placement: &Placement, moves: &[Move]) {
    let leaderless = placement.leaderless();
    if let Some(Move { topic, .. }) = moves.iter().find(|planned| leaderless.contains(&planned.name())) {
        note(format!(
            "partitions without a leader move only once they have one: start a node that had all records, or see \
             `highwater cluster elect {topic} --unclean`"
        ));
    }
}

/// Removes any throttle that an earlier command has left. A failure is only a note, because a user who may move
/// replicas may lack the permission to read settings.
pub(super) async fn lift_if_any(client: &Client, partitions: &[PartitionName]) {
    if let Err(error) = throttle::lift(client, partitions, &Rates::default()).await {
        note(error.context("if these moves were throttled"));
    }
}

async fn cancel(client: &Client, args: &ReassignArgs) -> Result<Vec<OngoingMove>, CliError> {
    let named = args.named(client).await?;
    let mut moves = moving::list_ongoing(client).await?;
    moves.retain(|moving| args.selects(&moving.topic, moving.partition));
    if args.dry_run.is_set() {
        if !moves.is_empty() {
            permissions::check_alter_cluster(client).await?;
        }
        return Ok(moves);
    }
    let cancelled = moving::cancel(client, &moves).await;
    // Include partitions that are not moving: an earlier run may have been interrupted between these two steps.
    lift_if_any(client, &named).await;
    cancelled.map(|()| moves)
}

fn unthrottle(args: &ReassignArgs, output: Output) -> Result<(), CliError> {
    let mode = args.dry_run.mode();
    args.connect.run(|client| async move {
        throttle::lift_now(&client, &args.named(&client).await?, args.partition.is_empty(), mode).await
    })?;
    let is_all = args.topics.is_empty() && args.partition.is_empty();
    let which = if is_all { "no move" } else { "no move of these partitions" };
    let verb = mode.wording("is", "would be");
    output.print_change(mode, &Unthrottled { throttled: false }, |_| {
        format!("{which} {verb} throttled any more\n")
    })
}

/// Returns the planned moves, and all selected partitions.
async fn plan_moves(
    client: &Client,
    args: &ReassignArgs,
    placement: &mut Placement,
) -> Result<(Vec<Move>, Vec<PartitionName>), CliError> {
    args.check_selection(&placement.partitions)?;
    let to = if args.to.is_empty() { usable(client).await? } else { racks_of(client, &args.to).await? };
    let is_chosen = |partition: &Partition| args.selects(&partition.topic, partition.index);
    placement.keep_within(&to, is_chosen);
    let chosen: Vec<_> = placement.partitions.iter().filter(|p| is_chosen(p)).cloned().collect();
    let moves = spread_over(&placement.partitions, &chosen, &to, args.replication_factor)?;
    Ok((placement.with_ongoing(moves, &chosen), chosen.iter().map(Partition::name).collect()))
}

/// Returns the racks of the brokers `ids`, even of those that are drained or down. An unknown broker has no rack, and
/// the controller rejects it.
async fn racks_of(client: &Client, ids: &[i32]) -> Result<BrokerRacks, CliError> {
    let brokers = state::brokers(client).await?.brokers;
    let rack = |id: i32| brokers.iter().find(|broker| broker.broker_id == id)?.rack.clone();
    Ok(ids.iter().map(|id| (*id, rack(*id))).collect())
}

/// The brokers that may get replicas: those that are active and not drained.
pub(super) async fn usable(client: &Client) -> Result<BrokerRacks, CliError> {
    let brokers = state::brokers(client).await?.brokers;
    let active: Vec<_> = brokers.iter().filter(|b| !b.is_fenced).map(|b| b.broker_id).collect();
    let drained = state::drained(client, &active).await;
    let is_usable = |id: &i32| active.contains(id) && !drained.contains(id);
    let usable = brokers.into_iter().filter(|broker| is_usable(&broker.broker_id));
    Ok(usable.map(|broker| (broker.broker_id, broker.rack)).collect())
}

/// Calls [`spread`], and converts its error.
pub(super) fn spread_over(
    all: &[Partition],
    chosen: &[Partition],
    to: &BrokerRacks,
    factor: Option<usize>,
) -> Result<Vec<Move>, CliError> {
    spread(all, chosen, to, factor, AssignmentGoal::Spread).map_err(too_few)
}

/// Returns the error for a plan that needs more brokers.
pub(super) fn too_few(few: TooFewBrokers) -> CliError {
    CliError::new(format!(
        "{} cannot be on {}: add, start or undrain brokers, or lower the replication factor first, with \
         `highwater cluster reassign TOPIC --replication-factor N`",
        count(few.replicas as u64, "replica", "replicas"),
        count(few.brokers as u64, "broker", "brokers")
    ))
}

/// Refuses a plan with unknown partitions or brokers, before anything moves.
async fn check(client: &Client, path: &Path, moves: &[Move], placement: &Placement) -> Result<(), CliError> {
    let brokers = state::brokers(client).await?.brokers;
    let wrong = |reason: String| Err(CliError::usage(format!("{}: {reason}", path.display())));
    for Move { topic, index, replicas } in moves {
        if placement.target(topic, *index).is_none() {
            return wrong(format!("there is no partition {index} of topic '{topic}'"));
        }
        if let Some(id) = replicas.iter().find(|id| !brokers.iter().any(|broker| broker.broker_id == **id)) {
            return wrong(format!("{topic}-{index}: there is no broker {id}"));
        }
    }
    Ok(())
}

fn human(moves: &Moves) -> String {
    if moves.moves.is_empty() {
        return "everything is where it should be\n".to_owned();
    }
    // A plan file may also list partitions that do not move.
    let moving = moves.moves.iter().filter(|row| row.from != row.to).count();
    let many = count(moving as u64, "partition", "partitions");
    let end = match (moves.dry_run, moves.done) {
        (true, _) => format!("{many} would move\n"),
        (false, true) => format!("{many} moved\n"),
        (false, false) => format!("{many} on the move; `highwater cluster reassign --list` shows how far\n"),
    };
    moves_table(&moves.moves) + &end
}

pub(super) fn moves_table(moves: &[MoveRow]) -> String {
    let mut table = table(["TOPIC", "PARTITION", "FROM", "TO"]);
    align_right(&mut table, &[1]);
    for row in moves {
        table.add_row([row.topic.clone(), row.partition.to_string(), ids(&row.from), ids(&row.to)]);
    }
    text(&table)
}

fn format_ongoing(found: &OngoingMoves) -> String {
    if found.moves.is_empty() {
        return "nothing is on the move\n".to_owned();
    }
    let mut table = table(["TOPIC", "PARTITION", "REPLICAS", "ADDING", "REMOVING"]);
    align_right(&mut table, &[1]);
    for moving in &found.moves {
        table.add_row([
            moving.topic.clone(),
            moving.partition.to_string(),
            ids(&moving.replicas),
            ids(&moving.adding),
            ids(&moving.removing),
        ]);
    }
    text(&table)
}
