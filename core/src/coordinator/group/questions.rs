//! What the group coordinator is asked, and what it answers. A question about several groups names those of one
//! partition only.

use std::sync::Arc;

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ConsumerGroupDescribeResponseDescribedGroup, ConsumerGroupHeartbeatRequest, DeleteGroupsResponse,
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedStreamsGroup, HeartbeatRequest,
    HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, OffsetFetchRequestGroup, OffsetFetchResponseGroup, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    StreamsGroupHeartbeatRequest, SyncGroupRequest, SyncGroupResponse,
};

use super::assigned::{ConsumerAnswer, HeartbeatContext, StreamsAnswer};
use super::share::ShareContext;
use super::{DeletedTopic, GroupCoordinator, HeldGroup, JoinContext, OffsetsCopied};
use crate::coordinator::Producer;
use crate::coordinator::question::questions;
use crate::ids::TopicId;
use crate::metadata::MetadataImage;
use crate::sorted::SortedMap;

/// Groups by their ids, or why each cannot be described.
pub type Described<G> = Vec<(String, Result<G, ErrorCode>)>;

questions! {
    GroupCoordinator: GroupRequest -> GroupReply;

    /// A member enters a rebalance.
    JoinGroup(context: JoinContext, request: JoinGroupRequest) -> JoinGroupResponse;
    /// A member wants its assignment; with the request's version.
    SyncGroup(version: i16, request: SyncGroupRequest) -> SyncGroupResponse;
    /// A classic member is alive. In a consumer group it has no leader that watches the topics, so the group needs the image.
    Heartbeat(image: Arc<MetadataImage>, request: HeartbeatRequest) -> HeartbeatResponse;
    /// Members go; with the request's version.
    LeaveGroup(version: i16, request: LeaveGroupRequest) -> LeaveGroupResponse;
    /// Offsets are written; with the request's version. Each topic has name and id.
    OffsetCommit(version: i16, request: OffsetCommitRequest) -> OffsetCommitResponse;
    /// One group's offsets are read. Each topic has name and id.
    OffsetFetch(request: OffsetFetchRequestGroup) -> OffsetFetchResponseGroup;
    /// As [`OffsetCommit`], in a transaction. Only the partition's cell asks this, after it has verified the transaction.
    TxnOffsetCommit(producer: Producer, version: i16, request: OffsetCommitRequest) -> OffsetCommitResponse;
    /// As [`OffsetFetch`], for a reader who waits for the offsets of open transactions (`require_stable`).
    StableOffsetFetch(request: OffsetFetchRequestGroup) -> OffsetFetchResponseGroup;
    /// Offsets are deleted.
    OffsetDelete(request: OffsetDeleteRequest) -> OffsetDeleteResponse;
    /// Groups are described; with the request's version. Groups log their topics by id, and the image has the names.
    DescribeGroups(version: i16, image: Arc<MetadataImage>, request: DescribeGroupsRequest) -> DescribeGroupsResponse;
    /// All groups are listed.
    ListGroups(request: ListGroupsRequest) -> ListGroupsResponse;
    /// Groups are deleted.
    DeleteGroups(group_ids: Vec<String>) -> DeleteGroupsResponse;
    /// The node learned that topics were deleted.
    TopicsDeleted(topics: Vec<DeletedTopic>) -> ();
    /// A member of a share group is alive, comes or goes.
    ShareHeartbeat(context: ShareContext, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse;
    /// Share groups are described.
    ShareGroupDescribe(request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse;
    /// Somebody wants to know or forget what a share group has read: how many members does it have?
    ShareMembers(group_id: String) -> Result<usize, ErrorCode>;
    /// As [`ShareMembers`], to set what the group has read: it is created if there is none.
    ShareCreate(group_id: String) -> Result<usize, ErrorCode>;
    /// A member of a consumer group is alive, comes or goes.
    ConsumerHeartbeat(context: HeartbeatContext, request: ConsumerGroupHeartbeatRequest) -> ConsumerAnswer;
    /// Consumer groups are described. The image has the names of their topics.
    ConsumerDescribe(image: Arc<MetadataImage>, group_ids: Vec<String>) -> Described<ConsumerGroupDescribeResponseDescribedGroup>;
    /// A member of a streams group is alive, comes or goes.
    StreamsHeartbeat(context: HeartbeatContext, request: Box<StreamsGroupHeartbeatRequest>) -> StreamsAnswer;
    /// Streams groups are described.
    StreamsDescribe(group_ids: Vec<String>) -> Described<DescribedStreamsGroup>;
    /// A test is about to skip this time. Members keep real time, so it must not count against them.
    Skip(time: std::time::Duration) -> ();
    /// A test ends a member's session. Was it a member?
    Expire(group_id: String, member_id: String) -> bool;
    /// A mirror brings the offsets that a group has at its source. Each topic has name and id.
    CopyOffsets(request: OffsetCommitRequest) -> Result<OffsetsCopied, ErrorCode>;
    /// As [`CopyOffsets`], on the operator's order: they also replace the offsets that the group has committed here.
    AttachOffsets(request: OffsetCommitRequest) -> Result<OffsetsCopied, ErrorCode>;
    /// A mirror asks what the groups have in its topics, by name and id. That keeps its copies from expiring.
    MirroredOffsets(topics: Arc<SortedMap<String, TopicId>>) -> Result<Vec<HeldGroup>, ErrorCode>;
}
