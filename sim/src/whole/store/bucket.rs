//! A simulated bucket with its URL, and the oracles' direct access to its contents.

use super::committed::CommittedLog;
use super::monitor::{MonitoredStore, RequestMonitor};
use super::{SimClock, partition_key};
use crate::shared::rng::Rng;
use crate::shared::tier::{BucketObjects, SharedStore, SimStore, StoreClient, StoreClock, StoreFaults};
use crate::whole::history::PartitionKey;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::ManifestPointer;
use highwater_tier::backup::{self, BackupName, MetadataBackup};
use highwater_tier::manifest::Manifest;
use highwater_tier::names::{ObjectKind, ObjectName};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A handle to one of a run's buckets.
#[derive(Clone, Debug)]
pub(crate) struct SimBucket {
    pub(crate) url: String,
    pub(crate) model: SharedStore,
    pub(super) clock: Arc<SimClock>,
}

impl SimBucket {
    /// Creates another bucket at `url` that contains `objects` and injects no faults.
    pub(crate) fn create_another(&self, rng: Rng, url: &str, objects: BucketObjects) -> Self {
        let mut model = SimStore::new(rng, StoreFaults::default()).with_objects(objects);
        model.end_faults();
        Self { url: url.to_owned(), model: Arc::new(Mutex::new(model)), clock: self.clock.clone() }
    }

    /// Returns a client whose requests pass through `monitor`. `number` selects the outages that apply to it.
    pub(crate) fn client(&self, number: usize, monitor: &Arc<RequestMonitor>) -> MonitoredStore {
        let client = StoreClient { store: self.model.clone(), node: number, clock: self.clock.clone() };
        MonitoredStore { client, monitor: monitor.clone() }
    }

    /// Returns the time on the clock that all buckets of the run share.
    pub(crate) fn now(&self) -> Duration {
        self.clock.now()
    }

    /// Returns a copy of the bucket's contents.
    pub(crate) fn objects(&self) -> BucketObjects {
        self.model.lock().objects().clone()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.model.lock().objects().contains_key(name)
    }

    /// Deletes an object, as an actor outside the cluster would.
    pub(crate) fn destroy(&self, name: &str) {
        self.model.lock().destroy(name);
    }

    /// Inverts the first byte of an object, which for a chunk belongs to its first block.
    pub(crate) fn corrupt(&self, name: &str) {
        let mut model = self.model.lock();
        let mut body = model.objects().get(name).expect("the object to corrupt exists").to_vec();
        body[0] ^= 0xff;
        model.overwrite(name, body.into());
    }

    /// Returns the names of the metadata backups, oldest first.
    pub(crate) fn backup_names(&self) -> Vec<BackupName> {
        let mut names =
            Vec::from_iter(self.model.lock().objects().keys().filter_map(|it| BackupName::parse(it)));
        names.sort_unstable();
        names
    }

    /// Decodes the backup `name`. Returns `None` if it is missing or damaged.
    pub(crate) fn backup(&self, name: BackupName) -> Option<MetadataBackup> {
        backup::decode(name, self.model.lock().objects().get(&name.to_string())?).ok()
    }

    /// Returns the readable metadata backups, newest first.
    pub(crate) fn backups(&self) -> impl Iterator<Item = MetadataBackup> {
        self.backup_names().into_iter().rev().filter_map(|name| self.backup(name))
    }

    /// Returns the metadata of `backup`, with each log extended to its last upload. A restore without a time must
    /// bring exactly these records.
    pub(crate) fn add_later_uploads(&self, backup: MetadataBackup) -> MetadataImage {
        let uploads = self.later_uploads(&backup);
        let mut image = backup.image;
        for (partition, offsets) in uploads {
            let saved = image.pointer(partition).copied().unwrap_or(ManifestPointer::NONE);
            // Records may have been deleted before the partition's first upload.
            let start = if saved.start == saved.end { offsets.start.max(saved.start) } else { saved.start };
            let pointer = ManifestPointer { start, end: saved.end.max(offsets.end), ..saved };
            image.replay(&Record::Pointer { partition, pointer });
        }
        image
    }

    /// Notes in `logs` which offsets lie between `backup` and a later upload, but are in no manifest. Retention has
    /// deleted their records before their upload.
    pub(crate) fn mark_upload_gaps(
        &self,
        backup: &MetadataBackup,
        logs: &mut SortedMap<PartitionKey, CommittedLog>,
    ) {
        let mut uploads = self.later_uploads(backup);
        uploads.sort_by_key(|(_, offsets)| offsets.start);
        let mut ends = SortedMap::new();
        for (partition, offsets) in uploads {
            let saved_end = backup.image.pointer(partition).map_or(Offset::ZERO, |saved| saved.end);
            let end = ends.entry(partition).or_insert(saved_end);
            if *end < offsets.start
                && let Some(log) = logs.get_mut(&partition_key(partition))
            {
                assert!(offsets.start.0 <= log.log_start_max, "an upload skipped records of {partition:?}");
                log.upload_gaps.push(end.0..offsets.start.0);
            }
            *end = offsets.end.max(*end);
        }
    }

    /// Returns the offsets of each manifest that the cluster of `backup` has written after it.
    fn later_uploads(&self, backup: &MetadataBackup) -> Vec<(TopicPartition, Range<Offset>)> {
        let mut uploads = Vec::new();
        for (name, body) in self.objects().iter() {
            let Some(ObjectName { kind: ObjectKind::Manifest, partition, id }) = ObjectName::parse(name)
            else {
                continue;
            };
            let Some(state) = backup.image.partition(partition) else { continue };
            let is_later = id.generation == backup.name.generation
                && id.version > backup.image.pointer(partition).map_or(0, |saved| saved.version)
                && id.leader_epoch >= state.leader_epoch;
            if is_later && let Ok(manifest) = Manifest::decode_unreferenced(body) {
                uploads.push((partition, manifest.entries[0].start..manifest.producer_snapshot.end));
            }
        }
        uploads
    }
}
