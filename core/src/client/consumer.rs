//! The consumer's decision logic: the range assignor, and the decoding of fetched batches from the consumer's
//! position.
//!
//! This module uses no connection and no clock. Consumers use the classic group protocol of
//! [`highwater_protocol::messages`].

use crate::batch::{self, BatchError, BatchHeader, Record};
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, ProducerId};
use crate::sorted::{SortedMap, SortedSet};
use bytes::Bytes;

/// The partitions assigned to one group member, by topic name.
pub type PartitionAssignment = SortedMap<String, Vec<PartitionIndex>>;

/// A group member and its subscription, as input for the assignor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscriber {
    /// The member id that the coordinator assigned.
    pub member_id: String,
    /// The member's static instance id (KIP-345). Static members are sorted by this id, and before dynamic
    /// members, so that a restart moves no partitions.
    pub instance_id: Option<String>,
    /// The topics to which the member subscribes.
    pub topics: Vec<String>,
}

/// Kafka's `range` assignor: gives each subscriber of a topic one contiguous range of its partitions. If they
/// do not divide evenly, the first members receive one more. `partitions` maps each topic to its partition
/// count; topics without an entry are skipped.
pub fn assign_ranges(
    subscribers: &[Subscriber],
    partitions: &SortedMap<String, i32>,
) -> SortedMap<String, PartitionAssignment> {
    let mut assignments: SortedMap<String, PartitionAssignment> =
        subscribers.iter().map(|member| (member.member_id.clone(), PartitionAssignment::new())).collect();
    for (topic, &count) in partitions {
        let mut members: Vec<&Subscriber> =
            subscribers.iter().filter(|member| member.topics.contains(topic)).collect();
        members.sort_by_key(|member| (member.instance_id.is_none(), &member.instance_id, &member.member_id));
        let Some(per_member) = usize::try_from(count).ok().and_then(|count| count.checked_div(members.len()))
        else {
            continue;
        };
        let extra = count as usize % members.len();
        let mut next = 0..count;
        for (index, member) in members.iter().enumerate() {
            let assigned: Vec<_> =
                next.by_ref().take(per_member + usize::from(index < extra)).map(PartitionIndex).collect();
            if !assigned.is_empty() {
                let assignment = assignments.get_mut(&member.member_id).expect("every member has an entry");
                assignment.insert(topic.clone(), assigned);
            }
        }
    }
    assignments
}

/// A consumer's position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The next offset to read.
    pub offset: Offset,
    /// The leader epoch of the last batch read, which lets the leader detect a log truncation (KIP-320).
    pub leader_epoch: LeaderEpoch,
}

/// The decoded records of one partition in a fetch response, and the consumer's next position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedRecords {
    /// The records from the requested position on, excluding control records.
    pub records: Vec<Record>,
    /// The position for the next fetch. It can be further than the last returned record, because of control
    /// batches and compaction.
    pub position: Position,
}

/// Decodes the records in a fetch response's batches, from `position` on.
///
/// A leader sends complete batches, so records of the first batch that precede `position` are skipped. A last
/// batch that the size limit has cut off is left for the next fetch. So is a batch whose CRC does not match,
/// if intact batches precede it. A CRC mismatch is therefore an error only for the batch at `position`.
pub fn read(data: Bytes, position: Position) -> Result<FetchedRecords, BatchError> {
    read_committed(data, position, SortedSet::new())
}

/// Like [`read`], but skips the records of aborted transactions. `aborted` contains the first offset and
/// producer id of each, as listed by the broker.
pub fn read_committed(
    data: Bytes,
    position: Position,
    aborted: SortedSet<(Offset, ProducerId)>,
) -> Result<FetchedRecords, BatchError> {
    read_committed_within(data, position, aborted, usize::MAX)
}

/// Like [`read_committed`], but limits memory, because a small compressed batch can expand to a large size.
/// Stops after the record with which the decoded records reach `bytes_max` bytes, so the result can exceed the
/// limit by one record.
pub fn read_committed_within(
    data: Bytes,
    position: Position,
    aborted: SortedSet<(Offset, ProducerId)>,
    bytes_max: usize,
) -> Result<FetchedRecords, BatchError> {
    let mut bytes = 0;
    let mut fetched = FetchedRecords { records: Vec::new(), position };
    for batch in split_batches(data, position.offset, aborted) {
        let batch = batch?;
        if batch.has_visible_records() {
            for record in batch::records(&batch.bytes)? {
                let record = record?;
                if record.offset < fetched.position.offset {
                    continue;
                }
                let next = record.offset.plus(1);
                bytes += memory_size(&record);
                fetched.records.push(record);
                if bytes >= bytes_max {
                    fetched.position = Position { offset: next, leader_epoch: batch.header.leader_epoch };
                    return Ok(fetched);
                }
            }
        }
        fetched.position = batch.next_position();
    }
    Ok(fetched)
}

/// A complete batch of a fetch response. Its CRC is valid, and its records are still encoded.
#[derive(Clone, Debug)]
pub struct FetchedBatch {
    pub header: BatchHeader,
    /// The entire batch, including the header.
    pub bytes: Bytes,
    /// Whether the response lists the batch's transaction as aborted. Only `read_committed` fetches get that list.
    pub is_aborted: bool,
}

impl FetchedBatch {
    /// Whether a consumer returns the records of this batch.
    pub fn has_visible_records(&self) -> bool {
        !self.header.attributes.is_control() && !self.is_aborted
    }

    /// Returns the position after this batch.
    pub fn next_position(&self) -> Position {
        Position { offset: self.header.next_offset(), leader_epoch: self.header.leader_epoch }
    }
}

/// Iterates over the batches of a fetch response that end after `start`, without decoding their records. Treats
/// incomplete and corrupt batches as [`read`] does.
pub fn split_batches(
    data: Bytes,
    start: Offset,
    mut aborted: SortedSet<(Offset, ProducerId)>,
) -> impl Iterator<Item = Result<FetchedBatch, BatchError>> {
    let mut aborted_producers = SortedSet::new();
    let mut next = start;
    let batches = batch::complete_batches(data).filter_map(move |(header, bytes)| {
        while aborted.first().is_some_and(|(first, _)| *first <= header.last_offset()) {
            aborted_producers.extend(aborted.pop_first().map(|(_, producer)| producer));
        }
        if header.attributes.is_control() {
            aborted_producers.remove(&header.producer_id);
        }
        if header.last_offset() < next {
            return None;
        }
        next = header.next_offset();
        let is_aborted =
            header.attributes.is_transactional() && aborted_producers.contains(&header.producer_id);
        Some(FetchedBatch { header, bytes, is_aborted })
    });
    batches.enumerate().map_while(|(index, fetched)| {
        if batch::is_crc_valid(&fetched.bytes) {
            return Some(Ok(fetched));
        }
        (index == 0).then_some(Err(BatchError::Crc { stated: fetched.header.crc }))
    })
}

/// Estimates the memory that a decoded record occupies, in bytes.
pub fn memory_size(record: &Record) -> usize {
    let length = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
    let headers =
        record.headers.iter().map(|header| size_of_val(header) + header.key.len() + length(&header.value));
    size_of::<Record>() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BatchBuilder;
    use crate::batch::Codec;
    use crate::ids::{ProducerEpoch, ProducerId, Sequence};
    use crate::time::Timestamp;

    fn member(id: &str, instance: Option<&str>, topics: &[&str]) -> Subscriber {
        Subscriber {
            member_id: id.into(),
            instance_id: instance.map(Into::into),
            topics: topics.iter().map(|topic| (*topic).into()).collect(),
        }
    }

    fn format_assignments(assignments: SortedMap<String, PartitionAssignment>) -> String {
        let format_member = |(member, assignment): (String, PartitionAssignment)| {
            let topics = assignment.into_iter().map(|(topic, partitions)| {
                format!(" {topic}{:?}", partitions.iter().map(|partition| partition.0).collect::<Vec<_>>())
            });
            member + ":" + &topics.collect::<String>()
        };
        assignments.into_iter().map(format_member).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn range_assignor_splits_each_topic_among_its_subscribers() {
        let check = |members: &[Subscriber], topics: &[(&str, i32)], expected: &str| {
            let counts = topics.iter().map(|(topic, count)| ((*topic).into(), *count)).collect();
            assert_eq!(format_assignments(assign_ranges(members, &counts)), expected);
        };
        let pair = [member("b", None, &["t", "u"]), member("a", None, &["t"])];
        check(&pair, &[("t", 3), ("u", 2)], "a: t[0, 1]; b: t[2] u[0, 1]");
        check(&pair, &[("t", 1)], "a: t[0]; b:");
        check(&pair, &[("other", 4)], "a:; b:");
        check(&[], &[("t", 3)], "");
        let static_members =
            [member("a", None, &["t"]), member("z", Some("1"), &["t"]), member("y", Some("2"), &["t"])];
        check(&static_members, &[("t", 5)], "a: t[4]; y: t[2, 3]; z: t[0, 1]");
    }

    fn batch(base: i64, values: &[&'static str], codec: Codec, control: bool) -> Vec<u8> {
        let mut builder = BatchBuilder::new(codec);
        if control {
            builder =
                builder.control().transactional().idempotent(ProducerId(1), ProducerEpoch(0), Sequence(-1));
        }
        for value in values {
            builder.push(Timestamp(1), None, Some(value.as_bytes()), &[]);
        }
        let mut bytes = builder.build().bytes().to_vec();
        // Set the base offset and leader epoch as the log does. The CRC does not cover them.
        bytes[..8].copy_from_slice(&base.to_be_bytes());
        bytes[12..16].copy_from_slice(&9_i32.to_be_bytes());
        bytes
    }

    fn position_at(offset: i64) -> Position {
        Position { offset: Offset(offset), leader_epoch: LeaderEpoch::NONE }
    }

    fn values(fetched: &FetchedRecords) -> Vec<(i64, String)> {
        let value = |record: &Record| String::from_utf8(record.value.clone().unwrap().to_vec()).unwrap();
        fetched.records.iter().map(|record| (record.offset.0, value(record))).collect()
    }

    #[test]
    fn read_starts_at_the_position_and_ends_at_the_last_complete_batch() {
        let mut data = batch(10, &["a", "b", "c"], Codec::None, false);
        data.extend(batch(13, &["marker"], Codec::None, true));
        data.extend(batch(14, &["d", "e"], Codec::Lz4, false));
        let complete_len = data.len();
        data.extend(batch(16, &["cut"], Codec::None, false));
        data.truncate(data.len() - 1);
        let fetched = read(data.clone().into(), position_at(11)).unwrap();
        let expected =
            [(11, "b"), (12, "c"), (14, "d"), (15, "e")].map(|(at, value)| (at, value.to_string()));
        assert_eq!(values(&fetched), expected);
        assert_eq!(fetched.position, Position { offset: Offset(16), leader_epoch: LeaderEpoch(9) });
        let marker_last = batch(13, &["marker"], Codec::None, true);
        let fetched = read(marker_last.into(), position_at(13)).unwrap();
        assert_eq!((fetched.records.len(), fetched.position.offset), (0, Offset(14)), "markers are skipped");
        assert_eq!(read(Bytes::new(), position_at(5)).unwrap().position, position_at(5));
        data[complete_len - 1] ^= 1;
        let intact = read(data.clone().into(), position_at(11)).unwrap();
        assert_eq!((values(&intact), intact.position.offset), (expected[..2].to_vec(), Offset(14)));
        assert!(matches!(read(data.into(), intact.position), Err(BatchError::Crc { .. })));
    }
}
