//! The steps of a restore that need only the stores: identifying the owner, planning, and copying.

use super::{
    RestoreActivity, RestoreCommand, RestoreError, RestoreHost, RestoreStore, Selection, TopicPresence,
};
use crate::backup::{self, BackupName, MetadataBackup};
use crate::ownership::{self, IdentifiedOwner, OwnershipMarker};
use crate::restore::access::{find_earlier_acls, find_last_acls, read_acl_history};
use crate::restore::expired_records::{find_dropped_records, find_expired_records};
use crate::restore::later_uploads::find_unsaved_topics;
use crate::restore::other_branches::find_branches_ahead;
use crate::restore::point_in_time::later_schemas::{LaterSchemas, schemas_pointer};
use crate::restore::schemas::BackupSchemas;
use crate::restore::{
    self, CopyParams, PointInTime, RestoreOptions, RestorePlan, RestoreScope, RestoreState, schemas,
};
use crate::store::StoreError;
use highwater_core::coordinator::schemas::{Catalog, SchemaId};
use highwater_core::metadata::is_internal;
use highwater_core::metadata::restoration::DefaultAccess;
use highwater_core::security::{Acl, Permission, Resource};
use highwater_core::sorted::SortedSet;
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

    /// Determines which cluster owns `store`. Writes nothing.
    pub(super) async fn identify_owner(&self, store: &RestoreStore) -> Result<IdentifiedOwner, RestoreError> {
        let owner = self
            .request(store, "reading the ownership markers", ownership::identify_owner(&*store.store))
            .await?;
        owner.ok_or_else(|| RestoreError::UnusedStore { url: store.url.clone() })
    }

    /// Returns the marker of the cluster that owns `store`. Writes it again if it is lost, because the target cluster
    /// must read it.
    pub(super) async fn newest_marker(&self, store: &RestoreStore) -> Result<OwnershipMarker, RestoreError> {
        let IdentifiedOwner { marker, is_derived } = self.identify_owner(store).await?;
        if is_derived {
            self.request(
                store,
                "replacing the lost ownership marker",
                ownership::rewrite_marker(&*store.store, &marker),
            )
            .await?;
        }
        Ok(marker)
    }

    /// Lists the backups in `store`, oldest first.
    pub(super) async fn list_backups(&self, store: &RestoreStore) -> Result<Vec<BackupName>, RestoreError> {
        self.request(store, "listing the backups", backup::list(&*store.store)).await
    }

    pub(super) async fn read_source<T>(
        &self,
        reads: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, RestoreError> {
        let result = self.host.perform(RestoreActivity::Planning(self.source), Box::pin(reads)).await;
        result.map_err(|error| RestoreError::PlanningFailed { url: self.source.url.clone(), error })
    }

    /// Returns the state of the topics in `scope` in `backup`, advanced to `point`.
    pub(super) async fn read_state(
        &self,
        backup: &MetadataBackup,
        point: Option<&PointInTime>,
        scope: RestoreScope<'_>,
        options: RestoreOptions,
    ) -> Result<RestoreState, RestoreError> {
        let mut state = RestoreState::from_backup(backup);
        if let Some(point) = point {
            self.read_source(state.advance(
                &*self.source.store,
                point,
                scope,
                options,
                &self.source.progress,
            ))
            .await?;
        }
        Ok(state)
    }

    /// Plans the restore of `selection`, and adds the operator's settings and permissions to the plan. For a topic, also
    /// returns the schemas of its cluster.
    pub(super) async fn plan(
        &self,
        selection: &Selection,
        options: RestoreOptions,
    ) -> Result<(RestorePlan, BackupSchemas), RestoreError> {
        let store = &*self.source.store;
        let progress = &self.source.progress;
        let scope = match selection.topic_id.zip(self.params.topic.as_deref()) {
            Some((id, name)) => RestoreScope::Topic(id, self.restored_name(name)),
            None => RestoreScope::Cluster,
        };
        let backup = &selection.selected.backup;
        let mut state = self.read_state(backup, selection.point.as_ref(), scope, options).await?;
        if let Some(point) = &selection.point
            && !self.params.skip_schemas
        {
            self.read_source(Box::pin(state.add_later_schemas(
                store,
                &backup.image,
                point,
                options,
                progress,
            )))
            .await?;
        }
        let mut plan = self.read_source(restore::plan(store, &state, scope, options, progress)).await?;
        self.read_source(self.add_unsaved_topics(selection, &mut plan)).await?;
        let search = find_expired_records(
            store,
            &selection.history,
            backup.name,
            &plan.partitions,
            &self.params.settings,
        );
        plan.expired_records = self.read_source(search).await?;
        self.add_acls_of_other_backups(selection, &mut plan).await?;
        Box::pin(self.add_last_protection(selection, &state, &mut plan)).await?;
        let mut registry = BackupSchemas::default();
        if matches!(scope, RestoreScope::Cluster) {
            if let Some(earlier) = selection.history.receipts.get(&backup.name.generation) {
                plan.recover_replication(&backup.image, &earlier.details.replication);
            }
            if !self.params.is_read_only {
                let search = Box::pin(find_branches_ahead(store, &selection.history, selection, &plan));
                plan.branches_ahead = self.read_source(search).await?;
            }
            let search = find_dropped_records(store, &selection.history, backup.name, &plan.partitions);
            plan.dropped_records = self.read_source(search).await?;
            let changes = &mut plan.acl_changes;
            self.read_source(changes.compare_with_newest(
                store,
                &selection.history,
                backup.name,
                &state.image,
            ))
            .await?;
            // The receipt of an interrupted run has not used its range. Another store's generations are unrelated.
            let generation = if self.params.is_read_only { u32::MAX } else { options.generation };
            plan.start_new_schema_ids(
                self.read_source(schemas::highest_schemas_epoch(store, &selection.history, generation))
                    .await?,
            );
        } else if !self.params.skip_schemas {
            registry = self.read_source(Box::pin(self.read_registry(selection, &state, &mut plan))).await?;
        }
        if let Some(original) = &mut plan.restoration.protection.topic {
            original.is_foreign = selection.is_foreign;
        }
        plan.restoration.conditions.allow_weaker_settings = self.params.allow_weaker_settings;
        if selection.has_moved {
            plan.resume_tiered_uploads(&self.params.settings);
        }
        for topic in plan.restoration.topics.iter_mut().filter(|topic| !is_internal(&topic.name)) {
            topic.settings.extend(self.params.settings.iter().cloned());
        }
        // A topic that replaces its original receives writes again, and must keep its limits.
        if selection.topic_id.is_some() && selection.presence == TopicPresence::Exists {
            plan.lift_retention(&self.params.settings);
        }
        // The controller refuses a single expired topic unless it has no time against which to check.
        if self.params.allow_expired_records && selection.topic_id.is_some() {
            plan.restoration.conditions.now = None;
        }
        Ok((plan, registry))
    }

    /// Finds the topics that have uploaded records, but are in no backup.
    async fn add_unsaved_topics(
        &self,
        selection: &Selection,
        plan: &mut RestorePlan,
    ) -> Result<(), StoreError> {
        let store = &*self.source.store;
        let backup = &selection.selected.backup;
        let uploads = selection.history.uploads_from(selection.branch, backup.name);
        let is_last = selection.point.as_ref().map_or(self.params.at.is_none(), |point| point.next.is_none());
        if is_last && selection.topic_id.is_none() {
            plan.unsaved_topics = find_unsaved_topics(store, backup, &uploads).await?;
            // The registry's topic has a fixed id, and a restore brings it back without a backup.
            plan.unsaved_topics.retain(|id| plan.partitions.iter().all(|end| end.partition.topic_id != *id));
        }
        Ok(())
    }

    /// Reads the schemas for the restore of a topic, and adds the findings to `plan`.
    async fn read_registry(
        &self,
        selection: &Selection,
        state: &RestoreState,
        plan: &mut RestorePlan,
    ) -> Result<BackupSchemas, StoreError> {
        let store = &*self.source.store;
        let progress = &self.source.progress;
        let (mut registry, damage) = schemas::read_schemas(store, state, progress).await?;
        plan.add_damage(damage);
        if let Some(original) = &plan.restoration.protection.topic {
            plan.deleted_subjects = registry.deleted_subjects(&original.name);
            plan.deleted_subjects.retain(|subject| !state.later_subjects.contains(subject));
        }
        if selection.is_foreign {
            let backup = &selection.selected.backup;
            let uploads = selection.history.uploads_from(selection.branch, backup.name);
            let from = schemas_pointer(&backup.image).end;
            let later = LaterSchemas::read(store, &backup.image, &uploads, &registry, from, progress).await?;
            registry.foreign_max_ids.extend(later.last.current.max_ids().map(|(context, max)| SchemaId {
                context: context.into(),
                number: i32::try_from(max).unwrap_or(i32::MAX),
            }));
        }
        Ok(registry)
    }

    /// Finds the denials that a topic lost before the selected backup. If the topic was deleted, they count as
    /// the original's, and so do its ACLs at the deletion.
    async fn add_acls_of_other_backups(
        &self,
        selection: &Selection,
        plan: &mut RestorePlan,
    ) -> Result<(), RestoreError> {
        let protection = &mut plan.restoration.protection;
        let Some(original) = &mut protection.topic else { return Ok(()) };
        if selection.presence == TopicPresence::Exists
            || protection.default_access == DefaultAccess::Unchecked
        {
            return Ok(());
        }
        let store = &*self.source.store;
        let backup = selection.selected.backup.name;
        let mut denials =
            self.read_source(find_earlier_acls(store, &selection.history, backup, original)).await?;
        denials.retain(|acl| acl.permission == Permission::Deny);
        if selection.presence == TopicPresence::Deleted {
            let later = selection.history.backups_after(selection.branch, backup);
            let (_, last) =
                self.read_source(find_last_acls(store, later, original, &mut plan.acl_changes)).await?;
            // Only the original's own cluster can check that those grants still apply.
            if !selection.is_foreign {
                original.acls.extend_from_slice(&last);
            }
            original.acls.extend_from_slice(&denials);
            original.acls.sort();
            original.acls.dedup();
            plan.acl_changes.at_deletion = last;
        }
        plan.acl_changes.earlier_denials = denials;
        Ok(())
    }

    /// Gives a topic that is open to everyone in `state` the grants that last protected it, and the denials beside them.
    /// Removed grants count only for a deleted topic, whose teardown may have removed them.
    async fn add_last_protection(
        &self,
        selection: &Selection,
        state: &RestoreState,
        plan: &mut RestorePlan,
    ) -> Result<(), RestoreError> {
        let protection = &mut plan.restoration.protection;
        let Some(original) = &mut protection.topic else { return Ok(()) };
        // Under an unknown default, the controller already treats a foreign topic as protected.
        let may_be_open = protection.default_access == DefaultAccess::Allowed
            || (protection.default_access == DefaultAccess::Unknown && !selection.is_foreign);
        if !may_be_open
            || state.image.security().acls.for_resource(Resource::topic(&original.name)).next().is_some()
        {
            return Ok(());
        }
        let store = &*self.source.store;
        let backup = selection.selected.backup.name;
        let is_grant = |acl: &Acl| acl.permission == Permission::Allow;
        let later = selection.history.backups_after(selection.branch, backup);
        let (last, acls) =
            self.read_source(find_last_acls(store, later, original, &mut plan.acl_changes)).await?;
        let mut states = vec![acls];
        if selection.presence == TopicPresence::Deleted {
            let search = read_acl_history(store, &selection.history, last.unwrap_or(backup), original);
            states.extend(self.read_source(search).await?);
        }
        let mut acls = states.into_iter().find(|acls| acls.iter().any(is_grant)).unwrap_or_default();
        acls.retain(|acl| !original.acls.contains(acl));
        original.acls.extend_from_slice(&acls);
        plan.acl_changes.protective_grants.extend(acls.into_iter().filter(is_grant));
        Ok(())
    }

    /// Protects a topic from another branch or cluster with the denials that it last had there, and drops the grants
    /// that it had lost by then. This cluster may never have seen those changes.
    pub(super) async fn apply_last_acls(
        &self,
        selection: &Selection,
        plan: &mut RestorePlan,
    ) -> Result<(), RestoreError> {
        let protection = &mut plan.restoration.protection;
        let Some(original) = &mut protection.topic else { return Ok(()) };
        let later = selection.history.backups_after(selection.branch, selection.selected.backup.name);
        let (_, last) = self
            .read_source(find_last_acls(&*self.source.store, later, original, &mut plan.acl_changes))
            .await?;
        // For its own branches, the controller compares the grants with the current ones.
        if selection.is_foreign {
            plan.acl_changes.drop_revoked_grants(&mut original.acls, &last, protection.default_access);
        }
        let denials = last.into_iter().filter(|acl| acl.permission == Permission::Deny);
        let denials = Vec::from_iter(denials.filter(|acl| !original.acls.contains(acl)));
        original.acls.extend(denials);
        Ok(())
    }

    /// Copies the objects of `plan` into `target`. Fails if that finds a loss which the operator has not allowed.
    /// Returns the schemas of `catalog` that the records use.
    pub(super) async fn copy(
        &self,
        plan: &mut RestorePlan,
        target: &RestoreStore,
        options: RestoreOptions,
        catalog: Option<&Catalog>,
    ) -> Result<SortedSet<SchemaId>, RestoreError> {
        let source = self.source;
        let params = CopyParams {
            source: &*source.store,
            target: &*target.store,
            options,
            progress: &source.progress,
            is_same_store: !self.params.is_read_only,
            catalog,
        };
        let copied = self.host.perform(RestoreActivity::Copying { source, target }, plan.copy(params)).await;
        let used_schemas =
            copied.map_err(|error| RestoreError::CopyFailed { url: target.url.clone(), error })?;
        self.check_losses(plan).map_err(|loss| RestoreError::LossDuringCopy(Box::new(loss)))?;
        Ok(used_schemas)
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
