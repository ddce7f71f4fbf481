//! Faults that a client library does not survive with its default settings. The program that uses it may well be correct.

use super::readers::RETRY_MS_MAX;
use super::scope::Scope;
use super::{examine, finding};
use crate::FaultEffect::{KillNode, LoseAnswer, LoseRequest, Refuse};
use crate::Request;
use crate::timeline::journal::Entry;
use crate::timeline::mishap::Answer;
use crate::timeline::{Finding, Rejoin};
use crate::trouble::library::{Library, SARAMA_RETRY_MS};

const FORMER_MEMBER: &str = "KafkaJS is known to do so, and then waits for its sessionTimeout, 30 s by default. Lower the \
                             session timeout, or let the test wait longer.";

pub(super) fn reached(scope: &Scope<'_>) -> Vec<Finding> {
    let is_suspect = |entry: &&&Entry| scope.part.is_whole && entry.answer() == Answer::Missing;
    examine(scope.disturbances.iter().filter(is_suspect), |failed| {
        waits_for_former_member(scope, failed)
            .or_else(|| restarts_after_outage(scope, failed))
            .or_else(|| gives_up(scope, failed))
    })
}

fn waits_for_former_member(scope: &Scope<'_>, failed: &Entry) -> Option<Finding> {
    if failed.step.request != Some(Request::SyncGroup) || failed.rejoin != Some(Rejoin::NewMember) {
        return None;
    }
    let at = failed.step.number;
    let next = scope.after(at).iter().find(|it| it.group == failed.group && it.step.mishap.is_none());
    if next.is_some_and(|it| it.step.ms < failed.step.ms + RETRY_MS_MAX) {
        return None;
    }
    let text = format!(
        "The SyncGroup of {} at step {at} {}. The client joins again as a new member, and the group waits for its former one.",
        scope.name(at),
        failed.mishap()
    );
    Some(finding(text, FORMER_MEMBER, [at]))
}

fn restarts_after_outage(scope: &Scope<'_>, failed: &Entry) -> Option<Finding> {
    if !failed.met(KillNode) {
        return None;
    }
    let last = scope
        .entries
        .iter()
        .rfind(|it| it.library == Library::KafkaJs && it.rejoin == Some(Rejoin::NewMember))?;
    let has_joined = scope.after(last.step.number).iter().any(|it| it.group == last.group);
    if has_joined {
        return None;
    }
    let at = failed.step.number;
    let text = format!(
        "A node dies at step {at}. {} joins again as a new member, and the group waits for its former one.",
        scope.name(last.step.number)
    );
    Some(finding(text, FORMER_MEMBER, [at]))
}

fn gives_up(scope: &Scope<'_>, failed: &Entry) -> Option<Finding> {
    let fault = failed.trouble()?;
    let request = fault.request;
    let ends_new_connection = fault.effect == KillNode
        || matches!(fault.effect, LoseAnswer | LoseRequest) && !failed.is_established;
    let is_long_refusal =
        fault.effect == Refuse && fault.ms >= Some(SARAMA_RETRY_MS) && fault.code().is_retriable();
    let hint = match failed.library {
        Library::FranzGo if ends_new_connection && request != Request::Fetch => {
            "franz-go does not retry if a connection ends before its first response. Add the option kgo.AlwaysRetryEOF()."
        }
        Library::Sarama if request == Request::Produce && (is_long_refusal || fault.effect == KillNode) => {
            "By default, Sarama retries a write 3 times, 100 ms apart. Raise Producer.Retry.Max or Producer.Retry.Backoff."
        }
        _ => return None,
    };
    let at = failed.step.number;
    // To commit the input of a failed write is the service's own mistake, whatever has made the write fail.
    let mut writes = scope.attempts.iter().filter(|it| it.step() == at);
    let is_committed =
        writes.any(|it| scope.sources(it).iter().any(|source| scope.commit_of(source, at).is_some()));
    if is_committed || scope.is_retried_well(failed) {
        return None;
    }
    let text =
        format!("The {request:?} of {} at step {at} {}. No retry succeeds.", scope.name(at), failed.mishap());
    Some(finding(text, hint, [at]))
}
