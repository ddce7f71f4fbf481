//! The steps of a restore that need only the stores: selecting a backup, planning, and copying.

use super::{BackupSearch, RestoreActivity, RestoreCommand, RestoreError, RestoreHost, RestoreStore};
use crate::backup::{self, BackupName, MetadataBackup};
use crate::ownership::{self, OwnershipMarker};
use crate::restore::{self, CopyParams, RestoreOptions, RestorePlan, RestoreScope, SelectedBackup};
use highwater_core::ids::TopicId;
use highwater_core::metadata::is_internal;
use highwater_core::time::Timestamp;
use std::fmt::Display;

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Awaits `requests` to `store`. `action` describes them in progress reports and errors.
    pub(super) async fn request<T, E: Display>(
        &self,
        store: &RestoreStore,
        action: &str,
        requests: impl Future<Output = Result<T, E>>,
    ) -> Result<T, RestoreError> {
        let activity = RestoreActivity::StoreRequests { action, url: &store.url };
        self.host.perform(activity, requests).await.map_err(|error| RestoreError::StoreRequest {
            action: action.to_owned(),
            url: store.url.clone(),
            reason: error.to_string(),
        })
    }

    /// Reads the ownership marker of the cluster that owns `store`.
    pub(super) async fn newest_marker(&self, store: &RestoreStore) -> Result<OwnershipMarker, RestoreError> {
        let reading = ownership::newest(&*store.store, None);
        let newest = self.request(store, "reading the ownership markers", reading).await?;
        newest.ok_or_else(|| RestoreError::UnusedStore { url: store.url.clone() })
    }

    /// Lists the backups in `store`, oldest first.
    pub(super) async fn list_backups(&self, store: &RestoreStore) -> Result<Vec<BackupName>, RestoreError> {
        self.request(store, "listing the backups", backup::list(&*store.store)).await
    }

    /// Selects the newest readable backup at or before `at`.
    pub(super) async fn select_backup(&self, at: Option<Timestamp>) -> Result<SelectedBackup, RestoreError> {
        let names = self.list_backups(self.source).await?;
        let reading = restore::newest_backup(&*self.source.store, &names, at);
        let Some(selected) = self.request(self.source, "reading the newest backup", reading).await? else {
            return Err(RestoreError::NoBackup(self.failed_search(None, at, names)));
        };
        self.warn_skipped_backups(&selected);
        Ok(selected)
    }

    /// Returns the id of the topic that has this name in the newest backup.
    pub(super) async fn topic_in_newest_backup(&self, name: &str) -> Result<Option<TopicId>, RestoreError> {
        Ok(self.select_backup(None).await?.backup.image.topic(name).map(|topic| topic.id))
    }

    /// Selects the topic that `name` refers to, and the newest backup that contains it. `current` is the topic
    /// that has the name now.
    ///
    /// If the operator gave a time, the name refers to the last topic that had it until then. Otherwise it refers
    /// to the deleted topic, if there is one.
    pub(super) async fn select_backup_with_topic(
        &self,
        name: &str,
        current: Option<TopicId>,
    ) -> Result<(SelectedBackup, TopicId), RestoreError> {
        let at = self.params.at;
        let store = &*self.source.store;
        let names = self.list_backups(self.source).await?;
        let action = format!("searching {} backups for the topic {name}", names.len());
        let topics =
            self.request(self.source, &action, restore::topics_with_name(store, &names, at, name)).await?;
        let deleted = Vec::from_iter(topics.iter().filter(|(id, _)| at.is_none() && Some(*id) != current));
        if deleted.len() > 1 {
            let last_backups = deleted.iter().map(|(_, last)| last.time).collect();
            return Err(RestoreError::AmbiguousTopic { name: name.to_owned(), last_backups });
        }
        let Some(&(id, _)) = deleted.first().copied().or(topics.first()) else {
            let mut search = self.failed_search(Some(name), at, names);
            if let Ok(newest) = self.select_backup(at).await {
                search.other_topics.extend(newest.backup.image.topics().map(|topic| topic.name.to_string()));
            }
            return Err(RestoreError::NoBackup(search));
        };
        let has_id = |candidate: TopicId| candidate == id;
        let reading = restore::newest_backup_with_topic(store, &names, at, name, &has_id);
        let Some((selected, id)) = self.request(self.source, &action, reading).await? else {
            return Err(RestoreError::NoBackup(self.failed_search(Some(name), at, names)));
        };
        self.warn_skipped_backups(&selected);
        Ok((selected, id))
    }

    fn failed_search(
        &self,
        topic: Option<&str>,
        at: Option<Timestamp>,
        backups: Vec<BackupName>,
    ) -> Box<BackupSearch> {
        let url = self.source.url.clone();
        Box::new(BackupSearch { url, topic: topic.map(str::to_owned), at, backups, other_topics: Vec::new() })
    }

    fn warn_skipped_backups(&self, selected: &SelectedBackup) {
        for reason in &selected.unreadable {
            self.host.warn_skipped_backup(reason);
        }
    }

    /// Plans the restore of `backup`, and adds the operator's settings and permissions to the plan.
    pub(super) async fn plan(
        &self,
        backup: &MetadataBackup,
        scope: RestoreScope<'_>,
        options: RestoreOptions,
    ) -> Result<RestorePlan, RestoreError> {
        let RestoreStore { url, store, progress } = self.source;
        let planning = restore::plan(&**store, backup, scope, options, progress);
        let planned = self.host.perform(RestoreActivity::Planning(self.source), planning).await;
        let mut plan = planned.map_err(|error| RestoreError::PlanningFailed { url: url.clone(), error })?;
        plan.restoration.conditions.allow_weaker_settings = self.params.allow_weaker_settings;
        for topic in plan.restoration.topics.iter_mut().filter(|topic| !is_internal(&topic.name)) {
            topic.settings.extend(self.params.settings.iter().cloned());
        }
        Ok(plan)
    }

    /// Copies the objects of `plan` into `target`. Fails if that finds a loss which the operator has not allowed.
    pub(super) async fn copy(
        &self,
        plan: &mut RestorePlan,
        target: &RestoreStore,
        options: RestoreOptions,
    ) -> Result<(), RestoreError> {
        let source = self.source;
        let params = CopyParams {
            source: &*source.store,
            target: &*target.store,
            options,
            progress: &source.progress,
        };
        let copied = self.host.perform(RestoreActivity::Copying { source, target }, plan.copy(params)).await;
        copied.map_err(|error| RestoreError::CopyFailed { url: target.url.clone(), error })?;
        self.check_losses(plan).map_err(|loss| RestoreError::LossDuringCopy(Box::new(loss)))
    }

    /// Writes the objects that end open transactions and lower offsets.
    pub(super) async fn write_repairs(
        &self,
        plan: &RestorePlan,
        store: &RestoreStore,
    ) -> Result<(), RestoreError> {
        self.request(store, "writing the repairs", plan.write_repairs(&*store.store)).await
    }
}
