//! Offsets that a mirror brings from another cluster. They follow the source until the group has worked here.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{OffsetCommitRequest, OffsetCommitValue};

use super::super::classic::ClassicGroup;
use super::super::records::STRING_BYTES_MAX;
use super::super::{Group, GroupPlanner, GroupReply, Groups, records};
use crate::coordinator::{Record, batch_bytes};
use crate::guard;
use crate::ids::{PartitionIndex, Token};
use crate::time::Timestamp;

/// Stands in the place of the leader epoch, and marks an offset as copied. Clients are told −1: the source's epochs mean nothing
/// here, and Java's consumer gets no record while its committed epoch is ahead of the partition's.
pub(super) const COPIED_EPOCH: i32 = -2;

/// What became of a group's copied offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetsCopied {
    /// The group has them.
    Taken,
    /// The group has had a member here, or has committed here. It keeps its own.
    WorksHere,
}

impl GroupPlanner<'_> {
    /// Plans the offsets of a mirror. Those that the group has already are written again only before they would expire.
    pub(in super::super) fn copy_offsets(
        &mut self,
        groups: &mut Groups,
        token: Token,
        request: &OffsetCommitRequest,
    ) {
        let outcome = self.append_copied(groups, request);
        self.plan.reply_committed(token, GroupReply::CopyOffsets(outcome));
    }

    fn append_copied(
        &mut self,
        groups: &mut Groups,
        request: &OffsetCommitRequest,
    ) -> Result<OffsetsCopied, ErrorCode> {
        let group_id = &request.group_id;
        if group_id.len() > STRING_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        if !guard!(CopiedOffsetsSpareMovedGroup, !self.works_here(groups, group_id)) {
            return Ok(OffsetsCopied::WorksHere);
        }
        let records = self.copied_records(request)?;
        if batch_bytes(&records) > self.config.append_bytes_max {
            return Err(ErrorCode::InvalidCommitOffsetSize);
        }
        if !records.is_empty() {
            groups.get_or_create(group_id, || ClassicGroup::new(group_id));
        }
        records.into_iter().for_each(|record| self.plan.append(record));
        Ok(OffsetsCopied::Taken)
    }

    fn works_here(&self, groups: &Groups, group_id: &str) -> bool {
        let has_had_member = match groups.any(group_id) {
            None => false,
            Some(Group::Classic(group)) => group.protocol_type.is_some() || !group.is_unused(),
            Some(Group::Assigned(_) | Group::Share(_)) => true,
        };
        // Flink and others commit without ever joining.
        let topics = self.durable.offsets.get(group_id).into_iter().flatten();
        let mut offsets = topics.flat_map(|(_, partitions)| partitions.values());
        has_had_member
            || offsets.any(|offset| offset.leader_epoch != COPIED_EPOCH)
            || self.durable.pending.of_group(group_id).next().is_some()
    }

    fn copied_records(&self, request: &OffsetCommitRequest) -> Result<Vec<Record>, ErrorCode> {
        let renew_after_ms = i64::try_from(self.config.offsets_retention.as_millis() / 2).unwrap_or(i64::MAX);
        let mut records = Vec::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let index = PartitionIndex(partition.partition_index);
                let new = OffsetCommitValue {
                    offset: partition.committed_offset,
                    leader_epoch: COPIED_EPOCH,
                    // The source has taken it, so offset.metadata.max.bytes of this cluster has no say.
                    metadata: partition.committed_metadata.clone().unwrap_or_default(),
                    commit_timestamp: self.now.wall.0,
                    expire_timestamp: Timestamp::NONE.0,
                    topic_id: topic.topic_id,
                };
                if new.metadata.len() > STRING_BYTES_MAX {
                    return Err(ErrorCode::OffsetMetadataTooLarge);
                }
                let is_there =
                    self.durable.offset(&request.group_id, &topic.name, index).is_some_and(|old| {
                        let is_young =
                            self.now.wall.ms_since(Timestamp(old.commit_timestamp)) < renew_after_ms;
                        is_young
                            && (old.offset, &old.metadata, old.topic_id)
                                == (new.offset, &new.metadata, new.topic_id)
                    });
                if !is_there {
                    records.push(records::offset_record(&request.group_id, &topic.name, index, &new));
                }
            }
        }
        Ok(records)
    }
}
