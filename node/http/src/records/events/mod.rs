//! `GET /topics/T/events`: the tasks and connections around the [`StreamHub`], which decides.

mod link;
mod opening;
mod reader;
mod session;
mod worker;

pub(crate) use opening::open;

use super::caller::{Allowance, Limit};
use super::{Client, Gateway, Setup};
use highwater_client::{ClientOptions, ClusterOptions};
use highwater_core::ids::{BrokerId, Offset, TopicId};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_rest::events::{HubEffect, LeaderAndEpoch, OutgoingEvents, PageCacheLimits, StreamHub};
use link::Link;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};

const PAGES: PageCacheLimits = PageCacheLimits { live_bytes: 32 << 20, backlog_bytes: 64 << 20 };
const OUTGOING_BYTES_MAX: usize = 64 << 20;

/// How often the metadata are looked at while there are streams.
const TICK: Duration = Duration::from_millis(100);

const CONNECT_MAX: Duration = Duration::from_secs(3);

/// The streams of a node.
#[derive(Debug)]
pub(crate) struct Streams {
    state: Mutex<State>,
    outgoing: Mutex<OutgoingEvents>,
    /// One permit, so that large records leave the port's other workers free.
    large_record_turn: Semaphore,
    allowance: Arc<Allowance>,
    client: Client,
    started: tokio::time::Instant,
}

#[derive(Debug)]
struct State {
    hub: StreamHub,
    /// By the streams' serial numbers.
    wakers: SortedMap<u64, Arc<Notify>>,
    is_ticking: bool,
    /// For the short requests of streams that open.
    shared_links: SortedMap<BrokerId, Arc<Link>>,
    /// What workers have left to the next ones.
    spare_links: Vec<Link>,
}

impl Streams {
    pub(crate) fn new(setup: &Setup) -> Self {
        let node = setup.node_limit(|settings| settings.streams_max, "highwater.http.max.streams");
        let user = Limit {
            max: setup.settings.streams_per_user_max,
            setting: "highwater.http.max.streams.per.user",
        };
        let client = ClientOptions { connect_max: CONNECT_MAX, ..ClientOptions::default() };
        let state = State {
            hub: StreamHub::new(PAGES),
            wakers: SortedMap::new(),
            is_ticking: false,
            shared_links: SortedMap::new(),
            spare_links: Vec::new(),
        };
        Self {
            state: Mutex::new(state),
            outgoing: Mutex::new(OutgoingEvents::new(OUTGOING_BYTES_MAX)),
            large_record_turn: Semaphore::new(1),
            allowance: Allowance::new("open streams", node, user),
            client: setup.new_client(ClusterOptions { client, ..ClusterOptions::default() }),
            started: tokio::time::Instant::now(),
        }
    }

    /// The machine's time: a test that advances the node's clock does not make leaders slow.
    fn now(&self) -> Instant {
        Instant::ZERO + self.started.elapsed()
    }
}

/// Calls the hub, and carries out what follows.
fn with_state<T>(gateway: &Arc<Gateway>, call: impl FnOnce(&mut State) -> T) -> T {
    let mut state = gateway.streams.state.lock();
    state.hub.set_time(gateway.streams.now());
    let result = call(&mut state);
    let woken = state.start_effects(gateway);
    // The first thing that a woken stream does is to take this lock.
    drop(state);
    for waker in woken {
        waker.notify_one();
    }
    result
}

impl State {
    /// Starts tasks, and returns whom to wake.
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

    /// Has the hub read a topic from now on.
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
