//! Test fixtures: an object store with injectable faults, and a cluster model that consists only of metadata
//! and the objects that its leaders upload.

use bytes::Bytes;
use highwater_core::ids::{BrokerId, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_TIERING, MetadataImage, PartitionState, Record};
use highwater_core::sorted::SortedSet;
use highwater_core::tier::{ManifestPointer, ObjectId, PointerKind, ProducerSnapshot};
use highwater_core::time::Timestamp;
use highwater_tier::backup::{self, BackupName};
use highwater_tier::garbage::{self, CollectionError, CollectionParams, CollectionSummary, RestoreHold};
use highwater_tier::manifest::{Manifest, ManifestEntry, ManifestPage};
use highwater_tier::memory::{MemoryStore, run_ready};
use highwater_tier::names::{ObjectName, TOPICS_PREFIX};
use highwater_tier::ownership::{self, OwnershipMarker, StoreOwner};
use highwater_tier::store::{ListedObject, Store, StoreError, StoreErrorKind, StoreFuture};
use parking_lot::Mutex;
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const DELAY_MS: i64 = 1_000_000;
pub(crate) const DELAY: Duration = Duration::from_millis(DELAY_MS as u64);

#[derive(Debug, Default)]
pub(crate) struct StoreFaults {
    /// If set, the store's listings omit the objects whose names contain this substring.
    pub(crate) unlisted_substring: Option<&'static str>,
    /// Whether a conditional PUT takes effect but returns an error, as if its response were lost.
    pub(crate) drop_put_responses: bool,
    /// If set, the store rejects the deletion of objects whose names contain this substring.
    pub(crate) undeletable_substring: Option<String>,
    /// The name and body of an object that another client writes just before the store handles the next DELETE.
    pub(crate) concurrent_write: Option<(String, Bytes)>,
    /// Whether the next GET returns corrupt bytes, although the stored object is intact.
    pub(crate) corrupt_next_read: bool,
}

#[derive(Debug, Default)]
pub(crate) struct FaultyStore {
    pub(crate) objects: MemoryStore,
    pub(crate) faults: Mutex<StoreFaults>,
}

impl FaultyStore {
    pub(crate) fn names(&self, prefix: &str) -> SortedSet<String> {
        let names = self.objects.objects().into_iter().map(|(name, _)| name);
        names.filter(|name| name.starts_with(prefix)).collect()
    }

    pub(crate) fn write(&self, name: &str, body: Bytes) {
        run_ready(self.put(name, vec![body])).unwrap();
    }

    pub(crate) fn remove(&self, name: &str) {
        run_ready(self.objects.delete(name)).unwrap();
    }
}

impl Store for FaultyStore {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.objects.put(name, parts)
    }

    fn put_new(&self, name: &str, body: Bytes) -> StoreFuture<()> {
        let outcome = run_ready(self.objects.put_new(name, body));
        if self.faults.lock().drop_put_responses && name != highwater_tier::probe::PROBE_OBJECT {
            return Box::pin(ready(Err(StoreError::new(StoreErrorKind::Unavailable, "no answer"))));
        }
        Box::pin(ready(outcome))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        if std::mem::take(&mut self.faults.lock().corrupt_next_read) {
            return Box::pin(ready(Ok(Bytes::from_static(b"corrupted in transit"))));
        }
        self.objects.get(name, range)
    }

    fn delete(&self, name: &str) -> StoreFuture<()> {
        let mut faults = self.faults.lock();
        if let Some((name, body)) = faults.concurrent_write.take() {
            self.write(&name, body);
        }
        if faults
            .undeletable_substring
            .as_ref()
            .is_some_and(|undeletable_substring| name.contains(undeletable_substring))
        {
            return Box::pin(ready(Err(StoreError::new(StoreErrorKind::Rejected, "locked"))));
        }
        self.objects.delete(name)
    }

    /// Lists the objects under `prefix`, except those that an injected fault hides. Returns at most seven names
    /// per page, so that every caller must handle pagination.
    fn list(&self, prefix: &str, after: Option<&str>) -> StoreFuture<Vec<ListedObject>> {
        let unlisted_substring = self.faults.lock().unlisted_substring;
        let page = run_ready(self.objects.list(prefix, after)).unwrap().into_iter();
        let visible = page.filter(|listed| unlisted_substring.is_none_or(|part| !listed.name.contains(part)));
        Box::pin(ready(Ok(visible.take(7).collect())))
    }
}

/// Returns the id of the only partition of the test topic with the number `topic`.
pub(crate) const fn partition(topic: u8) -> TopicPartition {
    TopicPartition { topic_id: TopicId([topic; 16]), partition: PartitionIndex(0) }
}

/// An upload whose objects are in the object store, but which the metadata do not reference yet, because its
/// new manifest has not been proposed to the controller.
pub(crate) struct UncommittedUpload {
    pub(crate) partition: TopicPartition,
    pub(crate) pointer: ManifestPointer,
}

/// A model of a cluster: its metadata, its clock and its object store, without any brokers.
pub(crate) struct ModelCluster {
    pub(crate) store: Arc<FaultyStore>,
    pub(crate) image: MetadataImage,
    pub(crate) generation: u32,
    pub(crate) now: Timestamp,
    /// The size of the record batches in each later upload. Zero makes the chunk a placeholder for lost records.
    pub(crate) chunk_bytes: u64,
    object_count: u64,
}

impl ModelCluster {
    /// Creates a model cluster that uses `store` but has not taken ownership of it yet. All model clusters have
    /// the same cluster id, so only `mark`, which is a random number in production, distinguishes them as
    /// owners of a store.
    pub(crate) fn with_store(store: &Arc<FaultyStore>, mark: u64) -> Self {
        let image = MetadataImage::default().replayed(&[
            Record::Cluster { id: "east".to_owned() },
            Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_TIERING },
            Record::StoreMark { mark },
        ]);
        Self {
            store: store.clone(),
            image,
            generation: 0,
            now: Timestamp(50 * DELAY_MS),
            chunk_bytes: 5,
            object_count: 0,
        }
    }

    /// Creates an empty object store, and a model cluster that is its first owner (ownership generation 0).
    pub(crate) fn owning_new_store() -> Self {
        let mut cluster = Self::with_store(&Arc::default(), 1);
        cluster.take_ownership(0);
        cluster
    }

    pub(crate) fn owner(&self) -> StoreOwner {
        StoreOwner::from_image(&self.image).unwrap()
    }

    pub(crate) fn take_ownership(&mut self, generation: u32) {
        let status =
            run_ready(ownership::acquire(&*self.store, generation, &self.owner(), self.now)).unwrap();
        self.generation = status.generation().expect("no other cluster owns this generation");
    }

    pub(crate) fn advance_ms(&mut self, ms: i64) {
        self.now.0 += ms;
    }

    pub(crate) fn create_topic(&mut self, topic: u8) {
        let state = PartitionState::new(vec![BrokerId(1)], vec![BrokerId(1)]);
        self.image.replay(&Record::Topic { id: partition(topic).topic_id, name: format!("t{topic}") });
        self.image.replay(&Record::Partition { partition: partition(topic), state });
    }

    pub(crate) fn delete_topic(&mut self, topic: u8) {
        self.image.replay(&Record::RemoveTopic { id: partition(topic).topic_id });
    }

    pub(crate) fn elect(&mut self, topic: u8) {
        let state = self.image.partition(partition(topic)).unwrap().elect(BrokerId(1));
        self.image.replay(&Record::PartitionChange { partition: partition(topic), state });
    }

    /// Uploads a new chunk of ten offsets for `topic` and a manifest that lists it, but does not commit the
    /// manifest in the metadata. If `expire_older` is set, the manifest drops all earlier chunks.
    pub(crate) fn write_objects(&mut self, topic: u8, expire_older: bool) -> UncommittedUpload {
        let partition = partition(topic);
        let before = self.image.pointer(partition).copied().unwrap_or(ManifestPointer::NONE);
        let mut manifest = match before.manifest {
            Some(id) if !expire_older => {
                Manifest::decode(&self.read(ObjectName::manifest(partition, id)), &before).unwrap()
            }
            _ => Manifest::empty(before.end),
        };
        let template = ObjectId {
            generation: self.generation,
            version: before.version + 1,
            leader_epoch: self.image.partition(partition).unwrap().leader_epoch,
            metadata_offset: self.image.offset(),
            random: 0,
        };
        let mut new_id = || {
            self.object_count += 1;
            ObjectId { random: self.object_count, ..template }
        };
        let chunk = ManifestEntry {
            id: new_id(),
            height: 0,
            start: before.end,
            end: before.end.plus(10),
            bytes: self.chunk_bytes,
            footer_bytes: 0,
            chunks: 1,
            max_timestamp: Timestamp(1),
            retention_timestamp: Timestamp(1),
        };
        manifest.producer_snapshot = ProducerSnapshot::empty(chunk.end);
        let pages = manifest.push(chunk, 2, &mut new_id);
        let id = new_id();
        for (entry, body) in pages.into_iter().chain([(chunk, Bytes::from_static(b"piece"))]) {
            self.store.write(&entry.name(partition).to_string(), body);
        }
        self.store.write(&ObjectName::manifest(partition, id).to_string(), manifest.encode());
        UncommittedUpload {
            partition,
            pointer: manifest.pointer(id, PointerKind::Tiered, Offset::ZERO, self.now),
        }
    }

    /// Commits an upload in the metadata, as the controller does, if it was written in the partition's current
    /// leader epoch and its pointer has the next version. Otherwise does nothing.
    pub(crate) fn propose(&mut self, UncommittedUpload { partition, pointer }: UncommittedUpload) {
        let epoch = self.image.partition(partition).map(|state| state.leader_epoch);
        let version = self.image.pointer(partition).map_or(0, |before| before.version);
        if epoch == pointer.manifest.map(|id| id.leader_epoch) && pointer.version == version + 1 {
            self.image.replay(&Record::Pointer { partition, pointer });
        }
    }

    pub(crate) fn upload(&mut self, topic: u8, expire_older: bool) {
        let upload = self.write_objects(topic, expire_older);
        self.propose(upload);
    }

    pub(crate) fn back_up(&self) -> BackupName {
        run_ready(backup::write(&*self.store, self.generation, &self.image, self.now)).unwrap()
    }

    pub(crate) fn backups(&self) -> Vec<BackupName> {
        run_ready(backup::list(&self.store.objects)).unwrap()
    }

    pub(crate) fn load(&self, name: BackupName) -> MetadataImage {
        run_ready(backup::load(&*self.store, name)).unwrap().image
    }

    /// Writes a `RestoreHold`, an empty object that protects the topic's objects from garbage collection while
    /// the topic is being restored. This is the first step of `restore --topic`.
    pub(crate) fn write_hold(&self, topic: u8) {
        let hold =
            RestoreHold { generation: self.generation, metadata_offset: self.image.offset(), time: self.now };
        self.store.write(&hold.name(partition(topic).topic_id), Bytes::new());
    }

    /// Recreates the topic in the metadata from `backup`, as the controller does in a restore.
    pub(crate) fn restore_topic(&mut self, topic: u8, backup: &MetadataImage) {
        let partition = partition(topic);
        let mut state = backup.partition(partition).unwrap().clone();
        state.leader_epoch.0 += 1000;
        self.image.replay(&Record::Topic { id: partition.topic_id, name: format!("t{topic}") });
        self.image.replay(&Record::Partition { partition, state });
        if let Some(pointer) = backup.pointer(partition).copied() {
            self.image.replay(&Record::Pointer { partition, pointer });
        }
    }

    pub(crate) fn collect_garbage(&self) -> Result<CollectionSummary, CollectionError> {
        let marker =
            OwnershipMarker { generation: self.generation, owner: self.owner(), created_at: Timestamp(0) };
        let collection = CollectionParams {
            ownership_marker: &marker,
            lease: None,
            now: self.now,
            delay: DELAY,
            current_image: &self.image,
        };
        run_ready(garbage::collect(&*self.store, collection))
    }

    /// Writes a metadata backup, advances the clock by `DELAY` (the time for which unreferenced objects are
    /// retained), and runs garbage collection.
    pub(crate) fn collect_garbage_after_delay(&mut self) -> CollectionSummary {
        self.back_up();
        self.advance_ms(DELAY_MS);
        self.collect_garbage().unwrap()
    }

    fn read(&self, name: ObjectName) -> Bytes {
        run_ready(self.store.get(&name.to_string(), None))
            .expect("every object that a pointer references exists")
    }

    /// Returns the names of all manifests, manifest pages and chunks that the metadata `image` references.
    /// Panics if such an object is missing.
    pub(crate) fn referenced_objects(&self, image: &MetadataImage) -> SortedSet<String> {
        let mut names = SortedSet::new();
        for (partition, pointer) in image.pointers() {
            let root = ObjectName::manifest(partition, pointer.manifest.unwrap());
            names.insert(root.to_string());
            let mut entries = Manifest::decode(&self.read(root), pointer).unwrap().entries;
            while let Some(entry) = entries.pop() {
                let body = self.read(entry.name(partition));
                names.insert(entry.name(partition).to_string());
                if !entry.is_chunk() {
                    entries.extend(ManifestPage::decode(&body, &entry).unwrap().entries);
                }
            }
        }
        names
    }

    /// Asserts that the store contains every object that the current metadata or any metadata backup
    /// references.
    pub(crate) fn assert_intact(&self) {
        self.referenced_objects(&self.image);
        for name in self.backups() {
            self.referenced_objects(&self.load(name));
        }
    }

    /// Asserts that the topic objects in the store are exactly the objects that the current metadata reference.
    pub(crate) fn assert_no_garbage(&self) {
        assert_eq!(self.store.names(TOPICS_PREFIX), self.referenced_objects(&self.image));
    }
}
