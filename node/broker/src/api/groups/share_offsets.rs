//! Handlers for DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets (KIP-932), with
//! which operators inspect and change the persisted state of share groups.

use super::share::{members_of, members_of_new, with_state_topic};
use super::sort_as_asked;
use crate::api::authorization::Access;
use crate::api::authorization::Operation::{self, Describe, Read};
use crate::api::share::NOT_FINALIZED;
use crate::api::{Call, Responder};
use crate::requests::gathering::collect;
use crate::share::told_figures;
use highwater_core::coordinator::internal_topics::{OFFSETS, SHARE_STATE};
use highwater_core::coordinator::share_state::peer::ShareQuestion;
use highwater_core::coordinator::share_state::questions::{Delete, ReadGroup, Reset};
use highwater_core::coordinator::share_state::{Kept, ShareKey};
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
const NOWHERE: i64 = -1;

/// Handles DescribeShareGroupOffsets.
pub(in crate::api) fn describe(call: Call<'_>, request: DescribeShareGroupOffsetsRequest) {
    let responder = call.responder;
    let order: Vec<String> = request.groups.iter().map(|group| group.group_id.clone()).collect();
    let gathering =
        collect(order.len(), Vec::new(), move |mut groups: Vec<DescribeShareGroupOffsetsResponseGroup>| {
            sort_as_asked(&mut groups, &order, |group| &group.group_id);
            responder.send(&DescribeShareGroupOffsetsResponse { groups, ..Default::default() });
        });
    for group in request.groups {
        let (broker, part) = (call.broker.clone(), gathering.clone());
        members_of(call.broker, Describe, &group.group_id.clone(), move |members| match members {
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
    broker: &Access,
    group: DescribeShareGroupOffsetsRequestGroup,
    then: impl FnOnce(DescribeShareGroupOffsetsResponseGroup) + Send + 'static,
) {
    let asker = broker.clone();
    let request = ReadGroup(group.group_id.clone());
    broker.shares().states().ask_patiently(request, move |answer| {
        let kept = match answer {
            Ok(kept) => kept,
            // No group has any state before the state topic exists.
            _ if !asker.has(&SHARE_STATE) => Vec::new(),
            Err(error_code) => {
                let group_id = group.group_id;
                return then(DescribeShareGroupOffsetsResponseGroup {
                    group_id,
                    error_code,
                    ..Default::default()
                });
            }
        };
        let kept: SortedMap<TopicPartition, Kept> =
            kept.into_iter().map(|(key, kept)| (key.partition, kept)).collect();
        let undone = |(at, kept): (&TopicPartition, &Kept)| Some((*at, kept.state()?.undone()));
        let asked: Vec<_> = kept.iter().filter_map(undone).collect();
        let places: Vec<TopicPartition> = asked.iter().map(|(at, _)| *at).collect();
        let (image, include_figures) = (asker.metadata().image(), group.include_figures);
        asker.clone().metadata().ask_left(asked, move |left| {
            let known = places.into_iter().zip(left).filter_map(|(at, left)| Some((at, left?.records)));
            let lags = known.collect();
            let topics: Vec<_> = match group.topics {
                Some(topics) => {
                    topics.into_iter().map(|topic| (topic.topic_name, topic.partitions)).collect()
                }
                None => topics_of(&image, &kept).into_iter().filter(|(name, _)| asker.shows(name)).collect(),
            };
            let topics = topics.into_iter().map(|(name, partitions)| {
                described_topic(
                    find(&asker, Describe, &image, &name),
                    name,
                    &partitions,
                    (&kept, include_figures),
                    &lags,
                )
            });
            then(DescribeShareGroupOffsetsResponseGroup {
                group_id: group.group_id,
                topics: topics.collect(),
                ..Default::default()
            });
        });
    });
}

/// Groups the indexes of the partitions that have persisted share state by topic name. Skips deleted topics.
fn topics_of(image: &MetadataImage, kept: &SortedMap<TopicPartition, Kept>) -> Vec<(String, Vec<i32>)> {
    let mut topics: Vec<(String, Vec<i32>)> = Vec::new();
    for at in kept.keys() {
        let Some(topic) = image.topic_by_id(at.topic_id) else { continue };
        match topics.last_mut().filter(|(name, _)| **name == *topic.name) {
            Some((_, partitions)) => partitions.push(at.partition.0),
            None => topics.push((topic.name.to_string(), vec![at.partition.0])),
        }
    }
    topics
}

/// Authorizes `operation` on the topic `name`, and returns the topic's metadata.
fn find<'a>(
    broker: &Access,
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
    (kept, include_figures): (&SortedMap<TopicPartition, Kept>, bool),
    lags: &SortedMap<TopicPartition, i64>,
) -> DescribeShareGroupOffsetsResponseTopic {
    let described = |index: &i32| {
        let partition_index = *index;
        let none = DescribeShareGroupOffsetsResponsePartition {
            partition_index,
            start_offset: NOWHERE,
            lag: NOWHERE,
            ..Default::default()
        };
        let partition = PartitionIndex(partition_index);
        let Some(topic) = topic.ok().filter(|topic| topic.partitions.contains_key(&partition)) else {
            return DescribeShareGroupOffsetsResponsePartition {
                error_code: topic.err().unwrap_or(ErrorCode::UnknownTopicOrPartition),
                ..none
            };
        };
        let at = TopicPartition { topic_id: topic.id, partition };
        let Some(kept) = kept.get(&at) else { return none };
        let start = kept.at.map_or(Offset(NOWHERE), |(_, start)| start);
        DescribeShareGroupOffsetsResponsePartition {
            start_offset: start.0,
            leader_epoch: kept.leader_epoch.0,
            lag: lags.get(&at).copied().unwrap_or(NOWHERE),
            figures: kept
                .state()
                .filter(|_| include_figures)
                .map(|state| told_figures(&state.figures()))
                .into_iter()
                .collect(),
            ..none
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
fn refusal(group_id: &str, members: Result<usize, ErrorCode>) -> Option<(ErrorCode, String)> {
    let why = match members {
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
    members.err().map(|code| (code, why))
}

/// Handles AlterShareGroupOffsets. Creates the group if it does not exist, so that its first member starts at
/// the given offsets.
pub(in crate::api) fn alter(call: Call<'_>, request: AlterShareGroupOffsetsRequest) {
    if !call.broker.serves_share_groups() {
        let refused = (ErrorCode::UnsupportedVersion, NOT_FINALIZED.to_owned());
        return refuse_alter(call.responder, refused);
    }
    if let Some(refused) =
        refusal(&request.group_id, call.coordinator(Read, &OFFSETS, &request.group_id).map(|_| 0))
    {
        return refuse_alter(call.responder, refused);
    }
    let broker = call.broker.clone();
    with_state_topic(call, move |responder| {
        let (image, asker) = (broker.metadata().image(), broker.clone());
        let group_id = request.group_id.clone();
        if request.topics.iter().any(|topic| find(&broker, Read, &image, &topic.topic_name).is_ok()) {
            return members_of_new(&broker, Read, &group_id, move |members| match members {
                Err(error_code @ ErrorCode::GroupIdNotFound) => {
                    let why = format!("Group {} is not a share group.", request.group_id);
                    refuse_alter(responder, (error_code, why));
                }
                members => alter_in_group(&asker, request, members, responder),
            });
        }
        // The request names no existing, authorized topic, so there is no reason to create the group.
        members_of(&broker, Read, &group_id, move |members| {
            let is_new = members == Err(ErrorCode::GroupIdNotFound);
            alter_in_group(&asker, request, if is_new { Ok(0) } else { members }, responder);
        });
    });
}

fn refuse_alter(responder: Responder, (error_code, why): (ErrorCode, String)) {
    responder.send(&AlterShareGroupOffsetsResponse {
        error_code,
        error_message: Some(why),
        ..Default::default()
    });
}

fn alter_in_group(
    broker: &Access,
    request: AlterShareGroupOffsetsRequest,
    members: Result<usize, ErrorCode>,
    responder: Responder,
) {
    if let Some(refused) = refusal(&request.group_id, members) {
        return refuse_alter(responder, refused);
    }
    let image = broker.metadata().image();
    let mut responses: Vec<AlterShareGroupOffsetsResponseTopic> = Vec::new();
    let mut resets = Vec::new();
    for topic in request.topics {
        let known = find(broker, Read, &image, &topic.topic_name);
        let partitions = topic.partitions.iter().map(|wanted| {
            let partition = PartitionIndex(wanted.partition_index);
            let known = known.and_then(|known| {
                known.partitions.get(&partition).map(|_| known).ok_or(ErrorCode::UnknownTopicOrPartition)
            });
            if let Ok(known) = known {
                let at = TopicPartition { topic_id: known.id, partition };
                let key = ShareKey { group_id: request.group_id.clone(), partition: at };
                resets.push((key, Offset(wanted.start_offset.max(0))));
            }

            AlterShareGroupOffsetsResponsePartition {
                partition_index: wanted.partition_index,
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
    reset(broker, resets, move |failed| {
        // One share coordinator persists all state of a group. If it is not available yet, fail the entire
        // request so that the client retries.
        if let Some((_, error_code)) = failed.iter().find(|(_, error)| error.is_coordinator_missing()) {
            let why = "The keeper of what the group has read does not answer.".to_owned();
            return refuse_alter(responder, (*error_code, why));
        }
        for topic in &mut responses {
            for partition in &mut topic.partitions {
                let index = partition.partition_index;
                let is_it = |key: &ShareKey| {
                    key.partition.topic_id.0 == topic.topic_id.0 && key.partition.partition.0 == index
                };
                if let Some((_, error)) = failed.iter().find(|(key, _)| is_it(key)) {
                    partition.error_code = *error;
                }
            }
        }
        responder.send(&AlterShareGroupOffsetsResponse { responses, ..Default::default() });
    });
}

/// Resets the start offsets of share partitions and notifies their leaders. `callback` receives the share
/// partitions whose reset failed.
fn reset(
    broker: &Access,
    resets: Vec<(ShareKey, Offset)>,
    then: impl FnOnce(Vec<(ShareKey, ErrorCode)>) + Send + 'static,
) {
    let moved: Vec<ShareKey> = resets.iter().map(|(key, _)| key.clone()).collect();
    let asker = broker.clone();
    let gathering = collect(resets.len(), Vec::new(), move |failed| {
        tell_moved(&asker, moved, move || then(failed));
    });
    for (key, start) in resets {
        let (part, of) = (gathering.clone(), key.clone());
        broker.shares().states().ask_patiently(Reset(key, start), move |answer| {
            part.complete(answer.err().map(|error| (of, error)).into_iter().collect());
        });
    }
}

/// Notifies the leaders of the `changed` share partitions that they must reload the persisted state, and then
/// calls `callback`.
fn tell_moved(broker: &Access, moved: Vec<ShareKey>, then: impl FnOnce() + Send + 'static) {
    let image = broker.metadata().image();
    let mut by_leader: SortedMap<BrokerId, Vec<ShareKey>> = SortedMap::new();
    for key in moved {
        if let Some(leader) = image.partition(key.partition).and_then(|state| state.leader) {
            by_leader.entry(leader).or_default().push(key);
        }
    }
    let gathering = collect(by_leader.len(), Vec::<()>::new(), |_| then());
    for (leader, keys) in by_leader {
        let part = gathering.clone();
        // If a leader misses the notification, the share coordinator rejects its next write.
        broker
            .shares()
            .states()
            .ask_broker(leader, ShareQuestion::Moved(keys), move |_| part.complete(Vec::new()));
    }
}

/// Handles DeleteShareGroupOffsets.
pub(in crate::api) fn delete(call: Call<'_>, request: DeleteShareGroupOffsetsRequest) {
    let (broker, responder) = (call.broker.clone(), call.responder);
    members_of(call.broker, Operation::Delete, &request.group_id.clone(), move |members| {
        if let Some((error_code, why)) = refusal(&request.group_id, members) {
            return responder.send(&DeleteShareGroupOffsetsResponse {
                error_code,
                error_message: Some(why),
                ..Default::default()
            });
        }
        let image = broker.metadata().image();
        let known: Vec<_> =
            request.topics.iter().map(|topic| find(&broker, Read, &image, &topic.topic_name)).collect();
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
        forget(&broker, request.group_id, Some(topics), keys, move |error| {
            for topic in responses.iter_mut().filter(|topic| topic.error_code == ErrorCode::None) {
                topic.error_code = error;
            }
            responder.send(&DeleteShareGroupOffsetsResponse { responses, ..Default::default() });
        });
    });
}

/// Deletes a share group's persisted state for `topics`, or for all topics if `None`, and notifies the leaders
/// of the share partitions in `keys`. `callback` receives the error code of the deletion.
fn forget(
    broker: &Access,
    group_id: String,
    topics: Option<Vec<TopicId>>,
    keys: Vec<ShareKey>,
    then: impl FnOnce(ErrorCode) + Send + 'static,
) {
    let asker = broker.clone();
    broker.shares().states().ask_patiently(Delete(group_id, topics), move |answer| {
        let error = answer.err().unwrap_or_default();
        tell_moved(&asker, keys, move || then(error));
    });
}

/// Deletes the persisted state of each of `groups` that is a share group without members.
///
/// `callback` receives two lists: the groups whose deletion can proceed, including all groups that were
/// skipped, and the groups whose state could not be deleted, each with its error.
pub(super) fn forget_groups(
    broker: &Access,
    groups: Vec<String>,
    then: impl FnOnce(Vec<String>, Vec<(String, ErrorCode)>) + Send + 'static,
) {
    if !broker.has(&SHARE_STATE) {
        return then(groups, Vec::new());
    }
    let gathering = collect(groups.len(), Vec::new(), |forgotten: Vec<(String, ErrorCode)>| {
        let (ready, refused): (Vec<_>, Vec<_>) =
            forgotten.into_iter().partition(|(_, error)| *error == ErrorCode::None);
        then(ready.into_iter().map(|(group, _)| group).collect(), refused);
    });
    for group_id in groups {
        let (part, asker) = (gathering.clone(), broker.clone());
        members_of(broker, Operation::Delete, &group_id.clone(), move |members| {
            if members != Ok(0) {
                // Either this is not a share group, or the group coordinator will reject the deletion with the
                // proper error.
                return part.complete(vec![(group_id, ErrorCode::None)]);
            }
            let states = asker.shares().states().clone();
            states.ask_patiently(ReadGroup(group_id.clone()), move |answer| {
                let keys = answer.into_iter().flatten().map(|(key, _)| key).collect();
                let of = group_id.clone();
                forget(&asker, group_id, None, keys, move |error| part.complete(vec![(of, error)]));
            });
        });
    }
}
