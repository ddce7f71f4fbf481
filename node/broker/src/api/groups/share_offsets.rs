//! Handlers for DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets (KIP-932), with
//! which operators inspect and change the persisted state of share groups.

use super::share::{query_member_count, query_member_count_or_create, with_state_topic};
use super::sort_in_request_order;
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::{self, Describe, Read};
use crate::api::share::NOT_FINALIZED;
use crate::api::{RequestCall, Responder};
use crate::requests::response_collector::collect;
use crate::share::stats_to_message;
use highwater_core::coordinator::internal_topics::{OFFSETS, SHARE_STATE};
use highwater_core::coordinator::share_state::peer::SharePeerRequest;
use highwater_core::coordinator::share_state::requests::{DeleteShareState, ReadGroup, ResetShareState};
use highwater_core::coordinator::share_state::{PersistedShareState, ShareKey};
use highwater_core::ids::{BrokerId, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::security::Resource;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use highwater_protocol::{ErrorCode, Uuid};

/// The start offset and lag that are reported when a share group has no value for a partition.
const UNKNOWN_OFFSET: i64 = -1;

/// Handles DescribeShareGroupOffsets: responds with each share group's persisted start offset and lag for the
/// requested partitions, or for all partitions that have state and that the client may describe.
pub(in crate::api) fn describe(call: RequestCall<'_>, request: DescribeShareGroupOffsetsRequest) {
    let responder = call.responder;
    let order: Vec<String> = request.groups.iter().map(|group| group.group_id.clone()).collect();
    let collector =
        collect(order.len(), Vec::new(), move |mut groups: Vec<DescribeShareGroupOffsetsResponseGroup>| {
            sort_in_request_order(&mut groups, &order, |group| &group.group_id);
            responder.send(&DescribeShareGroupOffsetsResponse { groups, ..Default::default() });
        });
    for group in request.groups {
        let (broker, part) = (call.broker.clone(), collector.clone());
        query_member_count(call.broker, Describe, &group.group_id.clone(), move |members| match members {
            Ok(_) => describe_group(&broker, group, move |described| part.complete(vec![described])),
            // As in Kafka, an unknown group is no error: it just has no offsets.
            Err(error) => part.complete(vec![DescribeShareGroupOffsetsResponseGroup {
                group_id: group.group_id,
                error_code: if error == ErrorCode::GroupIdNotFound { ErrorCode::None } else { error },
                ..Default::default()
            }]),
        });
    }
}

fn describe_group(
    broker: &BrokerAccess,
    group: DescribeShareGroupOffsetsRequestGroup,
    callback: impl FnOnce(DescribeShareGroupOffsetsResponseGroup) + Send + 'static,
) {
    let access = broker.clone();
    let request = ReadGroup(group.group_id.clone());
    broker.shares().state_client().request_with_retries(request, move |reply| {
        let persisted = match reply {
            Ok(persisted) => persisted,
            // No group has any state before the state topic exists.
            _ if !access.has_coordinator_topic(&SHARE_STATE) => Vec::new(),
            Err(error_code) => {
                let group_id = group.group_id;
                return callback(DescribeShareGroupOffsetsResponseGroup {
                    group_id,
                    error_code,
                    ..Default::default()
                });
            }
        };
        let persisted: SortedMap<TopicPartition, PersistedShareState> =
            persisted.into_iter().map(|(key, persisted)| (key.partition, persisted)).collect();
        let to_backlog = |(topic_partition, persisted): (&TopicPartition, &PersistedShareState)| {
            Some((*topic_partition, persisted.state()?.backlog()))
        };
        let backlogs: Vec<_> = persisted.iter().filter_map(to_backlog).collect();
        let queried: Vec<TopicPartition> =
            backlogs.iter().map(|(topic_partition, _)| *topic_partition).collect();
        let (image, include_stats) = (access.metadata().image(), group.include_figures);
        access.clone().metadata().query_backlogs(backlogs, move |backlog| {
            let known_lags = queried
                .into_iter()
                .zip(backlog)
                .filter_map(|(topic_partition, backlog)| Some((topic_partition, backlog?.records)));
            let lags = known_lags.collect();
            let topics: Vec<_> = match group.topics {
                Some(topics) => {
                    topics.into_iter().map(|topic| (topic.topic_name, topic.partitions)).collect()
                }
                None => partitions_by_topic(&image, &persisted)
                    .into_iter()
                    .filter(|(name, _)| access.can_describe_topic(name))
                    .collect(),
            };
            let topics = topics.into_iter().map(|(name, partitions)| {
                described_topic(
                    find_authorized_topic(&access, Describe, &image, &name),
                    name,
                    &partitions,
                    (&persisted, include_stats),
                    &lags,
                )
            });
            callback(DescribeShareGroupOffsetsResponseGroup {
                group_id: group.group_id,
                topics: topics.collect(),
                ..Default::default()
            });
        });
    });
}

/// Groups the indexes of the partitions that have persisted share state by topic name. Skips deleted topics.
fn partitions_by_topic(
    image: &MetadataImage,
    persisted: &SortedMap<TopicPartition, PersistedShareState>,
) -> Vec<(String, Vec<i32>)> {
    let mut topics: Vec<(String, Vec<i32>)> = Vec::new();
    for topic_partition in persisted.keys() {
        let Some(topic) = image.topic_by_id(topic_partition.topic_id) else { continue };
        match topics.last_mut().filter(|(name, _)| **name == *topic.name) {
            Some((_, partitions)) => partitions.push(topic_partition.partition.0),
            None => topics.push((topic.name.to_string(), vec![topic_partition.partition.0])),
        }
    }
    topics
}

/// Authorizes `operation` on the topic `name`, and returns the topic's metadata.
fn find_authorized_topic<'a>(
    broker: &BrokerAccess,
    operation: Operation,
    image: &'a MetadataImage,
    name: &str,
) -> Result<&'a Topic, ErrorCode> {
    broker.check(operation, Resource::topic(name))?;
    image.topic(name).map(|topic| &**topic).ok_or(ErrorCode::UnknownTopicOrPartition)
}

fn described_topic(
    topic: Result<&Topic, ErrorCode>,
    topic_name: String,
    partitions: &[i32],
    (persisted, include_stats): (&SortedMap<TopicPartition, PersistedShareState>, bool),
    lags: &SortedMap<TopicPartition, i64>,
) -> DescribeShareGroupOffsetsResponseTopic {
    let described = |index: &i32| {
        let partition_index = *index;
        let without_state = DescribeShareGroupOffsetsResponsePartition {
            partition_index,
            start_offset: UNKNOWN_OFFSET,
            lag: UNKNOWN_OFFSET,
            ..Default::default()
        };
        let partition = PartitionIndex(partition_index);
        let Some(topic) = topic.ok().filter(|topic| topic.partitions.contains_key(&partition)) else {
            return DescribeShareGroupOffsetsResponsePartition {
                error_code: topic.err().unwrap_or(ErrorCode::UnknownTopicOrPartition),
                ..without_state
            };
        };
        let topic_partition = TopicPartition { topic_id: topic.id, partition };
        let Some(persisted) = persisted.get(&topic_partition) else { return without_state };
        let start = persisted.revision_and_start.map_or(Offset(UNKNOWN_OFFSET), |(_, start)| start);
        DescribeShareGroupOffsetsResponsePartition {
            start_offset: start.0,
            leader_epoch: persisted.leader_epoch.0,
            lag: lags.get(&topic_partition).copied().unwrap_or(UNKNOWN_OFFSET),
            figures: persisted
                .state()
                .filter(|_| include_stats)
                .map(|state| stats_to_message(&state.stats()))
                .into_iter()
                .collect(),
            ..without_state
        }
    };
    DescribeShareGroupOffsetsResponseTopic {
        topic_id: topic.map(|topic| Uuid(topic.id.0)).unwrap_or_default(),
        partitions: partitions.iter().map(described).collect(),
        topic_name,
    }
}

/// Returns the error that prevents changing a share group's offsets: the group has members, or querying its
/// member count failed. Returns `None` for an empty group.
fn offset_change_error(group_id: &str, members: Result<usize, ErrorCode>) -> Option<(ErrorCode, String)> {
    let reason = match members {
        Ok(0) => return None,
        Ok(members) => {
            return Some((
                ErrorCode::NonEmptyGroup,
                format!("Share group {group_id} has {members} members."),
            ));
        }
        Err(ErrorCode::GroupIdNotFound) => format!("There is no share group {group_id}."),
        Err(ErrorCode::GroupAuthorizationFailed) => "The ACLs of this group do not allow it.".to_owned(),
        Err(ErrorCode::InvalidGroupId) => "The id of the group is missing, or too long.".to_owned(),
        Err(_) => "The group's coordinator does not answer.".to_owned(),
    };
    members.err().map(|code| (code, reason))
}

/// Handles AlterShareGroupOffsets: resets the start offsets of a share group that has no members. Creates the
/// group if it does not exist and the request names an existing, authorized topic, so that the group's first
/// member starts at the given offsets.
pub(in crate::api) fn alter(call: RequestCall<'_>, request: AlterShareGroupOffsetsRequest) {
    if !call.broker.can_serve_share_groups() {
        let rejection = (ErrorCode::UnsupportedVersion, NOT_FINALIZED.to_owned());
        return reject_alter(call.responder, rejection);
    }
    if let Some(rejection) =
        offset_change_error(&request.group_id, call.coordinator(Read, &OFFSETS, &request.group_id).map(|_| 0))
    {
        return reject_alter(call.responder, rejection);
    }
    let broker = call.broker.clone();
    with_state_topic(call, move |responder| {
        let (image, access) = (broker.metadata().image(), broker.clone());
        let group_id = request.group_id.clone();
        if request
            .topics
            .iter()
            .any(|topic| find_authorized_topic(&broker, Read, &image, &topic.topic_name).is_ok())
        {
            return query_member_count_or_create(&broker, Read, &group_id, move |members| match members {
                Err(error_code @ ErrorCode::GroupIdNotFound) => {
                    let reason = format!("Group {} is not a share group.", request.group_id);
                    reject_alter(responder, (error_code, reason));
                }
                members => alter_in_group(&access, request, members, responder),
            });
        }
        // The request names no existing, authorized topic, so there is no reason to create the group.
        query_member_count(&broker, Read, &group_id, move |members| {
            let is_new = members == Err(ErrorCode::GroupIdNotFound);
            alter_in_group(&access, request, if is_new { Ok(0) } else { members }, responder);
        });
    });
}

fn reject_alter(responder: Responder, (error_code, reason): (ErrorCode, String)) {
    responder.send(&AlterShareGroupOffsetsResponse {
        error_code,
        error_message: Some(reason),
        ..Default::default()
    });
}

fn alter_in_group(
    broker: &BrokerAccess,
    request: AlterShareGroupOffsetsRequest,
    members: Result<usize, ErrorCode>,
    responder: Responder,
) {
    if let Some(rejection) = offset_change_error(&request.group_id, members) {
        return reject_alter(responder, rejection);
    }
    let image = broker.metadata().image();
    let mut responses: Vec<AlterShareGroupOffsetsResponseTopic> = Vec::new();
    let mut resets = Vec::new();
    for topic in request.topics {
        let known = find_authorized_topic(broker, Read, &image, &topic.topic_name);
        let partitions = topic.partitions.iter().map(|requested| {
            let partition = PartitionIndex(requested.partition_index);
            let known = known.and_then(|known| {
                known.partitions.get(&partition).map(|_| known).ok_or(ErrorCode::UnknownTopicOrPartition)
            });
            if let Ok(known) = known {
                let topic_partition = TopicPartition { topic_id: known.id, partition };
                let key = ShareKey { group_id: request.group_id.clone(), partition: topic_partition };
                resets.push((key, Offset(requested.start_offset.max(0))));
            }

            AlterShareGroupOffsetsResponsePartition {
                partition_index: requested.partition_index,
                error_code: known.err().unwrap_or_default(),
                error_message: None,
            }
        });
        let partitions = partitions.collect();
        let topic_id = known.map(|known| Uuid(known.id.0)).unwrap_or_default();
        responses.push(AlterShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name,
            topic_id,
            partitions,
        });
    }
    reset_start_offsets(broker, resets, move |failed| {
        // One share coordinator persists all state of a group. If it is not available yet, fail the entire
        // request so that the client retries.
        if let Some((_, error_code)) = failed.iter().find(|(_, error)| error.is_coordinator_missing()) {
            let reason = "The keeper of what the group has read does not answer.".to_owned();
            return reject_alter(responder, (*error_code, reason));
        }
        for topic in &mut responses {
            for partition in &mut topic.partitions {
                let index = partition.partition_index;
                let is_this_partition = |key: &ShareKey| {
                    key.partition.topic_id.0 == topic.topic_id.0 && key.partition.partition.0 == index
                };
                if let Some((_, error)) = failed.iter().find(|(key, _)| is_this_partition(key)) {
                    partition.error_code = *error;
                }
            }
        }
        responder.send(&AlterShareGroupOffsetsResponse { responses, ..Default::default() });
    });
}

/// Resets the start offsets of share partitions and notifies their leaders. `callback` receives the share
/// partitions whose reset failed.
fn reset_start_offsets(
    broker: &BrokerAccess,
    resets: Vec<(ShareKey, Offset)>,
    callback: impl FnOnce(Vec<(ShareKey, ErrorCode)>) + Send + 'static,
) {
    let keys: Vec<ShareKey> = resets.iter().map(|(key, _)| key.clone()).collect();
    let access = broker.clone();
    let collector = collect(resets.len(), Vec::new(), move |failed| {
        notify_leaders(&access, keys, move || callback(failed));
    });
    for (key, start) in resets {
        let (part, failed_key) = (collector.clone(), key.clone());
        broker.shares().state_client().request_with_retries(ResetShareState(key, start), move |reply| {
            part.complete(reply.err().map(|error| (failed_key, error)).into_iter().collect());
        });
    }
}

/// Notifies the leaders of the `changed` share partitions that they must reload the persisted state, and then
/// calls `callback`.
fn notify_leaders(broker: &BrokerAccess, changed: Vec<ShareKey>, callback: impl FnOnce() + Send + 'static) {
    let image = broker.metadata().image();
    let mut by_leader: SortedMap<BrokerId, Vec<ShareKey>> = SortedMap::new();
    for key in changed {
        if let Some(leader) = image.partition(key.partition).and_then(|state| state.leader) {
            by_leader.entry(leader).or_default().push(key);
        }
    }
    let collector = collect(by_leader.len(), Vec::<()>::new(), |_| callback());
    for (leader, keys) in by_leader {
        let part = collector.clone();
        // If a leader misses the notification, the share coordinator rejects its next write.
        broker.shares().state_client().send_to_broker(
            leader,
            SharePeerRequest::OffsetsReset(keys),
            move |_| part.complete(Vec::new()),
        );
    }
}

/// Handles DeleteShareGroupOffsets: deletes a share group's persisted state for the requested topics, and
/// notifies the partitions' leaders. Fails if the group has members.
pub(in crate::api) fn delete(call: RequestCall<'_>, request: DeleteShareGroupOffsetsRequest) {
    let (broker, responder) = (call.broker.clone(), call.responder);
    query_member_count(call.broker, Operation::Delete, &request.group_id.clone(), move |members| {
        if let Some((error_code, reason)) = offset_change_error(&request.group_id, members) {
            return responder.send(&DeleteShareGroupOffsetsResponse {
                error_code,
                error_message: Some(reason),
                ..Default::default()
            });
        }
        let image = broker.metadata().image();
        let known: Vec<_> = request
            .topics
            .iter()
            .map(|topic| find_authorized_topic(&broker, Read, &image, &topic.topic_name))
            .collect();
        let topics = known.iter().flatten().map(|topic| topic.id).collect();
        let keys = known.iter().flatten().flat_map(|topic| {
            let partition = |index: &PartitionIndex| TopicPartition { topic_id: topic.id, partition: *index };
            let partitions: Vec<_> = topic.partitions.iter().map(|(index, _)| partition(index)).collect();
            partitions.into_iter().map(|partition| ShareKey { group_id: request.group_id.clone(), partition })
        });
        let keys: Vec<ShareKey> = keys.collect();
        let responses =
            request.topics.iter().zip(known).map(|(topic, known)| DeleteShareGroupOffsetsResponseTopic {
                topic_name: topic.topic_name.clone(),
                topic_id: known.map(|topic| Uuid(topic.id.0)).unwrap_or_default(),
                error_code: known.err().unwrap_or_default(),
                error_message: None,
            });
        let mut responses: Vec<_> = responses.collect();
        delete_state(&broker, request.group_id, Some(topics), keys, move |error| {
            for topic in responses.iter_mut().filter(|topic| topic.error_code == ErrorCode::None) {
                topic.error_code = error;
            }
            responder.send(&DeleteShareGroupOffsetsResponse { responses, ..Default::default() });
        });
    });
}

/// Deletes a share group's persisted state for `topics`, or for all topics if `None`, and notifies the leaders
/// of the share partitions in `keys`. `callback` receives the deletion's error code, which is `ErrorCode::None`
/// on success.
fn delete_state(
    broker: &BrokerAccess,
    group_id: String,
    topics: Option<Vec<TopicId>>,
    keys: Vec<ShareKey>,
    callback: impl FnOnce(ErrorCode) + Send + 'static,
) {
    let access = broker.clone();
    broker.shares().state_client().request_with_retries(DeleteShareState(group_id, topics), move |reply| {
        let error = reply.err().unwrap_or_default();
        notify_leaders(&access, keys, move || callback(error));
    });
}

/// Deletes the persisted state of each of `groups` that is a share group without members.
///
/// `callback` receives two lists: the groups that DeleteGroups can now pass to their coordinators, including
/// all groups that are not empty share groups, and the groups whose state could not be deleted, each with its
/// error.
pub(super) fn delete_state_of_empty_groups(
    broker: &BrokerAccess,
    groups: Vec<String>,
    callback: impl FnOnce(Vec<String>, Vec<(String, ErrorCode)>) + Send + 'static,
) {
    if !broker.has_coordinator_topic(&SHARE_STATE) {
        return callback(groups, Vec::new());
    }
    let collector = collect(groups.len(), Vec::new(), |results: Vec<(String, ErrorCode)>| {
        let (ready, failed): (Vec<_>, Vec<_>) =
            results.into_iter().partition(|(_, error)| *error == ErrorCode::None);
        callback(ready.into_iter().map(|(group, _)| group).collect(), failed);
    });
    for group_id in groups {
        let (part, access) = (collector.clone(), broker.clone());
        query_member_count(broker, Operation::Delete, &group_id.clone(), move |members| {
            if members != Ok(0) {
                // Either this is not a share group, or the group coordinator will reject the deletion with the
                // proper error.
                return part.complete(vec![(group_id, ErrorCode::None)]);
            }
            let states = access.shares().state_client().clone();
            states.request_with_retries(ReadGroup(group_id.clone()), move |reply| {
                let keys = reply.into_iter().flatten().map(|(key, _)| key).collect();
                let result_id = group_id.clone();
                delete_state(&access, group_id, None, keys, move |error| {
                    part.complete(vec![(result_id, error)]);
                });
            });
        });
    }
}
