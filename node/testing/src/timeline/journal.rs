//! Collects the steps of a running cluster, in bounded memory.

use super::activity::LastRequests;
use super::clients::Clients;
use super::details::TestOutcome;
use super::observations::{self, Evidence};
use super::spans::{Retention, TestSpans};
use super::{
    Details, Disruption, Fact, Lane, PartitionName, Step, Stored, Timeline, Write, printable, traces,
};
use crate::faults::RequestInfo;
use crate::faults::library::Library;
use crate::nodes::ClientRole;
use highwater_broker::node::Node;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::messages::DescribedRebalance;
use std::sync::Arc;
use tokio::time::Instant;

const STEPS_MAX: usize = 20_000;
pub(crate) const RECORDS_MAX: usize = 50_000;
/// How many steps [`Journal::early_fetch`] searches backwards.
const OVERTAKING_STEPS_MAX: usize = 64;

/// A step, with the request data from which traces and observations are derived.
pub(super) struct Entry {
    pub(super) step: Step,
    /// The position among all steps of the run. Unlike the step's number, eviction does not change it.
    pub(super) serial: u64,
    pub(super) group: Option<String>,
    pub(super) facts: Vec<Fact>,
    pub(super) connection: Option<u64>,
    pub(super) role: ClientRole,
    pub(super) library: Library,
    /// See [`RequestInfo::is_established`].
    pub(super) is_established: bool,
    /// The JoinGroup that the client sent next. A JoinGroup becomes a step only if it gets a response.
    pub(super) rejoin: Option<Rejoin>,
    pub(super) disruption: Disruption,
    pub(super) event: Option<Event>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejoin {
    SameMember,
    NewMember,
}

/// A step that is not a request, but affects how later requests are interpreted.
#[derive(PartialEq, Eq)]
pub(super) enum Event {
    ServiceDied,
    NodeDied(i32),
    /// The topic's offsets restart at 0.
    TopicRecreated(Arc<str>),
}

impl Entry {
    /// Whether the journal has every step from `earlier` to this one.
    pub(super) const fn is_contiguous_with(&self, earlier: &Self) -> bool {
        self.serial - earlier.serial == (self.step.number - earlier.step.number) as u64
    }

    fn weight(&self) -> usize {
        self.facts.iter().map(Fact::weight).sum()
    }

    /// Whether it is the same failed request as `other`.
    fn is_repeat_of(&self, other: &Self) -> bool {
        let Step { number, ms, times, .. } = other.step;
        self.step.mishap.is_some()
            && self.group == other.group
            && self.facts == other.facts
            && other.step == Step { number, ms, times, ..self.step.clone() }
    }
}

/// For each recorded connection that has closed, the serial of the first step after the close.
pub(super) type Connections = SortedMap<u64, Option<u64>>;

/// The partition counts of each topic, by the serial from which they apply.
pub(super) type PartitionCounts = SortedMap<Arc<str>, SortedMap<u64, usize>>;

pub(crate) struct Journal {
    started: Instant,
    /// Overrides the clock.
    #[cfg(test)]
    pub(super) fixed_ms: Option<u64>,
    entries: Vec<Entry>,
    next_serial: u64,
    weight: usize,
    /// The serials of the steps that were discarded because the journal was full.
    gaps: Vec<std::ops::Range<u64>>,
    spans: TestSpans,
    last_requests: LastRequests,
    connections: Connections,
    /// The offset after the last record that is known to be stored.
    log_ends: SortedMap<PartitionName, i64>,
    partition_counts: PartitionCounts,
    image: Arc<MetadataImage>,
    /// The nodes that last reported being the active controller. An isolated node may still do so wrongly.
    controllers: SortedSet<BrokerId>,
    /// Time and generation of each group's last rebalance.
    rebalances: SortedMap<String, (i64, i32)>,
}

impl Journal {
    pub(crate) fn new() -> Self {
        Self {
            started: Instant::now(),
            #[cfg(test)]
            fixed_ms: None,
            entries: Vec::new(),
            next_serial: 0,
            weight: 0,
            gaps: Vec::new(),
            spans: TestSpans::default(),
            last_requests: LastRequests::default(),
            connections: Connections::new(),
            log_ends: SortedMap::new(),
            partition_counts: PartitionCounts::new(),
            image: Arc::default(),
            controllers: SortedSet::new(),
            rebalances: SortedMap::new(),
        }
    }

    pub(crate) fn note(&mut self, lane: Lane, text: &str) {
        self.push(self.entry(self.step(lane, text)));
    }

    pub(crate) fn request(
        &mut self,
        info: RequestInfo<'_>,
        node: i32,
        facts: Vec<Fact>,
        disruption: Disruption,
    ) {
        let actions: Vec<_> =
            facts.iter().filter_map(|fact| fact.describe(info.group.unwrap_or_default())).collect();
        let text = if actions.is_empty() { format!("sends {:?}", info.request) } else { actions.join("; ") };
        let step = self.step(Lane::Client(printable(info.client)), &text);
        let step =
            Step { request: Some(info.request), node: Some(node), mishap: disruption.describe(), ..step };
        let entry = Entry {
            group: info.group.map(printable),
            facts,
            connection: Some(info.connection),
            role: info.role,
            library: info.library,
            is_established: info.is_established,
            disruption,
            ..self.entry(step)
        };
        if entry.fault().is_some() {
            self.spans.record_fault();
            self.fault_applied();
        }
        let test_start = self.spans.last_change();
        match self.entries.last_mut() {
            Some(last) if last.serial >= test_start && entry.is_repeat_of(last) => last.step.times += 1,
            _ => self.push(entry),
        }
    }

    /// Records that a fault has an effect now. The steps show only when a lasting fault began.
    pub(crate) fn fault_applied(&mut self) {
        self.last_requests.last_fault_ms = Some(self.now_ms());
    }

    /// The proxy calls this for every request, including those that never become a step.
    pub(crate) fn request_received(&mut self, info: RequestInfo<'_>) {
        self.last_requests.insert(info, self.now_ms());
    }

    pub(crate) fn join_started(&mut self, info: RequestInfo<'_>, rejoin: Rejoin) {
        let lane = Lane::Client(printable(info.client));
        let group = info.group.map(printable);
        let mut recent = self.entries.iter_mut().rev().take_while(|it| it.serial >= self.spans.last_change());
        if let Some(last) = recent.find(|it| it.group == group && it.step.lane == lane) {
            last.rejoin.get_or_insert(rejoin);
        }
    }

    /// Records the elections and recreated topics in this node's metadata.
    pub(crate) fn observe_node(&mut self, node: &Node) {
        if !node.controller().is_active() {
            self.controllers.remove(&node.id());
        } else if self.controllers.insert(node.id()) {
            self.note(Lane::Node(node.id().0), "becomes the controller");
        }
        let image = node.image();
        if image.offset() <= self.image.offset() {
            return;
        }
        let mut elected = SortedMap::<BrokerId, Vec<String>>::new();
        let mut created = Vec::new();
        for topic in image.topics() {
            self.record_partition_count(topic.name.clone(), topic.partitions.iter().count());
            if self.image.topic_by_id(topic.id).is_none() {
                created.push(topic.name.clone());
            }
            for (index, state) in topic.partitions.iter() {
                let before = self.image.partition(TopicPartition { topic_id: topic.id, partition: *index });
                let has_changed =
                    before.map_or(!topic.name.starts_with("__"), |before| before.leader != state.leader);
                if let Some(leader) = state.leader.filter(|_| has_changed) {
                    elected.entry(leader).or_default().push(format!("{}-{}", topic.name, index.0));
                }
            }
        }
        self.image = image;
        for topic in created {
            let had_records = !self.log_ends.take_if(|partition, _| partition.topic == topic).is_empty();
            if had_records {
                let step = self.step(Lane::Node(node.id().0), &format!("recreates {topic}"));
                self.push(Entry { event: Some(Event::TopicRecreated(topic)), ..self.entry(step) });
            }
        }
        for (leader, partitions) in elected {
            self.note(Lane::Node(leader.0), &format!("leads {}", partitions.join(", ")));
        }
    }

    /// Records the group's new rebalances. `clients` maps each member id to its `client.id`.
    pub(crate) fn observe_rebalances(
        &mut self,
        group: &str,
        last: Vec<DescribedRebalance>,
        clients: &SortedMap<String, String>,
    ) {
        for DescribedRebalance { timestamp_ms, generation, member_id, cause, .. } in last {
            let known = self.rebalances.entry(group.to_owned()).or_default();
            if *known < (timestamp_ms, generation) {
                *known = (timestamp_ms, generation);
                let member = clients
                    .iter()
                    .find(|(id, _)| member_id.contains(*id))
                    .map_or(&member_id, |(_, client)| client);
                self.note(
                    Lane::Group(printable(group)),
                    &format!("rebalances: {}", format!("{member} {cause}").trim_start()),
                );
            }
        }
    }

    pub(super) fn details(&self) -> Details {
        self.snapshot().1
    }

    /// Returns both views from a single analysis.
    pub(crate) fn snapshot(&self) -> (Timeline, Details) {
        let clients = Clients::of(&self.entries, &self.connections);
        let traces = traces::of(&self.entries, &clients);
        let analysis = self.analyze(&clients, &traces);
        let timeline = Timeline {
            findings: observations::findings(&analysis),
            steps: self.entries.iter().map(|entry| entry.step.clone()).collect(),
            records: traces.into_records(),
            steps_left_out: self.next_serial - self.entries.len() as u64,
            ..Timeline::default()
        };
        let (clients, client_of_step) = clients.into_details();
        let faults = self.entries.iter().filter_map(|it| Some((it.step.number, it.describe_fault()?)));
        let declared_faults = self.entries.iter().filter_map(Entry::fault).map(ToString::to_string).collect();
        (timeline, Details { clients, client_of_step, faults: faults.collect(), declared_faults, ..analysis })
    }

    /// Computes the observations of the whole run and of each test.
    fn analyze(&self, clients: &Clients, traces: &traces::Traces<'_>) -> Details {
        let evidence = Evidence::new(&self.entries, clients, traces, &self.partition_counts);
        let now = self.last_requests.between(0, self.now_ms());
        let mut tests = self.spans.details(&self.entries, self.next_serial);
        let ends: Vec<_> = self.spans.ends().map(|end| end.unwrap_or(&now)).collect();
        evidence.observe_tests(&mut tests, &ends);
        let observed = evidence.observe_run(&now, self.next_serial - self.entries.len() as u64);
        Details { tests, observed: Some(observed), ..Details::default() }
    }

    fn now_ms(&self) -> u64 {
        #[cfg(test)]
        if let Some(ms) = self.fixed_ms {
            return ms;
        }

        self.started.elapsed().as_millis() as u64
    }

    /// [`Self::push`] assigns the step's number.
    fn step(&self, lane: Lane, text: &str) -> Step {
        let text = printable(text);
        Step { number: 0, ms: self.now_ms(), lane, request: None, node: None, text, mishap: None, times: 1 }
    }

    fn entry(&self, step: Step) -> Entry {
        Entry {
            step,
            serial: self.next_serial,
            group: None,
            facts: Vec::new(),
            connection: None,
            role: ClientRole::Default,
            library: Library::Other,
            is_established: false,
            rejoin: None,
            disruption: Disruption::default(),
            event: None,
        }
    }

    fn push(&mut self, mut entry: Entry) {
        self.next_serial += 1;
        let weight = entry.weight();
        for retention in [Retention::FaultedOrNotPassed, Retention::NotPassed, Retention::Failed] {
            if !self.has_capacity(weight) {
                self.drop_passed_tests(retention);
            }
        }
        // Steps after a gap would mislead, so recording resumes only when a test starts or ends.
        let last_gap = self.gaps.last_mut().filter(|gap| gap.end == entry.serial);
        if let Some(gap) = last_gap.filter(|gap| gap.end > self.spans.last_change()) {
            gap.end += 1;
            return;
        }
        if !self.has_capacity(weight) {
            self.gaps.push(entry.serial..self.next_serial);
            return;
        }
        if let Some(connection) = entry.connection {
            self.connections.entry(connection).or_default();
        }
        self.weight += weight;
        let early_fetch = self.early_fetch(&entry);
        entry.step.number = self.entries.len() + 1;
        self.entries.push(entry);
        if let Some(index) = early_fetch {
            self.move_last_to(index);
        }
    }

    /// The broker can respond to a waiting fetch before it responds to the write that woke it. Returns the index
    /// of the first fetch that returned new records of this entry.
    fn early_fetch(&mut self, entry: &Entry) -> Option<usize> {
        let mut new_records = Vec::new();
        for fact in &entry.facts {
            if let Fact::Wrote(Write { partition, stored: Stored::At(first), records, .. }) = fact {
                let end = self.log_ends.entry(partition.clone()).or_default();
                if *first >= *end {
                    *end = first + records.len() as i64;
                    new_records.push((partition, *first));
                }
            }
        }
        let reads_them = |fact: &Fact| {
            let Fact::Read { partition, offsets, .. } = fact else { return false };
            new_records.iter().any(|(written, first)| *written == partition && offsets.contains(first))
        };
        let is_barrier = |it: &Entry| matches!(it.event, Some(Event::ServiceDied | Event::TopicRecreated(_)));
        let recent = self.entries.iter().enumerate().rev().take(OVERTAKING_STEPS_MAX);
        let recent = recent.take_while(|(_, it)| it.serial >= self.spans.last_change() && !is_barrier(it));
        recent.filter(|(_, it)| it.facts.iter().any(reads_them)).last().map(|(index, _)| index)
    }

    /// Moves the last entry to `index`, keeping numbers, serials and times ascending.
    fn move_last_to(&mut self, index: usize) {
        let moved = &mut self.entries[index..];
        let positions: Vec<_> = moved.iter().map(|entry| (entry.step.number, entry.serial)).collect();
        moved.rotate_right(1);
        moved[0].step.ms = moved[1].step.ms;
        for (entry, (number, serial)) in moved.iter_mut().zip(positions) {
            entry.step.number = number;
            entry.serial = serial;
        }
    }

    /// Whether the current test's steps are being discarded.
    pub(crate) fn is_full(&self) -> bool {
        self.gaps.last().is_some_and(|gap| gap.end == self.next_serial && gap.end > self.spans.last_change())
    }

    const fn has_capacity(&self, weight: usize) -> bool {
        self.entries.len() < STEPS_MAX && self.weight + weight <= RECORDS_MAX
    }

    /// Frees capacity for tests that may still fail.
    fn drop_passed_tests(&mut self, retention: Retention) {
        let Some(dropped) = self.spans.evict(retention) else { return };
        self.spans.retain_observations(self.details().tests);
        let is_needed = |entry: &Entry| matches!(entry.event, Some(Event::TopicRecreated(_)));
        self.entries.retain(|entry| is_needed(entry) || !dropped.contains(entry.serial));
        for (number, entry) in (1..).zip(&mut self.entries) {
            entry.step.number = number;
        }
        self.weight = self.entries.iter().map(Entry::weight).sum();
        let used: SortedSet<_> = self.entries.iter().filter_map(|entry| entry.connection).collect();
        self.connections.retain(|connection, _| used.contains(connection));
    }

    /// Tests may overlap, and a test may never end.
    pub(crate) fn begin_test(&mut self, name: &str, parent: Option<&str>) {
        self.spans.begin(printable(name), parent.map(printable).as_deref(), self.next_serial, self.now_ms());
    }

    /// Marks the newest test of this name as failed, whether or not it has ended.
    pub(crate) fn mark_failed(&mut self, name: &str) {
        self.spans.mark_failed(&printable(name));
    }

    pub(crate) fn end_test(&mut self, name: &str, outcome: TestOutcome) {
        self.spans.end(&printable(name), outcome, self.next_serial, self.now_ms(), &self.last_requests);
        self.last_requests.fault_reset_serial = self.next_serial;
    }

    pub(crate) fn faults_ended(&mut self) {
        self.note(Lane::Test, "ends the faults");
        self.last_requests.fault_reset_serial = self.next_serial;
    }

    pub(super) fn record_partition_count(&mut self, topic: Arc<str>, count: usize) {
        let counts = self.partition_counts.entry(topic).or_default();
        if counts.values().last() != Some(&count) {
            counts.insert(self.next_serial, count);
        }
    }

    pub(crate) fn connection_closed(&mut self, connection: u64) {
        if let Some(end) = self.connections.get_mut(&connection) {
            *end = Some(self.next_serial);
        }
    }

    pub(crate) fn node_died(&mut self, node: i32, text: &str) {
        let step = self.step(Lane::Node(node), text);
        self.push(Entry { event: Some(Event::NodeDied(node)), ..self.entry(step) });
    }

    pub(crate) fn service_crashed(&mut self) {
        let step = self.step(Lane::Test, "sees the service crash");
        self.push(Entry { event: Some(Event::ServiceDied), ..self.entry(step) });
    }

    pub(crate) fn service_died(&mut self) {
        let step = self.step(Lane::Test, "kills the service");
        self.spans.record_fault();
        self.push(Entry { event: Some(Event::ServiceDied), ..self.entry(step) });
    }
}
