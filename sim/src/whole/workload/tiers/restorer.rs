//! A simulated operator that runs the production code of `highwater restore`, and may interrupt it.

use super::backup_commands::{self, Rejection};
use super::target_queries;
use crate::whole::client::{SimClient, SimWorld};
use crate::whole::store::SimBucket;
use crate::whole::store::monitor::{RequestMonitor, StoreWrite};
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::coordinator::schemas::ExportedVersion;
use highwater_core::ids::TopicId;
use highwater_core::metadata::restoration::{RestorePayload, RestoreTargetSummary};
use highwater_core::security::Acl;
use highwater_core::time::Now;
use highwater_protocol::Uuid;
use highwater_protocol::messages::{RestoreRequest, RestoreResponse};
use highwater_tier::control::{BackupControlReply, BackupControlRequest, BackupOverview, BackupRequest};
use highwater_tier::restore::command::{
    DryRun, ImportMode, LogQueryError, PartitionRange, ProbeLookup, RestoreActivity, RestoreCommand,
    RestoreError, RestoreHost, RestoreOutcome, RestoreParams, RestoreStore, RestoreTarget, StoreProbe,
};
use std::cell::Cell;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The client number of the operator's machine, which no node has.
const OPERATOR_CLIENT: usize = 0;

/// How often the operator checks whether to interrupt the command. It is about the duration of one request.
const INTERRUPTION_POLL_INTERVAL: Duration = Duration::from_millis(4);

/// The point at which the operator kills a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// After the command has sent a PUT for a name with this prefix.
    AfterPut(&'static str),
    /// While the command waits for the controller to commit the restore.
    DuringCommit,
    /// Before the commit, if the command has warned that it skips a newer backup.
    AfterWarning,
}

/// The reason why a restore did not complete.
#[derive(Debug)]
pub(crate) enum RestoreFailure {
    Refused(RestoreError),
    Rejected(Rejection),
    /// The operator killed the command, or the run is stopping.
    Interrupted,
}

impl From<RestoreError> for RestoreFailure {
    fn from(error: RestoreError) -> Self {
        Self::Refused(error)
    }
}

/// The parts of [`RestoreTarget`] that the simulated operator implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TargetSupport {
    /// The operator provides no ACLs and no offsets, and rejects all schemas.
    Basic,
    /// The operator queries ACLs and offsets, and records the schemas to import.
    Full,
}

/// One invocation of `highwater restore`.
#[derive(Clone, Debug)]
pub(crate) struct RestoreJob {
    pub(crate) source: SimBucket,
    pub(crate) params: RestoreParams,
    pub(crate) interruptions: Vec<Interruption>,
    pub(crate) target_support: TargetSupport,
    /// The groups that subscribe to the restored name. The simulator cannot link the CLI's query for them.
    pub(crate) consuming_groups: Vec<String>,
    /// The versions that the command has submitted to the registry.
    pub(crate) imported_schemas: Arc<OnceLock<Vec<ExportedVersion>>>,
    /// Observes the command's requests to `source`.
    pub(crate) source_monitor: Arc<RequestMonitor>,
    /// Observes the requests of a read-only restore to the cluster's own store.
    copy_monitor: Arc<RequestMonitor>,
}

impl RestoreJob {
    pub(crate) fn new(source: &SimBucket, params: RestoreParams) -> Self {
        Self {
            source: source.clone(),
            params,
            interruptions: Vec::new(),
            target_support: TargetSupport::Basic,
            consuming_groups: Vec::new(),
            imported_schemas: Arc::default(),
            source_monitor: Arc::default(),
            copy_monitor: Arc::default(),
        }
    }

    /// Returns a write to either store that satisfies `predicate`.
    pub(crate) fn find_write(&self, predicate: impl Fn(&StoreWrite) -> bool) -> Option<StoreWrite> {
        self.source_monitor.find_write(&predicate).or_else(|| self.copy_monitor.find_write(&predicate))
    }

    /// Runs the restore against the cluster of `client`.
    pub(crate) async fn run(self, client: SimClient) -> Result<RestoreOutcome, RestoreFailure> {
        let operator = RestoreOperator::new(self, client);
        let source = open(&operator.job.source, &operator.job.source_monitor);
        let command = operator.command(&source);
        tokio::select! {
            biased;
            result = Box::pin(command.run(&operator)) => result,
            () = operator.await_interruption() => Err(RestoreFailure::Interrupted),
        }
    }

    /// Runs the restore with `--dry-run`.
    pub(crate) async fn dry_run(self, client: SimClient) -> Result<DryRun, RestoreError> {
        let operator = RestoreOperator::new(self, client);
        let source = open(&operator.job.source, &operator.job.source_monitor);
        Box::pin(operator.command(&source).dry_run()).await
    }
}

fn open(bucket: &SimBucket, monitor: &Arc<RequestMonitor>) -> RestoreStore {
    RestoreStore::new(bucket.url.clone(), Arc::new(bucket.client(OPERATOR_CLIENT, monitor)))
}

/// The simulated process of `highwater restore`, and its connection to the cluster.
struct RestoreOperator {
    job: RestoreJob,
    world: Arc<SimWorld>,
    client: tokio::sync::Mutex<SimClient>,
    /// A clock that includes the hours that the simulator has skipped.
    clock: Clock,
    random: u64,
    copy_id: TopicId,
    started_at: Duration,
    has_warned: Cell<bool>,
    is_committing: Cell<bool>,
}

impl RestoreOperator {
    fn new(job: RestoreJob, mut client: SimClient) -> Self {
        Self {
            started_at: job.source.now(),
            job,
            world: client.world.clone(),
            clock: client.world.fast_forward.clock(),
            random: client.rng.next_u64(),
            copy_id: TopicId(*client.rng.bytes32().first_chunk().expect("an id has 16 bytes")),
            client: tokio::sync::Mutex::new(client),
            has_warned: Cell::new(false),
            is_committing: Cell::new(false),
        }
    }

    const fn command<'a>(&'a self, source: &'a RestoreStore) -> RestoreCommand<'a, Self> {
        RestoreCommand {
            host: self,
            params: &self.job.params,
            source,
            random: self.random,
            copy_id: self.copy_id,
        }
    }

    async fn await_interruption(&self) {
        if self.job.interruptions.is_empty() {
            return std::future::pending().await;
        }
        let is_due = |interruption: &Interruption| match interruption {
            Interruption::AfterPut(prefix) => self
                .job
                .find_write(|write| write.sent_at >= self.started_at && write.name.starts_with(prefix))
                .is_some(),
            Interruption::DuringCommit => self.is_committing.get(),
            Interruption::AfterWarning => false,
        };
        while !self.job.interruptions.iter().any(is_due) {
            tokio::time::sleep(INTERRUPTION_POLL_INTERVAL).await;
        }
    }

    async fn send(&self, request: RestoreRequest) -> Result<RestoreResponse, RestoreFailure> {
        let result = Box::pin(backup_commands::send(&mut *self.client.lock().await, &request)).await;
        result.ok_or(RestoreFailure::Interrupted)?.map_err(RestoreFailure::Rejected)
    }
}

impl RestoreHost for RestoreOperator {
    fn now(&self) -> Now {
        self.clock.now()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    async fn perform<T>(&self, _: RestoreActivity<'_>, work: impl Future<Output = T>) -> T {
        work.await
    }

    fn warn_skipped_backup(&self, reason: &str) {
        self.world.record_key_event(format_args!("the restore skips a backup: {reason}"));
        self.has_warned.set(true);
    }
}

impl RestoreTarget for RestoreOperator {
    type Error = RestoreFailure;

    async fn summary(&self) -> Result<RestoreTargetSummary, RestoreFailure> {
        let response = self.send(RestoreRequest { restoration: Bytes::new(), validate_only: true }).await?;
        Ok(RestoreTargetSummary::decode(&response.survey).expect("the controller's summary can be decoded"))
    }

    async fn look_up_probe(&self, probe: StoreProbe) -> Result<Option<ProbeLookup>, RestoreFailure> {
        Ok(Some(ProbeLookup::decode(&self.send(probe.to_restore_request()).await?.survey)))
    }

    async fn validate(&self, payload: &RestorePayload) -> Result<(), RestoreFailure> {
        self.send(RestoreRequest { restoration: payload.encode(), validate_only: true }).await.map(drop)
    }

    async fn commit(&self, payload: &RestorePayload) -> Result<Vec<String>, RestoreFailure> {
        if self.has_warned.get() && self.job.interruptions.contains(&Interruption::AfterWarning) {
            return Err(RestoreFailure::Interrupted);
        }
        if payload.generation.is_none() {
            // The oracles have not seen the records with which these partitions start.
            let mut history = self.world.history();
            for topic in &payload.topics {
                for (index, partition) in (0..).zip(&topic.partitions) {
                    let key = (Uuid(topic.id.0), index);
                    history.restored.insert(key);
                    if let Some(pointer) = partition.pointer
                        && pointer.is_tiered()
                    {
                        history.restored_ends.insert(key, pointer.end.0);
                    }
                }
            }
        }
        self.is_committing.set(true);
        Ok(self.send(RestoreRequest { restoration: payload.encode(), validate_only: false }).await?.notes)
    }

    async fn backup_status(&self) -> Option<BackupOverview> {
        let mut client = self.client.lock().await;
        match Box::pin(backup_commands::run_command(&mut client, &BackupControlRequest::Status)).await? {
            Ok(BackupControlReply::Status(status)) => Some(status),
            _ => None,
        }
    }

    async fn back_up(&self, topic: &str) -> bool {
        let request =
            BackupRequest { id: self.random, topics: vec![topic.to_owned()], ..BackupRequest::default() };
        let mut client = self.client.lock().await;
        let reply =
            Box::pin(backup_commands::run_command(&mut client, &BackupControlRequest::BackUp(request))).await;
        matches!(reply, Some(Ok(BackupControlReply::BackedUp(gaps))) if gaps.shortfalls.is_empty())
    }

    async fn topic_acls(&self, name: &str) -> Result<Option<Vec<Acl>>, RestoreFailure> {
        if self.job.target_support == TargetSupport::Basic {
            return Ok(None);
        }
        Ok(Box::pin(target_queries::topic_acls(&mut *self.client.lock().await, name)).await)
    }

    async fn consuming_groups(&self, _: &str) -> Result<Vec<String>, RestoreFailure> {
        Ok(self.job.consuming_groups.clone())
    }

    async fn log_ranges(&self, name: &str) -> Result<Vec<PartitionRange>, LogQueryError> {
        if self.job.target_support == TargetSupport::Basic {
            return Ok(Vec::new());
        }
        let ranges = Box::pin(target_queries::log_ranges(&mut *self.client.lock().await, name)).await;
        ranges.ok_or(LogQueryError::LeaderUnavailable)
    }

    async fn has_schemas(&self, _: &[ExportedVersion]) -> bool {
        false
    }

    /// The simulator cannot link the registry's client, so the registry does not change.
    async fn import_schemas(&self, versions: &[ExportedVersion], mode: ImportMode) -> Vec<String> {
        if self.job.target_support == TargetSupport::Full {
            if mode == ImportMode::Write {
                self.job.imported_schemas.get_or_init(|| versions.to_vec());
            }
            return Vec::new();
        }
        versions.iter().map(|version| format!("the topic does not use {}", version.subject)).collect()
    }

    fn open_store(&self, url: &str) -> Result<RestoreStore, RestoreFailure> {
        let bucket = self.world.store().and_then(|store| store.find_bucket(url));
        Ok(open(&bucket.expect("the cluster reports the URL of its bucket"), &self.job.copy_monitor))
    }
}
