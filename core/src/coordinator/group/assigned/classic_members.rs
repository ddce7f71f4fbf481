//! Serves the classic members of a consumer group. Such a group has no leader, and its members do not wait for
//! each other. Each JoinGroup performs one reconciliation step towards the member's target assignment,
//! SyncGroup returns the resulting assignment, and Heartbeat returns `REBALANCE_IN_PROGRESS` when another step
//! is possible, so that the member rejoins.

use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, ConsumerProtocolTopicPartition,
    HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, MemberIdentity,
    SyncGroupRequest, SyncGroupResponse,
};
use highwater_protocol::{ErrorCode, Message, Reader};

use super::super::classic::{
    CONSUMER_PROTOCOL_TYPE, MEMBER_ID_REQUIRED_VERSION, leaving_cause, new_member_id,
};
use super::super::{GroupPlanner, JoinContext};
use super::membership::JOIN_EPOCH;
use super::records::{AssignedGroupKind, MemberProfile, PartitionOrTask};
use super::{AssignedGroup, AssignedMember, UnitSet};
use crate::metadata::MetadataImage;
use crate::{guard, planted};

/// Decodes a subscription or assignment of the classic consumer protocol, or returns `None` if it is malformed.
/// Later versions only append fields, so an unknown version is decoded as the newest supported one.
pub(super) fn decode_embedded<M: Message>(bytes: &Bytes) -> Option<M> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16().ok().filter(|version| *version >= 0)?;
    // Some clients declare a version whose fields they do not write, so fall back to older versions.
    (0..=version.min(M::VERSIONS.max))
        .rev()
        .find_map(|version| M::decode(&mut Reader::new(&bytes.slice(2..)), version).ok())
}

/// Converts partitions that are listed by topic name into a set that identifies them by topic id. Skips topics
/// that do not exist in `image`.
pub(super) fn resolve_partitions(
    image: &MetadataImage,
    topics: &[ConsumerProtocolTopicPartition],
) -> UnitSet {
    let known = topics.iter().filter_map(|entry| Some((image.topic(&entry.topic)?.id, &entry.partitions)));
    known
        .flat_map(|(id, partitions)| {
            partitions.iter().map(move |index| PartitionOrTask::from_topic_id(id.0, *index))
        })
        .collect()
}

pub(super) fn classic_profile(
    subscription: &ConsumerProtocolSubscription,
    protocols: &[JoinGroupRequestProtocol],
) -> MemberProfile {
    MemberProfile {
        topics: subscription.topics.iter().cloned().collect(),
        rack: subscription.rack_id.clone().filter(|rack| !rack.is_empty()),
        protocols: Some(
            protocols.iter().map(|protocol| (protocol.name.clone(), protocol.metadata.to_vec())).collect(),
        ),
        ..MemberProfile::default()
    }
}

impl AssignedGroup {
    /// Returns whether every classic member supports `protocol`. A downgrade to a classic group needs such a
    /// common protocol.
    pub(super) fn is_supported_by_classic_members(&self, protocol: &str) -> bool {
        let mut member_protocols =
            self.members.values().filter_map(|member| member.profile.protocols.as_ref());
        member_protocols.all(|member_protocols| member_protocols.iter().any(|(name, _)| name == protocol))
    }

    pub(super) fn encode_classic_assignment<'a>(
        &self,
        image: &MetadataImage,
        units: impl IntoIterator<Item = &'a PartitionOrTask>,
    ) -> Bytes {
        let topics = self.to_topic_partitions(image, units).into_iter().map(|topic| {
            ConsumerProtocolTopicPartition { topic: topic.topic_name, partitions: topic.partitions }
        });
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: topics.collect(),
            user_data: Some(Bytes::new()),
        };
        assignment.to_versioned_bytes(0).expect("topic names fit into a protocol string")
    }

    fn validate_classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<&AssignedMember, ErrorCode> {
        let member = self.validate_member(member_id, instance_id).map_err(|(code, _)| code)?;
        if !member.is_classic() {
            return Err(ErrorCode::UnknownMemberId);
        }
        guard!(GroupGeneration, generation == member.current.epoch)
            .then_some(member)
            .ok_or(ErrorCode::IllegalGeneration)
    }
}

impl GroupPlanner<'_> {
    /// Adds or updates the sender of a classic JoinGroup request in a consumer group, moves it one step towards
    /// its target assignment, and returns the response without waiting for other members. The response's
    /// generation is the member's epoch.
    ///
    /// From version 4, a dynamic member without an id first receives `MEMBER_ID_REQUIRED` and is not added. An
    /// incompatible classic member fails with `INCONSISTENT_GROUP_PROTOCOL`. The join also fails if the member
    /// was removed or fenced, or if the group is full.
    pub(in super::super) fn join_assigned(
        &mut self,
        group: &mut AssignedGroup,
        context: &JoinContext,
        request: &JoinGroupRequest,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        let Some(environment) = &context.environment else {
            return Err(ErrorCode::InconsistentGroupProtocol);
        };
        let allows_mixed_protocols = environment.config.can_upgrade || environment.config.can_downgrade;
        let is_compatible = allows_mixed_protocols
            && group.header.kind == AssignedGroupKind::Consumer
            && request.protocol_type == CONSUMER_PROTOCOL_TYPE;
        let protocol = request
            .protocols
            .iter()
            .find(|protocol| is_compatible && group.is_supported_by_classic_members(&protocol.name));
        let decoded = protocol.and_then(|offered| {
            Some((&offered.name, decode_embedded::<ConsumerProtocolSubscription>(&offered.metadata)?))
        });
        let (protocol, subscription) = decoded.ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let (mut member_id, instance_id) = (request.member_id.clone(), request.group_instance_id.clone());
        if member_id.is_empty() {
            member_id = new_member_id(context, request);
            if instance_id.is_none() && context.api_version >= MEMBER_ID_REQUIRED_VERSION {
                return Ok(JoinGroupResponse {
                    error_code: ErrorCode::MemberIdRequired,
                    member_id,
                    ..Default::default()
                });
            }
        } else if instance_id.is_some()
            || !subscription.owned_partitions.is_empty()
            || member_id.len() > super::super::records::STRING_BYTES_MAX
        {
            // A member that was removed must learn that it has lost its partitions (GC-03).
            group.validate_member(&member_id, instance_id.as_deref()).map_err(|(code, _)| code)?;
        }
        let profile = MemberProfile {
            instance_id,
            client_id: context.client_id.clone(),
            client_host: context.client_host.clone(),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            ..classic_profile(&subscription, &request.protocols)
        };
        group.update_environment(environment);
        self.upsert_member(group, &member_id, profile).map_err(|(code, _)| code)?;
        // Skip the assignment interval, because each additional rebalance pauses a classic member.
        group.target.clear_delay();
        // A cooperative member continues to consume while it joins (KIP-429). An eager member has already
        // revoked all partitions, and lists none.
        let owned = planted!(CooperativeMemberOwns, &[][..], &subscription.owned_partitions[..]);
        self.reconcile(group, &member_id, JOIN_EPOCH, Some(&resolve_partitions(&environment.image, owned)));
        Ok(JoinGroupResponse {
            generation_id: group.members[&member_id].current.epoch,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_owned()),
            protocol_name: Some(protocol.clone()),
            member_id,
            ..Default::default()
        })
    }

    /// Validates a classic SyncGroup request to a consumer group, renews the member's session, and returns its
    /// current assignment. After a failover, fails with `REBALANCE_IN_PROGRESS` until a request has supplied
    /// the cluster metadata and settings.
    pub(in super::super) fn sync_assigned(
        &mut self,
        group: &AssignedGroup,
        request: SyncGroupRequest,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let member = group.validate_classic_member(
            &request.member_id,
            request.group_instance_id.as_deref(),
            request.generation_id,
        )?;
        // After a failover the coordinator lacks the topic names until the next JoinGroup supplies the
        // metadata.
        group.environment.as_ref().ok_or(ErrorCode::RebalanceInProgress)?;
        self.renew_session(group, &request.member_id);
        Ok(SyncGroupResponse {
            protocol_type: request.protocol_type,
            protocol_name: request.protocol_name,
            assignment: group.encode_classic_assignment(&group.last_image(), member.current.assigned.keys()),
            ..Default::default()
        })
    }

    /// Validates a classic Heartbeat request to a consumer group, renews the member's session, and updates the
    /// group's target assignment if necessary. If the member must rejoin, starts its rebalance timeout and
    /// returns `REBALANCE_IN_PROGRESS`.
    pub(in super::super) fn heartbeat_assigned(
        &mut self,
        group: &mut AssignedGroup,
        image: Arc<MetadataImage>,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        let member_id = &request.member_id;
        group.validate_classic_member(
            member_id,
            request.group_instance_id.as_deref(),
            request.generation_id,
        )?;
        self.renew_session(group, member_id);
        group.update_image(image);
        self.refresh_target(group);
        let is_metadata_missing =
            group.environment.is_none() && group.members.values().all(AssignedMember::is_classic);
        let must_join =
            is_metadata_missing || group.next_assignment(member_id, Some(&UnitSet::new())).is_some();
        self.set_member_awaited(group, member_id, must_join);
        if must_join { Err(ErrorCode::RebalanceInProgress) } else { Ok(()) }
    }

    /// Removes one member that a LeaveGroup request names from a consumer or streams group. Administrators use
    /// this request for members of any protocol, and may identify a static member by its instance id alone.
    pub(in super::super) fn leave_assigned(
        &mut self,
        group: &mut AssignedGroup,
        identity: &MemberIdentity,
    ) -> Result<(), ErrorCode> {
        let instance_id = identity.group_instance_id.as_deref();
        let holder =
            instance_id.and_then(|id| group.instances.get(id)).filter(|_| identity.member_id.is_empty());
        let member_id = holder.unwrap_or(&identity.member_id).clone();
        let member = group.validate_member(&member_id, instance_id).map_err(|(code, _)| code)?;
        let cause = leaving_cause(identity.reason.as_deref(), Some(member.profile.rebalance_timeout_ms));
        self.remove_assigned_member(group, &member_id, &cause);
        Ok(())
    }
}
