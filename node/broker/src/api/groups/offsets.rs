//! Handlers for OffsetCommit (8), OffsetFetch (9) and OffsetDelete (47), which store, read and delete the
//! committed offsets of groups.
//!
//! The coordinator identifies a topic by both name and id. Older requests carry only the name, and version 10
//! carries only the id. The handlers fill in the missing part from the metadata image, and reject topics that
//! the image does not contain.

use super::{Call, OFFSETS, ask, ask_named, sort_as_asked};
use crate::api::authorization::Access;
use crate::api::authorization::Operation::{Delete, Describe, Read};
use crate::partition::Partition;
use crate::requests::gathering::collect;
use highwater_core::coordinator::group::may_tell_offsets;
use highwater_core::coordinator::group::questions::{
    OffsetCommit, OffsetDelete, OffsetFetch, StableOffsetFetch,
};
use highwater_core::ids::{PartitionIndex, TopicId};
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::security::Resource;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic, OffsetDeleteRequest, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;

/// The first version of OffsetCommit and OffsetFetch that identifies topics by id.
const IDS_SINCE: i16 = 10;

/// Handles OffsetCommit.
pub(in crate::api) fn offset_commit(call: Call<'_>, mut request: OffsetCommitRequest) {
    if let Err(code) = call.coordinator(Read, &OFFSETS, &request.group_id) {
        let topics = request.topics.iter().map(|topic| refusal(topic, code)).collect();
        return call.responder.send(&OffsetCommitResponse { topics, ..Default::default() });
    }
    let refused = keep_known(call.broker, &mut request, call.responder.version() >= IDS_SINCE);
    if request.topics.is_empty() && !refused.is_empty() {
        return call.responder.send(&OffsetCommitResponse { topics: refused, ..Default::default() });
    }
    let group_id = request.group_id.clone();
    let asked = OffsetCommit(call.responder.version(), request);
    ask(call.coordinator(Read, &OFFSETS, &group_id), asked, call.responder, |response| {
        with_refused(response, refused)
    });
}

/// Fills in the missing name or id of each topic in an offset commit. Removes the partitions that are
/// unauthorized or do not exist from `request`, and returns their error entries.
pub(super) fn keep_known(
    broker: &Access,
    request: &mut OffsetCommitRequest,
    uses_ids: bool,
) -> Vec<OffsetCommitResponseTopic> {
    let mut refused = Vec::new();
    let (image, mut known) = (broker.metadata().image(), Vec::new());
    for mut topic in std::mem::take(&mut request.topics) {
        if let Err(code) = broker.check_topic(Read, named(&topic.name, topic.topic_id, uses_ids)) {
            refused.push(refusal(&topic, code));
            continue;
        }
        let found =
            if uses_ids { image.topic_by_id(TopicId(topic.topic_id.0)) } else { image.topic(&topic.name) };
        let Some(found) = found else {
            let code = if uses_ids { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition };
            refused.push(refusal(&topic, code));
            continue;
        };
        topic.name = found.name.to_string();
        topic.topic_id = Uuid(found.id.0);
        let (here, elsewhere): (Vec<_>, Vec<_>) =
            topic.partitions.into_iter().partition(|p| has_partition(found, p.partition_index));
        topic.partitions = elsewhere;
        if !topic.partitions.is_empty() {
            refused.push(refusal(&topic, ErrorCode::UnknownTopicOrPartition));
        }
        topic.partitions = here;
        if !topic.partitions.is_empty() {
            known.push(topic);
        }
    }
    request.topics = known;
    refused
}

/// Merges the error entries from [`resolve_commit_topics`] into the coordinator's response.
pub(super) fn with_refused(
    mut response: OffsetCommitResponse,
    refused: Vec<OffsetCommitResponseTopic>,
) -> OffsetCommitResponse {
    let key = |topic: &OffsetCommitResponseTopic| (topic.name.clone(), topic.topic_id);
    merge(&mut response.topics, refused, key, |topic, more| topic.partitions.extend(more.partitions));
    response
}

const fn named(name: &str, id: Uuid, uses_ids: bool) -> TopicRef<'_> {
    if uses_ids { TopicRef::Id(id) } else { TopicRef::Name(name) }
}

fn has_partition(topic: &Topic, index: i32) -> bool {
    topic.partitions.contains_key(&PartitionIndex(index))
}

fn refusal(topic: &OffsetCommitRequestTopic, error_code: ErrorCode) -> OffsetCommitResponseTopic {
    let refuse = |index: i32| OffsetCommitResponsePartition { partition_index: index, error_code };
    OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(|p| refuse(p.partition_index)).collect(),
    }
}

/// Merges `rejected` topics into the `topics` of a response. If a topic with the same `key` is already present,
/// `join` adds the partitions to it. Uses a map because a request may name a hundred thousand topics.
fn merge<T, K: Ord>(topics: &mut Vec<T>, refused: Vec<T>, key: impl Fn(&T) -> K, join: impl Fn(&mut T, T)) {
    let mut places = SortedMap::new();
    for (place, topic) in topics.iter().enumerate() {
        places.entry(key(topic)).or_insert(place);
    }
    for more in refused {
        match places.get(&key(&more)) {
            Some(place) => join(&mut topics[*place], more),
            None => {
                places.insert(key(&more), topics.len());
                topics.push(more);
            }
        }
    }
}

/// Handles OffsetFetch, which names one group before version 8 and several groups from then on.
pub(in crate::api) fn offset_fetch(call: Call<'_>, request: OffsetFetchRequest) {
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
    let asked_in_v1 = groups.first().filter(|_| version < 2).and_then(|group| group.topics.clone());
    let gathering = collect(groups.len(), Vec::new(), move |mut groups: Vec<OffsetFetchResponseGroup>| {
        sort_as_asked(&mut groups, &order, |group| &group.group_id);
        if let (Some(asked), [group]) = (&asked_in_v1, &mut groups[..])
            && group.error_code.is_error()
        {
            // Before version 2 only partitions carry errors. Without them, the client would conclude that the
            // group has no offsets.
            group.topics = asked.iter().map(|topic| refused_topic(topic, group.error_code)).collect();
        }
        responder.send(&fetched(groups, version));
    });
    for mut group in groups {
        let part = gathering.clone();
        let unknown = complete(call.broker, &image, &mut group, version);
        let are_all_asked = group.topics.is_none();
        let (image, broker) = (image.clone(), call.broker.clone());
        match readable_partition_of(call.broker, &group.group_id) {
            Err(error_code) => {
                let group_id = group.group_id;
                part.complete(vec![OffsetFetchResponseGroup { group_id, error_code, ..Default::default() }]);
            }
            Ok(partition) => {
                let then = move |mut answer: OffsetFetchResponseGroup| {
                    if are_all_asked {
                        answer
                            .topics
                            .retain_mut(|topic| is_current(&image, topic) && broker.shows(&topic.name));
                        merge_equal(&mut answer.topics);
                    }
                    if answer.error_code == ErrorCode::None {
                        answer.topics.extend(unknown);
                    }
                    part.complete(vec![answer]);
                };
                match request.require_stable {
                    true => partition.ask(StableOffsetFetch(group), then),
                    false => partition.ask(OffsetFetch(group), then),
                }
            }
        }
    }
}

/// Returns the local partition that hosts the group's coordinator. Fails if this broker has lost its lease,
/// because another broker may coordinate the group by now.
fn readable_partition_of(broker: &Access, group_id: &str) -> Result<Arc<Partition>, ErrorCode> {
    let partition = broker.coordinator(Describe, &OFFSETS, group_id)?.here()?;
    match may_tell_offsets(broker.holds_lease()) {
        true => Ok(partition),
        // After NOT_COORDINATOR, librdkafka consumes nothing until its next rebalance. A controller election
        // must not cause that.
        false if !broker.is_cut_off() => Err(ErrorCode::CoordinatorLoadInProgress),
        false => Err(ErrorCode::NotCoordinator),
    }
}

/// Fills in the missing name or id of each topic in an OffsetFetch group. Removes unauthorized topics and
/// unknown topic ids from `group`, and returns their error entries.
fn complete(
    broker: &Access,
    image: &Arc<MetadataImage>,
    group: &mut OffsetFetchRequestGroup,
    version: i16,
) -> Vec<OffsetFetchResponseTopics> {
    let mut unknown = Vec::new();
    let Some(topics) = &mut group.topics else { return unknown };
    topics.retain_mut(|topic| {
        if let Err(code) =
            broker.check_topic(Describe, named(&topic.name, topic.topic_id, version >= IDS_SINCE))
        {
            unknown.push(refused_topic(topic, code));
            return false;
        }
        if version < IDS_SINCE {
            // Deleting a topic deletes its offsets, so an unknown name is no error: the topic just has no
            // offsets.
            topic.topic_id = image.topic(&topic.name).map_or(Uuid::ZERO, |known| Uuid(known.id.0));
            return true;
        }
        if let Some(known) = image.topic_by_id(TopicId(topic.topic_id.0)) {
            topic.name = known.name.to_string();
            return true;
        }
        unknown.push(refused_topic(topic, ErrorCode::UnknownTopicId));
        false
    });
    unknown
}

fn refused_topic(topic: &OffsetFetchRequestTopics, error_code: ErrorCode) -> OffsetFetchResponseTopics {
    let refuse = |index: &i32| OffsetFetchResponsePartitions {
        partition_index: *index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code,
    };
    let partitions = topic.partition_indexes.iter().map(refuse).collect();
    OffsetFetchResponseTopics { name: topic.name.clone(), topic_id: topic.topic_id, partitions }
}

/// Whether the offsets belong to the topic that currently has this name, and not to a deleted predecessor
/// (OF-06). Also fills in the topic's id.
fn is_current(image: &MetadataImage, topic: &mut OffsetFetchResponseTopics) -> bool {
    let Some(known) = image.topic(&topic.name) else { return false };
    let id = Uuid(known.id.0);
    let is_current = topic.topic_id == Uuid::ZERO || topic.topic_id == id;
    topic.topic_id = id;
    is_current
}

/// Merges adjacent entries of the same topic. The coordinator returns offsets that older releases stored
/// without a topic id in a separate entry.
fn merge_equal(topics: &mut Vec<OffsetFetchResponseTopics>) {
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
fn fetched(mut groups: Vec<OffsetFetchResponseGroup>, version: i16) -> OffsetFetchResponse {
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

/// Handles OffsetDelete (KIP-496).
pub(in crate::api) fn offset_delete(call: Call<'_>, mut request: OffsetDeleteRequest) {
    let image = call.metadata().image();
    let mut unknown = Vec::new();
    for topic in &mut request.topics {
        let denial = call.broker.check(Read, Resource::topic(&topic.name)).err();
        let known = image.topic(&topic.name).filter(|_| denial.is_none());
        let is_known = |index: i32| known.is_some_and(|topic| has_partition(topic, index));
        let (here, elsewhere): (Vec<_>, Vec<_>) =
            std::mem::take(&mut topic.partitions).into_iter().partition(|p| is_known(p.partition_index));
        topic.partitions = here;
        if !elsewhere.is_empty() {
            let refuse = |index: i32| OffsetDeleteResponsePartition {
                partition_index: index,
                error_code: denial.unwrap_or(ErrorCode::UnknownTopicOrPartition),
            };
            unknown.push(OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions: elsewhere.iter().map(|p| refuse(p.partition_index)).collect(),
            });
        }
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    let group_id = request.group_id.clone();
    let asked = OffsetDelete(request);
    ask_named(call.coordinator(Delete, &OFFSETS, &group_id), asked, call.responder, move |mut response| {
        if response.error_code == ErrorCode::None {
            let key = |topic: &OffsetDeleteResponseTopic| topic.name.clone();
            merge(&mut response.topics, unknown, key, |topic, more| {
                topic.partitions.extend(more.partitions);
            });
        }
        response
    });
}
