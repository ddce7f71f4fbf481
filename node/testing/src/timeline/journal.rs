//! Collects the steps of a running cluster, in bounded memory.

use super::{Details, Fact, Lane, Step, Timeline, Visit, findings, printable, ways};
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

pub(super) struct Entry {
    pub(super) step: Step,
    pub(super) group: Option<String>,
    pub(super) facts: Vec<Fact>,
}

impl Entry {
    pub(super) fn visit(&self) -> Visit {
        Visit { step: self.step.number, client: self.step.lane.to_string(), group: self.group.clone() }
    }
}

pub(crate) struct Journal {
    began: Instant,
    entries: Vec<Entry>,
    weight: usize,
    left_out: u64,
    details: Details,
    image: Arc<MetadataImage>,
    /// Nodes that were the controller at the last look. One that is cut off may not know that it is no more.
    controllers: SortedSet<BrokerId>,
    /// Time and generation of each group's last rebalance.
    rebalances: SortedMap<String, (i64, i32)>,
}

impl Journal {
    pub(crate) fn new() -> Self {
        let (entries, details, image, controllers, rebalances) = Default::default();
        Self {
            began: Instant::now(),
            entries,
            weight: 0,
            left_out: 0,
            details,
            image,
            controllers,
            rebalances,
        }
    }

    pub(crate) fn note(&mut self, lane: Lane, text: &str) {
        self.push(Entry { step: self.step(lane, text), group: None, facts: Vec::new() });
    }

    /// `trouble` is the sentence of the injected trouble that the request met. A mishap without it is the broker's own error.
    pub(crate) fn request(
        &mut self,
        seen: Sighting<'_>,
        node: i32,
        facts: Vec<Fact>,
        mishap: Option<String>,
        trouble: Option<String>,
    ) {
        let told: Vec<_> = facts.iter().map(|fact| fact.told(seen.group.unwrap_or_default())).collect();
        let text = if told.is_empty() { format!("sends {:?}", seen.request) } else { told.join("; ") };
        let step = self.step(Lane::Client(printable(seen.client)), &text);
        let step = Step { request: Some(seen.request), node: Some(node), mishap, ..step };
        let is_again = |last: &&mut Entry| {
            let Step { number, ms, times, .. } = last.step;
            step.mishap.is_some()
                && last.facts == facts
                && last.step == Step { number, ms, times, ..step.clone() }
        };
        match self.entries.last_mut().filter(is_again) {
            Some(last) => last.step.times += 1,
            None => self.push(Entry { step, group: seen.group.map(printable), facts }),
        }
        self.details.troubles.extend(trouble.map(|sentence| (self.entries.len(), sentence)));
    }

    pub(crate) fn details(&self) -> Details {
        self.details.clone()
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
        for topic in image.topics() {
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
        let ways = ways::of(&self.entries);
        Timeline {
            findings: findings::of(&self.entries, &ways, self.left_out == 0),
            steps: self.entries.iter().map(|entry| entry.step.clone()).collect(),
            records: ways.into_values().collect(),
            steps_left_out: self.left_out,
            ..Timeline::default()
        }
    }

    fn step(&self, lane: Lane, text: &str) -> Step {
        let (number, ms) = (self.entries.len() + 1, self.began.elapsed().as_millis() as u64);
        Step { number, ms, lane, request: None, node: None, text: printable(text), mishap: None, times: 1 }
    }

    fn push(&mut self, entry: Entry) {
        self.weight = self.weight.saturating_add(entry.facts.iter().map(Fact::weight).sum());
        if self.entries.len() < STEPS_MAX && self.weight <= RECORDS_MAX {
            self.entries.push(entry);
        } else {
            self.left_out += 1;
        }
    }
}

impl Journal {
    pub(crate) fn begin_test(&mut self, name: &str) {
        self.note(Lane::Test, &format!("begins {name}"));
    }

    pub(crate) fn end_test(&mut self, name: &str, has_failed: bool) {
        self.note(Lane::Test, &format!("{name} {}", if has_failed { "fails" } else { "passes" }));
    }

    pub(crate) fn connection_closed(&mut self, connection: u64) {
        self.note(Lane::Test, &format!("closes connection {connection}"));
    }

    pub(crate) fn service_died(&mut self) {
        self.note(Lane::Test, "kills the service");
    }
}
