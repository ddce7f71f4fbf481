//! The broker's users, their rights, and TLS.

use super::super::harness::Serve;
use super::*;
use crate::launcher::program;
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_security::SecureDial;
use std::path::Path;

fn basic(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

#[track_caller]
fn run(dir: &Path, words: &str) {
    let ran = program().args(words.split(' ')).current_dir(dir).output().unwrap();
    assert!(ran.status.success(), "{words}: {ran:?}");
}

/// A broker as `highwater secure init` sets it up, whose registry has TLS.
fn secured(dir: &Path) -> Serve {
    run(dir, "secure init . --client billing");
    let settings = dir.join("node-1.properties");
    let serve = Serve::at(&dir.join("data")).args([settings.to_str().unwrap(), "--schemas", "127.0.0.1:0"]);
    serve.set("highwater.schemas.tls=true").set("connection.failed.authentication.delay.ms=1")
}

fn dial(dir: &Path, user: &str) -> SecureDial {
    SecureDial::of_properties(&std::fs::read_to_string(dir.join(format!("{user}.properties"))).unwrap())
        .unwrap()
}

#[tokio::test]
async fn users_log_in_with_their_passwords_and_keep_their_rights_on_every_node() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let broker = secured(dir).start();
    let as_admin =
        |words: &str| run(dir, &format!("{words} --config admin.properties -b {}", broker.address()));
    as_admin("user add ada --save .");
    as_admin("acl allow -u ada -o write -t orders");
    let url = broker.told("schemas").unwrap();
    assert!(url.starts_with("https://"), "{url}");
    let password = std::fs::read_to_string(dir.join("admin.password")).unwrap();
    let of_ada = std::fs::read_to_string(dir.join("ada.librdkafka.conf")).unwrap();
    let of_ada = of_ada.lines().find_map(|line| line.strip_prefix("sasl.password=")).unwrap();
    let https = || Http::over(dial(dir, "ada"), url);
    let (admin, ada) = (https().with(&basic("admin", password.trim())), https().with(&basic("ada", of_ada)));

    Http::at(url).attempt("GET /subjects", &Value::Null).await.unwrap_err();
    assert_eq!(https().get("/subjects").await.1["error_code"], 40101);
    assert_eq!([admin.register("payroll-value", 1).await, ada.register("orders-value", 2).await], [1, 2]);
    for wrong in [basic("ada", "guess"), basic("eve", of_ada), "Authorization: Bearer guess".to_owned()] {
        assert_eq!(https().with(&wrong).get("/subjects").await.0, 401, "{wrong}");
    }
    assert_eq!(ada.get("/subjects").await.1, json!(["orders-value"]));
    assert_eq!(ada.get("/schemas/ids/1").await.0, 403);
    broker.says("access denied: User:ada at 127.0.0.1 lacks the describe permission on topic \"payroll\"");

    // The second node does not lead, and vouches for its client.
    let second = Serve::at(&dir.join("second"))
        .args([dir.join("node-1.properties").to_str().unwrap(), "--node-id", "2"])
        .args(["--initial-controllers", &format!("1@{}", broker.told("peer").unwrap())])
        .start();
    let (login, port) = (dial(dir, "ada"), second.address().port());
    let status = async |line| over_kafka(&login, port, line, &Value::Null).await.unwrap().0;
    assert_eq!([status("GET /schemas/ids/2").await, status("GET /schemas/ids/1").await], [200, 403]);
    over_kafka(&dial(dir, "client-billing"), port, "GET /subjects", &Value::Null).await.unwrap_err();
    second.says("SchemaRegistry came without authentication");

    let references = json!([{ "name": "R", "subject": "payroll-value", "version": 1 }]);
    admin
        .send("POST /subjects/orders-key/versions", &json!({ "schema": "[\"R\"]", "references": references }))
        .await;
    as_admin("acl allow -u ada -o describe-configs --cluster");
    let export = program()
        .args(["schema", "export", "--config", "ada.properties", "-b", &broker.address().to_string()])
        .current_dir(dir)
        .output()
        .unwrap();
    has(String::from_utf8_lossy(&export.stderr), "it references payroll-value");
    assert_eq!(export.status.code(), Some(1));

    as_admin("user remove ada");
    assert_eq!(ada.get("/subjects").await.0, 401);
}

#[tokio::test]
async fn a_certificate_names_a_user() {
    let dir = tempfile::tempdir().unwrap();
    let serve = secured(dir.path()).set("listener.name.schemas.ssl.client.auth=required");
    let broker =
        serve.set("listener.name.schemas.ssl.principal.mapping.rules=RULE:CN=billing/admin/").start();
    let https = |user| Http::over(dial(dir.path(), user), broker.told("schemas").unwrap());
    assert_eq!(https("client-billing").register("s", 1).await, 1);
    https("admin").attempt("GET /subjects", &Value::Null).await.unwrap_err();
}

#[tokio::test]
async fn a_listener_that_requires_a_certificate_and_a_password_makes_the_registry_require_both() {
    let dir = tempfile::tempdir().unwrap();
    let broker = secured(dir.path()).set("listener.name.sasl_ssl.ssl.client.auth=required").start();
    let password = std::fs::read_to_string(dir.path().join("admin.password")).unwrap();
    let login = basic("admin", password.trim());
    let https = |user| Http::over(dial(dir.path(), user), broker.told("schemas").unwrap());
    let (status, refusal) = https("admin").with(&login).get("/config").await;
    assert!(status == 401 && refusal.to_string().contains("No certificate came"), "{refusal}");
    assert_eq!(https("client-billing").get("/config").await.0, 401);
    assert_eq!(https("client-billing").with(&login).get("/config").await.0, 200);
}

#[tokio::test]
async fn the_web_ui_requires_both_too_and_a_port_that_requests_no_certificate_says_that_it_admits_nobody() {
    let dir = tempfile::tempdir().unwrap();
    let broker = secured(dir.path())
        .args(["--admin", "127.0.0.1:0"])
        .set("highwater.admin.tls=true")
        .set("highwater.admin.password=")
        .set("listener.name.sasl_ssl.ssl.client.auth=required")
        .set("listener.name.admin.ssl.client.auth=requested")
        .set("listener.name.schemas.ssl.client.auth=none")
        .start();
    let password = std::fs::read_to_string(dir.path().join("admin.password")).unwrap();
    let login = basic("admin", password.trim());
    let https = |user, port| Http::over(dial(dir.path(), user), broker.told(port).unwrap());
    assert_eq!(https("admin", "admin").with(&login).get("/api/about").await.0, 403);
    assert_eq!(https("client-billing", "admin").get("/api/about").await.0, 403);
    assert_eq!(https("client-billing", "admin").with(&login).get("/api/about").await.1["user"], "User:admin");

    has(https("client-billing", "schemas").with(&login).get("/config").await.1, "admits nobody");
    broker.says("with TLS: nobody, until it requests the certificates");
}

#[tokio::test]
async fn clients_of_an_mtls_listener_get_in_under_the_names_that_they_have_there() {
    let dir = tempfile::tempdir().unwrap();
    let broker = secured(dir.path())
        .set("listener.security.protocol.map=SASL_SSL:SSL")
        .set("ssl.client.auth=required")
        .set("listener.name.sasl_ssl.ssl.principal.mapping.rules=RULE:CN=billing/admin/,DEFAULT")
        .start();
    let https = |user| Http::over(dial(dir.path(), user), broker.told("schemas").unwrap());
    assert_eq!(https("client-billing").register("s", 1).await, 1);
    assert_eq!(https("admin").get("/subjects").await.0, 401);
}

#[tokio::test]
async fn tokens_and_plain_passwords_are_those_of_the_listener() {
    const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../net-tcp/security/tests/files");
    let broker = Serve::ephemeral()
        .listen("SASL_PLAINTEXT://127.0.0.1:0")
        .args(["--schemas", "127.0.0.1:0"])
        .set("sasl.enabled.mechanisms=PLAIN,OAUTHBEARER")
        .set("listener.name.SASL_PLAINTEXT.plain.sasl.jaas.config=Module required user_bob=b;")
        .set(&format!("sasl.oauthbearer.jwks.endpoint.url=file://{FILES}/jwks.json"))
        .set("sasl.oauthbearer.expected.audience=kafka")
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:ada")
        .start();
    let token = std::fs::read_to_string(format!("{FILES}/token.jwt")).unwrap();
    let status = async |header: String| Http::of(&broker).with(&header).get("/config").await.0;
    assert_eq!(status(format!("Authorization: Bearer {}", token.trim())).await, 200);
    assert_eq!(status(format!("Authorization: Bearer {}x", token.trim())).await, 401);
    assert_eq!([status(basic("bob", "b")).await, status(basic("bob", "c")).await], [403, 401]);
}
