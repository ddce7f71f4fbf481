//! Observes each step of a replica of the metadata log. Checks that the controller's image matches a replay of
//! the log (O24), that the quorum keeps Raft's safety properties (O39), and that votes and acknowledged records
//! are on disk (O44).

use super::durability::{self, PersistedQuorumState};
use super::voters::VoterObserver;
use crate::direct::env::{OracleHook, SimEnv};
use crate::direct::node::meta_disk::MetaDisk;
use crate::direct::node::sim_log::LogEntry;
use highwater_core::batch;
use highwater_core::cell::quorum::{QuorumCell, QuorumStepOutput};
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::quorum::{
    ControlRecord, LogBatch, QuorumEvent, QuorumMessage, ReplicaKey, control_records,
};

/// Checks the steps of a metadata replica during one incarnation of its node.
#[derive(Debug)]
pub(crate) struct QuorumObserver {
    /// The observer's own replay of the committed metadata log, for comparison with the controller's image.
    replayed: MetadataImage,
    was_active: bool,
    voters: VoterObserver,
}

impl QuorumObserver {
    /// Creates the checker for one node's replica of the metadata log, before that replica's first step.
    /// `image` is the metadata at the start of the log.
    pub(crate) const fn new(image: MetadataImage) -> Self {
        Self { replayed: image, was_active: false, voters: VoterObserver::new() }
    }

    /// Replaces the metadata that this checker has replayed from the log with `image`, the contents of a
    /// snapshot that the replica is about to install.
    pub(crate) fn reset_to_snapshot(&mut self, image: &MetadataImage) {
        self.replayed = image.clone();
    }

    /// Checks the output of a completed quorum step. Must be called before the node acts on that output.
    pub(crate) fn observe_step<T, V>(
        &mut self,
        env: &mut SimEnv,
        cell: &QuorumCell<T, V>,
        disk: &MetaDisk,
        output: &QuorumStepOutput<T, V>,
    ) {
        for event in &output.events {
            env.record_key_event(format_args!("quorum: {event:?}"));
            if let QuorumEvent::HistoryRefused(conflict) = event {
                env.oracle_state
                    .report_violation("O100", format_args!("an intact quorum is refused: {conflict:?}"));
            }
            if let QuorumEvent::Elected { epoch, .. } = event {
                env.oracle_state.record_controller_election(*epoch, env.current_node.broker());
            }
        }
        let quorum = cell.quorum();
        if let Some(reason) = &output.halt_reason {
            let (start, end, committed) = (quorum.log_start(), quorum.log_end(), quorum.high_watermark());
            let log = format!("its log is from {start:?} to {end}, and committed up to {committed}");
            env.oracle_state.report_violation(
                "O39",
                format_args!("node {} halts: {reason}; {log}", env.current_node.broker()),
            );
        }
        for (to, message, _) in &output.messages {
            check_sent_message(env, cell, disk, *to, message);
        }
        // A commit on a crashed node depends on writes that never reached the disk.
        if let Some(through) = output.committed_through.filter(|_| !env.has_died()) {
            self.check_commit(env, cell, disk, through);
        }
        if std::mem::replace(&mut self.was_active, quorum.is_active()) != quorum.is_active() {
            env.hooks.push(OracleHook::ControllerChanged { node: env.current_node.node });
        }
        if env.oracle_state.is_checking {
            let verdict = self.voters.observe_step(env.clock().mono, cell, &disk.config.settings);
            env.oracle_state.check("O110", verdict.map_err(|violation| violation.to_string()));
        }
        if env.oracle_state.is_checking && cell.is_leader() {
            let committed = env.oracle_state.metadata_high_watermark().max(quorum.high_watermark());
            env.oracle_state.check("O39", check_single_voter_change(quorum.local_key(), disk, committed));
        }
    }

    /// Checks a commit up to `through`: the replica agrees with the other replicas on the committed records
    /// (O39), and the controller's image equals a replay of the log (O24).
    fn check_commit<T, V>(
        &mut self,
        env: &mut SimEnv,
        cell: &QuorumCell<T, V>,
        disk: &MetaDisk,
        through: Offset,
    ) {
        let is_first = through > env.oracle_state.metadata_high_watermark() && cell.is_leader();
        env.hooks.push(OracleHook::MetadataCommitted { node: env.current_node.node, through, is_first });
        if !env.oracle_state.is_checking {
            return;
        }
        env.oracle_state.record_metadata_commit(env.current_node.broker(), &disk.log, through);
        for stored in disk.log.read(self.replayed.offset(), through, usize::MAX) {
            if stored.header().attributes.is_control() {
                self.replayed.skip_records(stored.header().next_offset().0 - self.replayed.offset().0);
            } else {
                records_of(&stored.batch).iter().for_each(|record| self.replayed.replay(record));
            }
        }
        let image = cell.controller().image();
        if self.replayed.offset() == image.offset() && self.replayed != **image {
            env.oracle_state
                .report_violation("O24", "the controller's committed image differs from a replay of its log");
        }
    }
}

/// Checks an outgoing quorum message: the node votes only once in an epoch (O39), and its disk holds everything
/// that the message promises (O44).
fn check_sent_message<T, V>(
    env: &mut SimEnv,
    cell: &QuorumCell<T, V>,
    disk: &MetaDisk,
    to: BrokerId,
    message: &QuorumMessage,
) {
    let local_key = cell.quorum().local_key();
    if let QuorumMessage::VoteReply(reply) = message
        && reply.is_granted
        && !reply.is_pre_vote
    {
        env.oracle_state.record_vote(local_key, reply.request_epoch, to);
    }
    if env.oracle_state.is_checking && !env.has_died() {
        let persisted = PersistedQuorumState { vote: disk.vote, log: &disk.log };
        env.oracle_state.check("O44", durability::check_quorum_message(persisted, local_key.id, to, message));
    }
}

/// Checks O39: a quorum leader has at most one uncommitted change of voters (CQ-05). `committed` should be the
/// highest offset that any node has committed, because a restarted leader learns that offset only later.
fn check_single_voter_change(
    local_key: ReplicaKey,
    disk: &MetaDisk,
    committed: Offset,
) -> Result<(), String> {
    let has_voters = |stored: &&LogEntry<LogBatch>| {
        let records = control_records(&stored.batch.bytes).expect("a leader's control batch decodes");
        records.iter().any(|(_, record)| matches!(record, ControlRecord::Voters(_)))
    };
    let uncommitted = disk.log.batches().rev().take_while(|stored| stored.header().base_offset >= committed);
    let changes =
        uncommitted.filter(|stored| stored.header().attributes.is_control()).filter(has_voters).count();
    if changes <= 1 {
        return Ok(());
    }
    Err(format!("{changes} changes of voters are uncommitted on node {local_key}, which leads the quorum"))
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
