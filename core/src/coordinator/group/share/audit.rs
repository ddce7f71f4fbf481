//! What a share group keeps over a fail-over.

use super::super::audit::same;
use super::{ShareGroup, ShareMember, Topics};

impl ShareGroup {
    /// Topics, assignments and the epochs of members come back with the next heartbeats.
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
