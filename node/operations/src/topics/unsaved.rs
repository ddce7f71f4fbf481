//! Finds the records that the backup before a topic's deletion or trim cannot include.
//!
//! Uploads stop at the last stable offset, so an open transaction also holds back the later records of other producers.

use crate::client::Client;
use crate::offsets::{self, EARLIEST, LATEST, PartitionName};
use crate::random::random;
use crate::tiers;
use highwater_core::replica::Isolation;
use highwater_core::sorted::SortedMap;
use highwater_core::text::format_name_list;
use highwater_protocol::ErrorCode;
use highwater_tier::control::{
    BackupControlReply, BackupControlRequest, BackupMode, BackupOverview, BackupRequest, MissingObject,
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
pub const REMEDY: &str = "to save them, run `highwater backup now TOPIC` before the deletion; it names any obstacle, and \
    waits for open transactions, which `highwater txn list` shows and `highwater txn abort ID` ends";

/// The reason why records are not in the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    OpenTransaction,
    UploadsDisabled,
    StoreUnavailable,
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

/// Predicts the ranges that the last backup of `topics` will lack. Omits partitions whose leader does not respond in
/// time, because such a topic must remain deletable.
pub async fn find(cluster: &Client, topics: &[String]) -> Vec<UnsavedRange> {
    let Ok(Some(logs)) = timeout(SEARCH_TIMEOUT, query_logs(cluster, topics)).await else {
        return Vec::new();
    };
    let status = query_status(cluster).await;
    let missing = match send(cluster, &BackupControlRequest::AuditedStatus).await {
        Ok(BackupControlReply::Status(audited)) => audited.missing,
        _ => Vec::new(),
    };
    logs.iter().filter_map(|log| log.lost_with(&missing).or_else(|| log.predict(&status))).collect()
}

/// Like [`find`], but first backs up the pending records, and so also finds the failures that only an upload reveals.
/// In the time that the upload leaves, the cluster replaces the objects that the store has lost.
pub async fn find_after_upload(cluster: &Client, topics: &[String]) -> Vec<UnsavedRange> {
    let Ok(Some(logs)) = timeout(SEARCH_TIMEOUT, query_logs(cluster, topics)).await else {
        return Vec::new();
    };
    let mut status = query_status(cluster).await;
    let mut failure = None;
    let started_at = Instant::now();
    if status.as_ref().is_ok_and(|status| logs.iter().any(|log| log.pending_from(status).is_some())) {
        failure = timeout(SEARCH_TIMEOUT, back_up(cluster, topics, BackupMode::UploadOnly))
            .await
            .ok()
            .and_then(Result::err);
        status = query_status(cluster).await;
    }
    let mut missing = Vec::new();
    if status.is_ok()
        && let Some(remaining) = SEARCH_TIMEOUT.checked_sub(started_at.elapsed())
        && let Ok(Ok(unrepaired)) =
            timeout(remaining, back_up(cluster, topics, BackupMode::AuditAndUpload)).await
    {
        missing = unrepaired;
    }
    Vec::from_iter(logs.iter().filter_map(|log| {
        if let Some(lost) = log.lost_with(&missing) {
            return Some(lost);
        }
        match status.as_ref().ok().and_then(|status| log.pending_from(status)) {
            Some(offset) => log.unsaved_from(offset, failure.unwrap_or(Cause::UploadIncomplete)),
            None => log.predict(&status),
        }
    }))
}

/// Returns a warning about those backed-up `topics` whose unsaved ranges are unknown, because a leader does not respond.
pub async fn describe_unchecked(cluster: &Client, topics: &[String]) -> Option<String> {
    let Ok(BackupControlReply::Status(status)) = send(cluster, &BackupControlRequest::Status).await else {
        return None;
    };
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let mut queries = JoinSet::new();
    for topic in
        status.topics.into_iter().filter(|topic| topic.is_upload_enabled && topics.contains(&topic.name))
    {
        let cluster = cluster.clone();
        queries.spawn(async move {
            let indexes = (0..).take(topic.backup_ends.len());
            let partitions = Vec::from_iter(indexes.map(|index| PartitionName::new(&topic.name, index)));
            let ends = timeout_at(deadline, offsets::list(&cluster, &partitions, LATEST)).await;
            let is_checked = matches!(ends, Ok(Ok(ends)) if ends.len() == partitions.len());
            (!is_checked).then_some(topic.name)
        });
    }
    let mut unchecked = Vec::from_iter(queries.join_all().await.into_iter().flatten());
    unchecked.sort();
    (!unchecked.is_empty()).then(|| {
        format!(
            "the backup of {} was not checked, because a leader does not respond: a restore may lack the latest records",
            format_name_list(&unchecked)
        )
    })
}

/// Returns the end of the uploads of each partition of `topics`. The result is empty if the cluster has no store.
async fn query_uploads(cluster: &Client, topics: &[String]) -> SortedMap<PartitionName, Option<i64>> {
    let tiers = tiers::of_topics(cluster, topics).await;
    let mut uploads =
        SortedMap::from_iter(tiers.into_iter().map(|(name, tiers)| (name, tiers.store_end_offset)));
    let has_unreported_topic = topics.iter().any(|topic| uploads.keys().all(|name| name.topic != *topic));
    // A leader reports nothing for a partition whose uploads have never been on.
    if has_unreported_topic
        && let Ok(BackupControlReply::Status(status)) = send(cluster, &BackupControlRequest::Status).await
    {
        for topic in
            status.topics.iter().filter(|topic| !topic.is_upload_enabled && topics.contains(&topic.name))
        {
            for (saved, index) in topic.backup_ends.iter().zip(0..) {
                uploads.entry(PartitionName::new(&topic.name, index)).or_insert(saved.map(|(end, _)| end.0));
            }
        }
    }
    uploads
}

/// Returns `None` if the cluster has no store, or a query fails.
async fn query_logs(cluster: &Client, topics: &[String]) -> Option<Vec<LogOffsets>> {
    let uploads = query_uploads(cluster, topics).await;
    if uploads.is_empty() {
        return None;
    }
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

/// Returns the state of the backups, or the reason why the cluster may be unable to write another.
async fn query_status(cluster: &Client) -> Result<BackupOverview, Cause> {
    let BackupControlReply::Status(status) = send(cluster, &BackupControlRequest::Status).await? else {
        return Err(Cause::StoreUnavailable);
    };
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
    let Ok(Ok(response)) = timeout(SEARCH_TIMEOUT, sending).await else {
        return Err(Cause::StoreUnavailable);
    };
    if response.error_code == ErrorCode::ClusterAuthorizationFailed {
        return Err(Cause::Unauthorized);
    }
    BackupControlReply::decode(&response.survey).ok_or(Cause::StoreUnavailable)
}

/// Describes the loss of `ranges`, if there are any.
pub fn describe(ranges: &[UnsavedRange]) -> Option<String> {
    let mut by_cause: SortedMap<Cause, Vec<String>> = SortedMap::new();
    for UnsavedRange { partition, first_offset, last_offset, cause } in ranges {
        by_cause
            .entry(*cause)
            .or_default()
            .push(format!("{partition} (offsets {first_offset} to {last_offset})"));
    }
    let losses = Vec::from_iter(by_cause.into_iter().map(|(cause, names)| {
        let is_certain = matches!(cause, Cause::OpenTransaction | Cause::UploadsDisabled);
        let verdict = if is_certain { "no restore will bring back" } else { "a restore may not bring back" };
        format!("{verdict} {}: {}", format_name_list(&names), cause.explanation())
    }));
    (!losses.is_empty()).then(|| losses.join("; "))
}
