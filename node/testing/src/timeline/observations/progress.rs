//! Rows about clients: those that made no progress after an error, and the known limits of client libraries.

use super::row::{Actor, Example, RowKind, Tally};
use super::seconds;
use super::window::{Window, client_of};
use super::writes::{WriteLedger, is_retried};
use crate::FaultEffect::{KillNode, LoseAnswer, LoseRequest, Rebalance, Refuse};
use crate::Request;
use crate::faults::library::{Library, SARAMA_RETRY_MS};
use crate::timeline::activity::{LastRequest, Session, SessionKind};
use crate::timeline::journal::Entry;
use crate::timeline::{Fact, Rejoin, Stored};
use highwater_core::sorted::SortedMap;

/// Idle consumers send a heartbeat or a fetch more often than this by default.
const SILENCE_MS_MIN: u64 = 6000;

pub(super) fn observe(window: &Window<'_>, writes: &WriteLedger<'_>, tally: &mut Tally) {
    if !window.is_complete {
        return;
    }
    count_kafkajs_restarts(window, tally);
    count_active_faults(window, tally);
    for (session, mut failures) in unrecovered_failures(window) {
        failures.retain(|entry| !is_retried(writes, entry));
        let last = window.activity.last_requests.get(&session);
        let is_silent = last.is_some_and(|last| last.ms + SILENCE_MS_MIN <= window.activity.end_ms);
        // A consumer can recover from a failed heartbeat or an empty fetch without any further step.
        let is_conclusive = |entry: &&Entry| match entry.fault() {
            Some(fault) => is_silent || fault.request != Request::Heartbeat || fault.effect == Rebalance,
            None => is_silent && session.kind != SessionKind::Produce,
        };
        if let Some(failed) = failures.last()
            && failures.iter().any(is_conclusive)
        {
            count_stopped(window, tally, &session, failed.step.number);
        }
        for entry in failures.iter().filter(|it| it.step.request != Some(Request::Produce)) {
            count_limit(window, tally, entry);
        }
    }
    // A producer may abandon one write and continue with the next.
    for entry in window.entries.iter().filter(|it| it.step.request == Some(Request::Produce)) {
        if entry.is_response_withheld() && !is_retried(writes, entry) {
            count_limit(window, tally, entry);
        }
    }
}

fn count_active_faults(window: &Window<'_>, tally: &mut Tally) {
    for entry in window.entries.iter().filter(|entry| window.is_fault_active(entry)) {
        tally.count(RowKind::FaultActive, None, Some(&client_of(entry)), || {
            let step = entry.step.number;
            let elapsed_ms = window.activity.end_ms.saturating_sub(entry.step.ms);
            let text = format!("{} The end comes after only {elapsed_ms} ms.", window.describe(step));
            Example::new(text, &[step])
        });
    }
}

/// The failed requests of each session since its last progress.
fn unrecovered_failures<'a>(window: &Window<'a>) -> SortedMap<Session, Vec<&'a Entry>> {
    let mut failures = SortedMap::<Session, Vec<&Entry>>::new();
    for entry in window.entries {
        let Some(session) = entry.session() else { continue };
        if !entry.is_response_withheld() && entry.facts.iter().any(|fact| is_progress(entry, fact)) {
            failures.remove(&session);
            if let Actor::Group(group) = &window.reader_at(entry.step.number) {
                failures.retain(|other, _| !matches!(&other.kind, SessionKind::Group(it) if it == group));
            }
        } else if entry.has_failed() && !entry.facts.contains(&Fact::Left) {
            failures.entry(session).or_default().push(entry);
        } else if entry.step.request == Some(Request::InitProducerId) {
            failures.entry(session).or_default().retain(|failed| failed.step.request != entry.step.request);
        }
    }
    failures
}

fn is_progress(entry: &Entry, fact: &Fact) -> bool {
    match fact {
        Fact::Wrote(write) => matches!(write.stored, Stored::At(_)) || !entry.has_failed(),
        Fact::Committed { is_stored, .. } | Fact::TransactionEnded { is_stored, .. } => *is_stored,
        Fact::Acknowledged { .. } => !entry.has_failed(),
        Fact::Read { .. } | Fact::Assigned(_) => true,
        _ => false,
    }
}

fn count_stopped(window: &Window<'_>, tally: &mut Tally, session: &Session, step: usize) {
    let client = Actor::Client(session.client.to_string());
    let (actor, missing, role) = match &session.kind {
        SessionKind::Produce => {
            (client, "The brokers see no later successful write from it", "as a producer")
        }
        SessionKind::Fetch => (client, "It receives no further record before the end", "for records"),
        SessionKind::Group(id) => {
            (Actor::Group(id.clone()), "No assignment or confirmed commit of it follows", "to the group")
        }
    };
    tally.count(RowKind::Stopped, None, Some(&actor), || {
        let mut text = format!("{} {missing}.", window.describe(step));
        if let Some(last) = window.activity.last_requests.get(session) {
            let last = describe_last(window, last);
            text += &format!(" The last request {role} from any client with this id is {last}.");
        }
        Example::new(text, &[step])
    });
}

fn count_limit(window: &Window<'_>, tally: &mut Tally, failed: &Entry) {
    let Some(limit) = known_limit(failed) else { return };
    let step = failed.step.number;
    tally.count(RowKind::ClientLimit, None, Some(&client_of(failed)), || {
        Example::new(format!("{} The client's requests match {limit}", window.describe(step)), &[step])
    });
}

/// The table of faults that a library does not survive with its default settings.
fn known_limit(failed: &Entry) -> Option<&'static str> {
    let fault = failed.fault()?;
    let is_outage = fault.effect == KillNode;
    let closes_new_connection = matches!(fault.effect, LoseAnswer | LoseRequest) && !failed.is_established;
    let is_long_refusal =
        fault.effect == Refuse && fault.ms >= Some(SARAMA_RETRY_MS) && fault.error_code().is_retriable();
    match failed.library {
        Library::FranzGo
            if (is_outage || closes_new_connection)
                && !matches!(fault.request, Request::Fetch | Request::Heartbeat) =>
        {
            Some(
                "franz-go, which does not retry if a connection closes before its first response, unless \
             kgo.AlwaysRetryEOF() is set.",
            )
        }
        Library::Sarama if (is_outage || is_long_refusal) && fault.request == Request::Produce => {
            Some("Sarama, which by default retries a write 3 times, 100 ms apart (Producer.Retry).")
        }
        _ => None,
    }
}

/// KafkaJS restarts without leaving its group after a failed SyncGroup, or when it can reach no node.
fn count_kafkajs_restarts(window: &Window<'_>, tally: &mut Tally) {
    let last_of_group: SortedMap<_, _> = window.entries.iter().map(|entry| (&entry.group, entry)).collect();
    let has_outage = window.entries.iter().filter_map(Entry::fault).any(|fault| fault.effect == KillNode);
    for last in last_of_group
        .into_values()
        .filter(|it| it.library == Library::KafkaJs && !it.facts.contains(&Fact::Left))
    {
        let has_failed_sync = last.step.request == Some(Request::SyncGroup) && last.is_response_withheld();
        if last.rejoin == Some(Rejoin::NewMember) && (has_outage || has_failed_sync) {
            let step = last.step.number;
            let text = format!(
                "After step {step}, the client tries to join as a new member, and is not admitted by the end. Its requests \
                 match KafkaJS, which restarts without leaving its group, and waits for sessionTimeout (30 s by default)."
            );
            tally.count(RowKind::ClientLimit, None, Some(&client_of(last)), || Example::new(text, &[step]));
        }
    }
}

/// A sentence about the last request of the group's members, with a leading space. Empty if there is none.
pub(super) fn last_group_request(window: &Window<'_>, reader: &Actor) -> String {
    let Actor::Group(group) = reader else { return String::new() };
    let kind = SessionKind::Group(group.clone());
    let requests = window.activity.last_requests.iter().filter(|(session, _)| session.kind == kind);
    let last = requests.map(|(_, last)| last).max_by_key(|last| last.ms);
    last.map(|last| format!(" A consumer's last request to the group is {}.", describe_last(window, last)))
        .unwrap_or_default()
}

fn describe_last(window: &Window<'_>, last: &LastRequest) -> String {
    format!("{:?}, {} before the end", last.request, seconds(window.activity.end_ms.saturating_sub(last.ms)))
}
