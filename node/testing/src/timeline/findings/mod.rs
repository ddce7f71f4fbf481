//! What the steps prove about records that were lost, doubled, repeated or put out of order.
//!
//! A finding's text says only what the broker has seen. Its hint names a mistake only if the steps rule out the harmless
//! explanations that we know. docs/internals/hints.md lists the evidence of each hint.

mod causes;
mod copies;
mod deaths;
mod gaps;
mod limits;
mod lost;
mod order;
mod readers;
mod remedies;
mod repeats;
mod scope;
mod stalls;
mod starts;
#[cfg(test)]
mod tests;
mod values;

use super::clients::Clients;
use super::details::TestOutcome;
use super::journal::Entry;
use super::spans::Part;
use super::ways::Ways;
use super::{Cause, Diagnosis, Finding};
use scope::Scope;

/// Of each kind in one test. More of them would have the same cause.
const OF_KIND_MAX: usize = 2;
/// No further test is searched once there are so many.
const FINDINGS_MAX: usize = 12;
/// How many suspects of one kind are examined in a test. Each may cost a pass over the test's steps.
const SUSPECTS_MAX: usize = 64;

/// All that is known about a run.
#[derive(Clone, Copy)]
pub(super) struct Evidence<'a> {
    pub(super) entries: &'a [Entry],
    pub(super) clients: &'a Clients,
    pub(super) ways: &'a Ways<'a>,
}

type Search = fn(&Scope<'_>) -> Vec<Finding>;

/// Harm to records, the gravest first.
const HARMS: [(Cause, Search); 11] = [
    (Cause::Skipped, starts::of_members),
    (Cause::Lost, lost::unstored),
    (Cause::Lost, gaps::skipped),
    (Cause::Lost, deaths::at_commit),
    (Cause::Stopped, lost::stalled),
    (Cause::AbortedRead, readers::dirty_reads),
    (Cause::Reordered, order::overtaken),
    (Cause::Doubled, copies::doubled),
    (Cause::Doubled, repeats::redelivered),
    (Cause::Doubled, repeats::in_new_group),
    (Cause::Stopped, lost::abandoned),
];
/// What correct programs do, too. The first that applies is told, if nothing else explains a failure.
const CIRCUMSTANCES: [(Cause, Search); 7] = [
    (Cause::Skipped, starts::of_others),
    (Cause::Lost, deaths::after_commit),
    (Cause::Skipped, readers::unread_partitions),
    (Cause::Stopped, readers::stopped),
    (Cause::Stopped, readers::never_started),
    (Cause::Reordered, order::across_partitions),
    (Cause::Reordered, order::before_late_record),
];

pub(super) fn of(evidence: Evidence<'_>, parts: &[Part]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for scope in worst_first(evidence, parts) {
        findings.extend(search(&scope).into_iter().map(|(_, finding)| finding));
        if findings.len() >= FINDINGS_MAX {
            break;
        }
    }
    findings
}

/// Why each test would have failed, if it has. A cluster does not always learn that.
pub(super) fn diagnoses(evidence: Evidence<'_>, parts: &[Part]) -> Vec<Diagnosis> {
    worst_first(evidence, parts)
        .filter_map(|scope| causes::diagnose(&scope, &search(&scope)))
        .take(FINDINGS_MAX)
        .collect()
}

fn worst_first<'a>(evidence: Evidence<'a>, parts: &'a [Part]) -> impl Iterator<Item = Scope<'a>> {
    let mut parts: Vec<_> = parts.iter().collect();
    parts.sort_by_key(|part| part.outcome);
    parts.into_iter().map(move |part| Scope::new(evidence, part))
}

fn search(scope: &Scope<'_>) -> Vec<(Cause, Finding)> {
    let has_passed = scope.part.outcome == TestOutcome::Passed;
    // A test that passes undisturbed has done what it meant to do.
    if has_passed && scope.disturbances.is_empty() {
        return Vec::new();
    }
    let run =
        |(cause, search): (Cause, Search)| Vec::from_iter(search(scope).into_iter().map(|it| (cause, it)));
    let mut found = run((Cause::ClientLimit, limits::reached));
    let mut harms: Vec<_> = HARMS.into_iter().flat_map(run).collect();
    // These would blame the program for what its library does.
    harms.retain(|(_, harm)| found.iter().all(|(_, limit)| limit.steps != harm.steps));
    found.append(&mut harms);
    // Many tests forgive copies, and none forgives work that is never done.
    if !has_passed && found.iter().all(|(cause, _)| *cause == Cause::Doubled) {
        found.splice(..0, run((Cause::Stopped, stalls::of_groups)));
    }
    if found.is_empty() && !has_passed {
        found = CIRCUMSTANCES.into_iter().map(run).find(|found| !found.is_empty()).unwrap_or_default();
    }
    if found.iter().all(|(cause, _)| *cause != Cause::Doubled) {
        found.extend(run((Cause::NoFinding, repeats::harmless)));
    }
    found
}

fn finding(text: String, hint: impl Into<String>, steps: impl IntoIterator<Item = usize>) -> Finding {
    let mut steps: Vec<_> = steps.into_iter().collect();
    steps.sort_unstable();
    steps.dedup();
    Finding { text, hint: hint.into(), steps }
}

/// Examines a bounded number of suspects. Of findings with the same hint, the first stands for all.
fn examine<T>(suspects: impl Iterator<Item = T>, judge: impl FnMut(T) -> Option<Finding>) -> Vec<Finding> {
    let mut findings = Vec::<Finding>::new();
    for found in suspects.take(SUSPECTS_MAX).filter_map(judge) {
        if findings.iter().all(|earlier| earlier.hint != found.hint) {
            findings.push(found);
        }
        if findings.len() == OF_KIND_MAX {
            break;
        }
    }
    findings
}

/// Such as `1 record` or `3 records`.
fn records(count: usize) -> String {
    if count == 1 { "1 record".to_owned() } else { format!("{count} records") }
}
