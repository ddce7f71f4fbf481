//! Records that a producer stores more often than it meant to. Equal records alone prove nothing: tests send them on purpose.

use super::scope::{Attempt, Scope};
use super::{examine, finding};
use crate::timeline::Finding;
use crate::timeline::mishap::Answer;
use crate::timeline::ways::Trace;
use highwater_core::sorted::SortedSet;
use highwater_protocol::ErrorCode;

/// No application takes a shorter wait for a failure.
const PATIENCE_MS_MIN: i64 = 200;
/// Timestamps and the times of steps are not more exact than this.
const SLACK_MS: i64 = 20;
/// How many later attempts of a record are tried as its retry.
const RETRIES_MAX: usize = 32;

pub(super) fn doubled(scope: &Scope<'_>) -> Vec<Finding> {
    let suspects = scope.equals.values().filter(|all| all.len() > 1 && !all[0].write.is_transactional);
    let is_disturbed = |all: &&Vec<Attempt<'_>>| {
        let (first, last) = (all[0].step(), all[all.len() - 1].step());
        let has_mishap = all.iter().any(|it| it.entry.step.mishap.is_some());
        copies(all).len() > 1 && (has_mishap || scope.death_in(first, last).is_some())
    };
    let mut suspects: Vec<_> = suspects.filter(is_disturbed).collect();
    suspects.sort_by_key(|all| (all[0].step(), all[0].trace.map(|trace| trace.offset)));
    examine(suspects.into_iter(), |all| {
        retried(scope, all).or_else(|| sent_anew(scope, all)).or_else(|| sent_after_restart(scope, all))
    })
}

/// The first attempt that has stored each copy.
fn copies<'a>(all: &[Attempt<'a>]) -> Vec<(Attempt<'a>, &'a Trace<'a>)> {
    let mut names = SortedSet::new();
    let stored = all.iter().filter_map(|attempt| Some((*attempt, attempt.trace?)));
    stored.filter(|(_, trace)| names.insert(&trace.way.name)).collect()
}

fn told(scope: &Scope<'_>, all: &[Attempt<'_>], cause: &Attempt<'_>, pair: [&Trace<'_>; 2]) -> String {
    let how = if copies(all).len() == 2 { "twice" } else { "once too often" };
    format!(
        "{} is stored {how}, as {} and {}. The write of {} at step {} {}. The second copy comes at step {}.",
        cause.record,
        pair[0].way.name,
        pair[1].way.name,
        scope.name(cause.step()),
        cause.step(),
        cause.entry.mishap(),
        pair[1].way.written.step
    )
}

/// Whether a service has made the record again from an input that it got again, or from a second input.
fn has_second_cause<'a>(scope: &Scope<'a>, first: &Attempt<'a>, second: &Attempt<'a>) -> bool {
    let sources = scope.sources(second);
    let is_between = |step: usize| first.step() < step && step < second.step();
    sources.len() > 1
        || sources.iter().any(|source| source.way.delivered.iter().any(|visit| is_between(visit.step)))
        || scope.death_in(first.step(), second.step()).is_some()
}

/// A write is stored, its producer does not learn it, and the same record comes again.
fn retried<'a>(scope: &Scope<'a>, all: &[Attempt<'a>]) -> Option<Finding> {
    let is_unheard =
        |it: &Attempt<'_>| it.trace.is_some() && it.entry.answer() != Answer::Good { late_ms: 0 };
    let cause = all.iter().find(|it| is_unheard(it))?;
    let later =
        all.iter().filter(|it| it.step() > cause.step() && it.entry.step.lane == cause.entry.step.lane);
    let later = later.filter(|it| it.trace.is_some()).take(RETRIES_MAX);
    let has_timestamp = |it: &&Attempt<'_>| it.record.made_ms == cause.record.made_ms;
    let retry = later.clone().find(has_timestamp).or_else(|| later.clone().next())?;
    let pair = [cause.trace?, retry.trace?];
    if let Answer::Good { late_ms } = cause.entry.answer() {
        // A library that gives up on a late answer retries on a new connection.
        let is_early = retry.entry.step.ms < cause.entry.step.ms + late_ms;
        let is_reconnected =
            retry.entry.connection != cause.entry.connection && retry.write.place == cause.write.place;
        if !(is_early && is_reconnected && has_timestamp(&retry)) {
            return None;
        }
    }
    // Some libraries stamp a retry anew. Then only a single copy is evidence.
    let is_proven =
        has_timestamp(&retry) && cause.record.made_ms.is_some() || cause.entry.answer() == Answer::Doubled;
    if !is_proven && has_second_cause(scope, cause, retry) {
        return None;
    }
    let who = scope.name(cause.step());
    let hint = if cause.write.is_idempotent {
        new_epoch(scope, cause, retry)?
    } else if is_proven || has_timestamp(&retry) {
        format!("The broker cannot recognize retries of {who}. Set enable.idempotence=true.")
    } else {
        format!(
            "{who} sends the record again after a write whose outcome it does not know. Set enable.idempotence=true, and leave \
             retries to the client library."
        )
    };
    Some(finding(told(scope, all, cause, pair), hint, [cause.step(), retry.step()]))
}

/// The hint for a library that repeats a write under a new epoch, so that the broker takes it for a new one.
fn new_epoch(scope: &Scope<'_>, cause: &Attempt<'_>, retry: &Attempt<'_>) -> Option<String> {
    let (old, new) = (cause.write, retry.write);
    let is_bumped =
        new.is_idempotent && old.producer_id == new.producer_id && old.producer_epoch < new.producer_epoch;
    if !is_bumped || cause.record.made_ms.is_none() || cause.record.made_ms != retry.record.made_ms {
        return None;
    }
    let mut between = scope.after(cause.step()).iter().take_while(|it| it.step.number < retry.step());
    let was_out_of_order = between.any(|entry| {
        entry.error() == Some(ErrorCode::OutOfOrderSequenceNumber)
            && scope.is_same_client(entry.step.number, cause.step())
    });
    let known = match was_out_of_order {
        true => {
            " librdkafka is known to do so after OUT_OF_ORDER_SEQUENCE_NUMBER (github.com/confluentinc/librdkafka/issues/4953)."
        }
        false => "",
    };
    Some(format!(
        "The client library of {} repeats the write under a new producer epoch, so the broker cannot recognize it.{known} Only a \
         transaction rules such copies out.",
        scope.name(cause.step())
    ))
}

/// The application sends a record anew while its first write is still under way.
fn sent_anew<'a>(scope: &Scope<'a>, all: &[Attempt<'a>]) -> Option<Finding> {
    let cause = &all[0];
    cause.entry.step.mishap.as_ref()?;
    let copies = copies(all);
    let (second, _) = copies.get(1)?;
    if second.entry.step.lane != cause.entry.step.lane || has_second_cause(scope, cause, second) {
        return None;
    }
    let of_original = all.iter().filter(|it| it.record.made_ms == cause.record.made_ms);
    let confirmed_ms = of_original.filter_map(Attempt::confirmed_ms).min().map(|ms| ms as i64);
    let is_proven = match cause.record.made_ms {
        Some(made_ms) => {
            let clock_lag = clock_lag(scope, cause)?;
            let is_impatient = |copy_ms: i64| {
                let is_before_answer =
                    confirmed_ms.is_none_or(|confirmed| copy_ms + clock_lag + SLACK_MS < confirmed);
                copy_ms - made_ms >= PATIENCE_MS_MIN && is_before_answer
            };
            let is_bounded = confirmed_ms.is_some() || copies.len() == 2;
            is_bounded && copies[1..].iter().all(|(copy, _)| copy.record.made_ms.is_some_and(is_impatient))
        }
        // Without timestamps, the evidence is a long wait, and that the other records of the topic are stored once.
        None => {
            let has_waited = confirmed_ms.is_none_or(|ms| ms - cause.entry.step.ms as i64 >= PATIENCE_MS_MIN);
            has_waited && copies.len() == 2 && are_most_single(scope, cause.topic())
        }
    };
    if !is_proven {
        return None;
    }
    let hint = format!(
        "The copy is a new record, not a retry of the client library. It seems that {} takes a time-out for a failure and sends \
         again. Wait for the first write's outcome.",
        scope.name(cause.step())
    );
    Some(finding(told(scope, all, cause, [copies[0].1, copies[1].1]), hint, [cause.step(), second.step()]))
}

/// What has to be added to a timestamp to get the time of a step. The quickest write of the topic tells it best.
fn clock_lag(scope: &Scope<'_>, attempt: &Attempt<'_>) -> Option<i64> {
    let of_topic = scope.attempts.iter().filter(|it| it.topic() == attempt.topic());
    of_topic.filter_map(|it| Some(it.entry.step.ms as i64 - it.record.made_ms?)).min()
}

fn are_most_single(scope: &Scope<'_>, topic: &str) -> bool {
    let of_topic = scope.equals.iter().filter(|((name, _), _)| *name == topic);
    let counts: Vec<_> = of_topic.map(|(_, all)| copies(all).len()).collect();
    2 * counts.iter().filter(|count| **count == 1).count() > counts.len()
}

/// A service that has no input topic dies, and sends a record again.
fn sent_after_restart<'a>(scope: &Scope<'a>, all: &[Attempt<'a>]) -> Option<Finding> {
    let [(first, one), (second, two)] = copies(all)[..] else { return None };
    let death = scope.death_in(first.step(), second.step())?.step.number;
    let has_input = scope.deliveries.iter().any(|it| scope.entry(it.step).is_service);
    if has_input || !first.entry.is_service || !second.entry.is_service {
        return None;
    }
    let text = format!(
        "{} is stored twice, as {} and {}. The service dies between the two writes, at step {death}.",
        first.record, one.way.name, two.way.name
    );
    let hint = "Idempotence does not outlive a producer. Consumers must expect such copies, for example by an id in each record.";
    Some(finding(text, hint, [first.step(), death, second.step()]))
}
