//! Records that never reach their topic, because their writes fail.

use super::readers::RETRY_MS_MAX;
use super::remedies::{check_writes, commit_later};
use super::scope::{Attempt, Scope};
use super::values::differ_in_times;
use super::{examine, finding, records};
use crate::Request;
use crate::timeline::mishap::Answer;
use crate::timeline::ways::{Trace, Transaction};
use crate::timeline::{Finding, Visit};
use highwater_core::sorted::SortedSet;

/// A producer that tries for longer has waited for its write.
const BRIEF_MS: u64 = 700;
/// Times of steps are not more exact than this.
const SLACK_MS: u64 = 50;
const SEEK_BACK: &str =
    "Leaving out a commit does not bring a record again: seek back to it, or restart the consumer.";

/// Records that never reach their topic, and that no restart would bring.
pub(super) fn unstored(scope: &Scope<'_>) -> Vec<Finding> {
    examine_failed(scope, |attempt, source| {
        let Some(source) = source else { return without_source(scope, attempt) };
        match scope.commit_of(source, attempt.step()) {
            Some(commit) => with_commit(scope, attempt, source, commit),
            None if stops_at(scope, attempt, source) => None,
            None => without_source(scope, attempt),
        }
    })
}

/// A service does nothing more after a failed write. Its input is not committed, so nothing is lost yet.
pub(super) fn stalled(scope: &Scope<'_>) -> Vec<Finding> {
    examine_failed(scope, |attempt, source| {
        let source = source.filter(|source| stops_at(scope, attempt, source))?;
        let text =
            format!("{}, and nobody commits it or fetches it again.", loss_of_result(scope, attempt, source));
        let hint = format!(
            "It seems that {} stops for good at this error, or that the test does not wait for it. Try the write again, or let \
             the service start again from its committed offset.",
            scope.name(attempt.step())
        );
        Some(finding(text, hint, [attempt.step()]))
    })
}

fn stops_at(scope: &Scope<'_>, failed: &Attempt<'_>, source: &Trace<'_>) -> bool {
    let at = failed.step();
    let is_taken_up =
        source.way.delivered.iter().any(|visit| visit.step > at) || !source.way.committed.is_empty();
    let goes_on =
        scope.attempts.iter().any(|it| it.step() > at && it.topic() == failed.topic() && !it.has_failed());
    !is_taken_up && !goes_on && failed.entry.step.mishap.is_some()
}

/// Examines the records of which every write has failed, each with its input if it has one.
fn examine_failed<'a>(
    scope: &Scope<'a>,
    judge: impl Fn(&Attempt<'a>, Option<&'a Trace<'a>>) -> Option<Finding>,
) -> Vec<Finding> {
    if !scope.part.is_whole {
        return Vec::new();
    }
    let suspects =
        scope.first_attempts().filter(|first| scope.equal_to(first).iter().all(Attempt::has_failed));
    examine(suspects, |first| {
        if is_stored_in_later_test(scope, first) || is_stored_with_new_time(scope, first) {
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
        judge(first, sources.get(rank).or(sources.last()).copied())
    })
}

/// A program that repeats a write by itself often makes the value anew.
fn is_stored_with_new_time(scope: &Scope<'_>, failed: &Attempt<'_>) -> bool {
    let mut twins = scope.attempts.iter().filter(|it| {
        let has_key = it.topic() == failed.topic() && it.record.key_hash == failed.record.key_hash;
        has_key && !it.has_failed() && differ_in_times(failed.record, it.record)
    });
    // More of them are a series, such as heartbeats.
    twins.next().is_some_and(|it| it.step() > failed.step()) && twins.next().is_none()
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

fn loss_of_result(scope: &Scope<'_>, attempt: &Attempt<'_>, source: &Trace<'_>) -> String {
    let part = if attempt.record.link() == source.record.key_hash { "key" } else { "value" };
    format!("{} {} has the same {part}", loss(scope, attempt), source.way.name)
}

fn with_commit<'a>(
    scope: &Scope<'a>,
    attempt: &Attempt<'a>,
    source: &'a Trace<'a>,
    commit: &Visit,
) -> Option<Finding> {
    let at = attempt.step();
    let text = loss_of_result(scope, attempt, source);
    // A service that hands the input to a dead-letter topic has not lost it.
    if is_set_aside(scope, attempt, source) {
        return None;
    }
    let who = scope.name(commit.step);
    let when = if commit.step < at { "before" } else { "after" };
    let mut text = format!("{text}, and {who} commits it at step {}, {when} that write.", commit.step);
    let untouched = untouched_after(scope, source, commit);
    let is_in_transaction = scope.entry(commit.step).step.request == Some(Request::EndTxn);
    let last_try = scope.equal_to(attempt).last()?.step();
    let is_fetched_again = source
        .way
        .delivered
        .iter()
        .any(|it| it.group == commit.group && last_try < it.step && it.step < commit.step);
    let check_writes = check_writes(attempt.entry.library);
    let hint = if !attempt.write.awaits_answer && commit.step > at {
        without_acks(scope.name(at))
    } else if attempt.write.is_transactional && !is_in_transaction {
        format!(
            "{who} commits its offsets outside of the transaction, so an abort does not take them back. Send them with \
             sendOffsetsToTransaction, and set enable.auto.commit=false."
        )
    } else if attempt.write.is_transactional {
        format!("It seems that {who} reads on after an abort. Seek back to the committed offsets first.")
    } else if is_fetched_again {
        format!(
            "{who} gets the record again, and writes nothing for it. If it skips records that it has seen, mark one as seen \
             only after its write has succeeded."
        )
    } else if untouched > 0 {
        text +=
            &format!(" That commit also covers {} for which no result is ever written.", records(untouched));
        if commit.step < at { ahead_of_work(scope, commit) } else { past_failure(scope, attempt, commit) }
    } else if commit.step < at {
        before_work(who)
    } else if source.next.is_some_and(|next| scope.trace(next).way.committed.contains(commit)) {
        format!(
            "Either {who} does not notice the failed write, or it reads on after it. {check_writes} {SEEK_BACK}"
        )
    } else {
        format!("It seems that {who} commits although its write has failed. {check_writes}")
    };
    if scope.is_same_client(source.way.written.step, at) {
        text += " One producer has sent both records, so they may be unrelated. Then only the failed write counts.";
    }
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

pub(super) fn before_work(who: &str) -> String {
    format!("It seems that {who} commits before its work is done. Commit after the write has succeeded.")
}

fn without_acks(who: &str) -> String {
    format!("With acks=0, {who} cannot learn that a write has failed. Set acks=all (in Go: RequiredAcks).")
}

pub(super) fn ahead_of_work(scope: &Scope<'_>, commit: &Visit) -> String {
    let who = scope.name(commit.step);
    let commit_later = commit_later(scope.entry(commit.step).library);
    format!(
        "It seems that {who} commits before its work is done: it commits what it has received, as an automatic commit does, \
         while the work is still under way. Commit or store an offset only after its record is done. {commit_later}"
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
    let check_writes = check_writes(attempt.entry.library);
    let hint = if !attempt.write.awaits_answer {
        without_acks(who)
    } else if attempt.entry.is_service
        && (!is_final || is_last_write(scope, last))
        && let Some(death) = scope.death_in(at, usize::MAX)
    {
        text +=
            &format!(" The service dies at step {}, and does not send the record again.", death.step.number);
        "A record in a producer's buffer dies with the service. Commit or mark work as done only after its write is confirmed.".to_owned()
    } else if is_final {
        format!("Client libraries do not retry this error. Does {who} notice it? {check_writes}")
    } else if tried_ms < BRIEF_MS && last.entry.step.times <= 2 && is_last_write(scope, last) {
        text += " A retry could succeed, but the producer sends nothing more.";
        left_early(scope, attempt)
    } else {
        format!("{who} gives the record up. Does it notice a write that fails? {check_writes}")
    };
    Some(finding(text, hint, [at]))
}

fn is_last_write(scope: &Scope<'_>, attempt: &Attempt<'_>) -> bool {
    let mut later = scope.attempts.iter().rev().take_while(|it| it.step() > attempt.step());
    !later.any(|it| !it.has_failed() && scope.is_same_client(it.step(), attempt.step()))
}

fn left_early(scope: &Scope<'_>, attempt: &Attempt<'_>) -> String {
    let who = scope.name(attempt.step());
    // A service is stopped at the end of its test, whatever it waits for.
    if attempt.entry.is_service && scope.part.end_ms < attempt.entry.step.ms + RETRY_MS_MAX {
        return format!(
            "Let the test wait longer for {who}. If the service exits by itself, it must first wait for its writes."
        );
    }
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
        Some(finding(text, left_early(scope, attempt), [at]))
    })
}
