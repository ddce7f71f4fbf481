//! Describes streams groups for StreamsGroupDescribe requests.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, DescribedTopology,
    StreamsAssignment, StreamsEndpoint, StreamsKeyValue, StreamsTaskOffset, StreamsTopicInfo,
};

use super::super::records::{AssignedGroupKind, PartitionOrTask, TaskRole};
use super::super::{AssignedGroup, AssignedMember};
use super::{ASSIGNOR, StreamsApplication};
use crate::coordinator::group::describe::GROUP_OPERATIONS;
use crate::sorted::SortedMap;

impl AssignedGroup {
    pub(in crate::coordinator::group) fn as_streams_group(&self) -> Result<DescribedStreamsGroup, ErrorCode> {
        if self.header.kind != AssignedGroupKind::Streams {
            return Err(ErrorCode::GroupIdNotFound);
        }
        Ok(DescribedStreamsGroup {
            group_id: self.id.clone(),
            group_state: self.state().to_owned(),
            group_epoch: self.header.epoch,
            assignment_epoch: self.assignment_epoch(),
            topology: Some(self.application.describe_topology()),
            members: self
                .members
                .iter()
                .map(|(id, member)| self.application.describe_member(id, member))
                .collect(),
            authorized_operations: GROUP_OPERATIONS,
            assignor_name: Some(ASSIGNOR.to_owned()),
            ..Default::default()
        })
    }
}

impl StreamsApplication {
    fn describe_topology(&self) -> DescribedTopology {
        let with_partition_count = |topic: &StreamsTopicInfo| StreamsTopicInfo {
            partitions: self.layout.partition_counts.get(&topic.name).copied().unwrap_or(topic.partitions),
            ..topic.clone()
        };
        let subtopologies = self.topology.subtopologies.iter().map(|subtopology| DescribedSubtopology {
            subtopology_id: subtopology.subtopology_id.clone(),
            source_topics: subtopology.source_topics.clone(),
            repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
            state_changelog_topics: subtopology
                .state_changelog_topics
                .iter()
                .map(with_partition_count)
                .collect(),
            repartition_source_topics: subtopology
                .repartition_source_topics
                .iter()
                .map(with_partition_count)
                .collect(),
        });
        DescribedTopology { epoch: self.topology.epoch, subtopologies: Some(subtopologies.collect()) }
    }

    fn describe_member(&self, id: &str, member: &AssignedMember) -> DescribedStreamsMember {
        let profile = member.profile.clone();
        DescribedStreamsMember {
            member_id: id.to_owned(),
            member_epoch: member.reported_epoch(),
            instance_id: profile.instance_id,
            rack_id: profile.rack,
            client_id: profile.client_id,
            client_host: profile.client_host,
            topology_epoch: self.topology.epoch,
            process_id: profile.process_id.unwrap_or_default(),
            user_endpoint: profile.endpoint.map(|(host, port)| StreamsEndpoint { host, port }),
            client_tags: profile
                .tags
                .into_iter()
                .map(|(key, value)| StreamsKeyValue { key, value })
                .collect(),
            task_offsets: member
                .progress
                .offsets
                .iter()
                .flat_map(|offsets| self.describe_offsets(offsets))
                .collect(),
            task_end_offsets: self.describe_offsets(&member.progress.end_offsets),
            assignment: self.describe_assignment(&member.current.assigned.keys()),
            target_assignment: self.describe_assignment(&member.target.iter()),
            is_classic: false,
        }
    }

    fn describe_assignment<'a>(
        &self,
        units: &(impl Iterator<Item = &'a PartitionOrTask> + Clone),
    ) -> StreamsAssignment {
        let [active_tasks, standby_tasks, warmup_tasks] =
            [TaskRole::Active, TaskRole::Standby, TaskRole::Warmup]
                .map(|role| self.task_ids(units.clone(), role));
        StreamsAssignment { active_tasks, standby_tasks, warmup_tasks }
    }

    fn describe_offsets(&self, offsets: &SortedMap<PartitionOrTask, i64>) -> Vec<StreamsTaskOffset> {
        let task_offsets = offsets.iter().filter_map(|(task, offset)| {
            let subtopology_id = self.subtopology(task.source)?.subtopology_id.clone();
            Some(StreamsTaskOffset { subtopology_id, partition: task.partition, offset: *offset })
        });
        task_offsets.collect()
    }
}
