//! Runs the mirror's copier on each simulated node, and simulates the link over which the copier sends requests
//! to the source cluster.

use super::MIRROR;
use super::source::Source;
use crate::direct::env::Env;
use crate::direct::node::cell::Cells;
use crate::direct::node::process::Process;
use crate::direct::node::{Node, Standing};
use crate::direct::queue::{MILLI, SECOND, Time};
use crate::shared::rng::Rng;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{BrokerId, Offset, ProducerId, TopicPartition};
use highwater_core::metadata::PlanContext;
use highwater_core::replica::{Copied, CopyPosition, Input};
use highwater_mirror::copy::{Copier, Logs, Request, wanted};
use highwater_mirror::error::SourceError;
use highwater_mirror::status::Reports;
use highwater_protocol::messages::{FetchResponse, ListOffsetsResponse, MetadataResponse};
use std::cell::RefCell;
use std::time::Duration;

/// The maximum time after which a request over a disconnected link fails.
const REQUEST_TIME_MAX: Time = 2 * SECOND;

/// The source cluster's response to a copier's [`Request`], or the error that replaced it.
#[derive(Debug)]
enum Answer {
    Metadata(Result<MetadataResponse, SourceError>),
    Ends(BrokerId, Result<[ListOffsetsResponse; 2], SourceError>),
    Fetch(BrokerId, Result<FetchResponse, SourceError>),
}

/// The progress of a copier's request to the source: `Outbound`, then `Waiting` if it is a fetch that finds no
/// records, and finally `Inbound`.
#[derive(Debug)]
enum Leg {
    /// The request is travelling to the source.
    Going(Request),
    /// The fetch waits for records at the given source broker, until the given deadline.
    Waiting(BrokerId, Time),
    /// The response is travelling back to the copier.
    Coming(Answer),
}

/// The mirror copier of one process incarnation, with its in-flight requests.
#[derive(Debug)]
struct Running {
    life: u32,
    copier: Copier,
    /// The offset of the metadata image from which the copier's partitions were last assigned.
    assigned_at: Offset,
    /// The copier's in-flight requests, each with the time at which it advances to its next phase.
    requests: Vec<(Time, Leg)>,
}

/// The copiers of all nodes, and the state of their common link to the source cluster.
#[derive(Debug)]
pub(super) struct Copiers {
    rng: Rng,
    by_node: Vec<Option<Running>>,
    /// The time until which the link to the source is disconnected.
    cut_until: Time,
    /// The probability, in permille per step, that the link to the source is disconnected.
    cuts_permille: u32,
}

/// Adapts the cells of one process to the interface through which the copier accesses the target's logs.
struct ProcessLogs<'a>(RefCell<(&'a mut Cells, &'a mut Env)>);

impl Logs for ProcessLogs<'_> {
    fn position(&self, id: TopicPartition) -> Option<CopyPosition> {
        self.0.borrow().0.get(&id)?.replica().copy_position()
    }

    fn copy(&self, id: TopicPartition, copied: Copied) {
        let (cells, env) = &mut *self.0.borrow_mut();
        if let Some(cell) = cells.get_mut(&id) {
            cell.input(env, Input::Copy(copied));
        }
    }

    fn batch_from(&self, id: TopicPartition, offset: Offset) -> Option<BatchHeader> {
        let borrowed = self.0.borrow();
        let log = borrowed.0.get(&id)?.log();
        log.batches().nth(log.position(offset)).map(|batch| *batch.header())
    }

    fn open_transactions(&self, id: TopicPartition) -> Vec<(ProducerId, Offset)> {
        let borrowed = self.0.borrow();
        let producers = borrowed.0.get(&id).into_iter().flat_map(|cell| cell.replica().producers().iter());
        producers.filter_map(|(id, producer)| Some((id, producer.open_transaction?))).collect()
    }

    fn has_room(&self, _: TopicPartition) -> bool {
        true
    }

    fn pause_for(&self, _: usize) -> Duration {
        Duration::ZERO
    }
}

impl Copiers {
    pub(super) fn new(mut rng: Rng, nodes: usize) -> Self {
        let cuts_permille = *rng.pick(&[0, 1, 3]);
        Self { rng, by_node: (0..nodes).map(|_| None).collect(), cut_until: 0, cuts_permille }
    }

    pub(super) fn take_turn(
        &mut self,
        env: &mut Env,
        nodes: &mut [Node],
        source: &mut Source,
        is_calm: bool,
    ) {
        if is_calm {
            self.cut_until = 0;
        } else if self.rng.happens(self.cuts_permille) {
            self.cut_until = env.now + self.rng.within(100 * MILLI, 5 * SECOND);
            env.trace.tell(
                env.now,
                "source",
                format_args!("is unreachable until {} ms", self.cut_until / MILLI),
            );
        }
        for node in nodes.iter_mut().filter(|node| node.standing == Standing::Up) {
            let (index, life) = (node.index, node.life);
            let slot = &mut self.by_node[index];
            slot.take_if(|running| running.life != life);
            let mut link = Link { source, rng: &mut self.rng, node: index, is_cut: env.now < self.cut_until };
            node.step(env, |process, env| {
                if let Some(running) = follow_metadata(slot, process, env) {
                    running.work(process, env, &mut link);
                }
            });
        }
    }

    /// Collects the copiers' reports, keeping the one with the newest leader epoch for each partition. Randomly
    /// skips some nodes, to simulate lost reports.
    pub(super) fn reports(&mut self, env: &mut Env, nodes: &mut [Node]) -> Reports {
        let mut reports = Reports::new();
        for node in nodes.iter_mut().filter(|node| node.standing == Standing::Up) {
            let running = self.by_node[node.index].as_mut().filter(|running| running.life == node.life);
            let Some(running) = running.filter(|_| self.rng.happens(900)) else { continue };
            node.step(env, |process, env| {
                let now = env.clock();
                let logs = ProcessLogs(RefCell::new((&mut process.partitions.cells, env)));
                for report in running.copier.report(now, &logs) {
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

/// Creates the process's copier if necessary, and assigns it the partitions from the process's current
/// metadata. Returns `None` if that metadata has no mirror yet.
fn follow_metadata<'a>(
    slot: &'a mut Option<Running>,
    process: &Process,
    env: &Env,
) -> Option<&'a mut Running> {
    let image = process.meta.image();
    let mirror = image.mirrors().get(MIRROR)?;
    let running = slot.get_or_insert_with(|| Running {
        life: env.here.life,
        copier: Copier::new(mirror),
        assigned_at: Offset::ZERO,
        requests: Vec::new(),
    });
    if running.assigned_at != image.offset() {
        running.assigned_at = image.offset();
        let context = PlanContext { node: env.here.broker(), fixed: &process.meta.disk.config.settings };
        running.copier.assign(mirror, wanted(image, context, MIRROR));
    }
    Some(running)
}

impl Running {
    /// Advances the in-flight requests that are due, passes arrived responses to the copier, and sends the
    /// copier's new requests.
    fn work(&mut self, process: &mut Process, env: &mut Env, link: &mut Link<'_>) {
        let (time, now) = (env.now, env.clock());
        let logs = ProcessLogs(RefCell::new((&mut process.partitions.cells, env)));
        for (due_at, leg) in std::mem::take(&mut self.requests) {
            match leg {
                leg if time < due_at => self.requests.push((due_at, leg)),
                Leg::Going(request) => self.requests.push(link.arrive(time, request)),
                Leg::Waiting(broker, until) => self.requests.push(link.wait(time, broker, until)),
                Leg::Coming(Answer::Metadata(answer)) => self.copier.take_metadata(now, answer),
                Leg::Coming(Answer::Ends(broker, answers)) => {
                    self.copier.take_ends(now, &logs, broker, answers);
                }
                Leg::Coming(Answer::Fetch(broker, answer)) => {
                    self.copier.take_fetch(now, &logs, broker, answer);
                }
            }
        }
        let requests = self.copier.poll(now, &logs);
        self.requests.extend(requests.into_iter().map(|request| (time + link.delay(), Leg::Going(request))));
        self.copier.take_stops();
    }
}

/// The simulated network link from one node to the source cluster.
struct Link<'a> {
    source: &'a mut Source,
    rng: &'a mut Rng,
    node: usize,
    is_cut: bool,
}

impl Link<'_> {
    /// Returns a random message delay. Most messages arrive by the next step, and a few take long enough for an
    /// election to happen.
    fn delay(&mut self) -> Time {
        if self.rng.happens(20) { self.rng.below(600 * MILLI) } else { 0 }
    }

    /// Sends a response back over the link. Returns its arrival time, with the response or, if the link is
    /// disconnected, an error.
    fn carry<T>(&mut self, now: Time, answer: T) -> (Time, Result<T, SourceError>) {
        if self.is_cut {
            return (
                now + self.rng.below(REQUEST_TIME_MAX),
                Err(SourceError::Unavailable("the source does not respond".to_owned())),
            );
        }
        (now + self.delay(), Ok(answer))
    }

    fn arrive(&mut self, now: Time, request: Request) -> (Time, Leg) {
        match request {
            Request::Metadata(_) => {
                let metadata = self.source.metadata();
                let (at, answer) = self.carry(now, metadata);
                (at, Leg::Coming(Answer::Metadata(answer)))
            }
            Request::Ends(broker, requests) => {
                let ends = (*requests).map(|request| self.source.list_offsets(now, broker, &request));
                let (at, answers) = self.carry(now, ends);
                (at, Leg::Coming(Answer::Ends(broker, answers)))
            }
            Request::Fetch(broker, request, _) => {
                match self.source.begin_fetch((self.node, broker), &request) {
                    Ok(()) => self.wait(now, broker, now + request.max_wait_ms as Time * MILLI),
                    Err(error_code) => {
                        self.answer_fetch(now, broker, FetchResponse { error_code, ..Default::default() })
                    }
                }
            }
        }
    }

    fn wait(&mut self, now: Time, broker: BrokerId, until: Time) -> (Time, Leg) {
        match self.source.finish_fetch((self.node, broker), now < until) {
            Some(response) => self.answer_fetch(now, broker, response),
            None => (now, Leg::Waiting(broker, until)),
        }
    }

    fn answer_fetch(&mut self, now: Time, broker: BrokerId, response: FetchResponse) -> (Time, Leg) {
        let (at, answer) = self.carry(now, response);
        (at, Leg::Coming(Answer::Fetch(broker, answer)))
    }
}
