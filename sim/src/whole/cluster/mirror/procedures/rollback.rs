//! Checks that the offsets which groups committed in a deleted copy return in the next copy, unless the operator
//! discards them (O82).

use super::super::history::ClusterSide::{Source, Target};
use super::group_requests::{JOIN, LEAVE};
use super::groups::attach_command;
use super::session::OperatorSession;
use super::trial::{END, Trial, maybe_crash_controller};
use super::{Checked, check_equal, share_groups};
use highwater_mirror::decision::Decision;
use highwater_mirror::finding::FindingVerdict::{Differs, Note};
use highwater_mirror::message::MirrorControlRequest;

const TOPIC: &str = "back-a";

/// Keeps its restored offsets until the promotion.
const IDLE: &str = "back-idle";
/// Commits again in the new copy, which leaves the decision open until the promotion.
const ADVANCING: &str = "back-advancing";
/// Gets a member at the source after the restore.
const REJOINING: &str = "back-rejoining";
/// The operator deletes this group's restored offsets.
const REVERTED: &str = "back-reverted";
/// The operator discards the saved offsets of these two groups, with `mirror forget` and with DeleteGroups.
const FORGOTTEN: &str = "back-forgotten";
const DELETED: &str = "back-deleted";
/// Exists only in the target.
const LOCAL: &str = "back-local";

const RESTORED: [&str; 5] = [IDLE, ADVANCING, REJOINING, REVERTED, LOCAL];

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    session.select_mirror("back");
    let trial =
        Trial::start(session, TOPIC, &[IDLE, ADVANCING, REJOINING, REVERTED, FORGOTTEN, DELETED]).await?;
    trial.move_groups(session, &RESTORED).await?;
    trial.move_groups(session, &[FORGOTTEN, DELETED]).await?;
    roll_back(session).await?;
    restore(session, &trial).await?;
    replace_restored_offsets(session, &trial).await?;
    roll_back_promotion(session, &trial).await?;
    session.findings.resolve_all();
    Box::pin(share_groups::roll_back(session)).await
}

fn forget_command(cluster_id: &str, group: &str) -> MirrorControlRequest {
    MirrorControlRequest::ForgetGroup {
        cluster_id: cluster_id.to_owned(),
        group: group.to_owned(),
        execute: true,
    }
}

pub(super) fn expect_restored(session: &mut OperatorSession, group: &str, offset: i64) {
    let pattern =
        format!("{group} got its offsets from the deleted copy back. They were {offset} in partition 0");
    session.findings.expect(Note, pattern);
}

async fn roll_back(session: &mut OperatorSession) -> Checked {
    let cluster_id = session.source_cluster_id().await;
    // Without this comparison, only the deletion records where the groups stopped at the source.
    if session.client(Target).rng.happens(500) {
        session.compare().await?;
    }
    session.expect_refusal(forget_command(session.name, IDLE), "a mirror's name").await?;
    session.expect_refusal(forget_command("absent", IDLE), "no known source").await?;
    session.expect_refusal(forget_command(&cluster_id, IDLE), "No offsets are saved").await?;
    let saved = format!("are saved for the next copy: {ADVANCING}, {DELETED}, {FORGOTTEN}");
    session.await_idle_mirror().await;
    session.preview(MirrorControlRequest::PreviewDeletion(session.name.to_owned()), &saved).await?;
    session.command_with_note(session.delete_command(), &saved).await?;

    let loss = format!("loses its saved offsets: {TOPIC}.");
    session.command_with_note(forget_command(&cluster_id, FORGOTTEN), &loss).await?;
    session.delete_group(Target, DELETED).await?;
    let dry_run = MirrorControlRequest::ForgetGroup {
        cluster_id: cluster_id.clone(),
        group: IDLE.to_owned(),
        execute: false,
    };
    session.preview(dry_run, &loss).await?;
    let losses = format!("Groups that lose their saved offsets: {ADVANCING}, {IDLE}");
    session.preview(MirrorControlRequest::Forget { cluster_id, execute: false }, &losses).await
}

async fn restore(session: &mut OperatorSession, trial: &Trial) -> Checked {
    maybe_crash_controller(session).await;
    session.preview_definition(&format!("{IDLE} gets its offsets from the deleted copy back")).await?;
    for group in RESTORED {
        expect_restored(session, group, trial.target_offset);
    }
    trial.copy(session).await?;
    maybe_crash_controller(session).await;
    session.await_copy(TOPIC).await?;
    let findings = session.verify().await?.findings();
    let decisions = findings.iter().filter(|it| it.decision() == Some(Decision::Offsets));
    check_equal("the number of decisions about offsets", decisions.count(), RESTORED.len())?;
    let forget = forget_command(&session.source_cluster_id().await, IDLE);
    session.expect_refusal(forget, "are already restored").await?;
    trial.check(session, &RESTORED, trial.target_offset).await?;
    trial.check(session, &[FORGOTTEN, DELETED], trial.source_offset).await
}

async fn replace_restored_offsets(session: &mut OperatorSession, trial: &Trial) -> Checked {
    trial.commit(session, Target, &[ADVANCING], trial.target_offset + 1).await?;
    for partition in 0..2 {
        session.delete_offset(Target, REVERTED, (TOPIC, partition)).await?;
    }
    session.findings.resolve(REVERTED);

    // A member at the source reveals the group's return, even if it leaves without a commit.
    let conflict = format!("{REJOINING} ... then at the source again, so it may skip records");
    session.heartbeat(Source, REJOINING, TOPIC, JOIN).await?;
    session.findings.expect(Differs, &conflict);
    session.verify().await?;
    session.heartbeat(Source, REJOINING, TOPIC, LEAVE).await?;
    session.expect_refusal(session.promote_command(&[]), &conflict).await?;
    session.command(attach_command(session, REJOINING)).await?;
    session.findings.resolve(REJOINING);
    session.verify().await?;
    trial.check(session, &[REJOINING, REVERTED], trial.source_offset).await
}

/// The clusters may have different records beyond the point of promotion, so no saved offset exceeds that point.
async fn roll_back_promotion(session: &mut OperatorSession, trial: &Trial) -> Checked {
    session.promote(&[TOPIC]).await?;
    session.findings.resolve(ADVANCING);
    session.verify().await?;
    trial.check(session, &[IDLE], trial.target_offset).await?;
    trial.commit(session, Target, &[IDLE], END + 3).await?;
    session.command(session.delete_command()).await?;
    session.delete_topic(Target, TOPIC).await?;
    session.write((TOPIC, 0), 5).await?;
    session.write((TOPIC, 1), 5).await?;

    let restored = [(IDLE, END), (ADVANCING, trial.target_offset + 1), (LOCAL, trial.target_offset)];
    session.findings.resolve_all();
    for (group, offset) in restored {
        expect_restored(session, group, offset);
    }
    trial.copy(session).await?;
    for (group, offset) in restored {
        trial.check(session, &[group], offset).await?;
    }
    trial.check(session, &[REJOINING, REVERTED, FORGOTTEN, DELETED], trial.source_offset).await
}
