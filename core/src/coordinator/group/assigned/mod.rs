//! Broker-assigned groups: consumer groups (KIP-848) and streams groups (KIP-1071), whose assignment the
//! coordinator computes.
//!
//! A *unit* is the thing that is assigned: a partition of a topic, or a task of a subtopology. Its *source* is
//! that topic or subtopology.
//!
//! ```text
//!  members or topics change ─▶ new epoch ─▶ target assignment ─▶ each member, through its own heartbeats:
//!  revokes units ─▶ enters the new epoch ─▶ receives the units that others have released
//! ```
//!
//! Both group types share the modules `membership`, `target` and `reconcile`; `consumer` and `streams`
//! translate their requests. Classic members take part through `classic_members` while a group changes its
//! protocol (`migration`).
//!
//! The log contains the members and their current assignments. The target assignment is derived from them, so a
//! new coordinator recomputes it.
//!
//! A group's state is not stored but derived. The first row that applies determines it:
//!
//! | state | condition |
//! | --- | --- |
//! | `Empty` | The group has no members. |
//! | `NotReady` | The topics of a streams group are missing or incorrectly partitioned. |
//! | `Assigning` | The target assignment is out of date. |
//! | `Reconciling` | A member has not reached the group epoch or its target assignment. |
//! | `Stable` | None of the above. |

mod assignor;
mod classic_members;
mod consumer;
mod describe;
mod load;
mod membership;
mod migration;
mod offsets;
mod reconcile;
pub(super) mod records;
mod streams;
mod target;

use std::sync::Arc;

use highwater_protocol::{ErrorCode, Uuid};

use super::history::RebalanceHistory;
use crate::config::AssignedGroupConfig;
use crate::metadata::MetadataImage;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use records::{AssignedGroupKind, CurrentAssignment, GroupHeader, MemberProfile, PartitionOrTask, TaskRole};

pub use consumer::{ConsumerHeartbeatReply, PatternMatcher, PatternMatches};
pub use records::AssignedDurable;
pub use streams::StreamsHeartbeatReply;

/// Identifies the topic or subtopology to which a partition or task belongs: a topic id, or the index of a
/// subtopology in its topology.
type SourceId = u128;
/// A set of partitions or tasks, such as the assignment of one member.
type UnitSet = SortedSet<PartitionOrTask>;
/// An error code and the error message for the client.
type ApiError = (ErrorCode, String);

/// The cluster metadata and settings that a consumer or streams group needs to compute assignments. Requests
/// carry them to the coordinator.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupEnvironment {
    /// The metadata image, which supplies the topics and the racks of their replicas.
    pub image: Arc<MetadataImage>,
    /// The group's settings.
    pub config: AssignedGroupConfig,
}

/// Equality is reflexive, because the only floats in a metadata image are quotas, which are finite.
impl Eq for GroupEnvironment {}

/// The information that accompanies a consumer or streams heartbeat: the identity of the client, and the
/// cluster metadata.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatContext {
    /// The client id from the request header, or an empty string if the client sent none.
    pub client_id: String,
    /// The client's address, in the form `/address`.
    pub client_host: String,
    /// The id to give to a joining member that has none. `None` in API versions in which members generate their
    /// own ids.
    pub member_uuid: Option<Uuid>,
    /// The topics that match the member's subscription pattern. `None` at first: if the coordinator needs the
    /// matches, it replies with `MatchPattern`, and the broker computes them and resubmits the heartbeat.
    pub matches: Option<PatternMatches>,
    /// The cluster metadata and the group's settings.
    pub environment: Arc<GroupEnvironment>,
}

/// The in-memory state of a consumer group or streams group.
#[derive(Debug, Default)]
pub(super) struct AssignedGroup {
    id: String,
    header: GroupHeader,
    members: SortedMap<String, AssignedMember>,
    /// Maps the instance id of each static member to its member id.
    instances: SortedMap<String, String>,
    /// Pairs each partition or task with the id of each member that owns it, including members that are still
    /// revoking it.
    holders: SortedSet<(PartitionOrTask, String)>,
    /// The newest metadata and settings that a member's request supplied. `None` after a failover until the
    /// first such request, and in an empty group.
    environment: Option<Arc<GroupEnvironment>>,
    /// The topics that match the members' subscription patterns, keyed by the regular expression. A pattern has
    /// no entry until a heartbeat has supplied its matches.
    pattern_matches: SortedMap<String, PatternMatches>,
    target: target::TargetStatus,
    application: streams::StreamsApplication,
    history: RebalanceHistory,
}

/// A member of a consumer group or streams group.
#[derive(Debug, Default)]
struct AssignedMember {
    profile: MemberProfile,
    current: CurrentAssignment,
    target: UnitSet,
    /// The time since which the group has been waiting for this member to revoke partitions or to rejoin.
    /// `None` if the group is not waiting for the member.
    awaited_since: Option<Instant>,
    progress: streams::ChangelogProgress,
}

impl AssignedMember {
    const fn is_classic(&self) -> bool {
        self.profile.protocols.is_some()
    }

    fn has_reached_target(&self) -> bool {
        self.current.revoking.is_empty() && self.current.assigned.keys().eq(&self.target)
    }
}

impl AssignedGroup {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn has_member(&self, member_id: &str) -> bool {
        self.members.contains_key(member_id)
    }

    /// Returns Kafka's name for the group's type.
    const fn type_name(&self) -> &'static str {
        match self.header.kind {
            AssignedGroupKind::Consumer => "consumer",
            AssignedGroupKind::Streams => "streams",
        }
    }

    /// Returns whether the group has finished rebalancing: it is empty, or its target assignment is up to date
    /// and every member has exactly its target and the group epoch. A static member that has left temporarily
    /// may have an older epoch.
    fn is_reconciled(&self) -> bool {
        let online_members = || self.members.values().filter(|member| !member.current.is_offline);
        self.is_empty()
            || (self.target.is_current
                && online_members().all(|member| member.current.epoch == self.header.epoch)
                && self.members.values().all(AssignedMember::has_reached_target))
    }

    fn member_mut(&mut self, member_id: &str) -> &mut AssignedMember {
        self.members.get_mut(member_id).expect("the member was looked up earlier")
    }

    fn insert_member(&mut self, member_id: &str, member: AssignedMember) {
        self.instances.extend(member.profile.instance_id.clone().map(|id| (id, member_id.to_owned())));
        self.holders.extend(member.current.units().map(|unit| (unit, member_id.to_owned())));
        self.members.insert(member_id.to_owned(), member);
    }

    fn remove_member(&mut self, member_id: &str) -> AssignedMember {
        let member = self.members.remove(member_id).expect("the member was looked up earlier");
        if let Some(instance_id) = &member.profile.instance_id {
            self.instances.remove(instance_id);
        }
        for unit in member.current.units() {
            self.holders.remove(&(unit, member_id.to_owned()));
        }
        member
    }

    /// Iterates over the role and member id of each member that owns this partition or task, in any role.
    fn holders_of(&self, unit: PartitionOrTask) -> impl Iterator<Item = (TaskRole, &str)> {
        let first = unit.with_role(TaskRole::Active);
        let holders = self.holders.range((first, String::new())..);
        holders
            .take_while(move |(held_unit, _)| held_unit.with_role(TaskRole::Active) == first)
            .map(|(held_unit, id)| (held_unit.role, &**id))
    }
}

/// Selects the partitions or tasks in `units` that have `role`, and groups their partition indexes by topic or
/// subtopology. `units` must be sorted.
fn partitions_by_source<'a>(
    units: impl IntoIterator<Item = &'a PartitionOrTask>,
    role: TaskRole,
) -> Vec<(SourceId, Vec<i32>)> {
    let mut sources: Vec<(SourceId, Vec<i32>)> = Vec::new();
    for unit in units.into_iter().filter(|unit| unit.role == role) {
        match sources.last_mut() {
            Some((source, partitions)) if *source == unit.source => partitions.push(unit.partition),
            _ => sources.push((unit.source, vec![unit.partition])),
        }
    }
    sources
}

fn invalid_request<T>(message: &str) -> Result<T, ApiError> {
    Err((ErrorCode::InvalidRequest, message.to_owned()))
}
