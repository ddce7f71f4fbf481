//! Records that never reach their topic, and inputs that are committed without their results.

use super::scope::{Attempt, Scope};
use super::{examine, finding, records};
use crate::Request;
use crate::timeline::journal::Event;
use crate::timeline::mishap::Answer;
use crate::timeline::ways::{Trace, Transaction};
use crate::timeline::{Finding, Place, Visit};
use highwater_core::sorted::{SortedMap, SortedSet};

/// A producer that tries for longer has waited for its write.
const BRIEF_MS: u64 = 700;
/// Times of steps are not more exact than this.
const SLACK_MS: u64 = 50;
const SEEK_BACK: &str =
    "Leaving out a commit does not bring a record again: seek back to it, or restart the consumer.";

/// Records of which every write has failed.
pub(super) fn unstored(scope: &Scope<'_>) -> Vec<Finding> {
    if !scope.part.is_whole {
        return Vec::new();
    }
    let suspects =
        scope.first_attempts().filter(|first| scope.equal_to(first).iter().all(Attempt::has_failed));
    examine(suspects, |first| {
        if is_stored_in_later_test(scope, first) {
            return None;
        }
        let sources = scope.sources(first);
        let deliveries = sources.iter().flat_map(|source| &source.way.delivered).map(|visit| visit.step);
        let delivered_again = deliveries.filter(|step| *step > first.step()).min();
        // The service has made the result again, with another value.
        if delivered_again
            .is_some_and(|step| scope.linked_to(first).any(|it| it.step() > step && !it.has_failed()))
        {
            return None;
        }
        // If inputs share a key, the nth result is taken for that of the nth input.
        let earlier = scope.linked_to(first).take_while(|it| !std::ptr::eq(it.record, first.record));
        let rank = earlier.filter(|it| std::ptr::eq(scope.equal_to(it)[0].record, it.record)).count();
        match sources.get(rank).or(sources.last()) {
            Some(source) => with_source(scope, first, source),
            None => without_source(scope, first),
        }
    })
}

/// A producer may outlive the test in which its write has failed.
fn is_stored_in_later_test(scope: &Scope<'_>, attempt: &Attempt<'_>) -> bool {
    let traces = &scope.evidence.ways.traces;
    let last_step = scope.entries.last().map_or(0, |entry| entry.step.number);
    let later = &traces[traces.partition_point(|trace| trace.way.written.step <= last_step)..];
    // A retry comes soon.
    later.iter().take(1000).any(|trace| {
        trace.record == attempt.record
            && *trace.place.topic == *attempt.topic()
            && scope.is_same_client(trace.way.written.step, attempt.step())
    })
}

fn aborted_at(attempt: &Attempt<'_>) -> Option<usize> {
    match attempt.trace?.transaction {
        Transaction::Aborted { step } => Some(step),
        _ => None,
    }
}

fn loss(scope: &Scope<'_>, attempt: &Attempt<'_>) -> String {
    let (record, topic) = (attempt.record, attempt.topic());
    let write = format!("the write of {} at step {}", scope.name(attempt.step()), attempt.step());
    match aborted_at(attempt) {
        Some(abort) => format!("{record} is never committed to {topic}: {write} is aborted at step {abort}."),
        None => format!("{record} never reaches {topic}: {write} {}.", attempt.entry.mishap()),
    }
}

fn with_source<'a>(scope: &Scope<'a>, attempt: &Attempt<'a>, source: &'a Trace<'a>) -> Option<Finding> {
    let at = attempt.step();
    let part = if attempt.record.link() == source.record.key_hash { "key" } else { "value" };
    let text = format!("{} {} has the same {part}", loss(scope, attempt), source.way.name);
    let Some(commit) = scope.commit_of(source, at) else {
        let is_taken_up =
            source.way.delivered.iter().any(|visit| visit.step > at) || !source.way.committed.is_empty();
        let goes_on = scope
            .attempts
            .iter()
            .any(|it| it.step() > at && it.topic() == attempt.topic() && !it.has_failed());
        if is_taken_up || goes_on || attempt.entry.step.mishap.is_none() {
            return without_source(scope, attempt);
        }
        let hint = format!(
            "It seems that {} stops for good at this error, or that the test does not wait for it. Try the write again, or let \
             the service start again from its committed offset.",
            scope.name(at)
        );
        return Some(finding(format!("{text}, and nobody commits it or fetches it again."), hint, [at]));
    };
    // A service that hands the input to a dead-letter topic has not lost it.
    if is_set_aside(scope, attempt, source) {
        return None;
    }
    let who = scope.name(commit.step);
    let when = if commit.step < at { "before" } else { "after" };
    let mut text = format!("{text}, and {who} commits it at step {}, {when} that write.", commit.step);
    let untouched = untouched_after(scope, source, commit);
    let is_in_transaction = scope.entry(commit.step).step.request == Some(Request::EndTxn);
    let hint = if attempt.write.is_transactional && !is_in_transaction {
        format!(
            "{who} commits its offsets outside of the transaction, so an abort does not take them back. Send them with \
             sendOffsetsToTransaction, and set enable.auto.commit=false."
        )
    } else if attempt.write.is_transactional {
        format!("It seems that {who} reads on after an abort. Seek back to the committed offsets first.")
    } else if untouched > 0 {
        text +=
            &format!(" That commit also covers {} for which no result is ever written.", records(untouched));
        if commit.step < at { ahead_of_work(who) } else { past_failure(scope, attempt, commit) }
    } else if commit.step < at {
        before_work(who)
    } else if source.next.is_some_and(|next| scope.trace(next).way.committed.contains(commit)) {
        format!(
            "Either {who} does not notice the failed write, or it reads on after it. Check each delivery report, since \
             flush() also returns after a failure. {SEEK_BACK}"
        )
    } else {
        format!(
            "It seems that {who} commits although its write has failed. flush() also returns after a failure: check the \
             delivery report of each write before the commit."
        )
    };
    Some(finding(text, hint, [at, commit.step].into_iter().chain(aborted_at(attempt))))
}

fn is_set_aside(scope: &Scope<'_>, attempt: &Attempt<'_>, source: &Trace<'_>) -> bool {
    let (earlier, later) =
        scope.attempts.split_at(scope.attempts.partition_point(|it| it.step() <= attempt.step()));
    let usual_topics: SortedSet<_> = earlier.iter().map(Attempt::topic).collect();
    later.iter().filter(|other| !other.has_failed() && !usual_topics.contains(other.topic())).any(|other| {
        let has_content =
            [source.record.value_hash, attempt.record.value_hash].contains(&other.record.value_hash);
        has_content && other.record.key_hash == attempt.record.key_hash
    })
}

/// The hint for a commit that follows a failed write, and also covers inputs that were never worked on.
fn past_failure(scope: &Scope<'_>, failed: &Attempt<'_>, commit: &Visit) -> String {
    let who = scope.name(commit.step);
    let works_on = scope.attempts.iter().any(|it| {
        let is_between = failed.step() < it.step() && it.step() < commit.step;
        is_between
            && it.topic() == failed.topic()
            && scope.is_same_client(it.step(), failed.step())
            && !it.has_failed()
    });
    if works_on {
        return format!("It seems that {who} drops the rest of a failed batch, and reads on. {SEEK_BACK}");
    }
    format!(
        "Two mistakes fit. Either {who} commits what it has received, as an automatic commit does: then commit or store an \
         offset only after its record is done. Or it drops a failed batch, and reads on. {SEEK_BACK}"
    )
}

fn before_work(who: &str) -> String {
    format!("It seems that {who} commits before its work is done. Commit after the write has succeeded.")
}

fn ahead_of_work(who: &str) -> String {
    format!(
        "It seems that {who} commits before its work is done: it commits what it has received, as an automatic commit does, \
         while the work is still under way. Commit or store an offset only after its record is done. If its commits \
         are automatic, set enable.auto.commit=false or enable.auto.offset.store=false."
    )
}

/// How many records right behind `source` have the same commit and no result.
fn untouched_after<'a>(scope: &Scope<'a>, source: &'a Trace<'a>, commit: &Visit) -> usize {
    let next = |trace: &Trace<'_>| trace.next.map(|index| scope.trace(index));
    let is_untouched = |trace: &&Trace<'_>| {
        let delivered = trace.way.delivered.first();
        trace.way.committed.contains(commit)
            && delivered.is_some_and(|it| scope.result(trace, it.step).is_none())
    };
    std::iter::successors(next(source), |trace| next(trace)).take_while(is_untouched).count()
}

fn without_source(scope: &Scope<'_>, attempt: &Attempt<'_>) -> Option<Finding> {
    // An abort is the producer's own decision, and a failed write in a transaction leads to one.
    if attempt.write.is_transactional {
        return None;
    }
    let (at, who) = (attempt.step(), scope.name(attempt.step()));
    let last = scope.equal_to(attempt).last()?;
    let mut text = loss(scope, attempt);
    let is_final = last.entry.error().is_some_and(|code| !code.is_retriable());
    let tried_ms = last.entry.step.ms - attempt.entry.step.ms;
    let hint = if !attempt.write.awaits_answer {
        format!("With acks=0, {who} cannot learn that a write has failed. Set acks=all.")
    } else if let Some(death) =
        scope.death_in(at, usize::MAX).filter(|_| attempt.entry.is_service && !is_final)
    {
        text +=
            &format!(" The service dies at step {}, and does not send the record again.", death.step.number);
        "A record in a producer's buffer dies with the service. Mark work as done only after its write is confirmed.".to_owned()
    } else if is_final {
        format!(
            "Client libraries do not retry this error, and flush() does not report it. Does {who} check each delivery report?"
        )
    } else if tried_ms < BRIEF_MS && last.entry.step.times <= 2 && is_last_write(scope, last) {
        text += " A retry could succeed, but the producer sends nothing more.";
        left_early(who)
    } else {
        format!("{who} gives the record up. Does it notice a write that fails? flush() does not report it.")
    };
    Some(finding(text, hint, [at]))
}

fn is_last_write(scope: &Scope<'_>, attempt: &Attempt<'_>) -> bool {
    let mut later = scope.attempts.iter().rev().take_while(|it| it.step() > attempt.step());
    !later.any(|it| !it.has_failed() && scope.is_same_client(it.step(), attempt.step()))
}

fn left_early(who: &str) -> String {
    format!(
        "It seems that {who} leaves without waiting for its writes, or gives up on them too early. Leave retries \
         on, call flush() before the end, and check that no record is left."
    )
}

/// Producers that end before they know whether their last write was stored. What they had not sent yet is lost unseen.
pub(super) fn abandoned(scope: &Scope<'_>) -> Vec<Finding> {
    let is_unconfirmed = |attempt: &&Attempt<'_>| match attempt.entry.answer() {
        Answer::Good { late_ms } => scope.part.end_ms + SLACK_MS < attempt.entry.step.ms + late_ms,
        Answer::Missing => true,
        Answer::Doubled => false,
    };
    let stored = scope
        .attempts
        .iter()
        .filter(|it| scope.part.is_whole && it.trace.is_some() && !it.write.is_transactional);
    let is_first_of_batch = |attempt: &&Attempt<'_>| std::ptr::eq(attempt.record, &attempt.write.records[0]);
    examine(stored.filter(is_first_of_batch).filter(is_unconfirmed), |attempt| {
        let (at, who) = (attempt.step(), scope.name(attempt.step()));
        let is_sent_again = scope.equal_to(attempt).last()?.step() > at;
        if is_sent_again || !is_last_write(scope, attempt) || scope.death_in(at, usize::MAX).is_some() {
            return None;
        }
        let text = format!(
            "{who} never learns whether {} is stored: its write at step {at} {}. No retry follows.",
            attempt.record,
            attempt.entry.mishap()
        );
        Some(finding(text, left_early(who), [at]))
    })
}

/// An input, with the step at which its result is first sent.
type Input<'a> = (&'a Trace<'a>, Option<usize>);

/// Inputs that are committed without a result when a service is interrupted, although all others have one.
pub(super) fn skipped(scope: &Scope<'_>) -> Vec<Finding> {
    if !scope.part.is_whole || scope.disturbances.is_empty() {
        return Vec::new();
    }
    let mut partitions = SortedMap::<&Place, Vec<Input<'_>>>::new();
    for (step, trace) in scope.first_deliveries() {
        partitions
            .entry(trace.place)
            .or_default()
            .push((trace, scope.result(trace, step).map(|it| it.step())));
    }
    examine(partitions.into_values(), |inputs| skipped_in(scope, &inputs))
}

fn skipped_in<'a>(scope: &Scope<'a>, inputs: &[Input<'a>]) -> Option<Finding> {
    let start = inputs.iter().position(|(_, result)| result.is_none())?;
    let count = inputs[start..].iter().take_while(|(_, result)| result.is_none()).count();
    let (before, gap, after) = (&inputs[..start], &inputs[start..start + count], &inputs[start + count..]);
    // A service that filters leaves gaps everywhere.
    if after.iter().any(|(_, result)| result.is_none()) {
        return None;
    }
    let result_before = before.last().and_then(|(_, result)| *result);
    let result_after = after.first().and_then(|(_, result)| *result);
    let (first, last) = (gap[0].0, gap[count - 1].0);
    let commit = scope.commit_of(last, result_before.or(result_after)?)?;
    // The finding about a failed write tells of these inputs, too.
    let failed_before = before.last().and_then(|(input, _)| scope.result(input, input.way.delivered[0].step));
    if failed_before.is_some_and(|it| scope.equal_to(&it).iter().all(Attempt::has_failed)) {
        return None;
    }
    let since = result_before.unwrap_or(0).max(commit.step);
    let interruptions = scope.disturbances_in(since, result_after.unwrap_or(usize::MAX));
    let death = interruptions.iter().find(|it| it.event == Some(Event::ServiceDied))?.step.number;
    let who = scope.name(commit.step);
    let text = format!(
        "No result is ever written for {}, while each other record of the partition has one. {who} commits up to there at \
         step {}, and the service dies at step {death}.",
        first.place.span(&(first.offset..=last.offset)),
        commit.step
    );
    let hint = if count == 1 { before_work(who) } else { ahead_of_work(who) };
    Some(finding(text, hint, [commit.step, death]))
}
