//! Inputs that are committed, and whose results the service never tries to write.

use super::lost::{ahead_of_work, before_work};
use super::scope::{Attempt, Scope};
use super::{examine, finding};
use crate::timeline::journal::Event;
use crate::timeline::ways::Trace;
use crate::timeline::{Finding, Place};
use highwater_core::sorted::SortedMap;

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
    // A service that filters leaves gaps everywhere. One that writes in batches may hold back less than a batch at the end.
    let (done, rest) = after.split_at(after.iter().take_while(|(_, result)| result.is_some()).count());
    let is_held_back = rest.len() < done.len() && rest.iter().all(|(_, result)| result.is_none());
    if !rest.is_empty() && !is_held_back {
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
        "No result is ever written for {}, while the neighbouring records have one. {who} commits up to there at \
         step {}, and the service dies at step {death}.",
        first.place.span(&(first.offset..=last.offset)),
        commit.step
    );
    let hint = if count == 1 { before_work(who) } else { ahead_of_work(scope, commit) };
    Some(finding(text, hint, [commit.step, death]))
}
