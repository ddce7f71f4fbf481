//! Rows about writes: records that were not stored, stored twice, or stored out of order.

use super::row::{Example, RowKind};
use super::window::{Window, within};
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
}

/// Of several outcomes for one record, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WriteOutcome {
    Refused,
    Aborted { step: usize },
    TransactionUnresolved,
    Unacknowledged,
}

type FailedRecords<'a> = SortedMap<(&'a str, u64), FailedRecord<'a>>;

pub(super) fn observe(window: &mut Window<'_>) {
    let failed = failed_records(window);
    count_duplicates(window);
    count_overtaken(window, &failed);
    if window.is_complete {
        count_missing(window, failed);
    }
}

fn failed_records<'a>(window: &mut Window<'a>) -> FailedRecords<'a> {
    let mut failed = FailedRecords::new();
    let mut add = |topic: &'a str, record: &'a Excerpt, step: usize, outcome: WriteOutcome| {
        let new = FailedRecord { topic, record, first_step: step, last_step: step, outcome };
        let known = failed.entry((topic, record.hash)).or_insert(new);
        known.first_step = known.first_step.min(step);
        known.last_step = known.last_step.max(step);
        known.outcome = known.outcome.max(outcome);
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
                    add(topic, record, entry.step.number, WriteOutcome::Unacknowledged)
                }
                Stored::Unknown => sent_without_acks.push((topic, record.hash)),
            }
            if write.stored == Stored::Unknown && window.stored_with(topic, record.hash).is_empty() {
                window.totals(topic).untraced += 1;
            }
        }
    }
    for trace in window.written.iter().filter(|trace| trace.history.is_uncommitted) {
        let outcome = match trace.transaction {
            Transaction::Aborted { step } => WriteOutcome::Aborted { step },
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
    failed.sort_by_key(|it| it.first_step);
    for failed in failed {
        let equal = window.stored_with(failed.topic, failed.record.hash);
        let is_retried = equal.iter().any(|it| it.record.timestamp_ms == failed.record.timestamp_ms)
            || matches!(equal, [only] if only.history.written.step > failed.first_step);
        if is_retried {
            continue;
        }
        let same_key =
            failed.record.link().and_then(|key| by_key.get(&key)).into_iter().flat_map(SortedMap::values);
        let elsewhere = same_key.copied().filter(|it| *it.partition.topic != *failed.topic);
        let later: Vec<_> = elsewhere.filter(|it| it.history.written.step > failed.last_step).collect();
        let kind = match failed.outcome {
            WriteOutcome::TransactionUnresolved | WriteOutcome::Unacknowledged => RowKind::Unconfirmed,
            _ if !equal.is_empty() => RowKind::Unconfirmed,
            _ if !later.is_empty() => RowKind::StoredElsewhere,
            WriteOutcome::Aborted { .. } => RowKind::Aborted,
            WriteOutcome::Refused => RowKind::NeverStored,
        };
        window.count(kind, Some(failed.topic), None, |window| describe_missing(window, &failed, &later));
    }
}

/// `later` holds the records with the same key that other topics stored afterwards.
fn describe_missing<'a>(window: &Window<'a>, failed: &FailedRecord<'a>, later: &[&Trace<'_>]) -> Example {
    let FailedRecord { topic, record, last_step: step, .. } = *failed;
    let mut example = window.example(format!("{record}: {}", window.describe(step)), &[step]);
    example.text += &match (failed.outcome, window.entry(step).error()) {
        _ if !window.stored_with(topic, record.hash).is_empty() => {
            " Records with the same key and value are stored, and may or may not include a retry.".to_owned()
        }
        (WriteOutcome::Aborted { step }, _) => format!(" A transaction with it is aborted at step {step}."),
        (WriteOutcome::TransactionUnresolved, _) => " No end of its transaction is confirmed.".to_owned(),
        (_, Some(code)) if code.is_retriable() => " The error is retriable.".to_owned(),
        _ => String::new(),
    };
    let part = if record.key_hash.is_some() { "key" } else { "value" };
    let is_related = |it: &&Trace<'_>| {
        *it.partition.topic != *topic
            && it.record.key_hash == record.key_hash
            && it.record.link() == record.link()
    };
    let earlier = window.stored().filter(|it| it.history.delivered.iter().any(|event| event.step < step));
    if let [related] = earlier.filter(is_related).collect::<Vec<_>>()[..]
        && record.link().is_some()
    {
        let commit = related.history.committed.first();
        let status = commit.map_or("no commit of it is recorded".to_owned(), |commit| {
            let order = if commit.step < step { "before" } else { "after" };
            let covered = window.stored().filter(|it| it.history.committed.contains(commit));
            let others = match covered
                .filter(|it| it.partition == related.partition && it.offset > related.offset)
                .count()
            {
                0 => String::new(),
                count => format!(" and the next {count}"),
            };
            format!("{} commits it{others} at step {}, {order} that write", commit.client, commit.step)
        });
        example.text += &format!(" {} has the same {part}, and {status}.", related.history.name);
        example.steps.extend(commit.map(|commit| commit.step));
    }
    if !later.is_empty() {
        let names: Vec<_> = later.iter().map(|it| &*it.history.name).collect();
        example.text += &format!(" Its {part} is then stored in {}.", names.join(", "));
        example.other_topics = later.iter().map(|it| it.partition.topic.to_string()).collect();
    }
    example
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
            if let Some(disrupted) = between.iter().find(|entry| entry.step.mishap.is_some()) {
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
                let text = format!(
                    "{trace} is first sent before {other}, but stored after it. {}",
                    window.describe(sent)
                );
                window.example(text, &[sent, other.history.written.step, written.step])
            });
        }
    }
}
