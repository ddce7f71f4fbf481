//! Handlers for OffsetCommit (8), OffsetFetch (9) and OffsetDelete (47), which store, read and delete the
//! committed offsets of groups.
//!
//! The coordinator identifies a topic by both name and id. Older requests carry only the name, and version 10
//! carries only the id. The handlers fill in the missing part from the metadata image, and reject topics that
//! the image does not contain.

use super::released_offsets::ReleasedOffsets;
use super::{OFFSETS, RequestCall, query_coordinator, query_named_group, sort_in_request_order};
use crate::api::authorization::Operation::{Delete, Describe, Read};
use crate::api::authorization::{BrokerAccess, CoordinatorAccess};
use crate::partition::Partition;
use crate::requests::response_collector::collect;
use highwater_core::coordinator::group::can_serve_offsets;
use highwater_core::coordinator::group::requests::{
    OffsetCommit, OffsetDelete, OffsetFetch, StableOffsetFetch,
};
use highwater_core::ids::{LeaderEpoch, PartitionIndex, TopicId};
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::security::Resource;
use highwater_core::sorted::SortedMap;
use highwater_mirror::restore_window::must_await_restore;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic, OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;

/// The first version of OffsetCommit and OffsetFetch that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 10;

/// Handles OffsetCommit: passes the offsets of existing partitions that the client may read to the group's
/// coordinator. The response also has an error for each of the other partitions.
pub(in crate::api) fn offset_commit(call: RequestCall<'_>, mut request: OffsetCommitRequest) {
    if let Err(code) = call.coordinator(Read, &OFFSETS, &request.group_id) {
        let topics = request.topics.iter().map(|topic| commit_error_topic(topic, code)).collect();
        return call.responder.send(&OffsetCommitResponse { topics, ..Default::default() });
    }
    let rejected =
        resolve_commit_topics(call.broker, &mut request, call.responder.version() >= TOPIC_IDS_SINCE);
    if request.topics.is_empty() && !rejected.is_empty() {
        return call.responder.send(&OffsetCommitResponse { topics: rejected, ..Default::default() });
    }
    let group_id = request.group_id.clone();
    let commit = OffsetCommit(call.responder.version(), request);
    let coordinator = call.coordinator(Read, &OFFSETS, &group_id);
    query_coordinator(coordinator, commit, call.responder, |response| with_rejected(response, rejected));
}

/// Fills in the missing name or id of each topic in an offset commit. Removes the partitions that are
/// unauthorized or do not exist from `request`, and returns their error entries.
pub(super) fn resolve_commit_topics(
    broker: &BrokerAccess,
    request: &mut OffsetCommitRequest,
    uses_ids: bool,
) -> Vec<OffsetCommitResponseTopic> {
    let mut rejected = Vec::new();
    let (image, mut known) = (broker.metadata().image(), Vec::new());
    for mut topic in std::mem::take(&mut request.topics) {
        if let Err(code) = broker.check_topic(Read, topic_ref(&topic.name, topic.topic_id, uses_ids)) {
            rejected.push(commit_error_topic(&topic, code));
            continue;
        }
        let topic_metadata =
            if uses_ids { image.topic_by_id(TopicId(topic.topic_id.0)) } else { image.topic(&topic.name) };
        let Some(topic_metadata) = topic_metadata else {
            let code = if uses_ids { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition };
            rejected.push(commit_error_topic(&topic, code));
            continue;
        };
        topic.name = topic_metadata.name.to_string();
        topic.topic_id = Uuid(topic_metadata.id.0);
        let (existing, missing): (Vec<_>, Vec<_>) = topic.partitions.into_iter().partition(|partition| {
            let epoch = LeaderEpoch(partition.committed_leader_epoch);
            has_partition(topic_metadata, partition.partition_index)
                && !image.mirrors().is_position_from_deleted_topic(topic_metadata.id, epoch)
        });
        topic.partitions = missing;
        if !topic.partitions.is_empty() {
            rejected.push(commit_error_topic(&topic, ErrorCode::UnknownTopicOrPartition));
        }
        topic.partitions = existing;
        if !topic.partitions.is_empty() {
            known.push(topic);
        }
    }
    request.topics = known;
    rejected
}

/// Adds the error entries of unauthorized or unknown partitions to the coordinator's response to an offset
/// commit. `rejected` comes from [`resolve_commit_topics`].
pub(super) fn with_rejected(
    mut response: OffsetCommitResponse,
    rejected: Vec<OffsetCommitResponseTopic>,
) -> OffsetCommitResponse {
    let key = |topic: &OffsetCommitResponseTopic| (topic.name.clone(), topic.topic_id);
    merge(&mut response.topics, rejected, key, |topic, extra| topic.partitions.extend(extra.partitions));
    response
}

const fn topic_ref(name: &str, id: Uuid, uses_ids: bool) -> TopicRef<'_> {
    if uses_ids { TopicRef::Id(id) } else { TopicRef::Name(name) }
}

fn has_partition(topic: &Topic, index: i32) -> bool {
    topic.partitions.contains_key(&PartitionIndex(index))
}

fn commit_error_topic(topic: &OffsetCommitRequestTopic, error_code: ErrorCode) -> OffsetCommitResponseTopic {
    let error_entry = |index: i32| OffsetCommitResponsePartition { partition_index: index, error_code };
    OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(|p| error_entry(p.partition_index)).collect(),
    }
}

/// Merges `rejected` topics into the `topics` of a response. If a topic with the same `key` is already present,
/// `join` adds the partitions to it. Uses a map because a request may name a hundred thousand topics.
fn merge<T, K: Ord>(topics: &mut Vec<T>, rejected: Vec<T>, key: impl Fn(&T) -> K, join: impl Fn(&mut T, T)) {
    let mut indexes = SortedMap::new();
    for (index, topic) in topics.iter().enumerate() {
        indexes.entry(key(topic)).or_insert(index);
    }
    for extra in rejected {
        match indexes.get(&key(&extra)) {
            Some(index) => join(&mut topics[*index], extra),
            None => {
                indexes.insert(key(&extra), topics.len());
                topics.push(extra);
            }
        }
    }
}

/// Handles OffsetFetch: responds with each group's committed offsets for the requested partitions, or for all
/// topics that the client may describe. The request names one group before version 8, and several groups from
/// then on.
pub(in crate::api) fn offset_fetch(call: RequestCall<'_>, request: OffsetFetchRequest) {
    let image = call.metadata().image();
    let version = call.responder.version();
    let mut groups = request.groups;
    if version < 8 {
        groups = vec![OffsetFetchRequestGroup {
            group_id: request.group_id,
            member_epoch: -1,
            topics: request.topics.map(|topics| {
                let by_name = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
                    name: topic.name,
                    partition_indexes: topic.partition_indexes,
                    ..Default::default()
                });
                by_name.collect()
            }),
            ..Default::default()
        }];
    }
    let responder = call.responder;
    let order: Vec<String> = groups.iter().map(|group| group.group_id.clone()).collect();
    let v1_topics = groups.first().filter(|_| version < 2).and_then(|group| group.topics.clone());
    let collector = collect(groups.len(), Vec::new(), move |mut groups: Vec<OffsetFetchResponseGroup>| {
        sort_in_request_order(&mut groups, &order, |group| &group.group_id);
        if let (Some(requested), [group]) = (&v1_topics, &mut groups[..])
            && group.error_code.is_error()
        {
            // Before version 2 only partitions carry errors. Without them, the client would conclude that the
            // group has no offsets.
            group.topics = requested.iter().map(|topic| fetch_error_topic(topic, group.error_code)).collect();
        }
        responder.send(&offset_fetch_response(groups, version));
    });
    for mut group in groups {
        let part = collector.clone();
        let rejected = resolve_fetch_topics(call.broker, &image, &mut group, version);
        let is_all_topics = group.topics.is_none();
        let (image, broker) = (image.clone(), call.broker.clone());
        match leased_coordinator_partition(call.broker, &image, &group) {
            Err(error_code) => {
                let group_id = group.group_id;
                part.complete(vec![OffsetFetchResponseGroup { group_id, error_code, ..Default::default() }]);
            }
            Ok(partition) => {
                let on_reply = move |mut reply: OffsetFetchResponseGroup| {
                    if is_all_topics {
                        reply.topics.retain_mut(|topic| {
                            resolve_current_topic(&image, topic) && broker.can_describe_topic(&topic.name)
                        });
                        merge_duplicate_topics(&mut reply.topics);
                    }
                    if reply.error_code == ErrorCode::None {
                        reply.topics.extend(rejected);
                    }
                    part.complete(vec![reply]);
                };
                match request.require_stable {
                    true => partition.request_coordinator(StableOffsetFetch(group), on_reply),
                    false => partition.request_coordinator(OffsetFetch(group), on_reply),
                }
            }
        }
    }
}

/// Returns the local partition that hosts the group's coordinator, for reading committed offsets. Fails if the
/// client may not describe the group or no local replica is online. Also fails if this broker's lease from the
/// controller is not valid, because another broker may have become the coordinator and accepted newer commits.
fn leased_coordinator_partition(
    broker: &BrokerAccess,
    image: &MetadataImage,
    group: &OffsetFetchRequestGroup,
) -> Result<Arc<Partition>, ErrorCode> {
    let partition = broker.coordinator(Describe, &OFFSETS, &group.group_id)?.local_partition()?;
    let is_requested = |id: TopicId| {
        group.topics.as_ref().is_none_or(|topics| topics.iter().any(|topic| topic.topic_id.0 == id.0))
    };
    let now = broker.clock().now().wall;
    // Consumers name their topics. Admin tools, which request all offsets, need not wait for a restore.
    let named = group.topics.iter().flatten().map(|topic| TopicId(topic.topic_id.0));
    let awaits_restore = must_await_restore(image, &group.group_id, named, now);
    if awaits_restore || broker.is_offset_rewind_pending(partition.id(), is_requested) {
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }
    match can_serve_offsets(broker.has_lease()) {
        true => Ok(partition),
        // After NOT_COORDINATOR, librdkafka consumes nothing until its next rebalance. A controller election
        // must not cause that.
        false if !broker.is_isolated() => Err(ErrorCode::CoordinatorLoadInProgress),
        false => Err(ErrorCode::NotCoordinator),
    }
}

/// Fills in the missing name or id of each topic in an OffsetFetch group. Removes unauthorized topics and
/// unknown topic ids from `group`, and returns their error entries.
fn resolve_fetch_topics(
    broker: &BrokerAccess,
    image: &Arc<MetadataImage>,
    group: &mut OffsetFetchRequestGroup,
    version: i16,
) -> Vec<OffsetFetchResponseTopics> {
    let mut rejected = Vec::new();
    let Some(topics) = &mut group.topics else { return rejected };
    topics.retain_mut(|topic| {
        if let Err(code) =
            broker.check_topic(Describe, topic_ref(&topic.name, topic.topic_id, version >= TOPIC_IDS_SINCE))
        {
            rejected.push(fetch_error_topic(topic, code));
            return false;
        }
        if version < TOPIC_IDS_SINCE {
            // Deleting a topic deletes its offsets, so an unknown name is no error: the topic just has no
            // offsets.
            topic.topic_id = image.topic(&topic.name).map_or(Uuid::ZERO, |known| Uuid(known.id.0));
            return true;
        }
        if let Some(known) = image.topic_by_id(TopicId(topic.topic_id.0)) {
            topic.name = known.name.to_string();
            return true;
        }
        rejected.push(fetch_error_topic(topic, ErrorCode::UnknownTopicId));
        false
    });
    rejected
}

fn fetch_error_topic(topic: &OffsetFetchRequestTopics, error_code: ErrorCode) -> OffsetFetchResponseTopics {
    let error_entry = |index: &i32| OffsetFetchResponsePartitions {
        partition_index: *index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code,
    };
    let partitions = topic.partition_indexes.iter().map(error_entry).collect();
    OffsetFetchResponseTopics { name: topic.name.clone(), topic_id: topic.topic_id, partitions }
}

/// Sets the id in `topic` to that of the topic that currently has its name, and returns whether the offsets
/// belong to that topic. Returns `false` for the offsets of a deleted topic, which must not apply to a new
/// topic of the same name (OF-06). Offsets that were stored without a topic id count as current.
fn resolve_current_topic(image: &MetadataImage, topic: &mut OffsetFetchResponseTopics) -> bool {
    let Some(known) = image.topic(&topic.name) else { return false };
    let id = Uuid(known.id.0);
    let is_current = topic.topic_id == Uuid::ZERO || topic.topic_id == id;
    topic.topic_id = id;
    is_current
}

/// Merges adjacent entries of the same topic. The coordinator returns offsets that older releases stored
/// without a topic id in a separate entry.
fn merge_duplicate_topics(topics: &mut Vec<OffsetFetchResponseTopics>) {
    topics.dedup_by(|later, first| {
        let is_same = later.name == first.name;
        if is_same {
            first.partitions.append(&mut later.partitions);
            first.partitions.sort_by_key(|partition| partition.partition_index);
        }
        is_same
    });
}

/// Builds the OffsetFetch response in the format of `version`. Before version 8, the response holds a single
/// group without a group id.
fn offset_fetch_response(mut groups: Vec<OffsetFetchResponseGroup>, version: i16) -> OffsetFetchResponse {
    if version >= 8 {
        return OffsetFetchResponse { groups, ..Default::default() };
    }
    let Some(group) = groups.pop() else { return OffsetFetchResponse::default() };
    let partition = |p: OffsetFetchResponsePartitions| OffsetFetchResponsePartition {
        partition_index: p.partition_index,
        committed_offset: p.committed_offset,
        committed_leader_epoch: p.committed_leader_epoch,
        metadata: p.metadata,
        error_code: p.error_code,
    };
    let topic = |t: OffsetFetchResponseTopics| OffsetFetchResponseTopic {
        name: t.name,
        partitions: t.partitions.into_iter().map(partition).collect(),
    };
    OffsetFetchResponse {
        topics: group.topics.into_iter().map(topic).collect(),
        error_code: group.error_code,
        ..Default::default()
    }
}

/// Handles OffsetDelete: has the group's coordinator delete the committed offsets of the requested partitions
/// (KIP-496). Partitions that do not exist or that the client may not read get an error.
pub(in crate::api) fn offset_delete(call: RequestCall<'_>, mut request: OffsetDeleteRequest) {
    let image = call.metadata().image();
    let mut rejected = Vec::new();
    for topic in &mut request.topics {
        let denial = call.broker.check(Read, Resource::topic(&topic.name)).err();
        let known = image.topic(&topic.name).filter(|_| denial.is_none());
        let is_known = |index: i32| known.is_some_and(|topic| has_partition(topic, index));
        let (existing, missing): (Vec<_>, Vec<_>) =
            std::mem::take(&mut topic.partitions).into_iter().partition(|p| is_known(p.partition_index));
        topic.partitions = existing;
        if !missing.is_empty() {
            let error_entry = |index: i32| OffsetDeleteResponsePartition {
                partition_index: index,
                error_code: denial.unwrap_or(ErrorCode::UnknownTopicOrPartition),
            };
            rejected.push(OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions: missing.iter().map(|p| error_entry(p.partition_index)).collect(),
            });
        }
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    let group_id = request.group_id.clone();
    let coordinator = call.coordinator(Delete, &OFFSETS, &group_id);
    let add_rejected = move |mut response: OffsetDeleteResponse| {
        if response.error_code == ErrorCode::None {
            let key = |topic: &OffsetDeleteResponseTopic| topic.name.clone();
            merge(&mut response.topics, rejected, key, |topic, extra| {
                topic.partitions.extend(extra.partitions);
            });
        }
        response
    };
    let released = ReleasedOffsets::of(&image, &request);
    let deletion = OffsetDelete(request);
    let partition = coordinator.and_then(CoordinatorAccess::local_partition);
    let Some((released, partition)) = released.zip(partition.ok()) else {
        return query_named_group(coordinator, deletion, call.responder, add_rejected);
    };
    let broker = call.broker.clone();
    let responder = call.responder;
    partition.request_coordinator(deletion, move |response| {
        broker.spawn(released.notify_and_respond(broker.clone(), add_rejected(response), responder));
    });
}
