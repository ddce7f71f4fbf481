//! Reads the committed offsets of the consumer groups and share groups in a mirror's source cluster.

use super::{Source, TopicEnds};
use futures_util::future::join_all;
use highwater_client::{ClientError, Connection};
use highwater_core::coordinator::internal_topics::OFFSETS;
use highwater_core::ids::{BrokerId, Offset, PartitionIndex};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{Finding, Verdict};
use highwater_mirror::offsets::{SourceGroup, SourceOffset};
use highwater_mirror::plan::listed;
use highwater_mirror::promotion::SourceEnds;
use highwater_mirror::selection::Selection;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponsePartition, ListGroupsRequest, OffsetFetchRequest,
    OffsetFetchRequestGroup, OffsetFetchResponse,
};

/// The first version of OffsetFetch that accepts several groups in one request (KIP-709).
const BATCHED_SINCE: i16 = 8;
/// The last version of OffsetFetch that identifies topics by name.
const BY_NAME_UNTIL: i16 = 9;
const GROUPS_AT_ONCE_MAX: usize = 100;

/// The groups of a mirror's source cluster, with their offsets.
#[derive(Clone, Debug, Default)]
pub struct SourceGroups {
    /// The selected groups whose offsets were read, sorted by group id.
    pub groups: Vec<SourceGroup>,
    /// Findings about the groups that could not be read or that the selection excludes.
    pub findings: Vec<Finding>,
}

/// The groups and errors collected from the responses of one or more source brokers.
#[derive(Default)]
struct Found {
    groups: Vec<SourceGroup>,
    /// The id and error code of each group whose offsets could not be read.
    refused: Vec<(String, ErrorCode)>,
    excluded: Vec<String>,
}

/// One partition's entry in an offset response: topic, partition, offset, metadata and error code.
type Answered = (String, i32, i64, Option<String>, ErrorCode);

impl Source {
    /// Reads the offsets of the selected groups. With `require_stable`, an offset that an open transaction may
    /// replace is omitted, and its topic is listed in the group's `unstable_topics`.
    ///
    /// ListGroups can omit a group for many reasons, and only the coordinator can confirm that a group was
    /// deleted. So each group in `known_groups` (its id, and whether it is a share group) that no broker lists
    /// is requested by id.
    pub async fn groups(
        &self,
        selection: &Selection,
        known: &[(String, bool)],
        are_stable: bool,
    ) -> Result<SourceGroups, SourceError> {
        let metadata = self.metadata(Some(&[OFFSETS.name.to_owned()]), false).await?;
        let brokers = Vec::from_iter(metadata.brokers.iter().map(|broker| BrokerId(broker.node_id)));
        let mut findings = Vec::new();
        // If a partition of the offsets topic has no leader, no broker lists its groups, and no broker reports
        // an error.
        if metadata.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.leader_id < 0)
        {
            findings.push(Finding::new(Verdict::Unknown, "Some groups have no coordinator at the source."));
        }
        let mut all = Found::default();
        let list = |broker: &BrokerId| self.listed_groups(*broker, selection, are_stable);
        for (broker, found) in brokers.iter().zip(join_all(brokers.iter().map(list)).await) {
            match found {
                Ok(found) => all.append(found),
                Err(error) => {
                    let sentence =
                        format!("Some groups cannot be read: {}.", self.explain_at(*broker, &error));
                    findings.push(Finding::new(Verdict::Unknown, sentence));
                }
            }
        }
        let told = SortedSet::from_iter(
            all.groups.iter().map(|it| &it.id).chain(all.refused.iter().map(|(id, _)| id)),
        );
        let unlisted = Vec::from_iter(
            known.iter().filter(|(id, _)| selection.has_group(id) && !told.contains(id)).cloned(),
        );
        if findings.is_empty() && !unlisted.is_empty() {
            all.append(self.unlisted_groups(&brokers, &unlisted, are_stable).await);
        }
        all.groups.sort_by(|a, b| a.id.cmp(&b.id));
        all.groups.dedup_by(|a, b| a.id == b.id);
        findings.extend(all.findings());
        Ok(SourceGroups { groups: all.groups, findings })
    }

    async fn listed_groups(
        &self,
        broker: BrokerId,
        selection: &Selection,
        are_stable: bool,
    ) -> Result<Found, ClientError> {
        let connection = self.cluster.broker(broker).await?;
        let listed = connection.send(&ListGroupsRequest::default()).await?;
        if listed.error_code.is_error() {
            return Err(ClientError::kafka(listed.error_code));
        }
        let (selected, excluded): (Vec<_>, Vec<_>) =
            listed.groups.into_iter().partition(|group| selection.has_group(&group.group_id));
        let kinds = Vec::from_iter(
            selected.iter().map(|it| (it.group_id.clone(), it.group_type.eq_ignore_ascii_case("share"))),
        );
        let mut found = read_groups(self, &connection, &kinds, are_stable).await?;
        let is_idle = |state: &str| ["", "Empty", "Dead"].iter().any(|idle| idle.eq_ignore_ascii_case(state));
        let active = SortedSet::from_iter(
            selected.iter().filter(|it| !is_idle(&it.group_state)).map(|it| &it.group_id),
        );
        found.groups.iter_mut().for_each(|group| group.has_members = active.contains(&group.id));
        found.excluded = excluded.into_iter().map(|group| group.group_id).collect();
        Ok(found)
    }

    /// Reads the offsets of groups that ListGroups omitted. Queries every broker; all except a group's
    /// coordinator respond with `NOT_COORDINATOR`.
    async fn unlisted_groups(
        &self,
        brokers: &[BrokerId],
        groups: &[(String, bool)],
        are_stable: bool,
    ) -> Found {
        let ask = |broker: &BrokerId| {
            let broker = *broker;
            async move { read_groups(self, &self.cluster.broker(broker).await?, groups, are_stable).await }
        };
        let mut all = Found::default();
        join_all(brokers.iter().map(ask)).await.into_iter().flatten().for_each(|found| all.append(found));
        all.refused.retain(|(_, code)| *code != ErrorCode::NotCoordinator);
        let told = SortedSet::from_iter(
            all.groups.iter().map(|it| &it.id).chain(all.refused.iter().map(|(id, _)| id)),
        );
        let untold = Vec::from_iter(groups.iter().map(|(id, _)| id.clone()).filter(|id| !told.contains(id)));
        all.refused.extend(untold.into_iter().map(|id| (id, ErrorCode::CoordinatorNotAvailable)));
        all
    }
}

/// Reads the offsets of `groups` (each an id, and whether it is a share group) from one broker.
async fn read_groups(
    source: &Source,
    connection: &Connection,
    groups: &[(String, bool)],
    require_stable: bool,
) -> Result<Found, ClientError> {
    let ids = |are_shares| {
        Vec::from_iter(
            groups.iter().filter(|(_, is_share)| *is_share == are_shares).map(|(id, _)| id.clone()),
        )
    };
    let (shares, others) = (ids(true), ids(false));
    let version = connection.version::<OffsetFetchRequest>()?.min(BY_NAME_UNTIL);
    let at_once = if version >= BATCHED_SINCE { GROUPS_AT_ONCE_MAX } else { 1 };
    let (mut pending, mut found) = (Vec::new(), Found::default());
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
        read_share_groups(source, connection, ids, &mut found).await?;
    }
    Ok(found)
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
    let topics = Vec::from_iter(SortedSet::from_iter(topics.map(|topic| topic.topic_name.clone())));
    let mut ends = TopicEnds::new();
    // The end offsets must be older than the lags, so describe the groups again after reading them. Without end
    // offsets the groups resume at their start offsets, which also skips no record.
    if !topics.is_empty()
        && let Ok(known) = source.ends(&topics).await
    {
        ends = known;
        answer = connection.send(&request).await?;
    }
    for group in answer.groups {
        let (mut offsets, mut acknowledged) = (Vec::new(), SortedMap::new());
        for topic in group.topics {
            let name = &topic.topic_name;
            let ends = ends.get(name).and_then(|ends| ends.as_ref().ok());
            for it in &topic.partitions {
                offsets.push((name.clone(), it.partition_index, share_start(it, ends), None, it.error_code));
            }
            let counts = topic.partitions.iter().map(|it| share_acknowledged(it, ends));
            acknowledged.insert(name.clone(), counts.fold(0, i64::saturating_add));
        }
        found.take(
            SourceGroup { id: group.group_id, is_share: true, acknowledged, ..SourceGroup::default() },
            group.error_code,
            offsets,
        );
    }
    Ok(())
}

/// Returns the offset at which a share group resumes in a partition. Kafka's start offset trails the group's
/// last acknowledgement, whereas its lag is exact. So a group without lag resumes at the last stable offset in
/// `ends`, which must have been read before the lag.
fn share_start(described: &DescribeShareGroupOffsetsResponsePartition, ends: Option<&SourceEnds>) -> i64 {
    let index = usize::try_from(described.partition_index).ok();
    match ends.zip(index).and_then(|(ends, index)| ends.partitions.get(index)) {
        Some(end) if described.lag == 0 && described.start_offset >= 0 => {
            described.start_offset.max(end.stable.0)
        }
        _ => described.start_offset,
    }
}

/// Returns how many offsets after [`share_resume_offset`] a share group may already have acknowledged: all
/// offsets up to the end that its lag does not count.
fn share_acknowledged(
    described: &DescribeShareGroupOffsetsResponsePartition,
    ends: Option<&SourceEnds>,
) -> i64 {
    let index = usize::try_from(described.partition_index).ok();
    match ends.zip(index).and_then(|(ends, index)| ends.partitions.get(index)) {
        Some(end) if described.lag != 0 && described.start_offset >= 0 => {
            (end.end.0 - described.start_offset).saturating_sub(described.lag.max(0)).max(0)
        }
        _ => 0,
    }
}

impl Found {
    fn append(&mut self, other: Self) {
        self.groups.extend(other.groups);
        self.refused.extend(other.refused);
        self.excluded.extend(other.excluded);
    }

    fn findings(&self) -> Vec<Finding> {
        let mut by_code: SortedMap<i16, (ErrorCode, SortedSet<&String>)> = SortedMap::new();
        for (id, code) in &self.refused {
            by_code.entry(code.code()).or_insert_with(|| (*code, SortedSet::new())).1.insert(id);
        }
        let refusal = |(code, ids): (ErrorCode, SortedSet<&String>)| {
            let ids = listed(&Vec::from_iter(ids));
            let sentence = if code == ErrorCode::GroupAuthorizationFailed {
                format!(
                    "The mirror's user lacks the describe permission on the group {ids} at the source; --exclude-groups leaves a group out."
                )
            } else {
                format!(
                    "The offsets of the group {ids} cannot be read: {code}; --exclude-groups leaves a group out."
                )
            };
            Finding::new(Verdict::Unknown, sentence)
        };
        let mut findings = Vec::from_iter(by_code.into_values().map(refusal));
        if !self.excluded.is_empty() {
            let ids = listed(&Vec::from_iter(SortedSet::from_iter(&self.excluded)));
            findings.push(Finding::new(
                Verdict::Excluded,
                format!("--groups or --exclude-groups leaves these groups out: {ids}."),
            ));
        }
        findings
    }

    /// Adds the groups of an OffsetFetch response. Before [`BATCHED_VERSION_MIN`] the response has no group id
    /// and covers only `first_group_id`.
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

    /// Adds `group` with its `offsets`, or records the group as rejected if it or one of its partitions has an
    /// unexpected error.
    fn take(&mut self, mut group: SourceGroup, mut error: ErrorCode, offsets: Vec<Answered>) {
        for (topic, partition, offset, metadata, code) in offsets {
            match code {
                ErrorCode::None if offset >= 0 => {
                    let (partition, metadata) = (PartitionIndex(partition), metadata.unwrap_or_default());
                    group.offsets.push(SourceOffset { topic, partition, offset: Offset(offset), metadata });
                }
                ErrorCode::UnstableOffsetCommit => group.unstable_topics.push(topic),
                // The partition has no committed offset, or belongs to a topic that the mirror does not copy.
                ErrorCode::None
                | ErrorCode::TopicAuthorizationFailed
                | ErrorCode::UnknownTopicOrPartition => {}
                code => error = code,
            }
        }
        match error {
            // A deleted group counts as a group without offsets.
            ErrorCode::None | ErrorCode::GroupIdNotFound => self.groups.push(group),
            code => self.refused.push((group.id, code)),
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
        for (start_offset, lag, expected, twice) in
            [(100, 0, 110, 0), (115, 0, 115, 0), (100, 1, 100, 19), (100, -1, 100, 20), (-1, 0, -1, 0)]
        {
            let described =
                DescribeShareGroupOffsetsResponsePartition { start_offset, lag, ..Default::default() };
            assert_eq!(share_start(&described, Some(&ends)), expected);
            assert_eq!(share_acknowledged(&described, Some(&ends)), twice);
            assert_eq!(share_start(&described, None), start_offset);
        }
    }
}
