//! For random ACLs, HTTP allows exactly the operations that the Kafka protocol allows. The test encodes no rules: the
//! same user tries each operation over both.

use super::*;
use crate::broker::client::Membership;
use crate::broker::security::random_acls::{passes, random_acls};
use highwater_core::security::{Acl, AclFilter};
use std::collections::{BTreeMap, BTreeSet};

/// Each name is both a topic and a group. Each group has committed offsets in both topics.
const NAMES: [&str; 2] = ["a1", "b1"];
/// The default number of seeds. `HIGHWATER_ACL_SEEDS` overrides it.
const SEEDS: u64 = 24;

fn non_member(group: &str) -> Membership {
    Membership { group: group.to_owned(), member_id: String::new(), generation: -1 }
}

fn find_coordinator(group: &str) -> FindCoordinatorRequest {
    FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() }
}

async fn populate(root: &Client) {
    with_retries("a coordinator", || async {
        accept(send(root, find_coordinator("any")).await.coordinators[0].error_code)
    })
    .await;
    for name in NAMES {
        root.create_topic(name, 1, &[("retention.ms", "-1")]).await;
        root.append(name, 0, &[b"1"]).await.unwrap();
        for group in NAMES.map(non_member) {
            with_retries("a commit", || root.commit(&group, name, 0, 0)).await;
        }
    }
}

#[track_caller]
fn is_allowed(reply: &Reply) -> bool {
    assert!(matches!(reply.status, 200 | 204 | 403), "{} {}", reply.status, reply.body);
    reply.status != 403
}

struct Comparison<'a> {
    broker: &'a Broker,
    ada: Client,
    http: Http,
    seed: u64,
    /// The authorization results that the Kafka protocol has returned for each operation.
    verdicts: BTreeMap<&'static str, BTreeSet<bool>>,
    differences: Vec<String>,
}

impl Comparison<'_> {
    fn compare(&mut self, operation: &'static str, by_protocol: bool, by_http: bool) {
        self.verdicts.entry(operation).or_default().insert(by_protocol);
        if by_protocol != by_http {
            self.differences.push(format!(
                "seed {}, {operation}: allowed by the Kafka protocol: {by_protocol}",
                self.seed
            ));
        }
    }

    /// Every client fetches a topic's metadata before it reads or writes. An ACL can deny that step alone.
    async fn can_describe(&self, topic: &str) -> bool {
        self.ada.topics().await.contains_key(topic)
    }

    async fn can_read(&self, topic: &str) -> bool {
        self.can_describe(topic).await && passes(self.ada.fetch(topic, 0, 0).await.error_code)
    }

    async fn compare_topic(&mut self, name: &str) {
        let http = self.http.clone();
        let can_describe = self.can_describe(name).await;
        self.compare(
            "list",
            can_describe,
            http.get("/topics").ok().as_array().unwrap().contains(&name.into()),
        );
        for route in ["", "/partitions", "/partitions/0", "/partitions/0/offsets"] {
            self.compare("describe", can_describe, is_allowed(&http.get(&format!("/topics/{name}{route}"))));
        }
        let has_settings = can_describe && self.ada.topic_config(name, "retention.ms").await.is_some();
        self.compare(
            "settings",
            has_settings,
            http.get(&format!("/topics/{name}")).body.contains("retention.ms"),
        );

        let can_write = can_describe && self.ada.append(name, 0, &[b"2"]).await.is_ok();
        self.compare("write", can_write, is_allowed(&post(&http, name, &json!([{ "value": 3 }]))));
        let record = json!({ "value": { "type": "JSON", "data": 4 } }).to_string();
        self.compare(
            "write v3",
            can_write,
            is_allowed(&http.post(&v3_path(self.broker, name), "application/json", record)),
        );
        let stream = http.try_events(&format!("/topics/{name}/events?from=earliest"));
        let can_stream = stream.is_ok_and(|mut events| next_value(&mut events) == Ok(json!(1)));
        self.compare("follow", self.can_read(name).await, can_stream);
    }

    /// Compares automatic topic creation. The same ACLs match both new topic names.
    async fn compare_creation(&mut self, prefix: &str) {
        let name = format!("{prefix}-kafka-{}", self.seed);
        let mut request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name: Some(name.clone()), ..Default::default() }]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let can_see_absence = passes(send(&self.ada, request.clone()).await.topics[0].error_code);
        self.compare("absence", can_see_absence, self.http.get(&format!("/topics/{name}")).status == 404);
        request.allow_auto_topic_creation = true;
        let can_create = passes(send(&self.ada, request).await.topics[0].error_code);
        let can_write = self.ada.append(&name, 0, &[b"1"]).await.err().is_none_or(passes);

        let name = format!("{prefix}-http-{}", self.seed);
        self.compare(
            "create",
            can_create && can_write,
            is_allowed(&post(&self.http, &name, &json!([{ "value": 1 }]))),
        );
        self.compare(
            "created",
            can_create && can_write,
            http(self.broker, "root").get(&format!("/topics/{name}")).status == 200,
        );
    }

    async fn compare_group(&mut self, group: &str, topic: &str) {
        let http = self.http.clone();
        let heartbeat = HeartbeatRequest { group_id: group.to_owned(), ..Default::default() };
        let can_join = passes(send(&self.ada, find_coordinator(group)).await.coordinators[0].error_code)
            && passes(send(&self.ada, heartbeat).await.error_code);
        let created = instance(&http, group);
        self.compare("instance", can_join, created.as_ref().map_or_else(is_allowed, |_| true));
        let Ok(path) = created else { return };

        let requested_group =
            OffsetFetchRequestGroup { group_id: group.to_owned(), topics: None, ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![requested_group], ..Default::default() };
        let offsets = self.ada.send_in(&request, 8).await.unwrap().groups.remove(0);
        let response =
            http.request("GET", &format!("{path}/offsets"), Some((V2, first_partition(topic).as_bytes())));
        self.compare("committed", offsets.topics.iter().any(|it| it.name == topic), is_allowed(&response));

        let can_poll = is_allowed(&http.post(&format!("{path}/assignments"), V2, first_partition(topic)))
            && is_allowed(&http.get(&format!("{path}/records?timeout=1")));
        self.compare("poll", self.can_read(topic).await, can_poll);
        let can_commit =
            self.can_describe(topic).await && self.ada.commit(&non_member(group), topic, 0, 0).await.is_ok();
        let offsets = json!({ "offsets": [{ "topic": topic, "partition": 0, "offset": 0 }] });
        self.compare(
            "commit",
            can_commit,
            is_allowed(&http.post(&format!("{path}/offsets"), V2, offsets.to_string())),
        );
        assert_eq!(http.delete(&path).status, 204);
    }
}

#[tokio::test]
async fn for_random_acls_http_allows_what_the_protocol_does() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    populate(&root).await;
    let mut comparison = Comparison {
        broker: &broker,
        ada: connect(&broker, "ada").await,
        http: http(&broker, "ada"),
        seed: 0,
        verdicts: BTreeMap::new(),
        differences: Vec::new(),
    };
    for seed in 0..std::env::var("HIGHWATER_ACL_SEEDS").map_or(SEEDS, |count| count.parse().unwrap()) {
        let acls = random_acls(seed);
        send(&root, CreateAclsRequest { creations: acls.iter().map(Acl::to_creation).collect() }).await;
        comparison.seed = seed;
        for name in NAMES {
            comparison.compare_topic(name).await;
            comparison.compare_creation(name).await;
            for topic in NAMES {
                comparison.compare_group(name, topic).await;
            }
        }
        send(&root, DeleteAclsRequest { filters: acls.iter().map(AclFilter::delete_exactly).collect() })
            .await;
    }
    assert!(comparison.differences.is_empty(), "{}", comparison.differences.join("\n"));
    comparison.verdicts.retain(|_, verdicts| verdicts.len() < 2);
    assert!(
        comparison.verdicts.is_empty(),
        "these were never allowed, or never denied: {:?}",
        comparison.verdicts
    );
}

#[tokio::test]
async fn streams_and_instances_end_with_their_permission_or_their_user() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    populate(&root).await;
    as_root(&broker, "acl allow -u * -o read --topic a1 --group team");
    let [ada, bob] = ["ada", "bob"].map(|user| http(&broker, user));
    let [mut ada_events, mut bob_events] = [&ada, &bob].map(|http| http.events("/topics/a1/events"));
    let path = instance(&ada, "team").unwrap();
    ada.post(&format!("{path}/assignments"), V2, first_partition("a1")).ok();
    assert_eq!([bob.get(&format!("{path}/records")).status, bob.delete(&path).status], [404, 404]);
    let reset = json!({ "offsets": [{ "topic": "a1", "partition": 0, "offset": 0 }] });
    ada.post(&format!("{path}/offsets"), V2, reset.to_string()).ok();
    broker.wait_for_log(r#"action=OffsetCommit outcome=done user="User:ada" from=127.0.0.1 via="HTTP""#);

    as_root(&broker, "acl deny -u ada -o read --topic a1");
    root.append("a1", 0, &[b"2"]).await.unwrap();
    assert_eq!([next_value(&mut ada_events), next_value(&mut bob_events)], [Err(403), Ok(json!(2))]);
    assert_eq!(ada.get(&format!("{path}/records")).status, 403);
    broker.wait_for_log("User:ada at 127.0.0.1 lacks the read permission");

    set_users(&root, "user_root=root-pw").await;
    assert_eq!(next_value(&mut bob_events), Err(401));
    assert_eq!([bob.get("/topics").status, anonymous(&broker).get("/topics").status], [401, 401]);
}

#[test]
fn a_topic_is_auto_created_as_its_writer_and_internal_topics_reject_writes() {
    let broker = serve().start();
    let root = http(&broker, "root");
    let status = |topic| post(&root, topic, &json!([{ "key": 1, "value": 1 }])).status;
    assert_eq!(["a.b", "a_b", "a%20b"].map(status), [200, 400, 400]);
    broker.wait_for_log(r#"action=CreateTopics outcome=done user="User:root""#);
    assert_eq!(["__consumer_offsets", "__transaction_state"].map(status), [403, 403]);
    assert_eq!(status("__cluster_metadata") / 100, 4);
    assert_eq!(root.get("/topics/__transaction_state").status, 404);
}

#[tokio::test]
async fn an_instance_survives_a_password_change_and_ends_with_its_user() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    as_root(&broker, "acl allow --user ada --operation read --group g");
    let path = instance(&http(&broker, "ada"), "g").unwrap_or_else(|reply| panic!("{}", reply.body));
    set_users(&root, "user_root=root-pw user_ada=new").await;
    // The instance checks its user between any two requests.
    for _ in 0..2 {
        anonymous(&broker).basic("ada", "new").get(&format!("{path}/assignments")).ok();
    }
    set_users(&root, "user_root=root-pw").await;
    broker.wait_for_log("a removed user's consumer instance ends");
}

/// Replaces the PLAIN users with those in the JAAS `options`.
async fn set_users(root: &Client, options: &str) {
    let configs =
        vec![AlterableConfig { name: USERS.to_owned(), value: Some(format!("M required {options};")) }];
    let resources = vec![AlterConfigsResource { resource_type: 4, resource_name: "1".to_owned(), configs }];
    accept(send(root, AlterConfigsRequest { resources, validate_only: false }).await.responses[0].error_code)
        .unwrap();
}
