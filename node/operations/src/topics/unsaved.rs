//! Finds the records that the backup before a topic's deletion or trim cannot include.
//!
//! Uploads stop at the last stable offset, so an open transaction also holds back the later records of other producers.

use super::settings;
use crate::change::{distinct, require_force};
use crate::client::Client;
use crate::offsets::{self, EARLIEST, LATEST, PartitionName};
use crate::random::random;
use crate::{CliError, tiers};
use highwater_core::config::REMOTE_COPY_DISABLE;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use highwater_core::replica::Isolation;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::text::format_name_list;
use highwater_protocol::ErrorCode;
use highwater_tier::control::{
    BackupControlReply, BackupControlRequest, BackupMode, BackupOverview, BackupRequest, MissingObject,
    TopicBackupStatus,
};
use serde::Serialize;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

/// The longest that each step of the search delays a deletion.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between queries of an upload's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How to save the records while their topic still exists.
const REMEDY: &str = "to save them, run `highwater backup now TOPIC` before the deletion; it names any obstacle, and \
    waits for open transactions, which `highwater txn list` shows and `highwater txn abort ID` ends";

/// The reason why records are not in the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    OpenTransaction,
    UploadsDisabled,
    StoreUnavailable,
    ControllerTimeout,
    OtherOwner,
    UploadIncomplete,
    Unauthorized,
    ObjectsLost,
}

impl Cause {
    const fn explanation(self) -> &'static str {
        match self {
            Self::OpenTransaction => {
                "the backup ends at a transaction that is open during the deletion, so it also lacks any later \
                 records of other producers"
            }
            Self::UploadsDisabled => "uploads are turned off, for example by remote.log.copy.disable=true",
            Self::StoreUnavailable => {
                "the cluster cannot use its object store; see `highwater backup status`"
            }
            Self::ControllerTimeout => {
                "the controller did not respond in time; see `highwater backup status`"
            }
            Self::OtherOwner => "another cluster owns the object store; see `highwater backup reclaim`",
            Self::UploadIncomplete => "the last upload did not finish in time",
            Self::ObjectsLost => {
                "the object store has lost objects of the partition, and they are not replaced"
            }
            Self::Unauthorized => "you lack the permission on the cluster to check the last upload",
        }
    }
}

/// The offsets of a backed-up partition from the first that the backup may lack to the high watermark.
#[derive(Debug, Serialize)]
pub struct UnsavedRange {
    #[serde(flatten)]
    pub partition: PartitionName,
    pub first_offset: i64,
    pub last_offset: i64,
    #[serde(skip)]
    cause: Cause,
}

/// What the backup of some topics lacks, or may lack.
#[derive(Debug, Default, Serialize)]
pub struct UnsavedRecords {
    #[serde(rename = "not_backed_up", skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<UnsavedRange>,
    /// The backed-up partitions whose unsaved ranges are unknown, because a leader does not respond.
    #[serde(skip)]
    unchecked: Vec<PartitionName>,
}

impl UnsavedRecords {
    /// Drops the findings on the partitions that are not selected.
    pub fn retain(&mut self, is_selected: impl Fn(&PartitionName) -> bool) {
        self.ranges.retain(|range| is_selected(&range.partition));
        self.unchecked.retain(is_selected);
    }

    /// Fails if records may be lost, unless the user has accepted that with `force`.
    pub fn check(&self, force: bool) -> Result<(), CliError> {
        require_force(force, self.describe().map(|loss| format!("{loss}\n  {REMEDY}")).as_slice())
    }

    /// Describes the loss, if there may be any.
    pub fn describe(&self) -> Option<String> {
        let mut by_cause: SortedMap<Cause, Vec<String>> = SortedMap::new();
        for UnsavedRange { partition, first_offset, last_offset, cause } in &self.ranges {
            by_cause
                .entry(*cause)
                .or_default()
                .push(format!("{partition} (offsets {first_offset} to {last_offset})"));
        }
        let mut losses = Vec::from_iter(by_cause.into_iter().map(|(cause, names)| {
            let is_certain = matches!(cause, Cause::OpenTransaction | Cause::UploadsDisabled);
            let verdict =
                if is_certain { "no restore will bring back" } else { "a restore may not bring back" };
            format!("{verdict} {}: {}", format_name_list(&names), cause.explanation())
        }));
        let unchecked = distinct(&Vec::from_iter(self.unchecked.iter().map(|name| name.topic.clone())));
        if !unchecked.is_empty() {
            losses.push(format!(
                "the backup of {} was not checked, because a leader does not respond: a restore may lack the latest records",
                format_name_list(&unchecked)
            ));
        }
        (!losses.is_empty()).then(|| losses.join("; "))
    }
}

/// The responses of the leaders of backed-up partitions.
#[derive(Default)]
struct LeaderOffsets {
    logs: Vec<LogOffsets>,
    unchecked: Vec<PartitionName>,
}

/// The offsets of a backed-up partition on its leader.
struct LogOffsets {
    partition: PartitionName,
    start: i64,
    uploaded_end: i64,
    stable_end: i64,
    end: i64,
}

impl LogOffsets {
    fn unsaved_from(&self, first_offset: i64, cause: Cause) -> Option<UnsavedRange> {
        (first_offset < self.end).then(|| UnsavedRange {
            partition: self.partition.clone(),
            first_offset,
            last_offset: self.end - 1,
            cause,
        })
    }

    fn is_upload_enabled(&self, status: &BackupOverview) -> bool {
        status.topics.iter().any(|topic| topic.name == self.partition.topic && topic.is_upload_enabled)
    }

    /// Returns the entire log if one of the `missing` objects belongs to it.
    fn lost_with(&self, missing: &[MissingObject]) -> Option<UnsavedRange> {
        let name = self.partition.to_string();
        let has_lost_object = missing.iter().any(|object| object.partition == name);
        has_lost_object.then(|| self.unsaved_from(self.start, Cause::ObjectsLost))?
    }

    /// Returns the range that an upload cannot save.
    fn predict(&self, status: &Result<BackupOverview, Cause>) -> Option<UnsavedRange> {
        match status {
            Ok(status) if self.is_upload_enabled(status) => {
                self.unsaved_from(self.stable_end, Cause::OpenTransaction)
            }
            Ok(_) => self.unsaved_from(self.uploaded_end, Cause::UploadsDisabled),
            // The new owner may discard anything that this cluster has uploaded.
            Err(Cause::OtherOwner) => self.unsaved_from(self.start, Cause::OtherOwner),
            Err(cause) => self.unsaved_from(self.uploaded_end, *cause),
        }
    }

    /// Returns the end of the partition in the newest backup, if an upload should advance it.
    fn pending_from(&self, status: &BackupOverview) -> Option<i64> {
        let topic = status.topics.iter().find(|topic| topic.name == self.partition.topic)?;
        let saved = topic.backup_ends.get(usize::try_from(self.partition.partition.0).ok()?)?;
        let saved_end = saved.map_or(self.start, |(end, _)| end.0.max(self.start));
        (topic.is_upload_enabled && saved_end < self.stable_end).then_some(saved_end)
    }
}

/// Finds the records of `topics` that a deletion would lose. If the caller will `execute` it, first tries to save them.
pub async fn find(cluster: &Client, topics: &[String], execute: bool) -> UnsavedRecords {
    if execute { find_after_upload(cluster, topics).await } else { predict(cluster, topics).await }
}

/// Predicts the ranges that the last backup of `topics` will lack. Waits only briefly for the leaders, because a topic
/// without leaders must remain deletable with `--force`.
async fn predict(cluster: &Client, topics: &[String]) -> UnsavedRecords {
    let status = match query_status(cluster, &BackupControlRequest::AuditedStatus).await {
        // The audit of a large store can outlast the timeout.
        Err(Cause::ControllerTimeout) => query_status(cluster, &BackupControlRequest::Status).await,
        status => status,
    };
    let LeaderOffsets { logs, unchecked } = query_leaders(cluster, topics, status.as_ref().ok()).await;
    if logs.is_empty() {
        return UnsavedRecords { ranges: Vec::new(), unchecked };
    }
    let missing = status.as_ref().map(|status| status.missing.clone()).unwrap_or_default();
    let status = check_writable(cluster, status).await;
    let ranges = logs.iter().filter_map(|log| log.lost_with(&missing).or_else(|| log.predict(&status)));
    UnsavedRecords { ranges: ranges.collect(), unchecked }
}

/// Like [`predict`], but first backs up the pending records, and so also finds the failures that only an upload reveals.
/// In the time that the upload leaves, the cluster replaces the objects that the store has lost.
async fn find_after_upload(cluster: &Client, topics: &[String]) -> UnsavedRecords {
    let status = query_status(cluster, &BackupControlRequest::Status).await;
    let LeaderOffsets { logs, unchecked } = query_leaders(cluster, topics, status.as_ref().ok()).await;
    if logs.is_empty() {
        return UnsavedRecords { ranges: Vec::new(), unchecked };
    }
    let mut status = check_writable(cluster, status).await;
    let mut failure = None;
    let started_at = Instant::now();
    if status.as_ref().is_ok_and(|status| logs.iter().any(|log| log.pending_from(status).is_some())) {
        failure = timeout(SEARCH_TIMEOUT, back_up(cluster, topics, BackupMode::UploadOnly))
            .await
            .ok()
            .and_then(Result::err);
        status = check_writable(cluster, query_status(cluster, &BackupControlRequest::Status).await).await;
    }
    let mut missing = Vec::new();
    if status.is_ok()
        && let Some(remaining) = SEARCH_TIMEOUT.checked_sub(started_at.elapsed())
        && let Ok(Ok(unrepaired)) =
            timeout(remaining, back_up(cluster, topics, BackupMode::AuditAndUpload)).await
    {
        missing = unrepaired;
    }
    if let Ok(status) = &status {
        back_up_groups(cluster, status).await;
    }
    let ranges = logs.iter().filter_map(|log| {
        if let Some(lost) = log.lost_with(&missing) {
            return Some(lost);
        }
        match status.as_ref().ok().and_then(|status| log.pending_from(status)) {
            Some(offset) => log.unsaved_from(offset, failure.unwrap_or(Cause::UploadIncomplete)),
            None => log.predict(&status),
        }
    });
    UnsavedRecords { ranges: ranges.collect(), unchecked }
}

/// Uploads the groups' latest offsets, which come back with a restored topic. After a failure, a restore uses older ones.
async fn back_up_groups(cluster: &Client, status: &BackupOverview) {
    let mut topics = Vec::from([OFFSETS_TOPIC, SHARE_STATE_TOPIC].map(str::to_owned));
    topics.retain(|name| status.topics.iter().any(|topic| topic.name == *name));
    // A request without topics would upload all of them.
    if !topics.is_empty() {
        let _ = timeout(SEARCH_TIMEOUT, back_up(cluster, &topics, BackupMode::UploadOnly)).await;
    }
}

/// Queries each topic separately, so that an unresponsive leader leaves only its own topics unchecked.
async fn query_leaders(
    cluster: &Client,
    topics: &[String],
    status: Option<&BackupOverview>,
) -> LeaderOffsets {
    let mut queries = JoinSet::new();
    for name in distinct(topics) {
        let topic = status.and_then(|status| status.topics.iter().find(|topic| topic.name == name));
        queries.spawn(query_topic(cluster.clone(), name, topic.cloned()));
    }
    let mut all = LeaderOffsets::default();
    for found in queries.join_all().await {
        all.logs.extend(found.logs);
        all.unchecked.extend(found.unchecked);
    }
    all.logs.sort_by(|a, b| a.partition.cmp(&b.partition));
    all.unchecked.sort();
    all
}

async fn query_topic(cluster: Client, name: String, status: Option<TopicBackupStatus>) -> LeaderOffsets {
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let tiers = timeout_at(deadline, tiers::of_topics(&cluster, std::slice::from_ref(&name))).await;
    let mut uploads =
        SortedMap::from_iter(tiers.into_iter().flatten().map(|(name, tiers)| (name, tiers.store_end_offset)));
    let mut unchecked = SortedSet::from_iter(uploads.keys().cloned());
    if let Some(status) = status {
        let is_paused = !status.is_upload_enabled && has_paused_uploads(&cluster, &name).await;
        for (saved, index) in status.backup_ends.iter().zip(0..) {
            // An untiered topic in a cluster without `highwater.tiering.backup` has no backup that could lack records.
            if !(status.is_upload_enabled || is_paused || saved.is_some_and(|(end, _)| end.0 > 0)) {
                continue;
            }
            let partition = PartitionName::new(&name, index);
            unchecked.insert(partition.clone());
            // A leader reports nothing for a partition whose uploads have never been on.
            if !status.is_upload_enabled {
                uploads.entry(partition).or_insert(saved.map(|(end, _)| end.0));
            }
        }
    }
    let logs = timeout_at(deadline, query_logs(&cluster, uploads)).await.ok().flatten().unwrap_or_default();
    for log in &logs {
        unchecked.remove(&log.partition);
    }
    LeaderOffsets { logs, unchecked: unchecked.into_iter().collect() }
}

async fn has_paused_uploads(cluster: &Client, topic: &str) -> bool {
    let settings = settings::describe(cluster, topic).await.unwrap_or_default();
    settings.iter().any(|it| it.name == REMOTE_COPY_DISABLE && it.value.as_deref() == Some("true"))
}

/// Queries the partitions in `uploads`, which holds the end of each one's uploads. Returns `None` if a query fails.
async fn query_logs(
    cluster: &Client,
    uploads: SortedMap<PartitionName, Option<i64>>,
) -> Option<Vec<LogOffsets>> {
    let backed_up = Vec::from_iter(uploads.keys().cloned());
    let starts = offsets::list(cluster, &backed_up, EARLIEST).await.ok()?;
    // In the opposite order, a record appended between the queries would look like an open transaction.
    let ends = offsets::list(cluster, &backed_up, LATEST).await.ok()?;
    let stable_ends =
        offsets::list_readable(cluster, &backed_up, LATEST, Isolation::ReadCommitted).await.ok()?;
    let logs = uploads.into_iter().filter_map(|(partition, uploaded_end)| {
        let start = *starts.get(&partition)?;
        Some(LogOffsets {
            start,
            uploaded_end: uploaded_end.map_or(start, |end| end.max(start)),
            stable_end: *stable_ends.get(&partition)?,
            end: *ends.get(&partition)?,
            partition,
        })
    });
    Some(logs.collect())
}

async fn query_status(cluster: &Client, request: &BackupControlRequest) -> Result<BackupOverview, Cause> {
    match send(cluster, request).await? {
        BackupControlReply::Status(status) => Ok(status),
        _ => Err(Cause::StoreUnavailable),
    }
}

/// Returns `status`, or the reason why the cluster may be unable to write another backup.
async fn check_writable(
    cluster: &Client,
    status: Result<BackupOverview, Cause>,
) -> Result<BackupOverview, Cause> {
    let status = status?;
    // The controller notices a takeover only at its next periodic check.
    let owner_query = BackupControlRequest::Reclaim { expected_generation: None, execute: false };
    if let Ok(BackupControlReply::Owner(owner)) = send(cluster, &owner_query).await
        && owner.marker.is_some()
        && !owner.is_owned
    {
        return Err(Cause::OtherOwner);
    }
    if status.may_write && status.fault.is_none() { Ok(status) } else { Err(Cause::StoreUnavailable) }
}

/// Returns the lost objects that an audit could not replace.
async fn back_up(cluster: &Client, topics: &[String], mode: BackupMode) -> Result<Vec<MissingObject>, Cause> {
    let id = u64::from_le_bytes(random().map_err(|_| Cause::UploadIncomplete)?);
    let request = BackupControlRequest::BackUp(BackupRequest::new(id, topics.to_vec(), mode));
    loop {
        match send(cluster, &request).await? {
            BackupControlReply::InProgress(_) => tokio::time::sleep(POLL_INTERVAL).await,
            BackupControlReply::BackedUp(gaps) => return Ok(gaps.missing),
            BackupControlReply::Status(_) | BackupControlReply::Owner(_) => {
                return Err(Cause::UploadIncomplete);
            }
        }
    }
}

async fn send(cluster: &Client, command: &BackupControlRequest) -> Result<BackupControlReply, Cause> {
    let request = command.to_restore_request();
    let sending = async { cluster.any().await?.restore(&request).await };
    let response = timeout(SEARCH_TIMEOUT, sending).await.map_err(|_| Cause::ControllerTimeout)?;
    let response = response.map_err(|_| Cause::StoreUnavailable)?;
    if response.error_code == ErrorCode::ClusterAuthorizationFailed {
        return Err(Cause::Unauthorized);
    }
    BackupControlReply::decode(&response.survey).ok_or(Cause::StoreUnavailable)
}
