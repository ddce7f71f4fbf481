//! Runs the active controller's audits of the object store, and retains their findings for `highwater backup status`.

use super::store_maintenance::StoreMaintenance;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::tier::ManifestPointer;
use highwater_tier::control::{LostOffsetRange, MissingObject};
use highwater_tier::garbage::{self, PartitionAudit};
use highwater_tier::names::ObjectKind;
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
}

impl StoreAuditor {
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
            missing.extend(audit.still_lost(pointer).take(LISTED_OBJECTS_MAX).map(|object| MissingObject {
                partition: name.clone(),
                object: object.name.to_string(),
                is_manifest: object.name.kind == ObjectKind::Manifest,
            }));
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

/// Formats a partition as `topic-number`. Returns `None` if the topic was deleted.
pub(super) fn partition_name(image: &MetadataImage, id: TopicPartition) -> Option<String> {
    Some(format!("{}-{}", image.topic_by_id(id.topic_id)?.name, id.partition))
}
