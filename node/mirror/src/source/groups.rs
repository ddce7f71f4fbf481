//! Reads the committed offsets of a source's groups.

use super::{Source, TopicEnds};
use highwater_client::{ClientError, Connection};
use highwater_core::coordinator::registry::OFFSETS;
use highwater_core::ids::{BrokerId, Offset, PartitionIndex};
use highwater_core::sorted::SortedSet;
use highwater_mirror::catalog::Selection;
use highwater_mirror::offsets::{SourceGroup, SourceOffset};
use highwater_mirror::promotion::SourceEnds;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponsePartition, ListGroupsRequest, OffsetFetchRequest,
    OffsetFetchRequestGroup, OffsetFetchResponse,
};

/// From this version OffsetFetch takes several groups (KIP-709), and up to the other one it names topics by their names.
const BATCHED_SINCE: i16 = 8;
const BY_NAME_UNTIL: i16 = 9;
const GROUPS_AT_ONCE_MAX: usize = 100;

/// The groups that were read, and sentences about those that were not.
#[derive(Default)]
struct Found {
    groups: Vec<SourceGroup>,
    failures: Vec<String>,
}

/// One offset in an answer: topic, partition, offset, metadata, error.
type Answered = (String, i32, i64, Option<String>, ErrorCode);

impl Source {
    /// The offsets of the selected groups, and sentences about groups that could not be read now. With `are_stable`, an offset
    /// that an open transaction may replace is left out, and its topic is named.
    pub async fn groups(
        &self,
        selection: &Selection,
        are_stable: bool,
    ) -> Result<(Vec<SourceGroup>, Vec<String>), String> {
        let mut found = Found::default();
        let metadata = self.metadata(Some(&[OFFSETS.name.to_owned()]), false).await?;
        // No broker lists the groups of such a partition, and none says so.
        if metadata.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.leader_id < 0)
        {
            found.failures.push("Some groups have no coordinator at the source.".to_owned());
        }
        for broker in metadata.brokers.iter().map(|broker| BrokerId(broker.node_id)) {
            let read = async {
                read_groups(self, &self.cluster.broker(broker).await?, selection, are_stable, &mut found)
                    .await
            };
            if let Err(error) = read.await {
                found
                    .failures
                    .push(format!("Some groups cannot be read: {}.", self.explain_at(broker, &error)));
            }
        }
        found.groups.sort_by(|a, b| a.id.cmp(&b.id));
        Ok((found.groups, found.failures))
    }
}

async fn read_groups(
    source: &Source,
    connection: &Connection,
    selection: &Selection,
    require_stable: bool,
    found: &mut Found,
) -> Result<(), ClientError> {
    let listed = connection.send(&ListGroupsRequest::default()).await?;
    if listed.error_code.is_error() {
        return Err(ClientError::kafka(listed.error_code));
    }
    let (mut shares, mut others) = (Vec::new(), Vec::new());
    for group in listed.groups.into_iter().filter(|group| selection.has_group(&group.group_id)) {
        let ids = if group.group_type.eq_ignore_ascii_case("share") { &mut shares } else { &mut others };
        ids.push(group.group_id);
    }
    let version = connection.version::<OffsetFetchRequest>()?.min(BY_NAME_UNTIL);
    let at_once = if version >= BATCHED_SINCE { GROUPS_AT_ONCE_MAX } else { 1 };
    let mut pending = Vec::new();
    for ids in others.chunks(at_once) {
        let group = |id: &String| OffsetFetchRequestGroup {
            group_id: id.clone(),
            topics: None,
            ..Default::default()
        };
        let mut request = OffsetFetchRequest { require_stable, ..OffsetFetchRequest::default() };
        if version >= BATCHED_SINCE {
            request.groups = ids.iter().map(group).collect();
        } else {
            (request.group_id, request.topics) = (ids[0].clone(), None);
        }
        pending.push((&ids[0], connection.begin_in(&request, version).await?));
    }
    for (first, pending) in pending {
        found.take_offsets(version, first, pending.answer().await?);
    }
    for ids in shares.chunks(GROUPS_AT_ONCE_MAX) {
        read_share_groups(source, connection, ids, found).await?;
    }
    Ok(())
}

async fn read_share_groups(
    source: &Source,
    connection: &Connection,
    ids: &[String],
    found: &mut Found,
) -> Result<(), ClientError> {
    let group = |id: &String| DescribeShareGroupOffsetsRequestGroup {
        group_id: id.clone(),
        topics: None,
        ..Default::default()
    };
    let request = DescribeShareGroupOffsetsRequest { groups: ids.iter().map(group).collect() };
    let mut answer = connection.send(&request).await?;
    let topics = answer.groups.iter().flat_map(|group| &group.topics);
    let drained = topics.filter(|topic| topic.partitions.iter().any(|it| it.lag == 0));
    let drained = Vec::from_iter(SortedSet::from_iter(drained.map(|topic| topic.topic_name.clone())));
    let mut ends = TopicEnds::new();
    // The ends have to be older than the lags. Without ends the start offsets count, which skip no record either.
    if !drained.is_empty()
        && let Ok(known) = source.ends(&drained).await
    {
        ends = known;
        answer = connection.send(&request).await?;
    }
    for group in answer.groups {
        let mut offsets = Vec::new();
        for topic in group.topics {
            let name = &topic.topic_name;
            let ends = ends.get(name).and_then(|ends| ends.as_ref().ok());
            for it in &topic.partitions {
                offsets.push((name.clone(), it.partition_index, share_start(it, ends), None, it.error_code));
            }
        }
        found.take(
            SourceGroup { id: group.group_id, is_share: true, ..SourceGroup::default() },
            group.error_code,
            offsets,
        );
    }
    Ok(())
}

/// Where a share group goes on. Kafka's start offset trails the group by its last acknowledgement, while its lag is exact. So a group
/// without lag goes on at an end that the partition had before.
fn share_start(described: &DescribeShareGroupOffsetsResponsePartition, ends: Option<&SourceEnds>) -> i64 {
    let index = usize::try_from(described.partition_index).ok();
    match ends.zip(index).and_then(|(ends, index)| ends.partitions.get(index)) {
        Some(end) if described.lag == 0 && described.start_offset >= 0 => {
            described.start_offset.max(end.stable.0)
        }
        _ => described.start_offset,
    }
}

impl Found {
    /// Takes an answer. Before [`BATCHED_SINCE`] it is for the group `first`.
    fn take_offsets(&mut self, version: i16, first: &str, answer: OffsetFetchResponse) {
        if version < BATCHED_SINCE {
            let mut offsets = Vec::new();
            for topic in answer.topics {
                for it in topic.partitions {
                    offsets.push((
                        topic.name.clone(),
                        it.partition_index,
                        it.committed_offset,
                        it.metadata,
                        it.error_code,
                    ));
                }
            }
            return self.take(
                SourceGroup { id: first.to_owned(), ..SourceGroup::default() },
                answer.error_code,
                offsets,
            );
        }
        for group in answer.groups {
            let mut offsets = Vec::new();
            for topic in group.topics {
                for it in topic.partitions {
                    offsets.push((
                        topic.name.clone(),
                        it.partition_index,
                        it.committed_offset,
                        it.metadata,
                        it.error_code,
                    ));
                }
            }
            self.take(
                SourceGroup { id: group.group_id, ..SourceGroup::default() },
                group.error_code,
                offsets,
            );
        }
    }

    fn take(&mut self, mut group: SourceGroup, mut error: ErrorCode, offsets: Vec<Answered>) {
        for (topic, partition, offset, metadata, code) in offsets {
            match code {
                ErrorCode::None if offset >= 0 => {
                    let (partition, metadata) = (PartitionIndex(partition), metadata.unwrap_or_default());
                    group.offsets.push(SourceOffset { topic, partition, offset: Offset(offset), metadata });
                }
                ErrorCode::UnstableOffsetCommit => group.unstable_topics.push(topic),
                // No offset, or one of a topic that the mirror does not copy.
                ErrorCode::None
                | ErrorCode::TopicAuthorizationFailed
                | ErrorCode::UnknownTopicOrPartition => {}
                code => error = code,
            }
        }
        match error {
            ErrorCode::None => self.groups.push(group),
            // It was deleted a moment ago.
            ErrorCode::GroupIdNotFound => {}
            ErrorCode::GroupAuthorizationFailed => self.failures.push(format!(
                "The mirror's user lacks the right describe on the group {} at the source; --groups can leave it out.",
                group.id
            )),
            code => self.failures.push(format!("The offsets of the group {} cannot be read: {code}.", group.id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::{LeaderEpoch, TopicId};
    use highwater_mirror::promotion::SourceEnd;

    #[test]
    fn only_a_share_group_without_lag_goes_on_at_the_end() {
        let end = SourceEnd { leader_epoch: LeaderEpoch(0), end: Offset(120), stable: Offset(110) };
        let ends = SourceEnds { id: TopicId::ZERO, partitions: vec![end] };
        for (start_offset, lag, expected) in
            [(100, 0, 110), (115, 0, 115), (100, 1, 100), (100, -1, 100), (-1, 0, -1)]
        {
            let described =
                DescribeShareGroupOffsetsResponsePartition { start_offset, lag, ..Default::default() };
            assert_eq!(share_start(&described, Some(&ends)), expected);
            assert_eq!(share_start(&described, None), start_offset);
        }
    }
}
