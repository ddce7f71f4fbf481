//! Deleting the oldest records of a topic (DeleteRecords, KIP-107).

use super::partitions::resolve_scopes;
use super::unsaved::{self, UnsavedRecords};
use super::{TIMEOUT_MS, settings};
use crate::CliError;
use crate::client::Client;
use crate::offsets::{self, PartitionName, Scope};
use crate::words::count;
use highwater_client::ClientError;
use highwater_core::ids::{BrokerId, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use serde::Serialize;

/// Which records to delete.
#[derive(Clone, Copy, Debug)]
pub enum Before {
    /// All records.
    End,
    /// Those below this offset.
    Offset(i64),
    /// Those before the first record of this time or later.
    Time(Timestamp),
}

/// The plan or result of trimming a topic.
#[derive(Debug, Serialize)]
pub struct Trim {
    /// The topic's name.
    pub topic: String,
    /// False while nothing is deleted.
    pub executed: bool,
    /// Counted in offsets, so transaction markers and the gaps of compaction count too.
    pub records: u64,
    /// Each partition that was named.
    pub partitions: Vec<TrimmedPartition>,
    /// The deleted offsets that the topic's backup lacks.
    #[serde(flatten)]
    pub unsaved: UnsavedRecords,
}

/// The plan or result of trimming one partition.
#[derive(Debug, Serialize)]
pub struct TrimmedPartition {
    /// Its index.
    pub partition: i32,
    /// The log start offset before the trim.
    pub log_start_offset: i64,
    /// The log start offset after the trim.
    pub new_log_start_offset: i64,
    /// The partition's high watermark.
    pub high_watermark: i64,
    /// How many offsets it loses.
    pub records: u64,
}

/// Plans the trim, and deletes the records if `execute` is set, after an attempt to update the topic's backup.
/// Without `force`, fails if the backup lacks any of these records.
pub async fn trim(
    cluster: &Client,
    scope: &Scope,
    before: Before,
    execute: bool,
    force: bool,
) -> Result<Trim, CliError> {
    let metadata = cluster.refresh(Some(&[&scope.topic])).await;
    let metadata = metadata.map_err(|error| CliError::of_topic(&scope.topic, &error))?;
    if metadata.topics.iter().any(|topic| topic.is_internal) {
        return Err(CliError::new(format!(
            "topic {} holds the cluster's own state, and is never trimmed\n  `highwater group delete` and \
             `highwater schema delete` remove groups and schemas",
            scope.topic
        )));
    }
    let mut trim = Trim::plan(cluster, scope, before).await?;
    // A caller that may not read the settings can still trim. The brokers then check the policy.
    let settings = settings::describe(cluster, &scope.topic).await.unwrap_or_default();
    let policy = settings.into_iter().find(|it| it.name == "cleanup.policy").and_then(|it| it.value);
    if policy.is_some_and(|policy| policy.contains("compact") && !policy.contains("delete")) {
        return Err(CliError::new(format!(
            "topic {} is only compacted, so its records cannot be deleted\n  cleanup.policy=compact,delete allows it, and \
             lets retention delete records too",
            scope.topic
        )));
    }
    if trim.records > 0 {
        let unsaved = unsaved::find(cluster, std::slice::from_ref(&scope.topic), execute).await;
        trim.unsaved = trim.deleted_part(unsaved);
        trim.unsaved.check(force)?;
    }
    if execute {
        trim.execute(cluster).await?;
    }
    Ok(trim)
}

impl Trim {
    /// Computes the new log start offsets, without deleting anything.
    pub async fn plan(cluster: &Client, scope: &Scope, before: Before) -> Result<Self, CliError> {
        let topic_partitions = resolve_scopes(cluster, std::slice::from_ref(scope)).await?;
        let starts = offsets::list(cluster, &topic_partitions, offsets::EARLIEST).await?;
        // Query the end offsets before the timestamp, so that a record appended between the two queries is retained.
        let ends = offsets::list(cluster, &topic_partitions, offsets::LATEST).await?;
        let by_time = match before {
            Before::Time(time) => offsets::list(cluster, &topic_partitions, time).await?,
            Before::End | Before::Offset(_) => SortedMap::new(),
        };
        let mut partitions = Vec::new();
        for topic_partition in &topic_partitions {
            let (Some(&start), Some(&end)) = (starts.get(topic_partition), ends.get(topic_partition)) else {
                return Err(CliError::new(format!(
                    "the leader of {topic_partition} reports no offsets; try again"
                )));
            };
            let requested = match before {
                Before::End => end,
                Before::Offset(offset) if offset > end => {
                    return Err(beyond_end(topic_partition, offset, end));
                }
                Before::Offset(offset) => offset,
                Before::Time(_) => by_time.get(topic_partition).copied().unwrap_or(end),
            };
            let new_start = requested.min(end).max(start);
            partitions.push(TrimmedPartition {
                partition: topic_partition.partition.0,
                log_start_offset: start,
                new_log_start_offset: new_start,
                high_watermark: end,
                records: new_start.abs_diff(start),
            });
        }
        let records = partitions.iter().map(|partition| partition.records).sum();
        Ok(Self {
            topic: scope.topic.clone(),
            executed: false,
            records,
            partitions,
            unsaved: UnsavedRecords::default(),
        })
    }

    /// Such as `12 records in 2 partitions of topic orders`.
    pub fn loss(&self) -> String {
        let losing = self.partitions.iter().filter(|partition| partition.records > 0).count();
        if losing == 0 {
            return format!("no records of topic {}", self.topic);
        }
        let partitions = count(losing as u64, "partition", "partitions");
        format!("{} in {partitions} of topic {}", count(self.records, "record", "records"), self.topic)
    }

    /// Returns the part of `unsaved` that this trim deletes.
    fn deleted_part(&self, mut unsaved: UnsavedRecords) -> UnsavedRecords {
        let new_start = |name: &PartitionName| {
            let trimmed =
                self.partitions.iter().find(|it| it.partition == name.partition.0 && it.records > 0);
            trimmed.map(|it| it.new_log_start_offset)
        };
        unsaved.retain(|name| new_start(name).is_some());
        unsaved.ranges.retain_mut(|range| {
            range.last_offset = range.last_offset.min(new_start(&range.partition).unwrap_or(0) - 1);
            range.first_offset <= range.last_offset
        });
        unsaved
    }

    /// The requests name offsets, so repeating them deletes no more.
    async fn execute(&mut self, cluster: &Client) -> Result<(), CliError> {
        let plan = &*self;
        let done = cluster.retry(|| async {
            plan.send_to_leaders(cluster).await.inspect_err(|_| cluster.forget(&plan.topic))
        });
        done.await.map_err(|error| {
            let is_refused = matches!(
                error,
                ClientError::Kafka(
                    ErrorCode::TopicAuthorizationFailed
                        | ErrorCode::PolicyViolation
                        | ErrorCode::InvalidTopicException,
                    _
                )
            );
            let outcome = if is_refused { "may not be trimmed" } else { "may be only partly trimmed" };
            CliError::call(format!("topic {} {outcome}", plan.topic), &error)
        })?;
        self.executed = true;
        Ok(())
    }

    async fn send_to_leaders(&self, cluster: &Client) -> Result<(), ClientError> {
        let mut by_leader: SortedMap<BrokerId, Vec<DeleteRecordsPartition>> = SortedMap::new();
        for trimmed in &self.partitions {
            let (leader, _) = cluster.leader(&self.topic, PartitionIndex(trimmed.partition)).await?;
            let partition = DeleteRecordsPartition {
                partition_index: trimmed.partition,
                offset: trimmed.new_log_start_offset,
            };
            by_leader.entry(leader).or_default().push(partition);
        }
        for (leader, partitions) in by_leader {
            let topics = vec![DeleteRecordsTopic { name: self.topic.clone(), partitions }];
            let response =
                cluster.send_to(leader, &DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS }).await?;
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            if let Some(refused) = results.find(|result| result.error_code.is_error()) {
                let is_policy = refused.error_code == ErrorCode::PolicyViolation;
                let reason =
                    "its cleanup.policy lacks delete, or a mirror writes it until `highwater mirror promote`";
                return Err(ClientError::Kafka(refused.error_code, is_policy.then(|| reason.to_owned())));
            }
        }
        Ok(())
    }
}

/// An offset beyond the end is an error, so that a typo cannot empty a partition.
fn beyond_end(topic_partition: &PartitionName, offset: i64, end: i64) -> CliError {
    CliError::new(format!(
        "{topic_partition} ends at offset {end}, before {offset}; nothing was deleted\n  TOPIC:0,1 names only some \
         partitions, and --all deletes all records"
    ))
}
