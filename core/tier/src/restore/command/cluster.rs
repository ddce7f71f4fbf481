//! The restore of an entire cluster.
//!
//! ```text
//!  summary ─▶ plan ─▶ validate ─▶ watch the old cluster ─▶ probe ─▶ take ownership ─▶ write the repairs ─▶ commit
//!  '───────────────── changes nothing ────────────────'
//! ```
//!
//! A read-only restore copies the objects into the cluster's own store instead of watching the old cluster, and
//! starts a new generation there.
//!
//! A repeated run determines where the first one stopped: the newest ownership marker names this cluster, and the
//! metadata show whether that generation is restored.

use super::target::IdentifiedCluster;
use super::{
    POLL_INTERVAL, RestoreActivity, RestoreCommand, RestoreError, RestoreHost, RestoreOutcome, RestoreStore,
    RestoreTarget, Verification,
};
use crate::history::{self, RestoreReceipt};
use crate::ownership::{self, OwnershipMarker, OwnershipStatus, StoreOwner};
use crate::restore::RestorePlan;
use highwater_core::config::BROKER;
use highwater_core::metadata::restoration::{RestorePayload, RestoreTargetSummary};
use highwater_core::metadata::{ConfigResource, MetadataImage, Record};
use highwater_core::security::{Acl, PatternType, ResourceType};
use std::time::Duration;

/// How long the command waits for offline nodes of the new cluster.
const NODES_WAIT_MAX: Duration = Duration::from_secs(10);

const DELETE_DELAY: &str = "highwater.tiering.delete.delay.ms";

fn is_delete_delay(record: &Record) -> bool {
    matches!(record, Record::Config { resource: ConfigResource::BrokerDefault, name, .. } if name == DELETE_DELAY)
}

/// Adds to `records` a longer delete delay that the `saved` cluster had in its settings files, if the `target` has the
/// default. The target would otherwise delete backups on which the operator still counts.
fn keep_static_delete_delay(saved: &MetadataImage, target: &RestoreTargetSummary, records: &mut Vec<Record>) {
    let default_ms = BROKER.definition(DELETE_DELAY).and_then(|it| it.default?.parse().ok());
    let saved_ms: Option<u64> = saved.known_defaults().get(DELETE_DELAY).and_then(|text| text.parse().ok());
    let is_unset = default_ms == Some(target.delete_delay_ms) && !records.iter().any(is_delete_delay);
    if is_unset && saved_ms > default_ms {
        records.push(Record::Config {
            resource: ConfigResource::BrokerDefault,
            name: DELETE_DELAY.to_owned(),
            value: saved_ms.map(|ms| ms.to_string()),
        });
    }
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Restores a backup into the empty cluster `target`, whose store is `home`.
    pub(super) async fn restore_cluster<T: RestoreTarget>(
        &self,
        target: &T,
        home: &RestoreStore,
    ) -> Result<RestoreOutcome, T::Error> {
        let marker = self.newest_marker(home).await?;
        let IdentifiedCluster { summary, identity } = self.await_marker(target, home, &marker).await?;
        let is_owner = marker.owner == identity;
        let is_settled = is_owner && summary.restored_generation >= marker.generation;
        // A new cluster already owns its own store, into which a read-only restore copies.
        let is_new_home = self.params.is_read_only && marker.generation == 0;
        if is_settled && !is_new_home {
            return Ok(self.find_earlier_cluster_restore(home, &marker, &summary).await?);
        }
        let is_resuming = is_owner && !is_settled;
        let generation = if is_resuming { marker.generation } else { marker.generation.saturating_add(1) };

        // Planning may take long, so the checks that need no plan come first.
        target
            .validate(&RestorePayload { generation: Some(generation), ..RestorePayload::default() })
            .await?;
        if !self.params.force {
            self.host.perform(RestoreActivity::AwaitingNodes, self.await_nodes(target)).await?;
        }
        let owner_activity = self.observe_owner(home, &marker).await?;
        let options = self.options(generation, &summary, Verification::Downloads);
        let selection = self.select(options, None).await?;
        let (mut plan, _) = self.plan(&selection, options).await?;
        self.check_skipped_backups(&selection.selected)?;
        self.check_losses(&plan)?;
        self.check_expiry(&plan)?;
        self.check_empty_topics(&selection, &plan)?;
        if self.params.is_read_only {
            plan.offset_new_schema_ids(identity.mark);
        }
        let leaves_other_branches =
            !selection.is_newest || selection.omits_uploads || !selection.other_branches.is_empty();
        if leaves_other_branches && !self.params.is_read_only {
            self.keep_delete_delay(home, &mut plan.restoration.records).await?;
        }
        if !self.params.is_read_only {
            keep_static_delete_delay(
                &selection.selected.backup.image,
                &summary,
                &mut plan.restoration.records,
            );
        }
        if !summary.checks_protection {
            // The controller of an earlier release would refuse the whole restore because of these records.
            plan.restoration.records.retain(|record| !matches!(record, Record::Mirror(_)));
        }
        plan.acl_changes.omit_existing_users(&target.user_names().await);
        let weaknesses = Vec::from_iter(Self::find_revoked_access(&plan));
        self.validate(target, &selection.selected, &plan, weaknesses).await?;

        if !is_owner && !self.params.force {
            self.await_owner_silence(home, &marker, &summary, &owner_activity).await?;
        }
        self.confirm_store(target, home).await?;
        if self.params.is_read_only {
            // Garbage collection spares the objects of a generation that has no marker yet.
            self.copy(&mut plan, home, options, None).await?;
        }
        if !is_resuming {
            let acquired = self.take_ownership(home, generation, &identity).await?;
            self.await_marker(target, home, &acquired).await?;
        }
        self.write_repairs(&plan, home).await?;
        let receipt = self.receipt(&selection, &plan);
        let name = RestoreReceipt::name(generation);
        self.request(home, "writing the receipt", receipt.write(&*home.store, &name)).await?;
        self.commit(target, home, selection, plan).await
    }

    /// Returns the revocations that later backups record and the restore would undo. The exact time of a backup is no
    /// exception: it selects records, and is no consent to wider access.
    pub(super) fn find_revoked_access(plan: &RestorePlan) -> Option<RestoreError> {
        let changes = &plan.acl_changes;
        // An ACL on a topic that is not restored, such as a later copy, protects no restored record.
        let is_on_absent_topic = |acl: &&Acl| {
            acl.resource_type == ResourceType::Topic
                && acl.pattern == PatternType::Literal
                && !plan.restoration.topics.iter().any(|topic| acl.covers_name(&topic.name))
        };
        let denials = changes.missing_denials.iter().filter(|acl| !is_on_absent_topic(acl));
        let acls = changes.revoked_grants.iter().chain(&changes.outdated_grants).chain(denials);
        // A protective grant locks other users out of a resource that would be open without it.
        let acls = Vec::from_iter(acls.filter(|acl| !changes.protective_grants.contains(acl)).cloned());
        let users = changes.outdated_users.clone();
        let protections =
            Vec::from_iter(changes.missing_grants.iter().filter(|acl| !is_on_absent_topic(acl)).cloned());
        let has_revocations = !acls.is_empty() || !protections.is_empty() || !users.is_empty();
        has_revocations.then_some(RestoreError::RevokedAccess { acls, protections, users })
    }

    /// Replaces the delete delay in `records` with that of the store's newest backup. The delay decides how long the
    /// other branches stay, and operators raise it after an incident, which is later than the restored backup.
    async fn keep_delete_delay(
        &self,
        home: &RestoreStore,
        records: &mut Vec<Record>,
    ) -> Result<(), RestoreError> {
        let names = self.list_backups(home).await?;
        let reading = history::newest_backup(&*home.store, &names);
        if let Some(newest) = self.request(home, "reading the newest backup", reading).await? {
            records.retain(|record| !is_delete_delay(record));
            records.extend(newest.backup.image.snapshot().into_iter().filter(is_delete_delay));
        }
        Ok(())
    }

    /// Waits for all nodes, because the controller places replicas only on the brokers that it knows.
    async fn await_nodes<T: RestoreTarget>(&self, target: &T) -> Result<(), T::Error> {
        let deadline = self.host.now().mono + NODES_WAIT_MAX;
        loop {
            let offline = target.summary().await?.offline_nodes;
            if offline.is_empty() {
                return Ok(());
            }
            if self.host.now().mono >= deadline {
                return Err(RestoreError::OfflineNodes(offline).into());
            }
            self.host.sleep(POLL_INTERVAL).await;
        }
    }

    async fn take_ownership(
        &self,
        home: &RestoreStore,
        generation: u32,
        identity: &StoreOwner,
    ) -> Result<OwnershipMarker, RestoreError> {
        let acquiring = ownership::acquire(&*home.store, generation, identity, self.host.now().wall);
        let url = home.url.clone();
        match self.request(home, "writing the ownership marker", acquiring).await? {
            OwnershipStatus::Owned(marker) => Ok(marker),
            OwnershipStatus::Foreign(other) => {
                Err(RestoreError::TakenOver { cluster_id: other.owner.cluster_id, url })
            }
            OwnershipStatus::Unowned => Err(RestoreError::MarkerLost { url }),
        }
    }
}
