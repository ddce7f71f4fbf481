//! Users, ACLs, bound tokens and quotas at the HTTP port.

mod acls;
mod listeners;
mod quotas;
mod tokens;

use super::client::{AVRO, BINARY, Events, Http, JSON, Reply, V2};
use crate::broker::client::{Client, accept, with_retries};
use crate::broker::harness::{Broker, Serve, TEST_TIMEOUT};
use highwater_client::Login;
use highwater_protocol::Request;
use highwater_protocol::messages::*;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// `root` is a super user. `ada` and `bob` have no permissions yet.
fn serve() -> Serve {
    Serve::ephemeral()
        .listen("SASL_PLAINTEXT://127.0.0.1:0")
        .args(["--http", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--schemas", "127.0.0.1:0"])
        .set("sasl.enabled.mechanisms=PLAIN")
        .set(&format!("{USERS}=M required user_root=root-pw user_ada=ada-pw user_bob=bob-pw;"))
        .set("connection.failed.authentication.delay.ms=0")
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:root")
        .set("offsets.topic.num.partitions=1")
        .set("group.initial.rebalance.delay.ms=0")
        .set("highwater.http.stream.heartbeat.ms=200")
}

const USERS: &str = "listener.name.sasl_plaintext.plain.sasl.jaas.config";

fn anonymous(broker: &Broker) -> Http {
    Http::at(broker.ready_value("http").unwrap())
}

fn http(broker: &Broker, user: &str) -> Http {
    anonymous(broker).basic(user, &format!("{user}-pw"))
}

async fn connect(broker: &Broker, user: &str) -> Client {
    let client = Client::connect(broker.address()).await;
    client
        .connection
        .log_in(&Login::Plain(user.to_owned(), format!("{user}-pw").as_str().into()))
        .await
        .unwrap();
    client
}

async fn send<R: Request>(client: &Client, request: R) -> R::Response {
    client.connection.send(&request).await.unwrap()
}

fn as_root(broker: &Broker, args: &str) -> String {
    let login = "-X sasl.mechanism=PLAIN -X sasl.username=root -X sasl.password=root-pw";
    broker.command(&format!("{args} -X security.protocol=SASL_PLAINTEXT {login}"))
}

fn post(http: &Http, topic: &str, records: &Value) -> Reply {
    http.post(&format!("/topics/{topic}"), JSON, json!({ "records": records }).to_string())
}

fn v3_path(broker: &Broker, topic: &str) -> String {
    let clusters = http(broker, "root").get("/v3/clusters").ok();
    format!("/v3/clusters/{}/topics/{topic}/records", clusters["data"][0]["cluster_id"].as_str().unwrap())
}

/// The next record's value, or the status with which the stream ends.
fn next_value(events: &mut Events) -> Result<Value, i64> {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let event = events.next_event().expect("a stream sends its error before it ends");
        match event.name.as_str() {
            "message" => return Ok(event.json()["value"].take()),
            "refused" => return Err(event.json()["error_code"].as_i64().unwrap() / 100),
            _ => assert!(Instant::now() < deadline, "timed out waiting for a record"),
        }
    }
}

/// Returns the path of a new consumer instance.
fn instance(http: &Http, group: &str) -> Result<String, Reply> {
    let settings =
        json!({ "format": "binary", "auto.offset.reset": "earliest", "auto.commit.enable": "false" });
    let created = http.post(&format!("/consumers/{group}"), V2, settings.to_string());
    if created.status != 200 {
        return Err(created);
    }
    Ok(format!("/consumers/{group}/instances/{}", created.json()["instance_id"].as_str().unwrap()))
}

fn first_partition(topic: &str) -> String {
    json!({ "partitions": [{ "topic": topic, "partition": 0 }] }).to_string()
}
