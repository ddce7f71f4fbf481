//! Selects the steps of one test, and collects the rows that the other modules derive from them.

use super::nesting::Nesting;
use super::row::{Actor, Example, Row, RowKind};
use super::{Observed, TopicTotals, progress, reads, seconds, writes};
use crate::FaultEffect;
use crate::nodes::ClientRole;
use crate::timeline::activity::Activity;
use crate::timeline::clients::Clients;
use crate::timeline::details::TestDetails;
use crate::timeline::journal::{Entry, Event, PartitionCounts};
use crate::timeline::traces::{Delivery, Trace, Traces};
use crate::timeline::{Fact, Failure, Lane, PartitionName};
use highwater_core::sorted::{SortedMap, SortedSet};
use std::ops::Range;

/// Overlapping tests analyse the same steps repeatedly. Beyond this many steps and records, tests stay unanalysed.
const ANALYSIS_COST_MAX: usize = 2_000_000;

/// A cluster's journal, with the indexes that all tests share.
pub(in crate::timeline) struct Evidence<'a> {
    entries: &'a [Entry],
    pub(super) clients: &'a Clients,
    pub(super) traces: &'a Traces<'a>,
    partition_counts: &'a PartitionCounts,
    /// The stored records by topic and content hash, in the order of their writes.
    by_content: SortedMap<(&'a str, u64), Vec<&'a Trace<'a>>>,
    /// The groups that were ever assigned a partition of each topic.
    pub(super) members: SortedMap<&'a str, SortedMap<&'a str, Members<'a>>>,
    /// The steps at which each topic was recreated.
    recreations: SortedMap<&'a str, Vec<usize>>,
}

/// The past and present members of a group.
#[derive(Default)]
pub(super) struct Members<'a> {
    pub(super) ids: SortedSet<(&'a Lane, ClientRole)>,
    /// See [`Clients::at`].
    pub(super) instances: SortedSet<Option<usize>>,
}

/// The part of the journal that one test covers.
pub(super) struct Window<'a> {
    pub(super) evidence: &'a Evidence<'a>,
    pub(super) steps: Range<usize>,
    pub(super) entries: &'a [Entry],
    pub(super) written: &'a [Trace<'a>],
    /// The records that were stored before the test, but not by an unrelated test.
    pub(super) setup: Vec<&'a Trace<'a>>,
    /// Excludes the responses that a fault still delays at the end.
    pub(super) deliveries: Vec<&'a Delivery>,
    pub(super) activity: &'a Activity,
    pub(super) is_complete: bool,
    pub(super) has_concurrent_tests: bool,
    pub(super) has_ambiguous_deliveries: bool,
    rows: SortedMap<(RowKind, Option<&'a str>, Option<Actor>), Row>,
    topics: Vec<TopicTotals>,
    topic_indexes: SortedMap<&'a str, usize>,
}

impl<'a> Evidence<'a> {
    pub(in crate::timeline) fn new(
        entries: &'a [Entry],
        clients: &'a Clients,
        traces: &'a Traces<'a>,
        partition_counts: &'a PartitionCounts,
    ) -> Self {
        let mut evidence = Self {
            entries,
            clients,
            traces,
            partition_counts,
            by_content: SortedMap::new(),
            members: SortedMap::new(),
            recreations: SortedMap::new(),
        };
        for trace in traces.all.iter().filter(|trace| trace.is_stored()) {
            evidence.by_content.entry((&trace.partition.topic, trace.record.hash)).or_default().push(trace);
        }
        for entry in entries {
            if let Some(Event::TopicRecreated(topic)) = &entry.event {
                evidence.recreations.entry(topic).or_default().push(entry.step.number);
            }
            let Some(group) = &entry.group else { continue };
            for partition in entry.facts.iter().flat_map(assigned) {
                let groups = evidence.members.entry(&partition.topic).or_default();
                let members = groups.entry(group).or_default();
                members.ids.insert((&entry.step.lane, entry.role));
                members.instances.insert(clients.at(entry.step.number));
            }
        }
        evidence
    }

    pub(in crate::timeline) fn observe_run(&self, end: &Activity, steps_left_out: u64) -> Observed {
        self.window(1..self.entries.len() + 1, end, steps_left_out).observe()
    }

    /// Fills in `observed` for each test, failed tests first. `ends` is parallel to `tests`.
    pub(in crate::timeline) fn observe_tests(&self, tests: &mut [TestDetails], ends: &[&Activity]) {
        let nesting = Nesting::new(tests, &self.traces.all);
        // Evicted tests have kept their earlier analysis.
        let mut order: Vec<_> =
            (0..tests.len()).filter(|index| !tests[*index].observed.is_complete).collect();
        order.sort_by_key(|index| tests[*index].outcome);
        let mut cost = 0;
        for index in order {
            let test = &tests[index];
            let mut window = self.window(test.first..test.end, ends[index], test.steps_left_out);
            if let Some(first) = window.entries.first() {
                // A missing step may have delivered or committed the record.
                let is_traced =
                    |it: &Trace<'_>| first.is_contiguous_with(&self.entries[it.history.written.step - 1]);
                window.setup.extend(
                    nesting.setup_before(index, test.first).filter(|it| it.is_stored() && is_traced(it)),
                );
            }
            cost +=
                window.entries.len() + window.written.len() + window.deliveries.len() + window.setup.len();
            if cost > ANALYSIS_COST_MAX {
                return;
            }
            window.has_concurrent_tests = nesting.concurrent.contains(&index);
            tests[index].observed = window.observe();
        }
    }

    pub(super) fn stored_with(
        &'a self,
        topic: &'a str,
        hash: u64,
        steps: &Range<usize>,
    ) -> &'a [&'a Trace<'a>] {
        let all = self.by_content.get(&(topic, hash)).map_or(&[][..], Vec::as_slice);
        within(all, steps, |trace| trace.history.written.step)
    }

    /// See [`Trace::incarnation`].
    pub(super) fn incarnation_at(&self, topic: &str, step: usize) -> usize {
        self.recreations.get(topic).map_or(0, |steps| steps.partition_point(|it| *it < step))
    }

    fn window(&'a self, steps: Range<usize>, activity: &'a Activity, steps_left_out: u64) -> Window<'a> {
        Window {
            evidence: self,
            entries: within(self.entries, &steps, |entry| entry.step.number),
            written: within(&self.traces.all, &steps, |trace| trace.history.written.step),
            deliveries: within(&self.traces.deliveries, &steps, |delivery| delivery.step)
                .iter()
                .filter(|delivery| !is_response_pending(&self.entries[delivery.step - 1], activity))
                .collect(),
            steps,
            activity,
            is_complete: steps_left_out == 0,
            setup: Vec::new(),
            has_concurrent_tests: false,
            has_ambiguous_deliveries: false,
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
        Observed {
            rows: self.rows.into_values().collect(),
            topics: self.topics,
            actors,
            is_complete: self.is_complete,
            has_concurrent_tests: self.has_concurrent_tests,
            has_ambiguous_deliveries: self.has_ambiguous_deliveries,
            since_fault_ms: self.activity.last_fault_ms.map(|ms| self.activity.end_ms.saturating_sub(ms)),
        }
    }

    /// Counts one occurrence. Calls `example` only for the first occurrence of a row.
    pub(super) fn count(
        &mut self,
        kind: RowKind,
        topic: Option<&'a str>,
        actor: Option<Actor>,
        example: impl FnOnce(&Self) -> Example,
    ) -> &mut Row {
        let key = (kind, topic, actor.clone());
        let example = if self.rows.contains_key(&key) { Example::default() } else { example(self) };
        let row = self.rows.entry(key).or_insert_with(|| Row { actor, ..Row::new(kind, topic, 0, example) });
        row.count += 1;
        row
    }

    pub(super) fn example(&self, text: String, steps: &[usize]) -> Example {
        let client = steps.first().map(|step| self.entry(*step).step.lane.to_string());
        Example { text, client, steps: steps.to_vec(), ..Example::default() }
    }

    pub(super) fn totals(&mut self, topic: &'a str) -> &mut TopicTotals {
        let index = *self.topic_indexes.entry(topic).or_insert_with(|| {
            let end = self.entries.last().map_or(0, |entry| entry.serial);
            let counts = self.evidence.partition_counts.get(topic);
            let partitions = counts.and_then(|it| it.range(0..=end).last()).map(|(_, count)| *count);
            self.topics.push(TopicTotals { name: topic.to_owned(), partitions, ..TopicTotals::default() });
            self.topics.len() - 1
        });
        &mut self.topics[index]
    }

    pub(super) fn facts(&self) -> impl Iterator<Item = (&'a Entry, &'a Fact)> + use<'a> {
        self.entries.iter().flat_map(|entry| entry.facts.iter().map(move |fact| (entry, fact)))
    }

    /// The records that the window stored. See [`Trace::is_stored`].
    pub(super) fn stored(&self) -> impl Iterator<Item = &'a Trace<'a>> + use<'a> {
        self.written.iter().filter(|trace| trace.is_stored())
    }

    /// The records with this content that the window stored.
    pub(super) fn stored_with(&self, topic: &'a str, hash: u64) -> &'a [&'a Trace<'a>] {
        self.evidence.stored_with(topic, hash, &self.steps)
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

/// Whether the delay, hold or outage that began at this step is certain to last until the end.
pub(super) fn is_fault_active(entry: &Entry, end: &Activity) -> bool {
    use FaultEffect::{Delay, Hold, KillNode, RefuseLate};
    entry.fault().is_some_and(|fault| {
        matches!(fault.effect, Delay | Hold | KillNode | RefuseLate)
            && entry.serial >= end.fault_reset_serial
            && entry.step.ms + fault.duration().as_millis() as u64 > end.end_ms
    })
}

pub(super) fn is_response_pending(entry: &Entry, end: &Activity) -> bool {
    is_fault_active(entry, end) && entry.fault().is_some_and(|fault| fault.effect == FaultEffect::Delay)
}

pub(super) fn assigned(fact: &Fact) -> &[PartitionName] {
    if let Fact::Assigned(partitions) = fact { partitions } else { &[] }
}

/// `items` must be sorted by `step`.
pub(super) fn within<'a, T>(items: &'a [T], steps: &Range<usize>, step: impl Fn(&T) -> usize) -> &'a [T] {
    &items
        [items.partition_point(|it| step(it) < steps.start)..items.partition_point(|it| step(it) < steps.end)]
}
