//! Runs a node's mirrors: executes the decisions of `highwater-mirror`, and reaches each source cluster through
//! the Kafka client.
//!
//! ```text
//!                     every broker                              the active controller
//!  source ──Fetch──▶ [copying] ──▶ its leaders ◀──Report── [syncing] ◀──topics, settings, ACLs, offsets── source
//!                                  its coordinators ◀──Offsets──┘ ▲
//!                                                            [commands] ◀── highwater mirror
//! ```
//!
//! Each node runs four tasks for each mirror, regardless of the number of partitions: `copying` copies records,
//! `syncing` copies topics, settings, ACLs and offsets, `schemas` copies the schema registry, and `promoting`
//! expires abandoned promotions. The tasks access the local broker through [`MirrorHost`].
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

mod client;
mod commands;
mod confirmation;
mod copying;
mod creating;
mod dial;
mod dry_run;
mod early_expiry;
mod groups;
mod host;
mod jobs;
mod late_writes;
mod peers;
mod promoting;
mod readers;
mod rollback;
pub mod schemas;
pub mod source;
mod source_damage;
mod status;
mod syncing;
mod trimmed_topics;
mod unread_records;

pub use client::send_command;
pub use dial::{OpenSource, SourceDial};
pub use host::MirrorHost;

use highwater_core::metadata::{MetadataImage, Mirror, MirrorOptions, PlanContext, Record};
use highwater_core::sorted::SortedMap;
use highwater_core::transport::PendingRequests;
use highwater_mirror::error::SourceError;
use highwater_mirror::message::{MirrorBrokerReply, MirrorRejection, decode_client_settings};
use highwater_mirror::selection::MirrorSelection;
use highwater_protocol::ErrorCode;
use parking_lot::Mutex;
use source::SourceClient;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::JoinHandle;

/// Runs all mirrors on one node: supervises their tasks, and handles mirror commands and messages from other
/// nodes.
pub struct MirrorService {
    host: Box<dyn MirrorHost>,
    open_source: Option<OpenSource>,
    runtime: tokio::runtime::Handle,
    running: Mutex<SortedMap<String, Arc<MirrorRun>>>,
    pending_requests: Mutex<PendingRequests<oneshot::Sender<MirrorBrokerReply>>>,
    command_permits: Arc<Semaphore>,
    jobs: jobs::CommandJobs,
    supervisor: Mutex<SupervisorState>,
    change_notifier: Notify,
}

/// The state of the task that starts and stops the tasks of each mirror.
///
/// The state changes from `NotStarted` to `Running` when the metadata first contains a mirror, so a cluster
/// that never had a mirror runs no task. `MirrorService::stop` moves any state to `Stopped`, which is final.
enum SupervisorState {
    NotStarted,
    Running(JoinHandle<()>),
    Stopped,
}

/// The state that the tasks of one mirror share on this node. The state and the tasks are replaced when the
/// mirror's definition or options change, unless only its pause flag or rate limit changes.
struct MirrorRun {
    name: String,
    mirror: Mirror,
    options: Arc<MirrorOptions>,
    /// The client of the source cluster and the selection of topics, groups and ACLs to copy, or the reason why
    /// they are unusable. Record fetches use a separate client, so that they do not delay the requests of this
    /// one.
    source: Result<(SourceClient, MirrorSelection), SourceError>,
    copying: copying::CopyTaskHandle,
    syncing: syncing::SharedSyncState,
    schemas: schemas::SchemaTaskHandle,
}

/// A task handle that aborts the task when dropped.
struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl fmt::Debug for MirrorService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MirrorService")
    }
}

impl MirrorService {
    /// Creates a node's mirror service without starting any task. `open_source` creates the dialers for source
    /// clusters; with `None`, this node cannot connect to any source. `seed` determines the first id of the
    /// requests to other nodes. Panics if called outside a tokio runtime.
    pub fn new(host: Box<dyn MirrorHost>, open_source: Option<OpenSource>, seed: u64) -> Arc<Self> {
        Arc::new(Self {
            host,
            open_source,
            runtime: tokio::runtime::Handle::current(),
            running: Mutex::default(),
            pending_requests: Mutex::new(PendingRequests::new(seed)),
            command_permits: Arc::new(Semaphore::new(commands::COMMANDS_MAX)),
            jobs: jobs::CommandJobs::default(),
            supervisor: Mutex::new(SupervisorState::NotStarted),
            change_notifier: Notify::new(),
        })
    }

    /// Wakes the supervisor task, which starts and stops each mirror's tasks to match the metadata. Starts that
    /// task when the first mirror exists. The node calls this at startup, after it applies metadata that may
    /// affect a mirror, and when the active controller changes.
    pub fn refresh(self: &Arc<Self>) {
        self.change_notifier.notify_one();
        let mut supervisor = self.supervisor.lock();
        if matches!(*supervisor, SupervisorState::NotStarted) && !self.host.image().mirrors().is_empty() {
            *supervisor = SupervisorState::Running(self.runtime.spawn(self.clone().supervise()));
        }
    }

    /// Permanently stops the tasks of all mirrors on this node, and cancels the background jobs of mirror
    /// commands.
    pub fn stop(&self) {
        self.jobs.clear();
        if let SupervisorState::Running(task) =
            std::mem::replace(&mut *self.supervisor.lock(), SupervisorState::Stopped)
        {
            task.abort();
        }
    }

    async fn supervise(self: Arc<Self>) {
        let mut tasks = SortedMap::new();
        loop {
            self.reconcile_tasks(&mut tasks);
            self.change_notifier.notified().await;
        }
    }

    fn reconcile_tasks(self: &Arc<Self>, tasks: &mut SortedMap<String, [AbortOnDrop; 4]>) {
        let image = self.host.image();
        let mut running = self.running.lock().clone();
        running.retain(|_, run| run.is_current(&image));
        tasks.retain(|name, _| running.contains_key(name));
        for (name, mirror) in image.mirrors().iter() {
            if let Some(run) = running.get(name) {
                run.copying.notify_metadata_changed();
                run.syncing.notify();
                continue;
            }
            let (copying, events) = copying::CopyTaskHandle::new();
            let options = image.mirrors().options(name);
            let selection = MirrorSelection::compile(mirror, &options)
                .map_err(|error| SourceError::Unusable(error.message));
            let source = self.create_source_client(mirror).and_then(|source| Ok((source, selection?)));
            let (name, mirror) = (name.to_owned(), (**mirror).clone());
            let run = Arc::new(MirrorRun {
                name: name.clone(),
                mirror,
                options,
                source,
                copying,
                syncing: self
                    .find_run(&name)
                    .map(|previous| previous.syncing.successor())
                    .unwrap_or_default(),
                schemas: Default::default(),
            });
            let started = [
                tokio::spawn(copying::run(self.clone(), run.clone(), events)),
                tokio::spawn(syncing::run(self.clone(), run.clone())),
                tokio::spawn(schemas::run(self.clone(), run.clone())),
                tokio::spawn(promoting::expire_abandoned_promotions(self.clone(), run.clone())),
            ];
            tasks.insert(name.clone(), started.map(AbortOnDrop));
            running.insert(name, run);
        }
        *self.running.lock() = running;
    }

    /// Creates a client of the mirror's source cluster. The client connects on first use.
    fn create_source_client(&self, mirror: &Mirror) -> Result<SourceClient, SourceError> {
        let unusable = |reason: &str| SourceError::Unusable(reason.to_owned());
        let open = self
            .open_source
            .as_ref()
            .ok_or_else(|| unusable("this node cannot connect to other clusters"))?;
        let settings = decode_client_settings(&mirror.client)
            .ok_or_else(|| unusable("the settings of the connection cannot be read"))?;
        SourceClient::new(open(&settings).map_err(SourceError::Unusable)?, &mirror.bootstrap, &settings)
    }

    fn find_run(&self, name: &str) -> Option<Arc<MirrorRun>> {
        self.running.lock().get(name).cloned()
    }

    fn plan_context(&self) -> PlanContext<'_> {
        PlanContext { node: self.host.id(), static_config: self.host.static_config() }
    }

    /// Calls `plan` immediately on the newest metadata, and submits the metadata records that it returns. The
    /// future yields the plan's result when the records are committed and applied on this node. It fails if
    /// `plan` returns a rejection or this node is not the active controller.
    fn commit<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&MetadataImage) -> Result<(Vec<Record>, R), MirrorRejection>,
    ) -> Pin<Box<dyn Future<Output = Result<R, MirrorRejection>> + Send>> {
        let (mut plan, mut outcome) = (Some(plan), None);
        let (done, committed) = oneshot::channel();
        let mut plan_once = |image: &MetadataImage| {
            let (records, result) = match plan.take().expect("a host plans once")(image) {
                Ok((records, result)) => (records, Ok(result)),
                Err(rejection) => (Vec::new(), Err(rejection)),
            };
            outcome = Some(result);
            records
        };
        self.host.submit(&mut plan_once, done);
        Box::pin(async move { outcome.zip(committed.await.ok()).ok_or_else(not_controller_error)?.0 })
    }
}

fn not_controller_error() -> MirrorRejection {
    MirrorRejection {
        code: ErrorCode::NotController,
        message: "Another node is the active controller now.".to_owned(),
    }
}

impl MirrorRun {
    /// Whether the definition and options with which a mirror's tasks were started still match those in
    /// `image`, so that the tasks can continue. The pause flag and the rate limit are ignored.
    fn is_current(&self, image: &MetadataImage) -> bool {
        let normalize = |it: &Mirror| Mirror { is_paused: false, bytes_per_second_max: None, ..it.clone() };
        image.mirrors().get(&self.name).is_some_and(|latest| normalize(latest) == normalize(&self.mirror))
            && image.mirrors().options(&self.name) == self.options
    }

    fn source(&self) -> Result<(&SourceClient, &MirrorSelection), SourceError> {
        self.source.as_ref().map(|(source, selection)| (source, selection)).map_err(Clone::clone)
    }
}

/// Converts a failed metadata commit into a transient source error. The current attempt to copy topics,
/// settings and offsets then ends as if the source were unavailable, and the next attempt or the next
/// controller continues.
fn commit_error(rejection: MirrorRejection) -> SourceError {
    SourceError::Unavailable(rejection.message)
}
