//! Checks the offsets of consumer groups that try the target, return to the source, or are attached again (O82).
//! The mirror must never overwrite a group's own offsets, and must report each group that may skip records.

use super::super::history::ClusterSide::{self, Source, Target};
use super::group_requests::{JOIN, LEAVE, NO_OFFSET};
use super::session::OperatorSession;
use super::{Checked, NodeAction, RetryDeadline, check_equal};
use crate::whole::client::RequestTarget;
use highwater_mirror::finding::FindingVerdict::{self, Differs, Excluded, Note, Pending};
use highwater_mirror::message::{AttachedOffset, MirrorControlReply, MirrorControlRequest};
use highwater_mirror::status::MirrorStatus;
use std::time::Duration;
use tokio::time::sleep;

const TOPIC: &str = "grp-a";
/// The end offset of both partitions of `TOPIC`.
const END: i64 = 20;
const GROUP: &str = "grp-trial";

const READ_FURTHER: &str = "has read further here than at the source";

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    // The mirror judges a group by what changed since the previous comparison, which a new controller does not
    // know. So the controller crashes only where the metadata must preserve the verdict.
    session.crash_permille = 0;
    session.create_topic(Source, TOPIC, 2, &[]).await?;
    session.write((TOPIC, 0), END as usize).await?;
    session.write((TOPIC, 1), END as usize).await?;
    session.select_mirror("grp");
    session.define().await?;
    session.await_copy(TOPIC).await?;
    ignore_unselected_group(session).await?;
    follow_source(session).await?;
    return_after_trial(session).await?;
    attach(session).await?;
    run_members_in_both_clusters(session).await?;
    keep_offsets_of_idle_members(session).await?;
    spare_unknown_subscription(session).await?;
    move_during_a_round(session).await?;
    promote_during_transaction(session).await?;
    follow_after_promotion(session).await
}

/// Checks that the mirror reports only `finding`, and that `GROUP` has `offset` in the target's first partition
/// and none in the second.
async fn verify(
    session: &mut OperatorSession,
    offset: i64,
    finding: Option<(FindingVerdict, &str)>,
) -> Checked<MirrorStatus> {
    session.findings.resolve_all();
    if let Some((verdict, pattern)) = finding {
        session.findings.expect(verdict, format!("{GROUP} ... {pattern}"));
    }
    let status = session.verify().await?;
    session.check_offsets(GROUP, TOPIC, &[offset, NO_OFFSET]).await?;
    let is_unsettled = status.details.unsettled_groups.iter().any(|group| group == GROUP);
    check_equal("the group is unsettled", is_unsettled, matches!(finding, Some((Differs, _))))?;
    Ok(status)
}

async fn commit(session: &mut OperatorSession, side: ClusterSide, offset: i64) -> Checked {
    session.commit(side, GROUP, (TOPIC, 0), offset).await
}

pub(super) fn attach_command(session: &OperatorSession, group: &str) -> MirrorControlRequest {
    MirrorControlRequest::Attach {
        mirror: session.name.to_owned(),
        groups: vec![group.to_owned()],
        execute: true,
    }
}

async fn ignore_unselected_group(session: &mut OperatorSession) -> Checked {
    const UNSELECTED: &str = "unselected";
    session.commit(Source, UNSELECTED, (TOPIC, 0), 3).await?;
    session.compare().await?;
    session.check_offsets(UNSELECTED, TOPIC, &[NO_OFFSET, NO_OFFSET]).await?;
    session.delete_group(Source, UNSELECTED).await
}

async fn follow_source(session: &mut OperatorSession) -> Checked {
    commit(session, Source, END + 1).await?;
    session.commit(Source, GROUP, (TOPIC, 1), 6).await?;
    check_equal("the copied groups", session.verify().await?.copied_groups, [GROUP])?;
    session.check_offsets(GROUP, TOPIC, &[END, 6]).await?;
    commit(session, Source, 5).await?;
    session.delete_offset(Source, GROUP, (TOPIC, 1)).await?;
    verify(session, 5, None).await?;

    session.pause().await?;
    commit(session, Source, 7).await?;
    verify(session, 5, Some((Differs, "is 7 at the source, and 5 here. The partition is paused"))).await?;
    session.resume().await?;
    session.await_copy(TOPIC).await?;
    verify(session, 7, None).await.map(drop)
}

async fn return_after_trial(session: &mut OperatorSession) -> Checked {
    commit(session, Target, 12).await?;
    let status = verify(session, 12, Some((Note, READ_FURTHER))).await?;
    check_equal("the moved groups", status.moved_groups, [GROUP])?;
    check_equal("the number of copied groups", status.copied_groups.len(), 0)?;

    let returned = Some((Differs, "has worked here, and then at the source again"));
    commit(session, Source, 8).await?;
    verify(session, 12, returned).await?;
    session.act(NodeAction::CrashController).await;
    session.await_copy(TOPIC).await?;
    verify(session, 12, returned).await?;
    // Another trial does not end the conflict, but a reset does.
    commit(session, Target, 13).await?;
    verify(session, 13, returned).await?;
    commit(session, Target, 10).await?;
    verify(session, 10, Some((Note, READ_FURTHER))).await?;

    commit(session, Source, 15).await?;
    verify(session, 10, Some((Differs, "It has worked here, so its offsets do not follow"))).await?;
    commit(session, Target, 11).await?;
    verify(session, 11, Some((Pending, "It works here, so its offsets do not follow"))).await.map(drop)
}

async fn attach(session: &mut OperatorSession) -> Checked {
    session
        .expect_refusal(attach_command(session, "grp-absent"), "The source has no offsets of the group")
        .await?;
    session.expect_refusal(attach_command(session, "other"), "The mirror leaves the group other out").await?;
    session.pause().await?;
    session.expect_refusal(attach_command(session, GROUP), "Not all partitions").await?;
    session.resume().await?;
    session.await_copy(TOPIC).await?;

    // The source has no offset in the second partition, so `attach` removes the one in the target.
    session.commit(Target, GROUP, (TOPIC, 1), 4).await?;
    let change = |partition, from, to| AttachedOffset {
        group: GROUP.into(),
        topic: TOPIC.into(),
        partition,
        from,
        to,
    };
    let changes = MirrorControlReply::Attached(vec![change(0, Some(11), Some(15)), change(1, Some(4), None)]);
    let dry_run = MirrorControlRequest::Attach {
        mirror: session.name.to_owned(),
        groups: vec![GROUP.into()],
        execute: false,
    };
    check_equal("the dry run", &session.command(dry_run).await?, &changes)?;
    session.check_offsets(GROUP, TOPIC, &[11, 4]).await?;
    check_equal("the reply", &session.command(attach_command(session, GROUP)).await?, &changes)?;
    session.check_offsets(GROUP, TOPIC, &[15, NO_OFFSET]).await?;
    commit(session, Source, 2).await?;
    verify(session, 2, None).await.map(drop)
}

async fn run_members_in_both_clusters(session: &mut OperatorSession) -> Checked {
    session.heartbeat(Source, GROUP, TOPIC, JOIN).await?;
    check_equal("the active groups", verify(session, 2, None).await?.details.active_groups, [GROUP])?;
    commit(session, Target, 9).await?;
    verify(session, 9, Some((Differs, "has worked here, and has members only at the source"))).await?;
    session.heartbeat(Target, GROUP, TOPIC, JOIN).await?;
    verify(session, 9, Some((Note, "has worked on it here, and has members at the source"))).await?;
    session.expect_refusal(attach_command(session, GROUP), "has members here").await?;

    let both_sides = Some((Differs, "has worked in both clusters"));
    session.heartbeat(Source, GROUP, TOPIC, LEAVE).await?;
    commit(session, Source, 3).await?;
    verify(session, 9, both_sides).await?;
    session.heartbeat(Target, GROUP, TOPIC, LEAVE).await?;
    verify(session, 9, both_sides).await?;
    commit(session, Target, 10).await?;
    verify(session, 10, Some((Note, READ_FURTHER))).await?;

    // `attach` ends a conflict at once, even if the group starts in the target before the next comparison.
    commit(session, Source, 4).await?;
    verify(session, 10, Some((Differs, "then at the source again"))).await?;
    session.command(attach_command(session, GROUP)).await?;
    commit(session, Target, 5).await?;
    verify(session, 5, Some((Note, READ_FURTHER))).await?;
    session.command(attach_command(session, GROUP)).await?;
    verify(session, 4, None).await.map(drop)
}

/// A copied offset disappears with the source's group, unless a member has relied on it in the target.
async fn keep_offsets_of_idle_members(session: &mut OperatorSession) -> Checked {
    let groups =
        [("grp-classic", 6), ("grp-consumer", 6), ("grp-elsewhere", NO_OFFSET), ("grp-unused", NO_OFFSET)];
    for (group, _) in groups {
        session.commit(Source, group, (TOPIC, 0), 6).await?;
    }
    session.verify().await?;
    let leave = session.join_classic_group("grp-classic", TOPIC).await?;
    session.heartbeat(Target, "grp-consumer", TOPIC, JOIN).await?;
    session.heartbeat(Target, "grp-elsewhere", "another-topic", JOIN).await?;
    check_equal("the moved groups", session.verify().await?.moved_groups, ["grp-classic", "grp-consumer"])?;
    session.execute(Target, RequestTarget::Coordinator(&leave.group_id), &leave, |it| it.error_code).await?;
    session.heartbeat(Target, "grp-consumer", TOPIC, LEAVE).await?;
    for (group, _) in groups {
        session.delete_group(Source, group).await?;
    }
    session.verify().await?;
    for (group, offset) in groups {
        session.check_offsets(group, TOPIC, &[offset, NO_OFFSET]).await?;
    }
    session.heartbeat(Target, "grp-elsewhere", "another-topic", LEAVE).await
}

/// A member whose subscription the coordinator cannot decode may read any topic, so its offsets do not follow.
async fn spare_unknown_subscription(session: &mut OperatorSession) -> Checked {
    const OPAQUE: &str = "grp-opaque";
    session.commit(Source, OPAQUE, (TOPIC, 0), 6).await?;
    session.verify().await?;
    let leave = session.join_with_protocol(OPAQUE, "connect", "opaque".into()).await?;
    session.commit(Source, OPAQUE, (TOPIC, 0), 8).await?;
    session.compare().await?;
    session.check_offsets(OPAQUE, TOPIC, &[6, NO_OFFSET]).await?;
    session.execute(Target, RequestTarget::Coordinator(OPAQUE), &leave, |it| it.error_code).await?;
    session.delete_group(Source, OPAQUE).await?;
    session.delete_group(Target, OPAQUE).await
}

/// Groups move in quick succession, so that some commit in the target after a round has read their status there.
/// Only the coordinator can then keep the source's offset from replacing their own.
async fn move_during_a_round(session: &mut OperatorSession) -> Checked {
    let groups = Vec::from_iter((0..40).map(|number| format!("grp-moving-{number}")));
    for group in &groups {
        session.commit(Source, group, (TOPIC, 0), 3).await?;
    }
    let mut colleague = session.fork();
    let moves = async {
        for group in &groups {
            session.commit(Target, group, (TOPIC, 0), 5).await?;
        }
        Checked::<()>::Ok(())
    };
    tokio::try_join!(Box::pin(moves), Box::pin(colleague.compare()))?;
    for group in &groups {
        session.check_offsets(group, TOPIC, &[5, NO_OFFSET]).await?;
        session.delete_group(Source, group).await?;
        session.delete_group(Target, group).await?;
    }
    Ok(())
}

/// A promotion waits for a transaction that holds a group's next offset, and then copies that offset.
async fn promote_during_transaction(session: &mut OperatorSession) -> Checked {
    let end_transaction = session.commit_in_transaction(GROUP, (TOPIC, 0), 17).await?;
    let deadline = RetryDeadline::start();
    loop {
        let reply = session.command(session.promote_command(&[])).await?;
        check_equal("the promotion waits", matches!(reply, MirrorControlReply::Waiting(_)), true)?;
        let reply = format!("{reply:?}");
        if reply.contains("a transaction is open at the source with offsets of the group grp-trial") {
            break;
        }
        deadline.back_off(reply).await?;
    }
    session.check_offsets(GROUP, TOPIC, &[4, NO_OFFSET]).await?;
    let coordinator = RequestTarget::Transaction(&end_transaction.transactional_id);
    session.execute(Source, coordinator, &end_transaction, |it| it.error_code).await?;
    session.promote(&[TOPIC]).await?;
    session.check_offsets(GROUP, TOPIC, &[17, NO_OFFSET]).await
}

async fn follow_after_promotion(session: &mut OperatorSession) -> Checked {
    // One commit may be the last of a member that left. A second one shows that the group still runs.
    commit(session, Source, 18).await?;
    check_equal(
        "the number of active groups",
        verify(session, 18, None).await?.details.active_groups.len(),
        0,
    )?;
    commit(session, Source, END + 5).await?;
    check_equal("the active groups", verify(session, END, None).await?.details.active_groups, [GROUP])?;

    // Dismantling the source removes no offset, and a new topic there overwrites none.
    session.delete_group(Source, GROUP).await?;
    verify(session, END, None).await?;
    session.delete_topic(Source, TOPIC).await?;
    session.create_topic(Source, TOPIC, 2, &[]).await?;
    commit(session, Source, 0).await?;
    session.findings.expect(Note, "grp-a: the source has another topic of this name now");
    session.verify().await?;
    session.check_offsets(GROUP, TOPIC, &[END, NO_OFFSET]).await?;

    session.options.excluded_groups = GROUP.to_owned();
    session.command_with_note(session.define_command(), "no longer follow the source: grp-trial").await?;
    session.findings.resolve_all();
    session.findings.expect(Excluded, "leaves these groups out");
    check_equal("the number of copied groups", session.verify().await?.copied_groups.len(), 0)
}

/// Checks that a copied offset outlives `offsets.retention.minutes` while the mirror is paused. An offset that was
/// committed in the target at the same time must expire.
pub(super) async fn run_idle(session: &mut OperatorSession) -> Checked {
    const IDLE_TOPIC: &str = "idle-a";
    const FOUR_DAYS: Duration = Duration::from_secs(4 * 24 * 3600);

    session.crash_permille = 0;
    session.create_topic(Source, IDLE_TOPIC, 1, &[]).await?;
    session.write((IDLE_TOPIC, 0), 5).await?;
    session.commit(Source, "idle-copied", (IDLE_TOPIC, 0), 3).await?;
    session.select_mirror("idle");
    session.define().await?;
    session.await_copy(IDLE_TOPIC).await?;
    session.commit(Target, "idle-own", (IDLE_TOPIC, 0), 4).await?;
    session.verify().await?;
    session.pause().await?;
    for _ in 0..2 {
        session.record_step("four days pass");
        session.migration.world(Target).fast_forward.advance(FOUR_DAYS);
        sleep(Duration::from_millis(500)).await;
        session.verify().await?;
    }
    session.check_offsets("idle-own", IDLE_TOPIC, &[4]).await?;
    session.check_offsets("idle-copied", IDLE_TOPIC, &[3]).await
}
