//! `highwater cluster strays`: lists, adopts and deletes the logs that brokers have set aside because the
//! metadata do not explain them. [`highwater_core::metadata::strays`] describes the steps of an adoption.

use super::each::each_broker;
use super::state::{self, POLL_INTERVAL, Partition};
use clap::{Args, ValueEnum};
use highwater_client::ClientError;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::ExecuteArgs;
use highwater_command_support::output::{align_right, bytes, count, note, table, text};
use highwater_core::cluster_control::ControlOperation;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use highwater_core::health::{DescribeNodeHealth, FindingKind, NodeFinding};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset};
use highwater_core::metadata::is_internal;
use highwater_core::metadata::strays::{
    AdoptStrays, DeleteStrays, ListStrays, StrayId, StrayLog, StrayTopic,
};
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, with_note};
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;
use highwater_operations::permissions;
use highwater_protocol::ErrorCode;
use serde::Serialize;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long the brokers may take to open the adopted logs of one topic and to get leaders.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a node that does not respond may take to be fenced, and how long one query of it may take.
const FENCING_TIMEOUT: Duration = Duration::from_secs(30);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

const HIDDEN_LOGS: &str = "logs of topics that you may not describe are set aside: repeat this command as a user \
    with `describe` on all topics";

const PREMATURE_ADOPTION: &str = "adopt or delete the other topics first, or their aborted records could become \
     visible. If you will never adopt them, add --allow-incomplete";

/// Flags of `highwater cluster strays`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster strays
      lists the stray logs that brokers have set aside, with the end offset of each log
  highwater cluster strays adopt --all --execute
      recreates all topics from their logs, for example after the cluster has lost its metadata
  highwater cluster strays adopt orders --as old-orders --execute
  highwater cluster strays delete orders --execute

Start all brokers before you run `adopt`, so that the command can compare all copies of each partition. The copy \
with the highest leader epoch becomes the leader, and the other copies become followers. If the epochs are equal, \
the longest log wins. An adopted topic has unlimited retention, because its original settings are lost.")]
#[command(mut_arg("execute", |arg| arg.help("Carry out `adopt` or `delete` instead of only previewing it")))]
pub(in crate::cli) struct StraysArgs {
    /// What to do with the stray logs (partition logs that are on disk but not in the cluster's metadata)
    #[arg(value_enum, default_value = "list")]
    action: StrayAction,
    /// The topics whose stray logs you want to select, by name or id
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Apply `adopt` or `delete` to the stray logs of all topics
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// With `adopt`, give the recreated topic this name. You must select exactly one topic
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Continue even if some brokers do not respond. If no log is found for a partition, `adopt` recreates that
    /// partition with no records
    #[arg(long)]
    allow_incomplete: bool,
    /// With `delete`, also delete the logs that have records which their partitions lack
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    execute: ExecuteArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum StrayAction {
    /// Show the logs
    List,
    /// Recreate topics from their logs
    Adopt,
    /// Delete the logs permanently
    Delete,
}

#[derive(Serialize)]
struct StraysReport {
    executed: bool,
    logs: Vec<StrayRow>,
    /// The registered brokers that did not respond, and whose logs are unknown.
    unknown_nodes: Vec<i32>,
    errors: Vec<String>,
}

#[derive(Serialize)]
struct StrayRow {
    topic: Option<String>,
    topic_id: String,
    partition: i32,
    node: i32,
    last_epoch: Option<i32>,
    end_offset: i64,
    bytes: u64,
    directory: String,
    /// `keep`, `adopt` or `delete`; `unknown` after an error in the execution.
    action: &'static str,
}

/// The logs that an action applies to.
type AffectedLogs = SortedSet<(BrokerId, StrayId)>;

pub(super) fn run(args: &StraysArgs, output: Output) -> Result<(), CliError> {
    args.validate()?;
    let report = args.connect.run(|client| async move { args.apply(&client).await })?;
    output.print_change(args.execute.mode(), &report, human)?;
    if !report.errors.is_empty() {
        return Err(CliError::new(report.errors.join("\n  ")));
    }
    if !output.is_json() && !report.logs.is_empty() {
        match (args.action, args.execute.is_set()) {
            (StrayAction::List, _) => {
                note(
                    "`highwater cluster strays adopt` or `delete` resolves these logs. If a log's partition still \
                     exists, save its records with `highwater log dump --records DIRECTORY` instead of adopting it, unless it belongs to an earlier topic of that name, \
                     which `adopt --as NEW` keeps. If that \
                     partition has no leader, see \"Use the log of a former replica\" in docs/lost-metadata.md",
                );
            }
            (_, false) => note("nothing was changed yet: add --execute"),
            (StrayAction::Adopt, true) => {
                note(
                    "a topic that did not exist now has unlimited retention: set its settings and ACLs again",
                );
            }
            (StrayAction::Delete, true) => {}
        }
    }
    Ok(())
}

impl StraysArgs {
    fn validate(&self) -> Result<(), CliError> {
        if self.action == StrayAction::List && self.execute.is_set() {
            return Err(CliError::usage("--execute is for `adopt` and `delete`"));
        }
        if self.action != StrayAction::List && self.topics.is_empty() && !self.all {
            return Err(CliError::usage("name the topics, or add --all"));
        }
        if self.new_name.is_some() && (self.action != StrayAction::Adopt || self.topics.len() != 1) {
            return Err(CliError::usage("--as is for `adopt` with one topic"));
        }
        if self.new_name.as_deref().is_some_and(is_internal) {
            return Err(CliError::usage("--as cannot name an internal topic"));
        }
        Ok(())
    }

    async fn apply(&self, client: &Client) -> Result<StraysReport, CliError> {
        let listings = each_broker(client, |broker| send_to(client, broker, &ListStrays)).await?;
        let unknown_nodes = listings.unheard;
        if self.action != StrayAction::List && !unknown_nodes.is_empty() && !self.allow_incomplete {
            return Err(CliError::new(format!(
                "these nodes do not list their logs, and may have other copies: {}\n  start or upgrade them, or continue \
                 without their logs with --allow-incomplete",
                Vec::from_iter(unknown_nodes.iter().map(ToString::to_string)).join(", ")
            )));
        }
        if self.action == StrayAction::Adopt {
            self.check_compared_brokers(
                client,
                &Vec::from_iter(listings.by_broker.iter().map(|(id, _)| id.0)),
            )
            .await?;
        }
        let mut report = StraysReport {
            executed: self.execute.is_set(),
            logs: Vec::new(),
            unknown_nodes,
            errors: Vec::new(),
        };
        let has_hidden_logs = listings.by_broker.iter().any(|(_, listing)| listing.hidden_count > 0);
        if has_hidden_logs && self.topics.is_empty() {
            report.errors.push(HIDDEN_LOGS.to_owned());
        }
        let all_topics =
            StrayTopic::group(listings.by_broker.into_iter().map(|(broker, listing)| (broker, listing.logs)));
        let topic_count = all_topics.len();
        let mut topics = self.select(all_topics, &mut report.errors)?;
        self.check_changes(client, &topics).await?;
        if self.action == StrayAction::Delete && !topics.is_empty() {
            check_partitions_have_leaders(client, &topics).await?;
            if !self.force {
                super::stray_records::check_all_are_copies(client, &topics).await?;
            }
        }
        let are_all_selected = topics.len() == topic_count && !has_hidden_logs;
        // A coordinator sends no marker to a topic that does not exist. The topic's open transactions would then
        // take the outcome of their producers' next ones.
        // The groups' offsets come first, so that each adopted log can lower those beyond its end.
        topics.sort_by_key(|topic| (is_transaction_log(topic), !has_group_offsets(topic)));
        for topic in topics {
            let are_others_done = are_all_selected && report.errors.is_empty();
            let is_premature = is_transaction_log(&topic) && !are_others_done && !self.allow_incomplete;
            let (verb, outcome) = match self.action {
                StrayAction::Adopt if is_premature => ("adopt", Err(CliError::new(PREMATURE_ADOPTION))),
                StrayAction::List => ("keep", Ok(AffectedLogs::new())),
                StrayAction::Adopt => ("adopt", self.adopt(client, &topic, self.execute.mode()).await),
                StrayAction::Delete => ("delete", self.delete(client, &topic).await),
            };
            for (broker, log) in &topic.logs {
                let action = match &outcome {
                    Ok(affected) if affected.contains(&(*broker, log.id)) => verb,
                    Err(_)
                        if self.execute.is_set() && !(is_premature && self.action == StrayAction::Adopt) =>
                    {
                        "unknown"
                    }
                    _ => "keep",
                };
                report.logs.push(StrayRow::new(*broker, log, action));
            }
            let name = topic.name.unwrap_or_else(|| topic.id.to_string());
            match outcome {
                Ok(affected) if self.action == StrayAction::Adopt && affected.len() < topic.logs.len() => {
                    report.errors.push(format!(
                        "{name}: logs stay aside, because their partitions have other logs. They may have the only copy of \
                         their records. If a partition has no leader, assign it to the nodes with these logs and elect one: \
                         see \"Use the log of a former replica\" in docs/lost-metadata.md. Otherwise read them with \
                         `highwater log dump DIRECTORY`, and if the topic has those records, remove them with \
                         `highwater cluster strays delete`. To adopt them instead, first delete the topic, which discards \
                         the current records of all its partitions"
                    ));
                }
                Ok(_) => {}
                Err(error) => report.errors.push(format!("{name}: {error}")),
            }
        }
        Ok(report)
    }

    /// Names the `brokers` whose logs an adoption compares. Controllers with empty metadata know no others, so the first
    /// broker that registers looks like the whole cluster.
    async fn check_compared_brokers(&self, client: &Client, brokers: &[i32]) -> Result<(), CliError> {
        if let [broker] = brokers
            && !self.allow_incomplete
            && super::quorum::describe(client).await?.leader != Some(*broker)
        {
            return Err(CliError::new(format!(
                "only broker {broker} has registered, and other brokers may have longer logs: start them first, or add \
                 --allow-incomplete if there are none"
            )));
        }
        note(format!(
            "comparing the logs of the brokers {}; start any other broker first, because it may have longer logs",
            super::partitions::ids(brokers)
        ));
        Ok(())
    }

    /// Validates all named topics before the first adoption. `--all` instead recovers as many topics as it can.
    async fn check_changes(&self, client: &Client, topics: &[StrayTopic]) -> Result<(), CliError> {
        match (self.action, self.execute.mode()) {
            (StrayAction::Adopt, ChangeMode::Apply) if self.topics.len() > 1 => {
                for topic in topics {
                    let name = topic.name.clone().unwrap_or_else(|| topic.id.to_string());
                    let checked = self.adopt(client, topic, ChangeMode::DryRun).await;
                    checked.map_err(|error| with_note(error.context(name), "no topic was adopted"))?;
                }
                Ok(())
            }
            (StrayAction::Delete, ChangeMode::DryRun) if !topics.is_empty() => {
                permissions::check_alter_cluster(client).await
            }
            _ => Ok(()),
        }
    }

    /// Returns the topics that the command names. Fails if a name matches no topic, or is ambiguous. An adoption of
    /// all topics leaves the ambiguous ones out, and adds them to `errors`.
    fn select(
        &self,
        mut topics: Vec<StrayTopic>,
        errors: &mut Vec<String>,
    ) -> Result<Vec<StrayTopic>, CliError> {
        let is_named = |topic: &StrayTopic, name: &String| {
            topic.name.as_ref() == Some(name) || topic.id.to_string() == *name
        };
        if let Some(name) = self.topics.iter().find(|name| !topics.iter().any(|topic| is_named(topic, name)))
        {
            return Err(CliError::new(format!(
                "no log of {name} is set aside: `highwater cluster strays` lists the logs"
            )));
        }
        topics.retain(|topic| self.topics.is_empty() || self.topics.iter().any(|name| is_named(topic, name)));
        let mut selected = Vec::new();
        for namesakes in topics.chunk_by(|first, second| first.name == second.name) {
            match &namesakes[0].name {
                Some(name) if namesakes.len() > 1 && self.needs_unique_name(name) => {
                    let ids = Vec::from_iter(namesakes.iter().map(|topic| topic.id.to_string())).join(" or ");
                    let problem = format!(
                        "several topics were named {name}: select one by its id, such as {ids}. `highwater log dump \
                         DIRECTORY` shows the times of their records"
                    );
                    if !self.topics.is_empty() {
                        return Err(CliError::new(problem));
                    }
                    errors.push(problem);
                }
                _ => selected.extend_from_slice(namesakes),
            }
        }
        Ok(selected)
    }

    fn needs_unique_name(&self, name: &String) -> bool {
        self.action == StrayAction::Adopt
            || (self.action == StrayAction::Delete && self.topics.contains(name))
    }

    async fn delete(&self, client: &Client, topic: &StrayTopic) -> Result<AffectedLogs, CliError> {
        if self.execute.is_set() {
            for (broker, log) in &topic.logs {
                send_to(client, *broker, &DeleteStrays { logs: vec![log.id] }).await?;
            }
        }
        Ok(topic.logs.iter().map(|(broker, log)| (*broker, log.id)).collect())
    }

    async fn adopt(
        &self,
        client: &Client,
        topic: &StrayTopic,
        mode: ChangeMode,
    ) -> Result<AffectedLogs, CliError> {
        let name = self.new_name.as_ref().or(topic.name.as_ref());
        let name = name.ok_or_else(|| CliError::new("the topic's name is unknown: choose one with --as"))?;
        let request = AdoptStrays { allow_missing_partitions: self.allow_incomplete, ..topic.adoption(name) };
        let partitions = send_adoption(client, &request).await?;
        let mut affected = AffectedLogs::new();
        for (broker, preparation) in topic.preparations(&partitions) {
            affected.extend(preparation.logs.iter().map(|id| (broker, *id)));
            if mode == ChangeMode::Apply {
                send_to(client, broker, &preparation).await?;
            }
        }
        if mode == ChangeMode::Apply && !partitions.is_empty() {
            send_adoption(client, &AdoptStrays { validate_only: false, ..request }).await?;
            let deadline = Instant::now() + ADOPTION_TIMEOUT;
            while !has_leaders(client, name, &partitions).await?
                || is_any_set_aside(client, &affected).await?
            {
                if Instant::now() >= deadline {
                    return Err(CliError::new(
                        "the topic exists, but not all of its logs are open: see the brokers' logs",
                    ));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(affected)
    }
}

/// A stray log with records, of a partition that exists. An election compares only the current replicas.
pub(super) struct FormerReplica {
    pub(super) broker: BrokerId,
    pub(super) partition: PartitionName,
    pub(super) last_epoch: LeaderEpoch,
    pub(super) end: Offset,
}

impl FormerReplica {
    pub(super) fn advice(&self) -> String {
        let Self { broker, partition, end, .. } = self;
        format!(
            "node {broker} has a stray log of {partition} that ends at offset {end}, and the election ignores it. To use \
             it, assign the partition to node {broker} before you elect: see \"Use the log of a former replica\" in \
             docs/lost-metadata.md"
        )
    }
}

/// Returns the stray logs with records that running brokers have of these `partitions`.
pub(super) async fn find_former_replicas(client: &Client, partitions: &[Partition]) -> Vec<FormerReplica> {
    if partitions.is_empty() {
        return Vec::new();
    }
    // A failed search must not prevent an election, for example in a cluster of an older release.
    let Ok(listings) = each_broker(client, |broker| send_to(client, broker, &ListStrays)).await else {
        return Vec::new();
    };
    let names = SortedSet::from_iter(partitions.iter().map(Partition::name));
    let mut found = Vec::new();
    for (broker, listing) in &listings.by_broker {
        for log in &listing.logs {
            let Some(partition) = partition_with_records(log).filter(|name| names.contains(name)) else {
                continue;
            };
            // A log of another topic with the same name can never become a replica.
            let topic = client.topic(&partition.topic).await;
            if !topic.is_ok_and(|topic| topic.id.0 != log.id.partition.topic_id.0) {
                found.push(FormerReplica {
                    broker: *broker,
                    partition,
                    last_epoch: log.last_epoch,
                    end: log.end,
                });
            }
        }
    }
    found
}

/// Returns the name of the log's partition, unless the log is empty or the name is unknown.
fn partition_with_records(log: &StrayLog) -> Option<PartitionName> {
    let topic = log.topic.as_deref()?;
    (log.last_epoch != LeaderEpoch::NONE).then(|| PartitionName::new(topic, log.id.partition.partition.0))
}

/// Fails if a log of `topics` may be the last copy of a partition that has no leader.
async fn check_partitions_have_leaders(client: &Client, topics: &[StrayTopic]) -> Result<(), CliError> {
    let partitions = state::partitions(client).await?;
    let leaderless =
        SortedSet::from_iter(partitions.iter().filter(|it| it.leader.is_none()).map(Partition::name));
    for (broker, log) in topics.iter().flat_map(|topic| &topic.logs) {
        if let Some(partition) = partition_with_records(log).filter(|name| leaderless.contains(name)) {
            return Err(CliError::new(format!(
                "nothing is deleted: {partition} has no leader, so the log on node {broker} may be its last copy\n  see \
                 \"Use the log of a former replica\" in docs/lost-metadata.md. To discard the log, first give the \
                 partition a leader, or delete its topic"
            )));
        }
    }
    Ok(())
}

fn is_transaction_log(topic: &StrayTopic) -> bool {
    topic.name.as_deref() == Some(TRANSACTIONS_TOPIC)
}

fn has_group_offsets(topic: &StrayTopic) -> bool {
    matches!(topic.name.as_deref(), Some(OFFSETS_TOPIC | SHARE_STATE_TOPIC))
}

/// Fails if `node` has stray logs, which no reassignment moves. The node's findings also count the logs of topics
/// that the user may not describe.
pub(super) async fn check_none_on(client: &Client, node: i32) -> Result<(), CliError> {
    if findings_of(client, node, FindingKind::SetAsideLogs).await?.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "node {node} has logs that are set aside, and may be the only copies: adopt or delete them with \
         `highwater cluster strays`, and repeat this command"
    )))
}

/// Returns the findings of one kind that `node` reports. Fails if the node neither responds nor is fenced.
pub(super) async fn findings_of(
    client: &Client,
    node: i32,
    kind: FindingKind,
) -> Result<Vec<NodeFinding>, CliError> {
    let deadline = Instant::now() + FENCING_TIMEOUT;
    while state::brokers(client)
        .await?
        .brokers
        .iter()
        .any(|broker| broker.broker_id == node && !broker.is_fenced)
    {
        let query = async { client.broker(BrokerId(node)).await?.control(&DescribeNodeHealth).await };
        match timeout(QUERY_TIMEOUT, query).await.unwrap_or(Err(ClientError::TimedOut)) {
            Ok(health) => {
                return Ok(health
                    .findings
                    .into_iter()
                    .filter(|finding| finding.kind == kind.name())
                    .collect());
            }
            Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, _)) => break,
            Err(error) if Instant::now() >= deadline => {
                let context = format!(
                    "node {node} may have stray logs: make it reachable or stop it, and repeat this command"
                );
                return Err(CliError::call(context, &error));
            }
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
    Ok(Vec::new())
}

async fn send_to<O: ControlOperation + Sync>(
    client: &Client,
    broker: BrokerId,
    operation: &O,
) -> Result<O::Output, CliError> {
    let response = async { client.broker(broker).await?.control(operation).await };
    response.await.map_err(|error| CliError::call(format!("{} failed on node {broker}", O::NAME), &error))
}

async fn send_adoption(client: &Client, request: &AdoptStrays) -> Result<Range<i32>, CliError> {
    let response = async { client.any().await?.control(request).await };
    response.await.map_err(|error| match &error {
        ClientError::Kafka(ErrorCode::TopicAlreadyExists, _) => {
            CliError::new("another topic has this name: delete that topic, or choose a name with --as")
        }
        ClientError::Kafka(ErrorCode::InvalidPartitions, Some(message)) => {
            CliError::new(format!("{message} Start its broker, or create it empty with --allow-incomplete"))
        }
        _ => CliError::call("the adoption failed", &error),
    })
}

async fn has_leaders(client: &Client, topic: &str, indexes: &Range<i32>) -> Result<bool, CliError> {
    let mut partitions = state::partitions(client).await?;
    partitions.retain(|partition| partition.topic == topic && indexes.contains(&partition.index));
    Ok(partitions.iter().filter(|partition| partition.leader.is_some()).count() == indexes.len())
}

async fn is_any_set_aside(client: &Client, logs: &AffectedLogs) -> Result<bool, CliError> {
    let brokers: SortedSet<BrokerId> = logs.iter().map(|(broker, _)| *broker).collect();
    for broker in brokers {
        if send_to(client, broker, &ListStrays).await?.logs.iter().any(|log| logs.contains(&(broker, log.id)))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

impl StrayRow {
    fn new(broker: BrokerId, log: &StrayLog, action: &'static str) -> Self {
        Self {
            topic: log.topic.clone(),
            topic_id: log.id.partition.topic_id.to_string(),
            partition: log.id.partition.partition.0,
            node: broker.0,
            last_epoch: (log.last_epoch != LeaderEpoch::NONE).then_some(log.last_epoch.0),
            end_offset: log.end.0,
            bytes: log.bytes,
            directory: log.directory.clone(),
            action,
        }
    }
}

fn human(report: &StraysReport) -> String {
    let mut table =
        table(["TOPIC", "PARTITION", "NODE", "LAST EPOCH", "END OFFSET", "SIZE", "ACTION", "DIRECTORY"]);
    align_right(&mut table, &[1, 2, 3, 4, 5]);
    // An internal topic has 50 partitions, whose empty logs would bury the others.
    let (empty_internal, rows): (Vec<_>, Vec<_>) = report
        .logs
        .iter()
        .partition(|row| row.end_offset == 0 && row.topic.as_deref().is_some_and(is_internal));
    for row in rows {
        table.add_row([
            row.topic.clone().unwrap_or_else(|| row.topic_id.clone()),
            row.partition.to_string(),
            row.node.to_string(),
            row.last_epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string()),
            row.end_offset.to_string(),
            bytes(row.bytes),
            row.action.to_owned(),
            row.directory.clone(),
        ]);
    }
    let mut out = if report.logs.is_empty() && report.errors.is_empty() {
        "no stray logs were found\n".to_owned()
    } else {
        text(&table)
    };
    if !empty_internal.is_empty() {
        let logs = count(empty_internal.len() as u64, "empty log", "empty logs");
        out += &format!("and {logs} of internal topics, which --json lists\n");
    }
    out.extend(
        report
            .unknown_nodes
            .iter()
            .map(|node| format!("node {node} does not respond: its logs are unknown\n")),
    );
    out
}
