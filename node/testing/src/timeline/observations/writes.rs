//! Rows about writes: records that were not stored, stored twice, or stored out of order.

use super::row::{Example, RowKind};
use super::window::{Window, within};
use crate::timeline::journal::Entry;
use crate::timeline::traces::{Trace, Transaction};
use crate::timeline::{Excerpt, Fact, Stored};
use highwater_core::sorted::{SortedMap, SortedSet};

/// All unsuccessful writes of one key and value to one topic.
struct FailedRecord<'a> {
    topic: &'a str,
    record: &'a Excerpt,
    first_step: usize,
    last_step: usize,
    outcome: WriteOutcome,
    /// The fingerprints of the equal records in each request, by step.
    fingerprints: SortedMap<usize, Vec<u64>>,
}

/// Of several outcomes for one record, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WriteOutcome {
    Refused,
    Aborted { step: usize },
    Replaced { step: usize },
    TransactionUnresolved,
    Unacknowledged,
}

type FailedRecords<'a> = SortedMap<(&'a str, u64), FailedRecord<'a>>;

pub(super) fn observe(window: &mut Window<'_>) {
    let failed = failed_records(window);
    count_duplicates(window);
    count_unacknowledged(window);
    count_overtaken(window, &failed);
    if window.is_complete {
        count_missing(window, failed);
    }
}

fn failed_records<'a>(window: &mut Window<'a>) -> FailedRecords<'a> {
    let mut failed = FailedRecords::new();
    let mut add = |topic: &'a str, record: &'a Excerpt, step: usize, outcome: WriteOutcome| {
        let new = FailedRecord {
            topic,
            record,
            first_step: step,
            last_step: step,
            outcome,
            fingerprints: SortedMap::new(),
        };
        let known = failed.entry((topic, record.hash)).or_insert(new);
        known.first_step = known.first_step.min(step);
        known.last_step = known.last_step.max(step);
        known.outcome = known.outcome.max(outcome);
        known.fingerprints.entry(step).or_default().push(record.fingerprint);
    };
    let mut sent_without_acks = Vec::new();
    for (entry, fact) in window.facts() {
        let Fact::Wrote(write) = fact else { continue };
        let topic = &*write.partition.topic;
        for record in &write.records {
            match write.stored {
                Stored::At(_) => {}
                Stored::No => add(topic, record, entry.step.number, WriteOutcome::Refused),
                Stored::Unknown if entry.has_failed() => {
                    add(topic, record, entry.step.number, WriteOutcome::Unacknowledged);
                }
                Stored::Unknown => sent_without_acks.push((topic, record.hash)),
            }
            if write.stored == Stored::Unknown && window.stored_with(topic, record.hash).is_empty() {
                window.totals(topic).untraced += 1;
            }
        }
    }
    for trace in window.written.iter().filter(|trace| !trace.is_stored()) {
        let outcome = match (trace.transaction, trace.replaced_at) {
            (Transaction::Aborted { step }, _) => WriteOutcome::Aborted { step },
            (_, Some(step)) => WriteOutcome::Replaced { step },
            _ => WriteOutcome::TransactionUnresolved,
        };
        add(&trace.partition.topic, trace.record, trace.history.written.step, outcome);
    }
    for key in sent_without_acks {
        if let Some(record) = failed.get_mut(&key) {
            record.outcome = WriteOutcome::Unacknowledged;
        }
    }
    failed
}

fn count_missing<'a>(window: &mut Window<'a>, failed: FailedRecords<'a>) {
    // For each key, the last record that each topic stored with it.
    let mut by_key = SortedMap::<u64, SortedMap<&str, &Trace<'_>>>::new();
    for (key, trace) in window.stored().filter_map(|trace| Some((trace.record.link()?, trace))) {
        by_key.entry(key).or_default().insert(&trace.partition.topic, trace);
    }
    let mut failed: Vec<_> = failed.into_values().collect();
    let is_key_missing = |failed: &FailedRecord<'_>| {
        failed.record.key_hash.is_some_and(|key| {
            let last = by_key.get(&key).and_then(|topics| topics.get(failed.topic));
            last.is_none_or(|it| {
                it.history.written.step < failed.last_step && it.record.hash != failed.record.hash
            })
        })
    };
    // Such a record cannot have been retried with another value, so it is the better example.
    failed.sort_by_key(|it| (!is_key_missing(it), it.first_step));
    for failed in failed {
        let equal = window.stored_with(failed.topic, failed.record.hash);
        if failed.is_retried_by(window, equal) {
            continue;
        }
        let afterwards = failed.stored_afterwards(window);
        let is_late = failed.is_retried_by(window, afterwards);
        // The write may belong to a test that is still running.
        if is_late && window.has_concurrent_tests {
            continue;
        }
        let same_key =
            failed.record.link().and_then(|key| by_key.get(&key)).into_iter().flat_map(SortedMap::values);
        let elsewhere = same_key.copied().filter(|it| *it.partition.topic != *failed.topic);
        let later: Vec<_> = elsewhere.filter(|it| it.history.written.step > failed.last_step).collect();
        let kind = match failed.outcome {
            _ if failed.is_resent_as(window, equal) => RowKind::AssumedRetry,
            WriteOutcome::TransactionUnresolved | WriteOutcome::Unacknowledged => RowKind::Unconfirmed,
            _ if is_late => RowKind::StoredLate,
            _ if failed.may_be_stored(window) || (window.has_concurrent_tests && !afterwards.is_empty()) => {
                RowKind::Unconfirmed
            }
            WriteOutcome::Replaced { .. } => RowKind::OffsetReused,
            _ if !later.is_empty() => RowKind::StoredElsewhere,
            WriteOutcome::Aborted { .. } => RowKind::Aborted,
            WriteOutcome::Refused => RowKind::NeverStored,
        };
        let row =
            window.count(kind, Some(failed.topic), None, |window| describe_missing(window, &failed, &later));
        row.count += failed.copies() - 1;
        if is_key_missing(&failed) {
            row.keys_missing += failed.copies();
        }
        row.other_topics.extend(later.iter().map(|it| it.partition.topic.to_string()));
    }
}

impl<'a> FailedRecord<'a> {
    /// A lower bound: equal records in separate requests may be retries, but those in one request are not.
    fn copies(&self) -> usize {
        self.fingerprints.values().map(Vec::len).max().unwrap_or(1)
    }

    /// False if every equal record had been acknowledged before this one was first sent.
    fn may_be_stored(&self, window: &Window<'a>) -> bool {
        let mut steps =
            window.stored_with(self.topic, self.record.hash).iter().map(|it| it.history.written.step);
        steps.any(|step| step >= self.first_step || window.entry(step).has_failed())
    }

    fn stored_afterwards(&self, window: &Window<'a>) -> &'a [&'a Trace<'a>] {
        window.evidence.stored_with(self.topic, self.record.hash, &(window.steps.end..usize::MAX))
    }

    /// Whether each failed copy was stored with its fingerprint, as after a retry by the client library.
    fn is_retried_by(&self, window: &Window<'_>, stored: &[&Trace<'_>]) -> bool {
        let attempts = stored.iter().filter(|it| may_be_attempt(window, it, self.first_step));
        let available = histogram(attempts.map(|it| it.record.fingerprint));
        let mut needed = self.fingerprints.values().flat_map(|it| histogram(it.iter().copied()));
        needed.all(|(fingerprint, count)| available.get(&fingerprint) >= Some(&count))
    }

    /// Whether the topic has an equal record for each failed copy, as after a retry with a new timestamp.
    fn is_resent_as(&self, window: &Window<'_>, stored: &[&Trace<'_>]) -> bool {
        let incarnation = window.evidence.incarnation_at(self.topic, self.last_step);
        let attempts = stored.iter().filter(|it| may_be_attempt(window, it, self.last_step));
        attempts.filter(|it| it.incarnation == incarnation).nth(self.copies() - 1).is_some()
    }
}

/// Whether `stored` can be another attempt of the write that failed at `step`. An earlier write can be one only if
/// its client saw it fail too.
fn may_be_attempt(window: &Window<'_>, stored: &Trace<'_>, step: usize) -> bool {
    let write = window.entry(stored.history.written.step);
    write.role == window.entry(step).role
        && (write.step.number > step || (write.step.number < step && write.has_failed()))
}

fn histogram(fingerprints: impl Iterator<Item = u64>) -> SortedMap<u64, usize> {
    let mut counts = SortedMap::new();
    fingerprints.for_each(|fingerprint| *counts.entry(fingerprint).or_default() += 1);
    counts
}

/// `later` holds the records with the same key that other topics stored afterwards.
fn describe_missing<'a>(window: &Window<'a>, failed: &FailedRecord<'a>, later: &[&Trace<'_>]) -> Example {
    let FailedRecord { topic, record, last_step: step, .. } = *failed;
    let mut example = window.example(format!("{record}: {}", window.describe(step)), &[step]);
    example.text += &match (failed.outcome, window.entry(step).error()) {
        _ if failed.may_be_stored(window) => {
            " Records with the same key and value are stored, and may or may not include a retry.".to_owned()
        }
        _ if !window.stored_with(topic, record.hash).is_empty() => {
            " An earlier write stored the same key and value.".to_owned()
        }
        (WriteOutcome::Aborted { step }, _) => format!(" A transaction with it is aborted at step {step}."),
        (WriteOutcome::Replaced { step }, _) => {
            format!(" A different record gets the same offset at step {step}.")
        }
        (WriteOutcome::TransactionUnresolved, _) => " No end of its transaction is confirmed.".to_owned(),
        (_, Some(code)) if code.is_retriable() => " The error is retriable.".to_owned(),
        _ => String::new(),
    };
    if let Some(equal) = failed.stored_afterwards(window).first() {
        let step = equal.history.written.step;
        example.text += &format!(" The same key and value are stored after this test, at step {step}.");
    }
    let part = if record.key_hash.is_some() { "key" } else { "value" };
    if let Some(input) = only_input(window, failed)
        && let Some(status) = describe_commit(window, input, step, &mut example.steps)
    {
        example.text += &format!(" {} has the same {part}, and {status}.", input.history.name);
    }
    if !later.is_empty() {
        let names: Vec<_> = later.iter().map(|it| &*it.history.name).collect();
        example.text += &format!(" Its {part} is then stored in {}.", names.join(", "));
    }
    example
}

/// The record with the same key in another topic that was fetched through the writer's address, if there is just one.
fn only_input<'a>(window: &Window<'a>, failed: &FailedRecord<'_>) -> Option<&'a Trace<'a>> {
    let link = failed.record.link()?;
    let role = window.entry(failed.last_step).role;
    let mut inputs = window.stored().filter(|it| {
        *it.partition.topic != *failed.topic
            && it.record.key_hash == failed.record.key_hash
            && it.record.link() == Some(link)
            && it
                .history
                .delivered
                .iter()
                .any(|it| it.step < failed.last_step && window.entry(it.step).role == role)
    });
    let first = inputs.next()?;
    inputs.next().is_none().then_some(first)
}

/// Relates the commit of `input` to the write at `step`, and adds it to `cited`. `None` if the group is ambiguous.
fn describe_commit(
    window: &Window<'_>,
    input: &Trace<'_>,
    step: usize,
    cited: &mut Vec<usize>,
) -> Option<String> {
    let all = &input.history.committed;
    if all.is_empty() {
        return Some("no commit of it is recorded".to_owned());
    }
    let mut commits = all.iter().filter(|it| window.entry(it.step).role == window.entry(step).role);
    let commit = commits.next().filter(|first| commits.all(|it| it.group == first.group))?;
    let order = if commit.step < step { "before" } else { "after" };
    let covered = window.stored().filter(|it| it.history.committed.contains(commit));
    let others =
        match covered.filter(|it| it.partition == input.partition && it.offset > input.offset).count() {
            0 => String::new(),
            count => format!(" and the next {count}"),
        };
    cited.push(commit.step);
    Some(format!("{} commits it{others} at step {}, {order} that write", commit.client, commit.step))
}

fn count_unacknowledged(window: &mut Window<'_>) {
    let failed = window.stored().filter(|it| window.entry(it.history.written.step).has_failed());
    let mut records: SortedSet<_> = failed.map(|it| (&*it.partition.topic, it.record.hash)).collect();
    for (entry, fact) in window.facts() {
        if let Fact::Wrote(write) = fact
            && write.stored != Stored::No
            && !entry.has_failed()
        {
            for record in &write.records {
                records.remove(&(&*write.partition.topic, record.hash));
            }
        }
    }
    for (topic, _) in records {
        window.totals(topic).unacknowledged += 1;
    }
}

fn count_duplicates(window: &mut Window<'_>) {
    let mut latest = SortedMap::new();
    let mut pairs = Vec::new();
    for trace in window.stored() {
        window.totals(&trace.partition.topic).stored += 1;
        let content = (&trace.partition.topic, trace.incarnation, trace.record.hash);
        pairs.extend(latest.insert(content, trace).map(|first| (first, trace)));
    }
    // Tests also send equal records on purpose, so a pair with a disrupted write is the better example.
    pairs.sort_by_key(|(first, _)| window.entry(first.history.written.step).step.mishap.is_none());
    for (first, second) in pairs {
        window.totals(&first.partition.topic).duplicates += 1;
        window.count(RowKind::StoredTwice, Some(&first.partition.topic), None, |window| {
            let steps = [first.history.written.step, second.history.written.step];
            let mut text =
                format!("{} and {} both hold {}.", first.history.name, second.history.name, first.record);
            let between = within(window.entries, &(steps[0]..steps[1]), |entry| entry.step.number);
            let writer = window.entry(steps[0]);
            let is_related = |entry: &Entry| {
                entry.role == writer.role && (entry.step.lane == writer.step.lane || entry.group.is_some())
            };
            if let Some(disrupted) =
                between.iter().find(|entry| entry.step.mishap.is_some() && is_related(entry))
            {
                text += &format!(" {}", window.describe(disrupted.step.number));
            }
            window.example(format!("{text} The second is written at step {}.", steps[1]), &steps)
        });
    }
}

fn count_overtaken<'a>(window: &mut Window<'a>, failed: &FailedRecords<'a>) {
    let mut known = SortedSet::new();
    // For each partition and `client.id`, the stored record whose first attempt came last.
    let mut newest = SortedMap::new();
    for trace in window.stored().filter(|it| known.insert((&it.partition.topic, it.record.hash))) {
        let written = &trace.history.written;
        let failure = failed.get(&(&*trace.partition.topic, trace.record.hash));
        let sent = failure.map_or(written.step, |it| it.first_step.min(written.step));
        let (other_sent, other) = *newest.entry((trace.partition, &written.client)).or_insert((sent, trace));
        if sent >= other_sent {
            newest.insert((trace.partition, &written.client), (sent, trace));
        } else if other.offset < trace.offset {
            window.count(RowKind::StoredOutOfOrder, Some(&trace.partition.topic), None, |window| {
                let is_assumed = failure.is_some_and(|it| it.record.fingerprint != trace.record.fingerprint);
                let condition = if is_assumed { "If it is a retry and not a new record, " } else { "" };
                let text = format!(
                    "{condition}{trace} is first sent before {other}, but stored after it. {}",
                    window.describe(sent)
                );
                window.example(text, &[sent, other.history.written.step, written.step])
            });
        }
    }
}
