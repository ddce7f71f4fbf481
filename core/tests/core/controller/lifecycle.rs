//! Tests committing and abandoning records, broker restarts and producer id allocation, and that the metadata
//! image equals the replay of its log.

use super::*;
use highwater_core::metadata::peer::BrokerRejection;

#[test]
fn uncommitted_records_are_visible_to_plans_but_not_to_readers() {
    let mut harness = ControllerHarness::new(&[]);
    let before = harness.image().clone();
    let request = CreateTopicsRequest { topics: vec![topic("t", 1, 1)], ..Default::default() };
    let plan = |harness: &ControllerHarness| {
        harness.controller.plan_create_topics(harness.context(), &request, &[TopicId([9; 16])])
    };
    let first = plan(&harness);
    let end = harness.controller.on_appended(first.records.clone());
    assert_eq!(*harness.image(), before, "readers do not see the uncommitted topic");
    assert_eq!(
        plan(&harness).response.topics[0].error_code,
        ErrorCode::TopicAlreadyExists,
        "the next plan sees the uncommitted topic"
    );
    assert!(harness.controller.on_committed(Offset(end.0 - 1)).is_none(), "a partial batch is not committed");
    harness.controller.assert_invariants();
    harness.controller.discard_pending();
    assert_eq!(
        plan(&harness).response.topics[0].error_code,
        ErrorCode::None,
        "the abandoned topic does not exist"
    );
    let end = harness.controller.on_appended(first.records.clone());
    let committed = harness.controller.on_committed(end).expect("the batch is committed");
    assert_eq!(committed.records, first.records);
    assert!(committed.image.topic("t").is_some());
}

#[test]
fn a_restart_after_an_unclean_stop_is_an_election() {
    let mut harness = ControllerHarness::new(&[]);
    harness.create_one(topic("t", 2, 1));
    let epoch = |harness: &ControllerHarness| {
        let topic = harness.image().topic("t").expect("the topic exists");
        topic.partitions.get(&PartitionIndex(1)).expect("the topic has two partitions").leader_epoch
    };
    let first = harness.image().broker(NODE).expect("registered").epoch;
    let second = harness.register(1, [2; 16], false);
    assert!(second > first);
    assert_eq!(epoch(&harness), LeaderEpoch(0), "a clean stop loses nothing");
    harness.register(1, [3; 16], true);
    assert_eq!(epoch(&harness), LeaderEpoch(1));
}

#[test]
fn producer_ids_are_allocated_once() {
    let mut harness = ControllerHarness::new(&[]);
    let epoch = harness.image().broker(NODE).expect("registered").epoch;
    let mut next = ProducerId(0);
    for _ in 0..3 {
        let plan = harness.controller.plan_allocate_producer_ids(NODE, epoch);
        let block = harness.commit(plan).expect("the epoch is right");
        assert_eq!(block.first, next);
        next = ProducerId(block.first.0 + block.len);
    }
    let stale = harness.controller.plan_allocate_producer_ids(NODE, BrokerEpoch(epoch.0 - 1));
    assert_eq!((stale.records, stale.response), (Vec::new(), Err(BrokerRejection::StaleBrokerEpoch)));
}

#[derive(Clone, Debug)]
enum ControllerTestStep {
    CreateTopic(u8, i32, bool),
    DeleteTopic(u8),
    AddPartitions(u8, i32),
    AlterConfig(u8, i8, u16),
    AlterQuota(u8, bool),
    Restart(u8, bool),
    AllocateProducerIds,
    Abandon,
    Commit,
}

fn step() -> impl Strategy<Value = ControllerTestStep> {
    let name = 0u8..12;
    prop_oneof![
        4 => (name.clone(), 1i32..6, any::<bool>()).prop_map(|(n, p, c)| ControllerTestStep::CreateTopic(n, p, c)),
        2 => name.clone().prop_map(ControllerTestStep::DeleteTopic),
        1 => (name.clone(), 1i32..9).prop_map(|(n, p)| ControllerTestStep::AddPartitions(n, p)),
        2 => (name.clone(), 0i8..2, any::<u16>()).prop_map(|(n, o, v)| ControllerTestStep::AlterConfig(n, o, v)),
        1 => (name.clone(), any::<bool>()).prop_map(|(n, r)| ControllerTestStep::AlterQuota(n, r)),
        1 => (name, any::<bool>()).prop_map(|(n, u)| ControllerTestStep::Restart(n, u)),
        1 => Just(ControllerTestStep::AllocateProducerIds),
        1 => Just(ControllerTestStep::Abandon),
        3 => Just(ControllerTestStep::Commit),
    ]
}

/// Returns the metadata records with which the controller would carry out `step`, without appending them.
/// `Abandon` and `Commit` need none. `step_index` makes the ids of new topics unique.
fn plan_step(harness: &ControllerHarness, step: &ControllerTestStep, step_index: usize) -> Vec<Record> {
    let name = |n: u8| format!("topic.{n}");
    match step {
        ControllerTestStep::CreateTopic(n, partitions, config) => {
            let mut topic = topic(&name(*n), *partitions, 1);
            if *config {
                topic = with_config(topic, "retention.ms", Some("5"));
            }
            let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
            let id = TopicId((step_index as u128 + 1).to_be_bytes());
            harness.controller.plan_create_topics(harness.context(), &request, &[id]).records
        }
        ControllerTestStep::DeleteTopic(n) => {
            let request = DeleteTopicsRequest { topic_names: vec![name(*n)], ..Default::default() };
            harness.controller.plan_delete_topics(harness.context(), &request).records
        }
        ControllerTestStep::AddPartitions(n, count) => {
            let topics = vec![CreatePartitionsTopic { name: name(*n), count: *count, assignments: None }];
            harness
                .controller
                .plan_create_partitions(&CreatePartitionsRequest { topics, ..Default::default() })
                .records
        }
        ControllerTestStep::AlterConfig(n, operation, value) => {
            let config = IncrementalAlterConfigsRequestAlterableConfig {
                name: "segment.ms".into(),
                config_operation: *operation,
                value: Some((i32::from(*value) + 1).to_string()),
            };
            let resource = IncrementalAlterConfigsRequestResource {
                resource_type: TOPIC,
                resource_name: name(*n),
                configs: vec![config],
            };
            let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
            harness.controller.plan_incremental_alter_configs(harness.context(), &request).records
        }
        ControllerTestStep::AlterQuota(n, remove) => {
            let entity = vec![EntityData { entity_type: "user".into(), entity_name: Some(name(*n)) }];
            let ops = vec![OpData { key: "producer_byte_rate".into(), value: 7.0, remove: *remove }];
            let entries = vec![AlterClientQuotasRequestEntryData { entity, ops }];
            harness
                .controller
                .plan_alter_client_quotas(&AlterClientQuotasRequest { entries, validate_only: false })
                .records
        }
        ControllerTestStep::Restart(n, after_unclean_stop) => {
            let before = harness.controller.latest().broker(NODE).map(|registration| registration.epoch);
            let announced = RegisterBroker {
                directory_id: [1; 16],
                endpoints: Vec::new(),
                rack: None,
                features: Vec::new(),
                clean_shutdown_epoch: before.filter(|_| !after_unclean_stop),
            };
            let registration =
                BrokerRegistrationAttempt { id: NODE, incarnation: [*n; 16], request: announced };
            harness.controller.plan_register_only_broker(&registration).records
        }
        ControllerTestStep::AllocateProducerIds => {
            let epoch = harness.controller.latest().broker(NODE).expect("registered").epoch;
            harness.controller.plan_allocate_producer_ids(NODE, epoch).records
        }
        ControllerTestStep::Abandon | ControllerTestStep::Commit => Vec::new(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn the_image_is_the_replay_of_the_log(steps in prop::collection::vec(step(), 1..120)) {
        let mut harness = ControllerHarness::new(&[]);
        // The encoded records, as on disk. `Abandon` discards the uncommitted ones.
        let mut log: Vec<Vec<u8>> = Vec::new();
        let base = harness.image().clone();
        for (step_index, step) in steps.iter().enumerate() {
            let committed = usize::try_from(harness.image().offset().0 - base.offset().0).expect("the image is not older than the base");
            match step {
                ControllerTestStep::Abandon => {
                    harness.controller.discard_pending();
                    log.truncate(committed);
                }
                ControllerTestStep::Commit => {
                    let end = harness.controller.latest().offset();
                    let _ = harness.controller.on_committed(end);
                }
                step => {
                    let records = plan_step(&harness, step, step_index);
                    if !records.is_empty() {
                        log.extend(records.iter().map(Record::encode));
                        harness.controller.on_appended(records);
                    }
                }
            }
            harness.controller.assert_invariants();
        }
        let records: Vec<_> = log.iter().map(|bytes| Record::decode(bytes).expect("written above")).collect();
        prop_assert_eq!(&base.replayed(&records), harness.controller.latest());
        let snapshot = harness.controller.latest().snapshot();
        let restored = MetadataImage::restore(&snapshot, harness.controller.latest().offset());
        prop_assert_eq!(&restored, harness.controller.latest());
        restored.assert_invariants();
    }
}

#[test]
fn ten_thousand_topics_share_what_does_not_change() {
    let mut harness = ControllerHarness::new(&[]);
    let mut images = Vec::new();
    for i in 0..10_000u32 {
        let request =
            CreateTopicsRequest { topics: vec![topic(&format!("t-{i}"), 1, 1)], ..Default::default() };
        let id = TopicId((u128::from(i) + 1).to_be_bytes());
        let plan = harness.controller.plan_create_topics(harness.context(), &request, &[id]);
        let end = harness.controller.on_appended(plan.records);
        let committed = harness.controller.on_committed(end).expect("the batch is committed");
        // Retain some old images while new ones are built, as readers do.
        if i % 100 == 0 {
            images.push(committed.image);
        }
    }
    assert_eq!(harness.image().topic_count(), 10_000);
    assert!(images.iter().zip((1..).step_by(100)).all(|(image, count)| image.topic_count() == count));
    harness.controller.assert_invariants();
}
