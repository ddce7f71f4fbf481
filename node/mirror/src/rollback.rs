//! Saves the groups' offsets before a copy is deleted, and commits them in the next copy. Runs on the active
//! controller, and executes the decisions of [`highwater_mirror::rollback`].

use crate::groups::{query_coordinators, send_to_coordinators};
use crate::syncing::{SyncRoundKind, run_round};
use crate::{MirrorService, commit_error};
use highwater_core::ids::TopicId;
use highwater_core::sorted::SortedSet;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::MirrorFinding;
use highwater_mirror::message::{
    GroupCommitOutcome, MirrorBrokerRequest, MirrorControlReply, MirrorRejection,
};
use highwater_mirror::offsets::{SourceGroup, TargetOffsets};
use highwater_mirror::plan;
use highwater_mirror::rollback::{self, RestoreAction};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The longest that saving offsets delays a deletion. A topic must remain deletable without a group coordinator.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);
const SAVE_RETRY_DELAY: Duration = Duration::from_millis(200);
/// The longest that a deletion waits for a mirror to read the source's offsets.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);

impl MirrorService {
    pub(crate) async fn delete(
        self: &Arc<Self>,
        name: &str,
        delete_topics: bool,
    ) -> Result<MirrorControlReply, MirrorRejection> {
        if delete_topics {
            let image = self.host.image();
            let mut topics = Vec::from_iter(image.mirrors().topics_of(name).map(|(id, _)| id));
            topics.retain(|id| {
                image.mirrors().role_of(*id).is_some() && rollback::should_save_offsets(&image, *id)
            });
            self.save_offsets_before_deletion(&topics, None).await;
        }
        self.commit(|image| plan::delete(image, name, delete_topics)).await.map(MirrorControlReply::Done)
    }

    /// Saves the offsets that groups have committed in the copies `topics`. Logs a warning if that fails, or takes
    /// longer than `time_limit` or `SAVE_TIMEOUT`.
    pub async fn save_offsets_before_deletion(
        self: &Arc<Self>,
        topics: &[TopicId],
        time_limit: Option<Duration>,
    ) {
        if topics.is_empty() || !self.host.is_active_controller() {
            return;
        }
        let time_limit = time_limit.unwrap_or(SAVE_TIMEOUT).min(SAVE_TIMEOUT);
        if !matches!(timeout(time_limit, self.save_offsets(topics)).await, Ok(Ok(()))) {
            tracing::warn!(
                "failed to save the group offsets of a deleted copy; a new copy may get the source's"
            );
        }
    }

    async fn save_offsets(self: &Arc<Self>, topics: &[TopicId]) -> Result<(), MirrorRejection> {
        let request = |coordinators| MirrorBrokerRequest::GroupStatusesIn(topics.to_vec(), coordinators);
        let groups = loop {
            if let Ok(groups) = query_coordinators(self, &request).await {
                break groups;
            }
            sleep(SAVE_RETRY_DELAY).await;
        };
        let save = || {
            self.commit(|image| {
                Ok((rollback::save_target_offsets(image, topics, &groups, self.host.now().wall), ()))
            })
        };
        save().await?;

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
        // The rounds may have found a divergence or an offset conflict.
        save().await
    }
}

/// Records where migrated groups stopped at the source, and restores the offsets of deleted copies. Returns a finding
/// for each restore that is still pending. `source_groups` is `None` if either cluster's groups are incomplete.
pub(crate) async fn sync_saved_offsets(
    mirrors: &Arc<MirrorService>,
    target: TargetOffsets<'_>,
    source_groups: Option<&[SourceGroup]>,
) -> Result<Vec<MirrorFinding>, SourceError> {
    let restores = rollback::plan_restore(target, source_groups);
    let mut commits = Vec::new();
    for restore in &restores {
        if let RestoreAction::Commit(offsets) = &restore.action {
            commits.push(offsets.clone());
        }
    }
    let mut outcomes =
        send_to_coordinators(mirrors, &commits, MirrorBrokerRequest::Restore).await?.into_iter();
    let mut findings = Vec::new();
    let mut completed = Vec::new();
    for restore in &restores {
        let outcome = if let RestoreAction::Commit(_) = restore.action { outcomes.next() } else { None };
        let discard_reason = match (&restore.action, outcome) {
            (RestoreAction::Discard(reason), _) => Some(*reason),
            (_, Some(GroupCommitOutcome::ActiveInTarget)) => Some("the group is in use"),
            (_, Some(GroupCommitOutcome::Committed)) => None,
            _ => {
                findings.push(restore.pending_finding());
                continue;
            }
        };
        if let Some(reason) = discard_reason {
            let group = &*restore.key.group;
            let topic = &*restore.topic.name;
            tracing::warn!(group, topic, "discarding the offsets of a deleted copy: {reason}");
        }
        completed.push(restore);
    }
    let source_groups = source_groups.unwrap_or_default();
    let now = mirrors.host.now().wall;
    // Planning inside a commit blocks the controller, so first check outside it whether anything has changed.
    if completed.is_empty()
        && rollback::save_source_offsets(target.image, source_groups, target.groups, now).is_empty()
    {
        return Ok(findings);
    }
    let committed = mirrors.commit(|image| {
        let mut records = rollback::save_source_offsets(image, source_groups, target.groups, now);
        records.extend(completed.iter().filter_map(|restore| restore.complete(image)));
        Ok((records, findings))
    });
    committed.await.map_err(commit_error)
}
