//! Injects temporary object store faults into a cluster run: outages and missing objects. These add to the
//! random faults of individual requests.

use super::SimCluster;
use crate::shared::rng::Rng;
use crate::shared::tier::StoreOutage;
use crate::whole::workload::tiers::ARCHIVE;
use highwater_tier::names::topic_prefix;

/// A scheduled action that ends an object store fault.
#[derive(Clone, Copy, Debug)]
enum StoreFaultRecovery {
    /// Ends the object store outage for the node with the given id, or with `None` the outage for all nodes.
    EndOutage(Option<usize>),
    /// Restores the objects that were deleted by accident, as an operator would.
    RestoreObjects,
}

/// Schedules one run's object store outages, missing objects and periods of low disk space.
#[derive(Debug)]
pub(super) struct StoreFaultInjector {
    rng: Rng,
    /// The kinds of outage enabled in this run, which are about half of all kinds.
    outages: Vec<StoreOutage>,
    should_lose_objects: bool,
    next_at_ms: u64,
    ongoing: Vec<(u64, StoreFaultRecovery)>,
    /// The time, in milliseconds, at which to copy the object store's contents for a restore at the end of the
    /// run. `None` once the copy is taken.
    copy_at_ms: Option<u64>,
    /// The scheduled changes of free disk space: the time in milliseconds, the machine index, and whether space
    /// is low from then on.
    low_disks: Vec<(u64, usize, bool)>,
}

impl StoreFaultInjector {
    pub(super) fn random(mut rng: Rng, fault_duration_ms: u64) -> Self {
        Self {
            outages: StoreOutage::ALL.into_iter().filter(|_| rng.happens(500)).collect(),
            should_lose_objects: rng.happens(300),
            next_at_ms: rng.within(300, 2500),
            ongoing: Vec::new(),
            copy_at_ms: Some(rng.within(fault_duration_ms / 4, fault_duration_ms)),
            low_disks: Vec::new(),
            rng,
        }
    }

    /// Schedules low free space for about a third of the disks, so that uploaded segments are deleted early.
    /// Half of those disks never recover.
    pub(super) fn schedule_low_disks(&mut self, mut rng: Rng, nodes: usize, fault_duration_ms: u64) {
        for index in 0..nodes {
            if !rng.happens(330) {
                continue;
            }
            let from_ms = rng.within(0, fault_duration_ms);
            self.low_disks.push((from_ms, index, true));
            if rng.happens(500) {
                self.low_disks.push((rng.within(from_ms, fault_duration_ms), index, false));
            }
        }
    }

    /// Starts and ends the object store outages, object losses and periods of low disk space that are due at
    /// `now_ms`. Once per run, also copies the store's contents for a restore at the end of the run. Panics if
    /// the run has no object store.
    pub(super) fn apply_due_faults(&mut self, cluster: &mut SimCluster, now_ms: u64) {
        let world = cluster.world.clone();
        let store = world.store().expect("store faults are injected only in a run with a store");
        for (_, recovery) in self.ongoing.extract_if(.., |(at, _)| *at <= now_ms) {
            world.record_key_event(format_args!("the store: {recovery:?}"));
            match recovery {
                StoreFaultRecovery::EndOutage(node) => store.model.lock().set_outage(node, None),
                StoreFaultRecovery::RestoreObjects => store.model.lock().restore_hidden_objects(),
            }
        }
        for (_, at, is_low) in self.low_disks.extract_if(.., |(at_ms, ..)| *at_ms <= now_ms) {
            world.record_key_event(format_args!("the disk of node {} is low on space: {is_low}", at + 1));
            cluster.machine(at).disk().set_low(is_low);
        }
        if self.copy_at_ms.take_if(|at| *at <= now_ms).is_some() {
            world.record_key_event("the bucket is copied");
            cluster.bucket_copy = Some(store.model.lock().objects().clone());
        }
        if now_ms < self.next_at_ms {
            return;
        }
        self.next_at_ms = now_ms + self.rng.within(500, 4000);
        let ends_at_ms = now_ms + self.rng.within(100, 4000);
        if self.should_lose_objects && self.rng.happens(400) {
            let archive = cluster.newest_image().and_then(|image| Some(image.topic(ARCHIVE)?.id));
            let pick = self.rng.next_u64() as usize;
            let lost = archive.and_then(|id| store.model.lock().hide_object(&topic_prefix(id), pick));
            world.record_key_event(format_args!("accidental deletion of {lost:?}"));
            self.ongoing.push((ends_at_ms, StoreFaultRecovery::RestoreObjects));
        } else if !self.outages.is_empty() {
            let outage = *self.rng.pick(&self.outages);
            let node = self.rng.happens(500).then(|| self.rng.within(1, cluster.len() as u64) as usize);
            world.record_key_event(format_args!("the store: {outage:?} for node {node:?}"));
            store.model.lock().set_outage(node, Some(outage));
            self.ongoing.push((ends_at_ms, StoreFaultRecovery::EndOutage(node)));
        }
    }
}
