//! Runs the mirror's copier on each simulated node, and simulates the link over which the copier sends requests
//! to the source cluster.

use super::MIRROR_NAME;
use super::source::SourceCluster;
use super::stalled_requests::StalledRequests;
use crate::direct::env::SimEnv;
use crate::direct::node::cell::PartitionCells;
use crate::direct::node::process::SimProcess;
use crate::direct::node::{Node, NodeRunState};
use crate::direct::queue::{MILLI, SECOND, SimTime};
use crate::shared::rng::Rng;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{BrokerId, Offset, ProducerId, TopicPartition};
use highwater_core::metadata::PlanContext;
use highwater_core::replica::{CopyPosition, CopyRequest, ReplicaInput};
use highwater_mirror::copy::{MirrorCopier, SourceRequest, TargetLogs, desired_copies};
use highwater_mirror::error::SourceError;
use highwater_mirror::status::PartitionReports;
use highwater_protocol::messages::{FetchResponse, ListOffsetsResponse, MetadataResponse};
use std::cell::RefCell;
use std::time::Duration;

/// The maximum time after which a request to the source cluster fails while the link to it is disconnected.
const SOURCE_REQUEST_TIMEOUT: SimTime = 2 * SECOND;

/// The source cluster's response to a copier's [`SourceRequest`], or the error that replaced it.
#[derive(Debug)]
enum SourceResponse {
    Metadata(Result<MetadataResponse, SourceError>),
    ListOffsets(BrokerId, Result<[ListOffsetsResponse; 2], SourceError>),
    Fetch(BrokerId, Result<FetchResponse, SourceError>),
}

/// The progress of a copier's request to the source: `Outbound`, then `Waiting` if it is a fetch that finds no
/// records, and finally `Inbound`.
#[derive(Debug)]
enum RequestPhase {
    /// The request is travelling to the source.
    Outbound(SourceRequest),
    /// The fetch waits for records at the given source broker, until the given deadline.
    Waiting(BrokerId, SimTime),
    /// The source cluster's response is travelling back to the node that sent the request.
    Inbound(SourceResponse),
}

/// The `MirrorCopier` of one run of a node's process, which copies records from the source cluster, with its
/// in-flight requests.
#[derive(Debug)]
struct ProcessCopier {
    incarnation: u32,
    copier: MirrorCopier,
    /// The offset of the metadata image from which the partitions to copy were last assigned to the mirror's
    /// copier.
    assignment_offset: Offset,
    /// The in-flight requests to the source cluster, each with the earliest time at which it can advance to its
    /// next `RequestPhase`. A fetch that waits for records is polled again at every step.
    requests: Vec<(SimTime, RequestPhase)>,
    stalled: StalledRequests,
}

/// The mirror copiers of all nodes, which copy records from the source cluster, and the state of their common
/// link to that cluster.
#[derive(Debug)]
pub(super) struct NodeCopiers {
    rng: Rng,
    by_node: Vec<Option<ProcessCopier>>,
    /// The time until which the link to the source is disconnected.
    disconnected_until: SimTime,
    /// The probability, in permille per simulation step, that an outage of the link to the source cluster
    /// starts.
    disconnect_permille: u32,
}

/// Exposes the partition replicas of one simulated process as `TargetLogs`, the interface through which a
/// mirror's copier accesses the target's logs.
struct ProcessLogs<'a> {
    process: RefCell<(&'a mut PartitionCells, &'a mut SimEnv)>,
    /// The requests that have been applied to the logs through this value.
    applied: RefCell<Vec<(TopicPartition, CopyRequest)>>,
}

impl<'a> ProcessLogs<'a> {
    fn new(process: &'a mut SimProcess, env: &'a mut SimEnv) -> Self {
        Self { process: RefCell::new((&mut process.partitions.cells, env)), applied: RefCell::default() }
    }
}

impl TargetLogs for ProcessLogs<'_> {
    fn position(&self, id: TopicPartition) -> Option<CopyPosition> {
        self.process.borrow().0.get(&id)?.replica().copy_position()
    }

    fn apply(&self, id: TopicPartition, copied: CopyRequest) {
        self.applied.borrow_mut().push((id, copied.clone()));
        let (cells, env) = &mut *self.process.borrow_mut();
        if let Some(cell) = cells.get_mut(&id) {
            cell.input(env, ReplicaInput::Copy(copied));
        }
    }

    fn batch_from(&self, id: TopicPartition, offset: Offset) -> Option<BatchHeader> {
        let borrowed = self.process.borrow();
        let log = borrowed.0.get(&id)?.log();
        log.batches().nth(log.position(offset)).map(|batch| *batch.header())
    }

    fn open_transactions(&self, id: TopicPartition) -> Vec<(ProducerId, Offset)> {
        let borrowed = self.process.borrow();
        let producers = borrowed.0.get(&id).into_iter().flat_map(|cell| cell.replica().producers().iter());
        producers.filter_map(|(id, producer)| Some((id, producer.open_transaction?))).collect()
    }

    fn has_free_space(&self, _: TopicPartition) -> bool {
        true
    }

    fn write_delay(&self, _: usize) -> Duration {
        Duration::ZERO
    }
}

impl NodeCopiers {
    pub(super) fn new(mut rng: Rng, nodes: usize) -> Self {
        let disconnect_permille = *rng.pick(&[0, 1, 3]);
        Self { rng, by_node: (0..nodes).map(|_| None).collect(), disconnected_until: 0, disconnect_permille }
    }

    pub(super) fn step(
        &mut self,
        env: &mut SimEnv,
        nodes: &mut [Node],
        source: &mut SourceCluster,
        have_faults_ended: bool,
    ) {
        if have_faults_ended {
            self.disconnected_until = 0;
        } else if self.rng.happens(self.disconnect_permille) {
            self.disconnected_until = env.now + self.rng.within(100 * MILLI, 5 * SECOND);
            env.trace.record_key_event(
                env.now,
                "source",
                format_args!("is unreachable until {} ms", self.disconnected_until / MILLI),
            );
        }
        for node in nodes.iter_mut().filter(|node| node.run_state == NodeRunState::Up) {
            let (index, incarnation) = (node.index, node.incarnation);
            let slot = &mut self.by_node[index];
            slot.take_if(|process_copier| process_copier.incarnation != incarnation);
            let mut link = SourceLink {
                source,
                rng: &mut self.rng,
                node: index,
                is_disconnected: env.now < self.disconnected_until,
            };
            node.step(env, |process, env| {
                if let Some(process_copier) = update_assignment(slot, process, env) {
                    process_copier.step(process, env, &mut link);
                }
            });
        }
    }

    /// Collects each node's reports on its copying progress, keeping the one with the newest leader epoch for
    /// each partition. Skips nodes that are not up, and randomly some others, to simulate lost reports.
    pub(super) fn reports(&mut self, env: &mut SimEnv, nodes: &mut [Node]) -> PartitionReports {
        let mut reports = PartitionReports::new();
        for node in nodes.iter_mut().filter(|node| node.run_state == NodeRunState::Up) {
            let process_copier = self.by_node[node.index]
                .as_mut()
                .filter(|process_copier| process_copier.incarnation == node.incarnation);
            let Some(process_copier) = process_copier.filter(|_| self.rng.happens(900)) else { continue };
            node.step(env, |process, env| {
                let now = env.clock();
                let logs = ProcessLogs::new(process, env);
                for report in process_copier.copier.report(now, &logs) {
                    // This simulator has no groups, so the controller would release every deleted record.
                    process_copier.copier.release_records(&logs, report.partition, report.end);
                    if reports
                        .get(&report.partition)
                        .is_none_or(|other| other.leader_epoch < report.leader_epoch)
                    {
                        reports.insert(report.partition, report);
                    }
                }
            });
        }
        reports
    }
}

/// Creates the process's mirror copier in `slot` if necessary, and assigns it the partitions to copy according
/// to the process's current metadata. Returns `None` if that metadata has no mirror yet.
fn update_assignment<'a>(
    slot: &'a mut Option<ProcessCopier>,
    process: &SimProcess,
    env: &SimEnv,
) -> Option<&'a mut ProcessCopier> {
    let image = process.meta.image();
    let mirror = image.mirrors().get(MIRROR_NAME)?;
    let process_copier = slot.get_or_insert_with(|| ProcessCopier {
        incarnation: env.current_node.incarnation,
        copier: MirrorCopier::new(mirror),
        assignment_offset: Offset::ZERO,
        requests: Vec::new(),
        stalled: StalledRequests::default(),
    });
    if process_copier.assignment_offset != image.offset() {
        process_copier.assignment_offset = image.offset();
        let context = PlanContext {
            node: env.current_node.broker(),
            static_config: &process.meta.disk.config.settings,
        };
        process_copier.copier.assign(mirror, desired_copies(image, context, MIRROR_NAME));
    }
    Some(process_copier)
}

impl ProcessCopier {
    /// Runs one simulation step of this node's copying from the source cluster, over the simulated network
    /// `link`. Advances the in-flight requests that are due, passes arrived responses to the production
    /// `MirrorCopier`, and sends the new requests that it generates.
    fn step(&mut self, process: &mut SimProcess, env: &mut SimEnv, link: &mut SourceLink<'_>) {
        let (time, now) = (env.now, env.clock());
        let logs = ProcessLogs::new(process, env);
        for (due_at, phase) in std::mem::take(&mut self.requests) {
            match phase {
                phase if time < due_at => self.requests.push((due_at, phase)),
                RequestPhase::Outbound(request) => self.requests.push(link.handle_request(time, request)),
                RequestPhase::Waiting(broker, until) => {
                    self.requests.push(link.poll_fetch(time, broker, until));
                }
                RequestPhase::Inbound(SourceResponse::Metadata(response)) => {
                    self.copier.handle_metadata(now, response);
                }
                RequestPhase::Inbound(SourceResponse::ListOffsets(broker, responses)) => {
                    self.copier.handle_list_offsets(now, &logs, broker, responses);
                }
                RequestPhase::Inbound(SourceResponse::Fetch(broker, response)) => {
                    self.copier.handle_fetch(now, &logs, broker, response);
                }
            }
        }
        let requests = self.copier.poll(now, &logs);
        self.requests.extend(
            requests.into_iter().map(|request| (time + link.delay(), RequestPhase::Outbound(request))),
        );
        self.copier.take_stops();
        self.stalled.duplicate_some(link.rng, time, logs.applied.take());
        if let Some(description) = self.stalled.deliver_due(time, &logs) {
            env.oracle_state.report_violation("O77", description);
        }
    }
}

/// The simulated network link from one node to the source cluster.
struct SourceLink<'a> {
    source: &'a mut SourceCluster,
    rng: &'a mut Rng,
    node: usize,
    is_disconnected: bool,
}

impl SourceLink<'_> {
    /// Returns a random message delay. Most messages arrive by the next step, and a few take long enough for an
    /// election to happen.
    fn delay(&mut self) -> SimTime {
        if self.rng.happens(20) { self.rng.below(600 * MILLI) } else { 0 }
    }

    /// Sends a response from the source cluster back to the target node. Returns the arrival time, with the
    /// response or, if the link is disconnected, an error.
    fn transmit_response<T>(&mut self, now: SimTime, response: T) -> (SimTime, Result<T, SourceError>) {
        if self.is_disconnected {
            return (
                now + self.rng.below(SOURCE_REQUEST_TIMEOUT),
                Err(SourceError::Unavailable("the source does not respond".to_owned())),
            );
        }
        (now + self.delay(), Ok(response))
    }

    fn handle_request(&mut self, now: SimTime, request: SourceRequest) -> (SimTime, RequestPhase) {
        match request {
            SourceRequest::Metadata(_) => {
                let metadata = self.source.metadata();
                let (at, response) = self.transmit_response(now, metadata);
                (at, RequestPhase::Inbound(SourceResponse::Metadata(response)))
            }
            SourceRequest::ListOffsets(broker, requests) => {
                let ends = (*requests).map(|request| self.source.list_offsets(now, broker, &request));
                let (at, responses) = self.transmit_response(now, ends);
                (at, RequestPhase::Inbound(SourceResponse::ListOffsets(broker, responses)))
            }
            SourceRequest::Fetch(broker, request, _) => {
                match self.source.start_fetch((self.node, broker), &request) {
                    Ok(()) => self.poll_fetch(now, broker, now + request.max_wait_ms as SimTime * MILLI),
                    Err(error_code) => {
                        self.respond_to_fetch(now, broker, FetchResponse { error_code, ..Default::default() })
                    }
                }
            }
        }
    }

    fn poll_fetch(&mut self, now: SimTime, broker: BrokerId, until: SimTime) -> (SimTime, RequestPhase) {
        match self.source.finish_fetch((self.node, broker), now < until) {
            Some(response) => self.respond_to_fetch(now, broker, response),
            None => (now, RequestPhase::Waiting(broker, until)),
        }
    }

    fn respond_to_fetch(
        &mut self,
        now: SimTime,
        broker: BrokerId,
        response: FetchResponse,
    ) -> (SimTime, RequestPhase) {
        let (at, result) = self.transmit_response(now, response);
        (at, RequestPhase::Inbound(SourceResponse::Fetch(broker, result)))
    }
}
