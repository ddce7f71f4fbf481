//! Checks the bucket against the manifest pointers in the metadata: no referenced object is missing (O72), and
//! no garbage remains (O73).

use super::pieces::{Ledger, StoredList, StoredPiece};
use super::store::Objects;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::Pointer;
use highwater_tier::names::{ObjectName, TOPICS};

/// A failed check: the oracle's code, such as `O72`, and a description of the violation.
pub type Complaint = (&'static str, String);

/// The oracle that verifies the objects referenced by committed manifest pointers (O70, O72). It remembers each
/// partition's last checked pointer and objects, so it reads each chunk only once.
#[derive(Debug, Default)]
pub struct Audit {
    partitions: SortedMap<TopicPartition, (Pointer, SortedSet<ObjectName>)>,
}

impl Audit {
    /// Returns the partition's most recently checked manifest pointer.
    pub fn seen(&self, partition: TopicPartition) -> Option<&Pointer> {
        self.partitions.get(&partition).map(|(pointer, _)| pointer)
    }

    /// Checks a committed manifest pointer and returns its manifest, or `None` if the pointer is unchanged.
    /// Without `history`, checks only that the objects exist and are intact.
    ///
    /// O72: every referenced object exists and matches the committed log. O70: each chunk records the outcomes
    /// of its transactions.
    pub fn pointer(
        &mut self,
        objects: &Objects,
        partition: TopicPartition,
        pointer: &Pointer,
        ledger: Option<Ledger<'_>>,
    ) -> Result<Option<StoredList>, Complaint> {
        let (before, named) = self.partitions.entry(partition).or_insert((Pointer::NONE, SortedSet::new()));
        if pointer == before {
            return Ok(None);
        }
        let broken = |what: String| ("O72", format!("version {} of the pointer: {what}", pointer.version));
        follows(before, pointer).map_err(broken)?;
        let list = StoredList::read(objects, partition, pointer).map_err(broken)?;
        for entry in list.pieces.iter().filter(|entry| !named.contains(&entry.name(partition))) {
            let piece = StoredPiece::read(objects, partition, entry).map_err(broken)?;
            if let Some(ledger) = ledger {
                piece.equals(ledger).map_err(broken)?;
                piece.tells_outcomes(ledger).map_err(|what| ("O70", what))?;
            }
        }
        *before = *pointer;
        *named = list.names.iter().copied().collect();
        Ok(Some(list))
    }

    /// Forgets the partitions of deleted topics.
    pub fn retain(&mut self, image: &MetadataImage) {
        self.partitions.retain(|partition, _| image.pointer(*partition).is_some());
    }

    /// O72: checks that no manifest pointer references the deleted object `name`. The caller must check the
    /// newest committed pointers first.
    pub fn deleted(&self, name: &str) -> Result<(), Complaint> {
        let Some(object) = ObjectName::parse(name) else { return Ok(()) };
        match self.partitions.get(&object.partition).filter(|(_, named)| named.contains(&object)) {
            Some((pointer, _)) => Err((
                "O72",
                format!("{name} is deleted, but version {} of its pointer references it", pointer.version),
            )),
            None => Ok(()),
        }
    }
}

/// Checks that the pointer's version increases, and that the start and end offsets of a tiered log do not
/// decrease from one version to the next.
fn follows(before: &Pointer, pointer: &Pointer) -> Result<(), String> {
    let stays_tiered = before.is_tiered() && pointer.is_tiered() && pointer.version == before.version + 1;
    let goes_back = pointer.start < before.start || pointer.end < before.end;
    if pointer.version <= before.version || (stays_tiered && goes_back) {
        return Err(format!("{pointer:?} follows {before:?}"));
    }
    Ok(())
}

/// O73: checks that garbage collection has deleted every unneeded object among `old_names`.
///
/// An object may remain if a current pointer references it or the current leader can still propose it. One
/// metadata backup may also remain.
pub fn leftovers<'a>(
    objects: &Objects,
    image: &MetadataImage,
    old_names: impl IntoIterator<Item = &'a str>,
) -> Result<(), String> {
    let mut named = SortedSet::new();
    for (partition, pointer) in image.pointers() {
        named.extend(StoredList::read(objects, partition, pointer)?.names);
    }
    let can_be_proposed = |ObjectName { partition, id, .. }: ObjectName| {
        let version = image.pointer(partition).map_or(0, |pointer| pointer.version);
        id.version > version
            && image.partition(partition).is_some_and(|state| state.leader_epoch == id.leader_epoch)
    };
    let mut backups = Vec::new();
    for name in old_names {
        if name.starts_with("metadata/") {
            backups.push(name);
        }
        let is_needed = |object| named.contains(&object) || can_be_proposed(object);
        if name.starts_with(TOPICS) && !ObjectName::parse(name).is_some_and(is_needed) {
            return Err(format!("{name} is unreferenced but still in the store"));
        }
    }
    if backups.len() > 1 {
        return Err(format!("the store still has these old backups: {backups:?}"));
    }
    Ok(())
}
