//! Adds the schemas that restored records use, but that were registered after the point in time.
//!
//! The brokers' clocks cut the schemas topic, whereas a producer may stamp a later record with an earlier time. Such a
//! record's schema is appended to the cut log as a soft-deleted version, which changes no subject's live versions.

use super::cut::slice_batches;
use super::{PointInTime, RestoreState};
use crate::history::UploadFilter;
use crate::manifest::Manifest;
use crate::names::ObjectName;
use crate::parallel;
use crate::restore::command::{HELPER_VERSION, VersionKey, helper_of, redirect_reference, references_of};
use crate::restore::partition::{PAGE_ENTRIES, build_batches, build_chunk};
use crate::restore::reader::PartitionObjectReader;
use crate::restore::schemas::{BackupSchemas, SCHEMAS_PARTITION, find_references, read_schemas};
use crate::restore::{DamagedObject, PlannedObject, RestoreOptions, RestoreProgress};
use crate::store::{Store, StoreError};
use highwater_core::batch::complete_batches;
use highwater_core::config::BrokerConfig;
use highwater_core::coordinator::CoordinatorRecord;
use highwater_core::coordinator::internal_topics::{SCHEMAS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::coordinator::schemas::{Catalog, ExportedVersion, SchemaId};
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::metadata::{ConfigResource, MetadataImage, PartitionState, Record};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Timestamp;
use highwater_schema::frame;

/// Separates the random parts of these object ids from those of extended logs and repairs.
const RANDOM_OFFSET: u64 = 2 << 32;

/// The changes to a registry that follow a restored state.
pub(in crate::restore) struct LaterSchemas {
    /// The registry at the end of the store.
    pub(in crate::restore) last: BackupSchemas,
    /// The registry after each change. A permanent deletion lets another schema take a version's number.
    history: Vec<Catalog>,
    damage: Vec<DamagedObject>,
}

impl LaterSchemas {
    /// Applies to `restored` the records from offset `from` on that are among the `uploads` after `backup`.
    pub(in crate::restore) async fn read(
        store: &dyn Store,
        backup: &MetadataImage,
        uploads: &UploadFilter,
        restored: &BackupSchemas,
        from: Offset,
        progress: &RestoreProgress,
    ) -> Result<Self, StoreError> {
        let no_objects = SortedMap::new();
        let mut reader =
            PartitionObjectReader::new(store, &no_objects, progress, SCHEMAS_TOPIC, SCHEMAS_PARTITION);
        let epoch = backup.partition(SCHEMAS_PARTITION).map_or(LeaderEpoch(0), |state| state.leader_epoch);
        let manifests = reader.later_manifests(&schemas_pointer(backup), epoch, uploads).await?;
        let mut last = restored.clone();
        let mut history = Vec::new();
        let mut end = from;
        for id in &manifests {
            // This manifest may have the records that an earlier one could not provide.
            reader.damage.clear();
            let Some(manifest) = reader.unreferenced_manifest(*id, end).await? else { continue };
            for entry in reader.flatten(&manifest.entries, end).await? {
                let batches = if entry.is_chunk() { reader.verified_batches(&entry).await? } else { None };
                if batches.is_none() && Some(id) != manifests.last() {
                    break;
                }
                for (_, batch) in
                    complete_batches(slice_batches(&batches.unwrap_or_default(), &(end..entry.end)))
                {
                    if last.replay(&batch) {
                        history.push(last.current.clone());
                    }
                }
                end = entry.end;
            }
        }
        Ok(Self { last, history, damage: reader.damage })
    }

    /// Returns the schemas that a record's `reference` may denote. An id does not name its context.
    fn resolve(&self, reference: frame::SchemaId) -> Vec<SchemaId> {
        let catalog = &self.last.with_purged;
        match reference {
            frame::SchemaId::Id(number) => {
                let ids = catalog.max_ids().map(|(context, _)| SchemaId { context: context.into(), number });
                ids.filter(|id| catalog.is_assigned(id)).collect()
            }
            frame::SchemaId::Guid(guid) => catalog.ids_of_guid(guid).cloned().collect(),
        }
    }

    /// Returns the versions that `restored` needs to resolve `references`.
    fn missing_versions(
        &self,
        restored: &Catalog,
        references: &SortedSet<frame::SchemaId>,
    ) -> Vec<ExportedVersion> {
        let mut added = SortedMap::new();
        let ids = references.iter().flat_map(|reference| self.resolve(*reference));
        for id in ids.filter(|id| restored.uses(id).next().is_none()) {
            let first_complete = self.history.iter().find_map(|later| {
                let first = later.uses(&id).next()?;
                let mut extended = added.clone();
                add_version(restored, later, (first.subject, first.version), &mut extended)?;
                Some(extended)
            });
            added = first_complete.unwrap_or(added);
        }
        added.into_values().collect()
    }
}

/// Adds a version of `later` and those that it references, unless `restored` has them. Returns the version's key, which
/// is in a helper subject if its number is taken, or `None` if `later` lacks one of the versions.
fn add_version(
    restored: &Catalog,
    later: &Catalog,
    key: VersionKey,
    added: &mut SortedMap<VersionKey, ExportedVersion>,
) -> Option<VersionKey> {
    let version = later.export(&key.0, key.1)?;
    let id_at = |key: &VersionKey| {
        restored.version(&key.0, key.1).map(|held| held.id).or(added.get(key).map(|held| held.id))
    };
    let is_taken = id_at(&key).is_some_and(|id| id != version.id);
    let key = if is_taken { (helper_of(&version), HELPER_VERSION) } else { key };
    if id_at(&key).is_some() {
        return Some(key);
    }
    let references = references_of(&version);
    added.insert(
        key.clone(),
        ExportedVersion { subject: key.0.clone(), number: key.1, is_deleted: true, ..version },
    );
    for (index, used) in references.into_iter().enumerate() {
        let placed = add_version(restored, later, used.clone(), added)?;
        if placed != used {
            redirect_reference(added.get_mut(&key)?, index, &placed.0);
        }
    }
    Some(key)
}

/// Returns the manifest pointer of the schemas topic.
pub(in crate::restore) fn schemas_pointer(image: &MetadataImage) -> ManifestPointer {
    image.pointer(SCHEMAS_PARTITION).copied().unwrap_or(ManifestPointer::NONE)
}

impl RestoreState {
    /// Adds the later schemas of the records by which this state extends `backup`.
    pub(in crate::restore) async fn add_later_schemas(
        &mut self,
        store: &dyn Store,
        backup: &MetadataImage,
        point: &PointInTime,
        options: RestoreOptions,
        progress: &RestoreProgress,
    ) -> Result<(), StoreError> {
        let extensions = self.extensions_by_producer_clocks();
        if extensions.is_empty() {
            return Ok(());
        }
        // The plan reports the damage before the cut.
        let (restored, _) = read_schemas(store, self, progress).await?;
        let cut = schemas_pointer(&self.image).end;
        let later = LaterSchemas::read(store, backup, &point.uploads, &restored, cut, progress).await?;
        if later.history.is_empty() && later.damage.is_empty() {
            return Ok(());
        }
        let mut reads = Vec::new();
        for (partition, from) in extensions {
            reads.push(Box::pin(self.read_references(store, partition, from, progress)));
        }
        let references = parallel::try_join_all(parallel::LARGE_OBJECTS, reads).await?;
        let references = SortedSet::from_iter(references.into_iter().flatten());
        let versions = later.missing_versions(&restored.current, &references);
        if references.iter().any(|reference| later.resolve(*reference).is_empty()) {
            self.damage.retain(|known| later.damage.iter().all(|found| found.object != known.object));
            self.damage.extend(later.damage);
        }
        if versions.is_empty() {
            return Ok(());
        }
        let subjects = versions.iter().map(|version| &version.subject);
        self.later_subjects = subjects
            .filter(|subject| restored.with_purged.versions(subject).is_none())
            .map(ToString::to_string)
            .collect();
        if self.image.partition(SCHEMAS_PARTITION).is_none() {
            self.add_schemas_topic(point.next.as_ref().unwrap_or(backup));
        }
        let time = point.at.min(options.now);
        self.append_schemas(store, &restored.current.records_to_add(versions, time), time, options, progress)
            .await
    }

    /// Returns the partitions that may have records from after the point in time, each with its end in the backup.
    fn extensions_by_producer_clocks(&self) -> Vec<(TopicPartition, Offset)> {
        let extended = self.cuts.iter().filter(|(partition, cut)| {
            cut.uses_producer_clocks
                && self.image.topic_by_id(partition.topic_id).is_some_and(|topic| !topic.is_internal())
                && self.image.pointer(**partition).is_some_and(|pointer| pointer.end > cut.backup_end)
        });
        extended.map(|(partition, cut)| (*partition, cut.backup_end)).collect()
    }

    /// Returns the schema ids and GUIDs in the records of `partition` from the offset `from` on.
    async fn read_references(
        &self,
        store: &dyn Store,
        partition: TopicPartition,
        from: Offset,
        progress: &RestoreProgress,
    ) -> Result<SortedSet<frame::SchemaId>, StoreError> {
        let mut references = SortedSet::new();
        let mut reader = PartitionObjectReader::new(store, &self.objects, progress, "", partition);
        if let Some(pointer) = self.image.pointer(partition)
            && let Some(id) = pointer.manifest
            && let Some(manifest) = reader.manifest(id, pointer).await?
        {
            for entry in reader.flatten(&manifest.entries, from).await? {
                if entry.is_chunk() {
                    references
                        .extend(find_references(&reader.verified_batches(&entry).await?.unwrap_or_default()));
                }
            }
        }
        Ok(references)
    }

    /// Adds an empty schemas topic. If the `next` backup lacks it too, it gets as many replicas as any partition has.
    fn add_schemas_topic(&mut self, next: &MetadataImage) {
        if let Some(topic) = next.topic_by_id(SCHEMAS_TOPIC_ID) {
            self.add_new_partitions(next, topic);
            return;
        }
        let states = self.image.topics().flat_map(|topic| topic.partitions.values());
        let widest = states.max_by_key(|state| state.replicas.len()).expect("a partition was extended");
        let state = PartitionState { leader_epoch: LeaderEpoch(0), ..PartitionState::clone(widest) };
        self.image.replay(&Record::Topic { id: SCHEMAS_TOPIC_ID, name: SCHEMAS_TOPIC.to_owned() });
        for (name, value) in SCHEMAS.settings(&BrokerConfig::default()).configs {
            let resource = ConfigResource::Topic(SCHEMAS_TOPIC_ID);
            self.image.replay(&Record::Config { resource, name: name.to_owned(), value: Some(value) });
        }
        self.image.replay(&Record::Partition { partition: SCHEMAS_PARTITION, state });
    }

    /// Plans the objects that append `records` to the schemas topic, unless its manifest is damaged.
    async fn append_schemas(
        &mut self,
        store: &dyn Store,
        records: &[CoordinatorRecord],
        time: Timestamp,
        options: RestoreOptions,
        progress: &RestoreProgress,
    ) -> Result<(), StoreError> {
        let partition = SCHEMAS_PARTITION;
        let saved = schemas_pointer(&self.image);
        let mut manifest = Manifest::empty(saved.end);
        if let Some(id) = saved.manifest {
            let mut reader =
                PartitionObjectReader::new(store, &self.objects, progress, SCHEMAS_TOPIC, partition);
            let Some(stored) = reader.manifest(id, &saved).await? else { return Ok(()) };
            manifest = stored;
            self.objects.remove(&ObjectName::manifest(partition, id));
        }
        let snapshot = &mut manifest.producer_snapshot;
        let epoch = snapshot.last_epoch().max(LeaderEpoch(0));
        let mut number = RANDOM_OFFSET;
        let mut new_id = || {
            number += 1;
            options.object_id(saved.version + 1, epoch, number)
        };
        let chunk = build_chunk(saved.end, saved.end, &build_batches(records, time), epoch, &[], snapshot);
        let (entry, parts) = chunk.seal(new_id(), options.now);
        self.objects.insert(entry.name(partition), PlannedObject::Encoded(parts));
        for (page, bytes) in manifest.push(entry, PAGE_ENTRIES, &mut new_id) {
            self.objects.insert(page.name(partition), PlannedObject::Encoded(vec![bytes]));
        }
        let id = new_id();
        self.objects
            .insert(ObjectName::manifest(partition, id), PlannedObject::Encoded(vec![manifest.encode()]));
        let pointer = manifest.pointer(id, saved.kind, saved.start, time);
        self.image.replay(&Record::Pointer { partition, pointer });
        Ok(())
    }
}
