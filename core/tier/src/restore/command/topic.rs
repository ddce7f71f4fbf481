//! The restore of one topic into a running cluster.
//!
//! A topic id never returns within a cluster. The restored topic has a new id, so that stale replicas and running
//! producers cannot mistake it for the original.
//!
//! Object names contain the id, so the command copies the objects. [Garbage collection](crate::garbage) deletes the
//! objects of topics that the cluster lacks, so a [`RestoreHold`] protects both the original and the copy meanwhile.

use super::namesakes::add_acls_at_deletion;
use super::target::IdentifiedCluster;
use super::{
    POLL_INTERVAL, RestoreActivity, RestoreCommand, RestoreError, RestoreHost, RestoreOutcome, RestoreStore,
    RestoreTarget, Selection, TopicPresence, Verification, ranges,
};
use crate::backup::BackupName;
use crate::garbage::RestoreHold;
use crate::history::{CopiedPartition, NameUsage, RestoreReceipt, find_name_usage, load_backup};
use crate::restore::access::{may_change_access, removed_denials};
use crate::restore::schemas::{BackupSchemas, is_own_subject, other_schema_topics};
use crate::restore::{AclChanges, RemovedDenials, RestoreOptions, RestorePlan};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::ids::{Offset, TopicId};
use highwater_core::metadata::restoration::{DefaultAccess, RestoreTargetSummary};
use highwater_core::security::Permission;
use highwater_core::sorted::SortedSet;
use highwater_core::time::Instant;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// The successor of a killed controller acquires the store's lease within this time.
const LEASE_WAIT_MAX: Duration = Duration::from_secs(60);

/// How many of the newest backups are searched for earlier restores. An unused name costs a download of each.
const RECENT_BACKUPS: usize = 64;

/// The parameters of a topic's holds, the markers that protect its objects from garbage collection during a restore.
struct HoldParams<'a> {
    home: &'a RestoreStore,
    summary: &'a RestoreTargetSummary,
    generation: u32,
    /// The id of the original, if it is in the same store.
    original_id: Option<TopicId>,
    /// The body of the copy's holds.
    receipt: RestoreReceipt,
}

/// How the selected original relates to the target cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TopicOrigin {
    /// The cluster still has the original.
    Live,
    /// The original was on the cluster's own branch, and is deleted.
    Deleted,
    /// The original is on another branch of the cluster's store.
    OtherBranch,
    /// The original is in another cluster's store, and this cluster has had its own version of it.
    Adopted,
    /// The original is in another cluster's store, and is new to this cluster.
    Foreign,
}

/// What the cluster's recent backups record for the two names of a restore. Each name is searched at most once.
pub(super) struct NameUsages {
    pub(super) restored: NameUsage,
    /// The cache of [`RestoreCommand::original_name_usage`], used only if the names differ.
    original: Option<NameUsage>,
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Restores the topic `name` into `target`, whose store is `home`.
    pub(super) async fn restore_topic<T: RestoreTarget>(
        &self,
        target: &T,
        home: &RestoreStore,
        name: &str,
    ) -> Result<RestoreOutcome, T::Error> {
        let marker = self.newest_marker(home).await?;
        let generation = marker.generation;
        let IdentifiedCluster { summary, identity } = self.await_marker(target, home, &marker).await?;
        if marker.owner != identity || summary.restored_generation < generation {
            return Err(RestoreError::NotOwner { url: home.url.clone() }.into());
        }
        self.host.perform(RestoreActivity::AwaitingLease, self.await_lease(target)).await?;

        let new_name = self.restored_name(name);
        let options = self.options(generation, &summary, Verification::Downloads);
        if let Some(existing) = summary.topics.iter().find(|topic| topic.name == new_name) {
            return Ok(
                Box::pin(self.find_earlier_topic_restore(target, home, &summary, existing, options)).await?
            );
        }
        let mut usages =
            NameUsages { restored: self.recent_name_usage(home, new_name).await?, original: None };
        let (selection, mut plan, schemas) =
            self.plan_topic(target, home, &summary, name, &mut usages, options).await?;
        plan.leap_over_epoch(usages.restored.highest_epoch);
        let was_name_used = new_name == name || !usages.restored.topics.is_empty();
        if was_name_used && !self.params.allow_running_consumers {
            check_no_consumers(target, new_name).await?;
        }
        let id = selection.topic_id.expect("a topic is being restored");
        let lineage = Box::pin(self.read_lineage(home, id)).await?;
        if !self.params.is_read_only {
            plan.replaced_topic =
                Box::pin(self.find_replaced_topic(home, &usages.restored, &selection, &lineage)).await?;
        }
        self.check_skipped_backups(&selection.selected)?;
        self.check_losses(&plan)?;
        self.check_lost_schemas(&selection, &plan, &summary)?;
        let former =
            Box::pin(self.find_former_acls(home, &mut usages, &selection, &lineage, generation)).await?;
        let has_former_denials =
            Box::pin(self.apply_former_acls(target, &former, &selection, generation, &mut plan)).await?;
        if has_former_denials || selection.presence == TopicPresence::Deleted {
            self.decide_removed_denials(target, &selection, generation, &mut plan).await?;
        }
        plan.rename_topic_id(self.copy_id);
        let weaknesses = self.find_weaker_protection(&plan, &summary, new_name);
        self.validate(target, &selection.selected, &plan, weaknesses).await?;
        // The controller takes --allow-weaker-settings as consent to this loss, although it may be meant for an ACL.
        self.check_expiry(&plan)?;
        // Copying may take long, so the schemas that are known without it are checked first.
        Box::pin(self.plan_schema_import(target, &schemas, name, &SortedSet::new())).await?;
        self.confirm_store(target, home).await?;

        let original_id = (!self.params.is_read_only).then_some(id);
        let receipt = self.receipt(&selection, &plan);
        let mut hold = HoldParams { home, summary: &summary, generation, original_id, receipt };
        let writing = async {
            if original_id.is_some() {
                self.check_backup_exists(selection.selected.backup.name).await?;
            }
            self.copy_with_schemas(target, home, &mut plan, &schemas, options).await?;
            Box::pin(lineage.ancestors_of_copy(target, id, name)).await
        };
        let ancestors = self.run_under_hold(&hold, writing).await?;
        // The last receipt dates the topic's creation, and records the result of the copy, including any damage.
        hold.receipt = self.receipt(&selection, &plan);
        hold.receipt.details.partitions = copied_partitions(&plan);
        hold.receipt.details.ancestors = ancestors;
        self.write_hold(&hold).await?;
        self.commit(target, home, selection, plan).await
    }

    /// Returns what the recent backups in `home` record for topics with this `name`.
    async fn recent_name_usage(&self, home: &RestoreStore, name: &str) -> Result<NameUsage, RestoreError> {
        let backups = self.list_backups(home).await?;
        let backups = &backups[backups.len().saturating_sub(RECENT_BACKUPS)..];
        let action = format!("searching {} backups for earlier restores of {name}", backups.len());
        self.request(home, &action, Box::pin(find_name_usage(&*home.store, backups, name))).await
    }

    /// Returns the usage of the original's name, and searches the backups only if `usages` lacks it.
    pub(super) async fn original_name_usage<'u>(
        &self,
        home: &RestoreStore,
        usages: &'u mut NameUsages,
    ) -> Result<&'u NameUsage, RestoreError> {
        let name = self.params.topic.as_deref().expect("a topic is being restored");
        if usages.original.is_none() && name != self.restored_name(name) {
            usages.original = Some(self.recent_name_usage(home, name).await?);
        }
        Ok(usages.original.as_ref().unwrap_or(&usages.restored))
    }

    async fn find_origin(
        &self,
        home: &RestoreStore,
        summary: &RestoreTargetSummary,
        selection: &Selection,
        usages: &mut NameUsages,
        generation: u32,
    ) -> Result<TopicOrigin, RestoreError> {
        Ok(if selection.is_foreign {
            let usage = self.original_name_usage(home, usages).await?;
            let is_adopted = self.has_adopted_original(home, usage, summary, selection).await?;
            if is_adopted { TopicOrigin::Adopted } else { TopicOrigin::Foreign }
        } else if !selection.is_on_branch_of(generation) {
            TopicOrigin::OtherBranch
        } else if summary.topics.iter().any(|topic| Some(topic.id) == selection.topic_id) {
            TopicOrigin::Live
        } else {
            TopicOrigin::Deleted
        })
    }

    /// Selects and plans the topic `name`. If it still exists, the cluster first uploads its latest records.
    async fn plan_topic(
        &self,
        target: &impl RestoreTarget,
        home: &RestoreStore,
        summary: &RestoreTargetSummary,
        name: &str,
        usages: &mut NameUsages,
        options: RestoreOptions,
    ) -> Result<(Selection, RestorePlan, BackupSchemas), RestoreError> {
        let existing = self.is_own_source(home).await?.then_some(&summary.topics[..]);
        let needs_upload = !self.params.is_read_only && summary.topics.iter().any(|topic| topic.name == name);
        // The query precedes the upload, so that records written during the restore do not count as missing.
        let live_logs = if needs_upload { target.log_ranges(name).await } else { Ok(Vec::new()) };
        let is_saved = !needs_upload || target.back_up(name).await;
        let selection = self.select(options, existing).await?;
        let (mut plan, schemas) = self.plan(&selection, options).await?;
        let origin =
            Box::pin(self.find_origin(home, summary, &selection, usages, options.generation)).await?;
        if !(needs_upload && origin == TopicOrigin::Live) {
            Box::pin(self.check_no_dropped_records(&selection, &plan)).await?;
        }
        let is_exact_backup = self.params.at.is_some() && selection.point.is_none();
        // This cluster cannot have written records before it was restored.
        let precedes_cluster =
            self.params.at.is_some_and(|at| selection.history.was_restored_after(options.generation, at));
        if needs_upload
            && origin == TopicOrigin::Live
            && !is_exact_backup
            && !precedes_cluster
            && !plan.is_cut_everywhere()
        {
            plan.may_lack_latest_records = !is_saved;
            plan.original_query_error = live_logs.as_ref().err().copied();
            plan.uncopied = ranges::uncopied(&plan, &live_logs.unwrap_or_default());
        }
        match origin {
            // The copy receives the original's current ACLs.
            TopicOrigin::Live => plan.acl_changes = AclChanges::default(),
            TopicOrigin::Deleted if self.params.is_read_only => {
                add_acls_at_deletion(self.original_name_usage(home, usages).await?, &mut plan);
            }
            TopicOrigin::OtherBranch | TopicOrigin::Adopted | TopicOrigin::Foreign => {
                self.apply_last_acls(&selection, &mut plan).await?;
            }
            TopicOrigin::Deleted => {}
        }
        if !matches!(origin, TopicOrigin::Live | TopicOrigin::Deleted)
            && let Some(original) = &mut plan.restoration.protection.topic
        {
            original.is_foreign = origin == TopicOrigin::Foreign;
            // Branches share topic ids, and the controller ignores the backup's ACLs if it has a topic with this id.
            original.id = self.copy_id;
        }
        if origin != TopicOrigin::Foreign {
            // The controller omits and reports the grants that the cluster no longer has.
            plan.acl_changes.revoked_grants.clear();
            plan.acl_changes.protective_grants.clear();
        }
        if !self.params.skip_schemas && summary.topics.iter().any(|topic| topic.id == SCHEMAS_TOPIC_ID) {
            // An earlier attempt may have left subjects that this backup lacks.
            let new_name = self.restored_name(name);
            plan.live_versions
                .extend(["key", "value"].map(|part| (format!("{new_name}-{part}"), Vec::new())));
        }
        Ok((selection, plan, schemas))
    }

    /// Fails if the operator has named no time, and the topic would be empty although a recent backup has records from
    /// its log start on.
    async fn check_no_dropped_records(
        &self,
        selection: &Selection,
        plan: &RestorePlan,
    ) -> Result<(), RestoreError> {
        let mut pending =
            Vec::from_iter(plan.partitions.iter().filter_map(|end| Some((end.partition, end.saved?))));
        if self.params.at.is_some() || pending.iter().any(|(_, saved)| saved.has_records()) {
            return Ok(());
        }
        let selected = selection.selected.backup.name;
        let Some(branch) = selection.history.branch_of(selected) else { return Ok(()) };
        let mut found = None;
        for &name in branch.backups.iter().rev().filter(|name| **name < selected).take(RECENT_BACKUPS) {
            if pending.is_empty() {
                break;
            }
            let reading = load_backup(&*self.source.store, name);
            let Ok(earlier) = self.request(self.source, "reading an earlier backup", reading).await? else {
                continue;
            };
            pending.retain(|(partition, saved)| {
                let Some(pointer) = earlier.image.pointer(*partition) else { return false };
                if pointer.has_records() && pointer.end > saved.start {
                    found = Some(name.time);
                }
                !pointer.has_records()
            });
        }
        found.map_or(Ok(()), |earlier| Err(RestoreError::RecordsDropped { selected: selected.time, earlier }))
    }

    /// Applies the operator's decision to the removed denials of a deleted topic. Without a decision, fails if they
    /// change who has access, because a teardown looks the same as a denial that was lifted on purpose.
    async fn decide_removed_denials<T: RestoreTarget>(
        &self,
        target: &T,
        selection: &Selection,
        generation: u32,
        plan: &mut RestorePlan,
    ) -> Result<(), T::Error> {
        let protection = &mut plan.restoration.protection;
        let Some(original) = &mut protection.topic else { return Ok(()) };
        if self.params.removed_denials == Some(RemovedDenials::Restore)
            || original.acls.iter().all(|acl| acl.permission == Permission::Allow)
        {
            return Ok(());
        }
        let Some(mut current) = target.topic_acls(self.restored_name(&original.name)).await? else {
            return Ok(());
        };
        if !selection.is_own_history(generation) {
            // This cluster may lack a denial because it never had it.
            current.extend_from_slice(&plan.acl_changes.at_deletion);
        }
        if original.is_foreign {
            current.extend(original.acls.iter().filter(|acl| acl.permission == Permission::Allow).cloned());
        } else if self.params.new_name.is_some() {
            current.extend(target.topic_acls(&original.name).await?.unwrap_or_default());
        }
        let mut removed = removed_denials(&original.acls, &current);
        if self.params.removed_denials == Some(RemovedDenials::Omit) {
            let AclChanges { earlier_denials, later_denials, .. } = &mut plan.acl_changes;
            for acls in [&mut original.acls, earlier_denials, later_denials] {
                acls.retain(|acl| !removed.contains(acl));
            }
            return Ok(());
        }
        removed.retain(|denial| may_change_access(denial, &current, protection.default_access));
        if removed.is_empty() { Ok(()) } else { Err(RestoreError::UndecidedDenials(removed).into()) }
    }

    /// Copies the topic's objects, and imports the schemas that it needs. Inspects the records only if the cluster's
    /// registry lacks a schema that they could use.
    async fn copy_with_schemas(
        &self,
        target: &impl RestoreTarget,
        home: &RestoreStore,
        plan: &mut RestorePlan,
        schemas: &BackupSchemas,
        options: RestoreOptions,
    ) -> Result<(), RestoreError> {
        let name = self.params.topic.as_deref().expect("a topic is being restored");
        let all_versions = schemas.all_versions();
        let may_lack_schemas = schemas.current.has_retired_ids()
            || !(all_versions.is_empty() || target.has_schemas(&all_versions).await);
        let used = self.copy(plan, home, options, may_lack_schemas.then_some(&schemas.current)).await?;
        let import = Box::pin(self.plan_schema_import(target, schemas, name, &used)).await?;
        let versions = &import.versions;
        plan.relocated_versions.clone_from(&import.relocated);
        plan.missing_schemas
            .extend(used.iter().filter(|id| schemas.version_with(id).is_none()).map(|id| id.number));
        plan.subjects.extend(
            versions.iter().filter(|version| !version.is_deleted).map(|version| version.subject.to_string()),
        );
        plan.subjects.dedup();
        plan.omitted_settings = schemas.describe_omitted_settings(name, self.restored_name(name));
        plan.schema_topics = other_schema_topics(versions, &used, self.restored_name(name));
        for version in
            versions.iter().filter(|version| is_own_subject(&version.subject, self.restored_name(name)))
        {
            let live = plan.live_versions.entry(version.subject.to_string()).or_default();
            if !version.is_deleted {
                live.push(version.number);
                plan.subject_levels
                    .insert(version.subject.to_string(), version.effective_level.unwrap_or_default());
            }
        }
        import.write(target, &plan.schemas_used_by_guid).await
    }

    /// Fails if another cluster's backup has lost schemas, whose ids this cluster's registry may use for other ones.
    fn check_lost_schemas(
        &self,
        selection: &Selection,
        plan: &RestorePlan,
        summary: &RestoreTargetSummary,
    ) -> Result<(), RestoreError> {
        let has_registry = summary.topics.iter().any(|topic| topic.id == SCHEMAS_TOPIC_ID);
        if selection.is_foreign && has_registry && plan.has_damaged_schemas() && !self.params.skip_schemas {
            let reason = "the backup has lost schemas; if their ids conflict with this registry's, consumers decode \
                          records with the wrong schema";
            return Err(RestoreError::SchemaConflicts(vec![reason.to_owned()]));
        }
        Ok(())
    }

    /// Returns the ways in which the topic `name` would be less protected, and that the controller cannot see.
    fn find_weaker_protection(
        &self,
        plan: &RestorePlan,
        summary: &RestoreTargetSummary,
        name: &str,
    ) -> Vec<RestoreError> {
        let mut weaknesses = Vec::new();
        let is_protected = plan.restoration.protection.default_access != DefaultAccess::Unchecked;
        // Under its own name and in its own cluster, a topic already has the ACLs of its original.
        let is_moved = self.params.is_read_only || self.params.new_name.is_some();
        if is_protected && is_moved && !summary.checks_protection {
            weaknesses.push(RestoreError::ProtectionUnchecked);
        }
        let grants = &plan.acl_changes.returning_grants;
        if !grants.is_empty() {
            weaknesses.push(RestoreError::RevokedGrants { name: name.to_owned(), grants: grants.clone() });
        }
        weaknesses
    }

    /// Waits until the cluster holds the store's lease. A cluster on a copy of the disks also matches the
    /// ownership marker, but the real owner would delete the objects of a topic that only the copy knows.
    async fn await_lease(&self, target: &impl RestoreTarget) -> Result<(), RestoreError> {
        let deadline = self.host.now().mono + LEASE_WAIT_MAX;
        // An earlier release rejects the query, and has no lease.
        while let Some(status) = target.backup_status().await
            && !status.may_write
        {
            if status.fault.is_some() || self.host.now().mono > deadline {
                return Err(RestoreError::NoLease { fault: status.fault });
            }
            self.host.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Garbage collection deletes a backup before the objects that only this backup references. If the backup
    /// still exists after the hold was written, so do these objects.
    async fn check_backup_exists(&self, backup: BackupName) -> Result<(), RestoreError> {
        let reading = self.source.store.get(&backup.to_string(), Some(0..1));
        match self.request(self.source, "reading the backup again", reading).await {
            Ok(_) => Ok(()),
            Err(error) => Err(RestoreError::BackupExpired(Box::new(error))),
        }
    }

    /// Runs `work` under a hold that is renewed without a gap.
    async fn run_under_hold<T, E: From<RestoreError>>(
        &self,
        hold: &HoldParams<'_>,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let timeout = RestoreHold::restore_timeout(Duration::from_millis(hold.summary.delete_delay_ms));
        let age = |written_at| self.host.now().mono.since(written_at);
        let check_unexpired =
            |written_at| if age(written_at) < timeout { Ok(()) } else { Err(RestoreError::HoldExpired) };
        let mut written_at = self.write_hold(hold).await?;
        let mut work = pin!(work);
        loop {
            let mut renewal_due = pin!(self.host.sleep((timeout / 3).saturating_sub(age(written_at))));
            let finished = poll_fn(|context| match renewal_due.as_mut().poll(context) {
                Poll::Ready(()) => Poll::Ready(None),
                Poll::Pending => work.as_mut().poll(context).map(Some),
            });
            if let Some(result) = finished.await {
                let output = result?;
                check_unexpired(written_at)?;
                return Ok(output);
            }
            let renewed_at = self.write_hold(hold).await?;
            check_unexpired(written_at)?;
            written_at = renewed_at;
        }
    }

    /// Writes a hold, and returns the time from which it counts.
    async fn write_hold(&self, params: &HoldParams<'_>) -> Result<Instant, RestoreError> {
        let HoldParams { home, summary, generation, original_id, receipt } = params;
        let now = self.host.now();
        let hold =
            RestoreHold { generation: *generation, metadata_offset: summary.metadata_offset, time: now.wall };
        if let Some(original_id) = original_id {
            self.request(home, "writing the hold", home.store.put(&hold.name(*original_id), Vec::new()))
                .await?;
        }
        let name = hold.name(self.copy_id);
        self.request(home, "writing the hold", receipt.write(&*home.store, &name)).await?;
        Ok(now.mono)
    }
}

/// Fails if group members subscribe to `name`, which an earlier topic has had.
///
/// A consumer that keeps its position skips records if the logs differ. One that drops it has no committed offset, so
/// with `auto.offset.reset=latest` it skips records even if the logs are equal.
async fn check_no_consumers<T: RestoreTarget>(target: &T, name: &str) -> Result<(), T::Error> {
    let groups = target.consuming_groups(name).await?;
    if groups.is_empty() {
        Ok(())
    } else {
        Err(RestoreError::ConsumersRunning { name: name.to_owned(), groups }.into())
    }
}

fn copied_partitions(plan: &RestorePlan) -> Vec<CopiedPartition> {
    let copies = plan.restoration.topics.iter().flat_map(|topic| &topic.partitions);
    Vec::from_iter(copies.zip(&plan.partitions).map(|(copy, end)| CopiedPartition {
        pointer: copy.pointer,
        original_end: end.saved.map_or(Offset::ZERO, |pointer| pointer.end),
    }))
}
