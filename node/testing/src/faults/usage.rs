//! Counts a run's requests by test, topic and group. A sweep distributes its faults over them.

use super::Request;
use super::RequestInfo;
use super::fault::BETWEEN_TESTS;
use super::library::Library;
use crate::Selector;
use crate::nodes::ClientRole;
use crate::timeline::Fact;
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};

/// The limit on topics, on groups, and on the writers of a topic, in one test or in the whole run.
const NAMES_MAX: usize = 10_000;
const TESTS_MAX: usize = 100_000;
/// Go names a subtest `parent/child`, and Node.js `parent > child`.
const SUBTEST_SEPARATORS: [&str; 2] = ["/", " > "];

/// The request statistics of one cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Usage {
    #[serde(rename = "whole")]
    pub(crate) run: ScopeUsage,
    /// Has [`BETWEEN_TESTS`] for the requests outside of all tests.
    pub(crate) tests: SortedMap<String, ScopeUsage>,
    /// Whether tests ran concurrently, so that requests cannot be attributed to them.
    pub(crate) have_tests_overlapped: bool,
    /// Whether some names exceeded a limit and were not counted.
    pub(crate) is_incomplete: bool,
    /// Whether some client does not survive the death of a node, whichever request causes it.
    #[serde(default)]
    pub(crate) needs_all_nodes: bool,
    /// The libraries that have sent a request for which they have a known limit.
    #[serde(default)]
    pub(crate) limited_libraries: SortedSet<Library>,
    /// The selectors that have matched a request. Others may be misspelt.
    #[serde(default)]
    pub(crate) matched: Vec<Selector>,
    /// Whether some client does not survive a moment without any node.
    #[serde(skip)]
    needs_some_node: bool,
    /// The tests that have begun and not ended, the oldest first.
    #[serde(skip)]
    running: Vec<String>,
    /// The test that a Rust cluster derives from its thread's name. It encloses any explicitly marked test.
    #[serde(default)]
    pub(crate) implicit_test: Option<String>,
    #[serde(skip)]
    topics_with_explicit_partitions: SortedSet<String>,
}

/// The requests of one test, or of the whole run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScopeUsage {
    pub(crate) topics: NamedRequests,
    pub(crate) groups: NamedRequests,
    /// InitProducerId and EndTxn, which name neither.
    pub(crate) producers: CountsByRequest,
}

pub(crate) type CountsByRequest = SortedMap<Request, RequestCounts>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NamedRequests {
    /// In the order of their first requests.
    pub(crate) order: Vec<String>,
    pub(crate) requests: SortedMap<String, CountsByRequest>,
}

/// The successful requests of one kind to one topic or group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestCounts {
    pub(crate) all: u32,
    #[serde(rename = "of_services")]
    pub(crate) from_services: u32,
    #[serde(default)]
    pub(crate) libraries: SortedSet<Library>,
    /// Whether a member of a group has sent one.
    pub(crate) has_member: bool,
    /// Whether any of them was a write with `acks=0` or `acks=1`.
    #[serde(default)]
    pub(crate) has_weak_acks: bool,
    pub(crate) partitions: SortedSet<i32>,
    /// Whether the topic was created without an explicit partition count.
    pub(crate) has_default_partitions: bool,
    /// The number of output writes (see [`SenderInfo::writes_output`]) of each `client.id`, or `None` if its first
    /// write was not one.
    #[serde(rename = "results")]
    pub(crate) output_writes: SortedMap<String, Option<u32>>,
}

/// The proxy's observations about the sender of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SenderInfo {
    pub(crate) is_member: bool,
    /// Whether the request is a write with `acks=0` or `acks=1`.
    pub(crate) has_weak_acks: bool,
    /// Whether the request is a write that follows a group's fetch from another topic, through the same address.
    pub(crate) writes_output: bool,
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
        self.have_tests_overlapped |= self.running.iter().any(|other| !self.encloses(other, test));
        self.running.push(test.to_owned());
        self.tests.entry(test.to_owned()).or_default();
    }

    pub(crate) fn end_test(&mut self, test: &str) {
        self.running.retain(|running| running != test);
    }

    /// Whether `inner` is a subtest of `outer`, at any depth. This is the only definition of nesting.
    fn encloses(&self, outer: &str, inner: &str) -> bool {
        let starts_subtest =
            |rest: &str| SUBTEST_SEPARATORS.iter().any(|separator| rest.starts_with(separator));
        inner.strip_prefix(outer).is_some_and(starts_subtest)
            || (self.implicit_test.as_deref() == Some(outer) && inner != outer)
    }

    /// The newest running test that encloses `test`.
    pub(crate) fn parent_of(&self, test: &str) -> Option<&str> {
        self.running.iter().map(String::as_str).rfind(|outer| self.encloses(outer, test))
    }

    /// The running tests that enclose no other running test.
    pub(super) fn innermost_tests(&self) -> impl Iterator<Item = &String> {
        self.running.iter().filter(|test| !self.running.iter().any(|other| self.encloses(test, other)))
    }

    /// Whether a client outside the fault-free address has used a topic or a group.
    pub(crate) const fn has_requests(&self) -> bool {
        !self.run.topics.order.is_empty() || !self.run.groups.order.is_empty()
    }

    /// The newest test that has not ended, or [`BETWEEN_TESTS`].
    pub(crate) fn current_test(&self) -> &str {
        self.running.last().map_or(BETWEEN_TESTS, String::as_str)
    }

    pub(crate) fn running_tests(&self) -> &[String] {
        &self.running
    }

    /// Returns the usage to report for a cluster of this size.
    #[cfg(not(madsim))]
    pub(crate) fn with_nodes(&self, nodes: usize) -> Self {
        Self { needs_all_nodes: self.needs_all_nodes || self.needs_some_node && nodes == 1, ..self.clone() }
    }

    pub(crate) fn current_scope(&self) -> Option<&ScopeUsage> {
        self.tests.get(self.current_test())
    }

    /// Records that a client created this topic, or tried to, with an explicit partition count.
    pub(crate) fn record_explicit_partitions(&mut self, topic: &str) {
        // Ten times the names that are counted, since most tests create more topics than they use.
        if self.topics_with_explicit_partitions.len() < 10 * NAMES_MAX {
            self.topics_with_explicit_partitions.insert(topic.to_owned());
        }
    }

    pub(crate) fn has_default_partitions(&self, topic: &str) -> bool {
        !topic.starts_with("__") && !self.topics_with_explicit_partitions.contains(topic)
    }

    /// Records the order in which topics and groups first appear, whether or not the request succeeds.
    pub(crate) fn observe(&mut self, info: RequestInfo<'_>) {
        // Members of earlier tests may still send these, and would shift the order.
        if matches!(info.request, Request::Heartbeat | Request::LeaveGroup) {
            return;
        }
        match (info.library, info.request) {
            (Library::FranzGo, _) | (Library::Sarama, Request::Produce) => {
                self.needs_all_nodes = true;
                self.limited_libraries.insert(info.library);
            }
            (Library::KafkaJs, Request::JoinGroup) => {
                self.needs_some_node = true;
                self.limited_libraries.insert(info.library);
            }
            _ => {}
        }
        let mut has_capacity = true;
        for scope in self.scopes() {
            if let Some(group) = info.group {
                has_capacity &= scope.groups.add(group);
            }
            for partition in info.facts.iter().filter_map(Fact::partition) {
                has_capacity &= scope.topics.add(&partition.topic);
            }
        }
        self.is_incomplete |= !has_capacity;
    }

    /// Counts a successful request, in the same way as for a fault's `nth`.
    pub(crate) fn count(&mut self, info: RequestInfo<'_>, sender: SenderInfo) {
        let mut partitions = SortedMap::<&str, (bool, Vec<i32>)>::new();
        if matches!(info.request, Request::Produce | Request::Fetch) {
            for partition in info.facts.iter().filter_map(Fact::partition) {
                let is_default = self.has_default_partitions(&partition.topic);
                partitions
                    .entry(&partition.topic)
                    .or_insert((is_default, Vec::new()))
                    .1
                    .push(partition.index);
            }
        }
        for scope in self.scopes() {
            if let Some(group) = info.group {
                scope.groups.counts(group, info.request).into_iter().for_each(|it| it.add(info, sender));
            } else if !info.request.has_partitions() {
                scope.producers.entry(info.request).or_default().add(info, sender);
            }
            for (topic, (is_default, partitions)) in &partitions {
                let Some(counts) = scope.topics.counts(topic, info.request) else { continue };
                counts.add(info, sender);
                counts.partitions.extend(partitions.iter().copied());
                counts.has_default_partitions = *is_default;
            }
        }
    }

    fn scopes(&mut self) -> [&mut ScopeUsage; 2] {
        let test = self.current_test().to_owned();
        [&mut self.run, self.tests.entry(test).or_default()]
    }
}

impl NamedRequests {
    /// Returns false if the name is new and the limit is reached.
    fn add(&mut self, name: &str) -> bool {
        if self.requests.contains_key(name) {
            return true;
        }
        if self.order.len() >= NAMES_MAX {
            return false;
        }
        self.order.push(name.to_owned());
        self.requests.insert(name.to_owned(), CountsByRequest::new());
        true
    }

    fn counts(&mut self, name: &str, request: Request) -> Option<&mut RequestCounts> {
        Some(self.requests.get_mut(name)?.entry(request).or_default())
    }
}

impl RequestCounts {
    #[cfg(not(madsim))]
    pub(crate) fn has_output_writes(&self) -> bool {
        self.output_writes.values().flatten().any(|count| *count > 0)
    }

    fn add(&mut self, info: RequestInfo<'_>, sender: SenderInfo) {
        self.all = self.all.saturating_add(1);
        self.from_services = self.from_services.saturating_add(u32::from(info.role == ClientRole::Service));
        self.libraries.insert(info.library);
        self.has_weak_acks |= sender.has_weak_acks;
        self.has_member |= sender.is_member;
        if info.request == Request::Produce && self.output_writes.len() < NAMES_MAX {
            let output_writes =
                self.output_writes.entry(info.client.to_owned()).or_insert(sender.writes_output.then_some(0));
            *output_writes = output_writes.map(|count| count.saturating_add(u32::from(sender.writes_output)));
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::{ClientRole, Library, Request, RequestInfo, Usage};

    #[test]
    fn a_kafkajs_member_needs_one_running_node() {
        let mut usage = Usage::default();
        usage.observe(RequestInfo {
            request: Request::JoinGroup,
            client: "billing",
            group: Some("billing"),
            facts: &[],
            connection: 1,
            role: ClientRole::Service,
            library: Library::KafkaJs,
            is_established: true,
        });
        assert_eq!([1, 3].map(|nodes| usage.with_nodes(nodes).needs_all_nodes), [true, false]);
    }
}
