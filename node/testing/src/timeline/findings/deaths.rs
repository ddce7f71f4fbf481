//! A service that dies after a commit, and whose work Kafka does not see. A correct service takes the same steps, so the hint
//! is a condition.

use super::scope::Scope;
use super::{examine, finding};
use crate::Request;
use crate::timeline::Finding;
use crate::timeline::journal::{Entry, Event};
use crate::timeline::mishap::Answer;

/// The service dies before the answer to its commit, so whatever it does after a commit is not done.
pub(super) fn at_commit(scope: &Scope<'_>) -> Vec<Finding> {
    after_commits(scope, |commit| commit.answer() == Answer::Missing)
}

/// The service dies some time after its last commit. A worker in the background may not have finished.
pub(super) fn after_commit(scope: &Scope<'_>) -> Vec<Finding> {
    after_commits(scope, |_| true)
}

fn after_commits(scope: &Scope<'_>, is_suspect: impl Fn(&Entry) -> bool) -> Vec<Finding> {
    let delivered = scope.first_deliveries();
    // Results in Kafka show for certain which work was done.
    if !scope.part.is_whole || delivered.iter().any(|(step, input)| scope.result(input, *step).is_some()) {
        return Vec::new();
    }
    let deaths = scope.disturbances.iter().filter(|entry| entry.event == Some(Event::ServiceDied));
    examine(deaths.map(|entry| entry.step.number), |death| {
        let mut earlier = scope.entries.iter().rev().skip_while(|entry| entry.step.number >= death);
        let is_commit =
            |entry: &&Entry| entry.is_service && entry.step.request == Some(Request::OffsetCommit);
        let commit = earlier.find(is_commit).filter(|commit| is_suspect(commit))?;
        let at = commit.step.number;
        let (_, input) =
            delivered.iter().rfind(|(_, input)| input.way.committed.iter().any(|it| it.step == at))?;
        if input.way.delivered.iter().any(|visit| visit.step > at && visit.group == commit.group) {
            return None;
        }
        let who = scope.name(at);
        let text = format!(
            "{who} commits {} ({}) at step {at}, and the service dies at step {death}. Its group never gets the record again.",
            input.way.name, input.record
        );
        let hint = format!(
            "The brokers cannot see work outside of Kafka. If {who} commits before its work is done, by hand or automatically, \
             that work is lost. Commit only after the work."
        );
        Some(finding(text, hint, [at, death]))
    })
}
