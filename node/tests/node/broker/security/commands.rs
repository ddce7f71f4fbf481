//! From `highwater secure init` to users with rules.

use super::super::harness::{Broker, PATIENCE, Serve};
use super::has;
use crate::launcher::program;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use tempfile::TempDir;

struct Closed {
    broker: Broker,
    dir: TempDir,
}

fn run(dir: &TempDir, words: &str) -> String {
    let ran = program().args(words.split(' ')).current_dir(dir).output().unwrap();
    String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap()
}

fn serve(dir: &TempDir, data: &str) -> Serve {
    Serve::at(&dir.path().join(data)).args([
        dir.path().join("node-1.properties").to_str().unwrap(),
        "--admin",
        "127.0.0.1:0",
    ])
}

impl Closed {
    fn start(more: impl FnOnce(Serve) -> Serve) -> Self {
        let dir = tempfile::tempdir().unwrap();
        has(&run(&dir, "secure init . --client billing"), &["node-1.pem"]);
        Self { broker: more(serve(&dir, "data")).start(), dir }
    }

    #[track_caller]
    fn run(&self, user: &str, words: &str, said: &[&str]) -> String {
        let (words, program) = words.split_at(words.find(" -- ").unwrap_or(words.len()));
        let out = run(
            &self.dir,
            &format!("{words} --config {user}.properties -b {}{program}", self.broker.address()),
        );
        has(&out, said);
        out
    }
}

#[test]
fn acl_allow_and_deny_report_which_rules_already_exist() {
    let closed = Closed::start(|serve| serve);
    closed.run("admin", "user add ada --save .", &[]);
    closed.run("admin", "acl allow -u bob -o read -t orders", &["added: allow read"]);
    closed.run(
        "admin",
        "acl allow -u bob -o read,write -t orders",
        &["already present: allow read", "added: allow write"],
    );
    let deny = "acl deny -u bob -o read -t orders";
    let json_rules = |user: &str, command: &str| {
        let output = closed.run(user, &format!("{command} --json"), &[]);
        serde_json::from_str::<Value>(&output).expect(&output)["rules"].take()
    };
    let mut expected = json_rules("admin", deny);
    assert_eq!(expected[0]["added"], true);
    expected[0]["added"] = Value::Bool(false);
    assert_eq!(json_rules("admin", deny), expected);
    assert!(closed.run("admin", deny, &[]).starts_with("already present: deny read"));

    let output = closed.run("admin", "acl allow -u bob -u User:bob -o read,read -t audit,audit", &[]);
    assert_eq!(output.matches("added: ").count(), 1, "{output}");

    // Alter implies Describe, so only a deny rule keeps this user from listing the ACLs.
    closed.run("admin", "acl allow -u ada -o alter --cluster", &["added"]);
    closed.run("admin", "acl deny -u ada -o describe --cluster", &["added"]);
    closed.run("ada", "acl list", &["CLUSTER_AUTHORIZATION_FAILED"]);
    closed.run("ada", "acl allow -u bob -o read -t payroll", &["added or already present: allow read"]);
    closed.run("admin", "acl list", &["payroll"]);
    let rules = json_rules("ada", "acl allow -u bob -o read -t payroll");
    assert_eq!(rules[0].get("added"), Some(&Value::Null));
}

#[test]
fn risks_name_only_the_topics_that_the_reader_may_describe() {
    let closed = Closed::start(|serve| serve);
    closed.run("admin", "topic create orders payroll", &[]);
    closed.run("admin", "user add ada --save .", &[]);
    closed.run("admin", "cluster nodes", &["of orders, payroll"]);
    closed.run("ada", "cluster nodes", &["needs the describe permission on the cluster"]);
    closed.run("admin", "acl allow -u ada -o describe -t orders --cluster", &["added"]);
    closed.run("ada", "cluster nodes", &["of orders and 1 other topic"]);
    let (_, unauthenticated) = closed.broker.page("/riskz");
    assert!(
        unauthenticated.contains("of 2 topics") && !unauthenticated.contains("orders"),
        "{unauthenticated}"
    );
}

#[test]
fn users_get_what_their_rules_allow_also_after_a_kill() {
    let closed = Closed::start(|serve| serve);
    closed.run("admin", "topic create orders payroll --config retention.ms=900000", &["payroll"]);
    closed.run("admin", "user add ada --save .", &["ada.librdkafka.conf"]);
    closed.run("admin", "user add ada", &["--replace"]);
    closed.run("ada", "consume orders", &["TOPIC_AUTHORIZATION_FAILED"]);
    closed.broker.says("access denied: User:ada at 127.0.0.1 lacks the describe permission on topic \"orders\"; no rule allows it");
    closed.run("ada", "acl allow -u ada -o all -t *", &["CLUSTER_AUTHORIZATION_FAILED"]);
    closed.run(
        "admin",
        "acl allow -u ada -o read,write -t ord -g ord --prefix",
        &["allow read on every group"],
    );
    closed.run("ada", "produce orders --file ca.pem", &[]);
    assert!(!closed.run("ada", "topic list", &["orders"]).contains("payroll"));
    closed.run("admin", "topic describe orders", &["orders"]);
    closed.run("admin", "cluster nodes", &[]);
    let log = closed.broker.log();
    assert!(
        !log.contains("describe-configs") && !log.contains("speaks TLS"),
        "our own commands cause warnings: {log}"
    );
    let Closed { broker, dir } = closed;
    broker.kill();

    let closed = Closed { broker: serve(&dir, "data").start(), dir };
    closed.run("ada", "consume orders", &["END CERTIFICATE"]);
    closed.run("admin", "acl deny -u * -o read -t orders", &["added"]);
    closed.run("ada", "consume orders", &["TOPIC_AUTHORIZATION_FAILED"]);
    closed.run(
        "admin",
        "acl explain -u ada -o read -t orders",
        &["lacks", "deny read on topic \"orders\" for User:*"],
    );
    let worked =
        closed.run("ada", "work orders -g orderly --idle 20 -- true", &["TOPIC_AUTHORIZATION_FAILED"]);
    assert!(!worked.contains("has no dead-letter queue"), "ada cannot know that: {worked}");
    closed.run("admin", "acl remove -t orders", &["removed: deny"]);
    closed.run("admin", "user remove ada", &["removed"]);
    closed.run("ada", "topic list", &["the user name or the password is wrong"]);
    has(&closed.broker.command("topic list"), &["this listener speaks TLS"]);
    has(
        &closed.broker.page("/metrics").1,
        &["highwater_logins_failed_total 1", "\nhighwater_certificate_expiry_time_seconds "],
    );

    let password = std::fs::read_to_string(closed.dir.path().join("admin.password")).unwrap();
    let shown = closed.run("admin", "config get --broker 1 --all", &["plain.sasl.jaas.config"])
        + &run(&closed.dir, "config explain --config node-1.properties");
    assert!(!(shown + &closed.broker.stop_cleanly()).contains(password.trim()));
}

#[test]
fn a_certificate_names_a_user_and_is_renewed_without_a_restart() {
    let closed = Closed::start(|serve| {
        serve
            .listen("SSL://127.0.0.1:0")
            .set("ssl.client.auth=required")
            .set("ssl.principal.mapping.rules=RULE:CN=billing/admin/")
    });
    closed.run("client-billing", "acl list", &["no rules"]);
    run(&closed.dir, "secure init other --client billing");
    closed.run("other/client-billing", "acl list", &["CN=highwater-node", "its issuer is not in"]);
    let file = |name| closed.dir.path().join(name);
    std::fs::write(file("node-1.pem"), "half a file").unwrap();
    closed.broker.says("listener SSL keeps its old certificates");
    closed.run("client-billing", "acl list", &["no rules"]);

    let words = format!(
        "config set --broker 1 listener.name.ssl.ssl.truststore.location={}",
        file("other/ca.pem").display()
    );
    closed.run("client-billing", &words, &[]);
    std::fs::rename(file("other/node-1.pem"), file("node-1.pem")).unwrap();
    let deadline = Instant::now() + PATIENCE;
    while !closed.run("other/client-billing", "acl list", &[]).contains("no rules") {
        assert!(Instant::now() < deadline, "the new certificate is not used");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn only_nodes_get_past_the_listener_for_nodes_and_forwarded_requests_keep_their_user() {
    let closed = Closed::start(|serve| serve.set("highwater.admin.tls=true"));
    let (peer, admin) = (closed.broker.told("peer").unwrap(), closed.broker.told("admin").unwrap());
    let mut plain = TcpStream::connect(peer).unwrap();
    plain.write_all(b"KFK1").unwrap();
    plain.read_exact(&mut [0]).unwrap_err();
    has(
        &run(&closed.dir, &format!("topic list --config client-billing.properties -b {peer}")),
        &["does not accept the name"],
    );
    assert_eq!(
        run(&closed.dir, &format!("health node-1.properties --set highwater.admin.tls=true --admin {admin}")),
        "ok\n"
    );

    closed.run("admin", "user add ada --save .", &["added"]);
    let second = serve(&closed.dir, "second")
        .args(["--node-id", "2", "--initial-controllers", &format!("1@{peer}")])
        .set("highwater.admin.password=")
        .start();
    assert_eq!(second.page("/").0, 403);
    closed.run("admin", "topic create orders --replication-factor 2", &["orders"]);
    closed.run("admin", "produce orders --file ca.pem", &[]);
    closed.run("admin", "consume orders", &["END CERTIFICATE"]);

    let text = std::fs::read_to_string(closed.dir.path().join("ada.properties")).unwrap();
    let dial = highwater_security::SecureDial::of_properties(&text).unwrap();
    let answer = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let connection = highwater_client::Connection::connect(
            &dial,
            "127.0.0.1",
            second.address().port(),
            Default::default(),
        )
        .await?;
        connection.send(&highwater_protocol::messages::DescribeQuorumRequest::default()).await
    });
    assert_eq!(answer.unwrap().error_code, highwater_protocol::ErrorCode::ClusterAuthorizationFailed);
    closed.broker.says("User:ada at 127.0.0.1 lacks the describe permission on the cluster");
}
