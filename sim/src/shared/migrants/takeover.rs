//! O56: when a group changes its protocol, the coordinator takes over what the members hold.
//!
//! O52 notices a partition that was left out only if another member gets it in time. This oracle compares at once.

use highwater_core::coordinator::group::GroupDurable;
use highwater_core::time::Instant;
use highwater_protocol::messages as wire;

use super::classic::embedded;
use super::ledger::Standing;
use super::tasks::{Source, Topics};
use super::{Group, Ledger};

const GROUP: Group = Group::Consumers;

/// The protocol by which a coordinator's log has the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoggedAs {
    Classic,
    Consumer,
}

impl LoggedAs {
    /// `None` if this log does not have the group.
    pub(crate) fn of(durable: &GroupDurable) -> Option<Self> {
        if durable.assigned.get(GROUP.id()).is_some_and(|group| group.exists()) {
            return Some(Self::Consumer);
        }
        durable.groups.contains_key(GROUP.id()).then_some(Self::Classic)
    }
}

impl Ledger {
    /// Judges the committed state of a group that has just changed its protocol.
    pub(crate) fn judge_takeover(
        &self,
        durable: &GroupDurable,
        topics: &Topics,
        now: Instant,
    ) -> Result<(), String> {
        for ((_, number), standing) in self.members.iter().filter(|((group, _), _)| *group == GROUP) {
            // One that has missed a deadline may work on anything.
            if now >= standing.safe_until {
                continue;
            }
            let Some((epoch, partitions)) = logged(durable, standing, topics) else { continue };
            let mut of_main = standing.working.iter().filter(|task| task.source == Source::Main);
            // A classic group gives out a generation at the join, and logs it at the sync. That may be before the change commits.
            let has_joined_since = LoggedAs::of(durable) == Some(LoggedAs::Classic)
                && standing.is_busy
                && standing.epoch == epoch + 1;
            if (epoch < standing.epoch && !has_joined_since)
                || of_main.any(|task| !partitions.contains(&task.partition))
            {
                return Err(format!(
                    "{GROUP:?} has changed to {:?}, and took member {number} over in epoch {epoch} with {partitions:?}; it is {standing:?}",
                    LoggedAs::of(durable)
                ));
            }
        }
        Ok(())
    }
}

/// A member's epoch and its partitions of the main topic. O53 judges a member that is missing.
fn logged(durable: &GroupDurable, member: &Standing, topics: &Topics) -> Option<(i32, Vec<i32>)> {
    if LoggedAs::of(durable)? == LoggedAs::Consumer {
        return durable.assigned.get(GROUP.id())?.holdings(&member.member_id, topics.id(&topics.main).0);
    }
    let group = durable.groups.get(GROUP.id())?;
    let logged = group.members.iter().find(|logged| logged.member_id == member.member_id)?;
    let assignment: wire::ConsumerProtocolAssignment = embedded(&logged.assignment).unwrap_or_default();
    let of_main = assignment.assigned_partitions.into_iter().filter(|it| it.topic == topics.main);
    Some((group.generation, of_main.flat_map(|it| it.partitions).collect()))
}
