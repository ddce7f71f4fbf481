//! Test fixtures: an object store with injectable faults, and a cluster model that consists only of metadata
//! and the objects that its leaders upload.

use bytes::Bytes;
use highwater_core::ids::{BrokerId, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_TIERING, MetadataImage, PartitionState, Record};
use highwater_core::sorted::SortedSet;
use highwater_core::sync::Mutex;
use highwater_core::tier::{Border, ObjectId, Pointer, PointerKind};
use highwater_core::time::Timestamp;
use highwater_tier::backup::{self, BackupName};
use highwater_tier::claim::{self, Claim, Owner};
use highwater_tier::garbage::{self, Collected, Collection, CollectionError, Hold};
use highwater_tier::list::{Entry, List, Page};
use highwater_tier::memory::{MemoryStore, finish};
use highwater_tier::names::{ObjectName, TOPICS};
use highwater_tier::store::{Listed, Pending, Store, StoreError, StoreErrorKind};
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const DELAY_MS: i64 = 1_000_000;
pub(crate) const DELAY: Duration = Duration::from_millis(DELAY_MS as u64);

#[derive(Debug, Default)]
pub(crate) struct Faults {
    /// Listings omit the objects whose names contain this substring.
    pub(crate) unlisted: Option<&'static str>,
    /// Whether a conditional PUT takes effect but returns an error, as if its response were lost.
    pub(crate) loses_answers: bool,
    /// The store rejects the deletion of objects whose names contain this substring.
    pub(crate) locked: Option<String>,
    /// The name and body of an object that another client writes just before the store handles the next DELETE.
    pub(crate) written_meanwhile: Option<(String, Bytes)>,
}

#[derive(Debug, Default)]
pub(crate) struct FaultyStore {
    pub(crate) objects: MemoryStore,
    pub(crate) faults: Mutex<Faults>,
}

impl FaultyStore {
    pub(crate) fn names(&self, prefix: &str) -> SortedSet<String> {
        let names = self.objects.objects().into_iter().map(|(name, _)| name);
        names.filter(|name| name.starts_with(prefix)).collect()
    }

    pub(crate) fn write(&self, name: &str, body: Bytes) {
        finish(self.put(name, vec![body])).unwrap();
    }

    pub(crate) fn remove(&self, name: &str) {
        finish(self.objects.delete(name)).unwrap();
    }
}

impl Store for FaultyStore {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Pending<()> {
        self.objects.put(name, parts)
    }

    fn put_new(&self, name: &str, body: Bytes) -> Pending<()> {
        let outcome = finish(self.objects.put_new(name, body));
        if self.faults.lock().loses_answers {
            return Box::pin(ready(Err(StoreError::new(StoreErrorKind::Unavailable, "no answer"))));
        }
        Box::pin(ready(outcome))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> Pending<Bytes> {
        self.objects.get(name, range)
    }

    fn delete(&self, name: &str) -> Pending<()> {
        let mut faults = self.faults.lock();
        if let Some((name, body)) = faults.written_meanwhile.take() {
            self.write(&name, body);
        }
        if faults.locked.as_ref().is_some_and(|locked| name.contains(locked)) {
            return Box::pin(ready(Err(StoreError::new(StoreErrorKind::Refused, "locked"))));
        }
        self.objects.delete(name)
    }

    /// Returns at most seven names per page, so that every caller must handle pagination.
    fn list(&self, prefix: &str, after: Option<&str>) -> Pending<Vec<Listed>> {
        let unlisted = self.faults.lock().unlisted;
        let page = finish(self.objects.list(prefix, after)).unwrap().into_iter();
        let shown = page.filter(|listed| unlisted.is_none_or(|part| !listed.name.contains(part)));
        Box::pin(ready(Ok(shown.take(7).collect())))
    }
}

/// Returns the id of the only partition of the test topic with the number `topic`.
pub(crate) const fn partition(topic: u8) -> TopicPartition {
    TopicPartition { topic_id: TopicId([topic; 16]), partition: PartitionIndex(0) }
}

/// An upload whose objects are in the store, but whose manifest pointer has not been proposed to the controller
/// yet.
pub(crate) struct Upload {
    pub(crate) partition: TopicPartition,
    pub(crate) pointer: Pointer,
}

/// A model of a cluster: its metadata, its clock and its object store, without any brokers.
pub(crate) struct Cluster {
    pub(crate) store: Arc<FaultyStore>,
    pub(crate) image: MetadataImage,
    pub(crate) generation: u32,
    pub(crate) now: Timestamp,
    objects: u64,
}

impl Cluster {
    /// Creates a cluster that uses `store` but does not own it yet. All test clusters have the same cluster id,
    /// and differ only in `mark`.
    pub(crate) fn beside(store: &Arc<FaultyStore>, mark: u64) -> Self {
        let image = MetadataImage::default().replayed(&[
            Record::Cluster { id: "east".to_owned() },
            Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_TIERING },
            Record::StoreMark { mark },
        ]);
        Self { store: store.clone(), image, generation: 0, now: Timestamp(50 * DELAY_MS), objects: 0 }
    }

    /// Creates an empty store and a cluster that owns it in generation 0.
    pub(crate) fn first() -> Self {
        let mut cluster = Self::beside(&Arc::default(), 1);
        cluster.claim(0);
        cluster
    }

    pub(crate) fn owner(&self) -> Owner {
        Owner::of(&self.image).unwrap()
    }

    pub(crate) fn claim(&mut self, generation: u32) {
        let standing = finish(claim::claim(&*self.store, generation, &self.owner(), self.now)).unwrap();
        self.generation = standing.generation().expect("no other cluster owns this generation");
    }

    pub(crate) fn wait(&mut self, ms: i64) {
        self.now.0 += ms;
    }

    pub(crate) fn create(&mut self, topic: u8) {
        let state = PartitionState::new(vec![BrokerId(1)], vec![BrokerId(1)]);
        self.image.replay(&Record::Topic { id: partition(topic).topic_id, name: format!("t{topic}") });
        self.image.replay(&Record::Partition { partition: partition(topic), state });
    }

    pub(crate) fn delete(&mut self, topic: u8) {
        self.image.replay(&Record::RemoveTopic { id: partition(topic).topic_id });
    }

    pub(crate) fn elect(&mut self, topic: u8) {
        let state = self.image.partition(partition(topic)).unwrap().elect(BrokerId(1));
        self.image.replay(&Record::PartitionChange { partition: partition(topic), state });
    }

    /// Writes a chunk and a manifest to the store without proposing the pointer. If `expire_older` is set, the
    /// manifest drops all earlier chunks.
    pub(crate) fn put(&mut self, topic: u8, expires: bool) -> Upload {
        let partition = partition(topic);
        let before = self.image.pointer(partition).copied().unwrap_or(Pointer::NONE);
        let mut list = match before.list {
            Some(id) if !expires => {
                List::decode(&self.read(ObjectName::list(partition, id)), &before).unwrap()
            }
            _ => List::empty(before.end),
        };
        let template = ObjectId {
            generation: self.generation,
            version: before.version + 1,
            leader_epoch: self.image.partition(partition).unwrap().leader_epoch,
            metadata_offset: self.image.offset(),
            random: 0,
        };
        let mut new_id = || {
            self.objects += 1;
            ObjectId { random: self.objects, ..template }
        };
        let piece = Entry {
            id: new_id(),
            height: 0,
            start: before.end,
            end: before.end.plus(10),
            bytes: 5,
            footer_bytes: 0,
            pieces: 1,
            max_timestamp: Timestamp(1),
            ages_from: Timestamp(1),
        };
        list.border = Border::empty(piece.end);
        let pages = list.push(piece, 2, &mut new_id);
        let id = new_id();
        for (entry, body) in pages.into_iter().chain([(piece, Bytes::from_static(b"piece"))]) {
            self.store.write(&entry.name(partition).to_string(), body);
        }
        self.store.write(&ObjectName::list(partition, id).to_string(), list.encode());
        Upload { partition, pointer: list.pointer(id, PointerKind::Tiered, Offset::ZERO, self.now) }
    }

    /// Commits the upload's manifest pointer if its leader epoch and version are current, as the controller
    /// does. Otherwise does nothing.
    pub(crate) fn propose(&mut self, Upload { partition, pointer }: Upload) {
        let epoch = self.image.partition(partition).map(|state| state.leader_epoch);
        let version = self.image.pointer(partition).map_or(0, |before| before.version);
        if epoch == pointer.list.map(|id| id.leader_epoch) && pointer.version == version + 1 {
            self.image.replay(&Record::Pointer { partition, pointer });
        }
    }

    pub(crate) fn upload(&mut self, topic: u8, expires: bool) {
        let upload = self.put(topic, expires);
        self.propose(upload);
    }

    pub(crate) fn back_up(&self) -> BackupName {
        finish(backup::write(&*self.store, self.generation, &self.image, self.now)).unwrap()
    }

    pub(crate) fn backups(&self) -> Vec<BackupName> {
        finish(backup::list(&self.store.objects)).unwrap()
    }

    pub(crate) fn load(&self, name: BackupName) -> MetadataImage {
        finish(backup::load(&*self.store, name)).unwrap().image
    }

    /// Writes a hold object that protects the topic from garbage collection. This is the first step of
    /// `restore --topic`.
    pub(crate) fn hold(&self, topic: u8) {
        let hold = Hold { generation: self.generation, metadata_offset: self.image.offset(), time: self.now };
        self.store.write(&hold.name(partition(topic).topic_id), Bytes::new());
    }

    /// Recreates the topic in the metadata from `backup`, as the controller does in a restore.
    pub(crate) fn bring_back(&mut self, topic: u8, backup: &MetadataImage) {
        let partition = partition(topic);
        let mut state = backup.partition(partition).unwrap().clone();
        state.leader_epoch.0 += 1000;
        self.image.replay(&Record::Topic { id: partition.topic_id, name: format!("t{topic}") });
        self.image.replay(&Record::Partition { partition, state });
        if let Some(pointer) = backup.pointer(partition).copied() {
            self.image.replay(&Record::Pointer { partition, pointer });
        }
    }

    pub(crate) fn sweep(&self) -> Result<Collected, CollectionError> {
        let claim = Claim { generation: self.generation, owner: self.owner(), at: Timestamp(0) };
        let sweep =
            Collection { claim: &claim, lease: None, now: self.now, delay: DELAY, present: &self.image };
        finish(garbage::collect(&*self.store, sweep))
    }

    /// Writes a metadata backup, advances the clock by the deletion delay, and runs garbage collection.
    pub(crate) fn sweep_later(&mut self) -> Collected {
        self.back_up();
        self.wait(DELAY_MS);
        self.sweep().unwrap()
    }

    fn read(&self, name: ObjectName) -> Bytes {
        finish(self.store.get(&name.to_string(), None)).expect("every object that a pointer references exists")
    }

    /// Returns the names of all objects that the manifest pointers in `image` reference. Panics if such an
    /// object is missing.
    pub(crate) fn named(&self, image: &MetadataImage) -> SortedSet<String> {
        let mut names = SortedSet::new();
        for (partition, pointer) in image.pointers() {
            let root = ObjectName::list(partition, pointer.list.unwrap());
            names.insert(root.to_string());
            let mut entries = List::decode(&self.read(root), pointer).unwrap().entries;
            while let Some(entry) = entries.pop() {
                let body = self.read(entry.name(partition));
                names.insert(entry.name(partition).to_string());
                if !entry.is_piece() {
                    entries.extend(Page::decode(&body, &entry).unwrap().entries);
                }
            }
        }
        names
    }

    /// Asserts that the store contains every object that the current metadata or any metadata backup
    /// references.
    pub(crate) fn assert_whole(&self) {
        self.named(&self.image);
        for name in self.backups() {
            self.named(&self.load(name));
        }
    }

    /// Asserts that the topic objects in the store are exactly the objects that the current metadata reference.
    pub(crate) fn assert_clean(&self) {
        assert_eq!(self.store.names(TOPICS), self.named(&self.image));
    }
}
