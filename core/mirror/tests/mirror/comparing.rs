//! Tests of the settings, ACLs and quotas that a mirror deliberately does not copy, and of the findings that it
//! reports instead.

use crate::copying::{caught_up_mirror, source_with_batches};
use crate::fixture::{CONTEXT, LOCAL_BROKER, MIRROR_NAME, MirrorFixture, all_topics, mirror};
use crate::following::{commit_records, config_map};
use crate::source::{TOPIC, plain_batch};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{Offset, TopicId};
use highwater_core::metadata::{
    ConfigResource, Controller, FORMAT_FEATURE, Mirror, MirrorOptions, QuotaEntity, Record, resource_type,
};
use highwater_core::security::{Acl, Operation, PatternType, Permission, SecurityRecord};
use highwater_core::sorted::SortedSet;
use highwater_mirror::catalog::{SourceCatalog, SourceTopic, fence_acl};
use highwater_mirror::decision::Decision;
use highwater_mirror::finding::{
    FINDINGS_MAX, FindingVerdict, MirrorFinding, drop_past_decisions, merge_findings,
};
use highwater_mirror::plan;
use highwater_mirror::settings::TargetTopic;
use highwater_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResource, AlterableConfig, CreatableTopic, CreateTopicsRequest,
};
use std::time::Duration;

fn settings(fixture: &MirrorFixture) -> &ConfigMap {
    fixture.image.config(&ConfigResource::Topic(fixture.id(0).topic_id))
}

/// Changes one setting of the mirror topic, as an operator would. Returns the controller's error message if it
/// rejects the change.
fn alter(fixture: &mut MirrorFixture, name: &str, value: &str) -> Result<(), String> {
    let mut desired = settings(fixture).clone();
    desired.insert(name.to_owned(), value.to_owned());
    let configs =
        desired.into_iter().map(|(name, value)| AlterableConfig { name, value: Some(value) }).collect();
    let resources = vec![AlterConfigsResource {
        resource_type: resource_type::TOPIC,
        resource_name: TOPIC.to_owned(),
        configs,
    }];
    let request = AlterConfigsRequest { resources, validate_only: false };
    let mut plan = Controller::new(fixture.image.clone()).plan_alter_configs(CONTEXT, &request);
    commit_records(fixture, plan.records);
    plan.response.responses.remove(0).error_message.map_or(Ok(()), Err)
}

fn follow_settings(fixture: &mut MirrorFixture, source_settings: &[(&str, &str)]) -> Vec<String> {
    fixture.source.topic.settings = config_map(source_settings);
    fixture.follow(&fixture.source.catalog())
}

#[test]
fn changing_a_setting_in_the_target_is_rejected_unless_it_is_excluded() {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    assert!(
        alter(&mut fixture, "retention.ms", "5").unwrap_err().contains("--exclude-settings retention.ms")
    );
    let options =
        MirrorOptions { excluded_settings: vec!["retention.ms".to_owned()], ..MirrorOptions::default() };
    let older = fixture.image.replayed(&[Record::Feature { name: FORMAT_FEATURE.to_owned(), level: 6 }]);
    assert!(
        plan::set_options(&older, CONTEXT, MIRROR_NAME, &options)
            .unwrap_err()
            .message
            .contains("features upgrade")
    );
    let record = plan::set_options(&fixture.image, CONTEXT, MIRROR_NAME, &options).unwrap();
    commit_records(&mut fixture, Vec::from_iter(record));
    alter(&mut fixture, "retention.ms", "5").unwrap();
    let findings = follow_settings(&mut fixture, &[("retention.ms", "9")]);
    assert_eq!(findings, ["Excluded riders: retention.ms is 5 instead of 9, by --exclude-settings."]);
}

#[test]
fn no_source_setting_empties_a_topic_with_keep_longer() {
    let mut source = source_with_batches(1, 0);
    source.topic.settings = config_map(&[("retention.ms", "5000"), ("cleanup.policy", "compact")]);
    let mut fixture = MirrorFixture::with_mirror(source, &Mirror { has_local_retention: true, ..mirror() });
    let findings = follow_settings(
        &mut fixture,
        &[
            ("retention.ms", "1"),
            ("retention.bytes", "1"),
            ("max.compaction.lag.ms", "1"),
            ("cleanup.policy", "delete"),
        ],
    );
    assert_eq!(*settings(&fixture), config_map(&[("retention.ms", "5000"), ("cleanup.policy", "compact")]));
    assert!(
        findings[0].starts_with("Differs riders: cleanup.policy is compact instead of delete"),
        "{findings:?}"
    );
    alter(&mut fixture, "cleanup.policy", "delete").unwrap();

    assert!(alter(&mut fixture, "retention.ms", "4000").unwrap_err().contains("only rises"));
    alter(&mut fixture, "retention.ms", "9000").unwrap();
    for (source_value, target_value) in [("8000", "9000"), ("-1", "-1"), ("1", "-1")] {
        follow_settings(&mut fixture, &[("retention.ms", source_value)]);
        assert_eq!(settings(&fixture)["retention.ms"], target_value);
    }
}

#[test]
fn the_safer_default_of_min_insync_replicas_applies() {
    const MIN_ISR: &str = "min.insync.replicas";
    let fixture = MirrorFixture::new(source_with_batches(1, 0));
    for (target_value, source_value, expected) in
        [("1", "2", Some("2")), ("2", "1", None), ("2", "2", None), ("1", "5", Some("3"))]
    {
        let (static_config, options) = (config_map(&[(MIN_ISR, target_value)]), &MirrorOptions::default());
        let layers = &fixture.image.layers(LOCAL_BROKER, &static_config);
        let target = TargetTopic {
            layers,
            current: None,
            replicas: 3,
            has_local_retention: false,
            has_moved_groups: false,
            options,
        };
        let translated = target.translate(&SourceTopic {
            defaults: config_map(&[(MIN_ISR, source_value)]),
            ..SourceTopic::default()
        });
        assert_eq!(
            translated.settings.get(MIN_ISR).map(String::as_str),
            expected,
            "{target_value} in the target, {source_value} at the source"
        );
        assert_eq!(translated.findings.is_empty(), expected.unwrap_or(target_value) == source_value);
        for replicas in [1, 3] {
            let settings = config_map(&[(MIN_ISR, "1")]);
            let back =
                target.translate_former_copy(&SourceTopic { settings, replicas, ..SourceTopic::default() });
            let is_copied = replicas == 3 || target_value == "1";
            assert_eq!(
                (back.settings.contains_key(MIN_ISR), back.findings.is_empty()),
                (is_copied, is_copied)
            );
        }
    }
}

#[test]
fn a_paused_mirror_changes_nothing_and_reports_each_difference() {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    fixture.commit(plan::pause(&fixture.image, &all_topics()));
    fixture.source.logs.push(Default::default());
    fixture.source.topic.settings = config_map(&[("retention.ms", "1")]);
    let mut catalog =
        SourceCatalog { acls: Some([allow("app", "a")].into_iter().collect()), ..fixture.source.catalog() };
    catalog.topics.push(SourceTopic { name: "zones".to_owned(), partitions: 1, ..SourceTopic::default() });
    let before = fixture.image.clone();
    let findings = fixture.follow(&catalog);
    assert_eq!(
        findings.iter().filter(|it| it.starts_with("Differs") && it.contains("paused")).count(),
        4,
        "{findings:?}"
    );
    assert_eq!(fixture.image, before);
}

fn allow(user: &str, topic: &str) -> Acl {
    Acl { permission: Permission::Allow, operation: Operation::All, ..deny(user, topic) }
}

fn deny(user: &str, topic: &str) -> Acl {
    Acl { principal: format!("User:{user}"), ..fence_acl(topic) }
}

fn follow_acls(fixture: &mut MirrorFixture, acls: &[Acl]) -> Vec<String> {
    fixture.follow(&SourceCatalog { acls: Some(acls.iter().cloned().collect()), ..fixture.source.catalog() })
}

#[test]
fn a_write_denial_is_copied_only_if_it_is_as_old_as_the_grants() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 0));
    let mut acls = vec![allow("*", TOPIC), deny("intern", TOPIC), fence_acl("later")];
    assert!(follow_acls(&mut fixture, &acls).iter().any(|it| it.contains("no authorizer")));
    let exists_in_target = |fixture: &MirrorFixture, acl: &Acl| fixture.image.security().acls.contains(acl);
    assert_eq!(Vec::from_iter(acls.iter().map(|acl| exists_in_target(&fixture, acl))), [true, true, false]);

    let deny_all = Acl { operation: Operation::All, ..deny("gone", TOPIC) };
    let late = [
        fence_acl(TOPIC),
        deny("app", TOPIC),
        Acl { pattern: PatternType::Prefixed, ..deny("app", "rid") },
        deny_all,
    ];
    acls.extend(late.clone());
    let findings = follow_acls(&mut fixture, &acls);
    assert!(late.iter().all(|acl| !exists_in_target(&fixture, acl)));
    assert!(
        exists_in_target(&fixture, &Acl { operation: Operation::Read, ..deny("gone", TOPIC) }),
        "reads are denied in the target too"
    );
    assert_eq!(
        findings
            .iter()
            .filter(|it| it.starts_with("Note") && it.contains("ACL") && !it.contains("authorizer"))
            .count(),
        late.len() + 1,
        "each late ACL has a note, and so does the fence of the uncopied topic: {findings:?}"
    );

    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    let readers = Acl { operation: Operation::Read, ..deny("app", TOPIC) };
    acls.push(readers.clone());
    let findings = follow_acls(&mut fixture, &acls);
    assert!(findings.iter().all(|it| !it.contains("has removed")), "{findings:?}");
    assert!(!exists_in_target(&fixture, &readers), "the source is being decommissioned");
}

#[test]
fn a_producer_whose_grant_the_source_removes_keeps_only_write_permission() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 0));
    let by_prefix = Acl { pattern: PatternType::Prefixed, ..allow("kept", "rid") };
    follow_acls(&mut fixture, &[allow("app", TOPIC), allow("kept", TOPIC)]);
    let findings = follow_acls(&mut fixture, std::slice::from_ref(&by_prefix));
    assert_eq!(
        findings.iter().filter(|it| it.contains("so that the producer can move")).count(),
        1,
        "{findings:?}"
    );
    let writes = Acl { operation: Operation::Write, ..allow("app", TOPIC) };
    let target_acls =
        |fixture: &MirrorFixture| SortedSet::from_iter(fixture.image.security().acls.iter().cloned());
    assert_eq!(target_acls(&fixture), [by_prefix.clone(), writes.clone()].into_iter().collect());

    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(writes, false))]);
    let findings = follow_acls(&mut fixture, std::slice::from_ref(&by_prefix));
    assert_eq!((target_acls(&fixture).len(), findings.len()), (1, 1), "{findings:?}");

    let findings = follow_settings(&mut fixture, &[("max.message.bytes", "1")]);
    assert!(settings(&fixture).is_empty() && findings[0].contains("shut all producers out"), "{findings:?}");
}

#[test]
fn a_denial_that_would_affect_unrelated_topics_blocks_the_promotion() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 0));
    let topics = vec![CreatableTopic {
        name: "own".to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    }];
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let records = Controller::new(fixture.image.clone())
        .plan_create_topics(CONTEXT, &request, &[TopicId([9; 16])])
        .records;
    commit_records(&mut fixture, records);
    follow_acls(&mut fixture, &[allow("*", "*")]);
    let findings = follow_acls(&mut fixture, &[allow("*", "*"), deny("intern", "*")]);
    assert!(
        findings[0].starts_with("Differs") && findings[0].contains("would also apply to own"),
        "{findings:?}"
    );
}

#[test]
fn quotas_and_group_settings_follow_until_they_are_changed_in_the_target() {
    const LOCK: &str = "share.record.lock.duration.ms";
    let user = QuotaEntity(vec![("user".to_owned(), Some("ada".to_owned()))]);
    let (group, key) = (ConfigResource::Group("g".to_owned()), "producer_byte_rate".to_owned());
    let follow = |fixture: &mut MirrorFixture, value: Option<u32>| {
        let quotas =
            Some(value.map(|value| ((user.clone(), key.clone()), value.into())).into_iter().collect());
        let group_settings = Some(
            value.map(|value| (("g".to_owned(), LOCK.to_owned()), value.to_string())).into_iter().collect(),
        );
        fixture.follow(&SourceCatalog { quotas, group_settings, ..fixture.source.catalog() });
        let quota = fixture.image.quota(&user).and_then(|quota| quota.get(&key)).map(f64::to_string);
        assert_eq!(quota.as_ref(), fixture.image.config(&group).get(LOCK));
        quota
    };
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    for value in [Some(20_000), Some(21_000), None, Some(22_000)] {
        assert_eq!(follow(&mut fixture, value), value.map(|value| value.to_string()));
    }
    let target_overrides = vec![
        Record::ClientQuota { entity: user.clone(), key: key.clone(), value: Some(25_000.0) },
        Record::Config { resource: group.clone(), name: LOCK.to_owned(), value: Some("25000".to_owned()) },
    ];
    commit_records(&mut fixture, target_overrides);
    for value in [Some(22_000), Some(23_000), None] {
        assert_eq!(follow(&mut fixture, value).as_deref(), Some("25000"));
    }
}

#[test]
fn missed_offsets_survive_leader_changes_until_they_are_accepted() {
    let mut fixture = MirrorFixture::with_mirror(
        source_with_batches(1, 1),
        &Mirror { has_local_retention: true, ..mirror() },
    );
    let count = |fixture: &mut MirrorFixture| {
        let reports = fixture.reports();
        commit_records(fixture, plan::record_progress(&fixture.image, CONTEXT, MIRROR_NAME, &reports));
        fixture
            .image
            .mirrors()
            .missed_offsets(fixture.id(0).topic_id)
            .iter()
            .map(|missed| missed.count)
            .sum::<i64>()
    };
    let miss = |fixture: &mut MirrorFixture| {
        let log = &mut fixture.source.logs[0];
        log.append(&plain_batch("never copied", 5));
        log.start = log.end;
        log.append(&plain_batch("copied", 1));
        fixture.elect(0);
        fixture.run(500);
    };
    fixture.run(100);
    for expected in [5, 10] {
        miss(&mut fixture);
        assert_eq!(count(&mut fixture), expected);
        fixture.elect(0);
        fixture.run(100);
        assert_eq!(count(&mut fixture), expected);
    }
    let reports = fixture.reports();
    fixture.commit(plan::accept_missed(&fixture.image, &all_topics(), &reports));
    assert_eq!(count(&mut fixture), 0);
    miss(&mut fixture);
    assert_eq!((count(&mut fixture), fixture.report(0).end), (5, Offset(21)));
}

#[test]
fn the_settings_of_many_topics_are_reread_round_robin() {
    let topic = |number| SourceTopic { name: format!("t{number:03}"), ..SourceTopic::default() };
    let catalog = SourceCatalog {
        topics: (0..500).map(topic).collect(),
        listed_items: 500,
        ..SourceCatalog::default()
    };
    assert_eq!(catalog.refresh_delay(), Duration::from_secs(10));
    let (mut next, mut read) = (0, Vec::new());
    for _ in 0..32 {
        read.extend(catalog.topics_to_reread(&mut next, catalog.refresh_delay()));
    }
    assert_eq!(read.len(), 512);
    assert!(catalog.topics.iter().all(|topic| read.contains(&topic.name)));
}

#[test]
fn summarised_findings_still_block_their_topics() {
    let finding = |number| {
        MirrorFinding::for_topic(FindingVerdict::Differs, &format!("t{number}"), format!("fault {number}"))
    };
    let notes = ["a", "b"].map(|topic| MirrorFinding::for_topic(FindingVerdict::Note, topic, "the same."));
    assert_eq!(merge_findings(notes.clone())[0].to_string(), "a, b: the same.");
    let count = FINDINGS_MAX + 200;
    let all = merge_findings((0..count).map(finding).chain(notes));
    assert_eq!(all.len(), FINDINGS_MAX + 2);
    let twice = merge_findings(all.iter().cloned().chain(merge_findings((count..2 * count).map(finding))));
    let summary = twice[FINDINGS_MAX].to_string();
    assert!(summary.starts_with(&format!("There are {} more", 2 * count - FINDINGS_MAX)), "{summary}");
    for number in (0..count).step_by(7) {
        let for_topic = all.iter().filter_map(|it| it.restricted_to(|topic| topic == format!("t{number}")));
        assert_eq!(Vec::from_iter(for_topic.map(|it| it.verdict)), [FindingVerdict::Differs]);
    }
}

#[test]
fn the_findings_of_one_topic_do_not_hide_those_of_another() {
    let note = |topic, text: String| MirrorFinding::for_topic(FindingVerdict::Note, topic, text);
    let moved = (0..2 * FINDINGS_MAX).map(|number| note("a", format!("group {number} has moved.")));
    let trial = note("z", "group trial has moved.".to_owned());
    assert!(merge_findings(moved.chain([trial.clone()])).contains(&trial));
}

#[test]
fn a_share_group_with_a_mirrored_dead_letter_topic_is_reported() {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    let key = ("workers".to_owned(), "errors.deadletterqueue.topic.name".to_owned());
    let group_settings = Some([(key, TOPIC.to_owned())].into_iter().collect());
    let findings = fixture.follow(&SourceCatalog { group_settings, ..fixture.source.catalog() });
    assert!(findings.concat().contains("Move the share group workers with the producers"), "{findings:?}");
}

#[test]
fn only_copies_need_a_decision() {
    let names = ["promoted", "copied"].map(str::to_owned);
    let gap = |name: &String| {
        MirrorFinding::for_topic(FindingVerdict::Note, name, "a gap.").needing(Decision::Gaps)
    };
    let mut findings = names.each_ref().map(gap);
    drop_past_decisions(&mut findings, names.iter().zip([true, false]));
    assert_eq!(findings.map(|it| it.decision()), [None, Some(Decision::Gaps)]);
}
