//! Parses group coordinator requests from script lines, and formats replies and appended records as script
//! output.

use super::share_text;
use bytes::{BufMut, Bytes, BytesMut};
use highwater_core::coordinator::group::{DeletedTopic, GroupReply, GroupRequest, JoinContext, ResumedLog};
use highwater_core::coordinator::{CoordinatorRecord, ProducerIdAndEpoch};
use highwater_core::ids::{Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Message, Uuid};

const UUID_PREFIX: &str = "-00000000-0000-0000-0000-0000000000";

/// The arguments that follow the command on a script line: named (`key=value`) and positional.
#[derive(Debug)]
pub(crate) struct ScriptArgs<'a> {
    positional: Vec<&'a str>,
    named: SortedMap<&'a str, &'a str>,
}

impl<'a> ScriptArgs<'a> {
    pub(crate) fn new(tokens: impl Iterator<Item = &'a str>) -> Self {
        let mut parsed = Self { positional: Vec::new(), named: SortedMap::new() };
        for arg in tokens {
            match arg.split_once('=') {
                Some((name, value)) => drop(parsed.named.insert(name, value)),
                None => parsed.positional.push(arg),
            }
        }
        parsed
    }

    pub(crate) fn positional(&self, index: usize) -> &'a str {
        self.positional.get(index).copied().unwrap_or_default()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.named.contains_key(name)
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        self.named.get(name).map(|text| (*text).to_owned())
    }

    fn member(&self, name: &str) -> String {
        self.named.get(name).map(|id| long_id(id)).unwrap_or_default()
    }

    pub(crate) fn number<N: std::str::FromStr>(&self, name: &str, default: N) -> N {
        let number = self.named.get(name).map(|text| text.parse().ok());
        number.map_or(default, |parsed| parsed.expect("a number"))
    }

    /// Returns the positional arguments of the script line after the first, which is the group id.
    fn positional_after_group_id(&self) -> impl Iterator<Item = &'a str> {
        self.positional.iter().skip(1).copied()
    }
}

/// Abbreviates a generated member id: `a-00000000-0000-0000-0000-000000000001` becomes `a-1`. Returns any other
/// id unchanged.
pub(crate) fn short_id(id: &str) -> String {
    match id.split_once(UUID_PREFIX) {
        Some((name, digits)) => format!("{name}-{}", u8::from_str_radix(digits, 16).expect("two digits")),
        None => id.to_owned(),
    }
}

fn long_id(id: &str) -> String {
    match id.rsplit_once('-') {
        Some((name, n)) if n.parse::<u8>().is_ok() => {
            format!("{name}{UUID_PREFIX}{:02x}", n.parse::<u8>().expect("checked"))
        }
        _ => id.to_owned(),
    }
}

pub(crate) fn topic_id(name: &str) -> Uuid {
    // "t" and "t@2" have the same topic name but different topic ids.
    let mut id = [0; 16];
    for (to, from) in id.iter_mut().zip(name.bytes()) {
        *to = from;
    }
    Uuid(id)
}

fn topic_name(topic: &str) -> String {
    topic.split('@').next().expect("split yields one").to_owned()
}

/// Encodes a version 0 consumer subscription to `topics`, which are separated by `+`, as in `t+u`.
pub(crate) fn subscription(topics: &str) -> Bytes {
    let topics = topics.split('+').filter(|topic| !topic.is_empty()).map(str::to_owned).collect();
    let subscription = ConsumerProtocolSubscription { topics, ..Default::default() };
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.extend_from_slice(&subscription.to_bytes(0).expect("short"));
    bytes.freeze()
}

/// Parses a list of JoinGroup protocols with their subscriptions, such as `range:t+u,roundrobin:t`. After
/// `name:!`, the text is used as raw metadata.
fn parse_protocols(text: &str) -> Vec<JoinGroupRequestProtocol> {
    let parsed = text.split(',').filter(|protocol| !protocol.is_empty()).map(|protocol| {
        let (name, topics) = protocol.split_once(':').unwrap_or((protocol, ""));
        let metadata = match topics.strip_prefix('!') {
            Some(raw) => Bytes::copy_from_slice(raw.as_bytes()),
            None => subscription(topics),
        };
        JoinGroupRequestProtocol { name: name.to_owned(), metadata }
    });
    parsed.collect()
}

/// Parses a list of partitions (`t:0,u:1`), each with an optional offset (`t:0:5`), into
/// `(topic, partition, offset)`. A missing number is 0.
fn parse_partitions(text: &str) -> Vec<(String, i32, i64)> {
    let parsed = text.split(',').map(|arg| {
        let mut parts = arg.split(':');
        let topic = parts.next().expect("a topic").to_owned();
        let number = |part: Option<&str>| part.map_or(0, |part| part.parse::<i64>().expect("a number"));
        let partition = i32::try_from(number(parts.next())).expect("small");
        (topic, partition, number(parts.next()))
    });
    parsed.collect()
}

/// Builds the coordinator request for a script command, or returns `None` if the command is not a request.
/// `uuid` is the last byte of the UUID for a new member's id, and must be unused.
pub(crate) fn parse_request(command: &str, args: &ScriptArgs<'_>, uuid: u8) -> Option<GroupRequest> {
    let group_id = args.positional(0).to_owned();
    let mut id = [0; 16];
    id[15] = uuid;
    Some(match command {
        "join" => {
            let context = JoinContext {
                environment: None,
                api_version: args.number("v", 9),
                client_id: args.text("client").unwrap_or_else(|| "c".to_owned()),
                client_host: "/10.0.0.1".to_owned(),
                member_uuid: Uuid(id),
            };
            let request = JoinGroupRequest {
                group_id,
                session_timeout_ms: args.number("session", 10_000),
                rebalance_timeout_ms: args.number("rebalance", 60_000),
                member_id: args.member("member"),
                group_instance_id: args.text("instance"),
                protocol_type: args.text("type").unwrap_or_else(|| "consumer".to_owned()),
                protocols: parse_protocols(&args.text("protocols").unwrap_or_else(|| "range:t".to_owned())),
                reason: args.text("reason"),
            };
            GroupRequest::JoinGroup(context, request)
        }
        "sync" => {
            let assignment = |arg: &str| {
                let (member_id, text) = arg.split_once(':').expect("member:assignment");
                let assignment = Bytes::copy_from_slice(text.as_bytes());
                SyncGroupRequestAssignment { member_id: long_id(member_id), assignment }
            };
            let request = SyncGroupRequest {
                group_id,
                generation_id: args.number("generation", -1),
                member_id: args.member("member"),
                group_instance_id: args.text("instance"),
                protocol_type: Some(args.text("type").unwrap_or_else(|| "consumer".to_owned())),
                protocol_name: Some(args.text("protocol").unwrap_or_else(|| "range".to_owned())),
                assignments: args.positional_after_group_id().map(assignment).collect(),
            };
            GroupRequest::SyncGroup(args.number("v", 5), request)
        }
        "heartbeat" => GroupRequest::Heartbeat(
            Default::default(),
            HeartbeatRequest {
                group_id,
                generation_id: args.number("generation", -1),
                member_id: args.member("member"),
                group_instance_id: args.text("instance"),
            },
        ),
        "leave" => {
            let version = args.number("v", 5);
            let mut request = LeaveGroupRequest { group_id, ..Default::default() };
            let identity = |arg: &str| {
                let (member_id, instance) = arg.split_once('/').unwrap_or((arg, ""));
                MemberIdentity {
                    member_id: long_id(member_id),
                    group_instance_id: Some(instance.to_owned()).filter(|name| !name.is_empty()),
                    reason: args.text("reason"),
                }
            };
            request.members = args.positional_after_group_id().map(identity).collect();
            if version < 3 {
                request.member_id = request.members.remove(0).member_id;
            }
            GroupRequest::LeaveGroup(version, request)
        }
        "commit" => GroupRequest::OffsetCommit(args.number("v", 9), parse_offset_commit(args, group_id)),
        "copy-offsets" => GroupRequest::CopyOffsets(parse_offset_commit(args, group_id)),
        "attach-offsets" => GroupRequest::AttachOffsets(parse_offset_commit(args, group_id)),
        "copy-status" => {
            let name = topic_name(args.positional[0]);
            let topics = [(name.clone(), TopicId(topic_id(args.positional[0]).0))];
            GroupRequest::MirroredOffsets(
                std::sync::Arc::new(topics.into_iter().collect()),
                vec![name],
                Default::default(),
            )
        }
        "mirrored-offsets" => {
            let topic = |name: &&str| (topic_name(name), TopicId(topic_id(name).0));
            GroupRequest::MirroredOffsets(
                std::sync::Arc::new(args.positional.iter().map(topic).collect()),
                Vec::new(),
                Default::default(),
            )
        }
        "fetch" => GroupRequest::OffsetFetch(parse_offset_fetch(args, group_id)),
        "offset-delete" => GroupRequest::OffsetDelete(parse_offset_delete(args, group_id)),
        "describe" => {
            let request = DescribeGroupsRequest { groups: vec![group_id], ..Default::default() };
            GroupRequest::DescribeGroups(args.number("v", 6), Default::default(), request)
        }
        "list" => GroupRequest::ListGroups(ListGroupsRequest {
            states_filter: args.text("state").into_iter().collect(),
            types_filter: args.text("type").into_iter().collect(),
        }),
        "delete" => GroupRequest::DeleteGroups(args.positional.iter().map(|id| (*id).to_owned()).collect()),
        "topics-deleted" => {
            let topic = |name: &&str| DeletedTopic { name: topic_name(name), topic_id: topic_id(name) };
            GroupRequest::TopicsDeleted(args.positional.iter().map(topic).collect())
        }
        "txn-commit" => {
            let producer = ProducerIdAndEpoch { id: ProducerId(1), epoch: ProducerEpoch(0) };
            GroupRequest::TxnOffsetCommit(producer, args.number("v", 3), parse_offset_commit(args, group_id))
        }
        "rewind" => GroupRequest::RewindOffsets(vec![ResumedLog {
            partition: TopicPartition {
                topic_id: TopicId(topic_id(args.positional[0]).0),
                partition: PartitionIndex(0),
            },
            end: Offset(args.number("end", 0)),
            resumed_at: Timestamp(args.number("at", 0)),
            leader_epoch: Default::default(),
        }]),
        "share" => share_text::parse_heartbeat(args),
        "describe-share" => GroupRequest::ShareGroupDescribe(ShareGroupDescribeRequest {
            group_ids: vec![group_id],
            ..Default::default()
        }),
        "share-members" => GroupRequest::ShareMembers(group_id),
        "create-share" => GroupRequest::ShareCreate(group_id),
        _ => return None,
    })
}

fn parse_offset_commit(args: &ScriptArgs<'_>, group_id: String) -> OffsetCommitRequest {
    let metadata = match args.number("metadata-length", 0usize) {
        0 => args.text("metadata").unwrap_or_default(),
        length => "x".repeat(length),
    };
    let topic = |(topic, partition, offset): (String, i32, i64)| OffsetCommitRequestTopic {
        name: topic_name(&topic),
        topic_id: topic_id(&topic),
        partitions: vec![OffsetCommitRequestPartition {
            partition_index: partition,
            committed_offset: offset,
            committed_leader_epoch: args.number("epoch", -1),
            committed_metadata: Some(metadata.clone()),
        }],
    };
    OffsetCommitRequest {
        group_id,
        generation_id_or_member_epoch: args.number("generation", -1),
        member_id: args.member("member"),
        group_instance_id: args.text("instance"),
        retention_time_ms: args.number("retention", -1),
        topics: parse_partitions(args.positional(1)).into_iter().map(topic).collect(),
    }
}

fn parse_offset_fetch(args: &ScriptArgs<'_>, group_id: String) -> OffsetFetchRequestGroup {
    let topic = |(topic, partition, _): (String, i32, i64)| OffsetFetchRequestTopics {
        name: topic_name(&topic),
        topic_id: topic_id(&topic),
        partition_indexes: vec![partition],
    };
    let requested = Some(args.positional(1)).filter(|requested| !requested.is_empty());
    OffsetFetchRequestGroup {
        group_id,
        topics: requested.map(|requested| parse_partitions(requested).into_iter().map(topic).collect()),
        ..Default::default()
    }
}

fn parse_offset_delete(args: &ScriptArgs<'_>, group_id: String) -> OffsetDeleteRequest {
    let topic = |(topic, partition, _): (String, i32, i64)| OffsetDeleteRequestTopic {
        name: topic_name(&topic),
        partitions: vec![OffsetDeleteRequestPartition { partition_index: partition }],
    };
    OffsetDeleteRequest {
        group_id,
        topics: parse_partitions(args.positional(1)).into_iter().map(topic).collect(),
    }
}

/// Formats a coordinator reply as one line of script output.
pub(crate) fn format_reply(reply: &GroupReply) -> String {
    match reply {
        GroupReply::JoinGroup(response) => format_join_response(response),
        GroupReply::SyncGroup(response) if response.error_code == ErrorCode::None => {
            format!(
                "assignment {:?} of {}",
                lossy_string(&response.assignment),
                response.protocol_name.as_deref().unwrap_or("-")
            )
        }
        GroupReply::SyncGroup(response) => response.error_code.name().to_owned(),
        GroupReply::Heartbeat(response) => response.error_code.name().to_owned(),
        GroupReply::LeaveGroup(response) => {
            let member = |m: &MemberResponse| {
                let instance = m.group_instance_id.as_ref().map(|id| format!("/{id}")).unwrap_or_default();
                format!(" {}{instance}: {}", short_id(&m.member_id), m.error_code.name())
            };
            let members: String = response.members.iter().map(member).collect();
            format!("{}{members}", response.error_code.name())
        }
        GroupReply::OffsetCommit(response) | GroupReply::TxnOffsetCommit(response) => {
            let topics = response.topics.iter().flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|p| format!("{}:{} {}", topic.name, p.partition_index, p.error_code.name()))
            });
            topics.collect::<Vec<_>>().join(", ")
        }
        GroupReply::OffsetFetch(response) | GroupReply::StableOffsetFetch(response) => {
            format_offset_fetch_response(response)
        }
        GroupReply::OffsetDelete(response) => {
            let topics = response.topics.iter().flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|p| format!(", {}:{} {}", topic.name, p.partition_index, p.error_code.name()))
            });
            format!("{}{}", response.error_code.name(), topics.collect::<String>())
        }
        GroupReply::DescribeGroups(response) => response.groups.iter().map(format_described_group).collect(),
        GroupReply::ListGroups(response) => {
            let group = |g: &ListedGroup| {
                format!(" {}/{}/{}/{}", g.group_id, g.protocol_type, g.group_state, g.group_type)
            };
            format!("{}{}", response.error_code.name(), response.groups.iter().map(group).collect::<String>())
        }
        GroupReply::DeleteGroups(response) => {
            let result = |r: &DeletableGroupResult| format!("{}: {}", r.group_id, r.error_code.name());
            response.results.iter().map(result).collect::<Vec<_>>().join(", ")
        }
        GroupReply::RewindOffsets(result) => format!("{result:?}"),
        GroupReply::TopicsDeleted(()) => "topics deleted".to_owned(),
        GroupReply::ConsumerHeartbeat(_)
        | GroupReply::ConsumerDescribe(_)
        | GroupReply::LogBounds(())
        | GroupReply::Skip(())
        | GroupReply::Expire(_)
        | GroupReply::StreamsHeartbeat(_)
        | GroupReply::StreamsDescribe(_) => unreachable!("no script sends this request"),
        GroupReply::ShareHeartbeat(response) => share_text::format_heartbeat_response(response),
        GroupReply::ShareGroupDescribe(response) => {
            response.groups.iter().map(share_text::format_described_group).collect()
        }
        GroupReply::ShareMembers(Ok(members)) | GroupReply::ShareCreate(Ok(members)) => {
            format!("{members} members")
        }
        GroupReply::CopyOffsets(outcome)
        | GroupReply::AttachOffsets(outcome)
        | GroupReply::RestoreOffsets(outcome) => format!("{outcome:?}"),
        GroupReply::MirroredOffsets(Err(code)) => code.to_string(),
        GroupReply::MirroredOffsets(Ok(groups)) => {
            let mut parts = Vec::new();
            for group in groups {
                for topic in group.topics.values() {
                    let offsets = Vec::from_iter(topic.offsets.values().map(|(offset, _)| offset.0));
                    let state = if topic.is_active_locally { "works here" } else { "follows" };
                    parts.push(format!("{} {state} at {offsets:?}", group.id));
                }
            }
            parts.join(", ")
        }
        GroupReply::ShareMembers(Err(error)) | GroupReply::ShareCreate(Err(error)) => error.name().to_owned(),
    }
}

fn format_join_response(response: &JoinGroupResponse) -> String {
    if response.error_code != ErrorCode::None {
        return format!("{} member={}", response.error_code.name(), short_id(&response.member_id));
    }
    let members = response.members.iter().map(|member| short_id(&member.member_id)).collect::<Vec<_>>();
    let member_list =
        if members.is_empty() { String::new() } else { format!(" members={}", members.join(",")) };
    let skip = if response.skip_assignment { " skip-assignment" } else { "" };
    format!(
        "joined generation={} member={} leader={} protocol={}{member_list}{skip}",
        response.generation_id,
        short_id(&response.member_id),
        short_id(&response.leader),
        response.protocol_name.as_deref().unwrap_or("-"),
    )
}

fn format_offset_fetch_response(response: &OffsetFetchResponseGroup) -> String {
    if response.error_code != ErrorCode::None {
        return response.error_code.name().to_owned();
    }
    let mut offsets = Vec::new();
    for topic in &response.topics {
        for p in &topic.partitions {
            let epoch = if p.committed_leader_epoch == -1 {
                String::new()
            } else {
                format!(" epoch={}", p.committed_leader_epoch)
            };
            let metadata = p
                .metadata
                .as_ref()
                .filter(|metadata| !metadata.is_empty())
                .map(|metadata| format!(" {metadata:?}"));
            offsets.push(format!(
                "{}:{} at {}{epoch}{}",
                topic.name,
                p.partition_index,
                p.committed_offset,
                metadata.unwrap_or_default()
            ));
        }
    }
    if offsets.is_empty() { "no offsets".to_owned() } else { offsets.join(", ") }
}

fn format_described_group(group: &DescribedGroup) -> String {
    let member = |m: &DescribedGroupMember| {
        let metadata = if m.member_metadata.is_empty() { "" } else { " with metadata" };
        format!(
            "; {} from {}{} has {:?}{metadata}",
            short_id(&m.member_id),
            m.client_id,
            m.client_host,
            lossy_string(&m.member_assignment)
        )
    };
    let error = match group.error_code {
        ErrorCode::None => String::new(),
        error => format!("{} ({}) ", error.name(), group.error_message.as_deref().unwrap_or("-")),
    };
    let members: String = group.members.iter().map(member).collect();
    format!(
        "{error}{} {} {:?} {:?}{members}",
        group.group_id, group.group_state, group.protocol_type, group.protocol_data
    )
}

fn lossy_string(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Formats a record that the coordinator appended as one line of script output.
pub(crate) fn format_record(record: &CoordinatorRecord) -> String {
    if let Some(share) = share_text::format_record(record) {
        return share;
    }
    let value = record.value.as_ref();
    if record.key.starts_with(&[0, 2]) {
        let key =
            GroupMetadataKey::from_versioned_bytes(&record.key).expect("the coordinator wrote a valid key").0;
        let Some(value) = value else { return format!("group {} deleted", key.group) };
        let group =
            GroupMetadataValue::from_versioned_bytes(value).expect("the coordinator wrote a valid value").0;
        let member =
            |m: &MemberMetadata| format!(" {}:{:?}", short_id(&m.member_id), lossy_string(&m.assignment));
        let members: String = group.members.iter().map(member).collect();
        let leader = group.leader.as_deref().map_or("-".to_owned(), short_id);
        return format!(
            "group {} generation={} protocol={} leader={leader}{members}",
            key.group,
            group.generation,
            group.protocol.as_deref().unwrap_or("-")
        );
    }
    let key =
        OffsetCommitKey::from_versioned_bytes(&record.key).expect("the coordinator wrote a valid key").0;
    let name = format!("offset {} {}:{}", key.group, key.topic, key.partition);
    match value {
        None => format!("{name} deleted"),
        Some(value) => {
            let offset = OffsetCommitValue::from_versioned_bytes(value)
                .expect("the coordinator wrote a valid value")
                .0;
            format!("{name} at {}", offset.offset)
        }
    }
}
