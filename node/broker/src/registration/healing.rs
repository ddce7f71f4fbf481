//! The shell of [`highwater_core::healing`]: a worker that sends this broker's storage reports and, on the
//! active controller, plans the rounds and the responses to status requests.
//!
//! Reporting and planning both scan the partitions, so neither runs on the control runtime or under a lock that
//! heartbeats need.

use super::generation::GenerationReporter;
use super::removed_files::RemovedFilesCheck;
use crate::controller::ControllerCell;
use crate::registration::BrokerMembership;
use crate::runtime::background::{BackgroundWorker, WorkerNotifier};
use crate::runtime::clock::Clock;
use crate::storage::log::DataDir;
use crate::view::NodeView;
use highwater_core::healing::{
    ClusterSnapshot, DiskSpace, Healer, HealingAction, HealingIntervals, HealingMode, HealingPlan,
    HealingStatus, ReportSchedule, StorageReport,
};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::peer::{BROKER_MESSAGE_ITEMS_MAX, BrokerRequestBody};
use highwater_core::metadata::{MetadataImage, Record, RetentionFloor};
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The longest rest after slow work. A stalled disk must not delay the next report further.
const REST_MAX: Duration = Duration::from_secs(1);

/// Receives a status, or `None` if this node is not the active controller.
type StatusCallback = Box<dyn FnOnce(Option<HealingStatus>) + Send>;

/// Runs healing on one node. See the [module](self).
pub struct HealingService {
    clock: Clock,
    view: Arc<NodeView>,
    controller: Arc<ControllerCell>,
    membership: Arc<BrokerMembership>,
    data_dir: Arc<DataDir>,
    notifier: WorkerNotifier,
    healer: Mutex<Healer>,
    report_schedule: Mutex<ReportSchedule>,
    /// The pending status requests, by the broker whose loss they assume. Equal requests share one plan.
    status_requests: Mutex<SortedMap<Option<BrokerId>, Vec<StatusCallback>>>,
    last_status: Mutex<Option<Arc<HealingStatus>>>,
    /// The retention that a quorum recovery has discarded, until the metadata have it again.
    retention_floors: Mutex<Vec<RetentionFloor>>,
    generation: GenerationReporter,
    removed_files: RemovedFilesCheck,
}

impl fmt::Debug for HealingService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HealingService").finish_non_exhaustive()
    }
}

impl HealingService {
    pub(crate) fn new(
        view: &Arc<NodeView>,
        controller: &Arc<ControllerCell>,
        membership: &Arc<BrokerMembership>,
        data_dir: &Arc<DataDir>,
    ) -> Arc<Self> {
        let service = Self {
            clock: view.clock().steady(),
            view: view.clone(),
            controller: controller.clone(),
            membership: membership.clone(),
            data_dir: data_dir.clone(),
            notifier: WorkerNotifier::new(),
            healer: Mutex::default(),
            report_schedule: Mutex::default(),
            status_requests: Mutex::default(),
            last_status: Mutex::default(),
            retention_floors: Mutex::default(),
            generation: GenerationReporter::default(),
            removed_files: RemovedFilesCheck::default(),
        };
        service.metadata_applied(&view.image(), &[]);
        Arc::new(service)
    }

    pub(crate) const fn notifier(&self) -> &WorkerNotifier {
        &self.notifier
    }

    /// Returns the status of the last round, or `None` unless this node is the active controller.
    pub fn last_status(&self) -> Option<Arc<HealingStatus>> {
        self.last_status.lock().clone()
    }

    /// Returns the number of open replicas whose files are known to have been removed.
    pub(crate) fn removed_replica_count(&self) -> usize {
        self.removed_files.removed_count()
    }

    pub(crate) fn metadata_applied(&self, image: &MetadataImage, records: &[Record]) {
        self.healer.lock().observe(self.clock.mono(), image, records);
    }

    pub(crate) fn record_report(&self, broker: BrokerId, incarnation: [u8; 16], report: StorageReport) {
        self.healer.lock().record_report(self.clock.mono(), broker, incarnation, report);
    }

    /// Has the controller raise the topics' retention to `floors`. The first request leaves at once, so that it
    /// precedes the election of a leader that would apply the shorter retention.
    pub(crate) fn restore_retention(&self, floors: Vec<RetentionFloor>) {
        let Some(image) = self.controller.committed_image() else { return };
        for floor in &floors {
            tracing::warn!(
                topic = image.topic_by_id(floor.topic).map(|topic| &*topic.name),
                settings = ?floor.settings,
                "this node has newer metadata than the quorum was recovered from, in which the topic retains more records. \
                 Check the topic's settings, and choose the intended ones with `highwater topic alter`"
            );
        }
        self.retention_floors.lock().extend(floors);
        self.send_retention_floors();
    }

    /// Lets the controller recognise copies of the data directory that lack the current records of its sole replicas.
    /// Waits for the disk.
    pub(crate) fn advance_generation(&self) {
        self.generation.advance(&self.view, &self.data_dir, &self.membership);
    }

    fn send_retention_floors(&self) {
        let mut floors = std::mem::take(&mut *self.retention_floors.lock());
        if floors.is_empty() {
            return;
        }
        if let Some(image) = self.controller.committed_image().filter(|image| image.supports_redundancy()) {
            floors.retain(|floor| !floor.missing_settings(&image).is_empty());
            for chunk in floors.chunks(BROKER_MESSAGE_ITEMS_MAX) {
                self.membership.send_report(BrokerRequestBody::RetentionFloors(chunk.to_vec()));
            }
            self.retention_floors.lock().extend(floors);
        }
    }

    /// Plans on the worker without changing anything, and passes the status to `respond`.
    pub(crate) fn request_status(&self, without: Option<BrokerId>, respond: StatusCallback) {
        self.status_requests.lock().entry(without).or_default().push(respond);
        self.notifier.notify();
    }

    /// Returns the committed metadata if this node is the active controller.
    fn active_image(&self) -> Option<Arc<MetadataImage>> {
        if self.controller.is_active() { self.controller.committed_image() } else { None }
    }

    fn snapshot(&self, image: Arc<MetadataImage>) -> ClusterSnapshot {
        self.healer.lock().snapshot(self.clock.mono(), image, self.view.plan_context())
    }

    fn send_due_report(&self, intervals: HealingIntervals) {
        let image = self.view.image();
        let has_other_broker = image.brokers().nth(1).is_some();
        let controller = self.controller.active_controller();
        let is_due = has_other_broker
            && self.report_schedule.lock().take_due(
                self.clock.mono(),
                &image,
                self.view.id(),
                controller,
                intervals,
            );
        if !is_due {
            return;
        }
        self.advance_generation();
        // Measure the replicas before the disk. Bytes that arrive in between then count twice rather than never.
        let replicas = self.view.partition_table().all();
        let sizes =
            replicas.iter().filter_map(|replica| Some((replica.id(), replica.size_bytes().ok()?))).collect();
        match self.data_dir.usable_space() {
            Ok(space) => {
                let space = DiskSpace { total_bytes: space.total, available_bytes: space.available };
                self.membership.send_report(BrokerRequestBody::Storage(StorageReport::new(space, sizes)));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot measure the free space, so healing will not use this node");
            }
        }
    }

    fn run_due_round(&self, intervals: HealingIntervals) {
        let Some(image) = self.active_image().filter(|image| image.supports_redundancy()) else {
            self.healer.lock().deactivate();
            *self.last_status.lock() = None;
            return;
        };
        if !self.healer.lock().take_due_round(self.clock.mono(), &image, intervals) {
            return;
        }
        let HealingPlan { actions, status } = self.snapshot(image.clone()).plan();
        log_changes(self.last_status().as_deref(), &status);
        *self.last_status.lock() = Some(Arc::new(status));
        if !actions.is_empty() {
            self.healer.lock().record_submission();
            self.submit(image, &actions);
        }
    }

    fn submit(&self, image: Arc<MetadataImage>, actions: &[HealingAction]) {
        self.controller.submit(
            |controller| controller.plan_healing(self.view.plan_context(), actions),
            move |accepted| {
                for moved in accepted.unwrap_or_default() {
                    tracing::info!(
                        topic = image.topic_by_id(moved.partition.topic_id).map(|topic| &*topic.name),
                        partition = moved.partition.partition.0,
                        replicas = ?Vec::from_iter(moved.replicas.iter().map(|broker| broker.0)),
                        reason = %moved.reason,
                        "healing reassigns a partition"
                    );
                }
            },
        );
    }

    fn serve_status_requests(&self) {
        let requests = std::mem::take(&mut *self.status_requests.lock());
        for (without, callbacks) in requests {
            let status = self.active_image().map(|image| {
                let snapshot = self.snapshot(image);
                match without {
                    Some(broker) => snapshot.status_without(broker),
                    None => {
                        let voter_change =
                            self.controller.proposed_voter_change().map(|change| change.to_string());
                        HealingStatus { voter_change, ..snapshot.plan().status }
                    }
                }
            });
            callbacks.into_iter().for_each(|respond| respond(status.clone()));
        }
    }
}

impl BackgroundWorker for HealingService {
    fn run_once(&self) -> Option<Duration> {
        let started_at = self.clock.mono();
        let intervals = HealingIntervals::new(&self.view.broker_config());
        self.send_retention_floors();
        self.removed_files.run_if_due(started_at, &self.view, &self.data_dir);
        self.controller.set_disk_lost(self.data_dir.is_removed());
        self.send_due_report(intervals);
        self.run_due_round(intervals);
        self.serve_status_requests();
        // Rest at least as long as the work took, so that the rounds of a large cluster never occupy a whole core.
        let elapsed = self.clock.mono().since(started_at);
        Some(self.healer.lock().poll_interval(intervals).max(elapsed.min(REST_MAX)))
    }
}

/// Logs each obstacle, warning and advice once, when it appears.
fn log_changes(previous: Option<&HealingStatus>, status: &HealingStatus) {
    for blocked in &status.obstacles {
        let is_known = previous.is_some_and(|previous| {
            previous.obstacles.iter().any(|known| known.obstacle == blocked.obstacle)
        });
        if !is_known {
            tracing::warn!(partitions = blocked.partitions, "healing is blocked: {}", blocked.obstacle);
        }
    }
    for warning in &status.warnings {
        if previous.is_none_or(|previous| !previous.warnings.contains(warning)) {
            tracing::warn!("replicas cannot be spread over racks: {warning}");
        }
    }
    let has_advice = |status: &HealingStatus| status.mode == HealingMode::Advise && status.totals.planned > 0;
    if has_advice(status) && !previous.is_some_and(has_advice) {
        tracing::warn!(
            partitions = status.totals.planned,
            "partitions lack redundancy: `highwater cluster healing` shows the moves that highwater.healing=on would start"
        );
    }
}
