//! Executes the tasks that the uploaders of a node's replicas request ([`highwater_tier::upload`]).
//!
//! A partition joins the node's queue when its uploader needs to run. Only an uploader that has work gets a
//! tokio task, which ends when the uploader becomes idle. All uploaders share the chunk memory, the upload rate
//! limit and one disk worker. Producers never wait for any of these.

use super::bucket::Bucket;
use super::tasks::StoreTasks;
use super::upload_limits::UploadLimits;
use crate::partition::{Partition, PartitionShell, UploadQueue, UploaderEnvironment};
use crate::registration::BrokerMembership;
use crate::runtime::background::{BackgroundWorker, WorkerNotifier};
use crate::runtime::jobs::JobQueue;
use crate::storage::log::DataDir;
use crate::view::NodeView;
use bytes::Bytes;
use highwater_core::random::SplitMix64;
use highwater_core::replica::ReplicaInput;
use highwater_core::time::Instant;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use highwater_tier::upload::{Uploader, UploaderError, UploaderSettings, UploaderTask};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// The number of uploader runs that are started before the loop yields to other tasks of the runtime.
const RUNS_PER_YIELD: usize = 64;

/// Drives the uploaders of one node, and executes their uploads, downloads and deletions of local segments.
#[derive(Debug)]
pub(crate) struct UploadDriver {
    shell: Arc<PartitionShell>,
    bucket: Arc<Bucket>,
    view: Arc<NodeView>,
    membership: Arc<BrokerMembership>,
    data_dir: Arc<DataDir>,
    /// The disk worker that reads chunks from logs, writes producer snapshots and removes uploaded segments.
    disk_jobs: Arc<JobQueue>,
    limits: UploadLimits,
    is_disk_low: AtomicBool,
}

impl UploadDriver {
    /// Creates the driver, which does nothing until [`UploadDriver::run`] is started.
    pub(crate) fn new(
        shell: Arc<PartitionShell>,
        bucket: Arc<Bucket>,
        view: Arc<NodeView>,
        membership: Arc<BrokerMembership>,
        data_dir: Arc<DataDir>,
    ) -> Arc<Self> {
        Arc::new(Self {
            shell,
            bucket,
            view,
            membership,
            data_dir,
            disk_jobs: Arc::new(JobQueue::new()),
            limits: UploadLimits::new(),
            is_disk_low: AtomicBool::new(false),
        })
    }

    /// Returns the disk worker and its notifier. The node must start the worker.
    pub(crate) fn worker(&self) -> (Arc<dyn BackgroundWorker>, &WorkerNotifier) {
        (self.disk_jobs.clone(), self.disk_jobs.notifier())
    }

    fn queue(&self) -> &UploadQueue {
        &self.shell.upload_queue
    }

    /// Runs the uploaders of queued partitions until this task is aborted, and periodically queues all
    /// partitions that use the store. The tasks spawned for uploaders with work are added to `tasks`. `seed`
    /// determines the seeds of the uploaders' random number generators.
    pub(crate) async fn run(self: Arc<Self>, seed: u64, tasks: Arc<StoreTasks>) {
        let clock = self.shell.clock.clone();
        let mut seeds = SplitMix64::new(seed);
        let mut bucket_changes = self.bucket.changed();
        let mut round_at = clock.mono();
        loop {
            if self.queue().take_round_request() || round_at <= clock.mono() {
                self.start_round();
                round_at = clock.mono() + self.view.broker_config().tiering.task_interval;
            }
            let (ready, next_timer) = self.queue().take_ready(clock.mono(), RUNS_PER_YIELD);
            let is_idle = ready.is_empty();
            let spawned =
                ready.into_iter().filter_map(|partition| self.start_run(partition, seeds.next_u64()));
            tasks.add(spawned.collect::<Vec<_>>());
            if !is_idle {
                tokio::task::yield_now().await;
                continue;
            }
            let round = self.queue().has_store().then_some(round_at);
            let until = next_timer.into_iter().chain(round).min();
            let wakeup = async {
                tokio::select! {
                    biased;
                    _ = bucket_changes.changed() => true,
                    () = self.queue().notified() => false,
                }
            };
            if clock.before(until, wakeup).await == Some(true) {
                round_at = clock.mono();
            }
        }
    }

    /// Queues the uploader of every partition that uses the store, so that it handles time-based work and
    /// changed settings.
    fn start_round(&self) {
        let has_store = self.view.broker_config().tiering.store.is_some();
        self.queue().set_has_store(has_store);
        if !has_store {
            return;
        }
        self.refresh_disk_status();
        let image = self.view.image();
        let backs_up_all = self.view.broker_config().tiering.back_up_all_topics;
        for topic in image.topics() {
            let partitions = self.view.partition_table().topic_partitions(topic.id);
            let Some(first) = partitions.first() else { continue };
            let uploads = backs_up_all || topic.is_internal() || first.config().tiering.is_enabled;
            let participates =
                |partition: &&Arc<Partition>| uploads || image.pointer(partition.id()).is_some();
            partitions.iter().filter(participates).for_each(|partition| partition.wake_uploader());
        }
    }

    fn refresh_disk_status(&self) {
        // Ignore an error: the maintenance worker reports a disk whose free space cannot be determined.
        let is_low =
            self.data_dir.is_low_on_space().unwrap_or(false) || !self.data_dir.spare_space().has_free_space();
        self.is_disk_low.store(is_low, Ordering::Relaxed);
    }

    /// Starts a run of the partition's uploader. If the uploader has work, spawns a task for it and returns the
    /// task's handle. Most runs have no work, and return `None`.
    fn start_run(
        self: &Arc<Self>,
        partition: Arc<Partition>,
        seed: u64,
    ) -> Option<tokio::task::JoinHandle<()>> {
        let mut uploader = partition.start_uploader_run(seed).ok()?;
        match self.next_task(&partition, &mut uploader)? {
            UploaderTask::Sleep(rest) => {
                self.end_run(&partition, uploader, rest.until);
                None
            }
            task => Some(tokio::spawn(self.clone().run_uploader(partition, uploader, task))),
        }
    }

    /// Returns the uploader's next task. Returns `None` if the partition was deleted or has failed, in which
    /// case its uploader never runs again.
    fn next_task(&self, partition: &Partition, uploader: &mut Uploader) -> Option<UploaderTask> {
        let image = self.view.image();
        // Garbage collection relies on the topic existing in the metadata at the offset that is stamped on its
        // objects.
        let topic = image.topic_by_id(partition.id().topic_id)?;
        let mut context = UploaderEnvironment {
            settings: UploaderSettings::new(
                &partition.config(),
                topic.is_internal(),
                &self.view.broker_config().tiering,
            ),
            generation: self.bucket.generation(),
            metadata_offset: image.offset(),
            ageing_time: self.shell.clock.ageing_time(),
            is_disk_nearly_full: self.is_disk_low.load(Ordering::Relaxed),
        };
        context.settings.retention.held_from = partition.held_from();
        partition.next_task(uploader, &context).ok()
    }

    fn end_run(&self, partition: &Arc<Partition>, uploader: Box<Uploader>, until: Option<Instant>) {
        self.queue().set_timer(partition, until);
        partition.finish_uploader_run(uploader);
    }

    /// Executes the uploader's tasks, starting with `task`, until the uploader becomes idle.
    async fn run_uploader(
        self: Arc<Self>,
        partition: Arc<Partition>,
        mut uploader: Box<Uploader>,
        mut task: UploaderTask,
    ) {
        // The memory permit for the chunk that is being uploaded.
        let mut memory = None;
        loop {
            if let UploaderTask::Sleep(rest) = task {
                return self.end_run(&partition, uploader, rest.until);
            }
            let Some(returned) = self.execute_task(&partition, uploader, task, &mut memory).await else {
                return;
            };
            uploader = returned;
            let Some(next) = self.next_task(&partition, &mut uploader) else { return };
            if !matches!(next, UploaderTask::Put { .. }) {
                memory = None;
            }
            task = next;
        }
    }

    /// Executes one task that a partition's uploader requested, such as a store request or a log read, passes
    /// the result to the uploader, and logs any failure. Returns the uploader, or `None` if the node stopped in
    /// the meantime.
    async fn execute_task(
        &self,
        partition: &Arc<Partition>,
        mut uploader: Box<Uploader>,
        task: UploaderTask,
        memory: &mut Option<OwnedSemaphorePermit>,
    ) -> Option<Box<Uploader>> {
        let config = self.view.broker_config();
        let owned_partition = partition.clone();
        let result = match task {
            UploaderTask::Get { name, range, offsets } => {
                let _permit = self.limits.acquire_request(&config.tiering).await;
                let response = async { self.store()?.get(&name.to_string(), range).await }.await;
                uploader.complete_task(
                    response.map_err(|error| UploaderError::from_get_error(error, name, offsets)),
                )
            }
            UploaderTask::Put { name, parts } => {
                let bytes = parts.iter().map(Bytes::len).sum();
                self.shell
                    .clock
                    .sleep_until(self.limits.reserve_bandwidth(
                        self.shell.clock.mono(),
                        bytes,
                        &config.tiering,
                    ))
                    .await;
                let _permit = self.limits.acquire_request(&config.tiering).await;
                let put = async { self.store()?.put(&name.to_string(), parts).await }.await;
                uploader.complete_task(put.map(|()| Bytes::new()).map_err(UploaderError::Store))
            }
            UploaderTask::ReadLog { from, until, bytes_max } => {
                *memory = Some(self.limits.acquire_memory(bytes_max, &config.tiering).await);
                let read = move || {
                    let result =
                        uploader.complete_task(owned_partition.read_for_upload(from, until, bytes_max));
                    (uploader, result)
                };
                let (returned, result) = self.run_on_disk_worker(read).await?;
                uploader = returned;
                result
            }
            UploaderTask::PersistProducerSnapshot(snapshot) => {
                let persisted = self
                    .run_on_disk_worker(move || owned_partition.persist_producer_snapshot(&snapshot))
                    .await?;
                uploader.complete_task(persisted.map(|()| Bytes::new()))
            }
            UploaderTask::Propose(proposal) => {
                self.membership.propose_pointer(proposal);
                Ok(())
            }
            UploaderTask::Input(input) => self.submit_input(owned_partition, input).await?,
            UploaderTask::Report(failure) => Err(failure),
            UploaderTask::Sleep(_) => unreachable!("an idle uploader ends its run"),
        };
        if let Err(failure) = result {
            self.log_failure(partition, &failure);
        }
        Some(uploader)
    }

    /// Passes the uploader's event `input` to the replica on the disk worker, because the replica may append to
    /// or truncate the log and so block on the disk. After `DeleteLocal`, also removes the uploaded segments'
    /// files. Returns `None` if the node has stopped.
    async fn submit_input(
        &self,
        partition: Arc<Partition>,
        input: ReplicaInput,
    ) -> Option<Result<(), UploaderError>> {
        let (is_deletion, points) =
            (matches!(input, ReplicaInput::DeleteLocal { .. }), self.data_dir.recovery_points().clone());
        let step = move || {
            partition.apply_tier_input(input);
            if is_deletion { partition.remove_uploaded(&points) } else { Ok(()) }
        };
        let removed = self.run_on_disk_worker(step).await?;
        if is_deletion {
            self.refresh_disk_status();
        }
        Some(removed.map_err(|error| UploaderError::Disk(error.to_string())))
    }

    fn store(&self) -> Result<Arc<dyn Store>, StoreError> {
        let reason = "this node has no object store to use: see highwater.tiering.url";
        self.bucket.store().ok_or_else(|| StoreError::new(StoreErrorKind::Rejected, reason))
    }

    /// Runs `work` on the disk worker and returns its result, or `None` if the node has stopped.
    async fn run_on_disk_worker<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.disk_jobs.submit(move || drop(sender.send(work())));
        receiver.await.ok()
    }

    /// Logs an uploader's failure, with a rate limit. A failed request to the store is normally logged only at
    /// debug level, because the store's alarm reports it once for the entire node.
    fn log_failure(&self, partition: &Partition, failure: &UploaderError) {
        let (topic, number) = (partition.topic(), partition.id().partition.0);
        let has_store = self.bucket.store().is_some();
        let is_store_error = matches!(failure, UploaderError::Store(_));
        let is_waiting_to_lead =
            is_store_error && partition.inspect(|replica, _| replica.is_waiting_to_lead()).unwrap_or(false);
        if is_waiting_to_lead && self.shell.should_log(format!("backup of {topic}-{number}")).is_some() {
            tracing::error!(
                %topic, partition = number,
                "the partition has no leader until the object store restores the records that this replica lacks: \
                 {failure}. If the backup is permanently lost, give the cluster an empty store, and run `highwater backup reclaim`"
            );
        }
        if is_store_error && (has_store || is_waiting_to_lead) {
            return tracing::debug!(%topic, partition = number, %failure, "a request to the object store failed");
        }
        if self.shell.should_log(format!("tiering of {topic}-{number}")).is_none() {
            return;
        }
        if matches!(failure, UploaderError::Object { .. }) {
            self.bucket.count_damage();
        }
        tracing::error!(%topic, partition = number, "the upload to tiered storage failed and will be retried: {failure}");
    }
}
