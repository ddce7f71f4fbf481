//! What the page shows of records in transactions, and of the topics that transactions need.

use super::{OK, TOPIC, Writer, start, until};
use crate::broker::harness::{Broker, http_page_at};
use serde_json::Value;

fn ask(broker: &Broker, path: &str) -> Value {
    let admin = broker.told("admin").unwrap();
    let (_, body) = http_page_at(admin.parse().unwrap(), admin, path);
    serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}"))
}

/// Each value, with its mark if it has one.
fn marked(broker: &Broker, query: &str) -> String {
    let found = ask(broker, &format!("/api/records?topic={TOPIC}{query}"));
    let word = |record: &Value| match record["transaction"].as_str() {
        Some(mark) => format!("{}:{mark}", record["value"].as_str().unwrap()),
        None => record["value"].as_str().unwrap().to_owned(),
    };
    let mut words: Vec<String> = found["records"].as_array().unwrap().iter().map(word).collect();
    words.sort();
    words.join(" ")
}

#[tokio::test]
async fn the_page_marks_records_of_open_and_aborted_transactions() {
    let (broker, client) = start().await;
    let (mut quick, mut slow) = (Writer::new(&client, "quick").await, Writer::new(&client, "slow").await);
    quick.transact("a", false).await;
    quick.transact("b", true).await;
    assert_eq!(slow.write("c").await, OK);
    // These lie behind the last stable offset, where a leader names no aborted transactions.
    quick.transact("d", false).await;
    quick.transact("e", true).await;
    client.append(TOPIC, 0, &[b"f"]).await.unwrap();
    assert_eq!(quick.write("g").await, OK);
    let all = "a:aborted b c:open d:aborted e f g:open";
    until(all, async || marked(&broker, "") == all).await;
    assert_eq!(marked(&broker, "&text=d"), "d:aborted");
    assert_eq!(marked(&broker, "&committed=true"), "b");
    let aborted = ask(&broker, &format!("/api/record?topic={TOPIC}&partition=0&offset=0"));
    assert_eq!(aborted["transaction"], "aborted");
    let exported = |query: &str| {
        let admin = broker.told("admin").unwrap();
        let path = format!("/api/search?topic={TOPIC}&export=jsonl{query}");
        let (_, file) = http_page_at(admin.parse().unwrap(), admin, &path);
        String::from_iter(('a'..='g').filter(|value| file.contains(&format!("\"value\":\"{value}\""))))
    };
    assert_eq!([exported(""), exported("&uncommitted=true")], ["b", "abcdefg"]);

    assert_eq!([slow.end(true).await, quick.end(false).await], [OK; 2]);
    let all = "a:aborted b c d:aborted e f g:aborted";
    until(all, async || marked(&broker, "") == all).await;

    let overview = ask(&broker, "/api/overview");
    let figures = ["topics", "partitions", "internal_partitions"].map(|name| overview[name].as_u64());
    assert_eq!(figures, [Some(1), Some(2), Some(1)], "{overview}");
}

#[tokio::test]
async fn a_group_without_commits_has_no_lag_that_anybody_knows() {
    let (broker, client) = start().await;
    client.append(TOPIC, 0, &[b"unread"]).await.unwrap();
    client.join("new").await;
    let told = broker.command("group describe new");
    assert!(told.contains("has committed nothing yet") && !told.contains("0 records"), "{told}");
    assert_eq!(ask(&broker, "/api/group?name=new")["lag"], Value::Null);
}
