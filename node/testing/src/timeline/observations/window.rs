//! Selects the steps of one test, and collects the rows that the other modules derive from them.

use super::nesting::Nesting;
use super::row::{Actor, RowKind, Tally};
use super::{Observed, TopicTotals, progress, reads, seconds, writes};
use crate::FaultEffect::{Delay, Hold, KillNode, RefuseLate};
use crate::nodes::ClientRole;
use crate::timeline::activity::Activity;
use crate::timeline::clients::Clients;
use crate::timeline::details::TestDetails;
use crate::timeline::journal::{Entry, PartitionCounts};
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
    pub(super) by_content: SortedMap<(&'a str, u64), Vec<&'a Trace<'a>>>,
    /// The groups that were ever assigned a partition of each topic.
    pub(super) members: SortedMap<&'a str, SortedMap<&'a str, Members<'a>>>,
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
    pub(super) deliveries: &'a [Delivery],
    pub(super) activity: &'a Activity,
    pub(super) is_complete: bool,
    pub(super) has_concurrent_tests: bool,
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
        };
        for trace in traces.all.iter().filter(|trace| trace.is_stored()) {
            evidence.by_content.entry((&trace.partition.topic, trace.record.hash)).or_default().push(trace);
        }
        for entry in entries {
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

    fn window(&'a self, steps: Range<usize>, activity: &'a Activity, steps_left_out: u64) -> Window<'a> {
        Window {
            evidence: self,
            entries: within(self.entries, &steps, |entry| entry.step.number),
            written: within(&self.traces.all, &steps, |trace| trace.history.written.step),
            deliveries: within(&self.traces.deliveries, &steps, |delivery| delivery.step),
            steps,
            activity,
            is_complete: steps_left_out == 0,
            setup: Vec::new(),
            has_concurrent_tests: false,
        }
    }
}

impl<'a> Window<'a> {
    fn observe(&self) -> Observed {
        let mut tally = Tally::default();
        let ledger = writes::ledger(self);
        writes::observe(self, &ledger, &mut tally);
        reads::observe(self, &mut tally);
        progress::observe(self, &ledger, &mut tally);
        for row in tally.rows.values_mut() {
            // A row about a consumer's missing record cites only the producer's step.
            if row.actor.is_none() || !matches!(row.kind, RowKind::Undelivered | RowKind::UnreadPartition) {
                row.example.client =
                    row.example.steps.first().map(|it| self.entry(*it).step.lane.to_string());
            }
        }
        let topics = distinct(self.facts().flat_map(|(_, fact)| partitions(fact)).map(|it| &*it.topic));
        let totals = topics
            .map(|it| TopicTotals { partitions: self.partition_count(it), ..writes::totals(&ledger, it) });
        let requests = self.entries.iter().filter(|entry| entry.step.request.is_some());
        let actors = requests.flat_map(|entry| [client_of(entry), self.reader_at(entry.step.number)]);
        Observed {
            rows: tally.rows.into_values().collect(),
            topics: totals.collect(),
            actors: distinct(actors).map(|actor| actor.to_string()).collect(),
            is_complete: self.is_complete,
            has_concurrent_tests: self.has_concurrent_tests,
            has_ambiguous_deliveries: tally.has_ambiguous_deliveries,
            since_fault_ms: self.activity.last_fault_ms.map(|ms| self.activity.end_ms.saturating_sub(ms)),
        }
    }

    fn partition_count(&self, topic: &str) -> Option<usize> {
        let counts = self.evidence.partition_counts.get(topic)?;
        counts.range(0..=self.entries.last()?.serial).next_back().map(|(_, count)| *count)
    }

    /// The group of the step's client, or the client itself if its group is unknown.
    pub(super) fn reader_at(&self, step: usize) -> Actor {
        let entry = self.entry(step);
        let group = entry.group.as_ref().or_else(|| self.evidence.clients.group_at(step));
        group.map_or_else(|| client_of(entry), |group| Actor::Group(group.clone()))
    }

    pub(super) fn facts(&self) -> impl Iterator<Item = (&'a Entry, &'a Fact)> + use<'a> {
        self.entries.iter().flat_map(|entry| entry.facts.iter().map(move |fact| (entry, fact)))
    }

    /// The records that the window stored. See [`Trace::is_stored`].
    pub(super) fn stored(&self) -> impl Iterator<Item = &'a Trace<'a>> + use<'a> {
        self.written.iter().filter(|trace| trace.is_stored())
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
        let acks = if entry.is_without_acks() && entry.has_failed() {
            "The producer uses acks=0, so no response tells it whether a write failed. "
        } else {
            ""
        };
        format!(
            "{acks}The {request} of {} at step {number} {outcome}{error}.",
            self.evidence.clients.name_at(number)
        )
    }

    /// Whether the delay, hold or outage that began at this step is certain to last until the end.
    pub(super) fn is_fault_active(&self, entry: &Entry) -> bool {
        entry.fault().is_some_and(|fault| {
            matches!(fault.effect, Delay | Hold | KillNode | RefuseLate)
                && entry.serial >= self.activity.fault_reset_serial
                && entry.step.ms + fault.duration().as_millis() as u64 > self.activity.end_ms
        })
    }

    pub(super) fn is_delayed(&self, step: usize) -> bool {
        self.entry(step).fault().is_some_and(|fault| fault.effect == Delay)
    }

    /// False for a later step, and for a response that a fault still delays at the end.
    pub(super) fn has_response(&self, step: usize) -> bool {
        step < self.steps.end && !(self.is_delayed(step) && self.is_fault_active(self.entry(step)))
    }
}

pub(super) fn client_of(entry: &Entry) -> Actor {
    Actor::Client(entry.step.lane.to_string())
}

/// Keeps the first occurrence of each item.
fn distinct<T: Clone + Ord>(items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    let mut known = SortedSet::new();
    items.filter(move |item| known.insert(item.clone()))
}

pub(super) fn partitions(fact: &Fact) -> impl Iterator<Item = &PartitionName> {
    assigned(fact).iter().chain(fact.partition())
}

fn assigned(fact: &Fact) -> &[PartitionName] {
    if let Fact::Assigned(partitions) = fact { partitions } else { &[] }
}

/// `items` must be sorted by `step`.
pub(super) fn within<'a, T>(items: &'a [T], steps: &Range<usize>, step: impl Fn(&T) -> usize) -> &'a [T] {
    &items
        [items.partition_point(|it| step(it) < steps.start)..items.partition_point(|it| step(it) < steps.end)]
}
