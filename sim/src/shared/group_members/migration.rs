//! O56: checks that the coordinator preserves the members' epochs and partitions when a group migrates between
//! the classic and consumer protocols.
//!
//! O52 detects a dropped partition only if another member receives it soon enough. This oracle compares the
//! state immediately after the migration.

use highwater_core::coordinator::group::GroupDurable;
use highwater_core::time::Instant;
use highwater_protocol::messages as wire;

use super::classic::decode_embedded;
use super::history::MemberState;
use super::tasks::{TaskSource, WorkloadTopics};
use super::{MembershipHistory, WorkloadGroup};

const GROUP: WorkloadGroup = WorkloadGroup::Consumers;

/// The protocol that the simulated consumer group, which alternates between the classic and KIP-848 protocols,
/// has in a coordinator's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PersistedProtocol {
    Classic,
    Consumer,
}

impl PersistedProtocol {
    /// Returns the protocol of the simulated consumer group in `durable`, a coordinator's persisted state, or
    /// `None` if `durable` does not contain the group.
    pub(crate) fn from_durable(durable: &GroupDurable) -> Option<Self> {
        if durable.assigned.get(GROUP.id()).is_some_and(|group| group.exists()) {
            return Some(Self::Consumer);
        }
        durable.groups.contains_key(GROUP.id()).then_some(Self::Classic)
    }
}

impl MembershipHistory {
    /// O56: checks that the consumer group lost no state when it switched between the classic and KIP-848
    /// protocols. `durable`, the coordinator's committed state, must not have lowered a member's epoch or
    /// dropped a partition of the workload's main topic that the member is processing. Skips members whose
    /// session or rebalance timeout may have expired.
    pub(crate) fn check_migration(
        &self,
        durable: &GroupDurable,
        topics: &WorkloadTopics,
        now: Instant,
    ) -> Result<(), String> {
        for ((_, number), member) in self.members.iter().filter(|((group, _), _)| *group == GROUP) {
            // A member that may have missed a deadline can own anything.
            if now >= member.safe_until {
                continue;
            }
            let Some((epoch, partitions)) = persisted_assignment(durable, member, topics) else { continue };
            let mut main_partitions = member.owned.iter().filter(|task| task.source == TaskSource::Main);
            // A classic group issues a generation at the join but logs it only at the sync. The join may
            // precede the commit of the migration.
            let has_joined_since = PersistedProtocol::from_durable(durable)
                == Some(PersistedProtocol::Classic)
                && member.is_busy
                && member.epoch == epoch + 1;
            if (epoch < member.epoch && !has_joined_since)
                || main_partitions.any(|task| !partitions.contains(&task.partition))
            {
                return Err(format!(
                    "{GROUP:?} has changed to {:?}, and migrated member {number} in epoch {epoch} with {partitions:?}; the member's state is {member:?}",
                    PersistedProtocol::from_durable(durable)
                ));
            }
        }
        Ok(())
    }
}

/// Returns a member's epoch and its partitions of the workload's main topic according to `durable`, the
/// coordinator's persisted state. Returns `None` if the group or member is missing; the check for wrongly
/// removed members (O53) covers that case.
fn persisted_assignment(
    durable: &GroupDurable,
    member: &MemberState,
    topics: &WorkloadTopics,
) -> Option<(i32, Vec<i32>)> {
    if PersistedProtocol::from_durable(durable)? == PersistedProtocol::Consumer {
        return durable
            .assigned
            .get(GROUP.id())?
            .owned_partitions(&member.member_id, topics.id(&topics.main).0);
    }
    let group = durable.groups.get(GROUP.id())?;
    let persisted = group.members.iter().find(|persisted| persisted.member_id == member.member_id)?;
    let assignment: wire::ConsumerProtocolAssignment =
        decode_embedded(&persisted.assignment).unwrap_or_default();
    let main_partitions = assignment.assigned_partitions.into_iter().filter(|it| it.topic == topics.main);
    Some((group.generation, main_partitions.flat_map(|it| it.partitions).collect()))
}
