//! The riders, who post their positions, and two consumer groups: one counts the records for the map, and the other
//! estimates arrival times.

use super::city::{City, Position, Rider};
use super::ledger::{DeliveryStats, Tally};
use super::nodes::Nodes;
use super::pauses::{PauseStats, Pauses};
use super::phone::Phone;
use highwater_broker::runtime::clock::Clock;
use highwater_client::{ConsumedRecord, Consumer, ConsumerOptions, MembershipOptions, Reset};
use highwater_command_support::connect::reach;
use highwater_command_support::output::note;
use highwater_core::sorted::SortedMap;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub(super) const TOPIC: &str = "riders";
/// The interval between a rider's position reports.
const TICK: Duration = Duration::from_millis(200);
/// Maximum number of positions that a phone buffers while no node accepts them. At the limit, its rider stops.
const BACKLOG_MAX: usize = 300;
/// The consumers' names. The part before the dash is the group.
pub(super) const CONSUMERS: [&str; 4] = ["map-1", "map-2", "arrivals-1", "arrivals-2"];

/// A record's value.
#[derive(Debug, Serialize, Deserialize)]
struct PositionReport {
    rider: usize,
    /// The sequence number, which reveals missing records.
    number: u64,
    lat: f64,
    lon: f64,
    speed: f64,
    street: String,
    metres_left: f64,
    /// Where the customer is.
    #[serde(default)]
    to_lat: f64,
    #[serde(default)]
    to_lon: f64,
}

/// The size of a block in degrees of longitude and latitude. `CORNER` is the town's north-western corner.
pub(super) const BLOCK: [f64; 2] = [0.001_78, 0.001_08];
pub(super) const CORNER: [f64; 2] = [13.40, 52.52];

/// A rider's state according to the consumed records.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct RiderState {
    x: f64,
    y: f64,
    street: String,
    partition: i32,
    /// Whether the rider's positions have stopped arriving.
    is_still: bool,
    /// The destination. The group `arrivals` sets this field and `arrives_in_seconds`.
    to: Option<[f64; 2]>,
    arrives_in_seconds: Option<f64>,
}

/// Converts latitude and longitude to map coordinates.
fn on_map(lat: f64, lon: f64) -> [f64; 2] {
    [(lon - CORNER[0]) / BLOCK[0], (CORNER[1] - lat) / BLOCK[1]]
}

/// Everything that the page shows of the riders.
pub(super) struct TrafficSnapshot {
    pub(super) riders: Vec<(RiderState, DeliveryStats)>,
    pub(super) consumers: Partitions,
    pub(super) pauses: PauseStats,
    /// Positions that were sent and are not acknowledged yet.
    pub(super) waiting: usize,
}

/// How many partitions each consumer has, if it runs.
pub(super) type Partitions = SortedMap<&'static str, Option<usize>>;

/// Runs the riders and the consumers.
pub(super) struct Traffic {
    bootstrap: String,
    state: Mutex<State>,
    is_riding: watch::Sender<bool>,
}

struct State {
    known: Vec<RiderState>,
    tallies: Vec<Tally>,
    sent: Vec<u64>,
    pauses: Pauses,
    consumers: SortedMap<&'static str, Running>,
}

struct Running {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
    partitions: usize,
}

impl Traffic {
    pub(super) fn new(bootstrap: String, riders: usize) -> Arc<Self> {
        let state = State {
            known: vec![RiderState::default(); riders],
            tallies: vec![Tally::default(); riders],
            sent: vec![0; riders],
            pauses: Pauses::of(riders),
            consumers: SortedMap::new(),
        };
        Arc::new(Self { bootstrap, state: Mutex::new(state), is_riding: watch::Sender::new(true) })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    async fn connect(&self) -> Result<Client, CliError> {
        reach(Default::default(), &self.bootstrap, "the demo's cluster").await
    }

    /// Starts all riders, who run until [`Traffic::finish`].
    pub(super) fn ride(self: &Arc<Self>, nodes: &Arc<Nodes>, city: Arc<City>, seed: u64) {
        let count = self.state().known.len();
        let mut riders = Vec::new();
        for rider in 0..count {
            let (backlog, positions) = mpsc::channel(BACKLOG_MAX);
            tokio::spawn(self.clone().post(Phone::new(nodes.clone(), rider), positions));
            riders.push((Rider::new(&city, seed.wrapping_add(rider as u64 + 1)), backlog));
        }
        let traffic = self.clone();
        tokio::spawn(async move {
            let mut tick = tokio::time::interval(TICK);
            while *traffic.is_riding.borrow() {
                tick.tick().await;
                for (rider, (riding, backlog)) in riders.iter_mut().enumerate() {
                    if let Ok(permit) = backlog.try_reserve() {
                        permit.send(traffic.number(rider, riding.ride(&city, TICK.as_secs_f64())));
                    }
                }
            }
        });
    }

    /// Makes a rider's next record, and counts it as sent.
    fn number(&self, rider: usize, position: Position) -> PositionReport {
        let mut state = self.state();
        state.sent[rider] += 1;
        let number = state.sent[rider];
        state.tallies[rider].sent(number);
        PositionReport {
            rider,
            number,
            lat: CORNER[1] - position.y * BLOCK[1],
            lon: CORNER[0] + position.x * BLOCK[0],
            speed: position.speed,
            street: position.street,
            metres_left: position.left,
            to_lat: CORNER[1] - position.to[1] * BLOCK[1],
            to_lon: CORNER[0] + position.to[0] * BLOCK[0],
        }
    }

    /// Posts a rider's positions. One request at a time keeps them in order.
    async fn post(self: Arc<Self>, mut phone: Phone, mut positions: mpsc::Receiver<PositionReport>) {
        let mut batch = Vec::new();
        while positions.recv_many(&mut batch, BACKLOG_MAX).await > 0 {
            let values =
                batch.iter().map(|report| serde_json::to_vec(report).expect("numbers and text are JSON"));
            let values = Vec::from_iter(values);
            match phone.post(&values).await {
                Ok(()) => {
                    let mut state = self.state();
                    for report in &batch {
                        state.tallies[report.rider].acknowledged(report.number);
                    }
                }
                Err(error) => note(format!("a position was refused: {error}")),
            }
            batch.clear();
        }
    }

    /// Starts a consumer, unless it is already running.
    pub(super) async fn start(self: &Arc<Self>, name: &'static str) -> Result<(), CliError> {
        if self.state().consumers.contains_key(name) {
            return Ok(());
        }
        let client = self.connect().await?;
        let (group, _) = name.split_once('-').expect("a group and a number");
        let options = ConsumerOptions {
            reset: Reset::Earliest,
            auto_commit: Some(Duration::from_millis(500)),
            fetch_wait_max: Duration::from_millis(100),
            ..ConsumerOptions::default()
        };
        let membership = MembershipOptions {
            session_max: Duration::from_secs(10),
            heartbeat_interval: Duration::from_secs(1),
            ..MembershipOptions::of_group(group)
        };
        let consumer = Consumer::subscribe(client, options, membership, [TOPIC.to_owned()]);
        let (stop, stopped) = watch::channel(false);
        let task = tokio::spawn(self.clone().listen(name, consumer, stopped));
        self.state().consumers.insert(name, Running { stop, task, partitions: 0 });
        Ok(())
    }

    /// Stops a consumer gracefully, so that the rest of its group takes over at once.
    pub(super) async fn stop(&self, name: &str) {
        let running = self.state().consumers.remove(name);
        if let Some(Running { stop, task, .. }) = running {
            stop.send_replace(true);
            // A panic of the task has already been reported.
            let _ = task.await;
        }
    }

    async fn listen(
        self: Arc<Self>,
        name: &'static str,
        mut consumer: Consumer<Route>,
        stopped: watch::Receiver<bool>,
    ) {
        while !*stopped.borrow() {
            match consumer.poll().await {
                Ok(records) => self.handle_records(name, &consumer, &records),
                Err(error) => {
                    note(format!("{name} at {}: {error}", datetime::format(Clock::wall())));
                    tokio::time::sleep(TICK).await;
                }
            }
        }
        if let Err(error) = consumer.close().await {
            note(format!("{name} did not leave in order: {error}"));
        }
    }

    fn handle_records(&self, name: &str, consumer: &Consumer<Route>, records: &[ConsumedRecord]) {
        let is_map = name.starts_with("map");
        let mut state = self.state();
        if let Some(running) = state.consumers.get_mut(name) {
            running.partitions = consumer.positions().count();
        }
        for record in records {
            let report = record
                .value
                .as_deref()
                .and_then(|value| serde_json::from_slice::<PositionReport>(value).ok());
            // Ignore foreign records, because any client may write to the topic.
            let Some(report) = report.filter(|report| report.rider < state.known.len()) else { continue };
            if is_map {
                state.tallies[report.rider].delivered(report.number);
                let known = &mut state.known[report.rider];
                [known.x, known.y] = on_map(report.lat, report.lon);
                known.street = report.street;
                known.partition = record.lane.partition.0;
                state.pauses.record_delivery(report.rider, Instant::now());
            } else {
                let known = &mut state.known[report.rider];
                known.to = Some(on_map(report.to_lat, report.to_lon));
                known.arrives_in_seconds = Some(report.metres_left / report.speed.max(1.0));
            }
        }
    }

    pub(super) fn snapshot(&self) -> TrafficSnapshot {
        let (state, now) = (self.state(), Instant::now());
        let listen = |group| state.consumers.keys().any(|name| name.starts_with(group));
        let known = state.known.iter().enumerate().map(|(rider, known)| {
            let is_still = state.pauses.is_still(rider, now);
            // There is no estimate while the rider is stalled or no `arrivals` consumer is running.
            let arrives = known.arrives_in_seconds.filter(|_| !is_still && listen("arrivals"));
            RiderState { is_still, arrives_in_seconds: arrives, ..known.clone() }
        });
        let partitions = |name| state.consumers.get(name).map(|running| running.partitions);
        TrafficSnapshot {
            riders: known.zip(state.tallies.iter().map(Tally::stats)).collect(),
            consumers: CONSUMERS.map(|name| (name, partitions(name))).into(),
            pauses: state.pauses.snapshot(now),
            waiting: state.tallies.iter().map(Tally::waiting).sum(),
        }
    }

    /// Stops the riders and waits for delivery. Acknowledged records that do not arrive within `at_most` count as lost.
    pub(super) async fn finish(&self, at_most: Duration) -> DeliveryStats {
        self.is_riding.send_replace(false);
        let started_at = Instant::now();
        while started_at.elapsed() < at_most {
            tokio::time::sleep(TICK).await;
            let state = self.state();
            let is_all_there =
                state.tallies.iter().zip(&state.sent).all(|(tally, sent)| tally.is_settled(*sent));
            if is_all_there {
                break;
            }
        }
        let mut state = self.state();
        let State { tallies, sent, .. } = &mut *state;
        tallies.iter_mut().zip(sent).for_each(|(tally, sent)| tally.end(*sent));
        tallies.iter().map(Tally::stats).sum()
    }
}
