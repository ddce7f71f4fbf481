//! The quorum's control records. They are stored in control batches, occupy offsets in the metadata log, and
//! contain no cluster metadata.
//!
//! A record's key is Kafka's control record key: `(version, type)` as two big-endian `i16`. Its value is the
//! postcard encoding of that type's payload. As in Kafka, readers skip types that they do not know.

use super::lineage::Lineage;
use super::voters::VoterSet;
use crate::batch::{self, BatchBuilder, BatchHeader, Codec, ValidBatch, stamp};
use crate::ids::{BrokerId, LeaderEpoch, Offset};
use crate::time::Timestamp;
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The type code of a leader change record. This code and the following ones match Kafka's `ControlRecordType`.
const LEADER_CHANGE: i16 = 2;
const SNAPSHOT_HEADER: i16 = 3;
const SNAPSHOT_FOOTER: i16 = 4;
const VOTERS: i16 = 6;
/// Highwater's own type, far from Kafka's codes.
const LINEAGE: i16 = 1000;

/// The version number written into the key of every control record.
const VERSION: i16 = 0;

/// A control record that the quorum writes to the metadata log or to a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlRecord {
    /// The first record of each leader epoch. Committing it also commits all earlier records, which a new
    /// leader must not commit by counting their replicas (CQ-01).
    LeaderChange(LeaderChange),
    /// A new set of quorum voters, which takes effect as soon as this record is appended, even before it is
    /// committed.
    Voters(VoterSet),
    /// Marks the start of a snapshot.
    SnapshotHeader(SnapshotHeader),
    /// Marks the end of a complete snapshot.
    SnapshotFooter,
    /// The terms that a snapshot replaces.
    Lineage(Lineage),
}

/// The payload of a [`ControlRecord::LeaderChange`]: the result of an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderChange {
    /// The newly elected leader.
    pub leader: BrokerId,
    /// The voters at the time of the election.
    pub voters: Vec<BrokerId>,
    /// The voters that voted for the new leader.
    pub granting: Vec<BrokerId>,
    /// A random number that makes the batch's checksum, the term's token in a [`Lineage`], independent of the
    /// clock. Decoding yields 0, because older releases do not write the field.
    #[serde(skip_deserializing)]
    pub nonce: u64,
}

/// The payload of a [`ControlRecord::SnapshotHeader`], the first record of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHeader {
    /// The wall-clock time at which the snapshot was encoded.
    pub last_timestamp: Timestamp,
}

/// The error returned when a control batch of the metadata log cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a control batch of the metadata log cannot be read")]
pub struct BadControlBatch;

impl ControlRecord {
    const fn type_code(&self) -> i16 {
        match self {
            Self::LeaderChange(_) => LEADER_CHANGE,
            Self::Voters(_) => VOTERS,
            Self::SnapshotHeader(_) => SNAPSHOT_HEADER,
            Self::SnapshotFooter => SNAPSHOT_FOOTER,
            Self::Lineage(_) => LINEAGE,
        }
    }

    fn encode_value(&self) -> Vec<u8> {
        let value = match self {
            Self::LeaderChange(change) => postcard::to_vec(change),
            Self::Voters(voters) => postcard::to_vec(voters),
            Self::SnapshotHeader(header) => postcard::to_vec(header),
            Self::SnapshotFooter => Ok(Vec::new()),
            Self::Lineage(lineage) => postcard::to_vec(lineage),
        };
        value.expect("postcard can encode every control record")
    }

    /// Decodes a control record from its key and value. Returns `Ok(None)` for an unknown record type, and an
    /// error if the key or value is malformed.
    fn parse(key: &[u8], value: &[u8]) -> Result<Option<Self>, BadControlBatch> {
        let [_, _, hi, lo] = *key else { return Err(BadControlBatch) };
        fn read<'a, T: Deserialize<'a>>(value: &'a [u8]) -> Result<T, BadControlBatch> {
            // Ignore trailing bytes, which are fields that a later release has appended.
            postcard::take_from_bytes(value).map(|(record, _)| record).map_err(|_| BadControlBatch)
        }
        Ok(Some(match i16::from_be_bytes([hi, lo]) {
            LEADER_CHANGE => Self::LeaderChange(read(value)?),
            VOTERS => Self::Voters(read(value)?),
            SNAPSHOT_HEADER => Self::SnapshotHeader(read(value)?),
            SNAPSHOT_FOOTER => Self::SnapshotFooter,
            LINEAGE => Self::Lineage(read(value)?),
            _ => return Ok(None),
        }))
    }
}

/// Builds a control batch from `records`. The batch has no offset or epoch until [`LogBatch::stamped`] assigns
/// them.
pub fn control_batch(records: &[ControlRecord], now: Timestamp) -> ValidBatch {
    let mut builder = BatchBuilder::new(Codec::None).control();
    for record in records {
        let mut key = [0; 4];
        key[..2].copy_from_slice(&VERSION.to_be_bytes());
        key[2..].copy_from_slice(&record.type_code().to_be_bytes());
        builder.push(now, Some(&key), Some(&record.encode_value()), &[]);
    }
    builder.build()
}

/// Decodes the control records of a batch, each with its offset. Skips records of unknown types.
pub fn control_records(batch: &Bytes) -> Result<Vec<(Offset, ControlRecord)>, BadControlBatch> {
    let mut records = Vec::new();
    for record in batch::records(batch).map_err(|_| BadControlBatch)? {
        let record = record.map_err(|_| BadControlBatch)?;
        let key = record.key.ok_or(BadControlBatch)?;
        let value = record.value.unwrap_or_default();
        records.extend(ControlRecord::parse(&key, &value)?.map(|control| (record.offset, control)));
    }
    Ok(records)
}

/// A record batch of the metadata log in its stored form, together with its parsed header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBatch {
    pub header: BatchHeader,
    /// The complete encoded batch, including the header.
    pub bytes: Bytes,
}

impl LogBatch {
    /// Assigns the base offset and leader epoch to a batch that the leader is about to append.
    pub fn stamped(batch: &ValidBatch, base: Offset, epoch: LeaderEpoch) -> Self {
        let stamped = stamp(batch, base, epoch, None);
        let mut bytes = BytesMut::with_capacity(stamped.size_bytes());
        bytes.extend_from_slice(stamped.head());
        bytes.extend_from_slice(stamped.rest());
        Self { header: stamped.header, bytes: bytes.freeze() }
    }

    /// Iterates over the complete batches at the front of `bytes`. Ignores a trailing partial batch, because
    /// the leader may end a fetch reply at any byte. A corrupt batch yields `Err` and ends the iteration.
    pub fn split(mut bytes: Bytes) -> impl Iterator<Item = Result<Self, BadBatch>> {
        let mut is_finished = false;
        std::iter::from_fn(move || {
            if is_finished {
                return None;
            }
            let header = match BatchHeader::parse(&bytes) {
                Ok(header) if header.size_bytes() <= bytes.len() => header,
                Ok(_) | Err(batch::HeaderError::Short) => return None,
                Err(_) => {
                    is_finished = true;
                    return Some(Err(BadBatch));
                }
            };
            let batch = bytes.split_to(header.size_bytes());
            let is_valid =
                batch::is_crc_valid(&batch) && header.last_offset_delta >= 0 && header.base_offset.0 >= 0;
            is_finished = !is_valid;
            Some(if is_valid { Ok(Self { header, bytes: batch }) } else { Err(BadBatch) })
        })
    }
}

/// The error returned when bytes received from a peer are not a valid record batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadBatch;

#[cfg(test)]
mod tests {
    use super::super::voters::Voter;
    use super::*;
    use crate::ids::DirectoryId;
    use crate::metadata::Endpoint;

    fn samples() -> Vec<ControlRecord> {
        let endpoint = Endpoint { listener: "PEER".into(), host: "h".into(), port: 9 };
        let voter = Voter { directory_id: DirectoryId([7; 16]), endpoints: vec![endpoint] };
        vec![
            ControlRecord::LeaderChange(LeaderChange {
                leader: BrokerId(1),
                voters: vec![BrokerId(1), BrokerId(2)],
                granting: vec![BrokerId(1)],
                nonce: 0,
            }),
            ControlRecord::Voters(VoterSet::new([(BrokerId(1), voter)])),
            ControlRecord::SnapshotHeader(SnapshotHeader { last_timestamp: Timestamp(5) }),
            ControlRecord::SnapshotFooter,
        ]
    }

    #[test]
    fn control_records_round_trip() {
        let batch = control_batch(&samples(), Timestamp(1));
        let batch = LogBatch::stamped(&batch, Offset(10), LeaderEpoch(3));
        assert!(batch.header.attributes.is_control());
        let read = control_records(&batch.bytes).expect("a freshly built batch decodes");
        let offsets: Vec<i64> = read.iter().map(|(offset, _)| offset.0).collect();
        assert_eq!(offsets, [10, 11, 12, 13]);
        assert_eq!(read.into_iter().map(|(_, record)| record).collect::<Vec<_>>(), samples());
    }

    #[test]
    fn values_match_the_released_encoding() {
        let golden = ["0202020401 02 00", "0102{7}010450454552016809", "0a", ""];
        for (record, golden) in samples().iter().zip(golden) {
            let hex: String = record.encode_value().iter().map(|b| format!("{b:02x}")).collect();
            assert_eq!(hex, golden.replace("{7}", &"07".repeat(16)).replace(' ', ""), "{record:?}");
        }
    }

    #[test]
    fn a_leader_change_without_a_nonce_is_decoded() {
        let parsed = ControlRecord::parse(&[0, 0, 0, 2], &[2, 2, 2, 4, 1, 2]);
        assert_eq!(parsed, Ok(samples().into_iter().next()));
    }

    #[test]
    fn split_drops_a_partial_batch_and_rejects_a_corrupt_batch() {
        let batch = control_batch(&samples(), Timestamp(1));
        let first = LogBatch::stamped(&batch, Offset(0), LeaderEpoch(1));
        let second = LogBatch::stamped(&batch, Offset(4), LeaderEpoch(1));
        let mut both = BytesMut::from(&first.bytes[..]);
        both.extend_from_slice(&second.bytes);
        let truncated = both.clone().freeze().slice(..both.len() - 1);
        assert_eq!(LogBatch::split(truncated).collect::<Vec<_>>(), [Ok(first.clone())]);
        let last = both.len() - 1;
        both[last] ^= 1;
        assert_eq!(LogBatch::split(both.freeze()).collect::<Vec<_>>(), [Ok(first), Err(BadBatch)]);
    }
}
