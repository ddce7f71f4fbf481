//! The restore of one topic into a running cluster.
//!
//! A deleted topic returns under its old id, which is part of its objects' names. A topic that still exists, or
//! one from another store, is copied to a new id. [Garbage collection](crate::garbage) deletes the objects of
//! topics that the cluster lacks, so the command writes a [`RestoreHold`] before it relies on them.

use super::target::IdentifiedCluster;
use super::{
    POLL_INTERVAL, RestoreActivity, RestoreCommand, RestoreError, RestoreHost, RestoreOutcome, RestoreStore,
    RestoreTarget, Verification,
};
use crate::backup::BackupName;
use crate::garbage::RestoreHold;
use crate::restore::{RestoreReceipt, RestoreScope};
use highwater_core::ids::TopicId;
use highwater_core::metadata::restoration::RestoreTargetSummary;
use highwater_core::time::Instant;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// The successor of a killed controller acquires the store's lease within this time.
const LEASE_WAIT_MAX: Duration = Duration::from_secs(60);

/// The values from which the holds for one topic are written.
struct HoldParams<'a> {
    home: &'a RestoreStore,
    summary: &'a RestoreTargetSummary,
    generation: u32,
    topic_id: TopicId,
    /// The body of each hold.
    receipt: RestoreReceipt,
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

        let id_of = |name: &str| summary.topics.iter().find(|topic| topic.name == name).map(|topic| topic.id);
        let new_name = self.restored_name(name);
        if let Some(existing) = id_of(new_name) {
            self.check_earlier_topic_restore(home, name, existing).await?;
            return Ok(RestoreOutcome::TopicRestoredBefore(new_name.to_owned()));
        }
        let is_read_only = self.params.is_read_only;
        let current = if is_read_only { self.topic_in_newest_backup(name).await? } else { id_of(name) };
        let (selected, old_id) = self.select_backup_with_topic(name, current).await?;
        let options = self.options(generation, &summary, Verification::Downloads);
        let mut plan = self.plan(&selected.backup, RestoreScope::Topic(old_id, new_name), options).await?;
        self.check_losses(&plan)?;
        let is_copy = is_read_only || summary.topics.iter().any(|topic| topic.id == old_id);
        let topic_id = if is_copy { self.copy_id } else { old_id };
        plan.rename_topic_id(topic_id);
        target.validate(&plan.restoration).await?;

        let receipt = self.receipt(Some(selected.backup.name));
        let hold = HoldParams { home, summary: &summary, generation, topic_id, receipt };
        let writing = async {
            if is_copy {
                return self.copy(&mut plan, home, options).await;
            }
            self.check_backup_exists(selected.backup.name).await?;
            self.write_repairs(&plan, self.source).await
        };
        self.run_under_hold(&hold, writing).await?;
        self.commit(target, home, selected, plan).await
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

    /// Fails unless an earlier run with the same parameters created the topic `existing`. Such a run has left a
    /// hold.
    async fn check_earlier_topic_restore(
        &self,
        home: &RestoreStore,
        name: &str,
        existing: TopicId,
    ) -> Result<(), RestoreError> {
        let name_taken = || RestoreError::NameTaken { name: self.restored_name(name).to_owned() };
        let listing = RestoreHold::list(&*home.store, existing);
        let holds = self.request(home, "looking for an earlier restore", listing).await?;
        let hold = holds.into_iter().max_by_key(|hold| hold.time).ok_or_else(name_taken)?.name(existing);
        let earlier =
            self.request(home, "reading the hold", RestoreReceipt::read(&*home.store, &hold)).await?;
        // The hold of an earlier release is empty.
        let earlier = earlier.ok_or_else(name_taken)?;
        let backup = match self.params.at {
            Some(_) => Some(self.select_backup_with_topic(name, None).await?.0.backup.name),
            None => None,
        };
        self.check_same_restore(earlier, backup)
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
    async fn run_under_hold(
        &self,
        hold: &HoldParams<'_>,
        work: impl Future<Output = Result<(), RestoreError>>,
    ) -> Result<(), RestoreError> {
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
                return result.and_then(|()| check_unexpired(written_at));
            }
            let renewed_at = self.write_hold(hold).await?;
            check_unexpired(written_at)?;
            written_at = renewed_at;
        }
    }

    /// Writes a hold, and returns the time from which it counts.
    async fn write_hold(&self, params: &HoldParams<'_>) -> Result<Instant, RestoreError> {
        let HoldParams { home, summary, generation, topic_id, receipt } = params;
        let now = self.host.now();
        let hold =
            RestoreHold { generation: *generation, metadata_offset: summary.metadata_offset, time: now.wall };
        let name = hold.name(*topic_id);
        self.request(home, "writing the hold", receipt.write(&*home.store, &name)).await?;
        Ok(now.mono)
    }
}
