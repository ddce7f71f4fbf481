//! Checks the ACLs that successive mirrors of one source copy (O83). A grant that the source has revoked must
//! disappear from the target, or need a decision for the copies that it exposes.

use super::super::history::ClusterSide::{Source, Target};
use super::super::policies::{allow, deny};
use super::Checked;
use super::acls::{add_copied, try_withheld};
use super::rollback::expect_restored;
use super::session::OperatorSession;
use highwater_core::security::Operation::{Describe, Read, Write};
use highwater_core::security::{Acl, Resource};
use highwater_mirror::finding::FindingVerdict::{Excluded, Note};
use highwater_mirror::message::MirrorControlRequest;

const DECISION: &str = "needs --accept acls";
const FIRST: Resource<'_> = Resource::topic("step-a");
const SECOND: Resource<'_> = Resource::topic("step-b");
const BOTH_TOPICS: Resource<'_> = Resource::topic("step-*");

/// Returns grants that the clients of both stages may need, and that the mirror does not narrow.
fn shared_grants() -> [Acl; 2] {
    [allow(Write, BOTH_TOPICS, "carol"), allow(Describe, Resource::CLUSTER, "dave")]
}

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    session.create_topic(Source, FIRST.1, 1, &[]).await?;
    session.create_topic(Source, SECOND.1, 1, &[]).await?;
    session.select_mirror("step");
    session.mirror.should_copy_rules = true;
    session.findings.tolerate("no ACL here lets anybody write");
    inherit_history(session).await?;
    refuse_to_forget(session).await?;
    stop_copying_acls(session).await?;
    revoke_trial_consumer(session).await?;
    narrow_shared_grant(session).await?;
    revoke_shared_grants(session).await?;
    release_shared_grants(session).await?;
    forget_deleted_promotion(session).await
}

/// Defines the mirror with the `--exclude-acls` pattern `exclusion`, and verifies it.
async fn define_excluding(session: &mut OperatorSession, exclusion: &str) -> Checked {
    exclusion.clone_into(&mut session.options.excluded_acls);
    session.define().await?;
    session.verify().await.map(drop)
}

async fn delete_mirror(session: &mut OperatorSession) -> Checked {
    session.findings.resolve_all();
    session.command_with_note(session.delete_command(), "saves the history of the source").await
}

async fn inherit_history(session: &mut OperatorSession) -> Checked {
    let grants = ["ada", "bob", "gina", "hal"].map(|user| allow(Read, FIRST, user));
    let [revoked, deleted, excluded_first, excluded_later] = grants.clone();
    let denial = deny(Read, FIRST, "eve");
    let policy = [&grants[..], &shared_grants(), std::slice::from_ref(&denial)].concat();
    session.add_acls(Source, &policy).await?;
    session.acls.extend(policy.into_iter().filter(|acl| *acl != excluded_first));
    session.findings.expect(Excluded, "--exclude-acls leaves out 1 ");
    define_excluding(session, "gina").await?;

    // The next mirror recreates a deleted denial, but no deleted or excluded grant.
    delete_mirror(session).await?;
    session.remove_acls(Target, &[deleted.clone(), denial.clone()]).await?;
    session.acls.insert(denial);
    session.acls.remove(&excluded_later);
    session.acls.remove(&revoked);
    session.remove_acls(Source, &[revoked]).await?;
    session.findings.expect(Excluded, "--exclude-acls leaves out 1 ");
    session.findings.expect(Note, format!("This ACL was deleted here: {deleted}. ... {DECISION}"));
    session
        .findings
        .expect(Note, format!("another mirror of this source has excluded them: {excluded_first}."));
    define_excluding(session, "hal").await?;

    delete_mirror(session).await?;
    session.forget_source().await?;
    session.acls.extend([deleted, excluded_first, excluded_later]);
    define_excluding(session, "").await
}

async fn refuse_to_forget(session: &mut OperatorSession) -> Checked {
    for (cluster_id, reason) in [
        (session.source_cluster_id().await, "The mirror step copies that source"),
        (session.name.to_owned(), "That is a mirror's name"),
        ("absent".to_owned(), "That source has no history"),
    ] {
        session.expect_refusal(MirrorControlRequest::Forget { cluster_id, execute: true }, reason).await?;
    }
    Ok(())
}

/// A mirror with `--no-acls` cannot detect revocations, so each copied grant needs a decision, as do an earlier mirror's denials.
async fn stop_copying_acls(session: &mut OperatorSession) -> Checked {
    const REASON: &str = "only a mirror with --acls sees whether the source has removed it";
    session.mirror.should_copy_rules = false;
    for acl in &session.acls {
        session.findings.expect(Note, format!("{REASON}: {acl}. ... {DECISION}"));
    }
    define_excluding(session, "").await?;
    session.mirror.should_copy_rules = true;
    session.findings.resolve_all();
    define_excluding(session, "").await
}

/// The grants of a group with saved offsets stay until the operator decides, here by deleting the group.
async fn revoke_trial_consumer(session: &mut OperatorSession) -> Checked {
    const GROUP: &str = "step-readers";
    let grants = [allow(Read, FIRST, "ivy"), allow(Read, Resource::group("step-*"), "ivy")];
    for grant in grants.clone() {
        add_copied(session, grant).await?;
    }
    session.commit(Target, GROUP, (FIRST.1, 0), 0).await?;
    delete_mirror(session).await?;
    expect_restored(session, GROUP, 0);
    define_excluding(session, "").await?;
    session.remove_acls(Source, &grants).await?;
    for grant in &grants {
        session.findings.expect(Note, format!("perhaps as a trial: {grant}. ... {DECISION}"));
    }
    session.verify().await?;
    session.findings.tolerate("now blocks the client here");
    session.delete_group(Target, GROUP).await?;
    session.acls.retain(|acl| !grants.contains(acl));
    session.findings.resolve_all();
    session.verify().await.map(drop)
}

/// Promotes the first topic. A revoked grant to read both topics then stays only for that one.
async fn narrow_shared_grant(session: &mut OperatorSession) -> Checked {
    let [wide, narrow] = [BOTH_TOPICS, FIRST].map(|topics| allow(Read, topics, "kim"));
    add_copied(session, wide.clone()).await?;
    session.promote(&[FIRST.1]).await?;
    session.acls.remove(&wide);
    session.acls.insert(narrow.clone());
    session.remove_acls(Source, &[wide]).await?;
    session.findings.expect(Note, format!("stays for the applications here: {narrow}. ... {DECISION}"));
    session.verify().await?;
    session.findings.resolve_all();
    session.remove_acls(Target, &[narrow]).await?;
    session.verify().await.map(drop)
}

async fn revoke_shared_grants(session: &mut OperatorSession) -> Checked {
    const REASON: &str = "It also affects topics that are still copied";
    let narrowed = deny(Read, SECOND, "frank");
    session.acls.insert(narrowed.clone());
    try_withheld(session, deny(Read, BOTH_TOPICS, "frank"), Note, "is copied only for step-b").await?;
    session.acls.remove(&narrowed);

    session.remove_acls(Source, &shared_grants()).await?;
    for grant in shared_grants() {
        session.findings.expect(Note, format!("{grant}. ... {REASON} ... {DECISION} ... [\"step-b\"]"));
    }
    session.verify().await?;
    // An exclusion is no decision to keep a revoked grant.
    define_excluding(session, "carol|dave").await
}

/// After `mirror forget`, no mirror removes the grants of a promoted topic, but revoked ones still need a decision.
async fn release_shared_grants(session: &mut OperatorSession) -> Checked {
    const REASON: &str = "Both clusters had this ACL, and the source has removed it";
    delete_mirror(session).await?;
    session.forget_source().await?;
    session.mirror.topics = SECOND.1.to_owned();
    for grant in shared_grants() {
        session.findings.expect(Note, format!("{REASON}: {grant}. ... {DECISION}"));
    }
    define_excluding(session, "").await?;

    let [topic_grant, cluster_grant] = shared_grants();
    session.remove_acls(Target, &[topic_grant]).await?;
    session.findings.resolve_all();
    session.findings.expect(Note, format!("{REASON}: {cluster_grant}. ... {DECISION}"));
    define_excluding(session, "dave").await?;
    session.findings.resolve_all();
    session.remove_acls(Target, &[cluster_grant]).await
}

/// `mirror forget` does not release the grants of a promoted topic that was deleted, so they can still be revoked.
async fn forget_deleted_promotion(session: &mut OperatorSession) -> Checked {
    let grant = allow(Read, SECOND, "ada");
    add_copied(session, grant.clone()).await?;
    session.promote(&[SECOND.1]).await?;
    delete_mirror(session).await?;
    session.delete_topic(Target, SECOND.1).await?;
    session.forget_source().await?;
    session.acls.remove(&grant);
    session.remove_acls(Source, &[grant]).await?;
    define_excluding(session, "").await
}
