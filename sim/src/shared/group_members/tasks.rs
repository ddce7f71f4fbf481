//! The units of work of simulated members (partitions and Streams tasks), their subscriptions, and their topic
//! metadata.

use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::Uuid;

use super::streams::INTERNAL_TOPICS;
use crate::shared::rng::Rng;

/// The name of a topic that the simulated admin client repeatedly creates, expands and deletes.
pub(super) const TRANSIENT_TOPIC: &str = "migrants";

/// The topic or Streams subtopology that a task belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TaskSource {
    /// The main topic, which producers write to and which is never deleted.
    Main,
    /// One incarnation of the topic [`TRANSIENT_TOPIC`], by topic id. Classic members know no topic ids and use
    /// the zero id.
    Transient(Uuid),
    Subtopology(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TaskRole {
    Active,
    Standby,
    Warmup,
}

/// A unit of assignment: a topic partition, or a task of a streams group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemberTask {
    pub(super) source: TaskSource,
    pub(super) partition: i32,
    pub(super) role: TaskRole,
}

pub(super) type MemberTasks = SortedSet<MemberTask>;

impl MemberTask {
    pub(super) const fn active(source: TaskSource, partition: i32) -> Self {
        Self { source, partition, role: TaskRole::Active }
    }

    pub(super) const fn as_active(self) -> Self {
        Self::active(self.source, self.partition)
    }

    /// Whether the task denotes the same partition for all members. This is false for [`TRANSIENT_TOPIC`],
    /// which is repeatedly deleted and recreated, so members may know different topics of that name.
    pub(super) const fn has_stable_identity(self) -> bool {
        !matches!(self.source, TaskSource::Transient(_))
    }
}

/// Returns the partition numbers of those `tasks` that have `role` (active, standby or warm-up), grouped by
/// their topic or Streams subtopology.
pub(super) fn by_source(tasks: &MemberTasks, role: TaskRole) -> SortedMap<TaskSource, Vec<i32>> {
    let mut sources = SortedMap::<_, Vec<_>>::new();
    for task in tasks.iter().filter(|task| task.role == role) {
        sources.entry(task.source).or_default().push(task.partition);
    }
    sources
}

/// A snapshot of the metadata of the topics that the group membership workload uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WorkloadTopics {
    pub(super) main: String,
    /// The id and partition count of each topic, by name.
    by_name: SortedMap<String, (Uuid, i32)>,
}

impl WorkloadTopics {
    /// Selects the topics that the simulated group members use from `all`, the name, id and partition count of
    /// every topic. Returns `None` if `main`, the topic that producers write to, does not exist yet.
    pub(crate) fn new<'a>(main: &str, all: impl Iterator<Item = (&'a str, Uuid, i32)>) -> Option<Self> {
        let relevant =
            all.filter(|(name, ..)| [main, TRANSIENT_TOPIC].contains(name) || INTERNAL_TOPICS.contains(name));
        let by_name: SortedMap<_, _> =
            relevant.map(|(name, id, count)| (name.to_owned(), (id, count))).collect();
        by_name.contains_key(main).then(|| Self { main: main.to_owned(), by_name })
    }

    /// Returns the topic's id, or the zero id if the topic does not exist.
    pub(super) fn id(&self, name: &str) -> Uuid {
        self.by_name.get(name).map_or(Uuid::ZERO, |(id, _)| *id)
    }

    /// Returns the topic's partition count, or 0 if the topic does not exist.
    pub(super) fn partitions(&self, name: &str) -> i32 {
        self.by_name.get(name).map_or(0, |(_, count)| *count)
    }

    pub(super) fn source_by_id(&self, id: Uuid) -> TaskSource {
        if id == self.id(&self.main) { TaskSource::Main } else { TaskSource::Transient(id) }
    }

    pub(super) fn source_by_name(&self, name: &str) -> TaskSource {
        if name == self.main { TaskSource::Main } else { TaskSource::Transient(Uuid::ZERO) }
    }

    /// Returns the name and id of the topic that group members use for `source`, a topic or Streams
    /// subtopology, in assignments and offset commits. For every subtopology this is the workload's main topic,
    /// because only the subtopology that reads it commits offsets.
    pub(super) fn topic_of(&self, source: TaskSource) -> (&str, Uuid) {
        match source {
            TaskSource::Transient(id) => (TRANSIENT_TOPIC, id),
            // Subtopology 0 reads the main topic, and only its tasks commit.
            TaskSource::Main | TaskSource::Subtopology(_) => (&self.main, self.id(&self.main)),
        }
    }
}

/// The topics that a subscription, by names or by pattern, includes: the main topic, which producers write to,
/// and the transient topic, which is repeatedly deleted and recreated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TopicSelection {
    pub(super) has_main: bool,
    pub(super) has_transient: bool,
}

impl TopicSelection {
    pub(super) fn random(rng: &mut Rng) -> Self {
        Self { has_main: rng.happens(850), has_transient: rng.happens(500) }
    }

    pub(super) const fn union(self, other: Self) -> Self {
        Self {
            has_main: self.has_main || other.has_main,
            has_transient: self.has_transient || other.has_transient,
        }
    }

    /// Returns the names of the subscribed topics in sorted order, plus the name of a topic that never exists.
    pub(super) fn names(self, topics: &WorkloadTopics) -> Vec<String> {
        let mut names = vec!["absent".to_owned()];
        names.extend(self.has_main.then(|| topics.main.clone()));
        names.extend(self.has_transient.then(|| TRANSIENT_TOPIC.to_owned()));
        names.sort();
        names
    }

    /// Returns the names of the subscribed topics as an application might pass them: in reverse order, and with
    /// one duplicate.
    pub(super) fn unnormalised_names(self, topics: &WorkloadTopics) -> Vec<String> {
        let mut names = self.names(topics);
        names.reverse();
        names.push(names[0].clone());
        names
    }

    /// Returns a regular expression for the subscribed topics, or an empty string if there are none. The
    /// expression also matches prefixes of other topics' names, which the coordinator must not treat as
    /// matches.
    pub(super) fn pattern(self, topics: &WorkloadTopics) -> String {
        let mut alternatives = Vec::new();
        alternatives.extend(self.has_main.then(|| format!("({})+", topics.main)));
        alternatives.extend(self.has_transient.then(|| "migr.nts|copier|made".to_owned()));
        alternatives.join("|")
    }
}
