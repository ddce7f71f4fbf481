//! Applies committed metadata to the partition replicas of a simulated process: opens them, updates their roles
//! and settings, repairs them and removes them.

use super::cell::Cell;
use super::process::Process;
use super::tiering::CellTier;
use crate::direct::clients::member::OFFSETS_TOPIC;
use crate::direct::env::Env;
use crate::direct::message::{CellDue, Due};
use highwater_core::ids::{Offset, TopicId, TopicPartition};
use highwater_core::metadata::{Changes, MetadataImage, PartitionState, Record, Replicas, Topic};
use highwater_core::registration;
use highwater_core::replica::Input;
use highwater_core::sorted::SortedSet;
use highwater_core::tier::Pointer;

/// The host through which the production code opens, updates and removes a process's replicas to match a
/// metadata image.
struct Following<'a> {
    process: &'a mut Process,
    env: &'a mut Env,
    image: &'a MetadataImage,
}

impl Process {
    /// Updates the node's replicas for newly committed metadata `records`. `image` already includes those
    /// records.
    pub(crate) fn follow(&mut self, env: &mut Env, image: &MetadataImage, records: &[Record]) {
        let me = env.here.broker();
        let changes = Changes::of(records, me);
        changes.follow(image, me, &mut Following { process: self, env, image });
        if changes.is_activity {
            self.tell_inactive(env, image);
        }
        if changes.are_settings || !changes.configured.is_empty() {
            self.reconfigure(env, image);
        }
    }

    /// Opens every replica that `image` assigns to this node. Called once, when the metadata first contains
    /// this incarnation.
    pub(crate) fn follow_all(&mut self, env: &mut Env, image: &MetadataImage) {
        let me = env.here.broker();
        let mut following = Following { process: self, env, image };
        image.topics().for_each(|topic| topic.follow(me, &mut following));
    }

    /// Notifies each local leader of its inactive replicas, because a leader proposes only active replicas for
    /// the ISR.
    fn tell_inactive(&mut self, env: &mut Env, image: &MetadataImage) {
        for (id, cell) in &mut self.partitions.cells {
            if let Some(state) = image.partition(*id).filter(|state| state.leader == Some(env.here.broker()))
            {
                cell.input(env, Input::Inactive(image.inactive_replicas(*id, state)));
            }
        }
    }

    fn reconfigure(&mut self, env: &mut Env, image: &MetadataImage) {
        for (id, cell) in &mut self.partitions.cells {
            let settings = self.meta.disk.config.of_topic(env.here.broker(), image, id.topic_id);
            if *cell.replica().settings() != settings {
                cell.input(env, Input::Configure(settings));
            }
            if let Some(tier) = &mut cell.tier {
                tier.rules = self.meta.disk.config.of_uploads(env.here.broker(), image, id.topic_id);
                tier.wake(env, *id);
            }
        }
    }

    /// Recreates each corrupt replica with an empty log once its partition no longer relies on that replica, as
    /// a real node's replica repair does.
    pub(crate) fn mend(&mut self, env: &mut Env, image: &MetadataImage) {
        let me = env.here.broker();
        for id in self.log_dir.corrupt.clone() {
            let state = image.partition(id).filter(|state| state.replicas.contains(&me));
            let Some((topic, state)) = image.topic_by_id(id.topic_id).zip(state) else {
                self.remove(env, &SortedSet::from([id]));
                continue;
            };
            if image.mends_from(id, me).is_some() {
                env.tell(format_args!("discards the corrupt log of {}", env.truth.name_of(id)));
                self.log_dir.remove(id);
                let mut following = Following { process: self, env, image };
                following.open(topic, id);
                following.take_role(id, state);
                self.broker_input(env, registration::Input::Health { partition: id, is_failed: false });
            }
        }
    }

    /// Closes the partition's replica if it has found damaged records, so that another replica takes over. The
    /// log stays on disk until the partition no longer relies on it.
    pub(crate) fn give_up_damaged(&mut self, env: &mut Env, id: TopicPartition) {
        if !self.partitions.cells.get(&id).is_some_and(|cell| cell.core().is_damaged()) {
            return;
        }
        if let Some(mut cell) = self.partitions.cells.remove(&id) {
            cell.input(env, Input::Delete);
            self.log_dir.keep_damaged(id, cell.storage.log);
        }
    }

    /// Removes the replicas from this node, and deletes their logs.
    fn remove(&mut self, env: &mut Env, ids: &SortedSet<TopicPartition>) {
        for id in ids {
            if let Some(mut cell) = self.partitions.cells.remove(id) {
                cell.input(env, Input::Delete);
            }
        }
        for id in ids {
            self.log_dir.remove(*id);
            self.broker_input(env, registration::Input::Removed(*id));
        }
    }
}

impl Replicas for Following<'_> {
    fn remove_topics(&mut self, ids: &[TopicId]) {
        for topic in ids {
            let open = self.process.partitions.cells.keys().copied().filter(|id| id.topic_id == *topic);
            let known = open.chain(self.process.log_dir.of_topic(*topic)).collect();
            self.process.remove(self.env, &known);
        }
    }

    fn remove(&mut self, _topic: &Topic, id: TopicPartition) {
        self.process.remove(self.env, &SortedSet::from([id]));
    }

    fn open(&mut self, topic: &Topic, id: TopicPartition) {
        self.env.truth.watch(id, &topic.name, &*topic.name == OFFSETS_TOPIC);
        let Process { meta, partitions, log_dir, tiering, .. } = &mut *self.process;
        if log_dir.corrupt.contains(&id) {
            // Opening the log detects the corruption. The broker lifecycle reports it to the controller only
            // once.
            let failed = registration::Input::Health { partition: id, is_failed: true };
            return self.process.broker_input(self.env, failed);
        }
        let cell = partitions.cells.entry(id).or_insert_with(|| {
            let broker = self.env.here.broker();
            let config = &meta.disk.config;
            let settings = config.of_topic(broker, self.image, id.topic_id);
            let of_coordinators = || config.of_coordinators(broker, self.image, id.topic_id);
            Cell::open(
                self.env.fresh(),
                (id, &topic.name),
                broker,
                (settings, of_coordinators),
                log_dir.open(id),
            )
        });
        if let Some(tiering) = tiering.as_ref().filter(|_| cell.tier.is_none()) {
            let (config, broker) = (&meta.disk.config, self.env.here.broker());
            let segment_bytes = self.image.topic_config(broker, &config.settings, id.topic_id).segment_bytes;
            cell.storage.log.segments.bytes_max = segment_bytes.unsigned_abs().into();
            let rules = config.of_uploads(broker, self.image, id.topic_id);
            cell.tier =
                Some(CellTier::new(id, self.env.bucket().rng.next_u64(), rules, tiering.cold.clone()));
            if let Some(pointer) = self.image.pointer(id) {
                cell.input(self.env, Input::Pointer(*pointer));
            }
            if let Some(border) = log_dir.borders.get(&id) {
                cell.input(self.env, Input::Border(border.clone()));
            }
        }
        if cell.log().damage_from(Offset::ZERO).is_some() {
            let at = self.env.now + self.env.load_delay();
            self.env.plan(at, Due::Cell(id, CellDue::Scrubbed));
        }
    }

    fn take_pointer(&mut self, id: TopicPartition, pointer: &Pointer) {
        if let Some(cell) = self.process.partitions.cells.get_mut(&id) {
            cell.input(self.env, Input::Pointer(*pointer));
        }
    }

    fn take_role(&mut self, id: TopicPartition, state: &PartitionState) {
        if let Some(cell) = self.process.partitions.cells.get_mut(&id) {
            cell.take_role(self.env, state, self.image);
        }
    }
}
