//! Determines the schemas that a restored topic needs, and the schema ids that a restored cluster must not assign.

use super::reader::PartitionObjectReader;
use super::{DamagedObject, RestorePlan, RestoreProgress, RestoreState};
use crate::history::RestoreReceipt;
use crate::names::{ObjectName, partition_prefix};
use crate::store::{Store, StoreError, list_parsed};
use bytes::Bytes;
use highwater_core::batch::{complete_batches, records};
use highwater_core::config::BrokerConfig;
use highwater_core::coordinator::ReplayError;
use highwater_core::coordinator::hosted::{decode_log_entries, replay_if_owned};
use highwater_core::coordinator::internal_topics::{SCHEMAS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::coordinator::schemas::{
    Catalog, ExportedVersion, SchemaCoordinator, SchemaId, Subject, epoch_after_loss,
};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::metadata::restoration::{RestoredPartition, RestoredTopic};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_schema::frame::{self, RecordPart};

const SCHEMAS_PARTITION: TopicPartition =
    TopicPartition { topic_id: SCHEMAS_TOPIC_ID, partition: PartitionIndex(0) };

/// Replays the schema registry of `state`. Also returns the objects that could not be read.
pub(super) async fn read_catalog(
    store: &dyn Store,
    state: &RestoreState,
    progress: &RestoreProgress,
) -> Result<(Catalog, Vec<DamagedObject>), StoreError> {
    let mut catalog = Catalog::default();
    let mut reader =
        PartitionObjectReader::new(store, &state.objects, progress, SCHEMAS_TOPIC, SCHEMAS_PARTITION);
    if let Some(pointer) = state.image.pointer(SCHEMAS_PARTITION)
        && let Some(id) = pointer.manifest
        && let Some(manifest) = reader.manifest(id, pointer).await?
    {
        for entry in reader.flatten(&manifest.entries, pointer.start).await? {
            if entry.is_chunk()
                && let Some(batches) = reader.verified_batches(&entry).await?
                && !replay(&mut catalog, &batches)
            {
                reader.record_damage(
                    entry.name(SCHEMAS_PARTITION),
                    entry.start..entry.end,
                    "its schemas cannot be decoded".to_owned(),
                );
            }
        }
    }
    Ok((catalog, reader.damage))
}

/// Applies `batches` to `catalog`. Returns `false` if a record is malformed.
fn replay(catalog: &mut Catalog, batches: &Bytes) -> bool {
    decode_log_entries(batches, Offset::ZERO).is_ok_and(|(entries, _)| {
        entries.iter().all(|entry| {
            !matches!(replay_if_owned::<SchemaCoordinator>(catalog, entry), Err(ReplayError::Malformed(_)))
        })
    })
}

/// Returns the schemas of `catalog` that the keys, values and headers of `batches` refer to.
pub(super) fn find_used_schemas(catalog: &Catalog, batches: &Bytes) -> SortedSet<SchemaId> {
    let mut references = SortedSet::new();
    for (_, batch) in complete_batches(batches.clone()).filter(|(header, _)| !header.attributes.is_control())
    {
        for record in records(&batch).into_iter().flatten().map_while(Result::ok) {
            for (part, bytes) in [(RecordPart::Key, &record.key), (RecordPart::Value, &record.value)] {
                let header = record.headers.iter().rfind(|header| header.key == part.header_name());
                let framed = header.map_or(bytes, |header| &header.value);
                references.extend(framed.as_deref().and_then(frame::split).map(|(id, _)| id));
            }
        }
    }
    let resolve = |reference: &frame::SchemaId| match *reference {
        frame::SchemaId::Id(number) => Some(SchemaId { context: Subject::DEFAULT_CONTEXT.into(), number }),
        frame::SchemaId::Guid(guid) => catalog.ids_of_guid(guid).next().cloned(),
    };
    references.iter().filter_map(resolve).filter(|id| catalog.schema(id).is_some()).collect()
}

/// Returns every version of every subject in `catalog`.
pub(super) fn all_versions(catalog: &Catalog) -> Vec<ExportedVersion> {
    let subjects = catalog.subjects_from(&Subject::new("", ""));
    subjects
        .flat_map(|(subject, versions)| {
            versions.list(true).into_iter().filter_map(|(number, _)| catalog.export(subject, number))
        })
        .collect()
}

/// Returns the versions that a topic needs if it is restored as `new_name`:
///
/// - those of its own subjects, which are renamed with it,
/// - one for each other schema that its records have `used`, and
/// - those that any of them references.
pub(super) fn versions_of_topic(
    catalog: &Catalog,
    name: &str,
    new_name: &str,
    used: &SortedSet<SchemaId>,
) -> Vec<ExportedVersion> {
    let mut pending = all_versions(catalog);
    pending.retain(|version| {
        [true, false].into_iter().any(|is_key| frame::is_subject_of(&version.subject.name, name, is_key))
    });
    for ExportedVersion { subject, .. } in &mut pending {
        subject.name = format!("{new_name}{}", &subject.name[name.len()..]).into();
    }
    // A deserializer searches the contexts of the topic's own subjects first.
    let own_ids = SortedSet::from_iter(pending.iter().map(|version| version.id));
    for id in used.iter().filter(|id| !own_ids.contains(&id.number)) {
        let schema_use = catalog.uses(id).min_by_key(|schema_use| schema_use.is_deleted);
        pending.extend(
            schema_use.and_then(|schema_use| catalog.export(&schema_use.subject, schema_use.version)),
        );
    }
    let mut needed = SortedMap::new();
    while let Some(version) = pending.pop() {
        if needed.insert((version.subject.clone(), version.number), version.clone()).is_none() {
            pending.extend(version.schema.references.iter().filter_map(|reference| {
                catalog.export(
                    &Subject::parse_in(&version.subject.context, &reference.subject),
                    reference.version,
                )
            }));
        }
    }
    needed.values().cloned().collect()
}

/// Returns the highest leader epoch that the schemas topic has had in any branch before `generation`. The epoch determines
/// the range of schema ids. Receipts outlive garbage collection, and object names cover clusters that no restore created.
pub(super) async fn highest_schemas_epoch(
    store: &dyn Store,
    generation: u32,
) -> Result<Option<LeaderEpoch>, StoreError> {
    let objects = list_parsed(store, &partition_prefix(SCHEMAS_PARTITION), ObjectName::parse).await?;
    let receipts = RestoreReceipt::read_all(store).await?;
    let restored = receipts.range(..generation).filter_map(|(_, receipt)| receipt.details.schemas_epoch);
    Ok(objects.iter().map(|object| object.id.leader_epoch).chain(restored).max())
}

impl RestorePlan {
    /// Starts the restored registry in a range of schema ids above the backup's, and above that of `highest_used`.
    /// Producers and copies of records still carry the ids of schemas that the backup lacks.
    pub(super) fn start_new_schema_ids(&mut self, highest_used: Option<LeaderEpoch>) {
        let Some(highest) = self.schemas_epoch().max(highest_used) else { return };
        let new_epoch = epoch_after_loss(highest);
        self.are_schema_ids_exhausted = new_epoch.is_none();
        let leader_epoch = new_epoch.unwrap_or(highest);
        let topics = &mut self.restoration.topics;
        if let Some(topic) = topics.iter_mut().find(|topic| topic.id == SCHEMAS_TOPIC_ID) {
            topic.partitions[0].leader_epoch = leader_epoch;
            return;
        }
        let settings = SCHEMAS.settings(&BrokerConfig::default());
        topics.push(RestoredTopic {
            id: SCHEMAS_TOPIC_ID,
            name: SCHEMAS_TOPIC.to_owned(),
            replication_factor: settings.replication_factor,
            settings: settings.configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            partitions: vec![RestoredPartition { leader_epoch, pointer: None }],
        });
    }

    /// Returns the first leader epoch of the restored schemas topic.
    pub(super) fn schemas_epoch(&self) -> Option<LeaderEpoch> {
        let topic = self.restoration.topics.iter().find(|topic| topic.id == SCHEMAS_TOPIC_ID)?;
        Some(topic.partitions.first()?.leader_epoch)
    }
}
