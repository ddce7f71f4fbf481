//! Observes each step of a replica of the metadata log, and checks O24, O39 and O44.

use super::promises::{self, Held};
use crate::direct::env::{Env, Hook};
use crate::direct::node::meta_disk::MetaDisk;
use crate::direct::node::store::Stored;
use highwater_core::batch;
use highwater_core::cell::quorum::{After, QuorumCell};
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::quorum::{ControlRecord, Event, LogBatch, Message, ReplicaKey, control_records};

/// Checks the steps of a metadata replica during one incarnation of its node.
#[derive(Debug)]
pub(crate) struct Witness {
    /// The observer's own replay of the committed metadata log, for comparison with the controller's image.
    replayed: MetadataImage,
    was_active: bool,
}

impl Witness {
    /// Creates the observer before the replica's first step. `image` is the metadata at the start of the log.
    pub(crate) const fn new(image: MetadataImage) -> Self {
        Self { replayed: image, was_active: false }
    }

    /// Restarts the observer's replay from the `image` of a snapshot that the replica is about to install.
    pub(crate) fn restored(&mut self, image: &MetadataImage) {
        self.replayed = image.clone();
    }

    /// Checks the output of a completed quorum step. Must be called before the node acts on that output.
    pub(crate) fn look<T, V>(
        &mut self,
        env: &mut Env,
        cell: &QuorumCell<T, V>,
        disk: &MetaDisk,
        after: &After<T, V>,
    ) {
        for event in &after.events {
            env.tell(format_args!("quorum: {event:?}"));
            if let Event::Elected { epoch, .. } = event {
                env.truth.elected(*epoch, env.here.broker());
            }
        }
        let quorum = cell.quorum();
        if let Some(why) = &after.halt {
            let (start, end, committed) = (quorum.log_start(), quorum.log_end(), quorum.high_watermark());
            let log = format!("its log is from {start:?} to {end}, and committed up to {committed}");
            env.truth.complain("O39", format_args!("node {} halts: {why}; {log}", env.here.broker()));
        }
        for (to, message, _) in &after.messages {
            sends(env, cell, disk, *to, message);
        }
        // A commit on a crashed node depends on writes that never reached the disk.
        if let Some(through) = after.through.filter(|_| !env.has_died()) {
            self.committed(env, cell, disk, through);
        }
        if std::mem::replace(&mut self.was_active, quorum.is_active()) != quorum.is_active() {
            env.hooks.push(Hook::ControllerChanged { node: env.here.node });
        }
        if env.truth.is_checking && cell.is_leading() {
            let committed = env.truth.metadata_high_watermark().max(quorum.high_watermark());
            env.truth.judge("O39", voters_change_alone(quorum.me(), disk, committed));
        }
    }

    /// Checks a commit up to `through`: the replica agrees with the other replicas on the committed records
    /// (O39), and the controller's image equals a replay of the log (O24).
    fn committed<T, V>(&mut self, env: &mut Env, cell: &QuorumCell<T, V>, disk: &MetaDisk, through: Offset) {
        let is_first = through > env.truth.metadata_high_watermark() && cell.is_leading();
        env.hooks.push(Hook::MetadataCommitted { node: env.here.node, through, is_first });
        if !env.truth.is_checking {
            return;
        }
        env.truth.metadata_committed(env.here.broker(), &disk.log, through);
        for stored in disk.log.read(self.replayed.offset(), through, usize::MAX) {
            if stored.header().attributes.is_control() {
                self.replayed.pass(stored.header().next_offset().0 - self.replayed.offset().0);
            } else {
                records_of(&stored.batch).iter().for_each(|record| self.replayed.replay(record));
            }
        }
        let image = cell.controller().image();
        if self.replayed.offset() == image.offset() && self.replayed != **image {
            env.truth.complain("O24", "the controller's committed image differs from a replay of its log");
        }
    }
}

/// Checks an outgoing quorum message: the node votes only once in an epoch (O39), and its disk holds everything
/// that the message promises (O44).
fn sends<T, V>(env: &mut Env, cell: &QuorumCell<T, V>, disk: &MetaDisk, to: BrokerId, message: &Message) {
    let me = cell.quorum().me();
    if let Message::VoteReply(reply) = message
        && reply.is_granted
        && !reply.is_pre_vote
    {
        env.truth.voted(me, reply.asked_epoch, to);
    }
    if env.truth.is_checking && !env.has_died() {
        let held = Held { vote: disk.vote, log: &disk.log };
        env.truth.judge("O44", promises::in_message(held, me.id, to, message));
    }
}

/// Checks O39: a quorum leader has at most one uncommitted change of voters (CQ-05). `committed` should include
/// the true high watermark, because a restarted leader learns it only later.
fn voters_change_alone(me: ReplicaKey, disk: &MetaDisk, committed: Offset) -> Result<(), String> {
    let has_voters = |stored: &&Stored<LogBatch>| {
        let records = control_records(&stored.batch.bytes).expect("a leader's control batch decodes");
        records.iter().any(|(_, record)| matches!(record, ControlRecord::Voters(_)))
    };
    let open = disk.log.batches().rev().take_while(|stored| stored.header().base_offset >= committed);
    let changes = open.filter(|stored| stored.header().attributes.is_control()).filter(has_voters).count();
    if changes <= 1 {
        return Ok(());
    }
    Err(format!("{changes} changes of voters are uncommitted on node {me}, which leads the quorum"))
}

/// Decodes the metadata records of a batch in the metadata log.
fn records_of(batch: &LogBatch) -> Vec<Record> {
    let records = batch::records(&batch.bytes).expect("a controller's batch decodes");
    let decode = |record: Result<batch::Record, _>| {
        let value = record.expect("a controller's record is well formed").value.unwrap_or_default();
        Record::decode(&value).expect("a controller's record decodes")
    };
    records.map(decode).collect()
}
