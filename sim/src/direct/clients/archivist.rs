//! The simulated operator of a run with an object store. It enables and disables tiering, deletes records,
//! reassigns tiered partitions, and deletes and recreates a tiered topic. It never waits for a response.

use super::contact::Contact;
use super::operator::{create, delete, reassign, set_all};
use crate::direct::bucket::ARCHIVE;
use crate::direct::env::Env;
use crate::direct::message::{AdminRequest, Request, Response};
use crate::direct::network::Place;
use crate::direct::node::here::broker_of;
use crate::direct::queue::{MILLI, Time};
use crate::direct::run::{EXPENDABLE, TOPIC};
use crate::shared::rng::Rng;
use crate::shared::transactions::{PAYMENTS, RECEIPTS};
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{PartitionIndex, TopicPartition};
use highwater_core::metadata::MetadataImage;

const TICK: Time = 100 * MILLI;

const TIERED: [&str; 5] = [ARCHIVE, TOPIC, EXPENDABLE, PAYMENTS, RECEIPTS];

type Settings = Vec<(&'static str, &'static str)>;

/// Returns topic settings that enable tiering, with a random local retention so small that a few segments
/// exceed it.
pub(crate) fn tiering_on(rng: &mut Rng) -> Settings {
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
pub(crate) struct Archivist {
    pub(crate) contact: Contact,
    nodes: usize,
    /// The node that this client believes to be the active controller.
    controller: Place,
    /// The probability, in permille, that a timer tick sends a request.
    permille: u32,
    /// The topics whose records this client may delete. The transaction topics are excluded, because their
    /// clients need every record.
    deletable: Vec<&'static str>,
    is_stopping: bool,
}

impl Archivist {
    pub(crate) fn new(mut contact: Contact, nodes: usize) -> Self {
        let permille = *contact.rng.pick(&[30, 100, 300]);
        let mut deletable = vec![ARCHIVE];
        deletable.extend([TOPIC, EXPENDABLE].into_iter().filter(|_| contact.rng.happens(400)));
        Self { contact, nodes, controller: 0, permille, deletable, is_stopping: false }
    }

    /// Stops sending new requests.
    pub(crate) const fn stop(&mut self) {
        self.is_stopping = true;
    }

    pub(crate) fn awake(&mut self, env: &mut Env) {
        if self.is_stopping {
            return;
        }
        self.contact.refresh(env);
        if let Some(image) = self.contact.image().cloned() {
            if image.topic(ARCHIVE).is_none() {
                self.create_archive(env);
            } else if self.contact.rng.happens(self.permille) {
                self.act(env, &image);
            }
        }
        self.contact.alarm(env, TICK);
    }

    fn create_archive(&mut self, env: &mut Env) {
        let rng = &mut self.contact.rng;
        let mut settings = tiering_on(rng);
        settings.push(*rng.pick(&[
            ("retention.bytes", "6000"),
            ("retention.ms", "2500"),
            ("retention.ms", "-1"),
        ]));
        self.ask(env, create(ARCHIVE, 2, -1, &settings));
    }

    fn act(&mut self, env: &mut Env, image: &MetadataImage) {
        let rng = &mut self.contact.rng;
        let (any, deletable) = (*rng.pick(&TIERED), *rng.pick(&self.deletable));
        let request = match rng.below(20) {
            0 => delete(ARCHIVE),
            1 => set_all(any, &COPY_DISABLED),
            2 => set_all(deletable, &TIERING_OFF),
            3..=9 => set_all(any, &tiering_on(rng)),
            10..=13 => {
                // A replica that is removed and later added again starts with an empty log.
                let mut replicas: Vec<_> = (0..self.nodes).map(broker_of).collect();
                replicas.rotate_left(rng.below(self.nodes as u64) as usize);
                replicas.truncate(*rng.pick(&[2, 3, 3]));
                let topic = *rng.pick(&[ARCHIVE, PAYMENTS]);
                reassign(topic, PartitionIndex(rng.below(2) as i32), Some(&replicas))
            }
            _ => return self.delete_records(env, image, deletable),
        };
        self.ask(env, request);
    }

    fn delete_records(&mut self, env: &mut Env, image: &MetadataImage, topic: &str) {
        let Some(topic) = image.topic(topic) else { return };
        let index = self.contact.rng.below(topic.partition_count() as u64) as i32;
        let partition = TopicPartition { topic_id: topic.id, partition: PartitionIndex(index) };
        let permille = self.contact.rng.within(0, 1200).min(1000) as i64;
        if let Some((leader, _)) = self.contact.leader(partition) {
            self.contact.ask(env, leader, Request::DeleteRecords { partition, permille });
        }
    }

    fn ask(&mut self, env: &mut Env, request: AdminRequest) {
        if env.trace.is_recording() {
            env.trace.tell(env.now, "tiering", format_args!("requests {request:?}"));
        }
        self.contact.ask(env, self.controller, Request::Admin(Box::new(request)));
        // Move on to the next node. `on_response` undoes this if the current node turns out to be the
        // controller.
        self.controller = (self.controller + 1) % self.nodes as Place;
    }

    pub(crate) fn answered(&mut self, response: Response) {
        match response {
            Response::Metadata(image) => self.contact.learn(image),
            Response::Admin(code) if code != ErrorCode::NotController => {
                self.controller = (self.controller + self.nodes as Place - 1) % self.nodes as Place;
            }
            _ => {}
        }
    }
}
