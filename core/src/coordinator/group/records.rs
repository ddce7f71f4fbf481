//! Encodes and decodes the records of `__consumer_offsets`. They use Kafka's formats, so Kafka's tools can read
//! Highwater's log, and Highwater can read Kafka's.
//!
//! A key starts with the record type: 0 and 1 are committed offsets, 2 is the metadata of a classic group, 10
//! is a member of a share group, and 11 is a share group. Consumer and streams groups have their own type,
//! which `assigned::records` defines. Replay skips all other types.
//!
//! The coordinator reads every version, and writes the same versions as Kafka 4.3: offsets in version 4 (or 1
//! if they have an explicit expiry), and groups in version 3.

use bytes::Bytes;
use highwater_protocol::Message;
use highwater_protocol::messages::{
    GroupMetadataKey, GroupMetadataValue, OffsetCommitKey, OffsetCommitValue, ShareGroupMemberMetadataKey,
    ShareGroupMemberMetadataValue, ShareGroupMetadataKey, ShareGroupMetadataValue,
};

use crate::coordinator::{CoordinatorRecord, ReplayError};
use crate::ids::PartitionIndex;
use crate::time::Timestamp;

/// The maximum length of a string in a record of a non-flexible version. The coordinator rejects requests with
/// longer names before it encodes any record.
pub(super) const STRING_BYTES_MAX: usize = i16::MAX as usize;

const OFFSET_KEY_TYPE: i16 = 1;
const GROUP_KEY_TYPE: i16 = 2;
const SHARE_MEMBER_KEY_TYPE: i16 = 10;
const SHARE_GROUP_KEY_TYPE: i16 = 11;

/// Returns whether the group coordinator replays records of this type.
pub(super) const fn is_group_record_type(record_type: i16) -> bool {
    matches!(
        record_type,
        0..=GROUP_KEY_TYPE
            | SHARE_MEMBER_KEY_TYPE
            | SHARE_GROUP_KEY_TYPE
            | super::assigned::records::RECORD_TYPE
    )
}

/// The version in which the coordinator encodes the values of share group records and share member records.
const SHARE_VALUE_VERSION: i16 = 0;
const OFFSET_VALUE_WITH_EXPIRY_VERSION: i16 = 1;
const OFFSET_VALUE_VERSION: i16 = 4;
const GROUP_VALUE_VERSION: i16 = 3;

/// A decoded record of `__consumer_offsets`.
#[derive(Debug)]
pub(super) enum GroupRecord {
    /// The last completed generation of a classic group. `metadata` is `None` in a tombstone.
    Group { group_id: String, metadata: Option<GroupMetadataValue> },
    /// A committed offset. `offset` is `None` in a tombstone.
    Offset { group_id: String, topic: String, partition: PartitionIndex, offset: Option<OffsetCommitValue> },
    /// The metadata of a share group. `metadata` is `None` in a tombstone.
    ShareGroup { group_id: String, metadata: Option<ShareGroupMetadataValue> },
    /// A member of a share group. `member` is `None` in the tombstone that removes the member.
    ShareMember { group_id: String, member_id: String, member: Option<ShareGroupMemberMetadataValue> },
}

/// Decodes a record of `__consumer_offsets` that stores an offset, a classic group or a share group's state.
/// Fails if the record is malformed or has any other type, including that of consumer and streams groups.
pub(super) fn parse(record: &CoordinatorRecord) -> Result<GroupRecord, ReplayError> {
    let record_type = record.key.first_chunk().map(|bytes| i16::from_be_bytes(*bytes));
    match record_type.ok_or(ReplayError::Malformed("a key without a type"))? {
        0..=OFFSET_KEY_TYPE => {
            let key: OffsetCommitKey = decode_versioned(&record.key)?;
            Ok(GroupRecord::Offset {
                group_id: key.group,
                topic: key.topic,
                partition: PartitionIndex(key.partition),
                offset: record.value.as_ref().map(decode_versioned).transpose()?,
            })
        }
        GROUP_KEY_TYPE => {
            let key: GroupMetadataKey = decode_versioned(&record.key)?;
            let metadata = record.value.as_ref().map(decode_versioned).transpose()?;
            Ok(GroupRecord::Group { group_id: key.group, metadata })
        }
        SHARE_MEMBER_KEY_TYPE => {
            let ShareGroupMemberMetadataKey { group_id, member_id } = decode_versioned(&record.key)?;
            let member = record.value.as_ref().map(decode_versioned).transpose()?;
            Ok(GroupRecord::ShareMember { group_id, member_id, member })
        }
        SHARE_GROUP_KEY_TYPE => {
            let ShareGroupMetadataKey { group_id } = decode_versioned(&record.key)?;
            let metadata = record.value.as_ref().map(decode_versioned).transpose()?;
            Ok(GroupRecord::ShareGroup { group_id, metadata })
        }
        other => Err(ReplayError::UnknownType(other)),
    }
}

fn decode_versioned<M: Message>(bytes: &Bytes) -> Result<M, ReplayError> {
    match M::from_versioned_bytes(bytes) {
        Ok((message, _)) => Ok(message),
        Err(_) => Err(ReplayError::Malformed("bytes that are not what their type and version say")),
    }
}

/// Builds the record that stores a classic group's metadata.
pub(super) fn group_record(group_id: &str, metadata: &GroupMetadataValue) -> CoordinatorRecord {
    CoordinatorRecord {
        key: group_key(group_id),
        value: Some(encode_versioned(metadata, GROUP_VALUE_VERSION)),
    }
}

/// Builds the tombstone that deletes a classic group.
pub(super) fn group_tombstone(group_id: &str) -> CoordinatorRecord {
    CoordinatorRecord { key: group_key(group_id), value: None }
}

/// Builds the record that stores a committed offset.
pub(super) fn offset_record(
    group_id: &str,
    topic: &str,
    partition: PartitionIndex,
    offset: &OffsetCommitValue,
) -> CoordinatorRecord {
    let has_expiry = offset.expire_timestamp != Timestamp::NONE.0;
    let version = if has_expiry { OFFSET_VALUE_WITH_EXPIRY_VERSION } else { OFFSET_VALUE_VERSION };
    CoordinatorRecord {
        key: offset_key(group_id, topic, partition),
        value: Some(encode_versioned(offset, version)),
    }
}

/// Builds the tombstone that deletes a committed offset.
pub(super) fn offset_tombstone(group_id: &str, topic: &str, partition: PartitionIndex) -> CoordinatorRecord {
    CoordinatorRecord { key: offset_key(group_id, topic, partition), value: None }
}

/// Builds the record that stores a share group's epoch and metadata hash.
pub(super) fn share_group_record(group_id: &str, metadata: &ShareGroupMetadataValue) -> CoordinatorRecord {
    CoordinatorRecord {
        key: share_group_key(group_id),
        value: Some(encode_versioned(metadata, SHARE_VALUE_VERSION)),
    }
}

/// Builds the tombstone that deletes a share group.
pub(super) fn share_group_tombstone(group_id: &str) -> CoordinatorRecord {
    CoordinatorRecord { key: share_group_key(group_id), value: None }
}

/// Builds the record that stores a member of a share group.
pub(super) fn share_member_record(
    group_id: &str,
    member_id: &str,
    member: &ShareGroupMemberMetadataValue,
) -> CoordinatorRecord {
    CoordinatorRecord {
        key: share_member_key(group_id, member_id),
        value: Some(encode_versioned(member, SHARE_VALUE_VERSION)),
    }
}

/// Builds the tombstone that removes a member from a share group.
pub(super) fn share_member_tombstone(group_id: &str, member_id: &str) -> CoordinatorRecord {
    CoordinatorRecord { key: share_member_key(group_id, member_id), value: None }
}

fn share_group_key(group_id: &str) -> Bytes {
    encode_versioned(&ShareGroupMetadataKey { group_id: group_id.to_owned() }, SHARE_GROUP_KEY_TYPE)
}

fn share_member_key(group_id: &str, member_id: &str) -> Bytes {
    let key = ShareGroupMemberMetadataKey { group_id: group_id.to_owned(), member_id: member_id.to_owned() };
    encode_versioned(&key, SHARE_MEMBER_KEY_TYPE)
}

fn group_key(group_id: &str) -> Bytes {
    encode_versioned(&GroupMetadataKey { group: group_id.to_owned() }, GROUP_KEY_TYPE)
}

fn offset_key(group_id: &str, topic: &str, partition: PartitionIndex) -> Bytes {
    let key = OffsetCommitKey { group: group_id.to_owned(), topic: topic.to_owned(), partition: partition.0 };
    encode_versioned(&key, OFFSET_KEY_TYPE)
}

fn encode_versioned(message: &impl Message, version: i16) -> Bytes {
    message.to_versioned_bytes(version).expect("requests with strings too long for a record are rejected")
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_protocol::Uuid;
    use highwater_protocol::messages::MemberMetadata;

    fn hex(bytes: &Bytes) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn offset() -> OffsetCommitValue {
        OffsetCommitValue {
            offset: 7,
            leader_epoch: 3,
            metadata: "note".to_owned(),
            commit_timestamp: 0x11,
            expire_timestamp: -1,
            topic_id: Uuid([9; 16]),
        }
    }

    #[test]
    fn an_offset_is_written_as_kafka_writes_it() {
        let record = offset_record("g", "t", PartitionIndex(2), &offset());
        assert_eq!(hex(&record.key), "00010001670001740000000".to_owned() + "2");
        assert_eq!(
            hex(&record.value.unwrap()),
            concat!(
                "0004",
                "0000000000000007",
                "00000003",
                "056e6f7465",
                "0000000000000011",
                "01",
                "00",
                "10",
                "09090909090909090909090909090909"
            )
        );
    }

    #[test]
    fn an_offset_with_an_expiry_is_written_in_version_1() {
        let record = offset_record(
            "g",
            "t",
            PartitionIndex(2),
            &OffsetCommitValue { expire_timestamp: 0x22, ..offset() },
        );
        assert_eq!(
            hex(&record.value.unwrap()),
            concat!("0001", "0000000000000007", "00046e6f7465", "0000000000000011", "0000000000000022")
        );
    }

    #[test]
    fn a_group_is_written_as_kafka_writes_it() {
        let metadata = GroupMetadataValue {
            protocol_type: "consumer".to_owned(),
            generation: 5,
            protocol: Some("range".to_owned()),
            leader: None,
            current_state_timestamp: 0x33,
            members: vec![MemberMetadata {
                member_id: "m".to_owned(),
                group_instance_id: None,
                client_id: "c".to_owned(),
                client_host: "/h".to_owned(),
                rebalance_timeout: 1,
                session_timeout: 2,
                subscription: Bytes::from_static(b"s"),
                assignment: Bytes::new(),
            }],
        };
        let record = group_record("g", &metadata);
        assert_eq!(hex(&record.key), "0002000167");
        assert_eq!(
            hex(record.value.as_ref().unwrap()),
            concat!(
                "0003",
                "0008636f6e73756d6572",
                "00000005",
                "000572616e6765",
                "ffff",
                "0000000000000033",
                "00000001",
                "00016d",
                "ffff",
                "000163",
                "00022f68",
                "00000001",
                "00000002",
                "0000000173",
                "00000000"
            )
        );
        match parse(&record).unwrap() {
            GroupRecord::Group { group_id, metadata: Some(parsed) } => {
                assert_eq!((group_id.as_str(), parsed), ("g", metadata));
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_share_group_is_written_as_kafka_writes_it() {
        let group = share_group_record("g", &ShareGroupMetadataValue { epoch: 5, metadata_hash: 7 });
        assert_eq!(
            (hex(&group.key).as_str(), group.value.as_ref().map(hex)),
            ("000b000167", Some("0000000000050000000000000007".to_owned() + "00"))
        );
        let member = ShareGroupMemberMetadataValue {
            rack_id: None,
            client_id: "c".to_owned(),
            client_host: "/h".to_owned(),
            subscribed_topic_names: vec!["t".to_owned()],
        };
        let record = share_member_record("g", "m", &member);
        assert_eq!(hex(&record.key), "000a00016700016d");
        assert_eq!(record.value.as_ref().map(hex).as_deref(), Some("0000000263032f6802027400"));
        let parsed = parse(&record).expect("an encoded record can be parsed");
        assert!(matches!(parsed, GroupRecord::ShareMember { member: Some(read), .. } if read == member));
    }

    #[test]
    fn unknown_types_are_distinguished_from_malformed_records() {
        let record = |key: &'static [u8], value: Option<&'static [u8]>| CoordinatorRecord {
            key: Bytes::from_static(key),
            value: value.map(Bytes::from_static),
        };
        assert_eq!(parse(&record(b"\0\x03\0\x01g", None)).unwrap_err(), ReplayError::UnknownType(3));
        assert!(matches!(parse(&record(b"\0", None)), Err(ReplayError::Malformed(_))));
        assert!(matches!(parse(&record(b"\0\x02\0\x09g", None)), Err(ReplayError::Malformed(_))));
        assert!(matches!(
            parse(&record(b"\0\x02\0\x01g", Some(b"\0\x03\0"))),
            Err(ReplayError::Malformed(_))
        ));
        assert!(matches!(parse(&record(b"\0\x02\0\x01g", Some(b"\0\x63"))), Err(ReplayError::Malformed(_))));
    }
}
