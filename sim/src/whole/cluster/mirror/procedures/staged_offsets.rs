//! Checks the offsets of groups in a topic that a deleted mirror has promoted, while a later mirror of the same
//! source copies another topic (O82).

use super::super::history::ClusterSide::{Source, Target};
use super::Checked;
use super::groups::attach_command;
use super::session::OperatorSession;
use super::trial::{Trial, maybe_crash_controller};
use highwater_mirror::finding::FindingVerdict::{Differs, Note};

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    let groups @ [following, rewound, returned] = ["stage-following", "stage-rewound", "stage-returned"];
    session.select_mirror("stage");
    let first = Trial::start(session, "stage-a", &groups).await?;
    session.promote(&[first.topic]).await?;
    session.command(session.delete_command()).await?;
    first.move_groups(session, &[rewound, returned]).await?;
    maybe_crash_controller(session).await;
    session.mirror.topics = "stage-b".to_owned();
    let second = Trial::start(session, "stage-b", &groups).await?;

    let conflict = format!("{returned} in stage-a ... so it may skip records");
    first.commit(session, Source, &[following, returned], first.source_offset + 1).await?;
    first.commit(session, Target, &[rewound], 0).await?;
    session.findings.expect(Differs, &conflict);
    session.findings.expect(Note, format!("{rewound} in stage-a ... so the offset here stays"));
    session.verify().await?;
    session.expect_refusal(session.promote_command(&[]), &conflict).await?;
    first.check(session, &[returned], first.target_offset).await?;

    session.command(attach_command(session, returned)).await?;
    session.findings.resolve(returned);
    session.verify().await?;
    session.complete_promotion(session.promote_command(&[]), &[second.topic]).await?;
    first.check(session, &[following, returned], first.source_offset + 1).await?;
    first.check(session, &[rewound], 0).await?;
    second.check(session, &groups, second.source_offset).await
}
