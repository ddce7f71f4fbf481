//! The requests that the group coordinator accepts, and their reply types. A request for several groups may
//! name only groups of one partition of `__consumer_offsets`.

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

use super::assigned::{ConsumerHeartbeatReply, HeartbeatContext, StreamsHeartbeatReply};
use super::share::ShareContext;
use super::{
    CopyOffsetsOutcome, DeletedTopic, GroupCoordinator, JoinContext, MirroredGroupStatus, ResumedLog,
};
use crate::coordinator::ProducerIdAndEpoch;
use crate::coordinator::request::coordinator_requests;
use crate::ids::{Offset, TopicId, TopicPartition};
use crate::metadata::MetadataImage;
use crate::sorted::SortedMap;

/// The result of describing several groups: each group id with its description, or with the error that
/// prevented it.
pub type GroupDescriptions<G> = Vec<(String, Result<G, ErrorCode>)>;

coordinator_requests! {
    GroupCoordinator: GroupRequest -> GroupReply;

    /// Joins a classic member to a group or to its rebalance.
    JoinGroup(context: JoinContext, request: JoinGroupRequest) -> JoinGroupResponse;
    /// Requests a classic member's assignment; the group leader also supplies all assignments. `version` is the
    /// API version.
    SyncGroup(version: i16, request: SyncGroupRequest) -> SyncGroupResponse;
    /// Renews the session of a member that uses the classic protocol. Such a member can also belong to a
    /// consumer group (KIP-848). In that case the coordinator uses the metadata `image` to detect changes to
    /// the subscribed topics.
    Heartbeat(image: Arc<MetadataImage>, request: HeartbeatRequest) -> HeartbeatResponse;
    /// Removes members from a group. `version` is the API version.
    LeaveGroup(version: i16, request: LeaveGroupRequest) -> LeaveGroupResponse;
    /// Commits offsets. `version` is the API version. The caller must set both the name and the id of each
    /// topic.
    OffsetCommit(version: i16, request: OffsetCommitRequest) -> OffsetCommitResponse;
    /// Reads the committed offsets of one group. The caller must set both the name and the id of each topic.
    OffsetFetch(request: OffsetFetchRequestGroup) -> OffsetFetchResponseGroup;
    /// Commits offsets within a transaction of `producer`. `version` is the API version. The broker passes this
    /// request to the coordinator only after it has verified the transaction.
    TxnOffsetCommit(producer: ProducerIdAndEpoch, version: i16, request: OffsetCommitRequest) -> OffsetCommitResponse;
    /// Like [`OffsetFetch`], but for a request with `require_stable`, whose client must not receive an offset
    /// that an open transaction may still replace.
    StableOffsetFetch(request: OffsetFetchRequestGroup) -> OffsetFetchResponseGroup;
    /// Deletes committed offsets of a group.
    OffsetDelete(request: OffsetDeleteRequest) -> OffsetDeleteResponse;
    /// Describes groups. `version` is the API version. Groups log their topics by id, so the metadata `image`
    /// supplies the topic names.
    DescribeGroups(version: i16, image: Arc<MetadataImage>, request: DescribeGroupsRequest) -> DescribeGroupsResponse;
    /// Lists the groups in the coordinator's partition of `__consumer_offsets`.
    ListGroups(request: ListGroupsRequest) -> ListGroupsResponse;
    /// Deletes groups with their committed offsets.
    DeleteGroups(group_ids: Vec<String>) -> DeleteGroupsResponse;
    /// Notifies the coordinator that topics were deleted, so that it deletes their committed offsets.
    TopicsDeleted(topics: Vec<DeletedTopic>) -> ();
    /// Lowers the committed offsets that refer to records which `logs` have lost in a power loss.
    RewindOffsets(logs: Vec<ResumedLog>) -> Result<(), ErrorCode>;
    /// The heartbeat with which a member joins a share group, renews its session, or leaves.
    ShareHeartbeat(context: ShareContext, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse;
    /// Describes share groups.
    ShareGroupDescribe(request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse;
    /// Returns the number of members of a share group, or `GROUP_ID_NOT_FOUND`. The broker sends this request
    /// before it reads or deletes the group's offsets.
    ShareMembers(group_id: String) -> Result<usize, ErrorCode>;
    /// Creates a share group if it does not exist, and returns its number of members. The broker sends this
    /// request before it sets the group's offsets.
    ShareCreate(group_id: String) -> Result<usize, ErrorCode>;
    /// The heartbeat with which a member joins a consumer group, renews its session, or leaves.
    ConsumerHeartbeat(context: HeartbeatContext, request: ConsumerGroupHeartbeatRequest) -> ConsumerHeartbeatReply;
    /// Describes consumer groups. The metadata `image` supplies the names of their topics.
    ConsumerDescribe(image: Arc<MetadataImage>, group_ids: Vec<String>) -> GroupDescriptions<ConsumerGroupDescribeResponseDescribedGroup>;
    /// The heartbeat with which a member joins a streams group, renews its session, or leaves.
    StreamsHeartbeat(context: HeartbeatContext, request: Box<StreamsGroupHeartbeatRequest>) -> StreamsHeartbeatReply;
    /// Describes streams groups.
    StreamsDescribe(group_ids: Vec<String>) -> GroupDescriptions<DescribedStreamsGroup>;
    /// Supplies the current start and end offsets of the logs whose leaders have replied, and starts a check for
    /// expired offsets that spares those with unread records. `image` tells which partitions exist.
    LogBounds(image: Arc<MetadataImage>, logs: Arc<SortedMap<TopicPartition, (Offset, Offset)>>) -> ();
    /// For tests: announces that the clock is about to jump forward by `time`. The coordinator postpones its
    /// session and rebalance timers by the same amount, so that the jump expires no member, and checks for
    /// expired offsets after the jump.
    Skip(time: std::time::Duration) -> ();
    /// For tests: expires a member's session immediately. The reply is `false` if the group has no such member.
    Expire(group_id: String, member_id: String) -> bool;
    /// Stores the committed offsets that a mirror, which replicates another cluster into this one, read from a
    /// group in that source cluster. The caller must set both the name and the id of each topic.
    CopyOffsets(request: OffsetCommitRequest) -> Result<CopyOffsetsOutcome, ErrorCode>;
    /// Stores committed offsets from a mirror's source cluster on an operator's command. Unlike with
    /// [`CopyOffsets`], they also replace the offsets that the group committed in this cluster.
    AttachOffsets(request: OffsetCommitRequest) -> Result<CopyOffsetsOutcome, ErrorCode>;
    /// Stores the offsets that a group had committed in a deleted copy as its own offsets in the new copy.
    RestoreOffsets(request: OffsetCommitRequest) -> Result<CopyOffsetsOutcome, ErrorCode>;
    /// Returns the status of each group that has committed offsets in `topics` or consumes them, and the id of
    /// each share group. `topics` holds the names and ids of the topics that a mirror copies from another
    /// cluster. The request also prevents the offsets copied from that cluster from expiring, and all offsets in
    /// the `copies`, which are those of the topics that are not writable yet. `waiting` lists, by group id, the copies in
    /// which a group waits for its saved offsets. Its subscription to those does not count as activity.
    MirroredOffsets(topics: Arc<SortedMap<String, TopicId>>, copies: Vec<String>, waiting: SortedMap<String, Vec<String>>) -> Result<Vec<MirroredGroupStatus>, ErrorCode>;
}
