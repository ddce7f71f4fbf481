//! Parses share group requests from script lines, and formats share group replies and records as script output.

use super::text::ScriptArgs;
use highwater_core::coordinator::CoordinatorRecord;
use highwater_core::coordinator::group::GroupRequest;
use highwater_core::coordinator::group::share::ShareContext;
use highwater_core::ids::{BrokerId, LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{self, MetadataImage, PartitionState};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Message};
use std::sync::Arc;
use std::time::Duration;

/// Parses the arguments of a script line such as `share g m epoch=0 reads=t+u topics=t:3,u:1` into a share
/// group heartbeat of member `m` in group `g`. `reads=` lists the subscribed topics, and `topics=` lists the
/// existing topics with their partition counts.
pub(crate) fn parse_heartbeat(args: &ScriptArgs<'_>) -> GroupRequest {
    let topics = args.text("topics").unwrap_or_else(|| "t:2".to_owned());
    let context = ShareContext {
        client_id: "c".to_owned(),
        client_host: "/10.0.0.1".to_owned(),
        heartbeat_interval_ms: 5000,
        session_timeout: Duration::from_millis(args.number("session", 45_000)),
        members_max: args.number("members-max", 200),
        image: Arc::new(image(&topics)),
    };
    let subscription = args.text("reads");
    let request = ShareGroupHeartbeatRequest {
        group_id: args.positional(0).to_owned(),
        member_id: args.positional(1).to_owned(),
        member_epoch: args.number("epoch", 0),
        rack_id: args.text("rack"),
        subscribed_topic_names: subscription
            .map(|names| names.split('+').filter(|name| !name.is_empty()).map(str::to_owned).collect()),
    };
    GroupRequest::ShareHeartbeat(context, request)
}

/// Builds a metadata image from a list of topics and partition counts, such as `t:3,u:1`. Each topic id
/// consists of the first byte of the topic's name, repeated. The image's offset depends on the number of topics
/// and partitions.
pub(crate) fn image(topics: &str) -> MetadataImage {
    let mut image = MetadataImage::default();
    for spec in topics.split(',').filter(|spec| !spec.is_empty()) {
        let (name, partitions) = spec.split_once(':').expect("topic:partitions");
        let id = TopicId([name.as_bytes()[0]; 16]);
        image.replay(&metadata::Record::Topic { id, name: name.to_owned() });
        for index in 0..partitions.parse().expect("a number") {
            let state = PartitionState {
                replicas: vec![BrokerId(1)],
                isr: vec![BrokerId(1)],
                elr: Vec::new(),
                leader: Some(BrokerId(1)),
                leader_epoch: LeaderEpoch(0),
                partition_epoch: PartitionEpoch(0),
                adding: Vec::new(),
                removing: Vec::new(),
                last_leader: None,
            };
            let partition = TopicPartition { topic_id: id, partition: PartitionIndex(index) };
            image.replay(&metadata::Record::Partition { partition, state });
        }
    }
    image
}

pub(crate) fn format_heartbeat_response(response: &ShareGroupHeartbeatResponse) -> String {
    if response.error_code != ErrorCode::None {
        return format!(
            "{} {}",
            response.error_code.name(),
            response.error_message.as_deref().unwrap_or("-")
        );
    }
    let topic =
        |topic: &TopicPartitions| format!(" {}:{:?}", char::from(topic.topic_id.0[0]), topic.partitions);
    let assigned = response.assignment.as_ref().map(|assigned| {
        let topics: String = assigned.topic_partitions.iter().map(topic).collect();
        format!(" reads{topics}")
    });
    format!("epoch={}{}", response.member_epoch, assigned.unwrap_or_default())
}

pub(crate) fn format_described_group(group: &ShareGroupDescribeResponseDescribedGroup) -> String {
    if group.error_code != ErrorCode::None {
        return format!("{} {}", group.error_code.name(), group.error_message.as_deref().unwrap_or("-"));
    }
    let member = |member: &ShareGroupDescribeResponseMember| {
        let topics = member.assignment.topic_partitions.iter();
        let topics: String = topics.map(|t| format!(" {}:{:?}", t.topic_name, t.partitions)).collect();
        format!("; {} epoch={}{topics}", member.member_id, member.member_epoch)
    };
    let members: String = group.members.iter().map(member).collect();
    format!("{} {} epoch={}{members}", group.group_id, group.group_state, group.group_epoch)
}

/// Formats a share group's metadata or member record as one line. Returns `None` for any other record.
pub(crate) fn format_record(record: &CoordinatorRecord) -> Option<String> {
    if record.key.starts_with(&[0, 10]) {
        let key = ShareGroupMemberMetadataKey::from_versioned_bytes(&record.key)
            .expect("the coordinator wrote a valid key")
            .0;
        let (group, member) = (key.group_id, key.member_id);
        let Some(value) = &record.value else {
            return Some(format!("share member {group} {member} deleted"));
        };
        let value = ShareGroupMemberMetadataValue::from_versioned_bytes(value)
            .expect("the coordinator wrote a valid value")
            .0;
        return Some(format!(
            "share member {group} {member} reads={}",
            value.subscribed_topic_names.join("+")
        ));
    }
    if record.key.starts_with(&[0, 11]) {
        let key = ShareGroupMetadataKey::from_versioned_bytes(&record.key)
            .expect("the coordinator wrote a valid key")
            .0;
        let Some(value) = &record.value else { return Some(format!("share group {} deleted", key.group_id)) };
        let value = ShareGroupMetadataValue::from_versioned_bytes(value)
            .expect("the coordinator wrote a valid value")
            .0;
        return Some(format!("share group {} epoch={}", key.group_id, value.epoch));
    }
    None
}
