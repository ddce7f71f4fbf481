//! Riders who say where they are, and the groups that listen: one draws the map, the other works out arrivals.

use super::city::{City, Rider};
use super::ledger::{Figures, Tally};
use super::pauses::{Pauses, PausesLook};
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_cli_common::connect::reach;
use highwater_cli_common::output::note;
use highwater_client::{
    ConsumedRecord, Consumer, ConsumerOptions, MembershipOptions, Producer, ProducerOptions, Reset,
};
use highwater_core::client::producer::NewRecord;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_report::client::{Client, Route};
use highwater_report::{CliError, datetime};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub(super) const TOPIC: &str = "riders";
/// How often each rider says where he is.
const TICK: Duration = Duration::from_millis(200);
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
const BLOCK: [f64; 2] = [0.001_78, 0.001_08];
const CORNER: [f64; 2] = [13.40, 52.52];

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
    pub(super) async fn ride(self: &Arc<Self>, city: Arc<City>, seed: u64) -> Result<(), CliError> {
        let producer = Producer::new(self.connect().await?, ProducerOptions::default()).await;
        let producer = producer.map_err(|error| CliError::call("no producer", &error))?;
        let count = self.state().known.len();
        let mut riders: Vec<_> =
            (1..=count as u64).map(|rider| Rider::new(&city, seed.wrapping_add(rider))).collect();
        let traffic = self.clone();
        tokio::spawn(async move {
            let mut tick = tokio::time::interval(TICK);
            while *traffic.is_riding.borrow() {
                tick.tick().await;
                for (rider, riding) in riders.iter_mut().enumerate() {
                    let place = riding.ride(&city, TICK.as_secs_f64());
                    let number = {
                        let mut state = traffic.state();
                        state.sent[rider] += 1;
                        let number = state.sent[rider];
                        state.tallies[rider].sent(number);
                        number
                    };
                    let said = Said {
                        rider,
                        number,
                        lat: CORNER[1] - place.y * BLOCK[1],
                        lon: CORNER[0] + place.x * BLOCK[0],
                        speed: place.speed,
                        street: place.street,
                        metres_left: place.left,
                        to_lat: CORNER[1] - place.to[1] * BLOCK[1],
                        to_lon: CORNER[0] + place.to[0] * BLOCK[0],
                    };
                    traffic.clone().say(&producer, said).await;
                }
            }
        });
        Ok(())
    }

    /// Sends a record, and notes on the side whether it is acknowledged.
    async fn say(self: Arc<Self>, producer: &Producer<Route>, said: Said) {
        let (rider, number) = (said.rider, said.number);
        let record = NewRecord {
            timestamp: Clock::wall(),
            key: Some(Bytes::from(format!("rider-{}", rider + 1))),
            value: serde_json::to_vec(&said).ok().map(Bytes::from),
            headers: Vec::new(),
        };
        match producer.send(TOPIC, None, record).await {
            Ok(under_way) => drop(tokio::spawn(async move {
                if under_way.delivered().await.is_ok() {
                    self.state().tallies[rider].acknowledged(number);
                }
            })),
            Err(error) => note(format!("a record was not sent: {error}")),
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
