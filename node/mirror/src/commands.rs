//! Executes the commands of `highwater mirror` on the active controller.

use crate::creating::Purpose;
use crate::groups::{self, TargetGroups, TargetGroupsError};
use crate::jobs::JobPriority;
use crate::syncing::{self, SyncRoundKind};
use crate::{MirrorRun, MirrorService, not_controller_error, schemas};
use bytes::Bytes;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedSet;
use highwater_mirror::copy::check_cluster;
use highwater_mirror::deletion::{DeletionImpact, SourceLogs, is_protected};
use highwater_mirror::error::SourceError;
use highwater_mirror::message::{
    MirrorControlReply, MirrorControlRequest, MirrorRejection, MirrorScope, decode, encode,
};
use highwater_mirror::offsets::TargetOffsets;
use highwater_mirror::plan::{self, TruncationContext};
use highwater_mirror::promotion_points::PromotionPoints;
use highwater_mirror::saved_settings;
use highwater_mirror::status::{MirrorStatus, OngoingFailure};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::MirrorResponse;
use std::sync::Arc;
use tokio::time::Instant;

/// The maximum size of an encoded mirror command. The largest commands contain a mirror's definition or many
/// topic names.
const COMMAND_BYTES_MAX: usize = 4 << 20;
/// The maximum size of an encoded read-only command, which contains only a mirror name or topic names.
const QUERY_BYTES_MAX: usize = 64 << 10;
/// The maximum number of mirror commands that a node executes concurrently. Each command may send requests to
/// all brokers and to the source.
pub(crate) const COMMANDS_MAX: usize = 16;
/// The maximum number of notes (messages for the operator) in the reply to one mirror command. One further note
/// counts the rest.
const NOTES_MAX: usize = 100;

impl MirrorService {
    /// Whether an encoded mirror command is read-only. Returns false for a command that changes something,
    /// cannot be decoded or exceeds `QUERY_BYTES_MAX`.
    pub fn is_read_only(command: &[u8]) -> bool {
        command.len() <= QUERY_BYTES_MAX
            && matches!(
                decode(command),
                Some(
                    MirrorControlRequest::Status { .. }
                        | MirrorControlRequest::Describe { .. }
                        | MirrorControlRequest::Compare { .. }
                        | MirrorControlRequest::PreviewDeletion(_)
                        | MirrorControlRequest::PromotionPoints(_)
                        | MirrorControlRequest::Readers(_)
                        | MirrorControlRequest::SchemaConflicts(_)
                        | MirrorControlRequest::AssessDeletion { .. }
                )
            )
    }

    /// Responds to a [`MirrorControlRequest::ProtectedTopics`] query from `image`, about the topics that the caller
    /// `can_describe`. Returns `None` for any other command.
    pub fn serve_topic_query(
        command: &[u8],
        image: &MetadataImage,
        can_describe: impl Fn(&str) -> bool,
    ) -> Option<MirrorResponse> {
        if command.len() > QUERY_BYTES_MAX {
            return None;
        }
        let MirrorControlRequest::ProtectedTopics(mut topics) = decode(command)? else { return None };
        topics.sort_unstable();
        topics.dedup();
        topics.retain(|name| can_describe(name) && is_protected(image, name));
        Some(MirrorResponse {
            error_code: ErrorCode::None,
            answer: encode(&MirrorControlReply::Done(topics)),
        })
    }

    /// Executes an encoded mirror command in the background, and passes the response to `on_response`. Rejects
    /// the command retriably if `COMMANDS_MAX` commands are already running. The caller must have authorized
    /// the command.
    pub fn serve(self: &Arc<Self>, command: Bytes, on_response: Box<dyn FnOnce(MirrorResponse) + Send>) {
        let Ok(permit) = self.command_permits.clone().try_acquire_owned() else {
            let reason = "The controller is busy with other commands about mirrors.".to_owned();
            return on_response(MirrorResponse::refused(ErrorCode::RequestTimedOut, reason));
        };
        let this = self.clone();
        self.runtime.spawn(async move {
            let reply =
                match Some(&command).filter(|it| it.len() <= COMMAND_BYTES_MAX).and_then(|it| decode(it)) {
                    Some(decoded) => this.execute(decoded, command).await,
                    None => Err(MirrorRejection::invalid(
                        "The request cannot be read: run the command of the same release as the nodes.",
                    )),
                };
            drop(permit);
            on_response(match reply {
                Ok(reply) => {
                    MirrorResponse { error_code: ErrorCode::None, answer: encode(&truncate_reply(reply)) }
                }
                Err(MirrorRejection { code, message }) => MirrorResponse::refused(code, message),
            });
        });
    }

    /// Executes a decoded mirror command. A command that reads the source cluster may outlast its request, so
    /// it runs as a background job. Except for a promotion, the encoded command `bytes` are the key by which a
    /// retry finds that job.
    async fn execute(
        self: &Arc<Self>,
        command: MirrorControlRequest,
        bytes: Bytes,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let (this, jobs) = (self.clone(), &self.jobs);
        match command {
            MirrorControlRequest::Status { name } => {
                self.statuses(name).await.map(MirrorControlReply::Status)
            }
            MirrorControlRequest::Describe { name } => self.statuses(name).await.map(describe_reply),
            MirrorControlRequest::Pause(scope) => {
                self.commit(|image| plan::pause(image, &scope)).await.map(MirrorControlReply::Done)
            }
            MirrorControlRequest::Promote { scope, fence_source } => {
                self.promote(&self.current_run(&scope.mirror)?, &scope, fence_source).await
            }
            MirrorControlRequest::Failover(scope) => {
                self.fail_over(&*self.current_run(&scope.mirror)?, &scope).await
            }
            MirrorControlRequest::Delete { name, delete_topics } => self.delete(&name, delete_topics).await,
            MirrorControlRequest::PreviewDeletion(name) => Ok(self.preview_deletion(&name).await),
            MirrorControlRequest::PromotionPoints(topics) => self.promotion_points(&topics).await,
            MirrorControlRequest::ProtectedTopics(_) => Err(MirrorRejection::invalid(
                "The request names too many topics. Send them in several requests.",
            )),
            MirrorControlRequest::Readers(topics) => self.collect_readers(&topics).await,
            MirrorControlRequest::SchemaConflicts(name) => {
                Ok(MirrorControlReply::Done(self.schema_conflicts(&*self.current_run(&name)?)))
            }
            MirrorControlRequest::Forget { cluster_id, execute } => {
                self.forget(|image| plan::forget(image, &cluster_id), execute).await
            }
            MirrorControlRequest::ForgetRegistry { cluster_id, execute } => {
                self.forget(|image| plan::forget_registry(image, &cluster_id), execute).await
            }
            MirrorControlRequest::ForgetAclExclusions { cluster_id, execute } => {
                self.forget(|image| plan::forget_acl_exclusions(image, &cluster_id), execute).await
            }
            MirrorControlRequest::ForgetSettings { cluster_id, topic, execute } => {
                self.forget(|image| saved_settings::forget(image, &cluster_id, &topic), execute).await
            }
            MirrorControlRequest::ForgetGroup { cluster_id, group, execute } => {
                jobs.join(bytes, JobPriority::Normal, this.forget_group(cluster_id, group, execute)).await
            }
            MirrorControlRequest::AcceptMissed(scope) => {
                let reports = self.collect_reports(&scope.mirror).await;
                self.commit(|image| plan::accept_missed(image, &scope, &reports))
                    .await
                    .map(MirrorControlReply::Done)
            }
            MirrorControlRequest::Create { name, mirror } => {
                let job = this.create(name, *mirror, None, Purpose::Unchanged);
                jobs.join(bytes, JobPriority::Normal, job).await
            }
            MirrorControlRequest::Define { name, mirror, options } => {
                let job = this.create(name, *mirror, Some(*options), Purpose::Unchanged);
                jobs.join(bytes, JobPriority::Normal, job).await
            }
            MirrorControlRequest::DefineStandby(name, mirror, options) => {
                let job = this.create(name, *mirror, Some(*options), Purpose::Standby);
                jobs.join(bytes, JobPriority::Normal, job).await
            }
            MirrorControlRequest::Preview { mirror, options, catalog } => {
                jobs.join(bytes, JobPriority::Normal, this.preview(*mirror, *options, *catalog)).await
            }
            MirrorControlRequest::Resume { scope, truncate: should_truncate } => {
                jobs.join(bytes, JobPriority::Normal, this.resume(scope, should_truncate)).await
            }
            MirrorControlRequest::DryRun(request) => {
                jobs.join(bytes, JobPriority::Normal, this.dry_run(request)).await
            }
            MirrorControlRequest::Compare { name, .. } => {
                jobs.join(bytes, JobPriority::Low, this.compare(name)).await
            }
            MirrorControlRequest::AssessDeletion { name, topics, .. } => {
                jobs.join(bytes, JobPriority::Low, this.assess_deletion(name, topics)).await
            }
            MirrorControlRequest::Attach { mirror, groups, execute } => {
                let scope = MirrorScope { mirror, topics: Vec::new() };
                let attach = async move { this.attach(&scope, &groups, execute).await };
                jobs.join(bytes, JobPriority::Normal, attach).await
            }
            MirrorControlRequest::AttachTopics { scope, groups, execute } => {
                let attach = async move { this.attach(&scope, &groups, execute).await };
                jobs.join(bytes, JobPriority::Normal, attach).await
            }
        }
    }

    /// Returns the state that the named mirror's tasks share. Fails if the mirror does not exist, and fails
    /// retriably if its tasks do not use its current definition yet.
    pub(crate) fn current_run(&self, name: &str) -> Result<Arc<MirrorRun>, MirrorRejection> {
        let image = self.host.image();
        plan::find_mirror(&image, name)?;
        self.find_run(name)
            .filter(|run| run.is_current(&image))
            .ok_or_else(|| MirrorRejection::retriable("The mirror is starting."))
    }

    async fn compare(self: Arc<Self>, name: String) -> Result<MirrorControlReply, MirrorRejection> {
        let (run, started_at) = (self.current_run(&name)?, Instant::now());
        syncing::refresh_siblings(&self, &name).await;
        let failure = syncing::run_round(&self, &run, SyncRoundKind::Complete).await.err();
        if failure.is_none()
            && let Some(copier) = self.schema_copying_run(&run)
        {
            schemas::wait_for_copy_after(&self, &copier, started_at).await;
        }
        if !self.host.is_active_controller() {
            return Err(not_controller_error());
        }
        if !self.current_run(&name).is_ok_and(|latest| Arc::ptr_eq(&latest, &run)) {
            return Err(MirrorRejection::retriable("The mirror has changed meanwhile."));
        }
        let mut statuses = self.statuses(Some(name)).await?;
        for (status, error) in statuses.iter_mut().zip(failure) {
            // A regular round of a paused mirror may have cleared the failure since, without reading the
            // source.
            status
                .sync_failure
                .get_or_insert(OngoingFailure { since: status.now, reason: error.to_string() });
        }
        Ok(describe_reply(statuses))
    }

    async fn assess_deletion(
        self: Arc<Self>,
        name: String,
        topics: Vec<String>,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let run = self.current_run(&name)?;
        let mut reports = self.collect_reports(&name).await;
        // Afterwards, a copy starts before its source only if a group needs the records.
        self.release_records(&name, &mut reports).await;
        let image = self.host.image();
        // A failed read confirms nothing, so all records and groups then count as affected.
        let logs = self.confirm_before_deletion(&run, &topics, &reports).await;
        let logs = logs.unwrap_or_else(|error| SourceLogs::failed(&error));
        let groups = groups::read_groups_of_all_stages(&self, &name).await.unwrap_or_default();
        let impact = DeletionImpact::new(&image, &name, &topics, &reports, &logs, &groups);
        Ok(MirrorControlReply::DeletionImpact(Box::new(impact)))
    }

    async fn promotion_points(&self, topics: &[String]) -> Result<MirrorControlReply, MirrorRejection> {
        let points = self.commit(|image| Ok((Vec::new(), PromotionPoints::new(image, topics))));
        points.await.map(MirrorControlReply::PromotionPoints)
    }

    async fn statuses(self: &Arc<Self>, name: Option<String>) -> Result<Vec<MirrorStatus>, MirrorRejection> {
        // Committing an empty plan waits until all earlier plans are committed.
        let names = self.commit(|image| match name {
            Some(name) => plan::find_mirror(image, &name).map(|_| (Vec::new(), vec![name.clone()])),
            None => Ok((Vec::new(), image.mirrors().iter().map(|(name, _)| name.to_owned()).collect())),
        });
        let mut tasks = Vec::new();
        for name in names.await? {
            let this = self.clone();
            tasks.push(tokio::spawn(async move {
                let reports = this.collect_reports(&name).await;
                this.status(&this.host.image(), &name, &reports)
            }));
        }
        let mut statuses = Vec::new();
        for task in tasks {
            statuses.extend(task.await.ok().flatten());
        }
        Ok(statuses)
    }

    async fn resume(
        self: Arc<Self>,
        scope: MirrorScope,
        should_truncate: bool,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let (run, scope) = (self.current_run(&scope.mirror)?, &scope);
        let mut catalog = None;
        if should_truncate {
            // Truncate only if the source is available to copy the records again.
            let read = async {
                let (source, selection) = run.source()?;
                let image = self.host.image();
                let copied_topics = SortedSet::from_iter(
                    plan::mirrored_topics(&image, &run.name).iter().map(|(it, _)| it.name.to_string()),
                );
                let catalog = source.topics(selection, &copied_topics).await?;
                check_cluster(&run.mirror.cluster_id, &catalog.cluster_id)?;
                Ok::<_, SourceError>(catalog)
            };
            catalog =
                Some(read.await.map_err(|error| {
                    MirrorRejection::invalid(format!("The source cannot be read: {error}"))
                })?);
        }
        // Lock out sync rounds, because a round in progress would overwrite the new offset conflicts.
        let _round_guard = if should_truncate { Some(run.syncing.round_state.lock().await) } else { None };
        let target_groups = if should_truncate {
            groups::read_target_groups(&self, &run.name).await
        } else {
            Ok(TargetGroups::new())
        };
        if matches!(target_groups, Err(TargetGroupsError::Coordinator(_))) {
            return Err(MirrorRejection::retriable("A coordinator of groups does not answer."));
        }
        let target_groups = target_groups.unwrap_or_default();
        let reports = self.collect_reports(&scope.mirror).await;
        let truncation =
            catalog.as_ref().map(|catalog| TruncationContext { catalog, now: self.host.now().wall });
        if should_truncate {
            let image = self.host.image();
            let after = image.replayed(&plan::resume(&image, scope, &reports, truncation)?.0);
            let target =
                TargetOffsets { image: &image, mirror: &run.name, reports: &reports, groups: &target_groups };
            groups::rewind(&self, &target.offsets_to_rewind(&after)).await?;
        }
        let notes = self.commit(|image| {
            let (mut records, mut notes) = plan::resume(image, scope, &reports, truncation)?;
            let target =
                TargetOffsets { image, mirror: &run.name, reports: &reports, groups: &target_groups };
            notes.extend(plan::record_truncation_conflicts(target, &mut records));
            Ok((records, notes))
        });
        let notes = notes.await?;
        for note in notes.iter().take(NOTES_MAX) {
            tracing::info!(mirror = scope.mirror, "resumed: {note}");
        }
        Ok(MirrorControlReply::Done(notes))
    }

    /// Commits the records with which `plan` discards history, unless this is a dry run.
    async fn forget(
        &self,
        plan: impl FnOnce(&MetadataImage) -> plan::MirrorPlanResult,
        execute: bool,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let notes = self.commit(|image| {
            let (records, notes) = plan(image)?;
            Ok((if execute { records } else { Vec::new() }, notes))
        });
        notes.await.map(MirrorControlReply::Done)
    }
}

fn describe_reply(statuses: Vec<MirrorStatus>) -> MirrorControlReply {
    let split_details = |mut status: MirrorStatus| {
        let details = std::mem::take(&mut status.details);
        (status, details)
    };
    MirrorControlReply::Described(statuses.into_iter().map(split_details).collect())
}

pub(crate) fn truncate_notes(mut notes: Vec<String>) -> Vec<String> {
    if notes.len() > NOTES_MAX {
        let more = notes.split_off(NOTES_MAX).len();
        notes.push(format!("{more} further messages are omitted."));
    }
    notes
}

fn truncate_reply(reply: MirrorControlReply) -> MirrorControlReply {
    match reply {
        MirrorControlReply::Done(notes) => MirrorControlReply::Done(truncate_notes(notes)),
        MirrorControlReply::Waiting(waits) => MirrorControlReply::Waiting(truncate_notes(waits)),
        other => other,
    }
}
