//! Saves the groups' offsets before a copy is deleted, and commits them in the next copy. Runs on the active
//! controller, and executes the decisions of [`highwater_mirror::rollback`].

use crate::groups::{TargetGroups, query_coordinators, read_groups_of_all_stages, send_to_coordinators};
use crate::syncing::{SyncRoundKind, run_round};
use crate::{MirrorService, commit_error};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{MetadataImage, Record, SavedOffsetsState};
use highwater_core::sorted::SortedSet;
use highwater_mirror::awaited_copies::reserve_names;
use highwater_mirror::error::SourceError;
use highwater_mirror::idle_groups::resolve_copied_offsets;
use highwater_mirror::message::{
    GroupCommitOutcome, MirrorBrokerReply, MirrorBrokerRequest, MirrorControlReply, MirrorRejection,
};
use highwater_mirror::offsets::{SourceGroup, TargetOffsets};
use highwater_mirror::plan;
use highwater_mirror::rollback::{self, RestoreAction};
use highwater_mirror::{saved_offsets, saved_settings};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The longest that saving offsets delays a deletion. A topic must remain deletable without a group coordinator.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);
const SAVE_RETRY_DELAY: Duration = Duration::from_millis(200);
/// The longest that a deletion waits for a mirror to read the source's offsets.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);

fn copies_to_save(image: &MetadataImage, name: &str) -> Vec<TopicId> {
    let copies = image.mirrors().topics_of(name).filter(|(_, copy)| !copy.phase.is_writable());
    copies.map(|(id, _)| id).filter(|id| rollback::should_save_offsets(image, *id)).collect()
}

impl MirrorService {
    pub(crate) async fn delete(
        self: &Arc<Self>,
        name: &str,
        delete_topics: bool,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        if delete_topics {
            let topics = copies_to_save(&self.host.image(), name);
            self.save_offsets_before_deletion(&topics, None).await;
        }
        let image = self.host.image();
        // Without a coordinator the deletion proceeds, and a later copy reports any offsets that it cannot restore.
        if image.supports_redundancy()
            && image.mirrors().is_add_only(name)
            && let Ok(groups) = read_groups_of_all_stages(self, name).await
        {
            self.commit(|image| {
                plan::delete(image, name, delete_topics)?;
                Ok((rollback::save_last_copied_offsets(image, name, &groups), ()))
            })
            .await?;
        }
        self.commit(|image| plan::delete(image, name, delete_topics)).await.map(MirrorControlReply::Done)
    }

    pub(crate) async fn preview_deletion(self: &Arc<Self>, name: &str) -> MirrorControlReply {
        let mut image = (*self.host.image()).clone();
        let topics = copies_to_save(&image, name);
        if !topics.is_empty() {
            let groups = timeout(SAVE_TIMEOUT, self.read_groups_in(&topics)).await.ok();
            image = image.replayed(&self.plan_save(&image, &topics, groups.as_ref()));
        }
        MirrorControlReply::Done(plan::deletion_notes(&image, name))
    }

    pub(crate) async fn forget_group(
        self: Arc<Self>,
        cluster_id: String,
        group: String,
        should_execute: bool,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let mut runs = Vec::from_iter(self.running.lock().values().cloned());
        runs.retain(|run| run.mirror.cluster_id == cluster_id);
        // A round in progress could still restore the offsets.
        let mut round_guards = Vec::new();
        for run in &runs {
            round_guards.push(run.syncing.round_state.lock().await);
        }
        let notes = self.commit(|image| {
            let (records, notes) = saved_offsets::forget_group(image, &cluster_id, &group)?;
            Ok((if should_execute { records } else { Vec::new() }, notes))
        });
        let reply = notes.await.map(MirrorControlReply::Done);
        drop(round_guards);
        reply
    }

    /// Sends the active controller a coordinator's `request` to discard saved offsets. Returns whether the controller has
    /// confirmed that.
    pub async fn notify_controller(self: &Arc<Self>, request: MirrorBrokerRequest) -> bool {
        let Some(controller) = self.host.active_controller() else { return false };
        let requests = vec![(controller, request)];
        self.send_requests(requests, SAVE_TIMEOUT).await == [Some(MirrorBrokerReply::Discarded(true))]
    }

    /// Saves the offsets that groups have committed in the copies `topics`. If the coordinators take longer than
    /// `time_limit` or `SAVE_TIMEOUT`, records the loss instead, so that the next copy reports it.
    pub async fn save_offsets_before_deletion(
        self: &Arc<Self>,
        topics: &[TopicId],
        time_limit: Option<Duration>,
    ) {
        if topics.is_empty() || !self.host.is_active_controller() {
            return;
        }
        let time_limit = time_limit.unwrap_or(SAVE_TIMEOUT).min(SAVE_TIMEOUT);
        let started_at = Instant::now();
        let groups = timeout(time_limit, self.read_groups_in(topics)).await.ok();
        let saved = self.commit(|image| Ok((self.plan_save(image, topics, groups.as_ref()), ()))).await;
        let mut is_saved = saved.is_ok() && groups.is_some();
        if is_saved && let Some(mut groups) = groups {
            let remaining = || time_limit.saturating_sub(started_at.elapsed());
            // The offsets are saved even if the source is too slow.
            let _ = timeout(remaining(), self.sync_consumed_mirrors(&groups)).await;
            let _ =
                timeout(remaining().min(SOURCE_TIMEOUT), self.discard_diverged_offsets(&mut groups)).await;
            // The rounds may have found a divergence or an offset conflict.
            is_saved =
                self.commit(|image| Ok((self.plan_save(image, topics, Some(&groups)), ()))).await.is_ok();
        }
        if !is_saved {
            tracing::warn!(
                "failed to save the group offsets of a deleted copy; a new copy may get the source's"
            );
        }
    }

    /// Compares the topics that `groups` have consumed with their sources, because only a running copy notices a
    /// divergence by itself.
    async fn discard_diverged_offsets(self: &Arc<Self>, groups: &mut TargetGroups) {
        let image = self.host.image();
        let mut consumed = SortedSet::new();
        for (id, topic) in groups.values().flat_map(|group| group.topics.iter()) {
            if topic.is_active_locally {
                consumed.extend(rollback::source_and_name(&image, *id));
            }
        }
        let runs = Vec::from_iter(self.running.lock().values().cloned());
        for run in runs {
            let topics = Vec::from_iter(
                consumed.iter().filter(|it| it.0 == run.mirror.cluster_id).map(|it| it.1.clone()),
            );
            if topics.is_empty() {
                continue;
            }
            let reports = self.collect_reports(&run.name).await;
            if let Ok(logs) = self.confirm_records(&run, &topics, &reports).await {
                logs.discard_diverged_offsets(groups);
            }
        }
    }

    fn plan_save(
        &self,
        image: &MetadataImage,
        topics: &[TopicId],
        groups: Option<&TargetGroups>,
    ) -> Vec<Record> {
        let now = self.host.now().wall;
        let mut records = match groups {
            Some(groups) => rollback::save_target_offsets(image, topics, groups, now),
            None => rollback::record_unsaved_offsets(image, topics, now),
        };
        records.extend(rollback::record_repeated_copies(image, topics));
        records.extend(reserve_names(image, topics));
        records.extend(saved_settings::save(image, topics));
        records
    }

    /// Retries until all coordinators have reported their groups' offsets in `topics`.
    async fn read_groups_in(self: &Arc<Self>, topics: &[TopicId]) -> TargetGroups {
        let request = |coordinators| MirrorBrokerRequest::GroupStatusesIn(topics.to_vec(), coordinators);
        loop {
            if let Ok(groups) = query_coordinators(self, &request).await {
                return groups;
            }
            sleep(SAVE_RETRY_DELAY).await;
        }
    }

    async fn sync_consumed_mirrors(self: &Arc<Self>, groups: &TargetGroups) {
        // A group may have migrated since the last round, which then has not recorded its offsets at the source.
        let image = self.host.image();
        let mut names = SortedSet::new();
        for (id, topic) in groups.values().flat_map(|group| group.topics.iter()) {
            names.extend(
                image.mirrors().topic(*id).filter(|_| topic.is_active_locally).map(|it| it.mirror.clone()),
            );
        }
        for name in names {
            let (this, Some(run)) = (self.clone(), self.find_run(&name)) else { continue };
            // The timeout must not cancel a round halfway, so the round has its own task. It logs its own failure.
            let round = tokio::spawn(async move { run_round(&this, &run, SyncRoundKind::Complete).await });
            drop(timeout(SOURCE_TIMEOUT, round).await);
        }
    }
}

/// Records where migrated groups stopped at the source, and restores the offsets of deleted copies.
/// `source_groups` is `None` if either cluster's groups are incomplete.
pub(crate) async fn sync_saved_offsets(
    mirrors: &Arc<MirrorService>,
    target: TargetOffsets<'_>,
    source_groups: Option<&[SourceGroup]>,
) -> Result<(), SourceError> {
    let now = mirrors.host.now().wall;
    if let Some(groups) = source_groups {
        let resolve = |image: &MetadataImage| resolve_copied_offsets(image, target.mirror, groups, now);
        if !resolve(target.image).is_empty() {
            mirrors.commit(|image| Ok((resolve(image), ()))).await.map_err(commit_error)?;
        }
    }
    restore_saved_offsets(mirrors, target, source_groups).await
}

async fn restore_saved_offsets(
    mirrors: &Arc<MirrorService>,
    target: TargetOffsets<'_>,
    source_groups: Option<&[SourceGroup]>,
) -> Result<(), SourceError> {
    let restores = rollback::plan_restore(target, source_groups);
    let mut commits = Vec::new();
    for restore in &restores {
        if let RestoreAction::Commit(offsets) = &restore.action {
            commits.push(offsets.clone());
        }
    }
    let mut outcomes =
        send_to_coordinators(mirrors, &commits, MirrorBrokerRequest::Restore).await?.into_iter();
    let mut completed = Vec::new();
    for restore in &restores {
        let outcome = if let RestoreAction::Commit(_) = restore.action { outcomes.next() } else { None };
        let state = match (&restore.action, outcome) {
            (RestoreAction::Discard(state), _) => *state,
            (RestoreAction::Follow, _) => SavedOffsetsState::Restored,
            (_, Some(GroupCommitOutcome::ActiveInTarget)) => SavedOffsetsState::GroupActive,
            (_, Some(GroupCommitOutcome::Committed)) => SavedOffsetsState::Restored,
            _ => continue,
        };
        completed.push((restore, state));
    }
    let reverted = |image: &MetadataImage| match source_groups {
        Some(_) => saved_offsets::discard_reverted(TargetOffsets { image, ..target }),
        None => Vec::new(),
    };
    let source_groups = source_groups.unwrap_or_default();
    let now = mirrors.host.now().wall;
    // Planning inside a commit blocks the controller, so first check outside it whether anything has changed.
    if completed.is_empty()
        && reverted(target.image).is_empty()
        && rollback::record_source_commits(target, source_groups).is_empty()
        && rollback::save_source_offsets(&mirrors.host.image(), source_groups, target.groups, now).is_empty()
    {
        return Ok(());
    }
    let committed = mirrors.commit(|image| {
        let mut records = rollback::save_source_offsets(image, source_groups, target.groups, now);
        records.extend(rollback::record_source_commits(TargetOffsets { image, ..target }, source_groups));
        records.extend(completed.iter().flat_map(|(restore, state)| restore.complete(image, *state)));
        records.extend(reverted(image));
        Ok((records, ()))
    });
    committed.await.map_err(commit_error)
}
