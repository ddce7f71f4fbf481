//! `highwater cluster elect`: preferred (KIP-183) and unclean (KIP-460) leader elections.

mod preview;

use super::losses;
use super::state::{self, POLL_INTERVAL, Partition, accept};
use super::strays::{FormerReplica, find_former_replicas};
use crate::cli::backup::describe_saved_records;
use clap::{ArgGroup, Args, ValueEnum};
use highwater_client::ClientError;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{align_right, count, note, table, text};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::change::ChangeMode;
use highwater_operations::client::Client;
use highwater_operations::offsets::{PartitionName, Scope};
use highwater_operations::permissions;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsRequestTopicRequest,
    DescribeTopicPartitionsResponsePartition, ElectLeadersRequest, ElectLeadersRequestTopicPartitions,
};
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the controller may take for an election.
const ELECTION_MS_MAX: i32 = 30_000;

/// How often a preferred election is requested again after the connection has failed.
const RESENDS_MAX: usize = 4;

/// How long a new leader may take to appear in the brokers' metadata.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Flags of `highwater cluster elect`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true)))]
#[command(after_help = "Examples:
  highwater cluster elect orders
      makes each partition's first replica the leader, if that replica is in sync; no records are lost
  highwater cluster elect --all
  highwater cluster elect orders:0,2 --unclean
      previews the election. For each partition without a leader, it shows the end offsets of the replicas,
      which replica would become the leader, and which replicas would lose records
  highwater cluster elect orders:0,2 --unclean --execute

A partition without a leader stays offline until one of its last in-sync replicas returns. If you can, start a node \
that holds one of those replicas. If their disks are lost, use --unclean.

An unclean election chooses the running replica with the highest leader epoch, and the other replicas become \
followers. If the epochs are equal, the longest log wins. The new leader may be missing the newest records. Those \
records are lost permanently, even if a node that has them returns later.

A replica with an empty disk can also be elected, so you can bring a partition back online after losing all of its \
disks.

If you combine --unclean with --all, the command refuses to elect a leader for __schemas, the schema registry's topic. \
To elect a leader for that topic, specify it by name.")]
pub(in crate::cli) struct ElectArgs {
    /// The topics to elect leaders for. To select only some partitions, add their numbers, as in `orders:0,2`
    #[arg(value_name = "TOPIC[:N,N]", group = "which", value_parser = Scope::parse)]
    partitions: Vec<Scope>,
    /// Elect leaders for the partitions of all topics
    #[arg(long, group = "which", visible_alias = "all-topic-partitions")]
    all: bool,
    /// In partitions without a leader, elect an out-of-sync replica; this can lose records
    #[arg(long)]
    unclean: bool,
    /// As Kafka's own tool has it
    #[arg(long, value_enum, ignore_case = true, hide = true, conflicts_with = "unclean")]
    election_type: Option<Kind>,
    /// One partition of the only topic, as Kafka's own tool has it
    #[arg(long, value_name = "N", hide = true, conflicts_with = "all", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Carry out an unclean election. Without this flag, --unclean only shows what would be lost
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
    /// Carry out an unclean election even if a former replica has a longer log than the current replicas
    #[arg(long, requires = "execute")]
    ignore_strays: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The type of a leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    /// The first replica, if it is in sync.
    Preferred = 0,
    /// Any running replica, if the partition has no leader.
    Unclean = 1,
}

#[derive(Serialize)]
struct Elections {
    election: Kind,
    /// False in a dry run.
    executed: bool,
    partitions: Vec<Election>,
    /// What the loss means, and which commands come next.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    advice: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Election {
    topic: String,
    partition: i32,
    /// The current leader; `null` if there is none.
    leader: Option<i32>,
    /// The replicas that were last in sync, and had every acknowledged record.
    complete: Vec<i32>,
    /// The running replicas that were last in sync, but may lack records. Only a dry run sets it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unverified: Vec<i32>,
    /// Replicas that run, and could lead.
    candidates: Vec<i32>,
    /// The replica that the election would pick. Only a dry run sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    would_lead: Option<i32>,
    /// The end of each replica's log. Only a dry run sets it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    log_ends: Vec<preview::ReplicaEnd>,
    /// The reason why the leader has not changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Runs or previews the elections.
pub(super) fn run(args: &ElectArgs, output: Output) -> Result<(), CliError> {
    let scopes = args.scopes()?;
    let is_unclean = args.unclean || args.election_type == Some(Kind::Unclean);
    if args.execute && !is_unclean {
        return Err(CliError::usage(
            "--execute is for --unclean: other elections lose nothing, and need no second word",
        ));
    }
    let mode = if is_unclean && !args.execute { ChangeMode::DryRun } else { args.dry_run.mode() };
    let done = args.connect.run(|client| async move {
        if mode.is_dry_run() {
            permissions::check_alter_cluster(&client).await?;
        }
        match is_unclean {
            true => unclean(&client, &scopes, mode, args.ignore_strays).await,
            false => preferred(&client, &scopes, mode).await,
        }
    })?;
    output.print_change(mode, &done, human)?;
    let failed = done.partitions.iter().filter(|partition| partition.error.is_some()).count();
    if failed > 0 {
        let many = count(failed as u64, "partition stays", "partitions stay");
        let is_led = done.partitions.iter().all(|partition| partition.leader.is_some());
        let advice = match is_led || is_unclean {
            true => "",
            false => {
                "\n  `highwater cluster elect TOPIC --unclean` shows what can be done where a partition has no leader"
            }
        };
        return Err(CliError::new(format!("{many} as before{advice}")));
    }
    if !output.is_json() && is_unclean && !done.executed && !done.partitions.is_empty() {
        note(
            "no leader was elected yet: start a node that had all records if you can, or elect with --execute",
        );
        if done
            .partitions
            .iter()
            .any(|partition| partition.complete.is_empty() && partition.unverified.is_empty())
        {
            note(
                "this election compares only the current replicas, and a former one may have a better copy: start replaced nodes, run `highwater cluster \
                 strays`, and see \"Use the log of a former replica\" in docs/lost-metadata.md",
            );
        }
    }
    Ok(())
}

impl ElectArgs {
    /// Returns the selected topics and partitions. An empty list selects all partitions.
    fn scopes(&self) -> Result<Vec<Scope>, CliError> {
        let mut scopes = self.partitions.clone();
        match (self.partition, scopes.as_mut_slice()) {
            (None, _) => {}
            (Some(index), [only]) if only.partitions.is_empty() => only.partitions.push(index),
            (Some(_), _) => return Err(CliError::usage("--partition is for one topic; write TOPIC:0,1")),
        }
        Ok(scopes)
    }
}

/// Returns the partitions that `scopes` select. Fails if a named topic or partition does not exist.
async fn selected_partitions(client: &Client, scopes: &[Scope]) -> Result<Vec<Partition>, CliError> {
    let mut partitions = state::partitions(client).await?;
    for Scope { topic, partitions: indexes } in scopes {
        let has = |index: Option<&i32>| {
            partitions.iter().any(|p| p.topic == *topic && index.is_none_or(|index| p.index == *index))
        };
        if !has(None) {
            return Err(CliError::no_topic(topic));
        }
        if let Some(index) = indexes.iter().find(|index| !has(Some(index))) {
            return Err(CliError::usage(format!("topic {topic} has no partition {index}")));
        }
    }
    let is_of = |partition: &Partition, scope: &Scope| {
        scope.topic == partition.topic
            && (scope.partitions.is_empty() || scope.partitions.contains(&partition.index))
    };
    partitions.retain(|partition| scopes.is_empty() || scopes.iter().any(|scope| is_of(partition, scope)));
    Ok(partitions)
}

async fn preferred(client: &Client, scopes: &[Scope], mode: ChangeMode) -> Result<Elections, CliError> {
    let partitions = selected_partitions(client, scopes).await?;
    let elsewhere = partitions.into_iter().filter(|p| p.leader != p.replicas.first().copied());
    if mode == ChangeMode::Apply {
        return elect(client, Kind::Preferred, elsewhere.collect()).await;
    }
    let running = running(client).await?;
    let drained = Vec::from_iter(state::drained(client, &Vec::from_iter(running.iter().copied())).await);
    let preview = |partition: Partition| {
        let outcome = predict_preferred(&partition, &drained);
        let error = outcome.as_ref().err().map(CliError::to_string);
        Election { would_lead: outcome.ok(), error, ..Election::of(partition, &running) }
    };
    let partitions = elsewhere.map(preview).collect();
    Ok(Elections { election: Kind::Preferred, executed: false, partitions, advice: Vec::new() })
}

/// Returns the new leader that a preferred election would give a partition whose first replica does not lead.
pub(super) fn predict_preferred(partition: &Partition, drained: &[i32]) -> Result<i32, CliError> {
    let elected = partition.leader_after_preferred_election();
    elected.filter(|id| Some(*id) != partition.leader && !drained.contains(id)).ok_or_else(|| {
        CliError::new(format!(
            "{} would stay until its first replica is in sync and not drained",
            partition.name()
        ))
    })
}

async fn unclean(
    client: &Client,
    scopes: &[Scope],
    mode: ChangeMode,
    ignores_strays: bool,
) -> Result<Elections, CliError> {
    let mut partitions = selected_partitions(client, scopes).await?;
    partitions.retain(|partition| partition.leader.is_none());
    let running = running(client).await?;
    let mut advice = advice(&partitions, &running);
    // The count serves only this notice, so its failure must not prevent an election.
    if scopes.is_empty() && !super::hidden::by_node(client).await.is_ok_and(|counts| counts.is_empty()) {
        note("--all skips the topics that you may not describe, whose partitions may have no leader");
    }
    let names = Vec::from_iter(partitions.iter().map(|p| PartitionName::new(&p.topic, p.index)));
    advice.extend(describe_saved_records(client, &names).await);
    let former_replicas = find_former_replicas(client, &partitions).await;
    advice.extend(former_replicas.iter().map(FormerReplica::advice));
    if mode.is_dry_run() {
        add_eligible_replicas(client, &mut partitions).await?;
        let mut partitions: Vec<_> =
            partitions.into_iter().map(|partition| Election::of(partition, &running)).collect();
        advice.extend(preview::add_log_ends(client, &mut partitions).await?);
        return Ok(Elections { election: Kind::Unclean, executed: false, partitions, advice });
    }
    if !ignores_strays && !former_replicas.is_empty() {
        let elections = partitions.iter().map(|partition| Election::of(partition.clone(), &running));
        preview::check_former_replicas(client, elections.collect(), &former_replicas).await?;
    }
    // The controller also refuses to elect in the schemas topic if a request names no topic.
    let (unnamed, named): (Vec<_>, Vec<_>) =
        partitions.into_iter().partition(|partition| scopes.is_empty() && partition.topic == SCHEMAS_TOPIC);
    let mut elections = elect(client, Kind::Unclean, named).await?;
    for partition in unnamed {
        let error = format!(
            "{} stays: its loss must be named, with `highwater cluster elect {SCHEMAS_TOPIC} --unclean --execute`",
            partition.name()
        );
        elections.partitions.push(Election { error: Some(error), ..Election::of(partition, &running) });
    }
    Ok(Elections { advice, ..elections })
}

/// Returns advice for the operator on these leaderless partitions.
fn advice(partitions: &[Partition], running: &SortedSet<i32>) -> Vec<String> {
    let mut advice = Vec::new();
    for of_topic in partitions.chunk_by(|a, b| a.topic == b.topic) {
        let topic = &of_topic[0].topic;
        let is_stranded = |partition: &&Partition| !partition.replicas.iter().any(|id| running.contains(id));
        let stranded: Vec<&Partition> = of_topic.iter().filter(is_stranded).collect();
        if let Some(factor) = stranded.iter().map(|partition| partition.replicas.len()).max() {
            let indexes: Vec<i32> = stranded.iter().map(|partition| partition.index).collect();
            advice.push(losses::recovery_advice(topic, &indexes, factor.min(running.len())));
        }
        advice.extend(losses::consequence(topic));
    }
    advice
}

/// Adds the eligible leader replicas (KIP-966) to each ISR. If no in-sync replica runs, they are the only replicas
/// known to be complete.
async fn add_eligible_replicas(client: &Client, partitions: &mut [Partition]) -> Result<(), CliError> {
    let names: SortedSet<&str> = partitions.iter().map(|partition| &*partition.topic).collect();
    let topic = |name: &&str| DescribeTopicPartitionsRequestTopicRequest { name: (*name).to_owned() };
    let topics: Vec<_> = names.iter().map(topic).collect();
    let mut eligible: SortedMap<(String, i32), Vec<i32>> = SortedMap::new();
    let mut cursor = None;
    while !topics.is_empty() {
        let request = DescribeTopicPartitionsRequest { topics: topics.clone(), cursor, ..Default::default() };
        let response = match client.send(&request).await {
            // An older cluster tracks only the ISR.
            Err(ClientError::UnsupportedApi(_)) => return Ok(()),
            response => {
                response.map_err(|error| CliError::call("the partitions cannot be described", &error))?
            }
        };
        for topic in response.topics {
            let name = topic.name.unwrap_or_default();
            let partitions = topic.partitions.into_iter();
            eligible.extend(partitions.map(|p| ((name.clone(), p.partition_index), complete(p))));
        }
        cursor = response.next_cursor;
        if cursor.is_none() {
            break;
        }
    }
    for partition in partitions {
        if let Some(complete) = eligible.remove(&(partition.topic.clone(), partition.index)) {
            partition.isr = complete;
        }
    }
    Ok(())
}

fn complete(partition: DescribeTopicPartitionsResponsePartition) -> Vec<i32> {
    let eligible = partition.eligible_leader_replicas.unwrap_or_default();
    let complete: SortedSet<i32> = partition.isr_nodes.into_iter().chain(eligible).collect();
    match complete.is_empty() {
        true => partition.last_known_elr.unwrap_or_default(),
        false => complete.into_iter().collect(),
    }
}

/// Requests the elections, and waits until the brokers report the new leaders.
async fn elect(client: &Client, election: Kind, partitions: Vec<Partition>) -> Result<Elections, CliError> {
    let mut topics: SortedMap<&str, Vec<i32>> = SortedMap::new();
    for partition in &partitions {
        topics.entry(&partition.topic).or_default().push(partition.index);
    }
    let results = if topics.is_empty() {
        Vec::new()
    } else {
        request_elections(client, election, Some(topics)).await?
    };
    let failures: SortedMap<PartitionName, String> = results
        .into_iter()
        .filter(|(_, result)| result.is_err())
        .map(|(name, result)| (name, result.expect_err("all others were left out").to_string()))
        .collect();
    let running = running(client).await?;
    let requested = partitions.iter().map(|p| PartitionName::new(&p.topic, p.index));
    let elected: SortedSet<PartitionName> = requested.filter(|name| !failures.contains_key(name)).collect();
    let leaders = leaders(client, &partitions, &elected).await?;
    let partition = |before: Partition| {
        let name = PartitionName::new(&before.topic, before.index);
        let leader = leaders.get(&name).copied().flatten();
        let error = failures.get(&name).cloned();
        Election { leader, error, ..Election::of(before, &running) }
    };
    let partitions = partitions.into_iter().map(partition).collect();
    Ok(Elections { election, executed: true, partitions, advice: Vec::new() })
}

/// Returns each partition's leader once all `elected` partitions have a new one, or after a timeout.
async fn leaders(
    client: &Client,
    before: &[Partition],
    elected: &SortedSet<PartitionName>,
) -> Result<SortedMap<PartitionName, Option<i32>>, CliError> {
    let started_at = Instant::now();
    loop {
        let now = state::partitions(client).await?;
        let now = now.into_iter().map(|p| (PartitionName::new(&p.topic, p.index), p.leader));
        let now: SortedMap<PartitionName, Option<i32>> = now.collect();
        let is_propagated = |before: &Partition| {
            let name = PartitionName::new(&before.topic, before.index);
            !elected.contains(&name) || now.get(&name).is_some_and(|leader| *leader != before.leader)
        };
        if before.iter().all(is_propagated) || started_at.elapsed() > PROPAGATION_TIMEOUT {
            return Ok(now);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the ids of the unfenced brokers.
async fn running(client: &Client) -> Result<SortedSet<i32>, CliError> {
    let brokers = state::brokers(client).await?.brokers;
    Ok(brokers.into_iter().filter(|broker| !broker.is_fenced).map(|broker| broker.broker_id).collect())
}

/// The outcome of one partition's election.
type ElectionResult = (PartitionName, Result<(), CliError>);

/// Requests elections in `topics`, or in all partitions for `None`. The result omits partitions that need no election.
pub(super) async fn request_elections(
    client: &Client,
    kind: Kind,
    topics: Option<SortedMap<&str, Vec<i32>>>,
) -> Result<Vec<ElectionResult>, CliError> {
    let what = "leaders were not elected";
    let named = |(topic, partitions): (&str, Vec<i32>)| ElectLeadersRequestTopicPartitions {
        topic: topic.to_owned(),
        partitions,
    };
    let request = ElectLeadersRequest {
        election_type: kind as i8,
        topic_partitions: topics.map(|topics| topics.into_iter().map(named).collect()),
        timeout_ms: ELECTION_MS_MAX,
    };
    let failed = |error| CliError::call(what, &error);
    let mut response = client.send_to_controller(&request).await;
    // A node closes its connections when it gives up its vote, as in a decommissioning. An election can be repeated.
    for _ in 0..RESENDS_MAX {
        if kind == Kind::Preferred && matches!(response, Err(ClientError::Closed | ClientError::Io(_))) {
            sleep(state::POLL_INTERVAL).await;
            response = client.send_to_controller(&request).await;
        }
    }
    let response = response.map_err(failed)?;
    accept(what, response.error_code, None)?;
    let mut outcomes = Vec::new();
    for topic in response.replica_election_results {
        for partition in topic.partition_result {
            let name = PartitionName::new(&topic.topic, partition.partition_id);
            let outcome = match partition.error_code {
                ErrorCode::None => Ok(()),
                ErrorCode::ElectionNotNeeded => continue,
                code => Err(CliError::refused(format!("{name} stays"), code, partition.error_message)),
            };
            outcomes.push((name, outcome));
        }
    }
    Ok(outcomes)
}

impl Election {
    fn of(partition: Partition, running: &SortedSet<i32>) -> Self {
        let Partition { topic, index, leader, replicas, isr } = partition;
        let candidates = replicas.into_iter().filter(|id| running.contains(id)).collect();
        Self {
            topic,
            partition: index,
            leader,
            complete: isr,
            unverified: Vec::new(),
            candidates,
            would_lead: None,
            log_ends: Vec::new(),
            error: None,
        }
    }
}

fn human(elections: &Elections) -> String {
    if elections.partitions.is_empty() {
        return match elections.election {
            Kind::Preferred => "the first replicas lead already\n".to_owned(),
            Kind::Unclean => "every partition has a leader\n".to_owned(),
        };
    }
    let ids = |ids: &[i32]| match ids {
        [] => "-".to_owned(),
        ids => ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
    };
    let leader = |election: &Election| {
        election.would_lead.or(election.leader).map_or_else(|| "-".to_owned(), |id| id.to_string())
    };
    let mut out = String::new();
    if elections.executed || elections.election == Kind::Preferred {
        let mut table =
            table(["TOPIC", "PARTITION", if elections.executed { "LEADER" } else { "WOULD LEAD" }]);
        align_right(&mut table, &[1, 2]);
        for election in &elections.partitions {
            table.add_row([election.topic.clone(), election.partition.to_string(), leader(election)]);
        }
        out.push_str(&text(&table));
    } else {
        let mut table = table(["TOPIC", "PARTITION", "HAD ALL RECORDS", "COULD LEAD", "WOULD BE LOST"]);
        align_right(&mut table, &[1]);
        for election in &elections.partitions {
            let lost = match (election.candidates.as_slice(), election.complete.as_slice()) {
                ([], _) => "unknown: no replica runs, so no leader can be elected".to_owned(),
                // A running replica that was complete waits only if it may have lost records since.
                (running, complete)
                    if !election.unverified.is_empty() || complete.iter().any(|id| running.contains(id)) =>
                {
                    "any records that only an offline replica or a newer disk has".to_owned()
                }
                (_, []) => "up to all records: no replica that had them is left".to_owned(),
                (_, [only]) => format!("records that only node {only} had"),
                (_, complete) => format!("records that only nodes {} had", ids(complete)),
            };
            let (complete, candidates) = (ids(&election.complete), ids(&election.candidates));
            table.add_row([
                election.topic.clone(),
                election.partition.to_string(),
                complete,
                candidates,
                lost,
            ]);
        }
        out.push_str(&text(&table));
        out.push_str(&preview::format_log_ends(&elections.partitions));
    }
    out.extend(
        elections.partitions.iter().filter_map(|election| Some(format!("{}\n", election.error.as_ref()?))),
    );
    out.extend(elections.advice.iter().map(|line| format!("{line}\n")));
    out
}
