//! For random ACLs, HTTP allows just what Kafka's protocol does. No rule is written down here: the same user asks both.

use super::*;
use crate::broker::client::Membership;
use crate::broker::security::random_acls::{passes, random_acls};
use highwater_core::security::{Acl, AclFilter};
use std::collections::{BTreeMap, BTreeSet};

/// Each is a topic, and a group that has read both topics.
const NAMES: [&str; 2] = ["a1", "b1"];
/// `HIGHWATER_ACL_SEEDS` asks for more.
const SEEDS: u64 = 24;

fn outsider(group: &str) -> Membership {
    Membership { group: group.to_owned(), member_id: String::new(), generation: -1 }
}

fn find_coordinator(group: &str) -> FindCoordinatorRequest {
    FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() }
}

async fn fill(root: &Client) {
    patiently("a coordinator", || async {
        accept(ask(root, find_coordinator("any")).await.coordinators[0].error_code)
    })
    .await;
    for name in NAMES {
        root.create_topic(name, 1, &[("retention.ms", "-1")]).await;
        root.append(name, 0, &[b"1"]).await.unwrap();
        for group in NAMES.map(outsider) {
            patiently("a commit", || root.commit(&group, name, 0, 0)).await;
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
    /// What the protocol has answered to each question.
    verdicts: BTreeMap<&'static str, BTreeSet<bool>>,
    differences: Vec<String>,
}

impl Comparison<'_> {
    fn note(&mut self, what: &'static str, by_protocol: bool, by_http: bool) {
        self.verdicts.entry(what).or_default().insert(by_protocol);
        if by_protocol != by_http {
            self.differences.push(format!("seed {}, {what}: the protocol says {by_protocol}", self.seed));
        }
    }

    /// Every client finds a topic before it reads or writes. An ACL can deny just that.
    async fn finds(&self, topic: &str) -> bool {
        self.ada.topics().await.contains_key(topic)
    }

    async fn reads(&self, topic: &str) -> bool {
        self.finds(topic).await && passes(self.ada.fetch(topic, 0, 0).await.error_code)
    }

    async fn topic(&mut self, name: &str) {
        let http = self.http.clone();
        let finds = self.finds(name).await;
        self.note("list", finds, http.get("/topics").ok().as_array().unwrap().contains(&name.into()));
        for route in ["", "/partitions", "/partitions/0", "/partitions/0/offsets"] {
            self.note("describe", finds, is_allowed(&http.get(&format!("/topics/{name}{route}"))));
        }
        let has_settings = finds && self.ada.topic_config(name, "retention.ms").await.is_some();
        self.note(
            "settings",
            has_settings,
            http.get(&format!("/topics/{name}")).body.contains("retention.ms"),
        );

        let writes = finds && self.ada.append(name, 0, &[b"2"]).await.is_ok();
        self.note("write", writes, is_allowed(&post(&http, name, &json!([{ "value": 3 }]))));
        let record = json!({ "value": { "type": "JSON", "data": 4 } }).to_string();
        self.note(
            "write v3",
            writes,
            is_allowed(&http.post(&v3_path(self.broker, name), "application/json", record)),
        );
        let stream = http.try_events(&format!("/topics/{name}/events?from=earliest"));
        let follows = stream.is_ok_and(|mut events| next_value(&mut events) == Ok(json!(1)));
        self.note("follow", self.reads(name).await, follows);
    }

    /// No ACL tells the two new names apart.
    async fn creation(&mut self, prefix: &str) {
        let name = format!("{prefix}-kafka-{}", self.seed);
        let mut request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name: Some(name.clone()), ..Default::default() }]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let learns_of_absence = passes(ask(&self.ada, request.clone()).await.topics[0].error_code);
        self.note("absence", learns_of_absence, self.http.get(&format!("/topics/{name}")).status == 404);
        request.allow_auto_topic_creation = true;
        let creates = passes(ask(&self.ada, request).await.topics[0].error_code);
        let writes = self.ada.append(&name, 0, &[b"1"]).await.err().is_none_or(passes);

        let name = format!("{prefix}-http-{}", self.seed);
        self.note(
            "create",
            creates && writes,
            is_allowed(&post(&self.http, &name, &json!([{ "value": 1 }]))),
        );
        self.note(
            "created",
            creates && writes,
            http(self.broker, "root").get(&format!("/topics/{name}")).status == 200,
        );
    }

    async fn group(&mut self, group: &str, topic: &str) {
        let http = self.http.clone();
        let heartbeat = HeartbeatRequest { group_id: group.to_owned(), ..Default::default() };
        let joins = passes(ask(&self.ada, find_coordinator(group)).await.coordinators[0].error_code)
            && passes(ask(&self.ada, heartbeat).await.error_code);
        let made = instance(&http, group);
        self.note("instance", joins, made.as_ref().map_or_else(is_allowed, |_| true));
        let Ok(path) = made else { return };

        let asked =
            OffsetFetchRequestGroup { group_id: group.to_owned(), topics: None, ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![asked], ..Default::default() };
        let offsets = self.ada.send_in(&request, 8).await.unwrap().groups.remove(0);
        let told =
            http.request("GET", &format!("{path}/offsets"), Some((V2, first_partition(topic).as_bytes())));
        self.note("committed", offsets.topics.iter().any(|it| it.name == topic), is_allowed(&told));

        let polls = is_allowed(&http.post(&format!("{path}/assignments"), V2, first_partition(topic)))
            && is_allowed(&http.get(&format!("{path}/records?timeout=1")));
        self.note("poll", self.reads(topic).await, polls);
        let commits = self.finds(topic).await && self.ada.commit(&outsider(group), topic, 0, 0).await.is_ok();
        let offsets = json!({ "offsets": [{ "topic": topic, "partition": 0, "offset": 0 }] });
        self.note(
            "commit",
            commits,
            is_allowed(&http.post(&format!("{path}/offsets"), V2, offsets.to_string())),
        );
        assert_eq!(http.delete(&path).status, 204);
    }
}

#[tokio::test]
async fn for_random_acls_http_allows_what_the_protocol_does() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    fill(&root).await;
    let mut both = Comparison {
        broker: &broker,
        ada: connect(&broker, "ada").await,
        http: http(&broker, "ada"),
        seed: 0,
        verdicts: BTreeMap::new(),
        differences: Vec::new(),
    };
    for seed in 0..std::env::var("HIGHWATER_ACL_SEEDS").map_or(SEEDS, |count| count.parse().unwrap()) {
        let acls = random_acls(seed);
        ask(&root, CreateAclsRequest { creations: acls.iter().map(Acl::to_creation).collect() }).await;
        both.seed = seed;
        for name in NAMES {
            both.topic(name).await;
            both.creation(name).await;
            for topic in NAMES {
                both.group(name, topic).await;
            }
        }
        ask(&root, DeleteAclsRequest { filters: acls.iter().map(AclFilter::delete_exactly).collect() }).await;
    }
    assert!(both.differences.is_empty(), "{}", both.differences.join("\n"));
    both.verdicts.retain(|_, verdicts| verdicts.len() < 2);
    assert!(both.verdicts.is_empty(), "these were never allowed, or never denied: {:?}", both.verdicts);
}

#[tokio::test]
async fn streams_and_instances_end_with_their_permission_or_their_user() {
    let broker = serve().start();
    let root = connect(&broker, "root").await;
    fill(&root).await;
    as_root(&broker, "acl allow -u * -o read --topic a1 --group team");
    let [ada, bob] = ["ada", "bob"].map(|user| http(&broker, user));
    let [mut adas, mut bobs] = [&ada, &bob].map(|http| http.events("/topics/a1/events"));
    let path = instance(&ada, "team").unwrap();
    ada.post(&format!("{path}/assignments"), V2, first_partition("a1")).ok();
    assert_eq!([bob.get(&format!("{path}/records")).status, bob.delete(&path).status], [404, 404]);
    let reset = json!({ "offsets": [{ "topic": "a1", "partition": 0, "offset": 0 }] });
    ada.post(&format!("{path}/offsets"), V2, reset.to_string()).ok();
    broker.says(r#"action=OffsetCommit outcome=done user="User:ada" from=127.0.0.1 via="HTTP""#);

    as_root(&broker, "acl deny -u ada -o read --topic a1");
    root.append("a1", 0, &[b"2"]).await.unwrap();
    assert_eq!([next_value(&mut adas), next_value(&mut bobs)], [Err(403), Ok(json!(2))]);
    assert_eq!(ada.get(&format!("{path}/records")).status, 403);
    broker.says("User:ada at 127.0.0.1 lacks the read permission");

    let configs = vec![AlterableConfig {
        name: USERS.to_owned(),
        value: Some("M required user_root=root-pw;".to_owned()),
    }];
    let resources = vec![AlterConfigsResource { resource_type: 4, resource_name: "1".to_owned(), configs }];
    accept(ask(&root, AlterConfigsRequest { resources, validate_only: false }).await.responses[0].error_code)
        .unwrap();
    assert_eq!(next_value(&mut bobs), Err(401));
    assert_eq!([bob.get("/topics").status, stranger(&broker).get("/topics").status], [401, 401]);
}

#[test]
fn a_topic_is_created_in_the_name_of_its_writer_and_internal_ones_are_closed() {
    let broker = serve().start();
    let root = http(&broker, "root");
    let status = |topic| post(&root, topic, &json!([{ "key": 1, "value": 1 }])).status;
    assert_eq!(["a.b", "a_b", "a%20b"].map(status), [200, 400, 400]);
    broker.says(r#"action=CreateTopics outcome=done user="User:root""#);
    assert_eq!(["__consumer_offsets", "__transaction_state"].map(status), [403, 403]);
    assert_eq!(status("__cluster_metadata") / 100, 4);
    assert_eq!(root.get("/topics/__transaction_state").status, 404);
}
