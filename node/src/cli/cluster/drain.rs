//! `highwater cluster drain`, `undrain` and `decommission`

use super::moving::{self, Placement};
use super::quorum::{self, Quorum};
use super::spread::{self, Move};
use super::state::{self, DRAINED, Partition, accept, until_none_left};
use super::voters::{alter_membership, voter_ids};
use super::{NodeArg, hidden, leaders, reassign, safe_stop, strays, upheld_settings, voters};
use clap::Args;
use highwater_client::ClientError;
use highwater_command_support::Output;
use highwater_command_support::alter;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{count, note};
use highwater_command_support::waiting::format_name_list;
use highwater_core::health::{FindingKind, NodeFinding, REDUNDANT_RACKS_MIN};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedSet;
use highwater_core::voters::{DescribeDepartures, IsVoteMoving, MembershipAction, VOTERS_MIN};
use highwater_input::datetime::parse_seconds;
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, after_applying, with_note};
use highwater_operations::client::Client;
use highwater_operations::health::HealthReport;
use highwater_operations::offsets::PartitionName;
use highwater_operations::permissions;
use highwater_protocol::messages::UnregisterBrokerRequest;
use serde::Serialize;
use std::time::Duration;

/// How long the controller may take to give a decommissioned node's vote to another node.
const VOTE_HANDOVER_MAX: Duration = Duration::from_secs(30);

/// Flags of `highwater cluster drain`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  highwater cluster under-replicated --wait 600 && highwater cluster drain 2 --strict && ssh node2 systemctl restart highwater \
  && highwater cluster undrain 2 && highwater cluster under-replicated --wait 600

Wait until all replicas are in sync before you restart the next node. Otherwise, partitions may stop accepting \
writes.")]
pub(in crate::cli) struct DrainArgs {
    #[command(flatten)]
    node: NodeArg,
    /// Give up if the broker still leads partitions after this many seconds
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds, default_value_t = 60)]
    wait: u64,
    /// Refuse to drain if stopping the broker would make anything unavailable, if a node reports a problem, if either is
    /// unknown, or if another broker is drained. Without this flag, the command only warns of unavailability
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater cluster undrain`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  highwater cluster undrain 2")]
pub(in crate::cli) struct UndrainArgs {
    #[command(flatten)]
    node: NodeArg,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater cluster decommission`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  highwater cluster decommission 4     moves all replicas off node 4, and makes another node a voter in its place
  ..stop the node..
  highwater cluster decommission 4     unregisters node 4

You can repeat the command at any time: it skips completed steps. To cancel the decommissioning, run `highwater \
cluster undrain`, or `highwater cluster add-voter` for a dedicated controller.")]
pub(in crate::cli) struct DecommissionArgs {
    #[command(flatten)]
    node: NodeArg,
    /// Limit the traffic for moving replicas: each broker sends and receives at most this many bytes per second
    #[arg(long, value_name = "BYTES")]
    throttle: Option<u64>,
    /// Unregister the node even if the other brokers' settings files then make data expire earlier
    #[arg(long)]
    allow_weaker_settings: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Drained {
    node: i32,
    drained: bool,
    /// The number of partitions that the node leads after the command.
    leads: usize,
    /// What would become unavailable if the node stopped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Decommissioned {
    node: i32,
    /// The number of partitions that moved off the node, or would move in a dry run.
    partitions: usize,
    dry_run: bool,
    /// Whether the cluster has forgotten the node.
    unregistered: bool,
    /// Whether the cluster did not know the node even before the command.
    #[serde(skip)]
    was_unknown: bool,
    /// The node's reports of lost records, whose only copies may be on its disk.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    findings: Vec<NodeFinding>,
}

/// Marks the node as drained, and waits until other replicas lead its partitions.
pub(super) fn run_drain(args: &DrainArgs, output: Output) -> Result<(), CliError> {
    let node = args.node.id;
    let mode = args.dry_run.mode();
    let drained = args.connect.run(|client| async move {
        check_known(&client, node).await?;
        let warnings = if args.strict {
            quorum::await_liveness(&client).await;
            safe_stop::check_health(&client, node).await?;
            safe_stop::check_no_other_drained(&client, node).await?;
            Vec::new()
        } else {
            warn_about_loss(&client, node).await
        };
        if mode.is_dry_run() {
            return Ok(Drained { node, drained: true, leads: preview_drain(&client, node).await?, warnings });
        }
        if args.strict {
            drain_and_check(&client, node, safe_stop::check_no_other_drained(&client, node)).await?;
        } else {
            set_drained(&client, node, true).await?;
        }
        hand_over(&client, node, Duration::from_secs(args.wait)).await;
        Ok(Drained { node, drained: true, leads: leads(&client, node).await?, warnings })
    })?;
    output.print_change(mode, &drained, |drained| match drained.leads {
        0 if mode.is_dry_run() => format!("node {node} would be drained, and would lead nothing\n"),
        0 => format!("node {node} is drained: it leads nothing\n"),
        _ => String::new(),
    })?;
    if !drained.warnings.is_empty() {
        note(format!("stopping node {node} now has the risks above; --strict refuses to drain in that case"));
    }
    match drained.leads {
        0 => Ok(()),
        left if mode.is_dry_run() => Err(CliError::new(format!(
            "node {node} would still lead {}: no other replica is both in sync and not drained; \
             `highwater topic describe` and `highwater cluster nodes` show the cause",
            count(left as u64, "partition", "partitions")
        ))),
        left => Err(CliError::new(format!(
            "node {node} still leads {}: no other replica is both in sync and not drained; \
             `highwater topic describe` and `highwater cluster nodes` show the cause. The node stays drained until \
             `highwater cluster undrain {node}`; if you stop it, those partitions may go offline",
            count(left as u64, "partition", "partitions")
        ))),
    }
}

/// Counts the visible partitions that no other replica could take over from `node`.
async fn preview_drain(client: &Client, node: i32) -> Result<usize, CliError> {
    check_configurable(client, node).await?;
    let brokers = Vec::from_iter(client.brokers().into_keys().map(|id| id.0));
    let drained = state::drained(client, &brokers).await;
    let can_take_over = |id: &i32| *id != node && !drained.contains(id);
    let mut partitions = state::partitions(client).await?;
    partitions.retain(|partition| partition.leader == Some(node) && !partition.isr.iter().any(can_take_over));
    Ok(partitions.len())
}

/// Fails if the controller would refuse to change whether `node` is drained.
async fn check_configurable(client: &Client, node: i32) -> Result<(), CliError> {
    let what = format!("the settings of node {node} cannot be changed");
    let resource = alter::resource(alter::BROKER, node.to_string(), vec![alter::set(DRAINED, "true")]);
    let responses = alter::alter(client, &what, vec![resource], true).await?;
    responses.into_iter().try_for_each(|response| accept(&what, response.error_code, response.error_message))
}

/// Clears the drained mark, and elects the preferred leaders.
pub(super) fn run_undrain(args: &UndrainArgs, output: Output) -> Result<(), CliError> {
    let node = args.node.id;
    let mode = args.dry_run.mode();
    let drained = args.connect.run(|client| async move {
        check_known(&client, node).await?;
        permissions::check_alter_cluster(&client).await?;
        // A stopped node does not respond, and may well be drained.
        if state::setting_with_timeout(&client, node, DRAINED).await.as_deref() == Some("false") {
            note(format!("node {node} was not drained; `highwater cluster nodes` shows the nodes that are"));
        }
        if mode.is_dry_run() {
            check_configurable(&client, node).await?;
            let mut partitions = state::partitions(&client).await?;
            partitions.retain(|partition| partition.leader_after_preferred_election() == Some(node));
            return Ok(Drained { node, drained: false, leads: partitions.len(), warnings: Vec::new() });
        }
        set_drained(&client, node, false).await?;
        let incomplete = |error| after_applying(error, [format!("node {node} is no longer drained")]);
        alter_membership(&client, node, MembershipAction::CancelDecommission).await.map_err(incomplete)?;
        // The controller would elect the preferred leaders by itself, but later.
        leaders::elect(&client, None).await.map_err(incomplete)?;
        Ok(Drained { node, drained: false, leads: leads(&client, node).await?, warnings: Vec::new() })
    })?;
    output.print_change(mode, &drained, |drained| {
        let leads = count(drained.leads as u64, "partition", "partitions");
        let outcome = mode.wording("is no longer drained and leads", "would be undrained and lead");
        format!("node {node} {outcome} {leads}\n")
    })
}

/// Moves all replicas off the node, and unregisters the node once it has stopped.
pub(super) fn run_decommission(args: &DecommissionArgs, output: Output) -> Result<(), CliError> {
    let node = args.node.id;
    let done = args.connect.run(|client| async move { decommission(&client, args).await })?;
    output.print(&done, |done| {
        let partitions = count(done.partitions as u64, "partition", "partitions");
        match (done.dry_run, done.unregistered) {
            (true, _) => format!("{partitions} would move away from node {node}\n"),
            (false, true) if done.was_unknown => "nothing was changed\n".to_owned(),
            (false, true) => format!("node {node} is forgotten\n"),
            (false, false) if !done.findings.is_empty() => {
                let describe = |finding: &NodeFinding| format!("node {node}: {}\n  {}\n", finding.problem, finding.remedy);
                format!(
                    "{}{partitions} moved; save those records before you discard the disk of node {node}. Then stop it, \
                     and repeat this command to forget it\n",
                    String::from_iter(done.findings.iter().map(describe))
                )
            }
            (false, false) => format!(
                "{partitions} moved; node {node} holds nothing any more: stop it, and repeat this command to forget it\n"
            ),
        }
    })
}

/// Plans to move the partitions `assigned` off `node`. Other drained nodes keep their replicas, and get no new ones.
async fn plan_evacuation(
    client: &Client,
    node: i32,
    placement: &mut Placement,
    assigned: &SortedSet<PartitionName>,
) -> Result<Vec<Move>, CliError> {
    let others = state::brokers(client).await?.brokers.into_iter();
    let others = others.filter(|broker| !broker.is_fenced && broker.broker_id != node);
    let brokers: spread::BrokerRacks = others.map(|broker| (broker.broker_id, broker.rack)).collect();
    let drained = Vec::from_iter(state::drained(client, &Vec::from_iter(brokers.keys().copied())).await);
    let mut targets = brokers.clone();
    targets.retain(|id, _| !drained.contains(id));
    placement.keep_within(&targets, |partition| assigned.contains(&partition.name()));
    let all = &placement.partitions;
    let evacuated: Vec<_> =
        all.iter().filter(|partition| assigned.contains(&partition.name())).cloned().collect();
    let moves = spread::evacuate(all, &evacuated, &brokers, &drained).map_err(|few| {
        let affected = evacuated.iter().filter(|partition| partition.replicas.len() >= few.replicas);
        let topics = Vec::from_iter(SortedSet::from_iter(affected.map(|partition| &partition.topic)));
        with_note(
            reassign::too_few(few),
            format!("topics with that many replicas: {}", format_name_list(&topics)),
        )
    })?;
    let moves = placement.with_ongoing(moves, &evacuated);
    moving::check_no_empty_leader(client, placement, &moves).await?;
    Ok(moves)
}

/// Marks `node` as drained, and then runs `check`. Of two concurrent commands, at least one then sees the other's mark, so
/// they cannot each count on the other's node. Removes its own mark if the check fails.
async fn drain_and_check<T>(
    client: &Client,
    node: i32,
    check: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let was_drained = !state::drained(client, &[node]).await.is_empty();
    set_drained(client, node, true).await?;
    let checked = check.await;
    if checked.is_err() && !was_drained {
        set_drained(client, node, false).await?;
    }
    checked
}

async fn decommission(client: &Client, args: &DecommissionArgs) -> Result<Decommissioned, CliError> {
    let node = args.node.id;
    let dry_run = args.dry_run.is_set();
    let brokers = state::brokers(client).await?.brokers;
    // The controller reports a conflict for a while after it has ended.
    if !brokers.iter().any(|broker| broker.broker_id == node && !broker.is_fenced) {
        check_history_is_shared(client, node).await?;
    }
    let mut placement = Placement::read(client).await?;
    hidden::check_none_on(client, node).await?;
    let assigned = placement.partitions.iter().filter(|partition| placement.is_on(partition, node));
    let assigned: SortedSet<PartitionName> = assigned.map(Partition::name).collect();
    // A stopped broker gives its rack no redundancy.
    let counted = brokers.into_iter().filter(|broker| broker.broker_id == node || !broker.is_fenced);
    let racks: spread::BrokerRacks = counted.map(|broker| (broker.broker_id, broker.rack)).collect();
    let is_broker = racks.contains_key(&node);
    if assigned.is_empty() && !is_broker {
        return decommission_controller(client, node, args.dry_run.mode()).await;
    }
    if !is_broker {
        return Err(unknown_broker(node));
    }
    strays::check_none_on(client, node).await?;
    warn_about_loss(client, node).await;
    if let Some(warning) = last_of_rack_warning(&racks, node) {
        note(warning);
    }
    let moves = plan_evacuation(client, node, &mut placement, &assigned).await?;
    let done = Decommissioned {
        node,
        partitions: moves.len(),
        dry_run,
        unregistered: false,
        was_unknown: false,
        findings: Vec::new(),
    };
    permissions::check_alter_cluster(client).await?;
    let quorum = describe_quorum(client).await?;
    warn_about_vote(client, quorum.as_ref(), node).await?;
    let upheld = upheld_settings::UpheldSettings::read(client, node).await?;
    upheld.warn();
    if dry_run {
        check_configurable(client, node).await?;
        warn_about_leaderless(&placement, &assigned);
        return Ok(done);
    }
    let moves =
        drain_and_check(client, node, plan_evacuation(client, node, &mut placement, &assigned)).await?;
    let done = Decommissioned { partitions: moves.len(), ..done };
    let incomplete = |error| {
        after_applying(error, [format!("node {node} is drained, until `highwater cluster undrain {node}`")])
    };
    alter_membership(client, node, MembershipAction::Decommission).await.map_err(incomplete)?;
    if !moves.is_empty() {
        note(format!(
            "moving {} away from node {node}",
            count(moves.len() as u64, "partition", "partitions")
        ));
        let options = reassign::MoveOptions { throttle: args.throttle, no_wait: false };
        reassign::execute(client, options, &placement, &moves, &Vec::from_iter(assigned))
            .await
            .map_err(incomplete)?;
    }
    retire(client, node, quorum.as_ref()).await.map_err(incomplete)?;
    if !check_known(client, node).await? {
        let findings =
            strays::findings_of(client, node, FindingKind::LostRecords).await.map_err(incomplete)?;
        return Ok(Decommissioned { findings, ..done });
    }
    if !args.allow_weaker_settings {
        upheld.check_no_data_expires().map_err(incomplete)?;
    }
    set_drained(client, node, false).await?;
    unregister(client, node).await?;
    note(format!(
        "node {node} joins the cluster again if it starts, so disable its service. It is stopped, so its disk was not checked. It may have the only copies of records: in directories named \
         *-stray, and in the log of any partition that has had an unclean election since the node stopped. `highwater log \
         dump DIRECTORY` reads them"
    ));
    Ok(Decommissioned { unregistered: true, ..done })
}

/// Names the `assigned` partitions whose moves would wait, because they have no leader to copy from.
fn warn_about_leaderless(placement: &Placement, assigned: &SortedSet<PartitionName>) {
    let leaderless =
        placement.partitions.iter().filter(|it| it.leader.is_none() && assigned.contains(&it.name()));
    let names = Vec::from_iter(leaderless.map(|partition| partition.name().to_string()));
    if !names.is_empty() {
        note(format!(
            "these partitions cannot move until they have a leader: {}\n  start a node that had all their records, or \
             see `highwater cluster elect --all --unclean`",
            format_name_list(&names)
        ));
    }
}

/// Fails if `node` runs with committed metadata that the controller lacks. It then looks like a stopped node, but may
/// have the only copy of acknowledged records.
async fn check_history_is_shared(client: &Client, node: i32) -> Result<(), CliError> {
    let findings = HealthReport::collect(client).await.summary(|_| true).findings;
    let is_conflict = |it: &&NodeFinding| it.node.0 == node && it.kind == FindingKind::HistoryRefused.name();
    match findings.iter().find(is_conflict) {
        Some(NodeFinding { problem, remedy, .. }) => Err(CliError::new(format!(
            "node {node} is not decommissioned: {problem}\n  {remedy}\n  to give up its records, stop it, and repeat \
             this command after 30 seconds"
        ))),
        None => Ok(()),
    }
}

/// Confirms that `node` holds no replicas, and removes its vote. `quorum` is the state before the decommissioning.
async fn retire(client: &Client, node: i32, quorum: Option<&Quorum>) -> Result<(), CliError> {
    // Another command may have cancelled a move, or created a topic before the node was marked.
    let now = state::partitions_of_controller(client).await?;
    if now.iter().any(|partition| partition.replicas.contains(&node)) {
        return Err(CliError::new(format!("node {node} still holds partitions; repeat this command")));
    }
    hidden::check_none_on(client, node).await?;
    if quorum.is_some() {
        await_handover(client, node).await?;
        voters::remove_vote(client, node).await.inspect_err(|_| {
            note(format!(
                "node {node} gets no new replicas unless you run `highwater cluster undrain {node}`"
            ));
        })?;
    }
    if has_vote(quorum, node) {
        report_voters(client).await?;
    }
    Ok(())
}

/// Decommissions a node that is not a broker: a dedicated controller, or a node that is already forgotten.
async fn decommission_controller(
    client: &Client,
    node: i32,
    mode: ChangeMode,
) -> Result<Decommissioned, CliError> {
    let dry_run = mode.is_dry_run();
    permissions::check_alter_cluster(client).await?;

    let quorum = describe_quorum(client).await?;
    let had_vote = has_vote(quorum.as_ref(), node);
    if had_vote {
        warn_about_loss(client, node).await;
        warn_about_vote(client, quorum.as_ref(), node).await?;
    }
    let done = Decommissioned {
        node,
        partitions: 0,
        dry_run,
        unregistered: false,
        was_unknown: false,
        findings: Vec::new(),
    };
    if dry_run && (had_vote || follows_quorum(quorum.as_ref(), node)) {
        return Ok(done);
    }
    let is_marked = !dry_run && alter_membership(client, node, MembershipAction::Decommission).await?;
    if !had_vote && !is_marked {
        note(format!("no node {node} is in the cluster, so nothing is left to do"));
        return Ok(Decommissioned { unregistered: true, was_unknown: true, ..done });
    }
    let incomplete = |error| {
        let mark = format!("node {node} is being decommissioned, until `highwater cluster add-voter {node}`");
        after_applying(error, is_marked.then_some(mark))
    };
    await_handover(client, node).await.map_err(incomplete)?;
    // The operator may have stopped the node a moment ago.
    quorum::await_liveness(client).await;
    // The removal of the vote may cause an election, after which the leader knows no nodes at first.
    let is_running = follows_quorum(describe_quorum(client).await?.as_ref(), node);
    voters::remove_vote(client, node).await.map_err(incomplete)?;
    if had_vote {
        report_voters(client).await?;
    }
    // A running controller would register again.
    if is_running {
        return Ok(done);
    }
    alter_membership(client, node, MembershipAction::Forget).await?;
    Ok(Decommissioned { unregistered: true, ..done })
}

/// Returns `None` for a Kafka cluster with ZooKeeper, which has no quorum.
async fn describe_quorum(client: &Client) -> Result<Option<Quorum>, CliError> {
    match client.retry(|| quorum::query(client)).await {
        Ok(quorum) => Ok(Some(quorum)),
        Err(ClientError::UnsupportedApi(_)) => Ok(None),
        Err(error) => Err(CliError::call("the voters are unknown; repeat this command", &error)),
    }
}

fn has_vote(quorum: Option<&Quorum>, node: i32) -> bool {
    quorum.is_some_and(|quorum| voter_ids(quorum).contains(&node))
}

fn follows_quorum(quorum: Option<&Quorum>, node: i32) -> bool {
    quorum.is_some_and(|quorum| quorum.is_followed_by(node))
}

/// Waits while the controller hands the node's vote over. The node still votes afterwards if it has no successor.
async fn await_handover(client: &Client, node: i32) -> Result<(), CliError> {
    let status = format!("the controller has not yet confirmed who votes without node {node}");
    let pending = || async {
        let outcome = voters::send_operation(client, &IsVoteMoving { node: BrokerId(node) }).await;
        let is_moving = outcome.map_err(|error| CliError::call(&status, &error))? == Some(true);
        Ok(if is_moving { vec![status.clone()] } else { Vec::new() })
    };
    if !until_none_left(client, "vote handed over", VOTE_HANDOVER_MAX, pending).await {
        return Err(CliError::new(format!(
            "{status}: start the voters that `highwater cluster quorum` shows as silent, and repeat this command"
        )));
    }
    Ok(())
}

async fn report_voters(client: &Client) -> Result<(), CliError> {
    let voters = voter_ids(&quorum::describe(client).await?);
    note(format!("the voters are now {}", super::partitions::ids(&voters)));
    voters::warn_if_too_few(&voters);
    Ok(())
}

/// Shows and returns what would stop or be lost if the node stopped now.
async fn warn_about_loss(client: &Client, node: i32) -> Vec<String> {
    let warnings = highwater_operations::health::loss_warnings(client, node).await;
    warnings.iter().for_each(note);
    warnings
}

/// Warns if no other node can take the vote of `node`, and the quorum needs that vote.
async fn warn_about_vote(client: &Client, quorum: Option<&Quorum>, node: i32) -> Result<(), CliError> {
    let Some(quorum) = quorum.filter(|quorum| voter_ids(quorum).contains(&node)) else { return Ok(()) };
    let departures = voters::send_operation(client, &DescribeDepartures).await;
    let departures =
        departures.map_err(|error| CliError::call("the voters' successors are unknown", &error))?;
    // The controller of an older release hands no vote over.
    if departures.is_some_and(|it| !it.voters_without_successor.contains(&BrokerId(node))) {
        return Ok(());
    }
    let absent = quorum.voters_blocking_removal(node);
    let consequence = if !absent.is_empty() {
        format!("it keeps the vote until these voters return: {}", super::partitions::ids(&absent))
    } else if voter_ids(quorum).len() <= VOTERS_MIN {
        "fewer than three voters remain, and the quorum stops if any of them fails".to_owned()
    } else {
        return Ok(());
    };
    note(format!("no other node can take the vote of node {node}, so {consequence}"));
    Ok(())
}

/// Returns a warning if the removal of `node` removes its rack, and leaves too few racks to survive the loss of one.
fn last_of_rack_warning(racks: &spread::BrokerRacks, node: i32) -> Option<String> {
    let rack = racks.get(&node)?.as_deref()?;
    let others = racks.iter().filter(|(id, _)| **id != node);
    let remaining: SortedSet<&str> = others.map(|(_, rack)| rack.as_deref()).collect::<Option<_>>()?;
    (!remaining.contains(&rack) && remaining.len() < REDUNDANT_RACKS_MIN).then(|| {
        format!(
            "node {node} is the last broker of rack {rack}, apart from stopped ones: with only {} left, the failure of one rack can stop \
             the quorum and writes with acks=all\n  Add or start nodes so that three racks remain.",
            count(remaining.len() as u64, "rack", "racks")
        )
    })
}

async fn unregister(client: &Client, node: i32) -> Result<(), CliError> {
    let what = format!("node {node} is not forgotten");
    let failed = |error| CliError::call(&what, &error);
    let request = UnregisterBrokerRequest { broker_id: node };
    let response = client.send_to_controller(&request).await.map_err(failed)?;
    accept(&what, response.error_code, response.error_message)
}

/// Returns whether the broker is fenced. Fails if it is not registered.
async fn check_known(client: &Client, node: i32) -> Result<bool, CliError> {
    let brokers = state::brokers(client).await?.brokers;
    let known = brokers.iter().find(|broker| broker.broker_id == node);
    known.map(|broker| broker.is_fenced).ok_or_else(|| unknown_broker(node))
}

fn unknown_broker(node: i32) -> CliError {
    CliError::new(format!(
        "no broker {node} is registered; `highwater cluster nodes` lists the brokers. A dedicated controller leads no \
         partitions, so you can stop it without draining it, and `highwater cluster add-voter` cancels its decommissioning"
    ))
}

async fn set_drained(client: &Client, node: i32, is_drained: bool) -> Result<(), CliError> {
    let verb = if is_drained { "drained" } else { "undrained" };
    state::set_flag(client, &format!("node {node} cannot be {verb}"), node, DRAINED, is_drained).await
}

async fn leads(client: &Client, node: i32) -> Result<usize, CliError> {
    let partitions = state::partitions(client).await?;
    let visible = partitions.iter().filter(|partition| partition.leader == Some(node)).count();
    Ok(visible + hidden::on_node(client, node).await?.leaders)
}

/// Waits until `node` leads no partition that an in-sync replica on an undrained node could lead.
/// Returns `false` on timeout.
async fn hand_over(client: &Client, node: i32, time_limit: Duration) -> bool {
    let left = || async {
        let partitions = state::partitions(client).await?;
        let drained =
            state::drained(client, &Vec::from_iter(client.brokers().into_keys().map(|id| id.0))).await;
        let can_take_over = |id: &i32| *id != node && !drained.contains(id);
        let movable = partitions.iter().filter(|p| p.leader == Some(node) && p.isr.iter().any(can_take_over));
        let mut pending: Vec<_> =
            movable.map(|p| format!("node {node} still leads {}-{}", p.topic, p.index)).collect();
        if hidden::on_node(client, node).await?.leaders > 0 {
            pending.push(format!("node {node} still leads partitions of topics that you may not describe"));
        }
        Ok(pending)
    };
    until_none_left(client, "leaders handed over", time_limit, left).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_the_third_rack_causes_a_warning() {
        let warns = |racks: &str, node| {
            let racks = (1..).zip(racks.chars().map(|rack| (rack != '-').then(|| rack.to_string())));
            last_of_rack_warning(&racks.collect(), node).is_some()
        };
        assert!(warns("aabc", 3));
        assert!(!warns("aabb", 1));
        assert!(!warns("abcd", 3));
        assert!(!warns("----", 3));
    }
}
