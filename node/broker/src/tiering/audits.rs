//! Runs the active controller's audits of the object store, and retains their findings for `highwater backup status`.

use super::store_maintenance::StoreMaintenance;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Instant;
use highwater_tier::control::{BackupOverview, LostOffsetRange, MissingObject};
use highwater_tier::garbage::{self, LostObject, PartitionAudit};
use highwater_tier::names::ObjectKind;
use highwater_tier::store::{Store, StoreError};
use parking_lot::Mutex;
use std::ops::Range;

/// The maximum number of one partition's missing objects that a reply lists.
const LISTED_OBJECTS_MAX: usize = 10;

/// The latest audit of each partition in a set.
#[derive(Clone, Debug, Default)]
pub(super) struct AuditResults(pub(super) SortedMap<TopicPartition, PartitionAudit>);

/// The latest audit of each partition that has lost objects or records.
#[derive(Debug, Default)]
pub(super) struct StoreAuditor {
    findings: Mutex<AuditResults>,
    /// Locked during the audit, so that concurrent status requests share one.
    backup_audit: tokio::sync::Mutex<Option<BackupAudit>>,
}

/// The last complete audit that a status request has caused.
#[derive(Debug)]
struct BackupAudit {
    started_at: Instant,
    reusable_until: Instant,
    broken: SortedSet<TopicPartition>,
}

impl StoreAuditor {
    /// Adds to `status` the lost objects of the newest backup's `pointers`. That backup may still need objects which
    /// the current pointers have replaced. While an earlier audit is reusable, checks only its broken partitions.
    pub(super) async fn audit_backup(
        &self,
        maintenance: &StoreMaintenance,
        store: &dyn Store,
        mut pointers: Vec<(TopicPartition, ManifestPointer)>,
        status: &mut BackupOverview,
    ) -> Result<(), StoreError> {
        let clock = maintenance.clock().steady();
        let requested_at = clock.mono();
        let mut last = self.backup_audit.lock().await;
        last.take_if(|last| last.reusable_until <= requested_at);
        pointers.retain(|(partition, _)| last.as_ref().is_none_or(|last| last.broken.contains(partition)));
        let mut audits = garbage::audit(store, &pointers).await?;
        audits.retain(|audit| !audit.lost.is_empty());
        let last = last.get_or_insert_with(|| BackupAudit {
            started_at: requested_at,
            reusable_until: clock.mono() + garbage::audit_reuse_period(&pointers),
            broken: SortedSet::new(),
        });
        last.broken = audits.iter().map(|audit| audit.partition).collect();
        status.audit_age_ms = u64::try_from(clock.mono().since(last.started_at).as_millis()).ok();

        let image = maintenance.view.image();
        let reported = SortedSet::from_iter(status.missing.iter().map(|object| object.partition.clone()));
        for audit in &audits {
            if let Some(name) =
                partition_name(&image, audit.partition).filter(|name| !reported.contains(name))
            {
                status.missing.extend(describe_lost(&name, audit.lost.iter()));
            }
        }
        Ok(())
    }

    /// Audits the partitions for which `is_selected` returns `true`, and updates `results`. Skips a partition whose
    /// current pointer has a result there. Returns `None` if the store fails.
    pub(super) async fn audit(
        &self,
        maintenance: &StoreMaintenance,
        is_selected: impl Fn(TopicPartition) -> bool,
        results: &mut AuditResults,
    ) -> Option<()> {
        let image = maintenance.view.image();
        let mut pointers: Vec<(TopicPartition, ManifestPointer)> =
            image.pointers().map(|(partition, pointer)| (partition, *pointer)).collect();
        pointers.retain(|(partition, pointer)| {
            is_selected(*partition) && results.0.get(partition).is_none_or(|audit| audit.pointer != *pointer)
        });
        let audits = garbage::audit(&*maintenance.bucket.store()?, &pointers).await.ok()?;

        let image = maintenance.view.image();
        let findings = &mut self.findings.lock().0;
        for mut audit in audits {
            // Garbage collection may have deleted objects that were dropped during the audit.
            let current = image.pointer(audit.partition).unwrap_or(&ManifestPointer::NONE);
            audit.lost = audit.still_lost(current).cloned().collect();
            if let Some(object) = audit.lost.first()
                && !results.0.contains_key(&audit.partition)
            {
                tracing::error!(
                    object = %object.name,
                    first_offset = object.offsets.start.0,
                    is_truncated = object.is_truncated,
                    objects = audit.lost.len(),
                    "the object store has lost an object; a broker that still has its records on disk will upload them again"
                );
                maintenance.bucket.count_damage();
            }
            findings.insert(audit.partition, audit.clone());
            results.0.insert(audit.partition, audit);
        }
        findings.retain(|partition, audit| {
            image.pointer(*partition).is_some() && !(audit.lost.is_empty() && audit.gaps.is_empty())
        });
        results.0.retain(|partition, _| image.pointer(*partition).is_some());
        Some(())
    }

    /// Audits the partitions with lost objects again, because an operator may have put those objects back. If the store
    /// fails, the findings stay.
    pub(super) async fn recheck_lost_objects(&self, maintenance: &StoreMaintenance) {
        let pointers = Vec::from_iter(self.findings().broken().map(|audit| (audit.partition, audit.pointer)));
        let Some(store) = maintenance.bucket.store() else { return };
        let Ok(audits) = garbage::audit(&*store, &pointers).await else { return };
        let findings = &mut self.findings.lock().0;
        for audit in audits.into_iter().filter(|audit| audit.lost.is_empty()) {
            if let Some(known) =
                findings.get_mut(&audit.partition).filter(|known| known.pointer == audit.pointer)
            {
                *known = audit;
            }
        }
    }

    pub(super) fn findings(&self) -> AuditResults {
        self.findings.lock().clone()
    }
}

impl AuditResults {
    /// Returns the audits that found lost objects.
    pub(super) fn broken(&self) -> impl Iterator<Item = &PartitionAudit> {
        self.0.values().filter(|audit| !audit.lost.is_empty())
    }

    /// Describes the lost objects that the pointers in `image` may still need.
    pub(super) fn missing_objects(&self, image: &MetadataImage) -> Vec<MissingObject> {
        let mut missing = Vec::new();
        for audit in self.broken() {
            let Some((pointer, name)) =
                image.pointer(audit.partition).zip(partition_name(image, audit.partition))
            else {
                continue;
            };
            missing.extend(describe_lost(&name, audit.still_lost(pointer)));
        }
        missing
    }

    /// Describes the gaps that neither retention nor the deletion of their topic has removed.
    pub(super) fn lost_ranges(&self, image: &MetadataImage) -> Vec<LostOffsetRange> {
        let describe = |partition: TopicPartition, offsets: &Range<Offset>| {
            let topic = image.topic_by_id(partition.topic_id)?;
            let retained = offsets.start.max(image.pointer(partition)?.start)..offsets.end;
            (!retained.is_empty()).then(|| LostOffsetRange::new(&topic.name, partition.partition, &retained))
        };
        self.0
            .values()
            .flat_map(|audit| audit.gaps.iter().filter_map(|gap| describe(audit.partition, gap)))
            .collect()
    }
}

fn describe_lost<'a>(partition: &str, lost: impl Iterator<Item = &'a LostObject>) -> Vec<MissingObject> {
    Vec::from_iter(lost.take(LISTED_OBJECTS_MAX).map(|object| MissingObject {
        partition: partition.to_owned(),
        object: object.name.to_string(),
        is_manifest: object.name.kind == ObjectKind::Manifest,
    }))
}

/// Formats a partition as `topic-number`. Returns `None` if the topic was deleted.
pub(super) fn partition_name(image: &MetadataImage, id: TopicPartition) -> Option<String> {
    Some(format!("{}-{}", image.topic_by_id(id.topic_id)?.name, id.partition))
}
