//! Describes streams groups for StreamsGroupDescribe requests.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, DescribedTopology,
    StreamsAssignment, StreamsEndpoint, StreamsKeyValue, StreamsTaskOffset, StreamsTopicInfo,
};

use super::super::records::{Kind, PartitionOrTask, Role};
use super::super::{AssignedGroup, Member};
use super::{ASSIGNOR, Application};
use crate::coordinator::group::describe::GROUP_OPERATIONS;
use crate::sorted::SortedMap;

impl AssignedGroup {
    pub(in crate::coordinator::group) fn as_streams_group(&self) -> Result<DescribedStreamsGroup, ErrorCode> {
        if self.header.kind != Kind::Streams {
            return Err(ErrorCode::GroupIdNotFound);
        }
        Ok(DescribedStreamsGroup {
            group_id: self.id.clone(),
            group_state: self.state().to_owned(),
            group_epoch: self.header.epoch,
            assignment_epoch: self.assignment_epoch(),
            topology: Some(self.application.described()),
            members: self.members.iter().map(|(id, member)| self.application.member(id, member)).collect(),
            authorized_operations: GROUP_OPERATIONS,
            assignor_name: Some(ASSIGNOR.to_owned()),
            ..Default::default()
        })
    }
}

impl Application {
    fn described(&self) -> DescribedTopology {
        let sized = |topic: &StreamsTopicInfo| StreamsTopicInfo {
            partitions: self.layout.partitions.get(&topic.name).copied().unwrap_or(topic.partitions),
            ..topic.clone()
        };
        let each = self.topology.subtopologies.iter().map(|of| DescribedSubtopology {
            subtopology_id: of.subtopology_id.clone(),
            source_topics: of.source_topics.clone(),
            repartition_sink_topics: of.repartition_sink_topics.clone(),
            state_changelog_topics: of.state_changelog_topics.iter().map(sized).collect(),
            repartition_source_topics: of.repartition_source_topics.iter().map(sized).collect(),
        });
        DescribedTopology { epoch: self.topology.epoch, subtopologies: Some(each.collect()) }
    }

    fn member(&self, id: &str, member: &Member) -> DescribedStreamsMember {
        let profile = member.profile.clone();
        DescribedStreamsMember {
            member_id: id.to_owned(),
            member_epoch: member.shown_epoch(),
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
            task_offsets: member.progress.offsets.iter().flat_map(|offsets| self.offsets(offsets)).collect(),
            task_end_offsets: self.offsets(&member.progress.ends),
            assignment: self.assignment(&member.current.assigned.keys()),
            target_assignment: self.assignment(&member.target.iter()),
            is_classic: false,
        }
    }

    fn assignment<'a>(
        &self,
        units: &(impl Iterator<Item = &'a PartitionOrTask> + Clone),
    ) -> StreamsAssignment {
        let [active_tasks, standby_tasks, warmup_tasks] =
            [Role::Active, Role::Standby, Role::Warmup].map(|role| self.task_ids(units.clone(), role));
        StreamsAssignment { active_tasks, standby_tasks, warmup_tasks }
    }

    fn offsets(&self, offsets: &SortedMap<PartitionOrTask, i64>) -> Vec<StreamsTaskOffset> {
        let each = offsets.iter().filter_map(|(task, offset)| {
            let subtopology_id = self.subtopology(task.source)?.subtopology_id.clone();
            Some(StreamsTaskOffset { subtopology_id, partition: task.partition, offset: *offset })
        });
        each.collect()
    }
}
