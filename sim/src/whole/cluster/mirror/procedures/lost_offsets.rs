//! Checks that the target restores no offset of a deleted copy that could make a group skip records, and that the
//! mirror reports each loss (O82). docs/migration-stages.md lists the cases.

use super::super::history::ClusterSide::{Source, Target};
use super::group_requests::NO_OFFSET;
use super::groups::attach_command;
use super::rollback::expect_restored;
use super::session::OperatorSession;
use super::trial::{END, Trial, maybe_crash_controller};
use super::{Checked, Mismatch, NodeAction, RetryDeadline, check_equal};
use crate::whole::client::RequestTarget;
use highwater_core::coordinator::internal_topics::OFFSETS;
use highwater_mirror::finding::FindingVerdict::Note;
use highwater_mirror::message::{AttachedOffset, MirrorControlReply, MirrorControlRequest};
use highwater_protocol::messages as wire;

/// The coordinator that is offline during a deletion: that of the moved group, or another one.
#[derive(Clone, Copy)]
pub(super) enum OfflineCoordinator {
    Own,
    Other,
}

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    discard_unsafe_offsets(session).await?;
    return_in_another_topic(session).await?;
    recreate_source_topic(session).await?;
    preempt_restore(session).await?;
    delete_without_coordinator(session, OfflineCoordinator::Other).await
}

fn expect_loss(session: &mut OperatorSession, group: &str, reason: &str) {
    session
        .findings
        .expect(Note, format!("{group} has lost its offsets from the deleted copy, because {reason}"));
}

fn expect_return(session: &mut OperatorSession, group: &str) {
    session
        .findings
        .expect(Note, format!("{group} gets the source's offsets ... committed at the source since"));
}

async fn discard_unsafe_offsets(session: &mut OperatorSession) -> Checked {
    let groups @ [conflicting, returned, beyond_end] =
        ["risk-conflicting", "risk-returned", "risk-beyond-end"];
    session.select_mirror("risk");
    let trial = Trial::start(session, "risk-a", &groups).await?;
    trial.move_groups(session, &[conflicting, returned]).await?;
    trial.commit(session, Target, &[beyond_end], END + 1).await?;
    session.compare().await?;
    trial.commit(session, Source, &[conflicting], trial.source_offset + 1).await?;
    let note = format!("cannot be saved ... {conflicting} in risk-a.");
    session.command_with_note(session.delete_command(), &note).await?;
    trial.commit(session, Source, &[returned], trial.source_offset + 1).await?;
    maybe_crash_controller(session).await;

    expect_return(session, conflicting);
    session.findings.expect(Note, format!("{conflicting} may repeat records"));
    expect_return(session, returned);
    expect_loss(session, beyond_end, "the source lacks records");
    trial.copy(session).await?;
    trial.check(session, &[conflicting, returned], trial.source_offset + 1).await?;
    trial.check(session, &[beyond_end], trial.source_offset).await?;
    session.command(session.delete_command()).await.map(drop)
}

/// `mirror attach` discards the saved offsets of a topic that no mirror copies yet. A commit at the source in another
/// topic does not.
async fn return_in_another_topic(session: &mut OperatorSession) -> Checked {
    let groups @ [returned, attached, idle] = ["pair-returned", "pair-attached", "pair-idle"];
    session.select_mirror("pair");
    let quiet = Trial::start(session, "pair-quiet", &groups).await?;
    let busy = Trial::start(session, "pair-busy", &groups).await?;
    quiet.move_groups(session, &groups).await?;
    session.command(session.delete_command()).await?;
    busy.commit(session, Source, &[returned], busy.source_offset + 1).await?;
    session.mirror.topics = busy.topic.to_owned();
    busy.copy(session).await?;
    let changes = [0, 1].map(|partition| AttachedOffset {
        group: attached.to_owned(),
        topic: quiet.topic.to_owned(),
        partition,
        from: Some(quiet.target_offset + i64::from(partition)),
        to: Some(quiet.source_offset + i64::from(partition)),
    });
    let reply = session.command(attach_command(session, attached)).await?;
    check_equal("the reply", reply, MirrorControlReply::Attached(changes.into()))?;

    session.select_mirror("pair");
    expect_restored(session, returned, quiet.target_offset);
    expect_restored(session, idle, quiet.target_offset);
    quiet.copy(session).await?;
    quiet.check(session, &[attached], quiet.source_offset).await?;
    quiet.check(session, &[returned, idle], quiet.target_offset).await?;
    session.command(session.delete_command()).await.map(drop)
}

async fn recreate_source_topic(session: &mut OperatorSession) -> Checked {
    const GROUP: &str = "recreated-readers";
    session.select_mirror("recreated");
    let trial = Trial::start(session, "recreated-a", &[GROUP]).await?;
    trial.move_groups(session, &[GROUP]).await?;
    session.command(session.delete_command()).await?;
    session.delete_topic(Source, trial.topic).await?;
    Trial::start(session, trial.topic, &[]).await?;
    session.check_offsets(GROUP, trial.topic, &[NO_OFFSET; 2]).await?;
    session.command(session.delete_command()).await.map(drop)
}

/// A commit in the new copy, and later a failover, come before the restore.
async fn preempt_restore(session: &mut OperatorSession) -> Checked {
    const GROUP: &str = "early-readers";
    session.select_mirror("early");
    let trial = Trial::start(session, "early-a", &[GROUP]).await?;
    trial.move_groups(session, &[GROUP]).await?;
    replace_copy(session, &trial).await?;
    trial.commit(session, Target, &[GROUP], trial.source_offset).await?;
    expect_loss(session, GROUP, "it was already in use here");
    session.verify().await?;
    trial.check(session, &[GROUP], trial.source_offset).await?;

    replace_copy(session, &trial).await?;
    session.command(MirrorControlRequest::Failover(session.scope(&[]))).await?;
    session.findings.resolve_all();
    expect_loss(session, GROUP, "this copy became writable first");
    session.verify().await?;
    session.check_offsets(GROUP, trial.topic, &[NO_OFFSET; 2]).await?;
    session.command(session.delete_command()).await.map(drop)
}

/// Deletes the copy, and lets one comparison create the next. Only a second comparison can restore offsets.
async fn replace_copy(session: &mut OperatorSession, trial: &Trial) -> Checked {
    session.await_idle_mirror().await;
    session.delete_topic(Target, trial.topic).await?;
    session.compare().await?;
    session.await_copy(trial.topic).await.map(drop)
}

pub(super) async fn delete_without_coordinator(
    session: &mut OperatorSession,
    offline: OfflineCoordinator,
) -> Checked {
    const GROUP: &str = "offline-readers";
    if !session.can_stop_node {
        return Ok(());
    }
    let (own, _) = OFFSETS
        .leader_for_key(&*session.image(Target).await, GROUP)
        .ok_or_else(|| Mismatch(format!("{GROUP} has no coordinator")))?;
    let partition = match offline {
        OfflineCoordinator::Own => own.partition.0,
        OfflineCoordinator::Other => i32::from(own.partition.0 == 0),
    };
    session.select_mirror("offline");
    // A mirror that copies ACLs records the moved groups, so it can name them without their coordinator.
    session.mirror.should_copy_rules = true;
    session.findings.tolerate("no ACL here lets anybody write");
    let trial = Trial::start(session, "offline-a", &[GROUP]).await?;
    trial.move_groups(session, &[GROUP]).await?;
    session.compare().await?;
    let node = *session.client(Target).rng.pick(&[1, 2, 3]);
    reassign_coordinator(session, partition, &[node]).await?;
    session.act(NodeAction::Stop(node)).await;
    session.command(session.delete_command()).await?;
    session.act(NodeAction::Heal).await;
    reassign_coordinator(session, partition, &[1, 2, 3]).await?;

    session.findings.expect(Note, "are lost, because a coordinator did not respond");
    expect_loss(session, GROUP, "none were known to be valid");
    trial.copy(session).await?;
    trial.check(session, &[GROUP], trial.source_offset).await?;

    // The next deletion saves the offsets, which ends both notes.
    trial.move_groups(session, &[GROUP]).await?;
    session.command(session.delete_command()).await?;
    session.findings.resolve_all();
    expect_restored(session, GROUP, trial.target_offset);
    trial.copy(session).await?;
    trial.check(session, &[GROUP], trial.target_offset).await
}

/// Moves a partition of the target's offsets topic to `replicas`, and waits until the move is complete.
async fn reassign_coordinator(
    session: &mut OperatorSession,
    partition_index: i32,
    replicas: &[i32],
) -> Checked {
    session.record_step(&format!("Target: reassign the coordinator {partition_index} to {replicas:?}"));
    let partitions = vec![wire::ReassignablePartition { partition_index, replicas: Some(replicas.to_vec()) }];
    let topics = vec![wire::ReassignableTopic { name: OFFSETS.name.to_owned(), partitions }];
    let request = wire::AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    session
        .execute(Target, RequestTarget::Controller, &request, |it| {
            it.responses.first().map_or(it.error_code, |topic| topic.partitions[0].error_code)
        })
        .await?;
    let list = wire::ListPartitionReassignmentsRequest { timeout_ms: 2000, topics: None };
    let deadline = RetryDeadline::start();
    while !session
        .execute(Target, RequestTarget::Controller, &list, |it| it.error_code)
        .await?
        .topics
        .is_empty()
    {
        deadline.back_off("the reassignment is incomplete".to_owned()).await?;
    }
    Ok(())
}
