//! Tests of how a mirror copies topics, settings, ACLs and quotas, and of creating and deleting a mirror.

use crate::copying::{caught_up_mirror, source_with_batches};
use crate::fixture::{CONTEXT, LOCAL_BROKER, MIRROR_NAME, MirrorFixture, all_topics, mirror};
use crate::source::TOPIC;
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{
    ConfigResource, Controller, FORMAT_FEATURE, Mirror, MirrorOptions, QuotaEntity, Record,
};
use highwater_core::security::{Acl, Permission, SecurityRecord};
use highwater_mirror::catalog::{SourceCatalog, SourceTopic, fence_acl};
use highwater_mirror::message::MirrorScope;
use highwater_mirror::plan;
use highwater_mirror::selection::{MirrorSelection, TopicDecision};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    CreatableTopic, CreatePartitionsRequest, CreatePartitionsTopic, CreateTopicsRequest,
};

pub(crate) fn config_map(settings: &[(&str, &str)]) -> ConfigMap {
    settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

pub(crate) fn commit_records(fixture: &mut MirrorFixture, records: Vec<Record>) {
    fixture.commit(Ok((records, Vec::new())));
}

#[test]
fn settings_are_copied_except_cluster_specific_ones() {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    let id = fixture.id(0).topic_id;
    let target_setting = |name: &str, value: &str| Record::Config {
        resource: ConfigResource::Topic(id),
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    commit_records(
        &mut fixture,
        vec![target_setting("highwater.acks.durable", "true"), target_setting("segment.ms", "5000")],
    );
    fixture.source.topic.defaults = config_map(&[("retention.ms", "-1"), ("cleanup.policy", "delete")]);
    fixture.source.topic.settings = config_map(&[
        ("retention.bytes", "1000"),
        ("min.insync.replicas", "2"),
        ("remote.storage.enable", "true"),
        ("leader.replication.throttled.replicas", "0:9"),
        ("confluent.placement.constraints", "{}"),
    ]);
    let notes = fixture.follow(&fixture.source.catalog());
    assert_eq!(notes[0], "Note riders: min.insync.replicas is 1 instead of 2.");
    for (note, name) in notes[1..].iter().zip(["confluent.placement", "leader.replication", "remote.storage"])
    {
        assert!(note.contains(name) && note.contains("stays behind"), "{notes:?}");
    }
    assert_eq!(notes.len(), 4);
    let expected = [
        ("highwater.acks.durable", "true"),
        ("min.insync.replicas", "1"),
        ("retention.bytes", "1000"),
        ("retention.ms", "-1"),
    ];
    assert_eq!(*fixture.image.config(&ConfigResource::Topic(id)), config_map(&expected));

    let retention = |fixture: &MirrorFixture| {
        fixture.image.topic_config(LOCAL_BROKER, CONTEXT.static_config, id).retention_bytes
    };
    assert_eq!(retention(&fixture), None, "the source's retention decides");
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    fixture.source.topic.settings.clear();
    fixture.follow(&fixture.source.catalog());
    assert_eq!(retention(&fixture), Some(1000), "a promoted topic uses its own retention");
}

#[test]
fn many_topics_are_created_in_several_batches_and_an_existing_topic_is_unchanged() {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    let topics = vec![CreatableTopic {
        name: "t7".to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    }];
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let records = Controller::new(fixture.image.clone())
        .plan_create_topics(CONTEXT, &request, &[TopicId([9; 16])])
        .records;
    commit_records(&mut fixture, records);
    let topic = |number| SourceTopic { name: format!("t{number}"), partitions: 2, ..SourceTopic::default() };
    let mut catalog = fixture.source.catalog();
    catalog.topics.extend((0..250).map(topic));
    catalog.topics.sort_by(|a, b| a.name.cmp(&b.name));
    let findings = fixture.follow(&catalog);
    assert!(
        findings.len() == 1 && findings[0].starts_with("Differs t7: not copied, because a topic"),
        "{findings:?}"
    );
    assert_eq!(
        (
            plan::mirrored_topics(&fixture.image, MIRROR_NAME).len(),
            fixture.image.topic("t7").unwrap().partition_count()
        ),
        (250, 1)
    );

    let topics = vec![CreatePartitionsTopic { name: TOPIC.to_owned(), count: 2, assignments: None }];
    let request = CreatePartitionsRequest { topics, ..Default::default() };
    let rejected = Controller::new(fixture.image).plan_create_partitions(&request).response.results.remove(0);
    assert_eq!(rejected.error_code, ErrorCode::PolicyViolation);
}

#[test]
fn a_copied_quota_that_stops_a_client_needs_a_decision() {
    for (rate, is_reported) in [(1.0, true), (1000.0, false)] {
        let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
        let user = QuotaEntity(vec![("user".to_owned(), Some("ada".to_owned()))]);
        let quotas = [((user, "producer_byte_rate".to_owned()), rate)];
        let notes = fixture.follow(&SourceCatalog {
            quotas: Some(quotas.into_iter().collect()),
            ..fixture.source.catalog()
        });
        let is_decision =
            |note: &String| note.contains("almost no bytes") && note.ends_with("--accept acls.");
        assert_eq!(notes.iter().any(is_decision), is_reported, "{notes:?}");
    }
}

#[test]
fn copied_acls_follow_and_quotas_do_until_the_first_promotion() {
    let allow = |topic: &str| Acl { permission: Permission::Allow, ..fence_acl(topic) };
    let user = QuotaEntity(vec![("user".to_owned(), Some("ada".to_owned()))]);
    let mut fixture = caught_up_mirror(source_with_batches(1, 0));
    commit_records(&mut fixture, vec![Record::Security(SecurityRecord::Acl(allow("ours"), true))]);
    let follow = |fixture: &mut MirrorFixture, acls: &[Acl], rate: Option<f64>| {
        let quotas = rate.map(|rate| ((user.clone(), "producer_byte_rate".to_owned()), rate));
        let (acls, quotas) = (Some(acls.iter().cloned().collect()), Some(quotas.into_iter().collect()));
        fixture.follow(&SourceCatalog { acls, quotas, ..fixture.source.catalog() });
        let names = Vec::from_iter(fixture.image.security().acls.iter().map(|acl| acl.name.clone()));
        (names.join(" "), fixture.image.quota(&user).and_then(|quota| quota.values().next().copied()))
    };
    assert_eq!(
        follow(&mut fixture, &[allow("a"), allow("ours")], Some(10.0)),
        ("a ours".to_owned(), Some(10.0))
    );
    assert_eq!(follow(&mut fixture, &[allow("b")], Some(20.0)), ("b ours".to_owned(), Some(20.0)));
    assert_eq!(follow(&mut fixture, &[], None), ("ours".to_owned(), None));

    fixture.commit(plan::start_promotion(&fixture.image, &all_topics(), true));
    fixture.commit(plan::start_promotion(&fixture.image, &all_topics(), false));
    let expired = plan::expire_cutover(&fixture.image, &[fixture.id(0).topic_id]);
    commit_records(&mut fixture, expired);
    assert_eq!(
        follow(&mut fixture, &[allow("b"), fence_acl(TOPIC)], Some(30.0)),
        ("b ours".to_owned(), Some(30.0))
    );
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    assert_eq!(follow(&mut fixture, &[allow("c")], None), ("c ours".to_owned(), Some(30.0)));
}

#[test]
fn a_new_quota_is_not_copied_once_clients_have_moved() {
    let default_user = QuotaEntity(vec![("user".to_owned(), None)]);
    let mut fixture = caught_up_mirror(source_with_batches(1, 0));
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    let quotas = [((default_user.clone(), "producer_byte_rate".to_owned()), 1.0)];
    fixture.follow(&SourceCatalog { quotas: Some(quotas.into_iter().collect()), ..fixture.source.catalog() });
    assert!(fixture.image.quota(&default_user).is_none());
}

#[test]
fn creating_a_mirror_is_validated_and_idempotent() {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    let rejection = |name, mirror: Mirror| plan::create(&fixture.image, name, &mirror).unwrap_err().message;
    assert!(rejection("a b", mirror()).contains("name"));
    assert!(rejection(MIRROR_NAME, Mirror { interval_ms: 0, ..mirror() }).contains("interval"));
    assert!(rejection(MIRROR_NAME, Mirror { bytes_per_second_max: Some(1), ..mirror() }).contains("rate"));
    assert!(
        rejection(MIRROR_NAME, Mirror { cluster_id: "other".to_owned(), ..mirror() })
            .contains("another name")
    );
    let older = fixture.image.replayed(&[Record::Feature { name: FORMAT_FEATURE.to_owned(), level: 5 }]);
    assert_eq!(plan::create(&older, MIRROR_NAME, &mirror()).unwrap_err().code, ErrorCode::UnsupportedVersion);
    assert!(plan::create(&fixture.image, MIRROR_NAME, &mirror()).unwrap().0.is_empty());

    fixture.commit(plan::pause(&fixture.image, &all_topics()));
    assert!(plan::start_promotion(&fixture.image, &all_topics(), false).is_err());
    fixture.commit(plan::create(
        &fixture.image,
        MIRROR_NAME,
        &Mirror { has_local_retention: true, ..mirror() },
    ));
    assert!(
        fixture
            .image
            .mirrors()
            .get(MIRROR_NAME)
            .is_some_and(|mirror| mirror.has_local_retention && mirror.is_paused)
    );
    assert!(plan::create(&fixture.image, MIRROR_NAME, &mirror()).is_err(), "that would delete records");
    let unknown = MirrorScope { topics: vec!["other".to_owned()], ..all_topics() };
    assert_eq!(
        plan::pause(&fixture.image, &unknown).unwrap_err().message,
        "The mirror old has no topic 'other'."
    );
}

#[test]
fn deleting_a_mirror_deletes_topics_only_on_request() {
    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    assert!(
        plan::delete(&fixture.image, MIRROR_NAME, false).unwrap_err().message.contains("still copies riders")
    );
    fixture.commit(plan::delete(&fixture.image, MIRROR_NAME, true));
    assert!(fixture.image.topic(TOPIC).is_none() && fixture.image.mirrors().is_empty());

    let mut fixture = MirrorFixture::new(source_with_batches(1, 0));
    fixture.commit(plan::fail_over(&fixture.image, &all_topics(), &Default::default()));
    for _ in 0..2 {
        fixture.commit(plan::delete(&fixture.image, MIRROR_NAME, true));
        assert!(fixture.image.topic(TOPIC).is_some() && fixture.image.mirrors().is_empty());
    }
}

#[test]
fn patterns_match_entire_names_and_no_internal_topic() {
    let options = MirrorOptions { excluded_topics: "cold.*".to_owned(), ..MirrorOptions::default() };
    let select = |topics: &str| {
        MirrorSelection::compile(&Mirror { topics: topics.to_owned(), ..mirror() }, &options).unwrap()
    };
    let selection = select(r"a\.b|c.*|__.*");
    assert_eq!(selection.named_topics, ["a.b"]);
    let names = ["a.b", "xa.b", "cab", "colder", "__own", "__consumer_offsets", "__remote_log_metadata"];
    let (yes, no, internal) = (TopicDecision::Copied, TopicDecision::Excluded, TopicDecision::Internal);
    assert_eq!(
        names.map(|name| selection.decide_topic(name, false)),
        [yes, no, yes, no, yes, internal, internal]
    );
    let invalid = MirrorSelection::compile(&Mirror { groups: "(".to_owned(), ..mirror() }, &options);
    assert!(invalid.unwrap_err().message.contains("groups"));

    let names = ["__amazon_msk_canary", "_confluent-ksql-q", "mm2-status.a.internal", "heartbeats"];
    let is_copied = |topics, has_mirror_maker| {
        names.map(|name| select(topics).decide_topic(name, has_mirror_maker) == yes)
    };
    assert_eq!(is_copied(".*", false), [false, false, false, true]);
    assert_eq!(is_copied(".*", true), [false; 4]);
    assert_eq!(is_copied(".*|_confluent-ksql.*|heartbeats", true), [false, true, false, true]);
}

#[test]
fn a_new_topic_has_its_settings_in_the_same_batch() {
    let fixture = MirrorFixture::new(source_with_batches(1, 0));
    let settings = config_map(&[("cleanup.policy", "compact")]);
    let topics =
        vec![SourceTopic { name: "new".to_owned(), partitions: 1, settings, ..SourceTopic::default() }];
    let (catalog, id) = (SourceCatalog { topics, ..fixture.source.catalog() }, TopicId([9; 16]));
    let (records, _) =
        plan::follow(&fixture.image, CONTEXT, MIRROR_NAME, &catalog, (&[id], Default::default()));
    assert!(
        fixture
            .image
            .replayed(&records)
            .topic_config(LOCAL_BROKER, CONTEXT.static_config, id)
            .cleanup_policy
            .compact
    );
}

#[test]
fn a_note_names_each_quota_that_the_target_has_on_its_own() {
    let mut fixture = caught_up_mirror(source_with_batches(1, 0));
    let entity = QuotaEntity(vec![("user".to_owned(), None)]);
    let key = "producer_byte_rate".to_owned();
    let record = Record::ClientQuota { entity: entity.clone(), key: key.clone(), value: Some(100.0) };
    fixture.commit(Ok((vec![record], Vec::new())));
    for (source_rate, expected) in
        [(None, "Only this cluster has these quotas"), (Some(5.0), "What is set here wins")]
    {
        let quotas =
            Some(source_rate.map(|rate| ((entity.clone(), key.clone()), rate)).into_iter().collect());
        let findings = fixture.follow(&SourceCatalog { quotas, ..fixture.source.catalog() }).join("\n");
        assert!(findings.contains(expected), "{findings}");
    }
}
