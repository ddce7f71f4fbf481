//! The table of all groups in one partition, keyed by group id. All group types share one namespace, so an id
//! belongs to only one type at a time.
//!
//! To add a group type, add a variant to [`Group`] and implement [`GroupType`].

use super::assigned::AssignedGroup;
use super::classic::ClassicGroup;
use super::share::ShareGroup;
use crate::sorted::SortedMap;
use crate::time::Instant;

/// A classic, share, consumer or streams group.
#[derive(Debug)]
pub(super) enum Group {
    Classic(Box<ClassicGroup>),
    Share(ShareGroup),
    Assigned(Box<AssignedGroup>),
}

impl Group {
    /// Returns whether a member may be reading `topic`, and so may need the group's committed offsets for it.
    /// Always `false` for a share group, which commits no offsets.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed_to(topic),
            Self::Assigned(group) => group.is_subscribed_to(topic),
            Self::Share(_) => false,
        }
    }
}

/// Converts between a concrete group type and [`Group`], so that the requests of a protocol look up only groups
/// of their own type.
pub(super) trait GroupType: 'static {
    fn downcast(group: &Group) -> Option<&Self>;
    fn downcast_mut(group: &mut Group) -> Option<&mut Self>;
    fn into_group(self) -> Group;
}

impl GroupType for ClassicGroup {
    fn downcast(group: &Group) -> Option<&Self> {
        if let Group::Classic(group) = group { Some(group) } else { None }
    }

    fn downcast_mut(group: &mut Group) -> Option<&mut Self> {
        if let Group::Classic(group) = group { Some(group) } else { None }
    }

    fn into_group(self) -> Group {
        Group::Classic(Box::new(self))
    }
}

impl GroupType for AssignedGroup {
    fn downcast(group: &Group) -> Option<&Self> {
        if let Group::Assigned(group) = group { Some(group) } else { None }
    }

    fn downcast_mut(group: &mut Group) -> Option<&mut Self> {
        if let Group::Assigned(group) = group { Some(group) } else { None }
    }

    fn into_group(self) -> Group {
        Group::Assigned(Box::new(self))
    }
}

impl GroupType for ShareGroup {
    fn downcast(group: &Group) -> Option<&Self> {
        if let Group::Share(group) = group { Some(group) } else { None }
    }

    fn downcast_mut(group: &mut Group) -> Option<&mut Self> {
        if let Group::Share(group) = group { Some(group) } else { None }
    }

    fn into_group(self) -> Group {
        Group::Share(self)
    }
}

/// The in-memory groups of one partition of `__consumer_offsets`, keyed by group id.
#[derive(Debug, Default)]
pub(super) struct GroupTable {
    groups: SortedMap<String, Group>,
    /// When a mirror last reported each topic as a copy that awaits its promotion. Offsets in it do not expire for one
    /// retention period from then.
    pub(super) copy_reported_at: SortedMap<String, Instant>,
    /// When each group was last seen to have unread records in a topic, by group id and topic name.
    pub(super) unread_at: SortedMap<(String, String), Instant>,
    /// The groups and topics whose offsets the next check may expire, because they have no unread records.
    pub(super) expirable: crate::sorted::SortedSet<(String, String)>,
}

impl GroupTable {
    /// Returns the group with this id, regardless of its type.
    pub(super) fn find(&self, group_id: &str) -> Option<&Group> {
        self.groups.get(group_id)
    }

    pub(super) fn find_mut(&mut self, group_id: &str) -> Option<&mut Group> {
        self.groups.get_mut(group_id)
    }

    pub(super) fn get<G: GroupType>(&self, group_id: &str) -> Option<&G> {
        self.groups.get(group_id).and_then(G::downcast)
    }

    pub(super) fn get_mut<G: GroupType>(&mut self, group_id: &str) -> Option<&mut G> {
        self.groups.get_mut(group_id).and_then(G::downcast_mut)
    }

    /// Returns whether this id belongs to a group whose type is not `G`.
    pub(super) fn has_other_type<G: GroupType>(&self, group_id: &str) -> bool {
        self.groups.get(group_id).is_some_and(|group| G::downcast(group).is_none())
    }

    /// Returns the group with this id, and creates it first if the id is unused. Returns `None` if the id
    /// belongs to a group of another type.
    pub(super) fn get_or_create<G: GroupType>(
        &mut self,
        group_id: &str,
        create: impl FnOnce() -> G,
    ) -> Option<&mut G> {
        G::downcast_mut(self.groups.entry(group_id.to_owned()).or_insert_with(|| create().into_group()))
    }

    /// Inserts `group` under this id, replacing any existing group of any type.
    pub(super) fn replace(&mut self, group_id: &str, group: impl GroupType) {
        self.groups.insert(group_id.to_owned(), group.into_group());
    }

    pub(super) fn remove(&mut self, group_id: &str) {
        self.groups.remove(group_id);
    }

    /// Iterates over all groups in the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.groups.iter().map(|(group_id, group)| (group_id.as_str(), group))
    }

    pub(super) fn of_type<G: GroupType>(&self) -> impl Iterator<Item = (&str, &G)> {
        self.iter().filter_map(|(group_id, group)| Some((group_id, G::downcast(group)?)))
    }

    pub(super) fn into_groups(self) -> impl Iterator<Item = Group> {
        self.groups.into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_belongs_to_one_type_until_its_group_is_removed() {
        let mut groups = GroupTable::default();
        assert!(!groups.has_other_type::<ClassicGroup>("g"), "an unused id is available to any type");
        groups.get_or_create("g", ShareGroup::default);
        assert!(groups.has_other_type::<ClassicGroup>("g"));
        assert!(groups.get_or_create("g", || ClassicGroup::new("g")).is_none());
        assert!(groups.get::<ShareGroup>("g").is_some(), "the first group is not replaced");
        groups.remove("g");
        assert!(groups.get_or_create("g", || ClassicGroup::new("g")).is_some());
    }
}
