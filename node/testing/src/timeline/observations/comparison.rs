//! Removes the rows that passing runs have too. Payloads may differ between runs, so only counts are compared.

use super::row::{Example, Row, RowKind};
use super::{Observations, Observed, TopicTotals};
use highwater_core::sorted::{SortedMap, SortedSet};
use std::ops::RangeInclusive;

/// How far apart, in order of first use, two random names may be and still be paired.
const PAIRING_DISTANCE_MAX: usize = 32;

type Renames<'a> = SortedMap<&'a str, &'a str>;
type Totals<'a> = SortedMap<&'a str, &'a TopicTotals>;

/// Which of a topic's records are counted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Measure {
    All,
    Distinct,
    /// Also those that may be stored at an unknown offset, as with `acks=0`.
    WithUntraced,
}

/// A passing run, addressed by the names of the failed run.
struct Baseline<'a> {
    totals: Totals<'a>,
    counts: SortedMap<(RowKind, Option<&'a str>, Option<String>), usize>,
}

struct Comparison<'a> {
    totals: Totals<'a>,
    baselines: Vec<Baseline<'a>>,
    /// False if steps are missing, or if a run's totals include the records of other tests.
    has_exact_totals: bool,
}

impl Observations {
    /// Keeps only the differences from `passing`. Ignores passing runs that are incomplete or cover another scope.
    #[must_use]
    pub fn compared_with(mut self, passing: &[Self]) -> Self {
        let usable =
            passing.iter().filter(|it| it.observed.is_complete && it.is_whole_run == self.is_whole_run);
        let runs: Vec<_> = usable.map(|it| &it.observed).collect();
        if runs.is_empty() {
            return self;
        }
        let mut rows = std::mem::take(&mut self.observed.rows);
        let comparison = Comparison::new(&self.observed, &runs);
        let committed = rows.iter().filter(|row| row.kind == RowKind::CommittedUndelivered);
        let committed: SortedMap<_, _> =
            committed.map(|row| ((row.topic.clone(), row.actor.clone()), row.count)).collect();
        rows.retain_mut(|row| {
            let counts = comparison.baselines.iter().map(|baseline| {
                // Within a test, only commits count the setup's records, so the two kinds are not comparable.
                if row.kind == RowKind::Undelivered && self.is_whole_run {
                    let committed = committed.get(&(row.topic.clone(), row.actor.clone()));
                    baseline.count_undelivered(row, committed.copied().unwrap_or(0))
                } else {
                    baseline.count(row)
                }
            });
            row.passing_count = counts.max();
            let is_usual = comparison.is_usual(row);
            self.has_usual_losses |= is_usual && row.kind.is_loss();
            !is_usual
        });
        if comparison.has_exact_totals {
            let undiverted: Vec<_> =
                rows.iter_mut().filter_map(|row| comparison.split_undiverted(row)).collect();
            rows.extend(undiverted);
            comparison.verify_retries(&mut rows);
            rows.iter_mut().for_each(|row| comparison.reclassify(row));
            rows.extend(comparison.total_rows(&rows));
        }
        rows.extend(self.observed.topics.iter().filter_map(|topic| comparison.partition_row(topic)));
        drop(comparison);
        rows.sort_by_key(|row| row.kind);
        self.observed.rows = rows;
        self.passing_runs = runs.len();
        self
    }
}

impl<'a> Comparison<'a> {
    fn new(failed: &'a Observed, runs: &[&'a Observed]) -> Self {
        let topics = pair_names(failed, runs, |run| run.topics.iter().map(|it| &*it.name).collect());
        let actors = pair_names(failed, runs, |run| run.actors.iter().map(String::as_str).collect());
        let renamed = runs.iter().zip(topics).zip(actors);
        Self {
            totals: failed.topics.iter().map(|topic| (&*topic.name, topic)).collect(),
            baselines: renamed.map(|((run, topics), actors)| Baseline::new(run, &topics, &actors)).collect(),
            has_exact_totals: runs
                .iter()
                .chain([&failed])
                .all(|it| it.is_complete && !it.has_concurrent_tests),
        }
    }

    fn total(&self, topic: &str, measure: Measure) -> usize {
        measure.count(&self.totals, topic)
    }

    /// The lowest and the highest total of the passing runs.
    fn passing_totals(&self, topic: &str, measure: Measure) -> RangeInclusive<usize> {
        let totals = self.baselines.iter().map(|it| measure.count(&it.totals, topic));
        totals.clone().min().unwrap_or(0)..=totals.max().unwrap_or(0)
    }

    /// How many more records the failed run stored than any passing run.
    fn surplus(&self, topic: &str, measure: Measure) -> usize {
        self.total(topic, measure).saturating_sub(*self.passing_totals(topic, measure).end())
    }

    fn is_usual(&self, row: &Row) -> bool {
        // If passing runs leave a topic unread or uncommitted, its surplus records are no further difference.
        let has_usual_backlog = row.kind.is_backlog() && (row.passing_count > Some(0) || row.actor.is_none());
        match &row.topic {
            Some(topic) if has_usual_backlog && self.has_exact_totals => {
                row.excess() <= self.surplus(topic, Measure::All)
            }
            _ => row.excess() == 0,
        }
    }

    /// A service may always write each key to two topics, so only additional records there count as diverted.
    /// Returns a row for the remainder if only some records were diverted.
    fn split_undiverted(&self, row: &mut Row) -> Option<Row> {
        if row.kind != RowKind::StoredElsewhere {
            return None;
        }
        let diverted: usize = row.other_topics.iter().map(|it| self.surplus(it, Measure::Distinct)).sum();
        if diverted == 0 {
            row.kind = RowKind::NeverStored;
            row.example.text +=
                " Apart from duplicates, a passing run stores at least as many records there.";
            return None;
        }
        let remainder = row.excess().checked_sub(diverted).filter(|count| *count > 0)?;
        let text = format!(
            "Other topics store the keys of {} failed records, but gain only {diverted} over the passing runs.",
            row.count
        );
        row.count -= remainder;
        Some(Row::new(RowKind::NeverStored, row.topic.as_deref(), remainder, Example::new(text, &[])))
    }

    /// If a topic lacks records, its assumed retries may be new records, which then prove no reordering either.
    fn verify_retries(&self, rows: &mut Vec<Row>) {
        let has_deficit =
            |topic: &str| self.total(topic, Measure::All) < *self.passing_totals(topic, Measure::All).start();
        let mut doubtful = SortedSet::new();
        for row in rows.iter_mut() {
            if row.kind == RowKind::AssumedRetry && row.topic.as_deref().is_some_and(has_deficit) {
                row.kind = RowKind::Unconfirmed;
                doubtful.insert(row.topic.clone());
            }
        }
        rows.retain(|row| match row.kind {
            RowKind::AssumedRetry => false,
            RowKind::StoredOutOfOrder => !doubtful.contains(&row.topic),
            _ => true,
        });
    }

    /// A retry is unrecognisable if its value has a new id or time.
    fn reclassify(&self, row: &mut Row) {
        let Some(topic) = &row.topic else { return };
        // A record that was stored and then rebuilt counts twice, and would make up for the loss of another.
        let unacknowledged = self.totals.get(topic.as_str()).map_or(0, |it| it.unacknowledged);
        let has_usual_records = [Measure::All, Measure::Distinct].into_iter().all(|measure| {
            let passing = self.passing_totals(topic, measure);
            *passing.start() > 0 && *passing.end() + unacknowledged <= self.total(topic, measure)
        });
        if has_usual_records
            && row.keys_missing == 0
            && matches!(row.kind, RowKind::NeverStored | RowKind::Aborted)
        {
            row.kind = RowKind::FailedWrite;
            row.example.text += &format!(" Still, {topic} has no fewer records than in passing runs.");
        }
    }

    /// Rows for the topics whose totals differ by more than `rows` account for.
    fn total_rows(&self, rows: &[Row]) -> Vec<Row> {
        use RowKind::{
            FewerStored, MoreStored, NeverStored, OffsetReused, StoredElsewhere, StoredLate, StoredTwice,
        };
        let mut explained = SortedMap::<_, usize>::new();
        for row in rows {
            let kind = match row.kind {
                NeverStored | OffsetReused | StoredElsewhere | StoredLate => FewerStored,
                StoredTwice => MoreStored,
                _ => continue,
            };
            *explained.entry((kind, row.topic.clone())).or_default() += row.excess();
        }
        let is_unexplained = |row: &Row| {
            let difference = row.count.abs_diff(row.passing_count.unwrap_or(0));
            difference > explained.get(&(row.kind, row.topic.clone())).copied().unwrap_or(0)
        };
        let names: SortedSet<_> =
            self.totals.keys().chain(self.baselines[0].totals.keys()).copied().collect();
        let row = |topic| {
            let deficit = |measure| Some(self.total_row(topic, measure)).filter(|it| it.kind == FewerStored);
            if self.total(topic, Measure::WithUntraced) > self.total(topic, Measure::All) {
                return deficit(Measure::WithUntraced).filter(is_unexplained);
            }
            // Duplicates can make up for missing records in the plain total.
            let exact = deficit(Measure::Distinct).into_iter().chain([self.total_row(topic, Measure::All)]);
            exact.chain(deficit(Measure::WithUntraced)).find(is_unexplained)
        };
        names.into_iter().filter_map(row).collect()
    }

    fn partition_row(&self, topic: &TopicTotals) -> Option<Row> {
        let count = topic.partitions?;
        let mut passing = self.baselines.iter().map(|it| it.totals.get(topic.name.as_str())?.partitions);
        let usual = passing.next()??;
        (usual != count && passing.all(|it| it == Some(usual))).then(|| Row {
            passing_count: Some(usual),
            ..Row::new(RowKind::PartitionCount, Some(&topic.name), count, Example::default())
        })
    }

    fn total_row(&self, topic: &str, measure: Measure) -> Row {
        let count = self.total(topic, measure);
        let passing = self.passing_totals(topic, measure);
        let usual = count.clamp(*passing.start(), *passing.end());
        let kind = if count < usual { RowKind::FewerStored } else { RowKind::MoreStored };
        let text =
            match self.baselines[0].totals.get(topic).map(|it| it.name.as_str()).filter(|it| *it != topic) {
                Some(other) => format!("Topic names differ between runs; this one is compared with {other}."),
                None if measure == Measure::WithUntraced => {
                    "The totals include unacknowledged writes, as with acks=0.".to_owned()
                }
                None if usual == 0 => "Passing runs store none in a topic of this name.".to_owned(),
                None => String::new(),
            };
        Row {
            passing_count: Some(usual),
            is_distinct: count < self.total(topic, Measure::All),
            ..Row::new(kind, Some(topic), count, Example::new(text, &[]))
        }
    }
}

impl<'a> Baseline<'a> {
    fn new(run: &'a Observed, topics: &Renames<'a>, actors: &Renames<'a>) -> Self {
        let counts = run.rows.iter().map(|row| {
            let topic = row.topic.as_deref().map(|name| rename(topics, name));
            let actor = row.actor.as_ref().map(|actor| rename(actors, &actor.to_string()).to_owned());
            ((row.kind, topic, actor), row.count)
        });
        let totals = run.topics.iter().map(|topic| (rename(topics, &topic.name), topic));
        Self { totals: totals.collect(), counts: counts.collect() }
    }

    fn count_kind(&self, row: &Row, kind: RowKind) -> usize {
        let actor = row.actor.as_ref().map(ToString::to_string);
        self.counts.get(&(kind, row.topic.as_deref(), actor)).copied().unwrap_or(0)
    }

    /// Includes the undelivered records that this run commits past, beyond the `committed` ones of the failed run.
    fn count_undelivered(&self, row: &Row, committed: usize) -> usize {
        self.count(row) + self.count_kind(row, RowKind::CommittedUndelivered).saturating_sub(committed)
    }

    fn count(&self, row: &Row) -> usize {
        let count = |kind| self.count_kind(row, kind);
        match row.kind {
            // Whether an automatic commit follows a skip depends only on how long the test runs.
            RowKind::CommittedUndelivered => count(row.kind).max(count(RowKind::Skipped)),
            kind => count(kind),
        }
    }
}

impl Measure {
    fn count(self, totals: &Totals<'_>, topic: &str) -> usize {
        totals.get(topic).map_or(0, |it| match self {
            Self::All => it.stored,
            Self::Distinct => it.distinct(),
            Self::WithUntraced => it.stored + it.untraced,
        })
    }
}

fn rename<'a>(renames: &Renames<'a>, name: &'a str) -> &'a str {
    renames.get(name).copied().unwrap_or(name)
}

/// For each passing run, maps its random names to those of the failed run. A name is random if only one run uses it.
/// Names with more words in common are paired first, and ties go by the order of first use.
fn pair_names<'a>(
    failed: &'a Observed,
    passing: &[&'a Observed],
    names: impl Fn(&'a Observed) -> Vec<&'a str>,
) -> Vec<Renames<'a>> {
    let mut uses = SortedMap::<&str, usize>::new();
    for name in passing.iter().chain([&failed]).flat_map(|run| SortedSet::from_iter(names(run))) {
        *uses.entry(name).or_default() += 1;
    }
    let random_names = |run| Vec::from_iter(names(run).into_iter().filter(|name| uses[name] == 1));
    let words = |name: &'a str| name.split(|char: char| !char.is_alphanumeric());
    let sources = random_names(failed);
    let pair = |run: &&'a Observed| {
        let targets = random_names(run);
        let mut candidates = Vec::new();
        for (index, source) in sources.iter().enumerate() {
            let nearby = targets
                .iter()
                .take(index + PAIRING_DISTANCE_MAX)
                .skip(index.saturating_sub(PAIRING_DISTANCE_MAX));
            candidates.extend(nearby.map(|target| (*source, *target)));
        }
        candidates.retain(|(source, target)| words(source).count() == words(target).count());
        candidates.sort_by_cached_key(|(source, target)| {
            words(source).zip(words(target)).filter(|(a, b)| a != b).count()
        });
        let mut pairs = SortedMap::new();
        let mut taken = SortedSet::new();
        for (source, target) in candidates {
            if !pairs.contains_key(target) && taken.insert(source) {
                pairs.insert(target, source);
            }
        }
        pairs
    };
    passing.iter().map(pair).collect()
}
