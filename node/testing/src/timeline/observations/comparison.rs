//! Removes the rows that passing runs have too. Payloads may differ between runs, so only counts are compared.

use super::row::{Example, Row, RowKind};
use super::{Observations, Observed, TopicTotals};
use highwater_core::sorted::{SortedMap, SortedSet};

/// How far apart, in order of first use, two random names may be and still be paired.
const PAIRING_DISTANCE_MAX: usize = 32;

/// A passing run, addressed by the names of the failed run.
struct Baseline<'a> {
    run: &'a Observed,
    topics: SortedMap<&'a str, &'a str>,
    actors: SortedMap<&'a str, &'a str>,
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
        let failed = &self.observed;
        let topics = pair_names(failed, &runs, |run| run.topics.iter().map(|it| &*it.name).collect());
        let actors = pair_names(failed, &runs, |run| run.actors.iter().map(String::as_str).collect());
        let baselines = runs.iter().zip(topics).zip(actors).map(|((run, topics), actors)| Baseline {
            run,
            topics,
            actors,
        });
        let comparison = Comparison { failed, baselines: baselines.collect() };
        rows.retain_mut(|row| {
            row.passing_count = comparison.baselines.iter().map(|baseline| baseline.count(row)).max();
            let is_usual = comparison.is_usual(row);
            self.has_usual_losses |= is_usual && row.kind.is_loss();
            comparison.reclassify(row);
            !is_usual
        });
        if failed.is_complete && !failed.has_concurrent_tests {
            rows.extend(comparison.total_rows(&rows));
        }
        rows.sort_by_key(|row| row.kind);
        self.observed.rows = rows;
        self.passing_runs = runs.len();
        self
    }
}

struct Comparison<'a> {
    failed: &'a Observed,
    baselines: Vec<Baseline<'a>>,
}

impl Comparison<'_> {
    fn passing_totals(&self, topic: &str) -> impl Iterator<Item = TopicTotals> {
        self.baselines.iter().map(move |it| it.run.totals(it.topics.get(topic).copied().unwrap_or(topic)))
    }

    /// How many more records the failed run stored than any passing run.
    fn surplus(&self, topic: &str) -> usize {
        let most = self.passing_totals(topic).map(|it| it.stored).max().unwrap_or(0);
        self.failed.totals(topic).stored.saturating_sub(most)
    }

    fn is_usual(&self, row: &Row) -> bool {
        let usual = row.passing_count.unwrap_or(0);
        match &row.topic {
            // If passing runs leave a topic unread or uncommitted, its surplus records are no further difference.
            Some(topic) if row.kind.is_backlog() && (usual > 0 || row.actor.is_none()) => {
                row.count <= usual + self.surplus(topic)
            }
            // A consumer that stops after its usual number of records leaves one behind for each duplicate.
            Some(topic) if row.kind == RowKind::Undelivered => {
                row.count <= self.surplus(topic).min(self.failed.totals(topic).duplicates)
            }
            _ => row.count <= usual,
        }
    }

    fn reclassify(&self, row: &mut Row) {
        let Some(topic) = &row.topic else { return };
        // A service that always writes each key to two topics has not diverted the record.
        if row.kind == RowKind::StoredElsewhere
            && row.example.other_topics.iter().all(|it| self.surplus(it) == 0)
        {
            row.kind = RowKind::NeverStored;
            row.example.text += " Passing runs store at least as many records there.";
        }
        // A retry is unrecognisable if it carries a new id or time, or if the topic has many equal records.
        let totals = self.failed.totals(topic);
        let has_usual_records = self.passing_totals(topic).all(|it| {
            (1..=totals.stored).contains(&it.stored)
                && it.stored - it.duplicates <= totals.stored - totals.duplicates
        });
        let is_ambiguous = row.kind == RowKind::Unconfirmed && totals.duplicates > 0;
        if has_usual_records && (is_ambiguous || matches!(row.kind, RowKind::NeverStored | RowKind::Aborted))
        {
            row.kind = RowKind::FailedWrite;
            row.example.text += &format!(" Still, {topic} has no fewer records than in passing runs.");
        }
    }

    /// Rows for the topics whose totals differ by another amount than `rows` account for.
    fn total_rows(&self, rows: &[Row]) -> Vec<Row> {
        let first = &self.baselines[0];
        let paired: SortedSet<_> = first.topics.values().copied().collect();
        let unpaired = first.run.topics.iter().filter(|it| !paired.contains(&*it.name));
        let names: SortedSet<_> = self.failed.topics.iter().chain(unpaired).map(|it| &it.name).collect();
        let row = |topic: &String| {
            let totals = self.failed.totals(topic);
            let counts: SortedSet<_> = self.passing_totals(topic).map(|it| it.stored).collect();
            let usual = totals.stored.clamp(*counts.first()?, *counts.last()?);
            let (kind, explanation) = if totals.stored < usual {
                (RowKind::FewerStored, RowKind::NeverStored)
            } else {
                (RowKind::MoreStored, RowKind::StoredTwice)
            };
            let explained = rows.iter().find(|it| it.kind == explanation && it.topic.as_ref() == Some(topic));
            let explained = explained.map_or(0, |it| it.count - it.passing_count.unwrap_or(0));
            let text = match first.topics.get(&**topic) {
                Some(other) => format!("Topic names differ between runs; this one is compared with {other}."),
                None if usual == 0 => "Passing runs store none in a topic of this name.".to_owned(),
                None => String::new(),
            };
            (totals.untraced == 0 && totals.stored.abs_diff(usual) > explained).then(|| Row {
                kind,
                topic: Some(topic.clone()),
                actor: None,
                count: totals.stored,
                passing_count: Some(usual),
                example: Example { text, ..Example::default() },
            })
        };
        names.into_iter().filter_map(row).collect()
    }
}

impl Baseline<'_> {
    fn count(&self, row: &Row) -> usize {
        let topic = row.topic.as_deref().map(|name| self.topics.get(name).copied().unwrap_or(name));
        let actor = row.actor.as_ref().map(ToString::to_string);
        let actor = actor.as_deref().map(|name| self.actors.get(name).copied().unwrap_or(name));
        // Whether an automatic commit follows a skip depends only on how long the test runs.
        let is_same_kind =
            |kind| kind == row.kind || (row.kind, kind) == (RowKind::CommittedUndelivered, RowKind::Skipped);
        let similar = self.run.rows.iter().filter(|it| is_same_kind(it.kind) && it.topic.as_deref() == topic);
        let same = similar.filter(|it| it.actor.as_ref().map(ToString::to_string).as_deref() == actor);
        same.map(|it| it.count).max().unwrap_or(0)
    }
}

impl Observed {
    fn totals(&self, topic: &str) -> TopicTotals {
        self.topics.iter().find(|it| it.name == topic).cloned().unwrap_or_default()
    }
}

/// For each passing run, maps the failed run's random names to that run's. A name is random if only one run uses it.
/// Names with more words in common are paired first, and ties go by the order of first use.
fn pair_names<'a>(
    failed: &'a Observed,
    passing: &[&'a Observed],
    names: impl Fn(&'a Observed) -> Vec<&'a str>,
) -> Vec<SortedMap<&'a str, &'a str>> {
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
            if !pairs.contains_key(source) && taken.insert(target) {
                pairs.insert(source, target);
            }
        }
        pairs
    };
    passing.iter().map(pair).collect()
}
