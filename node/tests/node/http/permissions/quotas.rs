//! A quota throttles only the user who exceeds it.

use super::*;

/// Sets or removes the default user quota.
pub(super) async fn set_default(root: &Client, key: &str, value: Option<f64>) {
    let entity = EntityData { entity_type: "user".to_owned(), entity_name: None };
    let op = OpData { key: key.to_owned(), value: value.unwrap_or(0.0), remove: value.is_none() };
    let entry = AlterClientQuotasRequestEntryData { entity: vec![entity], ops: vec![op] };
    let response = send(root, AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }).await;
    accept(response.entries[0].error_code).unwrap();
}

async fn open_to_all() -> (Broker, Client) {
    let broker = serve().set("allow.everyone.if.no.acl.found=true").set("quota.window.num=60").start();
    let root = connect(&broker, "root").await;
    root.create_topic("t", 1, &[]).await;
    (broker, root)
}

/// Returns a record that uses up several minutes of the quotas in these tests.
fn large(key: &str) -> Value {
    json!([{ "key": key, "value": "x".repeat(100_000) }])
}

#[tokio::test]
async fn a_writer_above_its_quota_is_rejected_without_blocking_the_shared_producer() {
    let (broker, root) = open_to_all().await;
    let [ada, bob] = ["ada", "bob"].map(|user| http(&broker, user));
    let small = json!([{ "value": 1 }]);
    set_default(&root, "producer_byte_rate", Some(100.0)).await;
    post(&ada, "t", &large("a")).ok();
    let refused = post(&ada, "t", &small);
    assert_eq!(refused.status, 429);
    assert!(refused.header("retry-after").unwrap().parse::<u32>().unwrap() > 600);
    assert_eq!(post(&bob, "t", &small).ok()["offsets"][0]["offset"], 1);

    connect(&broker, "bob").await.append("t", 0, &[&vec![0; 100_000]]).await.unwrap();
    assert_eq!([(); 2].map(|()| post(&bob, "t", &small).status), [200, 429], "Kafka clients count, too");
    set_default(&root, "producer_byte_rate", None).await;
    post(&ada, "t", &small).ok();

    set_default(&root, "controller_mutation_rate", Some(0.001)).await;
    assert_eq!(["first", "second"].map(|topic| post(&ada, topic, &small).status), [200, 429]);
}

#[tokio::test]
async fn a_reader_above_its_quota_waits_and_misses_nothing() {
    let (broker, root) = open_to_all().await;
    let [ada, bob] = ["ada", "bob"].map(|user| http(&broker, user));
    set_default(&root, "consumer_byte_rate", Some(100.0)).await;
    let mut ada_events = ada.events("/topics/t/events");
    let mut bob_events = bob.events("/topics/t/events?key=b");
    post(&ada, "t", &large("a")).ok();
    assert!(next_value(&mut ada_events).unwrap().is_string());
    post(&ada, "t", &json!([{ "key": "b", "value": 2 }])).ok();
    assert_eq!(next_value(&mut bob_events), Ok(json!(2)));

    let path = instance(&ada, "team").unwrap();
    ada.post(&format!("{path}/assignments"), V2, first_partition("t")).ok();
    assert!(!ada.get(&format!("{path}/records?timeout=500")).body.contains("offset"));
    for _ in 0..3 {
        assert!(!ada_events.next_block().unwrap().contains(r#""value""#));
    }
    set_default(&root, "consumer_byte_rate", None).await;
    assert_eq!(next_value(&mut ada_events), Ok(json!(2)));
}
