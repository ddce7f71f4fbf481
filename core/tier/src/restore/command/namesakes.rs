//! Carries the ACL changes made under a restored topic's name into the restore.
//!
//! ACLs belong to a name, while each restore creates a topic with a new id. The original's own backups therefore miss
//! what the operator changed during an earlier attempt, or after making the copy that is now restored.

use super::lineage::Lineage;
use super::topic::NameUsages;
use super::{
    RestoreCommand, RestoreError, RestoreHost, RestoreStore, RestoreTarget, Selection, TopicPresence,
};
use crate::history::{self, NameUsage, ReceiptDetails, RestoreReceipt};
use crate::ownership::{self, StoreOwner};
use crate::restore::access::{find_earlier_acls, removed_denials, returning_grants};
use crate::restore::{ReplacedTopic, RestorePlan};
use highwater_core::metadata::restoration::{DefaultAccess, RestoreTargetSummary};
use highwater_core::security::{Acl, Permission};

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Whether the cluster has had its own version of an original in another cluster's store. Its ACLs for that name
    /// then count, because no backup needs to have recorded a grant before it was revoked.
    pub(super) async fn has_adopted_original(
        &self,
        home: &RestoreStore,
        usage: &NameUsage,
        summary: &RestoreTargetSummary,
        selection: &Selection,
    ) -> Result<bool, RestoreError> {
        let (name, id) =
            self.params.topic.as_deref().zip(selection.topic_id).expect("a topic is being restored");
        let mut own_ids = Vec::from_iter(usage.topics.iter().map(|namesake| namesake.topic.id));
        own_ids.extend(summary.topics.iter().filter(|topic| topic.name == name).map(|topic| topic.id));
        for own_id in own_ids {
            if own_id == id || self.read_lineage(home, own_id).await?.has_ancestor(id) {
                return Ok(true);
            }
        }
        // Receipts and markers outlive the backups of a deleted topic.
        let receipts =
            self.request(home, "reading the receipts", RestoreReceipt::read_all(&*home.store)).await?;
        for receipt in receipts.values() {
            let Some((backup, url)) = receipt.backup.zip(receipt.copied_from.as_ref()) else { continue };
            let reading = history::load_backup(&*self.source.store, backup);
            let cloned = self.request(self.source, "reading the cloned backup", reading).await?;
            if cloned.map_or(*url == self.source.url, |cloned| cloned.image.topic_by_id(id).is_some()) {
                return Ok(true);
            }
        }
        let Some(writer) = StoreOwner::from_image(&selection.selected.backup.image) else { return Ok(false) };
        self.request(home, "reading the ownership markers", ownership::has_owned(&*home.store, &writer)).await
    }

    /// Collects the former ACLs of the restored name. For a deleted original that is renamed,
    /// adds the denials that its own name has had since.
    pub(super) async fn find_former_acls(
        &self,
        home: &RestoreStore,
        usages: &mut NameUsages,
        selection: &Selection,
        lineage: &Lineage,
        generation: u32,
    ) -> Result<Vec<Acl>, RestoreError> {
        let name = self.params.topic.as_deref().expect("a topic is being restored");
        let new_name = self.restored_name(name);
        let mut acls =
            self.find_acls_of_name(home, new_name, &usages.restored, selection, lineage, generation).await?;
        // The backups that had these grants may have expired.
        acls.extend(lineage.grants_of(new_name));
        if name != new_name && selection.presence == TopicPresence::Deleted && !selection.is_foreign {
            let usage = self.original_name_usage(home, usages).await?;
            let later = self.find_acls_of_name(home, name, usage, selection, lineage, generation).await?;
            acls.extend(later.into_iter().filter(|acl| acl.permission == Permission::Deny));
        }
        Ok(acls)
    }

    /// Collects the ACLs of the related topics in the `usage` of `used_name`: the original's successors, its earlier
    /// copies, and the topics whose name it was copied from. Only the branch of the cluster's `generation` counts.
    /// Unrelated topics contribute only their grants.
    async fn find_acls_of_name(
        &self,
        home: &RestoreStore,
        used_name: &str,
        usage: &NameUsage,
        selection: &Selection,
        lineage: &Lineage,
        generation: u32,
    ) -> Result<Vec<Acl>, RestoreError> {
        let (name, id) =
            self.params.topic.as_deref().zip(selection.topic_id).expect("a topic is being restored");
        let mut namesakes = &usage.topics[..];
        if selection.is_own_history(generation)
            && let Some(index) = namesakes.iter().rposition(|namesake| namesake.topic.id == id)
        {
            // A copy of the store may lack the original's last backups.
            let is_incomplete = self.params.is_read_only && selection.presence == TopicPresence::Deleted;
            namesakes = &namesakes[if is_incomplete { index } else { index + 1 }..];
        }
        if namesakes.is_empty() {
            return Ok(Vec::new());
        }
        let history = self.request(home, "listing the backups", history::load(&*home.store)).await?;
        let mut acls = Vec::new();
        for namesake in namesakes {
            let branch = history.branch_of(namesake.backup).map(|branch| branch.id);
            if branch == history.branch_of_generation(generation) {
                let is_related = name == used_name
                    || lineage.is_copy_of(used_name)
                    || self.read_lineage(home, namesake.topic.id).await?.is_copy_of(name);
                let search = find_earlier_acls(&*home.store, &history, namesake.backup, &namesake.topic);
                let mut found = self.request(home, "searching the backups for removed ACLs", search).await?;
                found.extend_from_slice(&namesake.topic.acls);
                acls.extend(
                    found.into_iter().filter(|acl| is_related || acl.permission == Permission::Allow),
                );
            }
        }
        acls.sort();
        acls.dedup();
        Ok(acls)
    }

    /// Returns the last other topic in the `usage` of the restored name, if clients have written to it.
    pub(super) async fn find_replaced_topic(
        &self,
        home: &RestoreStore,
        usage: &NameUsage,
        selection: &Selection,
        lineage: &Lineage,
    ) -> Result<Option<ReplacedTopic>, RestoreError> {
        let Some(last) = usage.topics.last() else { return Ok(None) };
        // Only a copy that returns to its original's name replaces a topic, and it continues its own ancestors.
        if self.params.topic.as_ref() != Some(&last.topic.name)
            && (!lineage.is_copy_of(&last.topic.name) || lineage.has_ancestor(last.topic.id))
        {
            return Ok(None);
        }
        let details = if Some(last.topic.id) != selection.topic_id {
            let restore = self.read_topic_restore(home, last.topic.id).await?;
            restore.map(|restore| restore.receipt.details).unwrap_or_default()
        } else if selection.is_on_branch_of(last.backup.generation) {
            return Ok(None);
        } else {
            ReceiptDetails::default()
        };
        Ok(details.is_exceeded_by(last.ends.iter().copied()).then(|| ReplacedTopic {
            id: last.topic.id,
            last_backup: last.backup,
            restored_ends: details.restored_ends().collect(),
        }))
    }

    /// Adds the `former` denials that were removed to the original's ACLs, and returns whether there are any. Also adds
    /// the revoked grants that would return to the restored name to `plan`.
    pub(super) async fn apply_former_acls<T: RestoreTarget>(
        &self,
        target: &T,
        former: &[Acl],
        selection: &Selection,
        generation: u32,
        plan: &mut RestorePlan,
    ) -> Result<bool, T::Error> {
        let protection = &mut plan.restoration.protection;
        let Some(original) = &mut protection.topic else { return Ok(false) };
        if former.is_empty() {
            return Ok(false);
        }
        let name = self.restored_name(&original.name).to_owned();
        let Some(current) = target.topic_acls(&name).await? else { return Ok(false) };
        let inherited = if original.is_foreign {
            original.acls.clone()
        } else {
            target.topic_acls(&original.name).await?.unwrap_or_default()
        };
        plan.acl_changes.returning_grants = returning_grants(&inherited, former, &current);

        let denials = removed_denials(&removed_denials(former, &current), &inherited);
        if denials.is_empty() {
            return Ok(false);
        }
        if selection.presence == TopicPresence::Exists && selection.is_own_history(generation) {
            // The controller ignores the submitted ACLs if it has a topic with this id.
            original.id = self.copy_id;
            original.acls = inherited;
        }
        if selection.presence != TopicPresence::Deleted {
            plan.acl_changes.at_deletion.clone_from(&original.acls);
        }
        if protection.default_access == DefaultAccess::Unchecked {
            // The backup predates the authorizer, and the controller would ignore its ACLs.
            protection.default_access = DefaultAccess::Unknown;
        }
        original.acls.extend(removed_denials(&denials, &original.acls));
        Ok(true)
    }
}

/// Adds the ACLs that a deleted original last had in the `usage` of its name. A copy of the store may predate them.
pub(super) fn add_acls_at_deletion(usage: &NameUsage, plan: &mut RestorePlan) {
    if let Some(original) = &mut plan.restoration.protection.topic
        && let Some(last) = usage.topics.iter().rfind(|namesake| namesake.topic.id == original.id)
    {
        original.acls.extend_from_slice(&last.topic.acls);
        original.acls.sort();
        original.acls.dedup();
        plan.acl_changes.at_deletion.clone_from(&last.topic.acls);
    }
}
