//! Selects the branch, backup and topic that the operator's request refers to. If several fit, the command lists them.

use super::{BackupSearch, Candidate, RestoreCommand, RestoreError, RestoreHost, TopicPresence};
use crate::backup::BackupName;
use crate::history::{self, BackupSummary, Branch, History, SelectedBackup, UploadFilter};
use crate::relocation::StoreMove;
use crate::restore::later_uploads::find_ends_of_uploads;
use crate::restore::{PointInTime, RestoreOptions, RestorePlan, RestoreScope, RestoreState};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::ids::TopicId;
use highwater_core::metadata::restoration::ExistingTopic;
use highwater_core::time::Timestamp;

/// The position in a store's history that a restore brings back.
#[derive(Debug)]
pub struct Selection {
    pub selected: SelectedBackup,
    /// The id of the selected branch, which may have inherited the backup from another one.
    pub branch: u32,
    /// Whether the backup is the newest of its branch.
    pub is_newest: bool,
    /// The ids of the store's other branches.
    pub other_branches: Vec<u32>,
    /// The time up to which the logs are extended. `None` if the backup is restored as it is.
    pub point: Option<PointInTime>,
    /// Whether the operator gave no time, and `point` is the time of the last record that was uploaded after the backup.
    pub is_end_of_store: bool,
    /// Whether the operator's time leaves out records that were uploaded after the newest backup of the branch. Only the
    /// restore of a cluster determines this.
    pub omits_uploads: bool,
    /// The original's id, for the restore of a topic.
    pub topic_id: Option<TopicId>,
    /// Whether that original still exists.
    pub presence: TopicPresence,
    pub(super) history: History,
    /// Whether the cluster has since moved to another store.
    pub(super) has_moved: bool,
    /// Whether the source is neither the target cluster's store nor a copy of it.
    pub(super) is_foreign: bool,
}

impl Selection {
    /// Whether a cluster that is restored by `plan` lacks something that the branch has, and so starts a new branch.
    pub const fn starts_branch(&self, plan: &RestorePlan) -> bool {
        !self.is_newest || self.omits_uploads || !plan.damage.is_empty()
    }

    /// Whether this is the branch of the target cluster's `generation`. Branches and clones share topic ids, so an id
    /// identifies a log only there.
    pub(super) fn is_own_history(&self, generation: u32) -> bool {
        !self.is_foreign && self.is_on_branch_of(generation)
    }

    /// Whether the cluster of `generation` continues the selected branch.
    pub(super) fn is_on_branch_of(&self, generation: u32) -> bool {
        self.history.branch_of_generation(generation) == Some(self.branch)
    }
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Returns the only position in the source's history that fits the request. `existing` are the current topics of
    /// the source's owner, if they are known.
    pub(super) async fn select(
        &self,
        options: RestoreOptions,
        existing: Option<&[ExistingTopic]>,
    ) -> Result<Selection, RestoreError> {
        let history =
            self.request(self.source, "listing the backups", history::load(&*self.source.store)).await?;
        let has_moved = self.check_move(&history).await?;
        if self.params.branch.is_none()
            && let Some(branch) = self.params.at.and_then(|at| history.unsaved_branch(at))
        {
            return Err(RestoreError::BeforeFirstBackup { branch: branch.id, first: branch.backups[0].time });
        }
        let mut candidates = Vec::new();
        let mut newest = Vec::new();
        let mut branches = Vec::new();
        let mut unreadable_branch = None;
        for branch in history.fitting_branches(self.params.at, self.params.branch) {
            let backups = history.base_backups(branch, self.params.at);
            let Some(selection) = self.read_newest(&history, branch, &backups).await? else {
                unreadable_branch = unreadable_branch.or((!backups.is_empty()).then_some(branch.id));
                continue;
            };
            match &self.params.topic {
                Some(name) => {
                    candidates.extend(self.topic_candidates(branch, &selection, name, options).await?);
                }
                None => candidates.push(Candidate {
                    branch: selection.branch,
                    summary: BackupSummary::of_cluster(&selection.selected.backup),
                    presence: TopicPresence::Unknown,
                    origin: None,
                }),
            }
            newest.push(selection);
            branches.push(branch);
        }
        candidates
            .retain(|candidate| self.params.topic_id.is_none_or(|id| candidate.summary.topic_id == Some(id)));
        if let Some(existing) = existing {
            resolve_presence(&mut candidates, existing, history.branch_of_generation(options.generation));
        }
        if let Some((unreadable, readable)) = unreadable_branch.zip(candidates.first())
            && self.params.branch.is_none()
        {
            return Err(RestoreError::UnreadableBranch { unreadable, readable: readable.branch });
        }
        let Candidate { branch: id, summary, presence, .. } = match &candidates[..] {
            [] => return Err(self.failed_search(&history, &newest)),
            [only] => *only,
            _ => {
                Box::pin(self.read_origins(&mut candidates)).await?;
                return Err(RestoreError::Ambiguous {
                    topic: self.params.topic.clone(),
                    candidates,
                    current_branch: history.current_branch(),
                });
            }
        };
        let index =
            newest.iter().position(|selection| selection.branch == id).expect("a candidate is in a branch");
        let mut selection = newest.swap_remove(index);
        if selection.selected.backup.name != summary.backup {
            selection = self.read_last_with_topic(&history, branches[index], summary.backup).await?;
        }
        let reading = history::find_rival_writers(
            &*self.source.store,
            &history,
            &selection.selected.backup,
            self.params.at,
        );
        let writers = self.request(self.source, "checking who wrote the backups", Box::pin(reading)).await?;
        if !writers.is_empty() {
            return Err(RestoreError::MergedStores(writers));
        }
        selection.selected.unreadable.iter().for_each(|reason| self.host.warn_skipped_backup(reason));
        let is_foreign = self.params.is_read_only && existing.is_none();
        let mut selection =
            Selection { topic_id: summary.topic_id, presence, has_moved, is_foreign, ..selection };
        // The cluster backs up a live original for this restore, so any later upload has only newer records.
        let is_just_saved = presence == TopicPresence::Exists
            && !self.params.is_read_only
            && selection.is_on_branch_of(options.generation);
        match self.params.at {
            None if is_just_saved => {}
            None => {
                if let Some(end) = Box::pin(self.find_end_of_store(&selection)).await? {
                    let point = self.point_after(&history, branches[index], &mut selection.selected, end);
                    selection.point = Some(point.await?);
                    selection.is_end_of_store = true;
                }
            }
            Some(at) if selection.is_newest && selection.topic_id.is_none() => {
                let end = Box::pin(self.find_end_of_store(&selection)).await?;
                selection.omits_uploads = end.is_some_and(|end| end > at);
            }
            Some(_) => {}
        }
        Ok(selection)
    }

    /// Returns the time of the last record that was uploaded after the selected backup, as some are before a crash.
    async fn find_end_of_store(&self, selection: &Selection) -> Result<Option<Timestamp>, RestoreError> {
        let backup = &selection.selected.backup;
        let uploads = selection.history.uploads_from(selection.branch, backup.name);
        let mut topics = Vec::from_iter(selection.topic_id);
        // A record can reach a backup before its schema does. After an older backup, the later schemas may instead
        // belong to the successor of a deleted topic.
        if selection.topic_id.is_some() && selection.is_newest && !self.params.skip_schemas {
            topics.push(SCHEMAS_TOPIC_ID);
        }
        let search = find_ends_of_uploads(&*self.source.store, backup, &uploads, &topics);
        let ends = self.request(self.source, "searching for later uploads", search).await?;
        Ok(ends.into_values().max())
    }

    /// Rejects a request for a state that the cluster reached after it had moved to another store. Otherwise,
    /// reports any move, and returns whether there was one.
    async fn check_move(&self, history: &History) -> Result<bool, RestoreError> {
        let reading = StoreMove::find(&*self.source.store, history);
        let Some(moved) = self.request(self.source, "checking for a move", reading).await? else {
            return Ok(false);
        };
        // Such a request asks for what this store has, and the new store may lack the topic.
        let is_topic_import =
            self.params.is_read_only && self.params.topic.is_some() && self.params.at.is_none();
        if !is_topic_import && moved.needs_new_store(self.params.at, self.params.branch) {
            return Err(RestoreError::StoreMoved { url: self.source.url.clone(), moved: Box::new(moved) });
        }
        self.host.warn_moved_store(&moved.notice);
        Ok(true)
    }

    /// Sets the origin of each candidate topic that a restore has created.
    async fn read_origins(&self, candidates: &mut [Candidate]) -> Result<(), RestoreError> {
        for candidate in candidates {
            let Some(id) = candidate.summary.topic_id else { continue };
            candidate.origin = self.read_lineage(self.source, id).await?.origin();
        }
        Ok(())
    }

    /// Reads the newest readable one of `backups`, which are in the history of `branch`.
    async fn read_newest(
        &self,
        history: &History,
        branch: &Branch,
        backups: &[BackupName],
    ) -> Result<Option<Selection>, RestoreError> {
        let reading = history::newest_backup(&*self.source.store, backups);
        let Some(mut selected) = self.request(self.source, "reading the newest backup", reading).await?
        else {
            return Ok(None);
        };
        let name = selected.backup.name;
        let point = match self.params.at {
            Some(at) if !branch.has_backup_at(at) => {
                Some(self.point_after(history, branch, &mut selected, at).await?)
            }
            _ => None,
        };
        let id = self.params.branch.unwrap_or(branch.id);
        Ok(Some(Selection {
            has_moved: false,
            is_foreign: false,
            selected,
            branch: id,
            is_newest: id == branch.id && branch.backups.last() == Some(&name),
            other_branches: history
                .branches
                .iter()
                .map(|other| other.id)
                .filter(|other| *other != id)
                .collect(),
            point,
            is_end_of_store: false,
            omits_uploads: false,
            topic_id: None,
            presence: TopicPresence::Unknown,
            history: history.clone(),
        }))
    }

    /// Reads `name`, the last readable backup of a deleted topic. If the next one is unreadable, it may have the topic too.
    async fn read_last_with_topic(
        &self,
        history: &History,
        branch: &Branch,
        name: BackupName,
    ) -> Result<Selection, RestoreError> {
        let mut selection = self
            .read_newest(history, branch, &[name])
            .await?
            .ok_or_else(|| self.failed_search(history, &[]))?;
        if let Some(next) = history.successors(branch.id, name).first() {
            let reading = history::load_backup(&*self.source.store, *next);
            let reason = self.request(self.source, "reading the next backup", reading).await?.err();
            let unreadable = &mut selection.selected.unreadable;
            unreadable.extend(reason.filter(|reason| !unreadable.contains(reason)));
        }
        Ok(selection)
    }

    /// Returns the time `at` with the backup that follows the `selected` one. That backup shows the revocations and new
    /// topics before `at`, so `selected` records it if it is unreadable.
    async fn point_after(
        &self,
        history: &History,
        branch: &Branch,
        selected: &mut SelectedBackup,
        at: Timestamp,
    ) -> Result<PointInTime, RestoreError> {
        let uploads = Box::pin(self.read_upload_filter(history, branch, selected.backup.name)).await?;
        let is_latest = self.params.at.is_none();
        for name in history.successors(branch.id, selected.backup.name) {
            let reading = history::load_backup(&*self.source.store, name);
            match self.request(self.source, "reading the next backup", reading).await? {
                Ok(next) => return Ok(PointInTime { at, uploads, next: Some(next.image), is_latest }),
                Err(reason) if !selected.unreadable.contains(&reason) => selected.unreadable.push(reason),
                Err(_) => {}
            }
        }
        Ok(PointInTime { at, uploads, next: None, is_latest })
    }

    /// Returns the filter for the uploads after `backup`, including those that a clone's uploads resemble.
    async fn read_upload_filter(
        &self,
        history: &History,
        branch: &Branch,
        backup: BackupName,
    ) -> Result<UploadFilter, RestoreError> {
        let mut uploads = history.uploads_from(branch.id, backup);
        let mut previous = backup;
        for name in history.successors(branch.id, backup) {
            if name.generation != previous.generation && uploads.is_forked(previous.generation) {
                let reading = history::load_backup(&*self.source.store, name);
                let Ok(next) = self.request(self.source, "reading a later backup", reading).await? else {
                    continue;
                };
                uploads.add_manifests(&next.image);
            }
            previous = name;
        }
        Ok(uploads)
    }

    /// Returns the topics of `branch` that `name` may refer to. With a time, these are the topics that had the name
    /// then. If none had, or without a time, they are all that have had it before.
    async fn topic_candidates(
        &self,
        branch: &Branch,
        newest: &Selection,
        name: &str,
        options: RestoreOptions,
    ) -> Result<Vec<Candidate>, RestoreError> {
        let backup = &newest.selected.backup;
        let current =
            backup.image.topic(name).map(|topic| BackupSummary::of_topic(backup.name, &backup.image, topic));
        let created = self.topic_created_after(newest, name, options).await?;
        let mut found = Vec::from_iter(current.into_iter().chain(created));
        let is_decided = match self.params.topic_id {
            Some(id) => found.iter().any(|summary| summary.topic_id == Some(id)),
            None => self.params.at.is_some() && !found.is_empty(),
        };
        if !is_decided {
            let mut backups = newest.history.base_backups(branch, self.params.at);
            backups.extend(branch.backups_until(self.params.at));
            backups.sort_unstable();
            backups.dedup();
            let action = format!("searching {} backups for the topic {name}", backups.len());
            found = self
                .request(self.source, &action, history::find_topics(&*self.source.store, &backups, name))
                .await?;
        }
        let is_deleted = |summary: &BackupSummary| {
            summary.backup < backup.name || created.is_some_and(|created| created != *summary)
        };
        Ok(found
            .iter()
            .map(|summary| Candidate {
                branch: newest.branch,
                summary: *summary,
                presence: if is_deleted(summary) { TopicPresence::Deleted } else { TopicPresence::Unknown },
                origin: None,
            })
            .collect())
    }

    /// Returns the topic `name` if it is newer than the backup, but is known to have existed at the requested time.
    async fn topic_created_after(
        &self,
        newest: &Selection,
        name: &str,
        options: RestoreOptions,
    ) -> Result<Option<BackupSummary>, RestoreError> {
        let backup = &newest.selected.backup;
        let topic = newest.point.as_ref().and_then(|point| point.next.as_ref()?.topic(name));
        let Some(id) = topic.map(|topic| topic.id).filter(|id| backup.image.topic_by_id(*id).is_none())
        else {
            return Ok(None);
        };
        let RestoreState { image, .. } =
            self.read_state(backup, newest.point.as_ref(), RestoreScope::Topic(id, name), options).await?;
        Ok(image.topic_by_id(id).map(|topic| BackupSummary::of_topic(backup.name, &image, topic)))
    }

    fn failed_search(&self, history: &History, newest: &[Selection]) -> RestoreError {
        let topics = newest.iter().flat_map(|selection| selection.selected.backup.image.topics());
        RestoreError::NoBackup(Box::new(BackupSearch {
            url: self.source.url.clone(),
            params: self.params.clone(),
            branches: history.branches.clone(),
            other_topics: topics.map(|topic| topic.name.to_string()).collect(),
        }))
    }
}

/// Compares `candidates` with the `existing` topics of the cluster, whose backups may not record a recent deletion.
fn resolve_presence(candidates: &mut [Candidate], existing: &[ExistingTopic], own_branch: Option<u32>) {
    for candidate in candidates.iter_mut().filter(|candidate| candidate.presence == TopicPresence::Unknown) {
        if existing.iter().any(|topic| Some(topic.id) == candidate.summary.topic_id) {
            candidate.presence = TopicPresence::Exists;
        } else if own_branch == Some(candidate.branch) {
            candidate.presence = TopicPresence::Deleted;
        }
    }
}
