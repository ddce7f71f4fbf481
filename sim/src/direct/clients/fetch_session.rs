//! A simulated client's side of its fetch session with one broker (KIP-227), and the random limits of its
//! fetches.

use super::context::{ClientContext, REQUEST_TIMEOUT};
use crate::direct::env::SimEnv;
use crate::direct::message::{FetchLimits, FetchRequest, SimRequest};
use crate::direct::network::EndpointId;
use crate::direct::queue::SimTime;
use crate::shared::rng::Rng;
use highwater_core::fetch::{FetchPartition, SessionRequest};
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedMap;
use std::time::Duration;

/// The probability, in permille, that a fetch request closes its fetch session (KIP-227) and runs without one.
const CLOSING_PERMILLE: u32 = 20;

/// The partitions that a client fetches from one broker, each with its fetch parameters.
pub(crate) type RequestedPartitions = SortedMap<TopicPartition, FetchPartition>;

impl FetchLimits {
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
struct InFlightFetch {
    id: u64,
    sent_at: SimTime,
    requested: RequestedPartitions,
}

/// A simulated client's fetch session with one broker. `id` and `epoch` are 0 while no session is established.
#[derive(Debug, Default)]
pub(crate) struct FetchSession {
    id: i32,
    epoch: i32,
    /// The partitions that the broker has cached for the session at the current epoch.
    cached: RequestedPartitions,
    in_flight: Option<InFlightFetch>,
}

impl FetchSession {
    /// Sends a fetch that lists the differences between `requested` and the session's cached partitions. Does
    /// nothing while a fetch is in flight and has not timed out.
    pub(crate) fn fetch(
        &mut self,
        env: &mut SimEnv,
        context: &mut ClientContext,
        broker: EndpointId,
        requested: RequestedPartitions,
    ) {
        if let Some(in_flight) = &self.in_flight {
            if env.now < in_flight.sent_at + REQUEST_TIMEOUT {
                return;
            }
            // Retry with the same epoch. A broker that did process the lost fetch must reject the retry.
            context.refresh_metadata(env);
        }
        let mut session = SessionRequest { session_id: self.id, epoch: self.epoch, uses_topic_ids: true };
        if context.rng.happens(CLOSING_PERMILLE) {
            session.epoch = -1;
            *self = Self::default();
        }
        let changed = requested.iter().filter(|(id, current)| self.cached.get(id) != Some(current));
        let removed = self.cached.iter().filter(|(id, _)| !requested.contains_key(id));
        let request = FetchRequest {
            session,
            partitions: changed.map(|(_, current)| current.clone()).collect(),
            forgotten: removed.map(|(_, previous)| (previous.topic.clone(), previous.partition)).collect(),
            limits: FetchLimits::draw(&mut context.rng),
        };
        let id = context.send_request(env, broker, SimRequest::Fetch(Box::new(request)));
        self.in_flight = Some(InFlightFetch { id, sent_at: env.now, requested });
    }

    /// Completes the fetch request `id`: advances the session's epoch, or resets the session if the response's
    /// `session_id` is 0. Returns the partitions that the fetch requested, or `None` if this session is not
    /// waiting for that response.
    pub(crate) fn on_response(&mut self, id: u64, session_id: i32) -> Option<RequestedPartitions> {
        let InFlightFetch { requested, .. } = self.in_flight.take_if(|in_flight| in_flight.id == id)?;
        *self = match session_id {
            0 => Self::default(),
            id => Self { id, epoch: self.epoch + 1, cached: requested.clone(), in_flight: None },
        };
        Some(requested)
    }
}
