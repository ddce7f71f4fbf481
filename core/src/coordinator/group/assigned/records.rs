//! The log records of consumer groups and streams groups. The format is specific to Highwater, and both group
//! types share it.
//!
//! A key is the 16-bit record type, followed by the group id and a [`RecordKey`] in postcard. A value is a
//! 16-bit version, followed by postcard. Adding a field requires a new version.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::SourceId;
use crate::coordinator::{CoordinatorRecord, ReplayError};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Timestamp;

/// The record type of consumer and streams groups in `__consumer_offsets`. The value is far from Kafka's types,
/// which count up from 0.
pub(in super::super) const RECORD_TYPE: i16 = 10_000;
const VALUE_VERSION: i16 = 0;

/// The part of a record's key that identifies the record within its group. The strings are member ids.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RecordKey {
    Header,
    Topology,
    Profile(String),
    Assignment(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AssignedGroupKind {
    #[default]
    Consumer,
    Streams,
}

/// The record that stores the type and epoch of a consumer or streams group. The group exists exactly as long
/// as this record does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupHeader {
    pub(super) kind: AssignedGroupKind,
    pub(super) epoch: i32,
    /// The time at which the group epoch started, in milliseconds since the Unix epoch.
    pub(super) epoch_start_ms: i64,
}

/// The logged description of a group member, taken from its requests: identity, timeouts and subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberProfile {
    pub(super) instance_id: Option<String>,
    pub(super) rack: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) session_timeout_ms: i32,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) topics: SortedSet<String>,
    pub(super) pattern: Option<String>,
    pub(super) assignor: Option<String>,
    /// The name and metadata of each protocol that a classic member supports. `None` for members of the
    /// consumer or streams protocol.
    pub(super) protocols: Option<Vec<(String, Vec<u8>)>>,
    /// The id of the Streams process that runs the member. Only members of streams groups set this field,
    /// `endpoint` and `tags`.
    pub(super) process_id: Option<String>,
    pub(super) endpoint: Option<(String, u16)>,
    pub(super) tags: SortedMap<String, String>,
}

/// The role in which a member has a task: running it, or maintaining a copy of its state. Partitions of
/// consumer groups are always `Active`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum TaskRole {
    Active,
    Standby,
    Warmup,
}

/// The unit of assignment: a partition of a topic, or a task of a subtopology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionOrTask {
    pub(super) source: SourceId,
    pub(super) partition: i32,
    pub(super) role: TaskRole,
}

impl PartitionOrTask {
    pub(super) const fn active(source: SourceId, partition: i32) -> Self {
        Self { source, partition, role: TaskRole::Active }
    }

    pub(super) const fn from_topic_id(id: [u8; 16], partition: i32) -> Self {
        Self::active(SourceId::from_be_bytes(id), partition)
    }

    pub(super) const fn with_role(self, role: TaskRole) -> Self {
        Self { role, ..self }
    }
}

/// A member's partitions or tasks, each with the epoch in which it was assigned to the member (KIP-1251).
pub(super) type AssignedUnits = SortedMap<PartitionOrTask, i32>;

/// The epoch and assignment that the coordinator has given to a member, including the partitions or tasks that
/// the member must still revoke.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CurrentAssignment {
    pub(super) epoch: i32,
    /// The epoch that the member reported before it advanced to its current epoch, or its stored epoch at that
    /// time if it was joining. A member whose responses were lost may still send this epoch.
    pub(super) previous_epoch: i32,
    /// Whether the member is a static member that has left temporarily (epoch -2) and is expected to return.
    pub(super) is_offline: bool,
    #[serde(with = "grouped_by_source")]
    pub(super) assigned: AssignedUnits,
    #[serde(with = "grouped_by_source")]
    pub(super) revoking: AssignedUnits,
}

impl CurrentAssignment {
    pub(super) fn units(&self) -> impl Iterator<Item = PartitionOrTask> {
        self.assigned.keys().chain(self.revoking.keys()).copied()
    }

    /// Returns the epoch in which `unit` was assigned to the member, or `None` if the member neither has nor is
    /// revoking it.
    pub(super) fn assigned_epoch(&self, unit: PartitionOrTask) -> Option<i32> {
        self.assigned.get(&unit).or_else(|| self.revoking.get(&unit)).copied()
    }
}

/// Serializes a member's partitions or tasks ([`AssignedUnits`]) grouped by topic or subtopology, so that each
/// topic id or subtopology index is written only once.
mod grouped_by_source {
    use super::{AssignedUnits, Deserialize, PartitionOrTask, Serialize, SortedMap, SourceId, TaskRole};

    type UnitsBySource = SortedMap<SourceId, Vec<(i32, TaskRole, i32)>>;

    pub(super) fn serialize<S: serde::Serializer>(
        units: &AssignedUnits,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let mut sources = UnitsBySource::new();
        for (unit, epoch) in units {
            sources.entry(unit.source).or_default().push((unit.partition, unit.role, *epoch));
        }
        sources.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: serde::Deserializer<'de>>(
        deserializer: D,
    ) -> Result<AssignedUnits, D::Error> {
        let units = UnitsBySource::deserialize(deserializer)?.into_iter().flat_map(|(source, units)| {
            units
                .into_iter()
                .map(move |(partition, role, epoch)| (PartitionOrTask { source, partition, role }, epoch))
        });
        Ok(units.collect())
    }
}

/// The state of one consumer or streams group that results from replaying `__consumer_offsets`. Each part is
/// optional, because compaction can leave the records in any order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AssignedDurable {
    pub(super) header: Option<GroupHeader>,
    /// The topology of a streams group, encoded as a 16-bit version followed by the wire format.
    pub(super) topology: Option<Vec<u8>>,
    pub(super) profiles: SortedMap<String, MemberProfile>,
    pub(super) current: SortedMap<String, CurrentAssignment>,
}

impl AssignedDurable {
    /// Returns whether the group exists, which requires its header record with the group's type and epoch.
    /// Member records can be logged before the header.
    pub const fn exists(&self) -> bool {
        self.header.is_some()
    }

    /// Returns a member's epoch and the partitions of a topic that it owns or is still revoking, or `None` for
    /// an unknown member. The simulator uses this to check that a change of the group's protocol preserves both
    /// (oracle O56).
    pub fn owned_partitions(&self, member_id: &str, topic_id: [u8; 16]) -> Option<(i32, Vec<i32>)> {
        let current = self.current.get(member_id)?;
        let topic_units = current.units().filter(|unit| unit.source == SourceId::from_be_bytes(topic_id));
        Some((current.epoch, topic_units.map(|unit| unit.partition).collect()))
    }

    /// Returns the records that remove all members and start a new epoch at `now`. Returns no records if the
    /// group is already empty.
    pub(in super::super) fn remove_members(&self, group_id: &str, now: Timestamp) -> Vec<CoordinatorRecord> {
        let Some(header) = self.header.filter(|_| !self.profiles.is_empty()) else { return Vec::new() };
        let header = GroupHeader { epoch: header.epoch.saturating_add(1), epoch_start_ms: now.0, ..header };
        let assignments = self.current.keys().cloned().map(RecordKey::Assignment);
        let profiles = self.profiles.keys().cloned().map(RecordKey::Profile);
        let tombstones = assignments.chain(profiles).map(|key| key.tombstone(group_id));
        tombstones.chain([RecordKey::Header.record(group_id, &header)]).collect()
    }
}

pub(in super::super) fn replay(
    groups: &mut SortedMap<String, AssignedDurable>,
    record: &CoordinatorRecord,
) -> Result<(), ReplayError> {
    fn value<T: DeserializeOwned>(record: &CoordinatorRecord) -> Result<Option<T>, ReplayError> {
        record.value.as_ref().map(|bytes| decode(VALUE_VERSION, bytes)).transpose()
    }
    fn set<T>(members: &mut SortedMap<String, T>, id: String, value: Option<T>) {
        match value {
            Some(value) => members.insert(id, value),
            None => members.remove(&id),
        };
    }
    let (group_id, key): (String, RecordKey) = decode(RECORD_TYPE, &record.key)?;
    let group = groups.entry(group_id.clone()).or_default();
    match key {
        RecordKey::Header => group.header = value(record)?,
        RecordKey::Topology => group.topology = value(record)?,
        RecordKey::Profile(id) => set(&mut group.profiles, id, value(record)?),
        RecordKey::Assignment(id) => set(&mut group.current, id, value(record)?),
    }
    if *group == AssignedDurable::default() {
        groups.remove(&group_id);
    }
    Ok(())
}

impl RecordKey {
    pub(super) fn record(self, group_id: &str, value: &impl Serialize) -> CoordinatorRecord {
        CoordinatorRecord { value: Some(encode(VALUE_VERSION, value)), ..self.tombstone(group_id) }
    }

    pub(super) fn tombstone(self, group_id: &str) -> CoordinatorRecord {
        CoordinatorRecord { key: encode(RECORD_TYPE, &(group_id, self)), value: None }
    }
}

fn encode(prefix: i16, value: &impl Serialize) -> Bytes {
    postcard::serialize_with_flavor(value, prefix.to_be_bytes().to_vec())
        .expect("plain data can be encoded")
        .into()
}

fn decode<T: DeserializeOwned>(prefix: i16, bytes: &[u8]) -> Result<T, ReplayError> {
    let value = bytes.strip_prefix(&prefix.to_be_bytes()).and_then(|rest| postcard::from_bytes(rest).ok());
    value.ok_or(ReplayError::Malformed("bytes that are not what their type and version say"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_format_is_stable() {
        let assigned = AssignedUnits::from([
            (PartitionOrTask::active(9, 1), 2),
            (PartitionOrTask::active(9, 3).with_role(TaskRole::Warmup), 4),
        ]);
        let current =
            CurrentAssignment { epoch: 4, previous_epoch: 3, assigned, ..CurrentAssignment::default() };
        let record = RecordKey::Assignment("m".into()).record("g", &current);
        assert_eq!(record.key, b"\x27\x10\x01g\x03\x01m"[..]);
        assert_eq!(record.value.unwrap(), [0, 0, 8, 6, 0, 1, 9, 2, 2, 0, 4, 6, 2, 8, 0][..]);
        assert_eq!(
            encode(
                VALUE_VERSION,
                &GroupHeader { kind: AssignedGroupKind::Streams, epoch: 2, epoch_start_ms: 3 }
            ),
            [0, 0, 1, 4, 6][..]
        );
        assert_eq!(encode(VALUE_VERSION, &MemberProfile::default()).len(), 15);
    }
}
