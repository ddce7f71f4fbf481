//! O56: checks that the coordinator preserves the members' epochs and partitions when a group migrates between
//! the classic and consumer protocols.
//!
//! O52 detects a dropped partition only if another member receives it soon enough. This oracle compares the
//! state immediately after the migration.

use highwater_core::coordinator::group::GroupDurable;
use highwater_core::time::Instant;
use highwater_protocol::messages as wire;

use super::classic::embedded;
use super::ledger::Standing;
use super::tasks::{Source, Topics};
use super::{Group, Ledger};

const GROUP: Group = Group::Consumers;

/// The protocol of the migrating consumer group, according to a coordinator's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoggedAs {
    Classic,
    Consumer,
}

impl LoggedAs {
    /// Returns the group's protocol in `durable`, or `None` if `durable` does not contain the group.
    pub(crate) fn of(durable: &GroupDurable) -> Option<Self> {
        if durable.assigned.get(GROUP.id()).is_some_and(|group| group.exists()) {
            return Some(Self::Consumer);
        }
        durable.groups.contains_key(GROUP.id()).then_some(Self::Classic)
    }
}

impl Ledger {
    /// O56: checks the committed state of a group that has just changed its protocol against the members' own
    /// epochs and partitions.
    pub(crate) fn judge_takeover(
        &self,
        durable: &GroupDurable,
        topics: &Topics,
        now: Instant,
    ) -> Result<(), String> {
        for ((_, number), standing) in self.members.iter().filter(|((group, _), _)| *group == GROUP) {
            // A member that may have missed a deadline can own anything.
            if now >= standing.safe_until {
                continue;
            }
            let Some((epoch, partitions)) = logged(durable, standing, topics) else { continue };
            let mut of_main = standing.working.iter().filter(|task| task.source == Source::Main);
            // A classic group issues a generation at the join but logs it only at the sync. The join may
            // precede the commit of the migration.
            let has_joined_since = LoggedAs::of(durable) == Some(LoggedAs::Classic)
                && standing.is_busy
                && standing.epoch == epoch + 1;
            if (epoch < standing.epoch && !has_joined_since)
                || of_main.any(|task| !partitions.contains(&task.partition))
            {
                return Err(format!(
                    "{GROUP:?} has changed to {:?}, and migrated member {number} in epoch {epoch} with {partitions:?}; the member's state is {standing:?}",
                    LoggedAs::of(durable)
                ));
            }
        }
        Ok(())
    }
}

/// Returns a member's epoch and its partitions of the main topic according to `durable`. Returns `None` for a
/// missing member, which O53 checks instead.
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
