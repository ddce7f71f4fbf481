//! Membership in consumer groups and streams groups: joining, validating heartbeats, leaving and timing out.
//! All protocols share this code.

use crate::time::from_millis;
use highwater_protocol::ErrorCode;

use super::super::audit::session;
use super::super::history::in_words;
use super::super::records::STRING_BYTES_MAX;
use super::super::{GroupPlanner, GroupTimer};
use super::records::{CurrentAssignment, Profile, RecordKey, Role};
use super::{ApiError, AssignedGroup, HeartbeatContext, Member, Partitions, invalid};
use crate::coordinator::{Record, batch_bytes};
use crate::{guard, planted};

/// The member epoch that a heartbeat carries to join the group.
pub(super) const JOINS: i32 = 0;
/// The member epoch that a static member sends to leave the group temporarily. With epoch -1, any member leaves
/// permanently.
pub(super) const BACK_SOON: i32 = -2;
/// The maximum heartbeat interval for a member that is waiting for its target assignment or for internal
/// topics.
const WAITING_INTERVAL_MS: i32 = 500;

/// The fields that ConsumerGroupHeartbeat and StreamsGroupHeartbeat requests have in common.
pub(super) struct Beat<'a> {
    pub(super) context: &'a HeartbeatContext,
    pub(super) group_id: &'a str,
    pub(super) member_id: &'a str,
    pub(super) epoch: i32,
    pub(super) instance_id: Option<&'a str>,
    pub(super) rack: Option<&'a str>,
    pub(super) rebalance_timeout_ms: i32,
}

impl Beat<'_> {
    pub(super) fn check(&self) -> Result<(), ApiError> {
        let ids = [
            ("group", Some(self.group_id)),
            ("member", Some(self.member_id)),
            ("instance", self.instance_id),
            ("rack", self.rack),
        ];
        let is_bad = |id: &str| id.trim().is_empty() || id.len() > STRING_BYTES_MAX;
        if let Some((what, _)) = ids.iter().find(|(_, id)| id.is_some_and(is_bad)) {
            return invalid(&format!("The id of the {what} is empty or too long."));
        }
        match self.epoch {
            ..BACK_SOON => invalid("There are no epochs below -2."),
            BACK_SOON if self.instance_id.is_none() => invalid("Epoch -2 needs an instance id."),
            JOINS if self.rebalance_timeout_ms < 0 => {
                invalid("A member that joins needs a rebalance time-out.")
            }
            _ => Ok(()),
        }
    }

    /// Returns the member's stored profile, updated with the fields that this heartbeat sets. A joining member
    /// starts from an empty profile, because it sends all fields.
    pub(super) fn profile(&self, group: &AssignedGroup) -> Profile {
        let known = group.members.get(self.member_id).filter(|_| self.epoch != JOINS);
        let known = known.map(|member| member.profile.clone()).unwrap_or_default();
        Profile {
            instance_id: self.instance_id.map(str::to_owned).or(known.instance_id),
            rack: self.rack.map(str::to_owned).or(planted!(LeftOutStays, None, known.rack)),
            client_id: self.context.client_id.clone(),
            client_host: self.context.client_host.clone(),
            session_timeout_ms: self.context.environment.config.session_timeout_ms,
            rebalance_timeout_ms: Some(self.rebalance_timeout_ms)
                .filter(|ms| *ms >= 0)
                .unwrap_or(known.rebalance_timeout_ms),
            ..known
        }
    }
}

pub(super) fn unknown(group_id: &str, member_id: &str) -> ApiError {
    (ErrorCode::UnknownMemberId, format!("Group {group_id} has no member {member_id}."))
}

impl AssignedGroup {
    /// Returns the member with `member_id`. If the request names an instance id, the member must be its current
    /// owner; otherwise the request is fenced.
    pub(super) fn identify(&self, member_id: &str, instance_id: Option<&str>) -> Result<&Member, ApiError> {
        if let Some(instance_id) = instance_id {
            let holder = self.instances.get(instance_id).ok_or_else(|| unknown(&self.id, member_id))?;
            if !guard!(GroupInstanceId, holder == member_id) {
                return Err((
                    ErrorCode::FencedInstanceId,
                    format!("Member {holder} has instance id {instance_id} now."),
                ));
            }
        }
        self.members.get(member_id).ok_or_else(|| unknown(&self.id, member_id))
    }

    /// Validates the member epoch of a heartbeat. After lost responses a member sends an older epoch, which is
    /// accepted only if the member reports no partition that it has lost since.
    fn check_epoch(&self, beat: &Beat<'_>, owned: Option<&Partitions>) -> Result<(), ApiError> {
        let current = &self.identify(beat.member_id, beat.instance_id)?.current;
        let is_modest = |owned: &Partitions| {
            owned.iter().all(|unit| unit.role != Role::Active || current.since(*unit).is_some())
        };
        let has_missed =
            (current.previous_epoch..current.epoch).contains(&beat.epoch) && owned.is_some_and(is_modest);
        if guard!(MemberEpoch, !current.is_away && (beat.epoch == current.epoch || has_missed)) {
            return Ok(());
        }
        let why = format!(
            "Epoch {} is not the member's epoch. It has lost its partitions, and may join again.",
            beat.epoch
        );
        Err((ErrorCode::FencedMemberEpoch, why))
    }

    /// Returns the interval until the member's next heartbeat, which is shortened while the member waits for
    /// its target assignment or for internal topics.
    pub(super) fn heartbeat_interval_ms(&self, beat: &Beat<'_>) -> i32 {
        let member = &self.members[beat.member_id];
        let waits = !member.has_its_target() || (!self.target.is_current && member.target.is_empty());
        let usual = beat.context.environment.config.heartbeat_interval_ms;
        if waits || self.application.awaits_topics() { usual.min(WAITING_INTERVAL_MS) } else { usual }
    }
}

impl GroupPlanner<'_> {
    /// Validates the epoch of a member that is not joining, then stores the heartbeat's metadata and adds or
    /// updates the member.
    pub(super) fn receive(
        &mut self,
        group: &mut AssignedGroup,
        beat: &Beat<'_>,
        profile: Profile,
        owned: Option<&Partitions>,
    ) -> Result<(), ApiError> {
        if beat.epoch != JOINS {
            group.check_epoch(beat, owned)?;
        }
        group.learn(&beat.context.environment);
        self.enrol(group, beat.member_id, profile)
    }

    /// Adds a member or updates its profile, and renews its session. Starts a new group epoch if the change
    /// affects the assignment.
    pub(super) fn enrol(
        &mut self,
        group: &mut AssignedGroup,
        member_id: &str,
        profile: Profile,
    ) -> Result<(), ApiError> {
        if group.members.get(member_id).is_none_or(|member| member.profile != profile) {
            let record =
                self.fitting(RecordKey::Profile(member_id.to_owned()).record(&group.id, &profile))?;
            let known = self.vacate(group, member_id, &profile)?;
            let cause = known.as_ref().map_or(Some("joined"), |known| difference(&known.profile, &profile));
            if known.is_some() && cause.is_some() {
                group.target.hurry();
            }
            let mut member = Member { profile, ..known.unwrap_or_default() };
            group.revoke_tasks_of_its_process(&mut member);
            self.plan.append(record);
            self.plan.append(RecordKey::Assignment(member_id.to_owned()).record(&group.id, &member.current));
            group.insert(member_id, member);
            group.application.touch();
            if let Some(cause) = cause {
                self.change(group, member_id, cause);
            }
        }
        self.keep_alive(group, member_id);
        Ok(())
    }

    /// Returns `record` if it fits into one batch of `__consumer_offsets`, and `INVALID_REQUEST` otherwise.
    pub(super) fn fitting(&self, record: Record) -> Result<Record, ApiError> {
        if batch_bytes([&record]) > self.config.append_bytes_max {
            return invalid(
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
    fn vacate(
        &mut self,
        group: &mut AssignedGroup,
        member_id: &str,
        profile: &Profile,
    ) -> Result<Option<Member>, ApiError> {
        if let Some(known) = group.members.get(member_id) {
            if known.profile.instance_id != profile.instance_id {
                return invalid("A member cannot change its instance id.");
            }
            return Ok(Some(group.take(member_id)));
        }
        let Some(holder) = profile.instance_id.as_ref().and_then(|id| group.instances.get(id)).cloned()
        else {
            if group.environment.as_ref().is_some_and(|it| group.members.len() >= it.config.members_max) {
                let why = format!("The group is full: group.{}.max.size is reached.", group.type_name());
                return Err((ErrorCode::GroupMaxSizeReached, why));
            }
            return Ok(None);
        };
        // The classic protocol cannot announce a temporary leave, so if either member is classic, the newer
        // process takes over the instance id.
        let old = &group.members[&holder];
        if !(old.current.is_away || old.is_classic() || profile.protocols.is_some()) {
            let why = format!("Member {holder} at {} still has this instance id.", old.profile.client_host);
            return Err((ErrorCode::UnreleasedInstanceId, why));
        }
        self.erase_member(&group.id, &holder);
        Ok(Some(Member { awaited_since: None, ..group.take(&holder) }))
    }

    /// Handles a heartbeat with a negative epoch: marks a static member as offline for epoch -2, and otherwise
    /// removes the member.
    pub(super) fn depart(&mut self, group: &mut AssignedGroup, beat: &Beat<'_>) -> Result<(), ApiError> {
        let member = group.identify(beat.member_id, beat.instance_id)?;
        if beat.epoch == BACK_SOON {
            let current = CurrentAssignment { is_away: true, ..member.current.clone() };
            self.hold(group, beat.member_id, current);
            self.release_for_absent(group, beat.member_id);
            self.keep_alive(group, beat.member_id);
        } else {
            self.dismiss(group, beat.member_id, "left");
        }
        Ok(())
    }

    /// Removes a member whose session timeout or rebalance timeout has expired.
    pub(in super::super) fn assigned_timeout(&mut self, group: &mut AssignedGroup, timer: &GroupTimer) {
        let (GroupTimer::Session { member_id, .. } | GroupTimer::Release { member_id, .. }) = timer else {
            return;
        };
        let Some(Member { profile, current, .. }) = group.members.get(member_id) else { return };
        let (what, ms) = match timer {
            GroupTimer::Release { .. } if current.revoking.is_empty() => {
                ("did not join again for", profile.rebalance_timeout_ms)
            }
            GroupTimer::Release { .. } => {
                ("did not let go of its partitions for", profile.rebalance_timeout_ms)
            }
            _ if current.is_away => ("stopped, and did not come back for", profile.session_timeout_ms),
            _ => ("sent no heartbeat for", profile.session_timeout_ms),
        };
        self.dismiss(group, member_id, &format!("{what} {}", in_words(ms)));
    }

    pub(in super::super) fn dismiss(&mut self, group: &mut AssignedGroup, member_id: &str, cause: &str) {
        group.take(member_id);
        // Log the new epoch first, so that no other member can receive these partitions in the old epoch.
        self.change(group, member_id, cause);
        self.erase_member(&group.id, member_id);
        group.application.touch();
        if group.is_empty() {
            group.history.settle(self.now.wall);
            group.environment = None;
            group.patterns.clear();
            group.target = Default::default();
        }
    }

    pub(super) fn erase_member(&mut self, group_id: &str, member_id: &str) {
        self.plan.append(RecordKey::Assignment(member_id.to_owned()).tombstone(group_id));
        self.plan.append(RecordKey::Profile(member_id.to_owned()).tombstone(group_id));
        self.plan.cancel(session(group_id, member_id));
        self.plan
            .cancel(GroupTimer::Release { group_id: group_id.to_owned(), member_id: member_id.to_owned() });
    }

    pub(super) fn keep_alive(&mut self, group: &AssignedGroup, member_id: &str) {
        let timeout = from_millis(group.members[member_id].profile.session_timeout_ms);
        self.plan.arm(session(&group.id, member_id), self.now.mono + timeout);
    }
}

/// Returns the reason why the change from the `old` to the `new` member profile requires a new assignment, or
/// `None` if it does not.
fn difference(old: &Profile, new: &Profile) -> Option<&'static str> {
    let causes = [
        (old.topics != new.topics || old.pattern != new.pattern, "changed its subscription"),
        (old.assignor != new.assignor, "asked for another assignor"),
        (old.rack != new.rack, "moved to another rack"),
        (old.process_id != new.process_id, "moved to another process"),
    ];
    causes.into_iter().find_map(|(holds, cause)| holds.then_some(cause))
}
