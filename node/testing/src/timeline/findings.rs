//! What the steps prove about records that were lost, doubled or handled twice.

use super::journal::Entry;
use super::ways::Ways;
use super::{Excerpt, Fact, Finding, Place, Step, Stored, Visit, Way, Write};
use highwater_core::sorted::{SortedMap, SortedSet};

/// Of each kind. More of them would have the same cause.
const FINDINGS_MAX: usize = 3;

/// One try to write one record.
#[derive(Clone, Copy)]
struct Attempt<'a> {
    step: &'a Step,
    write: &'a Write,
    record: &'a Excerpt,
    offset: Option<i64>,
}

/// A record that a group got a second time.
struct Repeat<'a> {
    place: &'a Place,
    offset: i64,
    way: &'a Way,
    first: &'a Visit,
    second: &'a Visit,
}

/// `is_whole` says that no step is missing: only then can something be said never to have happened.
pub(super) fn of(entries: &[Entry], ways: &Ways, is_whole: bool) -> Vec<Finding> {
    let mut by_record = SortedMap::<_, Vec<_>>::new();
    for attempt in attempts(entries).filter(|it| !it.write.is_transactional) {
        by_record.entry((&attempt.write.place.topic, attempt.record.hash)).or_default().push(attempt);
    }
    let mut records: Vec<_> = by_record.into_values().collect();
    records.sort_by_key(|attempts| (attempts[0].step.number, attempts[0].offset));
    let unstored =
        records.iter().filter(|all| is_whole && all.iter().all(|it| it.write.stored == Stored::No));
    let lost = unstored.take(FINDINGS_MAX).map(|all| lost(all[0], ways));
    let repeated = repeats(ways).filter_map(|repeat| repeat.finding(entries)).take(FINDINGS_MAX);
    let doubled = records.iter().filter_map(|all| doubled(all)).take(FINDINGS_MAX);
    lost.chain(repeated).chain(doubled).collect()
}

fn attempts(entries: &[Entry]) -> impl Iterator<Item = Attempt<'_>> {
    let facts = entries.iter().flat_map(|entry| entry.facts.iter().map(|fact| (&entry.step, fact)));
    let writes = facts
        .filter_map(|(step, fact)| if let Fact::Wrote(write) = fact { Some((step, write)) } else { None });
    writes.flat_map(|(step, write)| {
        write.records.iter().zip(0..).map(move |(record, index)| {
            let offset = if let Stored::At(first) = write.stored { Some(first + index) } else { None };
            Attempt { step, write, record, offset }
        })
    })
}

fn mishap(step: &Step) -> &str {
    step.mishap.as_deref().unwrap_or("fails")
}

/// A record that was never stored. Its key leads to the record from which the service made it.
fn lost(Attempt { step, write, record, .. }: Attempt<'_>, ways: &Ways) -> Finding {
    let (who, at, topic) = (step.lane.to_string(), step.number, &write.place.topic);
    let text = format!("{record} never reaches {topic}: the write of {who} at step {at} {}.", mishap(step));
    let is_source = |place: &Place, way: &Way| {
        place.topic != *topic
            && way.key.is_some()
            && way.key == record.key
            && way.delivered.iter().any(|it| it.step < at)
    };
    let sources = ways.iter().filter(|((place, _), way)| is_source(place, way)).map(|(_, way)| way);
    let committed = sources.max_by_key(|way| way.written.step).and_then(|way| {
        let own = way.committed.iter().find(|visit| visit.client == who);
        Some((&way.name, own.or(way.committed.last())?))
    });
    let Some((source, Visit { step: commit, client, .. })) = committed else {
        return Finding { text, hint: format!("Does {who} notice a write that fails?"), steps: vec![at] };
    };
    let (when, hint) = match *commit < at {
        true => ("before", "commits before its work is done. Commit after the write has succeeded."),
        false => ("after", "commits although its write has failed. Check the outcome of each write."),
    };
    Finding {
        text: format!(
            "{text} {source} has the same key, and {client} commits it at step {commit}, {when} that write."
        ),
        hint: format!("It seems that {client} {hint}"),
        steps: vec![at.min(*commit), at.max(*commit)],
    }
}

/// A record that is stored twice after a mishap. Without one, equal records are what the test meant to send.
fn doubled(all: &[Attempt<'_>]) -> Option<Finding> {
    let troubled = all.iter().position(|attempt| attempt.step.mishap.is_some())?;
    let (cause, record) = (all[troubled].step, all[troubled].record);
    let own = all[troubled..].iter().filter(|attempt| attempt.step.lane == cause.lane);
    let mut copies = own.filter_map(|it| Some((format!("{}@{}", it.write.place, it.offset?), it)));
    let (first, _) = copies.next()?;
    let (second, again) = copies.find(|(name, _)| *name != first)?;
    let (who, at) = (&cause.lane, cause.number);
    let text = format!(
        "{record} is stored twice, as {first} and {second}. The write of {who} at step {at} {}. The second copy comes at step {}.",
        mishap(cause),
        again.step.number
    );
    let hint = match again.write.is_idempotent {
        true => format!(
            "The copy is a new record, not a retry of the client library. It seems that {who} takes a time-out for a failure \
             and sends again. Wait for the first write's outcome."
        ),
        false => format!("The broker cannot recognize retries of {who}. Set enable.idempotence=true."),
    };
    Some(Finding { text, hint, steps: vec![at, again.step.number] })
}

/// The first record of each fetch that repeats a delivery.
fn repeats(ways: &Ways) -> impl Iterator<Item = Repeat<'_>> {
    let mut steps = SortedSet::new();
    let all = ways.iter().flat_map(|((place, offset), way)| {
        way.delivered.iter().enumerate().filter_map(move |(index, second)| {
            let first =
                way.delivered[..index].iter().rfind(|it| it.group.is_some() && it.group == second.group)?;
            Some(Repeat { place, offset: *offset, way, first, second })
        })
    });
    all.filter(move |repeat| steps.insert((repeat.place, repeat.second.step)))
}

impl Repeat<'_> {
    fn finding(&self, entries: &[Entry]) -> Option<Finding> {
        let (name, a, b, again) = (&self.way.name, &self.first.client, &self.second.client, self.second.step);
        let hint = "Kafka delivers at least once: the work must be safe to repeat.".to_owned();
        let mut between = entries[self.first.step..again].iter();
        let covers = |entry: &Entry| {
            self.commit_in(entry).is_some_and(|(next, is_stored)| !is_stored && next > self.offset)
        };
        let Some(Entry { step: failed, .. }) = between.find(|entry| covers(entry)) else {
            // A client that fetches again what it had fetched ahead proves nothing.
            let text = format!(
                "{name} is delivered to {a} at step {}, and to {b} at step {again}.",
                self.first.step
            );
            return (a != b).then(|| Finding { text, hint, steps: vec![self.first.step, again] });
        };
        let at = failed.number;
        let text = format!(
            "{name} is handled by {a}, and {b} gets it again at step {again}: the commit at step {at} {}.",
            mishap(failed)
        );
        let Some((before, after)) = self.results(entries, at).filter(|(a, b)| a.record != b.record) else {
            return Some(Finding { text, hint, steps: vec![at, again] });
        };
        Some(Finding {
            text: format!(
                "{text} The result in {} differs: {} at step {}, {} at step {}.",
                before.write.place.topic, before.record, before.step.number, after.record, after.step.number
            ),
            hint: format!(
                "It seems that {b} forgets its state at a rebalance, or does not set it back to the committed offset. \
                 Keep the state with the offset, and load it with the partition."
            ),
            steps: vec![before.step.number, at, again, after.step.number],
        })
    }

    /// The group's offset for this partition, and whether it was stored.
    fn commit_in(&self, entry: &Entry) -> Option<(i64, bool)> {
        entry.facts.iter().filter(|_| entry.group == self.first.group).find_map(|fact| match fact {
            Fact::Committed { place, next, is_stored } if place == self.place => Some((*next, *is_stored)),
            _ => None,
        })
    }

    /// The first write with the record's key to another topic, in each of the two rounds.
    fn results<'e>(&self, entries: &'e [Entry], failed: usize) -> Option<(Attempt<'e>, Attempt<'e>)> {
        let round = entries[self.first.step..failed]
            .rsplit(|it| matches!(self.commit_in(it), Some((_, true))))
            .next()?;
        let has_key = |it: &Attempt<'_>| it.record.key.is_some() && it.record.key == self.way.key;
        let before = attempts(round).filter(has_key).find(|it| it.write.place.topic != self.place.topic)?;
        let mut later = attempts(&entries[self.second.step..]).filter(has_key);
        Some((before, later.find(|it| it.write.place.topic == before.write.place.topic)?))
    }
}
