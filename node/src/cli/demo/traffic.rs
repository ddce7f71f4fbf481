//! Riders who post where they are, and the groups that listen: one counts the records beside the map, the other works out arrivals.

use super::city::{City, Place, Rider};
use super::ledger::{Figures, Tally};
use super::nodes::Nodes;
use super::pauses::{Pauses, PausesLook};
use super::phone::Phone;
use highwater_broker::runtime::clock::Clock;
use highwater_client::{ConsumedRecord, Consumer, ConsumerOptions, MembershipOptions, Reset};
use highwater_command_support::connect::reach;
use highwater_command_support::output::note;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub(super) const TOPIC: &str = "riders";
/// How often each rider says where he is.
const TICK: Duration = Duration::from_millis(200);
/// Positions that a phone keeps while no node takes them. Then its rider stops.
const BACKLOG_MAX: usize = 300;
/// The consumers there are, each in the group before the dash.
pub(super) const CONSUMERS: [&str; 4] = ["map-1", "map-2", "arrivals-1", "arrivals-2"];

/// A record's value.
#[derive(Debug, Serialize, Deserialize)]
struct Said {
    rider: usize,
    /// Counts up, so that a record that is missing is noticed.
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

/// Degrees for a block of the town, and where it lies.
pub(super) const BLOCK: [f64; 2] = [0.001_78, 0.001_08];
pub(super) const CORNER: [f64; 2] = [13.40, 52.52];

/// A rider as the groups know him.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Known {
    x: f64,
    y: f64,
    street: String,
    partition: i32,
    /// Nothing was heard of him for a moment.
    is_still: bool,
    /// Where he goes, and when he is there; from the group `arrivals`.
    to: Option<[f64; 2]>,
    arrives_in_seconds: Option<f64>,
}

/// Where a place lies on the map.
fn on_map(lat: f64, lon: f64) -> [f64; 2] {
    [(lon - CORNER[0]) / BLOCK[0], (CORNER[1] - lat) / BLOCK[1]]
}

/// Everything that the page shows of the riders.
pub(super) struct TrafficLook {
    pub(super) riders: Vec<(Known, Figures)>,
    pub(super) consumers: Partitions,
    pub(super) pauses: PausesLook,
    /// Positions that were sent and are not acknowledged yet.
    pub(super) waiting: usize,
}

/// How many partitions each consumer has, if it runs.
pub(super) type Partitions = SortedMap<&'static str, Option<usize>>;

/// What is going on.
pub(super) struct Traffic {
    bootstrap: String,
    state: Mutex<State>,
    is_riding: watch::Sender<bool>,
}

struct State {
    known: Vec<Known>,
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
            known: vec![Known::default(); riders],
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

    /// Has all riders ride until [`Traffic::finish`].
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
                    if let Ok(room) = backlog.try_reserve() {
                        room.send(traffic.number(rider, riding.ride(&city, TICK.as_secs_f64())));
                    }
                }
            }
        });
    }

    /// Makes a rider's next record, and counts it as sent.
    fn number(&self, rider: usize, place: Place) -> Said {
        let mut state = self.state();
        state.sent[rider] += 1;
        let number = state.sent[rider];
        state.tallies[rider].sent(number);
        Said {
            rider,
            number,
            lat: CORNER[1] - place.y * BLOCK[1],
            lon: CORNER[0] + place.x * BLOCK[0],
            speed: place.speed,
            street: place.street,
            metres_left: place.left,
            to_lat: CORNER[1] - place.to[1] * BLOCK[1],
            to_lon: CORNER[0] + place.to[0] * BLOCK[0],
        }
    }

    /// Posts a rider's positions. One request at a time keeps them in order.
    async fn post(self: Arc<Self>, mut phone: Phone, mut positions: mpsc::Receiver<Said>) {
        let mut batch = Vec::new();
        while positions.recv_many(&mut batch, BACKLOG_MAX).await > 0 {
            let values =
                batch.iter().map(|said| serde_json::to_vec(said).expect("numbers and text are JSON"));
            let values = Vec::from_iter(values);
            match phone.post(&values).await {
                Ok(()) => {
                    let mut state = self.state();
                    for said in &batch {
                        state.tallies[said.rider].acknowledged(said.number);
                    }
                }
                Err(error) => note(format!("a position was refused: {error}")),
            }
            batch.clear();
        }
    }

    /// Starts a consumer that does not run.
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

    /// Stops a consumer in order, so that the others of its group take over at once.
    pub(super) async fn stop(&self, name: &str) {
        let running = self.state().consumers.remove(name);
        if let Some(Running { stop, task, .. }) = running {
            stop.send_replace(true);
            // It has ended, or panicked and said so.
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
                Ok(records) => self.hear(name, &consumer, &records),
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

    fn hear(&self, name: &str, consumer: &Consumer<Route>, records: &[ConsumedRecord]) {
        let is_map = name.starts_with("map");
        let mut state = self.state();
        if let Some(running) = state.consumers.get_mut(name) {
            running.partitions = consumer.positions().count();
        }
        for record in records {
            let said = record.value.as_deref().and_then(|value| serde_json::from_slice::<Said>(value).ok());
            // Anybody may write to the topic.
            let Some(said) = said.filter(|said| said.rider < state.known.len()) else { continue };
            if is_map {
                state.tallies[said.rider].delivered(said.number);
                let known = &mut state.known[said.rider];
                [known.x, known.y] = on_map(said.lat, said.lon);
                known.street = said.street;
                known.partition = record.lane.partition.0;
                state.pauses.heard(said.rider, Instant::now());
            } else {
                let known = &mut state.known[said.rider];
                known.to = Some(on_map(said.to_lat, said.to_lon));
                known.arrives_in_seconds = Some(said.metres_left / said.speed.max(1.0));
            }
        }
    }

    pub(super) fn look(&self) -> TrafficLook {
        let (state, now) = (self.state(), Instant::now());
        let listen = |group| state.consumers.keys().any(|name| name.starts_with(group));
        let known = state.known.iter().enumerate().map(|(rider, known)| {
            let is_still = state.pauses.is_still(rider, now);
            // Nobody knows when he arrives who does not move, or if nobody works it out.
            let arrives = known.arrives_in_seconds.filter(|_| !is_still && listen("arrivals"));
            Known { is_still, arrives_in_seconds: arrives, ..known.clone() }
        });
        let partitions = |name| state.consumers.get(name).map(|running| running.partitions);
        TrafficLook {
            riders: known.zip(state.tallies.iter().map(Tally::figures)).collect(),
            consumers: CONSUMERS.map(|name| (name, partitions(name))).into(),
            pauses: state.pauses.look(now),
            waiting: state.tallies.iter().map(Tally::waiting).sum(),
        }
    }

    /// Lets everybody stop, and waits until what was acknowledged is delivered: what is not by then is lost.
    pub(super) async fn finish(&self, at_most: Duration) -> Figures {
        self.is_riding.send_replace(false);
        let begun = Instant::now();
        while begun.elapsed() < at_most {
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
        tallies.iter().map(Tally::figures).sum()
    }
}
