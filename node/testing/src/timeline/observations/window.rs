//! Selects the steps of one test, and collects the rows that the other modules derive from them.

use super::row::{Actor, Example, Row, RowKind};
use super::{Observed, TopicTotals, progress, reads, seconds, writes};
use crate::timeline::activity::Activity;
use crate::timeline::clients::Clients;
use crate::timeline::details::TestDetails;
use crate::timeline::journal::Entry;
use crate::timeline::traces::{Delivery, Trace, Traces};
use crate::timeline::{Fact, Failure, PartitionName};
use highwater_core::sorted::{SortedMap, SortedSet};
use std::ops::Range;

/// Overlapping tests analyse the same steps repeatedly. Beyond this many steps and records, tests stay unanalysed.
const ANALYSIS_COST_MAX: usize = 2_000_000;

/// A cluster's journal, with the indexes that all tests share.
pub(in crate::timeline) struct Evidence<'a> {
    entries: &'a [Entry],
    pub(super) clients: &'a Clients,
    pub(super) traces: &'a Traces<'a>,
    /// The stored records by topic and content hash, in the order of their writes.
    pub(super) by_content: SortedMap<(&'a str, u64), Vec<&'a Trace<'a>>>,
    /// The groups that were ever assigned a partition of each topic, with their members' `client.id`s.
    pub(super) members: SortedMap<&'a str, SortedMap<&'a str, SortedSet<String>>>,
}

/// The part of the journal that one test covers.
pub(super) struct Window<'a> {
    pub(super) evidence: &'a Evidence<'a>,
    pub(super) steps: Range<usize>,
    pub(super) entries: &'a [Entry],
    pub(super) written: &'a [Trace<'a>],
    pub(super) deliveries: &'a [Delivery],
    pub(super) activity: &'a Activity,
    pub(super) is_complete: bool,
    pub(super) has_concurrent_tests: bool,
    rows: SortedMap<(RowKind, Option<&'a str>, Option<Actor>), Row>,
    topics: Vec<TopicTotals>,
    topic_indexes: SortedMap<&'a str, usize>,
}

impl<'a> Evidence<'a> {
    pub(in crate::timeline) fn new(
        entries: &'a [Entry],
        clients: &'a Clients,
        traces: &'a Traces<'a>,
    ) -> Self {
        let mut evidence =
            Self { entries, clients, traces, by_content: SortedMap::new(), members: SortedMap::new() };
        for trace in traces.all.iter().filter(|trace| !trace.history.is_uncommitted) {
            evidence.by_content.entry((&trace.partition.topic, trace.record.hash)).or_default().push(trace);
        }
        for entry in entries {
            let Some(group) = &entry.group else { continue };
            for partition in entry.facts.iter().flat_map(assigned) {
                let groups = evidence.members.entry(&partition.topic).or_default();
                groups.entry(group).or_default().insert(entry.step.lane.to_string());
            }
        }
        evidence
    }

    pub(in crate::timeline) fn observe_run(&self, end: &Activity, steps_left_out: u64) -> Observed {
        self.window(1..self.entries.len() + 1, end, steps_left_out).observe()
    }

    /// Fills in `observed` for each test, failed tests first. `ends` is parallel to `tests`.
    pub(in crate::timeline) fn observe_tests(&self, tests: &mut [TestDetails], ends: &[&Activity]) {
        let mut order: Vec<_> = (0..tests.len()).collect();
        order.sort_by_key(|index| tests[*index].outcome);
        let mut cost = 0;
        for index in order {
            let test = &tests[index];
            let mut window = self.window(test.first..test.end, ends[index], test.steps_left_out);
            cost += window.entries.len() + window.written.len() + window.deliveries.len();
            if cost > ANALYSIS_COST_MAX {
                return;
            }
            window.has_concurrent_tests =
                !window.entries.is_empty() && tests.iter().any(|it| is_concurrent(test, it));
            tests[index].observed = window.observe();
        }
    }

    fn window(&'a self, steps: Range<usize>, activity: &'a Activity, steps_left_out: u64) -> Window<'a> {
        Window {
            evidence: self,
            entries: within(self.entries, &steps, |entry| entry.step.number),
            written: within(&self.traces.all, &steps, |trace| trace.history.written.step),
            deliveries: within(&self.traces.deliveries, &steps, |delivery| delivery.step),
            steps,
            activity,
            is_complete: steps_left_out == 0,
            has_concurrent_tests: false,
            rows: SortedMap::new(),
            topics: Vec::new(),
            topic_indexes: SortedMap::new(),
        }
    }
}

impl<'a> Window<'a> {
    fn observe(mut self) -> Observed {
        for (_, fact) in self.facts() {
            for partition in assigned(fact).iter().chain(fact.partition()) {
                self.totals(&partition.topic);
            }
        }
        writes::observe(&mut self);
        reads::observe(&mut self);
        progress::observe(&mut self);
        let mut actors = Vec::new();
        for entry in self.entries.iter().filter(|entry| entry.step.request.is_some()) {
            actors.push(Actor::Client(entry.step.lane.to_string()).to_string());
            actors.extend(
                self.evidence
                    .clients
                    .group_at(entry.step.number)
                    .map(|it| Actor::Group(it.clone()).to_string()),
            );
        }
        let mut known = SortedSet::new();
        actors.retain(|actor| known.insert(actor.clone()));
        let last_fault = self.entries.iter().rfind(|entry| entry.fault().is_some());
        Observed {
            rows: self.rows.into_values().collect(),
            topics: self.topics,
            actors,
            is_complete: self.is_complete,
            has_concurrent_tests: self.has_concurrent_tests,
            since_fault_ms: last_fault.map(|entry| self.activity.end_ms.saturating_sub(entry.step.ms)),
        }
    }

    /// Counts one occurrence. Calls `example` only for the first occurrence of a row.
    pub(super) fn count(
        &mut self,
        kind: RowKind,
        topic: Option<&'a str>,
        actor: Option<Actor>,
        example: impl FnOnce(&Self) -> Example,
    ) {
        let key = (kind, topic, actor.clone());
        if let Some(row) = self.rows.get_mut(&key) {
            row.count += 1;
        } else {
            let topic = topic.map(str::to_owned);
            self.rows.insert(
                key,
                Row { kind, topic, actor, count: 1, passing_count: None, example: example(self) },
            );
        }
    }

    pub(super) fn example(&self, text: String, steps: &[usize]) -> Example {
        let client = steps.first().map(|step| self.entry(*step).step.lane.to_string());
        Example { text, client, steps: steps.to_vec(), ..Example::default() }
    }

    pub(super) fn totals(&mut self, topic: &'a str) -> &mut TopicTotals {
        let index = *self.topic_indexes.entry(topic).or_insert_with(|| {
            self.topics.push(TopicTotals { name: topic.to_owned(), ..TopicTotals::default() });
            self.topics.len() - 1
        });
        &mut self.topics[index]
    }

    pub(super) fn facts(&self) -> impl Iterator<Item = (&'a Entry, &'a Fact)> + use<'a> {
        self.entries.iter().flat_map(|entry| entry.facts.iter().map(move |fact| (entry, fact)))
    }

    /// The records that the window stored, without those of uncommitted transactions.
    pub(super) fn stored(&self) -> impl Iterator<Item = &'a Trace<'a>> + use<'a> {
        self.written.iter().filter(|trace| !trace.history.is_uncommitted)
    }

    /// The records with this content that were stored since the window's start, even after its end.
    pub(super) fn stored_with(&self, topic: &'a str, hash: u64) -> &'a [&'a Trace<'a>] {
        let all = self.evidence.by_content.get(&(topic, hash)).map_or(&[][..], Vec::as_slice);
        within(all, &(self.steps.start..usize::MAX), |trace| trace.history.written.step)
    }

    pub(super) const fn entry(&self, step: usize) -> &'a Entry {
        &self.evidence.entries[step - 1]
    }

    /// A phrase such as `at step 7, 0.3 s before the end`.
    pub(super) fn time_before_end(&self, step: usize) -> String {
        let ms = self.activity.end_ms.saturating_sub(self.entry(step).step.ms);
        format!("at step {step}, {} before the end", seconds(ms))
    }

    /// A sentence such as `The Produce of shop at step 7 is refused with NOT_ENOUGH_REPLICAS.`
    pub(super) fn describe(&self, number: usize) -> String {
        let entry = self.entry(number);
        let request = entry.step.request.map(|request| format!("{request:?}")).unwrap_or_default();
        let outcome = entry.step.mishap.as_deref().unwrap_or("succeeds");
        let error = match entry.disruption.failure {
            Some(Failure::Error(code)) if entry.fault().is_some() && !entry.is_response_withheld() => {
                format!(", and fails with {}", code.name())
            }
            _ => String::new(),
        };
        format!(
            "The {request} of {} at step {number} {outcome}{error}.",
            self.evidence.clients.name_at(number)
        )
    }
}

pub(super) fn assigned(fact: &Fact) -> &[PartitionName] {
    if let Fact::Assigned(partitions) = fact { partitions } else { &[] }
}

/// `items` must be sorted by `step`.
pub(super) fn within<'a, T>(items: &'a [T], steps: &Range<usize>, step: impl Fn(&T) -> usize) -> &'a [T] {
    &items
        [items.partition_point(|it| step(it) < steps.start)..items.partition_point(|it| step(it) < steps.end)]
}

/// A test is not concurrent with itself or with its subtests, which Go names `parent/child`.
fn is_concurrent(test: &TestDetails, other: &TestDetails) -> bool {
    let contains = |parent: &TestDetails, child: &TestDetails| {
        child.name.strip_prefix(&parent.name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    test.first.max(other.first) < test.end.min(other.end) && !contains(test, other) && !contains(other, test)
}
