//! The web UI of a cluster with users, and the audit log.

mod acls;
mod audit;
mod deletion;
mod overview;
mod sessions;

use super::super::client::{Client, accept, with_retries};
use super::super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::assert_contains;
use crate::retry::Retry;
use highwater_client::Login;
use highwater_protocol::Request;
use highwater_protocol::messages::*;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

/// `root` is a super user, and `ada` has no permissions yet.
fn serve() -> Serve {
    Serve::ephemeral()
        .listen("SASL_PLAINTEXT://127.0.0.1:0")
        .args(["--admin", "127.0.0.1:0", "--schemas", "127.0.0.1:0"])
        .set("sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
        .set("listener.name.sasl_plaintext.plain.sasl.jaas.config=M required username=root password=root-pw user_root=root-pw user_ada=ada-pw;")
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:root")
        .set("highwater.admin.password=-pw")
        .set("highwater.peer.login=none")
        .set("offsets.topic.num.partitions=1")
        .set("transaction.state.log.num.partitions=1")
        .set("group.initial.rebalance.delay.ms=0")
}

fn password(user: &str) -> String {
    format!("{user}-pw")
}

async fn connect(broker: &Broker, user: &str) -> Client {
    let client = Client::connect(broker.address()).await;
    client.connection.log_in(&Login::Plain(user.to_owned(), password(user).as_str().into())).await.unwrap();
    client
}

async fn send_request<R: Request>(client: &Client, request: R) -> R::Response {
    client.connection.send(&request).await.unwrap()
}

fn run(broker: &Broker, user: &str, command_line: &str) -> String {
    let login =
        format!("-X sasl.mechanism=PLAIN -X sasl.username={user} -X sasl.password={}", password(user));
    broker.command(&format!("{command_line} -X security.protocol=SASL_PLAINTEXT {login}"))
}

/// Commits offset 0 from outside the group.
async fn reset(client: &Client, group: &str, topic: &str) -> Result<(), highwater_client::ClientError> {
    let outsider = super::super::client::Membership {
        group: group.to_owned(),
        member_id: String::new(),
        generation: -1,
    };
    client.commit(&outsider, topic, 0, 0).await
}

#[track_caller]
fn wait_until(description: &str, condition: impl FnMut() -> bool) {
    Retry::within(TEST_TIMEOUT).interval_ms(20).until(description, condition);
}

/// A client of the UI's routes.
#[derive(Clone)]
struct Tab {
    address: String,
    /// Additional header lines, each ending with CRLF.
    headers: String,
}

impl Tab {
    fn unauthenticated(broker: &Broker) -> Self {
        Self { address: broker.ready_value("admin").unwrap().to_owned(), headers: String::new() }
    }

    /// Logs in with the form. An empty user name selects the admin password.
    fn of(broker: &Broker, user: &str) -> Self {
        let tab = Self::unauthenticated(broker);
        let response =
            tab.raw_response("POST /api/login", &json!({ "user": user, "password": password(user) }));
        assert_contains(&response, &["HttpOnly", "SameSite=Strict"]);
        let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
        tab.with(&format!("Cookie: other=1; {}", cookie.unwrap()))
    }

    fn with(&self, header: &str) -> Self {
        Self { address: self.address.clone(), headers: format!("{}{header}\r\n", self.headers) }
    }

    /// Sends a request, and returns the stream. HTTP/1.0 avoids chunked responses.
    fn open(&self, line: &str, body: &Value) -> TcpStream {
        let (Self { address, headers }, body) = (self, body.to_string());
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let content = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
        stream
            .write_all(
                format!("{line} HTTP/1.0\r\nHost: {address}\r\n{headers}{content}\r\n\r\n{body}").as_bytes(),
            )
            .unwrap();
        stream
    }

    fn raw_response(&self, line: &str, body: &Value) -> String {
        let mut response = String::new();
        self.open(line, body).read_to_string(&mut response).unwrap();
        response
    }

    fn send(&self, line: &str, body: &Value) -> (u16, Value) {
        let response = self.raw_response(line, body);
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (
            head.split(' ').nth(1).unwrap().parse().unwrap(),
            serde_json::from_str(body).unwrap_or_else(|_| body.into()),
        )
    }

    fn get(&self, view: &str) -> (u16, Value) {
        self.send(&format!("GET /api/{view}"), &Value::Null)
    }

    fn act(&self, action: &str, mut fields: Value) -> (u16, Value) {
        fields["execute"] = true.into();
        self.send(&format!("POST /api/actions/{action}"), &fields)
    }

    /// Returns the lines of a view's event stream. Panics if a line arrives after [`TEST_TIMEOUT`].
    fn follow(&self, view: &str) -> impl Iterator<Item = String> + use<> {
        let stream = self.open(&format!("GET /api/live?follow={view}"), &Value::Null);
        let deadline = Instant::now() + TEST_TIMEOUT;
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.inspect(move |_| assert!(Instant::now() < deadline, "the stream is still open at the deadline"))
    }
}
