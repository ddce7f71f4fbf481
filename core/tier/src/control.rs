//! The messages between the `highwater backup` command and the active controller. They are carried in the
//! Restore request and its response.

use crate::backup::BackupName;
use crate::upload::UploadShortfall;
use bytes::Bytes;
use highwater_core::ids::{BrokerId, Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use highwater_protocol::messages::RestoreRequest;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

/// The first byte of an encoded `highwater backup` request. It distinguishes the request from the Restore API's
/// other payload, a `RestorePayload` (metadata to restore), which never starts with this byte. Older releases
/// therefore reject the request.
const REQUEST_TAG: u8 = 0xff;

/// The encoding of [`BackupControlRequest::AuditedStatus`]: that of `Status`, and a byte that older releases ignore.
const AUDITED_STATUS: &[u8] = &[REQUEST_TAG, 0, 1];

/// A request from `highwater backup` to the active controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupControlRequest {
    /// Queries the list of backups, and how much of each topic the newest backup covers.
    Status,
    /// Starts a backup immediately. The backup runs in the background, and the command polls by repeating the
    /// request with the same id.
    BackUp(BackupRequest),
    /// Takes ownership of the object store back for this cluster, by writing the ownership marker (the object
    /// that names the store's owner) of the next generation.
    Reclaim {
        /// The generation of the store's newest ownership marker as shown to the operator, or `None` if the
        /// store had no marker. Nothing is reclaimed if the generation has changed since.
        expected_generation: Option<u32>,
        /// Whether to take ownership of the object store. If false, the request is a dry run that only reports
        /// the current owner.
        execute: bool,
    },
    /// Like `Status`, but also checks that the store has the objects of the newest backup.
    AuditedStatus,
}

/// Whether a backup first checks the store for lost objects, and replaces them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupMode {
    UploadOnly,
    AuditAndUpload,
}

/// An operator's request for an immediate backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRequest {
    /// A random number that identifies the request when the command polls for the result.
    #[serde(rename = "number")]
    pub id: u64,
    /// The names of the topics whose records the brokers upload for this backup. Empty means all topics. The
    /// backup always includes the metadata of all topics.
    pub topics: Vec<String>,
    /// Whether to check the store for missing objects before the backup.
    #[serde(rename = "audits")]
    pub audit: bool,
    /// Whether to upload again every log that is complete on its local disk.
    #[serde(rename = "is_anew")]
    pub reupload_all: bool,
    /// Whether a tiered partition whose manifest (its list of uploaded objects) is lost abandons the records
    /// that are no longer on its local disk. Takes effect only with `audit`, which detects the loss.
    #[serde(rename = "gives_up_lost")]
    pub abandon_lost: bool,
}

impl BackupRequest {
    /// Creates a request that replaces no intact objects and abandons no records.
    pub fn new(id: u64, topics: Vec<String>, mode: BackupMode) -> Self {
        Self { id, topics, audit: mode == BackupMode::AuditAndUpload, ..Self::default() }
    }
}

/// The active controller's reply to a [`BackupControlRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupControlReply {
    /// The reply to [`BackupControlRequest::Status`].
    Status(BackupOverview),
    /// The backup is still running. The text describes what it is waiting for.
    InProgress(String),
    /// The backup has been written. The value lists any requested data that it lacks.
    BackedUp(BackupGaps),
    /// The reply to [`BackupControlRequest::Reclaim`]: the store's ownership after the request.
    Owner(OwnershipReport),
}

/// The requested data that a completed backup does not contain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupGaps {
    /// The objects that the backup's check of the store found missing, and that no broker has replaced from its
    /// local disk. Empty if the request did not ask for that check (`audit`).
    pub missing: Vec<MissingObject>,
    /// The partitions, as `topic-number`, whose leaders could not complete the upload, each with the reason.
    pub shortfalls: Vec<(String, UploadShortfall)>,
    /// The records that the backup marks as lost. Encoded after the reply; see [`BackupControlReply::encode`].
    #[serde(skip)]
    pub lost_ranges: Vec<LostOffsetRange>,
}

/// A range of offsets whose records the cluster had already lost when it uploaded them. The field names appear
/// in the JSON of `highwater backup` and `highwater restore`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostOffsetRange {
    pub topic: String,
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
}

impl LostOffsetRange {
    /// Describes `offsets` of partition `partition` of the topic named `topic`.
    pub fn new(topic: &str, partition: PartitionIndex, offsets: &Range<Offset>) -> Self {
        Self {
            topic: topic.to_owned(),
            partition: partition.0,
            first_offset: offsets.start.0,
            last_offset: offsets.end.0 - 1,
        }
    }
}

impl fmt::Display for LostOffsetRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, first_offset, last_offset } = self;
        write!(f, "{topic}-{partition}, offsets {first_offset} to {last_offset}")
    }
}

/// An object that the cluster's metadata reference, but that is missing from the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingObject {
    /// The object's partition, as `topic-number`, or `metadata` for a metadata backup.
    pub partition: String,
    /// The object's name in the store.
    pub object: String,
    /// Whether the missing object is the partition's manifest: the list of its uploaded objects, without which
    /// none of them can be read.
    pub is_manifest: bool,
}

/// The state of a cluster's backups, as reported by `highwater backup status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupOverview {
    /// The URL of the object store (`highwater.tiering.url`).
    pub url: String,
    /// The metadata backups in the store, oldest first, up to the newest readable one. Empty if another
    /// cluster, or a copy of this cluster, wrote that one.
    pub backups: Vec<BackupName>,
    /// The time in milliseconds for which the metadata have had changes that are in no backup. Zero if the
    /// newest backup is current.
    pub lag_ms: u64,
    /// The configured upload interval in milliseconds (`highwater.tiering.interval.ms`).
    pub interval_ms: u64,
    /// A description of the problem that prevents the controller from using the store normally, if there is
    /// one.
    pub fault: Option<String>,
    /// Whether the controller may write to the object store: its cluster owns the store, and either holds the
    /// store's write lease or uses no lease.
    pub may_write: bool,
    /// The objects that the last check of the store found missing, and that have not been uploaded again from a
    /// local disk since.
    pub missing: Vec<MissingObject>,
    /// The backup status of each topic that currently exists in the cluster.
    pub topics: Vec<TopicBackupStatus>,
    /// The records that the store marked as lost at its last check. Encoded after the reply; see
    /// [`BackupControlReply::encode`].
    #[serde(skip)]
    pub lost_ranges: Vec<LostOffsetRange>,
    /// The milliseconds since the controller checked the objects of the newest backup. Only the reply to
    /// [`BackupControlRequest::AuditedStatus`] has it. Encoded after `lost_ranges`.
    #[serde(skip)]
    pub audit_age_ms: Option<u64>,
    /// Whether the controller deletes nothing, because its [placement](crate::placement) has changed. Encoded after
    /// `audit_age_ms`, and only together with it.
    #[serde(skip)]
    pub are_deletions_withheld: bool,
}

/// The backup and upload progress of one topic, as part of a [`BackupOverview`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicBackupStatus {
    pub name: String,
    /// Whether the topic's configuration causes its new records to be uploaded.
    pub is_upload_enabled: bool,
    /// For each partition, the end offset in the newest backup and the time at which it was uploaded. `None` if
    /// that backup does not cover the partition.
    pub backup_ends: Vec<Option<(Offset, Timestamp)>>,
    /// For each partition, the end offset uploaded so far and the time of that upload, or `None` if there is no
    /// upload. The next backup will cover these records.
    pub uploaded_ends: Vec<Option<(Offset, Timestamp)>>,
}

/// The cluster id that an [`OwnershipReport`] has for a marker that cannot be decoded.
pub const UNKNOWN_OWNER: &str = "unknown";

/// The controller's report on which cluster owns a store, for `highwater backup reclaim`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnershipReport {
    /// The generation of the newest ownership marker (the object that names the store's owner) and the id of
    /// the cluster that wrote it. The id is [`UNKNOWN_OWNER`] if the marker cannot be decoded. `None` if the
    /// store has no marker.
    pub marker: Option<(u32, String)>,
    /// Whether this cluster is the undisputed owner of the object store: no other cluster holds the write lease
    /// or has contested the ownership, and no restore is pending.
    pub is_owned: bool,
    /// Whether the store belongs to an unrelated cluster, so that this cluster may not reclaim it. That is the
    /// case if another cluster wrote the newest backup, and the ownership markers do not show that this cluster
    /// has owned the store.
    pub is_unrelated: bool,
    /// The user topics for which the newest backup may have records that this cluster lacks.
    /// Empty unless `newest_backup_at` is set.
    pub topics_ahead: Vec<String>,
    /// The time of the store's newest backup, if another cluster or a copy of this cluster wrote it. Always
    /// `None` if `is_owned` or `is_unrelated` is set.
    pub newest_backup_at: Option<Timestamp>,
    /// The controller node of another cluster that holds the store's write lease (the renewable permission to
    /// write to the store). `None` unless such a lease exists and is neither released nor expired.
    pub foreign_lease_holder: Option<BrokerId>,
    /// Whether this cluster owns the store, but deletes nothing until a reclaim confirms the controller's new
    /// [placement](crate::placement). Encoded after the reply; see [`BackupControlReply::encode`].
    #[serde(skip)]
    pub are_deletions_withheld: bool,
}

impl BackupOverview {
    /// Removes the entries, missing objects and lost ranges of all topics for which `is_selected` returns false.
    pub fn retain_topics(&mut self, is_selected: impl Fn(&str) -> bool) {
        self.topics.retain(|topic| is_selected(&topic.name));
        self.lost_ranges.retain(|lost| is_selected(&lost.topic));
        self.missing
            .retain(|missing| missing.partition.rsplit_once('-').is_none_or(|(topic, _)| is_selected(topic)));
    }
}

impl BackupControlRequest {
    /// Whether the request only queries the status, and so needs no permission to alter the cluster.
    pub const fn is_status(&self) -> bool {
        matches!(self, Self::Status | Self::AuditedStatus)
    }

    /// Encodes the request as the payload of a Restore request.
    pub fn encode(&self) -> Bytes {
        if *self == Self::AuditedStatus {
            return Bytes::from_static(AUDITED_STATUS);
        }
        postcard::serialize_with_flavor(self, vec![REQUEST_TAG])
            .expect("postcard can serialize every field")
            .into()
    }

    /// Returns the Restore request that carries this request.
    pub fn to_restore_request(&self) -> RestoreRequest {
        RestoreRequest { restoration: self.encode(), validate_only: self.is_status() }
    }

    /// Decodes the output of [`BackupControlRequest::encode`]. Returns `None` if the bytes are malformed or are
    /// not a `highwater backup` request.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes == AUDITED_STATUS {
            return Some(Self::AuditedStatus);
        }
        postcard::from_bytes(bytes.strip_prefix(&[REQUEST_TAG])?).ok()
    }
}

impl BackupControlReply {
    /// Encodes the reply as the payload of a Restore response. The fields that serde skips follow the reply, where the
    /// commands of older releases ignore them.
    pub fn encode(&self) -> Bytes {
        let lost_ranges = match self {
            Self::Status(BackupOverview { lost_ranges, .. })
            | Self::BackedUp(BackupGaps { lost_ranges, .. }) => &lost_ranges[..],
            Self::InProgress(_) | Self::Owner(_) => &[],
        };
        let bytes = match self {
            Self::Status(BackupOverview { audit_age_ms: Some(age), are_deletions_withheld, .. }) => {
                postcard::to_vec(&(self, lost_ranges, age, are_deletions_withheld))
            }
            Self::Owner(report) if report.are_deletions_withheld => postcard::to_vec(&(self, true)),
            _ if lost_ranges.is_empty() => postcard::to_vec(self),
            _ => postcard::to_vec(&(self, lost_ranges)),
        };
        bytes.expect("postcard can serialize every field").into()
    }

    /// Decodes the output of [`BackupControlReply::encode`]. Returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut reply, mut rest) = postcard::take_from_bytes(bytes).ok()?;
        if let Self::Status(BackupOverview { lost_ranges, .. })
        | Self::BackedUp(BackupGaps { lost_ranges, .. }) = &mut reply
            && !rest.is_empty()
        {
            (*lost_ranges, rest) = postcard::take_from_bytes(rest).ok()?;
        }
        if let Self::Status(status) = &mut reply
            && !rest.is_empty()
        {
            let (age, tail) = postcard::take_from_bytes(rest).ok()?;
            status.audit_age_ms = Some(age);
            rest = tail;
        }
        if let Self::Status(BackupOverview { are_deletions_withheld, .. })
        | Self::Owner(OwnershipReport { are_deletions_withheld, .. }) = &mut reply
            && !rest.is_empty()
        {
            *are_deletions_withheld = postcard::from_bytes(rest).ok()?;
        }
        Some(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replies_with(lost_ranges: Vec<LostOffsetRange>) -> [BackupControlReply; 2] {
        [
            BackupControlReply::BackedUp(BackupGaps {
                lost_ranges: lost_ranges.clone(),
                ..Default::default()
            }),
            BackupControlReply::Status(BackupOverview { lost_ranges, ..Default::default() }),
        ]
    }

    #[test]
    fn older_releases_read_an_audited_status_as_a_plain_one() {
        let bytes = BackupControlRequest::AuditedStatus.encode();
        assert_eq!(BackupControlRequest::decode(&bytes), Some(BackupControlRequest::AuditedStatus));
        assert_eq!(postcard::from_bytes(&bytes[1..]), Ok(BackupControlRequest::Status));
    }

    #[test]
    fn lost_ranges_extend_a_reply_that_older_releases_still_decode() {
        let lost = LostOffsetRange::new("orders", PartitionIndex(2), &(Offset(5)..Offset(8)));
        for (extended, plain) in replies_with(vec![lost]).into_iter().zip(replies_with(Vec::new())) {
            assert_eq!(BackupControlReply::decode(&extended.encode()), Some(extended.clone()));
            assert_eq!(postcard::from_bytes::<BackupControlReply>(&extended.encode()).as_ref(), Ok(&plain));
            assert_eq!(BackupControlReply::decode(&postcard::to_vec(&plain).unwrap()), Some(plain));
        }
    }
}
