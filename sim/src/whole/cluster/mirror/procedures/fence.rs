//! Checks `promote --fence` (O83): a refused promotion fences nothing, a fence stops exactly the writes to its
//! topics and stays after an abandoned promotion, and the target never gets it.

use super::super::history::ClusterSide::{self, Source, Target};
use super::super::policies::{PRODUCER, acl_difference, acls_of, allow, fence, may_write, producer_login};
use super::session::OperatorSession;
use super::{Checked, Mismatch, RetryDeadline, check_equal};
use crate::whole::client::SimClient;
use bytes::Bytes;
use highwater_core::metadata::MirrorPhase;
use highwater_core::security::{Acl, Operation, Resource};
use highwater_mirror::finding::FindingVerdict::{Differs, Note};
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};

const FENCED: &str = "fence-a";
const OTHER: &str = "fence-b";

const FENCE_NOTE: &str = "fence-a: an ACL denies all writes at the source";

fn grant() -> Acl {
    allow(Operation::All, Resource::topic("fence-*"), PRODUCER)
}

fn fencing_command(session: &OperatorSession) -> MirrorControlRequest {
    MirrorControlRequest::Promote { scope: session.scope(&[FENCED]), fence_source: true }
}

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    session.create_topic(Source, FENCED, 1, &[]).await?;
    session.create_topic(Source, OTHER, 1, &[]).await?;
    session.write((FENCED, 0), 3).await?;
    session.select_mirror("fence");
    session.mirror.should_copy_rules = true;
    session.define().await?;
    refuse_to_fence(session).await?;
    abandon_promotion(session).await?;

    session.complete_promotion(fencing_command(session), &[FENCED]).await?;
    check_source_acls(session, &[grant(), fence(FENCED)]).await?;
    check_equal("the source accepts a write", can_produce(session, Source, FENCED).await, false)?;
    session.check_records(FENCED).await?;
    session.findings.expect(Note, FENCE_NOTE);
    session.verify().await?;
    check_equal("the target accepts a write", can_produce(session, Target, FENCED).await, true)?;

    // The fence does not stop a super user, so the mirror must report such records.
    session.write((FENCED, 0), 2).await?;
    session.findings.expect(Differs, "fence-a has 2 offsets at the source that came too late");
    let growth = Vec::from_iter(session.verify().await?.topics.iter().map(|topic| topic.source_growth));
    check_equal("the growth of the source's topics", growth, [2, 0])?;

    // Deleting the source's topic destroys those records, so it must not end the report.
    session.delete_topic(Source, FENCED).await?;
    let growth = Vec::from_iter(session.compare().await?.topics.iter().map(|topic| topic.source_growth));
    check_equal("the growth after the deletion of the source's topic", growth, [2, 0])
}

async fn refuse_to_fence(session: &mut OperatorSession) -> Checked {
    session.expect_refusal(fencing_command(session), "fence-a has no ACL there").await?;
    check_source_acls(session, &[]).await?;
    session.add_acls(Source, &[grant()]).await?;
    session.acls.insert(grant());
    session.verify().await?;

    session.add_acls(Target, &[fence(FENCED)]).await?;
    session
        .expect_refusal(fencing_command(session), "Nothing is promoted. ... will shut all producers out")
        .await?;
    check_source_acls(session, &[grant()]).await?;
    session.remove_acls(Target, &[fence(FENCED)]).await
}

/// Interrupts the command once it has fenced the source. Copying resumes, and the producers regain their access
/// when the operator removes the fence.
async fn abandon_promotion(session: &mut OperatorSession) -> Checked {
    let deadline = RetryDeadline::start();
    while !acls_of(&*session.image(Source).await).contains(&fence(FENCED)) {
        let reply = session.command(fencing_command(session)).await?;
        check_equal("the promotion waits", matches!(reply, MirrorControlReply::Waiting(_)), true)?;
        deadline.back_off(format!("the source has no fence: {reply:?}")).await?;
    }
    check_equal("the fenced topic accepts a write", can_produce(session, Source, FENCED).await, false)?;
    check_equal("the other topic accepts a write", can_produce(session, Source, OTHER).await, true)?;

    let deadline = RetryDeadline::start();
    let id = session.image(Target).await.topic(FENCED).map(|topic| topic.id).unwrap_or_default();
    while session
        .image(Target)
        .await
        .mirrors()
        .topic(id)
        .is_none_or(|copy| copy.phase != MirrorPhase::Copying)
    {
        deadline.back_off("the abandoned promotion does not expire".to_owned()).await?;
    }
    session.findings.expect(Note, FENCE_NOTE);
    session.verify().await?;
    check_source_acls(session, &[grant(), fence(FENCED)]).await?;

    session.remove_acls(Source, &[fence(FENCED)]).await?;
    session.findings.resolve(FENCE_NOTE);
    check_equal("the source accepts a write again", can_produce(session, Source, FENCED).await, true)?;
    let log = session.logs.entry((FENCED, 0)).or_default();
    log.records.insert(log.end, Bytes::from_static(b"probe"));
    log.end += 1;
    session.await_copy(FENCED).await.map(drop)
}

async fn can_produce(session: &mut OperatorSession, side: ClusterSide, topic: &str) -> bool {
    session.image(side).await;
    let rng = session.client(side).rng.fork();
    let mut client =
        SimClient::new(session.migration.world(side), rng, PRODUCER).with_login(producer_login());
    Box::pin(may_write(&mut client, topic)).await
}

async fn check_source_acls(session: &OperatorSession, expected: &[Acl]) -> Checked {
    match acl_difference(&acls_of(&*session.image(Source).await), &expected.iter().cloned().collect()) {
        Some(difference) => Err(Mismatch(format!("the source {difference}"))),
        None => Ok(()),
    }
}
