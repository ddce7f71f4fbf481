//! Tests of which ACLs and subjects a later stage of a migration may change.

use crate::copying::source_with_batches;
use crate::fixture::{MIRROR_NAME, MirrorFixture, all_topics, mirror};
use crate::following::commit_records;
use crate::history::replace_mirror;
use crate::source::{CLUSTER, TOPIC};
use highwater_core::metadata::{
    ConfigResource, CopiedRule, Mirror, MirrorOptions, MirrorRecord, MirrorTopic, QuotaEntity, Record,
    SourceRecord,
};
use highwater_core::security::{Acl, Operation, Permission, ResourceType, SecurityRecord};
use highwater_mirror::catalog::{SourceCatalog, SourceTopic, fence_acl};
use highwater_mirror::message::MirrorScope;
use highwater_mirror::ownership::TargetTopics;
use highwater_mirror::plan;

const LATER: &str = "clicks";

fn grant(topic: &str) -> Acl {
    Acl { permission: Permission::Allow, operation: Operation::Read, ..fence_acl(topic) }
}

fn first_stage(acls: &[Acl]) -> MirrorFixture {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    fixture.follow(&SourceCatalog { acls: Some(acls.iter().cloned().collect()), ..fixture.source.catalog() });
    fixture
}

fn completed_stage(acls: &[Acl]) -> MirrorFixture {
    let mut fixture = first_stage(acls);
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    // Without this entry, the history is that of a promotion.
    let entry = SourceRecord::Rule(CLUSTER.to_owned(), CopiedRule::FailedOverName(TOPIC.to_owned()), false);
    commit_records(&mut fixture, vec![Record::Mirror(MirrorRecord::Source(Box::new(entry)))]);
    replace_mirror(&mut fixture, &mirror());
    fixture
}

fn with_authorizer(mut fixture: MirrorFixture) -> MirrorFixture {
    fixture.config.insert("authorizer.class.name".to_owned(), "StandardAuthorizer".to_owned());
    fixture
}

fn forget(fixture: &mut MirrorFixture) {
    fixture.commit(plan::delete(&fixture.image, MIRROR_NAME, true));
    fixture.commit(plan::forget(&fixture.image, CLUSTER));
    fixture.commit(plan::create(&fixture.image, MIRROR_NAME, &mirror()));
}

/// Copies `LATER` from a source with `acls`, checks the target's ACLs, and returns the findings.
#[track_caller]
fn check_later_stage(fixture: &mut MirrorFixture, acls: &[Acl], expected: &[Acl]) -> String {
    let topics = vec![SourceTopic { name: LATER.to_owned(), partitions: 1, ..SourceTopic::default() }];
    let acls = Some(acls.iter().cloned().collect());
    let findings = fixture.follow(&SourceCatalog { topics, acls, ..fixture.source.catalog() });
    assert_eq!(Vec::from_iter(fixture.image.security().acls.iter().cloned()), expected);
    findings.join("\n")
}

#[track_caller]
fn check_only_later_subject_follows(fixture: &MirrorFixture) {
    let topics = TargetTopics::new(&fixture.image, CLUSTER);
    let following = [LATER, TOPIC, "other"].map(|name| topics.is_subject_following(&format!("{name}-value")));
    assert_eq!(following, [true, false, false]);
    assert!(!topics.is_subject_following(&format!("{LATER}-common")));
}

#[test]
fn revocations_spare_only_the_promoted_topic_even_while_it_is_recreated() {
    let mut fixture = completed_stage(&[grant(TOPIC), grant(LATER)]);
    for records in [Vec::new(), vec![Record::RemoveTopic { id: fixture.id(0).topic_id }]] {
        commit_records(&mut fixture, records);
        let findings = check_later_stage(&mut fixture, &[], &[grant(TOPIC)]);
        assert!(findings.contains("--accept acls"), "{findings}");
        check_only_later_subject_follows(&fixture);
    }
}

#[test]
fn a_revoked_grant_for_both_stages_shrinks_to_the_promoted_topic() {
    for operation in [Operation::Read, Operation::Delete, Operation::All] {
        let [wide, narrow] = ["*", TOPIC].map(|name| Acl { operation, ..grant(name) });
        let findings = check_later_stage(&mut completed_stage(&[wide]), &[], &[narrow]);
        assert!(findings.contains("--accept acls"), "{findings}");
    }
}

#[test]
fn a_quota_that_only_the_target_has_needs_a_decision_after_a_rehearsal() {
    let mut fixture = first_stage(&[]);
    let entity = QuotaEntity(vec![("user".to_owned(), Some("ann".to_owned()))]);
    let catalog = SourceCatalog { quotas: Some(Default::default()), ..fixture.source.catalog() };
    commit_records(
        &mut fixture,
        vec![Record::ClientQuota { entity, key: "producer_byte_rate".to_owned(), value: Some(1024.0) }],
    );
    let findings = fixture.follow(&catalog).join("\n");
    assert!(
        findings.contains("Only this cluster has these quotas") && !findings.contains("--accept"),
        "{findings}"
    );
    let repeated = MirrorRecord::Rule(MIRROR_NAME.to_owned(), CopiedRule::RepeatedCopy, true);
    commit_records(&mut fixture, vec![Record::Mirror(repeated)]);
    let findings = fixture.follow(&catalog).join("\n");
    assert!(
        findings.contains("--delete-config producer_byte_rate") && findings.contains("--accept acls"),
        "{findings}"
    );
}

#[test]
fn a_revoked_administrator_loses_control_of_a_later_stage() {
    use Operation::{All, Alter, Create, Describe, DescribeConfigs, IdempotentWrite};
    let on_cluster =
        |operation| Acl { resource_type: ResourceType::Cluster, operation, ..grant("kafka-cluster") };
    let cases: [(_, &[_]); 3] = [
        (Alter, &[]),
        (IdempotentWrite, &[IdempotentWrite]),
        (All, &[Create, Describe, DescribeConfigs, IdempotentWrite]),
    ];
    for (revoked, kept) in cases {
        let kept = Vec::from_iter(kept.iter().copied().map(on_cluster));
        check_later_stage(&mut completed_stage(&[on_cluster(revoked)]), &[], &kept);
    }
}

#[test]
fn the_producer_of_a_copy_can_still_move_after_a_grant_for_both_stages_is_revoked() {
    let [all, write] = [Operation::All, Operation::Write].map(|operation| Acl { operation, ..grant("*") });
    let on_promoted = Acl { operation: Operation::All, ..grant(TOPIC) };
    for (revoked, kept) in [(write.clone(), vec![write.clone()]), (all, vec![write, on_promoted])] {
        let acls = [revoked];
        let mut fixture = completed_stage(&acls);
        check_later_stage(&mut fixture, &acls, &acls);
        let findings = check_later_stage(&mut fixture, &[], &kept);
        assert!(findings.contains("still copied. Otherwise `promote` needs --accept acls"), "{findings}");
    }
}

#[test]
fn a_revoked_grant_for_both_stages_stays_if_an_operator_has_deleted_its_replacement() {
    let mut fixture = completed_stage(&[grant("*"), grant(TOPIC)]);
    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(grant(TOPIC), false))]);
    let findings = check_later_stage(&mut fixture, &[], &[grant("*")]);
    assert!(findings.contains("still copied. Otherwise `promote` needs --accept acls"), "{findings}");
}

#[test]
fn a_grant_revoked_here_stays_revoked_when_the_source_replaces_it() {
    let on_topics = Acl { principal: "User:eve".to_owned(), ..grant("*") };
    let on_groups = Acl { resource_type: ResourceType::Group, ..on_topics.clone() };
    for revoked in [on_topics, on_groups] {
        let for_everyone = Acl { principal: "User:*".to_owned(), ..revoked.clone() };
        for replacement in
            [revoked.clone(), Acl { operation: Operation::All, ..revoked.clone() }, for_everyone]
        {
            let mut fixture = with_authorizer(completed_stage(std::slice::from_ref(&revoked)));
            commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(revoked.clone(), false))]);
            check_later_stage(&mut fixture, &[], &[]);
            check_later_stage(&mut fixture, &[replacement], &[]);
        }
    }
}

#[test]
fn a_grant_that_both_clusters_had_stays_revoked() {
    let acls = [Acl { resource_type: ResourceType::Group, ..grant("readers") }];
    let mut fixture = first_stage(&[]);
    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(acls[0].clone(), true))]);
    check_later_stage(&mut fixture, &acls, &acls);
    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(acls[0].clone(), false))]);
    assert!(check_later_stage(&mut fixture, &acls, &[]).contains("was deleted here"));
    replace_mirror(&mut fixture, &mirror());
    check_later_stage(&mut fixture, &acls, &[]);
}

#[test]
fn a_grant_from_another_source_needs_a_decision_if_it_opens_a_copy() {
    let on_cluster =
        Acl { resource_type: ResourceType::Cluster, operation: Operation::All, ..grant("kafka-cluster") };
    for acl in [grant("*"), on_cluster] {
        let mut fixture = with_authorizer(first_stage(&[]));
        let entry = SourceRecord::Rule("staging".to_owned(), CopiedRule::Acl(acl.clone()), true);
        let records = vec![
            Record::Security(SecurityRecord::Acl(acl.clone(), true)),
            Record::Mirror(MirrorRecord::Source(Box::new(entry))),
        ];
        commit_records(&mut fixture, records);
        let findings = check_later_stage(&mut fixture, &[], &[acl]);
        assert!(
            findings.contains("another source cluster") && findings.contains("--accept acls"),
            "{findings}"
        );
    }
}

#[test]
fn a_wildcard_grant_does_not_open_a_promoted_topic_without_a_history() {
    let mut fixture = with_authorizer(completed_stage(&[]));
    forget(&mut fixture);
    assert!(check_later_stage(&mut fixture, &[grant("*")], &[]).contains("--accept acls"));
}

#[test]
fn a_deleted_topic_keeps_no_revoked_grant_that_exposes_a_copy() {
    let mut fixture = completed_stage(&[grant("*")]);
    let id = fixture.id(0).topic_id;
    commit_records(&mut fixture, vec![Record::RemoveTopic { id }]);
    check_later_stage(&mut fixture, &[], &[]);
}

#[test]
fn a_promoted_topic_is_protected_without_a_history() {
    let mut fixture = completed_stage(&[]);
    forget(&mut fixture);
    check_later_stage(&mut fixture, &[grant(TOPIC), grant(LATER)], &[grant(LATER)]);
    check_only_later_subject_follows(&fixture);
}

#[test]
fn a_leftover_grant_is_revoked_or_reported() {
    let untracked = Acl { resource_type: ResourceType::Group, ..grant("readers") };
    let mut fixture = first_stage(&[grant(LATER)]);
    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(untracked.clone(), true))]);
    forget(&mut fixture);
    assert!(check_later_stage(&mut fixture, &[], &[untracked]).contains("Only this cluster has"));
}

#[test]
fn an_exclusion_binds_concurrent_and_later_mirrors() {
    let mut fixture = completed_stage(&[]);
    fixture.commit(plan::create(&fixture.image, "other", &mirror()));
    let options = Box::new(MirrorOptions { excluded_acls: LATER.to_owned(), ..MirrorOptions::default() });
    commit_records(&mut fixture, vec![Record::Mirror(MirrorRecord::Options("other".to_owned(), options))]);
    check_later_stage(&mut fixture, &[grant(LATER)], &[]);
    fixture.commit(plan::delete(&fixture.image, "other", false));
    assert!(check_later_stage(&mut fixture, &[grant(LATER)], &[]).contains("has excluded them"));
}

#[test]
fn a_later_stage_does_not_open_a_topic_that_moved_without_acls() {
    let acls = [grant("*")];
    check_later_stage(&mut completed_stage(&[]), &acls, &acls);
    let mut fixture = first_stage(&[]);
    fixture.commit(plan::create(
        &fixture.image,
        MIRROR_NAME,
        &Mirror { should_copy_rules: false, ..mirror() },
    ));
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    replace_mirror(&mut fixture, &mirror());
    assert!(check_later_stage(&mut fixture, &acls, &[]).contains("--accept acls"));
    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(grant(LATER), true))]);
    assert!(!check_later_stage(&mut fixture, &acls, &[grant(LATER)]).contains("--accept acls"));
}

#[test]
fn a_new_denial_on_a_promoted_topic_needs_a_decision_unless_it_is_a_fence() {
    let denial = Acl { permission: Permission::Deny, ..grant(TOPIC) };
    for (acl, needs_decision) in [(denial, true), (fence_acl(TOPIC), false)] {
        let findings = check_later_stage(&mut completed_stage(&[]), &[acl], &[]);
        assert_eq!(findings.contains("--accept acls"), needs_decision, "{findings}");
    }
}

#[test]
fn a_quota_that_changes_after_a_stage_needs_a_decision() {
    let key = (QuotaEntity(vec![("client-id".to_owned(), None)]), "producer_byte_rate".to_owned());
    let mut fixture = completed_stage(&[]);
    let [_, findings] = [10.0, 20.0].map(|rate| {
        let quotas = Some([(key.clone(), rate)].into_iter().collect());
        fixture.follow(&SourceCatalog { quotas, ..fixture.source.catalog() }).join("\n")
    });
    let advice =
        "clients --entity-default --add-config producer_byte_rate=20` here. Otherwise `promote` needs";
    assert!(findings.contains(advice), "{findings}");
}

/// Follows a source with the id `cluster_id`, whose default client quota is `rate`. Returns the findings.
fn follow_quota(fixture: &mut MirrorFixture, cluster_id: &str, rate: Option<f64>) -> String {
    let key = (QuotaEntity(vec![("client-id".to_owned(), None)]), "producer_byte_rate".to_owned());
    let quotas = Some(rate.map(|rate| (key, rate)).into_iter().collect());
    let cluster_id = cluster_id.to_owned();
    fixture.follow(&SourceCatalog { cluster_id, quotas, ..fixture.source.catalog() }).join("\n")
}

#[test]
fn a_quota_of_a_rehearsal_with_another_source_needs_a_decision() {
    let mut fixture = first_stage(&[]);
    follow_quota(&mut fixture, CLUSTER, Some(10_000.0));
    replace_mirror(&mut fixture, &Mirror { cluster_id: "production".to_owned(), ..mirror() });
    for (rate, needs_decision) in [(Some(20_000.0), true), (None, true), (Some(10_000.0), false)] {
        let findings = follow_quota(&mut fixture, "production", rate);
        assert_eq!(findings.contains("came from another source"), needs_decision, "{findings}");
        assert_eq!(findings.contains("--accept acls"), needs_decision, "{findings}");
    }
}

#[test]
fn a_trials_quota_needs_a_decision_in_an_attempt_without_acls() {
    let mut fixture = first_stage(&[]);
    follow_quota(&mut fixture, CLUSTER, Some(10.0));
    replace_mirror(&mut fixture, &Mirror { should_copy_rules: false, ..mirror() });
    let catalog = SourceCatalog { acls: None, quotas: None, ..fixture.source.catalog() };
    let findings = fixture.follow(&catalog).join("\n");
    assert!(
        findings.contains("--delete-config producer_byte_rate` here. Otherwise `promote` needs"),
        "{findings}"
    );
}

#[test]
fn a_new_quota_is_withheld_while_a_promoted_topic_of_a_forgotten_source_exists() {
    let mut fixture = completed_stage(&[]);
    forget(&mut fixture);
    let findings = follow_quota(&mut fixture, CLUSTER, Some(10.0));
    assert!(findings.contains("A new quota could throttle"), "{findings}");
    assert_eq!(fixture.image.quotas().count(), 0);
}

#[test]
fn a_copied_quota_follows_the_source_after_forget() {
    let mut fixture = first_stage(&[]);
    follow_quota(&mut fixture, CLUSTER, Some(10.0));
    forget(&mut fixture);
    follow_quota(&mut fixture, CLUSTER, Some(20.0));
    let quota = fixture.image.quota(&QuotaEntity(vec![("client-id".to_owned(), None)]));
    assert_eq!(quota.map(|it| it["producer_byte_rate"].to_string()).as_deref(), Some("20"));
}

#[test]
fn a_denial_from_another_source_needs_a_decision_if_it_blocks_a_client_of_a_copy() {
    let on_group = Acl { resource_type: ResourceType::Group, ..grant("readers") };
    let denial = Acl { permission: Permission::Deny, ..on_group.clone() };
    let mut fixture = with_authorizer(first_stage(&[]));
    let entry = SourceRecord::Rule("staging".to_owned(), CopiedRule::Acl(denial.clone()), true);
    let records = vec![
        Record::Security(SecurityRecord::Acl(denial, true)),
        Record::Mirror(MirrorRecord::Source(Box::new(entry))),
    ];
    commit_records(&mut fixture, records);
    let acls = Some([grant(TOPIC), on_group].into_iter().collect());
    let findings = fixture.follow(&SourceCatalog { acls, ..fixture.source.catalog() }).join("\n");
    assert!(findings.contains("another source cluster") && findings.contains("--accept acls"), "{findings}");
}

#[test]
fn the_exclusion_of_a_deleted_rehearsal_needs_a_decision() {
    let mut fixture = first_stage(&[]);
    let options = Box::new(MirrorOptions { excluded_acls: LATER.to_owned(), ..MirrorOptions::default() });
    commit_records(
        &mut fixture,
        vec![Record::Mirror(MirrorRecord::Options(MIRROR_NAME.to_owned(), options))],
    );
    replace_mirror(&mut fixture, &mirror());
    let findings = check_later_stage(&mut fixture, &[grant(LATER)], &[]);
    assert!(findings.contains("ends the exclusion. Otherwise `promote` needs --accept acls"), "{findings}");
}

#[test]
fn a_later_mirror_copies_a_deleted_denial_again() {
    let acls = [Acl { permission: Permission::Deny, ..grant(LATER) }];
    let mut fixture = completed_stage(&acls);
    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(acls[0].clone(), false))]);
    check_later_stage(&mut fixture, &acls, &acls);
}

#[test]
fn revocations_arrive_after_a_promoted_trial_is_deleted_and_forgotten() {
    let readers = Acl { resource_type: ResourceType::Group, ..grant("readers") };
    let mut fixture = completed_stage(&[grant(TOPIC), readers]);
    let id = fixture.id(0).topic_id;
    commit_records(&mut fixture, vec![Record::RemoveTopic { id }]);
    forget(&mut fixture);
    check_later_stage(&mut fixture, &[], &[]);
}

#[test]
fn group_acls_follow_when_a_copy_starts_after_a_rollback_but_not_while_a_topic_is_recreated() {
    let before = [Acl { resource_type: ResourceType::Group, ..grant("readers") }];
    let after = [Acl { permission: Permission::Deny, ..before[0].clone() }];
    let mut fixture = completed_stage(&before);
    check_later_stage(&mut fixture, &before, &before);
    for (topic, expected) in [(TOPIC, &before), (LATER, &after)] {
        let id = fixture.image.topic(topic).unwrap().id;
        commit_records(&mut fixture, vec![Record::RemoveTopic { id }]);
        check_later_stage(&mut fixture, &after, expected);
    }
}

#[test]
fn a_standby_follows_the_source_unless_a_failed_over_topic_may_be_in_use() {
    let before = [Acl { resource_type: ResourceType::Group, ..grant("readers") }];
    let after = [Acl { permission: Permission::Deny, ..before[0].clone() }];
    for is_retired in [false, true] {
        let mut fixture = first_stage(&before);
        if is_retired {
            check_later_stage(&mut fixture, &before, &before);
        }
        let scope = MirrorScope { topics: vec![TOPIC.to_owned()], ..all_topics() };
        fixture.commit(plan::fail_over(&fixture.image, &scope, &Default::default()));
        check_later_stage(&mut fixture, &after, if is_retired { &after } else { &before });
        let id = fixture.id(0).topic_id;
        commit_records(&mut fixture, vec![Record::RemoveTopic { id }]);
        check_later_stage(&mut fixture, &[], &[]);
    }
}

/// Deletes the first source's copies, migrates the topic `pay` from a source with `acls`, and returns to the first.
fn migrate_other_source(fixture: &mut MirrorFixture, acls: &[Acl]) {
    let cluster_id = "other".to_owned();
    replace_mirror(fixture, &Mirror { cluster_id: cluster_id.clone(), ..mirror() });
    let topics = vec![SourceTopic { name: "pay".to_owned(), partitions: 1, ..SourceTopic::default() }];
    let acls = Some(acls.iter().cloned().collect());
    fixture.follow(&SourceCatalog { cluster_id, topics, acls, ..fixture.source.catalog() });
    assert!(!TargetTopics::new(&fixture.image, CLUSTER).is_registry_following());
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    replace_mirror(fixture, &mirror());
}

#[test]
fn an_acl_that_another_source_has_too_stays_and_needs_a_decision() {
    let readers = Acl { resource_type: ResourceType::Group, ..grant("readers") };
    let unshared = Acl { principal: "User:ada".to_owned(), ..grant("*") };
    for acl in [grant("*"), Acl { permission: Permission::Deny, ..readers.clone() }, readers] {
        let mut fixture = first_stage(&[acl.clone(), unshared.clone()]);
        let shared = [acl];
        migrate_other_source(&mut fixture, &shared);
        let findings = check_later_stage(&mut fixture, &[], &shared);
        assert!(findings.contains("--accept acls"), "{findings}");
    }
}

#[test]
fn a_second_source_does_not_restore_a_revoked_grant() {
    let acls = [grant("*")];
    let mut fixture = with_authorizer(first_stage(&[]));
    migrate_other_source(&mut fixture, &acls);
    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(grant("*"), false))]);
    let findings = check_later_stage(&mut fixture, &acls, &[]);
    assert!(findings.contains("would also open pay") && findings.contains("--accept acls"), "{findings}");
}

#[test]
fn shared_subjects_and_quotas_stay_while_another_source_has_a_topic() {
    let user = QuotaEntity(vec![("user".to_owned(), Some("ada".to_owned()))]);
    let mut fixture = first_stage(&[]);
    let quotas = Some([((user.clone(), "producer_byte_rate".to_owned()), 10.0)].into_iter().collect());
    fixture.follow(&SourceCatalog { quotas, ..fixture.source.catalog() });
    migrate_other_source(&mut fixture, &[]);
    let id = fixture.image.topic("pay").unwrap().id;
    for (records, is_following) in [(Vec::new(), false), (vec![Record::RemoveTopic { id }], true)] {
        commit_records(&mut fixture, records);
        let quotas = Some(Default::default());
        fixture.follow(&SourceCatalog { topics: Vec::new(), quotas, ..fixture.source.catalog() });
        assert_eq!(fixture.image.quota(&user).is_none(), is_following);
        let topics = TargetTopics::new(&fixture.image, CLUSTER);
        assert_eq!(topics.is_subject_following("common"), is_following);
        assert!(!topics.may_have_purged("common"));
    }
}

#[test]
fn a_revoked_group_grant_stays_only_for_a_reader_of_an_unrelated_topic() {
    let readers = Acl { resource_type: ResourceType::Group, ..grant("readers") };
    let [own, needed, unused] = [("ada", grant("pay")), ("ada", readers.clone()), ("bob", readers)]
        .map(|(user, acl)| Acl { principal: format!("User:{user}"), ..acl });
    let mut fixture = first_stage(&[needed.clone(), unused]);
    migrate_other_source(&mut fixture, std::slice::from_ref(&own));
    let findings = check_later_stage(&mut fixture, &[], &[own, needed]);
    assert!(findings.contains("--accept acls"), "{findings}");
}

#[test]
fn a_wildcard_grant_does_not_open_a_topic_of_the_target_with_or_without_acls() {
    let own = Acl { principal: "User:ada".to_owned(), ..grant("pay") };
    let mut fixture = with_authorizer(first_stage(&[]));
    migrate_other_source(&mut fixture, &[]);
    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(own.clone(), true))]);
    let findings = check_later_stage(&mut fixture, &[grant("*")], std::slice::from_ref(&own));
    assert!(findings.contains("would also open pay") && findings.contains("--accept acls"), "{findings}");

    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(own, false))]);
    check_later_stage(&mut fixture, &[grant("*")], &[]);
}

#[test]
fn a_later_stage_withholds_the_settings_of_a_group_that_an_earlier_one_excluded() {
    const SETTING: &str = "consumer.session.timeout.ms";
    let mut fixture = first_stage(&[]);
    let options = Box::new(MirrorOptions { excluded_groups: "own".to_owned(), ..MirrorOptions::default() });
    commit_records(
        &mut fixture,
        vec![Record::Mirror(MirrorRecord::Options(MIRROR_NAME.to_owned(), options))],
    );
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    replace_mirror(&mut fixture, &mirror());

    let groups = ["own", "later"].map(str::to_owned);
    let settings = groups.clone().map(|group| ((group, SETTING.to_owned()), "50000".to_owned()));
    let group_settings = Some(settings.into_iter().collect());
    let findings = fixture.follow(&SourceCatalog { group_settings, ..fixture.source.catalog() }).join("\n");
    let is_copied =
        groups.map(|group| fixture.image.config(&ConfigResource::Group(group)).contains_key(SETTING));
    assert_eq!(is_copied, [false, true]);
    assert!(findings.contains("--exclude-groups") && findings.contains("--accept acls"), "{findings}");
}

#[test]
fn a_mirror_whose_only_topic_is_taken_grants_nothing_on_the_cluster() {
    let admin =
        Acl { resource_type: ResourceType::Cluster, operation: Operation::Alter, ..grant("kafka-cluster") };
    let mut fixture = first_stage(&[]);
    let id = fixture.id(0).topic_id;
    // Without its entry, the copy is a topic of the target's own.
    commit_records(&mut fixture, vec![Record::Mirror(MirrorRecord::Topic(id, None))]);
    let acls = Some([admin.clone()].into_iter().collect());
    fixture.follow(&SourceCatalog { acls, ..fixture.source.catalog() });
    assert!(!fixture.image.security().acls.contains(&admin));
    check_later_stage(&mut fixture, std::slice::from_ref(&admin), std::slice::from_ref(&admin));
}

#[test]
fn a_mirror_does_not_open_a_topic_that_another_one_copies_without_acls() {
    let mut fixture = first_stage(&[]);
    fixture.commit(plan::create(&fixture.image, "other", &Mirror { should_copy_rules: false, ..mirror() }));
    let id = fixture.id(0).topic_id;
    let copy =
        MirrorTopic { mirror: "other".to_owned(), ..(**fixture.image.mirrors().topic(id).unwrap()).clone() };
    commit_records(&mut fixture, vec![Record::Mirror(MirrorRecord::Topic(id, Some(Box::new(copy))))]);
    let findings =
        check_later_stage(&mut fixture, &[grant("*"), grant(TOPIC), grant(LATER)], &[grant(LATER)]);
    assert!(findings.contains("another mirror copies with --no-acls"), "{findings}");
}
