//! Decides in which topics a share group is active in the target, and so keeps its own start offsets.

use highwater_core::ids::TopicId;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedSet;

/// How a share group has been used in the target.
#[derive(Debug)]
pub struct ShareGroupUsage {
    /// Whether the group has ever had a member.
    pub has_had_member: bool,
    /// Whether the group has a member now.
    pub has_members: bool,
    /// The topics to which a member subscribes, or in which the group has progress that no mirror has copied.
    pub topics: SortedSet<TopicId>,
    /// The topics in which the group has its own position even if it has never had a member, as after a reset.
    pub positioned_topics: SortedSet<TopicId>,
}

impl ShareGroupUsage {
    /// Whether the group keeps its own offsets in `topic`. Below metadata format level 8, copied offsets look like
    /// the group's own, so the first member makes the group active in all topics.
    pub fn is_active_in(&self, image: &MetadataImage, topic: TopicId) -> bool {
        self.positioned_topics.contains(&topic)
            || (self.has_had_member && (self.topics.contains(&topic) || !image.supports_redundancy()))
    }
}
