//! Traces a restored topic back through the receipts of the restores that copied it.

use super::{CopyOrigin, RestoreCommand, RestoreError, RestoreHost, RestoreStore, RestoreTarget};
use crate::history::{Ancestor, RestoreReceipt};
use highwater_core::ids::TopicId;
use highwater_core::security::{Acl, Permission};
use highwater_core::time::Timestamp;

/// The restore that created a topic.
pub(super) struct TopicRestore {
    pub(super) receipt: RestoreReceipt,
    pub(super) restored_at: Timestamp,
}

/// The restores that created a topic, its original, and so on. Ends at the first topic without a receipt.
pub(super) struct Lineage(Vec<TopicRestore>);

impl Lineage {
    /// Returns all ancestors, including those whose own receipts have expired.
    fn ancestors(&self) -> impl Iterator<Item = &Ancestor> {
        self.0.first().into_iter().flat_map(|restore| &restore.receipt.details.ancestors)
    }

    /// Returns the ancestors of a copy that is now made of this topic, which has this `id` and `name`.
    pub(super) async fn ancestors_of_copy<T: RestoreTarget>(
        &self,
        target: &T,
        id: TopicId,
        name: &str,
    ) -> Result<Vec<Ancestor>, T::Error> {
        let mut grants = target.topic_acls(name).await?.unwrap_or_default();
        grants.retain(|acl| acl.permission == Permission::Allow);
        let original = Ancestor { id, name: name.to_owned(), grants };
        Ok(std::iter::once(original).chain(self.ancestors().cloned()).collect())
    }

    /// Returns the grants that the ancestors with this `name` had when they were copied.
    pub(super) fn grants_of(&self, name: &str) -> Vec<Acl> {
        let namesakes = self.ancestors().filter(|ancestor| ancestor.name == name);
        namesakes.flat_map(|ancestor| &ancestor.grants).cloned().collect()
    }

    /// Whether the topic was copied from one with this `name`, directly or through other copies.
    pub(super) fn is_copy_of(&self, name: &str) -> bool {
        // The receipt of an earlier release has only the original's name.
        self.ancestors().any(|ancestor| ancestor.name == name)
            || self.0.iter().any(|restore| restore.receipt.topic.as_deref() == Some(name))
    }

    /// Whether the topic was copied from the topic `id`, directly or through other copies.
    pub(super) fn has_ancestor(&self, id: TopicId) -> bool {
        self.ancestors().any(|ancestor| ancestor.id == id)
    }

    /// Returns when the topic was restored, and to which time. The copy of an unchanged copy has that copy's state.
    pub(super) fn origin(&self) -> Option<CopyOrigin> {
        let last = self.0.first()?;
        let unchanged = self.0.iter().zip(&self.0[1..]).take_while(|(copy, original)| {
            let ends = copy.receipt.details.partitions.iter().map(|copied| copied.original_end);
            !original.receipt.details.is_exceeded_by(ends)
        });
        let state_time = unchanged
            .filter_map(|(_, original)| original.receipt.state_time())
            .fold(last.receipt.state_time()?, Ord::min);
        Some(CopyOrigin { restored_at: last.restored_at, state_time })
    }
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Returns the restore that created the topic `id`, if `store` has its receipt.
    pub(super) async fn read_topic_restore(
        &self,
        store: &RestoreStore,
        id: TopicId,
    ) -> Result<Option<TopicRestore>, RestoreError> {
        let reading = RestoreReceipt::read_for_topic(&*store.store, id);
        let found = self.request(store, "looking for an earlier restore", reading).await?;
        Ok(found.map(|(receipt, restored_at)| TopicRestore { receipt, restored_at }))
    }

    pub(super) async fn read_lineage(
        &self,
        store: &RestoreStore,
        id: TopicId,
    ) -> Result<Lineage, RestoreError> {
        let mut restores = Vec::new();
        // Receipts are external input, so a cycle must end the search.
        let mut visited = Vec::new();
        let mut next = Some(id);
        while let Some(id) = next
            && !visited.contains(&id)
            && let Some(restore) = self.read_topic_restore(store, id).await?
        {
            visited.push(id);
            next = restore.receipt.details.topic_id;
            restores.push(restore);
        }
        Ok(Lineage(restores))
    }
}
