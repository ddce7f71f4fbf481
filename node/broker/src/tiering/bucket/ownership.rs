//! The task with which every node polls the store's newest ownership marker, the object that names the cluster
//! that may write to the store. The active controller also writes the cluster's first marker.

use super::{MeteredStore, TAKEOVER_HINT};
use crate::tiering::store_maintenance::StoreMaintenance;
use highwater_core::metadata::{ConfigResource, FORMAT_FEATURE, FORMAT_TIERING, HAS_STORE, MetadataImage};
use highwater_core::time::Instant;
use highwater_tier::backup::{self, BackupError};
use highwater_tier::ownership::{self, OwnershipError, OwnershipStatus, StoreOwner};
use std::sync::Arc;
use std::time::Duration;

/// The initial interval at which a node polls the object store while it waits for its cluster to become the
/// owner. The interval then doubles with each poll.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The longest interval between checks of the object store's owner while the store is failing or this cluster
/// does not own it. It bounds the delay before uploads start after a restore or an outage.
const POLL_INTERVAL_WAITING_MAX: Duration = Duration::from_secs(2);

/// The interval between checks of the object store's owner while this cluster owns a working store. It bounds
/// how long the cluster continues to write after another cluster takes the store over.
const POLL_INTERVAL_OWNING: Duration = Duration::from_secs(10);

/// How often a node lists all ownership markers (the objects that name the store's owner), instead of only
/// requesting successors of the one that it knows. A listing costs ten times as much as a GET, and finds more
/// only if markers were deleted.
const LISTING_INTERVAL: Duration = Duration::from_secs(300);

/// How long a reason for not writing to the store must persist before it is reported. A starting node may have
/// stale metadata, and the controller needs a moment to write the ownership marker.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// How long the controller may be without the object store's lease before that is reported to the operator. The
/// successor of a killed controller must first wait for the old lease to expire.
const LEASE_GRACE_PERIOD: Duration = Duration::from_secs(60);

const SAME_URL_HINT: &str =
    "Give every node the same highwater.tiering.url, also those that are only controllers";

/// Polls which cluster owns the object store, for as long as the node runs. `store_mark` is a random number
/// that becomes the cluster's identity in the store if it has none yet, and distinguishes it from other
/// clusters with the same id.
pub(crate) async fn monitor_ownership(maintenance: StoreMaintenance, store_mark: u64) {
    let clock = maintenance.clock().clone();
    let mut monitor = OwnershipMonitor { maintenance, store_mark, listed_at: None, waiting_since: None };
    let mut backoff = POLL_INTERVAL_MIN;
    loop {
        let is_healthy = monitor.poll().await;
        let bucket = &monitor.maintenance.bucket;
        backoff = if is_healthy { POLL_INTERVAL_MIN } else { (backoff * 2).min(POLL_INTERVAL_WAITING_MAX) };
        let delay = if is_healthy { POLL_INTERVAL_OWNING } else { backoff };
        let until = bucket.is_configured().then(|| clock.mono() + delay);
        if clock.before(until, bucket.ownership_notifier.notified()).await.is_some() {
            backoff = POLL_INTERVAL_MIN;
            // Limit the polling rate, however often the task is woken.
            clock.sleep(POLL_INTERVAL_MIN / 5).await;
        }
    }
}

/// The state of the task that polls which cluster owns the object store.
struct OwnershipMonitor {
    maintenance: StoreMaintenance,
    store_mark: u64,
    listed_at: Option<Instant>,
    /// The time since which writes to the object store have been waiting for a feature level, an ownership
    /// marker, the lease or the end of a restore. `None` if they wait for none of these.
    waiting_since: Option<Instant>,
}

impl OwnershipMonitor {
    /// Reads once which cluster owns the object store, and updates the node's write permission and operator
    /// message accordingly. Returns whether this cluster may write and the store has no fault.
    async fn poll(&mut self) -> bool {
        let bucket = self.maintenance.bucket.clone();
        if bucket.metered().is_none() {
            bucket.configure(&self.maintenance.view.broker_config().tiering);
        }
        let image = self.maintenance.view.image();
        let Some(store) = bucket.metered() else {
            let with_store = image.brokers_announcing(HAS_STORE, true);
            let other = with_store
                .into_iter()
                .find(|id| *id != self.maintenance.view.id() && !bucket.is_configured());
            bucket.set_write_blocker(other.map(|id| {
                format!("this node backs nothing up: broker {id} has an object store, and this one has none. {SAME_URL_HINT}")
            }));
            return false;
        };
        bucket.update_lease_from_metadata(&image, &self.maintenance.controller);
        let Some(owner) = self.resolve_owner(&image) else { return false };
        match self.read_ownership(&store, &image, &owner).await {
            Ok(status) => {
                bucket.set_acquisition_error(&store, None);
                self.update_write_blocker(&status, &image);
            }
            // A failed request has already raised the object store alarm.
            Err(OwnershipError::Store(_) | OwnershipError::Backup(BackupError::Store(..))) => {}
            Err(error @ OwnershipError::Unreadable { .. }) => {
                self.report_if_persistent(error.to_string());
                bucket.set_acquisition_error(&store, Some(error));
            }
            Err(error) => {
                bucket.set_write_blocker(Some(format!("nothing is uploaded: {error}")));
                bucket.set_acquisition_error(&store, Some(error));
            }
        }
        bucket.generation().is_some() && bucket.fault_message().is_none() && self.waiting_since.is_none()
    }

    /// Returns the identity under which this cluster owns an object store. Returns `None` while the metadata
    /// lacks the cluster id, the required feature level, or the store mark (a random number that distinguishes
    /// clusters with the same id). The active controller proposes a missing store mark.
    fn resolve_owner(&mut self, image: &MetadataImage) -> Option<StoreOwner> {
        image.cluster_id()?;
        if !image.supports_pointers() {
            self.report_if_persistent(format!(
                "nothing is uploaded: the object store needs level {FORMAT_TIERING} of {FORMAT_FEATURE}. When every \
                 node runs this release, `highwater cluster features upgrade` raises it"
            ));
            return None;
        }
        let owner = StoreOwner::from_image(image);
        if owner.is_none() && self.maintenance.controller.is_active() {
            let mark = self.store_mark;
            self.maintenance.controller.submit(move |controller| controller.plan_store_mark(mark), |_| {});
        } else if owner.is_none() {
            self.report_if_persistent(format!(
                "nothing is uploaded: the active controller has no object store. {SAME_URL_HINT}"
            ));
        }
        owner
    }

    async fn read_ownership(
        &mut self,
        store: &Arc<MeteredStore>,
        image: &MetadataImage,
        owner: &StoreOwner,
    ) -> Result<OwnershipStatus, OwnershipError> {
        let (bucket, clock) = (&self.maintenance.bucket, self.maintenance.clock());
        let previous = bucket.ownership();
        let should_list = self.listed_at.is_none_or(|at| clock.mono().since(at) >= LISTING_INTERVAL);
        let seen_generation =
            previous.as_ref().and_then(OwnershipStatus::marker).map(|marker| marker.generation);
        let newest = ownership::newest(&**store, if should_list { None } else { seen_generation }).await?;
        let mut status = OwnershipStatus::from_newest(newest, owner);
        bucket.set_ownership(store, status.clone());

        let has_changed = previous.as_ref() != Some(&status);
        let may_lack_marker = status == OwnershipStatus::Unowned || has_changed || should_list;
        if may_lack_marker && self.maintenance.controller.is_active() {
            // If the next call fails, the next poll lists all markers again.
            self.listed_at = None;
            if status == OwnershipStatus::Unowned {
                bucket.request_audit();
            }
            let may_be_unmounted = bucket.may_be_unmounted(image);
            status =
                ownership::establish(&**store, status, image, may_be_unmounted, clock.timestamp()).await?;
            bucket.set_ownership(store, status.clone());
        }
        if should_list {
            self.listed_at = Some(clock.mono());
        }
        Ok(status)
    }

    fn update_write_blocker(&mut self, status: &OwnershipStatus, image: &MetadataImage) {
        let missing_store_message = self.missing_store_message(image);
        if self.waiting_since.is_none() && status.generation().is_some() && missing_store_message.is_none() {
            // Clear the reason, because another cluster may have owned the store until now.
            self.maintenance.bucket.set_write_blocker(None);
        }
        match status {
            OwnershipStatus::Owned(marker) if backup::is_restore_pending(image, marker.generation) => self.report_if_persistent(
                "no backup is written: a restore has taken ownership of the object store for this cluster, and has not ended. If \
                 it was interrupted, run `highwater restore` again"
                    .to_owned(),
            ),
            OwnershipStatus::Owned(_) if self.maintenance.bucket.generation().is_none() => self.report_after(
                LEASE_GRACE_PERIOD,
                format!(
                    "nothing is uploaded: the active controller does not hold the lease on the object store. `highwater \
                     backup status` says why. {SAME_URL_HINT}"
                ),
            ),
            OwnershipStatus::Owned(_) => {
                self.waiting_since = None;
                self.maintenance.bucket.set_write_blocker(missing_store_message);
            }
            OwnershipStatus::Foreign(marker) => {
                self.waiting_since = None;
                let id = &marker.owner.cluster_id;
                let which = if image.cluster_id() == Some(id) { "another cluster with the id" } else { "the cluster" };
                self.maintenance.bucket.set_write_blocker(Some(format!(
                    "the object store belongs to {which} {id}, so this cluster writes nothing there. {TAKEOVER_HINT}"
                )));
            }
            OwnershipStatus::Unowned => self.report_if_persistent(
                "nothing is uploaded: this node finds no ownership marker of the controller in the object store. Check that all \
                 nodes have the same highwater.tiering.url, and that they share a file:// directory which is mounted. \
                 `highwater backup status` tells what the controller finds"
                    .to_owned(),
            ),
        }
    }

    /// Returns an operator message that names a broker without an object store. Returns `None` if there is no
    /// such broker, or if the cluster-wide broker defaults configure a store for all brokers.
    fn missing_store_message(&self, image: &MetadataImage) -> Option<String> {
        let is_set_for_all =
            image.config(&ConfigResource::BrokerDefault).contains_key("highwater.tiering.url");
        let first = *image.brokers_announcing(HAS_STORE, false).first().filter(|_| !is_set_for_all)?;
        Some(format!(
            "broker {first} has no object store, so the partitions that it leads are not backed up. {SAME_URL_HINT}"
        ))
    }

    fn report_if_persistent(&mut self, reason: String) {
        self.report_after(GRACE_PERIOD, reason);
    }

    /// Reports `reason` to the operator as the cause of this node not writing to the object store, once writes
    /// have been blocked for `grace_period`. The period restarts while the cluster has no active controller.
    fn report_after(&mut self, grace_period: Duration, reason: String) {
        let now = self.maintenance.clock().mono();
        if self.maintenance.controller.active_controller().is_none() {
            self.waiting_since = Some(now);
        }
        if now.since(*self.waiting_since.get_or_insert(now)) >= grace_period {
            self.maintenance.bucket.set_write_blocker(Some(reason));
        }
    }
}
