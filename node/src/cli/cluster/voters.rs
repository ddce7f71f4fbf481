//! `highwater cluster add-voter`, `remove-voter` and `replace` (KIP-853)

use super::NodeArg;
use super::internal;
use super::quorum::{self, Member, Quorum, Role};
use super::state::{self, Partition, accept, until_none_left};
use clap::Args;
use highwater_broker::config::HostPort;
use highwater_client::ClientError;
use highwater_command_support::Output;
use highwater_command_support::alter;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::note;
use highwater_command_support::waiting::{ReportBackoff, format_name_list};
use highwater_core::cluster_control::ControlOperation;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::voting::REPLACING_SETTING;
use highwater_core::voters::{AlterMembership, DISCOVERY_TIME, MembershipAction, VOTERS_MIN};
use highwater_input::datetime::parse_seconds;
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, after_applying};
use highwater_operations::client::Client;
use highwater_operations::permissions;
use highwater_protocol::messages::{AddRaftVoterRequest, Listener, RemoveRaftVoterRequest};
use highwater_protocol::{ErrorCode, Request, Uuid};
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The listener on which nodes talk to each other.
const PEER_LISTENER: &str = "PEER";

/// How long the quorum may take to add a voter. It first waits until the new voter has caught up.
const VOTER_MS_MAX: i32 = 60_000;

/// How long a node with a new disk may take to follow the quorum.
const NEW_DISK_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a change of voters waits for another one, such as that of a run that was interrupted.
const CONCURRENT_CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Flags of `highwater cluster add-voter`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  highwater cluster add-voter 4
      makes node 4 a voter. Node 4 must already be running as a non-voting node (an observer).
      When you start it, list the other nodes in --initial-controllers, and set --peer-listen to its own address

The cluster maintains three voters automatically. Use this command to add more voters, or to choose which nodes \
vote.")]
pub(in crate::cli) struct AddVoterArgs {
    #[command(flatten)]
    node: NodeArg,
    /// The address on which the node listens for other nodes. Needed only if the metadata quorum does not already
    /// know the address
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<HostPort>,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater cluster remove-voter`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  highwater cluster remove-voter 3

The cluster will not automatically choose the removed node as a voter. To make it a voter again, run `add-voter`.")]
pub(in crate::cli) struct RemoveVoterArgs {
    #[command(flatten)]
    node: NodeArg,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater cluster replace`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  rm -r /data/highwater && highwater serve --node-id 3 ..   the disk was lost; the node starts with an empty one
  highwater cluster replace 3

A node that returns with a new disk cannot vote at first. The cluster eventually restores the node's vote \
automatically. This command restores the vote immediately, and then waits until all of the node's replicas are in \
sync. You can repeat the command at any time.")]
pub(in crate::cli) struct ReplaceArgs {
    #[command(flatten)]
    node: NodeArg,
    /// Give up if the node's replicas are not in sync after this many seconds
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds, default_value_t = 86_400)]
    wait: u64,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Voters {
    voters: Vec<i32>,
}

#[derive(Serialize)]
struct Replaced {
    node: i32,
    votes: bool,
    replicas: usize,
}

/// Makes a node a voter.
pub(super) fn run_add(args: &AddVoterArgs, output: Output) -> Result<(), CliError> {
    let node = args.node.id;
    let mode = args.dry_run.mode();
    let voters = args.connect.run(|client| async move {
        if mode.is_dry_run() {
            return preview_add(&client, node).await;
        }
        if let Some(directory_id) = directory_to_add(&client, node).await? {
            add(&client, node, directory_id, args.address.as_ref()).await?;
            end_replacing(&client, node).await?;
            warn_about_ephemeral_port(&client, node).await;
            internal::remind(&client).await;
        }
        // The node may have voted already, in which case no request has stored the choice.
        let pinned = alter_membership(&client, node, MembershipAction::Pin).await;
        pinned.map_err(|error| after_applying(error, [format!("node {node} votes")]))?;
        voters(&client).await
    })?;
    output.print_change(mode, &voters, |voters| human(voters, mode))
}

async fn preview_add(client: &Client, node: i32) -> Result<Voters, CliError> {
    permissions::check_alter_cluster(client).await?;
    directory_to_add(client, node).await?;
    let mut voters = voters(client).await?.voters;
    voters.push(node);
    voters.sort_unstable();
    voters.dedup();
    Ok(Voters { voters })
}

/// Returns the directory with which `node` follows the quorum, or `None` if the node votes already.
async fn directory_to_add(client: &Client, node: i32) -> Result<Option<Uuid>, CliError> {
    // A node that has just stopped would otherwise get a vote, and the larger quorum could lack a majority.
    quorum::await_liveness(client).await;
    let deadline = Instant::now() + DISCOVERY_TIME;
    loop {
        let quorum = quorum::describe(client).await?;
        if voter_ids(&quorum).contains(&node) {
            return Ok(None);
        }
        match quorum.observer(node) {
            Some(observer) => return Ok(Some(observer.directory_id)),
            // The removal of a voter may just have caused an election.
            None if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            None => return Err(no_observer(node)),
        }
    }
}

/// Removes a node from the voters.
pub(super) fn run_remove(args: &RemoveVoterArgs, output: Output) -> Result<(), CliError> {
    let node = args.node.id;
    let mode = args.dry_run.mode();
    let voters = args.connect.run(|client| async move {
        if !voter_ids(&quorum::describe(&client).await?).contains(&node) {
            note(format!("node {node} is no voter now, so this releases any vote that is reserved for it, and keeps it from \
                 becoming one. If the node has yet to join the cluster, repeat the command once it has"));
        }
        if mode.is_dry_run() {
            return preview_remove(&client, node).await;
        }
        remove_vote(&client, node).await?;
        voters(&client).await
    })?;
    warn_if_too_few(&voters.voters);
    output.print_change(mode, &voters, |voters| human(voters, mode))
}

async fn preview_remove(client: &Client, node: i32) -> Result<Voters, CliError> {
    permissions::check_alter_cluster(client).await?;
    quorum::await_liveness(client).await;
    let quorum = quorum::describe(client).await?;
    check_majority_without(&quorum, node)?;
    let mut voters = voter_ids(&quorum);
    voters.retain(|id| *id != node);
    if voters.is_empty() {
        return Err(CliError::new(format!(
            "node {node} is the last voter; first run `highwater cluster add-voter NODE`"
        )));
    }
    Ok(Voters { voters })
}

pub(super) fn warn_if_too_few(voters: &[i32]) {
    if voters.len() < VOTERS_MIN {
        note(
            "with fewer than three voters, the quorum stops if any voter fails. If `highwater cluster nodes` \
             shows no replacement shortly, run `highwater cluster add-voter NODE` for a node without a vote, or add a node",
        );
    }
}

/// Gives the vote of a lost disk to the new one of the same node.
pub(super) fn run_replace(args: &ReplaceArgs, output: Output) -> Result<(), CliError> {
    let replaced = args.connect.run(|client| async move { replace(&client, args).await })?;
    output.print_change(args.dry_run.mode(), &replaced, |replaced| {
        if args.dry_run.is_set() {
            let Replaced { node, votes, replicas } = replaced;
            let vote = if *votes { "vote with its current disk" } else { "have no vote" };
            return format!(
                "node {node} would {vote}, and the command would wait for its {replicas} replicas\n"
            );
        }
        let vote = if replaced.votes { "votes again" } else { "has no vote" };
        format!(
            "node {} is back: it {vote}, and its {} replicas are in sync\n",
            replaced.node, replaced.replicas
        )
    })
}

async fn replace(client: &Client, args: &ReplaceArgs) -> Result<Replaced, CliError> {
    let node = args.node.id;
    wait_until_admitted(client, node, Duration::from_secs(args.wait)).await?;
    if args.dry_run.is_set() {
        return preview_replace(client, node).await;
    }
    let had_vote = move_vote(client, node).await?;
    let is_offline = |partition: &Partition| partition.leader.is_none() && partition.replicas.contains(&node);
    let mut incomplete = state::partitions(client).await?;
    incomplete.retain(|partition| is_offline(partition) || partition.missing().contains(&node));
    super::partitions::note_moves_and_throttles(client, &incomplete).await;
    if incomplete.iter().any(is_offline) {
        note(
            "a partition without a leader cannot be copied. Start the nodes of its other replicas; if it has none, \
             `highwater cluster elect --all --unclean` shows what can be done",
        );
    }
    let left = || async {
        let partitions = state::partitions(client).await?;
        let behind = partitions.iter().filter(|partition| partition.missing().contains(&node));
        Ok(behind.map(Partition::describe_problem).collect())
    };
    if !until_none_left(client, "replicas in sync", Duration::from_secs(args.wait), left).await {
        let left = format_name_list(&left().await?);
        return Err(CliError::new(format!("node {node} still lacks some of its replicas: {left}")));
    }
    let partitions = state::partitions(client).await?;
    let replicas = partitions.iter().filter(|partition| partition.replicas.contains(&node)).count();
    Ok(Replaced { node, votes: had_vote, replicas })
}

async fn preview_replace(client: &Client, node: i32) -> Result<Replaced, CliError> {
    let votes = voters(client).await?.voters.contains(&node) || is_replacing(client, node).await;
    if votes && new_disk(client, node).await?.is_some() {
        permissions::check_alter_cluster(client).await?;
    }
    let partitions = state::partitions(client).await?;
    let replicas = partitions.iter().filter(|partition| partition.replicas.contains(&node)).count();
    Ok(Replaced { node, votes, replicas })
}

/// Waits until the controller has admitted the broker's new process, which serves clients only from then on. Before
/// that, the metadata may still list the replicas of the lost disk as in sync.
async fn wait_until_admitted(client: &Client, node: i32, wait: Duration) -> Result<(), CliError> {
    if !state::partitions(client).await?.iter().any(|partition| partition.replicas.contains(&node)) {
        return await_quorum_contact(client, node, wait.min(NEW_DISK_TIMEOUT)).await;
    }
    let (started_at, mut rarely) = (Instant::now(), ReportBackoff::new());
    while state::setting_with_timeout(client, node, "node.id").await.is_none() {
        let waited = started_at.elapsed();
        if waited >= NEW_DISK_TIMEOUT && quorum::describe(client).await?.is_silent(node) {
            return Err(no_observer(node));
        }
        if waited >= wait {
            return Err(CliError::new(format!(
                "node {node} serves no clients yet: start it, or read in its log what it waits for"
            )));
        }
        if rarely.is_due(waited) {
            note(format!("waiting: node {node} serves no clients yet"));
        }
        sleep(POLL_INTERVAL).await;
        // The new process may have another address. If this refresh fails, the next poll repeats it.
        let _ = client.refresh(Some(&[])).await;
    }
    Ok(())
}

/// Waits until `node` fetches the metadata, which is the only sign of life of a node without replicas.
async fn await_quorum_contact(client: &Client, node: i32, wait: Duration) -> Result<(), CliError> {
    let started_at = Instant::now();
    let mut rarely = ReportBackoff::new();
    while !quorum::describe(client).await?.is_followed_by(node) {
        let waited = started_at.elapsed();
        if waited >= wait {
            return Err(no_observer(node));
        }
        if rarely.is_due(waited) {
            note(format!("waiting: no node {node} is in contact with the controller"));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Makes a node vote with the id of its current data directory. Returns `false` if the node is not meant to vote.
async fn move_vote(client: &Client, node: i32) -> Result<bool, CliError> {
    let is_voter = async || Ok::<_, CliError>(voters(client).await?.voters.contains(&node));
    // The controller may move the vote between two of these queries.
    if !is_voter().await? && !is_replacing(client, node).await && !is_voter().await? {
        note(format!("node {node} is no voter, so it needs no new vote"));
        return Ok(false);
    }
    if let Some(directory) = new_disk(client, node).await? {
        // The quorum allows one vote per node, so for a moment only this setting records that the node was a voter.
        let what =
            format!("if this command is interrupted, `highwater cluster add-voter {node}` has to finish it");
        if let Err(error) = state::set_flag(client, &what, node, REPLACING_SETTING, true).await {
            note(error);
        }
        let mut quorum = quorum::describe(client).await?;
        // An interrupted run may just have given the new disk its vote, which stays.
        quorum.members.retain(|member| member.directory_id != directory);
        remove_all_of(client, &quorum, node).await?;
        let applied = "the lost disk no longer votes; repeat this command to finish";
        add(client, node, directory, None).await.map_err(|error| after_applying(error, [applied]))?;
    }
    end_replacing(client, node).await?;
    Ok(true)
}

async fn is_replacing(client: &Client, node: i32) -> bool {
    state::setting_with_timeout(client, node, REPLACING_SETTING).await.as_deref() == Some("true")
}

async fn end_replacing(client: &Client, node: i32) -> Result<(), CliError> {
    if !is_replacing(client, node).await {
        return Ok(());
    }
    state::set_flag(
        client,
        &format!("node {node} votes, and keeps {REPLACING_SETTING}"),
        node,
        REPLACING_SETTING,
        false,
    )
    .await
}

/// The directory with which a node follows the quorum without a vote. `None` if it runs with the one that has its vote.
async fn new_disk(client: &Client, node: i32) -> Result<Option<Uuid>, CliError> {
    let (started_at, mut rarely) = (Instant::now(), ReportBackoff::new());
    loop {
        let waited = started_at.elapsed();
        let quorum = quorum::describe(client).await?;
        // The lost disk may have fetched just before this command started, but not since. It is listed as a voter, or
        // as an observer once an earlier run has removed its vote.
        if let Some(member) = quorum.observer(node).filter(|member| member.has_fetched_within(waited)) {
            return Ok(Some(member.directory_id));
        }
        if quorum
            .members
            .iter()
            .any(|member| member.id == node && votes(member) && member.has_fetched_within(waited))
        {
            return Ok(None);
        }
        if waited >= NEW_DISK_TIMEOUT {
            return Err(no_observer(node));
        }
        if rarely.is_due(waited) {
            note(format!("waiting: node {node} does not follow the quorum yet"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn votes(member: &Member) -> bool {
    member.role != Role::Observer
}

fn no_observer(node: i32) -> CliError {
    CliError::new(format!(
        "node {node} is not a running observer: is it started, with --initial-controllers naming the others? \
         `highwater cluster quorum` lists the observers"
    ))
}

/// Warns if the node's peer port is ephemeral. A voter must be reachable after a restart of all nodes. It reuses its
/// previous port, but nothing reserves that port.
async fn warn_about_ephemeral_port(client: &Client, node: i32) {
    let peer = state::setting(client, node, "highwater.peer.listener").await;
    let controllers = state::setting(client, node, "controller.listener.names").await;
    if peer.is_some_and(|at| at.ends_with(":0")) && controllers.is_none_or(|names| names.is_empty()) {
        note(format!(
            "the system chose the port at which node {node} listens for other nodes, and may give it to another process while \
             the node is stopped; --peer-listen HOST:PORT names one for good"
        ));
    }
}

async fn add(
    client: &Client,
    node: i32,
    directory: Uuid,
    address: Option<&HostPort>,
) -> Result<(), CliError> {
    let what = format!("node {node} is no voter");
    let quorum = quorum::describe(client).await?;
    let known = quorum.addresses.into_iter().find(|(id, _)| *id == node).map(|(_, listeners)| listeners);
    let given = address.map(|address| {
        vec![Listener { name: PEER_LISTENER.to_owned(), host: address.host.clone(), port: address.port }]
    });
    let request = AddRaftVoterRequest {
        timeout_ms: VOTER_MS_MAX,
        voter_id: node,
        voter_directory_id: directory,
        // The quorum needs no listeners if it knows the address from the node's registration.
        listeners: given.or(known).unwrap_or_default(),
        ..Default::default()
    };
    let response = change(client, &what, &request, |response| response.error_code).await?;
    // The request of an interrupted run may have been granted just now.
    let is_new_voter =
        |member: &Member| member.id == node && member.directory_id == directory && votes(member);
    if response.error_code == ErrorCode::DuplicateVoter
        && quorum::describe(client).await?.members.iter().any(is_new_voter)
    {
        return Ok(());
    }
    accept(&what, response.error_code, response.error_message)
}

/// Sends a voter change, with retries. The quorum runs one change at a time, and responds with REQUEST_TIMED_OUT while
/// another is in progress.
async fn change<R: Request + Sync>(
    client: &Client,
    what: &str,
    request: &R,
    code_of: impl Fn(&R::Response) -> ErrorCode,
) -> Result<R::Response, CliError> {
    let started_at = Instant::now();
    let mut rarely = ReportBackoff::new();
    loop {
        let response =
            client.send_to_controller(request).await.map_err(|error| CliError::call(what, &error))?;
        if code_of(&response) == ErrorCode::NotLeaderOrFollower {
            return Err(CliError::new(
                "the controller changed, so it is unknown whether the voters have changed: start any stopped voter, \
                 and repeat this command",
            ));
        }
        if code_of(&response) != ErrorCode::RequestTimedOut
            || started_at.elapsed() >= CONCURRENT_CHANGE_TIMEOUT
        {
            return Ok(response);
        }
        if rarely.is_due(started_at.elapsed()) {
            note("waiting: another change of voters is under way");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends an idempotent operation to the active controller. Returns `None` if the cluster lacks the operation, as
/// Kafka and older metadata levels do. Such a cluster never changes its voters by itself.
pub(super) async fn send_operation<O: ControlOperation + Sync>(
    client: &Client,
    operation: &O,
) -> Result<Option<O::Output>, ClientError> {
    match client.retry(|| async { client.any().await?.control(operation).await }).await {
        Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, _)) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Stores an operator's decision about a node. Returns `false` if the cluster does not know the node, or stores
/// no such decisions.
pub(super) async fn alter_membership(
    client: &Client,
    node: i32,
    action: MembershipAction,
) -> Result<bool, CliError> {
    let outcome = send_operation(client, &AlterMembership { node: BrokerId(node), action }).await;
    let context = format!("the controller has not stored the decision about node {node}");
    Ok(outcome.map_err(|error| CliError::call(&context, &error))? == Some(true))
}

fn check_majority_without(quorum: &Quorum, node: i32) -> Result<(), CliError> {
    let absent = quorum.voters_blocking_removal(node);
    if voter_ids(quorum).contains(&node)
        && let Some(first) = absent.first()
    {
        return Err(CliError::new(format!(
            "node {node} keeps its vote: without it, the voters that take part would be no majority, and the cluster would lose \
             its controller. Wait until node {first} votes again, or if it is gone for good, first run `highwater cluster \
             remove-voter {first}`"
        )));
    }
    Ok(())
}

/// Removes a node's vote, and keeps the controller from restoring it.
pub(super) async fn remove_vote(client: &Client, node: i32) -> Result<(), CliError> {
    // A voter that has just stopped would otherwise count towards the remaining majority.
    quorum::await_liveness(client).await;
    let quorum = quorum::describe(client).await?;
    let has_vote = quorum.members.iter().any(|member| member.id == node && votes(member));
    check_majority_without(&quorum, node)?;
    let is_last_voter = has_vote && voter_ids(&quorum).len() == 1;
    if !is_last_voter {
        alter_membership(client, node, MembershipAction::Exclude).await?;
    }
    // Unset the setting unconditionally: the node may be gone, and then cannot report whether it is set.
    let what = format!("node {node} may get its vote back");
    let resource = alter::resource(alter::BROKER, node.to_string(), vec![alter::unset(REPLACING_SETTING)]);
    for response in alter::alter(client, &what, vec![resource], false).await? {
        match accept(&what, response.error_code, response.error_message) {
            Err(_) if response.error_code == ErrorCode::BrokerIdNotRegistered => {}
            // Removing a voter needs no permission to change settings, and Kafka does not have this one.
            Err(error) if has_vote => note(error),
            accepted => accepted?,
        }
    }
    // The controller may have added the node just before the opt-out.
    remove_all_of(client, &quorum::describe(client).await?, node).await
}

/// Removes all voter entries of a node, which has one for each disk that it has voted with.
async fn remove_all_of(client: &Client, quorum: &Quorum, node: i32) -> Result<(), CliError> {
    let what = format!("node {node} keeps its vote");
    for member in quorum.members.iter().filter(|member| member.id == node && votes(member)) {
        let request = RemoveRaftVoterRequest {
            voter_id: node,
            voter_directory_id: member.directory_id,
            ..Default::default()
        };
        let response = change(client, &what, &request, |response| response.error_code).await?;
        // The request of an interrupted run may have been granted just now. The last voter is refused with the same code.
        let is_last = quorum.members.iter().filter(|member| votes(member)).count() == 1;
        if is_last || response.error_code != ErrorCode::VoterNotFound {
            accept(&what, response.error_code, response.error_message)?;
        }
    }
    Ok(())
}

async fn voters(client: &Client) -> Result<Voters, CliError> {
    Ok(Voters { voters: voter_ids(&quorum::describe(client).await?) })
}

pub(super) fn voter_ids(quorum: &Quorum) -> Vec<i32> {
    quorum.members.iter().filter(|member| votes(member)).map(|member| member.id).collect()
}

fn human(voters: &Voters, mode: ChangeMode) -> String {
    format!("{}: {}\n", mode.wording("voters", "the voters would be"), super::partitions::ids(&voters.voters))
}
