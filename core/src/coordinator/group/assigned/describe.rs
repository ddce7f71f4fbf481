//! Describes and lists consumer groups and streams groups for administrative requests.

use std::sync::Arc;

use highwater_protocol::messages::{
    ConsumerGroupDescribeResponseAssignment as Assignment,
    ConsumerGroupDescribeResponseDescribedGroup as ConsumerGroup,
    ConsumerGroupDescribeResponseMember as ConsumerMember,
    ConsumerGroupDescribeResponseTopicPartitions as TopicPartitions, DescribedGroup, DescribedGroupMember,
    ListedGroup,
};
use highwater_protocol::{ErrorCode, Uuid};

use super::super::describe::GROUP_OPERATIONS;
use super::membership::STATIC_LEAVE_EPOCH;
use super::records::{AssignedGroupKind, PartitionOrTask, TaskRole};
use super::{AssignedGroup, AssignedMember, partitions_by_source};
use crate::ids::TopicId;
use crate::metadata::MetadataImage;
use crate::time::Instant;

impl AssignedMember {
    /// Returns the member epoch to report in descriptions, which is -2 for a static member that has left
    /// temporarily.
    pub(super) const fn reported_epoch(&self) -> i32 {
        if self.current.is_offline { STATIC_LEAVE_EPOCH } else { self.current.epoch }
    }
}

impl AssignedGroup {
    /// Returns Kafka's name for the group's current state.
    pub(super) fn state(&self) -> &'static str {
        let states = [
            (self.is_empty(), "Empty"),
            (self.application.not_ready_status().is_some(), "NotReady"),
            (!self.target.is_current, "Assigning"),
            (!self.is_reconciled(), "Reconciling"),
        ];
        states.into_iter().find_map(|(applies, state)| applies.then_some(state)).unwrap_or("Stable")
    }

    pub(super) fn assignment_epoch(&self) -> i32 {
        self.header.epoch - i32::from(!self.target.is_current && !self.is_empty())
    }

    /// Returns the newest metadata image that a member's request supplied. Returns an empty image after a
    /// failover until the first such request, and after the last member has left.
    pub(super) fn last_image(&self) -> Arc<MetadataImage> {
        self.environment.as_ref().map(|environment| environment.image.clone()).unwrap_or_default()
    }

    /// Lists the partitions in `units` by topic, with topic names. A streams task yields one partition of each
    /// input topic. Skips standby and warm-up tasks, and topics that do not exist in `image`.
    pub(super) fn to_topic_partitions<'a>(
        &self,
        image: &MetadataImage,
        units: impl IntoIterator<Item = &'a PartitionOrTask>,
    ) -> Vec<TopicPartitions> {
        let mut topic_partitions = Vec::new();
        for (source, partitions) in partitions_by_source(units, TaskRole::Active) {
            let consumer_topic = image
                .topic_by_id(TopicId(source.to_be_bytes()))
                .filter(|_| self.header.kind == AssignedGroupKind::Consumer);
            for topic in self
                .application
                .input_topics(source)
                .filter_map(|name| image.topic(name))
                .chain(consumer_topic)
            {
                let partitions = partitions
                    .iter()
                    .copied()
                    .filter(|index| consumer_topic.is_some() || *index < topic.partition_count())
                    .collect();
                topic_partitions.push(TopicPartitions {
                    topic_id: Uuid(topic.id.0),
                    topic_name: topic.name.to_string(),
                    partitions,
                });
            }
        }
        topic_partitions
    }

    pub(in super::super) fn to_listed_group(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.id.clone(),
            protocol_type: self.type_name().to_owned(),
            group_state: self.state().to_owned(),
            group_type: self.type_name().to_owned(),
        }
    }

    /// Describes the group for ConsumerGroupDescribe. Fails with `GROUP_ID_NOT_FOUND` for a streams group.
    pub(in super::super) fn as_consumer_group(
        &self,
        image: &MetadataImage,
    ) -> Result<ConsumerGroup, ErrorCode> {
        if self.header.kind != AssignedGroupKind::Consumer {
            return Err(ErrorCode::GroupIdNotFound);
        }
        let member = |(id, member): (&String, &AssignedMember)| ConsumerMember {
            member_id: id.clone(),
            instance_id: member.profile.instance_id.clone(),
            rack_id: member.profile.rack.clone(),
            member_epoch: member.reported_epoch(),
            client_id: member.profile.client_id.clone(),
            client_host: member.profile.client_host.clone(),
            subscribed_topic_names: member.profile.topics.iter().cloned().collect(),
            subscribed_topic_regex: member.profile.pattern.clone(),
            assignment: Assignment {
                topic_partitions: self.to_topic_partitions(image, member.current.assigned.keys()),
            },
            target_assignment: Assignment {
                topic_partitions: self.to_topic_partitions(image, &member.target),
            },
            member_type: i8::from(!member.is_classic()),
        };
        Ok(ConsumerGroup {
            group_id: self.id.clone(),
            group_state: self.state().to_owned(),
            group_epoch: self.header.epoch,
            assignment_epoch: self.assignment_epoch(),
            assignor_name: self.assignor().to_owned(),
            members: self.members.iter().map(member).collect(),
            authorized_operations: GROUP_OPERATIONS,
            ..Default::default()
        })
    }

    /// Describes a consumer or streams group in the format of DescribeGroups, which Highwater's own commands
    /// use for groups of all types.
    pub(in super::super) fn describe(&self, image: &MetadataImage, now: Instant) -> DescribedGroup {
        let member = |(id, member): (&String, &AssignedMember)| DescribedGroupMember {
            member_id: id.clone(),
            group_instance_id: member.profile.instance_id.clone(),
            client_id: member.profile.client_id.clone(),
            client_host: member.profile.client_host.clone(),
            member_assignment: self
                .encode_classic_assignment(image, &member.current.units().collect::<super::UnitSet>()),
            target_assignment: self.encode_classic_assignment(image, &member.target),
            awaited_ms: member
                .awaited_since
                .map_or(-1, |since| i64::try_from(now.since(since).as_millis()).unwrap_or(i64::MAX)),
            is_away: member.current.is_offline,
            ..Default::default()
        };
        DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().to_owned(),
            group_type: self.type_name().to_owned(),
            obstacle: self
                .application
                .not_ready_status()
                .filter(|_| !self.is_empty())
                .map(|status| status.status_detail.clone())
                .unwrap_or_default(),
            protocol_type: self.type_name().to_owned(),
            protocol_data: if self.header.kind == AssignedGroupKind::Streams {
                super::streams::ASSIGNOR
            } else {
                self.assignor()
            }
            .to_owned(),
            members: self.members.iter().map(member).collect(),
            rebalances: self.history.describe(),
            ..Default::default()
        }
    }
}
