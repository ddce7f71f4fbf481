//! Distinguishes a fault whose names are outdated from one that merely found too few requests.

use super::Report;
use crate::faults::names::{matches, passes_filter};
use crate::faults::usage::ScopeUsage;
use crate::{Fault, Request};

/// Whether the reports of a whole run prove that it did not use the test, topic, group or producer that `fault` names.
pub fn is_stale(fault: &Fault, reports: &[Report]) -> bool {
    !reports.iter().any(|report| may_have_target(report, fault))
}

fn may_have_target(report: &Report, fault: &Fault) -> bool {
    let usage = &report.usage;
    let is_of_older_release = report.has_requests() && !report.details.has_observations();
    if usage.is_incomplete || is_of_older_release || report.fired.contains(fault) {
        return true;
    }
    match fault.test {
        Some(_) => {
            usage.tests.iter().any(|(test, scope)| fault.may_hit_test(test) && has_target(scope, fault))
        }
        None => has_target(&usage.run, fault),
    }
}

fn has_target(scope: &ScopeUsage, fault: &Fault) -> bool {
    let (names, filter) = match (&fault.group, &fault.topic) {
        (Some(group), _) => (&scope.groups, group),
        (None, Some(topic)) => (&scope.topics, topic),
        (None, None) => return true,
    };
    // Clusters count clients only for writes, and sweeps name a client only there.
    let has_client = |name: &String| {
        let writes = names.requests.get(name).and_then(|counts| counts.get(&Request::Produce));
        let mut producers = writes.into_iter().flat_map(|counts| counts.output_writes.keys());
        fault.client.is_none()
            || fault.request != Request::Produce
            || producers.any(|client| passes_filter(fault.client.as_ref(), client))
    };
    let used = names.order.iter();
    match fault.which {
        Some(which) => {
            used.filter(|name| matches(filter, name)).nth(which as usize - 1).is_some_and(has_client)
        }
        None => used.filter(|name| passes_filter(Some(filter), name)).any(has_client),
    }
}
