//! The active controller's handling of the `highwater backup` commands ([`highwater_tier::control`]).

use super::backup_requests::BackupRequests;
use super::store_maintenance::StoreMaintenance;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::{FORMAT_FEATURE, MetadataImage, Topic};
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Timestamp;
use highwater_tier::control::{
    BackupControlReply, BackupControlRequest, BackupOverview, MissingObject, OwnershipReport,
    TopicBackupStatus, UNKNOWN_OWNER,
};
use highwater_tier::history::{self, RestoreReceipt, is_own_history};
use highwater_tier::ownership::{self, OwnershipError, OwnershipStatus, StoreOwner};
use highwater_tier::placement::PlacementStatus;
use highwater_tier::store::Store;
use highwater_tier::upload::UploaderSettings;
use highwater_tier::{backup, lease};
use std::error::Error;

/// The reason why a `highwater backup` command was rejected, as a message for the operator.
type CommandError = Box<dyn Error + Send + Sync>;

impl BackupRequests {
    /// Executes a `highwater backup` command on the active controller.
    pub(crate) async fn handle_command(
        &self,
        command: BackupControlRequest,
    ) -> Result<BackupControlReply, CommandError> {
        let (bucket, image) = (&self.maintenance.bucket, self.maintenance.view.image());
        if !bucket.is_configured() {
            return Err(
                "the active controller has no object store: set highwater.tiering.url on every node".into()
            );
        }
        if !command.is_status() && !image.supports_store_lease() {
            let reason = format!(
                "this needs level 7 of {FORMAT_FEATURE}; `highwater cluster features upgrade` raises it"
            );
            return Err(reason.into());
        }
        match command {
            BackupControlRequest::Status | BackupControlRequest::AuditedStatus => {
                // Serialize status requests: each loads a complete backup, and any principal that may describe
                // the cluster can send one.
                let guard = self.status_lock.lock().await;
                let (mut status, pointers) = status(&self.maintenance, &image).await?;
                drop(guard);
                if command == BackupControlRequest::AuditedStatus && status.fault.is_none() {
                    self.auditor.recheck_lost_objects(&self.maintenance).await;
                }
                let findings = self.auditor.findings();
                let damaged_backups =
                    std::mem::replace(&mut status.missing, findings.missing_objects(&image));
                status.lost_ranges = findings.lost_ranges(&image);
                if command == BackupControlRequest::AuditedStatus
                    && status.fault.is_none()
                    && !status.backups.is_empty()
                {
                    let store = bucket.store().ok_or("the object store has changed; try again")?;
                    let audit =
                        self.auditor.audit_backup(&self.maintenance, &*store, pointers, &mut status).await;
                    status.fault = audit.err().map(|error| format!("its objects cannot be checked: {error}"));
                    status.missing.extend(damaged_backups);
                }
                Ok(BackupControlReply::Status(status))
            }
            BackupControlRequest::BackUp(request) => match bucket.fault_message() {
                // Waiting is futile, because only an operator can resolve this.
                Some(reason) if bucket.is_owned_elsewhere() || bucket.is_acquisition_refused() => {
                    Err(reason.into())
                }
                Some(reason) if !bucket.is_usable() => Ok(BackupControlReply::InProgress(reason)),
                _ if bucket.generation().is_none() => Ok(BackupControlReply::InProgress(
                    "the controller does not hold the lease on the store yet".to_owned(),
                )),
                _ => Ok(self.poll_backup(request)),
            },
            BackupControlRequest::Reclaim { expected_generation, execute: should_execute } => {
                reclaim(&self.maintenance, &image, expected_generation, should_execute).await
            }
        }
    }
}

/// Returns the status without the findings of audits, and the pointers of the newest readable backup. The status lists
/// the newer backups as missing.
async fn status(
    maintenance: &StoreMaintenance,
    image: &MetadataImage,
) -> Result<(BackupOverview, Vec<(TopicPartition, ManifestPointer)>), CommandError> {
    let (bucket, config) = (&maintenance.bucket, maintenance.view.broker_config());
    let store = bucket.store().ok_or_else(|| bucket.fault_message().unwrap_or_default())?;
    let mut backups = backup::list(&*store).await?;
    let newest = history::newest_backup(&*store, &backups).await?.map(|chosen| chosen.backup);
    // A backup from another cluster, or from a copy of this one, contains none of this cluster's records.
    let is_own_backup = |saved: &backup::MetadataBackup| {
        is_own_history(image, &saved.image)
            || (bucket.is_usable() && saved.image.store_mark() == image.store_mark())
    };
    let newest = newest.filter(is_own_backup);
    let usable = backups.partition_point(|name| newest.as_ref().is_some_and(|newest| *name <= newest.name));
    let missing = Vec::from_iter(backups.drain(usable..).map(|name| MissingObject {
        partition: "metadata".to_owned(),
        object: name.to_string(),
        is_manifest: false,
    }));
    let topic_status = |topic: &Topic| TopicBackupStatus {
        name: topic.name.to_string(),
        is_upload_enabled: UploaderSettings::new(
            &maintenance.view.topic_config(image, topic.id),
            topic.is_internal(),
            &config.tiering,
        )
        .is_upload_enabled,
        backup_ends: uploaded_ends(topic, newest.as_ref().map(|newest| &newest.image)),
        uploaded_ends: uploaded_ends(topic, Some(image)),
    };
    let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let staleness = bucket.backup_status().stale_since.map(|since| maintenance.clock().mono().since(since));
    let overview = BackupOverview {
        url: config.tiering.store.as_ref().map(|store| store.url.clone()).unwrap_or_default(),
        backups,
        lag_ms: staleness.map_or(0, millis),
        interval_ms: millis(config.tiering.upload_interval),
        fault: bucket.fault_message(),
        may_write: bucket.generation().is_some(),
        missing,
        lost_ranges: Vec::new(),
        topics: image.topics().map(|topic| topic_status(topic)).collect(),
        audit_age_ms: None,
        are_deletions_withheld: bucket.are_deletions_withheld(),
    };
    let pointers = newest.iter().flat_map(|newest| newest.image.pointers());
    Ok((overview, pointers.map(|(partition, pointer)| (partition, *pointer)).collect()))
}

/// Returns, for each partition of `topic`, the end offset and time of its last upload according to `image`, or
/// `None` if `image` is absent or has no entry for the partition.
fn uploaded_ends(topic: &Topic, image: Option<&MetadataImage>) -> Vec<Option<(Offset, Timestamp)>> {
    let end = |index| {
        let pointer = image?.pointer(TopicPartition { topic_id: topic.id, partition: index })?;
        Some((pointer.end, pointer.uploaded_at))
    };
    topic.partitions.iter().map(|(index, _)| end(*index)).collect()
}

/// Returns the names of the user topics for which the backup metadata `saved` may refer to records that the `current`
/// metadata lack. End offsets alone cannot show that, because both clusters may have written to the same offsets.
fn topics_ahead(saved: &MetadataImage, current: &MetadataImage) -> Vec<String> {
    let ahead = saved.pointers().filter(|(partition, saved)| {
        let has_unknown_epoch =
            current.partition(*partition).is_none_or(|state| state.leader_epoch < saved.last_epoch);
        let is_later = current
            .pointer(*partition)
            .is_none_or(|own| own.end < saved.end || own.uploaded_at < saved.uploaded_at);
        saved.has_records() && (has_unknown_epoch || is_later)
    });
    let topics = ahead.filter_map(|(partition, _)| saved.topic_by_id(partition.topic_id));
    let mut names =
        Vec::from_iter(topics.filter(|topic| !topic.is_internal()).map(|topic| topic.name.to_string()));
    names.dedup();
    names
}

/// Executes `highwater backup reclaim`: reports which cluster owns the object store, and takes the store back
/// if `should_execute` is set and the newest ownership marker (the object that names the owner) still has
/// `expected_generation`. Only reports if this cluster already owns the store and withholds no deletions, or
/// the store belongs to an unrelated cluster.
async fn reclaim(
    maintenance: &StoreMaintenance,
    image: &MetadataImage,
    expected_generation: Option<u32>,
    should_execute: bool,
) -> Result<BackupControlReply, CommandError> {
    let store = maintenance.bucket.reopen_unguarded()?;
    let owner =
        StoreOwner::from_image(image).ok_or("the cluster has not looked at its store yet; try again")?;
    let newest = match ownership::newest(&*store, None).await {
        Err(OwnershipError::Unreadable { generation, .. }) => Some((generation, None)),
        read => read?.map(|marker| (marker.generation, Some(marker.owner))),
    };
    let mut report = ownership_report(maintenance, &*store, image, newest.as_ref()).await?;
    report.is_owned &= newest.as_ref().is_some_and(|(_, marker_owner)| marker_owner.as_ref() == Some(&owner));
    let current_generation = newest.map(|(generation, _)| generation);
    // `recover-quorum` without any metadata preserves the cluster id, but loses the store mark, the cluster's
    // random identity in the store.
    let has_same_cluster_id = report.marker.as_ref().is_some_and(|(_, id)| *id == owner.cluster_id);
    report.is_unrelated =
        !report.is_owned && !has_same_cluster_id && !ownership::can_reclaim(&*store, &owner, image).await?;
    let placement = current_generation.and_then(|generation| maintenance.bucket.placement_status(generation));
    report.are_deletions_withheld = report.is_owned && placement == Some(PlacementStatus::Changed);
    if (report.is_owned && !report.are_deletions_withheld) || report.is_unrelated {
        return Ok(BackupControlReply::Owner(report));
    }
    let backups = backup::list(&*store).await?;
    let newest = history::newest_backup(&*store, &backups).await?.map(|chosen| chosen.backup);
    if let Some(foreign_backup) =
        newest.filter(|saved| !report.is_owned && !is_own_history(image, &saved.image))
    {
        report.newest_backup_at = Some(foreign_backup.name.time);
        report.topics_ahead = topics_ahead(&foreign_backup.image, image);
    }
    if !should_execute || current_generation != expected_generation {
        return Ok(BackupControlReply::Owner(report));
    }
    let backup_generation = backups.last().map(|name| name.generation);
    let generation =
        current_generation.max(backup_generation).unwrap_or(0).max(image.restored_generation()) + 1;
    take_ownership(maintenance, &*store, generation, owner).await
}

/// Takes ownership of the object store: writes an ownership marker (the object that names the owning cluster)
/// with the unused number `generation`, and commits that number to the metadata. Fails if another cluster
/// writes that marker first.
async fn take_ownership(
    maintenance: &StoreMaintenance,
    store: &dyn Store,
    generation: u32,
    owner: StoreOwner,
) -> Result<BackupControlReply, CommandError> {
    let OwnershipStatus::Owned(_) =
        ownership::acquire(store, generation, &owner, maintenance.clock().timestamp()).await?
    else {
        return Err("another cluster has just taken ownership of the store".into());
    };
    RestoreReceipt::default().write(store, &RestoreReceipt::name(generation)).await?;
    maintenance
        .commit(|controller| controller.plan_reclaimed(generation))
        .await
        .ok_or("the controller has changed; try again")?;
    tracing::warn!(generation, "an operator has reclaimed the object store for this cluster");
    Ok(BackupControlReply::Owner(OwnershipReport {
        marker: Some((generation, owner.cluster_id)),
        is_owned: true,
        ..OwnershipReport::default()
    }))
}

async fn ownership_report(
    maintenance: &StoreMaintenance,
    store: &dyn Store,
    image: &MetadataImage,
    marker: Option<&(u32, Option<StoreOwner>)>,
) -> Result<OwnershipReport, CommandError> {
    let Some((generation, owner)) = marker else { return Ok(OwnershipReport::default()) };
    let newest = lease::newest(store, *generation, None).await?;
    let is_known = |token| image.store_lease().tokens.contains(&token);
    let is_foreign = |lease: &lease::Lease| !is_known(lease.token) || maintenance.bucket.has_lost_lease();
    let is_fresh = |lease: &lease::Lease| {
        !lease.is_released && lease.age(maintenance.clock().timestamp()) < lease.duration()
    };
    let is_own = newest.is_none_or(|lease| lease.is_ok_and(|lease| !is_foreign(&lease)));
    let is_contested = lease::is_contested(store, *generation).await?;
    Ok(OwnershipReport {
        marker: Some((
            *generation,
            owner.as_ref().map_or(UNKNOWN_OWNER.to_owned(), |owner| owner.cluster_id.clone()),
        )),
        is_owned: is_own && !is_contested && !backup::is_restore_pending(image, *generation),
        foreign_lease_holder: newest
            .and_then(Result::ok)
            .filter(is_foreign)
            .filter(is_fresh)
            .map(|lease| lease.node),
        ..OwnershipReport::default()
    })
}
