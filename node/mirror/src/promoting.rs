//! Executes `highwater mirror promote` and `failover` on the active controller.
//!
//! Each command commits two batches of metadata. The first moves the topics to the phase `Promoting` or
//! `FailingOver`. The second moves them to `Promoted` or `FailedOver`, which makes them writable. If the
//! command dies in between, the first phase expires and copying resumes.
//!
//! A [job](crate::jobs) reads the source, which may be slow. The job only prepares a promotion, and only a
//! command that is still waiting commits it.

use crate::commands::truncate_notes;
use crate::jobs::JobPriority;
use crate::source::EndOffsetsError;
use crate::syncing::{self, SyncRoundKind};
use crate::{MirrorRun, MirrorService};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{MetadataImage, MirrorPhase};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::awaited_copies::{awaited_copies, check_none_awaited};
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding, format_findings, merge_findings};
use highwater_mirror::message::{MirrorControlReply, MirrorRejection, MirrorScope, STILL_READING, encode};
use highwater_mirror::plan;
use highwater_mirror::promotion::{
    PROMOTION_IDLE_TIMEOUT, SOURCE_QUIET_PERIOD, SourceEnds, promotion_blockers, stop_findings,
};
use highwater_mirror::status::{CopyState, PartitionReports};
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a check that found topics ready for promotion stays valid. If the `promote` command receives an
/// older result, the source is read again.
const READINESS_VALIDITY: Duration = Duration::from_secs(1);
/// How long a failover waits for the partition leaders to report the offsets at which they stopped copying.
const STOP_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(30);
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The state that persists between the attempts of promotions and failovers of one mirror.
#[derive(Default)]
pub(crate) struct PromotionAttempts {
    /// When a command last requested the promotion or failover of each topic. If this controller has received
    /// no such command, the time at which it noticed the operation. The operation expires if no command renews
    /// it.
    requested_at: SortedMap<TopicId, Instant>,
    /// Each topic's end offsets at the source, and the time since which they have been unchanged.
    ends: SortedMap<TopicId, (SourceEnds, Instant)>,
    fenced: SortedSet<TopicId>,
}

/// The topics of a promotion or failover command that are not writable on the target yet.
#[derive(Clone)]
struct PendingTopics {
    ids: Vec<TopicId>,
    names: Vec<String>,
    /// Whether the promotion or failover command named no topics, and so applies to all topics of the source.
    is_for_all_topics: bool,
}

impl PendingTopics {
    fn new(image: &MetadataImage, scope: &MirrorScope) -> Result<Self, MirrorRejection> {
        let topics =
            plan::topics_in_scope(image, scope)?.into_iter().filter(|(_, copy)| !copy.phase.is_writable());
        let (ids, names) = topics.map(|(topic, _)| (topic.id, topic.name.to_string())).unzip();
        Ok(Self { ids, names, is_for_all_topics: scope.topics.is_empty() })
    }
}

/// The result of one attempt to prepare a promotion: the conditions that it still waits for, or readiness.
enum PromotionReadiness {
    Waiting(Vec<String>),
    /// The mirror had copied all records at the given time, so the topics can be promoted. Also holds the
    /// source's end offsets and the target leaders' progress reports from that check.
    Ready(Instant, Vec<(TopicId, SourceEnds)>, PartitionReports),
}

/// The result of `promote --dry-run`.
pub(crate) struct PromotionPreview {
    /// The topics that would become writable.
    pub(crate) topics: Vec<String>,
    pub(crate) notes: Vec<String>,
}

impl MirrorService {
    /// Makes the checks of a promotion, without starting it. Rejects the differences that `promote` rejects.
    pub(crate) async fn preview_promotion(
        self: &Arc<Self>,
        scope: &MirrorScope,
    ) -> Result<PromotionPreview, MirrorRejection> {
        let topics = || PendingTopics::new(&self.host.image(), scope).map(|pending| pending.ids);
        let before = topics()?;
        let preview = self.preview_existing_copies(scope).await;
        // The comparison may have created copies, which a promotion would include.
        if topics()? == before { preview } else { self.preview_existing_copies(scope).await }
    }

    async fn preview_existing_copies(
        self: &Arc<Self>,
        scope: &MirrorScope,
    ) -> Result<PromotionPreview, MirrorRejection> {
        let reject =
            |reason: String| MirrorRejection::invalid(format!("Nothing would be promoted.\n{reason}"));
        let unreadable = |error: SourceError| reject(error.to_string());
        let run = self.current_run(&scope.mirror)?;
        let image = self.host.image();
        let effective = plan::promotion_scope(&image, scope, run.source().map_err(unreadable)?.1)?;
        plan::start_promotion(&image, &effective, false)?;
        let pending = PendingTopics {
            is_for_all_topics: scope.topics.is_empty(),
            ..PendingTopics::new(&image, &effective)?
        };
        if let Some(copier) = self.schema_copying_run(&run) {
            crate::schemas::wait_for_copy_after(self, &copier, Instant::now()).await;
        }
        let mut findings =
            self.blocking_findings(&run, &pending, SyncRoundKind::Complete).await.map_err(unreadable)?;
        let reports = self.collect_reports(&run.name).await;
        findings.extend(pending.ids.iter().flat_map(|id| stop_findings(&image, *id, &reports)));
        if pending.ids.is_empty() {
            let late = run.syncing.last_round.lock().late_writes.findings(&image, &run.name);
            let is_named = |name: &str| scope.includes(name);
            findings.extend(late.iter().filter_map(|finding| finding.restricted_to(is_named)));
        }
        let findings = merge_findings(findings);
        let mut waits = format_findings(&findings, FindingVerdict::blocks_promotion);
        if findings.iter().any(|finding| finding.verdict == FindingVerdict::Differs) {
            return Err(reject(truncate_notes(waits).join("\n")));
        }
        for (id, ends) in source_ends(&run, &pending).await.map_err(unreadable)? {
            waits.extend(promotion_blockers(&image, id, &ends, &reports));
        }
        let mut notes = vec![crate::dry_run::headline(&image, &effective, "promote")?];
        notes.extend(waits.iter().map(|reason| format!("would wait: {reason}")));
        Ok(PromotionPreview { topics: pending.names, notes })
    }

    /// Records that a `promote` or `failover` command is still waiting for the topics in `scope`, so that the
    /// operation is not cancelled as abandoned. Returns those topics that are not writable on the target yet.
    fn renew_cutover_request(
        &self,
        run: &MirrorRun,
        scope: &MirrorScope,
    ) -> Result<PendingTopics, MirrorRejection> {
        let pending = PendingTopics::new(&self.host.image(), scope)?;
        run.syncing
            .promotion_attempts
            .lock()
            .requested_at
            .extend(pending.ids.iter().map(|id| (*id, Instant::now())));
        Ok(pending)
    }

    pub(crate) async fn promote(
        self: &Arc<Self>,
        run: &Arc<MirrorRun>,
        scope: &MirrorScope,
        should_fence: bool,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        if should_fence {
            check_late_fence(run, &self.host.image(), scope).await?;
        }
        let (_, selection) = run.source().map_err(|error| MirrorRejection::invalid(error.to_string()))?;
        let effective_scope = |image: &MetadataImage| plan::promotion_scope(image, scope, selection);
        self.renew_cutover_request(run, &effective_scope(&self.host.image())?)?;
        self.commit(|image| plan::start_promotion(image, &effective_scope(image)?, should_fence)).await?;
        let pending = PendingTopics {
            is_for_all_topics: scope.topics.is_empty(),
            ..self.renew_cutover_request(run, &effective_scope(&self.host.image())?)?
        };
        if pending.ids.is_empty() && pending.is_for_all_topics {
            let failure = run.syncing.last_round.lock().failure.clone();
            if let Some(failure) = failure {
                let awaited = awaited_copies(&self.host.image(), &run.mirror.cluster_id, selection);
                check_none_awaited(&awaited, &failure.reason)?;
            }
        }
        if !pending.ids.is_empty() {
            let waits = self.attempt_promotion(run, &pending, should_fence, effective_scope).await?;
            if !waits.is_empty() {
                return Ok(MirrorControlReply::Waiting(waits));
            }
            tracing::info!(
                mirror = run.name,
                "promoted with no missing records: {}",
                plan::format_name_list(&pending.names)
            );
        }
        let image = self.host.image();
        let topics = plan::topics_in_scope(&image, scope)?;
        let is_promoted =
            |(_, copy): &&plan::MirroredTopic<'_>| matches!(copy.phase, MirrorPhase::Promoted(_));
        if let Some((topic, _)) =
            topics.iter().find(|mirrored_topic| !is_promoted(mirrored_topic) && !scope.topics.is_empty())
        {
            let error = format!(
                "{} takes writes since a failover, so records of the source may be missing.",
                topic.name
            );
            return Err(MirrorRejection::invalid(error));
        }
        Ok(MirrorControlReply::Promoted(
            topics.iter().filter(is_promoted).map(|(topic, _)| topic.name.to_string()).collect(),
        ))
    }

    /// Promotes the `pending` topics if they are ready. Returns the conditions that the promotion still waits for.
    async fn attempt_promotion(
        self: &Arc<Self>,
        run: &Arc<MirrorRun>,
        pending: &PendingTopics,
        should_fence: bool,
        effective_scope: impl Fn(&MetadataImage) -> Result<MirrorScope, MirrorRejection>,
    ) -> Result<Vec<String>, MirrorRejection> {
        let key = encode(&(&run.name, &pending.ids, pending.is_for_all_topics, should_fence));
        let (this, job_run, job_topics) = (self.clone(), run.clone(), pending.clone());
        let attempt = async move { this.prepare_promotion(&job_run, &job_topics, should_fence).await };
        let waits = match self.jobs.join(key, JobPriority::Normal, attempt).await {
            Err(rejection) if rejection.code == STILL_READING => vec![rejection.message],
            Err(rejection) => return Err(rejection),
            Ok(PromotionReadiness::Waiting(waits)) => waits,
            Ok(PromotionReadiness::Ready(checked_at, ..)) if checked_at.elapsed() > READINESS_VALIDITY => {
                vec!["the source is read once more".to_owned()]
            }
            Ok(PromotionReadiness::Ready(_, ends, reports)) => {
                let planned = self.commit(|image| {
                    let scope = effective_scope(image)?;
                    let unpromoted = plan::topics_in_scope(image, &scope)?
                        .into_iter()
                        .filter(|(_, copy)| !copy.phase.is_writable());
                    if unpromoted.count() > ends.len() {
                        return Ok((Vec::new(), vec!["the source has just got a new topic".to_owned()]));
                    }
                    plan::promote(image, &ends, &reports)
                });
                planned.await?
            }
        };
        Ok(waits)
    }

    /// Makes one attempt to prepare the promotion of the `pending` topics: fences the source's producers if
    /// `should_fence` is set, and checks whether the copy is complete. A problem that only an operator can fix
    /// is a rejection instead of a reason to wait, because producers are stopped while the command waits.
    async fn prepare_promotion(
        self: &Arc<Self>,
        run: &MirrorRun,
        pending: &PendingTopics,
        should_fence: bool,
    ) -> Result<PromotionReadiness, MirrorRejection> {
        let attempt = async {
            if should_fence
                && !pending.ids.iter().all(|id| run.syncing.promotion_attempts.lock().fenced.contains(id))
            {
                // Do not fence the source's producers for a promotion that cannot succeed.
                let findings = self.blocking_findings(run, pending, SyncRoundKind::Complete).await?;
                if findings.iter().any(|finding| finding.verdict >= FindingVerdict::Unknown) {
                    return Ok(Err(findings));
                }
                fence_source_producers(run, pending).await?;
            }
            self.check_readiness(run, pending).await
        };
        let reject = |error: String| Err(MirrorRejection::invalid(format!("Nothing is promoted.\n{error}")));
        match attempt.await {
            Ok(Ok(prepared)) => Ok(prepared),
            Ok(Err(findings))
                if findings.iter().any(|finding| finding.verdict == FindingVerdict::Differs) =>
            {
                reject(
                    truncate_notes(format_findings(&findings, FindingVerdict::blocks_promotion)).join("\n"),
                )
            }
            Ok(Err(findings)) => {
                Ok(PromotionReadiness::Waiting(format_findings(&findings, FindingVerdict::blocks_promotion)))
            }
            Err(error) if error.is_transient() => Ok(PromotionReadiness::Waiting(vec![error.to_string()])),
            Err(error) => reject(error.to_string()),
        }
    }

    /// Copies the schemas again if a conflict could block the `pending` topics, because the operator may have
    /// resolved it since the last copy.
    async fn refresh_schema_conflicts(&self, run: &MirrorRun, pending: &PendingTopics) {
        let is_in_scope =
            |topic: &str| pending.is_for_all_topics || pending.names.iter().any(|it| it == topic);
        let has_conflict = self
            .schema_findings(run)
            .iter()
            .any(|it| it.verdict == FindingVerdict::Differs && it.restricted_to(is_in_scope).is_some());
        if has_conflict && let Some(copier) = self.schema_copying_run(run) {
            crate::schemas::wait_for_copy_after(self, &copier, Instant::now()).await;
        }
    }

    /// Synchronises topics, settings and group offsets with the source once, and returns the findings
    /// (remaining differences, including those of schemas) that block the promotion of the `pending` topics.
    async fn blocking_findings(
        self: &Arc<Self>,
        run: &MirrorRun,
        pending: &PendingTopics,
        round: SyncRoundKind<'_>,
    ) -> Result<Vec<MirrorFinding>, SourceError> {
        self.refresh_schema_conflicts(run, pending).await;
        let mut findings = syncing::run_round(self, run, round).await?;
        findings.extend(self.schema_findings(run));
        let late_writes = run.syncing.last_round.lock().late_writes.clone();
        findings.extend(late_writes.earlier_stages.into_iter().chain(late_writes.content));
        let image = self.host.image();
        let mirrored_names = SortedSet::from_iter(
            plan::mirrored_topics(&image, &run.name).into_iter().map(|(topic, _)| &*topic.name),
        );
        let names = SortedSet::from_iter(pending.names.iter().map(String::as_str));
        let is_in_scope = |topic: &str| {
            names.contains(topic) || (pending.is_for_all_topics && !mirrored_names.contains(topic))
        };
        Ok(findings
            .iter()
            .filter(|it| it.verdict.blocks_promotion())
            .filter_map(|it| it.restricted_to(is_in_scope))
            .collect())
    }

    /// Checks whether the `pending` topics are ready for promotion. The outer error means that the source could
    /// not be read, and the inner error holds the findings that block the promotion.
    async fn check_readiness(
        self: &Arc<Self>,
        run: &MirrorRun,
        pending: &PendingTopics,
    ) -> Result<Result<PromotionReadiness, Vec<MirrorFinding>>, SourceError> {
        let ends = source_ends(run, pending).await;
        let (reports, image) = (self.collect_reports(&run.name).await, self.host.image());
        let stops = Vec::from_iter(pending.ids.iter().flat_map(|id| stop_findings(&image, *id, &reports)));
        if !stops.is_empty() {
            return Ok(Err(merge_findings(stops)));
        }
        let ends = ends?;
        let growing = track_growing_topics(run, pending, &ends);
        let mut waits = Vec::from_iter(
            ends.iter().flat_map(|(id, ends)| promotion_blockers(&image, *id, ends, &reports)),
        );
        if !growing.is_empty() {
            waits.insert(
                0,
                format!(
                    "the source must have no new records for a second: {}",
                    plan::format_name_list(&growing)
                ),
            );
        }
        if let Some((copier, since)) = self.schema_copying_run(run).zip(unchanged_since(run, pending)) {
            waits.extend(crate::schemas::request_copy_after(&copier, since));
        }
        if !waits.is_empty() {
            return Ok(Ok(PromotionReadiness::Waiting(waits)));
        }
        let findings =
            self.blocking_findings(run, pending, SyncRoundKind::BeforePromotion(&pending.names)).await?;
        if !findings.is_empty() {
            return Ok(Err(findings));
        }
        if source_ends(run, pending).await? != ends {
            return Ok(Ok(PromotionReadiness::Waiting(vec![
                "the source has just got new records".to_owned(),
            ])));
        }
        Ok(Ok(PromotionReadiness::Ready(Instant::now(), ends, reports)))
    }

    pub(crate) async fn fail_over(
        self: &Arc<Self>,
        run: &MirrorRun,
        scope: &MirrorScope,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        self.renew_cutover_request(run, scope)?;
        self.commit(|image| Ok((plan::preserve_defaults(image, self.plan_context(), &run.name), ()))).await?;
        self.commit(|image| plan::start_failover(image, scope)).await?;
        let pending = self.renew_cutover_request(run, scope)?;
        let reports = self.wait_for_final_reports(run, &pending).await;
        // Name the topics explicitly, because a topic that the mirror created in the meantime is not in the
        // `FailingOver` phase.
        let named = MirrorScope { mirror: scope.mirror.clone(), topics: pending.names };
        if !named.topics.is_empty() {
            self.commit(|image| plan::fail_over(image, &named, &reports)).await?;
            let topics = plan::format_name_list(&named.topics);
            tracing::warn!(
                mirror = run.name,
                "failed over, so the source's last records may be missing: {topics}"
            );
        }
        let mut status =
            self.status(&self.host.image(), &run.name, &reports).ok_or_else(crate::not_controller_error)?;
        let requested = SortedSet::from_iter(&scope.topics);
        status.topics.retain(|topic| {
            topic.phase.is_writable() && (requested.is_empty() || requested.contains(&topic.name))
        });
        if status.details.findings.is_none() {
            status.notes = plan::withheld_block_notes(&self.host.image(), &run.mirror.cluster_id);
        }
        if status.details.findings.is_none() || status.sync_failure.is_some() {
            status.notes.extend(plan::local_acl_notes(&self.host.image(), &run.name));
        }
        status.notes.extend(self.missing_topics_note(scope));
        Ok(MirrorControlReply::FailedOver(Box::new(status)))
    }

    pub(crate) fn missing_topics_note(&self, scope: &MirrorScope) -> Option<String> {
        let catalog = self.find_run(&scope.mirror)?.syncing.last_round.lock().catalog.clone();
        plan::missing_topics_note(&self.host.image(), scope, catalog.as_deref())
    }

    /// Polls the target's partition leaders during a failover, until all partitions of the `pending` topics
    /// have stopped copying or `STOP_REPORT_TIMEOUT` has passed. Returns the reports of the partitions that
    /// stopped.
    async fn wait_for_final_reports(
        self: &Arc<Self>,
        run: &MirrorRun,
        pending: &PendingTopics,
    ) -> PartitionReports {
        let (deadline, image) = (Instant::now() + STOP_REPORT_TIMEOUT, self.host.image());
        let ids = SortedSet::from_iter(pending.ids.iter().copied());
        let topics = pending.ids.iter().filter_map(|id| image.topic_by_id(*id));
        let partitions: usize = topics.map(|topic| topic.partitions.len()).sum();
        loop {
            let mut reports = self.collect_reports(&run.name).await;
            reports.retain(|partition, report| {
                ids.contains(&partition.topic_id)
                    && matches!(report.state, CopyState::Paused | CopyState::Stopped(_))
            });
            if reports.len() >= partitions || Instant::now() >= deadline {
                return reports;
            }
            sleep(STOP_POLL_INTERVAL).await;
        }
    }
}

/// Rejects `--fence` for writable topics that the source does not fence.
pub(crate) async fn check_late_fence(
    run: &MirrorRun,
    image: &MetadataImage,
    scope: &MirrorScope,
) -> Result<(), MirrorRejection> {
    let mut topics = plan::topics_in_scope(image, scope)?;
    topics.retain(|(_, copy)| copy.phase.is_writable());
    if topics.is_empty() {
        return Ok(());
    }
    // The metadata record only that a fence was requested. It may have been refused, or removed since.
    let promoted = Vec::from_iter(topics.iter().map(|(topic, _)| topic.name.to_string()));
    let unfenced = match run.source() {
        Ok((source, _)) => source.unfenced_topics(&promoted).await,
        Err(_) => None,
    };
    let names = unfenced.unwrap_or_else(|| {
        topics.iter().filter(|(_, copy)| !copy.is_fenced).map(|(topic, _)| topic.name.to_string()).collect()
    });
    if names.is_empty() {
        return Ok(());
    }
    Err(MirrorRejection::invalid(format!(
        "--fence cannot fence topics that are already promoted: {}. Name only the others. To fence them, run \
         `highwater acl deny --user '*' --operation write --topic {}` at the source.",
        plan::format_name_list(&names),
        names.join(" --topic ")
    )))
}

async fn fence_source_producers(run: &MirrorRun, pending: &PendingTopics) -> Result<(), SourceError> {
    run.source()?.0.fence(&pending.names).await?;
    run.syncing.promotion_attempts.lock().fenced.extend(pending.ids.iter().copied());
    Ok(())
}

async fn source_ends(
    run: &MirrorRun,
    pending: &PendingTopics,
) -> Result<Vec<(TopicId, SourceEnds)>, SourceError> {
    let mut ends_by_name = run.source()?.0.end_offsets_of(&run.mirror.cluster_id, &pending.names).await?;
    let mut ends = Vec::new();
    for (id, name) in pending.ids.iter().zip(&pending.names) {
        let topic_ends = ends_by_name
            .remove(name)
            .unwrap_or(Err(EndOffsetsError::Rejected(ErrorCode::UnknownServerError)));
        ends.push((*id, topic_ends.map_err(|error| error.into_source_error(name))?));
    }
    Ok(ends)
}

/// Records the source's latest end offsets in the mirror's promotion state. Returns the `pending` topics whose
/// end offsets changed, or were first read, within the last `SOURCE_QUIET_PERIOD`; their promotion must wait.
fn track_growing_topics<'a>(
    run: &MirrorRun,
    pending: &'a PendingTopics,
    ends: &[(TopicId, SourceEnds)],
) -> Vec<&'a String> {
    let mut attempts = run.syncing.promotion_attempts.lock();
    let mut growing = Vec::new();
    for (name, (id, latest)) in pending.names.iter().zip(ends) {
        let (known, since) = attempts.ends.entry(*id).or_insert_with(|| (latest.clone(), Instant::now()));
        if known != latest {
            (*known, *since) = (latest.clone(), Instant::now());
        }
        if since.elapsed() < SOURCE_QUIET_PERIOD {
            growing.push(name);
        }
    }
    growing
}

/// Returns the time since which the source's end offsets of all `pending` topics have been unchanged, or `None`
/// if none have been read yet.
fn unchanged_since(run: &MirrorRun, pending: &PendingTopics) -> Option<Instant> {
    let attempts = run.syncing.promotion_attempts.lock();
    pending.ids.iter().filter_map(|id| Some(attempts.ends.get(id)?.1)).max()
}

/// The task that cancels a promotion or failover whose command has stopped retrying, so that copying resumes.
/// Sleeps without a timer while none is in progress.
pub(crate) async fn expire_abandoned_promotions(mirrors: Arc<MirrorService>, run: Arc<MirrorRun>) {
    loop {
        let image = mirrors.host.image();
        let is_pending =
            |phase: &MirrorPhase| matches!(phase, MirrorPhase::Promoting | MirrorPhase::FailingOver);
        let topics = image.mirrors().topics_of(&run.name);
        let pending = Vec::from_iter(topics.filter(|(_, copy)| is_pending(&copy.phase)).map(|(id, _)| id));
        if pending.is_empty() || !mirrors.host.is_active_controller() {
            *run.syncing.promotion_attempts.lock() = PromotionAttempts::default();
            run.syncing.expiry_notifier.notified().await;
            continue;
        }
        let has_expired = |id: &TopicId| {
            run.syncing
                .promotion_attempts
                .lock()
                .requested_at
                .entry(*id)
                .or_insert_with(Instant::now)
                .elapsed()
                >= PROMOTION_IDLE_TIMEOUT
        };
        let expired = Vec::from_iter(pending.into_iter().filter(has_expired));
        if !expired.is_empty()
            && mirrors.commit(|image| Ok((plan::expire_cutover(image, &expired), ()))).await.is_ok()
        {
            // The operator may now remove the fence, so the next promotion must create it again.
            run.syncing.promotion_attempts.lock().fenced.retain(|id| !expired.contains(id));
            let topics = expired.len();
            tracing::warn!(
                mirror = run.name,
                topics,
                "cancelled a promotion because its command is no longer waiting; copying resumes"
            );
        }
        sleep(EXPIRY_CHECK_INTERVAL).await;
    }
}
