//! A simulated client's side of its fetch session with one broker (KIP-227), and the random limits of its
//! fetches.

use super::contact::{Contact, REQUEST_TIMEOUT};
use crate::direct::env::Env;
use crate::direct::message::{Appetite, FetchRequest, Request};
use crate::direct::network::Place;
use crate::direct::queue::Time;
use crate::shared::rng::Rng;
use highwater_core::fetch::{FetchPartition, SessionRequest};
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedMap;
use std::time::Duration;

/// The probability, in permille, that a fetch closes the session and runs without one.
const CLOSING_PERMILLE: u32 = 20;

/// The partitions that a client fetches from one broker, each with its fetch parameters.
pub(crate) type Wanted = SortedMap<TopicPartition, FetchPartition>;

impl Appetite {
    /// Returns random fetch limits. Most fetches accept any amount of data, some wait for several batches, and
    /// some have barely enough capacity for one batch.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        Self {
            bytes_min: *rng.pick(&[0, 1, 1, 1, 1, 1, 1, 1, 400, 3_000]),
            bytes_max: *rng.pick(&[100, 2_000, i32::MAX, i32::MAX, i32::MAX]),
            wait_max: Duration::from_millis(*rng.pick(&[10, 100, 200, 500])),
        }
    }
}

/// A fetch request that was sent and has no response yet.
#[derive(Debug)]
struct Asked {
    id: u64,
    since: Time,
    wanted: Wanted,
}

/// A simulated client's fetch session with one broker. `id` and `epoch` are 0 while no session is established.
#[derive(Debug, Default)]
pub(crate) struct FetchSession {
    id: i32,
    epoch: i32,
    /// The partitions that the broker has cached for the session at the current epoch.
    known: Wanted,
    asked: Option<Asked>,
}

impl FetchSession {
    /// Sends a fetch that lists the differences between `requested` and the session's cached partitions. Does
    /// nothing while a fetch is in flight and has not timed out.
    pub(crate) fn fetch(&mut self, env: &mut Env, contact: &mut Contact, broker: Place, wanted: Wanted) {
        if let Some(asked) = &self.asked {
            if env.now < asked.since + REQUEST_TIMEOUT {
                return;
            }
            // Retry with the same epoch. A broker that did process the lost fetch must reject the retry.
            contact.refresh(env);
        }
        let mut session = SessionRequest { session_id: self.id, epoch: self.epoch, uses_topic_ids: true };
        if contact.rng.happens(CLOSING_PERMILLE) {
            session.epoch = -1;
            *self = Self::default();
        }
        let changed = wanted.iter().filter(|(id, now)| self.known.get(id) != Some(now));
        let gone = self.known.iter().filter(|(id, _)| !wanted.contains_key(id));
        let request = FetchRequest {
            session,
            partitions: changed.map(|(_, now)| now.clone()).collect(),
            forgotten: gone.map(|(_, before)| (before.topic.clone(), before.partition)).collect(),
            appetite: Appetite::draw(&mut contact.rng),
        };
        let id = contact.ask(env, broker, Request::Fetch(Box::new(request)));
        self.asked = Some(Asked { id, since: env.now, wanted });
    }

    /// Handles the response to the fetch `id`, whose `session_id` is 0 if there is no session. Returns the
    /// partitions that the fetch requested, or `None` if this session is not waiting for that response.
    pub(crate) fn answered(&mut self, id: u64, session_id: i32) -> Option<Wanted> {
        let Asked { wanted, .. } = self.asked.take_if(|asked| asked.id == id)?;
        *self = match session_id {
            0 => Self::default(),
            id => Self { id, epoch: self.epoch + 1, known: wanted.clone(), asked: None },
        };
        Some(wanted)
    }
}
