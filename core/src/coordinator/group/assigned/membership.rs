//! Membership in consumer groups and streams groups: joining, validating heartbeats, leaving and timing out.
//! All protocols share this code.

use crate::time::from_millis;
use highwater_protocol::ErrorCode;

use super::super::audit::session_timer;
use super::super::history::format_timeout;
use super::super::records::STRING_BYTES_MAX;
use super::super::{GroupPlanner, GroupTimer};
use super::records::{CurrentAssignment, MemberProfile, RecordKey, TaskRole};
use super::{ApiError, AssignedGroup, AssignedMember, HeartbeatContext, UnitSet, invalid_request};
use crate::coordinator::{CoordinatorRecord, batch_bytes};
use crate::{guard, planted};

/// The member epoch that a heartbeat carries to join the group.
pub(super) const JOIN_EPOCH: i32 = 0;
/// The member epoch that a static member sends to leave the group temporarily. With epoch -1, any member leaves
/// permanently.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;
/// The maximum heartbeat interval for a member that has not reached its target assignment yet, or that waits
/// for the creation of a streams application's internal topics.
const RECONCILING_HEARTBEAT_INTERVAL_MS: i32 = 500;

/// The fields that ConsumerGroupHeartbeat and StreamsGroupHeartbeat requests have in common.
pub(super) struct MemberHeartbeat<'a> {
    pub(super) context: &'a HeartbeatContext,
    pub(super) group_id: &'a str,
    pub(super) member_id: &'a str,
    pub(super) epoch: i32,
    pub(super) instance_id: Option<&'a str>,
    pub(super) rack: Option<&'a str>,
    pub(super) rebalance_timeout_ms: i32,
}

impl MemberHeartbeat<'_> {
    pub(super) fn validate(&self) -> Result<(), ApiError> {
        let ids = [
            ("group", Some(self.group_id)),
            ("member", Some(self.member_id)),
            ("instance", self.instance_id),
            ("rack", self.rack),
        ];
        let is_invalid = |id: &str| id.trim().is_empty() || id.len() > STRING_BYTES_MAX;
        if let Some((id_kind, _)) = ids.iter().find(|(_, id)| id.is_some_and(is_invalid)) {
            return invalid_request(&format!("The id of the {id_kind} is empty or too long."));
        }
        match self.epoch {
            ..STATIC_LEAVE_EPOCH => invalid_request("There are no epochs below -2."),
            STATIC_LEAVE_EPOCH if self.instance_id.is_none() => {
                invalid_request("Epoch -2 needs an instance id.")
            }
            JOIN_EPOCH if self.rebalance_timeout_ms < 0 => {
                invalid_request("A member that joins needs a rebalance time-out.")
            }
            _ => Ok(()),
        }
    }

    /// Returns the member's stored identity, timeouts and subscription, updated with the fields that this
    /// heartbeat sets. A joining member starts from an empty profile, because it sends all fields.
    pub(super) fn merged_profile(&self, group: &AssignedGroup) -> MemberProfile {
        let existing = group.members.get(self.member_id).filter(|_| self.epoch != JOIN_EPOCH);
        let existing = existing.map(|member| member.profile.clone()).unwrap_or_default();
        MemberProfile {
            instance_id: self.instance_id.map(str::to_owned).or(existing.instance_id),
            rack: self.rack.map(str::to_owned).or(planted!(LeftOutStays, None, existing.rack)),
            client_id: self.context.client_id.clone(),
            client_host: self.context.client_host.clone(),
            session_timeout_ms: self.context.environment.config.session_timeout_ms,
            rebalance_timeout_ms: Some(self.rebalance_timeout_ms)
                .filter(|ms| *ms >= 0)
                .unwrap_or(existing.rebalance_timeout_ms),
            ..existing
        }
    }
}

pub(super) fn unknown_member(group_id: &str, member_id: &str) -> ApiError {
    (ErrorCode::UnknownMemberId, format!("Group {group_id} has no member {member_id}."))
}

impl AssignedGroup {
    /// Returns the member with `member_id`. Fails with `UNKNOWN_MEMBER_ID` if the member or `instance_id` is
    /// unknown, and with `FENCED_INSTANCE_ID` if another member owns `instance_id`.
    pub(super) fn validate_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&AssignedMember, ApiError> {
        if let Some(instance_id) = instance_id {
            let holder =
                self.instances.get(instance_id).ok_or_else(|| unknown_member(&self.id, member_id))?;
            if !guard!(GroupInstanceId, holder == member_id) {
                return Err((
                    ErrorCode::FencedInstanceId,
                    format!("Member {holder} has instance id {instance_id} now."),
                ));
            }
        }
        self.members.get(member_id).ok_or_else(|| unknown_member(&self.id, member_id))
    }

    /// Checks that a heartbeat comes from a member and carries its current epoch. `owned` holds the partitions
    /// or tasks that the heartbeat lists as the member's own, if it has such a list.
    ///
    /// After lost responses a member sends an older epoch. That epoch is accepted if it is not below the
    /// member's previous epoch, and `owned` is present and lists no active partition or task that the member
    /// has lost. Any other epoch fails with `FENCED_MEMBER_EPOCH`, as does every heartbeat of a static member
    /// that has left temporarily.
    fn check_epoch(&self, heartbeat: &MemberHeartbeat<'_>, owned: Option<&UnitSet>) -> Result<(), ApiError> {
        let current = &self.validate_member(heartbeat.member_id, heartbeat.instance_id)?.current;
        let owns_only_assigned = |owned: &UnitSet| {
            owned.iter().all(|unit| unit.role != TaskRole::Active || current.assigned_epoch(*unit).is_some())
        };
        let has_missed_response = (current.previous_epoch..current.epoch).contains(&heartbeat.epoch)
            && owned.is_some_and(owns_only_assigned);
        if guard!(
            MemberEpoch,
            !current.is_offline && (heartbeat.epoch == current.epoch || has_missed_response)
        ) {
            return Ok(());
        }
        let message = format!(
            "Epoch {} is not the member's epoch. It has lost its partitions, and may join again.",
            heartbeat.epoch
        );
        Err((ErrorCode::FencedMemberEpoch, message))
    }

    /// Returns the interval until the member's next heartbeat. The interval is shorter while the member has not
    /// reached its target assignment, waits for the group to compute one, or waits for the creation of a
    /// streams application's internal topics.
    pub(super) fn heartbeat_interval_ms(&self, heartbeat: &MemberHeartbeat<'_>) -> i32 {
        let member = &self.members[heartbeat.member_id];
        let is_waiting =
            !member.has_reached_target() || (!self.target.is_current && member.target.is_empty());
        let configured = heartbeat.context.environment.config.heartbeat_interval_ms;
        if is_waiting || self.application.is_missing_internal_topics() {
            configured.min(RECONCILING_HEARTBEAT_INTERVAL_MS)
        } else {
            configured
        }
    }
}

impl GroupPlanner<'_> {
    /// Validates a heartbeat, adds or updates its member with the identity and subscription in `profile`, and
    /// renews the member's session. Also stores the cluster metadata and settings that accompany the heartbeat.
    /// Unless the member is joining, `check_epoch` validates its epoch together with `owned`, the partitions or
    /// tasks that it reports as its own.
    pub(super) fn accept_heartbeat(
        &mut self,
        group: &mut AssignedGroup,
        heartbeat: &MemberHeartbeat<'_>,
        profile: MemberProfile,
        owned: Option<&UnitSet>,
    ) -> Result<(), ApiError> {
        if heartbeat.epoch != JOIN_EPOCH {
            group.check_epoch(heartbeat, owned)?;
        }
        group.update_environment(&heartbeat.context.environment);
        self.upsert_member(group, heartbeat.member_id, profile)
    }

    /// Adds a member or updates its identity, timeouts and subscription (`profile`), and renews its session.
    /// Starts a new group epoch if the change affects the assignment. Fails if the profile is too large to log,
    /// the group is full, or the instance id is in use or has changed.
    pub(super) fn upsert_member(
        &mut self,
        group: &mut AssignedGroup,
        member_id: &str,
        profile: MemberProfile,
    ) -> Result<(), ApiError> {
        if group.members.get(member_id).is_none_or(|member| member.profile != profile) {
            let record =
                self.check_record_size(RecordKey::Profile(member_id.to_owned()).record(&group.id, &profile))?;
            let existing = self.take_existing_member(group, member_id, &profile)?;
            let cause = existing
                .as_ref()
                .map_or(Some("joined"), |existing| reassignment_cause(&existing.profile, &profile));
            if existing.is_some() && cause.is_some() {
                group.target.clear_delay();
            }
            let mut member = AssignedMember { profile, ..existing.unwrap_or_default() };
            group.revoke_colocated_tasks(&mut member);
            self.plan.append(record);
            self.plan.append(RecordKey::Assignment(member_id.to_owned()).record(&group.id, &member.current));
            group.insert_member(member_id, member);
            group.application.record_change();
            if let Some(cause) = cause {
                self.invalidate_target(group, member_id, cause);
            }
        }
        self.renew_session(group, member_id);
        Ok(())
    }

    /// Returns `record` if it fits into one batch of `__consumer_offsets`, and `INVALID_REQUEST` otherwise.
    pub(super) fn check_record_size(&self, record: CoordinatorRecord) -> Result<CoordinatorRecord, ApiError> {
        if batch_bytes([&record]) > self.config.append_bytes_max {
            return invalid_request(
                "The subscription or topology is larger than max.message.bytes of __consumer_offsets.",
            );
        }
        Ok(record)
    }

    /// Removes and returns the member whose state the joining or updated member inherits: the member with the
    /// same id, or the previous owner of its instance id. Returns `None` for a new member.
    ///
    /// Fails if the group is full, if the instance id is still in use, or if the member tries to change its
    /// instance id.
    fn take_existing_member(
        &mut self,
        group: &mut AssignedGroup,
        member_id: &str,
        profile: &MemberProfile,
    ) -> Result<Option<AssignedMember>, ApiError> {
        if let Some(existing) = group.members.get(member_id) {
            if existing.profile.instance_id != profile.instance_id {
                return invalid_request("A member cannot change its instance id.");
            }
            return Ok(Some(group.remove_member(member_id)));
        }
        let Some(holder) = profile.instance_id.as_ref().and_then(|id| group.instances.get(id)).cloned()
        else {
            if group
                .environment
                .as_ref()
                .is_some_and(|environment| group.members.len() >= environment.config.members_max)
            {
                let message = format!("The group is full: group.{}.max.size is reached.", group.type_name());
                return Err((ErrorCode::GroupMaxSizeReached, message));
            }
            return Ok(None);
        };
        // The classic protocol cannot announce a temporary leave, so if either member is classic, the newer
        // process takes over the instance id.
        let old = &group.members[&holder];
        if !(old.current.is_offline || old.is_classic() || profile.protocols.is_some()) {
            let message =
                format!("Member {holder} at {} still has this instance id.", old.profile.client_host);
            return Err((ErrorCode::UnreleasedInstanceId, message));
        }
        self.delete_member_records(&group.id, &holder);
        Ok(Some(AssignedMember { awaited_since: None, ..group.remove_member(&holder) }))
    }

    /// Applies a heartbeat with a negative epoch, with which a member leaves. For epoch -2, a static member
    /// stays in the group as offline until it returns or its session expires. For epoch -1, the member is
    /// removed.
    pub(super) fn handle_leave_heartbeat(
        &mut self,
        group: &mut AssignedGroup,
        heartbeat: &MemberHeartbeat<'_>,
    ) -> Result<(), ApiError> {
        let member = group.validate_member(heartbeat.member_id, heartbeat.instance_id)?;
        if heartbeat.epoch == STATIC_LEAVE_EPOCH {
            let current = CurrentAssignment { is_offline: true, ..member.current.clone() };
            self.set_assignment(group, heartbeat.member_id, current);
            self.revoke_from_offline_member(group, heartbeat.member_id);
            self.renew_session(group, heartbeat.member_id);
        } else {
            self.remove_assigned_member(group, heartbeat.member_id, "left");
        }
        Ok(())
    }

    /// Removes a member whose session timeout or rebalance timeout has expired.
    pub(in super::super) fn handle_member_timeout(&mut self, group: &mut AssignedGroup, timer: &GroupTimer) {
        let (GroupTimer::Session { member_id, .. } | GroupTimer::Reconcile { member_id, .. }) = timer else {
            return;
        };
        let Some(AssignedMember { profile, current, .. }) = group.members.get(member_id) else { return };
        let (cause, timeout_ms) = match timer {
            GroupTimer::Reconcile { .. } if current.revoking.is_empty() => {
                ("did not join again for", profile.rebalance_timeout_ms)
            }
            GroupTimer::Reconcile { .. } => {
                ("did not let go of its partitions for", profile.rebalance_timeout_ms)
            }
            _ if current.is_offline => ("stopped, and did not come back for", profile.session_timeout_ms),
            _ => ("sent no heartbeat for", profile.session_timeout_ms),
        };
        self.remove_assigned_member(group, member_id, &format!("{cause} {}", format_timeout(timeout_ms)));
    }

    pub(in super::super) fn remove_assigned_member(
        &mut self,
        group: &mut AssignedGroup,
        member_id: &str,
        cause: &str,
    ) {
        group.remove_member(member_id);
        // Log the new epoch first, so that no other member can receive these partitions in the old epoch.
        self.invalidate_target(group, member_id, cause);
        self.delete_member_records(&group.id, member_id);
        group.application.record_change();
        if group.is_empty() {
            group.history.record_completion(self.now.wall);
            group.environment = None;
            group.pattern_matches.clear();
            group.target = Default::default();
        }
    }

    pub(super) fn delete_member_records(&mut self, group_id: &str, member_id: &str) {
        self.plan.append(RecordKey::Assignment(member_id.to_owned()).tombstone(group_id));
        self.plan.append(RecordKey::Profile(member_id.to_owned()).tombstone(group_id));
        self.plan.cancel(session_timer(group_id, member_id));
        self.plan
            .cancel(GroupTimer::Reconcile { group_id: group_id.to_owned(), member_id: member_id.to_owned() });
    }

    pub(super) fn renew_session(&mut self, group: &AssignedGroup, member_id: &str) {
        let timeout = from_millis(group.members[member_id].profile.session_timeout_ms);
        self.plan.arm(session_timer(&group.id, member_id), self.now.mono + timeout);
    }
}

/// Returns the reason why the change from the `old` to the `new` member profile requires a new assignment, or
/// `None` if it does not.
fn reassignment_cause(old: &MemberProfile, new: &MemberProfile) -> Option<&'static str> {
    let causes = [
        (old.topics != new.topics || old.pattern != new.pattern, "changed its subscription"),
        (old.assignor != new.assignor, "asked for another assignor"),
        (old.rack != new.rack, "moved to another rack"),
        (old.process_id != new.process_id, "moved to another process"),
    ];
    causes.into_iter().find_map(|(applies, cause)| applies.then_some(cause))
}
