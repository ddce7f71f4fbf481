//! Runs on-demand backups: for an operator's command, before a node stops, and before a topic is deleted.
//!
//! ```text
//!  broker ── BackUp ──▶ controller ── Upload ──▶ each broker ── Uploaded ──▶ controller: writes the metadata ── BackedUp ──▶
//! ```
//!
//! Frames can be lost, so the requester repeats its request until the peer replies that the work is done.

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

/// How often a node repeats a backup or upload request to a peer while it waits for completion.
const ASK_INTERVAL: Duration = Duration::from_millis(25);

/// The time after which the controller abandons an on-demand backup or repair, so that a backup ends even if
/// its command has exited.
const ORDER_TIME_MAX: Duration = Duration::from_secs(600);

/// The longest time for which a topic deletion waits for a backup. It is half of the time after which a
/// forwarded request is resent.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(5);

/// The number of backups, and of uploads, whose progress a node tracks. A repeated request for an evicted one
/// starts it again.
const ORDERS_MAX: usize = 32;

/// The maximum number of incompletely uploaded partitions that a broker lists in its report.
const SHORTFALLS_MAX: usize = 100;

/// How long a node that stops tries to release the lease.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(1);

const HELD_BACK: &str = "the backup lacks the records after open transactions";

/// The active controller's command to all brokers to upload the partitions that they lead.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Upload {
    number: u64,
    /// The topics to upload. Empty means all topics.
    topics: Vec<TopicId>,
    /// The manifests that refer to a lost object. The flag says whether the partition abandons the records that
    /// its disk no longer has.
    broken: Vec<(TopicPartition, ObjectId, bool)>,
    is_anew: bool,
}

/// A peer message about an on-demand backup. Each `u64` is the id of the backup or upload.
#[derive(Debug, Serialize, Deserialize)]
enum Message {
    Upload(Upload),
    /// Asks a broker whether the upload with this id, which the broker has already started, is complete.
    IsUploaded(u64),
    /// A broker's reply about the upload with this id: `None` while it is in progress, and otherwise the
    /// incompletely uploaded partitions.
    Uploading(u64, Option<Shortfalls>),
    /// A stopping node's request to the active controller to start, or report on, the backup with this id.
    BackUp(u64),
    /// The controller's reply that the backup with this id is written. The flag is `true` if the backup
    /// contains all records.
    BackedUp(u64, bool),
}

/// The progress of one on-demand backup on the active controller.
#[derive(Debug)]
struct Job {
    answer: Answer,
    /// The brokers that have started their upload, each with its report once it has finished.
    brokers: SortedMap<BrokerId, Option<Shortfalls>>,
}

/// The partitions that an upload left incomplete, each with the reason.
type Shortfalls = Vec<(TopicPartition, Shortfall)>;

/// The progress of one `UploadCommand` on a broker.
#[derive(Debug, Default)]
struct Uploading {
    /// The partitions whose upload request has not completed yet.
    left: Vec<(Weak<Partition>, Request)>,
    shortfalls: Shortfalls,
}

/// Coordinates on-demand backups. The active controller has all brokers upload and then backs up the metadata;
/// each broker runs the uploads for the partitions that it leads.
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
    /// The id of the last backup that the controller reported to this node as written, and whether that backup
    /// contains all records.
    backed_up: Mutex<Option<(u64, bool)>>,
    /// The manifest pointers that referred to lost objects in the last audit.
    broken: Mutex<Vec<garbage::Broken>>,
    pub(super) status_turn: tokio::sync::Mutex<()>,
}

/// Appends an entry, and evicts the oldest one if there are already `TRACKED_REQUESTS_MAX`.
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

    /// Starts the node's object store maintenance tasks, if this program can open stores.
    pub(crate) fn start(self: &Arc<Self>) {
        if self.duties.bucket.can_open() {
            self.tasks.add(self.duties.clone().start(self.clone(), [self.new_number(), self.new_number()]));
        }
    }

    /// Whether a backup can succeed soon. Callers do not wait for a store that is failing or that another
    /// cluster owns.
    fn can_back_up(&self) -> bool {
        self.duties.view.image().takes_store_lease() && self.duties.bucket.is_usable()
    }

    /// Asks the active controller to bring the backup up to date before this node stops, and waits for at most
    /// `highwater.tiering.stop.timeout.ms`.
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
                Some((_, false)) => return tracing::warn!("the node is stopping, and {HELD_BACK}"),
                None => {}
            }
            clock.sleep(ASK_INTERVAL).await;
        }
        tracing::warn!(
            "the node is stopping, and the backup may lack the latest changes. To be sure, run `highwater backup now` before a \
             stop; increase highwater.tiering.stop.timeout.ms to allow more time"
        );
    }

    /// Releases the store's lease, with a timeout. This is the last step of a shutdown, after the node's store
    /// tasks have ended.
    pub(crate) async fn release_lease(&self) {
        let clock = self.duties.clock().steady();
        clock.before(Some(clock.mono() + RELEASE_TIME_MAX), leasing::release(&self.duties)).await;
    }

    /// Returns the ids of the topics in `topics` whose records are uploaded to the object store.
    pub(crate) fn saved_among(&self, topics: &[&Arc<Topic>]) -> Vec<TopicId> {
        let (view, config) = (&self.duties.view, self.duties.view.broker_config());
        let image = view.image();
        let is_saved =
            |id: &TopicId| Rules::new(&view.topic_config(&image, *id), false, &config.tiering).uploads;
        let ids = topics.iter().map(|topic| topic.id);
        ids.filter(|_| config.tiering.store.is_some() && image.takes_store_lease()).filter(is_saved).collect()
    }

    /// Brings the backup of `topics` up to date before they are deleted. The upload of their records may use
    /// half of the time limit, and the metadata backup the rest.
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
            None => tracing::warn!("deleting topics whose latest records may not be in the backup"),
            Some(shortfalls) if shortfalls.is_empty() => {}
            Some(_) => tracing::warn!("deleting topics, although {HELD_BACK}"),
        }
    }

    /// Returns the progress of the backup for `request`. The first call for a request starts the backup.
    pub(super) fn ask(&self, order: Order) -> Answer {
        if let Some(answer) = self.with_job(order.number, |job| job.answer.clone()) {
            return answer;
        }
        let (number, me) = (order.number, self.me.upgrade().expect("the caller holds a strong reference"));
        if self.open_job(number) {
            self.tasks.add([self.runtime.spawn(async move { me.carry_out(order).await })]);
        }
        Answer::Waiting("the backup begins".to_owned())
    }

    /// Registers a backup job with this id, unless it exists. Returns whether the job is new.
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
                // After a delay, forget the failed job, so that the next repeated request starts it again.
                self.duties.clock().steady().sleep(8 * ASK_INTERVAL).await;
                self.jobs.lock().retain(|(known, _)| *known != order.number);
            }
        }
    }

    /// Runs one backup: audits the store if requested, has all brokers upload, and writes the metadata. Returns
    /// `None` if the store fails, the uploads time out, or this node is no longer the active controller.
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

    /// Returns the objects that the last audit found missing and that no upload has replaced since.
    pub(super) fn missing(&self, image: &MetadataImage) -> Vec<Missing> {
        still_missing(image, &self.broken.lock())
    }

    async fn audit(&self, image: &MetadataImage) -> Option<Vec<garbage::Broken>> {
        let mut found = garbage::audit(&*self.duties.bucket.store()?, image).await.ok()?;
        // Garbage collection may have deleted a manifest that was replaced during the audit.
        let now = self.duties.view.image();
        found.retain(|it| it.object.kind != ObjectKind::List || is_current(&now, it));
        for broken in &mut found {
            tracing::error!(object = %broken.object, "the object store has lost an object; a broker that still has its records on disk will upload them again");
            self.duties.bucket.count_damage();
            // Uploads have continued during the audit, and their manifests also refer to the lost chunk.
            broken.pointer = now.pointer(broken.object.partition).copied().unwrap_or(broken.pointer);
        }
        self.broken.lock().clone_from(&found);
        Some(found)
    }

    /// Audits the store for lost objects, and has the partition leaders upload the affected records again.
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

    /// Sends `upload` to every active broker and collects the reports. Returns `None` unless all of them finish
    /// before `deadline`.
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

    /// Requests an upload from each selected partition that this broker leads. Does nothing if this upload has
    /// already started.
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

    /// Returns the partitions that the upload with this id left incomplete, or `None` while the upload is in
    /// progress. An evicted upload counts as complete, so a caller that needs certainty must compare the backup
    /// with the logs.
    fn report(&self, number: u64) -> Option<Shortfalls> {
        let swap = |mut other: Uploading| {
            if let Some((_, known)) = self.uploads.lock().iter_mut().find(|(known, _)| *known == number) {
                std::mem::swap(known, &mut other);
            }
            other
        };
        // Swap the progress out, so that no cell is locked under the `uploads` lock. This is safe because only
        // one controller polls, and its frames are handled sequentially.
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
        let bytes = postcard::to_allocvec(&message).expect("postcard can encode every backup message");
        let frame = Frame::with_payload(FrameKind::Backup, VERSION, Vec::new(), vec![bytes.into()]);
        // Ignore a failed send, because the requester repeats its request.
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

/// Whether the partition's pointer still names the manifest that refers to a lost object, or a later manifest
/// that extends it.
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
            _ => tracing::warn!(from = from.id.0, "dropping a backup message that cannot be decoded"),
        }
    }
}
