//! Rows about clients: those that made no progress after an error, and the known limits of client libraries.

use super::row::{Actor, RowKind};
use super::seconds;
use super::window::{Window, is_fault_active};
use crate::FaultEffect::{KillNode, LoseAnswer, LoseRequest, Rebalance, Refuse};
use crate::Request;
use crate::faults::library::{Library, SARAMA_RETRY_MS};
use crate::timeline::activity::{LastRequest, Session, SessionKind};
use crate::timeline::journal::Entry;
use crate::timeline::{Fact, Rejoin, Stored};
use highwater_core::sorted::{SortedMap, SortedSet};

/// Idle consumers send a heartbeat or a fetch more often than this by default.
const SILENCE_MS_MIN: u64 = 6000;

pub(super) fn observe(window: &mut Window<'_>) {
    if !window.is_complete {
        return;
    }
    count_kafkajs_restarts(window);
    count_active_faults(window);
    let retried = retried_writes(window);
    for (session, mut failures) in unrecovered_failures(window) {
        failures.retain(|entry| !retried.contains(&entry.step.number));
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
            count_stopped(window, &session, failed.step.number);
        }
        failures
            .iter()
            .filter(|it| it.step.request != Some(Request::Produce))
            .for_each(|it| count_limit(window, it));
    }
    // A producer may abandon one write and continue with the next.
    for entry in window.entries.iter().filter(|it| it.step.request == Some(Request::Produce)) {
        if entry.is_response_withheld() && !retried.contains(&entry.step.number) {
            count_limit(window, entry);
        }
    }
}

fn count_active_faults(window: &mut Window<'_>) {
    let activity = window.activity;
    for entry in window.entries.iter().filter(|entry| is_fault_active(entry, activity)) {
        let step = entry.step.number;
        window.count(
            RowKind::FaultActive,
            None,
            Some(Actor::Client(entry.step.lane.to_string())),
            |window| {
                let elapsed_ms = activity.end_ms.saturating_sub(entry.step.ms);
                window.example(
                    format!("{} The end comes after only {elapsed_ms} ms.", window.describe(step)),
                    &[step],
                )
            },
        );
    }
}

/// The steps of the failed writes whose records were all acknowledged later through the same address. The retry
/// may come from a new producer with another `client.id`.
fn retried_writes(window: &Window<'_>) -> SortedSet<usize> {
    let mut acknowledged = SortedSet::new();
    let mut retried = SortedSet::new();
    for entry in window.entries.iter().rev().filter(|it| it.step.request == Some(Request::Produce)) {
        let mut records = Vec::new();
        for fact in &entry.facts {
            let Fact::Wrote(write) = fact else { continue };
            records.extend(write.records.iter().map(|it| (entry.role, &write.partition.topic, it.hash)));
        }
        if !entry.has_failed() {
            acknowledged.extend(records);
        } else if !records.is_empty() && records.iter().all(|record| acknowledged.contains(record)) {
            retried.insert(entry.step.number);
        }
    }
    retried
}

/// The failed requests of each session since its last progress.
fn unrecovered_failures<'a>(window: &Window<'a>) -> SortedMap<Session, Vec<&'a Entry>> {
    let mut failures = SortedMap::<Session, Vec<&Entry>>::new();
    for entry in window.entries {
        let Some(session) = entry.session() else { continue };
        if !entry.is_response_withheld() && entry.facts.iter().any(|fact| is_progress(entry, fact)) {
            failures.remove(&session);
            if let Some(group) =
                entry.group.as_ref().or_else(|| window.evidence.clients.group_at(entry.step.number))
            {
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

fn count_stopped(window: &mut Window<'_>, session: &Session, step: usize) {
    let client = Actor::Client(session.client.to_string());
    let (actor, missing, role) = match &session.kind {
        SessionKind::Produce => (client, "No later write of it is acknowledged", "as a producer"),
        SessionKind::Fetch => (client, "It receives no further record before the end", "for records"),
        SessionKind::Group(id) => {
            (Actor::Group(id.clone()), "No assignment or confirmed commit of it follows", "to the group")
        }
    };
    window.count(RowKind::Stopped, None, Some(actor), |window| {
        let last = window.activity.last_requests.get(session);
        let last = last.map(|last| {
            format!(
                " The last request {role} from any client with this id is {}.",
                describe_last(window, last)
            )
        });
        window.example(format!("{} {missing}.{}", window.describe(step), last.unwrap_or_default()), &[step])
    });
}

fn count_limit(window: &mut Window<'_>, failed: &Entry) {
    let Some(limit) = known_limit(failed) else { return };
    let step = failed.step.number;
    window.count(RowKind::ClientLimit, None, Some(Actor::Client(failed.step.lane.to_string())), |window| {
        window.example(format!("{} The client's requests match {limit}", window.describe(step)), &[step])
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
fn count_kafkajs_restarts(window: &mut Window<'_>) {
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
            let client = Actor::Client(last.step.lane.to_string());
            window.count(RowKind::ClientLimit, None, Some(client), |window| window.example(text, &[step]));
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
