//! Sums up the findings of a test as one cause, and tells whether the faults have hit the test instead of its service.

use super::order::adds_partitions;
use super::readers::RETRY_MS_MAX;
use super::scope::Scope;
use crate::timeline::details::TestOutcome;
use crate::timeline::journal::Entry;
use crate::timeline::mishap::Answer;
use crate::timeline::{Cause, Diagnosis, Fact, Finding, Lane};
use crate::trouble::names::pattern;
use crate::{FaultEffect, Request};
use highwater_core::sorted::SortedSet;

/// A lasting fault hits many requests. Each one that is examined costs some passes over the test's steps.
const HITS_MAX: usize = 256;

pub(super) fn diagnose(scope: &Scope<'_>, found: &[(Cause, Finding)]) -> Option<Diagnosis> {
    let is_hit = |entry: &&Entry| entry.trouble().is_some() && !adds_partitions(entry);
    let hits: Vec<_> = scope.disturbances.iter().copied().filter(is_hit).take(HITS_MAX).collect();
    let mut recovering = hits.iter().copied().filter(|hit| is_recovering_at_end(scope, hit));
    let starved = recovering.clone().rfind(|hit| withholds_records(hit));
    let unrecovered = starved.or_else(|| recovering.next());
    // Many tests forgive copies and another order. One that reads on after them rather fails for the records that it lacks.
    // That is likeliest in a run without marks, where the finding may be of a test that has passed.
    let may_have_passed = scope.part.outcome != TestOutcome::Failed;
    let is_forgiven = |cause: Cause, finding: &Finding| {
        let reads_on = starved.is_some_and(|hit| finding.steps.iter().all(|step| *step < hit.step.number));
        cause == Cause::NoFinding
            || may_have_passed && reads_on && matches!(cause, Cause::Doubled | Cause::Reordered)
    };
    // A finding with one step says only that nothing came after it, which an early end explains, too.
    let is_proven = |(cause, finding): &&(Cause, Finding)| {
        let is_final = finding.steps.iter().map(|step| scope.entry(*step)).any(|entry| {
            let may_restart = *cause == Cause::Stopped && entry.is_service;
            !may_restart && entry.error().is_some_and(|code| !code.is_retriable())
        });
        unrecovered.is_none() || is_final || *cause == Cause::ClientLimit || finding.steps.len() > 1
    };
    let mut explanations = found.iter().filter(|(cause, finding)| !is_forgiven(*cause, finding));
    let mut diagnosis = match (explanations.find(is_proven), unrecovered) {
        (Some((cause, finding)), _) => about(*cause, culprit(scope, *cause, finding)),
        (None, Some(hit)) => Diagnosis {
            waited_ms: Some(scope.part.end_ms.saturating_sub(hit.step.ms)),
            ..about(Cause::GaveUp, Some(hit))
        },
        (None, None) => Diagnosis { step: Some(hits.first()?.step.number), ..Diagnosis::default() },
    };
    let mut victims = match (diagnosis.cause, diagnosis.step) {
        (Cause::NoFinding, _) => hits,
        // Sparing the client would hide a reliance on the order or on the partitions.
        (Cause::Skipped | Cause::Reordered | Cause::AbortedRead, _) | (_, None) => Vec::new(),
        (_, Some(step)) => {
            hits.into_iter().filter(|hit| scope.is_same_client(hit.step.number, step)).collect()
        }
    };
    victims.dedup_by(|one, other| one.trouble() == other.trouble() && one.step.lane == other.step.lane);
    if victims.iter().all(|hit| seems_of_test(scope, hit)) {
        let selectors: SortedSet<_> = victims.iter().filter_map(|hit| selector(scope, hit)).collect();
        diagnosis.spare = selectors.into_iter().collect();
    }
    Some(diagnosis)
}

fn about(cause: Cause, entry: Option<&Entry>) -> Diagnosis {
    let name = |entry: &Entry| match &entry.step.lane {
        Lane::Client(id) if id.is_empty() && entry.is_service => "the service".to_owned(),
        lane => pattern(&lane.to_string()),
    };
    Diagnosis { cause, client: entry.map(name), step: entry.map(|it| it.step.number), ..Diagnosis::default() }
}

/// The last request that a finding cites. The writer of a record is not to blame for how it is read.
fn culprit<'a>(scope: &Scope<'a>, cause: Cause, finding: &Finding) -> Option<&'a Entry> {
    let is_of_reader = matches!(cause, Cause::Skipped | Cause::AbortedRead);
    let mut cited = finding.steps.iter().map(|step| scope.entry(*step));
    cited.rfind(|entry| entry.step.request.is_some_and(|request| !is_of_reader || request == Request::Fetch))
}

fn withholds_records(hit: &Entry) -> bool {
    hit.step.request == Some(Request::Fetch) && !hit.met(FaultEffect::Rebalance)
}

fn is_recovering_at_end(scope: &Scope<'_>, hit: &Entry) -> bool {
    let Some(fault) = hit.trouble() else { return false };
    let waited_ms = scope.part.end_ms.saturating_sub(hit.step.ms);
    match hit.answer() {
        Answer::Doubled => false,
        Answer::Good { late_ms } if fault.effect == FaultEffect::Delay => waited_ms < late_ms,
        _ => {
            let awaits_answer =
                !hit.facts.iter().any(|fact| matches!(fact, Fact::Wrote(write) if !write.awaits_answer));
            let can_pass = awaits_answer && hit.error().is_none_or(|code| code.is_retriable());
            let is_early = waited_ms < u64::from(fault.ms.unwrap_or(0)) + RETRY_MS_MAX;
            scope.part.is_whole
                && can_pass
                && is_early
                && !scope.is_retried_well(hit)
                && !writes_on(scope, hit)
        }
    }
}

/// A producer that goes on with other records has had the time for a retry.
fn writes_on(scope: &Scope<'_>, hit: &Entry) -> bool {
    let at = hit.step.number;
    let mut later = scope.attempts.iter().filter(|it| it.step() > at && scope.is_same_client(it.step(), at));
    later.any(|it| it.confirmed_ms().is_some() && hit.mishap.places.contains(&it.write.place))
}

/// A test writes records that come from no input, and reads results or reads outside of a group.
fn seems_of_test(scope: &Scope<'_>, hit: &Entry) -> bool {
    if scope.evidence.entries.iter().any(|entry| entry.is_service) {
        return !hit.is_service;
    }
    let at = hit.step.number;
    let is_own = |step: usize| scope.is_same_client(step, at);
    if matches!(hit.step.request, Some(Request::Produce | Request::InitProducerId | Request::EndTxn)) {
        let first_step = scope.attempts.iter().map(|it| it.step()).find(|step| is_own(*step)).unwrap_or(at);
        let has_input = scope.deliveries.first().is_some_and(|it| it.step < first_step);
        // If the records are read, but by no group, it is rather a service that only produces.
        let feeds_group = scope.deliveries.iter().any(|it| scope.evidence.clients.is_member_at(it.step));
        return !has_input && (feeds_group || scope.deliveries.is_empty());
    }
    let mut inputs = scope.deliveries.iter().filter(|it| is_own(it.step));
    let makes_results = inputs.any(|it| scope.result(scope.trace(it.trace), it.step).is_some());
    let first_read = scope.attempts.iter().find(|it| hit.mishap.places.contains(&it.write.place));
    let reads_results = first_read.is_some_and(|it| !scope.sources(it).is_empty());
    !makes_results && (reads_results || hit.group.is_none() && !scope.evidence.clients.is_member_at(at))
}

/// By its `client.id`, unless other clients have that, too.
fn selector(scope: &Scope<'_>, hit: &Entry) -> Option<String> {
    let Lane::Client(id) = &hit.step.lane else { return None };
    // A comma would end the condition.
    let glob = |name: &str| pattern(name).replace(',', "*");
    let is_namesake = |it: &Entry| {
        let has_id = matches!(&it.step.lane, Lane::Client(other) if pattern(other) == pattern(id));
        has_id && !scope.is_same_client(it.step.number, hit.step.number)
    };
    if !scope.entries.iter().any(is_namesake) {
        return Some(format!("client={}", glob(id)));
    }
    // The sweep knows which parts of a name change from run to run.
    let fault = hit.trouble()?;
    let request = fault.request;
    let group = fault.group.as_ref().or(hit.group.as_ref());
    let topic = fault.topic.as_deref().or(hit.mishap.places.first().map(|place| &*place.topic));
    Some(match (group, topic) {
        (Some(group), _) => format!("group={}", glob(group)),
        (None, Some(topic)) => format!("request={request:?},topic={}", glob(topic)),
        (None, None) => format!("request={request:?}"),
    })
}

#[cfg(test)]
mod tests {
    use crate::timeline::Cause;
    use crate::timeline::story::Producer::Plain;
    use crate::timeline::story::{DENIED, HELD, LATE, REFUSED, Story, UNANSWERED, WELL};

    #[track_caller]
    fn check(story: &Story, verdict: &str, spare: &[&str]) {
        let details = story.journal.details();
        let diagnosis = details.diagnosis(&[]).unwrap();
        assert!(diagnosis.to_string().starts_with(verdict), "{diagnosis}");
        assert_eq!(diagnosis.spare, spare);
    }

    #[test]
    fn a_test_gives_up_early_only_while_its_client_can_still_recover() {
        const GAVE_UP: &str = "the test gave up 1.0 s after";
        for (fate, soon, later) in [
            (REFUSED, GAVE_UP, "records lost"),
            (LATE, GAVE_UP, "no finding"),
            (DENIED, "records lost", "records lost"),
        ] {
            let mut story = Story::new();
            story.write(Plain(1), "orders", "a=paid", fate);
            story.wait(1000);
            check(&story, soon, &["client=rdkafka"]);
            story.wait(60_000);
            check(&story, later, &["client=rdkafka"]);
        }
    }

    #[test]
    fn a_copy_is_not_blamed_while_the_reader_still_waits() {
        let mut story = Story::new();
        let record = story.write(Plain(1), "orders", "a=paid", UNANSWERED);
        story.send(Plain(2), "orders", &record, WELL);
        story.fetch(3, "orders", 0..=1, HELD);
        check(&story, "the test gave up", &["request=Fetch,topic=orders"]);
        story.fetch(3, "orders", 0..=1, WELL);
        check(&story, "records stored or handled twice", &[]);
    }

    #[test]
    fn a_copy_in_the_failed_test_itself_is_blamed() {
        let mut story = Story::new();
        story.journal.begin_test("reads");
        let record = story.write(Plain(1), "orders", "a=paid", UNANSWERED);
        story.send(Plain(2), "orders", &record, WELL);
        story.fetch(3, "orders", 0..=1, HELD);
        story.journal.end_test("reads", true);
        assert_eq!(story.cause(), Cause::Doubled);
    }

    #[test]
    fn the_reader_of_results_is_spared_and_their_writer_is_not() {
        let mut story = Story::new();
        story.feed(2);
        story.join_and_fetch(10, 0..=1);
        story.write(Plain(1), "invoices", "order-0=due", WELL);
        story.fetch(30, "invoices", 0..=0, HELD);
        check(&story, "the test gave up", &["request=Fetch,topic=invoices"]);
        story.commit(10, 2, WELL);
        story.write(Plain(1), "invoices", "order-1=due", REFUSED);
        check(&story, "records lost by rdkafka", &[]);
    }
}
