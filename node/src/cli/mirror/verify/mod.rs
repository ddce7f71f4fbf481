//! `highwater mirror verify`: compares the records as a client of both clusters. The controller compares all the rest.

mod batches;
mod keys;

use super::findings::{self, FindingsReport};
use super::reading::{self, Logs, partition_label};
use super::source::SourceArgs;
use super::{ScopeArgs, controller};
use batches::{Counts, Mismatch, PartitionPair};
use clap::Args;
use futures_util::{StreamExt, stream};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{self, count, note, progress};
use highwater_command_support::waiting::ReportBackoff;
use highwater_core::client::producer::Lane;
use highwater_core::ids::Offset;
use highwater_core::metadata::MirrorPhase;
use highwater_core::sorted::SortedSet;
use highwater_mirror::catalog::{SourceCatalog, SourceTopic};
use highwater_mirror::copy::check_cluster;
use highwater_mirror::decision::Decision;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{
    FindingVerdict, MirrorFinding, drop_past_decisions, escalate_for_standby, merge_findings,
};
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
/// How long to wait for transient differences to disappear.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(500);

/// Flags of `highwater mirror verify`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater mirror verify old
  highwater mirror verify old orders --source-config kafka.properties

The command reads all records from both clusters, up to the last record that has been copied. Newer records at the \
source are counted, but not reported as differences. The exit code is 1 if something differs or could not be \
compared.")]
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
    /// The groups that have moved to the target.
    moved_groups: Vec<String>,
    #[serde(flatten)]
    found: FindingsReport,
    /// The number of notes that `promote` would refuse without a decision.
    #[serde(skip)]
    open_decisions: usize,
    /// Whether the clusters give different access, even if no promotion is left to ask about it.
    #[serde(skip)]
    has_access_difference: bool,
}

#[derive(Serialize)]
struct TopicCounts {
    name: String,
    is_equal: bool,
    result: TopicResult,
    #[serde(flatten)]
    counts: Counts,
    /// The number of source offsets beyond the end of the copy.
    not_copied: i64,
}

impl TopicCounts {
    fn worsen(&mut self, result: TopicResult) {
        self.result = self.result.max(result);
        self.is_equal = self.result == TopicResult::Equal;
    }
}

/// A topic's result, in order of increasing severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum TopicResult {
    Equal,
    /// The copy lacks old source records because of an intentional retention setting.
    StartsLater,
    NotCompared,
    Differs,
}

/// The two clusters.
struct Clusters {
    local: SourceClient,
    remote: SourceClient,
}

/// Compares both clusters.
pub(super) fn run(args: &VerifyArgs, output: Output) -> Result<(), CliError> {
    let access = args.source.load()?;
    let scope = &args.scope.scope();
    let verified = args.connect.run(|client| async move {
        let known = controller::status(&client, "verify", scope).await?.mirror;
        let clusters = Clusters {
            local: reading::own_reader(&args.connect, &client)?,
            remote: access.reader(&access.bootstrap(&known.bootstrap)?)?,
        };
        let source_id = clusters.remote.metadata(Some(&[]), false).await.map_err(unreadable)?.cluster_id;
        check_cluster(&known.cluster_id, &source_id.unwrap_or_default()).map_err(CliError::new)?;
        let (status, catalog, mut findings) = settled_comparison(&client, &clusters, scope).await?;
        escalate_for_standby(&mut findings, &status.copies());
        for finding in findings.iter_mut().filter(|it| it.is_expired_early()) {
            finding.verdict = FindingVerdict::Differs;
        }
        if status.topics.is_empty() && findings.iter().any(MirrorFinding::is_in_other_mirror) {
            let sentence = "No topic was compared, because other mirrors have all selected topics. Verify those mirrors.";
            findings.push(MirrorFinding::new(FindingVerdict::Unknown, sentence));
        }
        findings.extend(findings::within(&findings::already_writable_notes(&status), &scope.topics));
        let mut verified = Verified::of(&status, &findings);
        verified.has_access_difference =
            findings::within(&status.findings(), &scope.topics).iter().any(|it| it.decision() == Some(Decision::Acls));
        if status.mirror.schemas_url.is_some() {
            verified.found.notes.push(findings::UNLISTED_SUBJECTS.to_owned());
        }
        let pairs = verified.pair_up(&clusters, &status, &catalog).await?;
        verified.compare(&clusters, &status, &pairs).await;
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

fn unreadable(reason: SourceError) -> CliError {
    let hint =
        "the nodes do not hand out a mirror's credentials: --source-config FILE gives them to this command";
    CliError::new(format!("the source cannot be read: {reason}\n  {hint}"))
}

fn unreadable_target(reason: impl std::fmt::Display) -> CliError {
    CliError::new(format!(
        "this cluster cannot be read: {reason}\n  with ACLs, your user needs the read permission on the mirror's topics here"
    ))
}

/// Repeats the controller's comparison until no transient difference remains or `SETTLE_TIMEOUT` expires. Also returns
/// the source's topics as this user sees them.
async fn settled_comparison(
    client: &Client,
    clusters: &Clusters,
    scope: &MirrorScope,
) -> Result<(MirrorStatus, SourceCatalog, Vec<MirrorFinding>), CliError> {
    let (started, mut rarely) = (Instant::now(), ReportBackoff::new());
    let mut unseen_before = Vec::new();
    loop {
        let status = controller::compared(client, "verify", scope).await?;
        let mut selection =
            MirrorSelection::compile(&status.mirror, &status.details.options).map_err(CliError::new)?;
        selection.copy_acls_and_quotas = false;
        let copies = SortedSet::from_iter(status.topics.iter().map(|topic| topic.name.clone()));
        let catalog = clusters.remote.catalog(&selection, &copies).await.map_err(unreadable)?;
        let mut findings = findings::within(&status.findings(), &scope.topics);

        // The controller discovers newly created topics and groups in its next comparison.
        let groups = clusters.remote.groups(&selection, &[], false).await.map_err(unreadable)?.groups;
        let unseen = unseen(&status, &findings, scope, &catalog, &groups);
        let is_settled = (unseen.is_empty() || unseen == unseen_before)
            && findings.iter().all(|finding| finding.verdict != FindingVerdict::Pending);
        if is_settled || started.elapsed() >= SETTLE_TIMEOUT {
            findings.extend(unseen);
            let topics = status.topics.iter().map(|it| (&it.name, it.phase.is_writable()));
            drop_past_decisions(&mut findings, topics);
            return Ok((status, catalog, findings));
        }
        if let Some(pending) = findings
            .iter()
            .find(|it| it.verdict == FindingVerdict::Pending && rarely.is_due(started.elapsed()))
        {
            note(format!("waiting up to {} s: {pending}", SETTLE_TIMEOUT.as_secs()));
        }
        unseen_before = unseen;
        sleep(PAUSE).await;
    }
}

/// Reports the source topics and groups that this user sees but the controller does not mention. The mirror's user may
/// have fewer permissions.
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
    // With such a finding, the controller already reports that it may not have read all groups.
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
        let index = self.topics.binary_search_by_key(&name, |topic| topic.name.as_str());
        &mut self.topics[index.expect("a status has its topics by name, and all are listed first")]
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
        let copies = status.copies();
        let is_open_decision = |finding: &&MirrorFinding| {
            !copies.is_empty()
                && finding.decision().is_some()
                && finding.restricted_to(|it| copies.contains(it)).is_some()
        };
        Self {
            mirror: status.name.clone(),
            topics: status.topics.iter().map(counts).collect(),
            groups: status.copied_groups.clone(),
            moved_groups: status.moved_groups.clone(),
            open_decisions: findings.iter().filter(is_open_decision).count(),
            has_access_difference: false,
            found: FindingsReport::of(findings),
        }
    }

    /// Records a mismatch in a topic. `location` names the topic or partition in the message.
    fn note(&mut self, name: &str, location: &str, mismatch: Mismatch) {
        let (result, sentences, reason) = match mismatch {
            Mismatch::Differs(reason) => (TopicResult::Differs, &mut self.found.differences, reason),
            Mismatch::NotCompared(reason) => (TopicResult::NotCompared, &mut self.found.not_compared, reason),
        };
        sentences.push(format!("{location}: {reason}"));
        self.topic(name).worsen(result);
    }

    /// Records that the source does not list a topic. Operators often delete already migrated topics there, then
    /// exclude them.
    fn note_unlisted(&mut self, topic: &TopicStatus, selection: &MirrorSelection) {
        let name = &topic.name;
        let mut reason = "the source has no such topic, or this user may not read it".to_owned();
        if topic.phase.is_writable() && selection.is_topic_excluded(name) {
            self.found.excluded.push(format!("{name}: {reason}"));
            self.topic(name).worsen(TopicResult::NotCompared);
            return;
        }
        if topic.phase.is_writable() {
            reason +=
                &format!("; `highwater mirror create {} --exclude-topics {name}` leaves it out", self.mirror);
        }
        self.note(name, name, Mismatch::NotCompared(reason));
    }

    fn note_later_start(&mut self, pair: &PartitionPair, source_start: Offset) {
        self.found.notes.push(deleted_here(pair, source_start));
        // A compacted topic is judged by the last values of its keys.
        if !pair.is_compacted {
            self.topic(&pair.topic_partition.topic).worsen(TopicResult::StartsLater);
        }
    }

    /// Finds the offset ranges in which both clusters should match.
    async fn pair_up(
        &mut self,
        clusters: &Clusters,
        status: &MirrorStatus,
        catalog: &SourceCatalog,
    ) -> Result<Vec<PartitionPair>, CliError> {
        let selection =
            MirrorSelection::compile(&status.mirror, &status.details.options).map_err(CliError::new)?;
        let mut shared = Vec::new();
        for topic in &status.topics {
            let name = &topic.name;
            let Some(source) = catalog.topic(name) else {
                self.note_unlisted(topic, &selection);
                continue;
            };
            let local = topic.partitions.len();
            let remote = usize::try_from(source.partitions).unwrap_or_default();
            if local != remote && !topic.phase.is_writable() {
                self.note(
                    name,
                    name,
                    Mismatch::Differs(format!("it has {remote} partitions at the source, and {local} here")),
                );
            }
            shared.extend(
                reading::partitions(name, local.min(remote))
                    .map(|topic_partition| (topic_partition, topic, source)),
            );
        }
        let topic_partitions =
            Vec::from_iter(shared.iter().map(|(topic_partition, ..)| topic_partition.clone()));
        // Read the target first, so that neither its start nor its end offset can appear ahead of the source's.
        let local = reading::logs(&clusters.local, &topic_partitions).await;
        let local = local.map_err(unreadable_target)?;
        let remote = reading::logs(&clusters.remote, &topic_partitions).await;
        let remote =
            remote.map_err(|reason| CliError::new(format!("the source cannot be read: {reason}")))?;

        let mut pairs = Vec::new();
        for (topic_partition, topic, source) in shared {
            match pair(status, topic, source, &topic_partition, [&local, &remote]) {
                Ok(pair) => {
                    let start = remote.get(&topic_partition).map_or(pair.from, |log| log.start);
                    if start < pair.from {
                        self.note_later_start(&pair, start);
                    }
                    pairs.push(pair);
                }
                Err(reason) => self.note(&topic.name, &partition_label(&topic_partition), reason),
            }
        }
        Ok(pairs)
    }

    async fn compare(&mut self, clusters: &Clusters, status: &MirrorStatus, pairs: &[PartitionPair]) {
        let all = pairs.iter().map(PartitionPair::offsets).fold(0, u64::saturating_add);
        let bar = &progress(Some(all), "{wide_bar} {human_pos} of {human_len} records, {eta} left");
        let comparing = stream::iter(pairs)
            .map(|pair| async move { (pair, batches::compare(clusters, pair, bar).await) });
        let comparing = comparing.buffer_unordered(PARTITIONS_AT_ONCE).collect::<Vec<_>>();
        let mut outcomes = tokio::select! {
            biased;
            outcomes = comparing => outcomes,
            () = report_progress(bar, all) => unreachable!("the reporting loop never returns"),
        };
        bar.finish_and_clear();
        outcomes.sort_by_key(|(pair, _)| pair.topic_partition.clone());
        for (pair, outcome) in outcomes {
            let topic = self.topic(&pair.topic_partition.topic);
            topic.counts.add(outcome.counts);
            let not_copied = pair.source_end.0.saturating_sub(outcome.end.max(pair.from).0).max(0);
            topic.not_copied += not_copied;
            // The controller reports late source records of a writable topic, provided that it knows where the copy
            // ended.
            let is_reported = pair.is_writable_locally && !pair.ends_at_promotion;
            let stall_reason =
                stall_reason(status, &pair.topic_partition).filter(|_| not_copied > 0 && !is_reported);
            let left = stall_reason.map(|reason| {
                Mismatch::Differs(format!("{not_copied} offsets are not copied, and {reason}"))
            });
            // A tiered copy may have served all its records from the object store.
            if outcome.mismatch.is_some()
                && let Some(CopyState::Waiting(failure)) = copy_state(status, &pair.topic_partition)
                && failure.loss().is_some()
            {
                self.note(
                    &pair.topic_partition.topic,
                    &partition_label(&pair.topic_partition),
                    Mismatch::Differs(failure.reason.clone()),
                );
            }
            if let Some(mismatch) = outcome.mismatch.or(left) {
                self.note(&pair.topic_partition.topic, &partition_label(&pair.topic_partition), mismatch);
            }
        }
        // The controller also counts the partitions that the source has added since the promotion.
        for topic in &status.topics {
            let counts = self.topic(&topic.name);
            counts.not_copied = counts.not_copied.max(topic.source_growth);
        }
    }
}

fn copy_state<'a>(status: &'a MirrorStatus, topic_partition: &Lane) -> Option<&'a CopyState> {
    let topic = status.topics.iter().find(|topic| *topic.name == *topic_partition.topic)?;
    let partition = topic.partitions.iter().find(|it| it.index == topic_partition.partition)?;
    partition.report.as_ref().map(|report| &report.state)
}

/// Returns why a partition cannot catch up without intervention.
fn stall_reason(status: &MirrorStatus, topic_partition: &Lane) -> Option<String> {
    let topic = status.topics.iter().find(|topic| *topic.name == *topic_partition.topic)?;
    match copy_state(status, topic_partition) {
        _ if topic.phase.is_writable() => Some("the topic takes writes here".to_owned()),
        Some(CopyState::Stopped(stop)) => Some(highwater_mirror::promotion::complete_stop_advice(
            &format!("the copy has stopped: {stop}"),
            &status.name,
            &topic.name,
        )),
        _ if topic.is_paused => {
            Some(format!("the copy is paused; `highwater mirror resume {}` goes on", status.name))
        }
        Some(CopyState::Waiting(failure)) => Some(format!("the copy waits: {}", failure.reason)),
        _ => None,
    }
}

/// Prints progress messages while the progress bar is hidden.
async fn report_progress(bar: &ProgressBar, all: u64) {
    let started = Instant::now();
    let mut rarely = ReportBackoff::new();
    loop {
        sleep(Duration::from_millis(500)).await;
        if bar.is_hidden() && rarely.is_due(started.elapsed()) {
            note(format!("{} of {all} records are compared", bar.position()));
        }
    }
}

fn pair(
    status: &MirrorStatus,
    topic: &TopicStatus,
    source: &SourceTopic,
    topic_partition: &Lane,
    [local, remote]: [&Logs; 2],
) -> Result<PartitionPair, Mismatch> {
    let silent = |whose: &str| Mismatch::NotCompared(format!("no leader {whose} answers"));
    let local = local.get(topic_partition).ok_or_else(|| silent("here"))?;
    let remote = remote.get(topic_partition).ok_or_else(|| silent("at the source"))?;
    let is_compacted = source.is_compacted();
    let has_own_retention = topic.phase.is_writable() || status.mirror.has_local_retention;
    if local.start > remote.start && !has_own_retention && !is_compacted {
        return Err(Mismatch::Differs(format!(
            "the copy starts at offset {}, and the source at {}",
            local.start, remote.start
        )));
    }
    let index = usize::try_from(topic_partition.partition.0).unwrap_or_default();
    let recorded = promoted_end(&topic.phase, index).map(Offset);
    let to = match recorded {
        Some(end) => end,
        // A partition that was added after the promotion has no copied records.
        None if matches!(topic.phase, MirrorPhase::Promoted(_)) => Offset::ZERO,
        None => local.end,
    };
    Ok(PartitionPair {
        topic_partition: topic_partition.clone(),
        from: local.start.max(remote.start),
        to,
        target_end: local.end,
        source_end: remote.end,
        is_compacted,
        ends_at_promotion: recorded.is_none(),
        is_writable_locally: topic.phase.is_writable(),
    })
}

fn deleted_here(pair: &PartitionPair, first: Offset) -> String {
    let location = partition_label(&pair.topic_partition);
    let last = pair.from.0 - 1;
    format!("{location}: the offsets {first} to {last} were deleted here, and the source still has them")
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
            _ if verified.open_decisions > 0 => format!(
                "no difference in the records, but `promote` needs a decision about {}\n",
                count(verified.open_decisions as u64, "note", "notes")
            ),
            _ if verified.topics.is_empty() => {
                "no difference, but no records were compared, because the mirror has no topics\n".to_owned()
            }
            0 if verified.has_access_difference && !starts_later => {
                "no difference in the records, but the notes list differences in access\n".to_owned()
            }
            0 if starts_later => "no difference in the records that both clusters have\n".to_owned(),
            0 => "no difference\n".to_owned(),
            behind => {
                format!("no difference so far; the copy is {} behind\n", count(behind, "offset", "offsets"))
            }
        };
    }
    text
}
