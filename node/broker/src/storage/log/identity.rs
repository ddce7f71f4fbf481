//! The identity of a partition directory: its name, `<topic>-<partition>`, and the topic id in its
//! `partition.metadata` file. Both follow Kafka.

use highwater_core::ids::{PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::strays::StrayId;
use highwater_protocol::Uuid;

/// The name of the file in each partition directory that contains the topic id.
pub const METADATA_FILE: &str = "partition.metadata";

/// The maximum size of a `partition.metadata` file that is read.
pub(super) const METADATA_BYTES_MAX: u64 = 1024;

/// The name suffix of a partition directory that is waiting to be removed.
pub(super) const DELETED_SUFFIX: &str = "-delete";

/// Returns the directory name of a partition's log.
pub fn dir_name(topic: &str, partition: PartitionIndex) -> String {
    format!("{topic}-{partition}")
}

/// Parses a directory name of the form `<topic>-<partition>`. Returns `None` for any other name.
pub fn parse_dir_name(name: &str) -> Option<(&str, PartitionIndex)> {
    let (topic, partition) = name.rsplit_once('-')?;
    let is_number = !partition.is_empty() && partition.bytes().all(|b| b.is_ascii_digit());
    if topic.is_empty() || !is_number {
        return None;
    }
    Some((topic, PartitionIndex(partition.parse().ok()?)))
}

/// Returns the name that a deleted log's directory has until its files are removed. The topic id distinguishes
/// topics that were recreated under the same name.
pub(super) fn deleted_dir_name(tp: TopicPartition) -> String {
    // Omit the topic name. With the id and suffix, it could exceed the file system's limit on name length.
    format!("{}.{}{DELETED_SUFFIX}", tp.partition, tp.topic_id)
}

/// Returns the name that a damaged log's directory has after a new log replaces it. The directory stays until
/// an operator removes it.
pub(super) fn damaged_dir_name(tp: TopicPartition) -> String {
    format!("{}.{}-damaged", tp.partition, tp.topic_id)
}

/// Returns the directory name of a log that was set aside because the metadata do not explain it.
pub(super) fn stray_dir_name(id: StrayId) -> String {
    format!("{}.{}.{}-stray", id.partition.partition, id.partition.topic_id, id.copy)
}

/// Parses a name that [`stray_dir_name`] has built. Returns `None` for any other name.
pub(super) fn parse_stray_dir_name(name: &str) -> Option<StrayId> {
    let mut parts = name.strip_suffix("-stray")?.split('.');
    let partition = PartitionIndex(parts.next()?.parse().ok()?);
    let topic_id = parse_topic_id(parts.next()?)?;
    let id = StrayId { partition: TopicPartition { topic_id, partition }, copy: parts.next()?.parse().ok()? };
    (stray_dir_name(id) == name).then_some(id)
}

/// Returns the temporary directory name for an incomplete copy of a damaged log. It has the suffix of a deleted
/// log, so that the copy is removed after a crash.
pub(super) fn unfinished_copy_name(tp: TopicPartition) -> String {
    format!("{}{DELETED_SUFFIX}", damaged_dir_name(tp))
}

/// Returns whether `name` is that of a directory that is waiting to be removed.
pub(super) fn is_deleted_dir(name: &str) -> bool {
    name.ends_with(DELETED_SUFFIX) && name.contains('.')
}

/// Returns the content of a `partition.metadata` file, in Kafka's format.
pub(super) fn encode(topic_id: TopicId) -> String {
    format!("version: 0\ntopic_id: {topic_id}\n")
}

/// Parses the topic id from the content of a `partition.metadata` file. Returns `None` if the content is
/// invalid.
pub fn decode(text: &[u8]) -> Option<TopicId> {
    let text = std::str::from_utf8(text).ok()?;
    let field = |name| text.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix(':').map(str::trim));
    if field("version")? != "0" {
        return None;
    }
    parse_topic_id(field("topic_id")?)
}

/// Parses the text form of a [`TopicId`]: URL-safe base64 without padding.
pub(crate) fn parse_topic_id(text: &str) -> Option<TopicId> {
    text.parse().ok().map(|Uuid(id)| TopicId(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_names_round_trip() {
        for topic in ["a", "with-dash", "with.dot", "ends-7"] {
            let name = dir_name(topic, PartitionIndex(12));
            assert_eq!(parse_dir_name(&name), Some((topic, PartitionIndex(12))), "{name}");
        }
        for other in ["lost+found", "meta", "-3", "a-", "a-+1", "a-99999999999", "checkpoints"] {
            assert_eq!(parse_dir_name(other), None, "{other}");
        }
        let tp = TopicPartition { topic_id: TopicId([3; 16]), partition: PartitionIndex(4) };
        assert!(is_deleted_dir(&deleted_dir_name(tp)));
        assert!(!is_deleted_dir("a.b-3"));
        assert_eq!(parse_dir_name(&deleted_dir_name(tp)), None);
        assert_eq!(parse_dir_name(&damaged_dir_name(tp)), None);
        assert!(!is_deleted_dir(&damaged_dir_name(tp)), "nothing removes it");
        assert!(is_deleted_dir(&unfinished_copy_name(tp)));
    }

    #[test]
    fn metadata_file_round_trips_and_damage_is_detected() {
        let id = TopicId([0, 1, 2, 3, 250, 251, 252, 253, 254, 255, 10, 11, 12, 13, 14, 15]);
        let text = encode(id);
        assert_eq!(decode(text.as_bytes()), Some(id));
        assert_eq!(decode(&text.as_bytes()[..20]), None);
        assert_eq!(decode(b""), None);
        assert_eq!(decode(b"version: 1\ntopic_id: AAAAAAAAAAAAAAAAAAAAAA\n"), None);
        assert_eq!(parse_topic_id("_____________________x"), None, "the last digit has two bits only");
    }
}
