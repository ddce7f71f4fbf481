//! Determines the schemas that a restored topic needs, and the schema ids that a restored cluster must not assign.

use super::reader::PartitionObjectReader;
use super::{DamagedObject, RestorePlan, RestoreProgress, RestoreState};
use crate::history::History;
use crate::names::{ObjectName, partition_prefix};
use crate::store::{Store, StoreError, list_parsed};
use bytes::Bytes;
use highwater_core::batch::{complete_batches, records};
use highwater_core::config::BrokerConfig;
use highwater_core::coordinator::ReplayError;
use highwater_core::coordinator::hosted::{decode_log_entries, replay_if_owned};
use highwater_core::coordinator::internal_topics::{SCHEMAS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::coordinator::schemas::{
    Catalog, ExportedVersion, SchemaCoordinator, SchemaId, Subject, SubjectSettings, epoch_after_loss,
    epoch_in_unreserved_range, is_permanent_deletion,
};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::metadata::restoration::{RestoredPartition, RestoredTopic};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_schema::frame::{self, RecordPart};

pub(super) const SCHEMAS_PARTITION: TopicPartition =
    TopicPartition { topic_id: SCHEMAS_TOPIC_ID, partition: PartitionIndex(0) };

/// The schema registry of a backup.
#[derive(Clone, Default)]
pub(super) struct BackupSchemas {
    pub(super) current: Catalog,
    /// Also has the permanently deleted versions that compaction has not removed yet, as soft-deleted ones. Operators
    /// often delete a topic's subjects just before the topic.
    pub(super) with_purged: Catalog,
    /// If the backup is another cluster's, the highest id of each context, including ids that it has assigned since.
    pub(super) foreign_max_ids: Vec<SchemaId>,
}

/// Replays the schema registry of `state`. Also returns the objects that could not be read.
pub(super) async fn read_schemas(
    store: &dyn Store,
    state: &RestoreState,
    progress: &RestoreProgress,
) -> Result<(BackupSchemas, Vec<DamagedObject>), StoreError> {
    let mut schemas = BackupSchemas::default();
    let mut reader =
        PartitionObjectReader::new(store, &state.objects, progress, SCHEMAS_TOPIC, SCHEMAS_PARTITION);
    if let Some(pointer) = state.image.pointer(SCHEMAS_PARTITION) {
        let undecodable = || "its schemas cannot be decoded".to_owned();
        reader
            .replay_log(pointer, |batches| schemas.replay(batches).then_some(()).ok_or_else(undecodable))
            .await?;
    }
    Ok((schemas, reader.damage))
}

/// The schemas that records refer to.
#[derive(Default)]
pub(super) struct UsedSchemas {
    pub(super) all: SortedSet<SchemaId>,
    /// Those that a record names by GUID.
    pub(super) by_guid: SortedSet<SchemaId>,
}

/// Returns the schema ids and GUIDs in the keys, values and headers of `batches`.
pub(super) fn find_references(batches: &Bytes) -> SortedSet<frame::SchemaId> {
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
    references
}

/// Returns the schemas of `catalog` that the keys, values and headers of `batches` refer to.
pub(super) fn find_used_schemas(catalog: &Catalog, batches: &Bytes) -> UsedSchemas {
    let references = find_references(batches);
    let resolve = |reference: &frame::SchemaId| match *reference {
        frame::SchemaId::Id(number) => Some(SchemaId { context: Subject::DEFAULT_CONTEXT.into(), number }),
        frame::SchemaId::Guid(guid) => catalog.ids_of_guid(guid).next().cloned(),
    };
    let guids = references.iter().filter(|reference| matches!(reference, frame::SchemaId::Guid(_)));
    UsedSchemas {
        all: references.iter().filter_map(resolve).filter(|id| catalog.is_assigned(id)).collect(),
        by_guid: guids.filter_map(resolve).collect(),
    }
}

pub(super) fn is_own_subject(subject: &Subject, topic: &str) -> bool {
    [true, false].into_iter().any(|is_key| frame::is_subject_of(&subject.name, topic, is_key))
}

/// Returns the topics that a reader of `topic` must also be allowed to describe, to look up the `used` schemas.
pub(super) fn other_schema_topics(
    versions: &[ExportedVersion],
    used: &SortedSet<SchemaId>,
    topic: &str,
) -> SortedSet<String> {
    let owners = used.iter().filter_map(|id| {
        let holders = versions.iter().filter(|version| version.id == id.number);
        holders.map(|version| version.subject.topic()).min_by_key(|owner| *owner != topic)
    });
    owners.filter(|owner| *owner != topic).map(str::to_owned).collect()
}

impl BackupSchemas {
    /// Applies batches of the schemas topic. Returns `false` if a record is malformed.
    pub(super) fn replay(&mut self, batches: &Bytes) -> bool {
        let Ok((entries, _)) = decode_log_entries(batches, Offset::ZERO) else { return false };
        entries.iter().all(|entry| {
            if !entry.record().is_some_and(is_permanent_deletion) {
                // The other catalog reports the same errors.
                let _ = replay_if_owned::<SchemaCoordinator>(&mut self.with_purged, entry);
            }
            !matches!(
                replay_if_owned::<SchemaCoordinator>(&mut self.current, entry),
                Err(ReplayError::Malformed(_))
            )
        })
    }

    /// Returns every version of every subject.
    pub(super) fn all_versions(&self) -> Vec<ExportedVersion> {
        let subjects = self.current.subjects_from(&Subject::new("", ""));
        subjects
            .flat_map(|(subject, versions)| {
                versions.list(true).into_iter().filter_map(|(number, _)| self.current.export(subject, number))
            })
            .collect()
    }

    /// Returns the subjects of `topic` whose versions are all deleted, softly or permanently.
    pub(super) fn deleted_subjects(&self, topic: &str) -> Vec<String> {
        let live = self.all_versions().into_iter().filter(|version| !version.is_deleted);
        let live = SortedSet::from_iter(live.map(|version| version.subject));
        let subjects = self.with_purged.subjects_from(&Subject::new("", "")).map(|(subject, _)| subject);
        subjects
            .filter(|subject| is_own_subject(subject, topic) && !live.contains(*subject))
            .map(ToString::to_string)
            .collect()
    }

    /// Describes the aliases of the topic's subjects, and the settings of those without versions.
    pub(super) fn describe_omitted_settings(&self, name: &str, new_name: &str) -> Vec<String> {
        let describe = |subject: &Subject| {
            let settings = self.current.own_settings(subject)?;
            let has_versions =
                self.current.subjects_from(subject).next().is_some_and(|(first, _)| first == subject);
            let others = settings.others.iter().filter(|(key, json)| {
                if *key == SubjectSettings::ALIAS { *json != r#""""# } else { !has_versions }
            });
            let mut fields = Vec::from_iter(others.map(|(key, json)| format!(r#""{key}":{json}"#)));
            let level = if has_versions { None } else { settings.level };
            fields.extend(level.map(|level| format!(r#""{}":"{}""#, SubjectSettings::LEVEL, level.name())));
            let renamed =
                Subject::new(&subject.context, &format!("{new_name}{}", &subject.name[name.len()..]));
            (!fields.is_empty()).then(|| {
                format!(
                    "Warning: the restore does not copy these settings of {subject}: {{{}}}. If {renamed} lacks them, \
                     send them to the registry with `PUT /config/{renamed}`.",
                    fields.join(",")
                )
            })
        };
        let own = self.current.scopes_with_settings().filter(|subject| is_own_subject(subject, name));
        own.filter_map(describe).collect()
    }

    /// Returns a version that has the schema `id`, preferably a live one.
    pub(super) fn version_with(&self, id: &SchemaId) -> Option<ExportedVersion> {
        [&self.current, &self.with_purged].into_iter().find_map(|catalog| {
            let schema_use = catalog.uses(id).min_by_key(|schema_use| schema_use.is_deleted)?;
            catalog.export(&schema_use.subject, schema_use.version)
        })
    }

    /// Returns the versions that a topic needs if it is restored as `new_name`:
    ///
    /// - those of its own subjects, which are renamed with it,
    /// - one for each other schema that its records have `used`, and
    /// - those that any of them references.
    pub(super) fn versions_of_topic(
        &self,
        name: &str,
        new_name: &str,
        used: &SortedSet<SchemaId>,
    ) -> Vec<ExportedVersion> {
        let is_own = |version: &ExportedVersion| is_own_subject(&version.subject, name);
        let mut pending = self.all_versions();
        pending.retain(is_own);
        // A deserializer searches the contexts of the topic's own subjects first.
        let own_ids = SortedSet::from_iter(pending.iter().map(|version| version.id));
        pending.extend(
            used.iter().filter(|id| !own_ids.contains(&id.number)).filter_map(|id| self.version_with(id)),
        );
        for ExportedVersion { subject, .. } in pending.iter_mut().filter(|version| is_own(version)) {
            subject.name = format!("{new_name}{}", &subject.name[name.len()..]).into();
        }
        let mut needed = SortedMap::new();
        while let Some(version) = pending.pop() {
            if needed.insert((version.subject.clone(), version.number), version.clone()).is_none() {
                pending.extend(version.schema.references.iter().filter_map(|reference| {
                    self.with_purged.export(
                        &Subject::parse_in(&version.subject.context, &reference.subject),
                        reference.version,
                    )
                }));
            }
        }
        needed.values().cloned().collect()
    }
}

/// Returns the highest leader epoch that the schemas topic has had in any branch before `generation`. The epoch determines
/// the range of schema ids. Receipts outlive garbage collection, and object names cover clusters that no restore created.
pub(super) async fn highest_schemas_epoch(
    store: &dyn Store,
    history: &History,
    generation: u32,
) -> Result<Option<LeaderEpoch>, StoreError> {
    let objects = list_parsed(store, &partition_prefix(SCHEMAS_PARTITION), ObjectName::parse).await?;
    let restored =
        history.receipts.range(..generation).filter_map(|(_, receipt)| receipt.details.schemas_epoch);
    Ok(objects.iter().map(|object| object.id.leader_epoch).chain(restored).max())
}

impl RestorePlan {
    /// Whether a part of the backup's registry is unreadable, so that records may use ids of unknown schemas.
    pub fn has_damaged_schemas(&self) -> bool {
        self.damage.iter().any(|damaged| damaged.object.partition == SCHEMAS_PARTITION)
    }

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

    /// Moves the first new schema id to a position in its range that depends on the new cluster's `store_mark`. A
    /// read-only restore leaves no receipt in its source, so other restores from there select the same range.
    pub(super) fn offset_new_schema_ids(&mut self, store_mark: u64) {
        if !self.are_schema_ids_exhausted
            && let Some(topic) = self.restoration.topics.iter_mut().find(|topic| topic.id == SCHEMAS_TOPIC_ID)
        {
            let epoch = &mut topic.partitions[0].leader_epoch;
            *epoch = epoch_in_unreserved_range(*epoch, store_mark);
        }
    }

    /// Returns the first leader epoch of the restored schemas topic.
    pub(super) fn schemas_epoch(&self) -> Option<LeaderEpoch> {
        let topic = self.restoration.topics.iter().find(|topic| topic.id == SCHEMAS_TOPIC_ID)?;
        Some(topic.partitions.first()?.leader_epoch)
    }
}
