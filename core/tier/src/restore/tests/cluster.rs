//! Tests how the controller of the new cluster applies a restore plan.

use super::*;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::ids::BrokerEpoch;
use highwater_core::metadata::{
    BrokerRegistration, BrokerState, Controller, FORMAT_FEATURE, FORMAT_NEWEST, PlanContext, QuotaEntity,
};
use highwater_core::security::scram::{Hash, ScramCredential};
use highwater_core::security::{Acl, Operation, PatternType, Permission, ResourceType, SecurityRecord};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::RestoreResponse;

/// The metadata of an initially empty cluster that has an object store and is the target of a restore.
struct NewCluster {
    image: MetadataImage,
}

impl NewCluster {
    fn with_brokers(brokers: i32) -> Self {
        let mut image = MetadataImage::default();
        image.replay(&Record::Cluster { id: "new".to_owned() });
        image.replay(&Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_NEWEST });
        for id in (1..=brokers).map(BrokerId) {
            let registration = BrokerRegistration {
                incarnation: [1; 16],
                epoch: BrokerEpoch(1),
                endpoints: Vec::new(),
                rack: None,
                state: BrokerState::Active,
                directory_id: [1; 16],
                features: Vec::new(),
            };
            image.replay(&Record::RegisterBroker { id, registration });
        }
        Self { image }
    }

    fn topic(&mut self, name: &str, id: TopicId) {
        let partition = TopicPartition { topic_id: id, partition: PartitionIndex(0) };
        self.image.replay(&Record::Topic { id, name: name.to_owned() });
        self.image.replay(&Record::Partition {
            partition,
            state: PartitionState::new(vec![BrokerId(1)], vec![BrokerId(1)]),
        });
    }

    fn restore(&mut self, restoration: &RestorePayload) -> RestoreResponse {
        let fixed = ConfigMap::from([("highwater.tiering.url".to_owned(), "file:///store".to_owned())]);
        let restoration = RestorePayload::decode(&restoration.encode()).unwrap();
        let plan = Controller::new(self.image.clone())
            .plan_restore(PlanContext { node: BrokerId(1), static_config: &fixed }, &restoration);
        assert!(
            plan.records.is_empty() || plan.response.error_code == ErrorCode::None,
            "a rejected restore changes nothing"
        );
        self.image = self.image.replayed(&plan.records);
        self.image.assert_invariants();
        plan.response
    }

    fn setting(&self, resource: &ConfigResource, name: &str) -> Option<&str> {
        self.image.config(resource).get(name).map(String::as_str)
    }
}

fn user(name: &str, hash: Hash, salt: u8) -> Record {
    let credential = ScramCredential::new(hash, vec![salt], 4096, b"salted");
    Record::Security(SecurityRecord::Credential(name.to_owned(), hash, Some(credential)))
}

fn acl(principal: &str) -> Record {
    let acl = Acl {
        resource_type: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: "orders".to_owned(),
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    Record::Security(SecurityRecord::Acl(acl, true))
}

#[test]
fn restore_into_smaller_cluster_preserves_topic_ids_and_advances_epochs() {
    let mut lost = LostCluster::default();
    let settings = [("min.insync.replicas", "3"), ("leader.replication.throttled.replicas", "0:7")];
    let orders = lost.topic("orders", 2, &settings);
    lost.save(orders[0], &plain_batches(3), 3);
    lost.replay(&Record::ProducerIds { next: ProducerId(3000) });
    let plan = lost.plan(OPTIONS);
    let mut new = NewCluster::with_brokers(2);

    let notes = new.restore(&plan.restoration).notes;
    assert!(
        notes[0].contains("factor is lowered to 2") && notes[1].contains("replicas is lowered to 2"),
        "{notes:?}"
    );
    let state = new.image.partition(orders[0]).unwrap();
    assert!(state.replicas.len() == 2 && state.replicas.iter().all(|id| id.0 <= 2), "{state:?}");
    assert!(state.leader_epoch.0 > 4 + LEADER_EPOCH_LEAP);
    assert_eq!(new.image.pointer(orders[0]).map(|pointer| pointer.end), Some(Offset(3)));
    let topic_settings = Vec::from_iter(
        new.image.config(&ConfigResource::Topic(orders[0].topic_id)).iter().map(|(k, v)| format!("{k}={v}")),
    );
    assert_eq!(topic_settings, ["min.insync.replicas=2", "remote.storage.enable=true"]);
    assert!(new.image.producer_id_floor().0 > 3000, "brokers discard their old producer id blocks");

    let before = new.image.clone();
    assert_eq!(new.restore(&plan.restoration), RestoreResponse::default(), "the request is idempotent");
    assert_eq!(new.image, before);

    // If the new cluster is lost before its first backup, the next cluster's epochs and producer ids must
    // exceed its values too.
    let second_restoration = lost.plan(RestoreOptions { generation: 2, ..OPTIONS }).restoration;
    assert!(
        second_restoration.topics[0].partitions[0].leader_epoch.0
            >= leader_epoch_of(&new, orders[0]) + LEADER_EPOCH_LEAP
    );
    assert!(second_restoration.next_producer_id.0 >= new.image.next_producer_id().0 + PRODUCER_ID_JUMP);
}

fn leader_epoch_of(new: &NewCluster, partition: TopicPartition) -> i32 {
    new.image.partition(partition).unwrap().leader_epoch.0
}

#[test]
fn restore_preserves_existing_settings_and_users_of_the_new_cluster() {
    let (broker_default, group) =
        (ConfigResource::BrokerDefault, ConfigResource::Group("billing".to_owned()));
    let entity = QuotaEntity(vec![("user".to_owned(), Some("ada".to_owned()))]);
    let mut lost = LostCluster::default();
    for record in [
        user("admin", Hash::Sha256, 1),
        user("admin", Hash::Sha512, 1),
        user("ada", Hash::Sha512, 1),
        acl("User:ada"),
    ] {
        lost.replay(&record);
    }
    lost.replay(&Record::ClientQuota {
        entity: entity.clone(),
        key: "producer_byte_rate".to_owned(),
        value: Some(1e6),
    });
    lost.set_config(broker_default.clone(), "log.retention.ms", "-1");
    lost.set_config(broker_default.clone(), "message.max.bytes", "2000000");
    lost.set_config(broker_default.clone(), "highwater.tiering.secret.access.key", "old key");
    lost.set_config(ConfigResource::Broker(BrokerId(1)), "highwater.broker.drained", "true");
    lost.set_config(group.clone(), "share.auto.offset.reset", "earliest");
    let mut new = NewCluster::with_brokers(1);
    let existing_setting = Record::Config {
        resource: broker_default.clone(),
        name: "message.max.bytes".to_owned(),
        value: Some("3000000".to_owned()),
    };
    new.image = new.image.replayed(&[user("admin", Hash::Sha512, 2), acl("User:admin"), existing_setting]);
    let admin = new.image.security().credentials.get(&(Hash::Sha512, "admin".to_owned())).cloned();

    assert_eq!(new.restore(&lost.plan(OPTIONS).restoration).notes.len(), 2);
    let security = new.image.security();
    let users = Vec::from_iter(security.credentials.iter().map(|((hash, user), _)| (*hash, user.as_str())));
    assert_eq!(users, [(Hash::Sha512, "ada"), (Hash::Sha512, "admin")]);
    assert_eq!(security.credentials.get(&(Hash::Sha512, "admin".to_owned())).cloned(), admin);
    assert_eq!(security.acls.iter().count(), 2);
    assert!(new.image.quota(&entity).is_some());
    assert_eq!(new.setting(&broker_default, "log.retention.ms"), Some("-1"));
    assert_eq!(new.setting(&broker_default, "message.max.bytes"), Some("3000000"));
    assert_eq!(new.setting(&broker_default, "highwater.tiering.secret.access.key"), None);
    assert_eq!(new.setting(&ConfigResource::Broker(BrokerId(1)), "highwater.broker.drained"), None);
    assert_eq!(new.setting(&group, "share.auto.offset.reset"), Some("earliest"));
}

#[test]
fn existing_user_topics_and_schemas_block_a_restore_but_other_internal_topics_do_not() {
    let mut lost = LostCluster::default();
    let offsets = lost.topic(OFFSETS_TOPIC, 3, &[("cleanup.policy", "compact")]);
    let mut restoration = lost.plan(OPTIONS).restoration;
    let schemas = RestoredTopic {
        id: SCHEMAS_TOPIC_ID,
        name: SCHEMAS_TOPIC.to_owned(),
        ..restoration.topics[0].clone()
    };
    restoration.topics.push(schemas);

    for (name, id) in [("early", TopicId([70; 16])), (SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID)] {
        let mut new = NewCluster::with_brokers(1);
        new.topic(name, id);
        let rejection = new.restore(&restoration);
        assert_eq!(rejection.error_code, ErrorCode::TopicAlreadyExists);
        assert!(rejection.error_message.unwrap().contains(name));
    }
    let mut new = NewCluster::with_brokers(1);
    new.topic(OFFSETS_TOPIC, TopicId([70; 16]));
    new.topic(TRANSACTIONS_TOPIC, TopicId([71; 16]));
    assert_eq!(new.restore(&restoration).error_code, ErrorCode::None);
    assert_eq!(new.image.topic(OFFSETS_TOPIC).unwrap().id, offsets[0].topic_id);
}

#[test]
fn restoring_a_deleted_topic_overwrites_nothing() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 1, &[])[0];
    lost.topic("other", 1, &[]);
    lost.replay(&acl("User:ada"));
    let restoration_as = |name| {
        lost.plan_with_scope(
            RestoreScope::Topic(orders.topic_id, name),
            RestoreOptions { generation: 0, ..OPTIONS },
        )
        .restoration
    };
    let mut new = NewCluster::with_brokers(3);
    new.topic("orders", TopicId([70; 16]));

    assert_eq!(new.restore(&restoration_as("orders")).error_code, ErrorCode::TopicAlreadyExists);
    for _ in 0..2 {
        assert_eq!(new.restore(&restoration_as("orders-old")).error_code, ErrorCode::None);
    }
    assert_eq!(new.restore(&restoration_as("orders-older")).error_code, ErrorCode::TopicAlreadyExists);
    assert_eq!((new.image.topic_count(), new.image.security().acls.iter().count()), (2, 0));
    assert!(leader_epoch_of(&new, orders) > LEADER_EPOCH_LEAP);
}

#[test]
fn invalid_request_is_rejected_and_never_reaches_the_log() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 1, &[])[0];
    lost.save(orders, &plain_batches(1), 1);
    let valid = lost.plan(OPTIONS).restoration;
    let mistakes: [fn(&mut RestorePayload); 11] = [
        |it| it.topics.push(it.topics[0].clone()),
        |it| it.topics.push(RestoredTopic { name: "same-id".to_owned(), ..it.topics[0].clone() }),
        |it| it.topics[0].name = "../orders".to_owned(),
        |it| it.topics[0].id = SCHEMAS_TOPIC_ID,
        |it| it.topics[0].partitions.clear(),
        |it| it.topics[0].replication_factor = 0,
        |it| it.topics[0].partitions[0].leader_epoch = LeaderEpoch(i32::MAX),
        |it| it.topics[0].partitions[0].pointer.as_mut().unwrap().manifest = None,
        |it| it.topics[0].settings.extend([("retention.ms".to_owned(), "long".to_owned())]),
        |it| it.records.push(Record::Cluster { id: "old".to_owned() }),
        |it| (it.generation, it.records) = (None, vec![acl("User:ada")]),
    ];
    for (number, mistake) in mistakes.into_iter().enumerate() {
        let mut invalid = valid.clone();
        mistake(&mut invalid);
        assert!(NewCluster::with_brokers(1).restore(&invalid).error_code.is_error(), "mistake {number}");
    }
}

#[test]
fn ten_thousand_partitions_fit_into_one_batch() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 1, &[])[0];
    lost.save(orders, &plain_batches(1), 1);
    let mut restoration = lost.plan(OPTIONS).restoration;
    let partitions = &mut restoration.topics[0].partitions;
    *partitions = vec![partitions[0].clone(); 10_000];
    assert_eq!(NewCluster::with_brokers(3).restore(&restoration).error_code, ErrorCode::None);
}

#[test]
fn mirror_topic_is_restored_as_promoted_and_the_backup_omits_credentials() {
    use highwater_core::metadata::{Mirror, MirrorPhase, MirrorRecord, MirrorTopic};
    use highwater_core::replica::is_promoted;

    let mut lost = LostCluster::default();
    let (copied, regular) = (lost.topic("copied", 1, &[])[0], lost.topic("own", 1, &[])[0]);
    let mirror = Mirror {
        bootstrap: "source:9092".to_owned(),
        client: "the password".into(),
        cluster_id: "source".to_owned(),
        topics: ".*".to_owned(),
        groups: ".*".to_owned(),
        should_copy_rules: true,
        has_local_retention: false,
        bytes_per_second_max: None,
        interval_ms: 5000,
        is_paused: false,
        schemas_url: None,
    };
    let topic = MirrorTopic {
        mirror: "old".to_owned(),
        source_id: TopicId([9; 16]),
        phase: MirrorPhase::Copying,
        is_paused: false,
        is_fenced: false,
        attempt: 0,
        caught_up_at: None,
        truncations: Vec::new(),
    };
    lost.replay(&Record::Mirror(MirrorRecord::Mirror("old".to_owned(), Some(Box::new(mirror)))));
    lost.replay(&Record::Mirror(MirrorRecord::Topic(copied.topic_id, Some(Box::new(topic)))));
    let (_, bytes) = crate::backup::encode(0, &lost.image, WRITE_TIME);
    let backup_contains = |text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    assert!(backup_contains("source:9092") && !backup_contains("the password"));

    let mut new = NewCluster::with_brokers(3);
    new.restore(&lost.plan(OPTIONS).restoration);
    let is_promoted = |partition| is_promoted(new.image.partition(partition).unwrap().leader_epoch);
    assert!(is_promoted(copied) && !is_promoted(regular) && new.image.mirrors().is_empty());
}

#[test]
fn a_restored_cluster_remembers_the_copied_grants_that_were_revoked() {
    use highwater_core::metadata::{
        CopiedRule, FORMAT_FEATURE, FORMAT_REDUNDANCY, MirrorRecord, SourceRecord,
    };

    let level = Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_REDUNDANCY };
    let grant = read_rule(Permission::Allow, "intern", "orders");
    let mut lost = LostCluster::default();
    lost.topic("orders", 1, &[]);
    lost.replay(&level);
    let entry = SourceRecord::Rule("source".to_owned(), CopiedRule::Acl(grant.clone()), true);
    lost.replay(&Record::Mirror(MirrorRecord::Source(Box::new(entry))));

    let mut new = NewCluster::with_brokers(3);
    new.image.replay(&level);
    assert_eq!(new.restore(&lost.plan(OPTIONS).restoration).error_code, ErrorCode::None);
    let rules = Vec::from_iter(new.image.mirrors().history().rules_of("source"));
    assert_eq!(rules, [&CopiedRule::RevokedGrant(grant)]);
}

/// Builds a rule on reading. A name that ends with a hyphen is a prefix.
fn read_rule(permission: Permission, user: &str, name: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern: if name.ends_with('-') { PatternType::Prefixed } else { PatternType::Literal },
        name: name.to_owned(),
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission,
    }
}

#[test]
fn a_copy_of_a_topic_receives_its_denials_and_no_wider_or_revoked_grant() {
    use Permission::{Allow, Deny};
    let record = |acl| Record::Security(SecurityRecord::Acl(acl, true));
    let mut lost = LostCluster::default();
    let id = lost.topic("salaries", 1, &[])[0].topic_id;
    for (permission, user) in [(Allow, "payroll"), (Allow, "intern"), (Deny, "analyst")] {
        lost.replay(&record(read_rule(permission, user, "salaries")));
    }
    let mut new = NewCluster::with_brokers(1);
    for (user, name) in
        [("payroll", "salaries"), ("analyst", "*"), ("guest", "public-"), ("successor", "salaries")]
    {
        new.image.replay(&record(read_rule(Allow, user, name)));
    }
    let mut restore_as = |name| {
        let mut restoration = lost.plan_with_scope(RestoreScope::Topic(id, name), OPTIONS).restoration;
        restoration.protection.default_access = highwater_core::metadata::restoration::DefaultAccess::Denied;
        new.restore(&restoration)
    };
    assert!(restore_as("public-salaries").error_message.unwrap().contains("User:guest"));
    assert!(restore_as("copy").notes.concat().contains("User:intern"));
    let rules = Vec::from_iter(new.image.security().acls.iter().filter(|acl| acl.name == "copy").cloned());
    assert_eq!(rules, [read_rule(Deny, "analyst", "copy"), read_rule(Allow, "payroll", "copy")]);
}
