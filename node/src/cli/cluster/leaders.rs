//! `highwater cluster leaders` and `rebalance-leaders`

use super::moving::{self, Placement};
use super::spread::Move;
use super::state::{self, Partition};
use super::{elect, reassign};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{align_right, count, table, text};
use highwater_core::healing::leaders::{self, LeaderChoice};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::change::after_applying;
use highwater_operations::client::Client;
use highwater_operations::permissions;
use serde::Serialize;

/// Flags of `highwater cluster leaders`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster leaders
  highwater cluster leaders --json | jq '.brokers[] | {id, leads, preferred}'")]
pub(in crate::cli) struct LeadersArgs {
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater cluster rebalance-leaders`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster rebalance-leaders
      evens out leadership without copying any records; use this after adding or restarting nodes
  highwater cluster rebalance-leaders --keep-order
      only elects each partition's preferred (first) replica, which the cluster also does periodically

If a broker leads too many partitions, the command picks another in-sync replica as the preferred leader for some of \
those partitions. To spread the replicas themselves, use `highwater cluster reassign`.")]
pub(in crate::cli) struct RebalanceArgs {
    /// Only elect each partition's preferred leader (its first replica); do not reorder the replicas to balance
    /// leadership
    #[arg(long)]
    keep_order: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Leaders {
    brokers: Vec<LeaderCounts>,
    /// The number of partitions without a leader.
    leaderless: usize,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct LeaderCounts {
    id: i32,
    leads: usize,
    /// The number of partitions whose preferred leader is this broker.
    preferred: usize,
    /// How many of the `preferred` partitions this broker does not lead.
    elsewhere: usize,
}

#[derive(Serialize)]
pub(super) struct Rebalanced {
    /// The number of partitions whose leader has changed.
    moved: usize,
    /// The number of partitions whose preferred leader has changed.
    reordered: usize,
    failures: Vec<String>,
}

/// Shows how many partitions each broker leads.
pub(super) fn run(args: &LeadersArgs, output: Output) -> Result<(), CliError> {
    let leaders = args.connect.run(|client| async move {
        let brokers = state::brokers(&client).await?;
        let seen = state::check_fresh(&client, "who leads").await?;
        Ok(leaders(brokers.brokers.iter().map(|broker| broker.broker_id), &seen.partitions))
    })?;
    output.print(&leaders, human)
}

fn leaders(ids: impl Iterator<Item = i32>, partitions: &[Partition]) -> Leaders {
    let mut shares: SortedMap<i32, LeaderCounts> =
        ids.map(|id| (id, LeaderCounts { id, ..LeaderCounts::default() })).collect();
    let mut share = |id: i32, change: &dyn Fn(&mut LeaderCounts)| {
        change(shares.entry(id).or_insert(LeaderCounts { id, ..LeaderCounts::default() }));
    };
    for partition in partitions {
        if let Some(leader) = partition.leader {
            share(leader, &|share| share.leads += 1);
        }
        if let Some(first) = partition.replicas.first() {
            let is_elsewhere = partition.leader != Some(*first);
            share(*first, &|share| {
                share.preferred += 1;
                share.elsewhere += usize::from(is_elsewhere);
            });
        }
    }
    let leaderless = partitions.iter().filter(|partition| partition.leader.is_none()).count();
    Leaders { brokers: shares.into_values().collect(), leaderless }
}

fn human(leaders: &Leaders) -> String {
    let mut table = table(["NODE", "LEADS", "PREFERRED", "LED ELSEWHERE"]);
    align_right(&mut table, &[0, 1, 2, 3]);
    for share in &leaders.brokers {
        let counts = [share.leads, share.preferred, share.elsewhere].map(|n| n.to_string());
        table.add_row([vec![share.id.to_string()], counts.to_vec()].concat());
    }
    let mut out = text(&table);
    if leaders.leaderless > 0 {
        let many = count(leaders.leaderless as u64, "partition has", "partitions have");
        out.push_str(&format!("{many} no leader; `highwater cluster under-replicated` names them\n"));
    }
    out
}

/// Spreads the leaders.
pub(super) fn run_rebalance(args: &RebalanceArgs, output: Output) -> Result<(), CliError> {
    let mode = args.dry_run.mode();
    let done = args.connect.run(|client| async move {
        let moves = if args.keep_order { Vec::new() } else { plan_reordering(&client).await? };
        if mode.is_dry_run() {
            return preview(&client, &moves).await;
        }
        if !args.keep_order {
            moving::execute(&client, &moves).await?;
        }
        let applied = (!moves.is_empty()).then_some("the new order of the replicas");
        let elected = elect(&client, None).await.map_err(|error| after_applying(error, applied))?;
        Ok(Rebalanced { reordered: moves.len(), ..elected })
    })?;
    output.print_change(mode, &done, |done| {
        let verb = mode.wording("moved", "would move");
        let mut out = match done.moved {
            0 if done.failures.is_empty() => "the leaders are spread already\n".to_owned(),
            moved => format!("{} {verb} to another broker\n", count(moved as u64, "leader", "leaders")),
        };
        for failure in &done.failures {
            out.push_str(&format!("{failure}\n"));
        }
        out
    })
}

/// Predicts the preferred elections that would follow `moves`.
async fn preview(client: &Client, moves: &[Move]) -> Result<Rebalanced, CliError> {
    permissions::check_alter_cluster(client).await?;
    let brokers = Vec::from_iter(client.brokers().into_keys().map(|id| id.0));
    let drained = Vec::from_iter(state::drained(client, &brokers).await);
    let orders: SortedMap<_, _> = moves.iter().map(|planned| (planned.name(), &planned.replicas)).collect();
    let mut outcome = Rebalanced { moved: 0, reordered: moves.len(), failures: Vec::new() };
    for mut partition in state::partitions(client).await? {
        if let Some(replicas) = orders.get(&partition.name()) {
            partition.replicas.clone_from(replicas);
        }
        if partition.leader != partition.replicas.first().copied() {
            match elect::predict_preferred(&partition, &drained) {
                Ok(_) => outcome.moved += 1,
                Err(error) => outcome.failures.push(error.to_string()),
            }
        }
    }
    Ok(outcome)
}

/// Plans to put other replicas first where brokers lead more than their share.
async fn plan_reordering(client: &Client) -> Result<Vec<Move>, CliError> {
    let placement = Placement::read(client).await?;
    let partitions = &placement.partitions;
    let usable = reassign::usable(client).await?;
    // Reordering the replicas of a moving partition would replace its reassignment.
    let may_lead = |partition: &Partition, id: &i32| {
        usable.contains_key(id) && partition.isr.contains(id) && !placement.is_moving(&partition.name())
    };
    let led =
        partitions.iter().filter(|partition| !partition.replicas.is_empty()).map(|partition| LeaderChoice {
            topic: &partition.topic,
            leader: BrokerId(partition.replicas[0]),
            candidates: partition
                .replicas
                .iter()
                .copied()
                .filter(|id| may_lead(partition, id))
                .map(BrokerId)
                .collect(),
        });
    let mut led: Vec<_> = led.collect();
    leaders::balance(&mut led);
    let with_replicas = partitions.iter().filter(|partition| !partition.replicas.is_empty());
    let changed = with_replicas.zip(&led).filter(|(partition, led)| partition.replicas[0] != led.leader.0);
    let moves: Vec<Move> = changed
        .map(|(partition, led)| {
            let mut replicas = partition.replicas.clone();
            leaders::move_to_front(&mut replicas, &led.leader.0);
            Move { topic: partition.topic.clone(), index: partition.index, replicas }
        })
        .collect();
    Ok(moves)
}

/// Elects the preferred leaders of the given partitions, or of all partitions for `None`.
pub(super) async fn elect(client: &Client, of: Option<&[Move]>) -> Result<Rebalanced, CliError> {
    let mut topics: SortedMap<&str, Vec<i32>> = SortedMap::new();
    for moved in of.unwrap_or_default() {
        topics.entry(&moved.topic).or_default().push(moved.index);
    }
    let outcomes = elect::request_elections(client, elect::Kind::Preferred, of.map(|_| topics)).await?;
    let (moved, failed): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(|(_, outcome)| outcome.is_ok());
    let failures = failed.into_iter().filter_map(|(_, outcome)| Some(outcome.err()?.to_string()));
    Ok(Rebalanced { moved: moved.len(), reordered: 0, failures: failures.collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_without_leaderships_are_counted() {
        let partition = |index, leader, replicas: &[i32]| Partition {
            topic: "t".to_owned(),
            index,
            leader,
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
        };
        let partitions =
            [partition(0, Some(1), &[1, 2]), partition(1, Some(1), &[2, 1]), partition(2, None, &[2, 1])];
        let leaders = leaders([1, 2, 3].into_iter(), &partitions);
        let shares: Vec<_> =
            leaders.brokers.iter().map(|s| (s.id, s.leads, s.preferred, s.elsewhere)).collect();
        assert_eq!(shares, [(1, 2, 1, 0), (2, 0, 2, 2), (3, 0, 0, 0)]);
        assert_eq!(leaders.leaderless, 1);
    }
}
