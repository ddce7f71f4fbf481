//! Records that a group gets a second time, and what its service makes of them.

use super::scope::{Attempt, Scope};
use super::values::differ_in_sums;
use super::{examine, finding};
use crate::FaultEffect;
use crate::Request;
use crate::timeline::journal::Entry;
use crate::timeline::ways::{Trace, Transaction};
use crate::timeline::{Fact, Finding, Stored, Visit};
use highwater_core::sorted::SortedSet;

const AT_LEAST_ONCE: &str =
    "Kafka delivers at least once: the work, and whatever it does outside of Kafka, must be safe to repeat.";

/// A record that a group got a second time.
struct Repeat<'s, 'a> {
    scope: &'s Scope<'a>,
    trace: &'a Trace<'a>,
    first: &'a Visit,
    second: &'a Visit,
}

/// Their results are doubled, or the brokers cannot see their results.
pub(super) fn redelivered(scope: &Scope<'_>) -> Vec<Finding> {
    examine(repeats(scope).filter(|it| !it.is_harmless()), |repeat| repeat.finding())
}

/// They had no result yet. Only work outside of Kafka can have been done twice.
pub(super) fn harmless(scope: &Scope<'_>) -> Vec<Finding> {
    examine(repeats(scope).filter(Repeat::is_harmless), |repeat| repeat.finding())
}

/// A service comes back from its death in another group, which knows nothing of its commits.
pub(super) fn in_new_group(scope: &Scope<'_>) -> Vec<Finding> {
    let pairs = scope.first_deliveries().into_iter().filter_map(|(_, trace)| {
        let mut visits =
            trace.way.delivered.iter().filter(|it| it.group.is_some() && scope.entry(it.step).is_service);
        let first = visits.next()?;
        Some((trace, first, visits.find(|it| it.group != first.group)?))
    });
    examine(pairs, |(trace, first, second)| {
        let death = scope.death_in(first.step, second.step)?.step.number;
        let have_coexisted = scope.entries.iter().any(|entry| {
            let of_other_life = if entry.step.number < death { second } else { first };
            entry.group == of_other_life.group
        });
        if have_coexisted {
            return None;
        }
        let text = format!(
            "{} is delivered to group {} at step {}. The service dies at step {death}, and gets it again in group {} at step {}.",
            trace.way.name,
            first.group.as_ref()?,
            first.step,
            second.group.as_ref()?,
            second.step
        );
        let hint = "A new group has no committed offsets. Unless the service means to read all again, keep its group.id at a restart.";
        Some(finding(text, hint, [first.step, second.step]))
    })
}

fn repeats<'s, 'a>(scope: &'s Scope<'a>) -> impl Iterator<Item = Repeat<'s, 'a>> {
    // The first record of a fetch stands for the others.
    let mut fetches = SortedSet::new();
    scope.deliveries.iter().filter_map(move |delivery| {
        let trace = scope.trace(delivery.trace);
        let index = trace.way.delivered.iter().position(|visit| visit.step == delivery.step)?;
        let second = &trace.way.delivered[index];
        let first =
            trace.way.delivered[..index].iter().rfind(|it| it.group.is_some() && it.group == second.group)?;
        let is_new = scope.contains(first.step) && fetches.insert((trace.place, second.step));
        is_new.then_some(Repeat { scope, trace, first, second })
    })
}

impl<'a> Repeat<'_, 'a> {
    fn is_harmless(&self) -> bool {
        let again = self.second.step;
        self.scope.result(self.trace, self.first.step).is_some_and(|result| {
            let mut of_first_round = self.scope.linked_to(&result).take_while(|it| it.step() < again);
            let is_undone = of_first_round.all(Attempt::has_failed);
            let has_other_sum = self
                .scope
                .result(self.trace, again)
                .is_some_and(|it| differ_in_sums(result.record, it.record));
            is_undone && !has_other_sum
        })
    }

    /// The first commit after each of two fetches names the first record of that fetch, so it covers nothing.
    fn commits_one_short(&self) -> Option<Finding> {
        let commit_after = |step| {
            let (entry, (next, _)) =
                self.scope.after(step).iter().find_map(|it| Some((it, self.commit_in(it)?)))?;
            // Java commits the positions of all its partitions, also of those that it has only fetched ahead.
            (entry.facts.len() == 1).then_some((entry.step.number, next))
        };
        let mut delivered = self.scope.deliveries.iter().map(|it| (it.step, self.scope.trace(it.trace)));
        let (start, oldest) = delivered.find(|(_, it)| it.place == self.trace.place)?;
        let again = self.second.step;
        let (first_step, first_offset) = commit_after(start)?;
        let (second_step, second_offset) = commit_after(again)?;
        let is_short_twice =
            first_step < again && first_offset == oldest.offset && second_offset == self.trace.offset;
        if !is_short_twice || self.is_harmless() {
            return None;
        }
        let text = format!(
            "{} is delivered again at step {again}. The commits at steps {first_step} and {second_step} have the offset of the \
             record just fetched, so they do not cover it.",
            self.trace.way.name
        );
        let hint = format!(
            "It seems that {} commits one too little. Commit the record's offset plus 1.",
            self.scope.name(again)
        );
        Some(finding(text, hint, [first_step, again, second_step]))
    }

    fn finding(&self) -> Option<Finding> {
        let is_between = |visit: &Visit| self.first.step < visit.step && visit.step < self.second.step;
        // A consumer that goes back behind its commit means to read again.
        if self.trace.way.committed.iter().any(|it| it.group == self.first.group && is_between(it)) {
            return None;
        }
        let (mut text, cause) = self.cause()?;
        if let Some(found) = self.commits_one_short() {
            return Some(found);
        }
        if self.scope.part.is_whole && self.scope.entries.iter().all(|it| self.commit_in(it).is_none()) {
            text += &format!(" The group never commits {} in this test.", self.trace.place);
        }
        let steps = [cause, self.second.step];
        let Some((before, after)) = self.results(cause) else {
            return Some(finding(text, AT_LEAST_ONCE, steps));
        };
        let steps = steps.into_iter().chain([before.step(), after.step()]);
        let who = self.scope.name(self.second.step);
        let topic = before.topic();
        if differ_in_sums(before.record, after.record) {
            text += &format!(
                " The result in {topic} differs: {} at step {}, {} at step {}.",
                before.record,
                before.step(),
                after.record,
                after.step()
            );
            let hint = format!(
                "It seems that {who} forgets its state at a rebalance, or does not set it back to the committed offset. Keep the \
                 state with the offset, and load it with the partition."
            );
            return Some(finding(text, hint, steps));
        }
        let is_visible =
            |it: &&Trace<'_>| matches!(it.transaction, Transaction::None | Transaction::Committed);
        let (Some(one), Some(two)) = (before.trace.filter(is_visible), after.trace.filter(is_visible)) else {
            return Some(finding(text, AT_LEAST_ONCE, [cause, self.second.step]));
        };
        text += &format!(" So {topic} gets its result twice, as {} and {}.", one.way.name, two.way.name);
        let hint = if one.transaction == Transaction::Committed && !self.commits_in_transactions() {
            format!(
                "{who} commits its offsets outside of the transaction, so a result can be committed without its offset. Send \
                 them with sendOffsetsToTransaction, and set enable.auto.commit=false."
            )
        } else {
            format!(
                "{AT_LEAST_ONCE} Consumers of {topic} must expect copies, unless results and offsets share a transaction."
            )
        };
        Some(finding(text, hint, steps))
    }

    /// Why the record comes again, and the step that shows it.
    fn cause(&self) -> Option<(String, usize)> {
        let (name, again) = (&self.trace.way.name, self.second.step);
        let (one, two) = (self.scope.name(self.first.step), self.scope.name(again));
        let mut between = self.scope.after(self.first.step).iter().take_while(|it| it.step.number < again);
        let fails_to_cover = |entry: &&Entry| {
            self.commit_in(entry).is_some_and(|(next, is_stored)| !is_stored && next > self.trace.offset)
        };
        if let Some(failed) = between.find(fails_to_cover) {
            let at = failed.step.number;
            let text = format!(
                "{name} is handled by {one}, and {two} gets it again at step {again}: the commit at step {at} {}.",
                failed.mishap()
            );
            return Some((text, at));
        }
        let text = format!(
            "{name} is delivered to {one} at step {}, and to {two} at step {again}.",
            self.first.step
        );
        if let Some(death) = self.scope.death_in(self.first.step, again) {
            let at = death.step.number;
            return Some((
                format!("{text} The service dies at step {at}, before it has committed the record."),
                at,
            ));
        }
        // A client that fetches again what it had fetched ahead proves nothing, unless it has worked on the record.
        let is_other_id = self.first.client != self.second.client;
        let is_disturbed = !self.scope.disturbances_in(self.first.step, again).is_empty();
        let first_result = self.scope.result(self.trace, self.first.step).filter(|it| it.step() < again);
        let is_retry = first_result.is_some_and(|it| it.write.stored == Stored::No);
        let is_repeated = !is_retry
            && (first_result.is_some()
                || !self.scope.is_same_client(self.first.step, again)
                || self.is_dropped());
        (is_other_id || is_disturbed && is_repeated).then_some((text, self.first.step))
    }

    /// Whether the group has taken the partition away in between.
    fn is_dropped(&self) -> bool {
        let disturbances = self.scope.disturbances_in(self.first.step, self.second.step);
        disturbances.iter().any(|entry| entry.met(FaultEffect::Rebalance))
    }

    /// The group's offset for this partition, and whether it was stored.
    fn commit_in(&self, entry: &Entry) -> Option<(i64, bool)> {
        if entry.group != self.first.group {
            return None;
        }
        entry.facts.iter().find_map(|fact| match fact {
            Fact::Committed { place, next, is_stored, .. } if place == self.trace.place => {
                Some((*next, *is_stored))
            }
            _ => None,
        })
    }

    fn commits_in_transactions(&self) -> bool {
        let mut of_group = self.scope.entries.iter().filter(|entry| entry.group == self.first.group);
        of_group.any(|entry| entry.step.request == Some(Request::TxnOffsetCommit))
    }

    /// The record's result in each of the two rounds.
    fn results(&self, cause: usize) -> Option<(Attempt<'a>, Attempt<'a>)> {
        let again = self.second.step;
        // Earlier records may have the same key. Their results come before the last good commit.
        let round = self.scope.after(self.first.step).iter().take_while(|it| it.step.number < again);
        let round = round.take_while(|it| cause == self.first.step || it.step.number < cause);
        let last_commit = round.filter(|it| matches!(self.commit_in(it), Some((_, true)))).last();
        let start = last_commit.map_or(self.first.step, |entry| entry.step.number);
        let linked = || {
            let before = self.scope.result(self.trace, start).filter(|it| it.step() < again)?;
            let after = self.scope.linked_to(&before).find(|it| it.step() > again && it.trace.is_some())?;
            Some((before, *after))
        };
        // Without a common key or value, the first write of each round has to be the same record.
        let equal = || {
            let is_result = |it: &&Attempt<'_>| *it.topic() != *self.trace.place.topic && it.trace.is_some();
            let mut results = self.scope.attempts.iter().filter(is_result);
            let before = results.find(|it| it.step() > start).filter(|it| it.step() < again)?;
            let after = results.find(|it| it.step() > again)?;
            let is_only_pair = self.scope.equal_to(before).len() == 2 && before.topic() == after.topic();
            (is_only_pair && before.record.hash == after.record.hash).then_some((*before, *after))
        };
        linked().or_else(equal)
    }
}
