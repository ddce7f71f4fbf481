//! How the web UI displays transactional records and internal topics.

use super::{OK, TOPIC, Writer, start, wait_until};
use crate::broker::harness::{Broker, http_get_with_host};
use serde_json::Value;

fn get_json(broker: &Broker, path: &str) -> Value {
    let admin = broker.ready_value("admin").unwrap();
    let (_, body) = http_get_with_host(admin.parse().unwrap(), admin, path);
    serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}"))
}

/// Returns the sorted values, each with its transaction state if it has one.
fn values_with_states(broker: &Broker, query: &str) -> String {
    let found = get_json(broker, &format!("/api/records?topic={TOPIC}{query}"));
    let label = |record: &Value| match record["transaction"].as_str() {
        Some(state) => format!("{}:{state}", record["value"].as_str().unwrap()),
        None => record["value"].as_str().unwrap().to_owned(),
    };
    let mut labels: Vec<String> = found["records"].as_array().unwrap().iter().map(label).collect();
    labels.sort();
    labels.join(" ")
}

#[tokio::test]
async fn the_web_ui_marks_records_of_open_and_aborted_transactions() {
    let (broker, client) = start().await;
    let (mut quick, mut slow) = (Writer::new(&client, "quick").await, Writer::new(&client, "slow").await);
    quick.transact("a", false).await;
    quick.transact("b", true).await;
    assert_eq!(slow.write("c").await, OK);
    // These records are beyond the last stable offset, for which the leader lists no aborted transactions.
    quick.transact("d", false).await;
    quick.transact("e", true).await;
    client.append(TOPIC, 0, &[b"f"]).await.unwrap();
    assert_eq!(quick.write("g").await, OK);
    let all = "a:aborted b c:open d:aborted e f g:open";
    wait_until(all, async || values_with_states(&broker, "") == all).await;
    assert_eq!(values_with_states(&broker, "&text=d"), "d:aborted");
    assert_eq!(values_with_states(&broker, "&committed=true"), "b");
    let aborted = get_json(&broker, &format!("/api/record?topic={TOPIC}&partition=0&offset=0"));
    assert_eq!(aborted["transaction"], "aborted");
    let exported = |query: &str| {
        let admin = broker.ready_value("admin").unwrap();
        let path = format!("/api/search?topic={TOPIC}&export=jsonl{query}");
        let (_, file) = http_get_with_host(admin.parse().unwrap(), admin, &path);
        String::from_iter(('a'..='g').filter(|value| file.contains(&format!("\"value\":\"{value}\""))))
    };
    assert_eq!([exported(""), exported("&uncommitted=true")], ["b", "abcdefg"]);

    assert_eq!([slow.end(true).await, quick.end(false).await], [OK; 2]);
    let all = "a:aborted b c d:aborted e f g:aborted";
    wait_until(all, async || values_with_states(&broker, "") == all).await;

    let overview = get_json(&broker, "/api/overview");
    let counts = ["topics", "partitions", "internal_partitions"].map(|name| overview[name].as_u64());
    assert_eq!(counts, [Some(1), Some(2), Some(1)], "{overview}");
}

#[tokio::test]
async fn a_group_without_commits_has_an_unknown_lag() {
    let (broker, client) = start().await;
    client.append(TOPIC, 0, &[b"unread"]).await.unwrap();
    client.join("new").await;
    let output = broker.command("group describe new");
    assert!(output.contains("has committed nothing yet") && !output.contains("0 records"), "{output}");
    assert_eq!(get_json(&broker, "/api/group?name=new")["lag"], Value::Null);
}
