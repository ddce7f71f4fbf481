//! The names of partition objects (chunks, manifest pages and manifests), relative to the store's prefix.
//!
//! ```text
//!  topics/{topic id}/{partition}/{generation}-{version}-{leader epoch}-{metadata offset}-{random}.piece
//!                                                                                                .page
//!                                                                                                .list
//! ```
//!
//! The topic id is written in hex, because some file systems are case-insensitive.

use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::tier::ObjectId;
use std::fmt;

/// The name prefix of all partition objects in the store.
pub const TOPICS_PREFIX: &str = "topics/";

/// The type of a partition's object, which determines the extension of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// A chunk: record batches followed by a footer (`.piece`).
    Chunk,
    /// A manifest page: older entries that were moved out of a manifest's root (`.page`).
    ManifestPage,
    /// The root object of a manifest (`.list`).
    Manifest,
}

impl ObjectKind {
    const ALL: [Self; 3] = [Self::Chunk, Self::ManifestPage, Self::Manifest];

    const fn extension(self) -> &'static str {
        match self {
            Self::Chunk => "piece",
            Self::ManifestPage => "page",
            Self::Manifest => "list",
        }
    }
}

/// The parsed name of one of a partition's objects in the store: a chunk of record batches, or a part of the
/// manifest that lists the chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    pub partition: TopicPartition,
    /// The id that distinguishes the object from the partition's other objects.
    pub id: ObjectId,
    /// Whether the object is a chunk, a manifest page or a manifest.
    pub kind: ObjectKind,
}

impl ObjectName {
    /// Returns the name of the root object of the manifest `id`.
    pub const fn manifest(partition: TopicPartition, id: ObjectId) -> Self {
        Self { partition, id, kind: ObjectKind::Manifest }
    }

    /// Parses an object name. Returns `None` unless `name` has exactly the form that `Display` produces.
    pub fn parse(name: &str) -> Option<Self> {
        let (topic_id, rest) = split_topic(name)?;
        let (index, file) = rest.split_once('/')?;
        let (stem, extension) = file.split_once('.')?;
        let mut fields = stem.split('-');
        let id = ObjectId {
            generation: fields.next()?.parse().ok()?,
            version: fields.next()?.parse().ok()?,
            leader_epoch: LeaderEpoch(fields.next()?.parse().ok()?),
            metadata_offset: Offset(fields.next()?.parse().ok()?),
            random: u64::from_str_radix(fields.next()?, 16).ok()?,
        };
        let kind = ObjectKind::ALL.into_iter().find(|kind| kind.extension() == extension)?;
        let partition = TopicPartition { topic_id, partition: PartitionIndex(index.parse().ok()?) };
        let parsed = Self { partition, id, kind };
        (parsed.to_string() == name).then_some(parsed)
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ObjectId { generation, version, leader_epoch, metadata_offset, random } = self.id;
        let (prefix, extension) = (partition_prefix(self.partition), self.kind.extension());
        write!(
            f,
            "{prefix}{generation:04}-{version:012}-{leader_epoch}-{metadata_offset}-{random:016x}.{extension}"
        )
    }
}

/// Returns the name prefix of all objects of a topic.
pub fn topic_prefix(topic_id: TopicId) -> String {
    format!("{TOPICS_PREFIX}{:032x}/", u128::from_be_bytes(topic_id.0))
}

/// Returns the name prefix of all objects of a partition.
pub fn partition_prefix(partition: TopicPartition) -> String {
    format!("{}{}/", topic_prefix(partition.topic_id), partition.partition)
}

/// Splits an object name into the topic id and the remainder after the topic's prefix. Returns `None` if the
/// name has no topic prefix.
pub fn split_topic(name: &str) -> Option<(TopicId, &str)> {
    let (hex, rest) = name.strip_prefix(TOPICS_PREFIX)?.split_once('/')?;
    let topic_id = TopicId(u128::from_str_radix(hex, 16).ok()?.to_be_bytes());
    name.starts_with(&topic_prefix(topic_id)).then_some((topic_id, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str =
        "topics/07070707070707070707070707070707/3/0001-000000000020-4-500-00000000000000ff.piece";

    #[test]
    fn object_name_round_trips() {
        let partition = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(3) };
        let (leader_epoch, metadata_offset) = (LeaderEpoch(4), Offset(500));
        let id = ObjectId { generation: 1, version: 20, leader_epoch, metadata_offset, random: 255 };
        let name = ObjectName { partition, id, kind: ObjectKind::Chunk };
        assert_eq!(name.to_string(), NAME);
        assert_eq!(ObjectName::parse(NAME), Some(name));
    }

    #[test]
    fn non_canonical_names_are_rejected() {
        for (valid, invalid) in
            [(".piece", ".piece.bak"), ("/3/", "/03/"), ("ff.", "ff-1."), ("topics/07", "topics/7")]
        {
            assert_eq!(ObjectName::parse(&NAME.replace(valid, invalid)), None, "{invalid}");
        }
    }
}
