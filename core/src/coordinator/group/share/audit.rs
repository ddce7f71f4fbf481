//! Checks that a share group's state survives a coordinator failover.

use super::super::audit::same;
use super::{ShareGroup, ShareMember, Topics};

impl ShareGroup {
    /// Compares this group with the same group reloaded from the log, and describes the first difference.
    /// Ignores topics, assignments and member epochs, which the next heartbeats restore.
    pub(in super::super) fn compare(&self, reloaded: &Self) -> Result<(), String> {
        let Self { epoch, members, history: _, topics: Topics { hash, known: _, of: _ } } = self;
        same("epoch", epoch, &reloaded.epoch)?;
        same("the hash of the topics", hash, &reloaded.topics.hash)?;
        same("the number of members", &members.len(), &reloaded.members.len())?;
        members.iter().try_for_each(|(id, ShareMember { logged, told: _, assigned: _ })| {
            same(id, &Some(logged), &reloaded.members.get(id).map(|member| &member.logged))
        })
    }

    pub(in super::super) fn member_ids(&self) -> impl Iterator<Item = &String> {
        self.members.keys()
    }
}
