//! The groups of one partition, of all types, by their id. One id names one group, so a group has one type.
//!
//! A new type of group is a variant of [`Group`] and an implementation of [`GroupType`].

use super::assigned::AssignedGroup;
use super::classic::ClassicGroup;
use super::share::ShareGroup;
use crate::sorted::SortedMap;

/// A group of any type.
#[derive(Debug)]
pub(super) enum Group {
    Classic(Box<ClassicGroup>),
    Share(ShareGroup),
    Assigned(Box<AssignedGroup>),
}

impl Group {
    /// Whether members may need their committed offsets of this topic.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed_to(topic),
            Self::Assigned(group) => group.is_subscribed_to(topic),
            Self::Share(_) => false,
        }
    }
}

/// One type of group. The requests of its protocol find groups of this type only.
pub(super) trait GroupType: 'static {
    fn of(group: &Group) -> Option<&Self>;
    fn of_mut(group: &mut Group) -> Option<&mut Self>;
    fn into_group(self) -> Group;
}

impl GroupType for ClassicGroup {
    fn of(group: &Group) -> Option<&Self> {
        if let Group::Classic(group) = group { Some(group) } else { None }
    }

    fn of_mut(group: &mut Group) -> Option<&mut Self> {
        if let Group::Classic(group) = group { Some(group) } else { None }
    }

    fn into_group(self) -> Group {
        Group::Classic(Box::new(self))
    }
}

impl GroupType for AssignedGroup {
    fn of(group: &Group) -> Option<&Self> {
        if let Group::Assigned(group) = group { Some(group) } else { None }
    }

    fn of_mut(group: &mut Group) -> Option<&mut Self> {
        if let Group::Assigned(group) = group { Some(group) } else { None }
    }

    fn into_group(self) -> Group {
        Group::Assigned(Box::new(self))
    }
}

impl GroupType for ShareGroup {
    fn of(group: &Group) -> Option<&Self> {
        if let Group::Share(group) = group { Some(group) } else { None }
    }

    fn of_mut(group: &mut Group) -> Option<&mut Self> {
        if let Group::Share(group) = group { Some(group) } else { None }
    }

    fn into_group(self) -> Group {
        Group::Share(self)
    }
}

/// The groups by their id.
#[derive(Debug, Default)]
pub(super) struct Groups(SortedMap<String, Group>);

impl Groups {
    /// The group with this id, whatever its type.
    pub(super) fn any(&self, group_id: &str) -> Option<&Group> {
        self.0.get(group_id)
    }

    pub(super) fn any_mut(&mut self, group_id: &str) -> Option<&mut Group> {
        self.0.get_mut(group_id)
    }

    pub(super) fn get<G: GroupType>(&self, group_id: &str) -> Option<&G> {
        self.0.get(group_id).and_then(G::of)
    }

    pub(super) fn get_mut<G: GroupType>(&mut self, group_id: &str) -> Option<&mut G> {
        self.0.get_mut(group_id).and_then(G::of_mut)
    }

    /// Whether a group of another type has this id.
    pub(super) fn is_other_than<G: GroupType>(&self, group_id: &str) -> bool {
        self.0.get(group_id).is_some_and(|group| G::of(group).is_none())
    }

    /// The group with this id, which is created if the id is free. `None` if a group of another type has it.
    pub(super) fn get_or_create<G: GroupType>(
        &mut self,
        group_id: &str,
        new: impl FnOnce() -> G,
    ) -> Option<&mut G> {
        G::of_mut(self.0.entry(group_id.to_owned()).or_insert_with(|| new().into_group()))
    }

    /// Gives an id to a group, whichever had it before.
    pub(super) fn replace(&mut self, group_id: &str, group: impl GroupType) {
        self.0.insert(group_id.to_owned(), group.into_group());
    }

    pub(super) fn remove(&mut self, group_id: &str) {
        self.0.remove(group_id);
    }

    /// All groups, in the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.0.iter().map(|(group_id, group)| (group_id.as_str(), group))
    }

    pub(super) fn of_type<G: GroupType>(&self) -> impl Iterator<Item = (&str, &G)> {
        self.iter().filter_map(|(group_id, group)| Some((group_id, G::of(group)?)))
    }

    pub(super) fn into_groups(self) -> impl Iterator<Item = Group> {
        self.0.into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_belongs_to_one_type_until_its_group_is_removed() {
        let mut groups = Groups::default();
        assert!(!groups.is_other_than::<ClassicGroup>("g"), "a free id is for any type");
        groups.get_or_create("g", ShareGroup::default);
        assert!(groups.is_other_than::<ClassicGroup>("g"));
        assert!(groups.get_or_create("g", || ClassicGroup::new("g")).is_none());
        assert!(groups.get::<ShareGroup>("g").is_some(), "the first group stays");
        groups.remove("g");
        assert!(groups.get_or_create("g", || ClassicGroup::new("g")).is_some());
    }
}
