//! Records that are stored or delivered in another order than they were sent.

use super::scope::{Attempt, Scope};
use super::{examine, finding};
use crate::timeline::journal::Entry;
use crate::timeline::ways::Trace;
use crate::timeline::{Fact, Finding, Stored};
use crate::trouble::library::Library;
use crate::{FaultEffect, Request};
use highwater_core::sorted::SortedMap;

/// A write fails, and a later record of its producer is stored before its retry.
pub(super) fn overtaken(scope: &Scope<'_>) -> Vec<Finding> {
    let is_suspect = |it: &&Attempt<'_>| {
        it.write.stored == Stored::No
            && !it.write.is_transactional
            && std::ptr::eq(it.record, &it.write.records[0])
    };
    examine(scope.first_attempts().filter(is_suspect), |failed| {
        let retry = scope.equal_to(failed).iter().find(|it| it.trace.is_some())?;
        let late = retry.trace?;
        let early = scope.trace(late.previous?);
        let early_step = scope.equals.get(&(failed.topic(), early.record.hash))?[0].step();
        let is_one_producer =
            [early_step, retry.step()].iter().all(|step| scope.is_same_client(*step, failed.step()));
        if !is_one_producer || early_step <= failed.step() || *late.place != failed.write.place {
            return None;
        }
        let who = scope.name(failed.step());
        let is_sent_anew = retry.record.made_ms != failed.record.made_ms;
        let hint = match (failed.write.is_idempotent, is_sent_anew) {
            // The usual advice does not help there.
            (false, _) if failed.entry.library == Library::Sarama => format!(
                "Later writes of {who} overtake a retry. Sarama is known to do so even with Net.MaxOpenRequests=1 \
                 (github.com/IBM/sarama/issues/2619). If the order matters, wait for each write before the next."
            ),
            (false, false) => format!(
                "Without idempotence, later writes of {who} overtake a retry. If the order matters, set \
                 enable.idempotence=true, or max.in.flight.requests.per.connection=1."
            ),
            (false, true) => format!(
                "Later writes of {who} overtake a record that it sends again. If the order matters, set \
                 enable.idempotence=true, and leave retries to the client library."
            ),
            (true, true) => format!(
                "It seems that {who} sends a failed record anew while it goes on with later ones. If the order matters, stop \
                 at the first failure."
            ),
            // The producer has done all that it can.
            (true, false) => return None,
        };
        let text = format!(
            "The order in {} changes: {who} sends {} before {}, but it is stored after it, as {}. Its write at step {} {}. The \
             retry comes at step {}.",
            late.place,
            late.record,
            early.record,
            late.way.name,
            failed.step(),
            failed.entry.mishap(),
            retry.step()
        );
        Some(finding(text, hint, [failed.step(), early.way.written.step, retry.step()]))
    })
}

/// Whether the trouble of this step has given a topic more partitions.
pub(super) fn adds_partitions(entry: &Entry) -> bool {
    entry.met(FaultEffect::MorePartitions) && entry.step.mishap.is_none()
}

/// After a trouble, a consumer gets records of different partitions in another order than they were written.
pub(super) fn across_partitions(scope: &Scope<'_>) -> Vec<Finding> {
    let is_cause = |entry: &&&Entry| adds_partitions(entry) || entry.step.request == Some(Request::Fetch);
    let Some(cause) = scope.disturbances.iter().find(is_cause) else { return Vec::new() };
    // For each consumer, the latest record that it has got so far.
    let mut latest = SortedMap::<Option<usize>, (usize, &Trace<'_>)>::new();
    for delivery in scope
        .deliveries
        .iter()
        .filter(|delivery| delivery.step >= cause.step.number || !adds_partitions(cause))
    {
        let trace = scope.trace(delivery.trace);
        let is_again = trace
            .way
            .delivered
            .iter()
            .any(|it| it.step < delivery.step && scope.is_same_client(it.step, delivery.step));
        let known = latest.entry(scope.evidence.clients.at(delivery.step)).or_insert((delivery.step, trace));
        let (early_step, early) = *known;
        if is_sent_before(early, trace) {
            *known = (delivery.step, trace);
        } else if !is_again
            && early.place != trace.place
            && delivery.step >= cause.step.number
            && is_sent_before(trace, early)
        {
            let who = scope.name(delivery.step);
            let text = format!(
                "{who} gets {} of {} at step {early_step}, before {} of {} at step {}, which is older.",
                early.record, early.place, trace.record, trace.place, delivery.step
            );
            let hint = order_hint(who, early, trace);
            return vec![finding(text, hint, [cause.step.number, early_step, delivery.step])];
        }
    }
    spread(scope, cause).into_iter().collect()
}

/// A fault keeps a record from a consumer, which gets a newer one of another partition first. The older one may never come.
pub(super) fn before_late_record(scope: &Scope<'_>) -> Vec<Finding> {
    let is_suspect = |entry: &&&Entry| scope.part.is_whole && entry.step.request == Some(Request::Fetch);
    examine(scope.disturbances.iter().filter(is_suspect), |cause| {
        let at = cause.step.number;
        let delay = cause.trouble().filter(|fault| fault.effect == FaultEffect::Delay);
        let arrival_ms = delay.map_or(u64::MAX, |fault| cause.step.ms + fault.time().as_millis() as u64);
        let is_received = |step: usize| {
            let fetch = &scope.entry(step).step;
            let is_delayed = delay.is_some() && step == at;
            fetch.lane == cause.step.lane && fetch.ms < arrival_ms && !is_delayed
        };
        let mut stored = scope.attempts.iter().filter_map(|attempt| attempt.trace);
        let late = stored.find(|it| {
            let has_come = it.way.delivered.iter().any(|visit| is_received(visit.step));
            cause.mishap.places.contains(it.place) && !it.way.is_uncommitted && !has_come
        })?;
        let mut delivered = scope.deliveries.iter().map(|it| (it.step, scope.trace(it.trace)));
        let (step, early) = delivered
            .find(|(step, it)| is_received(*step) && it.place != late.place && is_sent_before(late, it))?;
        let who = scope.name(step);
        let text = format!(
            "{who} gets {} of {} at step {step}, while the older {} of {} has not come: the fetch at step {at} {}.",
            early.record,
            early.place,
            late.record,
            late.place,
            cause.mishap()
        );
        let hint = format!("{} Otherwise, let the test wait longer.", order_hint(who, early, late));
        Some(finding(text, hint, [at, step]))
    })
}

fn is_sent_before(one: &Trace<'_>, other: &Trace<'_>) -> bool {
    match (one.record.made_ms, other.record.made_ms) {
        // Batches for different partitions leave a producer in any order, so their steps prove nothing.
        (Some(one_ms), Some(other_ms)) => one_ms < other_ms,
        _ => one.way.written.step < other.way.written.step,
    }
}

fn order_hint(who: &str, one: &Trace<'_>, other: &Trace<'_>) -> String {
    let remedy = if one.place.topic == other.place.topic {
        "give records that belong together the same key"
    } else {
        "put records that belong together into one topic with the same key, or let it wait for the missing record"
    };
    format!("Kafka keeps the order only within a partition. If {who} relies on more, {remedy}.")
}

/// Records that are sent within a millisecond show no order. That a consumer has got them from several partitions is certain.
fn spread(scope: &Scope<'_>, cause: &Entry) -> Option<Finding> {
    let topic = &cause.facts.iter().find_map(Fact::place).filter(|_| adds_partitions(cause))?.topic;
    let of_topic = scope.deliveries.iter().map(|it| (it.step, scope.trace(it.trace)));
    let mut of_topic = of_topic.filter(|(_, trace)| trace.place.topic == *topic);
    let (step, one) = of_topic.next()?;
    let (other_step, other) =
        of_topic.find(|(at, it)| it.place != one.place && scope.is_same_client(*at, step))?;
    let who = scope.name(step);
    let text = format!(
        "{who} gets the records of {topic} from several partitions: {} at step {step}, {} at step {other_step}.",
        one.place, other.place
    );
    Some(finding(text, order_hint(who, one, other), [cause.step.number, step, other_step]))
}
