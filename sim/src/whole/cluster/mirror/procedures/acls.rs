//! Checks which ACLs a mirror copies, withholds and retains (O83). After each step the target must have exactly
//! the model's ACLs, so it never grants more than the source did.

use super::super::history::ClusterSide::{Source, Target};
use super::super::policies::{allow, deny, fence};
use super::Checked;
use super::session::OperatorSession;
use highwater_core::security::Operation::{
    All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write,
};
use highwater_core::security::{Acl, Resource, ResourceType};
use highwater_mirror::finding::FindingVerdict::{self, Differs, Excluded, Note};

const FIRST: Resource<'_> = Resource::topic("acl-a");
const SECOND: Resource<'_> = Resource::topic("acl-b");
/// A topic that exists only in the target.
const UNRELATED: &str = "acl-local";
/// The prefix of the three topics above.
const ALL_TOPICS: Resource<'_> = Resource::topic("acl-*");
const GROUP: Resource<'_> = Resource::group("acl-readers");
const TRANSACTIONAL_ID: Resource<'_> = Resource(ResourceType::TransactionalId, "acl-txn");

const APPLIED_BLOCK: &str = "now blocks the client here";
const WOULD_SHUT_OUT: &str = "would shut applications out here, so it is not copied";

fn consumer_grants() -> [Acl; 2] {
    [allow(Read, ALL_TOPICS, "carol"), allow(Read, GROUP, "carol")]
}

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    copy_existing_policy(session).await?;
    withhold_denials(session).await?;
    respect_changes_in_target(session).await?;
    retain_producer_grants(session).await?;
    pause_and_exclude(session).await?;
    protect_moved_consumer(session).await?;
    protect_promoted_topic(session).await?;
    continue_with_second_mirror(session).await
}

/// Adds an ACL at the source that the mirror must copy.
pub(super) async fn add_copied(session: &mut OperatorSession, acl: Acl) -> Checked {
    session.add_acls(Source, std::slice::from_ref(&acl)).await?;
    session.acls.insert(acl);
    session.verify().await.map(drop)
}

/// Removes an ACL at the source that the mirror must remove too.
async fn remove_copied(session: &mut OperatorSession, acl: Acl) -> Checked {
    session.acls.remove(&acl);
    session.remove_acls(Source, &[acl]).await?;
    session.verify().await.map(drop)
}

/// Adds an ACL at the source that the mirror must report instead of copying it, and removes it again.
pub(super) async fn try_withheld(
    session: &mut OperatorSession,
    acl: Acl,
    verdict: FindingVerdict,
    pattern: &str,
) -> Checked {
    session.add_acls(Source, std::slice::from_ref(&acl)).await?;
    session.findings.expect(verdict, pattern);
    session.verify().await?;
    session.findings.resolve(pattern);
    session.remove_acls(Source, &[acl]).await
}

/// The first copy takes all ACLs, even one that denies writes to a topic which is already being copied.
async fn copy_existing_policy(session: &mut OperatorSession) -> Checked {
    session.create_topic(Source, FIRST.1, 1, &[]).await?;
    session.create_topic(Source, SECOND.1, 1, &[]).await?;
    let denial = deny(Write, FIRST, "eve");
    let grants =
        [allow(Write, FIRST, "ada"), allow(Write, TRANSACTIONAL_ID, "ada"), allow(All, SECOND, "bob")];
    let policy = [&grants[..], &consumer_grants(), std::slice::from_ref(&denial)].concat();
    session.add_acls(Source, &policy).await?;
    session.select_mirror("acl");
    session.define().await?;
    session.verify().await?;

    session.mirror.should_copy_rules = true;
    session.define().await?;
    session.acls.extend(policy);
    session.findings.expect(Note, format!("copied ACL denies writes here, too: {denial}. ... [\"acl-a\"]"));
    session.verify().await?;

    // A grant that was copied earlier covers the target's own topic, but a new one must not open it.
    session.create_topic(Target, UNRELATED, 1, &[]).await?;
    session.findings.expect(Note, format!("also apply to topics that are not mirrored: {UNRELATED}."));
    let pattern = format!("would also open {UNRELATED}, which did not come from this source");
    try_withheld(session, allow(Read, ALL_TOPICS, "mallory"), Note, &pattern).await
}

/// A later denial of writes may be meant to move a producer, so it must not block that producer in the target.
async fn withhold_denials(session: &mut OperatorSession) -> Checked {
    for denial in [
        deny(Write, FIRST, "ada"),
        deny(Write, TRANSACTIONAL_ID, "ada"),
        deny(All, TRANSACTIONAL_ID, "ada"),
        deny(IdempotentWrite, Resource::CLUSTER, "ada"),
        deny(Write, Resource::topic("*"), "*"),
        deny(Write, Resource::topic("acl-future*"), "*"),
        deny(Read, Resource::topic(UNRELATED), "ada"),
    ] {
        let pattern = format!("{WOULD_SHUT_OUT}: {denial}.");
        try_withheld(session, denial, Note, &pattern).await?;
    }
    try_withheld(session, fence(FIRST.1), Note, "acl-a: an ACL denies all writes at the source").await?;
    let pattern = format!("it would also apply to {UNRELATED}: ... [\"acl-a\", \"acl-b\"]");
    try_withheld(session, deny(All, ALL_TOPICS, "frank"), Differs, &pattern).await?;

    let parts =
        [Read, Create, Delete, Alter, DescribeConfigs, AlterConfigs].map(|it| deny(it, SECOND, "bob"));
    session.acls.extend(parts.clone());
    try_withheld(session, deny(All, SECOND, "bob"), Note, "copied for all operations but writing").await?;
    session.acls.retain(|acl| !parts.contains(acl));
    session.verify().await?;

    // This denial arrives before its topic, so it is policy.
    add_copied(session, deny(Write, Resource::topic("acl-future"), "ada")).await?;
    add_copied(session, deny(Read, FIRST, "dave")).await
}

async fn respect_changes_in_target(session: &mut OperatorSession) -> Checked {
    // The operator sets a withheld ACL by hand, and it outlives the source's.
    let manual = [deny(Write, ALL_TOPICS, "frank")];
    session.add_acls(Target, &manual).await?;
    session.add_acls(Source, &manual).await?;
    session.verify().await?;
    session.remove_acls(Source, &manual).await?;
    session.add_acls(Target, &[fence(SECOND.1)]).await?;
    session
        .findings
        .expect(Note, format!("applies to copied topics, and does not follow the source: {}.", manual[0]));
    session.findings.expect(Differs, "will shut all producers out here, and does not follow ... [\"acl-b\"]");
    session.verify().await?;
    session.remove_acls(Target, &[manual[0].clone(), fence(SECOND.1)]).await?;
    session.findings.resolve("does not follow");

    // A copied ACL that the operator deletes stays deleted, until the source creates it again.
    let denial = deny(Read, FIRST, "dave");
    session.remove_acls(Target, std::slice::from_ref(&denial)).await?;
    session.findings.expect(Excluded, format!("This ACL was deleted here: {denial}."));
    session.verify().await?;
    session.findings.resolve("deleted here");
    remove_copied(session, denial.clone()).await?;
    add_copied(session, denial).await
}

/// A revoked permission to write stays in the target, but for no other operation.
async fn retain_producer_grants(session: &mut OperatorSession) -> Checked {
    let narrowed = allow(Write, SECOND, "bob");
    session.acls.insert(narrowed.clone());
    session.findings.expect(Note, format!("so that the producer can move: {narrowed}."));
    remove_copied(session, allow(All, SECOND, "bob")).await?;
    // Another user's grant is no replacement.
    add_copied(session, allow(Write, SECOND, "gina")).await?;
    session.acls.remove(&narrowed);
    session.findings.resolve("producer can move");
    add_copied(session, allow(Write, Resource::topic("acl-b*"), "*")).await?;
    remove_copied(session, allow(Write, SECOND, "gina")).await?;

    let grant = [allow(Write, TRANSACTIONAL_ID, "ada")];
    session.remove_acls(Source, &grant).await?;
    session.findings.expect(Note, format!("so that the producer can move: {}.", grant[0]));
    session.verify().await?;
    session.remove_acls(Target, &grant).await?;
    session.findings.resolve("producer can move");
    session.verify().await?;

    // No producer of a copied topic needs these grants.
    for grant in [allow(Write, Resource::topic("acl-future"), "bob"), allow(All, GROUP, "bob")] {
        add_copied(session, grant.clone()).await?;
        remove_copied(session, grant).await?;
    }
    Ok(())
}

async fn pause_and_exclude(session: &mut OperatorSession) -> Checked {
    let grant = allow(Describe, FIRST, "erin");
    session.pause().await?;
    session.verify().await?;
    session.add_acls(Source, std::slice::from_ref(&grant)).await?;
    session.findings.expect(Differs, "The source has other ACLs, and the copy is paused.");
    session.verify().await?;
    session.resume().await?;
    session.findings.resolve("paused");
    session.acls.insert(grant.clone());
    session.verify().await?;

    // Excluded grants disappear, and excluded denials stay.
    let grants = [grant, allow(Write, FIRST, "ada")];
    session.options.excluded_acls = "User:erin|dave|acl-future|ada".to_owned();
    session.define().await?;
    session.acls.retain(|acl| !grants.contains(acl));
    session.findings.expect(Excluded, "--exclude-acls leaves out 4 of the source's ACLs.");
    for denial in [deny(Read, FIRST, "dave"), deny(Write, Resource::topic("acl-future"), "ada")] {
        session.findings.expect(Note, format!("copied before it was excluded ... {denial}."));
    }
    session.findings.expect(Note, "acl-a: no ACL here lets anybody write ... [\"acl-a\"]");
    session.verify().await?;

    session.options.excluded_acls.clear();
    session.define().await?;
    session.acls.extend(grants);
    session.findings.resolve("exclude");
    session.findings.resolve("anybody");
    session.verify().await.map(drop)
}

/// While a group consumes in the target, the source can neither revoke nor deny what that group needs.
async fn protect_moved_consumer(session: &mut OperatorSession) -> Checked {
    session.commit(Target, GROUP.1, (FIRST.1, 0), 0).await?;
    session.verify().await?;
    for denial in [deny(Read, FIRST, "carol"), deny(Describe, GROUP, "*"), deny(All, FIRST, "carol")] {
        let pattern = format!("{WOULD_SHUT_OUT}: {denial}.");
        try_withheld(session, denial, Note, &pattern).await?;
    }
    add_copied(session, deny(Read, SECOND, "carol")).await?;
    add_copied(session, deny(Alter, FIRST, "carol")).await?;
    // The consumer does not need a grant that another one replaces.
    add_copied(session, allow(Read, FIRST, "carol")).await?;
    remove_copied(session, allow(Read, FIRST, "carol")).await?;

    session.remove_acls(Source, &consumer_grants()).await?;
    for grant in consumer_grants() {
        session.findings.expect(Note, format!("so that the consumer can move: {grant}."));
    }
    session.verify().await?;

    session.delete_group(Target, GROUP.1).await?;
    session.acls.retain(|acl| !consumer_grants().contains(acl));
    session.findings.resolve("consumer can move");
    session.findings.resolve("not mirrored");
    session.findings.expect(Note, APPLIED_BLOCK);
    session.verify().await?;
    session.findings.resolve(APPLIED_BLOCK);
    session.findings.tolerate(APPLIED_BLOCK);
    Ok(())
}

async fn protect_promoted_topic(session: &mut OperatorSession) -> Checked {
    add_copied(session, allow(Read, FIRST, "hal")).await?;
    add_copied(session, allow(Read, GROUP, "hal")).await?;
    session.promote(&[FIRST.1]).await?;
    let grant = [allow(Describe, FIRST, "erin")];
    session.remove_acls(Source, &grant).await?;
    session.findings.expect(Note, format!("stays for the applications here: {}.", grant[0]));
    session.verify().await?;
    for denial in [deny(Read, FIRST, "gina"), deny(Read, GROUP, "gina")] {
        let pattern = format!("{WOULD_SHUT_OUT}: {denial}.");
        try_withheld(session, denial, Note, &pattern).await?;
    }
    add_copied(session, deny(Read, SECOND, "gina")).await?;
    remove_copied(session, deny(Read, SECOND, "gina")).await?;
    try_withheld(session, allow(Read, FIRST, "ivy"), Note, "its topics belong to this cluster").await
}

/// A second mirror of the same source does not recreate a deleted ACL, and inherits the promotion.
async fn continue_with_second_mirror(session: &mut OperatorSession) -> Checked {
    let deleted = [allow(Read, FIRST, "hal")];
    session.remove_acls(Target, &deleted).await?;
    let delete_first_mirror = session.delete_command();
    session.select_mirror("acl2");
    session.mirror.should_copy_rules = true;
    session.define().await?;
    session.findings.resolve_all();
    session.findings.expect(Excluded, format!("This ACL was deleted here: {}.", deleted[0]));
    let revoked = allow(Describe, FIRST, "erin");
    session
        .findings
        .expect(Note, format!("Another mirror copied this ACL, and the source has removed it: {revoked}."));
    session.verify().await?;
    session.command(delete_first_mirror).await?;
    // The second mirror now reports on the ACLs that the first one copied.
    session.findings.resolve("Another mirror copied");
    let denial = deny(Write, FIRST, "eve");
    session.findings.expect(Note, format!("stays for the applications here: {revoked}."));
    session.findings.expect(Note, format!("copied ACL denies writes here, too: {denial}."));

    try_withheld(session, allow(Read, GROUP, "ivy"), Note, "while no topic of this source is being copied")
        .await?;
    let grant = allow(Read, GROUP, "hal");
    session.findings.expect(Note, format!("stays for the applications here: {grant}."));
    session.remove_acls(Source, &[grant]).await?;
    session.verify().await.map(drop)
}
