//! What goes wrong with the object store for a while, beside the faults of single requests.

use super::Cluster;
use crate::shared::rng::Rng;
use crate::shared::tier::Outage;
use crate::whole::workload::tiers::ARCHIVE;
use highwater_tier::names::topic_prefix;

/// What ends a fault.
#[derive(Clone, Copy, Debug)]
enum Undo {
    /// The store serves one node again, or all.
    Serve(Option<usize>),
    /// An operator recovers the objects that somebody deleted.
    PutBack,
}

/// The store's faults of one run.
#[derive(Debug)]
pub(super) struct StoreOutages {
    rng: Rng,
    /// About half of the kinds are off in a run.
    outages: Vec<Outage>,
    loses_objects: bool,
    next_at_ms: u64,
    ongoing: Vec<(u64, Undo)>,
    /// When the bucket is copied, for a restore at the end of the run.
    copy_at_ms: Option<u64>,
    /// When which machine's disk becomes short of room, or has room again.
    low_disks: Vec<(u64, usize, bool)>,
}

impl StoreOutages {
    pub(super) fn draw(mut rng: Rng, trouble_ms: u64) -> Self {
        Self {
            outages: Outage::ALL.into_iter().filter(|_| rng.happens(500)).collect(),
            loses_objects: rng.happens(300),
            next_at_ms: rng.within(300, 2500),
            ongoing: Vec::new(),
            copy_at_ms: Some(rng.within(trouble_ms / 4, trouble_ms)),
            low_disks: Vec::new(),
            rng,
        }
    }

    /// A third of the disks become short of room, so that uploaded segments leave them early. Half of those stay so.
    pub(super) fn lower_disks(&mut self, mut rng: Rng, nodes: usize, trouble_ms: u64) {
        for at in 0..nodes {
            if !rng.happens(330) {
                continue;
            }
            let from_ms = rng.within(0, trouble_ms);
            self.low_disks.push((from_ms, at, true));
            if rng.happens(500) {
                self.low_disks.push((rng.within(from_ms, trouble_ms), at, false));
            }
        }
    }

    /// Begins and ends what is due.
    pub(super) fn step(&mut self, cluster: &mut Cluster, now_ms: u64) {
        let world = cluster.world.clone();
        let store = world.store().expect("only a run with a store has its faults");
        for (_, undo) in self.ongoing.extract_if(.., |(at, _)| *at <= now_ms) {
            world.note(format_args!("the store: {undo:?}"));
            match undo {
                Undo::Serve(node) => store.model.lock().set_outage(node, None),
                Undo::PutBack => store.model.lock().put_back(),
            }
        }
        for (_, at, is_low) in self.low_disks.extract_if(.., |(at_ms, ..)| *at_ms <= now_ms) {
            world.note(format_args!("the disk of node {} is short of room: {is_low}", at + 1));
            cluster.machine(at).disk().set_low(is_low);
        }
        if self.copy_at_ms.take_if(|at| *at <= now_ms).is_some() {
            world.note("the bucket is copied");
            cluster.bucket_copy = Some(store.model.lock().objects().clone());
        }
        if now_ms < self.next_at_ms {
            return;
        }
        self.next_at_ms = now_ms + self.rng.within(500, 4000);
        let ends_at_ms = now_ms + self.rng.within(100, 4000);
        if self.loses_objects && self.rng.happens(400) {
            let archive = cluster.newest_image().and_then(|image| Some(image.topic(ARCHIVE)?.id));
            let pick = self.rng.next_u64() as usize;
            let lost = archive.and_then(|id| store.model.lock().take_away(&topic_prefix(id), pick));
            world.note(format_args!("somebody deletes {lost:?}"));
            self.ongoing.push((ends_at_ms, Undo::PutBack));
        } else if !self.outages.is_empty() {
            let outage = *self.rng.pick(&self.outages);
            let node = self.rng.happens(500).then(|| self.rng.within(1, cluster.len() as u64) as usize);
            world.note(format_args!("the store: {outage:?} for node {node:?}"));
            store.model.lock().set_outage(node, Some(outage));
            self.ongoing.push((ends_at_ms, Undo::Serve(node)));
        }
    }
}
