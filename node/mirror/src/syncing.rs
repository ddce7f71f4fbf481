//! The sync rounds in which the active controller compares source and target, and copies topics, settings,
//! ACLs, quotas and group offsets. Records and schemas are copied by other tasks.
//!
//! One task for each mirror runs rounds periodically, and a command that needs current findings runs an
//! additional round.

use crate::late_writes::LateWrites;
use crate::promoting::PromotionAttempts;
use crate::source::{DefaultAccess, SourceClient};
use crate::{MirrorRun, MirrorService, commit_error, groups};
use futures_util::future::join_all;
use highwater_core::metadata::{MetadataImage, MirrorPhase, Record};
use highwater_core::security::Authorizer;
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_mirror::awaited_copies::awaited_copies;
use highwater_mirror::catalog::SourceCatalog;
use highwater_mirror::copy::check_cluster;
use highwater_mirror::decision::Decision;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding, merge_findings};
use highwater_mirror::offsets::GroupOffsetTracker;
use highwater_mirror::plan;
use highwater_mirror::source_damage::SourceDamage;
use highwater_mirror::status::{OngoingFailure, PartitionReports};
use highwater_mirror::unread_records::keeps_unread_records;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The shortened delay after a mirror's periodic copy of topics, settings and offsets left work pending or
/// failed transiently. It applies at most `FAST_RETRIES_MAX` times in a row.
const FAST_RETRY_DELAY: Duration = Duration::from_millis(300);
const FAST_RETRIES_MAX: u32 = 10;

/// How long the findings of the last round before a promotion stay current. `mirror promote` requests them once the topics
/// are writable, and a later round omits the findings that apply only to copies, such as a possible trial.
const PROMOTION_FINDINGS_LIFETIME: Duration = Duration::from_secs(3);

/// The maximum number of new findings that one round logs. `mirror status` shows the others.
const FINDINGS_LOGGED_MAX: usize = 100;

/// The state that a mirror's sync task, which copies topics, settings, ACLs and offsets, shares with mirror
/// commands and with the task that expires promotions.
#[derive(Default)]
pub(crate) struct SharedSyncState {
    pub(crate) last_round: Mutex<SyncRoundResults>,
    /// The state that carries over between a mirror's sync rounds (passes that copy topics, settings and
    /// offsets). The lock is held from reading the source until the result is written to the target, so that
    /// older offsets never overwrite newer ones.
    pub(crate) round_state: tokio::sync::Mutex<SyncRoundState>,
    /// The groups' offsets at the last comparison. Only the holder of `round_state` updates them.
    pub(crate) offset_tracker: Mutex<GroupOffsetTracker>,
    pub(crate) promotion_attempts: Mutex<PromotionAttempts>,
    pub(crate) expiry_notifier: Notify,
    notifier: Notify,
}

/// The results of a mirror's most recent sync round (one pass that copies topics, settings and offsets), from
/// which the mirror's status is built.
#[derive(Clone, Default)]
pub(crate) struct SyncRoundResults {
    pub(crate) synced_at: Option<Timestamp>,
    pub(crate) failure: Option<OngoingFailure>,
    /// The differences between a mirror's source and target. `None` until this controller has completed one
    /// full comparison.
    pub(crate) findings: Option<Arc<[MirrorFinding]>>,
    pub(crate) copied_groups: Vec<String>,
    pub(crate) active_groups: Vec<String>,
    pub(crate) unsettled_groups: Vec<String>,
    pub(crate) moved_groups: Vec<String>,
    pub(crate) late_writes: LateWrites,
    /// The source's catalog, if this controller has read it.
    pub(crate) catalog: Option<Arc<SourceCatalog>>,
    pub(crate) reports: Arc<PartitionReports>,
    /// The time until which no periodic round replaces `findings`, because they precede a promotion.
    findings_pinned_until: Option<Instant>,
}

impl SyncRoundResults {
    /// Makes `findings` the mirror's current ones, and logs those that are new.
    fn publish_findings(&mut self, mirror: &str, findings: &[MirrorFinding], round_kind: SyncRoundKind<'_>) {
        let now = Instant::now();
        if round_kind == SyncRoundKind::Regular && self.findings_pinned_until.is_some_and(|until| now < until)
        {
            return;
        }
        let precedes_promotion = matches!(round_kind, SyncRoundKind::BeforePromotion(_));
        self.findings_pinned_until = precedes_promotion.then(|| now + PROMOTION_FINDINGS_LIFETIME);
        let previous = self.findings.replace(findings.into()).unwrap_or_default();
        // Do not compare the texts, which may contain offsets that change with each round.
        let previous = SortedSet::from_iter(previous.iter().map(|it| (it.verdict, &it.topics)));
        let is_new = |finding: &&MirrorFinding| !previous.contains(&(finding.verdict, &finding.topics));
        for finding in findings
            .iter()
            .filter(|it| matches!(it.verdict, FindingVerdict::Note | FindingVerdict::Differs))
            .filter(is_new)
            .take(FINDINGS_LOGGED_MAX)
        {
            tracing::warn!(mirror, "{finding}");
        }
    }
}

/// The state that one sync round of a mirror (a pass that copies topics, settings and offsets) leaves for the
/// next.
#[derive(Default)]
pub(crate) struct SyncRoundState {
    cached_catalog: Option<CachedCatalog>,
    /// The index, among the source's cached topics, of the next topic whose settings are re-read. The mirror
    /// re-reads a few topics at a time, round-robin.
    next_topic: usize,
    /// When the source's end offsets of the promoted and failed-over topics were last read.
    late_writes_checked_at: Option<Instant>,
}

/// The source cluster's catalog (its topics, settings, ACLs and quotas) as it was last read, with the time of
/// the read and the differences from the target at that time.
struct CachedCatalog {
    /// Regular rounds reuse this result, because the source logs each probe that it denies.
    default_access: Option<DefaultAccess>,
    /// The finding about hidden topics. For the same reason, regular rounds reuse it until the source's ACLs change.
    hidden_topics: Option<MirrorFinding>,
    catalog: Arc<SourceCatalog>,
    read_at: Instant,
    findings: Vec<MirrorFinding>,
}

/// The kind of a mirror's sync round (one pass that copies topics, settings and offsets), which determines how
/// much it reads from the source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SyncRoundKind<'a> {
    /// A periodic sync of a mirror with its source. It reads the group offsets each time, but topics, settings
    /// and ACLs only when due, to limit the cost of an idle mirror. While the mirror is paused, it copies
    /// nothing.
    Regular,
    /// A sync that reads all topics, settings, ACLs and group offsets from the source, even while the mirror is
    /// paused.
    Complete,
    /// A sync that reads all topics, settings, ACLs and group offsets from the source, immediately before the
    /// given topics are promoted.
    BeforePromotion(&'a [String]),
}

impl SharedSyncState {
    /// Returns the state for a changed definition of the mirror, which continues to observe the same groups.
    pub(crate) fn successor(&self) -> Self {
        Self { offset_tracker: Mutex::new(self.offset_tracker.lock().clone()), ..Self::default() }
    }

    pub(crate) fn notify(&self) {
        self.notifier.notify_one();
        self.expiry_notifier.notify_one();
    }
}

pub(crate) async fn run(mirrors: Arc<MirrorService>, run: Arc<MirrorRun>) {
    let interval = Duration::from_millis(run.mirror.interval_ms.into());
    let mut unsettled_rounds = 0;
    loop {
        if !mirrors.host.is_active_controller() {
            *run.syncing.round_state.lock().await = SyncRoundState::default();
            *run.syncing.offset_tracker.lock() = GroupOffsetTracker::default();
            *run.syncing.last_round.lock() = SyncRoundResults::default();
            unsettled_rounds = 0;
            run.syncing.notifier.notified().await;
            continue;
        }
        let may_resolve_soon = match run_round(&mirrors, &run, SyncRoundKind::Regular).await {
            Ok(findings) => findings
                .iter()
                .any(|it| matches!(it.verdict, FindingVerdict::Pending | FindingVerdict::Unknown)),
            Err(error) => error.is_transient(),
        };
        unsettled_rounds = if may_resolve_soon { unsettled_rounds + 1 } else { 0 };
        let should_retry_fast = (1..=FAST_RETRIES_MAX).contains(&unsettled_rounds);
        sleep(if should_retry_fast { FAST_RETRY_DELAY.min(interval) } else { interval }).await;
    }
}

/// Copies a mirror's topics, settings, ACLs, quotas and group offsets once, and records and logs a failure or
/// recovery. Returns the remaining differences between source and target, except for schemas and for records
/// that reached the source after a promotion.
pub(crate) async fn run_round(
    mirrors: &Arc<MirrorService>,
    run: &MirrorRun,
    round_kind: SyncRoundKind<'_>,
) -> Result<Vec<MirrorFinding>, SourceError> {
    let mut state = run.syncing.round_state.lock().await;
    let compared = compare_and_copy(mirrors, run, &mut state, round_kind).await;
    let image = mirrors.host.image();
    let mirrored_topics = plan::mirrored_topics(&image, &run.name);
    // After all topics have failed over, the source is not expected to return, so its failure is not logged.
    let is_source_abandoned = !mirrored_topics.is_empty()
        && mirrored_topics.iter().all(|(_, it)| matches!(it.phase, MirrorPhase::FailedOver(_)));
    let (compared, failure) = match compared {
        Ok((findings, read_failure)) => (Ok(findings), read_failure),
        Err(error) => (Err(error.clone()), Some(error.to_string())),
    };
    let mut last_round = run.syncing.last_round.lock();
    let mirror = &run.name;
    match failure {
        Some(error) => {
            let is_first =
                OngoingFailure::record(&mut last_round.failure, mirrors.host.now().wall, error.clone());
            if is_first && !is_source_abandoned {
                tracing::warn!(mirror, "failed to copy topics, settings and offsets, will retry: {error}");
            }
        }
        None if last_round.failure.take().is_some() => {
            tracing::info!(mirror, "copying from the source has recovered");
        }
        None => {}
    }
    compared
}

/// Has the other mirrors of the source update the ACLs, quotas and group settings that they have copied. These apply to
/// the topics of the mirror `name` too, and a promotion must not depend on when those mirrors last read the source.
pub(crate) async fn refresh_siblings(mirrors: &Arc<MirrorService>, name: &str) {
    let image = mirrors.host.image();
    let is_running = |name: &&str| image.mirrors().get(name).is_some_and(|it| !it.is_paused);
    let runs = image.mirrors().siblings(name).filter(is_running).filter_map(|name| mirrors.find_run(name));
    let refresh = |run: Arc<MirrorRun>| async move {
        let mut state = run.syncing.round_state.lock().await;
        // That mirror's own rounds report a failure, and this mirror reports the differences that remain.
        drop(sync_catalog(mirrors, &run, &mut state, SyncRoundKind::Complete).await);
    };
    join_all(Vec::from_iter(runs.map(refresh))).await;
}

/// Compares the topics, settings, ACLs, quotas and group offsets of a mirror's source and target, and copies
/// what differs. Returns the remaining differences and, if a part of the source could not be read, the reason.
/// That reason is always `None` for a paused mirror. A regular round of a paused mirror copies nothing, and
/// returns no differences.
async fn compare_and_copy(
    mirrors: &Arc<MirrorService>,
    run: &MirrorRun,
    state: &mut SyncRoundState,
    round_kind: SyncRoundKind<'_>,
) -> Result<(Vec<MirrorFinding>, Option<String>), SourceError> {
    let mut reports = mirrors.collect_reports(&run.name).await;
    let unread_findings = mirrors.release_records(&run.name, &mut reports).await;
    let reports = Arc::new(reports);
    run.syncing.last_round.lock().reports = reports.clone();
    let committed = mirrors.commit(|image| {
        let mut records = plan::preserve_defaults(image, mirrors.plan_context(), &run.name);
        records.extend(plan::record_progress(image, mirrors.plan_context(), &run.name, &reports));
        Ok((records, ()))
    });
    committed.await.map_err(commit_error)?;

    let is_paused = mirrors.host.image().mirrors().get(&run.name).is_none_or(|mirror| mirror.is_paused);
    let should_skip_copy = is_paused && round_kind == SyncRoundKind::Regular;
    let read = async {
        check_late_writes(mirrors, run, state, round_kind).await?;
        if should_skip_copy { Ok(Vec::new()) } else { sync_catalog(mirrors, run, state, round_kind).await }
    };
    let mut findings = match read.await {
        Ok(findings) if !should_skip_copy => findings,
        read => {
            // Query the coordinators anyway, so that the copied offsets do not expire. If a coordinator does
            // not reply, the next round retries.
            let target_groups = groups::read_target_groups(mirrors, &run.name).await;
            let mut last_round = run.syncing.last_round.lock();
            // A controller that has never read the source does not know which groups are still active there.
            if let (None, Ok(target_groups), Ok((_, selection))) =
                (&last_round.findings, target_groups, run.source())
            {
                last_round.unsettled_groups = groups::following_groups(&target_groups, selection)
                    .map(|group| group.id.clone())
                    .collect();
            }
            return read.map(|no_findings| (no_findings, None));
        }
    };
    let promoting = if let SyncRoundKind::BeforePromotion(topics) = round_kind { topics } else { &[] };
    let groups = groups::sync_offsets(mirrors, run, &reports, promoting).await?;
    findings.extend(groups.findings);
    findings.extend(unread_findings);
    findings.extend(missed_record_findings(&mirrors.host.image(), &run.name, &reports));
    let findings = merge_findings(findings);
    let read_failure = findings
        .iter()
        .find(|it| it.verdict == FindingVerdict::Unknown && !is_paused)
        .map(MirrorFinding::to_string);

    let mut last_round = run.syncing.last_round.lock();
    last_round.publish_findings(&run.name, &findings, round_kind);
    [last_round.copied_groups, last_round.active_groups, last_round.moved_groups] =
        [groups.copied_groups, groups.active_groups, groups.moved_groups].map(Vec::from_iter);
    last_round.unsettled_groups = Vec::from_iter(groups.unsettled_groups);
    if read_failure.is_none() && !is_paused {
        last_round.synced_at = Some(mirrors.host.now().wall);
    }
    Ok((findings, read_failure))
}

fn missed_record_findings(
    image: &MetadataImage,
    name: &str,
    reports: &PartitionReports,
) -> Vec<MirrorFinding> {
    let mut findings = Vec::new();
    for (topic, _) in plan::mirrored_topics(image, name) {
        let count: i64 = plan::missed_offsets(image, topic, reports).iter().map(|missed| missed.count).sum();
        if count > 0 {
            let text = format!(
                "the source deleted records before they were copied. Missed offsets: {count}. \
                 `highwater mirror resume {name} {} --accept-missed` ends this note.",
                topic.name
            );
            findings.push(
                MirrorFinding::for_topic(FindingVerdict::Note, &topic.name, text).needing(Decision::Gaps),
            );
        }
    }
    findings
}

async fn check_late_writes(
    mirrors: &Arc<MirrorService>,
    run: &MirrorRun,
    state: &mut SyncRoundState,
    round_kind: SyncRoundKind<'_>,
) -> Result<(), SourceError> {
    let interval = state
        .cached_catalog
        .as_ref()
        .map(|cached_catalog| cached_catalog.catalog.refresh_delay())
        .unwrap_or_default();
    if round_kind == SyncRoundKind::Regular
        && state.late_writes_checked_at.is_some_and(|read_at| read_at.elapsed() < interval)
    {
        return Ok(());
    }
    let previous = run.syncing.last_round.lock().late_writes.clone();
    let mut late_writes =
        LateWrites::read(run.source()?, &mirrors.host.image(), &run.name, &previous).await?;
    late_writes.earlier_stages.extend(mirrors.trimmed_topic_findings(run).await?);
    // Comparing batches costs a fetch for each partition, so periodic rounds do it only until it has succeeded once.
    let is_compared = state.late_writes_checked_at.is_some()
        && late_writes.content.iter().all(|it| it.verdict != FindingVerdict::Unknown);
    if round_kind != SyncRoundKind::Regular || !is_compared {
        late_writes.content = mirrors.content_findings(run).await?;
    }
    run.syncing.last_round.lock().late_writes = late_writes;
    state.late_writes_checked_at = Some(Instant::now());
    Ok(())
}

/// Returns the names of the topics that the mirror is already copying. They continue to be copied even if the
/// mirror's patterns no longer match them.
pub(crate) fn copied_topics(image: &MetadataImage, name: &str) -> SortedSet<String> {
    let mirrored_topics =
        plan::mirrored_topics(image, name).into_iter().filter(|(_, copy)| !copy.phase.is_writable());
    mirrored_topics.map(|(topic, _)| topic.name.to_string()).collect()
}

/// Reads the source's catalog (its topics, settings, ACLs and quotas) and applies it to the target. A regular
/// round skips both until a refresh is due. Returns the differences between the target and the last catalog
/// that was read.
async fn sync_catalog(
    mirrors: &Arc<MirrorService>,
    run: &MirrorRun,
    state: &mut SyncRoundState,
    round_kind: SyncRoundKind<'_>,
) -> Result<Vec<MirrorFinding>, SourceError> {
    let (source, selection) = run.source()?;
    let copied_names = copied_topics(&mirrors.host.image(), &run.name);
    let mut catalog = match state.cached_catalog.as_ref().filter(|_| round_kind == SyncRoundKind::Regular) {
        Some(last) if last.read_at.elapsed() < last.catalog.refresh_delay() => {
            return Ok(last.findings.clone());
        }
        Some(last) => {
            let mut reread = last.catalog.topics_to_reread(&mut state.next_topic, last.read_at.elapsed());
            // Re-read the settings of topics that are about to be created on the target, so that they start
            // with current values.
            let image = mirrors.host.image();
            reread.extend(
                last.catalog
                    .topics
                    .iter()
                    .filter(|it| image.topic(&it.name).is_none())
                    .map(|it| it.name.clone()),
            );
            source.refresh_catalog(selection, &copied_names, &last.catalog, &reread).await?
        }
        None => source.catalog(selection, &copied_names).await?,
    };
    check_cluster(&run.mirror.cluster_id, &catalog.cluster_id)?;
    source.report_hidden_copies(&mirrors.host.image(), selection, &mut catalog).await?;
    let reusable = if round_kind == SyncRoundKind::Regular { state.cached_catalog.as_ref() } else { None };
    let hidden_topics = match reusable {
        Some(last)
            if last.catalog.acls == catalog.acls && last.catalog.excluded_acls == catalog.excluded_acls =>
        {
            last.hidden_topics.clone()
        }
        _ => hidden_topics(&mirrors.host.image(), run).await?,
    };
    catalog.findings.extend(hidden_topics.clone());
    let cached_access = reusable.and_then(|last| last.default_access);
    let default_access = compare_default_access(mirrors, source, &mut catalog, cached_access).await?;
    let catalog = Arc::new(catalog);
    run.syncing.last_round.lock().catalog = Some(catalog.clone());
    let mut findings = apply_catalog(mirrors, &run.name, &catalog).await?;
    let reports = run.syncing.last_round.lock().reports.clone();
    findings.extend(mirrors.early_expiry_findings(run, &catalog, &reports).await?);
    let open = plan::OpenCopies::find(&mirrors.host.image(), mirrors.plan_context(), &run.name);
    if let Some((open, access)) = open.zip(default_access) {
        findings.extend(match access {
            DefaultAccess::Closed => Some(open.closed_source_finding()),
            DefaultAccess::OpenOrSuperUser | DefaultAccess::Unknown => Some(open.unknown_source_finding()),
            DefaultAccess::Open | DefaultAccess::NoAuthorizer => None,
        });
    }
    state.cached_catalog = Some(CachedCatalog {
        default_access,
        hidden_topics,
        catalog,
        read_at: Instant::now(),
        findings: findings.clone(),
    });
    Ok(findings)
}

/// Reports the selected topics that the source may be hiding. Other findings cover those that the target has or had.
///
/// The ACLs may have outlived their topics, so a migration gets only a note: its source keeps whatever is hidden. A standby
/// must be complete before its source is lost.
async fn hidden_topics(image: &MetadataImage, run: &MirrorRun) -> Result<Option<MirrorFinding>, SourceError> {
    let (source, selection) = run.source()?;
    let awaited = awaited_copies(image, &run.mirror.cluster_id, selection);
    let finding =
        source.hidden_topics(selection, |name| image.topic(name).is_some() || awaited.contains(name)).await?;
    let is_standby = image.mirrors().is_standby(&run.name);
    Ok(finding.map(|finding| if is_standby { finding.needing(Decision::Gaps) } else { finding }))
}

/// Returns how the source treats a resource without ACLs, and notes in `catalog` whether it may be stricter than the
/// target. Returns `None` unless the mirror copies ACLs to a target in which such a resource is open.
pub(crate) async fn compare_default_access(
    mirrors: &MirrorService,
    source: &SourceClient,
    catalog: &mut SourceCatalog,
    cached: Option<DefaultAccess>,
) -> Result<Option<DefaultAccess>, SourceError> {
    if catalog.acls.is_none() || !Authorizer::is_open_by_default(mirrors.plan_context().static_config) {
        return Ok(None);
    }
    let access = match cached {
        Some(access) => access,
        None => source.default_access().await?,
    };
    catalog.may_source_be_closed = !matches!(access, DefaultAccess::Open | DefaultAccess::NoAuthorizer);
    Ok(Some(access))
}

/// Commits batches of metadata records until the target matches `catalog`, the source's topics, settings, ACLs
/// and quotas, as far as it can. Returns the remaining differences.
pub(crate) async fn apply_catalog(
    mirrors: &Arc<MirrorService>,
    name: &str,
    catalog: &SourceCatalog,
) -> Result<Vec<MirrorFinding>, SourceError> {
    if (catalog.acls.is_some() || keeps_unread_records(&mirrors.host.image(), name))
        && let Ok(target_groups) = groups::read_target_groups(mirrors, name).await
    {
        mirrors
            .commit(|image| Ok((plan::record_consumers(image, name, &target_groups), ())))
            .await
            .map_err(commit_error)?;
    }
    // Planning inside a commit blocks the controller, so first check outside it whether the catalog requires
    // any change.
    let (records, findings) = mirrors.plan_catalog_changes(&mirrors.host.image(), name, catalog);
    if records.is_empty() {
        return Ok(findings);
    }
    let damage = match mirrors.find_run(name) {
        Some(run) => mirrors.source_damage(&run).await?,
        None => SourceDamage::default(),
    };
    let catalog = &SourceCatalog { damage, ..catalog.clone() };
    loop {
        let planned = mirrors.commit(|image| {
            let (records, findings) = mirrors.plan_catalog_changes(image, name, catalog);
            let last = records.is_empty().then_some(findings);
            Ok((records, last))
        });
        if let Some(findings) = planned.await.map_err(commit_error)? {
            return Ok(findings);
        }
    }
}

impl MirrorService {
    pub(crate) fn plan_catalog_changes(
        &self,
        image: &MetadataImage,
        name: &str,
        catalog: &SourceCatalog,
    ) -> (Vec<Record>, Vec<MirrorFinding>) {
        // Update the defaults first, so that a new topic is not created with an outdated default.
        let defaults = plan::preserve_defaults(image, self.plan_context(), name);
        if !defaults.is_empty() {
            return (defaults, Vec::new());
        }
        let ids = Vec::from_iter((0..plan::NEW_TOPICS_MAX).map(|_| self.host.new_topic_id()));
        plan::follow(image, self.plan_context(), name, catalog, (&ids, self.host.now().wall))
    }
}
