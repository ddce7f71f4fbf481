//! Checks which topics a mirror copies, promotes and deletes, and that it never takes over a topic that exists in
//! the target (O85).

use super::super::history::ClusterSide::{Source, Target};
use super::session::OperatorSession;
use super::{Checked, check_equal};
use highwater_mirror::finding::FindingVerdict::{Differs, Excluded, Note};
use highwater_mirror::message::MirrorControlRequest;

const COPIED: &str = "pick-a";
const EXCLUDED: &str = "pick-b";
/// A topic that exists in both clusters.
const CONFLICTING: &str = "pick-local";
/// A topic whose name collides with the target's `pick_dot`, because metrics do not distinguish the two.
const COLLIDING: &str = "pick.dot";
const NAMED_VENDOR_TOPIC: &str = "_confluent-named";
const UNNAMED_VENDOR_TOPICS: [&str; 3] = ["_confluent-pick", "mm2-pick.internal", "pick.heartbeats"];
const REGISTRY_TOPIC: &str = "_schemas";

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    let topics = [COPIED, EXCLUDED, CONFLICTING, COLLIDING, NAMED_VENDOR_TOPIC, REGISTRY_TOPIC];
    for name in topics.into_iter().chain(UNNAMED_VENDOR_TOPICS) {
        session.create_topic(Source, name, 1, &[]).await?;
    }
    session.create_topic(Target, CONFLICTING, 1, &[]).await?;
    session.create_topic(Target, "pick_dot", 1, &[]).await?;
    session.write((COPIED, 0), 3).await?;
    copy_named_vendor_topic(session).await?;
    widen_and_promote(session).await?;
    compete_for_promoted_topic(session).await
}

/// Expects only the note about the source's [`REGISTRY_TOPIC`], which every mirror without `--schemas` reports.
fn reset_findings(session: &mut OperatorSession) {
    session.findings.resolve_all();
    session.findings.expect(Note, "The source has a schema registry.");
}

/// A vendor's topic is copied only if the pattern names it. It is then copied until somebody deletes it.
async fn copy_named_vendor_topic(session: &mut OperatorSession) -> Checked {
    session.select_mirror("pick");
    reset_findings(session);
    session.mirror.topics = format!("{NAMED_VENDOR_TOPIC}|absent");
    session.define().await?;
    session.findings.expect(Note, "The source has no topic absent.");
    session.verify().await?;
    reset_findings(session);
    session.mirror.topics = "none-.*".to_owned();
    session.command_with_note(session.define_command(), "go on being copied ... _confluent-named.").await?;
    session.write((NAMED_VENDOR_TOPIC, 0), 2).await?;
    session.await_copy(NAMED_VENDOR_TOPIC).await?;
    check_equal("the mirror's topics", session.mirror_topics().await, [NAMED_VENDOR_TOPIC])?;
    session.expect_refusal(session.promote_command(&[]), "topics of the source's vendor").await
}

async fn widen_and_promote(session: &mut OperatorSession) -> Checked {
    session.mirror.topics = format!(".*pick.*|{REGISTRY_TOPIC}|__consumer_offsets");
    session.options.excluded_topics = EXCLUDED.to_owned();
    session.define().await?;
    session.findings.expect(Note, "_confluent-pick: left behind as a part of Confluent.");
    session
        .findings
        .expect(Note, "mm2-pick.internal, pick.heartbeats: left behind as a part of MirrorMaker.");
    session.findings.expect(Note, "_schemas: the registry of this cluster does not read this topic.");
    session.findings.expect(Excluded, "left out by --topics or --exclude-topics. ... \"pick-b\"");
    session
        .findings
        .expect(Differs, "pick-local: not copied, because ... Delete it here if nobody needs its records");
    session.findings.expect(Differs, "pick.dot: it cannot be created here");
    session.verify().await?;
    check_equal(
        "the mirror's topics",
        session.mirror_topics().await,
        [NAMED_VENDOR_TOPIC, REGISTRY_TOPIC, COPIED],
    )?;

    // The topics that cannot be copied block the promotion of all topics, but not that of a named one.
    session.expect_refusal(session.promote_command(&[]), "Nothing is promoted. ... pick-local").await?;
    session.promote(&[COPIED]).await?;
    session.options.excluded_topics = format!("{EXCLUDED}|{CONFLICTING}|{COLLIDING}");
    session.define().await?;
    session.complete_promotion(session.promote_command(&[]), &[REGISTRY_TOPIC, COPIED]).await?;
    session
        .command_with_note(MirrorControlRequest::Pause(session.scope(&[COPIED])), "pick-a is promoted")
        .await?;
    let delete = MirrorControlRequest::Delete { name: session.name.to_owned(), delete_topics: false };
    session.expect_refusal(delete, "still copies _confluent-named.").await
}

async fn compete_for_promoted_topic(session: &mut OperatorSession) -> Checked {
    let delete_first_mirror = session.delete_command();
    define_competitor(session, "pick2").await?;
    session.findings.expect(Excluded, "pick-a: the mirror pick has it.");
    session.verify().await?;

    session
        .command_with_note(delete_first_mirror.clone(), "These topics are deleted: _confluent-named.")
        .await?;
    session.command_with_note(delete_first_mirror, "There is no mirror named 'pick'").await?;
    check_equal("the copy remains", session.image(Target).await.topic(NAMED_VENDOR_TOPIC).is_some(), false)?;
    reset_findings(session);
    session.findings.expect(Excluded, "pick-a: an earlier mirror has moved it here.");
    session.verify().await?;

    // The source's history outlives its last mirror, and ends with `mirror forget`.
    let delete_second_mirror = session.delete_command();
    define_competitor(session, "pick3").await?;
    session.findings.expect(Excluded, "pick-a: an earlier mirror has moved it here.");
    session.verify().await?;
    session.command(delete_second_mirror).await?;
    session.verify().await?;
    session.command(session.delete_command()).await?;
    define_competitor(session, "pick4").await?;
    session.findings.expect(Excluded, "pick-a: an earlier mirror has moved it here.");
    session.verify().await?;
    session.command(session.delete_command()).await?;
    session.forget_source().await?;
    define_competitor(session, "pick5").await?;
    session.findings.expect(Differs, "pick-a: not copied, because ... It was promoted");
    session.verify().await?;
    check_equal("the number of the mirror's topics", session.mirror_topics().await.len(), 0)?;
    session.check_records(COPIED).await
}

async fn define_competitor(session: &mut OperatorSession, name: &'static str) -> Checked {
    session.select_mirror(name);
    session.mirror.topics = COPIED.to_owned();
    reset_findings(session);
    session.define().await
}
