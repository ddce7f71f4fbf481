//! `highwater cluster rebalance-replicas`: spreads the replicas of all topics over the available brokers.

use super::disks::{self, Unavailability};
use super::moving::Placement;
use super::reassign::{self, MoveOptions, MoveRow};
use super::spread::{self, BrokerRacks};
use super::state::{self, Partition};
use super::{internal, leaders};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::ExecuteArgs;
use highwater_command_support::output::{align_right, count, note, table, text};
use highwater_command_support::waiting::format_name_list;
use highwater_core::healing::assignment::TooFewBrokers;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::permissions;
use serde::Serialize;

/// Flags of `highwater cluster rebalance-replicas`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster rebalance-replicas
      shows which replicas would move, and what each node would hold afterwards
  highwater cluster rebalance-replicas --execute --throttle 20000000
      moves the replicas, and limits copying to 20 MB per second on each node

The command also rebalances internal topics. Every partition keeps its replication factor, and its replicas are \
spread across racks where possible. Nodes that are drained, full or down keep their replicas and get no new ones. If \
a node is no longer registered in the cluster, its replicas are recreated on the remaining nodes. If the command is \
interrupted, run it again.")]
#[command(mut_arg("execute", |arg| arg.help("Move the replicas instead of only showing the plan")))]
pub(in crate::cli) struct RebalanceReplicasArgs {
    #[command(flatten)]
    execute: ExecuteArgs,
    /// Limit the traffic for moving replicas: each broker sends and receives at most this many bytes per second
    #[arg(long, value_name = "BYTES")]
    throttle: Option<u64>,
    /// Start moving the replicas, and exit without waiting for the moves to finish
    #[arg(long, requires = "execute")]
    no_wait: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Rebalanced {
    moves: Vec<MoveRow>,
    /// The number of replicas that the moves copy.
    copies: usize,
    nodes: Vec<ReplicaCounts>,
    /// The partitions that the plan skips because they have no leader.
    leaderless: Vec<String>,
    /// The partitions that the plan skips because they have more replicas than there are eligible brokers.
    unplaced: Vec<String>,
    /// The reason for the first of `unplaced`.
    #[serde(skip)]
    shortage: Option<TooFewBrokers>,
    /// False in a dry run.
    executed: bool,
    /// Whether all moves have completed, and no partition was skipped.
    done: bool,
}

/// A node's replica counts before and after the moves.
#[derive(Serialize)]
struct ReplicaCounts {
    id: i32,
    state: NodeState,
    replicas_before: usize,
    replicas_after: usize,
    /// The number of partitions whose preferred leader the node is after the moves.
    preferred_after: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum NodeState {
    Active,
    Drained,
    /// The node's disk is full.
    Full,
    /// The node is registered, and may return.
    Down,
    /// The node has replicas, but is not registered.
    Gone,
}

/// Plans the moves, and runs them with `--execute`.
pub(super) fn run(args: &RebalanceReplicasArgs, output: Output) -> Result<(), CliError> {
    let rebalanced = args.connect.run(|client| async move { rebalance(&client, args).await })?;
    output.print_change(args.execute.mode(), &rebalanced, human)?;
    let placed = rebalanced.shortage.map_or(Ok(()), |shortage| Err(too_few(shortage, &rebalanced.unplaced)));
    if rebalanced.leaderless.is_empty() {
        return placed;
    }
    let reason = format!(
        "without a leader nothing can be copied of {}: start a node that had all records, or see `highwater cluster elect \
         --all --unclean`",
        format_name_list(&rebalanced.leaderless)
    );
    if args.execute.is_set() && placed.is_ok() {
        return Err(CliError::new(reason));
    }
    note(reason);
    placed
}

async fn rebalance(client: &Client, args: &RebalanceReplicasArgs) -> Result<Rebalanced, CliError> {
    state::check_fresh(client, "where replicas are").await?;
    let (broker_racks, states) = nodes(client).await?;
    let mut placement = Placement::read(client).await?;
    placement.keep_within(&broker_racks, |partition| partition.leader.is_some());
    let all = &placement.partitions;
    let (chosen, leaderless): (Vec<_>, Vec<_>) = all.iter().cloned().partition(|p| p.leader.is_some());
    let frozen: Vec<i32> =
        broker_racks.keys().copied().filter(|id| states[id] != NodeState::Active).collect();
    let plan = spread::rebalance(all, &chosen, &broker_racks, &frozen);
    let shortage = plan.unplaced.first().map(|(_, shortage)| *shortage);
    let unplaced = plan.unplaced.iter().map(|(partition, _)| partition.to_string()).collect();
    let moves = placement.with_ongoing(plan.moves, &chosen);
    let rows: Vec<MoveRow> = moves.iter().map(|planned| MoveRow::of(planned, &placement)).collect();

    let targets: SortedMap<_, _> = moves.iter().map(|planned| planned.name()).zip(&rows).collect();
    let before_and_after = all.iter().map(|partition| match targets.get(&partition.name()) {
        Some(moved) => (&moved.from[..], &moved.to[..]),
        None => (&partition.replicas[..], &partition.replicas[..]),
    });
    let nodes = shares(&states, before_and_after);
    let copies = rows.iter().map(|moved| moved.to.iter().filter(|id| !moved.from.contains(id)).count()).sum();

    if !args.execute.is_set() && !moves.is_empty() {
        permissions::check_alter_cluster(client).await?;
    }
    let mut has_arrived = moves.is_empty();
    if args.execute.is_set() {
        let named: Vec<_> = chosen.iter().map(Partition::name).collect();
        let options = MoveOptions { throttle: args.throttle, no_wait: args.no_wait };
        has_arrived |= reassign::execute(client, options, &placement, &moves, &named).await?;
        if has_arrived {
            // An earlier run may have ended after its moves, and before these two steps.
            reassign::lift_if_any(client, &named).await;
            leaders::elect(client, None).await?;
        }
    }
    internal::remind(client).await;
    let done = has_arrived && leaderless.is_empty() && shortage.is_none();
    let leaderless = leaderless.iter().map(|partition| partition.name().to_string()).collect();
    Ok(Rebalanced {
        moves: rows,
        copies,
        nodes,
        leaderless,
        unplaced,
        shortage,
        executed: args.execute.is_set(),
        done,
    })
}

/// Returns the rack and the state of each registered broker.
async fn nodes(client: &Client) -> Result<(BrokerRacks, SortedMap<i32, NodeState>), CliError> {
    let usable = reassign::usable(client).await?;
    let mut broker_racks = BrokerRacks::new();
    let mut states = SortedMap::new();
    let brokers = state::brokers(client).await?.brokers;
    let unfenced = brokers.iter().filter(|broker| !broker.is_fenced);
    let unfit = disks::unfit(client, unfenced.map(|broker| broker.broker_id)).await;
    for broker in brokers {
        let state = match unfit.get(&broker.broker_id) {
            _ if broker.is_fenced => NodeState::Down,
            Some(Unavailability::Silent) => NodeState::Down,
            Some(Unavailability::Full) => NodeState::Full,
            None if usable.contains_key(&broker.broker_id) => NodeState::Active,
            None => NodeState::Drained,
        };
        states.insert(broker.broker_id, state);
        broker_racks.insert(broker.broker_id, broker.rack);
    }
    Ok((broker_racks, states))
}

fn too_few(few: TooFewBrokers, partitions: &[String]) -> CliError {
    CliError::new(format!(
        "{}\n  the plan skips {}; `highwater cluster reassign TOPIC --replication-factor {}` lowers it",
        reassign::too_few(few),
        format_name_list(partitions),
        few.brokers
    ))
}

fn shares<'a>(
    states: &SortedMap<i32, NodeState>,
    before_and_after: impl Iterator<Item = (&'a [i32], &'a [i32])>,
) -> Vec<ReplicaCounts> {
    let empty =
        |id, state| ReplicaCounts { id, state, replicas_before: 0, replicas_after: 0, preferred_after: 0 };
    let mut shares: SortedMap<i32, ReplicaCounts> =
        states.iter().map(|(id, state)| (*id, empty(*id, *state))).collect();
    for (before, after) in before_and_after {
        for id in before {
            shares.entry(*id).or_insert(empty(*id, NodeState::Gone)).replicas_before += 1;
        }
        for (at, id) in after.iter().enumerate() {
            let share = shares.entry(*id).or_insert(empty(*id, NodeState::Gone));
            share.replicas_after += 1;
            share.preferred_after += usize::from(at == 0);
        }
    }
    shares.into_iter().map(|(_, share)| share).collect()
}

fn human(rebalanced: &Rebalanced) -> String {
    let mut nodes = table(["NODE", "REPLICAS", "AFTERWARDS", "FIRST OF"]);
    align_right(&mut nodes, &[0, 1, 2, 3]);
    for share in &rebalanced.nodes {
        let counts =
            [share.replicas_before, share.replicas_after, share.preferred_after].map(|n| n.to_string());
        let [before, after, preferred] = counts;
        nodes.add_row([share.id.to_string(), before, after, preferred]);
    }
    let remarks: String = rebalanced.nodes.iter().filter_map(remark).collect();
    if rebalanced.moves.is_empty() {
        let verdict = if rebalanced.unplaced.is_empty() { "nothing has to move" } else { "nothing can move" };
        return format!("{}{remarks}{verdict}\n", text(&nodes));
    }
    let partitions = count(rebalanced.moves.len() as u64, "partition", "partitions");
    let copies = count(rebalanced.copies as u64, "copy", "copies");
    let end = match (rebalanced.executed, rebalanced.done) {
        (false, _) => format!("{partitions} would move, with {copies}; --execute moves them"),
        (true, true) => format!("{partitions} moved, with {copies}"),
        (true, false) => {
            format!("{partitions} were told to move; `highwater cluster reassign --list` shows what is left")
        }
    };
    format!("{}\n{}{remarks}{end}\n", reassign::moves_table(&rebalanced.moves), text(&nodes))
}

fn remark(ReplicaCounts { id, state, .. }: &ReplicaCounts) -> Option<String> {
    let remark = match state {
        NodeState::Active => return None,
        NodeState::Drained => {
            format!("is drained, and is left out; `highwater cluster undrain {id}` ends that")
        }
        NodeState::Full => "has a full disk, and is left out: make room there".to_owned(),
        NodeState::Down => format!(
            "is down, and is left out: start it, or if it is gone for good, `highwater cluster decommission {id}` moves its \
             replicas"
        ),
        NodeState::Gone => "is no longer in the cluster: its replicas are recreated on the others".to_owned(),
    };
    Some(format!("node {id} {remark}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::random::SplitMix64;

    fn partition(topic: &str, index: i32, replicas: Vec<i32>) -> Partition {
        Partition {
            topic: topic.to_owned(),
            index,
            leader: Some(replicas[0]),
            isr: replicas.clone(),
            replicas,
        }
    }

    fn rebalanced(all: &[Partition], broker_racks: &BrokerRacks, frozen: &[i32]) -> Vec<Partition> {
        let mut after = all.to_vec();
        for moved in spread::rebalance(all, all, broker_racks, frozen).moves {
            let topic_partition = moved.name();
            after.iter_mut().find(|partition| partition.name() == topic_partition).unwrap().replicas =
                moved.replicas;
        }
        after
    }

    fn replica_count(all: &[Partition], id: i32) -> usize {
        all.iter().filter(|partition| partition.replicas.contains(&id)).count()
    }

    #[test]
    fn many_small_topics_fill_a_new_node_and_nothing_else_is_copied() {
        let all: Vec<_> = (0..8).map(|n| partition(&format!("t{n}"), 0, vec![1, 2, 3])).collect();
        let after = rebalanced(&all, &(1..=4).map(|id| (id, None)).collect(), &[]);
        assert_eq!([1, 2, 3, 4].map(|id| replica_count(&after, id)), [6; 4]);
        assert_eq!([1, 2, 3, 4].map(|id| after.iter().filter(|p| p.replicas[0] == id).count()), [2; 4]);
    }

    #[test]
    fn a_partition_with_too_few_brokers_does_not_stop_the_others() {
        let all = [partition("wide", 0, vec![1, 2, 3]), partition("narrow", 0, vec![1, 3])];
        let plan = spread::rebalance(&all, &all, &(1..=2).map(|id| (id, None)).collect(), &[]);
        assert_eq!(plan.unplaced, [(all[0].name(), TooFewBrokers { replicas: 3, brokers: 2 })]);
        assert_eq!(plan.moves, [spread::Move { topic: "narrow".to_owned(), index: 0, replicas: vec![2, 1] }]);
    }

    #[test]
    fn any_cluster_ends_with_racks_apart_and_a_second_run_moves_nothing() {
        // 7 is gone, and 6 is drained.
        let broker_racks: BrokerRacks = (1..=6).map(|id| (id, Some(format!("rack {}", id % 3)))).collect();
        for seed in 0..200 {
            let mut random = SplitMix64::new(seed);
            let mut all = Vec::new();
            for topic in ["a", "b", "c", "d", "e"] {
                let factor = 1 + (random.next_u64() % 3) as usize;
                for index in 0..=(random.next_u64() % 8) as i32 {
                    let mut replicas = vec![1, 2, 4, 6, 7];
                    replicas.sort_by_cached_key(|_| random.next_u64());
                    replicas.truncate(factor);
                    all.push(partition(topic, index, replicas));
                }
            }
            let after = rebalanced(&all, &broker_racks, &[6]);
            for (before, after) in all.iter().zip(&after) {
                let racks: SortedMap<_, _> =
                    after.replicas.iter().map(|id| (&broker_racks[id], ())).collect();
                assert_eq!(racks.len(), before.replicas.len(), "seed {seed}: {after:?}");
                assert_eq!(
                    after.replicas.contains(&6),
                    before.replicas.contains(&6),
                    "seed {seed}: {after:?}"
                );
            }
            assert_eq!(rebalanced(&after, &broker_racks, &[6]), after, "seed {seed}");
        }
    }
}
