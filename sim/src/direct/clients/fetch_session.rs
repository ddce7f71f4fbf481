//! A simulated client's side of its fetch session with one broker (KIP-227), and how much its fetches wait for.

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

/// Of a thousand fetches, so many close their session and go without one.
const CLOSING_PERMILLE: u32 = 20;

/// What a client wants of a broker.
pub(crate) type Wanted = SortedMap<TopicPartition, FetchPartition>;

impl Appetite {
    /// Most fetches take whatever comes. Some wait for several batches, and some have room for hardly one.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        Self {
            bytes_min: *rng.pick(&[0, 1, 1, 1, 1, 1, 1, 1, 400, 3_000]),
            bytes_max: *rng.pick(&[100, 2_000, i32::MAX, i32::MAX, i32::MAX]),
            wait_max: Duration::from_millis(*rng.pick(&[10, 100, 200, 500])),
        }
    }
}

/// A fetch that is under way.
#[derive(Debug)]
struct Asked {
    id: u64,
    since: Time,
    wanted: Wanted,
}

/// A session, or none yet: then id and epoch are 0.
#[derive(Debug, Default)]
pub(crate) struct FetchSession {
    id: i32,
    epoch: i32,
    /// What the broker remembers at this epoch.
    known: Wanted,
    asked: Option<Asked>,
}

impl FetchSession {
    /// Sends what has changed, unless a fetch is under way.
    pub(crate) fn fetch(&mut self, env: &mut Env, contact: &mut Contact, broker: Place, wanted: Wanted) {
        if let Some(asked) = &self.asked {
            if env.now < asked.since + REQUEST_TIMEOUT {
                return;
            }
            // It goes on at the same epoch. A broker that has taken the lost fetch must refuse that.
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

    /// Takes an answer, which names a session or 0. What the client wanted, if this session waits for that answer.
    pub(crate) fn answered(&mut self, id: u64, session_id: i32) -> Option<Wanted> {
        let Asked { wanted, .. } = self.asked.take_if(|asked| asked.id == id)?;
        *self = match session_id {
            0 => Self::default(),
            id => Self { id, epoch: self.epoch + 1, known: wanted.clone(), asked: None },
        };
        Some(wanted)
    }
}
