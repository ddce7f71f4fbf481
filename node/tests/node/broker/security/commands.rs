//! `highwater secure init`, and the commands that manage users and ACLs.

use super::super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::assert_contains;
use crate::launcher::program;
use crate::retry::{Retry, ensure};
use highwater_security::CertificateAuthority;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant, SystemTime};
use tempfile::TempDir;

struct SecuredBroker {
    broker: Broker,
    dir: TempDir,
}

fn run(dir: &TempDir, command_line: &str) -> String {
    let output = program().args(command_line.split(' ')).current_dir(dir).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn serve(dir: &TempDir, data: &str) -> Serve {
    Serve::at(&dir.path().join(data))
        .args([dir.path().join("node-1.properties").to_str().unwrap(), "--admin", "127.0.0.1:0"])
        .set("highwater.admin.tls=false")
}

impl SecuredBroker {
    fn start(configure: impl FnOnce(Serve) -> Serve) -> Self {
        let dir = tempfile::tempdir().unwrap();
        assert_contains(&run(&dir, "secure init . --client billing"), &["node-1.pem"]);
        Self { broker: configure(serve(&dir, "data")).start(), dir }
    }

    #[track_caller]
    fn run(&self, user: &str, command_line: &str, expected: &[&str]) -> String {
        let (command_line, program) =
            command_line.split_at(command_line.find(" -- ").unwrap_or(command_line.len()));
        let out = run(
            &self.dir,
            &format!("{command_line} --config {user}.properties -b {}{program}", self.broker.address()),
        );
        assert_contains(&out, expected);
        out
    }
}

#[test]
fn the_generated_settings_secure_every_port_without_edits() {
    let dir = tempfile::tempdir().unwrap();
    run(&dir, "secure init . --client billing");
    let explained =
        run(&dir, "config explain --config node-1.properties --http :8082 --schemas :8081 --json");
    let explained: Value = serde_json::from_str(&explained).expect(&explained);
    let ports = explained["doors"].as_array().unwrap();
    assert_eq!(ports.len(), 7, "{ports:?}");
    assert!(ports.iter().all(|port| port["has_tls"] == true && port["is_open"] == false), "{ports:?}");
    assert_eq!(explained["warnings"], Value::Array(Vec::new()));
    for (client, listener) in [("admin", "listener SASL_SSL"), ("client-billing", "listener SSL")] {
        let port = ports.iter().find(|port| port["port"] == listener).unwrap();
        let settings = std::fs::read_to_string(dir.path().join(format!("{client}.properties"))).unwrap();
        assert_contains(&settings, &[&format!("bootstrap.servers={}\n", port["address"].as_str().unwrap())]);
        assert!(!port["who"].as_str().unwrap().contains("unauthenticated"));
    }
}

#[test]
fn acl_allow_and_deny_report_which_rules_already_exist() {
    let secured = SecuredBroker::start(|serve| serve);
    secured.run("admin", "user add ada --save .", &[]);
    secured.run("admin", "acl allow -u bob -o read -t orders", &["added: allow read"]);
    secured.run(
        "admin",
        "acl allow -u bob -o read,write -t orders",
        &["already present: allow read", "added: allow write"],
    );
    let deny = "acl deny -u bob -o read -t orders";
    let json_rules = |user: &str, command: &str| {
        let output = secured.run(user, &format!("{command} --json"), &[]);
        serde_json::from_str::<Value>(&output).expect(&output)["rules"].take()
    };
    let mut expected = json_rules("admin", deny);
    assert_eq!(expected[0]["added"], true);
    expected[0]["added"] = Value::Bool(false);
    assert_eq!(json_rules("admin", deny), expected);
    assert!(secured.run("admin", deny, &[]).starts_with("already present: deny read"));

    let output = secured.run("admin", "acl allow -u bob -u User:bob -o read,read -t audit,audit", &[]);
    assert_eq!(output.matches("added: ").count(), 1, "{output}");

    // Alter implies Describe, so only a deny rule keeps this user from listing the ACLs.
    secured.run("admin", "acl allow -u ada -o alter --cluster", &["added"]);
    secured.run("admin", "acl deny -u ada -o describe --cluster", &["added"]);
    secured.run("ada", "acl list", &["CLUSTER_AUTHORIZATION_FAILED"]);
    secured.run("ada", "acl allow -u bob -o read -t payroll", &["added or already present: allow read"]);
    secured.run("admin", "acl list", &["payroll"]);
    let rules = json_rules("ada", "acl allow -u bob -o read -t payroll");
    assert_eq!(rules[0].get("added"), Some(&Value::Null));
}

#[test]
fn risks_name_only_the_topics_that_the_reader_may_describe() {
    let secured = SecuredBroker::start(|serve| serve);
    secured.run("admin", "topic create orders payroll", &[]);
    secured.run("admin", "user add ada --save .", &[]);
    secured.run("admin", "cluster nodes", &["of orders, payroll"]);
    secured.run("ada", "cluster nodes", &["needs the describe permission on the cluster"]);
    secured.run("admin", "acl allow -u ada -o describe -t orders --cluster", &["added"]);
    secured.run("ada", "cluster nodes", &["of orders and 1 other topic"]);
    let (_, unauthenticated) = secured.broker.admin_get("/riskz");
    assert!(
        unauthenticated.contains("of 2 topics") && !unauthenticated.contains("orders"),
        "{unauthenticated}"
    );
}

#[test]
fn user_commands_do_not_pretend_to_revoke_a_plain_password() {
    let secured = SecuredBroker::start(|serve| serve);
    secured.run("admin", "user remove admin", &["no user admin with a SCRAM password", "sasl.jaas.config"]);
    secured.run("admin", "user add admin --save . --replace", &["cannot replace", "sasl.jaas.config"]);
    secured.run("admin", "user list", &["no users of SCRAM"]);
    secured.run("admin", "user add admin", &["added user admin", "PLAIN password of admin stays valid"]);
    secured.run("admin", "user remove admin", &["removed user admin", "PLAIN password of admin stays valid"]);
}

#[test]
fn users_and_acls_are_enforced_and_survive_a_kill() {
    let secured = SecuredBroker::start(|serve| serve);
    secured.run("admin", "topic create orders payroll --config retention.ms=900000", &["payroll"]);
    secured.run("admin", "user add ada --save .", &["ada.librdkafka.conf"]);
    secured.run("admin", "user add ada", &["--replace"]);
    secured.run("ada", "consume orders", &["TOPIC_AUTHORIZATION_FAILED"]);
    secured.broker.wait_for_log("access denied: User:ada at 127.0.0.1 lacks the describe permission on topic \"orders\"; no rule allows it");
    secured.run("ada", "acl allow -u ada -o all -t *", &["CLUSTER_AUTHORIZATION_FAILED"]);
    secured.run(
        "admin",
        "acl allow -u ada -o read,write -t ord -g ord --prefix",
        &["allow read on every group"],
    );
    secured.run("ada", "produce orders --file ca.pem", &[]);
    assert!(!secured.run("ada", "topic list", &["orders"]).contains("payroll"));
    secured.run("admin", "topic describe orders", &["orders"]);
    secured.run("admin", "cluster nodes", &[]);
    let log = secured.broker.log();
    assert!(
        !log.contains("describe-configs") && !log.contains("speaks TLS"),
        "our own commands cause warnings: {log}"
    );
    let SecuredBroker { broker, dir } = secured;
    broker.kill();

    let secured = SecuredBroker { broker: serve(&dir, "data").start(), dir };
    secured.run("ada", "consume orders", &["END CERTIFICATE"]);
    secured.run("admin", "acl deny -u * -o read -t orders", &["added"]);
    secured.run("ada", "consume orders", &["TOPIC_AUTHORIZATION_FAILED"]);
    secured.run(
        "admin",
        "acl explain -u ada -o read -t orders",
        &["lacks", "deny read on topic \"orders\" for User:*"],
    );
    let worker_output =
        secured.run("ada", "work orders -g orderly --idle 20 -- true", &["TOPIC_AUTHORIZATION_FAILED"]);
    assert!(
        !worker_output.contains("has no dead-letter queue"),
        "ada may not read the group's settings: {worker_output}"
    );
    secured.run("admin", "acl remove -t orders", &["removed: deny"]);
    secured.run("admin", "user remove ada", &["removed"]);
    secured.run("ada", "topic list", &["the user name or the password is wrong"]);
    assert_contains(&secured.broker.command("topic list"), &["this listener speaks TLS"]);
    assert_contains(
        &secured.broker.admin_get("/metrics").1,
        &["highwater_logins_failed_total 1", "\nhighwater_certificate_expiry_time_seconds "],
    );

    let password = std::fs::read_to_string(secured.dir.path().join("admin.password")).unwrap();
    let settings = secured.run("admin", "config get --broker 1 --all", &["plain.sasl.jaas.config"])
        + &run(&secured.dir, "config explain --config node-1.properties");
    assert!(!(settings + &secured.broker.stop_cleanly()).contains(password.trim()));
}

#[test]
fn a_certificate_maps_to_a_principal_and_is_renewed_without_a_restart() {
    let secured = SecuredBroker::start(|serve| {
        serve
            .listen("SSL://127.0.0.1:0")
            .set("ssl.client.auth=required")
            .set("ssl.principal.mapping.rules=RULE:CN=billing/admin/")
    });
    secured.run("client-billing", "acl list", &["no rules"]);
    run(&secured.dir, "secure init other --client billing");
    secured.run("other/client-billing", "acl list", &["CN=highwater-node", "its issuer is not in"]);
    let file = |name| secured.dir.path().join(name);
    std::fs::write(file("node-1.pem"), "half a file").unwrap();
    secured.broker.wait_for_log("listener SSL keeps its old certificates");
    secured.run("client-billing", "acl list", &["no rules"]);
    let [certificate, key] = ["ca.pem", "ca.key"].map(|name| std::fs::read_to_string(file(name)).unwrap());
    let validity = SystemTime::now() - Duration::from_secs(60)..SystemTime::now() + Duration::from_secs(3600);
    let authority = CertificateAuthority::open(&certificate, &key).unwrap();
    let elsewhere = authority.issue("highwater-node", &["elsewhere.invalid".to_owned()], validity).unwrap();
    std::fs::write(file("node-1.pem"), elsewhere).unwrap();
    secured.broker.wait_for_log("the new certificate is not valid for the advertised host");
    secured.run("client-billing", "cluster nodes", &["it cannot reload its certificates"]);

    let args = format!(
        "config set --broker 1 listener.name.ssl.ssl.truststore.location={}",
        file("other/ca.pem").display()
    );
    secured.run("client-billing", &args, &[]);
    std::fs::rename(file("other/node-1.pem"), file("node-1.pem")).unwrap();
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !secured.run("other/client-billing", "acl list", &[]).contains("no rules") {
        assert!(Instant::now() < deadline, "the new certificate is not used");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn an_expired_certificate_fails_only_the_probe_before_a_stop() {
    let secured = SecuredBroker::start(|serve| serve);
    let file = |name| secured.dir.path().join(name);
    let [certificate, key] = ["ca.pem", "ca.key"].map(|name| std::fs::read_to_string(file(name)).unwrap());
    let authority = CertificateAuthority::open(&certificate, &key).unwrap();
    assert_eq!(secured.broker.admin_get("/syncz?stopping").0, 200);
    // The node loads no certificate that has already expired, so a slow node needs another attempt.
    Retry::within(TEST_TIMEOUT).run(|| {
        let now = SystemTime::now();
        let validity = now - Duration::from_secs(60)..now + Duration::from_secs(4);
        let hosts = ["localhost", "127.0.0.1"].map(str::to_owned);
        std::fs::write(file("node-1.pem"), authority.issue("highwater-node", &hosts, validity).unwrap())
            .unwrap();
        std::thread::sleep(Duration::from_secs(6));
        let (status, text) = secured.broker.admin_get("/syncz?stopping");
        ensure(status == 503 && text.contains("certificate has expired"), || text.clone())
    });
    assert_eq!(secured.broker.admin_get("/syncz").0, 200);
}

#[test]
fn the_peer_listener_accepts_only_nodes_and_forwarding_preserves_the_principal() {
    let secured = SecuredBroker::start(|serve| serve.set("highwater.admin.tls=true"));
    let (peer, admin) =
        (secured.broker.ready_value("peer").unwrap(), secured.broker.ready_value("admin").unwrap());
    let mut plain = TcpStream::connect(peer).unwrap();
    plain.write_all(b"KFK1").unwrap();
    plain.read_exact(&mut [0]).unwrap_err();
    assert_contains(
        &run(&secured.dir, &format!("topic list --config client-billing.properties -b {peer}")),
        &["does not accept the name"],
    );
    assert_eq!(
        run(
            &secured.dir,
            &format!("health node-1.properties --set highwater.admin.tls=true --admin {admin}")
        ),
        "ok\n"
    );

    secured.run("admin", "user add ada --save .", &["added"]);
    let second = serve(&secured.dir, "second")
        .args(["--node-id", "2", "--initial-controllers", &format!("1@{peer}")])
        .set("highwater.admin.password=")
        .start();
    assert_eq!(second.admin_get("/").0, 403);
    secured.run("admin", "topic create orders --replication-factor 2", &["orders"]);
    secured.run("admin", "produce orders --file ca.pem", &[]);
    secured.run("admin", "consume orders", &["END CERTIFICATE"]);

    let text = std::fs::read_to_string(secured.dir.path().join("ada.properties")).unwrap();
    let dial = highwater_security::SecureDial::of_properties(&text).unwrap();
    let response = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let connection = highwater_client::Connection::connect(
            &dial,
            "127.0.0.1",
            second.address().port(),
            Default::default(),
        )
        .await?;
        connection.send(&highwater_protocol::messages::DescribeQuorumRequest::default()).await
    });
    assert_eq!(response.unwrap().error_code, highwater_protocol::ErrorCode::ClusterAuthorizationFailed);
    secured.broker.wait_for_log("User:ada at 127.0.0.1 lacks the describe permission on the cluster");
}
