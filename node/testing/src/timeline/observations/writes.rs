//! A ledger of each record's writes, and the rows about records that were not stored, stored twice or reordered.

use super::TopicTotals;
use super::row::{Example, RowKind, Tally};
use super::window::{Window, within};
use crate::nodes::ClientRole;
use crate::timeline::journal::Entry;
use crate::timeline::traces::{Trace, Transaction};
use crate::timeline::{Excerpt, Fact, Stored, Write};
use highwater_core::sorted::{SortedMap, SortedSet};

/// The writes of one test, by topic and content hash.
pub(super) type WriteLedger<'a> = SortedMap<(&'a str, u64), RecordWrites<'a>>;

/// All writes of one key and value to one topic.
pub(super) struct RecordWrites<'a> {
    topic: &'a str,
    record: &'a Excerpt,
    stored: &'a [&'a Trace<'a>],
    stored_after_test: &'a [&'a Trace<'a>],
    /// The fingerprints of the copies that each step failed to store.
    failures: SortedMap<usize, Vec<u64>>,
    /// Applies only if there are failures.
    outcome: WriteOutcome,
    /// For each address, the last step at which a client saw the write succeed.
    last_successes: SortedMap<ClientRole, usize>,
    /// How many copies may be stored at an unknown offset.
    untraced: usize,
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

pub(super) fn ledger<'a>(window: &Window<'a>) -> WriteLedger<'a> {
    let mut ledger = WriteLedger::new();
    for entry in window.entries {
        for (write, record) in records_in(entry) {
            let topic = &*write.partition.topic;
            let writes = ledger
                .entry((topic, record.hash))
                .or_insert_with(|| RecordWrites::new(window, topic, record));
            if write.stored == Stored::No || (write.stored == Stored::Unknown && entry.has_failed()) {
                writes.failures.entry(entry.step.number).or_default().push(record.fingerprint);
            } else if !entry.has_failed() {
                writes.last_successes.insert(entry.role, entry.step.number);
            }
            if write.stored == Stored::Unknown {
                writes.outcome = WriteOutcome::Unacknowledged;
                writes.untraced += 1;
            }
        }
    }
    for trace in window.written.iter().filter(|trace| !trace.is_stored()) {
        let Some(writes) = ledger.get_mut(&(&*trace.partition.topic, trace.record.hash)) else { continue };
        writes.failures.entry(trace.history.written.step).or_default().push(trace.record.fingerprint);
        writes.outcome = writes.outcome.max(match (trace.transaction, trace.replaced_at) {
            (Transaction::Aborted { step }, _) => WriteOutcome::Aborted { step },
            (_, Some(step)) => WriteOutcome::Replaced { step },
            _ => WriteOutcome::TransactionUnresolved,
        });
    }
    ledger
}

fn records_in(entry: &Entry) -> impl Iterator<Item = (&Write, &Excerpt)> {
    let writes =
        entry.facts.iter().filter_map(|fact| if let Fact::Wrote(it) = fact { Some(it) } else { None });
    writes.flat_map(|write| write.records.iter().map(move |record| (write, record)))
}

pub(super) fn totals<'a>(ledger: &WriteLedger<'a>, topic: &'a str) -> TopicTotals {
    let mut totals = TopicTotals { name: topic.to_owned(), ..TopicTotals::default() };
    for (_, writes) in ledger.range((topic, 0)..=(topic, u64::MAX)) {
        totals.stored += writes.stored.len();
        totals.duplicates += duplicates(writes.stored).count();
        if writes.stored.is_empty() {
            totals.untraced += writes.untraced;
        } else if writes.last_successes.is_empty() {
            totals.unacknowledged += 1;
        }
    }
    totals
}

/// Whether the step is a write whose records were all acknowledged later through the same address. The retry
/// may come from a new producer with another `client.id`.
pub(super) fn is_retried<'a>(ledger: &WriteLedger<'a>, failed: &'a Entry) -> bool {
    let records = records_in(failed).map(|(write, record)| &ledger[&(&*write.partition.topic, record.hash)]);
    let earliest = records.map(|writes| writes.last_successes.get(&failed.role)).min().flatten();
    earliest.is_some_and(|step| *step > failed.step.number)
}

pub(super) fn observe<'a>(window: &Window<'a>, ledger: &WriteLedger<'a>, tally: &mut Tally) {
    count_duplicates(window, ledger, tally);
    count_overtaken(window, ledger, tally);
    if window.is_complete {
        count_missing(window, ledger, tally);
    }
}

fn count_missing<'a>(window: &Window<'a>, ledger: &WriteLedger<'a>, tally: &mut Tally) {
    // For each key, the last record that each topic stored with it.
    let mut by_key = SortedMap::<u64, SortedMap<&str, &Trace<'_>>>::new();
    for (key, trace) in window.stored().filter_map(|trace| Some((trace.record.link()?, trace))) {
        by_key.entry(key).or_default().insert(&trace.partition.topic, trace);
    }
    let mut failed: Vec<_> = ledger.values().filter(|it| !it.failures.is_empty()).collect();
    failed.retain(|it| !it.is_retried_by(window, it.stored));
    let is_key_missing = |failed: &RecordWrites<'_>| {
        failed.record.key_hash.is_some_and(|key| {
            let last = by_key.get(&key).and_then(|topics| topics.get(failed.topic));
            last.is_none_or(|it| {
                it.history.written.step < failed.last_failure() && it.record.hash != failed.record.hash
            })
        })
    };
    // Such a record cannot have been retried with another value, so it is the better example.
    failed.sort_by_key(|it| (!is_key_missing(it), it.first_failure()));
    for failed in failed {
        let afterwards = failed.stored_after_test;
        let is_late = failed.is_retried_by(window, afterwards);
        // The write may belong to a test that is still running.
        if is_late && window.has_concurrent_tests {
            continue;
        }
        let same_key =
            failed.record.link().and_then(|key| by_key.get(&key)).into_iter().flat_map(SortedMap::values);
        let elsewhere = same_key.copied().filter(|it| *it.partition.topic != *failed.topic);
        let later: Vec<_> = elsewhere.filter(|it| it.history.written.step > failed.last_failure()).collect();
        let kind = match failed.outcome {
            _ if failed.is_resent(window) => RowKind::AssumedRetry,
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
        let row = tally.count(kind, Some(failed.topic), None, || describe_missing(window, failed, &later));
        row.count += failed.copies() - 1;
        if is_key_missing(failed) {
            row.keys_missing += failed.copies();
        }
        row.other_topics.extend(later.iter().map(|it| it.partition.topic.to_string()));
    }
}

impl<'a> RecordWrites<'a> {
    fn new(window: &Window<'a>, topic: &'a str, record: &'a Excerpt) -> Self {
        let all = window.evidence.by_content.get(&(topic, record.hash)).map_or(&[][..], Vec::as_slice);
        Self {
            topic,
            record,
            stored: within(all, &window.steps, |it| it.history.written.step),
            stored_after_test: within(all, &(window.steps.end..usize::MAX), |it| it.history.written.step),
            failures: SortedMap::new(),
            outcome: WriteOutcome::Refused,
            last_successes: SortedMap::new(),
            untraced: 0,
        }
    }

    /// The step of the first failed write. Panics if no write failed.
    fn first_failure(&self) -> usize {
        *self.failures.keys().next().expect("a write has failed")
    }

    fn last_failure(&self) -> usize {
        *self.failures.keys().next_back().expect("a write has failed")
    }

    /// A lower bound: equal records in separate requests may be retries, but those in one request are not.
    fn copies(&self) -> usize {
        self.failures.values().map(Vec::len).max().unwrap_or(1)
    }

    /// False if every equal record had been acknowledged before this one was first sent.
    fn may_be_stored(&self, window: &Window<'a>) -> bool {
        let mut steps = self.stored.iter().map(|it| it.history.written.step);
        steps.any(|step| step >= self.first_failure() || window.entry(step).has_failed())
    }

    /// Whether each failed copy was stored with its fingerprint, as after a retry by the client library.
    fn is_retried_by(&self, window: &Window<'_>, stored: &[&Trace<'_>]) -> bool {
        let attempts = stored.iter().filter(|it| may_be_attempt(window, it, self.first_failure()));
        let available = histogram(attempts.map(|it| it.record.fingerprint));
        let mut needed = self.failures.values().flat_map(|it| histogram(it.iter().copied()));
        needed.all(|(fingerprint, count)| available.get(&fingerprint) >= Some(&count))
    }

    /// Whether the topic has an equal record for each failed copy, as after a retry with a new timestamp.
    fn is_resent(&self, window: &Window<'_>) -> bool {
        let incarnation = window.evidence.traces.incarnation_at(self.topic, self.last_failure());
        let attempts = self.stored.iter().filter(|it| may_be_attempt(window, it, self.last_failure()));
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
fn describe_missing<'a>(window: &Window<'a>, failed: &RecordWrites<'a>, later: &[&Trace<'_>]) -> Example {
    let record = failed.record;
    let step = failed.last_failure();
    let mut example = Example::new(format!("{record}: {}", window.describe(step)), &[step]);
    example.text += &match (failed.outcome, window.entry(step).error()) {
        _ if failed.may_be_stored(window) => {
            " Records with the same key and value are stored, and may or may not include a retry.".to_owned()
        }
        _ if !failed.stored.is_empty() => " An earlier write stored the same key and value.".to_owned(),
        (WriteOutcome::Aborted { step }, _) => format!(" A transaction with it is aborted at step {step}."),
        (WriteOutcome::Replaced { step }, _) => {
            format!(" A different record gets the same offset at step {step}.")
        }
        (WriteOutcome::TransactionUnresolved, _) => " No end of its transaction is confirmed.".to_owned(),
        (_, Some(code)) if code.is_retriable() && !window.entry(step).is_without_acks() => {
            " The error is retriable.".to_owned()
        }
        _ => String::new(),
    };
    if let Some(equal) = failed.stored_after_test.first() {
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
fn only_input<'a>(window: &Window<'a>, failed: &RecordWrites<'_>) -> Option<&'a Trace<'a>> {
    let link = failed.record.link()?;
    let role = window.entry(failed.last_failure()).role;
    let mut inputs = window.stored().filter(|it| {
        *it.partition.topic != *failed.topic
            && it.record.key_hash == failed.record.key_hash
            && it.record.link() == Some(link)
            && it
                .history
                .delivered
                .iter()
                .any(|it| it.step < failed.last_failure() && window.entry(it.step).role == role)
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

/// Pairs each of these equal records with the previous one, unless the topic was recreated in between.
fn duplicates<'a>(stored: &'a [&'a Trace<'a>]) -> impl Iterator<Item = (&'a Trace<'a>, &'a Trace<'a>)> {
    stored.windows(2).filter(|pair| pair[0].incarnation == pair[1].incarnation).map(|pair| (pair[0], pair[1]))
}

fn count_duplicates(window: &Window<'_>, ledger: &WriteLedger<'_>, tally: &mut Tally) {
    let mut pairs: Vec<_> = ledger.values().flat_map(|writes| duplicates(writes.stored)).collect();
    pairs.sort_by_key(|(_, second)| (second.history.written.step, second.offset));
    // Tests also send equal records on purpose, so a pair with a disrupted write is the better example.
    pairs.sort_by_key(|(first, _)| window.entry(first.history.written.step).step.mishap.is_none());
    for (first, second) in pairs {
        tally.count(RowKind::StoredTwice, Some(&first.partition.topic), None, || {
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
            Example::new(format!("{text} The second is written at step {}.", steps[1]), &steps)
        });
    }
}

fn count_overtaken<'a>(window: &Window<'a>, ledger: &WriteLedger<'a>, tally: &mut Tally) {
    let mut known = SortedSet::new();
    // For each partition and `client.id`, the stored record whose first attempt came last.
    let mut newest = SortedMap::new();
    for trace in window.stored().filter(|it| known.insert((&it.partition.topic, it.record.hash))) {
        let written = &trace.history.written;
        let failure = ledger[&(&*trace.partition.topic, trace.record.hash)].failures.first_key_value();
        let sent = failure.map_or(written.step, |(step, _)| written.step.min(*step));
        let (other_sent, other) = *newest.entry((trace.partition, &written.client)).or_insert((sent, trace));
        if sent >= other_sent {
            newest.insert((trace.partition, &written.client), (sent, trace));
        } else if other.offset < trace.offset {
            tally.count(RowKind::StoredOutOfOrder, Some(&trace.partition.topic), None, || {
                let is_assumed = failure.is_some_and(|(_, copies)| copies[0] != trace.record.fingerprint);
                let condition = if is_assumed { "If it is a retry and not a new record, " } else { "" };
                let text = format!(
                    "{condition}{trace} is first sent before {other}, but stored after it. {}",
                    window.describe(sent)
                );
                Example::new(text, &[sent, other.history.written.step, written.step])
            });
        }
    }
}
