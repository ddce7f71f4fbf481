//! Copies the objects that a restore plan references to another store or another topic id.
//!
//! Garbage collection classifies an object by its name, so each copy is named for the target cluster, and the
//! manifests are rebuilt.

use super::partition::PAGE_ENTRIES;
use super::reader::Reader;
use super::{Damage, Options, Plan, Progress, parallel};
use crate::list::{Entry, List};
use crate::names::ObjectName;
use crate::piece::Piece;
use crate::store::{Store, StoreError};
use highwater_core::ids::{LeaderEpoch, TopicId, TopicPartition};
use highwater_core::tier::{ObjectId, Pointer};

/// The source store, target store and options for copying the objects of a restore.
#[derive(Clone, Copy, Debug)]
pub struct Copying<'a> {
    /// The store from which the plan was made. Nothing is written to it unless it is also `target`.
    pub from: &'a dyn Store,
    /// The store of the cluster that is being restored into.
    pub to: &'a dyn Store,
    /// The options with which the restore was planned.
    pub options: Options,
    /// The counters for the objects and bytes that the copy reads.
    pub progress: &'a Progress,
}

/// The task of copying the objects of one partition that has records.
struct Job<'a> {
    copying: Copying<'a>,
    plan: &'a Plan,
    /// The index of the topic in the plan's restoration, and the index of the partition within that topic.
    at: (usize, usize),
    from: TopicPartition,
    to: TopicPartition,
    pointer: Pointer,
    leader_epoch: LeaderEpoch,
}

impl Plan {
    /// Assigns a new id to the plan's only topic, so that the restored topic can coexist with the original.
    pub fn rename_topic_id(&mut self, id: TopicId) {
        let [topic] = &mut self.restoration.topics[..] else { panic!("the plan is for one topic") };
        topic.id = id;
    }

    /// Copies all objects, including the repair objects, and updates the restoration to reference the copies.
    /// An unreadable object is added to [`RestorePlan::damage`], and its copy marks the records as lost.
    pub async fn copy(&mut self, copying: Copying<'_>) -> Result<(), StoreError> {
        let jobs = self.jobs(copying);
        let mut damage = Vec::new();
        let reads = Vec::from_iter(jobs.iter().map(|job| Box::pin(job.read_list())));
        let mut lists = Vec::new();
        for (list, found) in parallel::all(reads.into_iter()).await? {
            damage.extend(found);
            lists.push(list);
        }
        let pieces = jobs.iter().zip(&lists).flat_map(|(job, list)| {
            let entries = list.iter().flat_map(|list| &list.entries);
            entries.zip(0..).map(move |(entry, number)| Box::pin(job.copy_piece(*entry, number)))
        });
        let (copies, found): (Vec<Entry>, Vec<Vec<Damage>>) =
            parallel::all(pieces).await?.into_iter().unzip();
        damage.extend(found.into_iter().flatten());

        let mut copies = copies.into_iter();
        let writes = jobs.iter().zip(lists).map(|(job, list)| {
            let count = list.as_ref().map_or(0, |list| list.entries.len());
            Box::pin(job.write_list(list, copies.by_ref().take(count).collect()))
        });
        let pointers = parallel::all(writes).await?;
        let places = Vec::from_iter(jobs.iter().map(|job| job.at));
        for ((topic, partition), pointer) in places.into_iter().zip(pointers) {
            self.restoration.topics[topic].partitions[partition].pointer = Some(pointer);
        }
        damage.retain(|found| self.damage.iter().all(|known| known.object != found.object));
        self.damage.extend(damage);
        self.repairs.clear();
        Ok(())
    }

    fn jobs<'a>(&'a self, copying: Copying<'a>) -> Vec<Job<'a>> {
        let mut ends = self.partitions.iter();
        let mut jobs = Vec::new();
        for (topic_at, topic) in self.restoration.topics.iter().enumerate() {
            for (partition_at, (restored, end)) in topic.partitions.iter().zip(&mut ends).enumerate() {
                assert_eq!(end.topic, topic.name, "the plan and its restoration have the same order");
                let Some(pointer) = restored.pointer.filter(Pointer::has_records) else { continue };
                jobs.push(Job {
                    copying,
                    plan: self,
                    at: (topic_at, partition_at),
                    from: end.partition,
                    to: TopicPartition { topic_id: topic.id, ..end.partition },
                    pointer,
                    leader_epoch: restored.leader_epoch,
                });
            }
        }
        jobs
    }
}

impl Job<'_> {
    fn reader(&self) -> Reader<'_> {
        Reader {
            store: self.copying.from,
            unwritten: &self.plan.repairs,
            progress: self.copying.progress,
            topic: &self.plan.restoration.topics[self.at.0].name,
            partition: self.from,
            damage: Vec::new(),
        }
    }

    fn id(&self, number: u64) -> ObjectId {
        let Options { generation, metadata_offset, random, .. } = self.copying.options;
        let (version, leader_epoch) = (self.pointer.version, self.leader_epoch);
        ObjectId { generation, version, leader_epoch, metadata_offset, random: random.wrapping_add(number) }
    }

    /// Reads the manifest and replaces each page with the chunk entries that it contains. An unreadable page
    /// stays as an entry. Returns `None` if the manifest is unreadable, and the damage found.
    async fn read_list(&self) -> Result<(Option<List>, Vec<Damage>), StoreError> {
        let mut reader = self.reader();
        let id = self.pointer.list.expect("the partition has records");
        let Some(mut list) = reader.list(id, &self.pointer).await? else { return Ok((None, reader.damage)) };
        let mut unread = Vec::from_iter(list.entries.drain(..).rev());
        while let Some(entry) = unread.pop() {
            if entry.end <= self.pointer.start {
                continue;
            }
            let page = if entry.is_piece() { None } else { reader.page(&entry).await? };
            match page {
                Some(page) => unread.extend(page.entries.into_iter().rev()),
                None => list.entries.push(entry),
            }
        }
        Ok((Some(list), reader.damage))
    }

    async fn copy_piece(&self, entry: Entry, number: u64) -> Result<(Entry, Vec<Damage>), StoreError> {
        let mut reader = self.reader();
        let read = if entry.is_piece() { reader.piece(&entry).await? } else { None };
        let piece = match read {
            Some((batches, footer)) => Piece { batches, footer },
            None => Piece::lost(entry.start, entry.end),
        };
        let (copy, parts) = piece.seal(self.id(number), entry.ages_from);
        self.copying.to.put(&copy.name(self.to).to_string(), parts).await?;
        Ok((copy, reader.damage))
    }

    async fn write_list(&self, old: Option<List>, pieces: Vec<Entry>) -> Result<Pointer, StoreError> {
        let Pointer { version, kind, start, end, uploaded_at, .. } = self.pointer;
        let Some(old) = old else { return Ok(Pointer::empty(version, kind, end)) };
        let mut number = pieces.len() as u64;
        let mut list = List { entries: Vec::new(), border: old.border };
        for piece in pieces {
            list.border.end = piece.end;
            let new_id = || {
                number += 1;
                self.id(number)
            };
            for (page, bytes) in list.push(piece, PAGE_ENTRIES, new_id) {
                self.copying.to.put(&page.name(self.to).to_string(), vec![bytes]).await?;
            }
        }
        let id = self.id(number + 1);
        self.copying.to.put(&ObjectName::list(self.to, id).to_string(), vec![list.encode()]).await?;
        Ok(list.pointer(id, kind, start, uploaded_at))
    }
}
