//! `highwater mirror verify`: compares the records as a client of both clusters. The controller compares all the rest.

mod batches;
mod keys;

use super::findings::{self, Found};
use super::reading::{self, Logs, place};
use super::source::SourceArgs;
use super::{ScopeArgs, controller};
use batches::{Counts, Mismatch, Pair};
use clap::Args;
use futures_util::{StreamExt, stream};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{self, count, note, progress};
use highwater_command_support::waiting::Rarely;
use highwater_core::client::producer::Lane;
use highwater_core::ids::Offset;
use highwater_core::metadata::{MirrorPhase, is_lower_limit};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_mirror::catalog::{SourceCatalog, SourceTopic};
use highwater_mirror::copy::check_cluster;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding, merge_findings};
use highwater_mirror::message::MirrorScope;
use highwater_mirror::offsets::SourceGroup;
use highwater_mirror::plan::format_name_list;
use highwater_mirror::selection::MirrorSelection;
use highwater_mirror::status::{CopyState, MirrorStatus, TopicStatus};
use highwater_mirror_link::source::SourceClient;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::mirrors::promoted_end;
use indicatif::ProgressBar;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PARTITIONS_AT_ONCE: usize = 8;
/// For how long a difference is waited out that passes by itself.
const PATIENCE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(500);

/// Flags of `highwater mirror verify`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror verify old
  highwater mirror verify old orders --source-config kafka.properties

It reads all records of both clusters, up to the end of the copy. Records that are still being copied are counted,
and are no difference. The exit code is 1 if something differs, or could not be compared.")]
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
    /// The groups that work here.
    moved_groups: Vec<String>,
    #[serde(flatten)]
    found: Found,
}

#[derive(Serialize)]
struct TopicCounts {
    name: String,
    is_equal: bool,
    result: TopicResult,
    #[serde(flatten)]
    counts: Counts,
    /// The source's offsets behind the end of the copy.
    not_copied: i64,
}

impl TopicCounts {
    fn worsen(&mut self, result: TopicResult) {
        self.result = self.result.max(result);
        self.is_equal = self.result == TopicResult::Equal;
    }
}

/// The later ones weigh more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum TopicResult {
    Equal,
    /// The copy lacks old records of the source, by a retention that is intended.
    StartsLater,
    NotCompared,
    Differs,
}

/// The two clusters.
struct Both {
    ours: SourceClient,
    theirs: SourceClient,
}

/// Compares both clusters.
pub(super) fn run(args: &VerifyArgs, output: Output) -> Result<(), CliError> {
    let access = args.source.load()?;
    let scope = &args.scope.scope();
    let verified = args.connect.run(|client| async move {
        let known = controller::status(&client, "verify", scope).await?.mirror;
        let both = Both {
            ours: reading::own_reader(&args.connect, &client)?,
            theirs: access.reader(&access.bootstrap(&known.bootstrap)?)?,
        };
        let source_id = both.theirs.metadata(Some(&[]), false).await.map_err(unreadable)?.cluster_id;
        check_cluster(&known.cluster_id, &source_id.unwrap_or_default()).map_err(CliError::new)?;
        let (status, catalog, findings) = settled_comparison(&client, &both, scope).await?;
        let mut verified = Verified::of(&status, &findings);
        if status.mirror.schemas_url.is_some() {
            verified.found.notes.push(findings::UNLISTED_SUBJECTS.to_owned());
        }
        let pairs = verified.pair_up(&both, &status, &catalog).await?;
        verified.compare(&both, &status, &pairs).await;
        Ok(verified)
    })?;
    output.print(&verified, human)?;
    match (verified.found.differences.len(), verified.found.not_compared.len()) {
        (0, 0) => Ok(()),
        (0, _) => Err(CliError::new("not everything could be compared")),
        (found, _) => {
            Err(CliError::new(format!("{} found", count(found as u64, "difference", "differences"))))
        }
    }
}

fn unreadable(why: SourceError) -> CliError {
    let hint =
        "the nodes do not hand out a mirror's credentials: --source-config FILE gives them to this command";
    CliError::new(format!("the source cannot be read: {why}\n  {hint}"))
}

/// Has the controller compare, until nothing is left that passes by itself. Returns the source's topics as this user sees them, too.
async fn settled_comparison(
    client: &Client,
    both: &Both,
    scope: &MirrorScope,
) -> Result<(MirrorStatus, SourceCatalog, Vec<MirrorFinding>), CliError> {
    let (begun, mut rarely) = (Instant::now(), Rarely::new());
    let mut unseen_before = Vec::new();
    loop {
        let status = controller::compared(client, "verify", scope).await?;
        let mut selection =
            MirrorSelection::compile(&status.mirror, &status.details.options).map_err(CliError::new)?;
        selection.copy_acls_and_quotas = false;
        let copies = SortedSet::from_iter(status.topics.iter().map(|topic| topic.name.clone()));
        let catalog = both.theirs.catalog(&selection, &copies).await.map_err(unreadable)?;
        let mut findings = findings::within(&status.findings(), &scope.topics);

        // What was created a moment ago is known to the controller the next time.
        let groups = both.theirs.groups(&selection, &[], false).await.map_err(unreadable)?.groups;
        let unseen = unseen(&status, &findings, scope, &catalog, &groups);
        let is_settled = (unseen.is_empty() || unseen == unseen_before)
            && findings.iter().all(|finding| finding.verdict != FindingVerdict::Pending);
        if is_settled || begun.elapsed() >= PATIENCE {
            findings.extend(unseen);
            return Ok((status, catalog, findings));
        }
        if let Some(pending) =
            findings.iter().find(|it| it.verdict == FindingVerdict::Pending && rarely.is_due(begun.elapsed()))
        {
            note(format!("waiting up to {} s: {pending}", PATIENCE.as_secs()));
        }
        unseen_before = unseen;
        sleep(PAUSE).await;
    }
}

/// The topics and groups that this user sees at the source, and of which the controller says nothing. Its user may see less.
fn unseen(
    status: &MirrorStatus,
    findings: &[MirrorFinding],
    scope: &MirrorScope,
    catalog: &SourceCatalog,
    groups: &[SourceGroup],
) -> Vec<MirrorFinding> {
    // The status adds a finding to the controller's if its comparison has failed as a whole.
    if status.details.findings.as_ref() != Some(&status.findings()) {
        return Vec::new();
    }
    let copies = status.topics.iter().map(|topic| &topic.name);
    let named = SortedSet::from_iter(findings.iter().flat_map(|finding| &finding.topics).chain(copies));
    let topics =
        catalog.topics.iter().filter(|topic| scope.topics.is_empty() && !named.contains(&topic.name));
    let text = "not copied. The mirror's user may lack the describe permission on it at the source.";
    let mut unseen = merge_findings(
        topics.map(|topic| MirrorFinding::for_topic(FindingVerdict::Differs, &topic.name, text)),
    );
    // Then the controller may not have read all groups, and says so.
    if findings.iter().any(|finding| finding.verdict == FindingVerdict::Unknown && finding.topics.is_empty())
    {
        return unseen;
    }

    let followed = status
        .topics
        .iter()
        .filter(|topic| !matches!(topic.phase, MirrorPhase::FailingOver | MirrorPhase::FailedOver(_)));
    let followed = SortedSet::from_iter(followed.map(|topic| &topic.name));
    let known = SortedSet::from_iter(status.copied_groups.iter().chain(&status.moved_groups));
    let is_unseen = |group: &&SourceGroup| {
        !known.contains(&group.id) && group.offsets.iter().any(|it| followed.contains(&it.topic))
    };
    let ids = Vec::from_iter(groups.iter().filter(is_unseen).map(|group| &group.id));
    if !ids.is_empty() {
        let sentence = format!(
            "The mirror does not see these groups: {}. Give its user the describe permission on them, or use --exclude-groups.",
            format_name_list(&ids)
        );
        unseen.push(MirrorFinding::new(FindingVerdict::Differs, sentence));
    }
    unseen
}

impl Verified {
    fn topic(&mut self, name: &str) -> &mut TopicCounts {
        let place = self.topics.binary_search_by_key(&name, |topic| topic.name.as_str());
        &mut self.topics[place.expect("a status has its topics by name, and all are listed first")]
    }

    fn of(status: &MirrorStatus, findings: &[MirrorFinding]) -> Self {
        let counts = |topic: &TopicStatus| {
            let verdicts = findings.iter().filter(|it| it.topics.contains(&topic.name)).map(|it| it.verdict);
            let result = match verdicts.max() {
                Some(FindingVerdict::Differs | FindingVerdict::Pending) => TopicResult::Differs,
                Some(FindingVerdict::Unknown) => TopicResult::NotCompared,
                _ => TopicResult::Equal,
            };
            let is_equal = result == TopicResult::Equal;
            TopicCounts {
                name: topic.name.clone(),
                is_equal,
                result,
                counts: Counts::default(),
                not_copied: 0,
            }
        };
        Self {
            mirror: status.name.clone(),
            topics: status.topics.iter().map(counts).collect(),
            groups: status.copied_groups.clone(),
            moved_groups: status.moved_groups.clone(),
            found: Found::of(findings),
        }
    }

    /// Notes what is wrong with a topic, or with the partition of it that `place` names.
    fn note(&mut self, name: &str, place: &str, mismatch: Mismatch) {
        let (result, sentences, why) = match mismatch {
            Mismatch::Differs(why) => (TopicResult::Differs, &mut self.found.differences, why),
            Mismatch::NotCompared(why) => (TopicResult::NotCompared, &mut self.found.not_compared, why),
        };
        sentences.push(format!("{place}: {why}"));
        self.topic(name).worsen(result);
    }

    /// The source does not show a topic. People delete those of an earlier wave there, and then exclude them.
    fn note_unlisted(&mut self, topic: &TopicStatus, selection: &MirrorSelection) {
        let name = &topic.name;
        let mut why = "the source has no such topic, or this user may not read it".to_owned();
        if topic.phase.is_writable() && selection.is_topic_excluded(name) {
            self.found.excluded.push(format!("{name}: {why}"));
            self.topic(name).worsen(TopicResult::NotCompared);
            return;
        }
        if topic.phase.is_writable() {
            why +=
                &format!("; `highwater mirror create {} --exclude-topics {name}` leaves it out", self.mirror);
        }
        self.note(name, name, Mismatch::NotCompared(why));
    }

    fn note_later_start(&mut self, pair: &Pair, source_start: Offset) {
        self.found.notes.push(deleted_here(pair, source_start));
        // A compacted topic is judged by the last values of its keys.
        if !pair.is_compacted {
            self.topic(&pair.lane.topic).worsen(TopicResult::StartsLater);
        }
    }

    /// Finds the offsets that both clusters should have alike.
    async fn pair_up(
        &mut self,
        both: &Both,
        status: &MirrorStatus,
        catalog: &SourceCatalog,
    ) -> Result<Vec<Pair>, CliError> {
        let selection =
            MirrorSelection::compile(&status.mirror, &status.details.options).map_err(CliError::new)?;
        let mut shared = Vec::new();
        for topic in &status.topics {
            let name = &topic.name;
            let Some(source) = catalog.topic(name) else {
                self.note_unlisted(topic, &selection);
                continue;
            };
            let ours = topic.partitions.len();
            let theirs = usize::try_from(source.partitions).unwrap_or_default();
            if ours != theirs && !topic.phase.is_writable() {
                self.note(
                    name,
                    name,
                    Mismatch::Differs(format!("it has {theirs} partitions at the source, and {ours} here")),
                );
            }
            shared.extend(reading::partitions(name, ours.min(theirs)).map(|lane| (lane, topic, source)));
        }
        let lanes = Vec::from_iter(shared.iter().map(|(lane, ..)| lane.clone()));
        // The copy follows the source. In this order it is never seen ahead of it, at either end of a log.
        let ours = reading::logs(&both.ours, &lanes).await;
        let ours = ours.map_err(|why| CliError::new(format!("this cluster cannot be read: {why}")))?;
        let theirs = reading::logs(&both.theirs, &lanes).await;
        let theirs = theirs.map_err(|why| CliError::new(format!("the source cannot be read: {why}")))?;

        let shortened = shortened_topics(both, status, &selection, catalog).await?;
        let mut pairs = Vec::new();
        for (lane, topic, source) in shared {
            match pair(status, topic, source, &lane, [&ours, &theirs]) {
                Ok(pair) => {
                    let start = theirs.get(&lane).map_or(pair.from, |log| log.start);
                    if start < pair.from {
                        let is_shortened = shortened.contains(&topic.name);
                        let checked = if is_shortened {
                            Ok(())
                        } else {
                            check_start(both, status, source, &pair).await
                        };
                        match checked {
                            Ok(()) => self.note_later_start(&pair, start),
                            Err(why) => self.note(&topic.name, &place(&lane), why),
                        }
                    }
                    pairs.push(pair);
                }
                Err(why) => self.note(&topic.name, &place(&lane), why),
            }
        }
        Ok(pairs)
    }

    async fn compare(&mut self, both: &Both, status: &MirrorStatus, pairs: &[Pair]) {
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
            let not_copied = pair.source_end.0.saturating_sub(outcome.end.max(pair.from).0).max(0);
            topic.not_copied += not_copied;
            // The controller names the late records of a topic that takes writes, unless it does not know where the copy ended.
            let is_named = pair.takes_writes && !pair.ends_at_promotion;
            let standstill = standstill(status, &pair.lane).filter(|_| not_copied > 0 && !is_named);
            let left = standstill
                .map(|why| Mismatch::Differs(format!("{not_copied} offsets are not copied, and {why}")));
            // A tiered copy may have served all its records from the object store.
            if outcome.mismatch.is_some()
                && let Some(CopyState::Waiting(failure)) = copy_state(status, &pair.lane)
                && failure.loss().is_some()
            {
                self.note(&pair.lane.topic, &place(&pair.lane), Mismatch::Differs(failure.reason.clone()));
            }
            if let Some(mismatch) = outcome.mismatch.or(left) {
                self.note(&pair.lane.topic, &place(&pair.lane), mismatch);
            }
        }
        // The controller also counts the partitions that the source has added since the promotion.
        for topic in &status.topics {
            let counts = self.topic(&topic.name);
            counts.not_copied = counts.not_copied.max(topic.source_growth);
        }
    }
}

fn copy_state<'a>(status: &'a MirrorStatus, lane: &Lane) -> Option<&'a CopyState> {
    let topic = status.topics.iter().find(|topic| *topic.name == *lane.topic)?;
    let partition = topic.partitions.iter().find(|it| it.index == lane.partition)?;
    partition.report.as_ref().map(|report| &report.state)
}

/// Why a partition will not get the rest of the source's records by itself.
fn standstill(status: &MirrorStatus, lane: &Lane) -> Option<String> {
    let topic = status.topics.iter().find(|topic| *topic.name == *lane.topic)?;
    match copy_state(status, lane) {
        _ if topic.phase.is_writable() => Some("the topic takes writes here".to_owned()),
        Some(CopyState::Stopped(stop)) => Some(format!("the copy has stopped: {stop}")),
        _ if topic.is_paused => Some("the copy is paused; `highwater mirror resume` goes on".to_owned()),
        Some(CopyState::Waiting(trouble)) => Some(format!("the copy waits: {}", trouble.reason)),
        _ => None,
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
) -> Result<Pair, Mismatch> {
    let silent = |whose: &str| Mismatch::NotCompared(format!("no leader {whose} answers"));
    let ours = ours.get(lane).ok_or_else(|| silent("here"))?;
    let theirs = theirs.get(lane).ok_or_else(|| silent("at the source"))?;
    let is_compacted = source.is_compacted();
    let has_own_retention = topic.phase.is_writable() || status.mirror.has_local_retention;
    if ours.start > theirs.start && !has_own_retention && !is_compacted {
        return Err(Mismatch::Differs(format!(
            "the copy starts at offset {}, and the source at {}",
            ours.start, theirs.start
        )));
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
        takes_writes: topic.phase.is_writable(),
    })
}

fn deleted_here(pair: &Pair, first: Offset) -> String {
    let place = place(&pair.lane);
    let last = pair.from.0 - 1;
    format!("{place}: the offsets {first} to {last} were deleted here, and the source still has them")
}

/// The copies whose excluded retention is shorter than the source's. The controller objects unless it is set for the topic itself.
async fn shortened_topics(
    both: &Both,
    status: &MirrorStatus,
    selection: &MirrorSelection,
    theirs: &SourceCatalog,
) -> Result<SortedSet<String>, CliError> {
    let excluded = status.details.options.excluded_settings.iter();
    let limits = Vec::from_iter(excluded.filter(|name| name.starts_with("retention.")));
    if limits.is_empty() {
        return Ok(SortedSet::new());
    }
    let mut selection = selection.clone();
    selection.copy_acls_and_quotas = false;
    let copies = SortedSet::from_iter(status.topics.iter().map(|topic| topic.name.clone()));
    let ours = both.ours.catalog(&selection, &copies).await;
    let ours = ours.map_err(|why| CliError::new(format!("this cluster cannot be read: {why}")))?;
    let is_shorter = |copy: &SourceTopic, limit: &str| {
        let at_source = theirs.topic(&copy.name).and_then(|topic| topic.setting(limit));
        copy.setting(limit).zip(at_source).is_some_and(|(here, there)| is_lower_limit(here, there))
    };
    let shortened = ours.topics.iter().filter(|copy| limits.iter().any(|limit| is_shorter(copy, limit)));
    Ok(shortened.map(|copy| copy.name.clone()).collect())
}

/// A copy with its own retention may start later than the source, but only by records that are due for deletion there.
async fn check_start(
    both: &Both,
    status: &MirrorStatus,
    source: &SourceTopic,
    pair: &Pair,
) -> Result<(), Mismatch> {
    let limit =
        |name| source.setting(name).and_then(|value| value.parse::<i64>().ok()).filter(|limit| *limit >= 0);
    if pair.takes_writes || pair.is_compacted || limit("retention.bytes").is_some() {
        return Ok(());
    }
    let kept_since =
        limit("retention.ms").map_or(0, |retention_ms| status.now.0.saturating_sub(retention_ms).max(0));
    let first_kept = reading::first_since(&both.theirs, &pair.lane, Timestamp(kept_since)).await;
    match first_kept.map_err(|why| Mismatch::NotCompared(why.to_string()))? {
        Some(first) if first < pair.from => Err(Mismatch::Differs(format!(
            "the offsets {first} to {} were deleted here, and the source keeps them. To copy them again, end any exclusion \
             of its retention, and run `highwater topic delete`. To do without them, give --exclude-settings retention.ms, \
             and set a shorter one for the topic",
            pair.from.0 - 1
        ))),
        _ => Ok(()),
    }
}

fn human(verified: &Verified) -> String {
    let mut table = output::table(["TOPIC", "RESULT", "BATCHES", "RECORDS", "COMPACTED AWAY", "NOT COPIED"]);
    for topic in &verified.topics {
        let Counts { batches, records, compacted_away } = topic.counts;
        let result = match topic.result {
            TopicResult::Equal => "equal",
            TopicResult::StartsLater => "starts later",
            TopicResult::NotCompared => "not compared",
            TopicResult::Differs => "differs",
        };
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
        let moved = format_name_list(&verified.moved_groups);
        text += &format!("groups that work here: {moved}\n");
    }
    text += &verified.found.human();
    if verified.found.differences.is_empty() && verified.found.not_compared.is_empty() {
        let starts_later = verified.topics.iter().any(|topic| topic.result == TopicResult::StartsLater);
        text += &match verified.topics.iter().map(|topic| topic.not_copied.unsigned_abs()).sum() {
            0 if starts_later => "no difference in the records that both clusters have\n".to_owned(),
            0 => "no difference\n".to_owned(),
            behind => {
                format!("no difference so far; the copy is {} behind\n", count(behind, "offset", "offsets"))
            }
        };
    }
    text
}
