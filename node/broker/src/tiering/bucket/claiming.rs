//! The task with which every node polls the store's newest ownership marker. The active controller also writes
//! the cluster's first marker.

use super::{Metered, TAKING_OVER};
use crate::tiering::duties::Duties;
use highwater_core::metadata::{ConfigResource, FORMAT_FEATURE, FORMAT_TIERING, HAS_STORE, MetadataImage};
use highwater_core::time::Instant;
use highwater_tier::backup::{self, BackupError};
use highwater_tier::claim::{self, ClaimError, Owner, Standing};
use std::sync::Arc;
use std::time::Duration;

/// The initial polling interval while a node waits for an ownership marker. The interval then doubles with each
/// poll.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// The longest polling interval while the store is failing or this cluster does not own it. It bounds how soon
/// uploads start after a restore or an outage.
const PAUSE_WAITING_MAX: Duration = Duration::from_secs(2);

/// The polling interval while this cluster owns a working store. It bounds how soon the cluster stops writing
/// after another cluster takes the store over.
const PAUSE_OWNING: Duration = Duration::from_secs(10);

/// How often a node lists all ownership markers. A listing costs ten times as much as a GET, and finds more
/// only if markers were deleted.
const LISTING_INTERVAL: Duration = Duration::from_secs(300);

/// How long a reason for not writing to the store must persist before it is reported. A starting node may have
/// stale metadata, and the controller needs a moment to write the ownership marker.
const PATIENCE: Duration = Duration::from_secs(5);

/// How long the controller may lack the lease before that is reported. The successor of a killed controller
/// must first wait for the old lease to expire.
const LEASE_PATIENCE: Duration = Duration::from_secs(60);

const SAME_URL: &str = "Give every node the same highwater.tiering.url, also those that are only controllers";

/// Polls the store's ownership marker for as long as the node runs. `mark` is a random number that becomes the
/// cluster's store mark if it has none yet.
pub(crate) async fn follow_claim(duties: Duties, mark: u64) {
    let clock = duties.clock().clone();
    let mut follower = Follower { duties, mark, listed_at: None, waiting_since: None };
    let mut pause = PAUSE_MIN;
    loop {
        let is_well = follower.look().await;
        let bucket = &follower.duties.bucket;
        pause = if is_well { PAUSE_MIN } else { (pause * 2).min(PAUSE_WAITING_MAX) };
        let rest = if is_well { PAUSE_OWNING } else { pause };
        let until = bucket.is_set().then(|| clock.mono() + rest);
        if clock.before(until, bucket.look.notified()).await.is_some() {
            pause = PAUSE_MIN;
            // Limit the polling rate, however often the task is woken.
            clock.sleep(PAUSE_MIN / 5).await;
        }
    }
}

/// The state of the task that polls the store's ownership marker.
struct Follower {
    duties: Duties,
    mark: u64,
    listed_at: Option<Instant>,
    /// The time since which the node has been waiting for a feature level, an ownership marker, the lease or
    /// the end of a restore.
    waiting_since: Option<Instant>,
}

impl Follower {
    /// Reads the ownership marker once, and updates the bucket. Returns whether this cluster owns the store and
    /// the store works.
    async fn look(&mut self) -> bool {
        let bucket = self.duties.bucket.clone();
        if bucket.metered().is_none() {
            bucket.configure(&self.duties.view.broker_config().tiering);
        }
        let image = self.duties.view.image();
        let Some(store) = bucket.metered() else {
            let with_store = image.brokers_announcing(HAS_STORE, true);
            let other = with_store.into_iter().find(|id| *id != self.duties.view.id() && !bucket.is_set());
            bucket.set_obstacle(other.map(|id| {
                format!("this node backs nothing up: broker {id} has an object store, and this one has none. {SAME_URL}")
            }));
            return false;
        };
        bucket.follow_lease(&image, &self.duties.controller);
        let Some(owner) = self.owner(&image) else { return false };
        match self.read(&store, &image, &owner).await {
            Ok(standing) => self.report(&standing, &image),
            // The bucket's alarm reports store errors.
            Err(ClaimError::Store(_) | ClaimError::Backup(BackupError::Store(..))) => {}
            Err(error @ ClaimError::Unreadable { .. }) => self.wait(error.to_string()),
            Err(error) => bucket.set_obstacle(Some(format!("nothing is uploaded: {error}"))),
        }
        bucket.generation().is_some() && bucket.trouble().is_none() && self.waiting_since.is_none()
    }

    /// Returns this cluster's identity for ownership markers, or `None` while the metadata lacks the cluster
    /// id, the feature level or the store mark. The active controller proposes a missing store mark.
    fn owner(&mut self, image: &MetadataImage) -> Option<Owner> {
        image.cluster_id()?;
        if !image.takes_pointers() {
            self.wait(format!(
                "nothing is uploaded: the object store needs level {FORMAT_TIERING} of {FORMAT_FEATURE}. When every \
                 node runs this release, `highwater cluster features upgrade` raises it"
            ));
            return None;
        }
        let owner = Owner::of(image);
        if owner.is_none() && self.duties.controller.is_active() {
            let mark = self.mark;
            self.duties.controller.submit(move |controller| controller.plan_store_mark(mark), |_| {});
        } else if owner.is_none() {
            self.wait(format!("nothing is uploaded: the active controller has no object store. {SAME_URL}"));
        }
        owner
    }

    async fn read(
        &mut self,
        store: &Arc<Metered>,
        image: &MetadataImage,
        owner: &Owner,
    ) -> Result<Standing, ClaimError> {
        let (bucket, clock) = (&self.duties.bucket, self.duties.clock());
        let before = bucket.standing();
        let lists = self.listed_at.is_none_or(|at| clock.mono().since(at) >= LISTING_INTERVAL);
        let seen = before.as_ref().and_then(Standing::claim).map(|claim| claim.generation);
        let newest = claim::newest(&**store, if lists { None } else { seen }).await?;
        let mut standing = Standing::of(newest, owner);
        bucket.stands(store, standing.clone());

        let has_changed = before.as_ref() != Some(&standing);
        let may_lack_claim = standing == Standing::Unclaimed || has_changed || lists;
        if may_lack_claim && self.duties.controller.is_active() {
            // If the next call fails, the next poll lists all markers again.
            self.listed_at = None;
            if standing == Standing::Unclaimed {
                bucket.ask_for_audit();
            }
            let may_be_unmounted = bucket.may_be_unmounted(image);
            standing =
                claim::establish(&**store, standing, image, may_be_unmounted, clock.timestamp()).await?;
            bucket.stands(store, standing.clone());
        }
        if lists {
            self.listed_at = Some(clock.mono());
        }
        Ok(standing)
    }

    fn report(&mut self, standing: &Standing, image: &MetadataImage) {
        let lacking = self.brokers_without_store(image);
        if self.waiting_since.is_none() && standing.generation().is_some() && lacking.is_none() {
            // Clear the reason, because another cluster may have owned the store until now.
            self.duties.bucket.set_obstacle(None);
        }
        match standing {
            Standing::Ours(claim) if backup::awaits_restore(image, claim.generation) => self.wait(
                "no backup is written: a restore has taken ownership of the object store for this cluster, and has not ended. If \
                 it was interrupted, run `highwater restore` again"
                    .to_owned(),
            ),
            Standing::Ours(_) if self.duties.bucket.generation().is_none() => self.wait_for(
                LEASE_PATIENCE,
                format!(
                    "nothing is uploaded: the active controller does not hold the lease on the object store. `highwater \
                     backup status` says why. {SAME_URL}"
                ),
            ),
            Standing::Ours(_) => {
                self.waiting_since = None;
                self.duties.bucket.set_obstacle(lacking);
            }
            Standing::Foreign(claim) => {
                self.waiting_since = None;
                let id = &claim.owner.cluster_id;
                let which = if image.cluster_id() == Some(id) { "another cluster with the id" } else { "the cluster" };
                self.duties.bucket.set_obstacle(Some(format!(
                    "the object store belongs to {which} {id}, so this cluster writes nothing there. {TAKING_OVER}"
                )));
            }
            Standing::Unclaimed => self.wait(
                "nothing is uploaded: this node finds no ownership marker of the controller in the object store. Check that all \
                 nodes have the same highwater.tiering.url, and that they share a file:// directory which is mounted. \
                 `highwater backup status` tells what the controller finds"
                    .to_owned(),
            ),
        }
    }

    /// Returns an operator message that names a broker without an object store, if there is one. A store in the
    /// cluster-wide broker defaults applies to every broker.
    fn brokers_without_store(&self, image: &MetadataImage) -> Option<String> {
        let is_set_for_all =
            image.config(&ConfigResource::BrokerDefault).contains_key("highwater.tiering.url");
        let first = *image.brokers_announcing(HAS_STORE, false).first().filter(|_| !is_set_for_all)?;
        Some(format!(
            "broker {first} has no object store, so the partitions that it leads are not backed up. {SAME_URL}"
        ))
    }

    fn wait(&mut self, obstacle: String) {
        self.wait_for(PATIENCE, obstacle);
    }

    /// Reports `reason` as the bucket's write blocker once the wait has lasted for `grace_period`. The period
    /// restarts while the cluster has no active controller.
    fn wait_for(&mut self, patience: Duration, obstacle: String) {
        let now = self.duties.clock().mono();
        if self.duties.controller.active_controller().is_none() {
            self.waiting_since = Some(now);
        }
        if now.since(*self.waiting_since.get_or_insert(now)) >= patience {
            self.duties.bucket.set_obstacle(Some(obstacle));
        }
    }
}
