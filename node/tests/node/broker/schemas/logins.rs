//! Authentication, authorization and TLS of the schema registry.

use super::super::harness::{Broker, Serve};
use super::*;
use crate::launcher::program;
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_security::SecureDial;
use std::path::Path;

fn basic(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

#[track_caller]
fn run(dir: &Path, command_line: &str) {
    let output = program().args(command_line.split(' ')).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{command_line}: {output:?}");
}

/// Runs an export as the user `ada`, which must fail. Returns its standard error.
#[track_caller]
fn failed_export(dir: &Path, broker: &Broker) -> String {
    let export = program()
        .args(["schema", "export", "--config", "ada.properties", "-b", &broker.address().to_string()])
        .current_dir(dir)
        .output()
        .unwrap();
    assert_eq!(export.status.code(), Some(1));
    String::from_utf8_lossy(&export.stderr).into_owned()
}

/// Configures a broker with `highwater secure init`, and opens its registry.
fn secured(dir: &Path) -> Serve {
    run(dir, "secure init . --client billing");
    let settings = dir.join("node-1.properties");
    let serve = Serve::at(&dir.join("data")).args([settings.to_str().unwrap(), "--schemas", "127.0.0.1:0"]);
    serve.set("connection.failed.authentication.delay.ms=1")
}

fn dial(dir: &Path, user: &str) -> SecureDial {
    SecureDial::of_properties(&std::fs::read_to_string(dir.join(format!("{user}.properties"))).unwrap())
        .unwrap()
}

#[tokio::test]
async fn users_authenticate_by_password_and_have_the_same_permissions_on_every_node() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let broker = secured(dir).start();
    let as_admin = |command_line: &str| {
        run(dir, &format!("{command_line} --config admin.properties -b {}", broker.address()));
    };
    as_admin("user add ada --save .");
    as_admin("acl allow -u ada -o write -t orders");
    let url = broker.ready_value("schemas").unwrap();
    assert!(url.starts_with("https://"), "{url}");
    let password = std::fs::read_to_string(dir.join("admin.password")).unwrap();
    let ada_secret = std::fs::read_to_string(dir.join("ada.librdkafka.conf")).unwrap();
    let ada_secret = ada_secret.lines().find_map(|line| line.strip_prefix("sasl.password=")).unwrap();
    let https = || Http::over(dial(dir, "ada"), url);
    let (admin, ada) =
        (https().with(&basic("admin", password.trim())), https().with(&basic("ada", ada_secret)));

    Http::at(url).attempt("GET /subjects", &Value::Null).await.unwrap_err();
    assert_eq!(https().get("/subjects").await.1["error_code"], 40101);
    assert_eq!([admin.register("payroll-value", 1).await, ada.register("orders-value", 2).await], [1, 2]);
    for wrong in [basic("ada", "guess"), basic("eve", ada_secret), "Authorization: Bearer guess".to_owned()] {
        assert_eq!(https().with(&wrong).get("/subjects").await.0, 401, "{wrong}");
    }
    assert_eq!(ada.get("/subjects").await.1, json!(["orders-value"]));
    assert_eq!(ada.get("/schemas/ids/1").await.0, 403);
    broker.wait_for_log(
        "access denied: User:ada at 127.0.0.1 lacks the describe permission on topic \"payroll\"",
    );

    // The second node is not the registry's leader, so it forwards requests with the client's principal.
    let second = Serve::at(&dir.join("second"))
        .args([dir.join("node-1.properties").to_str().unwrap(), "--node-id", "2"])
        .args(["--initial-controllers", &format!("1@{}", broker.ready_value("peer").unwrap())])
        .start();
    let (login, port) = (dial(dir, "ada"), second.address().port());
    let status = async |line| over_kafka(&login, port, line, &Value::Null).await.unwrap().0;
    assert_eq!([status("GET /schemas/ids/2").await, status("GET /schemas/ids/1").await], [200, 403]);
    over_kafka(&dial(dir, "client-billing"), port, "GET /subjects", &Value::Null).await.unwrap_err();
    second.wait_for_log("SchemaRegistry came without authentication");

    assert_eq!(ada.get("/v1/metadata/hasHiddenSubjects").await.0, 403);
    as_admin("acl allow -u ada -o describe-configs --cluster");
    assert_eq!(ada.get("/contexts/.other/v1/metadata/hasHiddenSubjects").await.1, false);
    assert_contains(failed_export(dir, &broker), "the export is incomplete");
    run(dir, &format!("schema export --allow-partial --config ada.properties -b {}", broker.address()));
    as_admin("schema export");

    let references = json!([{ "name": "R", "subject": "payroll-value", "version": 1 }]);
    admin
        .send("POST /subjects/orders-key/versions", &json!({ "schema": "[\"R\"]", "references": references }))
        .await;
    assert_contains(failed_export(dir, &broker), "it references payroll-value");

    as_admin("user remove ada");
    assert_eq!(ada.get("/subjects").await.0, 401);
}

#[tokio::test]
async fn a_client_certificate_maps_to_a_principal() {
    let dir = tempfile::tempdir().unwrap();
    let serve = secured(dir.path()).set("listener.name.schemas.ssl.client.auth=required");
    let broker =
        serve.set("listener.name.schemas.ssl.principal.mapping.rules=RULE:CN=billing/admin/").start();
    let https = |user| Http::over(dial(dir.path(), user), broker.ready_value("schemas").unwrap());
    assert_eq!(https("client-billing").register("s", 1).await, 1);
    https("admin").attempt("GET /subjects", &Value::Null).await.unwrap_err();
}

#[tokio::test]
async fn a_listener_that_requires_a_certificate_and_a_password_makes_the_registry_require_both() {
    let dir = tempfile::tempdir().unwrap();
    let broker = secured(dir.path()).set("listener.name.sasl_ssl.ssl.client.auth=required").start();
    let password = std::fs::read_to_string(dir.path().join("admin.password")).unwrap();
    let login = basic("admin", password.trim());
    let https = |user| Http::over(dial(dir.path(), user), broker.ready_value("schemas").unwrap());
    let (status, refusal) = https("admin").with(&login).get("/config").await;
    assert!(status == 401 && refusal.to_string().contains("No certificate came"), "{refusal}");
    assert_eq!(https("client-billing").get("/config").await.0, 401);
    assert_eq!(https("client-billing").with(&login).get("/config").await.0, 200);
}

#[tokio::test]
async fn the_web_ui_requires_certificate_and_password_and_a_port_without_client_auth_rejects_all() {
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
    let https = |user, port| Http::over(dial(dir.path(), user), broker.ready_value(port).unwrap());
    assert_eq!(https("admin", "admin").with(&login).get("/api/about").await.0, 403);
    assert_eq!(https("client-billing", "admin").get("/api/about").await.0, 403);
    assert_eq!(https("client-billing", "admin").with(&login).get("/api/about").await.1["user"], "User:admin");

    assert_contains(https("client-billing", "schemas").with(&login).get("/config").await.1, "admits nobody");
    broker.wait_for_log("with TLS: nobody, until it requests the certificates");
}

#[tokio::test]
async fn the_registry_uses_the_principal_mapping_of_the_mtls_listener() {
    let dir = tempfile::tempdir().unwrap();
    let broker = secured(dir.path())
        .set("listener.security.protocol.map=SASL_SSL:SSL")
        .set("ssl.client.auth=required")
        .set("listener.name.sasl_ssl.ssl.principal.mapping.rules=RULE:CN=billing/admin/,DEFAULT")
        .start();
    let https = |user| Http::over(dial(dir.path(), user), broker.ready_value("schemas").unwrap());
    assert_eq!(https("client-billing").register("s", 1).await, 1);
    assert_eq!(https("admin").get("/subjects").await.0, 401);
}

#[tokio::test]
async fn the_registry_accepts_the_listeners_tokens_and_plain_passwords() {
    const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../net-tcp/security/tests/files");
    let broker = Serve::ephemeral()
        .listen("SASL_PLAINTEXT://127.0.0.1:0")
        .args(["--schemas", "127.0.0.1:0"])
        .set("sasl.enabled.mechanisms=PLAIN,OAUTHBEARER")
        .set("listener.name.SASL_PLAINTEXT.plain.sasl.jaas.config=Module required user_bob=b;")
        .set(&format!("sasl.oauthbearer.jwks.endpoint.url=file://{FILES}/jwks.json"))
        .set("sasl.oauthbearer.expected.audience=kafka")
        .set("sasl.oauthbearer.expected.issuer=us")
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:ada")
        .start();
    let token = std::fs::read_to_string(format!("{FILES}/token.jwt")).unwrap();
    let status = async |header: String| Http::of(&broker).with(&header).get("/config").await.0;
    assert_eq!(status(format!("Authorization: Bearer {}", token.trim())).await, 200);
    assert_eq!(status(format!("Authorization: Bearer {}x", token.trim())).await, 401);
    assert_eq!([status(basic("bob", "b")).await, status(basic("bob", "c")).await], [403, 401]);
}
