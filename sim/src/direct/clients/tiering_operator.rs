//! The simulated operator of a run with an object store. It enables and disables tiering, deletes records,
//! reassigns tiered partitions, and deletes and recreates a tiered topic. It never waits for a response.

use super::context::ClientContext;
use super::operator::{create_topic, delete_topic, reassign, set_topic_configs};
use crate::direct::bucket::ARCHIVE_TOPIC;
use crate::direct::env::SimEnv;
use crate::direct::message::{AdminRequest, SimRequest, SimResponse};
use crate::direct::network::EndpointId;
use crate::direct::node::step_context::broker_of;
use crate::direct::queue::{MILLI, SimTime};
use crate::direct::run::{EXPENDABLE_TOPIC, MAIN_TOPIC};
use crate::shared::rng::Rng;
use crate::shared::transactions::{PAYMENTS, RECEIPTS};
use highwater_core::ids::{PartitionIndex, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_protocol::ErrorCode;

const TICK: SimTime = 100 * MILLI;

const TIERED_TOPICS: [&str; 5] = [ARCHIVE_TOPIC, MAIN_TOPIC, EXPENDABLE_TOPIC, PAYMENTS, RECEIPTS];

type TopicSettings = Vec<(&'static str, &'static str)>;

/// Returns topic settings that enable tiering, with a random local retention so small that a few segments
/// exceed it.
pub(crate) fn draw_tiering_settings(rng: &mut Rng) -> TopicSettings {
    let (bytes, ms) = *rng.pick(&[("1", "-2"), ("1", "-2"), ("3000", "-2"), ("-2", "300"), ("3000", "1500")]);
    vec![
        ("remote.storage.enable", "true"),
        ("remote.log.copy.disable", "false"),
        ("local.retention.bytes", bytes),
        ("local.retention.ms", ms),
        ("remote.copy.lag.ms", *rng.pick(&["0", "0", "0", "0", "200"])),
    ]
}

/// Topic settings that stop uploads to the object store but leave the uploaded data readable (KIP-950).
const COPY_DISABLED: [(&str, &str); 3] =
    [("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2"), ("local.retention.ms", "-2")];
const TIERING_OFF: [(&str, &str); 2] =
    [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

#[derive(Debug)]
pub(crate) struct TieringOperator {
    pub(crate) context: ClientContext,
    nodes: usize,
    /// The fewest replicas that a reassignment leaves.
    replicas_min: usize,
    /// The node that receives the next admin request. The client moves to the next node after each request, and
    /// moves back if the response is not `NotController`.
    controller: EndpointId,
    /// The probability, in permille, that a timer tick sends a request.
    request_permille: u32,
    /// The topics whose records this client may delete, or whose tiering it may switch off. The transaction
    /// topics are excluded, because their clients need every record.
    deletable: Vec<&'static str>,
    is_stopping: bool,
}

impl TieringOperator {
    pub(crate) fn new(mut context: ClientContext, nodes: usize, replicas_min: usize) -> Self {
        let request_permille = *context.rng.pick(&[30, 100, 300]);
        let mut deletable = vec![ARCHIVE_TOPIC];
        deletable.extend([MAIN_TOPIC, EXPENDABLE_TOPIC].into_iter().filter(|_| context.rng.happens(400)));
        Self { context, nodes, replicas_min, controller: 0, request_permille, deletable, is_stopping: false }
    }

    /// Stops sending new requests.
    pub(crate) const fn stop(&mut self) {
        self.is_stopping = true;
    }

    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        if self.is_stopping {
            return;
        }
        self.context.refresh_metadata(env);
        if let Some(image) = self.context.image().cloned() {
            if image.topic(ARCHIVE_TOPIC).is_none() {
                self.create_archive_topic(env);
            } else if self.context.rng.happens(self.request_permille) {
                self.send_random_request(env, &image);
            }
        }
        self.context.set_timer(env, TICK);
    }

    fn create_archive_topic(&mut self, env: &mut SimEnv) {
        let rng = &mut self.context.rng;
        let mut settings = draw_tiering_settings(rng);
        settings.push(*rng.pick(&[
            ("retention.bytes", "6000"),
            ("retention.ms", "2500"),
            ("retention.ms", "-1"),
        ]));
        self.send_admin_request(env, create_topic(ARCHIVE_TOPIC, 2, -1, &settings));
    }

    fn send_random_request(&mut self, env: &mut SimEnv, image: &MetadataImage) {
        let rng = &mut self.context.rng;
        let (any_topic, deletable) = (*rng.pick(&TIERED_TOPICS), *rng.pick(&self.deletable));
        let request = match rng.below(20) {
            0 => delete_topic(ARCHIVE_TOPIC),
            1 => set_topic_configs(any_topic, &COPY_DISABLED),
            2 => set_topic_configs(deletable, &TIERING_OFF),
            3..=9 => set_topic_configs(any_topic, &draw_tiering_settings(rng)),
            10..=13 => {
                // A replica that is removed and later added again starts with an empty log.
                let mut replicas: Vec<_> = (0..self.nodes).map(broker_of).collect();
                replicas.rotate_left(rng.below(self.nodes as u64) as usize);
                replicas.truncate(*rng.pick(&[self.replicas_min, 3, 3]));
                let topic = *rng.pick(&[ARCHIVE_TOPIC, PAYMENTS]);
                reassign(topic, PartitionIndex(rng.below(2) as i32), Some(&replicas))
            }
            _ => return self.delete_records(env, image, deletable),
        };
        self.send_admin_request(env, request);
    }

    fn delete_records(&mut self, env: &mut SimEnv, image: &MetadataImage, topic: &str) {
        let Some(topic) = image.topic(topic) else { return };
        let index = self.context.rng.below(topic.partition_count() as u64) as i32;
        let partition = TopicPartition { topic_id: topic.id, partition: PartitionIndex(index) };
        let permille = self.context.rng.within(0, 1200).min(1000) as i64;
        if let Some((leader, _)) = self.context.leader(partition) {
            self.context.send_request(env, leader, SimRequest::DeleteRecords { partition, permille });
        }
    }

    fn send_admin_request(&mut self, env: &mut SimEnv, request: AdminRequest) {
        if env.trace.is_recording() {
            env.trace.record_key_event(env.now, "tiering", format_args!("requests {request:?}"));
        }
        self.context.send_request(env, self.controller, SimRequest::Admin(Box::new(request)));
        // Move on to the next node. `on_response` undoes this if the current node turns out to be the
        // controller.
        self.controller = (self.controller + 1) % self.nodes as EndpointId;
    }

    pub(crate) fn on_response(&mut self, response: SimResponse) {
        match response {
            SimResponse::Metadata(image) => self.context.update_metadata(image),
            SimResponse::Admin(code) if code != ErrorCode::NotController => {
                self.controller = (self.controller + self.nodes as EndpointId - 1) % self.nodes as EndpointId;
            }
            _ => {}
        }
    }
}
