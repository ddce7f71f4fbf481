//! Builds the error form of each reply of the group coordinator, for rejected requests and failed appends.
//!
//! A temporary failure must reach a client as an error that it retries. The Java client and librdkafka retry
//! `NOT_COORDINATOR` and `COORDINATOR_NOT_AVAILABLE` for every group request, and `COORDINATOR_LOAD_IN_PROGRESS`
//! for most. This module replaces that last error for the others: Heartbeat, SyncGroup and early TxnOffsetCommit.

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DeletableGroupResult, DeleteGroupsResponse, DescribeGroupsResponse, DescribedGroup, HeartbeatResponse,
    JoinGroupResponse, LeaveGroupResponse, ListGroupsResponse, OffsetCommitResponse, OffsetDeleteResponse,
    OffsetFetchResponseGroup, ShareGroupDescribeResponse, SyncGroupResponse,
};

use super::assigned::{ConsumerHeartbeatReply, StreamsHeartbeatReply};
use super::offsets::commit_error_response;
use super::share;
use super::{GroupReply, GroupRequest};
use crate::ids::Token;

/// The first version of TxnOffsetCommit whose Java producers all retry `COORDINATOR_LOAD_IN_PROGRESS`
/// (KAFKA-7296).
const TXN_COMMIT_LOADING_VERSION: i16 = 2;

impl GroupReply {
    /// Converts this reply into one that reports `error_code` for the same request. Used when the request's
    /// records were not committed. Replies that cannot carry an error are returned unchanged.
    pub(super) fn into_error(self, error_code: ErrorCode) -> Self {
        match self {
            Self::JoinGroup(_) => Self::JoinGroup(JoinGroupResponse { error_code, ..Default::default() }),
            Self::SyncGroup(_) => sync_rejection(error_code),
            Self::Heartbeat(_) => Self::Heartbeat(HeartbeatResponse { error_code, ..Default::default() }),
            Self::LeaveGroup(_) => Self::LeaveGroup(LeaveGroupResponse { error_code, ..Default::default() }),
            Self::RestoreOffsets(_) => Self::RestoreOffsets(Err(error_code)),
            Self::CopyOffsets(_) => Self::CopyOffsets(Err(error_code)),
            Self::RewindOffsets(_) => Self::RewindOffsets(Err(error_code)),
            Self::AttachOffsets(_) => Self::AttachOffsets(Err(error_code)),
            Self::MirroredOffsets(_) => Self::MirroredOffsets(Err(error_code)),
            Self::OffsetCommit(response) => Self::OffsetCommit(fail_commit_response(response, error_code)),
            Self::TxnOffsetCommit(response) => {
                Self::TxnOffsetCommit(fail_commit_response(response, error_code))
            }
            Self::OffsetFetch(response) => Self::OffsetFetch(fetch_rejection(response.group_id, error_code)),
            Self::StableOffsetFetch(response) => {
                Self::StableOffsetFetch(fetch_rejection(response.group_id, error_code))
            }
            Self::OffsetDelete(_) => {
                Self::OffsetDelete(OffsetDeleteResponse { error_code, ..Default::default() })
            }
            Self::DescribeGroups(response) => {
                describe_rejection(response.groups.into_iter().map(|group| group.group_id), error_code)
            }
            Self::ListGroups(_) => Self::ListGroups(ListGroupsResponse { error_code, ..Default::default() }),
            Self::DeleteGroups(response) => {
                delete_rejection(response.results.into_iter().map(|result| result.group_id), error_code)
            }
            Self::TopicsDeleted(()) | Self::LogBounds(()) | Self::Skip(()) | Self::Expire(_) => self,
            Self::ShareHeartbeat(_) => share::heartbeat_error(error_code, None),
            Self::ShareGroupDescribe(response) => {
                describe_share_rejection(response.groups.into_iter().map(|group| group.group_id), error_code)
            }
            Self::ConsumerHeartbeat(_) => {
                Self::ConsumerHeartbeat(ConsumerHeartbeatReply::rejection(error_code, None))
            }
            Self::ConsumerDescribe(groups) => {
                Self::ConsumerDescribe(groups.into_iter().map(|(id, _)| (id, Err(error_code))).collect())
            }
            Self::StreamsHeartbeat(_) => {
                Self::StreamsHeartbeat(StreamsHeartbeatReply::rejection(error_code, None))
            }
            Self::StreamsDescribe(groups) => {
                Self::StreamsDescribe(groups.into_iter().map(|(id, _)| (id, Err(error_code))).collect())
            }
            Self::ShareMembers(_) => Self::ShareMembers(Err(error_code)),
            Self::ShareCreate(_) => Self::ShareCreate(Err(error_code)),
        }
    }
}

/// Builds the reply that rejects `request` with `error_code`, without executing the request. As in Kafka, a
/// classic Heartbeat succeeds instead while the coordinator is loading. Replies that cannot carry an error omit
/// it.
pub(super) fn rejection(request: GroupRequest, error_code: ErrorCode) -> GroupReply {
    let is_loading = error_code == ErrorCode::CoordinatorLoadInProgress;
    match request {
        GroupRequest::JoinGroup(_, request) => {
            let member_id = request.member_id;
            GroupReply::JoinGroup(JoinGroupResponse { error_code, member_id, ..Default::default() })
        }
        GroupRequest::SyncGroup(..) => sync_rejection(error_code),
        GroupRequest::Heartbeat(..) => {
            // Like Kafka, return no error while the coordinator is loading, so that the member continues to
            // consume.
            let error_code = if is_loading { ErrorCode::None } else { error_code };
            GroupReply::Heartbeat(HeartbeatResponse { error_code, ..Default::default() })
        }
        GroupRequest::LeaveGroup(..) => {
            GroupReply::LeaveGroup(LeaveGroupResponse::default()).into_error(error_code)
        }
        GroupRequest::RestoreOffsets(_) => GroupReply::RestoreOffsets(Err(error_code)),
        GroupRequest::CopyOffsets(_) => GroupReply::CopyOffsets(Err(error_code)),
        GroupRequest::RewindOffsets(_) => GroupReply::RewindOffsets(Err(error_code)),
        GroupRequest::AttachOffsets(_) => GroupReply::AttachOffsets(Err(error_code)),
        GroupRequest::MirroredOffsets(..) => GroupReply::MirroredOffsets(Err(error_code)),
        GroupRequest::OffsetCommit(_, request) => {
            GroupReply::OffsetCommit(commit_error_response(&request, error_code))
        }
        GroupRequest::TxnOffsetCommit(_, version, request) => {
            let is_unexpected = is_loading && version < TXN_COMMIT_LOADING_VERSION;
            let error_code = if is_unexpected { ErrorCode::CoordinatorNotAvailable } else { error_code };
            GroupReply::TxnOffsetCommit(commit_error_response(&request, error_code))
        }
        GroupRequest::OffsetFetch(request) => {
            GroupReply::OffsetFetch(fetch_rejection(request.group_id, error_code))
        }
        GroupRequest::StableOffsetFetch(request) => {
            GroupReply::StableOffsetFetch(fetch_rejection(request.group_id, error_code))
        }
        GroupRequest::OffsetDelete(_) => {
            GroupReply::OffsetDelete(OffsetDeleteResponse { error_code, ..Default::default() })
        }
        GroupRequest::DescribeGroups(_, _, request) => {
            describe_rejection(request.groups.into_iter(), error_code)
        }
        GroupRequest::ListGroups(_) => {
            GroupReply::ListGroups(ListGroupsResponse { error_code, ..Default::default() })
        }
        GroupRequest::DeleteGroups(group_ids) => delete_rejection(group_ids.into_iter(), error_code),
        GroupRequest::TopicsDeleted(_) => GroupReply::TopicsDeleted(()),
        GroupRequest::LogBounds(..) => GroupReply::LogBounds(()),
        GroupRequest::Skip(_) => GroupReply::Skip(()),
        GroupRequest::Expire(..) => GroupReply::Expire(false),
        GroupRequest::ShareHeartbeat(..) => share::heartbeat_error(error_code, None),
        GroupRequest::ShareGroupDescribe(request) => {
            describe_share_rejection(request.group_ids.into_iter(), error_code)
        }
        GroupRequest::ConsumerHeartbeat(..) => {
            GroupReply::ConsumerHeartbeat(ConsumerHeartbeatReply::rejection(error_code, None))
        }
        GroupRequest::ConsumerDescribe(_, ids) => {
            GroupReply::ConsumerDescribe(ids.into_iter().map(|id| (id, Err(error_code))).collect())
        }
        GroupRequest::StreamsHeartbeat(..) => {
            GroupReply::StreamsHeartbeat(StreamsHeartbeatReply::rejection(error_code, None))
        }
        GroupRequest::StreamsDescribe(ids) => {
            GroupReply::StreamsDescribe(ids.into_iter().map(|id| (id, Err(error_code))).collect())
        }
        GroupRequest::ShareMembers(_) => GroupReply::ShareMembers(Err(error_code)),
        GroupRequest::ShareCreate(_) => GroupReply::ShareCreate(Err(error_code)),
    }
}

/// Builds the error replies to a member's JoinGroup and SyncGroup requests that are still waiting for a
/// rebalance when the coordinator unloads the group. `join` and `sync` identify these requests, if there are
/// any.
pub(super) fn abandoned_replies(
    member_id: &str,
    join: Option<Token>,
    sync: Option<Token>,
    error: ErrorCode,
) -> impl Iterator<Item = (Token, GroupReply)> + use<> {
    let join_response = JoinGroupResponse {
        error_code: error,
        member_id: member_id.to_owned(),
        ..JoinGroupResponse::default()
    };
    let join = join.map(|token| (token, GroupReply::JoinGroup(join_response)));
    join.into_iter().chain(sync.map(|token| (token, sync_rejection(error))))
}

/// Builds the error reply to a SyncGroup request. `COORDINATOR_LOAD_IN_PROGRESS` would end a Java consumer. A
/// load discards the unfinished rebalance, so the member receives `REBALANCE_IN_PROGRESS` instead, and rejoins.
fn sync_rejection(error: ErrorCode) -> GroupReply {
    let is_loading = error == ErrorCode::CoordinatorLoadInProgress;
    let error_code = if is_loading { ErrorCode::RebalanceInProgress } else { error };
    GroupReply::SyncGroup(SyncGroupResponse { error_code, ..Default::default() })
}

fn fail_commit_response(mut response: OffsetCommitResponse, error_code: ErrorCode) -> OffsetCommitResponse {
    let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    partitions.for_each(|partition| partition.error_code = error_code);
    response
}

fn fetch_rejection(group_id: String, error_code: ErrorCode) -> OffsetFetchResponseGroup {
    OffsetFetchResponseGroup { group_id, error_code, ..Default::default() }
}

fn describe_rejection(groups: impl Iterator<Item = String>, error_code: ErrorCode) -> GroupReply {
    let described = groups.map(|group_id| DescribedGroup { group_id, error_code, ..Default::default() });
    GroupReply::DescribeGroups(DescribeGroupsResponse { groups: described.collect(), ..Default::default() })
}

fn describe_share_rejection(groups: impl Iterator<Item = String>, error_code: ErrorCode) -> GroupReply {
    let groups = groups.map(|group_id| share::describe_error(group_id, error_code)).collect();
    GroupReply::ShareGroupDescribe(ShareGroupDescribeResponse { groups, ..Default::default() })
}

fn delete_rejection(groups: impl Iterator<Item = String>, error_code: ErrorCode) -> GroupReply {
    let results = groups.map(|group_id| DeletableGroupResult { group_id, error_code });
    GroupReply::DeleteGroups(DeleteGroupsResponse { results: results.collect(), ..Default::default() })
}
