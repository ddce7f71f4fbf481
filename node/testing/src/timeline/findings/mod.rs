//! What the steps prove about records that were lost, doubled, repeated or put out of order.
//!
//! A finding's text says only what the broker has seen. Its hint names a mistake only if the steps rule out the harmless
//! explanations that we know. docs/internals/hints.md lists the evidence of each hint.

mod copies;
mod deaths;
mod limits;
mod lost;
mod order;
mod readers;
mod repeats;
mod scope;
mod starts;
#[cfg(test)]
mod tests;

use super::Finding;
use super::clients::Clients;
use super::details::TestOutcome;
use super::journal::Entry;
use super::spans::Part;
use super::ways::Ways;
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
const HARMS: [Search; 9] = [
    starts::of_members,
    lost::unstored,
    lost::skipped,
    deaths::at_commit,
    readers::dirty_reads,
    order::overtaken,
    copies::doubled,
    repeats::redelivered,
    lost::abandoned,
];
/// What correct programs do, too. The first that applies is told, if nothing else explains a failure.
const CIRCUMSTANCES: [Search; 7] = [
    starts::of_others,
    deaths::after_commit,
    readers::unread_partitions,
    readers::stopped,
    readers::never_started,
    order::across_partitions,
    order::before_late_record,
];

pub(super) fn of(evidence: Evidence<'_>, parts: &[Part]) -> Vec<Finding> {
    let mut parts: Vec<_> = parts.iter().collect();
    parts.sort_by_key(|part| part.outcome);
    let mut findings = Vec::new();
    for part in parts {
        if findings.len() >= FINDINGS_MAX {
            break;
        }
        let scope = Scope::new(evidence, part);
        let has_passed = part.outcome == TestOutcome::Passed;
        // A test that passes undisturbed has done what it meant to do.
        if has_passed && scope.disturbances.is_empty() {
            continue;
        }
        let count_before = findings.len();
        let limits = limits::reached(&scope);
        let harms = HARMS.iter().flat_map(|search| search(&scope));
        findings.extend(limits.iter().cloned());
        findings.extend(harms.filter(|harm| limits.iter().all(|limit| limit.steps != harm.steps)));
        if findings.len() == count_before && !has_passed {
            let first = CIRCUMSTANCES.iter().map(|search| search(&scope)).find(|found| !found.is_empty());
            findings.extend(first.unwrap_or_default());
        }
    }
    findings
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
