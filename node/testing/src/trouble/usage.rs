//! Which requests a run sent to which topics and groups, test by test. A sweep spreads its troubles over them.

use super::Request;
use super::fault::BETWEEN_TESTS;
use super::library::Library;
use super::plan::Sighting;
use crate::Selector;
use crate::timeline::Fact;
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};

/// Of topics, of groups and of the writers of a topic, in one test or in the whole run.
const NAMES_MAX: usize = 10_000;
const TESTS_MAX: usize = 100_000;

/// What clients asked of one cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) whole: Scope,
    /// Has [`BETWEEN_TESTS`] for the requests outside of all tests.
    pub(crate) tests: SortedMap<String, Scope>,
    /// Then nobody can tell which test has sent a request.
    pub(crate) have_tests_overlapped: bool,
    /// Some names came after the limit, and were not counted.
    pub(crate) is_incomplete: bool,
    /// Whether some client does not survive the death of a node, whichever request causes it.
    #[serde(default)]
    pub(crate) needs_all_nodes: bool,
    /// The selectors that have matched a request. Others may be misspelt.
    #[serde(default)]
    pub(crate) matched: Vec<Selector>,
    /// Whether some client does not survive a moment without any node.
    #[serde(skip)]
    needs_some_node: bool,
    /// The tests that have begun and not ended, the oldest first.
    #[serde(skip)]
    running: Vec<String>,
    #[serde(skip)]
    topics_with_own_partitions: SortedSet<String>,
}

/// The requests of one test, or of the whole run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Scope {
    pub(crate) topics: Names,
    pub(crate) groups: Names,
    /// InitProducerId and EndTxn, which name neither.
    pub(crate) producers: Requests,
}

pub(crate) type Requests = SortedMap<Request, Counts>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Names {
    /// In the order of their first requests.
    pub(crate) order: Vec<String>,
    pub(crate) requests: SortedMap<String, Requests>,
}

/// The successful requests of one kind to one topic or group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    pub(crate) all: u32,
    pub(crate) of_services: u32,
    #[serde(default)]
    pub(crate) libraries: SortedSet<Library>,
    /// Whether a member of a group has sent one.
    pub(crate) has_member: bool,
    pub(crate) partitions: SortedSet<i32>,
    /// Whether nobody has chosen the topic's number of partitions.
    pub(crate) has_default_partitions: bool,
    /// For each `client.id`, how many of its writes were results of records that it had read. `None` if its first write was not.
    pub(crate) results: SortedMap<String, Option<u32>>,
}

/// What the proxy knows about the sender of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sender {
    pub(crate) is_member: bool,
    /// It writes while a group works on records of another topic.
    pub(crate) writes_result: bool,
}

impl Usage {
    pub(crate) fn begin_test(&mut self, test: &str) {
        if self.running.iter().any(|running| running == test) {
            return;
        }
        if self.tests.len().max(self.running.len()) >= TESTS_MAX {
            self.is_incomplete = true;
            return;
        }
        self.have_tests_overlapped |= !self.running.is_empty();
        self.running.push(test.to_owned());
        self.tests.entry(test.to_owned()).or_default();
    }

    pub(crate) fn end_test(&mut self, test: &str) {
        self.running.retain(|running| running != test);
    }

    /// The newest test that has not ended, or [`BETWEEN_TESTS`].
    pub(crate) fn current_test(&self) -> &str {
        self.running.last().map_or(BETWEEN_TESTS, String::as_str)
    }

    #[cfg(not(madsim))]
    pub(crate) fn running_tests(&self) -> &[String] {
        &self.running
    }

    /// What a cluster of this size reports.
    #[cfg(not(madsim))]
    pub(crate) fn with_nodes(&self, nodes: usize) -> Self {
        Self { needs_all_nodes: self.needs_all_nodes || self.needs_some_node && nodes == 1, ..self.clone() }
    }

    pub(crate) fn current_scope(&self) -> Option<&Scope> {
        self.tests.get(self.current_test())
    }

    /// A client has created this topic, or tried to, with a number of partitions.
    pub(crate) fn partitions_chosen(&mut self, topic: &str) {
        // Ten times the names that are counted, since most tests create more topics than they use.
        if self.topics_with_own_partitions.len() < 10 * NAMES_MAX {
            self.topics_with_own_partitions.insert(topic.to_owned());
        }
    }

    pub(crate) fn has_default_partitions(&self, topic: &str) -> bool {
        !topic.starts_with("__") && !self.topics_with_own_partitions.contains(topic)
    }

    /// Gives the names of a request their places in the order, whether or not it succeeds.
    pub(crate) fn see(&mut self, seen: Sighting<'_>) {
        // Members of earlier tests may still send these, and would shift the order.
        if matches!(seen.request, Request::Heartbeat | Request::LeaveGroup) {
            return;
        }
        self.needs_all_nodes |= matches!(
            (seen.library, seen.request),
            (Library::FranzGo, _) | (Library::Sarama, Request::Produce)
        );
        self.needs_some_node |= seen.library == Library::KafkaJs && seen.request == Request::JoinGroup;
        let mut has_room = true;
        for scope in self.scopes() {
            if let Some(group) = seen.group {
                has_room &= scope.groups.add(group);
            }
            for place in seen.facts.iter().filter_map(Fact::place) {
                has_room &= scope.topics.add(&place.topic);
            }
        }
        self.is_incomplete |= !has_room;
    }

    /// Counts a request that has succeeded, as [`super::plan::Plan`] counts it for a trouble's `nth`.
    pub(crate) fn count(&mut self, seen: Sighting<'_>, sender: Sender) {
        let mut partitions = SortedMap::<&str, (bool, Vec<i32>)>::new();
        if matches!(seen.request, Request::Produce | Request::Fetch) {
            for place in seen.facts.iter().filter_map(Fact::place) {
                let is_default = self.has_default_partitions(&place.topic);
                partitions.entry(&place.topic).or_insert((is_default, Vec::new())).1.push(place.partition);
            }
        }
        for scope in self.scopes() {
            if let Some(group) = seen.group {
                scope.groups.counts(group, seen.request).into_iter().for_each(|it| it.add(seen, sender));
            } else if !seen.request.has_partitions() {
                scope.producers.entry(seen.request).or_default().add(seen, sender);
            }
            for (topic, (is_default, partitions)) in &partitions {
                let Some(counts) = scope.topics.counts(topic, seen.request) else { continue };
                counts.add(seen, sender);
                counts.partitions.extend(partitions.iter().copied());
                counts.has_default_partitions = *is_default;
            }
        }
    }

    fn scopes(&mut self) -> [&mut Scope; 2] {
        let test = self.current_test().to_owned();
        [&mut self.whole, self.tests.entry(test).or_default()]
    }
}

impl Names {
    /// Returns false if there is no room for a new name.
    fn add(&mut self, name: &str) -> bool {
        if self.requests.contains_key(name) {
            return true;
        }
        if self.order.len() >= NAMES_MAX {
            return false;
        }
        self.order.push(name.to_owned());
        self.requests.insert(name.to_owned(), Requests::new());
        true
    }

    fn counts(&mut self, name: &str, request: Request) -> Option<&mut Counts> {
        Some(self.requests.get_mut(name)?.entry(request).or_default())
    }
}

impl Counts {
    fn add(&mut self, seen: Sighting<'_>, sender: Sender) {
        self.all = self.all.saturating_add(1);
        self.of_services = self.of_services.saturating_add(u32::from(seen.is_service));
        self.libraries.insert(seen.library);
        self.has_member |= sender.is_member;
        if seen.request == Request::Produce && self.results.len() < NAMES_MAX {
            let results =
                self.results.entry(seen.client.to_owned()).or_insert(sender.writes_result.then_some(0));
            *results = results.map(|count| count.saturating_add(u32::from(sender.writes_result)));
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::{Library, Request, Sighting, Usage};

    #[test]
    fn a_member_with_kafkajs_needs_one_node_that_lives() {
        let mut usage = Usage::default();
        usage.see(Sighting {
            request: Request::JoinGroup,
            client: "billing",
            group: Some("billing"),
            facts: &[],
            connection: 1,
            is_service: true,
            library: Library::KafkaJs,
            is_established: true,
        });
        assert_eq!([1, 3].map(|nodes| usage.with_nodes(nodes).needs_all_nodes), [true, false]);
    }
}
