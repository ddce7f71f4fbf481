//! For random ACLs, the web UI must show and allow exactly what the Kafka protocol does. The test encodes no
//! rules: it sends equivalent requests to both as the same user.

use super::super::super::client::produce_request;
use super::super::random_acls::{passes, random_acls};
use super::*;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_core::security::{Acl, AclFilter};
use std::collections::{BTreeMap, BTreeSet};

/// Each name is used for a topic, for a group with offsets in both topics, and for an open transaction.
const NAMES: [&str; 2] = ["a1", "b1"];
/// The name of the topic and the group that each round creates and deletes.
const SPARE: &str = "a2";
/// The default number of seeds. `HIGHWATER_ACL_SEEDS` overrides it.
const SEEDS: u64 = 18;

fn row<'a>(rows: &'a Value, key: &str, name: &str) -> &'a Value {
    rows.as_array().and_then(|rows| rows.iter().find(|row| row[key] == name)).unwrap_or(&Value::Null)
}

async fn registry(client: &Client, method: &str, target: String, body: Value) -> bool {
    let request = SchemaRegistryRequest { method: method.into(), target, body: body.to_string().into() };
    client.connection.schema_registry(&request).await.unwrap().status == 200
}

async fn populate(root: &Client) {
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest {
            coordinator_keys: vec!["any".to_owned()],
            key_type,
            ..Default::default()
        };
        with_retries("a coordinator", || async {
            accept(send_request(root, request.clone()).await.coordinators[0].error_code)
        })
        .await;
    }
    for name in NAMES {
        root.create_topic(name, 1, &[("retention.ms", "-1")]).await;
        root.append(name, 0, &[b"first"]).await.unwrap();
        for group in NAMES {
            with_retries("a commit", || reset(root, group, name)).await;
        }
        assert!(
            registry(root, "POST", format!("/subjects/{name}/versions"), json!({ "schema": "\"int\"" }))
                .await
        );
        let transactional_id = Some(name.to_owned());
        let init = InitProducerIdRequest {
            transactional_id: transactional_id.clone(),
            transaction_timeout_ms: 900_000,
            ..Default::default()
        };
        let producer = with_retries("an epoch", || async {
            let response = send_request(root, init.clone()).await;
            accept(response.error_code).map(|()| response)
        })
        .await;
        let (id, epoch) = (ProducerId(producer.producer_id), ProducerEpoch(producer.producer_epoch));
        let mut batch = BatchBuilder::new(Codec::None).idempotent(id, epoch, Sequence(0)).transactional();
        batch.push(highwater_broker::runtime::clock::Clock::wall(), None, Some(b"open"), &[]);
        let request =
            ProduceRequest { transactional_id, ..produce_request(name, 0, batch.build().bytes().clone()) };
        root.send_in(&request, 12).await.unwrap();
    }
}

struct Comparison {
    root: Client,
    ada: Client,
    tab: Tab,
    seed: u64,
    /// The outcomes (allowed or denied) that the protocol has returned for each check.
    verdicts: BTreeMap<&'static str, BTreeSet<bool>>,
    differences: Vec<String>,
}

impl Comparison {
    fn compare(&mut self, check: &'static str, by_protocol: bool, by_ui: bool, evidence: &Value) {
        self.verdicts.entry(check).or_default().insert(by_protocol);
        if by_protocol != by_ui {
            self.differences.push(format!(
                "seed {}, {check}: the protocol says {by_protocol}, the UI {evidence}",
                self.seed
            ));
        }
    }

    fn compare_field(&mut self, check: &'static str, by_protocol: bool, value: &Value) {
        self.compare(check, by_protocol, !value.is_null() && *value != false, value);
    }

    fn compare_view(&mut self, check: &'static str, by_protocol: bool, view: &str) -> Value {
        let (status, response) = self.tab.get(view);
        assert!(matches!(status, 200 | 403), "{view}: {status} {response}");
        self.compare(check, by_protocol, status == 200, &response);
        response
    }

    fn compare_action(&mut self, action: &'static str, by_protocol: bool, fields: Value) {
        let (status, response) = self.tab.act(action, fields);
        assert!(matches!(status, 200 | 403), "{action}: {status} {response}");
        self.compare(action, by_protocol, status == 200, &response);
    }

    async fn can_describe_log_dirs(&self) -> bool {
        passes(send_request(&self.ada, DescribeLogDirsRequest::default()).await.error_code)
    }

    async fn cluster(&mut self) {
        let overview = self.tab.get("overview").1;
        // The snapshot may still contain the previous seed's spare topic.
        let listed = self.ada.topics().await.keys().filter(|name| NAMES.contains(&name.as_str())).count();
        wait_until("the overview counts the listed topics", || {
            let spare = usize::from(self.tab.get(&format!("topic?name={SPARE}")).0 == 200);
            self.tab.get("overview").1["topics"] == listed + spare
        });
        self.compare_field(
            "disks",
            self.can_describe_log_dirs().await,
            &overview["nodes"][0]["disk_total_bytes"],
        );
        self.compare_field(
            "listeners",
            self.ada.broker_config("1", "listeners").await.is_some(),
            &self.tab.get("doors").1["doors"][0],
        );
        self.compare_view("mirrors", self.can_describe_log_dirs().await, "mirrors");
        let health = self.compare_view("health", self.can_describe_log_dirs().await, "health");
        for name in NAMES {
            let is_visible = self.can_describe_log_dirs().await && self.ada.topics().await.contains_key(name);
            self.compare("topic at risk", is_visible, health["risks"].to_string().contains(name), &health);
        }
        self.compare_view(
            "acls",
            passes(send_request(&self.ada, AclFilter::describe_all()).await.error_code),
            "acls",
        );
        self.compare_view(
            "users",
            passes(send_request(&self.ada, DescribeUserScramCredentialsRequest::default()).await.error_code),
            "users",
        );
    }

    /// Like any client, the UI describes a topic before it reads or writes. An ACL can deny only that step.
    async fn topic(&mut self, name: &str) {
        let is_listed = self.ada.topics().await.contains_key(name);
        let has_settings = self.ada.topic_config(name, "retention.ms").await.is_some();
        let can_read = is_listed && passes(self.ada.fetch(name, 0, 0).await.error_code);
        let can_write = is_listed && self.ada.append(name, 0, &[b"more"]).await.is_ok();
        let list = self.tab.get("topics").1;
        let page = self.compare_view("topic", is_listed, &format!("topic?name={name}"));
        for view in [row(&list["topics"], "name", name), &page] {
            self.compare_field("partitions", is_listed, &view["partitions"]);
            self.compare_field("own settings", is_listed && has_settings, &view["settings"]["retention.ms"]);
            self.compare_field("size", is_listed && self.can_describe_log_dirs().await, &view["bytes"]);
        }
        self.compare_field("may read", can_read, &page["may"]["read"]);
        self.compare_field("may write", can_write, &page["may"]["write"]);
        self.compare_view("settings", has_settings, &format!("settings?name={name}"));
        self.compare_view("record", can_read, &format!("record?topic={name}&partition=0&offset=0"));
        self.compare_view("records", can_read, &format!("records?topic={name}"));
        let sample = self.tab.get(&format!("carried?name={name}")).1;
        self.compare("carried", can_read, sample["records"].as_u64() > Some(0), &sample);
        let found = self.tab.get(&format!("search?topic={name}&export=jsonl")).1;
        self.compare("export", can_read, found.to_string().contains("first"), &found);
        let (status, sent) = self.tab.send("POST /api/records", &json!({ "topic": name, "value": "more" }));
        self.compare("send", can_write, status == 200, &sent);
    }

    async fn group(&mut self, name: &str) {
        let is_listed = send_request(&self.ada, ListGroupsRequest::default())
            .await
            .groups
            .iter()
            .any(|it| it.group_id == name);
        let group = OffsetFetchRequestGroup { group_id: name.to_owned(), topics: None, ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
        let offsets = self.ada.send_in(&request, 8).await.unwrap().groups.remove(0);
        let (groups, topics) = (self.tab.get("groups").1, self.tab.get("topics").1);
        let listed = row(&groups["groups"], "group", name);
        self.compare_field("listed group", is_listed, listed);
        let page = self.compare_view("group", passes(offsets.error_code), &format!("group?name={name}"));
        for topic in NAMES {
            let has_offset = offsets.topics.iter().any(|it| it.name == topic);
            self.compare_field("lag", has_offset, row(&listed["topics"], "topic", topic));
            self.compare_field("offset", has_offset, row(&page["partitions"], "topic", topic));
            self.compare_field(
                "reader",
                has_offset,
                row(&row(&topics["topics"], "name", topic)["groups"], "group", name),
            );
            let can_reset = has_offset && reset(&self.ada, name, topic).await.is_ok();
            self.compare_action(
                "reset-offsets",
                can_reset,
                json!({ "group": name, "topic": topic, "to": "to-earliest" }),
            );
        }
    }

    async fn transaction(&mut self, name: &str) {
        let request = DescribeTransactionsRequest { transactional_ids: vec![name.to_owned()] };
        let described = send_request(&self.ada, request).await.transaction_states.remove(0);
        let topic =
            DescribeProducersRequestTopicRequest { name: name.to_owned(), partition_indexes: vec![0] };
        let producers = send_request(&self.ada, DescribeProducersRequest { topics: vec![topic] }).await;
        let page = self.tab.get("transactions").1;
        let listed = row(&page["transactions"], "transactional_id", name);
        let has_topic = !described.topics.is_empty();
        self.compare_field("transaction", passes(described.error_code), listed);
        self.compare_field("its partition", has_topic, &listed["partitions"][0]);
        self.compare_field(
            "hold",
            self.ada.topics().await.contains_key(name)
                && passes(producers.topics[0].partitions[0].error_code),
            row(&page["holds"], "topic", name),
        );
    }

    async fn subject(&mut self, name: &str) {
        let versions = format!("/subjects/{name}/versions");
        let can_read = registry(&self.ada, "GET", versions.clone(), Value::Null).await;
        let can_register = registry(&self.ada, "POST", versions, json!({ "schema": "\"int\"" })).await;
        let can_configure =
            registry(&self.ada, "PUT", format!("/config/{name}"), json!({ "compatibility": "FULL" })).await;
        self.compare_field(
            "listed subject",
            can_read,
            row(&self.tab.get("subjects").1["subjects"], "subject", name),
        );
        self.compare_view("subject", can_read, &format!("subject?name={name}"));
        let permissions = self.tab.get(&format!("may?subject={name}")).1;
        self.compare_field("may register", can_register, &permissions["register"]);
        self.compare_field("may set a level", can_configure, &permissions["set_level"]);
        self.compare_action(
            "register-schema",
            can_read && can_register,
            json!({ "subject": name, "type": "AVRO", "schema": "\"int\"" }),
        );
        self.compare_action("set-level", can_configure, json!({ "subject": name, "level": "FULL" }));
    }

    /// The UI must complete each change. The protocol request only has to pass authorization.
    async fn changes(&mut self) {
        let (ada, name) = (self.ada.clone(), || SPARE.to_owned());
        let fields = json!({ "topic": SPARE, "confirm": SPARE });
        let topics = vec![CreatableTopic {
            name: name(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }];
        let creation = CreateTopicsRequest { topics, ..Default::default() };
        let result =
            send_request(&ada, CreateTopicsRequest { validate_only: true, ..creation.clone() }).await;
        self.compare_action("create-topic", passes(result.topics[0].error_code), json!({ "topic": SPARE }));
        send_request(&self.root, creation).await;
        reset(&self.root, SPARE, SPARE).await.unwrap();
        let is_listed = ada.topics().await.contains_key(SPARE);

        let resources =
            vec![AlterConfigsResource { resource_type: 2, resource_name: name(), configs: Vec::new() }];
        let result = send_request(&ada, AlterConfigsRequest { resources, validate_only: true }).await;
        let change = json!({ "topic": SPARE, "confirm": SPARE, "settings": [["retention.ms", "-1"]] });
        self.compare_action("alter-topic", passes(result.responses[0].error_code), change);
        let topics = vec![CreatePartitionsTopic { name: name(), count: 2, assignments: None }];
        let result =
            send_request(&ada, CreatePartitionsRequest { topics, timeout_ms: 30_000, validate_only: true })
                .await;
        self.compare_action(
            "add-partitions",
            passes(result.results[0].error_code),
            json!({ "topic": SPARE, "partitions": 2 }),
        );
        self.root.append(SPARE, 0, &[b"doomed"]).await.unwrap();
        let topics =
            vec![DeleteRecordsTopic { name: name(), partitions: vec![DeleteRecordsPartition::default()] }];
        let result = send_request(&ada, DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await;
        self.compare_action(
            "empty-topic",
            is_listed && passes(result.topics[0].partitions[0].error_code),
            fields.clone(),
        );

        let (status, response) = self.tab.act("delete-group", json!({ "group": SPARE, "confirm": SPARE }));
        let found = send_request(
            &ada,
            FindCoordinatorRequest { coordinator_keys: vec![name()], ..Default::default() },
        )
        .await;
        let result = send_request(&ada, DeleteGroupsRequest { groups_names: vec![name()] }).await;
        let can_delete = passes(found.coordinators[0].error_code) && passes(result.results[0].error_code);
        self.compare("delete-group", can_delete, status == 200, &response);
        let deletion =
            DeleteTopicsRequest { topic_names: vec![name()], timeout_ms: 30_000, ..Default::default() };
        let (status, response) = self.tab.act("delete-topic", fields);
        let result = ada.send_in(&deletion, 5).await.unwrap();
        self.compare("delete-topic", passes(result.responses[0].error_code), status == 200, &response);
        self.root.send_in(&deletion, 5).await.unwrap();
    }
}

#[tokio::test]
async fn a_user_sees_its_transactions_and_no_forbidden_topic_of_a_group() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    populate(&root).await;
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "team".to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["b1".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    accept(send_request(&root, join).await.error_code).unwrap();
    run(&broker, "root", "acl allow -u ada -o describe --group team --transactional-id a1");
    assert_contains(&run(&broker, "ada", "txn list"), &["a1", "Ongoing"]);
    let tab = Tab::of(&broker, "ada");
    assert_eq!(tab.get("group?name=team").0, 403);
    run(&broker, "root", "acl allow -u ada -o describe --topic b1");
    assert_eq!(tab.get("group?name=team").1["partitions"][0]["topic"], "b1");

    let subtopology = StreamsSubtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec!["merger".to_owned()],
        ..Default::default()
    };
    let join = StreamsGroupHeartbeatRequest {
        group_id: "app".to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 60_000,
        topology: Some(StreamsTopology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    accept(send_request(&root, join).await.error_code).unwrap();
    run(&broker, "root", "acl allow -u ada -o describe --group app");
    let names_missing_topic = |view| tab.get(view).1.to_string().contains("merger");
    assert_eq!(["group?name=app", "groups", "overview"].map(names_missing_topic), [false; 3]);
    run(&broker, "root", "acl allow -u ada -o describe --topic merger");
    assert!(names_missing_topic("group?name=app"));
}

#[tokio::test]
async fn a_missing_resource_is_404_only_for_a_user_who_may_describe_it() {
    let broker = serve().start();
    populate(&connect(&broker, "root").await).await;
    let (root, ada) = (Tab::of(&broker, "root"), Tab::of(&broker, "ada"));
    let routes = [
        "topic?name",
        "settings?name",
        "records?topic",
        "record?partition=0&offset=0&topic",
        "search?topic",
        "carried?name",
        "group?name",
        "subject?name",
    ];
    for route in routes {
        let (existing, missing) = (format!("{route}=a1"), format!("{route}=missing"));
        wait_until(&existing, || root.get(&existing).0 == 200);
        let (status, body) = root.get(&missing);
        assert_eq!(status, 404, "{missing}: {body}");
        assert_contains(body["error"].as_str().unwrap(), &["missing"]);

        let (status, denial) = ada.get(&existing);
        assert_eq!(status, 403, "{existing}: {denial}");
        let (status, body) = ada.get(&missing);
        assert_eq!((status, body.to_string()), (403, denial.to_string().replace("a1", "missing")));
    }
    for route in ["record?offset=0&", "records?"] {
        let (status, body) = root.get(&format!("{route}topic=a1&partition=9"));
        assert_eq!(status, 404, "{route}: {body}");
        assert_contains(body["error"].as_str().unwrap(), &["there is no partition 9 in topic a1"]);
    }
    assert_eq!(root.get("subject?name=a1&version=99").0, 404);
    assert_eq!(root.get("subject-of?id=999&usual=a1").0, 404);
    for (tab, status) in [(&root, 404), (&ada, 403)] {
        assert_eq!(tab.send("POST /api/records", &json!({ "topic": "missing", "value": "v" })).0, status);
        let resend = "POST /api/send-again?topic=missing&partition=0&offset=0";
        assert_eq!(tab.send(resend, &json!({})).0, status);
        assert_eq!(tab.send(&resend.replace("again", "edited"), &json!({})).0, status);
    }
    // The web UI's script reads the message from the event stream.
    assert!(root.follow("topic%3Fname%3Dmissing").any(|line| line.contains("there is no topic missing")));
}

#[tokio::test]
async fn carried_reports_a_missing_topic_when_the_registry_is_empty() {
    let broker = serve().start();
    connect(&broker, "root").await.create_topic("a1", 1, &[]).await;
    let root = Tab::of(&broker, "root");
    wait_until("the existing topic", || root.get("carried?name=a1").0 == 200);
    assert_eq!(root.get("carried?name=missing").0, 404);

    // This user passes the check for Read, but must not learn which topics exist.
    assert_contains(&run(&broker, "root", "acl allow -u ada -o read -t a1,missing"), &["added"]);
    assert_contains(&run(&broker, "root", "acl deny -u ada -o describe -t a1,missing"), &["added"]);
    let ada = Tab::of(&broker, "ada");
    for route in ["carried?name=a1", "carried?name=missing"] {
        wait_until(route, || {
            let (status, body) = ada.get(route);
            status == 403 && body.to_string().contains("TOPIC_AUTHORIZATION_FAILED")
        });
    }
}

#[test]
fn a_malformed_api_request_gets_a_json_error() {
    let broker = serve().start();
    let root = Tab::of(&broker, "root");
    for (request, expected_status, expected_text) in [
        ("GET /api/topic", 400, "`name`"),
        ("GET /api/records", 400, "`topic`"),
        ("GET /api/letters", 400, "`topic`"),
        ("GET /api/search", 400, "`topic`"),
        ("GET /api/record?topic=t&partition=x&offset=0", 400, "invalid digit"),
        ("GET /api/nothing", 404, "/api/nothing"),
        ("GET /api/redrive", 405, "Method Not Allowed"),
        ("POST /api/redrive", 422, "`topic`"),
    ] {
        let (status, body) = root.send(request, &json!({}));
        assert_eq!(status, expected_status, "{request}: {body}");
        assert_contains(body["error"].as_str().expect(request), &[expected_text]);
    }
    assert_eq!(root.send("GET /page/nothing", &Value::Null), (404, json!("there is no such page\n")));
}

#[tokio::test]
async fn for_random_acls_the_ui_shows_and_allows_what_the_protocol_does() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    populate(&root).await;
    let admin = Tab::of(&broker, "");
    wait_until("the records are counted", || admin.get("topic?name=a1").1["records"] == 2);
    let (ada, tab) = (connect(&broker, "ada").await, Tab::of(&broker, "ada"));
    let mut comparison = Comparison {
        root: root.clone(),
        ada,
        tab,
        seed: 0,
        verdicts: BTreeMap::new(),
        differences: Vec::new(),
    };
    for seed in 0..std::env::var("HIGHWATER_ACL_SEEDS").map_or(SEEDS, |count| count.parse().unwrap()) {
        let acls = random_acls(seed);
        send_request(&root, CreateAclsRequest { creations: acls.iter().map(Acl::to_creation).collect() })
            .await;
        comparison.seed = seed;
        comparison.cluster().await;
        for name in NAMES {
            comparison.topic(name).await;
            comparison.group(name).await;
            comparison.transaction(name).await;
            comparison.subject(name).await;
        }
        comparison.changes().await;
        send_request(
            &root,
            DeleteAclsRequest { filters: acls.iter().map(AclFilter::delete_exactly).collect() },
        )
        .await;
    }
    broker.stop_cleanly();
    assert!(comparison.differences.is_empty(), "{}", comparison.differences.join("\n"));
    comparison.verdicts.retain(|_, verdicts| verdicts.len() < 2);
    assert!(
        comparison.verdicts.is_empty(),
        "these were never allowed, or never denied: {:?}",
        comparison.verdicts
    );
}
