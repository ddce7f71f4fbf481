//! A group whose members come back with the classic protocol or with that of KIP-848, so that it changes its type again and again.
//! Both tiers carry the requests of these members.

mod member;

use highwater_core::sorted::{SortedMap, SortedSet};

pub(crate) use member::Migrant;

pub(crate) const GROUP: &str = "migrants";
pub(crate) const MEMBERS: usize = 3;
/// Keeps their draws apart from all others.
pub(crate) const DRAWS: u64 = 0x4d49_4752_0000_0000;

/// Dead members go soon.
pub(crate) const CONFIG: [(&str, &str); 5] = [
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.consumer.heartbeat.interval.ms", "300"),
    ("group.consumer.min.session.timeout.ms", "1000"),
    ("group.consumer.session.timeout.ms", "1500"),
    ("group.consumer.assignment.interval.ms", "200"),
];

/// What the members were told.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The owner of each partition in each epoch.
    owners: SortedMap<(i32, i32), usize>,
    /// The epoch and partitions of each member that believes that it is one.
    claims: SortedMap<usize, (i32, SortedSet<i32>)>,
}

impl Ledger {
    /// O22: a partition has one owner in an epoch.
    fn assigned(&mut self, member: usize, epoch: i32, partitions: &SortedSet<i32>) -> Result<(), String> {
        self.claims.insert(member, (epoch, partitions.clone()));
        for partition in partitions {
            let owner = *self.owners.entry((*partition, epoch)).or_insert(member);
            if owner != member {
                return Err(format!("{GROUP}, epoch {epoch}: members {owner} and {member} own {partition}"));
            }
        }
        Ok(())
    }

    /// Whether another member has got the partition in a later epoch.
    fn has_moved(&self, member: usize, (partition, epoch): (i32, i32)) -> bool {
        self.owners
            .range((partition, epoch + 1)..(partition + 1, i32::MIN))
            .any(|(_, owner)| *owner != member)
    }

    /// L4: all members have one epoch, and each of at least so many partitions has one owner.
    pub(crate) fn is_settled(&self, partitions: i32) -> Result<(), String> {
        let epochs: SortedSet<_> = self.claims.values().map(|(epoch, _)| epoch).collect();
        let mut owned: Vec<i32> = self.claims.values().flat_map(|(_, owned)| owned).copied().collect();
        owned.sort_unstable();
        let is_covered = owned.iter().copied().eq(0..partitions.max(owned.len() as i32));
        if self.claims.len() == MEMBERS && epochs.len() == 1 && is_covered {
            return Ok(());
        }
        Err(format!("{GROUP} has not settled: {:?}", self.claims))
    }
}
