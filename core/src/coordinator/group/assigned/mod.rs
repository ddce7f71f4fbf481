//! Groups that the broker assigns: consumer groups (KIP-848) and streams groups (KIP-1071).
//!
//! ```text
//!  members or topics change ─▶ new epoch ─▶ target ─▶ each member, with its own heartbeats:
//!                                                     lets go ─▶ gets the epoch ─▶ gets what has become free
//! ```
//!
//! Both kinds share `membership`, `target` and `reconcile`; `consumer` and `streams` translate their requests. Classic
//! members take part through `classic_members` while a group changes its protocol (`migration`).
//!
//! Logged are the members and what each holds. The target follows from these, so a new coordinator computes it again.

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

use super::history::History;
use crate::config::AssignedGroupConfig;
use crate::metadata::MetadataImage;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use records::{CurrentAssignment, Header, Kind, PartitionOrTask, Profile, Role};

pub use consumer::{ConsumerAnswer, Matches, Matching};
pub use records::AssignedDurable;
pub use streams::StreamsAnswer;

/// A topic's id, or a subtopology's place in its topology.
type Source = u128;
type Partitions = SortedSet<PartitionOrTask>;
type ApiError = (ErrorCode, String);

/// What a group needs to know of its cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Environment {
    /// Topics and racks.
    pub image: Arc<MetadataImage>,
    /// The group's settings.
    pub config: AssignedGroupConfig,
}

/// The only floats of an image are quotas, and those are finite.
impl Eq for Environment {}

/// Who sent a heartbeat, and in which cluster.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatContext {
    /// From the request header; empty if the client has none.
    pub client_id: String,
    /// Where the client connected from, as `/address`.
    pub client_host: String,
    /// An id for a member without one, in versions where members do not make their own.
    pub member_uuid: Option<Uuid>,
    /// The topics of the member's pattern, after the coordinator has asked for them.
    pub matches: Option<Matches>,
    /// Topics and settings.
    pub environment: Arc<Environment>,
}

/// A group as it is now.
#[derive(Debug, Default)]
pub(super) struct AssignedGroup {
    id: String,
    header: Header,
    members: SortedMap<String, Member>,
    /// The member of each instance id.
    instances: SortedMap<String, String>,
    /// Who holds which unit, also while letting go of it.
    holders: SortedSet<(PartitionOrTask, String)>,
    /// As of the last request. A new coordinator has none.
    environment: Option<Arc<Environment>>,
    patterns: SortedMap<String, Matches>,
    target: target::Basis,
    application: streams::Application,
    history: History,
}

#[derive(Debug, Default)]
struct Member {
    profile: Profile,
    current: CurrentAssignment,
    target: Partitions,
    /// Since when the group waits for it to let go, or to join again.
    awaited_since: Option<Instant>,
    progress: streams::Progress,
}

impl Member {
    const fn is_classic(&self) -> bool {
        self.profile.protocols.is_some()
    }

    fn has_its_target(&self) -> bool {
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

    /// Kafka's name of the group's type.
    const fn type_name(&self) -> &'static str {
        match self.header.kind {
            Kind::Consumer => "consumer",
            Kind::Streams => "streams",
        }
    }

    fn is_settled(&self) -> bool {
        let present = || self.members.values().filter(|member| !member.current.is_away);
        self.is_empty()
            || (self.target.is_current
                && present().all(|member| member.current.epoch == self.header.epoch)
                && self.members.values().all(Member::has_its_target))
    }

    fn member_mut(&mut self, member_id: &str) -> &mut Member {
        self.members.get_mut(member_id).expect("the member was looked up before")
    }

    fn insert(&mut self, member_id: &str, member: Member) {
        self.instances.extend(member.profile.instance_id.clone().map(|id| (id, member_id.to_owned())));
        self.holders.extend(member.current.units().map(|unit| (unit, member_id.to_owned())));
        self.members.insert(member_id.to_owned(), member);
    }

    fn take(&mut self, member_id: &str) -> Member {
        let member = self.members.remove(member_id).expect("the member was looked up before");
        if let Some(instance_id) = &member.profile.instance_id {
            self.instances.remove(instance_id);
        }
        for unit in member.current.units() {
            self.holders.remove(&(unit, member_id.to_owned()));
        }
        member
    }

    /// Those who hold this partition or task, in any role.
    fn holders_of(&self, unit: PartitionOrTask) -> impl Iterator<Item = (Role, &str)> {
        let first = unit.with(Role::Active);
        let holders = self.holders.range((first, String::new())..);
        holders
            .take_while(move |(held, _)| held.with(Role::Active) == first)
            .map(|(held, id)| (held.role, &**id))
    }
}

/// The partitions of each source among units that are in order.
fn by_source<'a>(
    units: impl IntoIterator<Item = &'a PartitionOrTask>,
    role: Role,
) -> Vec<(Source, Vec<i32>)> {
    let mut sources: Vec<(Source, Vec<i32>)> = Vec::new();
    for unit in units.into_iter().filter(|unit| unit.role == role) {
        match sources.last_mut() {
            Some((source, partitions)) if *source == unit.source => partitions.push(unit.partition),
            _ => sources.push((unit.source, vec![unit.partition])),
        }
    }
    sources
}

fn invalid<T>(why: &str) -> Result<T, ApiError> {
    Err((ErrorCode::InvalidRequest, why.to_owned()))
}
