//! `GET /topics/T/events`: the tasks and connections that perform the IO of the [`StreamHub`].

mod link;
mod opening;
mod reader;
mod session;
mod worker;

pub(crate) use opening::open;

use super::caller::{Budget, Limit};
use super::{Client, Gateway, Setup};
use highwater_client::{ClientOptions, ClusterOptions};
use highwater_core::ids::{BrokerId, Offset, TopicId};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_rest::events::{HubEffect, LeaderAndEpoch, OutgoingEvents, PageCacheLimits, StreamHub};
use link::LeaderLink;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};

const PAGES: PageCacheLimits = PageCacheLimits { live_bytes: 32 << 20, backlog_bytes: 64 << 20 };
const OUTGOING_BYTES_MAX: usize = 64 << 20;

/// The interval at which the hub receives metadata updates while streams are open.
const TICK: Duration = Duration::from_millis(100);

const CONNECT_MAX: Duration = Duration::from_secs(3);

/// The state that all event streams of a node share.
#[derive(Debug)]
pub(crate) struct Streams {
    state: Mutex<StreamsState>,
    outgoing: Mutex<OutgoingEvents>,
    /// One permit, so that large records leave the port's other workers free.
    large_record_permit: Semaphore,
    budget: Arc<Budget>,
    client: Client,
    started: tokio::time::Instant,
}

#[derive(Debug)]
struct StreamsState {
    hub: StreamHub,
    /// The notifier of each stream, keyed by its serial number.
    wakers: SortedMap<u64, Arc<Notify>>,
    is_ticking: bool,
    /// The connections that new streams share for their offset lookups.
    shared_links: SortedMap<BrokerId, Arc<LeaderLink>>,
    /// The idle connections of workers that have exited, for reuse by later workers.
    spare_links: Vec<LeaderLink>,
}

impl Streams {
    pub(crate) fn new(setup: &Setup) -> Self {
        let node = setup.node_limit(|settings| settings.streams_max, "highwater.http.max.streams");
        let user = Limit {
            max: setup.settings.streams_per_user_max,
            setting: "highwater.http.max.streams.per.user",
        };
        let client = ClientOptions { connect_max: CONNECT_MAX, ..ClientOptions::default() };
        let state = StreamsState {
            hub: StreamHub::new(PAGES),
            wakers: SortedMap::new(),
            is_ticking: false,
            shared_links: SortedMap::new(),
            spare_links: Vec::new(),
        };
        Self {
            state: Mutex::new(state),
            outgoing: Mutex::new(OutgoingEvents::new(OUTGOING_BYTES_MAX)),
            large_record_permit: Semaphore::new(1),
            budget: Budget::new("open streams", node, user),
            client: setup.new_client(ClusterOptions { client, ..ClusterOptions::default() }),
            started: tokio::time::Instant::now(),
        }
    }

    /// Returns the runtime's time. The node's clock would make leaders appear stalled when a test advances it.
    fn now(&self) -> Instant {
        Instant::ZERO + self.started.elapsed()
    }
}

/// Runs `call` under the hub's lock, and executes the resulting effects.
fn with_state<T>(gateway: &Arc<Gateway>, call: impl FnOnce(&mut StreamsState) -> T) -> T {
    let mut state = gateway.streams.state.lock();
    state.hub.set_time(gateway.streams.now());
    let result = call(&mut state);
    let woken = state.start_effects(gateway);
    // Unlock first, because a woken stream immediately takes this lock.
    drop(state);
    for waker in woken {
        waker.notify_one();
    }
    result
}

impl StreamsState {
    /// Starts the tasks that the hub has requested, and returns the notifiers of the streams to wake.
    fn start_effects(&mut self, gateway: &Arc<Gateway>) -> Vec<Arc<Notify>> {
        let mut woken = Vec::new();
        for effect in self.hub.take_effects() {
            match effect {
                HubEffect::Wake(serial) => woken.extend(self.wakers.get(&serial).cloned()),
                HubEffect::StartReader(id) => drop(tokio::spawn(reader::run(gateway.clone(), id))),
                HubEffect::StartWorker(queue) => drop(tokio::spawn(worker::run(gateway.clone(), queue))),
            }
        }
        woken
    }

    /// Adds a topic to the hub, and starts the periodic task if it is not running.
    fn follow(&mut self, gateway: &Arc<Gateway>, topic: TopicId) {
        self.update(&gateway.node.image(), topic);
        if !std::mem::replace(&mut self.is_ticking, true) {
            tokio::spawn(tick(gateway.clone()));
        }
    }

    /// The image must be taken under the lock, so that the hub never goes back to an older one.
    fn update(&mut self, image: &MetadataImage, id: TopicId) {
        let Some(topic) = image.topic_by_id(id) else { return self.hub.remove_topic(id) };
        let partitions = topic
            .partitions
            .iter()
            .map(|(_, it)| LeaderAndEpoch { leader: it.leader, epoch: it.leader_epoch });
        self.hub.update_topic(id, &topic.name, &Vec::from_iter(partitions));
    }

    /// Returns whether any topic is still read.
    fn tick(&mut self, image: &MetadataImage, applied: &mut Option<Offset>) -> bool {
        self.hub.tick();
        let topics = self.hub.topics();
        if applied.replace(image.offset()) != Some(image.offset()) {
            for topic in &topics {
                self.update(image, *topic);
            }
        }
        self.is_ticking = !topics.is_empty();
        if !self.is_ticking {
            self.shared_links.clear();
            self.spare_links.clear();
        }
        self.is_ticking
    }
}

async fn tick(gateway: Arc<Gateway>) {
    let mut applied = None;
    while with_state(&gateway, |state| state.tick(&gateway.node.image(), &mut applied)) {
        if !gateway.node.membership().has_lease() {
            gateway.streams.state.lock().hub.mark_disconnected();
        }
        tokio::time::sleep(TICK).await;
    }
}
