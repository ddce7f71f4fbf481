//! The steps of one test, with the indexes that the searches share.

use super::Evidence;
use crate::Request;
use crate::timeline::journal::{Entry, Event};
use crate::timeline::mishap::Answer;
use crate::timeline::spans::Part;
use crate::timeline::ways::{Delivery, Trace, Transaction};
use crate::timeline::{Excerpt, Fact, Stored, Visit, Write};
use highwater_core::sorted::{SortedMap, SortedSet};

/// One try to write one record.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) entry: &'a Entry,
    pub(super) write: &'a Write,
    pub(super) record: &'a Excerpt,
    /// Where it is known to be stored.
    pub(super) trace: Option<&'a Trace<'a>>,
}

impl<'a> Attempt<'a> {
    pub(super) const fn step(&self) -> usize {
        self.entry.step.number
    }

    pub(super) fn topic(&self) -> &'a str {
        &self.write.place.topic
    }

    /// Whether no consumer of committed records will ever get the record from this attempt.
    pub(super) fn has_failed(&self) -> bool {
        let is_aborted = self.trace.is_some_and(|it| matches!(it.transaction, Transaction::Aborted { .. }));
        self.write.stored == Stored::No || is_aborted
    }

    /// When the producer learns that the record is stored.
    pub(super) fn confirmed_ms(&self) -> Option<u64> {
        self.trace?;
        match self.entry.answer() {
            Answer::Good { late_ms } => Some(self.entry.step.ms + late_ms),
            Answer::Doubled => Some(self.entry.step.ms),
            Answer::Missing => None,
        }
    }
}

pub(super) struct Scope<'a> {
    pub(super) evidence: Evidence<'a>,
    pub(super) part: &'a Part,
    pub(super) entries: &'a [Entry],
    pub(super) deliveries: &'a [Delivery],
    /// In the order of their steps.
    pub(super) attempts: Vec<Attempt<'a>>,
    /// The attempts with the same topic, key and value.
    pub(super) equals: SortedMap<(&'a str, u64), Vec<Attempt<'a>>>,
    /// Steps that met an injected trouble, and deaths of the service.
    pub(super) disturbances: Vec<&'a Entry>,
    /// Attempts by [`Excerpt::link`].
    outputs: SortedMap<u64, Vec<Attempt<'a>>>,
    /// Delivered records by their key and by their value, each with the step of its first delivery.
    inputs: SortedMap<u64, Vec<(usize, &'a Trace<'a>)>>,
}

impl<'a> Scope<'a> {
    pub(super) fn new(evidence: Evidence<'a>, part: &'a Part) -> Self {
        let Evidence { entries, ways, .. } = evidence;
        let start = entries.partition_point(|entry| entry.serial < part.serials.start);
        let end = entries.partition_point(|entry| entry.serial < part.serials.end);
        let deliveries_until = |step| ways.deliveries.partition_point(|delivery| delivery.step <= step);
        let entries = &entries[start..end];
        let is_disturbed =
            |entry: &&Entry| entry.trouble().is_some() || entry.event == Some(Event::ServiceDied);
        let mut scope = Self {
            evidence,
            part,
            entries,
            deliveries: &ways.deliveries[deliveries_until(start)..deliveries_until(end)],
            attempts: Vec::new(),
            equals: SortedMap::new(),
            disturbances: entries.iter().filter(is_disturbed).collect(),
            outputs: SortedMap::new(),
            inputs: SortedMap::new(),
        };
        for entry in entries {
            for fact in &entry.facts {
                if let Fact::Wrote(write) = fact {
                    scope.add_attempts(entry, write);
                }
            }
        }
        for (step, trace) in scope.first_deliveries() {
            let links: SortedSet<_> =
                trace.record.key_hash.into_iter().chain(trace.record.value_hash).collect();
            for link in links {
                scope.inputs.entry(link).or_default().push((step, trace));
            }
        }
        scope
    }

    fn add_attempts(&mut self, entry: &'a Entry, write: &'a Write) {
        let ways = self.evidence.ways;
        for (index, record) in (0..).zip(&write.records) {
            let trace = match write.stored {
                Stored::At(first) => ways.stored.get(&(entry.step.number, &write.place, first + index)),
                Stored::Perhaps | Stored::No => None,
            };
            let attempt = Attempt { entry, write, record, trace: trace.map(|index| &ways.traces[*index]) };
            self.attempts.push(attempt);
            self.equals.entry((attempt.topic(), record.hash)).or_default().push(attempt);
            if let Some(link) = record.link() {
                self.outputs.entry(link).or_default().push(attempt);
            }
        }
    }

    pub(super) fn name(&self, step: usize) -> &'a str {
        self.evidence.clients.name_at(step)
    }

    pub(super) fn is_same_client(&self, step: usize, other_step: usize) -> bool {
        self.evidence.clients.at(step) == self.evidence.clients.at(other_step)
    }

    pub(super) fn entry(&self, step: usize) -> &'a Entry {
        &self.evidence.entries[step - 1]
    }

    pub(super) fn trace(&self, index: usize) -> &'a Trace<'a> {
        &self.evidence.ways.traces[index]
    }

    /// The entries of this test after a step.
    pub(super) fn after(&self, step: usize) -> &'a [Entry] {
        &self.entries[self.entries.partition_point(|entry| entry.step.number <= step)..]
    }

    pub(super) fn contains(&self, step: usize) -> bool {
        self.part.serials.contains(&self.entry(step).serial)
    }

    /// Each delivered record once, with the step of its first delivery in this test.
    pub(super) fn first_deliveries(&self) -> Vec<(usize, &'a Trace<'a>)> {
        let mut seen = SortedSet::new();
        let first = self.deliveries.iter().filter(|delivery| seen.insert(delivery.trace));
        first.map(|delivery| (delivery.step, self.trace(delivery.trace))).collect()
    }

    /// All attempts with the topic, key and value of this one, which is among them.
    pub(super) fn equal_to(&self, attempt: &Attempt<'a>) -> &[Attempt<'a>] {
        &self.equals[&(attempt.topic(), attempt.record.hash)]
    }

    /// The first attempt of each distinct record.
    pub(super) fn first_attempts(&self) -> impl Iterator<Item = &Attempt<'a>> {
        self.attempts.iter().filter(|it| std::ptr::eq(self.equal_to(it)[0].record, it.record))
    }

    /// The disturbances from one step up to another.
    pub(super) fn disturbances_in(&self, first: usize, last: usize) -> &[&'a Entry] {
        let start = self.disturbances.partition_point(|entry| entry.step.number < first);
        let end = self.disturbances.partition_point(|entry| entry.step.number <= last);
        &self.disturbances[start..end.max(start)]
    }

    /// Whether a failed request succeeds later in this test.
    pub(super) fn is_retried_well(&self, failed: &Entry) -> bool {
        let at = failed.step.number;
        if let Some(write) = self.attempts.iter().find(|it| it.step() == at) {
            return self.equal_to(write).iter().any(|it| it.step() > at && it.confirmed_ms().is_some());
        }
        // A good OffsetFetch is no step, but the fetch after it is.
        let sign = match failed.step.request {
            Some(Request::OffsetFetch) => Some(Request::Fetch),
            request => request,
        };
        let places = &failed.mishap.places;
        self.after(at).iter().any(|it| {
            let is_good = it.answer() != Answer::Missing && it.mishap.failure.is_none();
            let has_place =
                places.is_empty() || it.facts.iter().filter_map(Fact::place).any(|it| places.contains(it));
            it.step.lane == failed.step.lane && it.step.request == sign && is_good && has_place
        })
    }

    pub(super) fn death_in(&self, first: usize, last: usize) -> Option<&'a Entry> {
        self.disturbances_in(first, last).iter().copied().find(|it| it.event == Some(Event::ServiceDied))
    }

    /// The records of other topics from which a service can have made this one: they share its key or value, and were
    /// delivered before it was written.
    pub(super) fn sources(&self, attempt: &Attempt<'a>) -> Vec<&'a Trace<'a>> {
        let inputs = attempt.record.link().and_then(|link| self.inputs.get(&link));
        let earlier = inputs.into_iter().flatten().take_while(|(step, _)| *step < attempt.step());
        earlier.map(|(_, trace)| *trace).filter(|trace| *trace.place.topic != *attempt.topic()).collect()
    }

    /// The attempts with the link of this one and its topic.
    pub(super) fn linked_to(&self, attempt: &Attempt<'a>) -> impl Iterator<Item = &Attempt<'a>> {
        let topic = attempt.topic();
        let linked = attempt.record.link().and_then(|link| self.outputs.get(&link));
        linked.into_iter().flatten().filter(move |other| other.topic() == topic)
    }

    /// The first write after `step` that can be a result of this record.
    pub(super) fn result(&self, input: &Trace<'_>, step: usize) -> Option<Attempt<'a>> {
        /// Writes to the input's own topic are passed over, but only so many.
        const PASSED_OVER_MAX: usize = 64;
        [input.record.key_hash, input.record.value_hash].into_iter().flatten().find_map(|link| {
            let linked = self.outputs.get(&link)?;
            let later = &linked[linked.partition_point(|attempt| attempt.step() <= step)..];
            later.iter().take(PASSED_OVER_MAX).find(|it| *it.topic() != *input.place.topic).copied()
        })
    }

    /// The commit in this test by which the program that writes at `step` has marked a record as done.
    pub(super) fn commit_of(&self, input: &'a Trace<'a>, step: usize) -> Option<&'a Visit> {
        let writer = self.entry(step);
        let mut commits = input.way.committed.iter().filter(|visit| self.contains(visit.step));
        let commits_too = |visit: &&Visit| self.entry(visit.step).is_service == writer.is_service;
        let is_namesake = |visit: &&Visit| self.entry(visit.step).step.lane == writer.step.lane;
        // With several groups, the commit may be that of a group which has nothing to do with the write.
        let groups: SortedSet<_> = input.way.delivered.iter().map(|visit| &visit.group).collect();
        match groups.len() {
            1 => commits.find(commits_too),
            _ => {
                let is_of_writer = |visit: &&Visit| commits_too(visit) && is_namesake(visit);
                let namesakes: SortedSet<_> =
                    input.way.delivered.iter().filter(is_of_writer).map(|it| &it.group).collect();
                commits.find(is_of_writer).filter(|_| namesakes.len() == 1)
            }
        }
    }
}
