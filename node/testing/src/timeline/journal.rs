//! Collects the steps of a running cluster, in bounded memory.

use super::clients::Clients;
use super::findings::{self, Evidence};
use super::spans::{Keep, Spans};
use super::{Details, Fact, Lane, Mishap, Place, Step, Stored, Timeline, Write, printable, ways};
use crate::trouble::library::Library;
use crate::trouble::plan::Sighting;
use highwater_broker::node::Node;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::messages::DescribedRebalance;
use std::sync::Arc;
use tokio::time::Instant;

const STEPS_MAX: usize = 20_000;
pub(crate) const RECORDS_MAX: usize = 50_000;
/// How many steps before a write the fetch that has read it is looked for.
const OVERTAKING_STEPS_MAX: usize = 64;

/// A step with all that the hints need to know about it.
pub(super) struct Entry {
    pub(super) step: Step,
    /// Counts all steps of the run. Unlike the step's number, it stays when earlier steps are dropped.
    pub(super) serial: u64,
    pub(super) group: Option<String>,
    pub(super) facts: Vec<Fact>,
    pub(super) connection: Option<u64>,
    pub(super) is_service: bool,
    pub(super) library: Library,
    /// See [`Sighting::is_established`].
    pub(super) is_established: bool,
    /// The JoinGroup that its client has sent next. That becomes a step only with its response, which may never come.
    pub(super) rejoin: Option<Rejoin>,
    pub(super) mishap: Mishap,
    pub(super) event: Option<Event>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejoin {
    SameMember,
    NewMember,
}

/// A step that is no request, and that changes what later requests mean.
#[derive(PartialEq, Eq)]
pub(super) enum Event {
    ServiceDied,
    NodeDied(i32),
    /// Its offsets begin at 0 again.
    TopicRecreated(Arc<str>),
}

impl Entry {
    fn weight(&self) -> usize {
        self.facts.iter().map(Fact::weight).sum()
    }

    /// Whether it is the same failed request as `other`.
    fn repeats(&self, other: &Self) -> bool {
        let Step { number, ms, times, .. } = other.step;
        self.step.mishap.is_some()
            && self.facts == other.facts
            && other.step == Step { number, ms, times, ..self.step.clone() }
    }
}

/// For each connection that has taken a step, the serial of the first step after its end.
pub(super) type Connections = SortedMap<u64, Option<u64>>;

pub(crate) struct Journal {
    began: Instant,
    /// Stands in for the clock.
    #[cfg(test)]
    pub(super) fixed_ms: Option<u64>,
    entries: Vec<Entry>,
    next_serial: u64,
    weight: usize,
    /// The serials of the steps that found no room.
    gaps: Vec<std::ops::Range<u64>>,
    spans: Spans,
    connections: Connections,
    /// The offset behind the last record that is known to be stored.
    log_ends: SortedMap<Place, i64>,
    image: Arc<MetadataImage>,
    /// Nodes that were the controller at the last look. One that is cut off may not know that it is no more.
    controllers: SortedSet<BrokerId>,
    /// Time and generation of each group's last rebalance.
    rebalances: SortedMap<String, (i64, i32)>,
}

impl Journal {
    pub(crate) fn new() -> Self {
        Self {
            began: Instant::now(),
            #[cfg(test)]
            fixed_ms: None,
            entries: Vec::new(),
            next_serial: 0,
            weight: 0,
            gaps: Vec::new(),
            spans: Spans::default(),
            connections: Connections::new(),
            log_ends: SortedMap::new(),
            image: Arc::default(),
            controllers: SortedSet::new(),
            rebalances: SortedMap::new(),
        }
    }

    pub(crate) fn note(&mut self, lane: Lane, text: &str) {
        self.push(self.entry(self.step(lane, text)));
    }

    pub(crate) fn request(&mut self, seen: Sighting<'_>, node: i32, facts: Vec<Fact>, mishap: Mishap) {
        let told: Vec<_> =
            facts.iter().filter_map(|fact| fact.told(seen.group.unwrap_or_default())).collect();
        let text = if told.is_empty() { format!("sends {:?}", seen.request) } else { told.join("; ") };
        let step = self.step(Lane::Client(printable(seen.client)), &text);
        let step = Step { request: Some(seen.request), node: Some(node), mishap: mishap.words(), ..step };
        let entry = Entry {
            group: seen.group.map(printable),
            facts,
            connection: Some(seen.connection),
            is_service: seen.is_service,
            library: seen.library,
            is_established: seen.is_established,
            mishap,
            ..self.entry(step)
        };
        if entry.trouble().is_some() {
            self.spans.see_trouble();
        }
        let test_began = self.spans.last_change();
        match self.entries.last_mut() {
            Some(last) if last.serial >= test_began && entry.repeats(last) => last.step.times += 1,
            _ => self.push(entry),
        }
    }

    pub(crate) fn join_began(&mut self, seen: Sighting<'_>, rejoin: Rejoin) {
        let lane = Lane::Client(printable(seen.client));
        let group = seen.group.map(printable);
        if let Some(last) = self.entries.iter_mut().rfind(|it| it.group == group && it.step.lane == lane) {
            last.rejoin.get_or_insert(rejoin);
        }
    }

    /// Notes the elections that this node knows of.
    pub(crate) fn see_node(&mut self, node: &Node) {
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
            if self.image.topic_by_id(topic.id).is_none() {
                created.push(topic.name.clone());
            }
            for (index, state) in topic.partitions.iter() {
                let before = self.image.partition(TopicPartition { topic_id: topic.id, partition: *index });
                let is_news =
                    before.map_or(!topic.name.starts_with("__"), |before| before.leader != state.leader);
                if let Some(leader) = state.leader.filter(|_| is_news) {
                    elected.entry(leader).or_default().push(format!("{}-{}", topic.name, index.0));
                }
            }
        }
        self.image = image;
        for topic in created {
            let had_records = !self.log_ends.take_if(|place, _| place.topic == topic).is_empty();
            if had_records {
                let step = self.step(Lane::Node(node.id().0), &format!("creates {topic} anew"));
                self.push(Entry { event: Some(Event::TopicRecreated(topic)), ..self.entry(step) });
            }
        }
        for (leader, partitions) in elected {
            self.note(Lane::Node(leader.0), &format!("leads {}", partitions.join(", ")));
        }
    }

    /// Notes those of a group's last rebalances that are new. `clients` has the `client.id` of each member.
    pub(crate) fn see_rebalances(
        &mut self,
        group: &str,
        last: Vec<DescribedRebalance>,
        clients: &SortedMap<String, String>,
    ) {
        for DescribedRebalance { timestamp_ms, generation, member_id, cause, .. } in last {
            let known = self.rebalances.entry(group.to_owned()).or_default();
            if *known < (timestamp_ms, generation) {
                *known = (timestamp_ms, generation);
                let who = clients
                    .iter()
                    .find(|(id, _)| member_id.contains(*id))
                    .map_or(&member_id, |(_, client)| client);
                self.note(
                    Lane::Group(printable(group)),
                    &format!("rebalances: {}", format!("{who} {cause}").trim_start()),
                );
            }
        }
    }

    pub(crate) fn timeline(&self) -> Timeline {
        let clients = Clients::of(&self.entries, &self.connections);
        let ways = ways::of(&self.entries, &clients);
        let evidence = Evidence { entries: &self.entries, clients: &clients, ways: &ways };
        let parts = self.spans.parts(self.now_ms(), &self.gaps);
        Timeline {
            findings: findings::of(evidence, &parts),
            steps: self.entries.iter().map(|entry| entry.step.clone()).collect(),
            records: ways.into_records(),
            steps_left_out: self.next_serial - self.entries.len() as u64,
            ..Timeline::default()
        }
    }

    pub(crate) fn details(&self) -> Details {
        let clients = Clients::of(&self.entries, &self.connections);
        let ways = ways::of(&self.entries, &clients);
        let evidence = Evidence { entries: &self.entries, clients: &clients, ways: &ways };
        let diagnoses = findings::diagnoses(evidence, &self.spans.parts(self.now_ms(), &self.gaps));
        let (clients, client_of_step) = clients.into_details();
        let troubled = self.entries.iter().filter_map(|it| Some((it.step.number, it.trouble()?.to_string())));
        Details {
            clients,
            client_of_step,
            troubles: troubled.collect(),
            diagnoses,
            tests: self.spans.details(&self.entries, self.next_serial),
        }
    }

    fn now_ms(&self) -> u64 {
        #[cfg(test)]
        if let Some(ms) = self.fixed_ms {
            return ms;
        }

        self.began.elapsed().as_millis() as u64
    }

    /// It gets its number when it is pushed.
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
            is_service: false,
            library: Library::Other,
            is_established: false,
            rejoin: None,
            mishap: Mishap::default(),
            event: None,
        }
    }

    fn push(&mut self, mut entry: Entry) {
        self.next_serial += 1;
        let weight = entry.weight();
        for keep in [Keep::Troubled, Keep::NotPassed, Keep::Failed] {
            if !self.has_room(weight) {
                self.drop_passed_tests(keep);
            }
        }
        // After a gap, a test's steps would mislead. The next test may find room again.
        let last_gap = self.gaps.last_mut().filter(|gap| gap.end == entry.serial);
        if let Some(gap) = last_gap.filter(|gap| gap.end > self.spans.last_change()) {
            gap.end += 1;
            return;
        }
        if !self.has_room(weight) {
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

    /// The broker can answer a waiting fetch before it answers the write that has woken it. Returns the index of the first fetch
    /// that has read new records of this entry.
    fn early_fetch(&mut self, entry: &Entry) -> Option<usize> {
        let mut new_records = Vec::new();
        for fact in &entry.facts {
            if let Fact::Wrote(Write { place, stored: Stored::At(first), records, .. }) = fact {
                let end = self.log_ends.entry(place.clone()).or_default();
                if *first >= *end {
                    *end = first + records.len() as i64;
                    new_records.push((place, *first));
                }
            }
        }
        let reads_them = |fact: &Fact| {
            let Fact::Read { place, offsets, .. } = fact else { return false };
            new_records.iter().any(|(written, first)| *written == place && offsets.contains(first))
        };
        let is_barrier = |it: &Entry| matches!(it.event, Some(Event::ServiceDied | Event::TopicRecreated(_)));
        let recent = self.entries.iter().enumerate().rev().take(OVERTAKING_STEPS_MAX);
        let recent = recent.take_while(|(_, it)| it.serial >= self.spans.last_change() && !is_barrier(it));
        recent.filter(|(_, it)| it.facts.iter().any(reads_them)).last().map(|(index, _)| index)
    }

    /// Numbers, serials and times stay in their order.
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

    /// Whether the steps of the present test are left out.
    pub(crate) fn is_full(&self) -> bool {
        self.gaps.last().is_some_and(|gap| gap.end == self.next_serial && gap.end > self.spans.last_change())
    }

    const fn has_room(&self, weight: usize) -> bool {
        self.entries.len() < STEPS_MAX && self.weight + weight <= RECORDS_MAX
    }

    /// Makes room for the test that may fail yet.
    fn drop_passed_tests(&mut self, keep: Keep) {
        let Some(dropped) = self.spans.give_up(keep) else { return };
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
    pub(crate) fn begin_test(&mut self, name: &str) {
        self.spans.begin(printable(name), self.next_serial);
    }

    pub(crate) fn end_test(&mut self, name: &str, has_failed: bool) {
        self.spans.end(&printable(name), has_failed, self.next_serial, self.now_ms());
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
        self.spans.see_trouble();
        self.push(Entry { event: Some(Event::ServiceDied), ..self.entry(step) });
    }
}
