//! Tests of the settings, ACLs and quotas that a mirror deliberately does not copy, and of the findings that it
//! reports instead.

use crate::copying::{copied, source};
use crate::following::{add, map};
use crate::source::{TOPIC, plain};
use crate::world::{CONTEXT, HERE, NAME, World, all, mirror};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{Offset, TopicId};
use highwater_core::metadata::{
    ConfigResource, Controller, FORMAT_FEATURE, Mirror, MirrorOptions, QuotaEntity, Record, resource_type,
};
use highwater_core::security::{Acl, Operation, Pattern, Permission, SecurityRecord};
use highwater_core::sorted::SortedSet;
use highwater_mirror::catalog::{Catalog, SourceTopic, fence};
use highwater_mirror::finding::{Finding, Verdict, merged};
use highwater_mirror::plan;
use highwater_mirror::settings::TopicCopy;
use highwater_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResource, AlterableConfig, CreatableTopic, CreateTopicsRequest,
};
use std::time::Duration;

fn settings(world: &World) -> &ConfigMap {
    world.image.config(&ConfigResource::Topic(world.id(0).topic_id))
}

/// Changes one setting of the mirror topic, as an operator would. Returns the controller's error message if it
/// rejects the change.
fn alter(world: &mut World, name: &str, value: &str) -> Result<(), String> {
    let mut wanted = settings(world).clone();
    wanted.insert(name.to_owned(), value.to_owned());
    let configs =
        wanted.into_iter().map(|(name, value)| AlterableConfig { name, value: Some(value) }).collect();
    let resources = vec![AlterConfigsResource {
        resource_type: resource_type::TOPIC,
        resource_name: TOPIC.to_owned(),
        configs,
    }];
    let request = AlterConfigsRequest { resources, validate_only: false };
    let mut plan = Controller::new(world.image.clone()).plan_alter_configs(CONTEXT, &request);
    add(world, plan.records);
    plan.response.responses.remove(0).error_message.map_or(Ok(()), Err)
}

fn follow_settings(world: &mut World, at_source: &[(&str, &str)]) -> Vec<String> {
    world.source.topic.settings = map(at_source);
    world.follow(&world.source.catalog())
}

#[test]
fn a_setting_that_is_made_here_is_refused_unless_it_is_excluded() {
    let mut world = World::new(source(1, 0));
    assert!(alter(&mut world, "retention.ms", "5").unwrap_err().contains("--exclude-settings retention.ms"));
    let options =
        MirrorOptions { excluded_settings: vec!["retention.ms".to_owned()], ..MirrorOptions::default() };
    let older = world.image.replayed(&[Record::Feature { name: FORMAT_FEATURE.to_owned(), level: 6 }]);
    assert!(
        plan::set_options(&older, CONTEXT, NAME, &options).unwrap_err().message.contains("features upgrade")
    );
    let record = plan::set_options(&world.image, CONTEXT, NAME, &options).unwrap();
    add(&mut world, Vec::from_iter(record));
    alter(&mut world, "retention.ms", "5").unwrap();
    let found = follow_settings(&mut world, &[("retention.ms", "9")]);
    assert_eq!(found, ["Excluded riders: retention.ms is 5 instead of 9, by --exclude-settings."]);
}

#[test]
fn nothing_at_the_source_empties_a_copy_that_keeps_records_longer() {
    let mut source = source(1, 0);
    source.topic.settings = map(&[("retention.ms", "5000"), ("cleanup.policy", "compact")]);
    let mut world = World::with(source, &Mirror { keeps_longer: true, ..mirror() });
    let found = follow_settings(
        &mut world,
        &[
            ("retention.ms", "1"),
            ("retention.bytes", "1"),
            ("max.compaction.lag.ms", "1"),
            ("cleanup.policy", "delete"),
        ],
    );
    assert_eq!(*settings(&world), map(&[("retention.ms", "5000"), ("cleanup.policy", "compact")]));
    assert!(found[0].starts_with("Differs riders: cleanup.policy is compact instead of delete"), "{found:?}");
    alter(&mut world, "cleanup.policy", "delete").unwrap();

    assert!(alter(&mut world, "retention.ms", "4000").unwrap_err().contains("only rises"));
    alter(&mut world, "retention.ms", "9000").unwrap();
    for (theirs, ours) in [("8000", "9000"), ("-1", "-1"), ("1", "-1")] {
        follow_settings(&mut world, &[("retention.ms", theirs)]);
        assert_eq!(settings(&world)["retention.ms"], ours);
    }
}

#[test]
fn of_two_defaults_that_protect_records_the_safer_one_applies() {
    const LEAST: &str = "min.insync.replicas";
    let world = World::new(source(1, 0));
    for (ours, theirs, set) in
        [("1", "2", Some("2")), ("2", "1", None), ("2", "2", None), ("1", "5", Some("3"))]
    {
        let (fixed, options) = (map(&[(LEAST, ours)]), &MirrorOptions::default());
        let layers = &world.image.layers(HERE, &fixed);
        let copy = TopicCopy { layers, present: None, replicas: 3, keeps_longer: false, options };
        let translated =
            copy.translate(&SourceTopic { defaults: map(&[(LEAST, theirs)]), ..SourceTopic::default() });
        assert_eq!(translated.settings.get(LEAST).map(String::as_str), set, "{ours} in the target, {theirs} at the source");
        assert_eq!(translated.findings.is_empty(), set.unwrap_or(ours) == theirs);
    }
}

#[test]
fn a_paused_mirror_changes_nothing_and_names_each_difference() {
    let mut world = World::new(source(1, 0));
    world.commit(plan::pause(&world.image, &all()));
    world.source.logs.push(Default::default());
    world.source.topic.settings = map(&[("retention.ms", "1")]);
    let mut catalog =
        Catalog { acls: Some([allow("app", "a")].into_iter().collect()), ..world.source.catalog() };
    catalog.topics.push(SourceTopic { name: "zones".to_owned(), partitions: 1, ..SourceTopic::default() });
    let before = world.image.clone();
    let found = world.follow(&catalog);
    assert_eq!(
        found.iter().filter(|it| it.starts_with("Differs") && it.contains("paused")).count(),
        4,
        "{found:?}"
    );
    assert_eq!(world.image, before);
}

fn allow(user: &str, topic: &str) -> Acl {
    Acl { permission: Permission::Allow, operation: Operation::All, ..deny(user, topic) }
}

fn deny(user: &str, topic: &str) -> Acl {
    Acl { principal: format!("User:{user}"), ..fence(topic) }
}

fn follow_acls(world: &mut World, acls: &[Acl]) -> Vec<String> {
    world.follow(&Catalog { acls: Some(acls.iter().cloned().collect()), ..world.source.catalog() })
}

#[test]
fn a_denial_of_writes_comes_along_only_if_it_is_as_old_as_the_grants() {
    let mut world = copied(source(1, 0));
    let mut acls = vec![allow("*", TOPIC), deny("intern", TOPIC), fence("later")];
    assert!(follow_acls(&mut world, &acls).iter().any(|it| it.contains("no authorizer")));
    let is_here = |world: &World, acl: &Acl| world.image.security().acls.contains(acl);
    assert_eq!(Vec::from_iter(acls.iter().map(|acl| is_here(&world, acl))), [true, true, false]);

    let everything = Acl { operation: Operation::All, ..deny("gone", TOPIC) };
    let late = [
        fence(TOPIC),
        deny("app", TOPIC),
        Acl { pattern: Pattern::Prefixed, ..deny("app", "rid") },
        everything,
    ];
    acls.extend(late.clone());
    let found = follow_acls(&mut world, &acls);
    assert!(late.iter().all(|acl| !is_here(&world, acl)));
    assert!(
        is_here(&world, &Acl { operation: Operation::Read, ..deny("gone", TOPIC) }),
        "reads are denied in the target too"
    );
    assert_eq!(
        found
            .iter()
            .filter(|it| it.starts_with("Note") && it.contains("ACL") && !it.contains("authorizer"))
            .count(),
        4,
        "{found:?}"
    );

    world.commit(plan::fail_over(&world.image, &all(), &Default::default()));
    let readers = Acl { operation: Operation::Read, ..deny("app", TOPIC) };
    acls.push(readers.clone());
    let found = follow_acls(&mut world, &acls);
    assert!(found.iter().all(|it| !it.contains("has removed")), "{found:?}");
    assert!(!is_here(&world, &readers), "the source is being decommissioned");
}

#[test]
fn a_writer_whose_grant_the_source_removes_keeps_only_the_right_to_write() {
    let mut world = copied(source(1, 0));
    let by_prefix = Acl { pattern: Pattern::Prefixed, ..allow("kept", "rid") };
    follow_acls(&mut world, &[allow("app", TOPIC), allow("kept", TOPIC)]);
    let found = follow_acls(&mut world, std::slice::from_ref(&by_prefix));
    assert_eq!(
        found.iter().filter(|it| it.contains("so that the producer can move")).count(),
        1,
        "{found:?}"
    );
    let writes = Acl { operation: Operation::Write, ..allow("app", TOPIC) };
    let here = |world: &World| SortedSet::from_iter(world.image.security().acls.iter().cloned());
    assert_eq!(here(&world), [by_prefix.clone(), writes.clone()].into_iter().collect());

    add(&mut world, vec![Record::Security(SecurityRecord::Acl(writes, false))]);
    let found = follow_acls(&mut world, std::slice::from_ref(&by_prefix));
    assert_eq!((here(&world).len(), found.len()), (1, 1), "{found:?}");

    let found = follow_settings(&mut world, &[("max.message.bytes", "1")]);
    assert!(settings(&world).is_empty() && found[0].contains("shut all producers out"), "{found:?}");
}

#[test]
fn a_denial_that_would_also_hit_other_topics_holds_the_promotion_up() {
    let mut world = copied(source(1, 0));
    let topics = vec![CreatableTopic {
        name: "own".to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    }];
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let records = Controller::new(world.image.clone())
        .plan_create_topics(CONTEXT, &request, &[TopicId([9; 16])])
        .records;
    add(&mut world, records);
    let found = follow_acls(&mut world, &[allow("*", "*"), deny("intern", "*")]);
    assert!(found[0].starts_with("Differs") && found[0].contains("would also apply to own"), "{found:?}");
}

#[test]
fn quotas_and_settings_of_groups_follow_until_they_are_changed_here() {
    const LOCK: &str = "share.record.lock.duration.ms";
    let user = QuotaEntity(vec![("user".to_owned(), Some("ada".to_owned()))]);
    let (group, key) = (ConfigResource::Group("g".to_owned()), "producer_byte_rate".to_owned());
    let follow = |world: &mut World, value: Option<u32>| {
        let quotas =
            Some(value.map(|value| ((user.clone(), key.clone()), value.into())).into_iter().collect());
        let group_settings = Some(
            value.map(|value| (("g".to_owned(), LOCK.to_owned()), value.to_string())).into_iter().collect(),
        );
        world.follow(&Catalog { quotas, group_settings, ..world.source.catalog() });
        let quota = world.image.quota(&user).and_then(|quota| quota.get(&key)).map(f64::to_string);
        assert_eq!(quota.as_ref(), world.image.config(&group).get(LOCK));
        quota
    };
    let mut world = World::new(source(1, 0));
    for value in [Some(20_000), Some(21_000), None, Some(22_000)] {
        assert_eq!(follow(&mut world, value), value.map(|value| value.to_string()));
    }
    let own = vec![
        Record::ClientQuota { entity: user.clone(), key: key.clone(), value: Some(25_000.0) },
        Record::Config { resource: group.clone(), name: LOCK.to_owned(), value: Some("25000".to_owned()) },
    ];
    add(&mut world, own);
    for value in [Some(22_000), Some(23_000), None] {
        assert_eq!(follow(&mut world, value).as_deref(), Some("25000"));
    }
}

#[test]
fn missed_offsets_outlive_their_leader_until_they_are_accepted() {
    let mut world = World::with(source(1, 1), &Mirror { keeps_longer: true, ..mirror() });
    let count = |world: &mut World| {
        let reports = world.reports();
        add(world, plan::note_progress(&world.image, CONTEXT, NAME, &reports));
        world.image.mirrors().missed(world.id(0).topic_id).iter().map(|missed| missed.count).sum::<i64>()
    };
    let miss = |world: &mut World| {
        let log = &mut world.source.logs[0];
        log.append(&plain("never copied", 5));
        log.start = log.end;
        log.append(&plain("copied", 1));
        world.elect(0);
        world.run(500);
    };
    world.run(100);
    for expected in [5, 10] {
        miss(&mut world);
        assert_eq!(count(&mut world), expected);
        world.elect(0);
        world.run(100);
        assert_eq!(count(&mut world), expected);
    }
    let reports = world.reports();
    world.commit(plan::accept_missed(&world.image, &all(), &reports));
    assert_eq!(count(&mut world), 0);
    miss(&mut world);
    assert_eq!((count(&mut world), world.report(0).end), (5, Offset(21)));
}

#[test]
fn the_settings_of_many_topics_are_read_in_turns() {
    let topic = |number| SourceTopic { name: format!("t{number:03}"), ..SourceTopic::default() };
    let catalog = Catalog { topics: (0..500).map(topic).collect(), listed_items: 500, ..Catalog::default() };
    assert_eq!(catalog.rest(), Duration::from_secs(10));
    let (mut next, mut read) = (0, Vec::new());
    for _ in 0..32 {
        read.extend(catalog.topics_to_reread(&mut next, catalog.rest()));
    }
    assert_eq!(read.len(), 512);
    assert!(catalog.topics.iter().all(|topic| read.contains(&topic.name)));
}

#[test]
fn findings_that_are_summed_up_still_hold_their_topics_up() {
    let finding =
        |number| Finding::of_topic(Verdict::Differs, &format!("t{number}"), format!("fault {number}"));
    let notes = ["a", "b"].map(|topic| Finding::of_topic(Verdict::Note, topic, "the same."));
    assert_eq!(merged(notes.clone())[0].to_string(), "a, b: the same.");
    let all = merged((0..300).map(finding).chain(notes));
    assert_eq!(all.len(), 102);
    for number in 0..300 {
        let about = all.iter().filter_map(|it| it.within(|topic| topic == format!("t{number}")));
        assert_eq!(Vec::from_iter(about.map(|it| it.verdict)), [Verdict::Differs]);
    }
}

#[test]
fn a_share_group_whose_dead_letter_topic_is_a_copy_is_named() {
    let mut world = World::new(source(1, 0));
    let key = ("workers".to_owned(), "errors.deadletterqueue.topic.name".to_owned());
    let group_settings = Some([(key, TOPIC.to_owned())].into_iter().collect());
    let found = world.follow(&Catalog { group_settings, ..world.source.catalog() });
    assert!(found.concat().contains("Move the share group workers with the producers"), "{found:?}");
}
