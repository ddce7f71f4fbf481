//! Reads the committed offsets of the consumer groups and share groups in a mirror's source cluster.

use super::{SourceClient, TopicEnds};
use futures_util::future::join_all;
use highwater_client::{ClientError, Connection};
use highwater_core::coordinator::internal_topics::OFFSETS;
use highwater_core::ids::{BrokerId, Offset, PartitionIndex};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::offsets::{SourceGroup, SourceOffset};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::promotion::SourceEnds;
use highwater_mirror::selection::MirrorSelection;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponsePartition, ListGroupsRequest, OffsetFetchRequest,
    OffsetFetchRequestGroup, OffsetFetchResponse,
};

/// The first version of OffsetFetch that accepts several groups in one request (KIP-709).
const BATCHED_VERSION_MIN: i16 = 8;
/// The last version of OffsetFetch that identifies topics by name.
const BY_NAME_VERSION_MAX: i16 = 9;
const GROUPS_PER_REQUEST_MAX: usize = 100;

/// The groups of a mirror's source cluster, with their offsets.
#[derive(Clone, Debug, Default)]
pub struct SourceGroups {
    /// The source's groups that the mirror selects and whose offsets were read, sorted by group id.
    pub groups: Vec<SourceGroup>,
    /// Messages for the operator about the source's groups that could not be read or that the mirror's options
    /// exclude.
    pub findings: Vec<MirrorFinding>,
}

impl SourceGroups {
    pub(crate) fn has_unselected_groups(&self) -> bool {
        self.findings.iter().any(|finding| finding.verdict == FindingVerdict::Excluded)
    }
}

/// The groups and errors collected from the responses of one or more source brokers.
#[derive(Default)]
struct GroupReadResults {
    groups: Vec<SourceGroup>,
    /// The id and error code of each group whose offsets could not be read.
    rejected: Vec<(String, ErrorCode)>,
    excluded: Vec<String>,
    /// The reasons why the list of groups may be incomplete.
    failures: Vec<MirrorFinding>,
}

/// One partition's entry in an offset response: topic, partition, offset, metadata and error code.
type OffsetEntry = (String, i32, i64, Option<String>, ErrorCode);

impl SourceClient {
    /// Reads the offsets of the source's groups that `selection` includes. With `require_stable`, an offset
    /// that an open transaction may replace is omitted, and its topic is listed in the group's
    /// `unstable_topics`.
    ///
    /// ListGroups can omit a group for many reasons, and only the coordinator can confirm that a group was
    /// deleted. So each selected group in `known_groups` (its id, and whether it is a share group) that no
    /// broker lists is requested by id. That step is skipped if a broker failed or a partition of the offsets
    /// topic has no leader; the result's `findings` then report the problem.
    pub async fn groups(
        &self,
        selection: &MirrorSelection,
        known_groups: &[(String, bool)],
        require_stable: bool,
    ) -> Result<SourceGroups, SourceError> {
        let is_selected = |id: &str| selection.is_group_selected(id);
        Ok(self.filtered_groups(&is_selected, known_groups, require_stable).await?.into_groups())
    }

    /// Like [`Self::groups`], for the consumer groups that an operator has named. They have no offsets if the source
    /// reports that its offsets topic does not exist, and every broker confirms that it has no groups.
    ///
    /// Periodic rounds must not conclude this: they would remove the copied offsets if the source lost that topic.
    pub(crate) async fn named_groups(
        &self,
        selection: &MirrorSelection,
        ids: &[String],
    ) -> Result<SourceGroups, SourceError> {
        let metadata = self.metadata(Some(&[OFFSETS.name.to_owned()]), false).await?;
        if metadata.topics.iter().any(|topic| topic.error_code == ErrorCode::UnknownTopicOrPartition) {
            let mut listed = self.groups(selection, &[], false).await?;
            if listed.groups.is_empty() && listed.findings.is_empty() {
                let selected = SortedSet::from_iter(ids.iter().filter(|id| selection.is_group_selected(id)));
                listed.groups.extend(
                    selected.into_iter().map(|id| SourceGroup { id: id.clone(), ..SourceGroup::default() }),
                );
                return Ok(listed);
            }
        }
        let named = Vec::from_iter(ids.iter().map(|id| (id.clone(), false)));
        self.groups(selection, &named, false).await
    }

    /// Reads the offsets of the source's groups that `selection` neither includes nor excludes explicitly. Also returns
    /// the ids of those that the mirror's user may not describe. `known_groups` is as in [`Self::groups`].
    pub(crate) async fn unmatched_groups(
        &self,
        selection: &MirrorSelection,
        known_groups: &[(String, bool)],
    ) -> Result<(SourceGroups, Vec<String>), SourceError> {
        let mut all =
            self.filtered_groups(&|id: &str| selection.is_group_unmatched(id), known_groups, false).await?;
        let denied = all.rejected.extract_if(.., |(_, code)| *code == ErrorCode::GroupAuthorizationFailed);
        let denied = Vec::from_iter(denied.map(|(id, _)| id));
        all.excluded.clear();
        Ok((all.into_groups(), denied))
    }

    async fn filtered_groups(
        &self,
        is_selected: &(impl Fn(&str) -> bool + Sync),
        known_groups: &[(String, bool)],
        require_stable: bool,
    ) -> Result<GroupReadResults, SourceError> {
        let metadata = self.metadata(Some(&[OFFSETS.name.to_owned()]), false).await?;
        let brokers = Vec::from_iter(metadata.brokers.iter().map(|broker| BrokerId(broker.node_id)));
        let mut findings = Vec::new();
        // If a partition of the offsets topic has no leader, no broker lists its groups, and no broker reports
        // an error.
        if metadata.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.leader_id < 0)
        {
            findings.push(MirrorFinding::new(
                FindingVerdict::Unknown,
                "Some groups have no coordinator at the source.",
            ));
        }
        let mut all = GroupReadResults::default();
        let list = |broker: &BrokerId| self.read_listed_groups(*broker, is_selected, require_stable);
        for (broker, result) in brokers.iter().zip(join_all(brokers.iter().map(list)).await) {
            match result {
                Ok(result) => all.append(result),
                Err(error) => {
                    let message = format!(
                        "Some groups cannot be read: {}.",
                        self.describe_broker_error(*broker, &error)
                    );
                    findings.push(MirrorFinding::new(FindingVerdict::Unknown, message));
                }
            }
        }
        let reported = SortedSet::from_iter(
            all.groups.iter().map(|it| &it.id).chain(all.rejected.iter().map(|(id, _)| id)),
        );
        let unlisted = Vec::from_iter(
            known_groups.iter().filter(|(id, _)| is_selected(id) && !reported.contains(id)).cloned(),
        );
        if findings.is_empty() && !unlisted.is_empty() {
            all.append(self.read_unlisted_groups(&brokers, &unlisted, require_stable).await);
        }
        all.groups.sort_by(|a, b| a.id.cmp(&b.id));
        all.groups.dedup_by(|a, b| a.id == b.id);
        Ok(GroupReadResults { failures: findings, ..all })
    }

    async fn read_listed_groups(
        &self,
        broker: BrokerId,
        is_selected: &(impl Fn(&str) -> bool + Sync),
        require_stable: bool,
    ) -> Result<GroupReadResults, ClientError> {
        let connection = self.cluster.broker(broker).await?;
        let listed = connection.send(&ListGroupsRequest::default()).await?;
        if listed.error_code.is_error() {
            return Err(ClientError::kafka(listed.error_code));
        }
        let (selected, excluded): (Vec<_>, Vec<_>) =
            listed.groups.into_iter().partition(|group| is_selected(&group.group_id));
        let groups = Vec::from_iter(
            selected.iter().map(|it| (it.group_id.clone(), it.group_type.eq_ignore_ascii_case("share"))),
        );
        let mut results = read_groups(self, &connection, &groups, require_stable).await?;
        let is_idle = |state: &str| ["", "Empty", "Dead"].iter().any(|idle| idle.eq_ignore_ascii_case(state));
        let active = SortedSet::from_iter(
            selected.iter().filter(|it| !is_idle(&it.group_state)).map(|it| &it.group_id),
        );
        results.groups.iter_mut().for_each(|group| group.has_members = active.contains(&group.id));
        results.excluded = excluded.into_iter().map(|group| group.group_id).collect();
        Ok(results)
    }

    /// Reads the offsets of `groups` (each an id, and whether it is a share group), which ListGroups omitted.
    /// Queries every broker; all except a group's coordinator respond with `NOT_COORDINATOR`. A group for which
    /// no coordinator responds is recorded as rejected with `COORDINATOR_NOT_AVAILABLE`.
    async fn read_unlisted_groups(
        &self,
        brokers: &[BrokerId],
        groups: &[(String, bool)],
        require_stable: bool,
    ) -> GroupReadResults {
        let query_broker = |broker: &BrokerId| {
            let broker = *broker;
            async move { read_groups(self, &self.cluster.broker(broker).await?, groups, require_stable).await }
        };
        let mut all = GroupReadResults::default();
        join_all(brokers.iter().map(query_broker))
            .await
            .into_iter()
            .flatten()
            .for_each(|results| all.append(results));
        all.rejected.retain(|(_, code)| *code != ErrorCode::NotCoordinator);
        let reported = SortedSet::from_iter(
            all.groups.iter().map(|it| &it.id).chain(all.rejected.iter().map(|(id, _)| id)),
        );
        let unreported =
            Vec::from_iter(groups.iter().map(|(id, _)| id.clone()).filter(|id| !reported.contains(id)));
        all.rejected.extend(unreported.into_iter().map(|id| (id, ErrorCode::CoordinatorNotAvailable)));
        all
    }
}

/// Reads the offsets of `groups` (each an id, and whether it is a share group) from one broker.
async fn read_groups(
    source: &SourceClient,
    connection: &Connection,
    groups: &[(String, bool)],
    require_stable: bool,
) -> Result<GroupReadResults, ClientError> {
    let ids = |select_share| {
        Vec::from_iter(
            groups.iter().filter(|(_, is_share)| *is_share == select_share).map(|(id, _)| id.clone()),
        )
    };
    let (share_ids, non_share_ids) = (ids(true), ids(false));
    let version = connection.version::<OffsetFetchRequest>()?.min(BY_NAME_VERSION_MAX);
    let groups_per_request = if version >= BATCHED_VERSION_MIN { GROUPS_PER_REQUEST_MAX } else { 1 };
    let (mut pending, mut results) = (Vec::new(), GroupReadResults::default());
    for ids in non_share_ids.chunks(groups_per_request) {
        let group = |id: &String| OffsetFetchRequestGroup {
            group_id: id.clone(),
            topics: None,
            ..Default::default()
        };
        let mut request = OffsetFetchRequest { require_stable, ..OffsetFetchRequest::default() };
        if version >= BATCHED_VERSION_MIN {
            request.groups = ids.iter().map(group).collect();
        } else {
            (request.group_id, request.topics) = (ids[0].clone(), None);
        }
        pending.push((&ids[0], connection.begin_in(&request, version).await?));
    }
    for (first_group_id, pending) in pending {
        results.add_response(version, first_group_id, pending.answer().await?);
    }
    for ids in share_ids.chunks(GROUPS_PER_REQUEST_MAX) {
        read_share_groups(source, connection, ids, &mut results).await?;
    }
    Ok(results)
}

async fn read_share_groups(
    source: &SourceClient,
    connection: &Connection,
    ids: &[String],
    results: &mut GroupReadResults,
) -> Result<(), ClientError> {
    let group = |id: &String| DescribeShareGroupOffsetsRequestGroup {
        group_id: id.clone(),
        topics: None,
        ..Default::default()
    };
    let request = DescribeShareGroupOffsetsRequest { groups: ids.iter().map(group).collect() };
    let mut response = connection.send(&request).await?;
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    let topics = Vec::from_iter(SortedSet::from_iter(topics.map(|topic| topic.topic_name.clone())));
    let mut ends = TopicEnds::new();
    // The end offsets must be older than the lags, so describe the groups again after reading them. Without end
    // offsets the groups resume at their start offsets, which also skips no record.
    if !topics.is_empty()
        && let Ok(end_offsets) = source.end_offsets(&topics).await
    {
        ends = end_offsets;
        response = connection.send(&request).await?;
    }
    for group in response.groups {
        let (mut offsets, mut acknowledged_counts) = (Vec::new(), SortedMap::new());
        for topic in group.topics {
            let name = &topic.topic_name;
            let ends = ends.get(name).and_then(|ends| ends.as_ref().ok());
            for it in &topic.partitions {
                offsets.push((
                    name.clone(),
                    it.partition_index,
                    share_resume_offset(it, ends),
                    None,
                    it.error_code,
                ));
            }
            let counts = topic.partitions.iter().map(|it| share_acknowledged_count(it, ends));
            acknowledged_counts.insert(name.clone(), counts.fold(0, i64::saturating_add));
        }
        results.add_group(
            SourceGroup { id: group.group_id, is_share: true, acknowledged_counts, ..SourceGroup::default() },
            group.error_code,
            offsets,
        );
    }
    Ok(())
}

/// Returns the source offset from which a share group continues in a partition after it has moved to the
/// mirror's target. This is normally the group's start offset.
///
/// Kafka's start offset trails the group's last acknowledgement, whereas its lag is exact. So a group that has
/// a start offset and no lag resumes at the last stable offset in `ends`, if that is higher. `ends` must have
/// been read before the lag, or records appended in between would be skipped.
fn share_resume_offset(
    described: &DescribeShareGroupOffsetsResponsePartition,
    ends: Option<&SourceEnds>,
) -> i64 {
    let index = usize::try_from(described.partition_index).ok();
    match ends.zip(index).and_then(|(ends, index)| ends.partitions.get(index)) {
        Some(end) if described.lag == 0 && described.start_offset >= 0 => {
            described.start_offset.max(end.last_stable_offset.0)
        }
        _ => described.start_offset,
    }
}

/// Estimates how many records after its start offset a share group has already acknowledged in a source
/// partition. The estimate is the number of offsets from the start offset to the high watermark in `ends`,
/// minus the group's lag. An unknown (negative) lag subtracts nothing.
///
/// Returns 0 if the lag is exactly 0, the group has no start offset, or the high watermark is unknown.
fn share_acknowledged_count(
    described: &DescribeShareGroupOffsetsResponsePartition,
    ends: Option<&SourceEnds>,
) -> i64 {
    let index = usize::try_from(described.partition_index).ok();
    match ends.zip(index).and_then(|(ends, index)| ends.partitions.get(index)) {
        Some(end) if described.lag != 0 && described.start_offset >= 0 => {
            (end.high_watermark.0 - described.start_offset).saturating_sub(described.lag.max(0)).max(0)
        }
        _ => 0,
    }
}

impl GroupReadResults {
    fn append(&mut self, other: Self) {
        self.groups.extend(other.groups);
        self.rejected.extend(other.rejected);
        self.excluded.extend(other.excluded);
        self.failures.extend(other.failures);
    }

    fn into_groups(self) -> SourceGroups {
        let findings = self.findings();
        SourceGroups { groups: self.groups, findings: [self.failures, findings].concat() }
    }

    fn findings(&self) -> Vec<MirrorFinding> {
        let mut by_code: SortedMap<i16, (ErrorCode, SortedSet<&String>)> = SortedMap::new();
        for (id, code) in &self.rejected {
            by_code.entry(code.code()).or_insert_with(|| (*code, SortedSet::new())).1.insert(id);
        }
        let rejection_finding = |(code, ids): (ErrorCode, SortedSet<&String>)| {
            let ids = format_name_list(&Vec::from_iter(ids));
            let message = if code == ErrorCode::GroupAuthorizationFailed {
                format!(
                    "The mirror's user lacks the describe permission on the group {ids} at the source; --exclude-groups leaves a group out."
                )
            } else {
                format!(
                    "The offsets of the group {ids} cannot be read: {code}; --exclude-groups leaves a group out."
                )
            };
            MirrorFinding::new(FindingVerdict::Unknown, message)
        };
        let mut findings = Vec::from_iter(by_code.into_values().map(rejection_finding));
        if !self.excluded.is_empty() {
            let ids = format_name_list(&Vec::from_iter(SortedSet::from_iter(&self.excluded)));
            findings.push(MirrorFinding::new(
                FindingVerdict::Excluded,
                format!("--groups or --exclude-groups leaves these groups out: {ids}."),
            ));
        }
        findings
    }

    /// Adds the groups of an OffsetFetch response. Before [`BATCHED_VERSION_MIN`] the response has no group id
    /// and covers only `first_group_id`.
    fn add_response(&mut self, version: i16, first_group_id: &str, response: OffsetFetchResponse) {
        if version < BATCHED_VERSION_MIN {
            let mut offsets = Vec::new();
            for topic in response.topics {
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
            return self.add_group(
                SourceGroup { id: first_group_id.to_owned(), ..SourceGroup::default() },
                response.error_code,
                offsets,
            );
        }
        for group in response.groups {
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
            self.add_group(
                SourceGroup { id: group.group_id, ..SourceGroup::default() },
                group.error_code,
                offsets,
            );
        }
    }

    /// Adds a source group with its committed `offsets` to the results. `error` is the group's error code in
    /// the response. If the group or one of its partitions has an unexpected error, records the group as
    /// rejected instead. A deleted group and an unknown or unauthorized topic are not errors. A topic with
    /// pending transactional offsets is added to the group's `unstable_topics`.
    fn add_group(&mut self, mut group: SourceGroup, mut error: ErrorCode, offsets: Vec<OffsetEntry>) {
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
            code => self.rejected.push((group.id, code)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::{LeaderEpoch, TopicId};
    use highwater_mirror::promotion::SourceEnd;

    #[test]
    fn only_a_share_group_without_lag_resumes_at_the_end_offset() {
        let end = SourceEnd {
            leader_epoch: LeaderEpoch(0),
            high_watermark: Offset(120),
            last_stable_offset: Offset(110),
        };
        let ends = SourceEnds { id: TopicId::ZERO, partitions: vec![end] };
        for (start_offset, lag, expected, acknowledged) in
            [(100, 0, 110, 0), (115, 0, 115, 0), (100, 1, 100, 19), (100, -1, 100, 20), (-1, 0, -1, 0)]
        {
            let described =
                DescribeShareGroupOffsetsResponsePartition { start_offset, lag, ..Default::default() };
            assert_eq!(share_resume_offset(&described, Some(&ends)), expected);
            assert_eq!(share_acknowledged_count(&described, Some(&ends)), acknowledged);
            assert_eq!(share_resume_offset(&described, None), start_offset);
        }
    }
}
