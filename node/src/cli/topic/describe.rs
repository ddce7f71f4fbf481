//! `highwater topic describe`

use clap::Args;
use highwater_client::offsets;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, bytes, count, note, table, text};
use highwater_command_support::topic_configs::{self, Setting};
use highwater_command_support::waiting::{ClusterProbe, stale};
use highwater_core::client::producer::Lane;
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::lag::duration;
use highwater_operations::tiers::{self, StoreUse, Tiers};
use highwater_protocol::messages::{MetadataResponsePartition, MetadataResponseTopic};
use serde::Serialize;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Flags of `highwater topic describe`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater topic describe orders
  highwater topic describe orders --all-configs
  highwater topic describe orders --json | jq '.topics[0].partitions'")]
pub(in crate::cli) struct DescribeArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Show all settings, not only those that the topic overrides
    #[arg(long)]
    all_configs: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Description {
    /// The time since the broker that served the metadata last had contact with a controller; `null` if it is current.
    stale_seconds: Option<f64>,
    topics: Vec<DescribedTopic>,
}

/// The timeout for listing the offsets of one leader.
const LIST_OFFSETS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct DescribedTopic {
    name: String,
    id: String,
    internal: bool,
    partitions: Vec<DescribedPartition>,
    configs: Vec<Setting>,
}

#[derive(Serialize)]
struct DescribedPartition {
    partition: i32,
    /// `null` if the partition has no leader.
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    log_start_offset: Option<i64>,
    high_watermark: Option<i64>,
    /// Only if it uses the object store, and its leader answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    object_store: Option<Tiers>,
}

/// Describes topics in the order named.
pub(super) fn run(args: &DescribeArgs, output: Output) -> Result<(), CliError> {
    let description = args.connect.run(|cluster| async move {
        let (mut topics, mut stale) = (Vec::new(), None);
        for name in &args.topics {
            let (topic, age) = describe(&cluster, name, args.all_configs).await?;
            topics.push(topic);
            stale = stale.max(age);
        }
        let is_silent =
            |partition: &DescribedPartition| partition.leader.is_some() && partition.high_watermark.is_none();
        let silent = topics.iter().flat_map(|topic| &topic.partitions).filter(|p| is_silent(p)).count();
        if stale.is_some() || silent > 0 {
            warn_incomplete(&cluster, stale, silent).await;
        }
        Ok(Description { stale_seconds: stale.map(|age| age.as_secs_f64()), topics })
    })?;
    output.print(&description, |description| {
        let texts: Vec<_> = description.topics.iter().map(human).collect();
        texts.join("\n")
    })
}

/// Warns that part of the output is stale or missing, and gives the cause.
async fn warn_incomplete(cluster: &Client, stale: Option<Duration>, silent: usize) {
    let cause =
        ClusterProbe::of(cluster).await.problem().map_or_else(String::new, |reason| format!("; {reason}"));
    let many = count(silent as u64, "partition has", "partitions have");
    note(match stale {
        Some(age) => format!("leaders and replicas in sync are those of {} s ago{cause}", age.as_secs()),
        None => format!("{many} no leader that responds{cause}"),
    });
}

/// Queries all leaders concurrently, so that an unresponsive one does not block the results of the others.
async fn list_offsets(
    cluster: &Client,
    topic: &str,
    partitions: &[MetadataResponsePartition],
    timestamp: Timestamp,
) -> SortedMap<i32, i64> {
    let mut by_leader: SortedMap<i32, Vec<Lane>> = SortedMap::new();
    for partition in partitions.iter().filter(|partition| partition.leader_id >= 0) {
        let lane = Lane { topic: topic.into(), partition: PartitionIndex(partition.partition_index) };
        by_leader.entry(partition.leader_id).or_default().push(lane);
    }
    let mut requests = JoinSet::new();
    for mut lanes in by_leader.into_values() {
        let cluster = cluster.clone();
        requests.spawn(async move {
            let mut listed = Vec::new();
            let query = async {
                while !lanes.is_empty() {
                    let found = offsets::list_all(&cluster, &lanes, timestamp).await;
                    let found = found.map(|found| found.offsets).unwrap_or_default();
                    lanes.retain(|lane| !found.contains_key(lane));
                    listed.extend(found.into_iter().map(|(lane, at)| (lane.partition.0, at.offset.0)));
                    if !lanes.is_empty() {
                        sleep(cluster.options().retry_backoff).await;
                    }
                }
            };
            // A new leader might respond later, but the user needs a prompt result.
            let _ = timeout(LIST_OFFSETS_TIMEOUT, query).await;
            listed
        });
    }
    requests.join_all().await.into_iter().flatten().collect()
}

/// Describes one topic. Also returns the age of the metadata if it is stale.
async fn describe(
    cluster: &Client,
    name: &str,
    all_configs: bool,
) -> Result<(DescribedTopic, Option<Duration>), CliError> {
    let failed = |error| CliError::of_topic(name, &error);
    let response = cluster.refresh(Some(&[name])).await.map_err(failed)?;
    let stale = stale(&response);
    let topic = response.topics.into_iter().next().unwrap_or_default();
    let starts = list_offsets(cluster, name, &topic.partitions, offsets::EARLIEST);
    let ends = list_offsets(cluster, name, &topic.partitions, offsets::LATEST);
    let (starts, ends, tiers) = tokio::join!(starts, ends, tiers::of_topic(cluster, name, &topic.partitions));
    let mut configs = topic_configs::describe(cluster, name).await?;
    configs.retain(|setting| all_configs || setting.is_of_topic());
    let mut partitions: Vec<_> = (topic.partitions.iter())
        .map(|partition| DescribedPartition {
            log_start_offset: starts.get(&partition.partition_index).copied(),
            high_watermark: ends.get(&partition.partition_index).copied(),
            object_store: tiers.get(&partition.partition_index).copied(),
            ..DescribedPartition::new(partition)
        })
        .collect();
    partitions.sort_by_key(|partition| partition.partition);
    let MetadataResponseTopic { topic_id, is_internal, .. } = topic;
    let topic = DescribedTopic {
        name: name.to_owned(),
        id: topic_id.to_string(),
        internal: is_internal,
        partitions,
        configs,
    };
    Ok((topic, stale))
}

impl DescribedPartition {
    fn new(partition: &MetadataResponsePartition) -> Self {
        Self {
            partition: partition.partition_index,
            leader: (partition.leader_id >= 0).then_some(partition.leader_id),
            leader_epoch: partition.leader_epoch,
            replicas: partition.replica_nodes.clone(),
            isr: partition.isr_nodes.clone(),
            log_start_offset: None,
            high_watermark: None,
            object_store: None,
        }
    }
}

fn human(topic: &DescribedTopic) -> String {
    let partitions = count(topic.partitions.len() as u64, "partition", "partitions");
    let internal = if topic.internal { ", internal" } else { "" };
    let mut out = format!("topic {} (id {}, {partitions}{internal})\n", topic.name, topic.id);
    let mut table =
        table(["PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN SYNC", "LOG START", "HIGH WATERMARK"]);
    align_right(&mut table, &[0, 1, 2, 5, 6]);
    for p in &topic.partitions {
        let or_none = |n: Option<String>| n.unwrap_or_else(|| "none".to_owned());
        // A partition without a leader shows `none` instead of `unknown`.
        let or_unknown = |n: Option<i64>| match (n, p.leader) {
            (None, Some(_)) => "unknown".to_owned(),
            (n, _) => or_none(n.map(|at| at.to_string())),
        };
        table.add_row([
            p.partition.to_string(),
            or_none(p.leader.map(|id| id.to_string())),
            p.leader_epoch.to_string(),
            ids(&p.replicas),
            ids(&p.isr),
            or_unknown(p.log_start_offset),
            or_unknown(p.high_watermark),
        ]);
    }
    out.push_str(&text(&table));
    out.push_str(&storage_table(&topic.partitions));
    for setting in &topic.configs {
        let value = setting.value.as_deref().unwrap_or("");
        let source = if setting.is_of_topic() { String::new() } else { format!("  ({})", setting.source) };
        out.push_str(&format!("{}={value}{source}\n", setting.name));
    }
    out
}

/// Formats the offset ranges on the leaders' disks and in the object store. Empty if the topic does not use a store.
fn storage_table(partitions: &[DescribedPartition]) -> String {
    let Some(first) = partitions.iter().find_map(|partition| partition.object_store) else {
        return String::new();
    };
    let heading = match first.store_use {
        StoreUse::Tiering => "old records move to the object store",
        StoreUse::Backup => "the object store holds a backup, and the disks keep all records",
        StoreUse::Restoring => "the replicas download a backup from the object store",
    };
    let mut table = table(["PARTITION", "ON DISK", "SIZE", "IN THE STORE", "SIZE", "TO UPLOAD", "BEHIND"]);
    align_right(&mut table, &[0, 1, 2, 3, 4, 5, 6]);
    for partition in partitions {
        let index = partition.partition.to_string();
        let Some(tiers) = partition.object_store else {
            table.add_row([index, "unknown".to_owned(), String::new(), "unknown".to_owned()]);
            continue;
        };
        let in_store = tiers.store_start_offset.zip(tiers.store_end_offset);
        table.add_row([
            index,
            partition
                .high_watermark
                .map_or_else(|| "unknown".to_owned(), |end| span(tiers.local_start_offset, end)),
            bytes(tiers.local_bytes),
            in_store.map_or_else(|| "none".to_owned(), |(start, end)| span(start, end)),
            bytes(tiers.store_bytes),
            bytes(tiers.upload_lag_bytes),
            tiers.upload_lag_seconds.map_or_else(|| "unknown".to_owned(), |seconds| duration(Some(seconds))),
        ]);
    }
    format!("{heading}:\n{}", text(&table))
}

/// The offsets from `start` up to `end`, as the first and the last of them.
fn span(start: i64, end: i64) -> String {
    if start < end { format!("{start}-{}", end - 1) } else { "none".to_owned() }
}

fn ids(ids: &[i32]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
