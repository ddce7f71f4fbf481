//! What members work on, and what they know of topics.

use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::Uuid;

use super::streams::INTERNAL_TOPICS;
use crate::shared::rng::Rng;

/// A topic that the operator creates, grows, deletes and creates again.
pub(super) const FLEETING: &str = "migrants";

/// A topic, or a part of a topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// The topic that producers write to. It is never deleted.
    Main,
    /// One of the topics that were called [`FLEETING`]. Classic members know no id, and have zeros here.
    Fleeting(Uuid),
    Subtopology(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Active,
    Standby,
    Warmup,
}

/// A partition, or a task of a streams group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Task {
    pub(super) source: Source,
    pub(super) partition: i32,
    pub(super) role: Role,
}

pub(super) type Tasks = SortedSet<Task>;

impl Task {
    pub(super) const fn active(source: Source, partition: i32) -> Self {
        Self { source, partition, role: Role::Active }
    }

    pub(super) const fn as_active(self) -> Self {
        Self::active(self.source, self.partition)
    }

    /// Whether two members mean the same by it. They may mean different topics with the name [`FLEETING`].
    pub(super) const fn is_lasting(self) -> bool {
        !matches!(self.source, Source::Fleeting(_))
    }
}

/// The partitions of each source, among the tasks in one role.
pub(super) fn by_source(tasks: &Tasks, role: Role) -> SortedMap<Source, Vec<i32>> {
    let mut sources = SortedMap::<_, Vec<_>>::new();
    for task in tasks.iter().filter(|task| task.role == role) {
        sources.entry(task.source).or_default().push(task.partition);
    }
    sources
}

/// The topics of these clients, as some metadata show them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topics {
    pub(super) main: String,
    /// The id and the number of partitions of each.
    known: SortedMap<String, (Uuid, i32)>,
}

impl Topics {
    /// Picks them from all topics. `None` while the main topic is missing.
    pub(crate) fn new<'a>(main: &str, all: impl Iterator<Item = (&'a str, Uuid, i32)>) -> Option<Self> {
        let ours = all.filter(|(name, ..)| [main, FLEETING].contains(name) || INTERNAL_TOPICS.contains(name));
        let known: SortedMap<_, _> = ours.map(|(name, id, count)| (name.to_owned(), (id, count))).collect();
        known.contains_key(main).then(|| Self { main: main.to_owned(), known })
    }

    /// Zeros for a topic that does not exist.
    pub(super) fn id(&self, name: &str) -> Uuid {
        self.known.get(name).map_or(Uuid::ZERO, |(id, _)| *id)
    }

    /// 0 for a topic that does not exist.
    pub(super) fn partitions(&self, name: &str) -> i32 {
        self.known.get(name).map_or(0, |(_, count)| *count)
    }

    pub(super) fn source_by_id(&self, id: Uuid) -> Source {
        if id == self.id(&self.main) { Source::Main } else { Source::Fleeting(id) }
    }

    pub(super) fn source_by_name(&self, name: &str) -> Source {
        if name == self.main { Source::Main } else { Source::Fleeting(Uuid::ZERO) }
    }

    /// The name and id of the topic that a consumer means.
    pub(super) fn topic_of(&self, source: Source) -> (&str, Uuid) {
        match source {
            Source::Fleeting(id) => (FLEETING, id),
            // Subtopology 0 reads the main topic, and only its tasks commit.
            Source::Main | Source::Subtopology(_) => (&self.main, self.id(&self.main)),
        }
    }
}

/// Which of the two topics a list of names, or a pattern, selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) has_main: bool,
    pub(super) has_fleeting: bool,
}

impl Selection {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self { has_main: rng.happens(850), has_fleeting: rng.happens(500) }
    }

    pub(super) const fn or(self, other: Self) -> Self {
        Self {
            has_main: self.has_main || other.has_main,
            has_fleeting: self.has_fleeting || other.has_fleeting,
        }
    }

    /// In the order of the alphabet, with a topic that never exists.
    pub(super) fn names(self, topics: &Topics) -> Vec<String> {
        let mut names = vec!["absent".to_owned()];
        names.extend(self.has_main.then(|| topics.main.clone()));
        names.extend(self.has_fleeting.then(|| FLEETING.to_owned()));
        names.sort();
        names
    }

    /// As an application may give them: in another order, and one of them twice.
    pub(super) fn untidy_names(self, topics: &Topics) -> Vec<String> {
        let mut names = self.names(topics);
        names.reverse();
        names.push(names[0].clone());
        names
    }

    /// Each alternative is the beginning of other topics' names, which must not fit. Empty if nothing is selected.
    pub(super) fn pattern(self, topics: &Topics) -> String {
        let mut alternatives = Vec::new();
        alternatives.extend(self.has_main.then(|| format!("({})+", topics.main)));
        alternatives.extend(self.has_fleeting.then(|| "migr.nts|copier|made".to_owned()));
        alternatives.join("|")
    }
}
