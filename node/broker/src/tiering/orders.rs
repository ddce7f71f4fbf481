//! Backups that somebody waits for: a command, a node that stops, or the deletion of a topic.
//!
//! ```text
//!  broker ── BackUp ──▶ controller ── Upload ──▶ each broker ── Uploaded ──▶ controller: writes the metadata ── BackedUp ──▶
//! ```
//!
//! Frames may get lost, so whoever waits repeats its question, and the other side answers once the work is done.

use super::duties::Duties;
use super::tasks::StoreTasks;
use super::{backups, is_uploaded, leasing};
use crate::partition::Partition;
use crate::peers::{FrameHandler, Peers};
use highwater_core::ids::{BrokerId, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::random::SplitMix64;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::sync::Mutex;
use highwater_core::tier::ObjectId;
use highwater_core::time::Instant;
use highwater_core::transport::{Class, Frame, FrameKind, PeerIdentity};
use highwater_tier::control::{Answer, Gaps, Missing, Order};
use highwater_tier::garbage;
use highwater_tier::names::ObjectKind;
use highwater_tier::upload::{Request, Rules, Shortfall};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

const VERSION: u8 = 0;

/// How often a question is repeated.
const ASK_INTERVAL: Duration = Duration::from_millis(25);

/// A backup whose command has gone ends after this time.
const ORDER_TIME_MAX: Duration = Duration::from_secs(600);

/// A forwarded request is sent again after twice this time.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(5);

/// So many orders are remembered. An older one that is asked for again begins anew.
const ORDERS_MAX: usize = 32;

/// A broker names so many partitions that have fallen short.
const SHORTFALLS_MAX: usize = 100;

/// How long a node that stops tries to release the lease.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(1);

const HELD_BACK: &str = "the backup lacks the records after open transactions";

/// What brokers are to upload.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Upload {
    number: u64,
    /// All if there are none.
    topics: Vec<TopicId>,
    /// Lists that name a lost object, each with whether its partition gives up what the disk lacks.
    broken: Vec<(TopicPartition, ObjectId, bool)>,
    is_anew: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum Message {
    Upload(Upload),
    /// Whether the upload of this number is done. The broker knows it already.
    IsUploaded(u64),
    /// `None` while it goes on.
    Uploading(u64, Option<Shortfalls>),
    BackUp(u64),
    /// The backup is written, and has everything or not.
    BackedUp(u64, bool),
}

/// A backup on the active controller.
#[derive(Debug)]
struct Job {
    answer: Answer,
    /// The brokers that have begun, and the reports of those that are done.
    brokers: SortedMap<BrokerId, Option<Shortfalls>>,
}

type Shortfalls = Vec<(TopicPartition, Shortfall)>;

/// An upload on a broker.
#[derive(Debug, Default)]
struct Uploading {
    /// The partitions that still have to meet a request.
    left: Vec<(Weak<Partition>, Request)>,
    shortfalls: Shortfalls,
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Orders {
    pub(super) duties: Duties,
    me: Weak<Self>,
    peers: Arc<Peers>,
    tasks: Arc<StoreTasks>,
    runtime: tokio::runtime::Handle,
    random: Mutex<SplitMix64>,
    jobs: Mutex<VecDeque<(u64, Job)>>,
    uploads: Mutex<VecDeque<(u64, Uploading)>>,
    /// The last backup of which the controller has said that it is written, and whether it has everything.
    backed_up: Mutex<Option<(u64, bool)>>,
    /// What the last audit has found.
    broken: Mutex<Vec<garbage::Broken>>,
    pub(super) status_turn: tokio::sync::Mutex<()>,
}

fn remember<T>(known: &mut VecDeque<(u64, T)>, number: u64, value: T) {
    if known.len() == ORDERS_MAX {
        known.pop_front();
    }
    known.push_back((number, value));
}

impl Orders {
    pub(crate) fn new(duties: Duties, peers: Arc<Peers>, tasks: Arc<StoreTasks>, seed: u64) -> Arc<Self> {
        let orders = Arc::new_cyclic(|me| Self {
            duties,
            me: me.clone(),
            peers,
            tasks,
            runtime: tokio::runtime::Handle::current(),
            random: Mutex::new(SplitMix64::new(seed)),
            jobs: Mutex::default(),
            uploads: Mutex::default(),
            backed_up: Mutex::default(),
            broken: Mutex::default(),
            status_turn: tokio::sync::Mutex::default(),
        });
        orders.peers.handle(FrameKind::Backup, Arc::<Self>::downgrade(&orders));
        orders
    }

    pub(super) fn new_number(&self) -> u64 {
        self.random.lock().next_u64()
    }

    /// Starts the node's tasks for its store.
    pub(crate) fn start(self: &Arc<Self>) {
        if self.duties.bucket.can_open() {
            self.tasks.add(self.duties.clone().start(self.clone(), [self.new_number(), self.new_number()]));
        }
    }

    /// Whether a backup can succeed soon. Nobody waits for a store that fails, or is another cluster's.
    fn can_back_up(&self) -> bool {
        self.duties.view.image().takes_store_lease() && self.duties.bucket.is_usable()
    }

    /// Brings the backup up to date before this node stops, as far as the time allows.
    pub(crate) async fn back_up_before_stop(&self) {
        let Duties { view, controller, bucket, .. } = &self.duties;
        let (clock, time) = (view.clock().steady(), view.broker_config().tiering.stop_timeout);
        if !bucket.is_set() || time.is_zero() {
            return;
        }
        let (number, until) = (self.new_number(), clock.mono() + time);
        while self.can_back_up() && clock.mono() < until {
            let Some(active) = controller.active_controller() else { break };
            self.send(active, Message::BackUp(number));
            let written = self.backed_up.lock().filter(|(known, _)| *known == number);
            match written {
                Some((_, true)) => return tracing::info!("the backup is current"),
                Some((_, false)) => return tracing::warn!("the node stops, and {HELD_BACK}"),
                None => {}
            }
            clock.sleep(ASK_INTERVAL).await;
        }
        tracing::warn!(
            "the node stops, and the backup may lack the last changes. To be sure, run `highwater backup now` before a \
             stop; highwater.tiering.stop.timeout.ms gives a stop more time"
        );
    }

    /// The last step of a stop, when the node's tasks for the store have ended.
    pub(crate) async fn release_lease(&self) {
        let clock = self.duties.clock().steady();
        clock.before(Some(clock.mono() + RELEASE_TIME_MAX), leasing::release(&self.duties)).await;
    }

    /// Those of these topics whose records are uploaded.
    pub(crate) fn saved_among(&self, topics: &[&Arc<Topic>]) -> Vec<TopicId> {
        let (view, config) = (&self.duties.view, self.duties.view.broker_config());
        let image = view.image();
        let is_saved =
            |id: &TopicId| Rules::new(&view.topic_config(&image, *id), false, &config.tiering).uploads;
        let ids = topics.iter().map(|topic| topic.id);
        ids.filter(|_| config.tiering.store.is_some() && image.takes_store_lease()).filter(is_saved).collect()
    }

    /// Brings the backup of these topics up to date before they are deleted. Half of the time is for their records.
    pub(crate) async fn back_up_before_deletion(&self, topics: Vec<TopicId>, allowed: Option<Duration>) {
        let clock = self.duties.clock().steady();
        let limit = self.duties.view.broker_config().tiering.stop_timeout.min(DELETION_WAIT_MAX);
        let time = if self.can_back_up() { allowed.unwrap_or(limit).min(limit) } else { Duration::ZERO };
        let upload = Upload { number: self.new_number(), topics, broken: Vec::new(), is_anew: false };
        self.open_job(upload.number);
        let begun = clock.mono();
        let shortfalls = self.upload_everywhere(&upload, begun + time / 2).await;
        let is_written = clock.before(Some(begun + time), backups::write_now(&self.duties)).await;
        match shortfalls.filter(|_| is_written == Some(true)) {
            None => tracing::warn!("topics are deleted whose last records may not be in the backup"),
            Some(shortfalls) if shortfalls.is_empty() => {}
            Some(_) => tracing::warn!("topics are deleted, and {HELD_BACK}"),
        }
    }

    /// How far the backup of this order is. It begins at the first question.
    pub(super) fn ask(&self, order: Order) -> Answer {
        if let Some(answer) = self.with_job(order.number, |job| job.answer.clone()) {
            return answer;
        }
        let (number, me) = (order.number, self.me.upgrade().expect("somebody has called it"));
        if self.open_job(number) {
            self.tasks.add([self.runtime.spawn(async move { me.carry_out(order).await })]);
        }
        Answer::Waiting("the backup begins".to_owned())
    }

    /// Whether the job is new.
    fn open_job(&self, number: u64) -> bool {
        let mut jobs = self.jobs.lock();
        let is_new = jobs.iter().all(|(known, _)| *known != number);
        if is_new {
            let answer = Answer::Waiting("the store is checked for lost objects".to_owned());
            remember(&mut jobs, number, Job { answer, brokers: SortedMap::new() });
        }
        is_new
    }

    fn with_job<T>(&self, number: u64, work: impl FnOnce(&mut Job) -> T) -> Option<T> {
        self.jobs.lock().iter_mut().find(|(known, _)| *known == number).map(|(_, job)| work(job))
    }

    async fn carry_out(&self, order: Order) {
        match self.back_up(&order).await {
            Some(gaps) => drop(self.with_job(order.number, |job| job.answer = Answer::BackedUp(gaps))),
            None => {
                // The next question begins anew, but not at once.
                self.duties.clock().steady().sleep(8 * ASK_INTERVAL).await;
                self.jobs.lock().retain(|(known, _)| *known != order.number);
            }
        }
    }

    /// `None` if the store fails, or this node is no longer the controller.
    async fn back_up(&self, order: &Order) -> Option<Gaps> {
        let until = self.duties.clock().steady().mono() + ORDER_TIME_MAX;
        let image = self.duties.view.image();
        self.duties.bucket.generation()?;
        let topics = Vec::from_iter(order.topics.iter().filter_map(|name| Some(image.topic(name)?.id)));
        let is_meant = |id: TopicId| order.topics.is_empty() || topics.contains(&id);
        let mut found = if order.audits { self.audit(&image).await? } else { Vec::new() };
        found.retain(|broken| is_meant(broken.object.partition.topic_id));
        let broken = found.iter().filter_map(|it| {
            let gives_up = order.gives_up_lost && it.object.kind == ObjectKind::List;
            Some((it.object.partition, it.pointer.list?, gives_up))
        });
        let upload =
            Upload { number: order.number, topics, broken: broken.collect(), is_anew: order.is_anew };
        let shortfalls = self.upload_everywhere(&upload, until).await?;
        if !backups::write_now(&self.duties).await {
            return None;
        }
        let image = self.duties.view.image();
        let named = shortfalls.into_iter().filter_map(|(id, why)| Some((name_of(&image, id)?, why)));
        Some(Gaps { missing: still_missing(&image, &found), shortfalls: named.collect() })
    }

    /// The objects that the last audit has missed, as far as no upload has replaced them.
    pub(super) fn missing(&self, image: &MetadataImage) -> Vec<Missing> {
        still_missing(image, &self.broken.lock())
    }

    async fn audit(&self, image: &MetadataImage) -> Option<Vec<garbage::Broken>> {
        let mut found = garbage::audit(&*self.duties.bucket.store()?, image).await.ok()?;
        // The sweep may have deleted a list that was replaced meanwhile.
        let now = self.duties.view.image();
        found.retain(|it| it.object.kind != ObjectKind::List || is_current(&now, it));
        for broken in &mut found {
            tracing::error!(object = %broken.object, "the object store has lost an object; a disk that has its records uploads them again");
            self.duties.bucket.count_damage();
            // Uploads have gone on, and their lists name the lost piece, too.
            broken.pointer = now.pointer(broken.object.partition).copied().unwrap_or(broken.pointer);
        }
        self.broken.lock().clone_from(&found);
        Some(found)
    }

    /// Looks for lost objects, and has the leaders upload their records again.
    pub(super) async fn repair(&self) {
        let Some(found) = self.audit(&self.duties.view.image()).await.filter(|found| !found.is_empty())
        else {
            return;
        };
        let topics = SortedSet::from_iter(found.iter().map(|it| it.object.partition.topic_id));
        let broken = found.iter().filter_map(|it| Some((it.object.partition, it.pointer.list?, false)));
        let (number, topics) = (self.new_number(), topics.iter().copied().collect());
        let upload = Upload { number, topics, broken: broken.collect(), is_anew: false };
        self.open_job(number);
        self.upload_everywhere(&upload, self.duties.clock().steady().mono() + ORDER_TIME_MAX).await;
    }

    /// `None` unless every broker that runs has done the upload in time.
    async fn upload_everywhere(&self, upload: &Upload, until: Instant) -> Option<Shortfalls> {
        let clock = self.duties.clock().steady();
        while self.duties.controller.is_active() && self.can_back_up() && clock.mono() < until {
            let Some(told) = self.with_job(upload.number, |job| job.brokers.clone()) else { break };
            let image = self.duties.view.image();
            let running = image.brokers().filter(|(_, broker)| broker.is_active()).map(|(id, _)| id);
            let awaited = Vec::from_iter(running.filter(|id| told.get(id).is_none_or(Option::is_none)));
            let Some(first) = awaited.first() else {
                return Some(told.values().flatten().flatten().copied().collect());
            };
            let waiting = Answer::Waiting(format!("broker {first} uploads records"));
            self.with_job(upload.number, |job| job.answer = waiting);
            for id in awaited {
                let has_begun = told.contains_key(&id);
                self.send(
                    id,
                    if has_begun {
                        Message::IsUploaded(upload.number)
                    } else {
                        Message::Upload(upload.clone())
                    },
                );
            }
            clock.sleep(ASK_INTERVAL).await;
        }
        None
    }

    /// Asks the partitions that are led here for an upload, unless it has begun.
    fn begin_upload(&self, upload: &Upload) {
        if self.uploads.lock().iter().any(|(known, _)| *known == upload.number) {
            return;
        }
        let view = &self.duties.view;
        let (image, config) = (view.image(), view.broker_config());
        let partitions = match &upload.topics[..] {
            [] => view.partition_table().all(),
            topics => topics.iter().flat_map(|id| view.partition_table().of_topic(*id)).collect(),
        };
        let broken =
            SortedMap::from_iter(upload.broken.iter().map(|(id, list, gives_up)| (*id, (*list, *gives_up))));
        let mut uploading = Uploading::default();
        for partition in partitions.iter().filter(|it| is_uploaded(it, &image, &config.tiering)) {
            let anew = image.pointer(partition.id()).and_then(|it| it.list).filter(|_| upload.is_anew);
            let replaces = broken.get(&partition.id()).copied().or(anew.map(|list| (list, false)));
            uploading.left.extend(
                partition.request_upload(replaces).map(|request| (Arc::downgrade(partition), request)),
            );
        }
        remember(&mut self.uploads.lock(), upload.number, uploading);
    }

    /// `None` while the upload goes on. One that is forgotten counts as done: whoever must be sure compares the backup with the logs.
    fn report(&self, number: u64) -> Option<Shortfalls> {
        let swap = |mut other: Uploading| {
            if let Some((_, known)) = self.uploads.lock().iter_mut().find(|(known, _)| *known == number) {
                std::mem::swap(known, &mut other);
            }
            other
        };
        // No cell is locked under that lock. One controller asks, and its frames come one after the other.
        let mut uploading = swap(Uploading::default());
        while let Some((partition, request)) = uploading.left.last() {
            if let Some(partition) = partition.upgrade() {
                let Poll::Ready(shortfall) = partition.outcome_of(request) else { break };
                uploading.shortfalls.extend(shortfall.map(|why| (partition.id(), why)));
                uploading.shortfalls.truncate(SHORTFALLS_MAX);
            }
            uploading.left.pop();
        }
        let report = uploading.left.is_empty().then(|| uploading.shortfalls.clone());
        swap(uploading);
        report
    }

    fn send(&self, to: BrokerId, message: Message) {
        if to == self.duties.view.id() {
            return self.take(to, message);
        }
        let bytes = postcard::to_allocvec(&message).expect("postcard can write all of it");
        let frame = Frame::with_payload(FrameKind::Backup, VERSION, Vec::new(), vec![bytes.into()]);
        // The question is repeated.
        let _ = self.peers.send(to, Class::Bulk, frame);
    }

    fn take(&self, from: BrokerId, message: Message) {
        match message {
            Message::Upload(upload) => {
                self.begin_upload(&upload);
                self.take(from, Message::IsUploaded(upload.number));
            }
            Message::IsUploaded(number) => {
                self.send(from, Message::Uploading(number, self.report(number)));
            }
            Message::Uploading(number, report) => {
                self.with_job(number, |job| {
                    let known = job.brokers.entry(from).or_default();
                    *known = known.take().or(report);
                });
            }
            Message::BackUp(number) if self.duties.controller.is_active() => {
                if let Answer::BackedUp(gaps) = self.ask(Order { number, ..Order::default() }) {
                    self.send(from, Message::BackedUp(number, gaps.shortfalls.is_empty()));
                }
            }
            Message::BackUp(_) => {}
            Message::BackedUp(number, is_whole) => *self.backed_up.lock() = Some((number, is_whole)),
        }
    }
}

fn name_of(image: &MetadataImage, id: TopicPartition) -> Option<String> {
    Some(format!("{}-{}", image.topic_by_id(id.topic_id)?.name, id.partition))
}

fn still_missing(image: &MetadataImage, found: &[garbage::Broken]) -> Vec<Missing> {
    let missing = found.iter().filter(|it| is_current(image, it)).filter_map(|it| {
        Some(Missing {
            partition: name_of(image, it.object.partition)?,
            object: it.object.to_string(),
            is_list: it.object.kind == ObjectKind::List,
        })
    });
    missing.collect()
}

/// Whether the metadata still have the list that names a lost object, or one that has grown from it.
fn is_current(image: &MetadataImage, broken: &garbage::Broken) -> bool {
    image.pointer(broken.object.partition).is_some_and(|now| {
        let has_grown_from_it =
            now.is_tiered() && now.start <= broken.pointer.start && now.pieces > broken.pointer.pieces;
        now.list == broken.pointer.list || (broken.object.kind != ObjectKind::List && has_grown_from_it)
    })
}

impl FrameHandler for Orders {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        match postcard::from_bytes(&frame.payload.concat()) {
            Ok(message) if frame.version == VERSION => self.take(from.id, message),
            _ => tracing::warn!(from = from.id.0, "a message about backups cannot be read, and is dropped"),
        }
    }
}
