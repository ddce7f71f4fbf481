//! Reads and verifies the stored objects of one partition for a restore, and records the damage that it finds.

use super::{Progress, Repairs};
use crate::list::{Entry, List, Page, entry_at};
use crate::names::ObjectName;
use crate::piece::Footer;
use crate::sealed::FormatError;
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::ids::{Offset, PartitionIndex, TopicPartition};
use highwater_core::tier::{ObjectId, Pointer};
use std::fmt;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// The number of attempts to read an object before it counts as damaged. Retries are needed because bytes can
/// also be corrupted in transit.
pub(super) const ATTEMPTS: usize = 3;

/// An object of a backup that is missing or cannot be read, with the offsets that are affected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The offsets that cannot be read without the object.
    pub offsets: Range<Offset>,
    pub object: ObjectName,
    /// A description of the damage, for the operator.
    pub why: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, offsets, object, why } = self;
        write!(
            f,
            "{topic}-{partition}, offsets {} to {}: {object}: {why}",
            offsets.start,
            offsets.end.plus(-1)
        )
    }
}

/// Reads and verifies the stored objects of one partition. For a damaged or missing object, each read method
/// returns `None` and adds an entry to `damage`.
pub(super) struct Reader<'a> {
    pub(super) store: &'a dyn Store,
    /// Planned repair objects that are not in the store yet. The reader serves them from memory.
    pub(super) unwritten: &'a Repairs,
    pub(super) progress: &'a Progress,
    pub(super) topic: &'a str,
    pub(super) partition: TopicPartition,
    pub(super) damage: Vec<Damage>,
}

impl Reader<'_> {
    pub(super) async fn list(&mut self, id: ObjectId, pointer: &Pointer) -> Result<Option<List>, StoreError> {
        let name = ObjectName::list(self.partition, id);
        self.read(name, None, pointer.start..pointer.end, &|bytes| List::decode(bytes, pointer)).await
    }

    pub(super) async fn page(&mut self, entry: &Entry) -> Result<Option<Page>, StoreError> {
        self.read(entry.name(self.partition), None, entry.start..entry.end, &|bytes| {
            Page::decode(bytes, entry)
        })
        .await
    }

    /// Reads and verifies a chunk, and returns its batches and its footer.
    pub(super) async fn piece(&mut self, entry: &Entry) -> Result<Option<(Bytes, Footer)>, StoreError> {
        let decode = |object: &Bytes| {
            let batch_bytes = usize::try_from(entry.bytes).unwrap_or(usize::MAX);
            let (batches, footer) = object.split_at_checked(batch_bytes).ok_or(FormatError::Checksum)?;
            let footer = Footer::decode(footer, entry)?;
            for block in &footer.blocks {
                // Decoding the footer has verified that its blocks add up to the entry's size.
                block.check(&batches[block.position as usize..][..block.bytes as usize])?;
            }
            Ok((object.slice(..batch_bytes), footer))
        };
        // Requesting one extra byte detects an object that is too long without reading all of it.
        let range = 0..entry.footer_range().end.saturating_add(1);
        self.read(entry.name(self.partition), Some(range), entry.start..entry.end, &decode).await
    }

    /// Reads the footer of the chunk that contains `offset`, descending from `entries` through manifest pages.
    /// Returns `None` if an object is damaged or missing, or if the chunk has expired.
    pub(super) async fn footer_at(
        &mut self,
        entries: &[Entry],
        offset: Offset,
    ) -> Result<Option<Footer>, StoreError> {
        let Some(mut entry) = entry_at(entries, offset).copied().filter(|entry| entry.start <= offset) else {
            return Ok(None);
        };
        while !entry.is_piece() {
            let Some(page) = self.page(&entry).await? else { return Ok(None) };
            entry = *entry_at(&page.entries, offset).expect("a page covers the offsets of its entry");
        }
        let (name, offsets) = (entry.name(self.partition), entry.start..entry.end);
        // The extra byte ensures that the requested range is never empty.
        let range = entry.bytes..entry.footer_range().end.saturating_add(1);
        self.read(name, Some(range), offsets, &|bytes| Footer::decode(bytes, &entry)).await
    }

    pub(super) fn note_damage(&mut self, object: ObjectName, offsets: Range<Offset>, why: String) {
        if self.damage.iter().any(|known| known.object == object) {
            return;
        }
        let (topic, partition) = (self.topic.to_owned(), self.partition.partition);
        self.damage.push(Damage { topic, partition, offsets, object, why });
    }

    async fn read<T>(
        &mut self,
        name: ObjectName,
        range: Option<Range<u64>>,
        offsets: Range<Offset>,
        decode: &(dyn Fn(&Bytes) -> Result<T, FormatError> + Sync),
    ) -> Result<Option<T>, StoreError> {
        if let Some(parts) = self.unwritten.get(&name) {
            return Ok(Some(
                decode(&parts.concat().into()).expect("an unwritten repair object is read in full and is intact"),
            ));
        }
        let mut attempts_left = ATTEMPTS;
        let why = loop {
            attempts_left -= 1;
            match self.store.get(&name.to_string(), range.clone()).await {
                Ok(bytes) => match decode(&bytes) {
                    Ok(value) => {
                        self.progress.objects.fetch_add(1, Relaxed);
                        self.progress.bytes.fetch_add(bytes.len() as u64, Relaxed);
                        return Ok(Some(value));
                    }
                    Err(FormatError::Checksum) if attempts_left > 0 => {}
                    Err(error) => break error.to_string(),
                },
                Err(error) if error.kind == StoreErrorKind::NotFound => break "it is missing".to_owned(),
                Err(error) if error.kind == StoreErrorKind::Archived => break error.message,
                Err(error) if error.kind == StoreErrorKind::Unavailable && attempts_left > 0 => {}
                Err(error) => return Err(StoreError::new(error.kind, format!("{name}: {error}"))),
            }
        };
        self.note_damage(name, offsets, why);
        Ok(None)
    }
}
