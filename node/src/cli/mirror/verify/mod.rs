//! `highwater mirror verify`: compares a mirror with its source, as a client of both.

mod batches;
mod groups;

use super::reading::{self, Logs, place};
use super::source::{SourceArgs, default_mirror};
use super::{ScopeArgs, controller};
use batches::{Counts, Pair};
use clap::Args;
use futures_util::{StreamExt, stream};
use highwater_cli_common::Output;
use highwater_cli_common::connect::ConnectArgs;
use highwater_cli_common::output::{self, count, note, progress};
use highwater_cli_common::waiting::Rarely;
use highwater_core::client::producer::Lane;
use highwater_core::ids::Offset;
use highwater_core::metadata::MirrorPhase;
use highwater_core::sorted::SortedMap;
use highwater_mirror::catalog::{Selection, SourceTopic};
use highwater_mirror::copy::check_cluster;
use highwater_mirror::status::{MirrorStatus, TopicStatus};
use highwater_mirror_link::source::Source;
use highwater_report::CliError;
use highwater_report::mirrors::promoted_end;
use indicatif::ProgressBar;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PARTITIONS_AT_ONCE: usize = 8;
/// How many differences people are shown. JSON has all.
const SHOWN_MAX: usize = 20;

/// Flags of `highwater mirror verify`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror verify old
  highwater mirror verify old orders --source-config kafka.properties

It reads all records of both clusters, up to the end of the copy. Records that are not copied yet are counted,
and are no difference. The exit code is 1 if there is a difference.")]
pub(in crate::cli) struct VerifyArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Verified {
    mirror: String,
    topics: Vec<TopicCounts>,
    /// The groups whose offsets were compared.
    groups: Vec<String>,
    /// The groups that work here, and were left out.
    moved_groups: Vec<String>,
    /// What differs, or could not be compared.
    differences: Vec<String>,
}

#[derive(Serialize)]
struct TopicCounts {
    name: String,
    is_equal: bool,
    #[serde(flatten)]
    counts: Counts,
    /// The source's offsets behind the end of the copy.
    not_copied: i64,
}

/// The two clusters.
struct Both {
    ours: Source,
    theirs: Source,
}

/// Compares records and the offsets of groups.
pub(super) fn run(args: &VerifyArgs, output: Output) -> Result<(), CliError> {
    let access = args.source.load()?;
    let scope = &args.scope.scope();
    let verified = args.connect.run(|client| async move {
        let status = controller::status(&client, "verify", scope).await?;
        let ours = Vec::from_iter(client.bootstrap().iter().map(ToString::to_string)).join(",");
        let both = Both {
            ours: reading::reader(args.connect.dial()?, &ours)?,
            theirs: reading::reader(access.dial(), &access.bootstrap(&status.mirror.bootstrap)?)?,
        };
        let everything = Selection::of(&default_mirror()).map_err(CliError::new)?;
        let catalog = both.theirs.catalog(&everything, false).await.map_err(|why| {
            let hint =
                "the nodes do not hand out a mirror's login: --source-config FILE gives it to this command";
            CliError::new(format!("the source cannot be read: {why}\n  {hint}"))
        })?;
        check_cluster(&status.mirror.cluster_id, &catalog.cluster_id).map_err(CliError::new)?;

        let mut verified = Verified {
            mirror: status.name.clone(),
            topics: Vec::new(),
            groups: Vec::new(),
            moved_groups: Vec::new(),
            differences: Vec::new(),
        };
        let pairs = verified.pair_up(&both, &status, &catalog.topics).await?;
        verified.compare(&both, &pairs).await;
        groups::compare(&client, &both, scope, &pairs, &mut verified).await?;
        Ok(verified)
    })?;
    output.print(&verified, human)?;
    match verified.differences.len() {
        0 => Ok(()),
        found => Err(CliError::new(format!("{} found", count(found as u64, "difference", "differences")))),
    }
}

impl Verified {
    fn topic(&mut self, name: &str) -> &mut TopicCounts {
        let place = self.topics.binary_search_by_key(&name, |topic| topic.name.as_str());
        &mut self.topics[place.expect("a status has its topics by name, and all are listed first")]
    }

    fn differs(&mut self, topic: &str, sentence: String) {
        self.topic(topic).is_equal = false;
        self.differences.push(sentence);
    }

    /// Finds the offsets that both clusters should have alike.
    async fn pair_up(
        &mut self,
        both: &Both,
        status: &MirrorStatus,
        at_source: &[SourceTopic],
    ) -> Result<Vec<Pair>, CliError> {
        let at_source = SortedMap::from_iter(at_source.iter().map(|topic| (&topic.name, topic)));
        let mut shared = Vec::new();
        for topic in &status.topics {
            let name = &topic.name;
            self.topics.push(TopicCounts {
                name: name.clone(),
                is_equal: true,
                counts: Counts::default(),
                not_copied: 0,
            });
            let Some(&source) = at_source.get(name) else {
                self.differs(
                    name,
                    format!("{name}: the source has no such topic, or this user may not read it"),
                );
                continue;
            };
            let ours = topic.partitions.len();
            let theirs = usize::try_from(source.partitions).unwrap_or_default();
            if ours != theirs && !topic.phase.is_own() {
                self.differs(name, format!("{name} has {theirs} partitions at the source, and {ours} here"));
            }
            shared.extend(reading::partitions(name, ours.min(theirs)).map(|lane| (lane, topic, source)));
        }
        let lanes = Vec::from_iter(shared.iter().map(|(lane, ..)| lane.clone()));
        // The copy follows the source. In this order it is never seen ahead of it, at either end of a log.
        let ours = reading::logs(&both.ours, &lanes).await;
        let ours = ours.map_err(|why| CliError::new(format!("this cluster cannot be read: {why}")))?;
        let theirs = reading::logs(&both.theirs, &lanes).await;
        let theirs = theirs.map_err(|why| CliError::new(format!("the source cannot be read: {why}")))?;

        let mut pairs = Vec::new();
        for (lane, topic, source) in shared {
            match pair(status, topic, source, &lane, [&ours, &theirs]) {
                Ok(pair) => pairs.push(pair),
                Err(why) => self.differs(&topic.name, format!("{}: {why}", place(&lane))),
            }
        }
        Ok(pairs)
    }

    async fn compare(&mut self, both: &Both, pairs: &[Pair]) {
        let all = pairs.iter().map(Pair::offsets).fold(0, u64::saturating_add);
        let bar = &progress(Some(all), "{wide_bar} {human_pos} of {human_len} records, {eta} left");
        let comparing =
            stream::iter(pairs).map(|pair| async move { (pair, batches::compare(both, pair, bar).await) });
        let comparing = comparing.buffer_unordered(PARTITIONS_AT_ONCE).collect::<Vec<_>>();
        let mut outcomes = tokio::select! {
            biased;
            outcomes = comparing => outcomes,
            () = tell_progress(bar, all) => unreachable!("it goes on for ever"),
        };
        bar.finish_and_clear();
        outcomes.sort_by_key(|(pair, _)| pair.lane.clone());
        for (pair, outcome) in outcomes {
            let topic = self.topic(&pair.lane.topic);
            topic.counts.add(outcome.counts);
            topic.not_copied += pair.source_end.0.saturating_sub(outcome.end.max(pair.from).0).max(0);
            if let Some(why) = outcome.difference {
                self.differs(&pair.lane.topic, format!("{}: {why}", place(&pair.lane)));
            }
        }
    }
}

/// Does in sentences what the bar does on a terminal.
async fn tell_progress(bar: &ProgressBar, all: u64) {
    let begun = Instant::now();
    let mut rarely = Rarely::new();
    loop {
        sleep(Duration::from_millis(500)).await;
        if bar.is_hidden() && rarely.is_due(begun.elapsed()) {
            note(format!("{} of {all} records are compared", bar.position()));
        }
    }
}

fn pair(
    status: &MirrorStatus,
    topic: &TopicStatus,
    source: &SourceTopic,
    lane: &Lane,
    [ours, theirs]: [&Logs; 2],
) -> Result<Pair, String> {
    let ours = ours.get(lane).ok_or("it cannot be compared: no leader here answers")?;
    let theirs = theirs.get(lane).ok_or("it cannot be compared: no leader at the source answers")?;
    let is_compacted = reading::is_compacted(source);
    let has_own_retention = topic.phase.is_own() || status.mirror.keeps_longer;
    if ours.start > theirs.start && !has_own_retention && !is_compacted {
        return Err(format!("the copy starts at offset {}, and the source at {}", ours.start, theirs.start));
    }
    let place = usize::try_from(lane.partition.0).unwrap_or_default();
    let recorded = promoted_end(&topic.phase, place).map(Offset);
    let to = match recorded {
        Some(end) => end,
        // A partition that was added after the promotion has no copied records.
        None if matches!(topic.phase, MirrorPhase::Promoted(_)) => Offset::ZERO,
        None => ours.end,
    };
    Ok(Pair {
        lane: lane.clone(),
        from: ours.start.max(theirs.start),
        to,
        our_end: ours.end,
        source_end: theirs.end,
        is_compacted,
        ends_at_promotion: recorded.is_none(),
        has_group_offsets: !matches!(topic.phase, MirrorPhase::FailedOver(_) | MirrorPhase::FailingOver),
    })
}

fn human(verified: &Verified) -> String {
    let mut table = output::table(["TOPIC", "RESULT", "BATCHES", "RECORDS", "COMPACTED AWAY", "NOT COPIED"]);
    for topic in &verified.topics {
        let Counts { batches, records, compacted_away } = topic.counts;
        let result = if topic.is_equal { "equal" } else { "differs" };
        table.add_row([
            topic.name.clone(),
            result.to_owned(),
            batches.to_string(),
            records.to_string(),
            compacted_away.to_string(),
            topic.not_copied.to_string(),
        ]);
    }
    output::align_right(&mut table, &[2, 3, 4, 5]);
    let groups = count(verified.groups.len() as u64, "group", "groups");
    let mut text = format!("{}\nthe offsets of {groups} were compared\n", output::text(&table));
    if !verified.moved_groups.is_empty() {
        let moved = highwater_mirror::plan::listed(&verified.moved_groups);
        text += &format!("groups that have moved here were left out: {moved}\n");
    }
    let (shown, more) = verified.differences.split_at(verified.differences.len().min(SHOWN_MAX));
    text +=
        &if shown.is_empty() { "no difference\n".to_owned() } else { format!("\n{}", super::lines(shown)) };
    if !more.is_empty() {
        text += &format!("and {} more, which --json shows\n", more.len());
    }
    text
}
