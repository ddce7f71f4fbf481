//! Executes the tasks that the uploaders of a node's replicas request ([`highwater_tier::upload`]).
//!
//! A partition joins the node's queue when its uploader needs to run. Only an uploader that has work gets a
//! tokio task, which ends when the uploader becomes idle. All uploaders share the chunk memory, the upload rate
//! limit and one disk worker. Producers never wait for any of these.

use super::tasks::StoreTasks;
use super::turns::{Allowance, Turns};
use crate::partition::{Partition, Shell, Surroundings};
use crate::registration::Membership;
use crate::runtime::background::{Bell, Worker};
use crate::runtime::jobs::Jobs;
use crate::storage::log::DataDir;
use crate::view::View;
use bytes::Bytes;
use highwater_core::random::SplitMix64;
use highwater_core::replica::Input;
use highwater_core::time::Instant;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use highwater_tier::upload::{Failure, Rules, Task, Uploader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// The number of uploader runs that are started before the loop yields to other tasks of the runtime.
const TURNS_IN_A_ROW: usize = 64;

/// Drives the uploaders of one node, and executes their uploads, downloads and deletions of local segments.
#[derive(Debug)]
pub(crate) struct Uploads {
    shell: Arc<Shell>,
    view: Arc<View>,
    membership: Arc<Membership>,
    data_dir: Arc<DataDir>,
    /// The disk worker that reads chunks from logs, writes producer snapshots and removes uploaded segments.
    disk_jobs: Arc<Jobs>,
    allowance: Allowance,
    is_disk_short: AtomicBool,
}

impl Uploads {
    /// Creates the driver, which does nothing until [`UploadDriver::run`] is started.
    pub(crate) fn new(
        shell: Arc<Shell>,
        view: Arc<View>,
        membership: Arc<Membership>,
        data_dir: Arc<DataDir>,
    ) -> Arc<Self> {
        Arc::new(Self {
            shell,
            view,
            membership,
            data_dir,
            disk_jobs: Arc::new(Jobs::new()),
            allowance: Allowance::new(),
            is_disk_short: AtomicBool::new(false),
        })
    }

    /// Returns the disk worker and its notifier. The node must start the worker.
    pub(crate) fn worker(&self) -> (Arc<dyn Worker>, &Bell) {
        (self.disk_jobs.clone(), self.disk_jobs.bell())
    }

    fn turns(&self) -> &Turns {
        &self.shell.upload_turns
    }

    /// Runs the uploaders of queued partitions until this task is aborted. The tasks spawned for uploaders with
    /// work are added to `tasks`.
    pub(crate) async fn run(self: Arc<Self>, seed: u64, tasks: Arc<StoreTasks>) {
        let clock = self.shell.clock.clone();
        let mut seeds = SplitMix64::new(seed);
        let mut claims = self.shell.bucket.changed();
        let mut round_at = clock.mono();
        loop {
            if self.turns().take_round() || round_at <= clock.mono() {
                self.begin_round();
                round_at = clock.mono() + self.view.broker_config().tiering.task_interval;
            }
            let (listed, next_alarm) = self.turns().take(clock.mono(), TURNS_IN_A_ROW);
            let is_idle = listed.is_empty();
            let begun = listed.into_iter().filter_map(|partition| self.begin(partition, seeds.next_u64()));
            tasks.add(begun.collect::<Vec<_>>());
            if !is_idle {
                tokio::task::yield_now().await;
                continue;
            }
            let round = self.turns().has_store().then_some(round_at);
            let until = next_alarm.into_iter().chain(round).min();
            let news = async {
                tokio::select! {
                    biased;
                    _ = claims.changed() => true,
                    () = self.turns().listed() => false,
                }
            };
            if clock.before(until, news).await == Some(true) {
                round_at = clock.mono();
            }
        }
    }

    /// Queues the uploader of every partition that uses the store, so that it handles time-based work and
    /// changed settings.
    fn begin_round(&self) {
        let has_store = self.view.broker_config().tiering.store.is_some();
        self.turns().set_has_store(has_store);
        if !has_store {
            return;
        }
        self.look_at_disk();
        let image = self.view.image();
        let backs_up_all = self.view.broker_config().tiering.backs_up_all;
        for topic in image.topics() {
            let partitions = self.view.partition_table().of_topic(topic.id);
            let Some(first) = partitions.first() else { continue };
            let uploads = backs_up_all || topic.is_internal() || first.config().tiering.is_enabled;
            let takes_part = |partition: &&Arc<Partition>| uploads || image.pointer(partition.id()).is_some();
            partitions.iter().filter(takes_part).for_each(|partition| partition.wake_uploader());
        }
    }

    fn look_at_disk(&self) {
        // Ignore an error: the maintenance worker reports a disk whose free space cannot be determined.
        let is_short = self.data_dir.is_low().unwrap_or(false) || !self.data_dir.spare_room().has_room();
        self.is_disk_short.store(is_short, Ordering::Relaxed);
    }

    /// Starts a run of the partition's uploader. Spawns a task only if the uploader has work, which most runs
    /// do not.
    fn begin(self: &Arc<Self>, partition: Arc<Partition>, seed: u64) -> Option<tokio::task::JoinHandle<()>> {
        let mut uploader = partition.begin_turn(seed).ok()?;
        match self.next_task(&partition, &mut uploader)? {
            Task::Rest(rest) => {
                self.rest(&partition, uploader, rest.until);
                None
            }
            task => Some(tokio::spawn(self.clone().work(partition, uploader, task))),
        }
    }

    /// Returns the uploader's next task, or `None` if the partition was deleted or has failed. Its uploader
    /// then never runs again.
    fn next_task(&self, partition: &Partition, uploader: &mut Uploader) -> Option<Task> {
        let image = self.view.image();
        // Garbage collection relies on the topic existing in the metadata at the offset that is stamped on its
        // objects.
        let topic = image.topic_by_id(partition.id().topic_id)?;
        let around = Surroundings {
            rules: Rules::new(&partition.config(), topic.is_internal(), &self.view.broker_config().tiering),
            generation: self.shell.bucket.generation(),
            metadata_offset: image.offset(),
            ageing_time: self.shell.clock.ageing_time(),
            is_disk_short: self.is_disk_short.load(Ordering::Relaxed),
        };
        partition.next_task(uploader, &around).ok()
    }

    fn rest(&self, partition: &Arc<Partition>, uploader: Box<Uploader>, until: Option<Instant>) {
        self.turns().set_alarm(partition, until);
        partition.end_turn(uploader);
    }

    /// Executes the uploader's tasks, starting with `task`, until the uploader becomes idle.
    async fn work(self: Arc<Self>, partition: Arc<Partition>, mut uploader: Box<Uploader>, mut task: Task) {
        // The memory permit for the chunk that is being uploaded.
        let mut memory = None;
        loop {
            if let Task::Rest(rest) = task {
                return self.rest(&partition, uploader, rest.until);
            }
            let Some(after) = self.carry_out(&partition, uploader, task, &mut memory).await else { return };
            uploader = after;
            let Some(next) = self.next_task(&partition, &mut uploader) else { return };
            if !matches!(next, Task::Put { .. }) {
                memory = None;
            }
            task = next;
        }
    }

    /// Executes one task and passes its result to the uploader. Returns the uploader, or `None` if the node
    /// stopped in the meantime.
    async fn carry_out(
        &self,
        partition: &Arc<Partition>,
        mut uploader: Box<Uploader>,
        task: Task,
        memory: &mut Option<OwnedSemaphorePermit>,
    ) -> Option<Box<Uploader>> {
        let config = self.view.broker_config();
        let held = partition.clone();
        let result = match task {
            Task::Get { name, range, offsets } => {
                let _place = self.allowance.request(&config.tiering).await;
                let got = async { self.store()?.get(&name.to_string(), range).await }.await;
                uploader.done(got.map_err(|error| Failure::of_get(error, name, offsets)))
            }
            Task::Put { name, parts } => {
                let bytes = parts.iter().map(Bytes::len).sum();
                self.shell
                    .clock
                    .sleep_until(self.allowance.pace(self.shell.clock.mono(), bytes, &config.tiering))
                    .await;
                let _place = self.allowance.request(&config.tiering).await;
                let put = async { self.store()?.put(&name.to_string(), parts).await }.await;
                uploader.done(put.map(|()| Bytes::new()).map_err(Failure::Store))
            }
            Task::ReadLog { from, until, bytes_max } => {
                *memory = Some(self.allowance.memory(bytes_max, &config.tiering).await);
                let read = move || {
                    let result = uploader.done(held.read_for_upload(from, until, bytes_max));
                    (uploader, result)
                };
                let (back, result) = self.on_disk(read).await?;
                uploader = back;
                result
            }
            Task::KeepBorder(border) => {
                let kept = self.on_disk(move || held.keep_border(&border)).await?;
                uploader.done(kept.map(|()| Bytes::new()))
            }
            Task::Propose(proposal) => {
                self.membership.propose_pointer(proposal);
                Ok(())
            }
            Task::Input(input) => self.hand_in(held, input).await?,
            Task::Report(failure) => Err(failure),
            Task::Rest(_) => unreachable!("an idle uploader ends its run"),
        };
        if let Err(failure) = result {
            self.report(partition, &failure);
        }
        Some(uploader)
    }

    /// Passes `input` to the replica on the disk worker, because the input may append to or truncate the log
    /// and so block on the disk. Returns `None` if the node has stopped.
    async fn hand_in(&self, partition: Arc<Partition>, input: Input) -> Option<Result<(), Failure>> {
        let (deletes, points) =
            (matches!(input, Input::DeleteLocal { .. }), self.data_dir.recovery_points().clone());
        let step = move || {
            partition.hand_in(input);
            if deletes { partition.remove_uploaded(&points) } else { Ok(()) }
        };
        let removed = self.on_disk(step).await?;
        if deletes {
            self.look_at_disk();
        }
        Some(removed.map_err(|error| Failure::Disk(error.to_string())))
    }

    fn store(&self) -> Result<Arc<dyn Store>, StoreError> {
        let why = "this node has no object store to use: see highwater.tiering.url";
        self.shell.bucket.store().ok_or_else(|| StoreError::new(StoreErrorKind::Refused, why))
    }

    /// Runs `work` on the disk worker and returns its result, or `None` if the node has stopped.
    async fn on_disk<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.disk_jobs.submit(move || drop(sender.send(work())));
        receiver.await.ok()
    }

    /// Logs an uploader's failure, with a rate limit. The bucket reports a failing store once for the entire
    /// node.
    fn report(&self, partition: &Partition, failure: &Failure) {
        let (topic, number) = (partition.topic(), partition.id().partition.0);
        let has_store = self.shell.bucket.store().is_some();
        let is_of_store = matches!(failure, Failure::Store(_));
        let waits = is_of_store && partition.inspect(|replica, _| replica.waits_to_lead()).unwrap_or(false);
        if waits && self.shell.notice_is_due(format!("backup of {topic}-{number}")).is_some() {
            tracing::error!(
                %topic, partition = number,
                "the partition has no leader until the object store restores the records that this replica lacks: \
                 {failure}. If the backup is permanently lost, give the cluster an empty store, and run `highwater backup reclaim`"
            );
        }
        if is_of_store && (has_store || waits) {
            return tracing::debug!(%topic, partition = number, %failure, "a request to the object store failed");
        }
        if self.shell.notice_is_due(format!("tiering of {topic}-{number}")).is_none() {
            return;
        }
        if matches!(failure, Failure::Object { .. }) {
            self.shell.bucket.count_damage();
        }
        tracing::error!(%topic, partition = number, "the upload to tiered storage failed and will be retried: {failure}");
    }
}
