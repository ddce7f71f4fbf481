//! Checks that a share group's state survives a coordinator failover.

use super::super::audit::check_equal;
use super::{ShareGroup, ShareMember, SubscribedTopics};

impl ShareGroup {
    /// Compares this group with the same group reloaded from the log, and describes the first difference.
    /// Ignores topics, assignments and member epochs, which the next heartbeats restore.
    pub(in super::super) fn compare(&self, reloaded: &Self) -> Result<(), String> {
        let Self {
            epoch,
            members,
            history: _,
            topics: SubscribedTopics { hash, by_name: _, metadata_offset: _ },
        } = self;
        check_equal("epoch", epoch, &reloaded.epoch)?;
        check_equal("the hash of the topics", hash, &reloaded.topics.hash)?;
        check_equal("the number of members", &members.len(), &reloaded.members.len())?;
        members.iter().try_for_each(|(id, ShareMember { persisted, sent_epochs: _, assigned: _ })| {
            check_equal(id, &Some(persisted), &reloaded.members.get(id).map(|member| &member.persisted))
        })
    }

    pub(in super::super) fn member_ids(&self) -> impl Iterator<Item = &String> {
        self.members.keys()
    }
}
